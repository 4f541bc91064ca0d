# SPDX-License-Identifier: Apache-2.0
"""Describes a release's interfaces as facts, each with a name and a value, and finds the incompatible changes."""
import pathlib
import re

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorSet

from harness import build, metric_names
from harness.common import run
from integration.upgrade import layouts

RECORDING = pathlib.Path(__file__).with_name("recorded") / "interfaces.txt"
# A row of a table of frames has a name, a number, a version and the names of structs.
FRAME_ROW = re.compile(r"^([A-Z_]+)\(([A-Z_0-9]+), (\d+), (\d+)((?:,\s+[a-z]\w*)*)", re.M)
COMMAND_ROW = re.compile(r"^RP_RAFT_COMMAND\((\w+), +(\d+)", re.M)
SETTING_ROW = re.compile(r'^RP_\w*FIELD\((\w+),.* (\d+), "[A-Z]', re.M)
RANGE = re.compile(r"(\d+)–(\d+)(.*)")


def tables():
    for path in build.ROOT.glob("lib/**/*.def"):
        text = path.read_text()
        for table, name, number, version, structs in FRAME_ROW.findall(text):
            yield f"frame {table} {name}", " ".join(f"version {version}, number {number}{structs}".split())
        yield from ((f"Raft command {name}", f"version {version}") for name, version in COMMAND_ROW.findall(text))
        yield from ((f"setting {name}", f"version {version}") for name, version in SETTING_ROW.findall(text))


def encodings():
    for name, value in parse(run(build.built("test/integration/upgrade/encodings")).stdout).items():
        yield f"encoding {name}", value


def protobuf_types(prefix, messages, enums):
    for enum in enums:
        yield from ((f"{prefix}{enum.name}.{value.name}", str(value.number)) for value in enum.value)
    for message in messages:
        for field in message.field:
            kind = field.type_name.split(".")[-1] or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
            label = "repeated " if field.label == field.LABEL_REPEATED else ""
            yield f"{prefix}{message.name}.{field.name}", f"{label}{kind} {field.number}"
        yield from protobuf_types(f"{prefix}{message.name}.", message.nested_type, message.enum_type)


def protobuf():
    files = FileDescriptorSet.FromString(pathlib.Path(build.built("proto/descriptors.bin")).read_bytes()).file
    for file in (file for file in files if file.package == "ringpost.v1"):
        yield from protobuf_types("protobuf ", file.message_type, file.enum_type)
        for service in file.service:
            for method in service.method:
                request = ("stream " if method.client_streaming else "") + method.input_type
                response = ("stream " if method.server_streaming else "") + method.output_type
                yield f"rpc {service.name}.{method.name}", f"{request} returns {response}"


def library():
    path = build.built("lib/sdk/c/libringpost.so")
    yield "soname", re.search(r"SONAME.*\[(.*)\]", run("readelf", "-d", path).stdout)[1]
    for name, version in re.findall(r" T (\w+)@@(\w+)", run("nm", "-D", path).stdout):
        yield f"symbol {name}", version


def options(root=build.ROOT):
    """Reads the generated reference, which another test compares with the table of options."""
    page = (root / "docs/reference/configuration.md").read_text()
    # The page lists the queue settings without the name of their list.
    page = re.sub(r"(?s)\n## Queue settings\n.*?\n## ", lambda m: m[0].replace("\n| `", "\n| `queues.policies[]."), page)
    for name, values in re.findall(r"^\| `(\S+)` \| `.*?` \| (.*?) \|", page, re.M):
        limits = RANGE.search(values)
        yield f"option {name}", limits[0] if limits else "exists"
        if re.fullmatch(r"(\S+, )*\S+ or \S+|auto, .*", values):
            yield from ((f"option {name}: {word}", "exists") for word in re.split(", | or ", values) if not RANGE.match(word))


def metrics():
    for name, (kind, labels) in metric_names.stable().items():
        yield f"metric {name}", kind
        yield from ((f"metric {name}{{{label}}}", "exists") for label in labels)


def current():
    """Returns the facts of this build."""
    header = (build.ROOT / "lib/base/util/cluster_version.h").read_text()
    facts = {"cluster versions": "–".join(re.findall(r"#define RP_CLUSTER_VERSION_M(?:IN|AX) (\d+)", header))}
    for source in (tables, layouts.declarations, encodings, protobuf, library, options, metrics):
        for name, value in source():
            assert facts.setdefault(name, value) == value, f"{name} has two definitions; rename one"
    return facts


def parse(text):
    return dict(line.split(" = ") for line in text.splitlines() if not line.startswith("#"))


def record():
    lines = [f"# The interfaces of version {build.VERSION}, from tools/record-release."]
    lines += [f"{name} = {value}" for name, value in sorted(current().items())]
    RECORDING.write_text("\n".join(lines) + "\n")


def numbers(value):
    return [int(word) for word in re.findall(r"\b\d+\b", value)]


def has_grown(name, old, new):
    """Returns whether a fact's new value is compatible with the old one."""
    if name == "cluster versions":
        return numbers(new)[0] <= numbers(old)[1] <= numbers(new)[1]
    if name.startswith("encoding join "):
        return new.startswith(old)
    if old.endswith("bytes or more"):
        return new.endswith("bytes or more") and numbers(new) >= numbers(old)
    before, now = RANGE.fullmatch(old), RANGE.fullmatch(new)
    if before and now:
        return int(now[1]) <= int(before[1]) and int(now[2]) >= int(before[2]) and now[3] == before[3]
    return False


def fault_of_addition(name, value, recorded):
    """Returns why a new fact is incompatible, or None."""
    version = numbers(recorded["cluster versions"])[1]
    if value.startswith("version ") and numbers(value)[0] <= version:
        return f"the last release does not know it, so its version must be {version + 1}"
    size = recorded.get(name.split(".")[0], "")
    if size.endswith("bytes or more") and numbers(value)[-1] < numbers(size)[0]:
        return f"a new field must follow the {numbers(size)[0]} bytes of the last release"
    return None


def incompatibilities(recorded, facts):
    """Yields a sentence for each change that would break the recorded release or its users."""
    for name, old in recorded.items():
        if name not in facts:
            yield f"{name} has been removed"
        elif facts[name] != old and not has_grown(name, old, facts[name]):
            yield f"{name} has changed from `{old}` to `{facts[name]}`"
    for name in sorted(facts.keys() - recorded.keys()):
        if fault := fault_of_addition(name, facts[name], recorded):
            yield f"{name} is `{facts[name]}`, but {fault}"
