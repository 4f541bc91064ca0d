# SPDX-License-Identifier: Apache-2.0
"""Runs the client of mixer.py against three nodes that have the invariant checker. RP_SEED selects the operations.

Each round has three new queues. An operator also works on those, disturbs one node, and finally removes the queues.
The nodes forget the queues during the later rounds or when they stop, which is when a node notices a leak.
"""
import collections
import concurrent.futures
import itertools
import os
import random
import re
import time

import pytest

from harness import build
from harness.cluster import EXIT_MESSAGES_LOST
from harness.common import WAIT_S, wait_until, write_private
from harness.faults import frozen
from harness.members import SmallCluster
from harness.users import PASSWORD, User
from integration.tenants.attacker import Tenant
from integration.tenants.mixer import Mixer

SEED = int(os.environ.get("RP_SEED", 1))
IDLE_S = 1
DELIVERIES = {"job", "task", "message", "revocation", "request", "watch event", "pull"}
COMMANDS = ["queue purge {} -n 5", "queue purge {} --outcomes", "queue peek {}", "queue show {}", "job list {}",
            "dead-letters replay {}", "parked requeue {}", "queue resume {}", "rebalance"]


class Scene:
    def __init__(self, start):
        self.cluster = SmallCluster(queues={"idle_s": IDLE_S, "rebalance_s": 1, "stop_wait_s": 1}, stop={"grace_ms": 200})
        password = write_private(f"{self.cluster.dir}/password", PASSWORD)
        for n in self.cluster.nodes:
            n.program = build.built("test/integration/tenants/ringpostd-checked")
            n.extra["auth"] = {"required": True, "root_password_file": password, "bcrypt_cost": 4}
        # On one node, most queues are not on their client's shard.
        self.cluster.nodes[0].extra.update(shards={"idle": "adaptive", "cpus": "0,1"}, dpdk={"hugepages": "off"})
        start(self.cluster)
        User(self.cluster.nodes[0], "root").add_user("eve", readwrite=["/q/eve-"])
        self.eve, self.queues, self.delivered = Tenant(self.cluster.nodes), [], collections.Counter()

    def ctl(self, node, text, status=0):
        return node.run_ctl("--user", f"root:{PASSWORD}", *text.split(), status=status)

    def check_nodes(self):
        for n in self.cluster.nodes:
            bugs = [line for line in n.log_text().splitlines() if re.search("assertion failed", line)]
            assert not bugs, n.name
            assert not n.process or n.process.poll() is None, f"{n.name} has ended"

    # The disturbances.

    def nothing(self, node):
        pass

    def drain(self, node):
        self.ctl(node, "drain --force --seconds 1", status=None)
        self.ctl(node, "undrain")

    def restart(self, node):
        assert node.stop() in (0, EXIT_MESSAGES_LOST), node.name
        self.cluster.start(node)

    def crash(self, node):
        assert node.process.poll() is None, f"{node.name} has ended"
        self.cluster.restart(node)

    def freeze(self, node):
        """Lets the other nodes take over, so that the node returns with stale queues."""
        with frozen(node.process):
            wait_until("the links are down", lambda: all(n.stat("link_bundles_up") < 2 for n in self.cluster.others(node)))

    def operate(self, rng):
        """Runs commands, which may fail because the client changes and deletes the queues."""
        for text in rng.sample(COMMANDS, 3):
            time.sleep(0.3)
            self.ctl(rng.choice(self.cluster.nodes), text.format(rng.choice(self.queues)), status=None)

    def log_in(self):
        self.eve.tokens.clear()
        for n in self.cluster.nodes:
            wait_until(f"{n.name} accepts a login", lambda: self.eve.token(n))

    def mix(self, name, disturb):
        eve, rng = self.eve, random.Random(f"{name} operator")
        eve.rng = random.Random(name)
        self.log_in()
        mixer = Mixer(eve, self.queues)
        with concurrent.futures.ThreadPoolExecutor(1) as operator:
            for action, argument in (self.operate, rng), (disturb, rng.choice(eve.nodes)), (self.operate, rng):
                done = operator.submit(action, argument)
                mixer.run(600)
                while not done.done():
                    mixer.run(20)
                done.result()
                self.check_nodes()
                self.log_in()
        self.delivered += mixer.delivered
        for connection in list(eve.connections.values()):
            connection.close()

    def remove(self, queues):
        for queue in queues:
            self.ctl(self.cluster.nodes[0], f"queue remove {queue} --accept-loss", status=None)

    def play(self, rounds, seconds):
        """Plays at least so many rounds and seconds, and until each kind of delivery has occurred."""
        end = time.monotonic() + seconds
        disturbances = self.drain, self.restart, self.nothing, self.crash, self.freeze
        for number, disturb in enumerate(itertools.cycle(disturbances), 1):
            print(f"RP_SEED={SEED}, round {number} with {disturb.__name__}, after {dict(self.delivered)}", flush=True)
            self.queues = [f"eve-{number}{letter}" for letter in "abc"]
            self.mix(f"{SEED} {number}", disturb)
            self.remove(self.queues)
            for n in self.cluster.nodes:
                assert n.ctl_json("show", "drops")["messages"]["lost"] == 0, n.name
            missing = DELIVERIES - set(self.delivered)
            assert not missing or number < 20, f"the workers have never received {missing}"
            if not missing and number >= rounds and time.monotonic() >= end:
                return

    def wait_for_no_queues(self):
        """Takes over a minute, because a queue remembers its consumer groups and its ended jobs for so long."""
        deadline = time.monotonic() + 4 * WAIT_S
        while left := [q for n in self.cluster.nodes for q in n.ctl_json("queues", "eve-")["queues"]]:
            assert time.monotonic() < deadline, f"these queues do not disappear: {left}"
            # A late request, response or dead letter creates a removed queue again.
            self.remove({q["name"] for q in left if q["here"]})
            time.sleep(3 * IDLE_S)


@pytest.fixture
def scene(start):
    scene = Scene(start)
    yield scene
    faults = scene.cluster.stop_all()
    scene.check_nodes()
    assert not faults


def test_mixed_features(scene):
    scene.play(rounds=3, seconds=0)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_mixed_features_for_ten_minutes(scene):
    scene.play(rounds=5, seconds=600)
    scene.wait_for_no_queues()
