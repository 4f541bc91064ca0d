# SPDX-License-Identifier: Apache-2.0
"""Tests the value of a task's progress, from a NATS worker to each kind of reader."""
import json
import time

import pytest

from harness import schemas
from harness.browser import Browser
from harness.common import wait_until
from harness.nats_wire import connect, make_cluster
from integration.tasks.test_nats import ask, status, submit
from integration.tasks.test_sick_workers import next_task, task_worker


def wait_progress(client, id_, value):
    wait_until(f"the progress is {value}", lambda: status(client, id_).get("progress") == value)


@pytest.mark.core
def test_readers_at_every_node_see_the_last_value_of_a_burst(start):
    a, b = start(make_cluster(2, in_memory=True)).nodes
    near, far = connect(a.nats), connect(b.nats)
    submit(near, "film")
    b.wait_dispatcher("q")
    session = task_worker(b)
    delivery, _ = next_task(session)
    for frame in range(5000):
        session.command(f"progress.{delivery}", f"frame {frame}".encode())
    session.command(f"progress.{delivery}")

    wait_progress(near, "film", "frame 4999")
    assert status(far, "film") == {"id": "film", "state": "running", "attempt": 1, "progress": "frame 4999"}
    assert "progress frame 4999" in b.ctl("task", "status", "q", "film")
    assert "frame 4999" in b.ctl("task", "list", "q")
    assert schemas.validate("task", b.ctl_json("task", "status", "q", "film"))["progress"] == "frame 4999"
    assert schemas.validate("task_list", b.ctl_json("task", "list", "q"))["tasks"][0]["progress"] == "frame 4999"


def test_progress_does_not_reset_the_age_of_a_delivery(start):
    node, = start(make_cluster()).nodes
    client, session = connect(node.nats), task_worker(node)
    submit(client, "film")
    delivery, _ = next_task(session)
    time.sleep(1)
    session.command(f"progress.{delivery}", b"half")
    wait_progress(client, "film", "half")
    worker, = node.ctl_json("consumers", "q")["consumers"]
    assert worker["oldest_ns"] >= 1e9


def test_a_value_is_cut_and_ends_with_its_attempt(start):
    node, = start(make_cluster()).nodes
    client, session = connect(node.nats), task_worker(node)
    submit(client, "film")
    delivery, _ = next_task(session)
    session.command(f"progress.{delivery}", 1000 * "\N{EURO SIGN}".encode())
    wait_progress(client, "film", 85 * "\N{EURO SIGN}")
    session.command(f"progress.{delivery}", 256 * b"\x01")
    wait_progress(client, "film", 256 * "\x01")

    session.command(f"retry.{delivery}.0.1")
    delivery, _ = next_task(session)
    assert "progress" not in status(client, "film")
    session.command(f"progress.{delivery}", b"again")
    wait_progress(client, "film", "again")
    assert "progress" not in json.loads(ask(client, "CANCEL", "film").data)


@pytest.mark.long
def test_the_status_page_shows_the_value(start, enter):
    node, = start(make_cluster()).nodes
    submit(connect(node.nats), "film")
    session = task_worker(node)
    session.command(f"progress.{next_task(session)[0]}", b"<b>frame 7")
    browser = enter(Browser())
    browser.open(f"http://{node.client}/ui#/queue?name=q")
    browser.wait_text("Running tasks", "film", "<b>frame 7")
    assert not browser.problems
