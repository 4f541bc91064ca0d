# SPDX-License-Identifier: Apache-2.0
"""Finds the parts of another language's JSON that pydantic's lax rules have misread.

The first side of each column is the checked value, and the other side is the parsed JSON.
"""
import datetime
import re
from collections.abc import Collection, Iterable, Set
from typing import Any

import pydantic

from ._columns import Column, walk
from ._shapes import Record, Shape
from ._unset import record_columns

# A function of these kinds gets the JSON before pydantic does.
_CONVERTERS = frozenset(("function-before", "function-wrap", "function-plain"))
_SEPARATORS = re.compile("[-_]")
_STRING_FOR_BYTES = 'is a string, which may be base64 or text; send bytes as {"$bytes": "BASE64"}'
_NUMBER_FOR_DURATION = 'is a number without a unit; send a duration in ISO 8601, such as "PT1.5S"'
_Location = tuple[int | str, ...]


def ambiguous_value(root: Column) -> str | None:
    """Describes a string that was taken for its own bytes, or a number that was taken for seconds."""
    for column in walk(root):
        one, other, shape = column.ones[0], column.others[0], column.shape
        pairs: Iterable[tuple[Any, Any]] = zip(column.ones, column.others)
        if isinstance(one, Set) and type(other) is list and shape.items.types & {"bytes", "timedelta"}:
            # A set has lost the order in which its elements could be paired.
            shape = shape.items
            pairs = ((value, source) for values, sources in pairs for source in sources
                     if (value := _lax_reading(source)) is not None and value in values)
        elif column.is_key or not isinstance(one, (bytes, pydantic.SecretBytes, datetime.timedelta)):
            continue
        if shape.own_functions.isdisjoint(_CONVERTERS):
            for value, source in pairs:
                if fault := _ambiguity(shape, value, source):
                    return f"{column.path} {fault}"
    return None


def misspelled_field(name: str, shape: Shape, value: object, source: object) -> str | None:
    """Describes an unknown member of a record that stands for a missing field, as DryRun does for dry_run."""
    for path, shape, values, sources, _, _ in record_columns(shape, value, source):
        for record in shape.records_of(type(values[0])) if type(sources[0]) is dict else ():
            if record.is_root or all(map(record.keys.issuperset, sources)):
                continue
            for value, members in zip(values, sources):
                if fault := misspelling(members.keys() - record.keys, _missing_keys(record, value, members)):
                    return f"{name}{path}: {fault}"
    return None


def misspelled_location(name: str, unknown: list[_Location], missing: list[_Location]) -> str | None:
    """Works as misspelled_field() for a value that pydantic has refused, from the locations of its faults."""
    for location in unknown:
        record = location[:-1]
        if fault := misspelling(location[-1:], (str(other[-1]) for other in missing if other and other[:-1] == record)):
            return f"{'.'.join(map(str, (name, *record)))}: {fault}"
    return None


def misspelling(unknown: Collection[Any], missing: Iterable[str]) -> str | None:
    """Describes an unknown key that differs from a missing one only in letter case, underscores and hyphens."""
    wanted = {_letters(key): key for key in missing}
    for key in unknown if wanted else ():
        if isinstance(key, str) and _letters(key) in wanted:
            return f"{key!r} is unknown; spell it {wanted[_letters(key)]!r}"
    return None


def _ambiguity(shape: Shape, value: object, source: object) -> str | None:
    if isinstance(value, datetime.timedelta):
        if type(source) not in (int, float):
            return None
        is_converted = not shape.functions.isdisjoint(_CONVERTERS) and value != _lax_reading(source)
        return None if is_converted else _NUMBER_FOR_DURATION
    data = value.get_secret_value() if isinstance(value, pydantic.SecretBytes) else value
    # A hint that decodes strings has produced other bytes. An empty string means the same in every encoding.
    return _STRING_FOR_BYTES if data and data == _lax_reading(source) else None


def _lax_reading(source: object) -> bytes | datetime.timedelta | None:
    """Returns what pydantic makes of a string for bytes, or of a number for a timedelta."""
    try:
        if isinstance(source, (int, float)):
            return datetime.timedelta(seconds=source)
        return source.encode() if isinstance(source, str) else None
    except (OverflowError, ValueError):
        return None


def _missing_keys(record: Record, value: Any, members: dict[str, Any]) -> list[str]:
    """Returns the names and aliases of the fields that have got no value. A validator may have renamed a member."""
    if record.is_model:
        given = value.__pydantic_fields_set__
    elif isinstance(value, dict):
        given = value
    elif record.functions.isdisjoint(_CONVERTERS):
        given = ()
    else:
        return []
    spellings = ((*record.aliases.get(name, ()), name) for name in record.fields if name not in given)
    return [key for keys in spellings if members.keys().isdisjoint(keys) for key in keys]


def _letters(key: str) -> str:
    return _SEPARATORS.sub("", key).casefold()
