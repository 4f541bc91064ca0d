# SPDX-License-Identifier: Apache-2.0
"""Tests that ringpostd accepts every option of version 0.3, and names the retired options in warnings."""
import pathlib
import re

import pytest
import yaml

from harness import build
from harness.common import run
from harness.standalone import Ringpostd

pytestmark = pytest.mark.core

LINES = pathlib.Path(__file__).with_name("version_0_3.txt").read_text().splitlines()
OPTIONS = dict(line.split("=", 1) for line in LINES if not line.startswith("#"))
RETIRED = {"ports[0].ttl", "links.ack_delay_us", "tcp.routes[0].ack_profile", "tcp.pmtu_blackhole",
           "repl.tombstone_max_s", "repl.max_skew_s"}


def as_yaml(options):
    top = {}
    for path, value in options.items():
        *parents, name = path.split(".")
        mapping = top
        for parent in parents:
            mapping = mapping.setdefault(parent[:-2], [{}])[0] if parent.endswith("[]") else mapping.setdefault(parent, {})
        mapping[name] = value
    return yaml.safe_dump(top)


def as_flags(options, index):
    return [f"--{re.sub('[._]', '-', path.replace('[]', index))}={value}" for path, value in options.items()]


def retired_in(log):
    return set(re.findall(r"(\S+): this option is retired", log))


@pytest.mark.parametrize("form", ["file", "flags", "indexed flags"])
def test_every_option_is_accepted(form, tmp_path):
    assert len(OPTIONS) == 191
    (tmp_path / "config.yml").write_text(as_yaml(OPTIONS) if form == "file" else "")
    flags = [] if form == "file" else as_flags(OPTIONS, "-0" if form == "indexed flags" else "")
    result = run(build.built("test/integration/conf/conf_tool"), *flags, cwd=tmp_path)
    assert retired_in(result.stderr) == RETIRED


def test_the_variables_of_etcd_only_cause_warnings(tmp_path):
    variables = [f"ETCD_{name.upper()}" for name in OPTIONS if "." not in name]
    result = run("env", *(f"{name}=true" for name in variables), build.program("ringpostd"), "--dump-config", cwd=tmp_path)
    assert re.findall(r"warning: (ETCD_\w+): ignored", result.stderr) == variables


def test_a_node_starts_with_retired_options(tmp_path):
    config = tmp_path / "config.yml"
    config.write_text("repl: {max_skew_s: 5, tombstone_s: 100000, tombstone_max_s: 200000}\nforce_new_cluster: true\n")
    with Ringpostd("--config", config, "--tcp-pmtu-blackhole", "--links-ack-delay-us", "500") as node:
        node.etcdctl("put", "key", "value")
        assert retired_in(node.log_text()) == {path for path in RETIRED if "[" not in path}
        assert "force_new_cluster: ignored" in node.log_text()


@pytest.mark.parametrize("name", ["inbox:" + "1" * 32, "ch:a.b.c"])
def test_a_policy_that_names_an_unusable_queue_only_causes_warnings(name, tmp_path):
    config = tmp_path / "config.yml"
    config.write_text(yaml.safe_dump({"queues": {"policies": [{"match": "*", "dead_letter": name, "reply_to": name}]}}))
    result = run(build.program("ringpostd"), "--config", config, "--dump-config")
    assert re.findall(r"warning: \S+\.(\w+): ignored", result.stderr) == ["dead_letter", "reply_to"]
    assert name not in result.stdout
