# SPDX-License-Identifier: Apache-2.0
"""Tests `ringpostctl capture` on the link between two nodes.

tshark must find both directions of the TCP stream and no malformed packet. The test also covers filters, limits, a
stalled reader and a killed reader. A capture must neither leak buffers nor delay messages.
"""
import os
import pathlib
import signal
import subprocess
import time

import pytest

from harness.cluster import EXIT_MESSAGES_LOST, Cluster
from harness.common import WAIT_S, need, run, wait_until
from harness.queue_client import Client, Consumer


def capture(node, *args, **options):
    return subprocess.Popen(node.ctl_command("capture", *args), stderr=subprocess.PIPE, **options)


def begin_capture(node, name, *args):
    """Returns the process and its file once the file has a header, which is written as the capture starts."""
    file = os.path.join(node.dir, f"{name}.pcapng")
    process = capture(node, "-w", file, *args)
    wait_until("the capture starts", lambda: os.path.getsize(file))
    return process, file


def end_capture(process):
    """Returns the capture's summary."""
    process.send_signal(signal.SIGINT)
    said = process.communicate(timeout=WAIT_S)[1].decode()
    assert process.returncode == 0, said
    return said


def tshark(file, *args):
    return run("tshark", "-n", "-r", file, *args).stdout.splitlines()


def fields(file, *names):
    args = [x for n in names for x in ("-e", n)]
    return [tuple(line.split("\t")) for line in tshark(file, "-T", "fields", *args)]


def tap_free(node):
    """Returns the number of free blocks in the capture's pool, and the size of the pool."""
    out = {}
    for line in node.ctl("stats", "ringpost_pool").splitlines():
        if 'pool="tap"' in line:
            out[line.split("{")[0]] = int(line.rsplit(" ", 1)[1])
    return out["ringpost_pool_free"], out["ringpost_pool_size"]


def is_full(node):
    """Returns true if the shard cannot get a block. The remaining free blocks are in the control thread's cache."""
    free, size = tap_free(node)
    return free <= size // 8 * 3 // 2


def nothing_lost(*nodes):
    for n in nodes:
        wait_until(f"all capture blocks are free: {tap_free(n)}", lambda: tap_free(n)[0] == tap_free(n)[1])


class Traffic:
    """Sends messages from node a to a consumer on node b."""

    def __init__(self, a, b):
        self.client, self.sent = Client(a), 0
        self.consumer = Consumer("jobs", ";prefetch=10000").start(b)
        a.wait_dispatcher("jobs")

    def send(self, count, size=4000):
        for _ in range(count):
            self.sent += 1
            self.client.put(f"/q/jobs/producer/{self.sent}", f"hello {self.sent} " + "." * size)
            self.consumer.take()

    def fill_tap(self, node):
        """Sends until the capture of a stalled reader is full, and then some more."""
        wait_until("the capture's pool is empty", lambda: self.send(12, 60000) or is_full(node))
        self.send(12, 60000)


def both_ways(a, b, traffic):
    """An unfiltered capture, ended by SIGINT, has both directions and no malformed packet."""
    p, file = begin_capture(a, "all")
    traffic.send(10)
    time.sleep(1.2)  # the counts are written once a second
    said = end_capture(p)
    assert "packets captured, 0 dropped" in said
    packets = fields(file, "frame.len", "frame.cap_len", "frame.packet_flags_direction", "tcp.stream",
                     "ip.src", "ipv6.src", "frame.interface_name", "frame.time_epoch")
    assert int(said.split()[0]) == len(packets) > 20, said
    streams = [x for x in packets if x[3] != ""]
    ways = {x[2] for x in streams}
    assert len(ways) == 2, f"one direction only: {ways}"
    sources = {x[2]: {y[4] + y[5] for y in streams if y[2] == x[2]} for x in streams}
    assert all(len(s) == 1 for s in sources.values()) and len(set.union(*sources.values())) == 2, sources
    assert max(int(x[1]) for x in packets) <= 256 < max(int(x[0]) for x in packets)
    assert len({x[6] for x in packets}) == 1 and "" not in {x[6] for x in packets}, packets[0]
    assert abs(float(packets[-1][7]) - time.time()) < 300, packets[-1]
    assert [x[7] for x in packets] == sorted(x[7] for x in packets)
    assert tshark(file, "-Y", "_ws.malformed or tcp.analysis.ack_lost_segment or tcp.analysis.lost_segment") == []
    info = run("capinfos", file).stdout
    assert "pcapng" in info and "nanoseconds" in info and "ringpostd" in info, info
    # With a large snaplen, the file contains the complete payload.
    p, whole = begin_capture(b, "whole", "--snaplen", "9216")
    traffic.send(3)
    wait_until("the message is in the file", lambda: f"hello {traffic.sent} ".encode() in pathlib.Path(whole).read_bytes())
    end_capture(p)
    assert tshark(whole, "-Y", "_ws.malformed or tcp.analysis.lost_segment") == []
    nothing_lost(a, b)


def filters(a, traffic):
    show = a.ctl("show", "tcp").splitlines()[1].split()
    local, peer = show[0], show[1]
    p, file = begin_capture(a, "some", "--peer", peer, "--packets", "8", "--port", "0")
    traffic.send(8)
    assert p.wait(timeout=WAIT_S) == 0
    packets = fields(file, "tcp.port", "frame.packet_flags_direction")
    assert len(packets) == 8 and len({x[1] for x in packets}) == 2, packets
    ports = {local.rsplit(":", 1)[1], peer.rsplit(":", 1)[1]}
    assert all(set(x[0].split(",")) == ports for x in packets), (packets, ports)
    # No packet matches this peer, so the file is empty.
    p, file = begin_capture(a, "none", "--peer", "192.0.2.9", "--seconds", "1.5")
    traffic.send(2)
    assert p.wait(timeout=WAIT_S) == 0 and fields(file, "frame.number") == []
    for args, text in ((["--port", "7"], "no such port"), (["--peer", "somewhere"], "not an endpoint"),
                       (["--snaplen", "70000"], "snaplen must be 9216")):
        assert text in a.run_ctl("capture", "-w", os.devnull, *args, status=1).stderr
    for args in (["--packets", "x"], ["--seconds", "-1"], ["--what", "1"], ["-w"]):
        a.run_ctl("capture", *args, status=2)
    nothing_lost(a)


def slow_reader(a, traffic):
    """A stalled reader loses captured packets, and messages still flow."""
    p = capture(a, "-w", "-", "--snaplen", "9216", stdout=subprocess.PIPE)
    head = os.read(p.stdout.fileno(), 64)
    assert head[:4] == b"\x0a\x0d\x0d\x0a", head
    traffic.fill_tap(a)
    assert "another capture" in a.run_ctl("capture", "-w", os.devnull, status=1).stderr
    # After the reader is killed, the blocks return to the pool and a new capture is accepted.
    p.kill()
    p.communicate()
    nothing_lost(a)
    p, file = begin_capture(a, "after", "--packets", "5")
    traffic.send(5)
    assert p.wait(timeout=WAIT_S) == 0 and len(fields(file, "frame.number")) == 5
    nothing_lost(a)


def dropped_are_counted(a, traffic):
    """The file's statistics count the dropped packets."""
    file = os.path.join(a.dir, "dropped.pcapng")
    with open(file, "wb") as f:
        p = capture(a, "-w", "-", "--snaplen", "9216", stdout=subprocess.PIPE)
        f.write(os.read(p.stdout.fileno(), 64))
        traffic.fill_tap(a)
        # The reader resumes, and receives the buffered packets and then the statistics.
        os.set_blocking(p.stdout.fileno(), False)
        quiet = time.monotonic()
        while time.monotonic() - quiet < 2.5:
            part = p.stdout.read()
            if part:
                f.write(part)
                quiet = time.monotonic() if len(part) > 4096 else quiet
            time.sleep(0.05)
        p.send_signal(signal.SIGTERM)
        said = p.communicate(timeout=WAIT_S)
        f.write(said[0])
    dropped = int(said[1].split()[3])
    assert dropped > 0, said
    assert tshark(file, "-Y", "_ws.malformed") == []
    assert last_ifdrop(file) == dropped
    nothing_lost(a)


def last_ifdrop(file):
    """Returns isb_ifdrop of the last Interface Statistics Block. tshark does not print that field."""
    with open(file, "rb") as f:
        data = f.read()
    at, value = 0, None
    while at + 12 <= len(data):
        kind = int.from_bytes(data[at:at + 4], "little")
        length = int.from_bytes(data[at + 4:at + 8], "little")
        o = at + 20
        while kind == 5 and o + 4 <= at + length - 4:
            code = int.from_bytes(data[o:o + 2], "little")
            n = int.from_bytes(data[o + 2:o + 4], "little")
            if code == 5:
                value = int.from_bytes(data[o + 4:o + 4 + n], "little")
            o += 4 + (n + 3 & ~3)
        at += length
    assert at == len(data), "the file does not end with a whole block"
    return value


def node_stops(node, reasons):
    p, file = begin_capture(node, "stopped")
    # The test leaves messages unconsumed, and the stop reports those that it cannot transfer.
    assert node.stop() in (0, EXIT_MESSAGES_LOST), node.log_text()[-2000:]
    said = p.communicate(timeout=WAIT_S)[1].decode()
    assert "UNAVAILABLE" in said and any(r in said for r in reasons) and p.returncode == 1, (p.returncode, said)
    assert tshark(file, "-Y", "_ws.malformed") == []


@pytest.mark.parametrize("ipv6", [False, pytest.param(True, marks=pytest.mark.long)], ids=["ipv4", "ipv6"])
def test_capture(start, ipv6):
    need("tshark", "capinfos")
    a, b = start(Cluster(port="memif", ipv6=ipv6, in_memory=True)).nodes
    traffic = Traffic(a, b)
    both_ways(a, b, traffic)
    filters(a, traffic)
    slow_reader(a, traffic)
    dropped_are_counted(a, traffic)
    # B transfers megabytes of messages as it stops, and does not wait for the reader to catch up.
    node_stops(b, ("server stopped", "closed by peer"))
    node_stops(a, ("server stopped",))
