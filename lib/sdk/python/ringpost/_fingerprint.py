# SPDX-License-Identifier: Apache-2.0
"""Computes the fingerprint of a task's data, as docs/reference/tasks.md defines it."""
import collections
import dataclasses
import hashlib
import json
from collections.abc import Collection, Mapping, Set
from typing import Any


def fingerprint_of(data: bytes, headers: Mapping[str, str] | None, unordered: Collection[str] = ()) -> int:
    """Returns a number from 1 to 2^63. In the JSON members that `unordered` names, the order of lists does not count."""
    if any(name.lower() == "content-type" and "application/json" in value.lower() for name, value in (headers or {}).items()):
        data = _sorted_json(data, unordered)
    return int.from_bytes(hashlib.sha256(data).digest()[:8], "big") // 2 + 1


def has_set(value: object) -> bool:
    """Returns true if a value has a set at any depth. JSON carries a set as a list, whose order differs between processes."""
    pending, seen = [value], set[int]()
    while pending:
        value = pending.pop()
        if isinstance(value, Set):
            return True
        if id(value) not in seen:
            seen.add(id(value))
            pending += _members_of(value)
    return False


def _members_of(value: Any) -> list[object]:
    if isinstance(value, Mapping):
        return list(value.values())
    if isinstance(value, (list, tuple, collections.deque)):
        return list(value)
    if dataclasses.is_dataclass(type(value)):
        return [getattr(value, field.name, None) for field in dataclasses.fields(value)]
    if hasattr(value, "__pydantic_extra__"):
        return [*vars(value).values(), value.__pydantic_extra__]
    return []


def _sorted_json(data: bytes, unordered: Collection[str]) -> bytes:
    """Returns an object or an array in its normal form, and any other data as it is."""
    try:
        value = json.loads(data)
        if isinstance(value, dict):
            value = {name: _with_sorted_lists(member) if name in unordered else member for name, member in value.items()}
        elif not isinstance(value, list):
            return data
        return _text_of(value).encode()
    except (ValueError, RecursionError):
        return data


def _with_sorted_lists(value: object) -> object:
    if isinstance(value, dict):
        return {key: _with_sorted_lists(member) for key, member in value.items()}
    if isinstance(value, list):
        return sorted(map(_with_sorted_lists, value), key=_text_of)
    return value


def _text_of(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
