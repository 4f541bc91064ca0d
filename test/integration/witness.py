#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""A node is killed that had requester, worker and both queues: witness.py BINARIES PORT"""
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


def is_witnessed(node, jobs, answers):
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
        wait_until("b answers as a witness", 20, lambda: is_witnessed(a, jobs, answers))
        answered(a, jobs, answers)
        ask(a, jobs, "open")
        a.stop(signal.SIGKILL)
        answers.stop()
        jobs.stop()

        print("the open request ends, and the answered one, whose time was over before, not again")
        answers = b.watch(key, "--rev", "1")
        wait_until("an end", 20, lambda: any("DEADLINE_EXCEEDED" in line for line in answers.lines()))
        assert [line.split("/")[-1] for line in answers.lines() if line.startswith(key)] == ["open"]

        print("the first request of the node's next life is not taken for that of the last")
        a.start()
        c.join()
        answered(a, a.watch(f"/q/work/c/{uuid.uuid4()}"), answers)


main()
