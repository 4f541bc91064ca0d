#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests Raft mode with real processes. Usage: scenarios.py APP_DIR SCENARIO"""
import concurrent.futures
import errno
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import urllib.request
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from members import Member, RaftCluster, b64, wait_until
from cluster import Cluster, need, skip
from ports import free_port

GRAFANA = pathlib.Path(__file__).resolve().parents[3] / "tools/grafana"

APP = sys.argv[1]
EXIT_SERVE, EXIT_START = 12, 13


def refused(result, text, field="message"):
    output = result.get(field, "") if isinstance(result, dict) else result.stderr
    assert text in output, (text, result)


def nats_request(port, subject, body=""):
    with socket.create_connection(("127.0.0.1", port), timeout=30) as s, s.makefile() as lines:
        s.sendall(f'CONNECT {{"verbose":false}}\r\nSUB _r 1\r\nPUB {subject} _r {len(body)}\r\n{body}\r\n'.encode())
        return next(json.loads(line) for line in lines if line.startswith("{"))


def basics():
    """Keys, leases and compaction are replicated, and survive the loss of the leader and of all processes."""
    with RaftCluster(APP) as c:
        c.wait_ready()
        assert c.nodes[0].put("first", "1") == 2
        for i in range(30):
            c.nodes[i % 3].put("k", str(i))
            assert c.nodes[(i + 1) % 3].get("k") == str(i)
        leader, (a, b) = c.leader(), c.followers()
        assert "this node is the leader" in leader.ctl("status") and f"the leader is node {leader.name}" in a.ctl("status")
        dashboard = "".join(p.read_text() for p in GRAFANA.iterdir() if p.suffix in (".json", ".yml"))
        with urllib.request.urlopen(f"http://{leader.client}/metrics", timeout=30) as response:
            exported = set(re.findall(r"^\w+", response.read().decode(), re.M))
        for name in set(re.findall(r"\b(?:ringpost_raft|ringpost_durable|etcd_disk)_\w+", dashboard)):
            assert name in exported, f"the dashboard or an alert uses {name}, which the leader does not export"
        watch = a.watch("w", "--rev", "1")
        # A member refuses a new watch during an election, so the watch must exist before the leader changes.
        b.put("w", "before")
        watch.wait("before")
        kept, lost = (a.post("lease/grant", {"TTL": ttl})["ID"] for ttl in (600, 2))
        b.put("kept", "x", lease=kept)
        b.put("lost", "x", lease=lost)
        assert b.post("lease/keepalive", {"ID": kept})["result"]["TTL"] == "600"
        leader.etcdctl("move-leader", a.id())
        assert c.leader() is a
        refused(b.post("maintenance/transfer-leadership", {"targetID": 1}), "etcdserver: not leader")
        a.etcdctl("move-leader", leader.id())
        leader.kill()
        # The member holds the write until a new leader is elected.
        revision = b.put("w", "after")
        watch.wait("after")
        wait_until("the lease expires under the new leader", 30, lambda: a.get("lost") is None)
        b.etcdctl("compact", "--physical", str(revision))
        refused(a.etcdctl("member", "remove", b.id(), check=False), "etcdserver: unhealthy cluster")
        b.kill()
        wait_until("the last member reports the loss", 30, lambda: "no_leader" in a.conditions())
        assert a.get("k", serializable=True) == "29"
        refused(a.post("kv/range", {"key": b64("k")}, **{"Grpc-Metadata-hasleader": "true"}), "no leader")
        assert a.stats("etcd_server_has_leader")["etcd_server_has_leader"] == 0
        a.kill()
        for n in c.nodes:
            n.start()
        c.wait_ready()
        assert [leader.get(k) for k in ("k", "w", "kept", "lost")] == ["29", "after", "x", None]
        refused(leader.post("kv/range", {"key": b64("k"), "revision": 2}), "compacted")
        c.check_equal()
        # A leader that stops passes its role on first.
        leader = c.leader()
        assert leader.stop() == 0
        assert leader.log_text().rindex("is the leader in term") > leader.log_text().rindex("signal 15")


def members():
    """A learner joins by a snapshot and is promoted. Removed and wiped members are refused."""
    with RaftCluster(APP, config={"snapshot_count": 20}) as c:
        c.wait_ready()
        a, b, wiped = c.nodes
        wiped.extra["initial_cluster"] = c.initial_cluster()
        for i in range(60):
            a.put(f"k{i}", "v" * 20000)
        new = c.create(initial_cluster_state="existing")
        new.start()
        assert new.exit_status() == EXIT_START and "etcdctl member add" in new.log_text()
        added = b.post("cluster/member/add", {"peerURLs": [new.peer_url], "isLearner": True})["member"]["ID"]
        refused(a.post("cluster/member/promote", {"ID": added}),
                "etcdserver: can only promote a learner member which is in sync with leader")
        new.start()
        c.wait_ready()
        assert new.status()["isLearner"] and new.stats()["raft_snapshots_installed"] >= 1
        a.etcdctl("member", "promote", new.id())
        assert a.stats()["raft_voters"] == 4 and new.get("k59")
        wiped_id = wiped.id()
        # The wiped member knows only the founders' addresses, so it answers the new member on that member's call.
        # An election would reach the founders instead.
        wiped.extra["election_timeout"] = 20000
        for count, leader in enumerate((new, a), 1):
            c.leader().etcdctl("move-leader", leader.id())
            wiped.kill()
            shutil.rmtree(wiped.data)
            wiped.start()
            assert wiped.exit_status() == EXIT_SERVE and wiped.log_text().count("with another data_dir") == count
        a.etcdctl("member", "remove", wiped_id)
        # The replacement has the same URL.
        shutil.rmtree(wiped.data)
        a.etcdctl("member", "add", wiped.name, "--peer-urls", wiped.peer_url)
        wiped.extra = {"initial_cluster_state": "existing"}
        wiped.start()
        c.wait_ready()
        wait_until("the replacement votes", 30, lambda: a.stats()["raft_voters"] == 4)
        leader = c.leader()
        c.followers()[0].etcdctl("member", "remove", leader.id())
        assert leader.exit_status() == 0 and "removed from the cluster" in leader.log_text()
        c.leader().put("last", "x")
        c.check_equal()
        assert len(c.leader().post("cluster/member/list", {})["members"]) == 3
        for n in c.running():
            wait_until(f"{n.name} has a link to each member", 30, lambda n=n: n.stats()["link_bundles_up"] == 2)
            wait_until(f"{n.name} has forgotten the removed members", 30,
                       lambda n=n: len(json.loads(n.ctl("links", "-j"))["links"]) == 2)


def recovery():
    """A backup restores keys, leases and users. One survivor can form a new cluster."""
    with RaftCluster(APP) as c:
        c.wait_ready()
        a = c.nodes[0]
        lease = a.post("lease/grant", {"TTL": 600})["ID"]
        a.put("k", "old")
        revision = a.put("k", "saved", lease=lease)
        a.etcdctl("user", "add", "alice:pw")
        backup = os.path.join(c.dir, "backup.db")
        c.nodes[1].etcdctl("snapshot", "save", backup)
        a.put("k", "later")
        for n in c.nodes:
            n.kill()
            shutil.rmtree(n.data)
            n.etcdctl("snapshot", "restore", backup, "--data-dir", n.data, "--name", n.name,
                      "--initial-cluster", c.initial_cluster(), "--initial-advertise-peer-urls", n.peer_url)
        for n in c.nodes:
            n.start()
        c.wait_ready()
        assert a.get("k") == "saved" and a.get("k", revision=revision - 1) == "old"
        assert a.etcdctl("user", "list").stdout.split() == ["alice"]
        assert a.post("lease/timetolive", {"ID": lease, "keys": True})["keys"] == [b64("k")]
        assert a.put("k2", "x") == revision + 1
        c.check_equal()
        a.stop()
        for n in c.nodes:
            n.kill()
        a.extra["force_new_cluster"] = True
        a.start()
        c.wait_ready()
        a.put("k3", "y")
        a.kill()
        del a.extra["force_new_cluster"]
        a.start()
        c.wait_ready()
        assert [a.get("k2"), a.get("k3")] == ["x", "y"] and len(a.post("cluster/member/list", {})["members"]) == 1
        # A former member cannot disturb the new cluster.
        c.nodes[1].start()
        assert c.nodes[1].exit_status() == 0 and "removed from the cluster" in c.nodes[1].log_text()


def ran_alone():
    """Only a directory that was created without initial_cluster, and never had another member, refuses other nodes."""
    c = RaftCluster(APP, 1, {"initial_cluster": []})
    n = c.nodes[0]
    n.extra["initial_advertise_peer_urls"] = n.peer_url
    other_url = f"http://127.0.0.1:{free_port()}"
    alone, both = c.initial_cluster(), f"{c.initial_cluster()},other={other_url}"

    def start(initial_cluster, **options):
        if n.process:
            n.kill()
        n.extra.update({"initial_cluster": initial_cluster, "initial_cluster_state": "new", "force_new_cluster": False,
                        **options})
        n.start()

    def serves(initial_cluster, **options):
        start(initial_cluster, **options)
        c.wait_ready()
        assert n.get("k") == "v"

    def refuses(**options):
        before = n.log_text().count("etcdctl member add")
        start(both, **options)
        assert n.exit_status() == EXIT_START and n.log_text().count("etcdctl member add") > before
        assert "initial_cluster: the option names other nodes" in n.log_text()
        status, messages = n.check_config()
        assert status == EXIT_START and "the option names other nodes" in messages, messages

    def restore():
        n.kill()
        shutil.rmtree(n.data)
        n.etcdctl("snapshot", "restore", backup, "--data-dir", n.data)

    with c:
        c.wait_ready()
        n.put("k", "v")
        backup = os.path.join(c.dir, "backup.db")
        n.etcdctl("snapshot", "save", backup)
        refuses()
        refuses(initial_cluster_state="existing")
        serves(alone, force_new_cluster=True)
        refuses()
        # A directory that has had another member ignores the option, even after the removal of that member.
        serves([])
        added = n.post("cluster/member/add", {"peerURLs": [other_url], "isLearner": True})["member"]["ID"]
        serves(both)
        assert "header" in n.post("cluster/member/remove", {"ID": added})
        serves(both)
        # The first start after a restore creates the directory.
        restore()
        serves([])
        refuses()
        serves([])
        restore()
        serves(alone)
        serves(both)


def check_config():
    """--check-config accepts a new, a running and a stopped member, and changes no file."""
    def files():
        return {p: p.stat().st_mtime_ns for p in pathlib.Path(n.data).rglob("*")}

    c = RaftCluster(APP, 1)
    n = c.nodes[0]
    n.extra["shm"] = {"socket": os.path.join(n.data, "client.sock")}
    assert n.check_config() == (0, "") and not os.path.exists(n.data)
    with c:
        c.wait_ready()
        n.put("k", "v")
        status, messages = n.check_config()
        assert status == 0 and "seems to be running" in messages, messages
        n.kill()
        before = files()
        assert n.check_config() == (0, "") and files() == before
        n.extra["postgres"] = {"url": "host=/run", "upsert": "/a/=public.t:id"}
        n.extra["local_prefix"] = ["/a/b/"]
        status, messages = n.check_config()
        assert status != 0 and "only some keys under /a/" in messages, messages


def two_additions():
    """A member joins with the initial_cluster that etcdctl prints while another new member has not started."""
    with RaftCluster(APP, 1) as c:
        c.wait_ready()
        founder, first, second = c.nodes[0], c.create(), c.create()
        founder.etcdctl("member", "add", first.name, "--peer-urls", first.peer_url)
        output = founder.etcdctl("member", "add", second.name, "--peer-urls", second.peer_url).stdout
        printed = re.search(r'ETCD_INITIAL_CLUSTER="(.*)"', output)[1]
        assert f"={first.peer_url}" in printed.split(",")
        second.extra = {"initial_cluster": printed, "initial_cluster_state": "existing"}
        second.start()
        c.wait_ready()
        second.put("k", "v")


def damage():
    """A member refuses damaged files and a locked directory, and the others continue."""
    with RaftCluster(APP, config={"snapshot_count": 10}) as c:
        c.wait_ready()
        a, b, victim = c.nodes
        for i in range(25):
            a.put(f"k{i}", "marker" * 1000)
        wait_until("the member has a snapshot", 30, lambda: victim.stats()["raft_snapshots_saved"])
        victim.get("k0")
        victim.stop()
        changes = [("log.mdb", lambda d: d[:8192], "truncated or corrupt"),
                   ("log.mdb", lambda d: d.replace(b"marker", b"merker"), "wrong checksum"),
                   ("snapshot", lambda d: d[:-1], "wrong checksum"),
                   ("identity", lambda d: b"\0" + d[1:], "identity is corrupt")]
        for name, change, text in changes:
            with open(os.path.join(victim.data, name), "r+b", buffering=0) as f:
                intact = f.read()
                f.truncate(0)
                os.pwrite(f.fileno(), change(intact), 0)
                victim.start()
                assert victim.exit_status() == EXIT_START
                assert text in victim.log_text().splitlines()[-1], (name, text)
                status, messages = victim.check_config()
                assert status == EXIT_START and text in messages, messages
                os.pwrite(f.fileno(), intact, 0)
        own, victim.data = victim.data, a.data
        victim.start()
        assert victim.exit_status() == EXIT_START and "in use by another process" in victim.log_text()
        b.put("later", "x")
        victim.data = own
        victim.start()
        c.wait_ready()
        c.check_equal()
        # A truncation in place could hit a write in progress, which then ends the process with SIGBUS.
        with open(os.path.join(victim.data, "empty"), "wb") as empty:
            os.replace(empty.name, os.path.join(victim.data, "log.mdb"))
        b.put("last", "x")
        assert victim.exit_status() == EXIT_SERVE and "truncated or deleted" in victim.log_text()


def quota():
    """All members raise NOSPACE at the same write, although only the leader has a small quota."""
    with RaftCluster(APP) as c:
        c.wait_ready()
        leader, (a, b) = c.leader(), c.followers()
        leader.extra["quota_backend_bytes"] = 100000
        leader.write_config()
        leader.ctl("reload")
        results = [a.post("kv/put", {"key": b64("k"), "value": b64("v" * 30000)}) for _ in range(5)]
        refused(results[-1], "database space exceeded")
        assert "NOSPACE" in b.etcdctl("alarm", "list").stdout
        c.check_equal()
        b.etcdctl("compact", "--physical", b.status()["header"]["revision"])
        b.etcdctl("alarm", "disarm")
        a.put("k", "small")
        c.check_equal()


def catch_up():
    """A member that was down receives a snapshot that is larger than the memory budget for clients."""
    with RaftCluster(APP, config={"snapshot_count": 16, "limits": {"client_memory_bytes": "16 MiB"}}) as c:
        c.wait_ready()
        leader, (_, late) = c.leader(), c.followers()
        late.kill()
        for i in range(48):
            leader.put(f"k{i}", "v" * 1000000)
        late.start()
        c.wait_ready()
        c.check_equal()
        stats = late.stats()
        assert stats["raft_snapshots_installed"] >= 1 and stats["grpc_conns_evicted_memory"] == 0


def full_disk():
    """A member on a full disk refuses writes, serves reads, and recovers when space returns."""
    c = RaftCluster(APP, nodes=1)
    n = c.nodes[0]
    os.mkdir(n.data)
    n.prefix = ["unshare", "-rm", "sh", "-c", f'mount -t tmpfs -o size=4m none {n.data} && exec "$@"', "sh"]
    if subprocess.run([*n.prefix, "true"], check=False).returncode != 0:
        shutil.rmtree(c.dir)
        skip("this account cannot mount a tmpfs in a user namespace")
    with c:
        c.wait_ready()
        n.put("k", "before")
        ballast = f"/proc/{n.process.pid}/root{n.data}/ballast"
        try:
            with open(ballast, "wb", buffering=0) as f:
                while f.write(bytes(4096)):
                    pass
        except OSError as e:
            assert e.errno == errno.ENOSPC
        large = {"key": b64("large"), "value": b64("v" * 200000)}
        refused(n.post("kv/put", large), "may or may not take effect")
        refused(n.post("kv/put", {"key": b64("refused")}), "the write is refused because the disk")
        assert n.get("k") == "before"
        wait_until("the member reports the disk", 30, lambda: "disk_full" in n.conditions())
        os.unlink(ballast)
        wait_until("writes work again", 30, lambda: n.put("k", "after"))
        assert n.get("refused") is None


def auth():
    """Auth is replicated and survives restarts, needs the secret, and one token works on all members."""
    def setup(n):
        for command in "user add root:pw", "role add root", "user grant-role root root":
            n.etcdctl(*command.split())

    with RaftCluster(APP, nodes=2) as c:
        for n in c.nodes:
            n.kill()
            n.extra["links"] = {"listen": n.link_port}
            n.start()
        c.wait_ready()
        setup(c.nodes[0])
        refused(c.nodes[1].post("auth/enable", {}), "set links.secret_file")
    with RaftCluster(APP) as c:
        c.wait_ready()
        a, b, last = c.nodes
        setup(a)
        # Concurrent changes are checked again, and none overwrites another.
        roles = [f"r{i}" for i in range(9)]
        for role in roles:
            a.post("auth/role/add", {"name": role})
        grants = [subprocess.Popen(["etcdctl", "--endpoints", c.nodes[i % 3].client, "user", "grant-role", "root", r],
                                   env=dict(os.environ, ETCDCTL_API="3")) for i, r in enumerate(roles)]
        assert [p.wait() for p in grants] == [0] * len(roles)
        assert b.post("auth/user/get", {"name": "root"})["roles"] == roles + ["root"]
        b.etcdctl("auth", "enable")
        put = {"key": b64("k")}
        refused(last.post("kv/put", put), "user name is empty")
        token = a.post("auth/authenticate", {"name": "root", "password": "pw"})["token"]
        assert "header" in b.post("kv/put", put, Authorization=token)
        forged = token[:-1] + ("0" if token[-1] != "0" else "1")
        refused(last.post("kv/put", put, Authorization=forged), "invalid auth token")
        a.etcdctl("--user", "root:pw", "user", "passwd", "root", "--interactive=false", data=b"new\n")
        refused(last.post("kv/put", put, Authorization=token), "invalid auth token")
        for n in c.nodes:
            n.kill()
        for n in c.nodes:
            n.start()
        c.wait_ready()
        refused(a.post("kv/put", put), "user name is empty")
        a.etcdctl("--user", "root:new", "put", "k", "v")
        # The guide's checks of all members work with a login. etcdctl adds these endpoints to the node's own.
        others = ",".join(n.client for n in c.nodes if n is not a)
        for check in "status", "hashkv":
            assert len(a.etcdctl("--endpoints", others, "--user", "root:new", "endpoint", check).stdout.splitlines()) == 3
        # The peer port serves no client.
        a.client, client = a.peer_url.removeprefix("http://"), a.client
        refused(a.etcdctl("get", "k", check=False), "unknown method")
        a.client = client


def queues():
    """Queues and local keys use the second store, and work without a Raft quorum."""
    with RaftCluster(APP, config={"local_prefix": "/local/"}) as c:
        c.wait_ready()
        c.join()
        a, b, last = c.nodes
        revision, who = a.put("k", "v"), uuid.uuid4()
        # ringpostctl reaches another node through the peer port.
        subprocess.run([f"{c.bin}/ringpostctl/ringpostctl", "--endpoint", a.client, "--node", b.id(), "links"], check=True)
        consumer = a.watch(f"/q/jobs/consumer/{who}")
        b.wait_dispatcher("jobs")
        b.put("/q/jobs/producer/1", "one")
        a.etcdctl("del", consumer.wait("one"))
        assert "/q/jobs" in b.etcdctl("get", "--prefix", "--keys-only", "/q/").stdout
        lease = a.post("lease/grant", {"TTL": 600})["ID"]
        b.put("/local/x", "here", lease=lease)
        assert [n.get("/local/x") for n in c.nodes] == [None, "here", None]
        assert a.put("k", "v") == revision + 1
        both = {"success": [{"request_put": {"key": b64(k)}} for k in ("k", "/local/x")]}
        refused(a.post("kv/txn", both), "cannot mix")
        guarded = {"compare": [{"key": b64("k"), "target": "VALUE", "value": b64("v")}],
                   "success": [{"request_put": {"key": b64("/q/jobs/producer/2"), "value": b64("two")}}]}
        assert last.post("kv/txn", guarded)["succeeded"]
        a.etcdctl("del", consumer.wait("two"))
        last.post("lease/revoke", {"ID": lease})
        wait_until("the local key ends with its lease", 30, lambda: b.get("/local/x") is None)
        # etcdctl requires a leader for all its watches, but only a watch of the Raft store ends without one.
        keys = a.watch("k", "--rev", "1")
        keys.wait("v", 30)
        b.kill()
        last.kill()
        wait_until("the watch of a key ends", 60, lambda: "no leader" in " ".join(keys.lines()))
        keys = a.watch("k")
        wait_until("a new watch is refused", 60, lambda: "no leader" in " ".join(keys.lines()))
        put = {"key": b64("/q/jobs/producer/3"), "value": b64("three")}
        wait_until("a put succeeds", 30, lambda: "header" in a.post("kv/put", put, **{"Grpc-Metadata-hasleader": "true"}))
        consumer.wait("three", 30)


def two_stores():
    """No request succeeds with the keys of only one store, and the stores share the leases and the revision of a message."""
    def span(prefix):
        return {"key": b64(prefix), "range_end": b64(prefix[:-1] + "0")}

    def reload(node, **options):
        node.extra.update(options)
        node.write_config()
        return node.ctl("reload")

    def stream(name, **config):
        return nats_request(port, f"$JS.API.STREAM.CREATE.{name}", json.dumps({"name": name, "retention": "workqueue", **config}))

    port = free_port()
    with RaftCluster(APP, config={"local_prefix": ["/app/host/", "/q/mine-"], "local_prefix_except": ["/app/host/shared/"]}) as c:
        c.wait_ready()
        c.join()
        a, b, last = c.nodes
        for key in "/app/name", "/app/host/id", "/app/host/shared/x", "/zone/a/x":
            a.put(key, "1")
        everything = {"key": b64("\0"), "range_end": b64("\0")}
        for keys in span("/app/"), span("/app/host/"), everything:
            refused(a.post("kv/range", keys), "keys under /app/host/")
            refused(a.post("kv/deleterange", keys), "keys under /app/host/")
            for txn in ({"compare": [{**keys, "target": "VERSION"}]}, {"failure": [{"request_range": keys}]},
                        {"success": [{"request_txn": {"success": [{"request_delete_range": keys}]}}]}):
                refused(a.post("kv/txn", txn), "keys under /app/host/")
        wide = a.watch("/app/", "--prefix")
        wait_until("the wide watch is refused", 30, lambda: "keys under /app/host/" in " ".join(wide.lines()))
        assert a.get("/app/name") == a.get("/app/host/id") == "1"
        assert a.post("kv/range", span("/app/host/shared/"))["count"] == "1"
        # A prefix of queues has no ordinary keys, so the prefix divides no range.
        assert a.post("kv/range", {"key": b64("/b"), "range_end": b64("\0")})["count"] == "1"

        # Each member holds a key with the same lease, so only one of them has created the lease in the second store.
        lease = a.post("lease/grant", {"TTL": 600})["ID"]
        for n in c.nodes:
            n.put("/app/host/leased", "1", lease=lease)
            n.put(f"/q/jobs/consumer/{uuid.uuid4()}", ";prefetch=1", lease=lease)
            wait_until("the record has reached all members", 30,
                       lambda: len({m.post("kv/range", span("/q/jobs/c/")).get("count") for m in c.nodes}) == 1)
        assert b64("/app/host/leased") in b.post("lease/timetolive", {"ID": lease, "keys": True})["keys"]
        last.post("lease/revoke", {"ID": lease})
        for n in c.nodes:
            # The linearizable read makes the member apply the revocation.
            assert n.get("/app/name") == "1" and n.get("/app/host/leased") is None

        for _ in range(50):
            revision = a.put("/app/name", "2")
        assert a.put("/q/orders/producer/1", "one") == revision
        batch = {"success": [{"request_put": {"key": b64(f"/q/orders/producer/{i}")}} for i in (2, 3)]}
        assert int(a.post("kv/txn", batch)["header"]["revision"]) == revision

        # Raft has replicated /zone/a/x before the prefix was set.
        wide, narrow = b.watch("/zone/", "--prefix", "--rev", "1"), b.watch("/zone/a/x", "--rev", "1")
        wide.wait("1", 30)
        narrow.wait("1", 30)
        reload(b, zone="west", zone_prefix="/zone/a/")
        refused(b.post("kv/range", span("/zone/")), "keys under /zone/a/")
        refused(b.post("kv/range", {**span("/zone/"), "revision": revision}), "keys under /zone/a/")
        assert b.get("/zone/a/x") is None and "keys under /zone/a/ that Raft has already replicated are hidden" in b.log_text()
        for watch in wide, narrow:
            wait_until("the watch ends", 30, lambda: "canceled" in " ".join(watch.lines()))

        for match in "*", "mine-1", "m?ne*", "*-7":
            try:
                reload(a, queues={"policies": [{"match": match, "durability": "disk"}]})
                raise SystemExit(f"the durable policy {match} was accepted")
            except AssertionError as e:
                assert "under local_prefix" in str(e), e
        reload(a, queues={"policies": [{"match": "mine-*"}, {"match": "*", "durability": "disk"}]})
        reload(a, queues={"policies": [{"match": "mine", "durability": "disk"}, {"match": "other*", "durability": "disk"}]})

        last.stop()
        last.extra["postgres"] = {"url": "host=/nonexistent", "upsert": "/app/=public.app:name"}
        last.start()
        assert last.exit_status() != 0 and "only some keys under /app/ are also under /app/host/" in last.log_text()
        last.extra.update(postgres={"url": "host=/nonexistent", "upsert": "/conf/=public.app:name"}, nats={"listen": f"127.0.0.1:{port}"})
        last.start()
        c.wait_ready()
        refused(stream("mine-1", storage="file")["error"], "under local_prefix", "description")
        refused(stream("mine-1", storage="memory", num_replicas=3)["error"], "under local_prefix", "description")
        assert "error" not in stream("mine-1", storage="memory")
        try:
            reload(last, local_prefix="/conf/")
            raise SystemExit("the reload has moved the keys of the sink")
        except AssertionError as e:
            assert "restart the node" in str(e), e


def foreign_snapshot():
    """A snapshot with keys that a node cannot serve is refused, unless an option accepts the loss."""
    def save(server, name):
        server.etcdctl("snapshot", "save", os.path.join(c.dir, name))
        return os.path.join(c.dir, name)

    def restore(file, **options):
        node.stop()
        shutil.rmtree(node.data)
        node.etcdctl("snapshot", "restore", file, "--data-dir", node.data, "--name", node.name,
                     "--initial-cluster", c.initial_cluster(), "--initial-advertise-peer-urls", node.peer_url)
        node.extra = options
        node.start()

    need("etcd")
    with RaftCluster(APP, nodes=1) as c, Cluster(APP, nodes=1) as broadcast:
        node, plain, etcd = c.nodes[0], broadcast.nodes[0], Member(c, 9, {})
        peer = f"http://127.0.0.1:{free_port()}"
        with subprocess.Popen(["etcd", "--data-dir", etcd.data, "--listen-client-urls", f"http://{etcd.client}",
                               "--advertise-client-urls", f"http://{etcd.client}", "--listen-peer-urls", peer],
                              stderr=subprocess.DEVNULL) as process:
            try:
                wait_until("etcd serves", 60, lambda: etcd.etcdctl("put", "/app/k", "v", check=False).returncode == 0)
                etcd.etcdctl("put", "/q/deleted", "v")
                etcd.etcdctl("del", "/q/deleted")
                clean = save(etcd, "clean.db")
                for key in "/queue/builds/0001", "/queue/builds/0001", "/q/count", "/_ringpost/x":
                    etcd.etcdctl("put", key, "5")
                lossy = save(etcd, "lossy.db")
            finally:
                process.kill()
        c.wait_ready()
        restore(lossy)
        assert node.exit_status() == EXIT_START and re.search("has 3 keys under .* set restore_accept_loss", node.log_text())
        node.extra["restore_accept_loss"] = True
        node.start()
        c.wait_ready()
        assert node.get("/app/k") == "v" and "3 keys of the snapshot are not restored" in node.log_text()
        restore(clean, local_prefix="/app/")
        assert node.exit_status() == EXIT_START and "such as /app/k" in node.log_text()

        wait_until("the node in broadcast mode is ready", 60, plain.ready)
        r = subprocess.run([f"{c.bin}/ringpostctl/ringpostctl", "--endpoint", plain.client, "restore", lossy], capture_output=True, text=True, check=False)
        assert r.returncode == 1 and "has 3 keys under" in r.stderr and not plain.etcdctl("get", "/app/k").stdout, r
        assert "3 keys were not restored" in plain.ctl("restore", "--accept-loss", lossy)

        # Neither deleted keys nor the records in a node's own snapshot are a loss.
        who = uuid.uuid4()
        plain.watch(f"/q/jobs/consumer/{who}")
        plain.wait_consumer("jobs", who, 60)
        plain.wait_dispatcher("jobs")
        for file in clean, save(plain, "own.db"):
            restore(file)
            c.wait_ready()
            assert node.get("/app/k") == "v"


def no_quorum():
    """With auth on, memory queues never wait for Raft. A member that restarts alone serves them, and enforces auth."""
    with RaftCluster(APP, config={"queues": {"policies": [{"match": "disk*", "durability": "disk"}]}}) as c:
        c.wait_ready()
        c.join()
        a, who, root = c.followers()[0], uuid.uuid4(), ("--user", "root:pw")
        for command in "user add root:pw", "role add root", "user grant-role root root", "auth enable":
            a.etcdctl(*command.split())

        def exchange(value):
            """Puts and acks a message, and returns the number of barriers that the member has started meanwhile."""
            token = a.post("auth/authenticate", {"name": "root", "password": "pw"})["token"]
            consumer = a.watch(f"/q/{value}/consumer/{who}", *root)
            a.wait_consumer(value, who, 60)
            barriers = a.stats()["raft_read_barriers"]
            put = {"key": b64(f"/q/{value}/producer/1"), "value": b64(value)}
            assert a.post("kv/txn", {"success": [{"request_put": put}]}, Authorization=token)["succeeded"]
            assert a.post("kv/deleterange", {"key": b64(consumer.wait(value, 60))}, Authorization=token)["deleted"] == "1"
            refused(a.post("kv/put", put), "user name is empty")
            return a.stats()["raft_read_barriers"] - barriers

        assert exchange("one") == 0
        a.etcdctl(*root, "put", "k", "v")
        a.etcdctl(*root, "--command-timeout=30s", "put", "/q/disk-old/producer/1", "kept")
        for n in c.nodes:
            n.kill()
        a.start()
        wait_until("the member serves alone", 60, lambda: "serving memory queues" in a.log_text())
        exchange("two")
        assert "no_leader" in a.conditions()
        # A durable queue waits for a leader, and never falls back to memory.
        for queue in "disk-old", "disk-new":
            r = a.etcdctl(*root, "--command-timeout=500ms", "put", f"/q/{queue}/producer/2", "late", check=False)
            assert r.returncode != 0 and "durable_max" not in r.stderr, r
        for n in c.nodes:
            if n is not a:
                n.start()
        a.watch(f"/q/disk-old/consumer/{who}", *root).wait("kept", 60)
        wait_until("keys work again", 60, lambda: a.etcdctl(*root, "get", "k").stdout.split() == ["k", "v"])


def old_copy():
    """A member that starts from an old copy of its directory exits, if the leader remembers its later writes."""
    with RaftCluster(APP, config={"election_timeout": 2000}) as c:
        c.wait_ready()
        leader, (victim, _) = c.leader(), c.followers()
        copy, term = os.path.join(c.dir, "copy"), leader.status()["raftTerm"]
        victim.stop()
        shutil.copytree(victim.data, copy)
        victim.start()
        c.wait_ready()
        leader.put("k", "v")
        wait_until("the member acknowledges the write", 30, lambda: leader.stats()["raft_lag_entries"] == 0)
        victim.kill()
        victim.data = copy
        victim.start()
        # A new leader knows nothing of the lost writes, and a stalled host can cause an election.
        wait_until("the member exits", 60, lambda: victim.process.poll() or leader.status()["raftTerm"] != term)
        if victim.process.poll():
            assert victim.exit_status() == EXIT_SERVE and "is an old copy" in victim.log_text()


def late_keepalive():
    """A keepalive for an expired lease waits until the leader has revoked the lease."""
    with RaftCluster(APP, nodes=1) as c:
        c.wait_ready()
        n = c.nodes[0]
        lease = n.post("lease/grant", {"TTL": 2})["ID"]
        # The alarm makes the leader's revocation fail, so the lease stays in its expired state.
        alarm = {"alarm": "CORRUPT", "memberID": 1}
        n.post("maintenance/alarm", {"action": "ACTIVATE", **alarm})
        wait_until("the lease expires", 30, lambda: n.post("lease/timetolive", {"ID": lease})["TTL"] == "-1")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            response = pool.submit(n.post, "lease/keepalive", {"ID": lease})
            assert not concurrent.futures.wait([response], 0.5).done
            n.post("maintenance/alarm", {"action": "DEACTIVATE", **alarm})
            assert "TTL" not in response.result()["result"]
        assert "leases" not in n.post("lease/leases", {})


def nats():
    """The definitions of JetStream's streams are replicated by Raft, and survive a restart."""
    port = free_port()
    with RaftCluster(APP, nodes=1, config={"nats": {"listen": f"127.0.0.1:{port}"}}) as c:
        c.wait_ready()
        assert "error" not in nats_request(port, "$JS.API.STREAM.CREATE.S", '{"name":"S","retention":"workqueue","storage":"memory"}')
        c.nodes[0].kill()
        c.nodes[0].start()
        wait_until("the stream exists again", 30, lambda: nats_request(port, "$JS.API.STREAM.NAMES")["streams"] == ["S"])


def tls():
    """Members connect over https, and a new member joins that way."""
    need("openssl")
    c = RaftCluster(APP, nodes=0, peer_scheme="https")
    cert, key = os.path.join(c.dir, "cert.pem"), os.path.join(c.dir, "key.pem")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
                    "-subj", "/CN=peer", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert],
                   check=True, capture_output=True)
    c.config["tls"] = {"peer_cert_file": cert, "peer_key_file": key, "peer_ca_file": cert}
    a = c.create()
    with c:
        c.wait_ready()
        b = c.create(initial_cluster_state="existing")
        a.etcdctl("member", "add", b.name, "--peer-urls", b.peer_url)
        a.put("large", "v" * 1000000)
        b.start()
        c.wait_ready()
        assert len(b.get("large")) == 1000000


need("etcdctl")
SCENARIOS = (basics, members, recovery, damage, quota, catch_up, full_disk, auth, queues, no_quorum, old_copy,
             late_keepalive, nats, tls, two_stores, foreign_snapshot, ran_alone, check_config, two_additions)
{f.__name__: f for f in SCENARIOS}[sys.argv[2]]()
