# SPDX-License-Identifier: Apache-2.0
"""Runs the README's Python example without root and without Go. test_tutorials.py follows the whole README."""
import os
import re
import subprocess

import pytest

from clients.programs import DOWNLOADS, functions_python
from harness import guides
from harness.cluster import Cluster
from harness.common import run
from harness.nats_wire import with_listeners
from harness.ports import free_port
from harness.secure_cluster import PASSWORD, SecureCluster

pytestmark = [pytest.mark.core, *DOWNLOADS]

README = "../README.md"


@pytest.fixture
def env(sandbox, tmp_path):
    """The environment of a reader who has saved the two files and installed the SDK."""
    for name in "worker.py", "caller.py":
        (tmp_path / name).write_text(guides.block(README, f"# {name}\n"))
    variables = {name: value for name, value in os.environ.items() if not name.startswith("RINGPOST_")}
    return variables | {"PATH": f"{os.path.dirname(functions_python())}:{os.environ['PATH']}"}


def follow_example(folder, env):
    with subprocess.Popen(["bash"], stdin=subprocess.PIPE, text=True, cwd=folder, env=env) as shell:
        try:
            guides.follow(shell, folder, f"```console\n{guides.block(README, '$ python caller.py')}```")
        finally:
            guides.execute(shell, folder, "kill $!; wait")


def test_plain_node(env, start, tmp_path):
    node, = start(with_listeners(Cluster(nodes=1))).nodes
    follow_example(tmp_path, env | {"RINGPOST_SERVERS": node.nats})


def test_tls_and_login_from_the_environment(env, start, tmp_path):
    cluster = start(with_listeners(SecureCluster(nodes=1)))
    env |= {"RINGPOST_SERVERS": f"tls://{cluster.nodes[0].nats}", "RINGPOST_CACERT": str(cluster.ca), "RINGPOST_USER": "root"}
    follow_example(tmp_path, env | {"RINGPOST_PASSWORD": PASSWORD})
    refused = run("python", "caller.py", cwd=tmp_path, env=env | {"RINGPOST_PASSWORD": "wrong"}, status=1)
    assert re.search("authoriz|UNAUTHENTICATED", refused.stderr, re.I)


def test_arguments_override_the_environment(env, start, tmp_path):
    cluster = start(with_listeners(SecureCluster(nodes=1)))
    worker = tmp_path / "worker.py"
    arguments = f"'tls://{cluster.nodes[0].nats}', ca='{cluster.ca}', user='root', password='{PASSWORD}', "
    worker.write_text(worker.read_text().replace("App(", f"App({arguments}"))
    follow_example(tmp_path, env | {"RINGPOST_SERVERS": f"127.0.0.1:{free_port()}", "RINGPOST_CACERT": os.devnull,
                                    "RINGPOST_USER": "nobody", "RINGPOST_PASSWORD": "wrong", "RINGPOST_TOKEN": "wrong"})
