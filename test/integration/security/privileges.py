#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that every thread of a node drops its privileges, and that the node still works.

usage: privileges.py BINARIES
"""
import os
import pathlib
import pwd
import signal
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, free_port, need, skip, wait_until

DAC_OVERRIDE, DAC_READ_SEARCH, NET_ADMIN, NET_RAW, IPC_LOCK, SYS_ADMIN, BPF = (
    1 << n for n in (1, 2, 12, 13, 14, 21, 39))
NOBODY = pwd.getpwnam("nobody")
BINARIES = sys.argv[1]


def threads(pid):
    """Returns the fields of /proc/PID/task/TID/status for each thread."""
    found = []
    for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
        try:
            lines = (task / "status").read_text().splitlines()
        except (FileNotFoundError, ProcessLookupError):
            continue
        found.append({k: v.strip() for k, v in (line.split(":", 1) for line in lines)})
    assert len(found) >= 3, "expected the control thread, EAL's interrupt thread and a shard"
    return found


def expect(pid, capabilities, user=pwd.getpwuid(0)):
    for t in threads(pid):
        assert t["NoNewPrivs"] == "1", t
        assert [int(t[k], 16) for k in ("CapEff", "CapPrm", "CapBnd")] == [capabilities] * 3, t
        assert int(t["CapInh"], 16) == 0 and int(t["CapAmb"], 16) == 0, t
        assert t["Uid"].split() == [str(user.pw_uid)] * 4, t
        assert t["Gid"].split() == [str(user.pw_gid)] * 4, t
        assert user.pw_uid == 0 or "0" not in t["Groups"].split(), t


def reload(node):
    node.extra["term"] = node.extra.get("term", 1) + 1
    node.write_config()
    assert f"-> {node.extra['term']}" in node.ctl("reload")


def give_to_nobody(*paths):
    for path in paths:
        os.chown(path, NOBODY.pw_uid, NOBODY.pw_gid)


def without_port():
    print("without a port, root keeps no capability, and can still reload and remove its socket")
    config = {"dpdk": "{hugepages: off, memory_mib: 128, telemetry: true}"}
    with Cluster(BINARIES, nodes=1, config=config) as c:
        node = c.nodes[0]
        wait_until("the node is ready", 60, node.ready)
        expect(node.process.pid, 0)
        reload(node)
        assert node.stop() == 0 and not os.path.exists(node.admin)


def files_of_another_user():
    print("root keeps the capabilities needed for another user's secret and socket directory")
    c = Cluster(BINARIES, nodes=1)
    node = c.nodes[0]
    give_to_nobody(c.secret, node.dir)
    with c:
        wait_until("the node is ready", 60, node.ready)
        expect(node.process.pid, DAC_READ_SEARCH | DAC_OVERRIDE)
        assert f"no permission to read {c.secret}" in node.log_text()
        reload(node)
        assert node.stop() == 0 and not os.path.exists(node.admin)


def redial(port, user):
    print(f"{port}, user {user or 'unchanged'}: the client connects to a restarted server")
    c = Cluster(BINARIES, nodes=2, port=port, config={"user": user} if user else {})
    server, client = c.nodes
    if user:
        give_to_nobody(c.dir, c.secret, server.dir, client.dir)
    with c:
        c.join()
        if user:
            expect(server.process.pid, 0, NOBODY)
            expect(client.process.pid, 0, NOBODY)
        else:
            expect(server.process.pid, 0)
            expect(client.process.pid, DAC_OVERRIDE)
        reload(client)
        assert server.stop() == 0
        assert not os.path.exists(server.admin) and not list(pathlib.Path(c.dir).glob("port.sock*"))
        server.start()
        c.join()


def unknown_user():
    print("an unknown user is refused")
    with Cluster(BINARIES, nodes=1, config={"user": "no-such-user"}) as c:
        node = c.nodes[0]
        node.process.wait(timeout=60)
        assert node.stop() == 13 and 'there is no user "no-such-user"' in node.log_text()


def kernel_device(device, capabilities):
    print(f"{device} keeps its capabilities, and leaves nothing in the kernel")

    def links():
        return subprocess.check_output(["ip", "-brief", "link"], text=True) + str(
            "xdp" in subprocess.check_output(["ip", "link"], text=True))

    before = links()
    c = Cluster(BINARIES, nodes=1, port="kernel")
    c.device = lambda index: device
    with c:
        node = c.nodes[0]
        wait_until("the node is ready", 60, node.ready)
        expect(node.process.pid, capabilities)
        assert node.stop() == 0
        assert "not permitted" not in node.log_text(), node.log_text()
    wait_until(f"the interfaces are as before: {before}", 30, lambda: links() == before)


def embedded():
    print("a program that embeds a node keeps its privileges unless it sets `user`")
    env = {k: v for k, v in os.environ.items() if k != "MALLOC_PERTURB_"}
    own = dict(line.split(":\t", 1) for line in open("/proc/self/status").read().splitlines() if ":\t" in line)
    for flags in ([], ["--user=nobody"]):
        with subprocess.Popen([os.path.join(BINARIES, "embed", "embed"), "--dpdk-hugepages=off",
                               f"--listen-client-urls=127.0.0.1:{free_port()}", *flags],
                              stdout=subprocess.PIPE, text=True, env=env) as p:
            try:
                assert p.stdout.readline().startswith("ready")
                if flags:
                    expect(p.pid, 0, NOBODY)
                else:
                    for t in threads(p.pid):
                        assert (t["CapEff"], t["NoNewPrivs"]) == (own["CapEff"], own["NoNewPrivs"]), t
            finally:
                p.send_signal(signal.SIGTERM)


def main():
    need("etcdctl", "ip", "unshare")
    if os.geteuid() != 0:
        skip("only root has privileges to drop")
    if len(sys.argv) == 2:
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv, "inside"])
    for command in ("link set lo up", "link add va type veth peer name vb", "link set va up", "link set vb up"):
        subprocess.run(["ip", *command.split()], check=True)
    os.umask(0o022)
    without_port()
    files_of_another_user()
    redial("memif", None)
    redial("vhost", "nobody")
    unknown_user()
    kernel_device("net_af_packet0,iface=vb", NET_RAW)
    kernel_device("net_tap0,iface=tap0", NET_ADMIN)
    kernel_device("net_af_xdp0,iface=vb", NET_ADMIN | NET_RAW | IPC_LOCK | SYS_ADMIN | BPF)
    embedded()


main()
