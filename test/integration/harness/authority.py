# SPDX-License-Identifier: Apache-2.0
"""Certificates for the nodes and clients of a test cluster."""
import os
import ssl
import subprocess

from cluster import need


class Authority:
    """A CA in the folder of a cluster, which has issued the certificates "node", "root" and "nobody"."""

    def __init__(self, cluster):
        need("openssl")
        self.dir = cluster.dir
        for name, common_name in (("ca", "ca"), ("node", "first"), ("root", "root"), ("nobody", "nobody")):
            self.certify(name, common_name)

    def path(self, name):
        return os.path.join(self.dir, name)

    def openssl(self, *args):
        subprocess.run(["openssl", *args], cwd=self.dir, check=True, capture_output=True)

    def certify(self, name, common_name):
        signer = ["-CA", "ca.pem", "-CAkey", "ca.key"] if name != "ca" else []
        self.openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
                     "-keyout", name + ".key", "-out", name + ".pem", "-subj", f"/CN={common_name}",
                     "-addext", "subjectAltName=DNS:localhost", *signer)

    def revoke(self, name):
        """Adds a certificate to the revocation list, and returns the path of the list."""
        with open(self.path("ca.cnf"), "w", encoding="ascii") as f, open(self.path("index"), "a", encoding="ascii"):
            f.write("[ca]\ndefault_ca = own\n[own]\ndatabase = index\ndefault_md = sha256\ndefault_crl_days = 30\n")
        for action in (["-revoke", name + ".pem"], ["-gencrl", "-out", "crl.pem"]):
            self.openssl("ca", "-config", "ca.cnf", "-cert", "ca.pem", "-keyfile", "ca.key", *action)
        return self.path("crl.pem")

    def context(self, client=None):
        c = ssl.create_default_context(cafile=self.path("ca.pem"))
        c.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if client:
            c.load_cert_chain(self.path(client + ".pem"), self.path(client + ".key"))
        return c

    def section(self, options):
        """Returns the section `tls` of a node that requires client certificates."""
        return f"{{cert_file: {self.path('node.pem')}, key_file: {self.path('node.key')}, ca_file: {self.path('ca.pem')}, {options}}}"
