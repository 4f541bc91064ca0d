# SPDX-License-Identifier: Apache-2.0
"""Tests authentication and permissions by running the attacks of test/rules/threats.md on real nodes."""
import hashlib
import hmac
import json
import os
import pathlib
import re
import stat
import struct
import time
import uuid

import grpc
import pytest

from harness import build, nats_wire, timing
from harness.certificates import secure_links
from harness.cluster import consumer_key
from harness.common import WAIT_S, as_bytes, b64, run, wait_log_written, wait_until, write_private
from harness.ports import free_port
from harness.protobuf import field
from harness.users import BAD_TOKEN, DENIED, NO_USER, PASSWORD, AuthCluster, User, Watch, depth, nats_login, wait_synced

JOB = '{"v":1,"ttl_ms":600000}'


@pytest.fixture
def single_node(start):
    """single_node(**options) starts a node with auth.required, and returns the node and root's client."""
    def start_node(**config):
        node, = start(AuthCluster(**config)).nodes
        return node, User(node, "root")
    return start_node


def start_fails(text, *flags):
    """Checks that a node refuses to start and prints `text`. Returns its output."""
    r = run(build.program("ringpostd"), "--dpdk-hugepages=off", "--dpdk-memory-mib=224", f"--links-listen={free_port()}",
            f"--listen-client-urls=http://127.0.0.1:{free_port()}", "--data-dir=", *flags, status=None)
    assert r.returncode != 0 and text in r.stderr
    return r.stdout + r.stderr

# ---- fail closed ----


def test_required(single_node):
    """With auth.required, auth is on from the start and stays on, and the file decides root's password."""
    n, root = single_node()
    assert NO_USER in User(n).put("k").error
    assert "auth.required" in root.post("auth/disable").error
    assert "auth.root_password_file" in root.post("auth/user/changepw", name="root", password="other").error
    assert "invalid auth management" in root.post("auth/user/delete", name="root").error
    root.ok("auth/enable")
    root.ok("auth/role/add", name="extra")
    root.ok("auth/user/grant", user="root", role="extra")
    n.ctl("reload")
    assert not root.put("k").error

    write_private(n.cluster.password_file, "new password")
    assert "auth.root_password_file" in n.ctl("reload")
    assert BAD_TOKEN in root.put("k").error
    assert "authentication failed" in User(n).post("auth/authenticate", name="root", password=PASSWORD).error
    assert User(n, "root", "new password").ok("auth/user/get", name="root")["roles"] == ["extra", "root"]

    n.kill()
    n.start()
    wait_synced(n)
    assert NO_USER in User(n).put("k").error

    option = f"--auth-root-password-file={n.cluster.password_file}"
    start_fails("set auth.root_password_file", "--auth-required=true")
    start_fails("set auth.required", option)
    os.chmod(n.cluster.password_file, 0o644)
    start_fails("chmod 600", "--auth-required=true", option)
    key = write_private(os.path.join(n.dir, "jwt"), "short")
    start_fails("at least 32", "--auth-token=jwt-hs256", f"--auth-jwt-private-key={key}")
    os.chmod(write_private(key, "k" * 32), 0o644)
    start_fails("chmod 600", "--auth-token=jwt-hs256", f"--auth-jwt-private-key={key}")


def test_restart_alone(start, freeze):
    """A restarted node serves no client before its first sync, and no anonymous client if it then runs alone."""
    c = start(AuthCluster(nodes=2, links={"dead_after_ms": 6000}, in_memory=True))
    a, b = c.nodes
    root = User(a, "root")
    root.add_user("alice", readwrite=["k"])
    b.stop()
    with freeze(a):
        b.start()
        wait_until("the node listens", lambda: User(b).http("GET", "/version"))
        stranger = User(b)
        errors = [stranger.get("k")["error"], stranger.post("auth/user/add", name="x", password="x")["error"]]
        try:
            errors.append(Watch(stranger, consumer_key("jobs")).refusal)
        except grpc.RpcError as e:
            errors.append(e.details())
        # On a slow machine, the node may have finished its sync before these requests arrived.
        synced = "ready:" in b.log_text()
        assert all("not ready" in e or (synced and NO_USER in e) for e in errors), errors
        wait_synced(b)
        assert NO_USER in stranger.post("auth/user/add", name="stranger", password=PASSWORD).error
        assert NO_USER in stranger.get("k").error
        assert NO_USER in Watch(stranger, consumer_key("jobs")).refusal
        assert not User(b, "root").get("k").error
    wait_until("the restarted node knows alice again", lambda: not User(b, "alice").put("k").error)
    assert root.ok("auth/user/list")["users"] == ["alice", "root"]


def test_cluster_enable(start):
    """AuthEnable is refused in a cluster. A single node allows it with a warning, and then takes no peers."""
    c = start(AuthCluster(nodes=2, required=False, in_memory=True))
    a, b = c.nodes
    User(a).add_user("root")
    assert "auth.required and auth.root_password_file" in User(a).post("auth/enable").error
    for n in c.nodes:
        n.stop()

    a.extra["initial_advertise_peer_urls"] = f"http://{a.client}"
    a.start()
    wait_synced(a)
    root = User(a).enable_auth()
    a.wait_log("a restart of this node will turn auth off")
    assert "auth.required" in root.post("cluster/member/add", peerURLs=[f"http://{b.client}"]).error
    b.start()
    b.wait_log("whose auth was enabled at run time")
    del a.extra["initial_advertise_peer_urls"]
    a.write_config()
    a.ctl("reload")
    a.wait_log("not dialing")
    assert a.stat("repl_peers_online") == b.stat("repl_peers_online") == 0


def test_mixed_cluster(enter):
    """Nodes that differ in auth.required do not become peers, so users do not replicate between them."""
    c = AuthCluster(nodes=2, in_memory=True)
    a, b = c.nodes
    b.extra["auth"] = "{bcrypt_cost: 4}"
    enter(c)
    wait_synced(a, b)
    User(b).ok("auth/user/add", name="stranger", password=PASSWORD)
    User(b).ok("auth/user/grant", user="stranger", role="root")
    for n in c.nodes:
        n.wait_log("auth.required differs")
    assert User(a, "root").ok("auth/user/list")["users"] == ["root"]
    assert a.stat("repl_peers_online") == b.stat("repl_peers_online") == 0


def test_open_streams(start):
    """Every kind of open stream ends when its user loses the permission, at whichever node that happens."""
    c = start(AuthCluster(nodes=2, repl="{single_endpoint: true}", in_memory=True))
    a, b = c.nodes
    root = User(a, "root")
    root.ok("lock/lock", name=b64("/e/lock"), lease=root.ok("lease/grant", TTL=600)["ID"])
    root.ok("election/campaign", name=b64("/e/vote"), lease=root.ok("lease/grant", TTL=600)["ID"])

    def lock_keys():
        return int(root.ok("kv/range", key=b64("/e/lock/"), range_end=b64("/e/lock0"))["count"])

    def revoke_permissions(name):
        root.revoke(name, "/")

    for name, text, change in (
            ("u1", BAD_TOKEN, lambda name: root.ok("auth/user/delete", name=name)),
            ("u2", BAD_TOKEN, lambda name: root.ok("auth/user/changepw", name=name, password="new")),
            ("u3", DENIED, lambda name: root.ok("auth/user/revoke", name=name, role=name)),
            ("u4", DENIED, lambda name: root.ok("auth/role/delete", role=name)),
            ("u5", DENIED, revoke_permissions)):
        root.add_user(name, readwrite=["/"])
        wait_until("the other node knows the user", lambda: not User(b, name).get("/k").error)
        user = User(b, name)
        watches = [Watch(user, "/k"), Watch(user, consumer_key("mail"))]
        assert [w.refusal for w in watches] == ["", ""]
        observe = user.channel.unary_stream("/v3electionpb.Election/Observe")(
            field(1, "/e/vote"), metadata=user.metadata, timeout=WAIT_S)
        next(observe)
        lock = user.channel.unary_unary("/v3lockpb.Lock/Lock").future(
            field(1, "/e/lock"), metadata=user.metadata, timeout=WAIT_S)
        wait_until("the user waits for the lock", lambda: lock_keys() == 2)
        change(name)
        for reason in (*(w.cancel_reason() for w in watches), observe.details(), lock.exception().details()):
            assert text in reason, (name, reason)
        wait_until("the user's lock key is gone", lambda: lock_keys() == 1)


def test_enabling_auth_ends_anonymous_streams(start):
    stranger = User(start(AuthCluster(required=False)).nodes[0])
    watch, work = Watch(stranger, "k"), stranger.consume("jobs")
    stranger.enable_auth()
    assert NO_USER in watch.cancel_reason() and NO_USER in work.cancel_reason()


def test_long_streams(single_node, tmp_path):
    """A change that concerns other users leaves a stream alone, although it makes the stream's JWT invalid."""
    n, _ = single_node(auth={"token": "jwt-hs256", "jwt_private_key": write_private(tmp_path / "jwt", "k" * 32)})

    def as_root(path, **body):
        return User(n, "root").post(path, **body)

    assert not as_root("auth/user/add", name="alice", password=PASSWORD).error
    assert not as_root("auth/user/grant", user="alice", role="root").error
    alice = User(n, "alice")
    watch, work = Watch(alice, "k"), alice.consume("jobs")
    assert not as_root("auth/role/add", name="other").error
    n.ctl("reload")
    assert "revision of auth store is old" in alice.get("k").error
    assert not as_root("kv/put", key=b64("k"), value=b64("seen")).error
    assert not as_root("kv/put", key=b64("/q/jobs/p/1"), value=b64("v")).error
    assert watch.value() == "seen" and work.value() == "v"
    # A token would carry only the beginning of a longer name, which could be another user's.
    assert "longer than 255 bytes" in as_root("auth/user/add", name="a" * 256, password=PASSWORD).error

# ---- permissions ----


def test_reply_to(single_node):
    """Neither a job nor a queue's record can send replies where its writer may not write."""
    n, root = single_node()
    alice = root.tenant("alice", readwrite=["/q/mine/", "/q/answers/"], write=["/q/payments/p/one"])
    assert DENIED in alice.put("/q/mine/p/1", '{"v":1,"ttl_ms":5000,"reply_to":"payments"}').error
    for key in ("/q/mine", "/q/mine/", "/queue/mine"):
        for value in (";reply_to=payments", ";reply_to=answers;reply_to=payments"):
            assert DENIED in alice.put(key, value).error
    assert not alice.put("/q/mine", ";reply_to=answers").error
    assert not alice.put("/q/mine/p/1", JOB).error

    root.revoke("alice", "/q/answers/")
    assert DENIED in alice.put("/q/mine/p/2", JOB).error
    assert DENIED in alice.txn_put("/q/mine/p/2", JOB).error
    assert not alice.put("/q/mine/p/2", "a plain message has no replies").error
    assert not alice.put("/q/mine", ";reply_to=").error
    assert depth(n, "payments") == 0


def test_dead_letters(single_node):
    """A forged dead letter cannot make a replay write to another tenant's queue or a read-only one."""
    def letter(name, value="v"):
        return '{"v":1,"dead_letter":{"queue":"%s"}}\n%s' % (name, value)

    n, root = single_node()
    alice = root.tenant("alice", readwrite=["/q/mine/", "/q/dead/"])
    for value in (letter("payments"), letter("pay\\u006dents"), letter("mine", letter("payments")),
                  letter("mine", '{"v":1,"ttl_ms":5000,"reply_to":"payments"}')):
        for key in ("/q/dead/p/1", "/q/mine/p/1"):
            assert DENIED in alice.put(key, value).error
            assert DENIED in alice.txn_put(key, value).error
    assert "too many nested" in alice.put("/q/dead/p/1", letter("mine", "") * 100).error

    assert not root.put("/q/dead/p/1", letter("frozen")).error
    assert not alice.put("/q/dead/p/2", letter("mine")).error
    n.extra["readonly_prefix"] = "/q/frozen/"
    n.write_config()
    n.ctl("reload")
    n.run_ctl("dead-letters", "replay", "dead", status=None)
    wait_until("the permitted dead letter is replayed", lambda: depth(n, "mine") == depth(n, "dead") == 1)
    assert depth(n, "frozen") == 0


def test_elections(single_node):
    """Election and Lock write with the checks of Put, so they reach no user record and no foreign lease."""
    n, root = single_node(max_request_bytes=4096)
    app = root.tenant("app", readwrite=["\0"])
    record = b"\0\0ringpost\0auth/user/evil"
    for key, text in ((record, "reserved"), ("/_ringpost/node/1", "reserved"), ("/q/jobs", "queue key")):
        assert text in app.post("election/proclaim", leader={"key": b64(key), "rev": 0}, value=b64("v")).error
    assert "reserved" in app.post("election/campaign", name=b64(record), value=b64("v")).error
    assert "reserved" in app.post("lock/lock", name=b64(record)).error
    assert "too large" in app.post("election/proclaim", leader={"key": b64("k"), "rev": 0}, value=b64("v" * 8192)).error
    app.post("lock/unlock", key=b64(b"\0\0ringpost\0auth/user/app"))
    assert root.ok("auth/user/list")["users"] == ["app", "root"]

    bob, lease = root.tenant("bob", readwrite=["/bob/"]), root.ok("lease/grant", TTL=600)["ID"]
    root.ok("kv/put", key=b64("/root/k"), lease=lease)
    assert DENIED in bob.post("election/proclaim", leader={"key": b64("/bob/k"), "rev": 0, "lease": lease}).error
    assert DENIED in bob.post("election/resign", leader={"key": b64("/root/k"), "rev": 0}).error
    assert DENIED in bob.post("lock/unlock", key=b64("/root/k")).error
    bob.ok("election/proclaim", leader={"key": b64("/bob/k"), "rev": 0}, value=b64("v"))


def test_spellings(single_node):
    """Prefix options and permissions mean the same for every way to write a queue key."""
    who = uuid.uuid4()
    uuids = (str(who), str(who).upper(), who.hex)

    def producers(name):
        return [f"/{head}/{name}/{word}/1" for head in ("q", "queue") for word in ("p", "producer", "i", "input")]

    def consumers(name):
        return [f"/{head}/{name}/{word}/{text}{end}" for head in ("q", "queue") for word in ("c", "consumer")
                for text in uuids for end in ("", "/")]

    n, root = single_node(readonly_prefix=f"[/q/a/p/, /queue/b/input/, /q/c/consumer/{who.hex.upper()}, /q/d/c/]")
    for key in (*producers("a"), *producers("b")):
        assert "readonly_prefix" in root.put(key).error
    for key in consumers("c"):
        assert "readonly_prefix" in root.put(key, ";prefetch=2").error
    # The short form of a delivered key acknowledges for any consumer.
    assert "readonly_prefix" in root.post("kv/deleterange", key=b64("/q/d/1/tail")).error
    assert not root.put(consumer_key("c"), ";prefetch=2").error

    alice = root.tenant("alice", readwrite=["/queue/e/producer/", f"/q/e/consumer/{who.hex}/"])
    for key in producers("e"):
        assert not alice.put(key).error
    for key in consumers("e"):
        assert not alice.put(key, ";prefetch=2").error
    for key in (consumer_key("e"), "/q/e", "/q/e/", "/q/e2/p/1"):
        assert DENIED in alice.put(key, ";pinned").error
    assert DENIED in alice.post("kv/deleterange", key=b64("/q/e/1/tail")).error


def test_consumers(single_node):
    """A user who may only read can neither take messages nor end another user's consumer.

    The messages of a consumer that loses its permission go to another consumer."""
    n, root = single_node(queues="{resume_ms: 100}")
    auditor, bob = root.tenant("auditor", read=["/q/"]), root.tenant("bob", readwrite=["/q/"])
    key = consumer_key("mail")
    watch = Watch(bob, key)
    assert DENIED in Watch(auditor, key).refusal and DENIED in Watch(auditor, consumer_key("mail")).refusal
    assert Watch(auditor, "/q/mail").refusal == ""
    assert not bob.put("/q/mail/p/1", "for bob").error
    assert watch.value() == "for bob"
    root.grant("bob", "READ", "/q/")
    assert DENIED in watch.cancel_reason()
    assert Watch(root, consumer_key("mail")).value() == "for bob"

    work = root.tenant("eve", readwrite=["/q/jobs/"]).consume("jobs")
    assert not root.put("/q/jobs/p/1", "held by eve").error
    assert work.value() == "held by eve"
    root.ok("auth/user/delete", name="eve")
    assert Watch(root, consumer_key("jobs")).value() == "held by eve"

# ---- Admin ----


def test_admin(start, ca):
    """Every Admin method needs the role root, except on admin_socket and those that describe a user's own rights."""
    methods = re.findall(r"^\trpc (\w+)", (build.ROOT / "proto/ringpost/v1/admin.proto").read_text(), re.M)
    assert len(methods) > 20
    c = AuthCluster()
    n, secure, unix = c.nodes[0], f"https://127.0.0.1:{free_port()}", os.path.join(c.dir, "clients.sock")
    n.extra["listen_client_urls"] = f"http://{n.client},{secure},unix://{unix}"
    n.extra["tls"] = ca.server_options()
    os.umask(0)
    start(c)
    stranger, tenant = User(n), User(n, "root").tenant("app", readwrite=["\0"])
    for method in methods:
        assert NO_USER in stranger.unary(f"/ringpost.v1.Admin/{method}").error
        assert (DENIED in tenant.unary(f"/ringpost.v1.Admin/{method}").error) == (method not in ("Access", "QueueNames")), method
    assert [stranger.http("GET", page).status for page in ("/metrics", "/health")] == [401, 200]
    assert stat.S_IMODE(os.stat(n.admin).st_mode) & 0o007 == 0

    root = ("--user", f"root:{PASSWORD}")
    for status, text, args, env in (
            (0, "", (f"unix:{n.admin}",), {}),
            (0, "", (n.client, *root), {}),
            (0, "", (n.client, "--user=root"), {"RINGPOSTCTL_PASSWORD": PASSWORD}),
            (0, "", (secure, "--cacert", ca.cert, *root), {}),
            (1, "give --user", (n.client,), {}),
            (1, "give --user", (f"unix:{unix}",), {}),
            (1, DENIED, (n.client, "--user", f"app:{PASSWORD}"), {}),
            (1, "cannot log in as root", (n.client, "--user", "root:wrong"), {}),
            (2, "the password is missing", (n.client, "--user", "root"), {})):
        r = run(build.program("ringpostctl"), "status", "--endpoint", *args, env=os.environ | env, status=status)
        assert text in r.stderr

    start_fails("abstract socket", "--admin-socket=@ringpost")
    start_fails("admin_socket", f"--admin-socket={c.password_file}")
    assert os.path.isfile(c.password_file)

# ---- peers ----


def prove(client, c, secret=None):
    """Authenticates the client's connection as a peer, by default with the right secret. Returns the last response."""
    secret = secret or pathlib.Path(c.secret).read_bytes()
    me, nonce, cluster = 4711, os.urandom(32), uuid.UUID(c.uuid).bytes

    def step(frame):
        return client.unary("/ringpost.v1.Peer/Prove",
                            b"\x09" + struct.pack("<Q", me) + field(2, cluster) + field(3, frame) + field(4, 1))

    hello = step(nonce)
    if "error" in hello:
        return hello
    text = b"ringpost prove 1\0\1" + cluster + struct.pack(">Q", me) + hello[3][::-1] + nonce + hello[1]
    return step(hmac.digest(secret, text, hashlib.sha256))


def test_peer_options(start, ca):
    """A node refuses options and members that would leave peer traffic less protected than configured."""
    c = AuthCluster(nodes=2, in_memory=True)
    a, b = c.nodes
    secure_links(c, ca)
    cluster, secret = f"--cluster={c.uuid}", f"--links-secret-file={c.secret}"
    start_fails("set tls.peer_ca_file", cluster, secret, "--initial-advertise-peer-urls=https://127.0.0.1:1")
    start_fails("use an https URL", cluster, secret, "--initial-advertise-peer-urls=http://127.0.0.1:1",
                "--links-tls=true", f"--tls-peer-ca-file={ca.cert}", f"--tls-peer-cert-file={ca.dir}/node.pem",
                f"--tls-peer-key-file={ca.dir}/node.key")
    start_fails("set links.secret_file", cluster, "--auth-required=true", f"--auth-root-password-file={c.password_file}")
    start(c)
    root = User(a, "root")
    other = next(m["ID"] for m in root.ok("cluster/member/list")["members"] if m["name"] == "n1")
    assert "use an https URL" in root.post("cluster/member/add", peerURLs=["http://127.0.0.1:1"]).error
    assert "use an https URL" in root.post("cluster/member/update", ID=other, peerURLs=[f"http://{b.client}"]).error
    assert "peers must connect with TLS" in prove(User(a), c).error
    a.extra["links"]["secret_file"] = '""'
    a.write_config()
    assert "set links.secret_file" in a.run_ctl("reload", status=1).stderr


def test_peer_identity(start):
    """The cluster secret grants access to the services Peer and PeerAdmin only, and nothing else does."""
    c = start(AuthCluster(nodes=2, in_memory=True))
    a, mark = c.nodes[0], [("x-peer", "4711")]
    peer = User(a)
    assert "the secret is wrong" in prove(peer, c, b"wrong").error
    assert "is not authenticated as a peer" in peer.unary("/ringpost.v1.Peer/Lease", metadata=mark).error
    assert set(peer.unary("/etcdserverpb.Maintenance/Status", metadata=mark)) == {1}
    assert not prove(peer, c).error
    assert not peer.unary("/ringpost.v1.Peer/Lease", metadata=mark).error
    for path, body in (("etcdserverpb.KV/Range", field(1, "k")), ("etcdserverpb.KV/Put", field(1, "k")),
                       ("etcdserverpb.Auth/UserAdd", field(1, "x")), ("etcdserverpb.Auth/AuthDisable", b""),
                       ("etcdserverpb.Cluster/MemberRemove", field(1, 1)), ("ringpost.v1.Admin/Config", b"")):
        assert NO_USER in peer.unary("/" + path, body, mark).error
    assert not peer.unary("/ringpost.v1.PeerAdmin/Status").error
    for method in ("Capture", "Impair", "ResetPort"):
        assert "unknown method" in peer.unary(f"/ringpost.v1.PeerAdmin/{method}").error
    assert "larger than max" in peer.unary("/ringpost.v1.PeerAdmin/Route", field(1, "q" * 9000)).error
    other = [("ringpost-node", c.nodes[1].ctl_json("status")["node"])]
    assert peer.unary("/ringpost.v1.PeerAdmin/Status", metadata=other)[2] == b"n0", "a call was forwarded twice"
    root = User(a, "root")
    assert root.unary("/ringpost.v1.Admin/Status", metadata=other)[2] == b"n1"
    assert "does not forward Impair" in root.unary("/ringpost.v1.Admin/Impair", metadata=other).error
    for client in (root, User(a)):
        assert "is not authenticated as a peer" in client.unary("/ringpost.v1.PeerAdmin/Status", metadata=mark).error
    assert NO_USER in User(a).unary("/ringpost.v1.Admin/Status", metadata=other).error
    assert "set tls.peer_ca_file" in User(a, "root").post("cluster/member/add", peerURLs=["https://127.0.0.1:1"]).error


def test_peer_names(start, ca):
    """A certificate that the CA made for another host works neither on a link nor on a peer's URL."""
    c = AuthCluster(nodes=2, in_memory=True)
    a, b = c.nodes
    secure_links(c, ca)
    cert, key = ca.issue("other", names="IP:10.9.9.9")
    b.extra["tls"].update(peer_cert_file=cert, peer_key_file=key)

    def links():
        return [link for n in c.nodes for link in n.ctl_json("links")["links"]]

    start(c)
    wait_until("the link is refused", lambda: any("does not name" in x["last_refusal"] for x in links()))
    assert all(x["state"] != "up" for x in links())

    b.stop()
    b.extra["tls"] = {**ca.peer_options(), "cert_file": cert, "key_file": key}
    a.ctl("log", "repl=debug")
    b.start()
    wait_until("the dial is refused",
               lambda: re.search(f"{re.escape(b.peer_url)}.*(?i:certificate)", a.log_text()))
    assert a.stat("repl_peers_online") == 0

# ---- output ----


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_output(single_node, log_format):
    """Names that a tenant chose reach metrics, the log and ringpostctl as printable UTF-8 only."""
    names = [b"t\xff", b"t\\xff", b"t\x1b[2J\n2026 [node] error: forged", b"t\xc2\x9b2J", b't"\r', b"t" + b"\xfe" * 254,
             b"t" + b"\xfe" * 253 + b"\xfd", "t\u00e4".encode()]

    def printable(data):
        text = data.decode()
        assert not re.search("[\x00-\x09\x0b-\x1f\x7f-\x9f]|\n2026 .node. error: forged", text)
        return text

    policies = "{policies: [{match: 'tx*', ttl_ms: 1, dead_letter: dead}]}"
    n, root = single_node(log_level="debug", log_format=log_format, queues=policies)
    alice = root.tenant("alice", readwrite=["/q/t"])
    assert "zero byte" in alice.put(b"/q/t\0x/p/1").error
    for name in names:
        assert not alice.put(b"/q/" + name + b"/p/" + names[2]).error
    assert not alice.put(b"/q/tx\x1b[2J\xff/p/" + names[2]).error
    assert not alice.put(b"/q/" + names[2], b";reply_to=" + names[3]).error
    watch = Watch(alice, b"/q/" + names[0] + b"/c/" + as_bytes(str(uuid.uuid4())))
    watch.value()
    User(n).post("auth/authenticate", name=names[2].decode(), password="x")
    wait_until("the dead letter arrives", lambda: depth(n, "dead") == 1)

    series = re.findall(r'^ringpost_queue_depth\{queue="t(?!x)(?:[^"\\]|\\["\\n])*",shard="\d+"\}',
                        printable(User(n, "root").http("GET", "/metrics?all").body), re.M)
    assert len(set(series)) == len(names) and any("t\u00e4" in s for s in series), series
    assert re.search(r" 127\.0\.0\.1:\d+ +alice", n.ctl("consumers"))
    commands = [["queues"], ["consumers"], ["streams"], ["stats"], ["top", "-n", "1", "-d", "0.1"],
                ["dead-letters", "list", "dead"], ["queue", "show", "-d", "0", names[2]],
                ["queue", "peek", names[2]], ["route", "explain", names[2]]]
    for command in commands if log_format == "text" else [[*c, "-j"] for c in commands]:
        r = n.run_ctl(*command, text=False)
        printable(r.stdout + r.stderr)
    wait_log_written(n.process)
    lines = [line for line in printable(pathlib.Path(n.dir, "log").read_bytes()).splitlines() if "forged" in line]
    assert lines and all(log_format == "text" or json.loads(line) for line in lines)


def test_redaction(single_node):
    """No password appears in a configuration dump, a reload, an error, a table or the log."""
    def urls(password):
        return {"clickhouse_url": f"http://u:{password}@127.0.0.1:1",
                "store": f"{{url: 'redis://:{password}@127.0.0.1:1', twin: 1}}",
                "postgres": f"{{url: 'postgres://u:{password}@127.0.0.1:1/db', upsert: 'jobs=public.jobs:id'}}"}

    n, root = single_node(log_level="trace", **urls("SECRET1"))
    assert not root.put("/q/jobs/p/1", '{"id":1}').error
    assert not root.put("/q/ch:t/p/1", '{"id":1}').error
    n.wait_log("PostgreSQL sink")
    User(n).post("auth/authenticate", name="root", password="SECRET2")
    root.ok("auth/user/add", name="bob", password="SECRET3")
    texts = [n.ctl(command) for command in ("config", "status", "bus", "stats")]
    n.extra.update(urls("SECRET4"))
    n.write_config()
    r = n.run_ctl("reload", status=None)
    dump = run(build.program("ringpostd"), "--config", os.path.join(n.dir, "config.yml"), "--dump-config")
    assert "(hidden)" in dump.stdout and "store.url" in r.stdout
    texts += [r.stdout, r.stderr, dump.stdout, dump.stderr, n.log_text()]
    for url in ("postgres://u:SECRET@[x", "postgres://u:a@SECRET@h/db", "postgres://u:SECRET/x@h/db", "password=a SECRET"):
        texts.append(start_fails("postgres.url", f"--postgres-url={url}", "--postgres-upsert=jobs=public.jobs:id"))
    texts.append(start_fails("clickhouse_url", "--clickhouse-url=ftp://u:SECRET@h"))
    texts.append(start_fails("store.url", "--store-url=ftp://:SECRET@h", "--store-twin=1"))
    texts.append(start_fails("store-ulr", "--store-ulr=redis://:SECRET@h"))
    texts.append(start_fails("store-ulr", "--store-ulr", "redis://:SECRET@h"))
    texts.append(start_fails("peer", "--initial-advertise-peer-urls=http://u:SECRET@h:1"))
    for text in texts:
        assert not re.search(r"SECRET|\$2a\$|" + PASSWORD, text)


def test_url_from_a_file(start, tmp_path):
    """A reload reads the file again, and the password appears nowhere."""
    path = write_private(tmp_path / "url", "http://writer:SECRET1@127.0.0.1:1\n")
    node, = start(AuthCluster(required=False, clickhouse_url_file=str(path))).nodes
    write_private(path, "http://writer:SECRET2@127.0.0.1:1\n")
    report = node.ctl("reload")
    assert "clickhouse_url" in report
    assert "SECRET" not in report + node.ctl("config") + node.log_text()

    start_fails("remove one of the two options", f"--postgres-url-file={path}", "--postgres-url=host=db")
    os.chmod(path, 0o644)
    start_fails("store.url_file", f"--store-url-file={path}", "--store-twin=1")


def test_every_member_logs_changes_of_users_and_roles(start):
    """The log of the node that made a change may be in an intruder's hands. A node that was down logs what it has missed."""
    a, b = start(AuthCluster(nodes=2, in_memory=True)).nodes
    root = User(a, "root")

    def applied(node):
        wait_synced(a, b)
        return re.findall(r"auth: applied: (.*)", node.log_text())

    root.add_user("bob", read=["/a/"])
    root.ok("auth/user/changepw", name="bob", password="new")
    root.revoke("bob", "/a/")
    root.ok("auth/user/revoke", name="bob", role="bob")
    root.ok("auth/role/delete", role="bob")
    root.ok("auth/user/delete", name="bob")
    b.wait_log('the user "bob" was deleted')
    assert sorted(applied(a)) == sorted(applied(b)) == sorted([
        'the user "bob" was added', 'the role "bob" was added', 'the user "bob" gained the role "bob"',
        'the role "bob" gained read permission on the keys ["/a/", "/a0")', 'the user "bob" has a new password',
        'the role "bob" lost read permission on the keys ["/a/", "/a0")', 'the user "bob" lost the role "bob"',
        'the role "bob" was deleted', 'the user "bob" was deleted'])

    b.stop()
    name = "m" * 255
    root.ok("auth/user/add", name=name, password="intruder")
    root.ok("auth/user/grant", user=name, role="root")
    b.start()
    b.wait_log('" gained the role "root"')


def test_audit_log(single_node):
    """The log has every auth change with its author, and failed logins at a limited rate."""
    n, root = single_node()
    root.add_user("bob", read=["/a/"])
    root.ok("auth/user/changepw", name="bob", password="new")
    root.revoke("bob", "/a/")
    root.ok("auth/user/revoke", name="bob", role="bob")
    root.ok("auth/role/delete", role="bob")
    stranger = User(n)
    stranger.post("auth/authenticate", name="bob", password="wrong")
    stranger.unary("/ringpost.v1.Admin/Config")
    root.ok("auth/user/delete", name="bob")
    log = re.sub(r"127\.0\.0\.1:\d+", "HOST", n.log_text())
    for change in ('added the user "bob"', 'added the role "bob"', 'granted the role "bob" to the user "bob"',
                   'granted the role "bob" read permission on the keys ["/a/", "/a0")',
                   'changed the password of the user "bob"', 'revoked from the role "bob" its permission',
                   'revoked the role "bob" from the user "bob"', 'deleted the role "bob"', 'deleted the user "bob"'):
        assert f'auth: user "root" at HOST {change}' in log, change
    assert 'login failed for user "bob" at HOST: the password is wrong' in log
    assert "Admin call refused for an anonymous caller at HOST" in log

    began, before = time.monotonic(), n.stat("auth_failed")
    for _ in range(200):
        assert "error" in stranger.unary("/etcdserverpb.Auth/Authenticate", field(1, "nobody"))
    seconds, failed = time.monotonic() - began, n.stat("auth_failed") - before

    def logged():
        return n.log_text().count('login failed for user "nobody"')

    wait_until("every failure is logged or counted", lambda: failed == logged() + sum(
        map(int, re.findall(r"auth: (\d+) more failed logins", n.log_text()))))
    assert 0 < logged() <= 10 * (seconds + 2)


def test_bulk_calls(start):
    """The log names the user of every call that destroys or reads out data, on each node that takes part."""
    a, b = start(nats_wire.with_listeners(AuthCluster(nodes=2, in_memory=True))).nodes

    def audited(node, line):
        log = re.sub(r"127\.0\.0\.1:\d+", "HOST", re.sub(r"through node (n\d) \(\w+\)", r"through \1", node.log_text()))
        return log.count(f"audit: {line}\n")

    root, name = User(a, "root"), "op\u00e9rator"
    root.add_user(name)
    root.ok("auth/user/grant", user=name, role="root")
    operator, tenant = User(a, name), root.tenant("tenant", readwrite=["/q/s/"])
    who = f'user "{name}" at HOST'
    assert not User(b, "root").put("/q/far/p/1").error
    wait_until("the first node knows the queue", lambda: root.get("/q/far").get("kvs"))
    for command, action in ((("queue", "peek"), "peek at the messages of"), (("dead-letters", "replay"), "replay"),
                            (("queue", "purge"), "purge")):
        a.run_ctl("--user", f"{name}:{PASSWORD}", *command, "far", endpoints=a.client, status=None)
        assert audited(a, f'{who} asked to {action} the queue "far"'), command
        assert audited(b, f'{who} through n0 asked to {action} the queue "far"'), command
    assert depth(b, "far") == 0

    purge = ("/ringpost.v1.Admin/Clear", field(1, "near") + field(2, "purge"))
    assert DENIED in tenant.unary(*purge).error
    operator.unary(*purge, [("ringpost-caller", "somebody else")])
    assert audited(a, f'{who} asked to purge the queue "near"') == a.log_text().count('the queue "near"') == 1
    operator.http("POST", "/ui/api/Messages", json.dumps({"queue": "page", "exact": True}))
    assert audited(a, f'{who} asked to peek at the messages of the queue "page"') == 1
    assert not root.put("/q/local/p/1").error
    a.ctl("queue", "purge", "local")
    assert audited(a, f'an anonymous caller at unix (uid {os.geteuid()}) asked to purge the queue "local"') == 1

    assert list(operator.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"", metadata=operator.metadata))
    assert operator.http("POST", "/v3/maintenance/snapshot", "{}").status == 200
    assert audited(a, f"{who} asked to save a snapshot of all keys, users and roles") == 2

    client = nats_login(a, "tenant")
    client.add_queue("s")
    # More calls than a rate limit would let through.
    for _ in range(30):
        client.must(nats_wire.API + "STREAM.PURGE.s")
    client.must(nats_wire.API + "STREAM.DELETE.s")
    assert audited(a, 'user "tenant" at HOST asked to purge the NATS stream "s"') == 30
    assert audited(a, 'user "tenant" at HOST asked to delete the NATS stream "s"') == 1

# ---- credentials ----


def test_secret_files(start):
    """Every secret may be mounted as Kubernetes does: with mode 440, behind links that an update replaces."""
    c = AuthCluster()
    n, mount = c.nodes[0], os.path.join(c.dir, "mount")

    def update(version, **modes):
        os.makedirs(f"{mount}/..{version}")
        for name in ("secret", "previous", "password", "jwt"):
            os.chmod(write_private(f"{mount}/..{version}/{name}", f"{name}-{version}" * 7), modes.get(name, 0o440))
            if version == 1:
                os.symlink(f"..data/{name}", f"{mount}/{name}")
        os.symlink(f"..{version}", f"{mount}/..new")
        os.rename(f"{mount}/..new", f"{mount}/..data")

    update(1)
    n.extra["links"] = {"secret_file": f"{mount}/secret", "previous_secret_file": f"{mount}/previous"}
    n.extra["auth"] = (f"{{required: true, root_password_file: {mount}/password, bcrypt_cost: 4, "
                       f"token: jwt-hs256, jwt_private_key: {mount}/jwt}}")
    start(c)
    assert not User(n, "root", "password-1" * 7).put("k").error
    update(2)
    changes = n.ctl("reload")
    assert all(option in changes for option in ("links.secret_file", "links.previous_secret_file")), changes
    assert not User(n, "root", "password-2" * 7).put("k").error
    for version, (name, mode) in enumerate((("secret", 0o444), ("previous", 0o460), ("password", 0o441)), 3):
        update(version, **{name: mode})
        r = n.run_ctl("reload", status=1)
        assert f"{name} has mode {mode:o}" in r.stdout + r.stderr


def test_empty_passwords(single_node):
    """No call sets an empty password, and a user without a password stays possible."""
    # The bcrypt hashes of "" and of "U*U".
    empty = b64("$2a$05$CCCCCCCCCCCCCCCCCCCCC.7uG0VCzI2bS7j6ymqJi9CdcdxiRTWNy")
    other = b64("$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW")
    n, root = single_node()
    root.ok("auth/user/add", name="ann", hashedPassword=other)
    for method, name in (("add", "bob"), ("changepw", "ann")):
        for given in ({}, {"password": ""}, {"hashedPassword": empty}):
            assert "the password is empty" in root.post(f"auth/user/{method}", name=name, **given).error
    assert "the password is empty" in root.unary("/etcdserverpb.Auth/UserAdd", field(1, "bob") + field(2, "\0hidden")).error
    User(n, "ann", "U*U")
    root.ok("auth/user/add", name="bob", options={"no_password": True})
    assert "no password user" in User(n).post("auth/authenticate", name="bob", password="").error


@timing.has_bounds
def test_login_time(start):
    """A failed login costs the node the same CPU time whether or not the user exists, in every protocol."""
    n, = start(nats_wire.with_listeners(AuthCluster(auth={"bcrypt_cost": 9}))).nodes

    def hashing_ns():
        tasks = pathlib.Path(f"/proc/{n.process.pid}/task").iterdir()
        return sum(int((t / "schedstat").read_text().split()[0]) for t in tasks if (t / "comm").read_text() == "rp-bcrypt\n")

    def etcd_login(name, password):
        assert "authentication failed" in User(n).post("auth/authenticate", name=name, password=password).error

    def nats_connect(name, password):
        with pytest.raises(nats_wire.Closed):
            nats_wire.Client(n.nats, user=name, **{"pass": password})

    User(n, "root").ok("auth/user/add", name="mute", options={"no_password": True})
    for login in (etcd_login, nats_connect):
        costs = []
        # Root's hash stands in for the other two names, and root's password must not admit them.
        for name, password in (("root", "wrong"), ("nobody", PASSWORD), ("mute", PASSWORD)):
            before = hashing_ns()
            for _ in range(5):
                login(name, password)
            costs.append(hashing_ns() - before)
        if timing.is_checked():
            assert max(costs) < 3 * min(costs), (login.__name__, costs)


def test_earlier_administrators(start):
    """The first start with auth.required warns about each user who has the role root, and later starts do not."""
    c = AuthCluster(required=False)
    n = c.nodes[0]
    n.extra.update(data_dir=os.path.join(n.dir, "data"), listen_peer_urls=f"http://127.0.0.1:{free_port()}")
    optional, on = n.extra["auth"], f"{{required: true, root_password_file: {c.password_file}, bcrypt_cost: 4}}"

    def restart(auth):
        """Returns the users that the node warns about."""
        n.stop()
        n.extra["auth"], offset = auth, len(n.log_text())
        n.start()
        wait_until("the node has caught up", lambda: "caught up with" in n.log_text()[offset:])
        return set(re.findall(r'warning: auth: the administrator "(\w+)"', n.log_text()[offset:]))

    start(c)
    n.wait_log("ready:")
    stranger = User(n)
    for name in ("root", "mallory", "eve", "tenant"):
        stranger.add_user(name)
    for name in ("mallory", "eve"):
        stranger.ok("auth/user/grant", user=name, role="root")
    assert restart(on) == {"root", "mallory", "eve"}
    assert restart(on) == set()
    assert restart(optional) == set()
    assert restart(on) == {"root", "mallory", "eve"}


def test_clickhouse_names(single_node):
    """A rule for one of the two queues of a ClickHouse table covers the other queue too."""
    def keys(table):
        return [f"/{head}/{word}:{table}/p/1" for head in ("q", "queue") for word in ("ch", "clickhouse")]

    n, root = single_node(readonly_prefix='["/q/ch:a/", "/queue/clickhouse:b/producer/", "/q/ch:db."]')
    for key in (*keys("a"), *keys("b"), *keys("db.t"), "/q/clickhouse:a"):
        assert "readonly_prefix" in root.put(key).error
    alice = root.tenant("alice", write=["/q/ch:c/p/", "/q/clickhouse:d/"])
    for key in (*keys("c"), *keys("d")):
        assert not alice.put(key, "{}").error
    for key in keys("cc"):
        assert DENIED in alice.put(key).error
        assert not root.put(key, "{}").error
    n.extra["readonly_prefix"] = "[/q/ch]"
    n.write_config()
    n.ctl("reload")
    for key in keys("cc"):
        assert "readonly_prefix" in root.put(key).error
    assert not root.put("/q/clicks/p/1").error
