# SPDX-License-Identifier: Apache-2.0
"""Runs kube-apiserver on three members. Debian has no kube-apiserver. conda-forge's package kubernetes-server has one."""
import json
import ssl
import subprocess
import urllib.error
import urllib.request

import pytest

from harness.common import WAIT_S, need, run, wait_until
from harness.members import SmallCluster
from harness.ports import free_port

MAPS = "/api/v1/namespaces/default/configmaps"


class ApiServer:
    def __init__(self, c, folder):
        self.port, key, tokens = free_port(), folder / "key.pem", folder / "tokens"
        run("openssl", "genrsa", "-out", key, 2048)
        tokens.write_text("secret,admin,1,system:masters\n")
        with open(folder / "apiserver.log", "wb") as log:
            self.process = subprocess.Popen([
                "kube-apiserver", "--etcd-servers", ",".join(f"http://{n.client}" for n in c.nodes), "--cert-dir", folder,
                f"--secure-port={self.port}", "--bind-address=127.0.0.1", "--advertise-address=192.0.2.1",
                "--token-auth-file", tokens, "--service-account-key-file", key, "--service-account-signing-key-file", key,
                "--service-account-issuer=https://test", "--service-cluster-ip-range=10.0.0.0/24"], stdout=log, stderr=log)
        wait_until("kube-apiserver is ready", lambda: self.call("/readyz"), 300, pause_max_s=1)

    def call(self, path, body=None, method=None):
        request = urllib.request.Request(f"https://127.0.0.1:{self.port}{path}", body and json.dumps(body).encode(), {
            "Authorization": "Bearer secret", "Content-Type": "application/json"}, method=method)
        return urllib.request.urlopen(request, timeout=WAIT_S, context=ssl._create_unverified_context())

    def create(self, name):
        """Creates an object. A repeated attempt may find that an earlier one has succeeded."""
        def attempt():
            try:
                return self.call(MAPS, {"metadata": {"name": name}})
            except urllib.error.HTTPError as e:
                return e.code == 409
        wait_until(f"{name} is created", attempt, 120)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_kubernetes(start, tmp_path):
    """The server works through the loss of each member in turn and a restart of all members."""
    need("kube-apiserver", "openssl")
    c = start(SmallCluster(election_timeout=1000))
    server = ApiServer(c, tmp_path)
    server.create("first")
    listed = json.load(server.call(MAPS))
    watch = server.call(f"{MAPS}?watch=1&resourceVersion={listed['metadata']['resourceVersion']}")
    for n in [c.leader(), *c.followers()]:
        with c.crashed(n):
            server.create(f"lost-{n.name}")
            assert json.loads(watch.readline())["object"]["metadata"]["name"] == f"lost-{n.name}"
    stale = listed["items"][0]
    server.call(f"{MAPS}/first", {**stale, "data": {"a": "1"}}, "PUT")
    with pytest.raises(urllib.error.HTTPError, match="409"):
        server.call(f"{MAPS}/first", {**stale, "data": {"a": "2"}}, "PUT")
    c.restart()
    server.create("third")
    names = [m["metadata"]["name"] for m in json.load(server.call(MAPS))["items"]]
    assert names == ["first", "lost-n0", "lost-n1", "lost-n2", "third"] and server.process.poll() is None
    c.check_equal()
    server.process.kill()
