# SPDX-License-Identifier: Apache-2.0
"""The modes that handle frames. The device net_ring returns every frame on the queue that sent it, and loses none."""
import os
import re
import socket
import struct
import subprocess
import time

import pytest

from harness.common import WAIT_S, need, skip, wait_until
from integration.ringperf.programs import CPUS, DEVICES, PATIENT, SHARED, Shell, command, report, ringperf

TWO_QUEUES = ["--rxq=2", "--txq=2", "--nb-cores=2"]
NO_LOSS = ["--loss-timeout-ms", 60000]
RSS_KEY = int("6d5a56da255b0ec24167253d43a38fb0d0ca2bcbae7b30b477cb2da38030f20c6a42b73bbeac01fa", 16)


def udp(*words):
    """Runs the mode udp, checks that the figures agree with each other, and returns the result."""
    value = report("udp", *PATIENT, *SHARED, *words)
    frames = value["frames"]
    assert frames["sent"] == frames["received"] + frames["lost"]
    assert frames["received"] == value["latency_us"]["samples"]
    assert not value["good"] or frames["lost"] == frames["unsent"] == 0
    return value


def per_queue(value, counter):
    return [queue[counter] for queue in value["forward"][0]["queues"]]


def toeplitz(data):
    value = 0
    for bit in range(8 * len(data)):
        if data[bit // 8] & 0x80 >> bit % 8:
            value ^= RSS_KEY >> (320 - 32 - bit) & 0xffffffff
    return value


def test_an_overloaded_run_measures_the_frames_that_it_sends():
    """The frames of the warm-up alone would take longer than the whole run."""
    value = udp("--device", "net_ring0", "--rate", 1e9, "--seconds", 0.2, "--loss-timeout-ms", 1000)
    assert value["frames"]["received"] > 0 and value["frames"]["unsent"] > 0 and not value["good"]


def test_a_memif_without_a_link_names_the_socket_of_testpmd(tmp_path):
    r = ringperf("udp", "--device", DEVICES["memif"][1].format(tmp_path / "sock"), "--connect-s", 1, *SHARED, status=1)
    assert "testpmd, add socket-abstract=no" in r.stderr


def test_txonly_sends_the_segments_of_txpkts():
    port, = report("--no-huge", "--vdev=net_ring0", "--", "txonly", "--txpkts", "60,40", "--seconds", 0.2)["forward"]
    assert port["rx_bytes"] == 100 * port["rx_packets"]
    assert port["tx_bytes"] == 100 * port["tx_packets"] > 0


@pytest.mark.repetition(keep=["64-memif", "1514-vhost"])
@pytest.mark.parametrize("device", DEVICES)
@pytest.mark.parametrize("size", [64, 1514])
def test_frames_return_unchanged_through_macswap(tmp_path, device, size):
    listener, dialer = (text.format(tmp_path / "sock") for text in DEVICES[device])
    with Shell("--", "macswap", "--auto-start", "--device", listener) as reflector:
        reflector.wait_for("macswap forwarding started")
        # The frames fit into the rings, so a descheduled process cannot cause a loss.
        value = udp("--device", dialer, "--txpkts", size, "--count", 250, "--sum", *NO_LOSS)
    assert (value["frames"]["received"], value["frames"]["reordered"]) == (250, 0)
    assert value["sums"]["sent"] == value["sums"]["received"] != 16 * "0"


@pytest.mark.parametrize("mode, cpu", [("macswap", 0), ("rxonly", 0), ("txonly", 1)])
def test_the_two_ends_poll_on_different_cpus(mode, cpu):
    def pinned_cpus():
        allowed = [os.sched_getaffinity(int(thread)) for thread in os.listdir(f"/proc/{process.pid}/task")]
        return [cpus for cpus in allowed if len(cpus) == 1]

    if not {0, 1} <= os.sched_getaffinity(0):
        skip("the test needs the CPUs 0 and 1")
    words = command(mode, "--device", "net_ring0", "--hugepages", "off", "--seconds", WAIT_S)
    with subprocess.Popen(words, stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(f"the lcore runs on CPU {cpu}", lambda: pinned_cpus() == [{cpu}])
        finally:
            process.terminate()


def test_udp_counts_exactly_the_lost_and_duplicated_frames():
    value = udp("--device", "net_ring0", *TWO_QUEUES, "--count", 3001, "--rate", 20000, "--impair", "drop=0.1,dup=0.05",
                "--loss-timeout-ms", 100)
    frames, counters = value["frames"], value["ports"][0]["counters"]
    assert frames["sent"] == 3001
    assert per_queue(value, "tx_packets") == [1501, 1500]
    assert frames["lost"] == counters["impair_rx_drops"] > 200
    assert frames["duplicated"] == counters["impair_duplicated"] > 50
    assert frames["reordered"] == frames["foreign"] == 0


def test_udp_waits_for_delayed_and_reordered_frames():
    value = udp("--device", "net_ring0", *TWO_QUEUES, "--count", 1000, "--flows", 2, *NO_LOSS,
                "--impair", "delay_us=200000,reorder=0.1,reorder_us=100000")
    assert value["good"]
    assert 0 < value["frames"]["reordered"] < 200
    assert value["latency_us"]["raw"]["p50"] >= 200000


def test_udp_counts_the_measured_window_and_follows_the_port_mask():
    value = udp("--device", "net_ring0", "--device", "net_ring1", "--device", "net_ring2", "--portmask=0x5", "--rate", 1000,
                "--seconds", 0.2, "--warmup-ms", 100, "--cool-ms", 100, *NO_LOSS)
    assert value["frames"]["received"] == value["frames"]["sent"] == 200
    assert [port["tx_packets"] for port in value["forward"]] == [200, 0, 200]


def test_udp_sends_the_frames_that_the_options_describe(tmp_path):
    capture = tmp_path / "sent.pcap"
    value = udp("--device", f"net_pcap0,tx_pcap={capture}", "--count", 128, "--flows", 64, "--eth-peer=0,02:aa:bb:cc:dd:ee",
                "--tx-ip=10.1.0.250,10.2.0.1", "--tx-udp=7,8", "--vlan", 5, "--txpkts", "64,1454", "--loss-timeout-ms", 1)
    assert (value["frames"]["lost"], value["frames"]["loss_percent"]) == (128, 100)
    data, flows = capture.read_bytes()[24:], []
    assert len(data) == 128 * (16 + 1518)
    for at in range(16, len(data), 16 + 1518):
        ether, ip, ports = data[at:at + 18], data[at + 18:at + 38], data[at + 38:at + 44]
        assert ether.hex() == "02aabbccddee" + value["ports"][0]["mac"].replace(":", "").lower() + "810000050800"
        assert (ip[:4].hex(), ip[9], socket.inet_ntoa(ip[16:])) == ("450005dc", socket.IPPROTO_UDP, "10.2.0.1")
        assert sum(struct.unpack("!10H", ip)) % 0xffff == 0
        assert struct.unpack("!3H", ports) == (7, 8, 1480)
        flows.append(ip[12:] + ports[:4])
    assert socket.inet_ntoa(flows[0][:4]) == "10.1.0.250"
    assert len(set(flows)) == 64
    # A NIC's hash, of the addresses alone or with the ports, must use all of eight queues.
    for length in (8, 12):
        queues = [toeplitz(flow[:length]) % 8 for flow in set(flows)]
        assert min(queues.count(queue) for queue in range(8)) >= 4


def test_udp_corrects_for_a_stall_and_stop_loses_no_frame(enter, freeze):
    shell = enter(Shell("--vdev=net_ring0", "--", "udp", "-i", "--rate", 2000, "--seconds", 3600, "--warmup-ms", 0,
                        "--impair", "delay_us=1000", "--burst", 1, *NO_LOSS))
    shell.type("start")
    shell.wait_for(r" [1-9]\d* received", repeat="show fwd stats all")
    with freeze(shell):
        time.sleep(1)
    shell.type("stop")
    out = shell.quit().split("Telling cores to stop")[1]
    sent, received = map(int, re.search(r"(\d+) sent, (\d+) received, 0 lost \(0 %\), 0 unsent", out).groups())
    corrected, raw = map(float, re.search(r"\n  99 +(\S+) +(\S+)", out).groups())
    assert sent == received >= 1900
    assert corrected > max(300e3, raw)


@pytest.mark.all_drivers
def test_udp_through_testpmd_with_two_queues(enter, tmp_path):
    need("dpdk-testpmd")
    sock, log = tmp_path / "sock", tmp_path / "testpmd.log"
    testpmd = subprocess.Popen(
        ["nice", "stdbuf", "-oL", "dpdk-testpmd", f"--lcores=0@({CPUS}),1@({CPUS})", "--no-huge", "-m", "256", "--no-pci",
         "--no-shconf", "--no-telemetry", f"--vdev=net_vhost0,iface={sock},queues=2", "--", "--forward-mode=macswap",
         "--rxq=2", "--txq=2", "--total-num-mbufs=8192", "--no-mlockall"],
        stdin=subprocess.PIPE, stdout=enter(log.open("w")), stderr=subprocess.STDOUT)
    wait_until("testpmd forwards", lambda: "Press enter to exit" in log.read_text(), 120)
    device = ["--device", f"net_virtio_user0,path={sock}", *TWO_QUEUES, "--rxd=2048", "--txd=2048"]
    # The frames of a run fit into the rings, so a descheduled process cannot cause a loss.
    value = udp(*device, "--eth-peer=0,56:48:4f:53:54:00", "--count", 4000, "--rate", 20000, *NO_LOSS)
    assert (value["frames"]["received"], value["frames"]["reordered"]) == (4000, 0)
    assert per_queue(value, "rx_packets") == [2000, 2000]
    assert value["ports"][0]["rx_descriptors"] == 2048

    shell = enter(Shell("--", "udp", "-i", *device, "--count", 200, *NO_LOSS))
    shell.wait_for_link()
    shell.type("port stop all", "show port summary 0", "start", "port start 0", "set eth-peer 0 02:00:00:00:00:07",
               "show config fwd", "show config rxtx", "start")
    shell.wait_for(" unsent")
    shell.type("set fwd rxonly", "start", "port stop 0", "port stop 1")
    out = shell.quit()
    for text in (" down ", "Not all ports were started", "200 sent, 200 received", "cores=2 - streams=2", "Logical Core 1",
                 "RX P=0/Q=1 -> TX P=0/Q=1 peer=02:00:00:00:00:07", "RX queue number: 2", "RX desc=2048 - TX desc=2048",
                 "Port 0 is forwarding", "Invalid port 1"):
        assert text in out
    testpmd.terminate()
    testpmd.wait()
    assert "RX-packets: 4200 " in log.read_text()
