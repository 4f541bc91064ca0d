# SPDX-License-Identifier: Apache-2.0
"""Checks the Python SDK's functions and types. test/integration/docs has the tests of their guides."""
import os
import shutil

import psutil
import pytest

from clients.programs import DOWNLOADS, HERE, Program, functions_python, sdk_python, torch_python
from harness import build, toolchains
from harness.common import run
from harness.nats_wire import make_cluster

pytestmark = DOWNLOADS

EXAMPLE = build.ROOT / "docs/examples/fastapi"
DOWNLOAD = "import huggingface_hub, model; huggingface_hub.hf_hub_download(model.NAME, 'onnx/model.onnx')"
# The caller of the example's batch function, which keeps 64 jobs under way.
EMBED = """
import asyncio, sys
from app import embed

async def call(number, slots):
    async with slots:
        vector = await embed.options(timeout=900).acall(f"Where is my order number {number}?")
        assert len(vector) == 384

async def main():
    slots = asyncio.Semaphore(64)
    await asyncio.gather(*(call(number, slots) for number in range(int(sys.argv[1]))))

asyncio.run(main())
"""


def test_mypy():
    python = toolchains.virtualenv("mypy", "mypy==2.5.0")
    run(python, "-m", "mypy", "--strict", "--python-version", "3.10", "--python-executable", functions_python(),
        "--cache-dir", build.cache("mypy"), build.ROOT / "lib/sdk/python/ringpost", HERE / "sdk/function_types.py",
        timeout=600)


@pytest.mark.repetition
def test_pyright(tmp_path):
    python = toolchains.virtualenv("pyright", "pyright[nodejs]==1.1.414")
    run(python, "-m", "pyright", "--pythonpath", functions_python(), HERE / "sdk/function_types.py", cwd=tmp_path,
        env=dict(os.environ, PYRIGHT_PYTHON_IGNORE_WARNINGS="1"), timeout=600)


@pytest.mark.parametrize("selection", [pytest.param("not processes and not batch", marks=pytest.mark.core, id="plain"),
                                       pytest.param("not processes and batch", id="batches"),
                                       pytest.param("processes", marks=pytest.mark.long)])
def test_function_cases(selection):
    run_cases("function_cases.py", "-k", selection)


@pytest.mark.parametrize("cases", ["worker_cases.py", "gpu_cases.py", "codec_cases.py", "shortcut_cases.py", "stream_cases.py",
                                   "value_cases.py", "vector_cases.py"])
def test_cases(cases):
    run_cases(cases, "-m", "not long")


@pytest.mark.long
@pytest.mark.parametrize("cases", ["worker_cases.py", "shortcut_cases.py", "stream_cases.py"])
def test_long_cases(cases):
    run_cases(cases, "-m", "long")


@pytest.mark.long
def test_tensors():
    python = sdk_python("sdk-torch", "-r", HERE / "sdk/function-requirements.txt", python=torch_python(), system_packages=True)
    run_cases("tensor_cases.py", python=python)


def run_cases(cases, *options, python=None):
    """The cases need the installed SDK and its fixture, so the virtual environment's own pytest runs them."""
    env = dict(os.environ, RINGPOSTD=build.program("ringpostd"), RINGPOSTCTL=build.program("ringpostctl"), PYTEST_ADDOPTS="",
               HYPOTHESIS_STORAGE_DIRECTORY=str(build.cache("hypothesis")))
    run(python or functions_python(), "-m", "pytest", "-c", os.devnull, "--noconftest", "-p", "no:cacheprovider", "--tb=short",
        "-o", "markers=long", HERE / "sdk" / cases, *options, env=env, timeout=900)


def test_an_app_without_pydantic_names_the_remedy():
    result = run(sdk_python(), "-c", "import ringpost; ringpost.App().function(name='f')(lambda: 1)", status=1)
    assert "ringpost[functions]" in result.stderr


@pytest.fixture
def model_host(start):
    """An interpreter that can run the example's model, and an environment with that model and a node."""
    python = sdk_python("sdk-model", "-r", EXAMPLE / "requirements.txt", "-r", EXAMPLE / "model-requirements.txt")
    node, = start(make_cluster()).nodes
    env = dict(os.environ, RINGPOST_SERVERS=node.nats, HF_HOME=str(build.cache("models")))
    toolchains.download("the model", python, "-B", "-c", DOWNLOAD, cwd=EXAMPLE, env=env)
    return python, env


@pytest.mark.long
def test_bad_inputs_fail_no_other_call_of_a_real_model(model_host, tmp_path):
    python, env = model_host
    for source in (EXAMPLE / "model.py", HERE / "sdk/embedding_app.py"):
        shutil.copy(source, tmp_path)
    with Program(python, "-m", "ringpost", "worker", "embedding_app:app", "--processes", "2", cwd=tmp_path, env=env) as worker:
        callers = run(python, "embedding_app.py", worker.log, cwd=tmp_path, env=env, timeout=1500, status=None)
        print(callers.stdout, worker.output())
        assert callers.returncode == 0, callers.stderr
        assert worker.stop() == 0


@pytest.mark.timing
def test_batches_halve_the_cpu_time_of_the_examples_model(model_host, tmp_path):
    def cpu_s_for_each_job(size):
        folder = toolchains.copy_sources(EXAMPLE, tmp_path / str(size))
        (folder / "app.py").write_text((EXAMPLE / "app.py").read_text().replace("size=16", f"size={size}"))
        with Program(python, "-m", "ringpost", "worker", "app:app", cwd=folder, env=env) as worker:
            run(python, "-c", EMBED, 32, cwd=folder, env=env, timeout=900)
            before_s = sum(psutil.Process(worker.pid).cpu_times()[:2])
            run(python, "-c", EMBED, jobs, cwd=folder, env=env, timeout=900)
            after_s = sum(psutil.Process(worker.pid).cpu_times()[:2])
            assert worker.stop() == 0
        return (after_s - before_s) / jobs

    (python, env), jobs = model_host, 640
    single_s, batched_s = cpu_s_for_each_job(1), cpu_s_for_each_job(16)
    print(f"the worker's CPU time for a job: {single_s * 1000:.2f} ms alone, {batched_s * 1000:.2f} ms in batches")
    assert batched_s <= single_s / 2
