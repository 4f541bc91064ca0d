# SPDX-License-Identifier: Apache-2.0
"""Single servers of the etcd API: a ringpostd that only flags configure, and a real etcd to compare it with.

    with Ringpostd("--auth-bcrypt-cost", "4") as ours, Etcd() as theirs:
        assert ours.post("/v3/kv/range", {}) == theirs.post("/v3/kv/range", {})
"""
import contextlib
import functools
import http.client
import json
import os
import signal

from harness import build
from harness.cluster import EXIT_MESSAGES_LOST
from harness.common import WAIT_S, need, run, wait_log_written
from harness.ports import free_port
from harness.servers import Server

# The flags of a Ringpostd without a data directory. Its revisions start at 1, as those of etcd do.
IN_MEMORY = ("--data-dir=", "--kv-initial-revision", "1")


class ApiServer(Server):
    """A server of the etcd API on a loopback port. With `tls`, a client's SSLContext, the port speaks TLS."""

    clean_statuses = (0,)

    def __init__(self, *flags, tls=None):
        super().__init__()
        self.flags, self.tls = [str(flag) for flag in flags], tls
        self.port = free_port()
        self.client = f"127.0.0.1:{self.port}"
        self.url = f"{'https' if tls else 'http'}://{self.client}"

    def __repr__(self):
        return self.program

    def __exit__(self, *exception):
        """Checks that the server stops cleanly, unless the block has failed or has stopped the server."""
        status = self.stop() if self.process and not exception[0] else 0
        log = self.log_text()
        super().__exit__(*exception)
        assert status in self.clean_statuses, f"{self.program} ended with status {status}\n{log[-3000:]}"

    def stop(self):
        """Sends SIGTERM, and returns the exit status."""
        process = self.process
        self.kill(signal.SIGTERM)
        return process.returncode

    def log_text(self):
        wait_log_written(self.process)
        with open(self.log, encoding="utf-8", errors="replace") as f:
            return f.read()

    def answers(self):
        return self.ask("GET", "/health")[0] == 200

    def connect(self, tls=None):
        """Returns an HTTP/1.1 connection. `tls` replaces the usual SSLContext."""
        if self.tls:
            return http.client.HTTPSConnection(self.client, timeout=WAIT_S, context=tls or self.tls)
        return http.client.HTTPConnection(self.client, timeout=WAIT_S)

    def ask(self, method, path, body=None, headers=None, connection=None):
        """Makes an HTTP request, by default on a new connection. Returns the status, the body and the response."""
        headers = headers or {}
        with contextlib.nullcontext(connection) if connection else contextlib.closing(self.connect()) as c:
            c.request(method, path, body, headers, encode_chunked="Transfer-Encoding" in headers)
            response = c.getresponse()
            return response.status, response.read(), response

    def post(self, path, body):
        """Calls the JSON gateway. Returns the status, and the body as JSON or else as text."""
        status, data, _ = self.ask("POST", path, body if isinstance(body, (str, bytes)) else json.dumps(body))
        try:
            return status, json.loads(data)
        except ValueError:
            return status, data.decode()

    def metrics(self):
        """Returns the samples of /metrics by their names, which include the labels."""
        lines = self.ask("GET", "/metrics?all")[1].decode().splitlines()
        samples = (line.rsplit(" ", 1) for line in lines if line and not line.startswith("#"))
        return {name: float(value) for name, value in samples}

    def etcdctl_command(self, *args):
        need("etcdctl")
        return ["etcdctl", "--endpoints", self.url, f"--dial-timeout={WAIT_S}s", f"--command-timeout={WAIT_S}s", *args]

    def etcdctl(self, *args, **options):
        """Runs etcdctl with the options of common.run(), and returns the CompletedProcess."""
        return run(*self.etcdctl_command(*args), **options)

    @functools.cached_property
    def channel(self):
        """A gRPC channel. Only the tests that use it need gRPC's package."""
        from harness import queue_client
        return queue_client.connect(self)


class Ringpostd(ApiServer):
    """A ringpostd without a configuration file, whose default data directory is in the server's folder."""

    program = "ringpostd"
    # The node loses whatever the test has left in the queues.
    clean_statuses = (0, EXIT_MESSAGES_LOST)

    def command(self):
        return [build.program("ringpostd"), "--listen-client-urls", self.url, *self.flags]


class Etcd(ApiServer):
    """A real etcd that does not sync its files. The test is skipped if etcd is not installed."""

    program = "etcd"

    def __init__(self, *flags):
        need("etcd")
        super().__init__(*flags)
        self.peer_url = f"http://127.0.0.1:{free_port()}"
        self.data = os.path.join(self.dir, "data")

    def __exit__(self, *exception):
        Server.__exit__(self, *exception)

    def command(self):
        return ["etcd", "--data-dir", self.data, "--unsafe-no-fsync", "--log-level", "error",
                "--listen-client-urls", self.url, "--advertise-client-urls", self.url,
                "--listen-peer-urls", self.peer_url, "--initial-advertise-peer-urls", self.peer_url,
                "--initial-cluster", f"default={self.peer_url}", *self.flags]
