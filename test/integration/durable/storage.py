#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the files of queues on disk: damage, repair, foreign files and upgrades. Usage: storage.py APP_DIR SCENARIO

The scenario write_old_version creates the archive for old_version, and needs the APP_DIR of version 0.2.1.
"""
import glob
import json
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "harness"))
import bulk
from bulk import KIB, MIB, WAIT_S, durable_queues, wait_served, wait_until

APP, SCENARIO = sys.argv[1:3]
ARCHIVE = Path(__file__).resolve().parent / "data-0.2.1.tar.xz"
COUNT = 600


def cluster(nodes):
    """Returns a cluster whose files have 512 KiB."""
    return bulk.make_cluster(APP, nodes, 16 * MIB, queues={"disk_reserve_bytes": "4 MiB"}, stop={"grace_ms": 0})


def marker(name, number):
    return f"<{name} {number}>".encode()


def value_of(name, number, size=KIB):
    return marker(name, number).ljust(size)


def fill(c, name, count=COUNT, size=KIB):
    client = bulk.Client(c.nodes[0])
    client.create(name, replicas=len(c.nodes))
    client.add_consumer(name)
    client.publish((f"{name}.x".encode(), value_of(name, i, size)) for i in range(count))
    wait_served(c, [name])


def check(c, name, numbers=range(COUNT), size=KIB):
    """Consumes a queue, which must have exactly these messages."""
    client, values = bulk.Client(wait_served(c, [name])), []
    assert client.depth(name) == len(numbers), f"queue {name} has {client.depth(name)} of {len(numbers)} messages"
    while len(values) < len(numbers):
        messages = client.fetch(name, min(len(numbers) - len(values), 100))
        values += [m.data for m in messages]
        client.settle(messages)
    assert sorted(values) == sorted(value_of(name, i, size) for i in numbers)


def log_files(node):
    return [Path(p) for p in glob.glob(f"{node.data}/queues/*-of-*/*.log")]


def queue_files(node, suffix):
    return sorted(Path(p) for p in glob.glob(f"{node.data}/queues/copies/*{suffix}"))


def file_with(files, text):
    return next((path for path in files if text in path.read_bytes()), None)


def checkpoint(c):
    """Passes other messages through the log until the messages of stream S are only in the queue's files."""
    fill(c, "filler", 1)
    client = bulk.Client(c.nodes[0])

    def moved():
        client.fill("filler", 16, 16 * KIB)
        client.consume("filler", 16)
        return not any(file_with(log_files(n), b"<S ") for n in c.nodes)
    wait_until("the messages have left the log", WAIT_S, moved)


def flip(path, offset):
    with open(path, "r+b") as f:
        byte, = os.pread(f.fileno(), 1, offset)
        os.pwrite(f.fileno(), bytes([byte ^ 16]), offset)
    return path


def damage_message(files, number):
    path = file_with(files, marker("S", number))
    return flip(path, path.read_bytes().index(marker("S", number)) + 100)


def index_of(node):
    """Returns the index of stream S. The files of a queue have a common prefix."""
    prefix = file_with(queue_files(node, ".log"), b"<S ").name.rsplit("-", 1)[0]
    return [path for path in queue_files(node, ".index") if path.name.startswith(prefix)][-1]


def restart(c, harm, nodes=None):
    """Kills the nodes, calls harm() for each of them, and starts them again. Returns the results of the calls."""
    nodes = nodes or c.nodes
    for n in nodes:
        n.process.kill()
    for n in nodes:
        n.kill()
    results = [harm(n) for n in nodes]
    for n in nodes:
        n.start()
    c.wait_ready()
    return results


def stat(node, name):
    return node.stats("ringpost_durable")[f"durable_{name}"]


def wait_set_aside(node, path, content):
    wait_until(f"{path.name} is set aside", 3 * WAIT_S, lambda: any(
        kept.read_bytes().startswith(content) for kept in path.parent.glob(path.name + "*.damaged*")))
    assert f"{path.name} is damaged or belongs to another data directory" in node.log_text()
    wait_until("the node reports the damage", WAIT_S, lambda: "data_damaged" in node.conditions())


def check_only_copy(c, node):
    """Shows that a node's copy of S is complete, by deleting the other copies."""
    wait_served(c, ["S"])
    restart(c, lambda n: n is node or shutil.rmtree(f"{n.data}/queues"))
    check(c, "S")


def repair():
    """A different damaged message on each node loses nothing and needs no operator, in the log or in a queue's file."""
    with cluster(3) as c:
        c.join()
        fill(c, "T", 10)
        fill(c, "S", 90)
        # Later groups prove that the damaged groups were synced.
        fill(c, "U", 1)
        restart(c, lambda n: damage_message(log_files(n), 10 + 30 * n.index))
        check(c, "T", range(10))
        check(c, "S", range(90))

        fill(c, "S")
        checkpoint(c)
        restart(c, lambda n: damage_message(queue_files(n, ".log"), 100 + 200 * n.index))
        node = wait_served(c, ["S"])
        check(c, "S")
        wait_until("the repair is counted", WAIT_S, lambda: stat(node, "messages_damaged") == stat(node, "messages_repaired") == 1)
        wait_until("the node reports the damage", WAIT_S, lambda: "data_damaged" in node.conditions())


def scrub():
    """The scrub finds damage that no consumer has reached, on the dispatcher and on a follower."""
    with cluster(3) as c:
        c.join()
        fill(c, "S")
        checkpoint(c)
        leader = wait_served(c, ["S"])
        follower, third = (n for n in c.nodes if n is not leader)
        paths = {leader: damage_message(queue_files(leader, ".log"), 100),
                 follower: damage_message(queue_files(follower, ".log"), 400), third: flip(index_of(third), 100)}
        contents = {n: path.read_bytes() for n, path in paths.items()}
        for n, path in paths.items():
            wait_set_aside(n, path, contents[n])
        wait_until("the repairs are counted", WAIT_S, lambda: [stat(n, "messages_repaired") for n in paths] == [1, 1, 0])
        assert "data_damaged" in subprocess.run([f"{c.bin}/ringpostctl/ringpostctl", "--endpoints", f"unix:{leader.admin}", "doctor"],
                                                capture_output=True, text=True, check=False).stdout
        check_only_copy(c, follower)


def lost():
    """A message without an intact copy stops only its queue, and the operator loses only that message."""
    with cluster(3) as c:
        c.join()
        fill(c, "T", 10)
        fill(c, "S")
        checkpoint(c)
        restart(c, lambda n: [damage_message(queue_files(n, ".log"), i) for i in (0, 100 + 200 * n.index)])
        client = bulk.Client(wait_served(c, ["S"]))
        sid = client.pull("S")
        wait_served(c, ["S"], ("offline",))
        client.flush()
        assert all(m.status for m in client.mail[sid]), "the node has delivered past a lost message"
        client.close()
        check(c, "T", range(10))
        wait_until("the loss is accepted", WAIT_S, lambda: c.nodes[0].ctl("recover", "S", "--accept-loss") is not None)
        check(c, "S", range(1, COUNT))


def files():
    """A damaged, foreign, short or missing file is replaced from the other copies. The node deletes no such file."""
    with cluster(3) as c:
        c.join()
        fill(c, "T", 10)
        fill(c, "S")
        node, other = c.nodes[:2]

        def data_file(n):
            return file_with(queue_files(n, ".log"), marker("S", 0))

        def replace(path, content):
            path.write_bytes(content)
            return path

        stray = Path(node.data, "queues/copies/notes.txt")
        stray.write_text("not a file of the node")
        for harm in (lambda n: flip(index_of(n), 100), lambda n: replace(index_of(n), index_of(other).read_bytes()),
                     lambda n: replace(data_file(n), data_file(n).read_bytes()[:5000]),
                     lambda n: index_of(n).unlink(), lambda n: data_file(n).unlink()):
            checkpoint(c)
            (path, content), = restart(c, lambda n, harm=harm: (path := harm(n), path and path.read_bytes()), [node])
            wait_until("the node reports the damage", WAIT_S, lambda: "data_damaged" in node.conditions())
            wait_served(c, ["S", "T"])
            wait_until("the copy is complete", WAIT_S,
                       lambda: durable_queues(node)["S"]["messages"] == COUNT and stat(node, "messages_missing") == 0)
            if path:
                checkpoint(c)
                wait_set_aside(node, path, content)
        assert stray.exists() and "notes.txt is not a file of this node's durable queues" in node.log_text()
        assert len(queue_files(node, ".damaged*")) >= 3
        check_only_copy(c, node)
        check(c, "T", range(10))


def unreadable():
    """A file that cannot be opened for a while is not damaged, so even the only copy loses nothing."""
    with cluster(1) as c:
        c.wait_ready()
        node, = c.nodes
        fill(c, "T", 10)
        fill(c, "S")
        checkpoint(c)
        restart(c, lambda n: None)
        # Permissions would not stop root, but a link to itself does.
        path = file_with(queue_files(node, ".log"), marker("S", 0))
        hidden = path.rename(Path(node.dir, "hidden"))
        path.symlink_to(path)
        client = bulk.Client(wait_served(c, ["S"]))
        client.pull("S")
        wait_until("the node reports the failure", WAIT_S, lambda: "disk_failed" in node.conditions())
        assert f"{path.name}: Too many levels of symbolic links" in node.log_text()
        check(c, "T", range(10))
        client.close()
        hidden.replace(path)
        check(c, "S")
        wait_until("the node is healthy", WAIT_S, lambda: not {"disk_failed", "data_damaged"} & set(node.conditions()))


def write_old_version():
    """Writes a data directory with several log files, acked messages, a large message and headers."""
    with cluster(1) as c:
        c.wait_ready()
        node, = c.nodes
        fill(c, "S", 2 * COUNT)
        fill(c, "large", 1, 1000000)
        fill(c, "H", 1)
        client = bulk.Client(node)
        client.consume("S", COUNT)
        client.consume("H", 1)
        client.must("H.x", b"with headers", {"Colour": "red"})
        node.put("key", "value")
        node.kill()
        with tarfile.open(ARCHIVE, "w:xz") as archive:
            archive.add(node.data, "data")


def old_version():
    """A data directory of version 0.2.1 keeps its queues, also if the number of shards changes with the upgrade."""
    for cpus in ("0", "0,0"):
        c = cluster(1)
        node, = c.nodes
        node.extra.update(shards={"idle": "adaptive", "cpus": cpus}, dpdk={"hugepages": "off", "memory_mib": 224})
        with tarfile.open(ARCHIVE) as archive:
            archive.extractall(node.dir)
        with c:
            c.wait_ready()
            wait_served(c, ["S", "large", "H"])
            assert node.get("key") == "value" and file_with(queue_files(node, ".log"), marker("S", COUNT))
            converted = json.loads(node.get("/ringpost/queues/S"))
            assert (converted["durability"], converted["copies"]) == ("disk", 1) and node.get("/ringpost/queues/S/groups/w")
            restart(c, lambda n: None)
            check(c, "S", range(COUNT, 2 * COUNT))
            check(c, "large", range(1), 1000000)
            client = bulk.Client(wait_served(c, ["H"]))
            message, = client.fetch("H")
            assert message.data == b"with headers" and b"Colour: red\r\n" in message.headers
            assert "damaged" not in node.log_text()


{f.__name__: f for f in (repair, scrub, lost, files, unreadable, write_old_version, old_version)}[SCENARIO]()
