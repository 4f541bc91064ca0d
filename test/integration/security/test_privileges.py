# SPDX-License-Identifier: Apache-2.0
"""Tests that every thread of a node drops its privileges, and that the node still works."""
import os
import pathlib
import pwd
import subprocess

import pytest

from harness import build
from harness.cluster import Cluster
from harness.common import WAIT_S, need_root, wait_until
from harness.members import SmallCluster
from harness.namespaces import ip
from harness.ports import free_port

DAC_OVERRIDE, DAC_READ_SEARCH, SETPCAP, NET_BIND_SERVICE, NET_ADMIN, NET_RAW, IPC_LOCK, SYS_ADMIN, BPF = (
    1 << n for n in (1, 2, 8, 10, 12, 13, 14, 21, 39))
NOBODY = pwd.getpwnam("nobody")


@pytest.fixture(autouse=True)
def as_root():
    need_root()
    os.umask(0o022)


def threads(pid):
    """Returns the fields of /proc/PID/task/TID/status for each thread."""
    found = []
    for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
        try:
            lines = (task / "status").read_text().splitlines()
        except (FileNotFoundError, ProcessLookupError):
            continue
        found.append({k: v.strip() for k, v in (line.split(":", 1) for line in lines)})
    return found


def assert_privileges(pid, capabilities, user=pwd.getpwuid(0)):
    assert len(threads(pid)) >= 3, "expected the control thread, EAL's interrupt thread and a shard"
    for t in threads(pid):
        assert t["NoNewPrivs"] == "1"
        assert [int(t[k], 16) for k in ("CapEff", "CapPrm", "CapBnd")] == [capabilities] * 3
        assert int(t["CapInh"], 16) == 0 and int(t["CapAmb"], 16) == 0
        assert t["Uid"].split() == [str(user.pw_uid)] * 4
        assert t["Gid"].split() == [str(user.pw_gid)] * 4
        assert user.pw_uid == 0 or "0" not in t["Groups"].split()


def reload(node):
    node.extra["term"] = node.extra.get("term", 1) + 1
    node.write_config()
    assert f"-> {node.extra['term']}" in node.ctl("reload")


def give_to_nobody(*paths):
    for path in paths:
        os.chown(path, NOBODY.pw_uid, NOBODY.pw_gid)


@pytest.mark.cluster(config={"dpdk": "{hugepages: off, memory_mib: 128, telemetry: true}"})
def test_without_port(node):
    """Without a port, root keeps no capability, and can still reload and remove its socket."""
    assert_privileges(node.process.pid, 0)
    reload(node)
    assert node.stop() == 0 and not os.path.exists(node.admin)


def test_files_of_another_user(start):
    """Root keeps the capabilities needed for another user's secret and socket directory."""
    c = Cluster(nodes=1)
    node, = c.nodes
    give_to_nobody(c.secret, node.dir)
    start(c)
    assert_privileges(node.process.pid, DAC_READ_SEARCH | DAC_OVERRIDE)
    assert f"no permission to read {c.secret}" in node.log_text()
    reload(node)
    assert node.stop() == 0 and not os.path.exists(node.admin)


@pytest.mark.parametrize("port, user, client_capabilities", [("memif", "root", DAC_OVERRIDE), ("vhost", "nobody", 0)])
def test_redial(start, port, user, client_capabilities):
    """The client of a port connects to a restarted server."""
    c = Cluster(port=port, config={"user": user} if user == "nobody" else {}, in_memory=True)
    server, client = c.nodes
    if user == "nobody":
        give_to_nobody(c.dir, c.secret, server.dir, client.dir)
    start(c)
    assert_privileges(server.process.pid, 0, pwd.getpwnam(user))
    assert_privileges(client.process.pid, client_capabilities, pwd.getpwnam(user))
    reload(client)
    assert server.stop() == 0
    assert not os.path.exists(server.admin) and not list(pathlib.Path(c.dir).glob("port.sock*"))
    server.start()
    c.join()


def test_waiting_to_join(netns, enter):
    """A node drops its privileges before it waits for its peers, and can still complete its start."""
    c = SmallCluster(4)
    plain, with_port, demanding, late = c.nodes
    with_port.extra.update(user="nobody", ports=[{"device": "net_tap0,iface=tap0", "ipv4": "10.77.0.1/24"}])
    with_port.extra["dpdk"] = {"hugepages": "off"}
    demanding.extra.update(user="nobody", metrics={"listen": "127.0.0.1:81"})
    give_to_nobody(c.dir, c.secret, with_port.dir, plain.dir)
    plain.extra["user"] = "nobody"
    late.start = lambda: None
    enter(c)
    for node, capabilities in ((plain, 0), (with_port, NET_ADMIN), (demanding, DAC_OVERRIDE | SETPCAP | NET_BIND_SERVICE)):
        node.wait_log("is new and waits")
        assert_privileges(node.process.pid, capabilities, NOBODY)
    del late.start
    late.start()
    c.wait_ready()
    assert_privileges(demanding.process.pid, 0, NOBODY)
    c.kill()


def test_unknown_user(enter):
    node, = enter(Cluster(nodes=1, config={"user": "no-such-user"})).nodes
    node.process.wait(WAIT_S)
    assert node.stop() == 13 and 'there is no user "no-such-user"' in node.log_text()


@pytest.mark.parametrize("device, capabilities", [
    ("net_af_packet0,iface=vb", NET_ADMIN | NET_RAW | IPC_LOCK), ("net_tap0,iface=tap0", NET_ADMIN),
    ("net_af_xdp0,iface=vb", NET_ADMIN | NET_RAW | IPC_LOCK | SYS_ADMIN | BPF)])
def test_kernel_device(netns, start, device, capabilities):
    """A device keeps its capabilities, and leaves nothing in the kernel."""
    def links():
        return ip("-brief", "link"), "xdp" in ip("link")

    ip("link", "add", "va", "up", "type", "veth", "peer", "name", "vb")
    ip("link", "set", "vb", "up")
    wait_until("the interfaces are up", lambda: ip("link").count("state UP") == 2)
    before = links()
    c = Cluster(nodes=1, port="kernel")
    c.device = lambda index: device
    node, = start(c).nodes
    assert_privileges(node.process.pid, capabilities)
    assert node.stop() == 0
    assert "not permitted" not in node.log_text()
    wait_until(f"the interfaces are as before: {before}", lambda: links() == before)


def start_embedded(*flags):
    process = subprocess.Popen([build.program("embed"), "--dpdk-hugepages=off", f"--listen-client-urls=127.0.0.1:{free_port()}",
                                *flags], stdout=subprocess.PIPE, text=True)
    assert process.stdout.readline().startswith("ready")
    return process


def test_embedding_program_keeps_its_privileges():
    own, found = threads(os.getpid())[0], threads(start_embedded().pid)
    assert len(found) >= 3
    assert {(t["CapEff"], t["NoNewPrivs"]) for t in found} == {(own["CapEff"], own["NoNewPrivs"])}


def test_embedding_program_sets_user():
    assert_privileges(start_embedded("--user=nobody").pid, 0, NOBODY)
