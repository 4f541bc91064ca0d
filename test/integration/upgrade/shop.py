# SPDX-License-Identifier: Apache-2.0
"""The Python application of the rolling upgrade, for the SDKs of both releases.

As a program, this file reads names, and prints `done NAME` after a correct call, stream and task for each name.
A worker prints `start NAME` for each run.
"""
import os
import sys
import time

import ringpost

app = ringpost.App(queue="shop-disk-functions")


def report_start(name):
    os.write(sys.stdout.fileno(), f"start {name}\n".encode())


@app.function(name="shout")
def shout(name: str) -> str:
    report_start(name)
    return name.upper()


@app.function(name="spell")
def spell(name: str):
    report_start(name)
    for letter in name:
        time.sleep(0.02)
        yield letter


if __name__ == "__main__":
    for name in map(str.strip, sys.stdin):
        assert shout.call(f"{name}-call") == f"{name}-call".upper()
        assert "".join(spell.stream(f"{name}-stream")) == f"{name}-stream"
        assert shout.submit(f"{name}-task").result() == f"{name}-task".upper()
        print("done", name, flush=True)
