# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of ringpostctl that submit jobs and tasks, and the workers that run them."""
import pathlib
import subprocess

from harness import build
from harness.common import WAIT_S, wait_until


class Shell:
    """Starts ringpostctl in the cluster's folder. A worker runs the data of each job as a shell script."""

    def __init__(self, cluster):
        self.cluster, self.folder = cluster, pathlib.Path(cluster.dir)
        self.options = ["--endpoints", ",".join(n.client for n in cluster.nodes)]

    def start(self, *words, **more):
        return subprocess.Popen([build.program("ringpostctl"), *self.options, *words], cwd=self.folder,
                                **{"stdout": subprocess.PIPE, "stdin": subprocess.DEVNULL, **more})

    def work(self, queue, *words, **more):
        p = self.start("work", queue, *words, **more)
        wait_until(f"{queue} has a worker", lambda: self.consumers(queue))
        return p

    def consumers(self, queue):
        return [x for n in self.cluster.running()
                for x in n.ctl_json("consumers", queue, "-x")["consumers"] if x["state"] == "ready"]

    def run(self, *words, **more):
        return self.ctl("run", *words, **more)

    def ctl(self, *words, data=b"", status=0):
        """Returns standard output after a success, and standard error after a failure."""
        p = self.start(*words, stdin=subprocess.PIPE, stderr=subprocess.PIPE)
        output, errors = p.communicate(data, timeout=WAIT_S)
        assert p.returncode == status, (words, p.returncode, errors)
        return errors.decode() if status else output

    def hold(self, queue, name):
        """Starts a job that prints "begin", waits for release(name), and prints "end"."""
        p = self.start("run", queue, "-t", "5m", f"echo begin; until [ -e {name} ]; do sleep 0.05; done; echo end")
        assert p.stdout.readline() == b"begin\n"
        return p

    def release(self, name, *jobs):
        (self.folder / name).touch()
        for p in jobs:
            assert (p.stdout.read(), p.wait(WAIT_S)) == (b"end\n", 0)


def wait_for_exit(pid):
    stat = pathlib.Path(f"/proc/{int(pid)}/stat")
    wait_until(f"process {int(pid)} has exited", lambda: not stat.exists() or ") Z " in stat.read_text())
