# SPDX-License-Identifier: Apache-2.0
"""Tests that a node waits for the TLS handshake of a starved peer, but not for ever."""
import socket
import time
import urllib.parse

from harness.certificates import secure_links
from harness.cluster import Cluster
from harness.common import KIB, WAIT_S

HANDSHAKE_S = 5


def test_a_handshake_outlasts_the_timeouts_for_a_silent_host(enter, ca):
    cluster = secure_links(Cluster(nodes=3, config={"election_timeout": 1000}, in_memory=True), ca)
    starved = cluster.nodes.pop()
    listener = enter(socket.create_server(("127.0.0.1", urllib.parse.urlsplit(starved.peer_url).port)))
    listener.settimeout(WAIT_S)
    began = time.monotonic()
    enter(cluster)
    connection = enter(listener.accept()[0])
    connection.settimeout(WAIT_S)
    while connection.recv(KIB):
        pass
    assert time.monotonic() - began >= HANDSHAKE_S
