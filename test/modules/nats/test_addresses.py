# SPDX-License-Identifier: Apache-2.0
"""The default of nats.listen, and the addresses that a node tells its NATS clients."""
import json
import re
import socket

import pytest

from harness import build
from harness.cluster import Cluster
from harness.common import WAIT_S, run, wait_until
from harness.namespaces import ip
from harness.nats_wire import THREE_SHARDS, connect, frame
from harness.wiring import add_switch, cable, play_host

EXIT_LISTEN = 10
DEFAULT = "{}"


@pytest.fixture(autouse=True)
def network(netns):
    """A network in which the default port is free, and 192.0.2.0/24 stands for other hosts."""
    ip("address", "add", "192.0.2.1/24", "dev", "lo")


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
    wait_until("the node is ready", lambda: node.log_text().count("ready:") > starts)


def listen_in_force(node):
    return re.search(r"^nats:\n  listen: (\S+)", node.ctl("config"), re.M)[1].strip('"')


def wait_for_urls(client, *expected):
    wait_until(f"the node lists {expected}",
               lambda: client.flush() or sorted(client.infos[-1]["connect_urls"]) == sorted(expected))


def test_the_default_listener_follows_the_client_urls(start, ca):
    has_ipv6 = "::1" in ip("address")
    node, = start(Cluster(nodes=1, config={"nats": DEFAULT, "shards": THREE_SHARDS})).nodes
    client = connect("127.0.0.1:4222")
    assert listen_in_force(node) == "localhost:4222" and (not has_ipv6 or is_served("::1"))

    # A node that stops tells its clients.
    node.stop()
    client.wait_closed()
    assert client.infos[-1]["ldm"]

    # An empty address turns the listener off.
    restart(node, nats='{listen: ""}')
    assert not is_served()

    # The default listener requires TLS beside an https client URL.
    restart(node, nats=DEFAULT, listen_client_urls=f"https://{node.client}", tls=ca.server_options())
    with socket.create_connection(("127.0.0.1", 4222), WAIT_S) as sock:
        assert json.loads(sock.makefile().readline().removeprefix("INFO "))["tls_required"]

    # A node takes both addresses of localhost or neither, and can still reload.
    node.stop()
    with socket.create_server(("::1", 4222), family=socket.AF_INET6) if has_ipv6 else socket.create_server(("", 4222)):
        restart(node)
        assert listen_in_force(node) == "" and not (has_ipv6 and is_served())
    reloaded = json.loads(node.ctl("reload", "-j"))
    assert reloaded["done"] and not reloaded["kept"] and not reloaded["changed"], reloaded
    assert listen_in_force(node) == ""

    # A node without a TCP client URL has no listener.
    restart(node, listen_client_urls=f"unix://{node.dir}/client.sock")
    assert not is_served() and listen_in_force(node) == ""


def test_nodes_on_one_host_compete_for_the_default_port(start):
    cluster = Cluster(nodes=3, config={"nats": DEFAULT}, in_memory=True)
    wide = cluster.nodes[2]
    wide.extra["nats"] = '{listen: "0.0.0.0:4300"}'
    start(cluster)
    # One of two nodes gets the default port, and the other warns.
    without, owner = sorted(cluster.nodes[:2], key=listen_in_force)
    assert [listen_in_force(n) for n in (without, owner)] == ["", "localhost:4222"]
    assert re.search(r"warning.*nats\.listen.*4222.*in use", without.log_text())
    assert "nats: listening" not in without.log_text()
    assert {connect("127.0.0.1:4222").infos[0]["server_name"] for _ in range(20)} == {f"n{owner.index}"}

    # Only a client on this host is told loopback addresses.
    wait_for_urls(connect("127.0.0.1:4300"), "localhost:4222", "127.0.0.1:4300")
    wait_for_urls(connect("192.0.2.1:4300", source="192.0.2.9"))

    # An explicit address must bind, even if it equals the default.
    without.stop()
    without.extra["nats"] = "{listen: localhost:4222}"
    without.start()
    without.process.wait(WAIT_S)
    assert without.stop() == EXIT_LISTEN


def test_the_loopback_address_of_a_peer_on_another_host_is_told_to_nobody(start):
    cluster = Cluster(nodes=3, in_memory=True)
    for node, nats in zip(cluster.nodes, ('{listen: "0.0.0.0:4300"}', '{listen: "192.0.2.2:4301"}', DEFAULT)):
        node.client, node.extra["nats"] = f"192.0.2.{node.index + 1}:2379", nats
    start(cluster)
    for host in ("127.0.0.1", "192.0.2.1"):
        wait_for_urls(connect(f"{host}:4300"), "192.0.2.1:4300", "192.0.2.2:4301")
    wait_for_urls(connect("127.0.0.1:4222"), "192.0.2.1:4300", "192.0.2.2:4301", "localhost:4222")


def test_two_ports_and_localhost_at_once(start):
    for i in (1, 2):
        cable(f"nic{i}", f"host{i}")
        play_host(f"host{i}", f"10.9{i}.0.9/24")
    ports = [{"device": "net_af_packet1,iface=nic1", "ipv4": ["10.91.0.1/24", "10.91.0.2/24", "10.91.0.3/24"]},
             {"device": "net_af_packet2,iface=nic2", "ipv4": "10.92.0.1/24"}]
    addresses = ["localhost:4222", "10.91.0.1:4222", "10.91.0.2:4222", "10.91.0.1:4223", "10.92.0.1:4222", "192.0.2.1:4222"]
    node, = start(Cluster(nodes=1, config={"ports": ports, "nats": {"listen": addresses}})).nodes
    clients = [connect(address) for address in addresses]
    for client in clients:
        client.subscribe("news")
    for client in clients:
        client.send(frame("news", "hello"))
    assert all(client.take("sub").data == b"hello" for client in clients for _ in clients)
    with pytest.raises(ConnectionError):
        with socket.create_connection(("10.91.0.3", 4222), WAIT_S) as unlisted:
            unlisted.recv(1)
    reloaded = json.loads(node.ctl("reload", "-j"))
    assert reloaded["done"] and not reloaded["kept"] and not reloaded["changed"], reloaded


def cluster_on_both_networks(nodes):
    add_switch()
    play_host("switch", "10.91.0.9/24")
    cluster = Cluster(nodes=nodes, port="wired", in_memory=nodes > 1)
    for i, node in enumerate(cluster.nodes, 1):
        cable(f"nic{i}")
        node.extra.update(ports=[{"device": f"net_af_packet0,iface=nic{i}", "ipv4": f"10.91.0.{i}/24"}],
                          nats={"listen": [f"10.91.0.{i}:4222", f"192.0.2.{i}:4222"]})
    return cluster


def test_clients_are_told_the_addresses_of_their_own_network(start):
    cluster = cluster_on_both_networks(3)
    first, second, third = cluster.nodes
    second.extra["nats"].update(advertise="192.0.2.22:4222", port_advertise="fast.example.com:4222")
    third.extra["nats"] = {"listen": "192.0.2.3:4222"}
    start(cluster)
    on_port, on_kernel = connect("10.91.0.1:4222"), connect("192.0.2.1:4222")
    wait_for_urls(on_port, "10.91.0.1:4222", "fast.example.com:4222")
    wait_for_urls(on_kernel, "192.0.2.1:4222", "192.0.2.22:4222", "192.0.2.3:4222")
    assert "2 clients, 1 of them on ports" in first.ctl("status")

    # The kernel's network is better than no node at all.
    second.stop()
    wait_for_urls(on_port, "10.91.0.1:4222", "192.0.2.3:4222")

    # nats.advertise applies to a port that is the only way in.
    restart(second, nats={"listen": "10.91.0.2:4222", "advertise": "only.example.com:4222"})
    wait_for_urls(on_port, "10.91.0.1:4222", "only.example.com:4222")
    on_port.close()
    first.wait_stat("nats_port_connections", 0)


def test_doctor_reports_the_listeners_that_the_certificate_lacks(start, ca):
    def lacking():
        findings = json.loads(node.run_ctl("doctor", "-j", status=None).stdout)["findings"]
        return [host for f in findings if f["check"] == "certificate_address" for host in re.findall(r"([\w.]+):4222", f["message"])]

    cluster = cluster_on_both_networks(1)
    node, = cluster.nodes
    nats = {"listen": ["10.91.0.1:4222", "192.0.2.1:4222", "192.0.2.2:4222", "127.0.0.9:4222"], "tls": True}
    node.extra.update(nats=nats, tls=ca.server_options())
    start(cluster)
    assert sorted(lacking()) == ["10.91.0.1", "192.0.2.1", "192.0.2.2"]
    ca.sign("node", ca.path("node.pem"), "IP:192.0.2.1,IP:192.0.2.2,DNS:*.example.com")
    wait_until("the node has the new certificate", lambda: lacking() == ["10.91.0.1"])
    restart(node, nats={**nats, "port_advertise": "fast.example.com:4222"})
    assert lacking() == []


def test_a_port_is_advertised_only_with_a_listener():
    refused = run(build.program("ringpostd"), "--check-config", "--nats-port-advertise=fast:4222", status=None)
    assert refused.returncode != 0 and "nats.listen has no address of a DPDK port" in refused.stderr


@pytest.mark.repetition(keep=["{}"])
@pytest.mark.parametrize("stop", [DEFAULT, "{grace_ms: 0}"])
def test_every_client_of_a_port_learns_of_a_stop(start, stop):
    """No kernel closes these connections when the node exits."""
    cable("nic", "host")
    play_host("host", "10.91.0.9/24")
    node, = start(Cluster(nodes=1, config={"ports": [{"device": "net_af_packet1,iface=nic", "ipv4": "10.91.0.1/24"}],
                                           "nats": {"listen": "10.91.0.1:4222"}, "stop": stop})).nodes
    clients = [connect("10.91.0.1:4222") for _ in range(200)]
    assert node.stop() == 0
    for client in clients:
        client.wait_closed()


def test_the_only_shard_of_a_port_has_all_memory(start):
    cable("nic", "host")
    play_host("host", "10.91.0.9/24")
    addresses = ["10.91.0.1:4222", "localhost:4222"]
    start(Cluster(nodes=1, config={"ports": [{"device": "net_af_packet1,iface=nic", "ipv4": "10.91.0.1/24"}],
                                   "shards": THREE_SHARDS, "limits": {"message_bytes": "1 MiB"},
                                   "nats": {"listen": addresses, "memory_bytes": "48 MiB"}}))
    # The unfinished messages need more than a third of the memory.
    clients = [connect(addresses[0]) for _ in range(22)] + [connect(addresses[1]) for _ in range(3)]
    message = frame("news", b"x" * 1_000_000)
    for client in clients:
        client.send(message[:-2])
    for client in clients:
        client.send(message[-2:])
        client.flush()


def test_a_node_with_several_addresses_is_reached_from_other_nodes(start):
    cluster = Cluster(nodes=2, in_memory=True)
    for node in cluster.nodes:
        node.extra["nats"] = {"listen": [f"127.0.0.1:430{node.index}", f"192.0.2.1:430{node.index}"]}
    start(cluster)
    requester, responder = connect("192.0.2.1:4300"), connect("127.0.0.1:4301")
    wait_for_urls(requester, "192.0.2.1:4300", "192.0.2.1:4301")
    # The other node has no interest for a reply subscription, and still routes to it.
    requester.subscribe("_INBOX.idle.*")

    def has_arrived():
        responder.send(frame("_INBOX.idle.1", "reply"))
        requester.flush()
        return requester.mail["sub"]

    wait_until("the reply has arrived", has_arrived)
