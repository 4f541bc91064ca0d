# SPDX-License-Identifier: Apache-2.0
"""Tests what `ringpostctl recover` reports and keeps, the rebuilding of an index, and `ringpostctl survey`."""
import json
import shutil
from pathlib import Path

import pytest

from harness import bulk, schemas
from harness.bulk import wait_served
from harness.common import KIB, MIB, wait_until

COUNT = 300


def make_cluster(nodes):
    """Returns a cluster whose files have 512 KiB."""
    return bulk.make_cluster(nodes, 16 * MIB, queues={"disk_reserve_bytes": "4 MiB"}, stop={"grace_ms": 0})


def value_of(name, number, size=KIB):
    return f"<{name} {number}>".encode().ljust(size)


def fill(c, name, numbers, replicas=1):
    client = bulk.Client(c.running()[0])
    client.create(name, replicas=replicas)
    client.add_consumer(name)
    client.publish((f"{name}.x".encode(), value_of(name, i)) for i in numbers)
    return client


def drain(c, name):
    client, values = bulk.Client(wait_served(c, [name])), []
    depth = client.depth(name)
    while len(values) < depth:
        messages = client.fetch(name, min(depth - len(values), 100))
        values += [m.data for m in messages]
        client.settle(messages)
    return values


def files(node, pattern):
    return sorted(Path(node.data, "queues").glob(pattern))


def contents(paths):
    return b"".join(path.read_bytes() for path in paths)


def empty_the_log(c, node):
    """Restarts a node, whose first checkpoint then moves all messages to the files of their queues."""
    c.restart(node)
    wait_until("the messages have left the log", lambda: b"<S " not in contents(files(node, "*-of-*/*.log")))


def flip(path, offset):
    content = bytearray(path.read_bytes())
    content[offset] ^= 16
    path.write_bytes(content)


def damage_message(node, number):
    marker = f"<S {number}>".encode()
    path = next(path for path in files(node, "copies/*.log") if marker in path.read_bytes())
    flip(path, path.read_bytes().index(marker) + 100)


def recover(node, *words):
    return wait_until("the command succeeds", lambda: node.run_ctl("recover", *words).stdout)


def survey(node):
    """Returns the survey of a stopped node, which must leave every file as it is."""
    def state():
        return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in Path(node.data).rglob("*")}
    before = state()
    result = schemas.validate("survey", json.loads(node.run_ctl("survey", node.data, "-j").stdout))
    assert state() == before
    return result


def copies_in(result):
    return {copy["queue"]: (copy["condition"], copy["messages"], copy["damaged_messages"]) for copy in result["copies"]}


def lose_index(node):
    for path in files(node, "copies/*.index"):
        path.unlink()


def damage_index(node):
    for path in files(node, "copies/*.index"):
        flip(path, 100)


def lose_index_and_log(node):
    lose_index(node)
    for path in files(node, "*-of-*"):
        shutil.rmtree(path)


@pytest.mark.repetition(keep=["lose_index_and_log"])
@pytest.mark.parametrize("harm", [lose_index, pytest.param(damage_index, marks=pytest.mark.long), lose_index_and_log])
def test_rebuilt_index(start, harm):
    """The data files supply the messages of several epochs in their order, large messages and the deduplication keys."""
    c = start(make_cluster(1))
    node, = c.nodes
    fill(c, "S", range(COUNT))
    c.restart()
    wait_served(c, ["S"])
    client = bulk.Client(node)
    large = value_of("S", "large", 700 * KIB)
    client.publish([(b"S.x", large)])
    client.must("S.x", "keyed", {"Nats-Msg-Id": "key"})
    empty_the_log(c, node)
    with c.crashed():
        harm(node)
        assert copies_in(survey(node)) == {"S": ("rebuilt", COUNT + 2, 0)}

    # The rebuilt index is on the disk, and so is the fact that the index was rebuilt.
    c.restart()
    node.wait_condition("queue_offline")
    assert "error: queue_offline" in node.run_ctl("doctor", status=1).stdout
    assert f"queue S would continue with {COUNT + 2} messages" in recover(node, "S", "--dry-run")
    wait_served(c, ["S"], ("offline",))
    report = recover(node, "--all", "--accept-loss")
    assert f"queue S is back with {COUNT + 2} messages" in report
    assert "gone: unknown; the index was rebuilt" in report and "files are lost, and acked messages may return" in report
    wait_served(c, ["S"])
    assert bulk.Client(node).must("S.x", "keyed", {"Nats-Msg-Id": "key"})["duplicate"]
    assert drain(c, "S") == [*(value_of("S", i) for i in range(COUNT)), large, b"keyed"]
    assert recover(node, "--all", "--dry-run") == "no queue is offline\n"


def test_damaged_messages_are_counted(start):
    """The survey and `recover` both count the damaged messages. A queue that is not offline fails alone."""
    c = start(make_cluster(1))
    node, = c.nodes
    fill(c, "S", range(COUNT))
    fill(c, "T", range(5))
    empty_the_log(c, node)
    with c.crashed():
        damage_message(node, 0)
        damage_message(node, 200)
        assert copies_in(survey(node)) == {"S": ("incomplete", COUNT - 2, 2), "T": ("complete", 5, 0)}
    client = bulk.Client(wait_served(c, ["S", "T"]))
    client.pull("S")
    wait_served(c, ["S"], ("offline",))
    client.close()
    result = node.run_ctl("recover", "T", "S", "--accept-loss", status=1)
    assert "queue T" in result.stderr and "is not offline" in result.stderr
    assert f"queue S is back with {COUNT - 2} messages" in result.stdout and "gone: 2 damaged messages" in result.stdout


def test_unseen_copy_is_kept(start):
    """A recovery without a copy names the silent node, which sets its copy aside when it returns."""
    c = start(make_cluster(3))
    c.nodes[0].define("S", copies=1)
    fill(c, "S", range(COUNT))
    holder = wait_served(c, ["S"])
    other = c.others(holder)[0]
    c.kill(holder)
    other.wait_condition("queue_offline")
    assert "would continue empty, because no copy was found" in recover(other, "--all", "--dry-run")
    report = recover(other, "S", "--accept-loss")
    assert "queue S continues empty, because no copy was found" in report and "is back" not in report
    assert "gone: all messages; their number is unknown" in report
    assert f"no answer: node {holder.name} " in report and "which had a copy" in report

    c.start(holder)
    wait_until("the messages are set aside", lambda: all(
        f"<S {i}>".encode() in kept for kept in [contents(files(holder, "copies/*.log.damaged"))] for i in range(COUNT)))
    assert drain(c, "S") == []


def test_rebuilt_copy_yields(start):
    """A rebuilt copy has acked messages again, and loses against a complete copy that is still unconfirmed."""
    c = start(make_cluster(3))
    fill(c, "S", range(COUNT), replicas=3)
    wait_served(c, ["S"])
    rebuilt, complete, absent = c.nodes
    empty_the_log(c, rebuilt)
    bulk.Client(wait_served(c, ["S"])).consume("S", 10)
    wait_served(c, ["S"])
    c.kill()
    lose_index_and_log(rebuilt)
    c.start(rebuilt, complete)
    rebuilt.wait_condition("queue_offline")
    report = recover(rebuilt, "S", "--accept-loss")
    assert f"uses: the complete copy on node {complete.name} " in report
    assert f"does not use: the rebuilt copy on node {rebuilt.name} " in report
    assert f"no answer: node {absent.name} " in report
    wait_until("the unused copy is set aside", lambda: b"<S 0>" in contents(files(rebuilt, "copies/*.log.damaged")))
    c.start(absent)
    assert drain(c, "S") == [value_of("S", i) for i in range(10, COUNT)]


def test_survey(start, tmp_path):
    """The survey identifies the member, and lists the copies even if the rest of the directory is damaged."""
    c = start(make_cluster(1))
    node, = c.nodes
    fill(c, "S", range(COUNT))
    node_id = int(node.id(), 16)
    assert "a node is using the directory" in node.run_ctl("survey", node.data, status=1).stderr
    c.kill()
    first = survey(node)
    assert (first["name"], int(first["node"], 16), first["raft_damage"]) == (node.name, node_id, "")
    assert first["cluster"] and copies_in(first) == {"S": ("complete", COUNT, 0)}
    text = node.run_ctl("survey", node.data).stdout
    assert f"member:  {node.name} " in text and f"term {first['term']}, index {first['index']}" in text

    c.start()
    wait_served(c, ["S"])
    c.kill()
    second = survey(node)
    assert second["term"] > first["term"] and second["index"] > first["index"]
    assert second["copies"][0]["epoch"] > first["copies"][0]["epoch"]

    Path(node.data, "log.mdb").write_bytes(b"damaged" * 1000)
    damaged = survey(node)
    assert "log.mdb" in damaged["raft_damage"] and damaged["cluster"] == first["cluster"]
    assert copies_in(damaged) == {"S": ("unrecorded", COUNT, 0)}
    Path(node.data, "identity").unlink()
    assert copies_in(survey(node)) == {"S": ("unrecorded", COUNT, 0)}
    assert "check that its volume is mounted" in node.run_ctl("survey", tmp_path, status=1).stderr


def test_survey_after_power_failure(start):
    """The survey uses the last entry of the Raft log, which names the copies, although no disk knows of its commit."""
    c = start(make_cluster(3))
    fill(c, "S", range(5), replicas=3)
    wait_served(c, ["S"])
    c.kill()
    assert {"S": ("complete", 5, 0)} in [copies_in(survey(node)) for node in c.nodes]
