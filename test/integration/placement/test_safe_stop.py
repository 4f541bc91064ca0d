# SPDX-License-Identifier: Apache-2.0
"""Tests that drains, SIGTERM and /readyz let a node stop only when that is safe."""
import concurrent.futures
import itertools
import json
import os
import subprocess
import threading
import time
import urllib.error
import urllib.request

import pytest

from harness import bulk, faults, nats_wire, schemas
from harness.cluster import EXIT_MESSAGES_LOST, WAITS_TO_STOP
from harness.common import KIB, MIB, WAIT_S, need, run, skip, wait_until
from integration.placement.shares import wait_even

# No test waits this long, so a node that exits has not run into its timeout.
ENDLESS_GRACE = {"grace_ms": 600000}


def ctl(node, *args):
    """Runs a command with -j. Returns the exit status and the output, which must follow the command's schema."""
    result = node.run_ctl(*args, "-j", status=None)
    assert result.stdout, result
    value = json.loads(result.stdout)
    return result.returncode, schemas.validate(value["kind"].split(".")[1], value)


def obstacle(node, *options):
    status, answer = ctl(node, *options, "safe-to-stop")
    assert (status == 0) == answer["safe"] == (not answer["obstacle"])
    return answer["obstacle"]


def wait_safe(*nodes):
    for n in nodes:
        wait_until(f"it is safe to stop {n.name}", lambda: not obstacle(n))


def wait_obstacle(node, text):
    wait_until(f"the stop of {node.name} is unsafe, because of {text!r}", lambda: text in obstacle(node))


def readyz(node):
    """Returns the empty string if the node is ready, and otherwise the checks."""
    try:
        urllib.request.urlopen(f"http://{node.client}/readyz?verbose", timeout=WAIT_S).close()
        return ""
    except urllib.error.HTTPError as e:
        return e.read().decode()


def wait_readyz(c):
    wait_until("/readyz succeeds on all nodes", lambda: not any(readyz(n) for n in c.running()), 120)


def terminate(node):
    """Stops a node with a single SIGTERM, as an orchestrator does, and returns the exit status."""
    node.process.terminate()
    return node.exit_status()


def test_quorum(enter, freeze):
    """Neither a drain nor SIGTERM ends Raft's majority, and only one of several simultaneous drains starts."""
    c, pool = enter(bulk.make_cluster(3, 16 * MIB, stop=ENDLESS_GRACE)), concurrent.futures.ThreadPoolExecutor()
    first, second, third = c.nodes
    wait_readyz(c)
    races_won = 0
    for _ in range(3):
        wait_safe(*c.nodes)
        results = list(pool.map(lambda n: ctl(n, "drain", "--seconds", "0"), c.nodes))
        started = [n for n, (status, _) in zip(c.nodes, results) if status == 0]
        assert len(started) <= 1, results
        races_won += len(started)
        for n in started:
            for other in c.others(n):
                assert obstacle(other) and ctl(other, "drain", "--seconds", "0")[0] == 1
            n.ctl("undrain")
    # A change of the Raft leader can make all drains of one round fail.
    assert races_won > 0
    assert {n["address"] for n in ctl(first, "nodes")[1]["nodes"]} == {n.peer_url for n in c.nodes}

    # A frozen member counts as stopped, although its connections are still open.
    wait_safe(*c.nodes)
    leader, frozen = c.leader(), c.followers()[0]
    with freeze(frozen):
        drain = pool.submit(ctl, leader, "drain", "--seconds", "0", "--command-timeout", "60s")
        assert frozen.name in obstacle(leader, "--command-timeout", "60s") and drain.result()[0] == 1
    wait_safe(*c.nodes)

    # SIGTERM waits for a node that drains.
    assert ctl(first, "drain")[0] == 0
    second.process.terminate()
    second.wait_log(WAITS_TO_STOP)
    assert "drain" in readyz(second) and second.process.poll() is None
    wait_until("the waiting node serves", lambda: second.put("key", "value"))
    first.ctl("undrain")
    assert second.exit_status() == 0

    # A drain is refused while a member is down, unless the drain is forced.
    wait_obstacle(first, "is unreachable")
    wait_until("another node passes the question on", lambda: "no majority" in obstacle(third, "--node", first.name))
    status, answer = ctl(first, "drain", "--exit", "--seconds", "0.3")
    assert status == 1 and "drain" not in answer["state"] and "no majority" in answer["obstacle"]
    assert ctl(first, "drain", "--force")[0] == 0 and "the drain is forced" in first.log_text()
    first.ctl("undrain")

    # A drain waits for the member's return.
    drain = pool.submit(ctl, first, "drain", "--exit", "--seconds", "100")
    second.start()
    assert drain.result()[0] == 0 and first.exit_status() == 0

    # SIGTERM does not wait without a majority.
    second.kill()
    assert terminate(third) == 0


def test_copies(enter):
    """A queue that would stop forbids a stop. Copies that cannot be made do not delay readiness."""
    c = enter(bulk.make_cluster(3, 64 * MIB, stop=ENDLESS_GRACE))
    first, second, small = c.nodes
    wait_readyz(c)
    client = bulk.Client(first)
    first.define("single", copies=1)
    client.create("single")
    client.create("large", "memory", 3)
    client.fill("single", 1)
    client.fill("large", 512, 16 * KIB)
    client.close()
    bulk.wait_served(c, ["large"])
    owner = bulk.wait_served(c, ["single"])
    wait_safe(owner)
    assert '"single"' in ctl(owner, "safe-to-stop")[1]["warning"]

    # A node returns with too little memory for its copy.
    assert terminate(small) == 0
    small.extra["limits"] = {**bulk.UNLIMITED, "queue_memory_bytes": 4 * MIB}
    small.start()
    wait_readyz(c)
    wait_obstacle(first, 'queue "large" would keep 1 of the 2')
    wait_obstacle(second, "raise limits.queue_memory_bytes on that node")

    # A drain starts, so that other queues can move, but does not finish.
    assert ctl(second, "drain", "--seconds", "0")[0] == 0
    status, progress = ctl(second, "drain", "--seconds", "1")
    assert (status, progress["state"]) == (1, "draining") and '"large"' in progress["obstacle"]
    second.ctl("undrain")

    # Only the node with the last copy reports a loss.
    wait_safe(small)
    assert terminate(small) == 0
    bulk.wait_served(c, ["large"], ("degraded",))
    assert first.stop() == 0 and terminate(second) == EXIT_MESSAGES_LOST

    # The cluster becomes ready although the queue is offline.
    c.start()
    wait_readyz(c)
    bulk.wait_served(c, ["large"], ("offline",))


@pytest.mark.repetition
def test_slow_copies_delay_the_exit(enter):
    """A stopping dispatcher waits for the commit of a put, although no copy is fast enough to take the queue meanwhile."""
    c = enter(bulk.make_cluster_with_faulty_disks(False, stop=ENDLESS_GRACE, links={"dead_after_ms": 600000}))
    wait_readyz(c)
    client = bulk.Client(c.nodes[0])
    client.create("q", replicas=3)
    client.fill("q", 1)
    dispatcher = bulk.wait_served(c, ["q"])
    followers = c.others(dispatcher)
    client = bulk.Client(followers[0])
    with faults.hung_disks(*followers):
        put = client.start("q.x", b"uncommitted")
        wait_obstacle(dispatcher, 'queue "q" would keep 0 of the 2')
        # The second signal skips the check, which a real stop passes just before the copies become slow.
        dispatcher.process.terminate()
        dispatcher.wait_log(WAITS_TO_STOP)
        dispatcher.process.terminate()
        dispatcher.wait_log("stopping although")
    assert "error" not in json.loads(client.take(put).data)
    assert dispatcher.exit_status() == 0


def test_obstacle_after_drain(enter):
    """`drain && safe-to-stop` outlasts an obstacle that appears between the commands and passes again."""
    c = enter(bulk.make_cluster(3, 16 * MIB))
    drained, absent, _ = c.nodes
    wait_readyz(c)
    drained.ctl("drain")
    absent.kill()
    question = subprocess.Popen(drained.ctl_command("safe-to-stop"), stderr=subprocess.PIPE, text=True)
    assert question.stderr.readline().startswith("waiting up to 30 s, because Raft would keep 1 of 3 voters")
    absent.start()
    assert question.wait(WAIT_S) == 0


def test_undrain_during_the_wait(enter):
    """The rest of `drain && safe-to-stop && restart` must not stop a node that is back in service."""
    c = enter(bulk.make_cluster(3, 16 * MIB))
    drained, absent, _ = c.nodes
    wait_readyz(c)
    drained.ctl("drain")
    absent.kill()
    question = subprocess.Popen(drained.ctl_command("safe-to-stop"), stderr=subprocess.PIPE, text=True)
    assert question.stderr.readline().startswith("waiting up to 30 s")
    drained.ctl("undrain")
    absent.start()
    assert question.wait(WAIT_S) == 1
    assert "has been undrained" in question.stderr.read()


@pytest.mark.long
def test_lasting_obstacle_after_drain(enter):
    c = enter(bulk.make_cluster(3, 16 * MIB))
    drained, absent, _ = c.nodes
    wait_readyz(c)
    drained.ctl("drain")
    absent.kill()
    assert "no majority" in obstacle(drained)


@pytest.mark.long
def test_full_voter(enter):
    """A voter that cannot write its log does not count towards the majority, until its disk has space again."""
    c = bulk.make_cluster(3, 16 * MIB)
    first, _, full = c.nodes
    faults.limit_disk(full, 8 * MIB)
    wait_readyz(enter(c))
    ballast = faults.fill_disk(full, 0)
    wait_until("a large key is written", lambda: first.put("large", "v" * 500000))
    wait_obstacle(first, "has a full disk")
    assert ctl(first, "drain", "--seconds", "0")[0] == 1
    os.unlink(ballast)
    wait_safe(first)


def test_single_node(enter):
    """A single node could never survive its stop, so the node reports that and does not wait."""
    c = enter(bulk.make_cluster(1, 16 * MIB, stop=ENDLESS_GRACE))
    wait_readyz(c)
    status, answer = ctl(c.nodes[0], "safe-to-stop")
    assert status == 0 and "1 voter" in answer["warning"]
    assert terminate(c.nodes[0]) == 0


class Load(threading.Thread):
    """Publishes to and consumes from the queues in turn, and moves to another node when its node stops."""

    def __init__(self, c, names):
        super().__init__(daemon=True)
        self.nodes, self.names = itertools.cycle(c.nodes), names
        self.numbers, self.confirmed, self.received, self.refusals = itertools.count(), set(), set(), set()
        self.is_publishing, self.is_done = True, False

    def exchange(self, client, name):
        if self.is_publishing:
            value = str(next(self.numbers)).encode()
            reply = client.request(f"{name}.x", value)
            if "seq" in reply and "error" not in reply:
                self.confirmed.add(value)
            else:
                self.refusals.add(str(reply))
        for m in client.fetch(name, 8, no_wait=True):
            self.received.add(m.data)
            client.send(nats_wire.frame(m.reply, "+ACK"))

    def run(self):
        names = itertools.cycle(self.names)
        while not self.is_done:
            client = None
            try:
                client = nats_wire.Client(next(self.nodes).nats, wait_s=5)
                while not self.is_done and not client.infos[-1].get("ldm"):
                    self.exchange(client, next(names))
                    time.sleep(0.02)
            except (OSError, nats_wire.Closed):
                time.sleep(0.05)
            if client:
                client.close()


def slow_links(c, rate):
    """Makes all links share one rate."""
    need("tc")
    if run("tc", *"qdisc add dev lo root handle 1: htb".split(), status=None).returncode != 0:
        skip("the kernel cannot limit the bandwidth of an interface")
    lines = [f"class add dev lo parent 1: classid 1:1 htb rate {rate} quantum 65536"]
    lines += [f"filter add dev lo parent 1: u32 match ip {end} {n.link_port} 0xffff classid 1:1"
              for n in c.nodes for end in ("sport", "dport")]
    run("tc", "-batch", "-", input="\n".join(lines) + "\n")


def count_refills(c, name):
    return sum(n.log_text().count(f"queue {name}: changing the set of copies; 3 of 3") for n in c.nodes)


@pytest.mark.repetition
@pytest.mark.parametrize("rounds", [1, pytest.param(10, marks=[pytest.mark.long, pytest.mark.timeout(1800)])])
def test_rolling(netns, enter, rounds):
    """Rolling restarts that wait only for /readyz lose nothing and stop no queue, although a refill is slow.

    With several rounds, the balancing runs between the restarts, and must leave even shares.
    """
    backlog, names = 256, [f"q{i}" for i in range(14 if rounds > 1 else 2)]
    c = enter(bulk.make_cluster(3, 64 * MIB, election_timeout=1000, queues={"rebalance_s": int(rounds > 1)}))
    wait_readyz(c)
    client = bulk.Client(c.nodes[0])
    client.create("backlog", "memory", 3)
    client.fill("backlog", backlog, 16 * KIB)
    for i, name in enumerate(names):
        client.create(name, ("memory", "file")[i % 2], 3)
        assert "config" in client.add_consumer(name, ack_wait=2000 * nats_wire.MS)
        client.fill(name, 1)
    client.close()
    bulk.wait_served(c, ["backlog", *names])
    slow_links(c, "16mbit")
    load = Load(c, names)
    load.start()

    for n in c.nodes * rounds:
        confirmed = len(load.confirmed)
        assert terminate(n) == 0
        wait_until(f"publishes succeed without {n.name}", lambda: len(load.confirmed) > confirmed + 2 * len(names))
        refills = count_refills(c, "backlog")
        n.start()
        wait_readyz(c)
        assert count_refills(c, "backlog") > refills, f"{n.name} is ready before its refill"

    if rounds > 1:
        wait_even(c, ["backlog", *names])
    load.is_publishing = False
    wait_until("all confirmed messages have arrived", lambda: load.confirmed <= load.received, 120)
    load.is_done = True
    load.join()
    assert not [refusal for refusal in load.refusals if "copies" in refusal]
    assert bulk.durable_queues(bulk.wait_served(c, ["backlog", *names]))["backlog"]["messages"] == backlog
    for n in c.nodes:
        assert "stopped, because" not in n.log_text() and "offline, because" not in n.log_text()
    # A stop would move the backlog over the slow links.
    c.kill()
