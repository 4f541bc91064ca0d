#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the programs of docs/examples against a cluster whose nodes are drained and restarted in turn.

    examples.py BINARIES --work FOLDER [--only LANGUAGE...]

Each language is installed in the work folder, with the commands of its README. Each requester submits a job to the
worker of each language, and each etcd program processes messages. The SDK workers and the etcd programs that can
resume must continue through the restarts.

A language whose tools or packages are unavailable is skipped. The exit status is 77 if all are skipped.
"""
import argparse
import contextlib
import pathlib
import shutil
import subprocess
import sys

import run

sys.path.append(str(run.HERE.parent / "integration/harness"))
from cluster import Cluster, need, wait_until
from nats_wire import with_listeners

ROOT = run.HERE.parents[1]
WAIT_S = 90
WITH_JOBS, WITH_SDK, ETCD_RESUMES = {"python", "go", "node"}, {"python", "go"}, {"go", "node"}


# ---- Installation. Each function returns a function that maps a program's name to its argv, or raises Skip. ----


def python(folder, _):
    interpreter = str(folder / "venv/bin/python")
    if not (folder / "venv/bin/pip").exists():
        run.command("cannot create a virtualenv", [sys.executable, "-m", "venv", "venv"], run.Skip, run.FETCH_S, cwd=folder)
    run.command("cannot install the packages", [interpreter, "-m", "pip", "install", "-r", "requirements.txt",
                                                ROOT / "lib/sdk/python"],
                run.Skip, run.FETCH_S, cwd=folder)
    run.command("cannot generate the stubs",
                [interpreter, "-m", "grpc_tools.protoc", f"-I{ROOT / 'proto'}", "--python_out=.", "--grpc_python_out=.",
                 "etcdserverpb/rpc.proto", "mvccpb/kv.proto"], AssertionError, run.BUILD_S, cwd=folder)
    return lambda name: [interpreter, str(folder / f"{name}.py")]


def go(folder, work):
    env = run.go_environment(work)
    run.command("cannot edit go.mod", ["go", "mod", "edit", f"-replace=ringpost={ROOT / 'lib/sdk/go'}"], run.Skip, 60,
                cwd=folder, env=env)
    run.command("cannot download the modules", ["go", "mod", "download"], run.Skip, run.FETCH_S, cwd=folder, env=env)
    run.command("the programs do not build", ["go", "build", "-p", "2", "-buildvcs=false", "-o", "bin/", "./..."],
                AssertionError, run.BUILD_S, cwd=folder, env=env)
    return lambda name: [str(folder / "bin" / name)]


def node(folder, work):
    run.npm_install(folder, work)
    return lambda name: ["node", str(folder / f"{name}.js")]


def c(folder, _):
    run.command("libcurl or jansson is not installed", ["pkg-config", "--libs", "libcurl", "jansson"], run.Skip, 60)
    run.command("the programs do not build", ["make"], AssertionError, run.BUILD_S, cwd=folder)
    return lambda name: [str(folder / name)]


LANGUAGES = {"python": python, "go": go, "node": node, "c": c}


def install(language, work):
    folder = work / f"example-{language}"
    # Go would also build the programs that an earlier version of the examples had.
    if language == "go":
        shutil.rmtree(folder, ignore_errors=True)
    # Leave out whatever a reader has installed in the source tree.
    shutil.copytree(ROOT / "docs/examples" / language, folder, dirs_exist_ok=True,
                    ignore=shutil.ignore_patterns("venv", "node_modules", "bin"))
    return LANGUAGES[language](folder, work)


# ---- The test ----


class Examples:
    def __init__(self, cluster, programs, stack):
        self.cluster, self.programs, self.stack = cluster, programs, stack
        self.sent = {language: ["two pizzas"] for language in programs}

    def start(self, language, name, *args, **more):
        p = subprocess.Popen([*self.programs[language](name), *args], **more)
        self.stack.callback(p.wait)
        self.stack.callback(p.kill)
        return p

    def start_worker(self, language):
        return self.start(language, "worker", f"nats://{self.cluster.nodes[0].nats}")

    def start_etcd_program(self, language):
        nodes = self.cluster.nodes if language in ETCD_RESUMES else self.cluster.nodes[:1]
        with pathlib.Path(self.cluster.dir, language).open("w") as out:
            self.start(language, "etcd_queue", ",".join(n.client for n in nodes), language, stdout=out)

    def check_jobs(self, node):
        """Runs a job with each requester."""
        for language in WITH_JOBS & set(self.programs):
            p = self.start(language, "requester", f"nats://{node.nats}", "good morning", stdout=subprocess.PIPE, text=True)
            assert (p.communicate(timeout=WAIT_S)[0].split(), p.returncode) == (["GOOD", "MORNING"], 0), language

    def check_messages(self, node, languages):
        """Sends one more message to each etcd program, and waits until all messages are printed and acknowledged."""
        for language in languages & set(self.programs):
            sent, output = self.sent[language], pathlib.Path(self.cluster.dir, language)
            sent.append(f"message {len(sent)}")
            node.etcdctl("put", f"/q/{language}/producer/key", sent[-1])
            wait_until(f"{language} has printed {sent}", WAIT_S, lambda: set(output.read_text().splitlines()) == set(sent))
        wait_until("every message is acknowledged", WAIT_S, lambda: not any(
            n.stats("ringpost_queue_messages").get("queue_messages") for n in self.cluster.nodes))


def check(examples):
    cluster, languages = examples.cluster, set(examples.programs)
    for language in languages:
        examples.start_etcd_program(language)
    examples.check_messages(cluster.nodes[1], languages)
    for language in WITH_JOBS & languages:
        print(f"the worker in {language}", flush=True)
        worker = examples.start_worker(language)
        examples.check_jobs(cluster.nodes[1])
        worker.terminate()
        assert worker.wait(WAIT_S) == 0, language

    workers = [examples.start_worker(language) for language in WITH_SDK & languages]
    wait_until("the workers are connected", WAIT_S, lambda: len(workers) == sum(
        n.ctl("consumers", "shout").count(" ready ") for n in cluster.nodes))
    for node in cluster.nodes:
        print(f"draining and restarting node {node.index}", flush=True)
        node.ctl("drain")
        assert node.stop() == 0
        node.start()
        cluster.join()
        examples.check_messages(node, ETCD_RESUMES)
        if workers:
            examples.check_jobs(node)
    assert all(w.poll() is None for w in workers)


def main():
    p = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    p.add_argument("binaries")
    p.add_argument("--work", type=pathlib.Path, required=True)
    p.add_argument("--only", nargs="+", choices=LANGUAGES, default=list(LANGUAGES))
    args = p.parse_args()
    need("etcdctl")
    programs = {}
    for language in args.only:
        try:
            programs[language] = install(language, args.work.resolve())
        except run.Skip as e:
            print(f"skipped: {language}: {e}")
    if not programs:
        return 77

    with with_listeners(Cluster(args.binaries, nodes=3, resume_ms=None)) as cluster, contextlib.ExitStack() as stack:
        cluster.join()
        check(Examples(cluster, programs, stack))
    return 0


if __name__ == "__main__":
    sys.exit(main())
