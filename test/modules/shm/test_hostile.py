# SPDX-License-Identifier: Apache-2.0
"""Tests that a client of shm.socket gets only what its user may have, and cannot harm the node or other clients."""
import contextlib
import fcntl
import os
import random
import select
import socket
import struct
import subprocess
import sys

import psutil
import pytest

from harness import build, shm_wire
from harness.cluster import consumer_key
from harness.common import MIB, as_bytes, wait_until
from harness.libringpost import Client, api
from harness.shm_wire import EVENT_RING_BYTES
from harness.users import DENIED, PASSWORD, User, Watch, depth, nats_login
from modules.shm.steps import round_trip, wait_consumers


@pytest.mark.core
def test_permissions(nodes):
    """The users, roles and prefix options of the etcd API apply, also after they change."""
    node, = nodes(required=True, readonly_prefix="/q/frozen/")
    root = User(node, "root")
    etcd = root.tenant("alice", readwrite=["/q/own/", "/q/probe/", "/q/frozen/"],
                       write=["/q/drop/p/", "/q/part/p/a"], read=["/q/seen/"])
    with pytest.raises(PermissionError, match="auth is on"):
        Client(node.socket)
    with pytest.raises(PermissionError, match="authentication failed"):
        Client(node.socket, user="alice", password="wrong")
    with pytest.raises(PermissionError, match="invalid auth token"):
        Client(node.socket, token="wrong")
    assert 'login failed for user "alice" at shm:pid=' in node.log_text()
    round_trip(Client(node.socket, token=etcd.token))
    alice = Client(node.socket, user="alice", password=PASSWORD)

    letter = '{"v":1,"dead_letter":{"queue":"%s"}}\nvalue'
    envelope = '{"v":1,"ttl_ms":600000,"reply_to":"%s"}'
    for queue, key, value, allowed in [
        ("drop", "k", "v", True), ("part", "a1", "v", True), ("part", "b1", "v", False), ("seen", "k", "v", False),
        ("foreign", "k", "v", False), ("frozen", "k", "v", False), ("drop", "k", letter % "own", True),
        ("drop", "k", letter % "foreign", False), ("drop", "k", envelope % "own", True),
        ("drop", "k", " " + envelope % "foreign", False),
    ]:
        assert (not etcd.put(f"/q/{queue}/p/{key}", value).error) == allowed, (queue, key, value)
        alice.put(queue, value, key, "OK" if allowed else "DENIED")
    for queue in "drop", "seen", "foreign", "frozen":
        assert Watch(etcd, consumer_key(queue)).refusal
        alice.take("ENDED", "DENIED", consumer=alice.subscribe(queue))
    alice.take("JOB_DONE", "DENIED", id=alice.submit("foreign", ""))

    # A worker responds without a permission on the reply queue, but only to a job that it has.
    consumer = alice.subscribe("own")
    admin = Client(node.socket, user="root", password=PASSWORD)
    job = admin.submit("own", "")
    m = alice.take("MESSAGE", consumer=consumer)
    alice.respond(m._replace(id=m.id + 1), "forged", status="NOT_FOUND")
    alice.respond(m, "done", last=True)
    admin.take("JOB_DONE", id=job, value=b"done")
    assert '"alice"' in node.ctl("consumers", "own", "-j")

    root.grant("alice", "WRITE", "/q/waiting/")
    root.revoke("alice", "/q/drop/p/")
    root.revoke("alice", "/q/own/")
    alice.take("ENDED", "DENIED", consumer=consumer)
    alice.put("drop", "v", status="DENIED")
    job = alice.submit("waiting", "")
    wait_until("the job is enqueued", lambda: root.get("/q/waiting").get("kvs"))
    root.revoke("alice", "/q/waiting/")
    alice.take("JOB_DONE", "DENIED", id=job)
    root.ok("auth/user/changepw", name="alice", password="another")
    assert "new password" in alice.take("DISCONNECTED", "UNAVAILABLE").reason
    alice.take("DISCONNECTED", "DENIED")
    assert "token" in etcd.put("/q/part/p/a").error


@pytest.mark.core
def test_enabling_auth_ends_anonymous_clients(nodes):
    node, = nodes()
    anonymous = Client(node.socket)
    anonymous.put("open", "v")
    User(node).enable_auth()
    assert "auth is on" in anonymous.take("DISCONNECTED", "UNAVAILABLE").reason


def test_forged_replies(nodes):
    """No protocol accepts a body that some JSON decoder reads as an envelope with a foreign reply_to."""
    def spellings(queue):
        plain = '{"v":1,"ttl_ms":600000,"reply_to":"%s"}' % queue
        return [as_bytes(text) for text in (
            plain, plain.replace("_", "\\u005f"), plain.replace(queue, "\\u%04x" % ord(queue[0]) + queue[1:]),
            plain.replace("reply_to", "Reply_TO"), plain.replace(":1,", ":2.0,"), "\ufeff " + plain + "trailing",
            b'{"x":[NaN,"\xff"],' + plain[1:].encode(), '{"x":' + "[" * 5000 + "]" * 5000 + "," + plain[1:],
            '{"data":"%s",' % ("x" * 1000000) + plain[1:], '{"v":1,"dead_letter":{"queue":"s"}}\n' + plain)]

    node, = nodes(required=True)
    root = User(node, "root")
    etcd = root.tenant("alice", write=["/q/s/p/", "/q/own/p/"])
    nats_login(node, "root").add_queue("s")
    nats = nats_login(node, "alice")
    local = Client(node.socket, user="alice", password=PASSWORD)

    foreign = spellings("victim")
    foreign += [foreign[0].decode().encode(code) for code in ("utf-16", "utf-16-be", "utf-32-le")]
    foreign += [b'{"v":1,"ttl_ms":1,"reply_to":"%s","reply_to":"%s"}' % pair
                for pair in ((b"own", b"victim"), (b"victim", b"own"))]
    for value in foreign:
        assert etcd.put("/q/s/p/k", value).error and etcd.txn_put("/q/s/p/k", value).error, value[:80]
        assert nats.request("s.k", value)["error"]["code"] == 403, value[:80]
        local.put("s", value, status="DENIED")
    assert depth(node, "s") == 0

    harmless = [b'{"reply_to":"victim"}', b'{"ttl_ms":1,"data":"%s"}' % (b"x" * 100000), b'{"data":%s}' % foreign[0]]
    for value in harmless:
        assert not etcd.put("/q/s/p/k", value).error
    for value in harmless + spellings("own"):
        nats.must("s.k", value)
        local.put("s", value)

    # A chunk arrives under its job's key, so a permission for the key in the worker's put is not enough.
    worker = root.tenant("bob", readwrite=["/q/w/"], write=["/q/victim/p/mine"])
    chunk = f"{consumer_key('w')}/1/mine/0"
    for put in worker.put, worker.txn_put:
        assert DENIED in put(chunk, foreign[0]).error
        assert DENIED not in put(chunk, "harmless").error
    assert not worker.put("/q/w/p/mine", b'{"v":1,"ttl_ms":1000,"reply_to":"victim"}').error

    admin = Client(node.socket, user="root", password=PASSWORD)
    assert "private inbox" in admin.take("ENDED", "DENIED", consumer=admin.subscribe("inbox:" + "1" * 32)).reason


@pytest.mark.sanitizer
def test_killed(nodes):
    """A killed client's messages do not wait for resume_ms."""
    node, = nodes(queues="{policies: [{match: '*', resume_ms: 600000}]}")
    program = ("import sys, time; from harness.libringpost import Client; c = Client(sys.argv[1]); c.subscribe(sys.argv[2]); "
               "c.take('MESSAGE'); print(flush=True); time.sleep(600)")
    survivor = Client(node.socket)
    for queue in (f"q{i}" for i in range(5)):
        survivor.put(queue, "work")
        victim = subprocess.Popen([sys.executable, "-c", program, node.socket, queue], stdout=subprocess.PIPE,
                                  cwd=build.ROOT / "test")
        assert victim.stdout.readline()
        consumer = survivor.subscribe(queue)
        wait_consumers(node, queue, 2)
        victim.kill()
        survivor.ack(survivor.take("MESSAGE", consumer=consumer, count=2))
    node.wait_stat("shm_connections", 1)


def count_descriptors(process):
    """Leaves out the files of the queues, which a node opens as it needs them."""
    return process.num_fds() - len(process.open_files())


@pytest.mark.sanitizer
def test_corrupt(nodes):
    """A forged request ends its own connection, and random bytes harm nobody else. modules/shm/request has more forgeries."""
    node, = nodes()
    good = Client(node.socket)
    round_trip(good)
    raw = shm_wire.Raw(node.socket)
    job = struct.pack("=QQBH", 1, 10**9, 0, 12) + b"\0\0\0\0\x06victim\0"
    raw.send(shm_wire.record(shm_wire.NAME_QUEUE, b"forged"))
    # A valid record shows that the node reads what this client writes.
    raw.send(shm_wire.record(shm_wire.PUBLISH, shm_wire.message(b"v"), arg=1))
    node.wait_stat("shm_published", 2)
    raw.send(shm_wire.record(shm_wire.PUBLISH, shm_wire.message(b"v", flags=1, headers=job), arg=1))
    assert "corrupted" in raw.goodbye()
    raw.close()
    assert node.stat("shm_published") == 2 and node.stat("shm_malformed") == 1

    node.wait_stat("shm_connections", 1)
    process = psutil.Process(node.process.pid)
    before, rng = count_descriptors(process), random.Random(2)
    for i in range(300):
        raw = shm_wire.Raw(node.socket)
        shm_wire.scribble(raw, rng)
        if i % 5 == 0:
            round_trip(good)
        raw.close()
    node.wait_stat("shm_connections", 1)
    wait_until("the node has closed its descriptors", lambda: count_descriptors(process) <= before)


@pytest.mark.sanitizer
def test_stalled(nodes):
    """A client that does not read loses its messages to others, and a large backlog costs the connection."""
    node, = nodes(shm={"backlog_bytes": 4 * MIB}, shards="{idle: adaptive}")
    good, slow = Client(node.socket), Client(node.socket)
    slow.subscribe("q", prefetch=10000)
    for i in range(60):
        good.put("q", b"%100000d" % i)
    # The other consumer gets all messages except those in the slow client's ring.
    good.subscribe("q")
    got = set()
    while len(got) < 60 - EVENT_RING_BYTES // 100000:
        m = good.take("MESSAGE", count=1)
        got.add(int(m.value))
        good.ack(m)
    for _ in range(EVENT_RING_BYTES // 100000):
        got.add(int(slow.take("MESSAGE").value))
    assert got == set(range(60))

    greedy = Client(node.socket)
    for i in range(8):
        for _ in range(10):
            good.put(f"big{i}", bytes(100000))
    for i in range(8):
        api.subscribe(greedy.handle, b"big%d" % i, None)
    api.flush(greedy.handle)
    node.wait_stat("shm_evicted", 1)
    assert "shm.backlog_bytes" in greedy.take("DISCONNECTED", "UNAVAILABLE").reason
    round_trip(good)


def lingering_socket():
    """Returns a TCP socket whose last close blocks for ten minutes, and its peer."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        sock = socket.create_connection(server.getsockname())
        peer = server.accept()[0]
    sock.setblocking(False)
    with contextlib.suppress(BlockingIOError):
        for _ in range(10000):
            sock.send(bytes(65536))
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 600))
    return sock, peer


def test_resources(nodes):
    """A client can neither block the node through a descriptor, nor hold more than its share."""
    node, = nodes(required=True, shm={"connections": 5, "user_connections": 3})
    root = User(node, "root")
    root.add_user("mallory", readwrite=["/q/"])
    good = Client(node.socket, user="root", password=PASSWORD)

    # Since Linux 6.16 the kernel refuses the descriptor. modules/shm/socket covers older kernels.
    peers = []
    for data in shm_wire.hello("mallory", PASSWORD), b"nonsense":
        sock, peer = lingering_socket()
        with shm_wire.dial(node.socket) as s:
            try:
                socket.send_fds(s, [data], [sock.fileno()])
                peers.append(peer)
            except PermissionError:
                peer.close()
            sock.close()
        round_trip(good)
    for peer in peers:
        peer.close()
    node.wait_stat("shm_connections", 1)

    raws = [shm_wire.Raw(node.socket, "mallory", PASSWORD) for _ in range(3)]
    with pytest.raises(ConnectionRefusedError, match="raise shm.user_connections"):
        shm_wire.Raw(node.socket, "mallory", PASSWORD)
    other = Client(node.socket, user="root", password=PASSWORD)
    with pytest.raises(ConnectionRefusedError, match="raise shm.connections"):
        shm_wire.Raw(node.socket, "root", PASSWORD)
    other.close()

    # The doorbell blocks and is full, the memory cannot shrink, and the wakeups are never read.
    raw = raws[0]
    for size in 0, 1 << 30:
        with pytest.raises(PermissionError):
            os.ftruncate(raw.memfd, size)
    raw.send(shm_wire.subscribe(b"q"))
    os.eventfd_read(raw.doorbell)
    os.eventfd_write(raw.doorbell, 2**64 - 2)
    fcntl.fcntl(raw.doorbell, fcntl.F_SETFL, 0)
    for _ in range(400):
        raw.store(shm_wire.CLIENT_SLEEPING, 3)
        good.put("q", bytes(2000))
    round_trip(good)

    # The pages do not outlive the connection, although the client keeps the memfd.
    assert os.fstat(raw.memfd).st_blocks > 0
    raw.sock.close()
    wait_until("the node has freed the pages", lambda: os.fstat(raw.memfd).st_blocks == 0)

    # Silent connections give way to a login of the same account.
    silent = [shm_wire.dial(node.socket) for _ in range(40)]
    assert b"too many clients are logging in" in silent[0].recv(260)
    Client(node.socket, user="root", password=PASSWORD).close()
    round_trip(good)


def test_the_largest_user_gives_way(nodes):
    """At shm.connections, the user with the most clients loses one, even if that client keeps its socket."""
    node, = nodes(required=True, shm={"connections": 3})
    User(node, "root").add_user("mallory")
    raws = [shm_wire.Raw(node.socket, "mallory", PASSWORD) for _ in range(3)]
    round_trip(Client(node.socket, user="root", password=PASSWORD))
    wait_until("the node has freed the pages", lambda: os.fstat(raws[-1].memfd).st_blocks == 0)
    assert "this user has the most" in node.log_text()


def test_a_user_who_reconnects_displaces_only_one_client(nodes):
    node, = nodes(required=True, shm={"connections": 8})
    User(node, "root").add_user("mallory")
    raws = [shm_wire.Raw(node.socket, "root", PASSWORD) for _ in range(8)]
    for _ in range(5):
        shm_wire.Raw(node.socket, "mallory", PASSWORD).sock.close()
        wait_until("mallory has left", lambda: "mallory" not in node.ctl("quotas"))
    assert len(select.select([raw.sock for raw in raws], [], [], 0)[0]) == 1
