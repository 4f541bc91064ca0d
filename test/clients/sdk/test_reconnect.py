# SPDX-License-Identifier: Apache-2.0
"""How our clients find a node again (proto/sessions.md, "Reconnecting")."""
import os
import select
import socket
import subprocess
import time

import pytest

from clients.programs import DOWNLOADS
from clients.sdk.drivers import DRIVERS, Gate, Requester, Worker, chunks
from clients.sdk.proxy import UP, Proxy
from harness import faults, toolchains
from harness.certificates import Authority
from harness.cluster import Cluster
from harness.common import WAIT_S, need_root, run, wait_until
from harness.nats_wire import connect, with_listeners
from harness.users import PASSWORD, AuthCluster, User

pytestmark = DOWNLOADS

# This is longer than the clients wait for a greeting, and shorter than a node waits for a login.
BUSY_S = 5.5
GREETING = b'INFO {"max_payload":1048576,"headers":true,"proto":1}\r\n'


@pytest.fixture(params=["python", "go"])
def sdk(request):
    return DRIVERS[request.param]()


@pytest.fixture
def node(start):
    node, = start(with_listeners(Cluster(nodes=1))).nodes
    connect(node.nats).close()
    return node


@pytest.fixture
def listen(enter):
    """Returns a function that opens a listening socket, and returns the socket with its address."""
    def make(port=0):
        server = enter(socket.create_server(("127.0.0.1", port)))
        server.settimeout(WAIT_S)
        return server, f"127.0.0.1:{server.getsockname()[1]}"
    return make


def is_open(sock):
    """Discards the input that has arrived, and returns whether more can follow."""
    try:
        while sock.recv(65536, socket.MSG_DONTWAIT):
            pass
    except BlockingIOError:
        return True
    except ConnectionResetError:
        pass
    return False


def assert_backs_off(server):
    """Hangs up on a client. Its pauses are at least 10, 20, 40, 80 and 160 ms, and then 250 ms each."""
    server.accept()[0].close()
    began = time.monotonic()
    for _ in range(14):
        server.accept()[0].close()
    assert time.monotonic() - began > 2.5


@pytest.mark.repetition(keep=["go"])
def test_the_pauses_grow(enter, listen, sdk):
    server, address = listen()
    enter(Requester(sdk, address, wait="1"))
    assert_backs_off(server)


@pytest.mark.repetition(keep=["go"])
def test_a_slow_login_is_awaited(enter, node, sdk):
    proxy = enter(Proxy(node.nats))
    proxy.hidden = b"connect_urls"
    requester = enter(Requester(sdk, proxy.url))
    requester.wait("ready")
    with proxy.holding(UP):
        proxy.cut()
        time.sleep(BUSY_S)
    enter(Worker(sdk, node.nats, "slow"))
    requester.expect(requester.start("slow", "chunks:1:1:0"), chunks(1))
    assert proxy.seen[UP].count(b"CONNECT {") == 2


def test_another_node_is_tried_beside_a_slow_login(enter, listen, sdk):
    (first, first_address), (second, second_address) = listen(), listen()
    enter(Requester(sdk, f"{first_address},{second_address}", wait="1"))
    waiting, attempts = [first, second], []
    while waiting:
        server, *_ = select.select(waiting, [], [], WAIT_S)[0]
        waiting.remove(server)
        attempts.append(enter(server.accept()[0]))
        attempts[-1].sendall(GREETING)
    earlier, later = attempts
    assert later.recv(65536).startswith(b"CONNECT ")
    assert is_open(earlier)
    later.sendall(b"PONG\r\n")
    wait_until("the client has left the slower node", lambda: not is_open(earlier))


def test_the_addresses_of_a_name_are_tried_side_by_side(enter, listen, sdk, tmp_path):
    need_root()
    first, _ = listen()
    port = first.getsockname()[1]
    waiting, attempts = [first, enter(socket.create_server(("127.0.0.77", port)))], []
    (tmp_path / "hosts").write_text("127.0.0.1 node.test\n127.0.0.77 node.test\n")
    (tmp_path / "host.conf").write_text("multi on\n")
    run("mount", "--bind", tmp_path / "hosts", "/etc/hosts")
    os.environ["RESOLV_HOST_CONF"] = str(tmp_path / "host.conf")
    enter(Requester(sdk, f"node.test:{port}"))
    while waiting:
        ready = select.select(waiting, [], [], WAIT_S)[0]
        assert ready, "the client has tried only one address"
        waiting.remove(ready[0])
        attempts.append(enter(ready[0].accept()[0]))
    silent, alive = attempts
    assert is_open(silent)
    alive.sendall(GREETING)
    assert alive.recv(65536).startswith(b"CONNECT ")


def test_python_reconnects_with_renewed_tls_files(enter, start, ca, tmp_path):
    """The node restarts with another authority, and the client's key is renewed later than its certificate."""
    tls = ca.server_options(ca_file=ca.cert, client_cert_auth=True)
    node, = start(with_listeners(Cluster(nodes=1, config={"tls": tls}), "tls: true")).nodes
    certificate, key = ca.issue("shop")
    requester = enter(Requester(DRIVERS["python"](), f"tls://{node.nats}", ca=ca.cert, cert=certificate, key=key, wait="1"))
    requester.wait("ready")
    successor = Authority(tmp_path / "successor", "successor")
    successor.issue("shop")

    def renew(*names):
        for name in names:
            os.replace(successor.path(name), ca.path(name))

    renew("shop.pem")
    node.kill()
    node.start()
    requester.expect(requester.start("q", "", verb="publish"), [])
    node.kill()
    renew("shop.key", "ca.pem", "node.pem", "node.key")
    node.start()
    requester.expect(requester.start("q", "", verb="publish"), [])


@pytest.mark.repetition(keep=["python"])
def test_a_client_leaves_a_frozen_node_for_an_announced_one(enter, start, freeze, sdk):
    cluster = start(with_listeners(Cluster(nodes=2, in_memory=True)))
    own, other = cluster.nodes
    watcher = connect(own.nats)
    wait_until("the node announces its peer", lambda: watcher.flush() or len(watcher.infos[-1]["connect_urls"]) == 2)
    requester = enter(Requester(sdk, own.nats))
    requester.wait("ready")
    with freeze(own):
        # These messages fill the socket, so that the client cannot even write its pings.
        for _ in range(32):
            requester.start("large", "", "size=500000", verb="publish")
        wait_until("the client has moved", lambda: other.stat("nats_connections") == 1)


def test_large_messages_cross_a_slow_link_on_one_connection(enter, node):
    """Each transfer takes 7 s, and the pings or their answers wait behind it. All transfers run at once."""
    size, proxies, jobs = 1_400_000, [], []
    for name in ("python", "go"):
        sdk = DRIVERS[name]()
        enter(Worker(sdk, node.nats, name, slots=2))
        for steps, request_size, response in [("chunks:1:1:0", size, chunks(1)), (f"chunks:1:{size}:0", 100, chunks(size))]:
            proxy = enter(Proxy(node.nats))
            proxy.hidden, proxy.bytes_per_s = b"connect_urls", size / 7
            requester = enter(Requester(sdk, proxy.url))
            jobs.append((requester, requester.start(name, steps, f"size={request_size}", "timeout=60000"), response))
            proxies.append(proxy)
    for requester, job, response in jobs:
        requester.expect(job, response)
    assert [proxy.seen[UP].count(b"CONNECT {") for proxy in proxies] == [1, 1, 1, 1]


@pytest.mark.repetition
def test_ringpostctl_sends_a_large_job_over_a_slow_link(enter, node):
    proxy = enter(Proxy(node.client))
    proxy.bytes_per_s = 200_000
    enter(Worker(DRIVERS["python"](), node.nats, "q"))
    command = node.ctl_command("run", "q", endpoints=proxy.url.removeprefix("nats://"))
    assert subprocess.check_output(command, input=b"job chunks:1:1:0\n".ljust(1_400_000), timeout=WAIT_S).strip() == b"0"


@pytest.mark.repetition(keep=["python"])
def test_a_worker_cancels_a_job_that_was_lost_with_its_node(enter, node, sdk):
    """The handler sends no chunk, whose refusal would reveal the loss."""
    worker, requester = enter(Worker(sdk, node.nats, "q")), enter(Requester(sdk, node.nats))
    job = requester.start("q", Gate().step, "timeout=600000")
    worker.wait("start", job)
    node.kill()
    requester.process.kill()
    node.start()
    worker.wait("cancelled", job)


def test_ringpostctl_work_backs_off_and_returns(enter, listen, node):
    worker = enter(subprocess.Popen(node.ctl_command("work", "jobs", "--", "cat", endpoints=node.client)))
    try:
        node.wait_registered("jobs")
        node.kill()
        server, _ = listen(node.port)
        assert_backs_off(server)
        server.close()
        node.start()
        node.wait_registered("jobs")
    finally:
        worker.kill()


def test_a_crowd_returns_after_a_restart(enter, start, ca):
    clients, users = 200, 4
    program = toolchains.go_build("tools/benchlib/storm")
    node, = start(with_listeners(AuthCluster(tls=ca.server_options(), data_dir="data"), "tls: true")).nodes
    root = User(node, "root")
    for name in (f"user{i}" for i in range(users)):
        root.add_user(name, readwrite=[f"/q/{name}/"])
    crowd = enter(subprocess.Popen(
        [program, f"-server={node.nats}", f"-ca={ca.cert}", f"-clients={clients}", f"-users={users}", f"-password={PASSWORD}"],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    assert crowd.stdout.readline() == "ready\n"

    node.kill()
    print(file=crowd.stdin, flush=True)
    # Hold the crowd until the node is ready, because an earlier login is refused and costs a second handshake.
    with faults.frozen(crowd):
        node.start()
        wait_until("the node is ready", lambda: node.log_text().count("ready: caught up") == 2)
    assert int(crowd.stdout.readline()) == clients
    assert node.stat("nats_handshakes") <= 1.5 * clients
    assert node.stat("auth_hashes") <= 3 * users
    list_consumers = ("--user", f"root:{PASSWORD}", "consumers")
    wait_until("all workers are back", lambda: len(node.ctl_json(*list_consumers)["consumers"]) == clients)
