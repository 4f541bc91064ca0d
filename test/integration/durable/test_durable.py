# SPDX-License-Identifier: Apache-2.0
"""Tests durable queues with real processes."""
import contextlib
import glob
import json
import os
import re
import shutil
import socket
import time

import pytest

from harness import faults
from harness.common import MIB, WAIT_S, b64, crc32c, need, wait_until
from harness.durable import body, dispatcher, drain, fill, number_of, view, wait_state
from harness.members import ONE_SHARD_MEMORY
from harness.namespaces import PEER_PORT, PartitionedCluster
from harness.nats_wire import API, connect
from harness.queue_client import Client, Consumer
from integration.durable.clusters import make_cluster, page_rows

SMALL_MEMORY = {"queue_memory_bytes": "4 MiB"}
# So many messages of 8,000 bytes are ten times SMALL_MEMORY.
BACKLOG = 5300


def files(node, pattern):
    return sorted(glob.glob(f"{node.data}/queues/{pattern}"))


def damage(node, change):
    """Rewrites the used part of the newest file of a node's write-ahead log."""
    with open(files(node, "*-of-*/*.log")[-1], "r+b") as f:
        data = bytearray(f.read().rstrip(b"\0"))
        change(data)
        f.seek(0)
        f.write(data)


def flip_bit(data, offset=None):
    data[offset or len(data) // 2] ^= 4


def zero_tail(data):
    data[-2000:] = bytes(2000)


def test_backlog(start):
    """A backlog of ten times the memory survives a kill and another number of shards, and keeps its order."""
    c = start(make_cluster(1, limits=SMALL_MEMORY))
    n, = c.nodes
    fill(n, "disk", BACKLOG, 8000)
    fill(n, "disk-small", 10)
    c.restart()
    wait_state(c, "disk")
    assert n.stop() == 0, "a stop does not lose the messages of a durable queue"
    n.extra.update(shards={"idle": "adaptive", "cpus": "0,0"}, dpdk={"hugepages": "off"})
    c.start()
    assert "rewriting the message logs of 1 shards for 2 shards" in n.log_text()
    assert drain(c, "disk", 8000) == list(range(BACKLOG))
    assert drain(c, "disk-small") == list(range(10))
    wait_until("the files are deleted", lambda: sum(map(os.path.getsize, files(n, "*/*.log"))) < 8 * MIB)


@pytest.mark.long
def test_refill(start):
    """An empty node receives a backlog of ten times the memory, and the order survives the failovers."""
    c = start(make_cluster(3, limits=SMALL_MEMORY))
    fill(c.nodes[0], "disk", BACKLOG, 8000)
    # No original copy is left at the end.
    for n in c.nodes:
        wait_state(c, "disk")
        with c.crashed(n):
            shutil.rmtree(f"{n.data}/queues")
        wait_until(f"{n.name} is refilled", lambda: n.stat("durable_messages") == BACKLOG, 120)
    wait_state(c, "disk")
    assert drain(c, "disk", 8000) == list(range(BACKLOG))


def test_quota(start):
    """A backlog of several times the quota's memory counts on every node, up to the quota's disk space."""
    def used(node, resource):
        line = rf'^ringpost_quota_used{{prefix="disk-",resource="{resource}"}} (\d+)'
        found = re.search(line, node.ctl("stats", "ringpost_quota"), re.M)
        return int(found[1]) if found else 0

    c = start(make_cluster(3))
    first, value = c.nodes[0], body(0, 100000).decode()
    first.put("/ringpost/quotas/disk-", json.dumps({"memory_bytes": 2 * MIB, "disk_bytes": 8 * MIB}))
    fill(first, "disk-a", 1, 100000)
    wait_state(c, "disk-a")
    for n in c.nodes:
        wait_until(f"{n.name} counts its copy", lambda: used(n, "disk_bytes") > 0)
    stored = 1
    while not (refusal := first.refusal(f"/q/disk-a/p/{stored}", body(stored, 100000).decode())):
        stored += 1
        assert stored < 90
    assert "disk_bytes" in refusal and stored > 75
    assert not first.refusal("/q/disk/p/0", value)
    for n in c.nodes:
        wait_until(f"{n.name} counts the backlog", lambda: used(n, "disk_bytes") > 7 * MIB)
        # A copy that catches up after a stall has the missed messages in memory until a checkpoint.
        wait_until(f"{n.name} has the backlog only on disk", lambda: used(n, "memory_bytes") < 2 * MIB)
    # Less than a MiB is left, whichever node dispatches another queue.
    assert any("disk_bytes" in c.nodes[1].refusal("/q/disk-b/p/0", value) for _ in range(15))
    assert drain(c, "disk-a", 100000) == list(range(stored))
    wait_until("puts work again", lambda: not first.refusal("/q/disk-b/p/0", value))


def test_first_put(enter):
    """A node accepts a put to a new durable queue from the moment at which the node reports that it is ready."""
    n, = enter(make_cluster(1)).nodes
    for i in range(6):
        if i > 0:
            n.start()
        deadline = time.monotonic() + WAIT_S
        # wait_until() would sleep through the first milliseconds.
        while n.log_text().count("ready: caught up") <= i:
            assert time.monotonic() < deadline, "the node does not become ready"
            time.sleep(0.0005)
        n.put(f"/q/disk{i}/p/0", "v")
        assert n.stop() == 0


def test_recovery_status(start, tmp_path):
    """A node tells systemd about the recovery of its durable queues."""
    n, = start(make_cluster(1)).nodes
    n.put("/q/disk/p/0", "v")
    n.kill()
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    manager.bind(str(tmp_path / "notify"))
    manager.settimeout(WAIT_S)
    n.launcher = ["env", f"NOTIFY_SOCKET={tmp_path}/notify"]
    n.start()
    first = dict(line.split("=", 1) for line in manager.recv(4096).decode().splitlines())
    assert first["STATUS"].startswith("Recovering the durable queues") and int(first["EXTEND_TIMEOUT_USEC"]) > 0
    assert any(b"READY=" in manager.recv(4096) for _ in range(1000))
    manager.close()


def test_deleted_record(start):
    """The ownership record of a durable queue returns to all nodes after a deletion, and follows a failover."""
    def wait_for_record():
        owner = str(int(view(c, "disk")["dispatcher"], 16))
        wait_until("all nodes have the record", lambda: all(n.get("/q/disk").split(";")[0] == owner for n in c.running()))

    c = start(make_cluster(3))
    c.nodes[0].put("/q/disk/p/0", "v")
    wait_state(c, "disk")
    for n in c.nodes:
        wait_for_record()
        assert n.post("kv/deleterange", {"key": b64("/q/disk")})["deleted"] == "1"
    wait_for_record()
    wait_until("the queue has three copies", lambda: len(view(c, "disk")["copies"]) == 3)
    dispatcher(c, "disk").kill()
    wait_until("another node dispatches", lambda: c.member(view(c, "disk")["dispatcher"]))
    wait_for_record()


def test_full_disk(start):
    """A full disk refuses puts, and still takes acks and keys, even if another program fills the disk."""
    c = make_cluster(1)
    n, = c.nodes
    faults.limit_disk(n, 20 * MIB)
    start(c)
    count = 0
    while not (refusal := n.refusal(f"/q/disk/p/{count}", body(count, 50000))):
        count += 1
    assert count > 100 and "the disk of data_dir is full" in refusal
    n.wait_condition("disk_full")
    n.put("key", "value")
    faults.fill_disk(n, 0)
    assert drain(c, "disk", 50000) == list(range(count))
    wait_until("puts work again", lambda: not n.refusal("/q/disk/p/0"))


@pytest.mark.long
def test_damaged(start):
    """The cases of Jepsen's report on NATS 2.12.1: lost writes, a corrupt file and lost state on a minority."""
    c, total = start(make_cluster(3)), 0
    for harm in (lambda n: damage(n, zero_tail), lambda n: damage(n, flip_bit),
                 lambda n: [os.truncate(p, 10) for p in files(n, "*/*.range")], lambda n: shutil.rmtree(f"{n.data}/queues")):
        fill(c.nodes[0], "disk", 100, 100, first=total)
        total += 100
        victim = dispatcher(c, "disk")
        with c.crashed():
            harm(victim)
        assert wait_state(c, "disk")["messages"] == total
    assert drain(c, "disk", 100) == list(range(total))


@pytest.mark.long
def test_offline(start):
    """A queue without a complete copy refuses requests until an operator accepts the loss."""
    c = start(make_cluster(1))
    n, = c.nodes
    fill(n, "disk", 150, 100)
    assert "is not offline" in n.run_ctl("recover", "disk", "--accept-loss", status=None).stderr
    with c.crashed():
        damage(n, lambda data: flip_bit(data, data.index(body(75, 100)) + 50))
    wait_state(c, "disk", "offline")
    assert "offline" in n.refusal("/q/disk/p/x")
    n.wait_condition("queue_offline")
    n.run_ctl("recover", "disk", status=2)
    n.run_ctl("recover", "disk", "--accept-loss")
    assert drain(c, "disk", 100) == [*range(75), *range(76, 150)]
    assert "fewer than min_copies" in n.refusal("/q/replicated/p/x")


def test_old_image(start, tmp_path):
    """A node with an old image of its disk waits for a second copy, and does not overwrite the intact copies."""
    c = start(make_cluster(5))
    fill(c.nodes[0], "disk", 100)
    old = dispatcher(c, "disk")
    image = shutil.copytree(f"{old.data}/queues", tmp_path / "image")
    assert drain(c, "disk") == list(range(100))
    fill(old, "disk", 50, first=100)
    holders = [c.member(copy["node"]) for copy in wait_state(c, "disk")["copies"]]
    late = [n for n in c.others(old) if n in holders]
    c.kill()
    shutil.rmtree(f"{old.data}/queues")
    os.rename(image, f"{old.data}/queues")
    c.start(*(n for n in c.nodes if n not in late))
    for n in c.running():
        n.wait_condition("queue_offline")
        assert "offline" in n.refusal("/q/disk/p/x")
    old.wait_log("compared with a second copy")
    assert sorted(copy["state"] for copy in view(c, "disk")["copies"]) == ["in copy set", "unreachable", "unreachable"]
    c.start(late[0])
    assert dispatcher(c, "disk") is late[0]
    assert "removed 100 messages and 0 deduplication keys from the returning copy" in late[0].log_text()
    wait_until("the items are counted", lambda: late[0].stat("durable_items_removed") >= 100)
    assert drain(c, "disk") == list(range(100, 150))


def test_handover(start):
    """Stopping the dispatcher is not a failure: the unacked messages stay with their consumer."""
    c = start(make_cluster(3))
    fill(c.nodes[0], "replicated", 20)
    old = dispatcher(c, "replicated")
    other = c.others(old)[0]
    consumer = Consumer("replicated").start(other)
    keys = [consumer.take().key for _ in range(20)]
    assert old.stop() == 0
    fill(other, "replicated", 1, first=20)
    assert number_of(consumer.take()) == 20
    assert all(Client(other).delete_batch(keys))
    successor = c.member(wait_state(c, "replicated", "degraded")["dispatcher"])
    wait_until("a node reports the copies", lambda: any("few_copies" in n.conditions() for n in c.running()))
    assert "in sync" in other.run_ctl("copies", status=None).stdout
    assert page_rows(other)[0]["name"] == "replicated"
    # The last node has no quorum to take the queue over, so no node knows the queue's figures.
    successor.kill()
    last, = c.running()
    assert last.run_ctl("copies", status=None).stdout.splitlines()[1].count("?") == 4
    assert len(json.loads(last.run_ctl("copies", "-j", status=None).stdout)["unanswered"]) == 2


def drain_and_exit(node):
    node.run_ctl("drain", "--exit", "--seconds", "60")
    assert node.exit_status() == 0


def test_single_copy(start):
    """A drain moves a queue that has only one copy, together with the unacked messages."""
    c = start(make_cluster(3))
    fill(c.nodes[0], "single", 20)
    old = dispatcher(c, "single")
    other = c.others(old)[0]
    consumer = Consumer("single", ";prefetch=10").start(other)
    keys = [consumer.take().key for _ in range(10)]
    drain_and_exit(old)
    wait_state(c, "single")
    assert all(Client(other).delete_batch(keys))
    consumer.disconnect()
    # The drained node returns with a stale copy, which must not bring back the acked messages.
    c.restart(*c.running())
    c.start(old)
    assert drain(c, "single") == list(range(10, 20))
    assert len(view(c, "single")["copies"]) == 1


def test_raft_cut(enter):
    """A queue fails over if a copy crashes while the dispatcher cannot reach the Raft leader."""
    need("nft")
    # A long election timeout keeps the leader in place on a busy machine.
    c = enter(PartitionedCluster(5, {"election_timeout": 2000, **ONE_SHARD_MEMORY, "queues": {
        "rebalance_s": 0, "policies": [{"match": "q", "durability": "replicated", "copies": 5}]}}))
    c.enter_hub()
    c.wait_ready()
    leader, (owner, crashing, survivor, _) = c.leader(), c.followers()
    wait_until("the queue takes a message", lambda: owner.put("/q/q/p/1", "v"))
    wait_until("all copies are in sync", lambda: owner.ctl("copies").count("in sync") == 4)
    with faults.dropping([(owner, leader), (leader, owner)], f"tcp dport {PEER_PORT}"):
        wait_until("the dispatcher has no leader", lambda: "leader" not in owner.status())
        crashing.kill()
        wait_until("the queue takes a message again", lambda: survivor.put("/q/q/p/2", "v"))
    c.kill()


def test_old_files(start):
    """A power failure can undo the deletion of a file, whose acked messages must not return."""
    c, kept = start(make_cluster(1)), {}
    n, = c.nodes
    fill(n, "disk", 300, 8000)
    wait_until("the queue has files", lambda: files(n, "copies/*.index"))
    for path in files(n, "*/*.log") + files(n, "copies/*.index"):
        link = f"{n.dir}/{os.path.basename(path)}.kept"
        with contextlib.suppress(FileNotFoundError):
            os.link(path, link)
            kept[path] = link
    assert len(drain(c, "disk", 8000)) == 300
    fill(n, "disk-other", 300, 8000)
    assert len(drain(c, "disk-other", 8000)) == 300
    fill(n, "disk", 1)
    wait_until("the files are deleted", lambda: not any(map(os.path.exists, kept)))
    with c.crashed():
        for path, link in kept.items():
            os.link(link, path)
    assert wait_state(c, "disk")["messages"] == 1 and "damaged" not in n.log_text()
    wait_until("the files are deleted again", lambda: not any(map(os.path.exists, kept)))

    # A log of another format is not damage, which would let the node delete the files.
    n.kill()
    with open(files(n, "*/*.range")[0], "r+b") as f:
        rest = b"RPQZ" + f.read()[8:32]
        f.seek(0)
        f.write((crc32c(rest).to_bytes(4, "little") + rest) * 3)
    n.start()
    assert n.exit_status() != 0 and "format of another version" in n.log_text()


def insist(c, subject, data=b"", message_id=None):
    """Repeats a JetStream request at the first running node until the response has no error, and returns the response."""
    def attempt():
        with contextlib.closing(connect(c.running()[0].nats)) as client:
            return client.must(subject, data, message_id and {"Nats-Msg-Id": message_id})
    return wait_until(f"{subject} succeeds", attempt)


def create_stream(c, name, storage, replicas):
    config = {"name": name, "retention": "workqueue", "storage": storage, "num_replicas": replicas}
    insist(c, f"{API}STREAM.CREATE.{name}", config)


@pytest.mark.long
def test_nats(start):
    """A stream's storage type and replica count select the durability, and the stream survives a drain or a failover."""
    c = start(make_cluster(3))
    assert "error" in connect(c.nodes[0].nats).add_stream("T", storage="file", num_replicas=5)
    c.nodes[0].define("F1", copies=1)
    for name, storage, replicas, policy in (("M1", "memory", 1, None), ("M2", "memory", 2, "replicated"),
                                            ("F1", "file", 1, "disk"), ("F3", "file", 3, "disk"),
                                            ("S", "memory", 3, "replicated")):
        create_stream(c, name, storage, replicas)
        insist(c, name, "old")
        if policy:
            assert len(wait_state(c, name)["copies"]) == replicas
        assert view(c, name).get("durability") == policy
    # A drain moves the only copy.
    drain_and_exit(dispatcher(c, "F1"))
    assert insist(c, f"{API}STREAM.INFO.F1")["state"]["messages"] == 1
    c.start()
    for name in ("S", "F3"):
        wait_state(c, name)
        sequence = insist(c, name, "one", "1")["seq"]
        with c.crashed(dispatcher(c, name)):
            again = insist(c, name, "one", "1")
            assert again["duplicate"] and again["seq"] == sequence
            assert insist(c, name, "two", "2")["seq"] == sequence + 1
            state = insist(c, f"{API}STREAM.INFO.{name}")["state"]
            assert (state["messages"], state["first_seq"], state["last_seq"]) == (3, sequence - 1, sequence + 1)
        wait_state(c, name)
    with c.crashed(c.nodes[2]):
        insist(c, f"{API}STREAM.DELETE.S")
        create_stream(c, "S", "file", 3)
        assert not insist(c, "S", "new", "1").get("duplicate")
    wait_state(c, "S")

    # The id outlives the message, and the ack subject of a delivery outlives the dispatcher.
    insist(c, f"{API}CONSUMER.CREATE.S.w", {"stream_name": "S", "config": {"durable_name": "w", "ack_policy": "explicit"}})
    with contextlib.closing(connect(c.nodes[0].nats)) as client:
        message, = client.fetch("S")
    assert message.data == b"new"
    c.restart()
    row = wait_state(c, "S")
    assert (row["durability"], row["messages"]) == ("disk", 1)
    connect(c.nodes[0].nats).ack(message)
    c.restart()
    wait_state(c, "S")
    assert insist(c, "S", "new", "1")["duplicate"] and view(c, "S")["messages"] == 0


def accept_loss(c, name):
    wait_state(c, name, "offline")
    wait_until(f"the loss in {name} is accepted", lambda: c.running()[0].run_ctl("recover", name, "--accept-loss"))


@pytest.mark.long
def test_disasters(start, tmp_path):
    """Follows docs/how-to/backup.md through the loss of one disk, of a majority, and of all nodes."""
    c = start(make_cluster(3))
    a, b, last = c.nodes
    fill(a, "disk", 100)
    fill(a, "replicated", 10)
    create_stream(c, "S", "file", 3)
    insist(c, "S", "saved")
    wait_state(c, "disk")
    wait_state(c, "S")

    lost_id = a.id()
    with c.crashed(a):
        shutil.rmtree(a.data)
        wait_until("the member is removed", lambda: b.etcdctl("member", "remove", lost_id), pause_max_s=1)
        wait_until("the member is added", lambda: b.etcdctl("member", "add", a.name, "--peer-urls", a.peer_url), pause_max_s=1)
        a.extra["initial_cluster_state"] = "existing"
    for name in ("disk", "replicated", "S"):
        wait_until(f"{name} has three copies", lambda: [x["state"] for x in wait_state(c, name)["copies"]].count("in sync") == 2)

    b.etcdctl("snapshot", "save", tmp_path / "backup.db")
    # The write makes sure that the survivor has the latest records.
    a.put("key", "value")
    c.kill()
    saved = shutil.copytree(f"{a.data}/queues", tmp_path / "queues")
    a.flags = ["--force-new-cluster"]
    c.start(a)
    # The survivor has no second copy to compare with.
    accept_loss(c, "disk")
    accept_loss(c, "S")
    wait_state(c, "disk")
    assert drain(c, "disk") == list(range(100))
    wait_state(c, "replicated", "offline")
    wait_state(c, "S", "too few copies")
    a.flags = []
    shutil.rmtree(b.data)
    a.etcdctl("member", "add", b.name, "--peer-urls", b.peer_url)
    b.extra.update(initial_cluster_state="existing", initial_cluster=f"{a.name}={a.peer_url},{b.name}={b.peer_url}")
    b.start()
    insist(c, "S", "later", "1")
    assert view(c, "S")["messages"] == 2
    accept_loss(c, "replicated")
    wait_state(c, "replicated")

    del b.extra["initial_cluster"]
    with c.crashed():
        for n in c.nodes:
            n.restore(tmp_path / "backup.db")
            n.extra["initial_cluster_state"] = "new"
        shutil.copytree(saved, f"{last.data}/queues")
    for name in ("disk", "S"):
        accept_loss(c, name)
        wait_state(c, name)
    wait_until("the queue has three copies", lambda: len(view(c, "disk")["copies"]) == 3)
    assert drain(c, "disk") == list(range(100))
    create_stream(c, "S", "file", 3)
    assert insist(c, f"{API}STREAM.INFO.S")["state"]["messages"] == 1
