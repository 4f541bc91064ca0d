#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests watch_progress_notify_interval as a flag, under its experimental name, and in a reloaded file.

usage: progress.py BINARIES
"""
import json
import signal
import sys
import tempfile

from gateway_server import ringpost


def open_watch(server):
    """Returns the response of an idle watch that asks for progress notifications."""
    c = server.connect()
    c.request("POST", "/v3/watch", json.dumps({"create_request": {"key": "YQ==", "progress_notify": True}}))
    watch = c.getresponse()
    assert json.loads(watch.readline())["result"]["created"]
    return watch


def expect_progress(server, watch):
    revision = server.post("/v3/kv/put", {"key": "Yg=="})[1]["header"]["revision"]
    for _ in range(1000):
        result = json.loads(watch.readline())["result"]
        assert list(result) == ["header"], result
        if result["header"]["revision"] == revision:
            return
    raise AssertionError(f"no notification has the revision {revision}")


def main():
    for flag in "--watch-progress-notify-interval=0.2s", "--experimental-watch-progress-notify-interval=200ms":
        server = ringpost(sys.argv[1], flag)
        try:
            expect_progress(server, open_watch(server))
        finally:
            server.stop()
    with tempfile.NamedTemporaryFile("w") as config:
        server = ringpost(sys.argv[1], "--config", config.name)
        try:
            watch = open_watch(server)
            print("watch-progress-notify-interval: 200ms", file=config, flush=True)
            server.process.send_signal(signal.SIGHUP)
            expect_progress(server, watch)
        finally:
            server.stop()


if __name__ == "__main__":
    main()
