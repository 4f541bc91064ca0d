# SPDX-License-Identifier: Apache-2.0
"""Computes the fingerprint of a task's data, as docs/reference/tasks.md defines it."""
import collections
import dataclasses
import hashlib
import json
from collections.abc import Collection, Mapping, Set
from typing import Any


def fingerprint_of(data: bytes, headers: Mapping[str, str] | None, unordered: Collection[Set[object]] = ()) -> int:
    """Returns a number from 1 to 2^63. `unordered` has the sets that JSON data carries as lists, whose order does not count."""
    if any(name.lower() == "content-type" and "application/json" in value.lower() for name, value in (headers or {}).items()):
        data = _sorted_json(data, unordered)
    return int.from_bytes(hashlib.sha256(data).digest()[:8], "big") // 2 + 1


def sets_in(value: object) -> list[Set[object]]:
    """Returns the sets at any depth of a value. JSON carries a set as a list, whose order differs between processes."""
    pending, seen, found = [value], set[int](), list[Set[object]]()
    while pending:
        value = pending.pop()
        if id(value) not in seen:
            seen.add(id(value))
            pending += _members_of(value)
            if isinstance(value, Set):
                found.append(value)
    return found


def _members_of(value: Any) -> list[object]:
    if isinstance(value, Mapping):
        return list(value.values())
    if isinstance(value, (list, tuple, collections.deque, Set)):
        return list(value)
    if dataclasses.is_dataclass(type(value)):
        return [getattr(value, field.name, None) for field in dataclasses.fields(value)]
    if hasattr(value, "__pydantic_extra__"):
        return [*vars(value).values(), value.__pydantic_extra__]
    return []


def _sorted_json(data: bytes, unordered: Collection[Set[object]]) -> bytes:
    """Returns an object or an array in its normal form, and any other data as it is."""
    try:
        value = json.loads(data)
        if not isinstance(value, (dict, list)):
            return data
        if unordered:
            value = _with_sorted_sets(value, set(map(_mark_of, unordered)))
        return _text_of(value).encode()
    except (ValueError, RecursionError):
        return data


def _mark_of(members: Collection[object]) -> object:
    """Returns what a set has in common with its list: the members if JSON leaves them unchanged, or else their number."""
    return frozenset(members) if all(type(member) in (str, int) for member in members) else len(members)


def _with_sorted_sets(value: object, marks: Set[object]) -> object:
    if isinstance(value, dict):
        return {key: _with_sorted_sets(member, marks) for key, member in value.items()}
    if not isinstance(value, list):
        return value
    members = [_with_sorted_sets(member, marks) for member in value]
    is_set = _mark_of(members) in marks or len(members) in marks
    return sorted(members, key=_text_of) if is_set else members


def _text_of(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
