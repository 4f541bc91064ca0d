#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the Python SDK, the Go SDK and libringpost behave alike, in every pairing of requester and worker.

    conformance.py BINARIES WORK [DRIVER...]

The drivers are python, go and c, and RP_C_DRIVER names the program for c. Each pairing runs every case across two
nodes, and each driver does so on one node. Each SDK also runs through cut connections, and with TLS, logins and tokens.
"""
import base64
import contextlib
import hmac
import itertools
import json
import os
import pathlib
import socket
import sys
import time
import urllib.request

from drivers import Gate, Requester, Worker, body, chunks, digest, prepare, unique
from proxy import DOWN, UP, Proxy
from nats_wire import PASSWORD, THREE_SHARDS, WAIT_S, as_user, connect, with_auth, with_listeners
from cluster import Cluster, free_port, wait_until
from authority import Authority

MIB = 1 << 20
# A slow machine must not make a client miss its time for resuming.
RESUME_MS = 60000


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

    def queued_jobs(self):
        for node in self.cluster.nodes:
            with contextlib.suppress(AssertionError):  # Only the dispatcher lists the jobs.
                return len(json.loads(node.ctl("job", "list", self.queue, "-j"))["jobs"])
        return 0

    def gate(self):
        return Gate(self.cluster)


def streaming(p):
    p.check("chunks:3000:10:0", chunks(*[10] * 3000))
    p.check("chunks:0:0:0", [])
    p.requester.expect(p.start("chunks:3:100:0", verb="call"), [b"".join(chunks(100, 100, 100))])
    # A chunk arrives while the handler is still running.
    gate = p.gate()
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
    p.requester.expect(p.start("echo", f"size={2 * MIB}"), [], "error", "TOO_LARGE")


def headers(p):
    values = ["Tenant:a=b", "traceparent:00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"]
    for verb in ("call", "publish"):
        name = p.start("chunks:0:0:0", *(f"header={value}" for value in values), verb=verb)
        assert p.worker.wait("start", name)[4] == ",".join(values)
    assert p.worker.wait("start", p.start("echo", "priority=3", "need=gpu"))[4] == "-"


def errors(p):
    p.check("fail:BAD_INPUT:no-prompt", [], "error", "BAD_INPUT", "no-prompt")
    p.check("chunks:2:8:0 raise:broken", chunks(8, 8), "error", "WORKER_ERROR", "broken")
    p.requester.expect(p.requester.start(unique("unserved"), "echo", "fail_fast=1"), [], "error", "NO_WORKER")


def deadlines(p):
    attempt, left_ms = p.worker.wait("start", p.start("echo", "timeout=500000"))[:2]
    assert attempt == "1" and 500000 - WAIT_S * 1000 < int(left_ms) <= 500000, (attempt, left_ms)
    waiting = p.requester.start(unique("unserved"), "echo", "timeout=100")
    # A slow machine can let the deadline pass before the job starts.
    for timeout_ms in (100, 1000, 10000):
        job = p.start(p.gate().step, f"timeout={timeout_ms}")
        p.requester.expect(job, [], "error", "DEADLINE_EXCEEDED")
        if p.worker.runs(job):
            break
    p.worker.wait("cancelled", job)
    p.requester.expect(waiting, [], "error", "DEADLINE_EXCEEDED")


def cancellation(p):
    never = p.gate().step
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
    first, second = p.gate(), p.gate()
    running = [p.start(gate.step) for gate in (first, second)]
    for job in running:
        p.worker.wait("start", job)
    low, high = p.start("chunks:0:0:0", "priority=1"), p.start("chunks:0:0:0", "priority=8")
    wait_until("the queue has all four jobs", WAIT_S, lambda: p.queued_jobs() == 4)
    first.open()
    p.requester.expect(low, [])
    p.worker.wait("end", low)
    order = [tuple(line[:2]) for line in p.worker.lines if line[-1] == running[0] or line[1:2] in ([low], [high])]
    assert order == [("end", running[0]), ("start", high), ("end", high), ("start", low), ("end", low)], order
    second.open()
    p.requester.expect(running[1], [])


def capabilities(p):
    p.requester.expect(p.start("chunks:1:1:0", "need=large,gpu"), chunks(1))
    p.requester.expect(p.start("echo", "need=gpu,tpu"), [], "error", "NO_WORKER")


def graceful_stop(p):
    """A worker finishes its job after SIGTERM. The job has waited for that worker's capability."""
    gate = p.gate()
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
    count, size, gate = 512, 32768, p.gate()
    slow = p.start(f"chunks:{count}:{size}:0", f"stall={gate.path}", "timeout=500000")
    p.requester.wait("chunk", slow)
    # A libringpost program reads all of its jobs through one ring.
    other = p.add_requester() if p.requester_side[0] == "c" else p.requester
    sent = []
    while len(sent) < 4 or sent[-4] != sent[-1]:
        other.expect(other.start(p.queue, "chunks:10:65536:0"), chunks(*[65536] * 10))
        sent.append(len(p.worker.events["sent", slow]))
    assert sent[-1] * size <= 8 * MIB, sent
    gate.open()
    p.requester.expect(slow, chunks(*[size] * count))


CASES = [streaming, sizes, headers, errors, deadlines, cancellation, slots, capabilities, graceful_stop, backpressure,
         plain_messages]


def pairings(binaries, commands):
    cluster = with_listeners(Cluster(binaries, nodes=2, config={"shards": THREE_SHARDS}, resume_ms=RESUME_MS))
    for node in cluster.nodes:
        node.socket = os.path.join(node.dir, "client.sock")
        node.extra["shm"] = f"{{socket: {node.socket}}}"
    with cluster:
        cluster.join()
        across = itertools.product(commands, commands, cluster.nodes[1:])
        for requester, worker, node in [*across, *((name, name, cluster.nodes[0]) for name in commands)]:
            started = time.monotonic()
            with Pairing(commands, cluster, (requester, cluster.nodes[0]), (worker, node)) as p:
                for case in CASES:
                    case(p)
                p.worker.terminate()
                assert p.worker.finish() == 0
            print(f"{requester} requester, {worker} worker at node {node.index}: {time.monotonic() - started:.1f} s")


def cuts(binaries, commands):
    """A connection breaks while a message is on its way. The jobs succeed, and each runs once."""
    cluster = with_listeners(Cluster(binaries, nodes=1, resume_ms=RESUME_MS))
    node = cluster.nodes[0]
    # The node announces a closed port, so that the clients cannot bypass their proxies.
    node.extra["nats"] = f'{{listen: "{node.nats}", advertise: "127.0.0.1:{free_port()}"}}'
    with cluster:
        connect(node.nats).close()
        for name, command in commands.items():
            with (Proxy(node.nats) as front, Proxy(node.nats) as back, Requester(command, front.url) as requester,
                  Worker(command, back.url, name, slots=8) as worker):
                jobs = cut_at_messages(cluster, front, back, requester, worker)
                # Now the cuts fall anywhere, also into the handshakes of the resumes.
                for proxy in (front, back):
                    proxy.cut_after([700, 9000, 150, 40000, 1100, 25000, 3000])
                batch = [requester.start(name, "chunks:40:100:1", "timeout=500000") for _ in range(40)]
                for job in batch:
                    requester.expect(job, chunks(*[100] * 40))
                worker.terminate()
                assert worker.finish() == 0
                assert all(worker.runs(job) == 1 for job in jobs + batch), worker.lines
            print(f"{name}: cut connections")


def cut_at_messages(cluster, front, back, requester, worker):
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
        first, second = Gate(cluster), Gate(cluster)
        job = start(f"chunks:2:10:0 {first.step} chunks:2:10:0 {second.step} chunks:2:10:0")
        requester.wait("chunk", job, count=2)
        with proxy.losing(direction, ".chunks"):
            first.open()
        requester.wait("chunk", job, count=4)
        second.open()
        requester.expect(job, chunks(*[10] * 6))
    for proxy, direction, verb in ((front, UP, "cancel"), (back, DOWN, "revoked")):
        job = start(Gate(cluster).step)
        worker.wait("start", job)
        with proxy.losing(direction, f".{verb}"):
            requester.write(f"cancel {job}")
        worker.wait("cancelled", job)
    for verb, steps, outcome in (("error", "fail:BAD:input", ["error", "BAD"]), ("ack", "chunks:0:0:0", [])):
        with back.losing(UP, f".{verb}"):
            job = start(steps, verb="publish" if verb == "ack" else "stream")
        requester.expect(job, [], *outcome)
    return jobs


def security(binaries, commands):
    """The node requires TLS and a client certificate. A password selects another user than the certificate."""
    cluster = with_auth(with_listeners(Cluster(binaries, nodes=1), "tls: true"))
    node, ca = cluster.nodes[0], Authority(cluster)
    node.extra["tls"] = ca.section("client_cert_auth: true")
    url = f"tls://localhost:{node.nats.split(':')[1]}"

    def certificate(user):
        return {"ca": ca.path("ca.pem"), "cert": ca.path(f"{user}.pem"), "key": ca.path(f"{user}.key")}

    def login(user, password=PASSWORD):
        return {**certificate("nobody"), "user": user, "password": password}

    def refused(driver, text):
        with driver:
            assert driver.finish() == 1 and driver.lines[-1][0] == "fatal", driver.lines
            assert text.lower() in " ".join(driver.lines[-1]).lower(), driver.lines

    with cluster:
        connect(node.nats, tls=ca.context("root")).close()
        node.etcdctl("--user", f"root:{PASSWORD}", "user", "add", f"guest:{PASSWORD}")
        for name, command in commands.items():
            with (Worker(command, url, name, **certificate("root")), Requester(command, url, **login("root")) as root,
                  Requester(command, url, **login("guest")) as guest):
                job = root.start(name, "echo", f"size={MIB}")
                root.expect(job, [body(job, "echo", MIB)])
                for verb in ("call", "publish"):
                    guest.expect(guest.start(name, "echo", verb=verb), [], "error", "PERMISSION_DENIED")
            refused(Worker(command, url, name, **login("guest")), "PERMISSION_DENIED")
            refused(Requester(command, url, **login("root", "wrong")), "authorization")
            refused(Requester(command, url, **{**certificate("root"), "ca": ca.path("nobody.pem")}), "certificate")
            # Waiting for a node does not hide these faults.
            refused(Requester(command, url, **login("root", "wrong"), wait="1"), "authorization")
            refused(Requester(command, url, **{**certificate("root"), "ca": ca.path("nobody.pem")}, wait="1"), "certificate")
            refused(Requester(command, url, ca=ca.path("ca.pem"), wait="1"), "certificate")
            refused(Requester(command, f"nats://127.0.0.1:{free_port()}"), "connect")
            print(f"{name}: TLS and logins")


def late_node(binaries, commands):
    """A worker that starts before its node serves as soon as the node is up."""
    cluster = with_listeners(Cluster(binaries, nodes=1))
    node = cluster.nodes[0]
    host, port = node.nats.split(":")
    with contextlib.ExitStack() as stack:
        for name, command in commands.items():
            # A server that hangs up shows that attempts have failed.
            with socket.create_server((host, int(port))) as absent:
                absent.settimeout(WAIT_S)
                stack.enter_context(Worker(command, node.nats, name, wait="1"))
                for _ in range(4):
                    absent.accept()[0].close()
        with cluster:
            for name, command in commands.items():
                with Requester(command, node.nats, wait="1") as requester:
                    requester.expect(requester.start(name, "chunks:1:1:0"), chunks(1))
                print(f"{name}: a late node")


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


def tokens(binaries, commands):
    """A renewed token keeps a job running. Without one, a worker exits, and a requester fails until it gets one."""
    cluster, key = with_auth(with_listeners(Cluster(binaries, nodes=1, resume_ms=RESUME_MS))), b"k" * 32
    node = cluster.nodes[0]
    key_file, renewed, stale = (pathlib.Path(cluster.dir, name) for name in ("jwt", "renewed", "stale"))
    key_file.touch(0o600)
    key_file.write_bytes(key)
    node.extra["auth"] = node.extra["auth"][:-1] + f", token: jwt-hs256, jwt_private_key: {key_file}}}"

    def start_drivers(token):
        """Returns the drivers of each SDK, or None if the token has expired before all have logged in."""
        renewed.write_text(token)
        stale.write_text(token)
        sets = []
        for name, command in commands.items():
            sets.append([])
            for path in (renewed, stale):
                sets[-1].append(stack.enter_context(Worker(command, node.nats, unique(name), token_file=path)))
                sets[-1].append(stack.enter_context(Requester(command, node.nats, token_file=path)))
        drivers = list(itertools.chain(*sets))
        for driver in drivers:
            driver.wait_until("its first line", lambda driver=driver: driver.lines)
        return sets if all(driver.lines[0] == ["ready"] for driver in drivers) else None

    with cluster, contextlib.ExitStack() as stack:
        connect(node.nats, **as_user("root")).close()
        credentials = json.dumps({"name": "root", "password": PASSWORD}).encode()
        with urllib.request.urlopen(f"http://{node.client}/v3/auth/authenticate", credentials, WAIT_S) as response:
            lasting = json.load(response)["token"]
        attempts = (start_drivers(with_expiry(lasting, key, int(time.time()) + seconds)) for seconds in (3, 12, 48))
        sets = next(filter(None, attempts))
        replace_text(renewed, lasting)
        stale.unlink()  # The token function now fails.
        gate = Gate(cluster)
        jobs = [requester.start(worker.queue, f"chunks:1:1:0 {gate.step} chunks:1:2:0", "timeout=500000")
                for worker, requester, _, _ in sets]
        for worker, _, stale_worker, stale_requester in sets:
            assert stale_worker.finish() == 1 and "PERMISSION_DENIED:" in stale_worker.lines[-1], stale_worker.lines
            for verb in ("call", "publish"):
                stale_requester.expect(stale_requester.start(worker.queue, "echo", verb=verb), [], "error", "PERMISSION_DENIED")
        gate.open()
        replace_text(stale, lasting)
        for job, (worker, requester, _, late) in zip(jobs, sets):
            requester.expect(job, chunks(1, 2))
            assert worker.runs(job) == 1
            wait_until("the refused requester has recovered", WAIT_S,
                       lambda late=late, queue=worker.queue: late.outcome(late.start(queue, "echo")) == ["done"])
        print("expiring tokens")


def main(binaries, work, *names):
    commands = prepare(names or ("python", "go", "c"), work)
    pairings(binaries, commands)
    commands.pop("c", None)
    cuts(binaries, commands)
    security(binaries, commands)
    late_node(binaries, commands)
    tokens(binaries, commands)


if __name__ == "__main__":
    main(*sys.argv[1:])
