#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests bundles of k parallel links (links.per_peer) between two nodes with four shards each.

usage: links.py BINARIES PORT [short]

PORT is memif, vhost or none (kernel sockets). For k = 1, 2 and 4, all links must come up and each queue must keep
its message order. A peer with another k, secret or certificate authority must be refused. `short` runs only k = 4
without TLS and k = 2 with TLS, and sends fewer messages.
"""
import json
import os
import shutil
import subprocess
import sys
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, wait_until
from peer_certificates import make_certificates, peer_tls, secure_links

SHARDS = 4
SHORT = sys.argv[3:] == ["short"]
QUEUES = 12
MESSAGES = 4 if SHORT else 10


def config(k):
    # The rings of a memif port with four links need more memory than a test's node has by default.
    return {"shards": '{idle: adaptive, cpus: "0,1,0,1"}', "links": {"per_peer": k},
            "dpdk": "{hugepages: off, memory_mib: 256}"}


def links_of(node):
    return json.loads(node.ctl("links", "-j"))["links"]


def order_is_kept(a, b):
    watches = {}
    for q in range(QUEUES):
        at = b if q % 2 else a
        watches[q] = at.watch(f"/q/many{q}/consumer/{uuid.uuid4()}")
    for q in range(QUEUES):
        other = a if q % 2 else b
        wait_until(f"the other node knows the dispatcher of many{q}", 20,
                   lambda q=q, other=other: other.etcdctl(
                       "get", "--print-value-only", f"/q/many{q}").stdout.strip())
    for m in range(MESSAGES):
        for q in range(QUEUES):
            at = a if q % 2 else b
            at.etcdctl("put", f"/q/many{q}/producer/t-{m}", f"q{q}m{m}")
    for q, w in watches.items():
        w.wait(f"q{q}m{MESSAGES - 1}", 20)
        got = [line for line in w.lines() if line.startswith(f"q{q}m")]
        assert got == [f"q{q}m{m}" for m in range(MESSAGES)], got
        w.stop()


class SecureCluster(Cluster):
    """A cluster whose links use TLS. All nodes share one certificate; a second, untrusted CA is also created."""

    def __enter__(self):
        for name in ("good", "bad"):
            path = os.path.join(self.dir, name)
            os.mkdir(path)
            make_certificates(path)
        secure_links(self, os.path.join(self.dir, "good"))
        return super().__enter__()


def each_link(c, k, secure):
    """Checks that both nodes report each link of the bundle consistently."""
    sides = [links_of(n)[0] for n in c.nodes]
    for mine, yours in (sides, sides[::-1]):
        assert [x["link"] for x in mine["bundle_links"]] == list(range(k)), mine
        for a, b in zip(mine["bundle_links"], yours["bundle_links"]):
            assert a["state"] == "up" and a["shard"] == mine["shards"][a["link"]], a
            # Both rows describe the same connection, from opposite ends.
            assert a["local"] == b["peer"] and a["peer"] == b["local"] and a["dialed"] != b["dialed"], (a, b)
            assert a["transport"] == ("tcp" if c.port else "ktcp") and a["port"] == 0, a
            assert a["placement"] == mine["placement"], a
            if a["placement"] in ("rss", "redirect"):
                assert a["in_range"] == (a["shard"] * k // SHARDS == a["link"]) is True, a
                assert a["aimed"] == a["dialed"], a
            assert a["bytes_sent"] > 0 and a["bytes_received"] > 0, a
        dialed = [x for x in mine["bundle_links"] if x["dialed"]]
        assert len({x["local"] for x in dialed}) == len(dialed) in (0, k), mine
    if not secure:
        text = c.nodes[0].ctl("links")
        assert len(text.splitlines()) == 7 + k and "PLACEMENT" in text, text
        print("  " + text.replace("\n", "\n  "))


def streams_by_link(c, k):
    """Checks that the streams and frames are spread over the links, and that the per-link counts add up."""
    for n in c.nodes:
        (row,) = links_of(n)
        lines = row["bundle_links"]
        assert [x["streams"] for x in lines] == [SHARDS // k] * k and row["streams"] == SHARDS, row
        assert all(x["frames_sent"] > 0 and x["frames_received"] > 0 for x in lines), lines


def bundle(binaries, port, k, kind=Cluster):
    print(f"k = {k} over {port}" + (", TLS" if kind is SecureCluster else ""))
    with kind(binaries, port=None if port == "none" else port, config=config(k)) as c:
        a, b = c.nodes
        c.join()
        for n in c.nodes:
            (link,) = links_of(n)
            assert link["state"] == "up" and len(link["shards"]) == k, link
            # If every shard has a TCP stack, each link runs in its own range of shards.
            if link["placement"] in ("rss", "redirect"):
                assert [s * k // SHARDS for s in link["shards"]] == list(range(k)), link
            else:
                assert len(set(link["shards"])) == 1, link
        each_link(c, k, kind is SecureCluster)
        done = [n.stats("ringpost_link_handshakes_done")["link_handshakes_done"] for n in c.nodes]
        # A node that dials before it is known as a peer is refused and dials again, so there can be more than k.
        assert min(done) >= k, done
        before = [n.stats() for n in c.nodes]
        order_is_kept(a, b)
        after = [n.stats() for n in c.nodes]
        streamed, linked, fallback = (sum(y[name] - x[name] for x, y in zip(before, after)) for name in (
            "queue_puts_forwarded", "stream_link_sent_bytes", "stream_fallback_sent_bytes"))
        assert streamed == QUEUES * MESSAGES and linked > 0 and fallback == 0, (streamed, linked, fallback)
        streams_by_link(c, k)
        print(f"  {streamed} messages of {QUEUES} queues arrived in order over streams; links on shards",
              [link["shards"] for n in c.nodes for link in links_of(n)], links_of(a)[0]["placement"])


def another_k(binaries, port):
    print("a peer with another links.per_peer is refused, and the reason is reported")
    with Cluster(binaries, port=None if port == "none" else port, config=config(2)) as c:
        c.nodes[1].extra["links"] = {"per_peer": 4}
        c.nodes[1].stop()
        c.nodes[1].start()
        for n in c.nodes:
            wait_until("the node is ready", 60, n.ready)

        def refused():
            return any(link["last_refusal"] == "links.per_peer differs"
                       for n in c.nodes for link in links_of(n))
        wait_until("the dialer reports the refusal", 30, refused)
        assert all(link["state"] != "up" for n in c.nodes for link in links_of(n))
        for n, text in zip(c.nodes, ("links.per_peer: 2 here, 4 there", "links.per_peer: 4 here, 2 there")):
            wait_until("both nodes report the mismatch", 10, lambda n=n, text=text: links_of(n)[0]["obstacle"] == text)
            peer = links_of(n)[0]
            said = f"no link to node {peer['name']} ({peer['node']}): {text}"
            wait_until("the mismatch is logged", 5, lambda n=n, said=said: said in n.log_text())
        # The gRPC fallback carries messages meanwhile.
        w = c.nodes[1].watch(f"/q/k/consumer/{uuid.uuid4()}")
        wait_until("the dispatcher is known", 20, lambda: c.nodes[0].etcdctl(
            "get", "--print-value-only", "/q/k").stdout.strip())
        c.nodes[0].etcdctl("put", "/q/k/producer/one", "one")
        w.wait("one", 20)
        assert all(n.stats()["stream_fallback_sent_bytes"] > 0 for n in c.nodes)
        print("  refused:", [link["last_refusal"] for n in c.nodes for link in links_of(n)])


def other_shards(binaries, port):
    print("nodes with 4 and 3 shards exchange small and large messages, on links and on the gRPC fallback")
    with Cluster(binaries, port=None if port == "none" else port, config=config(2)) as c:
        a, b = c.nodes
        b.extra["shards"] = '{idle: adaptive, cpus: "0,1,0"}'
        for k, path in ((2, "link"), (1, "fallback")):
            b.extra["links"] = {"per_peer": k}
            b.stop()
            b.start()
            wait_until("the node is ready", 60, b.ready)
            # The boundaries are at the quarters and the thirds of the hashes.
            wait_until("six streams are open", 30, lambda path=path: all(
                (s["stream_open"], s["stream_on_fallback"]) == (6, 6 * (path == "fallback"))
                for s in (a.stats(), b.stats())))
            before = a.stats()[f"stream_{path}_sent_bytes"]
            w = b.watch(f"/q/large-{path}/consumer/{uuid.uuid4()}")
            wait_until("the dispatcher is known", 20, lambda path=path: a.etcdctl(
                "get", "--print-value-only", f"/q/large-{path}").stdout.strip())
            value = os.urandom(700_000).hex()
            subprocess.run(["etcdctl", "--endpoints", a.client, "--command-timeout=30s", "put",
                            f"/q/large-{path}/producer/m"], input=value, text=True, check=True, capture_output=True)
            assert b.etcdctl("del", w.wait(value, 30)).stdout.strip() == "1"
            assert a.stats()[f"stream_{path}_sent_bytes"] - before > len(value)
            w.stop()
        order_is_kept(a, b)


def other_rings(binaries):
    print("a memif port stays down if k gives its ends different ring counts, and both nodes report it")
    with Cluster(binaries, port="memif", config=config(2)) as c:
        c.nodes[1].extra["links"] = {"per_peer": 4}
        c.nodes[1].stop()
        c.nodes[1].start()
        for n in c.nodes:
            wait_until("the node is ready", 60, n.ready)
        rings = [n.stats("ringpost_port_queues")["port_queues"] for n in c.nodes]
        assert rings[0] != rings[1], rings
        for n, (here, there) in zip(c.nodes, (rings, rings[::-1])):
            text = f"ports[0]: memif requires the same number of rings at both ends: {here} here, {there} there"
            wait_until("both nodes report the mismatch", 20, lambda n=n, text=text: links_of(n)[0]["obstacle"] == text)
            wait_until("the mismatch is logged", 5, lambda n=n, text=text: text in n.log_text())
            assert n.log_text().count(text) == 1 and text[:40] in n.ctl("links"), n.log_text()
            assert n.stats("ringpost_port_link_up")["port_link_up"] == 0
        print("  rings:", rings)


def another_authority(binaries, port):
    print("a certificate of another authority is refused")
    with SecureCluster(binaries, port=None if port == "none" else port, config=config(2)) as c:
        c.join()
        # The dialer gets the bad certificate, because it then depends on the acceptor's alert to learn the cause.
        (dialer,) = (n for n in c.nodes if links_of(n)[0]["bundle_links"][0]["dialed"])
        dialer.stop()
        path = os.path.join(c.dir, "bad")
        # The listener keeps its good certificate, so only links meet the other authority.
        dialer.extra["tls"] = peer_tls(os.path.join(c.dir, "good"), path)
        dialer.start()
        for n in c.nodes:
            wait_until("the node is ready", 60, n.ready)
        wait_until("the dialer reports the TLS error", 30, lambda: any(
            link["last_refusal"].startswith("TLS") for n in c.nodes for link in links_of(n)))
        assert all(link["state"] != "up" for n in c.nodes for link in links_of(n))
        # The node reloads replaced certificate files by itself, without a signal or a restart.
        for name in ("ca.pem", "node.pem", "node.key"):
            shutil.copy(os.path.join(c.dir, "good", name), os.path.join(path, name))
        wait_until("the links are up with the new certificates", 20, lambda: all(
            link["state"] == "up" for n in c.nodes for link in links_of(n)))
        assert "certificates reloaded" in dialer.log_text()


def stranger(binaries, port):
    print("a node with the wrong secret gets no link and no explanation")
    with Cluster(binaries, port=None if port == "none" else port, config=config(2)) as c:
        other = c.nodes[1].dir + "/other"
        subprocess.run(["sh", "-c", f"umask 077; head -c 40 /dev/urandom > {other}"], check=True)
        c.nodes[1].stop()
        c.nodes[1].extra["links"] = {"per_peer": 2, "secret_file": other}
        c.nodes[1].start()
        for n in c.nodes:
            wait_until("the node responds", 60, lambda n=n: n.ctl("status"))
        # The acceptor sends no reason. The dialer sees an invalid MAC, or never dials.
        wait_until("no link is up", 5, lambda: all(
            link["state"] != "up" for n in c.nodes for link in links_of(n)))
        told = {link["last_refusal"] for n in c.nodes for link in links_of(n)}
        assert told <= {"", "the secret is wrong", "closed before the handshake was over"}, told
        print("  told:", told)


def main():
    need("etcdctl")
    binaries, port = sys.argv[1:3]
    for k in (4,) if SHORT else (1, 2, 4):
        bundle(binaries, port, k)
    if port == "memif":
        other_rings(binaries)
    else:
        another_k(binaries, port)
        other_shards(binaries, port)
    stranger(binaries, port)
    if shutil.which("openssl"):
        bundle(binaries, port, 2, SecureCluster)
        if not SHORT:
            another_authority(binaries, port)


if __name__ == "__main__":
    main()
