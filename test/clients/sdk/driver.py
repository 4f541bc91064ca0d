# SPDX-License-Identifier: Apache-2.0
"""The driver of the Python SDK. drivers.py describes the arguments, the input and the output."""
import asyncio
import contextlib
import logging
import math
import os
import pathlib
import signal
import sys
import zlib

import ringpost

WORKER_NAME = os.environ.get("RP_NAME")
SLOTS = ringpost.Slots(0)


def say(*words):
    print(*words, flush=True)


async def await_file(path):
    while not os.path.exists(path):
        await asyncio.sleep(0.01)


async def handle(job):
    name, *steps = (job.data.partition(b"\n")[0].decode() or "- echo").split()
    say("start", name, job.attempt, 0 if job.time_left == math.inf else math.ceil(job.time_left * 1000), len(job.data),
        zlib.crc32(job.data), ",".join(sorted(f"{k}:{v}" for k, v in job.headers.items())) or "-")
    number = 0
    try:
        for step, *arguments in (text.split(":") for text in steps):
            if step == "chunks":
                count, size, pause_ms = map(int, arguments)
                for _ in range(count):
                    yield (b"%d " % number * size)[:size]
                    if size >= 4096:
                        say("sent", name, number)
                    number += 1
                    if pause_ms:
                        await asyncio.sleep(pause_ms / 1000)
            elif step == "await":
                await await_file(arguments[0])
            elif step == "hang":
                while not os.path.exists(arguments[0]):
                    with contextlib.suppress(asyncio.CancelledError):
                        await await_file(arguments[0])
            elif step == "slots":
                SLOTS.set(int(arguments[0]))
            elif step == "about":
                say("about", name, job.id, round(job.waited * 1000))
            elif step == "fault":
                job.mark_fault()
            elif step == "reject" and arguments[0] == WORKER_NAME:
                raise ringpost.Reject("not-here")
            elif step == "fail":
                raise ringpost.JobError(*arguments)
            elif step == "raise":
                raise RuntimeError(arguments[0])
            elif step == "flaky" and job.attempt <= int(arguments[0]):
                raise RuntimeError("flaky")
    except (asyncio.CancelledError, GeneratorExit):
        say("cancelled", name)
        raise
    say("end", name)
    if "echo" in steps and job.data:
        yield job.data


async def operate(rp, line):
    head, _, steps = line.partition(" -- ")
    verb, name, queue, *settings = head.split()
    pairs = [setting.split("=", 1) for setting in settings]
    keys = dict(pairs)
    data = f"{name} {steps}\n".encode()
    size = int(keys.get("size", len(data)))
    data = data + (bytes(range(251)) * (size // 251 + 1))[len(data):size] if size else b""
    headers = dict(value.split(":", 1) for key, value in pairs if key == "header")
    options = {"headers": headers, "timeout": int(keys["timeout"]) / 1000 if "timeout" in keys else None,
               "priority": int(keys["priority"]) if "priority" in keys else None, "wait": "wait" in keys,
               "need": keys["need"].split(",") if "need" in keys else (), "fail_fast": "fail_fast" in keys,
               "idempotent": "idempotent" in keys, "group": keys.get("group")}
    try:
        if verb == "publish":
            await rp.publish(queue, data, headers=headers)
        elif verb == "task":
            task = await rp.submit(queue, data)
            result = await task.result()
            say("chunk", name, len(result), zlib.crc32(result))
        elif verb == "call":
            response = await rp.call(queue, data, **options)
            say("chunk", name, len(response), zlib.crc32(response))
        else:
            count = 0
            async for chunk in rp.stream(queue, data, **options):
                say("chunk", name, len(chunk), zlib.crc32(chunk))
                count += 1
                if count == int(keys.get("leave", 0)):
                    return say("left", name)
                if count == 1 and "stall" in keys:
                    await await_file(keys["stall"])
        say("done", name)
    except ringpost.JobError as error:
        say("error", name, error.code, error.reason)
    except asyncio.CancelledError:
        say("left", name)


async def request(rp):
    reader, tasks = asyncio.StreamReader(), {}
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    async for line in reader:
        verb, name = line.decode().split()[:2]
        if verb == "cancel":
            asyncio.get_running_loop().call_soon(tasks[name].cancel)  # The task has started by then.
        else:
            tasks[name] = asyncio.create_task(operate(rp, line.decode().rstrip("\n")))


async def main(role, urls, queue="", slots="", capabilities=""):
    login = {name: os.environ.get(f"RP_{name.upper()}") for name in ("user", "password", "ca", "cert", "key")}
    if "RP_TOKEN_FILE" in os.environ:
        login["token"] = pathlib.Path(os.environ["RP_TOKEN_FILE"]).read_text
    if "RP_WAIT" in os.environ:
        login["wait_for_node"] = math.inf
    try:
        async with ringpost.connect(urls.split(","), **login) as rp:
            asyncio.get_running_loop().call_soon(say, "ready")  # work() handles SIGTERM by then.
            if role == "work":
                SLOTS.set(int(slots))
                signal.signal(signal.SIGUSR1, lambda *_: SLOTS.set(SLOTS.count + 1))
                asyncio.get_running_loop().add_signal_handler(signal.SIGUSR2, asyncio.current_task().cancel)
                await rp.work(queue, handle, slots=SLOTS, capabilities=capabilities.split(",") if capabilities else (),
                              name=WORKER_NAME)
            else:
                await request(rp)
    except (ConnectionError, ringpost.JobError) as error:
        say("fatal", error)
        return 1
    except asyncio.CancelledError:
        pass
    return 0


logging.getLogger("ringpost").addFilter(lambda record: not record.exc_info)  # Handlers fail on purpose.
sys.exit(asyncio.run(main(*sys.argv[1:])))
