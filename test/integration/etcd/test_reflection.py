# SPDX-License-Identifier: Apache-2.0
"""Tests gRPC server reflection and health checking, with a client that has no .proto files."""
import queue

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from harness.common import WAIT_S
from integration.etcd.calls import outcome

SERVICES = {"etcdserverpb.KV", "etcdserverpb.Watch", "etcdserverpb.Cluster", "etcdserverpb.Lease",
            "etcdserverpb.Maintenance", "grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection",
            "grpc.reflection.v1alpha.ServerReflection", "ringpost.v1.Admin", "ringpost.v1.Peer",
            "ringpost.v1.PeerAdmin"}


def text_field(number, text):
    return bytes([number << 3 | 2, len(text)]) + text.encode()


def parts(data):
    """Yields (field number, value) for each varint or length-delimited field of a message."""
    at = 0

    def varint():
        nonlocal at
        value = shift = 0
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return value
    while at < len(data):
        tag = varint()
        if tag & 7 == 2:
            n = varint()
            yield tag >> 3, data[at:at + n]
            at += n
        else:
            yield tag >> 3, varint()


class Reflection:
    """A reflection stream, with one response for each request."""

    def __init__(self, channel, version):
        self.requests = queue.Queue()
        call = channel.stream_stream(f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo")
        self.answers = call(iter(self.requests.get, None), timeout=WAIT_S)

    def ask(self, number, text):
        """Sends a request. Returns the field number of the response's kind, and that field's bytes."""
        self.requests.put(text_field(number, text))
        got = dict(parts(next(self.answers)))
        assert got[2] == text_field(number, text)  # The response echoes the request.
        (kind,) = set(got) - {1, 2}
        return kind, got[kind]

    def files(self, number, text):
        kind, data = self.ask(number, text)
        assert kind == 4, text
        return [descriptor_pb2.FileDescriptorProto.FromString(v) for _, v in parts(data)]

    def end(self):
        self.requests.put(None)
        assert list(self.answers) == []
        assert self.answers.code() == grpc.StatusCode.OK


def services_of(channel, version):
    r = Reflection(channel, version)
    kind, data = r.ask(7, "*")
    names = {next(parts(v))[1].decode() for _, v in parts(data)}
    assert kind == 6 and names >= SERVICES
    for name in names:
        (file, *_) = r.files(4, name)
        package, _, service = name.rpartition(".")
        assert file.package == package and service in [s.name for s in file.service]
    for symbol, file in {"etcdserverpb.RangeRequest": "etcdserverpb/rpc.proto",
                         "etcdserverpb.RangeRequest.SortOrder": "etcdserverpb/rpc.proto",
                         "etcdserverpb.KV.Range": "etcdserverpb/rpc.proto",
                         "etcdserverpb.AlarmType": "etcdserverpb/rpc.proto",
                         "grpc.health.v1.HealthCheckResponse.ServingStatus": "grpc/health/v1/health.proto",
                         "mvccpb.Event.EventType": "mvccpb/kv.proto"}.items():
        assert r.files(4, symbol)[0].name == file, symbol
    for number, text in ((4, "etcdserverpb.Nothing"), (4, "etcdserverpb"), (4, ""), (4, "x.y"),
                         (4, "etcdserverpb.KV.Range.x"), (4, "etcdserverpb.RangeRequest.No"),
                         (3, "no.proto"), (6, "no.Type")):
        kind, data = r.ask(number, text)
        assert kind == 7 and dict(parts(data))[1] == 5, text
    assert r.ask(6, "mvccpb.KeyValue")[0] == 5
    assert [f.name for f in r.files(3, "etcdserverpb/rpc.proto")] == ["etcdserverpb/rpc.proto", "mvccpb/kv.proto"]
    r.end()


def dynamic(channel):
    """Calls the KV service with message types that are built from the reflected descriptors."""
    r = Reflection(channel, "v1")
    pool = descriptor_pool.DescriptorPool()
    for file in reversed(r.files(4, "etcdserverpb.KV")):
        pool.Add(file)
    r.end()
    service = pool.FindServiceByName("etcdserverpb.KV")
    make = message_factory.MessageFactory(pool).GetPrototype

    def call(name, **fields):
        m = service.FindMethodByName(name)
        stub = channel.unary_unary(f"/etcdserverpb.KV/{name}",
                                   request_serializer=make(m.input_type).SerializeToString,
                                   response_deserializer=make(m.output_type).FromString)
        return stub(make(m.input_type)(**fields), timeout=WAIT_S)

    call("Put", key=b"k", value=b"v")
    assert call("Range", key=b"k").kvs[0].value == b"v"


def health(server):
    check = server.channel.unary_unary("/grpc.health.v1.Health/Check")
    watch = server.channel.unary_stream("/grpc.health.v1.Health/Watch")
    assert check(b"") == b"\x08\x01"
    assert outcome(check, text_field(1, "etcdserverpb.KV")) == ("NOT_FOUND", "unknown service")
    assert server.channel.unary_unary("/grpc.health.v1.Health/List")(b"")
    unknown, known = watch(text_field(1, "nobody")), watch(b"")
    assert next(unknown) == b"\x08\x03" and next(known) == b"\x08\x01"
    assert server.stop() == 0
    # A stopping server reports NOT_SERVING and then ends the stream.
    assert next(known) == b"\x08\x02"
    assert outcome(next, known)[0] == outcome(next, unknown)[0] == "UNAVAILABLE"


def test_reflection_and_health(ringpostd):
    services_of(ringpostd.channel, "v1")
    services_of(ringpostd.channel, "v1alpha")
    dynamic(ringpostd.channel)
    health(ringpostd)
