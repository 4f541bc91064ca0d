# SPDX-License-Identifier: Apache-2.0
"""Tests a cluster in which one node stands for a later version: each of its frames has one more field."""
import concurrent.futures
import contextlib
import os
import pathlib
import re
import shlex
import subprocess

import pytest

from harness import build, bulk, durable, nats_wire, toolchains
from harness.common import run, wait_until
from harness.members import SmallCluster
from harness.queue_client import Consumer
from sim.guarantees.mutant import compile_file, sources_of, with_output

TARGET = "app/ringpostd/ringpostd"
FILLER = pathlib.Path(__file__).with_name("grown.c")
WRAPPED = ["rp_stream_send", "rp_stream_send_shared", "rp_streams_poll"]
# No header of these folders embeds a frame, so only their files that name a frame's struct are affected.
OUTER_FOLDERS = ("app/", "lib/node/", "lib/dataplane/")
LARGE = "x" * 100_000

pytestmark = pytest.mark.timeout(900)


def ninja_tool(*words):
    return run("ninja", "-t", *words, cwd=build.folder()).stdout


def object_of(command):
    return command[command.index("-o") + 1]


def growing_structs():
    headers = "".join(path.read_text() for path in (build.ROOT / "lib").rglob("*.h"))
    structs = re.findall(r"^struct RP_PACKED (\w+) {(.*?)^}", headers, re.S | re.M)
    return {name for name, body in structs if "RP_GROWN_FIELD" in body}


def affected_commands(steps):
    """Yields the commands that compile a file which depends on the size of a frame."""
    including = {record.split(":")[0] for record in ninja_tool("deps").split("\n\n") if "/growth.h" in record}
    structs = growing_structs()
    for command in steps:
        if "-MQ" not in command or not object_of(command).endswith(".o"):
            continue
        # ninja does not list the headers that a precompiled header includes.
        if object_of(command) not in including and not any(word.endswith("pch.h") for word in command):
            continue
        code = "".join(path.read_text() for path in sources_of(command))
        if not object_of(command).startswith(OUTER_FOLDERS) or structs.intersection(re.findall(r"struct (\w+)", code)):
            yield command


def build_grown(folder):
    """Compiles the affected files again, without optimization, and links them with the other objects."""
    def compile_grown(command, source):
        output = folder / str(source).lstrip("./").replace("/", "_").replace(".c", ".o")
        compile_file(command, source, output, "-g0", "-DRP_TEST_GROWN_FRAMES")
        return output

    folder.mkdir()
    *steps, link = [shlex.split(line) for line in ninja_tool("commands", TARGET).splitlines()]
    commands = list(affected_commands(steps))
    affected = {object_of(command) for command in commands}
    with concurrent.futures.ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        objects = list(pool.map(lambda command: compile_grown(command, command[-1]), commands))
    stream_command = next(command for command in commands if "cluster/deliver" in object_of(command))
    objects.append(compile_grown(stream_command, FILLER))

    linker, *arguments = [word for word in with_output(link, folder / "ringpostd") if word not in affected]
    run(linker, *objects, *arguments, *[f"-Wl,--wrap={name}" for name in WRAPPED], cwd=build.folder())


@pytest.fixture(params=["grown dispatcher", "normal dispatcher"])
def pair(request, start):
    """A node for the queues, and a node of the other build for the clients."""
    folder = toolchains.cached("grown-frames", [pathlib.Path(build.built(TARGET)), FILLER], build_grown)
    c = SmallCluster(2)
    grown, normal = c.nodes
    grown.launcher = ["sh", "-c", f'exec {folder / "ringpostd"} "$@"']
    start(c).join()
    return (grown, normal) if request.param == "grown dispatcher" else (normal, grown)


@contextlib.contextmanager
def worker(node, queue):
    with subprocess.Popen(node.ctl_command("work", queue, "--", "cat"), stdin=subprocess.DEVNULL) as process:
        try:
            wait_until("the worker is ready", lambda: node.ctl_json("consumers", queue)["consumers"])
            yield
        finally:
            process.kill()


def check_jobs_and_tasks(home, away):
    home.ctl("task", "submit", "cat", "first", "--id", "a", "--create")
    away.wait_dispatcher("cat")
    away.ctl("task", "submit", "cat", LARGE, "--id", "b")
    assert [task["id"] for task in away.ctl_json("task", "list", "cat")["tasks"]] == ["a", "b"]
    with worker(away, "cat"):
        for node in (home, away):
            assert [node.run_ctl("task", "result", "cat", name).stdout for name in "ab"] == ["first", LARGE]
            for data in ("small", LARGE):
                assert node.run_ctl("run", "cat", data).stdout == data


def check_durable_messages(sender, receiver):
    sender.create("ORDERS", replicas=2)
    sender.add_consumer("ORDERS")
    for client in (sender, receiver):
        values = [b"one", LARGE.encode(), b"three"]
        client.publish((b"ORDERS.x", value) for value in values)
        assert receiver.depth("ORDERS") == len(values)
        for value in values:
            message, = receiver.fetch("ORDERS")
            assert message.data == value
            receiver.ack(message)


def check_core_nats(sender, receiver):
    def has_arrived():
        sender.send(nats_wire.frame("news", b"hello"))
        receiver.flush()
        return receiver.mail[sid]

    sid = receiver.subscribe("news")
    wait_until("the other node has the subscription", has_arrived)
    assert receiver.take(sid).data == b"hello"


def check_transfer(home, away):
    """A drain moves a memory queue and a durable queue, each with an unacked message and with ready messages."""
    home.define("disk", durability="disk", copies=2)
    held = {}
    for queue in ("memory", "disk"):
        for value in ("held", "one", "two", LARGE):
            home.ctl("publish", queue, value, "--create")
        consumer = Consumer(queue, ";prefetch=1").start(away)
        held[consumer] = consumer.take()
    durable.wait_state(home.cluster, "disk", "ok")

    home.ctl("drain")
    assert away.stat("queue_transfers_in") > 0
    for consumer, message in held.items():
        for value in ("one", "two", LARGE):
            assert away.etcdctl("del", message.key.decode()).stdout == "1\n"
            message = consumer.take()
            assert message.value == value.encode()
    assert away.run_ctl("task", "result", "cat", "a").stdout == "first"


def test_mixed_cluster(pair, enter):
    clients = [enter(contextlib.closing(bulk.Client(node))) for node in pair]
    check_jobs_and_tasks(*pair)
    check_durable_messages(*clients)
    check_core_nats(*clients)
    check_transfer(*pair)
    for node in pair:
        assert node.stat("stream_violations") == 0
