# SPDX-License-Identifier: Apache-2.0
"""Turns each Iterable into a list. Pydantic would make an iterator of it, which can be read and checked only once."""
import operator
from collections.abc import Iterator
from typing import Any

from ._columns import LEAVES, field_names
from ._shapes import ITERABLE


def eager_schema(schema: Any) -> Any:
    """Returns a copy of a core schema with a list for each Iterable. A model still uses its own validator."""
    if type(schema) in (list, tuple):
        return type(schema)(map(eager_schema, schema))
    if type(schema) is not dict:
        return schema
    # A default is a value of the application, unless it is the schema of a field with that name.
    is_schema = isinstance(schema.get("type"), str)
    copy = {key: part if is_schema and key == "default" else eager_schema(part) for key, part in schema.items()}
    return copy | {"type": "list", "metadata": {ITERABLE: True}} if copy.get("type") == "generator" else copy


def with_lists(value: Any) -> Any:
    """Returns a value with lists in place of its iterators.

    A model or a dataclass is changed in place, because its owner would otherwise keep an exhausted iterator.
    """
    kind = type(value)
    if kind in LEAVES:
        return value
    if (names := field_names(kind)) is not None:
        for name in names:
            part = getattr(value, name, None)
            if (listed := with_lists(part)) is not part:
                object.__setattr__(value, name, listed)
        return value
    if isinstance(value, Iterator):
        return with_lists(list(value))
    if kind not in (list, tuple, dict):
        return value
    parts = value.values() if kind is dict else value
    if LEAVES.issuperset(map(type, parts)):
        return value
    listed = list(map(with_lists, parts))
    if all(map(operator.is_, listed, parts)):
        return value
    return dict(zip(value, listed)) if kind is dict else kind(listed)
