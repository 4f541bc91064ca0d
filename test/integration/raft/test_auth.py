# SPDX-License-Identifier: Apache-2.0
"""Tests authentication in Raft mode, with and without a quorum."""
import concurrent.futures
import uuid

from harness.common import b64, wait_until
from harness.members import SmallCluster
from harness.users import BAD_TOKEN, NO_USER, PASSWORD, User

AS_ROOT = ("--user", f"root:{PASSWORD}")


def test_needs_secret(enter):
    c = SmallCluster(2)
    for n in c.nodes:
        n.extra["links"] = {"listen": n.link_port}
    enter(c).wait_ready()
    User(c.nodes[0]).add_user("root")
    assert "set links.secret_file" in c.nodes[1].post("auth/enable", {})["message"]


def test_replicated(start):
    """Auth is replicated and survives restarts, and one token works on all members."""
    c = start(SmallCluster())
    a, b, last = c.nodes
    User(a).add_user("root")
    # Concurrent changes are checked again, and none overwrites another.
    roles = [f"r{i}" for i in range(9)]
    for role in roles:
        User(a).ok("auth/role/add", name=role)
    with concurrent.futures.ThreadPoolExecutor(len(roles)) as pool:
        list(pool.map(lambda n, role: User(n).ok("auth/user/grant", user="root", role=role), c.nodes * 3, roles))
    assert b.post("auth/user/get", {"name": "root"})["roles"] == roles + ["root"]

    b.etcdctl("auth", "enable")
    assert NO_USER in last.refusal("k")
    token = User(a, "root").token
    assert not b.refusal("k", token=token)
    forged = token[:-1] + ("0" if token[-1] != "0" else "1")
    assert BAD_TOKEN in last.refusal("k", token=forged)
    a.etcdctl(*AS_ROOT, "user", "passwd", "root", "--interactive=false", data=b"new\n")
    assert BAD_TOKEN in last.refusal("k", token=token)

    c.restart()
    assert NO_USER in a.refusal("k")
    a.etcdctl("--user", "root:new", "put", "k", "v")
    # The guide's checks of all members work with a login. etcdctl adds these endpoints to the node's own.
    for check in "status", "hashkv":
        output = a.etcdctl("--endpoints", f"{b.client},{last.client}", "--user", "root:new", "endpoint", check).stdout
        assert len(output.splitlines()) == 3
    # The peer port serves no client.
    a.client, client = a.peer_url.removeprefix("http://"), a.client
    assert "unknown method" in a.etcdctl("get", "k", check=False).stderr
    a.client = client


def test_no_quorum(start):
    """With auth on, memory queues never wait for Raft. A member that restarts alone serves them, and enforces auth."""
    c = start(SmallCluster(queues={"policies": [{"match": "disk*", "durability": "disk"}, {"match": "*", "durability": "memory"}]}))
    a, who = c.followers()[0], uuid.uuid4()
    User(a).enable_auth()

    def exchange(value):
        """Puts and acks a message, and returns the number of barriers that the member has started meanwhile."""
        root, consumer = User(a, "root"), a.watch(f"/q/{value}/consumer/{who}", *AS_ROOT)
        a.wait_consumer(value, who)
        barriers = a.stat("raft_read_barriers")
        assert root.txn_put(f"/q/{value}/producer/1", value)["succeeded"]
        assert root.post("kv/deleterange", key=b64(consumer.wait(value)))["deleted"] == "1"
        assert NO_USER in a.refusal(f"/q/{value}/producer/1")
        return a.stat("raft_read_barriers") - barriers

    assert exchange("one") == 0
    a.etcdctl(*AS_ROOT, "put", "k", "v")
    a.etcdctl(*AS_ROOT, "--command-timeout=30s", "put", "/q/disk-old/producer/1", "kept")
    c.kill()
    a.start()
    a.wait_log("serving memory queues")
    exchange("two")
    a.wait_condition("no_leader")
    # A durable queue waits for a leader, and never falls back to memory.
    for queue in "disk-old", "disk-new":
        result = a.etcdctl(*AS_ROOT, "--command-timeout=500ms", "put", f"/q/{queue}/producer/2", "late", check=False)
        assert result.returncode != 0 and "durable_max" not in result.stderr
    c.start()
    a.watch(f"/q/disk-old/consumer/{who}", *AS_ROOT).wait("kept")
    wait_until("keys work again", lambda: a.etcdctl(*AS_ROOT, "get", "k").stdout.split() == ["k", "v"])
