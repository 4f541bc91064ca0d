# SPDX-License-Identifier: Apache-2.0
"""A cluster as an operator would deploy it: TLS for clients, peers and links, and required authentication.

Entering the cluster sets etcdctl's environment variables for the CA and for root, which ringpostctl also reads.
"""
import contextlib
import http.client
import json
import os

from harness import build
from harness.certificates import Authority
from harness.cluster import Cluster
from harness.common import WAIT_S, run, write_private
from harness.members import RaftCluster

PASSWORD = "s3cr3t-pw"


class SecureCluster(Cluster):
    """A single node has a data directory, and several nodes run in broadcast mode."""

    def __init__(self, nodes=3, config=None):
        super().__init__(nodes=nodes, config={"stop": {"grace_ms": 100}, "health": {"grace_ms": 0}, **(config or {})})
        self.in_memory = nodes > 1 and not isinstance(self, RaftCluster)
        self.authority = Authority(self.dir)
        self.ca, self.token = self.authority.cert, None
        password = write_private(f"{self.dir}/root-password", PASSWORD)
        for n in self.nodes:
            n.address, n.client = n.client, f"https://{n.client}"
        for n in self.nodes:
            n.extra.update({
                "listen_client_urls": n.client,
                "links": {**n.extra.get("links", {}), "tls": "on"},
                "tls": {"cert_file": f"{n.dir}/server.pem", "key_file": f"{self.dir}/node.key", "peer_ca_file": self.ca,
                        "peer_cert_file": f"{n.dir}/peer.pem", "peer_key_file": f"{self.dir}/node.key"},
                "auth": {"required": True, "root_password_file": password, "bcrypt_cost": 4}})
            self.secure_node(n)

    def secure_node(self, node):
        """Issues a node's certificates, and gives the node its https peer URLs."""
        self.issue(node, "server.pem")
        self.issue(node, "peer.pem")
        if self.in_memory:
            node.extra["initial_advertise_peer_urls"] = ",".join(n.client for n in self.nodes)

    def issue(self, node, name, address="127.0.0.1", days=400):
        """Replaces one of a node's certificates. `address` may be several addresses, separated by commas."""
        self.authority.sign("node", f"{node.dir}/{name}", f"IP:{address.replace(',', ',IP:')}", days)

    def __enter__(self):
        os.environ.update(ETCDCTL_CACERT=self.ca, ETCDCTL_USER=f"root:{PASSWORD}")
        return super().__enter__()

    def ctl_command(self, *words):
        return [build.program("ringpostctl"), *words]

    def run(self, *words, status=0, data="", **variables):
        """Runs ringpostctl through the first node's client URL. A variable whose value is None is unset."""
        env = {k: v for k, v in {**os.environ, "ETCDCTL_ENDPOINTS": self.nodes[0].client, **variables}.items() if v}
        return run(*self.ctl_command(*words), env=env, input=data, status=status)

    def http(self, method, path, body=None, headers=None):
        """Makes a request to the first node, and returns the response with its `body`."""
        connection = http.client.HTTPSConnection(self.nodes[0].address, context=self.authority.context(), timeout=WAIT_S)
        with contextlib.closing(connection) as c:
            c.request(method, path, None if body is None else json.dumps(body), headers or {})
            response = c.getresponse()
            response.body = response.read()
            return response

    def log_in(self, name="root"):
        return json.loads(self.http("POST", "/v3/auth/authenticate", {"name": name, "password": PASSWORD}).body)["token"]

    def page(self, method, node=None, **request):
        """Fetches data as the status page does: as root, through the first node. An error has a `message`."""
        self.token = self.token or self.log_in()
        headers = {"Authorization": self.token, **({"Grpc-Metadata-Ringpost-Node": node.hex_id} if node else {})}
        return json.loads(self.http("POST", f"/ui/api/{method}", request, headers).body)

    def add_tenant(self, name, prefix):
        """Adds a user who may read and write the keys with a prefix."""
        for words in (("user", "add", f"{name}:{PASSWORD}"), ("role", "add", name), ("user", "grant-role", name, name),
                      ("role", "grant-permission", name, "--prefix", "readwrite", prefix)):
            self.nodes[0].etcdctl(*words)
