# SPDX-License-Identifier: Apache-2.0
"""Builds and runs the two commands of ringpost-http.

    with Relay(program(), node.nats, "q", "http://127.0.0.1:7860") as relay, FrontDoor(program(), node.nats, "--queue=q") as door:
        run("curl", f"{door.url}/q/q/generate")

Entering the block waits until the command is ready. Leaving the block kills the command, and fails after a report of
the race detector or a panic.
"""
import contextlib
import json
import os
import pathlib
import re
import subprocess
import tempfile
import urllib.error
import urllib.request

from harness import build, toolchains
from harness.common import WAIT_S, wait_until
from harness.ports import free_port

SOURCE = build.ROOT / "app/ringpost-http"
METRIC_PREFIX = "ringpost_http_"
FAULT_REPORT = re.compile(r"WARNING: DATA RACE|^panic: |^fatal error: |http: panic serving", re.M)


def has_race_detector():
    """The detector needs a second build of Go's standard library, so only the long tests and the sanitizer builds get it."""
    return bool(os.environ.get("RP_TEST_IS_LONG")) or build.is_sanitized()


def go(command, *arguments):
    """Runs a Go command in the program's module."""
    race = has_race_detector()
    return toolchains.go(SOURCE, command, f"-race={race}", *arguments, CGO_ENABLED="1" if race else "0")


def program():
    """Returns the path of the program. A test that calls this needs the marker `downloads`."""
    def make(folder):
        go("build", "-o", folder / "ringpost-http")
    sources = [path for path in sorted(SOURCE.iterdir()) if not path.name.endswith("_test.go")]
    name = "ringpost-http-race" if has_race_detector() else "ringpost-http"
    return str(toolchains.cached(name, [*sources, build.ROOT / "lib/sdk/go"], make) / "ringpost-http")


class Command:
    """A process of ringpost-http. `servers` has the nodes' NATS addresses, and `options` are those of Popen."""

    def __init__(self, path, servers, *arguments, env=None, **options):
        self.monitor = f"127.0.0.1:{free_port()}"
        self.argv = [path, *map(str, arguments), f"--servers={servers}", f"--metrics={self.monitor}"]
        # The race detector would otherwise sleep for a second at the exit.
        self.options = {"env": {**os.environ, "GORACE": "atexit_sleep_ms=0", **(env or {})}, **options}
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix=f"{arguments[0]}-"))
        self.process = None

    def __enter__(self):
        self.start()
        self.wait_ready()
        return self

    def __exit__(self, *exception):
        self.kill()
        assert not FAULT_REPORT.search(self.log_text()), self.log_text()

    @contextlib.contextmanager
    def unready(self):
        """Is `with self:` for a command that cannot become ready yet."""
        self.start()
        try:
            yield self
        finally:
            self.__exit__()

    def start(self):
        with open(self.dir / "output", "ab") as output, open(self.dir / "log", "ab") as log:
            self.process = subprocess.Popen(self.argv, **{"stdin": subprocess.DEVNULL, "stdout": output, "stderr": log,
                                                          **self.options})

    def wait_ready(self):
        wait_until(f"{self.argv} is ready", lambda: self.process.poll() is not None or self.is_ready())
        assert self.process.poll() is None, f"{self.argv} has exited: {self.log_text()}"

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        """Sends SIGTERM, and returns the exit status."""
        self.process.terminate()
        return self.process.wait(WAIT_S)

    def log_text(self):
        return (self.dir / "log").read_text(errors="replace")

    def wait_log(self, text, count=1):
        wait_until(f"the log of {self.argv} has {text!r}", lambda: self.log_text().count(text) >= count)

    def probe(self, path):
        """Returns the status and the text of a path at the address of the metrics."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            response = opener.open(f"http://{self.monitor}{path}", timeout=WAIT_S)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode()

    def is_ready(self):
        return self.probe("/readyz")[0] == 200

    def metric(self, name, **labels):
        """Returns the sum of the series of a metric, such as "requests_total", that have these labels."""
        series = re.findall(rf"^{METRIC_PREFIX}{name}(\{{.*\}})? (\S+)$", self.probe("/metrics")[1], re.M)
        wanted = [f'{label}="{value}"' for label, value in labels.items()]
        return sum(float(value) for text, value in series if all(pair in text for pair in wanted))

    def wait_metric(self, name, value, **labels):
        wait_until(f"{name} {labels} is {value}", lambda: self.metric(name, **labels) == value)


class FrontDoor(Command):
    """The command `serve`, at `url`."""

    def __init__(self, path, servers, *arguments, **options):
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        has_tls = any(str(argument).startswith("--tls-cert") for argument in arguments)
        self.url = f"{'https' if has_tls else 'http'}://{self.address}"
        super().__init__(path, servers, "serve", f"--listen={self.address}", *arguments, **options)

    def access_log(self):
        """Returns the complete lines of the access log as dictionaries."""
        return [json.loads(line) for line in (self.dir / "output").read_text().split("\n")[:-1]]


class Relay(Command):
    """The command `work`. It is ready once its server is healthy, which may be before the queue knows of its slots."""

    def __init__(self, path, servers, queue, to, *arguments, **options):
        self.queue = queue
        super().__init__(path, servers, "work", queue, f"--to={to}", *arguments, **options)
