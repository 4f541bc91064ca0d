#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests durable queues with real processes. Usage: durable.py APP_DIR SCENARIO [KILLS]"""
import collections
import errno
import glob
import json
import math
import os
import queue
import random
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
import urllib.request

from members import RaftCluster, wait_until
from cluster import skip
from ports import free_port
from queue_client import PUT, Client, Consumer, grpc

APP = sys.argv[1]
RANDOM = random.Random(int(os.environ.get("RP_SEED", "1")))
LARGE = {"depth_max": 1000000, "bytes_max": "1 GiB"}
POLICIES = [{"match": "disk*", "durability": "disk", **LARGE},
            {"match": "once", "durability": "disk", "dedup_s": 3600, **LARGE},
            {"match": "jobs", "durability": "disk", "envelope": "always"},
            {"match": "replicated", "durability": "replicated", **LARGE}]


def cluster(nodes, **config):
    return RaftCluster(APP, nodes, {"queues": {"policies": POLICIES, "disk_reserve_bytes": "4 MiB"}, **config})


def ctl(node, *args):
    return subprocess.run([os.path.join(APP, "ringpostctl", "ringpostctl"), "--endpoints", f"unix:{node.admin}", *args],
                          capture_output=True, text=True, timeout=60, check=False)


def view(c, name):
    """Returns the row of `ringpostctl copies` for a queue, or an empty row."""
    result = ctl(c.running()[0], "copies", name, "-j")
    rows = json.loads(result.stdout)["queues"] if result.returncode == 0 else []
    return next((row for row in rows if row["name"] == name), {})


def wait_state(c, name, state="ok"):
    wait_until(f"queue {name} is {state}", 60, lambda: view(c, name).get("state") == state)


def dispatcher(c, name):
    wait_state(c, name)
    return next(n for n in c.running() if int(n.id(), 16) == int(view(c, name)["dispatcher"], 16))


def refusal(function, *args):
    try:
        function(*args)
    except grpc.RpcError as error:
        return error.details()
    return ""


def fill(node, name, count, value="v", first=0):
    client = Client(node)
    for start in range(first, first + count, 50):
        client.put_batch([(f"/q/{name}/p/{i}", value) for i in range(start, min(start + 50, first + count))])


def number_of(kv):
    return int(kv.key.rsplit(b"/", 1)[1])


def drain(c, name, count):
    """Consumes and acks `count` messages, which must be all of them, and returns their numbers."""
    node = c.running()[0]
    consumer, client, keys, numbers = Consumer(name).start(node), Client(node), [], []
    while len(numbers) < count:
        kv = consumer.take()
        numbers.append(number_of(kv))
        keys.append(kv.key)
        if len(keys) == 100 or len(numbers) == count:
            assert all(client.delete_batch(keys))
            keys = []
    client.delete(consumer.key)
    wait_until(f"queue {name} is empty", 60, lambda: view(c, name).get("messages") == 0)
    return numbers


def restart(c, nodes=None, between=lambda: None):
    for n in nodes or c.nodes:
        n.process.kill()
    for n in nodes or c.nodes:
        n.kill()
    between()
    for n in nodes or c.nodes:
        n.start()
    c.wait_ready()


def logs(node):
    return sorted(glob.glob(f"{node.data}/queues/*/*.log"))


def damage(node, change):
    """Rewrites the used part of a node's newest log file."""
    path = logs(node)[-1]
    with open(path, "r+b") as f:
        data = bytearray(f.read().rstrip(b"\0"))
        change(data)
        f.seek(0)
        f.write(data)


def flip_bit(data):
    data[len(data) // 2] ^= 4


def zero_tail(data):
    data[-2000:] = bytes(2000)


def backlog():
    """A backlog of ten times the memory survives a kill and another number of shards, and keeps its order."""
    with cluster(1, limits={"queue_memory_bytes": "4 MiB"}) as c:
        c.wait_ready()
        n = c.nodes[0]
        fill(n, "disk", 5300, "v" * 8000)
        fill(n, "disk-small", 10)
        restart(c)
        wait_state(c, "disk")
        assert n.stop() == 0, "a stop does not lose the messages of a durable queue"
        n.extra["shards"] = {"idle": "adaptive", "cpus": "0,0"}
        n.start()
        c.wait_ready()
        assert "rewriting the message logs of 1 shards for 2 shards" in n.log_text()
        assert drain(c, "disk", 5300) == list(range(5300))
        assert drain(c, "disk-small", 10) == list(range(10))
        wait_until("the files are deleted", 60, lambda: sum(map(os.path.getsize, logs(n))) < 8 << 20)


def full_disk():
    """A full disk refuses puts, and still takes acks and keys, even if another program fills the disk."""
    c = cluster(1)
    n = c.nodes[0]
    os.mkdir(n.data)
    n.prefix = ["unshare", "-rm", "sh", "-c", f'mount -t tmpfs -o size=20m none {n.data} && exec "$@"', "sh"]
    if subprocess.run([*n.prefix, "true"], check=False).returncode != 0:
        shutil.rmtree(c.dir)
        skip("this account cannot mount a tmpfs in a user namespace")
    with c:
        c.wait_ready()
        client, count = Client(n), 0
        while not (text := refusal(client.put, f"/q/disk/p/{count}", "v" * 50000)):
            count += 1
        assert "the disk of data_dir is full" in text and count > 100, (text, count)
        wait_until("the node reports the disk", 30, lambda: "disk_full" in n.conditions())
        n.put("key", "value")
        other = f"/proc/{n.process.pid}/root{n.data}/other"
        try:
            with open(other, "wb", buffering=0) as f:
                while f.write(bytes(4096)):
                    pass
        except OSError as e:
            assert e.errno == errno.ENOSPC
        assert drain(c, "disk", count) == list(range(count))
        wait_until("puts work again", 30, lambda: not refusal(client.put, "/q/disk/p/0", "v"))


def damaged():
    """The cases of Jepsen's report on NATS 2.12.1: lost writes, a corrupt file and lost state on a minority."""
    with cluster(3) as c:
        c.wait_ready()
        total = 0
        for harm in (lambda n: damage(n, zero_tail), lambda n: damage(n, flip_bit),
                     lambda n: [os.truncate(p, 10) for p in glob.glob(f"{n.data}/queues/*/*.head")],
                     lambda n: shutil.rmtree(f"{n.data}/queues")):
            fill(c.nodes[0], "disk", 100, "v" * 100, total)
            total += 100
            victim = dispatcher(c, "disk")
            restart(c, between=lambda: harm(victim))
            wait_state(c, "disk")
            assert view(c, "disk")["messages"] == total
        assert drain(c, "disk", total) == list(range(total))


def offline():
    """A queue without a complete copy refuses requests until an operator accepts the loss."""
    with cluster(1) as c:
        c.wait_ready()
        n = c.nodes[0]
        fill(n, "disk", 150, "v" * 100)
        assert "is not offline" in ctl(n, "recover", "disk", "--accept-loss").stderr
        restart(c, between=lambda: damage(n, flip_bit))
        wait_state(c, "disk", "offline")
        assert "offline" in refusal(Client(n).put, "/q/disk/p/x")
        wait_until("the node reports the queue", 30, lambda: "queue_offline" in n.conditions())
        assert ctl(n, "recover", "disk").returncode == 2
        assert ctl(n, "recover", "disk", "--accept-loss").returncode == 0
        assert drain(c, "disk", 100) == [*range(50), *range(100, 150)]
        assert "fewer than min_copies" in refusal(Client(n).put, "/q/replicated/p/x")


class Load:
    """Producers and a consumer that use all nodes, and remember what has been confirmed."""

    def __init__(self, c, name, value="v"):
        self.c, self.name, self.value = c, name, value
        self.producing = self.consuming = True
        self.confirmed, self.acked, self.problems = set(), {}, []
        self.deliveries, self.keys = collections.Counter(), {}
        self.consumer = Consumer(name, ";prefetch=16")
        self.threads = [threading.Thread(target=f, daemon=True) for f in (self.produce, self.watch, self.ack)]
        for thread in self.threads:
            thread.start()

    def produce(self):
        clients, number = [Client(n, 10) for n in self.c.nodes], 0
        while self.producing:
            if not refusal(random.choice(clients).put, f"/q/{self.name}/p/{number}", self.value):
                self.confirmed.add(number)
            elif self.name == "once":
                time.sleep(0.02)
                continue
            number += 1
            time.sleep(0.002)

    def watch(self):
        receive = self.consumer.receive

        def stamped(response):
            for event in response.events:
                if event.type == PUT and self.acked.get(number_of(event.kv), math.inf) < time.monotonic():
                    self.problems.append(f"{event.kv.key} was delivered after its ack had been confirmed")
            receive(response)
        self.consumer.receive = stamped
        while self.consuming:
            self.consumer.watch(random.choice(self.c.nodes))
            time.sleep(0.05)

    def ack(self):
        clients = [Client(n, 10) for n in self.c.nodes]
        while self.consuming:
            try:
                event = self.consumer.events.get(timeout=0.1)
            except queue.Empty:
                continue
            if event.type != PUT:
                continue
            number = number_of(event.kv)
            self.deliveries[number] += 1
            if self.keys.setdefault(number, event.kv.key) != event.kv.key:
                self.problems.append(f"message {number} was stored twice")
            while self.consuming and refusal(random.choice(clients).delete, event.kv.key):
                time.sleep(0.05)
            # A redelivery may already be on its way, so only later deliveries count.
            self.acked.setdefault(number, time.monotonic() + 2)

    def progress(self):
        before = len(self.deliveries)
        wait_until(f"queue {self.name} delivers", 60, lambda: len(self.deliveries) > before + 5)

    def finish(self):
        self.producing = False
        self.threads[0].join()
        wait_until(f"queue {self.name} is empty", 120, lambda: view(self.c, self.name).get("messages") == 0)
        self.consuming = False
        self.consumer.disconnect()
        assert not self.problems, self.problems
        if self.name == "jobs":
            assert max(self.deliveries.values()) == 1, "a job ran twice"
        else:
            assert self.confirmed <= set(self.deliveries), sorted(self.confirmed - set(self.deliveries))


def kills():
    """kill -9 under load loses no confirmed message, repeats no acked message, and runs no job twice."""
    count = int(sys.argv[3])
    with cluster(3) as c:
        c.wait_ready()
        loads = [Load(c, "once"), Load(c, "jobs", '{"v":1,"ttl_ms":600000,"data":""}'), Load(c, "replicated")]
        for i in range(count):
            for load in loads:
                load.progress()
                wait_state(c, load.name)
            if i == count // 2:
                loads.pop().finish()
            if i >= count // 2 and RANDOM.random() < 0.3 or i == count - 1:
                restart(c)
                continue
            victim = dispatcher(c, RANDOM.choice(loads).name)
            restart(c, [victim], lambda: [load.progress() for load in loads] if RANDOM.random() < 0.5 else None)
        for load in loads:
            load.progress()
            load.finish()


def handover():
    """Stopping the dispatcher is not a failure: the unacked messages stay with their consumer."""
    with cluster(3) as c:
        c.wait_ready()
        fill(c.nodes[0], "replicated", 20)
        old = dispatcher(c, "replicated")
        other = next(n for n in c.nodes if n is not old)
        consumer, client = Consumer("replicated").start(other), Client(other)
        keys = [consumer.take().key for _ in range(20)]
        assert old.stop(signal.SIGTERM) == 0
        fill(other, "replicated", 1, first=20)
        assert number_of(consumer.take()) == 20
        assert all(client.delete_batch(keys))
        wait_state(c, "replicated", "degraded")
        wait_until("a node reports the copies", 30, lambda: any("few_copies" in n.conditions() for n in c.running()))
        assert "in sync" in ctl(other, "copies").stdout
        page = urllib.request.Request(f"http://{other.client}/ui/api/Copies", b"{}", {"content-type": "application/json"})
        assert json.load(urllib.request.urlopen(page, timeout=30))["queues"][0]["name"] == "replicated"


def nats():
    """A stream's storage type and replica count select the durability."""
    def request(subject, body="", header=""):
        head = f"NATS/1.0\r\n{header}\r\n\r\n" if header else ""
        line = f"HPUB {subject} _r {len(head)} {len(head + body)}" if head else f"PUB {subject} _r {len(body)}"
        with socket.create_connection(("127.0.0.1", port), timeout=30) as s, s.makefile() as lines:
            s.sendall(f'CONNECT {{"verbose":false,"headers":true}}\r\nSUB _r 1\r\n{line}\r\n{head}{body}\r\n'.encode())
            return next(json.loads(line) for line in lines if line.startswith("{"))

    def create(name, storage, replicas):
        return request(f"$JS.API.STREAM.CREATE.{name}", json.dumps(
            {"name": name, "retention": "workqueue", "storage": storage, "num_replicas": replicas}))

    port = free_port()
    c = cluster(3)
    c.nodes[0].extra["nats"] = {"listen": f"127.0.0.1:{port}"}
    with c:
        c.wait_ready()
        wait_until("the stream is created", 30, lambda: "error" not in create("S", "memory", 3))
        assert "error" in create("T", "file", 5)
        assert request("S", "old")["stream"] == "S"
        wait_state(c, "S")
        assert (view(c, "S")["durability"], len(view(c, "S")["copies"])) == ("replicated", 3)
        c.nodes[2].kill()
        wait_until("the stream is deleted", 30, lambda: "error" not in request("$JS.API.STREAM.DELETE.S"))
        wait_until("the stream is created again", 30, lambda: "error" not in create("S", "file", 3))
        wait_until("a publish is confirmed", 30, lambda: "error" not in request("S", "new", "Nats-Msg-Id: a"))
        c.nodes[2].start()
        wait_state(c, "S")
        restart(c)
        wait_state(c, "S")
        assert (view(c, "S")["durability"], view(c, "S")["messages"]) == ("disk", 1)
        assert request("S", "new", "Nats-Msg-Id: a")["duplicate"]


{f.__name__: f for f in (backlog, full_disk, damaged, offline, kills, handover, nats)}[sys.argv[2]]()
