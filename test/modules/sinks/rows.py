# SPDX-License-Identifier: Apache-2.0
"""The producers and the outage scenario that the tests of both sinks share."""
import json
import subprocess

import psutil
import pytest

from harness import build
from harness.common import MIB, wait_until
from harness.queue_client import Client

LIMITS = "{queue_depth: 1000000, queue_bytes: 1 GiB}"


def outages(short_rate):
    """Parametrizes a test with a short outage, and with a minute at 5,000 messages/s."""
    return pytest.mark.parametrize("seconds, rate, memory_mib", [
        (2, short_rate, 224), pytest.param(60, 5000, 2048, marks=[pytest.mark.long, pytest.mark.timeout(1200)])],
        ids=["short", "minute"])


def put(node, queue, items):
    """Puts (message key, value) pairs in order."""
    client = Client(node)
    for key, value in items:
        client.put(f"/q/{queue}/p/{key}", value)


def start_flood(node, queue, count, first=0, rate=0):
    """Starts to put the rows {"id": n, "text": "row n"}, one in each message."""
    command = [build.built("test/load/sink_load"), node.client, queue, str(first), str(count), str(rate)]
    return subprocess.Popen(command, stdout=subprocess.DEVNULL)


def flood(node, queue, count, first=0, rate=0):
    assert start_flood(node, queue, count, first, rate).wait() == 0


def depth(node, queue):
    return sum(int(q["messages"]) for q in node.ctl_json("queues")["queues"] if q["name"] == queue)


def wait_depth(node, queue, messages):
    wait_until(f"{queue} has {messages} messages", lambda: depth(node, queue) == messages)


def wait_query(server, sql, expected, seconds=90):
    def has_result():
        assert server.query(sql) == str(expected)
        return True
    wait_until(f"`{sql}` gives {expected}", has_result, seconds)


def wait_logged(node, text):
    wait_until(f"the node logs {text}", lambda: text in node.log_text())


def dead_letters(node, queue):
    return json.dumps(node.ctl_json("dead-letters", "list", queue))


def findings(node):
    return json.loads(node.run_ctl("doctor", "-j", "--seconds", "1", status=None).stdout)["findings"]


def wait_finding(node, check, text=""):
    """Returns the finding of doctor whose message contains `text`, once there is one."""
    found, = wait_until(f"doctor reports {check}", lambda: [f for f in findings(node) if f["check"] == check and text in f["message"]])
    return found


def check_outage(node, server, queue, table, seconds, rate):
    """A server outage under load neither loses nor duplicates rows, and the node's memory stays bounded."""
    process = psutil.Process(node.process.pid)
    flood(node, queue, rate, rate=rate)
    wait_query(server, f"SELECT count(*) FROM {table}", rate)
    wait_depth(node, queue, 0)
    before = process.memory_info().rss

    server.kill()
    count = rate * seconds
    flood(node, queue, count, first=rate, rate=rate)
    assert process.memory_info().rss - before < 64 * MIB + count * 2560 or build.is_sanitized()

    server.start()
    wait_query(server, f"SELECT count(DISTINCT id) FROM {table}", rate + count, seconds=400)
    wait_depth(node, queue, 0)
    assert server.query(f"SELECT count(*) FROM {table}") == str(rate + count)
