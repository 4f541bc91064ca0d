# SPDX-License-Identifier: Apache-2.0
"""Checks that the Python SDK, the Go SDK and libringpost behave alike, in every pairing of requester and worker.

Each pairing runs every case across two nodes, and each driver does so on one node. Each SDK also runs through cut
connections, and with TLS, logins and tokens.
"""
import base64
import contextlib
import hmac
import json
import socket
import time
import urllib.request

import pytest

from clients.programs import DOWNLOADS, available, functions_python, sdk_python
from clients.sdk.drivers import DRIVERS, Gate, Requester, Worker, body, chunks, digest, unique
from clients.sdk.proxy import DOWN, UP, Proxy
from harness.cluster import LONG_RESUME_MS, Cluster
from harness.common import MIB, WAIT_S, run, wait_until, write_private
from harness.libringpost import with_sockets
from harness.nats_wire import PASSWORD, THREE_SHARDS, as_user, connect, with_auth, with_listeners
from harness.ports import free_port

pytestmark = DOWNLOADS


class Pairing(contextlib.ExitStack):
    """A requester and a worker with two slots, which the cases share. A side is a driver's name and a node."""

    def __init__(self, commands, cluster, requester_side, worker_side):
        super().__init__()
        self.commands, self.cluster = commands, cluster
        self.requester_side, self.worker_side = requester_side, worker_side
        self.queue = unique("eu.caf\u00e9*%")  # The name needs escapes in a subject.
        self.requester = self.add_requester()
        self.worker = self.add_worker(self.queue, slots=2, capabilities="gpu,large")

    def _arguments(self, name, node):
        return self.commands[name], node.socket if name == "c" else f"nats://{node.nats}"

    def add_requester(self):
        return self.enter_context(Requester(*self._arguments(*self.requester_side)))

    def add_worker(self, queue, **settings):
        return self.enter_context(Worker(*self._arguments(*self.worker_side), queue, **settings))

    def start(self, steps, *settings, **options):
        return self.requester.start(self.queue, steps, *settings, **options)

    def check(self, steps, response, *outcome):
        self.requester.expect(self.start(steps), response, *outcome)

    def jobs(self):
        for node in self.cluster.nodes:
            with contextlib.suppress(AssertionError):  # Only the dispatcher lists the jobs.
                return node.ctl_json("job", "list", self.queue)["jobs"]
        return []

    def queued_jobs(self):
        return len(self.jobs())


def streaming(p):
    p.check("chunks:3000:10:0", chunks(*[10] * 3000))
    p.check("chunks:0:0:0", [])
    p.requester.expect(p.start("chunks:3:100:0", verb="call"), [b"".join(chunks(100, 100, 100))])
    # A chunk arrives while the handler is still running.
    gate = Gate()
    job = p.start(f"chunks:1:5:0 {gate.step} chunks:1:6:0")
    p.requester.wait("chunk", job)
    gate.open()
    p.requester.expect(job, chunks(5, 6))


def sizes(p):
    p.requester.expect(p.start("echo", "size=0", verb="call"), [b""])
    assert p.worker.wait("start", "-")[2:4] == digest(b"")
    job = p.start("echo", f"size={MIB}")
    p.requester.expect(job, [body(job, "echo", MIB)])
    p.check(f"chunks:2:0:0 chunks:3:{MIB}:0 chunks:1:1:0 chunks:1:0:0", chunks(0, 0, MIB, MIB, MIB, 1, 0))
    p.requester.expect(p.start("echo", f"size={9 * MIB}"), [], "error", "TOO_LARGE")


def headers(p):
    values = ["Tenant:a=b", "traceparent:00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"]
    for verb in ("call", "publish"):
        name = p.start("chunks:0:0:0", *(f"header={value}" for value in values), verb=verb)
        assert p.worker.wait("start", name)[4] == ",".join(values)
    assert p.worker.wait("start", p.start("echo", "priority=3", "need=gpu"))[4] == "-"


def errors(p):
    p.check("fail:BAD_INPUT:no-prompt", [], "error", "BAD_INPUT", "no-prompt")
    broken = p.start("chunks:2:8:0 raise:broken")
    p.requester.expect(broken, chunks(8, 8), "error", "WORKER_ERROR")
    # Only Python's errors have a type to name.
    assert p.requester.outcome(broken)[2:] in (["broken"], ["RuntimeError:", "broken"])
    p.requester.expect(p.requester.start(unique("unserved"), "echo", "fail_fast=1"), [], "error", "NO_WORKER")


def deadlines(p):
    attempt, left_ms = p.worker.wait("start", p.start("echo", "timeout=500000"))[:2]
    assert attempt == "1" and 500000 - WAIT_S * 1000 < int(left_ms) <= 500000
    waiting = p.requester.start(unique("unserved"), "echo", "timeout=100")
    # A slow machine can let the deadline pass before the job starts.
    for timeout_ms in (100, 1000, 10000):
        job = p.start(Gate().step, f"timeout={timeout_ms}")
        p.requester.expect(job, [], "error", "DEADLINE_EXCEEDED")
        if p.worker.runs(job):
            break
    p.worker.wait("cancelled", job)
    p.requester.expect(waiting, [], "error", "DEADLINE_EXCEEDED")


def cancellation(p):
    never = Gate().step
    for verb in ("stream", "call"):
        job = p.start(never, "timeout=500000", verb=verb)
        p.worker.wait("start", job)
        p.requester.write(f"cancel {job}")
        p.requester.expect(job, [], "left")
        p.worker.wait("cancelled", job)
    job = p.start("chunks:100000000:8:0", "leave=2", "timeout=500000")
    p.requester.expect(job, chunks(8, 8), "left")
    p.worker.wait("cancelled", job)
    # Closing a client cancels its jobs.
    other = p.add_requester()
    job = other.start(p.queue, never, "timeout=500000")
    p.worker.wait("start", job)
    other.process.stdin.close()
    assert other.finish() == 0
    p.worker.wait("cancelled", job)


def slots(p):
    """Two jobs run at a time, and the waiting jobs start by priority."""
    first, second = Gate(), Gate()
    running = [p.start(gate.step) for gate in (first, second)]
    for job in running:
        p.worker.wait("start", job)
    low, high = p.start("chunks:0:0:0", "priority=1"), p.start("chunks:0:0:0", "priority=8")
    wait_until("the queue has all four jobs", lambda: p.queued_jobs() == 4)
    first.open()
    p.requester.expect(low, [])
    p.worker.wait("end", low)
    order = [tuple(line[:2]) for line in p.worker.lines if line[-1] == running[0] or line[1:2] in ([low], [high])]
    assert order == [("end", running[0]), ("start", high), ("end", high), ("start", low), ("end", low)]
    second.open()
    p.requester.expect(running[1], [])


def exact_slots(p):
    """A handler lowers the slots to the one that a cancelled job's handler still takes. test_pool.py has more cases."""
    gate = Gate()
    hung = p.start(gate.hang, "timeout=500000")
    p.worker.wait("start", hung)
    p.check("slots:1", [])
    p.requester.write(f"cancel {hung}")
    wait_until("the job has ended", lambda: p.queued_jobs() == 0)
    waiting = p.start("about slots:2 fault", "timeout=500000")
    wait_until("the queue has the next job", lambda: p.queued_jobs() == 1)
    listed, = p.jobs()
    assert not p.worker.runs(waiting)
    gate.open()
    p.requester.expect(waiting, [])
    assert p.worker.wait("start", waiting)[0] == "1" and p.worker.wait("about", waiting)[0] == listed["job"]


def capabilities(p):
    p.requester.expect(p.start("chunks:1:1:0", "need=large,gpu"), chunks(1))
    p.requester.expect(p.start("echo", "need=gpu,tpu"), [], "error", "NO_WORKER")


def graceful_stop(p):
    """A worker finishes its job after SIGTERM. The job has waited for that worker's capability."""
    gate = Gate()
    job = p.start(f"chunks:1:4:0 {gate.step} chunks:300:4:0", "need=tpu", "wait=1")
    worker = p.add_worker(p.queue, capabilities="tpu")
    p.requester.wait("chunk", job)
    worker.terminate()
    p.check("chunks:1:1:0", chunks(1))
    assert worker.process.poll() is None
    gate.open()
    p.requester.expect(job, chunks(*[4] * 301))
    assert worker.finish() == 0 and not p.worker.runs(job)


def plain_messages(p):
    flaky, large = p.start("flaky:1", verb="publish"), p.start("chunks:0:0:0", f"size={MIB}", verb="publish")
    for name in (flaky, large):
        p.requester.expect(name, [])
    assert p.worker.wait("start", large)[:4] == ["1", "0", *digest(body(large, "chunks:0:0:0", MIB))]
    p.worker.wait("end", flaky)
    assert [start[0] for start in p.worker.events["start", flaky]] == ["1", "2"]


def backpressure(p):
    """A reader that stalls stops its own job within a bounded amount of data, and no other job."""
    count, size, gate = 512, 32768, Gate()
    slow = p.start(f"chunks:{count}:{size}:0", f"stall={gate.path}", "timeout=500000")
    p.requester.wait("chunk", slow)
    # A libringpost program reads all of its jobs through one ring.
    other = p.add_requester() if p.requester_side[0] == "c" else p.requester
    sent = []
    while len(sent) < 4 or sent[-4] != sent[-1]:
        other.expect(other.start(p.queue, "chunks:10:65536:0"), chunks(*[65536] * 10))
        sent.append(len(p.worker.events["sent", slow]))
    assert sent[-1] * size <= 8 * MIB
    gate.open()
    p.requester.expect(slow, chunks(*[size] * count))


CASES = [streaming, sizes, headers, errors, deadlines, cancellation, slots, exact_slots, capabilities, graceful_stop,
         backpressure, plain_messages]


@pytest.mark.parametrize("requester", DRIVERS)
def test_pairings(start, requester):
    commands = {requester: DRIVERS[requester](), **available(DRIVERS)}
    cluster = Cluster(config={"shards": THREE_SHARDS}, resume_ms=LONG_RESUME_MS, in_memory=True)
    start(with_sockets(with_listeners(cluster)))
    near, far = cluster.nodes
    for worker_side in [*((worker, far) for worker in commands), (requester, near)]:
        print(f"the worker is {worker_side[0]}, at node {worker_side[1].index}")
        with Pairing(commands, cluster, (requester, near), worker_side) as p:
            for case in CASES:
                case(p)
            p.worker.terminate()
            assert p.worker.finish() == 0


@pytest.fixture(params=["python", "go"])
def sdk(request):
    """The command of an SDK's driver."""
    return DRIVERS[request.param]()


@pytest.mark.repetition(keep=["python"])
def test_jobs_run_once_through_cut_connections(enter, start, sdk):
    cluster = Cluster(nodes=1, resume_ms=LONG_RESUME_MS)
    # The node announces a closed port, so that the clients cannot bypass their proxies.
    node, = start(with_listeners(cluster, f'advertise: "127.0.0.1:{free_port()}"')).nodes
    front, back = enter(Proxy(node.nats)), enter(Proxy(node.nats))
    requester, worker = enter(Requester(sdk, front.url)), enter(Worker(sdk, back.url, "cuts", slots=8))
    jobs = cut_at_messages(front, back, requester, worker)
    # Now the cuts fall anywhere, also into the handshakes of the resumes.
    for proxy in (front, back):
        proxy.cut_after([700, 9000, 150, 40000, 1100, 25000, 3000])
    batch = [requester.start("cuts", "chunks:40:100:1", "timeout=500000") for _ in range(40)]
    for job in batch:
        requester.expect(job, chunks(*[100] * 40))
    worker.terminate()
    assert worker.finish() == 0
    assert [job for job in jobs + batch if worker.runs(job) != 1] == []


def cut_at_messages(front, back, requester, worker):
    """Loses each kind of message with its connection, and returns the names of the jobs."""
    jobs = []

    def start(steps, **options):
        jobs.append(requester.start(worker.queue, steps, "timeout=500000", **options))
        return jobs[-1]

    requester.expect(start("chunks:1:1:0"), chunks(1))
    for proxy, direction, verb in ((front, UP, "submit"), (front, DOWN, "final"), (back, DOWN, "job"),
                                   (back, UP, "final"), (back, DOWN, "confirmed")):
        with proxy.losing(direction, f".{verb}"):
            job = start("chunks:3:10:0")
        requester.expect(job, chunks(10, 10, 10))
    for proxy, direction in ((front, DOWN), (back, UP)):
        first, second = Gate(), Gate()
        job = start(f"chunks:2:10:0 {first.step} chunks:2:10:0 {second.step} chunks:2:10:0")
        requester.wait("chunk", job, count=2)
        with proxy.losing(direction, ".chunks"):
            first.open()
        requester.wait("chunk", job, count=4)
        second.open()
        requester.expect(job, chunks(*[10] * 6))
    for proxy, direction, verb in ((front, UP, "cancel"), (back, DOWN, "revoked")):
        job = start(Gate().step)
        worker.wait("start", job)
        with proxy.losing(direction, f".{verb}"):
            requester.write(f"cancel {job}")
        worker.wait("cancelled", job)
    for verb, steps, outcome in (("error", "fail:BAD:input", ["error", "BAD"]), ("ack", "chunks:0:0:0", [])):
        with back.losing(UP, f".{verb}"):
            job = start(steps, verb="publish" if verb == "ack" else "stream")
        requester.expect(job, [], *outcome)
    return jobs


@pytest.mark.repetition(keep=["python"])
def test_tls_and_logins(enter, ca, sdk):
    """The node requires TLS and a client certificate. A password selects another user than the certificate."""
    def certificate(user):
        cert, key = issued[user]
        return {"ca": ca.cert, "cert": cert, "key": key}

    def login(user, password=PASSWORD):
        return {**certificate("nobody"), "user": user, "password": password}

    def assert_refused(driver, text):
        assert driver.finish() == 1 and driver.lines[-1][0] == "fatal", driver.lines
        assert text.lower() in " ".join(driver.lines[-1]).lower()

    issued = {user: ca.issue(user) for user in ("root", "nobody")}
    tls = ca.server_options(ca_file=ca.cert, client_cert_auth=True)
    node, = enter(with_auth(with_listeners(Cluster(nodes=1, config={"tls": tls}), "tls: true"))).nodes
    connect(node.nats, tls=ca.context("root")).close()
    node.etcdctl("--user", f"root:{PASSWORD}", "user", "add", f"guest:{PASSWORD}")
    url = f"tls://localhost:{node.nats.split(':')[1]}"

    enter(Worker(sdk, url, "secret", **certificate("root")))
    root, guest = (enter(Requester(sdk, url, **login(user))) for user in ("root", "guest"))
    job = root.start("secret", "echo", f"size={MIB}")
    root.expect(job, [body(job, "echo", MIB)])
    for verb in ("call", "publish"):
        guest.expect(guest.start("secret", "echo", verb=verb), [], "error", "PERMISSION_DENIED")
    assert_refused(Worker(sdk, url, "secret", **login("guest")), "PERMISSION_DENIED")
    # Waiting for a node does not hide these faults.
    for waiting in ({}, {"wait": "1"}):
        assert_refused(Requester(sdk, url, **login("root", "wrong"), **waiting), "authorization")
        assert_refused(Requester(sdk, url, **{**certificate("root"), "ca": ca.path("nobody.pem")}, **waiting), "certificate")
    assert_refused(Requester(sdk, url, ca=ca.cert, wait="1"), "certificate")
    assert_refused(Requester(sdk, f"nats://127.0.0.1:{free_port()}"), "connect")


def test_python_names_a_wrong_password_over_tls(enter, ca):
    node, = enter(with_auth(with_listeners(Cluster(nodes=1, config={"tls": ca.server_options()}), "tls: true"))).nodes
    wait_until("the node listens", lambda: "nats: listening" in node.log_text())
    url = f"tls://localhost:{node.nats.split(':')[1]}"
    program = f"import ringpost; ringpost.connect_blocking({url!r}, ca={str(ca.cert)!r}, user='root', password='x')"
    errors = run(sdk_python(), "-c", program, status=1).stderr
    assert errors.startswith("Traceback") and "the password of the user 'root' is wrong" in errors.splitlines()[-1]

    # An app connects in the background, so the reason must reach its calls.
    for method, ca_file, reason in (("submit", str(ca.cert), "the password of the user 'root' is wrong"),
                                    ("call", None, "CERTIFICATE_VERIFY_FAILED")):
        program = (f"import ringpost; app = ringpost.App({url!r}, ca={ca_file!r}, user='root', password='x'); "
                   f"app.function(name='f')(lambda: 1).options(timeout=5).{method}()")
        last_line = run(functions_python(), "-c", program, status=1).stderr.splitlines()[-1]
        assert "no node was reachable" in last_line and reason in last_line


def test_worker_that_starts_before_its_node_serves(enter, sdk):
    cluster = with_listeners(Cluster(nodes=1))
    address = cluster.nodes[0].nats
    # A server that hangs up shows that attempts have failed.
    with socket.create_server(("127.0.0.1", int(address.split(":")[1]))) as absent:
        absent.settimeout(WAIT_S)
        enter(Worker(sdk, address, "late", wait="1"))
        for _ in range(4):
            absent.accept()[0].close()
    enter(cluster)
    requester = enter(Requester(sdk, address, wait="1"))
    requester.expect(requester.start("late", "chunks:1:1:0"), chunks(1))


def with_expiry(token, key, expiry):
    """Returns a copy of a JWT with another expiry."""
    head, claims, _ = token.encode().split(b".")
    claims = {**json.loads(base64.urlsafe_b64decode(claims + b"==")), "exp": expiry}
    text = head + b"." + base64.urlsafe_b64encode(json.dumps(claims).encode()).rstrip(b"=")
    return (text + b"." + base64.urlsafe_b64encode(hmac.digest(key, text, "sha256")).rstrip(b"=")).decode()


def replace_text(path, text):
    """Writes a file so that no reader sees a part of it."""
    draft = path.with_suffix(".new")
    draft.write_text(text)
    draft.replace(path)


@pytest.mark.repetition(keep=["go"])
def test_expiring_tokens(enter, tmp_path, sdk):
    """A renewed token keeps a job running. Without one, a worker exits, and a requester fails until it gets one."""
    def start_drivers(token):
        """Returns a worker and a requester for each token file, or None if the token expires before all have logged in."""
        drivers = []
        for path in (renewed, stale):
            path.write_text(token)
            drivers.append(enter(Worker(sdk, node.nats, unique("tokens"), token_file=path)))
            drivers.append(enter(Requester(sdk, node.nats, token_file=path)))
        for driver in drivers:
            driver.wait_until("its first line", lambda: driver.lines)
        return drivers if all(driver.lines[0] == ["ready"] for driver in drivers) else None

    key, renewed, stale = "k" * 32, tmp_path / "renewed", tmp_path / "stale"
    auth = {"required": True, "root_password_file": write_private(tmp_path / "password", PASSWORD), "bcrypt_cost": 4,
            "token": "jwt-hs256", "jwt_private_key": write_private(tmp_path / "jwt", key)}
    node, = enter(with_listeners(Cluster(nodes=1, config={"auth": auth}, resume_ms=LONG_RESUME_MS))).nodes
    connect(node.nats, **as_user("root")).close()
    credentials = json.dumps({"name": "root", "password": PASSWORD}).encode()
    lasting = json.load(urllib.request.urlopen(f"http://{node.client}/v3/auth/authenticate", credentials, WAIT_S))["token"]
    attempts = (start_drivers(with_expiry(lasting, key.encode(), int(time.time()) + seconds)) for seconds in (3, 12, 48))
    worker, requester, stale_worker, late = next(filter(None, attempts))
    replace_text(renewed, lasting)
    stale.unlink()  # The token function now fails.

    gate = Gate()
    job = requester.start(worker.queue, f"chunks:1:1:0 {gate.step} chunks:1:2:0", "timeout=500000")
    assert stale_worker.finish() == 1 and "PERMISSION_DENIED:" in stale_worker.lines[-1]
    for verb in ("call", "publish"):
        late.expect(late.start(worker.queue, "echo", verb=verb), [], "error", "PERMISSION_DENIED")
    gate.open()
    replace_text(stale, lasting)
    requester.expect(job, chunks(1, 2))
    assert worker.runs(job) == 1
    wait_until("the refused requester has recovered", lambda: late.outcome(late.start(worker.queue, "echo")) == ["done"])
