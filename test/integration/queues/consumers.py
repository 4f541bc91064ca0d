#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests what happens to consumers and their messages when connections and nodes go away.

    consumers.py BINARIES SCENARIO
"""
import base64
import json
import os
import signal
import socket
import subprocess
import sys
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import EXIT_MESSAGES_LOST, Cluster, need, skip, wait_until

BINARIES, SCENARIO = sys.argv[1:3]
PATIENCE_S = 60
TCP_RTO_MAX_MS = 44


def new_key(queue):
    return f"/q/{queue}/c/{uuid.uuid4()}"


def value_of(node, key):
    return node.etcdctl("get", "--print-value-only", key).stdout.strip()


def node_id(node):
    bits = uuid.UUID(node.uuid).int
    return str(bits >> 64 ^ bits & (1 << 64) - 1)


def consumers(node, queue):
    return json.loads(node.ctl("consumers", queue, "-x", "-j"))["consumers"]


def depth(node, queue):
    return sum(q["messages"] for q in json.loads(node.ctl("queues", queue, "-x", "-j"))["queues"])


def run_ctl(node, *words, endpoint=None):
    return subprocess.run(
        [os.path.join(BINARIES, "ringpostctl", "ringpostctl"), "--endpoint",
         endpoint or f"unix:{node.admin}", *words],
        capture_output=True, text=True, timeout=2 * PATIENCE_S, check=False)


def watch_at(node, endpoints, key):
    """Starts `etcdctl watch` with other endpoints than the node's usual one."""
    usual, node.client = node.client, endpoints
    try:
        return node.watch(key)
    finally:
        node.client = usual


def wait_hosted(node, key):
    wait_until(f"the consumer {key} is on node {node.index}", PATIENCE_S,
               lambda: value_of(node, key).split(";")[0] == node_id(node))


def watch_without_reading(address, key):
    """Opens a watch through the JSON gateway and never reads it, so its TCP window fills up."""
    host, port = address.split(":")
    body = json.dumps({"create_request": {"key": base64.b64encode(key.encode()).decode()}})
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    s.connect((host, int(port)))
    s.sendall(f"POST /v3/watch HTTP/1.1\r\nHost: {address}\r\nContent-Length: {len(body)}\r\n\r\n"
              f"{body}".encode())
    return s


def enter_network_namespace():
    need("unshare", "nft", "ip")
    if not os.environ.get("RP_IN_NAMESPACE"):
        if subprocess.run(["unshare", "-n", "true"], check=False).returncode != 0:
            skip("network namespaces need root")
        os.execvpe("unshare", ["unshare", "-n", sys.executable, *sys.argv],
                   dict(os.environ, RP_IN_NAMESPACE="1"))
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def kernel_limits_probe_interval():
    with socket.socket() as s:
        try:
            s.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, 2000)
        except OSError:
            return False
    return True


def vanished():
    """With the default options, the messages of a vanished host are redelivered, but a frozen process keeps its own."""
    enter_network_namespace()
    c = Cluster(BINARIES, nodes=1)
    node = c.nodes[0]
    cable = f"127.0.0.2:{node.port}"
    node.extra["listen_client_urls"] = f"http://{node.client},http://{cable}"
    with c:
        c.join()
        address = {"gone-idle": cable, "gone-busy": cable, "frozen": node.client, "full": node.client}
        if kernel_limits_probe_interval():
            address["gone-full"] = cable
        clients = {}
        for queue, at in address.items():
            key = new_key(queue)
            full = queue.endswith("full")
            clients[queue] = watch_without_reading(at, key) if full else watch_at(node, at, key)
            wait_hosted(node, key)
            node.etcdctl("put", f"/q/{queue}/p/first", "first")
            if full:
                node.etcdctl("put", f"/q/{queue}/p/large", "x" * 30000)
            else:
                clients[queue].wait("first", PATIENCE_S)
        spare = {queue: node.watch(new_key(queue)) for queue in address if queue != "gone-busy"}
        clients["frozen"].process.send_signal(signal.SIGSTOP)
        try:
            subprocess.run(["nft", "-f", "-"], check=True, text=True, input="""table inet cut {
                chain input { type filter hook input priority 0; ip saddr 127.0.0.2 drop; ip daddr 127.0.0.2 drop; }
            }""")
            # Unacknowledged data suppresses the kernel's keepalive probes.
            node.etcdctl("put", "/q/gone-busy/p/second", "second")
            spare["gone-busy"] = node.watch(new_key("gone-busy"))
            gone = [queue for queue in address if queue.startswith("gone")]
            for queue in gone:
                spare[queue].wait("first", PATIENCE_S)
            spare["gone-busy"].wait("second", PATIENCE_S)
            # The frozen clients have now been silent for longer than the vanished ones.
            time.sleep(2)
            assert node.stats("ringpost_grpc")["grpc_conns_closed_host_lost"] == len(gone)
            assert not spare["frozen"].key_of("first") and not spare["full"].key_of("first")
            assert "has not answered for 8 s" in node.log_text()
        finally:
            clients["frozen"].process.send_signal(signal.SIGCONT)


def settings():
    """Settings outlive the connection, also at another node and across a restart of that node."""
    with Cluster(BINARIES, nodes=2, resume_ms=100) as c:
        c.join()
        a, b = c.nodes
        key, plain, wanted = new_key("gpu"), new_key("plain"), ";cap=gpu;prefetch=1;match=eu-"
        a.etcdctl("put", key, wanted)
        for k in (key, plain):
            w = a.watch(k)
            wait_hosted(a, k)
            w.stop()
        wait_until("only the settings remain", PATIENCE_S,
                   lambda: value_of(b, key) == "0" + wanted and value_of(b, plain) == "")
        assert consumers(a, "gpu") == []

        w = b.watch(key)
        wait_hosted(b, key)
        assert value_of(b, key) == node_id(b) + wanted

        # A node that crashed finds its old records at the peers, and keeps their settings.
        b.stop(signal.SIGKILL)
        b.start()
        c.join()
        wait_until("B has the consumer", PATIENCE_S, lambda: any(x["here"] for x in consumers(b, "gpu")))
        wait_hosted(b, key)
        assert value_of(b, key) == node_id(b) + wanted

        # The client reconnects to the restarted B, which cannot sync while A is frozen.
        assert b.stop() == 0
        logged = len(b.log_text())
        a.process.send_signal(signal.SIGSTOP)
        try:
            b.start()
            wait_until("the client has reached B", PATIENCE_S,
                       lambda: b.stats("ringpost_etcd_watch_streams")["etcd_watch_streams"] > 0)
        finally:
            a.process.send_signal(signal.SIGCONT)
        c.join()
        wait_until("B has the consumer", PATIENCE_S, lambda: any(x["here"] for x in consumers(b, "gpu")))
        if "serving alone" in b.log_text()[logged:]:
            print("B gave up waiting for A before the test resumed A, so B had no settings to apply")
            b.etcdctl("put", key, wanted)
        assert value_of(b, key) == node_id(b) + wanted
        for name in ("us-1", "eu-1", "eu-2"):
            b.etcdctl("put", f"/q/gpu/p/{name}", name)
        first = w.wait("eu-1", PATIENCE_S)
        assert not w.key_of("eu-2")
        b.etcdctl("del", first)
        w.wait("eu-2", PATIENCE_S)
        assert not w.key_of("us-1")


def invalid_settings():
    with Cluster(BINARIES, nodes=1, resume_ms=None) as c:
        c.join()
        node, key = c.nodes[0], new_key("jobs")
        assert "resume_ms: 5000" in node.ctl("config")
        node.etcdctl("put", key, ";prefetch=2")
        for at, value, text in (
                (key, ";prefech=1", 'setting "prefech" is unknown'),
                (key, ";cap=a;prefetch=-1", 'setting "prefetch" must be'),
                (key, ";prefetch=-1", 'setting "prefetch" must be'),
                (key, ";prefetch", 'setting "prefetch" has no value'),
                (key, ";max_bytes=1k", 'setting "max_bytes" must be'),
                (key, ";match=a/b", 'setting "match" must be'),
                (key, ";cap=" + "x" * 256, 'setting "cap" must be'),
                (key, "prefetch=1", "begin the settings with ';'"),
                ("/q/jobs", ";replyto=r", 'setting "replyto" is unknown'),
                ("/q/jobs", ";reply_to=a/b", 'setting "reply_to" must be'),
                ("/q/jobs", ";pinned=no", 'setting "pinned" must')):
            r = node.etcdctl("put", at, value, check=False)
            assert r.returncode != 0 and text in r.stderr.replace('\\"', '"'), (value, r)
        assert value_of(node, key) == "0;prefetch=2"


def drain():
    """An unmodified client fails over by itself. The messages of a consumer that does not reconnect are redelivered."""
    with Cluster(BINARIES, nodes=2) as c:
        c.join()
        a, b = c.nodes
        # B refuses consumers at first, so the client that knows both nodes settles at A.
        b.ctl("drain")
        keys = {queue: new_key(queue) for queue in ("roams", "stays", "idle")}
        watches = {"roams": watch_at(a, f"{b.client},{a.client}", keys["roams"]),
                   "stays": a.watch(keys["stays"]), "idle": a.watch(keys["idle"])}
        for key in keys.values():
            wait_hosted(a, key)
        b.ctl("undrain")
        for queue in ("roams", "stays"):
            a.etcdctl("put", f"/q/{queue}/p/1", "before")
            watches[queue].wait("before", PATIENCE_S)
        a.ctl("drain")
        wait_hosted(b, keys["roams"])
        b.etcdctl("put", "/q/roams/p/2", "after")
        watches["roams"].wait("after", PATIENCE_S)
        b.watch(new_key("stays")).wait("before", PATIENCE_S)
        assert watches["roams"].lines().count("before") == 1

        a.ctl("undrain")
        wait_hosted(a, keys["idle"])
        a.etcdctl("put", "/q/idle/p/1", "after")
        a.etcdctl("del", watches["idle"].wait("after", PATIENCE_S))
        wait_hosted(a, keys["stays"])

        # A stop does not cancel the watches either.
        assert a.stop() == 0
        a.start()
        wait_hosted(a, keys["idle"])
        assert all(w.process.poll() is None for w in watches.values())


def drain_exit():
    """`drain --exit` returns after the process has exited, over either kind of socket."""
    with Cluster(BINARIES, nodes=2) as c:
        a, b = c.nodes
        for i, endpoint in enumerate((a.client, f"unix:{a.admin}")):
            if i > 0:
                a.start()
            c.join()
            a.etcdctl("put", f"/q/jobs{i}/p/1", "kept")
            r = run_ctl(a, "drain", "--exit", endpoint=endpoint)
            assert r.returncode == 0, r
            assert a.process.poll() == 0, "the process is still there"
            assert depth(b, f"jobs{i}") == 1
            a.stop()


def stop_status():
    """Only a stop that loses messages exits with a status other than 0."""
    config = {"queues": "{policies: [{match: late, delay_ms: 600000}]}"}
    with Cluster(BINARIES, nodes=1, config=config) as c:
        node = c.nodes[0]
        c.join()
        w = node.watch(new_key("jobs"))
        node.etcdctl("put", "/q/jobs/p/1", "acked")
        node.etcdctl("del", w.wait("acked", PATIENCE_S))
        w.stop()
        assert node.stop() == 0 and "are lost" not in node.log_text()

        node.start()
        c.join()
        w = node.watch(new_key("unacked"))
        for queue in ("ready", "late", "unacked"):
            node.etcdctl("put", f"/q/{queue}/p/1", "lost")
        w.wait("lost", PATIENCE_S)
        w.stop()
        assert node.stop() == EXIT_MESSAGES_LOST and "3 messages are lost" in node.log_text()

        # A second signal cuts the stop short.
        node.start()
        c.join()
        node.etcdctl("put", "/q/ready/p/1", "lost")
        for sig in (signal.SIGSTOP, signal.SIGTERM, signal.SIGINT, signal.SIGCONT):
            node.process.send_signal(sig)
        node.process.wait(timeout=PATIENCE_S)
        assert node.stop() == EXIT_MESSAGES_LOST and "1 messages are lost" in node.log_text()


def replay():
    """A replay bypasses dedup_s at any dispatcher, and reports the dead letters that remain."""
    config = {"queues": "{policies: [{match: orders, dead_letter: dead, dedup_s: 300, depth_max: 2}]}"}
    with Cluster(BINARIES, nodes=2, config=config) as c:
        c.join()
        a, b = c.nodes
        a.etcdctl("put", "/q/dead/p/stray", "not a dead letter")
        b.wait_dispatcher("dead", PATIENCE_S)
        key = new_key("orders")
        w = b.watch(key)
        wait_hosted(b, key)
        for i in range(3):
            b.etcdctl("put", f"/q/orders/p/{i}", f"order {i}")
            b.etcdctl("put", w.wait(f"order {i}", PATIENCE_S), "reject")
            wait_until("the order is a dead letter", PATIENCE_S,
                       lambda i=i: depth(a, "dead") == i + 2 and depth(b, "orders") == 0)

        def replayed():
            r = run_ctl(a, "dead-letters", "replay", "dead", "-j")
            report = json.loads(r.stdout)
            assert r.returncode == (report["kept"] > 0), r
            return report["messages"], report["kept"], report["reason"]

        done, kept, reason = replayed()
        assert (done, kept) == (2, 2) and "full" in reason, (done, kept, reason)
        assert depth(a, "dead") == 2 and depth(b, "orders") == 2
        wait_until("the orders are delivered again", PATIENCE_S,
                   lambda: w.lines().count("order 0") == w.lines().count("order 1") == 2)
        lines = w.lines()
        for i in (i for i, line in enumerate(lines) if line.startswith("order ")):
            b.etcdctl("del", lines[i - 1], check=False)
        done, kept, reason = replayed()
        assert (done, kept) == (1, 1) and "no dead-letter header" in reason, (done, kept, reason)
        wait_until("the last order is delivered again", PATIENCE_S, lambda: w.lines().count("order 2") == 2)

        # A producer's repeated put is still a duplicate.
        b.etcdctl("put", "/q/orders/p/0", "order 0")
        assert depth(b, "orders") == 1


def txn():
    """A txn carries guarded queue operations, and a txn that mixes kinds of operation changes nothing."""
    with Cluster(BINARIES, nodes=1) as c:
        c.join()
        node = c.nodes[0]

        def run(expected, *operations):
            text = f'value("k") = "{expected}"\n\n' + "".join(f"{o}\n" for o in operations) + "\n\n"
            return node.etcdctl("txn", data=text.encode(), check=False)

        node.etcdctl("put", "k", "go")
        assert b"FAILURE" in run("stop", "put /q/jobs/p/1 a").stdout and depth(node, "jobs") == 0
        assert b"SUCCESS" in run("go", "get k", "put /q/jobs/p/1 a").stdout and depth(node, "jobs") == 1
        assert b"must all be puts" in run("go", "put /q/jobs/p/2 a", "del /q/jobs/1/1").stderr
        assert b"cannot mix" in run("go", "put /q/jobs/p/2 a", "put k v").stderr
        assert b"a txn cannot write a queue or consumer record" in run("go", f"put {new_key('jobs')} ;prefetch=1").stderr
        assert depth(node, "jobs") == 1
        assert b"SUCCESS" in run("go", "put /q/jobs/p/2 a", "put /q/jobs/p/3 a").stdout and depth(node, "jobs") == 3


need("etcdctl")
globals()[SCENARIO]()
