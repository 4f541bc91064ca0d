# SPDX-License-Identifier: Apache-2.0
"""Tests the conversion of torch's tensors, on the CPU. test_functions.py runs this file."""
import dataclasses
import math
import unittest.mock
from typing import Any

import pytest
import ringpost
import torch
from codec_cases import arrival
from ringpost._device import device_loss

IDS = [7, 1234567890123456789]


@dataclasses.dataclass
class Hits:
    ids: list[int]


@pytest.mark.parametrize("hint, value, expected", [
    (list[int], torch.tensor(IDS), IDS), (int, torch.tensor(IDS)[1], IDS[1]), (list[int], list(torch.tensor(IDS)), IDS),
    (list[float], torch.tensor([0.5], dtype=torch.bfloat16, requires_grad=True), [0.5]), (Hits, Hits(torch.tensor(IDS)), Hits(IDS)),
    (Any, {"a": torch.tensor([[math.inf]]), "b": torch.tensor(True)}, {"a": [[math.inf]], "b": True})], ids=str)
def test_a_tensor_arrives_as_its_numbers(hint, value, expected):
    assert repr(arrival(hint, value)) == repr(expected)


@pytest.mark.parametrize("hint, shape", [(list[float], (2, 1)), (float, (1,))])
def test_no_dimension_vanishes(hint, shape):
    with pytest.raises(TypeError, match="valid number"):
        arrival(hint, torch.ones(shape))


def test_the_result_of_a_batch_leaves_its_device_in_one_copy():
    @ringpost.App().batch(size=4, idempotent=True)
    def embed(items: list[int]) -> list[list[float]]:
        return torch.ones(len(items), 2)

    tolist = unittest.mock.Mock(wraps=torch.Tensor.tolist)
    with unittest.mock.patch.object(torch.Tensor, "tolist", lambda tensor: tolist(tensor)):
        assert embed._definition.run_batch([ringpost.Job(b'{"item": 1}') for _ in range(4)]) == [b"[1.0,1.0]"] * 4
    assert tolist.call_count == 1


def test_a_process_without_a_gpu_has_lost_none():
    assert device_loss(RuntimeError("CUDA error")) == ""
