"""The real clients, connected to an in-memory cluster. Where they would sleep, they advance its clock."""

import asyncio
import math
import os
import time
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Final, Self, cast

import msgspec

from fencepost.client import aio, api, sync
from fencepost.client.application import asynchronous, blocking
from fencepost.client.application.arguments import Duration, to_seconds, to_timestamp, to_whole_units
from fencepost.client.application.base import DEFAULT_TIMEOUT_S, BaseClient
from fencepost.client.application.change_warnings import log_notes
from fencepost.client.application.connection_pool import ConnectionPool
from fencepost.client.application.declared_schedules import declared_entries
from fencepost.client.application.errors import WaitTimeout
from fencepost.client.application.operations import Operations
from fencepost.client.application.retries import Retrier
from fencepost.client.application.session_pool import SessionPool
from fencepost.client.application.task_notes import called_tasks
from fencepost.client.application.unit_tests import current_test_cluster, running_task
from fencepost.client.messages import Request, Response, Steps
from fencepost.errors import InputError
from fencepost.models.calls import Change, Read
from fencepost.models.definitions import Applied
from fencepost.models.jobs import JobForm
from fencepost.models.runs import ShowForm
from fencepost.schedules.django_zone import zone_notes
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.schedules.task_settings import invalid_setting_notes
from fencepost.testing.inline_worker import Calls, InlineWorker, Webhook
from fencepost.testing.memory_voter import TOKEN
from fencepost.testing.prepared_call import PreparedCall, TaskLoop
from fencepost.testing.shared_lifespans import LIFESPANS
from fencepost.testing.task_clients import following_tests
from fencepost.testing.virtual_loop import may_wait_for_a_loop, outside_event_loop
from fencepost.worker.deferred_imports import load_lazy_imports
from fencepost.worker.engine.python_tasks.task_result import Result

MAX_WAIT_EVENTS: Final = 10_000
"""`wait` without a timeout gives up after this many, because a schedule never runs out of events."""
_URL: Final = "http://testing.invalid"
_MIN_START_MS: Final = 86_400_000
_EPOCH: Final = datetime.fromtimestamp(0, UTC)


@dataclass(frozen=True)
class _SkippingOperations(Operations):
    """Waits by skipping to the next event, and fails instead of waiting forever."""

    worker: InlineWorker

    @staticmethod
    def with_task_notes(call: Change[Applied], steps: Steps[Applied]) -> Steps[Applied]:
        """Also check the tasks' defaults. That takes a voter's code, which the real clients do not load."""
        applied = yield from Operations.with_task_notes(call, steps)
        log_notes(invalid_setting_notes(called_tasks(call.body)))
        return applied

    def poll[Status: (JobForm, ShowForm)](
        self,
        call: Read[Status],
        subject: str,
        timeout: Duration | None,
        *,
        existed: bool = False,
        through_unknown: bool = False,
    ) -> Steps[Status]:
        clock = self.worker.clock
        limit_ms = to_whole_units("timeout", timeout, per_second=1_000)
        until_ms, events = math.inf if limit_ms is None else clock.now_ms + limit_ms, 0
        while True:
            yield 0.0
            try:
                return (yield from super().poll(call, subject, 0, existed=existed, through_unknown=through_unknown))
            except WaitTimeout as error:
                existed, events = True, events + 1
                if clock.now_ms >= until_ms:
                    raise
                next_ms = min(until_ms, self.worker.voter.next_event_ms() or math.inf)
                if next_ms == math.inf:
                    raise WaitTimeout(f"{error}, and nothing else is due; check its task and arguments") from None
                if limit_ms is None and events > MAX_WAIT_EVENTS:
                    raise WaitTimeout(f"{error} after {MAX_WAIT_EVENTS} events; pass a timeout to go further") from None
            yield (next_ms - clock.now_ms) / 1000


class _InMemory[Pool](BaseClient[Pool]):
    """The construction, clock and transport of both test clients."""

    def __init__(self, *, now: datetime | None = None, share: Client | AsyncClient | None = None) -> None:
        """Start an empty cluster.

        Args:
            now: the initial virtual time; by default the current time, rounded up to a whole second.
            share: another test client, whose cluster and clock to use instead.
        """
        if share is not None and now is not None:
            raise TypeError("a client with share uses the other client's clock; remove now")
        super().__init__(_URL, TOKEN)
        self._worker: InlineWorker = InlineWorker(_start_ms(now)) if share is None else share._worker  # noqa: SLF001 - the same class
        retrier = Retrier([_URL], DEFAULT_TIMEOUT_S, self._worker.clock.mono_s, max)
        self._operations = _SkippingOperations(retrier, self._worker)

    @classmethod
    def from_config(cls, path: str | os.PathLike[str], *, timeout: Duration = DEFAULT_TIMEOUT_S) -> Self:  # noqa: ARG003 - as in the real client
        """Start an empty cluster, without reading the file."""
        return cls()

    @classmethod
    def from_env(cls, *, timeout: Duration = DEFAULT_TIMEOUT_S) -> Self:
        """Start an empty cluster, without reading the environment. In a task, use the cluster that runs it instead."""
        cluster = current_test_cluster()
        return cls() if cluster is None else cluster.client_from_env(cls, timeout)

    @property
    def now(self) -> datetime:
        """The virtual time, in UTC. Only `advance` and `wait` change it."""
        return _EPOCH + timedelta(milliseconds=self._worker.clock.now_ms)

    @property
    def webhooks(self) -> list[Webhook]:
        """The webhooks that have fallen due, oldest first. Each counts as answered with HTTP 200."""
        return self._worker.webhooks

    @cached_property
    def _twin(self) -> Client | AsyncClient:
        """A client of the other kind for the same cluster."""
        return AsyncClient(share=self) if isinstance(self, Client) else Client(share=cast("AsyncClient", self))

    def _load_steps(self, files: Sequence[str | os.PathLike[str]], *, force: bool) -> Steps[Applied]:
        """Return the steps that apply schedule files or, without any, the declared schedules; or raise ValueError."""
        load_lazy_imports()
        try:
            declared = [] if files else declared_entries()
            if not (files or declared):
                raise ValueError("no schedules are declared; import the modules that call fencepost.schedule first")
            body = load_schedule_files([*map(Path, files)], declared)
        except InputError as error:
            raise ValueError("\n".join(error.lines)) from None
        log_notes(zone_notes(body, [*map(Path, files)], declared))
        body = msgspec.structs.replace(body, sources=msgspec.UNSET)  # a test cannot prune, so it edits by name
        call = api.apply(body, force=force).with_query(source="file" if files else "code")
        return self._operations.with_task_notes(call, self._operations.retrier.change(call, None))

    def _send(self, request: Request) -> Response:
        self._worker.advertise_new_tasks()
        response = self._worker.voter.send(request)
        self._worker.forward_cancellations()
        return response

    def _time_after_ms(self, duration: Duration) -> int:
        return self._worker.clock.now_ms + round(to_seconds("duration", duration) * 1000)

    def __repr__(self) -> str:
        return f"fencepost.testing.{type(self).__name__}(now={self.now.isoformat()})"


@dataclass(frozen=True, slots=True)
class _RunningCluster:
    """A cluster during a task, and the client that advanced it. Clients that share a cluster give equal values."""

    worker: InlineWorker
    client: Client | AsyncClient = field(compare=False)

    def client_from_env[T](self, kind: type[T], timeout: Duration) -> T:
        from_env = partial(cast("Any", kind).from_env, timeout=timeout)
        is_in_memory = issubclass(kind, _InMemory)
        client = following_tests(kind, from_env, is_in_memory=is_in_memory)
        if is_in_memory:
            client.__init__(share=self.client)
        else:
            client.__init__(_URL, TOKEN, ca=None, timeout=timeout)
        return cast("T", client)

    def client_like(self, other: object) -> Client | AsyncClient:
        """Return a client of this cluster that is blocking if `other` is."""
        is_same_kind = isinstance(other, blocking.Client) == isinstance(self.client, blocking.Client)
        return self.client if is_same_kind else self.client._twin  # noqa: SLF001 - the same module


class Client(_InMemory[ConnectionPool], blocking.Client):
    """A `fencepost.Client` with its own in-memory cluster. Tasks run only during `advance` and `wait`."""

    def advance(self, duration: Duration = 0) -> None:
        """Move virtual time forward, running each job, occurrence and retry at its due time, in this thread."""
        load_lazy_imports()  # the test may have imported more of the application
        calls, cluster = self._worker.advance(self._time_after_ms(duration)), _RunningCluster(self._worker, self)
        with LIFESPANS.in_use() as must_enter:
            if must_enter:
                with running_task(cluster):
                    self._task_loop.run(LIFESPANS.enter(self._worker, self))
            call = _resume(calls, None)
            while call is not None:
                with running_task(cluster):
                    result = self._call(call)
                call = _resume(calls, result)

    def close(self) -> None:
        """Leave the application's lifespans, if this client entered them. A later `advance` enters them again."""
        if LIFESPANS.is_held_by(self):
            with running_task(_RunningCluster(self._worker, self)):
                self._task_loop.run(LIFESPANS.leave())
        super().close()

    def _call(self, call: PreparedCall) -> Result:
        if call.is_async and (loop := LIFESPANS.running_loop) and may_wait_for_a_loop():  # a blocking task waits for it
            return asyncio.run_coroutine_threadsafe(call.call_async(), loop).result()
        if call.is_async:
            return self._task_loop.call(call)
        with self._task_loop.running_in_background() if LIFESPANS.has_async else nullcontext():
            return outside_event_loop(call.call_blocking)

    def load_schedules(self, *files: str | os.PathLike[str], force: bool = False) -> Applied:
        """Apply schedule files or, without any, the `fencepost.schedule` declarations. Raises ValueError if invalid."""
        return self._run(self._load_steps(files, force=force))

    @cached_property
    def _task_loop(self) -> TaskLoop:
        return TaskLoop()

    def _run[T](self, steps: Steps[T]) -> T:
        return sync.run_steps(steps, self._send, self.advance)


class AsyncClient(_InMemory[SessionPool], asynchronous.AsyncClient):
    """A `fencepost.AsyncClient` with its own in-memory cluster. Tasks run only during `advance` and `wait`."""

    async def advance(self, duration: Duration = 0) -> None:
        """Move virtual time forward, running each job, occurrence and retry at its due time, on this event loop."""
        load_lazy_imports()  # the test may have imported more of the application
        calls, cluster = self._worker.advance(self._time_after_ms(duration)), _RunningCluster(self._worker, self)
        with LIFESPANS.in_use() as must_enter:
            if must_enter:
                with running_task(cluster):
                    await LIFESPANS.enter(self._worker, self)
            call = _resume(calls, None)
            while call is not None:
                with running_task(cluster):
                    result = await call.call_async()
                call = _resume(calls, result)

    async def close(self) -> None:
        """Leave the application's lifespans, if this client entered them. A later `advance` enters them again."""
        if LIFESPANS.is_held_by(self):
            with running_task(_RunningCluster(self._worker, self)):
                await LIFESPANS.leave()
        await super().close()

    async def load_schedules(self, *files: str | os.PathLike[str], force: bool = False) -> Applied:
        """Apply schedule files or, without any, the `fencepost.schedule` declarations. Raises ValueError if invalid."""
        return await self._run(self._load_steps(files, force=force))

    async def _run[T](self, steps: Steps[T]) -> T:
        async def send(request: Request) -> Response:
            await asyncio.sleep(0)  # like a real request, let other tasks run
            return self._send(request)

        return await aio.run_steps(steps, send, self.advance)


def _resume(calls: Calls, result: Result | None) -> PreparedCall | None:
    """Pass the previous call's result, if any, to the worker; return the next call, or None at the end."""
    try:
        return next(calls) if result is None else calls.send(result)
    except StopIteration:
        return None


def _start_ms(now: datetime | None) -> int:
    if (timestamp := to_timestamp("now", now)) is None:
        return -(-time.time_ns() // 10**9) * 1000  # intervals count from a whole second
    start_ms = (datetime.fromisoformat(timestamp) - _EPOCH) // timedelta(milliseconds=1)
    if start_ms < _MIN_START_MS:
        raise ValueError(f"now must be after 1970-01-01, but is {timestamp}")
    return start_ms
