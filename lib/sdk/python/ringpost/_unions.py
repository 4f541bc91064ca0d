# SPDX-License-Identifier: Apache-2.0
"""Finds the values that a union would rebuild as another of its members.

JSON does not name a value's class, so pydantic takes the member that fits best. With `Charge | Refund` and equal fields,
that is always the first. The clashes that a hint shows are found in its core schema. The others depend on the value, and
are found by comparing the value with what a receiver would rebuild.
"""
import collections
import datetime
import decimal
import enum
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from typing import Any, NamedTuple

Schema = Mapping[str, Any]

_CLASSES = ("model", "dataclass")
# The members of a union that have no class in their schemas, and that a value can lose or gain.
_BUILT_IN = {"decimal": decimal.Decimal, "date": datetime.date, "datetime": datetime.datetime, "dict": dict}
# Such a value may arrive as the number or the string that JSON has for it, but not as another class of its family.
_FAMILIES = (enum.Enum, datetime.date)
_SEQUENCES = (list, tuple, collections.deque)
# These entries of a core schema do not describe the validation, and may have values of the application.
_OPAQUE = ("default", "metadata", "serialization", "config", "expected", "members", "computed_fields")


class Clash(NamedTuple):
    """A value of the class `sent` would arrive as one of the class `received`."""

    sent: type
    received: type

    def __str__(self) -> str:
        if self.sent is decimal.Decimal:
            remedy = "put Decimal before float in the union, or use Decimal alone"
        elif issubclass(self.sent, enum.Enum):
            remedy = "give the enums different values"
        elif issubclass(self.sent, datetime.date):
            remedy = "use only one of date and datetime"
        elif issubclass(self.sent, tuple):
            remedy = "replace the tuples with models, and give each model a field with its own Literal"
        elif dict in (self.sent, self.received):
            remedy = "replace the dict with a model, and give each model a field with its own Literal"
        else:
            remedy = 'give each class a field with its own Literal, such as kind: Literal["a"] = "a"'
        return (f"a {self.sent.__name__} would arrive as a {self.received.__name__}, because JSON does not tell these members "
                f"of the union apart; {remedy}")


class Unions:
    """The unions in the core schema of one hint.

    Attributes:
        certain_clash: A clash that the hint alone shows, or None.
        can_clash: Some union has a class that JSON does not name. Otherwise no value needs a check.
    """

    def __init__(self, schema: Schema) -> None:
        self.certain_clash: Clash | None = None
        self.can_clash = False
        self._definitions = {part["ref"]: part for part in schema.get("definitions", ())}
        # For each field of each class, the classes that the unions in the field's own hint have.
        self._fields: dict[type, dict[str, set[type]]] = {}
        self._visited: set[int] = set()
        self._members = self._members_in(schema["schema"] if self._definitions else schema)

    def clash(self, sent: object, received: object) -> Clash | None:
        """Returns the first part of a value that has become another member of its union."""
        return self._compare(sent, received, self._members, _is_another_member)

    def captured_dict(self, given: object, converted: object) -> Clash | None:
        """Returns the first dict that the sender's own check has turned into a model, although its union allows a dict."""
        return self._compare(given, converted, self._members, _is_captured_dict)

    def _compare(self, sent: Any, received: Any, members: set[type],
                 is_clash: Callable[[object, type, set[type]], bool]) -> Clash | None:
        kind = type(received)
        if type(sent) is not kind and is_clash(sent, kind, members):
            return Clash(type(sent), kind)
        if kind in self._fields:
            parts: Iterable[tuple[object, object, set[type]]] = (
                (getattr(sent, name, None), getattr(received, name, None), inner) for name, inner in self._fields[kind].items())
        else:
            parts = ((one, other, members) for one, other in _pairs(sent, received))
        for part in parts:
            if clash := self._compare(*part, is_clash):
                return clash
        return None

    def _members_in(self, hint: Schema) -> set[type]:
        """Returns the classes in the unions of a hint, without those of its fields, which go to `_fields`."""
        members: set[type] = set()
        pending, seen = [(hint, False)], set()
        while pending:
            schema, is_in_union = pending.pop()
            schema = self._resolved(schema)
            if (id(schema), is_in_union) in seen:
                continue
            seen.add((id(schema), is_in_union))
            if is_in_union and (member := _class_of(schema)):
                members.add(member)
            if schema["type"] in _CLASSES:
                self._visit_class(schema)
                continue
            if schema["type"] == "union":
                self.certain_clash = self.certain_clash or self._clash_among(list(map(self._resolved, _parts(schema))))
            # A discriminator that is a field cannot go wrong, unlike a function.
            is_union = schema["type"] == "union" or callable(schema.get("discriminator"))
            pending += ((part, is_in_union or is_union) for part in _parts(schema))
        self.can_clash |= bool(members - {dict})
        return members

    def _visit_class(self, schema: Schema) -> None:
        if id(schema) in self._visited:
            return
        self._visited.add(id(schema))
        fields = self._fields.setdefault(schema["cls"], {})
        for name, field in _fields_of(schema).items():
            if not field.get("serialization_exclude"):
                fields.setdefault(name, set()).update(self._members_in(field["schema"]))

    def _resolved(self, schema: Schema) -> Schema:
        return self._definitions[schema["schema_ref"]] if schema["type"] == "definition-ref" else schema

    def _clash_among(self, choices: list[Schema]) -> Clash | None:
        kinds = [choice["type"] for choice in choices]
        for index, choice in enumerate(choices):
            # A Decimal travels as a string, which a str would take first.
            if choice["type"] == "decimal" and {"type": "float"} in choices[:index] and "str" not in kinds:
                return Clash(decimal.Decimal, float)
            for earlier in choices[:index]:
                if _are_twins(earlier, choice):
                    return Clash(choice["cls"], earlier["cls"])
        return None


def _class_of(schema: Schema) -> type | None:
    """Returns the class of a union's member, or None if the member needs no check."""
    kind = schema["type"]
    if kind in (*_CLASSES, "named-tuple", "enum"):
        found = schema["cls"]
    else:
        # Older versions of pydantic describe a named tuple as a call of its class.
        found = schema["function"] if kind == "call" else _BUILT_IN.get(kind)
    return found if isinstance(found, type) else None


def _parts(schema: Schema) -> Iterator[Schema]:
    """Yields the schemas that a schema has directly."""
    pending: collections.deque[object] = collections.deque(part for key, part in schema.items() if key not in _OPAQUE)
    while pending:
        part = pending.popleft()
        if isinstance(part, dict) and isinstance(part.get("type"), str):
            yield part
        elif isinstance(part, (dict, list, tuple)):
            pending.extendleft(reversed(part.values() if isinstance(part, dict) else part))


def _fields_of(schema: Schema) -> dict[str, Schema]:
    """Returns the fields of a model or a dataclass by their names."""
    if schema.get("root_model"):
        return {"root": schema}
    inner = schema["schema"]
    while "fields" not in inner and "schema" in inner:
        inner = inner["schema"]  # A validator surrounds the fields.
    fields = inner.get("fields", {})
    return dict(fields) if isinstance(fields, dict) else {field["name"]: field for field in fields}


def _are_twins(one: Schema, other: Schema) -> bool:
    """Returns true for two classes that accept the same JSON."""
    shape = _shape_of(one)
    return shape is not None and shape == _shape_of(other) and one["cls"] is not other["cls"]


def _shape_of(schema: Schema) -> dict[str, Schema] | None:
    """Returns the hints of a class's fields, or None unless those alone decide what the class accepts."""
    if schema["type"] not in _CLASSES or schema["schema"]["type"] not in ("model-fields", "dataclass-args"):
        return None
    if schema.get("post_init") or schema.get("custom_init") or schema.get("config", {}).keys() - {"title"}:
        return None
    # Every field is sent, so the defaults make no difference.
    hints = {name: field["schema"] for name, field in _fields_of(schema).items()}
    return {name: hint["schema"] if hint["type"] == "default" else hint for name, hint in hints.items()}


def _is_another_member(sent: object, received: type, members: set[type]) -> bool:
    """Returns true if the change of a value's class is a clash, and not one of the documented conversions."""
    if isinstance(sent, decimal.Decimal):
        return received is float and decimal.Decimal in members
    for family in _FAMILIES:
        if isinstance(sent, family):
            return type(sent) in members and received in members and issubclass(received, family)
    if isinstance(sent, dict):
        return received in members and not isinstance(sent, received)
    if type(sent) in members:
        return True
    # A subclass that the union does not name arrives as the member from which it inherits.
    if isinstance(sent, received):
        return False
    return isinstance(sent, tuple(members))


def _is_captured_dict(given: object, converted: type, members: set[type]) -> bool:
    return type(given) is dict and dict in members and converted in members


def _pairs(sent: object, received: object) -> Iterable[tuple[object, object]]:
    """Returns the corresponding elements of two collections, and nothing for other values."""
    if isinstance(sent, dict) and isinstance(received, dict):
        return zip(sent.items(), received.items())
    if isinstance(sent, Set) and isinstance(received, Set):
        # A set has no order, so the elements that are missing are compared with those that are new.
        return zip(sent - received, received - sent)
    if isinstance(sent, _SEQUENCES) and isinstance(received, _SEQUENCES):
        return zip(sent, received)
    return ()
