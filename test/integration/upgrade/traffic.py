# SPDX-License-Identifier: Apache-2.0
"""The clients that run during a rolling upgrade. Each operation is tried once, and its result is checked."""
import collections
import contextlib
import json
import threading

from clients.sdk.drivers import Gate, Requester, Worker, body, chunks, unique
from harness import durable
from harness.common import WAIT_S, wait_until
from harness.http_proxy import FrontDoor, Relay
from integration.http.rig import LAST_CHUNK, STREAM, Backend, Script, chunk, fetch

SDKS = ("python", "go")
DURABILITIES = ("memory", "disk")
# Only the edge node has workers for the queues "*-edge", so their work waits while that node restarts.
SHARED_QUEUES, EDGE_QUEUES = ["memory-shared", "disk-shared"], ["memory-edge", "disk-edge"]
BODY_BYTES, SLOTS, BACKLOG = 5000, 8, 200
PAUSE_S = 0.05
WATCHED = "/watched"


class Lane(threading.Thread):
    """Repeats an operation until it fails, or until `stopping` is set."""

    def __init__(self, stopping, operation, *arguments):
        super().__init__(name=f"{operation.__name__}{arguments}", daemon=True)
        self.stopping, self.operation, self.arguments = stopping, operation, arguments
        self.count, self.error = 0, None
        self.start()

    def run(self):
        try:
            while not self.stopping.wait(PAUSE_S):
                self.operation(*self.arguments)
                self.count += 1
        except Exception as error:
            self.error = error


class Traffic:
    """Jobs, tasks, messages, HTTP requests and watches. `drivers` has the command of each client library's driver."""

    def __init__(self, enter, cluster, drivers, http_program):
        self.enter, self.cluster = enter, cluster
        self.servers = ",".join(f"nats://{n.nats}" for n in cluster.permanent)
        self.stopping, self.input_lock, self.put_lock = threading.Event(), threading.Lock(), threading.Lock()
        self.lanes, self.submitted, self.targets, self.revisions = [], [], [], []
        self.avoided = None
        cluster.nodes[0].run_ctl("queue", "set", "disk-*", "durability=disk")
        self.start_sdks(drivers)
        self.start_lasting_work()
        self.start_http(http_program)
        self.start_watches()

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.stopping.set()

    def repeat(self, operation, *arguments):
        self.lanes.append(Lane(self.stopping, operation, *arguments))

    def start_sdks(self, drivers):
        edge = self.cluster.edge
        places = [(sdk, self.servers, queue) for sdk in SDKS for queue in SHARED_QUEUES]
        places += [(sdk, f"nats://{edge.nats}", queue) for sdk, queue in zip(SDKS, SHARED_QUEUES)]
        places += [("c", edge.socket, queue) for queue in EDGE_QUEUES]
        self.workers = [self.enter(Worker(drivers[sdk], servers, queue, SLOTS)) for sdk, servers, queue in places]
        self.requesters = {sdk: self.enter(Requester(drivers[sdk], self.servers)) for sdk in SDKS}
        for driver in (*self.workers, *self.requesters.values()):
            driver.wait("ready")
        for sdk in SDKS:
            for queue in SHARED_QUEUES + EDGE_QUEUES:
                for operation in (self.run_job, self.run_task, self.publish):
                    self.repeat(operation, sdk, queue)

    def start_lasting_work(self):
        """Starts jobs that run through all restarts, and leaves messages and outcomes that wait through them."""
        node, self.gate = self.cluster.nodes[0], Gate()
        steps = f"chunks:1:10:0 {self.gate.step} chunks:1:10:0"
        self.long_jobs = [(sdk, self.submit(sdk, "stream", queue, steps, "timeout=1800000"))
                          for sdk in SDKS for queue in SHARED_QUEUES]
        for sdk, name in self.long_jobs:
            self.requesters[sdk].wait("chunk", name)
        for kind in DURABILITIES:
            durable.fill(node, f"{kind}-backlog", BACKLOG)
            node.run_ctl("task", "submit", f"{kind}-shared", "kept echo", "--id", "kept")

    def start_http(self, program):
        self.backend = self.enter(Backend())
        self.script = Script(STREAM, chunk(b"one"), 0.2, chunk(b"two"), LAST_CHUNK)
        queues = [f"{kind}-http" for kind in DURABILITIES]
        self.door = self.enter(FrontDoor(program, self.servers, *(f"--queue={queue}" for queue in queues)))
        for queue, servers in zip(queues, (self.cluster.edge.nats, self.servers)):
            self.enter(Relay(program, servers, queue, self.backend.url))
            wait_until("the queue has its relay", lambda: self.consumers(queue))
            self.repeat(self.request, queue)

    def consumers(self, queue):
        return json.loads(self.cluster.nodes[0].run_ctl("consumers", queue, "-j").stdout)["consumers"]

    def start_watches(self):
        """One watch fails over among the nodes, and each other watch waits for its own node."""
        first = self.cluster.nodes[0]
        arguments = (WATCHED, f"--rev={first.revision() + 1}", "-w", "json")
        self.watches = [n.watch(*arguments) for n in self.cluster.nodes]
        self.watches.append(first.watch(*arguments, endpoints=self.cluster.endpoints()))
        self.repeat(self.put)
        wait_until("each watch has an event", lambda: all(map(revisions_of, self.watches)))

    def submit(self, sdk, verb, queue, steps, *settings):
        with self.input_lock:
            name = self.requesters[sdk].start(queue, steps, f"size={BODY_BYTES}", *settings, verb=verb)
        self.submitted.append(name)
        return name

    def expect(self, sdk, name, response):
        outcome = self.requesters[sdk].outcome(name)
        assert outcome == ["done"], f"{name}: {' '.join(outcome)}"
        self.requesters[sdk].expect(name, response)

    def run_job(self, sdk, queue):
        self.expect(sdk, self.submit(sdk, "stream", queue, "chunks:4:2000:50"), chunks(*[2000] * 4))

    def run_task(self, sdk, queue):
        name = self.submit(sdk, "task", queue, "echo")
        # The driver of libringpost completes a task with an ack, which gives an empty result.
        self.expect(sdk, name, [b"" if queue in EDGE_QUEUES else body(name, "echo", BODY_BYTES)])

    def publish(self, sdk, queue):
        self.expect(sdk, self.submit(sdk, "publish", queue, "echo"), [])

    def request(self, queue):
        target = unique("/request")
        self.targets.append(target)
        reply = fetch(self.door, f"/q/{queue}{target}", self.script.fields, bytes(BODY_BYTES))
        assert reply.result == (200, b"onetwo"), reply.body

    def put(self):
        with self.put_lock:
            nodes = [n for n in self.cluster.nodes if n is not self.avoided]
            self.revisions.append(nodes[len(self.revisions) % len(nodes)].put(WATCHED, "x"))

    @contextlib.contextmanager
    def no_puts_at(self, node):
        """Acts as a load balancer, because an etcd client cannot resume a put whose connection closes."""
        with self.put_lock:
            self.avoided = node
        yield
        self.avoided = None

    def failures(self):
        return "\n".join(f"{lane.name}: {lane.error!r}" for lane in self.lanes if lane.error)

    def wait_progress(self):
        """Waits until each lane has started and completed a further operation."""
        goals = {lane: lane.count + 2 for lane in self.lanes}
        wait_until("all lanes advance", lambda: all(lane.error or lane.count >= goals[lane] for lane in goals), 2 * WAIT_S)
        assert not self.failures(), self.failures()

    def wrong_runs(self):
        """Returns the number of runs of each job, task and message that has not run exactly once."""
        started = collections.Counter(words[1] for worker in self.workers for words in worker.lines if words[0] == "start")
        return {name: started[name] for name in self.submitted if started[name] != 1}

    def finish(self):
        """Stops the lanes, and checks that nothing was lost or repeated."""
        self.stopping.set()
        for lane in self.lanes:
            lane.join()
        assert not self.failures(), self.failures()
        self.check_lasting_work()
        wait_until("the workers have received every message", lambda: 0 not in self.wrong_runs().values())
        assert self.wrong_runs() == {}
        assert sorted(self.backend.targets()) == sorted(self.targets)
        for watch in self.watches:
            wait_until("the watch has the last revision", lambda: self.revisions[-1] in revisions_of(watch))
            assert revisions_of(watch) == self.revisions

    def check_lasting_work(self):
        node = self.cluster.nodes[0]
        self.gate.open()
        for sdk, name in self.long_jobs:
            self.expect(sdk, name, chunks(10, 10))
        for kind in DURABILITIES:
            messages = node.run_ctl("consume", f"{kind}-backlog", "-n", BACKLOG).stdout.split()
            assert messages == [str(number) for number in range(BACKLOG)]
            assert node.run_ctl("task", "result", f"{kind}-shared", "kept").stdout == "kept echo"


def revisions_of(watch):
    responses = [json.loads(line) for line in watch.lines()[:-1] if line.startswith('{"Header"')]
    return [event["kv"]["mod_revision"] for response in responses for event in response["Events"]]
