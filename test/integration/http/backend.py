# SPDX-License-Identifier: Apache-2.0
"""An HTTP server that records its requests, and sends exactly the bytes that a test has prepared.

    backend.py FOLDER PORT threads|single [CERTIFICATE KEY]

The path /health fails while the file FOLDER/sick exists, and /health?locked also without the field X-Key.
Any other request appends lines of JSON to FOLDER/events, and runs the script in FOLDER/script, or else in the file that
the field X-Script names. A script is a JSON list of steps:

    ["send", TEXT]   sends bytes, given as Latin-1
    ["gate"]         waits for the file SCRIPT.N, where N counts the gates, or until the client leaves
    ["deaf"]         is a gate that ignores the client
    ["sleep", S]     waits for some seconds
    ["flood"]        sends chunks until the client leaves
    ["close"]        closes the connection
    ["tired"]        closes the connection if it has carried an earlier request
    ["unread"]       as the first step, leaves the request's body unread
    ["jetty"]        begins a response that only the connection's end delimits, if the request has `Connection: close`
"""
import base64
import contextlib
import http.server
import itertools
import json
import os
import select
import socketserver
import sys
import threading
import time

OK = [["send", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"]]
GATE_POLL_S = 0.02
FLOOD_CHUNK = b"10000\r\n" + bytes(0x10000) + b"\r\n"


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    running = set()
    is_used = False
    lock = threading.Lock()

    def __getattr__(self, name):
        if not name.startswith("do_"):
            raise AttributeError(name)
        return self.answer_health if self.path in ("/health", "/health?locked") else self.answer

    def record(self, event, **members):
        # The attribute `path` has lost any second slash at its beginning.
        line = json.dumps({"event": event, "target": self.requestline.split(" ")[1], **members})
        with self.lock, open(f"{self.server.folder}/events", "a", encoding="ascii") as events:
            print(line, file=events)

    def answer_health(self):
        status = 503 if os.path.exists(f"{self.server.folder}/sick") else 200
        if self.path == "/health?locked" and not self.headers["X-Key"]:
            status = 401
        self.wfile.write(b"HTTP/1.1 %d Health\r\nContent-Length: 0\r\n\r\n" % status)

    def read_body(self):
        if self.headers["Transfer-Encoding"] != "chunked":
            return self.rfile.read(int(self.headers["Content-Length"] or 0))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body

    def answer(self):
        own_script, steps = f"{self.server.folder}/script", OK
        script = own_script if os.path.exists(own_script) else self.headers["X-Script"]
        if script:
            with open(script, encoding="ascii") as file:
                steps = json.load(file)
        body = b"" if steps[0] == ["unread"] else self.read_body()
        self.running.add(self)
        self.record("request", method=self.command, fields=self.headers.items(), body=base64.b64encode(body).decode(),
                    running=len(self.running), port=self.client_address[1])
        gates = (f"{script}.{number}" for number in itertools.count())
        try:
            for step in steps[:-1]:
                self.run_step(gates, *step)
            # The next request may arrive as soon as the last step has begun.
            self.running.discard(self)
            self.run_step(gates, *steps[-1])
            self.is_used = True
        except ConnectionError:
            self.running.discard(self)
            self.close_connection = True
            self.record("left")

    def run_step(self, gates, kind, argument=None):
        if kind == "send":
            self.wfile.write(argument.encode("latin-1"))
        elif kind == "gate":
            self.pass_gate(next(gates))
        elif kind == "deaf":
            self.pass_gate(next(gates), notices_client=False)
        elif kind == "sleep":
            time.sleep(argument)
        elif kind == "tired" and self.is_used:
            raise ConnectionError
        elif kind == "jetty" and self.close_connection:
            self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
        elif kind == "close":
            self.close_connection = True
        while kind == "flood":
            self.wfile.write(FLOOD_CHUNK)

    def pass_gate(self, path, notices_client=True):
        watched = [self.connection] if notices_client else []
        while not os.path.exists(path):
            # No client here sends a second request early, so only the end of the connection makes the socket readable.
            if select.select(watched, [], [], GATE_POLL_S)[0]:
                raise ConnectionError

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()


class SingleServer(socketserver.TCPServer):
    allow_reuse_address = True


class ThreadingServer(socketserver.ThreadingMixIn, SingleServer):
    request_queue_size = 128


def main(folder, port, kind, *tls_files):
    server = {"single": SingleServer, "threads": ThreadingServer}[kind](("127.0.0.1", int(port)), Handler)
    server.folder = folder
    if tls_files:
        import ssl
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*tls_files)
        server.socket = context.wrap_socket(server.socket, server_side=True)
    print("listening", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
