# SPDX-License-Identifier: Apache-2.0
"""Tests nodes whose processes keep stalling. test/unit/cluster/raft/aside_test.c has more cases of the choice."""
import concurrent.futures
import json
import time
import urllib.request

import pytest

from harness import faults
from harness.cluster import Cluster
from harness.common import wait_until
from harness.members import SmallCluster
from harness.users import User
from integration.raft.sick_node import DEFAULT_TIMES, SickNode
from integration.raft.test_edge_members import create_edge

# A member that stutters steps aside in about half of this time.
WATCH_S = 18


def findings(node):
    """Returns the check and the node's name of each finding of `doctor`."""
    report = json.loads(node.run_ctl("doctor", "-j", status=None).stdout)
    return {(finding["check"], finding.get("name")) for finding in report["findings"]}


def page_conditions(via, node):
    """Returns the conditions of a member that the status page fetches through another member."""
    request = urllib.request.Request(f"http://{via.client}/ui/api/Status", b"{}", {
        "Content-Type": "application/json", "Grpc-Metadata-Ringpost-Node": node.id()})
    return [condition["name"] for condition in json.load(urllib.request.urlopen(request))["conditions"]]


def check_nothing_has_moved(c):
    for n in c.running():
        assert "health: behind" not in n.log_text()


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.parametrize("leads", [False, True])
def test_member_steps_aside(enter, leads):
    s = SickNode(enter, leads, **DEFAULT_TIMES)
    with faults.stuttering(s.sick.process):
        s.sick.wait_condition("behind")
        s.check_recovery()
        assert s.cluster.leader() is not s.sick
        assert User(s.sick, source="").http("GET", "/readyz").status == 503
        wait_until("doctor names the member", lambda: {("stuttering", "n0"), ("behind", "n0")} <= findings(s.healthy[0]))
        wait_until("the status page names the member", lambda: "stuttering" in page_conditions(s.healthy[0], s.sick))
    wait_until("the member has returned", lambda: not s.sick.conditions() and not s.sick.refusal("k"), seconds=120)
    assert s.sick.log_text().count("health: behind:") == 1


def test_lone_node_is_named(start):
    node, = start(SmallCluster(1)).nodes
    with faults.stuttering(node.process):
        node.wait_condition("stuttering")
        assert ("stuttering", node.name) in findings(node)
        assert 'condition="stuttering"} 1' in node.ctl("stats", "ringpost_health_condition")
        assert not node.refusal("k")


@pytest.mark.long
def test_other_kinds_of_nodes_are_named_and_stay(start):
    c = start(SmallCluster(**DEFAULT_TIMES))
    edge = create_edge(c)
    c.start(edge)
    first, second = start(Cluster(in_memory=True)).nodes
    with faults.stuttering(edge.process, second.process):
        time.sleep(WATCH_S)
        wait_until("doctor names the edge node", lambda: ("stuttering", edge.name) in findings(c.nodes[0]))
        wait_until("doctor names the node in broadcast mode", lambda: ("stuttering", "n1") in findings(first))
        assert not edge.refusal("k")
        second.etcdctl("put", "k", "v")
    check_nothing_has_moved(c)


@pytest.mark.long
def test_slow_everywhere(start):
    c = start(SmallCluster(**DEFAULT_TIMES))
    with faults.stuttering(*(n.process for n in c.nodes), stall_s=0.4):
        time.sleep(WATCH_S)
        for n in c.nodes:
            n.wait_condition("stuttering")
    wait_until("all members have recovered", lambda: not any(n.conditions() for n in c.nodes), seconds=120)
    check_nothing_has_moved(c)


@pytest.mark.long
def test_one_long_pause(start):
    c = start(SmallCluster(**DEFAULT_TIMES))
    paused = c.followers()[0]
    with faults.frozen(paused.process):
        time.sleep(WATCH_S)
    time.sleep(WATCH_S / 2)
    assert "stuttering" not in paused.log_text()
    check_nothing_has_moved(c)


@pytest.mark.long
def test_overload(start):
    """Expensive requests keep the control thread of one member busy."""
    c = start(SmallCluster(**DEFAULT_TIMES))
    busy = c.leader()
    for number in range(40):
        busy.put(f"k{number}", "v" * 500_000)
    end = time.monotonic() + WATCH_S

    def request():
        while time.monotonic() < end:
            busy.post("maintenance/hashkv", {})
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        for client in [pool.submit(request) for _ in range(16)]:
            client.result()
    assert "stuttering" not in busy.log_text()
    check_nothing_has_moved(c)
