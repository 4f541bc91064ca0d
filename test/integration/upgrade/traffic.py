# SPDX-License-Identifier: Apache-2.0
"""The clients of harness.appliances during a rolling upgrade. Each operation on a queue is tried once, and checked."""
import collections
import json
import pathlib
import threading

from clients.sdk.drivers import Driver, Gate, Requester, Worker, body, chunks, digest, unique
from harness.appliances import PASSWORD, USER
from harness.common import KIB, MIB
from harness.http_proxy import FrontDoor, Relay
from integration.http.rig import LAST_CHUNK, STREAM, Backend, Script, chunk, fetch

SDKS = ("python", "go")
CROWD_WORKERS = 100
CROWD_QUEUES = {"call": "shop-memory-crowd", "task": "tasks"}
SHARED_QUEUES = ["shop-memory-shared", "shop-disk-shared"]
# Only the edge node has workers for these queues, so their work waits while that node restarts.
EDGE_QUEUES = ["shop-memory-edge", "shop-disk-edge"]
HTTP_QUEUES = ["shop-memory-http", "shop-disk-http"]
APPLICATION, FUNCTION_QUEUE = pathlib.Path(__file__).with_name("shop.py"), "shop-disk-functions"
# A backlog has each of the values so many times, which makes 32 MiB on disk.
BACKLOGS, BACKLOG_VALUES = {"shop-memory-backlog": 64, "shop-disk-backlog": 512}, [letter * 16 * KIB for letter in "abcd"]
BODY_BYTES, LARGE_BYTES = 5000, 8 * MIB
SLOTS = 8
PAUSE_S, LARGE_PAUSE_S = 0.25, 3


class Lane(threading.Thread):
    """Repeats an operation until it fails, or until `stopping` is set."""

    def __init__(self, stopping, operation, *arguments, pause_s=0.05):
        super().__init__(name=f"{operation.__name__}{arguments}", daemon=True)
        self.stopping, self.operation, self.arguments, self.pause_s = stopping, operation, arguments, pause_s
        self.count, self.error = 0, None
        self.start()

    def run(self):
        try:
            while not self.stopping.wait(self.pause_s):
                self.operation(*self.arguments)
                self.count += 1
        except Exception as error:
            self.error = error


class Traffic:
    """Jobs, tasks, messages, Python functions, HTTP requests and etcd watches.

    `clients` has the programs of one release: the drivers "python", "go" and "c", ringpost-http as "http", and an
    interpreter with the SDK as "functions". start() also needs "crowd".
    """

    def __init__(self, enter, cluster):
        self.enter, self.cluster = enter, cluster
        self.servers = ",".join(host.nats_url for host in cluster.members)
        self.login = {"user": USER, "password": PASSWORD, "ca": cluster.ca}
        self.stopping, self.input_lock = threading.Event(), threading.Lock()
        self.lanes, self.workers, self.submitted = [], [], []
        self.requesters, self.request_digests, self.consumer_counts = {}, {}, collections.Counter()
        self.backend = enter(Backend())
        self.script = Script(STREAM, chunk(b"one"), 0.2, chunk(b"two"), LAST_CHUNK)
        cluster.ctl("queue", "set", "shop-disk-*", "durability=disk")
        cluster.admin("etcdctl", "role", "grant-permission", USER, "readwrite", "/q/tasks/", "--prefix")

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.stopping.set()

    # ---- the clients ----

    def start(self, clients):
        for queue in CROWD_QUEUES.values():
            self.add_worker(clients["crowd"], self.servers, queue, CROWD_WORKERS, consumers=CROWD_WORKERS)
        self.add_clients("old", clients)
        self.start_lasting_work()
        self.start_watches()
        for verb in CROWD_QUEUES:
            self.repeat(self.occupy_crowd, "old go", verb)

    def add_clients(self, release, clients):
        """Adds workers, requesters, relays and a front door, which share their queues with all earlier clients."""
        edge = self.cluster.edge
        for sdk, queue_at_edge in zip(SDKS, SHARED_QUEUES):
            for queue in SHARED_QUEUES:
                self.add_worker(clients[sdk], self.servers, queue)
            self.add_worker([*edge.space.prefix, *clients[sdk]], edge.nats_url, queue_at_edge)
        for queue in EDGE_QUEUES:
            self.add_worker(clients["c"], edge.home / "disk/client.sock", queue)
        door = self.add_http(clients["http"])
        caller = self.add_functions(clients["functions"])
        self.wait_consumers()

        for sdk in SDKS:
            self.add_requester(f"{release} {sdk}", clients[sdk])
        for queue in HTTP_QUEUES:
            self.repeat(self.request, door, queue)
        self.repeat(self.call_functions, caller)
        self.repeat(self.send_large_bodies, release, door, pause_s=LARGE_PAUSE_S)

    def add_worker(self, command, servers, queue, slots=SLOTS, consumers=1):
        self.workers.append(self.enter(Worker(command, servers, queue, slots, **self.login)))
        self.workers[-1].wait("ready")
        self.consumer_counts[queue] += consumers

    def add_requester(self, sender, command):
        self.requesters[sender] = self.enter(Requester(command, self.servers, **self.login))
        self.requesters[sender].wait("ready")
        for queue in SHARED_QUEUES + EDGE_QUEUES:
            for operation in (self.run_job, self.run_task, self.publish):
                self.repeat(operation, sender, queue)

    def add_http(self, program):
        login, env = [f"--user={USER}", f"--cacert={self.cluster.ca}"], {"RINGPOST_PASSWORD": PASSWORD}
        for queue in HTTP_QUEUES:
            self.enter(Relay(program, self.servers, queue, self.backend.url, f"--slots={SLOTS}", *login, env=env))
            self.consumer_counts[queue] += 1
        return self.enter(FrontDoor(program, self.servers, *(f"--queue={queue}" for queue in HTTP_QUEUES), *login, env=env))

    def add_functions(self, python):
        """Starts a worker of the application, and returns a caller."""
        env = ["env", "-C", APPLICATION.parent, "PYTHONDONTWRITEBYTECODE=1", f"RINGPOST_SERVERS={self.servers}",
               f"RINGPOST_USER={USER}", f"RINGPOST_PASSWORD={PASSWORD}", f"RINGPOST_CACERT={self.cluster.ca}"]
        command = pathlib.Path(python).with_name("ringpost")
        self.workers.append(self.enter(Driver([*env, command, "worker", "shop:app", "--processes=2"])))
        self.consumer_counts[FUNCTION_QUEUE] += 1
        return self.enter(Driver([*env, python, APPLICATION]))

    def start_watches(self):
        """Starts two watches of etcdctl. One key changes all the time, and the other only at the end."""
        self.values, self.watches = collections.defaultdict(list), {}
        for key in "/busy", "/idle":
            command = self.cluster.admin_command("etcdctl", "watch", key, f"--rev={self.put(key)}")
            self.watches[key] = self.enter(Driver(command))
            self.expect_events(key)
        self.repeat(self.change_key, "/busy")

    def start_lasting_work(self):
        """Starts jobs that run through all restarts, and leaves messages and outcomes that wait through them."""
        self.gate = Gate()
        steps = f"chunks:1:10:0 {self.gate.step} chunks:1:10:0"
        self.long_jobs = [(sender, self.submit(sender, "stream", queue, steps, "timeout=3600000"))
                          for sender in self.requesters for queue in SHARED_QUEUES]
        for sender, name in self.long_jobs:
            self.requesters[sender].wait("chunk", name)
        for queue, count in BACKLOGS.items():
            for value in BACKLOG_VALUES:
                self.cluster.ctl("publish", queue, value, "-n", count)
        for queue in [*SHARED_QUEUES, "tasks"]:
            self.cluster.ctl("task", "submit", queue, "kept echo", "--id", "kept")

    # ---- the operations ----

    def repeat(self, operation, *arguments, pause_s=PAUSE_S):
        self.lanes.append(Lane(self.stopping, operation, *arguments, pause_s=pause_s))

    def submit(self, sender, verb, queue, steps, *settings, size=BODY_BYTES):
        with self.input_lock:
            name = self.requesters[sender].start(queue, steps, f"size={size}", *settings, verb=verb)
        self.submitted.append(name)
        return name

    def expect(self, sender, name, response):
        outcome = self.requesters[sender].outcome(name, self.cluster.wait_s)
        assert outcome == ["done"], f"{name}: {' '.join(outcome)}"
        self.requesters[sender].expect(name, response)

    def run_job(self, sender, queue):
        self.expect(sender, self.submit(sender, "stream", queue, "chunks:4:2000:50"), chunks(*[2000] * 4))

    def run_task(self, sender, queue):
        name = self.submit(sender, "task", queue, "echo")
        # The driver of libringpost completes a task with an ack, which gives an empty result.
        self.expect(sender, name, [b"" if queue in EDGE_QUEUES else body(name, "echo", BODY_BYTES)])

    def publish(self, sender, queue):
        self.expect(sender, self.submit(sender, "publish", queue, "echo"), [])

    def call_functions(self, caller):
        name = unique("order")
        print(name, file=caller.process.stdin, flush=True)
        self.submitted += [f"{name}-{verb}" for verb in ("call", "stream", "task")]
        caller.wait("done", name)

    def put(self, key):
        """Writes a new value once, and returns the store's revision.

        A member that starts or stops answers with UNAVAILABLE, and etcdctl repeats no write by itself.
        """
        value = unique("value")
        self.values[key].append(value)
        put_unless_done = f'value("{key}") = "{value}"\n\n\nput {key} {value}\n\n'
        response = self.cluster.wait("a member takes the write",
                                     lambda: self.cluster.admin("etcdctl", "txn", "-w", "json", input=put_unless_done))
        return json.loads(response)["header"]["revision"]

    def expect_events(self, key):
        """Checks that the watch gets each value once and in order. An event has three lines."""
        self.watches[key].wait(self.values[key][-1])
        # A node can send a progress notification before it drains or stops.
        events = [words for words in self.watches[key].lines if words[:2] != ["progress", "notify:"]]
        assert [value for value, in events[2::3]] == self.values[key]

    def change_key(self, key):
        self.put(key)
        self.expect_events(key)

    def occupy_crowd(self, sender, verb):
        names = [self.submit(sender, verb, CROWD_QUEUES[verb], "echo", size=KIB) for _ in range(CROWD_WORKERS)]
        for name in names:
            self.expect(sender, name, [body(name, "echo", KIB)])

    def request(self, door, queue, size=BODY_BYTES):
        target = unique("/request")
        data = body(target, "", size)
        self.request_digests[target] = digest(data)
        reply = fetch(door, f"/q/{queue}{target}", self.script.fields, data)
        assert reply.result == (200, b"onetwo"), reply.body

    def send_large_bodies(self, release, door):
        """Runs a job, a task on disk and an HTTP request. The task has a small result, because results stay."""
        job = self.submit(f"{release} python", "call", "shop-memory-shared", "echo", size=LARGE_BYTES)
        self.expect(f"{release} python", job, [body(job, "echo", LARGE_BYTES)])

        task = self.submit(f"{release} go", "task", "shop-disk-shared", "chunks:1:10:0", size=LARGE_BYTES)
        self.expect(f"{release} go", task, chunks(10))
        received = [words[2:4] for worker in self.workers for words in worker.events["start", task]]
        assert received == [digest(body(task, "chunks:1:10:0", LARGE_BYTES))]

        self.request(door, "shop-memory-http", LARGE_BYTES)

    # ---- the checks ----

    def failures(self):
        return "\n".join(f"{lane.name}: {lane.error!r}" for lane in self.lanes if lane.error)

    def wait_consumers(self):
        def has_all():
            consumers = json.loads(self.cluster.ctl("consumers", "-j"))["consumers"]
            assert collections.Counter(consumer["queue"] for consumer in consumers) == self.consumer_counts
            return True
        self.cluster.wait("the queues have all their workers", has_all)

    def wait_progress(self):
        """Waits until each lane has started and completed a further operation, or has failed."""
        goals = {lane: lane.count + 2 for lane in self.lanes}
        self.cluster.wait("all lanes advance", lambda: all(lane.error or lane.count >= goals[lane] for lane in goals))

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
        self.wait_consumers()
        self.check_lasting_work()
        self.cluster.wait("the workers have received every message", lambda: 0 not in self.wrong_runs().values())
        assert self.wrong_runs() == {}
        received = [(request.target, digest(request.body)) for request in self.backend.requests()]
        assert sorted(received) == sorted(self.request_digests.items())
        print(f"{len(self.submitted)} jobs, tasks and messages and {len(received)} HTTP requests have each run once")

    def check_lasting_work(self):
        self.gate.open()
        self.change_key("/idle")
        for sender, name in self.long_jobs:
            self.expect(sender, name, chunks(10, 10))
        for queue, count in BACKLOGS.items():
            messages = self.cluster.ctl("consume", queue, "-n", count * len(BACKLOG_VALUES)).split()
            is_intact = messages == sorted(BACKLOG_VALUES * count)
            assert is_intact, queue
        for queue in [*SHARED_QUEUES, "tasks"]:
            assert self.cluster.ctl("task", "result", queue, "kept") == "kept echo"
