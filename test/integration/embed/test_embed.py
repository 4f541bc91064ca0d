# SPDX-License-Identifier: Apache-2.0
"""Tests the example of docs/how-to/embedding.md, and embed_test.c, which exercises the whole embedding API."""
import os
import subprocess

import grpc
import pytest

from harness import build
from harness.common import WAIT_S, need, run
from harness.ports import free_port

pytestmark = pytest.mark.core


def launch(target, folder, ready, *flags):
    """Starts a program that embeds a node. Returns the process and its address, once a line has begun with `ready`."""
    need("etcdctl")
    os.environ.pop("MALLOC_PERTURB_", None)
    address = f"127.0.0.1:{free_port()}"
    process = subprocess.Popen(
        [build.built(target), f"--listen-client-urls=http://{address}", "--dpdk-hugepages=off", "--dpdk-memory-mib=128", *flags],
        cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert any(line.startswith(ready) for line in process.stdout)
    return process, address


def etcdctl(address, *args, **options):
    return run("etcdctl", "--endpoints", address, f"--command-timeout={WAIT_S}s", *args, **options).stdout


def test_example_consumes_messages(tmp_path):
    process, address = launch("app/embed/embed", tmp_path, "ready on port")
    for i in range(3):
        etcdctl(address, "put", f"/q/jobs/p/job-{i}", "hello")
    output, _ = process.communicate(timeout=WAIT_S)
    assert process.returncode == 0 and "job job-2: hello" in output and "3 so far" in output


# With a port, large messages lie in DPDK's memory.
@pytest.mark.parametrize("ports", ["[]", "[{device: net_null0, ipv4: 10.91.0.1/24}]"], ids=["sockets", "port"])
def test_whole_api_with_a_custom_service(tmp_path, ports):
    (tmp_path / "node.yml").write_text(f"ports: {ports}\n")
    process, address = launch("test/integration/embed/embed_test", tmp_path, "port ",
                              "--config=node.yml", "--readonly-prefix=readonly/", "--name=inside")
    with grpc.insecure_channel(address) as channel:
        echo = channel.unary_unary("/example.Echo/Hello")
        assert echo(b"from a client", timeout=WAIT_S, metadata=[("traceparent", "00-trace-span-01")]) == b"from a client"
    assert etcdctl(address, "get", "--print-value-only", "readonly/here") == "by the program\n"
    etcdctl(address, "put", "readonly/here", "x", status=1)
    output, _ = process.communicate("go on\n", timeout=WAIT_S)
    assert process.returncode == 0 and "passed" in output
    for span in ("/example.Echo/Hello 0 00-trace-span-01", "/etcdserverpb.KV/Range 0 none", "/etcdserverpb.KV/Put 7 none"):
        assert f"span {span}" in output
