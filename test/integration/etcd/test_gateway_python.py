# SPDX-License-Identifier: Apache-2.0
"""Tests the JSON gateway with python3-etcd3gw, the client that OpenStack's tooz uses."""
import pytest

from harness.common import WAIT_S, b64


def keys(c):
    assert c.put("k", "v") and c.get("k") == [b"v"]
    assert c.create("new", "1") and not c.create("new", "2")
    assert c.replace("new", "1", "3") and not c.replace("new", "1", "4")
    for i in range(5):
        c.put(f"p/{i}", str(i))
    assert [v for v, _ in c.get_prefix("p/")] == [b"0", b"1", b"2", b"3", b"4"]
    assert [m["key"] for _, m in c.get_prefix("p/", sort_order="descend", sort_target="key")][0] == b"p/4"
    value, meta = c.get("k", metadata=True)[0]
    assert value == b"v" and int(meta["version"]) == 1
    assert c.delete_prefix("p/") and c.get_prefix("p/") == []
    assert c.delete("k") and not c.delete("k") and c.get("k") == []
    binary = bytes(range(256))
    assert c.put(binary, binary) and c.get(binary) == [binary]
    assert c.status()["version"] and len(c.members()) == 1


def transaction(c):
    got = c.transaction({
        "compare": [{"key": b64("t"), "result": "EQUAL", "target": "CREATE", "create_revision": 0}],
        "success": [{"request_put": {"key": b64("t"), "value": b64("1")}}],
        "failure": [{"request_range": {"key": b64("t")}}]})
    assert got["succeeded"]


def leases(c):
    lease = c.lease(ttl=600)
    assert c.put("leased", "x", lease=lease)
    assert 0 < lease.ttl() <= 600 and lease.refresh() == 600
    assert lease.keys() == [b"leased"]
    assert lease.revoke() and c.get("leased") == []


def locks(c):
    with c.lock("name", ttl=600) as held:
        assert held.is_acquired()
        assert not c.lock("name", ttl=600).acquire()
    assert c.lock("name", ttl=600).acquire()


def watches(c):
    # The watch starts at a known revision, because the client does not wait until the watch is created.
    events, cancel = c.watch("watched", start_revision=int(c.status()["header"]["revision"]) + 1)
    c.put("watched", "1")
    c.put("watched", "2")
    c.delete("watched")
    got = [next(events) for _ in range(3)]
    cancel()
    assert [e["kv"].get("value") for e in got] == [b"1", b"2", None]
    assert got[2]["type"] == "DELETE"


def test_etcd3gw(ringpostd):
    etcd3gw = pytest.importorskip("etcd3gw")
    c = etcd3gw.client(host="127.0.0.1", port=ringpostd.port, timeout=WAIT_S)
    for step in (keys, transaction, leases, locks, watches):
        step(c)
    with pytest.raises(etcd3gw.exceptions.WatchTimedOut):
        c.watch_once("silence", timeout=1)
