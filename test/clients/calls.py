# SPDX-License-Identifier: Apache-2.0
"""Lists the gRPC methods that the .proto files declare."""
import re

# The protobuf packages of etcd's API, and of the standard gRPC services.
ETCD = ("etcdserverpb", "v3lockpb", "v3electionpb")
BESIDES = ("grpc.health.v1",)


def calls(root, packages):
    """Returns the packages' methods, such as "/etcdserverpb.KV/Range", in file order. `root` is the source tree."""
    out = []
    for path in sorted((root / "proto").rglob("*.proto")):
        text = re.sub(r"//[^\n]*|/\*.*?\*/", "", path.read_text(), flags=re.S)
        package = re.search(r"^\s*package\s+([\w.]+)\s*;", text, re.M).group(1)
        if package not in packages:
            continue
        for service, body in re.findall(r"^\s*service\s+(\w+)\s*\{(.*?)^\s*\}", text, re.M | re.S):
            out += [f"/{package}.{service}/{method}" for method in re.findall(r"\brpc\s+(\w+)\s*\(", body)]
    return out


def short(call):
    """Shortens a method's path: "/etcdserverpb.KV/Range" becomes "KV Range"."""
    service, method = call.strip("/").split("/")
    return f"{service.rpartition('.')[2]} {method}"
