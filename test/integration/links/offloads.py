#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Sends large messages both ways between vhost and virtio-user, and checks the counters and the status of the offloads.

usage: offloads.py BINARIES

One node keeps running while its peer restarts with other options, so each port must follow its present peer.
"""
import os
import sys
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from cluster import Cluster, need, wait_until

DEADLINE_S = 60
VHOST, VIRTIO = 0, 1
# (the node that restarts, its port's options, the nodes that can then send large frames)
STEPS = [
    (VHOST, {}, {VHOST, VIRTIO}),
    (VHOST, {"lro": "off"}, {VHOST}),
    (VHOST, {"checksum": "sw"}, set()),
    (VHOST, {"lro": "on"}, {VHOST, VIRTIO}),
    (VIRTIO, {"checksum": "sw"}, set()),
    (VIRTIO, {"lro": "off"}, {VIRTIO}),
    (VIRTIO, {"tso": "off"}, {VHOST}),
]


def offloads(node):
    """Returns the names of the offloads that the node reports as in use."""
    lines = node.ctl("stats", "ringpost_port_offload").splitlines()
    return {line.split('offload="')[1].split('"')[0] for line in lines if line.endswith(" 1")}


def send(sender, receiver, queue, large):
    """Passes one message of 400 kB. With `large`, the message must travel in frames that exceed the MTU."""
    wait_until(f"node {sender.index} reports TSO as {large}", DEADLINE_S, lambda: ("tso" in offloads(sender)) == large)
    assert not large or "lro" in offloads(receiver)
    watch = receiver.watch(f"/q/{queue}/consumer/{uuid.uuid4()}")
    receiver.wait_dispatcher(queue, DEADLINE_S)
    sender.wait_dispatcher(queue, DEADLINE_S)
    before = sender.stats(), receiver.stats()
    value = os.urandom(200000).hex()
    sender.etcdctl("put", f"/q/{queue}/producer/m", data=value.encode())
    wait_until("the message has arrived intact", DEADLINE_S, lambda: watch.key_of(value))
    sent, received = ({k: v - old.get(k, 0) for k, v in n.stats().items()} for n, old in zip((sender, receiver), before))
    assert sent["port_tx_bytes"] > len(value) and sent["stream_fallback_sent_bytes"] == 0, sent
    assert (sent["port_tx_tso"] > 0) == (received["port_rx_lro"] > 0) == large, (sent, received)
    assert received["net_drop_l4_csum"] == 0, received
    watch.stop()
    receiver.watches.remove(watch)


def main():
    need("etcdctl")
    c = Cluster(sys.argv[1], port="vhost", config={"stop": "{grace_ms: 0}", "deliver": "{grpc_fallback: false}"}, resume_ms=100)
    try:
        # The dialing end starts without a peer, so its device cannot tell the stack which offloads exist.
        c.nodes[VIRTIO].start()
        wait_until("the port waits for its peer", DEADLINE_S, lambda: "waiting for the peer" in c.nodes[VIRTIO].log_text())
        for step, (index, options, large) in enumerate(STEPS):
            print(f"node {index} with {options}", flush=True)
            node = c.nodes[index]
            node.stop()
            node.port_options = options
            node.start()
            c.join(DEADLINE_S)
            for sender, receiver in (c.nodes, c.nodes[::-1]):
                send(sender, receiver, f"q{step}-{sender.index}", sender.index in large)
    finally:
        c.__exit__(*sys.exc_info())


if __name__ == "__main__":
    main()
