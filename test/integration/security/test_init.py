# SPDX-License-Identifier: Apache-2.0
"""Tests the files that `ringpostctl init` writes. The test of the operator's path runs a cluster with them."""
import os
import shutil
import stat

import pytest
import yaml

from harness import build
from harness.common import need, run, wait_until
from harness.members import SmallCluster

PUBLIC = ("ca.pem", "node.pem", "ringpost.yml")


def init(folder, *hosts, status=0):
    return run(build.program("ringpostctl"), "init", "--dir", folder, *hosts, status=status, umask=0)


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def configuration(folder, host):
    return yaml.safe_load((folder / "hosts" / host / "ringpost.yml").read_text())


def test_files(tmp_path):
    need("openssl")
    folder = tmp_path / "it's a cluster"
    init(folder, "a.example.com", "b=192.0.2.2", "c=fd00::3")
    for path in (folder, *folder.rglob("*")):
        mode = stat.S_IMODE(path.stat().st_mode)
        assert mode == (0o700 if path.is_dir() else 0o644 if path.name in PUBLIC or path.parent.name == "members" else 0o600)
    assert (folder / "ca.key").read_bytes() not in contents(folder / "hosts").values()
    for host, *name in (("a.example.com", "-verify_hostname", "a.example.com"), ("b", "-verify_ip", "192.0.2.2"),
                        ("c", "-verify_ip", "fd00::3")):
        for purpose in ("sslserver", "sslclient"):
            run("openssl", "verify", "-x509_strict", "-purpose", purpose, *name, "-CAfile", folder / "ca.pem",
                folder / "hosts" / host / "node.pem")
        run(build.program("ringpostd"), "--config", folder / "hosts" / host / "ringpost.yml", "--dump-config")
    login = run("sh", "-c", '. "$0"; echo "$ETCDCTL_USER"', folder / "env").stdout
    assert login == "root:" + (folder / "root-password").read_text()


def test_further_host(tmp_path):
    folder = tmp_path / "cluster"
    init(folder, "a", "b=192.0.2.2")
    before = contents(folder)
    init(folder, "c")
    assert before.items() <= contents(folder).items()
    first, later = configuration(folder, "a"), configuration(folder, "c")
    assert later["initial_cluster"] == [*first["initial_cluster"], "c=https://c:2380"]
    assert later["initial_cluster_token"] == first["initial_cluster_token"]
    for name in ("ca.pem", "cluster-secret", "root-password"):
        assert (folder / "hosts/c" / name).read_bytes() == (folder / "hosts/a" / name).read_bytes()

    before = contents(folder)
    assert "hosts/a exists" in init(folder, "d", "a", status=1).stderr
    assert "conflicts with the member b=192.0.2.2" in init(folder, "d=192.0.2.2", status=1).stderr
    assert contents(folder) == before
    os.remove(folder / "ca.key")
    assert "ca.key: No such file" in init(folder, "d", status=1).stderr


def test_edge_files(tmp_path):
    folder = tmp_path / "cluster"
    assert "has no cluster" in init(folder, status=2).stderr
    init(folder, "a", "b")
    assert "edge exists" in init(folder, status=1).stderr

    # Version 0.4 wrote no such folder.
    shutil.rmtree(folder / "edge")
    before = contents(folder)
    init(folder)
    assert before.items() <= contents(folder).items()
    assert sorted(os.listdir(folder / "edge")) == ["ca.pem", "cluster-secret", "node.key", "node.pem", "ringpost.yml"]
    edge = yaml.safe_load((folder / "edge/ringpost.yml").read_text())
    for option in ("initial_cluster", "initial_cluster_token", "links", "tls"):
        assert edge[option] == configuration(folder, "a")[option]


def test_shared_certificate_is_only_for_edge_nodes(tmp_path):
    """An edge node may also have a certificate for its own address."""
    init(tmp_path / "cluster", "a=127.0.0.2")
    c = SmallCluster(0, "https")

    def create(files, **options):
        files = tmp_path / "cluster" / files
        tls = {"peer_cert_file": f"{files}/node.pem", "peer_key_file": f"{files}/node.key", "peer_ca_file": f"{files}/ca.pem"}
        n = c.create(tls=tls, **options)
        n.peer_url = n.peer_url.replace("127.0.0.1", "127.0.0.2")
        n.extra["initial_cluster"] = sorted({f"{m.name}={m.peer_url}" for m in (c.nodes[0], n)})
        n.flags = ["--links-tls=true"]
        return n

    founder = create("hosts/a")
    with c:
        c.start(create("edge", edge=True), create("hosts/a", edge=True))
        c.join()
        create("edge").start()
        wait_until("the certificate is refused", lambda: "certificate" in founder.run_ctl("doctor", status=None).stdout.lower())
        c.kill()


def test_growth_from_one_host(tmp_path):
    """With an empty data_dir, a host whose configuration lists no peer would found a second cluster."""
    folder = tmp_path / "cluster"
    init(folder, "m=192.0.2.1")
    before = contents(folder)
    assert "m would found a second cluster" in init(folder, "b", "c", status=1).stderr
    assert contents(folder) == before

    shutil.rmtree(folder / "hosts/m")
    steps = init(folder, "b", "m", "c").stdout
    assert "root@192.0.2.1 'install -g ringpost -m 440 ringpost-files/* " in steps
    for host in "mbc":
        assert configuration(folder, host)["initial_cluster"] == [
            "m=https://192.0.2.1:2380", "b=https://b:2380", "c=https://c:2380"]


@pytest.mark.parametrize("hosts", ["a a", "a=192.0.2.1 b=192.0.2.1", "a=b b=192.0.2.1", "a=192.0.2.1 b=a",
                                   "../a", "a:2380", "a=", "a=0.0.0.0", "a=192.0.2.256",
                                   "a,b", "a=b=c", "a" * 200])
def test_bad_hosts(tmp_path, hosts):
    init(tmp_path / "cluster", "good", *hosts.split(), status=2)
    assert not (tmp_path / "cluster").exists()


def test_foreign_file(tmp_path):
    """A file that is in the way stays as it is, and the failed run leaves nothing behind."""
    folder = tmp_path / "cluster"
    folder.mkdir()
    (folder / "root-password").write_text("mine")
    assert "root-password: File exists" in init(folder, "a", status=1).stderr
    assert [(path.name, path.read_text()) for path in folder.iterdir()] == [("root-password", "mine")]
