# SPDX-License-Identifier: Apache-2.0
"""Recognizes the hints and values that need no walk in Python, so that pydantic can convert them alone.

A hint is plain if it consists of JSON's own types, and of models and dataclasses without validators, serializers or aliases.
Pydantic reads such a hint from JSON exactly as from the parsed values.
"""
import itertools
from collections.abc import Mapping
from typing import Any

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
_NOTES = {"type", "ref", "metadata", "fail_fast"}
_PARTS = ("schema", "items_schema", "keys_schema", "values_schema")
# The parser refuses JSON that is nested 200 levels deep. This lower limit also ends the walk of a recursive hint.
_DEPTH_MAX = 40
_CONTAINERS = frozenset((list, tuple, dict))
_LEVELS_MAX = 6


class _NotPlain(Exception):
    pass


def plain_schema(schema: Mapping[str, Any]) -> Schema | None:
    """Returns a copy of a core schema without references, or None unless the hint is plain."""
    definitions = {part["ref"]: part for part in schema.get("definitions", ())}
    try:
        inlined = _inlined(schema["schema"] if definitions else schema, definitions, 0)
    except _NotPlain:
        return None
    # A default within a parameter's hint must not stand in for a missing argument.
    return None if inlined["type"] == "default" else inlined


def dump_schema(schema: Schema) -> Schema:
    """Returns a schema for the dumps of a plain schema's values. A receiver can read each dump that passes in strict mode.

    The dump of a model is a dict. The check builds no model, and is thus much cheaper than the receiver's work.
    """
    kind = schema["type"]
    if kind in ("model", "dataclass", "default", "model-field", "dataclass-field"):
        return dump_schema(schema["schema"])
    if kind in ("model-fields", "dataclass-args"):
        fields = schema["fields"] if kind == "model-fields" else {field["name"]: field for field in schema["fields"]}
        members = {name: {"type": "typed-dict-field", "schema": dump_schema(field)} for name, field in fields.items()}
        return {"type": "typed-dict", "fields": members, "extra_behavior": "forbid"}
    if kind == "float":
        return schema | {"allow_inf_nan": False}
    if kind == "int":
        # The parser limits the number of digits.
        return {"ge": -2**63, "le": 2**63 - 1} | schema
    return schema | {key: dump_schema(schema[key]) for key in _PARTS if key in schema}


def leaf_types(value: object) -> set[type] | None:
    """Returns the types within a value's lists, tuples and dicts, with those of the keys, or None if the value is deep.

    Each step handles a whole level of the value in C.
    """
    found: set[type] = set()
    level: list[Any] = [value]
    for _ in range(_LEVELS_MAX):
        kinds = set(map(type, level))
        found |= kinds - _CONTAINERS
        if kinds.isdisjoint(_CONTAINERS):
            return found
        if not kinds <= _CONTAINERS:
            level = [part for part in level if type(part) in _CONTAINERS]
        if dict in kinds:
            level += [part.values() for part in level if type(part) is dict]
        level = list(itertools.chain.from_iterable(level))
    return None


def _inlined(schema: Mapping[str, Any], definitions: dict[str, Schema], depth: int) -> Schema:
    if schema["type"] == "definition-ref" and schema.keys() <= {"schema_ref", *_NOTES}:
        schema = definitions[schema["schema_ref"]]
    if depth > _DEPTH_MAX or not _is_plain(schema):
        raise _NotPlain
    copy = {key: _inlined(part, definitions, depth + 1) if key in _PARTS else part for key, part in schema.items() if key != "ref"}
    if schema["type"] == "model-fields":
        copy["fields"] = {name: _inlined(field, definitions, depth) for name, field in schema["fields"].items()}
    elif schema["type"] == "dataclass-args":
        copy["fields"] = [_inlined(field, definitions, depth) for field in schema["fields"]]
    return copy


def _is_plain(schema: Mapping[str, Any]) -> bool:
    """Judges a core schema without its parts."""
    kind = schema["type"]
    if kind not in _ENTRIES or any(schema[key] for key in schema.keys() - _ENTRIES[kind] - _NOTES):
        return False
    if kind == "literal":
        return all(type(choice) is str for choice in schema["expected"])
    if kind == "dict":
        return schema.get("keys_schema", {}).get("type") in ("str", "int") and "values_schema" in schema
    if kind == "list":
        return "items_schema" in schema
    if kind == "dataclass-field":
        return bool(schema.get("init", True))
    config: Schema = schema.get("config", {})
    return config.keys() <= {"title", "extra_fields_behavior"} and config.get("extra_fields_behavior") != "allow"
