# SPDX-License-Identifier: Apache-2.0
"""A model server that sleeps instead of computing: `asgi` for uvicorn, and `wsgi` for gunicorn.

The server works on SLOTS requests at a time, so further requests gain nothing. For each request, it appends the number of
requests that it has to the file COUNTS. Every BEHAVIOUR passes the health check:

* sound: like FastAPI, stops a stream when the client closes, but finishes any other request.
* stopping: like llama.cpp, stops any request when the client closes.
* hanging: finishes no request (only `asgi`).
* broken: answers each request with 500 (only `wsgi`).
"""
import asyncio
import contextlib
import json
import math
import os
import time

BEHAVIOUR = os.environ["BEHAVIOUR"]
COMPLETION = b'{"choices": [{"message": {"content": "word"}}]}'
# A close that precedes a request takes effect during this pause.
SETTLE_S = 0.01

slots = asyncio.Semaphore(int(os.environ["SLOTS"]))
present = 0


@contextlib.contextmanager
def counted():
    global present
    present += 1
    with open(os.environ["COUNTS"], "a", encoding="ascii") as counts:
        print(present, file=counts)
    try:
        yield
    finally:
        present -= 1


async def read_body(receive):
    messages = [await receive()]
    while messages[-1].get("more_body"):
        messages.append(await receive())
    return b"".join(message.get("body", b"") for message in messages)


async def send_head(send, content_type):
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-type", content_type)]})


async def send_json(send, body):
    await send_head(send, b"application/json")
    await send({"type": "http.response.body", "body": body})


async def send_stream(send, tokens, work_s):
    await send_head(send, b"text/event-stream")
    for _ in range(tokens):
        await asyncio.sleep(work_s / tokens)
        await send({"type": "http.response.body", "body": b"data: %s\n\n" % COMPLETION, "more_body": True})
    await send({"type": "http.response.body", "body": b"data: [DONE]\n\n"})


async def complete(send, request):
    work_s = math.inf if BEHAVIOUR == "hanging" else request["work_s"]
    await asyncio.sleep(SETTLE_S)
    with counted():
        async with slots:
            if request["stream"]:
                await send_stream(send, request["max_tokens"], work_s)
            else:
                await asyncio.sleep(work_s)
                await send_json(send, COMPLETION)


async def asgi(scope, receive, send):
    body = await read_body(receive)
    # A request has no body if it is a health check, or if its client has already left.
    if not body:
        await send_json(send, b"{}")
    elif scope["path"] == "/v1/audio/transcriptions":
        with counted():
            await send_json(send, b'{"text": "%d"}' % body.count(0))
    else:
        request = json.loads(body)
        work = asyncio.create_task(complete(send, request))
        if request["stream"] or BEHAVIOUR == "stopping":
            # The next message comes when the client closes or the response is complete.
            await receive()
            work.cancel()
        await asyncio.wait([work])


def wsgi(environ, start_response):
    status = "200 OK"
    if environ["PATH_INFO"] != "/health":
        request = json.load(environ["wsgi.input"])
        with counted():
            if BEHAVIOUR == "broken":
                status = "500 Internal Server Error"
            else:
                time.sleep(request["work_s"])
    start_response(status, [("Content-Type", "application/json")])
    return [COMPLETION]
