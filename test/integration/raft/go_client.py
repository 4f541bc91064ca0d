# SPDX-License-Identifier: Apache-2.0
"""Builds Go programs. The failover test, the soak and `tools/bench raft` use the program in client/."""
import os
import shutil
import subprocess


def build(folder, name="raft-client", source="client"):
    """Returns the path of the program in `folder`, or None if Go or the modules are not available.

    `source` is the program's folder, relative to this file.
    """
    program = os.path.join(os.path.abspath(folder), name)
    options = {"cwd": os.path.join(os.path.dirname(os.path.realpath(__file__)), source),
               "env": dict(os.environ, GOTOOLCHAIN="local", CGO_ENABLED="0")}
    if not shutil.which("go") or subprocess.run(["go", "list", "-deps", "."], stdout=subprocess.DEVNULL,
                                                check=False, **options).returncode != 0:
        return None
    subprocess.run(["go", "build", "-buildvcs=false", "-p", "2", "-o", program, "."], check=True, **options)
    return program
