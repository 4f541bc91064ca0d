# SPDX-License-Identifier: Apache-2.0
"""Tests that edge nodes use all queues and keep none, and that the cluster does not miss an edge node."""
import itertools
import json
import os
import socket
import threading
import time

import pytest

from harness import durable, faults, nats_wire
from harness.common import WAIT_S, b64, wait_until
from harness.libringpost import Client, api
from harness.members import SmallCluster
from harness.wiring import add_switch, cable

# A busy machine must not make a node count as dead, or cut a stop short.
PATIENT = {"stop": {"grace_ms": 60000}, "election_timeout": 2000}
SLOTS = 2


class EdgeCluster(SmallCluster):
    def __init__(self, nodes=3, dead_after_ms=3000, **config):
        self.dead_after_ms = dead_after_ms
        super().__init__(nodes, **PATIENT, **config)
        self.permanent = list(self.nodes)

    def create(self, **config):
        n = super().create(**config)
        n.extra["links"] = {"listen": n.link_port, "secret_file": self.secret, "dead_after_ms": self.dead_after_ms}
        return n

    def initial_cluster(self):
        return ",".join(f"{n.name}={n.peer_url}" for n in self.permanent)

    def start_edge(self, **config):
        n = self.create(edge=True, **config)
        n.extra["initial_cluster"] = f"{self.initial_cluster()},{n.name}={n.peer_url}"
        n.start()
        return n

    def stop_all(self):
        """Stops the edge nodes first, which need a leader to leave."""
        self.nodes.reverse()
        return super().stop_all()

    def wait_clean(self):
        try:
            wait_until("doctor has no findings", lambda: self.running()[0].run_ctl("doctor", status=None).returncode == 0)
        except AssertionError:
            pytest.fail(self.running()[0].run_ctl("doctor", status=None).stdout)


def dispatched(node):
    return node.ctl_json("status")["dispatched"]


def test_queues_stay_on_permanent_members(start):
    c = start(EdgeCluster(local_prefix=["/q/local"]))
    edge = c.start_edge()
    c.join()
    edge.define("disk", durability="disk")
    edge.define("expiring", ttl_ms=1, dead_letter="dead")
    client = Client(edge.socket)
    queues = ["disk", *(f"q{i}" for i in range(12))]

    def use_all():
        for queue in queues:
            client.put(queue, "x")
            client.ack(client.take("MESSAGE"))
        assert dispatched(edge) == 0

    for queue in queues:
        client.subscribe(queue)
    client.put("expiring", "letter")
    client.subscribe("dead")
    client.ack(client.take("MESSAGE"))
    nats = nats_wire.connect(edge.nats)
    nats.add_queue("stream")
    nats_wire.exchange(nats, nats, "stream", [100])
    nats.close()
    use_all()

    c.permanent[0].ctl("drain")
    use_all()
    c.permanent[0].ctl("undrain")
    durable.wait_state(c, "disk")
    assert edge.stat("durable_log_bytes") == 0

    client.put("local", "x")
    assert dispatched(edge) == 1


def test_a_single_member_keeps_one_copy(start):
    c = start(EdgeCluster(1))
    member, edge = c.permanent[0], c.start_edge()
    c.join()
    member.define("disk", durability="disk")
    edge.put("/q/disk/p/1", "x")
    with socket.create_connection(member.nats.split(":")) as s:
        assert edge.nats not in s.makefile().readline()
    Client(edge.socket).subscribe("q")
    member.wait_registered("q")
    consumers = {"key": b64("/q/q/c/"), "range_end": b64("/q/q/c0")}
    assert "kvs" in member.post("kv/range", consumers)
    edge.kill()
    member.put("/q/disk/p/2", "x")
    assert durable.wait_state(c, "disk")["messages"] == 2
    c.wait_clean()
    member.ctl("member", "remove", edge.name)
    wait_until("the consumer's record is gone", lambda: "kvs" not in member.post("kv/range", consumers))


def test_nothing_waits_for_an_edge_node(start):
    """The frozen node stays connected for longer than any of the commands may take."""
    c = start(EdgeCluster(dead_after_ms=600000))
    member, edge = c.permanent[0], c.start_edge()
    c.join()

    def operate(name):
        member.define(name, durability="disk")
        client = Client(member.socket)
        for queue in (name, *(f"{name}{i}" for i in range(12))):
            client.subscribe(queue)
            client.put(queue, "x")
            client.ack(client.take("MESSAGE"))
        client.close()
        durable.wait_state(c, name)
        for command in ("safe-to-stop", "drain", "undrain"):
            member.ctl(command)

    with faults.frozen(edge.process):
        operate("frozen")
    edge.kill()
    operate("killed")
    c.wait_clean()
    assert member.run_ctl("queues").stderr == ""
    for counter in ("link_downs", "queue_dispatchers_lost", "repl_writes_unconfirmed"):
        assert member.stat(counter) == 0, counter


@pytest.mark.parametrize("index", [0, 1], ids=["requester", "worker"])
def test_a_stop_waits_for_a_job(start, index):
    c = start(EdgeCluster(1))
    edges = [c.start_edge(), c.start_edge()]
    c.join()
    requester, worker = (Client(n.socket) for n in edges)
    worker.subscribe("q")
    job = requester.submit("q", "", wait=True)
    m = worker.take("MESSAGE")
    worker.respond(m, "before")
    edges[index].process.terminate()
    edges[index].wait_log("stopping")
    worker.respond(m, "during")
    api.respond(m.consumer, m.id, b"end", 3, True)
    api.flush(worker.handle)
    requester.take("JOB_DONE", id=job, value=b"end")
    assert edges[index].exit_status() == 0


def test_jobs_cross_an_appliance_on_dpdk_ports(netns, start):
    def port(i):
        cable(f"nic{i}")
        return [{"device": f"net_af_packet0,iface=nic{i}", "ipv4": f"10.78.0.{i}/24"}]

    add_switch()
    c = start(EdgeCluster(1, ports=port(1), dpdk={"hugepages": "off"}, deliver={"grpc_fallback": False}))
    appliance, near, far = c.permanent[0], c.start_edge(ports=port(2)), c.start_edge(ports=port(3))
    c.join()
    requester, worker = Client(near.socket), Client(far.socket)
    worker.subscribe("q")
    count, data = 20, os.urandom(100000)
    for _ in range(count):
        job = requester.submit("q", data, wait=True)
        worker.respond(worker.take("MESSAGE", value=data), data[::-1], last=True)
        requester.take("JOB_DONE", id=job, value=data[::-1])

    assert [dispatched(n) for n in (appliance, near, far)] == [1, 0, 0]
    for n in c.nodes:
        assert min(n.stat("port_rx_bytes"), n.stat("port_tx_bytes")) >= count * len(data), n.name


@pytest.mark.long
def test_more_edge_nodes_than_peer_slots(start):
    """Each of 280 nodes gets a link, a stream and a place in the NATS mesh, although the tables have 256 entries."""
    c = start(EdgeCluster(1, deliver={"grpc_fallback": False}))
    member = c.permanent[0]
    subscriber = nats_wire.connect(member.nats)
    subscriber.subscribe("hello")
    for _ in range(35):
        edges = [c.start_edge() for _ in range(8)]
        c.wait_ready()
        for edge in edges:
            edge.put("/q/q/p/k", "x")
            client = nats_wire.connect(edge.nats)

            def is_heard():
                client.send(nats_wire.frame("hello", edge.name))
                subscriber.flush()
                return any(m.data.decode() == edge.name for m in subscriber.mail["sub"])
            wait_until(f"a message of {edge.name} arrives", is_heard)
            client.close()
            edge.process.terminate()
        assert [edge.exit_status() for edge in edges] == [0] * len(edges)
    subscriber.close()
    assert member.stat("queue_messages") == 280


class Host(threading.Thread):
    """A program beside a node, which keeps one job and one message open, and may also work for all hosts."""

    QUEUES = ("memory", "disk")

    def __init__(self, node, works):
        super().__init__(daemon=True)
        self.node, self.client, self.is_running, self.submits = node, Client(node.socket), True, True
        self.names = (f"{node.name}-{i}".encode() for i in itertools.count())
        self.job, self.message, self.done, self.failed = None, None, 0, []
        self.confirmed, self.received, self.lock = set(), set(), threading.Lock()
        if works:
            self.worker = self.client.subscribe("jobs", prefetch=SLOTS)
            for queue in (*self.QUEUES, "tasks"):
                self.client.subscribe(queue, prefetch=2)
        self.start()

    def run(self):
        queues = itertools.cycle(self.QUEUES)
        while self.is_running:
            with self.lock:
                if self.submits and not self.job and not self.message:
                    self.job = next(self.names)
                    self.client.submit("jobs", self.job, wait=True)
                    self.message = self.client.publish(next(queues), self.job), self.job
            time.sleep(0.02)
            self.client.poll()
            while self.client.events:
                self.handle(self.client.events.pop(0))
            api.flush(self.client.handle)
        self.client.close()

    def handle(self, e):
        if e.type == "MESSAGE" and e.consumer == self.worker:
            api.respond(e.consumer, e.id, e.value, len(e.value), True)
        elif e.type == "MESSAGE":
            self.received.add(e.value)
            api.ack(e.consumer, e.id)
        elif e.type == "CONFIRMED" and self.message and e.id <= self.message[0] < e.id + e.count:
            if e.status == "OK":
                self.confirmed.add(self.message[1])
            self.message = None
        elif e.type == "JOB_DONE":
            if e.status == "OK" and e.value == self.job:
                self.done += 1
            else:
                self.failed.append(e.status)
            self.job = None
        elif e.type == "DISCONNECTED":
            self.is_running = False

    def stop_submitting(self):
        """Waits until the node has the last job, because a node that stops refuses new jobs."""
        with self.lock:
            self.submits = False
        wait_until(f"{self.node.name} has the last message", lambda: not self.message)

    def wait_progress(self):
        goal = self.done + 3
        wait_until(f"the jobs of {self.node.name} succeed", lambda: self.done >= goal)


def take_failures(hosts):
    return [host.failed.pop() for host in hosts for _ in range(len(host.failed))]


@pytest.mark.repetition
@pytest.mark.parametrize("waves, size", [(1, 4), pytest.param(10, 10, marks=pytest.mark.long)])
def test_churn(start, waves, size):
    """Edge nodes come and go under load. Half of each wave gets SIGTERM, and the other half is killed."""
    c = start(EdgeCluster())
    c.permanent[0].define("disk", durability="disk")
    c.permanent[0].define("tasks", durability="memory")
    steady = [Host(n, works=False) for n in c.permanent]
    hosts, tasks = list(steady), []

    def add_hosts(count):
        edges = [c.start_edge() for _ in range(count)]
        c.wait_ready()
        hosts.extend(Host(n, works=True) for n in edges)
        for host in steady + hosts[-count:]:
            host.wait_progress()
        return hosts[-count:]

    steady += add_hosts(1)
    for _ in range(waves):
        wave = add_hosts(size)
        for host, i in itertools.product(wave, range(5)):
            tasks.append(f"/q/tasks/t/{host.node.name}-{i}")
            host.node.put(tasks[-1], "task")
        stopped, killed = wave[::2], wave[1::2]
        assert take_failures(steady + wave) == []

        c.kill(*(host.node for host in killed))
        for host in steady + stopped:
            host.node.wait_stat("link_bundles_up", len(c.running()) - 1)
        for host in steady + stopped:
            host.wait_progress()
        failures = take_failures(steady + stopped)
        assert set(failures) <= {"WORKER_LOST"} and len(failures) <= SLOTS * len(killed), failures

        for host in stopped:
            host.stop_submitting()
            host.node.process.terminate()
        for host in stopped:
            assert host.node.exit_status() == 0
            host.join(WAIT_S)
        for host in steady:
            host.wait_progress()
        assert take_failures(steady + stopped) == []

    for host in hosts:
        host.submits = False
    confirmed = set().union(*(host.confirmed for host in hosts))
    wait_until("all messages have arrived", lambda: not confirmed.difference(*(host.received for host in hosts)))
    for key in tasks:
        wait_until(f"{key} has succeeded", lambda: json.loads(c.permanent[0].get(key))["state"] == "succeeded")
    c.wait_clean()
    for host in hosts:
        host.is_running = False
        host.join(WAIT_S)
