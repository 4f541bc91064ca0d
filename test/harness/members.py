# SPDX-License-Identifier: Apache-2.0
"""Runs Raft clusters whose members a test adds, crashes and restores. The classes extend those of cluster.py."""
import base64
import contextlib
import json
import os
import shutil
import urllib.error
import urllib.request

from harness import build
from harness.cluster import Cluster, Node
from harness.common import WAIT_S, b64, run, wait_until
from harness.ports import free_port

DEFINITIONS = "/ringpost/queues/"
EXIT_SERVE, EXIT_START = 12, 13
# Most of a node's start time goes into touching DPDK's memory. This much is enough for one shard.
ONE_SHARD_MEMORY = {"dpdk": {"hugepages": "off", "memory_mib": 80}}


class Member(Node):
    def write_config(self):
        c = self.cluster
        options = {
            "name": self.name, "data_dir": self.data, "admin_socket": self.admin,
            "listen_client_urls": f"http://{self.client}", "initial_cluster": c.initial_cluster(),
            "election_timeout": 500, "heartbeat_interval": 50, "health": {"grace_ms": 0},
            "shards": {"idle": "adaptive", "cpus": build.shard_cpus()}, "dpdk": {"hugepages": "off"},
            "links": {"secret_file": c.secret}, "auth": {"bcrypt_cost": 4},
            **self.extra}
        # The default port is not reserved, and is the same for all members with a high peer port.
        options["links"] = {"listen": self.link_port, **options["links"]}
        if c.peer_scheme == "https" and "links" not in self.extra:
            options["links"]["tls"] = False
        with open(os.path.join(self.dir, "config.yml"), "w", encoding="utf-8") as f:
            json.dump(options, f)

    def check_config(self):
        """Runs --check-config, and returns the exit status and the messages."""
        self.write_config()
        r = run(build.program("ringpostd"), "--config", "config.yml", "--check-config", cwd=self.dir, status=None)
        return r.returncode, r.stderr

    def exit_status(self):
        """Waits until the process ends by itself."""
        self.process.wait(timeout=60)
        return self.stop()

    def reload(self, **options):
        """Changes options of the running member."""
        self.extra.update(options)
        self.write_config()
        return self.ctl("reload")

    def restore(self, snapshot):
        """Replaces the data directory of a stopped member with one that etcdctl makes from a snapshot."""
        shutil.rmtree(self.data)
        self.etcdctl("snapshot", "restore", snapshot, "--data-dir", self.data, "--name", self.name,
                     "--initial-cluster", self.cluster.initial_cluster(), "--initial-advertise-peer-urls", self.peer_url)

    def post(self, path, body, **headers):
        """Calls the JSON gateway. Returns the response, or the error as {"code": ..., "message": ...}."""
        request = urllib.request.Request(f"http://{self.client}/v3/{path}", json.dumps(body).encode(), headers)
        try:
            return json.load(urllib.request.urlopen(request, timeout=WAIT_S))
        except urllib.error.HTTPError as e:
            return json.load(e)

    def put(self, key, value, **fields):
        r = self.post("kv/put", {"key": b64(key), "value": b64(value), **fields})
        assert "header" in r, r
        return int(r["header"]["revision"])

    def refusal(self, key, value="v", token=None, **fields):
        """Puts a key, and returns the text of the error, or "". A dictionary is sent as JSON."""
        request = {"key": b64(key), "value": b64(json.dumps(value) if isinstance(value, dict) else value), **fields}
        return self.post("kv/put", request, **({"Authorization": token} if token else {})).get("message", "")

    def define(self, queue, **fields):
        self.put(DEFINITIONS + queue, json.dumps(fields))

    def definition(self, queue):
        return json.loads(self.get(DEFINITIONS + queue) or "null")

    def get(self, key, **fields):
        r = self.post("kv/range", {"key": b64(key), **fields})
        assert "header" in r, r
        return base64.b64decode(r["kvs"][0].get("value", "")).decode() if "kvs" in r else None

    def status(self):
        return self.post("maintenance/status", {})

    def id(self):
        return f"{int(self.status()['header']['member_id']):x}"

    def ready(self):
        status = self.status()
        # With auth on, a member asks for a user. Unlike a range, Status does so before the member is ready.
        if "user name is empty" in status.get("message", ""):
            return "user name is empty" in self.post("kv/range", {"key": b64("k")})["message"]
        return "leader" in status

    def conditions(self):
        try:
            return json.load(urllib.request.urlopen(f"http://{self.client}/health")).get("degraded", {})
        except urllib.error.HTTPError as e:
            return json.load(e).get("degraded", {})

    def wait_condition(self, name):
        wait_until(f"{self.name} reports {name}", lambda: name in self.conditions())


class RaftCluster(Cluster):
    member_class = Member

    def __init__(self, nodes=3, config=None, peer_scheme="http"):
        super().__init__(nodes=0)
        self.config, self.peer_scheme, self.created = config or {}, peer_scheme, 0
        for _ in range(nodes):
            self.create()

    def create(self, **config):
        """Adds a member to the list, without starting it."""
        self.nodes.append(self.member_class(self, self.created, {**self.config, **config}))
        self.created += 1
        return self.nodes[-1]

    def endpoints(self):
        return ",".join(n.client for n in self.nodes)

    def wait_ready(self):
        for n in self.running():
            wait_until(f"{n.name} is ready", n.ready)

    def kill(self, *nodes):
        """Kills these members, or all members, at the same moment."""
        nodes = nodes or self.running()
        for n in nodes:
            n.process.kill()
        for n in nodes:
            n.kill()

    def start(self, *nodes):
        """Starts these members, or all that are down, and waits until the running members are ready."""
        for n in nodes or [n for n in self.nodes if not n.process]:
            n.start()
        self.wait_ready()

    @contextlib.contextmanager
    def crashed(self, *nodes):
        """Kills these members, or all members, and starts them again when the block ends."""
        self.kill(*nodes)
        yield
        self.start(*nodes)

    def restart(self, *nodes):
        self.kill(*nodes)
        self.start(*nodes)

    def member(self, hex_id):
        """Returns the running member with an id that ringpostctl has printed, or None."""
        return next((n for n in self.running() if int(n.id(), 16) == int(hex_id, 16)), None)

    def others(self, node):
        return [n for n in self.running() if n is not node]

    def leader(self):
        """Waits until all running members name the same running leader, and returns that member."""
        def agreed():
            states = [(n, n.status()) for n in self.running()]
            return [n for n, s in states if all(t["leader"] == s["header"]["member_id"] for _, t in states)]
        return wait_until("the members agree on a leader", agreed)[0]

    def followers(self):
        return self.others(self.leader())

    def check_equal(self):
        def equal():
            hashes = [n.post("maintenance/hashkv", {}) for n in self.running()]
            return len({(h["hash"], h["header"]["revision"], h.get("compact_revision")) for h in hashes}) == 1
        wait_until("all members have the same keys", equal)


class SmallCluster(RaftCluster):
    """Members that start quickly, and have a NATS listener at `nats` and a socket for libringpost at `socket`."""

    def __init__(self, nodes=3, peer_scheme="http", **config):
        super().__init__(nodes, {**ONE_SHARD_MEMORY, **config}, peer_scheme)

    def create(self, **config):
        n = super().create(**config)
        n.nats, n.socket = f"127.0.0.1:{free_port()}", os.path.join(n.dir, "client.sock")
        n.extra.update(nats={"listen": n.nats}, shm={"socket": n.socket})
        return n
