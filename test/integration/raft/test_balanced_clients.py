# SPDX-License-Identifier: Apache-2.0
"""Tests that a member which refuses writes fails none for a client that uses all members in turn, as etcd's Go client does."""
import contextlib
import re
import shutil
import socket
import subprocess
import time
import types

import grpc
import pytest

from harness import build, faults, http2, timing
from harness.common import MIB, WAIT_S, need, run, wait_until
from harness.members import ONE_SHARD_MEMORY, SmallCluster
from harness.namespaces import PartitionedCluster
from harness.ports import free_port
from harness.queue_client import pb, stubs
from integration.cluster.test_slow_link import slow_down
from integration.raft.test_sick_disks import BEHIND, DISK_BYTES, SMALL_RESERVE, full_disk


class BalancedClient:
    """Like etcd's clients, this client does not repeat a put that has reached a member."""

    def __init__(self, *nodes):
        options = [("grpc.lb_policy_name", "round_robin"), ("grpc.initial_reconnect_backoff_ms", 100),
                   ("grpc.max_reconnect_backoff_ms", 200), ("grpc.use_local_subchannel_pool", 1)]
        self.kv = stubs.KVStub(grpc.insecure_channel("ipv4:" + ",".join(n.client for n in nodes), options))

    def members(self, puts=12):
        """Makes some puts, which must succeed, and returns the number of members that have served them."""
        request = pb.PutRequest(key=b"k", value=b"v")
        return len({self.kv.Put(request, timeout=WAIT_S, wait_for_ready=True).header.member_id for _ in range(puts)})

    def wait_members(self, count):
        wait_until(f"the client uses {count} members", lambda: self.members() == count)


def admits_grpc(node):
    """Returns True if a new connection gets the server's SETTINGS, without which no gRPC client uses the connection."""
    with socket.create_connection(node.client.split(":"), WAIT_S) as connection:
        connection.sendall(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0))
        return connection.recv(9) != b""


def answers_a_proxy(node):
    """Returns True if a call gets any response although it has not waited for SETTINGS, as with nginx."""
    call = http2.frame(http2.HEADERS, http2.END_HEADERS, 1, http2.block(http2.RANGE)) + http2.message(1, b"\n\1k")
    with socket.create_connection(node.client.split(":"), WAIT_S) as connection:
        connection.sendall(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0) + call)
        try:
            return connection.recv(9) != b""
        except ConnectionResetError:
            return False


@pytest.fixture
def hosts(enter):
    c = enter(PartitionedCluster(config={**ONE_SHARD_MEMORY, "stop": {"grace_ms": 10 * WAIT_S * 1000}}))
    c.enter_hub()
    c.join()
    return c


@pytest.mark.repetition
def test_a_member_that_is_behind(start, ca):
    need("curl")
    c = SmallCluster(queues=SMALL_RESERVE)
    sick, *healthy = c.nodes
    secure_url = f"https://127.0.0.1:{free_port()}"
    sick.extra.update(listen_client_urls=f"http://{sick.client},{secure_url}", tls=ca.server_options())
    faults.limit_disk(sick, DISK_BYTES)
    start(c)
    client = BalancedClient(*c.nodes)
    client.wait_members(3)
    with full_disk(sick, healthy[0].put):
        sick.wait_condition("behind")
        client.wait_members(2)
        assert not admits_grpc(sick)
        assert not answers_a_proxy(sick) and answers_a_proxy(healthy[0])
        assert client.members(60) <= 2 and BalancedClient(*c.nodes).members(60) <= 2

        # Prometheus and the probes of Kubernetes choose HTTP/2 on a port with TLS.
        for path, status in ("/metrics", 200), ("/livez", 200), ("/readyz", 503):
            assert run("curl", "--http2", "--cacert", ca.cert, "-o", "/dev/null", "-w", "%{http_version} %{http_code}",
                       secure_url + path).stdout == f"2 {status}"
        assert BEHIND in sick.refusal("k")
        for endpoint in sick.client, healthy[0].client, f"unix:{sick.admin}":
            assert "is full" in sick.run_ctl("doctor", endpoints=endpoint, status=1).stdout

        with faults.frozen(*(n.process for n in healthy)):
            wait_until("the member answers without a majority", lambda: admits_grpc(sick))
    client.wait_members(3)


@timing.has_bounds
def test_a_full_disk_sends_the_clients_away_before_the_member_is_behind(start):
    c = SmallCluster(queues=SMALL_RESERVE)
    sick, *healthy = c.nodes
    faults.limit_disk(sick, DISK_BYTES)
    start(c)
    with full_disk(sick, healthy[0].put, failed_writes=1):
        # A change of the leader can delay the decision.
        wait_until("the member turns clients away", lambda: not admits_grpc(sick), pause_max_s=0.01)
        if timing.is_checked():
            assert BEHIND not in sick.refusal("k")
        assert BalancedClient(*c.nodes).members(60) <= 2


def remove(c, sick):
    """Removes the leader `sick`, whose disk cannot store the term of its successor."""
    member_id, healthy = sick.status()["header"]["member_id"], c.others(sick)[0]
    sick.wait_condition("behind")
    wait_until("the member is removed", lambda: "header" in healthy.post("cluster/member/remove", {"ID": member_id}))


def test_a_removed_member_with_a_full_disk_ends(start):
    c = SmallCluster(queues=SMALL_RESERVE)
    for n in c.nodes:
        faults.limit_disk(n, DISK_BYTES)
    sick = start(c).leader()
    # The block ends with the member, whose tmpfs then vanishes.
    with contextlib.suppress(FileNotFoundError), full_disk(sick, c.others(sick)[0].refusal):
        remove(c, sick)
        assert sick.exit_status() == 0
    assert "has been removed from the cluster" in sick.log_text()


@pytest.mark.long
def test_a_removed_member_with_a_hung_disk_admits_no_clients(start):
    c = SmallCluster()
    for n in c.nodes:
        faults.allow_slow_disk(n)
    sick = start(c).leader()
    client = BalancedClient(*c.nodes)
    client.wait_members(3)
    with faults.hung_disks(sick):
        c.others(sick)[0].refusal("k")
        remove(c, sick)
        wait_until("the member learns of its removal", lambda: "has been removed from the cluster" in sick.log_text())
        # After three election timeouts without a leader, any other member would admit clients again.
        end = time.monotonic() + 4
        while time.monotonic() < end:
            assert client.members() <= 2
    assert sick.exit_status() == 0


@pytest.mark.long
def test_haproxy_as_in_the_guide(start, tmp_path):
    need("haproxy")
    c = SmallCluster(queues=SMALL_RESERVE)
    sick, *healthy = c.nodes
    faults.limit_disk(sick, DISK_BYTES)
    start(c)
    proxy = types.SimpleNamespace(client=f"127.0.0.1:{free_port()}")
    guide = (build.ROOT / "docs/reference/etcd-compatibility.md").read_text()
    config = re.search(r"^listen etcd\n[^`]*", guide, re.M)[0].replace("bind :2379", f"bind {proxy.client}")
    for number, n in enumerate(c.nodes, 1):
        config = config.replace(f"192.0.2.{number}:2379", n.client)
    (tmp_path / "haproxy.cfg").write_text(config)

    def members():
        """Returns the members that serve six new connections, with None for a failure."""
        found = set()
        for _ in range(6):
            with grpc.insecure_channel(proxy.client, [("grpc.use_local_subchannel_pool", 1)]) as channel:
                try:
                    found.add(stubs.KVStub(channel).Put(pb.PutRequest(key=b"k"), timeout=WAIT_S).header.member_id)
                except grpc.RpcError:
                    found.add(None)
        return found

    with subprocess.Popen(["haproxy", "-f", tmp_path / "haproxy.cfg"]) as haproxy:
        try:
            wait_until("the proxy uses all members", lambda: members() == {int(n.id(), 16) for n in c.nodes})
            with full_disk(sick, healthy[0].put):
                wait_until("the proxy avoids the member", lambda: members() == {int(n.id(), 16) for n in healthy})
        finally:
            haproxy.kill()


def test_a_member_that_stops(hosts):
    """The member's network is so slow that the transfer of its queue outlasts the test."""
    need("tc")
    stopping = hosts.followers()[0]
    stopping.define("orders", durability="memory")
    for i in range(24):
        stopping.put(f"/q/orders/p/{i}", "x" * MIB)
    client = BalancedClient(*hosts.nodes)
    client.wait_members(3)
    slow_down(stopping)
    stopping.process.terminate()
    wait_until("the member refuses writes", lambda: re.search(r": stopping( although|$)", stopping.log_text(), re.M))
    client.wait_members(2)
    assert client.members(60) <= 2
    assert stopping.process.poll() is None
    stopping.kill()


def test_a_member_that_starts(hosts):
    """The member cannot catch up, and its election timeout is too long for it to conclude that the majority is lost."""
    need("nft")
    late = hosts.followers()[0]
    late.stop()
    late.extra["election_timeout"] = 50000
    client = BalancedClient(*hosts.nodes)
    with faults.dropping([(n, late) for n in hosts.running()]):
        late.start()
        wait_until("the member refuses writes", lambda: "not ready" in late.refusal("k"))
        assert not admits_grpc(late)
        assert client.members(60) <= 2
    client.wait_members(3)


def test_a_member_that_has_lost_its_data(start):
    c = start(SmallCluster())
    empty = c.followers()[0]
    empty.kill()
    shutil.rmtree(empty.data)
    empty.start()
    wait_until("the node waits for an operator", lambda: "member replace" in empty.refusal("k"))
    wait_until("the node turns clients away", lambda: not admits_grpc(empty))
    assert BalancedClient(*c.nodes).members(60) <= 2

    c.kill(*c.others(empty))
    wait_until("the node answers without a cluster", lambda: admits_grpc(empty))
    with pytest.raises(grpc.RpcError, match="is new and waits"):
        BalancedClient(empty).members()
