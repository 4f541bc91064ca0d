# SPDX-License-Identifier: Apache-2.0
"""Tests tools/quickstart: its demonstrations, the nodes that it leaves running, a second run, and --stop."""
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import unittest
import urllib.request
import uuid

import pytest

from clients.programs import Program, sdk_python
from harness import build, cluster, nats_wire
from harness.common import WAIT_S, leave_out, need, run, wait_until
from harness.ports import free_port

NOBODY = 65534


class Node(cluster.Node):
    """A node that the quickstart has started."""

    def __init__(self, quickstart, name):
        self.cluster, self.index, self.prefix, self.watches = quickstart, name, [], []
        self.dir = quickstart.here / name
        self.admin = self.dir / "admin.sock"
        config = (self.dir / "config.yml").read_text()
        self.client = re.search(r"listen_client_urls: http://(\S+)", config)[1]
        self.nats = re.search(r"  listen: (\S+)", config)[1]


class Quickstart:
    """A copy of the tools and the programs, which a user without privileges runs."""

    def __init__(self, folder, port_a):
        need("etcdctl", "bash", "awk", "flock")
        self.folder, self.here = folder, folder / "state/quickstart"
        (folder / "tools").mkdir(parents=True)
        for name in "quickstart", "common.sh", "container.sh", "packages.txt":
            shutil.copy(build.ROOT / "tools" / name, folder / "tools")
        for name in "ringpostd", "ringpostctl":
            (folder / "build/app" / name).mkdir(parents=True)
            shutil.copy(build.program(name), folder / "build/app" / name)
        self.user = {}
        if os.geteuid() == 0:
            os.chown(folder, NOBODY, NOBODY)
            self.user = {"user": NOBODY, "group": NOBODY, "extra_groups": []}
        # The login stands for the user's settings for another cluster.
        self.env = {"PATH": os.environ["PATH"], "HOME": str(folder), "XDG_RUNTIME_DIR": str(folder),
                    "ETCDCTL_USER": "someone:elsewhere", "RP_STATE_DIR": str(folder / "state"),
                    "RP_PORT_A": str(port_a), "RP_PORT_B": str(free_port()), "RP_PORT_NATS": str(free_port(2))}

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        # The nodes are not descendants of the test.
        self.run("--stop")

    def run(self, *args):
        r = subprocess.run([self.folder / "tools/quickstart", *args], env=self.env, cwd=self.folder, text=True, timeout=240,
                           stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False, **self.user)
        assert r.returncode == 0, f"{args}: status {r.returncode}\n{r.stdout}"
        return r.stdout

    def start(self):
        return self.run("--build", self.folder / "build", "--no-install")

    def started(self):
        return [line.split()[:2] for line in (self.here / "started").read_text().splitlines()]

    def leftovers(self, started):
        """Returns the processes, sockets and runtime folders that still exist."""
        processes = [pid for pid, start in started if running(pid, start)]
        sockets = [path for path in self.here.rglob("*") if path.is_socket()]
        return processes + sockets + list(self.folder.glob("dpdk/*"))


def running(pid, start):
    try:
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()
    except OSError:
        return False
    return fields[0] != "Z" and fields[19] == start


def output_is_brief_and_ends_with_what_works(output):
    lines = [line.strip() for line in output.splitlines()]
    assert len(lines) <= 35, output
    assert "TWO LARGE PIZZAS" in " ".join(lines) and "one salad" in lines, output
    page = re.search(r"http://\S+/ui", lines[-4])[0]
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(page, timeout=WAIT_S) as response:
        assert b"<html" in response.read().lower()
    assert run("bash", "-c", lines[-2]).stdout.split() == ["GOOD", "MORNING"]
    assert run("bash", "-c", lines[-1]).stdout.split() == ["OK"]


def sdk_streams_a_job_across_the_link(a, b):
    try:
        python = sdk_python()
    except unittest.SkipTest as reason:
        leave_out("the Python SDK", reason)
        return
    examples = build.ROOT / "docs/examples/python"
    forwarded = a.stat("queue_puts_forwarded")
    with Program(python, examples / "worker.py", f"nats://{b.nats}"):
        response = run(python, examples / "requester.py", f"nats://{a.nats}", "two large pizzas").stdout
    assert response.split() == ["TWO", "LARGE", "PIZZAS"]
    assert a.stat("queue_puts_forwarded") == forwarded + 1


def put_is_forwarded_to_the_consumers_node(a, b):
    forwarded, delivered = a.stat("queue_puts_forwarded"), b.stat("queue_deliveries_local")
    consumer = b.watch(cluster.consumer_key("jobs"))
    a.wait_dispatcher("jobs")
    a.etcdctl("put", "/q/jobs/producer/job-1", "hello")
    assert b.etcdctl("del", consumer.wait("hello")).stdout.strip() == "1"
    assert a.stat("queue_puts_forwarded") == forwarded + 1
    assert b.stat("queue_deliveries_local") == delivered + 1


def full_local_consumer_leaves_the_message_to_a_remote_one(a, b):
    local_id, remote_id = uuid.uuid4(), uuid.uuid4()
    a.etcdctl("put", f"/q/work/consumer/{local_id}", ";prefetch=1")
    local = a.watch(f"/q/work/consumer/{local_id}")
    b.wait_dispatcher("work")
    a.etcdctl("put", "/q/work/producer/first", "one")
    first = local.wait("one")
    remote = b.watch(f"/q/work/consumer/{remote_id}")
    a.wait_consumer("work", remote_id)
    sent, acks = a.stat("queue_deliveries_remote"), a.stat("queue_acks")
    a.etcdctl("put", "/q/work/producer/second", "two")
    b.etcdctl("del", remote.wait("two"))
    assert a.stat("queue_deliveries_remote") == sent + 1
    assert a.stat("queue_acks") == acks + 1
    a.etcdctl("del", first)


def nats_publish_reaches_an_etcd_consumer(a, b):
    consumer = b.watch(cluster.consumer_key("pizzas"))
    a.wait_dispatcher("pizzas")
    client = nats_wire.Client(a.nats)
    assert "error" not in client.add_stream("pizzas")
    client.must("pizzas.eu", b"margherita")
    client.close()
    b.etcdctl("del", consumer.wait("margherita"))
    assert a.stat("nats_publishes") == 1


def nodes_carry_other_traffic_over_the_dpdk_link(quickstart):
    a, b = Node(quickstart, "a"), Node(quickstart, "b")
    # Stop the quickstart's worker, so that the SDK's worker gets the next job.
    worker = quickstart.started()[2]
    os.kill(int(worker[0]), signal.SIGTERM)
    wait_until("the worker has stopped", lambda: not running(*worker))
    assert json.loads(a.value("/ringpost/queues/orders"))["depth_max"] == 1000
    sdk_streams_a_job_across_the_link(a, b)
    put_is_forwarded_to_the_consumers_node(a, b)
    full_local_consumer_leaves_the_message_to_a_remote_one(a, b)
    nats_publish_reaches_an_etcd_consumer(a, b)
    for watch in a.watches + b.watches:
        watch.stop()
    # The suggested command has left one message in the queue "orders".
    wait_until("all other messages are gone", lambda: a.stat("queue_messages") + b.stat("queue_messages") == 1)
    assert a.stat("stream_fallback_sent_bytes") == b.stat("stream_fallback_sent_bytes") == 0


@pytest.mark.downloads
@pytest.mark.timeout(900)
def test_start_restart_and_stop(enter, tmp_path):
    # The script moves on to the port after the busy one, so the test reserves both.
    taken = free_port(2)
    enter(socket.create_server(("127.0.0.1", taken)))
    one, two = enter(Quickstart(tmp_path / "one", taken)), enter(Quickstart(tmp_path / "two", free_port()))
    output = one.start()
    assert f"(127.0.0.1:{taken})" not in output, "a port that is in use was taken"
    output_is_brief_and_ends_with_what_works(output)
    nodes_carry_other_traffic_over_the_dpdk_link(one)

    first_nodes = one.started()[:2]
    two.start()
    assert all(running(*node) for node in first_nodes), "the second instance stopped the nodes of the first"
    one.start()
    assert not any(running(*node) for node in first_nodes), "the second run did not stop the first run's nodes"

    # A killed node cannot remove its files, so --stop must.
    os.kill(int(two.started()[0][0]), signal.SIGKILL)
    for quickstart in one, two:
        started = quickstart.started()
        quickstart.run("--stop")
        assert quickstart.leftovers(started) == []
        quickstart.run("--undo")
        assert not quickstart.here.exists()
