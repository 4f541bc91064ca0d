# SPDX-License-Identifier: Apache-2.0
"""Builds the daemon that stands for the next release, from an edited copy of the sources.

That release has a new frame, queue setting, Raft command and disk record, and one more field in each struct that can
grow. It uses each of them as soon as the cluster version allows.
"""
import concurrent.futures
import os
import pathlib
import re
import shlex
import shutil

from harness import build, toolchains
from harness.common import run
from sim.guarantees.mutant import compile_file, sources_of, with_output

TARGET = "app/ringpostd/ringpostd"
FILLER = pathlib.Path(__file__).with_name("grown.c")
WRAPPED = ["rp_deliver_send", "rp_deliver_send_shared", "rp_deliver_poll"]
VERSION_HEADER = "lib/base/util/cluster_version.h"
PRESENT = int(re.search(r"define RP_CLUSTER_VERSION_MAX (\d+)", (build.ROOT / VERSION_HEADER).read_text())[1])
NEXT = PRESENT + 1

# With NEXT_SKIPS_CHECK=frame or =record in its environment, the daemon has the bug of not asking for the version.
MACROS = rf"""
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#undef RP_CLUSTER_VERSION_MIN
#undef RP_CLUSTER_VERSION_MAX
#define RP_CLUSTER_VERSION_MIN {PRESENT}
#define RP_CLUSTER_VERSION_MAX {NEXT}
#define NEXT_SKIPS_CHECK(what) (strcmp(getenv("NEXT_SKIPS_CHECK") ?: "", what) == 0)
#define NEXT_USED(what) ({{ static __thread int is_logged; \
    if (!is_logged) fputs("next release: used its " what "\n", stderr); is_logged = 1; }})
"""

# Each edit is a file, a pattern that the file matches exactly once, and the text to insert before the match.
EDITS = [
    (VERSION_HEADER, r"\Z", MACROS),

    ("lib/catalog/fields.def", r"/\* clang-format on",
     f'RP_FIELD(next_setting, next_setting, uint32_t, U32, "", 1, "0", 1000, "", {NEXT}, "Has no effect")\n'),

    # The new frame precedes every other frame of the queues.
    ("lib/queue/frames.def", r"#undef COMMAND", f'FRAME(NEXT, 250, {NEXT}, none, none, none, 0, "Has no effect.")\n'),
    ("lib/queue/receive.c", r"case FRAME_DURABLE:", "case FRAME_NEXT: return true;\n"),
    ("lib/queue/base/directory.c", r"out = qs->ops->send\(qs->ctx, node, hash, total\)", """
        if (type == FRAME_NEXT)
            NEXT_USED("frame");
        else if (peer_has_version(qs, node, hash, rp_frames[FRAME_NEXT].version) || NEXT_SKIPS_CHECK("frame"))
            frame_send_raw(qs, node, hash, FRAME_NEXT, 0, (struct rp_span){0}, 0);
     """),

    # The new record is part of every batch of a durable queue.
    ("lib/durable/format/format.h", r"};\n\n/\*\* The header of every change", "CHANGE_NEXT,\n"),
    ("lib/durable/format/format.c", r"case CHANGE_DROP:\s+return true", "case CHANGE_NEXT:\n"),
    ("lib/durable/format/format.c", r"case CHANGE_ITEMS:\s+case", f"case CHANGE_NEXT: return {NEXT};\n"),
    ("lib/durable/replica/follower.c", r"case CHANGE_DELIVERY:", "case CHANGE_NEXT:\n"),
    ("lib/durable/replica/commit.c", r"commit_append_position\(dq, &batch->bytes\)", f"""
        if (rp_catalog_has_version(dq->d->qs->catalog, {NEXT}) || NEXT_SKIPS_CHECK("record"))
            change_append(io_memory_of(dq), &batch->bytes, copy_header(dq->copy, CHANGE_NEXT, 0), 0);
     """),
    ("lib/durable/store/disk.c", r"return RP_MAX\(version,", f'if (version == {NEXT}) NEXT_USED("record");\n'),

    # The new command is proposed before every transaction.
    ("lib/cluster/raft/commands.def", r"\Z", f"RP_RAFT_COMMAND(NEXT, {NEXT}, true)\n"),
    ("lib/cluster/raft/machine.c", r"case RP_RAFT_NO_COMMAND:", 'case RP_RAFT_NEXT: NEXT_USED("command"); return;\n'),
    ("lib/cluster/raft/propose.c", r"void rp_raft_propose\(",
     "static void on_next_done(void *ctx, const struct rp_raft_result *result) {}\n"),
    ("lib/cluster/raft/propose.c", r"proposal_new\(r, &r->unsent, command, done, ctx\);", """
        if (command->type == RP_RAFT_TXN)
            rp_raft_propose(r, &(struct rp_raft_command){RP_RAFT_NEXT}, on_next_done, NULL);
     """),
]


def edited_sources():
    """Returns the new text of each edited file."""
    texts = {}
    for name, pattern, addition in EDITS:
        text = texts.get(name) or (build.ROOT / name).read_text()
        places = [match.start() for match in re.finditer(pattern, text)]
        assert len(places) == 1, f"{name} must match {pattern!r} exactly once; update the edit in {__file__}"
        texts[name] = text[:places[0]] + addition + text[places[0]:]
    return texts


def object_of(command):
    return command[command.index("-o") + 1]


def affected_files(root):
    """Returns the C files of a tree that differ in the next release, or that include such a file."""
    texts = {path: path.read_text() for pattern in ("*.[ch]", "*.def") for path in root.rglob(pattern)}
    includes = {path: {folder / name for name in re.findall(r'#include [<"](.*)[>"]', text)
                       for folder in (root / "lib", path.parent)} for path, text in texts.items()}
    found = {root / name for name, _, _ in EDITS}
    found |= {path for path, text in texts.items() if re.search(r"\bRP_(VERSION|TEST_GROWN_FRAMES)\b", text)}
    while more := {path for path in texts.keys() - found if includes[path] & found}:
        found |= more
    return found


def build_daemon(folder):
    """Compiles the affected files without optimization, and links them with the build's other objects."""
    def copies_of(command):
        return [root / os.path.relpath(path, build.ROOT) for path in sources_of(command)]

    def compile_copy(command, source, output, *flags):
        first = next(i for i, word in enumerate(command) if word.startswith("-I"))
        command = [*command[:first], f"-I{root / 'lib'}", *command[first:]]
        compile_file(command, source, output, "-g0", "-DRP_TEST_GROWN_FRAMES", f'-DRP_VERSION="0.{NEXT}.0"', *flags)

    def precompile(command):
        """Precompiles a library's header, and returns the folder of the library's objects with their flags."""
        header, = copies_of(command)
        compile_copy(command, header, f"{header}.gch")
        return os.path.dirname(object_of(command)), ["-include", header]

    def compile_unit(command, sources):
        unit = root / str(sources[0].relative_to(root)).replace("/", "_")
        unit.write_text("".join(f'#include "{path}"\n' for path in sources))
        compile_copy(command, unit, unit.with_suffix(".o"), *header_flags.get(os.path.dirname(object_of(command)), []))
        return unit.with_suffix(".o")

    root = folder / "sources"
    for name in ("lib", "app/ringpostd"):
        shutil.copytree(build.ROOT / name, root / name, ignore=shutil.ignore_patterns("go", "python"))
    shutil.copy(FILLER, root / "lib")
    for name, text in edited_sources().items():
        (root / name).write_text(text)

    affected = affected_files(root)
    *steps, link = map(shlex.split, run("ninja", "-t", "commands", TARGET, cwd=build.folder()).stdout.splitlines())
    compilations = [command for command in steps if "-MQ" in command and object_of(command).endswith(".o")]
    units = [(command, copies_of(command)) for command in compilations if affected.intersection(copies_of(command))]
    stream_command = next(command for command in compilations if "cluster/deliver" in object_of(command))
    units.append((stream_command, [root / "lib" / FILLER.name]))
    with concurrent.futures.ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        header_flags = dict(pool.map(precompile, [x for x in steps if "-MQ" in x and object_of(x).endswith(".gch")]))
        objects = list(pool.map(lambda unit: compile_unit(*unit), units))

    replaced = {object_of(command) for command, _ in units}
    linker, *arguments = [word for word in with_output(link, folder / "ringpostd") if word not in replaced]
    run(linker, *objects, *arguments, *[f"-Wl,--wrap={name}" for name in WRAPPED], cwd=build.folder())
    shutil.rmtree(root)


def programs():
    """Returns the folder with the next release's ringpostd."""
    return toolchains.cached("next-release", [pathlib.Path(build.built(TARGET)), FILLER, repr(EDITS)], build_daemon)


def use(node, is_next=True):
    """Chooses the release for the node's next start."""
    node.program = str(programs() / "ringpostd") if is_next else None


def used(node):
    """Returns those of "frame", "command" and "record" that the node has ever sent, applied or written."""
    return set(re.findall(r"next release: used its (\w+)", node.log_text()))
