# SPDX-License-Identifier: Apache-2.0
"""A client that uses the socket and the memory of lib/sdk/c/layout.h directly, and need not follow the rules."""
import contextlib
import mmap
import os
import socket
import struct

from harness.common import WAIT_S

MAGIC = struct.pack("=II", 0x6D687372, 3)
SHARED_BYTES, EVENT_RING_BYTES = 65536, 2 << 20
REQUEST_HEAD, REQUEST_TAIL, EVENT_HEAD, EVENT_TAIL, NODE_SLEEPING, CLIENT_SLEEPING, GOODBYE = range(0, 7 * 128, 128)
NAME_QUEUE, PUBLISH, SUBSCRIBE, UNSUBSCRIBE, ACK, RETRY, REJECT, RESPOND, SUBMIT, CANCEL, SLOTS, BUSY, RETURN, OUTSIZE = range(1, 15)


def dial(path):
    sock = socket.socket(socket.AF_UNIX)
    sock.settimeout(WAIT_S)
    try:
        sock.connect(path)
    except OSError:
        sock.close()
        raise
    return sock


def hello(user="", password="", main_queue=""):
    return MAGIC + f"{user}\0{password}\0\0{main_queue}\0".encode()


def record(kind, body=b"", target=0, arg=0, message_id=0):
    return struct.pack("=IHHIIQ", 24 + len(body), kind, 0, target, arg, message_id) + body + bytes(-len(body) % 8)


def message(value, key=b"k", flags=0, headers=b""):
    return struct.pack("=IHBB", len(value), len(headers), len(key), flags) + key + headers + value


def subscribe(queue, target=0, settings=b";prefetch=100000", uuid=None):
    return record(SUBSCRIBE, (uuid or os.urandom(16)) + queue + settings, target, len(queue))


def valid_records(queue):
    job = struct.pack("=QIHHBBBBB", 50, 0, 0, 0, len(queue), 0, 0, 0, 0) + queue + b"data"
    return [record(NAME_QUEUE, queue), subscribe(queue, settings=b";prefetch=100000;exact_slots"),
            record(PUBLISH, message(b"a") + message(b"b" * 100), arg=2),
            record(ACK, struct.pack("=QI", 1, 100)), record(RETRY, b"why", arg=1), record(REJECT), record(SUBMIT, job),
            record(RESPOND, message(b"chunk", key=b"", flags=8), arg=1), record(BUSY, arg=1, message_id=2),
            record(RETURN, bytes(8)), record(SLOTS), record(CANCEL), record(UNSUBSCRIBE)]


class Raw:
    """A connection that has logged in."""

    def __init__(self, path, user="", password="", main_queue=""):
        self.sock = dial(path)
        with contextlib.suppress(BrokenPipeError):
            self.sock.send(hello(user, password, main_queue))
        welcome, fds, _, _ = socket.recv_fds(self.sock, 260, 2)
        if len(fds) != 2:
            self.sock.close()
            raise ConnectionRefusedError(welcome[20:].rstrip(b"\0").decode())
        self.memfd, self.doorbell = fds
        self.memory, self.head = mmap.mmap(self.memfd, 0), 0
        self.ring_bytes, = struct.unpack_from("=I", welcome, 12)

    def outsize(self, request):
        """Writes a record to the first slot, which the node must offer, and returns the record that stands for it."""
        at = SHARED_BYTES + EVENT_RING_BYTES + self.ring_bytes
        self.memory[at:at + len(request)] = request
        return record(OUTSIZE, arg=struct.unpack_from("=I", request)[0])

    def store(self, offset, value):
        struct.pack_into("=Q", self.memory, offset, value)

    def send(self, data):
        """Appends bytes to the request ring, which must not wrap."""
        at = SHARED_BYTES + EVENT_RING_BYTES + self.head
        self.memory[at:at + len(data)] = data
        self.head += len(data)
        self.store(REQUEST_HEAD, self.head)
        os.eventfd_write(self.doorbell, 1)

    def goodbye(self):
        """Waits until the node has ended the connection, and returns the reason."""
        while self.sock.recv(4096):
            pass
        return self.memory[GOODBYE:GOODBYE + 240].split(b"\0")[0].decode()

    def close(self):
        self.sock.close()
        self.memory.close()
        os.close(self.memfd)
        os.close(self.doorbell)


def scribble(raw, rng):
    """Sends valid requests, mutated requests or noise, and then changes the memory while the node reads."""
    data = bytearray(b"".join(valid_records(b"hostile")) * rng.randint(1, 20))
    for _ in range(rng.choice((0, 1, 3, 10, len(data)))):
        data[rng.randrange(len(data))] = rng.getrandbits(8)
    raw.send(data)
    for _ in range(rng.choice((0, 200))):
        raw.memory[SHARED_BYTES + EVENT_RING_BYTES + rng.randrange(len(data))] = rng.getrandbits(8)
    for offset in rng.sample(range(0, GOODBYE, 128), rng.randint(0, 3)):
        raw.store(offset, rng.getrandbits(rng.choice((4, 12, 22, 64))))
    os.eventfd_write(raw.doorbell, 1)
