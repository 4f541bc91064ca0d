# SPDX-License-Identifier: Apache-2.0
"""Stores every kind of content in a cluster, and checks that content after an upgrade or a restore.

check() must accept all recordings, so a check of a new kind of content depends on the version that has stored it.
"""
import json
import pathlib
import shutil
import tarfile
import tempfile

from clients.programs import Program
from harness import build, bulk, nats_wire
from harness.common import KIB, MIB, run, wait_until
from harness.members import SmallCluster
from harness.queue_client import Consumer
from harness.users import PASSWORD

RECORDED = pathlib.Path(__file__).with_name("recorded")
AS_ROOT, AS_SHOP = f"--user=root:{PASSWORD}", f"--user=shop:{PASSWORD}"
ORDERS = {"durability": "disk", "deliveries_max": 1}
QUOTA = {"queues": 7}
LEASE = 0x1234
LARGE = "0123456789" * 20 * KIB
HEADERS = {"Nats-Msg-Id": "once", "Colour": "blue"}
TASKS = {"good": "succeeded", "bad": "failed", "unwanted": "cancelled", "later": "delayed", "next": "waiting"}
# A checkpoint moves the first of these queues to files of its own, and the second stays in the write-ahead log.
TASK_QUEUES = ("old-tasks", "new-tasks")
# From this release on, a queue without settings stores its messages.
FIRST_ON_DISK_BY_DEFAULT = (0, 10)
# From this release on, an outcome has its history and its traceback.
FIRST_WITH_HISTORIES = (0, 11)
INIT_HOSTS = ("a=127.0.0.2", "b=127.0.0.3", "c=127.0.0.4")


def numbers(version):
    return tuple(map(int, version.split(".")))


def make_cluster(nodes):
    """Returns members that soon have a Raft snapshot as well as a log."""
    return SmallCluster(nodes, snapshot_count=20)


def states(node, queue):
    """Returns the state of each message of a queue, by its key."""
    messages = json.loads(node.run_ctl("queue", "peek", queue, "-n", "100", "-j").stdout)["messages"]
    return {m["key"]: m["state"] for m in messages}


def fail_next(node, queue):
    consumer = Consumer(queue).start(node)
    node.put(consumer.take().key.decode(), "retry:0")
    node.etcdctl("del", consumer.key)


def fill_keys(node):
    node.put("/settings/colour", "green")
    node.post("lease/grant", {"ID": LEASE, "TTL": 86400})
    node.put("/settings/leased", "yes", lease=LEASE)
    node.put("/ringpost/quotas/shop-", json.dumps(QUOTA))


def fill_messages(node):
    node.define("orders", **ORDERS)
    node.run_ctl("publish", "orders", "poison", "-k", "bad")
    fail_next(node, "orders")
    node.run_ctl("publish", "orders", "soup", "-k", "later", "--delay", "720h")
    node.run_ctl("publish", "orders", "pizza", "-k", "now")
    wait_until("a message is parked", lambda: states(node, "orders") == {"bad": "parked", "later": "delayed", "now": "ready"})

    node.define("dead", durability="disk")
    node.define("mail", **ORDERS, dead_letter="dead")
    node.run_ctl("publish", "mail", "undeliverable")
    fail_next(node, "mail")
    wait_until("the dead letter has moved", lambda: states(node, "dead") and not states(node, "mail"))
    node.run_ctl("publish", "mail", input=LARGE)
    node.run_ctl("publish", "mail", "urgent", "--priority=9", "--group=eu", "--affinity=anna")


def fill_tasks(node, queue):
    node.define(queue, durability="disk")
    node.run_ctl("task", "submit", queue, "echo done", "--id=good")
    node.run_ctl("task", "submit", queue, "(seq 500; echo no dough) >&2; exit 7", "--id=bad", "--attempts=1")
    with Program(*node.ctl_command("work", queue, "--name=oven", "--", "sh")) as worker:
        node.run_ctl("task", "result", queue, "good")
        node.run_ctl("task", "result", queue, "bad", status=1)
        worker.stop()
    wait_until("the worker has left", lambda: not json.loads(node.run_ctl("consumers", queue, "-j").stdout)["consumers"])
    node.run_ctl("task", "submit", queue, "true", "--id=unwanted")
    node.run_ctl("task", "cancel", queue, "unwanted")
    node.run_ctl("task", "submit", queue, "true", "--id=later", "--delay=720h")
    node.run_ctl("task", "submit", queue, "echo resumed", "--id=next")


def fill_stream(client, replicas):
    client.create("EVENTS", replicas=replicas)
    client.add_consumer("EVENTS")
    client.publish((b"EVENTS.x", b"%d" % i) for i in range(3))
    client.must("EVENTS.y", b"3", HEADERS)
    client.consume("EVENTS", 1)


def cause_checkpoint(node, client, replicas):
    client.create("FILLER", replicas=replicas)
    client.add_consumer("FILLER")
    before = node.stat("durable_checkpoints")
    for _ in range(200):
        client.fill("FILLER", 1, MIB)
        client.consume("FILLER", 1)
        if node.stat("durable_checkpoints") > before:
            return
    raise AssertionError("the node has made no checkpoint")


def fill(c, version):
    """Stores what the release `version` can keep."""
    node = c.nodes[0]
    fill_keys(node)
    fill_messages(node)
    if numbers(version) >= FIRST_ON_DISK_BY_DEFAULT:
        node.run_ctl("publish", "plain", "by default")
    fill_tasks(node, TASK_QUEUES[0])
    client = bulk.Client(node)
    fill_stream(client, len(c.nodes))
    cause_checkpoint(node, client, len(c.nodes))
    client.close()
    fill_tasks(node, TASK_QUEUES[1])
    for words in (f"user add root:{PASSWORD}", "user grant-role root root", f"user add shop:{PASSWORD}", "role add shop",
                  "role grant-permission shop --prefix readwrite /settings/", "user grant-role shop shop", "auth enable"):
        node.etcdctl(*words.split())


def stored_json(node, key):
    return json.loads(node.etcdctl(AS_ROOT, "get", "--print-value-only", key).stdout)


def check_histories(node, queue):
    for name, cause in (("good", "succeeded"), ("bad", "error")):
        status = json.loads(node.run_ctl(AS_ROOT, "task", "status", queue, name, "-j").stdout)
        attempt, = status["history"]["attempts"]
        assert (attempt["worker"], attempt["cause"]) == ("oven", cause)
        assert 0 < status["history"]["submitted_at_ms"] <= attempt["started_at_ms"] <= attempt["ended_at_ms"]
    assert "no dough" in status["error"]["traceback"]


def check_tasks(node, queue):
    def task(*words, **options):
        return node.run_ctl(AS_ROOT, "task", *words, **options)

    assert {name: json.loads(task("status", queue, name, "-j").stdout)["state"] for name in TASKS} == TASKS
    assert task("result", queue, "good").stdout == "done\n"
    assert "status 7" in task("result", queue, "bad", status=1).stderr
    with Program(*node.ctl_command(AS_ROOT, "work", queue, "--", "sh")) as worker:
        assert task("result", queue, "next").stdout == "resumed\n"
        task("retry", queue, "bad")
        assert "status 7" in task("result", queue, "bad", status=1).stderr
        worker.stop()


def check(c, version, is_restored=False):
    """Checks and consumes what the release `version` has stored."""
    node = c.nodes[-1]
    bulk.wait_served(c, ["orders", "EVENTS"])
    assert node.etcdctl(AS_SHOP, "get", "--print-value-only", "/settings/colour").stdout == "green\n"
    assert "permission denied" in node.etcdctl(AS_SHOP, "get", "/other", check=False).stderr
    assert stored_json(node, "/ringpost/queues/orders") == ORDERS
    assert states(node, "orders") == {"bad": "parked", "later": "delayed", "now": "ready"}
    assert node.run_ctl(AS_ROOT, "consume", "orders", "-n1").stdout == "pizza\n"
    client = nats_wire.Client(node.nats, **{"user": "root", "pass": PASSWORD})
    assert [client.fetch("EVENTS")[0].data for _ in range(2)] == [b"1", b"2"]

    message, = client.fetch("EVENTS")
    assert (message.subject, message.data) == ("EVENTS.y", b"3")
    assert b"Colour: blue" in message.headers
    # A backup has no deduplication windows.
    assert is_restored or client.must("EVENTS.y", b"3", HEADERS)["duplicate"]
    assert "/settings/leased" in node.etcdctl(AS_ROOT, "lease", "timetolive", "--keys", f"{LEASE:x}").stdout
    assert stored_json(node, "/ringpost/quotas/shop-") == QUOTA
    bulk.wait_served(c, ["mail", "dead", *TASK_QUEUES])
    assert node.run_ctl(AS_ROOT, "consume", "mail", "-n2").stdout.split() == ["urgent", LARGE]
    assert "undeliverable" in node.run_ctl(AS_ROOT, "consume", "dead", "-n1").stdout
    for queue in TASK_QUEUES:
        if numbers(version) >= FIRST_WITH_HISTORIES:
            check_histories(node, queue)
        check_tasks(node, queue)
    if numbers(version) >= FIRST_ON_DISK_BY_DEFAULT:
        bulk.wait_served(c, ["plain"])
        assert node.run_ctl(AS_ROOT, "consume", "plain", "-n1").stdout == "by default\n"
    client.close()


def record(version):
    """Writes the archive with a data directory and a backup of the programs under test."""
    with make_cluster(1) as c, tempfile.TemporaryDirectory() as folder:
        c.join()
        fill(c, version)
        node, = c.nodes
        node.run_ctl(AS_ROOT, "backup", f"{folder}/backup")
        assert node.stop() == 0
        with tarfile.open(RECORDED / f"data-{version}.tar.xz", "w:xz") as archive:
            archive.add(node.data, "data")
            archive.add(f"{folder}/backup", "backup")


def record_init(version):
    """Keeps the configurations that `ringpostctl init` writes for a member and for an edge node."""
    with tempfile.TemporaryDirectory() as folder:
        run(build.program("ringpostctl"), "init", "--dir", f"{folder}/cluster", *INIT_HOSTS)
        for role, files in (("member", "hosts/a"), ("edge", "edge")):
            shutil.copy(f"{folder}/cluster/{files}/ringpost.yml", RECORDED / f"init-{version}-{role}.yml")
