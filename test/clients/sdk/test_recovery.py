# SPDX-License-Identifier: Apache-2.0
"""Running jobs outlive their nodes (G12), and other jobs fail soon or are submitted again. All timers have their defaults."""
import contextlib
import json
import time

import pytest

from clients.programs import DOWNLOADS, HERE, functions_python
from clients.sdk.drivers import DRIVERS, Driver, Gate, Requester, Worker, body, chunks
from clients.sdk.proxy import DOWN, UP, Proxy
from clients.sdk.test_restart import wait_announced
from harness import durable, faults
from harness.cluster import Cluster
from harness.common import WAIT_S, wait_until
from harness.members import SmallCluster
from harness.namespaces import PartitionedCluster
from harness.nats_wire import with_listeners
from modules.nats import job_clients

pytestmark = DOWNLOADS

TIMEOUT = f"timeout={3000 * WAIT_S}"
# The response of Pool.hold().
HELD = chunks(*[16] * 6)
# Longer than links.dead_after_ms and queues.resume_ms together.
EVICTION_S = 10
both_sdks = pytest.mark.parametrize("sdk", ["python", "go"])


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


def wait_recovery(cluster):
    """Waits until all shards have learned of a cluster version that allows rejoins, and returns the cluster."""
    def allows_rejoins(node):
        with contextlib.closing(job_clients.requester(node.nats, abilities=["recovery"])) as session:
            session.command("rejoin.1.1.1.0.0.60000.probe", f"{session.token} {'0' * 64}")
            return b"upgrade finish" not in session.event()[1]

    wait_until("all nodes allow rejoins", lambda: all(map(allows_rejoins, cluster.nodes)))
    return cluster


class Pool:
    """The clients of the queue "q". The node of the first worker dispatches a memory queue."""

    def __init__(self, enter, sdk, cluster):
        self.enter, self.command, self.cluster = enter, DRIVERS[sdk](), cluster
        self.workers = []
        if len(cluster.nodes) > 1:
            wait_announced(cluster)

    def worker(self, node, slots, capabilities="", url=None):
        self.workers.append(self.enter(Worker(self.command, url or f"nats://{node.nats}", "q", slots, capabilities)))
        wait_until("the dispatcher has the worker", lambda: any(
            len(other.ctl_json("consumers", "q")["consumers"]) == len(self.workers) for other in self.cluster.running()))
        return self.workers[-1]

    def requester(self, node, url=None):
        return self.enter(Requester(self.command, url or f"nats://{node.nats}"))

    def hold(self, requester, gate, *settings):
        """Starts a job that stops in the middle of its response, and returns its name."""
        name = requester.start("q", f"chunks:3:16:0 {gate.step} chunks:3:16:0", TIMEOUT, *settings)
        requester.wait("chunk", name, count=3)
        return name

    def runs(self, name):
        return sum(worker.runs(name) for worker in self.workers)

    def job_ids(self, nodes=None):
        """Returns the ids of the jobs at those of the nodes that dispatch the queue."""
        results = [node.run_ctl("--local", "job", "list", "q", "-j", status=None) for node in nodes or self.cluster.running()]
        return {row["job"] for result in results if result.returncode == 0 for row in json.loads(result.stdout)["jobs"]}

    def wait_jobs(self, count):
        wait_until(f"the queue has {count} jobs", lambda: len(self.job_ids()) == count)

    def wait_counted(self, what, count, nodes=None):
        wait_until(f"{count} jobs are {what}",
                   lambda: sum(node.stat(f"nats_jobs_{what}") for node in nodes or self.cluster.running()) >= count)

    def check_slots(self, requester, count):
        """Checks that the workers run so many jobs at once."""
        gate = Gate()
        for _ in range(count):
            self.hold(requester, gate)
        gate.open()


@pytest.fixture
def trio(enter, start, sdk):
    cluster = SmallCluster()
    cluster.resume_ms = None
    return Pool(enter, sdk, wait_recovery(start(cluster)))


@pytest.fixture
def lone(enter, start, sdk):
    return Pool(enter, sdk, start(with_listeners(Cluster(nodes=1, resume_ms=None))))


def crash_and_restart(node):
    node.kill()
    node.start()


@pytest.mark.parametrize("sdk, durability", [
    ("python", "memory"), ("go", "disk"), long("python", "replicated"), long("go", "memory")])
def test_running_jobs_outlive_their_dispatcher(trio, durability):
    nodes, gate = trio.cluster.nodes, Gate()
    nodes[0].run_ctl("queue", "set", "q", f"durability={durability}")
    for node in nodes:
        trio.worker(node, slots=3)
    victim = nodes[0] if durability == "memory" else durable.dispatcher(trio.cluster, "q")
    requesters = [trio.requester(node) for node in nodes]
    jobs = [(requester, trio.hold(requester, gate)) for requester in requesters for _ in range(3)]
    ids = trio.job_ids()

    victim.kill()
    trio.wait_counted("rejoined", len(jobs))
    assert trio.job_ids() == ids
    late = requesters[1].start("q", "chunks:1:16:0", TIMEOUT)
    trio.wait_jobs(len(jobs) + 1)
    assert trio.runs(late) == 0

    requester, cancelled = jobs.pop()
    requester.write(f"cancel {cancelled}")
    requesters[1].expect(late, chunks(16))
    gate.open()
    for requester, name in jobs:
        requester.expect(name, HELD)
        assert trio.runs(name) == 1
    trio.check_slots(requesters[0], 9)


@pytest.mark.parametrize("sdk", ["go", long("python")])
def test_a_job_outlives_the_node_of_its_requester(trio):
    home, victim, _ = trio.cluster.nodes
    trio.worker(home, slots=1)
    requester, gate = trio.requester(victim), Gate()
    name = trio.hold(requester, gate)
    victim.kill()
    trio.wait_counted("rejoined", 1)
    gate.open()
    requester.expect(name, HELD)
    trio.check_slots(requester, 1)
    assert trio.runs(name) == 1


@pytest.mark.parametrize("sdk", ["python", long("go")])
def test_running_jobs_outlive_a_frozen_dispatcher_and_its_return(trio):
    victim, *others = trio.cluster.nodes
    trio.worker(victim, slots=2)
    trio.worker(others[0], slots=2)
    requesters, gate = [trio.requester(node) for node in (victim, others[1])], Gate()
    jobs = [(requester, trio.hold(requester, gate)) for requester in requesters for _ in range(2)]
    with faults.frozen(victim.process):
        trio.wait_counted("rejoined", len(jobs), others)
    wait_until("the old dispatcher has given up the queue", lambda: not trio.job_ids([victim]))
    gate.open()
    for requester, name in jobs:
        requester.expect(name, HELD)
        assert trio.runs(name) == 1
    trio.check_slots(requesters[0], 4)


@both_sdks
def test_jobs_in_every_state_outlive_a_lone_node(enter, lone):
    node = lone.cluster.nodes[0]
    proxy = enter(Proxy(node.nats))
    worker, requester = lone.worker(node, slots=6), lone.requester(node, proxy.url)
    before, during, after = Gate(), Gate(), Gate()
    silent = requester.start("q", f"{after.step} chunks:1:16:0", TIMEOUT)
    wait_until("the silent job has a ticket", lambda: b".ticket." in proxy.seen[DOWN])
    unread = requester.start("q", "chunks:64:65536:0", TIMEOUT, f"stall={after.path}")
    requester.wait("chunk", unread)
    failing = requester.start("q", f"chunks:1:16:0 {during.step} fail:NO_GPU:gone", TIMEOUT)
    requester.wait("chunk", failing)
    confirmed, ending, cancelled = (lone.hold(requester, gate) for gate in (before, during, after))

    # The node has the whole response of one job, and takes it along.
    with proxy.holding(DOWN):
        before.open()
        lone.wait_jobs(5)
        node.kill()
        proxy.cut()
    during.open()
    worker.wait("end", ending)
    requester.write(f"cancel {cancelled}")
    node.start()

    requester.expect(confirmed, HELD)
    requester.expect(ending, HELD)
    requester.expect(failing, chunks(16), "error", "NO_GPU")
    worker.wait("cancelled", cancelled)
    after.open()
    requester.expect(silent, chunks(16))
    requester.expect(unread, chunks(*[65536] * 64))
    assert {lone.runs(name) for name in (silent, unread, failing, confirmed, ending, cancelled)} == {1}


@pytest.mark.repetition(keep=["go"])
@both_sdks
def test_a_stopping_worker_keeps_its_response_through_an_outage(lone):
    node, gate = lone.cluster.nodes[0], Gate()
    worker, requester = lone.worker(node, slots=1), lone.requester(node)
    name = lone.hold(requester, gate)
    worker.terminate()
    node.kill()
    gate.open()
    time.sleep(12)  # A worker gives up other outcomes sooner.
    node.start()
    requester.expect(name, HELD)
    assert worker.finish() == 0


@both_sdks
def test_the_largest_chunk_outlives_its_node(enter, lone):
    node, gate, size = lone.cluster.nodes[0], Gate(), 8 << 20
    proxy = enter(Proxy(node.nats))
    lone.worker(node, slots=1)
    requester, steps = lone.requester(node, proxy.url), f"chunks:1:16:0 {gate.step} echo"
    name = requester.start("q", steps, TIMEOUT, f"size={size}")
    requester.wait("chunk", name)
    with proxy.holding(DOWN):
        gate.open()
        wait_until("the node has sent the chunk", lambda: len(proxy.seen[DOWN]) > size)
        node.kill()
        proxy.cut()
    node.start()
    requester.expect(name, [*chunks(16), body(name, steps, size)])
    assert lone.runs(name) == 1


@both_sdks
def test_only_an_idempotent_job_is_submitted_again(lone):
    node, gate = lone.cluster.nodes[0], Gate()
    lone.worker(node, slots=1)
    requester = lone.requester(node)
    running = lone.hold(requester, gate, "idempotent=1")
    plain = requester.start("q", "chunks:1:16:0", TIMEOUT)
    idempotent = requester.start("q", "chunks:1:16:0", TIMEOUT, "idempotent=1")
    # A handler cannot cause a second run by the code of its error.
    failing = requester.start("q", "fail:WORKER_LOST:pretended", TIMEOUT, "idempotent=1")
    lone.wait_jobs(4)

    crash_and_restart(node)
    requester.expect(plain, [], "error", "OUTCOME_UNKNOWN")
    gate.open()
    requester.expect(running, HELD)
    requester.expect(idempotent, chunks(16))
    requester.expect(failing, [], "error", "WORKER_LOST")
    assert [lone.runs(name) for name in (running, plain, idempotent, failing)] == [1, 0, 1, 1]
    assert [node.stat(f"nats_jobs_{what}") for what in ("rejoined", "resubmitted", "lost")] == [1, 2, 1]


@pytest.mark.parametrize("sdk", ["python"])
def test_functions_in_a_child_process_outlive_their_dispatcher(enter, monkeypatch, trio):
    victim, gate = trio.cluster.nodes[0], Gate()
    monkeypatch.setenv("RINGPOST_SERVERS", f"nats://{victim.nats}")
    monkeypatch.setenv("PYTHONPATH", str(HERE / "sdk"))
    enter(Driver([functions_python(), "-m", "ringpost", "worker", "recovery_app:app", "--processes=1"]))
    caller = enter(Driver([functions_python(), "-m", "recovery_app", gate.path]))
    trio.wait_jobs(2)
    victim.kill()
    trio.wait_counted("rejoined", 1)
    gate.open()
    assert caller.finish() == 0
    assert caller.lines == [["first", "1"], ["square", "9"], ["rest", "2"]]


@pytest.mark.repetition(keep=["python"])
@both_sdks
def test_an_idempotent_job_is_submitted_again_three_times(lone):
    node = lone.cluster.nodes[0]
    requester = lone.requester(node)
    name = requester.start("q", "echo", TIMEOUT, "idempotent=1")
    for _ in range(4):
        lone.wait_jobs(1)
        crash_and_restart(node)
    requester.expect(name, [], "error", "OUTCOME_UNKNOWN")


@pytest.mark.repetition(keep=["options0-ending0-1-python", "options1-ending1-2-go"])
@both_sdks
@pytest.mark.parametrize("options, ending, runs", [([], ["error", "WORKER_LOST"], 1), (["idempotent=1"], ["done"], 2)])
def test_only_an_idempotent_job_outlives_its_worker(lone, options, ending, runs):
    node, gate = lone.cluster.nodes[0], Gate()
    first, requester = lone.worker(node, slots=1), lone.requester(node)
    name = requester.start("q", gate.step, TIMEOUT, *options)
    wait_until("the job runs", lambda: lone.runs(name) == 1)
    lone.worker(node, slots=1)
    first.process.kill()
    first.process.wait()
    gate.open()
    requester.expect(name, [], *ending)
    assert lone.runs(name) == runs


@pytest.mark.repetition(keep=["go"])
@both_sdks
def test_the_crash_of_a_worker_does_not_repeat_an_idempotent_job_that_has_a_chunk(lone):
    node = lone.cluster.nodes[0]
    first, requester = lone.worker(node, slots=1), lone.requester(node)
    name = requester.start("q", f"chunks:1:16:0 {Gate().step}", TIMEOUT, "idempotent=1", verb="call")
    wait_until("the response has begun", lambda: node.stat("queue_outputs"))
    lone.worker(node, slots=1)
    first.process.kill()
    requester.expect(name, [], "error", "WORKER_LOST")
    assert lone.runs(name) == 1


@pytest.mark.parametrize("sdk", [long("python"), long("go")])
def test_a_job_ends_if_its_other_end_dies_with_the_node(lone):
    node, gate = lone.cluster.nodes[0], Gate()
    requesters = [lone.requester(node) for _ in range(2)]
    dying_worker = lone.worker(node, slots=1)
    without_worker = lone.hold(requesters[0], gate, "idempotent=1")
    worker = lone.worker(node, slots=1)
    without_requester = lone.hold(requesters[1], gate)
    node.kill()
    dying_worker.process.kill()
    requesters[1].process.kill()
    node.start()
    requesters[0].expect(without_worker, HELD[:3], "error", "WORKER_LOST")
    worker.wait("cancelled", without_requester)
    lone.check_slots(requesters[0], 1)


@pytest.mark.repetition(keep=["python"])
@both_sdks
def test_a_rejoin_outlasts_broken_connections(enter, lone):
    node, gate = lone.cluster.nodes[0], Gate()
    front, back = enter(Proxy(node.nats)), enter(Proxy(node.nats))
    lone.worker(node, slots=1, url=back.url)
    requester = lone.requester(node, front.url)
    name = lone.hold(requester, gate)
    for proxy, direction, text in ((front, UP, ".rejoin."), (back, DOWN, ".rejoin."), (front, DOWN, ".ticket.")):
        with proxy.losing(direction, text):
            crash_and_restart(node)
        lone.wait_counted("rejoined", 1)
    gate.open()
    requester.expect(name, HELD)
    assert lone.runs(name) == 1


@pytest.mark.parametrize("sdk", ["go"])
def test_a_returning_node_disturbs_nobody(enter, monkeypatch, sdk):
    DRIVERS[sdk]()  # The namespaces allow no download.
    for name in "no_proxy", "NO_PROXY":
        monkeypatch.setenv(name, "*")
    cluster = PartitionedCluster()
    cluster.resume_ms = None
    for node in cluster.nodes:
        node.nats = f"{node.host}:4222"
        node.extra["nats"] = {"listen": node.nats}
    enter(cluster).enter_hub()
    cluster.join()
    pool, gate = Pool(enter, sdk, wait_recovery(cluster)), Gate()
    home = cluster.leader()
    # Only a queue in memory takes a message without a majority.
    home.etcdctl("put", "/ringpost/queues/q", '{"durability":"memory"}')
    near, away = cluster.others(home)
    pool.worker(home, slots=1)
    requester = pool.requester(near)
    running = pool.hold(requester, gate)
    waiting = requester.start("q", "chunks:1:16:0", TIMEOUT)
    pool.wait_jobs(2)

    record = near.value("/q/q")
    cluster.isolate(away.index)
    wait_until("the dispatcher has raised its epoch", lambda: near.value("/q/q") != record)
    wait_until("the lone node has taken a message", lambda: away.etcdctl("put", "/q/q/p/x", "letter echo"))
    cluster.isolate(away.index, on=False)
    wait_until("the lone node has given up the queue", lambda: away.stat("queue_ownership_lost"))
    gate.open()
    requester.expect(running, HELD)
    requester.expect(waiting, chunks(16))
    pool.workers[0].wait("end", "letter")
    assert home.stat("queue_ownership_lost") == near.stat("nats_jobs_rejoined") == 0


@pytest.mark.parametrize("sdk", ["python", long("go")])
def test_a_stop_spares_busy_clients(trio):
    node, gate = trio.cluster.nodes[0], Gate()
    worker, requester = trio.worker(node, slots=1), trio.requester(node)
    running = trio.hold(requester, gate)
    waiting = requester.start("q", "chunks:1:16:0", TIMEOUT)
    trio.wait_jobs(2)
    with faults.frozen(worker.process, requester.process):
        assert node.stop() == 0
        time.sleep(EVICTION_S)
    gate.open()
    requester.expect(running, HELD)
    requester.expect(waiting, chunks(16))
    assert [other.stat("nats_jobs_rejoined") for other in trio.cluster.running()] == [0, 0]
