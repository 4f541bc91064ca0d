# SPDX-License-Identifier: Apache-2.0
"""Finds the programs under test. RP_BUILD names the build folder, which is otherwise build-release or build."""
import json
import os
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]
VERSION = re.search(r"^\tversion: '(.*)'", (ROOT / "meson.build").read_text(), re.M)[1]


def folder():
    """Returns the absolute path of the build folder."""
    if "RP_BUILD" in os.environ:
        return pathlib.Path(os.environ["RP_BUILD"]).resolve()
    return ROOT / ("build-release" if (ROOT / "build-release").exists() else "build")


def built(target):
    """Returns the path of a ninja target, given relative to the build folder, as a string."""
    path = folder() / target
    assert path.exists(), f"{path} does not exist; build it with ninja, or name another build folder in RP_BUILD"
    return str(path)


def program(name):
    """Returns the path of ringpostd, ringpostctl or ringperf."""
    return built(f"app/{name}/{name}")


def cache(name):
    """Returns a folder that outlives the test, for downloads and compiled clients."""
    path = folder() / "test/cache" / name
    path.mkdir(parents=True, exist_ok=True)
    return path


def _introspect(subject):
    return json.loads((folder() / f"meson-info/intro-{subject}.json").read_text())


def option(name):
    """Returns the value of a meson option, such as "optimization"."""
    return next(entry["value"] for entry in _introspect("buildoptions") if entry["name"] == name)


def compiler():
    """Returns the build's C compiler, without a prefix such as ccache."""
    command = json.loads((folder() / "compile_commands.json").read_text())[0]["command"]
    return command.partition(" -")[0].split()[-1]


def has_library(name):
    """Returns whether the build has found an optional library: "libcurl", "libpq" or "hiredis"."""
    return any(entry["name"] == name for entry in _introspect("dependencies"))


def is_sanitized():
    return option("b_sanitize") not in ("none", [])


def shard_cpus():
    """Returns shards.cpus for a node whose test does not choose. ThreadSanitizer finds more with several shards."""
    cpus = sorted(os.sched_getaffinity(0))
    # Some tests name a folder that has only the programs.
    checks_threads = (folder() / "meson-info").exists() and "thread" in option("b_sanitize")
    return f"{cpus[0]},{cpus[-1]}" if checks_threads else "auto"
