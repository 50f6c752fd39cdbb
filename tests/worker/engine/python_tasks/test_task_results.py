"""Neither formatting nor hooks change a task's outcome, and every outcome can be stored and reported."""

import asyncio
import functools
import math
import sys
import threading
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import copy_context
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from types import SimpleNamespace
from unittest.mock import patch
from uuid import UUID

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from fencepost import Run, around_task, task
from fencepost.worker import task as registry
from fencepost.worker.engine.python_tasks import task_log
from fencepost.worker.engine.python_tasks.task_hooks import call_async, call_blocking
from fencepost.worker.protocol import MAX_TAIL_BYTES
from fencepost.worker.task import StopRequest, stop_request
from tests.support.tasks import outcome_of

RUN = Run(id="r1", instant=datetime(2026, 1, 1, tzinfo=UTC), idempotency_key="k", fencing_token=1)


@pytest.fixture(scope="module", autouse=True)
def _uncaptured_tracebacks():
    """Keep logged surrogates out of pytest's reports, which pytest-xdist could not serialize."""
    with patch.object(task_log.task_logger(), "filters", new=[lambda _: False]):
        yield


@pytest.fixture
def logged():
    """The records of the tasks' logger, which still reach no handler."""
    records = []
    with patch.object(task_log.task_logger(), "filters", new=[records.append]):
        yield records


class Unruly(Exception):
    """Its `str` and `repr` return the given value, or raise it if it is an exception class."""

    def __str__(self):
        if isinstance(self.args[0], type):
            raise self.args[0]
        return self.args[0]

    __repr__ = __str__


CODE_POINTS = st.integers(0, 160) | st.integers(0xD800, 0xDFFF) | st.integers(0, sys.maxunicode)
TEXT = st.builds(lambda codes, n: "".join(map(chr, codes)) * n, st.lists(CODE_POINTS), st.sampled_from([1, 700]))
ERRORS = st.sampled_from([ValueError, KeyboardInterrupt, StopIteration, GeneratorExit, SyntaxError, OSError])
SPECS = st.tuples(st.booleans(), TEXT | ERRORS | st.just(SystemExit) | st.binary() | st.floats() | st.integers())
QUICK = settings(max_examples=100, derandomize=True, deadline=None)


def value_of(spec):
    return Unruly(spec[1]) if spec[0] else spec[1]


def assert_storable(result):
    assert msgspec.json.decode(msgspec.json.encode(result)) == list(result)
    assert len(result.tail.encode()) <= MAX_TAIL_BYTES
    assert len(result.evidence.splitlines()) == 1
    assert len(result.evidence) <= 1024
    assert not {"\0", "\x1b"} & set(result.evidence + result.tail)


@QUICK
@given(SPECS, st.lists(st.sampled_from([lambda v: [v], lambda v: {"k": v}, lambda v: (v, v)]), max_size=8))
@example((True, SystemExit), [])
def test_any_return_value_is_a_success(spec, containers):
    value = functools.reduce(lambda inner, wrap: wrap(inner), containers, value_of(spec))
    result = call_blocking(lambda: value, RUN, ())
    assert result.succeeded
    assert_storable(result)


@QUICK
@given(ERRORS, SPECS, TEXT, st.booleans())
@example(ValueError, (False, "caf\udce9.csv"), "", False)
def test_any_exception_is_a_failure(kind, spec, note, grouped):
    def work():
        fault = kind(value_of(spec))
        fault.add_note(note)
        raise BaseExceptionGroup(note, [fault]) if grouped else fault

    result = call_blocking(work, RUN, ())
    assert not result.succeeded
    assert ("ExceptionGroup" if grouped else kind.__name__) in result.evidence
    assert_storable(result)


@pytest.mark.parametrize(
    "value",
    [
        UUID(int=1),
        "pi_3MtwBwLkdIwHu7ix28a3tqPa_secret_YrKJUKribcBjcG8HVhfZluoGH",
        {key: {"paid": [[[[[[Decimal("10.50")]]]]]]} for key in "abcdef"},
        list(range(50)),
    ],
)
def test_a_short_return_value_is_stored_whole(value):
    assert call_blocking(lambda: value, RUN, ()).evidence == f"returned {value!r}"


def test_a_long_return_value_is_abbreviated():
    assert call_blocking(lambda: [0] * 10**6, RUN, ()).evidence == "returned [0, 0, 0, 0, 0, 0, ...]"
    assert len(call_blocking(lambda: "x" * 10**6, RUN, ()).evidence) < 50


async def test_an_integer_too_long_to_print_is_a_success(tmp_path):
    assert (await outcome_of(tmp_path, lambda _: math.factorial(2000))).succeeded


@pytest.mark.parametrize(("code", "succeeded"), [(0, True), (None, True), (1, False), (256, False), ("", False)])
async def test_only_exit_status_zero_is_a_success(tmp_path, code, succeeded):
    assert (await outcome_of(tmp_path, lambda _: sys.exit(code))).succeeded is succeeded


@pytest.mark.parametrize("fault", [SystemExit(0), KeyboardInterrupt()])
async def test_an_exit_in_a_child_asyncio_task_fails_only_the_attempt(tmp_path, fault):
    async def step():
        raise fault

    async def work(_):
        await asyncio.wait_for(asyncio.create_task(step()), 30)

    outcome = await outcome_of(tmp_path, work)
    assert outcome.reason == "raised"
    assert type(fault).__name__ in outcome.evidence


async def test_generators_are_rejected_even_behind_a_decorator(tmp_path):
    def plain(_):
        yield

    async def asynchronous(_):
        yield

    for generator in (plain, asynchronous):
        with pytest.raises(TypeError, match="remove `yield`"):
            task("test.generator")(generator)
        assert (await outcome_of(tmp_path, lambda run, inner=generator: inner(run))).reason == "raised"


@pytest.fixture(params=["def", "async def"])
def as_task(request, monkeypatch):
    """Turn a function into a task of either kind, with no hooks registered."""
    monkeypatch.setattr(registry, "_hooks", {})

    def convert(function):
        async def asynchronous(_):
            return function()

        return asynchronous if request.param == "async def" else lambda _: function()

    convert.is_async = request.param == "async def"
    return convert


async def test_hooks_nest_in_the_tasks_own_thread(tmp_path, as_task):
    events, threads = [], set()

    def record(event):
        events.append(event)
        threads.add(threading.get_ident())

    @around_task
    @contextmanager
    def outer(run):
        record(f"enter {run.task}")
        yield
        record("exit")

    @around_task
    @asynccontextmanager
    async def inner(_):
        record("async enter")
        yield
        record("async exit")

    around_task(outer)
    assert (await outcome_of(tmp_path, as_task(lambda: record("task")))).succeeded
    assert events == ["enter work", *(["async enter", "task", "async exit"] if as_task.is_async else ["task"]), "exit"]
    assert len(threads) == 1


async def test_a_hook_cannot_suppress_a_failure(tmp_path, as_task):
    around_task(lambda _: suppress(ZeroDivisionError))
    assert (await outcome_of(tmp_path, as_task(lambda: 1 / 0))).reason == "raised"


async def test_a_failed_commit_interrupts_a_task_that_succeeded(tmp_path, as_task, logged):
    seen = []

    @around_task
    @contextmanager
    def outer(_):
        try:
            yield
        except OSError as fault:
            seen.append(str(fault))
            raise

    @around_task
    @contextmanager
    def commit(_):
        yield
        raise OSError("closed")

    outcome = await outcome_of(tmp_path, as_task(lambda: 1))
    assert (outcome.is_interrupted, outcome.result, outcome.stop_cause) == (True, "succeeded", "hook")
    assert outcome.evidence == "returned 1; a hook failed after the task: OSError: closed"
    assert seen == ["closed"]
    assert [each.exc_info[0] for each in logged] == [OSError]


async def test_a_failed_rollback_keeps_the_tasks_own_failure(tmp_path, as_task):
    @around_task
    @contextmanager
    def roll_back(_):
        try:
            yield
        finally:
            raise OSError("closed")

    outcome = await outcome_of(tmp_path, as_task(lambda: 1 / 0))
    assert (outcome.reason, outcome.result) == ("raised", "failed")
    assert outcome.evidence.endswith("division by zero; a hook failed after the task: OSError: closed")


async def test_an_error_in_fenceposts_own_cleanup_is_only_logged(tmp_path, as_task, monkeypatch, logged):
    @contextmanager
    def isolation_scope():
        yield
        raise OSError("closed")

    monkeypatch.setitem(sys.modules, "sentry_sdk", SimpleNamespace(isolation_scope=isolation_scope))
    assert (await outcome_of(tmp_path, as_task(lambda: 1))).succeeded
    assert [each.exc_info[0] for each in logged] == [OSError]


async def test_a_hook_that_fails_on_entry_skips_the_task_and_unwinds(tmp_path, as_task):
    events = []

    @around_task
    @contextmanager
    def outer(_):
        try:
            yield
        except SystemExit:
            events.append("unwound")
            raise

    around_task(lambda _: sys.exit(0))
    assert (await outcome_of(tmp_path, as_task(lambda: events.append("task")))).reason == "not_started"
    assert events == ["unwound"]


def test_collecting_an_abandoned_task_does_not_hide_that_another_saw_its_stop_request():
    """The garbage collector closes a coroutine in whichever context happens to be running."""
    other, run = (replace(RUN, _cancelled=StopRequest()) for _ in range(2))
    abandoned = call_async(lambda: asyncio.sleep(0), other, ())
    copy_context().run(abandoned.send, None)

    def give_up():
        abandoned.close()
        run.cancel()
        return run.cancelled

    call_blocking(give_up, run, ())
    assert stop_request(run).was_seen
