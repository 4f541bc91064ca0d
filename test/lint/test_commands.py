# SPDX-License-Identifier: Apache-2.0
"""Checks that the pages give ringpostctl, ringpostd and ringpost-http only subcommands and flags that exist."""
import functools
import re

import pytest

from harness import build
from harness.common import run
from lint import tree

FLAG = r"(?<![\w-])--?[a-zA-Z][\w-]*"
# A command ends at an operator of the shell or at the quote that encloses it. `install -g` names a group.
COMMAND = re.compile(r"(?<![\w-])(?<!-g )(ringpostctl|ringpostd|ringpost-http)"
                     r"""(?=((?: +(?:"[^"\n]*"|'[^'\n]*'|[^\s|&;()'"])+)+))""")


def ctl_flags(text):
    return set(re.findall(FLAG, " ".join(re.findall(r"^\* `(-.*?)`", text, re.M))))


def http_flags(*files):
    text = "".join((tree.ROOT / f"app/ringpost-http/{name}.go").read_text() for name in files)
    return {f"--{name}" for name in re.findall(r'\bflags\.\w+Var\([^,]+, "([\w-]+)"', text)}


@functools.cache
def interface(program):
    """Returns the flags that a program always takes, and a dictionary from each subcommand to its further flags."""
    if program == "ringpostd":
        flags = set(re.findall(rf"^  ({FLAG})", run(build.program(program), "--help-all").stdout, re.M))
        return flags | {f"--default{flag[1:]}" for flag in flags}, {}
    if program == "ringpost-http":
        return {"--help", "--version"}, {name: http_flags(name, "cluster", "monitor") for name in ("serve", "work")}
    # This page is generated from the program's table of commands.
    common, *sections = (tree.ROOT / "docs/reference/cli.md").read_text().split("\n### `")
    return ctl_flags(common), {re.match(r"[a-z -]+", text)[0].strip(): ctl_flags(text) for text in sections}


def unknown_words(program, arguments):
    flags, subcommands = interface(program)
    arguments = re.sub(r""""[^"]*"|'[^']*'""", "VALUE", arguments).partition(" -- ")[0]
    # The subcommand follows the leading flags and their values. A placeholder is in capitals.
    words = re.match(r"(?: +--local| +-\S+=\S+| +-\S+(?: +[^-\s]\S*)?)*((?: +[a-z][\w-]*){0,2})", arguments)[1].split()
    if subcommands:
        # A sentence can name a group of subcommands, as in `ringpostctl task`, or none, as in `ringpostctl --json`.
        names = [name for name in subcommands if all(a == b for a, b in zip(name.split(), words))]
        if not names:
            return words
        flags = flags.union(*(subcommands[name] for name in names))
    return [flag for flag in re.findall(rf" ({FLAG})", arguments) if flag not in flags]


def faults(page):
    for block, inline in re.findall(r"```(.*?)```|`([^`\n]+)`", page, re.S):
        code = re.sub(r"\\\n|# .*", " ", block or inline)
        for program, arguments in COMMAND.findall(code):
            if unknown := unknown_words(program, arguments):
                yield f"`{program}{arguments}`: {program} has no `{' '.join(unknown)}`"


def test_pages():
    # The changelog also names commands that were removed.
    pages = [path for path in tree.pages() if path.name != "CHANGELOG.md"]
    found = [f"{tree.name(path)}: {fault}" for path in pages for fault in faults(path.read_text())]
    assert not found, "\n".join(found)


@pytest.mark.parametrize("form, right, wrong", [
    ("`ringpostctl --user root queue %s orders`", "show", "list"),
    ("```sh\nssh host 'ringpostctl drain && ringpostctl %s'\n```", "safe-to-stop", "stop"),
    ("`ringpostctl work 'a b' %s 2 -- sh -c cat`", "--slots", "--seconds"),
    ("```\nringpostd --name a \\\n  %s=data\n```", "--data-dir", "--dir"),
    ("`ringpost-http %s --listen :80`", "serve", "work")])
def test_a_wrong_word_is_found(form, right, wrong):
    assert not list(faults(form % right))
    assert list(faults(form % wrong))
