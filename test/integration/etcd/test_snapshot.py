# SPDX-License-Identifier: Apache-2.0
"""Tests that a snapshot saved with etcdctl is valid, and restores into a second ringpostd and into a real etcd."""
import base64
import json
import os
import random

import pytest

from harness import build
from harness.common import b64, run
from harness.standalone import Etcd, Ringpostd


def post(server, path, body):
    status, data = server.post(path, body)
    assert status == 200, data
    return data


def revision(server):
    return int(post(server, "/v3/kv/range", {"key": b64("x")})["header"]["revision"])


def restore(server, file, *login, status=0):
    return run(build.program("ringpostctl"), "--endpoint", server.client, *login, "restore", file, status=status)


def fill(server, rng):
    """Writes, overwrites and deletes keys of many sizes, and adds leases and users. Returns the final keys."""
    keys = {}
    for _ in range(35):
        ops, used = [], set()
        for _ in range(100):
            key = b"k%04d" % rng.randrange(2000)
            if key in used:
                continue
            used.add(key)
            value = rng.randbytes(rng.choice([0, 1, 50, 300, 3000]))
            ops.append({"request_put": {"key": b64(key), "value": b64(value)}})
            keys[key] = value
        post(server, "/v3/kv/txn", {"success": ops})
    for _ in range(30):
        key = rng.choice(sorted(keys))
        del keys[key]
        post(server, "/v3/kv/deleterange", {"key": b64(key)})
    # Attach two keys to leases. One lease id is negative.
    for lease, key in ((4711, b"leased"), (-5, b"leased too")):
        post(server, "/v3/lease/grant", {"ID": str(lease), "TTL": "3600"})
        post(server, "/v3/kv/put", {"key": b64(key), "value": b64(key), "lease": str(lease)})
        keys[key] = key
    post(server, "/v3/auth/role/add", {"name": "readers"})
    post(server, "/v3/auth/role/grant", {"name": "readers", "perm": {
        "permType": "READWRITE", "key": b64(b"a"), "range_end": b64(b"b")}})
    post(server, "/v3/auth/user/add", {"name": "ann", "password": "secret"})
    post(server, "/v3/auth/user/grant", {"user": "ann", "role": "readers"})
    post(server, "/v3/auth/user/add", {"name": "bob", "options": {"no_password": True}})
    keys[b"big"] = rng.randbytes(1500000)
    post(server, "/v3/kv/put", {"key": b64(b"big"), "value": b64(keys[b"big"])})
    return keys


def content(server):
    """Returns all client keys with their values."""
    out, key = {}, b"\0"
    while True:
        data = post(server, "/v3/kv/range", {"key": b64(key), "range_end": b64(b"\0"), "limit": 500})
        for kv in data.get("kvs", []):
            key = base64.b64decode(kv["key"])
            out[key] = base64.b64decode(kv.get("value", ""))
        if not data.get("more"):
            return out
        key += b"\0"


def assert_restored(server, keys):
    assert content(server) == keys
    for lease, key in (("4711", b"leased"), ("-5", b"leased too")):
        data = post(server, "/v3/lease/timetolive", {"ID": lease, "keys": True})
        assert data["grantedTTL"] == "3600" and data["keys"] == [b64(key)]
    assert post(server, "/v3/auth/user/get", {"name": "ann"})["roles"] == ["readers"]
    perm = post(server, "/v3/auth/role/get", {"role": "readers"})["perm"]
    assert perm == [{"permType": "READWRITE", "key": b64(b"a"), "range_end": b64(b"b")}]


def broken_files_are_refused(server, file):
    data, broken = file.read_bytes(), file.with_name("broken.db")
    assert "No such file" in restore(server, broken, status=1).stderr
    for text in (data[:-5000], data[:9000] + b"\xff" + data[9001:], b"", b"no snapshot\n" * 100):
        broken.write_bytes(text)
        assert restore(server, broken, status=1).stderr.startswith("ringpostctl: ")
    assert not content(server)


def etcd_serves_the_file(file, keys):
    etcd = Etcd()
    run("etcdctl", "snapshot", "restore", file, "--data-dir", etcd.data)
    with etcd:
        assert_restored(etcd, keys)
        # etcd continues from the snapshot's revision.
        before = revision(etcd)
        assert int(post(etcd, "/v3/kv/put", {"key": b64("x")})["header"]["revision"]) == before + 1


def gateway_streams_the_file(server, file):
    status, lines, _ = server.ask("POST", "/v3/maintenance/snapshot", b"{}")
    blobs = [json.loads(line)["result"] for line in lines.splitlines()]
    assert status == 200 and "remaining_bytes" not in blobs[-1]
    assert b"".join(base64.b64decode(b["blob"]) for b in blobs) == file.read_bytes()


def auth_stays_on(source, target, file):
    """A snapshot taken with auth enabled restores with auth enabled and the same passwords."""
    post(source, "/v3/auth/user/add", {"name": "root", "password": "pw"})
    post(source, "/v3/auth/user/grant", {"user": "root", "role": "root"})
    post(source, "/v3/auth/enable", {})
    source.etcdctl("--user", "root:pw", "snapshot", "save", file)
    assert "restored 3 users and 1 roles; auth is on" in restore(target, file, "--user", "root:pw").stdout
    status, data = target.post("/v3/kv/range", {"key": b64("big")})
    assert status == 400 and "user name is empty" in data["error"]
    target.etcdctl("--user", "ann:secret", "put", "abc", "1")
    assert "abc" in target.etcdctl("--user", "root:pw", "get", "abc").stdout
    assert "invalid user ID or password" in target.etcdctl("--user", "ann:wrong", "get", "abc", status=None).stderr


@pytest.mark.core
def test_save_and_restore(enter, tmp_path):
    source, target, target_with_auth = (enter(Ringpostd("--auth-bcrypt-cost", 4)) for _ in range(3))
    keys = fill(source, random.Random(int(os.environ.get("RP_SEED", 1))))
    file = tmp_path / "snapshot.db"
    source.etcdctl("snapshot", "save", file)
    assert file.stat().st_size % 512 == 32
    assert json.loads(source.etcdctl("snapshot", "status", file, "-w", "json").stdout)["revision"] == revision(source)

    broken_files_are_refused(target, file)
    report = restore(target, file).stdout
    assert f"restored {len(keys)} keys" in report and "restored 2 users and 1 roles; auth is off" in report
    assert_restored(target, keys)
    assert "needs an empty node" in restore(target, file, status=1).stderr

    etcd_serves_the_file(file, keys)
    gateway_streams_the_file(source, file)
    auth_stays_on(source, target_with_auth, tmp_path / "auth.db")
