# SPDX-License-Identifier: Apache-2.0
"""Tests that a node of the next release uses nothing new until its peers can follow."""
import contextlib
import pathlib
import signal
import subprocess

import pytest

from harness import bulk, crashes, durable, nats_wire
from harness.cluster import Cluster
from harness.common import wait_until
from harness.members import DEFINITIONS, SmallCluster
from harness.queue_client import Consumer
from integration.upgrade import next_release
from integration.upgrade.test_version import store_version, wait_finish
from modules.nats import job_clients

LARGE = "x" * 100_000
TOO_NEW = f"next_setting: the setting needs cluster version 0.{next_release.NEXT}"

# The build of the next release takes minutes of CPU time.
pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


@pytest.fixture(params=["newer dispatcher", "older dispatcher"])
def pair(request, start):
    """A node for the queues, and a node of the other release for the clients."""
    c = SmallCluster(2)
    newer, older = c.nodes
    next_release.use(newer)
    start(c).join()
    return (newer, older) if request.param == "newer dispatcher" else (older, newer)


@contextlib.contextmanager
def worker(node, queue):
    with subprocess.Popen(node.ctl_command("work", queue, "--", "cat"), stdin=subprocess.DEVNULL) as process:
        try:
            wait_until("the worker is ready", lambda: node.ctl_json("consumers", queue)["consumers"])
            yield
        finally:
            process.kill()


def check_jobs_and_tasks(home, away):
    home.ctl("task", "submit", "cat", "first", "--id", "a")
    away.wait_dispatcher("cat")
    away.ctl("task", "submit", "cat", LARGE, "--id", "b")
    assert [task["id"] for task in away.ctl_json("task", "list", "cat")["tasks"]] == ["a", "b"]
    with worker(away, "cat"):
        for node in (home, away):
            assert [node.run_ctl("task", "result", "cat", name).stdout for name in "ab"] == ["first", LARGE]
            for data in ("small", LARGE):
                assert node.run_ctl("run", "cat", data).stdout == data


def check_bursts(home, away):
    """Jobs that arrive together, and their responses, travel in runs if the cluster's version allows."""
    with contextlib.closing(job_clients.worker(home.nats, "burst", slots=20)) as session:
        away.wait_dispatcher("burst")
        with contextlib.closing(nats_wire.Client(away.nats)) as client:
            for _ in range(3):
                sids = [client.inbox() for _ in range(20)]
                client.send(b"".join(nats_wire.frame("$RP.JOB.burst", sid, f"_INBOX.{sid}") for sid in sids))
                jobs = [session.job() for _ in sids]
                session.send(b"".join(nats_wire.frame(f"$RP.C.1.final.{id_}.0.1", data) for id_, data in jobs))
                assert [client.take(sid).data.decode() for sid in sids] == sids


def check_durable_messages(sender, receiver):
    sender.create("ORDERS", replicas=2)
    sender.add_consumer("ORDERS")
    for client in (sender, receiver):
        values = [b"one", LARGE.encode(), b"three"]
        client.publish((b"ORDERS.x", value) for value in values)
        assert receiver.depth("ORDERS") == len(values)
        for value in values:
            message, = receiver.fetch("ORDERS")
            assert message.data == value
            receiver.ack(message)


def check_core_nats(sender, receiver):
    def has_arrived():
        sender.send(nats_wire.frame("news", b"hello"))
        receiver.flush()
        return receiver.mail[sid]

    sid = receiver.subscribe("news")
    wait_until("the other node has the subscription", has_arrived)
    assert receiver.take(sid).data == b"hello"


def check_transfer(home, away):
    """A drain moves a memory queue and a durable queue, each with an unacked message and with ready messages."""
    home.define("disk", durability="disk", copies=2)
    held = {}
    for queue in ("memory", "disk"):
        for value in ("held", "one", "two", LARGE):
            home.ctl("publish", queue, value)
        consumer = Consumer(queue, ";prefetch=1").start(away)
        held[consumer] = consumer.take()
    durable.wait_state(home.cluster, "disk", "ok")

    home.ctl("drain")
    assert away.stat("queue_transfers_in") > 0
    for consumer, message in held.items():
        for value in ("one", "two", LARGE):
            assert away.etcdctl("del", message.key.decode()).stdout == "1\n"
            message = consumer.take()
            assert message.value == value.encode()
    assert away.run_ctl("task", "result", "cat", "a").stdout == "first"


def check_mixed_cluster(home, away):
    with contextlib.closing(bulk.Client(home)) as sender, contextlib.closing(bulk.Client(away)) as receiver:
        check_jobs_and_tasks(home, away)
        check_bursts(home, away)
        check_durable_messages(sender, receiver)
        check_core_nats(sender, receiver)
        check_transfer(home, away)
    assert home.stat("stream_violations") == away.stat("stream_violations") == 0


def test_mixed_cluster(pair):
    check_mixed_cluster(*pair)
    assert not any(map(next_release.used, pair))
    assert all(node.stat("queue_commands_in_runs") > 0 for node in pair)


def publish_across(home, away, queue):
    home.ctl("publish", queue, "x")
    away.wait_dispatcher(queue)
    away.ctl("publish", queue, "x")


def test_frame_waits_for_the_raise(start):
    def has_used_frame():
        publish_across(*c.nodes, "q")
        return ["frame" in next_release.used(node) for node in c.nodes]

    c = store_version(start(SmallCluster(2)))
    c.kill()
    for node in c.nodes:
        next_release.use(node)
    c.start()
    c.join()
    assert not any(has_used_frame())
    wait_finish(c.nodes[0], "the cluster version is now", status=0)
    wait_until("both nodes use their frame", lambda: all(has_used_frame()))


def test_broadcast_mode_negotiates_for_each_link(start):
    def refusal():
        return a.etcdctl("put", DEFINITIONS + "q", '{"next_setting":1}', check=False).stderr

    def has_used_frame():
        publish_across(a, b, "newer")
        return next_release.used(a) == next_release.used(b) == {"frame"}

    c = Cluster(3, in_memory=True)
    a, b, older = c.nodes
    next_release.use(a)
    next_release.use(b)
    start(c).join()
    wait_until("the newer nodes use their frame", has_used_frame)
    publish_across(a, older, "up")
    publish_across(older, a, "down")
    assert older.stat("stream_violations") == 0
    assert TOO_NEW in refusal()

    older.stop()
    next_release.use(older)
    older.start()
    wait_until("the setting is accepted", lambda: not refusal())


@pytest.fixture
def upgraded(start):
    """A single member that runs the next release, at the old cluster version."""
    node, = start(SmallCluster(1)).nodes
    node.define("disk", durability="disk")
    next_release.use(node)
    node.cluster.restart(node)
    return node


def test_setting_waits_for_the_raise(upgraded):
    def settings():
        return {name: str(x["value"]) for name, x in upgraded.ctl_json("queue", "show", "disk")["settings"].items()}

    upgraded.ctl("publish", "disk", "x")
    for value in (0, 1):
        assert TOO_NEW in upgraded.refusal(DEFINITIONS + "q*", {"next_setting": value})
    upgraded.reload(queues={"policies": [{"match": "*", "next_setting": 7, "prefetch": 3}]})
    upgraded.wait_log(TOO_NEW)
    assert (settings()["next_setting"], settings()["prefetch"]) == ("0", "3")
    with contextlib.closing(bulk.Client(upgraded)) as client:
        client.create("ORDERS", replicas=1)
    assert "next_setting" not in upgraded.definition("ORDERS")

    upgraded.ctl("upgrade", "finish")
    upgraded.define("q*", next_setting=1)
    assert settings()["next_setting"] == "7"


def test_newer_log_is_refused_and_kept(upgraded, start):
    def contents():
        return {path: path.read_bytes() for path in queues.rglob("*") if path.is_file()}

    upgraded.ctl("upgrade", "finish")
    upgraded.define("disk", durability="disk", next_setting=1)
    upgraded.ctl("publish", "disk", "x")
    assert next_release.used(upgraded) == {"record", "command"}
    upgraded.kill()

    # The Raft data would be refused first, so the log moves to an older node.
    older, = start(SmallCluster(1)).nodes
    older.kill()
    queues = pathlib.Path(older.data, "queues")
    queues.rename(pathlib.Path(older.dir, "replaced"))
    pathlib.Path(upgraded.data, "queues").rename(queues)
    before = contents()
    older.start()
    assert older.exit_status() > 0
    assert "start the version that wrote the log" in older.log_text()
    assert contents() == before


@pytest.mark.parametrize("kind, nodes, assertion", [("frame", 2, "peer_knows_frame"), ("record", 1, "rp_catalog_has_version")])
def test_gate_catches_a_missing_check(start, kind, nodes, assertion):
    newer = store_version(start(SmallCluster(nodes))).nodes[0]
    newer.define("disk", durability="disk", copies=nodes)
    newer.kill()
    next_release.use(newer)
    newer.launcher = ["env", f"NEXT_SKIPS_CHECK={kind}"]
    newer.start()
    crashes.expect(newer.process)

    def has_ended():
        newer.run_ctl("publish", "disk", "x", status=None)
        return newer.process.poll() is not None

    wait_until("the newer node has ended", has_ended)
    assert newer.exit_status() == -signal.SIGABRT
    assert assertion in newer.log_text()
    assert not next_release.used(newer)
