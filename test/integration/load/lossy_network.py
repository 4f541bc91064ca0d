#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests delivery between two nodes under load, on a network that loses and reorders packets and is then cut.

usage: lossy_network.py BINARIES LOAD_CLIENT PORT [--messages N] [--cut SECONDS] [--fallback on|off|both] ...

PORT is memif or vhost. Without the gRPC fallback, no message crosses during the cut and delivery resumes afterwards.
With the fallback, messages use gRPC during the cut and then return to the link. At the end, every message must have
been delivered once, all buffers must be free, and the packet and message counters must balance.
"""
import argparse
import itertools
import os
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from load import Load
from cluster import Cluster, need, wait_until

IMPAIR = "drop=0.01,reorder=0.02,reorder_us=200"
PORT_DROPS = ("impair_rx_drops", "impair_full_drops")
LOADS = itertools.count()


# The number of sent buffers that a driver may keep until it needs their descriptors again.
TX_HELD = {"memif": 0, "vhost": 256}


def pools_free(c):
    return [n.stats("ringpost_pool")["pool_free"] for n in c.nodes]


def short_load(o, c, prefix):
    load = Load(o.load_client, c.nodes, messages=1000, prefix=prefix, seed=o.seed)
    try:
        load.end(o.timeout)
    finally:
        load.kill()


def pools_at_rest(o, c):
    """Returns each node's free buffers when idle, after a short load has triggered all one-time allocations.

    Heartbeats briefly use buffers, so the result is the maximum of several samples.
    """
    short_load(o, c, f"rest{next(LOADS)}")
    most = [0, 0]
    for _ in range(20):
        time.sleep(0.1)
        most = [max(p) for p in zip(most, pools_free(c))]
    return most


def check_streams(o, c):
    """Checks that messages travel over the link again, and not over the gRPC fallback."""
    for n in c.nodes:
        wait_until(f"the link of node {n.index} is up", 30, lambda n=n: n.stats(
            "ringpost_link_bundles_up")["link_bundles_up"] == 1)
    before = [n.stats() for n in c.nodes]
    short_load(o, c, "last")
    now = crossings(before, [n.stats() for n in c.nodes])
    print(f"  traffic between the nodes at the end: {now}")
    assert now["link_sent_bytes"] > 0 and now["fallback_sent_bytes"] == 0, now


def check_pools(o, c, before, held):
    """Waits until each node has had as many free buffers as `before`, less those that its driver may hold.

    TCP allocates its header buffers in batches, so a node's count rises and falls in a cycle. Heartbeats alone
    can skip the top of that cycle for ever, but each short load ends at another point of it.
    """
    most = [0, 0]

    def back():
        most[:] = map(max, most, pools_at_rest(o, c))
        if all(a >= b - held for a, b in zip(most, before)):
            return True
        raise AssertionError(f"at most {most} were free; " + "".join(
            n.ctl("stats", "ringpost_pool_free") for n in c.nodes))
    wait_until(f"the pools are back at {before}", 60, back)


def total(stats, name):
    return sum(s.get(name, 0) for s in stats)


def same(what, a, b):
    print(f"  {what}: {a} = {b}")
    assert a == b, f"{what}: {a} is not {b}"


def frames_lost(a, b):
    """Returns the frames that a sent and b neither received nor dropped. The result is 0 if none is in transit."""
    drops = sum(b.get(f"port_{d}", 0) for d in PORT_DROPS)
    return a["port_tx_packets"] + b["port_impair_duplicated"] - b["port_rx_packets"] - drops


def check_frames(nodes):
    def balanced():
        a, b = (n.stats("ringpost_port") for n in nodes)
        first = [frames_lost(a, b), frames_lost(b, a)]
        if first == [0, 0]:
            return True
        raise AssertionError(f"frames missing: {first}")
    wait_until("frames sent = frames received + drops", 15, balanced)
    stats = [n.stats("ringpost_port") for n in nodes]
    print(f"  frames sent {total(stats, 'port_tx_packets')} = received "
          f"{total(stats, 'port_rx_packets')} + dropped "
          + str(sum(total(stats, f'port_{d}') for d in PORT_DROPS)))


def check_messages(before, after, result):
    def grown(name):
        return total(after, name) - total(before, name)
    # The client's retries were refused by the backpressure of its connection or its shard, so they reached no queue.
    same("puts refused by queues", sum(grown(k) for k in after[0] if k.startswith("queue_refused"))
         - grown("queue_refused_limit"), 0)
    same("puts received = puts confirmed", grown("queue_puts"), result["put"])
    same("enqueued = acked + transferred", grown("queue_enqueued"),
         grown("queue_acks") + grown("queue_transferred"))
    same("acknowledged = put", grown("queue_acks"), result["put"])
    same("messages left anywhere", total(after, "queue_messages")
         + total(after, "queue_pending_operations"), 0)
    for i in (0, 1):
        puts, taken = (after[j].get(name, 0) - before[j].get(name, 0)
                       for j, name in ((i, "queue_puts_forwarded"), (1 - i, "queue_enqueued")))
        own = after[1 - i]["queue_puts"] - before[1 - i]["queue_puts"] - (
            after[1 - i]["queue_puts_forwarded"] - before[1 - i]["queue_puts_forwarded"])
        same(f"enqueued at node {1 - i} = forwarded by node {i} + put there", taken, puts + own)


def crossings(before, after):
    return {name: total(after, f"stream_{name}") - total(before, f"stream_{name}")
            for name in ("link_sent_bytes", "fallback_sent_bytes", "resets")}


def impair(nodes, spec):
    for n in nodes:
        n.ctl("impair", "0", spec)


def cut(nodes, load, o, fallback):
    load.wait("40 % of the messages are started", o.timeout,
              lambda p: p["started"] >= 0.4 * o.messages)
    print(f"  cut for {o.cut} s at {load.last}")
    impair(nodes, "cut=1")
    begin = time.monotonic()
    # Messages that crossed before the cut may still be on their way to the clients.
    time.sleep(o.settle)
    first = load.fresh()
    before = [n.stats() for n in nodes]
    time.sleep(max(0.0, o.cut - (time.monotonic() - begin)))
    assert load.last["acked"] < o.messages, "the load ended before the cut did: give it a --rate"
    last = load.fresh()
    impair(nodes, IMPAIR)
    during = crossings(before, [n.stats() for n in nodes])
    print(f"  crossed during the cut: {last['crossed'] - first['crossed']} {during}")
    if fallback:
        assert last["crossed"] > first["crossed"], "no message used the gRPC fallback during the cut"
        assert during["fallback_sent_bytes"] > 0, during
    else:
        same("crossed during the cut", last["crossed"] - first["crossed"], 0)
        same("bytes on the gRPC fallback", during["fallback_sent_bytes"], 0)
    return last, [n.stats() for n in nodes]


def one_run(o, fallback):
    print(f"port {o.port}, gRPC fallback {'on' if fallback else 'off'}, {o.messages} messages, seed {o.seed}", flush=True)
    config = {"deliver": f"{{grpc_fallback: {'true' if fallback else 'false'}}}",
              "dpdk": f"{{hugepages: off, memory_mib: {o.memory}}}", "links": {"dead_after_ms": o.dead_after}}
    with Cluster(o.binaries, nodes=2, port=o.port, impair=IMPAIR, config=config) as c:
        c.join(90)
        pools = pools_at_rest(o, c)
        before = [n.stats() for n in c.nodes]
        load = Load(o.load_client, c.nodes, messages=o.messages, large=o.large, rate=o.rate,
                    in_flight=o.in_flight, seed=o.seed)
        try:
            last, stats = (None, before) if o.cut == 0 else cut(c.nodes, load, o, fallback)
            if o.cut:
                load.wait("messages cross again after the cut", o.timeout,
                          lambda p: p["crossed"] > last["crossed"])
            result = load.end(o.timeout)
        except AssertionError:
            for n in c.nodes:
                print(f"--- counters of node {n.index}: ", {
                    k: v for k, v in n.stats().items()
                    if v and k.startswith(("queue", "stream", "control", "link", "shard"))})
            raise
        finally:
            load.kill()
        after = [n.stats() for n in c.nodes]
        print(f"  crossings {crossings(before, after)}, of those after the cut "
              f"{crossings(stats, after)}")
        assert result["in_flight_max"] >= o.in_flight, "too few messages in flight"
        wait_until("all messages are acked", 20, lambda: total(
            [n.stats("ringpost_queue") for n in c.nodes], "queue_messages") == 0)
        after = [n.stats() for n in c.nodes]
        check_messages(before, after, result)
        check_pools(o, c, pools, TX_HELD[o.port])
        check_streams(o, c)
        print(f"  buffers free: {pools_free(c)}, before {pools}")
        check_frames(c.nodes)


def main():
    p = argparse.ArgumentParser()
    p.add_argument("binaries")
    p.add_argument("load_client")
    p.add_argument("port", choices=["memif", "vhost"])
    p.add_argument("--messages", type=int, default=6000)
    p.add_argument("--large", type=int, default=3)
    p.add_argument("--in-flight", type=int, default=1000)
    p.add_argument("--rate", type=int, default=600)
    p.add_argument("--cut", type=float, default=4)
    p.add_argument("--settle", type=float, default=1.5)
    p.add_argument("--dead-after", type=int, default=3000)
    p.add_argument("--memory", type=int, default=448)
    p.add_argument("--timeout", type=float, default=100)
    p.add_argument("--fallback", choices=["on", "off", "both"], default="both")
    p.add_argument("--seed", type=int, default=int(os.environ.get("RP_SEED", 1)))
    o = p.parse_args()
    if o.cut * 1000 > 1.5 * o.dead_after:
        p.error("--cut must be at most 1.5 times --dead-after, because a longer cut makes the clients' calls fail")
    need("etcdctl")
    for fallback in (False, True):
        if o.fallback != ("off" if fallback else "on"):
            one_run(o, fallback)
    print("passed")


main()
