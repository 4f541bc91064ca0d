# SPDX-License-Identifier: Apache-2.0
"""Tells what a type hint allows at each place within a value, from pydantic's core schema.

A *record* is a model, a dataclass or a TypedDict. A *function* is a validator that the application has written.
"""
import dataclasses
import functools
import operator
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

Schema = Mapping[str, Any]

_RECORDS = ("model", "dataclass", "typed-dict")
# The attribute with the extra fields of a model.
EXTRA = "__pydantic_extra__"
# The key in the metadata of a list's schema that stands for an Iterable.
ITERABLE = "ringpost.iterable"
_MUTABLE = (*_RECORDS, "any", "definition-ref")
_BUILT_IN = {"str": str, "bytes": bytes, "int": int, "dict": dict, "list": list, "tuple": tuple}
_ANY: Schema = {"type": "any"}
# With these entries, a schema leaves the same value to other schemas.
_WRAPPED = ("schema", "choices", "steps", "lax_schema", "python_schema")
# These entries do not describe the validation, and may have values of the application.
_OPAQUE = ("default", "metadata", "serialization", "config", "expected", "members", "computed_fields", "json_schema")


class Record:
    """One model, dataclass or TypedDict of a hint.

    Attributes:
        fields: The schema of each field, by its name.
        aliases: The other keys from which a field is read, for the fields that have some.
        keys: All keys for which the record has a place.
        extra: What the class itself says of other keys: "ignore", "allow", "forbid" or None.
        functions: The kinds of function that run for the record as a whole.
        constants: The defaults of a dataclass that no factory makes.
        kind: The class.
    """

    def __init__(self, schema: Schema) -> None:
        self.kind: type = schema.get("cls", dict)
        self.is_model = schema["type"] == "model"
        self.is_root = bool(schema.get("root_model"))
        self.has_serializer = "serialization" in schema
        self.extra: str | None = schema.get("config", {}).get("extra_fields_behavior")
        self.functions = _functions_of(schema)
        inner = schema if schema["type"] == "typed-dict" or self.is_root else schema["schema"]
        while not self.is_root and "fields" not in inner and "schema" in inner:
            self.functions |= _functions_of(inner)
            inner = inner["schema"]
        fields = {"root": {"schema": inner["schema"]}} if self.is_root else inner.get("fields", {})
        self.fields: dict[str, Schema] = fields if isinstance(fields, dict) else {field["name"]: field for field in fields}
        self.extras: Schema = inner.get("extras_schema", _ANY)
        self.aliases = {name: _first_keys(field["validation_alias"]) for name, field in self.fields.items()
                        if field.get("validation_alias")}
        self.keys = frozenset(self.fields).union(*self.aliases.values())
        declared = dataclasses.fields(schema["cls"]) if schema["type"] == "dataclass" else ()
        self.constants = {field.name: field.default for field in declared if field.default is not dataclasses.MISSING}

    @functools.cached_property
    def mutable_defaults(self) -> dict[str, object]:
        """The defaults that a caller can change in place, such as lists and models. A factory runs only once for this."""
        defaults = {}
        for name, field in self.fields.items():
            schema = field["schema"]
            if schema["type"] != "default" or schema.get("default_factory_takes_data"):
                continue
            if any(part["type"] in _MUTABLE or "items_schema" in part or "values_schema" in part for part in parts([schema], {})):
                defaults[name] = schema["default_factory"]() if "default_factory" in schema else schema["default"]
        return {name: default for name, default in defaults.items() if default is not None}


class Shape:
    """What a hint allows at one place. The members of a union share a place.

    Attributes:
        choices: The schemas that may validate the place, without the unions and functions around them.
        functions: The kinds of function that run at this place or around it, such as "function-before".
        own_functions: Those that run for this very place.
        is_any: The place takes any value, which therefore arrives as plain JSON.
        is_fields_only: The hint has the annotation FieldsOnly.
    """

    def __init__(self, schemas: Iterable[Schema], functions: frozenset[str], definitions: dict[str, Schema],
                 known: dict[object, "Shape"], is_fields_only: bool) -> None:
        """All shapes of one hint share `definitions` and `known`."""
        self._definitions = definitions
        self._known = known
        self._schemas = list(schemas)
        self._parts: dict[object, Shape] = {}
        self.choices: list[Schema] = []
        self._members: list[Schema] = []
        self.is_fields_only = is_fields_only
        self.own_functions: frozenset[str] = frozenset()
        pending, seen = list(self._schemas), set()
        while pending:
            schema = pending.pop(0)
            if id(schema) in seen:
                continue
            seen.add(id(schema))
            if schema["type"] == "definition-ref":
                pending.append(definitions[schema["schema_ref"]])
            elif schema["type"] in _RECORDS:
                self.choices.append(schema)
            else:
                self.own_functions |= _functions_of(schema)
                wrapped = list(_schemas_in([schema[key] for key in _WRAPPED if key in schema]))
                pending += wrapped
                if schema["type"] == "union" and "custom_error_type" not in schema:
                    self._members += wrapped
                if not wrapped:
                    self.choices.append(schema)
        self.functions = functions | self.own_functions
        self.types = {schema["type"] for schema in self.choices}
        self.is_any = "any" in self.types
        self.typed_dicts = [Record(schema) for schema in self.choices if schema["type"] == "typed-dict"]
        self.records = {schema["cls"]: Record(schema) for schema in self.choices if schema["type"] in ("model", "dataclass")}

    @staticmethod
    def of(schema: Schema, is_fields_only: bool) -> "Shape":
        """Returns the shape of a whole hint."""
        return Shape([schema], frozenset(), {part["ref"]: part for part in schema.get("definitions", ())}, {}, is_fields_only)

    @functools.cached_property
    def has_records(self) -> bool:
        """True if a record can be at this place or within it."""
        return any(part["type"] in _RECORDS for part in parts(self.choices, self._definitions))

    @functools.cached_property
    def is_iterable(self) -> bool:
        """True if the hint has an Iterable at this place."""
        return any(ITERABLE in schema.get("metadata", ()) for schema in self.choices)

    @functools.cached_property
    def classes(self) -> set[object]:
        """The classes that the hint names for this place."""
        # Older versions of pydantic describe a named tuple as a call of its class.
        named = {schema["function"] if schema["type"] == "call" else schema.get("cls") for schema in self.choices}
        # A class such as SecretStr has a str within its schema, so only the members of a union count.
        return named | {_BUILT_IN.get(member["type"]) for member in self._members}

    @functools.cached_property
    def nested_fields(self) -> dict[type, tuple[str, ...]]:
        """For each model and dataclass, the attributes that can have records."""
        return {kind: tuple(name for name in (*record.fields, EXTRA) if self.field(kind, name).has_records)
                for kind, record in self.records.items()}

    @functools.cached_property
    def flat_models(self) -> set[type]:
        """The models without further records, and without defaults that a caller can change. They are the usual arguments."""
        return {kind for kind, record in self.records.items()
                if record.is_model and not (record.is_root or self.nested_fields[kind] or record.mutable_defaults)}

    @functools.cached_property
    def keys(self) -> "Shape":
        """The shape of a mapping's keys."""
        return self._inner(schema["keys_schema"] for schema in self.choices if "keys_schema" in schema)

    @functools.cached_property
    def values(self) -> "Shape":
        """The shape of a mapping's values, apart from the fields of a TypedDict."""
        extras = [record.extras for record in self.typed_dicts if record.extra == "allow"]
        return self._inner(extras + [schema["values_schema"] for schema in self.choices if "values_schema" in schema])

    @functools.cached_property
    def items(self) -> "Shape":
        """The shape of a collection's elements."""
        return self._inner(item for schema in self.choices for item in _items_of(schema))

    @functools.cached_property
    def positions(self) -> list["Shape"]:
        """The shape of each element, if the place has a single kind of tuple, with a fixed length."""
        sequences = [schema for schema in self.choices if _items_of(schema)]
        if len(sequences) != 1 or "variadic_item_index" in sequences[0] or isinstance(sequences[0].get("items_schema"), dict):
            return []
        return [self._inner([item]) for item in _items_of(sequences[0])]

    def records_of(self, kind: type) -> list[Record]:
        """Returns the record of a model or a dataclass, or for `dict` the TypedDicts."""
        return self.typed_dicts if kind is dict else [self.records[kind]] if kind in self.records else []

    def field(self, kind: type, name: str) -> "Shape":
        """Returns the shape of a field of a model or a dataclass, or for `dict` that of the TypedDicts."""
        if (kind, name) not in self._parts:
            records = self.records_of(kind)
            schemas = [record.fields[name]["schema"] for record in records if name in record.fields]
            if kind is dict:
                schemas += self.values.choices
            elif name == EXTRA:
                schemas += [_mapping_of(record.extras) for record in records]
            self._parts[kind, name] = self._inner(schemas, *(record.functions for record in records))
        return self._parts[kind, name]

    def _inner(self, schemas: Iterable[Schema], *functions: frozenset[str]) -> "Shape":
        """Returns a shape within this one. A recursive hint has only a limited number of shapes."""
        listed = list({id(schema): schema for schema in (*schemas, *[_ANY] * self.is_any)}.values())
        around = self.functions.union(*functions)
        key = tuple(map(id, listed)), around
        # The ids in an app that was pickled mean nothing.
        if key not in self._known or not all(map(operator.is_, listed, self._known[key]._schemas)):
            self._known[key] = Shape(listed, around, self._definitions, self._known, self.is_fields_only)
        return self._known[key]


def parts(schemas: Iterable[Schema], definitions: Mapping[str, Schema]) -> Iterator[Schema]:
    """Yields core schemas and all schemas within them, and follows the references to `definitions`."""
    pending, seen = list(schemas), set()
    while pending:
        schema = pending.pop()
        if id(schema) not in seen:
            seen.add(id(schema))
            yield schema
            pending += _schemas_in([part for key, part in schema.items() if key not in _OPAQUE])
            if schema.get("schema_ref") in definitions:
                pending.append(definitions[schema["schema_ref"]])


def has_function(schema: Schema) -> bool:
    """Returns true if code of the application takes part in a schema's own validation."""
    return bool(_functions_of(schema))


def is_from_application(function: object) -> bool:
    """Returns false for the functions with which pydantic handles the standard types."""
    if isinstance(function, functools.partial):
        function = function.func
    return not str(getattr(function, "__module__", "")).startswith("pydantic.")


def _functions_of(schema: Schema) -> frozenset[str]:
    kinds = {kind for key, kind in (("custom_init", "function-wrap"), ("post_init", "function-after")) if schema.get(key)}
    if schema["type"].startswith("function-") and is_from_application(schema["function"]["function"]):
        kinds.add(schema["type"])
    return frozenset(kinds)


def _schemas_in(entry: object) -> Iterator[Schema]:
    """Yields the outermost schemas in an entry of a schema."""
    if isinstance(entry, dict) and isinstance(entry.get("type"), str):
        yield entry
    elif isinstance(entry, (dict, list, tuple)):
        for part in entry.values() if isinstance(entry, dict) else entry:
            yield from _schemas_in(part)


def _items_of(schema: Schema) -> list[Schema]:
    if schema["type"] == "call":
        return [argument["schema"] for argument in schema["arguments_schema"].get("arguments_schema", ())]
    if schema["type"] == "named-tuple":
        return [field["schema"] for field in schema["fields"]]
    return list(_schemas_in(schema.get("items_schema")))


def _mapping_of(values: Schema) -> Schema:
    return {"type": "dict", "keys_schema": {"type": "str"}, "values_schema": values}


def _first_keys(alias: Any) -> list[str]:
    """Returns the keys at which an alias begins. An alias is a key, a path, or a list of paths."""
    if isinstance(alias, str):
        return [alias]
    return [path[0] for path in alias] if isinstance(alias[0], list) else [alias[0]]
