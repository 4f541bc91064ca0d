# SPDX-License-Identifier: Apache-2.0
"""Follows docs/how-to/http-servers.md on a real kubelet and under systemd. model_server.sh stands in for the model."""
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import subprocess
import threading

import pytest
import yaml

from harness import build, guides, toolchains
from harness.common import run, wait_until, write_private
from integration.package import hosts, roots
from integration.package.chart import CHART, NAME, NAMESPACE, SECURE, SMALL, create_secrets, helm
from integration.package.kubernetes import PATIENCE_S, Kubernetes, eventually, get, kubectl, need_kubernetes
from integration.package.pool import POD, QUERY, SLOTS, Prometheus

pytestmark = [pytest.mark.long, pytest.mark.downloads, pytest.mark.timeout(7200)]
GUIDE = (build.ROOT / "docs/how-to/http-servers.md").read_text()
SERVER = pathlib.Path(__file__).with_name("model_server.sh")
BODY = '{"model": "org/large"}'

# With this definition, the API server stores a ScaledObject, on which nothing acts.
SCALED_OBJECTS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: scaledobjects.keda.sh}
spec:
  group: keda.sh
  scope: Namespaced
  names: {kind: ScaledObject, plural: scaledobjects}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""


def commands(begin, end):
    return "".join(command for command, _ in guides.steps(GUIDE[GUIDE.index(begin):GUIDE.index(end)]))


def follow(script):
    run("bash", "-e", "-o", "pipefail", "-c", script, timeout=2 * PATIENCE_S)


def pods(name):
    """Returns the metadata of the pods of a program, by their names."""
    found = get(f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=app.kubernetes.io/name={name}")["items"]
    return {pod["metadata"]["name"]: pod["metadata"] for pod in found}


class Client:
    """Sends requests to the front doors' Service, each on a new connection, and never repeats a request."""

    def __init__(self):
        self.address = get(f"/api/v1/namespaces/{NAMESPACE}/services/{NAME}-http")["spec"]["clusterIP"]
        self.key = yaml.safe_load(pathlib.Path("keys.yml").read_text())[0]["key"]

    def send(self, path, body=None, **fields):
        connection = http.client.HTTPConnection(self.address, 8000, timeout=PATIENCE_S)
        connection.request("POST" if body else "GET", path, body,
                           {"Authorization": f"Bearer {self.key}", "Content-Type": "application/json", **fields})
        return connection

    def status(self, **fields):
        return self.send("/v1/models", **fields).getresponse().status

    def models(self):
        return {model["id"] for model in json.load(self.send("/v1/models").getresponse())["data"]}

    @contextlib.contextmanager
    def load(self):
        """Keeps two short streams running during the block, all of which must succeed."""
        def repeat():
            while not has_ended.is_set():
                Stream(self).begin().finish()

        has_ended = threading.Event()
        with concurrent.futures.ThreadPoolExecutor() as threads:
            loops = [threads.submit(repeat) for _ in range(2)]
            try:
                yield
            finally:
                has_ended.set()
        for loop in loops:
            loop.result()


class Stream:
    """A request to the model. With `hold`, the stream stays open until open_gate() gets that name."""

    def __init__(self, client, hold=None):
        self.connection = client.send("/v1/completions" + (f"?hold={hold}" if hold else ""), BODY)

    def begin(self):
        self.response = self.connection.getresponse()
        assert self.response.status == 200, self.response.read()
        self.pod = self.response.readline().decode().strip()
        return self

    def finish(self):
        assert self.response.read() == b"done\n"
        self.connection.close()


def open_gate(name, streams):
    for pod in {stream.pod for stream in streams}:
        # The pod may end before the command has reported its status.
        kubectl("exec", pod, "--container=server", "--", "/bin/busybox", "touch", f"/tmp/{name}", status=None)
    for stream in streams:
        stream.finish()


def scale(count):
    kubectl("scale", "deployment/chat", f"--replicas={count}")


def wait_stopping(name, count):
    """Waits until so many pods of a program have had SIGTERM, and still run."""
    def stopping():
        return [pod for pod, metadata in pods(name).items()
                if "deletionTimestamp" in metadata and "stopping after the running requests" in kubectl("logs", pod)]
    eventually(f"{count} pods of {name} are stopping", lambda: len(stopping()) >= count)


def wait_demand(prometheus, slots):
    eventually(f"the query asks for {slots} slots", lambda: prometheus.values(QUERY) == [slots])


def upstream_prometheus():
    """Returns the path of a Prometheus that can discover pods, which Debian's cannot."""
    def make(folder):
        toolchains.download("Prometheus", "micromamba", "create", "-y", "-p", folder, "-c", "conda-forge", "prometheus")
    return toolchains.cached("prometheus", [], make) / "bin/prometheus"


def scrape_jobs():
    """Returns the guide's job, for a Prometheus that runs outside the cluster."""
    job, = yaml.safe_load(re.search(r"```yaml\n(scrape_configs:.*?)```", GUIDE, re.S)[1])["scrape_configs"]
    job["kubernetes_sd_configs"][0]["kubeconfig_file"] = os.environ["KUBECONFIG"]
    password = kubectl("get", "secret", f"{NAME}-metrics", "--output=go-template={{.data.password | base64decode}}")
    job["basic_auth"]["password_file"] = str(write_private(os.path.abspath("ringpost-password"), password))
    return [job]


def install(ca):
    create_secrets(ca)
    kubectl("create", "--filename=-", input=SCALED_OBJECTS)
    kubectl("label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
    helm("install", NAME, CHART, values={**SECURE, **SMALL, "requireClientCertificates": False})
    kubectl("rollout", "status", f"statefulset/{NAME}")
    follow(commands("### 1. Create the users", "### 3. Scrape"))
    # The servers' images usually run as root.
    kubectl("label", "--overwrite", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=baseline")
    follow(commands("### 4. Start the pool", "### How"))
    scale(0)
    eventually("the pool is empty", lambda: not pods("ringpost-relay"))


def scale_up_and_down(client, prometheus):
    wait_demand(prometheus, 0)
    # Two pods have too few slots, so each of the three pods gets a stream.
    streams = [Stream(client, hold="scale") for _ in range(2 * SLOTS + 1)]
    wait_demand(prometheus, len(streams))
    with client.load():
        scale(1)
        kubectl("rollout", "status", "deployment/chat")
        scale(3)
        assert len({stream.begin().pod for stream in streams}) == 3
        for job, count in {"ringpost": 3, "ringpost-http": 2, "ringpost-relay": 3}.items():
            eventually(f"the job {job} is scraped", lambda: prometheus.values(f'up{{job="{job}"}}') == [1] * count)
        scale(1)
        wait_stopping("ringpost-relay", 2)
        open_gate("scale", streams)
        eventually("one pod is left", lambda: len(pods("ringpost-relay")) == 1)


def add_a_model(client):
    doors = pods("ringpost-http").keys()
    functions = commands("### 1. Create the users", "### 2. Start the front").partition("add_user door")[0]
    stream = Stream(client, hold="model").begin()
    with client.load():
        follow(functions + commands("### Add a model", "## On Debian"))
        eventually("the model is listed", lambda: client.models() == {"org/large", "org/small"})
    open_gate("model", [stream])
    assert pods("ringpost-http").keys() == doors


def restart_everything(client):
    """The new front doors have no keys, and check the host's name instead."""
    stream = Stream(client, hold="restart").begin()
    with client.load():
        run("helm", "upgrade", NAME, CHART, "--reuse-values", "--set=secrets.httpKeys=,http.allowWithoutKeys=true",
            "--set=config.limits.queue_memory_bytes=123456789", timeout=PATIENCE_S)
        kubectl("rollout", "restart", "deployment/chat")
        for name in f"statefulset/{NAME}", f"deployment/{NAME}-http", "deployment/chat":
            kubectl("rollout", "status", name)
        wait_stopping("ringpost-http", 1)
        open_gate("restart", [stream])
        eventually("the old pods have ended", lambda: (len(pods("ringpost-http")), len(pods("ringpost-relay"))) == (2, 1))
    assert client.status(Host=f"{NAME}-http.{NAMESPACE}.svc:8000", Authorization="") == 200
    assert client.status(Host="rebound.example") == 403


def scale_to_zero_and_back(client, prometheus):
    last, left = Stream(client, hold="zero").begin(), Stream(client, hold="zero").begin()
    left.connection.close()
    eventually("a slot is abandoned", lambda: prometheus.values("sum(ringpost_http_relay_jobs_abandoned)") == [1])
    scale(0)
    wait_stopping("ringpost-relay", 1)
    open_gate("zero", [last])
    eventually("the pool is empty", lambda: not pods("ringpost-relay"))
    first = Stream(client)
    wait_demand(prometheus, 1)
    scale(1)
    first.begin().finish()


@pytest.mark.xdist_group("trixie")
def test_kubernetes(enter, ca, tmp_path):
    need_kubernetes()
    program = upstream_prometheus()
    release = enter(roots.release("trixie"))
    images = release.file("ringpost-image_*.tar"), release.file("ringpost-http-image_*.tar")
    server = roots.busybox_image(tmp_path / "server", POD["initContainers"][0]["image"], "sh", "-c", SERVER.read_text())
    kube = enter(Kubernetes(tmp_path / "kube"))
    for image in *images, server:
        kube.load(image)
    kube.images("tag", f"docker.io/library/ringpost-http:{build.VERSION}", POD["containers"][0]["image"])
    kube.add_volumes(3)
    os.chdir(tmp_path)
    for folder in "docs", "tools":
        os.symlink(build.ROOT / folder, folder)

    install(ca)
    client = Client()
    prometheus = enter(Prometheus(scrape_jobs(), program))
    eventually("the Service leads to a front door", lambda: client.status(Host="ingress.example") == 200)
    assert client.status(Authorization="") == 401
    scale_up_and_down(client, prometheus)
    add_a_model(client)
    restart_everything(client)
    scale_to_zero_and_back(client, prometheus)


# What the guide expects on a host: a secured node, two users, the files, and the server's unit.
PREPARE_HOST = """
ringpostctl init node1.example.com
install -g ringpost -m 440 ringpost-cluster/hosts/*/* /etc/ringpost
systemctl enable --now ringpost
. ringpost-cluster/env
cp ringpost-cluster/ca.pem .
{add_user}
add_user door write /q/chat/p/
add_user chat readwrite /q/chat/c/
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout door.key -out door.pem
install busybox /bin
cat >/etc/systemd/system/llama.service <<END
[Service]
ExecStart=/bin/busybox sh $PWD/model_server.sh
[Install]
WantedBy=multi-user.target
END
systemctl enable --now llama
"""


@pytest.mark.xdist_group(hosts.SUITE)
def test_systemd(enter, tmp_path):
    def curl(query=""):
        return ["curl", "-sSN", "--fail", "--cacert", tmp_path / "door.pem", "--oauth2-bearer", key, "--json", BODY,
                f"https://localhost:8000/v1/completions{query}"]

    def start(*command):
        return subprocess.Popen([*host.prefix, *command], env=hosts.ENV, stdout=subprocess.PIPE, text=True)

    def wait_served():
        wait_until("a request succeeds", lambda: run(*host.prefix, *curl(), env=hosts.ENV).stdout.endswith("done\n"))

    site = hosts.Site(enter, tmp_path)
    for file in site.release.file("ringpost-http_*.deb"), SERVER, shutil.which("busybox"):
        shutil.copy(file, tmp_path)
    host, = site.boot("node1.example.com")
    host.install(site.package)
    add_user = re.search(r"^add_user\(\).*?^}", (build.ROOT / "docs/paths/programmer.md").read_text(), re.M | re.S)[0]
    host.run(f"cd {tmp_path}" + PREPARE_HOST.format(add_user=add_user))
    host.run(f"cd {tmp_path}\n" + commands("## On Debian", "## Watch"))
    key = yaml.safe_load(host.run("cat /etc/ringpost-http/keys.yml"))[0]["key"]
    units = "ringpost-http.service ringpost-relay@llama.service"
    wait_served()
    assert not host.run(f"systemd-analyze verify --man=no {units} 2>&1")

    # A restart of the server waits for a running stream, and a new request waits for the new server.
    stream = start(*curl("?hold=restart"))
    assert stream.stdout.readline()
    restart = start("systemctl", "restart", "llama")
    wait_until("the relay is stopping", lambda: "stopping" in host.run("curl -s localhost:2383/readyz"))
    waiting = start(*curl())
    host.run("systemctl is-active llama; touch /tmp/restart")
    assert stream.stdout.read() == "done\n"
    assert waiting.stdout.read().endswith("done\n")
    assert restart.wait() == 0

    # The relay returns with a server that has crashed, and after a reboot.
    host.run("systemctl kill --signal=KILL llama; systemctl stop llama; systemctl start llama")
    wait_served()
    hosts.reboot(host)
    wait_served()

    show_pids = f"systemctl show --value -p MainPID {units}"
    pids = host.run(show_pids).split()
    host.install(f"--reinstall {tmp_path}/ringpost-http_*.deb")
    assert host.run(show_pids).split() == pids
    assert [host.run(f"stat -c %U /proc/{pid}") for pid in pids] == ["ringpost-http\n", "ringpost-relay\n"]
    host.run("apt-get purge -y ringpost-http; systemctl is-active llama")
    assert host.run(show_pids).split() == ["0", "0"]
    assert not host.run("find /etc/systemd -name 'ringpost-*'")
