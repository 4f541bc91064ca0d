# SPDX-License-Identifier: Apache-2.0
"""Runs the code blocks of the pages that assume a situation, such as a lost disk. Each test first creates that situation."""
import os
import re
import shutil
import subprocess

import pytest

from clients.programs import nats_tool
from harness import build, nats_wire, servers
from harness.cluster import Cluster
from harness.common import WAIT_S, need, need_library, run, wait_until
from harness.guides import block
from harness.namespaces import sh

pytestmark = pytest.mark.long
BACKUP, BROADCAST, RAFT = "how-to/backup.md", "how-to/broadcast-mode.md", "how-to/raft.md"
SECURITY, SINKS, TROUBLE = "how-to/security.md", "how-to/sinks.md", "how-to/troubleshooting.md"
# Gives a host its own /etc, /run and /var/lib, with what the package and systemd would create there.
BOOT = """
mount -t tmpfs -o mode=755 run /run; mount --bind "$(mktemp -d -p "$0" .lib-XXXXXX)" /var/lib; chmod 755 /var/lib
mkdir -m 755 /run/upper /run/work
mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work etc /etc
mount --mkdir -t tmpfs -o mode=755 config /etc/ringpost
id ringpost >/dev/null 2>&1 || useradd --system ringpost
install -d -o ringpost /run/ringpost /var/lib/ringpost
echo 127.0.0.1 localhost >/etc/hosts
echo booted; exec cat
"""
SERVICE = ("setpriv --reuid ringpost --regid ringpost --clear-groups ringpostd --config /etc/ringpost/ringpost.yml "
           "--admin-socket /run/ringpost/admin.sock --default-data-dir /var/lib/ringpost --dpdk-hugepages off "
           "--shards-idle adaptive")


class Host:
    """A host without systemd, on which the paths, accounts and addresses of a page work unchanged."""

    def __init__(self, space, hub, address, folder):
        self.space, self.hub, self.address, self.service = space, hub, address, SERVICE
        self.init = subprocess.Popen([*space.prefix, "sh", "-ec", BOOT, folder], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.init.stdout.readline() == b"booted\n"
        self.shell = ["nsenter", f"--target={self.init.pid}", "--mount", "--net", "env", "-i", f"--chdir={folder}",
                      f"PATH={folder}/bin:{os.environ['PATH']}", "RUNTIME_DIRECTORY=/run/ringpost",
                      f"HOME={folder}", f"NATS_TIMEOUT={WAIT_S}s",
                      f"ETCDCTL_DIAL_TIMEOUT={WAIT_S}s", f"ETCDCTL_COMMAND_TIMEOUT={WAIT_S}s", "bash", "-o", "pipefail", "-ec"]

    def run(self, script, **options):
        return run(*self.shell, script, **options).stdout

    def spawn(self, command):
        return subprocess.Popen([*self.shell, f"exec {command.removesuffix('&')}"], stdin=subprocess.DEVNULL)

    def wait(self, command, pattern):
        def matches():
            output = self.run(f"exec 2>&1; {command}", status=None)
            assert re.search(pattern, output), output
            return True
        wait_until(f"`{command}` prints {pattern!r} on {self.address}", matches, pause_max_s=0.5)

    def start(self, config=None):
        if config:
            self.run("install -m 644 /dev/stdin /etc/ringpost/ringpost.yml", input=config)
        self.node = self.spawn(self.service)

    def add_nic(self):
        """Adds the interface `nic` for a port on net_af_packet, and the capabilities that the driver needs."""
        self.hub.connect(f"nic-{self.address}", self.space, "nic")
        self.hub.ip("link", "set", f"nic-{self.address}", "master", "hub")
        self.service = SERVICE.replace("setpriv", "setpriv --inh-caps +net_raw,+net_admin --ambient-caps +net_raw,+net_admin")

    def move(self, address):
        self.space.sh(f"ip addr flush dev eth; ip addr add {address}/16 dev eth")
        self.address = address

    def wait_open(self, address, ports):
        """Waits until this host can connect to exactly these of Ringpost's TCP ports at an address."""
        probe = f'if timeout 2 bash -c ": </dev/tcp/{address}/$port" 2>/dev/null; then echo $port; fi'
        self.wait(f"for port in 2379 2380 4222 7400; do {probe} & done | sort | xargs", f"^{ports}$")

    def lose_disk(self):
        self.node.kill()
        self.node.wait()
        self.run("rm -r /var/lib/ringpost")


@pytest.fixture
def boot(namespace, tmp_path):
    """boot(address, ...) returns new hosts on one network. Their working directory is the test's folder."""
    def boot_host(address):
        space = namespace(address)
        hub.connect(address, space, "eth")
        hub.ip("link", "set", address, "master", "hub")
        space.ip("addr", "add", f"{address}/16", "dev", "eth")
        return Host(space, hub, address, tmp_path)

    need("curl", "etcdctl", "nsenter", "openssl")
    # The user ringpost may have no access to the build folder.
    run("install", "-D", "-t", tmp_path / "bin", *map(build.program, ("ringpostd", "ringpostctl", "ringperf")))
    hub = namespace("hub")
    hub.sh("ip link add hub up type bridge")
    return lambda *addresses: [boot_host(address) for address in addresses]


@pytest.fixture
def host(boot):
    return boot("192.0.2.1")[0]


def wait_healthy(*hosts, scheme="http"):
    for host in hosts:
        host.wait(f"curl -ski {scheme}://localhost:2379/readyz", r"^HTTP\S+ 200")
        if len(hosts) > 1:
            host.wait("ringpostctl --local stats --sum ringpost_link_bundles_up", f" {len(hosts) - 1}$")
        host.wait("ringpostctl doctor", f"checked {len(hosts)} of {len(hosts)} nodes?: 0 errors")


def start_alone(host, config="data_dir: /var/lib/ringpost"):
    host.start(config)
    wait_healthy(host)


def share_secrets(hosts, script):
    hosts[0].run(script)
    hosts[0].run("cp -a /etc/ringpost secrets")
    for host in hosts[1:]:
        host.run("cp -a secrets/* /etc/ringpost")


def test_broadcast_mode_and_zones(boot):
    first, east, west = hosts = boot("10.0.0.1", "10.0.0.2", "10.0.1.1")
    share_secrets(hosts, block(SECURITY, "chown ringpost cluster-secret"))
    for i, host in enumerate(hosts, 1):
        config = block(BROADCAST, "name: node1").replace("10.0.0.3", west.address).replace("10.0.0.1", host.address, 1)
        config = config.replace("node1", f"node{i}").replace("7d01", f"7d0{i}") + block(BROADCAST, "peer_zones")
        host.start(config.replace("zone: east", "zone: west") if host is west else config)
    wait_healthy(*hosts)

    first.run("ringpostctl publish local-render east; ringpostctl publish render everywhere")
    assert "everywhere" in west.run("ringpostctl consume render --count 1")
    assert "west" in west.run("ringpostctl publish local-render west; ringpostctl consume local-render --count 1")
    assert "east" in east.run("ringpostctl consume local-render --count 1")


def member_config(host, letter):
    return block(RAFT, "name: host-a").replace("host-a", f"host-{letter}", 1).replace("192.0.2.1", host.address, 1)


@pytest.fixture
def members(boot):
    """The cluster that the guide to Raft configures by hand."""
    hosts = boot("192.0.2.1", "192.0.2.2", "192.0.2.3")
    share_secrets(hosts, block(SECURITY, "chown ringpost cluster-secret"))
    for host, letter in zip(hosts, "abc"):
        host.start(member_config(host, letter))
    wait_healthy(*hosts)
    hosts[0].run("etcdctl put dish pizza")
    return hosts


def test_add_a_member(boot, members):
    new, = boot("192.0.2.4")
    new.run("cp -a secrets/* /etc/ringpost")
    members[0].run(block(RAFT, "etcdctl member add"))
    new.start(member_config(new, "d").replace(":2380]", ":2380, host-d=http://192.0.2.4:2380]"))
    wait_healthy(*members, new)
    new.wait("etcdctl get dish", "pizza")


def test_replace_a_member(members):
    first, _, lost = members
    lost.lose_disk()
    lost.run("install -d -o ringpost /var/lib/ringpost")
    lost.start()
    lost.wait("ringpostctl doctor", "member replace")
    # This read needs a leader among the remaining members.
    first.wait("etcdctl get dish", "pizza")
    first.run(block(RAFT, "member replace"))
    lost.wait("etcdctl get dish", "pizza")


def test_restore_a_snapshot(boot, members):
    members[0].run(block(BACKUP, "snapshot save"))
    restore = block(BACKUP, "snapshot restore")
    if not shutil.which("etcdutl"):
        restore = restore.replace("etcdutl", "etcdctl")
    for host in members:
        host.lose_disk()
    for host, letter in zip(members, "abc"):
        host.run(restore.replace("host-a", f"host-{letter}", 1).replace("192.0.2.1", host.address, 1))
        host.start()
    for host in members:
        host.wait("etcdctl get dish", "pizza")

    alone, = boot("192.0.2.4")
    start_alone(alone, "name: alone")
    alone.run(block(BACKUP, "ringpostctl restore backup.db"))
    assert "pizza" in alone.run("etcdctl get dish")


def test_restore_selected_queues(host):
    each = "for queue in orders billing-eu mail; do"
    start_alone(host)
    host.run(f"{each} ringpostctl queue set $queue durability=disk; ringpostctl publish $queue for-$queue; done")
    host.run(block(BACKUP, "ringpostctl backup"))
    host.run(f"{each} ringpostctl queue purge $queue; done")
    host.run(block(BACKUP, "billing-*"))
    assert re.findall(r"for-([\w-]+)", host.run(f"{each} ringpostctl queue peek $queue; done")) == ["orders", "billing-eu"]


def test_secure_a_cluster_by_hand(boot, ca):
    hosts = boot("10.0.0.1", "10.0.0.2", "10.0.0.3")
    share_secrets(hosts, block(SECURITY, "chown ringpost cluster-secret"))
    for i, host in enumerate(hosts, 1):
        certificate, key = ca.issue("node", names=f"DNS:node{i}.example.com")
        host.run(f"install -o ringpost -m 400 {certificate} {key} {ca.cert} /etc/ringpost")
        host.run("for i in 1 2 3; do echo 10.0.0.$i node$i.example.com; done >>/etc/hosts")
        host.start(re.sub(r"(: |: https://)node1", rf"\1node{i}", block(SECURITY, "name: node1")))
    wait_healthy(*hosts, scheme="https")

    put = f"etcdctl --endpoints https://node2.example.com:2379 --cacert {ca.cert} put dish pizza"
    hosts[0].run(f"{put} --user root:$(cat /etc/ringpost/root-password)")
    assert "user name is empty" in hosts[0].run(f"! {put} 2>&1")


ADMIN = ". ringpost-cluster/env; "
# The admin machine and the hosts share their working directory, so a host can play both parts. The test is systemd.
ON_ONE_HOST = 'scp() { cp -r $2 ringpost-files; }; ssh() { bash -ec "systemctl() { :; }; $2"; }; '


def start_behind_firewall(host, folder):
    need("nft")
    host.run("nft -f -", input=block(SECURITY, "table inet"))
    host.run(f"install -g ringpost -m 440 ringpost-cluster/{folder}/* /etc/ringpost")
    host.start()


def wait_secured(admin, *hosts):
    for host in hosts:
        host.wait("ringpostctl --local stats --sum ringpost_link_bundles_up", f" {len(hosts) - 1}$")
    admin.wait(f"{ADMIN}ringpostctl doctor", f"checked {len(hosts)} of {len(hosts)} nodes: 0 errors")


def drain_and_stop(host):
    host.wait(block(RAFT, "systemctl stop").replace(" && systemctl stop ringpost", ""), "safe to stop")
    host.node.terminate()
    assert host.node.wait(WAIT_S) == 0


@pytest.fixture
def by_address(boot):
    """An admin machine, three members that `init` knows by their addresses, and an edge node."""
    admin, *members, edge = hosts = boot("10.0.1.1", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4")
    admin.run("ringpostctl init node1=10.0.0.1 node2=10.0.0.2 node3=10.0.0.3")
    for i, host in enumerate(members, 1):
        start_behind_firewall(host, f"hosts/node{i}")
    start_behind_firewall(edge, "edge")
    wait_secured(*hosts)
    return hosts


def test_firewall(boot, by_address):
    admin, member, second, *_ = by_address
    stranger, = boot("10.0.2.1")
    admin.wait_open(member.address, "2379 4222")
    stranger.wait_open(member.address, "")

    # The doctor notices a mistake in the rules, which a second load replaces. The node with the lowest id accepts no link.
    for host in member, second:
        host.run("nft -f -", input=block(SECURITY, "table inet").replace("2380, 7400 } accept", "2380 } accept"))
    admin.wait(f"{ADMIN}ringpostctl doctor", "peer_without_link")

    member.run("nft delete table inet ringpost")
    stranger.wait_open(member.address, "2379 2380 4222 7400")


def test_change_the_address_of_a_member_and_of_an_edge_node(by_address):
    admin, other, _, member, edge = by_address
    admin.run(f"{ADMIN}ringpostctl queue set orders durability=disk; ringpostctl publish orders pizza")
    variables = ADMIN + block(RAFT, "name=node3")

    drain_and_stop(member)
    member.move("10.0.0.13")
    admin.run(variables + block(RAFT, "member update $id"))
    member.run(ON_ONE_HOST + variables + block(RAFT, "replace="))
    member.start()
    wait_secured(*by_address)

    # These two nodes start with the member's old address in initial_cluster.
    drain_and_stop(other)
    other.start()
    wait_secured(*by_address)
    drain_and_stop(edge)
    edge.move("10.0.0.14")
    edge.start()
    wait_secured(*by_address)
    listed = admin.run(f"{ADMIN}etcdctl member list")
    assert sorted(re.findall(r"10\.0\.0\.(\d+):2380", listed)) == ["1", "13", "14", "2"]
    assert "pizza" in admin.run(f"{ADMIN}ETCDCTL_ENDPOINTS=https://10.0.0.13:2379 ringpostctl consume orders --count 1")


def test_change_the_addresses_of_a_named_member_with_a_port(boot):
    need("ethtool")
    admin, *members = hosts = boot("10.0.1.1", "10.0.0.1", "10.0.0.2", "10.0.0.3")
    moved = members[2]
    admin.space.sh("ip addr add 10.91.0.1/24 dev eth; ethtool -K eth tx off")
    admin.run("ringpostctl init " + " ".join(f"node{i},10.91.0.1{i}/24,device=net_af_packet0,iface=nic" for i in (1, 2, 3)))
    for host in hosts:
        host.run("for i in 1 2 3; do echo 10.0.0.$i node$i; done >>/etc/hosts")
    for i, host in enumerate(members, 1):
        host.add_nic()
        start_behind_firewall(host, f"hosts/node{i}")
    wait_secured(*hosts)

    drain_and_stop(moved)
    moved.move("10.0.0.13")
    for host in hosts:
        host.run("sed -i s/10.0.0.3/10.0.0.13/ /etc/hosts")
    moved.start()
    wait_secured(*hosts)

    drain_and_stop(moved)
    moved.run(f"{ON_ONE_HOST}{ADMIN}name=node3 old=10.91.0.13 new=10.91.0.23 host=node3; " + block(RAFT, "replace="))
    moved.start()
    wait_secured(*hosts)
    # The firewall would drop these connections, whose source is neither a node nor a client.
    admin.wait_open("10.91.0.23", "4222 7400")
    admin.run("openssl verify -CAfile ringpost-cluster/ca.pem -verify_ip 10.91.0.23 ringpost-cluster/hosts/node3/node.pem")


def test_restrict_shared_memory(host):
    need("systemd-tmpfiles")
    socket = "/run/ringpost-clients/client.sock"
    host.run("useradd --system shop")
    host.run(block(SECURITY, "groupadd").replace("systemctl daemon-reload", ""))
    start_alone(host, f"shm: {{socket: {socket}}}")
    for user, status in (("shop", 0), ("nobody", 1)):
        host.run(f"setpriv --reuid {user} --regid nogroup --init-groups test -w {socket}", status=status)


def test_grant_subjects(host):
    start_alone(host)
    for name in ("root", "callers", "workers"):
        host.run(f"etcdctl role add {name}; etcdctl user add {name}:{nats_wire.PASSWORD}; etcdctl user grant-role {name} {name}")
    host.run(block("reference/nats.md", "grant-permission callers") + "etcdctl auth enable")
    host.space.enter()
    caller, worker = (nats_wire.connect("127.0.0.1:4222", **nats_wire.as_user(name)) for name in ("callers", "workers"))
    requests = worker.subscribe("model.>")
    replies = caller.start("model.small", "question")
    worker.send(nats_wire.frame(worker.take(requests).reply, "answer"))
    assert caller.take(replies).data == b"answer"


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_nats_cli(host, tmp_path):
    page = "how-to/nats-applications.md"
    subscribe, publish, _, reply, request, _, check = block(page, "nats sub").splitlines()
    (tmp_path / "bin/nats").symlink_to(nats_tool("nats"))
    start_alone(host)
    # Core NATS drops the messages that precede the subscription.
    host.spawn(f">news {subscribe}")
    host.wait(f"{publish}; cat news", "hello")
    host.spawn(reply)
    host.wait(request, "sunny in london")
    host.run(check)
    assert "two pizzas" in host.run(block(page, "stream add"))

    work, submit = block(page, "JOB.upper").splitlines()
    host.spawn(work)
    host.wait("ringpostctl consumers upper", "ready")
    assert "DONE" in host.run(submit)


def test_clickhouse(host, enter):
    need_library("libcurl")
    host.space.enter()
    server = enter(servers.ClickHouse())
    server.query("CREATE TABLE events (id UInt32, text String) ENGINE = MergeTree ORDER BY id")
    start_alone(host, block(SINKS, "clickhouse_url").replace("secret", "p%40ss%3Aw%2Frd").replace("8123", str(server.port)))
    host.run(block(SINKS, "etcdctl put"))
    wait_until("the table has the row", lambda: server.query("SELECT * FROM events") == "1\tfirst")


def test_postgres(postgres, host):
    need_library("libpq")
    show, requeue, drop = block(SINKS, "parked list").splitlines()
    postgres.query("create table config (name text primary key constraint short check (length(name) < 3))")
    start_alone(host, re.sub(r'host=[^"]*', postgres.url, block(SINKS, "upsert:")).replace("dead_letter: jobs-dead", ""))
    host.run("""etcdctl put /config/a '{"name": "soup"}'""")
    host.wait(show, "soup")
    host.run(drop)
    host.run("""etcdctl put /config/b '{"name": "pizza"}'""")
    host.wait(show, "pizza")
    postgres.query("alter table config drop constraint short")
    host.run(requeue)
    wait_until("the table has only the requeued row", lambda: postgres.query("select name from config") == "pizza")


def test_check_start_and_log(host, tmp_path):
    (tmp_path / "node.yml").write_text("dpdk: {hugepages: off}\n")
    *checks, start = block("how-to/operations.md", "--check-config").splitlines()
    host.run("\n".join(checks))
    host.spawn(start)
    wait_healthy(host)
    host.run(block("how-to/operations.md", "ringpostctl log"))


def test_measure_a_node(host):
    start_alone(host, "shm: {socket: /run/ringpost/node.sock}")
    host.run("ln -s /run/ringpost/*.sock .")
    serve, load = block("how-to/sizing.md", "ringperf job").splitlines()
    host.spawn(serve)
    assert "cycles" in host.run(load)


def test_measure_a_link(boot):
    receiver, sender = hosts = boot("192.0.2.1", "192.0.2.2")
    share_secrets(hosts, block(SECURITY, "chown ringpost cluster-secret"))
    for host, letter in zip(hosts, "ab"):
        config = member_config(host, letter).replace(", host-c=http://192.0.2.3:2380", "")
        host.start(config + "shm: {socket: /run/ringpost/client.sock}")
    wait_healthy(*hosts)
    serve, measure = block("how-to/sizing.md", "ringperf line-rate").splitlines()
    receiver.spawn(serve)
    sender.wait("ringpostctl stats --sum", "ringpost_link_bundles_up 1")
    assert re.search(r"durability memory, 1 copy.* Gbit/s.*limit: ", sender.run(measure + " --seconds 1 --connect-s 60"), re.S)


def test_doctor(host):
    command, expected = block(TROUBLE, "$ ringpostctl doctor").removeprefix("$ ").split("\n", 1)
    start_alone(host, "name: node2")
    host.run("ringpostctl queue set orders depth_max=1000; ringpostctl publish orders pizza --count 1000")
    host.wait(command, re.escape(expected.partition("\n\n")[0]))


def test_find_trace_and_remove_messages(host):
    def with_new_message(script, queue):
        output = host.run(f"ringpostctl publish {queue} pizza; ringpostctl queue peek {queue}")
        return re.sub(r"\d{18}", re.search(r"\d{10,}", output)[0], script)

    start_alone(host)
    assert "pizza" in host.run(with_new_message(block(TROUBLE, "queue remove"), "mail"))
    assert "pizza" not in host.run("ringpostctl queue peek mail")

    trace_next, trace_stored = with_new_message(block(TROUBLE, "ringpostctl trace"), "orders").splitlines()
    assert "pizza" in host.run(block(TROUBLE, "queue show"))
    assert "why waiting" in host.run(trace_stored)
    host.spawn("ringpostctl consume orders")
    trace = host.spawn(trace_next)
    wait_until("a message is traced", lambda: host.run("ringpostctl publish orders soup") and trace.poll() is not None)
    assert trace.returncode == 0


def test_inspect_and_capture_a_link(start, tmp_path):
    need("tshark")
    node = start(Cluster(port="memif", in_memory=True)).nodes[0]
    env = dict(os.environ, PATH=f"{os.path.dirname(build.program('ringpostctl'))}:{os.environ['PATH']}",
               RINGPOSTCTL_ENDPOINTS=node.client, RINGPOSTCTL_COMMAND_TIMEOUT=f"{WAIT_S}s")
    assert "10.77.0.2" in sh(block(TROUBLE, "show neighbours"), env=env)
    assert "10.77.0.2" in sh(block(TROUBLE, "capture").replace("10.91.0.12", "10.77.0.2"), env=env, cwd=tmp_path)
    assert "10.77.0.2" in run("tshark", "-r", tmp_path / "links.pcapng").stdout
