# SPDX-License-Identifier: Apache-2.0
"""Builds a program in which one passage of one source file has been changed, with the build's own commands."""
import re
import shlex

from harness import build
from harness.common import run


def with_output(command, output):
    """Returns a compiler command that writes `output` and leaves the build's dependency file alone."""
    command = list(command)
    command[command.index("-o") + 1] = output
    if "-MF" in command:
        command[command.index("-MF") + 1] = f"{output}.d"
    return command


def translation_unit(commands, source, copy):
    """Returns the command that compiles `source`, and the file that compiles `copy` in its place."""
    for command in commands:
        unit = build.folder() / command[-1]
        if unit.resolve() == source:
            return command, copy
        # A unity build compiles a library as one generated file, which includes the sources.
        if "-unity" in unit.name and unit.suffix == ".c":
            text, count = re.subn(rf"<.*{re.escape(str(source.relative_to(build.ROOT)))}>", f'"{copy}"', unit.read_text())
            if count == 1:
                copy.with_name("unity.c").write_text(text)
                return command, copy.with_name("unity.c")
    raise AssertionError(f"the program does not contain {source}")


def build_mutant(target, folder, source, original, replacement):
    """Builds the ninja target in `folder` with one mutation, and returns the program's path."""
    commands = [shlex.split(line) for line in run("ninja", "-t", "commands", target, cwd=build.folder()).stdout.splitlines()]
    text = source.read_text()
    assert text.count(original) == 1, f"{source} must contain {original!r} exactly once; update the mutation"
    copy, mutant, program = folder / source.name, folder / "mutant.o", folder / "mutant"
    copy.write_text(text.replace(original, replacement))
    command, unit = translation_unit(commands, source, copy)
    # Optimizing the file would take longer than most mutants run.
    run(*with_output(command[:-1], mutant), "-w", "-O0", "-iquote", source.parent, unit, cwd=build.folder(), timeout=None)
    # The linker then has no reason to take the original file from the library.
    link_command = with_output(commands[-1], program)
    link_command.insert(link_command.index("-o"), mutant)
    run(*link_command, cwd=build.folder())
    return program
