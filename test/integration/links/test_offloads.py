# SPDX-License-Identifier: Apache-2.0
"""Sends large messages both ways between vhost and virtio-user, and checks the counters and the status of the offloads."""
import os
import re

from harness.cluster import Cluster
from harness.common import wait_until
from harness.queue_client import Client, Consumer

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
    return re.findall(r'offload="(\w+)".* 1$', node.ctl("stats", "ringpost_port_offload"), re.M)


def send(sender, receiver, queue, large):
    """Passes one message of 400 kB. With `large`, the message must travel in frames that exceed the MTU."""
    wait_until(f"node {sender.index} reports TSO as {large}", lambda: ("tso" in offloads(sender)) == large)
    assert not large or "lro" in offloads(receiver)
    consumer, producer = Consumer(queue).start(receiver), Client(sender)
    wait_until("the sender knows the dispatcher", lambda: producer.get(f"/q/{queue}"))
    before = sender.stats(), receiver.stats()
    value = os.urandom(400000)
    producer.put(f"/q/{queue}/producer/m", value)
    message = consumer.take()
    assert message.value == value
    sent, received = ({k: v - old.get(k, 0) for k, v in n.stats().items()} for n, old in zip((sender, receiver), before))
    assert sent["port_tx_bytes"] > len(value) and sent["stream_fallback_sent_bytes"] == 0
    assert (sent["port_tx_tso"] > 0) == (received["port_rx_lro"] > 0) == large
    assert received["net_drop_l4_csum"] == 0
    consumer.disconnect()


def test_port_follows_its_peer():
    """One node keeps running while its peer restarts with other options."""
    c = Cluster(port="vhost", config={"stop": "{grace_ms: 0}", "deliver": "{grpc_fallback: false}"}, resume_ms=100,
                in_memory=True)
    # The dialing end starts without a peer, so its device cannot tell the stack which offloads exist.
    c.nodes[VIRTIO].start()
    wait_until("the port waits for its peer", lambda: "waiting for the peer" in c.nodes[VIRTIO].log_text())
    for step, (index, options, large) in enumerate(STEPS):
        node = c.nodes[index]
        node.stop()
        node.port_options = options
        node.start()
        c.join()
        for sender, receiver in (c.nodes, c.nodes[::-1]):
            send(sender, receiver, f"q{step}-{sender.index}", sender.index in large)
    assert not c.stop_all()
