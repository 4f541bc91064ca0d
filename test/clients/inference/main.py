#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs docs/examples/inference across two nodes, and calls it with check.py.

    main.py BINARIES WORK [MODEL]

MODEL is a name on Hugging Face. Without MODEL, the model.py of this folder replaces that of the example.
"""
import contextlib
import os
import pathlib
import shutil
import socket
import subprocess
import sys

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[2]
sys.path += [str(HERE.parent), str(ROOT / "test/integration/harness")]
import run  # noqa: E402
from cluster import Cluster, free_port, skip, wait_until  # noqa: E402
from nats_wire import with_listeners  # noqa: E402

PACKAGES = ["aiohttp>=3.9", "openai", "pydantic>=2", ROOT / "lib/sdk/python"]
# Debian's torch is a tenth of the size of PyPI's. Later versions of transformers need a newer torch than Debian 12 has.
MODEL_PACKAGES = ["jinja2", "transformers==4.46.3"]


def install(folder, model):
    """Returns an interpreter that has the example's packages."""
    python = folder / "bin/python"
    if model:
        run.command("python3-torch is not installed", [run.DEBIAN_PYTHON, "-c", "import torch"], run.Skip, run.FETCH_S)
    if not (folder / "bin/pip").exists():
        create = [run.DEBIAN_PYTHON, "-m", "venv", "--system-site-packages"] if model else [sys.executable, "-m", "venv"]
        run.command("cannot create a virtualenv", [*create, folder], run.Skip, run.FETCH_S)
    run.command("cannot install the packages",
                [python, "-m", "pip", "install", "--no-compile", *PACKAGES, *(MODEL_PACKAGES if model else [])],
                run.Skip, run.FETCH_S)
    if model:
        download = f"import huggingface_hub as hub; hub.hf_hub_download({model!r}, 'model.safetensors')"
        run.command(f"cannot download {model}", [python, "-c", download], run.Skip, run.FETCH_S)
    return python


def main():
    binaries, work, model = sys.argv[1], pathlib.Path(sys.argv[2]).resolve(), "".join(sys.argv[3:])
    try:
        python = install(work / ("inference-model" if model else "inference"), model)
    except run.Skip as reason:
        skip(reason)
    with with_listeners(Cluster(binaries, nodes=2)) as cluster, contextlib.ExitStack() as stack:
        cluster.join()
        example, log, port = pathlib.Path(cluster.dir, "example"), pathlib.Path(cluster.dir, "worker.log"), free_port()
        shutil.copytree(ROOT / "docs/examples/inference", example, ignore=shutil.ignore_patterns("venv"))
        if not model:
            shutil.copy(HERE / "model.py", example)
        name = model or "test/echo"

        def start(program, node, *args, **more):
            p = subprocess.Popen([python, example / program, "--model", name, "--servers", f"nats://{node.nats}", *args],
                                 env=dict(os.environ, OMP_NUM_THREADS="1"), **more)
            stack.callback(p.wait)
            stack.callback(p.kill)
            return p

        stack.callback(lambda: print(f"--- log of the worker\n{log.read_text()}"))
        programs = [start("worker.py", cluster.nodes[0], stderr=stack.enter_context(log.open("w"))),
                    start("frontend.py", cluster.nodes[1], "--port", str(port))]
        wait_until("the worker has loaded the model", 600,
                   lambda: programs[0].poll() is not None or " ready " in cluster.nodes[0].ctl("consumers", "chat"))
        assert programs[0].poll() is None, "the worker has exited"
        wait_until("the front end listens", 120, lambda: socket.create_connection(("127.0.0.1", port)).close() is None)
        cluster.nodes[1].wait_dispatcher("chat", 60)
        subprocess.run([python, HERE / "check.py", str(port), name, log, "real" if model else "fake",
                        f"{binaries}/ringpostctl/ringpostctl", "--endpoints", cluster.nodes[0].client], check=True, timeout=900)
        for p in programs:
            p.terminate()
            assert p.wait(120) == 0


main()
