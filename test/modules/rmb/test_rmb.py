# SPDX-License-Identifier: Apache-2.0
"""The rmb bus between two nodes with a DPDK link, each with its own Redis server. The programs use redis-py."""
import base64
import json
import re
import subprocess
import sys
import time
import uuid

import pytest
import redis

from harness import schemas
from harness.build import ROOT
from harness.cluster import Cluster
from harness.common import WAIT_S, need_library, run, wait_until
from harness.ports import free_port
from harness.servers import Redis

# The lifetime of a request that must not expire, and of one that the test waits for.
LONG_S, SHORT_S = 600, 3


class VolatileRedis(Redis):
    def command(self):
        return [*super().command(), "--appendonly", "no", "--bind", "127.0.0.1"]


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
        return self.node.ctl_json("bus")

    def count(self, name):
        return self.node.stat(f"rmb_{name}")

    def send(self, command, *twins, **members):
        request = {"ver": 1, "cmd": command, "dst": [t.number for t in twins], "ret": str(uuid.uuid4()), "exp": LONG_S, **members}
        self.redis.lpush("msgbus.system.local", json.dumps(request))
        return request["ret"]

    def pop(self, key):
        found = self.redis.brpop(key, timeout=WAIT_S)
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

    end = time.monotonic() + WAIT_S
    for source in sources or twins:
        for target in twins:
            wait_until(f"twin {source.number} reaches twin {target.number}", lambda: reaches(source, target))


def the_documented_programs(a, b):
    server, client = re.findall(r"```python\n(.*?)```", (ROOT / "docs/reference/rmb.md").read_text(), re.S)

    def command(text, twin):
        return [sys.executable, "-c", text.replace("redis.Redis()", f"redis.Redis(unix_socket_path={twin.server.path!r})")]

    for twin in (a, b):
        subprocess.Popen(command(server, twin))
    assert sorted(run(*command(client, a)).stdout.splitlines()) == ["7 5", "8 5"]


def the_members_of_requests_and_replies(a, b):
    ret = a.send("echo", b, b, uid="mine", src=99, tag="t", shm="s", dat="eA==", other={"x": 1}, **{"try": 2})
    request = b.pop("msgbus.echo")
    assert uuid.UUID(request["uid"]).version == 4
    assert a.redis.pttl(f"msgbus.backlog.{request['uid']}") > 0
    assert 0 < request["exp"] <= LONG_S + 1
    assert abs(request["now"] - time.time()) < WAIT_S
    assert {**request, "uid": 0, "exp": 0, "now": 0} == {
        "ver": 1, "uid": 0, "cmd": "echo", "exp": 0, "try": 2, "dat": "eA==", "tag": "t", "src": 7, "dst": [8],
        "ret": "msgbus.system.reply", "shm": "s", "now": 0, "err": "", "other": {"x": 1}}
    # A program cannot choose the list that its reply goes to.
    b.redis.lpush("msgbus.system.reply", json.dumps({"uid": request["uid"], "ret": "msgbus.echo", "src": 3, "err": "no"}))
    reply = a.pop(ret)
    assert [reply[k] for k in ("uid", "src", "dst", "tag", "err")] == [request["uid"], 8, [7], "t", "no"]
    b.answer(request)
    wait_until("the second reply is counted", lambda: b.count("replies_unmatched") == 1)
    assert not a.redis.exists(ret, "msgbus.echo")
    assert not b.redis.exists("msgbus.echo")

    a.send("note", b, ret="")
    b.pop("msgbus.note")
    wait_until("a request without ret ends at once", lambda: a.state()["outgoing"] == 0)


def large_requests_and_replies(a, b):
    data = base64.b64encode(bytes(range(250)) * 4000).decode()
    sent = a.node.stat("port_tx_bytes")
    for ret in [a.send("large", b, dat=data) for _ in range(3)]:
        b.answer(b.pop("msgbus.large"))
        assert a.pop(ret)["dat"] == data
    assert a.node.stat("port_tx_bytes") > sent + 3 * len(data)
    assert "limits.message_bytes" in a.pop(a.send("large", b, dat=7 * data))["err"]
    # This request exceeds the bytes that may wait for Redis, and must not block the requests behind it.
    assert "limits.message_bytes" in a.pop(a.send("large", b, dat=14 * data))["err"]
    ret = a.send("large", b)
    b.answer(b.pop("msgbus.large"), dat=7 * data)
    assert "limits.message_bytes" in a.pop(ret)["err"]


def a_burst_keeps_its_order(a, b):
    b.reload(commands_max=2000)
    for entries, counter in ((0, "cache_misses"), (1000, "cache_hits")):
        a.reload(cache_entries=entries)
        before = a.count(counter)
        for i in range(1000):
            a.send("burst", b, tag=str(i), ret="burst")
        for i in range(1000):
            request = b.pop("msgbus.burst")
            assert request["tag"] == str(i)
            b.answer(request)
        assert sorted(int(r["tag"]) for r in (a.pop("burst") for _ in range(1000)) if not r["err"]) == list(range(1000))
        assert a.count(counter) == before + 1000


def a_full_command_list_drops_the_oldest_requests(a, b):
    b.reload(commands_max=3)
    rets = [a.send("slow", b, tag=str(i)) for i in range(5)]
    assert all("store.commands_max" in a.pop(ret)["err"] for ret in rets[:2])
    assert b.count("commands_dropped") == 2
    for ret in rets[2:]:
        b.answer(b.pop("msgbus.slow"))
        assert not a.pop(ret)["err"]


def invalid_requests_get_an_error(a, b):
    before = a.count("malformed")
    cases = [({"cmd": "system.local"}, "reserved"), ({"cmd": "backlog.x"}, "reserved"), ({"cmd": ""}, "cmd: expected"),
             ({"dst": []}, "dst: expected"), ({"dst": ["8"]}, "dst: a twin id"), ({"dst": 8}, "dst: expected"),
             ({"exp": -1}, "exp: expected"), ({"dat": 5}, "dat: expected a string")]
    for fault, text in cases:
        assert text in a.pop(a.send("x", b, **fault))["err"], fault
    a.send("x", b, ret="msgbus.victim")
    a.redis.lpush("msgbus.system.local", b"\xff\0", "[]", "", '{"ret": "cut", "cmd": ')
    assert "malformed JSON" in a.pop("cut")["err"]
    assert a.count("malformed") == before + len(cases) + 5
    assert not a.redis.exists("msgbus.victim")

    reply = a.pop(a.send("x", dst=[404]))
    assert reply["src"] == 404
    assert "twin 404 is unknown" in reply["err"]
    assert a.count("unknown_twins") >= 1
    b.redis.set("msgbus.text", "not a list")
    assert "WRONGTYPE" in a.pop(a.send("text", b))["err"]
    b.redis.delete("msgbus.text")
    a.redis.set("text", "not a list")
    a.send("x", dst=[404], ret="text")
    b.node.etcdctl("put", "/q/rmb.8/p/1", "not a job")
    wait_until("the plain message is discarded", lambda: b.count("malformed") == 2)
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


def requests_expire(a, b):
    before = a.count("expired")
    assert "had expired" in a.pop(a.send("idle", b, now=int(time.time()) - 10, exp=5))["err"]
    kept, ret = a.send("idle", b), a.send("idle", b, exp=1)
    assert "expired" in a.pop(ret)["err"]
    assert a.count("expired") == before + 2
    a.send("idle", b, exp=SHORT_S, ret="")
    wait_until("the request without ret has expired", lambda: b.count("commands_expired") + a.count("expired") >= before + 3)
    wait_until("the expired request has left the list", lambda: b.redis.llen("msgbus.idle") == 1)
    b.answer(b.pop("msgbus.idle"))
    assert not a.pop(kept)["err"]

    # More requests expire at once than the node ends in one loop iteration.
    b.reload(commands_max=2000)
    now = int(time.time())
    for i in range(600):
        a.send("idle", b, ret="many", tag=str(i), now=now, exp=SHORT_S)
    assert sorted(int(a.pop("many")["tag"]) for _ in range(600)) == list(range(600))
    wait_until("the requests have ended", lambda: a.state()["outgoing"] == b.state()["incoming"] == 0)
    assert not a.redis.exists("many")


def a_drain_waits_for_open_requests(a, b):
    for node in (b.node, a.node):
        ret = a.send("drain", b)
        request = b.pop("msgbus.drain")
        waiting = subprocess.Popen(node.ctl_command("drain"))
        wait_until("the drain has begun", lambda: "draining" in node.log_text())
        time.sleep(1)
        assert waiting.poll() is None
        assert "drained" not in node.log_text()
        b.answer(request)
        assert not a.pop(ret)["err"]
        assert waiting.wait(WAIT_S) == 0
        node.ctl("undrain")
        wait_serving(a, b)
        assert "is draining, watch" not in node.log_text()


def a_frozen_redis_loses_nothing(a, b, freeze):
    """A Redis that is frozen for longer than store.timeout_ms loses nothing that the node has sent."""
    data = "x" * 1000000
    # The request does not fit into the socket, so closing the connection would lose it.
    with freeze(b.server):
        ret = a.send("frozen", b, dat=data)
        wait_until("the request has arrived", lambda: b.state()["incoming"] == 1)
        b.reload(timeout_ms=100)
        wait_until("the node has noticed", lambda: "no answer" in b.state()["error"])
        assert "Redis has not taken" in a.pop(a.send("frozen", b))["err"]
        b.reload()
    b.answer(b.pop("msgbus.frozen"))
    assert a.pop(ret)["dat"] == data
    assert b.count("redis_disconnects") == 0


def replies_wait_for_a_frozen_redis(a, b, freeze):
    """The bus takes only a part of the replies for a frozen Redis, and the others wait in their queue."""
    data = "x" * 1000000
    rets = [a.send("wait", b) for _ in range(24)]
    requests = [b.pop("msgbus.wait") for _ in rets]
    with freeze(a.server):
        for request in requests:
            b.answer(request, dat=data)
        wait_until("all replies are sent", lambda: b.state()["incoming"] == 0)
        wait_until("the bus has 16 MiB of replies", lambda: a.state()["outgoing"] <= 7)
        time.sleep(0.5)
        assert a.state()["outgoing"] == 7
    assert all(a.pop(ret)["dat"] == data for ret in rets)


def popped_requests_survive_a_crash(a, b):
    """The node is killed between popping requests and storing them. Each request runs once, in order."""
    # Redis refuses the store while this key has the wrong type.
    a.redis.set("msgbus.system.pending", "")
    rets = [a.send("taken", b, tag=str(i)) for i in range(3)]
    wait_until("the node has popped the requests", lambda: a.redis.llen("msgbus.system.local") == 0)
    a.node.kill()
    a.node.start()
    wait_serving(a, b, sources=[b])
    a.redis.delete("msgbus.system.pending")
    for i, ret in enumerate(rets):
        request = b.pop("msgbus.taken")
        assert request["tag"] == str(i)
        b.answer(request)
        assert not a.pop(ret)["err"]
    wait_serving(a, b)
    assert not b.redis.exists("msgbus.taken")
    assert not a.redis.exists("msgbus.system.taken", *rets)


def the_node_logs_in(a, b):
    port = free_port()
    b.redis.execute_command("ACL", "SETUSER", "twin", "on", ">a/b@c%", "~*", "+@all")
    b.redis.config_set("port", port)
    b.node.stop()
    b.configure(url=f"redis://twin:a%2Fb%40c%25@127.0.0.1:{port}")
    b.node.start()
    wait_until("the node has logged in", lambda: any(c["user"] == "twin" for c in b.redis.client_list()))


def a_restart_runs_no_request_twice(a, b):
    """Each part is killed while a program runs a request. The requester gets one reply, and nothing runs again."""
    rets = []
    for twin, part in ((a, "redis"), (b, "redis"), (a, "node"), (b, "node")):
        # A slow machine may let the request expire before it arrives.
        for lifetime_s in (SHORT_S, 4 * SHORT_S, WAIT_S // 2):
            ret = a.send("once", b, exp=LONG_S if part == "redis" else lifetime_s)
            if found := b.redis.brpop("msgbus.once", timeout=WAIT_S if part == "redis" else lifetime_s + 2):
                break
        if part == "redis":
            twin.server.kill()
            if twin is a:
                b.answer(json.loads(found[1]))
                wait_until("the reply waits in the node", lambda: a.state()["outgoing"] == 0)
            else:
                wait_until("the node has noticed", lambda: not b.state()["connected"])
                assert "Redis has not taken" in a.pop(a.send("once", b))["err"]
            twin.server.start()
            if twin is b:
                b.answer(json.loads(found[1]))
            assert not a.pop(ret)["err"]
        else:
            twin.node.kill()
            twin.node.start()
            assert a.pop(ret)["err"]
            b.answer(json.loads(found[1]))
        rets.append(ret)
        wait_serving(a, b)
    assert not a.redis.exists(*rets)
    assert not b.redis.exists("msgbus.once")


def ringpostctl_shows_the_bus(a, b):
    state = schemas.validate("bus", b.state())
    assert state["twin"] == 8
    assert state["serving"]
    assert state["connected"]
    assert not state["error"]
    assert "twin 8: serving" in b.node.ctl("bus")
    assert b.node.stat("rmb_up") == 1


def only_one_node_serves_a_twin(a, b):
    b.node.stop()
    b.configure(twin=7)
    b.node.start()
    wait_until("one node reports the conflict",
               lambda: sorted("same store.twin" in t.state()["error"] for t in (a, b)) == [False, True])


def nothing_is_left(*twins):
    for twin in twins:
        wait_until("all keys have an expiry", lambda: all(twin.redis.pttl(key) != -1 for key in twin.redis.keys("msgbus.*")))
        wait_until("the node has no requests", lambda: twin.state()["outgoing"] == twin.state()["incoming"] == 0)


@pytest.fixture
def twins(enter, start):
    """Two twins that reach each other."""
    need_library("hiredis")
    cluster = Cluster(nodes=2, port="memif", in_memory=True)
    pair = [Twin(7 + node.index, node, enter(VolatileRedis())) for node in cluster.nodes]
    start(cluster)
    wait_serving(*pair)
    return pair


def test_requests_and_replies(twins):
    the_documented_programs(*twins)
    the_members_of_requests_and_replies(*twins)
    large_requests_and_replies(*twins)
    a_burst_keeps_its_order(*twins)
    a_full_command_list_drops_the_oldest_requests(*twins)
    invalid_requests_get_an_error(*twins)
    requests_expire(*twins)
    nothing_is_left(*twins)


@pytest.mark.repetition
def test_drains_freezes_and_restarts(twins, freeze):
    a_drain_waits_for_open_requests(*twins)
    a_frozen_redis_loses_nothing(*twins, freeze)
    replies_wait_for_a_frozen_redis(*twins, freeze)
    a_restart_runs_no_request_twice(*twins)
    popped_requests_survive_a_crash(*twins)
    nothing_is_left(*twins)
    ringpostctl_shows_the_bus(*twins)
    the_node_logs_in(*twins)
    only_one_node_serves_a_twin(*twins)
