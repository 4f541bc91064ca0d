# SPDX-License-Identifier: Apache-2.0
"""Follows docs/how-to/kubernetes.md on a real kubelet, with the chart and the image of the release.

Kubernetes takes long to start, so the scenarios are the steps of one test.
"""
import contextlib
import json
import socket
import ssl

import psutil
import pytest

from harness import build, guides
from harness.common import WAIT_S, run
from harness.nats_wire import hello
from integration.package import roots
from integration.package.chart import (CHART, DEVICE, NAME, NAMESPACE, PASSWORD, PEERS, SCHEDULING, SECURE,
                                       SECURE_DOORS, SERVICE, SMALL, create_secrets, helm, render)
from integration.package.kubernetes import Kubernetes, eventually, get, kubectl, need_kubernetes

PAGE = "how-to/kubernetes.md"
LOGIN = f"--user=root:{PASSWORD}"
QUEUES = ("replicated", "disk")


class Pod:
    def __init__(self, suffix):
        self.name = f"{NAME}-{suffix}"
        self.host = f"{self.name}.{PEERS}"

    def read(self):
        return get(f"/api/v1/namespaces/{NAMESPACE}/pods/{self.name}")

    def uid(self):
        return self.read()["metadata"]["uid"]

    def address(self):
        return self.read()["status"]["podIP"]

    def container(self):
        return self.read()["status"]["containerStatuses"][0]

    def run(self, *command, **options):
        return kubectl("exec", f"--stdin={'input' in options}", self.name, "--", *command, **options)

    def ctl(self, *words):
        return json.loads(self.run("ringpostctl", *words, "-j"))

    def wait_ready(self):
        eventually(f"{self.name} is ready", lambda: self.container()["ready"])


A, B, C = PODS = [Pod(i) for i in range(3)]


def recreate(pods, *options):
    """Deletes pods, and waits for their successors. kubectl 1.34 can miss a quick replacement, and then waits forever."""
    old_uids = {pod.uid() for pod in pods}
    kubectl("delete", *(f"pod/{pod.name}" for pod in pods), "--wait=false", *options)
    eventually("the pods are replaced", lambda: old_uids.isdisjoint(pod.uid() for pod in pods))


def shell(script):
    """Runs commands of the page in the test's folder, with the page's function as_root."""
    script = script.replace("tools/packaging/helm/ringpost", str(CHART))
    run("bash", "-ec", guides.block(PAGE, "as_root() {") + script, input="", timeout=600)


def upgrade(chart, *options, status=0):
    return run("helm", "upgrade", NAME, chart, "--reuse-values", *options, status=status, timeout=600)


def wait_rollout():
    """Waits until all pods are ready, and have links to each other, so that no message uses the gRPC fallback."""
    kubectl("rollout", "status", f"statefulset/{NAME}")
    count = get(f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{NAME}")["spec"]["replicas"]
    for pod in map(Pod, range(count)):
        pod.wait_ready()
        eventually(f"the links of {pod.name} are up",
                   lambda: [link["state"] for link in pod.ctl("--local", "links")["links"]].count("up") == count - 1)


def wait_voters(count):
    wait_rollout()

    def states():
        members = [line.split(", ") for line in A.run("etcdctl", LOGIN, "member", "list").splitlines()]
        return [(status, is_learner) for _, status, *_, is_learner in members]
    eventually("every pod is a voting member", lambda: states() == [("started", "false")] * count)


def queue_states():
    return {q["name"]: q["state"] for q in A.ctl("copies")["queues"] if q["name"] in QUEUES}


def wait_messages():
    eventually("all copies are in sync", lambda: queue_states() == dict.fromkeys(QUEUES, "ok"))
    for name in QUEUES:
        eventually(f"the queue {name} has its message", lambda: f"kept-{name}" in B.run("ringpostctl", "queue", "peek", name))


def put(key, value):
    eventually(f"{key} is written", lambda: A.run("etcdctl", LOGIN, "put", key, value))


def enforce(level):
    kubectl("label", "--overwrite", "namespace", NAMESPACE, f"pod-security.kubernetes.io/enforce={level}")


def validate_other_values():
    """The API server accepts the values that this node cannot run."""
    eventually("the namespace takes pods", lambda: get(f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/default"))
    for values in (DEVICE, SCHEDULING, {**SCHEDULING, **SECURE_DOORS}):
        kubectl("create", "--dry-run=server", "--filename=-", input="\n".join(map(json.dumps, render(values))))


def install(chart):
    enforce("restricted")
    helm("install", NAME, chart, values={**SECURE, **SMALL})
    wait_rollout()
    for name in QUEUES:
        put(f"/ringpost/queues/{name}", json.dumps({"durability": name}))
        put(f"/q/{name}/p/1", f"kept-{name}")
    wait_messages()
    eventually("the doctor finds no fault", lambda: A.run("ringpostctl", "doctor"))


def use_the_service(ca):
    """A client needs a certificate and a password, and can verify the Service's name."""
    files = "/etc/ringpost/client-tls"
    certificate = f"--cert={files}/tls.crt --key={files}/tls.key"
    ctl = f"ringpostctl --endpoints=https://{SERVICE}:2379 --cacert={files}/ca.crt"
    eventually("a client with both is served", lambda: A.run("sh", "-c", f"{ctl} {certificate} {LOGIN} status"))
    A.run("sh", "-c", f"{ctl} {certificate} status", status=1)
    A.run("sh", "-c", f"{ctl} {LOGIN} status", status=1)
    ctl += f" {certificate} {LOGIN}"
    job = f"{ctl} work shout -- tr a-z A-Z & until {ctl} run shout chart; do sleep 1; done; kill $!"
    assert "CHART" in A.run("sh", "-c", job)

    context = ssl.create_default_context(cafile=ca.cert)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(*ca.issue("client"))
    address = get(f"/api/v1/namespaces/{NAMESPACE}/services/{NAME}")["spec"]["clusterIP"]

    def nats_login():
        with socket.create_connection((address, 4222), timeout=WAIT_S) as connection:
            info = json.loads(connection.makefile().readline().removeprefix("INFO"))
            assert info["tls_required"] and info["auth_required"] and f"{A.host}:4222" in info["connect_urls"], info
            with context.wrap_socket(connection, server_hostname=SERVICE) as secure:
                secure.sendall(hello(**{"user": "root", "pass": PASSWORD}) + b"PING\r\n")
                return secure.makefile().readline() == "PONG\n"
    eventually("a NATS client logs in", nats_login)


def use_front_doors(chart, ca):
    """The front doors serve HTTPS, and present a certificate to the nodes. test_pool.py has the rest of a pool."""
    api_key, host = "0123456789abcdef", f"{NAME}-http"
    certificate, key = ca.issue("door", names=f"DNS:{host}")
    for name in "door-tls", "door-client":
        kubectl("create", "secret", "tls", name, f"--cert={certificate}", f"--key={key}")
    kubectl("create", "secret", "generic", "door", "--from-literal=username=root", f"--from-literal=password={PASSWORD}")
    kubectl("create", "secret", "generic", "keys", f"--from-literal=keys.yml=- {{name: a, key: {api_key}, queues: [large]}}")
    helm("upgrade", NAME, chart, values={**SECURE_DOORS, **SMALL})
    kubectl("rollout", "status", f"deployment/{host}")
    address = get(f"/api/v1/namespaces/{NAMESPACE}/services/{host}")["spec"]["clusterIP"]
    curl = ["curl", "--cacert", ca.cert, "--resolve", f"{host}:8000:{address}", "--oauth2-bearer", api_key]
    eventually("the model is listed", lambda: '"max_model_len":1048576' in run(*curl, f"https://{host}:8000/v1/models").stdout)
    helm("upgrade", NAME, chart, values={**SECURE, **SMALL})


def refuse_typos(chart):
    before = [pod.uid() for pod in PODS]
    assert "peer URLs cannot change" in upgrade(chart, "--set=clusterDomain=cluster.locla", status=1).stderr
    upgrade(chart, "--set=config.log_levle=debug", status=1)
    assert "log_levle" in kubectl("logs", f"{NAME}-check")
    assert "log_levle" not in kubectl("get", "statefulsets,configmaps", "--output=json")
    assert [pod.uid() for pod in PODS] == before


def survive_an_unchecked_typo(chart):
    """The rollout stops at the last pod. The first pod restarts meanwhile, and a rollback repairs the last one."""
    upgrade(chart, "--set=config.log_levle=debug", "--no-hooks")
    eventually("the last pod fails", lambda: "log_levle" in C.container()["lastState"]["terminated"]["message"])
    recreate([A], "--grace-period=1")
    put("majority", "kept")
    run("helm", "rollback", NAME, 1, timeout=600)
    wait_rollout()
    wait_messages()


def roll(chart):
    before = {pod.uid() for pod in PODS}
    upgrade(chart, "--set=config.limits.queue_memory_bytes=123456789")
    wait_rollout()
    assert before.isdisjoint(pod.uid() for pod in PODS)
    assert "123456789" in A.run("ringpostctl", "config")
    A.run("ringpostctl", "reload")
    wait_messages()


def connect_a_sink():
    """The pods get the URL, but their descriptions do not show its password."""
    shell("echo http://writer:sink-password@127.0.0.1:8123 >clickhouse-url.txt")
    shell(guides.block(PAGE, "clickhouseURL"))
    wait_rollout()
    assert "clickhouse-url/url" in A.run("ringpostctl", "config")
    assert "sink-password" not in kubectl("get", "pods,statefulsets,configmaps", "--output=json")
    wait_messages()


def replace_a_volume():
    eventually("a stop is safe", lambda: B.run("ringpostctl", "safe-to-stop"))
    kubectl("delete", f"pvc/data-{B.name}", "--wait=false")
    recreate([B])
    eventually("the pod names the remedy", lambda: "member replace" in kubectl("logs", B.name))
    shell(guides.block(PAGE, "member replace"))
    wait_voters(3)
    wait_messages()


def crash_all_pods(kube):
    """The pods return with new addresses. For a while, DNS gives each pod's name the address of another pod."""
    kube.dns.stale = {pod.host: pod.address() for pod in PODS}
    for process in psutil.Process(kube.process.pid).children(recursive=True):
        with contextlib.suppress(psutil.NoSuchProcess):
            if process.name() == "ringpostd":
                process.suspend()
    recreate(PODS, "--grace-period=1")
    kube.dns.stale = eventually("the pods have addresses",
                                lambda: {A.host: B.address(), B.host: C.address(), C.host: A.address()})
    eventually("the pods are alive", lambda: all(pod.container()["started"] for pod in PODS))
    kube.dns.stale = {}
    wait_rollout()
    eventually("only the replicated queue is offline", lambda: queue_states() == {"replicated": "offline", "disk": "ok"})
    C.run("ringpostctl", "recover", "replicated", "--accept-loss")
    put("/q/replicated/p/2", "kept-replicated")
    wait_messages()


def restore_a_queue():
    """The pod has a read-only root, and no privileges."""
    A.run("ringpostctl", LOGIN, "queue", "remove", "disk", "--accept-loss")
    shell("as_root restore - disk < ringpost.backup")
    wait_messages()


def uninstall():
    # With their own grace period, the last pods would wait a minute for a safe moment to stop.
    kubectl("delete", "statefulset", NAME, "--cascade=orphan")
    kubectl("delete", "pods,pvc", "--all", "--grace-period=1")
    run("helm", "uninstall", NAME)


def restore_and_grow(chart, restore_command):
    """Two new pods are a majority of the new list of members, but must not found a second cluster.

    This cluster has no TLS. Its links use a DPDK port, which is af_packet on the pod's own interface.
    """
    enforce("privileged")
    dpdk = {**DEVICE["dpdk"], "resourceName": "", "device": "net_af_packet0,iface=eth0", "hugepages": {"amount": ""},
            "capabilities": ["IPC_LOCK", "NET_ADMIN", "NET_RAW"]}
    plain = {"secrets": {"cluster": "cluster", "rootPassword": "root"}, "requireClientCertificates": False}
    helm("install", NAME, chart, values={**SECURE, **SMALL, **plain, "replicas": 1, "dpdk": dpdk})
    wait_rollout()
    shell(restore_command)
    before = A.uid()
    shell(guides.block(PAGE, "replicas=5").replace("replicas=5", "replicas=3"))
    wait_voters(3)
    assert A.uid() == before
    wait_messages()
    assert A.run("ringpostctl", "--local", "links").count("10.96.0.") >= 2


def shrink():
    shell(guides.block(PAGE, "member remove").replace("4", "2"))
    wait_voters(2)
    eventually("the message is kept", lambda: "kept-disk" in B.run("ringpostctl", "queue", "peek", "disk"))


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.timeout(7200)
@pytest.mark.xdist_group("trixie")
def test_guide(enter, ca, tmp_path, monkeypatch):
    need_kubernetes()
    release = enter(roots.release("trixie"))
    chart, image = release.file(f"ringpost-{build.VERSION}.tgz"), release.file("ringpost-image_*.tar")
    kube = enter(Kubernetes(tmp_path / "kube"))
    kube.load(image)
    kube.add_volumes(7)
    create_secrets(ca)
    validate_other_values()
    monkeypatch.chdir(tmp_path)

    install(chart)
    use_the_service(ca)
    use_front_doors(chart, ca)
    refuse_typos(chart)
    survive_an_unchecked_typo(chart)
    roll(chart)
    replace_a_volume()
    crash_all_pods(kube)
    backup_command, restore_command = guides.block(PAGE, "as_root backup").splitlines()
    shell(backup_command)
    restore_a_queue()
    connect_a_sink()
    uninstall()
    restore_and_grow(chart, restore_command)
    shrink()
