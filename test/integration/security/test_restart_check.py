# SPDX-License-Identifier: Apache-2.0
"""Tests that `doctor` and `safe-to-stop` notice the files with which a running node could not join again."""
import concurrent.futures
import contextlib
import fcntl
import json
import os
import pathlib
import shutil
import signal
import time

import pytest

from harness import build
from harness.certificates import Authority
from harness.common import run, wait_until, write_private
from harness.members import ONE_SHARD_MEMORY, RaftCluster
from harness.secure_cluster import SecureCluster

OTHER_SECRET = "o" * 32


def faults(node):
    """Returns the severities and messages of the node's findings about a restart."""
    report = json.loads(node.run_ctl("--local", "doctor", "-j", status=None).stdout)
    return [f"{f['severity']}: {f['message']}" for f in report["findings"] if f["check"] == "cannot_rejoin"]


def stop_answer(node):
    return node.run_ctl("safe-to-stop", status=None).stdout


def expect_fault(node, text):
    """A slow peer gives no verdict, so the test asks until the verdict is there."""
    wait_until(f"doctor reports {text}", lambda: any(f.startswith("error") and text in f for f in faults(node)))
    wait_until(f"safe-to-stop reports {text}", lambda: (a := stop_answer(node)).startswith("not safe") and text in a)


def expect_no_fault(node):
    wait_until("the node could join again", lambda: not faults(node) and stop_answer(node).startswith("safe to stop"))


@contextlib.contextmanager
def changed(node, *names):
    """Yields the paths of files of the node, and restores those files afterwards."""
    paths = [pathlib.Path(node.dir, name) for name in names]
    for path in paths:
        shutil.copy(path, f"{path}.good")
    yield paths
    for path in paths:
        os.replace(f"{path}.good", path)
    expect_no_fault(node)


@pytest.fixture
def members(start, ca):
    """Three members with TLS between them. Each member has its own copies of the files."""
    c = RaftCluster(config=ONE_SHARD_MEMORY, peer_scheme="https")
    for n in c.nodes:
        for source in (ca.cert, ca.path("node.pem"), ca.path("node.key")):
            shutil.copy(source, n.dir)
        shutil.copy(c.secret, f"{n.dir}/secret")
        n.extra["links"] = {"listen": n.link_port, "secret_file": "secret", "tls": True}
        n.extra["tls"] = {"peer_cert_file": "node.pem", "peer_key_file": "node.key", "peer_ca_file": "ca.pem"}
    start(c)
    for n in c.nodes:
        n.wait_stat("repl_peers_online", 2)
    return c.nodes


def sign(ca, path, start="20200101000000Z", end="20900101000000Z", extensions="subjectAltName=IP:127.0.0.1"):
    (ca.dir / "special").write_text(extensions.replace(";", "\n"))
    (ca.dir / "index").write_text("")
    (ca.dir / "dates.cnf").write_text("[ca]\ndefault_ca = own\n[own]\ndatabase = index\ndefault_md = sha256\npolicy = any\n"
                                      "new_certs_dir = .\nrand_serial = yes\n[any]\ncommonName = supplied\n")
    ca.openssl("ca", "-batch", "-notext", "-config", "dates.cnf", "-cert", "ca.pem", "-keyfile", "ca.key", "-in", "node.csr",
               "-startdate", start, "-enddate", end, "-extfile", "special", "-out", path)


def test_mistyped_address_of_a_listener(members):
    address = "198.51.100.22"
    for option, change in {"nats.listen": {"nats": {"listen": f"{address}:4222"}},
                           "metrics.listen": {"metrics": {"listen": f"{address}:9100"}},
                           "listen_client_urls": {"listen_client_urls": [f"http://{address}:2379"]},
                           "listen_peer_urls": {"listen_peer_urls": [f"https://{address}:2380"]}}.items():
        with changed(members[0], "config.yml") as (config,):
            config.write_text(json.dumps(json.loads(config.read_text()) | change))
            expect_fault(members[0], f"the address {address} of {option}")


@pytest.mark.repetition
def test_mistyped_device_of_a_port(members):
    for port, text in (({"device": "00ff:00:10.0"}, "no PCI device 00ff:00:10.0"),
                       ({"device": "net_bonding0", "members": ["00ff:00:11.0", "00ff:00:12.0"]}, "no PCI device 00ff:00:11.0"),
                       ({"device": "net_af_packet0,iface=missing0"}, "interface missing0")):
        with changed(members[0], "config.yml") as (config,):
            config.write_text(json.dumps(json.loads(config.read_text()) | {"ports": [port | {"ipv4": "10.91.0.11/24"}]}))
            expect_fault(members[0], text)


@pytest.mark.parametrize("usage", ["serverAuth", "clientAuth"])
def test_a_new_cluster_names_the_missing_usage(enter, ca, usage):
    sign(ca, ca.path("node.pem"), extensions=f"subjectAltName=IP:127.0.0.1;extendedKeyUsage={usage}")
    c = enter(RaftCluster(2, {**ONE_SHARD_MEMORY, "tls": ca.peer_options()}, peer_scheme="https"))
    for n in c.nodes:
        n.wait_log("this node is new and waits")
        for text in n.log_text(), n.run_ctl("doctor", status=1).stdout:
            assert "purpose" in text and "serverAuth and clientAuth" in text
            assert "start every node" not in text


def test_https_peer_urls_need_a_choice_for_the_links(ca):
    node = RaftCluster(2, {**ONE_SHARD_MEMORY, "tls": ca.peer_options()}, peer_scheme="https").nodes[0]
    node.extra["links"] = {"listen": node.link_port, "secret_file": node.cluster.secret}
    status, messages = node.check_config()
    assert status != 0 and "links.tls: missing" in messages
    assert "links.tls: missing" in run(build.program("ringpostd"), "--config", "config.yml", cwd=node.dir, status=status).stderr
    for node.extra["links"]["tls"] in True, False:
        assert node.check_config() == (0, "")


@pytest.mark.parametrize("has_tls_links", [True, False])
def test_check_config_finds_a_certificate_from_a_ca_for_servers(ca, has_tls_links):
    node = RaftCluster(2, {**ONE_SHARD_MEMORY, "tls": ca.peer_options()}, peer_scheme="https").nodes[0]
    node.extra["links"] = {"listen": node.link_port, "secret_file": node.cluster.secret, "tls": has_tls_links}
    ca.openssl("req", "-x509", "-key", "ca.key", "-out", "ca.pem", "-subj", "/CN=test-ca", "-addext", "extendedKeyUsage=serverAuth")
    status, messages = node.check_config()
    assert status != 0
    assert all(text in messages for text in ("peers would refuse the certificate", "node.pem", "purpose", "each of its CAs"))


def test_certificates(members, ca, tmp_path):
    node, stranger = members[0], Authority(tmp_path / "stranger", "stranger")
    expect_no_fault(node)
    for options, text in (({"end": "20210101000000Z"}, "has expired"), ({"start": "20890101000000Z"}, "not yet valid"),
                          ({"extensions": "subjectAltName=DNS:elsewhere"}, "for the host 127.0.0.1"),
                          ({"extensions": "subjectAltName=IP:127.0.0.1;extendedKeyUsage=serverAuth"}, "purpose"),
                          ({"extensions": "subjectAltName=IP:127.0.0.1;extendedKeyUsage=clientAuth"}, "purpose")):
        with changed(node, "node.pem") as (certificate,):
            sign(ca, certificate, **options)
            expect_fault(node, text)
    with changed(node, "node.pem", "node.key", "ca.pem") as (certificate, key, authority):
        shutil.copy(stranger.path("node.key"), key)
        expect_fault(node, "could not start again")
        shutil.copy(stranger.path("node.pem"), certificate)
        expect_fault(node, "peers would refuse the certificate node.pem")
        # The files now agree with each other, so only the peers can tell.
        shutil.copy(stranger.cert, authority)
        expect_fault(node, "refuses the other's certificate")
    with changed(node, "node.key") as (key,):
        key.unlink()
        expect_fault(node, "tls.peer_key_file (node.key) cannot be read: No such file")
        os.mkfifo(key)
        node.wait_log("node.key is a FIFO")
        expect_fault(node, "FIFO")

    with changed(node, "node.pem") as (certificate,):
        sign(ca, certificate, end="20380101000000Z")
        metric = 'ringpost_certificate_expiry_timestamp_seconds{option="tls.peer_%s_file"}'
        wait_until("the metric has the new date", lambda: metric % "cert" + " 2145916800" in node.ctl("stats"))
        ca_expiry = node.ctl("stats").split(metric % "ca")[1].split()[0]
        assert 399 < (int(ca_expiry) - time.time()) / 86400 < 401


def test_secrets(members):
    node, peer, _ = members
    with changed(node, "secret") as (secret,):
        secret.chmod(0o644)
        expect_fault(node, "has mode 644")
        secret.chmod(0o600)
        secret.write_text("short")
        expect_fault(node, "holds 5 bytes")
        secret.write_text(OTHER_SECRET)
        expect_fault(node, "the secret is wrong")
        assert not faults(peer)
        # The open connections survive the reload, and the file equals the secret in use.
        node.ctl("reload")
        expect_fault(node, "to 2 of 2 peers")
        wait_until("the peer warns", lambda: any(f.startswith("warning") and "1 of 2" in f for f in faults(peer)))
    node.ctl("reload")

    with changed(node, "config.yml") as (config,):
        config.write_text("links: {secret_fiel: secret}")
        expect_fault(node, "its configuration has errors")


@pytest.mark.repetition
def test_rotation(members):
    """Each step of a rotation is safe before and after its reload, but a step that is left out is not."""
    def set_secrets(n, current, previous):
        n.extra["links"].update(secret_file=current, previous_secret_file=previous)
        n.write_config()

    for n in members:
        write_private(f"{n.dir}/new", OTHER_SECRET)
    for step in (("secret", "new"), ("new", "secret"), ("new", "")):
        if step == ("new", "secret"):
            set_secrets(members[0], "new", "")
            expect_fault(members[0], "lack the secret with which the peers still connect")
        for n in members:
            set_secrets(n, *step)
            expect_no_fault(n)
            n.ctl("reload")
            expect_no_fault(n)


def leased(path):
    """Opens a file with a write lease, which makes every other open() block, as a hung file system would."""
    file = open(path, "rb+")
    fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
    fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    return file


def test_hung_file(start):
    c = start(SecureCluster(nodes=2))
    node = c.nodes[0]
    expect_no_fault(node)
    path = pathlib.Path(node.dir, "peer.pem")
    shutil.copy(path, f"{path}.new")
    with leased(f"{path}.new") as file:
        os.replace(file.name, path)
        expect_fault(node, "reading tls.peer_cert_file hangs")
        node.etcdctl("put", "still", "serving")
    expect_no_fault(node)
    node.wait_log("certificates reloaded")


def test_slow_check_is_no_hung_file(start):
    """Together, the steps take longer than a hung file is given, as they do on an overloaded host."""
    def release_late(file):
        with file:
            wait_until(f"the node opens {file.name}", lambda: fcntl.fcntl(file, fcntl.F_GETLEASE) != fcntl.F_WRLCK)
            time.sleep(0.8)

    def answer_with_slow_files():
        expect_no_fault(node)
        files = [leased(node.extra["tls"][option]) for option in ("cert_file", "key_file", "peer_cert_file", "peer_ca_file")]
        with concurrent.futures.ThreadPoolExecutor(1 + len(files)) as pool:
            answer = pool.submit(stop_answer, node)
            list(pool.map(release_late, files))
        return answer.result()

    node = start(SecureCluster(nodes=1)).nodes[0]
    # A stall of the test itself would make a file really hang.
    assert any(answer_with_slow_files().startswith("safe to stop") for _ in range(3))
