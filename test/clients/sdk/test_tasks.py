# SPDX-License-Identifier: Apache-2.0
"""Runs tasks of the Python SDK on a disk queue of three nodes, while nodes, workers and submitters are killed."""
import collections
import contextlib
import itertools
import json
import time

import pytest

from clients.programs import DOWNLOADS, HERE, Program, sdk_python
from harness import durable, nats_wire
from harness.common import WAIT_S, wait_until
from harness.members import SmallCluster

pytestmark = DOWNLOADS

# The same values as in task_programs.py, which only the SDK's interpreter can import.
QUEUE = "tasks"
FAILED, CANCELLED = 11, 13
# A worker has this long to take its task over.
RESUME_S = 10


class Rig:
    """The cluster, and every client that has run."""

    def __init__(self, enter, cluster):
        self.enter, self.cluster, self.python, self.programs = enter, cluster, sdk_python(), []
        cluster.nodes[0].define(QUEUE, durability="disk")

    def run(self, role, *arguments, node=None):
        urls = ",".join(n.nats for n in ([node] if node else self.cluster.nodes))
        self.programs.append(self.enter(Program(self.python, HERE / "sdk/task_programs.py", role, urls, *arguments)))
        return self.programs[-1]

    def events(self, kind, programs=None):
        """Returns the texts of the events of one kind, as a list for each task."""
        found = collections.defaultdict(list)
        for program in programs or self.programs:
            for line in program.lines():
                if line.startswith(kind + " "):
                    id, _, text = line.removeprefix(kind + " ").partition(" ")
                    found[id].append(text)
        return found

    def request(self, verb, data, **headers):
        with contextlib.closing(nats_wire.connect(self.cluster.running()[0].nats)) as client:
            sid = client.inbox()
            fields = {f"Ringpost-{name.replace('_', '-')}": value for name, value in headers.items()}
            client.send(nats_wire.frame(f"$RP.TASK.{verb}.{QUEUE}", data, f"_INBOX.{sid}", nats_wire.header_block(fields)))
            return json.loads(client.take(sid).data)

    def submit(self, id, data, **headers):
        wait_until(f"task {id} is confirmed", lambda: self.request("SUBMIT", data, Task_Id=id, **headers))

    def dispatcher(self):
        return durable.dispatcher(self.cluster, QUEUE)


def finish(program):
    assert program.wait(5 * WAIT_S) == 0, program.output()[-2000:]


def run_round(rig, ids, workers, choose_nodes):
    """Submits tasks, and meanwhile kills and restarts a submitter, a worker and some nodes."""
    shares = ids[::2], ids[1::2]
    survivor, victim = submitters = [rig.run("submit", *share) for share in shares]
    nodes = choose_nodes()
    wait_until("both submitters have outcomes", lambda: all(rig.events("outcome", [s]) for s in submitters), 2 * WAIT_S, 0.01)
    workers.popleft().kill()
    rig.cluster.kill(*nodes)
    victim.kill()
    victim.wait()
    # A confirmed task is never submitted again, because that would hide its loss.
    confirmed = rig.events("confirmed", [victim])
    successor = rig.run("submit", *(id for id in shares[1] if id not in confirmed))
    workers.append(rig.run("work", "8"))
    rig.cluster.start(*nodes)
    finish(survivor)
    finish(successor)


@pytest.mark.parametrize("rounds, tasks", [(1, 500), pytest.param(20, 10000, marks=pytest.mark.long)], ids=["500", "10000"])
def test_every_confirmed_task_has_one_outcome(enter, start, rounds, tasks):
    def the_dispatcher():
        return [rig.dispatcher()]

    def a_follower():
        return cluster.others(rig.dispatcher())[:1]

    def all_nodes():
        rig.dispatcher()
        return cluster.nodes

    cluster = start(SmallCluster())
    rig, ids = Rig(enter, cluster), [str(number) for number in range(1, tasks + 1)]
    workers = collections.deque(rig.run("work", "8", node=node) for node in cluster.nodes)
    victims = itertools.cycle([the_dispatcher, a_follower, the_dispatcher, all_nodes])
    for number in range(rounds):
        run_round(rig, ids[number::rounds], workers, next(victims))
    for reader in [rig.run("read", *ids, node=node) for node in cluster.nodes]:
        finish(reader)
    for worker in workers:
        assert worker.poll() is None, worker.output()[-2000:]

    assert set(rig.events("confirmed")) == set(ids)
    outcomes, attempts = rig.events("outcome"), rig.events("started")
    for id in ids:
        assert len(outcomes[id]) >= len(cluster.nodes)
        assert len(set(outcomes[id])) == 1, f"the readers of task {id} disagree"
        outcome = outcomes[id][0]
        if not (int(id) % CANCELLED == 0 and outcome.startswith("CANCELLED")):
            assert outcome in [f"BAD_INPUT: {result}" if int(id) % FAILED == 0 else result for result in attempts[id]], id


def crash_the_dispatcher(rig):
    rig.cluster.restart(rig.dispatcher())


def restart_each_node(rig):
    for node in rig.cluster.nodes:
        rig.dispatcher()
        assert node.stop() == 0
        rig.cluster.start(node)


@pytest.mark.repetition
@pytest.mark.parametrize("fault", [crash_the_dispatcher, pytest.param(restart_each_node, marks=pytest.mark.long)])
def test_a_long_task_runs_once(enter, start, tmp_path, fault):
    """Each node has a worker with a task. No handler reports progress, and one of the workers is stopping."""
    cluster = SmallCluster()
    cluster.resume_ms = RESUME_S * 1000
    rig, ids, gate = Rig(enter, start(cluster)), ["1", "2", "3"], tmp_path / "gate"
    workers = [rig.run("work", "1", node=node) for node in cluster.nodes]
    for id in ids:
        rig.submit(id, str(gate))
    wait_until("all tasks run", lambda: len(rig.events("started")) == len(ids))
    rig.run("work", "3")
    stopping = workers[cluster.nodes.index(rig.dispatcher())]
    stopping.terminate()
    # The dispatcher records a delivery within a second, and a later confirmation shows that the copies have the record.
    time.sleep(1.5)
    rig.submit("never", b"", Delay_Ms=3600000)
    reader = rig.run("read", *ids)

    fault(rig)
    rig.dispatcher()
    time.sleep(RESUME_S + 2)
    gate.touch()

    finish(reader)
    finish(stopping)
    assert rig.events("outcome") == rig.events("started")
