"""Values arrive at the task as they were submitted, and equal values are recognized in stored JSON."""

import enum
import json
import traceback
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from unittest.mock import patch
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fencepost.client.application.encoding.task_arguments import encode_arguments
from fencepost.client.application.operations import Operations
from fencepost.client.application.retries import Retrier
from fencepost.models.jobs import JobBody
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.workers.task_fit import first_argument_error
from fencepost.worker import task as registry
from fencepost.worker.engine.python_tasks.encoding.annotated import _parts
from fencepost.worker.engine.python_tasks.encoding.values import equals_json, to_json
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.argument_fit import EXACT, Fit, fit_arguments
from fencepost.worker.protocol.frozen_target import target_bytes
from fencepost.worker.protocol.shared_defaults import unset_tree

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
    (bytes, st.text(max_size=5).map(str.encode)),
    (Annotated[bytes, pydantic.Field(max_length=100)], st.text(max_size=5).map(str.encode)),
    (Point, st.builds(Point, st.integers(0, 9), st.dates())),
]


def aliased_dataclass(kind):
    @pydantic.dataclasses.dataclass
    class WithAlias:
        field: kind = pydantic.Field(None, alias="theField")

    return WithAlias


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
        inner.map(lambda t: record(pydantic.create_model(f"Patch{id(t)}", field=(t[0], ...), unset=(int, 0)), t[1])),
        inner.map(
            lambda t: record(pydantic.dataclasses.dataclass(make_dataclass(f"P{id(t)}", [("field", t[0])])), t[1])
        ),
        inner.map(lambda t: (aliased := aliased_dataclass(t[0]), t[1].map(lambda value: aliased(theField=value)))),
    )


LEAVES = st.sampled_from(HASHABLE) | st.sampled_from(HASHABLE).map(lambda t: (set[t[0]], st.sets(t[1], max_size=3)))


def submitted(value, function=None):
    """Return the call that a worker receives for `submit(args={"value": value})` by a client that has this task."""
    operations = Operations(Retrier(["http://voter.test"], 1, lambda: 0, min))
    with patch.dict(registry._tasks, {"work": function} if function else {}, clear=True):
        request = next(operations.submit("work", namespace="shop", id="1", args={"value": value}))
    stored = target_bytes(job_spec(msgspec.json.decode(request.body, type=JobBody), 0).target)
    return msgspec.json.decode(stored, type=TaskTarget)


def task_taking(kind):
    def work(run, value: kind): ...

    return work


def set_fields(value):
    """Return the names of the fields that are set in each model of a value."""
    return [each.model_fields_set for each in _parts(value) if isinstance(each, pydantic.BaseModel)]


def assert_round_trip(kind, value, *, has_task=True):
    work = task_taking(kind)
    task, call = signatures({"work": work})["work"], submitted(value, work if has_task else None)
    assert first_argument_error(call, task.form) is None
    assert fit_arguments(call.args, task.form) == (Fit(doubtful=1) if kind is Any else EXACT)
    received = task.convert_arguments(call.args, unset_tree(call))["value"]
    assert (type(received), received) == (type(value), value)
    with patch.dict(registry._tasks, {"work": work} if has_task else {}, clear=True):
        assert equals_json(encode_arguments("work", {"value": value}), call.args)
    return received


@settings(max_examples=100, derandomize=True, deadline=None)
@given(st.recursive(LEAVES, wrapped, max_leaves=4), st.data())
def test_every_documented_type_round_trips(typed, data):
    value = data.draw(typed[1])
    assert all(each == {"field"} for each in set_fields(assert_round_trip(typed[0], value)))


CONVERTED = Annotated[int, pydantic.AfterValidator(lambda n: 100 * n)]
RISKY_LEAVES = st.sampled_from(
    [
        (bytes, st.binary(max_size=4)),
        (Annotated[bytes, pydantic.Field(max_length=100)], st.binary(max_size=4)),
        (
            Cents := pydantic.dataclasses.dataclass(make_dataclass("Cents", [("n", CONVERTED)])),
            st.builds(Cents, st.integers(0, 2)),
        ),
        (Plain := make_dataclass("Plain", [("n", CONVERTED)]), st.builds(Plain, st.integers(0, 2))),
    ]
)


@settings(max_examples=100, derandomize=True, deadline=None)
@given(st.recursive(RISKY_LEAVES, wrapped, max_leaves=3), st.data())
def test_an_argument_arrives_equal_or_is_refused(typed, data):
    value = data.draw(typed[1])
    try:
        submitted(value, task_taking(typed[0]))
    except TypeError:
        return
    assert_round_trip(typed[0], value)


class Aliased(pydantic.BaseModel):
    order_id: int = pydantic.Field(0, alias="orderId")
    url: pydantic.HttpUrl = pydantic.HttpUrl("https://shop.example/")
    raw: bytes = b""


class Renamed(pydantic.BaseModel, populate_by_name=True):
    order_id: int = pydantic.Field(0, validation_alias="order", serialization_alias="id")


class Due(pydantic.BaseModel):
    at: datetime


@dataclass
class Upload:
    content: bytes
    size: pydantic.PositiveInt


@dataclass
class Scaled:
    n: int

    def __post_init__(self):
        self.n *= 100


@pydantic.dataclasses.dataclass
class Request:
    dry_run: bool = pydantic.Field(default=False, alias="dryRun")


class Patch(pydantic.BaseModel):
    a: int | None = None
    b: int | None = None
    id: UUID = pydantic.Field(default_factory=uuid4)
    tags: list[str] = []
    notes: list[str] = pydantic.Field(default_factory=list)


class Cat(pydantic.BaseModel):
    kind: Literal["cat"] = "cat"
    lives: int = 9


class Dog(pydantic.BaseModel):
    kind: Literal["dog"] = "dog"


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
        (bytes, b"\xff"),
        (Upload, Upload(b"hello", 5)),
        (list[Request], [Request(dryRun=True)]),
        (Annotated[Cat | Dog, pydantic.Field(discriminator="kind")], Dog()),
    ],
)
@pytest.mark.parametrize("has_task", [True, False])
def test_examples_round_trip(kind, value, has_task):
    assert_round_trip(kind, value, has_task=has_task)


@pytest.mark.parametrize("has_task", [True, False])
def test_unset_fields_stay_unset_unless_they_are_changed_in_place(has_task):
    value = [Patch(a=2)]
    value[0].tags.append("x")
    (received,) = assert_round_trip(list[Patch], value, has_task=has_task)
    assert received.model_fields_set == {"a", "tags"}


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Annotated[bytes, pydantic.Field(max_length=5)], b"hello"),
        (pydantic.Base64Bytes, b"\xff"),
        (tuple[bytes, pydantic.PositiveInt], (b"hello", 1)),
        (dict[bytes, pydantic.PositiveInt], {b"key": 1}),
    ],
)
def test_bytes_are_encoded_as_their_parameter_reads_them(kind, value):
    assert_round_trip(kind, value)


@pytest.mark.parametrize(
    ("kind", "value", "message"),
    [
        (Annotated[bytes, pydantic.Field(max_length=100)], b"\xff", "reads bytes as UTF-8"),
        (Cents, Cents(5), "Cents would not arrive unchanged"),
        (Scaled, Scaled(5), "argument 'value' of task work would not arrive unchanged"),
        (Login, Login(password="hunter2"), "Login would not arrive unchanged"),
    ],
)
def test_an_argument_that_would_change_is_refused_at_submission(kind, value, message):
    with pytest.raises(TypeError, match=message) as raised:
        submitted(value, task_taking(kind))
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))


def test_plain_data_is_input_for_a_converting_validator():
    task = signatures({"work": task_taking(Cents)})["work"]
    assert task.convert_arguments(submitted({"n": 5}, task.function).args)["value"].n == 500


def test_a_job_of_an_earlier_release_is_read_and_recognized_as_before():
    stored = {"value": {"content": "aGVsbG8=", "size": 5}}
    assert signatures({"work": task_taking(Upload)})["work"].convert_arguments(stored)["value"].content == b"aGVsbG8="
    assert equals_json(encode_arguments("work", {"value": Upload(b"hello", 5)}), stored)
    assert equals_json(encode_arguments("work", {"value": Renamed()}), {"value": {"id": 0}})


def test_a_webhook_body_has_the_defaults_of_a_model():
    assert to_json(Cat()) == '{"kind":"cat","lives":9}'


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
