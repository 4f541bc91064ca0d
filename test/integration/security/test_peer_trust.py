# SPDX-License-Identifier: Apache-2.0
"""Tests which nodes are accepted as peers, and TLS for clients and between nodes."""
import os
import time
import uuid

from harness.cluster import Cluster
from harness.common import run, wait_until, write_private


def assert_keys_replicate(a, b):
    a.etcdctl("put", "k", "v")
    wait_until("the key arrives", lambda: b.value("k") == "v")


def test_wrong_secret(enter, tmp_path):
    """A node with another secret is refused, over gRPC and on links."""
    c = Cluster(config={"stop": {"grace_ms": 100}}, in_memory=True)
    a, b = c.nodes
    b.extra["links"] = {"secret_file": write_private(tmp_path / "other", os.urandom(48).hex())}
    enter(c)
    for n in c.nodes:
        for text in "ready:", "secret is wrong", "a caller at 127.0.0.1:":
            n.wait_log(text)
    a.etcdctl("put", "only-at-a", "x")
    time.sleep(2)
    for n in c.nodes:
        assert n.stat("repl_peers_online") == n.stat("link_bundles_up") == 0
    assert b.value("only-at-a") == ""


def test_no_secret(start):
    """Without a secret, the configured addresses are trusted and a warning is logged."""
    a, b = start(Cluster(config={"links": {"secret_file": '""'}}, in_memory=True)).nodes
    assert "links.secret_file" in a.log_text()
    assert_keys_replicate(a, b)


def test_other_cluster():
    """A node of another cluster is refused, and the refusal is logged."""
    c = Cluster(in_memory=True)
    a, b = c.nodes
    a.start()
    c.uuid = str(uuid.uuid4())
    b.start()
    for n in c.nodes:
        n.wait_log("ready:")
    wait_until("the refusal is logged", lambda: "another cluster" in a.log_text() + b.log_text())
    assert a.stat("repl_peers_online") == 0
    # The nodes keep dialing each other, but log the refusal only once.
    time.sleep(3)
    for n in c.nodes:
        assert n.log_text().count("another cluster") <= 1
    assert [n.stop() for n in c.nodes] == [0, 0]


def test_tls(start, ca):
    """Clients and peers share one listener with TLS."""
    c = Cluster(in_memory=True)
    for n in c.nodes:
        n.client = f"https://{n.client}"
    for n in c.nodes:
        n.extra.update(tls=ca.server_options(peer_ca_file=ca.cert), listen_client_urls=n.client,
                       initial_advertise_peer_urls=",".join(m.client for m in c.nodes))
        n.flags = [*n.flags, "--links-tls=false"]
    os.environ["ETCDCTL_CACERT"] = ca.cert
    a, b = start(c).nodes
    assert_keys_replicate(a, b)
    del os.environ["ETCDCTL_CACERT"]
    plain = run("etcdctl", "--endpoints", f"127.0.0.1:{a.port}", "--dial-timeout", "1s", "--command-timeout", "2s", "get", "k",
                status=None)
    assert plain.returncode != 0
