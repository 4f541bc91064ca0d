# SPDX-License-Identifier: Apache-2.0
"""ringpostctl takes values as people type them, and its tables hide nothing."""
import json
import os

from harness import build
from harness.common import run
from integration.ctl.terminal import open_terminal

LONG_NAMES = ["customers." * 24 + city for city in ("paris", "porto")]


def test_a_narrow_terminal_gets_every_column(node):
    node.ctl("publish", LONG_NAMES[0], "x")
    for command in ("nodes", "queues"):
        ours, its = open_terminal(24, 40)
        run("sh", "-c", f'exec "$@" >{os.ttyname(its)}', "sh", *node.ctl_command(command))
        assert os.read(ours, 4096).decode().splitlines()[0].split() == node.ctl(command).splitlines()[0].split()


def test_names_are_whole(node):
    for name in LONG_NAMES:
        node.ctl("publish", name, "x", "--message-key", name)
    for command in (["queues"], ["top", "-n", "1"]):
        assert set(LONG_NAMES) <= set(node.ctl(*command).split())
    assert LONG_NAMES[0] in node.ctl("queue", "peek", LONG_NAMES[0]).split()


def test_peek_shows_text(node):
    for value in ("Grüße\x1b[2J aus 東京", "é" * 61):
        node.ctl("publish", "q", value)
    shown = node.ctl("queue", "peek", "q")
    assert "Grüße.[2J aus 東京" in shown and " " + "é" * 57 + "... " in shown


def test_queue_set_takes_units_and_any_letter_case(node):
    stored = node.ctl("queue", "set", "q", "ttl_ms=10s", "dedup_s=2m", "keep_max_ms=4d", "bytes_max=128M", "paused=True",
                      "overflow=Drop-Oldest")
    assert json.loads(stored) == {"ttl_ms": 10000, "dedup_s": 120, "keep_max_ms": 4 * 86400000, "bytes_max": 128 << 20,
                                  "paused": True, "overflow": "drop-oldest"}
    assert "whole number from 0 to 86400 s" in node.run_ctl("queue", "set", "q", "dedup_s=500ms", status=1).stderr
    assert "whole number" in node.run_ctl("queue", "set", "q", "depth_max=10m", status=1).stderr


def test_stray_characters_in_a_definition_are_named(node):
    assert "curly quote" in node.run_ctl("queue", "set", "q", "dead_letter=\u201cdead\u201d", status=2).stderr
    for value, cause in {"{\u201cttl_ms\u201d: 1}": "curly quotes", '{"ttl_ms":\u00a01}': "no-break space",
                         '\ufeff{"ttl_ms": 1}': "byte order mark", '{"ttl_ms": 1,}': "comma",
                         '{"ttl_ms": 1} // ms': "comment"}.items():
        assert cause in node.etcdctl("put", "/ringpost/queues/q", value, check=False).stderr


def test_options_that_would_mean_something_else(tmp_path):
    def refusal(*words):
        return run(build.program("ringpostctl"), *words, cwd=tmp_path, status=2).stderr

    assert "$HOME" in refusal("init", "--dir=~/cluster", "a")
    for hosts in ("a,b", "a,b,c", "a,", "192.0.2.1,192.0.2.2", "a=192.0.2.1,b=192.0.2.2"):
        assert "separate hosts with spaces" in refusal("init", hosts)
    assert not list(tmp_path.iterdir())
    error = refusal("--endpoints=https://root:Secret,x@127.0.0.1:2379", "queues")
    assert "--user" in error and "Secret" not in error
