# SPDX-License-Identifier: Apache-2.0
"""Checks that the components of the control thread follow the rules of lib/node/control/control.h."""
import re

from lint import tree

CONTROL = tree.LIB / "node/control"
# The components that have several source files share their struct through a private header.
PRIVATE = {
    "peers_priv.h": {"peers.c", "fallback_loss.c", "unreached.c", "zone.c"},
    "raft_priv.h": {"raft.c", "raft_data.c", "raft_restore.c", "raft_wait.c"},
    "durable_priv.h": {"durable.c", "durable_admin.c", "durable_restore.c"},
}
# These files prepare the data directory before any component exists, and share only plain functions with components.
BEFORE_ASSEMBLY = {"raft_restore.c", "lobby.h", "join_wire.c", "self_handshake.c"}
ARGUMENTS_MAX = 6
ASSEMBLY = (CONTROL / "assembly.c").read_text()
# The field in struct control_env and the create function of each component, in the order of creation.
CREATED = dict(re.findall(r"^\tenv->(\w+) =\s+(\w+)\(", ASSEMBLY, re.M))
FILES = [path for path in tree.folder_files("node/control", "*.c", "*.h") if path.parent != CONTROL]


def included(path):
    """Returns the headers of the control thread that a file includes."""
    headers = [(tree.LIB / target if quote == "<" else path.parent / target).resolve()
               for quote, target in re.findall(r'^#include ([<"])([^>"]+)', path.read_text(), re.M)]
    return [header for header in headers if CONTROL in header.parents]


def own_positions():
    """Returns the position in CREATED of the component that each file belongs to. Helper files are missing."""
    positions = {}
    for position, create in enumerate(CREATED.values()):
        header = next(path for path in FILES if path.suffix == ".h" and re.search(rf"\*{create}\(", path.read_text()))
        names = {header.name, f"{header.stem}.c", f"{header.stem}_priv.h", *PRIVATE.get(f"{header.stem}_priv.h", ())}
        positions |= {header.parent / name: position for name in names}
    return positions


def all_positions(positions):
    """Adds the helper files, each of which counts as a part of the first component that uses it."""
    for path, position in sorted(positions.items(), key=lambda item: item[1]):
        todo = [path] if path.exists() else []
        while todo:
            for header in included(todo.pop()):
                helpers = [file for file in (header, header.with_suffix(".c")) if file.exists() and file not in positions]
                positions |= dict.fromkeys(helpers, position)
                todo += helpers
    return positions


def test_a_component_uses_only_earlier_components():
    fields, positions = list(CREATED), all_positions(own_positions())
    faults = []
    for path in FILES:
        position = positions.get(path, 0)
        used = set(re.findall(r"\benv->(\w+)", tree.without_comments(path.read_text())))
        later = sorted(used & set(fields[position + 1:]))
        if path.name not in BEFORE_ASSEMBLY:
            later += [header.name for header in included(path) if positions.get(header, 0) > position]
        faults += [f"{tree.name(path)}: {name} is created later; use a callback, or change the order" for name in later]
    assert not faults, "\n".join(faults)


def test_the_assembly_is_complete():
    declared = (CONTROL / "core/env.h").read_text().partition("The components, in the order")[2].partition("};")[0]
    assert re.findall(r"\*(\w+);", declared) == list(CREATED), "list the fields of env.h in the order of creation"
    listed = set(re.findall(r"\{&\w+, env->(\w+)\}", ASSEMBLY))
    # The view is a part of the Raft member.
    assert listed == set(CREATED) - {"raft"}, "list every component in list_components(), which also frees it"


def test_components_are_opaque():
    faults = []
    for path in FILES:
        code, where = tree.without_comments(path.read_text()), tree.name(path)
        if re.search(r"\bstruct rp_control\b", code):
            faults.append(f"{where}: only the assembly may use struct rp_control")
        for header in included(path):
            if header.parent == CONTROL:
                faults.append(f"{where}: {header.name} belongs to the assembly; use struct control_env")
            elif header.name.endswith("_priv.h") and path.name not in PRIVATE.get(header.name, ()):
                faults.append(f"{where}: {header.name} is private to another component")
        if path.suffix == ".h" and path.name not in PRIVATE:
            for name in re.findall(r"^struct (\w+) \*\1_create\(", code, re.M):
                if f"struct {name} {{" in code:
                    faults.append(f"{where}: struct {name} must be opaque; define the struct in the source file")
    assert not faults, "\n".join(faults)
    assert FILES


def test_constructors_have_few_arguments():
    faults, checked = [], 0
    for path in tree.files("*.c", under=["lib/node"]):
        code = tree.without_comments(path.read_text())
        for name, arguments in re.findall(r"^\w[^\n(]*\b(\w+_(?:create|new|init|open))\(([^{;]*)\)\n\{", code, re.M):
            checked += 1
            # The parameters of a callback do not count.
            count = re.sub(r"\([^()]*\)", "", arguments).count(",") + 1
            if count > ARGUMENTS_MAX:
                faults.append(f"{tree.name(path)}: {name}() takes {count} arguments; pass the environment or a struct")
    assert not faults, "\n".join(faults)
    assert checked
