"""Parameter types and decorators that real applications use."""

import asyncio
import functools
import sys
import threading
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import date
from pathlib import Path

import pydantic
import pytest

from fencepost.worker.engine.signature import BadArguments, signatures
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


def test_unused_annotations_and_injected_defaults_are_ignored(caplog):
    def work(run: "Absent", folder: Path = Path("x"), done: threading.Event | None = None) -> "Absent": ...  # noqa: F821

    assert signatures({"work": work})["work"].form.parameters == (Parameter("folder", ("string",), required=False),)
    assert not caplog.records


@pytest.mark.skipif(sys.version_info < (3, 14), reason="annotations are evaluated at definition")
def test_unquoted_typing_only_annotations():
    def work(run: Absent, day: date, other: Absent): ...  # noqa: F821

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
