# SPDX-License-Identifier: Apache-2.0
"""Tests watch_progress_notify_interval as a flag, under its experimental name, and in a reloaded file."""
import json
import signal

import pytest

from harness.standalone import Ringpostd


def open_watch(server):
    """Returns the response of an idle watch that asks for progress notifications."""
    c = server.connect()
    c.request("POST", "/v3/watch", json.dumps({"create_request": {"key": "YQ==", "progress_notify": True}}))
    watch = c.getresponse()
    assert json.loads(watch.readline())["result"]["created"]
    return watch


def wait_progress(server, watch):
    revision = server.post("/v3/kv/put", {"key": "Yg=="})[1]["header"]["revision"]
    for _ in range(1000):
        result = json.loads(watch.readline())["result"]
        assert list(result) == ["header"]
        if result["header"]["revision"] == revision:
            return
    raise AssertionError(f"no notification has the revision {revision}")


@pytest.mark.parametrize("flag", ["--watch-progress-notify-interval=0.2s", "--experimental-watch-progress-notify-interval=200ms"])
def test_flag(enter, flag):
    server = enter(Ringpostd(flag))
    wait_progress(server, open_watch(server))


def test_reload(enter, tmp_path):
    config = tmp_path / "config.yml"
    config.touch()
    server = enter(Ringpostd("--config", config))
    watch = open_watch(server)
    config.write_text("watch-progress-notify-interval: 200ms\n")
    server.send(signal.SIGHUP)
    wait_progress(server, watch)
