# SPDX-License-Identifier: Apache-2.0
"""Tests a node of a cluster under every kind of unauthenticated flood at once.

The test fails if the node's RSS grows by more than limits.client_memory_bytes, if the node and its peer lose each
other, or if any call of a logged-in client fails. The floods come from the client's own address and from others.
On shm.socket, a stranger floods the handshake, and a tenant corrupts its rings. Strangers and a tenant also flood the
NATS listener, whose nats.memory_bytes adds to the limit.
"""
import contextlib
import itertools
import multiprocessing
import random
import threading
import time

import pytest

from harness import build, http2, libringpost, nats_wire, shm_wire
from harness.common import MIB, b64, wait_until
from harness.protobuf import field, fields
from harness.users import PASSWORD, AuthCluster, User, Watch, nats_login
from integration.limits import attacks, nats_attacks
from integration.limits.attacks import connect, send

BUDGET = 128 * MIB
NATS_BUDGET = 32 * MIB
CONNECTIONS = 500
STORED_MAX = 10000


def repeat(attack, port, source, keep):
    """Runs an attack on one connection after another, and keeps the last `keep` of them open."""
    held = []
    while True:
        try:
            sock = connect(port, source)
        except OSError:
            continue
        held = [*held[-keep:], send(sock, attack({}), 64 * MIB, stall_s=0.5)]
        time.sleep(0.001)


def flood_handshakes(path):
    """Opens connections that stay silent, send noise or try a wrong password."""
    held, rng = [], random.Random(1)
    while True:
        with contextlib.suppress(OSError):
            held = [*held[-24:], shm_wire.dial(path)]
            held[-1].send(rng.choice((b"", rng.randbytes(9000), shm_wire.hello("root", "wrong"))))
        time.sleep(0.002)


def flood_rings(path):
    """Logs in, writes random bytes into the rings, and never reads."""
    rng = random.Random(2)
    while True:
        with contextlib.suppress(OSError), contextlib.closing(shm_wire.Raw(path, "tenant", PASSWORD)) as raw:
            shm_wire.scribble(raw, rng)
        time.sleep(0.01)


def flood(node):
    """Runs all floods until the process is killed."""
    port, nats_port = node.port, int(node.nats.split(":")[1])
    frames = [lambda headers, kind=kind: itertools.chain([attacks.HTTP2], kind()) for kind in http2.FLOODS]
    jobs = [(attack, port, source, 8) for i, attack in enumerate(attacks.MEMORY + attacks.WORK + frames)
            for source in ("127.0.0.1", f"127.0.1.{i + 1}")]
    jobs += [(attacks.idle, port, source, CONNECTIONS) for source in ("127.0.0.1", "127.0.2.1")]
    jobs += [(lambda headers: [], node.link_port, "127.0.2.2", 500)]
    jobs += [(nats_attacks.silent, nats_port, "127.0.4.1", 600)]
    jobs += [(attack, nats_port, "127.0.4.2", 8) for attack in nats_attacks.STRANGERS]
    jobs += [(attack, nats_port, "127.0.4.3", 8) for attack in nats_attacks.TENANTS]
    floods = [(repeat, job) for job in jobs] + [(f, [node.socket]) for f in (flood_handshakes, flood_rings)]
    # Running floods would delay the start of the other threads.
    barrier = threading.Barrier(len(floods))

    def run(function, arguments):
        barrier.wait()
        function(*arguments)

    threads = [threading.Thread(target=run, args=entry) for entry in floods]
    for t in threads:
        t.start()
    for t in threads:
        t.join()


class Bystander:
    """Root's clients of every protocol, all of whose calls must succeed."""

    def __init__(self, node, peer):
        self.node, self.root, self.at_peer = node, User(node, "root"), User(peer, "root")
        self.root.call(attacks.PUT, field(1, b"large") + field(2, bytes(MIB)))
        self.watch = Watch(self.root, "steady")
        self.local = libringpost.Client(node.socket, user="root", password=PASSWORD)
        self.local.subscribe("steady")
        self.nats = nats_login(node, "root")
        self.nats.add_queue("steady-nats")

    def use_open_connections(self, value):
        self.root.call(attacks.PUT, field(1, b"steady") + field(2, value))
        assert self.watch.value() == value
        assert len(fields(self.root.unary(http2.RANGE, field(1, b"large"))[2])[5]) == MIB
        lease = self.root.unary("/etcdserverpb.Lease/LeaseGrant", field(1, 600))[2]
        self.root.call("/etcdserverpb.Lease/LeaseRevoke", field(1, lease))
        self.local.put("steady", value)
        self.local.ack(self.local.take("MESSAGE", value=value.encode()))
        nats_wire.exchange(self.nats, self.nats, "steady-nats", [64])

    def use_new_connections(self, value):
        """A new connection is anonymous until its first request."""
        assert not User(self.node, "root", source="127.0.3.1").get("steady").error
        nats_wire.Client(self.node.nats, source="127.0.3.1", **{"user": "root", "pass": PASSWORD}).close()
        assert self.node.stat("grpc_client_memory_bytes") <= BUDGET
        wait_until("the peer has the last value", lambda: self.at_peer.get("steady")["kvs"][0]["value"] == b64(value))


def floods_have_arrived(node):
    stats = node.stats()
    return stats["grpc_conns_evicted_memory"] > 0 and stats["shm_refused"] > 0 and stats["nats_protocol_errors"] > 0


# The shorter time still exceeds the 10 s after which the node closes silent connections.
@pytest.mark.parametrize("seconds", [11, pytest.param(60, marks=pytest.mark.long)])
def test_floods(start, seconds):
    attacks.allow_many_sockets()
    c = AuthCluster(2, limits={"client_memory_bytes": BUDGET, "connections": CONNECTIONS}, in_memory=True)
    node, peer = start(nats_wire.with_listeners(libringpost.with_sockets(c), f"memory_bytes: {NATS_BUDGET}")).nodes
    bystander = Bystander(node, peer)
    bystander.root.add_user("tenant", readwrite=["/q/hostile"])
    # Stored messages count against limits.queue_memory_bytes, and their number would depend on the machine's speed.
    assert "config" in bystander.nats.add_stream(nats_attacks.STREAM, max_msgs=STORED_MAX, discard="old")
    assert "config" in bystander.nats.add_consumer(nats_attacks.STREAM)
    for n in c.nodes:
        n.wait_stat("link_bundles_up", 1)
        assert "[repl]" in n.log_text() and "[link]" in n.log_text()
    offsets = [len(n.log_text()) for n in c.nodes]
    before = attacks.reset_peak(node)

    attacker = multiprocessing.get_context("fork").Process(target=flood, args=(node,))
    attacker.start()
    end = time.monotonic() + seconds
    for i in range(10000):
        bystander.use_open_connections(str(i))
        if i % 5 == 0:
            bystander.use_new_connections(str(i))
        if time.monotonic() > end and floods_have_arrived(node):
            break
        time.sleep(0.02)
    assert attacker.is_alive() and floods_have_arrived(node)
    attacker.kill()

    assert attacks.memory(node, "VmHWM") - before <= BUDGET + NATS_BUDGET or build.is_sanitized()
    for n, offset in zip(c.nodes, offsets):
        # Replication and the links log every change of a peer's state. The links also name the source of the flood.
        lines = [line for line in n.log_text()[offset:].splitlines()
                 if "many handshakes fail" not in line and "failed link handshakes were not logged" not in line]
        assert not [line for line in lines if "[repl]" in line or ("[link]" in line and "refused" not in line)]
        assert n.stat("repl_peers_online") == n.stat("link_bundles_up") == 1
