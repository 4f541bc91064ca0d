# SPDX-License-Identifier: Apache-2.0
"""Walks a value and another form of it side by side, such as its dump or the copy that a receiver has rebuilt.

A *column* has the corresponding parts at one place of the hint, such as one field of all rows in a list. Each step handles
a whole column in C, so a long list costs little more than a short one.
"""
import collections
import dataclasses
import datetime
import decimal
import functools
import operator
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from itertools import chain, repeat
from typing import Any, NamedTuple

import pydantic

from ._shapes import EXTRA, Record, Shape

LEAVES = frozenset((str, int, bool, float, type(None)))
ORDERED = (list, tuple, collections.deque)
PRIVATE = "__pydantic_private__"
# Two equal values of one such class need no closer look.
_EQUATED = LEAVES | {bytes, uuid.UUID, datetime.date, datetime.datetime, datetime.timedelta, decimal.Decimal}


class Column(NamedTuple):
    """Corresponding parts of two values. In a column that walk() yields, the parts of each side have one class."""

    path: str
    shape: Shape
    ones: list[Any]
    others: list[Any]
    # The fields that lead to the column, as far as the hint describes their classes.
    fields: tuple[tuple[Record, str], ...] = ()
    is_key: bool = False


def walk(root: Column, only_records: bool = False) -> Iterator[Column]:
    """Yields the columns whose two sides are not plainly the same, each before its parts.

    With `only_records`, the walk omits the places at which the hint has no record.
    """
    pending = [root]
    seen: set[int] = set()
    while pending:
        column = pending.pop()
        ones, others = column.ones, column.others
        if all(map(operator.is_, ones, others)):
            continue
        kind, other_kind = type(ones[0]), type(others[0])
        if len(ones) > 1 and (set(map(type, ones)) != {kind} or set(map(type, others)) != {other_kind}):
            pending += _split_by_class(column)
        elif not (kind is other_kind and kind in _EQUATED and ones == others):
            yield column
            if (names := field_names(kind)) is None:
                pending += (part for part in _parts(column, only_records) if part.shape.has_records or not only_records)
            elif not only_records:
                pending += _fields(column, _unequal_fields(column, names, seen))
            elif names := column.shape.nested_fields.get(kind):
                pending += _fields(column, names)


def _field_names(kind: type) -> tuple[str, ...] | None:
    """Returns the attributes that make up the value of a model or a dataclass, and None for any other class."""
    if issubclass(kind, pydantic.BaseModel):
        return tuple(kind.model_fields) + (EXTRA,) * (kind.model_config.get("extra") == "allow")
    if dataclasses.is_dataclass(kind):
        return tuple(field.name for field in dataclasses.fields(kind))
    return None


field_names: Callable[[type], tuple[str, ...] | None] = functools.lru_cache(maxsize=1024)(_field_names)


def is_cache(kind: type, name: str) -> bool:
    """Returns true for a dataclass's field that no receiver can set, and that the class marks as no part of its value."""
    field = getattr(kind, "__dataclass_fields__", {}).get(name)
    return field is not None and not field.init and (not field.compare or name.startswith("_"))


def attributes(values: list[Any], name: str) -> list[Any]:
    """Returns an attribute of each value, or None where a value lacks that attribute."""
    return list(map(getattr, values, repeat(name), repeat(None)))


def _split_by_class(column: Column) -> Iterator[Column]:
    groups = collections.defaultdict(list)
    for pair in zip(column.ones, column.others):
        groups[type(pair[0]), type(pair[1])].append(pair)
    for pairs in groups.values():
        ones, others = zip(*pairs)
        yield column._replace(ones=list(ones), others=list(others))


def _parts(column: Column, only_records: bool) -> Iterable[Column]:
    one, other = column.ones[0], column.others[0]
    if isinstance(one, ORDERED) and isinstance(other, ORDERED):
        return _elements(column)
    if isinstance(one, Mapping) and isinstance(other, Mapping):
        return _members(column) if column.shape.typed_dicts else _entries(column, only_records)
    if isinstance(one, Set) and column.ones == column.others:
        twins = (map({part: part for part in other}.get, one) for one, other in zip(column.ones, column.others))
        return [column._replace(shape=column.shape.items, ones=_flat(column.ones), others=_flat(twins))]
    return ()


def _unequal_fields(column: Column, names: tuple[str, ...], seen: set[int]) -> Iterable[str]:
    """Returns the attributes of models or dataclasses that need a column. Most fields of a single instance need none."""
    one, other = column.ones[0], column.others[0]
    if column.shape.is_fields_only:
        names = tuple(name for name in names if not is_cache(type(one), name))
    if type(one) is not type(other):
        return names
    has_private = getattr(one, PRIVATE, None) is not None and not column.shape.is_fields_only
    # A private attribute may lead back to its model.
    if has_private and not seen.issuperset(map(id, column.ones)):
        seen.update(map(id, column.ones))
        names += (PRIVATE,)
    if len(column.ones) > 1:
        return names
    unequal = []
    for name in names:
        value, copy = getattr(one, name, None), getattr(other, name, None)
        if not (type(value) is type(copy) and type(value) in _EQUATED and value == copy):
            unequal.append(name)
    return unequal


def _fields(column: Column, names: Iterable[str]) -> Iterator[Column]:
    """Pairs the fields of models or dataclasses with those of their copies, or with the members of their dumps."""
    path, shape, ones, others, fields, _ = column
    kind: Any = type(ones[0])
    record = shape.records.get(kind)
    for name in names:
        values = attributes(ones, name)
        if field_names(type(others[0])) is not None:
            copies = attributes(others, name)
        elif name == "root" and issubclass(kind, pydantic.RootModel):
            copies = others
        elif not isinstance(others[0], dict):
            return
        elif name == EXTRA:
            copies = [{key: members.get(key) for key in extras or ()} for extras, members in zip(values, others)]
        else:
            values, copies = _present(values, others, [name, *record.aliases.get(name, ())] if record else [name])
        inner_path = path if name in (EXTRA, PRIVATE) else f"{path}.{name}"
        yield Column(inner_path, shape.field(kind, name), values, copies, (*fields, (record, name)) if record else fields)


def _present(values: list[Any], dicts: list[Any], keys: list[str]) -> tuple[list[Any], list[Any]]:
    """Pairs each value with the member of its dict that has one of the keys, and omits a value without such a member."""
    if all(map(operator.contains, dicts, repeat(keys[0]))):
        return values, list(map(operator.itemgetter(keys[0]), dicts))
    pairs = [(value, members[key]) for value, members in zip(values, dicts) for key in keys if key in members]
    return [value for value, _ in pairs], [member for _, member in pairs]


def _members(column: Column) -> Iterator[Column]:
    """Pairs the members of mappings by their keys, because a TypedDict is rebuilt in the order of its fields."""
    declared = {name for record in column.shape.typed_dicts for name in record.fields}
    pairs = list(zip(column.ones, column.others))
    for name in sorted(declared):
        shared = [(one[name], other[name]) for one, other in pairs if name in one and name in other]
        yield Column(f"{column.path}.{name}", column.shape.field(dict, name), [one for one, _ in shared],
                     [other for _, other in shared], column.fields)
    ones, others = ([{key: part[key] for key in part if key not in declared} for part in side] for side in zip(*pairs))
    yield from _entries(column._replace(ones=ones, others=others), only_records=False)


def _entries(column: Column, only_records: bool) -> Iterator[Column]:
    """Pairs the entries of mappings by their order, because a key may have been converted."""
    ones, others = _of_equal_length(column)
    keys, other_keys = _flat(ones), _flat(others)
    if keys != other_keys:
        others = [{key: other[key] for key in one} if one.keys() == other.keys() else other for one, other in zip(ones, others)]
        other_keys = _flat(others)
    yield Column(column.path, column.shape.values, _flat(part.values() for part in ones),
                 _flat(part.values() for part in others), column.fields)
    if not only_records:
        yield Column(f"a key of {column.path}", column.shape.keys, keys, other_keys, column.fields, is_key=True)


def _elements(column: Column) -> Iterator[Column]:
    ones, others = _of_equal_length(column)
    positions = column.shape.positions
    if positions and set(map(len, ones)) == {len(positions)}:
        for shape, values, copies in zip(positions, zip(*ones), zip(*others)):
            yield Column(column.path, shape, list(values), list(copies), column.fields)
    else:
        yield Column(column.path, column.shape.items, _flat(ones), _flat(others), column.fields)


def _of_equal_length(column: Column) -> tuple[list[Any], list[Any]]:
    """Returns the two sides without the collections whose elements cannot be paired."""
    if list(map(len, column.ones)) == list(map(len, column.others)):
        return column.ones, column.others
    pairs = [(one, other) for one, other in zip(column.ones, column.others) if len(one) == len(other)]
    return [one for one, _ in pairs], [other for _, other in pairs]


def _flat(parts: Iterable[Iterable[Any]]) -> list[Any]:
    return list(chain.from_iterable(parts))
