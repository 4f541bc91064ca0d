# SPDX-License-Identifier: Apache-2.0
"""The hostile tenant's connections. The tenant's name is eve, and her queues have the prefix "eve-".

An attack queues bytes on connections with send(), and then calls reach(), settle() or flood(). Only those three move
the bytes, and the other tenant makes his requests in the midst of them. Everything runs in one thread.
"""
import collections
import itertools
import os
import re
import select
import socket
import struct
import time

from harness import nats_wire, shm_wire
from harness.common import KIB, MIB, as_bytes
from harness.protobuf import field
from harness.shm_wire import EVENT_HEAD, EVENT_RING_BYTES, EVENT_TAIL, REQUEST_HEAD, REQUEST_TAIL, SHARED_BYTES
from harness.users import PASSWORD, User
from integration.tenants import grpc_wire
from integration.tenants.stopwatch import MS

NAME = "eve"
CLOSED = "the node has closed the connection"
DENIALS = ("permission denied", "PERMISSION_DENIED", "Permissions Violation", '"code":403', "403 ")
BATCH_BYTES = 32 * KIB
# The nodes are quiet if they use less than this part of a CPU, while no byte moves.
QUIET_S, QUIET_LOAD = 0.05, 0.15
# An attack has failed to reach its limit when the nodes have been quiet for this long.
GIVE_UP_S = 10
# The other tenant returns whenever the nodes have used this much CPU time.
VISIT_NS = 600 * MS


def bytes_of(config, option):
    """Returns the value of an option in the output of `ringpostctl config`."""
    number, unit = re.search(rf"^ *{option}: (\d+) ?(\w*)", config, re.M).groups()
    return int(number) * {"": 1, "KiB": KIB, "MiB": MIB}[unit]


class Denied(Exception):
    """Ends an attack whose remaining steps need a permission that the attacker lacks."""


class Connection:
    """Sends without blocking, and passes what arrives to the attacker. The node may close the connection at any time."""

    def __init__(self, eve, sock, reads):
        self.eve, self.sock, self.reads = eve, sock, reads
        self.sources, self.output, self.reactions, self.tail = collections.deque(), b"", [], b""
        sock.setblocking(False)
        eve.connections[sock.fileno()] = self
        eve.poller.register(sock, select.EPOLLRDHUP | (select.EPOLLIN if reads else 0))

    def send(self, *sources):
        """Queues bytes, or iterables of bytes, which are evaluated only when the node takes more."""
        for source in sources if self.sock else ():
            self.sources.append(self.recorded([source] if isinstance(source, bytes) else source))
            self.eve.senders[self] = None
        return self

    def recorded(self, source):
        source = iter(source)
        for operation in itertools.islice(source, 200):
            self.eve.sent.add(self.describe(operation))
            yield operation
        yield from source

    def describe(self, operation):
        return operation[:120]

    def react(self, pattern, reaction):
        """Sends reaction(groups...) for each match of a regular expression in what arrives, ahead of what is queued."""
        self.reactions.append((re.compile(pattern.encode()), reaction))
        return self

    def next_output(self):
        parts, size = [], 0
        while self.sources and size < BATCH_BYTES:
            operation = next(self.sources[0], None)
            if operation is None:
                self.sources.popleft()
            else:
                parts.append(operation)
                size += len(operation)
        return memoryview(b"".join(parts))

    def transmit(self, data):
        return self.sock.send(data)

    def write(self):
        """Returns the number of bytes that the node has taken."""
        self.output = self.output or self.next_output()
        if not self.output:
            del self.eve.senders[self]
            return 0
        try:
            count = self.transmit(self.output)
        except BlockingIOError:
            return 0
        except OSError:
            self.hang_up()
            return 0
        self.output = self.output[count:]
        return count

    def read(self):
        try:
            data = self.sock.recv(1024 * KIB)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data:
            self.hear(self.decode(data))
        else:
            self.hang_up()

    def decode(self, data):
        return data

    def hear(self, text):
        self.eve.heard.append(self.tail + text)
        self.tail = text[-64:]
        for pattern, reaction in self.reactions:
            if matches := list(pattern.finditer(text)):
                arguments = [[group.decode() for group in match.groups()] for match in matches]
                self.sources.appendleft(self.recorded(itertools.starmap(reaction, arguments)))
                self.eve.senders[self] = None

    def hang_up(self):
        self.eve.heard.append(CLOSED.encode())
        self.close()

    def close(self):
        """Resets the connection, so that the node loses everything at once."""
        if self.sock:
            del self.eve.connections[self.sock.fileno()]
            self.eve.senders.pop(self, None)
            self.eve.poller.unregister(self.sock)
            self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.sock.close()
            self.sock = None


class Grpc(Connection, grpc_wire.Channel):
    def decode(self, data):
        return b"".join(data + error.encode() for _, data, error in grpc_wire.Channel.decode(self, data))

    def put(self, key, value=b""):
        return self.call(grpc_wire.KV + "Put", field(1, key) + field(2, value))

    def delete(self, key):
        """Also asks for the deleted value."""
        return self.call(grpc_wire.KV + "DeleteRange", field(1, key) + field(3, 1))


class SharedMemory(Connection):
    """Events arrive as the text "event TYPE of CONSUMER id ID count COUNT: " and the start of their body."""
    EVENT = struct.Struct("=IBBHIIIxxxxQ32x")

    def __init__(self, eve, raw, reads):
        super().__init__(eve, raw.sock, reads=True)
        self.raw, self.reads, self.event_tail = raw, reads, 0
        self.ring_at = SHARED_BYTES + EVENT_RING_BYTES
        self.ring_bytes = raw.ring_bytes
        eve.rings.append(self)

    def describe(self, operation):
        return b"shm request %d." % operation[4]

    def load(self, offset):
        return struct.unpack_from("=Q", self.raw.memory, offset)[0]

    def transmit(self, data):
        """Writes all records or none, because the node expects whole records."""
        raw = self.raw
        if raw.head + len(data) - self.load(REQUEST_TAIL) > self.ring_bytes:
            return 0
        at = raw.head % self.ring_bytes
        first = min(len(data), self.ring_bytes - at)
        raw.memory[self.ring_at + at:self.ring_at + at + first] = data[:first]
        raw.memory[self.ring_at:self.ring_at + len(data) - first] = data[first:]
        raw.head += len(data)
        raw.store(REQUEST_HEAD, raw.head)
        os.eventfd_write(raw.doorbell, 1)
        return len(data)

    def events(self, position, size):
        at, memory = SHARED_BYTES + position % EVENT_RING_BYTES, self.raw.memory
        first = memory[at:min(at + size, self.ring_at)]
        return first + memory[SHARED_BYTES:SHARED_BYTES + size - len(first)]

    def read_ring(self):
        head, lines = self.load(EVENT_HEAD), []
        if not self.reads or head == self.event_tail:
            return 0
        while self.event_tail < head:
            size, kind, _, _, consumer, count, _, first_id = self.EVENT.unpack(self.events(self.event_tail, self.EVENT.size))
            body = self.events(self.event_tail + self.EVENT.size, min(size - self.EVENT.size, 200))
            lines.append(b"event %d of %d id %d count %d: %s\n" % (kind, consumer, first_id, count, body))
            self.event_tail += size + -size % 8
        self.raw.store(EVENT_TAIL, head)
        self.raw.store(EVENT_TAIL + 8, head)
        os.eventfd_write(self.raw.doorbell, 1)
        self.hear(b"".join(lines))
        return len(lines)

    def hang_up(self):
        self.eve.heard.append(self.raw.memory[shm_wire.GOODBYE:shm_wire.GOODBYE + 240].rstrip(b"\0"))
        super().hang_up()

    def close(self):
        if self.sock:
            self.eve.rings.remove(self)
            super().close()
            self.raw.close()


class Tenant:
    """The connections of eve. `node` is the target, and `sent` has the start of the operations so far."""

    def __init__(self, nodes):
        self.nodes, self.node, self.rng = list(nodes), None, None
        self.poller, self.connections, self.senders, self.rings = select.epoll(), {}, {}, []
        self.heard, self.sent, self.tokens = collections.deque(maxlen=1000), set(), {}
        self.sources = itertools.cycle(f"127.0.1.{i}" for i in range(1, 5))

    # Connections. Without `reads`, a connection leaves its input to pile up in the node.

    def token(self, node=None):
        node = node or self.node
        if node not in self.tokens:
            self.tokens[node] = User(node, NAME, source="127.0.1.1").token
        return self.tokens[node]

    def dial(self, address, reads):
        host, port = address.rsplit(":", 1)
        sock = socket.socket()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BATCH_BYTES * 2)
        if not reads:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * KIB)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setblocking(False)
        sock.bind((next(self.sources), 0))
        sock.connect_ex((host, int(port)))
        return sock

    def tcp(self, address, reads=True):
        return Connection(self, self.dial(address, reads), reads)

    def nats(self, node=None, reads=True):
        """Logs in, and subscribes to the reply subject "_r" and to the events of sessions."""
        login = nats_wire.hello(**{"user": NAME, "pass": PASSWORD})
        return self.tcp((node or self.node).nats, reads).send(login, b"SUB _r r\r\nSUB $RP.E.> e\r\n")

    def grpc(self, node=None, reads=True):
        connection = Grpc(self, self.dial((node or self.node).client, reads), reads)
        grpc_wire.Channel.__init__(connection, self.token(node))
        return connection.send(grpc_wire.HELLO)

    def shm(self, reads=True, main_queue=""):
        """Waits for the login. After a refusal, the result is a connection that is closed."""
        try:
            return SharedMemory(self, shm_wire.Raw(self.node.socket, NAME, PASSWORD, main_queue), reads)
        except OSError as e:
            self.heard.append(f"{CLOSED}: {e}".encode())
        connection = Connection(self, socket.socket(), reads)
        connection.close()
        return connection

    def pump(self, timeout_s=0):
        """Sends and receives once on each connection that is ready. Returns true if any byte has moved."""
        moved = sum(connection.write() for connection in list(self.senders))
        moved += sum(ring.read_ring() for ring in list(self.rings))
        for fd, _ in self.poller.poll(0 if moved else timeout_s):
            if connection := self.connections.get(fd):
                connection.read() if connection.reads else connection.hang_up()
                moved += 1
        return moved > 0


class Attacker(Tenant):
    """Lets the other tenant make his requests in the midst of hers. `sizes` has the limits of the nodes."""

    def __init__(self, nodes, stopwatch, other_tenant, sizes, has_role):
        super().__init__(nodes)
        config = nodes[0].ctl("--user", f"root:{PASSWORD}", "config")
        # The largest values that leave space for the largest headers: in a message, and in a request of the etcd API,
        # which is also the limit of libringpost.
        self.large, self.large_request = (b"x" * (bytes_of(config, option) - 64 * KIB)
                                          for option in ("message_bytes", "max_request_bytes"))
        self.stopwatch, self.other_tenant, self.sizes, self.has_role = stopwatch, other_tenant, sizes, has_role
        # `missed` has the limits that were not reached. Attacks that run together need not reach their limits.
        self.missed, self.must_reach, self.visit_at_ns = [], True, 0
        stopwatch.before_step = self.pump

    def disconnect(self, connections=None):
        """Drops connections, by default all of them, at one moment. The other tenant arrives just behind."""
        with self.stopwatch.holding():
            for connection in list(self.connections.values() if connections is None else connections):
                connection.close()
            self.visit()

    # Moving the bytes.

    def visit(self):
        self.other_tenant.visit(self.node)
        self.visit_at_ns = self.stopwatch.used_ns() + VISIT_NS

    def run(self, is_done, quiet_s):
        """Moves bytes until is_done(), or until the nodes have been quiet for `quiet_s`."""
        watch, quiet_for_s = self.stopwatch, 0
        deadline = time.monotonic() + self.sizes.patience_s
        while quiet_for_s < quiet_s and time.monotonic() < deadline:
            began, used_ns, has_moved, has_slept = time.monotonic(), watch.used_ns(), False, False
            while time.monotonic() < began + QUIET_S:
                has_moved |= self.pump(0.005)
                if is_done():
                    return True
                # A node that waits for a CPU or a disk uses no CPU time either.
                has_slept = has_slept or (not has_moved and watch.all_sleep())
            is_quiet = has_slept and not has_moved and watch.used_ns() - used_ns < QUIET_LOAD * (time.monotonic() - began) * 1e9
            quiet_for_s = quiet_for_s + QUIET_S if is_quiet else 0
            if watch.used_ns() > self.visit_at_ns:
                self.visit()
        return False

    def settle(self):
        """Sends what is queued, as far as the nodes take it, and waits until the nodes have no more work."""
        until_ns = self.stopwatch.used_ns() + self.sizes.settle_ns
        self.run(lambda: self.stopwatch.used_ns() > until_ns, QUIET_S)

    def finish(self):
        """Sends all that is queued, of which there must be an end."""
        self.flood(drops=False)
        self.run(lambda: not self.senders, GIVE_UP_S)

    def pace(self):
        """Lets the node accept the connections so far, before its backlog overflows."""
        if len(self.connections) % 100 == 0:
            self.run(lambda: not self.senders and self.stopwatch.all_sleep(), QUIET_S)

    def reach(self, *texts, renew=None):
        """Sends until the node responds with one of these texts, which prove that the attack has had its effect.

        renew() opens further connections whenever none is left that sends.
        """
        wanted = [as_bytes(text) for text in texts]
        denials = [] if self.has_role else [as_bytes(text) for text in DENIALS]
        found, last = [], collections.deque(maxlen=3)

        def has_heard():
            while self.heard:
                text = self.heard.popleft()
                if any(word in text for word in wanted):
                    found.append(text)
                    return True
                if any(word in text for word in denials):
                    raise Denied
                last.append(text[-200:])
            if renew and not self.senders:
                renew()
            return False

        # Publishes to a stream that could not be created go on for ever without a response.
        until_ns = self.stopwatch.used_ns() + self.sizes.settle_ns * (100 if self.must_reach else 15)
        self.run(lambda: has_heard() or self.stopwatch.used_ns() > until_ns, GIVE_UP_S if self.must_reach else QUIET_S)
        if self.must_reach and not found:
            self.missed.append(f"no response had {texts}; the last ones were {list(last)}")
        self.heard.clear()

    def fill(self, *texts, renew=None):
        """Is reach() for a limit. The other tenant arrives while the attacker pushes against the limit, and she then stops."""
        self.reach(*texts, renew=renew)
        self.flood()

    def flood(self, drops=True):
        """Lets the other tenant compete with everything that is queued, and then drops what is left of it."""
        with self.stopwatch.holding():
            for _ in range(3):
                self.pump()
            self.visit()
        for connection in self.senders if drops else ():
            connection.sources.clear()

    def attack(self, attack):
        """Runs an attack, and leaves its connections open."""
        self.tokens.clear()
        self.heard.clear()
        self.visit_at_ns = self.stopwatch.used_ns() + VISIT_NS
        try:
            attack(self)
        except Denied:
            self.flood()
