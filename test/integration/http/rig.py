# SPDX-License-Identifier: Apache-2.0
"""The servers and clients around ringpost-http."""
import base64
import dataclasses
import http.client
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile

from clients.sdk.drivers import DRIVERS, Worker
from harness.common import WAIT_S, as_bytes, run, wait_until
from harness.http_proxy import FrontDoor, Relay
from harness.ports import free_port

# The steps of a Script besides bytes and seconds. backend.py describes them.
GATE, DEAF, FLOOD, CLOSE, TIRED, UNREAD, JETTY = ["gate"], ["deaf"], ["flood"], ["close"], ["tired"], ["unread"], ["jetty"]
LAST_CHUNK = b"0\r\n\r\n"
# The result of a request without a Script.
OK = (200, b"ok")
# These options turn the host's settings and proxies off.
CURL = ["curl", "-q", "--noproxy", "*", "--silent", "--show-error", "--max-time", str(2 * WAIT_S)]


def head(status, *fields):
    return "".join(f"{line}\r\n" for line in (f"HTTP/1.1 {status} Reason", *fields, "")).encode("latin-1")


def whole(status=200, body=b"ok", *fields):
    return head(status, f"Content-Length: {len(body)}", *fields) + body


def chunk(data):
    return b"%x\r\n%s\r\n" % (len(data), data)


STREAM = head(200, "Content-Type: text/event-stream", "Transfer-Encoding: chunked")


class Script:
    """How any Backend answers the requests that have the fields in `fields`. A number is a pause in seconds."""

    def __init__(self, *steps):
        steps = [["send", step.decode("latin-1")] if isinstance(step, bytes) else step for step in steps]
        steps = [["sleep", step] if isinstance(step, float) else step for step in steps]
        with tempfile.NamedTemporaryFile("w", prefix="script-", delete=False) as file:
            json.dump(steps, file)
        self.path, self.opened = file.name, 0
        self.fields = {"X-Script": self.path}
        self.curl = ["-H", f"X-Script: {self.path}"]

    def open(self):
        """Opens the next gate."""
        pathlib.Path(f"{self.path}.{self.opened}").touch()
        self.opened += 1


@dataclasses.dataclass
class Request:
    """A request as a Backend has seen it. `running` counts the requests that the Backend had then, including this one.

    `port` is the relay's end of the connection.
    """
    method: str
    target: str
    fields: list
    body: bytes
    running: int
    port: int

    def field(self, name):
        return ", ".join(value for other, value in self.fields if other.lower() == name.lower())


class Backend:
    """A process of backend.py."""

    def __init__(self, kind="threads", tls_files=()):
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="backend-"))
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.url = f"{'https' if tls_files else 'http'}://{self.address}"
        self.argv = [sys.executable, "-IS", pathlib.Path(__file__).with_name("backend.py"), self.dir, str(self.port), kind,
                     *tls_files]
        self.events = open(self.dir / "events", "a+b")
        self.unread = b""
        self.seen, self.left = [], []

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *exception):
        self.kill()
        self.events.close()

    def start(self):
        self.process = subprocess.Popen(self.argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        assert self.process.stdout.readline() == b"listening\n"

    def kill(self):
        with self.process:
            self.process.kill()

    def answer_all(self, script):
        replace_file(self.dir / "script", pathlib.Path(script.path).read_bytes())

    def requests(self):
        *lines, self.unread = (self.unread + self.events.read()).split(b"\n")
        for e in map(json.loads, lines):
            if e["event"] == "left":
                self.left.append(e["target"])
            else:
                self.seen.append(Request(e["method"], e["target"], e["fields"], base64.b64decode(e["body"]), e["running"],
                                         e["port"]))
        return self.seen

    def targets(self):
        return [request.target for request in self.requests()]

    def wait_request(self, target):
        wait_until(f"the server has {target}", lambda: target in self.targets())

    def wait_left(self, target):
        wait_until(f"the connection of {target} is closed", lambda: self.requests() and target in self.left)


@dataclasses.dataclass
class Reply:
    status: int
    fields: http.client.HTTPMessage
    body: bytes

    @property
    def result(self):
        return self.status, self.body

    @property
    def error(self):
        """The status and the code of the front door's own error."""
        code = json.loads(self.body)["error"]["code"] if self.fields["Ringpost-Error"] else None
        return self.status, code

    @property
    def message(self):
        return json.loads(self.body)["error"]["message"]


class Call(http.client.HTTPConnection):
    """A request that has been sent on a connection of its own. Closing the Call leaves the request."""

    def __init__(self, door, target, fields=None, body=None, method=None):
        super().__init__(door.address, timeout=WAIT_S)
        self.request(method or ("GET" if body is None else "POST"), target, body, fields or {})

    def reply(self):
        response = self.getresponse()
        reply = Reply(response.status, response.headers, response.read())
        self.close()
        return reply


def fetch(*arguments, **options):
    return Call(*arguments, **options).reply()


def curl(*arguments, **options):
    """Runs curl with the options of common.run(), and returns the output as bytes."""
    return run(*CURL, *arguments, text=False, **options).stdout


def start_curl(*arguments):
    return subprocess.Popen([*CURL, "--no-buffer", *arguments], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, bufsize=0)


def tls_options(ca):
    return f"--tls-cert={ca.path('node.pem')}", f"--tls-key={ca.path('node.key')}"


def read_until(stream, ending):
    """Reads a socket's file or a pipe up to some bytes, and no further."""
    data = b""
    while not data.endswith(ending):
        byte = stream.read(1)
        assert byte, f"the stream has ended after {data}"
        data += byte
    return data


def server_timing_ms(reply, name):
    return int(re.search(rf"\b{name};dur=(\d+)", ", ".join(reply.fields.get_all("Server-Timing")))[1])


def replace_file(path, content):
    pathlib.Path(f"{path}.new").write_bytes(as_bytes(content))
    os.replace(f"{path}.new", path)


class Rig:
    """Starts front doors, relays and servers at the first node of a cluster, and stops them when the test ends."""

    def __init__(self, enter, program, cluster):
        self.enter, self.program, self.cluster = enter, program, cluster
        self.node = cluster.nodes[0]

    def door(self, *arguments, node=None, **options):
        """Starts a front door for the queue "q", and for what the arguments add."""
        return self.enter(FrontDoor(self.program, (node or self.node).nats, "--queue=q", *arguments, **options))

    def relay(self, url, *arguments, queue="q", node=None, **options):
        return self.enter(Relay(self.program, (node or self.node).nats, queue, url, *arguments, **options))

    def server(self, *arguments, kind="threads", **options):
        """Starts a Backend, which has its Relay in `relay`, and waits until the queue has the slots."""
        backend = self.enter(Backend(kind))
        backend.name = f"server-{backend.port}"
        backend.relay = self.relay(backend.url, f"--name={backend.name}", *arguments, **options)
        self.wait_state(backend, "ready", "full")
        return backend

    def sdk_worker(self, queue="q", sdk="python"):
        """Starts a worker of an SDK, whose steps clients/sdk/drivers.py describes."""
        worker = self.enter(Worker(DRIVERS[sdk](), f"nats://{self.node.nats}", queue))
        worker.wait("ready")
        return worker

    def ask(self, *words):
        return json.loads(self.node.run_ctl(*words, "-j", endpoints=self.node.client).stdout)

    def worker(self, name, queue="q"):
        """Returns what `ringpostctl consumers` knows about a worker."""
        return next(row for row in self.ask("consumers", queue)["consumers"] if row["name"] == name)

    def wait_state(self, server, *states):
        wait_until(f"{server.name} is {states}", lambda: self.worker(server.name, server.relay.queue)["state"] in states)

    def wait_jobs(self, count, queue="q"):
        """Waits until a queue has so many jobs, including those that run, and returns them."""
        def listed():
            jobs = self.ask("job", "list", queue)["jobs"]
            return len(jobs) == count and [jobs]
        return wait_until(f"the queue {queue} has {count} jobs", listed)[0]
