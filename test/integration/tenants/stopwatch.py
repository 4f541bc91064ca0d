# SPDX-License-Identifier: Apache-2.0
"""Measures waits in the CPU time of the nodes' shards and control threads, whatever else the machine runs.

Reading a thread's CPU time before and after a request would not do. On a busy machine, a shard can work for an attacker
for any time while the test, another node or a disk is waiting for its turn. During a request, the stopwatch therefore
gives all those threads the same allowance of CPU time, and gate.c holds a thread that has used the allowance.
The allowance grows by one step only when nothing else can advance the request: there is no response, and every thread
of every node is held or asleep. The request's wait is the CPU time that the held threads had used at the last step.

The result is the wait on a machine where each thread has a core, and where disks, networks and clients take no time.
The wait includes the whole loop iteration during which the request arrives, and excludes the one that responds.

Only some moments have a request. The stopwatch therefore also records the longest of all loop iterations, for which a
request would have waited if it had arrived just then.
"""
import contextlib
import ctypes
import mmap
import os
import pathlib
import select
import socket
import time

from harness import build
from harness.common import WAIT_S

MS = 1000000
LIMIT_NS = 50 * MS
STEP_NS = MS
UNLIMITED = (1 << 64) - 1
# A request can also wait for a timer, such as Raft's next heartbeat. In a long wait, each step therefore first lets
# this many times its length pass on the clock.
SLOW_FROM_NS, SLOWDOWN, PAUSE_MAX_S = 10 * MS, 60, 0.15
POLL_MIN_S, POLL_MAX_S = 0.0002, 0.004


def is_readable(timeout_s, *sockets):
    poller = select.poll()
    for sock in sockets:
        poller.register(sock, select.POLLIN)
    return bool(poller.poll(timeout_s * 1000))


class Slot(ctypes.Structure):
    _fields_ = [(name, ctypes.c_uint64) for name in ("pid", "tid", "used_ns", "start_ns", "longest_ns")]


class Gate(ctypes.Structure):
    _fields_ = [("changes", ctypes.c_uint32), ("slot_count", ctypes.c_uint32), ("allowance_ns", ctypes.c_uint64),
                ("slots", Slot * 1024)]


class Stopwatch:
    """`waits` has the longest wait of each kind of request. The stopwatch calls `before_step` to let an attacker send."""

    def __init__(self, cluster):
        """Prepares a cluster that has not started."""
        self.cluster, self.before_step = cluster, lambda: None
        path, library = os.path.join(cluster.dir, "gate"), build.built("test/integration/tenants/libgate.so")
        with open(path, "w+b") as f:
            f.truncate(ctypes.sizeof(Gate))
            self.gate = Gate.from_buffer(mmap.mmap(f.fileno(), 0))
        os.environ["RP_GATE"] = path
        self.allow = ctypes.CDLL(library).gate_allow
        self.allow.argtypes = [ctypes.c_uint64]
        self.allow(UNLIMITED)
        for n in cluster.nodes:
            n.launcher = ["env", f"LD_PRELOAD={library}"]
        self.slots, self.state_files, self.waits, self.what, self.waited_ns = {}, [], {}, None, 0

    def find_threads(self):
        """Must be called after a node has started or ended."""
        names = {n.process.pid: n.name for n in self.cluster.running()}
        self.slots = {f"{names[s.pid]} {'control' if s.tid == s.pid else f'shard (thread {s.tid})'}": s
                      for s in self.gate.slots[:self.gate.slot_count] if s.pid in names}
        assert len(self.slots) >= 2 * len(names), f"some shard or control thread has not passed the gate: {list(self.slots)}"
        for fd in self.state_files:
            os.close(fd)
        # An attacker can keep the threads for password hashes busy for ever, and a remembered password needs no hash.
        tasks = [task for pid in names for task in pathlib.Path(f"/proc/{pid}/task").iterdir()]
        self.state_files = [os.open(task / "stat", os.O_RDONLY) for task in tasks if "bcrypt" not in (task / "comm").read_text()]

    def reset(self):
        self.waits = {}
        for slot in self.slots.values():
            slot.longest_ns = 0

    def longest(self):
        """Returns the longest wait and the longest iteration since reset(), each as nanoseconds and a description."""
        return (max(((ns, what) for what, ns in self.waits.items()), default=(0, "no request")),
                max((slot.longest_ns, f"an iteration of {name}") for name, slot in self.slots.items()))

    def used_ns(self):
        """Returns the CPU time of all shards and control threads."""
        return sum(slot.used_ns for slot in self.slots.values())

    def all_sleep(self):
        """Returns true if no thread of any node runs, waits for a CPU, or waits for a disk."""
        for i, fd in enumerate(self.state_files):
            try:
                state = os.pread(fd, 64, 0).rpartition(b") ")[2][:1]
            except ProcessLookupError:
                continue
            if state in b"RD":
                # The same thread is the most likely one to be awake at the next call.
                self.state_files.insert(0, self.state_files.pop(i))
                return False
        return True

    @contextlib.contextmanager
    def holding(self):
        """Holds the threads between the requests of the block, so that an attacker's backlog lasts."""
        self.allow(0)
        try:
            yield
        finally:
            self.allow(UNLIMITED)

    @contextlib.contextmanager
    def request(self, what):
        """Measures the request of the block, which must wait with wait() or with a socket from connect()."""
        self.what = what
        self.restart()
        try:
            yield
        finally:
            self.what = None

    def restart(self):
        """Begins a further round trip of the same request."""
        if self.what:
            self.allow(0)
            self.before_step()
            for slot in self.slots.values():
                slot.start_ns = slot.used_ns
            self.waited_ns = 0

    @contextlib.contextmanager
    def untimed(self):
        """Lets the threads run freely within holding()."""
        self.allow(UNLIMITED)
        yield
        self.allow(0)

    def held_ns(self):
        """Returns the CPU time that each held thread has used during the request."""
        used = (slot.used_ns - slot.start_ns for slot in self.slots.values())
        return [ns for ns in used if ns >= self.gate.allowance_ns]

    def is_stuck(self):
        """Returns true if only a step can advance the request."""
        before_ns = self.used_ns()
        # The threads are read one after the other, so one thread may have passed work to another meanwhile.
        return self.held_ns() and self.all_sleep() and self.used_ns() == before_ns

    def step(self, has_response):
        used_ns = min(self.held_ns())
        if SLOW_FROM_NS < used_ns and self.waited_ns <= LIMIT_NS:
            pause_s = (used_ns - max(self.waited_ns, SLOW_FROM_NS)) * SLOWDOWN / 1e9
            if has_response(min(pause_s, PAUSE_MAX_S)):
                return
        self.waited_ns = used_ns
        self.waits[self.what] = max(self.waits.get(self.what, 0), used_ns)
        self.before_step()
        # Beyond the limit, the exact figure is of no interest.
        self.allow(used_ns + (STEP_NS if used_ns <= LIMIT_NS else used_ns // 2))

    def wait(self, has_response):
        """Steps the threads until has_response(timeout_s) returns true."""
        if self.gate.allowance_ns == 0:
            self.allow(STEP_NS)
        deadline, poll_s = time.monotonic() + WAIT_S, POLL_MIN_S
        while not has_response(poll_s):
            if time.monotonic() > deadline:
                raise TimeoutError(f"no response within {WAIT_S} s")
            poll_s = min(2 * poll_s, POLL_MAX_S)
            if self.is_stuck() and not has_response(0):
                self.step(has_response)
                poll_s = POLL_MIN_S

    def connect(self, address, source=None):
        """Returns a socket whose reads step the threads. Without a source address, `address` is a path."""
        sock = SteppingSocket(socket.AF_INET if source else socket.AF_UNIX)
        sock.stopwatch = self
        sock.settimeout(WAIT_S)
        if source:
            host, port = address.rsplit(":", 1)
            address = (host, int(port))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.bind((source, 0))
        sock.connect(address)
        return sock


class SteppingSocket(socket.socket):
    """Each send after a read begins a new round trip."""
    has_read = False

    def sendall(self, data):
        if self.has_read:
            self.stopwatch.restart()
        self.has_read = False
        super().sendall(data)

    def recv_into(self, *arguments):
        self.stopwatch.wait(lambda timeout_s: is_readable(timeout_s, self))
        self.has_read = True
        return super().recv_into(*arguments)
