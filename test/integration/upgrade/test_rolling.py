# SPDX-License-Identifier: Apache-2.0
"""Follows docs/how-to/upgrade.md under load, from the previous release to this one, back, and forward again.

Three secured members and an edge node run with the files of the previous release's `init`, DPDK ports and the default
timeouts. All clients are those of the previous release, until the cluster version has been raised.
"""
import json
import re
import shlex

import pytest

from clients.programs import DOWNLOADS, functions_python
from clients.sdk.drivers import DRIVERS
from harness import build, guides, http_proxy, toolchains
from harness.appliances import Appliances, create_network
from harness.common import write_private
from integration.upgrade import previous_release
from integration.upgrade.traffic import BODY_BYTES, LARGE_BYTES, Traffic

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.xdist_group("previous-release"), *DOWNLOADS]

OLD, NEW = previous_release.VERSION, build.VERSION
CHART_FLAGS = {"stop-grace-ms": 60000}


def commands(begin, end):
    """Returns the words of each command in a section of the guide."""
    blocks = [block for block, _ in guides.steps(guides.section("how-to/upgrade.md", begin, end))]
    assert blocks
    return [shlex.split(command, comments=True) for block in blocks for command in re.split(r"&&\s*|\n", block.strip())]


def follow_as_admin(cluster, begin, end):
    for program, *words in commands(begin, end):
        assert program == "ringpostctl"
        cluster.ctl(*words, cwd=cluster.work)


def install(host, version):
    host.release = previous_release.programs() if version == OLD else build.folder()
    # The previous release needs no login for its metrics, and refuses this option.
    host.flags.pop("metrics-password-file", None)
    if version == NEW:
        host.flags["metrics-password-file"] = host.cluster.folder / "metrics-password"


def upgrade_package(host, version):
    for program, *words in commands("### Upgrade each node", "### Go back"):
        if program == "apt-get":
            install(host, version)
        elif program == "systemctl":
            host.restart_service()
        else:
            assert program == "ringpostctl"
            host.ctl(*words)


def replace_pod(host, version):
    install(host, version)
    host.restart_service()
    host.cluster.wait(f"{host.name} passes its probe", lambda: host.fetch("/readyz"))


def check_ports_carry(traffic):
    """Checks that all clients work, and that each node sends their data through its port and none through gRPC."""
    def is_on_ports():
        for host, grown in cluster.growth(traffic.wait_progress).items():
            assert grown["stream_fallback_sent_bytes"] == 0, host.name
            assert min(grown["stream_link_sent_bytes"], grown["port_tx_bytes"], grown["port_rx_bytes"]) >= BODY_BYTES, host.name
            # Each member has a copy of the large task.
            assert host.is_edge or grown["port_tx_bytes"] + grown["port_rx_bytes"] >= LARGE_BYTES, host.name
        return True

    cluster = traffic.cluster
    cluster.wait_healthy()
    cluster.wait("the ports carry all traffic", lambda: traffic.failures() or is_on_ports())
    assert not traffic.failures(), traffic.failures()
    assert not any(host.stats()["stream_violations"] for host in cluster.hosts)


def wait_versions(cluster, release, cluster_release):
    def are_shown():
        view = json.loads(cluster.ctl("nodes", "-j"))
        assert [node["version"] for node in view["nodes"]] == [release] * len(cluster.hosts)
        return cluster_release.startswith(f"{view['cluster_version']}.")
    cluster.wait(f"all nodes run {release}, at the cluster version of {cluster_release}", are_shown)


@pytest.mark.parametrize("upgrade, flags", [(upgrade_package, {}), (replace_pod, CHART_FLAGS)], ids=["packages", "kubernetes"])
def test_forward_back_and_forward(enter, start, tmp_path, upgrade, flags):
    old_clients = {name: prepare() for name, prepare in previous_release.CLIENTS.items()}
    new_clients = {name: prepare() for name, prepare in DRIVERS.items()}
    new_clients |= {"http": toolchains.go_build(http_proxy.SOURCE), "functions": functions_python()}
    cluster = Appliances(tmp_path, by_name=True, release=previous_release.programs(), ports="by hand")
    for host in cluster.hosts:
        host.flags = dict(flags)
    write_private(cluster.folder / "metrics-password", "a password for Prometheus")
    create_network()
    traffic = enter(Traffic(enter, start(cluster)))
    traffic.start(old_clients)
    check_ports_carry(traffic)
    cluster.wait("the queue `tasks` is on disk", lambda: json.loads(cluster.ctl("copies", "tasks", "-j"))["queues"])

    # A careful operator checks each mix of the releases.
    for host in cluster.hosts:
        upgrade(host, NEW)
        check_ports_carry(traffic)
        if host is not cluster.hosts[-1]:
            with pytest.raises(AssertionError, match=f"runs release {OLD}; upgrade"):
                host.ctl("upgrade", "finish")
    wait_versions(cluster, NEW, cluster_release=OLD)

    # A script turns to the next node at once, when the previous one may still lack its links and its copies.
    for version, hosts in (OLD, cluster.hosts), (NEW, reversed(cluster.hosts)):
        for host in hosts:
            upgrade(host, version)
        check_ports_carry(traffic)
        wait_versions(cluster, version, cluster_release=OLD)

    cluster.release = build.folder()
    follow_as_admin(cluster, "### Finish the upgrade", "### A single node")
    wait_versions(cluster, NEW, cluster_release=NEW)
    traffic.add_clients("new", new_clients)
    check_ports_carry(traffic)
    traffic.finish()
