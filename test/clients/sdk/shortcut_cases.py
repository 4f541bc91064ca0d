# SPDX-License-Identifier: Apache-2.0
"""Compares the codec's shortcuts with its walk of each value, for random hints and values. test_functions.py runs this file."""
import dataclasses
import datetime
import enum
import json
import math
import random
import unittest.mock
import uuid
from decimal import Decimal
from typing import Annotated, Any, Literal

import numpy
import pydantic
import pytest
from ringpost import _codec

Size = enum.Enum("Size", {"SMALL": "a", "LARGE": 12})
TEXTS = ["", "a", "12", "null", "NaN", "-Infinity", "$", "$bytes", "$$float", '"$', "\u20ac\n", "true"]
LEAVES = [
    (int, [0, -7, 2**63, 10**30]), (float, [0.1, -0.0, 1e22, 5e-324, 3, math.nan, math.inf, -math.inf]), (str, TEXTS),
    (bool, [True, False]), (None, [None]), (Literal["a", "$bytes"], ["a", "$bytes"]),
    (Annotated[int, pydantic.Field(gt=0)], [1, 2**70]), (Annotated[float, pydantic.Field(le=1)], [0.5, -math.inf]),
    (Annotated[str, pydantic.Field(max_length=2)], ["a", "\u20ac\u20ac"])]
OTHER_LEAVES = [
    (bytes, [b"", b"\xff"]), (pydantic.SecretStr, [pydantic.SecretStr("a")]), (Decimal, [Decimal("0.10")]),
    (datetime.datetime, [datetime.datetime(2020, 1, 1, tzinfo=datetime.timezone(datetime.timedelta(seconds=s))) for s in (0, 61)]),
    (Size, list(Size)), (uuid.UUID, [uuid.UUID(int=1)]), (datetime.date, [datetime.date(2020, 2, 29)]), (set[float], [{math.inf}, {1.5}]),
    (Any, [1, {"$bytes": "a"}, [b"\xff", (math.nan,)], {"a": [{"b": 1.5}]}, numpy.int64(2**62 + 1), [[[[[[[b""]]]]]]]])]
# Any of these may stand where another type belongs.
STRAYS = [*TEXTS, datetime.datetime(2020, 1, 1), 2**53 + 1,
          None, True, -1, 1.0, 1.5, 1e30, 2 * 10**308, 10**5000, math.nan, b"a", b"\xff", "\ud800", [], (1,), {}, {1: 2},
          {"$float": "NaN"}, Decimal("1.5"), pydantic.SecretStr("a"), numpy.float32(0.1), numpy.float64(math.inf),
          numpy.int64(2**62 + 1), numpy.bool_(True), numpy.array([1.0]), numpy.array([[1, 2]]), object(),
          enum.Enum("Letter", {"A": "a"}, type=str).A, enum.IntEnum("Level", "ONE").ONE, bytearray(b"a")]


def random_hint(rng, depth):
    """Returns a hint, and a function that makes its values, some of which are wrong."""
    hint, make = random_shape(rng, depth)
    return hint, lambda: rng.choice(STRAYS) if rng.random() < 0.06 else make()


def random_shape(rng, depth):
    shape = rng.choice(["leaf", "list", "dict", "optional", "model", "model", "dataclass"]) if depth else "leaf"
    if shape == "leaf":
        hint, values = rng.choice(OTHER_LEAVES if rng.random() < 0.15 else LEAVES)
        return hint, lambda: rng.choice(values)
    inner, make = random_hint(rng, depth - 1)
    if shape == "list":
        return list[inner], lambda: [make() for _ in range(rng.randrange(3))]
    if shape == "dict":
        key, keys = rng.choice([(str, TEXTS), (int, [1, -2, 2**70])])
        return dict[key, inner], lambda: {rng.choice(keys): make() for _ in range(rng.randrange(3))}
    if shape == "optional":
        return (inner and inner | None), lambda: rng.choice([None, make()])
    other, make_other = rng.choice([(inner, make), random_hint(rng, depth - 1)])
    if shape == "dataclass":
        cls = dataclasses.make_dataclass("Row", [("type", inner), ("default", other, None)])
        return cls, lambda: cls(make(), make_other())
    config = rng.choice([{}, {}, {"extra": "forbid"}, {"frozen": True}, {"extra": "allow"}, {"strict": True}])
    model = pydantic.create_model("Row", __config__=config, type=(inner, ...), default=(other, None))

    def make_model():
        fields = {name: value for name, value in (("type", make()), ("default", make_other())) if rng.random() < 0.95}
        return fields if rng.random() < 0.2 else model.model_construct(**fields)

    return model, make_model


def signature_of(hint):
    def function(value: hint, count: int = 0) -> hint:
        pass

    return _codec.Signature(function, "f", is_generator=False, is_batch=False)


def outcome(convert, *arguments):
    try:
        return convert(*arguments)
    except TypeError as error:
        return str(error)


def outcomes(signature, value, foreign):
    """Returns the bytes, the values and the errors at both ends. `foreign` is JSON from another program."""
    sent = outcome(signature.result.encode, value)
    seen = [sent, outcome(signature.encode, (value,), {})]
    for text in [foreign, sent] if isinstance(sent, bytes) else [foreign]:
        seen += [outcome(signature.result.decode, text), outcome(signature.decode, b'{"value":%b}' % text, False)]
    return seen


def as_foreign_json(value):
    try:
        return json.dumps(value, default=lambda part: getattr(part, "__dict__", "a")).encode()
    except (ValueError, TypeError):
        return b"1" * 5000


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in (1, 2, 3))])
def test_the_shortcuts_change_no_byte_value_or_error(seed):
    rng = random.Random(seed)
    plain_hints = refusals = 0
    for _ in range(150):
        hint, make = random_hint(rng, rng.randrange(4))
        samples = [(make(), as_foreign_json(make())) for _ in range(20)]
        with unittest.mock.patch.multiple(_codec, plain_schema=lambda *_, **__: None, is_loose=lambda schemas: False,
                                          _may_have=lambda *_: True):
            signature = signature_of(hint)
            expected = [outcomes(signature, *sample) for sample in samples]
        signature = signature_of(hint)
        for sample, walked in zip(samples, expected):
            assert ascii_of(outcomes(signature, *sample)) == ascii_of(walked), hint
            refusals += isinstance(walked[0], str)
        plain_hints += signature.result.plain_schema is not None
    assert 75 < plain_hints < 140 and 100 < refusals < 1500


def ascii_of(value):
    """Tells 1 from 1.0 and True, and takes NaN for equal to itself."""
    with unittest.mock.patch.object(pydantic.SecretStr, "_display", pydantic.SecretStr.get_secret_value):
        return ascii(value)


class Row(pydantic.BaseModel):
    id: int = pydantic.Field(ge=0)
    score: float | None = None
    tags: dict[str, list[str]] = {}


@dataclasses.dataclass
class Event:
    at: datetime.datetime


@pytest.mark.parametrize("hint, value", [
    (list[Row], [Row(id=1), Row(id=2, score=0.5, tags={"a": ["NaN"]})]), (Event, Event(datetime.datetime(2020, 1, 1))),
    (list[dict[str, Any]], [{"a": [[[[[[[1]]]]]]]}]), (list[list[float]], [[0.5]]), (Any, {"a": [1, None, {"b": 0.5}]})], ids=str)
def test_an_ordinary_value_is_not_walked(hint, value):
    signature = signature_of(hint)
    with unittest.mock.patch.multiple(_codec, _tagged=None, _without_numpy=None, change=None):
        assert signature.decode(*signature.encode((value,), {})) == {"value": value}


@pytest.mark.parametrize("data", [b"", b"[]", b"{}", b'{"value":1,"other":1}', b'{"value":1}}', b'{"value":"a","value":1}'])
def test_the_shortcut_takes_the_same_calls(data):
    with unittest.mock.patch.object(_codec, "plain_schema", lambda *_, **__: None):
        expected = outcome(signature_of(int).decode, data, False)
    assert outcome(signature_of(int).decode, data, False) == expected
