# SPDX-License-Identifier: Apache-2.0
"""Tests the data directory of a node whose options name none."""
import os
import pathlib
import uuid

import pytest
import yaml

from harness import build, volumes
from harness.common import need, run, wait_until
from harness.members import EXIT_START
from harness.namespaces import sh
from harness.ports import free_port
from harness.standalone import Ringpostd

pytestmark = pytest.mark.core


class Bare(Ringpostd):
    def command(self):
        return [build.program("ringpostd"), "--listen-client-urls", self.url, *self.flags]

    def answers(self):
        return self.ask("GET", "/readyz")[0] == 200


def ringpostd(folder, *flags, **options):
    return run(build.program("ringpostd"), *flags, cwd=folder, **options)


def test_keys_and_authentication_outlast_a_crash(enter):
    node = enter(Bare("--auth-bcrypt-cost=4"))
    data = pathlib.Path(node.dir, f"ringpost-{node.port}.data").resolve()
    assert f"the new directory {data}\n" in node.log_text()
    node.etcdctl("put", "colour", "blue")
    node.etcdctl("user", "add", "root:secret")
    node.etcdctl("user", "grant-role", "root", "root")
    node.etcdctl("auth", "enable")

    node.kill()
    node.start()
    assert f"the existing directory {data}\n" in node.log_text()
    assert "user name is empty" in node.etcdctl("get", "colour", status=1).stderr
    assert node.etcdctl("--user=root:secret", "get", "colour").stdout == "colour\nblue\n"


def doctor(node):
    return run(build.program("ringpostctl"), "--endpoints", node.client, "doctor", status=None).stdout


def test_git_ignores_only_the_default_directory(enter):
    need("git")
    for node, is_listed in (enter(Bare()), False), (enter(Bare("--data-dir=named.data")), True):
        run("git", "init", "--quiet", node.dir)
        assert (".data/" in run("git", "status", "--short", cwd=node.dir).stdout) == is_listed


@pytest.mark.parametrize("kind", ["tmpfs", "overlay", "ext4"])
def test_a_volatile_file_system_is_named(enter, tmp_path, kind):
    folder = volumes.mount(tmp_path / "memory", "-t", "tmpfs", "none")
    if kind == "ext4":
        folder = volumes.create(folder / "a volume", "ext4", 200)
    if kind == "overlay":
        sh("mkdir lower upper work", cwd=folder)
        layers = f"lowerdir={folder}/lower,upperdir={folder}/upper,workdir={folder}/work"
        folder = volumes.mount(tmp_path / "layers", "-t", "overlay", "-o", layers, "none")
    node = enter(Bare(f"--data-dir={folder}/data"))
    for text in node.log_text(), doctor(node):
        assert (f"/data is on {kind}" in text) == ("put data_dir on a volume" in text) == (kind != "ext4")


def test_shards_that_poll_on_every_cpu_are_reported(enter, tmp_path):
    cpu = min(os.sched_getaffinity(0))
    flags, text = ["--shards-idle=poll", f"--shards-cpus={cpu}", f"--shards-control-cpu={cpu}"], "the threads for data_dir"
    assert text in ringpostd(tmp_path, *flags, "--dry-run").stderr
    assert text not in ringpostd(tmp_path, *flags, "--data-dir=", "--dry-run").stderr
    assert text in doctor(enter(Bare(*flags)))


def test_a_node_in_memory_creates_nothing(enter):
    node = enter(Bare("--data-dir="))
    node.etcdctl("put", "colour", "blue")
    assert [path.name for path in pathlib.Path(node.dir).iterdir()] == ["log"]


@pytest.mark.parametrize("config, flags, directory", [
    ("", [], "ringpost-2379.data"),
    ("data_dir:", [], "ringpost-2379.data"),
    ("listen_client_urls: [unix:///run/a, '127.0.0.1:7000', '127.0.0.1:7001']", [], "ringpost-7000.data"),
    ("listen_client_urls: unix:///run/a", [], "ringpost.data"),
    ("initial_advertise_peer_urls: http://127.0.0.1:2380", [], "ringpost-2379.data"),
    ("data_dir: ''", [], ""),
    ("", ["--default-data-dir="], ""),
    ("", ["--default-data-dir=/image"], "/image"),
    (f"cluster: {uuid.UUID(int=1)}", [], ""),
    ("initial_advertise_peer_urls: [http://127.0.0.1:2379, http://127.0.0.2:2379]", [], ""),
])
def test_name(tmp_path, config, flags, directory):
    (tmp_path / "config.yml").write_text(config)
    assert yaml.safe_load(ringpostd(tmp_path, *flags, "--dump-config").stdout)["data_dir"] == directory


def test_a_member_of_a_cluster_needs_a_named_directory(tmp_path):
    assert "set data_dir" in ringpostd(tmp_path, "--initial-cluster=default=http://127.0.0.1:2380", status=11).stderr
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("flag", ["--check-config", "--dry-run", "--dump-config", "--help", "--version"])
def test_checks_create_nothing(tmp_path, flag):
    ringpostd(tmp_path, f"--listen-client-urls=127.0.0.1:{free_port()}", flag)
    assert not list(tmp_path.iterdir())


def test_a_locked_directory_is_refused(enter):
    node = enter(Bare())
    refusal = ringpostd(node.dir, f"--listen-client-urls=127.0.0.2:{node.port}", status=EXIT_START).stderr
    assert f"ringpost-{node.port}.data is in use" in refusal and "--data-dir" in refusal


@pytest.mark.parametrize("flags", [[], ["--check-config"]], ids=["start", "check"])
def test_a_read_only_folder_is_refused(tmp_path, netns, flags):
    folder = tmp_path / "folder"
    sh(f"mount --mkdir -t tmpfs -o ro none {folder}")
    refusal = ringpostd(folder, *flags, status=EXIT_START).stderr
    sh(f"umount {folder}")
    assert "Read-only file system" in refusal and "--data-dir" in refusal


def test_a_node_that_drops_root_keeps_its_directory(enter, netns):
    """As in root's home, the user may not even enter the folder of the start."""
    node = Bare("--user=nobody")
    pathlib.Path(node.dir).chmod(0o700)
    enter(node).etcdctl("put", "/ringpost/queues/orders", '{"durability":"disk"}')
    node.etcdctl("put", "/q/orders/producer/1", "salad")
    node.kill()
    node.start()
    peek = [build.program("ringpostctl"), "--endpoints", node.client, "queue", "peek", "orders"]
    wait_until("the message is back", lambda: "salad" in run(*peek).stdout)
