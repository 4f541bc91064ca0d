# SPDX-License-Identifier: Apache-2.0
"""Carries what JSON does not show: which fields of a model or a dataclass nobody has set.

An unset field travels with its value, which may be a generated one. The unset members of an object come last, and a tab
precedes the first of them. Any other reader takes the tab for white space, whereas a further member would break the models
that forbid or keep extra fields. Within this process, a member with the key MARK stands for the tab.

A caller can also change an unset field in place, as with `order.tags.append()`, and no worker may then drop that field. Such
members stand between the set and the other unset members, behind two tabs, for which the key CHANGED stands.
"""
import operator
import secrets
from collections.abc import Iterable
from typing import Any

from ._columns import Column, field_names, walk
from ._shapes import Record, Shape

# No application has these keys, which never leave the process.
MARK, CHANGED = secrets.token_hex(8), secrets.token_hex(8)
_FIELDS_SET = operator.attrgetter("__pydantic_fields_set__")
_TAB, _TWO_TABS = (b'"%b":0,' % key.encode() for key in (MARK, CHANGED))
# A dump, the key of a mark, and the members that follow that mark.
_Mark = tuple[dict[str, Any], str, list[str]]


def with_tabs(text: bytes) -> bytes:
    """Turns the JSON of a marked dump into the form that travels."""
    return text.replace(_TAB, b"\t").replace(_TWO_TABS, b"\t\t")


def with_marks(text: bytes) -> bytes:
    """Undoes with_tabs(). A string has no raw tab, and a tab that indents follows a line feed."""
    if text.find(b"\t\t") >= 0:
        text = text.replace(b'{\t\t"', b'{%b"' % _TWO_TABS).replace(b',\t\t"', b',%b"' % _TWO_TABS)
    return text.replace(b'{\t"', b'{%b"' % _TAB).replace(b',\t"', b',%b"' % _TAB)


def without_marks(plain: Any) -> Any:
    """Returns a copy of parsed JSON without its marks."""
    if type(plain) is dict:
        return {key: without_marks(member) for key, member in plain.items() if key not in (MARK, CHANGED)}
    return list(map(without_marks, plain)) if type(plain) is list else plain


def mark_unset(shape: Shape, value: object, dump: object) -> bool:
    """Marks the unset fields in the dump of a value. Returns false if a record is of a class that its hint does not name.

    A member that only a serializer of the application has added counts as unset, because no receiver has a field for it.
    """
    if type(value) in shape.flat_models and type(dump) is dict:
        given: set[str] = _FIELDS_SET(value)
        # model_copy() can set a field that the class lacks.
        is_named = given.issubset(dump)
        if len(given) < len(dump) or not is_named:
            _move_behind(dump, MARK, [name for name in dump if name not in given])
        return is_named
    is_named = True
    marks: list[_Mark] = []
    for _, shape, values, dumps, _, _ in record_columns(shape, value, dump):
        record = shape.records.get(type(values[0]))
        if record is None:
            is_named = is_named and field_names(type(values[0])) is None
        elif type(dumps[0]) is dict and not record.is_root:
            marks += _unset_members(record, values, dumps)
    # The walk pairs the members of dicts by their order, so the dumps change only now.
    for mark in marks:
        _move_behind(*mark)
    return is_named


def restore_unset(shape: Shape, value: object, marked: object) -> None:
    """Removes the fields that are marked in a value's parsed JSON from the set fields of its models."""
    if type(value) in shape.flat_models and type(marked) is dict:
        _remove_marked(value, marked)
        return
    for _, shape, values, sources, _, _ in record_columns(shape, value, marked):
        record = shape.records.get(type(values[0]))
        if record and record.is_model and not record.is_root and type(sources[0]) is dict:
            for model, members in zip(values, sources):
                _remove_marked(model, members)


def unknown_field(name: str, shape: Shape, value: object, source: object, is_given: bool = False) -> str | None:
    """Returns the path of a set member for which a value has no place, unless its record says extra="ignore".

    `source` is the value's parsed JSON or, with `is_given`, what the application has passed. A function that runs
    before a record's fields may have used any member of the latter.
    """
    for path, shape, values, sources, _, _ in record_columns(shape, value, source):
        kind = type(values[0])
        records = shape.records_of(kind)
        if not records or not isinstance(sources[0], dict):
            continue
        # Of several TypedDicts, only the value shows which one has taken it.
        known = records[0].keys if len(records) == 1 else {key for r in records for keys in r.aliases.values() for key in keys}
        if {MARK}.union(*sources) - known == {MARK} or any(record.is_root or record.extra == "ignore" for record in records):
            continue
        if is_given and shape.functions.union(*(record.functions for record in records)) - {"function-after"}:
            continue
        for value, members in zip(values, sources):
            kept = value if kind is dict else getattr(value, "__pydantic_extra__", None) or getattr(value, "__dict__", ())
            for key in members:
                if key == MARK:
                    break
                if key != CHANGED and key not in known and key not in kept:
                    return f"{name}{path}.{key if isinstance(key, str) and key.isidentifier() else repr(key)}"
    return None


def record_columns(shape: Shape, value: object, other: object) -> Iterable[tuple[str, Shape, list[Any], list[Any], Any, Any]]:
    """Walks the places that can have records. The usual argument is a record without further ones, and needs no walk."""
    if shape.nested_fields.get(type(value)) == ():
        return [("", shape, [value], [other], (), False)]
    return walk(Column("", shape, [value], [other]), only_records=True)


def _move_behind(members: dict[str, Any], key: str, names: list[str]) -> None:
    if names:
        members[key] = 0
    for name in names:
        members[name] = members.pop(name)


def _remove_marked(model: Any, members: dict[str, Any]) -> None:
    first = CHANGED if CHANGED in members else MARK
    if first in members:
        keys = list(members)
        model.__pydantic_fields_set__.difference_update(keys[keys.index(first):])


def _unset_members(record: Record, values: list[Any], dumps: list[Any]) -> list[_Mark]:
    """Returns the marks for the dumps of one class, in the order in which the marks stand."""
    if not record.is_model:
        if not record.constants and not record.has_serializer:
            return []
        names = [[name for name in members if _is_unset(record, value, name)] for value, members in zip(values, dumps)]
    elif not record.has_serializer and list(map(len, map(_FIELDS_SET, values))) == list(map(len, dumps)):
        return []
    else:
        names = [[name for name in members if name not in given] for given, members in zip(map(_FIELDS_SET, values), dumps)]
    marks = []
    if record.is_model and (defaults := record.mutable_defaults):
        for value, members, unset in zip(values, dumps, names):
            if changed := [name for name in unset if name in defaults and not _is_default(getattr(value, name), defaults[name])]:
                marks.append((members, CHANGED, changed))
                unset[:] = [name for name in unset if name not in changed]
    return marks + [(members, MARK, unset) for members, unset in zip(dumps, names) if unset]


def _is_unset(record: Record, instance: object, name: str) -> bool:
    """Judges a member in the dump of a dataclass, which does not remember its arguments."""
    if name not in record.constants:
        return name not in record.fields
    return _is_default(getattr(instance, name), record.constants[name])


def _is_default(value: object, default: object) -> bool:
    try:
        return value is default or (type(value) is type(default) and bool(value == default))
    except (ValueError, RuntimeError):
        return False  # An array or a tensor has no truth value.
