# SPDX-License-Identifier: Apache-2.0
"""The app of gpu_cases.py, with a stand-in for torch.cuda. The process has two devices, and uses only the second."""
import gc
import os
import sys
import types
import weakref

import ringpost
from worker_programs import note, wait_for

app = ringpost.App()
tensors = weakref.WeakSet()
# The error of each use of the device, or "".
fault = ""
ERRORS = {-1: "CUDA error: device-side assert triggered", -2: "CUDA error: out of memory",
          -3: "CUDA error: operation not permitted when stream is capturing"}


class Tensor:
    pass


def stream_of(device):
    note("queries", device)
    return types.SimpleNamespace(query=use)


def use():
    if fault:
        raise RuntimeError(fault)


@app.on_start
def load():
    note("loads", os.getpid())
    gc.disable()
    cuda = types.SimpleNamespace(is_initialized=lambda: True, device_count=lambda: 2, default_stream=stream_of)
    sys.modules["torch"] = types.SimpleNamespace(cuda=cuda, _C=types.SimpleNamespace(_cuda_hasPrimaryContext=bool))


@app.function
def infer(token: int) -> int:
    """A token of ERRORS sets that error, of which only the first lasts."""
    global fault
    if fault != ERRORS[-1]:
        fault = ERRORS.get(token, "")
    activations = Tensor()
    tensors.add(activations)
    use()
    if token == -4:
        raise ringpost.DeviceLost("the TPU is gone")
    if token == -5:
        raise ValueError("the token is unknown")
    return os.getpid()


@app.batch(size=4, idempotent=True, queue="batches", attempts=2)
def embed(tokens: list[int]) -> list[int]:
    note("batches", f"{os.getpid()} {len(tokens)}")
    wait_for("gate")
    return list(map(infer, tokens))


@app.batch(size=4, idempotent=True, queue="checked")
def count_tensors(tokens: list[int]) -> list[int | Exception]:
    results = []
    for token in tokens:
        try:
            infer(token)
            results.append(len(tensors))
        except ValueError as error:
            results.append(error)
    ringpost.progress("checked")
    wait_for("gate")
    return results
