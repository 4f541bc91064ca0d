#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that a PubAck has its message's sequence number when a node or a client has resent the publish.

usage: sequences.py BINARIES
"""
import contextlib
import ctypes
import json
import os
import signal
import socket
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from nats_wire import API, WAIT_S, connect, frame, header_block
from cluster import free_port, skip, wait_until

from members import RaftCluster

SYS_PIDFD_GETFD = 438
# The policy dedup_s applies to the streams whose name starts with "keyed".
STREAMS = {"memory": "memory", "file": "file", "keyed-memory": "memory", "keyed-file": "file"}


def stat(node, name):
    return node.stats("ringpost_" + name)[name]


def break_links(node, ports):
    """Discards the input that waits in the link sockets of a stopped node, and shuts the sockets down."""
    process = os.pidfd_open(node.process.pid)
    for fd in os.listdir(f"/proc/{node.process.pid}/fd"):
        if not os.readlink(f"/proc/{node.process.pid}/fd/{fd}").startswith("socket:"):
            continue
        copy = ctypes.CDLL(None).syscall(SYS_PIDFD_GETFD, process, int(fd), 0)
        if copy < 0:
            skip("pidfd_getfd is not permitted")
        with socket.socket(fileno=copy) as s, contextlib.suppress(OSError):
            if s.family != socket.AF_UNIX and {s.getsockname()[1], s.getpeername()[1]} & ports:
                s.shutdown(socket.SHUT_RD)
                s.recv(1 << 20, socket.MSG_DONTWAIT)
                s.shutdown(socket.SHUT_RDWR)
    os.close(process)


@contextlib.contextmanager
def stopped(node):
    node.process.send_signal(signal.SIGSTOP)
    try:
        os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


def publish(client, keys):
    """Sends one message for each key to each stream, and returns the inboxes. The key "named" has a Nats-Msg-Id."""
    inboxes = {name: client.inbox() for name in STREAMS}
    client.send(b"".join(frame(f"{name}.{key}", key, f"_INBOX.{sid}", header_block({"Nats-Msg-Id": 1} if key == "named" else {}))
                         for name, sid in inboxes.items() for key in keys))
    return inboxes


def check(client, inboxes, firsts, plain, keyed):
    """Compares the PubAcks with a list of offsets from each stream's first message. A duplicate's offset is a string."""
    for name, sid in inboxes.items():
        wanted = [{"stream": name, "seq": firsts[name] + int(offset), **({"duplicate": True} if isinstance(offset, str) else {})}
                  for offset in (keyed if name.startswith("keyed") else plain)]
        replies = [json.loads(client.take(sid).data) for _ in wanted]
        assert replies == wanted, (replies, wanted)


def main(binaries):
    # A node with one shard has sent its commands when it has answered a few further PINGs.
    cluster = RaftCluster(binaries, 2, {"shards": {"idle": "adaptive", "cpus": str(min(os.sched_getaffinity(0)))},
                                        "queues": {"policies": [{"match": "keyed*", "dedup_s": 3600}]}})
    for n in cluster.nodes:
        n.nats = f"127.0.0.1:{free_port()}"
        n.extra["nats"] = {"listen": n.nats}
        n.extra["links"] = {"listen": n.link_port, "secret_file": cluster.secret, "dead_after_ms": WAIT_S * 1000}
    with cluster:
        cluster.wait_ready()
        dispatcher, other = cluster.nodes
        for n in cluster.nodes:
            wait_until("the link is up", WAIT_S, lambda n=n: stat(n, "link_bundles_up") == 1)
        near, far, firsts = connect(dispatcher.nats), connect(other.nats), {}
        for name, storage in STREAMS.items():
            wait_until("the stream exists", WAIT_S, lambda: "config" in near.add_stream(name, storage=storage))
            firsts[name] = near.must(f"{name}.a", "a")["seq"]
            wait_until("the stream has replicated", WAIT_S, lambda: far.must(f"{API}STREAM.INFO.{name}"))
        assert stat(dispatcher, "queue_messages") == len(STREAMS)
        check(far, publish(far, ["b"]), firsts, [1], [1])

        # The dispatcher executes the publishes, but its results are lost, so the other node resends the commands.
        with contextlib.ExitStack() as first, contextlib.ExitStack() as second:
            first.enter_context(stopped(dispatcher))
            inboxes = publish(far, ["c", "a", "d", "named", "e"])
            for _ in range(10):
                far.flush()
            second.enter_context(stopped(other))
            first.close()
            wait_until("the dispatcher has the messages", WAIT_S, lambda: stat(dispatcher, "queue_messages") == 26)
            break_links(other, {n.link_port for n in cluster.nodes})
        check(far, inboxes, firsts, [2, 3, 4, 5, 6], [2, "0", 3, 4, 5])
        assert stat(dispatcher, "queue_commands_duplicate") > 0

        # The client resends messages after the queues have moved.
        dispatcher.ctl("drain")
        wait_until("the queues have moved", WAIT_S, lambda: stat(other, "queue_messages") == 26)
        check(far, publish(far, ["named", "f", "b"]), firsts, ["5", 7, 8], ["4", 6, "1"])


if __name__ == "__main__":
    main(*sys.argv[1:])
