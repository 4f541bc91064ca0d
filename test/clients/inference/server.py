# SPDX-License-Identifier: Apache-2.0
"""Imitates the chat completions of a model server: server.py PORT

The answer repeats the last message, and has no end if the request has `generation_config`. A request with tools gets a
tool call. The JSON has a layout that no decoder and encoder would preserve.
"""
import http.server
import itertools
import json
import sys
import time

TOOL_CALL = (r'"tool_calls" :[ {"index":0, "id":"call_1","type":"function", "function":'
             r'{"name":"bake","arguments":"{\"dish\":  \"cr\u00E8me brûlée\", \"n\": 1.0e0}"}} ]')


def completion(member, content):
    return f'{{"id":"a\\/1",  "created":1,"model":"m", "choices":[{{"index":0,"{member}":{{{content}}}}}],"own":1.50}}'


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self, content_type, pieces):
        self.send_response(200)
        self.send_header("Content-Type", content_type)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        try:
            for data in map(str.encode, itertools.chain(pieces, [""])):
                self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))
                time.sleep(0.01)
        except ConnectionError:
            self.close_connection = True
            print("the client has left", flush=True)

    def do_GET(self):
        self.answer("text/plain", ["ok"])

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        words = request["messages"][-1]["content"].split()
        if "tools" in request:
            contents = [TOOL_CALL]
        else:
            words = itertools.cycle(words) if "generation_config" in request else words
            contents = (f'"content":{json.dumps(word + " ")}' for word in words)
        if not request.get("stream"):
            return self.answer("application/json", [completion("message", next(iter(contents)))])
        events = (f"data: {completion('delta', content)}\n\n" for content in contents)
        self.answer("text/event-stream", itertools.chain([": a comment\r\n\r\n"], events, ["data: [DONE]\n\n"]))

    def log_request(self, *arguments):
        pass


http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
