# SPDX-License-Identifier: Apache-2.0
"""Tests the members of a Raft cluster: failovers, changes of the membership, and their data directories."""
import concurrent.futures
import os
import pathlib
import re
import shutil
import urllib.request

import pytest

from harness import build, faults
from harness.common import MIB, WAIT_S, b64, wait_until
from harness.members import EXIT_SERVE, EXIT_START, SmallCluster
from harness.nats_wire import API, connect
from harness.ports import free_port


def check_dashboard_metrics(leader):
    dashboard = "".join(p.read_text() for p in (build.ROOT / "tools/grafana").iterdir() if p.suffix in (".json", ".yml"))
    with urllib.request.urlopen(f"http://{leader.client}/metrics", timeout=WAIT_S) as response:
        exported = set(re.findall(r"^\w+", response.read().decode(), re.M))
    assert set(re.findall(r"\b(?:ringpost_raft|ringpost_durable|etcd_disk)_\w+", dashboard)) <= exported


def test_basics(start):
    """Keys, leases and compaction are replicated, and survive the loss of the leader and of all processes."""
    c = start(SmallCluster())
    assert c.nodes[0].put("first", "1") == 2
    for i in range(30):
        c.nodes[i % 3].put("k", str(i))
        assert c.nodes[(i + 1) % 3].get("k") == str(i)
    leader, (a, b) = c.leader(), c.followers()
    assert "this node is the leader" in leader.ctl("status") and f"the leader is node {leader.name}" in a.ctl("status")
    check_dashboard_metrics(leader)
    watch = a.watch("w", "--rev", "1")
    # A member refuses a new watch during an election, so the watch must exist before the leader changes.
    b.put("w", "before")
    watch.wait("before")
    kept = a.post("lease/grant", {"TTL": 600})["ID"]
    b.put("kept", "x", lease=kept)
    assert b.post("lease/keepalive", {"ID": kept})["result"]["TTL"] == "600"
    leader.etcdctl("move-leader", a.id())
    assert c.leader() is a
    assert "etcdserver: not leader" in b.post("maintenance/transfer-leadership", {"targetID": 1})["message"]
    a.etcdctl("move-leader", leader.id())
    b.put("lost", "x", lease=a.post("lease/grant", {"TTL": 2})["ID"])

    leader.kill()
    # The member holds the write until a new leader is elected.
    revision = b.put("w", "after")
    watch.wait("after")
    wait_until("the lease expires under the new leader", lambda: a.get("lost") is None)
    b.etcdctl("compact", "--physical", revision)
    assert "etcdserver: unhealthy cluster" in a.etcdctl("member", "remove", b.id(), check=False).stderr
    b.kill()
    a.wait_condition("no_leader")
    assert a.get("k", serializable=True) == "29"
    assert "no leader" in a.post("kv/range", {"key": b64("k")}, **{"Grpc-Metadata-hasleader": "true"})["message"]
    assert a.stats("etcd_server_has_leader")["etcd_server_has_leader"] == 0

    c.restart()
    assert [leader.get(k) for k in ("k", "w", "kept", "lost")] == ["29", "after", "x", None]
    assert "compacted" in leader.post("kv/range", {"key": b64("k"), "revision": 2})["message"]
    c.check_equal()
    # A leader that stops passes its role on first.
    leader = c.leader()
    assert leader.stop() == 0
    assert leader.log_text().rindex("is the leader in term") > leader.log_text().rindex("signal 15")


def test_membership(start):
    """A learner joins by a snapshot and is promoted. A wiped member waits, and a removed member exits."""
    c = start(SmallCluster(snapshot_count=20))
    a, b, wiped = c.nodes
    for i in range(60):
        a.put(f"k{i}", "v" * 20000)
    new = c.create(initial_cluster_state="existing")
    added = b.post("cluster/member/add", {"peerURLs": [new.peer_url], "isLearner": True})["member"]["ID"]
    refusal = a.post("cluster/member/promote", {"ID": added})["message"]
    assert "etcdserver: can only promote a learner member which is in sync with leader" in refusal
    c.start(new)
    assert new.status()["isLearner"] and new.stat("raft_snapshots_installed") >= 1
    a.etcdctl("member", "promote", new.id())
    assert a.stat("raft_voters") == 4 and new.get("k59")

    wiped_id = wiped.id()
    wiped.kill()
    shutil.rmtree(wiped.data)
    wiped.start()
    wait_until("the wiped member waits", lambda: "with another data_dir" in wiped.log_text())
    wiped.kill()

    # etcd's procedure for a replacement works too. The replacement has the same URL.
    a.etcdctl("member", "remove", wiped_id)
    a.etcdctl("member", "add", wiped.name, "--peer-urls", wiped.peer_url)
    wiped.extra = dict(new.extra, nats=wiped.extra["nats"], shm=wiped.extra["shm"])
    c.start(wiped)
    a.wait_stat("raft_voters", 4)
    leader = c.leader()
    c.followers()[0].etcdctl("member", "remove", leader.id())
    assert leader.exit_status() == 0 and "removed from the cluster" in leader.log_text()
    c.leader().put("last", "x")
    c.check_equal()
    assert len(c.leader().post("cluster/member/list", {})["members"]) == 3
    for n in c.running():
        n.wait_stat("link_bundles_up", 2)
        wait_until(f"{n.name} has forgotten the removed members", lambda: len(n.ctl_json("links")["links"]) == 2)


def test_two_additions(start):
    """A member joins with the initial_cluster that etcdctl prints while another new member has not started."""
    c = start(SmallCluster(1))
    founder, first, second = c.nodes[0], c.create(), c.create()
    founder.etcdctl("member", "add", first.name, "--peer-urls", first.peer_url)
    output = founder.etcdctl("member", "add", second.name, "--peer-urls", second.peer_url).stdout
    printed = re.search(r'ETCD_INITIAL_CLUSTER="(.*)"', output)[1]
    assert f"={first.peer_url}" in printed.split(",")
    second.extra.update(initial_cluster=printed, initial_cluster_state="existing")
    c.start(second)
    second.put("k", "v")


def test_tls(start, ca):
    """Members connect over https, and a new member joins that way."""
    c = start(SmallCluster(1, peer_scheme="https", tls={
        "peer_cert_file": ca.path("node.pem"), "peer_key_file": ca.path("node.key"), "peer_ca_file": ca.cert}))
    a, b = c.nodes[0], c.create(initial_cluster_state="existing")
    a.etcdctl("member", "add", b.name, "--peer-urls", b.peer_url)
    a.put("large", "v" * 1000000)
    c.start(b)
    assert len(b.get("large")) == 1000000


def test_recovery(start, tmp_path):
    """A backup restores keys, leases and users. One survivor can form a new cluster."""
    c = start(SmallCluster())
    a, b, _ = c.nodes
    lease = a.post("lease/grant", {"TTL": 600})["ID"]
    a.put("k", "old")
    revision = a.put("k", "saved", lease=lease)
    a.etcdctl("user", "add", "alice:pw")
    b.etcdctl("snapshot", "save", tmp_path / "backup.db")
    a.put("k", "later")
    with c.crashed():
        for n in c.nodes:
            n.restore(tmp_path / "backup.db")
    assert a.get("k") == "saved" and a.get("k", revision=revision - 1) == "old"
    assert a.etcdctl("user", "list").stdout.split() == ["alice"]
    assert a.post("lease/timetolive", {"ID": lease, "keys": True})["keys"] == [b64("k")]
    assert a.put("k2", "x") == revision + 1
    c.check_equal()

    a.stop()
    c.kill()
    a.flags = ["--force-new-cluster"]
    c.start(a)
    a.put("k3", "y")
    a.flags = []
    c.restart(a)
    assert [a.get("k2"), a.get("k3")] == ["x", "y"] and len(a.post("cluster/member/list", {})["members"]) == 1
    # A former member cannot disturb the new cluster.
    b.start()
    assert b.exit_status() == 0 and "removed from the cluster" in b.log_text()


def test_ran_alone(start, tmp_path):
    """Only a directory that was created without initial_cluster, and never had another member, refuses other nodes."""
    c = SmallCluster(1, initial_cluster=[])
    n, other_url = c.nodes[0], f"http://127.0.0.1:{free_port()}"
    n.extra["initial_advertise_peer_urls"] = n.peer_url
    alone, both = c.initial_cluster(), f"{c.initial_cluster()},other={other_url}"

    def restart(initial_cluster, state="new", force=False):
        n.kill()
        n.extra.update(initial_cluster=initial_cluster, initial_cluster_state=state)
        n.flags = ["--force-new-cluster"] if force else []
        n.start()

    def serves(initial_cluster, **options):
        restart(initial_cluster, **options)
        c.wait_ready()
        assert n.get("k") == "v"

    def refuses(**options):
        before = n.log_text().count("etcdctl member add")
        restart(both, **options)
        assert n.exit_status() == EXIT_START and n.log_text().count("etcdctl member add") > before
        assert "initial_cluster: the option names other nodes" in n.log_text()
        status, messages = n.check_config()
        assert status == EXIT_START and "the option names other nodes" in messages

    def restore():
        n.kill()
        shutil.rmtree(n.data)
        n.etcdctl("snapshot", "restore", tmp_path / "backup.db", "--data-dir", n.data)

    start(c)
    n.put("k", "v")
    n.etcdctl("snapshot", "save", tmp_path / "backup.db")
    refuses()
    refuses(state="existing")
    serves(alone, force=True)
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


def test_check_config(start):
    """--check-config accepts a new, a running and a stopped member, and changes no file."""
    def files():
        return {p: p.stat().st_mtime_ns for p in pathlib.Path(n.data).rglob("*")}

    c = SmallCluster(1)
    n, = c.nodes
    n.extra["shm"] = {"socket": os.path.join(n.data, "client.sock")}
    assert n.check_config() == (0, "") and not os.path.exists(n.data)
    start(c)
    n.put("k", "v")
    status, messages = n.check_config()
    assert status == 0 and "seems to be running" in messages
    n.kill()
    before = files()
    assert n.check_config() == (0, "") and files() == before
    n.extra.update(postgres={"url": "host=/run", "upsert": "/a/=public.t:id"}, local_prefix=["/a/b/"])
    status, messages = n.check_config()
    assert status != 0 and "only some keys under /a/" in messages


def test_damage(start):
    """A member refuses damaged files and a locked directory, and the others continue."""
    c = start(SmallCluster(snapshot_count=10))
    a, b, victim = c.nodes
    for i in range(25):
        a.put(f"k{i}", "marker" * 1000)
    wait_until("the member has a snapshot", lambda: victim.stat("raft_snapshots_saved"))
    victim.get("k0")
    victim.stop()
    for name, change, text in [("log.mdb", lambda d: d[:8192], "truncated or corrupt"),
                               ("log.mdb", lambda d: d.replace(b"marker", b"merker"), "wrong checksum"),
                               ("snapshot", lambda d: d[:-1], "wrong checksum"),
                               ("identity", lambda d: b"\0" + d[1:], "identity is corrupt")]:
        path = pathlib.Path(victim.data, name)
        intact = path.read_bytes()
        path.write_bytes(change(intact))
        victim.start()
        assert victim.exit_status() == EXIT_START and text in victim.log_text().splitlines()[-1]
        status, messages = victim.check_config()
        assert status == EXIT_START and text in messages
        path.write_bytes(intact)

    own, victim.data = victim.data, a.data
    victim.start()
    assert victim.exit_status() == EXIT_START and "in use by another process" in victim.log_text()
    b.put("later", "x")
    victim.data = own
    c.start(victim)
    c.check_equal()
    # A truncation in place could hit a write in progress, which then ends the process with SIGBUS.
    empty = pathlib.Path(victim.data, "empty")
    empty.touch()
    empty.replace(empty.with_name("log.mdb"))
    b.put("last", "x")
    assert victim.exit_status() == EXIT_SERVE and "truncated or deleted" in victim.log_text()


def test_quota(start):
    """All members raise NOSPACE at the same write, although only the leader has a small quota."""
    # A long election timeout keeps the leader in place on a busy machine.
    c = start(SmallCluster(election_timeout=2000))
    leader, (a, b) = c.leader(), c.followers()
    leader.reload(quota_backend_bytes=100000)
    refusals = [a.refusal("k", "v" * 30000) for _ in range(5)]
    assert "database space exceeded" in refusals[-1]
    assert "NOSPACE" in b.etcdctl("alarm", "list").stdout
    c.check_equal()
    b.etcdctl("compact", "--physical", b.status()["header"]["revision"])
    b.etcdctl("alarm", "disarm")
    a.put("k", "small")
    c.check_equal()


@pytest.mark.long
def test_catch_up(start):
    """A member that was down receives a snapshot that is larger than the memory budget for clients."""
    c = start(SmallCluster(snapshot_count=16, limits={"client_memory_bytes": "16 MiB"}))
    leader, (_, late) = c.leader(), c.followers()
    with c.crashed(late):
        for i in range(32):
            leader.put(f"k{i}", "v" * 1000000)
    c.check_equal()
    assert late.stat("raft_snapshots_installed") >= 1 and late.stat("grpc_conns_evicted_memory") == 0


def test_full_disk(start):
    """A member on a full disk refuses writes, serves reads, and recovers when space returns."""
    c = SmallCluster(1)
    n, = c.nodes
    faults.limit_disk(n, 4 * MIB)
    start(c)
    n.put("k", "before")
    ballast = faults.fill_disk(n, 0)
    assert "may or may not take effect" in n.refusal("large", "v" * 200000)
    assert "the write is refused because the disk" in n.refusal("refused")
    assert n.get("k") == "before"
    n.wait_condition("disk_full")
    os.unlink(ballast)
    wait_until("writes work again", lambda: n.put("k", "after"))
    assert n.get("refused") is None


@pytest.mark.long
def test_old_copy(start, tmp_path):
    """A member that starts from an old copy of its directory exits, if the leader remembers its later writes."""
    c = start(SmallCluster(election_timeout=2000))
    leader, (victim, _) = c.leader(), c.followers()
    term = leader.status()["raftTerm"]
    victim.stop()
    copy = shutil.copytree(victim.data, str(tmp_path / "copy"))
    c.start(victim)
    leader.put("k", "v")
    leader.wait_stat("raft_lag_entries", 0)
    victim.kill()
    victim.data = copy
    victim.start()
    # A new leader knows nothing of the lost writes, and a stalled host can cause an election.
    wait_until("the member exits", lambda: victim.process.poll() or leader.status()["raftTerm"] != term)
    if victim.process.poll():
        assert victim.exit_status() == EXIT_SERVE and "is an old copy" in victim.log_text()


def test_late_keepalive(start):
    """A keepalive for an expired lease waits until the leader has revoked the lease."""
    n, = start(SmallCluster(1)).nodes
    lease = n.post("lease/grant", {"TTL": 2})["ID"]
    # The alarm makes the leader's revocation fail, so the lease stays in its expired state.
    alarm = {"alarm": "CORRUPT", "memberID": 1}
    n.post("maintenance/alarm", {"action": "ACTIVATE", **alarm})
    wait_until("the lease expires", lambda: n.post("lease/timetolive", {"ID": lease})["TTL"] == "-1")
    response = concurrent.futures.ThreadPoolExecutor().submit(n.post, "lease/keepalive", {"ID": lease})
    assert not concurrent.futures.wait([response], 0.5).done
    n.post("maintenance/alarm", {"action": "DEACTIVATE", **alarm})
    assert "TTL" not in response.result()["result"]
    assert "leases" not in n.post("lease/leases", {})


def test_stream_survives_restart(start):
    c = start(SmallCluster(1))
    n, = c.nodes
    assert "config" in connect(n.nats).add_stream("S")
    c.restart()
    wait_until("the stream exists again", lambda: connect(n.nats).must(f"{API}STREAM.NAMES")["streams"] == ["S"])
