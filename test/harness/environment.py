# SPDX-License-Identifier: Apache-2.0
"""Keeps the settings of the user's shell away from the tests."""
import os
import subprocess

from harness import build

# The variables that leave_proxy() has removed. Downloads still need them.
proxy_variables = {}


def prepare():
    """Gives this process the environment in which tools/check runs the tests, also if the user has started pytest."""
    script = '. "$0"; forget_other_clusters; sanitizer_environment; env -0'
    output = subprocess.check_output(["bash", "-c", script, build.ROOT / "tools/common.sh"])
    os.environ.clear()
    os.environb.update(entry.split(b"=", 1) for entry in output.split(b"\0") if entry)


def leave_proxy():
    """Makes all later clients connect directly. Not every client understands a range of addresses in no_proxy."""
    for name in [name for name in os.environ if name.lower() in ("http_proxy", "https_proxy", "all_proxy")]:
        proxy_variables[name] = os.environ.pop(name)
