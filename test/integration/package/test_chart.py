# SPDX-License-Identifier: Apache-2.0
"""Tests the Helm chart: checks its manifests, and runs its pods in namespaces."""
import json
import os
import pathlib
import re
import signal
import socket
import ssl
import subprocess
import urllib.error
import urllib.request

import pytest
import yaml

from harness import build
from harness.common import WAIT_S, need, need_library, run, wait_until
from harness.namespaces import enter_new_network
from harness.nats_wire import hello
from integration.package import roots
from integration.package.pods import Kube, find

CHART = build.ROOT / "tools/packaging/helm/ringpost"
NAME, NAMESPACE, PASSWORD = "ringpost", "queues", "root-password"
PEERS = f"{NAME}-peers.{NAMESPACE}.svc.cluster.local"
LOGIN = f"--user=root:{PASSWORD}"

REQUIRED = {"image": {"repository": "ringpost"}, "secrets": {"cluster": "cluster"}, "allowUnauthenticated": True}
SECURE = {"secrets": {"cluster": "cluster", "rootPassword": "root", "clientTLS": "tls", "peerTLS": "tls"},
          "allowUnauthenticated": False, "requireClientCertificates": True, "config": {"auth": {"bcrypt_cost": 4}}}
DEVICE = {"dpdk": {"resourceName": "example.com/nic", "addresses": [f"10.96.0.{i}/24" for i in (1, 2, 3)],
                   "port": {"mtu": 1400}}}
SCHEDULING = {"image": {"repository": "ringpost", "tag": "1", "pullSecrets": ["pull"]}, "podLabels": {"a": "b"},
              "podAnnotations": {"c": "d"}, "nodeSelector": {"e": "f"}, "tolerations": [{"operator": "Exists"}],
              "priorityClassName": "high", "storage": {"className": "fast"}, "listenAddress": "[::]",
              "service": {"type": "NodePort", "annotations": {"g": "h"}}, "affinity": {"nodeAffinity": {}},
              "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}]}


def helm(*words, values, check=True):
    need("helm")
    result = run("helm", *words, "--namespace", NAMESPACE, "--values", "-", input=json.dumps({**REQUIRED, **values}),
                 status=0 if check else 1)
    return result.stdout if check else result.stderr


def render(values):
    return [m for m in yaml.safe_load_all(helm("template", NAME, CHART, values=values)) if m]


@pytest.fixture
def install(ca, tmp_path):
    """install(values) returns the chart's pods, with the Secrets of the guide, in a new network."""
    need_library("raft")
    # The certificate names the pods by a wildcard, and has no IP address.
    files = (*ca.issue("pods", names=f"DNS:*.{PEERS}"), ca.cert)
    tls = {name: pathlib.Path(path).read_text() for name, path in zip(("tls.crt", "tls.key", "ca.crt"), files)}
    secrets = {"cluster": {"secret": os.urandom(32).hex()}, "root": {"password": PASSWORD}, "tls": tls}

    def install_chart(values, image=None):
        enter_new_network()
        return Kube(tmp_path, render(values), secrets, image)
    return install_chart


@pytest.fixture
def image(request, enter):
    """None for the programs of the build, or the root file system of the container image."""
    return request.param and enter(roots.release("trixie")).container("ringpost").files


def with_image(*marks):
    """Runs a test with the programs of the build, and in the long tier also with the container image."""
    image_marks = [pytest.mark.long, pytest.mark.downloads, pytest.mark.timeout(7200), pytest.mark.xdist_group("trixie")]
    return pytest.mark.parametrize("image", [pytest.param(None, marks=marks, id="build"),
                                             pytest.param(True, marks=image_marks, id="image")], indirect=True)


def ctl(pod, *words):
    return json.loads(pod.run("ringpostctl", *words, "-j"))


def wait_joined(kube):
    """Waits until every pod is ready and has a link to every other pod, so that no message uses the gRPC fallback."""
    for pod in kube.pods:
        pod.wait("readiness")
    for pod in kube.pods:
        wait_until(f"the links of {pod.name} are up", lambda: [
            link["state"] for link in ctl(pod, "--local", "links")["links"]].count("up") == len(kube.pods) - 1)


def first_start(kube):
    """Starts the pods before DNS has their names."""
    for pod in kube.pods:
        pod.create(10 + pod.ordinal)
    for pod in kube.pods:
        pod.wait("startup")
        wait_until(f"{pod.name} has looked for its peers twice",
                   lambda: all(kube.dns.queries[pod.address, p.host] >= 2 for p in kube.pods if p is not pod))
        pod.wait("liveness")
        assert not pod.probe("readiness")[0]
    kube.publish()
    wait_joined(kube)


def queue_states(pod):
    return {q["name"]: q["state"] for q in ctl(pod, "copies")["queues"]}


def wait_in_sync(pod):
    wait_until("all copies are in sync", lambda: queue_states(pod) == {"replicated": "ok", "disk": "ok"})


def fill_queues(pod, *login):
    """Creates a queue of each durability, with one message."""
    for name in ("replicated", "disk"):
        pod.run("etcdctl", *login, "put", f"/ringpost/queues/{name}", json.dumps({"durability": name}))
        wait_until(f"the queue {name} takes a message",
                   lambda: pod.run("etcdctl", *login, "put", f"/q/{name}/p/1", f"kept-{name}"))
    wait_in_sync(pod)


def wait_message(pod, name):
    wait_until(f"the queue {name} has its message",
               lambda: f"kept-{name}" in pod.run("ringpostctl", "queue", "peek", name))


def check_client_security(pod, other):
    """A client of `other` needs a certificate and a password, and can verify the pod's name."""
    files = "/etc/ringpost/client-tls"
    certificate = [f"--cert={files}/tls.crt", f"--key={files}/tls.key"]
    status = ["ringpostctl", f"--endpoints=https://{other.host}:2379", f"--cacert={files}/ca.crt", "status"]
    wait_until("a client with both is served", lambda: pod.run(*status, *certificate, LOGIN))
    pod.run(*status, *certificate, status=1)
    pod.run(*status, LOGIN, status=1)

    context = ssl.create_default_context(cafile=pod.dir / "client-tls/ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(pod.dir / "client-tls/tls.crt", pod.dir / "client-tls/tls.key")

    def nats_login():
        with socket.create_connection((other.address, 4222), timeout=WAIT_S) as connection:
            info = json.loads(connection.makefile().readline().removeprefix("INFO"))
            assert info["tls_required"] and info["auth_required"] and f"{pod.host}:4222" in info.get("connect_urls", []), info
            with context.wrap_socket(connection, server_hostname=other.host) as secure:
                secure.sendall(hello(**{"user": "root", "pass": PASSWORD}) + b"PING\r\n")
                return secure.makefile().readline() == "PONG\n"
    wait_until("a NATS client logs in", nats_login)


@pytest.mark.long
def test_plain(install):
    """A first start with only the required values."""
    kube = install({})
    first_start(kube)
    fill_queues(kube.pods[0])


@with_image()
def test_starts(install, image):
    """A first start and a cold start, with TLS and authentication."""
    kube = install(SECURE, image)
    a, b, c = kube.pods
    first_start(kube)
    check_client_security(a, b)
    fill_queues(a, LOGIN)

    # All pods crash, and each returns with the address that DNS still gives for another pod.
    for pod in kube.pods:
        os.kill(pod.pid(), signal.SIGSTOP)
    for pod in kube.pods:
        pod.delete(signal.SIGKILL)
    for pod in kube.pods:
        pod.create(10 + (pod.ordinal + 1) % 3)
    for pod in kube.pods:
        pod.wait("startup")
    asked = kube.dns.queries.copy()
    for pod in kube.pods:
        wait_until(f"{pod.name} keeps looking for its peers", lambda: all(
            kube.dns.queries[pod.address, p.host] >= asked[pod.address, p.host] + 2 for p in kube.pods if p is not pod))
        pod.wait("liveness")
    kube.publish()
    wait_joined(kube)
    wait_until("only the replicated queue is offline",
               lambda: queue_states(b) == {"replicated": "offline", "disk": "ok"})
    wait_message(b, "disk")

    # A container restarts within its pod while the queue is offline.
    c.stop(signal.SIGKILL)
    c.start()
    wait_joined(kube)
    wait_until("the queue is still offline", lambda: queue_states(c)["replicated"] == "offline")
    c.run("ringpostctl", "recover", "replicated", "--accept-loss")
    wait_until("the queue takes messages again", lambda: a.run("etcdctl", LOGIN, "put", "/q/replicated/p/2", "new"))


def members(pod):
    """Returns the id, status, name, peer URL, client URL and learner flag of each member."""
    return [line.split(", ") for line in pod.run("etcdctl", LOGIN, "member", "list").splitlines()]


def wait_voters(kube):
    wait_joined(kube)
    wait_until("every pod is a voting member",
               lambda: [(m[1], m[5]) for m in members(kube.pods[0])] == [("started", "false")] * len(kube.pods))


def grow(kube, replicas):
    """Raises the value `replicas`, and waits until the new pods vote."""
    old_count = len(kube.pods)
    kube.apply(render({**SECURE, "replicas": replicas}))
    for pod in kube.pods[old_count:]:
        pod.create(10 + pod.ordinal)
    kube.publish()
    wait_voters(kube)


def test_grow_from_one(install):
    """Two new pods are a majority of the new list of members, but must not found a second cluster."""
    kube = install({**SECURE, "replicas": 1})
    first, = kube.pods
    first.create(10)
    kube.publish()
    first.wait("readiness")
    first.run("etcdctl", LOGIN, "put", "before", "kept")
    grow(kube, 3)
    for pod in kube.pods:
        wait_until(f"{pod.name} has the key", lambda: "kept" in pod.run("etcdctl", LOGIN, "get", "before"))


@pytest.mark.long
def test_grow(install):
    """The guide's steps to grow from three nodes to five, to restart them all, to replace a volume, and to shrink."""
    kube = install(SECURE)
    a, b, _ = kube.pods
    first_start(kube)
    fill_queues(a, LOGIN)
    grow(kube, 5)

    # A rolling update waits only for the readiness probe.
    for pod in reversed(kube.pods):
        assert pod.delete() == 0
        pod.create(20 + pod.ordinal)
        pod.wait("startup")
        kube.publish()
        pod.wait("readiness")
    wait_joined(kube)

    # A founder loses its volume.
    wait_until("a stop is safe", lambda: b.run("ringpostctl", "safe-to-stop"))
    b.delete(signal.SIGKILL)
    (b.dir / "data").rename(b.dir / "lost")
    b.create(31)
    kube.publish()
    wait_until("the pod names the remedy", lambda: "member replace" in b.probe("readiness")[1])
    a.run("ringpostctl", LOGIN, "member", "replace", b.name)
    wait_voters(kube)

    # The cluster shrinks to three nodes.
    for pod in kube.pods[:2:-1]:
        wait_in_sync(a)
        pod.run("ringpostctl", "drain")
        a.run("ringpostctl", LOGIN, "member", "remove", pod.name)
        assert pod.process.wait(timeout=WAIT_S) == 0
        kube.apply(render({**SECURE, "replicas": pod.ordinal}))
    wait_voters(kube)
    wait_in_sync(a)
    for name in ("replicated", "disk"):
        wait_message(b, name)


@with_image(pytest.mark.long)
def test_device(install, image):
    """The links use a DPDK port, with TLS. af_packet stands in for the device that the device plugin names."""
    dpdk = {**DEVICE["dpdk"], "hugepages": {"amount": ""}, "capabilities": ["IPC_LOCK", "NET_ADMIN", "NET_RAW"]}
    kube = install({**SECURE, "dpdk": dpdk}, image)
    kube.device_variables = {"PCIDEVICE_EXAMPLE_COM_NIC": "net_af_packet0,iface=net1"}
    first_start(kube)
    fill_queues(kube.pods[0], LOGIN)
    for pod in kube.pods:
        assert pod.run("ringpostctl", "--local", "links").count("10.96.0.") >= 2


def test_lint(tmp_path):
    """Helm accepts the chart, ringpostd accepts its configurations, and the chart refuses values that cannot work."""
    for values in ({}, SECURE, DEVICE, SCHEDULING):
        helm("lint", "--strict", CHART, values=values)
    version = re.search(r"\tversion: '(.*)'", (build.ROOT / "meson.build").read_text())[1]
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == version, "Chart.yaml needs the version of meson.build"

    for values, error in (({"secrets": {}}, "secrets.cluster is missing"),
                          ({"allowUnauthenticated": False}, "secrets.rootPassword is missing"),
                          ({**SECURE, "allowUnauthenticated": True}, "remove one of the two values"),
                          ({"image": {}}, "image.repository is missing"),
                          ({"replica": 5}, "replica"),
                          ({"requireClientCertificates": True}, "set secrets.clientTLS"),
                          ({"config": {"links": {"secret-file": "x"}}}, "config.links.secret-file: the chart sets"),
                          ({"dpdk": {"addresses": ["10.96.0.1/24"]}}, "no effect without a device"),
                          ({**DEVICE, "replicas": 5}, "an address for each pod")):
        assert error in helm("template", NAME, CHART, values=values, check=False)

    def template(values):
        return find(render(values), "StatefulSet")["spec"]["template"]

    large = {"config": {"limits": {"queue_memory_bytes": 4000000000}}}
    assert template({}) == template({"replicas": 5, "joining": [3, 4]}), "a new member would restart the pods"
    assert template({}) != template(large), "a new configuration would not restart the pods"
    limits = template(DEVICE)["spec"]["containers"][0]["resources"]["limits"]
    assert limits == {"example.com/nic": "1", "hugepages-2Mi": "1Gi"}

    for values in (large, {"replicas": 1}, SCHEDULING):
        config = json.loads(find(render(values), "ConfigMap")["data"][f"{NAME}-0.yml"])
        del config["links"]["secret_file"]
        (tmp_path / "config.yml").write_text(json.dumps(config))
        run(build.program("ringpostd"), "--config", tmp_path / "config.yml", "--dump-config")


@pytest.mark.long
def test_apiserver(netns, tmp_path):
    """kube-apiserver accepts the manifests and their pods, and an upgrade."""
    need("kube-apiserver", "openssl")
    need_library("raft")
    os.chdir(tmp_path)
    run("openssl", "genrsa", "-out", "key.pem", "2048")
    pathlib.Path("tokens").write_text("secret,admin,1,system:masters\n", encoding="utf-8")
    os.environ.update(HELM_KUBEAPISERVER="https://127.0.0.1:6443", HELM_KUBETOKEN="secret", KUBECONFIG=os.devnull,
                      HELM_KUBEINSECURE_SKIP_TLS_VERIFY="true", HOME=str(tmp_path), no_proxy="*", NO_PROXY="*")
    subprocess.Popen([build.program("ringpostd"), "--data-dir=data"])
    subprocess.Popen(["kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--cert-dir=.", "--v=0",
                      "--bind-address=127.0.0.1", "--advertise-address=192.0.2.1", "--token-auth-file=tokens",
                      "--service-account-key-file=key.pem", "--service-account-signing-key-file=key.pem",
                      "--service-account-issuer=https://test", "--service-cluster-ip-range=10.0.0.0/24",
                      "--disable-admission-plugins=ServiceAccount,Priority"])

    def call(path, body=None):
        request = urllib.request.Request(f"https://127.0.0.1:6443{path}", body and json.dumps(body).encode(), {
            "Authorization": "Bearer secret", "Content-Type": "application/json"})
        try:
            return urllib.request.urlopen(request, timeout=60, context=ssl._create_unverified_context())
        except urllib.error.HTTPError as e:
            raise AssertionError(f"{path}: {e.read().decode()}") from None

    wait_until("kube-apiserver is ready", lambda: call("/readyz"), 300)
    for name, level in ((NAMESPACE, "privileged"), ("restricted", "restricted")):
        call("/api/v1/namespaces", {"metadata": {"name": name, "labels": {"pod-security.kubernetes.io/enforce": level}}})
    for values in ({}, SECURE, DEVICE, SCHEDULING):
        helm("install", NAME, CHART, values=values)
        # The API server checks some fields only when a controller creates the pod.
        stateful = find(render(values), "StatefulSet")["spec"]
        pod = stateful["template"]
        pod["metadata"]["name"] = f"{NAME}-0"
        pod["spec"]["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": f"data-{NAME}-0"}})
        options = "?dryRun=All&fieldValidation=Strict"
        call(f"/api/v1/namespaces/{NAMESPACE if values is DEVICE else 'restricted'}/pods{options}", pod)
        call(f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims{options}", stateful["volumeClaimTemplates"][0])
        run("helm", "uninstall", NAME, "--namespace", NAMESPACE)
    helm("install", NAME, CHART, values={})
    helm("upgrade", NAME, CHART, values={"replicas": 5})
