#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs both ends of tools/qualify-nic in a private network namespace.

usage: qualify_nic.py BINARIES vhost|slow_host|bad_switch|verdicts [OPTION...]

The options go to the tool, for example `--seconds 5 --idle poll` for a report to publish.
"""
import collections
import os
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
import types
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import need, skip

TOOL = str(Path(__file__).resolve().parents[3] / "tools/qualify-nic")
INSIDE = "RP_QUALIFY_INSIDE"
VHOST = ("net_vhost0,iface={}/port.sock", "net_virtio_user0,path={}/port.sock")


def sh(script):
    subprocess.run(["bash", "-ec", script], check=True, stdout=subprocess.DEVNULL)


def qualify(devices, *options):
    """Returns the exit status, and maps each check and host of the report to the result and its details."""
    with tempfile.TemporaryDirectory() as work:
        ends = [subprocess.Popen(
            [TOOL, role, "127.0.0.1", "--device", devices[i].format(work), "--ipv4", f"10.79.0.{i + 1}/24",
             "--programs", sys.argv[1], "--output", f"{work}/{i}.md", "--hugepages", "off", "--idle", "adaptive",
             "--queues", "2", "--seconds", "0.2", *options, *sys.argv[3:]], stdout=subprocess.DEVNULL if i else None)
            for i, role in enumerate(("--listen", "--connect"))]
        statuses = [end.wait() for end in ends]
        reports = [Path(work, f"{i}.md").read_text(encoding="utf-8") for i in range(2)]
        print(reports[0])
        assert statuses[0] == statuses[1] and reports[0] == reports[1], reports[1]
        assert not re.search(rf"10\.79\.0|127\.0\.0|(\w\w:){{5}}\w\w|{work}|/tmp/", reports[0]), "the report has private data"
    rows = re.findall(r"^\| (.+) \| (.+) \| (passed|failed|not supported) \| (.*) \|$", reports[0], re.M)
    return statuses[0], {(check, host): (result, details) for check, host, result, details in rows}


def having(rows, result):
    return {check for check, verdict in rows.items() if verdict[0] == result}


def vhost():
    status, rows = qualify(VHOST)
    assert status == 0 and not having(rows, "failed")
    assert {("RSS", "A"), ("RSS", "B")} <= having(rows, "not supported")
    assert having(rows, "passed") >= {
        ("link", "both"), ("VLAN 100", "both"), ("queue", "both"), ("TCP", "from A"), ("TCP", "from B"), ("frames", "both"),
        *((check, host) for check in ("transmit checksum", "receive checksum", "LRO", "TSO", "reset") for host in "AB")}


def slow_host():
    """Each server needs longer to start than a measurement takes, as on an emulated CPU."""
    apps = Path(sys.argv[1]).resolve()
    with tempfile.TemporaryDirectory() as programs:
        for name in "ringpostd", "ringpostctl":
            Path(programs, name).symlink_to(apps / name)
        Path(programs, "ringperf").write_text(f"""#!/bin/sh
            case "$*" in *--serve*|macswap*) sleep 2; esac
            exec {apps}/ringperf/ringperf "$@"\n""", encoding="utf-8")
        Path(programs, "ringperf").chmod(0o755)
        status, rows = qualify(VHOST, "--programs", programs, "--only", "queue,tcp,frames")
    assert status == 0 and len(having(rows, "passed")) == 5


def bad_switch():
    """A bridge first passes everything, then drops jumbo frames and tagged frames, and then damages TCP checksums."""
    need("nft", "ethtool")
    sh("""ip link add switch up type bridge
          for n in a b; do
              ip link add nic$n mtu 9000 type veth peer name port$n mtu 9000
              ip link set nic$n addrgenmode none arp off up; ip link set port$n master switch up
              ethtool -K port$n tx off
          done""")
    devices = ("net_pcap0,iface=nica", "net_pcap0,iface=nicb")
    status, rows = qualify(devices, "--only", "offloads,mtu,vlan")
    assert status == 0 and having(rows, "passed") == {("link", "both"), ("MTU 9000", "both"), ("VLAN 100", "both")}
    assert len(having(rows, "not supported")) == 8

    sh("""ip link set portb mtu 1500
          nft 'add table netdev t; add chain netdev t c { type filter hook ingress device porta priority 0; }'
          nft add rule netdev t c vlan id 100 drop""")
    status, rows = qualify(devices, "--only", "mtu,vlan,reset", "--timeout", "30")
    assert status == 1 and having(rows, "failed") == {("MTU 9000", "both"), ("VLAN 100", "both")}
    assert ("reset", "B") in having(rows, "passed")

    sh("nft add rule netdev t c ip protocol tcp @nh,288,16 set 1")
    status, rows = qualify(devices, "--timeout", "30")
    assert status == 1 and list(rows) == [("link", "both")]
    assert re.search(r"host B: .* of which [1-9]\d* had a wrong checksum", rows["link", "both"][1])


def verdicts():
    """Gives the verdicts the counters of faults that no virtual device has."""
    tool = runpy.run_path(TOOL)

    def counters(**changes):
        return collections.defaultdict(int, {"port_tx_bytes": 1000, "port_rx_bytes": 1000, "tcp_tx_bytes": 1000,
                                             "port_tx_packets": 10, "port_rx_packets": 10, "port_tx_tso": 2,
                                             "port_rx_packets.0": 5, "port_rx_packets.1": 5, **changes})

    judges = {"path": lambda c: tool["judge_path"](c, c, 1000), "checksum": lambda c: tool["judge_tx_checksum"](c, c),
              "tso": tool["judge_tso"], "rss": lambda c: tool["judge_rss"](c, 2),
              "jumbo": lambda c: tool["judge_jumbo"](c, 9000, 9000, 1500)}
    for judge, name, value in (
            ("path", "link_downs", 1), ("path", "stream_fallback_sent_bytes", 1), ("path", "port_tx_bytes", 999),
            ("path", "port_rx_bytes", 999), ("path", "port_tx_refused_drops", 1), ("path", "tcp_rtx_bytes", 900),
            ("checksum", "net_csum_sw_tx", 10), ("tso", "port_tx_tso", 0), ("tso", "port_tx_gso", 2),
            ("rss", "port_rx_packets.1", 0), ("rss", "tcp_redirected_out", 1), ("jumbo", "port_tx_packets", 1450)):
        judges[judge](counters())
        try:
            judges[judge](counters(**{name: value}))
        except tool["Failure"]:
            continue
        raise AssertionError(f"the verdict {judge} accepts {name} = {value}")
    assert tool["judge_rx_checksum"](counters(net_csum_sw_rx=10))[0] == "not supported"
    for broken, failed in (({"tso"}, [3]), ({"lro"}, [2]), ({"tso", "lro"}, [2, 3]), ({"checksum"}, [0, 1, 2, 3])):
        def try_offloads(_, broken=broken, **disabled):
            tool["require"](broken <= disabled.keys(), "fault")
            return [("passed", "")] * 4

        nic = types.SimpleNamespace(offloads=[{}], try_offloads=try_offloads)
        results = tool["Qualification"].isolate_fault(nic, 0, "fault")
        assert [i for i, (result, _) in enumerate(results) if result == "failed"] == failed, (broken, results)
        assert broken <= nic.offloads[0].keys()
    assert tool["redact"]("0000:03:00.0 at 10.0.0.1, fd00::1 and 02:00:00:00:00:AA: path=/home/me/x.sock") == \
        "0000:03:00.0 at <address>, <address> and <mac>: path=<path>"


def main():
    if sys.argv[2] != "verdicts" and INSIDE not in os.environ:
        need("ip", "unshare")
        if os.geteuid() != 0 or subprocess.run(["unshare", "-n", "true"], capture_output=True, check=False).returncode:
            skip("the test needs root and network namespaces")
        os.environ[INSIDE] = "1"
        os.environ.pop("MALLOC_PERTURB_", None)
        os.execv(shutil.which("unshare"), ["unshare", "-n", sys.executable, *sys.argv])
    if INSIDE in os.environ:
        sh("ip link set lo up")
    {s.__name__: s for s in (vhost, slow_host, bad_switch, verdicts)}[sys.argv[2]]()
    print("passed")


main()
