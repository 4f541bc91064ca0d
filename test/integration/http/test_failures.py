# SPDX-License-Identifier: Apache-2.0
"""Stops, restarts and kills the nodes, both commands and the servers, and checks what the clients get."""
import collections
import contextlib
import http.client
import itertools
import socket
import threading
import types

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.proxy import DOWN, UP, Proxy
from clients.sdk.test_restart import restart, wait_announced
from harness.cluster import Cluster
from harness.common import WAIT_S, wait_until
from harness.nats_wire import with_listeners
from integration.http.rig import (CLOSE, GATE, LAST_CHUNK, OK, STREAM, Call, Rig, Script, chunk, fetch, head,
                                  read_until, start_curl, tls_options, whole)
from modules.nats.test_raft import make_raft_cluster

pytestmark = DOWNLOADS

PIECES = [b"one ", b"two ", b"three"]
STREAMED = (200, b"".join(PIECES))


def streaming(pause):
    return Script(STREAM, chunk(PIECES[0]), pause, chunk(PIECES[1]), 0.01, chunk(PIECES[2]) + LAST_CHUNK)


class Load:
    """Clients that send one request after another. `results` has the outcome of each target that the servers see."""

    def __init__(self, doors):
        self.results, self.numbers, self.stopped = {}, itertools.count(), threading.Event()
        self.script = streaming(0.3)
        self.threads = [threading.Thread(target=self._send, args=(door,), daemon=True) for door in doors]
        for thread in self.threads:
            thread.start()

    def _send(self, door):
        while not self.stopped.is_set():
            number = next(self.numbers)
            try:
                result = fetch(door, f"/q/q/{number}", self.script.fields, b"body" if number % 2 else None).result
            except (OSError, http.client.HTTPException) as error:
                result = error
            self.results[f"/{number}"] = result

    def wait_for_more(self, count):
        goal = len(self.results) + count
        wait_until(f"{goal} requests have ended", lambda: len(self.results) >= goal)

    def close(self):
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def check_each_ran_once(self, servers, *further_targets):
        self.close()
        assert {target: result for target, result in self.results.items() if result != STREAMED} == {}
        runs = collections.Counter(target for server in servers for target in server.targets())
        assert runs == dict.fromkeys([*self.results, *further_targets], 1)


def wait_requests(servers, targets):
    wait_until(f"the servers have {targets}", lambda: {t for server in servers for t in server.targets()} >= set(targets))


@pytest.mark.parametrize("mode", ["broadcast", pytest.param("raft", marks=pytest.mark.long)])
def test_no_request_fails_while_all_nodes_and_relays_restart(enter, program, start, mode):
    cluster = make_raft_cluster(3) if mode == "raft" else with_listeners(Cluster(nodes=3, in_memory=True))
    cluster.resume_ms = None
    rig = Rig(enter, program, start(cluster))
    wait_announced(cluster)
    servers = [rig.server("--slots=3", node=node) for node in cluster.nodes]
    doors = [rig.door(node=node) for node in cluster.nodes]
    # More clients than slots keep some requests waiting in the queue.
    load = enter(contextlib.closing(Load(doors * 4)))
    held_targets = []
    for node in cluster.nodes:
        load.wait_for_more(10)
        # These requests outlast the restart, with and without the beginning of a response.
        scripts = [streaming(GATE), streaming(GATE), Script(GATE, whole(*STREAMED))]
        targets = [f"/held-{node.index}-{i}" for i in range(len(scripts))]
        calls = [Call(door, f"/q/q{target}", script.fields) for door, target, script in zip(doors, targets, scripts)]
        wait_requests(servers, targets)
        restart(cluster, node, "sigterm")
        for script in scripts:
            script.open()
        assert [call.reply().result for call in calls] == [STREAMED] * len(calls)
        held_targets += targets
    for server in servers:
        assert server.relay.stop() == 0
        server.relay.start()
        rig.wait_state(server, "ready", "full")
        load.wait_for_more(10)
    load.check_each_ran_once(servers, *held_targets)
    assert max(request.running for server in servers for request in server.requests()) <= 3


def test_a_crashed_dispatcher_fails_only_its_waiting_requests(enter, program, start):
    rig = Rig(enter, program, start(with_listeners(Cluster(nodes=3, resume_ms=None, in_memory=True))))
    own, victim, survivor = rig.cluster.nodes
    wait_announced(rig.cluster)
    # The relay of "q" fails over and revives its queue, whereas "unserved" gets no new dispatcher.
    server = rig.server("--slots=1", node=victim)
    for node, queue in (victim, "unserved"), (survivor, "kept"):
        node.etcdctl("put", f"/q/{queue}/p/claim", '{"v":1,"ttl_ms":1000,"reply_to":"nobody"}')
        own.wait_dispatcher(queue)
        rig.wait_jobs(0, queue)
    door = rig.door("--queue=unserved", "--queue=kept")
    kept = Call(door, "/q/kept/")
    script = streaming(GATE)
    running = Call(door, "/q/q/", script.fields).getresponse()
    lost = [Call(door, f"/q/{queue}/") for queue in ("q", "unserved")]
    rig.wait_jobs(2)
    rig.wait_jobs(1, "unserved")

    victim.kill()
    assert [call.reply().error for call in lost] == [(502, "WORKER_LOST")] * 2
    script.open()
    assert (running.status, running.read()) == STREAMED
    assert server.targets() == ["/"]
    rig.server(queue="kept")
    assert kept.reply().result == OK


@pytest.mark.repetition
def test_requests_end_while_a_lone_node_stays_down(rig):
    server, door = rig.server("--slots=1"), rig.door()
    calls = [Call(door, "/q/q/", Script(GATE, whole()).fields) for _ in range(2)]
    server.wait_request("/")
    rig.wait_jobs(2)
    rig.node.kill()
    assert [call.reply().error for call in calls] == [(502, "OUTCOME_UNKNOWN")] * 2


def test_requests_outlive_the_crash_of_their_node(rig):
    server, door, repeating_door = rig.server("--slots=1"), rig.door(), rig.door("--idempotent=q")
    script = streaming(GATE)
    begun = Call(door, "/q/q/begun", script.fields).getresponse()
    plain, idempotent = Call(door, "/q/q/plain"), Call(repeating_door, "/q/q/idempotent")
    rig.wait_jobs(3)
    rig.node.kill()
    rig.node.start()
    assert plain.reply().error == (502, "OUTCOME_UNKNOWN")
    script.open()
    assert (begun.status, begun.read()) == STREAMED
    assert idempotent.reply().result == OK
    assert server.targets() == ["/begun", "/idempotent"]


def test_killing_a_server_fails_only_its_running_requests(rig):
    # A dying server closes its sockets one by one, and can meanwhile pass a check that only connects.
    victim, door = rig.server("--slots=2", "--health=/health"), rig.door()
    silent = Call(door, "/q/q/silent", Script(GATE, whole()).fields)
    begun = Call(door, "/q/q/begun", streaming(GATE).fields).getresponse()
    victim.wait_request("/silent")
    survivor = rig.server("--slots=2")
    load = rig.enter(contextlib.closing(Load([door] * 4)))
    load.wait_for_more(4)

    victim.kill()
    assert silent.reply().error == (502, "WORKER_LOST")
    with pytest.raises(http.client.IncompleteRead):
        begun.read()
    load.wait_for_more(6)
    victim.start()
    wait_until("the restarted server gets requests", lambda: len(victim.requests()) > 2)
    load.check_each_ran_once([victim, survivor], "/silent", "/begun")


def test_killing_a_relay_repeats_no_request(rig):
    victim, door = rig.server("--slots=4"), rig.door()
    held = Script(GATE, whole())
    begun = Call(door, "/q/q/begun", streaming(GATE).fields).getresponse()
    survivor = rig.server("--health=/health")
    (survivor.dir / "sick").touch()
    rig.wait_state(survivor, "not ready")
    # The relay dies so soon that the first jobs have no chunk yet, which would let a node repeat an ordinary job.
    calls = [Call(door, "/q/q/get", held.fields), Call(door, "/q/q/post", held.fields, b"body"),
             Call(door, "/q/q/keyed", {"Idempotency-Key": "1", **held.fields}, b"body")]
    wait_requests([victim], ["/get", "/post", "/keyed"])
    assert victim.relay.is_ready()
    victim.relay.kill()
    (survivor.dir / "sick").unlink()
    held.open()

    assert fetch(door, "/q/q/later").result == OK
    assert [call.reply().error for call in calls] == [(502, "WORKER_LOST")] * 3
    with pytest.raises(http.client.IncompleteRead):
        begun.read()
    assert survivor.targets() == ["/later"]


def test_an_idempotent_request_outlives_its_relay_until_it_has_a_status(rig):
    victim, door = rig.server("--slots=3"), rig.door("--idempotent=q")
    held = Script(GATE, whole())
    begun = Call(door, "/q/q/begun", streaming(GATE).fields).getresponse()
    old = Call(door, "/q/q/old", held.fields)
    victim.wait_request("/old")
    # Meanwhile the relay reports the start of the old request with a chunk, which the young one usually lacks.
    survivor = rig.server("--slots=1", "--health=/health")
    (survivor.dir / "sick").touch()
    rig.wait_state(survivor, "not ready")
    young = Call(door, "/q/q/young", held.fields)
    victim.wait_request("/young")
    victim.relay.kill()
    (survivor.dir / "sick").unlink()
    held.open()
    assert [call.reply().result for call in (old, young)] == [OK, OK]
    with pytest.raises(http.client.IncompleteRead):
        begun.read()
    assert sorted(survivor.targets()) == ["/old", "/young"]


def test_an_idempotent_request_ends_with_the_crash_of_its_server(rig):
    victim, door = rig.server(), rig.door("--idempotent=q")
    call = Call(door, "/q/q/fatal", Script(GATE, whole()).fields)
    victim.wait_request("/fatal")
    survivor = rig.server()
    victim.kill()
    assert call.reply().error == (502, "WORKER_LOST")
    assert survivor.targets() == []


@pytest.mark.repetition
def test_a_request_at_a_frozen_relay_gets_no_503(rig, freeze):
    """Nobody can tell whether the relay has sent the request before it froze."""
    server, door = rig.server(), rig.door("--wait=1s")
    with freeze(server.relay):
        taken = Call(door, "/q/q/taken")
        wait_until("the relay has the job", lambda: rig.wait_jobs(1)[0]["state"] == "unacked")
        assert fetch(door, "/q/q/waiting").error == (503, "NO_WORKER")
        assert taken.reply().status == 502


def test_both_commands_keep_a_silent_connection_and_are_not_ready_meanwhile(rig):
    proxy = rig.enter(Proxy(rig.node.nats))
    proxy.hidden = b"connect_urls"
    path = types.SimpleNamespace(nats=proxy.url.removeprefix("nats://"))
    server, door, script = rig.server(node=path), rig.door(node=path), streaming(GATE)
    running = Call(door, "/q/q/running", script.fields)
    server.wait_request("/running")

    proxy.refuses = True
    with proxy.holding(DOWN):
        for command in (door, server.relay):
            wait_until("the command is not ready", lambda: command.probe("/readyz")[0] == 503)
        script.open()
    assert running.reply().result == STREAMED
    for command in (door, server.relay):
        wait_until("the command is ready", lambda: command.probe("/readyz")[0] == 200)
    assert proxy.seen[UP].count(b"CONNECT {") == 2


def check_a_lost_connection_repeats_no_request(server, door):
    """Go's usual client would repeat such a request, because the connection has served an earlier one."""
    for method, fields in [("GET", {}), ("HEAD", {}), ("POST", {"Idempotency-Key": "1"}), ("PUT", {})]:
        assert fetch(door, "/q/q/earlier").result == OK
        assert fetch(door, f"/q/q/{method}", {**fields, **Script(CLOSE).fields}, method=method).status == 502
        assert server.targets().count(f"/{method}") == 1


def check_a_broken_stream_is_aborted(routes):
    broken = [(STREAM + chunk(b"first"), CLOSE), (STREAM + chunk(b"first"), b"not a chunk\r\n"),
              (head(200, "Content-Length: 6") + b"first", CLOSE)]
    for (beginning, end), route in itertools.product(broken, routes):
        script = Script(beginning, GATE, end)
        with start_curl(*script.curl, *route) as client:
            read_until(client.stdout, b"first")
            script.open()
            assert client.communicate()[0] == b""
        assert client.returncode != 0, (beginning, end, route)


def test_a_server_that_breaks_its_response(rig, ca):
    server, door, secure = rig.server(), rig.door(), rig.door(*tls_options(ca))
    check_a_lost_connection_repeats_no_request(server, door)
    for response in (b"not HTTP\r\n\r\n", b"HTTP/1.1 200 OK\r\nContent-Le", head(101, "Connection: Upgrade", "Upgrade: a"),
                     whole(200, b"", f"X-Long: {'v' * 70_000}")):
        assert fetch(door, "/q/q/", Script(response, CLOSE).fields).error == (502, "WORKER_LOST"), response
    # The server's head is complete, so the client may have got it.
    with pytest.raises((http.client.HTTPException, ConnectionError)):
        fetch(door, "/q/q/", Script(head(200, "Content-Length: 1"), CLOSE).fields)
    routes = [(f"{d.url}/q/q/", version, "--no-alpn", "--cacert", ca.cert)
              for d in (door, secure) for version in ("--http1.0", "--http1.1")]
    check_a_broken_stream_is_aborted(routes)
    assert fetch(door, "/q/q/").result == OK


def is_refused(door):
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", door.port)) != 0


def test_sigterm_finishes_the_requests(rig):
    server, door = rig.server(), rig.door()
    script = streaming(GATE)
    running = Call(door, "/q/q/running", script.fields)
    server.wait_request("/running")
    queued = Call(door, "/q/q/queued")
    rig.wait_jobs(2)

    for command in (door, server.relay):
        command.process.terminate()
        command.wait_log("stopping")
        assert command.probe("/readyz") == (503, "the process is stopping\n")
    wait_until("the front door accepts no connection", lambda: is_refused(door))
    script.open()
    assert running.reply().result == STREAMED
    assert server.relay.process.wait(WAIT_S) == 0
    assert server.targets() == ["/running"]

    server.relay.start()
    assert queued.reply().result == OK
    assert door.process.wait(WAIT_S) == 0
    assert [line["status"] for line in door.access_log()] == [200, 200]

    # A second signal does not wait.
    door.start()
    door.wait_ready()
    abandoned = Call(door, "/q/q/abandoned", Script(GATE, whole()).fields)
    server.wait_request("/abandoned")
    for command in (server.relay, door):
        command.process.terminate()
        command.wait_log("stopping", 2)
    assert door.stop() != 0 and server.relay.stop() != 0
    server.wait_left("/abandoned")
    abandoned.close()
