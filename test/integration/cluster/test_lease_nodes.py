# SPDX-License-Identifier: Apache-2.0
"""Tests leases in a cluster of two nodes: expiry, keep-alives at another node, and adoption after a crash."""
import time

import pytest
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from harness.cluster import consumer_key
from harness.common import wait_until
from harness.queue_client import refusal_of
from integration.cluster.keys import client, value, wait_record, wait_value

# A lease with the short TTL outlasts a few calls even on a busy machine.
SHORT_S, LONG_S = 8, 600


def leases(node):
    return stubs.LeaseStub(client(node).channel)


def listed(node):
    return [lease.ID for lease in leases(node).LeaseLeases(pb.LeaseLeasesRequest()).leases]


def grant(node, ttl):
    """Grants a lease, and waits until all nodes know it."""
    lease = leases(node).LeaseGrant(pb.LeaseGrantRequest(TTL=ttl)).ID
    wait_until("all nodes know the lease", lambda: all(lease in listed(n) for n in node.cluster.nodes))
    return lease


def attach(node, key, text, lease):
    client(node).kv.Put(pb.PutRequest(key=key.encode(), value=text.encode(), lease=lease))


def time_to_live(node, lease):
    return leases(node).LeaseTimeToLive(pb.LeaseTimeToLiveRequest(ID=lease, keys=True))


def renew(node, lease):
    return next(leases(node).LeaseKeepAlive(iter([pb.LeaseKeepAliveRequest(ID=lease)]))).TTL


def revoke(node, lease):
    leases(node).LeaseRevoke(pb.LeaseRevokeRequest(ID=lease))


def expiry_and_keep_alives(a, b):
    """An expired lease deletes its keys on both nodes. Keep-alives at B preserve an older lease that A owns."""
    kept, ending = grant(a, SHORT_S - 1), grant(a, SHORT_S)
    attach(a, "kept", "1", kept)
    attach(a, "end/a", "1", ending)
    attach(b, "end/b", "2", ending)
    wait_value(a, "end/b", "2")
    wait_value(b, "end/a", "1")
    assert time_to_live(b, ending).keys == [b"end/a", b"end/b"]

    def has_ended():
        assert renew(b, kept) == SHORT_S - 1
        return not any(value(n, key) for n in (a, b) for key in ("end/a", "end/b"))

    wait_until("the keys are gone", has_ended, pause_max_s=0.5)
    assert time_to_live(b, ending).TTL == -1
    assert value(a, "kept") == value(b, "kept") == "1"
    revoke(a, kept)
    assert kept not in listed(a)
    wait_value(b, "kept", "")


def remaining_time(a, b, lease):
    """B reports and renews the remaining time of a lease that A has granted several seconds ago."""
    at_b, at_a = time_to_live(b, lease).TTL, time_to_live(a, lease).TTL
    assert LONG_S / 2 < at_a <= at_b <= LONG_S - 2
    begin = time.monotonic()
    assert renew(b, lease) == LONG_S
    wait_until("A has renewed the lease", lambda: time_to_live(a, lease).TTL >= LONG_S - 1 - (time.monotonic() - begin))
    revoke(b, lease)
    wait_until("the lease is gone at A", lambda: lease not in listed(a))


def consumer_record(a, b):
    """Revoking a lease deletes the consumer record that is attached to it."""
    key, lease = consumer_key("jobs"), grant(a, LONG_S)
    attach(a, key, ";prefetch=3", lease)
    w = a.watch(key)
    wait_record([b], key, a)
    assert "a lease is for consumer records only" in refusal_of(attach, a, "/q/jobs", ";pinned", lease)
    revoke(a, lease)
    wait_value(a, key, "")
    wait_value(b, key, "")
    w.stop()


def adoption(a, b):
    """A peer adopts the leases of a dead node, with their full TTL."""
    attach(a, "orphan", "1", grant(a, SHORT_S))
    wait_value(b, "orphan", "1")
    a.kill()
    wait_until("B adopts the lease", lambda: b.stat("control_leases_adopted"))
    assert value(b, "orphan") == "1"
    wait_value(b, "orphan", "")


@pytest.mark.cluster(in_memory=True)
def test_leases_on_two_nodes(cluster):
    a, b = cluster.nodes
    old_lease = grant(a, LONG_S)
    expiry_and_keep_alives(a, b)
    remaining_time(a, b, old_lease)
    consumer_record(a, b)
    adoption(a, b)
