# SPDX-License-Identifier: Apache-2.0
"""Follows docs/how-to/upgrade.md under load: three members and an edge node, with DPDK links and the default settings."""
import glob
import urllib.request

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS
from harness import build, http_proxy, namespaces
from harness.common import WAIT_S, wait_until
from harness.members import SmallCluster
from harness.wiring import add_switch, cable
from integration.upgrade import next_release
from integration.upgrade.traffic import BODY_BYTES, Traffic

pytestmark = [pytest.mark.long, *DOWNLOADS]

# These options undo what the harness sets to make other tests faster.
DEFAULTS = {"election_timeout": 1000, "heartbeat_interval": 100, "health": {}, "shards": {}, "dpdk": {"hugepages": "off"}}
HELM_DEFAULTS = {"stop": {"grace_ms": 60000}}
USE_NEXT_SETTING = ("queue", "set", "disk-shared", "next_setting=1")


class WiredCluster(SmallCluster):
    def __init__(self, **config):
        super().__init__(3, **DEFAULTS, **config)
        self.resume_ms = None
        self.permanent = list(self.nodes)
        self.edge = self.create(edge=True)
        self.edge.extra["initial_advertise_peer_urls"] = self.edge.peer_url
        add_switch()
        for n in self.nodes:
            cable(f"nic{n.index}")
            n.extra["ports"] = [{"device": f"net_af_packet0,iface=nic{n.index}", "ipv4": f"10.78.0.{n.index + 1}/24"}]

    def initial_cluster(self):
        return ",".join(f"{n.name}={n.peer_url}" for n in self.permanent)

    def stop_all(self):
        """Stops the edge node first, which needs a leader to leave."""
        self.nodes.reverse()
        return super().stop_all()


@pytest.fixture
def releases(sandbox):
    """The daemons of this release and of the next one."""
    return build.program("ringpostd"), str(next_release.programs() / "ringpostd")


@pytest.fixture
def config():
    return {}


@pytest.fixture
def traffic(releases, config, enter, start):
    """The clients of a running cluster. The test leaves the host's network when all programs are built."""
    drivers, http_program = {name: prepare() for name, prepare in DRIVERS.items()}, http_proxy.program()
    namespaces.enter_new_network()
    if glob.glob("/usr/lib/*/dpdk/pmds-*") and namespaces.enter_new_mounts():
        namespaces.sh(namespaces.only_drivers("net_af_packet"))
    return enter(Traffic(enter, start(WiredCluster(**config)), drivers, http_program))


def restart_as_operator(node):
    node.run_ctl("drain")
    node.run_ctl("safe-to-stop")
    assert node.stop() == 0
    node.start()
    wait_until(f"{node.name} serves clients", node.ready)


def restart_as_kubernetes(node):
    assert node.stop() == 0
    node.start()
    wait_until(f"{node.name} is ready", lambda: urllib.request.urlopen(f"http://{node.client}/readyz", timeout=WAIT_S))


def install(traffic, node, program, restart):
    print(f"{node.name} restarts with {program}")
    node.program = program
    with traffic.no_puts_at(node):
        restart(node)


def check_traffic_on_links(traffic):
    """Checks that all clients work, and that each node sends their data through its port and none through gRPC."""
    def is_on_links():
        before = [n.stats() for n in nodes]
        traffic.wait_progress()
        growths = [{name: value - old.get(name, 0) for name, value in n.stats().items()} for n, old in zip(nodes, before)]
        return all(min(g["stream_link_sent_bytes"], g["port_tx_bytes"], g["port_rx_bytes"]) >= BODY_BYTES
                   and g["stream_fallback_sent_bytes"] == 0 for g in growths)

    nodes = traffic.cluster.nodes
    traffic.cluster.join()
    wait_until("the links carry all traffic", lambda: traffic.failures() or is_on_links())
    assert not traffic.failures(), traffic.failures()
    assert [n.stat("stream_violations") for n in nodes] == [0] * len(nodes)


def check_next_release_is_held_back(node):
    refusal = node.run_ctl(*USE_NEXT_SETTING, status=1).stderr
    assert "next_setting" in refusal and "upgrade finish" in refusal
    assert not any(next_release.used(n) for n in node.cluster.nodes)


def finish_upgrade(traffic):
    nodes = traffic.cluster.nodes
    nodes[0].run_ctl("upgrade", "finish")
    nodes[0].run_ctl(*USE_NEXT_SETTING)
    wait_until("the nodes use all that is new",
               lambda: set().union(*map(next_release.used, nodes)) == {"frame", "command", "record"})
    check_traffic_on_links(traffic)


def test_forward_back_and_forward(releases, traffic):
    old, new = releases
    nodes = traffic.cluster.nodes
    check_traffic_on_links(traffic)
    for program in (new, old, new):
        for node in nodes:
            install(traffic, node, program, restart_as_operator)
            check_traffic_on_links(traffic)
            upgraded = [n for n in nodes if n.program == new]
            if upgraded:
                check_next_release_is_held_back(upgraded[-1])
            if 0 < len(upgraded) < len(nodes):
                refusal = upgraded[-1].run_ctl("upgrade", "finish", status=1).stderr
                assert all(n.name in refusal for n in nodes if n not in upgraded)
    finish_upgrade(traffic)
    traffic.finish()


@pytest.mark.parametrize("restart, config", [(restart_as_operator, {}), (restart_as_kubernetes, HELM_DEFAULTS)],
                         ids=["operator", "kubernetes"])
def test_without_pauses(releases, traffic, restart):
    """A script turns to the next node at once, when the previous one may still lack its links and its copies."""
    old, new = releases
    for program in (new, old, new):
        for node in reversed(traffic.cluster.nodes):
            install(traffic, node, program, restart)
        check_traffic_on_links(traffic)
    finish_upgrade(traffic)
    traffic.finish()
