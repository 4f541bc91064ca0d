# SPDX-License-Identifier: Apache-2.0
"""Three members, one of which falls sick while clients of both SDKs use that member.

    @pytest.mark.downloads
    def test_frozen(enter):
        s = SickNode(enter, leads=True)
        with frozen(s.sick.process):
            s.check_recovery()
            s.wait_finding("no_answer")

Each SDK has a requester, and a worker for each of three queues: a memory queue, a disk queue that the sick member
dispatches, and a disk queue that a healthy member dispatches. These clients know only the sick member's address.
"""
import dataclasses
import itertools
import json
import time

from clients.sdk.drivers import DRIVERS, Requester, Worker, unique
from harness import durable
from harness.common import need, wait_until
from harness.members import DEFINITIONS, ONE_SHARD_MEMORY
from harness.namespaces import PartitionedCluster

SDKS = ("python", "go")
# With the default settings, the clients succeed again within this time.
RECOVERY_S = 15
# A measurement continues for this long after RECOVERY_S.
AFTERWARDS_S = 10
ROUND_S = 0.25
JOB_TIMEOUT_MS = 5000
# The daemon's defaults for the options that the harness shortens.
DEFAULT_TIMES = {"election_timeout": 1000, "heartbeat_interval": 100, "health": {}}


def admin_sockets(cluster):
    return ",".join(f"unix:{n.admin}" for n in cluster.nodes)


@dataclasses.dataclass
class Flow:
    """The jobs or the plain messages that one requester sends to one worker."""
    title: str
    requester: Requester
    worker: Worker
    verb: str

    def start(self):
        return self.requester.start(self.worker.queue, "echo", f"timeout={JOB_TIMEOUT_MS}", verb=self.verb)

    def has_succeeded(self, name):
        return self.requester.ended(name) == ["done"] and self.worker.runs(name) > 0

    def has_failed(self, name):
        return self.requester.ended(name) not in (None, ["done"])

    def wait_success(self):
        """Repeats the operation until one has succeeded."""
        names = []

        def attempt():
            if any(map(self.has_succeeded, names)):
                return True
            if not names or self.requester.ended(names[-1]):
                names.append(self.start())
            return False
        wait_until(f"{self.title} succeeds", attempt)


class SickNode:
    """A running cluster with its clients. `sick` is the member for the fault, and `healthy` has the other two.

    `enter` is the fixture. With `leads`, the sick member is the Raft leader. With `timed`, the members have the default
    timeouts, and check_recovery() measures. prepare(cluster) runs before the members start, and `config` has further options.
    The calling thread moves to the members' network.
    """

    def __init__(self, enter, leads, timed=False, prepare=None, **config):
        need("nft")
        self.enter, self.timed = enter, timed
        self.commands = {sdk: DRIVERS[sdk]() for sdk in SDKS}
        self.cluster = c = PartitionedCluster(3, {**ONE_SHARD_MEMORY, **(DEFAULT_TIMES if timed else {}), **config})
        self.sick, *self.healthy = c.nodes
        c.resume_ms = None
        for n in c.nodes:
            n.nats = f"{n.host}:4222"
            n.extra["nats"] = {"listen": n.nats}
        if prepare:
            prepare(c)
        enter(c).enter_hub()
        c.join()
        self.workers, self.flows = [], []
        self._start_clients()
        self._choose_leader(self.sick if leads else self.healthy[0])
        for flow in self.flows:
            flow.wait_success()

    def _choose_leader(self, node):
        def leads():
            leader = self.cluster.leader()
            if leader is not node:
                leader.etcdctl("move-leader", node.id(), check=False)
            return leader is node
        wait_until(f"{node.name} leads", leads)

    def _disk_queue(self, node):
        """Returns a new disk queue. The member that gets the first message becomes the dispatcher."""
        name = unique("disk")
        wait_until(f"{name} is defined", lambda: not node.refusal(DEFINITIONS + name, durable.DISK))
        wait_until(f"{name} takes a message", lambda: not node.refusal(f"/q/{name}/p/first", "first"))
        durable.wait_state(self.cluster, name)
        return name

    def _start_clients(self):
        for sdk, healthy in zip(SDKS, self.healthy):
            own, other = self._disk_queue(self.sick), self._disk_queue(healthy)
            requester = self.enter(Requester(self.commands[sdk], self.sick.nats))
            for kind, queue in ("memory", f"memory-{sdk}"), ("own disk", own), ("other disk", other):
                worker = self.enter(Worker(self.commands[sdk], self.sick.nats, queue))
                self.workers.append(worker)
                for verb in "call", "publish":
                    self.flows.append(Flow(f"{sdk}: {verb} to the {kind} queue", requester, worker, verb))
        for flow in self.flows:
            flow.requester.wait("ready")
            flow.worker.wait("ready")

    def wait_moved(self):
        """Waits until the healthy members have all clients."""
        count = len(self.workers) + len(SDKS)
        wait_until("all clients have moved", lambda: sum(n.stat("nats_connections") for n in self.healthy) >= count)

    def refusals(self, node):
        """Writes a key, a definition and a message for each queue at a member, and returns the errors."""
        writes = [("key", "value"), (DEFINITIONS + unique("new"), {"depth_max": 10})]
        writes += [(f"/q/{worker.queue}/p/{unique('key')}", "direct") for worker in self.workers]
        errors = {key: node.refusal(key, value) for key, value in writes}
        return {key: error for key, error in errors.items() if error}

    def check_recovery(self, clients_move=True):
        """Checks that the clients and the healthy members work again. Call this method directly after the fault."""
        if self.timed:
            self._measure()
        if clients_move:
            self.wait_moved()
        for flow in self.flows:
            flow.wait_success()
        for n in self.healthy:
            wait_until(f"{n.name} refuses nothing", lambda: not self.refusals(n))

    def _measure(self):
        """Starts operations at a steady rate. A flow has recovered with its first success after its last failure."""
        began = time.monotonic()
        started = [[] for _ in self.flows]
        succeeded_s = {}

        def note_successes():
            for flow, names in zip(self.flows, started):
                for name in names:
                    if name not in succeeded_s and flow.has_succeeded(name):
                        succeeded_s[name] = time.monotonic() - began

        for number in itertools.count():
            elapsed_s = time.monotonic() - began
            if elapsed_s > RECOVERY_S + AFTERWARDS_S:
                break
            for flow, names in zip(self.flows, started):
                names.append(flow.start())
            if elapsed_s > RECOVERY_S:
                assert self.refusals(self.healthy[number % 2]) == {}
            time.sleep(ROUND_S)
            note_successes()
        wait_until("the last operations have ended", lambda: all(
            flow.has_succeeded(names[-1]) or flow.has_failed(names[-1]) for flow, names in zip(self.flows, started)))
        note_successes()

        recovery_s = {}
        for flow, names in zip(self.flows, started):
            # A message that the sick member has confirmed, and keeps in a memory queue, counts as a failure too.
            last = list(itertools.takewhile(succeeded_s.__contains__, reversed(names)))
            recovery_s[flow.title] = min((succeeded_s[name] for name in last), default=float("inf"))
            errors = {" ".join(flow.requester.ended(name)[1:]) for name in names if flow.has_failed(name)}
            print(f"{flow.title}: recovered after {recovery_s[flow.title]:.1f} s; errors: {sorted(errors)}")
        assert max(recovery_s.values()) <= RECOVERY_S, recovery_s

    def findings(self):
        """Runs `doctor` with all admin sockets, the sick member's first, and returns the findings."""
        result = self.sick.run_ctl("doctor", "-j", endpoints=admin_sockets(self.cluster), status=None)
        return json.loads(result.stdout)["findings"]

    def wait_finding(self, check, text=""):
        """Waits until `doctor` reports a check for the sick member, with the text in its message."""
        wait_until(f"doctor reports {check} with {text!r}", lambda: any(
            (f["check"], f["name"]) == (check, self.sick.name) and text in f["message"] for f in self.findings()))
