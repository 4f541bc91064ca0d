# SPDX-License-Identifier: Apache-2.0
"""Runs a job through etcd keys between every requester and every worker of the folder jobs."""
import itertools

import pytest

from clients.programs import DOWNLOADS, HERE, Program, available, c_flags, debian_python
from harness import toolchains
from harness.common import WAIT_S, run
from harness.standalone import Ringpostd

pytestmark = DOWNLOADS


def c(folder):
    run("cc", "-Wall", "-Wextra", "-O1", "-o", folder / "job", HERE / "jobs/job.c", *c_flags())
    return [folder / "job"]


def go(_):
    return [toolchains.go_build(HERE / "jobs", "job.go")]


def node(_):
    return ["env", f"NODE_PATH={toolchains.npm_install(HERE / 'node')}/node_modules", "node", HERE / "jobs/job.js"]


def python(_):
    return debian_python("etcd3", "jobs/job.py")


@pytest.mark.long
def test_every_pair_of_languages(enter, tmp_path):
    programs = available({"c": c, "go": go, "node": node, "python": python}, tmp_path)
    server = enter(Ringpostd("--nats-listen="))
    for requester, worker in itertools.product(programs, repeat=2):
        queue = f"{requester}-{worker}"
        process = enter(Program(*programs[worker], "work", server.client, queue, "1"))
        response = run(*programs[requester], "run", server.client, queue, "hello wide world").stdout
        assert response.splitlines() == ["HELLO", "WIDE", "WORLD"], queue
        assert process.wait(WAIT_S) == 0, queue
    assert server.stop() == 0
