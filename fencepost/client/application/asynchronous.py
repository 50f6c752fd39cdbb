"""The asyncio client. Its methods only delegate, and a test keeps their signatures equal to those of `Client`."""

from __future__ import annotations  # `help` then shows the public names of types

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal, Self, TypeVar, Unpack

from fencepost.client.aio import run_steps
from fencepost.client.application.arguments import Duration, RetryOn
from fencepost.client.application.base import BaseClient
from fencepost.client.application.bulk import BulkOptions, Filters
from fencepost.client.application.call_queue import CallQueues
from fencepost.client.application.results import (
    ApplyResult,
    BulkResult,
    DeleteResult,
    JobChange,
    JobStatus,
    PauseResult,
    ResolvePeriodResult,
    ResolveRangeResult,
    ResolveResult,
    RunChange,
    RunStatus,
    RunSummary,
    ScheduleStatus,
    TriggerResult,
)
from fencepost.client.application.schedule_options import PutScheduleOptions
from fencepost.client.application.session_pool import SessionPool
from fencepost.client.application.submissions import CallOptions, JobOptions, NewJob, handles_of
from fencepost.client.application.task_call import TaskCall
from fencepost.client.messages import Steps
from fencepost.models.common import JobStateName
from fencepost.models.jobs import JobOrder
from fencepost.models.resolutions import Decision

# ruff: noqa: SLF001 - the job handle is a part of the client
# ruff: noqa: A002 - `id` is a released parameter name
# ruff: noqa: ASYNC109 - `timeout` mirrors the blocking client

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class AsyncJob:
    """A handle to a one-off job.

    Attributes:
        created: the submission that returned this handle created the job, rather than finding it.
        warnings: why no worker could start the job when it was created, defaults of its task that it lacks, or that
            its ID belongs to a job that ended without success.
            Each is also logged once, to `fencepost.client`.
        state: as of that submission; None for a handle from `job`. `status` fetches the current one.
        at: the due time in RFC 3339, likewise. Submitting an existing job again does not change it.
        _existed: a submission returned this handle, so a missing job may have run.
    """

    _client: AsyncClient = field(repr=False, compare=False)
    namespace: str
    id: str
    created: bool = field(default=False, compare=False)
    _existed: bool = field(default=False, repr=False, compare=False)
    warnings: tuple[str, ...] = field(default=(), repr=False, compare=False)
    state: JobStateName | None = field(default=None, repr=False, compare=False)
    at: str | None = field(default=None, repr=False, compare=False)

    async def status(self) -> JobStatus:
        """Fetch the job's current state, or raise `NotFound`."""
        return await self._client._run(self._client._operations.job_status(self.namespace, self.id))

    async def reschedule(
        self, *, at: datetime | None = None, delay: Duration | None = None, key: str | None = None
    ) -> JobChange:
        """Postpone the job to `at`, or `delay` from now. An earlier time or a due or cancelled job raises `Conflict`."""
        return await self._client._run(self._client._operations.reschedule_job(self.namespace, self.id, at, delay, key))

    async def cancel(self, *, key: str | None = None) -> JobChange:
        """Cancel the job. The result's state is Cancelling if it has launched; a finished job raises `Conflict`."""
        return await self._client._run(self._client._operations.cancel_job(self.namespace, self.id, key=key))

    async def wait(self, timeout: Duration | None = None) -> JobStatus:
        """Wait until the job finishes, successfully or not. It polls and raises as `Client.wait` does."""
        steps = self._client._operations.wait_for_job(self.namespace, self.id, timeout, existed=self._existed)
        return await self._client._run(steps)


class AsyncClient(BaseClient[SessionPool]):
    """An asyncio client that tasks, event loops and forked processes can share.

    A change returns its result, or raises `NotDone` or `OutcomeUnknown`. Cancelling it leaves its outcome unknown.
    """

    async def submit(
        self,
        task: TaskCall | str,
        *,
        namespace: str,
        id: str,
        args: Mapping[str, object] | None = None,
        delay: Duration | None = None,
        at: datetime | None = None,
        deadline: Duration | None = None,
        run_timeout: Duration | None = None,
        retry: Mapping[str, object] | None = None,
        retry_on: RetryOn | None = None,
        on_unknown: Literal["hold", "prove", "release"] | None = None,
        pool: str | None = None,
        retention: Duration | None = None,
        required: bool | None = None,
        required_within: Duration | None = None,
        idempotent: bool | None = None,
        key: str | None = None,
    ) -> AsyncJob:
        """Submit a one-off job that calls a task, now or later.

        See `Client.submit`.
        """
        options = JobOptions(
            namespace=namespace,
            id=id,
            delay=delay,
            at=at,
            deadline=deadline,
            retry=retry,
            pool=pool,
            retention=retention,
            key=key,
            required=required,
            idempotent=idempotent,
            required_within=required_within,
        )
        steps = self._operations.submit(
            task, options, args=args, run_timeout=run_timeout, retry_on=retry_on, on_unknown=on_unknown
        )
        return self._submitted(await self._run(steps))

    async def submit_many(
        self,
        jobs: Mapping[str, TaskCall | NewJob],
        *,
        namespace: str,
        delay: Duration | None = None,
        at: datetime | None = None,
        deadline: Duration | None = None,
        run_timeout: Duration | None = None,
        retry: Mapping[str, object] | None = None,
        retry_on: RetryOn | None = None,
        on_unknown: Literal["hold", "prove", "release"] | None = None,
        pool: str | None = None,
        retention: Duration | None = None,
        required: bool | None = None,
        required_within: Duration | None = None,
        idempotent: bool | None = None,
        key: str | None = None,
    ) -> dict[str, AsyncJob]:
        """Submit many one-off jobs, 200 per request, and return their handles by ID.

        See `Client.submit_many`.
        """
        options = JobOptions(
            namespace=namespace,
            id="",
            delay=delay,
            at=at,
            deadline=deadline,
            retry=retry,
            pool=pool,
            retention=retention,
            key=key,
            required=required,
            idempotent=idempotent,
            required_within=required_within,
        )
        steps = self._operations.submit_many(jobs, options, CallOptions(run_timeout, retry_on, on_unknown))
        return self._all_submitted(await self._run(steps))

    async def submit_webhook(
        self,
        endpoint: str,
        *,
        namespace: str,
        id: str,
        body: object = "{}",
        method: str | None = None,
        delay: Duration | None = None,
        at: datetime | None = None,
        deadline: Duration | None = None,
        retry: Mapping[str, object] | None = None,
        pool: str | None = None,
        retention: Duration | None = None,
        required: bool | None = None,
        required_within: Duration | None = None,
        key: str | None = None,
    ) -> AsyncJob:
        """Submit a one-off job that delivers a webhook at least once.

        See `Client.submit_webhook`.
        """
        options = JobOptions(
            namespace=namespace,
            id=id,
            delay=delay,
            at=at,
            deadline=deadline,
            retry=retry,
            pool=pool,
            retention=retention,
            key=key,
            required=required,
            required_within=required_within,
        )
        return self._submitted(
            await self._run(self._operations.submit_webhook(endpoint, options, body=body, method=method))
        )

    async def put_schedule(
        self,
        /,
        schedule: str,
        *,
        task: TaskCall | str | None = None,
        args: Mapping[str, object] | None = None,
        run_timeout: Duration | None = None,
        retry_on: RetryOn | None = None,
        cron: str | None = None,
        every: Duration | None = None,
        force: bool = False,
        key: str | None = None,
        **settings: Unpack[PutScheduleOptions],
    ) -> ApplyResult:
        """Create the schedule `NAMESPACE/NAME`, or replace its whole definition.

        See `Client.put_schedule`.
        """
        steps = self._operations.put_schedule(
            schedule,
            task=task,
            args=args,
            run_timeout=run_timeout,
            retry_on=retry_on,
            cron=cron,
            every=every,
            force=force,
            key=key,
            **settings,
        )
        return await self._run(steps)

    async def apply(
        self, definitions: Mapping[str, object], *, force: bool = False, key: str | None = None
    ) -> ApplyResult:
        """Create or update a dictionary of `schedules`, `endpoints`, `notify`, `pools` and `calendars` atomically."""
        return await self._run(self._operations.apply(definitions, force=force, key=key))

    async def pause(
        self, schedule: str, *, until: datetime | None = None, hold: bool = False, key: str | None = None
    ) -> PauseResult:
        """Disable a schedule, indefinitely or until a given time. Its unfinished runs can start unless `hold` is set."""
        return await self._run(self._operations.pause(schedule, until=until, hold=hold, key=key))

    async def resume(self, schedule: str, *, catch_up: bool = False, key: str | None = None) -> PauseResult:
        """Enable a schedule. With `catch_up`, its catch-up policy applies to the occurrences missed while paused."""
        return await self._run(self._operations.resume(schedule, catch_up=catch_up, key=key))

    async def delete(self, schedule: str, *, key: str | None = None) -> DeleteResult:
        """Delete a schedule. Unfinished runs continue."""
        return await self._run(self._operations.delete(schedule, key=key))

    async def trigger(
        self,
        schedule: str,
        *,
        period: str | None = None,
        params: Mapping[str, str | int | bool] | None = None,
        allow_overlap: bool = False,
        force: bool = False,
        because: str | None = None,
        key: str | None = None,
    ) -> TriggerResult:
        """Run a schedule now. The result's state is Skipped if the schedule's overlap policy prevents the run.

        The result has `queued_behind` if the run waits for an earlier one, as it does during a backfill or rerun.

        Args:
            period: under `once`, the period whose work the run does, such as `"2027-05"`. Its job receives the scheduled
                time of that period's occurrence.
            force: run although the schedule's `once` refuses it, even if its period has already run.
            because: the reason, for the audit log. `force` requires it.
        """
        return await self._run(
            self._operations.trigger(
                schedule,
                period=period,
                params=params,
                allow_overlap=allow_overlap,
                force=force,
                because=because,
                key=key,
            )
        )

    async def cancel(self, run_id: str, *, key: str | None = None) -> RunChange:
        """Cancel a run. A launched one is Cancelling until its worker reports, and may still succeed."""
        return await self._run(self._operations.cancel(run_id, key=key))

    async def rerun(
        self,
        run_id: str,
        *,
        succeeded: bool = False,
        force: bool = False,
        current: bool = False,
        run_timeout: Duration | None = None,
        key: str | None = None,
    ) -> RunChange:
        """Start a finished run again under its idempotency key.

        See `Client.rerun`.
        """
        return await self._run(
            self._operations.rerun(
                run_id, succeeded=succeeded, force=force, current=current, run_timeout=run_timeout, key=key
            )
        )

    async def rerun_many(
        self,
        *,
        namespace: str | None = None,
        task: str | None = None,
        prefix: str | None = None,
        host: str | None = None,
        since: datetime | None = None,
        until: datetime | None = None,
        ended_since: datetime | None = None,
        outstanding: bool = False,
        schedule: str | None = None,
        one_off: bool = False,
        state: JobStateName | Sequence[JobStateName] | None = None,
        succeeded: bool = False,
        force: bool = False,
        permanent: bool = False,
        may_have_run: bool = False,
        current: bool = False,
        run_timeout: Duration | None = None,
        dry_run: bool = False,
        progress: Callable[[BulkResult], object] | None = None,
        key: str | None = None,
    ) -> BulkResult:
        """Rerun each run that matches every filter, once. Those that `rerun` would refuse are in the result's `left`.

        See `Client.rerun_many`.
        """
        filters = Filters(namespace, task, prefix, host, since, until, ended_since, outstanding)
        options = BulkOptions(filters, schedule, one_off, state, dry_run, progress, key)
        return await self._run(
            self._operations.rerun_many(
                options,
                succeeded=succeeded,
                force=force,
                permanent=permanent,
                may_have_run=may_have_run,
                current=current,
                run_timeout=run_timeout,
            )
        )

    async def cancel_many(
        self,
        *,
        namespace: str | None = None,
        task: str | None = None,
        prefix: str | None = None,
        host: str | None = None,
        since: datetime | None = None,
        until: datetime | None = None,
        ended_since: datetime | None = None,
        outstanding: bool = False,
        schedule: str | None = None,
        one_off: bool = False,
        backfilled: bool = False,
        state: JobStateName | Sequence[JobStateName] | None = None,
        dry_run: bool = False,
        progress: Callable[[BulkResult], object] | None = None,
        key: str | None = None,
    ) -> BulkResult:
        """Cancel each Scheduled job and each Pending or Active run that matches. See `rerun_many` for the options.

        `backfilled` selects only backfills and reruns, and leaves live and triggered runs.
        Only the result's `cancelled` items have stopped. Those in `cancelling` may still succeed.
        """
        filters = Filters(namespace, task, prefix, host, since, until, ended_since, outstanding)
        options = BulkOptions(filters, schedule, one_off, state, dry_run, progress, key)
        return await self._run(self._operations.cancel_many(options, backfilled=backfilled))

    async def resolve(self, run_id: str, outcome: Decision, *, because: str, key: str | None = None) -> ResolveResult:
        """Record that a run which ended without success was done, or is not needed. This launches nothing.

        See `Client.resolve`.
        """
        return await self._run(self._operations.resolve(run_id, outcome, because, key))

    async def resolve_many(
        self,
        outcome: Decision,
        *,
        because: str,
        namespace: str | None = None,
        task: str | None = None,
        prefix: str | None = None,
        host: str | None = None,
        since: datetime | None = None,
        until: datetime | None = None,
        ended_since: datetime | None = None,
        outstanding: bool = False,
        schedule: str | None = None,
        one_off: bool = False,
        state: JobStateName | Sequence[JobStateName] | None = None,
        dry_run: bool = False,
        progress: Callable[[BulkResult], object] | None = None,
        key: str | None = None,
    ) -> BulkResult:
        """Resolve each run that matches every filter, as `rerun_many` selects them. Resolved runs stay as they are.

        See `Client.resolve_many`.
        """
        filters = Filters(namespace, task, prefix, host, since, until, ended_since, outstanding)
        options = BulkOptions(filters, schedule, one_off, state, dry_run, progress, key)
        return await self._run(self._operations.resolve_many(options, outcome, because))

    async def resolve_period(
        self, schedule: str, outcome: Decision, *, period: str, because: str, key: str | None = None
    ) -> ResolvePeriodResult:
        """Resolve a whole period of a schedule's `once`, such as one that was paid by other means.

        See `Client.resolve_period`.
        """
        return await self._run(self._operations.resolve_period(schedule, outcome, period, because, key))

    async def resolve_range(
        self,
        schedule: str,
        outcome: Decision,
        *,
        since: datetime,
        until: datetime,
        because: str,
        key: str | None = None,
    ) -> ResolveRangeResult:
        """Resolve a schedule's past occurrences that have no run, such as skipped ones.

        See `Client.resolve_range`.
        """
        return await self._run(self._operations.resolve_range(schedule, outcome, since, until, because, key))

    async def get_run(self, run_id: str) -> RunStatus:
        """Fetch a run with its attempts and audit events, or raise `NotFound`."""
        return await self._run(self._operations.get_run(run_id))

    async def wait(self, run_id: str, timeout: Duration | None = None) -> RunStatus:
        """Wait until a run finishes, successfully or not.

        See `Client.wait`.
        """
        return await self._run(self._operations.wait(run_id, timeout))

    def job(self, id: str, *, namespace: str) -> AsyncJob:
        """Return a handle to a job submitted earlier, without checking that it exists."""
        return AsyncJob(self, namespace, id)

    async def jobs(
        self,
        *,
        namespace: str | None = None,
        prefix: str | None = None,
        state: JobStateName | None = None,
        task: str | None = None,
        host: str | None = None,
        since: datetime | None = None,
        until: datetime | None = None,
        ended_since: datetime | None = None,
        outstanding: bool = False,
        order: JobOrder = "id",
    ) -> AsyncIterator[JobStatus]:
        """Iterate over one-off jobs, without their `call`. See `runs` for the filters.

        They are sorted by namespace and ID or, with `order="newest"`, with the latest due time first.
        """
        filters = Filters(namespace, task, prefix or None, host, since, until, ended_since, outstanding)
        cursor: str | None = ""
        while cursor is not None:
            jobs, cursor = await self._run(self._operations.page_of_jobs(state, filters, order, cursor))
            for job in jobs:
                yield job

    async def schedules(self, *, namespace: str | None = None) -> AsyncIterator[ScheduleStatus]:
        """Iterate over schedules by namespace and name, fetching pages on demand."""
        cursor: str | None = ""
        while cursor is not None:
            schedules, cursor = await self._run(self._operations.page_of_schedules(namespace, cursor))
            for schedule in schedules:
                yield schedule

    async def runs(
        self,
        schedule: str | None = None,
        *,
        state: str | None = None,
        since: datetime | None = None,
        until: datetime | None = None,
        namespace: str | None = None,
        task: str | None = None,
        prefix: str | None = None,
        host: str | None = None,
        ended_since: datetime | None = None,
        outstanding: bool = False,
    ) -> AsyncIterator[RunSummary]:
        """Iterate over the runs that match every filter, newest first, fetching pages on demand.

        See `Client.runs`.
        """
        filters = Filters(namespace, task, prefix or None, host, since, until, ended_since, outstanding)
        cursor: str | None = ""
        while cursor is not None:
            runs, cursor = await self._run(self._operations.page_of_runs(schedule, state, filters, cursor))
            for run in runs:
                yield run

    async def close(self) -> None:
        """Close the connections of this event loop and of those that have stopped. A later call opens new ones."""
        await self._pool.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close the running event loop's connections; the client remains usable."""
        await self.close()

    def _submitted(self, job: JobChange) -> AsyncJob:
        warnings = tuple(job.warnings or ())
        return AsyncJob(
            self, job.namespace, job.id, job.created, _existed=True, warnings=warnings, state=job.state, at=job.at
        )

    def _all_submitted(self, results: Mapping[str, JobChange | Exception]) -> dict[str, AsyncJob]:
        return handles_of(results, self._submitted)

    def _create_pool(self) -> SessionPool:
        return SessionPool(self._config, self._operations.retrier.selector)

    def _create_queues(self) -> CallQueues:
        return CallQueues(asyncio.get_running_loop)

    async def _run(self, steps: Steps[T]) -> T:
        return await run_steps(steps, self._pool.send)
