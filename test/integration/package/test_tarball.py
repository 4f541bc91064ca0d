# SPDX-License-Identifier: Apache-2.0
"""Runs the release's tarball without privileges, from an odd and read-only path in a root that has only busybox."""
import os
import pathlib
import shutil
import socket
import subprocess
import sysconfig

import psutil
import pytest

from harness import build
from harness.certificates import Authority
from harness.common import WAIT_S, need, run, skip, wait_until
from harness.members import RaftCluster
from harness.namespaces import enter_new_network
from harness.ports import free_port
from integration.package import roots

pytestmark = [pytest.mark.long, pytest.mark.downloads, pytest.mark.timeout(7200), pytest.mark.xdist_group("trixie")]

TOP = "/tmp/my tools: ringpost"
USER = "4321:4321"

# The arguments are the root, the only folder that it shares with the test, and a command.
ENTER = f"""
root=$1 shared=$2
shift 2
mount --bind -o ro "$root" "$root"
mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t tmpfs none "$root/run"
mount --bind /dev "$root/dev"
mount --bind "$shared" "$root$shared"
exec chroot --userspec={USER} --groups= "$root" /bin/env -i PATH=/bin RUNTIME_DIRECTORY=/run \\
    sh -c 'cd "$0" 2>/dev/null; exec "$@"' "$PWD" "$@"
"""


class Busybox(roots.Root):
    """A root with busybox, the unpacked tarball, and links to its programs in /bin."""

    def __init__(self, path, tarball, shared):
        super().__init__(path)
        for folder in "/bin", "/dev", "/proc", "/run", "/sys", TOP, shared:
            os.makedirs(f"{path}{folder}")
        (path / "tmp").chmod(0o1777)
        shutil.copy(shutil.which("busybox"), path / "bin")
        run("chroot", path, "/bin/busybox", "--install", "-s", "/bin")
        self.top = path / TOP.lstrip("/")
        run("tar", "-xf", tarball, "-C", self.top, "--strip-components=1", timeout=None)
        for program in os.listdir(self.top / "bin"):
            (path / "bin" / program).symlink_to(f"{TOP}/bin/{program}")
        self.prefix = ["unshare", "--mount", "sh", "-ec", ENTER, "sh", path, shared]

    def ctl_command(self, node, *words):
        return [*self.prefix, "ringpostctl", "--endpoints", node.client, *words]

    def ctl(self, node, *words, **options):
        return run(*self.ctl_command(node, *words), **options).stdout


@pytest.fixture
def tarball(enter):
    need("busybox")
    file = enter(roots.release("trixie")).file("ringpost-*-linux-*.tar.gz")
    enter_new_network()
    return file


def prepare(tmp_path, tarball, nodes):
    """Returns a root, a cluster that will run in it, and the CA of the nodes' listeners at `tls_port`."""
    cluster = RaftCluster(nodes)
    root = Busybox(tmp_path / "root", tarball, cluster.dir)
    ca = Authority(f"{cluster.dir}/ca")
    ca.issue("node", names="DNS:node.test")
    cluster.port = "memif"
    for node in cluster.nodes:
        node.launcher, node.program, node.tls_port = root.prefix, "ringpostd", free_port()
        node.extra.update(
            listen_client_urls=f"http://{node.client},https://127.0.0.1:{node.tls_port}", tls=ca.server_options(),
            nats={"listen": ""}, ports=[{"device": cluster.device(node.index), "ipv4": f"10.77.0.{node.index + 1}/24"}])
    run("chown", "-R", USER, cluster.dir)
    return root, cluster, ca


def test_disk_queue_and_job_across_a_dpdk_link(tmp_path, tarball, enter):
    root, cluster, ca = prepare(tmp_path, tarball, 2)
    enter(cluster).wait_ready()
    first, second = cluster.nodes
    for node in cluster.nodes:
        assert "CapEff:\t0000000000000000" in pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
        node.wait_stat("link_bundles_up", 1)

    connection = socket.create_connection(("127.0.0.1", first.tls_port), WAIT_S)
    with ca.context().wrap_socket(connection, server_hostname="node.test") as session:
        assert session.version() == "TLSv1.3"
        session.sendall(b"POST /v3/maintenance/status HTTP/1.1\r\nHost: node.test\r\nContent-Length: 2\r\n\r\n{}")
        assert session.recv(4096).startswith(b"HTTP/1.1 200")

    worker = subprocess.Popen(root.ctl_command(second, "work", "shout", "--", "tr", "a-z", "A-Z"))
    wait_until("a job succeeds", lambda: "HELLO" in root.ctl(first, "run", "shout", "hello", status=None))
    size, before = 500_000, first.stats("ringpost_port_")
    assert root.ctl(first, "run", "shout", input="a" * size).count("A") == size
    after = first.stats("ringpost_port_")
    for counter in "port_tx_bytes", "port_rx_bytes":
        assert after[counter] - before[counter] >= size
    worker.terminate()
    worker.wait()

    root.ctl(first, "queue", "set", "orders", "durability=disk", "copies=1")
    root.ctl(first, "publish", "orders", "survivor")
    cluster.restart()
    assert "survivor" in root.ctl(second, "consume", "orders", "--count=1")
    cluster.kill()


def add_foreign_code(root):
    """Gives the root plugins that end any process that loads them, and the files that demand those plugins."""
    need("cc")
    run("cc", "-shared", "-nostdlib", "-xc", "-o", root.path / "trap.so", "-",
        input="__attribute__((constructor)) static void trap(void) { __builtin_trap(); }")
    abi = next(root.top.glob("lib/ringpost/librte_eal.so.*")).suffix[1:]
    system = f"usr/lib/{sysconfig.get_config_var('MULTIARCH')}"
    for name in (f"{system}/dpdk/pmds-{abi}.0/librte_net_trap.so.{abi}.0", f"{system}/ossl-modules/trap.so",
                 f"{system}/libnss_trap.so.2", "usr/lib/libnss_trap.so.2", "foreign/libc.so.6"):
        (root.path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(root.path / "trap.so", root.path / name)
    root.write("/etc/ld.so.preload", "/trap.so\n")
    root.write("/etc/nsswitch.conf", "hosts: trap files dns\n")
    root.write("/usr/lib/ssl/openssl.cnf", "openssl_conf=a\n[a]\nproviders=b\n[b]\ntrap=c\n[c]\nmodule=/trap.so\nactivate=1\n")
    root.prefix += ["env", "LD_LIBRARY_PATH=/foreign"]


def test_uses_the_settings_of_the_host_but_not_its_code(tmp_path, tarball, enter):
    root, cluster, ca = prepare(tmp_path, tarball, 1)
    add_foreign_code(root)
    root.write("/etc/hosts", "127.0.0.1 node.test\n")
    root.write("/etc/pki/tls/certs/ca-bundle.crt", pathlib.Path(ca.cert).read_text())
    systemd = enter(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
    systemd.bind("\0notify")
    systemd.settimeout(WAIT_S)
    node, = cluster.nodes
    node.launcher = [*root.prefix, "env", "NOTIFY_SOCKET=@notify"]
    enter(cluster).wait_ready()

    wait_until("the node notifies systemd", lambda: b"READY=1" in systemd.recv(4096))
    assert psutil.Process(node.process.pid).name() == "ringpostd"
    assert node.name in run(*root.prefix, "ringpostctl", f"--endpoints=https://node.test:{node.tls_port}", "nodes").stdout
    assert run(*root.prefix, "etcdctl", f"--endpoints=https://node.test:{node.tls_port}", "put", "a", "b").stdout == "OK\n"
    # OpenSSL makes the certificates.
    run(*root.prefix, "ringpostctl", "init", "a=10.0.0.1", "b=10.0.0.2", "c=10.0.0.3", cwd=cluster.dir)

    node.stop()
    root.write(f"{TOP}/share/ringpost/drivers-config/mine.yaml", "wrong: 1\n")
    node.start()
    assert node.exit_status() != 0
    assert "drivers-config/mine.yaml" in node.log_text()


def test_af_xdp_finds_its_bpf_programs(tmp_path, tarball, enter):
    if "\nXDP " not in pathlib.Path("/proc/net/protocols").read_text():
        skip("the kernel gives no AF_XDP socket")
    run("tar", "-xf", tarball, "-C", tmp_path, "--strip-components=1", timeout=None)
    run("sh", "-ec", "ip link add va up type veth peer vb; ip link set vb up")
    cluster = RaftCluster(1, {"ports": [{"device": "net_af_xdp0,iface=vb", "ipv4": "10.77.0.1/24"}]})
    node, = cluster.nodes
    node.program = tmp_path / "bin/ringpostd"
    enter(cluster).wait_ready()
    node.wait_log("net_af_xdp0: link up")


def test_contents(tmp_path, tarball):
    root = Busybox(tmp_path / "root", tarball, tmp_path)
    for program in "ringpostd", "ringpostctl", "ringperf", "ringpost-http":
        assert build.VERSION in run(*root.prefix, program, "--version").stdout
    for script in "ringpost-check-host", "ringpost-bind-nic", "ringpost-qualify-nic":
        run(root.top / "bin" / script, "--help")
    assert not list(root.top.rglob("libraft*"))
    assert "ExecStart=/usr/local/bin/ringpostd " in (root.top / "lib/systemd/system/ringpost.service").read_text()
    for unit in "ringpost-http.service", "ringpost-relay@.service":
        assert "ExecStart=/usr/local/bin/ringpost-http " in (root.top / "lib/systemd/system" / unit).read_text()
    docs = root.top / "share/doc/ringpost"
    assert not roots.broken_links(docs)
    for licence in "ringpost.txt", "ringpost-http.txt", "raft.txt", "glibc.txt", "dpdk.txt", "etcd.txt", "common-licenses/LGPL-3":
        assert (docs / "licences" / licence).read_text()
