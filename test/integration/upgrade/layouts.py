# SPDX-License-Identifier: Apache-2.0
"""Describes the C declarations on which other nodes, local clients and stored files depend.

The patterns only find the names. The build's compiler evaluates them, and pyelftools reads the debug information.
"""
import json
import os
import re
import shlex
import tempfile

from elftools.elf.elffile import ELFFile

from harness import build
from harness.common import run

# Every packed struct counts, unless it never leaves its process.
LOCAL_STRUCTS = {"nats_record", "record_sync", "held_shared", "shared_batch", "shm_map", "rp_queue_space", "mark"}
STRUCT = re.compile(r"^(?:struct|union) (RP_PACKED |__attribute__\(\(packed\)\) )?(\w+) {(.*?)^}", re.S | re.M)
# The structs of these files count although they are not packed.
PLAIN_FILES = ("sdk/c/client.h", "sdk/c/layout.h", "link/frame.h", "log/mark.h", "ringpostctl/backup.h")
# The callers of libringpost pass the sizes of these structs.
SIZED_STRUCTS = {f"rp_client_{name}" for name in ("options", "event", "message", "subscription", "job")}
# The enums that the comments of those structs name count too.
ENUMS = """change_type space item_kind frame_kind raft_wire_type rp_raft_command_type rp_raft_edge_state rp_raft_add
    rp_join_kind rp_kv_op_type rp_kv_system_type rp_kv_alarm rp_link_path_state rp_process_code shm_request_type
    shm_event_type rp_client_status rp_client_event_type entry_state run_kind reply_state wait_kind""".split()
# The rows of the frame tables describe these enums.
TABLE_ENUMS = {"rp_queue_command", "frame_type", "record_type", "link_message", "rp_frame_type", "durable_frame_type"}
# The last constant of an enum may count the others.
COUNT = re.compile(r"_COUNT$")
# Beside those structs, each macro with a hexadecimal value counts, which covers the flags and the magic numbers.
FLAG = re.compile(r"^#define (\w+) 0x", re.M)
CONSTANT = re.compile(r"""^\#define\ (SHM_VERSION | SHM_SHARED_BYTES | SHM_EVENT_\w+ | SHM_WAKE_\w+ | LINK_VERSION
    | LINK_MODE_\w+ | RP_FRAME_CHUNK_BYTES | RP_DELIVER_WINDOW_FRAMES | WIRE_FLAG_\w+ | MESSAGE_(?:ECHO|REDIRECT|LEAVING)
    | MARK_\w+_SHIFT | MARK_PARKED | WAIT_DEADLINE_UNIT_NS
    | RP_QUEUE_RETRY_DEFAULT | RP_CHUNK_NEXT | LIST_DONE | BACKUP_GAP | COMPACT_STEP_BUDGET | COMMAND_BUDGET)\ """, re.M | re.X)
# The recordings keep the names that these constants had when they were first recorded.
RECORDED_NAMES = {"RP_DELIVER_WINDOW_FRAMES": "RP_STREAM_WINDOW_FRAMES"}
FUNCTION = re.compile(r"^(?!static)\w.*\b(rp_client_\w+)\(", re.M)


def sources():
    """Returns the text of each C file. The packed structs of lib/net are those of the RFCs."""
    paths = [*build.ROOT.glob("lib/**/*.[ch]"), build.ROOT / "app/ringpostctl/backup.h"]
    return {path: path.read_text() for path in sorted(paths) if not path.is_relative_to(build.ROOT / "lib/net")}


def structs_of(path, text):
    """Returns the body of each struct that counts, by its name."""
    return {name: body for packed, name, body in STRUCT.findall(text)
            if (packed or str(path).endswith(PLAIN_FILES)) and name not in LOCAL_STRUCTS}


def compiler_command():
    """Returns the build's compiler, with the include paths and the macros of the control thread."""
    commands = json.loads((build.folder() / "compile_commands.json").read_text())
    words = shlex.split(next(entry["command"] for entry in commands if entry["output"].startswith("lib/node/control/")))
    flags = [word for word in words if word.startswith(("-I", "-isystem", "-D", "-march", "-std"))]
    return [build.compiler(), *flags, "-include", "rte_config.h", "-w", "-gdwarf-4"]


def attribute(die, name, default=None):
    found = die.attributes.get(f"DW_AT_{name}")
    value = found.value if found else default
    return value.decode() if isinstance(value, bytes) else value


def type_of(die):
    """Returns the type of an entry without typedefs and qualifiers, or None for void."""
    while "DW_AT_type" in die.attributes:
        die = die.get_DIE_from_attribute("DW_AT_type")
        if die.tag not in ("DW_TAG_typedef", "DW_TAG_const_type", "DW_TAG_volatile_type", "DW_TAG_atomic_type"):
            return die
    return None


def spell(die):
    """Returns a name for a type that is the same with all compilers."""
    if die is None:
        return "void"
    if die.tag == "DW_TAG_pointer_type":
        return f"{spell(type_of(die))}*"
    if die.tag == "DW_TAG_array_type":
        counts = [attribute(bounds, "count", attribute(bounds, "upper_bound", -1) + 1) for bounds in die.iter_children()]
        return f"{spell(type_of(die))}{counts}"
    if die.tag == "DW_TAG_subroutine_type":
        return f"{spell(type_of(die))}({', '.join(spell(type_of(parameter)) for parameter in die.iter_children())})"
    if die.tag == "DW_TAG_base_type":
        kind = "float" if attribute(die, "name") in ("float", "double") else "int"
        return f"{kind}{8 * attribute(die, 'byte_size')}"
    return attribute(die, "name", "anonymous")


def first_bit(member):
    """Returns the place of a bit field after its location. DWARF's older form counts from the most significant bit."""
    if attribute(member, "bit_offset") is None:
        return attribute(member, "data_bit_offset")
    return (8 * attribute(member, "byte_size") - attribute(member, "bit_offset") - attribute(member, "bit_size")) % 2**64


def fields(struct, prefix, start=0):
    """Yields the name and the place of each field. Nested structs are flattened, and an array shows its first item."""
    for member in (child for child in struct.iter_children() if child.tag == "DW_TAG_member"):
        name = f"{prefix}.{attribute(member, 'name', '')}".rstrip(".")
        offset, kind = start + attribute(member, "data_member_location", 0), type_of(member)
        if bits := attribute(member, "bit_size"):
            byte, bit = divmod(8 * offset + first_bit(member), 8)
            yield name, f"{bits} bits from bit {bit} at {byte}"
        elif name != prefix:
            yield name, f"{spell(kind)} at {offset}"
        item = type_of(kind) if kind.tag == "DW_TAG_array_type" else kind
        if item.tag in ("DW_TAG_structure_type", "DW_TAG_union_type"):
            yield from fields(item, name, offset)


def probe(command, path, types):
    """Compiles a file with a pointer to each of `types`, and yields each key with the entry of its type."""
    code = f'#include "{path}"\n' + "".join(f"{text} *probe_{name};\n" for name, text in types.items())
    with tempfile.TemporaryDirectory() as folder:
        output = os.path.join(folder, "probe.so")
        # pyelftools cannot apply every relocation of an object file, so the linker does that.
        run(*command, "-shared", "-fPIC", "-nostdlib", "-xc", "-", "-o", output, input=code, cwd=build.folder())
        with open(output, "rb") as file:
            unit, = ELFFile(file).get_dwarf_info().iter_CUs()
            for die in unit.get_top_DIE().iter_children():
                if die.tag == "DW_TAG_variable" and attribute(die, "name", "").startswith("probe_"):
                    yield attribute(die, "name").removeprefix("probe_"), type_of(type_of(die))


def declarations():
    """Yields the name and the value of each fact."""
    texts, command = sources(), compiler_command()
    structs = {path: structs_of(path, text) for path, text in texts.items()}
    bodies = "".join(body for found in structs.values() for body in found.values())
    enums = {*ENUMS, *re.findall(r"\benum (\w+)", bodies)} - TABLE_ENUMS
    for path, text in texts.items():
        macros = CONSTANT.findall(text) + (FLAG.findall(text) if structs[path] else [])
        types = {name: f"union {name}" if f"union {name} " in text else f"struct {name}" for name in structs[path]}
        types |= {name: f"enum {name}" for name in re.findall(r"^enum (\w+) {", text, re.M) if name in enums}
        types |= {name: f"enum {{ value_{name} = {name} }}" for name in macros}
        if path == build.ROOT / "lib/sdk/c/client.h":
            types |= {name: f"__typeof__({name})" for name in FUNCTION.findall(text)}
        for name, die in probe(command, path, types) if types else ():
            if name in macros:
                yield f"constant {RECORDED_NAMES.get(name, name)}", hex(attribute(next(die.iter_children()), "const_value"))
            elif name in structs[path]:
                can_grow = "RP_GROWN_FIELD" in structs[path][name] or name in SIZED_STRUCTS
                yield f"struct {name}", f"{attribute(die, 'byte_size')} bytes{' or more' if can_grow else ''}"
                yield from fields(die, f"struct {name}")
            elif name in enums:
                values = {attribute(child, "name"): attribute(child, "const_value") for child in die.iter_children()}
                yield from ((f"enum {name}.{key}", str(value)) for key, value in values.items() if not COUNT.search(key))
            else:
                yield f"function {name}", spell(die)
