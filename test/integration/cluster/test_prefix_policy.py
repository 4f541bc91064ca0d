# SPDX-License-Identifier: Apache-2.0
"""Tests the prefix options and zones, setting and removing each option with a reload."""
import os

import pytest

from harness.cluster import Cluster, consumer_key
from harness.common import WAIT_S, run, wait_until
from harness.namespaces import ip
from integration.cluster.keys import delete, keep_at, put, value, wait_consumers, wait_record, wait_value


def assert_denied(result, rule, key):
    """The error names the rule, and does not reveal the key."""
    error = os.fsdecode(result.stderr)
    assert result.returncode != 0 and "PermissionDenied" in error and rule in error
    assert key not in error


def local(a, b):
    """local_prefix: keys are neither sent to peers nor accepted from them, apart from the exceptions."""
    watch = a.watch("--prefix", "/", f"--rev={a.revision() + 1}")
    for n in (a, b):
        report = n.reload(local_prefix="[/local/, /queue/mine/]", local_prefix_except="/local/shared/")
        assert "local_prefix: [] -> [/local/, /queue/mine/]" in report
    put(a, "/local/one", "at-a")
    put(b, "/local/two", "at-b")
    put(a, "/local/shared/one", "both")
    a.etcdctl("txn", data=b"\nput /local/txn 1\nput /else/txn 1\n\n\n")
    wait_value(b, "/local/shared/one", "both")
    wait_value(b, "/else/txn", "1")
    assert value(b, "/local/one") == "" and value(b, "/local/txn") == ""
    assert value(a, "/local/two") == ""
    # Each node has a separate queue of that name, and does not learn of the other's records.
    at_a = a.watch(consumer_key("mine"))
    put(a, "/q/mine/producer/1", "of-a")
    at_a.wait("of-a")
    put(b, "/q/mine/producer/2", "of-b")
    put(a, "/free/mark", "1")
    wait_value(b, "/free/mark", "1")
    assert value(a, "/q/mine") != "" and value(b, "/q/mine") not in ("", value(a, "/q/mine"))
    assert "consumers: 0 here, 0 on other nodes" in b.ctl("route", "explain", "mine")
    at_b = b.watch(consumer_key("mine"))
    at_b.wait("of-b")
    assert at_a.key_of("of-b") is None
    # B replicates the key because it lacks the option, but A ignores the key.
    b.reload(local_prefix=None, local_prefix_except=None)
    put(b, "/local/three", "at-b")
    put(b, "/else/three", "1")
    wait_value(a, "/else/three", "1")
    assert value(a, "/local/three") == ""
    # Once neither node has the option, the next sync replicates the keys.
    a.reload(local_prefix=None, local_prefix_except=None)
    wait_value(a, "/local/three", "at-b")
    wait_value(b, "/local/one", "at-a")
    watch.wait("both")
    assert watch.process.poll() is None


def apart(a, b):
    """A shared queue splits when local_prefix is set, and merges when the option is removed."""
    at_a = a.watch(consumer_key("later"))
    # An earlier put would make b the dispatcher.
    wait_record([b], "/q/later", a)
    wait_consumers(b, "later", here=0, elsewhere=1)
    put(b, "/q/later/producer/1", "before")
    at_a.wait("before")
    for n in (b, a):
        n.reload(local_prefix="/q/later/")
    wait_consumers(b, "later", here=0, elsewhere=0)
    put(b, "/q/later/producer/2", "during")
    wait_until("b dispatches the message itself", lambda: ", this node)" in b.ctl("route", "explain", "later")
               and "messages here: 1" in b.ctl("route", "explain", "later"))
    put(a, "/q/later/producer/3", "own")
    at_a.wait("own")
    assert at_a.key_of("during") is None
    for n in (a, b):
        n.reload(local_prefix=None)
    at_a.wait("during")
    assert at_a.process.poll() is None


def readonly(a, b):
    """readonly_prefix: puts, deletes, ranges and txns are refused."""
    put(a, "/ro/a", "before")
    wait_value(b, "/ro/a", "before")
    lease = a.etcdctl("lease", "grant", "600").stdout.split()[1]
    a.etcdctl("put", "/ro/leased", "x", "--lease", lease)
    a.reload(readonly_prefix="[/ro/, /q/held/]")
    assert_denied(a.etcdctl("put", "/ro/a", "after", check=False), "readonly_prefix", "/ro/a")
    assert_denied(a.etcdctl("del", "/ro/a", check=False), "readonly_prefix", "/ro/a")
    assert_denied(a.etcdctl("del", "--prefix", "/", check=False), "readonly_prefix", "/ro/")
    assert_denied(a.etcdctl("txn", check=False, data=b"\n\nput /rw 1\nput /ro/b 2\n\n\n"), "readonly_prefix", "/ro/b")
    assert_denied(a.etcdctl("put", "/queue/held/producer/1", "m", check=False), "readonly_prefix", "held")
    assert_denied(a.etcdctl("lease", "revoke", lease, check=False), "readonly_prefix", "/ro/")
    assert_denied(a.etcdctl("put", "/rw", "1", "--lease", lease, check=False), "readonly_prefix", "/ro/")
    assert value(a, "/ro/a") == "before" and value(a, "/rw") == ""
    # A peer without the option may write the key, and the write replicates.
    put(b, "/ro/a", "by-b")
    wait_value(a, "/ro/a", "by-b")
    a.reload(readonly_prefix=None)
    put(a, "/ro/a", "after")
    a.etcdctl("lease", "revoke", lease)


def zones(a, b):
    """A key under zone_prefix replicates only to peers of the same zone."""
    for n in (a, b):
        n.reload(zone="east", zone_prefix="/zone/", peer_zones=f"{b.client}=west,{a.client}=west")
    put(a, "/zone/a", "1")
    put(a, "/free/a", "1")
    wait_value(b, "/free/a", "1")
    assert value(b, "/zone/a") == ""
    # An entry for host:port takes precedence over an entry for the host.
    for n, other in ((a, b), (b, a)):
        n.reload(peer_zones=f"127.0.0.1=west,{other.client}=east")
    put(a, "/zone/b", "2")
    wait_value(b, "/zone/b", "2")
    wait_value(b, "/zone/a", "1")
    # A peer without an entry in peer_zones is outside the zone.
    for n in (a, b):
        n.reload(peer_zones=None)
    put(a, "/zone/c", "3")
    put(a, "/free/c", "3")
    wait_value(b, "/free/c", "3")
    assert value(b, "/zone/c") == ""


def labels(a, b):
    """A peer is outside the zone if peer_zones and its own zone disagree."""
    b.reload(zone="west", zone_prefix="/zone/", peer_zones=f"{a.client}=west")
    a.reload(zone="east", zone_prefix="/zone/", peer_zones=f"{b.client}=east")
    for n, own, other in ((a, "east", b), (b, "west", a)):
        n.wait_log(f"zone {own}: peer_zones assigns {own} to")
        n.wait_log(f"{other.client}, but that peer reports zone")
    put(a, "/zone/d", "4")
    put(b, "/zone/e", "4")
    put(a, "/free/d", "4")
    wait_value(b, "/free/d", "4")
    put(b, "/free/e", "4")
    wait_value(a, "/free/e", "4")
    assert value(b, "/zone/d") == "" and value(a, "/zone/e") == ""
    # Once the zones agree, replication resumes without a reload of the node that was right.
    b.reload(zone="east", peer_zones=f"{a.client}=east")
    wait_value(b, "/zone/d", "4")
    wait_value(a, "/zone/e", "4")
    # The peer reports this zone, but peer_zones has no entry for it.
    a.reload(peer_zones=None)
    a.wait_log("zone east: peer_zones assigns no zone to")


def parted(a, b):
    """Isolating a queue by zone acts as a partition that no message crosses."""
    keep = keep_at("zoned", b)
    at_a = a.watch(consumer_key("zoned"))
    wait_consumers(b, "zoned", here=1, elsewhere=1)
    put(b, "/q/zoned/producer/1", "held")
    at_a.wait("held")
    at_b = b.watch(consumer_key("zoned"))
    wait_consumers(b, "zoned", here=2, elsewhere=1)
    for n in (b, a):
        n.reload(zone="east", zone_prefix="/q/zoned/", peer_zones="127.0.0.1=west")
    # The dispatcher loses the consumer in the other zone, and gives its message to a local consumer.
    at_b.wait("held")
    assert "consumers: 2 here, 0 on other nodes" in b.ctl("route", "explain", "zoned")
    put(b, "/q/zoned/producer/2", "of-b")
    put(a, "/q/zoned/producer/3", "of-a")
    unacked = [(b, at_b.wait("held")), (b, at_b.wait("of-b")), (a, at_a.wait("of-a"))]
    assert at_a.key_of("of-b") is None and at_b.key_of("of-a") is None
    for n, key in unacked:
        assert delete(n, key) == 1
    for n in (a, b):
        n.reload(zone=None, zone_prefix=None, peer_zones=None)
    wait_until("one dispatcher is left", lambda: value(a, "/q/zoned") == value(b, "/q/zoned") != "")
    put(a, "/q/zoned/producer/4", "again")
    wait_until("a consumer receives the message", lambda: at_a.key_of("again") or at_b.key_of("again"))
    assert at_a.key_of("of-b") is None and at_b.key_of("of-a") is None
    assert keep.process.poll() is None


@pytest.mark.cluster(config={"repl": "{sync_s: 1}"}, in_memory=True)
def test_prefixes_and_zones(cluster):
    for step in (local, apart, readonly, zones, labels, parted):
        step(*cluster.nodes)


def test_local_only_prefix(netns, start, tmp_path):
    """Only clients on this host have access. A client counts as remote unless its address is a loopback address."""
    ip("addr", "add", "10.97.0.1/32", "dev", "lo")
    c = Cluster(nodes=1)
    node, = c.nodes
    far = f"10.97.0.1:{node.port}"
    node.extra["listen_client_urls"] = f"http://{node.client},http://{far}"
    start(c)

    def remote(*args, status=0):
        return run("etcdctl", "--endpoints", far, *args, status=status)

    put(node, "/host/a", "seen")
    assert "seen" in remote("get", "/host/a").stdout
    arguments = "--prefix", "/host/", f"--rev={node.revision() + 1}"
    near_watch, far_watch = node.watch(*arguments), node.watch(*arguments, endpoints=far)
    put(node, "/host/a", "again")
    far_watch.wait("again")
    near_watch.wait("again")

    node.reload(local_only_prefix="/host/", local_only_prefix_except="/host/open/")
    for args in (("get", "/host/a"), ("get", "--prefix", "/"), ("put", "/host/a", "x"), ("snapshot", "save", tmp_path / "db")):
        assert_denied(remote(*args, status=None), "local_only_prefix", "/host/a")
    remote("put", "/host/open/a", "x")
    remote("get", "/free")
    # The reload cancels the remote client's open watch. The local client's watch continues.
    put(node, "/host/a", "hidden")
    near_watch.wait("hidden")
    far_watch.process.wait(WAIT_S)
    text = "\n".join(far_watch.lines())
    assert "hidden" not in text and "watch is canceled by the server" in text
    node.reload(local_only_prefix=None, local_only_prefix_except=None)
    assert "hidden" in remote("get", "/host/a").stdout
