#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests durable queues with real processes. Usage: durable.py APP_DIR SCENARIO VOLATILE_CACHE_LIBRARY [KILLS]"""
import collections
import concurrent.futures
import contextlib
import errno
import glob
import json
import math
import multiprocessing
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

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from members import RaftCluster, b64, wait_until
from bulk import limit_disk
from ports import free_port
from queue_client import PUT, Client, Consumer, grpc, pb
from volatile_cache import cut_power

APP = sys.argv[1]
RANDOM = random.Random(int(os.environ.get("RP_SEED", "1")))
JOB = '{"v":1,"ttl_ms":600000,"data":""}'
LARGE = {"depth_max": 1000000, "bytes_max": "1 GiB"}
# A restart of all nodes forgets a consumer's own prefetch, and larger redeliveries would pile up in the slow client.
POLICIES = [{"match": "disk*", "durability": "disk", **LARGE},
            {"match": "once", "durability": "disk", "dedup_s": 3600, "prefetch": 16, **LARGE},
            {"match": "behind", "durability": "disk", "dedup_s": 3600, "prefetch": 16, **LARGE},
            {"match": "single", "durability": "disk", "copies": 1},
            {"match": "jobs", "durability": "disk", "envelope": "always"},
            {"match": "replicated", "durability": "replicated", **LARGE}]


def cluster(nodes, reserve="4 MiB", **config):
    """Returns a cluster whose files have an eighth of the size `reserve`."""
    return RaftCluster(APP, nodes, {"queues": {"policies": POLICIES, "disk_reserve_bytes": reserve},
                                    # Most of a node's start time goes into touching this memory.
                                    "dpdk": {"hugepages": "off", "memory_mib": 80}, **config})


def lose_unsynced_writes(c):
    """Makes a cluster's nodes run with volatile_cache.c, and returns the cluster."""
    for n in c.nodes:
        n.launcher = ["env", f"LD_PRELOAD={os.path.abspath(sys.argv[3])}"]
    return c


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


def drain(c, name, count, batch=100):
    """Consumes and acks `count` messages, which must be all of them, and returns their numbers."""
    node = c.running()[0]
    consumer, client, keys, numbers = Consumer(name).start(node), Client(node), [], []
    while len(numbers) < count:
        kv = consumer.take()
        numbers.append(number_of(kv))
        keys.append(kv.key)
        if len(keys) == batch or len(numbers) == count:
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
    """Returns the files of a node's write-ahead log."""
    return sorted(glob.glob(f"{node.data}/queues/*-of-*/*.log"))


def damage(node, change):
    """Rewrites the used part of a node's newest log file."""
    path = logs(node)[-1]
    with open(path, "r+b") as f:
        data = bytearray(f.read().rstrip(b"\0"))
        change(data)
        f.seek(0)
        f.write(data)


def flip_bit(data, offset=None):
    data[offset or len(data) // 2] ^= 4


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
        del n.extra["dpdk"]
        n.extra["shards"] = {"idle": "adaptive", "cpus": "0,0"}
        n.start()
        c.wait_ready()
        assert "rewriting the message logs of 1 shards for 2 shards" in n.log_text()
        assert drain(c, "disk", 5300) == list(range(5300))
        assert drain(c, "disk-small", 10) == list(range(10))
        wait_until("the files are deleted", 60, lambda: sum(map(os.path.getsize, glob.glob(f"{n.data}/queues/*/*.log"))) < 8 << 20)


def refill():
    """An empty node receives a backlog of ten times the memory, and the order survives the failovers."""
    with cluster(3, limits={"queue_memory_bytes": "4 MiB"}) as c:
        c.wait_ready()
        fill(c.nodes[0], "disk", 5300, "v" * 8000)
        # No original copy is left at the end.
        for n in c.nodes:
            wait_state(c, "disk")
            restart(c, [n], lambda n=n: shutil.rmtree(f"{n.data}/queues"))
            wait_until(f"{n.name} is refilled", 120, lambda n=n: n.stats("ringpost_durable")["durable_messages"] == 5300)
        wait_state(c, "disk")
        assert drain(c, "disk", 5300) == list(range(5300))


def first_put():
    """A node accepts a put to a new durable queue from the moment at which the node reports that it is ready."""
    with cluster(1) as c:
        n = c.nodes[0]
        for i in range(10):
            deadline = time.monotonic() + 60
            # wait_until() would sleep through the first milliseconds.
            while n.log_text().count("ready: caught up") <= i:
                assert time.monotonic() < deadline, "the node does not become ready"
                time.sleep(0.0005)
            n.put(f"/q/disk{i}/p/0", "v")
            n.stop()
            n.start()
        c.wait_ready()


def deleted_record():
    """The ownership record of a durable queue returns to all nodes after a deletion, and follows a failover."""
    def wait_for_record(c):
        owner = str(int(view(c, "disk")["dispatcher"], 16))
        wait_until("all nodes have the dispatcher's record", 60,
                   lambda: all((n.get("/q/disk") or "").split(";")[0] == owner for n in c.running()))

    with cluster(3) as c:
        c.wait_ready()
        c.nodes[0].put("/q/disk/p/0", "v")
        wait_state(c, "disk")
        for n in c.nodes:
            wait_for_record(c)
            assert n.post("kv/deleterange", {"key": b64("/q/disk")})["deleted"] == "1"
        wait_for_record(c)
        wait_until("the queue has three copies", 60, lambda: len(view(c, "disk")["copies"]) == 3)
        first = dispatcher(c, "disk")
        first_id = first.id()
        first.kill()
        wait_until("another node dispatches", 60,
                   lambda: int(view(c, "disk").get("dispatcher") or "0", 16) not in (0, int(first_id, 16)))
        wait_for_record(c)


def full_disk():
    """A full disk refuses puts, and still takes acks and keys, even if another program fills the disk."""
    c = cluster(1)
    n = c.nodes[0]
    limit_disk(n, 20 << 20)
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
                     lambda n: [os.truncate(p, 10) for p in glob.glob(f"{n.data}/queues/*/*.range")],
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
        restart(c, between=lambda: damage(n, lambda data: flip_bit(data, data.index(b"75v") + 50)))
        wait_state(c, "disk", "offline")
        assert "offline" in refusal(Client(n).put, "/q/disk/p/x")
        wait_until("the node reports the queue", 30, lambda: "queue_offline" in n.conditions())
        assert ctl(n, "recover", "disk").returncode == 2
        assert ctl(n, "recover", "disk", "--accept-loss").returncode == 0
        assert drain(c, "disk", 149) == [*range(75), *range(76, 150)]
        assert "fewer than min_copies" in refusal(Client(n).put, "/q/replicated/p/x")


def old_image():
    """A node with an old image of its disk waits for a second copy, and does not overwrite the intact copies."""
    with cluster(5) as c:
        c.wait_ready()
        fill(c.nodes[0], "disk", 100)
        old = dispatcher(c, "disk")
        image = os.path.join(old.dir, "image")
        shutil.copytree(f"{old.data}/queues", image)
        assert drain(c, "disk", 100) == list(range(100))
        fill(old, "disk", 50, first=100)
        wait_state(c, "disk")
        holders = [int(copy["node"], 16) for copy in view(c, "disk")["copies"]]
        late = [n for n in c.nodes if n is not old and int(n.id(), 16) in holders]
        for n in c.nodes:
            n.process.kill()
        for n in c.nodes:
            n.kill()
        shutil.rmtree(f"{old.data}/queues")
        os.rename(image, f"{old.data}/queues")
        for n in c.nodes:
            if n not in late:
                n.start()
        c.wait_ready()
        for n in c.running():
            wait_until(f"{n.name} reports the queue", 60, lambda n=n: "queue_offline" in n.conditions())
            assert "offline" in refusal(Client(n).put, "/q/disk/p/x")
        wait_until("the node gives the reason", 60, lambda: "compared with a second copy" in old.log_text())
        assert sorted(copy["state"] for copy in view(c, "disk")["copies"]) == ["in copy set", "unreachable", "unreachable"]
        late[0].start()
        assert dispatcher(c, "disk") is late[0]
        assert "removed 100 messages and 0 deduplication keys from the returning copy" in late[0].log_text()
        wait_until("the items are counted", 30, lambda: late[0].stats("ringpost_durable")["durable_items_removed"] >= 100)
        assert drain(c, "disk", 50) == list(range(100, 150))


class Load:
    """A producer and a consumer that use all nodes, and remember what has been confirmed.

    The producer is slow unless `hurry` is set, so that a long run needs little CPU. The consumer stays `lag` messages
    behind, so that those messages move to the queue's files.
    """
    WINDOW = 32

    def __init__(self, c, name, size=16, lag=0):
        self.c, self.name, self.size, self.lag = c, name, size, lag
        self.producing = self.consuming = True
        self.hurry = threading.Event()
        self.confirmed, self.acked, self.problems = set(), {}, []
        self.deliveries, self.keys, self.newest, self.errors = collections.Counter(), {}, 0, {}
        self.consumer = Consumer(name, ";prefetch=16")
        self.threads = [threading.Thread(target=f, daemon=True) for f in (self.produce, self.watch, self.ack)]
        for thread in self.threads:
            thread.start()

    def value_of(self, number):
        return JOB.encode() if self.name == "jobs" else b"%15d " % number * (self.size // 16)

    def call(self, clients, method, *args):
        """Calls a running node. Returns the result in a list, or an empty list after an error."""
        try:
            return [getattr(clients[random.choice(self.c.running() or self.c.nodes).index], method)(*args)]
        except grpc.RpcError as error:
            self.errors[method] = error.details()
            time.sleep(0.02)
            return []

    def produce(self):
        clients, number = [Client(n, 10) for n in self.c.nodes], 0
        while self.producing:
            if self.call(clients, "put", f"/q/{self.name}/p/{number}", self.value_of(number)):
                self.confirmed.add(number)
            elif self.name in ("once", "behind"):
                continue
            number += 1
            # The producer never stops, because a failover may fail all jobs of the window.
            if number - self.newest > self.WINDOW + self.lag:
                time.sleep(0.05)
            else:
                self.hurry.wait(0.2)

    def watch(self):
        receive = self.consumer.receive

        # A redelivery can overtake the confirmation of an ack only on a stream that was open before.
        def checked(response):
            for event in response.events:
                if event.type == PUT and self.acked.get(number_of(event.kv), math.inf) < opened:
                    self.problems.append(f"{event.kv.key} was delivered after its ack had been confirmed")
            receive(response)
        self.consumer.receive = checked
        while self.consuming:
            opened = time.monotonic()
            self.consumer.watch(random.choice(self.c.running() or self.c.nodes))
            time.sleep(0.05)

    def ack(self):
        clients = [Client(n, 10) for n in self.c.nodes]
        while self.consuming:
            try:
                event = self.consumer.events.get(timeout=0.5)
            except queue.Empty:
                continue
            if event.type != PUT:
                continue
            number, deleted = number_of(event.kv), []
            self.deliveries[number] += 1
            self.newest = max(self.newest, number)
            if self.keys.setdefault(number, event.kv.key) != event.kv.key:
                self.problems.append(f"message {number} was stored twice")
            if self.name != "jobs" and event.kv.value != self.value_of(number):
                self.problems.append(f"message {number} has another value")
            while self.producing and len(self.confirmed) < number + self.lag:
                time.sleep(0.01)
            if self.name == "jobs" and self.deliveries[number] > 1:
                self.problems.append(f"job {number} ran twice")
            while self.consuming and not deleted:
                deleted = self.call(clients, "delete", event.kv.key)
            if number in self.acked and deleted == [1]:
                self.problems.append(f"{event.kv.key} still existed after its ack had been confirmed")
            self.acked.setdefault(number, time.monotonic())

    def finish(self):
        self.producing = False
        self.threads[0].join()
        wait_until(f"queue {self.name} is empty", 120, lambda: self.consumer.events.empty() and (
            dispatcher_view(self.c, self.name)[1].get("messages", 0) == 0))
        self.consuming = False
        self.consumer.disconnect()
        self.threads[2].join()
        assert not self.problems, self.problems
        if self.name != "jobs":
            assert self.confirmed <= set(self.deliveries), sorted(self.confirmed - set(self.deliveries))
        print(f"{self.name}: {len(self.confirmed)} confirmed, {len(self.deliveries)} delivered, "
              f"{self.deliveries.total() - len(self.deliveries)} redelivered")


class IdleQueues:
    """Queues without consumers. A checkpoint that writes to all of them has so many files that it uses syncfs()."""
    NAMES = [f"disk-idle{i}" for i in range(6)]

    def __init__(self, c):
        self.c, self.clients, self.confirmed, self.number = c, [Client(n, 10) for n in c.nodes], collections.defaultdict(set), 0

    def put(self):
        self.number += 1
        put = RANDOM.choice(self.clients).kv.Put
        for name, call in [(name, put.future(pb.PutRequest(key=f"/q/{name}/p/{self.number}".encode(), value=bytes(600)), 10))
                           for name in self.NAMES]:
            if not call.exception():
                self.confirmed[name].add(self.number)

    def finish(self):
        for name, confirmed in self.confirmed.items():
            wait_state(self.c, name)
            assert confirmed <= set(drain(self.c, name, view(self.c, name)["messages"])), name


def dispatcher_view(c, name):
    """Returns the node that serves a queue and that node's row, without starting a program. Raises LookupError."""
    for n in c.running():
        request = urllib.request.Request(f"http://{n.client}/ui/api/Copies", b"{}", {"content-type": "application/json"})
        for row in json.load(urllib.request.urlopen(request, timeout=30)).get("queues", []):
            if row["name"] == name and row["state"] in ("ok", "degraded"):
                return n, row
    raise LookupError(f"no node serves queue {name}")


def progress(loads, count):
    """Makes the producers hurry, and waits until each queue has confirmed and acked `count` more messages."""
    goals = [(load, len(load.confirmed) + count, len(load.acked) + count) for load in loads]
    for load in loads:
        load.hurry.set()
    for load, confirmed, acked in goals:
        deadline = time.monotonic() + 60
        while len(load.confirmed) < confirmed or len(load.acked) < acked:
            assert time.monotonic() < deadline, f"queue {load.name} makes no progress; last errors: {load.errors}"
            time.sleep(0.005)
        assert not load.problems, load.problems


def kill_under_load(c, loads, idle, victims, events, wait_for_failover=False):
    """Cuts the power of nodes while requests are in progress, and starts the nodes again. Counts in `events`."""
    def between():
        found = sum((cut_power(n, RANDOM) for n in victims), collections.Counter())
        events.update(["kills", *found], **{"in a checkpoint": any("checkpoint" in event for event in found)})
        if wait_for_failover:
            progress(loads, 1)
        for load in loads:
            load.hurry.clear()
    progress(loads, 2)
    if RANDOM.random() < 0.5:
        idle.put()
    if RANDOM.random() < 0.6:
        first, *others = RANDOM.sample(victims, len(victims))
        with open(f"{first.dir}/kill-at.new", "w", encoding="ascii") as f:
            print(RANDOM.randrange(16), *(n.process.pid for n in others), file=f)
        os.rename(f.name, f"{first.dir}/kill-at")
        assert first.process.wait(60) == -signal.SIGKILL
    assert all(n.process.poll() in (None, -signal.SIGKILL) for n in c.nodes), "a node has crashed"
    restart(c, victims, between)


def start_loads(c):
    c.wait_ready()
    return [Load(c, "behind", 16000, lag=20), Load(c, "once", 700), Load(c, "jobs")]


def finish_loads(c, loads, idle):
    progress(loads, 5)
    for load in (*loads, idle):
        load.finish()
    for n in c.nodes:
        assert "damaged" not in n.log_text(), "a torn write is not damage"


def kill_cluster(count):
    """Killing several nodes at once counts as one kill, and happens only after the replicated queue has ended."""
    events = collections.Counter()
    with lose_unsynced_writes(cluster(3, "1 MiB", election_timeout=250, heartbeat_interval=40)) as c:
        loads, idle = [*start_loads(c), Load(c, "replicated")], IdleQueues(c)
        for i in range(count):
            if i == count // 3:
                loads.pop().finish()
            progress(loads, 1)
            # The other kills can hit a refill.
            complete, name, found = RANDOM.random() < 0.5, RANDOM.choice(loads).name, []
            for load in loads if complete else ():
                wait_until(f"queue {load.name} has all copies", 60,
                           lambda load=load: dispatcher_view(c, load.name)[1]["state"] == "ok")
            wait_until(f"queue {name} is served", 60, lambda: found.append(dispatcher_view(c, name)[0]) or found)
            others = [n for n in c.nodes if n is not found[0]]
            chance = 0 if i == count - 1 else RANDOM.random()
            if i >= count // 3 and chance < 0.4:
                kill_under_load(c, loads, idle, c.nodes if chance < 0.3 else found + [RANDOM.choice(others)], events)
            else:
                kill_under_load(c, loads, idle, found if chance < 0.85 else [RANDOM.choice(others)], events, RANDOM.random() < 0.5)
        finish_loads(c, loads, idle)
    return events


def kill_single_node(count):
    events = collections.Counter()
    with lose_unsynced_writes(cluster(1, "1 MiB")) as c:
        loads, idle = start_loads(c), IdleQueues(c)
        for _ in range(count):
            kill_under_load(c, loads, idle, c.nodes, events)
        finish_loads(c, loads, idle)
    return events


def run_share(function, count, seed):
    RANDOM.seed(seed)
    return function(count)


def run_kills(function):
    """Divides the kills among several clusters, because one cluster mostly waits, and prints what the kills have hit."""
    count, began = int(sys.argv[4]), time.monotonic()
    shares = max(1, min(2 * os.cpu_count(), count // 20))
    with concurrent.futures.ProcessPoolExecutor(shares, multiprocessing.get_context("spawn")) as pool:
        events = sum(pool.map(run_share, [function] * shares, [(count + i) // shares for i in range(shares)],
                              [RANDOM.random() for _ in range(shares)]), collections.Counter())
    print(f"{events.pop('kills')} kills in {time.monotonic() - began:.0f} s:", ", ".join(f"{n} {event}" for event, n in sorted(events.items())))
    assert count < 40 or (events["in a checkpoint"] > count / 4 and all(
        events[event] for event in ("with lost writes", "with torn writes", "after a syncfs()")))


def kills():
    """Power failures under load lose no confirmed message, repeat no acked message, and run no job twice."""
    run_kills(kill_cluster)


def power():
    """A power failure after a confirmation loses nothing with one copy either, as Jepsen tested with NATS 2.12.1."""
    run_kills(kill_single_node)


def failed_sync():
    """A dispatcher whose sync fails confirms nothing, yields to another copy, and is refilled after a restart."""
    with lose_unsynced_writes(cluster(3)) as c:
        c.wait_ready()
        fill(c.nodes[0], "once", 50)
        victim = dispatcher(c, "once")
        trigger, client = os.path.join(victim.dir, "fail-sync"), Client(victim)
        os.close(os.open(trigger, os.O_CREAT))
        assert refusal(client.put, "/q/once/p/50")
        wait_until("another copy confirms the put", 60, lambda: not refusal(client.put, "/q/once/p/50"))
        wait_until("the node reports the disk", 30, lambda: "disk_failed" in victim.conditions())
        restart(c, [victim], lambda: (os.remove(trigger), cut_power(victim, RANDOM)))
        wait_state(c, "once")
        assert drain(c, "once", 51, batch=16) == list(range(51))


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
        # The last node has no quorum to take the queue over, so no node knows the queue's figures.
        dispatcher_view(c, "replicated")[0].kill()
        last, = c.running()
        assert ctl(last, "copies").stdout.splitlines()[1].count("?") == 4
        assert len(json.loads(ctl(last, "copies", "-j").stdout)["unanswered"]) == 2


def single_copy():
    """A drain moves a queue that has only one copy, together with the unacked messages."""
    with cluster(3) as c:
        c.wait_ready()
        fill(c.nodes[0], "single", 20)
        old = dispatcher(c, "single")
        other = next(n for n in c.nodes if n is not old)
        consumer = Consumer("single", ";prefetch=10").start(other)
        keys = [consumer.take().key for _ in range(10)]
        result = ctl(old, "drain", "--exit", "--seconds", "60")
        assert result.returncode == 0 and old.exit_status() == 0, result
        wait_state(c, "single")
        assert all(Client(other).delete_batch(keys))
        consumer.disconnect()
        # The drained node returns with a stale copy, which must not bring back the acked messages.
        restart(c, c.running())
        old.start()
        c.wait_ready()
        assert drain(c, "single", 10) == list(range(10, 20))
        assert len(view(c, "single")["copies"]) == 1


def old_files():
    """A power failure can undo the deletion of a file, whose acked messages must not return."""
    with cluster(1) as c:
        c.wait_ready()
        n = c.nodes[0]
        fill(n, "disk", 300, "v" * 8000)
        wait_until("the queue has files", 60, lambda: glob.glob(f"{n.data}/queues/copies/*.index"))
        kept = {}
        for path in glob.glob(f"{n.data}/queues/*/*.log") + glob.glob(f"{n.data}/queues/copies/*.index"):
            with contextlib.suppress(FileNotFoundError):
                os.link(path, link := f"{n.dir}/{os.path.basename(path)}")
                kept[path] = link
        drain(c, "disk", 300)
        fill(n, "disk-other", 300, "v" * 8000)
        drain(c, "disk-other", 300)
        fill(n, "disk", 1)
        wait_until("the files are deleted", 60, lambda: not any(map(os.path.exists, kept)))
        restart(c, between=lambda: [os.link(link, path) for path, link in kept.items()])
        wait_state(c, "disk")
        assert view(c, "disk")["messages"] == 1 and "damaged" not in n.log_text()
        wait_until("the files are deleted again", 60, lambda: not any(map(os.path.exists, kept)))
        # A log of another format is not damage, which would let the node delete the files.
        n.kill()
        with open(glob.glob(f"{n.data}/queues/*/*.range")[0], "r+b") as f:
            rest = b"RPQ9" + f.read()[8:32]
            f.seek(0)
            f.write((crc32c(rest).to_bytes(4, "little") + rest) * 3)
        n.start()
        assert n.exit_status() != 0 and "format of another version" in n.log_text()


def crc32c(data):
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82f63b78 if crc & 1 else 0)
    return crc ^ 0xffffffff


class Nats:
    """The JetStream requests of a cluster whose nodes all have a NATS listener."""

    def __init__(self, c):
        self.c, self.ports = c, {n: free_port() for n in c.nodes}
        for n, port in self.ports.items():
            n.extra["nats"] = {"listen": f"127.0.0.1:{port}"}

    def exchange(self, subject, body="", header=""):
        """Returns the words of the reply's first line, and the reply's payload."""
        head = f"NATS/1.0\r\n{header}\r\n\r\n" if header else ""
        line = f"HPUB {subject} _r {len(head)} {len(head + body)}" if head else f"PUB {subject} _r {len(body)}"
        with socket.create_connection(("127.0.0.1", self.ports[self.c.running()[0]]), timeout=30) as s, s.makefile("rb") as f:
            s.sendall(f'CONNECT {{"verbose":false,"headers":true}}\r\nSUB _r 1\r\n{line}\r\n{head}{body}\r\n'.encode())
            words = next(line for line in f if line.startswith((b"MSG", b"HMSG"))).decode().split()
            return words, f.read(int(words[-1])).decode()

    def request(self, *args):
        return json.loads(self.exchange(*args)[1])

    def succeed(self, *args):
        """Repeats a request until the response has no error, and returns that response."""
        found = []

        def attempt():
            found[:] = [self.request(*args)]
            assert "error" not in found[0], found[0]
            return True
        wait_until(f"{args[0]} succeeds", 60, attempt)
        return found[0]

    @staticmethod
    def stream(name, storage, replicas):
        """Returns the request that creates a stream."""
        return f"$JS.API.STREAM.CREATE.{name}", json.dumps(
            {"name": name, "retention": "workqueue", "storage": storage, "num_replicas": replicas})


def nats():
    """A stream's storage type and replica count select the durability, and the stream survives a drain or a failover."""
    c = cluster(3)
    js = Nats(c)
    with c:
        c.wait_ready()
        assert "error" in js.request(*js.stream("T", "file", 5))
        for name, storage, replicas, policy in (("M1", "memory", 1, None), ("M2", "memory", 2, "replicated"),
                                                ("F1", "file", 1, "disk"), ("F3", "file", 3, "disk"),
                                                ("S", "memory", 3, "replicated")):
            js.succeed(*js.stream(name, storage, replicas))
            js.succeed(name, "old")
            if policy:
                wait_state(c, name)
                assert len(view(c, name)["copies"]) == replicas
            assert view(c, name).get("durability") == policy
        # A file and one replica are the defaults of the client libraries.
        drained = dispatcher(c, "F1")
        assert ctl(drained, "drain", "--exit", "--seconds", "60").returncode == 0 and drained.exit_status() == 0
        assert js.succeed("$JS.API.STREAM.INFO.F1")["state"]["messages"] == 1
        drained.start()
        c.wait_ready()
        for name in ("S", "F3"):
            wait_state(c, name)
            sequence = js.succeed(name, "one", "Nats-Msg-Id: 1")["seq"]
            victim = dispatcher(c, name)
            victim.kill()
            again = js.succeed(name, "one", "Nats-Msg-Id: 1")
            assert again["duplicate"] and again["seq"] == sequence, again
            assert js.succeed(name, "two", "Nats-Msg-Id: 2")["seq"] == sequence + 1
            state = js.succeed(f"$JS.API.STREAM.INFO.{name}")["state"]
            assert (state["messages"], state["first_seq"], state["last_seq"]) == (3, sequence - 1, sequence + 1), state
            victim.start()
            c.wait_ready()
            wait_state(c, name)
        c.nodes[2].kill()
        js.succeed("$JS.API.STREAM.DELETE.S")
        js.succeed(*js.stream("S", "file", 3))
        assert not js.succeed("S", "new", "Nats-Msg-Id: 1").get("duplicate")
        c.nodes[2].start()
        wait_state(c, "S")
        # The id outlives the message, and the ack subject of a delivery outlives the dispatcher.
        js.succeed("$JS.API.CONSUMER.CREATE.S.w", json.dumps(
            {"stream_name": "S", "config": {"durable_name": "w", "ack_policy": "explicit"}}))
        words, payload = js.exchange("$JS.API.CONSUMER.MSG.NEXT.S.w", "1")
        assert payload.endswith("new"), (words, payload)
        restart(c)
        wait_state(c, "S")
        assert (view(c, "S")["durability"], view(c, "S")["messages"]) == ("disk", 1)
        assert js.exchange(words[3], "+ACK")[1] == ""
        restart(c)
        wait_state(c, "S")
        assert js.succeed("S", "new", "Nats-Msg-Id: 1")["duplicate"]
        assert view(c, "S")["messages"] == 0


def accept_loss(c, name):
    wait_state(c, name, "offline")
    wait_until(f"the loss in {name} is accepted", 60,
               lambda: ctl(c.running()[0], "recover", name, "--accept-loss").returncode == 0)


def disasters():
    """Follows docs/how-to/backup.md through the loss of one disk, of a majority, and of all nodes."""
    c = cluster(3)
    js = Nats(c)
    with c:
        c.wait_ready()
        a, b, last = c.nodes
        fill(a, "disk", 100)
        fill(a, "replicated", 10)
        js.succeed(*js.stream("S", "file", 3))
        js.succeed("S", "saved")
        wait_state(c, "disk")
        wait_state(c, "S")

        lost_id = a.id()
        a.kill()
        shutil.rmtree(a.data)
        wait_until("the member is removed", 60, lambda: b.etcdctl("member", "remove", lost_id))
        wait_until("the member is added", 60, lambda: b.etcdctl("member", "add", a.name, "--peer-urls", a.peer_url))
        a.extra["initial_cluster_state"] = "existing"
        a.start()
        c.wait_ready()
        for name in ("disk", "replicated", "S"):
            wait_until(f"{name} has three copies", 60, lambda name=name: [
                copy["state"] for copy in view(c, name)["copies"]].count("in sync") == 2 and view(c, name)["state"] == "ok")

        snapshot, saved = os.path.join(c.dir, "backup.db"), os.path.join(c.dir, "queues")
        b.etcdctl("snapshot", "save", snapshot)
        # The write makes sure that the survivor has the latest records.
        a.put("key", "value")
        for n in c.nodes:
            n.kill()
        shutil.copytree(f"{a.data}/queues", saved)
        a.extra["force_new_cluster"] = True
        a.start()
        c.wait_ready()
        # The survivor has no second copy to compare with.
        accept_loss(c, "disk")
        accept_loss(c, "S")
        wait_state(c, "disk")
        assert drain(c, "disk", 100) == list(range(100))
        wait_state(c, "replicated", "offline")
        wait_state(c, "S", "too few copies")
        del a.extra["force_new_cluster"]
        shutil.rmtree(b.data)
        a.etcdctl("member", "add", b.name, "--peer-urls", b.peer_url)
        b.extra.update(initial_cluster_state="existing", initial_cluster=f"{a.name}={a.peer_url},{b.name}={b.peer_url}")
        b.start()
        js.succeed("S", "later", "Nats-Msg-Id: 1")
        assert view(c, "S")["messages"] == 2
        accept_loss(c, "replicated")
        wait_state(c, "replicated")
        a.kill()
        b.kill()
        del b.extra["initial_cluster"]

        for n in c.nodes:
            shutil.rmtree(n.data)
            n.etcdctl("snapshot", "restore", snapshot, "--data-dir", n.data, "--name", n.name,
                      "--initial-cluster", c.initial_cluster(), "--initial-advertise-peer-urls", n.peer_url)
            n.extra["initial_cluster_state"] = "new"
        shutil.copytree(saved, f"{last.data}/queues")
        for n in c.nodes:
            n.start()
        c.wait_ready()
        for name in ("disk", "S"):
            accept_loss(c, name)
            wait_state(c, name)
        wait_until("the queue has three copies", 60, lambda: len(view(c, "disk")["copies"]) == 3)
        assert drain(c, "disk", 100) == list(range(100))
        js.succeed(*js.stream("S", "file", 3))
        assert js.succeed("$JS.API.STREAM.INFO.S")["state"]["messages"] == 1


SCENARIOS = (backlog, refill, first_put, full_disk, damaged, offline, old_files, kills, power, failed_sync, handover,
             nats, disasters, single_copy, old_image, deleted_record)
if __name__ == "__main__":
    {f.__name__: f for f in SCENARIOS}[sys.argv[2]]()
