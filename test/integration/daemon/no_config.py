#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that ringpostd starts quickly without a configuration file, and serves a queue to etcdctl.

usage: no_config.py BINARIES
"""
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import EXIT_MESSAGES_LOST, Watch, free_port, need, wait_until

ringpostd = os.path.abspath(os.path.join(sys.argv[1], "ringpostd", "ringpostd"))
# A start takes half a second on an idle machine. The limit allows for tests that run in parallel.
READY_S = 5.0
# Other load can only slow a start down, so the fastest of several tries counts.
TRIES = 5


class Node:
    """A node whose only option is its client address, which avoids a conflict over the default port."""

    def __init__(self, root):
        self.dir = tempfile.mkdtemp(dir=root)
        self.client = f"127.0.0.1:{free_port()}"
        self.prefix = []
        self.begin = time.monotonic()
        self.log = open(os.path.join(self.dir, "log"), "w", encoding="utf-8")
        self.process = subprocess.Popen([ringpostd, "--listen-client-urls", self.client],
                                        cwd=self.dir, stdout=self.log, stderr=self.log)

    def etcdctl(self, *args, check=True):
        r = subprocess.run(["etcdctl", "--endpoints", self.client, *args], capture_output=True,
                           env=dict(os.environ, ETCDCTL_API="3"), text=True, timeout=30, check=False)
        assert not check or r.returncode == 0, f"{args}: {r.stdout}{r.stderr}"
        return r

    def first_put(self):
        """Returns the seconds from the start of the process to the first successful put."""
        host, port = self.client.split(":")
        while time.monotonic() < self.begin + 30:
            assert self.process.poll() is None, open(self.log.name, encoding="utf-8").read()
            try:
                socket.create_connection((host, int(port))).close()
            except OSError:
                time.sleep(0.005)
                continue
            if self.etcdctl("put", "key", "value", check=False).returncode == 0:
                return time.monotonic() - self.begin
        raise AssertionError("no put within 30 s")

    def stop(self):
        self.process.terminate()
        status = self.process.wait(timeout=20)
        self.log.close()
        return status


def queue(node):
    consumer = uuid.uuid4()
    w = Watch(node, f"/q/jobs/consumer/{consumer}")
    try:
        wait_until("the queue is known", 10,
                   lambda: node.etcdctl("get", "--print-value-only", "/q/jobs").stdout.strip())
        node.etcdctl("put", "/q/jobs/producer/job-1", "hello")
        key = w.wait("hello")
        assert node.etcdctl("del", key).stdout.strip() == "1"
        assert node.etcdctl("get", key).stdout == ""
    finally:
        w.stop()
    node.etcdctl("put", "/q/left/producer/job-2", "nobody is there to take it")


def main():
    need("etcdctl")
    root = tempfile.mkdtemp(prefix="ringpost-noconf-")
    taken = []
    try:
        shown = subprocess.run([ringpostd, "--dump-config"], cwd=root, capture_output=True, text=True,
                               check=True).stdout
        assert "localhost:2379" in shown, shown
        while len(taken) < TRIES and (not taken or min(taken) > READY_S):
            node = Node(root)
            try:
                taken.append(node.first_put())
                if len(taken) == 1:
                    queue(node)
            finally:
                status = node.stop()
            assert status == (EXIT_MESSAGES_LOST if len(taken) == 1 else 0), f"status {status}"
            with open(node.log.name, encoding="utf-8") as log:
                said = "1 messages are lost" in log.read()
            assert said == (len(taken) == 1), "the log must report lost messages exactly if there are any"
    finally:
        shutil.rmtree(root)
    print("seconds to the first put: " + ", ".join(f"{t:.2f}" for t in taken))
    assert min(taken) <= READY_S, f"not within {READY_S} s"


main()
