# SPDX-License-Identifier: Apache-2.0
"""Tests each exit status of ringpostd with its error message, and that no files are left behind."""
import os
import pathlib
import signal
import socket
import tempfile
import uuid

import pytest

from harness import build
from harness.common import run, wait_until, write_private
from harness.ports import free_port
from harness.standalone import Ringpostd

pytestmark = pytest.mark.core


def runtime_dir(node):
    base = os.environ.get("RUNTIME_DIRECTORY") or (
        "/var/run" if os.geteuid() == 0 else os.environ.get("XDG_RUNTIME_DIR", "/tmp"))
    return pathlib.Path(base) / "dpdk" / f"ringpost-{node}"


def exits(what, status, texts, *flags, config=None):
    """Runs ringpostd in a new folder until it exits, and checks the status, the output and the cleanup."""
    folder, node = pathlib.Path(tempfile.mkdtemp()), uuid.uuid4()
    if config is not None:
        (folder / "config.yml").write_text(config)
    # Without root, the test shares the host's network, where another program may have the default port.
    if not any(str(flag).startswith("--listen-client-urls") for flag in flags):
        flags = (f"--listen-client-urls=127.0.0.1:{free_port()}", *flags)
    result = run(build.program("ringpostd"), "--node", node, *flags, cwd=folder, status=status)
    for text in texts:
        assert text in result.stdout + result.stderr, what
    assert not runtime_dir(node).exists(), what
    left = {path.name for path in folder.iterdir()} - {"config.yml"}
    # A start locks its data directory before it opens a port or a listener.
    assert not left or ("--check-config" not in flags and status >= 10 and left.pop().endswith(".data") and not left), what


def refused(what, status, texts, *flags, config=None):
    """A start fails, and --check-config reports the same fault with the same status."""
    exits(what, status, texts, *flags, config=config)
    exits(f"--check-config of {what}", status, texts, "--check-config", *flags, config=config)


def test_usage():
    exits("an unknown flag", 2, ["--no-such: unknown flag"], "--no-such")
    exits("EAL's CPUs", 2, ["-l: the node takes no EAL arguments", "--shards-cpus", "omit the separator"], "-l", "0-1", "--")
    exits("other EAL arguments", 2, ["dpdk.extra_args", "--ports-device", "--dpdk-hugepages"], "-n4", "--vdev=x", "--no-huge")
    exits("a flag without its value", 2, ["--log-level: needs a value"], "--log-level")
    exits("a flag with a bad value", 2, ["limits.queue_depth", "expected a number"], "--limits-queue-depth=none")
    exits("--version", 0, ["ringpostd "], "--version")
    exits("--help", 0, ["--listen-client-urls", "--help-all"], "--help")
    exits("--help-all", 0, ["--links-heartbeat-ms", "Exit status"], "--help-all")


def test_configuration():
    exits("--check-config of a good file", 0, ["ok"], "--check-config", config="log_level: debug\n")
    exits("--check-config without a file", 0, ["no file was read"], "--check-config")
    bad = "links:\n  listn: 5\nlimits: {queue_depth: zero}\n"
    wanted = ["config.yml:2:3: error: links.listn: unknown key", "did you mean listen?",
              "config.yml:3:23: error: limits.queue_depth"]
    exits("--check-config of a bad file", 11, wanted, "--check-config", config=bad)
    exits("a start with a bad file", 11, wanted, config=bad)
    exits("--check-config of a bad sink entry", 11, ["postgres.upsert"], "--check-config",
          config="postgres: {url: 'host=localhost', upsert: 'events=table'}\n")
    refused("a bad Redis URL", 11, ["store.url"], "--store-url=redis://name", "--store-twin=1")
    exits("no YAML", 11, ["config.yml:2:1: error: invalid YAML"], config="links: [\n")
    exits("a port without an address", 11, ["ports[0].ipv4"], config="ports: [{device: net_memif0}]\n")
    exits("tcp without a port", 11, ["links.transport"], "--links-transport", "tcp")


def test_listeners():
    with socket.create_server(("127.0.0.1", 0)) as busy:
        taken = f"127.0.0.1:{busy.getsockname()[1]}"
        refused("a client port that another program uses", 10, [f"cannot listen on {taken}", "in use"],
                "--listen-client-urls", taken)
        refused("a link port that is in use", 10, ["links.listen", "in use"],
                "--listen-client-urls", f"127.0.0.1:{free_port()}", "--cluster", str(uuid.uuid4()),
                "--links-listen", taken.split(":")[1])
    refused("a configuration file that is missing", 11, ["none.yml", "no such file"], "--config", "none.yml")
    refused("an admin socket in a missing folder", 10, ["admin_socket", "No such file"],
            "--listen-client-urls", f"127.0.0.1:{free_port()}", "--admin-socket", "/nonexistent/s")
    free = f"127.0.0.1:{free_port()}"
    for what, option, *flags in (
            ("an address of another host", "listen_client_urls", "--listen-client-urls=192.0.2.1:2379"),
            ("two listeners on one address", "metrics.listen", f"--metrics-listen={free}"),
            ("a NATS address of another host", "nats.listen", "--nats-listen=192.0.2.1:4222"),
            ("two paths of one socket", "shm.socket", "--admin-socket=one.sock", "--shm-socket=./one.sock"),
            ("a socket path that is too long", "shm.socket", "--shm-socket=" + "s" * 120)):
        refused(what, 10, [f"{option}: cannot listen on"], f"--listen-client-urls={free}", *flags)
    exits("--check-config of a listener on the default NATS address", 10, ["in use by nats.listen"], "--check-config",
          f"--listen-client-urls={free}", "--metrics-listen=localhost:4222")


def test_files_and_users(tmp_path):
    secret = write_private(tmp_path / "secret", "x" * 40)
    os.chmod(secret, 0o644)
    refused("a secret that others may read", 13, [secret, "mode 644"], "--links-secret-file", secret)
    os.chmod(secret, 0o600)
    os.truncate(secret, 5)
    refused("a secret that is too short", 13, [secret, "holds 5 bytes"], "--links-secret-file", secret)
    os.unlink(secret)
    refused("no secret", 13, [secret, "cannot be read"], "--links-secret-file", secret)
    refused("no root password", 13, ["auth.root_password_file"], "--auth-required=true",
            f"--auth-root-password-file={secret}")
    refused("no JWT key", 13, ["JWT key", secret], "--auth-token=jwt-hs256", f"--auth-jwt-private-key={secret}")
    refused("a JWT without a key", 13, ["set auth.jwt_private_key"], "--auth-token=jwt-rs256")
    refused("no certificate", 13, [secret], f"--listen-client-urls=https://127.0.0.1:{free_port()}",
            f"--tls-cert-file={secret}", f"--tls-key-file={secret}")
    refused("an unknown user", 13, ["there is no user"], "--user=no-such-user")
    refused("a data directory below a file", 13, ["data_dir"], "--data-dir=/dev/null/data")
    link = tmp_path / "link"
    os.symlink("/nonexistent/data", link)
    refused("a data directory that is a broken link", 13, ["data_dir"], f"--data-dir={link}")


def test_host():
    # Rootless Podman hides this folder.
    remedy = "nr_hugepages" if os.path.isdir("/sys/kernel/mm/hugepages") else "CONFIG_HUGETLBFS"
    refused("hugepages that do not exist", 14, ["dpdk.hugepages: 1000000 MiB wanted", remedy],
            "--dpdk-hugepages", "on", "--dpdk-memory-mib", "1000000")
    refused("memory that does not exist", 14, ["dpdk.memory_mib: 1000000 MiB wanted"],
            "--dpdk-hugepages", "off", "--dpdk-memory-mib", "1000000")
    refused("too little memory", 14, ["dpdk.memory_mib", "raise it"], "--dpdk-memory-mib", "40")
    refused("a CPU that does not exist", 14, ["shards.cpus: CPU 1000"], "--shards-cpus", "1000")


def test_ports():
    def device_fails(what, texts, device, test=refused):
        test(what, 15, ["ports[0]: ", *texts], "--listen-client-urls", f"127.0.0.1:{free_port()}",
             config=f"ports: [{{device: '{device}', ipv4: 10.77.0.1/24}}]\n"
             "dpdk: {hugepages: off, memory_mib: 128}\n")

    device_fails("a memif socket in a missing folder", ["/nonexistent/s", "the folder must exist"],
                 "net_memif0,role=server,socket-abstract=no,socket=/nonexistent/s")
    device_fails("a vhost socket in a missing folder", ["/nonexistent/s"], "net_vhost0,iface=/nonexistent/s")
    device_fails("an interface that does not exist", ["net_af_packet0", "No such device"], "net_af_packet0,iface=rp-nonexistent")
    device_fails("a driver that does not exist", ["net_nosuch0"], "net_nosuch0", test=exits)


class Listening(Ringpostd):
    """A node that accepts connections, but may not be ready yet."""

    def answers(self):
        socket.create_connection(("127.0.0.1", self.port)).close()
        return True


@pytest.mark.parametrize("stop_signal", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])
def test_signals(enter, tmp_path, stop_signal):
    """A node survives SIGHUP, and --check-config recognises the node. The other signals stop it cleanly."""
    node_uuid, admin = uuid.uuid4(), tmp_path / "admin.sock"
    node = enter(Listening("--node", node_uuid, "--admin-socket", admin, "--nats-listen", ""))
    process = node.process
    node.send(signal.SIGHUP)
    wait_until("the node answers", lambda: run(build.program("ringpostctl"), "--endpoints", node.client, "nodes"))
    exits("--check-config beside a running node", 0, ["seems to be running"], "--check-config",
          "--listen-client-urls", node.client, "--nats-listen", "")
    assert process.poll() is None
    node.kill(stop_signal)
    assert process.returncode == 0
    assert "messages are lost" not in node.log_text()
    assert not runtime_dir(node_uuid).exists() and not admin.exists()


def test_ringpostctl():
    ringpostctl = build.program("ringpostctl")
    assert "usage:" in run(ringpostctl, status=2).stderr
    assert "--nope" in run(ringpostctl, "--nope", status=2).stderr
    assert "is not an address" in run(ringpostctl, "--endpoint", "::::", "stats", status=2).stderr
    assert "cannot reach" in run(ringpostctl, f"--endpoint=127.0.0.1:{free_port()}", "stats", status=1).stderr
