# SPDX-License-Identifier: Apache-2.0
"""Tests the list-and-watch pattern of the Kubernetes API server.

The test lists many keys in pages of 500, at the revision of the first page, while it changes them. The pages must
equal the store at that revision. A watch from the next revision must then lead to the final state.
"""
import os
import random

import pytest
from etcd3.etcdrpc import rpc_pb2 as pb

from harness.common import WAIT_S
from integration.etcd.calls import call, methods, outcome, put, watch

PREFIX, END = b"/registry/pods/", b"/registry/pods0"
PAGE, BATCH, VALUE_BYTES = 500, 100, 200
# A progress request (field 3, empty), which python3-etcd3's .proto lacks.
PROGRESS_REQUEST = b"\x1a\x00"


def key(n):
    return PREFIX + b"default/pod-%06d" % n


class Writer:
    """Writes keys, and keeps the state that the store must have."""

    def __init__(self, server, count):
        self.server, self.count = server, count
        self.rng = random.Random(int(os.environ.get("RP_SEED", 1)))
        self.initial, self.log = {}, []  # The log has entries (revision, key, value or None).

    def fill(self):
        for begin in range(0, self.count, BATCH):
            batch = {key(n): self.rng.randbytes(VALUE_BYTES) for n in range(begin, begin + BATCH)}
            call(self.server, pb.TxnRequest(success=[{"request_put": {"key": k, "value": v}} for k, v in batch.items()]))
            self.initial |= batch
        # These neighbouring keys must not appear in the list.
        put(self.server, b"/registry/podtemplates/x", b"x")
        put(self.server, b"/registry/nodes/x", b"x")

    def change(self):
        """Changes a random key as the API server does, with a txn guarded by the key's revision."""
        k = key(self.rng.randrange(self.count + self.count // 10))
        got = call(self.server, pb.RangeRequest(key=k)).kvs
        guard = pb.Compare(key=k, target=pb.Compare.MOD, mod_revision=got[0].mod_revision if got else 0)
        value = None if got and self.rng.random() < 0.3 else self.rng.randbytes(VALUE_BYTES)
        op = {"request_delete_range": {"key": k}} if value is None else {"request_put": {"key": k, "value": value}}
        response = call(self.server, pb.TxnRequest(compare=[guard], success=[op], failure=[{"request_range": {"key": k}}]))
        assert response.succeeded
        self.log.append((response.header.revision, k, value))

    def state_at(self, revision):
        state = self.initial | {k: value for r, k, value in self.log if r <= revision}
        return {k: value for k, value in state.items() if value is not None}


def list_all(server, revision=0, meanwhile=lambda: None):
    """Lists all pages, and calls meanwhile() while each one is requested. Returns {key: value} and the revision."""
    state, start, left = {}, PREFIX, None
    while left != 0:
        request = pb.RangeRequest(key=start, range_end=END, limit=PAGE, revision=revision)
        pending = methods(server)["RangeRequest"].future(request)
        meanwhile()
        page = pending.result(WAIT_S)
        revision = revision or page.header.revision
        keys, values, revisions = zip(*((kv.key, kv.value, kv.mod_revision) for kv in page.kvs))
        assert max(revisions) <= revision
        # `count` covers the rest of the range. Kubernetes derives the number of remaining items from it.
        assert left in (None, page.count)
        left = page.count - len(keys)
        assert page.more == (left > 0) and len(keys) == min(PAGE, page.count)
        assert list(keys) == sorted(keys) and keys[0] >= start
        state.update(zip(keys, values))
        start = keys[-1] + b"\0"
    return state, revision


def follow(state, stream, revision):
    """Applies a stream's events to a listed state, until an event or a progress report has reached a revision."""
    state, seen = dict(state), 0
    while seen < revision:
        response = stream.next()
        assert not response.canceled
        for e in response.events:
            assert e.kv.mod_revision >= seen
            seen = e.kv.mod_revision
            assert e.prev_kv.value == state.get(e.kv.key, b"")
            if e.type == e.DELETE:
                del state[e.kv.key]
            else:
                assert (e.kv.create_revision == e.kv.mod_revision) == (e.kv.key not in state)
                state[e.kv.key] = e.kv.value
        if not response.events:
            seen = max(seen, response.header.revision)
    return state


def differences(a, b):
    """Returns a few keys on which two states differ. pytest would need minutes to show all differences."""
    return [] if a == b else sorted(k for k, _ in a.items() ^ b.items())[:10]


@pytest.mark.parametrize("count", [30000, pytest.param(100000, marks=pytest.mark.long)])
def test_list_and_watch(ringpostd, count):
    writer = Writer(ringpostd, count)
    writer.fill()
    listed, revision = list_all(ringpostd, meanwhile=writer.change)
    assert not differences(listed, writer.state_at(revision))

    stream = watch(ringpostd, key=PREFIX, range_end=END, start_revision=revision + 1, prev_kv=True, progress_notify=True)
    for _ in range(200):
        stream.requests.put(pb.WatchRequest.FromString(PROGRESS_REQUEST))
        writer.change()
    last = writer.log[-1][0]
    final = follow(listed, stream, last)
    assert not differences(final, writer.state_at(last))
    assert not differences(list_all(ringpostd)[0], final)
    assert not differences(list_all(ringpostd, revision)[0], listed)

    # A compaction makes an unfinished list fail.
    call(ringpostd, pb.CompactionRequest(revision=put(ringpostd, b"/registry/nodes/x", b"y")))
    code, text = outcome(call, ringpostd, pb.RangeRequest(key=key(PAGE), range_end=END, limit=PAGE, revision=last))
    assert code == "OUT_OF_RANGE" and "has been compacted" in text
