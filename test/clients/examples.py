#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the programs of docs/examples against a cluster whose nodes are drained and restarted in turn.

    examples.py BINARIES --work FOLDER [--only LANGUAGE...]

Each language is installed in the work folder, with the commands of its README. All languages then run at the same
time. Each producer feeds the worker of the next language, and each job requester uses the job worker of the next
language. Every message must be processed and acknowledged, and every job must return all its chunks in order.

A language whose tools or packages are unavailable is skipped. The exit status is 77 if all are skipped.
"""
import argparse
import concurrent.futures
import pathlib
import shutil
import subprocess
import sys
import threading
import time

import run

sys.path.insert(0, str(run.HERE.parent / "integration"))
from cluster import Cluster, need, wait_until

ROOT = run.HERE.parents[1]
WAIT_S = 90
WORDS = [f"word{i}" for i in range(30)]  # a job worker takes 0.1 s for each word


# ---- Installation. Each function returns a function that maps a program's name to its argv, or raises Skip. ----


def python(folder, _):
    interpreter = str(folder / "venv/bin/python")
    if not (folder / "venv/bin/pip").exists():
        run.command("cannot create a virtualenv", [sys.executable, "-m", "venv", "venv"], run.Skip, run.FETCH_S, cwd=folder)
    run.command("cannot install the packages", [interpreter, "-m", "pip", "install", "-r", "requirements.txt"],
                run.Skip, run.FETCH_S, cwd=folder)
    run.command("cannot generate the stubs",
                [interpreter, "-m", "grpc_tools.protoc", f"-I{ROOT / 'proto'}", "--python_out=.", "--grpc_python_out=.",
                 "etcdserverpb/rpc.proto", "mvccpb/kv.proto"], AssertionError, run.BUILD_S, cwd=folder)
    return lambda name: [interpreter, str(folder / f"{name}.py")]


def go(folder, work):
    env = run.go_environment(work)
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
    # Leave out whatever a reader has installed in the source tree.
    shutil.copytree(ROOT / "docs/examples" / language, folder, dirs_exist_ok=True,
                    ignore=shutil.ignore_patterns("venv", "node_modules", "bin"))
    return LANGUAGES[language](folder, work)


# ---- The test ----


class Traffic:
    """Continuous messages and jobs from the programs of one language to the workers of another."""

    def __init__(self, cluster, name, sender, receiver, pool):
        self.name, self.sender = name, sender
        self.endpoints = ",".join(n.client for n in cluster.nodes)
        self.output = pathlib.Path(cluster.dir, f"{name}.out")
        self.sent, self.jobs, self.streaming = [], 0, False
        self.requester = None
        self.stopping = threading.Event()
        with self.output.open("w") as out:
            self.workers = [subprocess.Popen([*receiver("worker"), self.endpoints, name], stdout=out),
                            subprocess.Popen([*receiver("job_worker"), self.endpoints, f"{name}-jobs"])]
        self.producer = subprocess.Popen([*sender("producer"), self.endpoints, name], stdin=subprocess.PIPE, bufsize=0)
        self.tasks = [pool.submit(self.produce), pool.submit(self.request)]

    def produce(self):
        while not self.stopping.wait(0.1):
            self.sent.append(f"message {len(self.sent)}")
            self.producer.stdin.write(f"{self.sent[-1]}\n".encode())
        self.producer.stdin.close()
        assert self.producer.wait(WAIT_S) == 0, f"{self.name}: the producer failed"

    def request(self):
        while not self.stopping.is_set():
            argv = [*self.sender("job_requester"), self.endpoints, f"{self.name}-jobs", " ".join(WORDS)]
            p = self.requester = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True)  # has its own timeout
            chunks = [p.stdout.readline().strip()]
            self.streaming = True
            chunks += p.stdout.read().split()
            self.streaming = False
            assert (p.wait(), chunks) == (0, [w.upper() for w in WORDS]), \
                f"{self.name}: the requester exited with status {p.returncode} after {chunks}"
            self.jobs += 1

    def processed(self):
        return self.output.read_text().splitlines()

    def wait_for(self, what, condition):
        """Waits for a condition, but fails as soon as a program has failed."""
        def failed():
            return any(t.done() and t.exception() for t in self.tasks) or any(w.poll() is not None for w in self.workers)

        wait_until(f"{self.name}: {what}", WAIT_S, lambda: failed() or condition())
        assert not failed(), (f"{self.name}: worker statuses {[w.poll() for w in self.workers]}, "
                              f"errors {[t.exception() for t in self.tasks if t.done()]}")

    def finish(self):
        self.wait_for("the producer and the requester finish", lambda: all(t.done() for t in self.tasks))
        self.wait_for("every message is processed", lambda: set(self.processed()) == set(self.sent))
        print(f"{self.name}: {len(self.sent)} messages, {len(self.processed()) - len(self.sent)} duplicates, "
              f"{self.jobs} jobs", flush=True)

    def kill(self):
        self.stopping.set()
        for p in filter(None, (self.producer, self.requester, *self.workers)):
            p.kill()
            p.wait()


def wait_for_progress(traffic):
    """Waits until every worker has processed a message that was produced after this call, and a job has completed."""
    marks = [(t, f"message {len(t.sent)}", t.jobs) for t in traffic]
    for t, message, jobs in marks:
        t.wait_for("a new message is processed and a job completes", lambda: message in t.processed() and t.jobs > jobs)


def check_batches(cluster, program):
    """Sends a backlog through the batch programs, which only Go has."""
    lines = [f"batched {i}" for i in range(1000)]
    subprocess.run([*program("batch_producer"), cluster.nodes[0].client, "batches"], input="\n".join(lines), text=True,
                   check=True, timeout=WAIT_S)
    output = pathlib.Path(cluster.dir, "batches.out")
    with output.open("w") as out:
        worker = subprocess.Popen([*program("batch_worker"), cluster.nodes[1].client, "batches"], stdout=out)
    try:
        wait_until("the batches are processed in order", WAIT_S, lambda: output.read_text().splitlines() == lines)
        wait_for_acks(cluster)
    finally:
        worker.kill()
        worker.wait()


def wait_for_acks(cluster):
    def total(name):
        return sum(n.stats(f"ringpost_{name}").get(name, 0) for n in cluster.nodes)

    wait_until("every message is acknowledged", WAIT_S, lambda: total("queue_messages") == 0)


def restart_each_node(cluster, traffic):
    """Restarts all nodes in turn, so that each program loses its node whichever endpoint it has chosen."""
    for n in cluster.nodes:
        wait_for_progress(traffic)
        # Start the drain in the middle of a job, of a different language each time.
        t = traffic[n.index % len(traffic)]
        t.wait_for("a job is streaming", lambda: t.streaming)
        print(f"draining and restarting node {n.index}", flush=True)
        n.ctl("drain")
        status = n.stop()
        assert status == 0, f"node {n.index} exited with status {status}"
        n.start()
        cluster.join()
    wait_for_progress(traffic)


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

    start, names, traffic = time.monotonic(), list(programs), []
    with Cluster(args.binaries, nodes=3, resume_ms=None) as cluster, \
            concurrent.futures.ThreadPoolExecutor(2 * len(names)) as pool:
        cluster.join()
        try:
            for sender, receiver in zip(names, names[1:] + names[:1]):
                traffic.append(Traffic(cluster, f"{sender}-to-{receiver}", programs[sender], programs[receiver], pool))
            restart_each_node(cluster, traffic)
            for t in traffic:
                t.stopping.set()
            for t in traffic:
                t.finish()
            wait_for_acks(cluster)
            if "go" in programs:
                check_batches(cluster, programs["go"])
        finally:
            for t in traffic:
                t.kill()
    print(f"passed in {time.monotonic() - start:.0f} s after installation")
    return 0


if __name__ == "__main__":
    sys.exit(main())
