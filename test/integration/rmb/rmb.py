#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the rmb bus between two nodes with a DPDK link, each with its own Redis server. The programs use redis-py.

usage: rmb.py BINARIES SOURCES
"""
import base64
import json
import pathlib
import re
import signal
import subprocess
import sys
import time
import uuid

import jsonschema
import redis

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, free_port, wait_until
from servers import Redis

SOURCES = pathlib.Path(sys.argv[2])
PATIENCE_S = 60
# The lifetime of a request that must not expire, and of one that the test waits for.
LONG_S, SHORT_S = 600, 3


class Twin:
    """A host: its node, its Redis server and a program."""

    def __init__(self, number, node, server):
        self.number, self.node, self.server = number, node, server
        self.redis = redis.Redis(unix_socket_path=server.path)
        self.configure()

    def configure(self, **options):
        self.node.extra["store"] = json.dumps({"url": self.server.url, "twin": self.number, "timeout_ms": 60000, **options})

    def reload(self, **options):
        self.configure(**options)
        self.node.write_config()
        self.node.ctl("reload")

    def state(self):
        return json.loads(self.node.ctl("bus", "-j"))

    def count(self, name):
        return self.node.stats("ringpost_rmb_")[f"rmb_{name}"]

    def send(self, command, *twins, **members):
        request = {"ver": 1, "cmd": command, "dst": [t.number for t in twins], "ret": str(uuid.uuid4()), "exp": LONG_S, **members}
        self.redis.lpush("msgbus.system.local", json.dumps(request))
        return request["ret"]

    def pop(self, key):
        found = self.redis.brpop(key, timeout=PATIENCE_S)
        assert found, f"nothing came on {key}"
        return json.loads(found[1])

    def answer(self, request, **members):
        self.redis.lpush(request["ret"], json.dumps({**request, **members}))


def wait_serving(*twins, sources=None):
    """Waits until each twin, or each of `sources`, can reach each twin, itself included."""
    def reaches(source, target):
        ret = source.send("ping", target)
        while not source.redis.llen(ret):
            if found := target.redis.brpop("msgbus.ping", timeout=0.05):
                target.answer(json.loads(found[1]))
            assert time.monotonic() < end
        return not source.pop(ret)["err"]

    end = time.monotonic() + PATIENCE_S
    for source in sources or twins:
        for target in twins:
            wait_until(f"twin {source.number} reaches twin {target.number}", PATIENCE_S, lambda: reaches(source, target))


def documented(a, b):
    server, client = re.findall(r"```python\n(.*?)```", (SOURCES / "docs/reference/rmb.md").read_text(), re.S)

    def command(text, twin):
        return [sys.executable, "-c", text.replace("redis.Redis()", f"redis.Redis(unix_socket_path={twin.server.path!r})")]

    servers = [subprocess.Popen(command(server, twin)) for twin in (a, b)]
    try:
        out = subprocess.run(command(client, a), capture_output=True, text=True, timeout=PATIENCE_S, check=True).stdout
        assert sorted(out.splitlines()) == ["7 5", "8 5"], out
    finally:
        for s in servers:
            s.kill()
            s.wait()


def members(a, b):
    ret = a.send("echo", b, b, uid="mine", src=99, tag="t", shm="s", dat="eA==", other={"x": 1}, **{"try": 2})
    request = b.pop("msgbus.echo")
    assert uuid.UUID(request["uid"]).version == 4 and a.redis.pttl(f"msgbus.backlog.{request['uid']}") > 0
    assert 0 < request["exp"] <= LONG_S + 1 and abs(request["now"] - time.time()) < PATIENCE_S
    assert {**request, "uid": 0, "exp": 0, "now": 0} == {
        "ver": 1, "uid": 0, "cmd": "echo", "exp": 0, "try": 2, "dat": "eA==", "tag": "t", "src": 7, "dst": [8],
        "ret": "msgbus.system.reply", "shm": "s", "now": 0, "err": "", "other": {"x": 1}}, request
    # A program cannot choose the list that its reply goes to.
    b.redis.lpush("msgbus.system.reply", json.dumps({"uid": request["uid"], "ret": "msgbus.echo", "src": 3, "err": "no"}))
    reply = a.pop(ret)
    assert [reply[k] for k in ("uid", "src", "dst", "tag", "err")] == [request["uid"], 8, [7], "t", "no"], reply
    b.answer(request)
    wait_until("the second reply is counted", PATIENCE_S, lambda: b.count("replies_unmatched") == 1)
    assert not a.redis.exists(ret, "msgbus.echo") and not b.redis.exists("msgbus.echo")

    a.send("note", b, ret="")
    b.pop("msgbus.note")
    wait_until("a request without ret ends at once", PATIENCE_S, lambda: a.state()["outgoing"] == 0)


def large(a, b):
    data = base64.b64encode(bytes(range(250)) * 4000).decode()
    sent = a.node.stats("ringpost_port_tx_bytes")["port_tx_bytes"]
    for ret in [a.send("large", b, dat=data) for _ in range(3)]:
        b.answer(b.pop("msgbus.large"))
        assert a.pop(ret)["dat"] == data
    assert a.node.stats("ringpost_port_tx_bytes")["port_tx_bytes"] > sent + 3 * len(data)
    assert "limits.message_bytes" in a.pop(a.send("large", b, dat=2 * data))["err"]
    # This request exceeds the bytes that may wait for Redis, and must not block the requests behind it.
    assert "limits.message_bytes" in a.pop(a.send("large", b, dat=14 * data))["err"]
    ret = a.send("large", b)
    b.answer(b.pop("msgbus.large"), dat=2 * data)
    assert "limits.message_bytes" in a.pop(ret)["err"]


def burst(a, b):
    b.reload(commands_max=2000)
    for entries, counter in ((0, "cache_misses"), (1000, "cache_hits")):
        a.reload(cache_entries=entries)
        before = a.count(counter)
        for i in range(1000):
            a.send("burst", b, tag=str(i), ret="burst")
        for i in range(1000):
            request = b.pop("msgbus.burst")
            assert request["tag"] == str(i), (i, request)
            b.answer(request)
        assert sorted(int(r["tag"]) for r in (a.pop("burst") for _ in range(1000)) if not r["err"]) == list(range(1000))
        assert a.count(counter) == before + 1000


def trimmed(a, b):
    b.reload(commands_max=3)
    rets = [a.send("slow", b, tag=str(i)) for i in range(5)]
    assert all("store.commands_max" in a.pop(ret)["err"] for ret in rets[:2])
    assert b.count("commands_dropped") == 2
    for ret in rets[2:]:
        b.answer(b.pop("msgbus.slow"))
        assert not a.pop(ret)["err"]


def refused(a, b):
    before = a.count("malformed")
    cases = [({"cmd": "system.local"}, "reserved"), ({"cmd": "backlog.x"}, "reserved"), ({"cmd": ""}, "cmd: expected"),
             ({"dst": []}, "dst: expected"), ({"dst": ["8"]}, "dst: a twin id"), ({"dst": 8}, "dst: expected"),
             ({"exp": -1}, "exp: expected"), ({"dat": 5}, "dat: expected a string")]
    for fault, text in cases:
        assert text in a.pop(a.send("x", b, **fault))["err"], fault
    a.send("x", b, ret="msgbus.victim")
    a.redis.lpush("msgbus.system.local", b"\xff\0", "[]", "", '{"ret": "cut", "cmd": ')
    assert "malformed JSON" in a.pop("cut")["err"]
    assert a.count("malformed") == before + len(cases) + 5 and not a.redis.exists("msgbus.victim")

    reply = a.pop(a.send("x", dst=[404]))
    assert reply["src"] == 404 and "twin 404 is unknown" in reply["err"] and a.count("unknown_twins") >= 1, reply
    b.redis.set("msgbus.text", "not a list")
    assert "WRONGTYPE" in a.pop(a.send("text", b))["err"]
    b.redis.delete("msgbus.text")
    a.redis.set("text", "not a list")
    a.send("x", dst=[404], ret="text")
    b.node.etcdctl("put", "/q/rmb.8/p/1", "not a job")
    wait_until("the plain message is discarded", PATIENCE_S, lambda: b.count("malformed") == 2)
    for twin in (a, b):
        twin.redis.config_set("maxmemory", 1)
    for _ in range(2):
        # A full Redis refuses LPUSH, except from a script that has written already.
        a.redis.eval("redis.call('del', 'none') redis.call('lpush', 'msgbus.system.local', ARGV[1])", 0,
                     json.dumps({"cmd": "x", "dst": [8], "ret": "full", "exp": LONG_S}))
        assert "Redis has not taken the request: OOM" in a.pop("full")["err"]
    for twin in (a, b):
        twin.redis.config_set("maxmemory", 0)
    assert not b.redis.exists("msgbus.x")


def expiry(a, b):
    before = a.count("expired")
    assert "had expired" in a.pop(a.send("idle", b, now=int(time.time()) - 10, exp=5))["err"]
    kept, ret = a.send("idle", b), a.send("idle", b, exp=1)
    assert "expired" in a.pop(ret)["err"] and a.count("expired") == before + 2
    a.send("idle", b, exp=SHORT_S, ret="")
    wait_until("the request without ret has expired", PATIENCE_S, lambda: b.count("commands_expired") + a.count("expired") >= before + 3)
    wait_until("the expired request has left the list", PATIENCE_S, lambda: b.redis.llen("msgbus.idle") == 1)
    b.answer(b.pop("msgbus.idle"))
    assert not a.pop(kept)["err"]

    # More requests expire at once than the node ends in one loop iteration.
    b.reload(commands_max=2000)
    now = int(time.time())
    for i in range(600):
        a.send("idle", b, ret="many", tag=str(i), now=now, exp=SHORT_S)
    assert sorted(int(a.pop("many")["tag"]) for _ in range(600)) == list(range(600))
    wait_until("the requests have ended", PATIENCE_S, lambda: a.state()["outgoing"] == b.state()["incoming"] == 0)
    assert not a.redis.exists("many")


def drain(a, b):
    for node in (b.node, a.node):
        ret = a.send("drain", b)
        request = b.pop("msgbus.drain")
        waiting = subprocess.Popen([pathlib.Path(node.cluster.bin, "ringpostctl/ringpostctl"), "--endpoints", f"unix:{node.admin}", "drain"])
        wait_until("the drain has begun", PATIENCE_S, lambda: "draining" in node.log_text())
        time.sleep(1)
        assert waiting.poll() is None and "drained" not in node.log_text()
        b.answer(request)
        assert not a.pop(ret)["err"] and waiting.wait(PATIENCE_S) == 0
        node.ctl("undrain")
        wait_serving(a, b)
        assert "is draining, watch" not in node.log_text()


def frozen(a, b):
    """A Redis that is frozen for longer than store.timeout_ms loses nothing that the node has sent."""
    data = "x" * 1000000
    # The request does not fit into the socket, so closing the connection would lose it.
    b.server.send(signal.SIGSTOP)
    try:
        ret = a.send("frozen", b, dat=data)
        wait_until("the request has arrived", PATIENCE_S, lambda: b.state()["incoming"] == 1)
        b.reload(timeout_ms=100)
        wait_until("the node has noticed", PATIENCE_S, lambda: "no answer" in b.state()["error"])
        assert "Redis has not taken" in a.pop(a.send("frozen", b))["err"]
        b.reload()
    finally:
        b.server.send(signal.SIGCONT)
    b.answer(b.pop("msgbus.frozen"))
    assert a.pop(ret)["dat"] == data and b.count("redis_disconnects") == 0


def replies_wait(a, b):
    """The bus takes only a part of the replies for a frozen Redis, and the others wait in their queue."""
    data = "x" * 1000000
    rets = [a.send("wait", b) for _ in range(24)]
    requests = [b.pop("msgbus.wait") for _ in rets]
    a.server.send(signal.SIGSTOP)
    try:
        for request in requests:
            b.answer(request, dat=data)
        wait_until("all replies are sent", PATIENCE_S, lambda: b.state()["incoming"] == 0)
        wait_until("the bus has 16 MiB of replies", PATIENCE_S, lambda: a.state()["outgoing"] <= 7)
        time.sleep(0.5)
        assert a.state()["outgoing"] == 7
    finally:
        a.server.send(signal.SIGCONT)
    assert all(a.pop(ret)["dat"] == data for ret in rets)


def taken(a, b):
    """The node is killed between popping requests and storing them. Each request runs once, in order."""
    # Redis refuses the store while this key has the wrong type.
    a.redis.set("msgbus.system.pending", "")
    rets = [a.send("taken", b, tag=str(i)) for i in range(3)]
    wait_until("the node has popped the requests", PATIENCE_S, lambda: a.redis.llen("msgbus.system.local") == 0)
    a.node.stop(signal.SIGKILL)
    a.node.start()
    wait_serving(a, b, sources=[b])
    a.redis.delete("msgbus.system.pending")
    for i, ret in enumerate(rets):
        request = b.pop("msgbus.taken")
        assert request["tag"] == str(i), request
        b.answer(request)
        assert not a.pop(ret)["err"]
    wait_serving(a, b)
    assert not b.redis.exists("msgbus.taken") and not a.redis.exists("msgbus.system.taken", *rets)


def login(a, b):
    port = free_port()
    b.redis.execute_command("ACL", "SETUSER", "twin", "on", ">a/b@c%", "~*", "+@all")
    b.redis.config_set("port", port)
    b.node.stop()
    b.configure(url=f"redis://twin:a%2Fb%40c%25@127.0.0.1:{port}")
    b.node.start()
    wait_until("the node has logged in", PATIENCE_S, lambda: any(c["user"] == "twin" for c in b.redis.client_list()))


def restarts(a, b):
    """Each part is killed while a program runs a request. The requester gets one reply, and nothing runs again."""
    rets = []
    for twin, part in ((a, "redis"), (b, "redis"), (a, "node"), (b, "node")):
        # A slow machine may let the request expire before it arrives.
        for lifetime_s in (SHORT_S, 4 * SHORT_S, PATIENCE_S // 2):
            ret = a.send("once", b, exp=LONG_S if part == "redis" else lifetime_s)
            if found := b.redis.brpop("msgbus.once", timeout=PATIENCE_S if part == "redis" else lifetime_s + 2):
                break
        if part == "redis":
            twin.server.kill()
            if twin is a:
                b.answer(json.loads(found[1]))
                wait_until("the reply waits in the node", PATIENCE_S, lambda: a.state()["outgoing"] == 0)
            else:
                wait_until("the node has noticed", PATIENCE_S, lambda: not b.state()["connected"])
                assert "Redis has not taken" in a.pop(a.send("once", b))["err"]
            twin.server.start()
            if twin is b:
                b.answer(json.loads(found[1]))
            assert not a.pop(ret)["err"]
        else:
            twin.node.stop(signal.SIGKILL)
            twin.node.start()
            assert a.pop(ret)["err"]
            b.answer(json.loads(found[1]))
        rets.append(ret)
        wait_serving(a, b)
    assert not a.redis.exists(*rets) and not b.redis.exists("msgbus.once")


def nothing_is_left(a, b):
    for twin in (a, b):
        wait_until("only keys with an expiry remain", PATIENCE_S,
                   lambda: all(twin.redis.pttl(key) != -1 for key in twin.redis.keys("msgbus.*")))
        wait_until("the node has no requests", PATIENCE_S, lambda: twin.state()["outgoing"] == twin.state()["incoming"] == 0)


def shown(a, b):
    state = b.state()
    jsonschema.validate(state, json.loads((SOURCES / "docs/reference/schema/bus.schema.json").read_text()))
    assert state["twin"] == 8 and state["serving"] and state["connected"] and not state["error"], state
    assert "twin 8: serving" in b.node.ctl("bus") and b.node.stats("ringpost_rmb_up")["rmb_up"] == 1


def same_twin(a, b):
    b.node.stop()
    b.configure(twin=7)
    b.node.start()
    wait_until("one node reports the conflict", PATIENCE_S,
               lambda: sorted("same store.twin" in t.state()["error"] for t in (a, b)) == [False, True])


class VolatileRedis(Redis):
    def command(self):
        return [*super().command(), "--appendonly", "no", "--bind", "127.0.0.1"]


def main():
    with VolatileRedis() as first, VolatileRedis() as second:
        cluster = Cluster(sys.argv[1], nodes=2, port="memif")
        twins = [Twin(7, cluster.nodes[0], first), Twin(8, cluster.nodes[1], second)]
        with cluster:
            cluster.join()
            wait_serving(*twins)
            for scenario in (documented, members, large, burst, trimmed, refused, expiry, drain, frozen, replies_wait, restarts, taken,
                             nothing_is_left, shown, login, same_twin):
                start = time.monotonic()
                scenario(*twins)
                print(f"{scenario.__name__}: {time.monotonic() - start:.1f} s", flush=True)


main()
