# SPDX-License-Identifier: Apache-2.0
"""Runs ringperf as a client, a server or a shell, and checks what every result has in common."""
import contextlib
import json
import os
import queue
import re
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time

import pytest

from harness import build, schemas
from harness.common import WAIT_S, run, wait_until

ADAPTIVE = ["--idle", "adaptive"]
# These options let a mode with an lcore share the machine.
SHARED = [*ADAPTIVE, "--hugepages", "off"]
PATIENT = ["--connect-s", WAIT_S]
CPUS = ",".join(map(str, sorted(os.sched_getaffinity(0))))
# The server's and the client's device. {} stands for the socket's path.
DEVICES = {
    "memif": ("net_memif0,role=server,socket-abstract=no,socket={}", "net_memif0,role=client,socket-abstract=no,socket={}"),
    "vhost": ("net_vhost0,iface={}", "net_virtio_user0,path={}"),
}


def command(*words):
    return [build.program("ringperf"), *map(str, words)]


def ringperf(*words, **options):
    return run(*command(*words), **options)


def report(*words):
    """Runs a mode that may fail, and returns its result, which must match the schema and the exit status."""
    r = ringperf(*words, "--json", status=None, timeout=200)
    assert r.stdout.startswith("{"), r.stderr
    value = schemas.validate("ringperf", json.loads(r.stdout))
    assert r.returncode == (0 if value["good"] else 1)
    assert value["good"] or "ringperf: " not in r.stderr
    return value


def result(*words):
    """Runs a mode in which every operation must complete, and returns its result.

    The mode may miss a --rate, because a short stall of the machine at the end of a run would cause that.
    """
    value = report(*words)
    rate = value["rate"]
    assert rate["open"] == rate["lost"] == rate["wrong"] == 0
    assert rate["met"] == (rate["achieved"] >= 0.99 * rate["wanted"]) == value["good"]
    assert value["good"] or "--rate" in words
    return value


def plot_sweep(result_file):
    """Returns the SVG of a sweep with all its loads. A short stall of the machine would saturate a load, and hide it."""
    pytest.importorskip("matplotlib")
    result_file.write_text(result_file.read_text().replace('"saturated": true', '"saturated": false'))
    picture = result_file.with_suffix(".svg")
    run(sys.executable, build.ROOT / "tools/plot", result_file, "-o", picture)
    return picture.read_text()


@contextlib.contextmanager
def server(*words):
    """Runs the other end of a mode, which must stop cleanly."""
    with subprocess.Popen(command(*words), stdout=subprocess.PIPE, text=True) as process:
        try:
            assert "--serve" not in words or process.stdout.readline() == "ready\n"
            yield
        finally:
            process.terminate()
        process.communicate(timeout=WAIT_S)
        assert process.returncode in (0, -signal.SIGTERM)


@contextlib.contextmanager
def echo_server(stall_at_s=None, delay_s=0, change=bytes):
    """Yields the port of a TCP echo server that can stall once for a second, or delay or change each reply."""
    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            stall_time = time.monotonic() + stall_at_s if stall_at_s else None
            with contextlib.suppress(OSError):
                while data := self.request.recv(65536):
                    if stall_time and time.monotonic() > stall_time:
                        stall_time = None
                        time.sleep(1)
                    time.sleep(delay_s)
                    self.request.sendall(change(data))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield listener.server_address[1]
        finally:
            listener.shutdown()


@contextlib.contextmanager
def delaying_relay(port, delay_s):
    """Yields the port of a relay to a local server, which delays all bytes towards the server, like a long cable."""
    def receive(source, line):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                line.put((time.monotonic(), data))
        line.put((0, b""))

    def send(line, target, wait_s):
        with contextlib.suppress(OSError):
            while (item := line.get())[1]:
                time.sleep(max(item[0] + wait_s - time.monotonic(), 0))
                target.sendall(item[1])
            target.shutdown(socket.SHUT_WR)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", port)) as far:
                up, down = queue.SimpleQueue(), queue.SimpleQueue()
                for target, *arguments in (receive, self.request, up), (receive, far, down), (send, up, far, delay_s):
                    threading.Thread(target=target, args=arguments, daemon=True).start()
                send(down, self.request, 0)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as listener:
        listener.daemon_threads = True
        listener.socket.listen(64)
        threading.Thread(target=listener.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield listener.server_address[1]
        finally:
            listener.shutdown()


def sharded(count):
    """Returns the configuration of a node whose shards share one CPU."""
    cpus = ",".join([CPUS.split(",")[0]] * count)
    return {"shards": f'{{idle: adaptive, idle_spin_us: 0, cpus: "{cpus}"}}'}


class Shell:
    """A running ringperf shell. `output` collects its output."""

    def __init__(self, *words):
        self.process = subprocess.Popen(command("--no-huge", *words, *ADAPTIVE), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                        stderr=subprocess.STDOUT, text=True)
        self.output = ""
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            self.output += line

    def type(self, *lines):
        print(*lines, sep="\n", file=self.process.stdin, flush=True)

    def wait_for(self, pattern, repeat=None):
        """Waits until the output matches. `repeat` is a command that is typed meanwhile."""
        def matches():
            if repeat:
                self.type(repeat)
            return re.search(pattern, self.output)
        wait_until(f"the shell prints {pattern}", matches, 2 * WAIT_S)

    def wait_for_link(self):
        self.wait_for("Link status: up", repeat="show port info all")

    def quit(self, status=0):
        """Ends the shell, and returns its whole output."""
        self.type("quit")
        assert self.process.wait(timeout=3 * WAIT_S) == status
        self.reader.join()
        return self.output

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.process.terminate()
        self.process.wait(timeout=WAIT_S)
        print("a shell:", self.output[-3000:])
