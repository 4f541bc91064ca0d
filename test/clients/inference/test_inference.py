# SPDX-License-Identifier: Apache-2.0
"""Runs docs/examples/inference: the stock openai client, two front doors at two nodes, a relay and a model server."""
import contextlib
import http.client
import io
import json
import os
import signal
import socket
import socketserver
import sys
import threading
import time
import types

import psutil
import pytest

from clients.programs import DOWNLOADS, HERE, Program, torch_python
from harness import build, http_proxy, timing, toolchains
from harness.cluster import Cluster
from harness.common import run, wait_until
from harness.http_proxy import FrontDoor, Relay
from harness.nats_wire import with_listeners
from harness.ports import free_port

pytestmark = DOWNLOADS

EXAMPLE = build.ROOT / "docs/examples/inference"
MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
SLOW_S = 900
SHORT_TOKENS, ENDLESS_TOKENS = 16, 8000


class Tap(socketserver.ThreadingTCPServer):
    """Forwards connections to a port. `connections` has the bytes that each connection has sent and received."""
    daemon_threads = True

    def __init__(self, port):
        super().__init__(("127.0.0.1", 0), None)
        self.port, self.connections = port, []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, client, _):
        def copy(source, target, record):
            with contextlib.suppress(OSError):
                while data := source.recv(1 << 16):
                    record += data
                    target.sendall(data)
                target.shutdown(socket.SHUT_WR)

        sent, received = bytearray(), bytearray()
        self.connections.append((sent, received))
        with socket.create_connection(("127.0.0.1", self.port)) as server:
            threading.Thread(target=copy, args=(client, server, sent), daemon=True).start()
            copy(server, client, received)

    def bodies(self):
        """Returns the bodies of the request and the response of each POST."""
        found = []
        for sent, received in self.connections:
            requests, responses = io.BytesIO(sent), io.BytesIO(received)
            # An HTTPResponse closes its file, although further responses follow.
            responses.close = lambda: None
            while requests.readline().startswith(b"POST "):
                request = requests.read(int(http.client.parse_headers(requests)["Content-Length"]))
                response = http.client.HTTPResponse(types.SimpleNamespace(makefile=lambda _: responses))
                response.begin()
                found.append((request, response.read()))
        return found


class Pool:
    """The processes of the example around a server that listens at a port. `python` has the openai client."""

    def __init__(self, enter, start, python, port):
        self.enter, self.python, self.port = enter, python, port
        self.program = http_proxy.program()
        self.nodes = start(with_listeners(Cluster(in_memory=True))).nodes
        self.doors = [enter(FrontDoor(self.program, node.nats, f"--model={MODEL}=chat", "--wait=10m")) for node in self.nodes]
        self.relay = self.start_relay(port)

    def start_relay(self, port):
        relay = self.enter(Relay(self.program, self.nodes[0].nats, "chat", f"http://127.0.0.1:{port}", "--health=/health"))
        for node in self.nodes:
            node.wait_dispatcher("chat")
        return relay

    def chat(self, door, question):
        """Returns the output of the example's client."""
        return run(self.python, EXAMPLE / "chat.py", question, timeout=SLOW_S,
                   env={**os.environ, "OPENAI_BASE_URL": f"{door.url}/v1"}).stdout

    def client(self, door, *words):
        return [self.python, HERE / "inference/client.py", door.url, MODEL, *map(str, words)]

    def interrupt_a_stream(self, door):
        client = self.enter(Program(*self.client(door, "stream", ENDLESS_TOKENS),
                                    preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL)))
        wait_until("the client has some tokens", lambda: len(client.lines()) > 3 or client.poll() is not None, SLOW_S)
        client.send_signal(signal.SIGINT)
        assert client.wait(SLOW_S) == -signal.SIGINT, client.output()

    def check_bodies(self, door):
        """Compares the bodies at the client and at the server, and returns the tool calls that the client has decoded."""
        assert self.relay.stop() == 0
        tap = self.enter(Tap(self.port))
        self.relay = self.start_relay(tap.server_address[1])
        seen = [json.loads(line) for line in run(*self.client(door, "tools"), timeout=SLOW_S).stdout.splitlines()]
        assert len(seen) == 2
        assert tap.bodies() == [(bytes.fromhex(s["request"]), bytes.fromhex(s["response"])) for s in seen]
        return [call for s in seen for call in s["calls"]]


def start_server(enter, port, *command, **options):
    server = enter(Program(*command, **options))
    wait_until("the server listens",
               lambda: server.poll() is not None or not socket.create_connection(("127.0.0.1", port)).close(), SLOW_S)
    assert server.poll() is None, server.output()
    return server


@pytest.mark.repetition
def test_imitated_server(enter, start):
    python, port = toolchains.virtualenv("openai", "openai", third_party=True), free_port()
    server = start_server(enter, port, sys.executable, HERE / "inference/server.py", str(port))
    pool = Pool(enter, start, python, port)
    first, second = pool.doors

    assert pool.chat(first, "crème brûlée for two") == "crème brûlée for two \n"
    pool.interrupt_a_stream(second)
    wait_until("the server has stopped", lambda: "the client has left" in server.output())
    assert pool.check_bodies(first) == 2 * ['{"dish":  "crème brûlée", "n": 1.0e0}']


def install_server():
    """Returns an interpreter that has the example's packages and has downloaded the model from Hugging Face."""
    python = toolchains.virtualenv("inference-model", "-r", EXAMPLE / "requirements.txt", "transformers==5.27.1",
                                   python=torch_python(), system_packages=True)
    toolchains.download(MODEL, python, "-c",
                        f"import huggingface_hub as hub; hub.hf_hub_download({MODEL!r}, 'model.safetensors')")
    return python


def cpu_seconds(program):
    parent = psutil.Process(program.pid)
    return sum(sum(process.cpu_times()[:2]) for process in [parent, *parent.children(recursive=True)])


def is_idle(program):
    before = cpu_seconds(program)
    time.sleep(2)
    return cpu_seconds(program) - before < 0.05


@pytest.mark.long
@pytest.mark.timeout(3600)
@timing.has_bounds
def test_transformers_serve(enter, start):
    python, port = install_server(), free_port()
    server = start_server(enter, port, os.path.join(os.path.dirname(python), "transformers"), "serve", MODEL,
                          "--host=127.0.0.1", f"--port={port}", "--dtype=float32", env={**os.environ, "OMP_NUM_THREADS": "1"})
    pool = Pool(enter, start, python, port)
    first, second = pool.doors

    assert "Paris" in pool.chat(first, "What is the capital of France? Answer with one word.")

    before = cpu_seconds(server)
    chunks = run(*pool.client(second, "stream", SHORT_TOKENS), timeout=SLOW_S).stdout.splitlines()
    seconds_per_token = (cpu_seconds(server) - before) / SHORT_TOKENS
    # The model would end this answer after a few tokens, so the server obeys the number.
    assert len(chunks) > SHORT_TOKENS / 2

    pool.interrupt_a_stream(first)
    before = cpu_seconds(server)
    wait_until("the server is idle", lambda: is_idle(server))
    # The server runs one request at a time, so a generation that had merely paused would end before these requests.
    pool.check_bodies(second)
    tokens = (cpu_seconds(server) - before) / seconds_per_token
    print(f"after the interrupt, the server has used the CPU time of {tokens:.0f} tokens")
    if timing.is_checked():
        assert tokens < ENDLESS_TOKENS / 10
