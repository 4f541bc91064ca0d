# SPDX-License-Identifier: Apache-2.0
"""Crashes nodes under jobs during an upgrade from the previous release, whose nodes and SDKs cannot recover a job."""
import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS, Gate
from clients.sdk.test_recovery import HELD, Pool, wait_recovery
from clients.sdk.test_restart import restart, wait_announced
from harness.cluster import Cluster
from harness.common import wait_until
from harness.members import SmallCluster
from harness.nats_wire import with_listeners
from integration.upgrade.previous_release import CLIENTS
from integration.upgrade.test_previous_nodes import use_previous
from integration.upgrade.test_version import wait_finish

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("previous-release"), *DOWNLOADS]


@pytest.mark.parametrize("sdk", ["python", "go"])
def test_recovery_begins_when_the_upgrade_is_finished(enter, start, sdk):
    def crash_dispatcher():
        """Runs a job for each pair of releases, and returns the pairs whose jobs have succeeded."""
        gate = Gate()
        jobs = {(caller, worker): pool.hold(requesters[caller], gate, f"need={worker}", "wait=1")
                for caller in commands for worker in commands}
        victim, = (node for node in cluster.nodes if pool.job_ids([node]))
        with cluster.crashed(victim):
            requesters["new"].outcome(jobs["new", "old"])
            gate.open()
            survivors = {pair for pair, name in jobs.items() if requesters[pair[0]].outcome(name) == ["done"]}
        for pair in survivors:
            requesters[pair[0]].expect(jobs[pair], HELD)
        assert {pool.runs(name) for name in jobs.values()} == {1}
        cluster.join()
        wait_announced(cluster)
        return survivors

    cluster, requesters = SmallCluster(), {}
    cluster.resume_ms = None
    old = cluster.nodes[1]
    use_previous(old)
    commands = {"new": DRIVERS[sdk](), "old": CLIENTS[sdk]()}
    pool = Pool(enter, sdk, start(cluster))
    for (release, pool.command), node in zip(commands.items(), cluster.nodes):
        pool.worker(node, slots=4, capabilities=release)
        requesters[release] = pool.requester(node)

    assert ("new", "new") not in crash_dispatcher()
    use_previous(old, is_previous=False)
    restart(cluster, old, "drain")
    wait_finish(old, "the cluster version is now", status=0)
    wait_recovery(cluster)
    assert ("new", "new") in crash_dispatcher()
    pool.wait_counted("rejoined", 1)


def test_the_way_back_in_broadcast_mode(enter, start):
    """Without Raft the cluster version can fall, so nodes of the previous release meet jobs that have tickets."""
    cluster = start(with_listeners(Cluster(nodes=3, resume_ms=None)))
    pool, gate = Pool(enter, "go", wait_recovery(cluster)), Gate()
    worker, requester = pool.worker(cluster.nodes[0], slots=1), pool.requester(cluster.nodes[0])
    running = pool.hold(requester, gate)
    waiting = requester.start("q", "chunks:6:16:0", "timeout=600000")
    pool.wait_jobs(2)
    cluster.nodes[0].ctl("publish", "q", "letter echo")
    for node in cluster.nodes:
        use_previous(node)
        restart(cluster, node, "drain")
    gate.open()
    requester.expect(running, HELD)
    requester.expect(waiting, HELD)
    wait_until("the message is delivered", lambda: worker.runs("letter"))
    assert [pool.runs(name) for name in (running, waiting, "letter")] == [1, 1, 1]
