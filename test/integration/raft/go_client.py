# SPDX-License-Identifier: Apache-2.0
"""Builds the Go program in client/, which the failover test and `tools/bench raft` use."""
import os
import shutil
import subprocess


def build(folder):
    """Returns the path of the program in `folder`, or None if Go or the modules are not available."""
    program = os.path.join(os.path.abspath(folder), "raft-client")
    options = {"cwd": os.path.join(os.path.dirname(os.path.realpath(__file__)), "client"),
               "env": dict(os.environ, GOTOOLCHAIN="local", CGO_ENABLED="0")}
    if not shutil.which("go") or subprocess.run(["go", "list", "-deps", "."], stdout=subprocess.DEVNULL,
                                                check=False, **options).returncode != 0:
        return None
    subprocess.run(["go", "build", "-buildvcs=false", "-p", "2", "-o", program, "."], check=True, **options)
    return program
