# SPDX-License-Identifier: Apache-2.0
"""A job requester and a worker for ../test_jobs.py, with python-etcd3.

    job.py run|work HOST:PORT QUEUE LINE|COUNT

`run` submits LINE and prints the response chunks. `work` runs COUNT jobs, and responds with each word in upper case.
"""
import json
import sys
import uuid

import etcd3

act, address, queue, what = sys.argv[1:]
host, port = address.split(":")


def run():
    etcd = etcd3.client(host=host, port=int(port))
    reply = f"reply-{uuid.uuid4()}"
    events, cancel = etcd.watch(f"/q/{reply}/consumer/{uuid.uuid4()}")
    job = {"v": 1, "ttl_ms": 20000, "reply_to": reply, "data": what}
    etcd.put(f"/q/{queue}/producer/{uuid.uuid4()}", json.dumps(job))
    for event in events:
        answer = json.loads(event.value)
        if "error" in answer:
            sys.exit(f"{answer['error']['code']}: {answer['error']['reason']}")
        if "data" in answer:
            print(answer["data"], flush=True)
        if answer.get("final"):
            break
    cancel()


def work():
    etcd = etcd3.client(host=host, port=int(port))
    events, cancel = etcd.watch(f"/q/{queue}/consumer/{uuid.uuid4()}")
    left = int(what)
    for event in events:
        if not isinstance(event, etcd3.events.PutEvent):
            continue  # a DELETE event withdraws the job
        job = json.loads(event.value)
        answer_key = f"/q/{job['reply_to']}/producer/{event.key.decode().rsplit('/', 1)[1]}"
        for word in job["data"].split():
            etcd.put(answer_key, json.dumps({"v": 1, "data": word.upper()}))
        etcd.put(answer_key, json.dumps({"v": 1, "final": True}))
        left -= 1
        if left == 0:
            break
    cancel()


{"run": run, "work": work}[act]()
