# SPDX-License-Identifier: Apache-2.0
"""Tests ringpostctl's status commands, usage errors and bash completion against three nodes.

The JSON output must follow the schemas in docs/reference/schema.
"""
import os
import shutil
import subprocess
import uuid

import pytest

from harness import build, schemas
from harness.cluster import consumer_key
from harness.common import WAIT_S, leave_out, run, wait_until
from harness.queue_client import Client

COMPLETION = "tools/docgen/ringpostctl"
MANY = 1800  # With three shards, at least one shard has more queues than a page of 512.


def ask(node, *words):
    return schemas.ask(node, "route_explain" if words[0] == "route" else words[0], *words)


def refused(node, status, text, *words):
    assert text in node.run_ctl(*words, status=status).stderr


def work(a, b, c):
    """Sets up a queue with its dispatcher at B, consumers at B and C, and a producer at A."""
    consumers = [uuid.uuid4(), uuid.uuid4()]
    b.etcdctl("put", f"/q/jobs/consumer/{consumers[0]}", ";prefetch=2")
    c.etcdctl("put", f"/q/jobs/consumer/{consumers[1]}", ";prefetch=3;match=job")
    watches = [b.watch(f"/q/jobs/consumer/{consumers[0]}")]
    a.wait_dispatcher("jobs")
    watches.append(c.watch(f"/q/jobs/consumer/{consumers[1]}"))
    wait_until("B knows C's consumer", lambda: any(
        x["uuid"] == str(consumers[1]) and x["node"] == c.hex_id
        for x in ask(b, "consumers", "jobs")["consumers"]))
    for i in range(8):
        a.etcdctl("put", f"/q/jobs/producer/job-{i}", f"hello {i}")
    wait_until("five messages are in flight", lambda: ask(b, "queues", "jobs", "-x")["queues"][0]["in_flight"] == 5)
    return consumers, watches


def show_status(a, b, c):
    one = ask(b, "status")
    assert one["name"] == "n1" and one["state"] == "ready" and one["node_version"], one
    assert one["peers"] == one["peers_online"] == one["links_up"] == 2, one
    assert one["messages"] == 8 and one["dispatched"] == 1 and one["consumers"] == 1, one
    assert one["unacked"] == 5 and one["keys"] > 0 and one["uptime_ns"] > 0, one
    assert 0 < one["buffers_free"] <= one["buffers"], one
    assert one["message_bytes"] < one["memory_bytes"] < one["memory_limit_bytes"], one
    assert ask(a, "status")["dispatched"] == ask(c, "status")["dispatched"] == 0
    text = b.ctl("status")
    assert "ready" in text and "1 dispatched here" in text, text


def show_nodes(a, b, c):
    rows = ask(a, "nodes")["nodes"]
    assert [n["node"] for n in rows if n["self"]] == [a.hex_id], rows
    assert {n["node"] for n in rows} == {n.hex_id for n in (a, b, c)}, rows
    assert all(n["state"] == "online" and n["version"] for n in rows), rows
    others = [n for n in rows if not n["self"]]
    assert all(n["connected"] and n["link_up"] and n["synced_ago_ns"] > 0 for n in others), rows
    links = ask(a, "links")["links"]
    assert {x["node"] for x in links} == {b.hex_id, c.hex_id}, links
    assert all(x["state"] == "up" and x["grpc_up"] and x["rtt_ns"] > 0 for x in links), links
    assert {x["name"] for x in links} == {"n1", "n2"}, links


def show_queues(a, b, c, consumers):
    here, = ask(b, "queues", "jobs")["queues"]
    assert here["here"] and here["messages"] == 8 and here["ready"] == 3, here
    assert here["in_flight"] == 5 and here["enqueued"] == 8 and here["acks"] == 0, here
    assert (here["consumers_local"], here["consumers_remote"]) == (1, 1), here
    assert here["ready_oldest_ns"] > 0 and here["in_flight_oldest_ns"] > 0, here
    there, = ask(a, "queues", "jo")["queues"]
    assert not there["here"] and there["dispatcher"] == b.hex_id, there
    assert ask(a, "queues", "jo", "--exact")["queues"] == ask(a, "queues", "nobody")["queues"] == []
    rows = {x["uuid"]: x for x in ask(b, "consumers")["consumers"]}
    one, other = rows[str(consumers[0])], rows[str(consumers[1])]
    assert one["here"] and one["node"] == b.hex_id and one["state"] == "full", one
    assert one["dispatched"] and one["unacked"] == one["prefetch"] == 2, one
    assert one["client"].startswith("127.0.0.1:") and one["user"] == other["client"] == "", rows
    assert not other["here"] and other["node"] == c.hex_id and other["unacked"] == 3, other
    assert other["match"] == "job" and other["state"] == "full", other
    own, = ask(c, "consumers", "jobs")["consumers"]
    assert own["uuid"] == str(consumers[1]) and own["here"] and not own["dispatched"], own
    assert own["deliveries"] == 3 and own["state"] == "open" and own["client"].startswith("127.0.0.1:"), own
    assert "full" in b.ctl("consumers") and "this node" in b.ctl("queues")


def show_streams(a, b, c):
    rows = ask(b, "streams")["streams"]
    assert all(x["state"] == "open" and x["path"] == "link" for x in rows), rows
    assert sum(x["received_bytes"] for x in rows if x["node"] == a.hex_id) > 8 * len("hello 0"), rows
    assert sum(x["sent_bytes"] for x in rows if x["node"] == c.hex_id) > 3 * len("hello 0"), rows
    link, = [x for x in ask(b, "links")["links"] if x["node"] == c.hex_id]
    assert link["streams"] == sum(x["node"] == c.hex_id for x in rows) and link["fallback_streams"] == 0, link


def explain(a, b, c):
    a.etcdctl("put", "/q/jobs", ";reply_to=answers")
    w = a.watch(consumer_key("answers"))
    wait_until("B knows the dispatcher of the reply queue", lambda: ask(
        b, "route", "explain", "jobs")["reply_dispatcher"] == a.hex_id)
    r = ask(a, "route", "explain", "jobs")
    assert r["dispatcher"] == b.hex_id and r["dispatcher_name"] == "n1", r
    assert r["state"] == "online" and not r["dispatching_here"] and r["reply_to"] == "answers", r
    places = {p["node"]: p for p in r["places"]}
    near, far = places[b.hex_id], places[c.hex_id]
    assert [(h["step"], h["path"], h["rpcs"]) for h in near["hops"]] == [
        ("put", "local", 0), ("forward", "stream", 1), ("deliver", "local", 0)], near
    assert [(h["step"], h["to"], h["rpcs"]) for h in far["hops"]] == [
        ("put", a.hex_id, 0), ("forward", b.hex_id, 1), ("deliver", c.hex_id, 1)], far
    assert (near["cost_put"], near["cost_ack"], near["cost_round_trip"]) == (1, 0, 2), near
    assert (far["cost_put"], far["cost_ack"], far["cost_round_trip"]) == (2, 1, 3), far
    assert r["cost_put"] == 1 and r["cost_ack"] == 1, r
    nobody = ask(a, "route", "explain", "nobody")
    assert nobody["dispatcher"] == "0" and nobody["state"] == "unknown" and not nobody["places"]
    w.stop()


def many_queues(a, c):
    """A listing of several pages contains each queue exactly once."""
    client = Client(a)
    for i in range(MANY):
        client.put(f"/q/many-{i}/p/x", "x")
    names = [q["name"] for q in ask(a, "queues", "many-")["queues"] if q["here"]]
    assert len(names) == MANY and set(names) == {f"many-{i}" for i in range(MANY)}, len(names)
    one, = ask(a, "queues", "many-1799", "-x")["queues"]
    assert one["messages"] == one["ready"] == 1, one
    lines = a.ctl("queues").splitlines()
    assert len(lines) == MANY + 3, lines[:5]  # The extra lines are the heading and the queues jobs and answers.
    c.wait_dispatcher("many-1799")
    r = ask(c, "route", "explain", "many-1799")
    assert r["dispatcher"] == a.hex_id and r["cost_put"] == 1, r


def log_levels(a):
    def levels():
        return {x["component"]: x["level"] for x in ask(a, "log")["levels"]}

    before = levels()
    assert set(before.values()) == {"info"} and "tcp" in before, before
    got = {x["component"]: x["level"] for x in ask(a, "log", "link=debug", "repl=trace")["levels"]}
    assert got == dict(before, link="debug", repl="trace") == levels()
    ask(a, "log", "error")
    assert set(levels().values()) == {"error"}
    refused(a, 1, "is not a log level", "log", "tcp=info", "tcp=loud")
    assert set(levels().values()) == {"error"}, "half of a refused change was made"
    ask(a, "log", "--reset", "port=debug")
    assert levels() == dict(before, port="debug")
    assert ask(a, "reload")["done"] and levels() == before, "a reload did not restore the configured log levels"
    assert "log levels: port=debug" in a.log_text()


def complete(*words):
    """Returns bash's completions for the last word."""
    script = (f"source {build.built(COMPLETION)}; "
              f"COMP_WORDS=(ringpostctl {' '.join(repr(w) for w in words)}); "
              f"COMP_CWORD={len(words)}; _ringpostctl; printf '%s\\n' \"${{COMPREPLY[@]}}\"")
    r = run("bash", "-c", script)
    assert not r.stderr, r.stderr
    return r.stdout.split()


def completion(node):
    usage = node.ctl("--help-all")
    commands = [line[2:].split("  ")[0] for line in usage.splitlines()
                if line.startswith("  ") and line[2].islower()]
    assert len(commands) > 12, usage
    first = complete("")
    for c in commands:
        words = [w for w in c.split() if w[0].islower()]
        assert words[0] in first, (c, first)
        assert complete(words[0][:3])[0].startswith(words[0][:3])
        if len(words) > 1:
            assert words[1] in complete(words[0], ""), c
        offered = complete(*words, "-")
        help_text = node.ctl(*words, "--help")
        for line in help_text.splitlines():
            if line.startswith("  -"):
                for o in line[2:].split("  ")[0].split(","):
                    assert o.split()[0] in offered, (c, line, offered)
    assert set(complete("show", "")) == {"ports", "tcp", "neighbours", "drops"}
    assert "tcp=" in complete("log", "t") and "debug" in complete("log", "d")
    assert complete("log", "tcp", "=", "de") == ["debug"]
    assert complete("--endpoint", "localhost", ":", "1", "rel") == ["reload"]
    assert complete("route", "explain", "x") == []
    assert "bash" in complete("work", "q", "--", "bas")


WRONG = {
    ("queues", "a", "b"): 'unexpected argument "b"',
    ("queues", "-x"): "needs a queue name",
    ("status", "x"): 'unexpected argument "x"',
    ("nodes", "-l"): "-l: unknown option for this command",
    ("nodes", "--json=yes"): "--json: takes no value",
    ("route", "explain"): "QUEUE is missing",
    ("route", "explain", ""): "QUEUE is missing",
    ("log", "--nope"): "--nope: unknown option for this command",
    ("show", "tcp", "--conn"): "--conn: a value is missing",
    ("drain", "--seconds"): "--seconds: a value is missing",
    ("drain", "--seconds", "soon"): '"soon" is not a number of seconds',
    ("run", "q", "x", "--wait"): "add --need",
    ("status", "--password", "p"): "needs --user",
    ("status", "--cacert", "ca.pem", "--insecure-skip-tls-verify"): "exclude each other",
    ("rebalance", "--local"): "the whole cluster",
    ("trace",): "QUEUE is missing",
    ("trace", "q", "--count", "99"): "at most 64",
    ("top", "-n", "none"): '"none" is not a number',
    ("queue", "show", "q", "-d", "soon"): '--delay: "soon" is not a number of seconds',
    ("drain", "now"): 'unexpected argument "now"',
    ("impair", "x"): '"x" is not a port',
    ("port", "reset", "x"): '"x" is not a port',
    ("impair",): "PORT is missing",
    ("backup",): "FILE is missing",
    ("restore",): "FILE is missing",
    ("capture", "--packets", "few"): '"few" is not a number',
}


def bare(status, *words):
    """Runs ringpostctl without adding --endpoint."""
    return run(build.program("ringpostctl"), *words, status=status)


def usage(a):
    """A usage error names the problem and shows the command's usage."""
    for words, text in WRONG.items():
        refused(a, 2, text, *words)
        refused(a, 2, "usage:", *words)
    refused(a, 1, "longer than 255", "queues", "q" * 256)
    for words, text in {("statsu",): 'unknown command "statsu"; did you mean "status"', ("stat",): 'did you mean "stat',
                        ("show", "tpc"): 'unknown command "show tpc"; did you mean "show tcp"', ("route",): '"route explain"',
                        ("task",): '"task" is a group of commands; try "task submit"',
                        ("xyzzyx",): 'unknown command "xyzzyx"; see'}.items():
        (line,) = bare(2, *words).stderr.splitlines()
        assert text in line
    assert "after the command" in bare(2, "-j", "status").stderr
    assert "usage:" in bare(2).stderr
    for words in (["--help"], ["help"], ["help", "links"], ["links", "-h"], ["show", "tcp", "-l", "--help"]):
        r = bare(0, *words)
        assert "usage:" in r.stdout and not r.stderr
    for words, command in ((["task", "--help"], "task retry QUEUE"), (["help", "queue"], "queue purge"), (["show", "-h"], "show tcp")):
        r = bare(0, *words)
        assert command in r.stdout and "doctor" not in r.stdout and not r.stderr


def endpoints(a):
    """--endpoint works in any position and as a URL, and a wrong endpoint gives a clear error."""
    address = f"127.0.0.1:{a.port}"
    system_ca = os.environ.get("SSL_CERT_FILE", "/etc/ssl/certs/ca-certificates.crt")
    for words in (["--endpoint", address, "status"], ["status", "--endpoint", address],
                  ["status", f"--endpoint=http://{address}", "-j"]):
        assert "n0" in bare(0, *words).stdout
    for endpoint, status, text in (
            ("127.0.0.1:1", 1, "cannot reach the node at 127.0.0.1:1: Connection refused"),
            ("unix:/nowhere", 1, "cannot reach the node at unix:/nowhere: No such file"),
            (f"https://{address}", 1 if os.path.exists(system_ca) else 2, "--cacert"),
            ("nowhere:port", 2, "is not an address")):
        r = bare(status, "--endpoint", endpoint, "status")
        assert text in r.stderr and not r.stdout
    assert "--endpoints: a value is missing" in bare(2, "status", "--endpoint").stderr
    with open("/dev/full", "w", encoding="utf-8") as full:
        r = subprocess.run(a.ctl_command("config"), stdout=full, stderr=subprocess.PIPE, text=True, timeout=WAIT_S)
    assert r.returncode == 1 and "No space left" in r.stderr, r


def stats(a):
    """Checks `stats` per shard, summed, and as JSON with labels."""
    rows = {(m["name"], m["labels"].get("shard")): m for m in ask(a, "stats", "ringpost_link_")["metrics"]}
    assert all(name.startswith("ringpost_link_") for name, _ in rows) and len(rows) > 20, rows
    up = ask(a, "stats", "ringpost_link_bundles_up")["metrics"]
    assert sum(m["value"] for m in up) == 2 and {m["labels"]["shard"] for m in up} == {"1"}, up
    one, = ask(a, "stats", "--sum", "ringpost_link_bundles_up")["metrics"]
    assert one["value"] == 2 and one["labels"] == {} and one["help"], one
    assert a.ctl("stats", "ringpost_link_bundles_up", "--sum") == "ringpost_link_bundles_up 2\n"
    reasons = {m["labels"]["reason"] for m in ask(a, "stats", "ringpost_link_downs")["metrics"]}
    assert "heartbeat_timeout" in reasons
    queue = [m for m in ask(a, "stats", "ringpost_queue_depth")["metrics"] if m["labels"]["queue"] == "many-7"]
    assert len(queue) == 1 and queue[0]["value"] == 1, queue
    # Kernel sockets have counters of their own.
    assert a.stat("ktcp_accepts") + a.stat("ktcp_dials") >= 2


def jq(a):
    """The JSON output works in a typical jq script."""
    r = run("jq", "-e", "-r", ".links[] | [.name, .state, (.bundle_links | length)] | @tsv", input=a.ctl("links", "-j"))
    assert sorted(r.stdout.splitlines()) == ["n1\tup\t1", "n2\tup\t1"]


def tools(a):
    a.ctl("drain", "--seconds", "0")
    assert a.ctl("undrain") == "ready: the node accepts queues and consumers again\n"
    if shutil.which("jq"):
        jq(a)
    else:
        leave_out("the filters", "jq is not installed")


@pytest.mark.cluster(nodes=3, config={"shards": {"idle": "adaptive", "cpus": "0,1,0"}}, in_memory=True)
def test_commands(cluster):
    a, b, c = cluster.nodes
    consumers, watches = work(a, b, c)
    show_status(a, b, c)
    show_nodes(a, b, c)
    show_queues(a, b, c, consumers)
    show_streams(a, b, c)
    explain(a, b, c)
    many_queues(a, c)
    log_levels(a)
    usage(a)
    endpoints(a)
    stats(a)
    completion(a)
    for w in watches:
        w.stop()
    tools(a)
