# SPDX-License-Identifier: Apache-2.0
"""Sends the same JetStream operations to ringpostd and to nats-server, and compares the responses."""
import base64
import collections
import json
import random
import time

import pytest

from clients.differences import SEED, differs, documented, nats_server, tolerated
from clients.programs import DOWNLOADS
from harness.common import wait_until
from harness.nats_wire import API, MS, connect, make_cluster

pytestmark = [*DOWNLOADS, pytest.mark.long]

RANDOM_OPERATIONS = 3000
STREAMS, CONSUMERS = ["A", "B"], ["v", "w"]
SUBJECTS = {"A": [["a.>"], ["a.*"], ["a.>", "c"], ["b.x"]], "B": [["b.>"], ["b.x", "b.y"], ["c"], ["a.x"]]}
PUBLISHED = ["a.x", "a.y", "a.x.z", "b.x", "b.y", "c", "d"]
FILTERS = [[], ["a.x"], ["a.y"], ["a.*"], ["*.x"], ["b.>"], ["a.y", "b.y"]]
STREAM_FIELDS = ["name", "subjects", "retention", "storage", "max_msg_size", "max_consumers", "duplicate_window",
                 "num_replicas", "description", "max_msgs", "max_age", "max_bytes", "discard"]
CONSUMER_FIELDS = ["name", "durable_name", "ack_policy", "deliver_policy", "filter_subject", "filter_subjects",
                   "ack_wait", "max_deliver", "max_ack_pending", "max_waiting", "max_batch", "inactive_threshold", "mem_storage",
                   "deliver_subject", "deliver_group", "idle_heartbeat", "flow_control", "backoff", "num_replicas"]
CONNECTIONS = 3


def pick(source, fields):
    return {field: source.get(field) for field in fields}


class Side:
    """One server, and what is needed to make its responses comparable."""

    def __init__(self, address):
        self.clients = [connect(address) for _ in range(CONNECTIONS)]
        self.client = self.clients[0]
        self.offsets = {}  # The sequence number before the first message of each stream.
        self.held = {}  # The last delivery of each unsettled message, by (stream, payload).
        self.pulls = []  # The subscription ids of open_pulls().

    def sequence(self, stream, number):
        differs("sequences")
        return number - self.offsets.setdefault(stream, number - 1)

    def outcome(self, reply, summary):
        if "error" in reply:
            differs("error-texts")
            return pick(reply["error"], ["code", "err_code"])
        return reply if "status" in reply else summary(reply)

    def stream(self, info):
        differs("bytes")
        return pick(info["config"], STREAM_FIELDS), pick(info["state"], ["messages", "consumer_count"])

    def consumer(self, info):
        for name in ("defaults", "consumer-sequences", "redelivered"):
            differs(name)
        return pick(info["config"], CONSUMER_FIELDS), pick(info, ["stream_name", "num_pending", "num_ack_pending"])

    def api(self, subject, request=b"", summary=lambda reply: pick(reply, ["success", "purged"])):
        return self.outcome(self.client.request(API + subject, request), summary)

    def define_stream(self, verb, name, config):
        return self.api(f"STREAM.{verb}.{name}", {"name": name, "retention": "workqueue", "storage": "memory", **config},
                        self.stream)

    def stream_info(self, name):
        return self.api(f"STREAM.INFO.{name}", summary=self.stream)

    def stream_names(self, request):
        return self.api("STREAM.NAMES", request, lambda reply: (reply["total"], reply["streams"] or []))

    def stream_list(self):
        return self.api("STREAM.LIST", summary=lambda reply: [self.stream(info) for info in reply["streams"]])

    def purge(self, name, request):
        return self.api(f"STREAM.PURGE.{name}", request)

    def delete_stream(self, name):
        self.offsets.pop(name, None)
        return self.api(f"STREAM.DELETE.{name}")

    def define_consumer(self, stream, name, action, config):
        return self.outcome(self.client.add_consumer(stream, name, action, **config), self.consumer)

    def consumer_info(self, stream, name):
        return self.api(f"CONSUMER.INFO.{stream}.{name}", summary=self.consumer)

    def consumer_names(self, stream):
        return self.api(f"CONSUMER.NAMES.{stream}", summary=lambda reply: sorted(reply["consumers"] or []))

    def delete_consumer(self, stream, name):
        return self.api(f"CONSUMER.DELETE.{stream}.{name}")

    def publish(self, subject, payload, headers):
        return self.outcome(self.client.request(subject, payload, headers), lambda reply: (
            reply["stream"], self.sequence(reply["stream"], reply["seq"]), reply.get("duplicate", False)))

    def fetch(self, stream, consumer, batch, waits=False):
        messages = self.client.fetch(stream, batch, consumer, **({"expires": 5 * MS} if waits else {"no_wait": True}))
        self.held.update({(stream, m.data): m for m in messages})
        return [(m.subject, m.headers, m.data, m.meta[0], self.sequence(stream, m.meta[1]), m.meta[4])
                for m in messages], self.client.ended

    def use(self, connection):
        self.client = self.clients[connection]

    def await_deliveries(self, stream, earliest_ms):
        """Takes a message on each connection in turn. Returns each with its delivery count, and whether it was early."""
        start, deliveries = time.monotonic(), []
        for client, ms in zip(self.clients, earliest_ms):
            m, = client.fetch(stream)
            self.held[stream, m.data] = m
            deliveries.append((m.data, m.meta[0], time.monotonic() - start < ms / 1000))
        return deliveries

    def timestamps(self, stream, batch):
        times = [m.meta[3] for m in self.client.fetch(stream, batch)]
        return [later > earlier for earlier, later in zip(times, times[1:])]

    def advisory(self, stream):
        event = json.loads(self.client.take("advisories").data)
        fields = pick(event, ["type", "stream", "consumer", "deliveries"])
        return sorted(event), fields, self.sequence(stream, event["stream_seq"])

    def absolute(self, stream, request):
        """Converts the sequence number in a request, which counts from the stream's first message."""
        return {**request, "seq": request["seq"] + self.offsets.get(stream, 0)} if "seq" in request else request

    def get(self, stream, request):
        return self.api(f"STREAM.MSG.GET.{stream}", self.absolute(stream, request), lambda reply: (
            pick(reply["message"], ["subject", "hdrs"]), base64.b64decode(reply["message"].get("data", "")),
            self.sequence(stream, reply["message"]["seq"])))

    def get_direct(self, stream, request):
        sid = self.client.start(f"{API}DIRECT.GET.{stream}", self.absolute(stream, request))
        m = self.client.take(sid)
        self.client.end(sid)
        headers = dict(line.split(": ", 1) for line in m.headers.decode().split("\r\n")[1:] if line)
        return m.status or (m.data, self.sequence(stream, int(headers.pop("Nats-Sequence"))),
                            bool(headers.pop("Nats-Time-Stamp")), headers)

    def delete_message(self, stream, request):
        return self.api(f"STREAM.MSG.DELETE.{stream}", self.absolute(stream, request))

    def define_ephemeral(self, stream, config):
        reply = self.client.request(f"{API}CONSUMER.CREATE.{stream}.{config.get('name', '')}".rstrip("."),
                                    {"stream_name": stream, "config": {"ack_policy": "explicit", **config}})
        return self.outcome(reply, lambda info: {**self.consumer(info)[0], "name": config.get("name") == info["name"]})

    def subscribe(self, subject, group="", sid="advisories"):
        return self.client.subscribe(subject, group, sid)

    def unsubscribe(self, sid):
        self.client.end(sid)

    def is_bound(self, stream, name):
        return self.api(f"CONSUMER.INFO.{stream}.{name}", summary=lambda info: info.get("push_bound", False))

    def pushed(self, stream, sid):
        """Returns the next message of a subscription, without the heartbeats."""
        while (m := self.client.take(sid)).status:
            pass
        self.held[stream, m.data] = m
        return m.subject, m.headers, m.data, m.meta[0], self.sequence(stream, m.meta[1]), m.meta[2]

    def heartbeat(self, sid):
        self.client.mail[sid].clear()
        m = self.client.take(sid)
        return m.subject, m.reply, m.headers.split(b"Nats-Last-Stream")[0]

    def greeting(self):
        """Returns the types of the fields of INFO that the protocol's reference lists as always present."""
        always = ("server_id", "server_name", "version", "go", "host", "port", "headers", "max_payload", "proto")
        return {field: type(self.client.infos[0].get(field)) for field in always}

    def account(self, request):
        return self.api("INFO", request, lambda reply: (pick(reply, ["streams", "consumers"]), sorted(reply["limits"])))

    def open_pulls(self, stream, count):
        self.pulls = [self.client.pull(stream, batch=100) for _ in range(count)]

    def is_waiting(self, stream):
        """Returns whether the consumer has all requests of open_pulls()."""
        return self.api(f"CONSUMER.INFO.{stream}.w", summary=lambda info: info["num_waiting"] == len(self.pulls))

    def shares(self, count):
        """Returns `count` messages of each open pull request, each with the number of tokens in its ack subject."""
        shares = [[self.client.take(sid) for _ in range(count)] for sid in self.pulls]
        return [[(m.data, len(m.reply.split("."))) for m in share] for share in shares]

    def settle(self, key, kind):
        return self.client.request(self.held[key].reply, kind)


class Comparison:
    """Applies operations to both servers."""

    def __init__(self, theirs, ours, rng):
        self.sides, self.rng, self.history = (theirs, ours), rng, collections.deque(maxlen=25)
        self.held = {}  # The consumer of each unsettled message, by (stream, payload).
        self.serial = 0

    def both(self, operation, *args):
        theirs, ours = (getattr(side, operation)(*args) for side in self.sides)
        line = f"{operation}{args} -> {ours}"
        # The retries of eventually() must not displace the operations that led to a difference.
        if not self.history or self.history[-1] != line:
            self.history.append(line)
        assert theirs == ours, "\n".join([*self.history, f"nats-server responded {theirs}"])
        return ours

    def eventually(self, operation, *args):
        """Compares a response that has counts. nats-server updates its counts after it has answered a change."""
        wait_until("the servers agree", lambda: self.both(operation, *args) or True)

    def sync(self, stream):
        self.eventually("stream_info", stream)
        for name in CONSUMERS:
            self.eventually("consumer_info", stream, name)

    def settle_all(self, stream):
        """Acks what the consumers have, before a change after which the servers' delivery counts would differ."""
        for key in [key for key in self.held if key[0] == stream]:
            self.both("settle", key, "+ACK")
            del self.held[key]
        self.sync(stream)

    def define_stream(self, stream):
        # nats-server disregards a filter that equals the stream's subjects, and all filters of a stream with one literal
        # subject. After an update, that server would keep acked messages of earlier subjects. An unused subject avoids both.
        config = {"subjects": [*self.rng.choice(SUBJECTS[stream]), f"unused.{stream}"], "duplicate_window": 3600000 * MS}
        for field, value in (("max_msg_size", 80), ("description", "text")):
            config.update({field: value} if self.rng.random() < 0.2 else {})
        self.both("define_stream", self.rng.choice(["CREATE", "CREATE", "UPDATE"]), stream, config)

    def define_consumer(self, stream):
        # nats-server does not check the filters of all updates, so each filter gets a new consumer.
        name, filters = self.rng.choice(CONSUMERS), self.rng.choice(FILTERS)
        config = {"ack_wait": 3600000 * MS, "max_ack_pending": self.rng.choice([3, 3, 1000, -1]),
                  "max_batch": self.rng.choice([0, 0, 4]), "ack_policy": self.rng.choice(["explicit"] * 9 + ["all"])}
        if config["ack_policy"] == "explicit":
            config["backoff"] = self.rng.choice([None, None, [7200000 * MS, 3600000 * MS]])
        present = self.sides[1].client.request(f"{API}CONSUMER.INFO.{stream}.{name}").get("config")
        if present:
            config.update({k: v for k, v in present.items() if k.startswith("filter") or k in ("ack_policy", "max_ack_pending")})
        elif filters:
            config.update({"filter_subject": filters[0]} if len(filters) == 1 else {"filter_subjects": filters})
        # A request with two faults may get either error.
        action = self.rng.choice(["", "", "create", "update"]) if config["ack_policy"] == "explicit" else ""
        self.both("define_consumer", stream, name, action, config)

    def delete_consumer(self, stream):
        self.settle_all(stream)
        self.both("delete_consumer", stream, self.rng.choice(CONSUMERS))

    def delete_stream(self, stream):
        self.settle_all(stream)
        self.both("delete_stream", stream)

    def purge(self, stream):
        self.settle_all(stream)
        self.both("purge", stream, self.rng.choice([{}, {"filter": "a.x"}, {"filter": "*.y"}]))

    def publish(self, stream):
        self.serial += 1
        headers = self.rng.choice([{}, {}, {"Trace": self.serial}, {"Nats-Expected-Stream": stream},
                                   {"Nats-Msg-Id": self.rng.randrange(20)}])
        payload = f"{self.serial} ".ljust(self.rng.choice([0, 20, 5000] if not headers else [0]), "x")
        self.both("publish", self.rng.choice(PUBLISHED), payload, headers)

    def fetch(self, stream):
        name = self.rng.choice(CONSUMERS)
        self.sync(stream)
        batch, info = self.rng.choice([1, 2, 5]), self.sides[1].client.request(f"{API}CONSUMER.INFO.{stream}.{name}")
        limit = info.get("config", {}).get("max_ack_pending", -1)
        room = limit - info["num_ack_pending"] if limit > 0 else batch
        differs("no-wait")
        messages, _ = self.both("fetch", stream, name, max(1, min(batch, room)), room <= 0)
        self.held.update({(stream, m[2]): name for m in messages})

    def settle(self, _):
        if not self.held:
            return
        key, kind = self.rng.choice(sorted(self.held)), self.rng.choice(["+ACK", "", "+TERM", "+WPI", "-NAK"])
        self.both("settle", key, kind)
        name = self.held[key] if kind == "+WPI" else self.held.pop(key)
        if kind == "-NAK":
            # A second nak before this redelivery would make the order differ.
            differs("redelivery-order")
            self.both("fetch", key[0], name, 1)
            self.held[key] = name

    def get(self, stream):
        # With ">", last_by_subj of nats-server finds nothing once the newest message has been removed.
        sequence, subject = {"seq": self.rng.randint(1, 40)}, self.rng.choice([*PUBLISHED, "a.*", "*.>"])
        self.both("get", stream, self.rng.choice([
            sequence, {"last_by_subj": subject}, {"next_by_subj": subject}, {**sequence, "next_by_subj": subject}]))

    def delete_message(self, stream):
        self.settle_all(stream)
        self.both("delete_message", stream, {"seq": self.rng.randint(1, 40), "no_erase": self.rng.random() < 0.5})

    def limits(self):
        for discard in ("old", "new"):
            config = {"subjects": ["l.>"], "max_msgs": 3, "max_bytes": 1 << 20, "max_age": 60000 * MS, "discard": discard}
            for change in ({}, {}, {"max_msgs": 4}, {"max_age": 5 * MS}, {"duplicate_window": 90000 * MS}):
                self.both("define_stream", "CREATE", "L", {**config, **change})
            for change in ({}, {"max_msgs": 5}, {"max_msgs": -1, "max_bytes": -1, "max_age": 0}):
                self.both("define_stream", "UPDATE", "L", {**config, **change})
                for i in range(4):
                    self.both("publish", "l.x", str(i), {})
                self.both("stream_info", "L")
            self.both("define_consumer", "L", "v", "", {})
            self.both("fetch", "L", "v", 20)
            self.both("delete_stream", "L")

            # The sizes leave room for the servers' different overheads.
            config = {"subjects": ["l.>"], "max_bytes": 25000, "discard": discard, "duplicate_window": 100 * MS}
            self.both("define_stream", "CREATE", "L", config)
            for letter, size in zip("abcd", (10000, 10000, 10000, 100)):
                self.both("publish", "l.x", letter * size, {})
                self.both("stream_info", "L")
            self.both("get", "L", {"next_by_subj": "l.x"})
            # The response has a count that depends on the time.
            for side in self.sides:
                side.define_stream("UPDATE", "L", {**config, "max_age": 100 * MS})
            wait_until("the messages have expired", lambda: self.both("stream_info", "L")[1]["messages"] == 0)
            self.both("delete_stream", "L")

    def single_messages(self):
        for name, config in (("M", {"allow_direct": True}), ("N", {"deny_delete": True})):
            self.both("define_stream", "CREATE", name, {"subjects": [f"{name}.>"], **config})
            for subject, payload, headers in (("a", "one", {"Trace": 1}), ("b", "", {}), ("a", "three", {})):
                self.both("publish", f"{name}.{subject}", payload, headers)
            for request in ({"seq": 1}, {"seq": 2}, {"seq": 4}, {"last_by_subj": f"{name}.a"}, {"next_by_subj": "*.b"},
                            {"seq": 2, "next_by_subj": "*.a"}, {"seq": 1, "last_by_subj": "x"}, {}):
                self.both("get", name, request)
                self.both("get_direct", name, request)
            for sequence in (2, 2, 9):
                self.both("delete_message", name, {"seq": sequence})
            self.both("define_stream", "UPDATE", name, {"subjects": [f"{name}.>"]})
            self.both("delete_stream", name)

    def push(self):
        self.both("define_stream", "CREATE", "P", {"subjects": ["p.>"]})
        beat, to = {"idle_heartbeat": 100 * MS}, {"deliver_subject": "to"}
        for config in (beat, {"flow_control": True}, {"deliver_subject": "to.*"}, {"deliver_subject": "a..b"},
                       {"deliver_subject": "p.x"}, {**to, "max_waiting": 1}, {**to, "idle_heartbeat": MS},
                       {**to, "flow_control": True}, {**to, "ack_policy": "none"}, {**to, "deliver_policy": "new"}):
            assert "err_code" in self.both("define_consumer", "P", "w", "", config)
        config = {**to, **beat, "deliver_group": "g", "flow_control": True, "mem_storage": True}
        self.both("define_consumer", "P", "w", "", config)
        assert self.both("fetch", "P", "w", 1) == ([], 409)
        differs("push-copies")
        for subject, group, sid in (("to", "", "plain"), ("*", "g", "wild")):
            self.both("subscribe", subject, group, sid)
            assert not self.both("is_bound", "P", "w")
            self.both("unsubscribe", sid)
        self.both("publish", "p.x", "one", {"Trace": 1})
        self.both("subscribe", "to", "g", "member")
        self.both("pushed", "P", "member")
        assert self.both("is_bound", "P", "w")
        self.both("settle", ("P", b"one"), "-NAK")
        self.both("pushed", "P", "member")
        self.both("settle", ("P", b"one"), "+ACK")
        self.both("heartbeat", "member")
        for change in ({"deliver_subject": "elsewhere"}, {"idle_heartbeat": 200 * MS}, {"flow_control": False},
                       {"deliver_subject": "", "idle_heartbeat": 0, "flow_control": False}, {"description": "text"}):
            self.both("define_consumer", "P", "w", "", {**config, **change})
        self.both("unsubscribe", "member")
        self.eventually("is_bound", "P", "w")
        self.both("define_consumer", "P", "w", "", {**config, "deliver_subject": "elsewhere"})
        self.both("delete_consumer", "P", "w")

        self.both("define_ephemeral", "P", {"filter_subject": "p.a", "inactive_threshold": 100 * MS})
        self.both("define_ephemeral", "P", {"filter_subject": "p.b", "inactive_threshold": 100 * MS, **to})
        wait_until("the inactive consumers are deleted", lambda: self.both("consumer_names", "P") == [])
        self.both("define_ephemeral", "P", {"filter_subject": "p.a"})
        self.both("define_ephemeral", "P", {"name": "named", "filter_subject": "p.b"})
        self.both("delete_stream", "P")

    def take_turns(self):
        """Keeps several pull requests open on one connection, as the workers of one process do."""
        self.both("define_stream", "CREATE", "T", {"subjects": ["t"]})
        self.both("define_consumer", "T", "w", "", {"num_replicas": 1})
        self.both("open_pulls", "T", 3)
        wait_until("the requests are open", lambda: self.both("is_waiting", "T"))
        for text in "abcdef":
            self.both("publish", "t", text, {})
        self.both("shares", 2)
        for request in (b"", "[]"):
            self.both("account", request)
        self.both("delete_stream", "T")

    def look(self, stream):
        self.both("stream_names", self.rng.choice([{}, {"subject": "a.x"}, {"subject": "*.x"}, {"offset": 1}]))
        self.both("consumer_names", stream)
        self.eventually("stream_list")

    def exhaust(self):
        """Parks a message. nats-server notices the last nak only at the next pull, so the random operations cannot."""
        self.both("subscribe", "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.X.w")
        self.both("define_stream", "CREATE", "X", {"subjects": ["x"]})
        self.both("define_consumer", "X", "w", "", {"max_deliver": 2})
        self.both("publish", "x", "poison", {})
        for _ in range(2):
            assert self.both("fetch", "X", "w", 1)[0]
            self.both("settle", ("X", b"poison"), "-NAK")
        assert self.both("fetch", "X", "w", 1) == ([], 404)
        self.both("advisory", "X")
        self.eventually("consumer_info", "X", "w")
        assert self.both("stream_info", "X")[1]["messages"] == 1
        self.both("settle", ("X", b"poison"), "+ACK")
        self.sync("X")
        self.both("delete_stream", "X")

    def back_off(self):
        """Lets a message time out under a backoff list, while another message waits for max_ack_pending."""
        self.both("define_stream", "CREATE", "X", {"subjects": ["x"]})
        for config in {"backoff": [MS, MS, MS], "max_deliver": 2}, {"backoff": [MS, -MS]}:
            assert "err_code" in self.both("define_consumer", "X", "w", "", config)
        self.both("define_consumer", "X", "w", "", {"backoff": [50 * MS, 500 * MS, 3600000 * MS], "max_ack_pending": 1})
        for text in "ab":
            self.both("publish", "x", text, {})
        assert self.both("await_deliveries", "X", (0, 0, 250)) == [(b"a", count, False) for count in (1, 2, 3)]
        assert not self.both("fetch", "X", "w", 1, True)[0]
        self.both("settle", ("X", b"a"), "+ACK")
        assert self.both("await_deliveries", "X", (0,))[0][0] == b"b"
        self.both("delete_stream", "X")

    def settle_late(self):
        """Settles messages after their ack_wait, and compares the timestamps of messages that arrive together."""
        self.both("define_stream", "CREATE", "Y", {"subjects": ["y"]})
        self.both("define_consumer", "Y", "w", "", {"ack_wait": 3600000 * MS})
        for text in "abcd":
            self.both("publish", "y", text, {})
        assert len(self.both("fetch", "Y", "w", 4)[0]) == 4
        self.both("define_consumer", "Y", "w", "", {"ack_wait": 10 * MS})
        time.sleep(0.3)
        self.both("define_consumer", "Y", "w", "", {"ack_wait": 3600000 * MS})
        for text, kind in zip(b"abcd", ("+ACK", "+TERM", f'-NAK {{"delay": {3600000 * MS}}}', "-NAK")):
            self.both("settle", ("Y", bytes([text])), kind)
        self.sync("Y")
        assert [m[2] for m in self.both("fetch", "Y", "w", 1)[0]] == [b"d"]
        for text in "efg":
            self.both("publish", "y", text, {})
        assert self.both("timestamps", "Y", 3) == [True, True]
        self.both("delete_stream", "Y")

    def random_operations(self, count):
        steps = {self.define_stream: 4, self.define_consumer: 6, self.delete_consumer: 1, self.delete_stream: 0.3,
                 self.purge: 0.7, self.publish: 40, self.fetch: 20, self.settle: 25, self.look: 3, self.get: 4,
                 self.delete_message: 1}
        for step in self.rng.choices(list(steps), list(steps.values()), k=count):
            stream = self.rng.choice(STREAMS)
            self.both("use", self.rng.randrange(CONNECTIONS))
            if step not in (self.publish, self.fetch, self.settle):
                self.sync(stream)
            step(stream)


def test_responses_differ_only_as_documented(enter, start):
    theirs = enter(nats_server())
    node, = start(make_cluster()).nodes
    comparison = Comparison(Side(theirs), Side(node.nats), random.Random(SEED))
    comparison.both("greeting")
    comparison.take_turns()
    comparison.limits()
    comparison.single_messages()
    comparison.push()
    comparison.exhaust()
    comparison.back_off()
    comparison.settle_late()
    comparison.random_operations(RANDOM_OPERATIONS)
    assert tolerated == documented("## JetStream")
