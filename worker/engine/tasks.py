"""The engine of Python functions: calls each once, in this very process, and watches it until nothing of it runs."""

import asyncio
import contextvars
import inspect
import logging
import os
import reprlib
import threading
import traceback
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

from fencepost.log import get_logger
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import NotNow, Proof, Refused, Trace
from fencepost.worker.engine.cgroup import is_empty
from fencepost.worker.engine.disk_room import DiskRoom
from fencepost.worker.engine.signature import BadArguments, Signature
from fencepost.worker.outcome import Outcome, Receipt, refusal
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import MAX_TAIL_BYTES, Claim, StreamName, TaskTarget
from fencepost.worker.task import Run

T = TypeVar("T")
_CALL: Final[ContextVar["Call | None"]] = ContextVar("fencepost_call", default=None)
_MOST_WORDS: Final = 400
_MOST_THREADS: Final = 1_000  # the worker itself looks up names in one: it must never wait for those of tasks
_NOT_CALLED: Final = "it was stopped, or its permit had expired, before it was called"

_log = get_logger("worker.tasks")
_program_log = logging.getLogger("fencepost.tasks")  # where the program's own alerts look


class TaskEngine:
    """Calls the functions of this program: implements `base.HostEngine`. Made within a running event loop.

    Where a program runs nothing but its tasks, it answers for the host as well.

    Attributes:
        calls: what was called and still runs, in whatever thread.
    """

    def __init__(self, tasks: Mapping[str, Signature], clock: Clock, data_dir: Path) -> None:
        """Take the program's tasks; the ledger lies in `data_dir`.

        The loop's default executor becomes one that knows whose threads it runs: `asyncio.to_thread` within a task
        goes on when the task is cancelled.
        """
        self._tasks = tasks
        self._clock = clock
        self._room = DiskRoom(data_dir)
        self.calls: set[Call] = set()
        asyncio.get_running_loop().set_default_executor(_Threads(_MOST_THREADS))

    async def submit(self, capability: LaunchCapability, claim: Claim) -> "Call":
        """Prepare a call, which `observe` makes: so none is made before its receipt is on disk (see `base.Engine`)."""
        token = capability.spend(claim.binding.run_id, claim.binding.attempt)
        target = claim.target
        assert isinstance(target, TaskTarget), "engines get targets of their kind"
        task = self._tasks.get(target.task)
        if task is None:
            raise NotNow(f"this program has no task {target.task}")
        try:
            arguments = task.arguments(target.args)
        except BadArguments as fault:
            raise Refused(f"task {target.task} does not take these arguments: {fault}") from fault
        now_ms = self._clock.wall_ms()
        run = Run(
            id=claim.binding.run_id,
            instant=datetime.fromisoformat(claim.scheduled_for),
            idempotency_key=claim.idempotency_key,
            fencing_token=token,
            attempt=claim.binding.attempt,
            deadline=None if target.timeout_ms is None else _instant(now_ms + target.timeout_ms),
        )
        function = partial(task.function, run, **arguments)
        limit_s = None if target.timeout_ms is None else target.timeout_ms / 1000
        return Call(
            function,
            run,
            self.calls,
            self._clock,
            is_async=task.is_async,
            limit_s=limit_s,
            void_from_s=capability.void_from_s,
        )

    def reattach(self, _trace: Trace) -> None:
        """Return None: a function ends with its process (see `base.Engine`)."""

    def ended_since(self, _trace: Trace) -> None:
        """Return None: what a function would have returned is not known (see `base.Engine`)."""

    def prove(self, trace: Trace) -> Proof:
        """Say that a function ended with its process, and no more: it may have begun something elsewhere."""
        if trace.execution_id is None:
            return Proof("it was never called, since its receipt was not kept", alive=False, quiet=True)
        process = trace.execution_id.removeprefix("process ")
        return Proof(
            f"process {process} has ended, and the function with it; what that had begun elsewhere, in other processes"
            " or over the network, may go on",
            alive=False,
        )

    def has_room(self) -> bool:
        """Return whether the disk has room for the ledger of more work (see `base.HostEngine`)."""
        return self._room.is_there()

    def read_output(
        self, _run_id: str, _attempt: int, _stream: StreamName, offset: int, _most: int, *, back: bool = False
    ) -> tuple[int, bytes]:
        """Return nothing: what a function logs goes where its program logs (see `base.HostEngine`)."""
        return 0 if back else offset, b""

    def forget(self, run_id: str, attempt: int) -> None:
        """Delete nothing: nothing is kept (see `base.HostEngine`)."""

    def is_empty(self, cgroup: str) -> bool:
        """Return whether nothing is left of an earlier life (see `base.HostEngine`)."""
        return is_empty(cgroup)


class Call:
    """One call of a function: implements `base.Work`."""

    def __init__(
        self,
        function: Callable[[], object],
        run: Run,
        calls: "set[Call]",
        clock: Clock,
        *,
        is_async: bool,
        limit_s: float | None,
        void_from_s: float,
    ) -> None:
        """Prepare it; while anything of it runs it stands in `calls`."""
        self.receipt = Receipt(f"process {os.getpid()}", clock.wall_ms())
        self._function = function
        self._run = run
        self._calls = calls
        self._clock = clock
        self._is_async = is_async
        self._limit_s = limit_s
        self._void_from_s = void_from_s
        self._loop = asyncio.get_running_loop()
        self._body: asyncio.Task[Outcome] | None = None
        self._result: Outcome | None = None
        self._cause: str | None = None  # what called for its end, if anything did
        self._running = 0  # the function itself, and threads that it uses
        self._over = asyncio.Event()

    def __str__(self) -> str:
        return f"{self._run.id}.{self._run.attempt}"

    def stop(self) -> None:
        """Tell the function to end, or never call it (see `base.Work`)."""
        self._end("stopped")

    def release(self) -> None:
        """Let go of nothing: nothing is kept."""

    async def observe(self) -> Outcome:
        """Call the function, once, and return what came of it when nothing of it runs (see `base.Work`)."""
        context = contextvars.copy_context()
        context.run(_CALL.set, self)
        if self._is_async:
            self._body = self._loop.create_task(self._awaited(), context=context)
            self._body.add_done_callback(self._awaited_is_over)
        else:
            try:
                threading.Thread(target=context.run, args=(self._blocking,), name=self._run.id, daemon=True).start()
            except RuntimeError as fault:
                return refusal(f"this host has no thread left for it: {fault}", self._clock.wall_ms(), by_work=False)
        self.begins()
        timer = None if self._limit_s is None else self._loop.call_later(self._limit_s, self._end, "timeout")
        await self._over.wait()
        if timer is not None:
            timer.cancel()
        assert self._result is not None, "what is over has a result"
        return self._result

    def begins(self) -> None:
        """Count something that runs for this call; from the loop's thread."""
        self._running += 1
        self._calls.add(self)

    def ends(self) -> None:
        """Count it as ended; from the loop's thread."""
        self._running -= 1
        if self._running == 0:
            self._calls.discard(self)
            self._over.set()

    def _end(self, cause: str) -> None:
        if self._cause is None and not self._over.is_set():
            self._cause = cause
            self._run.cancel()
            if self._body is not None:
                self._body.cancel()

    def _refusal(self) -> Outcome | None:
        """Return why the function is not called any more; looked at last of all, since the loop may have stood still."""
        if self._cause is None and self._clock.mono_s() <= self._void_from_s:
            return None
        return refusal(_NOT_CALLED, self._clock.wall_ms(), by_work=False)

    async def _awaited(self) -> Outcome:
        """Await an `async def`; whatever it raises is a result, and never ends the loop that others run on."""
        if (refused := self._refusal()) is not None:
            return refused
        try:
            returned = self._function()
            return self._returned(await returned if inspect.isawaitable(returned) else returned)
        except BaseException as fault:  # noqa: BLE001 - a cancelled task is over as well, once it says so
            return self._raised(fault)

    def _awaited_is_over(self, body: "asyncio.Task[Outcome]") -> None:
        """Keep the result; of a task that was cancelled before its first step nothing has run."""
        never_called = refusal(_NOT_CALLED, self._clock.wall_ms(), by_work=False)
        self._keep(never_called if body.cancelled() else body.result())

    def _blocking(self) -> None:
        """Call a blocking function, in its own thread, and tell the loop."""
        result = self._refusal()
        if result is None:
            try:
                returned = self._function()
                if inspect.iscoroutine(returned):
                    returned.close()
                    raise TypeError("it returned a coroutine, which nobody awaits: make it an `async def`")  # noqa: TRY301 - told like its own
                result = self._returned(returned)
            except BaseException as fault:  # noqa: BLE001 - `sys.exit` ends the task and not the worker
                result = self._raised(fault)
        self._tell(partial(self._keep, result))

    def _keep(self, result: Outcome) -> None:
        self._result = result
        self.ends()

    def _tell(self, what: Callable[[], None]) -> None:
        """Have the loop do something; once it is closed there is nobody to tell, and the next life says what is known."""
        try:
            self._loop.call_soon_threadsafe(what)
        except RuntimeError:
            _log.warning("task_ended_after_its_worker", run_id=self._run.id, attempt=self._run.attempt)

    def follow(self, future: "Future[Any]") -> None:
        """Count a thread that the function uses until it is done."""
        self.begins()
        future.add_done_callback(lambda _: self._tell(self.ends))

    def _returned(self, value: object) -> Outcome:
        words = "" if value is None else _line(f"returned {reprlib.repr(value)}")
        return Outcome(
            succeeded=True,
            reason=None,
            exit_code=None,
            ended_ms=self._clock.wall_ms(),
            evidence=words,
            before_stop=self._cause != "stopped",
        )

    def _raised(self, fault: BaseException) -> Outcome:
        trace = fault.__traceback__.tb_next if fault.__traceback__ is not None else None  # without our own frame
        text = "".join(traceback.format_exception(type(fault), fault, trace)).rstrip()
        told = "it was told to end, and " if self._cause is not None else ""
        if self._cause is None:
            raised = (type(fault), fault, trace)
            _program_log.error("run %s, attempt %s: its task raised", self._run.id, self._run.attempt, exc_info=raised)
        return Outcome(
            succeeded=False,
            reason="timeout" if self._cause == "timeout" else "raised",
            exit_code=None,
            ended_ms=self._clock.wall_ms(),
            tail=text.encode(errors="replace")[-MAX_TAIL_BYTES:].decode(errors="ignore"),
            evidence=_line(f"{told}raised {traceback.format_exception_only(fault)[-1]}"),
            before_stop=self._cause != "stopped",
        )


class _Threads(ThreadPoolExecutor):
    """The usual executor of a loop, whose threads are counted for the task that uses them."""

    def submit(self, function: Callable[..., T], /, *args: object, **options: object) -> "Future[T]":
        """Run a function in a thread."""
        future = super().submit(function, *args, **options)
        call = _CALL.get()
        if call is not None:
            call.follow(future)
        return future


def _instant(at_ms: int) -> datetime:
    return datetime.fromtimestamp(at_ms / 1000, UTC)


def _line(text: str) -> str:
    return " ".join(text.split())[:_MOST_WORDS]
