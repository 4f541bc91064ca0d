# SPDX-License-Identifier: Apache-2.0
"""Runs both ends of tools/qualify-nic, and checks its verdicts. With `pytest -rP`, the tests show their reports."""
import collections
import re
import runpy
import subprocess
import types

import pytest

from harness import build, model_nic
from harness.common import need
from harness.namespaces import sh
from harness.wiring import add_switch, cable, play_host

TOOL = build.ROOT / "tools/qualify-nic"
VHOST = ("net_vhost0,iface={}/port.sock", "net_virtio_user0,path={}/port.sock")


@pytest.fixture
def qualify(netns, tmp_path):
    """qualify() returns the exit status, and maps each check and host of the report to the result and its details."""
    def run_both_ends(devices, *options, launchers=((), ()), length=24):
        ends = [subprocess.Popen(
            [*launchers[i], TOOL, role, "127.0.0.1", "--device", devices[i].format(tmp_path),
             "--ipv4", f"10.79.0.{i + 1}/{length}",
             "--programs", build.folder() / "app", "--output", tmp_path / f"{i}.md", "--hugepages", "off",
             "--idle", "adaptive", "--queues", "2", "--seconds", "0.2", *options], stdout=subprocess.DEVNULL)
            for i, role in enumerate(("--listen", "--connect"))]
        status, other_status = (end.wait() for end in ends)
        report, other_report = ((tmp_path / f"{i}.md").read_text() for i in range(2))
        print(report)
        assert (status, report) == (other_status, other_report)
        assert not re.search(rf"10\.79\.0|127\.0\.0|(\w\w:){{5}}\w\w|{tmp_path}|/tmp/", report), "the report has private data"
        rows = re.findall(r"^\| (.+) \| (.+) \| (passed|failed|not supported) \| (.*) \|$", report, re.M)
        return status, {(check, host): (result, details) for check, host, result, details in rows}
    return run_both_ends


def having(rows, result):
    return {check for check, verdict in rows.items() if verdict[0] == result}


@pytest.mark.long
@pytest.mark.timeout(900)
def test_vhost(qualify, tmp_path):
    status, rows = qualify(VHOST)
    assert status == 0 and not having(rows, "failed")
    assert {("RSS", "A"), ("RSS", "B")} <= having(rows, "not supported")
    assert having(rows, "passed") >= {
        ("link", "both"), ("VLAN 100", "both"), ("queue", "both"), ("TCP", "from A"), ("TCP", "from B"), ("frames", "both"),
        ("jobs", "both"), ("line rate", "from A"), ("line rate", "from B"),
        *((check, host) for check in ("transmit checksum", "receive checksum", "LRO", "TSO", "reset") for host in "AB")}
    assert "| 200 | 10 % |" in (tmp_path / "0.md").read_text()


@pytest.mark.long
def test_slow_host(qualify, tmp_path):
    """Each server needs longer to start than a measurement takes, as on an emulated CPU."""
    for name in "ringpostd", "ringpostctl":
        (tmp_path / name).symlink_to(build.program(name))
    (tmp_path / "ringperf").write_text(f"""#!/bin/sh
        case "$*" in *--serve*|macswap*) sleep 2; esac
        exec {build.program("ringperf")} "$@"\n""")
    (tmp_path / "ringperf").chmod(0o755)
    status, rows = qualify(VHOST, "--programs", tmp_path, "--only", "queue,jobs,tcp,frames")
    assert status == 0 and len(having(rows, "passed")) == 6


@pytest.mark.long
@pytest.mark.timeout(900)
def test_bad_switch(qualify):
    """A bridge first passes everything, then drops jumbo frames and tagged frames, and then damages TCP checksums."""
    need("nft", "ethtool")
    add_switch()
    for nic in ("nica", "nicb"):
        cable(nic, options="mtu 9000")
        sh(f"ethtool -K to-{nic} tx off")
    devices = ("net_pcap0,iface=nica", "net_pcap0,iface=nicb")
    status, rows = qualify(devices, "--only", "offloads,mtu,vlan")
    assert status == 0 and having(rows, "passed") == {
        (check, "both") for check in ("link", "payload under loss", "MTU 9000", "VLAN 100")}
    assert len(having(rows, "not supported")) == 8

    sh("""ip link set to-nicb mtu 1500
          nft 'add table netdev t; add chain netdev t c { type filter hook ingress device to-nica priority 0; }'
          nft add rule netdev t c vlan id 100 drop""")
    status, rows = qualify(devices, "--only", "mtu,vlan,reset", "--timeout", "30")
    assert status == 1 and having(rows, "failed") == {("MTU 9000", "both"), ("VLAN 100", "both")}
    assert ("reset", "B") in having(rows, "passed")

    sh("nft add rule netdev t c ip protocol tcp @nh,288,16 set 1")
    status, rows = qualify(devices, "--timeout", "30")
    assert status == 1 and list(rows) == [("link", "both")]
    assert re.search(r"host B: .* of which [1-9]\d* had a wrong checksum", rows["link", "both"][1])


def test_nic_that_damages_the_payload(qualify, tmp_path):
    """Both NICs use TSO. The driver of host A sends stale bytes with a correct checksum, as gve does."""
    add_switch()
    cable("nic0")
    cable("nic1")
    driver_file = tmp_path / "net_gve.yaml"
    driver_file.write_text((build.ROOT / "drivers-config/net_gve.yaml").read_text().replace("  tso: false", "  tso: true"))
    status, rows = qualify([model_nic.port(i, "net_gve")["device"] for i in range(2)],
                           "--only", "offloads", "--mtu", "1460", "--driver-config", driver_file,
                           launchers=(model_nic.launcher(stale_tso_payload=1), model_nic.launcher()))
    assert status == 1 and having(rows, "failed") == {("TSO", "A")}
    report = (tmp_path / "0.md").read_text()
    assert "host A: `checksum: hw, tso: off," in report and "host B: `checksum: hw, tso: auto," in report


@pytest.mark.long
def test_through_a_gateway(qualify):
    """The nodes and ringperf have /32 addresses, and the kernel routes between them."""
    for i in (1, 2):
        cable(f"nic{i}", f"router{i}")
        play_host(f"router{i}", "10.79.0.9/32")
        sh(f"""ip route add 10.79.0.{i} dev router{i}
               echo 0 >/proc/sys/net/ipv4/conf/nic{i}/forwarding
               echo 1 >/proc/sys/net/ipv4/conf/router{i}/forwarding""")
    status, rows = qualify([f"net_af_packet0,iface=nic{i}" for i in (1, 2)], "--gateway", "10.79.0.9",
                           "--only", "tcp,frames", length=32)
    assert status == 0 and having(rows, "passed") == {("link", "both"), ("TCP", "from A"), ("TCP", "from B")}


@pytest.fixture
def tool():
    return types.SimpleNamespace(**runpy.run_path(str(TOOL)))


def counters(**changes):
    """Returns the counters of a sound transfer, with some changes."""
    return collections.defaultdict(int, {"port_tx_bytes": 1000, "port_rx_bytes": 1000, "tcp_tx_bytes": 1000,
                                         "port_tx_packets": 10, "port_rx_packets": 10, "port_tx_tso": 2,
                                         "port_rx_packets.0": 5, "port_rx_packets.1": 5, **changes})


def test_verdicts(tool):
    """Gives the verdicts the counters of faults that no virtual device has."""
    for judge, faults in (
            (lambda c: tool.judge_path(c, c, 1000), {"link_downs": 1, "stream_fallback_sent_bytes": 1, "port_tx_bytes": 999,
                                                     "port_rx_bytes": 999, "port_tx_refused_drops": 1, "tcp_rtx_bytes": 900}),
            (lambda c: tool.judge_tx_checksum(c, c), {"net_csum_sw_tx": 10}),
            (tool.judge_tso, {"port_tx_tso": 0, "port_tx_gso": 2}),
            (lambda c: tool.judge_rss(c, 2), {"port_rx_packets.1": 0, "tcp_redirected_out": 1}),
            (lambda c: tool.judge_jumbo(c, 9000, 9000, 1500), {"port_tx_packets": 1450})):
        judge(counters())
        for name, value in faults.items():
            with pytest.raises(tool.Failure):
                judge(counters(**{name: value}))
    assert tool.judge_rx_checksum(counters(net_csum_sw_rx=10))[0] == "not supported"


@pytest.mark.parametrize("broken, failed", [({"tso"}, [3]), ({"lro"}, [2]), ({"tso", "lro"}, [2, 3]),
                                            ({"checksum"}, [0, 1, 2, 3])])
def test_faulty_offload_is_isolated(tool, broken, failed):
    def try_offloads(_, **disabled):
        tool.require(broken <= disabled.keys(), "fault")
        return [("passed", "")] * 4

    nic = types.SimpleNamespace(try_offloads=try_offloads)
    results = tool.Qualification.isolate_fault(nic, 0, "fault")
    assert [i for i, (result, _) in enumerate(results) if result == "failed"] == failed
    assert all(tool.passed_offloads(results)[name] in ("off", "sw") for name in broken)


def test_report_is_redacted(tool):
    text = "0000:03:00.0 at 10.0.0.1, fd00::1 and 02:00:00:00:00:AA: path=/home/me/x.sock"
    assert tool.redact(text) == "0000:03:00.0 at <address>, <address> and <mac>: path=<path>"
