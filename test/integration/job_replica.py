#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Tests that a peer's replica of an open job reports the job's failure after the dispatcher is killed.

usage: job_replica.py BINARIES PORT

The killed node has the requester, the worker and both queues, so only the replica knows of the job.
"""
import json
import signal
import sys
import uuid

from cluster import Cluster, need, wait_until

FINAL = '{"v":1,"final":true}'


def ask(node, jobs, tail):
    request = json.dumps({"v": 1, "ttl_ms": 4000, "reply_to": "replies", "data": tail})
    node.etcdctl("put", f"/q/work/p/{tail}", request)
    jobs.wait(request)


def answered(node, jobs, answers):
    ask(node, jobs, "answered")
    node.etcdctl("put", "/q/replies/p/answered", FINAL)
    answers.wait(FINAL)


def is_replicated(node, jobs, answers):
    before, tail = node.stats()["queue_replica_timeouts"], str(uuid.uuid4())
    final = json.dumps({"v": 1, "final": True, "data": tail})
    ask(node, jobs, tail)
    node.etcdctl("put", f"/q/replies/p/{tail}", final)
    answers.wait(final)
    return node.stats()["queue_replica_timeouts"] == before


def main():
    need("etcdctl")
    with Cluster(sys.argv[1], nodes=2, port=sys.argv[2]) as c:
        c.join()
        a, b = c.nodes
        key = f"/q/replies/c/{uuid.uuid4()}"
        answers, jobs = a.watch(key), a.watch(f"/q/work/c/{uuid.uuid4()}")
        wait_until("b knows both consumers", 10,
                   lambda: b.etcdctl("get", "--prefix", "--keys-only", "/q/").stdout.count("/c/") == 2)
        wait_until("b confirms the replica of a job", 20, lambda: is_replicated(a, jobs, answers))
        answered(a, jobs, answers)
        ask(a, jobs, "open")
        a.stop(signal.SIGKILL)
        answers.stop()
        jobs.stop()

        print("the open job fails at its deadline, and the completed job gets no second outcome")
        answers = b.watch(key, "--rev", "1")
        wait_until("the failure arrives", 20, lambda: any("DEADLINE_EXCEEDED" in line for line in answers.lines()))
        assert [line.split("/")[-1] for line in answers.lines() if line.startswith(key)] == ["open"]

        print("the first job after the restart is not confused with a job of the previous incarnation")
        a.start()
        c.join()
        answered(a, a.watch(f"/q/work/c/{uuid.uuid4()}"), answers)


main()
