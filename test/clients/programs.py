# SPDX-License-Identifier: Apache-2.0
"""Prepares and starts the client programs that several tests use."""
import importlib.util
import pathlib
import subprocess
import sys
import tempfile
import unittest

import pytest

from harness import build, toolchains
from harness.common import leave_out, left_out, need, run, skip

HERE = build.ROOT / "test/clients"
# The marks of a test that may have to wait for the downloads and builds of other tests, too.
DOWNLOADS = [pytest.mark.downloads, pytest.mark.timeout(1800)]
# Debian 12's torch is too old for transformers, and PyPI's needs gigabytes of CUDA libraries.
TORCH = ["python=3.11", "pytorch[version='>=2.6',build='cpu_generic*']"]


class Program(subprocess.Popen):
    """A program in the background, whose output goes to a log file. Leaving a `with` block kills the program."""

    def __init__(self, *argv, stderr=subprocess.STDOUT, **options):
        with tempfile.NamedTemporaryFile(prefix="program-", suffix=".log", delete=False) as log:
            self.log = pathlib.Path(log.name)
            super().__init__(argv, stdin=subprocess.PIPE, stdout=log, stderr=stderr, **options)

    def __exit__(self, *exception):
        self.kill()
        super().__exit__(*exception)

    def output(self):
        return self.log.read_text(errors="replace")

    def lines(self):
        """Returns the complete lines of the output."""
        return self.output().split("\n")[:-1]

    def stop(self):
        """Sends SIGTERM, and returns the exit status."""
        self.terminate()
        return self.wait()


def available(builders, *arguments):
    """Calls the functions of a dictionary, and returns their results by the same keys.

    A function that skips is left out. The test then runs with the others, but cannot count as passed.
    """
    results = {}
    for name, builder in builders.items():
        try:
            results[name] = builder(*arguments)
        except unittest.SkipTest as reason:
            leave_out(name, reason)
    return results or skip("; ".join(left_out))


def c_flags():
    """Returns the compiler flags for a client of the JSON gateway."""
    need("pkg-config")
    flags = run("pkg-config", "--cflags", "--libs", "libcurl", "jansson", status=None).stdout.split()
    return flags or skip("libcurl or jansson is not installed")


def debian_python(module, program):
    """Returns the command of a program that needs one of the system's Python packages."""
    if not importlib.util.find_spec(module):
        skip(f"Python cannot import {module}")
    return [sys.executable, HERE / program]


def sdk_python(name="sdk", *requirements, **options):
    """Returns an interpreter that has the Python SDK of this checkout. Further requirements need another name."""
    return toolchains.virtualenv(name, "-r", HERE / "sdk/requirements.txt", *requirements,
                                 project=build.ROOT / "lib/sdk/python", **options)


def functions_python():
    """Returns an interpreter that has the Python SDK, pydantic, and the frameworks of the guides to functions."""
    return sdk_python("sdk-functions", "-r", HERE / "sdk/function-requirements.txt",
                      "-r", build.ROOT / "docs/examples/fastapi/requirements.txt")


def torch_python():
    """Returns an interpreter that has torch for the CPU, as the base of a virtual environment."""
    def install(folder):
        toolchains.download("torch", "micromamba", "create", "-y", "-q", "--no-pyc", "-p", folder, "-c", "conda-forge", *TORCH)
    return str(toolchains.cached("conda-torch", TORCH, install) / "bin/python")


def nats_tool(name):
    """Returns the path of `nats` or `nats-server`. The top-level go.mod has their versions."""
    package = {"nats": "github.com/nats-io/natscli/nats", "nats-server": "github.com/nats-io/nats-server/v2"}[name]
    return toolchains.go_build(build.ROOT, toolchains.unoptimized("github.com/..."), package, name=name)


def nats_go():
    return [toolchains.go_build(HERE / "nats-go")]


def nats_node(program="main.js"):
    return ["node", toolchains.npm_install(HERE / "nats-node") / program]


def nats_python(program="main.py"):
    return [toolchains.virtualenv("nats-py", "nats-py==2.17.0", third_party=True), HERE / "nats-python" / program]


def nats_python_core():
    # nats-core needs Python 3.13. The variable selects that version on a host with pyenv.
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYENV_VERSION", "3.13")
        base = sys.executable if sys.version_info >= (3, 13) else "python3.13"
        python = toolchains.virtualenv("nats-core", "-r", HERE / "nats-core/requirements.txt", python=base, third_party=True)
    return [python, HERE / "nats-core/main.py"]


def nats_rust():
    return [toolchains.cargo_build(HERE / "nats-rust", "ringpost-nats-rust")]
