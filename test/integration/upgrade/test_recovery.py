# SPDX-License-Identifier: Apache-2.0
"""Crashes nodes under jobs during an upgrade from the previous release."""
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
def test_jobs_of_both_releases_outlive_their_dispatcher(enter, start, sdk):
    def crash_dispatcher():
        """Runs a job for each pair of releases, and checks that each succeeds with one run."""
        gate = Gate()
        jobs = [(requesters[caller], pool.hold(requesters[caller], gate, f"need={worker}", "wait=1"))
                for caller in commands for worker in commands]
        victim, = (node for node in cluster.nodes if pool.job_ids([node]))
        with cluster.crashed(victim):
            pool.wait_jobs(len(jobs))
            gate.open()
            for requester, name in jobs:
                requester.expect(name, HELD)
                assert pool.runs(name) == 1
        cluster.join()
        wait_announced(cluster)

    cluster, requesters = SmallCluster(), {}
    cluster.resume_ms = None
    old = cluster.nodes[1]
    use_previous(old)
    commands = {"new": DRIVERS[sdk](), "old": CLIENTS[sdk]()}
    pool = Pool(enter, sdk, wait_recovery(start(cluster)))
    for (release, pool.command), node in zip(commands.items(), cluster.nodes):
        pool.worker(node, slots=4, capabilities=release)
        requesters[release] = pool.requester(node)

    crash_dispatcher()
    use_previous(old, is_previous=False)
    restart(cluster, old, "drain")
    wait_finish(old, "the cluster version is now", status=0)
    crash_dispatcher()


def test_the_way_back_in_broadcast_mode(enter, start):
    """Without Raft the cluster version can fall, and the jobs of this release continue on the previous one."""
    cluster = start(with_listeners(Cluster(nodes=3, resume_ms=None, in_memory=True)))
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
