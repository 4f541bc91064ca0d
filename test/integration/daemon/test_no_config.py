# SPDX-License-Identifier: Apache-2.0
"""Tests that ringpostd starts quickly without a configuration file, and serves a queue to etcdctl."""
import pathlib
import re
import time
import urllib.request

from harness import build, timing
from harness.cluster import EXIT_MESSAGES_LOST, Watch, consumer_key
from harness.common import WAIT_S, run, wait_until
from harness.standalone import Ringpostd

# A start takes half a second, not counting the time for which other programs keep the node from a CPU.
READY_S = 5


class Unconfigured(Ringpostd):
    """A node whose only option is its client address, which avoids a conflict over the default port."""

    prefix = ()

    def command(self):
        return [build.program("ringpostd"), "--listen-client-urls", self.client]


def seconds_without_cpu(pid):
    """Returns how long the threads of a process have been runnable without running."""
    return sum(int(path.read_text().split()[1]) for path in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


@timing.has_bounds
def test_start_without_a_file(enter, tmp_path):
    assert "localhost:2379" in run(build.program("ringpostd"), "--dump-config", cwd=tmp_path).stdout
    begin = time.monotonic() - seconds_without_cpu("self")
    node = enter(Unconfigured())
    wait_until("the node accepts a put", lambda: node.post("/v3/kv/put", {"key": "YQ=="})[0] == 200)
    if timing.is_checked():
        assert time.monotonic() - seconds_without_cpu("self") - seconds_without_cpu(node.process.pid) - begin <= READY_S

    w = Watch(node, consumer_key("jobs"))
    wait_until("the queue is known", lambda: node.etcdctl("get", "/q/jobs").stdout)
    node.etcdctl("put", "/q/jobs/producer/job-1", "hello")
    key = w.wait("hello")
    assert node.etcdctl("del", key).stdout == "1\n"
    assert node.etcdctl("get", key).stdout == ""
    w.stop()
    node.etcdctl("put", "/ringpost/queues/left", '{"durability":"memory"}')
    node.etcdctl("put", "/q/left/producer/job-2", "nobody is there to take it")
    assert node.stop() == EXIT_MESSAGES_LOST
    assert "1 messages are lost" in node.log_text()


def test_log_has_no_warning_and_leads_to_the_status_page(enter):
    node = enter(Unconfigured())
    page = wait_until("the log names the page", lambda: re.search(r"status page is at (\S+)", node.log_text()))[1]
    assert not re.search(r"warning|error|links over", node.log_text())
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with browser.open(f"{node.url}/", timeout=WAIT_S) as response:
        assert response.url == page and b"<html" in response.read()
