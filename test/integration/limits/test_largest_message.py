# SPDX-License-Identifier: Apache-2.0
"""Tests large messages: the largest one passes through each protocol, and none holds a shard for long.

A setup has words that are joined by "-":

  local, kernel, port   One node, or two nodes that are linked by kernel sockets or by a DPDK port.
  fallback              The two nodes disagree on links.per_peer, so the nodes use the gRPC fallback.
  tls                   The links use TLS.
  disk                  The nodes have a data_dir, and the queues are on disk.
  tight                 The budgets of memory have the least values that the configuration check accepts.
  replicated            As disk, but the copies are in memory.
  alone                 max_request_bytes has its default.
  scaled                The limits are 20 MiB, which still exceeds the tight budgets, in place of their maximum.

All clients are at the first node, and all dispatchers are at the last node, so each message crosses the link twice.
"""
import base64
import ctypes
import json
import re

import pytest

from harness import build, large_paths, libringpost, nats_wire
from harness import queue_client as etcd
from harness.certificates import secure_links
from harness.cluster import Cluster
from harness.common import MIB, WAIT_S, skip, wait_until
from harness.large_paths import same
from harness.members import RaftCluster
from harness.ports import free_port

JOB_TIMEOUT = {"Ringpost-Timeout-Ms": 600000}
SETUPS = ["kernel", "port-tls-tight-scaled"]
LONG_SETUPS = ["port-tls-tight", "local-tight", "kernel-tls", "port", "kernel-fallback",
               "local-disk-tight", "kernel-disk-tight", "kernel-tls-disk", "port-disk", "port-tls-disk",
               "port-alone", "kernel-fallback-alone", "kernel-disk-alone", "kernel-replicated-alone"]


def documented_maximum(option):
    page = (build.ROOT / "docs/reference/configuration.md").read_text(encoding="utf-8")
    return int(re.search(rf"^\| `(?:limits\.)?{option}` \|.*? \d+–(\d+) bytes \|", page, re.M)[1])


class Largest:
    """The largest values that docs/reference/configuration.md allows in a setup."""

    def __init__(self, setup):
        # With data_dir, the configuration check lowers the maximum.
        self.request_bytes = 32 * MIB if "disk" in setup else documented_maximum("max_request_bytes")
        if "scaled" in setup:
            self.request_bytes = 20 * MIB
        self.body = large_paths.pattern(min(documented_maximum("message_bytes"), self.request_bytes))
        if "alone" in setup:
            self.request_bytes, self.body = 3 * MIB // 2, large_paths.pattern(documented_maximum("message_bytes"))
        self.storage = "file" if "disk" in setup else "memory"
        # An etcd request also holds the key, and the JSON around a job's data.
        self.etcd_bytes = self.request_bytes - 1024
        self.for_etcd, self.for_base64 = self.body[:self.etcd_bytes], self.body[:self.etcd_bytes // 4 * 3]


def reuse_freed_memory():
    """Makes malloc keep large blocks. Page faults would otherwise take most of this process's time."""
    trim_threshold, mmap_max, arena_max = -1, -4, -8
    for parameter, value in (trim_threshold, 2**31 - 1), (mmap_max, 0), (arena_max, 1):
        ctypes.CDLL(None).mallopt(parameter, value)


def make_cluster(setup, largest, ca):
    size, count = len(largest.body), 1 if "local" in setup else 2
    options = {"max_request_bytes": largest.request_bytes, "limits": {"message_bytes": size}, "stop": {"grace_ms": 100},
               "shards": {"idle": "adaptive", "cpus": "0,1"}, "deliver": {"grpc_fallback": "fallback" in setup}}
    shm, nats = {}, {"tls": False}
    if "tight" in setup:
        messages = 3 if "disk" in setup else 2
        options["limits"] |= {"queue_bytes": size + 128 * 1024, "queue_memory_bytes": messages * size, "replay_bytes": 4096,
                              "client_memory_bytes": 16 * MIB}
        options["deliver"]["window_kib"] = 64
        shm["backlog_bytes"], nats["memory_bytes"] = MIB, 16 * MIB
    if durabilities := setup & {"disk", "replicated"}:
        options |= {"queues": {"policies": [{"match": "*", "durability": durabilities.pop()}]},
                    "election_timeout": 5000, "heartbeat_interval": 100}
        cluster = RaftCluster(count, options, "https" if "tls" in setup else "http")
    else:
        cluster = Cluster(count, config=options, in_memory=True)
    cluster.port = "vhost" if "port" in setup else None
    for n in cluster.nodes:
        n.nats = f"127.0.0.1:{free_port()}"
        n.extra["nats"] = {"listen": n.nats, **nats}
        n.extra["links"] = {"listen": 7400 if cluster.port else n.link_port, "secret_file": cluster.secret,
                            "dead_after_ms": 1000 * WAIT_S}
        if "fallback" in setup:
            n.extra["links"]["per_peer"] = 1 + n.index
        if {"disk", "port"} <= setup:
            n.extra["ports"] = [{"device": cluster.device(n.index), "ipv4": f"10.77.0.{n.index + 1}/24"}]
        if {"disk", "tls"} <= setup:
            n.extra["links"]["tls"], n.extra["tls"] = "on", ca.peer_options()
    if "tls" in setup and "disk" not in setup:
        secure_links(cluster, ca)
    return libringpost.with_sockets(cluster, **shm)


def claim(node, far, queue):
    """Makes `far` the dispatcher of a queue through a consumer that takes nothing, and returns the queue's name."""
    etcd.Consumer(queue, ";prefetch=0").start(far)
    node.wait_dispatcher(queue)
    return queue


def etcd_message(node, far, largest):
    client, consumer = etcd.Client(node), etcd.Consumer(claim(node, far, "etcd")).start(node)
    value = largest.for_etcd
    client.put("/q/etcd/p/k", value)
    kv = consumer.take()
    same(kv.value, value)
    assert client.delete(kv.key) == 1
    assert etcd.status_of(client.put, "/q/etcd/p/k", value + bytes(1025)) == "INVALID_ARGUMENT"


def etcd_key(node, far, largest):
    value, reader = large_paths.pattern(largest.etcd_bytes), etcd.Client(far)
    etcd.Client(node).put("key", value)
    wait_until("the key has reached the other node", lambda: reader.get("key") == value)
    reader.delete("key")


def etcd_job(node, far, largest):
    client, replies = etcd.Client(node), etcd.Consumer("replies").start(node)
    worker = etcd.Consumer(claim(node, far, "etcd-jobs")).start(node)
    data = base64.b64encode(largest.for_base64)
    client.put("/q/etcd-jobs/p/k", b'{"v":1,"ttl_ms":600000,"reply_to":"replies","data_base64":"%s"}' % data)
    job = worker.take()
    same(json.loads(job.value)["data_base64"].encode(), data)
    response = b'{"v":1,"final":true,"data_base64":"%s"}' % data
    client.put(job.key + b"/0", response)
    same(replies.take().value, response)


def shm_message(node, far, largest):
    client = libringpost.Client(node.socket)
    client.subscribe(claim(node, far, "shm"))
    client.put("shm", largest.body)
    message = client.take("MESSAGE")
    same(message.value, largest.body)
    client.ack(message)
    assert client.try_publish("shm", largest.body + b"x") < 0
    client.close()


def shm_job(node, far, largest):
    requester, worker = libringpost.Client(node.socket), libringpost.Client(node.socket)
    worker.subscribe(claim(node, far, "shm-jobs"))
    number = requester.submit("shm-jobs", largest.body)
    job = worker.take("MESSAGE")
    same(job.value, largest.body)
    worker.repeat(lambda: libringpost.api.respond(job.consumer, job.id, largest.body, len(largest.body), True))
    libringpost.api.flush(worker.handle)
    same(requester.take("JOB_DONE", id=number).value, largest.body)
    worker.take("CONFIRMED")
    requester.close()
    worker.close()


def shm_job_for_etcd_worker(node, far, largest):
    """The worker gets the data in base64, which is a third larger than any message."""
    requester, worker = libringpost.Client(node.socket), etcd.Consumer(claim(node, far, "mixed")).start(node)
    number = requester.submit("mixed", largest.body)
    job = worker.take()
    same(base64.b64decode(json.loads(job.value)["data_base64"]), largest.body)
    etcd.Client(node).put(job.key + b"/0", '{"v":1,"final":true,"data":"done"}')
    requester.take("JOB_DONE", id=number, value=b"done")
    requester.close()


def nats_core(node, far, largest):
    """A small message that follows at once must not make the subscriber a slow consumer."""
    publisher, subscriber = nats_wire.Client(node.nats), nats_wire.Client(far.nats)
    assert publisher.infos[0]["max_payload"] == len(largest.body)
    subscriber.subscribe("core", sid="1")
    wait_until("the publisher's node knows the subscription", lambda: has_subscriber(publisher, "core"))
    publisher.send(nats_wire.frame("core", largest.body) + nats_wire.frame("core", b"after"))
    publisher.flush()
    while not (message := subscriber.take("1")).data:
        pass
    same(message.data, largest.body)
    same(subscriber.take("1").data, b"after")


def has_subscriber(client, subject):
    """Sends an empty request, which gets the status 503 at once if nobody subscribes."""
    sid = client.start(subject)
    client.flush()
    return not client.mail[sid]


def nats_stream(node, far, largest):
    client = nats_wire.Client(node.nats)
    claim(node, far, "stream")
    assert "config" in client.add_stream("stream", storage=largest.storage)
    assert "config" in client.add_consumer("stream", ack_wait=600000 * nats_wire.MS)
    client.must("stream.x", largest.body)
    message, = client.fetch("stream")
    same(message.data, largest.body)
    client.ack(message)


def nats_job(node, far, largest):
    requester, worker = nats_wire.Client(node.nats), nats_wire.Client(node.nats)
    worker.send(f"SUB $RP.JOB.{claim(node, far, 'nats-jobs')} workers w\r\n".encode())
    sid = requester.start("$RP.JOB.nats-jobs", largest.body, JOB_TIMEOUT)
    job = worker.take("w")
    same(job.data, largest.body)
    worker.send(nats_wire.frame(job.reply, largest.body))
    reply = requester.take(sid)
    same(reply.headers, b"")
    same(reply.data, largest.body)


def ctl_message(node, far, largest):
    node.run_ctl("publish", claim(node, far, "ctl"), "--command-timeout", f"{WAIT_S}s", endpoints=node.client,
                 input=largest.for_etcd, text=False)
    same(node.run_ctl("consume", "ctl", "-n", "1", endpoints=node.client, text=False).stdout, largest.for_etcd + b"\n")


# Each setup needs up to 3 GiB of memory.
@pytest.mark.repetition(keep=["port-tls-tight-scaled"])
@pytest.mark.xdist_group("memory")
@pytest.mark.parametrize("words", [*SETUPS, *(pytest.param(words, marks=pytest.mark.long) for words in LONG_SETUPS)])
def test_largest_message(enter, ca, words):
    reuse_freed_memory()
    setup = set(words.split("-"))
    largest = Largest(setup)
    cluster = enter(make_cluster(setup, largest, ca))
    node, far = cluster.nodes[0], cluster.nodes[-1]
    for n in cluster.nodes:
        wait_until(f"node {n.index} is ready", n.ready)
        if not setup & {"local", "fallback"}:
            n.wait_stat("link_bundles_up", 1)
    queue_steps = [etcd_message, shm_message, nats_stream, shm_job, nats_job]
    # These steps differ from the others only at the client's node, where the budgets matter but the links do not.
    if "tight" in setup:
        queue_steps += [etcd_job, shm_job_for_etcd_worker, ctl_message]
    for step in *queue_steps, nats_core:
        step(node, far, largest)
    # A key must reach the peer within 10 s. With the control plane's TLS, that depends on the speed of the machine.
    if "tls" not in setup:
        etcd_key(node, far, largest)

    # The intended path has carried a message of each queue.
    used, unused = ("fallback", "link") if "fallback" in setup else ("link", "fallback")
    least = len(queue_steps) * len(largest.for_base64)
    if node is not far:
        assert node.stat(f"stream_{used}_sent_bytes") > least and node.stat(f"stream_{unused}_sent_bytes") == 0
    if "port" in setup:
        assert node.stat("port_tx_bytes") > least


@pytest.mark.repetition
@pytest.mark.unsanitized
def test_large_pauses():
    """On no path does a shard copy more in one loop iteration than a link's window, a client's ring and a socket take."""
    if build.is_sanitized():
        skip("the sanitizers replace memcpy(), which the test counts")
    library = build.built("test/integration/limits/libcounted_copies.so")
    copied = {name: copied_bytes for name, _, copied_bytes in large_paths.measure(library, 12 * MIB)}
    assert all(0 < copied_bytes <= 2 * MIB for copied_bytes in copied.values()), copied
