# SPDX-License-Identifier: Apache-2.0
"""Tests the data, the configurations and the nodes of the previous release with this build. test_rolling.py adds load."""
import json

import pytest

from harness import build
from harness.common import WAIT_S, run, wait_until
from harness.members import SmallCluster
from harness.nats_wire import Client, make_cluster
from integration.etcd.test_state_keys import do, publish, state
from integration.security.test_init import Host, init
from integration.tasks.test_history import FRAME, session, take, with_origin
from integration.upgrade import content, interfaces, previous_release
from integration.upgrade.content import AS_ROOT
from integration.upgrade.previous_release import VERSION
from integration.upgrade.test_gates import check_mixed_cluster
from integration.upgrade.test_version import EXIT_VERSION, wait_finish
from modules.nats.job_clients import outcome, worker
from modules.nats.test_replicas import declare

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800), pytest.mark.xdist_group("previous-release")]


def use_previous(node, is_previous=True):
    """Chooses the release for the node's next start."""
    node.program = previous_release.programs() / "app/ringpostd/ringpostd" if is_previous else None


def restart_all(c, is_previous):
    for n in c.nodes:
        n.process.terminate()
    for n in c.nodes:
        assert n.exit_status() == 0
        use_previous(n, is_previous)
    c.start()
    c.join()


def errors(node):
    findings = json.loads(node.run_ctl("doctor", "-j", status=None).stdout)["findings"]
    return [finding for finding in findings if finding["severity"] == "error"]


def test_release_is_the_previous_one():
    assert int(VERSION.split(".")[1]) + 1 == int(build.VERSION.split(".")[1]), "update previous_release.py"
    with previous_release.in_use():
        assert VERSION in run(build.program("ringpostd"), "--version").stdout


def test_old_data(start, tmp_path):
    """This release reads every kind of content, and the raise ends the way back."""
    with previous_release.in_use():
        c = start(content.make_cluster(3))
        content.fill(c, VERSION)
    first = c.nodes[0]
    restart_all(c, is_previous=False)
    wait_finish(first, "the cluster version is now", status=0)
    content.check(c, VERSION)
    wait_until("doctor finds no error", lambda: not errors(first))
    first.run_ctl(AS_ROOT, "backup", tmp_path / "backup")
    c.kill()

    with previous_release.in_use():
        first.start()
        assert first.exit_status() == EXIT_VERSION
        empty, = start(content.make_cluster(1)).nodes
        assert "needs the cluster version" in empty.run_ctl("restore", tmp_path / "backup", status=1).stderr


def test_way_back(start, tmp_path):
    """The previous release reads every kind of content, and the backup, that this release has written before the raise."""
    with previous_release.in_use():
        c = start(content.make_cluster(3))
    restart_all(c, is_previous=False)
    content.fill(c, VERSION)
    c.nodes[0].run_ctl(AS_ROOT, "backup", tmp_path / "backup")
    restart_all(c, is_previous=True)

    with previous_release.in_use():
        content.check(c, VERSION)
        c.kill()
        restored = start(content.make_cluster(3))
        restored.nodes[0].run_ctl("restore", tmp_path / "backup")
        content.check(restored, VERSION, is_restored=True)


@pytest.fixture
def pair(start):
    """A member of the previous release, and one of this release."""
    c = SmallCluster(2)
    use_previous(c.nodes[0])
    return start(c).nodes


@pytest.mark.parametrize("order", [list, reversed], ids=["old dispatcher", "new dispatcher"])
def test_mixed_cluster(pair, order):
    check_mixed_cluster(*order(pair))
    assert all(node.stat("queue_commands_in_runs") > 0 for node in pair)


def test_a_stream_can_be_declared_at_both_releases(pair):
    old, new = pair
    for name, nodes in ("a", (new, old, new)), ("b", (old, new, old)):
        for node in nodes:
            assert declare(node, name) == ("file", 1)
            wait_until("both nodes have the stream", lambda: old.definition(name) == new.definition(name))


@pytest.mark.parametrize("is_dispatcher_old", [True, False])
def test_a_job_runs_at_most_once_in_a_mixed_cluster(start, is_dispatcher_old):
    """Both releases obey the other's at_most_once, and let an idempotent job run again."""
    c = make_cluster(2, in_memory=True)
    use_previous(c.nodes[0])
    old, new = start(c).nodes
    home = old if is_dispatcher_old else new
    keeper = worker(home.nats, "q", slots=0)
    new.wait_dispatcher("q")
    client, first = Client(new.nats), worker((new if is_dispatcher_old else old).nats, "q", slots=2, abilities=["at_most_once"])
    once, again = (client.start("$RP.JOB.q", flag.encode(), {"Ringpost-Timeout-Ms": "600000", "Ringpost-Idempotent": flag})
                   for flag in ("false", "true"))
    assert [first.job()[1] for _ in range(2)] == [b"false", b"true"]
    first.close()
    assert outcome(client, once).startswith("WORKER_LOST")
    assert worker(old.nats, "q").job()[1] == b"true"
    keeper.close()


@pytest.mark.parametrize("is_dispatcher_old", [True, False])
def test_no_traceback_reaches_a_reason_in_a_mixed_cluster(start, is_dispatcher_old):
    """The last error of an unfinished task also survives the move to the other release."""
    c = make_cluster(2, in_memory=True)
    use_previous(c.nodes[0])
    old, new = start(c).nodes
    home, other = (old, new) if is_dispatcher_old else (new, old)
    for task_id in ("failed", "delayed"):
        Client(home.nats).must("$RP.TASK.SUBMIT.q", b"", {"Ringpost-Task-Id": task_id})
    w = session(new)
    w.command(f"fail.{take(w)[0]}", b"BROKEN\n" + with_origin("why"))
    w.command(f"retry.{take(w)[0]}.3600000.1.BROKEN", with_origin("why"))
    sid = (client := Client(old.nats)).start("$RP.JOB.q", b"")
    w.command(f"error.{w.job()[0]}.0", b"BROKEN\n" + with_origin("why"))
    assert outcome(client, sid) == "BROKEN: why"

    def errors_at(node):
        listed = [task["error"] for task in node.ctl_json("task", "list", "q")["tasks"]]
        return listed + [Client(node.nats).request("$RP.TASK.STATUS.q", id_)["error"] for id_ in (b"failed", b"delayed")]

    before = errors_at(old)
    assert [(error["code"], error["reason"], error["frame"]) for error in before] == 4 * [("BROKEN", "why", FRAME)]
    assert errors_at(new) == before
    home.ctl("drain")
    assert errors_at(other) == before


def test_options(tmp_path):
    old, new = dict(interfaces.options(previous_release.sources())), dict(interfaces.options())
    assert not list(interfaces.incompatibilities(old, {name: new[name] for name in old.keys() & new.keys()}))
    with previous_release.in_use():
        defaults = run(build.program("ringpostd"), "--dump-config", cwd=tmp_path).stdout
    (tmp_path / "old.yml").write_text(defaults)
    run(build.program("ringpostd"), "--config", tmp_path / "old.yml", "--check-config")


def upgrade(hosts):
    for host in hosts:
        host.command[0] = build.program("ringpostd")
        run(*host.command, "--check-config")
    for host in hosts:
        host.process.terminate()
    for host in hosts:
        assert host.process.wait(WAIT_S) == 0
    for host in hosts:
        host.start()


def test_configuration_of_the_package(netns, tmp_path):
    with previous_release.in_use():
        host = Host(tmp_path / "host")
        host.install(previous_release.sources() / "tools/packaging")
        host.start()
        host.ctl("queue", "set", "orders", "durability=disk")
        host.ctl("publish", "orders", "pizza")
    upgrade([host])
    assert host.ctl("consume", "orders", "-n1") == "pizza\n"


def test_configuration_of_init(netns, tmp_path):
    """The old files keep working, and `init` adds a host to their folder."""
    def as_root(command, status=0):
        return run("sh", "-c", f". {folder}/env; {build.program('ringpostctl')} {command}", status=status).stdout

    def start_host(name):
        host = Host(tmp_path / name)
        host.data.mkdir()
        host.install(folder / "hosts" / name)
        host.start()
        return host

    def wait_healthy(count):
        wait_until("the cluster is healthy", lambda: f"{count} of {count} nodes: 0 errors" in as_root("doctor", status=None))

    folder = tmp_path / "cluster"
    with previous_release.in_use():
        init(folder, "a=127.0.0.2", "b=127.0.0.3", "c=127.0.0.4")
        hosts = [start_host(name) for name in "abc"]
        wait_healthy(3)
        as_root("queue set orders durability=disk")
        as_root("publish orders pizza")
    upgrade(hosts)
    wait_healthy(3)
    assert as_root("consume orders -n1") == "pizza\n"

    init(folder, "d=127.0.0.5")
    start_host("d")
    wait_healthy(4)


def test_new_node_and_old_cluster(start):
    with previous_release.in_use():
        c = start(content.make_cluster(1))
    c.nodes[0].put("k", "v")
    new = c.create()
    c.start(new)
    c.join()
    assert new.get("k") == "v"


def test_old_node_and_new_cluster(start):
    old = start(content.make_cluster(1)).create()
    with previous_release.in_use():
        old.start()
    old.wait_log("too old for the cluster version")


def test_etcd_keys_cover_a_node_of_the_previous_release(pair):
    old, new = pair
    old.define("orders", durability="memory")
    publish(old, "orders", 2)
    queue = state(new, "queue/orders")
    assert (queue["messages"], queue["here"]) == (2, False)
    assert state(new, f"link/{old.name}/{new.name}")["state"] == "up"
    assert "older release" in state(new, f"port/{old.name}/")["error"]
    do(new, "queue-purge", "orders --count 1")
    do(new, "reload", old.name)
    do(new, "drain", old.name)
    wait_until("the key shows the drain", lambda: ";state=drained;" in new.value(f"/_ringpost/node/{int(old.id(), 16)}"))
    assert state(new, "queue/orders")["messages"] == 1
    do(new, "undrain", old.name)
