# SPDX-License-Identifier: Apache-2.0
"""Checks the guarantees G1 to G8 of test/rules/guarantees.md on three real nodes, for a test and the soak.

Producers, consumers, a requester and workers run against the cluster, and record what they see. Each round starts
the load, disturbs the cluster, restores the cluster, waits until the queues are empty, and checks the history.

    graceful  drains, SIGTERM, reloads and reconnects, none of which may lose, duplicate or reorder anything
    drains    ten drains of the dispatcher in each round, with the same checks
    faults    SIGSTOP, partitions and kill -9; from the fourth round on, two faults overlap
"""
import collections
import contextlib
import itertools
import json
import random
import threading
import time

from harness import faults
from harness.common import WAIT_S, wait_until
from harness.queue_client import PUT, Client, Consumer, status_of

PLAIN_QUEUES = ("single", "shared")
QUEUES = (*PLAIN_QUEUES, "work", "replies")
CHUNKS = 3
PUTS_MAX = 20000
UNKNOWN_OUTCOMES = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED")

Delivery = collections.namedtuple("Delivery", "consumer count position")


class Message:
    """The history of a plain message or of a job."""

    def __init__(self, queue, producer):
        self.queue, self.producer = queue, producer
        self.put_at = time.monotonic()
        self.status = None
        self.deliveries = []
        self.retries = 0  # The attempts to requeue the message, whatever their result.
        self.chunk_attempts = collections.Counter()
        self.replies = []


class Load:
    """The clients, and the history of the present round."""

    plain_queues = PLAIN_QUEUES
    pause_s = 0.01  # The time between two puts of one producer.

    def __init__(self, cluster, strict):
        self.nodes, self.strict = cluster.nodes, strict
        # Only a client that expects faults gives up on a call early.
        self.clients = [Client(node, WAIT_S if strict else 1) for node in self.nodes]
        self.messages = {}
        self.errors = []
        self.numbers, self.positions = itertools.count(), itertools.count()
        self.producing = self.finished = False
        self.producers = []
        self.reconnected = set()
        self.consumers = {}  # The index of each consumer's node.
        roles = [("single", "", self.consume), ("shared", ";prefetch=4", self.consume), ("shared", "", self.consume),
                 ("work", ";prefetch=8", self.work), ("work", ";prefetch=8", self.work), ("replies", "", self.request)]
        roles += [(name, "", self.consume) for name in self.plain_queues if name not in PLAIN_QUEUES]
        for index, (name, settings, handle) in enumerate(roles):
            consumer = Consumer(name, settings)
            self.consumers[consumer] = index % len(self.nodes)
            self.spawn(self.stay_connected, consumer)
            self.spawn(self.handle_events, consumer, handle)

    def spawn(self, function, *args):
        def run():
            try:
                function(*args)
            except Exception as error:  # The main thread reports the error.
                self.errors.append(f"{function.__name__}: {error!r}")
        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def stay_connected(self, consumer):
        while not self.finished:
            consumer.watch(self.nodes[self.consumers[consumer]])
            self.reconnected.add(consumer)
            self.consumers[consumer] = (self.consumers[consumer] + 1) % len(self.nodes)
            time.sleep(0.02)

    def handle_events(self, consumer, handle):
        while not self.finished:
            event = consumer.events.get()
            key = event.kv.key.rsplit(b"/", 1)[1].decode()
            if event.type == PUT:
                # After a fault, a duplicate can arrive in a later round.
                assert key in self.messages or not self.strict, f"G3: {key} arrived after its round"
                handle(consumer, event.kv, key, self.messages.get(key) or Message(None, None))

    def insist(self, consumer, call):
        """Repeats call(client) at the consumer's node until the outcome is known. Returns the last status."""
        while not self.finished:
            status = status_of(call, self.clients[self.consumers[consumer]])
            if status not in UNKNOWN_OUTCOMES:
                return status
            time.sleep(0.02)
        return "OK"

    def consume(self, consumer, kv, key, message):
        def retry(client):
            message.retries += 1
            client.put(kv.key, "retry:20")

        message.deliveries.append(Delivery(consumer, kv.version, next(self.positions)))
        if kv.version == 1 and int(key) % 40 == 0:
            self.insist(consumer, retry)
            return
        status = self.insist(consumer, lambda client: client.delete(kv.key))
        assert status == "OK" or message.retries > 1 or not self.strict, f"G2: the ack of {key} failed with {status}"

    def work(self, consumer, kv, key, job):
        def respond(client, chunk):
            job.chunk_attempts[chunk] += 1
            client.put(f"/q/replies/p/{key}", json.dumps({"chunk": chunk, "final": chunk == CHUNKS - 1}))

        job.deliveries.append(Delivery(consumer, kv.version, next(self.positions)))
        for chunk in range(CHUNKS):
            if self.insist(consumer, lambda client, chunk=chunk: respond(client, chunk)) != "OK":
                return

    def request(self, consumer, kv, key, job):
        job.replies.append(json.loads(kv.value))
        # A chunk whose reply stream was lost is a plain message.
        if not self.strict:
            self.insist(consumer, lambda client: client.delete(kv.key))

    def put(self, node, queue, producer, count=1, ttl_ms=None):
        """Puts messages once, whatever the outcome. Returns the last message."""
        value = json.dumps({"v": 1, "ttl_ms": ttl_ms, "reply_to": "replies"}) if ttl_ms else "x" * 100
        batch = {str(next(self.numbers)): Message(queue, producer) for _ in range(count)}
        pairs = [(f"/q/{queue}/p/{key}", value) for key in batch]
        self.messages.update(batch)
        client = self.clients[node]
        status = status_of(client.put, *pairs[0]) if count == 1 else status_of(client.put_batch, pairs)
        for message in batch.values():
            message.status = status
        return message

    def produce(self, producer):
        """Sends one put after the other, mostly through the producer's own node."""
        choices = random.Random(producer)
        while self.producing and len(self.messages) < PUTS_MAX:
            node = producer if choices.random() < 0.8 else choices.randrange(len(self.nodes))
            if choices.random() < 0.1:
                self.put(node, "work", producer, ttl_ms=600000 if self.strict else 3000)
            else:
                self.put(node, choices.choice(self.plain_queues), producer, 8 if choices.random() < 0.1 else 1)
            time.sleep(self.pause_s)

    def start_round(self):
        self.messages, self.reconnected, self.producing = {}, set(), True
        self.producers = [self.spawn(self.produce, index) for index in range(len(self.nodes))]

    def stop_producers(self):
        self.producing = False
        for thread in self.producers:
            thread.join()

    def wait_for_puts(self, producer=None, count=20):
        """Waits until further puts are confirmed."""
        since = time.monotonic()
        wait_until("puts are confirmed", lambda: count <= sum(
            m.status == "OK" and m.put_at > since and producer in (None, m.producer)
            for m in list(self.messages.values())))


class Run:
    """The disturbances and the checks."""

    def __init__(self, cluster, strict, seed, load=Load):
        self.cluster, self.nodes, self.strict = cluster, cluster.nodes, strict
        self.random = random.Random(seed)
        self.load = load(cluster, strict)
        self.disturbed = set()
        self.lost_before = {}  # For each queue, the time before which a put may have been lost in a crash.

    def dispatcher(self, queue, asked=0):
        record = self.load.clients[asked].get(f"/q/{queue}").decode()
        return next(node for node in self.nodes if node.node_id == int(record.split(";")[0]))

    def wait_for_placement(self):
        """Waits until all nodes agree that each queue is on the node of one of its consumers. Returns those nodes."""
        placement = {}

        def is_placed(queue):
            (placement[queue],) = {self.dispatcher(queue, asked) for asked in range(len(self.nodes))}
            return any(c.name == queue and at == placement[queue].index for c, at in self.load.consumers.items())
        wait_until("the queues are at their consumers", lambda: all(
            c.created.is_set() for c in self.load.consumers) and all(map(is_placed, QUEUES)))
        return placement

    # ---- Disturbances that are not failures ----

    def drain(self, node):
        before = node.stat("queue_transfers_out")
        node.ctl("drain")
        assert node.stat("queue_transfers_out") > before, "no queue was transferred"
        node.ctl("undrain")

    def terminate(self, node):
        status = node.stop()
        assert status == 0, f"G3: node {node.index} stopped with status {status}"
        self.load.wait_for_puts()
        node.start()
        self.cluster.join()

    def reload(self, node):
        node.extra["limits"] = {"queue_depth": self.random.randrange(50000, 60000)}
        node.write_config()
        node.ctl("reload")

    def reconnect(self, node):
        for consumer, at in self.load.consumers.items():
            if at == node.index:
                consumer.disconnect()
                wait_until("the consumer has reconnected", lambda c=consumer: c in self.load.reconnected)

    # ---- Failures. Each lasts for the duration of a `with` block. ----

    def wait_for_failover(self, node):
        """Waits until a healthy node has noticed the failure of `node`, and serves producers again."""
        self.disturbed.add(node)
        witness = next(n for n in self.nodes if n not in self.disturbed)
        wait_until(f"node {witness.index} has lost a peer", lambda: len(self.disturbed) < len(
            self.nodes) - witness.stat("repl_peers_online"))
        self.load.wait_for_puts(witness.index, 5)

    @contextlib.contextmanager
    def freeze(self, node):
        with faults.frozen(node.process):
            # The clients of the frozen node notice the silence, and fail over with their unacked messages.
            for consumer, at in self.load.consumers.items():
                if at == node.index:
                    consumer.disconnect()
            self.wait_for_failover(node)
            yield

    @contextlib.contextmanager
    def partition(self, node):
        self.cluster.isolate(node.index)
        try:
            self.wait_for_failover(node)
            self.load.wait_for_puts(node.index, 5)
            yield
        finally:
            self.cluster.isolate(node.index, False)

    @contextlib.contextmanager
    def crash(self, node, queues=QUEUES):
        """Kills a node that dispatches at most `queues`."""
        def reports(survivor):
            return (survivor.stat("queue_dispatchers_lost"),
                    survivor.log_text().count("was the dispatcher of"))

        before = {n: reports(n) for n in self.nodes if n is not node and not self.disturbed}
        node.kill()
        self.lost_before.update(dict.fromkeys(queues, time.monotonic()))
        self.wait_for_failover(node)
        for survivor, (counted, logged) in before.items():
            wait_until(f"G5: node {survivor.index} has counted and logged the lost queues",
                       lambda n=survivor, old=(counted, logged): all(a > b for a, b in zip(reports(n), old)))
        yield
        node.start()

    # ---- Checks ----

    def is_complete(self, message):
        if message.queue == "work":
            return not self.strict or any(reply["final"] for reply in message.replies)
        return message.deliveries or message.put_at < self.lost_before.get(message.queue, 0)

    def check_progress(self):
        """Every node serves every queue again, every confirmed message has arrived, and nothing is left."""
        load = self.load
        for node, queue in itertools.product(range(len(self.nodes)), (*load.plain_queues, "work")):
            wait_until(f"G8: node {node} accepts a put on {queue}", lambda n=node, q=queue: load.put(
                n, q, None, ttl_ms=(600000 if self.strict else 3000) if q == "work" else None).status == "OK")

        def missing():
            return [key for key, m in load.messages.items() if m.status == "OK" and not self.is_complete(m)]

        def is_done():
            assert not missing(), f"G1, G7: {len(missing())} messages or final events are missing: {missing()[:10]}"
            left = [node.stat("queue_messages") for node in self.nodes]
            assert not any(left), f"G8: the nodes are left with {left} messages"
            return all(consumer.events.empty() for consumer in load.consumers)
        wait_until("the queues are empty", lambda: load.errors or is_done())
        assert not load.errors, load.errors

        def runs_a_job():
            job = load.put(0, "work", None, ttl_ms=3000)
            wait_until("the job has ended", lambda: job.replies[-1]["final"])
            return "error" not in job.replies[-1]
        if not self.strict:
            wait_until("G8: a job succeeds", runs_a_job)

    def check_message(self, key, m):
        counts = [delivery.count for delivery in m.deliveries]
        assert m.status == "OK" or m.status in UNKNOWN_OUTCOMES or not counts, f"G1: {key} was refused and delivered"
        if m.queue == "work":
            for first, second in zip(m.deliveries, m.deliveries[1:]):
                assert not self.strict, f"G3, G6: job {key} was delivered twice"
                assert first.consumer in self.load.reconnected, f"G6: job {key} left a worker that was connected"
        if not self.strict:
            return
        assert len(counts) <= 1 + m.retries, f"G3: {key} was delivered {len(counts)} times after {m.retries} retries"
        assert counts == list(range(1, len(counts) + 1)), f"G2: {key} has the delivery counts {counts}"
        assert len(counts) > 1 or not m.retries, f"G1: {key} was not redelivered after a retry"
        if m.queue == "work" and m.deliveries:
            chunks = [reply.get("chunk") for reply in m.replies]
            assert [reply["final"] for reply in m.replies].count(True) == 1, f"G7: job {key} got {m.replies}"
            assert [chunk for chunk, _ in itertools.groupby(chunks)] == list(range(CHUNKS)), f"G3, G7: {m.replies}"
            assert all(chunks.count(c) <= m.chunk_attempts[c] for c in chunks), f"G3: job {key} got {m.replies}"

    def check_order(self):
        last = {}
        # Each producer adds its messages to the history in the order of its puts.
        for key, m in self.load.messages.items():
            if m.status == "OK" and m.deliveries:
                first = m.deliveries[0]
                pair = (m.producer, first.consumer)
                assert first.position > last.get(pair, -1), f"G4: {key} overtook an earlier message of its producer"
                last[pair] = first.position

    # ---- Rounds ----

    def disturb_gracefully(self, kinds):
        for kind, queue in kinds:
            self.load.wait_for_puts()
            kind(self.wait_for_placement()[queue])
        return [f"{kind.__name__} of {queue}" for kind, queue in kinds]

    def disturb_with_faults(self, number):
        placement = self.wait_for_placement()
        kinds = [self.freeze, self.partition, self.crash]
        first = placement["single" if number < len(kinds) else self.random.choice(QUEUES)]
        chosen = [(kinds[number % len(kinds)], first)]
        if number >= len(kinds):
            chosen.append((self.random.choice(kinds), self.random.choice([n for n in self.nodes if n is not first])))
        self.load.wait_for_puts()
        with contextlib.ExitStack() as stack:
            for kind, node in chosen:
                is_known = kind == self.crash and node is first
                stack.enter_context(kind(node, [q for q in QUEUES if placement[q] is node]) if is_known else kind(node))
        self.disturbed.clear()
        self.cluster.join()
        return [f"{kind.__name__} of node {node.index}" for kind, node in chosen]

    def round(self, scenario, number):
        self.lost_before = {}
        self.wait_for_placement()
        self.load.start_round()
        if scenario == "faults":
            done = self.disturb_with_faults(number)
        elif scenario == "drains":
            self.disturb_gracefully([(self.drain, self.random.choice(QUEUES)) for _ in range(10)])
            done = ["10 drains"]
        else:
            kinds = self.random.sample([self.drain, self.drain, self.terminate, self.reload, self.reconnect], 5)
            done = self.disturb_gracefully([(kind, self.random.choice(QUEUES)) for kind in kinds])
        self.load.wait_for_puts()
        self.load.stop_producers()
        self.check_progress()
        messages = self.load.messages
        for key, message in messages.items():
            self.check_message(key, message)
        if self.strict:
            self.check_order()
        confirmed = [m for m in messages.values() if m.status == "OK" and m.queue != "work"]
        print(f"round {number}: {len(confirmed)} messages confirmed, {sum(not m.deliveries for m in confirmed)} lost, "
              f"{sum(len(m.deliveries) > 1 + m.retries for m in confirmed)} duplicated; "
              f"{sum(m.queue == 'work' for m in messages.values())} jobs; {', '.join(done)}", flush=True)
