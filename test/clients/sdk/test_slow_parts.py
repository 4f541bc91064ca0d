# SPDX-License-Identifier: Apache-2.0
"""The SDKs at a node that is silent, gets a resume late, or lacks memory (proto/sessions.md)."""
import contextlib
import json
import re
import socket
import time

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS, Gate, Worker, chunks
from clients.sdk.proxy import DOWN, UP, Proxy
from clients.sdk.test_recovery import HELD, TIMEOUT, Pool, wait_recovery
from harness.cluster import Cluster
from harness.common import WAIT_S, wait_until
from harness.nats_wire import with_listeners
from modules.nats import job_clients

pytestmark = [*DOWNLOADS, pytest.mark.parametrize("sdk", ["python", "go"])]

MIB = 1 << 20
# The times of the SDKs: the longest pause of a search, and how long a search lets new work use the silent connection.
PAUSE_MAX_S, NEW_WORK_S = 2, 6


@pytest.fixture
def lone(enter, start, sdk):
    """A pool on one node with the default timers."""
    return Pool(enter, sdk, start(with_listeners(Cluster(nodes=1, resume_ms=None))))


def only_path(pool, node):
    """Returns a proxy to a node, whose clients learn of no other address."""
    proxy = pool.enter(Proxy(node.nats))
    proxy.hidden = b"connect_urls"
    return proxy


def logins(proxy):
    return proxy.seen[UP].count(b"CONNECT {")


def wait_search(*proxies):
    """Waits until the client of each proxy has tried to connect twice more."""
    goals = {proxy: proxy.attempts + 2 for proxy in proxies}
    wait_until("the clients search", lambda: all(proxy.attempts >= goal for proxy, goal in goals.items()))


# ---- Silence ----

@pytest.mark.repetition(keep=["python"])
def test_a_silent_connection_stays_in_use_and_ends_the_search_when_it_speaks(lone):
    node, = lone.cluster.nodes
    proxies = at_worker, at_requester = only_path(lone, node), only_path(lone, node)
    worker, gate = lone.worker(node, slots=2, url=at_worker.url), Gate()
    requester, observer = lone.requester(node, url=at_requester.url), lone.requester(node)
    own, observed = lone.hold(requester, gate), lone.hold(observer, gate)

    at_worker.refuses = at_requester.refuses = True
    with at_worker.holding(DOWN), at_requester.holding(DOWN):
        unconfirmed = requester.start("other", "", verb="publish")
        wait_search(*proxies)
        late = requester.start("q", "chunks:1:16:0", TIMEOUT)
        gate.open()
        observer.expect(observed, HELD)
        assert not requester.ended(unconfirmed)

    requester.expect(own, HELD)
    requester.expect(unconfirmed, [])
    requester.expect(late, chunks(16))
    at_worker.refuses = at_requester.refuses = False
    time.sleep(PAUSE_MAX_S)
    assert [logins(proxy) for proxy in proxies] == [1, 1]
    assert [worker.runs(name) for name in (own, observed, late)] == [1] * 3


@pytest.mark.repetition(keep=["python"])
def test_a_job_that_has_expired_in_the_network_does_not_start(lone):
    node, = lone.cluster.nodes
    proxy = only_path(lone, node)
    worker, requester = lone.worker(node, slots=1, url=proxy.url), lone.requester(node)

    proxy.refuses = True
    with proxy.holding(DOWN):
        expired = requester.start("q", "chunks:1:16:0", "timeout=1000")
        assert requester.wait("error", expired)[0] == "DEADLINE_EXCEEDED"
        wait_search(proxy)
        # The revocation arrives well after the job.
        proxy.bytes_per_s = 500
    requester.expect(requester.start("q", "chunks:1:16:0", TIMEOUT), chunks(16))
    assert worker.runs(expired) == 0


@pytest.mark.repetition(keep=["go"])
def test_the_jobs_that_expire_on_their_way_to_a_silent_node_are_cancelled(lone):
    """The node counts a job's time from its arrival. One job expires before the silence is noticed, and one afterwards."""
    node, = lone.cluster.nodes
    proxy, gate = only_path(lone, node), Gate()
    worker, requester = lone.worker(node, slots=1), lone.requester(node, url=proxy.url)
    held = lone.hold(requester, gate)

    proxy.refuses = True
    with proxy.holding(UP):
        expired = [requester.start("q", "chunks:1:16:0", "timeout=2000")]
        wait_search(proxy)
        expired.append(requester.start("q", "chunks:1:16:0", "timeout=2000"))
        assert [requester.wait("error", name)[0] for name in expired] == ["DEADLINE_EXCEEDED"] * 2
    requester.expect(requester.start("other", "", verb="publish"), [])
    last = requester.start("q", "chunks:1:16:0", TIMEOUT)
    gate.open()
    requester.expect(held, HELD)
    requester.expect(last, chunks(16))
    assert [worker.runs(name) for name in expired] == [0, 0]


@pytest.mark.repetition(keep=["go"])
def test_a_silent_connection_ends_only_when_its_successor_has_logged_in(lone):
    node, = lone.cluster.nodes
    proxy, gate = only_path(lone, node), Gate()
    worker, requester = lone.worker(node, slots=1, url=proxy.url), lone.requester(node)
    job = lone.hold(requester, gate)

    silent = proxy.stall()
    with proxy.holding(UP):
        wait_until("the successor has sent its login", lambda: logins(proxy) == 2)
        gate.open()
        worker.wait("end", job)
        assert not proxy.ended
    requester.expect(job, HELD)
    wait_until("the silent connection has ended", lambda: proxy.ended >= silent)
    assert worker.runs(job) == 1


@pytest.mark.repetition(keep=["python"])
def test_the_loss_of_a_silent_connection_keeps_the_login_that_is_under_way(lone):
    node, = lone.cluster.nodes
    proxy = only_path(lone, node)
    requester = lone.requester(node, url=proxy.url)
    requester.wait("ready")

    silent, = proxy.stall()
    with proxy.holding(UP):
        wait_until("the successor has sent its login", lambda: logins(proxy) == 2)
        silent.shutdown(socket.SHUT_RDWR)
        time.sleep(0.5)
    requester.expect(requester.start("q", "", verb="publish"), [])
    assert logins(proxy) == 2


@pytest.mark.long
def test_a_lone_node_that_is_far_behind_costs_no_connection_and_no_job(lone, freeze):
    """The messages fill the socket, so that the writes are blocked for longer than any timeout of the clients."""
    node, = lone.cluster.nodes
    proxy, gate = only_path(lone, node), Gate()
    worker, requester = lone.worker(node, slots=2, url=proxy.url), lone.requester(node, url=proxy.url)
    job = lone.hold(requester, gate)
    proxy.refuses = True

    with freeze(node):
        messages = [requester.start("large", "", "size=100000", verb="publish") for _ in range(300)]
        wait_search(proxy)
        time.sleep(NEW_WORK_S + 3)
        held = requester.start("q", "chunks:1:16:0", TIMEOUT)
        gate.open()
    requester.expect(job, HELD)
    requester.expect(held, chunks(16))
    for name in messages:
        requester.expect(name, [])
    assert (logins(proxy), worker.runs(job)) == (2, 1)


@pytest.mark.long
def test_new_work_waits_for_the_successor_of_a_connection_that_stays_silent(lone):
    node, = lone.cluster.nodes
    proxy = only_path(lone, node)
    lone.worker(node, slots=1)
    requester = lone.requester(node, url=proxy.url)
    requester.expect(requester.start("q", "chunks:1:16:0"), chunks(16))

    proxy.refuses = True
    proxy.stall()
    wait_search(proxy)
    time.sleep(NEW_WORK_S + 1)
    message, job = requester.start("other", "", verb="publish"), requester.start("q", "chunks:1:16:0", TIMEOUT)
    wait_search(proxy)
    proxy.refuses = False
    requester.expect(message, [])
    requester.expect(job, chunks(16))


@pytest.mark.long
def test_the_time_limits_run_during_a_silence(lone):
    """A job without a deadline waits for 30 s, and so does a stopping worker with a response that could be rejoined."""
    node, = lone.cluster.nodes
    proxy, gate = only_path(lone, node), Gate()
    worker, requester = lone.worker(node, slots=1, url=proxy.url), lone.requester(node, url=proxy.url)
    lone.hold(requester, gate)

    proxy.refuses = True
    proxy.stall()
    gate.open()
    worker.terminate()
    timed, untimed = requester.start("q", "", "timeout=6000"), requester.start("q", "")
    requester.expect(timed, [], "error", "DEADLINE_EXCEEDED")
    assert not requester.ended(untimed) and worker.process.poll() is None
    assert requester.outcome(untimed, 30 + WAIT_S)[0] == "error"
    worker.finish()


# ---- Late resumes ----

def first_open(proxy):
    return json.loads(re.search(rb"\$RP\.C\.\d+\.open +\d+\r\n(.*)\r\n", proxy.seen[UP])[1])


def test_a_late_resume_ends_neither_a_worker_nor_a_caller(lone):
    node, = lone.cluster.nodes
    at_worker, at_requester, gate = only_path(lone, node), only_path(lone, node), Gate()
    worker, requester = lone.worker(node, slots=1, url=at_worker.url), lone.requester(node, url=at_requester.url)
    job = lone.hold(requester, gate)
    inbox = re.search(rb'"inbox":"(.*?)"', at_requester.seen[DOWN])[1].decode()

    for proxy, members in (at_worker, {"revision": 1}), (at_requester, {"inbox": inbox, "jobs": [[1000, 0]]}):
        job_clients.Session(node.nats, **first_open(proxy) | members).close()
        wait_until("the client has resumed", lambda: proxy.seen[DOWN].count(b".open ") == 2)
    gate.open()
    requester.expect(job, HELD)
    assert worker.runs(job) == 1 and worker.process.poll() is None


def test_one_of_two_live_workers_with_the_same_token_ends(enter, start, sdk):
    """The second worker resumes at once, at either of two nodes."""
    nodes = start(with_listeners(Cluster(nodes=2, in_memory=True))).nodes
    proxy = enter(Proxy(nodes[0].nats))
    worker = enter(Worker(DRIVERS[sdk](), proxy.url, "q"))
    wait_until("the worker has a session", lambda: b".open " in proxy.seen[DOWN])

    def has_lost(session):
        with contextlib.suppress(OSError, EOFError):  # The node closes the connection after `closed.retry`.
            session.flush()
        return any(".closed." in m.subject for m in session.mail["e"])

    for turn in range(20):
        twin = job_clients.Session(nodes[turn % 2].nats, **first_open(proxy) | {"revision": 1})
        with contextlib.closing(twin):
            wait_until("one worker has lost", lambda: worker.exited or has_lost(twin))
        if worker.exited or any(".closed.REPLACED" in m.subject for m in twin.mail["e"]):
            return
    pytest.fail("the workers keep displacing each other")


# ---- A node without memory ----

class FullNode:
    """Three nodes. At `full`, large responses fill the share of the user, and the caller's node is about to crash."""

    def __init__(self, enter, start, sdk):
        limits = {"queue_memory_bytes": 32 * MIB, "message_bytes": 8 * MIB}
        cluster = with_listeners(Cluster(nodes=3, config={"limits": limits}, in_memory=True))
        self.pool = Pool(enter, sdk, wait_recovery(start(cluster)))
        self.home, self.full, self.victim = cluster.nodes
        self.worker = self.pool.worker(self.home, slots=1)
        self.proxy, self.gate = only_path(self.pool, self.victim), Gate()
        self.requester = self.pool.requester(self.victim, url=self.proxy.url)
        self.job = self.pool.hold(self.requester, self.gate)

        self.hogs = [job_clients.requester(self.full.nats) for _ in range(2)]
        source = job_clients.worker(self.home.nats, "large", slots=2)
        for hog in self.hogs:
            hog.command("submit.1.600000.large")
        for id_, _ in [source.job() for _ in self.hogs]:
            source.command(f"final.{id_}.0.1", bytes(6 * MIB))
        # The hogs confirm nothing, so their inboxes keep the responses.
        for hog in self.hogs:
            assert hog.event()[0][0] == "final"

    def lead_to(self, node):
        host, port = node.nats.split(":")
        self.proxy.target = host, int(port)

    def crash_and_wait_refused(self):
        self.lead_to(self.full)
        self.victim.kill()
        wait_until("the caller was refused twice", lambda: self.proxy.seen[DOWN].count(b".refused ") >= 2)

    def findings(self):
        return json.loads(self.home.run_ctl("doctor", "-j", status=None).stdout)["findings"]


@pytest.fixture
def trio(enter, start, sdk):
    return FullNode(enter, start, sdk)


@pytest.mark.repetition(keep=["go"])
def test_a_node_without_memory_sends_a_resuming_caller_on(trio):
    finding, = (f for f in trio.findings() if f["check"] == "user_memory_full")
    assert finding["name"] == "n1" and "the user 127.0.0.1 " in finding["message"]
    # A new caller is refused at once, and stays at its node.
    other_path = only_path(trio.pool, trio.full)
    newcomer = trio.pool.requester(trio.full, url=other_path.url)
    newcomer.expect(newcomer.start("q", "", TIMEOUT), [], "error", "OVERLOADED")

    trio.crash_and_wait_refused()
    trio.lead_to(trio.home)
    trio.gate.open()
    trio.requester.expect(trio.job, HELD)
    assert (trio.worker.runs(trio.job), logins(other_path)) == (1, 1)


@pytest.mark.repetition(keep=["python"])
def test_a_resuming_caller_tries_the_same_node_again(trio):
    trio.crash_and_wait_refused()
    for hog in trio.hogs:
        hog.command("close")
    trio.gate.open()
    trio.requester.expect(trio.job, HELD)
    assert "user_memory_full" not in [f["check"] for f in trio.findings()]


@pytest.mark.long
def test_a_caller_backs_off_and_gives_up_if_no_node_has_memory(trio):
    began = time.monotonic()
    trio.crash_and_wait_refused()
    outcome = trio.requester.outcome(trio.job, 25 + WAIT_S)
    assert outcome[:2] == ["error", "OUTCOME_UNKNOWN"] and "(limits.queue_memory_bytes);" in outcome
    assert time.monotonic() - began > 25
    assert logins(trio.proxy) < 60
