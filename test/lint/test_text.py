# SPDX-License-Identifier: Apache-2.0
"""Checks licence lines, trailing white space and marks of unfinished work."""
import re

from lint import tree

UNFINISHED = re.compile(r"\b(TODO|FIXME|XXX|HACK)\b")


def scripts():
    for folder in ("tools", ".ci"):
        for path in sorted((tree.ROOT / folder).rglob("*")) if (tree.ROOT / folder).exists() else []:
            if path.is_file() and path.suffix in ("", ".sh", ".py") and path.read_bytes()[:2] == b"#!":
                yield path


def test_text():
    sources = tree.files("*.c", "*.h", "*.def", "*.go", "*.py", "*.sh", "*.proto", "meson.build") + list(scripts())
    faults = []
    for path in [tree.ROOT / "meson.build", *sorted(set(sources))]:
        text = path.read_text()
        lines = text.splitlines()
        where = tree.name(path)
        if not any("SPDX-License-Identifier: Apache-2.0" in line for line in lines[:3]):
            faults.append(f"{where}: no SPDX line at the top")
        if text and not text.endswith("\n"):
            faults.append(f"{where}: no newline at the end")
        for number, line in enumerate(lines, 1):
            if line != line.rstrip():
                faults.append(f"{where}:{number}: white space at the end")
            if UNFINISHED.search(line) and path != tree.ROOT / "test/lint/test_text.py":
                faults.append(f"{where}:{number}: unfinished: {line.strip()}")
    assert not faults, "\n".join(faults)
    assert sources
