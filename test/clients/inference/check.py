# SPDX-License-Identifier: Apache-2.0
"""Calls the inference example with the stock openai client: check.py PORT MODEL WORKER_LOG real|fake RINGPOSTCTL..."""
import concurrent.futures
import http.client
import json
import pathlib
import re
import subprocess
import sys
import time

import openai

port, model, log, kind, *ringpostctl = sys.argv[1:]
client = openai.OpenAI(base_url=f"http://127.0.0.1:{port}/v1", api_key="unused", max_retries=0)


def ask(text, **options):
    return client.chat.completions.create(**{"model": model, "messages": [{"role": "user", "content": text}], **options})


def refusal(exception, text, **options):
    try:
        response = ask(text, **options)
        list(response)
    except exception as error:
        assert set(error.body) == {"message", "type", "param", "code"}, error.body
        return error
    raise AssertionError(f"{options} was accepted")


def wait_for_log(pattern, count):
    """Waits until the worker has logged `count` matches, and returns the last."""
    end = time.monotonic() + 120
    while len(found := re.findall(pattern, pathlib.Path(log).read_text())) < count:
        assert time.monotonic() < end, f"the worker has not logged {pattern}"
        time.sleep(0.05)
    return found[-1]


def check_streaming(text):
    """Returns the answer, which must be the same with and without streaming."""
    options = {"temperature": 0, "max_tokens": 16}
    *chunks, last, usage = ask(text, stream=True, stream_options={"include_usage": True}, **options)
    pieces = [c.choices[0].delta.content for c in chunks]
    assert chunks[0].choices[0].delta.role == "assistant" and len(pieces) > 3, pieces
    whole = ask(text, **options)
    assert whole.choices[0].message.content == "".join(pieces), (whole, pieces)
    assert whole.choices[0].finish_reason == last.choices[0].finish_reason == "length"
    assert whole.usage == usage.usage and whole.usage.completion_tokens == 16
    return "".join(pieces)


def check_disconnect(text, max_tokens):
    """Closing the HTTP connection stops the generation."""
    with ask(text, stream=True, temperature=0, max_tokens=max_tokens) as stream:
        assert len(list(zip(range(3), stream))) == 3
    assert int(wait_for_log(r"cancelled after (\d+) tokens", 1)) < max_tokens


def ctl(*words):
    return subprocess.run([*ringpostctl, *words], stdout=subprocess.PIPE, text=True, check=True).stdout


def check_scheduling():
    """API keys take turns, and only a later request of the same conversation is an affinity hit."""
    def hits():
        return int(ctl("--local", "stats", "--sum", "ringpost_queue_affinity_hits").split()[-1])

    ctl("queue", "pause", "chat")
    before, end = hits(), time.monotonic() + 120
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        for length, key in enumerate(("busy", "busy", "busy", "quiet"), 1):
            pool.submit(ask, "x" * length, extra_headers={"Authorization": f"Bearer {key}"})
            while len(json.loads(ctl("job", "list", "chat", "-j"))["jobs"]) < length and time.monotonic() < end:
                time.sleep(0.05)
        ctl("queue", "resume", "chat")
    assert re.findall(r"prompt of (\d+)", pathlib.Path(log).read_text()) == ["1", "4", "2", "3"]
    conversation = [{"role": "user", "content": "x"}, {"role": "assistant", "content": "x"}, {"role": "user", "content": "y"}]
    for key in ("quiet", "busy"):
        assert hits() == before
        ask("", messages=conversation, extra_headers={"Authorization": f"Bearer {key}"})
    assert hits() == before + 1


assert [m.id for m in client.models.list()] == [model]
assert refusal(openai.NotFoundError, "hello", model="other", stream=True).code == "model_not_found"
assert refusal(openai.BadRequestError, "hello", n=2).param == "n"
assert refusal(openai.BadRequestError, "hello", tools=[]).param == "tools"
if kind == "real":
    assert len(check_streaming("What goes on a pizza?").split()) > 3
    check_disconnect("Continue this list: " + ", ".join(map(str, range(1, 20))), 900)
    assert len({ask("Hello", seed=seed, max_tokens=8).choices[0].message.content for seed in (1, 1, 2)}) == 2
    assert refusal(openai.BadRequestError, "word " * 9000).code == "context_length_exceeded"
else:
    check_scheduling()
    assert check_streaming("crème brûlée for two") == "crème brûlée "
    answer = ask([{"type": "text", "text": "one, two, three"}], stop=["xyz", ", th"]).choices[0]
    assert (answer.message.content, answer.finish_reason) == ("one, two", "stop")
    assert "out of memory" in refusal(openai.InternalServerError, "!", stream=True).message
    assert "out of memory" in refusal(openai.APIError, "late!", stream=True).message
    check_disconnect("forever", 1000000)

    # Without streaming, the front end notices the disconnect although it writes nothing.
    connection = http.client.HTTPConnection("127.0.0.1", int(port))
    started = pathlib.Path(log).read_text().count("started")
    connection.request("POST", "/v1/chat/completions", json.dumps(
        {"model": model, "messages": [{"role": "user", "content": "forever"}], "max_tokens": 1000000}))
    wait_for_log("started", started + 1)
    connection.close()
    wait_for_log("cancelled", 2)

    for body in ("{", "[]", "{}"):
        connection.request("POST", "/v1/chat/completions", body)
        response = connection.getresponse()
        assert (response.status, json.load(response)["error"]["type"]) == (400, "invalid_request_error")
