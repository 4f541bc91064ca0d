# SPDX-License-Identifier: Apache-2.0
"""Calls a front door with the stock openai client, and prints lines of JSON: client.py URL MODEL COMMAND [TOKENS]

`stream TOKENS` makes the server generate exactly that many tokens, and prints the text of each chunk.
`tools` prints the bodies of two requests with tools, the second of which is streamed, and of their responses.
"""
import json
import sys

import openai

url, model, command, *arguments = sys.argv[1:]
client = openai.OpenAI(base_url=f"{url}/v1", api_key="unused", max_retries=0)
assert [m.id for m in client.models.list()] == [model]
assert client.models.retrieve(model).id == model


def stream(tokens):
    # This parameter of `transformers serve` keeps the model from ending its answer earlier.
    extra = {"generation_config": json.dumps({"min_new_tokens": int(tokens), "max_new_tokens": int(tokens)})}
    messages = [{"role": "user", "content": "Say yes."}]
    for chunk in client.chat.completions.create(model=model, messages=messages, stream=True, extra_body=extra):
        for choice in chunk.choices:
            print(json.dumps(choice.delta.content), flush=True)


def tools():
    tool = {"type": "function", "function": {"name": "bake", "parameters": {"type": "object", "properties": {}}}}
    messages = [{"role": "user", "content": "Bake a crème brûlée."}]
    for is_streamed in (False, True):
        with client.chat.completions.with_streaming_response.create(
                model=model, messages=messages, tools=[tool], max_tokens=4, stream=is_streamed) as response:
            bodies = {"request": response.http_request.content.hex(), "response": response.read().hex()}
            parts = [c.delta for chunk in response.parse() for c in chunk.choices] if is_streamed \
                else [response.parse().choices[0].message]
        calls = [call.function.arguments for part in parts for call in part.tool_calls or []]
        print(json.dumps({**bodies, "calls": calls}))


{"stream": stream, "tools": tools}[command](*arguments)
