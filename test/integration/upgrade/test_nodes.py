# SPDX-License-Identifier: Apache-2.0
"""Tests the upgrade of nodes from version 0.3, and clusters that have both versions.

data-0.3.1.tar.xz has a data directory and a backup that version 0.3.1 has made with fill(). The tests with the marker
`release` run that version itself, whose build folder RP_BUILD_0_3 names.
"""
import contextlib
import json
import os
import pathlib
import shutil

import pytest

from harness import build, bulk, nats_wire
from harness.cluster import Cluster
from harness.common import skip, wait_until
from harness.durable import wait_state
from harness.members import SmallCluster
from harness.queue_client import Consumer
from harness.users import PASSWORD

FIXTURE = pathlib.Path(__file__).with_name("data-0.3.1.tar.xz")
ORDERS = {"durability": "disk", "deliveries_max": 1}
AS_ROOT, AS_SHOP = f"--user=root:{PASSWORD}", f"--user=shop:{PASSWORD}"


@contextlib.contextmanager
def version_0_3():
    """Within the block, the harness starts the programs of version 0.3."""
    folder = os.environ.get("RP_BUILD_0_3") or skip("RP_BUILD_0_3 names no build folder of version 0.3")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RP_BUILD", folder)
        yield


def states(node, queue):
    """Returns the state of each message of a queue, by its key."""
    messages = json.loads(node.run_ctl("queue", "peek", queue, "-n", "100", "-j").stdout)["messages"]
    return {m["key"]: m["state"] for m in messages}


def fill(c):
    """Stores a key, users, a definition, a stream, and a queue on disk with a parked, a delayed and a ready message."""
    node = c.nodes[0]
    node.put("/settings/colour", "green")
    node.define("orders", **ORDERS)
    node.run_ctl("publish", "orders", "poison", "-k", "bad")
    consumer = Consumer("orders").start(node)
    node.put(consumer.take().key.decode(), "retry:0")
    node.etcdctl("del", consumer.key)
    node.run_ctl("publish", "orders", "soup", "-k", "later", "--delay", "720h")
    node.run_ctl("publish", "orders", "pizza", "-k", "now")
    wait_until("a message is parked", lambda: states(node, "orders") == {"bad": "parked", "later": "delayed", "now": "ready"})

    client = bulk.Client(node)
    client.create("EVENTS", replicas=len(c.nodes))
    client.add_consumer("EVENTS")
    client.publish((b"EVENTS.x", b"%d" % i) for i in range(3))
    client.consume("EVENTS", 1)
    client.close()

    for words in (f"user add root:{PASSWORD}", "user grant-role root root", f"user add shop:{PASSWORD}", "role add shop",
                  "role grant-permission shop --prefix readwrite /settings/", "user grant-role shop shop", "auth enable"):
        node.etcdctl(*words.split())


def check(c, later_states=("delayed",)):
    """Checks everything that fill() has stored."""
    node = c.nodes[-1]
    bulk.wait_served(c, ["orders", "EVENTS"])
    assert node.etcdctl(AS_SHOP, "get", "--print-value-only", "/settings/colour").stdout == "green\n"
    assert "permission denied" in node.etcdctl(AS_SHOP, "get", "/other", check=False).stderr
    definition = node.etcdctl(AS_ROOT, "get", "--print-value-only", "/ringpost/queues/orders").stdout
    assert json.loads(definition) == ORDERS

    found = states(node, "orders")
    assert found.pop("later") in later_states
    assert found == {"bad": "parked", "now": "ready"}
    assert "pizza" in node.run_ctl(AS_ROOT, "consume", "orders", "-n", "1").stdout

    client = nats_wire.Client(node.nats, **{"user": "root", "pass": PASSWORD})
    assert [client.fetch("EVENTS")[0].data for _ in range(2)] == [b"1", b"2"]
    client.close()


def check_fixture(c):
    # The delay in the fixture ends 30 days after the fixture was made.
    check(c, later_states=("delayed", "ready"))


def test_data_directory(enter):
    c = SmallCluster(1)
    shutil.unpack_archive(FIXTURE, c.nodes[0].dir)
    enter(c).wait_ready()
    check_fixture(c)


def test_backup(start, tmp_path):
    shutil.unpack_archive(FIXTURE, tmp_path)
    c = start(SmallCluster(1))
    c.nodes[0].run_ctl("restore", tmp_path / "backup")
    check_fixture(c)


@pytest.mark.release
def test_cluster(start, tmp_path):
    """Follows docs/how-to/upgrade-0.4.md, and then its way back."""
    def stop_all():
        for n in c.nodes:
            n.process.terminate()
        assert [n.exit_status() for n in c.nodes] == [0, 0, 0]

    with version_0_3():
        c = start(SmallCluster(3))
        c.nodes[0].define("cache", durability="replicated")
        c.nodes[0].run_ctl("publish", "cache", "x")
        c.nodes[0].run_ctl("consume", "cache", "-n", "1")
        fill(c)
        c.nodes[0].run_ctl(AS_ROOT, "backup", tmp_path / "backup")
    assert c.nodes[0].check_config()[0] == 0
    stop_all()
    for n in c.nodes:
        shutil.copytree(n.data, f"{n.data}-0.3")
    c.start()
    c.join()
    wait_state(c, "cache", "offline")
    c.nodes[0].run_ctl("recover", "cache", "--accept-loss")
    check(c)
    wait_until("doctor finds no error", lambda: all(f["severity"] != "error" for f in findings(c.nodes[0])))

    stop_all()
    for n in c.nodes:
        shutil.rmtree(n.data)
        os.rename(f"{n.data}-0.3", n.data)
    with version_0_3():
        c.start()
        check(c)

# ---- both versions in one cluster ----


def findings(node):
    return json.loads(node.run_ctl("doctor", "-j", status=None).stdout)["findings"]


def check_report(node):
    """Checks that the log and `doctor` of a new node name the old version and the remedy."""
    node.wait_log("runs version 0.3.1, and cannot exchange messages with this node")
    finding = wait_until("doctor reports the version", lambda: [f for f in findings(node) if f["check"] == "peer_version"])[0]
    assert finding["severity"] == "error"
    assert finding["remedy"] == "stop that node, and start it with this version"


@pytest.mark.parametrize("make_cluster", [Cluster, SmallCluster], ids=["broadcast", "raft"])
def test_old_peer_is_reported(start, tmp_path, make_cluster):
    """The old peer is this build with another version string."""
    program = tmp_path / "ringpostd"
    program.write_bytes(pathlib.Path(build.program("ringpostd")).read_bytes().replace(f"{build.VERSION}\0".encode(), b"0.3.1\0"))
    program.chmod(0o755)
    c = make_cluster(2)
    new, old = c.nodes
    old.launcher = ["sh", "-c", f'exec {program} "$@"']
    start(c)
    check_report(new)

    old.kill()
    old.launcher = []
    old.start()
    c.join()
    wait_until("the report ends", lambda: all(f["check"] != "peer_version" for f in findings(new)))


@pytest.mark.release
def test_mixed_broadcast(start):
    with version_0_3():
        c = start(Cluster(2))
    new, old = c.nodes
    new.stop()
    new.start()
    old.etcdctl("put", "/q/jobs/p/1", "kept")
    check_report(new)
    new.wait_dispatcher("jobs")
    assert new.etcdctl("put", "/q/jobs/p/2", "refused", check=False).returncode != 0
    old.wait_log("cannot exchange messages with node")
    assert "kept" in old.run_ctl("consume", "jobs", "-n", "1").stdout


@pytest.mark.release
def test_mixed_raft(start):
    """A rolling upgrade is reported at each step, and loses nothing that is on disk."""
    with version_0_3():
        c = start(SmallCluster(3))
        fill(c)
    for n in c.nodes:
        n.stop()
        c.start(n)
        if n is not c.nodes[-1]:
            check_report(n)
            c.nodes[-1].wait_log("cannot exchange messages with node")
    check(c)


@pytest.mark.release
def test_new_node_and_old_cluster(start):
    with version_0_3():
        c = start(SmallCluster(1))
    new = c.create()
    new.start()
    reason = "peer n0 runs version 0.3, which cannot form a cluster with this version"
    new.wait_log(reason)
    assert reason in findings(new)[0]["message"]


@pytest.mark.release
def test_old_node_and_new_cluster(start):
    c = start(SmallCluster(1))
    old = c.create(initial_cluster_state="existing")
    with version_0_3():
        old.start()
    old.wait_log("a node of version 0.3 cannot join a cluster of a later version")
    assert old.exit_status() != 0
