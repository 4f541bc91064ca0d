# SPDX-License-Identifier: Apache-2.0
"""Tests the defaults of the node's image, and runs the image and the Compose file with Podman."""
import json
import os
import pathlib
import re
import subprocess
import tempfile

import pytest
import yaml

from harness import build
from harness.common import need, run, wait_until, write_private
from harness.members import EXIT_START
from harness.podman import Podman
from harness.ports import free_port
from harness.standalone import Ringpostd
from integration.package import roots

CONTAINERFILE = build.ROOT / "tools/packaging/Containerfile"
COMPOSE_FILE = build.ROOT / "tools/packaging/compose.yaml"
IMAGE = "localhost/ringpost"
DEFAULTS = {"data": "/var/lib/ringpost", "admin": "/run/ringpost/admin.sock", "etcd": ["http://0.0.0.0:2379"],
            "nats": "0.0.0.0:4222"}
OPEN = "--auth-allow-unauthenticated"


def entrypoint_of(config_folder):
    node_stage = CONTAINERFILE.read_text().partition(" AS node\n")[2]
    entrypoint = re.search(r"^ENTRYPOINT (\[.*?\])", node_stage, re.M | re.S)[1]
    program, *words = json.loads(entrypoint.replace("\\\n", "").replace("/etc/ringpost", str(config_folder)))
    return [build.program(program), *words]


def policies_of(dump):
    return [(policy["match"], policy["durability"]) for policy in dump["queues"].get("policies") or []]


@pytest.mark.parametrize("file_name", ["ringpost.yml", "own.yml"])
@pytest.mark.parametrize("config, flags, changes", [
    (None, ["--log-level=debug"], {}),
    (None, ["--nats-advertise=192.0.2.1:4222"], {}),
    (None, ["--listen-client-urls=http://127.0.0.1:1"], {"etcd": ["http://127.0.0.1:1"]}),
    ("data_dir: /file", [], {"data": "/file"}),
    ("{data_dir: /file, nats: {listen: ''}}", ["--data-dir=/flag"], {"data": "/flag", "nats": ""}),
    ("listen_client_urls: unix:///run/a", [], {"etcd": ["unix:///run/a"], "nats": ""}),
    ("cluster: 6f1c0b52-3c1e-4a55-9d0e-2b7f5f0c9a11", [], {"data": ""}),
])
def test_defaults(tmp_path, file_name, config, flags, changes):
    """A flag overrides the file, which overrides the image. The node takes no options from the environment, and says so."""
    words = entrypoint_of(tmp_path)
    if config or file_name == "own.yml":
        (tmp_path / file_name).write_text(config or "")
    if file_name == "own.yml":
        (tmp_path / "ringpost.yml").write_text("admin_socket: /unread")
        words.append(f"--config={tmp_path / file_name}")
    result = run(*words, *flags, OPEN, "--dump-config", env={**os.environ, "ETCD_DATA_DIR": "/variable"})
    dump = yaml.safe_load(result.stdout)
    assert {"data": dump["data_dir"], "admin": dump["admin_socket"], "etcd": dump["listen_client_urls"],
            "nats": dump["nats"]["listen"]} == DEFAULTS | changes
    assert "ETCD_DATA_DIR: ignored" in result.stderr
    assert policies_of(dump) == []


def test_own_policies_precede_those_of_a_derived_image(tmp_path):
    (tmp_path / "ringpost.yml").write_text("queues: {policies: [{match: fast, priority: 1}]}")
    defaults = ["--default-queues-policies-match=*", "--default-queues-policies-durability=memory"]
    dump = yaml.safe_load(run(*entrypoint_of(tmp_path), *defaults, "--queues-policies-1-match=other", "--dump-config").stdout)
    assert policies_of(dump) == [("fast", None), ("other", None), ("*", "memory")]


class ImageNode(Ringpostd):
    """The image's command, with the addresses and the files of a test."""

    def command(self):
        return [*entrypoint_of(self.dir), f"--listen-client-urls={self.url}", "--nats-listen=", f"--data-dir={self.dir}/data",
                f"--admin-socket={self.dir}/admin", "--auth-bcrypt-cost=4", *self.flags]

    def answers(self):
        return self.ask("GET", "/readyz")[0] == 200


def check_refused(node, *flags, status=EXIT_START):
    log = run(*node.command(), *flags, status=status).stderr
    assert "auth.required" in log and OPEN in log
    assert "ready" not in log


def check_needs_login(node):
    assert "user name is empty" in node.etcdctl("put", "key", "stranger", status=1).stderr
    node.etcdctl("--user=root:secret", "put", "key", "root")


def test_no_start_without_authentication(enter):
    node = ImageNode()
    check_refused(node, "--check-config")
    check_refused(node, "--data-dir=", status=11)
    check_refused(node)

    # The refused start has founded nothing.
    node.flags = [OPEN]
    enter(node)
    assert "the new directory" in node.log_text()


def test_start_with_required_authentication(enter, tmp_path):
    password = write_private(tmp_path / "password", "secret")
    check_needs_login(enter(ImageNode("--auth-required", f"--auth-root-password-file={password}")))


def test_start_of_an_open_node_needs_the_flag_each_time(enter):
    node = enter(ImageNode(OPEN))
    node.etcdctl("put", "key", "kept")
    node.kill()
    node.flags = []
    check_refused(node)
    node.flags = [OPEN]
    node.start()
    assert "kept" in node.etcdctl("get", "key").stdout


def test_start_with_authentication_in_the_data(enter):
    node = enter(ImageNode(OPEN))
    node.etcdctl("user", "add", "root:secret")
    node.etcdctl("user", "grant-role", "root", "root")
    node.etcdctl("auth", "enable")
    node.kill()
    node.flags = []
    node.start()
    assert OPEN in node.etcdctl("--user=root:secret", "auth", "disable", status=1).stderr
    check_needs_login(node)


def test_no_new_cluster_without_authentication(tmp_path):
    """A new member learns only from its cluster whether authentication is on."""
    nodes = [ImageNode() for _ in range(3)]
    members = ",".join(f"n{i}=http://127.0.0.1:{free_port()}" for i in range(3))

    def start(i):
        return subprocess.Popen([*nodes[i].command(), f"--name=n{i}", f"--initial-cluster={members}",
                                 f"--links-listen={free_port()}"], stderr=subprocess.PIPE, text=True)

    for process in [start(i) for i in range(3)]:
        log = process.communicate()[1]
        assert process.returncode == EXIT_START and OPEN in log and "ready" not in log


def test_the_nodes_of_compose_are_open_on_purpose(tmp_path):
    services = yaml.safe_load(COMPOSE_FILE.read_text())["services"]
    for name in ("node1", "node2", "node3"):
        dump = yaml.safe_load(run(*entrypoint_of(tmp_path), *services[name]["command"], "--dump-config").stdout)
        assert dump["auth"]["allow_unauthenticated"]


def test_the_data_directory_is_a_volume():
    assert f"\nVOLUME {DEFAULTS['data']}\n" in CONTAINERFILE.read_text().partition(" AS node\n")[2]


def test_published_ports():
    services = yaml.safe_load(COMPOSE_FILE.read_text())["services"].values()
    assert {port.split(":")[0] for service in services for port in service.get("ports", ())} == {"127.0.0.1"}


def with_release(test):
    for mark in (pytest.mark.downloads, pytest.mark.timeout(7200), pytest.mark.xdist_group("trixie")):
        test = mark(test)
    return test


@pytest.fixture
def podman(enter):
    """A Podman that has the release's image."""
    archive = enter(roots.release("trixie")).file("ringpost-image_*.tar")
    podman = enter(Podman())
    podman("load", "--input", archive)
    podman("tag", f"ringpost:{build.VERSION}", IMAGE)
    return podman


def ctl(*words, status=0):
    return run(build.program("ringpostctl"), "--endpoints=127.0.0.1:2379", *words, status=status).stdout


def curl(*words):
    return run("curl", "--noproxy", "*", "--fail", "--max-time", "20", *words).stdout


def compose(podman, *words):
    need("podman-compose", "curl")
    podman.run("podman-compose", "--file", COMPOSE_FILE, "--project-name=ringpost", *words)


def compose_up(podman):
    server = yaml.safe_load(COMPOSE_FILE.read_text())["services"]["server"]["image"]
    podman("load", "--input", roots.busybox_image(pathlib.Path(tempfile.mkdtemp()), server, "sh"))
    compose(podman, "up", "--detach")
    wait_until("the server answers through its relay", lambda: curl("127.0.0.1:8000/q/site/") == "hello\n")
    wait_until("a job succeeds", lambda: curl("127.0.0.1:8000/jobs/shout", "-d", "hello") == "HELLO")
    wait_until("the cluster is healthy", lambda: "checked 3 of 3 nodes: 0 errors" in ctl("doctor", status=None))


@pytest.mark.long
@with_release
@pytest.mark.parametrize("user", ["10001:10001", "123456:0"])
def test_one_node(podman, user):
    """A container with a flag and without privileges keeps its data on the volume."""
    def start_node():
        podman("run", "--detach", "--name=node", f"--user={user}", "--passwd=false", "--cap-drop=all",
               "--volume=data:/var/lib/ringpost", "--publish=127.0.0.1:2379:2379", IMAGE, "--name=flagged", OPEN)
        wait_until("the node is ready", lambda: curl("127.0.0.1:2379/readyz"))

    start_node()
    assert "flagged" in ctl("status")
    podman("exec", "node", "etcdctl", "put", "key", "kept")
    podman("stop", "--time=60", "node")
    assert podman("wait", "node") == "0\n"
    podman("rm", "node")
    start_node()
    assert "kept" in podman("exec", "node", "etcdctl", "get", "key")


@pytest.mark.long
@with_release
def test_compose(podman):
    compose_up(podman)
    assert "/ui/app.js" in curl("127.0.0.1:2379/ui")
    nodes = json.loads(curl("127.0.0.1:2379/ui/api/Nodes", "-H", "Content-Type: application/json", "-d", "{}"))["nodes"]
    assert sorted(node["name"] for node in nodes) == ["node1", "node2", "node3"]
    ctl("queue", "set", "orders", "durability=disk")
    ctl("publish", "orders", "pizza")

    compose(podman, "down")
    assert not podman("ps", "--all", "--quiet")
    compose_up(podman)
    peek = ["exec", "ringpost_node2_1", "ringpostctl", "queue", "peek", "orders"]
    wait_until("the message is back", lambda: "pizza" in podman(*peek))


@pytest.mark.long
@with_release
def test_http_image_from_source(enter, tmp_path):
    """The image needs no C compiler, and a build after an edit needs no network."""
    release = enter(roots.release("trixie"))
    root = release.root("base")
    podman = enter(Podman(downloads=True))
    podman.import_base(root.path, "base")
    run("tar", "-xf", release.source, "-C", tmp_path)
    command = ["build", "--file", CONTAINERFILE, "--build-arg=BASE=base", "--target=http", "--tag=door", tmp_path]
    assert "build-essential" not in podman(*command)

    run("sed", "-i", "s/Puts unmodified/Puts edited/", tmp_path / "app/ringpost-http/main.go")
    run("ip", "link", "set", "outside", "down")
    podman(*command)
    assert "Puts edited" in podman("run", "--rm", "--network=none", "door")


@pytest.mark.release
@with_release
def test_compose_from_source(enter):
    """The build stage compiles the source, which the release's images skip."""
    root = enter(roots.release("trixie")).root("base")
    podman = enter(Podman(downloads=True))
    podman.import_base(root.path, "base")
    os.environ["RP_BASE_IMAGE"] = "base"
    compose_up(podman)
