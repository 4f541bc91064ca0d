# SPDX-License-Identifier: Apache-2.0
"""An application on harness.appliances, and the faults through which the application must keep working."""
import contextlib
import json
import signal
import threading

from clients.sdk.drivers import Gate, Requester, Worker, body, chunks, digest, unique
from harness.appliances import PASSWORD, USER
from harness.common import KIB, MIB
from harness.http_proxy import FrontDoor, Relay
from integration.http.rig import GATE, LAST_CHUNK, OK, STREAM, Backend, Call, Script, chunk, fetch
from integration.upgrade.traffic import Lane

SMALL_SIZES = [100, 4 * KIB, 64 * KIB]
# The queue of jobs, of tasks and of plain messages. Jobs are in memory, which is the default.
QUEUES = {"call": "shop-jobs", "task": "shop-disk-tasks", "publish": "shop-disk-orders"}
SLOTS = 8
CONNECTION_LOST = "OUTCOME_UNKNOWN the connection"


class Clients(contextlib.ExitStack):
    """A requester at a member, which dispatches three new queues, and their workers at the edge node.

    `driver` is the command of an SDK's driver. The clients learn the other nodes from the cluster.
    """

    def __init__(self, cluster, driver, member):
        super().__init__()
        self.cluster, self.lock = cluster, threading.Lock()
        login = {"user": USER, "password": PASSWORD, "ca": cluster.ca, "wait": "1"}
        self.queues = {verb: unique(prefix) for verb, prefix in QUEUES.items()}
        self.requester = self.enter_context(Requester(driver, member.nats_url, **login))
        # The node that first uses a queue becomes its dispatcher.
        first = [self.submit("publish", SMALL_SIZES[0], queue=queue) for queue in self.queues.values()]
        at_edge = [*cluster.edge.space.prefix, *driver]
        self.workers = {verb: self.enter_context(Worker(at_edge, cluster.edge.nats_url, queue, SLOTS, **login))
                        for verb, queue in self.queues.items()}
        for verb, (_, name, data) in zip(self.queues, first):
            assert self.requester.outcome(name) == ["done"]
            self.wait_received(verb, name, data)
        cluster.wait_copies()

    def submit(self, verb, size, steps="echo", queue=None):
        """Starts an operation, and returns the arguments of check().

        The SDK leaves a node that is silent for 4 s, and resumes all but an unconfirmed put, which the application repeats.
        """
        for _ in range(3):
            with self.lock:
                name = self.requester.start(queue or self.queues[verb], steps, f"size={size}", "timeout=3600000", verb=verb)
            if verb != "publish" or CONNECTION_LOST not in " ".join(self.requester.outcome(name, self.cluster.wait_s)):
                break
            print(f"the put {name} is repeated")
        return verb, name, body(name, steps, size)

    def wait_received(self, verb, name, data):
        worker = self.workers[verb]
        worker.wait_until(f"the start of {name}", lambda: worker.runs(name), self.cluster.wait_s)
        assert worker.events["start", name][0][2:4] == digest(data)

    def check(self, verb, name, data):
        """Checks that the operation succeeds, and that the data arrives intact in each direction."""
        outcome = self.requester.outcome(name, self.cluster.wait_s)
        assert outcome == ["done"], f"{verb} {name} of {len(data)} bytes: {' '.join(outcome)}"
        self.requester.expect(name, [] if verb == "publish" else [data])
        self.wait_received(verb, name, data)

    def run(self, verbs, sizes):
        for size in sizes:
            for verb in verbs:
                self.check(*self.submit(verb, size))

    def check_single_runs(self):
        for worker in self.workers.values():
            assert not [words for words in worker.lines if words[0] == "start" and worker.runs(words[1]) > 1]


class PortClients(contextlib.ExitStack):
    """A requester and a worker of each SDK in `drivers`, a front door and a relay. `http` is the path of ringpost-http.

    Each client is given only the port of `member`, which dispatches the clients' queues, and learns the other ports.
    """

    def __init__(self, cluster, drivers, http, member):
        super().__init__()
        self.cluster, self.http_queue, url = cluster, unique("shop-http"), member.port_url
        login = {"user": USER, "password": PASSWORD, "ca": cluster.ca, "wait": "1"}
        self.requesters = [self.enter_context(Requester(driver, url, **login)) for driver in drivers]
        self.workers = [self.enter_context(Worker(driver, url, unique("shop-jobs"), SLOTS, **login)) for driver in drivers]
        flags, env = [f"--user={USER}", f"--cacert={cluster.ca}"], {"RINGPOST_PASSWORD": PASSWORD}
        self.backend = self.enter_context(Backend())
        self.enter_context(Relay(http, url, self.http_queue, self.backend.url, f"--slots={SLOTS}", *flags, env=env))
        self.door = self.enter_context(FrontDoor(http, url, f"--queue={self.http_queue}", *flags, env=env))

    def run(self, size):
        """Sends a job from each requester to each worker, and a request through the front door."""
        for requester in self.requesters:
            for worker in self.workers:
                name = requester.start(worker.queue, "echo", f"size={size}", "timeout=3600000", verb="call")
                assert requester.outcome(name, self.cluster.wait_s) == ["done"]
                requester.expect(name, [body(name, "echo", size)])
        assert fetch(self.door, f"/q/{self.http_queue}/", {}, bytes(size)).result == OK

    def check_on_ports(self):
        """Checks that the clients work, and that no client of the members uses the kernel's network."""
        def has_workers():
            consumers = json.loads(self.cluster.ctl("consumers", "-j"))["consumers"]
            served = {consumer["queue"] for consumer in consumers if consumer["state"] == "ready"}
            return served >= {self.http_queue, *(worker.queue for worker in self.workers)}

        def are_on_ports():
            statuses = [json.loads(host.ctl("--local", "status", "-j")) for host in self.cluster.members]
            assert [s["nats_port_connections"] for s in statuses] == [s["nats_connections"] for s in statuses]
            return sum(s["nats_port_connections"] for s in statuses) >= len(self.requesters) + len(self.workers) + 2

        self.cluster.wait("all queues have their workers", has_workers)
        self.door.wait_ready()
        self.run(MIB)
        self.cluster.wait("all clients are on ports", are_on_ports)

    @contextlib.contextmanager
    def streaming(self):
        """Holds a stream of each pair of clients during a crash in the block, and checks that a rejoin completes each."""
        def count_rejoins():
            return sum(host.stats()["nats_jobs_rejoined"] for host in self.cluster.members)

        gate, script = Gate(), Script(STREAM, chunk(b"two "), GATE, chunk(b"pizzas"), LAST_CHUNK)
        steps = f"chunks:2:16:0 {gate.step} chunks:2:{MIB}:0"
        jobs = [(requester, worker, requester.start(worker.queue, steps, "timeout=3600000"))
                for requester in self.requesters for worker in self.workers]
        for requester, _, name in jobs:
            requester.wait("chunk", name)
        response = Call(self.door, f"/q/{self.http_queue}/held", script.fields).getresponse()
        yield
        self.cluster.wait("all streams are rejoined", lambda: count_rejoins() > len(jobs))
        gate.open()
        script.open()
        for requester, worker, name in jobs:
            requester.expect(name, chunks(16, 16, MIB, MIB))
            assert worker.runs(name) == 1
        assert response.read() == b"two pizzas"
        assert self.backend.targets().count("/held") == 1

    @contextlib.contextmanager
    def busy(self):
        """Repeats small operations during the block, and checks that none of them fails."""
        stopping = threading.Event()
        self.callback(stopping.set)
        lane = Lane(stopping, self.run, SMALL_SIZES[0], pause_s=0.2)
        yield
        stopping.set()
        lane.join()
        if lane.error:
            raise lane.error


class Shop:
    """`largest` is the size of the largest body, and `pause_s` separates the rounds of the load during a fault."""

    def __init__(self, cluster, driver, largest=8 * MIB, pause_s=0.05):
        self.cluster, self.driver, self.pause_s = cluster, driver, pause_s
        self.largest, self.sizes = largest, [*SMALL_SIZES, largest]
        cluster.ctl("queue", "set", "shop-disk-*", "durability=disk")

    def check_ports_carry(self, member):
        """Checks that the ports, and not the fallback, carry all kinds and sizes between a member and the edge node.

        A stall of the test's machine can break a link, or make a client turn to another node. Such a round is repeated.
        """
        cluster = self.cluster
        for _ in range(5):
            cluster.wait_healthy()
            growth = cluster.growth(lambda: self.run_all(member))
            has_client_moved = sum(grown["nats_accepts"] for grown in growth.values()) > 1 + len(QUEUES)
            if not has_client_moved and not any(grown["link_downs"] for grown in growth.values()):
                break
            print(f"the round is repeated; {has_client_moved=}")
        for host, grown in growth.items():
            assert (grown["link_downs"], grown["stream_fallback_sent_bytes"], grown["stream_violations"]) == (0, 0, 0), host.name
            # Each member has a copy of the tasks or of their results.
            assert grown["port_rx_bytes"] > sum(self.sizes), host.name
        # Three kinds of requests go to the workers, and two kinds have responses.
        for sender, receiver, kinds in (member, cluster.edge, 3), (cluster.edge, member, 2):
            assert min(growth[sender]["port_tx_bytes"], growth[receiver]["port_rx_bytes"]) > kinds * sum(self.sizes)

    def run_all(self, member):
        with Clients(self.cluster, self.driver, member) as clients:
            clients.run(QUEUES, self.sizes)
            self.cluster.wait_copies()

    @contextlib.contextmanager
    def busy(self, member, repeated=tuple(QUEUES), held=tuple(QUEUES)):
        """Keeps work in flight during the block, and checks that none of it fails.

        Small operations of the kinds `repeated` follow each other all the time. The workers hold one operation of each
        kind in `held`, which has the largest size, until the block ends.
        """
        with Clients(self.cluster, self.driver, member) as clients:
            gates, stopping = {verb: Gate() for verb in held}, threading.Event()
            clients.callback(stopping.set)
            operations = {}
            for verb, gate in gates.items():
                operations[verb] = clients.submit(verb, self.largest, f"{gate.step} echo")
                clients.wait_received(*operations[verb])
            self.cluster.wait_copies()
            lanes = [Lane(stopping, clients.run, [verb], SMALL_SIZES, pause_s=self.pause_s) for verb in repeated]
            yield clients
            stopping.set()
            for lane in lanes:
                lane.join()
                if lane.error:
                    raise lane.error
            for verb, gate in gates.items():
                gate.open()
                clients.check(*operations[verb])

    def cut_cable(self, member):
        """The fallback carries the member's messages while the cable is cut.

        A queue on disk may refuse a put just before the fallback takes over. The SDK then repeats a task, but no message.
        """
        with self.busy(member, repeated=["call", "task"]) as clients:
            before = member.stats()["stream_fallback_sent_bytes"]
            member.plug(False)
            self.cluster.wait("the member has no link", lambda: member.stats()["link_bundles_up"] == 0)
            clients.run(["call"], [self.largest])
            self.cluster.wait("the member uses the fallback", lambda: member.stats()["stream_fallback_sent_bytes"] > before)
            member.plug(True)
            self.cluster.wait_healthy()

    def kill(self, member):
        """A crash may fail new jobs and unconfirmed puts, but loses no running job, no task and no confirmed message on disk."""
        queue, message = unique("shop-disk-backlog"), "kept" * 100000
        self.cluster.ctl("--endpoints", f"https://{member.url_host}:2379", "publish", queue, input=message)
        with self.busy(member, repeated=["task"], held=["task", "publish"]) as clients:
            gate = Gate()
            _, stream, _ = clients.submit("stream", KIB, f"chunks:1:16:0 {gate.step} chunks:1:16:0", clients.queues["call"])
            clients.requester.wait_until("a chunk", lambda: clients.requester.events["chunk", stream], self.cluster.wait_s)
            member.stop(signal.SIGKILL)
            clients.run(["task"], SMALL_SIZES)
            gate.open()
            clients.requester.expect(stream, chunks(16, 16))
            is_kept = self.cluster.ctl("consume", queue, "-n", 1) == message + "\n"
            assert is_kept
            member.start()
            self.cluster.wait_healthy()

    def restart_in_turn(self, prepare=lambda host: None):
        """Nothing fails, and nothing runs twice. prepare(host) may change the host's options or its release."""
        with self.busy(self.cluster.members[0]) as clients:
            for host in self.cluster.hosts:
                prepare(host)
                host.restart()
                clients.run(QUEUES, SMALL_SIZES)
        clients.check_single_runs()

    def survive_faults(self, victim, on_ports=None):
        """`on_ports` are PortClients of the victim, which must stay on ports."""
        def check():
            self.check_ports_carry(victim)
            if on_ports:
                on_ports.check_on_ports()

        check()
        with on_ports.streaming() if on_ports else contextlib.nullcontext():
            self.kill(victim)
        check()
        with on_ports.busy() if on_ports else contextlib.nullcontext():
            self.restart_in_turn()
        check()
        self.cut_cable(victim)
        self.check_ports_carry(victim)
