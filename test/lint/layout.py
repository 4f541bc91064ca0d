# SPDX-License-Identifier: Apache-2.0
"""The rules of layout that no formatter knows, and the files of those that one does.

Each rule is a function that returns a repaired text. The lint demands that the function changes nothing, and
`tools/lint --fix` writes its result, so the lint never demands a layout that has to be made by hand.
"""
import re
import shutil

from harness.common import run
from lint import tree

PYTHON_SETTINGS = tree.ROOT / "test/lint/python.cfg"
COLUMNS = 100
LICENCE = "SPDX-License-Identifier: Apache-2.0"
STRING = r'''"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*\''''
# Group 1 is a comment. The other alternatives skip string literals.
SLASH_COMMENT = re.compile(rf"(/\*.*?\*/|//[^\n]*)|{STRING}", re.S)
ITEM = re.compile(r"- |\d\. |@")
TERMS = re.compile(r"^( \* Terms\b.*\n)((?: \* .*\n)+)", re.M)


# ---- the files ----

def scripts():
    """Returns the scripts in tools/ and .ci/."""
    return [path for path in tree.files("*", under=["tools", ".ci"])
            if path.suffix in ("", ".sh", ".py") and path.read_bytes()[:2] == b"#!"]


def text_files():
    sources = tree.files("*.c", "*.h", "*.def", "*.go", "*.py", "*.sh", "*.proto", "meson.build")
    return sorted({tree.ROOT / "meson.build", *sources, *scripts()})


def commented_files():
    return tree.files("*.c", "*.h", "*.def", under=["lib", "app", "test", "tools"])


def c_files(folders=("lib", "app", "test")):
    return tree.files("*.c", "*.h", under=folders)


def python_files():
    """The examples in docs/ keep the short layout of the pages that quote them."""
    programs = [path for path in scripts() if not path.suffix and "python" in path.read_text().splitlines()[0]]
    return [*tree.files("*.py", under=["lib", "app", "test", "tools", "proto"]), *programs]


def clang_format():
    """Returns the path of clang-format 14, or None. Other versions lay out the code differently."""
    program = shutil.which("clang-format-14") or shutil.which("clang-format")
    return program if program and " version 14." in run(program, "--version").stdout else None


def faults(paths, rule):
    """Returns the first line that `rule` would change in each file, followed by the remedy. Returns "" if there is none."""
    found = []
    for path in paths:
        text = path.read_text()
        repaired = rule(text, path)
        if repaired != text:
            pairs = zip([*text.split("\n"), None], [*repaired.split("\n"), None])
            number = next(number for number, (old, new) in enumerate(pairs, 1) if old != new)
            found.append(f"{tree.name(path)}:{number}")
    return "\n".join([*found, "run tools/lint --fix"]) if found else ""


# ---- all sources ----

def licence_line(path):
    if path.suffix in (".c", ".h", ".def"):
        return f"/* {LICENCE} */"
    return f"// {LICENCE}" if path.suffix in (".go", ".proto") else f"# {LICENCE}"


def plain_text(text, path):
    """A source has a licence line at the top and a newline at the end, and no line ends with white space."""
    lines = [line.rstrip() for line in text.removesuffix("\n").split("\n")]
    if not any(LICENCE in line for line in lines[:3]):
        lines.insert(1 if text.startswith("#!") else 0, licence_line(path))
    return "\n".join(lines) + "\n"


# ---- C comments ----

def sorted_terms(text, path=None):
    """A list of terms is in alphabetical order."""
    def sort(match):
        introduction, *items = re.split(r"^(?= \* - )", match[2], flags=re.M)
        return match[1] + introduction + "".join(sorted(items, key=lambda item: item.partition(":")[0].lower()))
    return TERMS.sub(sort, text)


def fits(line):
    return len(line.expandtabs()) <= COLUMNS


def hanging_indent(line):
    """Returns the indentation of the lines that continue a line of a comment's text."""
    text = line.lstrip()
    item = ITEM.match(text)
    return " " * (len(line) - len(text) + (max(len(item[0]), 2) if item else 0))


def indent_items(lines):
    """Indents the further lines of each list item. An empty line ends the list."""
    indent = ""
    for line in lines:
        if not line or ITEM.match(line):
            indent = hanging_indent(line)
        elif not line.startswith(" "):
            line = indent + line
        yield line


def wrap(lines, prefix):
    """Breaks the lines that are too long. The rest of a broken sentence joins the next line."""
    lines = list(lines)
    # The loop also visits the lines that it inserts.
    for number, line in enumerate(lines):
        indent = hanging_indent(line)
        breaks = [at for at in range(len(indent) + 1, len(line)) if line[at] == " " and fits(prefix + line[:at])]
        if fits(prefix + line) or not breaks:
            continue
        lines[number], rest = line[:breaks[-1]].rstrip(), indent + line[breaks[-1]:].lstrip()
        following = lines[number + 1].lstrip() if number + 1 < len(lines) else ""
        is_continued = following and lines[number + 1] == indent + following and not ITEM.match(following)
        if is_continued:
            lines[number + 1] = f"{rest} {following}"
        else:
            lines.insert(number + 1, rest)
    return lines


def comment_lines(comment):
    """Returns the opening mark of a comment, and the lines of its text."""
    opening, text = re.fullmatch(r"(/\*\*(?!/)|/\*|//)<?(.*?)(?:\*/)?", comment, re.S).groups()
    first, *others = text.split("\n")
    lines = [first.strip(), *(re.sub(r"^\s*(?:\* ?)?", "", line).rstrip() for line in others)]
    return opening.replace("//", "/*"), "\n".join(lines).strip("\n").split("\n")


def is_laid_out(before, comment):
    """`before` is the text before the comment on its first line."""
    lines = (before + comment).split("\n")
    if not all(map(fits, lines)):
        return False
    if len(lines) == 1:
        return True
    _, text = comment_lines(comment)
    return lines[0].strip() in ("/*", "/**") and lines[-1].strip() == "*/" and text == list(indent_items(text))


def lay_out(comment, indent):
    """Returns a comment that has its lines to itself."""
    opening, lines = comment_lines(comment)
    one_line = f"{indent}{opening} {lines[0]} */"
    if len(lines) == 1 and fits(one_line):
        return one_line
    prefix = f"{indent} * "
    body = [(prefix + line).rstrip() for line in wrap(indent_items(lines), prefix)]
    return "\n".join([indent + opening, *body, f"{indent} */"])


def comments(text, path=None):
    """A comment fits in 100 columns. One of several lines stands above its code, and has /* and */ on lines of their own.

    A comment within a line of code or within a macro cannot be moved safely, and so has no rules.
    """
    for match in reversed([match for match in SLASH_COMMENT.finditer(text) if match[1]]):
        start = text.rfind("\n", 0, match.start()) + 1
        before = text[start:match.start()]
        if is_laid_out(before, match[1]):
            continue
        ends_its_line = text[match.end():match.end() + 1] in ("", "\n")
        if not ends_its_line or "*/" in before or "\\\n" in text[max(start - 2, 0):match.end()]:
            continue
        indent = re.match(r"\s*", before)[0]
        code = f"\n{before.rstrip()}" if before.strip() else ""
        text = text[:start] + lay_out(match[1], indent) + code + text[match.end():]
    return text
