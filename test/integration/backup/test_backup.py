# SPDX-License-Identifier: Apache-2.0
"""Tests `ringpostctl backup` and `restore` with real processes."""
import contextlib
import glob
import hashlib
import json
import os
import pathlib
import pty
import re
import shutil
import socket
import subprocess
import threading

import pytest

from harness import build, faults, nats_wire
from harness.cluster import Cluster
from harness.common import MIB, b64, run, wait_until
from harness.durable import DISK, body, dispatcher, drain, fill, number_of, view, wait_state
from harness.members import DEFINITIONS, SmallCluster
from harness.ports import free_port
from harness.protobuf import field
from harness.queue_client import Client, Consumer
from harness.users import NO_USER, PASSWORD, User
from modules.nats.job_clients import Worker

DEADLINE_S = 120
HOUR_MS = 3600000
MARKER = "/ringpost-restore"
H2_PREFACE_BYTES, H2_HEAD_BYTES, H2_HEADERS = 24, 9, 1


@pytest.fixture(autouse=True)
def empty_working_directory(tmp_path):
    (tmp_path / "files").mkdir()
    os.chdir(tmp_path / "files")


@contextlib.contextmanager
def running(nodes, **config):
    """Yields a cluster and its first node."""
    with SmallCluster(nodes, **{"queues": {"disk_reserve_bytes": "4 MiB"}, **config}) as c:
        c.wait_ready()
        yield c, c.nodes[0]
        assert all(n.process.poll() is None for n in c.running())
        # The messages do not matter any more, and a drain would only take time.
        c.kill()


def ctl(node, *words, status=0, endpoints=None):
    """Runs ringpostctl through a client URL, and returns all its output."""
    result = node.run_ctl(*words, endpoints=endpoints or node.client, status=status)
    return result.stdout + result.stderr


def on_terminal(node, *words):
    """Runs ringpostctl, and returns what it has written to a terminal on standard error."""
    master, slave = pty.openpty()
    process, text = subprocess.Popen(node.ctl_command(*words, endpoints=node.client), stderr=slave), b""
    os.close(slave)
    with contextlib.suppress(OSError):
        while data := os.read(master, 65536):
            text += data
    assert process.wait(DEADLINE_S) == 0, text
    return text.decode()


def peek(node, name):
    return json.loads(node.run_ctl("queue", "peek", name, "-n", "100", "-j").stdout)["messages"]


class Gate:
    """Relays one connection to a node, and stops after `limit` bytes until `opened` is set."""

    def __init__(self, node, limit):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.left, self.reached, self.opened = limit, threading.Event(), threading.Event()
        threading.Thread(target=self.serve, args=(node,), daemon=True).start()

    def serve(self, node):
        host, port = node.client.split(":")
        near, far = self.listener.accept()[0], socket.create_connection((host, int(port)))
        for s in (near, far):
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=self.relay, args=(near, far), daemon=True).start()
        self.relay(far, near)

    def relay(self, source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                self.left -= len(data)
                if self.left < 0:
                    self.reached.set()
                    self.opened.wait()
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def interrupted(node, limit, *words, status=0):
    """Runs the block while ringpostctl is stopped after `limit` bytes. The yielded list then receives the output."""
    gate, output = Gate(node, limit), []
    process = subprocess.Popen(node.ctl_command(*words, endpoints=gate.address), stdout=subprocess.PIPE,
                               stderr=subprocess.STDOUT, text=True)
    assert gate.reached.wait(DEADLINE_S), "ringpostctl has not come that far"
    yield output
    gate.opened.set()
    output.append(process.communicate(timeout=DEADLINE_S)[0])
    assert process.returncode == status, output


def kill_restore(node, limit, *words):
    """Kills `ringpostctl restore` with SIGKILL after `limit` bytes."""
    gate = Gate(node, limit)
    process = subprocess.Popen(node.ctl_command("restore", *words, endpoints=gate.address))
    assert gate.reached.wait(DEADLINE_S), "ringpostctl has not come that far"
    process.kill()
    process.wait()
    gate.opened.set()


def restore_until_call(node, calls):
    """Kills `ringpostctl restore` when it begins its call after `calls` others. Returns False if the command succeeds first."""
    def respond():
        with contextlib.suppress(OSError):
            while data := far.recv(65536):
                near.sendall(data)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(DEADLINE_S)
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        process = subprocess.Popen(node.ctl_command("--user", f"root:{PASSWORD}", "restore", "file", endpoints=address))
        near, far = listener.accept()[0], socket.create_connection(node.client.split(":"))
    responder = threading.Thread(target=respond, daemon=True)
    with near, far, near.makefile("rb") as requests:
        for s in (near, far):
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        responder.start()
        far.sendall(requests.read(H2_PREFACE_BYTES))
        with contextlib.suppress(ConnectionResetError):
            while head := requests.read(H2_HEAD_BYTES):
                calls -= head[3] == H2_HEADERS
                if calls < 0:
                    process.kill()
                    break
                far.sendall(head + requests.read(int.from_bytes(head[:3], "big")))
        status = process.wait(DEADLINE_S)
        with contextlib.suppress(OSError):
            far.shutdown(socket.SHUT_RDWR)
        responder.join()
    assert calls < 0 or status == 0
    return calls < 0


def follow_guide(node, command):
    """Runs the block of docs/how-to/backup.md that has the command."""
    blocks = re.findall(r"^```sh\n(.*?)^```", (build.ROOT / "docs/how-to/backup.md").read_text(), re.M | re.S)
    script = next(block for block in blocks if f"ringpostctl {command} " in block)
    path = f"{os.path.dirname(build.program('ringpostctl'))}:{os.environ['PATH']}"
    run("sh", "-ec", script, env=dict(os.environ, PATH=path, RINGPOSTCTL_ENDPOINTS=node.client))


class Load:
    """Publishes numbered messages to a queue, and acks them more slowly."""

    def __init__(self, node, name):
        self.confirmed, self.acked, self.tried, self.stopping = 0, set(), set(), False
        self.thread = threading.Thread(target=self.run, args=(node, name), daemon=True)
        self.thread.start()

    def run(self, node, name):
        client, consumer = Client(node), Consumer(name, ";prefetch=20").start(node)
        while not self.stopping:
            client.put_batch([(f"/q/{name}/p/{i}", body(i, 16)) for i in range(self.confirmed, self.confirmed + 10)])
            self.confirmed += 10
            kvs = [consumer.take() for _ in range(5)]
            self.tried.update(map(number_of, kvs))
            client.delete_batch([kv.key for kv in kvs])
            self.acked.update(map(number_of, kvs))

    def stop(self):
        assert self.thread.is_alive()
        self.stopping = True
        self.thread.join()


def prepare_states(node):
    """Gives the queue "states" a parked, a delayed, an unacked and two ready messages."""
    node.define("states", **DISK, deliveries_max=2, dedup_s=3600, ttl_ms=HOUR_MS)
    client, consumer = Client(node), Consumer("states", ";prefetch=1").start(node)
    client.put("/q/states/p/parked")
    for _ in range(2):
        client.put(consumer.take().key, "retry:1")
    wait_until("the message is parked", lambda: peek(node, "states")[0]["state"] == "parked")
    client.put_batch([(f"/q/states/p/{key}", "") for key in ("acked", "delayed", "unacked", "ready", "last")])
    client.delete(consumer.take().key)
    client.put(consumer.take().key, f"retry:{HOUR_MS}")
    consumer.take()
    # A restore must not apply a limit that the backlog exceeds.
    ctl(node, "queue", "set", "states", "depth_max=2", "overflow=drop-oldest")


def prepare_jobs(node):
    """Gives the queue "jobs" a running job, and two waiting jobs of which the later is more urgent."""
    node.define("jobs", **DISK, envelope="always")
    client, worker = Client(node), Consumer("jobs", ";prefetch=1").start(node)
    for key, priority in (("running", 1), ("waiting", 1), ("urgent", 9)):
        client.put(f"/q/jobs/p/{key}", json.dumps({"v": 1, "ttl_ms": HOUR_MS, "priority": priority, "data": key}))
        if key == "running":
            worker.take()


def prepare_answered(node):
    """Gives the queue "answered" a job with a reply queue."""
    node.define("answered", **DISK)
    Consumer("replies").start(node)
    Client(node).put("/q/answered/p/job", json.dumps({"v": 1, "ttl_ms": HOUR_MS, "reply_to": "replies"}))


def prepare_attributes(node):
    """Gives the queue "attributes" messages with a priority and a delay, and a group that a retry holds back."""
    node.define("attributes", **DISK, group_limit=1)
    client, consumer = Client(node), Consumer("attributes", ";prefetch=1").start(node)
    client.put_batch([(f"/q/attributes/p/{key}/;group=g", "") for key in ("retried", "behind")])
    client.put(consumer.take().key, f"retry:{HOUR_MS}")
    client.delete(consumer.key)
    for key in (f"late/;priority=9;delay_ms={HOUR_MS}", "plain", "low/;priority=1", "high/;priority=9"):
        client.put(f"/q/attributes/p/{key}")


def prepare_stream(node):
    """Creates a stream with two consumer groups, one of which has acked two messages and has a third."""
    js = nats_wire.Client(node.nats)
    assert "config" in js.add_stream("S", storage="file", num_replicas=3)
    for group in "ab":
        assert "config" in js.add_consumer("S", group, filter_subject=f"S.{group}")
    for i in range(5):
        for group in "ab":
            js.must(f"S.{group}", f"{group}{i}", {"Number": i})
    for message in js.fetch("S", 3, "a")[:2]:
        js.ack(message)
    return js


def test_contents():
    """A backup under load has the messages in every state, and the restored queues survive a restart."""
    with running(3) as (c, a):
        _, b, last = c.nodes
        a.put("key", "value")
        a.define("busy-*", durability="replicated")
        a.define("large", **DISK)
        a.define("empty", **DISK)
        fill(a, "large", 5, MIB)
        a.define("memory", durability="memory")
        for name in ("memory", "automatic"):
            fill(a, name, 1)
        prepare_states(b)
        prepare_jobs(a)
        prepare_answered(a)
        prepare_attributes(a)
        js = prepare_stream(b)
        load = Load(last, "busy-1")
        wait_until("the load has a backlog", lambda: load.confirmed >= 1500)
        node = c.others(dispatcher(c, "large"))[0]
        age_ns = int(peek(node, "states")[0]["age_ns"])
        confirmed, acked = load.confirmed, set(load.acked)
        follow_guide(node, "backup")
        load.stop()
        js.close()
        assert os.listdir() == ["ringpost.backup"] and os.stat("ringpost.backup").st_mode & 0o077 == 0
        assert 'asked to back up the messages of the queue "large"' in node.log_text()
    with running(3, limits={"message_bytes": "64 KiB"}) as (c, node):
        follow_guide(node, "restore")
        wait_until("the restore has spread the dispatchers",
                   lambda: len({row["dispatcher"] for row in json.loads(ctl(node, "copies", "-j"))["queues"]}) == 3)
        numbers = drain(c, "busy-1")
        assert numbers == sorted(set(numbers)) and not acked & set(numbers)
        assert set(range(confirmed)) - load.tried <= set(numbers)
        messages = peek(node, "states")
        assert [(m["key"], m["state"], m["attempt"]) for m in messages] == [
            ("parked", "parked", 2), ("delayed", "delayed", 1), ("unacked", "ready", 1), ("ready", "ready", 0),
            ("last", "ready", 0)]
        assert int(messages[0]["age_ns"]) >= age_ns
        consumer = Consumer("attributes", ";prefetch=1").start(node)
        for key in (b"/high", b"/low", b"/plain"):
            kv = consumer.take()
            assert kv.key.endswith(key)
            Client(node).delete(kv.key)
        assert not view(c, "answered").get("messages")
        c.restart()
        for name in ("large", "states", "jobs", "S"):
            dispatcher(c, name)
        assert node.get("key") == "value" and node.definition("empty") == DISK
        assert node.get("/q/memory") is None and drain(c, "automatic") == [0]
        assert drain(c, "large", MIB) == list(range(5))
        assert [m["state"] == "parked" for m in peek(node, "states")] == [True] + 4 * [False]
        worker = Consumer("jobs", ";prefetch=1").start(node)
        for data in ("urgent", "running", "waiting"):
            job = worker.take()
            assert json.loads(job.value)["data"] == data
            Client(node).delete(job.key)
        js = nats_wire.Client(node.nats)
        for group, first in (("a", 2), ("b", 0)):
            assert [(m.data.decode(), m.headers) for m in js.fetch("S", 5 - first, group)] == [
                (f"{group}{i}", nats_wire.header_block({"Number": i})) for i in range(first, 5)]
        assert js.depth("S") == 8


def test_backlog():
    """A backlog of ten times the memory is restored, also the messages that became dead letters meanwhile."""
    limits = {"queue_memory_bytes": "4 MiB"}
    with running(1, limits=limits) as (c, node):
        # The backup visits the queues in the order of their names, and "a-new" does not exist at the start.
        node.define("a-*", **DISK)
        node.define("disk", **DISK)
        for name, dead_letter in (("y", "a-old"), ("z", "a-new")):
            node.define(name, **DISK, dead_letter=dead_letter)
            fill(node, name, 1)
        fill(node, "a-old", 1)
        fill(node, "disk", 5300, 8000)
        with interrupted(node, MIB, "backup", "file") as output:
            for name in "yz":
                Client(node).put(Consumer(name).start(node).take().key, "reject")
                wait_until("the dead letter has left", lambda: not peek(node, name))
        assert "5303 messages of 3 queues" in output[0]
    with running(1, limits=limits, max_request_bytes="16 KiB") as (c, node):
        assert re.search(r"restoring messages +\[#* *\] +\d+% ", on_terminal(node, "restore", "file"))
        assert drain(c, "disk", 8000) == list(range(5300))
        assert (len(peek(node, "a-old")), len(peek(node, "a-new"))) == (2, 1)


@pytest.mark.parametrize("moves", [2, 9])
def test_forwarded_work(moves):
    """An order outruns each round of the backup, always into a new queue, but a pipeline that never rests gets its backup."""
    def stage(number):
        return f"stage-{9 - number}"

    def enter(number):
        # The backup visits the queues in the order of their names, so it stops in the ballast.
        node.define(stage(number), **DISK)
        fill(node, stage(number), 1)
        client.put("/q/ballast/p/key", f"<{number}>".encode().ljust(MIB // 2))

    with running(1) as (c, node):
        node.define("ballast", **DISK)
        # A queue of this size shares no wave with the later ones.
        fill(node, "ballast", 17, MIB // 2)
        client, saved = Client(node), bytearray()
        enter(0)
        with subprocess.Popen(node.ctl_command("backup", "-"), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as backup:
            for number in range(moves):
                while f"<{number}>   ".encode() not in saved[-8192:]:
                    assert (data := backup.stdout.read(4096)), "the backup has ended early"
                    saved += data
                order = Consumer(stage(number)).start(node).take()
                enter(number + 1)
                client.delete(order.key)
            pathlib.Path("file").write_bytes(saved + backup.stdout.read())
            report = backup.stderr.read().decode()
        assert backup.returncode == 0, report
    if moves > 8:
        assert '8 moves between queues; these queues were still receiving: "ballast" "stage-1"\n' in report
        return
    assert "still receiving" not in report
    with running(1) as (c, node):
        ctl(node, "restore", "file")
        assert drain(c, stage(moves)) == [0]


def test_a_backlog_that_grows_faster_than_the_file_gets_its_backup():
    """Each round finds 24 MiB of new messages, so the rounds end at 64 MiB, long before the limit of moves."""
    with running(1) as (c, node):
        node.define("q", **DISK)
        fill(node, "q", 1, MIB)
        with subprocess.Popen(node.ctl_command("backup", "-"), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as backup:
            # The command blocks within the last message of each round, because that message exceeds the pipe.
            assert len(backup.stdout.read(MIB // 2)) == MIB // 2
            for _ in range(3):
                fill(node, "q", 24, MIB)
                assert len(backup.stdout.read(24 * MIB)) == 24 * MIB
            fill(node, "q", 1, MIB)
            backup.stdout.read()
            report = backup.stderr.read().decode()
    assert backup.returncode == 0, report
    assert '3 moves between queues; these queues were still receiving: "q"\n' in report and "73 messages" in report


def test_many_queues_share_their_syncs():
    count = 1000

    def syncs_of(node, *words):
        counter = pathlib.Path(node.dir, "sync-count")
        counter.write_bytes(b"")
        ctl(node, *words)
        return counter.stat().st_size

    def with_slow_disk():
        c = SmallCluster(1, queues={"disk_reserve_bytes": "4 MiB"}, limits={"queue_memory_bytes": "64 MiB"})
        faults.allow_slow_disk(c.nodes[0])
        return c

    with with_slow_disk() as c:
        node, = c.nodes
        c.wait_ready()
        faults.slow_down_disk(node, 5)
        client = nats_wire.Client(node.nats)
        for sid in [client.start(f"$RP.PUB.q{i}", b"x") for i in range(count)]:
            client.take(sid)
        # A slow machine may have let a first message time out.
        saved = int(re.search(r"of (\d+) queues", ctl(node, "backup", "file"))[1])
        assert saved > count / 2
        assert syncs_of(node, "backup", "file") <= saved / 2
        c.kill()
    with with_slow_disk() as c:
        node, = c.nodes
        c.wait_ready()
        faults.slow_down_disk(node, 5)
        assert 0 < syncs_of(node, "restore", "file") <= saved / 2
        assert f"of {saved} queues" in ctl(node, "backup", "again")
        c.kill()


def test_tasks():
    """Each task is restored once, also if it ends before or after the backup has come to it."""
    def state(task_id):
        return client.request("$RP.TASK.STATUS.q", task_id.encode())["state"]

    ids = [f"t{i}" for i in range(200)]
    with running(1) as (c, node):
        node.define("q", **DISK)
        client = nats_wire.Client(node.nats)
        for task_id in ids:
            client.must("$RP.TASK.SUBMIT.q", bytes(10000), {"Ringpost-Task-Id": task_id})
        with interrupted(node, MIB // 2, "backup", "file"):
            for task_id in (ids[0], ids[-1]):
                client.request("$RP.TASK.CANCEL.q", task_id.encode())
    with running(1) as (c, node):
        ctl(node, "restore", "file")
        c.restart()
        dispatcher(c, "q")
        client = nats_wire.Client(node.nats)
        assert [state(task_id) for task_id in ids] == ["cancelled", *198 * ["waiting"], "cancelled"]
        assert [m["key"] for m in peek(node, "q")][:2] == ids[1:3]


def test_failed_tasks():
    """A backup has the input of each failed task, also if all tasks are retried meanwhile."""
    ids = [f"t{i}" for i in range(200)]
    with running(1) as (c, node):
        node.define("q", ttl_ms=1, **DISK)
        client = nats_wire.Client(node.nats)
        for task_id in ids:
            client.must("$RP.TASK.SUBMIT.q", task_id.encode().ljust(10000), {"Ringpost-Task-Id": task_id})
        wait_until("all have failed", lambda: len(node.ctl_json("task", "list", "q", "--state", "failed")["tasks"]) == 200)
        node.define("q", ttl_ms=3600000, **DISK)
        with interrupted(node, MIB // 2, "backup", "file"):
            node.ctl("task", "retry", "q", "--all")
    with running(1) as (c, node):
        ctl(node, "restore", "file")
        assert node.ctl_json("task", "retry", "q", "--all")["retried"] > 0
        assert len(node.ctl_json("task", "list", "q", "--state", "waiting")["tasks"]) == 200
        assert [ctl(node, "task", "input", "q", task_id).strip() for task_id in ("t0", "t199")] == ["t0", "t199"]


@pytest.mark.long
def test_failover():
    """Both commands continue when a dispatcher dies. A backup that loses its own node fails, and keeps the old file."""
    with running(3) as (c, node):
        node.define("q", **DISK)
        fill(node, "q", 2000, 2000)
        victim = dispatcher(c, "q")
        node, other = c.others(victim)
        with interrupted(node, MIB, "backup", "file"):
            victim.kill()
        saved = pathlib.Path("file").read_bytes()
        c.start(victim)
        with interrupted(other, MIB, "backup", "file", status=1) as output:
            other.kill()
        assert 'queue "q": ' in output[0] and "no backup was saved" in output[0]
        assert glob.glob("file*") == ["file"] and pathlib.Path("file").read_bytes() == saved
    with running(3) as (c, node):
        with interrupted(node, MIB, "restore", "file"):
            # The node of the command must stay up.
            if dispatcher(c, "q") is node:
                node.ctl("drain")
                node.ctl("undrain")
            dispatcher(c, "q").kill()
        assert drain(c, "q", 2000) == list(range(2000))


@pytest.mark.long
def test_refusals():
    """A damaged file, and a cluster that is not empty or has no Raft, are refused before anything is changed."""
    policies = {"policies": [{"match": "q*", **DISK}]}
    with running(1, queues=policies) as (c, node):
        node.put("key", "value")
        # The list of the queues has several pages.
        client = Client(node)
        for i in range(300):
            client.put(f"/q/q{i}/p/0")
        assert "saving messages" in on_terminal(node, "backup", "file")
        assert "cannot create" in ctl(node, "backup", "absent/file", status=1)
        assert "not a regular file" in ctl(node, "backup", ".", status=2)
        assert "restore needs an empty" in ctl(node, "restore", "file", status=1)
        Client(node).delete("key")
        assert "restore needs an empty" in ctl(node, "restore", "file", status=1)
        assert view(c, "q0")["messages"] == 1
    good = pathlib.Path("file").read_bytes()
    with Cluster(nodes=1, in_memory=True) as c:
        c.join()
        assert "need Raft mode" in ctl(c.nodes[0], "restore", "file", status=1)
        assert Client(c.nodes[0]).get("key") is None
    with running(1, queues={"policies": [{"match": "q0", "durability": "memory"}]}) as (c, node):
        size = len(good)
        files = [good[:length] for length in (8, 16, 40, size // 2, size - 33, size - 32, size - 1)] + [good + b"\0"]
        files += [good[:at] + bytes([good[at] ^ 1]) + good[at + 1:] for at in (0, 16, 24, 5000, size - 40, size - 1)]
        # These files have a valid checksum: a cut part, a snapshot beyond the end, and another version.
        files += [data + hashlib.sha256(data).digest() for data in (
            good[:-33], good[:24] + b"\xff" * 8 + good[32:-32], good[:16] + b"\xff" + good[17:-32])]
        revision = node.status()["header"]["revision"]
        for data in files:
            pathlib.Path("bad").write_bytes(data)
            assert "ringpostctl: bad: " in ctl(node, "restore", "bad", status=1)
        assert node.status()["header"]["revision"] == revision and not view(c, "q0")
        node.post("auth/role/add", {"name": "other"})
        assert "users or roles" in ctl(node, "restore", "file", status=1)
        node.post("auth/role/delete", {"role": "other"})
        earlier = good[:16] + b"\2" + good[17:-32]
        pathlib.Path("bad").write_bytes(earlier + hashlib.sha256(earlier).digest())
        assert "a format that this version cannot read" in ctl(node, "restore", "bad", status=1)
        output = ctl(node, "restore", "file")
        assert "restored 300 messages" in output and '"q0" had the durability disk, but is restored with memory' in output
        assert output.count("had the durability") == 1 and view(c, "q1")["messages"] == 1


@pytest.mark.repetition
def test_partial():
    """A backup saves the available queues, also without a leader, names the rest, and keeps an earlier file."""
    with running(3, queues={"disk_reserve_bytes": "4 MiB", "rebalance_s": 0}) as (c, node):
        _, other, victim = c.nodes
        node.define("*", **DISK, copies=1)
        fill(node, "kept", 20)
        lost = [f"lost-{i}" for i in range(20)]
        for name in lost:
            fill(victim, name, 1)
        ctl(node, "backup", "file")
        complete = pathlib.Path("file").read_bytes()

        victim.kill()
        # A timeout for each offline queue would exceed the time that the test allows a command.
        output = ctl(node, "backup", "file", status=3)
        assert re.findall(r'queue "(.*)" is missing', output) == sorted(lost)
        assert "20 messages of 1 queue, to file.partial" in output
        assert pathlib.Path("file").read_bytes() == complete

        other.kill()
        output = ctl(node, "backup", "leaderless", status=3)
        assert "no Raft leader" in output and "20 messages of 1 queue, to leaderless " in output
    with running(1) as (c, node):
        output = ctl(node, "restore", "leaderless")
        assert "no Raft leader" in output and re.findall(r'queue "(.*)" is missing', output) == sorted(lost)
        assert drain(c, "kept") == list(range(20))


DISK_BYTES = 32 * MIB
MESSAGE_BYTES = 50000


@contextlib.contextmanager
def with_small_disks(nodes, disk_bytes=DISK_BYTES):
    c = SmallCluster(nodes, queues={"disk_reserve_bytes": "4 MiB", "rebalance_s": 0})
    for node in c.nodes:
        faults.limit_disk(node, disk_bytes)
    with c:
        c.wait_ready()
        yield c, c.nodes[0]
        c.kill()


def used_part(node):
    usage = shutil.disk_usage(f"/proc/{node.process.pid}/root{node.data}")
    return usage.used / usage.total


def test_full_disks():
    """A backup of disks that are 70 % full restores into an identical cluster, after an interruption."""
    counts = {"shared": 60}
    with with_small_disks(3) as (c, node):
        node.define("shared", **DISK)
        fill(node, "shared", counts["shared"], MESSAGE_BYTES)
        # Each node also gets a small and a large queue with one copy.
        for owner in c.nodes:
            for name, count in ((f"small-{owner.name}", 50), (f"large-{owner.name}", 320)):
                node.define(name, **DISK, copies=1)
                fill(owner, name, count, MESSAGE_BYTES)
                counts[name] = count
        assert min(map(used_part, c.nodes)) >= 0.7
        ctl(node, "backup", "file")
    with with_small_disks(3) as (c, node):
        kill_restore(node, os.path.getsize("file") // 2, "file")
        assert "continuing an interrupted restore" in ctl(c.nodes[1], "restore", "file")
        for name, count in counts.items():
            assert len(wait_state(c, name)["copies"]) == (3 if name == "shared" else 1)
            assert drain(c, name, MESSAGE_BYTES) == list(range(count))


@pytest.mark.long
def test_more_nodes_than_copies():
    """The copies of large queues go to the nodes with space, if the cluster has more nodes than a queue has copies."""
    counts = {"a": 300, "b": 10, "c": 10, "d": 250, "e": 10}
    with running(2) as (c, node):
        for name, count in counts.items():
            node.define(name, **DISK, copies=2)
            fill(node, name, count, MESSAGE_BYTES)
        ctl(node, "backup", "file")
    with with_small_disks(4) as (c, node):
        assert "warning" not in ctl(node, "restore", "file")
        assert len({copy["node"] for name in "ad" for copy in wait_state(c, name)["copies"]}) == 4
        for name, count in counts.items():
            assert drain(c, name, MESSAGE_BYTES) == list(range(count))


@pytest.mark.repetition
def test_shortage():
    """A restore that lacks disk space, durable queues or the memory for an index changes nothing."""
    def refusal(node, *queues):
        revision = node.status()["header"]["revision"]
        output = ctl(node, "restore", "file", *queues, status=1)
        assert node.status()["header"]["revision"] == revision and not json.loads(ctl(node, "copies", "-j"))["queues"]
        return output

    with running(1) as (c, node):
        node.define("*", **DISK)
        for name in ("large", "many"):
            node.define(name, **DISK)
        fill(node, "large", 200, MESSAGE_BYTES)
        fill(node, "pair", 2)
        fill(node, "many", 140000)
        ctl(node, "backup", "file")
    with with_small_disks(1, 16 * MIB) as (c, node):
        assert "does not fit" in refusal(node)
        assert 'lack the space for queue "large"' in refusal(node, "large")
    with running(1, limits={"queue_memory_bytes": "4 MiB"}, queues={"durable_max": 2}) as (c, node):
        assert "raise queues.durable_max" in refusal(node)
        assert 'lack the space for queue "many"' in refusal(node, "many")


def test_changed_space():
    """A restore goes by the present free space, also directly after a change."""
    with running(1) as (c, node):
        node.define("q", **DISK)
        fill(node, "q", 200, MESSAGE_BYTES)
        ctl(node, "backup", "file")
    with with_small_disks(1) as (c, node):
        filler = faults.fill_disk(node, free_bytes=10 * MIB)
        assert "does not fit" in ctl(node, "restore", "file", status=1)
        os.remove(filler)
        assert "restored 200 messages" in ctl(node, "restore", "file")


def test_resume():
    """A restore continues after the loss of its command and a restart of the node, whatever has left the queue since."""
    with running(1) as (c, node):
        node.put("key", "value")
        node.post("auth/role/add", {"name": "other"})
        node.define("q", **DISK, dedup_s=1)
        fill(node, "q", 2000, 2000)
        ctl(node, "backup", "file")
        node.put("key", "later")
        ctl(node, "backup", "later")
    with running(1) as (c, node):
        kill_restore(node, MIB, "file")
        c.restart()
        assert "another backup" in ctl(node, "restore", "later", status=1)
        # The position in the backup outlasts the messages, and the deduplication keys that follow it.
        first = drain(c, "q", 2000)
        assert 0 < len(first) < 2000
        fill(node, "q", 1, 2000, first=9999)
        assert drain(c, "q", 2000) == [9999]

        def is_forgotten():
            fill(node, "q", 1, 2000, first=9999)
            return drain(c, "q", 2000)
        wait_until("the deduplication key has expired", is_forgotten)
        kill_restore(node, MIB, "file")
        c.restart()
        ctl(node, "restore", "file")
        assert first + drain(c, "q", 2000) == list(range(2000))
        assert node.get("key") == "value" and node.get(MARKER) is None
        assert node.post("auth/role/list", {})["roles"] == ["other"]


def save_with_auth():
    """Saves the backup "file" and the snapshot "snapshot" of a node with auth on."""
    with running(1) as (c, node):
        node.put("secret", "salaries")
        root = User(node).enable_auth()
        root.add_user("app", readwrite=["/q/"])
        node.etcdctl("--user", f"root:{PASSWORD}", "snapshot", "save", "snapshot")
        root.ok("auth/disable")
        node.define("q", **DISK)
        fill(node, "q", 3)
        User(node).ok("auth/enable")
        ctl(node, "--user", f"root:{PASSWORD}", "backup", "file")


@pytest.mark.parametrize("file", ["file", "snapshot"])
def test_password_of_the_file(file):
    """The password is checked before any change. It replaces that of a root who has had no auth to use it for."""
    save_with_auth()
    with running(1) as (c, node):
        User(node).ok("auth/user/add", name="root", password="other")
        for login in [], ["--user", "root:other"], ["--user", f"app:{PASSWORD}"]:
            assert "nothing was restored" in ctl(node, *login, "restore", file, status=1)
        assert node.get(MARKER) is None and node.get("secret") is None and "roles" not in node.post("auth/role/list", {})
        ctl(node, "--user", f"root:{PASSWORD}", "restore", file)
        assert User(node).get("secret").error and User(node, "root").get("secret")["kvs"]


@pytest.mark.parametrize("nodes", [1, 3])
def test_admin_socket_needs_no_password(nodes):
    save_with_auth()
    with running(nodes) as (c, node):
        node.run_ctl("restore", "file", "q")
        assert not User(node).get("secret").error and drain(c, "q") == [0, 1, 2]
    with running(nodes) as (c, node):
        assert "auth is on" in node.run_ctl("restore", "file").stdout
        root = User(node, "root")
        assert root.get("secret")["kvs"] and "kvs" not in root.get(MARKER) and view(c, "q")["messages"] == 3
        # The header with which the command acts as root is worthless at any other endpoint.
        assert NO_USER in User(node).unary("/etcdserverpb.KV/Range", field(1, "secret"), [("ringpost-as-root", "1")]).error


def test_jobs_that_a_drain_has_moved_are_not_saved():
    with running(3) as (c, node):
        fill(node, "q", 1)
        drain(c, "q")
        old = dispatcher(c, "q")
        other = c.others(old)[0]
        worker, client = Worker(other.nats, "q"), nats_wire.connect(other.nats)
        for _ in range(3):
            client.start("$RP.JOB.q", b"charge", {"Ringpost-Timeout-Ms": HOUR_MS})
        worker.job()
        old.run_ctl("drain")
        assert view(c, "q")["messages"] == 3
        assert " 0 messages" in ctl(other, "backup", "file")


def test_kill_at_every_call():
    """A restore that is killed before each of its calls in turn shows a stranger nothing, and ends with all data."""
    def read_marker():
        user = User(node, "root") if User(node).get(MARKER).error else User(node)
        return user.get(MARKER).get("kvs", [{}])[0].get("value")

    save_with_auth()
    with running(1) as (c, node):
        calls, marker = 0, None
        while restore_until_call(node, calls):
            calls += 1
            assert calls < 200
            assert "kvs" not in User(node).get("secret")
            assert User(node).get("secret").error or not view(c, "q")
            if read_marker() == marker:
                continue
            if marker is None:
                assert "restore_unfinished" in ctl(node, "doctor", "-j", status=None)
                # A user that an operator adds meanwhile does not keep the saved users out.
                User(node).add_user("operator")
            # The command skips the finished stages, so the count begins again.
            calls, marker = 0, read_marker()
        assert User(node).get("key").error
        root = User(node, "root")
        assert "kvs" not in root.ok("kv/range", key=b64(MARKER))
        assert root.ok("auth/user/list")["users"] == ["app", "operator", "root"]
        assert not User(node, "app").get("/q/q").error and User(node, "app").get("key").error
        root.ok("auth/disable")
        assert drain(c, "q") == [0, 1, 2]


def test_selection():
    """Selected queues return to a cluster that is in use, with their definitions and their JetStream consumers."""
    with running(3) as (c, node):
        node.put("key", "old")
        node.define("by-*", **DISK)
        for name in ("one", "other"):
            node.define(name, **DISK, copies=1)
        for name in ("one", "other", "by-pattern"):
            fill(node, name, 1000, 2000)
        prepare_stream(node).close()
        ctl(node, "backup", "file")
        node.put("key", "new")
        for name in ("one", "S", "by-pattern"):
            ctl(node, "queue", "remove", name, "--accept-loss")
        node.define("by-*", durability="memory")

        assert 'no definition of a queue "typo"' in ctl(node, "restore", "file", "one", "typo", status=1)
        assert '"other" already has 1000 messages' in ctl(node, "restore", "file", "o*", status=1)
        assert '"by-pattern" had the durability disk' in ctl(node, "restore", "file", "by-pattern", status=1)
        node.define("by-pattern", ttl_ms=HOUR_MS)
        assert '"by-pattern" had the durability disk' in ctl(node, "restore", "file", "by-pattern", status=1)
        node.define("by-*", **DISK)
        ctl(node, "restore", "file", "by-pattern")
        assert wait_state(c, "by-pattern")["messages"] == 1000
        assert node.get(DEFINITIONS + "one") is None
        kill_restore(node, MIB, "file", "one", "S")
        ctl(node, "restore", "file", "one", "S")
        assert node.get("key") == "new" and node.definition("one") == {**DISK, "copies": 1}
        assert drain(c, "one", 2000) == list(range(1000)) and wait_state(c, "other")["messages"] == 1000
        js = nats_wire.Client(node.nats)
        assert [m.data.decode() for m in js.fetch("S", 3, "a")] == ["a2", "a3", "a4"]
        # A finished restore leaves nothing behind that would keep the queue from being restored again.
        assert "restored 1000 messages" in ctl(node, "restore", "file", "one")


def test_conflicts():
    """A restore accepts what a put would not: conflicts, exceeded quotas, invalid definitions and the largest value."""
    queues = DEFINITIONS
    keys = {queues + "a": '{"dead_letter":"b","subjects":["s"]}', queues + "b": '{"dead_letter":"a","subjects":["s"]}',
            queues + "c": '{"copies":3}', queues + "d": "no JSON", "/ringpost/other": "x",
            "/ringpost/quotas/": '{"queues":1}', "/ringpost/quotas/a": "{}"}
    limit = 4096
    # A put of this key has exactly `limit` bytes, and becomes larger inside a txn.
    largest = "v" * (limit - len("large") - 5)
    with running(1, max_request_bytes=limit) as (c, node):
        ops = [{"requestPut": {"key": b64(key), "value": b64(value)}} for key, value in keys.items()]
        assert "header" in node.post("kv/txn", {"success": ops}, **{"Grpc-Metadata-ringpost-restore": "1"})
        node.put("large", largest)
        ctl(node, "backup", "file")
    with running(1, max_request_bytes=limit) as (c, node):
        ctl(node, "restore", "file")
        assert {key: node.get(key) for key in keys} == keys and node.get("large") == largest
        # The old conflicts do not stand in the way of other changes.
        ctl(node, "queue", "set", "a", "ttl_ms=5")


def test_obstacles():
    """Neither a quota nor the copies that a tenant asks for afterwards keep saved messages from being restored."""
    later = {"many": {**DISK, "copies": 5}, "least": {**DISK, "min_copies": 3},
             "pair": {"durability": "replicated"}, "plain": DISK}
    quota = '{"queues":1,"memory_bytes":1,"disk_bytes":1}'
    with running(1) as (c, node):
        for name, fields in later.items():
            node.define(name, **DISK)
            fill(node, name, 2)
            node.define(name, **fields)
        node.put("/ringpost/quotas/", quota)
        ctl(node, "backup", "file")
    with running(1) as (c, node):
        output = ctl(node, "restore", "file")
        assert "restored 8 messages" in output and output.count("more copies than the cluster has nodes") == 3
        assert node.get("/ringpost/quotas/") == quota
        for name, fields in later.items():
            assert node.definition(name) == fields
            node.define(name, **DISK)
            wait_state(c, name)
            assert len(peek(node, name)) == 2


def test_secure(ca):
    """Both commands work over TLS, need the role root, and keep the users."""
    def as_user(user, *words, status=0):
        return ctl(node, "--cacert", ca.cert, "--user", f"{user}:{PASSWORD}", *words, status=status, endpoints=url)

    url = f"https://127.0.0.1:{free_port()}"

    @contextlib.contextmanager
    def secured():
        c = SmallCluster(1, tls=ca.server_options())
        c.nodes[0].extra["listen_client_urls"] = f"http://{c.nodes[0].client},{url}"
        with c:
            c.wait_ready()
            yield c.nodes[0], User(c.nodes[0]).enable_auth()

    with secured() as (node, root):
        root.add_user("app", readwrite=["/"])
        as_user("app", "queue", "set", "q", "durability=disk")
        as_user("app", "publish", "q", "payload")
        assert "permission denied" in as_user("app", "backup", "file", status=1)
        assert not glob.glob("file*")
        as_user("root", "backup", "file")
    with secured() as (node, root):
        assert "give --user" in ctl(node, "restore", "file", status=1)
        as_user("root", "restore", "file")
        assert "kvs" not in User(node, "root").ok("kv/range", key=b64(MARKER))
        assert as_user("app", "consume", "q", "-n", "1") == "payload\n"


def test_forced_cluster():
    """A node that a forced cluster has removed brings the only copy of a queue back in a new data directory."""
    with running(3) as (c, node):
        node.define("q", copies=1, **DISK)
        fill(node, "q", 20)
        other = dispatcher(c, "q")
        chosen = c.others(other)[0]
        chosen.put("k", "v")
        c.kill()
        c.nodes = [chosen, other]
        chosen.flags = ["--force-new-cluster"]
        c.start(chosen)
        os.rename(other.data, "old")
        shutil.copytree("old/queues", os.path.join(other.data, "queues"))
        assert "header" in chosen.post("cluster/member/add", {"peerURLs": [other.peer_url]})
        other.extra["initial_cluster_state"] = "existing"
        other.start()
        c.join()
        ctl(chosen, "recover", "q", "--accept-loss")
        assert drain(c, "q") == list(range(20))


def test_pipes():
    """`backup -` writes only the backup to standard output, and `restore -` verifies its input before it uses it."""
    with running(1) as (c, node):
        node.define("q", **DISK)
        fill(node, "q", 300, size=1000)
        saved = node.run_ctl("backup", "-", text=False)
        assert b"300 messages" in saved.stderr
        failed = run("sh", "-c", '"$@" >/dev/full', "sh", *node.ctl_command("backup", "-"), status=1)
        assert "no backup was saved" in failed.stderr
    with running(1) as (c, node):
        assert b"standard input" in node.run_ctl("restore", "-", status=1, input=saved.stdout[:-1], text=False).stderr
        node.run_ctl("restore", "-", input=saved.stdout, text=False)
        assert drain(c, "q", size=1000) == list(range(300))
    assert not os.listdir()
