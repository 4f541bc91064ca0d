# SPDX-License-Identifier: Apache-2.0
"""A loss costs a full pool only the jobs that it takes (G12 and G13). All timers have their defaults."""
import contextlib
import time

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS, Gate, chunks
from clients.sdk.proxy import DOWN, Proxy
from clients.sdk.test_recovery import HELD, TIMEOUT, Pool, both_sdks, crash_and_restart, lone, long, trio, wait_recovery
from harness import durable, faults
from harness.cluster import Cluster
from harness.common import MIB, run, wait_until
from harness.namespaces import PartitionedCluster, enter_new_network
from harness.ports import free_port

__all__ = ["lone", "trio"]
pytestmark = DOWNLOADS

SHORT = "chunks:1:16:0"
# Several times the calls that a queue may have open.
LARGE_BACKLOG = 1500
PIECE_BYTES = 64 << 10
LOST_JOB_PIECES = 16 * MIB // PIECE_BYTES


def submit_in_order(pool, requesters, *settings):
    """Lets each of the requesters add a job to the backlog, and returns the jobs' names."""
    names, count = [], len(pool.job_ids())
    for requester in requesters:
        names.append(requester.start("q", SHORT, TIMEOUT, *settings))
        pool.wait_jobs(count + len(names))
    return names


def starts(worker):
    return [line[1] for line in worker.lines if line[0] == "start"]


def wait_seen(proxy, text):
    wait_until(f"the requester has got {text}", lambda: text.encode() in proxy.seen[DOWN])


@pytest.mark.parametrize("sdk, durability", [("go", "memory"), long("python", "disk")])
def test_the_backlog_of_a_lost_node_leaves_without_a_slot(trio, durability):
    nodes, gate = trio.cluster.nodes, Gate()
    nodes[0].run_ctl("queue", "set", "q", f"durability={durability}")
    worker = trio.worker(nodes[0], slots=1)
    victim = nodes[1] if durability == "memory" else durable.dispatcher(trio.cluster, "q")
    near, far = (trio.requester(node) for node in trio.cluster.others(victim))
    doomed = trio.requester(victim)
    running = trio.hold(near, gate)
    names = submit_in_order(trio, [far, doomed, near, doomed, far, doomed, near])

    faults.suspend(doomed.process)
    victim.kill()
    trio.wait_jobs(5)
    gate.open()
    near.expect(names[-1], chunks(16))
    assert starts(worker) == [running, *names[::2]]


@pytest.mark.parametrize("sdk", [long("go")])
def test_a_large_backlog_of_a_silent_node_leaves_without_a_slot(trio):
    home, victim, other = trio.cluster.nodes
    worker, gate = trio.worker(home, slots=1), Gate()
    healthy, doomed = trio.requester(other), trio.requester(victim)
    running = trio.hold(healthy, gate)
    for _ in range(LARGE_BACKLOG):
        doomed.start("q", SHORT, TIMEOUT)
    wait_until("the backlog has arrived", lambda: home.stat("queue_messages") > LARGE_BACKLOG)
    last = healthy.start("q", SHORT, TIMEOUT)

    faults.suspend(doomed.process)
    with faults.frozen(victim.process):
        wait_until("the loss is noticed", lambda: "[link] warning: down" in home.log_text())
        gate.open()
        healthy.expect(last, chunks(16))
        wait_until("the queue is empty", lambda: home.stat("queue_messages") == 0)
    assert starts(worker) == [running, last]


@pytest.mark.parametrize("sdk", [long("python")])
def test_the_backlog_of_an_inbox_outlives_its_first_node_but_not_its_present_one(enter, trio):
    home, first, second = trio.cluster.nodes
    proxy, gate = enter(Proxy(first.nats)), Gate()
    worker = trio.worker(home, slots=1)
    running = trio.hold(trio.requester(home), gate)
    proxy.hidden = b"connect_urls"
    mover = trio.requester(first, proxy.url)
    submit_in_order(trio, [mover] * 3)

    proxy.target = ("127.0.0.1", int(second.nats.partition(":")[2]))
    assert first.stop() == 0
    first.start()
    time.sleep(12)  # A lost inbox would have lost its jobs by now.
    assert len(trio.job_ids()) == 4

    faults.suspend(mover.process)
    second.kill()
    trio.wait_jobs(1)
    assert starts(worker) == [running]


@pytest.mark.parametrize("sdk", ["python", long("go")])
def test_its_lost_leg_does_not_keep_an_idempotent_job_out_of_a_full_queue(trio):
    home, victim, _ = trio.cluster.nodes
    home.run_ctl("queue", "set", "q", "depth_max=4")
    trio.worker(home, slots=1)
    requester, gate = trio.requester(victim), Gate()
    trio.hold(trio.requester(home), gate)
    names = submit_in_order(trio, [requester] * 3, "idempotent=1")

    victim.kill()
    trio.wait_counted("resubmitted", 3)
    gate.open()
    for name in names:
        requester.expect(name, chunks(16))
        assert trio.runs(name) == 1


@pytest.mark.parametrize("sdk", ["go", long("python")])
def test_a_resubmitted_job_precedes_the_backlog(trio):
    (home, victim, _), gate = trio.cluster.nodes, Gate()
    worker = trio.worker(home, slots=1)
    near, far = trio.requester(home), trio.requester(victim)
    running = trio.hold(near, gate)
    lost, *backlog = submit_in_order(trio, [far, near, near], "idempotent=1")
    first_ids = trio.job_ids()

    victim.kill()
    wait_until("the job has been submitted again", lambda: set(trio.job_ids()) - set(first_ids))
    gate.open()
    near.expect(backlog[-1], chunks(16))
    assert starts(worker) == [running, lost, *backlog]


@pytest.mark.repetition(keep=["go"])
@both_sdks
def test_a_lost_job_runs_ahead_of_its_credit_up_to_a_limit(lone):
    node, gate = lone.cluster.nodes[0], Gate()
    worker, requester = lone.worker(node, slots=2), lone.requester(node)
    counts = LOST_JOB_PIECES // 2, 2 * LOST_JOB_PIECES
    small, large = (requester.start("q", f"{SHORT} {gate.step} chunks:{count}:{PIECE_BYTES}:0", TIMEOUT) for count in counts)
    requester.wait("chunk", small)
    requester.wait("chunk", large)

    with faults.frozen(requester.process):
        crash_and_restart(node)
        gate.open()
        worker.wait("end", small)
        worker.wait("sent", large, count=LOST_JOB_PIECES - 1)
        healthy = lone.requester(node)
        healthy.expect(healthy.start("q", SHORT, TIMEOUT), chunks(16))
        assert len(worker.events["sent", large]) <= LOST_JOB_PIECES + 1
    for name, count in zip((small, large), counts):
        requester.expect(name, chunks(16, *[PIECE_BYTES] * count))


@pytest.mark.parametrize("sdk", [long("python"), long("go")])
def test_the_lost_jobs_of_a_worker_share_their_memory(lone):
    node, gate, slots, total_pieces = lone.cluster.nodes[0], Gate(), 12, 128 * MIB // PIECE_BYTES
    worker, requester = lone.worker(node, slots), lone.requester(node)
    names = [requester.start("q", f"{SHORT} {gate.step} chunks:{2 * LOST_JOB_PIECES}:{PIECE_BYTES}:0", TIMEOUT) for _ in range(slots)]
    for name in names:
        requester.wait("chunk", name)

    def count_sent():
        return sum(len(worker.events["sent", name]) for name in names)

    faults.suspend(requester.process)
    crash_and_restart(node)
    gate.open()
    wait_until("the jobs have used the memory", lambda: count_sent() >= total_pieces)
    time.sleep(3)
    assert count_sent() <= total_pieces + 8 * slots


@pytest.mark.repetition(keep=["go"])
@both_sdks
def test_an_idempotent_job_leaves_an_absent_worker_and_cancels_that_run_later(enter, lone):
    node, gate = lone.cluster.nodes[0], Gate()
    proxy = enter(Proxy(node.nats))
    absent, requester = lone.worker(node, slots=1), lone.requester(node, proxy.url)
    name = requester.start("q", f"{gate.step} {SHORT}", TIMEOUT, "idempotent=1")
    wait_seen(proxy, ".ticket.")
    present = lone.worker(node, slots=1)

    with faults.frozen(absent.process):
        crash_and_restart(node)
        present.wait("start", name)
    absent.wait("cancelled", name)
    lone.wait_counted("rejoined", 1)
    gate.open()
    requester.expect(name, chunks(16))


@pytest.mark.parametrize("sdk, setting", [("python", "need=gpu"), long("go", "fail_fast=1")])
def test_an_idempotent_job_waits_for_the_workers_of_a_lost_node(enter, trio, setting):
    victim, other, _ = trio.cluster.nodes
    proxy = enter(Proxy(other.nats))
    worker, requester = trio.worker(victim, slots=1, capabilities="gpu"), trio.requester(other, proxy.url)
    requester.wait("ready")
    with faults.frozen(worker.process):
        victim.kill()
        wait_until("the loss is noticed", lambda: any(node.stat("queue_dispatchers_lost") for node in trio.cluster.running()))
        name = requester.start("q", SHORT, TIMEOUT, "idempotent=1", setting)
        wait_seen(proxy, "no worker for the job has reconnected yet")
    requester.expect(name, chunks(16))
    requester.expect(requester.start("none", SHORT, TIMEOUT, "idempotent=1", setting), [], "error", "NO_WORKER")


@pytest.mark.parametrize("sdk", ["go", long("python")])
def test_an_idempotent_job_waits_for_the_workers_of_a_restarted_node(enter, lone):
    node = lone.cluster.nodes[0]
    proxy = enter(Proxy(node.nats))
    worker, requester = lone.worker(node, slots=1), lone.requester(node, proxy.url)
    requester.wait("ready")
    with faults.frozen(worker.process):
        node.kill()
        node.start()
        wait_until("the requester has reconnected", lambda: node.stat("nats_connections"))
        name = requester.start("q", SHORT, TIMEOUT, "idempotent=1", "fail_fast=1")
        wait_seen(proxy, "NO_WORKER")
    requester.expect(name, chunks(16))


@pytest.mark.repetition
@pytest.mark.parametrize("sdk, durability, lost", [
    ("go", "disk", "dispatcher"), long("python", "memory", "dispatcher"), long("go", "memory", "caller")])
def test_group_limit_waits_for_a_rejoin(trio, durability, lost):
    nodes, gate = trio.cluster.nodes, Gate()
    nodes[0].run_ctl("queue", "set", "q", f"durability={durability}", "group_limit=1", "resume_ms=10000")
    trio.worker(nodes[0], slots=2)
    dispatcher = nodes[0] if durability == "memory" else durable.dispatcher(trio.cluster, "q")
    near, far = trio.cluster.others(dispatcher)
    slow, eager = trio.requester(near), trio.requester(far)
    first = trio.hold(slow, gate, "group=account")
    second, = submit_in_order(trio, [eager], "group=account", "idempotent=1")

    with faults.frozen(slow.process):
        (dispatcher if lost == "dispatcher" else near).kill()
        eager.expect(eager.start("q", SHORT, TIMEOUT, "idempotent=1"), chunks(16))
        if lost == "caller":
            trio.wait_jobs(1)
    trio.wait_counted("rejoined", 1)
    assert trio.runs(second) == 0
    gate.open()
    slow.expect(first, HELD)
    eager.expect(second, chunks(16))


@pytest.mark.repetition
@pytest.mark.parametrize("sdk", ["go"])
def test_a_lost_job_holds_only_its_own_group(trio):
    """The held group has no message when the hold begins."""
    (home, victim, _), gate = trio.cluster.nodes, Gate()
    home.run_ctl("queue", "set", "q", "group_limit=1", "resume_ms=30000")
    trio.worker(home, slots=3)
    slow, eager = trio.requester(victim), trio.requester(home)
    first = trio.hold(slow, gate, "group=account")

    with faults.frozen(slow.process):
        victim.kill()
        trio.wait_jobs(0)
        second, = submit_in_order(trio, [eager], "group=account")
        eager.expect(eager.start("q", SHORT, TIMEOUT, "group=other"), chunks(16))
    trio.wait_counted("rejoined", 1)
    assert trio.runs(second) == 0
    gate.open()
    slow.expect(first, HELD)
    eager.expect(second, chunks(16))


@pytest.mark.parametrize("sdk", [long("go")])
def test_group_limit_waits_for_a_rejoin_at_a_restarted_node(enter, start, sdk):
    cluster = Cluster(nodes=1, resume_ms=10000, config={"data_dir": "data"})
    node, gate = cluster.nodes[0], Gate()
    node.nats = f"127.0.0.1:{free_port()}"
    node.extra["nats"] = {"listen": node.nats}
    pool = Pool(enter, sdk, wait_recovery(start(cluster)))
    node.run_ctl("queue", "set", "q", "group_limit=1")
    pool.worker(node, slots=2)
    slow, eager = pool.requester(node), pool.requester(node)
    first = pool.hold(slow, gate, "group=account")
    second, = submit_in_order(pool, [eager], "group=account", "idempotent=1")

    with faults.frozen(slow.process):
        crash_and_restart(node)
        pool.wait_counted("resubmitted", 1)
        eager.expect(eager.start("q", SHORT, TIMEOUT), chunks(16))
    pool.wait_counted("rejoined", 1)
    assert pool.runs(second) == 0
    gate.open()
    slow.expect(first, HELD)
    eager.expect(second, chunks(16))


@contextlib.contextmanager
def unplugged(port):
    """Silently drops all packets to and from a listener on loopback."""
    run("nft", "add table ip cut; add chain ip cut in { type filter hook input priority 0; }; "
        f"add rule ip cut in tcp dport {port} drop; add rule ip cut in tcp sport {port} drop")
    yield
    run("nft", "delete table ip cut")


@pytest.fixture
def two_listeners(enter, start, sdk):
    """Returns the pool of a lone node, and the port of a second listener."""
    DRIVERS[sdk]()  # The namespace allows no download.
    enter_new_network()
    cluster, port = Cluster(nodes=1, resume_ms=None), free_port()
    node = cluster.nodes[0]
    node.nats = f"127.0.0.1:{free_port()}"
    node.extra["nats"] = {"listen": [node.nats, f"127.0.0.1:{port}"]}
    return Pool(enter, sdk, start(cluster)), port


@pytest.mark.parametrize("sdk", [long("python"), long("go")])
def test_a_stream_outlives_an_outage_of_its_workers_network(enter, two_listeners):
    pool, port = two_listeners
    node, gate = pool.cluster.nodes[0], Gate()
    back, front = enter(Proxy(f"127.0.0.1:{port}")), enter(Proxy(node.nats))
    back.hidden = b"connect_urls"
    pool.worker(node, slots=1, url=back.url)
    requester = pool.requester(node, front.url)
    name = pool.hold(requester, gate)
    with unplugged(port):
        wait_seen(front, ".lost ")
        time.sleep(4)
    gate.open()
    requester.expect(name, HELD)
    assert pool.runs(name) == 1


@pytest.mark.parametrize("sdk", [long("python"), long("go")])
def test_only_idempotent_jobs_outlive_their_workers_host(two_listeners):
    pool, port = two_listeners
    node, gate = pool.cluster.nodes[0], Gate()
    doomed, requester = pool.worker(node, slots=2, url=f"nats://127.0.0.1:{port}"), pool.requester(node)
    plain = pool.hold(requester, gate)
    idempotent = requester.start("q", f"{gate.step} {SHORT}", TIMEOUT, "idempotent=1")
    doomed.wait("start", idempotent)
    survivor = pool.worker(node, slots=2)
    with unplugged(port):
        doomed.process.kill()
        gate.open()
        requester.expect(idempotent, chunks(16))
        requester.expect(plain, HELD[:3], "error", "WORKER_LOST")
    assert starts(survivor) == [idempotent]


@pytest.mark.parametrize("sdk", [long("go")])
def test_a_stream_outlives_a_broken_path_that_moves_its_caller(enter, monkeypatch, sdk):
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
    leader = cluster.leader()
    dispatcher, callers_node = cluster.others(leader)
    pool.worker(dispatcher, slots=0)
    pool.worker(leader, slots=6)
    # Each caller moves to a random node.
    steps = f"chunks:150:16:100 {gate.step} {SHORT}"
    jobs = [(requester, requester.start("q", steps, TIMEOUT)) for requester in (pool.requester(callers_node) for _ in range(6))]
    for requester, name in jobs:
        requester.wait("chunk", name)

    with faults.dropping([(leader, callers_node), (callers_node, leader)]):
        gate.open()
        for requester, name in jobs:
            requester.expect(name, chunks(*[16] * 151))
            assert pool.runs(name) == 1
