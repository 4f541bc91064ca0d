# SPDX-License-Identifier: Apache-2.0
"""Submits, runs, reads and cancels tasks with nothing but nats-py. The argument is the node's URL."""
import asyncio
import json
import sys

import nats

TIMEOUT_S = 60


async def main(url):
    nc = await nats.connect(url)

    async def ask(verb, data, headers=None):
        return await nc.request(f"$RP.TASK.{verb}.video", data, TIMEOUT_S, headers=headers)

    async def fill(message):
        await message.respond(message.data * nc.max_payload)

    id_ = json.loads((await ask("SUBMIT", b"x")).data)["id"].encode()
    assert json.loads((await ask("STATUS", id_)).data)["state"] == "waiting"
    await nc.subscribe("$RP.JOB.video", "workers", fill)
    reply = await ask("RESULT", id_, {"Ringpost-Timeout-Ms": f"{TIMEOUT_S}000"})
    assert (reply.headers["Ringpost-Task-State"], reply.data) == ("succeeded", b"x" * nc.max_payload)

    await ask("SUBMIT", b"", {"Ringpost-Task-Id": "later", "Ringpost-Delay-Ms": "3600000"})
    assert json.loads((await ask("CANCEL", b"later")).data)["state"] == "cancelled"
    assert (await ask("RESULT", b"later")).headers["Nats-Service-Error-Code"] == "CANCELLED"
    assert (await ask("RESULT", b"unknown")).headers["Nats-Service-Error-Code"] == "NOT_FOUND"
    await nc.close()


asyncio.run(main(sys.argv[1]))
