# SPDX-License-Identifier: Apache-2.0
"""Large payloads, which the listener receives into buffers of their own, and which a port sends from those buffers."""
import random

import pytest

from harness import model_nic
from harness.certificates import NODE_NAMES
from harness.cluster import Cluster
from harness.common import KIB, need, wait_until
from harness.namespaces import sh
from harness.nats_wire import Client, frame, make_cluster, with_listeners
from harness.wiring import cable, play_host, switch_drops, wired_cluster
from integration.ringperf.programs import PATIENT, SHARED, result
from modules.nats.job_clients import Worker, outcome, requester, worker

MB = 1_000_000
IMPAIRED = "drop=0.005,reorder=0.01,reorder_us=200"
PORT_ADDRESS = "10.78.0.1"
# Both sides of the smallest large payload, of one write to a port, and of one read.
SIZES = [32 * KIB - 1, 32 * KIB, 5, 64 * KIB, 64 * KIB + 1, 40_000, 256 * KIB - 2, 256 * KIB + 1, 0, MB, 2000, MB]


@pytest.fixture
def start_on_port(netns, start):
    """Creates a cable. start_on_port() then starts a node whose NATS listener is at the other end."""
    def start_node(impair="", **nats):
        port = {"device": "net_af_packet0,iface=dpdk,framecnt=4096", "ipv4": f"{PORT_ADDRESS}/24", "impair": impair}
        cluster = wired_cluster([port], dpdk="{hugepages: off}")
        node = cluster.nodes[0]
        node.nats = f"{PORT_ADDRESS}:4222"
        node.extra["nats"] = {"listen": node.nats, **nats}
        start(cluster)
        return node

    cable("dpdk", "hosts")
    play_host("hosts", "10.78.0.9/24")
    return start_node


@pytest.fixture
def start_on_nic(netns, start, ca):
    """Returns a function that starts a node on a model NIC with TSO, and returns the node and its clients' options."""
    def start_node(has_tls, **port):
        cluster = model_nic.cluster([model_nic.port(0, "net_ice", **port)], model_nic.DRIVERS["net_ice"], tls=ca.server_options())
        cable("hosts")
        play_host("hosts", "10.91.0.1/24")
        node, = cluster.nodes
        node.nats = "10.91.0.11:4222"
        node.extra["nats"] = {"listen": node.nats, "tls": has_tls}
        start(cluster)
        return node, {"tls": ca.context()} if has_tls else {}
    return start_node


def check_jobs_of_all_sizes(node, **options):
    """The jobs follow each other in one write, so a read can end anywhere."""
    bodies = [random.randbytes(size) for size in SIZES]
    client, echo = Client(node.nats, **options), Worker(node.nats, "q", **options)
    echo.flush()
    sids = [client.start("$RP.JOB.q", body) for body in bodies]
    for _ in bodies:
        job = echo.job()
        echo.reply(job, job.data[::-1])
    assert all(outcome(client, sid) == body[::-1] for sid, body in zip(sids, bodies))


def test_kernel_sockets(start):
    node, = start(make_cluster()).nodes
    check_jobs_of_all_sizes(node)
    node.wait_stat("buffer_in_use", 0)


def test_port_with_loss(start_on_port):
    node = start_on_port(impair=IMPAIRED)
    check_jobs_of_all_sizes(node)
    node.wait_stat("buffer_in_use", 0)


@pytest.mark.parametrize("tso, client_mtu, has_tls", [
    ("auto", 1500, True), ("auto", 700, False), ("off", 1500, False),
    *(pytest.param(*case, marks=pytest.mark.long) for case in (("auto", 1500, False), ("auto", 700, True), ("off", 1500, True)))])
def test_nic_with_loss_in_both_directions(start_on_nic, has_tls, tso, client_mtu):
    need("nft")
    node, options = start_on_nic(has_tls, impair=IMPAIRED, tso=tso)
    sh(f"ip link set hosts mtu {client_mtu}")
    switch_drops("oifname to-hosts numgen random mod 200 == 0")
    check_jobs_of_all_sizes(node, **options)
    assert node.stat("tcp_rtx_segments") > 0
    assert (node.stat("port_tx_tso") > 0) == (tso == "auto")


def test_sent_bodies_do_not_stay_in_the_transmit_ring(start_on_nic):
    """The ring has slots for all these messages, and the driver frees none unasked."""
    node, _ = start_on_nic(has_tls=False)
    client = Client(node.nats)
    client.subscribe("news")
    for _ in range(16):
        client.send(frame("news", bytes(MB)))
        client.take("sub")
    wait_until("the buffers are free", lambda: node.stat("buffer_in_use") <= 3)


def test_a_link_sends_a_burst_of_jobs_without_a_copy(start):
    cluster = start(with_listeners(Cluster(nodes=2, port="vhost", in_memory=True)))
    near, far = cluster.nodes
    near.wait_stat("link_bundles_up", 1)
    client = Client(near.nats)
    for _ in range(24):
        client.start("$RP.JOB.q", bytes(MB))
    near.wait_stat("queue_enqueued", 24)
    echo = Worker(far.nats, "q")
    for _ in range(24):
        echo.reply(echo.job(), b"done")
    assert near.stat("stream_shared_bytes") >= 0.95 * near.stat("stream_link_sent_bytes") > 20 * MB


def test_a_large_handshake_lends_no_buffer(start_on_nic, ca):
    """The login changes the user who pays for a loan, and a hostile host can withhold its ACK until then."""
    ca.issue("node", names=NODE_NAMES + "".join(f",DNS:host-{i}.example.com" for i in range(500)))
    node, options = start_on_nic(has_tls=True)
    Client(node.nats, **options)
    assert node.stat("buffer_allocations") == 0


def test_a_backlog_leaves_buffers_for_ciphertext(start_on_nic):
    """The waiting jobs are larger than the memory that the port can read. Each piece of ciphertext is one allocation."""
    node, options = start_on_nic(has_tls=True)
    client = Client(node.nats, **options)
    for _ in range(2000):
        client.start("$RP.JOB.q", bytes(40 * KIB))
    client.subscribe("news")
    before = node.stat("buffer_allocations")
    client.send(frame("news", bytes(MB)))
    client.take("sub")
    assert node.stat("buffer_allocations") - before > MB // (256 * KIB)


@pytest.mark.repetition(keep=["tls"])
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
def test_jobs_pass_frozen_readers_and_vanished_hosts(start_on_nic, has_tls):
    """Half of the subscribers do not read, and the frames for the others are lost. One of the former then reads again."""
    need("nft")
    node, options = start_on_nic(has_tls)
    publisher, subscribers, body = Client(node.nats, **options), [], random.randbytes(MB)
    for _ in range(40):
        subscribers.append(Client(node.nats, **options))
        subscribers[-1].subscribe("news")
    frozen, vanished = subscribers[:20], subscribers[20:]
    # The congestion windows grow, so that TCP takes much of the next message at once.
    publisher.send(frame("news", body))
    assert all(subscriber.take("sub").data == body for subscriber in subscribers)
    switch_drops(f"tcp dport {{ {', '.join(str(client.sock.getsockname()[1]) for client in vanished)} }}")
    publisher.send(frame("news", body) * 8)
    publisher.flush()

    assert all(frozen[0].take("sub").data == body for _ in range(8))
    check_jobs_of_all_sizes(node, **options)
    assert node.stat("tcp_alloc_failed") == 0


@pytest.mark.repetition(keep=["9000-1500"])
@pytest.mark.parametrize("node_mtu, client_mtu", [(9000, 9000), (9000, 1500), (1500, 9000)])
def test_jumbo_frames_on_a_virtual_cable(start, node_mtu, client_mtu):
    cluster = Cluster(nodes=1, port="vhost", config={"nats": {"listen": "10.77.0.1:4222"}})
    cluster.nodes[0].port_options = {"mtu": node_mtu, "tso": "off"}
    node, = start(cluster).nodes
    result("fleet", "--peer", "10.77.0.1", "--port", 4222, "--device", cluster.device(1), "--ipv4", "10.77.0.2", "--mtu", client_mtu,
           "--requesters", 2, "--size", MB, "--count", 16, *SHARED, *PATIENT)
    assert (node.stat("port_tx_bytes") / node.stat("port_tx_packets") > 1514) == (node_mtu == client_mtu)


@pytest.mark.repetition(keep=["9000-9000-auto"])
@pytest.mark.parametrize("tso", ["auto", pytest.param("off", marks=pytest.mark.long)])
@pytest.mark.parametrize("node_mtu, client_mtu", [(9000, 9000), (9000, 1500), (1500, 9000)])
def test_jumbo_frames_with_loss(start, ca, tso, node_mtu, client_mtu):
    """ringperf checks only the start of a body, but TLS checks every byte."""
    impairment = "drop=0.05,reorder=0.02,reorder_us=200"
    cluster = Cluster(nodes=1, port="vhost", config={"nats": {"listen": "10.77.0.1:4222", "tls": True}, "tls": ca.server_options()})
    cluster.nodes[0].port_options = {"mtu": node_mtu, "tso": tso, "impair": impairment}
    node, = start(cluster).nodes
    result("fleet", "--peer", "10.77.0.1", "--port", 4222, "--device", cluster.device(1), "--ipv4", "10.77.0.2", "--mtu", client_mtu,
           "--impair", impairment, "--cacert", ca.cert, "--requesters", 2, "--size", MB, "--count", 16, *SHARED, *PATIENT)
    assert node.stat("tcp_rtx_segments") > 0
    assert (node.stat("port_tx_tso") > 0) == (tso == "auto")


def test_lent_body_outlives_its_job(start_on_port):
    """The frames for a worker are lost, its job is cancelled, and other messages need buffers. TCP then sends the job again."""
    need("nft")
    node = start_on_port()
    body = random.randbytes(32 * KIB)
    client, other, cut_off = requester(node.nats), Client(node.nats), worker(node.nats, "q")
    # The congestion window grows, so that TCP takes the whole job at once.
    client.command("submit.1.60000.q", bytes(MB))
    cut_off.command(f"final.{cut_off.job()[0]}.0.1")
    assert client.event()[0][0] == "final"
    node.wait_stat("buffer_in_use", 0)
    sh("nft add table ip cut; nft add chain ip cut in '{ type filter hook input priority 0; }';"
       f"nft add rule ip cut in tcp dport {cut_off.sock.getsockname()[1]} drop")
    client.command("submit.2.60000.q", body)
    node.wait_stat("nats_deliveries", 2)
    client.command("cancel.2")
    assert client.event()[0] == ["error", "2"]
    for _ in range(4):
        other.send(frame("nobody", bytes(len(body))))
    other.flush()
    assert node.stat("buffer_in_use") == 1
    sh("nft delete table ip cut")
    assert cut_off.job()[1] == body
    node.wait_stat("buffer_in_use", 0)


def test_acknowledged_bodies_cost_nothing(start_on_port):
    """The clients receive more in all than nats.memory_bytes, and send nothing afterwards."""
    node = start_on_port(memory_bytes="16 MiB")
    publisher, subscribers = Client(node.nats), [Client(node.nats) for _ in range(24)]
    for i, subscriber in enumerate(subscribers):
        subscriber.subscribe(f"s{i}")
        publisher.send(frame(f"s{i}", bytes(MB)))
        assert len(subscriber.take("sub").data) == MB
    assert node.stat("nats_slow_clients") == 0


def test_frozen_readers_pay_for_their_bodies(start_on_port):
    """The node closes the readers that exceed nats.memory_bytes. No buffer stays in use after the others have left."""
    node = start_on_port(memory_bytes="16 MiB")
    publisher, subscribers = Client(node.nats), [Client(node.nats) for _ in range(24)]
    for i, subscriber in enumerate(subscribers):
        subscriber.subscribe(f"s{i}")
        publisher.send(frame(f"s{i}", bytes(MB)))
    publisher.flush()
    wait_until("the buffers fit into the limit", lambda: node.stat("buffer_in_use_bytes") <= 20 * MB)
    assert node.stat("nats_slow_clients") > 0
    for subscriber in subscribers:
        subscriber.close()
    node.wait_stat("buffer_in_use", 0)
