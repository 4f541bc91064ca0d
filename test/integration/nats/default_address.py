#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the default of nats.listen, and the addresses that a node tells its NATS clients.

usage: default_address.py BINARIES

The test runs in its own network namespace, so that the default port is free.
"""
import json
import os
import re
import shutil
import socket
import subprocess
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from nats_wire import THREE_SHARDS, WAIT_S, connect
from cluster import Cluster, need, skip, wait_until

BINARIES = sys.argv[1]
EXIT_LISTEN = 10
DEFAULT = "{}"


def is_served(host="127.0.0.1"):
    try:
        socket.create_connection((host, 4222), WAIT_S).close()
    except ConnectionRefusedError:
        return False
    return True


def restart(node, **options):
    node.stop()
    node.extra.update(options)
    starts = node.log_text().count("ready:")
    node.start()
    wait_until("the node is ready", WAIT_S, lambda: node.log_text().count("ready:") > starts)


def listen_in_force(node):
    return re.search(r"^nats:\n  listen: (\S+)", node.ctl("config"), re.M)[1].strip('"')


def wait_for_urls(client, *expected):
    wait_until(f"the node lists {expected}", WAIT_S,
               lambda: client.flush() or sorted(client.infos[-1]["connect_urls"]) == sorted(expected))


def one_node(has_ipv6):
    with Cluster(BINARIES, nodes=1, config={"nats": DEFAULT, "shards": THREE_SHARDS}) as cluster:
        node = cluster.nodes[0]
        cluster.join()
        client = connect("127.0.0.1:4222")
        assert listen_in_force(node) == "localhost:4222" and (not has_ipv6 or is_served("::1"))

        print("a node that stops tells its clients")
        node.stop()
        client.wait_closed()
        assert client.infos[-1]["ldm"]

        print("an empty address turns the listener off")
        restart(node, nats='{listen: ""}')
        assert not is_served()

        print("the default listener requires TLS beside an https client URL")
        subprocess.run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout key.pem "
                       "-out cert.pem -subj /CN=node".split(), cwd=node.dir, check=True, capture_output=True)
        restart(node, nats=DEFAULT, listen_client_urls=f"https://{node.client}",
                tls="{cert_file: cert.pem, key_file: key.pem}")
        with socket.create_connection(("127.0.0.1", 4222), WAIT_S) as sock:
            assert json.loads(sock.makefile().readline().removeprefix("INFO "))["tls_required"]

        print("a node takes both addresses of localhost or neither, and can still reload")
        node.stop()
        with socket.create_server(("::1", 4222), family=socket.AF_INET6) if has_ipv6 else socket.create_server(("", 4222)):
            restart(node)
            assert listen_in_force(node) == "" and not (has_ipv6 and is_served())
        reloaded = json.loads(node.ctl("reload", "-j"))
        assert reloaded["done"] and not reloaded["kept"] and not reloaded["changed"], reloaded
        assert listen_in_force(node) == ""

        print("a node without a TCP client URL has no listener")
        restart(node, listen_client_urls=f"unix://{node.dir}/client.sock")
        assert not is_served() and listen_in_force(node) == ""


def one_host():
    cluster = Cluster(BINARIES, nodes=3, config={"nats": DEFAULT})
    wide = cluster.nodes[2]
    wide.extra["nats"] = '{listen: "0.0.0.0:4300"}'
    with cluster:
        cluster.join()
        print("one of two nodes gets the default port, and the other warns")
        without, owner = sorted(cluster.nodes[:2], key=listen_in_force)
        assert [listen_in_force(n) for n in (without, owner)] == ["", "localhost:4222"]
        assert re.search(r"warning.*nats\.listen.*4222.*in use", without.log_text())
        assert "nats: listening" not in without.log_text()
        assert {connect("127.0.0.1:4222").infos[0]["server_name"] for _ in range(20)} == {f"n{owner.index}"}

        print("only a client on this host is told loopback addresses")
        wait_for_urls(connect("127.0.0.1:4300"), "localhost:4222", "127.0.0.1:4300")
        wait_for_urls(connect("192.0.2.1:4300", source="192.0.2.9"))

        print("an explicit address must bind, even if it equals the default")
        without.stop()
        without.extra["nats"] = "{listen: localhost:4222}"
        without.start()
        without.process.wait(WAIT_S)
        assert without.stop() == EXIT_LISTEN


def several_hosts():
    print("the loopback address of a peer on another host is told to nobody")
    cluster = Cluster(BINARIES, nodes=3)
    for node, nats in zip(cluster.nodes, ('{listen: "0.0.0.0:4300"}', '{listen: "192.0.2.2:4301"}', DEFAULT)):
        node.client, node.extra["nats"] = f"192.0.2.{node.index + 1}:2379", nats
    with cluster:
        cluster.join()
        for host in ("127.0.0.1", "192.0.2.1"):
            wait_for_urls(connect(f"{host}:4300"), "192.0.2.1:4300", "192.0.2.2:4301")
        wait_for_urls(connect("127.0.0.1:4222"), "192.0.2.1:4300", "192.0.2.2:4301", "localhost:4222")


def main():
    if "RP_INSIDE" not in os.environ:
        need("ip", "unshare", "etcdctl", "openssl")
        if subprocess.run(["unshare", "-n", "true"], capture_output=True, check=False).returncode != 0:
            skip("a network namespace needs root")
        os.environ["RP_INSIDE"] = "1"
        os.execv(shutil.which("unshare"), ["unshare", "-n", sys.executable, *sys.argv])
    subprocess.run("ip link set lo up && ip address add 192.0.2.1/24 dev lo", shell=True, check=True)
    one_node(has_ipv6="::1" in subprocess.check_output(["ip", "address"], text=True))
    one_host()
    several_hosts()


main()
