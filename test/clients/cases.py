# SPDX-License-Identifier: Apache-2.0
"""Defines the cases that every client program implements, and helpers for the Python client programs.

run.py starts a client program as PROGRAM HOST:PORT CLIENT CASE... The program prints one line of JSON for each case,
with the members "client", "case", "ok" and "detail". `ok` is true or false, or null if the library lacks the feature.
`detail` describes the result. It omits values that vary between runs (ids, absolute revisions and times), so that
run.py can compare two servers. The additional case `version` reports the library's version.
"""
import json
import sys
import time
import traceback

# (case, its description in docs/reference/etcd-compatibility.md)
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

NAMES = [name for name, _ in CASES]
WAIT_S = 15


class NotInLibrary(Exception):
    """The library lacks the feature that the case tests."""


def ours_only(case):
    return case.startswith("queue_")


def need(good, what):
    if not good:
        raise AssertionError(what)


def wait_for(what, condition, seconds=WAIT_S):
    """Polls `condition` until it returns a true value, and returns that value."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        value = condition()
        if value:
            return value
        time.sleep(0.02)
    raise AssertionError(f"waited {seconds} s for {what}")


def main(functions, version):
    """Runs the cases named on the command line. `functions` maps a case to f(address), which returns its detail."""
    address, client = sys.argv[1:3]
    for case in ["version"] + sys.argv[3:]:
        try:
            if case == "version":
                ok, detail = True, version
            elif case not in functions:
                ok, detail = None, "the program has no such case"
            else:
                ok, detail = True, functions[case](address)
        except NotInLibrary as e:
            ok, detail = None, str(e)
        except Exception as e:  # pylint: disable=broad-except
            traceback.print_exc()
            ok, detail = False, f"{type(e).__name__}: {e}"
        print(json.dumps({"client": client, "case": case, "ok": ok, "detail": detail}), flush=True)
