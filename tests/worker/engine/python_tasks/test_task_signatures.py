"""Parameter types and decorators that real applications use."""

import asyncio
import functools
import sys
import threading
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import date
from importlib import import_module
from pathlib import Path
from typing import Annotated, NamedTuple, NewType

import annotated_types
import msgspec
import pydantic
import pytest

from fencepost.worker.engine.python_tasks.signature import BadArguments, signatures
from fencepost.worker.errors import Unfit
from fencepost.worker.protocol.task_form import Parameter
from tests.support.tasks import outcome_of, start, until


class Report(pydantic.BaseModel, strict=True):
    day: date


@dataclass
class Export:
    to: Path


@dataclass
class Exits:
    def __post_init__(self):
        sys.exit(0)


def taking(kind):
    def work(run, value: kind): ...

    return signatures({"work": work})["work"]


@pytest.mark.parametrize(
    ("kind", "given", "expected"),
    [
        (Path, "a/b", Path("a/b")),
        (Path | None, None, None),
        (Path | None, "a", Path("a")),
        (str | Path, "a", "a"),
        (list["Path"], ["a"], [Path("a")]),
        ("Export", {"to": "a"}, Export(Path("a"))),
        (Report, {"day": "2026-03-01"}, Report(day=date(2026, 3, 1))),
        (list[Report | int] | None, [1, {"day": "2026-03-01"}], [1, Report(day=date(2026, 3, 1))]),
        ("OnlyForTypeCheckers", {"a": 1}, {"a": 1}),
    ],
)
def test_arguments_are_converted(kind, given, expected):
    assert taking(kind).convert_arguments({"value": given}) == {"value": expected}


@pytest.mark.parametrize(("kind", "given"), [(Path, 1), (Report, {"day": "soon"}), (Exits, {})])
def test_an_invalid_argument_is_named(kind, given):
    with pytest.raises(BadArguments, match="argument `value`"):
        taking(kind).convert_arguments({"value": given})


@pydantic.dataclasses.dataclass
class Even:
    n: int

    @pydantic.field_validator("n")
    @classmethod
    def _check(cls, n):
        assert n % 2 == 0
        return n


@dataclass
class Line:
    quantity: "pydantic.PositiveInt"
    then: "Line | None" = None


@dataclass
class Limited:
    n: int = pydantic.Field(default=1, le=10)


class Pair(NamedTuple):
    n: pydantic.PositiveInt


@pytest.mark.parametrize(
    ("kind", "valid", "expected", "invalid"),
    [
        (pydantic.PositiveInt, 5, 5, -5),
        (pydantic.conint(gt=0), 5, 5, -5),
        (Annotated[int, pydantic.Field(ge=1, le=10)], 10, 10, 999),
        (Annotated[int, annotated_types.Lt(3)], 2, 2, 3),
        (Annotated[int, msgspec.Meta(lt=3)], 2, 2, 3),
        (Annotated[str, pydantic.StringConstraints(pattern="^[a-z]+$")], "x", "x", "../X"),
        (Annotated[str, pydantic.AfterValidator(int)], "7", 7, "seven"),
        (dict[str, list[pydantic.PositiveInt]] | None, {"a": [1]}, {"a": [1]}, {"a": [0]}),
        (NewType("Count", pydantic.PositiveInt), 1, 1, 0),
        (Even, {"n": 2}, Even(2), {"n": 3}),
        (Line, {"quantity": 1}, Line(1), {"quantity": 1, "then": {"quantity": 0}}),
        (Limited, {}, Limited(1), {"n": 11}),
        (Pair, [1], Pair(1), [0]),
    ],
)
def test_constraints_are_enforced_outside_models(kind, valid, expected, invalid):
    assert taking(kind).convert_arguments({"value": valid}) == {"value": expected}
    with pytest.raises(BadArguments, match="argument `value`"):
        taking(kind).convert_arguments({"value": invalid})


def test_the_attributes_of_an_injected_object_are_not_examined():
    class Session:
        limit: Annotated[pydantic.PositiveInt, msgspec.Meta(le=9)]

    def work(run, session: Session | None = None): ...

    assert signatures({"work": work})["work"].form.parameters == (Parameter("session", (), required=False),)


def test_a_field_supplies_the_default_and_constraints():
    def work(
        run,
        order: int = pydantic.Field(gt=0),
        days: int = pydantic.Field(default=30, le=90),
        tags: list[str] = pydantic.Field(default_factory=list),  # noqa: B008 - the form under test
    ): ...

    task = signatures({"work": work})["work"]
    assert [each.required for each in task.form.parameters] == [True, False, False]
    task.convert_arguments({"order": 1})["tags"].append("from an earlier run")
    assert task.convert_arguments({"order": 1}) == {"order": 1, "days": 30, "tags": []}
    for invalid in ({}, {"order": 0}, {"order": 1, "days": 91}):
        with pytest.raises(BadArguments):
            task.convert_arguments(invalid)


def test_constraints_that_pydantic_would_ignore_stop_the_worker():
    with pytest.raises(Unfit, match=r"ignores its msgspec\.Meta constraints"):
        taking(Annotated[list[Report], msgspec.Meta(max_length=1)])


async def test_validate_call_runs_its_validators_once(tmp_path):
    @pydantic.validate_call
    def work(_run, cents: Annotated[int, pydantic.AfterValidator(lambda euros: 100 * euros)]):
        return cents

    assert (await outcome_of(tmp_path, work, cents=2)).evidence == "returned 200"


def test_unused_annotations_and_injected_defaults_are_ignored(caplog):
    def work(run: "absent.Run", folder: Path = Path("x"), done: threading.Event | None = None) -> "Absent": ...  # noqa: F821

    assert signatures({"work": work})["work"].form.parameters == (
        Parameter("folder", ("string",), required=False),
        Parameter("done", (), required=False),
    )
    assert not caplog.records


def test_unquoted_typing_only_annotations():
    def work(run: absent.Run, day: date, other: Absent): ...  # noqa: F821

    given = {"day": "2026-03-01", "other": 1}
    assert signatures({"work": work})["work"].convert_arguments(given) == {"day": date(2026, 3, 1), "other": 1}


TENANT = ContextVar("tenant")


async def report(_run, day: "date"):
    await asyncio.sleep(0)
    return TENANT.get(), day.month


@functools.wraps(report)
def runs_a_loop(*args, **kwargs):
    TENANT.set("a")
    return asyncio.run(report(*args, **kwargs))


@functools.wraps(report)
def returns_the_coroutine(*args, **kwargs):
    TENANT.set("a")
    return report(*args, **kwargs)


@functools.wraps(report)
def creates_a_task(*args, **kwargs):
    TENANT.set("a")
    return asyncio.create_task(report(*args, **kwargs))


class Reporter:
    async def __call__(self, run, day: "date"):
        TENANT.set("a")
        return await report(run, day)


@pytest.mark.parametrize(
    "function", [runs_a_loop, returns_the_coroutine, creates_a_task, Reporter(), functools.partial(runs_a_loop)]
)
async def test_wrapped_async_functions_run(tmp_path, function):
    assert (await outcome_of(tmp_path, function, day="2026-03-01")).evidence == "returned ('a', 3)"


@pytest.mark.host
async def test_async_to_sync_runs_in_the_tasks_thread(tmp_path):
    async def work(_run, day: "date"):
        return day.month, threading.current_thread() is threading.main_thread()

    function = import_module("asgiref.sync").async_to_sync(work)
    assert (await outcome_of(tmp_path, function, day="2026-03-01")).evidence == "returned (3, False)"


async def test_a_wrapper_may_inject_a_parameter(tmp_path):
    def work(_run, session: threading.Event, day: date):
        return session.is_set(), day.month

    @functools.wraps(work)
    def wrapper(run, day):
        return work(run, threading.Event(), day)

    assert (await outcome_of(tmp_path, wrapper, day="2026-03-01")).evidence == "returned (False, 3)"


async def test_a_blocking_wrapper_that_finishes_after_cancellation_keeps_its_result(tmp_path):
    started = threading.Event()

    async def work(run):
        started.set()
        await until(lambda: run.cancelled)

    call, outcome = await start(tmp_path, functools.wraps(work)(lambda run: asyncio.run(work(run))))
    await until(started.is_set)
    call.stop()
    assert (await outcome).result == "succeeded"
