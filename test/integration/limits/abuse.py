#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests a node of a cluster under every kind of unauthenticated flood at once.

usage: abuse.py BINARIES [SECONDS]

The test fails if the node's RSS grows by more than limits.client_memory_bytes, if the node and its peer lose each
other, or if any call of a logged-in client fails. The floods come from the client's own address and from others.
On shm.socket, a stranger floods the handshake, and a tenant corrupts its rings. Strangers and a tenant also flood the
NATS listener, whose nats.memory_bytes adds to the limit.
"""
import contextlib
import itertools
import os
import random
import resource
import subprocess
import sys
import threading
import time

sys.path[:0] = [os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", f) for f in ("harness", "etcd", "shm")]
import attacks
import floods
import nats_attacks
import nats_wire
from attacks import MIB, PASSWORD, WAIT_S, b64, connect, login, must, send
from cluster import Cluster, wait_until

import hostile
import libringpost

import grpc
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc

BUDGET = 128 * MIB
NATS_BUDGET = 32 * MIB
CONNECTIONS = 500
CALL_S = 20
STORED_MAX = 10000


def repeat(attack, port, source, keep, end):
    """Runs an attack on one connection after another, and keeps the last `keep` of them open."""
    held = []
    while time.monotonic() < end:
        try:
            sock = connect(port, source)
        except OSError:
            continue
        chunks = itertools.takewhile(lambda _: time.monotonic() < end, attack({}))
        held = [*held[-keep:], send(sock, chunks, 64 * MIB, stall_s=0.5)]
        time.sleep(0.001)


def flood_handshakes(path, end):
    """Opens connections that stay silent, send noise or try a wrong password."""
    held, rng = [], random.Random(1)
    while time.monotonic() < end:
        with contextlib.suppress(OSError):
            held = [*held[-24:], hostile.dial(path)]
            held[-1].send(rng.choice((b"", rng.randbytes(9000), hostile.hello("root", "wrong"))))
        time.sleep(0.002)


def flood_rings(path, end):
    """Logs in, writes random bytes into the rings, and never reads."""
    rng = random.Random(2)
    while time.monotonic() < end:
        with contextlib.suppress(OSError), contextlib.closing(hostile.Raw(path, "tenant", PASSWORD)) as raw:
            hostile.scribble(raw, rng)
        time.sleep(0.01)


def flood(port, link_port, nats_port, socket_path, seconds):
    end = time.monotonic() + seconds
    frames = [lambda headers, kind=kind: itertools.chain([attacks.HTTP2], kind()) for kind in floods.FLOODS]
    jobs = [(attack, port, source, 8) for i, attack in enumerate(attacks.MEMORY + attacks.WORK + frames)
            for source in ("127.0.0.1", f"127.0.1.{i + 1}")]
    jobs += [(attacks.idle, port, source, CONNECTIONS) for source in ("127.0.0.1", "127.0.2.1")]
    jobs += [(lambda headers: [], link_port, "127.0.2.2", 500)]
    jobs += [(nats_attacks.silent, nats_port, "127.0.4.1", 600)]
    jobs += [(attack, nats_port, "127.0.4.2", 8) for attack in nats_attacks.STRANGERS]
    jobs += [(attack, nats_port, "127.0.4.3", 8) for attack in nats_attacks.TENANTS]
    threads = [threading.Thread(target=repeat, args=(*job, end)) for job in jobs]
    threads += [threading.Thread(target=f, args=(socket_path, end)) for f in (flood_handshakes, flood_rings)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()


def use(node, peer, token, peer_token, attacker):
    """Uses keys, a watch, a lease, the gateway, the admin socket, libringpost and NATS until the attacker ends.

    Returns the put times.
    """
    options = {"timeout": CALL_S, "metadata": [("token", token)]}
    took = []
    with grpc.insecure_channel(node.client) as channel:
        kv, leases = rpc_pb2_grpc.KVStub(channel), rpc_pb2_grpc.LeaseStub(channel)
        create = rpc_pb2.WatchRequest(create_request=rpc_pb2.WatchCreateRequest(key=b"steady"))
        watch = rpc_pb2_grpc.WatchStub(channel).Watch(iter([create]), metadata=options["metadata"])
        assert next(watch).created
        local = libringpost.Client(node.socket, user="root", password=PASSWORD)
        local.subscribe("steady")
        remote = nats_wire.Client(node.nats, **{"user": "root", "pass": PASSWORD})
        remote.add_queue("steady-nats")
        # Stored messages count against limits.queue_memory_bytes, and their number would depend on the machine's speed.
        assert "config" in remote.add_stream(nats_attacks.STREAM, max_msgs=STORED_MAX, discard="old")
        assert "config" in remote.add_consumer(nats_attacks.STREAM)
        process = attacker()
        try:
            while process.poll() is None:
                value = b"%d" % len(took)
                start = time.monotonic()
                kv.Put(rpc_pb2.PutRequest(key=b"steady", value=value), **options)
                took.append(time.monotonic() - start)
                assert next(watch).events[0].kv.value == value
                assert len(kv.Range(rpc_pb2.RangeRequest(key=b"large"), **options).kvs[0].value) == MIB
                lease = leases.LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=60), **options).ID
                leases.LeaseRevoke(rpc_pb2.LeaseRevokeRequest(ID=lease), **options)
                local.put("steady", value)
                local.ack(local.take("MESSAGE", value=value))
                nats_wire.exchange(remote, remote, "steady-nats", [64])
                if len(took) % 10 == 1:
                    # These calls open new connections, which are anonymous until their first request.
                    must(node, "kv/range", {"key": b64("steady")}, token, source="127.0.3.1")
                    login(node, "root", source="127.0.3.1")
                    nats_wire.Client(node.nats, source="127.0.3.1", **{"user": "root", "pass": PASSWORD}).close()
                    assert node.stats("ringpost_grpc_")["grpc_client_memory_bytes"] <= BUDGET
                    wait_until("the peer has the last value", WAIT_S, lambda value=value: must(
                        peer, "kv/range", {"key": b64("steady")}, peer_token)["kvs"][0]["value"] == b64(value))
                time.sleep(0.02)
        finally:
            process.kill()
        assert process.wait() == 0, "the attacker failed"
    return sorted(took)


def main(binaries, seconds):
    cluster = Cluster(binaries, config={"limits": f"{{client_memory_bytes: {BUDGET}, connections: {CONNECTIONS}}}"})
    password_file = os.path.join(cluster.dir, "password")
    with open(os.open(password_file, os.O_CREAT | os.O_WRONLY, 0o600), "w", encoding="ascii") as f:
        f.write(PASSWORD)
    for n in cluster.nodes:
        n.extra["auth"] = f"{{required: true, root_password_file: {password_file}}}"
        n.socket = os.path.join(n.dir, "client.sock")
        n.extra["shm"] = f"{{socket: {n.socket}}}"
    with nats_wire.with_listeners(cluster, f"memory_bytes: {NATS_BUDGET}"):
        node, peer = cluster.nodes
        for n in cluster.nodes:
            wait_until(f"node {n.index} has joined its peer", WAIT_S, lambda n=n: (
                n.stats()["repl_peers_online"] == n.stats()["link_bundles_up"] == 1 and "ready:" in n.log_text()))
        token, peer_token = login(node, "root"), login(peer, "root")
        must(node, "kv/put", {"key": b64("large"), "value": b64(bytes(MIB))}, token)
        must(node, "auth/user/add", {"name": "tenant", "password": PASSWORD}, token)
        must(node, "auth/role/add", {"name": "tenant"}, token)
        must(node, "auth/role/grant", {"name": "tenant", "perm": {
            "permType": "READWRITE", "key": b64("/q/hostile-"), "range_end": b64("/q/hostile0")}}, token)
        must(node, "auth/user/grant", {"user": "tenant", "role": "tenant"}, token)
        assert all("[repl]" in n.log_text() and "[link]" in n.log_text() for n in cluster.nodes)
        logs = [len(n.log_text()) for n in cluster.nodes]
        start = attacks.reset_peak(node)
        took = use(node, peer, token, peer_token, lambda: subprocess.Popen(
            [sys.executable, __file__, "--flood", str(node.port), str(node.link_port), node.nats.split(":")[1], node.socket,
             str(seconds)]))
        grown, stats = attacks.memory(node, "VmHWM") - start, node.stats()
        print(f"{len(took)} rounds; put median {took[len(took) // 2] * 1e3:.0f} ms, worst {took[-1] * 1e3:.0f} ms; "
              f"RSS grew by {grown / MIB:.0f} of {(BUDGET + NATS_BUDGET) // MIB} MiB; {stats['grpc_received_bytes'] / MIB:.0f} MiB read on "
              f"{stats['grpc_conns_accepted']} connections, of which {stats['grpc_conns_evicted_memory']} were evicted "
              f"for memory and {stats['grpc_conns_evicted_limit']} for the connection limit; "
              f"{stats['nats_publishes']} NATS publishes, {stats['queue_messages']} stored messages")
        assert stats["grpc_conns_evicted_memory"] > 0, "the floods never reached the budget"
        assert stats["shm_refused"] > 0, "the floods never reached shm.socket"
        assert stats["nats_protocol_errors"] > 0, "the floods never reached the NATS listener"
        assert grown <= BUDGET + NATS_BUDGET or attacks.has_sanitizer(binaries), (
            f"RSS grew by {grown / MIB:.0f} MiB, with {stats['queue_messages']} stored messages")
        for n, offset in zip(cluster.nodes, logs):
            # Replication and the links log every change of a peer's state.
            news = [line for line in n.log_text()[offset:].splitlines()
                    if "[repl]" in line or ("[link]" in line and "refused" not in line)]
            assert not news, f"node {n.index} lost its peer: {news[:5]}"
            assert n.stats()["repl_peers_online"] == n.stats()["link_bundles_up"] == 1


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    if sys.argv[1] == "--flood":
        flood(int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4]), sys.argv[5], float(sys.argv[6]))
    else:
        main(sys.argv[1], float(sys.argv[2]) if len(sys.argv) > 2 else 60)
