# SPDX-License-Identifier: Apache-2.0
"""Clusters that require a login, and the etcd API as one user sees it."""
import contextlib
import functools
import http.client
import json
import os
import queue

import grpc

from harness import nats_wire, queue_client
from harness.cluster import Cluster, consumer_key
from harness.common import WAIT_S, as_bytes, b64, wait_until, write_private
from harness.protobuf import field, fields
from harness.secure_cluster import PASSWORD

DENIED, NO_USER, BAD_TOKEN = "permission denied", "user name is empty", "invalid auth token"


class Response(dict):
    @property
    def error(self):
        """The text of the error, or "" after a success."""
        return self.get("error", "")


class Watch:
    """A gRPC stream with one watch. `refusal` is the reason for which the node has refused the watch, or ""."""

    def __init__(self, user, key, end=""):
        requests = queue.Queue()
        requests.put(field(1, field(1, key) + field(2, end)))
        method = user.channel.stream_stream("/etcdserverpb.Watch/Watch")
        self.call = method(iter(requests.get, None), metadata=user.metadata, timeout=10 * WAIT_S)
        self.refusal = fields(next(self.call)).get(6, b"").decode()

    def event(self):
        """Waits for the next event, and returns its key and its value."""
        # A progress notification has no events.
        response = next(response for response in map(fields, self.call) if 11 in response)
        kv = fields(fields(response[11])[2])
        return kv[1], kv.get(5, b"")

    def value(self):
        return self.event()[1].decode()

    def cancel_reason(self):
        response = fields(next(self.call))
        assert 11 not in response, "the watch got an event"
        return response[6].decode()


def prefix_end(prefix):
    return b"\0" if prefix == "\0" else as_bytes(prefix)[:-1] + bytes([as_bytes(prefix)[-1] + 1])


class User:
    """One user at one node, who is anonymous without a name. Each HTTP request has a new connection from `source`."""

    def __init__(self, node, name=None, password=PASSWORD, source="127.0.0.1"):
        self.node, self.source, self.token = node, source, None
        if name:
            self.token = self.ok("auth/authenticate", name=name, password=password)["token"]
        self.metadata = [("token", self.token)] if self.token else []

    @functools.cached_property
    def channel(self):
        return queue_client.connect(self.node)

    def call(self, path, body=b"", metadata=()):
        """Makes a gRPC call that must succeed, and returns the encoded response."""
        return self.channel.unary_unary(path)(body, metadata=[*self.metadata, *metadata], timeout=WAIT_S)

    def call_all(self, path, bodies, at_once=100):
        """Makes many gRPC calls that must succeed."""
        method = self.channel.unary_unary(path)
        for first in range(0, len(bodies), at_once):
            calls = [method.future(body, metadata=self.metadata, timeout=10 * WAIT_S) for body in bodies[first:first + at_once]]
            for call in calls:
                call.result()

    def unary(self, path, body=b"", metadata=()):
        """Makes a gRPC call, and returns the fields of the response or the error."""
        try:
            return Response(fields(self.call(path, body, metadata)))
        except grpc.RpcError as e:
            return Response(error=e.details())

    def http(self, method, path, body=None, **headers):
        """Makes an HTTP request, and returns the response with its `body`."""
        connection = http.client.HTTPConnection(self.node.client, timeout=WAIT_S, source_address=(self.source, 0))
        with contextlib.closing(connection):
            connection.request(method, path, body, {"Authorization": self.token, **headers} if self.token else headers)
            response = connection.getresponse()
            response.body = response.read()
            return response

    def post(self, path, **body):
        """Calls the JSON gateway."""
        return Response(json.loads(self.http("POST", "/v3/" + path, json.dumps(body)).body))

    def ok(self, path, **body):
        response = self.post(path, **body)
        assert not response.error
        return response

    def put(self, key, value="v"):
        return self.post("kv/put", key=b64(key), value=b64(value))

    def txn_put(self, key, value):
        return self.post("kv/txn", success=[{"request_put": {"key": b64(key), "value": b64(value)}}])

    def get(self, key):
        return self.post("kv/range", key=b64(key))

    def consume(self, queue_name):
        watch = Watch(self, consumer_key(queue_name))
        assert not watch.refusal
        return watch

    def grant(self, role, access, prefix):
        self.ok("auth/role/grant", name=role, perm={"permType": access, "key": b64(prefix), "range_end": b64(prefix_end(prefix))})

    def revoke(self, role, prefix):
        self.ok("auth/role/revoke", role=role, key=b64(prefix), range_end=b64(prefix_end(prefix)))

    def add_user(self, name, readwrite=(), read=(), write=()):
        """Adds a user with a role of the same name, and permissions on these prefixes."""
        self.ok("auth/user/add", name=name, password=PASSWORD)
        self.ok("auth/role/add", name=name)
        self.ok("auth/user/grant", user=name, role=name)
        for access, prefixes in (("READWRITE", readwrite), ("READ", read), ("WRITE", write)):
            for prefix in prefixes:
                self.grant(name, access, prefix)

    def tenant(self, name, **permissions):
        """Adds a user, and logs in as that user."""
        self.add_user(name, **permissions)
        return User(self.node, name)

    def enable_auth(self):
        self.add_user("root")
        self.ok("auth/enable")
        return User(self.node, "root")


def nats_login(node, name, **options):
    return nats_wire.connect(node.nats, user=name, **{"pass": PASSWORD}, **options)


def depth(node, queue_name):
    return sum(q["messages"] for q in node.ctl_json("queues", queue_name, "-x")["queues"])


def wait_synced(*nodes):
    for n in nodes:
        wait_until(f"node {n.index} has finished its first sync", lambda: "not ready" not in User(n).get("k").error)


class AuthCluster(Cluster):
    """Nodes with auth.required, unless `required` is false. The other keywords are options of every node."""

    def __init__(self, nodes=1, required=True, port=None, auth=None, in_memory=False, **config):
        super().__init__(nodes=nodes, port=port, config={"stop": {"grace_ms": 100}, **config}, in_memory=in_memory)
        self.password_file = write_private(os.path.join(self.dir, "root-password"), PASSWORD + "\n")
        requirement = {"required": True, "root_password_file": self.password_file} if required else {}
        for n in self.nodes:
            n.extra["auth"] = {"bcrypt_cost": 4, **requirement, **(auth or {})}

    def join(self, seconds=WAIT_S):
        """Waits until the nodes are peers. Their links may still be down."""
        wait_synced(*self.nodes)
        others = len(self.nodes) - 1
        wait_until("the nodes are peers", lambda: all(n.stat("repl_peers_online") == others for n in self.nodes), seconds)
