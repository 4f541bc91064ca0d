# SPDX-License-Identifier: Apache-2.0
"""Helpers for the lint tests: finding files, reading lib/README.md, and scanning C."""
import functools
import re

from harness.build import ROOT

LIB = ROOT / "lib"
# meson unpacks the source of libraft into the tree.
FOREIGN = str(ROOT / "tools/subprojects/raft-")


def files(*patterns, under=("lib", "app", "test", "tools", "proto", "docs")):
    """Returns the sorted files below the folders `under` whose names match one of the patterns."""
    found = set()
    for folder in under:
        for pattern in patterns:
            found |= {p for p in (ROOT / folder).rglob(pattern) if p.is_file()}
    return sorted(p for p in found if "__pycache__" not in p.parts and not str(p).startswith(FOREIGN))


def pages():
    """Returns the Markdown pages."""
    found = [*sorted(ROOT.glob("*.md")), *files("*.md", under=["docs", "drivers-config", "lib", "proto", "test"])]
    return [path for path in found if not {"node_modules", ".pytest_cache"} & set(path.parts)]


def folder_files(folder, *patterns):
    """Returns the matching files of one folder of lib/, including those of the subfolders that are no layers."""
    inner = {LIB / other for other in layers() if other.startswith(folder + "/")}
    return [path for path in files(*patterns, under=[f"lib/{folder}"]) if not inner & set(path.parents)]


def name(path):
    return str(path.relative_to(ROOT))


class Folder:
    """One row of the table in lib/README.md."""

    def __init__(self, position, kind):
        self.position = position
        self.sans_io, self.allocates, self.no_dpdk = "sans-I/O" in kind, "allocates" in kind, "no DPDK" in kind
        self.io_files = set(re.findall(r"`([\w.]+)`", kind))


@functools.cache
def layers():
    """Returns the table of lib/README.md as a dictionary from the path below lib/ to its Folder."""
    rows = re.findall(r"^\| ([a-z0-9_/]+) \|([^|]*)\|", (ROOT / "lib/README.md").read_text(), re.M)
    return {folder: Folder(position, kind) for position, (folder, kind) in enumerate(rows[1:])}


def parts(folder):
    """Returns the paths below lib/ of a folder's parts, lowest first, as lib/README.md lists them."""
    return re.findall(rf"^\| `({folder}/\w+)` \|", (ROOT / "lib/README.md").read_text(), re.M)


def call_graph(folder):
    """Returns a dictionary from each source file of a folder to the other files whose functions it refers to."""
    texts = {path: without_comments(path.read_text()) for path in folder_files(folder, "*.c")}
    defined, home = {}, {}
    for path, text in texts.items():
        lines = text.splitlines()
        defined[path] = {function for function, _, _ in functions(text)}
        home |= {function: path for function, first, _ in functions(text) if "static" not in lines[first - 1].split()}
    return {path: {home[word] for word in set(re.findall(r"(?<![.>\w])(?<!struct )\w+", text)) - defined[path] if word in home}
            for path, text in texts.items()}


def counter_module(path):
    """Returns the prefix of the metrics that the counters of a file become."""
    prefixes = {"ip": "net", "broadcast": "repl", "deliver": "stream", "queue_proxy": "control"}
    return prefixes.get(path.parent.name, path.parent.name)


def without_comments(text):
    """Returns C text with comments and string contents replaced by spaces. Line numbers are preserved."""
    def blank(m):
        s = m.group(0)
        if s.startswith("/"):
            return re.sub(r"[^\n]", " ", s)
        return s[0] + s[-1] + " " * (len(s) - 2)
    return re.sub(r'//[^\n]*|/\*.*?\*/|"(?:\\.|[^"\\\n])*"|\'(?:\\.|[^\'\\\n])*\'', blank, text, flags=re.S)


def functions(text):
    """Returns (name, first line, last line) for each function definition in a C text."""
    lines = without_comments(text).splitlines()
    start, found = None, []
    for i, line in enumerate(lines):
        if line.startswith("{") and start is None:
            head = i - 1
            while head > 0 and (not lines[head].strip() or lines[head][0] in "\t "):
                head -= 1
            m = re.search(r"(\w+)\s*\(", " ".join(lines[head:i]))
            start = (m.group(1) if m and not m.group(1).startswith("__attribute") else "?", head + 1)
        elif line.startswith("}") and start is not None:
            found.append((start[0], start[1], i + 1))
            start = None
    return found
