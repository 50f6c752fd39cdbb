"""Values arrive at the task as they were submitted, and equal values are recognized in stored JSON."""

import enum
import json
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fencepost.client.application.operations import Operations
from fencepost.client.application.retries import Retrier
from fencepost.client.application.values import equals_json, to_json
from fencepost.models.jobs import JobBody
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.workers.task_fit import first_argument_error
from fencepost.worker.engine.signature import signatures
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.argument_fit import EXACT, Fit, fit_arguments
from fencepost.worker.protocol.frozen_target import target_bytes

BERLIN = ZoneInfo("Europe/Berlin")


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Level(enum.IntEnum):
    LOW = 1
    HIGH = 10


@dataclass(frozen=True)
class Money:
    value: Decimal
    currency: str = "EUR"


class Point(NamedTuple):
    x: int
    day: date


class Options(TypedDict):
    to: Path


OFFSETS = st.integers(-14 * 60, 14 * 60).map(lambda minutes: timezone(timedelta(minutes=minutes)))
DECIMALS = st.decimals(allow_nan=False, allow_infinity=False)
KEYS = [
    (str, st.text(max_size=5)),
    (int, st.integers(-(2**53) + 1, 2**53 - 1)),
    (Colour, st.sampled_from(Colour)),
    (Level, st.sampled_from(Level)),
    (Literal["a", "b"], st.sampled_from("ab")),
    (date, st.dates()),
    (datetime, st.datetimes(datetime(1900, 1, 1), datetime(2200, 1, 1), timezones=st.none() | OFFSETS)),  # noqa: DTZ001 - bounds
    (UUID, st.uuids()),
    (Decimal, DECIMALS),
    (Path, st.sampled_from(["a", "/srv/a b", "../é"]).map(Path)),
]
HASHABLE = [
    *KEYS,
    (bool, st.booleans()),
    (float, st.floats(allow_nan=False, allow_infinity=False)),
    (time, st.times()),
    (timedelta, st.timedeltas(timedelta(days=-9999), timedelta(days=9999))),
    (Money, st.builds(Money, DECIMALS)),
    (Point, st.builds(Point, st.integers(0, 9), st.dates())),
]


def wrapped(inner):
    """Given a strategy of (type, strategy of its values), return one of containers of those types."""

    def record(make, values):
        return make, values.map(lambda value: make(field=value))

    return st.one_of(
        inner.map(lambda t: (list[t[0]], st.lists(t[1], max_size=3))),
        inner.map(lambda t: (t[0] | None, st.none() | t[1])),
        st.builds(lambda a, b: (tuple[a[0], b[0]], st.tuples(a[1], b[1])), inner, inner),
        st.builds(
            lambda k, v: (dict[k[0], v[0]], st.dictionaries(k[1], v[1], max_size=3)), st.sampled_from(KEYS), inner
        ),
        inner.map(lambda t: record(make_dataclass(f"Data{id(t)}", [("field", t[0])]), t[1])),
        inner.map(lambda t: record(pydantic.create_model(f"Model{id(t)}", field=(t[0], ...)), t[1])),
    )


LEAVES = st.sampled_from(HASHABLE) | st.sampled_from(HASHABLE).map(lambda t: (set[t[0]], st.sets(t[1], max_size=3)))


def submitted(value):
    """Return the call that a worker receives for `submit(args={"value": value})`."""
    operations = Operations(Retrier(["http://voter.test"], 1, lambda: 0, min))
    request = next(operations.submit("work", namespace="shop", id="1", args={"value": value}))
    stored = target_bytes(job_spec(msgspec.json.decode(request.body, type=JobBody), 0).target)
    return msgspec.json.decode(stored, type=TaskTarget)


def assert_round_trip(kind, value):
    def work(run, value: kind): ...

    task, call = signatures({"work": work})["work"], submitted(value)
    assert first_argument_error(call, task.form) is None
    assert fit_arguments(call.args, task.form) == (Fit(doubtful=1) if kind is Any else EXACT)
    received = task.convert_arguments(call.args)["value"]
    assert (type(received), received) == (type(value), value)
    assert equals_json(value, call.args["value"])
    return received


@pytest.mark.slow
@settings(max_examples=100, derandomize=True, deadline=None)
@given(st.recursive(LEAVES, wrapped, max_leaves=4), st.data())
def test_every_documented_type_round_trips(typed, data):
    assert_round_trip(typed[0], data.draw(typed[1]))


class Aliased(pydantic.BaseModel):
    order_id: int = pydantic.Field(0, alias="orderId")
    url: pydantic.HttpUrl = pydantic.HttpUrl("https://shop.example/")
    raw: bytes = b""


class Renamed(pydantic.BaseModel, populate_by_name=True):
    order_id: int = pydantic.Field(0, validation_alias="order", serialization_alias="id")


class Due(pydantic.BaseModel):
    at: datetime


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Doubled(pydantic.BaseModel):
    n: Annotated[int, pydantic.AfterValidator(lambda n: 2 * n)]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (dict[int, int], {17: 2}),
        (Options, {"to": Path("a")}),
        (frozenset[Colour], frozenset(Colour)),
        (Any, {"a": [1, None, 0.5]}),
        (Aliased, Aliased(orderId=7, url="https://shop.example/a", raw=b"abc")),
        (Renamed, Renamed(order=7)),
    ],
)
def test_examples_round_trip(kind, value):
    assert_round_trip(kind, value)


def test_a_decimal_keeps_its_scale_and_a_time_its_offset():
    assert str(assert_round_trip(Decimal, Decimal("10.50"))) == "10.50"
    repeated_hour = Due(at=datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=BERLIN))
    assert submitted(repeated_hour).args == {"value": {"at": "2026-10-25T02:30:00+01:00"}}


@pytest.mark.parametrize(
    ("value", "message"),
    [
        (Login(password="hunter2"), "Login would not arrive unchanged"),
        (Doubled(n=1), "Doubled would not arrive unchanged"),
        (object(), "type object is unsupported"),
        ({1: "a", "1": "b"}, "two keys"),
        ([float("nan")], "float"),
    ],
)
def test_a_value_that_would_change_is_rejected(value, message):
    with pytest.raises((TypeError, ValueError), match=message) as raised:
        to_json(value)
    assert "hunter2" not in str(raised.value)


def test_the_encoding_of_earlier_releases_is_kept():
    value = {"b": {10, 9}, "a": Money(Decimal("1.50")), "c": {10: b"\x00", 9: (Level.LOW, UUID(int=1))}}
    earlier = msgspec.to_builtins(value, str_keys=True, order="deterministic")
    assert to_json(value) == json.dumps(earlier, separators=(",", ":"))


@pytest.mark.parametrize(
    ("value", "stored", "equal"),
    [
        (Decimal("10.50"), "10.5", True),
        (Decimal("10.51"), "10.5", False),
        (Decimal(1), "one", False),
        ("1.10", "1.1", False),
        (10.0, 10, True),
        (True, 1, False),
        (datetime(2026, 7, 1, 14, tzinfo=BERLIN), "2026-07-01T12:00:00Z", True),
        (datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=BERLIN), "2026-10-25T01:30:00Z", True),
        (datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN), "2026-10-25T01:30:00Z", False),
        (datetime(2026, 7, 1, 12, tzinfo=UTC), "2026-07-01T12:00:00", False),
        (Due(at=datetime(2026, 7, 1, 14, tzinfo=BERLIN)), {"at": "2026-07-01T12:00:00Z"}, True),
        ([Money(Decimal("1.0"))], [{"currency": "EUR", "value": "1"}], True),
        ([Money(Decimal(1))], [{"currency": "EUR", "value": "1", "fee": "1"}], False),
        (Money(Decimal(1)), {"value": "1"}, False),
        ({Decimal("9.0"), Decimal("10.0")}, ["9", "10"], True),
        ({Decimal("0.190"): 1}, {"0.19": 1}, True),
        ([1, 2], [1], False),
    ],
)
def test_equality_follows_the_submitted_type(value, stored, equal):
    assert equals_json(value, stored) is equal
