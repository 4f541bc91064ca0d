# SPDX-License-Identifier: Apache-2.0
"""Makes calls with the stock openai client: client.py FILE

FILE has a JSON list of plans, which all run at once. The program prints a line when it begins, and then a JSON list with the
number of each outcome in each plan. An outcome is "ok", "timeout", "wrong", an HTTP status or the name of an exception.
"""
import asyncio
import collections
import gc
import json
import pathlib
import ssl
import sys
import types

import openai

# Each client would otherwise load all CA certificates.
TLS_CONTEXT = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


async def is_answered(client, model, request):
    if request.audio_bytes:
        transcription = await client.audio.transcriptions.create(model=model, file=("a.wav", bytes(request.audio_bytes)))
        return transcription.text == str(request.audio_bytes)
    response = await client.chat.completions.create(
        model=model, messages=[{"role": "user", "content": "a"}], max_tokens=request.tokens, stream=request.tokens > 0,
        extra_body={"work_s": request.work_s})
    if not request.tokens:
        return response.choices[0].message.content == "word"
    events = 0
    async with response:
        async for _ in response:
            events += 1
            if events == request.stop_after:
                return True
    return events >= request.tokens


async def outcome_of(client, model, request):
    client.timeout, client.max_retries = request.timeout_s, request.retries
    try:
        return "ok" if await is_answered(client, model, request) else "wrong"
    except openai.APITimeoutError:
        return "timeout"
    except openai.APIStatusError as error:
        return str(error.status_code)
    except Exception as error:
        # A stream that is cut raises an exception of the client's HTTP library.
        return type(error).__name__


def new_client(plan):
    return openai.AsyncOpenAI(base_url=f"{plan.url}/v1", api_key="unused",
                              http_client=openai.DefaultAsyncHttpxClient(verify=TLS_CONTEXT, trust_env=False))


async def follow(plan):
    """Returns the outcomes of a plan. A client makes one call at a time, because a large pool of connections is slow."""
    async def call(request):
        await asyncio.sleep(request.at_s)
        async with turns:
            client = idle.pop() if idle else new_client(plan)
            outcome = await outcome_of(client, plan.model, request)
            idle.append(client)
        if request.is_counted:
            outcomes[outcome] += 1

    turns, idle, outcomes = asyncio.Semaphore(plan.clients), [], collections.Counter()
    await asyncio.gather(*map(call, plan.requests))
    for client in idle:
        await client.close()
    return outcomes


async def main():
    plans = json.loads(pathlib.Path(sys.argv[1]).read_text(), object_hook=lambda fields: types.SimpleNamespace(**fields))
    # The first use of an API imports its modules, which would delay the first requests.
    async with new_client(plans[0]) as client:
        _ = client.chat, client.audio
    gc.freeze()
    print("beginning", flush=True)
    print(json.dumps(await asyncio.gather(*map(follow, plans))))


asyncio.run(main())
