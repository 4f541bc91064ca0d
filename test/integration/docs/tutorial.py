#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of the README, a tutorial or a guide, and compares their output with the page.

Usage: tutorial.py BINARIES PAGE [WORK]

A `python` block that begins with "# NAME.py" is saved under that name. Such a page needs the folder WORK, in which the
test installs the Python SDK. The test starts at the heading "## 1.", or else at the first `console` block, and runs
everything in one bash shell, in a private network namespace.
A `sh` block is run whole. In a `console` block, a line that begins with "$ " is a command, and the lines below it
are its expected output. The comparison ignores ids, durations and column widths, and "..." matches any text.

A reader pauses between commands. The test does not, so it repeats each read-only command until the output matches.
"""
import contextlib
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from cluster import need, skip

DEADLINE_S = 60
READ_ONLY = re.compile(r"(cat|tail|grep) |etcdctl .*\b(get|endpoint) |ringpostctl (?!.*\b(drain|publish|consume|run|work)\b)")
# Durations, decimal ids and epochs, and hexadecimal node ids.
VARIABLE = re.compile(r"\b(\d+(\.\d+)?(ns|us|µs|ms|s|m|h))+\b|\b\d{5,}\b|\b[0-9a-f]{12,16}\b")


def steps(page):
    """Returns the page's commands in order, each with its expected output."""
    found = []
    start = page.index("\n## 1." if "\n## 1." in page else "\n```console")
    for kind, block in re.findall(r"^```(sh|console)\n(.*?)^```", page[start:], re.M | re.S):
        if kind == "sh":
            found.append((block, ""))
        else:
            found += [step.partition("\n")[::2] for step in re.split(r"^\$ ", block, flags=re.M)[1:]]
    return found


def normalise(text, sort):
    lines = [" ".join(VARIABLE.sub("#", line).split()) for line in text.strip().splitlines()]
    return "\n".join(sorted(lines) if sort else lines)


def matches(command, expected, actual):
    # The order of the rows in ringpostctl's tables depends on timing.
    sort = command.startswith("ringpostctl") and "..." not in expected
    pattern = ".*".join(re.escape(part.strip("\n")) for part in normalise(expected, sort).split("..."))
    return re.fullmatch(pattern, normalise(actual, sort), re.S) is not None


def run(shell, folder, command):
    """Runs a command in the shell, waits for it, and returns its standard output and standard error."""
    output, done = folder / "output", folder / "done"
    done.unlink(missing_ok=True)
    shell.stdin.write(f"{{ {command}\n}} >{output} 2>{folder}/errors </dev/null; : >{done}\n")
    shell.stdin.flush()
    deadline = time.monotonic() + DEADLINE_S
    while not done.exists():
        assert shell.poll() is None, f"the shell exited during: {command}"
        assert time.monotonic() < deadline, f"the command did not finish within {DEADLINE_S} s: {command}"
        time.sleep(0.02)
    return output.read_text(), (folder / "errors").read_text()


def follow(shell, folder, page):
    for command, expected in steps(page):
        deadline = time.monotonic() + DEADLINE_S
        while True:
            output, errors = run(shell, folder, command)
            # etcdctl 3.4 prints the result of `endpoint health` to standard error.
            if "endpoint health" in command:
                output += errors
            if matches(command, expected, output):
                break
            assert READ_ONLY.match(command) and time.monotonic() < deadline, \
                f"$ {command}\nThe page shows:\n{expected}\nThe command printed:\n{output}{errors}"
            time.sleep(0.2)
        print(f"$ {command}\n{output}", end="", flush=True)


def install_sdk(work):
    """Returns the folder of a `python` that has the SDK."""
    sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "clients/sdk"))
    import drivers
    try:
        return pathlib.Path(drivers.install_python(pathlib.Path(work).resolve())).parent
    except drivers.run.Skip as reason:
        return skip(reason)


def main():
    binaries, page = pathlib.Path(sys.argv[1]).resolve(), pathlib.Path(sys.argv[2]).read_text()
    need("etcdctl", "unshare", "ip")
    if subprocess.run(["unshare", "-n", "true"], check=False).returncode != 0:
        skip("the test cannot create a network namespace")
    if os.path.exists("/run/ringpost/admin.sock"):
        skip("ringpostctl would talk to this host's ringpost service")
    # MALLOC_PERTURB_, which meson sets, makes a node touch all the memory that it reserves.
    env = {k: v for k, v in os.environ.items() if k != "MALLOC_PERTURB_" and not k.startswith("ETCDCTL_")}
    env["PATH"] = f"{binaries}/ringpostd:{binaries}/ringpostctl:{binaries}/ringperf:{env['PATH']}"
    programs = re.findall(r"^```python\n# (\w+\.py)\n(.*?)^```", page, re.M | re.S)
    if programs:
        env["PATH"] = f"{install_sdk(sys.argv[3])}:{env['PATH']}"
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        for file, text in programs:
            (folder / file).write_text(text)
        # The tutorial's node ids are the same in every run, so parallel runs need separate DPDK runtime directories.
        env["RUNTIME_DIRECTORY"] = name
        shell = subprocess.Popen(["unshare", "-n", "bash"], stdin=subprocess.PIPE, text=True, cwd=folder, env=env,
                                 start_new_session=True)
        try:
            run(shell, folder, "ip link set lo up")
            follow(shell, folder, page)
        except AssertionError:
            for log in sorted(folder.glob("*.log")):
                print(f"--- {log.name}\n{log.read_text()}")
            raise
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            shell.wait()


if __name__ == "__main__":
    main()
