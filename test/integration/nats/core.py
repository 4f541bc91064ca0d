#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests core NATS on real nodes with several shards.

usage: core.py BINARIES SCENARIO

SCENARIO is the name of a function in this file. A node deals its connections out to the shards in turn, so clients
that connect one after the other are on different shards.
"""
import collections
import concurrent.futures
import contextlib
import itertools
import os
import select
import signal
import socket
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from nats_wire import API, WAIT_S, Client, Closed, as_user, connect, frame, header_block, make_cluster, with_auth
from cluster import need, wait_until
from members import RaftCluster
from ports import free_port

BINARIES, SCENARIO = sys.argv[1:3]
MIB = 1 << 20
PASSWORD = "password"
serials = itertools.count(1000)


def subscribe(client, subject, queue=""):
    """Returns the id of a subscription that every shard of the client's node knows."""
    sid = str(next(serials))
    client.send(f"SUB {subject} {queue} {sid}\r\n".encode())
    client.flush()
    return sid


def ask(client, subject, data=b""):
    """Sends a request together with the SUB for its inbox, and returns the id of that subscription."""
    sid = str(next(serials))
    client.send(f"SUB _INBOX.{sid} {sid}\r\n".encode() + frame(subject, data, f"_INBOX.{sid}"))
    return sid


def publish(client, *args, **options):
    client.send(frame(*args, **options))
    client.flush()


def received(client, sid):
    """Returns the messages for a subscription that the client's node has routed so far."""
    client.flush()
    return list(client.mail.pop(sid, []))


def subjects(client, sid):
    return [m.subject for m in received(client, sid)]


def has_responders(client, subject):
    sid = ask(client, subject, "probe")
    return not any(m.status == 503 for m in received(client, sid))


def catch_up(sender, listener):
    """Waits until the sender's shard knows all subscriptions of the listener's shard, and the reverse path works."""
    subject = f"sync.{next(serials)}"
    sid = subscribe(listener, subject)
    wait_until("the subscription is known", WAIT_S, lambda: has_responders(sender, subject))
    listener.take(sid)


def stat(node, name):
    return node.stats("ringpost_" + name)[name]


def next_request(workers):
    """Waits for a message at any of the (client, sid) pairs, and returns the index and the message."""
    for _ in range(WAIT_S * 100):
        for i, (client, sid) in enumerate(workers):
            client.flush()
            if client.mail[sid]:
                return i, client.take(sid)
        select.select([client.sock for client, _ in workers], [], [], 0.01)
    raise AssertionError("no worker has got the message")


def check_large_messages(requester, worker):
    """Messages of all sizes arrive intact and in order, also at a worker that reads nothing until all are sent."""
    sid = subscribe(worker, "large", "g")
    catch_up(requester, worker)
    values = [os.urandom(size) for size in [0, 1, 4096, 70000] + [MIB] * 6 + [64] * 500]
    inboxes = [ask(requester, "large", v) for v in values]
    for _ in values:
        m = worker.take(sid)
        worker.send(frame(m.reply, m.data))
    assert [requester.take(inbox).data for inbox in inboxes] == values


def check_least_loaded(requesters, clients):
    """Members that owe an answer get no request while another member owes none, whichever shard asks."""
    workers = [(c, subscribe(c, "pool", "g")) for c in clients]
    for requester, client in itertools.product(requesters, clients):
        catch_up(requester, client)
    held, start = {}, time.monotonic()
    for requester, _ in zip(itertools.cycle(requesters), workers):
        inbox = ask(requester, "pool")
        i, m = next_request(workers)
        held[i] = (requester, inbox, m)
    assert len(held) == len(workers), held
    for free in (1, 1, 0, len(workers) - 1) * 3:
        requester, inbox, m = held[free]
        workers[free][0].send(frame(m.reply))
        requester.take(inbox)
        requester = requesters[next(serials) % len(requesters)]
        inbox = ask(requester, "pool")
        i, m = next_request(workers)
        # The first requests stop counting after 10 s.
        assert i == free or time.monotonic() - start >= 10, (i, free)
        held[i] = (requester, inbox, m)
    # Messages without a reply subject go round-robin, whatever the load.
    requesters[0].send(frame("pool") * 5 * len(workers))
    assert set(collections.Counter(next_request(workers)[0] for _ in range(5 * len(workers))).values()) == {5}


def shards():
    """Subjects, queue groups and requests work as in nats-server, between the shards of one node."""
    with make_cluster(BINARIES) as cluster:
        node = cluster.nodes[0]
        a, b, c = connect(node.nats), Client(node.nats), Client(node.nats)
        matches = {"x.y": ["x.y"], "x.*": ["x.y", "x.z"], "x.>": ["x.y", "x.z", "x.y.z"], "*.y.>": ["x.y.z"], "*": ["x"]}
        sids = [(client, subscribe(client, pattern), want) for pattern, want in matches.items() for client in (a, b)]
        for subject in ("x", "x.y", "x.z", "x.y.z", "x..y", "y.z.z"):
            publish(a, subject)
        for client, sid, want in sids:
            assert subjects(client, sid) == want, want
            client.end(sid)
            client.flush()
        assert not has_responders(c, "x.y")

        # After PONG, every shard knows a subscription, and knows that a subscription has ended.
        for i in range(200):
            sid = subscribe(a, f"fresh.{i}")
            assert has_responders(b, f"fresh.{i}") and a.take(sid)
            a.end(sid)
            a.flush()
            assert not has_responders(c, f"fresh.{i}")

        sid = subscribe(b, "counted")
        publish(a, "counted")
        b.send(f"UNSUB {sid} 3\r\n".encode())
        b.flush()
        a.send(frame("counted") * 5)
        a.flush()
        assert len(received(b, sid)) == 3 and not has_responders(a, "counted")

        quiet, plain = Client(node.nats, echo=False), Client(node.nats, headers=False)
        own = subscribe(quiet, "news"), subscribe(quiet, "news", "g")
        assert not has_responders(quiet, "news")
        sids = subscribe(plain, "news"), subscribe(c, "news")
        block = b"NATS/1.0 200 Fine\r\nA:1\r\n"
        publish(quiet, "news", "text", headers=block + b"nats-request-info: x\r\n\r\n")
        assert [(m.headers, m.data) for m in received(plain, sids[0]) + received(c, sids[1])] == [
            (b"", b"text"), (block + b"\r\n", b"text")]
        assert not received(quiet, own[0]) + received(quiet, own[1])

        # The members of a group may have different patterns, and each group gets a copy.
        members = [(a, subscribe(a, "w.1", "g")), (b, subscribe(b, "w.*", "g")), (c, subscribe(c, "w.>", "h"))]
        c.send(frame("w.1") * 10)
        c.flush()
        assert [len(received(*member)) for member in members] == [5, 5, 10]

        a.errors.clear()
        a.send(b"SUB a..b 1\r\n" + frame("a.*") + b"SUB " + b"x" * 256 + b" 2\r\n" + frame("x" * 256))
        a.flush()
        assert a.errors[:2] == ["'Invalid Subject'", "'Invalid Publish Subject'"] and len(a.errors) == 4, a.errors
        assert all("255 bytes" in e for e in a.errors[2:])

        a.add_queue("s")
        sid = subscribe(b, "s.*")
        assert a.must("s.k", "both", {"A": "1"})["stream"] == "s"
        m = b.take(sid)
        assert (m.headers, m.data) == (header_block({"A": "1"}), b"both") and c.fetch("s")[0].data == b"both"

        # A purge that waits behind other API requests spares a later message of the same connection.
        a.add_queue("purged")
        a.send(frame(f"{API}STREAM.INFO.purged") * 20 + frame(f"{API}STREAM.PURGE.purged") + frame("purged.k", "later"))
        assert a.depth("purged") == 1

        check_large_messages(a, b)
        check_least_loaded([a, b, c], [Client(node.nats) for _ in range(4)])
        assert stat(node, "nats_core_dropped") == 0


def crowds():
    """A slow consumer is closed alone, and 100,000 subscriptions get their messages and end with their connection."""
    with make_cluster(BINARIES, options=f"memory_bytes: {1024 * MIB}") as cluster:
        node = cluster.nodes[0]
        publisher, deaf, reader = connect(node.nats), Client(node.nats), Client(node.nats)
        subscribe(deaf, "flood")
        sid = subscribe(reader, "flood")
        for _ in range(80):
            publisher.send(frame("flood", bytes(MIB)))
            assert len(reader.take(sid).data) == MIB
        with contextlib.suppress(Closed, ValueError):
            deaf.wait_closed()
        assert stat(node, "nats_slow_clients") == 1

        count = 100000
        reader.send(b"".join(b"SUB %s %d\r\n" % (b"one.%d" % i if i % 2 else b"all", 10 * count + i) for i in range(count)))
        reader.flush()
        assert not reader.errors and stat(node, "nats_subscriptions") == count + 1
        publish(publisher, "all", "first")
        publish(publisher, "one.77", "second")
        reader.flush()
        assert [m.data for m in reader.mail.pop(str(10 * count + 77))] == [b"second"]
        assert sum(len(box) for box in reader.mail.values()) == count // 2
        reader.close()
        wait_until("the subscriptions have ended", WAIT_S, lambda: stat(node, "nats_subscriptions") == 0)
        wait_until("every shard knows that", WAIT_S, lambda: not has_responders(publisher, f"one.{count - 1}"))


def nodes():
    """Messages cross only to the nodes that want them, and interest follows restarts, silence and zones."""
    cluster = make_cluster(BINARIES, 2, links={"dead_after_ms": 3000}, local_prefix="[/nats/local.]")
    one, two = cluster.nodes
    two.extra["shards"] = '{idle: adaptive, cpus: "0,1"}'
    with cluster:
        cluster.join()
        here, there = [connect(one.nats) for _ in range(3)], [connect(two.nats) for _ in range(2)]
        publish(here[0], "unwanted")
        assert stat(one, "nats_core_forwarded") == 0

        # The inbox of each request is new, and another connection answers twice.
        for i, (requester, worker) in enumerate([*itertools.product(here, there), *itertools.product(there, here)]):
            sid = subscribe(worker, f"ask.{i}.>")
            catch_up(requester, worker)
            for _ in range(20):
                inbox = ask(requester, f"ask.{i}.x")
                worker.send(frame(worker.take(sid).reply, "1") * 2)
                assert requester.take(inbox).data == requester.take(inbox).data == b"1"
        check_large_messages(here[0], there[1])
        check_least_loaded(here, [Client(n.nats) for n in (one, two, two, one)])

        local, shared = subscribe(there[0], "local.x"), subscribe(there[0], "shared.x")
        catch_up(here[0], there[0])
        assert not has_responders(here[0], "local.x") and has_responders(there[1], "local.x")
        publish(here[0], "shared.x")
        assert there[0].take(shared) and len(received(there[0], local)) == 1

        # A silent node loses its interest, and regains the interest when the links are back.
        two.process.send_signal(signal.SIGSTOP)
        try:
            wait_until("the silent node's interest is gone", WAIT_S, lambda: not has_responders(here[1], "shared.x"))
        finally:
            two.process.send_signal(signal.SIGCONT)
        wait_until("the interest is back", WAIT_S, lambda: has_responders(here[1], "shared.x"))

        sid = subscribe(here[2], "lasting")
        two.stop(signal.SIGKILL)
        wait_until("the dead node's interest is gone", WAIT_S, lambda: not has_responders(here[1], "shared.x"))
        two.start()
        cluster.join()
        for client in (connect(two.nats), connect(two.nats)):
            wait_until("the new node knows the interest", WAIT_S, lambda c=client: has_responders(c, "lasting"))
            assert here[2].take(sid)

        # A draining node gives new requests to other members, and waits for the answer that its member owes.
        leaving = Client(two.nats)
        old = subscribe(leaving, "drain", "g")
        catch_up(here[0], leaving)
        inbox = ask(here[0], "drain")
        owed = leaving.take(old)
        new = subscribe(here[1], "drain", "g")
        catch_up(leaving, here[1])
        drain = threading.Thread(target=two.ctl, args=["drain"])
        drain.start()
        while not leaving.infos[-1]["ldm"]:
            leaving.read()
        here[0].send(frame("drain") * 4)
        leaving.send(frame(owed.reply, "late"))
        assert here[0].take(inbox).data == b"late" and [here[1].take(new) for _ in range(4)]
        assert leaving.wait_closed() == "" and not leaving.mail[old]
        drain.join()


def permissions():
    """Roles apply to subjects, inboxes are private, and a request lets its receiver answer from any node."""
    need("etcdctl")
    cluster = make_cluster(BINARIES, 2)
    path = os.path.join(cluster.dir, "password")
    with open(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600), "w", encoding="ascii") as f:
        f.write(PASSWORD)
    for n in cluster.nodes:
        n.extra["auth"] = f"{{required: true, root_password_file: {path}, bcrypt_cost: 4}}"
    one, two = cluster.nodes

    def admin(*args):
        one.etcdctl("--user", f"root:{PASSWORD}", *args)

    def login(node, user):
        return connect(node.nats, user=user, **{"pass": PASSWORD})

    def is_denied(client, operation):
        client.errors.clear()
        client.send(operation)
        client.flush()
        return any("Permissions Violation" in e and "permission denied" in e for e in client.errors)

    with cluster:
        spy = login(one, "root")
        login(two, "root")
        for user, grants in (("alice", {"svc.": "write", "results.": "read"}), ("bob", {"svc.": "read"})):
            admin("role", "add", user)
            for prefix, access in grants.items():
                admin("role", "grant-permission", user, "--prefix", access, f"/nats/{prefix}")
            admin("user", "add", f"{user}:{PASSWORD}")
            admin("user", "grant-role", user, user)
        alice, bob_here, bob = login(one, "alice"), login(one, "bob"), login(two, "bob")
        wait_until("the role has replicated", WAIT_S, lambda: not is_denied(bob, b"SUB svc.* g 1\r\n"))
        for client, operation in ((alice, b"SUB svc.a 2\r\n"), (bob, b"SUB > 2\r\n"), (bob, b"SUB *.a 2\r\n"),
                                  (bob, frame("svc.a")), (bob, frame("results.a"))):
            assert is_denied(client, operation), operation
        wait_until("the worker is known", WAIT_S, lambda: has_responders(alice, "svc.a"))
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
        admin("user", "revoke-role", "bob", "bob")
        wait_until("the subscription has ended", WAIT_S, lambda: bob.flush() or bob.errors)
        spy.end(everything)
        wait_until("the worker is gone", WAIT_S, lambda: not has_responders(alice, "svc.a"))


# The ways in which a member joins a queue group and leaves it again. Closing the connection ends what is left.
VISITS = [
    [b"SUB work g 1\r\n", b"UNSUB 1\r\n"] * 10,
    [b"SUB work g 1\r\nPING\r\n", b"UNSUB 1\r\nPING\r\n"] * 10,
    [b"SUB work g %d\r\nUNSUB %d 1\r\n" % (sid, sid) for sid in range(20)],
    [b"SUB work g 1\r\nPING\r\n"],
]


def visit_group(node, done):
    """Joins and leaves a queue group until `done` is set, and returns the payloads that have arrived."""
    payloads = []
    for visit in itertools.takewhile(lambda _: not done.is_set(), itertools.cycle(VISITS)):
        client = Client(node.nats)
        for lines in visit:
            client.send(lines)
            while b"PING" in lines and client.read() != "PONG":
                pass
        client.sock.shutdown(socket.SHUT_WR)
        client.wait_closed()
        client.close()
        payloads += [m.data for box in client.mail.values() for m in box]
    return payloads


def check_churn(publisher, staying, nodes_of_visitors):
    payloads = [b"%d" % i for i in range(20000)]
    done = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(len(nodes_of_visitors)) as pool:
        visitors = [pool.submit(visit_group, node, done) for node in nodes_of_visitors]
        try:
            for first in range(0, len(payloads), 100):
                publisher.send(b"".join(frame("work", p) for p in payloads[first:first + 100]))
                publisher.flush()
                staying.flush()
        finally:
            done.set()
        got = [p for visitor in visitors for p in visitor.result()]

    def has_all():
        got.extend(m.data for m in received(staying, "stays"))
        return len(got) >= len(payloads)

    wait_until("all messages have arrived", WAIT_S, has_all)
    assert sorted(got) == sorted(payloads)


def churn():
    """A queue group gets each message once while one member stays, and the others come and go."""
    with make_cluster(BINARIES, 2) as cluster:
        cluster.join()
        one, two = cluster.nodes
        staying, near, far = connect(one.nats), Client(one.nats), connect(two.nats)
        staying.subscribe("work", "g", "stays")
        catch_up(far, staying)
        check_churn(near, staying, [one] * 6)
        check_churn(far, staying, [one, two] * 3)
        assert stat(one, "nats_core_dropped") == stat(two, "nats_core_dropped") == 0


def moved_requester():
    """The reply of another user reaches a requester that has moved because its node has stopped."""
    need("etcdctl")
    with with_auth(make_cluster(BINARIES, 2)) as cluster:
        one, two = cluster.nodes
        caller = connect(one.nats, **as_user("root"))
        connect(two.nats, **as_user("root"))
        for command in (["user", "add", f"bob:{PASSWORD}"], ["user", "grant-role", "bob", "root"]):
            two.etcdctl("--user", f"root:{PASSWORD}", *command)
        service = connect(two.nats, **as_user("bob"))
        sid = subscribe(service, "svc")
        catch_up(caller, service)
        publish(caller, "svc", reply="_INBOX.mine")
        grant = service.take(sid).reply
        caller.close()
        one.stop()

        caller = Client(two.nats, **as_user("root"))
        inbox = subscribe(caller, "_INBOX.mine")
        publish(service, grant, "from the same node")
        assert caller.take(inbox).data == b"from the same node"

        # In a rolling restart, the responder moves too, to a node that has never seen the request.
        one.start()
        service = connect(one.nats, **as_user("bob"))
        catch_up(service, caller)
        publish(service, grant, "from the new node")
        assert caller.take(inbox).data == b"from the new node"


def no_quorum():
    """A change of a definition that waits for a quorum holds up neither core messages nor other API requests."""
    one_shard = {"idle": "adaptive", "cpus": str(min(os.sched_getaffinity(0)))}
    cluster = RaftCluster(BINARIES, 2, {"shards": one_shard})
    for n in cluster.nodes:
        n.nats = f"127.0.0.1:{free_port()}"
        n.extra["nats"] = {"listen": n.nats}
    with cluster:
        cluster.wait_ready()
        node, peer = cluster.nodes
        first, second, service = connect(node.nats), Client(node.nats), Client(node.nats)
        wait_until("the stream exists", WAIT_S, lambda: "config" in first.add_stream("s"))
        sid = subscribe(service, "echo")
        peer.process.send_signal(signal.SIGSTOP)
        try:
            config = {"retention": "workqueue", "storage": "memory"}
            first_write = first.start(f"{API}STREAM.CREATE.a", config)
            first.flush()
            assert second.must(f"{API}STREAM.NAMES")["streams"] == ["s"]
            second_write = second.start(f"{API}STREAM.CREATE.b", config)
            names = second.start(f"{API}STREAM.NAMES")
            inbox = ask(second, "echo")
            service.send(frame(service.take(sid).reply, "here"))
            assert second.take(inbox).data == b"here"
            assert not received(first, first_write)
        finally:
            peer.process.send_signal(signal.SIGCONT)
        assert first.take(first_write) and second.take(second_write) and second.take(names)


globals()[SCENARIO]()
