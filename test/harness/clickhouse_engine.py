# SPDX-License-Identifier: Apache-2.0
"""Serves ClickHouse's HTTP interface, as far as the sink uses it, from ClickHouse's embedded engine chDB.

    python clickhouse_engine.py FOLDER PORT

The parameters of an insert's URL become its settings. The defaults, the parsers and the errors are the engine's own.
"""
import http.server
import sys
import threading
import urllib.parse

from chdb import session

engine = session.Session(sys.argv[1])
engine_lock = threading.Lock()


class Handler(http.server.BaseHTTPRequestHandler):
    def respond(self, status, body):
        self.send_response(status)
        self.send_header("X-ClickHouse-Server-Display-Name", "engine")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.respond(200, b"Ok.\n")

    def do_POST(self):
        rows = self.rfile.read(int(self.headers["Content-Length"])).decode()
        settings = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
        query = settings.pop("query")
        if settings and query.startswith("INSERT"):
            clause = ", ".join(f"{name}='{value}'" for name, value in settings.items())
            query = query.replace(" FORMAT ", f" SETTINGS {clause} FORMAT ")
        with engine_lock:
            try:
                status, body = 200, engine.query(f"{query}\n{rows}", "TSV").bytes()
            except Exception as error:
                status, body = 500, str(error).encode()
        self.respond(status, body)


http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
