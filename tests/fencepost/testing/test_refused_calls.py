"""`call` refuses what its task would reject or receive changed, and names a fix that works."""

import threading
import traceback
from dataclasses import dataclass, field, replace
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

import fencepost

PRICE = Decimal(4711)
DAY = date(4711, 1, 1)
Color = Enum("Color", {"RED": "red"})
Size = StrEnum("Size", ["small"])


class Order(TypedDict):
    price: Decimal
    quantity: int


@dataclass
class Line:
    price: Decimal
    extra: Any = field(default=None, compare=False)


class Payment(msgspec.Struct, rename="camel"):
    net_price: Decimal


class Loose(pydantic.BaseModel):
    m: dict


class Pair(NamedTuple):
    left: int
    right: int


@attrs.define
class Private:
    _day: date | None = None


class Invoice(pydantic.BaseModel):
    total: Decimal
    _approver: str | None = None


def approved():
    invoice = Invoice(total=PRICE)
    invoice._approver = "4711"
    return invoice


def define(annotation):
    received = []

    @fencepost.task("work")
    def work(order: annotation):
        received.append(order)

    return work, received


def run(task, **options):
    job = fencepost.testing.Client().submit(task, namespace="shop", id="a", **options)
    assert job.wait().state == "Succeeded"


def refusal(annotation, value):
    with pytest.raises(TypeError) as raised:
        fencepost.call(define(annotation)[0], value)
    assert "4711" not in "".join(traceback.format_exception_only(raised.value))
    return str(raised.value)


@pytest.mark.parametrize(
    ("value", "loose", "exact", "advice"),
    [
        ({"price": PRICE, "quantity": 3}, dict, Order, "that part with `Decimal`"),
        ({"4711": PRICE}, dict[str, Any], dict[str, Decimal], "`order: dict[str, Decimal]`"),
        ({4711: 5}, dict, dict[int, int], "`order: dict[int, int]`"),
        ({7: [DAY]}, dict[int, list], dict[int, list[date]], "`order: dict[int, list[date]]`"),
        ({PRICE}, set, set[Decimal], "`order: set[Decimal]`"),
        ({4711}, Any, set[int], "`order: set[int]`"),
        (UUID(int=0x4711), str, UUID, "`order: UUID`"),
        (b"4711", Any, bytes, "`order: bytes`"),
        (Path("4711"), Any, Path, "`order: Path`"),
        ([timedelta(1), None], list, list[timedelta | None], "`order: list[timedelta | None]`"),
        (Color.RED, Any, Color, "`order: Color`"),
        (Pair(1, 2), Any, Pair, "`order: Pair`"),
        (Line(PRICE), dict, Line, "`order: Line`"),
        (Payment(PRICE), dict, Payment, "`order: Payment`"),
        (Invoice(total=PRICE), dict, Invoice, "`order: Invoice`"),
    ],
)
def test_the_advised_annotation_restores_the_value(value, loose, exact, advice):
    assert advice in refusal(loose, value)
    work, received = define(exact)
    run(fencepost.call(work, value))
    assert received == [value]


@pytest.mark.parametrize(
    ("annotation", "value", "named"),
    [
        (Line, Line(PRICE, {7: 5}), "field extra"),
        (Loose, Loose(m={"net": PRICE}), "m: dict[str, Decimal]"),
        (dict, {4711: 2}, "key"),
        (Private, Private(DAY), "field _day"),
        (Invoice, approved(), "private"),
        (Any, ZoneInfo("UTC"), "pass a str, and convert it"),
        ("Absent", PRICE, "TYPE_CHECKING"),
        (date, "4711-01-01", "str would become date"),
        (Invoice, {"total": PRICE}, "dict would become Invoice"),
        (Annotated[str, pydantic.AfterValidator(str.strip)], " 4711", "validator"),
        (list[str], [4711], r"Expected `str`, got `int`"),
        (int, None, "got `null`"),
        (Invoice, Line(PRICE), "argument 'order'"),
        (pydantic.PositiveInt, -4711, "greater than 0"),
        (threading.Event, 4711, "cannot be read from JSON"),
    ],
)
def test_a_value_that_would_change_or_be_rejected_is_refused(annotation, value, named):
    assert named in refusal(annotation, value)


@pytest.mark.parametrize("annotation", [Any, list])
@pytest.mark.parametrize("value", ["\ud800", float("inf"), float("nan")], ids=ascii)
def test_a_value_that_json_lacks_is_refused_with_its_argument(annotation, value):
    work, _ = define(annotation)
    with pytest.raises(ValueError, match="argument 'order' of task"):
        fencepost.call(work, [value])


def test_equal_values_of_other_classes_are_accepted():
    work, received = define(dict)
    run(fencepost.call(work, {Size.small: (Size.small, 1.5, None, True)}))
    assert received == [{"small": ["small", 1.5, None, True]}]
    repeated_hour = datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    work, received = define(datetime)
    run(fencepost.call(work, repeated_hour))
    assert received[0].timestamp() == repeated_hour.timestamp()


@pytest.mark.parametrize("default", [None, pydantic.Field(None)])
@pytest.mark.parametrize("annotation", [int, Literal[7], pydantic.PositiveInt])
def test_a_default_of_none_admits_none(annotation, default):
    received = []

    @fencepost.task("work")
    def work(order: int, user: annotation = default):
        received.append((order, user))

    run(fencepost.call(work, 1, None))
    run(fencepost.call(work, 1, 7))
    assert received == [(1, None), (1, 7)]
    with pytest.raises(TypeError, match="is invalid"):
        fencepost.call(work, 1, "x")


def test_a_field_without_a_default_is_required():
    @fencepost.task("work")
    def work(*, order: int = pydantic.Field(gt=0)):
        return order

    with pytest.raises(TypeError, match="missing a required argument: 'order'"):
        fencepost.call(work)


@pytest.mark.parametrize(
    ("value", "message"),
    [
        (list(range(100_000, 110_000)), "longer than 65536 bytes"),
        ([0.5] * 8_000, "longer than 65536 bytes"),  # only in MessagePack
        (2**64, "exceeds 64 bits"),
        (float("nan"), "nan"),
        (msgspec.json.decode("[" * 32 + "]" * 32), "nested deeper"),
    ],
    ids=["json", "msgpack", "integer", "nan", "depth"],
)
def test_what_no_voter_would_store_is_refused(value, message):
    work, _ = define(Any)
    with pytest.raises(ValueError, match=message):
        fencepost.call(work, value)
    with pytest.raises((ValueError, fencepost.Refused), match=message):
        run("work", args={"order": value})


def test_the_longest_argument_that_call_accepts_is_stored():
    work, received = define(str)
    empty = '{"kind":"task","task":"work","args":{"order":""},"timeout_ms":9007199254740991}'
    longest = "x" * (64 * 1024 - len(empty))
    run(fencepost.call(work, longest), run_timeout="24d")
    assert received == [longest]
    with pytest.raises(ValueError, match="longer than"):
        fencepost.call(work, longest + "x")


def test_a_call_sends_the_values_that_it_checked():
    work, received = define(list)
    items = [1]
    call = fencepost.call(work, items)
    items.append(PRICE)
    run(call)
    run(replace(call, args={"order": [2]}))
    assert received == [[1], [2]]


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        (date, "4711-01-01", DAY),
        (dict[int, Decimal], {"7": PRICE}, {7: PRICE}),
        (Invoice, {"total": PRICE}, Invoice(total=PRICE)),
        (Payment, {"netPrice": PRICE}, Payment(PRICE)),
        (pydantic.RootModel[dict[int, date]], {7: DAY}, pydantic.RootModel[dict[int, date]]({7: DAY})),
    ],
)
def test_args_of_a_named_task_are_input_for_its_types(annotation, value, expected):
    _, received = define(annotation)
    run("work", args={"order": value})
    assert received == [expected]


@pytest.mark.parametrize(
    ("annotation", "value"), [(dict, {"price": PRICE}), (dict, {7: 5}), (Line, {"price": "1", "extra": DAY})]
)
def test_args_that_would_arrive_as_text_are_refused_for_jobs_and_schedules(annotation, value):
    define(annotation)
    client, args = fencepost.testing.Client(), {"order": value}
    with pytest.raises(TypeError, match="would become str"):
        client.submit("work", args=args, namespace="shop", id="a")
    with pytest.raises(TypeError, match="would become str"):
        client.put_schedule("shop/work", task="work", args=args, every=60)
    fencepost.schedule("shop/work", "work", args=args, every=60)
    with pytest.raises(ValueError, match=r"test_refused_calls\.py:\d+: .* would become str"):
        client.load_schedules()
