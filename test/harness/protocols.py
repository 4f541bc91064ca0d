# SPDX-License-Identifier: Apache-2.0
"""Clients of etcd, JetStream and libringpost with one interface, so that a scenario can run through each protocol.

An object is a producer. With `queue`, the object is also a consumer of the messages whose keys begin with `prefix`.
The queue must be a stream with the subjects QUEUE.>, and the keys must be such subjects.

    publish(queue, pairs)   sends (key, value) pairs of bytes, and returns the texts of the refusals
    take(most)              waits for at least one delivery, and returns a list
    finish(deliveries)      acks messages, or ends jobs with the response "done"
    retry(deliveries, ms)   asks for a redelivery after a delay
    ignore()                receives deliveries for a moment without settling them
    close()                 disconnects; leave() also deletes a JetStream consumer
"""
import collections
import itertools
import json

from harness import bulk, libringpost, queue_client
from harness.common import KIB, WAIT_S, wait_until
from harness.nats_wire import API, MS
from harness.queue_client import DELETE, pb, refusal_of

# `left_ms` is 0 unless the message is a job.
Delivery = collections.namedtuple("Delivery", "key value count left_ms handle")


class Protocol:
    def ignore(self):
        pass

    def leave(self):
        self.close()


class Etcd(Protocol):
    def __init__(self, node, queue=None, prefix="", prefetch=0, ack_wait_ms=None):
        self.client = queue_client.Client(node)
        settings = f";prefetch={prefetch};match={prefix}" if prefetch else ""
        self.consumer = queue and queue_client.Consumer(queue, settings).start(node)

    def publish(self, queue, pairs):
        pairs, refusals = ((f"/q/{queue}/p/".encode() + key, value) for key, value in pairs), []
        for key, value in pairs:
            more = list(itertools.islice(pairs, min(99, 256 * KIB // len(value))))
            if more:
                refusals.append(refusal_of(self.client.put_batch, [(key, value), *more]))
            else:
                refusals.append(refusal_of(self.client.put, key, value))
        return list(filter(None, refusals))

    def take(self, most=1):
        found = []
        while not found or (len(found) < most and not self.consumer.events.empty()):
            event = self.consumer.events.get(timeout=WAIT_S)
            if event.type == DELETE:
                continue
            kv = event.kv
            job = json.loads(kv.value) if kv.lease else {}
            value = job["data"].encode() if job else kv.value
            found.append(Delivery(kv.key.rsplit(b"/", 1)[1], value, kv.version, job.get("ttl_ms", 0), kv.key))
        return found

    def finish(self, deliveries):
        if deliveries[0].left_ms:
            for d in deliveries:
                self.client.put(d.handle + b"/0", '{"v":1,"final":true,"data":"done"}')
        elif len(deliveries) == 1:
            assert self.client.delete(deliveries[0].handle) == 1
        else:
            assert all(self.client.delete_batch([d.handle for d in deliveries]))

    def retry(self, deliveries, delay_ms):
        calls = [self.client.kv.Put.future(pb.PutRequest(key=d.handle, value=b"retry:%d" % delay_ms)) for d in deliveries]
        for call in calls:
            call.result(WAIT_S)

    def close(self):
        if self.consumer:
            self.client.delete(self.consumer.key)
            self.consumer.disconnect()
        self.client.channel.close()


class JetStream(Protocol):
    def __init__(self, node, queue=None, prefix="", prefetch=1, ack_wait_ms=None):
        self.client, self.queue, self.prefetch = bulk.Client(node), queue, prefetch
        config = {"ack_wait": ack_wait_ms * MS, "max_ack_pending": -1} if ack_wait_ms else {}
        if prefix:
            config["filter_subject"] = prefix + ">"
        if queue:
            assert "config" in self.client.add_consumer(queue, **config)

    def publish(self, queue, pairs):
        return self.client.try_publish(pairs)[1]

    def take(self, most=1):
        messages = self.client.fetch(self.queue, min(most, self.prefetch), no_wait=True) if most > 1 else []
        return [Delivery(m.subject.encode(), m.data, m.meta[0], 0, m) for m in messages or self.client.fetch(self.queue)]

    def finish(self, deliveries):
        self.client.settle([d.handle for d in deliveries])

    def retry(self, deliveries, delay_ms):
        self.client.settle([d.handle for d in deliveries], f'-NAK {{"delay": {delay_ms * MS}}}')

    def ignore(self):
        self.client.fetch(self.queue, self.prefetch, expires=100 * MS)

    def close(self):
        self.client.close()

    def leave(self):
        self.client.must(f"{API}CONSUMER.DELETE.{self.queue}.w")
        self.close()


class Library(Protocol):
    def __init__(self, node, queue=None, prefix="", prefetch=0, ack_wait_ms=None):
        self.client = libringpost.Client(node.socket)
        if queue:
            self.client.subscribe(queue, prefetch=prefetch, match=prefix or None)

    def publish(self, queue, pairs):
        count, refusals = len([self.client.publish(queue, value, key) for key, value in pairs]), []
        while count > 0:
            wait_until("a publish has a result", lambda: self.client.events or self.client.poll(1000))
            result = self.client.events.pop(0)
            count -= result.count if result.type == "CONFIRMED" else 0
            refusals += [result.reason] if result.status != "OK" else []
        return refusals

    def take(self, most=1):
        events = [self.client.take("MESSAGE")]
        while len(events) < most and self.client.events and self.client.events[0].type == "MESSAGE":
            events.append(self.client.take("MESSAGE"))
        return [Delivery(e.key, e.value, e.count, e.left_us // 1000, e) for e in events]

    def settle(self, deliveries, function, *arguments):
        for d in deliveries:
            self.client.repeat(lambda: function(d.handle.consumer, d.handle.id, *arguments))
        count = len(deliveries)
        while count > 0:
            count -= self.client.take("SETTLED").count

    def finish(self, deliveries):
        if deliveries[0].left_ms:
            for d in deliveries:
                self.client.respond(d.handle, "done", last=True)
        else:
            self.settle(deliveries, libringpost.api.ack)

    def retry(self, deliveries, delay_ms):
        self.settle(deliveries, libringpost.api.retry, delay_ms, None)

    def ignore(self):
        self.client.poll(100)

    def close(self):
        self.client.close()
