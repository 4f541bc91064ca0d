# SPDX-License-Identifier: Apache-2.0
"""Tests what happens to consumers and their messages when connections and nodes go away."""
import json
import signal
import socket
import time

import pytest

from harness.cluster import EXIT_MESSAGES_LOST, LONG_RESUME_MS, Cluster, consumer_key
from harness.common import WAIT_S, b64, need, run, wait_until

TCP_RTO_MAX_MS = 44


def consumers(node, queue):
    return node.ctl_json("consumers", queue, "-x")["consumers"]


def depth(node, queue):
    return sum(q["messages"] for q in node.ctl_json("queues", queue, "-x")["queues"])


def wait_hosted(node, key):
    wait_until(f"the consumer {key} is on node {node.index}", lambda: node.value(key).split(";")[0] == str(node.node_id))


def watch_without_reading(address, key):
    """Opens a watch through the JSON gateway and never reads it, so its TCP window fills up."""
    host, port = address.split(":")
    body = json.dumps({"create_request": {"key": b64(key)}})
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    s.connect((host, int(port)))
    s.sendall(f"POST /v3/watch HTTP/1.1\r\nHost: {address}\r\nContent-Length: {len(body)}\r\n\r\n"
              f"{body}".encode())
    return s


def kernel_limits_probe_interval():
    with socket.socket() as s:
        try:
            s.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, 2000)
        except OSError:
            return False
    return True


@pytest.mark.repetition
def test_vanished_host(netns, start, freeze):
    """With the default options, the messages of a vanished host are redelivered, but a frozen process keeps its own."""
    need("nft")
    c = Cluster(nodes=1)
    node = c.nodes[0]
    cable = f"127.0.0.2:{node.port}"
    node.extra["listen_client_urls"] = f"http://{node.client},http://{cable}"
    start(c)
    address = {"gone-idle": cable, "gone-busy": cable, "frozen": node.client, "full": node.client}
    if kernel_limits_probe_interval():
        address["gone-full"] = cable
    clients = {}
    for queue, at in address.items():
        key = consumer_key(queue)
        full = queue.endswith("full")
        clients[queue] = watch_without_reading(at, key) if full else node.watch(key, endpoints=at)
        wait_hosted(node, key)
        node.etcdctl("put", f"/q/{queue}/p/first", "first")
        if full:
            node.etcdctl("put", f"/q/{queue}/p/large", "x" * 30000)
        else:
            clients[queue].wait("first")
    spare = {queue: node.watch(consumer_key(queue)) for queue in address if queue != "gone-busy"}
    with freeze(clients["frozen"]):
        run("nft", "-f", "-", input="""table inet cut {
            chain input { type filter hook input priority 0; ip saddr 127.0.0.2 drop; ip daddr 127.0.0.2 drop; }
        }""")
        # Unacknowledged data suppresses the kernel's keepalive probes.
        node.etcdctl("put", "/q/gone-busy/p/second", "second")
        spare["gone-busy"] = node.watch(consumer_key("gone-busy"))
        gone = [queue for queue in address if queue.startswith("gone")]
        for queue in gone:
            spare[queue].wait("first")
        spare["gone-busy"].wait("second")
        # The frozen clients have now been silent for longer than the vanished ones.
        time.sleep(2)
        assert node.stat("grpc_conns_closed_host_lost") == len(gone)
        assert not spare["frozen"].key_of("first") and not spare["full"].key_of("first")
        assert "has not answered for 8 s" in node.log_text()


@pytest.mark.cluster(resume_ms=100, in_memory=True)
def test_settings(cluster, freeze):
    """Settings outlive the connection, also at another node and across a restart of that node."""
    a, b = cluster.nodes
    key, plain, wanted = consumer_key("gpu"), consumer_key("plain"), ";cap=gpu;prefetch=1;match=eu-"
    a.etcdctl("put", key, wanted)
    for k in (key, plain):
        w = a.watch(k)
        wait_hosted(a, k)
        w.stop()
    wait_until("only the settings remain", lambda: b.value(key) == "0" + wanted and b.value(plain) == "")
    assert consumers(a, "gpu") == []

    w = b.watch(key)
    wait_hosted(b, key)
    assert b.value(key) == f"{b.node_id}{wanted}"

    # A node that crashed finds its old records at the peers, and keeps their settings.
    b.kill()
    b.start()
    cluster.join()
    wait_until("B has the consumer", lambda: any(x["here"] for x in consumers(b, "gpu")))
    wait_hosted(b, key)
    assert b.value(key) == f"{b.node_id}{wanted}"

    # The client reconnects to the restarted B, which cannot sync while A is frozen.
    assert b.stop() == 0
    logged = len(b.log_text())
    with freeze(a):
        b.start()
        wait_until("the client has reached B", lambda: b.stat("etcd_watch_streams") > 0)
    cluster.join()
    wait_until("B has the consumer", lambda: any(x["here"] for x in consumers(b, "gpu")))
    if "serving alone" in b.log_text()[logged:]:
        print("B gave up waiting for A before the test resumed A, so B had no settings to apply")
        b.etcdctl("put", key, wanted)
    assert b.value(key) == f"{b.node_id}{wanted}"
    for name in ("us-1", "eu-1", "eu-2"):
        b.etcdctl("put", f"/q/gpu/p/{name}", name)
    first = w.wait("eu-1")
    assert not w.key_of("eu-2")
    b.etcdctl("del", first)
    w.wait("eu-2")
    assert not w.key_of("us-1")


@pytest.mark.cluster(resume_ms=None)
def test_invalid_settings(node):
    key = consumer_key("jobs")
    assert "resume_ms: 5000" in node.ctl("config")
    node.etcdctl("put", key, ";prefetch=2")
    for at, value, text in (
            (key, ";prefech=1", 'setting "prefech" is unknown'),
            (key, ";cap=a;prefetch=-1", 'setting "prefetch" must be'),
            (key, ";prefetch=-1", 'setting "prefetch" must be'),
            (key, ";prefetch", 'setting "prefetch" has no value'),
            (key, ";max_bytes=1k", 'setting "max_bytes" must be'),
            (key, ";name=a b", 'setting "name" must be'),
            (key, ";match=a/b", 'setting "match" must be'),
            (key, ";cap=" + "x" * 256, 'setting "cap" must be'),
            (key, "prefetch=1", "begin the settings with ';'"),
            ("/q/jobs", ";replyto=r", 'setting "replyto" is unknown'),
            ("/q/jobs", ";reply_to=a/b", 'setting "reply_to" must be'),
            ("/q/jobs", ";pinned=no", 'setting "pinned" must')):
        r = node.etcdctl("put", at, value, check=False)
        assert r.returncode != 0 and text in r.stderr.replace('\\"', '"'), (value, r)
    assert node.value(key) == "0;prefetch=2"


@pytest.mark.cluster(config={"queues": {"policies": [{"match": "roams", "resume_ms": LONG_RESUME_MS}]}})
def test_drain(cluster):
    """An unmodified client fails over by itself. The messages of a consumer that does not reconnect are redelivered."""
    a, b = cluster.nodes
    # B refuses consumers at first, so the client that knows both nodes settles at A.
    b.ctl("drain")
    keys = {queue: consumer_key(queue) for queue in ("roams", "stays", "idle")}
    watches = {"roams": a.watch(keys["roams"], endpoints=f"{b.client},{a.client}"),
               "stays": a.watch(keys["stays"]), "idle": a.watch(keys["idle"])}
    for key in keys.values():
        wait_hosted(a, key)
    b.ctl("undrain")
    for queue in ("roams", "stays"):
        a.etcdctl("put", f"/q/{queue}/p/1", "before")
        watches[queue].wait("before")
    a.ctl("drain")
    wait_hosted(b, keys["roams"])
    b.etcdctl("put", "/q/roams/p/2", "after")
    watches["roams"].wait("after")
    b.watch(consumer_key("stays")).wait("before")
    assert watches["roams"].lines().count("before") == 1

    a.ctl("undrain")
    wait_hosted(a, keys["idle"])
    a.etcdctl("put", "/q/idle/p/1", "after")
    a.etcdctl("del", watches["idle"].wait("after"))
    wait_hosted(a, keys["stays"])

    # A stop does not cancel the watches either.
    assert a.stop() == 0
    a.start()
    wait_hosted(a, keys["idle"])
    assert all(w.process.poll() is None for w in watches.values())


def test_drain_exit(cluster):
    """`drain --exit` returns after the process has exited, over either kind of socket."""
    a, b = cluster.nodes
    for i, endpoint in enumerate((a.client, f"unix:{a.admin}")):
        if i > 0:
            a.start()
        cluster.join()
        a.etcdctl("put", f"/q/jobs{i}/p/1", "kept")
        a.run_ctl("drain", "--exit", endpoints=endpoint)
        assert a.process.poll() == 0, "the process is still there"
        assert depth(b, f"jobs{i}") == 1
        a.stop()


@pytest.mark.cluster(config={"queues": "{policies: [{match: late, delay_ms: 600000}]}"}, in_memory=True)
def test_stop_status(node, freeze):
    """Only a stop that loses messages exits with a status other than 0."""
    w = node.watch(consumer_key("jobs"))
    node.etcdctl("put", "/q/jobs/p/1", "acked")
    node.etcdctl("del", w.wait("acked"))
    w.stop()
    assert node.stop() == 0 and "are lost" not in node.log_text()

    node.start()
    node.cluster.join()
    w = node.watch(consumer_key("unacked"))
    for queue in ("ready", "late", "unacked"):
        node.etcdctl("put", f"/q/{queue}/p/1", "lost")
    w.wait("lost")
    w.stop()
    assert node.stop() == EXIT_MESSAGES_LOST and "3 messages are lost" in node.log_text()

    # A second signal cuts the stop short.
    node.start()
    node.cluster.join()
    node.etcdctl("put", "/q/ready/p/1", "lost")
    with freeze(node):
        node.process.send_signal(signal.SIGTERM)
        node.process.send_signal(signal.SIGINT)
    node.process.wait(timeout=WAIT_S)
    assert node.stop() == EXIT_MESSAGES_LOST and "1 messages are lost" in node.log_text()


@pytest.mark.cluster(config={"queues": "{policies: [{match: orders, dead_letter: dead, dedup_s: 300, depth_max: 2}]}"})
def test_replay(cluster):
    """A replay bypasses dedup_s at any dispatcher, and reports the dead letters that remain."""
    a, b = cluster.nodes
    a.etcdctl("put", "/q/dead/p/stray", "not a dead letter")
    b.wait_dispatcher("dead")
    key = consumer_key("orders")
    w = b.watch(key)
    wait_hosted(b, key)
    for i in range(3):
        b.etcdctl("put", f"/q/orders/p/{i}", f"order {i}")
        b.etcdctl("put", w.wait(f"order {i}"), "reject")
        wait_until("the order is a dead letter",
                   lambda i=i: depth(a, "dead") == i + 2 and depth(b, "orders") == 0)

    def replayed():
        r = a.run_ctl("dead-letters", "replay", "dead", "-j", status=None)
        report = json.loads(r.stdout)
        assert r.returncode == (report["kept"] > 0), r
        return report["messages"], report["kept"], report["reason"]

    done, kept, reason = replayed()
    assert (done, kept) == (2, 2) and "full" in reason, (done, kept, reason)
    assert depth(a, "dead") == 2 and depth(b, "orders") == 2
    wait_until("the orders are delivered again",
               lambda: w.lines().count("order 0") == w.lines().count("order 1") == 2)
    lines = w.lines()
    for i in (i for i, line in enumerate(lines) if line.startswith("order ")):
        b.etcdctl("del", lines[i - 1], check=False)
    done, kept, reason = replayed()
    assert (done, kept) == (1, 1) and "no dead-letter header" in reason, (done, kept, reason)
    wait_until("the last order is delivered again", lambda: w.lines().count("order 2") == 2)

    # A producer's repeated put is still a duplicate.
    b.etcdctl("put", "/q/orders/p/0", "order 0")
    assert depth(b, "orders") == 1


def test_txn(node):
    """A txn carries guarded queue operations, and a txn that mixes kinds of operation changes nothing."""
    def txn(expected, *operations):
        text = f'value("k") = "{expected}"\n\n' + "".join(f"{o}\n" for o in operations) + "\n\n"
        return node.etcdctl("txn", data=text.encode(), check=False)

    node.etcdctl("put", "k", "go")
    assert b"FAILURE" in txn("stop", "put /q/jobs/p/1 a").stdout and depth(node, "jobs") == 0
    assert b"SUCCESS" in txn("go", "get k", "put /q/jobs/p/1 a").stdout and depth(node, "jobs") == 1
    assert b"must all be puts" in txn("go", "put /q/jobs/p/2 a", "del /q/jobs/1/1").stderr
    assert b"cannot mix" in txn("go", "put /q/jobs/p/2 a", "put k v").stderr
    assert b"with records of queues" in txn("go", f"put {consumer_key('jobs')} ;prefetch=1").stderr
    assert depth(node, "jobs") == 1
    assert b"SUCCESS" in txn("go", "put /q/jobs/p/2 a", "put /q/jobs/p/3 a").stdout and depth(node, "jobs") == 3
