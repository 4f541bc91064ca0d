# SPDX-License-Identifier: Apache-2.0
"""A HostCluster with TLS for clients, peers and links, and with required authentication.

Every client presents root's certificate, and is root unless it logs in as another user. Entering the cluster sets
etcdctl's environment variables for that certificate.
"""
import contextlib
import http.client
import json
import os
from pathlib import Path

import grpc

from harness.certificates import Authority
from harness.common import WAIT_S, write_private
from harness.members import Member
from harness.namespaces import PEER_PORT, HostCluster
from harness.secure_cluster import PASSWORD

# A browser has no client certificate, so it logs in at this URL on the node's own host.
LOCAL_URL = "http://127.0.0.1:2378"


class SecureMember(Member):
    def post(self, path, body):
        """Calls the JSON gateway as root. Returns the response, or the error of the call or of the login."""
        connection = http.client.HTTPSConnection(self.client, context=self.cluster.context, timeout=WAIT_S)
        with contextlib.closing(connection):
            connection.request("POST", "/v3/auth/authenticate", json.dumps({"name": "root", "password": PASSWORD}))
            login = json.load(connection.getresponse())
            if "token" not in login:
                return login
            connection.request("POST", f"/v3/{path}", json.dumps(body), {"Authorization": login["token"]})
            return json.load(connection.getresponse())


class SecureHostCluster(HostCluster):
    """Each node serves NATS at `nats` on the kernel and at `port_nats` on its port, and libringpost at `socket`."""

    member_class = SecureMember

    def __init__(self, nodes=3, config=None):
        super().__init__(nodes, config)
        authority = Authority(self.dir)
        self.ca = authority.cert
        self.cert, self.key = authority.issue("root", names=None)
        self.context = authority.context("root")
        password_file = write_private(f"{self.dir}/root-password", PASSWORD)
        for n in self.nodes:
            cert, key = authority.issue(n.name, names=f"IP:{n.host},IP:{n.port_address}")
            n.peer_url = f"https://{n.host}:{PEER_PORT}"
            n.nats, n.port_nats, n.socket = f"{n.host}:4222", f"{n.port_address}:4222", f"{n.dir}/client.sock"
            n.grpc_credentials = grpc.ssl_channel_credentials(*(Path(p).read_bytes() for p in (self.ca, self.key, self.cert)))
            n.extra.update(
                listen_client_urls=f"https://{n.client},{LOCAL_URL}", advertise_client_urls=f"https://{n.client}",
                nats={"listen": [n.nats, n.port_nats]}, shm={"socket": n.socket},
                links={"listen": n.link_port, "secret_file": self.secret, "tls": True},
                tls={"cert_file": cert, "key_file": key, "ca_file": self.ca, "client_cert_auth": True,
                     "peer_cert_file": cert, "peer_key_file": key, "peer_ca_file": self.ca},
                auth={"required": True, "root_password_file": password_file, "bcrypt_cost": 4, **n.extra.get("auth", {})})

    def __enter__(self):
        os.environ.update(ETCDCTL_CACERT=self.ca, ETCDCTL_CERT=self.cert, ETCDCTL_KEY=self.key)
        return super().__enter__()
