# SPDX-License-Identifier: Apache-2.0
"""Recognizes the hints and values that need no walk in Python, so that pydantic can convert them alone.

A hint is plain if it consists of JSON's own types, and of models and dataclasses without validators, serializers or aliases.
Pydantic reads such a hint from JSON exactly as from the parsed values.

A hint is loose if it consists of Any, lists, dicts and those types of JSON that pydantic never rounds.
"""
import datetime
import itertools
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

Schema = dict[str, Any]

_BOUNDS = {"ge", "gt", "le", "lt"}
_LENGTHS = {"min_length", "max_length"}
# The entries that each type of a plain core schema may have. An entry that is None, False or empty does not count.
_ENTRIES: dict[str, set[str]] = {
    "none": set(), "bool": set(), "int": _BOUNDS, "float": _BOUNDS, "str": _LENGTHS, "literal": {"expected"},
    "nullable": {"schema"}, "default": {"schema", "default", "default_factory"},
    "list": {"items_schema", *_LENGTHS}, "dict": {"keys_schema", "values_schema", *_LENGTHS},
    "model": {"cls", "schema", "config", "frozen"}, "model-fields": {"fields", "model_name"}, "model-field": {"schema", "frozen"},
    "dataclass": {"cls", "schema", "config", "fields", "frozen", "slots"}, "dataclass-args": {"fields", "dataclass_name"},
    "dataclass-field": {"name", "schema", "kw_only", "init"},
}
# JSON has no such types, so they are not plain. But a sender can tell from their dumps that they will arrive equal.
_STANDARD: dict[str, set[str]] = {
    "uuid": set(), "date": set(), "datetime": {"microseconds_precision"}, "decimal": _BOUNDS, "enum": {"cls", "members", "sub_type"},
}
_LOOSE = ("any", "none", "bool", "int", "str", "nullable", "list", "dict")
_NOTES = {"type", "ref", "metadata", "fail_fast"}
_PARTS = ("schema", "items_schema", "keys_schema", "values_schema")
# The parser refuses JSON that is nested 200 levels deep. This lower limit also ends the walk of a recursive hint.
_DEPTH_MAX = 40
_CONTAINERS = frozenset((list, tuple, dict))
# From this depth on, a walk expects values that contain themselves.
_SHALLOW_LEVELS = 4
_EXACT_MAX = 2**53 - 1


class Contents(NamedTuple):
    """The types within a value's lists, tuples and dicts."""

    leaves: set[type]
    keys: set[type]
    # Some dict has keys of several types.
    has_mixed_keys: bool


class _NotPlain(Exception):
    pass


def plain_schema(schema: Mapping[str, Any], with_standard_types: bool = False) -> Schema | None:
    """Returns a copy of a core schema without references, or None unless the hint is plain."""
    entries = _ENTRIES | _STANDARD if with_standard_types else _ENTRIES
    definitions = {part["ref"]: part for part in schema.get("definitions", ())}
    try:
        inlined = _inlined(schema["schema"] if definitions else schema, definitions, entries, 0)
    except _NotPlain:
        return None
    # A default within a parameter's hint must not stand in for a missing argument.
    return None if inlined["type"] == "default" else inlined


def dump_schema(schema: Schema) -> Schema:
    """Returns a schema for the dumps of a plain schema's values. Each dump that passes in strict mode arrives equal.

    The dump of a model is a dict. The check builds no model, and is thus much cheaper than the receiver's work.
    """
    kind = schema["type"]
    if kind in ("model", "dataclass", "default", "model-field", "dataclass-field"):
        return dump_schema(schema["schema"])
    if kind in ("model-fields", "dataclass-args"):
        fields = schema["fields"] if kind == "model-fields" else {field["name"]: field for field in schema["fields"]}
        members = {name: {"type": "typed-dict-field", "schema": dump_schema(field)} for name, field in fields.items()}
        return {"type": "typed-dict", "fields": members}
    if kind == "float":
        # A float would round a larger integer.
        bounds = {"ge": max(schema.get("ge", -_EXACT_MAX), -_EXACT_MAX), "le": min(schema.get("le", _EXACT_MAX), _EXACT_MAX)}
        return schema | bounds | {"allow_inf_nan": False}
    if kind == "datetime":
        return {"type": "function-plain", "function": {"type": "no-info", "function": _check_datetime}}
    if kind == "int":
        # The parser limits the number of digits.
        return {"ge": -2**63, "le": 2**63 - 1} | schema
    return schema | {key: dump_schema(schema[key]) for key in _PARTS if key in schema}


def is_loose(schemas: Iterable[Mapping[str, Any]]) -> bool:
    """Judges a hint by all parts of its core schema."""
    kinds = set()
    for schema in schemas:
        # Two strings can become the same int.
        if "serialization" in schema or schema.get("keys_schema", {"type": "any"}) not in ({"type": "str"}, {"type": "any"}):
            return False
        kinds.add(schema["type"])
    return "any" in kinds and kinds.issubset(_LOOSE)


def contents(value: object) -> Contents | None:
    """Returns the types within a value, or None if the value is deep. Each step handles a whole level of the value in C."""
    leaves: set[type] = set()
    keys: set[type] = set()
    has_mixed_keys = False
    level: list[Any] = [value]
    for depth in range(_DEPTH_MAX):
        kinds = set(map(type, level))
        leaves |= kinds - _CONTAINERS
        if kinds.isdisjoint(_CONTAINERS):
            return Contents(leaves, keys, has_mixed_keys)
        if not kinds <= _CONTAINERS:
            level = [part for part in level if type(part) in _CONTAINERS]
        if depth >= _SHALLOW_LEVELS:
            level = list(dict(zip(map(id, level), level)).values())
        if dict in kinds:
            dicts = [part for part in level if type(part) is dict]
            key_kinds = set(map(type, itertools.chain.from_iterable(dicts)))
            keys |= key_kinds
            has_mixed_keys |= len(key_kinds) > 1 and any(len(set(map(type, part))) > 1 for part in dicts)
            level = [part.values() if type(part) is dict else part for part in level]
        level = list(itertools.chain.from_iterable(level))
    return None


def _check_datetime(value: object) -> object:
    """Raises ValueError if JSON may lose a part of a value, such as a subclass's nanoseconds, or the seconds of an offset."""
    if type(value) is not datetime.datetime or ((offset := value.utcoffset()) and (offset.seconds % 60 or offset.microseconds)):
        raise ValueError("the value is no ordinary datetime")
    return value


def _inlined(schema: Mapping[str, Any], definitions: dict[str, Schema], entries: dict[str, set[str]], depth: int) -> Schema:
    if schema["type"] == "definition-ref" and schema.keys() <= {"schema_ref", *_NOTES}:
        schema = definitions[schema["schema_ref"]]
    if depth > _DEPTH_MAX or not _is_plain(schema, entries):
        raise _NotPlain
    copy = {key: _inlined(part, definitions, entries, depth + 1) if key in _PARTS else part
            for key, part in schema.items() if key != "ref"}
    if schema["type"] == "model-fields":
        copy["fields"] = {name: _inlined(field, definitions, entries, depth) for name, field in schema["fields"].items()}
    elif schema["type"] == "dataclass-args":
        copy["fields"] = [_inlined(field, definitions, entries, depth) for field in schema["fields"]]
    return copy


def _is_plain(schema: Mapping[str, Any], entries: dict[str, set[str]]) -> bool:
    """Judges a core schema without its parts."""
    kind = schema["type"]
    if kind not in entries or any(schema[key] for key in schema.keys() - entries[kind] - _NOTES):
        return False
    if kind == "literal":
        return all(type(choice) is str for choice in schema["expected"])
    if kind == "enum":
        return all(type(member.value) in (str, int) for member in schema["members"])
    if kind == "dict":
        return schema.get("keys_schema", {}).get("type") in ("str", "int") and "values_schema" in schema
    if kind == "list":
        return "items_schema" in schema
    if kind == "dataclass-field":
        return bool(schema.get("init", True))
    config: Schema = schema.get("config", {})
    return config.keys() <= {"title", "extra_fields_behavior"} and config.get("extra_fields_behavior") != "allow"
