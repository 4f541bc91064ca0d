# SPDX-License-Identifier: Apache-2.0
"""Runs unmodified tools and frameworks that use core NATS or JetStream against ringpostd.

Each application runs on one node, and on two nodes, with its client at the first node and its workers at the second
node or at both. The services of nats-go and nats-node take the arguments MODE URL NAME. `serve` runs an instance of the
service NAME, and `call` uses the service and expects two instances.
"""
import collections
import contextlib
import json
import os
import signal

import pytest

from clients.programs import DOWNLOADS, HERE, Program, nats_go, nats_node, nats_python, nats_tool
from harness import toolchains
from harness.common import WAIT_S, run, wait_until
from harness.nats_wire import API, connect, frame, make_cluster

pytestmark = DOWNLOADS


@pytest.fixture(params=[1, 2], ids=["one_node", "two_nodes"])
def ends(request, start):
    """The client's node and the workers' node. Neither may see a protocol error."""
    nodes = start(make_cluster(request.param, 'as_workqueue: ["*"]', in_memory=request.param > 1)).nodes
    yield nodes[0], nodes[-1]
    assert sum(n.stat("nats_protocol_errors") for n in nodes) == 0


def environment(node):
    # Dynamo's responses use TCP connections of their own, which would otherwise avoid the loopback interface.
    return dict(os.environ, NATS_URL=f"nats://{node.nats}", NATS_SERVER=f"nats://{node.nats}", NATS_TIMEOUT="60s",
                ETCD_ENDPOINTS=f"http://{node.client}", DYN_REQUEST_PLANE="nats", DYN_TCP_RESPONSE_STREAM_HOST="lo")


def call(node, *argv):
    """Runs a program at a node, and returns all its output."""
    result = run(*argv, env=environment(node), timeout=3 * WAIT_S)
    return result.stdout + result.stderr


@pytest.fixture
def spawn(enter):
    """spawn(node, *argv) starts a program at a node, in a process group that is killed when the test ends."""
    def kill_group(program):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(program.pid, signal.SIGKILL)

    def start_program(node, *argv):
        program = enter(Program(*argv, env=environment(node), start_new_session=True))
        stack.callback(kill_group, program)
        return program

    with contextlib.ExitStack() as stack:
        yield start_program


def install(name):
    """Changes to a copy of a folder with Python programs, and returns an interpreter that has their requirements."""
    os.chdir(toolchains.copy_sources(HERE / name, os.path.join(os.environ["TMPDIR"], name)))
    return toolchains.virtualenv(name, "-r", HERE / name / "requirements.txt", third_party=True)


def wait_for_answers(node, subject, data=b"", enough=bool):
    """Repeats a request until `enough` accepts the list of all replies. A subscription takes time to reach other nodes."""
    with contextlib.closing(connect(node.nats)) as client:
        sid = client.inbox()

        def answered():
            client.send(frame(subject, data, f"_INBOX.{sid}"))
            client.flush()
            return enough([reply.data for reply in client.mail[sid] if not reply.status])

        wait_until(f"{subject} has enough responders", answered)


def wait_for_service(node, name, instances, endpoints):
    wait_for_answers(node, f"$SRV.INFO.{name}", enough=lambda replies: instances == len(
        {info["id"] for info in map(json.loads, replies) if len(info["endpoints"]) == endpoints}))


def wait_for_stream(node, name, **state):
    """Waits until a stream has these counts."""
    with contextlib.closing(connect(node.nats)) as client:
        wait_until(f"{name} has {state}",
                   lambda: state.items() <= client.must(f"{API}STREAM.INFO.{name}")["state"].items())


def wait_for_lines(workers, prefix, expected):
    wait_until("each message has been handled once", lambda: collections.Counter(expected) == collections.Counter(
        line for worker in workers for line in worker.lines() if line.startswith(prefix)))


@pytest.mark.long
def test_cli(ends, spawn):
    near, far = ends
    program = nats_tool("nats")

    def nats(*args):
        return call(near, program, "--no-context", *args)

    def start(*args):
        return spawn(far, program, "--no-context", *args)

    subscriber = start("sub", "news.>", "--count", "2")
    wait_until("the subscriber has two messages",
               lambda: nats("pub", "news.eu", "hello", "-H", "Trace:7") and subscriber.poll() is not None)
    assert subscriber.returncode == 0 and subscriber.output().count("Trace: 7\n\nhello") == 2

    start("reply", "weather.*", "--command", "echo sunny in {{1}}")
    wait_for_answers(near, "weather.nowhere")
    assert "sunny in london" in nats("request", "weather.london", "")
    assert "No responders" in nats("request", "nobody", "")

    start("micro", "serve", "demo")
    wait_for_service(near, "demo", instances=1, endpoints=1)
    for command in (["list"], ["ping"], ["info", "demo"], ["stats", "demo"]):
        # The commands collect replies for a short time only.
        wait_until(f"micro {command} finds the service", lambda: "demo" in nats("--timeout", "2s", "micro", *command))
    assert "pizza" in nats("request", "demo.echo", "pizza")

    # A job waits for its worker, so the order does not matter here.
    start("reply", "--queue", "workers", "$RP.JOB.upper", "--command", "echo DONE")
    assert "DONE" in nats("request", "$RP.JOB.upper", "hello")

    limits = [f"--{check}-{level}=60s" for check in ("connect", "rtt", "req") for level in ("warn", "critical")]
    assert nats("server", "check", "connection", *limits).startswith("OK")


@pytest.mark.repetition(keep=["one_node-go", "two_nodes-node"])
@pytest.mark.parametrize("prepare", [nats_go, lambda: nats_node("service.js")], ids=["go", "node"])
def test_service(ends, spawn, prepare):
    near, far = ends
    argv = prepare()
    for node in (near, far):
        spawn(node, *argv, "serve", f"nats://{node.nats}", "shop")
    wait_for_service(near, "shop", instances=2, endpoints=2)
    call(near, *argv, "call", f"nats://{near.nats}", "shop")


@pytest.mark.long
def test_faststream(ends, spawn):
    near, far = ends
    python = install("nats-frameworks")
    worker = spawn(far, python, "-m", "faststream", "run", "shop:app")
    wait_for_answers(near, "orders.probe", {"item": "probe", "count": 0})
    call(near, python, "shop.py")
    assert worker.stop() == 0

    worker = spawn(far, python, "-m", "faststream", "run", "streams:app")
    wait_for_stream(near, "shop", consumer_count=3)
    call(near, python, "streams.py")
    wait_for_lines([worker], "done", [f"done {kind} {n}" for kind in ("ephemeral", "push", "pull") for n in range(20)])
    wait_for_stream(near, "shop", messages=0)
    assert worker.stop() == 0


@pytest.mark.long
def test_taskiq(ends, spawn):
    near, far = ends
    python = install("nats-frameworks")
    squares = [f"square {n * n}" for n in range(20)]
    os.environ["BROKER"] = "NatsBroker"
    worker = spawn(far, python, "-m", "taskiq", "worker", "tasks:broker")
    # The worker logs and ignores a message that is no task.
    with contextlib.closing(connect(near.nats)) as client:
        wait_until("the worker has subscribed",
                   lambda: client.send(frame("taskiq_tasks", "probe")) or "Cannot parse message" in worker.output())
    call(near, python, "tasks.py")
    wait_for_lines([worker], "square", squares)

    for broker in ("PushBasedJetStreamBroker", "PullBasedJetStreamBroker"):
        os.killpg(worker.pid, signal.SIGKILL)
        with contextlib.closing(connect(far.nats)) as client:
            client.request(f"{API}STREAM.DELETE.taskiq_jetstream")
        with contextlib.closing(connect(near.nats)) as client:
            wait_until("the stream is gone", lambda: "error" in client.request(f"{API}STREAM.INFO.taskiq_jetstream"))
        os.environ["BROKER"] = broker
        worker = spawn(far, python, "-m", "taskiq", "worker", "tasks:broker")
        wait_for_stream(near, "taskiq_jetstream", consumer_count=1)
        call(near, python, "tasks.py")
        wait_for_lines([worker], "square", squares)
        wait_for_stream(near, "taskiq_jetstream", messages=0)


@pytest.mark.long
def test_watermill(ends, spawn):
    near, far = ends
    program = toolchains.go_build(HERE / "nats-watermill")
    process = spawn(near, program, f"nats://{near.nats}", f"nats://{far.nats}")
    wait_until("the program has finished", lambda: "done" in process.output() or process.poll() is not None, 3 * WAIT_S)
    assert process.poll() is None
    for stream in ("ephemeral", "grouped", "pushed"):
        wait_for_stream(near, stream, messages=0)


@pytest.mark.long
def test_bench(ends):
    """Runs the benchmarks of the CLI with the stream that they create themselves."""
    near, far = ends
    program = nats_tool("nats")
    options = ["--msgs", "3000", "--clients", "2", "--no-progress"]
    for publish, receive in (("async", "consume"), ("sync", "fetch"), ("async", "fetch")):
        call(near, program, "--no-context", "bench", "js", "pub", publish, "bench", "--create", *options)
        wait_for_stream(far, "benchstream", messages=3000)
        call(far, program, "--no-context", "bench", "js", receive, *options)
        wait_for_stream(near, "benchstream", messages=0, consumer_count=0)


@pytest.mark.long
def test_dynamo(ends, spawn):
    near, far = ends
    python = install("dynamo")
    workers = [spawn(node, python, "main.py", "work", name) for node, name in ((near, "a"), (far, "b"))]
    wait_for_service(near, "shop_backend", instances=2, endpoints=1)
    call(near, python, "main.py", "call", "a", "b")
    # The key of a worker that has crashed disappears with its lease.
    workers[0].kill()
    call(near, python, "main.py", "call", "b")


def test_tasks_with_a_stock_client(start):
    node, = start(make_cluster()).nodes
    call(node, *nats_python("tasks.py"), f"nats://{node.nats}")
