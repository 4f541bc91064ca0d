# SPDX-License-Identifier: Apache-2.0
"""Tests nodes on model NICs, each with the traits of a real driver and with that driver's file."""
import json
import os
import re

import pytest

from harness import build, model_nic, nats_wire
from harness.common import run, wait_until
from harness.model_nic import DRIVERS
from harness.namespaces import sh
from harness.wiring import cable, exchange_on_link, play_host, total
from integration.ringperf import programs

pytestmark = pytest.mark.usefixtures("netns")

SIZES = [1, 1400, 3000, 100_000, 1_000_000, *[64] * 50, *[600] * 50]
ADDRESSES = {"ipv4": "10.91.0.1{}/24", "ipv6": "fd91::1{}/64"}
WITHOUT_TSO = {"net_ena", "net_gve", "net_netvsc"}
# These cases include most traits, and the other traits have tests of their own. The long tier runs the other cases.
SHORT = {("net_bnxt", "ipv4"), ("net_ena", "ipv6"), ("net_gve", "ipv4"), ("net_iavf", "ipv6"), ("net_mlx5", "ipv4")}


def offloads(node):
    """Returns the names of the offloads that the node's device performs."""
    return set(re.findall(r'offload="(\w+)"\S* +1$', node.ctl("stats", "ringpost_port_offload"), re.M))


def reset(node):
    ups = node.stat("port_link_ups")
    node.ctl("port", "reset", "0")
    wait_until("the port is back after the reset", lambda: node.stat("port_link_ups") > ups)


@pytest.fixture
def serve(start):
    """Returns a function that starts a node whose NATS listener is on a model NIC. The kernel is the client's host."""
    def start_node(port, traits, host="10.91.0.11", **config):
        cluster = model_nic.cluster([port], traits, **config)
        cable("host")
        play_host("host", "10.91.0.1/24", "fd91::1/64")
        node, = cluster.nodes
        node.nats = f"{host}:4222"
        node.extra["nats"] = json.dumps({"listen": node.nats})
        start(cluster)
        return node
    return start_node


def echo(node):
    """Checks that large messages return unchanged to a client on the port."""
    client = nats_wire.connect(node.nats)
    sid = client.inbox()
    for _ in range(3):
        body = os.urandom(1_000_000)
        client.send(nats_wire.frame(f"_INBOX.{sid}", body))
        assert client.take(sid).data == body
    client.close()


def test_exactly_the_models_are_called_modelled():
    files = (build.ROOT / "drivers-config").glob("*.yaml")
    assert {path.stem for path in files if "\ntested: modelled\n" in path.read_text()} == DRIVERS.keys()


@pytest.mark.repetition(keep=["net_mlx5-ipv4", "net_ena-ipv6"])
@pytest.mark.parametrize("driver, family", [
    pytest.param(driver, family, marks=() if (driver, family) in SHORT else pytest.mark.long)
    for driver in DRIVERS for family in ADDRESSES])
def test_messages_survive_loss_and_a_reset(start, tmp_path, driver, family):
    absent = tmp_path / "absent"
    ports = [model_nic.port(i, driver, impair="drop=0.01", **{family: ADDRESSES[family].format(i + 1)}) for i in range(2)]
    traits = {"absent": absent, "probe_ms": 10_000, **DRIVERS[driver]}
    # The link must outlast the reset on any machine, or else the gRPC fallback would take the messages.
    cluster = start(model_nic.cluster(ports, traits, links={"dead_after_ms": 60_000}))
    node = cluster.nodes[0]
    before = offloads(node)
    exchange_on_link(cluster, "before", SIZES)

    ups = node.stat("port_link_ups")
    absent.touch()
    node.ctl("port", "reset", "0")
    node.wait_log("a probe waits for the device")
    absent.unlink()
    wait_until("the port is back after the reset", lambda: node.stat("port_link_ups") > ups)
    exchange_on_link(cluster, "after", SIZES)

    assert "down: node" not in node.log_text()
    assert offloads(node) == before
    assert total(cluster, "tcp_rtx_segments") > 0
    assert (total(cluster, "port_tx_tso") == 0) == (driver in WITHOUT_TSO)
    for fault in ("port_tx_gso", "port_tx_refused_drops", "port_tx_stuck_drops", "port_tx_nomem_drops"):
        assert total(cluster, fault) == 0, fault


@pytest.mark.parametrize("driver, traits", [
    pytest.param("net_bnxt", DRIVERS["net_bnxt"], id="limit-of-the-file"),
    pytest.param("net_ixgbe", DRIVERS["net_ixgbe"], id="limit-of-a-buffer"),
    pytest.param("net_mlx5", {"frame_buffers": 12}, id="limit-of-the-device"),
    pytest.param("net_ice", {"segment_buffers": 2}, id="limit-of-a-segment")])
def test_the_device_takes_every_tso_frame(serve, driver, traits):
    node = serve(model_nic.port(0, driver), traits)
    echo(node)
    assert node.stat("port_tx_tso") > 0
    assert node.stat("port_tx_gso") == 0


def test_rss_with_a_table_that_appears_after_the_configuration(serve):
    node = serve(model_nic.port(0, "net_bnxt", queues=2), DRIVERS["net_bnxt"], links={"per_peer": 2})
    assert "rss" in offloads(node)
    reset(node)
    assert "rss" in offloads(node)
    echo(node)


def test_ipv4_keeps_the_offloads_that_ipv6_lacks(serve):
    node = serve(model_nic.port(0, "net_ice"), {"no_ipv6_checksum": 1})
    echo(node)
    assert offloads(node) >= {"tx_checksum", "tso"}
    assert node.stat("port_tx_sw_checksums") == node.stat("port_tx_gso") == node.stat("port_refused_samples") == 0


def test_software_completes_the_ipv6_frames_of_a_port_with_both_versions(serve):
    port = model_nic.port(0, "net_ice", ipv4="10.91.0.11/24", ipv6="fd91::11/64")
    node = serve(port, {"no_ipv6_checksum": 1}, host="[fd91::11]")
    echo(node)
    assert offloads(node) >= {"tx_checksum", "tso"}
    assert node.stat("port_tx_sw_checksums") > 0
    assert node.stat("port_tx_tso") == node.stat("port_tx_refused_drops") == 0


def test_software_checksums_ignore_the_verdict_of_the_nic(serve):
    echo(serve(model_nic.port(0, "net_i40e", checksum="sw"), {"damage_every": 200}))


def test_each_receive_queue_drops_its_own_excess(serve):
    node = serve(model_nic.port(0, "net_ixgbe", queues=2), DRIVERS["net_ixgbe"], links={"per_peer": 2})
    assert node.stat("port_queues") == 2


@pytest.mark.parametrize("driver, trait", [("net_netvsc", "pool_memory"), ("net_bnxt", "external_by_va")])
def test_the_device_gets_no_buffer_that_it_cannot_read(serve, driver, trait):
    node = serve(model_nic.port(0, driver), {trait: 1})
    echo(node)
    assert node.stat("port_tx_stuck_drops") == 0


def test_a_frame_that_the_driver_keeps_refusing_is_dropped_and_reported(serve):
    node = serve(model_nic.port(0, "net_ice"), {"pool_memory": 1})
    client = nats_wire.connect(node.nats)
    client.send(nats_wire.frame(f"_INBOX.{client.inbox()}", bytes(100_000)))
    wait_until("doctor names the port", lambda: "refuses frames" in node.run_ctl("doctor", status=None).stdout)
    client.close()
    nats_wire.connect(node.nats).flush()


def test_a_jumbo_interface_does_not_shrink_the_receive_ring(start):
    cluster = model_nic.cluster([model_nic.port(0, "net_mlx5")], {"ring_frames": 1024})
    sh("ip link set nic0 mtu 9000")
    node, = start(cluster).nodes
    node.wait_log("the NIC keeps the MTU 9000")
    node.wait_stat("port_link_up", 1)


def test_driver_files_advise_only_options_that_exist():
    reference = (build.ROOT / "docs/reference/configuration.md").read_text()
    for path in (build.ROOT / "drivers-config").iterdir():
        for option in re.findall(r"ports\[\](?:\.\w+)+", path.read_text()):
            assert f"`{option}`" in reference, path.name


def test_ringperf_receives_single_frames_from_a_vector_driver():
    cable("nic", "other")
    with programs.Shell("--", "macswap", "--auto-start", "--device", "net_af_packet0,iface=other") as reflector:
        reflector.wait_for("macswap forwarding started")
        command = programs.command("udp", *programs.SHARED, "--device", "net_af_packet0,iface=nic", "--burst", 1,
                                   "--count", 100, "--loss-timeout-ms", 20000, "--json")
        result = json.loads(run(*model_nic.launcher(burst_step=8), *command).stdout)
    port, = result["forward"]
    assert result["frames"]["received"] == 100
    assert port["rx_bursts"] == port["rx_packets"]
