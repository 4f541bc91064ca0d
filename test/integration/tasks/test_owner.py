# SPDX-License-Identifier: Apache-2.0
"""Tests that the permissions on a queue decide who lists and repairs its tasks."""
import json

import pytest

from harness import guides, nats_wire
from harness.common import wait_until
from harness.shell import Shell
from harness.users import PASSWORD, AuthCluster, User, nats_login
from integration.tasks.test_nats import ask, error_of


@pytest.fixture
def node(start):
    return start(nats_wire.with_listeners(AuthCluster())).nodes[0]


def shell_of(node, name):
    sh = Shell(node.cluster)
    sh.options += ["--user", f"{name}:{PASSWORD}"]
    return sh


def fail_tasks(node, submitter, *ids):
    """Fails each task for good, and leaves the queue without a worker."""
    worker = shell_of(node, "root").start("work", "q", "--", "sh", "-c", "echo secret >&2; exit 65")
    for task_id in ids:
        submitter.ctl("task", "submit", "q", "data", "--id", task_id)
        submitter.ctl("task", "result", "q", task_id, status=1)
    worker.terminate()
    worker.wait()


@pytest.mark.core
def test_the_owner_manages_the_tasks(node):
    root = User(node, "root")
    root.add_user("eve", readwrite=["/q/q/"])
    eve = shell_of(node, "eve")
    fail_tasks(node, eve, "a", "b", "c")

    assert eve.ctl("task", "list", "q", "--state", "failed").count(b"secret") == 3
    assert eve.ctl("task", "input", "q", "a") == b"data"
    eve.ctl("task", "retry", "q", "a")
    eve.ctl("task", "forget", "q", "b")
    assert eve.ctl("task", "retry", "q", "--all") == b"1 failed task retried\n"
    assert eve.ctl("task", "forget", "q", "--all") == b"0 failed tasks forgotten\n"
    assert "permission denied" in eve.ctl("queue", "purge", "q", "--outcomes", status=1)


def test_other_users_get_only_what_their_permissions_cover(node):
    root = User(node, "root")
    root.add_user("team", readwrite=["/q/q2/", "/q/q/c/", "/q/q/t/other-"])
    root.add_user("auditor", read=["/q/q/t/"])
    for name in ("alice", "bob"):
        root.add_user(name, write=["/q/q/p/"])
    root.add_user("oncall")
    root.ok("auth/role/add", name="ringpost-monitor")
    root.ok("auth/user/grant", user="oncall", role="ringpost-monitor")
    alice, auditor = shell_of(node, "alice"), shell_of(node, "auditor")
    fail_tasks(node, alice, "a")
    reads = [("list", "q"), ("input", "q", "a")]
    changes = [(verb, "q", which) for verb in ("retry", "forget") for which in ("a", "--all")]

    for name in ("team", "bob", "oncall"):
        for words in reads + changes:
            error = shell_of(node, name).ctl("task", *words, status=1)
            assert "secret" not in error and ("permission" in error or "another user" in error), (name, words, error)
        page = User(node, name).http("POST", "/ui/api/PeekTask", json.dumps({"queue": "q", "id": "a"}))
        assert page.status == 403 and b"secret" not in page.body
    for client in (nats_login(node, name) for name in ("team", "alice")):
        assert error_of(ask(client, "LIST", b"")) == "PERMISSION_DENIED"
    for words in changes:
        assert "read and write permission on the prefix /q/q/t/" in auditor.ctl("task", *words, status=1)
    assert all(auditor.ctl("task", *words) for words in reads)
    assert [task["id"] for task in json.loads(ask(nats_login(node, "auditor"), "LIST", b"").data)["tasks"]] == ["a"]
    # The status page cannot change a task, whoever asks.
    assert root.http("POST", "/ui/api/PeekTask", json.dumps({"queue": "q", "id": "a", "act": "forget"})).status == 200

    assert "read permission on the prefix /q/q/t/" in alice.ctl("task", "list", "q", status=1)
    # The refusal also goes to the node's log, so it repeats only a plain name.
    assert "/q/QUEUE/t/" in alice.ctl("task", "list", "two words", status=1)
    assert alice.ctl("task", "input", "q", "a") == b"data"
    assert b"waiting" in alice.ctl("task", "retry", "q", "a")


def test_a_second_user_takes_over_without_failing_any_work(node):
    """Follows the security guide's rotation of a password."""
    root = User(node, "root")
    root.add_user("shop", write=["/q/orders/p/"], readwrite=["/q/orders/c/"])
    old, new = shell_of(node, "shop"), shell_of(node, "shop-2")
    old_worker = old.start("work", "orders", "--", "sh")
    caller = nats_login(node, "shop")
    job = caller.start("$RP.JOB.orders", b"touch begun; until [ -e gate ]; do sleep 0.05; done; echo end")
    wait_until("the job runs", (old.folder / "begun").exists)
    old.ctl("task", "submit", "orders", "echo done", "--id", "a", "--delay", "1s")

    for line in guides.block("how-to/security.md", "user add shop-2").splitlines():
        words = line.replace("user add shop-2", f"user add shop-2:{PASSWORD}").split()
        node.etcdctl("--user", f"root:{PASSWORD}", *words[1:])
    old_worker.terminate()
    (old.folder / "gate").touch()
    assert caller.take(job).data == b"end\n"
    wait_until("the old worker has stopped", lambda: old_worker.poll() == 0)
    root.ok("auth/user/delete", name="shop")
    new.start("work", "orders", "--", "sh")
    assert new.ctl("task", "result", "orders", "a") == b"done\n"
