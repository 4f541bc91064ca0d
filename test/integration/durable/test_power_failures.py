# SPDX-License-Identifier: Apache-2.0
"""Kills nodes under load. volatile_cache.c turns each kill into a power failure, which loses or tears unsynced writes."""
import collections
import math
import os
import pathlib
import queue
import random
import signal
import threading
import time

import grpc
import pytest

from harness import build
from harness.common import WAIT_S, wait_until
from harness.durable import body, dispatcher, drain, fill, number_of, wait_state
from harness.queue_client import PUT, Client, Consumer, pb
from integration.durable.clusters import make_cluster, page_rows
from integration.durable.volatile_cache import cut_power

RANDOM = random.Random(int(os.environ.get("RP_SEED", "1")))
JOB = '{"v":1,"ttl_ms":600000,"data":""}'
RETRY_S = 0.2
LONG = [pytest.mark.long, pytest.mark.timeout(1800)]


def with_volatile_cache(c):
    for n in c.nodes:
        n.launcher = ["env", f"LD_PRELOAD={build.built('test/integration/durable/libvolatile_cache.so')}"]
    return c


def wait_served(c, name, states=("ok", "degraded")):
    """Waits until a queue has one of the states, and returns its dispatcher and that node's row."""
    return wait_until(f"queue {name} is served", lambda: next(
        (n, row) for n in c.running() for row in page_rows(n) if row["name"] == name and row["state"] in states))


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
        return JOB.encode() if self.name == "jobs" else body(number, self.size)

    def call(self, clients, method, *args):
        """Calls a running node. Returns the result in a list, or an empty list after an error."""
        try:
            return [getattr(clients[random.choice(self.c.running() or self.c.nodes).index], method)(*args)]
        except grpc.RpcError as error:
            self.errors[method] = error.details()
            time.sleep(RETRY_S)
            return []

    def produce(self):
        clients, number = [Client(n, 10) for n in self.c.nodes], 0
        while self.producing:
            if self.call(clients, "put", f"/q/{self.name}/p/{number}", self.value_of(number)):
                self.confirmed.add(number)
            elif self.name in ("once", "behind", "automatic"):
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
            time.sleep(RETRY_S)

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
                time.sleep(0.02)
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
        wait_until(f"queue {self.name} is empty", lambda: self.consumer.events.empty() and (
            wait_served(self.c, self.name)[1].get("messages", 0) == 0), 120)
        self.consuming = False
        self.consumer.disconnect()
        self.threads[2].join()
        assert not self.problems
        if self.name != "jobs":
            assert self.confirmed <= set(self.deliveries)


class IdleQueues:
    """Queues without consumers. A checkpoint that writes to all of them has so many files that it uses syncfs()."""
    NAMES = [f"disk-idle{i}" for i in range(6)]

    def __init__(self, c):
        self.c, self.clients = c, [Client(n, 10) for n in c.nodes]
        self.confirmed, self.number = collections.defaultdict(set), 0

    def put(self):
        self.number += 1
        put = RANDOM.choice(self.clients).kv.Put
        # The new queue has default settings, so the power failure follows its conversion.
        names = [*self.NAMES, f"automatic-{self.number}"]
        calls = [put.future(pb.PutRequest(key=f"/q/{name}/p/{self.number}".encode(), value=body(self.number, 600)), 10)
                 for name in names]
        for name, call in zip(names, calls):
            if not call.exception():
                self.confirmed[name].add(self.number)

    def finish(self):
        for name, confirmed in self.confirmed.items():
            wait_state(self.c, name)
            assert confirmed <= set(drain(self.c, name, 600)), name


class Outages:
    """The loads of a cluster, and the power failures that strike them. `events` counts what the failures have hit."""

    def __init__(self, c):
        self.c, self.idle, self.events = c, IdleQueues(c), collections.Counter()
        self.loads = [Load(c, "behind", 16000, lag=20), Load(c, "once", 700), Load(c, "jobs"), Load(c, "automatic", 700)]

    def progress(self, count):
        """Makes the producers hurry, and waits until each queue has confirmed and acked `count` more messages."""
        goals = [(load, len(load.confirmed) + count, len(load.acked) + count) for load in self.loads]
        for load in self.loads:
            load.hurry.set()
        for load, confirmed, acked in goals:
            deadline = time.monotonic() + WAIT_S
            while len(load.confirmed) < confirmed or len(load.acked) < acked:
                assert time.monotonic() < deadline, f"queue {load.name} makes no progress; last errors: {load.errors}"
                time.sleep(0.005)
            assert not load.problems

    def rest(self):
        for load in self.loads:
            load.hurry.clear()

    def strike(self, victims, wait_for_failover=False):
        """Cuts the power of nodes while requests are in progress, and starts the nodes again."""
        self.progress(2)
        if RANDOM.random() < 0.5:
            self.idle.put()
        if RANDOM.random() < 0.6:
            first, *others = RANDOM.sample(victims, len(victims))
            trigger = pathlib.Path(first.dir, "kill-at.new")
            trigger.write_text(" ".join(map(str, [RANDOM.randrange(16), *(n.process.pid for n in others)])))
            trigger.rename(trigger.with_suffix(""))
            assert first.process.wait(WAIT_S) == -signal.SIGKILL
        assert all(n.process.poll() in (None, -signal.SIGKILL) for n in self.c.nodes), "a node has crashed"
        with self.c.crashed(*victims):
            found = sum((cut_power(n, RANDOM) for n in victims), collections.Counter())
            self.events.update(list(found), **{"in a checkpoint": any("checkpoint" in event for event in found)})
            if wait_for_failover:
                self.progress(1)
            self.rest()

    def rounds(self, count):
        """Yields the numbers of at least `count` rounds. A long run goes on until it has hit every critical moment."""
        def is_covered():
            kinds = ("with lost writes", "with torn writes", "after a syncfs()")
            return self.events["in a checkpoint"] > count / 4 and all(self.events[kind] for kind in kinds)

        yield from range(count)
        number = count
        while count >= 20 and not is_covered():
            assert number < 3 * count, self.events
            yield number
            number += 1

    def finish(self):
        self.progress(5)
        self.rest()
        for load in (*self.loads, self.idle):
            load.finish()
        for n in self.c.nodes:
            assert "damaged" not in n.log_text(), "a torn write is not damage"


@pytest.mark.parametrize("count", [4, pytest.param(60, marks=LONG)])
def test_cluster(start, count):
    """Power failures under load lose no confirmed message, repeat no acked message, and run no job twice.

    Several nodes fail at once only after the first third of the rounds, when the replicated queue has ended.
    """
    c = start(with_volatile_cache(make_cluster(3, "1 MiB", election_timeout=250, heartbeat_interval=40)))
    outages = Outages(c)
    outages.loads.append(Load(c, "replicated"))
    for i in outages.rounds(count):
        if i == count // 3:
            outages.loads.pop().finish()
        outages.progress(1)
        outages.rest()
        # The other kills can hit a refill.
        if RANDOM.random() < 0.5:
            for load in outages.loads:
                wait_served(c, load.name, ["ok"])
        owner, _ = wait_served(c, RANDOM.choice(outages.loads).name)
        other = RANDOM.choice(c.others(owner))
        chance = 0 if i == count - 1 else RANDOM.random()
        if i >= count // 3 and chance < 0.4:
            outages.strike(c.nodes if chance < 0.3 else [owner, other])
        else:
            outages.strike([owner if chance < 0.85 else other], wait_for_failover=RANDOM.random() < 0.5)
    outages.finish()


@pytest.mark.repetition
@pytest.mark.parametrize("count", [5, pytest.param(30, marks=LONG)])
def test_single_node(start, count):
    """A power failure after a confirmation loses nothing with one copy either, as Jepsen tested with NATS 2.12.1."""
    c = start(with_volatile_cache(make_cluster(1, "1 MiB")))
    outages = Outages(c)
    for _ in outages.rounds(count):
        outages.strike(c.nodes)
    outages.finish()


@pytest.mark.long
def test_failed_sync(start):
    """A dispatcher whose sync fails confirms nothing, yields to another copy, and is refilled after a restart."""
    c = start(with_volatile_cache(make_cluster(3)))
    fill(c.nodes[0], "once", 50)
    victim = dispatcher(c, "once")
    trigger = pathlib.Path(victim.dir, "fail-sync")
    trigger.touch()
    assert victim.refusal("/q/once/p/50", body(50, 16))
    wait_until("another copy confirms the put", lambda: victim.put("/q/once/p/50", body(50, 16)))
    victim.wait_condition("disk_failed")
    with c.crashed(victim):
        trigger.unlink()
        cut_power(victim, RANDOM)
    wait_state(c, "once")
    assert drain(c, "once") == list(range(51))
