# SPDX-License-Identifier: Apache-2.0
"""Checks C with clang-tidy, Go with staticcheck, and shell scripts with shellcheck, except the files of exempt.txt."""
import concurrent.futures
import json
import os
import pathlib
import re
import shlex

import pytest

from harness import build, toolchains
from harness.common import need, run
from lint import layout, tree
from sim.guarantees.mutant import sources_of

pytestmark = [pytest.mark.style, pytest.mark.timeout(900)]

EXEMPT = {line for line in pathlib.Path(__file__).with_name("exempt.txt").read_text().splitlines() if line[0] != "#"}
STATICCHECK = "honnef.co/go/tools/cmd/staticcheck"
# The analyzer gives up on a function after so many steps. Its default of 225,000 takes most of clang-tidy's time.
FEW_STEPS = ["-Xclang", "-analyzer-config", "-Xclang", "max-nodes=20000"]
SHELL = re.compile(rb"#!.*\b(ba)?sh\b")


def checked(paths):
    return [path for path in paths if tree.name(path) not in EXEMPT and "node_modules" not in path.parts]


def preprocessor_flags():
    """Returns the flags with which the build finds the headers of each C file, also in a unity build."""
    flags = {}
    for entry in json.loads((build.folder() / "compile_commands.json").read_text()):
        command = shlex.split(entry["command"])
        for source in sources_of(command):
            flags[pathlib.Path(source).resolve()] = [word for word in command if word.startswith(("-I", "-isystem", "-D", "-std="))]
    return flags


def clang_tidy(path, flags):
    headers = "|".join(re.escape(f"/{header.name}") for header in checked(tree.files("*.h")))
    result = run("clang-tidy", "--quiet", f"--config-file={tree.ROOT / '.clang-tidy'}", f"--header-filter=({headers})$",
                 path, "--", "-w", *flags, cwd=build.folder(), status=None, timeout=None)
    return result.stdout + result.stderr if result.returncode != 0 else ""


@pytest.mark.parametrize("limit", [pytest.param(FEW_STEPS, id="shallow"), pytest.param([], id="deep", marks=pytest.mark.long)])
def test_clang_tidy(limit):
    need("clang-tidy")
    flags = preprocessor_flags()
    # A build without a connector does not know where that connector's headers are.
    paths = [path for path in checked(tree.files("*.c")) if path in flags]
    with concurrent.futures.ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        faults = "".join(pool.map(lambda path: clang_tidy(path, flags[path] + limit), paths))
    assert paths and not faults, faults


def test_clang_tidy_finds_a_fault(tmp_path):
    need("clang-tidy")
    (tmp_path / "fault.c").write_text("int is_same(int a, int b) { return a == a; }\n")
    assert "misc-redundant-expression" in clang_tidy(tmp_path / "fault.c", [])
    (tmp_path / "leak.c").write_text("#include <stdlib.h>\nint has_memory(void) { char *p = malloc(1); return p != NULL; }\n")
    assert "clang-analyzer-unix.Malloc" in clang_tidy(tmp_path / "leak.c", FEW_STEPS)


@pytest.mark.downloads
def test_staticcheck():
    """The tool checks whole packages, so the findings in their exempt files are dropped."""
    paths = checked(tree.files("*.go"))
    program = toolchains.go_build("test/lint/staticcheck", STATICCHECK)
    faults = []
    for folder in sorted({path.parent for path in paths}):
        result = toolchains.go_tool(program, folder, "-f=json", ".")
        findings = [json.loads(line) for line in result.stdout.splitlines()]
        assert findings or result.returncode == 0, result.stderr
        faults += [f"{f['location']['file']}:{f['location']['line']}: {f['message']}" for f in findings
                   if f["code"] == "compile" or pathlib.Path(f["location"]["file"]) in paths]
    assert not faults, "\n".join(faults)


def test_shellcheck():
    need("shellcheck")
    scripts = {*tree.files("*.sh"), *(path for path in layout.scripts() if SHELL.match(path.read_bytes()))}
    assert scripts
    for path in checked(scripts):
        run("shellcheck", "--external-sources", "--source-path=SCRIPTDIR", path)
