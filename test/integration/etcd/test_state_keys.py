# SPDX-License-Identifier: Apache-2.0
"""Tests the keys under /_ringpost/, through which an etcd client reads the cluster's state and runs commands."""
import base64
import json
import os
import signal
import subprocess
import threading
import uuid

import pytest

from harness import guides
from harness.cluster import Cluster
from harness.common import WAIT_S, b64, run, wait_until
from harness.members import SmallCluster
from harness.namespaces import NamespaceCluster
from harness.protobuf import field
from harness.secure_cluster import PASSWORD
from harness.shell import Shell
from harness.users import DENIED, NO_USER, AuthCluster, User, Watch, prefix_end

GUIDE = "how-to/etcdctl.md"
QUEUES, DO = "/_ringpost/queue/", "/_ringpost/do/"
both_modes = pytest.mark.parametrize("in_memory", [False, True], ids=["raft", "broadcast"])


def get(node, *words):
    """Returns the response of `etcdctl get`, with `kvs` as a dictionary in the order of the response."""
    response = json.loads(node.etcdctl("get", "-w", "json", *words).stdout)
    pairs = [(kv["key"], kv.get("value", "")) for kv in response.get("kvs", [])]
    return {**response, "kvs": {base64.b64decode(k).decode(): base64.b64decode(v).decode() for k, v in pairs}}


def state(node, key):
    return json.loads(node.value(f"/_ringpost/{key}"))


def do(node, command, value):
    assert node.etcdctl("put", DO + command, "--", value).stdout == "OK\n"


def refusal(node, command, value):
    result = node.etcdctl("put", DO + command, "--", value, check=False)
    assert result.returncode != 0
    return result.stderr


def publish(node, queue, count):
    node.run_ctl("publish", queue, "x", "--count", count)


def follow_guide(c, text, then=""):
    """Runs a block of the guide, with the endpoints of all nodes."""
    env = dict(os.environ, ETCDCTL_API="3", ETCDCTL_ENDPOINTS=",".join(n.client for n in c.nodes))
    return run("bash", "-c", guides.block(GUIDE, text) + then, env=env).stdout


def without_ages(row):
    return {name: value for name, value in row.items() if not name.endswith("_ns")}


@both_modes
def test_state_and_commands(start, in_memory):
    c = start(Cluster(in_memory=in_memory))
    check_queue_key(c)
    check_ranges(c)
    check_unstored(c.nodes[0])
    check_queue_commands(c)
    check_node_commands(c)
    check_bad_commands(c.nodes[0])
    assert not c.nodes[0].keys(DO)


def check_queue_key(c):
    a, b = c.nodes
    publish(a, "orders", 3)
    for n in c.nodes:
        row = state(n, "queue/orders")
        listed, = json.loads(n.run_ctl("queues", "orders", "-x", "-j").stdout)["queues"]
        assert without_ages(row) == without_ages(listed) and row.keys() == listed.keys()
        assert row["messages"] == 3 and row["ready_oldest_ns"] > 0
    assert '"ready":3' in follow_guide(c, "slots_free")

    sh = Shell(c)
    worker = sh.work("pool", "--slots", "3", "--", "sh")
    job = sh.hold("pool", "go")
    for n in c.nodes:
        row = state(n, "queue/pool")
        assert (row["in_flight"], row["workers_ready"], row["slots_free"]) == (1, 1, 2)
    sh.release("go", job)
    worker.terminate()
    assert worker.wait(WAIT_S) == 0

    link = state(b, "link/n0/n1")
    assert (link["from"], link["node"], link["state"], link["reason"]) == (a.hex_id, b.hex_id, "up", "")
    assert link.keys() == a.ctl_json("links")["links"][0].keys()


def check_ranges(c):
    a, b = c.nodes
    for node, queue in (a, "r2"), (b, "r1"), (b, "r3 x"), (a, "s"):
        publish(node, queue, 1)
    r1, r2, r3 = (QUEUES + name for name in ("r1", "r2", "r3 x"))
    assert list(get(a, "--prefix", QUEUES + "r")["kvs"]) == [r1, r2, r3]
    assert list(get(a, r2, QUEUES + "s")["kvs"]) == [r2, r3]
    assert not get(a, QUEUES + "r")["kvs"] and not get(a, QUEUES)["kvs"] and not get(a, QUEUES + "x" * 5000)["kvs"]
    page = get(a, "--prefix", QUEUES + "r", "--limit", "2", "--keys-only")
    assert (page["kvs"], page["more"], page["count"]) == ({r1: "", r2: ""}, True, 3)
    assert list(get(a, "--prefix", QUEUES + "r", "--limit", "1", "--order", "DESCEND")["kvs"]) == [r3]
    counted = User(a).ok("kv/range", key=b64(r1), range_end=b64(r3), count_only=True)
    assert counted["count"] == "2" and "kvs" not in counted
    assert json.loads(base64.b64decode(User(b).get(r2)["kvs"][0]["value"]))["messages"] == 1

    everything = list(get(a, "--prefix", "/_ringpost/")["kvs"])
    assert everything == sorted(everything)
    assert everything[:4] == ["/_ringpost/link/n0/n1", "/_ringpost/link/n1/n0", *a.keys("/_ringpost/node/")] and r1 in everything
    stored = User(a).ok("kv/range", key=b64("/_ringpost/"), range_end=b64("/_ringpost0"), min_mod_revision=1)["kvs"]
    assert stored == User(a).ok("kv/range", key=b64("/_ringpost/node/"), range_end=b64("/_ringpost/node0"))["kvs"]
    for words in ("--prefix", "/_"), ("--from-key", "/_ringpost/"), ("--prefix", ""):
        assert not [key for key in get(a, *words)["kvs"] if key.startswith("/_ringpost/")]


def check_unstored(node):
    user = User(node)
    for key, end in (QUEUES + "orders", ""), ("/_ringpost/link/", "/_ringpost/link0"), ("/_ringpost/port/", "/_ringpost0"):
        assert "poll the state with a plain get" in Watch(user, key, end).refusal
    assert "poll the state" in node.etcdctl("watch", "--prefix", QUEUES, check=False).stderr
    assert not Watch(user, "/_ringpost/", "/_ringpost0").refusal
    assert "plain get" in user.post("kv/txn", success=[{"request_range": {"key": b64(QUEUES + "orders")}}]).error
    assert "no revisions" in node.etcdctl("get", QUEUES + "orders", "--rev", "1", check=False).stderr
    assert "reserved" in user.put(QUEUES + "orders").error

    lease = user.ok("lease/grant", TTL=600)["ID"]
    assert "outside any txn" in user.txn_put(DO + "queue-purge", "orders").error
    assert "without a lease" in user.post("kv/put", key=b64(DO + "queue-purge"), value=b64("orders"), lease=lease).error
    assert state(node, "queue/orders")["messages"] == 3


def check_queue_commands(c):
    a, b = c.nodes
    other = b if state(a, "queue/orders")["here"] else a
    follow_guide(c, "queue-purge")
    assert state(other, "queue/orders")["messages"] == 2
    do(other, "queue purge", "orders --outcomes")
    assert state(other, "queue/orders")["messages"] == 2
    assert not User(other).put(DO + "queue-purge", "orders\n").error
    assert state(other, "queue/orders")["messages"] == 0
    do(a, "queue-purge", '"r3 x"')
    assert state(a, "queue/r3 x")["messages"] == 0
    assert 'purge the queue "orders"' in other.log_text()

    # The removal of a consumer returns its message, which has then used its only delivery.
    a.run_ctl("queue", "set", "bills", "deliveries_max=1")
    who = uuid.uuid4()
    watch = a.watch(f"/q/bills/c/{who}")
    b.wait_registered("bills")
    b.etcdctl("put", "/q/bills/p/k", "bill")
    key = watch.wait("bill")
    a.etcdctl("put", key, "retry:0")
    wait_until("the message is parked", lambda: state(b, "queue/bills")["parked"] == 1)
    do(b, "consumer-remove", f"bills {who}")
    wait_until("the consumer has gone", lambda: state(a, "queue/bills")["consumers_local"] == 0)
    assert "has no consumer" in refusal(b, "consumer-remove", f"bills {uuid.uuid4()}")
    assert "has no parked message 7" in refusal(b, "parked-requeue", "bills 7")
    do(b, "parked-requeue", "bills")
    assert state(b, "queue/bills")["parked"] == 0


def check_node_commands(c):
    a, b = c.nodes
    b.extra["max_txn_ops"] = "many"
    b.write_config()
    assert "nothing has changed" in refusal(a, "reload", "n1") and "max_txn_ops" in refusal(a, "reload", b.hex_id)
    b.extra["max_txn_ops"] = 77
    b.write_config()
    do(a, "reload", "n1")
    assert "max_txn_ops: 77" in b.ctl("config") and "max_txn_ops: 77" not in a.ctl("config")

    record = f"/_ringpost/node/{b.node_id}"
    before = a.value(record)
    do(a, "drain", "n1")
    wait_until("the key shows the end of the drain", lambda: ";state=drained;queues=0;messages=0;consumers=0" in a.value(record))
    assert (a.ctl_json("status")["state"] != "drained", b.ctl_json("status")["state"]) == (True, "drained")
    do(b, "undrain", "n1")
    wait_until("the key shows no drain", lambda: a.value(record) == before)


def check_bad_commands(node):
    for command, value, text in (
            ("drain", "", "name the node"), ("reload", "n0 n1", "must be NODE"), ("drain", "n1 --now", "[--force]"),
            ("undrain", "n7", 'no node has the name or id "n7"'), ("stop", "n1", "expected one of safe-to-stop, drain"),
            ("x" * 100, "n1", "unknown command"), ("queue-purge", "nothing", "does not exist"), ("queue-purge", "a/b", "QUEUE"),
            ("queue-purge", "s --count 0", "QUEUE"), ("queue-purge", '"s', "QUEUE"), ("queue-purge", "s " * 2000, "QUEUE"),
            ("parked-requeue", "s -1", "[ID]"), ("consumer-remove", "s 12", "UUID"), ("undrain", "\x1b[2J", r"\\x1b[2J")):
        assert text in refusal(node, command, value), (command, value)
    assert state(node, "queue/s")["messages"] == 1


@both_modes
def test_rights(start, in_memory):
    a, b = start(AuthCluster(nodes=2, in_memory=in_memory)).nodes
    root = wait_until("root can log in", lambda: User(a, "root"))
    root.add_user("ringpost-monitor")
    monitor, reader = User(a, "ringpost-monitor"), root.tenant("reader", readwrite=["/_ringpost/"])
    owner = root.tenant("owner", readwrite=["/q/orders/"])
    assert not root.put("/q/orders/p/1").error

    def kinds(user):
        found = user.ok("kv/range", key=b64("/_ringpost/"), range_end=b64(prefix_end("/_ringpost/")))["kvs"]
        return {base64.b64decode(kv["key"]).decode().split("/")[2] for kv in found}

    assert (kinds(root), kinds(monitor), kinds(reader)) == ({"link", "node", "queue"}, {"link", "queue"}, {"node"})
    assert NO_USER in User(a).get(QUEUES + "orders").error and NO_USER in User(a).put(DO + "reload", "n1").error
    for user in reader, owner:
        assert DENIED in user.get(QUEUES + "orders").error and DENIED in user.put(DO + "safe-to-stop", "n1").error
    for command, value in (("drain", "n0"), ("drain", "n1"), ("undrain", "n1"), ("reload", "n1"), ("queue-purge", "orders"),
                           ("parked-requeue", "orders")):
        for user in monitor, reader, owner:
            assert DENIED in user.put(DO + command, value).error, command
    wait_until("the monitor learns that a stop is safe", lambda: not monitor.put(DO + "safe-to-stop", "n1").error)

    who = uuid.uuid4()
    assert not Watch(owner, f"/q/orders/c/{who}").refusal
    wait_until("the consumer has a key", lambda: "kvs" in owner.get(f"/q/orders/c/{who}"))
    assert DENIED in reader.put(DO + "consumer-remove", f"orders {who}").error
    assert not owner.put(DO + "consumer-remove", f"orders {who}").error

    # The value names the node, whatever the metadata says.
    assert not root.unary("/etcdserverpb.KV/Put", field(1, DO + "drain") + field(2, "n0"), [("ringpost-node", b.hex_id)]).error
    assert a.ctl_json("status")["state"].startswith("drain") and not b.ctl_json("status")["state"].startswith("drain")
    os.environ["ETCDCTL_USER"] = f"root:{PASSWORD}"
    do(b, "undrain", "n0")
    wait_until("the queue is purged", lambda: not root.put(DO + "queue-purge", "orders").error)
    assert any("root" in line and "purge the queue" in line for line in a.log_text().splitlines())


def test_a_certificate_names_the_user(enter, ca):
    c = AuthCluster(in_memory=True, tls=ca.server_options(ca_file=ca.cert, client_cert_auth=True))
    node, = c.nodes
    node.client = f"https://{node.client}"
    node.extra["listen_client_urls"] = node.client
    enter(c)

    def reload_as(name):
        cert, key = ca.issue(name)
        return node.etcdctl("--cacert", ca.cert, "--cert", cert, "--key", key, "put", DO + "reload", "n0", check=False)

    node.wait_log("ready:")
    assert reload_as("root").returncode == 0 and DENIED in reload_as("stranger").stderr


def test_other_hosts_only_read_while_auth_is_off(start):
    c = start(NamespaceCluster(1))
    node, = c.nodes
    publish(node, "orders", 1)
    c.enter_hub()
    remote = User(node, source="10.98.0.100")
    assert "kvs" in remote.get(QUEUES + "orders") and not remote.put(DO + "safe-to-stop", "n0").error
    for command, value in ("drain", "n0"), ("reload", "n0"), ("queue-purge", "orders"):
        assert "callers on other hosts" in remote.put(DO + command, value).error


def test_unreachable_queues(start):
    """No queue loses its key, or reports a depth of 0, because its node is frozen, dead or without a majority."""
    c = start(SmallCluster(3))
    a, b, victim = c.nodes
    victim.define("memory", durability="memory")
    victim.define("lone", copies=1)
    for queue in "memory", "lone", "three":
        publish(victim, queue, 2)
    hosts = {queue: c.member(state(a, f"queue/{queue}")["dispatcher"]) for queue in ("memory", "lone", "three")}
    assert hosts["memory"] is hosts["lone"] is victim

    def check_keys(*unreachable):
        rows = {key.removeprefix(QUEUES): json.loads(value) for key, value in get(a, "--prefix", QUEUES)["kvs"].items()}
        assert rows.keys() == hosts.keys()
        for name, row in rows.items():
            assert row.get("messages") == 2 or row.keys() == {"name", "dispatcher", "unreachable"}, row
            assert name not in unreachable or row["unreachable"]
        return rows

    victim.process.send_signal(signal.SIGSTOP)
    check_keys("memory", "lone")
    c.kill(victim)
    wait_until("the other copies have taken over", lambda: "messages" in check_keys("memory", "lone")["three"])
    assert state(a, "queue/lone")["unreachable"] and state(a, "link/n2/")["unreachable"]
    wait_until("the link names the dead peer", lambda: "the peer is unreachable" in state(a, "link/n0/n2")["reason"])
    assert "cannot reach the dispatcher" in refusal(a, "queue-purge", "memory")
    assert "did not answer" in refusal(a, "reload", "n2")
    assert "not safe to stop" in refusal(a, "safe-to-stop", "n1")
    assert "the drain is refused" in refusal(a, "drain", "n1")

    # After a restart, only the Raft store knows the queue whose node is missing.
    c.restart(a, b)
    del hosts["memory"]
    wait_until("the queue with copies is back", lambda: "messages" in check_keys("lone")["three"])
    c.kill(b)
    check_keys("lone")
    c.kill(a)


def test_many_queues(start):
    """A range spans several pages of each node, and several steps."""
    a, b = start(Cluster(in_memory=True)).nodes
    names = [f"q{i:04}" for i in range(1300)]
    for node, share in (a, names[::2]), (b, names[1::2]):
        User(node).call_all("/etcdserverpb.KV/Put", [field(1, f"/q/{name}/p/k") + field(2, "x") for name in share])
    rows = get(a, "--prefix", QUEUES, "--command-timeout", f"{WAIT_S}s")["kvs"]
    assert [(row["name"], row["messages"]) for row in map(json.loads, rows.values())] == [(name, 1) for name in names]

    # Clients that leave in the middle of a range harm nobody.
    method = User(a).channel.unary_unary("/etcdserverpb.KV/Range")
    calls = [method.future(field(1, QUEUES) + field(2, prefix_end(QUEUES)), timeout=i / 200) for i in range(1, 20)]
    for call in calls:
        call.exception()
    a.wait_dispatcher(names[-1])
    b.kill()
    rows = get(a, "--prefix", QUEUES, "--command-timeout", f"{WAIT_S}s")["kvs"]
    assert ["unreachable" in value for value in rows.values()] == [False, True] * 650


def test_the_guide_gives_up_on_a_node_whose_messages_cannot_move(start):
    c = start(Cluster(2, in_memory=True))
    a, b = c.nodes
    follow_guide(c, "empty_node", f"empty_node {b.name}")
    publish(a, "kept", 3)
    assert follow_guide(c, "empty_node", f"TRIES=2 empty_node {a.name} || echo failed").endswith("failed\n")
    assert state(a, "queue/kept")["messages"] == 3
    assert DO in a.etcdctl("put", "/_ringpost/drain", a.name, check=False).stderr


@pytest.mark.repetition(keep=["raft"])
@both_modes
def test_rolling_restart_under_load(start, in_memory):
    """Three nodes are drained and restarted with only etcdctl and signals, and no job fails."""
    c = start(Cluster(3, resume_ms=None, in_memory=in_memory))
    sh = Shell(c)
    sh.work("sh", "--slots", "8", "--", "sh")
    held = sh.hold("sh", "go")
    results, is_done = [], threading.Event()

    def submit():
        while not is_done.is_set():
            job = sh.start("run", "sh", "-t", "5m", "sleep 0.1; echo done", stderr=subprocess.PIPE)
            results.append((*job.communicate(), job.returncode))

    callers = [threading.Thread(target=submit, daemon=True) for _ in range(3)]
    for caller in callers:
        caller.start()
    try:
        for node in c.nodes:
            count = len(results)
            follow_guide(c, "empty_node", f"empty_node {node.name}")
            node.process.terminate()
            assert node.process.wait(WAIT_S) == 0
            node.start()
            wait_until("the node is healthy", lambda: node.etcdctl("endpoint", "health", check=False).returncode == 0)
            wait_until("jobs have ended meanwhile", lambda: len(results) > count + len(callers))
    finally:
        is_done.set()
    for caller in callers:
        caller.join(WAIT_S)
        assert not caller.is_alive()
    sh.release("go", held)
    assert [result for result in results if (result[0], result[2]) != (b"done\n", 0)] == []
