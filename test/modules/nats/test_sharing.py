# SPDX-License-Identifier: Apache-2.0
"""The largest user gives way at the listener's limits. modules/nats/yield has the rule for each limit."""
import json
import re
import uuid

import pytest

from harness.common import MIB, wait_until
from harness.nats_wire import THREE_SHARDS, frame, with_listeners
from harness.users import PASSWORD, AuthCluster, User, nats_login
from modules.nats.core_clients import publish, subscribe
from modules.nats.job_clients import Worker, outcome, requester
from modules.nats.sockets import login_error

# The limits on requesters and workers.
SESSIONS_PER_CONNECTION = 16384
SESSIONS_PER_NODE = 65536


def login(name):
    return {"user": name, "pass": PASSWORD}


def start_node(start, options="", **config):
    """Starts a node with the users bob and nobody. The latter has no permission."""
    node, = start(with_listeners(AuthCluster(1, **config), options)).nodes
    root = User(node, "root")
    root.add_user("bob", readwrite=["/q/bob-"])
    root.add_user("nobody")
    return node


def check_bob_is_served(node):
    worker, client = Worker(node.nats, "bob-work", **login("bob")), nats_login(node, "bob")
    sid = client.start("$RP.JOB.bob-work", "question")
    worker.reply(worker.job(), "answer")
    assert outcome(client, sid) == b"answer"
    subject = "_" + ".long" * 50
    sid = subscribe(client, subject)
    publish(worker, subject, "news")
    assert client.take(sid).data == b"news"
    assert not worker.errors and not client.errors


def test_a_user_without_permissions_cannot_take_all_connections_or_subscriptions(start):
    node = start_node(start, f"connections: 9, connections_per_address: 9, memory_bytes: {16 * MIB}", shards=THREE_SHARDS)
    hogs = [nats_login(node, "nobody") for _ in range(9)]
    assert "maximum connections exceeded" in login_error(node.nats, **login("nobody"))
    for k, hog in enumerate(hogs[:3]):
        for first in range(0, 10000, 100):
            hog.send("".join(f"SUB _{k}-{i}{'.a' * 120} {i}\r\n" for i in range(first, first + 100)).encode())
            hog.flush()
            if hog.errors:
                break
        assert "maximum subscriptions exceeded" in hog.errors[0]

    check_bob_is_served(node)
    wait_until("two connections have given way", lambda: node.stat("nats_refusals") >= 3)


def test_ringpostctl_adds_up_the_usage_of_each_user(start):
    node = start_node(start, shards=THREE_SHARDS)
    subscribers = [nats_login(node, "nobody") for _ in range(5)]
    for i, client in enumerate(subscribers):
        subscribe(client, f"_news.{i}")
    session = requester(node.nats, login=login("bob"))

    def has_rows():
        text = node.ctl("quotas")
        return re.search(r"^nobody +5 +0 +0 +[1-9]", text, re.M) and re.search(r"^bob +1 +1 .* [1-9]\S*$", text, re.M)

    wait_until("both users are listed", has_rows)
    assert session


def test_ringpostctl_shows_one_distinct_row_for_each_long_name(start):
    node = start_node(start)
    names = ["a" * 200 + "-1", "a" * 200 + "-2", "b" * 200 + "-3"]
    for name in names:
        User(node, "root").add_user(name)
    clients = [nats_login(node, names[0]), nats_login(node, names[1]), requester(node.nats, login=login(names[2]))]

    def has_rows():
        rows = "\n".join(sorted(re.findall(r"^(?:aaa|bbb).*", node.ctl("quotas"), re.M)))
        return re.fullmatch(r"a{200}-1 +1 .*\na{200}-2 +1 .*\nb{200}-3 +1 +1 .* [1-9]\S*", rows)

    wait_until("each user has one row, which includes the inbox", has_rows)
    assert clients


@pytest.mark.long
def test_a_user_without_permissions_cannot_take_all_sessions(start):
    node = start_node(start)
    hogs = [nats_login(node, "nobody") for _ in range(SESSIONS_PER_NODE // SESSIONS_PER_CONNECTION)]
    for k, hog in enumerate(hogs):
        hog.subscribe("$RP.E.>", sid="e")
        for first in range(1, SESSIONS_PER_CONNECTION, 512):
            hog.send(b"".join(frame(f"$RP.C.{i}.open", f'{{"role":"requester","token":"{k:016x}{i:016x}"}}')
                              for i in range(first, first + 512)))
            hog.flush()

    check_bob_is_served(node)
    assert requester(node.nats, login=login("bob"))


def test_a_users_requesters_stop_at_their_share_of_the_memory(start):
    """The reference promises about 19,000 idle requesters in 512 MiB, and then refuses both new and resuming ones."""
    node = start_node(start, limits={"queue_memory_bytes": 512 * MIB})
    User(node, "root").add_user("eve", readwrite=["/q/eve-"])
    hogs = [nats_login(node, "eve") for _ in range(2)]

    def open_sessions(hog, numbers, resumes=False):
        for i in numbers:
            opening = {"role": "requester", "token": uuid.uuid4().hex}
            if resumes:
                opening["inbox"] = "inbox:" + uuid.uuid4().hex
            hog.send(frame(f"$RP.C.{i}.open", json.dumps(opening)))
            if i % 250 == 0:
                hog.flush()

    def refusals(hog):
        hog.flush()
        return sum(".closed.OVERLOADED" in m.subject for m in hog.mail["e"])

    for hog in hogs:
        hog.subscribe("$RP.E.>", sid="e")
        open_sessions(hog, range(1, 9001))
    assert sum(map(refusals, hogs)) == 0
    open_sessions(hogs[0], range(9001, 11001))
    wait_until("a new requester is refused", lambda: refusals(hogs[0]))
    open_sessions(hogs[1], range(9001, 11001), resumes=True)
    wait_until("a resuming requester is refused", lambda: refusals(hogs[1]))

    assert node.stat("queue_memory_bytes") < 512 * MIB // 3
    check_bob_is_served(node)


def test_teams_cannot_take_all_definitions(start):
    node = start_node(start, "definitions: 9")
    client = nats_login(node, "root")
    for team in "eve-", "mallory-":
        User(node, "root").put(f"/ringpost/quotas/{team}", '{"queues":100}')

    def creates(name):
        config = json.dumps({"name": name, "subjects": [name], "retention": "workqueue", "storage": "memory"})
        return "error" not in client.request(f"$JS.API.STREAM.CREATE.{name}", config)

    assert [creates(f"eve-{i}") for i in range(10)] == [True] * 9 + [False]
    for team in "mallory-", "bob-":
        assert [creates(f"{team}{i}") for i in range(4)] == [True] * 3 + [False]
