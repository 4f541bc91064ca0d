#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the prefix options and zones on two nodes, setting and removing each option with a reload.

usage: prefix_policy.py BINARIES
"""
import os
import socket
import subprocess
import sys
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, skip, wait_until


def own_address():
    """Returns a non-loopback address of this host, or None. Connecting a UDP socket sends no packet."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
        try:
            s.connect(("192.0.2.1", 9))
            return s.getsockname()[0]
        except OSError:
            return None


def reload(node, **options):
    for key, value in options.items():
        if value is None:
            node.extra.pop(key, None)
        else:
            node.extra[key] = value
    node.write_config()
    return node.ctl("reload")


def value(node, key):
    return node.etcdctl("get", "--print-value-only", key).stdout.strip()


def arrives(node, key, text):
    wait_until(f"{key} = {text}", 10, lambda: value(node, key) == text)


def denied(r, rule, key):
    said = r.stderr if isinstance(r.stderr, str) else r.stderr.decode()
    assert r.returncode != 0 and "PermissionDenied" in said and rule in said, r
    assert key not in said, r
    return True


def local(a, b):
    print("local_prefix: keys are neither sent to peers nor accepted from them, apart from the exceptions")
    watch = a.watch("--prefix", "/", f"--rev={a.revision() + 1}")
    for n in (a, b):
        said = reload(n, local_prefix="[/local/, /queue/mine/]", local_prefix_except="/local/shared/")
        assert "local_prefix: [] -> [/local/, /queue/mine/]" in said, said
    a.etcdctl("put", "/local/one", "at-a")
    b.etcdctl("put", "/local/two", "at-b")
    a.etcdctl("put", "/local/shared/one", "both")
    a.etcdctl("txn", data=b"\nput /local/txn 1\nput /else/txn 1\n\n\n")
    arrives(b, "/local/shared/one", "both")
    arrives(b, "/else/txn", "1")
    assert value(b, "/local/one") == "" and value(b, "/local/txn") == ""
    assert value(a, "/local/two") == ""
    # Each node has a separate queue of that name, and does not learn of the other's records.
    at_a = a.watch(f"/q/mine/consumer/{uuid.uuid4()}")
    a.etcdctl("put", "/q/mine/producer/1", "of-a")
    at_a.wait("of-a")
    b.etcdctl("put", "/q/mine/producer/2", "of-b")
    a.etcdctl("put", "/free/mark", "1")
    arrives(b, "/free/mark", "1")
    assert value(a, "/q/mine") != "" and value(b, "/q/mine") not in ("", value(a, "/q/mine"))
    assert "consumers: 0 here, 0 on other nodes" in b.ctl("route", "explain", "mine")
    at_b = b.watch(f"/q/mine/consumer/{uuid.uuid4()}")
    at_b.wait("of-b")
    assert at_a.key_of("of-b") is None
    # B replicates the key because it lacks the option, but A ignores the key.
    reload(b, local_prefix=None, local_prefix_except=None)
    b.etcdctl("put", "/local/three", "at-b")
    b.etcdctl("put", "/else/three", "1")
    arrives(a, "/else/three", "1")
    assert value(a, "/local/three") == ""
    # Once neither node has the option, the next sync replicates the keys.
    reload(a, local_prefix=None, local_prefix_except=None)
    arrives(a, "/local/three", "at-b")
    arrives(b, "/local/one", "at-a")
    watch.wait("both")
    assert watch.process.poll() is None


def apart(a, b):
    print("a shared queue splits when local_prefix is set, and merges when the option is removed")
    at_a = a.watch(f"/q/later/consumer/{uuid.uuid4()}")
    # An earlier put would make b the dispatcher.
    wait_until("b knows a's claim and a's consumer", 10, lambda: value(b, "/q/later") != ""
               and "consumers: 0 here, 1 on other nodes" in b.ctl("route", "explain", "later"))
    b.etcdctl("put", "/q/later/producer/1", "before")
    at_a.wait("before")
    for n in (b, a):
        reload(n, local_prefix="/q/later/")
    wait_until("b has forgotten a's consumer", 10,
               lambda: "0 on other nodes" in b.ctl("route", "explain", "later"))
    b.etcdctl("put", "/q/later/producer/2", "during")
    wait_until("b dispatches the message itself", 10, lambda: ", this node)" in b.ctl("route", "explain", "later")
               and "messages here: 1" in b.ctl("route", "explain", "later"))
    a.etcdctl("put", "/q/later/producer/3", "own")
    at_a.wait("own")
    assert at_a.key_of("during") is None
    for n in (a, b):
        reload(n, local_prefix=None)
    at_a.wait("during", 20)
    assert at_a.process.poll() is None


def readonly(a, b):
    print("readonly_prefix: puts, deletes, ranges and txns are refused")
    a.etcdctl("put", "/ro/a", "before")
    arrives(b, "/ro/a", "before")
    lease = a.etcdctl("lease", "grant", "600").stdout.split()[1]
    a.etcdctl("put", "/ro/leased", "x", "--lease", lease)
    reload(a, readonly_prefix="[/ro/, /q/held/]")
    denied(a.etcdctl("put", "/ro/a", "after", check=False), "readonly_prefix", "/ro/a")
    denied(a.etcdctl("del", "/ro/a", check=False), "readonly_prefix", "/ro/a")
    denied(a.etcdctl("del", "--prefix", "/", check=False), "readonly_prefix", "/ro/")
    denied(a.etcdctl("txn", check=False, data=b"\n\nput /rw 1\nput /ro/b 2\n\n\n"),
           "readonly_prefix", "/ro/b")
    denied(a.etcdctl("put", "/queue/held/producer/1", "m", check=False), "readonly_prefix", "held")
    denied(a.etcdctl("lease", "revoke", lease, check=False), "readonly_prefix", "/ro/")
    denied(a.etcdctl("put", "/rw", "1", "--lease", lease, check=False), "readonly_prefix", "/ro/")
    assert value(a, "/ro/a") == "before" and value(a, "/rw") == ""
    # A peer without the option may write the key, and the write replicates.
    b.etcdctl("put", "/ro/a", "by-b")
    arrives(a, "/ro/a", "by-b")
    reload(a, readonly_prefix=None)
    a.etcdctl("put", "/ro/a", "after")
    a.etcdctl("lease", "revoke", lease)


def local_only(a, address):
    print("local_only_prefix: only clients on this host have access")
    far = f"{address}:{a.port}"

    def remote(*args):
        return subprocess.run(["etcdctl", "--endpoints", far, *args], capture_output=True, text=True,
                              env=dict(os.environ, ETCDCTL_API="3"), timeout=30, check=False)

    a.etcdctl("put", "/host/a", "seen")
    assert "seen" in remote("get", "/host/a").stdout
    path, start = os.path.join(a.dir, "far-watch"), f"--rev={a.revision() + 1}"
    with open(path, "w", encoding="utf-8") as out:
        watch = subprocess.Popen(["etcdctl", "--endpoints", far, "watch", "--prefix", "/host/", start],
                                 stdout=out, stderr=out, stdin=subprocess.DEVNULL,
                                 env=dict(os.environ, ETCDCTL_API="3"))
    near = a.watch("--prefix", "/host/", start)
    a.etcdctl("put", "/host/a", "again")
    wait_until("the remote watch receives the event", 10, lambda: "again" in open(path, encoding="utf-8").read())
    near.wait("again")
    reload(a, local_only_prefix="/host/", local_only_prefix_except="/host/open/")
    for args in (("get", "/host/a"), ("get", "--prefix", "/"), ("put", "/host/a", "x"),
                 ("snapshot", "save", os.path.join(a.dir, "far.db"))):
        denied(remote(*args), "local_only_prefix", "/host/a")
    assert remote("put", "/host/open/a", "x").returncode == 0
    assert remote("get", "/free").returncode == 0
    # The reload cancels the remote client's open watch. The local client's watch continues.
    a.etcdctl("put", "/host/a", "hidden")
    near.wait("hidden")
    wait_until("the remote watch has ended", 10, lambda: watch.poll() is not None)
    with open(path, encoding="utf-8") as f:
        text = f.read()
    assert "hidden" not in text and "watch is canceled by the server" in text, text
    reload(a, local_only_prefix=None, local_only_prefix_except=None)
    assert "hidden" in remote("get", "/host/a").stdout


def zones(a, b):
    print("zones: a key under zone_prefix replicates only to peers of the same zone")
    for n in (a, b):
        reload(n, zone="east", zone_prefix="/zone/", peer_zones=f"{b.client}=west,{a.client}=west")
    a.etcdctl("put", "/zone/a", "1")
    a.etcdctl("put", "/free/a", "1")
    arrives(b, "/free/a", "1")
    assert value(b, "/zone/a") == ""
    # An entry for host:port takes precedence over an entry for the host.
    for n, other in ((a, b), (b, a)):
        reload(n, peer_zones=f"127.0.0.1=west,{other.client}=east")
    a.etcdctl("put", "/zone/b", "2")
    arrives(b, "/zone/b", "2")
    arrives(b, "/zone/a", "1")
    # A peer without an entry in peer_zones is outside the zone.
    for n in (a, b):
        reload(n, peer_zones=None)
    a.etcdctl("put", "/zone/c", "3")
    a.etcdctl("put", "/free/c", "3")
    arrives(b, "/free/c", "3")
    assert value(b, "/zone/c") == ""


def labels(a, b):
    print("zones: a peer is outside the zone if peer_zones and its own zone disagree")
    reload(b, zone="west", zone_prefix="/zone/", peer_zones=f"{a.client}=west")
    reload(a, zone="east", zone_prefix="/zone/", peer_zones=f"{b.client}=east")
    for n, own, other in ((a, "east", b), (b, "west", a)):
        label = own
        wait_until("the mismatch is logged", 10, lambda: f"zone {own}: peer_zones assigns {label} to" in n.log_text()
                   and f"{other.client}, but that peer reports zone" in n.log_text())
    a.etcdctl("put", "/zone/d", "4")
    b.etcdctl("put", "/zone/e", "4")
    a.etcdctl("put", "/free/d", "4")
    arrives(b, "/free/d", "4")
    b.etcdctl("put", "/free/e", "4")
    arrives(a, "/free/e", "4")
    assert value(b, "/zone/d") == "" and value(a, "/zone/e") == ""
    # Once the zones agree, replication resumes without a reload of the node that was right.
    reload(b, zone="east", peer_zones=f"{a.client}=east")
    arrives(b, "/zone/d", "4")
    arrives(a, "/zone/e", "4")
    # The peer reports this zone, but peer_zones has no entry for it.
    reload(a, peer_zones=None)
    wait_until("the missing entry is logged", 10, lambda: "zone east: peer_zones assigns no zone to" in a.log_text())


def parted(a, b):
    print("isolating a queue by zone acts as a partition that no message crosses")
    idle = uuid.uuid4()
    b.etcdctl("put", f"/q/zoned/consumer/{idle}", ";match=nothing")
    keep = b.watch(f"/q/zoned/consumer/{idle}")
    wait_until("a knows that b dispatches", 10, lambda: value(a, "/q/zoned") != "")
    at_a = a.watch(f"/q/zoned/consumer/{uuid.uuid4()}")
    wait_until("b knows a's consumer", 10,
               lambda: "consumers: 1 here, 1 on other nodes" in b.ctl("route", "explain", "zoned"))
    b.etcdctl("put", "/q/zoned/producer/1", "held")
    at_a.wait("held")
    at_b = b.watch(f"/q/zoned/consumer/{uuid.uuid4()}")
    for n in (b, a):
        reload(n, zone="east", zone_prefix="/q/zoned/", peer_zones="127.0.0.1=west")
    # The dispatcher loses the consumer in the other zone, and gives its message to a local consumer.
    at_b.wait("held", 60)
    assert "consumers: 2 here, 0 on other nodes" in b.ctl("route", "explain", "zoned")
    b.etcdctl("put", "/q/zoned/producer/2", "of-b")
    a.etcdctl("put", "/q/zoned/producer/3", "of-a")
    unacked = [(b, at_b.wait("held")), (b, at_b.wait("of-b")), (a, at_a.wait("of-a"))]
    assert at_a.key_of("of-b") is None and at_b.key_of("of-a") is None
    for n, key in unacked:
        assert n.etcdctl("del", key).stdout.strip() == "1"
    for n in (a, b):
        reload(n, zone=None, zone_prefix=None, peer_zones=None)
    wait_until("one dispatcher is left", 20,
               lambda: value(a, "/q/zoned") == value(b, "/q/zoned") != "")
    a.etcdctl("put", "/q/zoned/producer/4", "again")
    wait_until("a consumer receives the message", 10, lambda: at_a.key_of("again") or at_b.key_of("again"))
    assert at_a.key_of("of-b") is None and at_b.key_of("of-a") is None
    assert keep.process.poll() is None


def main():
    need("etcdctl")
    address = own_address()
    c = Cluster(sys.argv[1], nodes=2)
    a, b = c.nodes
    for n in c.nodes:
        n.extra["repl"] = "{sync_s: 1}"
    if address:
        a.extra["listen_client_urls"] = f"[\"http://{a.client}\", \"http://{address}:{a.port}\"]"
    with c:
        c.join()
        local(a, b)
        apart(a, b)
        readonly(a, b)
        zones(a, b)
        labels(a, b)
        parted(a, b)
        if address:
            local_only(a, address)
    if not address:
        skip("this host has only a loopback address, so local_only_prefix was not tested")
    print("prefix policy tests passed")


main()
