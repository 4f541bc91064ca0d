# SPDX-License-Identifier: Apache-2.0
"""Checks that no command lets a node grow without a bound while the thread that should execute it does not keep up.

A node has two shards. The test holds one of its threads still, and a tenant repeats a command from floods.py, on one
connection or on ever new ones. The node may wait, merge the commands or refuse them, but its memory must stop growing,
and the clients that do not need that thread must still be served.
"""
import contextlib
import itertools
import json
import os
import select
import time
import uuid

import pytest

from harness import threads
from harness.common import KIB, MIB, WAIT_S, crc32c, wait_until, write_private
from harness.members import SmallCluster
from harness.nats_wire import frame
from harness.users import PASSWORD, User, nats_login
from integration.limits.attacks import allow_many_sockets, memory
from integration.tenants import floods
from integration.tenants.attacker import Tenant
from integration.tenants.attacks import HOUR_MS, command
from integration.tenants.floods import FLOODS

pytestmark = pytest.mark.unsanitized

FREE, HELD = 0, 1
# The budgets are far below GROWTH_MAX, so that only memory which no budget counts can exceed that limit.
BUDGET_BYTES, GROWTH_MAX = 32 * MIB, 128 * MIB
QUOTA = {"queues": 1000, "memory_bytes": BUDGET_BYTES // 4}
# A round has tens of thousands of small commands, or some tens of large ones. The growth has ended when a round adds less
# than a few bytes for each.
ROUND_BYTES = {"small": 2 * MIB, "large": 24 * MIB}
PAYLOADS = {"small": b"x", "large": b"x" * (900 * KIB)}
SETTLED_BYTES = 512 * KIB
# The slowest flood opens a requester with each large job, and needs about 45 rounds to reach the limit on requesters.
ROUNDS_MAX = 60
# The node has stopped reading from a connection that moves nothing for this long.
STALL_S = 0.1
# These floods have once exhausted a node, and run in the full tier.
REGRESSIONS = {"session_pause-small-steady", "session_cancel-small-steady", "alternating_pauses-small-steady",
               "closed_requesters-large-steady", "closed_resumes-large-steady", "closed_workers-large-steady",
               "session_chunks-large-reconnecting", "nats_publish-large-reconnecting", "shm_PUBLISH-large-reconnecting",
               "etcd_consumers-small-steady", "grpc_Admin_Clear-small-reconnecting", "grpc_Admin_Copies-small-reconnecting"}


def shard_of(name):
    return crc32c(name.encode()) * 2 >> 32


def queue_on(shard, prefix):
    return next(name for name in (f"{prefix}{i}" for i in itertools.count()) if shard_of(name) == shard)


def open_requester(client):
    """Opens the session 1, and returns the members with which it can be resumed."""
    token = uuid.uuid4().hex
    client.subscribe("$RP.E.>", sid="events")
    client.send(command(1, "open", {"role": "requester", "token": token}))
    return {"token": token, "inbox": json.loads(client.take("events").data)["inbox"]}


class Scene:
    """A node with the tenants eve and bob. `queue` is on the shard HELD, and `free_queue` is on the other."""

    def __init__(self, enter, size="small"):
        allow_many_sockets()
        self.size, self.payload = size, PAYLOADS[size]
        self.queue, self.free_queue = queue_on(HELD, "eve-"), queue_on(FREE, "eve-")
        self.node = self.start_node(enter)
        self.root = User(self.node, "root")
        self.root.add_user("eve", readwrite=["/q/eve-"])
        self.root.add_user("bob", readwrite=["/q/bob-"])
        for prefix in "eve-", "bob-":
            assert not self.root.put(f"/ringpost/quotas/{prefix}", json.dumps(QUOTA)).error
        self.eve, self.bob = Tenant([self.node]), User(self.node, "bob")
        self.eve.node = self.node
        self.eve.token()
        # The queue and the subject have readers on the held shard.
        self.held_client, self.held_requester = self.client_on(HELD, "eve")
        self.held_client.add_queue(self.queue)
        self.held_client.subscribe("_held")
        self.held_client.send(command(1, f"submit.1.{HOUR_MS}.{self.free_queue}"))
        self.held_client.flush()
        self.bystanders = {user: self.client_on(FREE, user)[0] for user in ("eve", "bob")}
        for user, client in self.bystanders.items():
            client.subscribe(f"$RP.JOB.{queue_on(FREE, user + '-own')}", "workers", "jobs")
        self.check_bystanders()

    def start_node(self, enter):
        cpus = sorted(os.sched_getaffinity(0))
        cluster = SmallCluster(
            nodes=1, dpdk={"hugepages": "off"}, shards={"idle": "adaptive", "cpus": f"{cpus[0]},{cpus[-1]}"},
            # Even a refused write enters Raft's log, which by default grows for more rounds than the test has.
            snapshot_count=100, quota_backend_bytes=BUDGET_BYTES,
            limits={"message_bytes": MIB, "client_memory_bytes": BUDGET_BYTES, "queue_memory_bytes": BUDGET_BYTES,
                    "queue_bytes": BUDGET_BYTES // 2})
        node, = cluster.nodes
        node.extra["nats"]["memory_bytes"] = BUDGET_BYTES
        node.extra["auth"] = {"required": True, "bcrypt_cost": 4,
                              "root_password_file": write_private(f"{cluster.dir}/password", PASSWORD)}
        # Freed memory returns to the kernel at once, so the resident size shows what the node uses.
        node.launcher = ["env", "MALLOC_CONF=dirty_decay_ms:0,muzzy_decay_ms:0"]
        enter(cluster).join()
        enter(contextlib.ExitStack()).callback(cluster.kill)
        return node

    def client_on(self, shard, user):
        """Returns a NATS client that the shard serves, and its requester. A new inbox is on the shard of its client."""
        others = []
        while len(others) < 20:
            client = nats_login(self.node, user)
            requester = open_requester(client)
            if shard_of(requester["inbox"]) == shard:
                return client, requester
            others.append(client)
        pytest.fail(f"the shard {shard} gets no connection")

    def run_job(self, user):
        """Lets a user's bystander submit a job on the free shard and run it, and returns the reply."""
        client, deadline = self.bystanders[user], time.monotonic() + WAIT_S
        inbox = client.start(f"$RP.JOB.{queue_on(FREE, user + '-own')}", b"job")
        while not client.mail[inbox]:
            assert time.monotonic() < deadline, f"the job of {user} does not end"
            client.read()
            if client.mail["jobs"]:
                client.send(frame(client.take("jobs").reply, b"response"))
        return client.take(inbox)

    def check_bystanders(self):
        """The other tenant is served. So is another connection of the flooding one, unless its memory is used up."""
        reply = self.run_job("bob")
        assert reply.data == b"response", reply
        reply = self.run_job("eve")
        assert reply.data == b"response" or b"OVERLOADED" in reply.headers, reply

    # The entrances. Each returns a connection of eve that the held shard does not serve.

    def nats(self):
        """The node deals its connections to both shards, and only the free shard greets them."""
        def is_greeted():
            candidates.append(self.eve.nats())
            return select.select([c.sock for c in candidates], [], [], 0.02)[0]

        candidates = []
        greeted = wait_until("the free shard greets a connection", is_greeted)[0]
        for c in candidates:
            if c.sock is not greeted:
                c.close()
        return next(c for c in candidates if c.sock)

    def shm(self):
        return self.eve.shm(main_queue=self.free_queue)

    def grpc(self):
        return self.eve.grpc()

    def root_grpc(self):
        c = self.eve.grpc()
        c.token = self.root.token
        return c

    def connect(self, flood):
        c = getattr(self, flood.entrance)()
        return c.send(flood.operations(self, c))

    def send(self, c, bytes_max):
        """Sends until the node stops reading or closes the connection. Returns the number of bytes."""
        sent, moved_at = 0, time.monotonic()
        while c.sock and sent < bytes_max and time.monotonic() < moved_at + STALL_S:
            count = c.write()
            sent += count
            moved_at = time.monotonic() if count else moved_at
            self.eve.senders.clear()
            self.eve.pump(0 if count else 0.002)
        return sent

    def steady_rounds(self, c):
        while True:
            yield self.send(c, ROUND_BYTES[self.size])

    def reconnecting_rounds(self, flood):
        """A connection ends after a part of a round, and leaves its commands behind."""
        while True:
            for _ in range(8):
                c = self.connect(flood)
                self.send(c, ROUND_BYTES[self.size] // 8)
                # A reset would discard what the node has yet to read.
                time.sleep(0.01)
                c.close()
            yield

    def check_growth(self, rounds):
        sizes = [memory(self.node)]
        for _ in itertools.islice(rounds, ROUNDS_MAX):
            sizes.append(memory(self.node))
            growth_mib = [(size - sizes[0]) // MIB for size in sizes]
            assert sizes[-1] - sizes[0] < GROWTH_MAX, growth_mib
            if len(sizes) > 2 and sizes[-1] - max(sizes[:-2]) < SETTLED_BYTES:
                print(f"the node has grown by {growth_mib} MiB; the last responses: {[text[-150:] for text in self.eve.heard][-2:]}")
                return
        pytest.fail(f"the node keeps growing: {growth_mib} MiB")

    def held_shard(self):
        return threads.held(threads.shard_threads(self.node)[HELD])


def cases(styles, entrances=("nats", "shm", "grpc", "root_grpc")):
    for (name, flood), size, style in itertools.product(FLOODS.items(), PAYLOADS, styles):
        # A call that is cancelled with its connection covers a call that stays.
        is_covered = style == "steady" and flood.entrance == "root_grpc"
        if flood.entrance in entrances and (flood.has_payload or size == "small") and not is_covered:
            case = f"{name}-{size}-{style}"
            yield pytest.param(flood, size, style, id=case, marks=[] if case in REGRESSIONS else pytest.mark.long)


@pytest.mark.parametrize("flood, size, style", cases(["steady", "reconnecting"]))
def test_held_shard(enter, flood, size, style):
    scene = Scene(enter, size)
    with scene.held_shard():
        scene.check_growth(scene.steady_rounds(scene.connect(flood)) if style == "steady" else scene.reconnecting_rounds(flood))
        # Root's calls may drain the node or lock its users out.
        if flood.entrance != "root_grpc":
            scene.check_bystanders()
            assert not scene.bob.put(f"/q/{queue_on(FREE, 'bob-')}/p/k").error
        assert "memory_bytes" in scene.node.ctl("config")


@pytest.mark.long
@pytest.mark.parametrize("flood, size, style", cases(["steady"], ["nats", "shm"]))
def test_held_control_thread(enter, flood, size, style):
    """The control thread accepts the connections and checks the logins, so the flood has only one connection."""
    scene = Scene(enter, size)
    c = scene.connect(flood)
    # The node reads the other operations after the login.
    scene.send(c, bytes_max=1)
    wait_until("the client has logged in", lambda: scene.node.stat("nats_connections") >= 4 or flood.entrance == "shm")
    with threads.held(scene.node.process.pid):
        scene.check_growth(scene.steady_rounds(c))
        scene.check_bystanders()


def test_ended_subscriptions_are_freed_as_fast_as_they_end(enter):
    scene = Scene(enter)
    scene.check_growth(scene.steady_rounds(scene.connect(FLOODS["nats_subscriptions"])))


def idle_worker(scene):
    """Returns a client with a worker of the full protocol on the free shard, and the worker's queue."""
    queue = queue_on(FREE, "eve-running")
    worker, _ = scene.client_on(FREE, "eve")
    worker.send(command(2, "open", {"role": "worker", "token": uuid.uuid4().hex, "queue": queue}))
    assert worker.take("events").subject == "$RP.E.2.open"
    return worker, queue


def test_a_cancellation_behind_a_flood_arrives(enter):
    scene = Scene(enter)
    worker, queue = idle_worker(scene)
    scene.held_client.send(command(1, f"submit.2.{HOUR_MS}.{queue}"))
    assert ".job." in worker.take("events").subject
    moved, _ = scene.client_on(FREE, "eve")
    moved.send(command(2, "open", {"role": "requester", **scene.held_requester, "jobs": [[2, 0]]}))
    moved.flush()
    with scene.held_shard():
        moved.send((command(2, "pause.2") + command(2, "continue.2")) * 20000 + command(2, "cancel.2.wait") * 20000)
        moved.flush()
    assert ".revoked." in worker.take("events").subject


def test_a_disconnect_behind_a_waiting_command_is_noticed(enter):
    scene = Scene(enter)
    worker, queue = idle_worker(scene)
    with scene.held_shard():
        c = scene.nats()
        c.send(floods.opening(1, "requester"), command(1, f"submit.1.{HOUR_MS}.{queue}"),
               (floods.submission(scene, 1, n, scene.queue) for n in itertools.count(2)))
        wait_until("the node has stopped reading", lambda: scene.send(c, MIB) == 0)
        assert ".job." in worker.take("events").subject
        c.close()
        assert ".revoked." in worker.take("events").subject


def test_new_connections_reach_the_free_shard(enter):
    scene = Scene(enter)
    with scene.held_shard():
        for _ in range(300):
            scene.nats().close()
