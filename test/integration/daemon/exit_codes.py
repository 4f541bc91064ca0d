#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests each exit status of ringpostd with its error message, and that no files are left behind.

For a start that fails, --check-config must report the same fault with the same status.

usage: exit_codes.py BINARIES
"""
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import free_port, wait_until

ringpostd = os.path.abspath(os.path.join(sys.argv[1], "ringpostd", "ringpostd"))
ringpostctl = os.path.abspath(os.path.join(sys.argv[1], "ringpostctl", "ringpostctl"))
# A start may fail only after DPDK and the pools are initialized, which is slow on a busy machine.
START_S = 60


def runtime_dir(node):
    base = os.environ.get("RUNTIME_DIRECTORY") or (
        "/var/run" if os.geteuid() == 0 else os.environ.get("XDG_RUNTIME_DIR", "/tmp"))
    return pathlib.Path(base) / "dpdk" / f"ringpost-{node}"


class Case:
    """Runs ringpostd in a new folder until it exits, and checks the status, the output and the cleanup."""

    def __init__(self, root):
        self.root = root

    def fault(self, what, status, texts, *flags, config=None):
        self(what, status, texts, *flags, config=config)
        self(f"--check-config of {what}", status, texts, "--check-config", *flags, config=config)

    def __call__(self, what, status, texts, *flags, config=None):
        folder = pathlib.Path(tempfile.mkdtemp(dir=self.root))
        node = str(uuid.uuid4())
        if config is not None:
            (folder / "config.yml").write_text(config)
        r = subprocess.run([ringpostd, "--node", node, *flags], cwd=folder, capture_output=True,
                           text=True, timeout=START_S, check=False)
        said = r.stdout + r.stderr
        assert r.returncode == status, f"{what}: status {r.returncode}, expected {status}\n{said}"
        for text in texts:
            assert text in said, f"{what}: missing {text!r}:\n{said}"
        assert not runtime_dir(node).exists(), f"{what}: {runtime_dir(node)} is left"
        left = {p.name for p in folder.iterdir()} - {"config.yml"}
        assert not left, f"{what}: left {left}"
        print(f"{status:3} {what}")


def usage(case):
    case("an unknown flag", 2, ["--no-such: unknown flag"], "--no-such")
    case("a flag without its value", 2, ["--log-level: needs a value"], "--log-level")
    case("a flag with a bad value", 2, ["limits.queue_depth", "expected a number"],
         "--limits-queue-depth=none")
    case("--version", 0, ["ringpostd "], "--version")
    case("--help", 0, ["--listen-client-urls", "status"], "--help")


def configuration(case):
    case("--check-config of a good file", 0, ["ok"], "--check-config", config="log_level: debug\n")
    bad = "links:\n  listn: 5\nlimits: {queue_depth: zero}\n"
    wanted = ["config.yml:2:3: error: links.listn: unknown key", "did you mean listen?",
              "config.yml:3:23: error: limits.queue_depth"]
    case("--check-config of a bad file", 11, wanted, "--check-config", config=bad)
    case("a start with a bad file", 11, wanted, config=bad)
    case("--check-config of a bad sink entry", 11, ["postgres.upsert"], "--check-config",
         config="postgres: {url: 'host=localhost', upsert: 'events=table'}\n")
    case.fault("a bad Redis URL", 11, ["store.url"], "--store-url=redis://name", "--store-twin=1")
    case("no YAML", 11, ["config.yml:2:1: error: invalid YAML"], config="links: [\n")
    case("a port without an address", 11, ["ports[0].ipv4"],
         config="ports: [{device: net_memif0}]\n")
    case("tcp without a port", 11, ["links.transport"], "--links-transport", "tcp")


def listeners(case):
    with socket.socket() as busy:
        busy.bind(("127.0.0.1", 0))
        busy.listen()
        taken = f"127.0.0.1:{busy.getsockname()[1]}"
        case.fault("a client port that another program uses", 10, [f"cannot listen on {taken}", "in use"],
                   "--listen-client-urls", taken)
        case.fault("a link port that is in use", 10, ["links.listen", "in use"],
                   "--listen-client-urls", f"127.0.0.1:{free_port()}", "--cluster", str(uuid.uuid4()),
                   "--links-listen", taken.split(":")[1])
    case.fault("an admin socket in a missing folder", 10, ["admin_socket", "No such file"],
               "--listen-client-urls", f"127.0.0.1:{free_port()}", "--admin-socket", "/nonexistent/s")
    free = f"127.0.0.1:{free_port()}"
    for what, option, *flags in (
            ("an address of another host", "listen_client_urls", "--listen-client-urls=192.0.2.1:2379"),
            ("two listeners on one address", "metrics.listen", f"--metrics-listen={free}"),
            ("a NATS address of another host", "nats.listen", "--nats-listen=192.0.2.1:4222"),
            ("two paths of one socket", "shm.socket", "--admin-socket=one.sock", "--shm-socket=./one.sock"),
            ("a socket path that is too long", "shm.socket", "--shm-socket=" + "s" * 120)):
        case.fault(what, 10, [f"{option}: cannot listen on"], f"--listen-client-urls={free}", *flags)
    case("--check-config of a listener on the default NATS address", 10, ["in use by nats.listen"], "--check-config",
         f"--listen-client-urls={free}", "--metrics-listen=localhost:4222")


def start(case, root):
    secret = os.path.join(root, "secret")
    with open(os.open(secret, os.O_CREAT | os.O_WRONLY, 0o644), "w", encoding="ascii") as f:
        f.write("x" * 40)
    os.chmod(secret, 0o644)
    case.fault("a secret that others may read", 13, [secret, "mode 644"], "--links-secret-file", secret)
    os.chmod(secret, 0o600)
    os.truncate(secret, 5)
    case.fault("a secret that is too short", 13, [secret, "holds 5 bytes"], "--links-secret-file", secret)
    os.unlink(secret)
    case.fault("no secret", 13, [secret, "cannot be read"], "--links-secret-file", secret)
    case.fault("no root password", 13, ["auth.root_password_file"], "--auth-required=true",
               f"--auth-root-password-file={secret}")
    case.fault("no JWT key", 13, ["JWT key", secret], "--auth-token=jwt-hs256", f"--auth-jwt-private-key={secret}")
    case.fault("a JWT without a key", 13, ["set auth.jwt_private_key"], "--auth-token=jwt-rs256")
    case.fault("no certificate", 13, [secret], f"--listen-client-urls=https://127.0.0.1:{free_port()}",
               f"--tls-cert-file={secret}", f"--tls-key-file={secret}")
    case.fault("an unknown user", 13, ["there is no user"], "--user=no-such-user")
    case.fault("a data directory below a file", 13, ["data_dir"], "--data-dir=/dev/null/data")
    link = os.path.join(root, "link")
    os.symlink("/nonexistent/data", link)
    case.fault("a data directory that is a broken link", 13, ["data_dir"], f"--data-dir={link}")


def host(case):
    case.fault("hugepages that do not exist", 14, ["dpdk.hugepages: 1000000 MiB wanted", "nr_hugepages"],
               "--dpdk-hugepages", "on", "--dpdk-memory-mib", "1000000")
    case.fault("memory that does not exist", 14, ["dpdk.memory_mib: 1000000 MiB wanted"],
               "--dpdk-hugepages", "off", "--dpdk-memory-mib", "1000000")
    case.fault("too little memory", 14, ["dpdk.memory_mib", "raise it"], "--dpdk-memory-mib", "40")
    case.fault("a CPU that does not exist", 14, ["shards.cpus: CPU 1000"], "--shards-cpus", "1000")


def port(case):
    def wants(what, texts, device, test=case.fault):
        test(what, 15, ["ports[0]: ", *texts], "--listen-client-urls", f"127.0.0.1:{free_port()}",
             config=f"ports: [{{device: '{device}', ipv4: 10.77.0.1/24}}]\n"
             "dpdk: {hugepages: off, memory_mib: 128}\n")

    wants("a memif socket in a missing folder", ["/nonexistent/s", "the folder must exist"],
          "net_memif0,role=server,socket-abstract=no,socket=/nonexistent/s")
    wants("a vhost socket in a missing folder", ["/nonexistent/s"], "net_vhost0,iface=/nonexistent/s")
    wants("an interface that does not exist", ["net_af_packet0", "No such device"],
          "net_af_packet0,iface=rp-nonexistent")
    wants("a driver that does not exist", ["net_nosuch0"], "net_nosuch0", test=case)


def signals(root):
    for sig in (signal.SIGTERM, signal.SIGINT):
        at, node = free_port(), str(uuid.uuid4())
        sock = os.path.join(root, "admin.sock")
        log = open(os.path.join(root, "log"), "w+", encoding="utf-8")
        p = subprocess.Popen([ringpostd, "--node", node, "--listen-client-urls", f"127.0.0.1:{at}",
                              "--admin-socket", sock], cwd=root, stdout=log, stderr=log)

        def serves():
            socket.create_connection(("127.0.0.1", at)).close()
            return True

        try:
            wait_until("the node accepts connections", START_S, serves)
            p.send_signal(signal.SIGHUP)
            time.sleep(0.2)
            assert p.poll() is None, "the node exited on SIGHUP"
            p.send_signal(sig)
            status = p.wait(timeout=20)
        finally:
            if p.poll() is None:
                p.kill()
                p.wait()
        log.seek(0)
        assert status == 0, f"{sig.name}: status {status}\n{log.read()}"
        log.close()
        assert not runtime_dir(node).exists() and not os.path.exists(sock), f"{sig.name}: left files"
        print(f"  0 {sig.name}")


def check_beside_a_running_node(case, root):
    address = f"127.0.0.1:{free_port()}"
    flags = ["--listen-client-urls", address, "--nats-listen", ""]
    with subprocess.Popen([ringpostd, *flags], cwd=root, stderr=subprocess.DEVNULL) as node:
        try:
            wait_until("the node answers", START_S, lambda: subprocess.run(
                [ringpostctl, "--endpoints", address, "nodes"], capture_output=True, check=True))
            case("--check-config beside a running node", 0, ["seems to be running"], "--check-config", *flags)
        finally:
            node.terminate()


def ctl():
    for what, status, text, *args in (
            ("ringpostctl without a command", 2, "usage:"),
            ("ringpostctl with an unknown flag", 2, "--nope", "--nope"),
            ("ringpostctl with an invalid address", 2, "is not an address", "--endpoint", "::::", "stats"),
            ("ringpostctl with an unreachable node", 1, "cannot reach", f"--endpoint=127.0.0.1:{free_port()}", "stats")):
        r = subprocess.run([ringpostctl, *args], capture_output=True, text=True, timeout=20, check=False)
        assert r.returncode == status and text in r.stderr, f"{what}: {r}"
        print(f"  {status} {what}")


def main():
    root = tempfile.mkdtemp(prefix="ringpost-exit-")
    case = Case(root)
    try:
        usage(case)
        configuration(case)
        listeners(case)
        start(case, root)
        host(case)
        port(case)
        signals(root)
        check_beside_a_running_node(case, root)
        ctl()
    finally:
        shutil.rmtree(root)


main()
