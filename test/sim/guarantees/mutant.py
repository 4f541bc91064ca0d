# SPDX-License-Identifier: Apache-2.0
"""Builds a program in which one passage of one source file has been changed, with the build's own commands."""
import pathlib
import re
import shlex

from harness import build
from harness.common import run
from harness.toolchains import cached


def with_output(command, output):
    """Returns a compiler command that writes `output` and leaves the build's dependency file alone."""
    command = list(command)
    command[command.index("-o") + 1] = output
    if "-MF" in command:
        command[command.index("-MF") + 1] = f"{output}.d"
    return command


def compile_file(command, source, output, *flags):
    # A precompiled header fits only the build's own flags.
    command = shlex.split(re.sub(r" -include (pch|dpdk)\.h", "", shlex.join(command)))
    # Optimizing a file would take longer than most mutants run.
    run(*with_output(command[:-1], output), "-w", "-O0", *flags, source, cwd=build.folder(), timeout=None)


def sources_of(command):
    """Returns the files that a command compiles. A unity build compiles one generated file, which includes the sources."""
    unit = build.folder() / command[-1]
    if "-unity" not in unit.name:
        return [unit.resolve()]
    return [pathlib.Path(path).resolve() for path in re.findall(r"<(.*)>", unit.read_text())]


def other_objects(command, source):
    """Returns an object for each other source of a unity build. All mutants of that library share the objects."""
    def make(folder):
        folder.mkdir()
        for i, path in enumerate(sources):
            compile_file(command, path, folder / f"{i}.o")

    sources = sources_of(command)
    if sources == [source]:
        return []
    unity_object = build.folder() / command[command.index("-o") + 1]
    folder = cached(f"mutants-{unity_object.stem}", [unity_object], make)
    return [folder / f"{i}.o" for i, path in enumerate(sources) if path != source]


def build_mutant(target, folder, source, original, replacement):
    """Builds the ninja target in `folder` with one mutation, and returns the program's path."""
    lines = run("ninja", "-t", "commands", target, cwd=build.folder()).stdout.splitlines()
    candidates = [shlex.split(line) for line in lines if line.endswith((source.name, "-unity0.c")) and " -c " in line]
    command = next((command for command in candidates if source in sources_of(command)), None)
    assert command, f"the program does not contain {source}"
    text = source.read_text()
    assert text.count(original) == 1, f"{source} must contain {original!r} exactly once; update the mutation"
    copy, mutant, program = folder / source.name, folder / "mutant.o", folder / "mutant"
    copy.write_text(text.replace(original, replacement))
    compile_file(command, copy, mutant, "-iquote", source.parent)
    # The linker then has no reason to take the original object from the library.
    link_command = with_output(shlex.split(lines[-1]), program)
    position = link_command.index("-o")
    link_command[position:position] = [mutant, *other_objects(command, source)]
    run(*link_command, cwd=build.folder())
    return program
