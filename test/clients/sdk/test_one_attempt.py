# SPDX-License-Identifier: Apache-2.0
"""A task never starts beyond its last attempt, however its worker stops (G11 of test/rules/guarantees.md)."""
import contextlib
import json
import signal

import pytest

from clients.programs import DOWNLOADS, Program, functions_python
from clients.sdk.drivers import DRIVERS, Gate, Worker
from harness import durable, nats_wire
from harness.common import WAIT_S, wait_until
from harness.members import SmallCluster

pytestmark = DOWNLOADS

KINDS = ["python", "go", "c", "ringpostctl"]
# The handler of `ringpostctl work`, which knows only the step await:PATH of the drivers.
SCRIPT = 'read name step; echo "$name" >> "$0"; until [ -e "${step#await:}" ]; do sleep 0.05; done'
FUNCTIONS = """
import os, ringpost
app = ringpost.App()

@app.function(attempts=1)
def crash() -> None:
    print("crash", flush=True)
    os._exit(1)

@app.function(attempts=2)
def twice() -> None:
    raise ringpost.Retry(after=0)

@app.function(attempts=14)
def often() -> None:
    raise ringpost.Retry(after=0)

app.work()
"""


class Rig:
    """Three nodes, and the workers that have run."""

    def __init__(self, enter, cluster, log):
        self.enter, self.cluster, self.log, self.drivers = enter, cluster, log, []
        log.touch()

    def worker(self, kind, node, queue, slots=1):
        """Starts a worker that prefers a node, and returns its process."""
        nodes = [node, *self.cluster.others(node)]
        if kind == "ringpostctl":
            endpoints = ",".join(n.client for n in nodes)
            return self.enter(Program(*node.ctl_command(
                "work", queue, "--slots", str(slots), "--", "sh", "-c", SCRIPT, self.log, endpoints=endpoints)))
        servers = node.socket if kind == "c" else f"nats://{node.nats}"
        self.drivers.append(self.enter(Worker(DRIVERS[kind](), servers, queue, slots)))
        self.drivers[-1].wait("ready")
        return self.drivers[-1].process

    def started(self):
        """Returns the name of a task for each start of a handler."""
        return self.log.read_text().split() + [words[1] for d in self.drivers for words in d.lines if words[0] == "start"]

    def ask(self, verb, queue, requests):
        """Sends requests of data and headers at once, and returns the replies."""
        with contextlib.closing(nats_wire.connect(self.cluster.running()[0].nats)) as client:
            sids = [client.inbox() for _ in requests]
            for sid, (data, headers) in zip(sids, requests):
                client.send(nats_wire.frame(f"$RP.TASK.{verb}.{queue}", data, f"_INBOX.{sid}", nats_wire.header_block(headers)))
            return [json.loads(client.take(sid).data) for sid in sids]

    def submit(self, queue, ids, gate):
        self.ask("SUBMIT", queue, [(f"{id} {gate.step}\n".encode(), {"Ringpost-Task-Id": id, "Ringpost-Attempts": "1"})
                                   for id in ids])

    def finished(self, queue, id):
        """Returns the status of a task that has ended, or None."""
        result = self.cluster.running()[0].run_ctl("task", "status", queue, id, "-j", status=None)
        report = json.loads(result.stdout or "{}")
        return report if report.get("state") in ("succeeded", "failed") else None


@pytest.fixture
def rig(enter, start, tmp_path):
    cluster = SmallCluster()
    cluster.resume_ms = None
    return Rig(enter, start(cluster), tmp_path / "started")


def send(number):
    def to_each(rig, node, workers):
        for process in workers.values():
            process.send_signal(number)
    return to_each


def interrupt(rig, node, workers):
    def has_exited():
        workers["ringpostctl"].send_signal(signal.SIGINT)
        return workers["ringpostctl"].poll() is not None

    send(signal.SIGUSR2)(rig, node, {kind: workers[kind] for kind in DRIVERS})
    wait_until("ringpostctl has given up", has_exited)


def remove(rig, node, workers):
    """An operator cannot remove the worker of an SDK, which is therefore interrupted."""
    send(signal.SIGUSR2)(rig, node, {kind: workers[kind] for kind in ("python", "go")})
    for kind in "c", "ringpostctl":
        uuid, = (row["uuid"] for row in json.loads(node.run_ctl("consumers", f"remove-{kind}", "-j").stdout)["consumers"]
                 if int(row["unacked"]))
        node.run_ctl("consumer", "remove", f"remove-{kind}", uuid)


def restart_node(rig, node, workers):
    assert node.stop() == 0
    rig.cluster.start(node)


def crash_node(rig, node, workers):
    rig.cluster.restart(node)


def crash_other_nodes(rig, node, workers):
    rig.cluster.restart(*rig.cluster.others(node))


def freeze_node(rig, node, workers):
    other = rig.cluster.others(node)[0]
    node.process.send_signal(signal.SIGSTOP)
    wait_until("the others miss the node", lambda: other.run_ctl("--local", "doctor", status=None).returncode != 0)
    node.process.send_signal(signal.SIGCONT)


# Each way, and the state in which it leaves the task, or None if that depends on the kind of worker.
WAYS = {"stop": (send(signal.SIGTERM), "succeeded"), "interrupt": (interrupt, "failed"), "kill": (send(signal.SIGKILL), "failed"),
        "remove": (remove, "failed"), "restart": (restart_node, None), "crash": (crash_node, None),
        "failover": (crash_other_nodes, None), "freeze": (freeze_node, None)}


def test_a_task_with_one_attempt_never_starts_twice(rig):
    node, spare, _ = rig.cluster.nodes
    for way, (disturb, state) in WAYS.items():
        gate, names = Gate(), [f"{way}-{kind}" for kind in KINDS]
        for name in names:
            rig.submit(name, [name], gate)
            durable.wait_state(rig.cluster, name, "ok")
        workers = {kind: rig.worker(kind, node, name) for kind, name in zip(KINDS, names)}
        wait_until("the handlers have started", lambda: set(names) <= set(rig.started()))
        spares = [rig.worker("ringpostctl", spare, name) for name in names]
        disturb(rig, node, workers)
        if state != "failed":
            gate.open()
        for name in names:
            wait_until(f"{name} has ended or started again", lambda: rig.started().count(name) > 1 or rig.finished(name, name))
        gate.open()
        assert [rig.started().count(name) for name in names] == [1] * len(KINDS), way
        if state:
            assert [rig.finished(name, name)["state"] for name in names] == [state] * len(KINDS), way
        for process in [*workers.values(), *spares]:
            process.kill()


def test_a_deployment_fails_no_task_with_one_attempt(rig):
    gate, ids, rounds = Gate(), [str(number) for number in range(1000)], 4
    gate.open()
    workers = []
    for number in range(rounds):
        earlier, workers = workers, [rig.worker(kind, rig.cluster.nodes[number % 3], "q", slots=8) for kind in KINDS]
        rig.submit("q", ids[number::rounds], gate)
        for process in earlier:
            process.terminate()
        assert [process.wait(WAIT_S) for process in earlier] == [0] * len(earlier)

    def states():
        replies = rig.ask("STATUS", "q", [(id.encode(), {}) for id in ids])
        return {reply["state"] for reply in replies}

    wait_until("the tasks have ended", lambda: states() <= {"succeeded", "failed"}, 2 * WAIT_S, 0.5)
    assert states() == {"succeeded"}
    assert sorted(rig.started()) == sorted(ids)


@pytest.mark.parametrize("sdk", ["python", "go"])
def test_the_attempts_of_a_function_hold_for_any_submitter(enter, start, tmp_path, sdk):
    def run(function, *options):
        id = f"{function}{len(options)}"
        node.run_ctl("task", "submit", "tasks", "--id", id, "--header", f"Content-Type: application/json; function={function}",
                     *options, "{}")
        report = wait_until(f"{id} has ended", lambda: rig.finished("tasks", id))
        return report["state"], report["attempt"]

    rig = Rig(enter, start(SmallCluster(nodes=1)), tmp_path / "started")
    node, = rig.cluster.nodes
    url = f"nats://{node.nats}"
    command = [functions_python(), "-c", FUNCTIONS] if sdk == "python" else [*DRIVERS["go"](), "limits", url]
    worker = enter(Program("env", f"RINGPOST_SERVERS={url}", *command))
    assert run("twice") == ("failed", 2)
    assert run("often") == ("failed", 14)
    assert run("twice", "--attempts", "12") == ("failed", 12)
    assert run("twice", "--attempts", "3", "--header", "attempts-ceiling: true") == ("failed", 2)
    assert run("often", "--attempts", "3", "--header", "attempts-ceiling: true") == ("failed", 3)
    assert run("crash") == ("failed", 1)
    assert worker.lines().count("crash") == 1
