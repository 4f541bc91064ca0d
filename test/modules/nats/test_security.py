# SPDX-License-Identifier: Apache-2.0
"""Logins, permissions and TLS at the NATS listener."""
import base64
import concurrent.futures
import contextlib
import hmac
import json
import re
import resource
import time

import grpc
import pytest

from harness.common import MIB, b64, wait_until, write_private
from harness.nats_wire import API, THREE_SHARDS, Client, Closed, connect, exchange, frame, make_cluster, with_listeners
from harness.ports import free_port
from harness.users import DENIED, PASSWORD, AuthCluster, User, Watch, nats_login
from modules.nats.core_clients import ask, catch_up, has_responders, publish, received, subscribe
from modules.nats.job_clients import Worker, call, outcome, worker
from modules.nats.sockets import dial, login_error, rest_of
from modules.nats.streams import SIZES


def make_auth_cluster(nodes=1, options="", **config):
    from harness import libringpost
    cluster = AuthCluster(nodes, shards=THREE_SHARDS, in_memory=nodes > 1, **config)
    return libringpost.with_sockets(with_listeners(cluster, options))


def as_user(name):
    return {"user": name, "pass": PASSWORD}


def check_streams(node, admin):
    """One set of permissions covers NATS, the etcd API and libringpost, and messages cross between the protocols."""
    from harness import libringpost
    etcd_producer = admin.tenant("producer", write=["/q/s/p/s.eu."])
    etcd_consumer = admin.tenant("consumer", readwrite=["/q/s/c/"])
    root, producer, consumer = (nats_login(node, name) for name in ("root", "producer", "consumer"))
    assert root.infos[0]["auth_required"]
    for options in ({}, {"user": "consumer", "pass": "wrong"}, {"auth_token": "wrong"}):
        assert "Authorization Violation" in login_error(node.nats, **options)
    root.add_stream("s")
    root.add_queue("other")
    assert "config" in consumer.add_consumer("s")
    assert consumer.must(f"{API}STREAM.NAMES")["streams"] == ["s"]
    for reply in (consumer.add_stream("t"), consumer.request(f"{API}STREAM.PURGE.s"), consumer.request("s.eu.1"),
                  consumer.request(f"{API}STREAM.DELETE.s"), consumer.request(f"{API}STREAM.INFO.other"),
                  consumer.add_consumer("other"), producer.add_consumer("s"), producer.request("s.us.1"),
                  producer.request(f"{API}CONSUMER.DELETE.s.w"),
                  producer.request("s.eu.1", '{"v":1,"dead_letter":{"queue":"other","key":"k"}}\nx')):
        assert reply["error"]["code"] == 403 and DENIED in reply["error"]["description"]
    assert not producer.fetch("s") and producer.ended == 403
    assert DENIED in etcd_producer.put("/q/s/p/s.us.1").error

    # A key from the etcd API cannot inject a line, and only a consumer of the queue can ack.
    assert not etcd_producer.put("/q/s/p/s.eu.a b\r\nPING", "from etcd").error
    m, = consumer.fetch("s")
    assert (m.subject, m.data) == ("s.eu.a_b__PING", b"from etcd"), m
    for kind in ("+ACK", "+TERM", "-NAK", "+WPI"):
        assert producer.request(m.reply, kind) == {"status": 503}
    info = root.must(f"{API}CONSUMER.INFO.s.w")
    assert (info["num_ack_pending"], info["num_pending"]) == (1, 0) and '"consumer"' in node.ctl("consumers", "s", "-x", "-j")
    consumer.ack(m)

    local_producer, local_consumer = (
        libringpost.Client(node.socket, user=name, password=PASSWORD) for name in ("producer", "consumer"))
    local_producer.put("s", "x", "s.us.1", "DENIED")
    local_producer.put("s", "from libringpost", "s.eu.1")
    m, = consumer.fetch("s")
    assert (m.subject, m.data) == ("s.eu.1", b"from libringpost"), m
    consumer.ack(m)
    local_consumer.subscribe("s")
    producer.must("s.eu.1", "from nats", {"Trace": "1"})
    local_consumer.ack(local_consumer.take("MESSAGE", key=b"s.eu.1", value=b"from nats"))
    local_consumer.close()
    wait_until("libringpost's consumer has left", lambda: len(node.ctl_json("consumers", "s")["consumers"]) == 1)

    watch = etcd_consumer.consume("s")
    producer.must("s.eu.2", "from nats", {"Trace": "1"})
    key, value = watch.event()
    assert key.endswith(b"/s.eu.2") and value == b"from nats"
    assert etcd_consumer.ok("kv/deleterange", key=b64(key))["deleted"] == "1" and root.depth("s") == 0

    # Changes reach open connections.
    sid = consumer.pull("s")
    consumer.flush()
    admin.ok("auth/user/revoke", name="consumer", role="consumer")
    assert consumer.take(sid).status == 403
    admin.ok("auth/user/delete", name="producer")
    assert "Authorization Violation" in producer.wait_closed()


def check_push_consumers(node, admin):
    """Knowing the deliver subject or a sequence number does not replace the permission to consume."""
    admin.add_user("subscriber", readwrite=["/q/t/c/"])
    admin.add_user("stranger")
    root, subscriber, stranger = (nats_login(node, name) for name in ("root", "subscriber", "stranger"))
    root.add_stream("t", allow_direct=True)
    assert subscriber.add_consumer("t", deliver_subject="theirs")["error"]["code"] == 403
    assert "config" in subscriber.add_consumer("t", deliver_subject="_INBOX.to")
    request = {"seq": root.must("t.k", "secret")["seq"]}
    stolen = stranger.subscribe("_INBOX.to")
    assert "Permissions Violation for Subscription" in stranger.errors.pop()
    for verb in ("GET", "DELETE"):
        assert stranger.request(f"{API}STREAM.MSG.{verb}.t", request)["error"]["code"] == 403
    assert stranger.request(f"{API}DIRECT.GET.t", request) == {"status": 403} and not stranger.mail[stolen]
    assert subscriber.take(subscriber.subscribe("_INBOX.to")).data == b"secret"
    admin.ok("auth/user/revoke", name="subscriber", role="subscriber")
    wait_until("the subscriber has lost the consumer", lambda: subscriber.flush() or subscriber.errors)


def check_jobs(node, admin):
    """The permissions are those of the queue, and a token or a reply subject serves only its user."""
    for name, prefix in (("requester", "/q/q/p/"), ("worker", "/q/q/c/"), ("other", "/q/q/c/")):
        admin.add_user(name, readwrite=[prefix])
    c, w = nats_login(node, "requester"), Worker(node.nats, "q", **as_user("worker"))
    forged = {"v": 1, "ttl_ms": 1000, "reply_to": "victim"}
    for client, subject, data in ((c, "JOB.r", b""), (c, "PUB.r", b""), (w, "JOB.q", b""), (c, "PUB.q", forged),
                                  (c, "JOB.q", forged)):
        assert call(client, f"$RP.{subject}", data).startswith("PERMISSION_DENIED"), subject
    assert '"requester" needs write permission on the prefix /q/r/p/' in call(c, "$RP.JOB.r")
    assert "Permissions Violation" in Worker(node.nats, "q", **as_user("requester")).errors[0]
    assert worker(node.nats, "q", login=as_user("requester")).opened[0][1] == "PERMISSION_DENIED"

    sid = c.start("$RP.JOB.q")
    job, other = w.job(), Client(node.nats, **as_user("other"))
    other.send(frame(job.reply, b"forged"))
    other.flush()
    w.reply(job, b"real")
    assert outcome(c, sid) == b"real"

    s = worker(node.nats, "q", login=as_user("other"))
    admin.ok("auth/user/revoke", name="other", role="other")
    assert s.event()[0][:2] == ["closed", "PERMISSION_DENIED"]


@pytest.mark.core
def test_the_permissions_of_a_queue_cover_streams_and_jobs(start):
    node, = start(make_auth_cluster()).nodes
    for check in (check_streams, check_push_consumers, check_jobs):
        check(node, User(node, "root"))


def is_denied(client, operation):
    client.errors.clear()
    client.send(operation)
    client.flush()
    return any("Permissions Violation" in e and "permission denied" in e for e in client.errors)


def subjects(client, sid):
    return [m.subject for m in received(client, sid)]


def check_subjects(one, two):
    """Roles apply to subjects, inboxes are private, and a request lets its receiver answer from any node."""
    admin = User(one, "root")
    admin.add_user("alice", write=["/nats/svc."], read=["/nats/results."])
    admin.add_user("bob", read=["/nats/svc."])
    spy, alice, bob_here = (nats_login(one, name) for name in ("root", "alice", "bob"))
    bob = nats_login(two, "bob")
    wait_until("the role has replicated", lambda: not is_denied(bob, b"SUB svc.* g 1\r\n"))
    for client, operation in ((alice, b"SUB svc.a 2\r\n"), (bob, b"SUB > 2\r\n"), (bob, b"SUB *.a 2\r\n"),
                              (bob, frame("svc.a")), (bob, frame("results.a"))):
        assert is_denied(client, operation), operation
    wait_until("the worker is known", lambda: has_responders(alice, "svc.a"))
    bob.take("1")

    everything, inboxes = subscribe(spy, ">"), subscribe(bob_here, "_INBOX.>")
    inbox = ask(alice, "svc.a")
    grant = bob.take("1").reply
    assert grant.startswith("_INBOX.")
    forged = grant[:-1] + ("1" if grant[-1] == "0" else "0")
    alice.send(f"SUB _INBOX.{forged.split('.')[-1]} forged\r\n".encode())
    alice.flush()
    for client, subject in ((spy, grant), (spy, f"_INBOX.{inbox}"), (bob_here, f"_INBOX.{inbox}"), (bob_here, forged)):
        publish(client, subject, "stranger")
    assert not received(alice, inbox) + received(alice, "forged")
    for client in (bob, bob_here):
        client.send(frame(grant, "answer"))
        assert alice.take(inbox).data == b"answer"
    assert b"answer" not in [m.data for m in received(spy, everything) + received(bob_here, inboxes)]

    # A grant for an ordinary subject reaches only the requester's user.
    results = subscribe(alice, "results.1")
    publish(alice, "svc.a", reply="results.1")
    bob.send(frame(bob.take("1").reply, "result"))
    assert alice.take(results).subject == "results.1" and subjects(spy, everything) == ["svc.a"]

    # A requester cannot borrow the permissions of a responder, and any reply subject can be answered.
    spy.add_queue("kept")
    for reply in ("admin.stop", "$JS.API.STREAM.DELETE.kept"):
        publish(alice, "svc.a", reply=reply)
        bob.take("1")
        publish(spy, spy.take(everything).reply)
        assert subjects(spy, everything) == [], reply
    assert spy.must("kept.k", "value")["stream"] == "kept"
    own = subscribe(spy, "$OWN.1")
    publish(spy, "svc.a", reply="$OWN.1")
    bob.send(frame(bob.take("1").reply, "result"))
    assert spy.take(own).data == b"result"
    publish(alice, "svc.a", reply="svc.b")
    assert bob.take("1").reply.startswith("_INBOX.GRANT.") and received(spy, everything)[-1].reply == "svc.b"

    # The private subscriptions of one user cannot crowd out those of another.
    member = subscribe(alice, "_pool", "g")
    bob_here.send(b"".join(b"SUB _pool g crowd%d\r\n" % i for i in range(5000)))
    bob_here.flush()
    publish(alice, "_pool")
    assert len(received(alice, member)) == 1

    bob.errors.clear()
    admin.ok("auth/user/revoke", name="bob", role="bob")
    wait_until("the subscription has ended", lambda: bob.flush() or bob.errors)
    spy.end(everything)
    wait_until("the worker is gone", lambda: not has_responders(alice, "svc.a"))


def check_moved_requester(one, two):
    """The reply of another user reaches a requester that has moved because its node has stopped."""
    User(two, "root").add_user("carol", readwrite=["/nats/"])
    caller, service = nats_login(one, "root"), nats_login(two, "carol")
    sid = subscribe(service, "svc")
    catch_up(caller, service)
    publish(caller, "svc", reply="_INBOX.mine")
    grant = service.take(sid).reply
    caller.close()
    one.stop()

    caller = nats_login(two, "root")
    inbox = subscribe(caller, "_INBOX.mine")
    publish(service, grant, "from the same node")
    assert caller.take(inbox).data == b"from the same node"

    # In a rolling restart, the responder moves too, to a node that has never seen the request.
    one.start()
    service = nats_login(one, "carol")
    catch_up(service, caller)
    publish(service, grant, "from the new node")
    assert caller.take(inbox).data == b"from the new node"


def test_permissions_on_subjects_span_nodes(start):
    one, two = start(make_auth_cluster(2)).nodes
    check_subjects(one, two)
    check_moved_requester(one, two)


def expiring(token, key, at):
    """Returns a copy of a JWT with another expiry."""
    head, claims, _ = token.encode().split(b".")
    claims = {**json.loads(base64.urlsafe_b64decode(claims + b"==")), "exp": at}
    text = head + b"." + base64.urlsafe_b64encode(json.dumps(claims).encode()).rstrip(b"=")
    return (text + b"." + base64.urlsafe_b64encode(hmac.digest(key, text, "sha256")).rstrip(b"=")).decode()


def test_connections_end_when_their_jwt_expires(start, tmp_path):
    from harness import libringpost
    key = b"k" * 32
    auth = {"token": "jwt-hs256", "jwt_private_key": write_private(tmp_path / "jwt", key.decode())}
    node, = start(make_auth_cluster(auth=auth)).nodes
    root, brief = User(node, "root"), User(node)
    by_password, by_token = nats_login(node, "root"), Client(node.nats, auth_token=root.token)
    # On a slow machine, a token may expire before all clients have logged in.
    for lifetime_s in (2, 8, 32):
        at = int(time.time()) + lifetime_s
        token = expiring(root.token, key, at)
        brief.metadata = [("token", token)]
        with contextlib.suppress(Closed, OSError, grpc.RpcError):
            watch = Watch(brief, b"k")
            local, remote = libringpost.Client(node.socket, token=token), Client(node.nats, auth_token=token)
            break
    assert "User Authentication Expired" in remote.wait_closed() and time.time() >= at
    wait_until("libringpost is disconnected", lambda: local.poll(100) and any(
        e.type == "DISCONNECTED" and "expired" in e.reason for e in local.events))
    assert "Authorization Violation" in login_error(node.nats, auth_token=token)

    # Other logins continue, and so do etcd streams.
    for client in (by_password, by_token):
        client.add_queue("s")
    root.put("k", "later")
    assert watch.value() == "later"


def test_an_https_client_url_turns_tls_on_unless_nats_tls_is_false(start, ca):
    cluster = make_auth_cluster()
    node, = cluster.nodes
    ca.issue("root")
    ca.issue("nobody")
    node.extra["listen_client_urls"] = f"http://{node.client},https://127.0.0.1:{free_port()}"
    node.extra["tls"] = ca.server_options(ca_file=ca.cert, crl_file=ca.revoke("nobody"))
    start(cluster)
    c = connect(node.nats, tls=ca.context("root"), **as_user("root"))
    assert c.infos[0]["tls_required"] and "nats.tls" not in node.log_text()
    for context in (None, ca.context(), ca.context("nobody")):
        login_error(node.nats, tls=context, **as_user("root"))
    # Without tls.client_cert_auth, a certificate does not name a user.
    assert "Authorization Violation" in login_error(node.nats, tls=ca.context("root"))

    node.stop()
    node.extra["nats"] = f'{{listen: "{node.nats}", tls: false}}'
    node.start()
    assert not connect(node.nats, **as_user("root")).infos[0]["tls_required"]
    assert re.search(r"warning.*nats\.tls.*plaintext", node.log_text())


def test_tls_is_mandatory_and_a_certificate_names_a_user(start, ca):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    ca.issue("root")
    ca.issue("nobody")
    tls = ca.server_options(ca_file=ca.cert, client_cert_auth=True)
    node, = start(make_auth_cluster(1, f"tls: true, memory_bytes: {48 * MIB}", tls=tls)).nodes
    c = connect(node.nats, tls=ca.context("root"))
    assert c.infos[0]["tls_required"]
    c.add_queue("s")
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        others = list(pool.map(lambda _: Client(node.nats, tls=ca.context("root")), range(8)))
    exchange(c, others[0], "s", SIZES)
    login_error(node.nats, **as_user("root"))
    login_error(node.nats, tls=ca.context(), **as_user("root"))
    assert "Authorization Violation" in login_error(node.nats, tls=ca.context("nobody"))

    # The TLS sessions of strangers exceed nats.memory_bytes, and only strangers are closed for that.
    for client in (c, *others):
        client.send(b"PUB s.k 100000\r\n" + bytes(50000))
    with contextlib.ExitStack() as stack:
        silent = [stack.enter_context(dial(node, "127.0.0.5")) for _ in range(1000)]
        for sock in silent:
            # The header of a record makes the node begin a handshake.
            with contextlib.suppress(ConnectionError):
                sock.recv(1)
                sock.sendall(b"\x16\x03\x01\x10\x00")
        rest_of(silent[0])
    for client in (c, *others):
        client.send(bytes(50000) + b"\r\n")
        client.must(f"{API}STREAM.PURGE.s")

    ca.issue("node", "second")
    wait_until("the new certificate is in use", lambda: "second" in str(
        Client(node.nats, tls=ca.context("root")).sock.getpeercert()["subject"]))
    assert c.depth("s") == 0


def test_tls_clients_fill_a_limit_that_fits_the_memory(start, ca):
    """The memory lowers nats.connections, and the clients that it admits leave space for large messages."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    options = f"tls: true, memory_bytes: {16 * MIB}"
    node, = start(make_cluster(1, options, tls=ca.server_options(), shards="{idle: adaptive}")).nodes
    context = ca.context()
    c = connect(node.nats, tls=context)
    limit = int(re.search(r"nats.connections is lowered to (\d+) .* raise nats.memory_bytes", node.log_text())[1])
    assert limit >= 300
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        others = list(pool.map(lambda _: Client(node.nats, tls=context), range(limit - 1)))
    assert "raise nats.memory_bytes" in login_error(node.nats, tls=context)
    c.add_queue("s")
    exchange(c, others[0], "s", [MIB])
    assert node.stat("nats_slow_clients") == 0


def test_a_node_stops_cleanly_amid_a_crowd_of_handshakes_and_logins(start, ca):
    """Accepted sockets, lent TLS sessions and logins are all on their way between threads when the shards stop."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    ca.issue("root")
    node, = start(make_auth_cluster(1, "tls: true", tls=ca.server_options(ca_file=ca.cert, client_cert_auth=True))).nodes
    context, logged_in = ca.context("root"), []

    def log_in_until_refused():
        with contextlib.suppress(OSError, Closed, ValueError):
            for _ in range(10000):
                Client(node.nats, tls=context).close()
                logged_in.append(True)

    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(32) as pool:
        crowd = [pool.submit(log_in_until_refused) for _ in range(32)]
        wait_until("the crowd is logging in", lambda: len(logged_in) >= 100)
        for _ in range(1000):
            stack.enter_context(dial(node, "127.0.0.5"))
        assert node.stop() == 0
    for client in crowd:
        client.result()
