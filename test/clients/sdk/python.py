#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Installs the Python SDK, checks its types, and runs python_cases.py against a node.

    python.py BINARIES WORK
"""
import os
import pathlib
import subprocess
import sys

from drivers import HERE, ROOT, install_python, run
from nats_wire import connect, make_cluster
from cluster import free_port, skip


def main(binaries, work):
    work = pathlib.Path(work).resolve()
    try:
        python = install_python(work, "mypy==2.5.0", "gevent==26.9.0")
    except run.Skip as e:
        skip(e)
    subprocess.run([python, "-m", "mypy", "--strict", "--python-version", "3.10", "--cache-dir", work / "cache/mypy",
                    ROOT / "lib/sdk/python/ringpost"], check=True)
    with make_cluster(binaries) as cluster:
        connect(cluster.nodes[0].nats).close()
        subprocess.run([python, HERE / "python_cases.py", "-v"], check=True, timeout=900,
                       env=dict(os.environ, RP_URL=f"nats://{cluster.nodes[0].nats}", RP_FREE_PORT=str(free_port())))


if __name__ == "__main__":
    main(*sys.argv[1:])
