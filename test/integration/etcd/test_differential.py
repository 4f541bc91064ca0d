# SPDX-License-Identifier: Apache-2.0
"""Tests etcd compatibility by sending the same random requests to ringpostd and to a real etcd 3.4.

The test compares responses, errors, the events of long-lived watches, replayed history and lease expiry. Both servers
start at the same revision, so revisions must match too.
"""
import time

import pytest
from etcd3.etcdrpc import rpc_pb2 as pb

from integration.etcd.calls import NODELETE, NOPUT, call, call_both, history, outcome, put, watch
from integration.etcd.random_requests import Requests

LEASES = range(1, 7)
WATCHES = [dict(key=b"a", range_end=b"zzz"), dict(key=b"a", range_end=b"e", prev_kv=True), dict(key=b"b"),
           dict(key=b"c", range_end=b"\0", filters=[NOPUT]), dict(key=b"a", range_end=b"zzz", filters=[NODELETE])]


class RequestsWithLeases(Requests):
    def put(self):
        m = super().put()
        if not m.ignore_lease and self.r.random() < 0.4:
            m.lease = self.r.choice(LEASES)
        return m

    def compare(self):
        c = super().compare()
        if self.r.random() < 0.1:
            # Encodes a LEASE comparison (field 8) by hand, because python3-etcd3's .proto lacks the field.
            raw = pb.Compare(key=c.key, result=c.result).SerializeToString()
            return pb.Compare.FromString(raw + bytes([0x10, 4, 0x40, self.r.choice(LEASES)]))
        return c

    def request(self):
        if self.r.random() < 0.85:
            return super().request()
        what, lease = self.r.random(), self.r.choice(LEASES)
        if what < 0.35:
            return pb.LeaseGrantRequest(ID=lease, TTL=self.r.choice([600, 1000, 5000, 9000000000, 9000000001]))
        if what < 0.55:
            return pb.LeaseRevokeRequest(ID=lease)
        if what < 0.75:
            return pb.LeaseTimeToLiveRequest(ID=lease, keys=self.r.random() < 0.7)
        if what < 0.9:
            return pb.LeaseKeepAliveRequest(ID=lease)
        return pb.LeaseLeasesRequest()


def expiry(server):
    """Returns the events of keys whose lease expires."""
    assert call(server, pb.LeaseGrantRequest(ID=76, TTL=1)).TTL == 2
    stream = watch(server, key=b"exp", range_end=b"exq", prev_kv=True)
    call(server, pb.LeaseGrantRequest(ID=77, TTL=4))
    for key in (b"exp/b", b"exp/a", b"exp/c"):
        put(server, key, b"x", lease=77)
    events = stream.events_until(put(server, b"exp/c", b"detached") + 1)
    assert outcome(call, server, pb.LeaseRevokeRequest(ID=77)) == ("NOT_FOUND", "etcdserver: requested lease not found")
    return events


@pytest.mark.parametrize("count", [1000, pytest.param(10000, marks=[pytest.mark.long, pytest.mark.timeout(1800)])])
def test_random_requests(servers, count):
    etcd, ringpostd = servers
    streams = [(watch(etcd, **fields), watch(ringpostd, **fields)) for fields in WATCHES]
    requests, longest_s = RequestsWithLeases(), 0
    for i in range(count):
        begin = time.monotonic()
        theirs, ours = call_both(servers, requests.request())
        longest_s = max(longest_s, time.monotonic() - begin)
        requests.note(ours)
        if isinstance(ours, pb.LeaseTimeToLiveResponse):
            # The servers have received the renewal, and this request, a moment apart.
            assert abs(ours.TTL - theirs.TTL) <= 2 + longest_s
        if i % 1000 == 500:
            assert history(ringpostd) == history(etcd)

    # Every watch has an event at the last revision.
    call_both(servers, pb.PutRequest(key=b"c"))
    txn = pb.TxnRequest(success=[{"request_put": {"key": b"b"}}, {"request_delete_range": {"key": b"c"}}])
    last = call_both(servers, txn)[0].header.revision
    for theirs, ours in streams:
        assert ours.events_until(last) == theirs.events_until(last)
    assert expiry(ringpostd) == expiry(etcd)
