"""A value or key that reaches its task as text is logged once, with the annotation that restores it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from importlib import import_module
from itertools import count
from pathlib import Path
from typing import Annotated, Any, NamedTuple, NotRequired, Optional, ReadOnly, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest

import fencepost
from fencepost.client.application.encoding.task_arguments import encode_arguments
from fencepost.client.application.encoding.text_arguments import warn_if_text

PRICE = Decimal(4711)
Color = Enum("Color", {"RED": "red"})
Size = StrEnum("Size", ["small"])


class Order(TypedDict):
    price: Decimal
    quantity: int


@dataclass
class Line:
    price: Decimal
    extra: Any = None


class Payment(msgspec.Struct, rename="camel"):
    net_price: Decimal


class Note(TypedDict):
    extra: NotRequired["dict[str, Any]"]


class Open(TypedDict, extra_items=Any, total=False):
    fixed: ReadOnly[Any]


class Branch(TypedDict, total=False):
    a: Tree
    b: list[Any]


KEEP = sentinel("KEEP")
type Table[T] = dict[str, T]
type Tree = Branch | None


class Pair(NamedTuple):
    price: Decimal
    extra: Any


@dataclass
class Parsed:
    price: Any

    def __post_init__(self):
        self.price = Decimal(self.price)


@pytest.fixture(autouse=True)
def forget_warnings(monkeypatch):
    monkeypatch.setattr("fencepost.client.application.encoding.text_arguments._warned", set())


@pytest.fixture
def deliver(caplog):
    """Return a function that runs a new task, and returns its argument and the warnings."""
    client, received = fencepost.testing.Client(), []

    def deliver(value, annotation):
        name = f"work-{len(received)}"

        @fencepost.task(name)
        def work(_run, order: annotation):
            received.append(order)

        caplog.clear()
        assert client.submit(fencepost.call(work, value), namespace="shop", id=name).wait().state == "Succeeded"
        return received[-1], caplog.messages

    return deliver


@pytest.mark.parametrize(
    ("value", "loose", "exact", "advice"),
    [
        ({"price": PRICE, "quantity": 3}, dict, Order, "declares it as `Decimal`"),
        ({"4711": PRICE}, dict[str, Any], dict[str, Decimal], "`order: dict[str, Decimal]`"),
        (frozendict(a=PRICE), dict, dict[str, Decimal], "`order: dict[str, Decimal]`"),
        ({"a": PRICE}, frozendict, frozendict[str, Decimal], "`order: dict[str, Decimal]`"),
        ({4711: 5}, dict, dict[int, int], "`order: dict[int, int]`"),
        ({7: [date(4711, 1, 1)]}, dict[int, list], dict[int, list[date]], "`order: dict[int, list[date]]`"),
        ({PRICE, Decimal(5)}, set, set[Decimal], "`order: set[Decimal]`"),
        (UUID(int=0x4711), str, UUID, "`order: UUID`"),
        (b"4711", Any, bytes, "`order: bytes`"),
        (Path("4711"), Any, Path, "`order: Path`"),
        ([timedelta(1)], list, list[timedelta], "`order: list[timedelta]`"),
        (Color.RED, Any, Color, "`order: Color`"),
        (Line(PRICE), dict, Line, "declares it as `Decimal`"),
        (Payment(PRICE), dict, Payment, "declares it as `Decimal`"),
    ],
)
def test_the_advised_annotation_restores_the_value(deliver, value, loose, exact, advice):
    received, (warning,) = deliver(value, loose)
    assert received != value
    assert advice in warning
    assert "4711" not in warning
    assert deliver(value, exact) == (value, [])


def test_a_loose_field_of_a_declared_record_is_reported(deliver):
    received, (warning,) = deliver(Line(PRICE, {7: 5}), Line)
    assert received == Line(PRICE, {"7": 5})
    assert "a key of type int" in warning


def test_no_annotation_is_advised_that_would_stop_the_worker(deliver):
    _, (warning,) = deliver(ZoneInfo("UTC"), Any)
    assert "arrives as text; pass a str, and parse it" in warning


def test_text_and_other_json_cause_no_warning(deliver):
    assert deliver({Size.small: (Size.small, "10", 1.5, None, True)}, dict)[1] == []


@pytest.mark.host
@pytest.mark.gate
def test_the_input_of_a_model_is_compared_with_its_fields(deliver):
    pydantic = import_module("pydantic")

    class Invoice(pydantic.BaseModel):
        total: Decimal
        extra: pydantic.RootModel[dict] = pydantic.Field(alias="Extra")

    assert deliver({"total": PRICE, "Extra": {}}, Invoice)[1] == []
    _, (warning,) = deliver({"total": PRICE, "Extra": {"due": date(2026, 1, 1)}}, Invoice)
    assert "a value of type date" in warning


def test_each_parameter_warns_once_and_still_receives_text(caplog):
    client, paid = fencepost.testing.Client(), []

    @fencepost.task("pay")
    def pay(order: dict, discounts=None):
        paid.append(discounts or order["price"] * 3)

    for job_id, price in {"a": 10, "b": Decimal(10), "c": Path("20")}.items():
        client.submit("pay", args={"order": {"price": price}}, namespace="shop", id=job_id).wait()
    client.put_schedule("shop/pay", task=fencepost.call(pay, {"price": PRICE}, {7: 5}), every=60)
    assert paid == [30, "101010", "202020"]
    assert [each.partition(";")[0] for each in caplog.messages] == [
        "task pay: a value of type Decimal in argument 'order' arrives as text",
        "task pay: a key of type int in argument 'discounts' arrives as text",
    ]


@pytest.mark.parametrize(
    ("value", "annotation"),
    [
        ({"a": PRICE}, dict | None),
        ({"a": PRICE}, Optional[dict[str, Decimal]]),  # noqa: UP045 - applications write both
        ({"a": PRICE}, Mapping[str, str | int]),
        ({"a": PRICE}, Annotated[dict, msgspec.Meta(min_length=1)]),
        ({"a": PRICE}, "dict[str, Any] | None"),
        ({"a": PRICE}, "Optional[dict]"),
        ({"a": PRICE}, "dict[str, Decimal]"),
        ([PRICE], Sequence[Any]),
        ([PRICE], list["Decimal"]),
        ([1, PRICE], tuple[Any, ...]),
        ([1, PRICE], "tuple[Any, ...]"),
        ([1, PRICE], tuple[Any, Decimal]),
        ([1, PRICE], tuple[int, str]),
        ({"extra": {"a": PRICE}}, Note),
        ({"price": PRICE, "quantity": 1}, "Order"),
        ({"price": PRICE, "extra": PRICE}, "Line"),
        ({"netPrice": PRICE}, Payment),
        ({"price": PRICE}, Parsed),
        ({"a": PRICE}, dict | KEEP),
        ({"a": PRICE}, Table[Any]),
        ({"a": PRICE}, Table[Decimal]),
        ({"a": {"b": [PRICE]}}, "Tree"),
        ({"fixed": PRICE}, Open),
        ({"other": PRICE}, Open),
        (Pair(PRICE, 1), Pair),
        (Pair(PRICE, PRICE), Pair),
    ],
    ids=str,
)
def test_the_warning_agrees_with_what_the_task_receives(deliver, value, annotation):
    received, messages = deliver(value, annotation)
    has_text = "4711" in repr(received).replace(repr(PRICE), "")
    assert any("arrives as text" in each for each in messages) == has_text


def test_a_submission_runs_no_code_of_a_dataclass(deliver):
    numbers, redeemed = count(1), []

    @dataclass
    class Invoice:
        amount: Decimal
        number: int = field(default_factory=lambda: next(numbers))

        def __post_init__(self):
            redeemed.append(self.number)

    assert [deliver({"amount": PRICE}, Invoice)[0].number for _ in range(3)] == [1, 2, 3]
    assert redeemed == [1, 2, 3]


@pytest.mark.host
@pytest.mark.gate
def test_a_submission_runs_no_validator_or_default_factory_of_a_model(deliver):
    pydantic, numbers, validated = import_module("pydantic"), count(1), []

    class Invoice(pydantic.BaseModel):
        amount: Any
        number: int = pydantic.Field(default_factory=lambda: next(numbers))

        @pydantic.field_validator("amount")
        @classmethod
        def parse(cls, amount):
            validated.append(amount)
            return Decimal(amount)

    for number in (1, 2, 3):
        invoice, warnings = deliver({"amount": PRICE}, Invoice)
        assert (invoice.number, len(validated), warnings) == (number, number, [])


def test_the_warning_evaluates_no_annotation_and_calls_no_schema_hook(monkeypatch, caplog):
    calls = []

    class Money:
        def __class_getitem__(cls, _):
            calls.append("subscript")

        @classmethod
        def __get_pydantic_core_schema__(cls, *_):
            calls.append("schema")

    monkeypatch.setitem(globals(), "Money", Money)
    monkeypatch.setitem(globals(), "calls", calls)

    @fencepost.task("pay")
    def pay(a: "Annotated[Any, calls.append('call')]", b: "Money[int]", c: Money, d: "Any"): ...

    encode_arguments("pay", dict.fromkeys("abcd", PRICE))
    assert calls == []
    (warning,) = caplog.messages
    assert "argument 'd'" in warning


def test_the_warning_calls_no_method_of_an_argument(caplog):
    calls = []

    class Watched:
        def __getattribute__(self, name):
            calls.append(name)
            return super().__getattribute__(name)

    class WatchedDict(Watched, dict): ...

    class WatchedLine(Watched, Line): ...

    @fencepost.task("pay")
    def pay(order: dict): ...

    warn_if_text("pay", "order", WatchedDict(line=WatchedLine(PRICE)))
    assert (calls, len(caplog.messages)) == ([], 1)
