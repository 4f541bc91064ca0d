# SPDX-License-Identifier: Apache-2.0
"""Certificates and options for TLS between the nodes of a test cluster."""
import os
import subprocess

from ports import free_port


def make_certificates(d):
    """Writes a CA, and one certificate that names every address that a test's nodes can have."""
    def run(*args):
        subprocess.run(["openssl", *args], check=True, cwd=d, capture_output=True)

    run("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
        "-keyout", "ca.key", "-out", "ca.pem", "-days", "2", "-subj", "/CN=test-ca")
    run("req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout",
        "node.key", "-out", "node.csr", "-subj", "/CN=node")
    with open(os.path.join(d, "ext"), "w", encoding="ascii") as f:
        f.write("subjectAltName=IP:127.0.0.1,DNS:localhost,IP:10.77.0.1,IP:10.77.0.2,IP:fd77::1,IP:fd77::2\n")
    run("x509", "-req", "-in", "node.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial",
        "-out", "node.pem", "-days", "2", "-extfile", "ext")


def secure_links(cluster, path):
    """Turns links.tls on with the certificates in `path`. Peers get a listener of their own, with TLS."""
    urls = [f"https://127.0.0.1:{free_port()}" for _ in cluster.nodes]
    for n, url in zip(cluster.nodes, urls):
        n.peer_url = url
        n.extra["listen_client_urls"] = f"http://{n.client},{url}"
        n.extra["initial_advertise_peer_urls"] = ",".join(urls)
        n.extra["tls"] = peer_tls(path, path)
        n.extra["links"] = {**n.extra.get("links", {}), "tls": "on"}


def peer_tls(path, link_path):
    """Returns the `tls` section for a node that presents the certificate in `link_path` on its links."""
    return (f"{{cert_file: {path}/node.pem, key_file: {path}/node.key, peer_ca_file: {path}/ca.pem, "
            f"peer_cert_file: {link_path}/node.pem, peer_key_file: {link_path}/node.key}}")
