# SPDX-License-Identifier: Apache-2.0
"""Serves OpenAI's chat completions API, and runs each request as a job of worker.py."""
import argparse
import hashlib
import json
import random
import time
import uuid
from typing import Annotated, Literal

import ringpost
from aiohttp import web
from pydantic import BaseModel, Field, ValidationError

# The HTTP status for each code of a failed job. Any other code gives 500.
STATUSES = {"INVALID_ARGUMENT": 400, "CONTEXT_LENGTH_EXCEEDED": 400, "NO_WORKER": 404, "TOO_LARGE": 413,
            "OVERLOADED": 429, "UNAVAILABLE": 503, "DEADLINE_EXCEEDED": 504}
Text = Annotated[str, Field(min_length=1)]


class TextPart(BaseModel):
    type: Literal["text"]
    text: str


class Message(BaseModel):
    role: Literal["system", "user", "assistant"]
    content: str | list[TextPart]

    def text(self):
        return self.content if isinstance(self.content, str) else "".join(part.text for part in self.content)


class ChatRequest(BaseModel, extra="forbid"):
    """The supported parameters. A request with any other parameter is refused."""
    model: str = Field(pattern=r"^[A-Za-z0-9_.:/@+-]{1,255}$")
    messages: list[Message] = Field(min_length=1)
    stream: bool = False
    stream_options: dict[str, bool] = {}
    max_tokens: int = Field(256, ge=1)
    max_completion_tokens: int | None = Field(None, ge=1)
    temperature: float = Field(1, ge=0, le=2)
    top_p: float = Field(1, ge=0, le=1)
    seed: int = Field(default_factory=lambda: random.getrandbits(63), ge=-2**63, lt=2**63)
    stop: Text | list[Text] = []
    n: Literal[1] = 1
    frequency_penalty: float = Field(0, ge=0, le=0)
    presence_penalty: float = Field(0, ge=0, le=0)
    user: str = ""

    def opening(self):
        """Returns the messages up to the user's first, which every request of a conversation repeats."""
        first = next((i for i, m in enumerate(self.messages) if m.role == "user"), 0)
        return [m.text() for m in self.messages[:first + 1]]

    def job_data(self):
        return json.dumps({"messages": [{"role": m.role, "content": m.text()} for m in self.messages],
                           "max_tokens": self.max_completion_tokens or self.max_tokens,
                           "stop": [self.stop] if isinstance(self.stop, str) else self.stop,
                           "sampling": {"temperature": self.temperature, "top_p": self.top_p, "seed": self.seed}}).encode()


def digest(*values):
    """Returns a short name for values. Operators can see groups and affinity keys, so those must not contain secrets."""
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]


def error_body(status, message, code=None, param=None):
    kind = "invalid_request_error" if status < 500 else "server_error"
    return {"error": {"message": message, "type": kind, "param": param, "code": code}}


def job_error_body(error):
    code = "model_not_found" if error.code == "NO_WORKER" else error.code.lower()
    return error_body(STATUSES.get(error.code, 500), error.reason, code)


@web.middleware
async def errors(request, handler):
    """Gives every error the shape of OpenAI's errors."""
    try:
        return await handler(request)
    except ringpost.JobError as error:
        status, body = STATUSES.get(error.code, 500), job_error_body(error)
    except ValidationError as error:
        first = error.errors()[0]
        param = ".".join(map(str, first["loc"]))
        status, body = 400, error_body(400, f"{param or 'the request'}: {first['msg']}", param=param or None)
    except web.HTTPException as error:
        status, body = error.status, error_body(error.status, error.text)
    return web.json_response(body, status=status)


async def chat_completions(request):
    try:
        chat = ChatRequest.model_validate({k: v for k, v in (await request.json()).items() if v is not None})
    except (json.JSONDecodeError, UnicodeDecodeError, AttributeError):
        raise web.HTTPBadRequest(text="the request must be a JSON object") from None
    head = {"id": f"chatcmpl-{uuid.uuid4().hex}", "created": int(time.time()), "model": chat.model}
    api_key = request.headers.get("Authorization", "").split()[1:]
    job = request.app[CLIENT].stream(
        "chat", chat.job_data(), timeout=args.timeout,
        need=[chat.model.replace("/", ":")],                   # Only a worker that has this model gets the job.
        group=digest(api_key),                                 # The API keys take turns.
        affinity=digest(api_key, chat.model, chat.opening()))  # A conversation prefers the worker of its last request.
    try:
        if chat.stream:
            return await respond_with_events(request, chat, head, job)
        *pieces, end = [json.loads(chunk) async for chunk in job]
        message = {"role": "assistant", "content": "".join(piece["content"] for piece in pieces)}
        return web.json_response({**head, "object": "chat.completion", "usage": end["usage"],
                                  "choices": [{"index": 0, "message": message, "finish_reason": end["finish_reason"]}]})
    finally:
        await job.aclose()  # If the client has disconnected, this cancels the job.


async def respond_with_events(request, chat, head, job):
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream", "Cache-Control": "no-cache"})
    head = {**head, "object": "chat.completion.chunk"}

    async def send(event):
        await response.write(f"data: {json.dumps(event)}\n\n".encode())

    async def send_delta(delta, finish_reason=None):
        await send({**head, "choices": [{"index": 0, "delta": delta, "finish_reason": finish_reason}]})

    piece = json.loads(await anext(job))  # Until the first chunk, an error can still set the HTTP status.
    await response.prepare(request)
    try:
        await send_delta({"role": "assistant", "content": ""})
        while "content" in piece:
            await send_delta(piece)
            piece = json.loads(await anext(job))
        await anext(job, None)  # the end of the job
        await send_delta({}, piece["finish_reason"])
        if chat.stream_options.get("include_usage"):
            await send({**head, "choices": [], "usage": piece["usage"]})
        await response.write(b"data: [DONE]\n\n")
    except ringpost.JobError as error:
        await send(job_error_body(error))
    except ConnectionResetError:
        pass  # The client has disconnected.
    return response


async def models(request):
    data = [{"id": name, "object": "model", "created": 0, "owned_by": "ringpost"} for name in args.model]
    return web.json_response({"object": "list", "data": data})


async def connection(app):
    async with ringpost.connect(args.servers) as app[CLIENT]:
        yield


parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
parser.add_argument("--model", nargs="+", default=["HuggingFaceTB/SmolLM2-135M-Instruct"], help="the names in /v1/models")
parser.add_argument("--servers", nargs="+", default=["nats://localhost:4222"], help="the NATS URLs of Ringpost nodes")
parser.add_argument("--host", default="127.0.0.1", help="the HTTP address")
parser.add_argument("--port", type=int, default=8000, help="the HTTP port")
parser.add_argument("--timeout", type=float, default=300, help="the deadline of a request, in seconds")
args = parser.parse_args()

CLIENT = web.AppKey("client", ringpost.Client)
app = web.Application(middlewares=[errors])
app.cleanup_ctx.append(connection)
app.add_routes([web.post("/v1/chat/completions", chat_completions), web.get("/v1/models", models)])
# With handler_cancellation, a closed connection cancels the handler even while it waits for a worker.
web.run_app(app, host=args.host, port=args.port, handler_cancellation=True)
