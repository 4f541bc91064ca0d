# SPDX-License-Identifier: Apache-2.0
"""Produces and consumes through gRPC, with the stubs of python3-etcd3. Debian's own interpreter has that package."""
import queue
import threading
import uuid

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from harness.common import WAIT_S, as_bytes

PUT, DELETE = 0, 1


def connect(node):
    """Returns a channel that has a connection of its own, and that reconnects quickly. `node.grpc_credentials` selects TLS."""
    options = [
        ("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", -1),
        ("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 200)]
    if credentials := getattr(node, "grpc_credentials", None):
        return grpc.secure_channel(node.client, credentials, options)
    return grpc.insecure_channel(node.client, options)


def status_of(function, *args):
    """Calls a function, and returns the name of the call's gRPC status."""
    try:
        function(*args)
    except grpc.RpcError as error:
        return error.code().name
    return "OK"


def refusal_of(function, *args):
    """Calls a function, and returns the text of the call's gRPC error, or ""."""
    try:
        function(*args)
    except grpc.RpcError as error:
        return error.details()
    return ""


class Client:
    """The key-value calls of one node. A failed call raises grpc.RpcError."""

    def __init__(self, node, timeout_s=WAIT_S):
        self.channel = connect(node)
        self.kv = stubs.KVStub(self.channel)
        self.timeout_s = timeout_s

    def put(self, key, value=""):
        self.kv.Put(pb.PutRequest(key=as_bytes(key), value=as_bytes(value)), timeout=self.timeout_s)

    def get(self, key):
        """Returns a key's value, or None."""
        found = self.kv.Range(pb.RangeRequest(key=as_bytes(key)), timeout=self.timeout_s).kvs
        return found[0].value if found else None

    def start_get(self, key):
        """Returns the future of a RangeResponse."""
        return self.kv.Range.future(pb.RangeRequest(key=as_bytes(key)), timeout=self.timeout_s)

    def delete(self, key):
        return self.kv.DeleteRange(pb.DeleteRangeRequest(key=as_bytes(key)), timeout=self.timeout_s).deleted

    def put_batch(self, pairs, times=1):
        """Puts (key, value) pairs in one txn, which is sent `times` times."""
        puts = [pb.RequestOp(request_put=pb.PutRequest(key=as_bytes(k), value=as_bytes(v))) for k, v in pairs]
        # Python needs far longer to encode and decode a large txn than the node needs to execute the txn.
        request, call = pb.TxnRequest(success=puts).SerializeToString(), self.channel.unary_unary("/etcdserverpb.KV/Txn")
        for _ in range(times):
            call(request, timeout=self.timeout_s)

    def delete_batch(self, keys):
        """Deletes keys in one txn, and returns each delete's count."""
        deletes = [pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key)) for key in keys]
        response = self.kv.Txn(pb.TxnRequest(success=deletes), timeout=self.timeout_s)
        return [r.response_delete_range.deleted for r in response.responses]


class Consumer:
    """A consumer whose events arrive in `events`. The consumer tracks its revision as etcd's Go client does."""

    def __init__(self, name, settings=""):
        self.name, self.settings = name, settings
        self.key = f"/q/{name}/c/{uuid.uuid4()}".encode()
        self.events = queue.Queue()
        self.revision = 0
        self.created = threading.Event()
        self.call = None

    def watch(self, node):
        """Receives events from a node until the stream ends. A later call resumes."""
        requests = queue.Queue()
        requests.put(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=self.key, start_revision=self.revision)))
        with connect(node) as channel:
            try:
                if self.settings and not self.revision:
                    stubs.KVStub(channel).Put(pb.PutRequest(key=self.key, value=self.settings.encode()),
                                              timeout=WAIT_S)
                self.call = stubs.WatchStub(channel).Watch(iter(requests.get, None))
                for response in self.call:
                    if response.canceled:
                        break
                    self.receive(response)
            except grpc.RpcError:
                pass
            self.created.clear()
            requests.put(None)

    def receive(self, response):
        if response.created:
            self.revision = self.revision or response.header.revision
            self.created.set()
        elif not response.events:
            self.revision = response.header.revision + 1
        for event in response.events:
            self.revision = event.kv.mod_revision + 1
            self.events.put(event)

    def start(self, node):
        """Watches in the background, and returns the consumer once the node has created the watch."""
        threading.Thread(target=self.watch, args=(node,), daemon=True).start()
        assert self.created.wait(WAIT_S), f"node {node.index} did not create the watch of {self.key}"
        return self

    def disconnect(self):
        """Ends the present stream without leaving the queue, as a crash does."""
        if self.call:
            self.call.cancel()

    def take(self, kind=PUT):
        """Waits for the next event, which must be of this kind, and returns the event's key-value pair."""
        event = self.events.get(timeout=WAIT_S)
        assert event.type == kind, event
        return event.kv
