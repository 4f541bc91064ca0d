#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Passes the largest message that docs/reference/configuration.md allows through each protocol.

usage: largest_message.py BINARIES SETUP

SETUP has words that are joined by "-":

  local, kernel, port   One node, or two nodes that are linked by kernel sockets or by a DPDK port.
  fallback              The two nodes disagree on links.per_peer, so the nodes use the gRPC fallback.
  tls                   The links use TLS.
  disk                  The nodes have a data_dir, and the queues are on disk.
  tight                 The budgets of memory have the least values that the configuration check accepts.

All clients are at the first node, and all dispatchers are at the last node, so each message crosses the link twice.
"""
import base64
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "harness"))
import libringpost
import nats_wire
import peer_certificates
import queue_client as etcd
from cluster import Cluster, need, wait_until
from members import RaftCluster
from ports import free_port

BINARIES, SETUP = sys.argv[1], set(sys.argv[2].split("-"))
MIB = 1 << 20
WAIT_S = 60
JOB_TIMEOUT = {"Ringpost-Timeout-Ms": 600000}


def documented_maximum(option):
    page = (HERE.parents[2] / "docs/reference/configuration.md").read_text(encoding="utf-8")
    return int(re.search(rf"^\| `{option}` \|.*? from \d+ to (\d+) \|", page, re.M)[1])


# With data_dir, the configuration check lowers the maximum.
REQUEST_BYTES = 32 * MIB if "disk" in SETUP else documented_maximum("max_request_bytes")
SIZE = min(documented_maximum("message_bytes"), REQUEST_BYTES)
# An etcd request also holds the key, and the JSON around a job's data.
ETCD_BYTES = REQUEST_BYTES - 1024
# The period is odd, so a piece that lands at a wrong offset changes the content.
BODY = (os.urandom(MIB + 1) * (REQUEST_BYTES // MIB))[:REQUEST_BYTES]
LARGEST = BODY[:SIZE]


def same(received, sent):
    """Compares two values. A failed `assert` with the values in its text would print megabytes."""
    assert received == sent, f"sent {len(sent)} bytes, but received {len(received)} bytes: {received[:200]}"


def make_cluster():
    options = {"max_request_bytes": REQUEST_BYTES, "limits": {"message_bytes": SIZE}, "shm": {}, "nats": {},
               "shards": {"idle": "adaptive", "cpus": "0,1"}, "deliver": {"grpc_fallback": "fallback" in SETUP},
               "stop": {"grace_ms": 100}}
    if "tight" in SETUP:
        options["limits"] |= {"queue_bytes": SIZE + 128 * 1024, "queue_memory_bytes": 2 * SIZE, "replay_bytes": 4096,
                              "client_memory_bytes": 16 * MIB}
        options |= {"shm": {"backlog_bytes": MIB}, "nats": {"memory_bytes": 16 * MIB}}
        options["deliver"]["window_kib"] = 64
    count = 1 if "local" in SETUP else 2
    if "disk" in SETUP:
        cluster = RaftCluster(BINARIES, count, {"queues": {"policies": [{"match": "*", "durability": "disk"}]},
                                                "election_timeout": 1000, "heartbeat_interval": 100},
                              "https" if "tls" in SETUP else "http")
    else:
        cluster = Cluster(BINARIES, count)
    cluster.port = "vhost" if "port" in SETUP else None
    for n in cluster.nodes:
        n.socket, n.nats = os.path.join(n.dir, "client.sock"), f"127.0.0.1:{free_port()}"
        own = options | {"shm": {**options["shm"], "socket": n.socket}, "nats": {**options["nats"], "listen": n.nats, "tls": False}}
        n.extra |= own if "disk" in SETUP else {name: json.dumps(value) for name, value in own.items()}
        n.extra["links"] = {"listen": 7400 if cluster.port else n.link_port, "secret_file": cluster.secret,
                            "dead_after_ms": 1000 * WAIT_S}
        if "fallback" in SETUP:
            n.extra["links"]["per_peer"] = 1 + n.index
        if "disk" in SETUP and cluster.port:
            n.extra["ports"] = [{"device": cluster.device(n.index), "ipv4": f"10.77.0.{n.index + 1}/24"}]
    if "tls" in SETUP:
        secure(cluster)
    return cluster


def secure(cluster):
    need("openssl")
    peer_certificates.make_certificates(cluster.dir)
    if "disk" not in SETUP:
        peer_certificates.secure_links(cluster, cluster.dir)
        return
    for n in cluster.nodes:
        n.extra["links"]["tls"] = "on"
        n.extra["tls"] = {f"peer_{option}_file": os.path.join(cluster.dir, name)
                          for option, name in (("cert", "node.pem"), ("key", "node.key"), ("ca", "ca.pem"))}


def claim(node, far, queue):
    """Makes `far` the dispatcher of a queue through a consumer that takes nothing, and returns the queue's name."""
    etcd.Consumer(queue, ";prefetch=0").start(far)
    node.wait_dispatcher(queue, WAIT_S)
    return queue


def etcd_message(node, far):
    client, consumer = etcd.Client(node), etcd.Consumer(claim(node, far, "etcd")).start(node)
    value = LARGEST[:ETCD_BYTES]
    client.put("/q/etcd/p/k", value)
    kv = consumer.take()
    same(kv.value, value)
    assert client.delete(kv.key) == 1
    assert etcd.status_of(client.put, "/q/etcd/p/k", LARGEST + b"x") == "INVALID_ARGUMENT"


def etcd_key(node, far):
    value, reader = BODY[:ETCD_BYTES], etcd.Client(far)
    etcd.Client(node).put("key", value)
    wait_until("the key has reached the other node", WAIT_S, lambda: reader.get("key") == value)
    reader.delete("key")


def etcd_job(node, far):
    client, replies = etcd.Client(node), etcd.Consumer("replies").start(node)
    worker = etcd.Consumer(claim(node, far, "etcd-jobs")).start(node)
    data = base64.b64encode(LARGEST[:ETCD_BYTES // 4 * 3])
    client.put("/q/etcd-jobs/p/k", b'{"v":1,"ttl_ms":600000,"reply_to":"replies","data_base64":"%s"}' % data)
    job = worker.take()
    same(json.loads(job.value)["data_base64"].encode(), data)
    response = b'{"v":1,"final":true,"data_base64":"%s"}' % data
    client.put(job.key + b"/0", response)
    same(replies.take().value, response)


def shm_message(node, far):
    client = libringpost.Client(node.socket)
    client.subscribe(claim(node, far, "shm"))
    client.put("shm", LARGEST)
    message = client.take("MESSAGE")
    same(message.value, LARGEST)
    client.ack(message)
    assert client.try_publish("shm", LARGEST + b"x") < 0
    client.close()


def shm_job(node, far):
    requester, worker = libringpost.Client(node.socket), libringpost.Client(node.socket)
    worker.subscribe(claim(node, far, "shm-jobs"))
    number = requester.submit("shm-jobs", LARGEST)
    job = worker.take("MESSAGE")
    same(job.value, LARGEST)
    worker.repeat(lambda: libringpost.api.respond(job.consumer, job.id, LARGEST, SIZE, True))
    libringpost.api.flush(worker.handle)
    same(requester.take("JOB_DONE", id=number).value, LARGEST)
    worker.take("CONFIRMED")
    requester.close()
    worker.close()


def shm_job_for_etcd_worker(node, far):
    """The worker gets the data in base64, which is a third larger than any message."""
    requester, worker = libringpost.Client(node.socket), etcd.Consumer(claim(node, far, "mixed")).start(node)
    number = requester.submit("mixed", LARGEST)
    job = worker.take()
    same(base64.b64decode(json.loads(job.value)["data_base64"]), LARGEST)
    etcd.Client(node).put(job.key + b"/0", '{"v":1,"final":true,"data":"done"}')
    requester.take("JOB_DONE", id=number, value=b"done")
    requester.close()


def nats_core(node, far):
    """A small message that follows at once must not make the subscriber a slow consumer."""
    publisher, subscriber = nats_wire.Client(node.nats), nats_wire.Client(far.nats)
    assert publisher.infos[0]["max_payload"] == SIZE
    subscriber.send(b"SUB core 1\r\n")
    subscriber.flush()
    wait_until("the publisher's node knows the subscription", WAIT_S, lambda: has_subscriber(publisher, "core"))
    publisher.send(nats_wire.frame("core", LARGEST) + nats_wire.frame("core", b"after"))
    publisher.flush()
    while not (message := subscriber.take("1")).data:
        pass
    same(message.data, LARGEST)
    same(subscriber.take("1").data, b"after")


def has_subscriber(client, subject):
    """Sends an empty request, which gets the status 503 at once if nobody subscribes."""
    sid = client.start(subject)
    client.flush()
    return not client.mail[sid]


def nats_stream(node, far):
    client = nats_wire.Client(node.nats)
    claim(node, far, "stream")
    client.must("$JS.API.STREAM.CREATE.stream", {"name": "stream", "subjects": ["stream.>"], "retention": "workqueue",
                                                 "storage": "file" if "disk" in SETUP else "memory"})
    assert "config" in client.add_consumer("stream", ack_wait=600000 * nats_wire.MS)
    client.must("stream.x", LARGEST)
    message, = client.fetch("stream")
    same(message.data, LARGEST)
    client.ack(message)


def nats_job(node, far):
    requester, worker = nats_wire.Client(node.nats), nats_wire.Client(node.nats)
    worker.send(f"SUB $RP.JOB.{claim(node, far, 'nats-jobs')} workers w\r\n".encode())
    sid = requester.start("$RP.JOB.nats-jobs", LARGEST, JOB_TIMEOUT)
    job = worker.take("w")
    same(job.data, LARGEST)
    worker.send(nats_wire.frame(job.reply, LARGEST))
    reply = requester.take(sid)
    same(reply.headers, b"")
    same(reply.data, LARGEST)


def ctl_message(node, far):
    command = [os.path.join(BINARIES, "ringpostctl", "ringpostctl"), "--endpoints", node.client]
    value = LARGEST[:ETCD_BYTES]
    subprocess.run([*command, "publish", claim(node, far, "ctl"), "--command-timeout", f"{WAIT_S}s"], input=value, check=True)
    same(subprocess.check_output([*command, "consume", "ctl", "-n", "1"], timeout=WAIT_S), value + b"\n")


def check_path(node, queue_count):
    """Checks that the intended path has carried a message of each queue."""
    seen = node.stats()
    used, unused = ("fallback", "link") if "fallback" in SETUP else ("link", "fallback")
    least = queue_count * min(SIZE, ETCD_BYTES // 4 * 3)
    sent = {path: seen[f"stream_{path}_sent_bytes"] for path in (used, unused)}
    assert sent[used] > least and sent[unused] == 0, (sent, least)
    assert "port" not in SETUP or seen["port_tx_bytes"] > least, (seen["port_tx_bytes"], least)


def main():
    queue_steps = [etcd_message, shm_message, nats_stream, etcd_job, shm_job, shm_job_for_etcd_worker, nats_job, ctl_message]
    # A key must reach the peer within 10 s. With the control plane's TLS, that depends on the speed of the machine.
    steps = [*queue_steps, nats_core, *([] if "tls" in SETUP else [etcd_key])]
    with make_cluster() as cluster:
        node, far = cluster.nodes[0], cluster.nodes[-1]
        for n in cluster.nodes:
            wait_until(f"node {n.index} is ready", WAIT_S, n.ready)
        if node is not far and "fallback" not in SETUP:
            wait_until("the link is up", WAIT_S, lambda: all(n.stats()["link_bundles_up"] for n in cluster.nodes))
        for step in steps:
            began = time.monotonic()
            step(node, far)
            print(f"{step.__name__}: {time.monotonic() - began:.1f} s", flush=True)
        if node is not far:
            check_path(node, len(queue_steps))


main()
