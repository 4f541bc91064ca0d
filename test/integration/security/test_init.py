# SPDX-License-Identifier: Apache-2.0
"""Tests the files that `ringpostctl init` writes, and the nodes that run with them."""
import os
import shutil
import stat
import subprocess

import pytest
import yaml

from clients.programs import functions_python
from harness import build
from harness.common import WAIT_S, need, run, wait_until
from harness.members import SmallCluster
from harness.namespaces import enter_new_network

PUBLIC = ("ca.pem", "node.pem", "ringpost.yml")


def init(folder, *hosts, status=0):
    return run(build.program("ringpostctl"), "init", "--dir", folder, *hosts, status=status, umask=0)


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def configuration(folder, host):
    return yaml.safe_load((folder / "hosts" / host / "ringpost.yml").read_text())


class Host:
    """Runs a node with the files for /etc/ringpost. The node's data and sockets are in `home`."""

    def __init__(self, home):
        home.mkdir()
        self.home, self.data = home, home / "data"
        self.command = [build.program("ringpostd"), "--config", home / "ringpost.yml", "--admin-socket", home / "admin"]

    def install(self, files):
        text = (files / "ringpost.yml").read_text()
        for folder, own in (("/etc/ringpost", files), ("/var/lib/ringpost", self.data), ("/run/ringpost", self.home)):
            text = text.replace(folder, str(own))
        (self.home / "ringpost.yml").write_text(text)

    def start(self, *flags):
        self.process = subprocess.Popen([*self.command, *flags])

    def kill(self):
        self.process.kill()
        self.process.wait(WAIT_S)

    def ctl(self, *words):
        """Repeats a command until the node accepts it, and returns the output."""
        command = [build.program("ringpostctl"), "--endpoints", f"unix:{self.home}/admin", *words]
        return wait_until(f"`{words[0]}` succeeds", lambda: run(*command)).stdout

    def refuses(self, remedy):
        for flags in (["--check-config"], []):
            assert remedy in run(*self.command, *flags, status=13).stderr


def test_cluster_of_the_files(netns, tmp_path):
    """Three members and an edge node form a healthy cluster that requires a login."""
    need("etcdctl")
    folder = tmp_path / "cluster"
    init(folder, "a=127.0.0.2", "b=127.0.0.3", "c=127.0.0.4")
    for files in (*(folder / "hosts").iterdir(), folder / "edge"):
        host = Host(tmp_path / files.name)
        host.install(files)
        host.start()

    def as_root(command, status=0):
        return run("sh", "-c", f". {folder}/env; {build.program('ringpostctl')} {command}", status=status).stdout

    wait_until("the cluster is healthy", lambda: "4 of 4 nodes: 0 errors" in as_root("doctor", status=None))
    for queue in ("tasks", "videos"):
        as_root(f"task submit {queue} x")
        assert " disk " in as_root(f"copies {queue}")
    as_root("queue set orders durability=disk")
    as_root("publish orders pizza")
    assert as_root("consume orders -n 1") == "pizza\n"
    stranger = run("etcdctl", "--endpoints", "https://127.0.0.2:2379", "--cacert", folder / "ca.pem", "get", "k", status=1)
    assert "user name is empty" in stranger.stderr


@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_env_file_serves_a_python_app(tmp_path):
    python = functions_python()
    enter_new_network()
    folder = tmp_path / "cluster"
    init(folder, "a=127.0.0.2")
    member = Host(tmp_path / "a")
    member.install(folder / "hosts/a")
    member.start()
    program = "import ringpost; ringpost.App().function(name='f')(lambda: 1).submit()"
    wait_until("the app submits a task", lambda: run("sh", "-c", f'. {folder}/env; exec "$@"', "sh", python, "-c", program))


def test_edge_node_survives_a_full_disk_and_a_reboot(netns, tmp_path):
    """The host's /run is smaller than queues.disk_reserve_bytes."""
    need("etcdctl")
    folder = tmp_path / "cluster"
    init(folder, "a=127.0.0.2")
    member, edge = Host(tmp_path / "a"), Host(tmp_path / "edge")

    def as_root(command, status=0):
        return run("sh", "-c", f". {folder}/env; {command}", status=status).stdout

    run("mount", "-t", "tmpfs", "-o", "size=32M", "none", edge.home)
    member.install(folder / "hosts/a")
    member.start()
    wait_until("the member adds a user", lambda: as_root("etcdctl user add shop:secret"))
    as_root("etcdctl user grant-role shop root")
    shop = ("--user", "shop:secret")
    member.ctl(*shop, "queue", "set", "orders", "durability=disk")

    for boot in ("first", "second"):
        edge.data.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=4k", "none", edge.data)
        (edge.data / "model").write_bytes(bytes(4096))
        edge.install(folder / "edge")
        edge.start("--health-grace-ms=0")
        edge.ctl(*shop, "publish", "orders", boot)
        assert member.ctl(*shop, "consume", "orders", "-n", "1") == f"{boot}\n"
        wait_until("the edge node has found its directory small",
                   lambda: "durable_disk_full 1" in edge.ctl(*shop, "stats", "ringpost_durable_disk_full"))
        assert "disk_full" not in edge.ctl(*shop, "status")
        edge.kill()
        run("umount", edge.data)
        run("find", edge.home, "-mindepth", "1", "-delete")
    run("umount", edge.home)


def test_check_of_a_directory_that_the_service_creates(netns):
    run("mount", "-t", "tmpfs", "-o", "ro", "none", "/run")
    check = run(build.program("ringpostd"), "--data-dir=/run/ringpost/edge", "--check-config")
    assert "data_dir: /run/ringpost does not exist" in check.stderr


def test_data_of_a_lone_node(netns, tmp_path):
    host = Host(tmp_path / "host")
    host.install(build.ROOT / "tools/packaging")
    host.start()
    host.ctl("queue", "set", "orders", "durability=disk")
    host.ctl("publish", "orders", "pizza")
    host.kill()

    init(tmp_path / "two", "a=127.0.0.2", "b=127.0.0.3")
    host.install(tmp_path / "two/hosts/a")
    host.refuses("To keep the data, remove initial_cluster")
    init(tmp_path / "one", "a=127.0.0.2")
    host.install(tmp_path / "one/hosts/a")
    host.refuses('set initial_cluster_token to "etcd-cluster"')
    host.start("--initial-cluster-token=etcd-cluster")
    login = "root:" + (tmp_path / "one/root-password").read_text().strip()
    assert host.ctl("--user", login, "consume", "orders", "-n", "1") == "pizza\n"


def test_data_of_a_member(netns, tmp_path):
    host = Host(tmp_path / "host")
    for name in ("old", "new"):
        init(tmp_path / name, "a=127.0.0.2")
    host.install(tmp_path / "old/hosts/a")
    host.start()
    host.ctl("doctor")
    host.kill()
    host.install(tmp_path / "new/hosts/a")
    host.refuses(configuration(tmp_path / "old", "a")["initial_cluster_token"])


def test_files(tmp_path):
    need("openssl")
    folder = tmp_path / "it's a cluster"
    init(folder, "a.example.com", "b=192.0.2.2", "c=fd00::3")
    for path in (folder, *folder.rglob("*")):
        mode = stat.S_IMODE(path.stat().st_mode)
        assert mode == (0o700 if path.is_dir() else 0o644 if path.name in PUBLIC or path.parent.name == "members" else 0o600)
    assert (folder / "ca.key").read_bytes() not in contents(folder / "hosts").values()
    for host, *name in (("a.example.com", "-verify_hostname", "a.example.com"), ("b", "-verify_ip", "192.0.2.2"),
                        ("c", "-verify_ip", "fd00::3")):
        for purpose in ("sslserver", "sslclient"):
            run("openssl", "verify", "-x509_strict", "-purpose", purpose, *name, "-CAfile", folder / "ca.pem",
                folder / "hosts" / host / "node.pem")
        run(build.program("ringpostd"), "--config", folder / "hosts" / host / "ringpost.yml", "--dump-config")
    login = run("sh", "-c", '. "$0"; echo "$ETCDCTL_USER"', folder / "env").stdout
    assert login == "root:" + (folder / "root-password").read_text()


def test_further_host(tmp_path):
    folder = tmp_path / "cluster"
    init(folder, "a", "b=192.0.2.2")
    before = contents(folder)
    init(folder, "c")
    assert before.items() <= contents(folder).items()
    first, later = configuration(folder, "a"), configuration(folder, "c")
    assert later["initial_cluster"] == [*first["initial_cluster"], "c=https://c:2380"]
    assert later["initial_cluster_token"] == first["initial_cluster_token"]
    for name in ("ca.pem", "cluster-secret", "root-password"):
        assert (folder / "hosts/c" / name).read_bytes() == (folder / "hosts/a" / name).read_bytes()

    before = contents(folder)
    assert "hosts/a exists" in init(folder, "d", "a", status=1).stderr
    assert "conflicts with the member b=192.0.2.2" in init(folder, "d=192.0.2.2", status=1).stderr
    assert contents(folder) == before
    os.remove(folder / "ca.key")
    assert "ca.key: No such file" in init(folder, "d", status=1).stderr


def certified_names(folder, host):
    text = run("openssl", "x509", "-noout", "-ext", "subjectAltName", "-in", folder / "hosts" / host / "node.pem").stdout
    return [name.split(":", 1)[1].lower() for name in text.splitlines()[1].split(",")]


@pytest.mark.parametrize("is_running", [False, True], ids=["new", "running"])
@pytest.mark.parametrize("port, options", [
    ("10.91.0.1", {"listen": ["192.0.2.1:4222", "10.91.0.1:4222"]}),
    ("fd91:0:0:0:0:0:0:1", {"listen": ["192.0.2.1:4222", "[fd91:0:0:0:0:0:0:1]:4222"]}),
    ("fast", {"listen": "192.0.2.1:4222", "port_advertise": "fast:4222"}),
    ("fast=10.91.0.1", {"listen": ["192.0.2.1:4222", "10.91.0.1:4222"], "port_advertise": "fast:4222"})])
def test_renewals_keep_the_port(tmp_path, port, options, is_running):
    need("openssl")
    folder = tmp_path / "cluster"
    assert ("`ports` needs" in init(folder, "a=192.0.2.1" if is_running else f"a=192.0.2.1,{port}", "b").stdout) != is_running
    for host in [f"a,{port}", "a"] if is_running else ["a", f"a,{port}"]:
        shutil.rmtree(folder / "hosts/a")
        init(folder, host)
        assert certified_names(folder, "a") == ["a", "192.0.2.1", *port.split("=")]
        assert configuration(folder, "a")["nats"] == {"advertise": "192.0.2.1:4222", "tls": True, **options}

    shutil.rmtree(folder / "hosts/a")
    assert f"delete {folder}/ports/a" in init(folder, "a,10.91.0.2", status=1).stderr
    (folder / "ports/a").unlink()
    init(folder, "a")
    assert certified_names(folder, "a") == ["a", "192.0.2.1"]


@pytest.mark.parametrize("port, entry, nats", [
    ("10.91.0.1/24,device=0000:00:10.0", {"device": "0000:00:10.0", "ipv4": "10.91.0.1/24"},
     {"listen": ["192.0.2.1:4222", "10.91.0.1:4222"]}),
    ("fast=10.91.0.1/32,device=net_af_packet0,iface=nic,gateway=10.1.0.1,framecnt=1024",
     {"device": "net_af_packet0,iface=nic,framecnt=1024", "ipv4": "10.91.0.1/32", "gateway": "10.1.0.1"},
     {"listen": ["192.0.2.1:4222", "10.91.0.1:4222"], "port_advertise": "fast:4222"}),
    ("fd91:0:0:0:0:0:0:1/64,gateway=fe80::1,device=02:00:00:00:00:01",
     {"device": "02:00:00:00:00:01", "ipv6": "fd91:0:0:0:0:0:0:1/64", "gateway": "fe80::1"},
     {"listen": ["192.0.2.1:4222", "[fd91:0:0:0:0:0:0:1]:4222"]})])
def test_whole_appliance(tmp_path, port, entry, nats):
    """A renewal, or the replacement of the host, gives the same port, listener and names."""
    need("openssl")
    folder = tmp_path / "cluster"
    init(folder, f"a=192.0.2.1,{port}", "b")
    for host in ("a", f"a,{port}", "a"):
        assert certified_names(folder, "a") == ["a", "192.0.2.1", *port.split("/")[0].split("=")]
        assert configuration(folder, "a")["ports"] == [entry]
        assert configuration(folder, "a")["nats"] == {"advertise": "192.0.2.1:4222", "tls": True, **nats}
        shutil.rmtree(folder / "hosts/a")
        init(folder, host)
    run(build.program("ringpostd"), "--config", folder / "hosts/a/ringpost.yml", "--dump-config")


@pytest.mark.parametrize("port, cause", [
    ("10.91.0.1,device=0000:00:10.0", "prefix length"), ("fast/24,device=0000:00:10.0", "needs an IP address"),
    ("10.91.0.1/24", "needs device="), ("10.91.0.1/24,gateway=10.91.0.9", "needs device="),
    ("10.91.0.1/24,0000:00:10.0", "give device=DEVICE"), ("10.91.0.1/24,device=eth1", "PCI address"),
    ("10.91.0.1/24,device=0000:00:10", "PCI address"), ('10.91.0.1/24,device=net_tap0,iface="', "PCI address"),
    ("10.91.0.1/24,device=00:10.0,device=00:11.0", "each once"), ("10.91.0.1/24,device=00:10.0,mtu=9000", "other options"),
    ("10.91.0.1/24,device=00:10.0,router=10.91.0.9", "only gateway="), ("10.91.0.1/24,device=00:10.0,gateway=", "only gateway="),
    ("10.91.0.1/33,device=00:10.0", "ports[0].ipv4"), ("224.0.0.1/24,device=00:10.0", "not a unicast address"),
    ("10.91.0.1/24,device=00:10.0,gateway=router", "must be an IP address"),
    ("10.91.0.1/24,device=00:10.0,gateway=10.92.0.1", "not in the port's network"),
    ("10.91.0.1/24,device=00:10.0,gateway=fd00::1", "not in the port's network"),
    ("10.91.0.0/24,device=00:10.0", "address of a host"), ("10.91.0.63/26,device=00:10.0", "address of a host"),
    ("10.91.0.2/24,device=00:10.0", "already uses")])
def test_bad_ports(tmp_path, port, cause):
    assert cause in init(tmp_path / "cluster", "good,10.91.0.2/24,device=00:10.0", f"a,{port}", status=2).stderr
    assert not (tmp_path / "cluster").exists()


def test_a_port_that_looks_like_a_host_needs_its_mark(tmp_path):
    need("openssl")
    assert "a,port=fast" in init(tmp_path / "cluster", "a,fast", "b", status=2).stderr
    init(tmp_path / "cluster", "a,port=fast", "b")
    assert certified_names(tmp_path / "cluster", "a") == ["a", "fast"]


def test_env_reads_a_password_that_was_saved_on_windows(tmp_path):
    init(tmp_path / "cluster", "a")
    (tmp_path / "cluster/root-password").write_bytes("\ufeffsésame\r\n".encode())
    assert run("sh", "-c", '. cluster/env; printf %s "$RINGPOST_PASSWORD"', cwd=tmp_path).stdout == "sésame"


def test_the_ports_urls_appear_once_every_member_has_a_port(tmp_path):
    folder = tmp_path / "cluster"
    assert "RINGPOST_SERVERS" not in init(folder, "a,10.91.0.1/24,device=00:10.0", "b").stdout
    env = (folder / "env").read_text()
    shutil.rmtree(folder / "hosts/b")

    steps = init(folder, "b,fd91::2/64,device=00:10.0").stdout

    assert "export RINGPOST_SERVERS='tls://10.91.0.1:4222,tls://[fd91::2]:4222'" in steps and "need a route" in steps
    assert (folder / "env").read_text() == env
    assert "='tls://fast:4222'" in init(tmp_path / "named", "a,fast=10.91.0.1/24,device=00:10.0").stdout


@pytest.fixture
def running(tmp_path):
    """Returns the folder of a cluster, and the configuration that has been fetched from its member `a`."""
    folder, current = tmp_path / "cluster", tmp_path / "current.yml"
    init(folder, "a=192.0.2.1", "b")
    shutil.move(folder / "hosts/a/ringpost.yml", current)
    shutil.rmtree(folder / "hosts/a")
    return folder, current


def test_port_joins_the_operators_settings(running):
    folder, current = running
    own = current.read_text().replace("\nnats:\n", "\nnats:\n  connections: 777  # größer\n") + "log_level: debug"
    current.write_text(own)
    expected = yaml.safe_load(own)
    expected["ports"] = [{"device": "00:10.0", "ipv4": "10.91.0.1/24"}]
    expected["nats"] |= {"listen": ["192.0.2.1:4222", "10.91.0.1:4222"], "port_advertise": "fast:4222"}
    # The second run repeats a step that was interrupted after the installation.
    for _ in range(2):
        assert "ringpost-files/ringpost.yml" in init(folder, "--from", current, "a,fast=10.91.0.1/24,device=00:10.0").stdout
        assert configuration(folder, "a") == expected
        shutil.move(folder / "hosts/a/ringpost.yml", current)
        shutil.rmtree(folder / "hosts/a")
    assert "# größer" in current.read_text()


def test_operators_own_port_stays(running):
    folder, current = running
    bond = {"device": "net_bonding0", "members": ["00:10.0", "00:11.0"], "ipv4": "10.91.0.1/24", "mtu": 9000}
    current.write_text(f"{current.read_text()}ports: [{bond}]\n")
    init(folder, "--from", current, "a,10.91.0.1")
    assert configuration(folder, "a")["ports"] == [bond]
    assert configuration(folder, "a")["nats"]["listen"] == ["192.0.2.1:4222", "10.91.0.1:4222"]


@pytest.mark.parametrize("old, new, remedy", [
    ('"192.0.2.1:4222"\n  adv', '"0.0.0.0:4222"\n  adv', 'add "10.91.0.1:4222" to that list'),
    ("\nnats:", "\nports: [{device: '00:11.0', ipv4: 10.91.0.1/24}]\nnats:", "correct that option"),
    ("\nnats:", "\nports: [{device: '00:10.0', ipv4: 10.91.0.1/24, gateway: 10.91.0.9}]\nnats:", "append ,gateway=10.91.0.9"),
    ('name: "a"', 'name: "b"', "fetch the file from a"), ("\nnats:", "\nnatz:", "unknown key")])
def test_settings_that_conflict_with_the_port(running, old, new, remedy):
    folder, current = running
    current.write_text(current.read_text().replace(old, new))
    before = contents(folder)
    assert remedy in init(folder, "--from", current, "a,10.91.0.1/24,device=00:10.0", status=1).stderr
    assert contents(folder) == before


def test_steps_never_replace_a_running_configuration_unasked(running):
    steps = init(running[0], "a,10.91.0.1/24,device=00:10.0").stdout
    assert "--from FILE" in steps and "ringpost-files/node.* /etc/ringpost" in steps


def test_ports_have_names_or_none(tmp_path):
    assert "name all ports or none" in init(tmp_path / "cluster", "a,10.91.0.1", "b,fast=10.91.0.2", status=2).stderr


def test_edge_files(tmp_path):
    folder = tmp_path / "cluster"
    assert "has no cluster" in init(folder, status=2).stderr
    init(folder, "a", "b")
    assert "edge exists" in init(folder, status=1).stderr

    shutil.rmtree(folder / "edge")
    before = contents(folder)
    init(folder)
    assert before.items() <= contents(folder).items()
    assert sorted(os.listdir(folder / "edge")) == ["ca.pem", "cluster-secret", "metrics-password", "node.key", "node.pem",
                                                   "ringpost.yml"]
    edge = yaml.safe_load((folder / "edge/ringpost.yml").read_text())
    for option in ("initial_cluster", "initial_cluster_token", "links", "tls"):
        assert edge[option] == configuration(folder, "a")[option]


def test_shared_certificate_is_only_for_edge_nodes(tmp_path):
    """An edge node may also have a certificate for its own address."""
    init(tmp_path / "cluster", "a=127.0.0.2")
    c = SmallCluster(0, "https")

    def create(files, **options):
        files = tmp_path / "cluster" / files
        tls = {"peer_cert_file": f"{files}/node.pem", "peer_key_file": f"{files}/node.key", "peer_ca_file": f"{files}/ca.pem"}
        n = c.create(tls=tls, **options)
        n.peer_url = n.peer_url.replace("127.0.0.1", "127.0.0.2")
        n.extra["initial_cluster"] = sorted({f"{m.name}={m.peer_url}" for m in (c.nodes[0], n)})
        n.flags = ["--links-tls=true"]
        return n

    founder = create("hosts/a")
    with c:
        c.start(create("edge", edge=True), create("hosts/a", edge=True))
        c.join()
        create("edge").start()
        wait_until("the certificate is refused", lambda: "certificate" in founder.run_ctl("doctor", status=None).stdout.lower())
        c.kill()


def test_growth_from_one_host(tmp_path):
    """With an empty data_dir, a host whose configuration lists no peer would found a second cluster."""
    folder = tmp_path / "cluster"
    init(folder, "m=192.0.2.1")
    before = contents(folder)
    assert "m would found a second cluster" in init(folder, "b", "c", status=1).stderr
    assert contents(folder) == before

    shutil.rmtree(folder / "hosts/m")
    steps = init(folder, "b", "m", "c").stdout
    assert "root@192.0.2.1 'install -g ringpost -m 440 ringpost-files/* " in steps
    for host in "mbc":
        assert configuration(folder, host)["initial_cluster"] == [
            "m=https://192.0.2.1:2380", "b=https://b:2380", "c=https://c:2380"]


@pytest.mark.parametrize("hosts", ["a a", "a=192.0.2.1 b=192.0.2.1", "a=b b=192.0.2.1", "a=192.0.2.1 b=a",
                                   "../a", "a:2380", "a=", "a=0.0.0.0", "a=192.0.2.256",
                                   "a,b,c", "a=b=c", "a" * 200, "a,", "a,a", "a,good", "a,p b,p", "a,b b", "a,p=q",
                                   "a,192.0.2.1/24", "a,192.0.2.1=192.0.2.2"])
def test_bad_hosts(tmp_path, hosts):
    init(tmp_path / "cluster", "good", *hosts.split(), status=2)
    assert not (tmp_path / "cluster").exists()


def test_foreign_file(tmp_path):
    """A file that is in the way stays as it is, and the failed run leaves nothing behind."""
    folder = tmp_path / "cluster"
    folder.mkdir()
    (folder / "root-password").write_text("mine")
    assert "root-password: File exists" in init(folder, "a", status=1).stderr
    assert [(path.name, path.read_text()) for path in folder.iterdir()] == [("root-password", "mine")]
