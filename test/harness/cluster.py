# SPDX-License-Identifier: Apache-2.0
"""Runs real ringpostd processes for the integration tests.

Each node has its own temporary folder, ports and log. Leaving the `with` block stops the nodes, and prints their
logs if the test failed. Set RP_KEEP=1 to keep the folders.

    with Cluster(nodes=2, port="memif") as c:
        c.join()
        c.nodes[0].etcdctl("put", "/q/jobs/producer/job-1", "hello")
"""
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import uuid

from harness import build
from harness.common import WAIT_S, need, run, wait_log_written, wait_until, write_private
from harness.ports import free_port

EXIT_MESSAGES_LOST = 16
WAITS_TO_STOP = "waiting for a safe stop"
# The values of queues.resume_ms for a test that waits until a client is given up, and for one whose clients resume.
SHORT_RESUME_MS, LONG_RESUME_MS = 1000, WAIT_S * 1000


def consumer_key(queue):
    """Returns the key of a new consumer. A watch of that key consumes the queue."""
    return f"/q/{queue}/consumer/{uuid.uuid4()}"


class Watch:
    """Runs `etcdctl watch` in the background and finds its events by value."""

    def __init__(self, node, key, *args, endpoints=None):
        self.key = key
        self.path = os.path.join(node.dir, f"watch-{uuid.uuid4()}.log")
        self.out = open(self.path, "wb")
        env = dict(os.environ, ETCDCTL_API="3")
        self.process = subprocess.Popen(
            [*node.prefix, "etcdctl", "--endpoints", endpoints or node.client, "watch", key, *args],
            stdout=self.out, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL, env=env)

    def lines(self):
        with open(self.path, encoding="utf-8", errors="replace") as f:
            return f.read().split("\n")

    def key_of(self, value, type_="PUT"):
        """Returns the key of the first event with this value, or None."""
        lines = self.lines()
        for i in range(len(lines) - 2):
            if lines[i] == type_ and lines[i + 2] == value:
                return lines[i + 1]
        return None

    def wait(self, value, seconds=WAIT_S):
        """Waits for a PUT event with this value, and returns its key."""
        return wait_until(f"{self.path} has the value {value!r}", lambda: self.key_of(value), seconds)

    def stop(self):
        self.process.terminate()
        self.process.wait()
        self.out.close()


class Node:
    member_id = None  # ready() learns the id.

    def __init__(self, cluster, index, config):
        self.cluster, self.index = cluster, index
        self.dir = os.path.join(cluster.dir, f"n{index}")
        os.makedirs(self.dir, exist_ok=True)
        self.uuid = str(uuid.uuid4())
        self.port = free_port()
        self.link_port = free_port()
        self.client = f"127.0.0.1:{self.port}"
        self.name = f"n{index}"
        self.peer_url = f"{cluster.peer_scheme}://127.0.0.1:{free_port()}"
        self.data = os.path.join(self.dir, "data")
        self.prefix = []  # Words that precede every command, for example to enter a network namespace.
        self.launcher = []  # Words that precede only the daemon, for example to run it under valgrind.
        self.program = None  # The path of a daemon that replaces ringpostd.
        self.flags = []  # Further flags of the daemon.
        self.admin = os.path.join(self.dir, "admin.sock")
        self.extra = config
        self.port_options = {}  # Further options of the node's DPDK port.
        self.process = None
        self.watches = []

    @property
    def node_id(self):
        """The id that the node derives from its UUID, or from initial_cluster. Records have it in decimal."""
        if self.member_id and self.cluster.has_initial_cluster():
            return self.member_id
        bits = uuid.UUID(self.uuid).int
        return bits >> 64 ^ bits & (1 << 64) - 1

    @property
    def hex_id(self):
        """The node's id as ringpostctl prints it."""
        return f"{self.node_id:x}"

    def write_config(self):
        c = self.cluster
        lines = [
            f"name: {self.name}",
            'data_dir: ""' if c.in_memory else f"data_dir: {self.data}",
            f"listen_client_urls: http://{self.client}",
            f"admin_socket: {self.admin}",
            f"shards: {{idle: adaptive, cpus: '{build.shard_cpus()}'}}",
            # Tests run in parallel, so they must not compete for hugepages.
            "dpdk: {hugepages: off}",
            # The same applies to the default NATS port.
            'nats: {listen: ""}',
        ]
        lines += [f"initial_cluster: {c.initial_cluster()}" if c.has_initial_cluster() else f"node: {self.uuid}"]
        if len(c.nodes) > 1 and c.in_memory:
            lines += [f"cluster: {c.uuid}",
                      "initial_advertise_peer_urls: "
                      + ",".join(f"http://{n.client}" for n in c.nodes)]
        lines += c.section("links", {"listen": self.link_port if not c.port else 7400,
                                     "secret_file": c.secret}, self.extra)
        device = c.device(self.index)
        if device:
            address = (f"ipv6: fd77::{self.index + 1}/64" if c.ipv6
                       else f"ipv4: 10.77.0.{self.index + 1}/24")
            lines += ["ports:", f"  - device: \"{device}\"", f"    {address}"]
            lines += [f"    {k}: {v}" for k, v in self.port_options.items()]
            if c.impair:
                lines += [f"    impair: \"{c.impair}\""]
        for key, value in self.extra.items():
            if key == "links":
                continue
            # An option that the test sets replaces the default above.
            lines = [line for line in lines if not line.startswith(f"{key}:")]
            lines.append(f"{key}: {value}")
        with open(os.path.join(self.dir, "config.yml"), "w", encoding="utf-8") as f:
            f.write("\n".join(lines) + "\n")

    def start(self):
        self.write_config()
        self.log = open(os.path.join(self.dir, "log"), "ab")
        resume_ms = self.cluster.resume_ms
        flags = [] if resume_ms is None else ["--queues-resume-ms", str(resume_ms)]
        program = self.program or build.program("ringpostd")
        self.process = subprocess.Popen(
            [*self.prefix, *self.launcher, program, "--config", "config.yml", *flags, *self.flags],
            cwd=self.dir, stdout=self.log, stderr=self.log, stdin=subprocess.DEVNULL)

    def log_text(self):
        wait_log_written(self.process)
        with open(os.path.join(self.dir, "log"), encoding="utf-8", errors="replace") as f:
            return f.read()

    def stop(self, sig=signal.SIGTERM, seconds=60):
        """Signals the process, waits for it and returns its exit status. Returns None if it is not running.

        While another node is down, a stop may never become safe. A second signal then ends the node's wait.
        """
        if not self.process:
            return None
        if self.process.poll() is None:
            start = os.path.getsize(self.log.name)
            self.process.send_signal(sig)
            if any(not n.process or n.process.poll() is not None for n in self.cluster.nodes if n is not self):
                self.end_wait(start, seconds)
        status = self.process.wait(timeout=seconds)
        self.process = None
        self.log.close()
        return status

    def kill(self):
        wait_log_written(self.process)
        self.stop(signal.SIGKILL)

    def end_wait(self, log_offset, seconds):
        """Sends a second signal if the node logs, before it exits, that it waits for a safe stop."""
        end = time.monotonic() + seconds
        with open(self.log.name, "rb") as log:
            while self.process.poll() is None and time.monotonic() < end:
                log.seek(log_offset)
                if WAITS_TO_STOP.encode() in log.read():
                    self.process.terminate()
                    return
                time.sleep(0.01)

    def print_stacks(self):
        if shutil.which("gdb"):
            r = run("gdb", "-p", self.process.pid, "-batch", "-ex", "thread apply all bt 12", status=None)
            print(f"--- stacks of node {self.index}\n{r.stdout[-6000:]}")

    def etcdctl(self, *args, check=True, data=None):
        """Runs etcdctl, and returns the CompletedProcess. With `data` as the input, the output is bytes too."""
        return run(*self.prefix, "etcdctl", "--endpoints", self.client, *args, env=dict(os.environ, ETCDCTL_API="3"),
                   input=data, text=data is None, status=0 if check else None)

    def value(self, key):
        """Returns the value of a key as text, or "" if the key does not exist."""
        return self.etcdctl("get", "--print-value-only", key).stdout.strip()

    def keys(self, prefix):
        return self.etcdctl("get", "--prefix", "--keys-only", prefix).stdout.split()

    def watch(self, key, *args, endpoints=None):
        w = Watch(self, key, *args, endpoints=endpoints)
        self.watches.append(w)
        return w

    def ctl_command(self, *args, endpoints=None):
        """Returns the command line of ringpostctl, by default for the node's admin socket."""
        return [build.program("ringpostctl"), "--endpoints", endpoints or f"unix:{self.admin}", *args]

    def run_ctl(self, *args, endpoints=None, **options):
        """Runs ringpostctl with the options of common.run(), and returns the CompletedProcess."""
        return run(*self.ctl_command(*args, endpoints=endpoints), **options)

    def ctl(self, *args):
        """Runs ringpostctl for the view of this node alone, and returns the output."""
        return self.run_ctl("--local", *args).stdout

    def ctl_json(self, *args):
        return json.loads(self.ctl(*args, "-j"))

    def reload(self, **options):
        """Writes options to the node's file, reloads the file, and returns the report. None removes an option."""
        self.extra = {key: value for key, value in {**self.extra, **options}.items() if value is not None}
        self.write_config()
        return self.ctl("reload")

    def stats(self, prefix="ringpost_"):
        """Returns the metrics with this prefix, summed over all labels and named without "ringpost_"."""
        out = {}
        for line in self.ctl("stats", "--sum", prefix).splitlines():
            name, value = line.rsplit(" ", 1)
            out[name.removeprefix("ringpost_")] = int(value) if value.isdigit() else float(value)
        return out

    def stat(self, name):
        """Returns one metric, such as "queue_pins", summed over all labels."""
        return self.stats(f"ringpost_{name}")[name]

    def wait_stat(self, name, value):
        wait_until(f"{name} of node {self.index} is {value}", lambda: self.stat(name) == value)

    def wait_log(self, text):
        wait_until(f"the log of node {self.index} has {text!r}", lambda: text in self.log_text())

    def wait_dispatcher(self, queue):
        """Waits until the node knows the queue's dispatcher. An earlier put would claim the queue for this node."""
        wait_until(f"node {self.index} knows the dispatcher of {queue}", lambda: self.value(f"/q/{queue}"))

    def wait_registered(self, queue, consumers=1):
        """Waits until the node has the records of so many consumers of a queue."""
        wait_until(f"node {self.index} knows the consumers of {queue}", lambda: len(self.keys(f"/q/{queue}/c/")) >= consumers)

    def wait_consumer(self, queue, who):
        """Waits until this node, the queue's dispatcher, is ready to deliver to the consumer with the UUID `who`."""
        wait_until(f"node {self.index} has consumer {who} of {queue}", lambda: any(
            x["uuid"] == str(who) and x["state"] == "ready" for x in self.ctl_json("consumers", queue, "-x")["consumers"]))

    def revision(self):
        """Returns the store's revision. A watch from the next revision misses no event, even if it starts late."""
        return json.loads(self.etcdctl("get", "none", "-w", "json").stdout)["header"]["revision"]

    def ready(self):
        """Returns true if the node accepts writes. Until then its status names no leader."""
        r = self.etcdctl("endpoint", "status", "-w", "json", check=False)
        if r.returncode != 0:
            return False
        status = json.loads(r.stdout)[0]["Status"]
        self.member_id = status["header"]["member_id"]
        return status.get("leader", 0) != 0


class Cluster:
    """A group of nodes on this host. `port` is "memif", "vhost" or None (kernel sockets).

    `config` holds extra options for every node. `resume_ms` is shorter than the daemon's default so that tests wait
    less; None keeps the default. Each node has a data directory, as it does by default. With `in_memory`, the nodes
    have none, and several nodes run in broadcast mode.
    """

    peer_scheme = "http"

    def __init__(self, nodes=2, port=None, impair="", config=None, resume_ms=SHORT_RESUME_MS, ipv6=False, in_memory=False):
        need("etcdctl")
        self.in_memory = in_memory
        self.port, self.impair, self.resume_ms, self.ipv6 = port, impair, resume_ms, ipv6
        self.dir = tempfile.mkdtemp(prefix="ringpost-")
        self.uuid = str(uuid.uuid4())
        self.secret = write_private(os.path.join(self.dir, "secret"), os.urandom(48).hex())
        self.nodes = []
        for i in range(nodes):
            self.nodes.append(Node(self, i, dict(config or {})))

    @staticmethod
    def section(name, values, extra):
        values = {**values, **extra.get(name, {})}
        return [f"{name}:"] + [f"  {k}: {v}" for k, v in values.items()]

    def has_initial_cluster(self):
        return len(self.nodes) > 1 and not self.in_memory

    def initial_cluster(self):
        return ",".join(f"{n.name}={n.peer_url}" for n in self.nodes)

    def device(self, index):
        sock = os.path.join(self.dir, "port.sock")
        if self.port == "memif":
            role = "server" if index == 0 else "client"
            return (f"net_memif0,role={role},socket-abstract=no,socket={sock},"
                    "bsize=2048,rsize=11")
        if self.port == "vhost":
            return (f"net_vhost0,iface={sock}" if index == 0
                    else f"net_virtio_user0,path={sock}")
        return None

    def __enter__(self):
        for n in self.nodes:
            n.start()
        return self

    def running(self):
        return [n for n in self.nodes if n.process]

    def join(self, seconds=WAIT_S):
        """Waits until all nodes accept writes and are linked with each other."""
        for n in self.nodes:
            wait_until(f"node {n.index} is ready", lambda: n.process.poll() is not None or n.ready(), seconds)
            assert n.process.poll() is None, f"node {n.index} has exited: {n.log_text()[-1000:]}"
        others = len(self.nodes) - 1
        for n in self.nodes if others else ():
            wait_until(f"the links of node {n.index} are up", lambda: n.stat("link_bundles_up") == others, seconds)
            wait_until(f"node {n.index} sees all peers online", lambda: n.stat("repl_peers_online") == others, seconds)

    def stop_all(self):
        """Stops the watches and the nodes, and returns a description of each node that did not stop cleanly."""
        faults = []
        for n in self.nodes:
            for w in n.watches:
                w.stop()
        for n in self.nodes:
            try:
                status = n.stop()
            except subprocess.TimeoutExpired:
                n.print_stacks()
                n.kill()
                faults.append(f"node {n.index} did not stop")
                continue
            # The last node to stop loses whatever the test has left in the queues.
            if status not in (None, 0, EXIT_MESSAGES_LOST):
                faults.append(f"node {n.index} ended with status {status}")
        return faults

    def __exit__(self, kind, value, trace):
        faults = self.stop_all()
        if kind or faults:
            for n in self.nodes:
                if os.path.exists(f"{n.dir}/log"):
                    print(f"--- log of node {n.index}\n{n.log_text()[-6000:]}")
        if not os.environ.get("RP_KEEP"):
            shutil.rmtree(self.dir, ignore_errors=True)
        assert kind or not faults, "; ".join(faults)
