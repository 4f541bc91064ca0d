# SPDX-License-Identifier: Apache-2.0
"""Tests which certificates a node refuses, and that a revocation ends the connections that are already open."""
import contextlib
import http.client
import socket
import ssl

import pytest

from harness import nats_wire
from harness.certificates import Authority, secure_links
from harness.cluster import Cluster
from harness.common import WAIT_S, run, wait_until
from harness.members import RaftCluster

REVOKED = "certificate has been revoked"


def client_context(ca, name, subject=None):
    ca.issue(name, subject=subject)
    return ca.context(name)

# ---- clients ----


@pytest.fixture
def n(enter, ca):
    """A node that demands client certificates."""
    c = nats_wire.make_cluster(options="tls: true", stop="{grace_ms: 100}")
    node, = c.nodes
    node.extra["listen_client_urls"] = f"https://{node.client}"
    node.extra["tls"] = ca.server_options(ca_file=ca.cert, crl_file=ca.publish_revocations(), client_cert_auth=True)
    enter(c)
    node.wait_log("ready:")
    return node


def https(node, context, sock=None):
    """Returns an HTTP connection that never reconnects, or None if the handshake fails."""
    c = http.client.HTTPConnection(node.client)
    c.auto_open = False
    with contextlib.suppress(ssl.SSLError, ConnectionError):
        c.sock = context.wrap_socket(sock or socket.create_connection(("127.0.0.1", node.port), WAIT_S),
                                     server_hostname="localhost")
        return c
    return None


def is_served(c):
    with contextlib.suppress(ssl.SSLError, ConnectionError, http.client.HTTPException):
        if c:
            c.request("GET", "/version")
            return bool(c.getresponse().read())
    return False


def test_revoked_client(n, ca):
    """A revocation closes the certificate's connections, also those whose handshake is late, and no others."""
    good, bad = client_context(ca, "good"), client_context(ca, "bad")
    kept, lost = https(n, good), https(n, bad)
    h2 = client_context(ca, "h2")
    h2.set_alpn_protocols(["h2"])
    stream = https(n, h2).sock
    stream.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))
    assert stream.recv(100)
    late = socket.create_connection(("127.0.0.1", n.port), WAIT_S)
    assert is_served(kept) and is_served(lost)
    ca.revoke("bad")
    n.wait_log(REVOKED)
    assert not is_served(lost) and not is_served(https(n, bad, late)) and not is_served(https(n, bad))

    ca.revoke("h2")
    n.ctl("reload")
    assert n.log_text().count(REVOKED) == 2
    with contextlib.suppress(ssl.SSLError, ConnectionError):
        while stream.recv(1000):
            pass
    assert is_served(kept)


def nats_admits(node, context):
    with contextlib.suppress(nats_wire.Closed, ssl.SSLError, ConnectionError):
        nats_wire.Client(node.nats, tls=context).close()
        return True
    return False


def test_revoked_nats(n, ca):
    """A revocation closes the certificate's NATS connections on every shard, and returns their unacked messages."""
    bad = client_context(ca, "bad")
    kept = nats_wire.connect(n.nats, tls=client_context(ca, "good"))
    lost = [nats_wire.Client(n.nats, tls=bad) for _ in range(3)]
    kept.add_queue("s", ack_wait=3600000 * nats_wire.MS)
    kept.must("s.k", "job")
    assert lost[0].fetch("s")[0].data == b"job"
    ca.revoke("bad")
    for client in lost:
        with contextlib.suppress(ssl.SSLError):
            client.wait_closed()
    n.wait_log(REVOKED)
    assert not nats_admits(n, bad)
    assert kept.fetch("s")[0].data == b"job"


def test_common_names(n, ca):
    """A client certificate may have one common name or none."""
    for subject, served in (("/O=x/CN=ann", True), ("/O=x", True), ("/CN=root/CN=ann", False),
                            ("/CN=root/O=x/CN=ann", False), ("/CN=root+CN=ann", False)):
        context = client_context(ca, "client", subject=subject)
        assert is_served(https(n, context)) == nats_admits(n, context) == served, subject
    n.wait_log("several common names")

# ---- peers ----


def peer_files(ca, node, crl):
    cert, key = ca.issue(f"n{node.index}")
    return {"cert_file": cert, "key_file": key, "peer_cert_file": cert, "peer_key_file": key, "peer_ca_file": ca.cert,
            "crl_file": crl}


def peers(node):
    """Returns the numbers of the node's bundles that are up, and of its peers that are online."""
    return node.stat("link_bundles_up"), node.stat("repl_peers_online")


def revoke_last(c, ca):
    """Revokes the certificate of the last of three nodes, which learns nothing of that and so closes nothing."""
    *others, last = c.nodes
    wait_until("the nodes are connected", lambda: all(peers(n) == (2, 2) for n in c.nodes))
    ca.revoke(f"n{last.index}")
    for n in others:
        n.wait_log("the peer's " + REVOKED)
        n.wait_log("closing the connection from")
    wait_until("the revoked node is alone", lambda: [peers(n) for n in c.nodes] == [(1, 1), (1, 1), (0, 0)])
    wait_until("a new link is refused", lambda: any(
        "revoked" in x["last_refusal"] for n in c.nodes for x in n.ctl_json("links")["links"]))
    assert [peers(n) for n in c.nodes] == [(1, 1), (1, 1), (0, 0)]


def test_revoked_peer(enter, ca, tmp_path):
    """In broadcast mode, a revoked node loses its links and its peers."""
    c = secure_links(Cluster(nodes=3, config={"stop": "{grace_ms: 100}"}, in_memory=True), ca)
    *others, last = c.nodes
    for n in others:
        n.extra["tls"] = {**peer_files(ca, n, ca.publish_revocations()), "ca_file": ca.cert}
    # The list of another CA with the same name, such as the clients' CA, does not concern peers.
    last.extra["tls"] = peer_files(ca, last, Authority(tmp_path / "namesake").publish_revocations())
    revoke_last(enter(c), ca)


def test_revoked_member(enter, ca):
    """In Raft mode, a revoked member loses its links and its part in the log, and the others go on."""
    c = RaftCluster(peer_scheme="https", config={"stop": {"grace_ms": 100}, "election_timeout": 2000})
    own = ca.publish_revocations()
    for n, crl in zip(c.nodes, (own, own, "")):
        n.extra.update(tls=peer_files(ca, n, crl), links={"listen": n.link_port, "secret_file": c.secret, "tls": "on"})
    enter(c).wait_ready()
    revoke_last(c, ca)
    first, second, last = c.nodes
    wait_until("the others commit", lambda: first.put("k", "secret") and second.get("k") == "secret")
    assert last.get("k", serializable=True) is None


@pytest.mark.parametrize("host, names, is_accepted", [
    ("127.0.0.3", "IP:127.0.0.3", True),
    ("127.0.0.3", "IP:127.0.0.2,IP:10.77.0.1", False),
    ("127.0.0.3", "DNS:edge.ringpost.invalid,DNS:127.0.0.3", False),
    ("127.0.0.1", "IP:127.0.0.1", False),
    ("second.example.com", "IP:127.0.0.3", False)], ids=["own", "other_node", "edge", "localhost", "resolved"])
def test_certificate_on_a_port(netns, enter, ca, tmp_path, host, names, is_accepted):
    """No certificate has its port's address. gRPC has a certificate for all hosts, so that only the links can refuse."""
    (tmp_path / "hosts").write_text("127.0.0.3 second.example.com\n")
    run("mount", "--bind", tmp_path / "hosts", "/etc/hosts")
    c = secure_links(Cluster(port="vhost", config={"stop": {"grace_ms": 0}}, in_memory=True), ca)
    ca.issue("node", names="IP:127.0.0.1,IP:127.0.0.2,IP:127.0.0.3,DNS:second.example.com")
    urls = [f"https://{own}:2380" for own in ("127.0.0.2", host)]
    for n, url, own_names in zip(c.nodes, urls, ("IP:127.0.0.2", names)):
        cert, key = ca.issue(f"n{n.index}", names=own_names)
        n.extra.update(listen_client_urls=url, initial_advertise_peer_urls=urls)
        n.extra["tls"].update(peer_cert_file=cert, peer_key_file=key)
    first, second = enter(c).nodes
    if is_accepted:
        first.wait_stat("link_bundles_up", 1)
    else:
        wait_until("the link is refused", lambda: any("the certificate does not name" in n.log_text() for n in c.nodes))
        assert first.stat("link_bundles_up") == 0
    # The node's check of its own certificate agrees with its peer.
    wait_until("doctor agrees", lambda: is_accepted != (
        "peers would refuse" in second.run_ctl("--local", "doctor", status=None).stdout))
