#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests authentication and permissions by running the attacks of docs/reference/threat-model.md on real nodes.

usage: auth.py BINARIES SOURCE_ROOT SCENARIO

SCENARIO is the name of a function in this file.
"""
import base64
import contextlib
import hashlib
import hmac
import http.client
import json
import os
import pathlib
import queue
import re
import signal
import stat
import struct
import subprocess
import sys
import time
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, need, skip, wait_until
from ports import free_port
from peer_certificates import make_certificates, peer_tls, secure_links

import nats_wire

try:
    import grpc
except ImportError:
    skip("python3-grpcio is not installed")

BINARIES, SOURCE_ROOT, SCENARIO = sys.argv[1:4]
PASSWORD = "s3cr3t-pw"
DEADLINE_S = 60
DENIED, NO_USER, BAD_TOKEN = "permission denied", "user name is empty", "invalid auth token"
JOB = '{"v":1,"ttl_ms":600000}'

# ---- protobuf, for the few fields that the scenarios need ----


def raw(text):
    return text.encode() if isinstance(text, str) else text


def b64(text):
    return base64.b64encode(raw(text)).decode()


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def field(number, value):
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(raw(value))) + raw(value)


def fields(data):
    """Returns {field number: last value}."""
    found, at = {}, 0

    def number():
        nonlocal at
        at += 1
        return data[at - 1] if data[at - 1] < 128 else data[at - 1] & 127 | number() << 7

    while at < len(data):
        tag = number()
        if tag & 7 == 0:
            found[tag >> 3] = number()
        else:
            size = {1: 8, 5: 4}.get(tag & 7) or number()
            found[tag >> 3], at = data[at:at + size], at + size
    return found

# ---- clients ----


class Stream:
    """A gRPC stream that stays open for sending."""

    def __init__(self, client, path, first):
        self.out = queue.Queue()
        self.out.put(first)
        self.call = client.channel.stream_stream(path)(iter(self.out.get, None), metadata=client.metadata,
                                                       timeout=DEADLINE_S)

    def next(self):
        return fields(next(self.call))


class Watch(Stream):
    def __init__(self, client, key):
        super().__init__(client, "/etcdserverpb.Watch/Watch", field(1, field(1, key)))
        self.refusal = self.next().get(6, b"").decode()

    def value(self):
        return fields(fields(self.next()[11])[2]).get(5, b"").decode()

    def cancel_reason(self):
        response = self.next()
        assert 11 not in response, f"the watch got an event: {response}"
        return response[6].decode()


class Client:
    """One user at one node; anonymous without a name. Unary calls go through the JSON gateway."""

    def __init__(self, node, name=None, password=PASSWORD):
        self.node, self.token = node, None
        self.channel = grpc.insecure_channel(node.client, [("grpc.use_local_subchannel_pool", 1)])
        if name:
            self.token = self.ok("auth/authenticate", name=name, password=password)["token"]
        self.metadata = [("token", self.token)] if self.token else []

    def http(self, method, path, body=None):
        with contextlib.closing(http.client.HTTPConnection(self.node.client, timeout=DEADLINE_S)) as c:
            c.request(method, path, body, {"Authorization": self.token} if self.token else {})
            response = c.getresponse()
            return response.status, response.read()

    def post(self, path, **body):
        return json.loads(self.http("POST", "/v3/" + path, json.dumps(body))[1])

    def ok(self, path, **body):
        return passed(self.post(path, **body))

    def put(self, key, value="v"):
        return self.post("kv/put", key=b64(key), value=b64(value))

    def txn_put(self, key, value):
        return self.post("kv/txn", success=[{"request_put": {"key": b64(key), "value": b64(value)}}])

    def get(self, key):
        return self.post("kv/range", key=b64(key))

    def unary(self, path, body=b"", metadata=()):
        """Returns the fields of the response, or {"error": text}."""
        try:
            return fields(self.channel.unary_unary(path)(body, metadata=[*self.metadata, *metadata],
                                                         timeout=DEADLINE_S))
        except grpc.RpcError as e:
            return {"error": e.details()}

    def worker(self, name):
        work = Watch(self, consumer(name))
        assert work.refusal == ""
        return work

    def grant(self, role, access, prefix):
        self.ok("auth/role/grant", name=role,
                perm={"permType": access, "key": b64(prefix), "range_end": b64(prefix_end(prefix))})

    def revoke(self, role, prefix):
        self.ok("auth/role/revoke", role=role, key=b64(prefix), range_end=b64(prefix_end(prefix)))

    def add_user(self, name, readwrite=(), read=(), write=()):
        """Adds a user with a role of the same name, and permissions on these prefixes."""
        self.ok("auth/user/add", name=name, password=PASSWORD)
        self.ok("auth/role/add", name=name)
        self.ok("auth/user/grant", user=name, role=name)
        for access, prefixes in (("READWRITE", readwrite), ("READ", read), ("WRITE", write)):
            for prefix in prefixes:
                self.grant(name, access, prefix)

    def tenant(self, name, **permissions):
        self.add_user(name, **permissions)
        return Client(self.node, name)

    def enable_auth(self):
        self.add_user("root")
        self.ok("auth/enable")
        return Client(self.node, "root")


def prefix_end(prefix):
    return b"\0" if prefix == "\0" else raw(prefix)[:-1] + bytes([raw(prefix)[-1] + 1])


def passed(response):
    assert "error" not in response, response
    return response


def refused(response, text):
    assert text in response.get("error", ""), f"expected {text!r}, got {response}"


def consumer(name):
    return f"/q/{name}/c/{uuid.uuid4()}"

# ---- nodes ----


def private_file(path, text):
    with open(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600), "w", encoding="ascii") as f:
        f.write(text)
    return path


def make_cluster(nodes=1, required=True, auth="", **config):
    c = Cluster(BINARIES, nodes=nodes, config={"stop": "{grace_ms: 100}", **config})
    c.password_file = private_file(os.path.join(c.dir, "root-password"), PASSWORD + "\n")
    options = f"required: true, root_password_file: {c.password_file}, " if required else ""
    for n in c.nodes:
        n.extra["auth"] = f"{{{options}bcrypt_cost: 4, {auth}}}"
    return c


def wait_ready(*nodes):
    for n in nodes:
        wait_until(f"node {n.index} has finished its first sync", DEADLINE_S,
                   lambda n=n: "not ready" not in Client(n).get("k").get("error", ""))


def peers_online(node):
    return node.stats("ringpost_repl_peers_online")["repl_peers_online"]


def wait_joined(c):
    wait_ready(*c.nodes)
    wait_until("the nodes are peers", DEADLINE_S, lambda: all(peers_online(n) == len(c.nodes) - 1 for n in c.nodes))


def wait_log(node, text):
    wait_until(f"{text!r} in the log of node {node.index}", DEADLINE_S, lambda: text in node.log_text())


@contextlib.contextmanager
def single_node(**config):
    """Yields a node with auth.required, and root's client."""
    with make_cluster(**config) as c:
        wait_ready(c.nodes[0])
        yield c.nodes[0], Client(c.nodes[0], "root")


def run(program, *args, **env):
    return subprocess.run([os.path.join(BINARIES, program, program), *args], capture_output=True,
                          stdin=subprocess.DEVNULL, env={**os.environ, **env}, timeout=DEADLINE_S, check=False)


def start_fails(text, *flags):
    """Checks that a node refuses to start and prints `text`. Returns its output."""
    r = run("ringpostd", "--dpdk-hugepages=off", "--dpdk-memory-mib=224", f"--links-listen={free_port()}",
            f"--listen-client-urls=http://127.0.0.1:{free_port()}", *flags, MALLOC_PERTURB_="0")
    assert r.returncode != 0 and raw(text) in r.stderr, r
    return r.stdout + r.stderr


def depth(node, name):
    return sum(q["messages"] for q in json.loads(node.ctl("queues", name, "-x", "-j"))["queues"])

# ---- fail closed ----


def required():
    """With auth.required, auth is on from the start and stays on, and the file decides root's password."""
    with single_node() as (n, root):
        refused(Client(n).put("k"), NO_USER)
        refused(root.post("auth/disable"), "auth.required")
        refused(root.post("auth/user/changepw", name="root", password="other"), "auth.root_password_file")
        refused(root.post("auth/user/delete", name="root"), "invalid auth management")
        root.ok("auth/enable")
        root.ok("auth/role/add", name="extra")
        root.ok("auth/user/grant", user="root", role="extra")
        n.ctl("reload")
        passed(root.put("k"))

        private_file(n.cluster.password_file, "new password")
        assert "auth.root_password_file" in n.ctl("reload")
        refused(root.put("k"), BAD_TOKEN)
        refused(Client(n).post("auth/authenticate", name="root", password=PASSWORD), "authentication failed")
        assert Client(n, "root", "new password").ok("auth/user/get", name="root")["roles"] == ["extra", "root"]

        n.stop(signal.SIGKILL)
        n.start()
        wait_ready(n)
        refused(Client(n).put("k"), NO_USER)

        option = f"--auth-root-password-file={n.cluster.password_file}"
        start_fails("set auth.root_password_file", "--auth-required=true")
        start_fails("set auth.required", option)
        os.chmod(n.cluster.password_file, 0o644)
        start_fails("chmod 600", "--auth-required=true", option)
        key = private_file(os.path.join(n.dir, "jwt"), "short")
        start_fails("at least 32", "--auth-token=jwt-hs256", f"--auth-jwt-private-key={key}")
        os.chmod(private_file(key, "k" * 32), 0o644)
        start_fails("chmod 600", "--auth-token=jwt-hs256", f"--auth-jwt-private-key={key}")


def restart_alone():
    """A restarted node serves no client before its first sync, and no anonymous client if it then runs alone."""
    with make_cluster(nodes=2, links={"dead_after_ms": 6000}) as c:
        a, b = c.nodes
        wait_joined(c)
        root = Client(a, "root")
        root.add_user("alice", readwrite=["k"])
        b.stop()
        a.process.send_signal(signal.SIGSTOP)
        try:
            b.start()
            wait_until("the node listens", DEADLINE_S, lambda: Client(b).http("GET", "/version"))
            stranger = Client(b)
            errors = [stranger.get("k")["error"], stranger.post("auth/user/add", name="x", password="x")["error"]]
            try:
                errors.append(Watch(stranger, consumer("jobs")).refusal)
            except grpc.RpcError as e:
                errors.append(e.details())
            # On a slow machine, the node may have finished its sync before these requests arrived.
            synced = "ready:" in b.log_text()
            assert all("not ready" in e or (synced and NO_USER in e) for e in errors), errors
            wait_ready(b)
            refused(stranger.post("auth/user/add", name="stranger", password=PASSWORD), NO_USER)
            refused(stranger.get("k"), NO_USER)
            assert NO_USER in Watch(stranger, consumer("jobs")).refusal
            passed(Client(b, "root").get("k"))
        finally:
            a.process.send_signal(signal.SIGCONT)
        wait_until("the restarted node knows alice again", DEADLINE_S, lambda: passed(Client(b, "alice").put("k")))
        assert root.ok("auth/user/list")["users"] == ["alice", "root"]


def cluster_enable():
    """AuthEnable is refused in a cluster. A single node allows it with a warning, and then takes no peers."""
    with make_cluster(nodes=2, required=False) as c:
        a, b = c.nodes
        wait_joined(c)
        Client(a).add_user("root")
        refused(Client(a).post("auth/enable"), "auth.required and auth.root_password_file")
        for n in c.nodes:
            n.stop()

        a.extra["initial_advertise_peer_urls"] = f"http://{a.client}"
        a.start()
        wait_ready(a)
        root = Client(a).enable_auth()
        wait_log(a, "a restart of this node will turn auth off")
        refused(root.post("cluster/member/add", peerURLs=[f"http://{b.client}"]), "auth.required")
        b.start()
        wait_log(b, "whose auth was enabled at run time")
        del a.extra["initial_advertise_peer_urls"]
        a.write_config()
        a.ctl("reload")
        wait_log(a, "not dialing")
        assert peers_online(a) == peers_online(b) == 0


def mixed_cluster():
    """Nodes that differ in auth.required do not become peers, so users do not replicate between them."""
    c = make_cluster(nodes=2)
    a, b = c.nodes
    b.extra["auth"] = "{bcrypt_cost: 4}"
    with c:
        wait_ready(a, b)
        Client(b).ok("auth/user/add", name="stranger", password=PASSWORD)
        Client(b).ok("auth/user/grant", user="stranger", role="root")
        for n in c.nodes:
            wait_log(n, "auth.required differs")
        assert Client(a, "root").ok("auth/user/list")["users"] == ["root"]
        assert peers_online(a) == peers_online(b) == 0


def open_streams():
    """Every kind of open stream ends when its user loses the permission, at whichever node that happens."""
    with make_cluster(nodes=2, repl="{single_endpoint: true}") as c:
        a, b = c.nodes
        wait_joined(c)
        root = Client(a, "root")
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
            wait_until("the other node knows the user", DEADLINE_S, lambda: passed(Client(b, name).get("/k")))
            user = Client(b, name)
            watches = [Watch(user, "/k"), Watch(user, consumer("mail"))]
            assert [w.refusal for w in watches] == ["", ""]
            observe = user.channel.unary_stream("/v3electionpb.Election/Observe")(
                field(1, "/e/vote"), metadata=user.metadata, timeout=DEADLINE_S)
            next(observe)
            lock = user.channel.unary_unary("/v3lockpb.Lock/Lock").future(
                field(1, "/e/lock"), metadata=user.metadata, timeout=DEADLINE_S)
            wait_until("the user waits for the lock", DEADLINE_S, lambda: lock_keys() == 2)
            change(name)
            for reason in (*(w.cancel_reason() for w in watches), observe.details(), lock.exception().details()):
                assert text in reason, (name, reason)
            wait_until("the user's lock key is gone", DEADLINE_S, lambda: lock_keys() == 1)

    with make_cluster(required=False) as c:
        wait_ready(c.nodes[0])
        stranger = Client(c.nodes[0])
        watch, work = Watch(stranger, "k"), stranger.worker("jobs")
        stranger.enable_auth()
        assert NO_USER in watch.cancel_reason() and NO_USER in work.cancel_reason()


def long_streams():
    """A change that concerns other users leaves a stream alone, although it makes the stream's JWT invalid."""
    c = make_cluster()
    n, key = c.nodes[0], private_file(os.path.join(c.dir, "jwt"), "k" * 32)
    n.extra["auth"] = n.extra["auth"][:-1] + f"token: jwt-hs256, jwt_private_key: {key}}}"

    def as_root(path, **body):
        return Client(n, "root").post(path, **body)

    with c:
        wait_ready(n)
        passed(as_root("auth/user/add", name="alice", password=PASSWORD))
        passed(as_root("auth/user/grant", user="alice", role="root"))
        alice = Client(n, "alice")
        watch, work = Watch(alice, "k"), alice.worker("jobs")
        passed(as_root("auth/role/add", name="other"))
        n.ctl("reload")
        refused(alice.get("k"), "revision of auth store is old")
        passed(as_root("kv/put", key=b64("k"), value=b64("seen")))
        passed(as_root("kv/put", key=b64("/q/jobs/p/1"), value=b64("v")))
        assert watch.value() == "seen" and work.value() == "v"
        # A token would carry only the beginning of a longer name, which could be another user's.
        refused(as_root("auth/user/add", name="a" * 256, password=PASSWORD), "longer than 255 bytes")

# ---- permissions ----


def reply_to():
    """Neither a job nor a queue's record can send replies where its writer may not write."""
    with single_node() as (n, root):
        alice = root.tenant("alice", readwrite=["/q/mine/", "/q/answers/"], write=["/q/payments/p/one"])
        refused(alice.put("/q/mine/p/1", '{"v":1,"ttl_ms":5000,"reply_to":"payments"}'), DENIED)
        for key in ("/q/mine", "/q/mine/", "/queue/mine"):
            for value in (";reply_to=payments", ";reply_to=answers;reply_to=payments"):
                refused(alice.put(key, value), DENIED)
        passed(alice.put("/q/mine", ";reply_to=answers"))
        passed(alice.put("/q/mine/p/1", JOB))

        root.revoke("alice", "/q/answers/")
        refused(alice.put("/q/mine/p/2", JOB), DENIED)
        refused(alice.txn_put("/q/mine/p/2", JOB), DENIED)
        passed(alice.put("/q/mine/p/2", "a plain message has no replies"))
        passed(alice.put("/q/mine", ";reply_to="))
        assert depth(n, "payments") == 0


def dead_letters():
    """A forged dead letter cannot make a replay write to another tenant's queue or a read-only one."""
    def letter(name, value="v"):
        return '{"v":1,"dead_letter":{"queue":"%s"}}\n%s' % (name, value)

    with single_node() as (n, root):
        alice = root.tenant("alice", readwrite=["/q/mine/", "/q/dead/"])
        for value in (letter("payments"), letter("pay\\u006dents"), letter("mine", letter("payments")),
                      letter("mine", '{"v":1,"ttl_ms":5000,"reply_to":"payments"}')):
            for key in ("/q/dead/p/1", "/q/mine/p/1"):
                refused(alice.put(key, value), DENIED)
                refused(alice.txn_put(key, value), DENIED)
        refused(alice.put("/q/dead/p/1", letter("mine", "") * 100), "too many nested")

        passed(root.put("/q/dead/p/1", letter("frozen")))
        passed(alice.put("/q/dead/p/2", letter("mine")))
        n.extra["readonly_prefix"] = "/q/frozen/"
        n.write_config()
        n.ctl("reload")
        run("ringpostctl", "--endpoint", f"unix:{n.admin}", "dead-letters", "replay", "dead")
        wait_until("the permitted dead letter is replayed", DEADLINE_S, lambda: depth(n, "mine") == depth(n, "dead") == 1)
        assert depth(n, "frozen") == 0


def elections():
    """Election and Lock write with the checks of Put, so they reach no user record and no foreign lease."""
    with single_node(max_request_bytes=4096) as (n, root):
        app = root.tenant("app", readwrite=["\0"])
        record = b"\0\0ringpost\0auth/user/evil"
        for key, text in ((record, "reserved"), ("/_ringpost/node/1", "reserved"), ("/q/jobs", "queue key")):
            refused(app.post("election/proclaim", leader={"key": b64(key), "rev": 0}, value=b64("v")), text)
        refused(app.post("election/campaign", name=b64(record), value=b64("v")), "reserved")
        refused(app.post("lock/lock", name=b64(record)), "reserved")
        refused(app.post("election/proclaim", leader={"key": b64("k"), "rev": 0}, value=b64("v" * 8192)), "too large")
        app.post("lock/unlock", key=b64(b"\0\0ringpost\0auth/user/app"))
        assert root.ok("auth/user/list")["users"] == ["app", "root"]

        bob, lease = root.tenant("bob", readwrite=["/bob/"]), root.ok("lease/grant", TTL=600)["ID"]
        root.ok("kv/put", key=b64("/root/k"), lease=lease)
        refused(bob.post("election/proclaim", leader={"key": b64("/bob/k"), "rev": 0, "lease": lease}), DENIED)
        refused(bob.post("election/resign", leader={"key": b64("/root/k"), "rev": 0}), DENIED)
        refused(bob.post("lock/unlock", key=b64("/root/k")), DENIED)
        bob.ok("election/proclaim", leader={"key": b64("/bob/k"), "rev": 0}, value=b64("v"))


def spellings():
    """Prefix options and permissions mean the same for every way to write a queue key."""
    who = uuid.uuid4()
    uuids = (str(who), str(who).upper(), who.hex)

    def producers(name):
        return [f"/{head}/{name}/{word}/1" for head in ("q", "queue") for word in ("p", "producer", "i", "input")]

    def consumers(name):
        return [f"/{head}/{name}/{word}/{text}{end}" for head in ("q", "queue") for word in ("c", "consumer")
                for text in uuids for end in ("", "/")]

    with single_node(readonly_prefix=f"[/q/a/p/, /queue/b/input/, /q/c/consumer/{who.hex.upper()}, /q/d/c/]") as (n, root):
        for key in (*producers("a"), *producers("b")):
            refused(root.put(key), "readonly_prefix")
        for key in consumers("c"):
            refused(root.put(key, ";prefetch=2"), "readonly_prefix")
        # The short form of a delivered key acknowledges for any consumer.
        refused(root.post("kv/deleterange", key=b64("/q/d/1/tail")), "readonly_prefix")
        passed(root.put(consumer("c"), ";prefetch=2"))

        alice = root.tenant("alice", readwrite=["/queue/e/producer/", f"/q/e/consumer/{who.hex}/"])
        for key in producers("e"):
            passed(alice.put(key))
        for key in consumers("e"):
            passed(alice.put(key, ";prefetch=2"))
        for key in (consumer("e"), "/q/e", "/q/e/", "/q/e2/p/1"):
            refused(alice.put(key, ";pinned"), DENIED)
        refused(alice.post("kv/deleterange", key=b64("/q/e/1/tail")), DENIED)


def consumers():
    """A user who may only read can neither take messages nor end another user's consumer.

    The messages of a consumer that loses its permission go to another consumer."""
    with single_node(queues="{resume_ms: 100}") as (n, root):
        auditor, bob = root.tenant("auditor", read=["/q/"]), root.tenant("bob", readwrite=["/q/"])
        key = consumer("mail")
        watch = Watch(bob, key)
        assert DENIED in Watch(auditor, key).refusal and DENIED in Watch(auditor, consumer("mail")).refusal
        assert Watch(auditor, "/q/mail").refusal == ""
        passed(bob.put("/q/mail/p/1", "for bob"))
        assert watch.value() == "for bob"
        root.grant("bob", "READ", "/q/")
        assert DENIED in watch.cancel_reason()
        assert Watch(root, consumer("mail")).value() == "for bob"

        work = root.tenant("eve", readwrite=["/q/jobs/"]).worker("jobs")
        passed(root.put("/q/jobs/p/1", "held by eve"))
        assert work.value() == "held by eve"
        root.ok("auth/user/delete", name="eve")
        assert Watch(root, consumer("jobs")).value() == "held by eve"

# ---- Admin ----


def admin():
    """Every Admin method needs the role root, except on admin_socket. Metrics and health need no login."""
    with open(os.path.join(SOURCE_ROOT, "proto/ringpost/v1/admin.proto"), encoding="utf-8") as f:
        methods = re.findall(r"^\trpc (\w+)", f.read(), re.M)
    assert len(methods) > 20
    c = make_cluster()
    n, secure, unix = c.nodes[0], f"https://127.0.0.1:{free_port()}", os.path.join(c.dir, "clients.sock")
    make_certificates(c.dir)
    n.extra["listen_client_urls"] = f"http://{n.client},{secure},unix://{unix}"
    n.extra["tls"] = f"{{cert_file: {c.dir}/node.pem, key_file: {c.dir}/node.key}}"
    os.umask(0)
    with c:
        wait_ready(n)
        stranger, tenant = Client(n), Client(n, "root").tenant("app", readwrite=["\0"])
        for method in methods:
            refused(stranger.unary(f"/ringpost.v1.Admin/{method}"), NO_USER)
            refused(tenant.unary(f"/ringpost.v1.Admin/{method}"), DENIED)
        for page in ("/metrics", "/health"):
            assert stranger.http("GET", page)[0] == 200
        assert stat.S_IMODE(os.stat(n.admin).st_mode) & 0o007 == 0

        root = ("--user", f"root:{PASSWORD}")
        for status, text, args, env in (
                (0, "", (f"unix:{n.admin}",), {}),
                (0, "", (n.client, *root), {}),
                (0, "", (n.client, "--user=root"), {"RINGPOSTCTL_PASSWORD": PASSWORD}),
                (0, "", (secure, "--cacert", f"{c.dir}/ca.pem", *root), {}),
                (1, "give --user", (n.client,), {}),
                (1, "give --user", (f"unix:{unix}",), {}),
                (1, DENIED, (n.client, "--user", f"app:{PASSWORD}"), {}),
                (1, "cannot log in as root", (n.client, "--user", "root:wrong"), {}),
                (2, "the password is missing", (n.client, "--user", "root"), {})):
            r = run("ringpostctl", "status", "--endpoint", *args, **env)
            assert r.returncode == status and raw(text) in r.stderr, r

        start_fails("abstract socket", "--admin-socket=@ringpost")
        start_fails("admin_socket", f"--admin-socket={c.password_file}")
        assert os.path.isfile(c.password_file)

# ---- peers ----


def prove(client, c, secret):
    """Authenticates the client's connection as a peer. Returns the last response."""
    me, nonce, cluster = 4711, os.urandom(32), uuid.UUID(c.uuid).bytes

    def step(frame):
        return client.unary("/ringpost.v1.Peer/Prove",
                            b"\x09" + struct.pack("<Q", me) + field(2, cluster) + field(3, frame) + field(4, 1))

    hello = step(nonce)
    if "error" in hello:
        return hello
    text = b"ringpost prove 1\0\1" + cluster + struct.pack(">Q", me) + hello[3][::-1] + nonce + hello[1]
    return step(hmac.digest(secret, text, hashlib.sha256))


def peer_options():
    """A node refuses options and members that would leave peer traffic less protected than configured."""
    c = make_cluster(nodes=2)
    a, b = c.nodes
    make_certificates(c.dir)
    secure_links(c, c.dir)
    cluster, secret = f"--cluster={c.uuid}", f"--links-secret-file={c.secret}"
    start_fails("set tls.peer_ca_file", cluster, secret, "--initial-advertise-peer-urls=https://127.0.0.1:1")
    start_fails("use an https URL", cluster, secret, "--initial-advertise-peer-urls=http://127.0.0.1:1",
                "--links-tls=true", f"--tls-peer-ca-file={c.dir}/ca.pem", f"--tls-peer-cert-file={c.dir}/node.pem",
                f"--tls-peer-key-file={c.dir}/node.key")
    start_fails("set links.secret_file", cluster, "--auth-required=true", f"--auth-root-password-file={c.password_file}")
    with c, open(c.secret, "rb") as f:
        wait_joined(c)
        root = Client(a, "root")
        other = next(m["ID"] for m in root.ok("cluster/member/list")["members"] if m["name"] == "n1")
        refused(root.post("cluster/member/add", peerURLs=["http://127.0.0.1:1"]), "use an https URL")
        refused(root.post("cluster/member/update", ID=other, peerURLs=[f"http://{b.client}"]), "use an https URL")
        refused(prove(Client(a), c, f.read()), "peers must connect with TLS")
        a.extra["links"]["secret_file"] = '""'
        a.write_config()
        r = run("ringpostctl", "--endpoint", f"unix:{a.admin}", "reload")
        assert r.returncode != 0 and b"set links.secret_file" in r.stderr, r


def peer_identity():
    """The cluster secret grants access to the services Peer and PeerAdmin only, and nothing else does."""
    with make_cluster(nodes=2) as c, open(c.secret, "rb") as f:
        a, mark = c.nodes[0], [("x-peer", "4711")]
        wait_joined(c)
        peer = Client(a)
        refused(prove(peer, c, b"wrong"), "the secret is wrong")
        refused(peer.unary("/ringpost.v1.Peer/Lease", metadata=mark), "is not authenticated as a peer")
        assert set(passed(peer.unary("/etcdserverpb.Maintenance/Status", metadata=mark))) == {1}
        passed(prove(peer, c, f.read()))
        passed(peer.unary("/ringpost.v1.Peer/Lease", metadata=mark))
        for path, body in (("etcdserverpb.KV/Range", field(1, "k")), ("etcdserverpb.KV/Put", field(1, "k")),
                           ("etcdserverpb.Auth/UserAdd", field(1, "x")), ("etcdserverpb.Auth/AuthDisable", b""),
                           ("etcdserverpb.Cluster/MemberRemove", field(1, 1)), ("ringpost.v1.Admin/Config", b"")):
            refused(peer.unary("/" + path, body, mark), NO_USER)
        passed(peer.unary("/ringpost.v1.PeerAdmin/Status"))
        for method in ("Capture", "Impair", "ResetPort"):
            refused(peer.unary(f"/ringpost.v1.PeerAdmin/{method}"), "unknown method")
        refused(peer.unary("/ringpost.v1.PeerAdmin/Route", field(1, "q" * 9000)), "larger than max")
        other = [("ringpost-node", json.loads(c.nodes[1].ctl("status", "-j"))["node"])]
        assert peer.unary("/ringpost.v1.PeerAdmin/Status", metadata=other)[2] == b"n0", "a call was forwarded twice"
        root = Client(a, "root")
        assert root.unary("/ringpost.v1.Admin/Status", metadata=other)[2] == b"n1"
        refused(root.unary("/ringpost.v1.Admin/Impair", metadata=other), "does not forward Impair")
        for client in (root, Client(a)):
            refused(client.unary("/ringpost.v1.PeerAdmin/Status", metadata=mark), "is not authenticated as a peer")
        refused(Client(a).unary("/ringpost.v1.Admin/Status", metadata=other), NO_USER)
        refused(Client(a, "root").post("cluster/member/add", peerURLs=["https://127.0.0.1:1"]), "set tls.peer_ca_file")


def peer_names():
    """A certificate that the CA made for another host works neither on a link nor on a peer's URL."""
    c = make_cluster(nodes=2)
    a, b = c.nodes
    make_certificates(c.dir)
    secure_links(c, c.dir)
    other = os.path.join(c.dir, "other")
    os.mkdir(other)
    os.link(f"{c.dir}/node.key", f"{other}/node.key")
    subprocess.run(["openssl", "x509", "-req", "-in", "node.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-days", "2",
                    "-out", "other/node.pem", "-extfile", private_file(f"{other}/ext", "subjectAltName=IP:10.9.9.9\n")],
                   cwd=c.dir, check=True, capture_output=True)
    b.extra["tls"] = peer_tls(c.dir, other)

    def links():
        return [link for n in c.nodes for link in json.loads(n.ctl("links", "-j"))["links"]]

    with c:
        wait_joined(c)
        wait_until("the link is refused", DEADLINE_S, lambda: any("does not name" in x["last_refusal"] for x in links()))
        assert all(x["state"] != "up" for x in links())

        b.stop()
        b.extra["tls"] = peer_tls(c.dir, c.dir).replace(f"{{cert_file: {c.dir}", f"{{cert_file: {other}")
        a.ctl("log", "repl=debug")
        b.start()
        wait_until("the dial is refused", DEADLINE_S,
                   lambda: re.search(f"{re.escape(b.peer_url)}.*(?i:certificate)", a.log_text()))
        assert peers_online(a) == 0

# ---- output ----


def output():
    """Names that a tenant chose reach metrics, the log and ringpostctl as printable UTF-8 only."""
    names = [b"t\xff", b"t\\xff", b"t\x1b[2J\n2026 [node] error: forged", b"t\xc2\x9b2J", b't"\r', b"t" + b"\xfe" * 254,
             b"t" + b"\xfe" * 253 + b"\xfd", "t\u00e4".encode()]

    def check(what, data):
        text = data.decode()
        assert not re.search("[\x00-\x09\x0b-\x1f\x7f-\x9f]|\n2026 .node. error: forged", text), (what, text)
        return text

    policies = "{policies: [{match: 'tx*', ttl_ms: 1, dead_letter: dead}]}"
    for log_format in ("text", "json"):
        with single_node(log_level="debug", log_format=log_format, queues=policies) as (n, root):
            alice = root.tenant("alice", readwrite=["/q/t"])
            refused(alice.put(b"/q/t\0x/p/1"), "zero byte")
            for name in names:
                passed(alice.put(b"/q/" + name + b"/p/" + names[2]))
            passed(alice.put(b"/q/tx\x1b[2J\xff/p/" + names[2]))
            passed(alice.put(b"/q/" + names[2], b";reply_to=" + names[3]))
            watch = Watch(alice, b"/q/" + names[0] + b"/c/" + raw(str(uuid.uuid4())))
            watch.value()
            Client(n).post("auth/authenticate", name=names[2].decode(), password="x")
            wait_until("the dead letter arrives", DEADLINE_S, lambda: depth(n, "dead") == 1)

            series = re.findall(r'^ringpost_queue_depth\{queue="t(?!x)(?:[^"\\]|\\["\\n])*",shard="\d+"\}',
                                check("/metrics", Client(n).http("GET", "/metrics")[1]), re.M)
            assert len(set(series)) == len(names) and any("t\u00e4" in s for s in series), series
            assert re.search(r" 127\.0\.0\.1:\d+ +alice", n.ctl("consumers")), n.ctl("consumers")
            commands = [["queues"], ["consumers"], ["streams"], ["stats"], ["top", "-n", "1", "-d", "0.1"],
                        ["dead-letters", "list", "dead"], ["queue", "show", "-d", "0", names[2]],
                        ["queue", "peek", names[2]], ["route", "explain", names[2]]]
            for command in commands if log_format == "text" else [[*c, "-j"] for c in commands]:
                r = run("ringpostctl", "--endpoint", f"unix:{n.admin}", *command)
                assert r.returncode == 0, r
                check(command, r.stdout + r.stderr)
            with open(os.path.join(n.dir, "log"), "rb") as f:
                lines = [line for line in check("the log", f.read()).splitlines() if "forged" in line]
            assert lines and all(log_format == "text" or json.loads(line) for line in lines)


def redaction():
    """No password appears in a configuration dump, a reload, an error, a table or the log."""
    def urls(password):
        return {"clickhouse_url": f"http://u:{password}@127.0.0.1:1", "store": f"{{url: 'redis://:{password}@127.0.0.1:1', twin: 1}}",
                "postgres": f"{{url: 'postgres://u:{password}@127.0.0.1:1/db', upsert: 'jobs=public.jobs:id'}}"}

    with single_node(log_level="trace", **urls("SECRET1")) as (n, root):
        passed(root.put("/q/jobs/p/1", '{"id":1}'))
        passed(root.put("/q/ch:t/p/1", '{"id":1}'))
        wait_log(n, "PostgreSQL sink")
        Client(n).post("auth/authenticate", name="root", password="SECRET2")
        root.ok("auth/user/add", name="bob", password="SECRET3")
        texts = [n.ctl(command) for command in ("config", "status", "bus", "stats")]
        n.extra.update(urls("SECRET4"))
        n.write_config()
        r = run("ringpostctl", "--endpoint", f"unix:{n.admin}", "reload")
        dump = run("ringpostd", "--config", os.path.join(n.dir, "config.yml"), "--dump-config")
        assert b"(hidden)" in dump.stdout and b"store.url" in r.stdout, (dump, r)
        texts += [r.stdout, r.stderr, dump.stdout, dump.stderr, n.log_text()]
    for url in ("postgres://u:SECRET@[x", "postgres://u:a@SECRET@h/db", "postgres://u:SECRET/x@h/db", "password=a SECRET"):
        texts.append(start_fails("postgres.url", f"--postgres-url={url}", "--postgres-upsert=jobs=public.jobs:id"))
    texts.append(start_fails("clickhouse_url", "--clickhouse-url=ftp://u:SECRET@h"))
    texts.append(start_fails("store.url", "--store-url=ftp://:SECRET@h", "--store-twin=1"))
    texts.append(start_fails("store-ulr", "--store-ulr=redis://:SECRET@h"))
    texts.append(start_fails("store-ulr", "--store-ulr", "redis://:SECRET@h"))
    texts.append(start_fails("peer", "--initial-advertise-peer-urls=http://u:SECRET@h:1"))
    for text in texts:
        assert not re.search(rb"SECRET|\$2a\$|" + raw(PASSWORD), raw(text)), text


def audit_log():
    """The log has every auth change with its author, and failed logins at a limited rate."""
    with single_node() as (n, root):
        root.add_user("bob", read=["/a/"])
        root.ok("auth/user/changepw", name="bob", password="new")
        root.revoke("bob", "/a/")
        root.ok("auth/user/revoke", name="bob", role="bob")
        root.ok("auth/role/delete", role="bob")
        stranger = Client(n)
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

        began, before = time.monotonic(), n.stats("ringpost_auth")["auth_failed"]
        for _ in range(200):
            assert "error" in stranger.unary("/etcdserverpb.Auth/Authenticate", field(1, "nobody"))
        seconds, failed = time.monotonic() - began, n.stats("ringpost_auth")["auth_failed"] - before

        def logged():
            return n.log_text().count('login failed for user "nobody"')

        wait_until("every failure is logged or counted", DEADLINE_S, lambda: failed == logged() + sum(
            map(int, re.findall(r"auth: (\d+) more failed logins", n.log_text()))))
        assert 0 < logged() <= 10 * (seconds + 2)


def bulk_calls():
    """The log names the user of every call that destroys or reads out data, on each node that takes part."""
    c = make_cluster(nodes=2)
    a, b = c.nodes
    nats = f"127.0.0.1:{free_port()}"
    a.extra["nats"] = f"{{listen: {nats}}}"

    def audited(node, line):
        log = re.sub(r"127\.0\.0\.1:\d+", "HOST", re.sub(r"through node (n\d) \(\w+\)", r"through \1", node.log_text()))
        return log.count(f"audit: {line}\n")

    with c:
        wait_joined(c)
        root, name = Client(a, "root"), "op\u00e9rator"
        root.add_user(name)
        root.ok("auth/user/grant", user=name, role="root")
        operator, tenant = Client(a, name), root.tenant("tenant", readwrite=["/q/s/"])
        who = f'user "{name}" at HOST'
        passed(Client(b, "root").put("/q/far/p/1"))
        wait_until("the first node knows the queue", DEADLINE_S, lambda: root.get("/q/far").get("kvs"))
        for command, action in ((("queue", "peek"), "peek at the messages of"), (("dead-letters", "replay"), "replay"),
                                (("queue", "purge"), "purge")):
            run("ringpostctl", "--endpoints", a.client, "--user", f"{name}:{PASSWORD}", *command, "far")
            assert audited(a, f'{who} asked to {action} the queue "far"'), command
            assert audited(b, f'{who} through n0 asked to {action} the queue "far"'), command
        assert depth(b, "far") == 0

        purge = ("/ringpost.v1.Admin/Clear", field(1, "near") + field(2, "purge"))
        refused(tenant.unary(*purge), DENIED)
        operator.unary(*purge, [("ringpost-caller", "somebody else")])
        assert audited(a, f'{who} asked to purge the queue "near"') == a.log_text().count('the queue "near"') == 1
        operator.http("POST", "/ui/api/Messages", json.dumps({"queue": "page", "exact": True}))
        assert audited(a, f'{who} asked to peek at the messages of the queue "page"') == 1
        passed(root.put("/q/local/p/1"))
        a.ctl("queue", "purge", "local")
        assert audited(a, f'an anonymous caller at unix (uid {os.geteuid()}) asked to purge the queue "local"') == 1

        assert list(operator.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"", metadata=operator.metadata))
        assert operator.http("POST", "/v3/maintenance/snapshot", "{}")[0] == 200
        assert audited(a, f"{who} asked to save a snapshot of all keys, users and roles") == 2

        client = nats_wire.Client(nats, user="tenant", **{"pass": PASSWORD})
        client.add_queue("s")
        # More calls than a rate limit would let through.
        for _ in range(30):
            passed(client.request(nats_wire.API + "STREAM.PURGE.s"))
        passed(client.request(nats_wire.API + "STREAM.DELETE.s"))
        assert audited(a, 'user "tenant" at HOST asked to purge the NATS stream "s"') == 30
        assert audited(a, 'user "tenant" at HOST asked to delete the NATS stream "s"') == 1

# ---- credentials ----


def secret_files():
    """Every secret may be mounted as Kubernetes does: with mode 440, behind links that an update replaces."""
    c = make_cluster()
    n, mount = c.nodes[0], os.path.join(c.dir, "mount")

    def update(version, **modes):
        os.makedirs(f"{mount}/..{version}")
        for name in ("secret", "previous", "password", "jwt"):
            os.chmod(private_file(f"{mount}/..{version}/{name}", f"{name}-{version}" * 7), modes.get(name, 0o440))
            if version == 1:
                os.symlink(f"..data/{name}", f"{mount}/{name}")
        os.symlink(f"..{version}", f"{mount}/..new")
        os.rename(f"{mount}/..new", f"{mount}/..data")

    update(1)
    n.extra["links"] = {"secret_file": f"{mount}/secret", "previous_secret_file": f"{mount}/previous"}
    n.extra["auth"] = (f"{{required: true, root_password_file: {mount}/password, bcrypt_cost: 4, "
                       f"token: jwt-hs256, jwt_private_key: {mount}/jwt}}")
    with c:
        wait_ready(n)
        passed(Client(n, "root", "password-1" * 7).put("k"))
        update(2)
        changes = n.ctl("reload")
        assert all(option in changes for option in ("links.secret_file", "links.previous_secret_file")), changes
        passed(Client(n, "root", "password-2" * 7).put("k"))
        for version, (name, mode) in enumerate((("secret", 0o444), ("previous", 0o460), ("password", 0o441)), 3):
            update(version, **{name: mode})
            r = run("ringpostctl", "--endpoints", f"unix:{n.admin}", "reload")
            assert r.returncode != 0 and raw(f"{name} has mode {mode:o}") in r.stdout + r.stderr, r


def empty_passwords():
    """No call sets an empty password, and a user without a password stays possible."""
    # The bcrypt hashes of "" and of "U*U".
    empty = b64("$2a$05$CCCCCCCCCCCCCCCCCCCCC.7uG0VCzI2bS7j6ymqJi9CdcdxiRTWNy")
    other = b64("$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW")
    with single_node() as (n, root):
        root.ok("auth/user/add", name="ann", hashedPassword=other)
        for method, name in (("add", "bob"), ("changepw", "ann")):
            for given in ({}, {"password": ""}, {"hashedPassword": empty}):
                refused(root.post(f"auth/user/{method}", name=name, **given), "the password is empty")
        refused(root.unary("/etcdserverpb.Auth/UserAdd", field(1, "bob") + field(2, "\0hidden")), "the password is empty")
        Client(n, "ann", "U*U")
        root.ok("auth/user/add", name="bob", options={"no_password": True})
        refused(Client(n).post("auth/authenticate", name="bob", password=""), "no password user")


def login_time():
    """A failed login costs the node the same CPU time whether or not the user exists, in every protocol."""
    nats = f"127.0.0.1:{free_port()}"
    c = make_cluster(nats=f"{{listen: {nats}}}")
    n = c.nodes[0]
    n.extra["auth"] = n.extra["auth"].replace("bcrypt_cost: 4", "bcrypt_cost: 9")

    def hashing_ns():
        tasks = pathlib.Path(f"/proc/{n.process.pid}/task").iterdir()
        return sum(int((t / "schedstat").read_text().split()[0]) for t in tasks if (t / "comm").read_text() == "rp-bcrypt\n")

    def etcd_login(name, password):
        refused(Client(n).post("auth/authenticate", name=name, password=password), "authentication failed")

    def nats_login(name, password):
        with contextlib.suppress(nats_wire.Closed):
            nats_wire.Client(nats, user=name, **{"pass": password})
            raise AssertionError(f"{name} has logged in")

    with c:
        wait_ready(n)
        Client(n, "root").ok("auth/user/add", name="mute", options={"no_password": True})
        for login in (etcd_login, nats_login):
            costs = []
            # Root's hash stands in for the other two names, and root's password must not admit them.
            for name, password in (("root", "wrong"), ("nobody", PASSWORD), ("mute", PASSWORD)):
                before = hashing_ns()
                for _ in range(5):
                    login(name, password)
                costs.append(hashing_ns() - before)
            assert max(costs) < 3 * min(costs), (login.__name__, costs)


def earlier_administrators():
    """The first start with auth.required warns about each user who has the role root, and later starts do not."""
    c = make_cluster(required=False)
    n = c.nodes[0]
    n.extra.update(data_dir=os.path.join(n.dir, "data"), listen_peer_urls=f"http://127.0.0.1:{free_port()}")
    optional, on = n.extra["auth"], f"{{required: true, root_password_file: {c.password_file}, bcrypt_cost: 4}}"

    def restart(auth):
        """Returns the users that the node warns about."""
        n.stop()
        n.extra["auth"], start = auth, len(n.log_text())
        n.start()
        wait_until("the node has caught up", DEADLINE_S, lambda: "caught up with" in n.log_text()[start:])
        return set(re.findall(r'warning: auth: the administrator "(\w+)"', n.log_text()[start:]))

    with c:
        wait_until("the node is ready", DEADLINE_S, lambda: "ready:" in n.log_text() or n.process.poll() is not None)
        if n.process.poll() is not None and "libraft" in n.log_text():
            n.stop()
            skip("the build has no Raft mode")
        stranger = Client(n)
        for name in ("root", "mallory", "eve", "tenant"):
            stranger.add_user(name)
        for name in ("mallory", "eve"):
            stranger.ok("auth/user/grant", user=name, role="root")
        assert restart(on) == {"root", "mallory", "eve"}
        assert restart(on) == set()
        assert restart(optional) == set()
        assert restart(on) == {"root", "mallory", "eve"}


def clickhouse_names():
    """A rule for one of the two queues of a ClickHouse table covers the other queue too."""
    def keys(table):
        return [f"/{head}/{word}:{table}/p/1" for head in ("q", "queue") for word in ("ch", "clickhouse")]

    with single_node(readonly_prefix='["/q/ch:a/", "/queue/clickhouse:b/producer/", "/q/ch:db."]') as (n, root):
        for key in (*keys("a"), *keys("b"), *keys("db.t"), "/q/clickhouse:a"):
            refused(root.put(key), "readonly_prefix")
        alice = root.tenant("alice", write=["/q/ch:c/p/", "/q/clickhouse:d/"])
        for key in (*keys("c"), *keys("d")):
            passed(alice.put(key, "{}"))
        for key in keys("cc"):
            refused(alice.put(key), DENIED)
            passed(root.put(key, "{}"))
        n.extra["readonly_prefix"] = "[/q/ch]"
        n.write_config()
        n.ctl("reload")
        for key in keys("cc"):
            refused(root.put(key), "readonly_prefix")
        passed(root.put("/q/clicks/p/1"))


if __name__ == "__main__":
    need("openssl")
    globals()[SCENARIO]()
    print(f"{SCENARIO}: passed", flush=True)
