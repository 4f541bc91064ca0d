# SPDX-License-Identifier: Apache-2.0
"""Generates random requests on a few keys. RP_SEED selects the sequence."""
import os
import random

from etcd3.etcdrpc import rpc_pb2 as pb

from integration.etcd.calls import is_error


class Requests:
    def __init__(self):
        self.r = random.Random(int(os.environ.get("RP_SEED", 1)))
        self.revision = 1
        self.open_deletes = True

    def key(self):
        return self.r.choice("abcdefgh").encode()

    def value(self):
        return str(self.r.randrange(10)).encode()

    def end(self):
        return self.r.choice([b"", b"", b"\0", self.key()])

    def rev(self):
        return self.r.choice([0, 0, 0, self.r.randrange(-1, self.revision + 3)])

    def put(self):
        m = pb.PutRequest(key=self.key(), value=self.value(), prev_kv=self.r.random() < 0.5)
        if self.r.random() < 0.1 and not self.open_deletes:
            m.ignore_value = True
            if self.r.random() < 0.7:
                m.value = b""
        if self.r.random() < 0.05 and not self.open_deletes:
            m.ignore_lease = True
        if self.r.random() < 0.05:
            m.lease = 12345
        if self.r.random() < 0.02:
            m.key = b""
        return m

    def delete(self):
        m = pb.DeleteRangeRequest(key=self.key(), range_end=self.end(), prev_kv=self.r.random() < 0.5)
        if m.range_end == b"\0" and not self.open_deletes:
            m.range_end = b""
        return m

    def range(self):
        m = pb.RangeRequest(key=self.key(), range_end=self.end())
        m.limit = self.r.randrange(-1, 5)
        m.revision = self.rev()
        m.serializable = self.r.random() < 0.5
        m.keys_only = self.r.random() < 0.2
        m.count_only = self.r.random() < 0.2
        m.sort_order = self.r.randrange(3)
        # Sort by key, which has no ties. etcd leaves the order of ties undefined.
        m.sort_target = pb.RangeRequest.KEY
        for field in ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"):
            if self.r.random() < 0.2:
                setattr(m, field, self.rev())
        return m

    def compare(self):
        c = pb.Compare(key=self.key(), result=self.r.randrange(4), target=self.r.randrange(4))
        target = self.r.randrange(4) if self.r.random() < 0.1 else c.target
        n = self.r.randrange(0, 5) if target == 0 else self.rev()
        if target == 0:
            c.version = n
        elif target == 1:
            c.create_revision = n
        elif target == 2:
            c.mod_revision = n
        else:
            c.value = self.value()
        if self.r.random() < 0.2:
            c.range_end = self.end()
        return c

    def op(self, depth):
        what = self.r.random()
        if what < 0.4:
            return pb.RequestOp(request_put=self.put())
        if what < 0.6:
            return pb.RequestOp(request_delete_range=self.delete())
        if what < 0.85 or depth > 2:
            return pb.RequestOp(request_range=self.range())
        if what < 0.98:
            return pb.RequestOp(request_txn=self.txn(depth + 1))
        return pb.RequestOp()

    def txn(self, depth=0):
        """Returns a random txn. A txn never combines an open-ended delete with an ignore_value put, because that
        combination crashes etcd 3.4.
        """
        if depth == 0:
            self.open_deletes = self.r.random() < 0.3
        return pb.TxnRequest(
            compare=[self.compare() for _ in range(self.r.randrange(3))],
            success=[self.op(depth) for _ in range(self.r.randrange(4))],
            failure=[self.op(depth) for _ in range(self.r.randrange(3))])

    def request(self):
        """Returns a request of the KV service."""
        what = self.r.random()
        if what < 0.3:
            return self.put()
        if what < 0.4:
            return self.delete()
        if what < 0.65:
            return self.range()
        if what < 0.98:
            return self.txn()
        return pb.CompactionRequest(revision=self.revision + self.r.randrange(-20, 3), physical=self.r.random() < 0.3)

    def note(self, response):
        """Follows the store's revision, so that later requests name revisions around it."""
        if not is_error(response):
            self.revision = max(self.revision, response.header.revision)
