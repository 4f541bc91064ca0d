# SPDX-License-Identifier: Apache-2.0
"""The help texts, the usage errors and the shell."""
import json
import re

import jsonschema
import pytest

from harness.build import ROOT
from harness.common import need, run, wait_until
from integration.ringperf.programs import CPUS, DEVICES, SHARED, Shell, echo_server, ringperf

USAGE_ERRORS = {
    "tcp_rr": "did you mean tcp-rr?",
    "mac": "use the mode macswap",
    "macs": "did you mean macswap?",
    "--nb-cores=2": "--nb-cores requires a DPDK port",
    "tcp-rr --rtae=5": "did you mean --rate?",
    "-l0-1": "unknown option -l; EAL arguments go before --",
    "--json=1": "--json takes no value",
    "-i --total-num-mbufs=2048": "testpmd's --total-num-mbufs is not available; ringperf has no equivalent",
    "-i --max-pkt-len=9000": "testpmd's --max-pkt-len is not available; use --mtu",
    "--forward-mode=flowgen": "use the mode txonly",
    "-i --colour-of-frames": "--help` lists the options",
    "udp -a --search 1000": "the shell cannot --search",
    "line-rate -i": "the shell cannot run the mode line-rate",
    "line-rate --copies 2": "--copies requires --durability",
    "line-rate --queue a*": "without spaces, slashes and wildcards",
    "job --loss-tolerance 1": "requires --search or --rate",
    "job --rate 1.5G": "expected NUMBER from 0 to 1000000000",
    "job --rate 10kk": "invalid value 10kk",
    "job --size 65M": "expected BYTES from 16 to 67108864",
    "tcp-rr --watchers 5": "--watchers has no effect in the mode tcp-rr",
    "tcp-rr --size 1": "expected BYTES from 16 to 67108864",
    "tcp-rr --size": "requires a value",
    "job --serve --chunks 2": "give them to the requester",
    "job --serve --load 50": "give them to the requester",
    "job --serve --workers 4 --window 2": "one job at a time",
    "job --queues 65": "at most 64 --queues",
    "job --queues 2 --load 50 --workers 4 --service-us 20": "omit --queues",
    "job --serve --endpoint unix:/x": "give it to a requester",
    "job --workers 4": "require --load",
    "job --load 50 --workers 4": "requires --workers and --service-us",
    "job --load 50 --workers 4 --service-us 20 --rate 9": "--load sets the rate",
    "job --load 50,20": "expected PERCENT[,HIGHER] from 0.1 to 99",
    "tcp-rr": "--peer is required",
    "txonly": "a port is required",
    "-l 1-0 -- -i": "-l: invalid value 1-0",
    "--no-huge -- grpc": "takes no EAL arguments",
    "--vdev net_ring0 -- txonly --txpkts 1000,1000": "exceed the MTU",
    "udp --device net_ring0 --txpkts 59": "give at least 60 bytes",
    "udp --device net_ring0 --rxq 2": "--rxq and --txq must be equal",
    "udp --device net_ring0 --rxq 2 --txq 2 --flows 1": "raise --flows",
    "udp --device net_ring0 --nb-cores 2": "--nb-cores exceeds",
    "-l 0 -- udp --device net_ring0 --nb-cores 2 --rxq 2 --txq 2": "list more CPUs with -l",
    "udp --device net_ring0 --portmask=0x2": "--portmask names a port that does not exist",
    "udp --device net_ring0 --eth-peer=1,02:00:00:00:00:01": "--eth-peer names a port",
    "udp --eth-peer=02:00:00:00:00:01": "expected PORT,MAC",
    "udp --impair drop=2": "--impair: invalid",
    "macswap --device net_ring0 --flows 4": "without --tx-first",
    "macswap --device net_ring0 --rate 4": "--rate has no effect",
    "tcp-rr --peer 10.0.0.1 --rxd 512": "--rxd requires a DPDK port",
    "tcp-rr --serve --device net_ring0 --ipv4 10.0.0.1 --rxq 2 --txq 2": "must be 1",
}


def test_each_mode_has_its_own_help():
    assert re.fullmatch(r"ringperf \d+\.\d+\.\d+ \(DPDK .*\)\n", ringperf("--version").stdout)
    names = re.findall(r"^  ([a-z][a-z-]*) +[A-Z]", ringperf("--help").stdout, re.M)
    assert {"io", "txonly", "tcp-stream", "jetstream"} <= set(names)
    for name in names:
        text = ringperf(name, "--help").stdout
        assert f"{name} [OPTION]" in text
        assert ("--watchers" in text) == (name == "etcd-watch")


def test_the_schema_of_the_results_is_valid():
    jsonschema.Draft202012Validator.check_schema(json.loads((ROOT / "docs/reference/schema/ringperf.schema.json").read_text()))


def test_a_wrong_command_line_gets_a_useful_error():
    for words, text in USAGE_ERRORS.items():
        assert text in ringperf(*words.split(), status=2).stderr
    for device, text in (("net_vhost0,iface=/x", "cannot follow --rxd"), ("net_memif0,socket=/x", "the same power of 2")):
        assert text in ringperf("udp", "--device", device, "--rxd", 512, status=2).stderr


@pytest.mark.long
@pytest.mark.all_drivers
def test_each_flag_of_testpmd_is_known():
    need("dpdk-testpmd")
    text = run("dpdk-testpmd", "--no-huge", "--no-pci", "--no-shconf", "-m", 128, "--", "--help", status=None).stdout
    flags = set(re.findall(r"^ +(--[a-z0-9-]+)", text, re.M))
    assert len(flags) > 50
    assert [flag for flag in flags if "unknown option" in ringperf(flag, "--version", status=None).stderr] == []


def test_the_shell_has_the_commands_of_testpmd(enter, tmp_path):
    listener, dialer = (text.format(tmp_path / "sock") for text in DEVICES["memif"])
    commands = tmp_path / "commands"
    commands.write_text("# the other end\nset fwd macswap\nset burst 16\nstart\n")
    echo = enter(Shell("--", "--device", listener, "--cmdline-file", commands, "--stats-period", 1))
    echo.process.stdin.close()
    echo.wait_for("macswap forwarding started")
    client = enter(Shell("-l", CPUS, "-n", 4, "--no-pci", "--vdev", dialer, "--", "-i"))
    # The initial burst is sent only once.
    client.wait_for_link()
    client.type("help", "set fwd io", "show config fwd", "set txpkts 100,28", "start tx_first")
    wait_until("a burst goes round", lambda: max(map(int, re.findall(r"RX-packets: (\d+)", echo.output))) > 32)
    client.type("stop", "set fwd rxonly", "start", "start", "stop", "stop", "show fwd stats all", "show port stats 0",
                "show port xstats all", "show port summary all", "show port info 1", "show config txpkts",
                "clear port stats 0", "clear fwd stats all", "clear port xstats all", "set burst 0",
                "set fwd txonyl", "set rate 10", "set peer 10.0.0.x", "shwo port stat 0", "show stats all",
                "set promisc all on", "port config all rxq 4", "set fwd flowgen", "set promise all on",
                "show config", "sh\tconfig rx\t")
    out = client.quit()
    for text in ("Infos for port 0", "Driver name: net_memif", "Set io packet forwarding mode",
                 "io packet forwarding - ports=1", "RX P=0/Q=0 -> TX P=0/Q=0", "rxonly forwarding started",
                 "Packet forwarding already started", "Packet forwarding not started", "Forward statistics for port 0",
                 "NIC statistics for port 0", "Rx-pps:", "NIC extended statistics for port 0", "ringpost_rx_packets",
                 "Number of available ports: 1", "Invalid port 1", "Segment sizes: 100,28", "Invalid value for burst: 0",
                 "Invalid value for peer: 10.0.0.x", 'did you mean "set fwd txonly"', 'did you mean "show port stats 0"',
                 'did you mean "show fwd stats all"', 'did you mean "show config fwd"', "packets/burst=32", "tcp-crr",
                 'the nearest is "set burst|size', 'address with "set eth-peer', "start ringperf with --rxq",
                 "use the mode txonly"):
        assert text in out
    packets, size = map(int, re.search(r"RX-packets: (\d+) +RX-bytes: (\d+)", out).groups())
    assert size == 128 * packets > 0
    assert "NIC statistics for port 0" in echo.output


def shell(lines, *words, status=0):
    return ringperf(*SHARED, *words, input=lines, status=status).stdout


def test_a_stats_period_has_no_prompt_and_one_final_report():
    words = ["--no-huge", "--vdev", "net_ring0", "--", "--forward-mode=txonly", "--stats-period", 1, "--seconds", 1, "--rate", "0.1k"]
    out = ringperf(*words, *SHARED, input="", status=None).stdout
    assert "ringperf>" not in out and out.count("Forward statistics") == 1 and " of 100/s" in out


def test_the_shell_suggests_commands():
    out = shell("help all\nshow ports\nquit\n")
    assert '"help"' in out
    assert '"show ' in out
    assert "load" not in out


def test_a_command_file_stops_at_its_first_error(tmp_path):
    bad = tmp_path / "bad"
    bad.write_text("set burst 8\nset bursts 9\nset burst 7\n")
    stopped = shell("quit\n", "--cmdline-file", bad, status=1)
    continued = shell("show config rxtx\nquit\n", "--cmdline-file", bad, "--keep-going")
    loaded = shell(f"load {bad}\nshow config rxtx\nquit\n")
    assert all(f"{bad}:2: " in out for out in (stopped, continued, loaded))
    assert "set burst 7" not in stopped
    assert "burst=7" in continued
    assert "burst=8" in loaded


def test_the_shell_starts_a_tcp_mode(enter, tmp_path):
    commands = tmp_path / "commands"
    commands.write_text(f"set peer 127.0.0.1\nset port {enter(echo_server())}\nset rate 500\nset seconds 0.3\n")
    r = ringperf(*SHARED, "--auto-start", "--forward-mode", "tcp-rr", "--cmdline-file", commands, input="\n", status=None)
    out = r.stdout
    assert re.search(r"Latency in us \(round trip\), \d+ samples", out)
    assert "  99.9 " not in out
    # Whether the rate is met depends on the machine. The printed rate is rounded.
    rate, verdict = re.search(r"(\d+)/s of 500/s: (met|NOT MET)", out).groups()
    assert r.returncode == (verdict != "met")
    if verdict == "met":
        assert int(rate) >= 495
    else:
        assert int(rate) <= 495 or "incomplete" in out
