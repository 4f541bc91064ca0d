# SPDX-License-Identifier: Apache-2.0
"""Tests Raft, TLS, logins, shards, DPDK ports and an edge node in one cluster. nic/test_all_parts.py adds a PCI NIC."""
import shutil
import subprocess

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS, Worker
from harness import guides, http_proxy
from harness.appliances import PASSWORD, USER, Appliances, Host, create_network
from integration.appliance.shop import PortClients, Shop

pytestmark = DOWNLOADS


@pytest.fixture
def driver(sandbox):
    """The test leaves the host's network when the SDK is installed."""
    command = DRIVERS["python"]()
    create_network()
    return command


@pytest.mark.repetition(keep=["by_address"])
@pytest.mark.parametrize("by_name", [False, True], ids=["by_address", "by_name"])
def test_faults(enter, start, tmp_path, by_name):
    python, go, http = DRIVERS["python"](), DRIVERS["go"](), http_proxy.program()
    create_network()
    cluster = start(Appliances(tmp_path, by_name))
    victim = cluster.members[0]
    Shop(cluster, python).survive_faults(victim, enter(PortClients(cluster, [python, go], http, victim)))


@pytest.mark.long
def test_running_cluster_gets_its_ports(driver, start, tmp_path):
    """The nodes get their ports under load, and give them back."""
    cluster = Appliances(tmp_path, ports=None)
    shop = Shop(start(cluster), driver)
    shop.restart_in_turn(Host.add_port_by_hand)
    shop.check_ports_carry(cluster.members[0])
    shop.restart_in_turn(lambda host: host.options.pop("ports"))
    cluster.wait_healthy()


@pytest.mark.long
def test_check_on_the_operators_path(start, tmp_path):
    """The page's cluster has no edge node. A shell function replaces ssh."""
    create_network()
    cluster = start(Appliances(tmp_path))
    assert cluster.edge.stop() == 0
    shell = subprocess.Popen(["bash"], stdin=subprocess.PIPE, text=True, cwd=tmp_path)
    guides.run(shell, tmp_path, f"""PATH={cluster.release}/app/ringpostctl:$PATH hosts='host1 host2 host3'
        . ringpost-cluster/env
        ssh() {{ env -i PATH="$PATH" ETCDCTL_ENDPOINTS=unix:$PWD/${{1#root@}}/admin.sock "${{@:2}}"; }}""")
    cluster.wait("the edge node has left", lambda: all(host.stats()["link_bundles_up"] == 2 for host in cluster.members))
    cluster.wait("no stream uses the fallback", lambda: not any(host.stats()["stream_on_fallback"] for host in cluster.members))
    guides.follow(shell, tmp_path, guides.section("paths/operator.md", "### Check that the ports", "### Move the clients"))
    cluster.wait_copies()
    *others, dispatcher = sorted((host.stats() for host in cluster.members), key=lambda stats: stats["port_tx_bytes"])
    assert dispatcher["port_tx_bytes"] > 2000000
    assert all(stats["port_rx_bytes"] > 1000000 for stats in others)


@pytest.mark.long
def test_ports_on_the_operators_path(driver, enter, start, tmp_path):
    """Shell functions replace ssh and scp, and the test restarts the nodes. The operator has changed each configuration."""
    cluster = Appliances(tmp_path, by_name=True, ports=None)
    for host in cluster.members:
        host.files = shutil.copytree(host.files, tmp_path / host.name / "etc")
        (tmp_path / host.name / "admin.sock").symlink_to(host.home / "admin.sock")
        own = (host.files / "ringpost.yml").read_text().replace("\nnats:\n", "\nnats:\n  connections: 777  # ours\n")
        (host.files / "ringpost.yml").write_text(own)
    start(cluster)
    shell = subprocess.Popen(["bash"], stdin=subprocess.PIPE, text=True, cwd=tmp_path)
    guides.run(shell, tmp_path, f"PATH={cluster.release}/app/ringpostctl:$PATH" + r"""
        hosts=$(ls ringpost-cluster/members)
        . ringpost-cluster/env
        scp() { cp $(sed 's,root@,,; s,:/etc/ringpost,/etc,; s,:,/,' <<<"$*"); }
        ssh() { echo "${@:2}" | sed 's,/etc/ringpost,etc,; s,-g ringpost,,' |
                env -i -C ${1#root@} PATH="$PATH" ETCDCTL_ENDPOINTS=unix:$PWD/${1#root@}/admin.sock sh; }""")
    step = guides.section("paths/operator.md", "## 8. ", "Restart one node at a time")
    guides.follow(shell, tmp_path, step.replace("0000:00:10.0", cluster.edge.device))
    cluster.edge.add_port_by_hand()
    for host in cluster.hosts:
        host.restart()
    cluster.wait_healthy()
    for host in cluster.members:
        assert "connections: 777  # ours" in host.configuration() and host.stats()["port_rx_bytes"] > 0
    assert "certificate_address" not in cluster.ctl("doctor", status=None)
    for host in cluster.members * 2:
        worker = Worker(driver, f"tls://{host.port_address}:4222", "shop-jobs", user=USER, password=PASSWORD, ca=cluster.ca)
        enter(worker).wait("ready")
    guides.follow(shell, tmp_path, guides.section("paths/operator.md", "### Check that the clients", "## Where to go next"))
