# SPDX-License-Identifier: Apache-2.0
"""A certificate authority, and the TLS options of a test cluster."""
import os
import pathlib
import ssl

from harness.common import need, run
from harness.ports import free_port

EC = ("ec", "-pkeyopt", "ec_paramgen_curve:prime256v1")
# The addresses that the nodes of a Cluster can have.
NODE_NAMES = "IP:127.0.0.1,DNS:localhost,IP:10.77.0.1,IP:10.77.0.2,IP:fd77::1,IP:fd77::2"


class Authority:
    """A CA whose files are in a folder. `ca.pem` is its certificate, and `node.pem` and `node.key` suit any node."""

    def __init__(self, folder, common_name="test-ca"):
        need("openssl")
        self.dir = pathlib.Path(folder)
        self.dir.mkdir(parents=True, exist_ok=True)
        self.cert = self.path("ca.pem")
        self.openssl("req", "-x509", "-newkey", *EC, "-nodes", "-keyout", "ca.key", "-out", "ca.pem", "-days", 400,
                     "-subj", f"/CN={common_name}")
        self.issue("node")

    def path(self, name):
        return str(self.dir / name)

    def openssl(self, *args):
        return run("openssl", *args, cwd=self.dir).stdout

    def issue(self, name, common_name=None, names=NODE_NAMES, days=400, key=EC, subject=None):
        """Writes NAME.key and NAME.pem, and returns the paths of the certificate and the key."""
        self.openssl("req", "-newkey", *key, "-nodes", "-keyout", f"{name}.key", "-out", f"{name}.csr",
                     "-subj", subject or f"/CN={common_name or name}")
        self.sign(name, self.path(f"{name}.pem"), names, days)
        return self.path(f"{name}.pem"), self.path(f"{name}.key")

    def sign(self, name, path, names=NODE_NAMES, days=400):
        """Atomically replaces the file `path` with a new certificate for the key that issue(name) has made."""
        (self.dir / "extensions").write_text(f"subjectAltName={names}\n" if names else "basicConstraints=CA:FALSE\n")
        self.openssl("x509", "-req", "-in", f"{name}.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial",
                     "-out", f"{path}.new", "-days", days, "-extfile", "extensions")
        os.replace(f"{path}.new", path)

    def _ca(self, *args):
        (self.dir / "index").touch()
        (self.dir / "ca.cnf").write_text(
            "[ca]\ndefault_ca = own\n[own]\ndatabase = index\ndefault_md = sha256\ndefault_crl_days = 30\n")
        self.openssl("ca", "-config", "ca.cnf", "-cert", "ca.pem", "-keyfile", "ca.key", *args)

    def publish_revocations(self):
        """Atomically replaces the revocation list, which may be empty, and returns its path."""
        self._ca("-gencrl", "-out", "crl.new")
        os.replace(self.path("crl.new"), self.path("crl.pem"))
        return self.path("crl.pem")

    def revoke(self, name):
        """Adds a certificate to the revocation list, and returns the path of the list."""
        self._ca("-revoke", f"{name}.pem")
        return self.publish_revocations()

    def context(self, client=None):
        """Returns the SSLContext of a client that trusts this CA, and presents the certificate named `client`."""
        context = ssl.create_default_context(cafile=self.cert)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if client:
            context.load_cert_chain(self.path(f"{client}.pem"), self.path(f"{client}.key"))
        return context

    def server_options(self, **options):
        """Returns the section `tls` of a node. With ca_file=self.cert, the node requires client certificates."""
        return {"cert_file": self.path("node.pem"), "key_file": self.path("node.key"), **options}

    def peer_options(self, issuer=None):
        """Returns the section `tls` of a node that trusts this CA, and presents a certificate of `issuer` to peers."""
        issuer = issuer or self
        return self.server_options(peer_ca_file=self.cert, peer_cert_file=issuer.path("node.pem"),
                                   peer_key_file=issuer.path("node.key"))


def secure_links(cluster, ca):
    """Turns on links.tls in a cluster that has not started. Peers get a listener of their own, with TLS."""
    urls = [f"https://127.0.0.1:{free_port()}" for _ in cluster.nodes]
    for n, url in zip(cluster.nodes, urls):
        n.peer_url = url
        n.extra["listen_client_urls"] = f"http://{n.client},{url}"
        n.extra["initial_advertise_peer_urls"] = ",".join(urls)
        n.extra["tls"] = ca.peer_options()
        n.extra["links"] = {**n.extra.get("links", {}), "tls": "on"}
    return cluster
