# SPDX-License-Identifier: Apache-2.0
"""Tests what becomes of a node whose message log has failed. The tests play the supervisor."""
import errno

import pytest

from harness import build, faults
from harness.common import wait_until
from harness.durable import body, dispatcher, drain, fill, wait_state
from harness.members import EXIT_SERVE, SmallCluster
from harness.queue_client import Client, Consumer, refusal_of
from harness.users import User
from harness.wiring import findings

STAYS = "the node stays up for now"


def make_cluster(nodes):
    c = SmallCluster(nodes, queues={"disk_reserve_bytes": faults.RESERVE_BYTES})
    for n in c.nodes:
        faults.allow_failing_syncs(n)
    return c


def probe(node, path):
    return User(node).http("GET", path).status


def wait_outlook(node, text):
    wait_until(f"doctor says {text!r}", lambda: text in findings(node)["disk_failed"]["message"])


def write_until_failed(through, *nodes):
    def has_failed():
        refusal_of(Client(through).put, "/q/doomed/p/0")
        return all(n.stat("durable_disk_failed") for n in nodes)
    wait_until("the logs have failed", has_failed)


def start_with_messages(start, nodes):
    c = start(make_cluster(nodes))
    for name in "q", "doomed":
        fill(c.nodes[0], name, 5)
        wait_state(c, name)
    return c


def test_a_lone_node_exits_once_the_disk_works_again(start):
    c = start_with_messages(start, 1)
    node, = c.nodes
    with faults.failing_syncs(node):
        write_until_failed(node, node)
        wait_outlook(node, "the disk still fails")
        assert probe(node, "/livez") == 503
        wait_state(c, "q", "offline")
        assert all("has failed" in node.refusal(f"/q/{name}/p/0") for name in ("q", "new"))
        wait_until("doctor advises no loss", lambda: "resolve disk_failed" in findings(node)["queue_offline"]["remedy"])
    assert node.exit_status() == EXIT_SERVE
    c.start()
    assert probe(node, "/livez") == 200 and drain(c, "q") == list(range(5))

    # A fault that the restart has not cured causes no loop of restarts.
    with faults.failing_syncs(node):
        write_until_failed(node, node)
    wait_outlook(node, "a restart in the last ten minutes has not cured")
    assert probe(node, "/livez") == 503


def test_messages_in_memory_delay_the_exit(start):
    c = start_with_messages(start, 1)
    node, = c.nodes
    node.define("kept", durability="memory")
    fill(node, "kept", 1)
    with faults.failing_syncs(node):
        write_until_failed(node, node)
    node.wait_log(STAYS)
    assert (probe(node, "/livez"), probe(node, "/readyz")) == (503, 200)
    message = Consumer("kept").start(node).take()
    assert message.value == body(0, 16)
    Client(node).delete(message.key)
    assert node.exit_status() == EXIT_SERVE


def test_a_lack_of_space_is_no_reason_to_exit(start):
    c = start_with_messages(start, 1)
    node, = c.nodes
    with faults.failing_syncs(node, error=errno.ENOSPC):
        write_until_failed(node, node)
        wait_outlook(node, "no space for a restart")
        assert probe(node, "/livez") == 200
    assert node.exit_status() == EXIT_SERVE


def test_a_write_that_may_be_repeated_does_not_fail_the_log(start):
    """The first write to a log also stores the log's version, and any error of that is an error of the write."""
    c = start(make_cluster(1))
    node, = c.nodes
    with faults.failing_syncs(node, path=".head", error=errno.EAGAIN):
        assert refusal_of(Client(node, timeout_s=1).put, "/q/waiting/p/0")
        assert not node.stat("durable_disk_failed")
    fill(node, "q", 5)
    assert drain(c, "q") == list(range(5))


@pytest.mark.repetition
def test_a_lasting_fault_keeps_the_voter(start):
    c = start_with_messages(start, 3)
    sick, sound, third = c.nodes
    sick.define("kept", durability="memory")
    fill(sick, "kept", 1)
    with faults.failing_syncs(sick):
        write_until_failed(sound, sick)
        wait_outlook(sick, "the disk still fails")
        assert (probe(sick, "/livez"), probe(sick, "/readyz")) == (200, 200)
        c.kill(third)
        wait_until("two voters commit", lambda: not sound.refusal("key"))
    # The exit would cost the majority.
    sick.wait_log("Raft would keep 1 of 3 voters")
    third.start()
    assert sick.exit_status() == EXIT_SERVE
    assert Consumer("kept").start(sound).take().value == body(0, 16)
    c.start()
    dispatcher(c, "q")
    assert drain(c, "q") == list(range(5))


@pytest.mark.long
def test_nodes_that_have_failed_together_exit_in_turn(start):
    c = start_with_messages(start, 3)
    c.nodes[0].define("kept", durability="memory")
    fill(c.nodes[0], "kept", 1)
    with faults.failing_syncs(*c.nodes):
        write_until_failed(c.nodes[0], *c.nodes)
    for _ in c.nodes:
        node, = wait_until("a node exits", lambda: [n for n in c.nodes if n.process.poll() is not None])
        assert node.exit_status() == EXIT_SERVE
        node.start()
    c.wait_ready()
    assert Consumer("kept").start(c.nodes[0]).take().value == body(0, 16)
    assert drain(c, "q") == list(range(5))


def test_an_embedded_node_stays_up():
    c = make_cluster(1)
    node, = c.nodes
    node.program = build.built("app/embed/embed")
    with c:
        c.wait_ready()
        fill(node, "doomed", 1)
        with faults.failing_syncs(node):
            write_until_failed(node, node)
        wait_outlook(node, "the disk works again")
        assert findings(node)["disk_failed"]["remedy"] == "restart the program"
        assert probe(node, "/livez") == 503 and not node.refusal("key")
        c.kill()
