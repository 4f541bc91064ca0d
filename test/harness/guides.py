# SPDX-License-Identifier: Apache-2.0
r"""Runs the commands on a page of the docs in a shell, and compares their output with the page.

A `sh` block is run whole. In a `console` block, a line that begins with "$ " is a command, and the lines below it
are its expected output. The comparison ignores ids, durations and column widths, and "..." matches any text.
Every command must succeed, unless its line ends with a comment such as "# exits with status 1".

The README and the paths show real output instead of "...". Comments directly above a block, which readers do not see, say
how another run may differ. In such a block "..." is plain text, and a table of numbers may have more or fewer rows:

    <!-- varies: [\d.]+ -->         the comparison also ignores what this regular expression matches
    <!-- stays: 0 damaged -->       a command that shows this text must still print it

A reader pauses between commands. The test does not, so it repeats each read-only command until the output matches.
To renew a page's output, run its test with pytest's option -rP, which shows what each command has printed.
"""
import dataclasses
import itertools
import re
import textwrap
import time

from harness import build
from harness.common import WAIT_S, wait_until

READ_ONLY = re.compile(r"(cat|curl|head|tail|grep) |etcdctl .*\b(get|endpoint) |"
                       r"ringpostctl (?!.*\b(backup|drain|init|publish|consume|run|work)\b)")
STATED_STATUS = re.compile(r"# .*exits with status (\d+)$")
# Durations, decimal ids and epochs, and hexadecimal node ids and keys.
VARIABLE = re.compile(r"\b(\d+(\.\d+)?(ns|us|µs|ms|s|m|h))+\b|\b\d{5,}\b|\b[0-9a-f]{12,32}\b")


@dataclasses.dataclass
class Expected:
    """A command's output on a page, with the contents of the comments above its block."""
    text: str = ""
    varies: tuple = ()
    stays: tuple = ()


def section(path, begin, end):
    page = (build.ROOT / "docs" / path).read_text()
    return page[page.index(begin):page.index(end)]


def block(path, text):
    """Returns the only code block of a page that contains the text."""
    blocks = re.findall(r"^ *```\w*\n(.*?)^ *```", (build.ROOT / "docs" / path).read_text(), re.M | re.S)
    found = [code for code in blocks if text in code]
    assert len(found) == 1, f"{path} has {len(found)} blocks with {text!r}"
    return textwrap.dedent(found[0])


def steps(page):
    """Returns the page's commands in order, each with an Expected."""
    found = []
    for comments, kind, block in re.findall(r"^((?:<!-- .* -->\n)*)```(sh|console)\n(?s:(.*?))^```", page, re.M):
        if kind == "sh":
            found.append((block, Expected()))
            continue
        varies, stays = (tuple(re.findall(rf"<!-- {word}: (.*) -->", comments)) for word in ("varies", "stays"))
        assert all(text in block for text in stays), f"one of the texts {stays} is not in its block:\n{block}"
        for step in re.split(r"^\$ ", block, flags=re.M)[1:]:
            command, _, text = step.partition("\n")
            found.append((command, Expected(text, varies, stays)))
    return found


def normalise(text, varies, sort):
    """Returns the lines of a text, with one "#" for each part that may vary, and with one space between the columns."""
    text = re.sub("|".join([VARIABLE.pattern, *varies]), "#", text.strip())
    lines = [" ".join(re.sub("#+", "#", line).split()) for line in text.splitlines()]
    return sorted(lines) if sort else lines


def without_repeats(lines):
    """Reduces equal rows in a sequence to one, unless they contain words."""
    return [(line, len(list(rows)) if re.search(r"\w", line) else 1) for line, rows in itertools.groupby(lines)]


def contains(output, text):
    """Returns True if the output has the text, which neither begins nor ends within a word or a number."""
    return re.search(rf"(?<!\w){re.escape(text)}(?!\w)", output) is not None


def matches(command, expected, output):
    has_wildcards = "..." in expected.text and not expected.varies
    # The order of the rows in ringpostctl's tables depends on timing.
    sort = command.startswith("ringpostctl") and not has_wildcards
    shown, printed = (normalise(text, expected.varies, sort) for text in (expected.text, output))
    if expected.varies:
        has_fixed_parts = all(contains(output, text) for text in expected.stays if text in expected.text)
        return has_fixed_parts and without_repeats(shown) == without_repeats(printed)
    pattern = ".*".join(re.escape(part.strip("\n")) for part in "\n".join(shown).split("..."))
    return re.fullmatch(pattern, "\n".join(printed), re.S) is not None


def execute(shell, folder, command):
    """Runs commands in the shell. Returns the status of the last one that failed or 0, the output, and the errors."""
    output, done = folder / "output", folder / "done"
    done.unlink(missing_ok=True)
    # The trap sees the failures within a block or a loop, whose own status is only that of the last command.
    shell.stdin.write("failed_status=; trap 'failed_status=$?' ERR\n"
                      f"{{ {command}\n}} >{output} 2>{folder}/errors </dev/null; echo ${{failed_status:-$?}} >{done}\n")
    shell.stdin.flush()
    wait_until(f"`{command}` has finished", lambda: shell.poll() is not None or done.read_text())
    assert shell.poll() is None, f"the shell exited during: {command}"
    return int(done.read_text()), output.read_text(), (folder / "errors").read_text()


def run(shell, folder, command):
    """Runs commands that must succeed in the shell."""
    status, output, errors = execute(shell, folder, command)
    assert status == 0, f"$ {command}\n{output}{errors}"


def follow(shell, folder, page):
    for command, expected in steps(page):
        stated = STATED_STATUS.search(command)
        expected_status = int(stated[1]) if stated else 0
        deadline = time.monotonic() + WAIT_S
        while True:
            status, output, errors = execute(shell, folder, command)
            # etcdctl 3.4 prints the result of `endpoint health` to standard error.
            if "endpoint health" in command:
                output += errors
            if status == expected_status and matches(command, expected, output):
                print(f"$ {command}\n{output}", end="")
                break
            assert READ_ONLY.match(command) and time.monotonic() < deadline, (
                f"$ {command}\nThe page shows:\n{expected.text}\n"
                f"The command ended with status {status}, and printed:\n{output}{errors}")
            time.sleep(0.2)
