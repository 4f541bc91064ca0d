# SPDX-License-Identifier: Apache-2.0
"""Tests the Lease, Lock, Election and Auth services with etcdctl and python3-etcd3, against ringpostd and a real etcd."""
import re
import shlex
import time

import etcd3
from etcd3.etcdrpc import rpc_pb2 as pb

from harness.common import WAIT_S, wait_until
from integration.etcd.calls import Background, call, etcdctl, etcdctl_both, is_error, outcome

LEASE_COMMANDS = [
    "put leased/a 1 --lease={id}", "put leased/b 2 --lease={id}", "put leased/b 3 --ignore-lease",
    "put leased/c 4 --ignore-lease", "put leased/c 4 --lease=1234", "lease timetolive {id}",
    "lease timetolive {id} --keys", "lease keep-alive --once {id}", "lease keep-alive --once 1234", "lease list",
    "lease revoke {id}", "lease revoke {id}", "lease timetolive {id}", "get --prefix leased/", "lease grant 9000000001",
]
ROOT, ALICE, BOB = "--user=root:rootpw", "--user=alice:alicepw", "--user=bob:bobpw"
# Each entry has the flag of a user, and commands of that user. `role get root` is absent, because etcd 3.6 and Ringpost
# list root's implicit permissions, and etcd 3.4 does not.
AUTH_COMMANDS = [
    # Once the user root exists, etcdctl creates and grants the role root by itself, and succeeds.
    ("", ["auth enable", "user add root:rootpw", "auth enable"]),
    (ROOT, ["auth disable"]),
    ("", ["role add root", "user grant-role root root"]),
    ("", ["user add alice:alicepw", "user add alice:alicepw", "user add bob:bobpw", "user add :x"]),
    ("", ["role add rw", "role add ro", "role grant-permission rw readwrite a c",
          "role grant-permission ro read --prefix pre/", "role grant-permission ro read one",
          "role grant-permission none read one", "role get rw", "role get ro", "role get none"]),
    ("", ["user grant-role alice rw", "user grant-role alice ro", "user grant-role alice ro",
          "user grant-role alice none", "user grant-role none ro", "user grant-role bob ro"]),
    ("", ["user get alice", "user get alice --detail", "user get none", "user list", "role list"]),
    ("", ["put pre/x seen", "put zz hidden"]),
    (ROOT, ["get pre/x"]),
    ("", ["auth enable", "put a 1", "get a"]),
    ("--user=alice:wrong", ["get a"]),
    ("--user=nobody:x", ["get a"]),
    (ALICE, ["put a 1", "put a 2 --prev-kv", "put c 1", "get a c", "get a d", "get --prefix pre/", "get --prefix pre/x",
             "get --prefix pr", "put pre/x no", "del a c", "del zz", "del --prefix ''"]),
    (BOB, ["get one", "put one no"]),
    (ROOT, ["get zz", "put zz 'by root'", "user list"]),
    (ALICE, ["user list", "user add eve:x", "user get alice", "user get root", "role get rw", "auth disable"]),
    (ROOT, ["role revoke-permission ro one", "role revoke-permission ro one"]),
    (BOB, ["get one"]),
    (ROOT, ["user revoke-role bob ro", "user revoke-role bob ro", "user revoke-role root root", "user delete root",
            "role delete root", "role delete ro", "user get alice"]),
    (ALICE, ["get pre/x"]),
    (ROOT, ["user delete bob"]),
    (BOB, ["get one"]),
    (ROOT, ["user delete bob", "auth disable"]),
    ("", ["get zz"]),
    (ROOT, ["get zz"]),
]


def lease_transcript(server):
    granted = re.fullmatch(r"lease ([0-9a-f]+) granted with TTL\(600s\)\n", server.etcdctl("lease", "grant", 600).stdout)
    return [(command, etcdctl(server, *command.format(id=granted[1]).split())) for command in LEASE_COMMANDS]


def expiry(server):
    """An expired lease deletes its keys, and a renewed lease keeps them."""
    c = etcd3.client(host="127.0.0.1", port=server.port, timeout=WAIT_S)
    # Without its renewals, the first lease would expire before the second one.
    kept, short = c.lease(5), c.lease(6)
    c.put("ends/a", "1", lease=short)
    c.put("ends/b", "2", lease=kept)
    wait_until("the lease without renewals has expired", lambda: kept.refresh() and c.get("ends/a")[0] is None)
    assert c.get("ends/b")[0] == b"2"
    assert 0 <= kept.remaining_ttl <= 5 and kept.keys == [b"ends/b"]
    kept.revoke()
    assert c.get("ends/b")[0] is None
    # python3-etcd3 builds its lock from a txn and a lease. Waiting for that lock fails with Debian's tenacity.
    for _ in range(2):
        with c.lock("pylock", ttl=WAIT_S) as lock:
            assert lock.is_acquired()


def wait_contenders(server, name, count):
    """Waits until a lock or an election has so many keys."""
    request = pb.RangeRequest(key=name + b"/", range_end=name + b"0", count_only=True)
    wait_until(f"{name} has {count} keys", lambda: call(server, request).count == count)


def locks(server):
    first = Background(server, "lock", "mutex")
    assert first.wait_lines(1)[0].startswith("mutex/")
    second = Background(server, "lock", "mutex")
    wait_contenders(server, b"mutex", 2)
    time.sleep(0.3)
    assert second.lines() == []
    first.interrupt()
    second.wait_lines(1)
    second.interrupt()
    wait_contenders(server, b"mutex", 0)
    server.etcdctl("lock", "mutex", "echo", "held")


def elections(server):
    observer = Background(server, "elect", "--listen", "vote")
    first = Background(server, "elect", "vote", "one")
    assert first.wait_lines(2)[1:] == ["one"]
    observer.wait_lines(2)
    second = Background(server, "elect", "vote", "two")
    wait_contenders(server, b"vote", 2)
    time.sleep(0.3)
    assert second.lines() == []
    first.interrupt()
    second.wait_lines(2)
    assert observer.wait_lines(4)[1::2] == ["one", "two"]


def services(server):
    """Calls the Lock and Election services directly, because etcdctl implements both with txns instead."""
    def request(name, lease=0):
        return bytes([0x0a, len(name)]) + name + (bytes([0x10, lease]) if lease else b"")

    lock = server.channel.unary_unary("/v3lockpb.Lock/Lock")
    for lease in (5, 6):
        call(server, pb.LeaseGrantRequest(ID=lease, TTL=600))
    assert lock(request(b"svc", 5)).endswith(b"svc/5")
    waiting = lock.future(request(b"svc", 6))
    wait_contenders(server, b"svc", 2)
    assert lock.future(request(b"svc"), timeout=0.5).code().name == "DEADLINE_EXCEEDED"
    # The key of the call that has timed out is deleted.
    wait_contenders(server, b"svc", 2)
    assert not waiting.done()
    call(server, pb.DeleteRangeRequest(key=b"svc/5"))
    assert waiting.result(WAIT_S).endswith(b"svc/6")
    assert outcome(lock, request(b"svc", 99)) == ("UNKNOWN", "etcdserver: requested lease not found")
    leader = server.channel.unary_unary("/v3electionpb.Election/Leader")
    assert outcome(leader, request(b"nobody")) == ("UNKNOWN", "election: no leader")
    resign = server.channel.unary_unary("/v3electionpb.Election/Resign")
    assert outcome(resign, b"") == ("UNKNOWN", '"leader" field must be provided')


def test_leases_locks_and_elections(servers):
    etcd, ringpostd = servers
    assert lease_transcript(ringpostd) == lease_transcript(etcd)
    expiry(ringpostd)
    locks(ringpostd)
    elections(ringpostd)
    services(ringpostd)


def watches_and_tokens(server):
    """A forbidden watch is cancelled, and a token is valid under two names."""
    # python3-etcd3 sends its token only over TLS, so use the stubs and pass the token as metadata.
    def put_with(header, token, key):
        return outcome(call, server, pb.PutRequest(key=key, value=b"watched"), [(header, token)])

    token = call(server, pb.AuthenticateRequest(name="alice", password="alicepw")).token
    for header in ("token", "authorization"):
        assert not is_error(put_with(header, token, b"b"))
        assert put_with(header, token, b"z") == ("PERMISSION_DENIED", "etcdserver: permission denied")
    assert put_with("token", "rubbish.1", b"b") == ("UNAUTHENTICATED", "etcdserver: invalid auth token")

    allowed = Background(server, ALICE, "watch", "a")
    # etcdctl does not report when the watch is open, so repeat the put until its event appears.
    wait_until("the watch has an event", lambda: put_with("token", token, b"a") and len(allowed.lines()) >= 3)
    assert allowed.lines()[:3] == ["PUT", "a", "watched"]
    Background(server, ALICE, "watch", "z").process.wait(WAIT_S)


def test_auth(servers):
    for user, commands in AUTH_COMMANDS:
        for command in commands:
            etcdctl_both(servers, *shlex.split(f"{user} {command}"))
    etcdctl_both(servers, "auth", "enable")
    # A txn with any forbidden operation is refused entirely.
    for text in ('value("a") = "1"\n\nput b x\n\nget a\n\n', 'value("z") = "1"\n\nput b x\n\n\n',
                 'value("a") = "1"\n\nput b x\n\nput z x\n\n'):
        etcdctl_both(servers, ALICE, "txn", input=text)
    watches_and_tokens(servers[1])
    servers[1].etcdctl(ROOT, "auth", "disable")
