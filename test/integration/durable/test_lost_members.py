# SPDX-License-Identifier: Apache-2.0
"""Tests that removing members, or losing a majority of them, keeps the copies of durable queues."""
from harness.common import wait_until
from harness.durable import dispatcher, drain, fill, wait_state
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
