# SPDX-License-Identifier: Apache-2.0
"""Tests nodes that use host names, with a name server that is down and with Debian's /etc/hosts."""
import pathlib
import socket
import threading

from harness.common import WAIT_S, need_library, wait_until
from harness.namespaces import PartitionedCluster

ANSWERING, SILENT = "10.98.0.100", "10.98.0.101"
TYPE_A = b"\0\1"


class NamedCluster(PartitionedCluster):
    """Member i is n{i}.test. Its /etc/hosts maps that name to 127.0.1.1, and its first name server is silent."""

    def __init__(self, nodes, timeout_s, config):
        super().__init__(nodes, config)
        for n in self.nodes:
            n.peer_url = f"http://{n.name}.test:2380"
            pathlib.Path(n.dir, "hosts").write_text(f"127.0.0.1 localhost\n127.0.1.1 {n.name}.test\n")
            pathlib.Path(n.dir, "resolv.conf").write_text(
                f"nameserver {SILENT}\nnameserver {ANSWERING}\noptions timeout:{timeout_s}\n")
            # `ip netns exec` has given the process a mount namespace of its own.
            n.launcher = ["sh", "-ec", 'for f in hosts resolv.conf; do mount --bind $f /etc/$f; done; exec "$@"', "sh"]

    def create_network(self):
        super().create_network()
        self.enter_hub()
        self.hub.ip("addr", "add", f"{SILENT}/24", "dev", "hub")
        self.silent, self.answering = name_server(SILENT), name_server(ANSWERING)
        threading.Thread(target=answer_queries, args=(self.answering,), daemon=True).start()


def name_server(address):
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((address, 53))
    return server


def answer_queries(server):
    """Gives n{i}.test the address of member i."""
    while True:
        query, client = server.recvfrom(512)
        question = query[12:query.index(b"\0", 12) + 5]
        index = question[2:3]
        record = b""
        if question[-4:-2] == TYPE_A and index.isdigit():
            record = b"\xc0\x0c" + TYPE_A + b"\0\1\0\0\0\5\0\4" + socket.inet_aton(f"10.98.0.{int(index) + 1}")
        head = query[:2] + b"\x81\x80\0\1\0" + bytes([bool(record)]) + bytes(4)
        server.sendto(head + question + record, client)


def test_members(start):
    """Members connect and link, although a lookup outlasts the timeouts of a dial, and their own names are loopback."""
    c = NamedCluster(2, timeout_s=2, config={})
    for n in c.nodes:
        n.extra["links"] = {"secret_file": c.secret, "heartbeat_ms": 300, "dead_after_ms": 1500}
        n.extra["metrics"] = {"listen": f"{n.name}.test:2381"}
    for n in start(c).nodes:
        assert f"listen_peer_urls: {n.name}.test is a loopback address" in n.log_text()
        assert f"metrics.listen: {n.name}.test is a loopback address" in n.log_text()
        n.kill()


def test_late_address(start):
    """Members link although they start before their hosts have an address, or have only that of a container bridge."""
    c = NamedCluster(2, timeout_s=1, config={})
    for n in c.nodes:
        pathlib.Path(n.dir, "resolv.conf").write_text(f"nameserver {ANSWERING}\noptions timeout:1\n")
    start(c)
    c.kill()
    c.spaces[0].ip("link", "add", "containers", "up", "type", "bridge")
    c.spaces[0].ip("addr", "add", "10.97.0.1/24", "dev", "containers")
    for n, space in zip(c.nodes, c.spaces):
        space.ip("addr", "flush", "dev", "eth")
        n.extra["listen_client_urls"] = "http://0.0.0.0:2379"
        # The records from before the restart must not lead to a link.
        n.link_port = 7400
        n.start()
        wait_until(f"{n.name} runs", lambda: n.log_text().count("clients on port") == 2)
    for n, space in zip(c.nodes, c.spaces):
        space.ip("addr", "add", f"{n.host}/24", "dev", "eth")
    for n in c.nodes:
        n.wait_stat("link_bundles_up", 1)
    c.kill()


def test_sink(start):
    """A node serves its clients while the PostgreSQL sink waits for a name server."""
    need_library("libpq")
    postgres = {"url": "host=database.test", "upsert": "/rows/=public.rows:id"}
    c = start(NamedCluster(1, timeout_s=30, config={"postgres": postgres}))
    node, = c.nodes
    node.put("/rows/1", '{"id": 1}')
    c.silent.settimeout(WAIT_S)
    assert b"database" in c.silent.recv(512)
    node.put("k", "v")
    assert node.stat("postgres_connects_failed") == 0
    assert node.stop() == 0
