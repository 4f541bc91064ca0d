#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests which certificates a node refuses, and that a revocation ends the connections that are already open.

usage: certificates.py BINARIES SCENARIO

SCENARIO is the name of a function in this file.
"""
import contextlib
import http.client
import json
import os
import pathlib
import socket
import ssl
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import Cluster, need, wait_until
from ports import free_port

import nats_wire
from members import RaftCluster

BINARIES, SCENARIO = sys.argv[1:3]
DEADLINE_S = 60
NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")
REVOKED = "certificate has been revoked"


class Authority:
    """A CA in its own folder. Its revocation list is `crl`, which each revocation replaces."""

    def __init__(self, folder):
        self.dir = pathlib.Path(folder)
        self.dir.mkdir()
        self.pem, self.crl = f"{folder}/ca.pem", f"{folder}/crl.pem"
        (self.dir / "index").touch()
        (self.dir / "conf").write_text("[ca]\ndefault_ca=d\n[d]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=1\n"
                                       "certificate=ca.pem\nprivate_key=ca.key\n")
        self.openssl("req", "-x509", *NEW_KEY, "-keyout", "ca.key", "-out", "ca.pem", "-subj", "/CN=ca")
        self.publish()

    def openssl(self, *args):
        subprocess.run(["openssl", *args], cwd=self.dir, check=True, capture_output=True)

    def issue(self, name, subject=None):
        """Returns the paths of a new certificate and its key."""
        self.openssl("req", "-x509", *NEW_KEY, "-keyout", f"{name}.key", "-out", f"{name}.pem", "-CA", "ca.pem",
                     "-CAkey", "ca.key", "-subj", subject or f"/CN={name}", "-addext", "basicConstraints=CA:FALSE",
                     "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1")
        return f"{self.dir}/{name}.pem", f"{self.dir}/{name}.key"

    def publish(self):
        self.openssl("ca", "-config", "conf", "-gencrl", "-out", "crl.new")
        os.rename(self.dir / "crl.new", self.crl)

    def revoke(self, name):
        self.openssl("ca", "-config", "conf", "-revoke", f"{name}.pem")
        self.publish()

    def client(self, name, subject=None):
        context = ssl.create_default_context(cafile=self.pem)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(*self.issue(name, subject))
        return context


def wait_log(node, text):
    wait_until(f"{text!r} in the log of node {node.index}", DEADLINE_S, lambda: text in node.log_text())

# ---- clients ----


@contextlib.contextmanager
def tls_node():
    """Yields a node that demands client certificates, and its CA."""
    c = nats_wire.make_cluster(BINARIES, options="tls: true", stop="{grace_ms: 100}")
    n, ca = c.nodes[0], Authority(f"{c.dir}/ca")
    cert, key = ca.issue("node")
    n.extra["listen_client_urls"] = f"https://{n.client}"
    n.extra["tls"] = json.dumps({"cert_file": cert, "key_file": key, "ca_file": ca.pem, "crl_file": ca.crl,
                                 "client_cert_auth": True})
    with c:
        wait_log(n, "ready:")
        yield n, ca


def https(node, context, sock=None):
    """Returns an HTTP connection that never reconnects, or None if the handshake fails."""
    c = http.client.HTTPConnection(node.client)
    c.auto_open = False
    with contextlib.suppress(ssl.SSLError, ConnectionError):
        c.sock = context.wrap_socket(sock or socket.create_connection(("127.0.0.1", node.port), DEADLINE_S),
                                     server_hostname="localhost")
        return c
    return None


def is_served(c):
    with contextlib.suppress(ssl.SSLError, ConnectionError, http.client.HTTPException):
        if c:
            c.request("GET", "/version")
            return bool(c.getresponse().read())
    return False


def revoked_client():
    """A revocation closes the certificate's connections, also those whose handshake is late, and no others."""
    with tls_node() as (n, ca):
        good, bad = ca.client("good"), ca.client("bad")
        kept, lost = https(n, good), https(n, bad)
        h2 = ca.client("h2")
        h2.set_alpn_protocols(["h2"])
        stream = https(n, h2).sock
        stream.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))
        assert stream.recv(100)
        late = socket.create_connection(("127.0.0.1", n.port), DEADLINE_S)
        assert is_served(kept) and is_served(lost)
        ca.revoke("bad")
        wait_log(n, REVOKED)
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


def revoked_nats():
    """A revocation closes the certificate's NATS connections on every shard, and returns their unacked messages."""
    with tls_node() as (n, ca):
        bad = ca.client("bad")
        kept = nats_wire.connect(n.nats, tls=ca.client("good"))
        lost = [nats_wire.Client(n.nats, tls=bad) for _ in range(3)]
        kept.add_queue("s", ack_wait=3600000 * nats_wire.MS)
        kept.must("s.k", "job")
        assert lost[0].fetch("s")[0].data == b"job"
        ca.revoke("bad")
        for client in lost:
            with contextlib.suppress(ssl.SSLError):
                client.wait_closed()
        wait_log(n, REVOKED)
        assert not nats_admits(n, bad)
        assert kept.fetch("s")[0].data == b"job"


def common_names():
    """A client certificate may have one common name or none."""
    with tls_node() as (n, ca):
        for subject, served in (("/O=x/CN=ann", True), ("/O=x", True), ("/CN=root/CN=ann", False),
                                ("/CN=root/O=x/CN=ann", False), ("/CN=root+CN=ann", False)):
            context = ca.client("client", subject)
            assert is_served(https(n, context)) == nats_admits(n, context) == served, subject
        wait_log(n, "several common names")

# ---- peers ----


def peer_files(ca, node, crl):
    cert, key = ca.issue(f"n{node.index}")
    return {"cert_file": cert, "key_file": key, "peer_cert_file": cert, "peer_key_file": key, "peer_ca_file": ca.pem,
            "crl_file": crl}


def peers(node):
    """Returns the numbers of the node's bundles that are up, and of its peers that are online."""
    return (node.stats("ringpost_link_bundles_up")["link_bundles_up"],
            node.stats("ringpost_repl_peers_online")["repl_peers_online"])


def revoke_last(c, ca):
    """Revokes the certificate of the last of three nodes, which learns nothing of that and so closes nothing."""
    *others, last = c.nodes
    wait_until("the nodes are connected", DEADLINE_S, lambda: all(peers(n) == (2, 2) for n in c.nodes))
    ca.revoke(f"n{last.index}")
    for n in others:
        wait_log(n, "the peer's " + REVOKED)
        wait_log(n, "closing the connection from")
    wait_until("the revoked node is alone", DEADLINE_S, lambda: [peers(n) for n in c.nodes] == [(1, 1), (1, 1), (0, 0)])
    wait_until("a new link is refused", DEADLINE_S, lambda: any(
        "revoked" in x["last_refusal"] for n in c.nodes for x in json.loads(n.ctl("links", "-j"))["links"]))
    assert [peers(n) for n in c.nodes] == [(1, 1), (1, 1), (0, 0)]


def revoked_peer():
    """In broadcast mode, a revoked node loses its links and its peers."""
    c = Cluster(BINARIES, nodes=3, config={"stop": "{grace_ms: 100}", "links": {"tls": "on"}})
    # The list of another CA with the same name, such as the clients' CA, does not concern peers.
    ca, namesake = Authority(f"{c.dir}/ca"), Authority(f"{c.dir}/namesake")
    urls = [f"https://127.0.0.1:{free_port()}" for _ in c.nodes]
    for n, url, crl in zip(c.nodes, urls, (ca.crl, ca.crl, namesake.crl)):
        n.extra.update(listen_client_urls=f"http://{n.client},{url}", initial_advertise_peer_urls=",".join(urls),
                       tls=json.dumps({**peer_files(ca, n, crl), **({"ca_file": ca.pem} if crl == ca.crl else {})}))
    with c:
        revoke_last(c, ca)


def revoked_member():
    """In Raft mode, a revoked member loses its links and its part in the log, and the others go on."""
    c = RaftCluster(BINARIES, peer_scheme="https", config={"stop": {"grace_ms": 100}, "election_timeout": 2000})
    ca = Authority(f"{c.dir}/ca")
    for n, crl in zip(c.nodes, (ca.crl, ca.crl, "")):
        n.extra.update(tls=peer_files(ca, n, crl), links={"listen": n.link_port, "secret_file": c.secret, "tls": "on"})
    with c:
        c.wait_ready()
        revoke_last(c, ca)
        first, second, last = c.nodes
        wait_until("the others commit", DEADLINE_S, lambda: first.put("k", "secret") and second.get("k") == "secret")
        assert last.get("k", serializable=True) is None


if __name__ == "__main__":
    need("openssl")
    globals()[SCENARIO]()
    print(f"{SCENARIO}: passed", flush=True)
