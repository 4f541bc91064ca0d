# SPDX-License-Identifier: Apache-2.0
"""Tests links when the path is cut silently, and when hostile clients connect to the link port.

The unit tests in test/unit/cluster/link check the exact times, with a virtual clock.
"""
import collections
import contextlib
import os
import re
import select
import socket
import time
import uuid

import pytest

from harness.common import WAIT_S, wait_until
from harness.namespaces import NamespaceCluster, PortCluster
from harness.queue_client import Client, Consumer

LINKS = {"per_peer": 2, "heartbeat_ms": 100, "dead_after_ms": 2000, "handshake_grace_ms": 600000}
DEFAULT_GRACE_S = 10
STRANGERS, HANDSHAKES_MAX = 300, 256
# A valid preamble, and invalid ones by the reason for their refusal.
PREAMBLE = b"RPLK\x03\x00\x00\x02" + b"\x01" * 8
WRONG = {
    "malformed": b"GET / HTTP/1.1\r\n\r\n",
    "unknown_version": b"RPLK\x02" + PREAMBLE[5:],
    "tls_mismatch": b"RPLK\x03\x01" + PREAMBLE[6:],
    "closed_early": PREAMBLE[:9],
}
CHALLENGE_BYTES = 85

pytestmark = pytest.mark.parametrize("kind", [pytest.param(PortCluster, id="af_packet"),
                                              pytest.param(NamespaceCluster, id="sockets", marks=pytest.mark.long)])


@pytest.fixture
def c(start, kind):
    """Two nodes, of which the first dials. The test is on their bridges, and reaches them also during a cut."""
    cluster = kind(2, {"links": LINKS, "shards": '{idle: adaptive, cpus: "0,1"}'})
    dialer, acceptor = cluster.nodes
    if dialer.node_id > acceptor.node_id:
        dialer.uuid, acceptor.uuid = acceptor.uuid, dialer.uuid
    start(cluster).enter_hub()
    return cluster


def is_up(node):
    return node.stat("link_bundles_up") == 1


def by_reason(node, name):
    """Returns a counter's values by the label `reason`, summed over the shards."""
    counts = collections.Counter()
    for reason, value in re.findall(r'reason="(\w+)".* (\d+)$', node.ctl("stats", f"ringpost_{name}"), re.M):
        counts[reason] += int(value)
    return counts


def refusals(node):
    return by_reason(node, "link_handshakes_refused")


def cut_and_detect(c):
    """The heartbeats are the node's own clock. A slow machine can only lower their number."""
    a = c.nodes[0]
    before = by_reason(a, "link_downs")
    c.isolate(1)
    pings = a.stat("link_pings_sent")
    wait_until("the bundle is down", lambda: not is_up(a))
    pings_per_link = (a.stat("link_pings_sent") - pings) / LINKS["per_peer"]
    assert pings_per_link <= LINKS["dead_after_ms"] / LINKS["heartbeat_ms"] + 1
    assert by_reason(a, "link_downs") - before == {"heartbeat_timeout": 1}
    row, = a.ctl_json("links")["links"]
    assert row["last_down"] == "no heartbeat within links.dead_after_ms" and row["downs"] == before.total() + 1
    assert 0 < row["down_ago_ns"] < WAIT_S * 1e9 and row["last_down"] in a.ctl("links")


def check_redials(dialer):
    """A new dial follows within a second, also after an exponential backoff would have grown beyond that.

    The check needs only one period of three seconds in which the machine does not stall the node.
    """
    def dials_each_second():
        start, before = time.monotonic(), dialer.stat("link_redials")
        time.sleep(3)
        return dialer.stat("link_redials") - before >= time.monotonic() - start

    first = dialer.stat("link_redials")
    wait_until("six dials have failed", lambda: dialer.stat("link_redials") > first + 6)
    wait_until("the node dials at least once a second", dials_each_second)


def restore(c):
    c.isolate(1, on=False)
    wait_until("the bundle is up again", lambda: all(map(is_up, c.nodes)))


def test_silent_cut(c):
    """The bundle goes down in time, deliveries move to another consumer, and the bundle returns with the path."""
    a, b = c.nodes
    producer, at_a = Client(a), Consumer("jobs").start(a)
    b.wait_dispatcher("jobs")
    at_b = Consumer("jobs").start(b)
    a.wait_registered("jobs", 2)
    before, during = ({f"{phase}-{i}".encode() for i in range(5)} for phase in ("before", "during"))
    for value in before:
        producer.put(b"/q/jobs/producer/" + value, value)
    wait_until("both consumers have messages", lambda: at_a.events.qsize() and at_b.events.qsize())
    cut_and_detect(c)
    for value in during:
        producer.put(b"/q/jobs/producer/" + value, value)
    # B's unacked messages are redelivered after B is declared dead.
    assert {at_a.take().value for _ in before | during} == before | during
    assert not during & {event.kv.value for event in list(at_b.events.queue)}
    check_redials(a)
    restore(c)
    cut_and_detect(c)
    restore(c)


def connect(acceptor):
    return socket.create_connection((getattr(acceptor, "port_address", acceptor.host), acceptor.link_port), WAIT_S)


def is_closed_silently(s):
    try:
        return s.recv(100) == b""
    except ConnectionResetError:
        return True


def send_wrong_preambles(acceptor):
    for first in WRONG.values():
        with connect(acceptor) as s:
            s.sendall(first)
            if len(first) < len(PREAMBLE):
                s.shutdown(socket.SHUT_WR)
            assert is_closed_silently(s), first


def send_wrong_mac(dialer, acceptor):
    """A handshake with the wrong MAC gets the acceptor's challenge, and is then closed without a reason."""
    ids = [n.node_id.to_bytes(8, "little") for n in (dialer, acceptor)]
    hello = (b"\x01\x03\x58\x00" + uuid.UUID(acceptor.cluster.uuid).bytes + ids[0] + ids[1] + b"\x07" * 8
             + b"\xff" * 7 + b"\x00" + os.urandom(32) + b"\x02\x00\x00\x00")
    with connect(acceptor) as s:
        s.sendall(PREAMBLE[:8] + ids[0] + hello)
        challenge = b"".join(s.recv(1) for _ in range(CHALLENGE_BYTES))
        assert len(challenge) == CHALLENGE_BYTES
        s.sendall(b"\x03\x03\x24\x00" + os.urandom(32))
        assert is_closed_silently(s)


def invalid_handshakes_are_refused(dialer, acceptor):
    before = refusals(acceptor)
    send_wrong_preambles(acceptor)
    send_wrong_mac(dialer, acceptor)
    wait_until("each refusal is counted once", lambda: refusals(acceptor) - before == dict.fromkeys([*WRONG, "wrong_secret"], 1))
    assert is_up(acceptor), "a stranger has ended a bundle"


def slow_clients_do_not_delay_a_peer(dialer, acceptor):
    """The real peer restarts, and connects while the slow clients occupy the handshake slots for ten minutes."""
    strangers = [connect(acceptor) for _ in range(STRANGERS)]
    for s in strangers:
        with contextlib.suppress(ConnectionError):
            s.send(PREAMBLE[:1])
    dialer.stop()
    dialer.start()
    acceptor.cluster.join()
    # The limit applies per shard. With kernel sockets, a single shard accepts all connections.
    if not isinstance(acceptor.cluster, PortCluster):
        assert refusals(acceptor)["handshake_limit"] >= STRANGERS - HANDSHAKES_MAX
    time.sleep(DEFAULT_GRACE_S)
    assert refusals(acceptor)["timeout"] == 0, "the node ignores links.handshake_grace_ms"
    for s in strangers:
        s.close()


def slow_clients_are_closed(acceptor):
    """A handshake has one deadline of 4 s. A deadline that each byte renews would last for over 100 s."""
    acceptor.stop()
    acceptor.extra["links"] = {**LINKS, "handshake_grace_ms": 4000}
    acceptor.start()
    acceptor.cluster.join()
    strangers, poll = [connect(acceptor) for _ in range(STRANGERS)], select.poll()
    for s in strangers:
        poll.register(s, select.POLLRDHUP)
    for byte in (PREAMBLE + b"\x01\x01\x58\x00" + bytes(84))[:WAIT_S]:
        for s in strangers:
            with contextlib.suppress(ConnectionError):
                s.send(bytes([byte]))
        time.sleep(1)
        if len(poll.poll(0)) == STRANGERS:
            break
    assert len(poll.poll(0)) == STRANGERS
    refused = refusals(acceptor)
    assert refused["timeout"] >= 200 and refused["timeout"] + refused["handshake_limit"] >= STRANGERS


@pytest.mark.repetition
def test_hostile_clients(c):
    dialer, acceptor = c.nodes
    invalid_handshakes_are_refused(dialer, acceptor)
    slow_clients_do_not_delay_a_peer(dialer, acceptor)
    slow_clients_are_closed(acceptor)
