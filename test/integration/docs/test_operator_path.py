# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of docs/paths/operator.md, then adds hosts and replaces credentials as the guides describe.

The admin machine and the hosts run systemd, and install the release's package. They have no NIC for step 8,
which integration/package/test_how_to.py follows.
"""
import re
import shutil
import ssl
import subprocess

import pytest

from clients.programs import nats_tool
from clients.sdk.drivers import DRIVERS, Requester, Worker
from harness import guides, nats_wire
from harness.common import run, wait_until
from integration.package import hosts

pytestmark = hosts.MARKS
PATH = "paths/operator.md"
HOSTS = [f"node{i}.example.com" for i in range(1, 5)]
# The hosts of edge nodes are in no name server.
EDGES = ["10.98.0.5", "10.98.0.6", "10.98.0.7"]


class Operator:
    """A shell on the admin machine, after the commands that create the cluster of three and its users."""

    def __init__(self, site):
        self.site, self.home = site, site.shared
        self.admin, *self.members = site.boot("admin", *HOSTS[:3])
        self.shell = subprocess.Popen([*self.admin.prefix, "bash"], stdin=subprocess.PIPE, text=True, env=hosts.ENV)
        self.type(f"cd {self.home}")
        self.follow(PATH, "## Before you begin", "## 1. ")
        self.install("Install the package on the hosts", "## 2. ")
        self.follow(PATH, "## 2. ", "## 4. ")

    def type(self, command):
        guides.run(self.shell, self.home, command)

    def follow(self, *place):
        guides.follow(self.shell, self.home, guides.section(*place))

    def install(self, begin, end):
        """Runs steps that call apt-get, whose output the page does not show."""
        for command, _ in guides.steps(guides.section(PATH, begin, end)):
            self.admin.run(f"cd {self.home}; hosts='{' '.join(HOSTS[:3])}'; {command}")

    def run(self, command):
        return self.admin.run(f"cd {self.home}; . ringpost-cluster/env; {command}")

    def add_host(self, name):
        host, = self.site.boot(name)
        host.install(self.site.package)
        return host

    def add_edge(self, address):
        host = self.add_host(address)
        self.type(f"edges={address}")
        self.follow("how-to/raft.md", "### Add an edge node", "### Remove an edge node")
        return host

    def password(self, file):
        return (self.home / file).read_text().strip()


@pytest.fixture
def operator(enter, tmp_path):
    return Operator(hosts.Site(enter, tmp_path))


def test_path(operator):
    operator.follow(PATH, "## 4. ", "## 5. ")
    operator.run('ETCDCTL_USER="oncall:$(cat oncall-password)" ringpostctl status')
    operator.install("## 5. ", "Within half a minute")
    operator.follow(PATH, "Within half a minute", "## 8. ")
    assert "RingpostDown" in operator.run("curl -s localhost:9090/api/v1/rules")
    for host in operator.members:
        assert host.log().count("ready: ") == 2

    # After a restore on empty hosts and a power cut, the application has its CA, its login and its message.
    for host in operator.members:
        host.run("systemctl disable --now ringpost; rm -r /var/lib/ringpost /etc/ringpost/*")
    operator.follow(PATH, "Copy the files to the hosts", "## 3. ")
    operator.run("ringpostctl restore ringpost.backup")
    hosts.reboot(*operator.members)
    wait_until("the queue is back", lambda: " ok " in operator.run("ringpostctl copies"))
    operator.follow(PATH, "The message from step 4", "## 8. ")

    operator.add_host(HOSTS[3])
    operator.follow("how-to/raft.md", "## Add a member", "### Add a member by hand")
    assert operator.run("etcdctl member list").count("started") == 4
    operator.follow("how-to/security.md", "## Renew a certificate", "## Change root's password")


def linked_peers(host):
    return int(host.run("ringpostctl --local stats --sum ringpost_link_bundles_up").split()[-1])


def check_edges(operator, first, second):
    """Checks the health and the links of a cluster with two edge nodes, and passes a message between their local clients."""
    wait_until("the cluster is healthy", lambda: "5 of 5 nodes: 0 errors, 0 warnings" in operator.run("ringpostctl doctor"))
    for host in (first, second):
        wait_until(f"{host.name} has all links", lambda: linked_peers(host) == 4)
    local = ("ringpostctl --endpoints https://localhost:2379 --cacert /etc/ringpost/ca.pem "
             f"--user shop:{operator.password('shop-password')}")
    first.run(f"{local} publish shop-edge hello")
    assert "hello" in second.run(f"{local} consume shop-edge --count 1")


def test_edge_nodes(operator, tmp_path):
    """The hosts share one set of files, which `init` has added to a folder without it."""
    operator.run("rm -r ringpost-cluster/edge; ringpostctl init")
    first, second = map(operator.add_edge, EDGES[:2])
    check_edges(operator, first, second)
    for host in (*operator.members, first, second):
        assert not re.search("(refused a link|cannot connect).*not a configured peer", host.log())
    with first.space.inside():
        shop = {"user": "shop", "pass": operator.password("shop-password")}
        trust = ssl.create_default_context(cafile=tmp_path / "ringpost-cluster/ca.pem")
        client = nats_wire.Client("127.0.0.1:4222", trust, **shop)
        assert client.must("$RP.PUB.shop-edge", "hello")["id"]
        # A client trusts only the addresses that arrive over TLS, which the greeting does not.
        assert any(f"{HOSTS[0]}:4222" in info["connect_urls"] for info in client.infos[1:])
    for password in ("", operator.password("ringpost-cluster/root-password")):
        first.run(f"! etcdctl --endpoints https://127.0.0.1:2379 --cacert /etc/ringpost/ca.pem --user root:{password} get k")

    # systemd restarts a node that was removed, and the node joins again.
    operator.run(f"ringpostctl member remove {first.name}")
    wait_until("the node has exited", lambda: "status=12" in first.log())
    wait_until("the node is back", lambda: first.service("NRestarts") != "0" and first.service("ActiveState") == "active")
    check_edges(operator, first, second)


def test_lock_out(operator, tmp_path):
    """The host that is locked out keeps running. Neither its old certificate nor its old secret lets it in again."""
    kept, thief = map(operator.add_edge, EDGES[:2])
    check_edges(operator, kept, thief)
    stolen = shutil.copytree(tmp_path / "ringpost-cluster/edge", tmp_path / "stolen")

    operator.type(f"edges={EDGES[0]}")
    operator.follow("how-to/security.md", "## Rotate the secret", "## Secure a cluster by hand")
    wait_until("the host has lost its links", lambda: linked_peers(thief) == 0)
    # A host that is set up again from the folder must refuse the certificate too.
    for member in operator.members:
        member.run(f"cd /etc/ringpost; for file in *; do cmp $file {tmp_path}/ringpost-cluster/hosts/{member.name}/$file; done")
    operator.run(f"ringpostctl member remove {thief.name}")
    for renewed, refusal in (("cluster-secret", "alert certificate revoked"), ("node.*", "another secret")):
        thief.run(f"""systemctl stop ringpost; journalctl --sync
                      cp {stolen}/* /etc/ringpost; cp {tmp_path}/ringpost-cluster/edge/{renewed} /etc/ringpost""")
        earlier = len(thief.log())
        thief.run("systemctl start --no-block ringpost")
        wait_until("the node is refused", lambda: refusal in thief.log()[earlier:])
        assert "joining the cluster" not in thief.log()[earlier:]

    check_edges(operator, kept, operator.add_edge(EDGES[2]))


def test_nats_clients(operator, enter, tmp_path):
    # The downloads must precede the move to the admin machine's network.
    drivers, nats = {name: DRIVERS[name]() for name in ("python", "go")}, nats_tool("nats")
    operator.admin.space.enter()
    run("mount", "--bind", operator.admin.folder / "upper/etc/hosts", "/etc/hosts")
    urls = ",".join(f"tls://{host}:4222" for host in HOSTS[:3])
    options = {"ca": str(tmp_path / "ringpost-cluster/ca.pem"), "user": "root",
               "password": operator.password("ringpost-cluster/root-password")}
    for name, command in drivers.items():
        enter(Worker(command, urls, name, **options))
        requester = enter(Requester(command, urls, **options))
        assert requester.outcome(requester.start(name, "echo"))[0] == "done"
    run("sh", "-c", f". ringpost-cluster/env; {nats} stream ls", cwd=tmp_path)
