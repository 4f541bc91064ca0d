# SPDX-License-Identifier: Apache-2.0
"""A small NATS client that shows every line of the protocol to a test, and helpers to start nodes with a listener."""
import collections
import dataclasses
import json
import os
import socket

from harness.cluster import SHORT_RESUME_MS, Cluster
from harness.common import WAIT_S, wait_until, write_private
from harness.ports import free_port

MS = 1000000  # JetStream counts durations in nanoseconds.
PASSWORD = "password"
API = "$JS.API."
THREE_SHARDS = '{idle: adaptive, cpus: "0,1,0"}'


class Closed(Exception):
    """The server has closed the connection. The argument is its last error, or ""."""


@dataclasses.dataclass
class Message:
    subject: str
    sid: str
    reply: str
    headers: bytes
    data: bytes

    @property
    def status(self):
        """The code of a status message, or 0."""
        return int(self.headers[9:12]) if self.headers[8:9] == b" " else 0

    @property
    def meta(self):
        """The deliveries, stream sequence, consumer sequence, time and pending count in the ack subject."""
        return [int(token) for token in self.reply.split(".")[-5:]]


def frame(subject, data=b"", reply="", headers=b""):
    """Encodes a PUB or an HPUB. `data` is bytes, a string, or an object for JSON."""
    if not isinstance(data, bytes):
        data = (data if isinstance(data, str) else json.dumps(data)).encode()
    sizes = f"{len(headers)} {len(headers) + len(data)}" if headers else len(data)
    return f"{'HPUB' if headers else 'PUB'} {subject} {reply} {sizes}\r\n".encode() + headers + data + b"\r\n"


def header_block(fields):
    return ("NATS/1.0\r\n" + "".join(f"{k}: {v}\r\n" for k, v in fields.items()) + "\r\n").encode() if fields else b""


def hello(**options):
    options = {"verbose": False, "headers": True, "no_responders": True, "protocol": 1, **options}
    return b"CONNECT " + json.dumps(options).encode() + b"\r\n"


class Client:
    """One connection. Each request has its own subscription id, under which its replies are collected."""

    def __init__(self, address, tls=None, source=None, wait_s=WAIT_S, sock=None, **options):
        host, port = address.rsplit(":", 1)
        self.sock = sock or socket.create_connection((host.strip("[]"), int(port)), wait_s, source and (source, 0))
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.sock.makefile("rb")
        self.errors, self.infos, self.mail, self.serial = [], [], collections.defaultdict(collections.deque), 0
        self.read()
        if tls:
            self.sock = tls.wrap_socket(self.sock, server_hostname="localhost")
            self.file = self.sock.makefile("rb")
        self.send(hello(**options))
        self.flush()

    def close(self):
        self.file.close()
        self.sock.close()

    def send(self, data):
        self.sock.sendall(data)

    def read(self):
        """Reads one operation, and returns its verb."""
        try:
            line = self.file.readline().decode(errors="replace")
        except ConnectionResetError:
            line = ""
        if not line:
            raise Closed(self.errors[-1] if self.errors else "")
        verb, *words = line.split()
        if verb in ("MSG", "HMSG"):
            data = self.file.read(int(words.pop()) + 2)[:-2]
            cut = int(words.pop()) if verb == "HMSG" else 0
            self.mail[words[1]].append(Message(words[0], words[1], "".join(words[2:]), data[:cut], data[cut:]))
        elif verb == "INFO":
            self.infos.append(json.loads(line[5:]))
        elif verb == "-ERR":
            self.errors.append(line[5:].strip())
        elif verb == "PING":
            self.send(b"PONG\r\n")
        return verb

    def flush(self):
        self.send(b"PING\r\n")
        while self.read() != "PONG":
            pass

    def wait_closed(self):
        """Reads until the server closes the connection, and returns its last error."""
        try:
            while True:
                self.read()
        except Closed as e:
            return e.args[0]

    def inbox(self):
        """Subscribes to a new inbox, and returns its subscription id. The subject is "_INBOX." and that id."""
        self.serial += 1
        self.send(f"SUB _INBOX.{self.serial} {self.serial}\r\n".encode())
        return str(self.serial)

    def subscribe(self, subject, group="", sid="sub"):
        """Returns the subscription id once the subscription is in force on the node."""
        self.send(f"SUB {subject} {group} {sid}\r\n".encode())
        self.flush()
        return sid

    def take(self, sid):
        while not self.mail[sid]:
            self.read()
        return self.mail[sid].popleft()

    def start(self, subject, data=b"", headers=None):
        sid = self.inbox()
        self.send(frame(subject, data, f"_INBOX.{sid}", header_block(headers)))
        return sid

    def end(self, sid):
        self.send(f"UNSUB {sid}\r\n".encode())
        self.mail.pop(sid, None)

    def request(self, subject, data=b"", headers=None):
        """Returns the JSON of the reply, or {"status": code} if the reply has no payload."""
        sid = self.start(subject, data, headers)
        reply = self.take(sid)
        self.end(sid)
        return json.loads(reply.data) if reply.data else {"status": reply.status}

    def must(self, subject, data=b"", headers=None):
        reply = self.request(subject, data, headers)
        assert "error" not in reply and not reply.get("status"), f"{subject}: {reply}"
        return reply

    def add_stream(self, name, **config):
        config = {"name": name, "subjects": [f"{name}.>"], "retention": "workqueue", "storage": "memory", **config}
        return self.request(f"{API}STREAM.CREATE.{name}", config)

    def add_consumer(self, stream, name="w", action="", **config):
        config = {"durable_name": name, "ack_policy": "explicit", **config}
        return self.request(f"{API}CONSUMER.CREATE.{stream}.{name}",
                            {"stream_name": stream, "action": action, "config": config})

    def add_queue(self, name, **consumer):
        """Creates a stream with the subjects NAME.> and the consumer "w"."""
        for reply in (self.add_stream(name), self.add_consumer(name, **consumer)):
            assert "config" in reply, reply

    def depth(self, stream):
        return self.must(f"{API}STREAM.INFO.{stream}")["state"]["messages"]

    def pull(self, stream, consumer="w", **request):
        return self.start(f"{API}CONSUMER.MSG.NEXT.{stream}.{consumer}", request)

    def fetch(self, stream, batch=1, consumer="w", **request):
        """Returns the messages of one pull request. The status that ended the request, or 0, is in `ended`."""
        sid, messages, self.ended = self.pull(stream, consumer, batch=batch, **request), [], 0
        while len(messages) < batch and not self.ended:
            m = self.take(sid)
            self.ended = m.status
            messages += [] if m.status else [m]
        self.end(sid)
        return messages

    def ack(self, message, kind="+ACK"):
        self.must(message.reply, kind)


def with_listeners(cluster, options=""):
    """Gives each node of a cluster that has not started a listener, whose address is then `node.nats`."""
    for n in cluster.nodes:
        n.nats = f"127.0.0.1:{free_port()}"
        n.extra["nats"] = f'{{listen: "{n.nats}", {options}}}'
    return cluster


def make_cluster(nodes=1, options="", resume_ms=SHORT_RESUME_MS, in_memory=False, **config):
    """Returns a cluster whose nodes have three shards, so that most queues are not on their client's shard."""
    cluster = Cluster(nodes=nodes, config={"shards": THREE_SHARDS, **config}, resume_ms=resume_ms, in_memory=in_memory)
    return with_listeners(cluster, options)


def with_auth(cluster):
    path = write_private(os.path.join(cluster.dir, "password"), PASSWORD)
    for n in cluster.nodes:
        n.extra["auth"] = f"{{required: true, root_password_file: {path}, bcrypt_cost: 4}}"
    return cluster


def as_user(name):
    return {"user": name, "pass": PASSWORD}


def connect(address, **options):
    """Connects to a node that may still be starting."""
    return wait_until(f"{address} accepts a client", lambda: Client(address, **options))


def exchange(producer, consumer, stream, sizes):
    """Publishes random messages without waiting, receives them in order, and acks them."""
    values = [os.urandom(size) for size in sizes]
    sid = producer.inbox()
    producer.send(b"".join(frame(f"{stream}.x", v, f"_INBOX.{sid}") for v in values))
    sequences = [json.loads(producer.take(sid).data)["seq"] for _ in values]
    assert sequences == list(range(sequences[0], sequences[0] + len(values))), sequences
    messages = consumer.fetch(stream, len(values))
    assert [m.data for m in messages] == values and [m.meta[1] for m in messages] == sequences
    consumer.send(b"".join(frame(m.reply, "+ACK") for m in messages))
    assert consumer.depth(stream) == 0
