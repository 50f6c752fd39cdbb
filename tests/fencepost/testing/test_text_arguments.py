"""A value or key that reaches its task as text is logged once, with the annotation that restores it."""

from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from importlib import import_module
from pathlib import Path
from typing import Any, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest

import fencepost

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


@pytest.fixture(autouse=True)
def forget_warnings(monkeypatch):
    monkeypatch.setattr("fencepost.client.application.text_arguments._warned", set())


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
