# SPDX-License-Identifier: Apache-2.0
"""Tests that removing members, or losing a majority of them, keeps the copies of durable queues."""
import re
import shlex
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import build
from harness.common import need, wait_until, write_private
from harness.durable import DISK, dispatcher, drain, fill, wait_state
from harness.faults import dropping
from harness.members import ONE_SHARD_MEMORY, SmallCluster
from harness.namespaces import PartitionedCluster
from harness.secure_cluster import PASSWORD
from harness.users import DENIED, User
from integration.durable.clusters import make_cluster


def member_names(node):
    return sorted(m["name"] for m in node.post("cluster/member/list", {})["members"])


def test_remove_last_copy(start):
    """A member with the last copy of a queue is removed only with --accept-loss, whether the member runs or not."""
    c = start(make_cluster(3))
    fill(c.nodes[0], "single", 5)
    fill(c.nodes[0], "disk", 5)
    wait_state(c, "disk")
    holder = dispatcher(c, "single")
    holder_id, other = holder.id(), c.others(holder)[0]

    def is_refused():
        error = other.etcdctl("member", "remove", holder_id, check=False).stderr
        return "1 durable queue (single)" in error and f"ringpostctl member remove {holder.name} --accept-loss" in error

    wait_until("the removal of the running member is refused", is_refused)
    c.kill(holder)
    wait_until("the removal of the dead member is refused", is_refused)
    assert "no member has the name" in other.run_ctl("member", "remove", "nobody", status=1).stderr
    wait_until("ringpostctl is refused too",
               lambda: "last copy" in other.run_ctl("member", "remove", holder.name, status=1).stderr)
    assert len(member_names(other)) == 3

    other.ctl("member", "remove", holder.name, "--accept-loss")
    assert member_names(other) == sorted(n.name for n in c.running())
    assert drain(c, "disk") == list(range(5))


def test_remove_drained(start):
    """A drain moves the last copy away, so that the removal needs no flag."""
    c = start(make_cluster(3))
    fill(c.nodes[0], "single", 5)
    holder = dispatcher(c, "single")
    other = c.others(holder)[0]
    holder.ctl("drain")
    other.ctl("member", "remove", holder.name)
    assert holder.exit_status() == 0
    assert drain(c, "single") == list(range(5))


def test_remove_both_copies(start):
    """Of two simultaneous removals that together would strand a queue, one is refused."""
    c = start(make_cluster(5))
    c.nodes[0].define("pair", copies=2, **DISK)
    fill(c.nodes[0], "pair", 5)
    pair = holders(c, "pair")
    ids = [str(int(n.id(), 16)) for n in pair]
    c.kill(*pair)
    c.leader()
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda node, id_: node.post("cluster/member/remove", {"ID": id_}), c.running(), ids))
    # A removal can time out on a busy machine.
    wait_until("a removal is refused", lambda: any(
        "last copy" in c.running()[0].post("cluster/member/remove", {"ID": id_}).get("message", "") for id_ in ids))
    assert len(member_names(c.running()[0])) == 4


def guide_commands(survivors):
    """Returns the arguments of the guide's commands for a lost majority, with the names of the survivors."""
    section = (build.ROOT / "docs/how-to/raft.md").read_text().split("### Force a new cluster")[1].split("\n#")[0]
    text = "".join(re.findall(r"```sh\n(.*?) *```", section, re.S))
    commands = [shlex.split(line) for line in text.replace("host-a host-b", " ".join(n.name for n in survivors)).splitlines()]
    assert all(command[0] == "ringpostctl" for command in commands)
    return [command[1:] for command in commands]


def force(node, *command):
    """Repeats the command while the node still believes in its leader, or has not reached the other survivors."""
    return wait_until("a new cluster is forced", lambda: node.run_ctl(*command).stdout)


def holders(c, name):
    """Waits until a queue has all its copies, and returns their nodes."""
    return {c.member(copy["node"]) for copy in wait_state(c, name)["copies"]}


@pytest.mark.repetition(keep=["running"])
@pytest.mark.parametrize("power_fails", [True, False], ids=["restarted", "running"])
def test_three_of_five(start, power_fails):
    """The guide recovers every message that has a surviving copy, although the command runs on an outdated survivor."""
    # A rebalancing would move copies after the test has noted their nodes.
    c = start(SmallCluster(5, queues={"rebalance_s": 0, "disk_reserve_bytes": "4 MiB"}))
    stale, fresh, *lost = c.nodes
    copies = {}

    def create(name, count):
        fresh.define(name, copies=count, **DISK)
        fill(fresh, name, 20)
        copies[name] = holders(c, name)

    for i in range(10):
        create(f"q{i}", 1 if i % 2 else 3)
    c.kill(stale)
    c.leader()
    # The stale survivor never hears of these queues. The placement gives some of them to the other survivor.
    for i in range(20):
        create(f"late{i}", 1)
        if fresh in copies[f"late{i}"]:
            break
    fresh.put("key", "late")
    c.kill(*lost, *([fresh] if power_fails else []))
    for n in (stale, fresh):
        if not n.process:
            n.start()

    first, *rest = guide_commands([stale, fresh])
    output = force(stale, *first)
    assert all(f"member {n.name} is removed" in output for n in lost)
    for command in rest:
        stale.run_ctl(*command)
    assert stale.get("key") == "late" and member_names(stale) == [stale.name, fresh.name]

    # The lost members return together, as a majority of the old cluster.
    for n in lost:
        n.start()
    for n in lost:
        assert n.exit_status() == 0 and "removed from the cluster" in n.log_text()
    for name, nodes in copies.items():
        if nodes & {stale, fresh}:
            assert drain(c, name) == list(range(20)), name


def test_force_refusals(start):
    """The command refuses a working cluster, and a list that differs from the running members."""
    c = start(make_cluster(5))
    a, b, *lost = c.nodes

    def wait_refusal(text, *survivors):
        wait_until(f"the refusal has the text {text!r}",
                   lambda: text in a.run_ctl("force-new-cluster", *survivors, "--accept-loss", status=1).stderr)

    assert "--accept-loss" in a.run_ctl("force-new-cluster", a.name, status=2).stderr
    wait_refusal("the cluster has a leader", *(n.name for n in c.nodes))
    c.kill(*lost)
    wait_refusal("knows no member", a.name, "nobody")
    wait_refusal(f"member {b.name} is running", a.name, lost[0].name)
    wait_refusal(f"not connected to the survivor {lost[0].name}", a.name, b.name, lost[0].name)
    # A single survivor needs no election.
    c.kill(b)
    force(a, "force-new-cluster", a.name, "--accept-loss")
    c.restart(a)
    a.put("key", "value")
    assert member_names(a) == [a.name]


def test_force_beside_a_leader(enter):
    """A member that has only lost contact with the leader learns from another member that the cluster works."""
    need("nft")
    c = PartitionedCluster(3, ONE_SHARD_MEMORY)
    enter(c).enter_hub()
    c.join()
    leader = c.leader()
    cut_off, witness = c.others(leader)
    with dropping([(cut_off, leader), (leader, cut_off)]):
        wait_until("the command is refused", lambda: f"member {witness.name} reports that the cluster has a leader" in
                   cut_off.run_ctl("force-new-cluster", cut_off.name, witness.name, "--accept-loss", status=1).stderr)
    assert len(member_names(witness)) == 3


def test_force_with_auth(start):
    """Root can log in and force a cluster without a leader, also after a restart. Another user cannot force one."""
    c = SmallCluster(2)
    for n in c.nodes:
        n.extra["auth"] = {"required": True, "root_password_file": write_private(f"{n.dir}/password", PASSWORD), "bcrypt_cost": 4}
    survivor = start(c).nodes[0]
    User(survivor, "root").add_user("ann", readwrite=["\0"])
    # This write follows the changes of users, so that the survivor knows their outcome after its restart.
    assert not User(survivor, "root").put("key").error
    c.kill()
    survivor.start()
    command = ("force-new-cluster", survivor.name, "--accept-loss")
    wait_until("the user is refused", lambda: DENIED in survivor.run_ctl(
        "--user", f"ann:{PASSWORD}", *command, endpoints=survivor.client, status=1).stderr)
    survivor.run_ctl("--user", f"root:{PASSWORD}", *command, endpoints=survivor.client)
    assert not User(survivor, "ann").put("key").error


def test_copy_without_record(start, tmp_path):
    """A copy whose record was lost with the majority waits for `recover`."""
    c = start(make_cluster(3))
    with c.crashed():
        for n in c.nodes:
            shutil.copytree(n.data, tmp_path / n.name, ignore=shutil.ignore_patterns("queues"))
    fill(c.nodes[0], "single", 20)
    survivor = dispatcher(c, "single")
    c.kill()
    shutil.copytree(tmp_path / survivor.name, survivor.data, dirs_exist_ok=True)
    survivor.start()
    force(survivor, "force-new-cluster", survivor.name, "--accept-loss")
    wait_state(c, "single", "offline")
    survivor.run_ctl("recover", "single", "--accept-loss")
    assert drain(c, "single") == list(range(20))


def test_flag_acts_once(start):
    """etcd's flag removes no member when it is left in a unit file, and only a flag can force a cluster."""
    c = start(make_cluster(2))
    a, b = c.nodes
    c.kill()
    a.flags = ["--force-new-cluster"]
    c.start(a)
    assert member_names(a) == [a.name]
    shutil.rmtree(b.data)
    a.etcdctl("member", "add", b.name, "--peer-urls", b.peer_url)
    b.extra["initial_cluster_state"] = "existing"
    c.start(b)
    c.restart(a)
    a.put("key", "value")
    assert member_names(a) == [a.name, b.name] and "--force-new-cluster is ignored" in a.log_text()

    c.kill()
    b.extra["force_new_cluster"] = True
    status, messages = b.check_config()
    assert status == 0 and "ringpostctl force-new-cluster" in messages
    c.start(a, b)
    assert member_names(b) == [a.name, b.name], "a node has obeyed force_new_cluster in its file"
