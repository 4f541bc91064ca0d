# SPDX-License-Identifier: Apache-2.0
"""Checks the comments: their layout, their lists of terms, and that every repository path in them exists.

A path counts if it starts with a top-level folder of the repository. A path that continues with a wildcard or a
placeholder must be the prefix of an existing path.
"""
import collections
import re

import pytest

from lint import tree

FOLDERS = ("lib", "app", "docs", "test", "tools", "drivers-config", "proto")
PATH = re.compile(rf"(?<![\w./$-])((?:{'|'.join(FOLDERS)}|spec)/[\w./-]*)([*<{{]?)")
STRING = r'''"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*\''''
# Group 1 is a comment. The other alternatives skip string literals.
SLASH_COMMENT = re.compile(rf"(/\*.*?\*/|//[^\n]*)|{STRING}", re.S)
HASH_COMMENT = re.compile(rf'((?<!\S)#[^\n]*|^[ \t]*""".*?""")|""".*?"""|{STRING}', re.S | re.M)
ITEM = r"(?:- |\d\. |@)"
UNINDENTED_ITEM = re.compile(rf"^\s*\* {ITEM}.*\n(?:\s*\*  .*\n)*\s*\* (?!{ITEM})\S", re.M)
SLASH_SUFFIXES = {".c", ".h", ".def", ".cpp", ".proto", ".go", ".js", ".mjs", ".rs", ".pkt"}
HASH_SUFFIXES = {".py", ".sh", ".build", ".yaml", ".yml", ".service"}


def syntax_of(path):
    """Returns the pattern for the comments of a source file, or None for any other file."""
    if {"node_modules", "corpus"} & set(path.relative_to(tree.ROOT).parts):
        return None
    if path.suffix in SLASH_SUFFIXES:
        return SLASH_COMMENT
    if path.suffix in HASH_SUFFIXES or (not path.suffix and path.read_bytes()[:2] == b"#!"):
        return HASH_COMMENT
    return None


def exists(cited, is_prefix):
    if not is_prefix:
        return (tree.ROOT / cited.rstrip(".")).exists()
    return any(tree.ROOT.glob(cited + "*"))


def test_cited_paths_exist():
    faults, checked = [], 0
    for path in [tree.ROOT / "meson.build", *tree.files("*", under=FOLDERS)]:
        syntax = syntax_of(path)
        if not syntax:
            continue
        text = path.read_text(errors="replace")
        for comment in (m for m in syntax.finditer(text) if m[1]):
            for cited in PATH.finditer(comment[1]):
                checked += 1
                if not exists(cited[1], cited[2]):
                    line = text.count("\n", 0, comment.start() + cited.start()) + 1
                    faults.append(f"{tree.name(path)}:{line}: the comment cites {cited[1]}, which does not exist")
    assert not faults, "\n".join(faults)
    assert checked


def test_a_folder_has_one_list_of_terms():
    lists = collections.defaultdict(list)
    for path in tree.files("*.c", "*.h"):
        for items in re.findall(r"^ \* Terms\b.*\n((?: \* .*\n)+)", path.read_text(), re.M):
            assert path.suffix == ".h", f"{tree.name(path)}: move the terms to the list in the folder's main header"
            terms = re.findall(r"^ \* - (.+?):", items, re.M)
            assert terms == sorted(set(terms), key=str.lower), f"{tree.name(path)}: sort the terms, and define each once"
            lists[path.parent].append(tree.name(path))
    assert lists
    assert not [names for names in lists.values() if len(names) > 1], "merge these lists of terms"


def layout_fault(before, comment):
    """Returns the remedy for a badly laid out C comment, or None. `before` is the text before it on its first line."""
    lines = (before + comment).splitlines()
    if any(len(line.expandtabs()) > 100 for line in lines):
        return "wrap the comment at 100 columns"
    if len(lines) == 1:
        return None
    if before.strip():
        return "move a comment of several lines above the code"
    if lines[0].strip(" \t\\") not in ("/*", "/**") or lines[-1].strip() != "*/":
        return "give /* and */ lines of their own, or fit the comment on one line"
    if UNINDENTED_ITEM.search(comment):
        return "indent the further lines of a list item, or end the list with an empty line"
    return None


@pytest.mark.style
def test_layout():
    faults = []
    for path in tree.files("*.c", "*.h", "*.def", under=["lib", "app", "test", "tools"]):
        text = path.read_text()
        for comment in (m for m in SLASH_COMMENT.finditer(text) if m[1]):
            line_start = text.rfind("\n", 0, comment.start()) + 1
            fault = layout_fault(text[line_start:comment.start()], comment[1])
            if fault:
                line = text.count("\n", 0, line_start) + 1
                faults.append(f"{tree.name(path)}:{line}: {fault}")
    assert not faults, "\n".join(faults)
