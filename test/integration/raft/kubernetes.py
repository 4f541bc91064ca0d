#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Runs kube-apiserver on three members, through the loss of each member in turn and a restart of all members.

Usage: kubernetes.py APP_DIR. Debian has no kube-apiserver. conda-forge's package kubernetes-server has one.
"""
import json
import os
import ssl
import subprocess
import sys
import urllib.error
import urllib.request

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "harness"))
from members import RaftCluster, wait_until
from cluster import need
from ports import free_port

MAPS = "/api/v1/namespaces/default/configmaps"
PORT = free_port()


def call(path, body=None, method=None):
    request = urllib.request.Request(f"https://127.0.0.1:{PORT}{path}", body and json.dumps(body).encode(), {
        "Authorization": "Bearer secret", "Content-Type": "application/json"}, method=method)
    return urllib.request.urlopen(request, timeout=60, context=ssl._create_unverified_context())


def create(name):
    """Creates an object. A repeated attempt may find that an earlier one has succeeded."""
    def attempt():
        try:
            return call(MAPS, {"metadata": {"name": name}})
        except urllib.error.HTTPError as e:
            return e.code == 409
    wait_until(f"{name} is created", 120, attempt)


def start_server(c):
    key, tokens = os.path.join(c.dir, "key.pem"), os.path.join(c.dir, "tokens")
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
    with open(tokens, "w", encoding="utf-8") as f:
        f.write("secret,admin,1,system:masters\n")
    with open(os.path.join(c.dir, "apiserver.log"), "ab") as log:
        return subprocess.Popen([
            "kube-apiserver", "--etcd-servers", ",".join(f"http://{n.client}" for n in c.nodes),
            "--cert-dir", c.dir, f"--secure-port={PORT}", "--bind-address=127.0.0.1", "--advertise-address=192.0.2.1",
            "--token-auth-file", tokens, "--service-account-key-file", key, "--service-account-signing-key-file", key,
            "--service-account-issuer=https://test", "--service-cluster-ip-range=10.0.0.0/24"], stdout=log, stderr=log)


need("kube-apiserver", "openssl")
with RaftCluster(sys.argv[1], config={"election_timeout": 1000}) as cluster:
    cluster.wait_ready()
    server = start_server(cluster)
    try:
        wait_until("kube-apiserver is ready", 300, lambda: call("/readyz"))
        create("first")
        listed = json.load(call(MAPS))
        watch = call(f"{MAPS}?watch=1&resourceVersion={listed['metadata']['resourceVersion']}")
        for n in [cluster.leader(), *cluster.followers()]:
            n.kill()
            create(f"lost-{n.name}")
            assert json.loads(watch.readline())["object"]["metadata"]["name"] == f"lost-{n.name}"
            n.start()
            cluster.wait_ready()
        stale = listed["items"][0]
        call(f"{MAPS}/first", {**stale, "data": {"a": "1"}}, "PUT")
        try:
            call(f"{MAPS}/first", {**stale, "data": {"a": "2"}}, "PUT")
            raise AssertionError("an update of a stale version has succeeded")
        except urllib.error.HTTPError as e:
            assert e.code == 409
        for n in cluster.nodes:
            n.kill()
        for n in cluster.nodes:
            n.start()
        create("third")
        names = [m["metadata"]["name"] for m in json.load(call(MAPS))["items"]]
        assert names == ["first", "lost-n0", "lost-n1", "lost-n2", "third"] and server.poll() is None
        cluster.check_equal()
    finally:
        server.kill()
        server.wait()
