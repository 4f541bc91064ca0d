# SPDX-License-Identifier: Apache-2.0
"""Tests the status page: its HTTP interface, and the page itself in a headless Chromium."""
import http.client
import json
import random
import re
import urllib.parse
import uuid

import pytest

from harness import build
from harness.browser import Browser
from harness.common import WAIT_S, b64, wait_until
from harness.durable import dispatcher, fill, wait_state
from harness.secure_cluster import PASSWORD, SecureCluster
from integration.durable.clusters import make_cluster
from modules.nats.job_clients import requester, worker

READING = ("Status", "Nodes", "Links", "Route", "Queues", "Consumers", "Messages", "Trace", "Rank", "Diagnose", "History",
           "Quotas", "Stats", "Ports")
OTHERS = ("Clear", "Cancel", "Drain", "SafeToStop", "Reload", "Log", "Impair", "ResetPort", "Config", "Capture", "Task")
PAGE_FILES = build.ROOT / "lib/node/admin/status_page"
HOSTILE = "<img src=x onerror=hacked=1>\"'&#?\u202e"


def check_files(c):
    """The files need no login, carry the security headers, and refer to nothing outside the node."""
    paths, seen = ["/ui", "/ui/"], set()
    while paths:
        seen.add(path := paths.pop())
        r = c.http("GET", path)
        policy, text = r.getheader("content-security-policy"), r.body.decode()
        assert r.status == 200 and r.getheader("x-content-type-options") == "nosniff", path
        assert "default-src 'none'" in policy and "frame-ancestors 'none'" in policy and "unsafe" not in policy, policy
        assert set(re.findall(r"https?://[^\s\"']+", text)) <= {"http://www.w3.org/2000/svg"}, path
        assert "innerHTML" not in text, path
        paths += set(re.findall(r'"(/ui/\w+\.\w+)"', text)) - seen
    assert len(seen) == 2 + len(list(PAGE_FILES.glob("*.js"))) + 2
    assert [c.http(*request).status for request in (("GET", "/ui/none"), ("GET", "/ui/../ui"), ("POST", "/ui"),
                                                    ("GET", "/ui/api/Status"), ("HEAD", "/ui"))] == [404, 404, 405, 405, 200]
    root = c.http("GET", "/")
    assert (root.status, root.body, root.getheader("location")) == (302, b"Found", "/ui")
    assert c.http("GET", "/none").status == 404


def test_access(start):
    """The data needs the role root, and the page's interface has no method that changes anything."""
    c = start(SecureCluster(nodes=2))
    check_files(c)
    c.add_tenant("app", "")
    root, tenant = {"Authorization": c.log_in()}, {"Authorization": c.log_in("app")}
    for method in READING:
        for headers, text in (({}, b"user name is empty"), ({"Authorization": "forged"}, b"invalid auth token"),
                              (tenant, b"permission denied"), ({**root, "Origin": "https://evil.example"}, b"Origin")):
            for node in ({}, {"Grpc-Metadata-Ringpost-Node": "1"}):
                r = c.http("POST", f"/ui/api/{method}", {}, {**headers, **node})
                assert 400 <= r.status < 500 and text in r.body, (method, r.status, r.body)
    for method in OTHERS:
        assert c.http("POST", f"/ui/api/{method}", {}, root).status == 404
    r = c.http("POST", "/ui/api/Status", {}, {**root, "Origin": c.nodes[0].client})
    assert r.status == 200 and r.getheader("cache-control") == "no-store"
    assert c.page("Status", c.nodes[1])["name"] == "n1"
    for node in ("", "0", "-1", "n1", "1" * 17):
        assert b"hexadecimal" in c.http("POST", "/ui/api/Status", {}, {**root, "Grpc-Metadata-Ringpost-Node": node}).body
    assert "at most 8 KiB" in c.page("Route", c.nodes[1], queue="q" * 9000)["message"]


def post(connection, path, body, **headers):
    connection.request("POST", path, json.dumps(body), headers)
    r = connection.getresponse()
    text = r.read()
    return json.loads(text) if text.startswith(b"{") else r.status


def check_ranking(connection, depths):
    def rank(**request):
        return post(connection, "/ui/api/Rank", request)

    deepest = sorted(depths, key=lambda name: (-depths[name], name))
    for limit in (1, 25, 500):
        r = rank(order="messages", limit=limit)
        assert [(q["name"], q["messages"]) for q in r["queues"]] == [(n, depths[n]) for n in deepest[:limit]]
        assert r["matched"] == len(depths)
    r = rank(order="bytes", contains="77", limit=500)
    assert [q["name"] for q in r["queues"]] == [n for n in deepest if "77" in n] and r["matched"] == len(r["queues"])
    names = []
    while page := rank(order="name", limit=500, after=names[-1] if names else "")["queues"]:
        names += [q["name"] for q in page]
    assert names == sorted(depths)
    for request in ({"order": "name"}, {"order": "name", "limit": 501}, {"order": "colour", "limit": 1},
                    {"order": "bytes", "limit": 1, "consumers": True}, {"order": "name", "limit": 1, "after": "a" * 256},
                    {"order": "name", "limit": 1, "problem": "colour"}):
        assert rank(**request)["code"] == 3, request
    # A scan of several steps is kept for a while, so some request soon repeats the previous response.
    times = set()
    wait_until("a response is repeated",
               lambda: (at_ns := rank(order="oldest", limit=1)["at_ns"]) in times or times.add(at_ns))


@pytest.mark.cluster(config={"shards": {"idle": "adaptive", "cpus": "0,1"}, "stop": {"grace_ms": 100}})
def test_many_queues(node):
    """Responses stay small and correct when each shard has more queues than one step of a scan covers."""
    rand = random.Random(1)
    depths = {f"q{i:04}": 1 for i in rand.sample(range(10000), 4400)}
    depths.update({name: rand.randint(2, 6) for name in rand.sample(sorted(depths), 60)})
    connection = http.client.HTTPConnection(node.client, timeout=WAIT_S)
    assert post(connection, "/ui/api/Status", {}, Host="rebound.example") == 421
    for name, depth in depths.items():
        puts = [{"request_put": {"key": b64(f"/q/{name}/p/{i}"), "value": b64("v")}} for i in range(depth)]
        assert post(connection, "/v3/kv/txn", {"success": puts})["succeeded"]
    check_ranking(connection, depths)
    r = post(connection, "/ui/api/Diagnose", {"stuck_ns": 1})
    assert len(r["findings"]) == 20 and r["omitted"] == len(depths) - 20, r
    assert r["omitted_by_check"] == [{"name": "no_consumer", "count": r["omitted"]}]
    names = []
    while page := post(connection, "/ui/api/QueueNames", {"limit": 500, "after": names[-1] if names else ""})["queues"]:
        names += [q["name"] for q in page]
    assert names == sorted(depths)
    for request in ({}, {"limit": 501}, {"limit": 1, "contains": "ab", "other_case": "A"}, {"limit": 1, "after": "a" * 256}):
        assert post(connection, "/ui/api/QueueNames", request)["code"] == 3, request

    def sampled():
        last = post(connection, "/ui/api/History", {})["samples"][-1]
        return last["messages"] == last["published"] == sum(depths.values()) and last
    at_us = wait_until("the history has the messages", sampled)["at_us"]
    assert all(s["at_us"] > at_us for s in post(connection, "/ui/api/History", {"after_us": at_us})["samples"])


def test_totals(start):
    """The totals agree with the lists, which leave out the inboxes of requesters."""
    node = start(make_cluster(1, stop={"grace_ms": 0})).nodes[0]
    r, w = requester(node.nats), worker(node.nats, "q", slots=1)
    r.command("submit.1.600000.q", "x")
    w.event()
    assert node.stat("queue_dispatched") == 2, "the requester has an inbox"
    status = node.ctl_json("status")
    assert status["dispatched"] == len(node.ctl_json("queues")["queues"]) == 1
    assert status["consumers"] == len(node.ctl_json("consumers")["consumers"]) == 1
    assert status["messages"] == status["unacked"] == 1

# ---- the page in a browser ----


def visit_login(c, b):
    b.open(f"{c.nodes[0].client}/ui")
    b.wait_text("Log in")
    b.log_in("root", "wrong")
    b.wait_text("password is wrong")
    b.screenshot("login")
    b.log_in("app", PASSWORD)
    b.wait_text("Your queues")
    b.click("Log out")
    b.evaluate("location.hash = ''")
    b.log_in("root", PASSWORD)
    b.wait_text("3 of 3", "all nodes ready", 'queue "small" is full', 'dead-letter queue "mail-dead" has 1 message')
    b.screenshot("overview")


def visit_queues(c, b):
    b.click("Queues")
    b.wait_text("25 of 35", "small full n1 5")
    b.screenshot("queues")
    b.evaluate("document.querySelector('th a').click()")
    b.wait_text("Next page")
    b.click("Next page")
    b.wait_text("10 of 10 remaining", "small")
    b.type("[type=search]", "<img")
    b.wait_text("1 of 1", HOSTILE[:-1] + "\\u202e")
    assert b.evaluate("document.activeElement.value") == "<img", "a refresh has disturbed the filter"
    b.click("<img")
    b.wait_text("Trace the next message", "<script>hacked=1<", "<b>key")
    assert b.evaluate("typeof hacked + document.querySelectorAll('main img, main script').length") == "undefined0"
    b.open(f"{c.nodes[0].client}/ui#/queue?" + urllib.parse.urlencode({"name": "no such"}))
    b.wait_text('Queue "no such" does not exist')


def visit_consumers(c, b, who, watch):
    b.click("Consumers")
    b.wait_text("n2 full 1 1")
    assert b.evaluate("document.querySelector('td span[title]').title") == who
    b.screenshot("consumers")
    b.click("orders")
    b.wait_text("root at 127.0.0.1:", "order-1 unacked")
    c.run("publish", "orders", "salad", "-k", "order-2")
    b.wait_text("order-2 ready")
    b.screenshot("queue")
    b.evaluate("document.querySelector('a[href*=\"&id=\"]').click()")
    b.wait_text("key order-1", "in the queue", "delivered")
    c.nodes[2].etcdctl("del", watch.key_of("pizza"))
    b.wait_text("finished", "acknowledged")
    b.screenshot("trace")
    b.click("orders")
    b.wait_text("Trace the next message")
    b.click("Trace the next message")
    b.wait_text("Waiting for the next message")
    c.run("publish", "orders", "soup", "-k", "order-3")
    b.wait_text("key order-3")
    c.nodes[2].etcdctl("put", watch.key_of("salad"), "retry:0")
    b.click("orders")
    b.wait_text("Parked messages", "order-2 parked")


def visit_nodes(c, b):
    b.click("Dead letters")
    b.wait_text("late-1 mail expired")
    b.screenshot("dead-letters")
    c.nodes[0].etcdctl("put", "/ringpost/quotas/order", '{"queues":7}')
    b.click("Usage")
    # Root has a watch at n2. The browser's connection may still count for the user who has logged in first.
    b.wait_text("order queues n0", "root n2")
    b.screenshot("usage")
    b.click("Nodes")
    b.wait_text("n1 n2 up kernel", "n2 n0 up kernel", "n2 shard 0")
    c.nodes[1].kill()
    b.wait_text("The figures are incomplete: node n1", "n1 no answer ? ?", "1 node unreachable", "peer unreachable")
    b.screenshot("nodes")
    b.click("Overview")
    b.wait_text("2 of 3", "\u2265")
    b.send("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": "dark"}])
    b.screenshot("dark")
    b.resize(420, 900)
    assert b.evaluate("document.documentElement.scrollWidth") <= 420, "the page is too wide for a phone"
    b.screenshot("phone")
    c.nodes[0].kill()
    b.wait_text("does not answer. The figures below are from")
    b.click("Log out")
    b.wait_text("Log in")
    assert b.evaluate("sessionStorage.length") == 0


@pytest.mark.long
def test_browser(enter, start):
    policies = [{"match": "small", "depth_max": 5}, {"match": "mail", "ttl_ms": 1, "dead_letter": "mail-dead"},
                {"match": "orders", "deliveries_max": 1}]
    b = enter(Browser())
    c = start(SecureCluster(config={"queues": {"policies": policies}}))
    c.add_tenant("app", "")
    who = str(uuid.uuid4())
    for node, queue, *words in ((1, "small", "x", "-n", "5"), (2, "orders", "pizza", "-k", "order-1"),
                                (2, "mail", "x", "-k", "late-1"), (1, HOSTILE, "<script>hacked=1</script>", "-k", "<b>key")):
        c.run("publish", queue, *words, ETCDCTL_ENDPOINTS=c.nodes[node].client)
    c.nodes[2].etcdctl("put", f"/q/orders/c/{who}", ";prefetch=1")
    watch = c.nodes[2].watch(f"/q/orders/c/{who}")
    watch.wait("pizza")
    visit_login(c, b)
    # These queues soon count as lacking a consumer, and would push the other findings off the overview.
    for i in range(30):
        c.run("publish", f"filler-{i:02}", "x", ETCDCTL_ENDPOINTS=c.nodes[i % 3].client)
    visit_queues(c, b)
    visit_consumers(c, b, who, watch)
    visit_nodes(c, b)
    assert not b.problems, b.problems
    assert all(url.startswith(c.nodes[0].client + "/") for url in b.urls), b.urls


@pytest.mark.long
@pytest.mark.cluster(port="vhost", in_memory=True)
def test_ports(enter, cluster):
    """The nodes are joined as in the quickstart. The page shows their traffic, and then a cable that drops every frame."""
    b = enter(Browser())
    b.open(f"http://{cluster.nodes[0].client}/ui#/nodes")
    b.wait_text("n0 ports[0] up", "n1 ports[0] up", "n0 n1 up DPDK ports[0]", "n1 shard 0", "MTU 1500", "10.77.0.1/24", "packets/s")
    # The links' heartbeats are traffic too.
    wait_until("both ports have rates", lambda: len(re.findall(r"[1-9][\d.]* k?bit/s", b.text())) >= 4)
    b.screenshot("ports")
    cluster.nodes[0].ctl("impair", "0", "drop=1")
    wait_until("the fallback carries the messages", lambda: re.search(r"n0 n1 \w+ fallback", b.text()))
    wait_until("the port shows its drops", lambda: re.search(r"impair \w+ drops \d+ \(\+[\d.]+/s\)", b.text()))
    wait_until("the link has its reason", lambda: cluster.nodes[0].ctl_json("links")["links"][0]["reason"][:20] in b.text())
    b.screenshot("ports-cut")
    assert not b.problems, b.problems


@pytest.mark.long
def test_charts_after_restart(enter, start):
    """A node forgets its history when it restarts. The charts must not show its queue as empty in the past."""
    b = enter(Browser())
    c = start(make_cluster(3))
    fill(c.nodes[0], "single", 7)
    holder = dispatcher(c, "single")
    page = f"http://{c.others(holder)[0].client}/ui"

    def depths():
        """Returns the known values of the chart of queued messages, by time."""
        points = b.evaluate("import('/ui/cluster.js').then(m => m.Cluster.load()).then(c => c.history())")
        return {p["ms"]: p["messages"] for p in points if "messages" in p}

    def full_times():
        return {ms for ms, depth in depths().items() if depth == 7}

    b.open(page)
    wait_until("the chart shows the messages", lambda: len(full_times()) >= 3)
    before = full_times()
    c.restart(holder)
    wait_state(c, "single")
    restarted_ms = b.evaluate("Date.now()")
    wait_until("the chart continues", lambda: max(full_times()) > restarted_ms + 4000)
    assert before <= full_times(), "an open page keeps what it has seen"
    b.wait_text("Entries behind")
    b.screenshot("restart")
    assert b.evaluate("[...document.querySelectorAll('.scroll')].every(e => e.scrollWidth <= e.clientWidth)")

    b.open("about:blank")
    b.open(page)
    wait_until("a new page has a chart", full_times)
    assert not before & depths().keys()
    assert not b.problems, b.problems
