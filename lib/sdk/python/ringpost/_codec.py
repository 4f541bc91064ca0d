# SPDX-License-Identifier: Apache-2.0
"""Converts a function's arguments and results by their type hints. docs/reference/python-sdk.md has the format.

This is the only module that needs pydantic. Pydantic's own JSON follows the configuration of each model, and by default
turns NaN into null and refuses bytes that are not UTF-8. So pydantic converts only between the hinted types and plain
Python values, and this module writes the two kinds of value that JSON lacks as tagged objects. Most values need no tag, and
_plain.py finds the shortcuts for those.
"""
import base64
import collections
import collections.abc
import contextlib
import inspect
import json
import math
import re
import sys
import types
import typing
from collections.abc import Callable, Iterator, Mapping
from typing import Annotated, Any

import pydantic
import pydantic_core

from ._plain import dump_schema, leaf_types, plain_schema
from ._protocol import Mismatch, UnknownArgument
from ._unions import Unions

# A tag has one dollar sign. An application's object that looks like a tag gets a further one for the journey.
_TAG = re.compile(r"\$+(bytes|float)")
_SCALARS = frozenset((str, int, bool, type(None)))
_JSON_LEAVES = _SCALARS | {float}
_SEQUENCES = (list, tuple, set, frozenset, collections.deque, Iterator)
_SECRETS = (pydantic.Secret, pydantic.SecretStr, pydantic.SecretBytes)
# _tagged() changes the values of these types, or looks into them.
_WALKED = (dict, bytes, bytearray, *_SEQUENCES, *_SECRETS)
_STREAMS = (collections.abc.Iterator, collections.abc.Iterable, collections.abc.Generator, collections.abc.AsyncIterator,
            collections.abc.AsyncIterable, collections.abc.AsyncGenerator)
_LISTS = (list, collections.abc.Sequence, collections.abc.Iterable)
_FLOAT_DIGITS_MAX = sys.float_info.max_10_exp
# Matches until a longer run of digits, in strides of that length.
_SHORT_NUMBERS = re.compile(rb"(?:.{0,%d}\D)*" % _FLOAT_DIGITS_MAX, re.DOTALL)
_FAULTS_SHOWN = 3
# Pydantic describes either all faults or none, and takes a kilobyte for each.
_FAULTS_DESCRIBED_MAX = 1000
# The types of pydantic's core schemas that have the option fail_fast.
_COLLECTIONS = ("list", "tuple", "set", "frozenset", "dict")
# The name of the only argument in a call of a batch function.
ITEM = "item"


class Codec:
    """Converts the values of one parameter, or the results of one function."""

    def __init__(self, function: str, field: str, hint: Any) -> None:
        self._function = function
        self._field = field
        # A value that travels alone needs no JSON around it.
        self.is_bytes = _without_annotations(hint) is bytes
        try:
            adapter: pydantic.TypeAdapter[Any] = pydantic.TypeAdapter(hint)
            adapter.rebuild()
        except pydantic.PydanticUserError as error:
            if error.code == "typed-dict-version":
                raise TypeError(f"{function}(): {field}: before Python 3.12, import TypedDict from typing_extensions") from error
            raise TypeError(f"{function}(): {field} has the type {hint!r}, which cannot be sent as JSON; use a model, a "
                            "dataclass or plain types, such as the id of a database row") from error
        self._unions = Unions(adapter.core_schema)
        if self._unions.certain_clash:
            raise TypeError(f"{function}(): {field}: {self._unions.certain_clash}")
        self._validator = pydantic_core.SchemaValidator(_failing_fast(adapter.core_schema))
        self._serializer = adapter.serializer
        # Such a hint may have its own way to send an array.
        self._has_own_serializer = _has_own_serializer(adapter.core_schema)
        self.plain_schema = plain_schema(adapter.core_schema)
        self._dumps = pydantic_core.SchemaValidator(_failing_fast(dump_schema(self.plain_schema))) if self.plain_schema else None

    def from_plain(self, value: object) -> Any:
        """Returns a value of the hinted type."""
        try:
            # A strict model would refuse the form in which JSON carries a date or a tuple.
            return self._validator.validate_python(value, strict=False, by_alias=True, by_name=True)
        except pydantic.ValidationError as error:
            faults = self._describe(error)
        # Within the `except`, the exception would keep all faults as its context.
        raise Mismatch(f"{self._function}(): {faults}")

    def to_json(self, value: object) -> bytes:
        """Checks a value, and returns its JSON."""
        # Pydantic would read each of numpy's numbers as a float, which rounds a large integer.
        if "numpy" in sys.modules and not self._has_own_serializer and _may_have(value, _SEQUENCES):
            with contextlib.suppress(RecursionError):  # The serializer reports a value that contains itself.
                value = _without_numpy(value)
        if type(value) in (list, dict) and (text := self._json_of_dump(value, is_converted=False)):
            return text
        valid = self.from_plain(value)
        try:
            plain = self._serializer.to_python(valid, by_alias=False, round_trip=True, warnings=False)
            if type(plain) in _SCALARS and type(valid) in _SCALARS:
                return pydantic_core.to_json(plain)
            if text := self._json_of_dump(plain, is_converted=True):
                return text
            text = _tagged_json(plain)
        except (ValueError, TypeError, AttributeError, RecursionError) as error:
            raise Mismatch(f"{self._function}(): {self._field} cannot be sent as JSON: {error}") from None
        # Pydantic trusts the fields of an instance, and cannot read everything that it writes.
        if type(valid) not in _SCALARS:
            received = self.from_plain(_parse(text, self._field))
            unions = self._unions
            if unions.can_clash and (clash := unions.clash(valid, received) or unions.captured_dict(value, valid)):
                raise Mismatch(f"{self._function}(): {self._field}: {clash}")
        return text

    def encode(self, value: object) -> bytes:
        """Checks a value that travels alone, and returns its bytes."""
        return bytes(self.from_plain(value)) if self.is_bytes else self.to_json(value)

    def decode(self, data: bytes) -> Any:
        """Undoes encode()."""
        if self.plain_schema and _is_plain_json(data):
            try:
                return self._validator.validate_json(data, strict=False, by_alias=True, by_name=True)
            except pydantic.ValidationError:
                pass  # The long way describes the fault.
        return self.from_plain(data if self.is_bytes else _parse(data, f"{self._function}(): {self._field}"))

    def _json_of_dump(self, dump: object, is_converted: bool) -> bytes | None:
        """Returns the JSON of a dump that needs no tag and that a receiver is certain to accept, and otherwise None.

        A value without models is its own dump, apart from conversions such as that of an int to a float.
        """
        if self._dumps is None:
            return None
        try:
            converted = self._dumps.validate_python(dump, strict=True)
            text = pydantic_core.to_json(dump if is_converted else converted)
        except ValueError:
            return None
        return None if _may_have_tag(text) else text

    def _describe(self, error: pydantic.ValidationError) -> str:
        # A model has its own validator, which continues after a fault.
        if error.error_count() > _FAULTS_DESCRIBED_MAX:
            return f"{self._field}: {error.error_count()} values do not fit their types in {error.title}"
        faults = error.errors()[:_FAULTS_SHOWN]
        return "; ".join(f"{'.'.join(map(str, (self._field, *fault['loc'])))}: {fault['msg']}" for fault in faults)


class Signature:
    """Converts the calls of one function. The constructor raises NameError for a hint that is not defined yet."""

    def __init__(self, function: Callable[..., Any], name: str, is_generator: bool, is_batch: bool) -> None:
        self._name = name
        self._python = inspect.signature(function)
        hints = typing.get_type_hints(function, include_extras=True)
        result = hints.get("return", Any)
        for parameter in self._python.parameters.values():
            if parameter.kind not in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
                raise TypeError(f"{name}(): arguments travel by name, so {parameter.name} cannot be a "
                                f"{parameter.kind.description} parameter; use ordinary parameters")
        if is_batch:
            if len(self._python.parameters) != 1:
                raise TypeError(f"{name}(): a batch function must have one parameter, which is the list of items")
            parameter, = self._python.parameters.values()
            hints = {ITEM: self._element(hints.get(parameter.name, Any), _LISTS, "the parameter must be a list")}
            result = _without_exceptions(self._element(result, _LISTS, "a batch function must return a list"))
            self._python = inspect.Signature([inspect.Parameter(ITEM, inspect.Parameter.POSITIONAL_OR_KEYWORD)])
        elif is_generator:
            result = self._element(result, _STREAMS, "a generator must return an Iterator or an AsyncIterator")
        parameters = self._python.parameters
        self._codecs = {field: Codec(name, field, hints.get(field, Any)) for field in parameters}
        self._required = {field: parameter for field, parameter in parameters.items() if parameter.default is parameter.empty}
        self._positional = [field for field, parameter in parameters.items() if parameter.kind != parameter.KEYWORD_ONLY]
        self._first = next(iter(parameters), "")
        self._plain_calls = self._validator_of_plain_calls()
        # A generator's result is one of its items, and a batch's result is that of one item.
        self.result = Codec(name, "result", result)

    def encode(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> tuple[bytes, bool]:
        """Returns the data of a call, and whether that data is the first argument as it is. Raises TypeError.

        The data has only the given arguments, so the defaults are those of the worker.
        """
        arguments = self._bind(args, kwargs)
        if len(arguments) == 1 and self._first in arguments and self._codecs[self._first].is_bytes:
            return self._codecs[self._first].encode(arguments[self._first]), True
        members = [b'"%b":%b' % (field.encode(), self._codecs[field].to_json(value)) for field, value in arguments.items()]
        return b"{%b}" % b",".join(members), False

    def decode(self, data: bytes, is_raw: bool) -> dict[str, Any]:
        """Returns the arguments of a call. Raises Mismatch."""
        if is_raw and not (self._first and self._codecs[self._first].is_bytes):
            raise Mismatch(f"{self._name}(): the first parameter is not bytes; send the arguments as application/json")
        if self._plain_calls and _is_plain_json(data):
            try:
                arguments: dict[str, Any] = self._plain_calls.validate_json(data, strict=False, by_alias=True, by_name=True)
                return arguments
            except pydantic.ValidationError:
                pass  # The long way describes the fault.
        members = {self._first: data} if is_raw else _parse(data or b"{}", f"{self._name}(): the data")
        if not isinstance(members, dict):
            raise Mismatch(f"{self._name}(): the data must be a JSON object with the arguments by name")
        for field in members:
            if field not in self._codecs:
                raise UnknownArgument(f"{self._name}() has no argument {field!r} on this worker")
        for field in self._required:
            if field not in members:
                raise Mismatch(f"{self._name}(): {field}: the argument is missing")
        return {field: self._codecs[field].from_plain(value) for field, value in members.items()}

    def _validator_of_plain_calls(self) -> pydantic_core.SchemaValidator | None:
        """Returns a validator for the object with all arguments, or None unless each hint is plain."""
        if not all(codec.plain_schema for codec in self._codecs.values()):
            return None
        fields = {field: {"type": "typed-dict-field", "schema": codec.plain_schema, "required": field in self._required}
                  for field, codec in self._codecs.items()}
        return pydantic_core.SchemaValidator(_failing_fast({"type": "typed-dict", "fields": fields, "extra_behavior": "forbid"}))

    def _bind(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> Mapping[str, object]:
        """Returns the given arguments by name. Python's own bind() is slow, and so serves only for its errors."""
        arguments = dict(zip(self._positional, args), **kwargs)
        is_each_used = len(arguments) == len(args) + len(kwargs)
        if is_each_used and self._required.keys() <= arguments.keys() <= self._codecs.keys():
            return arguments
        try:
            return self._python.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise TypeError(f"{self._name}(): {error}") from None

    def _element(self, hint: Any, containers: tuple[type, ...], rule: str) -> Any:
        """Returns T for a hint such as list[T]."""
        hint = _without_annotations(hint)
        if hint is not Any and (typing.get_origin(hint) or hint) not in containers:
            raise TypeError(f"{self._name}(): {rule}, but the type hint is {hint!r}")
        return next(iter(typing.get_args(hint)), Any)


def _without_annotations(hint: Any) -> Any:
    return typing.get_args(hint)[0] if typing.get_origin(hint) is Annotated else hint


def _without_exceptions(hint: Any) -> Any:
    """Returns T for a hint such as T | Fail. A hint without exceptions is returned as it is."""
    origin, members = typing.get_origin(hint), typing.get_args(hint)
    if origin in (typing.Union, types.UnionType):
        kept = tuple(_without_exceptions(member) for member in members if not _is_exception(member))
        return hint if kept == members else typing.Union[kept or (Any,)]
    if origin is Annotated:
        inner = _without_exceptions(members[0])
        arguments = (inner, *members[1:])
        return hint if inner is members[0] else Annotated[arguments]
    # The statement `type` makes such an alias, and so does typing_extensions.
    if type(hint).__name__ == "TypeAliasType":
        value = _without_exceptions(hint.__value__)
        return hint if value is hint.__value__ else value
    return Any if _is_exception(hint) else hint


def _is_exception(hint: Any) -> bool:
    kind = typing.get_origin(hint) or hint
    return isinstance(kind, type) and issubclass(kind, BaseException)


def _failing_fast(schema: Any) -> Any:
    """Returns a copy of a core schema whose collections stop at their first wrong element."""
    if type(schema) is list:
        return [_failing_fast(part) for part in schema]
    if type(schema) is not dict:
        return schema
    # A default is a value of the application, which may look like a schema.
    copy = {key: part if key == "default" else _failing_fast(part) for key, part in schema.items()}
    if copy.get("type") in _COLLECTIONS:
        copy["fail_fast"] = True
    return copy


def _has_own_serializer(schema: Any) -> bool:
    """Returns true if a function of the application serializes any part of a core schema."""
    if type(schema) is list:
        return any(map(_has_own_serializer, schema))
    if type(schema) is not dict:
        return False
    serialization = schema.get("serialization")
    function = serialization.get("function") if isinstance(serialization, dict) else None
    if function and not str(getattr(function, "__module__", "")).startswith("pydantic."):
        return True
    return any(map(_has_own_serializer, schema.values()))


def _numpy_types() -> tuple[Any, ...]:
    # The module is absent, or lacks its types while another thread imports it.
    numpy = sys.modules.get("numpy")
    return getattr(numpy, "generic", ()), getattr(numpy, "ndarray", ())


def _is_numpy(value: object) -> bool:
    return isinstance(value, _numpy_types())


def _may_have(value: object, classes: tuple[Any, ...]) -> bool:
    """Returns false if a value's lists, tuples and dicts have no instance of these classes or of numpy's."""
    if type(value) in _JSON_LEAVES:
        return False
    kinds = leaf_types(value)
    if kinds is None:
        return True
    return not kinds <= _JSON_LEAVES and any(issubclass(kind, (classes, _numpy_types())) for kind in kinds)


def _from_numpy(value: Any) -> Any:
    """Converts a scalar or an array. tolist() alone keeps a long double, and turns nanoseconds into an integer."""
    nearest = {"f": "float64", "c": "complex128"}.get(value.dtype.kind)
    if value.dtype.name.endswith("[ns]"):
        nearest = value.dtype.name.replace("[ns]", "[us]")
    return (value.astype(nearest, copy=False) if nearest else value).tolist()


def _without_numpy(value: Any) -> Any:
    """Returns a value with Python's numbers and lists in place of numpy's scalars and arrays."""
    kind = type(value)
    if kind in _JSON_LEAVES:
        return value
    if kind is dict:
        return {_without_numpy(key): _without_numpy(member) for key, member in value.items()}
    if kind in _SEQUENCES:
        return kind(map(_without_numpy, value))
    return _from_numpy(value) if _is_numpy(value) else value


def _tagged_json(plain: object) -> bytes:
    """Returns the JSON of a plain value, with its tags."""
    if not _may_have(plain, _WALKED):
        text = pydantic_core.to_json(plain)
        if not (_may_have_tag(text) or b"NaN" in text or b"Infinity" in text):
            return text
    return pydantic_core.to_json(_tagged(plain))


def _may_have_tag(text: bytes) -> bool:
    # The search for a single byte is much faster.
    return b"$" in text and b'"$' in text


def _is_plain_json(text: bytes) -> bool:
    """Returns true if pydantic may validate a text directly. It would take an integer beyond the floats for infinity."""
    if len(text) > _FLOAT_DIGITS_MAX:
        match = _SHORT_NUMBERS.match(text)
        if match is None or len(text) - match.end() > _FLOAT_DIGITS_MAX:
            return False
    return not _may_have_tag(text)


def _tagged(value: Any) -> Any:
    """Returns a plain value with tags in place of bytes and of floats that are not finite."""
    if type(value) in _SCALARS:
        return value
    if isinstance(value, float):
        return value if math.isfinite(value) else {"$float": json.dumps(value)}
    if isinstance(value, dict):
        key = _tag_of(value)
        if key:
            return {"$" + key: _tagged(value[key])}
        return {key if type(key) is str else _without_numpy(key): _tagged(member) for key, member in value.items()}
    if isinstance(value, (bytes, bytearray)):
        return {"$bytes": base64.b64encode(value).decode()}
    if isinstance(value, _SEQUENCES):
        return [_tagged(element) for element in value]
    if isinstance(value, _SECRETS):
        return _tagged(value.get_secret_value())  # The function would otherwise get asterisks.
    if _is_numpy(value):
        return _tagged(_from_numpy(value))
    return value


def _tag_of(members: dict[Any, Any]) -> str:
    """Returns the only key of an object that is a tag or looks like one, and otherwise an empty string."""
    key = next(iter(members)) if len(members) == 1 else ""
    return key if isinstance(key, str) and _TAG.fullmatch(key) else ""


def _untagged(members: dict[str, Any]) -> Any:
    key = _tag_of(members)
    if key == "$bytes":
        return base64.b64decode(members[key], validate=True)
    if key == "$float":
        return float(members[key])
    return {key[1:]: members[key]} if key else members


def _parse(data: bytes, what: str) -> Any:
    try:
        # Pydantic's parser is faster, but has no hook.
        return json.loads(data, object_hook=_untagged) if _may_have_tag(data) else pydantic_core.from_json(data)
    except (ValueError, TypeError, RecursionError) as error:
        raise Mismatch(f"{what} is not valid JSON: {error}") from None
