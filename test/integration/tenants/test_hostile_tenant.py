# SPDX-License-Identifier: Apache-2.0
"""Checks what test/rules/guarantees.md promises: whatever one tenant does, another tenant is neither refused nor delayed.

attacks.py has the attacks, other_tenant.py the requests of the other tenant, and stopwatch.py the measurement.
RP_SEED selects the order of the attacks and all their choices. RP_ATTACKS selects attacks by name, separated by commas,
where "drain" and "failover" are names too. An attack makes the same choices when it runs alone.
"""
import base64
import contextlib
import dataclasses
import json
import os
import random
import re
import subprocess
import time
import uuid

import pytest

from harness import build, timing
from harness.common import MIB, WAIT_S, b64, wait_until, write_private
from harness.members import DEFINITIONS, SmallCluster
from harness.protobuf import field
from harness.users import PASSWORD, User, wait_synced
from integration.limits.attacks import allow_many_sockets, memory
from integration.tenants import attacks, operations
from integration.tenants.attacker import Attacker
from integration.tenants.attacks import ATTACKS, WITH_ROLE
from integration.tenants.grpc_wire import KV
from integration.tenants.other_tenant import OtherTenant
from integration.tenants.stopwatch import LIMIT_NS, MS, Stopwatch

SEED = int(os.environ.get("RP_SEED", 1))
CHOSEN = list(filter(None, os.environ.get("RP_ATTACKS", "").split(",")))
GUIDE = (build.ROOT / "docs/reference/limits.md").read_text()
QUOTA = json.loads(re.search(r"etcdctl put /ringpost/quotas/shop- '(.*)'", GUIDE)[1])
# These attacks take long, and so run only in the long tier.
LONG = {"largest_stream_messages", "largest_etcd_jobs", "queues_and_definitions"}
# These attacks are the worse the larger a message may be, so they run with the default limits in every tier.
READS = ["reading_largest_task_results", "reading_largest_jobs"]

SLOWDOWN = 1 if build.option("optimization") in ("2", "3") and not build.is_sanitized() else 4


@dataclasses.dataclass
class Sizes:
    """The limits of the nodes, and the effort of the attacks."""
    memory_bytes: int  # Each of the budgets for queues, etcd clients and NATS clients.
    connections: int
    crowd: int  # The connections that compete for time.
    subscriptions: int
    lease_s: int
    settle_ns: int  # The CPU time for which an attack lets the nodes work on what it has started.
    patience_s: int
    quota: dict
    config: dict


# Only the quota for the disk is lower than in the guide, because its three copies must fit on the test's disk.
# The memory for messages is the default of a small host.
DEFAULT = Sizes(memory_bytes=512 * MIB, connections=10000, crowd=100, subscriptions=200000, lease_s=600, settle_ns=3000 * MS,
                patience_s=20 * WAIT_S, quota={**QUOTA, "disk_bytes": 256 * MIB},
                config={"dpdk": {"hugepages": "off"}, "auth": {"bcrypt_cost": 10}, "limits": {"queue_memory_bytes": 512 * MIB}})
SMALL = Sizes(memory_bytes=16 * MIB, connections=200, crowd=12, subscriptions=10000, lease_s=60, settle_ns=100 * MS,
              patience_s=2 * WAIT_S,
              quota={"queues": 20, "consumers": 100, "consumer_records": 100, "memory_bytes": 4 * MIB, "disk_bytes": 8 * MIB},
              config={"quota_backend_bytes": 64 * MIB,
                      "nats": {"memory_bytes": 16 * MIB, "connections": 200, "connections_per_address": 150},
                      "shm": {"connections": 64, "user_connections": 32, "backlog_bytes": 16 * MIB},
                      "limits": {"queue_memory_bytes": 16 * MIB, "queue_bytes": 8 * MIB,
                                 "client_memory_bytes": 16 * MIB, "connections": 200}})


class Scene:
    """Three nodes and the two tenants. `faults` collects what has gone wrong."""

    def __init__(self, enter, sizes, has_role, seed, limit_ns=LIMIT_NS):
        allow_many_sockets()
        self.seed, self.limit_ns, self.faults = seed, limit_ns, []
        self.cluster = cluster = SmallCluster(election_timeout=1000, heartbeat_interval=100)
        password = write_private(f"{cluster.dir}/password", PASSWORD)
        for n in cluster.nodes:
            n.extra["auth"] = {"required": True, "root_password_file": password, "bcrypt_cost": 4}
            for name, value in sizes.config.items():
                is_section = isinstance(value, dict) and name != "dpdk"
                n.extra[name] = {**n.extra.get(name, {}), **value} if is_section else value
        self.stopwatch = Stopwatch(cluster)
        enter(cluster).join()
        enter(contextlib.closing(self))
        self.stopwatch.find_threads()
        root = User(cluster.nodes[0], "root")
        root.add_user("eve", readwrite=["/q/eve-"] if has_role else [])
        root.add_user("bob", readwrite=["/q/bob-"])
        for prefix, quota in ("eve-", sizes.quota), ("bob-", {**sizes.quota, "queues": QUOTA["queues"]}):
            assert not root.put(f"/ringpost/quotas/{prefix}", json.dumps(quota)).error
        self.bob = OtherTenant(cluster, self.stopwatch, random.Random(seed))
        self.eve = Attacker(cluster.nodes, self.stopwatch, self.bob, sizes, has_role)
        for n in cluster.nodes:
            self.bob.move_in(n)
        self.bob.define_queues()
        # The first requests find cold caches, and create the tenant's queues.
        for n in cluster.nodes:
            self.bob.visit(n)

    def close(self):
        """Spares the nodes the wait for a safe stop, after checking that none has crashed."""
        ended = [n.name for n in self.cluster.running() if n.process.poll() is not None]
        self.cluster.kill()
        assert not ended, f"{ended} have crashed"

    def check_memory(self, name):
        for n in self.cluster.running():
            peak, bound = memory(n, "VmHWM"), n.stat("memory_bound_bytes")
            if peak > bound and not build.is_sanitized():
                self.faults.append(f"{name}: {n.name} has had {peak // MIB} MiB, and the formula allows {bound // MIB}")

    def remove_queues(self):
        node = self.cluster.nodes[0]
        root = User(node, "root")
        keys = [base64.b64decode(kv["key"]) for kv in
                root.ok("kv/range", key=b64("/q/eve-"), range_end=b64("/q/eve."), keys_only=True).get("kvs", [])]
        for queue in (key.decode().removeprefix("/q/") for key in keys if b"/c/" not in key):
            node.ctl("--user", f"root:{PASSWORD}", "queue", "remove", queue, "--accept-loss")
        root.call_all(KV + "DeleteRange", [field(1, key) for key in keys if b"/c/" in key])
        root.channel.close()
        root.ok("kv/deleterange", key=b64(DEFINITIONS + "eve-"), range_end=b64(DEFINITIONS + "eve."))
        root.ok("kv/compaction", revision=root.put("/compacted")["header"]["revision"])
        return True

    def evict_attacker(self):
        """Ends her logins, because a node still executes the requests of a client that has hung up.

        Such a request of any protocol could delete or overwrite the next attack's stream.
        """
        User(self.cluster.nodes[0], "root").ok("auth/user/changepw", name="eve", password=PASSWORD)
        wait_synced(*self.cluster.nodes)
        wait_until("only the other tenant is connected",
                   lambda: all(n.stat("nats_connections") <= 1 for n in self.cluster.nodes))

    def queues_at(self, node):
        """Returns the names of the other tenant's queues that a node dispatches."""
        response = User(node, "root").ok("kv/range", key=b64("/q/bob-"), range_end=b64("/q/bob."))
        records, node_id = response["kvs"], int(response["header"]["member_id"])
        return {base64.b64decode(kv["key"]).decode().removeprefix("/q/") for kv in records
                if base64.b64decode(kv["value"]).startswith(b"%d;" % node_id)}

    def can_attack(self):
        """Returns true once the history of her records has expired, if that history has used up her share of the store."""
        return not any(User(n, "eve").put(f"/q/eve-0/c/{uuid.UUID(int=1)}", ";prefetch=1").error for n in self.cluster.nodes)

    def clean_up(self):
        """Ends what an attack has left, which is a part of the attack."""
        self.eve.disconnect()
        self.eve.settle()
        if self.eve.has_role:
            self.evict_attacker()
            wait_until("the attacker's queues are removed", self.remove_queues)
            wait_until("the attacker can write again", self.can_attack, pause_max_s=1)
            self.eve.settle()

    def check(self, name, action):
        """Runs an attack, and records refusals, long waits, and limits that the attack has not reached."""
        eve, bob = self.eve, self.bob
        eve.rng, bob.rng = random.Random(f"{self.seed} {name}"), random.Random(f"{self.seed} {name} bob")
        eve.node = target = eve.rng.choice(self.cluster.nodes)
        eve.missed, bob.refusals = [], []
        self.stopwatch.reset()
        action()
        longest = self.stopwatch.longest()
        figures = [f"{ns / MS:.1f} ms for {what}" for ns, what in longest]
        print(f"{name} at {target.name}:", "; ".join(figures + eve.missed), flush=True)
        self.faults += [f"{name}: the other tenant has failed in {refusal}" for refusal in bob.refusals[:3]]
        if timing.is_checked():
            self.faults += [f"{name}: {text}" for text, (ns, _) in zip(figures, longest) if ns > self.limit_ns * SLOWDOWN]
        self.faults += [f"{name}: {problem}" for problem in eve.missed]

    def attack(self, name):
        self.eve.attack(ATTACKS[name])
        self.clean_up()

    @contextlib.contextmanager
    def losing_a_node(self):
        """Yields the node that is to go, while the attacker holds all that she can. The tenants move to the other nodes."""
        eve, bob, lost = self.eve, self.bob, self.eve.node
        eve.must_reach = False
        eve.attack(attacks.stock_up)
        for eve.node in self.cluster.nodes:
            eve.attack(ATTACKS[eve.rng.choice(attacks.HOARDS)])
        eve.nodes, bob.nodes, bob.is_moving = self.cluster.others(lost), self.cluster.others(lost), True
        bob.moving_queues = self.queues_at(lost)
        yield lost
        eve.nodes, bob.nodes, bob.is_moving = list(self.cluster.nodes), list(self.cluster.nodes), False
        eve.must_reach = True
        bob.move_in(lost)
        self.clean_up()

    def attack_until(self, is_over):
        eve, deadline = self.eve, time.monotonic() + self.eve.sizes.patience_s
        while True:
            eve.node, earlier = eve.rng.choice(eve.nodes), set(eve.connections.values())
            eve.attack(ATTACKS[eve.rng.choice(attacks.FLOODS)])
            eve.disconnect(set(eve.connections.values()) - earlier)
            if is_over():
                return
            assert time.monotonic() < deadline, "the drain or the failover does not end"
            time.sleep(0.3)

    def drain(self):
        with self.losing_a_node() as node:
            drain = subprocess.Popen(node.ctl_command("drain", "--seconds", str(WAIT_S)), stdout=subprocess.PIPE, text=True)
            self.attack_until(lambda: drain.poll() is not None)
            print(drain.stdout.read())
            self.bob.visit(node)
            node.ctl("undrain")

    def failover(self):
        with self.losing_a_node() as node:
            self.check_memory("failover")
            node.kill()
            self.stopwatch.find_threads()
            self.bob.is_electing = True
            self.attack_until(lambda: all(n.stat("link_bundles_up") == 1 and n.ready() for n in self.cluster.running()))
            self.bob.is_electing = False
            self.bob.recover()
            self.attack_until(lambda: True)
            self.cluster.start(node)
            self.cluster.join()
            self.stopwatch.find_threads()

    def play(self, names, faults=("drain", "failover")):
        names = [*random.Random(self.seed).sample(names, len(names)), *faults]
        # The queues of this attack use up her quota for minutes, which would end the attacks after it.
        names.sort(key=lambda name: name == "queues_and_definitions")
        for name in CHOSEN or names:
            self.check(name, getattr(self, name) if name in ("drain", "failover") else lambda: self.attack(name))
        self.check_memory("at the end")
        assert not self.faults, f"with RP_SEED={self.seed}:\n" + "\n".join(self.faults)
        return self

    def missing_operations(self):
        return [] if CHOSEN else operations.missing(self.eve.sent)


@pytest.mark.timeout(1800)
@timing.has_bounds
def test_tenant(enter):
    Scene(enter, SMALL, has_role=True, seed=SEED).play([name for name in ATTACKS if name in WITH_ROLE - LONG - set(READS)])


@pytest.mark.timeout(1800)
@timing.has_bounds
def test_reader_with_default_limits(enter):
    """A shard copies one result in one step, and the page faults for 8 MiB take up to 60 ms in some virtual machines.

    The limit allows for that. A control thread that converts whole values needs over 700 ms.
    """
    sizes = dataclasses.replace(DEFAULT, settle_ns=SMALL.settle_ns,
                                config={"dpdk": {"hugepages": "off"}, "limits": DEFAULT.config["limits"]})
    Scene(enter, sizes, has_role=True, seed=SEED, limit_ns=5 * LIMIT_NS).play(READS, faults=())


@pytest.mark.repetition
@pytest.mark.timeout(1800)
@timing.has_bounds
def test_stranger(enter):
    scene = Scene(enter, SMALL, has_role=False, seed=SEED).play([name for name in ATTACKS if name not in WITH_ROLE | LONG])
    assert not scene.missing_operations()


@pytest.mark.repetition(keep=["untimed-invented_inboxes"])
@pytest.mark.parametrize("attack", ["resuming_sessions", "invented_inboxes"])
@timing.has_bounds
def test_new_inboxes_stay_within_the_users_share(enter, attack):
    """Each session that is opened and closed leaves an inbox for a second. A user's share is about a quarter of the budget."""
    scene = Scene(enter, SMALL, has_role=True, seed=3)
    scene.check(attack, lambda: scene.attack(attack))
    assert max(n.stat("queue_memory_bytes") for n in scene.cluster.nodes) < SMALL.memory_bytes // 2


@pytest.mark.long
@timing.has_bounds
def test_large_reads_beside_a_full_share_leave_space(enter):
    """The inboxes of her waiting jobs still fill her user's share while she reads results of an eighth of the budget."""
    scene = Scene(enter, SMALL, has_role=True, seed=SEED)

    def attack_in_turn():
        for name in ["waiting_jobs", "reading_largest_task_results"] * 20:
            scene.attack(name)

    scene.check("reads", attack_in_turn)
    assert not scene.faults


@pytest.mark.long
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("has_role", [True, False], ids=["tenant", "stranger"])
@pytest.mark.parametrize("offset", [1, 2])
@timing.has_bounds
def test_all_attacks(enter, offset, has_role):
    assert not Scene(enter, SMALL, has_role, SEED + offset).play(list(ATTACKS)).missing_operations()


@pytest.mark.release
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("has_role", [True, False], ids=["tenant", "stranger"])
def test_default_limits(enter, has_role):
    assert not Scene(enter, DEFAULT, has_role, SEED).play(list(ATTACKS)).missing_operations()
