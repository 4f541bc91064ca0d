#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs ordinary JetStream programs, with unmodified client libraries, and the `nats` CLI against ringpostd.

    jetstream.py BINARIES WORK CLIENT     go, python, python-core, node, rust or cli against one node
    jetstream.py BINARIES WORK cluster    all clients against three nodes, through a drain and a crash

The programs in the folders nats-* take the arguments MODE URL STREAM. `basics` tries the library's features and
exits. `produce` publishes numbered messages, repeats a publish that fails, and prints each confirmed message.
`consume` prints and acks each message of the consumer "w". Those two modes run until their input ends.
The programs in BASICS_ONLY lack those two modes.

The libraries are downloaded into WORK. A client whose library or compiler is unavailable is skipped.
"""
import collections
import contextlib
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import threading

import run

sys.path.append(str(run.HERE.parent / "integration/harness"))
from nats_wire import API, WAIT_S, connect, make_cluster  # noqa: E402
from cluster import skip, wait_until  # noqa: E402

CLI = ("github.com/nats-io/natscli/nats", "v0.4.0")


def go_program(package, version, work):
    """Returns the path of a Go program in this version, from PATH if possible, or else built in the work folder."""
    name = package.removesuffix("/v2").rsplit("/", 1)[1]
    for path in (shutil.which(name), work / name):
        if path and os.path.exists(path) and version[1:] in run.command(name, [path, "--version"], run.Skip, 60):
            return str(path)
    run.command(f"cannot build {name}", ["go", "install", "-p", "2", f"{package}@{version}"], run.Skip, run.BUILD_S,
                cwd=work, env=dict(run.go_environment(work), GOBIN=str(work)))
    return str(work / name)


def go(work, name="nats-go"):
    folder, env = run.copied(name, work), run.go_environment(work)
    run.command("cannot download the modules", ["go", "mod", "download"], run.Skip, run.FETCH_S, cwd=folder, env=env)
    run.command("the program does not build", ["go", "build", "-p", "2", "-o", "main"], AssertionError, run.BUILD_S,
                cwd=folder, env=env)
    return [str(folder / "main")]


def virtualenv(folder, base=(sys.executable,)):
    """Installs the folder's requirements.txt, and returns the interpreter that has those packages."""
    interpreter = str(folder / "venv/bin/python")
    if not (folder / "venv/bin/pip").exists():
        run.command("cannot create a virtualenv", [*base, "-m", "venv", "venv"], run.Skip, run.FETCH_S, cwd=folder)
    run.command("cannot install the packages", [interpreter, "-m", "pip", "install", "-r", "requirements.txt"],
                run.Skip, run.FETCH_S, cwd=folder)
    return interpreter


def python(work):
    folder = run.copied("nats-python", work)
    return [virtualenv(folder), str(folder / "main.py")]


def python_core(work):
    folder = run.copied("nats-core", work)
    # nats-core needs Python 3.13. The variable selects that version on a host with pyenv.
    base = [sys.executable] if sys.version_info >= (3, 13) else ["env", "PYENV_VERSION=3.13", "python3.13"]
    return [virtualenv(folder, base), str(folder / "main.py")]


def rust(work):
    return [str(run.cargo_build("nats-rust", work) / "ringpost-nats-rust")]


def node(work, program="main.js"):
    folder = run.copied("nats-node", work)
    run.npm_install(folder, work)
    return ["node", str(folder / program)]


BASICS_ONLY = {"python-core": python_core, "rust": rust}
LIBRARIES = {"go": go, "python": python, "node": node, **BASICS_ONLY}


def call(*argv, **options):
    r = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=run.RUN_S, check=False,
                       **options)
    assert r.returncode == 0, f"{argv}: status {r.returncode}\n{r.stdout}{r.stderr}"
    return r.stdout + r.stderr


def use_cli(program, name, admin, producer, consumer):
    """Runs the CLI's commands for work queues, each kind of command at its own node."""
    def nats(at, line):
        return call(program, "--no-context", "--timeout", "60s", "-s", at.nats, *line.split())

    def depth():
        return json.loads(nats(admin, f"stream info {name} --json"))["state"]["messages"]

    nats(admin, f"stream add {name} --subjects {name}.> --retention work --storage memory --defaults")
    nats(admin, f"consumer add {name} workers --pull --defaults")
    for at in (producer, consumer):
        client = connect(at.nats)
        wait_until("the consumer has replicated", WAIT_S, lambda c=client: c.must(f"{API}CONSUMER.INFO.{name}.workers"))
        client.close()
    nats(producer, f"publish --jetstream {name}.eu pizza")
    assert "pizza" in nats(consumer, f"consumer next {name} workers")
    for line in ("stream ls", f"consumer info {name} workers", f"stream edit {name} -f --description x"):
        assert name in nats(admin, line), line
    assert "workers" in nats(admin, f"consumer ls {name}")
    nats(consumer, f"consumer rm {name} workers -f")
    for publish, receive in (("async", "consume"), ("sync", "fetch")):
        options = f"--stream {name} --msgs 3000 --clients 2 --no-progress"
        nats(producer, f"bench js pub {publish} {name}.bench {options}")
        assert depth() == 3000
        nats(consumer, f"bench js {receive} {options}")
        wait_until("the benchmark has acked its messages", WAIT_S, lambda: depth() == 0)
    sequence = nats(producer, f"publish --jetstream {name}.eu salad").split("Sequence:")[1].split()[0].replace(",", "")
    assert "salad" in nats(admin, f"stream get {name} {sequence}")
    nats(admin, f"stream rmm {name} {sequence} -f")
    assert depth() == 0
    for line in ("account info", "server check jetstream", f"stream purge {name} -f", f"stream rm {name} -f"):
        nats(admin, line)


class Program:
    """A producer or a consumer in the background. `lines` has its output."""

    def __init__(self, argv):
        self.process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.lines = []
        threading.Thread(target=lambda: [self.lines.append(line.strip()) for line in self.process.stdout], daemon=True).start()

    def close(self):
        self.process.kill()
        self.process.wait()


def through_failures(cluster, programs):
    """Each library has its own stream. All programs start at the first node, and learn of the other nodes from it."""
    first = cluster.nodes[0]
    admin = connect(first.nats)
    for name in programs:
        admin.add_queue(name)
    wait_until("the node knows its peers' addresses", WAIT_S, lambda: admin.flush() or len(admin.infos[-1]["connect_urls"]) == 3)
    admin.close()
    with contextlib.ExitStack() as stack:
        pairs = {name: [stack.enter_context(contextlib.closing(Program([*argv, mode, f"nats://{first.nats}", name])))
                        for mode in ("produce", "consume")] for name, argv in programs.items()}

        def progress(when):
            """Waits until messages that were published from now on have arrived."""
            for name, mark in [(name, len(producer.lines)) for name, (producer, _) in pairs.items()]:
                wait_until(f"{name} delivers {when}", 2 * WAIT_S, lambda name=name, mark=mark: (
                    {f"{name}-{mark + 50}", f"{name}-{mark + 100}"} & set(pairs[name][1].lines)))

        def check_exactly_once():
            for name, (producer, consumer) in pairs.items():
                confirmed = set(producer.lines)
                wait_until(f"{name} has all messages", WAIT_S, lambda c=confirmed, k=consumer: c <= set(k.lines))
                repeated = [line for line, count in collections.Counter(list(consumer.lines)).items() if count > 1]
                assert not repeated, f"a drain or a stop has repeated {repeated}"

        progress("at first")
        first.ctl("drain")
        progress("after the drain")
        assert first.stats("ringpost_nats_connections")["nats_connections"] == 0
        check_exactly_once()
        for leave in (signal.SIGTERM, signal.SIGKILL):
            gone = [n for n in cluster.nodes if n is first or not n.process]
            for n in gone:
                n.stop()
                n.start()
            cluster.join()
            first = max(cluster.nodes, key=lambda n: n.stats("ringpost_nats_connections")["nats_connections"])
            first.stop(leave)
            progress(f"after {leave.name}")
            if leave == signal.SIGTERM:
                check_exactly_once()
        assert all(p.process.poll() is None for pair in pairs.values() for p in pair)
        print({name: [len(p.lines) for p in pair] for name, pair in pairs.items()})


def main(binaries, work, client):
    work = pathlib.Path(work).resolve()
    work.mkdir(parents=True, exist_ok=True)
    programs, reasons = {}, []
    for name, prepare in {**LIBRARIES, "cli": lambda _: [go_program(*CLI, work)]}.items():
        try:
            programs.update({name: prepare(work)} if client in (name, "cluster") else {})
        except run.Skip as e:
            reasons.append(f"{name}: {e}")
            print(f"skipped: {reasons[-1]}")
    if not programs:
        skip("; ".join(reasons))
    cli = programs.pop("cli", None)
    with make_cluster(binaries, 3 if client == "cluster" else 1) as cluster:
        cluster.join()
        nodes = cluster.nodes * 3
        for i, (name, argv) in enumerate(programs.items()):
            call(*argv, "basics", f"nats://{nodes[i % len(nodes)].nats}", f"basics-{name}")
        if cli:
            use_cli(cli[0], "before", *nodes[:3])
        if client == "cluster":
            through_failures(cluster, {name: argv for name, argv in programs.items() if name not in BASICS_ONLY})
            survivors = [n for n in cluster.nodes if n.process]
            if cli:
                use_cli(cli[0], "after", *survivors, survivors[0])
        assert sum(n.stats("ringpost_nats_protocol_errors")["nats_protocol_errors"] for n in cluster.nodes if n.process) == 0


if __name__ == "__main__":
    main(*sys.argv[1:])
