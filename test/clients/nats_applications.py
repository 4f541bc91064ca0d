#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs unmodified tools and frameworks that use core NATS or JetStream against ringpostd.

    nats_applications.py BINARIES WORK cli|go|node|faststream|taskiq|dynamo|watermill|bench

Each application runs on one node, and then on two nodes, with its client at the first node and its workers at the
second node or at both. The services of nats-go and nats-node take the arguments MODE URL NAME. `serve` runs an
instance of the service NAME, and `call` uses the service and expects two instances.

The programs are downloaded into WORK. The test is skipped if that fails.
"""
import collections
import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile

import jetstream
import run
from nats_wire import API, WAIT_S, connect, frame, make_cluster
from cluster import skip, wait_until


class Programs(contextlib.ExitStack):
    """Starts programs at a node, and kills those that remain at the end. A failure prints their output."""

    def __init__(self, folder):
        super().__init__()
        self.folder, self.variables = folder, {}

    def options(self, node):
        # Dynamo's responses use TCP connections of their own, which would otherwise avoid the loopback interface.
        return {"cwd": self.folder, "env": dict(
            os.environ, NATS_URL=f"nats://{node.nats}", NATS_SERVER=f"nats://{node.nats}", NATS_TIMEOUT="60s",
            ETCD_ENDPOINTS=f"http://{node.client}", DYN_REQUEST_PLANE="nats", DYN_TCP_RESPONSE_STREAM_HOST="lo",
            **self.variables)}

    def call(self, node, *argv):
        return jetstream.call(*argv, **self.options(node))

    def start(self, node, *argv):
        """Returns the process, whose output() returns what the process has printed."""
        log = self.enter_context(tempfile.NamedTemporaryFile())
        process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True,
                                   **self.options(node))
        process.output = lambda: pathlib.Path(log.name).read_text(errors="replace")

        def end(failure, *_):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.communicate()
            if failure:
                print(f"--- output of {argv}\n{process.output()[-3000:]}")

        self.push(end)
        return process


def wait_for_answers(node, subject, data=b"", enough=bool):
    """Repeats a request until `enough` accepts the list of all replies. A subscription takes time to reach other nodes."""
    with contextlib.closing(connect(node.nats)) as client:
        sid = client.inbox()

        def answered():
            client.send(frame(subject, data, f"_INBOX.{sid}"))
            client.flush()
            return enough([reply.data for reply in client.mail[sid] if not reply.status])

        wait_until(f"{subject} has enough responders", WAIT_S, answered)


def wait_for_service(node, name, instances, endpoints):
    wait_for_answers(node, f"$SRV.INFO.{name}", enough=lambda replies: instances == len(
        {info["id"] for info in map(json.loads, replies) if len(info["endpoints"]) == endpoints}))


def wait_for_stream(node, name, **state):
    """Waits until a stream has these counts."""
    with contextlib.closing(connect(node.nats)) as client:
        wait_until(f"{name} has {state}", WAIT_S,
                   lambda: state.items() <= client.must(f"{API}STREAM.INFO.{name}")["state"].items())


def wait_for_lines(workers, prefix, expected):
    wait_until("each message has been handled once", WAIT_S, lambda: collections.Counter(expected) == collections.Counter(
        line for worker in workers for line in worker.output().splitlines() if line.startswith(prefix)))


def cli(programs, near, far, program):
    def nats(*args):
        return programs.call(near, program, "--no-context", *args)

    def start(*args):
        return programs.start(far, program, "--no-context", *args)

    subscriber = start("sub", "news.>", "--count", "2")
    wait_until("the subscriber has two messages", WAIT_S,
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
        wait_until(f"micro {command} finds the service", WAIT_S, lambda c=command: "demo" in nats("--timeout", "2s", "micro", *c))
    assert "pizza" in nats("request", "demo.echo", "pizza")

    # A job waits for its worker, so the order does not matter here.
    start("reply", "--queue", "workers", "$RP.JOB.upper", "--command", "echo DONE")
    assert "DONE" in nats("request", "$RP.JOB.upper", "hello")

    limits = [f"--{check}-{level}=60s" for check in ("connect", "rtt", "req") for level in ("warn", "critical")]
    assert nats("server", "check", "connection", *limits).startswith("OK")


def service(programs, near, far, *argv):
    for node in (near, far):
        programs.start(node, *argv, "serve", f"nats://{node.nats}", "shop")
    wait_for_service(near, "shop", instances=2, endpoints=2)
    programs.call(near, *argv, "call", f"nats://{near.nats}", "shop")


def faststream(programs, near, far, python):
    worker = programs.start(far, python, "-m", "faststream", "run", "shop:app")
    wait_for_answers(near, "orders.probe", {"item": "probe", "count": 0})
    programs.call(near, python, "shop.py")
    worker.terminate()
    assert worker.wait(WAIT_S) == 0

    worker = programs.start(far, python, "-m", "faststream", "run", "streams:app")
    wait_for_stream(near, "shop", consumer_count=3)
    programs.call(near, python, "streams.py")
    wait_for_lines([worker], "done", [f"done {kind} {n}" for kind in ("ephemeral", "push", "pull") for n in range(20)])
    wait_for_stream(near, "shop", messages=0)
    worker.terminate()
    assert worker.wait(WAIT_S) == 0


def taskiq(programs, near, far, python):
    squares = [f"square {n * n}" for n in range(20)]
    programs.variables["BROKER"] = "NatsBroker"
    worker = programs.start(far, python, "-m", "taskiq", "worker", "tasks:broker")
    # The worker logs and ignores a message that is no task.
    with contextlib.closing(connect(near.nats)) as client:
        wait_until("the worker has subscribed", WAIT_S,
                   lambda: client.send(frame("taskiq_tasks", "probe")) or "Cannot parse message" in worker.output())
    programs.call(near, python, "tasks.py")
    wait_for_lines([worker], "square", squares)

    for broker in ("PushBasedJetStreamBroker", "PullBasedJetStreamBroker"):
        os.killpg(worker.pid, signal.SIGKILL)
        with contextlib.closing(connect(far.nats)) as client:
            client.request(f"{API}STREAM.DELETE.taskiq_jetstream")
        with contextlib.closing(connect(near.nats)) as client:
            wait_until("the stream is gone", WAIT_S, lambda c=client: "error" in c.request(f"{API}STREAM.INFO.taskiq_jetstream"))
        programs.variables["BROKER"] = broker
        worker = programs.start(far, python, "-m", "taskiq", "worker", "tasks:broker")
        wait_for_stream(near, "taskiq_jetstream", consumer_count=1)
        programs.call(near, python, "tasks.py")
        wait_for_lines([worker], "square", squares)
        wait_for_stream(near, "taskiq_jetstream", messages=0)


def watermill(programs, near, far, program):
    process = programs.start(near, program, f"nats://{near.nats}", f"nats://{far.nats}")
    wait_until("the program has finished", 3 * WAIT_S, lambda: "done" in process.output() or process.poll() is not None)
    assert process.poll() is None
    for stream in ("ephemeral", "grouped", "pushed"):
        wait_for_stream(near, stream, messages=0)


def bench(programs, near, far, program):
    """Runs the benchmarks of the CLI with the stream that they create themselves."""
    options = ["--msgs", "3000", "--clients", "2", "--no-progress"]
    for publish, receive in (("async", "consume"), ("sync", "fetch"), ("async", "fetch")):
        programs.call(near, program, "--no-context", "bench", "js", "pub", publish, "bench", "--create", *options)
        wait_for_stream(far, "benchstream", messages=3000)
        programs.call(far, program, "--no-context", "bench", "js", receive, *options)
        wait_for_stream(near, "benchstream", messages=0, consumer_count=0)


def dynamo(programs, near, far, python):
    workers = [programs.start(node, python, "main.py", "work", name) for node, name in ((near, "a"), (far, "b"))]
    wait_for_service(near, "shop_backend", instances=2, endpoints=1)
    programs.call(near, python, "main.py", "call", "a", "b")
    # The key of a worker that has crashed disappears with its lease.
    workers[0].kill()
    programs.call(near, python, "main.py", "call", "b")


def prepare(application, work):
    """Returns the test, the folder in which its programs run, and its further arguments."""
    if application in ("cli", "bench"):
        return {"cli": cli, "bench": bench}[application], work, [jetstream.go_program(*jetstream.CLI, work)]
    if application == "watermill":
        return watermill, work, jetstream.go(work, "nats-watermill")
    if application == "go":
        return service, work, jetstream.go(work)
    if application == "node":
        return service, work, jetstream.node(work, "service.js")
    folder = run.copied("dynamo" if application == "dynamo" else "nats-frameworks", work)
    return {"faststream": faststream, "taskiq": taskiq, "dynamo": dynamo}[application], folder, [jetstream.virtualenv(folder)]


def main(binaries, work, application):
    work = pathlib.Path(work).resolve()
    work.mkdir(parents=True, exist_ok=True)
    try:
        test, folder, arguments = prepare(application, work)
    except run.Skip as e:
        skip(e)
    for count in (1, 2):
        with make_cluster(binaries, count, 'as_workqueue: ["*"]') as cluster, Programs(folder) as programs:
            cluster.join()
            test(programs, cluster.nodes[0], cluster.nodes[-1], *arguments)
            assert sum(n.stats("ringpost_nats_protocol_errors")["nats_protocol_errors"] for n in cluster.nodes) == 0


if __name__ == "__main__":
    main(*sys.argv[1:])
