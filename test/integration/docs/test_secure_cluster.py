# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of "Create a secured cluster" in the security guide, and uses the cluster with stock clients.

Each host is a network namespace with its own /etc/ringpost, /var/lib and /run. Small scripts stand in for ssh, scp and
systemctl. The nodes run the command line of the packaged service, as the unprivileged user ringpost.
"""
import contextlib
import os
import pathlib
import re
import signal
import subprocess

import pytest

from clients.programs import nats_tool
from clients.sdk.drivers import DRIVERS, Requester, Worker
from harness import build
from harness.common import need, need_library, run, skip
from harness.guides import follow
from harness.namespaces import Namespace, enter_new_mounts

HOSTS = [f"node{i}.example.com" for i in range(1, 5)]
ACCOUNT = 64123
SSH = """host={hosts}/${{1#root@}}
exec ip netns exec $(cat $host/namespace) sh -ec '
    mount --bind $0/etc /etc/ringpost; mount --bind $0/hosts /etc/hosts
    mount --bind $0/lib /var/lib; mount --bind $0/run /run
    cd $0/home; eval "$1"' $host "$2"
"""
SCP = """target=${{3#root@}}
cp -r "$2" {hosts}/${{target%%:*}}/home/${{target#*:}}
"""
SYSTEMCTL = """install -d -o ringpost -g ringpost -m 700 /var/lib/ringpost /run/ringpost
touch /run/ringpostd; mount --bind {daemon} /run/ringpostd; log=$PWD/log; cd /
RUNTIME_DIRECTORY=/run/ringpost setpriv --reuid ringpost --regid ringpost --clear-groups /run/ringpostd {arguments} >$log 2>&1 &
echo $! >$log.pid
"""


def section(begin, end):
    page = (build.ROOT / "docs/how-to/security.md").read_text()
    return page[page.index(begin):page.index(end)]


def prepare_etc(folder):
    """Replaces /etc with a copy that has the account ringpost and the names of the hosts."""
    run("cp", "-a", "/etc", folder)
    etc = folder / "etc"
    (etc / "ringpost").mkdir(exist_ok=True)
    for name, line in (("passwd", f"ringpost:x:{ACCOUNT}:{ACCOUNT}::/:/bin/false\n"), ("group", f"ringpost:x:{ACCOUNT}:\n")):
        (etc / name).write_text(line + (etc / name).read_text())
    (etc / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"10.98.0.{i} {h}\n" for i, h in enumerate(HOSTS, 1)))
    run("mount", "--bind", etc, "/etc")


def prepare_hosts(enter, folder):
    """Creates the hosts, and moves the test to the network between them."""
    hub = enter(Namespace("hub"))
    hub.sh("ip link add hub up type bridge; ip addr add 10.98.0.100/24 dev hub")
    for i, name in enumerate(HOSTS, 1):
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
    for name, text in (("ssh", SSH), ("scp", SCP), ("systemctl", SYSTEMCTL)):
        script = text.format(hosts=tmp_path / "hosts", daemon=build.program("ringpostd"), arguments=arguments)
        (programs / name).write_text("#!/bin/sh -e\n" + script)
        (programs / name).chmod(0o755)
    (programs / "ringpostctl").symlink_to(build.program("ringpostctl"))
    env = {name: value for name, value in os.environ.items() if not name.startswith("ETCDCTL_")}
    env.update(PATH=f"{programs}:{env['PATH']}", no_proxy="*")
    bash = subprocess.Popen(["bash"], stdin=subprocess.PIPE, text=True, cwd=tmp_path, env=env, start_new_session=True)
    try:
        follow(bash, tmp_path, section("## Create a secured cluster", "### Add a host"))
        yield bash
    finally:
        # The nodes have lost their parents, so the sandbox does not find them.
        for pid in tmp_path.glob("hosts/*/home/log.pid"):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid.read_text()), signal.SIGKILL)
        for log in sorted(tmp_path.glob("hosts/*/home/log")):
            print(f"--- {log}\n{log.read_text()}")


def as_root(folder, command):
    return run("sh", "-c", f". ringpost-cluster/env; {command}", cwd=folder).stdout


def login(folder):
    return {"user": "root", "password": (folder / "ringpost-cluster/root-password").read_text().strip()}


def test_guide(shell, tmp_path):
    as_root(tmp_path, "etcdctl put greeting hello")
    assert as_root(tmp_path, "etcdctl get --print-value-only greeting") == "hello\n"
    stranger = run("etcdctl", "--endpoints", f"https://{HOSTS[0]}:2379", "--cacert", tmp_path / "ringpost-cluster/ca.pem",
                   "get", "greeting", status=1)
    assert "user name is empty" in stranger.stderr

    follow(shell, tmp_path, section("### Add a host", "## 1. "))
    assert as_root(tmp_path, "etcdctl member list").count("started") == 4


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
