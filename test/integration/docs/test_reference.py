# SPDX-License-Identifier: Apache-2.0
"""Runs the examples of the pages on definitions, quotas, durable queues and the configuration."""
import os
import re
import subprocess

import pytest

from harness import build, guides
from harness.bulk import wait_served
from harness.common import need, run
from harness.members import SmallCluster


def page(path):
    return (build.ROOT / "docs" / path).read_text()


@pytest.fixture
def follow(tmp_path):
    """follow(node, text) runs the commands of a text against a node."""
    def follow_at(node, text):
        env = {name: value for name, value in os.environ.items() if not name.startswith(("ETCDCTL_", "RINGPOSTCTL_"))}
        env |= {"PATH": f"{os.path.dirname(build.program('ringpostctl'))}:{env['PATH']}", "no_proxy": "*",
                "ETCDCTL_ENDPOINTS": node.client, "ETCDCTL_DIAL_TIMEOUT": "30s", "ETCDCTL_COMMAND_TIMEOUT": "30s"}
        assert guides.steps(text)
        with subprocess.Popen(["bash"], stdin=subprocess.PIPE, text=True, cwd=tmp_path, env=env) as shell:
            guides.follow(shell, tmp_path, text)

    need("etcdctl")
    return follow_at


def test_definitions(start, follow):
    node, = start(SmallCluster(1)).nodes
    node.run_ctl("publish", "mail", "hello")
    follow(node, page("reference/definitions.md"))


def test_quotas(start, follow):
    node, = start(SmallCluster(1)).nodes
    follow(node, page("reference/limits.md"))


def test_durable_queues(start, follow):
    use, recovery, survey = re.split(r"\n## Recover |\n### Survey ", page("how-to/durable-queues.md"))
    # The page tries each write once, so a stall of the machine must not look like a failure.
    c = SmallCluster(3, stop={"grace_ms": 0}, election_timeout=3000)
    for n in c.nodes:
        n.extra["links"] = {"listen": n.link_port, "secret_file": c.secret, "dead_after_ms": 10000}
    node = start(c).nodes[0]
    follow(node, use)

    node.run_ctl("queue", "set", "mail", "durability=replicated")
    node.run_ctl("publish", "mail", "hello")
    wait_served(c, ["orders", "mail"])
    c.restart()
    wait_served(c, ["orders"])
    wait_served(c, ["mail"], ("offline",))
    follow(node, recovery)

    # A dispatcher's copy is always complete.
    dispatcher = wait_served(c, ["orders"])
    c.kill(dispatcher)
    follow(dispatcher, survey.replace("/var/lib/ringpost", str(dispatcher.data)))


def test_configuration(tmp_path):
    example = re.search(r"```yaml\n(.*?)```", page("reference/configuration.md"), re.S)[1]
    (tmp_path / "config.yml").write_text(example.replace("/var/lib/ringpost", str(tmp_path / "data")))
    assert "previews*" in run(build.program("ringpostd"), "--dump-config", cwd=tmp_path).stdout
