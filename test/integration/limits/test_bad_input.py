# SPDX-License-Identifier: Apache-2.0
"""Tests that invalid requests get the right status, and that random bytes close only their own connection."""
import contextlib
import os
import random
import socket
import uuid

import grpc
import pytest

from harness.cluster import Cluster
from harness.common import WAIT_S, need, run, wait_until
from harness.http2 import PREFACE
from harness.namespaces import ip
from harness.queue_client import Client, Consumer

MESSAGE_BYTES = 65536
PORT_ADDRESS = "10.78.0.1"
# The buffers that may stay in use: a virtual port's transmit ring and a few preallocated headers. A leak of one buffer
# per connection would exceed this number.
HELD = 256 + 16


def refusal(call, *args):
    """Returns the status and the text with which a gRPC call fails."""
    with pytest.raises(grpc.RpcError) as failure:
        call(*args)
    return f"{failure.value.code().name}: {failure.value.details()}"


def send_invalid_requests(kv):
    for key, size, text in [
        ("/q/jobs/producer/a/b", 0, "too many segments"),
        (f"/q/jobs/consumer/{uuid.uuid4()}/1/a/b", 0, "too many segments"),
        ("/q/jobs/consumer/me", 0, "not a uuid"),
        ("/q/jobs/producer/", 0, "message key is empty"),
        ("/q/jobs/producer/big", MESSAGE_BYTES + 1, "etcdserver: request is too large"),
        ("ordinary", 1572864 + 1, "etcdserver: request is too large"),
    ]:
        error = refusal(kv.put, key, bytes(size))
        assert error.startswith("INVALID_ARGUMENT") and text in error
    # An ordinary key is bounded by max_request_bytes (1.5 MiB by default), not by limits.message_bytes.
    kv.put("ordinary", bytes(MESSAGE_BYTES + 1))
    for i in range(2):
        kv.put(f"/q/full/producer/{i}", "x")
    error = refusal(kv.put, "/q/full/producer/2", "x")
    assert error.startswith("RESOURCE_EXHAUSTED") and "full" in error and "limits.queue_depth" in error
    kv.put("/q/other/producer/1", "x")
    error = refusal(kv.channel.unary_unary("/etcdserverpb.KV/Put"), b"\xff" * 20)
    assert error.startswith("INTERNAL") and "unmarshal" in error
    assert refusal(kv.channel.unary_unary("/etcdserverpb.KV/NoSuch"), b"").startswith("UNIMPLEMENTED")


@pytest.fixture
def rng():
    return random.Random(int(os.environ.get("RP_SEED", 1)))


@contextlib.contextmanager
def noise(rng, port, first=b"", host="127.0.0.1"):
    """Sends random bytes on a new connection. After the block, the node must close the connection."""
    with socket.create_connection((host, port), timeout=WAIT_S) as s:
        with contextlib.suppress(ConnectionError):
            s.sendall(first + rng.randbytes(rng.choice([100, 1000, 20000])))
        yield
        with contextlib.suppress(ConnectionError):
            while s.recv(65536):
                pass


@pytest.mark.core
@pytest.mark.cluster(config={"limits": {"queue_depth": 2, "message_bytes": MESSAGE_BYTES}})
def test_kernel_ports(cluster, rng):
    node = cluster.nodes[0]
    kv = Client(node)
    send_invalid_requests(kv)
    link_ups = [n.log_text().count(" up: node ") for n in cluster.nodes]
    revision = node.revision()
    for _ in range(40):
        # The first byte is not a letter, because the server would wait for the rest of an HTTP/1 request.
        for port, first in (node.port, b"\xff"), (node.port, PREFACE), (node.link_port, b""):
            with noise(rng, port, first):
                kv.put("steady")
    with socket.create_connection(("127.0.0.1", node.port)) as s:
        s.sendall(PREFACE[:10])
    assert node.revision() >= revision + 120
    for n in cluster.nodes:
        assert n.stat("link_bundles_up") == n.stat("repl_peers_online") == 1
    assert [n.log_text().count(" up: node ") for n in cluster.nodes] == link_ups
    assert node.stat("link_handshakes_refused") >= 40


def test_own_tcp_stack(netns, start, rng):
    """The kernel sends noise through an af_packet port of node A, whose vhost port carries messages to node B."""
    need("ethtool")
    ip("link", "add", "kernel", "up", "type", "veth", "peer", "name", "dpdk")
    ip("link", "set", "dpdk", "up")
    ip("addr", "add", "10.78.0.9/24", "dev", "kernel")
    run("ethtool", "-K", "kernel", "tx", "off")
    c = Cluster(in_memory=True)
    a, b = c.nodes
    a.extra["ports"] = [{"device": f"net_vhost0,iface={c.dir}/port.sock", "ipv4": "10.77.0.1/24"},
                        {"device": "net_af_packet0,iface=dpdk", "ipv4": f"{PORT_ADDRESS}/24"}]
    b.extra["ports"] = [{"device": f"net_virtio_user0,path={c.dir}/port.sock", "ipv4": "10.77.0.2/24"}]
    start(c)
    before = a.stats()
    at_a, at_b, consumer = Client(a), Client(b), Consumer("noise").start(b)
    a.wait_dispatcher("noise")
    for i in range(400):
        with noise(rng, a.link_port, host=PORT_ADDRESS):
            at_a.put("steady")
            if i % 10 == 0:
                at_a.put(f"/q/noise/producer/m{i}", f"value-{i}")
                message = consumer.take()
                assert message.value == b"value-%d" % i and at_b.delete(message.key) == 1
    grown = {name: a.stat(name) - before[name] for name in ("link_handshakes_refused", "link_downs", "link_ups")}
    assert grown == {"link_handshakes_refused": 400, "link_downs": 0, "link_ups": 0}
    a.wait_stat("tcp_connections", before["tcp_connections"])
    wait_until("all buffers are released", lambda: a.stat("pool_free") >= before["pool_free"] - HELD)
