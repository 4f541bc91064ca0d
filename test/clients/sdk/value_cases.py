# SPDX-License-Identifier: Apache-2.0
"""A value arrives equal, or its sender gets a TypeError. test_functions.py runs this file.

Hypothesis draws the hints, the classes and the values. A tame value is an ordinary one, which must also not be refused.
As a program, `value_cases.py SEED COUNT [tame]` counts the outcomes of a longer search.
"""
import collections
import dataclasses
import datetime as dt
import enum
import html
import ipaddress
import itertools
import pathlib
import sys
import uuid
import zoneinfo
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, Optional, Union

import pydantic
from hypothesis import HealthCheck, Phase, given, reject, seed, settings
from hypothesis import strategies as st
from pydantic import AfterValidator, BeforeValidator, Field, PlainSerializer
from ringpost._codec import Signature
from typing_extensions import TypedDict

NUMBERS = itertools.count()
Color = enum.Enum("Color", {"RED": "red", "BLUE": "blue"})
Level = enum.IntEnum("Level", {"LOW": 1, "HIGH": 2})
Rank = enum.IntEnum("Rank", {"FIRST": 1})
Point = NamedTuple("Point", [("x", int), ("y", int)])
Size = NamedTuple("Size", [("width", int), ("height", int)])
TEXT = st.text(max_size=4) | st.sampled_from([" Ann ", "a&b", "1", "red", "2020-01-01", "$bytes", "$unset", "NaN"])
INTS = st.integers(-3, 3) | st.integers()
ZONES = st.sampled_from([None, dt.timezone.utc, zoneinfo.ZoneInfo("Europe/Berlin")])
TIMES = st.datetimes(dt.datetime(1990, 1, 1), dt.datetime(2090, 1, 1), timezones=ZONES) | st.just(
    dt.datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin")))
JSON = st.recursive(st.none() | st.booleans() | INTS | st.floats() | TEXT,
                    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(TEXT, inner, max_size=2), max_leaves=4)
KEYS = [(str, TEXT), (int, INTS), (uuid.UUID, st.uuids()), (dt.date, st.dates()), (Color, st.sampled_from(Color))]
TAME = KEYS + [
    (float, st.floats()), (bool, st.booleans()), (bytes, st.binary(max_size=3)), (Decimal, st.decimals(-9, 9, places=2)),
    (dt.datetime, TIMES), (dt.time, st.times()), (dt.timedelta, st.timedeltas(dt.timedelta(-99), dt.timedelta(99))),
    (Level, st.sampled_from(Level)), (Point, st.builds(Point, INTS, INTS)), (Literal["a", 1], st.sampled_from(["a", 1])),
    (pathlib.Path, st.just(pathlib.Path("a/b"))), (pydantic.SecretStr, TEXT.map(pydantic.SecretStr)), (Any, JSON),
    (ipaddress.IPv4Address, st.ip_addresses(v=4)), (pydantic.HttpUrl, st.just(pydantic.HttpUrl("http://a.example")))]
WILD_KEYS = KEYS + [(bool, st.booleans()), (float, st.floats()), (bytes, st.binary(max_size=2)), (Rank, st.just(Rank.FIRST)),
                    (Optional[str], st.none() | TEXT), (Union[int, str], INTS | TEXT), (tuple[int, int], st.tuples(INTS, INTS))]
# Where the hint is Any, other values than JSON's arrive converted, which codec_cases.py tests.
ANYTHING = JSON | st.binary(max_size=2) | st.tuples(INTS)
WILD = TAME + WILD_KEYS + [
    (Union[Point, Size], st.builds(Size, INTS, INTS)), (Union[Level, Rank], st.just(Rank.FIRST)),
    (Any, ANYTHING), (dict, st.just({1: 1, "1": 2})), (float, INTS), (complex, st.just(1j)),
    (dt.date, TIMES), (dt.date, st.just(dt.datetime(2020, 1, 1))), (list, st.lists(ANYTHING, max_size=2)),
    (collections.deque[int], st.just(collections.deque([1], maxlen=3))), (dict[str, int], st.just(collections.Counter("a"))),
    (collections.defaultdict[str, list[int]], st.just(collections.defaultdict(list, a=[1]))), (str, st.just("\ud800"))]
# These run when a model is built.
TAME_FIELDS = [(Annotated[str, AfterValidator(str.strip)], TEXT), (Annotated[str, AfterValidator(str.lower)], TEXT),
               (Annotated[int, AfterValidator(lambda n: n * 100), PlainSerializer(lambda n: n // 100)], INTS)]
WILD_FIELDS = TAME_FIELDS + [
    (Annotated[str, AfterValidator(html.escape)], TEXT), (Annotated[int, BeforeValidator(lambda n: n * 100)], INTS),
    (Annotated[str, PlainSerializer(lambda text: "***")], TEXT), (pydantic.Json[Any], st.just('{"a": 1}')),
    (Annotated[float, PlainSerializer(lambda x: round(x, 1))], st.floats(-9, 9)), (pydantic.Base64Str, st.just("YQ==")),
    (pydantic.Base64Bytes, st.just(b"WVE9PQ=="))]


@st.composite
def hints(draw, is_tame, depth=2):
    """Returns a hint, and a strategy for values that a type checker accepts for it."""
    shape = draw(st.sampled_from(["leaf", "list", "tuple", "dict", "set", "optional", "typed"] + ["class"] * 4
                                 + ["union"] * (0 if is_tame else 2))) if depth else "leaf"
    if shape == "leaf":
        return draw(st.sampled_from(TAME if is_tame else WILD))
    if shape == "class":
        return draw(classes(is_tame, depth))
    key, keys = draw(st.sampled_from(KEYS if is_tame else WILD_KEYS))
    if shape == "set":
        return frozenset[key], st.frozensets(keys, max_size=2)
    hint, values = draw(hints(is_tame, depth - 1))
    if shape == "union":
        other, others = draw(hints(is_tame, depth - 1))
        # Any would convert the other member's values too.
        return (hint, values) if other is Any or hint is Any else (Union[hint, other], values | others)
    return {"list": (list[hint], st.lists(values, max_size=3)), "tuple": (tuple[hint, int], st.tuples(values, INTS)),
            "dict": (dict[key, hint], st.dictionaries(keys, values, max_size=2)), "optional": (Optional[hint], st.none() | values),
            "typed": (TypedDict("Typed", {"a": hint, "b": int}), st.fixed_dictionaries(
                {"b": INTS, "a": values}, optional={} if is_tame else {"more": INTS}))}[shape]


@st.composite
def classes(draw, is_tame, depth):
    name, is_model = f"C{next(NUMBERS)}", draw(st.integers(0, 3)) > 0
    traits = ["required", "default", "factory", "generated"] + ["alias"] * is_model + ["hidden"] * (not is_tame)
    fields, required, optional = {}, {}, {}
    for field in "abc"[:draw(st.integers(1, 3))]:
        converted = st.sampled_from(TAME_FIELDS if is_tame else WILD_FIELDS)
        hint, values = draw(converted if is_model and draw(st.integers(0, 3)) == 0 else hints(is_tame, depth - 1))
        trait, declare = draw(st.sampled_from(traits)), Field if is_model else dataclasses.field
        if trait in ("required", "alias"):
            key = field.upper() if trait == "alias" else field
            fields[field], required[key] = (hint, Field(alias=key) if trait == "alias" else declare()), values
        elif trait == "generated":
            fields[field], optional[field] = (uuid.UUID, declare(default_factory=uuid.uuid4)), st.uuids()
        elif trait == "factory":
            fields[field], optional[field] = (list[hint], declare(default_factory=list)), st.lists(values, max_size=1)
        elif trait == "hidden" and not is_model:
            fields[field] = (uuid.UUID, declare(default_factory=uuid.uuid4, init=False))
        else:
            options = {"exclude": True} if trait == "hidden" else {}
            fields[field], optional[field] = (Optional[hint], declare(default=None, **options)), values
    extra = draw(st.sampled_from(["", "", "computed", "forbid", "allow", "strict", "root"] + ([] if is_tame else [
        "subclass", "override", "private", "post_init", "assigned", "enum values"])))
    body, finish = {"__annotations__": {key: hint for key, (hint, _) in fields.items()}}, lambda value: None
    body |= {key: default for key, (_, default) in fields.items()}
    if is_model and extra == "computed":
        body["total"] = pydantic.computed_field(property(lambda self: 1), return_type=int)
    elif is_model and extra in ("forbid", "allow", "strict", "enum values"):
        body["model_config"] = {"strict": {"strict": True}, "enum values": {"use_enum_values": True}}.get(extra, {"extra": extra})
        optional |= {"more": JSON if is_tame else ANYTHING} if extra == "allow" else {}
    elif is_model and extra == "private":
        body["_token"], finish = pydantic.PrivateAttr(""), lambda value: setattr(value, "_token", "t")
    elif extra in ("post_init", "assigned"):
        body["__annotations__"]["path"], body["path"] = str, "p"
        if extra == "assigned":
            finish = lambda value: setattr(value, "path", b"bytes")  # noqa: E731
        else:
            body["model_post_init" if is_model else "__post_init__"] = lambda self, *_: setattr(self, "path", "a/" + self.path)

    def define(name, bases, body):
        return type(name, bases or (pydantic.BaseModel,), body) if is_model else dataclasses.dataclass(
            type(name, bases, body), kw_only=True)
    try:
        kind = built = define(name, (), body)
    except pydantic.PydanticUserError:
        reject()
    if extra in ("subclass", "override"):
        built = define("Sub" + name, (kind,), {"__annotations__": {"z": int}, "z": 5} if extra == "subclass" else {})
    if extra == "root":
        kind = pydantic.RootModel[kind]

    def build(members):
        try:
            finish(value := built(**members))
            return kind(value) if extra == "root" else value
        except (ValueError, TypeError):
            return build
    return kind, st.fixed_dictionaries(required, optional=optional).map(build).filter(lambda value: value is not build)


def changes(sent, got):
    """Yields the kinds of change. Those that begin with ~ leave the value equal, or are a tuple that has become a list."""
    name = type(sent).__name__
    if isinstance(sent, pydantic.BaseModel) or dataclasses.is_dataclass(sent):
        if type(sent) is not type(got):
            yield "a subclass becomes its base" if isinstance(sent, type(got)) else "a model becomes another class"
            return
        is_model = isinstance(sent, pydantic.BaseModel)
        if is_model and sent.model_fields_set != got.model_fields_set and not isinstance(sent, pydantic.RootModel):
            yield "the set fields differ"
        if is_model and sent.__pydantic_private__ != got.__pydantic_private__:
            yield "a private attribute is lost"
        for field, info in (type(sent).model_fields if is_model else sent.__dataclass_fields__).items():
            found = list(changes(getattr(sent, field), getattr(got, field)))
            is_hidden = getattr(info, "exclude", False) or getattr(info, "init", None) is False
            yield from ["an excluded or init=False field is lost"] if is_hidden and found else found
        yield from changes(sent.model_extra, got.model_extra) if is_model else ()
        return
    if type(sent) is not type(got):
        is_equal = (sent == got and not isinstance(got, (enum.Enum, Point, Size))) or (type(sent), type(got)) == (tuple, list)
        yield f"{'~' * is_equal}{name} becomes {type(got).__name__ if type(got).__name__[0] != 'C' else 'a model'}"
        if not (is_equal and isinstance(sent, (tuple, dict))):
            return
    if isinstance(sent, (dict, list, tuple, collections.deque, set, frozenset)) and len(sent) != len(got):
        yield f"a {name} loses members"
    elif isinstance(sent, dict):
        items = [(key, got[key]) for key in sent] if sent.keys() == got.keys() and "b" in sent else got.items()
        for (key, one), (other_key, other) in zip(sent.items(), items):
            yield from (f"{change} (a key)" for change in changes(key, other_key))
            yield from changes(one, other)
    elif isinstance(sent, (list, tuple, collections.deque)):
        yield from ["~a deque loses maxlen"] if getattr(sent, "maxlen", None) != getattr(got, "maxlen", None) else []
        for pair in zip(sent, got):
            yield from changes(*pair)
    elif isinstance(sent, (set, frozenset)):
        if sorted(map(repr, sent)) != sorted(map(repr, got)):
            yield f"{'~' * (sent == got)}a set's members change"
    elif isinstance(sent, dt.datetime):
        if sent.isoformat() != got.isoformat():
            yield "a datetime changes"
        elif isinstance(sent.tzinfo, zoneinfo.ZoneInfo) and sent.tzinfo != got.tzinfo:
            yield "~a time zone becomes an offset"
    elif sent != got and repr(sent) + repr(got) != "nannan":
        yield f"a {name} changes"


def outcomes(hint, value, signatures):
    """Returns what becomes of a value as an argument and as a result."""
    def function(value: hint, other: int = 0) -> hint:
        pass

    try:
        signatures += [] if signatures else [Signature(function, "f", False, False)]
        signature, = signatures
        call, result = signature.encode((value,), {}), signature.result.encode(value)
    except TypeError as error:
        return {"refused"}, str(error)
    except Exception as error:
        return {f"the sender raises {type(error).__name__}"}, str(error)
    try:
        copies = signature.decode(*call)["value"], signature.result.decode(result)
    except Exception as error:
        return {"the receiver fails"}, str(error)
    return {change for copy in copies for change in changes(value, copy)} or {"same"}, repr(copies[0])


def search(number, count, is_tame):
    """Returns the count of each outcome, and its shortest example."""
    counts, examples = collections.Counter(), {}

    @seed(number)
    @settings(max_examples=count, database=None, deadline=None, suppress_health_check=list(HealthCheck), phases=[Phase.generate])
    @given(st.data())
    def run(data):
        (hint, values), signatures = data.draw(hints(is_tame)), []
        for value in data.draw(st.lists(values, min_size=3, max_size=3)):
            found, text = outcomes(hint, value, signatures)
            counts["all"] += 1
            counts["CHANGED"] += any(outcome[0] != "~" for outcome in found - {"same", "refused"})
            for outcome in found:
                counts[outcome] += 1
                example = f"{hint} {value!r} -> {text}"
                examples[outcome] = min(examples.get(outcome, example), example, key=len)
    run()
    return counts, examples


def test_a_value_arrives_equal_or_is_refused():
    counts, examples = search(1, 400, is_tame=False)
    assert not counts["CHANGED"], examples
    assert counts["same"] > counts["refused"] > 0


def test_an_ordinary_value_arrives():
    counts, examples = search(1, 200, is_tame=True)
    assert not counts["CHANGED"] and not counts["refused"], examples


if __name__ == "__main__":
    counts, examples = search(int(sys.argv[1]), int(sys.argv[2]), "tame" in sys.argv)
    for outcome, count in counts.most_common():
        print(f"{count:5} {outcome:45} {ascii(examples.get(outcome, ''))[:230]}")
