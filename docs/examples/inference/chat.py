# SPDX-License-Identifier: Apache-2.0
"""Streams the answer to a question with the stock openai client: chat.py QUESTION"""
import os
import sys

from openai import OpenAI

client = OpenAI(base_url=os.environ.get("OPENAI_BASE_URL", "http://localhost:8000/v1"),
                api_key=os.environ.get("OPENAI_API_KEY", "unused"))
model = client.models.list().data[0].id
messages = [{"role": "user", "content": sys.argv[1]}]
for chunk in client.chat.completions.create(model=model, messages=messages, stream=True):
    for choice in chunk.choices:
        print(choice.delta.content or "", end="", flush=True)
print()
