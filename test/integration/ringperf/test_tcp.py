# SPDX-License-Identifier: Apache-2.0
"""The TCP modes between two processes. The checksums of both ends must agree, and the rates are not judged."""
import pytest

from harness.ports import free_port
from integration.ringperf.programs import DEVICES, PATIENT, SHARED, echo_server, report, result, ringperf, server

BRIEF = ["--seconds", 0.5, "--warmup-ms", 0, "--cool-ms", 0, *PATIENT]


def ends(path, folder):
    """Returns the options of the server and of the client."""
    if path == "kernel":
        port = ["--port", free_port(), *SHARED]
        return ["--ipv4", "127.0.0.1", *port], ["--peer", "127.0.0.1", *port]
    device, _, offloads = path.partition("-")
    options = [*SHARED, "--checksum", "hw", "--tso", "on"] if offloads else SHARED
    listener, dialer = (text.format(folder / "sock") for text in DEVICES[device])
    return (["--device", listener, "--ipv4", "10.9.0.1/24", *options],
            ["--device", dialer, "--ipv4", "10.9.0.2/24", "--peer", "10.9.0.1", *options])


@pytest.mark.repetition(keep=["stream-vhost", "rr-kernel", "crr-vhost"])
@pytest.mark.parametrize("path", ["vhost", "kernel",
                                  *(pytest.param(name, marks=pytest.mark.long) for name in ("memif", "vhost-offloads"))])
@pytest.mark.parametrize("mode, loads", [
    ("tcp-stream", [(64, 1), (16384, 1), (16384, 200)]),
    ("tcp-rr", [(64, 1), (5000, 4)]),
    ("tcp-crr", [(64, 4)]),
], ids=["stream", "rr", "crr"])
def test_the_data_arrives_unchanged(tmp_path, path, mode, loads):
    for size, connections in loads:
        listener, dialer = ends(path, tmp_path)
        with server(mode, "--serve", "--sum", *listener):
            value = result(mode, "--sum", "--size", size, "--connections", connections, *dialer, *BRIEF)
        assert value["setting"]["transport"] == ("ktcp" if path == "kernel" else "tcp")
        assert value["rate"]["done"] > 0
        assert value["sums"]["sent"] == value["sums"]["received"] != 16 * "0"
        if mode == "tcp-stream":
            assert value["units"]["of"] == "bytes"
            assert value["units"]["per_s"] == pytest.approx(size * value["rate"]["achieved"], abs=2 * size)
        else:
            assert "round trip" in value["latency_us"]["of"]
            assert 0 < value["latency_us"]["raw"]["p50"] <= value["latency_us"]["raw"]["max"]


@pytest.mark.repetition(keep=["tcp-stream-65536-1"])
@pytest.mark.parametrize("mode, size, connections", [("tcp-stream", 65536, 1), ("tcp-stream", 16384, 2000), ("tcp-rr", 40000, 4)])
def test_large_messages_arrive_unchanged_with_tso(tmp_path, mode, size, connections):
    listener, dialer = ends("vhost-offloads", tmp_path)
    with server(mode, "--serve", "--sum", "--connections", connections, *listener):
        value = result(mode, "--sum", "--size", size, "--connections", connections, *dialer, *BRIEF)
    assert value["sums"]["sent"] == value["sums"]["received"] != 16 * "0"
    assert value["ports"][0]["counters"]["tx_tso"] > 0


@pytest.mark.parametrize("path", ["kernel", pytest.param("vhost", marks=pytest.mark.long)])
@pytest.mark.parametrize("mode", ["tcp-stream", "tcp-rr"])
def test_a_message_may_exceed_the_send_buffer(tmp_path, path, mode):
    listener, dialer = ends(path, tmp_path)
    with server(mode, "--serve", "--sum", *listener):
        value = report(mode, "--sum", "--size", "8320k", *dialer, *BRIEF)
    assert value["setting"]["size"] == 8320 * 1024
    assert value["sums"]["sent"] == value["sums"]["received"] != 16 * "0"


@pytest.mark.parametrize("change", [lambda data: data[:-1] + bytes([data[-1] ^ 1]), lambda data: data[1024:] + data[:1024]],
                         ids=["bit", "order"])
def test_the_checksum_finds_a_changed_reply(enter, change):
    port = enter(echo_server(change=change))
    value = report("tcp-rr", "--sum", "--size", 2048, "--peer", "127.0.0.1", "--port", port, *SHARED, *BRIEF)
    assert not value["good"]
    assert value["rate"]["wrong"] > 0


def test_a_stream_needs_the_servers_checksum_only_with_sum(tmp_path):
    listener, dialer = ends("kernel", tmp_path)
    with server("tcp-stream", "--serve", *listener):
        assert result("tcp-stream", *dialer, *BRIEF)["rate"]["done"] > 0
        assert "give --sum to the server too" in ringperf("tcp-stream", "--sum", *dialer, *BRIEF, status=1).stderr


@pytest.mark.long
def test_a_stream_has_more_connections_than_the_server_has_mbufs(tmp_path):
    listener, dialer = ends("memif", tmp_path)
    with server("tcp-stream", "--serve", "--sum", "--connections", 10000, *listener):
        value = result("tcp-stream", "--sum", "--connections", 10000, *dialer, *BRIEF)
    assert value["sums"]["sent"] == value["sums"]["received"]
