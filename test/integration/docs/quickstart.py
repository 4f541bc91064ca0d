#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that tools/quickstart works twice in a row and next to another instance, and that --stop cleans up.

usage: quickstart.py SOURCE BUILD
"""
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import free_port, need

source, build = map(pathlib.Path, sys.argv[1:3])
script = source / "tools/quickstart"


class Quickstart:
    def __init__(self, folder, port_a, port_b):
        self.here = pathlib.Path(folder) / "quickstart"
        # With meson's MALLOC_PERTURB_, a shard would touch all its preallocated tables: over a gigabyte.
        os.environ.pop("MALLOC_PERTURB_", None)
        self.env = dict(os.environ, RP_STATE_DIR=str(folder), RP_PORT_A=str(port_a),
                        RP_PORT_B=str(port_b), RP_PORT_NATS=str(free_port(2)))

    def run(self, *args, status=0):
        r = subprocess.run([script, *args], env=self.env, capture_output=True, text=True, timeout=240,
                           check=False)
        assert r.returncode == status, f"{args}: status {r.returncode}\n{r.stdout}{r.stderr}"
        return r.stdout + r.stderr

    def play(self, *args):
        out = self.run("--build", build, "--no-install", "--no-hugepages", *args)
        rows = [line for line in out.splitlines() if line.endswith("ok")]
        assert len(rows) == 16 and "WRONG" not in out, out
        return out

    def started(self):
        return [line.split() for line in (self.here / "started").read_text().splitlines()]

    def left(self, started):
        """Returns the processes, sockets and runtime folders that still exist."""
        base = os.environ.get("RUNTIME_DIRECTORY") or (
            "/var/run" if os.geteuid() == 0 else os.environ.get("XDG_RUNTIME_DIR", "/tmp"))
        left = [f"process {entry}" for entry in started if running(*entry[:2])]
        left += [str(p) for p in self.here.rglob("*") if p.is_socket() or "port.sock" in p.name]
        for node in "ab":
            uuid = (self.here / node / "node").read_text().strip()
            runtime = pathlib.Path(base) / "dpdk" / f"ringpost-{uuid}"
            left += [str(runtime)] if runtime.exists() else []
        return left


def running(pid, start):
    try:
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()
    except OSError:
        return False
    return fields[0] != "Z" and fields[19] == start


def main():
    need("etcdctl", "bash", "awk", "flock")
    root = tempfile.mkdtemp(prefix="ringpost-quickstart-")
    with socket.socket() as busy:
        # The script moves on to the port after the busy one, so the test reserves both.
        taken = free_port(2)
        busy.bind(("127.0.0.1", taken))
        busy.listen()
        one = Quickstart(os.path.join(root, "one"), taken, free_port())
        two = Quickstart(os.path.join(root, "two"), free_port(), free_port())
        try:
            out = one.play("--port", "memif")
            assert f"(127.0.0.1:{taken})" not in out, "a port that is in use was taken"
            first = one.started()
            assert len(first) == 7 and all(running(*e[:2]) for e in first), first
            pip_log = (one.here / "pip.log").read_text()
            assert "both use the Python SDK" in out or "No matching distribution" in pip_log, out + pip_log
            two.env.update(PIP_NO_INDEX="1", PIP_FIND_LINKS="")
            assert "ringpostctl replaces the missing Python SDK" in two.play("--port=vhost")
            assert all(running(*e[:2]) for e in first), "the second instance stopped processes of the first"
            one.play()
            assert not any(running(*e[:2]) for e in first), "the second run did not stop the processes of the first run"
            second = one.started()
            # A killed node cannot remove its files, so --stop must.
            os.kill(int(two.started()[0][0]), signal.SIGKILL)
            others = two.started()
            for q, started in ((one, second), (two, others)):
                q.run("--stop")
                assert not q.left(started), q.left(started)
                q.run("--stop")
            assert "unknown argument" in one.run("--no-such", status=1)
        finally:
            for q in (one, two):
                subprocess.run([script, "--stop"], env=q.env, capture_output=True, check=False)
            shutil.rmtree(root)
    print("quickstart passed and left nothing behind")


main()
