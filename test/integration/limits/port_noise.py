#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that random bytes sent to the link port over our TCP stack affect only their own connection.

usage: port_noise.py BINARIES [SEED]

Node A has a vhost port to node B, and an af_packet port through which the kernel sends the garbage. A must close
each such connection without disturbing its link or its clients, and without leaking buffers. The test runs in a
private network namespace.
"""
import os
import random
import shutil
import subprocess
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from bad_input import Client, closes, noise
from cluster import Cluster, need, skip, wait_until

INSIDE = "RP_PORT_NOISE_INSIDE"
ADDRESS = "10.78.0.1"


def enter():
    """Executes this script again in a new network namespace."""
    need("etcdctl", "ip", "ethtool", "unshare")
    if os.geteuid() != 0:
        skip("namespaces and af_packet need root")
    if subprocess.run(["unshare", "-n", "true"], capture_output=True, check=False).returncode != 0:
        skip("no network namespaces here")
    os.environ[INSIDE] = "1"
    os.execv(shutil.which("unshare"), ["unshare", "-n", sys.executable, *sys.argv])


def run(*args):
    subprocess.run(args, check=True, capture_output=True)


def veth():
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "kernel", "type", "veth", "peer", "name", "dpdk")
    run("ethtool", "-K", "kernel", "tx", "off")
    run("ip", "addr", "add", "10.78.0.9/24", "dev", "kernel")
    for name in ("kernel", "dpdk"):
        run("ip", "link", "set", name, "up")


def cluster(binaries):
    c = Cluster(binaries, nodes=2)
    sock = os.path.join(c.dir, "port.sock")
    c.nodes[0].extra["ports"] = (f"[{{device: 'net_vhost0,iface={sock}', ipv4: 10.77.0.1/24}}, "
                                 f"{{device: 'net_af_packet0,iface=dpdk', ipv4: {ADDRESS}/24}}]")
    c.nodes[1].extra["ports"] = f"[{{device: 'net_virtio_user0,path={sock}', ipv4: 10.77.0.2/24}}]"
    return c


# The buffers that may stay in use: a virtual port's transmit ring and a few preallocated headers. A leak of one buffer
# per connection would exceed this number.
HELD = 256 + 16


def messages(a, b, ended, done, failures):
    """Sends and acks messages from A to B until `ended` is set, and records each message in `done`."""
    w = b.watch("/q/noise/consumer/12345678-1234-1234-1234-123456789abc")
    try:
        wait_until("A knows the dispatcher", 60,
                   lambda: a.etcdctl("get", "--print-value-only", "/q/noise").stdout.strip())
        for i in range(100000):
            if ended.is_set():
                return
            a.etcdctl("put", f"/q/noise/producer/m{i}", f"value-{i}")
            assert b.etcdctl("del", w.wait(f"value-{i}", 60)).stdout.strip() == "1"
            done.append(i)
    except Exception as e:  # noqa: BLE001 - reported bymain()
        failures.append(e)


def main():
    if INSIDE not in os.environ:
        enter()
    veth()
    seed = int(sys.argv[2]) if len(sys.argv) > 2 else int(os.environ.get("RP_SEED", 1))
    rng = random.Random(seed)
    print(f"random bytes over our own TCP, seed {seed}")
    with cluster(sys.argv[1]) as c:
        c.join(90)
        a, b = c.nodes
        before = a.stats()
        ended, done, failures = threading.Event(), [], []
        traffic = threading.Thread(target=messages, args=(a, b, ended, done, failures))
        client = Client(a)
        traffic.start()
        client.start()
        count = 0
        while count < 400 or (len(done) < 3 and count < 5000 and not failures):
            closes(a.link_port, noise(rng, b""), f"connection {count}", ADDRESS)
            count += 1
        ended.set()
        traffic.join()
        client.stop()
        assert not failures, f"the traffic between A and B failed: {failures[0]}"
        after = a.stats()
        grown = {k: after[k] - before.get(k, 0) for k in after}
        print(f"  {len(done)} messages and {client.puts} puts completed meanwhile; "
              f"{grown['link_handshakes_refused']} connections were refused")
        assert grown["link_handshakes_refused"] == count, grown
        assert grown["link_downs"] == 0 and grown["link_ups"] == 0, grown
        wait_until("all buffers and connections are released", 30,
                   lambda: a.stats()["tcp_connections"] == before["tcp_connections"]
                   and a.stats()["pool_free"] >= before["pool_free"] - HELD)
    print("the random bytes affected only their own connections")


main()
