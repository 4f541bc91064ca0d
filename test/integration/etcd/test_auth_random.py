# SPDX-License-Identifier: Apache-2.0
"""Tests the Auth service by sending the same random users, roles, permissions and requests to ringpostd and etcd 3.4.

The test avoids requests on which etcd 3.4 and 3.6 differ (docs/reference/etcd-compatibility.md).
"""
import pytest
from etcd3.etcdrpc import rpc_pb2 as pb

from integration.etcd.calls import call_both, is_error
from integration.etcd.random_requests import Requests

USERS, ROLES, PASSWORDS = ["root", "u1", "u2", "u3", "none"], ["root", "r1", "r2", "r3", "none"], ["p1", "p2"]
KEYS = [bytes([c]) for c in b"abcdef"]
ENDS = dict(zip(KEYS, [b"", b"d", b"e", b"", b"\0", b""]))
LEASES = (1, 2, 3)


class Run:
    def __init__(self, servers):
        self.servers = servers
        self.random = Requests()
        self.r = self.random.r
        self.enabled = False
        self.tokens = []  # Each entry has one user's token for each server.

    def call(self, request, tokens=None):
        """Checks that the servers respond alike. Returns their responses, or None if they have refused the request."""
        responses = call_both(self.servers, request, tokens or (None, None))
        return None if is_error(responses[0]) else responses

    def log_in(self, name, password):
        """Returns a user's tokens, or None."""
        responses = self.call(pb.AuthenticateRequest(name=name, password=password))
        return responses and [response.token for response in responses]

    def user(self):
        return self.r.choice(USERS)

    def role(self):
        return self.r.choice(ROLES)

    def range(self):
        """Returns a permission's range. Each key has a fixed end, because etcd 3.4 identifies a permission by its key."""
        key = self.r.choice(KEYS)
        return key, ENDS[key]

    def token(self):
        """Returns a logged-in user's tokens, and sometimes none or invalid ones.

        While auth is off, returns none: etcd 3.4 refuses tokens that later versions ignore.
        """
        what = self.r.random()
        if not self.enabled or what < 0.05:
            return None
        if what < 0.08 or not self.tokens:
            return ["bad.1"] * len(self.servers)
        return self.r.choice(self.tokens)

    def change(self):
        perm = pb.AuthRoleGrantPermissionRequest(name=self.role())
        key, end = self.range()
        perm.perm.permType, perm.perm.key, perm.perm.range_end = self.r.randrange(3), key, end
        requests = [
            pb.AuthUserAddRequest(name=self.user(), password=self.r.choice(PASSWORDS)),
            pb.AuthUserAddRequest(name="", password="x"),
            pb.AuthUserDeleteRequest(name=self.user()),
            pb.AuthUserChangePasswordRequest(name=self.user(), password=self.r.choice(PASSWORDS)),
            pb.AuthUserGrantRoleRequest(user=self.user(), role=self.role()),
            pb.AuthUserGrantRoleRequest(user=self.user(), role=self.role()),
            pb.AuthUserRevokeRoleRequest(name=self.user(), role=self.role()),
            pb.AuthRoleAddRequest(name=self.role()), pb.AuthRoleAddRequest(name=self.role()),
            pb.AuthRoleDeleteRequest(role=self.role()), perm, perm, perm,
            pb.AuthRoleRevokePermissionRequest(role=self.role(), key=key, range_end=end)]
        request = self.r.choice(requests)
        # The role root has built-in permissions, so the test grants it none.
        if request is perm and perm.name == "root":
            return
        self.call(request, self.root() if self.r.random() < 0.7 else self.token())

    def root(self):
        """Returns root's tokens, or None while auth is off."""
        if not self.enabled:
            return None
        for password in PASSWORDS:
            if tokens := self.log_in("root", password):
                return tokens
        return self.token()

    def look(self):
        request = self.r.choice([pb.AuthUserGetRequest(name=self.user()), pb.AuthRoleGetRequest(role=self.r.choice(ROLES[1:])),
                                 pb.AuthUserListRequest(), pb.AuthRoleListRequest()])
        self.call(request, self.token())

    def has_keys(self, lease):
        responses = self.call(pb.RangeRequest(key=b"\0", range_end=b"\0"), self.root())
        return bool(responses) and any(kv.lease == lease for kv in responses[0].kvs)

    def keys(self):
        what = self.r.random()
        if what < 0.1:
            name = self.r.choice(["LeaseRevoke", "LeaseGrant"])
            id_ = self.r.choice(LEASES)
            request = pb.LeaseGrantRequest(ID=id_, TTL=600) if name == "LeaseGrant" else pb.LeaseRevokeRequest(ID=id_)
            # etcd 3.4 does not authenticate a grant, or the revocation of a lease without keys.
            needs_root = name == "LeaseGrant" or not self.has_keys(id_)
            self.call(request, self.root() if needs_root else self.token() or self.root())
            return
        self.random.open_deletes = True
        if what < 0.4:
            request = self.random.put()
            request.lease = self.r.choice([0, 0, *LEASES])
        elif what < 0.6:
            request = forward(self.random.range())
        elif what < 0.7:
            request = forward(self.random.delete())
        else:
            request = known_to_34(self.random.txn())
        if responses := self.call(request, self.token()):
            self.random.note(responses[0])

    def authenticate(self):
        if tokens := self.log_in(self.user(), self.r.choice(PASSWORDS)):
            self.tokens = (self.tokens + [tokens])[-8:]

    def switch(self):
        if self.enabled and self.r.random() < 0.3:
            if self.call(pb.AuthDisableRequest(), self.root()):
                self.enabled = False
            return
        if not self.enabled:
            self.call(pb.AuthUserAddRequest(name="root", password="p1"))
            self.call(pb.AuthUserGrantRoleRequest(user="root", role="root"))
        if self.call(pb.AuthEnableRequest(), self.root()):
            self.enabled = True
            # Until a connection has had a user, Ringpost refuses a stranger's txn without checking its form, unlike etcd.
            self.call(pb.AuthUserListRequest(), self.root())

    def step(self):
        what = self.r.random()
        if what < 0.3:
            self.change()
        elif what < 0.4:
            self.look()
        elif what < 0.5:
            self.authenticate()
        elif what < 0.52:
            self.switch()
        else:
            self.keys()


def forward(m):
    """Turns a reversed range into a single key. etcd 3.4's permission check of such a range is unpredictable."""
    if m.range_end not in (b"", b"\0") and m.range_end <= m.key:
        m.range_end = b""
    return m


def known_to_34(txn):
    """Removes prev_kv and nested txns from a txn, because etcd 3.4 does not check their permissions."""
    for ops in (txn.success, txn.failure):
        kept = [op for op in ops if not op.HasField("request_txn")]
        del ops[:]
        ops.extend(kept)
        for op in ops:
            if op.HasField("request_put"):
                op.request_put.prev_kv = False
            elif op.HasField("request_range"):
                forward(op.request_range)
            elif op.HasField("request_delete_range"):
                forward(op.request_delete_range)
    for compare in txn.compare:
        forward(compare)
    return txn


@pytest.mark.parametrize("count", [1200, pytest.param(3000, marks=pytest.mark.long)])
def test_random_users_and_requests(servers, count):
    run = Run(servers)
    for _ in range(count):
        run.step()
