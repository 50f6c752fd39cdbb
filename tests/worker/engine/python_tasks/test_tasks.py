"""Outcomes of Python tasks. `test_contract.py` covers the behavior common to all engines."""

import asyncio
import sys
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from typing import Any, Literal

import pytest

from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.base import Refused, TemporarilyRefused
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import Call, TaskEngine
from fencepost.worker.errors import Unfit
from fencepost.worker.ledger.recovery import recover_rows
from fencepost.worker.ledger.row import LedgerRow, MarkLost, RowState
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import MAX_TAIL_BYTES, TaskTarget
from fencepost.worker.protocol.task_form import Parameter
from fencepost.worker.task import Run, registered, task
from tests.support.commands import HostClock
from tests.support.fake_owner import claim
from tests.support.ledger import BINDING


@asynccontextmanager
async def engine(folder: Path, function: Callable[..., object]) -> AsyncIterator[TaskEngine]:
    yield TaskEngine(signatures({"work": function}), HostClock(), folder)


async def submitted(engine: TaskEngine, timeout_ms: int | None = None, **args: object) -> Call:
    made = claim(("r1", 2), incarnation="i", ledger="l", target=TaskTarget("work", args, timeout_ms))
    return await engine.submit(LaunchCapability("r1", 2, 7, mint=MINT), made)


async def called(folder: Path, function: Callable[..., object], **args: Any) -> Outcome:
    async with engine(folder, function) as made, asyncio.timeout(20):
        return await (await submitted(made, **args)).observe()


async def test_a_function_receives_its_run_and_converted_arguments(tmp_path: Path) -> None:
    seen: list[tuple[Run, date, str]] = []

    async def work(run: Run, day: date, kind: str = "daily") -> int:
        seen.append((run, day, kind))
        return 42

    outcome = await called(tmp_path, work, day="2026-03-01", timeout_ms=60_000)
    assert (outcome.succeeded, outcome.evidence) == (True, "returned 42")
    ((run, day, kind),) = seen
    assert (day, kind) == (date(2026, 3, 1), "daily")
    assert (run.id, run.attempt, run.fencing_token, run.idempotency_key) == ("r1", 2, 7, "k" * 64)
    assert run.instant == datetime(2026, 1, 1, tzinfo=UTC)
    assert run.deadline is not None
    assert timedelta(0) < run.deadline - datetime.now(UTC) <= timedelta(minutes=1)
    assert not run.cancelled


@pytest.mark.parametrize("is_async", [True, False])
async def test_an_exception_is_recorded_as_a_summary_and_traceback_tail(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, *, is_async: bool
) -> None:
    def blocking(_: Run) -> None:
        raise ValueError("x" * 2_000 + "\nthe ledger is open")

    async def awaited(run: Run) -> None:
        blocking(run)

    outcome = await called(tmp_path, awaited if is_async else blocking)
    assert (outcome.succeeded, outcome.reason, outcome.exit_code) == (False, "raised", None)
    *_, message, note = outcome.tail.splitlines()
    assert message == "the ledger is open"
    assert note.startswith("[truncated; digest ")
    assert len(outcome.tail) <= MAX_TAIL_BYTES
    assert outcome.evidence.startswith("raised ValueError: xxx")
    assert "Traceback" in caplog.text, "the program's own log has all of it"
    assert "\n" not in outcome.evidence


async def test_an_unprintable_exception_is_still_a_result(tmp_path: Path) -> None:
    class Mute(Exception):
        def __str__(self) -> str:
            raise RuntimeError

    def work(_: Run) -> None:
        raise Mute

    outcome = await called(tmp_path, work)
    assert outcome.reason == "raised"
    assert "Mute" in outcome.evidence


@pytest.mark.parametrize("leaving", [SystemExit(3), KeyboardInterrupt, asyncio.CancelledError, GeneratorExit])
@pytest.mark.parametrize("is_async", [True, False])
async def test_exit_exceptions_in_a_task_do_not_stop_the_host_program(
    tmp_path: Path, leaving: type[BaseException], *, is_async: bool
) -> None:
    def blocking(_: Run) -> None:
        raise leaving

    async def awaited(run: Run) -> None:
        blocking(run)

    assert (await called(tmp_path, awaited if is_async else blocking)).reason == "raised"


async def test_a_thread_that_ignores_its_stop_is_watched_until_it_ends(tmp_path: Path) -> None:
    begun, may_end = threading.Event(), threading.Event()

    def work(_: Run) -> str:
        begun.set()
        may_end.wait(20)
        return "done all the same"

    async with engine(tmp_path, work) as made:
        call = await submitted(made)
        observer = asyncio.ensure_future(call.observe())
        await asyncio.to_thread(begun.wait, 20)
        call.stop()
        observer.cancel()  # as a worker that ends does
        await asyncio.wait([observer])
        assert made.calls == {call}, "its worker's end does not end it"
        may_end.set()
        async with asyncio.timeout(20):
            while made.calls:  # noqa: ASYNC110 - a thread tells
                await asyncio.sleep(0.005)


async def test_a_cancelled_function_is_not_finished_until_its_threads_are(tmp_path: Path) -> None:
    begun, may_end, is_alive = threading.Event(), threading.Event(), True

    def used() -> None:
        nonlocal is_alive
        begun.set()
        may_end.wait(20)
        is_alive = False

    async def work(_: Run) -> None:
        try:
            await asyncio.to_thread(used)
        finally:
            asyncio.get_running_loop().call_later(0.05, may_end.set)  # well after the function itself is over

    async with engine(tmp_path, work) as made:
        call = await submitted(made)
        observer = asyncio.ensure_future(call.observe())
        while not begun.is_set():  # noqa: ASYNC110 - a thread tells
            await asyncio.sleep(0.005)
        call.stop()
        async with asyncio.timeout(20):
            outcome = await observer
        assert not is_alive
        assert outcome.reason == "possibly_complete"


@pytest.mark.parametrize("steps", range(4))
async def test_a_function_stopped_just_before_its_call_is_never_called(tmp_path: Path, steps: int) -> None:
    called = 0

    async def work(_: Run) -> None:
        nonlocal called
        called += 1
        await asyncio.sleep(20)

    async with engine(tmp_path, work) as made:
        call = await submitted(made)
        observer = asyncio.ensure_future(call.observe())
        for _ in range(steps):
            await asyncio.sleep(0)
        call.stop()
        async with asyncio.timeout(10):
            outcome = await observer
        assert outcome.reason == ("raised" if called else "not_started")
        assert not made.calls


async def test_a_timeout_cancels_the_function_and_is_its_result(tmp_path: Path) -> None:
    def work(run: Run) -> None:
        while not run.cancelled:
            threading.Event().wait(0.001)
        raise InterruptedError

    outcome = await called(tmp_path, work, timeout_ms=20)
    assert (outcome.reason, outcome.before_stop) == ("timeout", True)
    assert "was asked to stop" in outcome.evidence


@pytest.mark.parametrize("job_sees_request", [False, True])
async def test_tracked_work_can_see_a_stop_request_after_the_function_returned(tmp_path, job_sees_request) -> None:
    submitted_job, stopped = threading.Event(), threading.Event()

    async def work(run: Run) -> None:
        asyncio.get_running_loop().run_in_executor(None, lambda: stopped.wait() and job_sees_request and run.cancelled)
        submitted_job.set()

    async with engine(tmp_path, work) as made:
        call = await submitted(made)
        observer = asyncio.ensure_future(call.observe())
        await asyncio.to_thread(submitted_job.wait)
        call.interrupt()
        stopped.set()
        assert (await observer).reason == ("interrupted" if job_sees_request else None)


async def test_a_task_that_a_shutdown_cancels_says_so(tmp_path):
    began = asyncio.Event()

    async def work(_: Run) -> None:
        began.set()
        await asyncio.Event().wait()

    async with engine(tmp_path, work) as made:
        call = await submitted(made)
        observer = asyncio.ensure_future(call.observe())
        await began.wait()
        call.interrupt()
        assert "stopped by a shutdown" in (await observer).evidence


async def test_a_coroutine_hidden_by_a_decorator_is_a_failure(tmp_path: Path) -> None:
    awaited = False

    async def hidden(_: Run) -> None:
        nonlocal awaited
        awaited = True

    outcome = await called(tmp_path, lambda run: hidden(run))  # noqa: PLW0108 - as a decorator without `wraps` does
    assert (awaited, outcome.reason) == (False, "raised"), "never a success of what nobody ran"


async def test_invalid_arguments_are_refused_and_an_unregistered_task_is_returned(tmp_path: Path) -> None:
    async def work(_: Run, kind: Literal["daily", "weekly"]) -> None:
        del kind

    async with engine(tmp_path, work) as made:
        with pytest.raises(Refused, match="kind"):
            await submitted(made, kind="monthly")
    async with engine(tmp_path, work) as made:
        made._tasks = {}
        with pytest.raises(TemporarilyRefused, match="task work is not registered"):
            await submitted(made, kind="daily")


@pytest.mark.parametrize(
    ("receipt", "words", "quiet"),
    [
        (None, "the task was never called", True),
        (
            Receipt("process 7", 1),
            "process 7 exited, which stopped the task; work that the task started",
            False,
        ),
    ],
)
async def test_the_next_incarnation_reports_only_what_is_proved(
    tmp_path: Path, receipt: Receipt | None, words: str, *, quiet: bool
) -> None:
    state = RowState.CONSUMED if receipt is None else RowState.ACCEPTED
    row = LedgerRow(binding=BINDING, reservation="v", reserved_ms=1, kind="task", state=state, receipt=receipt)
    async with engine(tmp_path, lambda run: None) as made:  # noqa: ARG005 - the run is given
        resumed, ((_, noted),) = recover_rows([row], made, "i2")
    assert resumed == []
    assert isinstance(noted, MarkLost)
    assert words in noted.evidence
    assert (noted.alive, noted.quiet, noted.never_launched) == (False, quiet, receipt is None)


def test_a_signature_exposes_names_types_and_choices() -> None:
    def work(run: Run, month: str, days: int | None = None, *, kind: Literal["a", "b"] = "a", rest: Any = None) -> None:
        del run, month, days, kind, rest

    assert signatures({"work": work})["work"].form.parameters == (
        Parameter("month", ("string",)),
        Parameter("days", ("integer", "null"), required=False),
        Parameter("kind", ("string",), ("a", "b"), required=False),
        Parameter("rest", required=False),
    )


def test_an_unsupported_signature_is_rejected_at_startup() -> None:
    def stream(run: Run, to: threading.Event) -> None:
        del run, to

    def many(run: Run, *names: str) -> None:
        del run, names

    def named(*, run: Run) -> None:
        del run

    for function, words in (
        (stream, "Event"),
        (many, "names"),
        (named, "without a name"),
    ):
        with pytest.raises(Unfit, match=words):
            signatures({"work": function})


def test_task_names_are_unique() -> None:
    def one(run: Run) -> None:
        del run

    def other(run: Run) -> None:
        del run

    assert task("test.name")(one) is one
    task("test.name")(one)
    with pytest.raises(ValueError, match=r"two tasks are named test\.name"):
        task("test.name")(other)
    with pytest.raises(ValueError, match="invalid task name"):
        task("Test Name")
    with pytest.raises(TypeError, match="a task needs a name"):
        task(other)  # as a bare decorator
    assert registered()["test.name"] is one


def test_importing_task_loads_neither_voter_nor_worker() -> None:
    import subprocess  # noqa: PLC0415

    code = (
        "import sys, fencepost; fencepost.task;"
        "print([each for each in sys.modules if each.split('.')[0] in {'aiohttp', 'pysyncobj', 'msgspec', 'structlog'}"
        " or each.startswith(('fencepost.cluster', 'fencepost.runner', 'fencepost.worker.engine'))])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"
