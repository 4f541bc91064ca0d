# SPDX-License-Identifier: Apache-2.0
"""A cluster as an operator would deploy it: TLS for clients, peers and links, and required authentication.

Entering the cluster sets etcdctl's environment variables for the CA and for root, which ringpostctl also reads.
"""
import base64
import contextlib
import http.client
import json
import os
import pathlib
import ssl
import subprocess
import uuid

from cluster import Cluster, need

PASSWORD = "s3cr3t-pw"
DEADLINE_S = 60


def node_id(node):
    """Returns a node's id in hexadecimal."""
    bits = uuid.UUID(node.uuid).int
    return f"{bits >> 64 ^ bits & (1 << 64) - 1:x}"


def b64(text):
    return base64.b64encode(text.encode() if isinstance(text, str) else text).decode()


class SecureCluster(Cluster):
    def __init__(self, binary_dir, nodes=3, config=None):
        need("etcdctl", "openssl")
        super().__init__(binary_dir, nodes=nodes, config={"stop": {"grace_ms": 100}, "health": {"grace_ms": 0},
                                                          **(config or {})})
        self.ca, self.token = f"{self.dir}/ca.pem", None
        key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")
        self.openssl("req", "-x509", *key, "-keyout", "ca.key", "-out", "ca.pem", "-days", "400", "-subj", "/CN=test-ca")
        self.openssl("req", *key, "-keyout", "node.key", "-out", "node.csr", "-subj", "/CN=node")
        password = pathlib.Path(self.dir, "root-password")
        password.touch(0o600)
        password.write_text(PASSWORD, encoding="ascii")
        for n in self.nodes:
            n.address, n.client = n.client, f"https://{n.client}"
        for n in self.nodes:
            n.extra.update({
                "listen_client_urls": n.client,
                "links": {**n.extra.get("links", {}), "tls": "on"},
                "tls": {"cert_file": f"{n.dir}/server.pem", "key_file": f"{self.dir}/node.key", "peer_ca_file": self.ca,
                        "peer_cert_file": f"{n.dir}/peer.pem", "peer_key_file": f"{self.dir}/node.key"},
                "auth": {"required": True, "root_password_file": str(password), "bcrypt_cost": 4}})
            self.secure_node(n)

    def secure_node(self, node):
        """Issues a node's certificates, and gives the node its https peer URLs."""
        self.issue(node, "server.pem")
        self.issue(node, "peer.pem")
        node.extra["initial_advertise_peer_urls"] = ",".join(n.client for n in self.nodes)

    def openssl(self, *args):
        subprocess.run(["openssl", *args], check=True, cwd=self.dir, capture_output=True)

    def issue(self, node, name, address="127.0.0.1", days=400):
        """Replaces one of a node's certificates. `address` may be several addresses, separated by commas."""
        pathlib.Path(self.dir, "ext").write_text(f"subjectAltName=IP:{address.replace(',', ',IP:')}\n", encoding="ascii")
        self.openssl("x509", "-req", "-in", "node.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial",
                     "-out", "new.pem", "-days", str(days), "-extfile", "ext")
        os.replace(f"{self.dir}/new.pem", f"{node.dir}/{name}")

    def __enter__(self):
        os.environ.update(ETCDCTL_CACERT=self.ca, ETCDCTL_USER=f"root:{PASSWORD}")
        return super().__enter__()

    def ctl_command(self, *words):
        return [os.path.join(self.bin, "ringpostctl", "ringpostctl"), *words]

    def run(self, *words, status=0, data="", **variables):
        """Runs ringpostctl through the first node's client URL. A variable whose value is None is unset."""
        env = {k: v for k, v in {**os.environ, "ETCDCTL_ENDPOINTS": self.nodes[0].client, **variables}.items() if v}
        r = subprocess.run(self.ctl_command(*words), env=env, input=data, capture_output=True, text=True,
                           timeout=DEADLINE_S, check=False)
        assert status in (None, r.returncode), r
        return r

    def http(self, method, path, body=None, headers=None):
        """Makes a request to the first node, and returns the response with its `body`."""
        context = ssl.create_default_context(cafile=self.ca)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        with contextlib.closing(http.client.HTTPSConnection(self.nodes[0].address, context=context,
                                                            timeout=DEADLINE_S)) as c:
            c.request(method, path, None if body is None else json.dumps(body), headers or {})
            response = c.getresponse()
            response.body = response.read()
            return response

    def log_in(self, name="root"):
        return json.loads(self.http("POST", "/v3/auth/authenticate", {"name": name, "password": PASSWORD}).body)["token"]

    def page(self, method, node=None, **request):
        """Fetches data as the status page does: as root, through the first node. An error has a `message`."""
        self.token = self.token or self.log_in()
        headers = {"Authorization": self.token, **({"Grpc-Metadata-Ringpost-Node": node_id(node)} if node else {})}
        return json.loads(self.http("POST", f"/ui/api/{method}", request, headers).body)

    def add_tenant(self, name, prefix):
        """Adds a user who may read and write the keys with a prefix."""
        for words in (("user", "add", f"{name}:{PASSWORD}"), ("role", "add", name), ("user", "grant-role", name, name),
                      ("role", "grant-permission", name, "--prefix", "readwrite", prefix)):
            self.nodes[0].etcdctl(*words)
