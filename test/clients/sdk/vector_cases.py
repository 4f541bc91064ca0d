# SPDX-License-Identifier: Apache-2.0
"""Runs function_vectors.json, as go/functions/vectors_test.go does. test_functions.py runs this file."""
import dataclasses
import json
import math
import pathlib
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from ringpost._codec import Codec

VECTORS = json.loads(pathlib.Path(__file__).with_name("function_vectors.json").read_bytes())["vectors"]


@dataclasses.dataclass
class Options:
    dry_run: bool = False


VALUES = {
    "bytes": (bytes | None, b"\xff\0"), "no bytes": (bytes | None, b""), "whole float": (float, 2.0),
    "negative zero": (float, -0.0), "nan": (float, math.nan), "infinities": (list[float], [math.inf, -math.inf]),
    "largest int64": (int, 2**63 - 1), "big integer": (int, -2**100), "text": (str, 'a"\\\n\t\1<\u20ac\U0001f600'),
    "30 seconds": (timedelta, timedelta(seconds=30)), "no duration": (timedelta, timedelta()),
    "negative duration": (timedelta, -timedelta(days=2, hours=3, minutes=4, seconds=5, microseconds=6)),
    "a day": (timedelta, timedelta(1)), "372 days": (timedelta, timedelta(372)), "a microsecond": (timedelta, timedelta.resolution),
    "time": (datetime, datetime(2027, 3, 4, 5, 6, 7, 123456, timezone(timedelta(hours=1)))),
    "first time": (datetime, datetime(1, 1, 1, tzinfo=timezone.utc)), "empty list": (list[int], []),
    "empty map": (dict[str, int], {}), "integer keys": (dict[int, str], {-1: "a"}),
    "map like a tag": (dict[str, str], {"$bytes": "a"}), "map with a tag among its keys": (dict[str, str], {"$float": "a", "b": "c"}),
    "null": (int | None, None), "record": (Options, Options(True)),
    "untyped": (Any, [1, 1.0, 2**64, b"\xff", {"$$float": None}, "a", True])}


def shown(value):
    """Tells 1 from 1.0, and takes NaN for equal to itself."""
    return value.isoformat() if isinstance(value, datetime) else repr(value)


@pytest.mark.parametrize("name", VECTORS)
def test_vector(name):
    (hint, value), vector = VALUES[name], VECTORS[name]
    codec = Codec("f", "value", hint, is_fields_only=False)
    if "json" in vector:
        assert codec.encode(value).decode() == vector["json"]
    for text in filter(None, [vector.get("json"), *vector.get("also", ())]):
        assert shown(codec.decode(text.encode())) == shown(value), text
    for text in vector.get("refused", ()):
        with pytest.raises(TypeError, match="value"):
            codec.decode(text.encode())
