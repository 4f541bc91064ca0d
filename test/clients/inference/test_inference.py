# SPDX-License-Identifier: Apache-2.0
"""Runs docs/examples/inference across two nodes, and calls it with check.py."""
import importlib.util
import os
import shutil
import socket

import pytest

from clients.programs import DOWNLOADS, HERE, Program, sdk_python
from harness import toolchains
from harness.cluster import Cluster
from harness.common import run, skip, wait_until
from harness.nats_wire import with_listeners
from harness.ports import free_port

pytestmark = DOWNLOADS

PACKAGES = ["aiohttp>=3.9", "openai", "pydantic>=2"]
REAL_MODEL = "distilbert/distilgpt2"


def install_real_model():
    """Returns an interpreter that has the example's packages and has downloaded the model from Hugging Face."""
    if not importlib.util.find_spec("torch"):
        skip("python3-torch is not installed")
    # Debian's torch is a tenth of the size of PyPI's. Later versions of transformers need a newer torch than Debian 12 has.
    python = sdk_python("inference-model", *PACKAGES, "jinja2", "transformers==4.46.3", system_packages=True)
    toolchains.download(REAL_MODEL, python, "-c",
                        f"import huggingface_hub as hub; hub.hf_hub_download({REAL_MODEL!r}, 'model.safetensors')")
    return python


@pytest.mark.parametrize("kind", ["fake", pytest.param("real", marks=pytest.mark.long)])
def test_openai_client_is_served(enter, start, tmp_path, kind):
    example = toolchains.copy_sources("docs/examples/inference", tmp_path / "example")
    if kind == "real":
        python, model = install_real_model(), REAL_MODEL
    else:
        python, model = sdk_python("inference", *PACKAGES), "test/echo"
        shutil.copy(HERE / "inference/model.py", example)
    a, b = start(with_listeners(Cluster())).nodes
    os.environ["OMP_NUM_THREADS"] = "1"
    port = free_port()
    worker = enter(Program(python, example / "worker.py", "--model", model, "--servers", f"nats://{a.nats}"))
    frontend = enter(Program(python, example / "frontend.py", "--model", model, "--servers", f"nats://{b.nats}",
                             "--port", str(port)))
    wait_until("the worker has loaded the model",
               lambda: worker.poll() is not None or " ready " in a.ctl("consumers", "chat"), 600)
    assert worker.poll() is None
    wait_until("the front end listens", lambda: socket.create_connection(("127.0.0.1", port)), 120).close()
    b.wait_dispatcher("chat")
    run(python, HERE / "inference/check.py", port, model, worker.log, kind, *a.ctl_command(endpoints=a.client), timeout=900)
    assert worker.stop() == 0
    assert frontend.stop() == 0
