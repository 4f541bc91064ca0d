# SPDX-License-Identifier: Apache-2.0
"""Runs one end of a load with a Python client. The module with_CLIENT.py has the code for the client.

    main.py CLIENT[+json] work|work_paced|drain|jobs|streams|tasks|messages URL SECONDS WINDOW SIZE CHUNKS

A worker echoes its work, prints "ready" and runs until it is killed. The other roles keep WINDOW operations running, check each
response, and print their figures as JSON. The role `messages` is its own consumer, and `drain` empties a backlog.
With +json, a client of NATS sends its payload as a string in JSON, as functions do.
"""
import importlib
import sys

from loops import Load

if __name__ == "__main__":
    client, role, url, seconds, window, size, chunks = sys.argv[1:]
    client, _, encoding = client.partition("+")
    load = Load(url, float(seconds), int(window), b"x" * int(size), int(chunks), is_json=encoding == "json")
    getattr(importlib.import_module(f"with_{client}"), role)(load)
