# SPDX-License-Identifier: Apache-2.0
"""Reads and writes the keys of a cluster's nodes through gRPC, which costs far less CPU time than etcdctl.

A test with a NamespaceCluster must call enter_hub() first.
"""
import functools

from harness.cluster import consumer_key
from harness.common import wait_until
from harness.queue_client import Client

client = functools.cache(Client)


def put(node, key, text):
    client(node).put(key, text)


def value(node, key):
    """Returns a key's value as text, or "" if the key does not exist."""
    return (client(node).get(key) or b"").decode()


def delete(node, key):
    return client(node).delete(key)


def wait_value(node, key, text):
    wait_until(f"{key} is {text[:50]!r} on node {node.index}", lambda: value(node, key) == text)


def wait_record(nodes, key, owner):
    """Waits until the record of a queue or of a consumer names `owner` on each of the nodes."""
    for n in nodes:
        wait_until(f"{key} names node {owner.index} on node {n.index}", lambda: value(n, key).startswith(str(owner.node_id)))


def keep_at(queue, node):
    """Keeps the queue's dispatcher on `node` with a consumer there that matches no message. Returns that consumer."""
    key = consumer_key(queue)
    put(node, key, ";match=nothing")
    watch = node.watch(key)
    wait_record(node.cluster.running(), f"/q/{queue}", node)
    return watch


def wait_consumers(node, queue, here, elsewhere):
    text = f"consumers: {here} here, {elsewhere} on other nodes"
    wait_until(f"node {node.index} has {text}", lambda: text in node.ctl("route", "explain", queue))


def states(node):
    """Returns the state of each node by its name, as `node` sees it."""
    return {n["name"]: n["state"] for n in node.ctl_json("nodes")["nodes"]}
