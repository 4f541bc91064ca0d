# SPDX-License-Identifier: Apache-2.0
"""Tests that a tenant cannot fill the key store, and the limits of a user who has permissions only for queues."""
import itertools
import json
import queue

import pytest

from harness.cluster import consumer_key
from harness.common import MIB, WAIT_S, b64, wait_until
from harness.members import DEFINITIONS, SmallCluster
from harness.nats_wire import API, Client
from harness.protobuf import field, fields
from harness.users import AuthCluster, User, Watch, wait_synced

QUOTA = json.dumps({"queues": 100, "consumers": 1000, "consumer_records": 1000})
LARGE = "{" + " " * 16000 + "}"
NO_SHARE = "have used up the quota's share of quota_backend_bytes"
QUEUE_USER = "for a user who has permissions only for queues"
GRANT = "/etcdserverpb.Lease/LeaseGrant"


def first_refusal(users, key, value):
    """Repeats a put through all users in turn, and returns the first error."""
    errors = (user.put(key, value).error for user in itertools.islice(itertools.cycle(users), 1000))
    return next(filter(None, errors), "")


def compact(user):
    user.ok("kv/compaction", revision=user.put("/last")["header"]["revision"], physical=True)


def start_with_tenants(start):
    """Returns root, eve and bob at a node without data_dir. Eve and bob have a quota each."""
    node = start(AuthCluster(quota_backend_bytes=4 * MIB)).nodes[0]
    wait_synced(node)
    root = User(node, "root")
    # With many quotas, each share is small.
    root.ok("kv/txn", success=[{"request_put": {"key": b64(f"/ringpost/quotas/{i}-"), "value": b64(QUOTA)}} for i in range(14)])
    for name in "eve", "bob":
        root.add_user(name, readwrite=[f"/q/{name}-"])
        assert not root.put(f"/ringpost/quotas/{name}-", QUOTA).error
    return User(node, "root"), User(node, "eve"), User(node, "bob")


def test_history_of_definitions_on_three_members(start):
    cluster = start(SmallCluster(3, quota_backend_bytes=4 * MIB))
    users = [User(node) for node in cluster.nodes]
    for tenant in "eve", "mallory", "bob":
        assert not users[0].put(f"/ringpost/quotas/{tenant}-", QUOTA).error
    for tenant in "eve", "mallory":
        assert NO_SHARE in first_refusal(users, f"{DEFINITIONS}{tenant}-0", LARGE)
    assert NO_SHARE in first_refusal(users, f"{DEFINITIONS}eve-0", "{}")
    response = Client(cluster.nodes[1].nats).request(f"{API}STREAM.CREATE.eve-1", {"name": "eve-1", "retention": "workqueue"})
    assert NO_SHARE in response["error"]["description"]

    assert not users[2].put(f"{DEFINITIONS}bob-0", LARGE).error
    assert not users[2].put("/config").error
    cluster.restart()
    assert NO_SHARE in users[1].put(f"{DEFINITIONS}eve-0", LARGE).error
    assert users[1].ok("kv/deleterange", key=b64(f"{DEFINITIONS}eve-0"))["deleted"] == "1"
    compact(users[0])
    assert not users[0].put(f"{DEFINITIONS}eve-0", LARGE).error


@pytest.mark.repetition
def test_history_without_data_dir(start):
    root, eve, bob = start_with_tenants(start)
    assert NO_SHARE in first_refusal([eve], f"{DEFINITIONS}eve-0", LARGE)
    assert NO_SHARE in first_refusal([eve], consumer_key("eve-0"), ";prefetch=1")
    # The node would write a record for each new consumer.
    assert "retry later" in Watch(eve, consumer_key("eve-0")).cancel_reason()

    assert not bob.put(f"{DEFINITIONS}bob-0", LARGE).error
    consumer = bob.consume("bob-0")
    assert not bob.put("/q/bob-0/p/k", "for bob").error
    assert consumer.value() == "for bob"

    compact(root)
    assert not eve.put(f"{DEFINITIONS}eve-0", LARGE).error
    wait_until("eve can create a queue again", lambda: not eve.put("/q/eve-1/p/k").error)


def test_shape_of_a_queue_users_pattern(start):
    root, _, _ = start_with_tenants(start)
    root.add_user("ann", readwrite=[f"{DEFINITIONS}ann-"])
    ann = User(root.node, "ann")
    assert not ann.put(f"{DEFINITIONS}ann-?-*-jobs", "{}").error
    for pattern in "ann-*a*", "ann-" + "?" * 61:
        assert "may have one *" in ann.put(DEFINITIONS + pattern, "{}").error
        assert not root.put(DEFINITIONS + pattern, "{}").error
        assert not ann.put(DEFINITIONS + pattern, '{"ttl_ms": 1000}').error


def test_limits_of_a_queue_user(start):
    root, eve, bob = start_with_tenants(start)
    puts = [{"request_put": {"key": b64(f"{DEFINITIONS}eve-{i}"), "value": b64(LARGE)}} for i in range(2)]
    assert QUEUE_USER in eve.post("kv/txn", success=puts).error
    assert not root.post("kv/txn", success=puts).error
    assert "too many JSON values" in eve.put(f"{DEFINITIONS}eve-0", json.dumps({"stream": {"x": [0] * 2000}})).error

    requests = queue.Queue()
    for _ in range(2049):
        requests.put(field(1, field(1, "/q/eve-") + field(2, "/q/eve.")))
    method = eve.channel.stream_stream("/etcdserverpb.Watch/Watch")
    call = method(iter(requests.get, None), metadata=eve.metadata, timeout=WAIT_S)
    reasons = [fields(response).get(6, b"").decode() for response in itertools.islice(call, 2049)]
    assert not any(reasons[:-1]) and QUEUE_USER in reasons[-1]
    assert not Watch(bob, "/q/bob-0").refusal
    call.cancel()
    requests.put(None)
    wait_until("the watches no longer count", lambda: not Watch(eve, "/q/eve-0").refusal)


def test_work_of_a_queue_user_in_raft(start):
    node = start(AuthCluster(data_dir="data")).nodes[0]
    wait_synced(node)
    root = User(node, "root")
    root.add_user("eve", readwrite=["/q/eve-", f"{DEFINITIONS}eve-"])
    root, eve = User(node, "root"), User(node, "eve")
    puts = [{"request_put": {"key": b64(f"{DEFINITIONS}eve-{i}"), "value": b64("{}")}} for i in range(128)]
    root.ok("kv/txn", success=puts)
    all_exist = {"key": b64(f"{DEFINITIONS}eve-"), "range_end": b64(f"{DEFINITIONS}eve."),
                 "target": "VERSION", "result": "GREATER"}
    compares = {"request_txn": {"compare": [all_exist] * 100}}
    assert not eve.post("kv/txn", success=[compares, puts[0]]).error
    assert "too many times" in eve.post("kv/txn", success=[compares] * 3 + [puts[0]]).error
    assert not root.post("kv/txn", success=[compares] * 3 + [puts[0]]).error
    assert "too many operations" in eve.post("kv/txn", success=[compares] * 4).error
    assert not root.post("kv/txn", success=[compares] * 4).error
    assert QUEUE_USER in eve.post("lock/lock", name=b64("/q/eve-0")).error
    assert "leases" not in root.ok("lease/leases")


@pytest.mark.long
def test_leases_of_a_queue_user(start):
    node = start(AuthCluster()).nodes[0]
    wait_synced(node)
    stranger = User(node, "root").tenant("stranger", write=["/q/own/p/"])
    stranger.call_all(GRANT, [field(1, 3600)] * 4096)
    assert QUEUE_USER in stranger.unary(GRANT, field(1, 3600)).error
    assert QUEUE_USER in stranger.post("lease/leases").error
    assert not User(node, "root").unary(GRANT, field(1, 3600)).error
