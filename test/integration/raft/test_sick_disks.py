# SPDX-License-Identifier: Apache-2.0
"""Tests members with a full disk, a hung disk or a dead name server."""
import contextlib
import json
import os
import pathlib
import socket

import grpc
import pytest

from harness import durable, faults, nats_wire, shm_wire
from harness.common import MIB, wait_until
from harness.members import DEFINITIONS, SmallCluster
from harness.users import PASSWORD, User, Watch, nats_login
from integration.raft.sick_node import SickNode

BEHIND = "behind the Raft leader"
DISK_BYTES = 64 * MIB
SMALL_RESERVE = {"disk_reserve_bytes": faults.RESERVE_BYTES}
# The member's role, and whether the test measures the recovery with the default timeouts.
MEASURED = [pytest.param(leads, True, marks=pytest.mark.timing) for leads in (False, True)]


@contextlib.contextmanager
def full_disk(node, write, failed_writes=9):
    """Keeps a disk full until the Raft log finds no space. write(key, value) makes the log grow."""
    filler = f"/proc/{node.process.pid}/root{node.data}/filler"

    def is_log_full():
        with contextlib.suppress(OSError), open(filler, "ab", buffering=0) as f:
            for _ in range(DISK_BYTES // MIB):
                f.write(bytes(MIB))
        write("padding", "x" * 200000)
        return node.stat("raft_log_writes_failed") >= failures + failed_writes
    failures = node.stat("raft_log_writes_failed")
    wait_until("the Raft log finds no space", is_log_full)
    yield
    os.unlink(filler)


def wait_return(node):
    wait_until(f"{node.name} serves again", lambda: "behind" not in node.conditions() and not node.refusal("k"))


def create_stream(node, name):
    client = nats_wire.connect(node.nats)
    client.must(f"$JS.API.STREAM.CREATE.{name}", json.dumps({"name": name, "retention": "workqueue"}).encode())
    consumer = {"stream_name": name, "config": {"durable_name": "c", "ack_policy": "explicit"}}
    client.must(f"$JS.API.CONSUMER.CREATE.{name}.c", json.dumps(consumer).encode())
    client.close()


def check_stepped_aside(s, cause):
    s.check_recovery()
    s.sick.wait_condition("behind")
    assert User(s.sick, source="").http("GET", "/readyz").status == 503
    for n in s.sick, s.healthy[0]:
        report = n.run_ctl("doctor", status=1).stdout
        assert f"behind on node {s.sick.name}" in report and cause in report
    for n in s.healthy:
        name = f"new-at-{n.name}"
        n.define(name, **durable.DISK)
        assert not n.refusal(f"/q/{name}/p/first")
        create_stream(n, f"STREAM-{n.name}")


@pytest.mark.repetition
@pytest.mark.downloads
@pytest.mark.parametrize(("leads", "timed"), [(False, False), *MEASURED])
def test_full_disk(enter, leads, timed):
    s = SickNode(enter, leads, timed, lambda c: faults.limit_disk(c.nodes[0], DISK_BYTES), queues=SMALL_RESERVE)
    with full_disk(s.sick, s.healthy[0].put):
        check_stepped_aside(s, "is full")
    wait_return(s.sick)


@pytest.mark.downloads
@pytest.mark.parametrize(("leads", "timed"), [(True, False), *MEASURED])
def test_hung_disk(enter, leads, timed):
    s = SickNode(enter, leads, timed, lambda c: faults.allow_slow_disk(c.nodes[0]))
    with faults.hung_disks(s.sick):
        s.healthy[0].put("k", "v")
        check_stepped_aside(s, "hangs")
    wait_return(s.sick)


@pytest.mark.repetition
def test_logins(start):
    """A member that is behind ends its sessions, and refuses old tokens and new logins, until it has caught up."""
    c = SmallCluster(queues=SMALL_RESERVE)
    sick, healthy, _ = c.nodes
    faults.limit_disk(sick, DISK_BYTES)
    start(c)
    root = User(healthy).enable_auth()
    root.add_user("leaver", readwrite=["k", "/q/"])
    leaver = User(sick, "leaver")
    watch, session = Watch(leaver, "k"), nats_login(sick, "leaver")
    program = shm_wire.Raw(sick.socket, "leaver", PASSWORD)
    # Lame-duck mode alone would keep this connection until its job has ended.
    worker, requester = nats_login(sick, "leaver"), nats_login(healthy, "root")
    jobs = worker.subscribe("$RP.JOB.endless", "workers")
    requester.start("$RP.JOB.endless", headers={"Ringpost-Timeout-Ms": 3600000})
    worker.take(jobs)
    with full_disk(sick, root.put):
        root.ok("auth/user/delete", name="leaver")
        assert not root.put(DEFINITIONS + "orders", '{"depth_max": 10}').error
        sick.wait_condition("behind")
        with pytest.raises(grpc.RpcError, match=BEHIND):
            watch.event()
        assert BEHIND in leaver.put("/q/orders/p/1").error
        assert BEHIND in User(sick).post("auth/authenticate", name="leaver", password=PASSWORD).error
        assert BEHIND in program.goodbye()
        program.close()
        with pytest.raises(ConnectionRefusedError, match=BEHIND):
            shm_wire.Raw(sick.socket, "leaver", PASSWORD)
        session.wait_closed()
        worker.wait_closed()
        with pytest.raises((nats_wire.Closed, ConnectionError)):
            nats_wire.Client(sick.nats, user="leaver", **{"pass": PASSWORD})
        assert "is full" in sick.run_ctl("doctor", status=1).stdout
        assert BEHIND in healthy.run_ctl("doctor", status=1).stdout
    wait_until("the member admits root", lambda: not User(sick).post("auth/authenticate", name="root", password=PASSWORD).error)
    assert "authentication failed" in User(sick).post("auth/authenticate", name="leaver", password=PASSWORD).error


@pytest.mark.repetition
def test_definitions_with_silent_member(start):
    """Changes of definitions succeed while a frozen member still counts as connected."""
    c = SmallCluster(election_timeout=2000)
    for n in c.nodes:
        n.extra["links"] = {"listen": n.link_port, "secret_file": c.secret, "dead_after_ms": 12000}
    start(c)
    leader, (silent, _) = c.leader(), c.followers()
    with faults.frozen(silent.process):
        for depth in range(1, 6):
            leader.define("orders", depth_max=depth)
        create_stream(leader, "STREAM")
    assert silent.definition("orders") == {"depth_max": 5}


@pytest.mark.long
def test_all_disks_hang(start):
    """No member steps aside if none could do better."""
    c = SmallCluster()
    for n in c.nodes:
        faults.allow_slow_disk(n)
    start(c)
    with faults.hung_disks(*c.nodes):
        # The timeouts of two writes outlast the time after which a member would step aside.
        for _ in range(2):
            assert "timed out" in c.nodes[0].refusal("k")
        for n in c.nodes:
            assert "behind" not in n.conditions()


def use_host_names(c):
    """Gives the members names in /etc/hosts. Other names go to a name server that never answers."""
    for n in c.nodes:
        n.peer_url = f"http://{n.name}.test:2380"
        pathlib.Path(n.dir, "hosts").write_text("".join(f"{m.host} {m.name}.test\n" for m in c.nodes))
        pathlib.Path(n.dir, "resolv.conf").write_text("nameserver 10.98.0.100\noptions timeout:30 attempts:5\n")
        # `ip netns exec` has given the process a mount namespace of its own.
        n.launcher = ["sh", "-ec", 'for f in hosts resolv.conf; do mount --bind $f /etc/$f; done; exec "$@"', "sh"]


@pytest.mark.downloads
@pytest.mark.parametrize("timed", [False, pytest.param(True, marks=pytest.mark.timing)])
def test_dead_name_server(enter, timed):
    """A member whose lookups hang connects again to the peers whose addresses it knew, and keeps its clients."""
    s = SickNode(enter, leads=False, timed=timed, prepare=use_host_names)
    enter(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)).bind(("10.98.0.100", 53))
    pathlib.Path(s.sick.dir, "hosts").write_text("")
    s.cluster.restart(s.healthy[1])
    wait_until("the member has both peers again", lambda: s.sick.stat("repl_peers_online") == 2)
    s.check_recovery(clients_move=False)
    finding = f"dns_failing on node {s.sick.name}"
    for n in s.sick, s.healthy[0]:
        wait_until("doctor names the cause", lambda: finding in n.run_ctl("doctor", status=None).stdout)
