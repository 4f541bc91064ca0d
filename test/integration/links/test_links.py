# SPDX-License-Identifier: Apache-2.0
"""Tests bundles of k parallel links (links.per_peer) between two nodes with four shards each.

The port is memif, vhost or None, which selects kernel sockets.
"""
import itertools
import os
import shutil

import pytest

from harness.certificates import Authority, secure_links
from harness.cluster import Cluster
from harness.common import MIB, wait_until, write_private
from harness.nats_wire import THREE_SHARDS, with_listeners
from harness.queue_client import Client, Consumer
from harness.wiring import exchange_on_link

SHARDS = 4
QUEUES, MESSAGES = 12, 10
PORTS = ("vhost", "memif", None)


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


def make_cluster(port, k=2):
    # The rings of a memif port with four links need more memory than a test's node has by default.
    return Cluster(port=port, config={"shards": '{idle: adaptive, cpus: "0,1,0,1"}', "links": {"per_peer": k},
                                      "dpdk": "{hugepages: off, memory_mib: 256}"}, in_memory=True)


def bundle_of(node):
    bundle, = node.ctl_json("links")["links"]
    return bundle


def states(c):
    return [bundle["state"] for n in c.nodes for bundle in n.ctl_json("links")["links"]]


def refusals(c):
    return [bundle["last_refusal"] for n in c.nodes for bundle in n.ctl_json("links")["links"]]


def open_queue(name, producer, node):
    """Returns a consumer on a node, once the producer's node knows the queue's dispatcher."""
    consumer = Consumer(name).start(node)
    wait_until(f"the producer's node knows the dispatcher of {name}", lambda: producer.get(f"/q/{name}"))
    return consumer


def check_order(a, b):
    """Half of the queues carry messages from A to B, and the others from B to A."""
    directions = itertools.cycle([(Client(a), b), (Client(b), a)])
    queues = [(producer, open_queue(f"many{q}", producer, node)) for q, (producer, node) in zip(range(QUEUES), directions)]
    for m in range(MESSAGES):
        for producer, consumer in queues:
            producer.put(f"/q/{consumer.name}/producer/t-{m}", f"{consumer.name} {m}")
    for _, consumer in queues:
        assert [consumer.take().value.decode() for _ in range(MESSAGES)] == [f"{consumer.name} {m}" for m in range(MESSAGES)]
        assert consumer.events.empty()


def check_placement(bundle, k):
    assert bundle["state"] == "up" and len(bundle["shards"]) == k
    # If every shard has a TCP stack, each link runs in its own range of shards.
    if bundle["placement"] in ("rss", "redirect"):
        assert [shard * k // SHARDS for shard in bundle["shards"]] == list(range(k))
        assert all(link["in_range"] and link["aimed"] == link["dialed"] for link in bundle["bundle_links"])
    else:
        assert len(set(bundle["shards"])) == 1


def check_each_link(mine, yours, k, transport):
    """Checks that a node reports each link of its bundle as the other node does."""
    assert [link["link"] for link in mine["bundle_links"]] == list(range(k))
    for a, b in zip(mine["bundle_links"], yours["bundle_links"]):
        assert a["state"] == "up" and a["shard"] == mine["shards"][a["link"]]
        # Both rows describe the same connection, from opposite ends.
        assert a["local"] == b["peer"] and a["peer"] == b["local"] and a["dialed"] != b["dialed"]
        assert (a["transport"], a["port"], a["placement"]) == (transport, 0, mine["placement"])
        assert a["bytes_sent"] > 0 and a["bytes_received"] > 0
    dialed = [link for link in mine["bundle_links"] if link["dialed"]]
    assert len({link["local"] for link in dialed}) == len(dialed) in (0, k)


def check_streams(bundle, k):
    """Checks that the streams and frames are spread over the links, and that the per-link counts add up."""
    assert [link["streams"] for link in bundle["bundle_links"]] == [SHARDS // k] * k and bundle["streams"] == SHARDS
    assert all(link["frames_sent"] > 0 and link["frames_received"] > 0 for link in bundle["bundle_links"])


def check_bundle(c, k):
    a, b = c.nodes
    for mine, yours in itertools.permutations([bundle_of(a), bundle_of(b)]):
        check_placement(mine, k)
        check_each_link(mine, yours, k, "tcp" if c.port else "ktcp")
    # A node that dials before it is known as a peer is refused and dials again, so there can be more than k.
    assert min(n.stat("link_handshakes_done") for n in c.nodes) >= k
    before = [n.stats() for n in c.nodes]
    check_order(a, b)
    after = [n.stats() for n in c.nodes]
    streamed, linked, fallback = (sum(y[name] - x[name] for x, y in zip(before, after)) for name in (
        "queue_puts_forwarded", "stream_link_sent_bytes", "stream_fallback_sent_bytes"))
    assert streamed == QUEUES * MESSAGES and linked > 0 and fallback == 0
    for n in c.nodes:
        check_streams(bundle_of(n), k)


@pytest.mark.parametrize("port, k", [case if case == ("vhost", 4) else long(*case)
                                     for case in itertools.product(PORTS, (1, 2, 4))])
def test_bundle(start, port, k):
    """All links come up, and each queue keeps its order."""
    c = start(make_cluster(port, k))
    text = c.nodes[0].ctl("links")
    assert len(text.splitlines()) == 7 + k and "PLACEMENT" in text
    check_bundle(c, k)


@pytest.mark.parametrize("port", ["vhost", long("memif"), long(None)])
def test_bundle_with_tls(start, ca, port):
    check_bundle(start(secure_links(make_cluster(port), ca)), 2)


@pytest.mark.long
def test_sixteen_shards(start):
    """The nodes have more links than virtio-user has queues, and still pass the largest message of the defaults."""
    config = {"shards": {"cpus": ",".join("01" * 8)}, "links": {"per_peer": 16}, "deliver": {"grpc_fallback": False}}
    c = start(with_listeners(Cluster(port="vhost", config=config, in_memory=True)))
    for n in c.nodes:
        assert "_bytes" not in n.reload()
    exchange_on_link(c, "large", [8 * MIB] * 2)


def test_k_above_the_cap_on_handshakes(start):
    c = make_cluster(None, 4)
    for n in c.nodes:
        n.extra["limits"] = {"handshakes": 2}
    for n in start(c).nodes:
        n.wait_stat("link_bundles_up", 1)
        assert "2 is too few for the 4 links to each peer" in n.log_text()
        assert " 0 require a restart" in n.reload()


def start_with_other_k(enter, port):
    c = make_cluster(port, 2)
    c.nodes[1].extra["links"] = {"per_peer": 4}
    for n in enter(c).nodes:
        wait_until("the node is ready", n.ready)
    return c


def test_a_port_on_only_one_node_is_named_as_the_cause(enter):
    c = make_cluster("vhost")
    devices = [c.device(0), None]
    c.device = devices.__getitem__
    for n in enter(c).nodes:
        wait_until("the cause is logged", lambda: "only one of the two nodes has a DPDK port" in n.log_text())


@pytest.mark.parametrize("port", ["vhost", long(None)])
def test_other_k_is_refused(enter, port):
    c = start_with_other_k(enter, port)
    wait_until("the dialer reports the refusal", lambda: "links.per_peer differs" in refusals(c))
    assert "up" not in states(c)
    for n, text in zip(c.nodes, ("links.per_peer: 2 here, 4 there", "links.per_peer: 4 here, 2 there")):
        wait_until("both nodes report the mismatch", lambda: bundle_of(n)["obstacle"] == text)
        peer = bundle_of(n)
        wait_until("the mismatch is logged", lambda: f"no link to node {peer['name']} ({peer['node']}): {text}" in n.log_text())
    # The gRPC fallback carries messages meanwhile.
    producer = Client(c.nodes[0])
    consumer = open_queue("k", producer, c.nodes[1])
    producer.put("/q/k/producer/one", "one")
    assert consumer.take().value == b"one"
    assert all(n.stat("stream_fallback_sent_bytes") > 0 for n in c.nodes)


@pytest.mark.long
def test_memif_with_other_rings_stays_down(enter):
    """k gives the ends of the port different numbers of rings, and both nodes report that."""
    c = start_with_other_k(enter, "memif")
    rings = [n.stat("port_queues") for n in c.nodes]
    assert rings[0] != rings[1]
    for n, (here, there) in zip(c.nodes, (rings, rings[::-1])):
        text = f"ports[0]: memif requires the same number of rings at both ends: {here} here, {there} there"
        wait_until("both nodes report the mismatch", lambda: bundle_of(n)["obstacle"] == text)
        wait_until("the mismatch is logged", lambda: text in n.log_text())
        assert n.log_text().count(text) == 1 and text[:40] in n.ctl("links")
        assert n.stat("port_link_up") == 0


@pytest.mark.parametrize("port", ["vhost", long(None)])
def test_other_number_of_shards(start, port):
    """A node restarts with 3 shards instead of 4. Large messages cross the links, and then the gRPC fallback."""
    a, b = start(make_cluster(port)).nodes
    b.extra["shards"] = THREE_SHARDS
    for k, path in ((2, "link"), (1, "fallback")):
        b.extra["links"] = {"per_peer": k}
        b.stop()
        b.start()
        wait_until("the node is ready", b.ready)
        # The boundaries are at the quarters and the thirds of the hashes.
        wait_until("six streams are open", lambda: all(
            (n.stat("stream_open"), n.stat("stream_on_fallback")) == (6, 6 * (path == "fallback")) for n in (a, b)))
        before = a.stat(f"stream_{path}_sent_bytes")
        producer, value = Client(a), os.urandom(1_400_000)
        consumer = open_queue(f"large-{path}", producer, b)
        producer.put(f"/q/large-{path}/producer/m", value)
        message = consumer.take()
        assert message.value == value and Client(b).delete(message.key) == 1
        assert a.stat(f"stream_{path}_sent_bytes") - before > len(value)
        consumer.disconnect()
    check_order(a, b)


@pytest.mark.long
@pytest.mark.parametrize("port", PORTS)
def test_other_authority_is_refused(start, ca, tmp_path, port):
    c = start(secure_links(make_cluster(port), ca))
    # The dialer gets the bad certificate, because it then depends on the acceptor's alert to learn the cause.
    dialer, = (n for n in c.nodes if bundle_of(n)["bundle_links"][0]["dialed"])
    dialer.stop()
    # The listener keeps its good certificate, so only links meet the other authority.
    other = Authority(tmp_path / "other")
    dialer.extra["tls"] = ca.peer_options(issuer=other)
    dialer.start()
    wait_until("the node is ready", dialer.ready)
    wait_until("the dialer reports the TLS error", lambda: any(text.startswith("TLS") for text in refusals(c)))
    assert "up" not in states(c)
    # The node reloads replaced certificate files by itself, without a signal or a restart.
    for name in ("node.pem", "node.key"):
        shutil.copy(ca.path(name), other.path(name))
    wait_until("the links are up with the new certificates", lambda: states(c) == ["up", "up"])
    assert "certificates reloaded" in dialer.log_text()


@pytest.mark.parametrize("port", ["vhost", long("memif"), long(None)])
def test_wrong_secret_gets_no_explanation(enter, tmp_path, port):
    c = make_cluster(port)
    c.nodes[1].extra["links"] = {"per_peer": 2, "secret_file": write_private(tmp_path / "other", os.urandom(20).hex())}
    for n in enter(c).nodes:
        wait_until("the node responds", lambda: n.ctl("status"))
    wait_until("a node refuses the other", lambda: any(refusals(c)) or any("secret is wrong" in n.log_text() for n in c.nodes))
    # The acceptor sends no reason. The dialer sees an invalid MAC, or never dials.
    assert "up" not in states(c)
    assert set(refusals(c)) <= {"", "the secret is wrong", "closed before the handshake was over"}
