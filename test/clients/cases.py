# SPDX-License-Identifier: Apache-2.0
"""Defines the cases that every client program implements, and helpers for the Python client programs.

matrix.py starts a client program as PROGRAM HOST:PORT CLIENT CASE... The program prints one line of JSON for each case,
with the members "client", "case", "ok" and "detail". `ok` is true or false, or null if the library lacks the feature.
`detail` describes the result. It omits values that vary between runs (ids, absolute revisions and times), so that
matrix.py can compare two servers. The additional case `version` reports the library's version.
test_etcd_libraries.py runs the additional case `watch_restart`, during which it restarts the node.
"""
import json
import sys
import time
import traceback
import uuid

# (case, its description in test/clients/etcd-libraries.md)
CASES = [
    ("put_get", "KV Put, Range"),
    ("range", "KV Range: prefix, order, limit, count, revision"),
    ("delete", "KV DeleteRange"),
    ("txn", "KV Txn: compares, both branches"),
    ("compact", "KV Compact, Range below it"),
    ("watch_start", "Watch from a revision, then live, prev_kv"),
    ("watch_progress", "Watch progress"),
    ("watch_cancel", "Watch cancel, other watches continue"),
    ("watch_compacted", "Watch below a compaction"),
    ("lease", "Lease Grant, TimeToLive, KeepAlive, Revoke"),
    ("lease_expiry", "Lease expiry, seen by a watch"),
    ("lock", "lock between two sessions"),
    ("election", "election between two sessions"),
    ("stm", "software transaction of the library"),
    ("cluster", "Maintenance Status, Cluster MemberList"),
    ("members", "Cluster MemberAdd, Update, Remove, Promote"),
    ("maintenance", "Maintenance Alarm, Hash, HashKV, Defragment, Snapshot, MoveLeader"),
    ("newer", "Auth AuthStatus, Maintenance Downgrade: not in etcd 3.4"),
    ("queue_deliver", "queue: put, watch, acknowledge"),
    ("queue_resume", "queue: the same consumer resumes"),
    ("queue_hand_on", "queue: redelivery to another consumer"),
    ("auth_admin", "Auth: list, change and delete users and roles"),
    ("auth", "Auth: users, roles, refusals, on and off"),
]

NAMES = [name for name, _ in CASES]
WAIT_S = 60

# The API calls that each library cannot make. A service's name stands for all its calls.
LIBRARY_HAS_NOT = {
    "etcdctl": ["Auth AuthStatus", "Maintenance Hash", "Maintenance Downgrade", "Lock", "Election"],
    "go-3.5": ["Maintenance Hash", "Maintenance Downgrade", "Lock", "Election"],
    "go-3.6": ["Maintenance Hash", "Lock", "Election"],
    "rust": ["Auth AuthStatus", "Maintenance Downgrade"],
    "python-etcd3": ["Auth AuthStatus", "Cluster MemberPromote", "Maintenance Downgrade", "Lock", "Election"],
    "python-etcd3gw": ["KV Compact", "Lease LeaseLeases", "Cluster MemberAdd", "Cluster MemberRemove",
                       "Cluster MemberUpdate", "Cluster MemberPromote", "Maintenance Alarm", "Maintenance Hash",
                       "Maintenance HashKV", "Maintenance Defragment", "Maintenance Snapshot", "Maintenance MoveLeader",
                       "Maintenance Downgrade", "Auth", "Lock", "Election"],
    # The library's hashKV() misspells the name of the stub's method.
    "node": ["Maintenance HashKV", "Lock", "Election"],
}


def library_has(client, call):
    """Returns whether the library offers a call, such as "KV Range"."""
    return not {call, call.split()[0]} & set(LIBRARY_HAS_NOT[client])


def ours_only(case):
    return case.startswith("queue_")


def queue_keys(case):
    """Returns the prefix for the producers of a case's queue, and the key of a new consumer."""
    return f"/q/{case}/producer/", f"/q/{case}/consumer/{uuid.uuid4()}"


def wait_for(what, condition, seconds=WAIT_S):
    """Polls `condition` until it returns a true value, and returns that value."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        value = condition()
        if value:
            return value
        time.sleep(0.02)
    raise AssertionError(f"waited {seconds} s for {what}")


def main(functions, version, lacks):
    """Runs the cases named on the command line.

    `functions` maps a case to f(address), which returns its detail. `lacks` maps the other cases to the reason.
    """
    address, client, *names = sys.argv[1:]

    def outcome(case):
        if case == "version":
            return True, version
        if case in lacks:
            return None, lacks[case]
        try:
            return True, functions["range_" if case == "range" else case](address)
        except Exception as e:
            traceback.print_exc()
            return False, f"{type(e).__name__}: {e}"

    for case in ["version", *names]:
        ok, detail = outcome(case)
        print(json.dumps({"client": client, "case": case, "ok": ok, "detail": detail}), flush=True)
