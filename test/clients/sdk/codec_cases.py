# SPDX-License-Identifier: Apache-2.0
"""Tests how the Python SDK converts typed values. test_functions.py runs this file."""
import collections
import dataclasses
import enum
import sys
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, TypedDict

import pydantic
import pytest
import ringpost
import ringpost.testing


class Charge(pydantic.BaseModel, frozen=True):
    cents: int


class Refund(pydantic.BaseModel, frozen=True):
    cents: int | None = None


class Tip(Charge):
    waiter: str = ""


class Approved(pydantic.BaseModel):
    order: int


class Declined(pydantic.BaseModel):
    order: int = 0


@dataclasses.dataclass
class Pending:
    order: int


class Cat(pydantic.BaseModel):
    kind: Literal["cat"] = "cat"


class Dog(pydantic.BaseModel):
    kind: Literal["dog"] = "dog"


class Ledger(pydantic.BaseModel):
    """The names of the fields are also keys of a core schema."""

    default: Charge | Refund | None = None
    type: list["Ledger"] = []
    metadata: Any = None
    hidden: Charge | Refund = pydantic.Field(Charge(cents=0), exclude=True)


@dataclasses.dataclass
class Line:
    entry: Charge | Refund


class Pair(NamedTuple):
    entry: Charge | Refund


class Won(NamedTuple):
    order: int


class Lost(NamedTuple):
    order: int


class Paid(enum.IntEnum):
    OK = 1


class Error(enum.IntEnum):
    DECLINED = 1
    EXPIRED = 2


REFUND = Refund(cents=5)
POSITIVE = Annotated[float, pydantic.Field(gt=0)]


def echo(hint):
    """Returns an app with a function that returns its argument, and that function."""
    def function(value: hint) -> hint:
        return value

    app = ringpost.App()
    return app, app.function(function)


@pytest.mark.parametrize("hint, names", [
    (Approved | Declined, "Declined .* Approved"), (list[Approved | None | Pending], "Pending .* Approved"),
    (tuple[Approved, Approved | Declined], "Declined .* Approved"), (dict[str, float | Decimal], "Decimal .* float"),
    (pydantic.create_model("Price", amount=(int | float | Decimal, 0)), "Decimal .* float")], ids=str)
def test_the_decorator_refuses_a_union_whose_hint_shows_a_clash(hint, names):
    with pytest.raises(TypeError, match=rf"function\(\): value: a {names}.*; (give|put)"):
        echo(hint)


@pytest.mark.parametrize("hint, value", [
    (Charge | Refund, REFUND), (Tip | Charge, Charge(cents=5)), (dict | Charge, Charge(cents=5)),
    (list[Charge] | list[Refund], [REFUND]), (dict[str, tuple[int, Charge | Refund]], {"a": (1, REFUND)}),
    (set[POSITIVE | Decimal], {0.5, Decimal("0.1")}), (collections.deque[Charge | Refund], [REFUND]),
    (Ledger, Ledger(type=[Ledger(default=REFUND)])), (Line, Line(REFUND)), (Pair, Pair(REFUND)),
    (pydantic.RootModel[Charge | Refund], pydantic.RootModel[Charge | Refund](REFUND)),
    (POSITIVE | Decimal, Decimal("0.1")), (list[float] | list[Decimal], [Decimal("0.1")]),
    (Won | Lost, Lost(51)), (Paid | Error, Error.DECLINED), (list[Paid | Error], [Error.DECLINED]),
    (date | datetime, datetime(2020, 1, 1)), (Charge | dict, {"cents": 5, "note": "n"})], ids=str)
def test_a_value_that_would_change_its_class_is_not_sent(hint, value):
    app, function = echo(hint)
    with ringpost.testing.in_process(app), pytest.raises(TypeError, match=r"value: a \w+ would arrive as a \w+,"):
        function.submit(value)


def test_a_result_that_would_change_its_class_fails():
    app = ringpost.App()

    @app.function
    def book() -> Charge | Refund:
        return REFUND

    with ringpost.testing.in_process(app), pytest.raises(ringpost.JobError, match="Refund would arrive as a Charge"):
        book.call()


@pytest.mark.parametrize("hint, value, expected", [
    (Cat | Dog, Dog(), Dog()), (Charge | Refund, Refund(), Refund()), (Charge | Tip, Tip(cents=5), Tip(cents=5)),
    (Charge | Refund, {"cents": 5}, Charge(cents=5)), (Charge | None, Tip(cents=5), Charge(cents=5)),
    (Charge | Cat, Tip(cents=5), Charge(cents=5)), (str | Path, Path("a"), "a"), (float | None, Decimal("0.5"), 0.5),
    (Decimal | float, Decimal("0.1"), Decimal("0.1")), (Decimal | float, 0.1, 0.1),
    (Won | Lost, Won(51), Won(51)), (Paid | Error, Error.EXPIRED, Error.EXPIRED), (int | Paid, Paid.OK, 1),
    (date | datetime, date(2020, 1, 1), date(2020, 1, 1)), (str | date, date(2020, 1, 1), "2020-01-01"),
    (Charge | dict, {"note": "n"}, {"note": "n"}), (dict | Won, collections.OrderedDict(a=1), {"a": 1}),
    (Ledger, Ledger(metadata=REFUND, hidden=REFUND), Ledger(metadata={"cents": 5}))], ids=str)
def test_the_documented_conversions_stay(hint, value, expected):
    app, function = echo(hint)
    with ringpost.testing.in_process(app):
        assert repr(function.call(value)) == repr(expected)


def test_the_typed_dict_of_an_old_python_names_its_remedy():
    if sys.version_info < (3, 12):
        with pytest.raises(TypeError, match="import TypedDict from typing_extensions"):
            echo(TypedDict("Order", {"id": int}))
    else:
        echo(TypedDict("Order", {"id": int}))
