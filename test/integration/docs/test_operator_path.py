# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of docs/paths/operator.md, then adds hosts and replaces credentials as the guides describe.

Each host is a network namespace with its own /etc/ringpost, /var/lib and /run. Small scripts stand in for ssh, scp and
systemctl. The nodes run the command line of the packaged service, as the unprivileged user ringpost. Prometheus is real.
The stand-ins for tools/package and apt-get install nothing; integration/package tests the packages.
"""
import contextlib
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess

import pytest

from clients.programs import nats_tool
from clients.sdk.drivers import DRIVERS, Requester, Worker
from harness import build, nats_wire
from harness.common import need, need_library, run, skip, wait_until
from harness.guides import follow
from harness.namespaces import Namespace, enter_new_mounts

HOSTS = [f"node{i}.example.com" for i in range(1, 5)]
# The hosts of edge nodes are in no name server.
EDGES = ["10.98.0.5", "10.98.0.6", "10.98.0.7"]
ACCOUNT = 64123
SSH = """host={hosts}/${{1#root@}}
exec env -i PATH="$PATH" ip netns exec $(cat $host/namespace) unshare --uts sh -ec '
    hostname $(cat $0/namespace)
    mount --bind $0/etc /etc/ringpost; mount --bind $0/hosts /etc/hosts
    mount --bind $0/lib /var/lib; mount --bind $0/run /run
    cd $0/home; eval "$1"' $host "$2"
"""
SCP = """[ "$1" != -r ] || shift
target=${{2#root@}}
cp -r "$1" {hosts}/${{target%%:*}}/home/${{target#*:}}
"""
# A node inherits the lock on descriptor 9, so the next start waits for the node's exit.
SYSTEMCTL = """case "$*" in
"disable --now ringpost") exit ;;
"reload ringpost") exec ringpostctl --endpoint unix:/run/ringpost/admin.sock reload >&2 ;;
"restart prometheus")
    prometheus --config.file /etc/prometheus/prometheus.yml --storage.tsdb.path tsdb >prometheus.log 2>&1 &
    exit ;;
esac
[ ! -e log.pid ] || kill $(cat log.pid)
exec 9>lock; flock -w 60 9
install -d -o ringpost -g ringpost -m 700 /var/lib/ringpost /run/ringpost
touch /run/ringpostd; mount --bind {daemon} /run/ringpostd; log=$PWD/log; cd /
earlier=$(grep -sc ' ready: ' $log || true)
RUNTIME_DIRECTORY=/run/ringpost setpriv --reuid ringpost --regid ringpost --clear-groups /run/ringpostd {arguments} >>$log 2>&1 &
echo $! >$log.pid
[ "$2" != --no-block ] || exit 0
for attempt in $(seq 600); do
    [ $(grep -c ' ready: ' $log) = "$earlier" ] || exit 0
    sleep 0.1
done
exit 1
"""
APT_GET = """for word; do
    case $word in *.deb) [ -e $word ] || echo "$word does not exist" ;; esac
done
"""
PACKAGE = "mkdir build-packages; touch build-packages/ringpost_1_amd64.deb\n"


def section(path, begin, end):
    page = (build.ROOT / "docs" / path).read_text()
    return page[page.index(begin):page.index(end)]


def prepare_etc(folder):
    """Replaces /etc with a copy that has the account ringpost and the names of the hosts."""
    run("cp", "-a", "/etc", folder)
    etc = folder / "etc"
    for name in ("ringpost", "prometheus", "apt/sources.list.d"):
        (etc / name).mkdir(parents=True, exist_ok=True)
    for name, line in (("passwd", f"ringpost:x:{ACCOUNT}:{ACCOUNT}::/:/bin/false\n"), ("group", f"ringpost:x:{ACCOUNT}:\n")):
        (etc / name).write_text(line + (etc / name).read_text())
    (etc / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"10.98.0.{i} {h}\n" for i, h in enumerate(HOSTS, 1)))
    run("mount", "--bind", etc, "/etc")


def prepare_hosts(enter, folder):
    """Creates the hosts, and moves the test to the network between them."""
    hub = enter(Namespace("hub"))
    hub.sh("ip link add hub up type bridge; ip addr add 10.98.0.100/24 dev hub")
    for i, name in enumerate(HOSTS + EDGES, 1):
        space, host = enter(Namespace(i)), folder / name
        hub.connect(f"n{i}", space, "eth")
        hub.ip("link", "set", f"n{i}", "master", "hub")
        space.ip("addr", "add", f"10.98.0.{i}/24", "dev", "eth")
        run("install", "-d", "-m", "755", *(host / part for part in ("etc", "lib", "run", "home")))
        (host / "namespace").write_text(space.name)
        # Debian's installer maps a host's own name to a loopback address.
        (host / "hosts").write_text(pathlib.Path("/etc/hosts").read_text().replace(f"10.98.0.{i} ", "127.0.1.1 "))
        (host / "hosts").chmod(0o644)
    hub.enter()


@pytest.fixture
def shell(enter, tmp_path):
    """The operator's shell, after the commands that create the cluster of three."""
    need("etcdctl", "setpriv")
    need_library("raft")
    if not enter_new_mounts():
        skip("cannot create a mount namespace")
    prepare_etc(tmp_path)
    prepare_hosts(enter, tmp_path / "hosts")
    service = (build.ROOT / "tools/packaging/debian/ringpost.service").read_text()
    arguments = re.search(r"^ExecStart=\S+ (.*)", service, re.M)[1]
    programs = tmp_path / "bin"
    programs.mkdir()
    (tmp_path / "tools").mkdir()
    for name, text in (("bin/ssh", SSH), ("bin/scp", SCP), ("bin/systemctl", SYSTEMCTL), ("bin/apt-get", APT_GET),
                       ("bin/apt-cache", ""), ("tools/package", PACKAGE)):
        script = text.format(hosts=tmp_path / "hosts", daemon=build.program("ringpostd"), arguments=arguments)
        (tmp_path / name).write_text("#!/bin/sh -e\n" + script)
        (tmp_path / name).chmod(0o755)
    (programs / "ringpostctl").symlink_to(build.program("ringpostctl"))
    env = {name: value for name, value in os.environ.items() if not name.startswith("ETCDCTL_")}
    env.update(PATH=f"{programs}:{env['PATH']}", HOME=str(tmp_path), no_proxy="*")
    bash = subprocess.Popen(["bash"], stdin=subprocess.PIPE, text=True, cwd=tmp_path, env=env, start_new_session=True)
    try:
        follow(bash, tmp_path, section("paths/operator.md", "## Before you begin", "## 3. "))
        yield bash
    finally:
        # The nodes have lost their parents, so the sandbox does not find them.
        for pid in tmp_path.glob("hosts/*/home/log.pid"):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid.read_text()), signal.SIGKILL)
        for log in sorted(tmp_path.glob("hosts/*/home/log")):
            print(f"--- {log}\n{log.read_text()}")


def as_root(folder, command):
    return run("sh", "-c", f". ringpost-cluster/env; PATH={folder}/bin:$PATH; {command}", cwd=folder).stdout


def login(folder):
    return {"user": "root", "password": (folder / "ringpost-cluster/root-password").read_text().strip()}


def monitor(shell, folder):
    """Follows the step for Prometheus, with shorter intervals and with the alert rules of the source tree."""
    step = section("paths/operator.md", "## 5. ", "## 6. ")
    follow(shell, folder, step.replace("15s", "1s").replace("/usr/share/ringpost", str(build.ROOT / "tools/grafana")))
    assert "RingpostDown" in run("curl", "-s", "--noproxy", "*", "localhost:9090/api/v1/rules").stdout


def test_path(shell, tmp_path):
    need("prometheus", "curl")
    follow(shell, tmp_path, section("paths/operator.md", "## 3. ", "## 5. "))
    stranger = run("etcdctl", "--endpoints", f"https://{HOSTS[0]}:2379", "--cacert", tmp_path / "ringpost-cluster/ca.pem",
                   "get", "greeting", status=1)
    assert "user name is empty" in stranger.stderr
    as_root(tmp_path, 'ETCDCTL_USER="oncall:$(cat oncall-password)" ringpostctl status')

    monitor(shell, tmp_path)
    follow(shell, tmp_path, section("paths/operator.md", "## 6. ", "## Where to go next"))
    for host in HOSTS[:3]:
        assert (tmp_path / "hosts" / host / "home/log").read_text().count(" ready: ") == 2

    follow(shell, tmp_path, section("how-to/raft.md", "## Add a member", "### Add a member by hand"))
    assert as_root(tmp_path, "etcdctl member list").count("started") == 4
    follow(shell, tmp_path, section("how-to/security.md", "## Renew a certificate", "## Change root's password"))


def test_restore_on_empty_hosts(shell, tmp_path):
    """The application keeps its CA and its login, and gets its message back."""
    follow(shell, tmp_path, section("paths/operator.md", "## 3. ", "## 5. "))
    follow(shell, tmp_path, section("paths/operator.md", "## 6. ", "## 7. "))
    for host in HOSTS[:3]:
        as_root(tmp_path, f"ssh root@{host} 'kill -9 $(cat log.pid); flock lock rm -r log.pid /var/lib/ringpost /etc/ringpost/*'")

    follow(shell, tmp_path, section("paths/operator.md", "Copy the files to the hosts", "## 3. "))
    as_root(tmp_path, "ringpostctl restore ringpost.backup")
    follow(shell, tmp_path, section("paths/operator.md", "The message from step 4", "## Where to go next"))


def start_edges(shell, folder, edges):
    follow(shell, folder, f"```sh\nedges='{' '.join(edges)}'\n```")
    follow(shell, folder, section("how-to/edge-nodes.md", "## Add an edge node", "## Remove an edge node"))


def linked_peers(folder, host):
    command = "ringpostctl --endpoint unix:/run/ringpost/admin.sock --local stats --sum ringpost_link_bundles_up"
    return int(as_root(folder, f"ssh root@{host} '{command}'").split()[-1])


def check_edges(folder, first, second):
    """Checks the health and the links of a cluster with two edge nodes, and passes a message between their local clients."""
    wait_until("the cluster is healthy", lambda: "5 of 5 nodes: 0 errors, 0 warnings" in as_root(folder, "ringpostctl doctor"))
    for host in (first, second):
        wait_until(f"{host} has all links", lambda: linked_peers(folder, host) == 4)
    local = "ringpostctl --endpoints https://localhost:2379 --cacert /etc/ringpost/ca.pem --user shop:$(cat shop-password)"
    as_root(folder, f'ssh root@{first} "{local} publish --create shop-edge hello"')
    assert "hello" in as_root(folder, f'ssh root@{second} "{local} consume --create shop-edge --count 1"')


def test_edge_nodes(shell, tmp_path):
    """The hosts share one set of files, which `init` has added to a folder without it."""
    follow(shell, tmp_path, section("paths/operator.md", "## 3. ", "## 4. "))
    shutil.rmtree(tmp_path / "ringpost-cluster/edge")
    as_root(tmp_path, "ringpostctl init")
    start_edges(shell, tmp_path, EDGES[:2])
    check_edges(tmp_path, *EDGES[:2])
    for log in tmp_path.glob("hosts/*/home/log"):
        assert not re.search("(refused a link|cannot connect).*not a configured peer", log.read_text())
    with Namespace(len(HOSTS) + 1).inside():
        shop = {"user": "shop", "pass": (tmp_path / "shop-password").read_text().strip()}
        trust = ssl.create_default_context(cafile=tmp_path / "ringpost-cluster/ca.pem")
        client = nats_wire.Client("127.0.0.1:4222", trust, **shop)
        assert client.must("$RP.PUB.shop-edge", "hello")["id"]
        # A client trusts only the addresses that arrive over TLS, which the greeting does not.
        assert any(f"{HOSTS[0]}:4222" in info["connect_urls"] for info in client.infos[1:])
    for password in ("", login(tmp_path)["password"]):
        etcdctl = f"etcdctl --endpoints https://127.0.0.1:2379 --cacert /etc/ringpost/ca.pem --user root:{password}"
        as_root(tmp_path, f"! ssh root@{EDGES[0]} '{etcdctl} get greeting'")


@pytest.mark.long
def test_lock_out(shell, tmp_path):
    """The host that is locked out keeps running. Neither its old certificate nor its old secret lets it in again."""
    need("openssl")
    kept, thief, later = EDGES
    follow(shell, tmp_path, section("paths/operator.md", "## 3. ", "## 4. "))
    start_edges(shell, tmp_path, [kept, thief])
    check_edges(tmp_path, kept, thief)
    stolen = shutil.copytree(tmp_path / "ringpost-cluster/edge", tmp_path / "stolen")

    follow(shell, tmp_path, f"```sh\nedges={kept}\n```")
    follow(shell, tmp_path, section("how-to/security.md", "## Rotate the secret", "## Secure a cluster by hand"))
    wait_until("the host has lost its links", lambda: linked_peers(tmp_path, thief) == 0)
    # A host that is set up again from the folder must refuse the certificate too.
    for member in HOSTS[:3]:
        for file in (tmp_path / "hosts" / member / "etc").iterdir():
            assert (tmp_path / "ringpost-cluster/hosts" / member / file.name).read_text() == file.read_text()
    host = tmp_path / "hosts" / thief
    as_root(tmp_path, f"ringpostctl member remove {(host / 'namespace').read_text()}")
    for renewed, refusal in ((["cluster-secret"], "fatal alert"), (["node.pem", "node.key"], "another secret")):
        as_root(tmp_path, f"ssh root@{thief} 'kill -9 $(cat log.pid); flock lock rm log log.pid'")
        for name in ("cluster-secret", "node.pem", "node.key"):
            shutil.copyfile((tmp_path / "ringpost-cluster/edge" if name in renewed else stolen) / name, host / "etc" / name)
        as_root(tmp_path, f"ssh root@{thief} 'systemctl restart --no-block ringpost'")
        wait_until("the node is refused", lambda: refusal in (host / "home/log").read_text())
        assert "joining the cluster" not in (host / "home/log").read_text()

    start_edges(shell, tmp_path, [later])
    check_edges(tmp_path, kept, later)


@pytest.fixture
def clients():
    """The drivers of the SDKs, and the NATS CLI. The downloads must precede the move to another network."""
    return {name: DRIVERS[name]() for name in ("python", "go")}, nats_tool("nats")


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.timeout(1800)
def test_nats_clients(clients, shell, enter, tmp_path):
    drivers, nats = clients
    urls = ",".join(f"tls://{host}:4222" for host in HOSTS[:3])
    options = {"ca": str(tmp_path / "ringpost-cluster/ca.pem"), **login(tmp_path)}
    for name, command in drivers.items():
        enter(Worker(command, urls, name, **options))
        requester = enter(Requester(command, urls, **options))
        assert requester.outcome(requester.start(name, "echo"))[0] == "done"
    as_root(tmp_path, f"{nats} stream ls")
