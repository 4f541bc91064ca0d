# SPDX-License-Identifier: Apache-2.0
"""One of three members is cut off or frozen, and its clients can still reach all members."""
import json
import socket
import time
import urllib.request

import pytest

from clients.programs import Program
from clients.sdk.drivers import DRIVERS, Requester, Worker
from harness import durable
from harness.common import WAIT_S, b64, need, run, wait_until
from harness.faults import dropping, frozen
from harness.members import ONE_SHARD_MEMORY
from harness.namespaces import PEER_PORT, PartitionedCluster
from harness.nats_wire import Client
from integration.raft.sick_node import SDKS, SickNode, admin_sockets

# Within STAY_S, every client has searched for a leader. No client has done so more than PROBES_MAX times.
STAY_S, PROBES_MAX = 5, 2
REQUIRE_LEADER = {"Grpc-Metadata-hasleader": "true"}


def outgoing(node):
    return [(node, other) for other in node.cluster.others(node)]


def incoming(node):
    return [(other, node) for other in node.cluster.others(node)]


def partition(node):
    return dropping(outgoing(node) + incoming(node))


def firewall(node):
    """Blocks the connections that a member opens. The member then keeps its leader, over the leader's connection."""
    ports = ", ".join(map(str, [PEER_PORT, *(other.link_port for other in node.cluster.others(node))]))
    return dropping(outgoing(node), f"tcp dport {{ {ports} }}")


# Each fault has its function, and the check and the text with which `doctor` names the cause.
FAULTS = {
    "partition": (partition, "cut_off", "cannot connect to it"),
    "unheard": (lambda node: dropping(outgoing(node)), "cut_off", "cannot connect to it"),
    "deaf": (lambda node: dropping(incoming(node)), "cut_off", "cannot connect to it"),
    "firewall": (firewall, "isolated", "cannot connect to any"),
    "frozen": (lambda node: frozen(node.process), "no_answer", ""),
}
# The sick member always dispatches queues. The full tier runs each fault once, and the long tier measures all cases.
CASES = [(fault, number % 2 == 0, False) for number, fault in enumerate(FAULTS)]
CASES += [pytest.param(fault, leads, True, marks=pytest.mark.timing) for fault in FAULTS for leads in (True, False)]


@pytest.mark.repetition(keep=["partition-True-False", "firewall-False-False"])
@pytest.mark.downloads
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("fault, leads, timed", CASES)
def test_sdk_clients_recover(enter, fault, leads, timed):
    inject, check, text = FAULTS[fault]
    s = SickNode(enter, leads, timed)
    with inject(s.sick):
        s.check_recovery()
        s.wait_finding(check, text)
        if fault == "frozen":
            wait_until("doctor names the cause", lambda: any("process does not answer" in f["message"] for f in s.findings()))
    wait_until("the member serves again", lambda: not s.refusals(s.sick))


@pytest.fixture
def cluster(enter):
    """Three members in namespaces, with NATS listeners. The test runs in their network."""
    need("nft")
    c = PartitionedCluster(3, ONE_SHARD_MEMORY)
    for n in c.nodes:
        n.nats = f"{n.host}:4222"
        n.extra["nats"] = {"listen": n.nats}
    enter(c).enter_hub()
    c.join()
    return c


@pytest.fixture
def sdks(sandbox):
    """The drivers' commands. This fixture must precede `cluster`, whose network allows no download."""
    return [DRIVERS[sdk]() for sdk in SDKS]


def greeting(node):
    with socket.create_connection((node.host, 4222), WAIT_S) as sock:
        return json.loads(sock.makefile("rb").readline().removeprefix(b"INFO "))


def is_connected(process, address):
    """Returns true if a process has a TCP connection to an address."""
    return f"pid={process.pid}," in run("ss", "-Htnp", "state", "established", "dst", address).stdout


def open_stream(node, path, body):
    request = urllib.request.Request(f"http://{node.client}/v3/{path}", json.dumps(body).encode(), REQUIRE_LEADER)
    stream = urllib.request.urlopen(request, timeout=WAIT_S)
    assert b"result" in stream.readline()
    return stream


def test_a_node_tells_its_clients(cluster):
    node = cluster.nodes[0]
    client, stock_client = Client(node.nats, protocol=1), Client(node.nats, protocol=1)
    client.subscribe("$RP.E.>", sid="events")
    client.send(b"PUB $RP.C.0.leader 0\r\n\r\n")

    def wait_report(has_leader):
        def has_reported():
            client.flush()
            subjects = [message.subject for message in client.mail["events"]]
            return client.infos[-1]["ringpost_leader"] is has_leader and subjects[-1] == f"$RP.E.0.leader.{has_leader:d}"
        wait_until(f"the node reports {has_leader}", has_reported)

    def is_lame_duck(c):
        c.flush()
        return c.infos[-1]["ldm"]

    def stream(path, body):
        return wait_until(f"{path} streams", lambda: open_stream(node, path, body))

    wait_report(True)
    node.define("local", durability="memory")
    lease = wait_until("a lease is granted", lambda: node.post("lease/grant", {"TTL": 600})["ID"])
    wait_until("the election is won", lambda: node.post("election/campaign", {"name": b64("e"), "lease": lease})["leader"])
    streams = [stream("watch", {"create_request": {"key": b64("k")}}), stream("election/observe", {"name": b64("e")})]
    with partition(node):
        wait_report(False)
        node.wait_stat("repl_peers_online", 0)
        node.wait_condition("no_leader")
        info = greeting(node)
        assert info["ringpost_leader"] is False
        assert set(info["connect_urls"]) == {n.nats for n in cluster.nodes}
        wait_until("a stock client is advised to move", lambda: is_lame_duck(stock_client))
        assert not is_lame_duck(client) and not greeting(node)["ldm"]

        # As in etcd, a client that requires a leader loses its streams, and its requests fail at once.
        for s in streams:
            assert b"etcdserver: no leader" in s.read()
        for path in "kv/range", "kv/put", "kv/deleterange", "lease/grant", "cluster/member/list", "maintenance/status":
            body = {"key": b64("k")} if path.startswith("kv/") else {}
            assert node.post(path, body, **REQUIRE_LEADER)["message"] == "etcdserver: no leader"
        assert node.get("k", serializable=True) is None
        wait_until("a memory queue works", lambda: not node.refusal("/q/local/p/1"))
    wait_report(True)


@pytest.mark.repetition
@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_clients_stay_until_another_node_has_a_leader(enter, sdks, cluster):
    node, second, third = cluster.nodes
    with partition(node):
        third.kill()
        for n in node, second:
            wait_until(f"{n.name} has no leader", lambda: not greeting(n)["ringpost_leader"])
            n.wait_condition("no_leader")
        ctl = enter(Program(*node.ctl_command("work", "jobs", "--", "cat", endpoints=cluster.endpoints())))
        node.wait_registered("jobs")
        workers = []

        # A stall of the node would also make a client leave, so new workers may try again.
        def workers_stay():
            for worker in workers:
                worker.process.kill()
            workers[:] = [enter(Worker(sdk, node.nats, "jobs")) for sdk in sdks]
            for worker in workers:
                worker.wait("ready")
            # The greetings number the connections, and so count the probes.
            first_id = greeting(second)["client_id"]
            time.sleep(STAY_S)
            probes = greeting(second)["client_id"] - first_id - 1
            return 0 < probes <= PROBES_MAX * len(workers) and all(is_connected(w.process, node.nats) for w in workers)
        wait_until("the workers stay, and probe rarely", workers_stay)
        assert "another node is" not in ctl.output()

        third.start()
        wait_until("the workers have moved", lambda: second.stat("nats_connections") + third.stat("nats_connections") == 2)
        wait_until("ringpostctl has moved", lambda: not is_connected(ctl, node.client) and "reconnected" in ctl.output())

        # A client that knows only the lone node learns of the others from it. A stall may end the search early.
        for sdk in sdks:
            def connects_elsewhere():
                with Requester(sdk, node.nats) as requester:
                    requester.wait("ready")
                    return not is_connected(requester.process, node.nats)
            wait_until("a new client avoids the node", connects_elsewhere)


@pytest.mark.repetition(keep=["frozen"])
@pytest.mark.parametrize("fault", ["partition", "frozen"])
def test_ringpostctl_moves(enter, cluster, fault):
    node, other, _ = cluster.nodes
    wait_until("the queue is defined", lambda: not node.refusal("/ringpost/queues/orders", durable.DISK))
    wait_until("the queue takes a message", lambda: not node.refusal("/q/orders/p/1", "before"))
    durable.wait_state(cluster, "orders")

    def ctl(*words):
        return node.ctl_command(*words, endpoints=cluster.endpoints())

    consumer = enter(Program(*ctl("consume", "orders")))
    enter(Program(*ctl("work", "jobs", "--", "cat")))
    wait_until("the consumer has the first message", lambda: "before" in consumer.lines())
    other.wait_registered("jobs")
    with FAULTS[fault][0](node):
        wait_until("a message is published", lambda: run(*ctl("publish", "orders", "after"), status=None).returncode == 0)
        wait_until("the consumer has the second message", lambda: "after" in consumer.lines())
        job = other.ctl_command("run", "jobs", "hello", "--timeout", "3s", endpoints=other.client)
        wait_until("a job succeeds", lambda: run(*job, status=None).stdout == "hello")
        assert consumer.poll() is None
        if fault == "partition":
            node.wait_condition("no_leader")
            assert "no_leader" in node.run_ctl("--local", "status", endpoints=admin_sockets(cluster), status=None).stdout
