# SPDX-License-Identifier: Apache-2.0
"""Tests the read-only role, and the log of the changes of definitions."""
import json
import os
import re
import time

import grpc
import pytest

from harness import build, nats_wire, schemas
from harness.browser import Browser
from harness.cluster import Cluster
from harness.common import b64, run, wait_until, write_private
from harness.members import RaftCluster
from harness.namespaces import ip
from harness.ports import free_port
from harness.protobuf import field
from harness.secure_cluster import PASSWORD, SecureCluster
from harness.users import DENIED, NO_USER, User

ROLE = "ringpost-monitor"
METHODS = re.findall(r"^\trpc (\w+)", (build.ROOT / "proto/ringpost/v1/admin.proto").read_text(), re.M)
READING = {"Access", "Bus", "Config", "Connections", "Consumers", "Copies", "Diagnose", "History", "Links", "Neighbours", "Nodes", "Ports",
           "QueueNames", "Queues", "Quotas", "Rank", "Route", "SafeToStop", "Settings", "Stats", "Status", "Streams"}


def login(user):
    return {"user": user, "pass": PASSWORD}


def add_monitor(node):
    for words in (("role", "add", ROLE), ("user", "add", f"oncall:{PASSWORD}"), ("user", "grant-role", "oncall", ROLE)):
        node.etcdctl(*words)


@pytest.fixture
def node(request, start):
    """A node with required auth and a NATS listener. The parameter chooses the mode."""
    os.environ["ETCDCTL_USER"] = f"root:{PASSWORD}"
    c = RaftCluster(nodes=1) if getattr(request, "param", "raft") == "raft" else Cluster(nodes=1)
    n, = c.nodes
    n.nats = f"127.0.0.1:{free_port()}"
    n.extra["nats"] = {"listen": n.nats}
    n.extra["auth"] = {"required": True, "root_password_file": write_private(f"{c.dir}/password", PASSWORD), "bcrypt_cost": 4}
    start(c)
    return n


def test_monitor(node):
    add_monitor(node)
    root, monitor = User(node, "root"), User(node, "oncall")
    assert not root.put("/q/orders/p/1", "body").error and not root.put("plain").error
    lease = root.ok("lease/grant", TTL=600)["ID"]

    for method in METHODS:
        error = monitor.unary(f"/ringpost.v1.Admin/{method}").error
        assert (DENIED in error) == (method not in READING), (method, error)
    for response in (monitor.get("plain"), monitor.get("/q/orders/p/1"), monitor.put("/ringpost/queues/orders", "{}"),
                     monitor.post("lease/grant", TTL=60), monitor.post("lease/revoke", ID=lease),
                     monitor.post("kv/compaction", revision=1), monitor.post("auth/user/add", name="x", password="y")):
        assert DENIED in response.error
    client = nats_wire.connect(node.nats, **login("oncall"))
    assert "error" in client.request("$JS.API.STREAM.CREATE.s", json.dumps({"name": "s", "retention": "workqueue"}))

    root.ok("auth/user/revoke", name="oncall", role=ROLE)
    assert DENIED in User(node, "oncall").unary("/ringpost.v1.Admin/Status").error


def test_remote_caller_without_auth(netns, start):
    """A caller on another host gets the monitor's methods, whose replies have no secret and no part of a message."""
    private, address, refusal = "confidential", "10.97.0.1", "callers on other hosts may neither"
    ip("addr", "add", f"{address}/32", "dev", "lo")
    c = RaftCluster(nodes=2)
    secret_file = write_private(f"{c.dir}/links-secret", private * 4)
    for n in c.nodes:
        n.extra.update(listen_client_urls=f"http://{n.client},http://{address}:{n.port}", links={"secret_file": secret_file},
                       clickhouse_url=f"http://u:{private}@127.0.0.1:1",
                       store={"url": f"redis://u:{private}@127.0.0.1:1", "twin": n.index + 1},
                       postgres={"url": f"postgresql://u:{private}@127.0.0.1:1/db"})
    node, peer = start(c).nodes
    far, local = f"{address}:{node.port}", User(node)
    assert not local.put(f"/q/orders/p/{private}", private).error
    consumer = local.consume("orders")
    assert consumer.value() == private
    remote = User(node, source=address)
    remote.channel = grpc.insecure_channel(far, [("grpc.enable_http_proxy", 0)])

    requests = {"Route": field(1, "orders"), "Settings": field(1, "orders"), "Rank": field(2, "name") + field(5, 10),
                "Diagnose": field(1, 1), "QueueNames": field(4, 10), "Clear": field(1, "orders") + field(2, "purge")}
    to_peer = [("ringpost-node", peer.ctl_json("status")["node"])]
    for method in METHODS:
        call = f"/ringpost.v1.Admin/{method}", requests.get(method, b"")
        for metadata in ((),) if method in ("Access", "QueueNames") else ((), to_peer):
            if method in READING:
                assert private.encode() not in remote.call(*call, metadata), method
            else:
                assert refusal in remote.unary(*call, metadata).error, method
        assert remote.unary(f"/ringpost.v1.PeerAdmin/{method}").error
        page = remote.http("POST", f"/ui/api/{method}", "{}")
        assert private.encode() not in page.body
        assert method in READING or page.status in (403, 404), method
    assert b"orders" in b"".join(User(n, source=address).http("POST", "/ui/api/Queues", "{}").body for n in c.nodes)
    assert "checked 2 of 2 nodes" in run(build.program("ringpostctl"), "--endpoints", far, "doctor", status=None).stdout
    assert private in node.ctl("queue", "peek", "orders")

    local.enable_auth()
    assert NO_USER in remote.unary("/ringpost.v1.Admin/Status").error


def test_removal_without_login(node):
    """The admin socket could delete the messages but not the definition, so the command must change nothing."""
    assert not User(node, "root").put("/q/orders/p/1", "body").error
    del os.environ["ETCDCTL_USER"]
    assert "give --user" in node.run_ctl("queue", "remove", "orders", "--accept-loss", status=1).stderr
    assert "body" in node.ctl("queue", "peek", "orders")


def test_pace_of_restart_checks(node):
    """Each check dials the peers, so a monitor that asks without a pause must not get a check for each call at once."""
    add_monitor(node)
    monitor, began = User(node, "oncall"), time.monotonic()
    for method in ("Diagnose", "SafeToStop") * 2:
        monitor.call(f"/ringpost.v1.Admin/{method}")
    assert time.monotonic() - began > 0.9


def test_disk_usage(node):
    status, disk = node.ctl_json("status"), os.statvfs(node.data)
    assert 0 < status["disk_used_bytes"] < status["disk_used_bytes"] + status["disk_free_bytes"] <= disk.f_blocks * disk.f_frsize


def test_monitor_in_a_cluster(start):
    """The role also serves for the figures of other nodes."""
    c = start(SecureCluster(nodes=2))
    add_monitor(c.nodes[0])
    c.run("publish", "orders", "pizza", ETCDCTL_ENDPOINTS=c.nodes[1].client)
    as_monitor = {"ETCDCTL_USER": f"oncall:{PASSWORD}"}
    assert "checked 2 of 2 nodes" in c.run("doctor", status=None, **as_monitor).stdout
    assert "orders" in c.run("queues", **as_monitor).stdout
    assert f"the role {ROLE} may neither" in c.run("queue", "peek", "orders", status=1, **as_monitor).stderr


@pytest.mark.long
def test_monitor_on_the_page(enter, node):
    b = enter(Browser())
    add_monitor(node)
    node.ctl("publish", "orders", "pizza")
    b.open(f"http://{node.client}/ui#/queue?name=orders")
    b.log_in("oncall", PASSWORD)
    b.wait_text("dispatched by", "Only a user with the role root sees messages")
    assert "pizza" not in b.text() and "Tasks" not in b.texts("nav a")
    b.click("Nodes")
    wait_until("the page shows the disk", lambda: re.search(r"(?is)\bdisk\b.*B of .*B of ", b.text()))


@pytest.mark.parametrize("node", ["raft", "broadcast"], indirect=True)
def test_log_of_definitions(node):
    def new_lines():
        lines = re.findall(r'audit: user "(\w+)" at \S+.*? (\w+ the definition of .*)', node.log_text())
        fresh, seen[:] = lines[len(seen):], lines
        return [" ".join(line) for line in fresh]

    seen, root = [], User(node, "root")
    ann = root.tenant("ann", readwrite=["/q/", "/ringpost/"])
    assert not ann.put("/ringpost/queues/a", '{"depth_max": 5, "paused": true}').error
    assert new_lines() == ['ann created the definition of the queue "a": depth_max unset -> 5, paused unset -> true']
    assert not ann.txn_put("/ringpost/queues/a", '{"depth_max": 6}').error
    assert new_lines() == ['ann changed the definition of the queue "a": depth_max 5 -> 6, paused true -> unset']
    assert not ann.put("/ringpost/queues/a", '{"depth_max":6}').error
    assert ann.put("/ringpost/queues/a", '{"depth_max": "many"}').error
    assert new_lines() == []

    assert not ann.put("/q/a", ";reply_to=b").error
    assert new_lines() == ['ann changed the definition of the queue "a": reply_to unset -> "b"']
    node.ctl("queue", "set", "x*", "ttl_ms=7")
    assert new_lines() == ['root created the definition of the pattern "x*": ttl_ms unset -> 7']
    root.ok("kv/deleterange", key=b64("/ringpost/"), range_end=b64("/ringpost0"))
    assert [line.split(":")[0] for line in new_lines()] == ['root deleted the definition of the queue "a"',
                                                            'root deleted the definition of the pattern "x*"']

    nats_wire.connect(node.nats, **login("ann")).add_queue("s")
    assert [line.split(":")[0] for line in new_lines()] == [
        'ann created the definition of the queue "s"', 'ann created the definition of the consumer group "w" of the queue "s"']


def test_names_of_groups(start):
    """The name of a group may be a customer's key, so no reply for a monitor has one, even from another node."""
    c = start(SecureCluster(nodes=2))
    add_monitor(c.nodes[0])
    c.run("publish", "orders", "pizza", "--group", "secret-key", ETCDCTL_ENDPOINTS=c.nodes[1].client)
    for node in c.nodes:
        assert "secret-key: 1" in c.run("queue", "show", "orders", "-d", "0", ETCDCTL_ENDPOINTS=node.client).stdout
        as_monitor = {"ETCDCTL_USER": f"oncall:{PASSWORD}", "ETCDCTL_ENDPOINTS": node.client}
        assert "(hidden): 1" in c.run("queue", "show", "orders", "-d", "0", **as_monitor).stdout
        for words in (("queues", "-j"), ("top", "-n", "1", "-d", "0.1", "-j")):
            text = c.run(*words, **as_monitor).stdout
            assert "orders" in text and "secret-key" not in text, words
    for user, name in (("root", b"secret-key"), ("oncall", b"(hidden)")):
        headers = {"Authorization": c.log_in(user), "Grpc-Metadata-Ringpost-Node": c.nodes[1].hex_id}
        assert name in c.http("POST", "/ui/api/Rank", {"order": "name", "limit": 1}, headers).body


def test_an_open_node_says_so(netns, start):
    c = Cluster(nodes=2)
    open_node, local_node = c.nodes
    open_node.extra["listen_client_urls"] = f"http://0.0.0.0:{open_node.port}"
    for n in c.nodes:
        n.extra["links"] = {"secret_file": ""}
    start(c)
    for n in c.nodes:
        n.wait_log("has no cluster secret")
    report = schemas.ask(open_node, "doctor", "doctor")
    assert not report["findings"]
    assert [note["check"] for note in report["notes"]] == ["open_to_clients", "open_to_peers"]
    assert re.findall(r"^note: (\w+) on node n1", local_node.ctl("doctor"), re.M) == ["open_to_peers"]
    assert ["without logins" in n.log_text() for n in c.nodes] == [True, False]
