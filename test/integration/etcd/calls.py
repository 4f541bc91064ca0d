# SPDX-License-Identifier: Apache-2.0
"""Calls the servers of harness.standalone through gRPC and etcdctl, and compares their responses."""
import functools
import queue
import re
import signal
import subprocess
import tempfile
import threading

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from harness.common import WAIT_S, wait_until

NOPUT, NODELETE = pb.WatchCreateRequest.NOPUT, pb.WatchCreateRequest.NODELETE


@functools.cache
def methods(server):
    """Returns the methods of the services KV, Lease and Auth by the names of their request types."""
    found = {}
    for service in ("KV", "Lease", "Auth"):
        stub = getattr(stubs, f"{service}Stub")(server.channel)
        found |= {m.input_type.name: getattr(stub, m.name) for m in pb.DESCRIPTOR.services_by_name[service].methods}
    return found


def call(server, request, metadata=None):
    """Sends a request to the method that takes its type, and returns the response."""
    method = methods(server)[type(request).__name__]
    if isinstance(request, pb.LeaseKeepAliveRequest):
        return next(method(iter([request]), timeout=WAIT_S))
    return method(request, timeout=WAIT_S, metadata=metadata)


def put(server, key, value=b"", **fields):
    """Returns the revision of the put."""
    return call(server, pb.PutRequest(key=key, value=value, **fields)).header.revision


def outcome(function, *args):
    """Returns the response of a call, or its error as the name of the code and the text."""
    try:
        return function(*args)
    except grpc.RpcError as error:
        return error.code().name, error.details()


def is_error(result):
    return isinstance(result, tuple)


def comparable(result):
    """Returns an outcome without what differs between correct servers."""
    if is_error(result):
        return result
    m = type(result)()
    m.CopyFrom(result)
    m.DiscardUnknownFields()
    if m.HasField("header"):
        m.header.cluster_id = m.header.member_id = m.header.raft_term = 0
    if isinstance(m, pb.AuthenticateResponse):
        m.token = ""
    elif isinstance(m, pb.AuthRoleGetResponse):
        m.perm.sort(key=lambda p: (p.key, p.range_end))
    elif isinstance(m, pb.LeaseLeasesResponse):
        m.leases.sort(key=lambda lease: lease.ID)
    elif isinstance(m, pb.LeaseTimeToLiveResponse):
        m.TTL = min(m.TTL, 0)
        m.keys.sort()
    return m


def call_both(servers, request, tokens=(None, None)):
    """Sends a request to etcd and to Ringpost, checks that the outcomes match, and returns them."""
    theirs, ours = (outcome(call, s, request, token and [("token", token)]) for s, token in zip(servers, tokens))
    assert comparable(ours) == comparable(theirs), f"{type(request).__name__} {request}"
    return theirs, ours


class Stream:
    """A raw Watch stream. A thread reads the responses as they arrive."""

    def __init__(self, server):
        self.requests, self.responses = queue.Queue(), queue.Queue()
        self.call = stubs.WatchStub(server.channel).Watch(iter(self.requests.get, None))
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        try:
            for response in self.call:
                self.responses.put(response)
        except grpc.RpcError as error:
            self.responses.put(error)

    def next(self):
        response = self.responses.get(timeout=WAIT_S)
        assert isinstance(response, pb.WatchResponse), "the stream has ended"
        return response

    def create(self, watch_id=0, **fields):
        """Requests a watch, and returns the next response."""
        m = pb.WatchCreateRequest(**fields)
        if watch_id:
            # Appends watch_id (field 7, a varint) by hand, because python3-etcd3's .proto lacks the field.
            m.MergeFromString(bytes([0x38, watch_id]))
        self.requests.put(pb.WatchRequest(create_request=m))
        return self.next()

    def cancel(self, watch_id):
        self.requests.put(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id)))

    def events_until(self, revision):
        """Returns the events up to a revision, regardless of how they were batched, and closes the stream."""
        events = []
        while not events or events[-1].kv.mod_revision < revision:
            response = self.next()
            assert not response.canceled
            events += response.events
        self.call.cancel()
        self.requests.put(None)
        return events


def watch(server, **fields):
    """Returns a new stream with one watch."""
    stream = Stream(server)
    response = stream.create(**fields)
    assert response.created and not response.canceled
    return stream


def oldest_revision(server, last):
    """Returns the lowest revision that can still be read."""
    low, high = 1, last
    while low < high:
        middle = (low + high) // 2
        if is_error(outcome(call, server, pb.RangeRequest(key=b"a", revision=middle))):
            low = middle + 1
        else:
            high = middle
    return low


def history(server, filters=(), prev_kv=True):
    """Replays the events since the last compaction."""
    put(server, b"zy")
    last = call(server, pb.TxnRequest(success=[{"request_delete_range": {"key": b"zy"}},
                                               {"request_put": {"key": b"zz"}}])).header.revision
    # Start above the compacted revision, where etcd 3.4 has lost tombstones that 3.6 and Ringpost keep (bug 18089).
    first = oldest_revision(server, last) + 1
    stream = watch(server, key=b"a", range_end=b"zzz", start_revision=first, prev_kv=prev_kv, filters=filters)
    return stream.events_until(last)


def etcdctl(server, *args, **options):
    """Returns etcdctl's exit status, and its output and errors with ids and remaining times masked."""
    result = server.etcdctl(*args, status=None, **options)
    text = result.stdout + "\n".join(line for line in result.stderr.splitlines() if line.startswith("Error:"))
    text = re.sub(r"\b[0-9a-f]{14,16}\b", "ID", text)
    text = re.sub(r"remaining\(\d+s\)", "remaining(Ns)", text)
    # etcd lists a lease's keys in random order.
    return result.returncode, re.sub(r"keys\(\[(.*?)\]\)", lambda m: f"keys({sorted(m[1].split())})", text)


def etcdctl_both(servers, *args, **options):
    """Checks that etcdctl has the same result with etcd and with Ringpost."""
    theirs, ours = (etcdctl(s, *args, **options) for s in servers)
    assert ours == theirs, args


class Background:
    """An etcdctl command that keeps running, such as `watch`, `lock` or `elect`."""

    def __init__(self, server, *args):
        self.out = tempfile.NamedTemporaryFile(suffix=".log")
        self.process = subprocess.Popen(server.etcdctl_command(*args), stdin=subprocess.DEVNULL, stdout=self.out,
                                        stderr=subprocess.DEVNULL)

    def lines(self):
        with open(self.out.name, encoding="utf-8") as f:
            return f.read().split("\n")[:-1]

    def wait_lines(self, count):
        """Waits until the command has printed so many lines, and returns all lines."""
        wait_until(f"{self.process.args} has printed {count} lines", lambda: len(self.lines()) >= count)
        return self.lines()

    def interrupt(self):
        """Stops etcdctl with SIGINT, on which it releases its lock. A kill would leave that to the lease's expiry."""
        self.process.send_signal(signal.SIGINT)
        self.process.wait(WAIT_S)
