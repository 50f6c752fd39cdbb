"""The blocking client. Its methods only delegate, and a test keeps their signatures equal to those of `AsyncClient`."""

from __future__ import annotations  # `help` then shows the public names of types

import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal, Self, TypeVar, Unpack

from fencepost.client.application.arguments import Duration, RetryOn
from fencepost.client.application.base import BaseClient
from fencepost.client.application.bulk import BulkOptions, Filters
from fencepost.client.application.call_queue import CallQueues
from fencepost.client.application.connection_pool import ConnectionPool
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
from fencepost.client.application.submissions import CallOptions, JobOptions, NewJob, handles_of
from fencepost.client.application.task_call import TaskCall
from fencepost.client.messages import Steps
from fencepost.client.sync import run_steps
from fencepost.models.common import JobStateName
from fencepost.models.jobs import JobOrder
from fencepost.models.resolutions import Decision

# ruff: noqa: SLF001 - the job handle is a part of the client
# ruff: noqa: A002 - `id` is a released parameter name


T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Job:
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

    _client: Client = field(repr=False, compare=False)
    namespace: str
    id: str
    created: bool = field(default=False, compare=False)
    _existed: bool = field(default=False, repr=False, compare=False)
    warnings: tuple[str, ...] = field(default=(), repr=False, compare=False)
    state: JobStateName | None = field(default=None, repr=False, compare=False)
    at: str | None = field(default=None, repr=False, compare=False)

    def status(self) -> JobStatus:
        """Fetch the job's current state, or raise `NotFound`."""
        return self._client._run(self._client._operations.job_status(self.namespace, self.id))

    def reschedule(
        self, *, at: datetime | None = None, delay: Duration | None = None, key: str | None = None
    ) -> JobChange:
        """Postpone the job to `at`, or `delay` from now. An earlier time or a due or cancelled job raises `Conflict`."""
        return self._client._run(self._client._operations.reschedule_job(self.namespace, self.id, at, delay, key))

    def cancel(self, *, key: str | None = None) -> JobChange:
        """Cancel the job. The result's state is Cancelling if it has launched; a finished job raises `Conflict`."""
        return self._client._run(self._client._operations.cancel_job(self.namespace, self.id, key=key))

    def wait(self, timeout: Duration | None = None) -> JobStatus:
        """Wait until the job finishes, successfully or not. It polls and raises as `Client.wait` does."""
        steps = self._client._operations.wait_for_job(self.namespace, self.id, timeout, existed=self._existed)
        return self._client._run(steps)


class Client(BaseClient[ConnectionPool]):
    """A blocking client that threads and forked processes can share.

    A change returns its result, or raises `NotDone` or `OutcomeUnknown`. Interrupting it leaves its outcome unknown.
    Arguments that cannot be encoded raise `TypeError` or `ValueError` before anything is sent.

    Connections are kept alive until `close` or the end of a `with` block. Proxy environment variables are ignored.
    """

    def submit(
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
    ) -> Job:
        """Submit a one-off job that calls a task, now or later.

        Submitting an `id` again with equal arguments returns the existing job, and neither moves nor restarts it.

        Arguments are sent as JSON, and only the task's annotations restore other types. In a plain `dict`, a `Decimal`,
        a date or an integer key arrives as text. That logs a warning if this process has imported the task.

        Args:
            task: `fencepost.call(function, ...)`, which type checkers verify, or the name of a task that you cannot import.
            id: your name for the job, unique in the namespace.
            args: the arguments of a task that is given by name.
            delay: time until the job is due; alternatively `at`. By default it is due now.
            deadline: how long after its due time the job may first start. By default a late job still runs.
            run_timeout: how long each attempt may run.
            retry: the retry policy for confirmed failures, such as `{"attempts": 3}`. Its keys override the task's.
            retry_on: retry only after these exceptions.
            on_unknown: as in a schedule. A job is not retried while it is Unknown.
            pool: the worker pool; by default `default`.
            retention: how long the finished job is kept and its `id` finds it; by default 7 days. After that, the `id`
                of a job that launched raises `Conflict` for 400 days, unless this is shorter or the job is idempotent.
            required: unless it succeeds, the job stays outstanding until it is resolved. It overrides the task's,
                and is true if neither sets it.
            required_within: a required job that is unfinished this long after its due time is late; by default 24 hours.
            idempotent: whether a repeat is harmless; by default as the task declares.
            key: the idempotency key of an earlier call to repeat.

        Raises:
            Conflict: the `id` is in use with another task or other arguments.
            TypeError: an argument has no JSON form, or is bytes, a dataclass or a model that the task declares but would
                not receive equal. Nothing was submitted.
            ValueError: `idempotent` is True, but the task declares False.

        Example:
            job = client.submit(fencepost.call(charge, order=42), namespace="shop", id="customer-7/order-42", delay=60)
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
        return self._submitted(self._run(steps))

    def submit_many(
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
    ) -> dict[str, Job]:
        """Submit many one-off jobs, 200 per request, and return their handles by ID.

        Each job is deduplicated and decided as by `submit`, whose options apply to all. The call is not atomic, and
        the client's timeout applies to each request.

        Args:
            jobs: maps each job's ID to `fencepost.call(...)` or a `NewJob`.

        Raises:
            BatchError: some jobs were refused. The others were submitted.
            OutcomeUnknown: the call was interrupted. Repeat it with the error's `key`.

        Example:
            client.submit_many({f"customer-7/order-{n}": fencepost.call(charge, order=n) for n in orders}, namespace="shop")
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
        return self._all_submitted(self._run(steps))

    def submit_webhook(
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
    ) -> Job:
        """Submit a one-off job that delivers a webhook at least once.

        Args:
            endpoint: the name of an endpoint in the namespace.
            body: a `str` or UTF-8 `bytes` is sent verbatim, and any other value as JSON.
            deadline: how long after its due time the webhook is retried. The other options are those of `submit`.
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
        return self._submitted(self._run(self._operations.submit_webhook(endpoint, options, body=body, method=method)))

    def put_schedule(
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

        Args:
            task: as in `submit`, like `args`, `run_timeout` and `retry_on`. Use a name if `params` supply an argument.
            force: as in `apply`.
            settings: other keys of a schedule file, such as `timezone`, `jitter="5m"` or `webhook={"endpoint": "crm"}`.
                The server validates them.

        Example:
            client.put_schedule("shop/report", task=fencepost.call(report), cron="0 6 * * *", timezone="Europe/Berlin")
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
        return self._run(steps)

    def apply(self, definitions: Mapping[str, object], *, force: bool = False, key: str | None = None) -> ApplyResult:
        """Create or update a dictionary of `schedules`, `endpoints`, `notify`, `pools` and `calendars` atomically.

        Args:
            force: apply although it would repeat work that is not idempotent, or lose required work without a record.
                Otherwise that raises `Refused`, whose message has the fix.
        """
        return self._run(self._operations.apply(definitions, force=force, key=key))

    def pause(
        self, schedule: str, *, until: datetime | None = None, hold: bool = False, key: str | None = None
    ) -> PauseResult:
        """Disable a schedule, indefinitely or until a given time. Its unfinished runs can start unless `hold` is set."""
        return self._run(self._operations.pause(schedule, until=until, hold=hold, key=key))

    def resume(self, schedule: str, *, catch_up: bool = False, key: str | None = None) -> PauseResult:
        """Enable a schedule. With `catch_up`, its catch-up policy applies to the occurrences missed while paused."""
        return self._run(self._operations.resume(schedule, catch_up=catch_up, key=key))

    def delete(self, schedule: str, *, key: str | None = None) -> DeleteResult:
        """Delete a schedule. Unfinished runs continue."""
        return self._run(self._operations.delete(schedule, key=key))

    def trigger(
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
        return self._run(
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

    def cancel(self, run_id: str, *, key: str | None = None) -> RunChange:
        """Cancel a run. A launched one is Cancelling until its worker reports, and may still succeed."""
        return self._run(self._operations.cancel(run_id, key=key))

    def rerun(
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

        Args:
            run_id: for a one-off job, `job.status().run_id`.
            succeeded: rerun it even if its work reported success, or is resolved as done.
            force: rerun it even if its result was restored from a backup, so that it may have been rerun since.
            current: use its schedule's current definition, in place of the one that the run was created with.
            run_timeout: how long each later attempt may take, in place of the timeout that the run was created with.

        Raises:
            Conflict: the run is unfinished, Unknown or a webhook.
        """
        return self._run(
            self._operations.rerun(
                run_id, succeeded=succeeded, force=force, current=current, run_timeout=run_timeout, key=key
            )
        )

    def rerun_many(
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

        At least one filter is required; `runs` describes most of them.

        Args:
            one_off: match only one-off jobs.
            state: one or several; by default Failed. Quiesced runs, whose work may be complete, are then in `left`.
                Pending, on its own, reopens nothing: it ends the wait of runs that are to be retried.
            permanent: also rerun tasks that raised `PermanentError`.
            may_have_run: also rerun work that is not idempotent and may have had an effect.
            dry_run: change nothing.
            progress: called with the result so far, after each batch.

        Raises:
            OutcomeUnknown: the call stopped partway. Repeat it with the error's `key`, which skips what has been changed.
        """
        filters = Filters(namespace, task, prefix, host, since, until, ended_since, outstanding)
        options = BulkOptions(filters, schedule, one_off, state, dry_run, progress, key)
        return self._run(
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

    def cancel_many(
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
        return self._run(self._operations.cancel_many(options, backfilled=backfilled))

    def resolve(self, run_id: str, outcome: Decision, *, because: str, key: str | None = None) -> ResolveResult:
        """Record that a run which ended without success was done, or is not needed. This launches nothing.

        Args:
            run_id: for a one-off job, `job.status().run_id`.
            outcome: `done`, `not_needed`, or `undo` to remove a resolution. Repeating done work needs `succeeded`.
            because: the reason, on one line. It is recorded with the credential's name and the time.

        Raises:
            Conflict: the run is unfinished, Unknown or Succeeded.
        """
        return self._run(self._operations.resolve(run_id, outcome, because, key))

    def resolve_many(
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

        `undo` removes the resolutions of the matches.

        Raises:
            OutcomeUnknown: the call stopped partway. Repeat it with the error's `key`, which skips what has been changed.
        """
        filters = Filters(namespace, task, prefix, host, since, until, ended_since, outstanding)
        options = BulkOptions(filters, schedule, one_off, state, dry_run, progress, key)
        return self._run(self._operations.resolve_many(options, outcome, because))

    def resolve_period(
        self, schedule: str, outcome: Decision, *, period: str, because: str, key: str | None = None
    ) -> ResolvePeriodResult:
        """Resolve a whole period of a schedule's `once`, such as one that was paid by other means.

        This closes the period's outstanding work, and its coming occurrence is skipped.

        Args:
            schedule: `NAMESPACE/NAME`.
            period: such as `"2027-05"`. It can be any period up to the next one that has an occurrence.

        Raises:
            Refused: a run of the period is unfinished, or the period is too far ahead.
        """
        return self._run(self._operations.resolve_period(schedule, outcome, period, because, key))

    def resolve_range(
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

        Args:
            schedule: `NAMESPACE/NAME`.
            since: with `until`, bounds the scheduled time, inclusively. Runs in the range are in the result's `left`.

        Raises:
            Refused: the range ends in the future, or an occurrence in it has yet to be planned.
        """
        return self._run(self._operations.resolve_range(schedule, outcome, since, until, because, key))

    def get_run(self, run_id: str) -> RunStatus:
        """Fetch a run with its attempts and audit events, or raise `NotFound`."""
        return self._run(self._operations.get_run(run_id))

    def wait(self, run_id: str, timeout: Duration | None = None) -> RunStatus:
        """Wait until a run finishes, successfully or not.

        It polls at least every 2 seconds, and continues through outages and while the run is Cancelling. Before you
        resubmit Cancelled work, check `started` and `reported_result`; Quiesced work may have finished.

        Raises:
            WaitTimeout: `timeout` has passed. The run continues.
            OutcomeUnknown: the run is Unknown (code `run_unknown`), or was pruned or lost in a restore (status 404). It
                may have taken effect and may still be running.
            asyncio.CancelledError: it was called in a task, which was then cancelled, timed out or shut down. A task
                that has already seen that request can still wait while it cleans up.
        """
        return self._run(self._operations.wait(run_id, timeout))

    def job(self, id: str, *, namespace: str) -> Job:
        """Return a handle to a job submitted earlier, without checking that it exists."""
        return Job(self, namespace, id)

    def jobs(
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
    ) -> Iterator[JobStatus]:
        """Iterate over one-off jobs, without their `call`. See `runs` for the filters.

        They are sorted by namespace and ID or, with `order="newest"`, with the latest due time first.
        """
        filters = Filters(namespace, task, prefix or None, host, since, until, ended_since, outstanding)
        cursor: str | None = ""
        while cursor is not None:
            jobs, cursor = self._run(self._operations.page_of_jobs(state, filters, order, cursor))
            yield from jobs

    def schedules(self, *, namespace: str | None = None) -> Iterator[ScheduleStatus]:
        """Iterate over schedules by namespace and name, fetching pages on demand."""
        cursor: str | None = ""
        while cursor is not None:
            schedules, cursor = self._run(self._operations.page_of_schedules(namespace, cursor))
            yield from schedules

    def runs(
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
    ) -> Iterator[RunSummary]:
        """Iterate over the runs that match every filter, newest first, fetching pages on demand.

        Ranges of skipped occurrences are left out.

        Args:
            since: with `until`, bounds the due time, inclusively.
            task: a task's name, or `endpoint:NAME` for webhooks.
            prefix: the start of a one-off job's ID.
            host: where the latest attempt ran.
            ended_since: the earliest time at which the work finished.
            outstanding: only required work that has neither succeeded nor been resolved, oldest first.
        """
        filters = Filters(namespace, task, prefix or None, host, since, until, ended_since, outstanding)
        cursor: str | None = ""
        while cursor is not None:
            runs, cursor = self._run(self._operations.page_of_runs(schedule, state, filters, cursor))
            yield from runs

    def close(self) -> None:
        """Close idle connections. A later call opens new ones."""
        self._pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close idle connections; the client remains usable."""
        self.close()

    def _submitted(self, job: JobChange) -> Job:
        warnings = tuple(job.warnings or ())
        return Job(
            self, job.namespace, job.id, job.created, _existed=True, warnings=warnings, state=job.state, at=job.at
        )

    def _all_submitted(self, results: Mapping[str, JobChange | Exception]) -> dict[str, Job]:
        return handles_of(results, self._submitted)

    def _create_pool(self) -> ConnectionPool:
        return ConnectionPool(self._config, self._operations.retrier.selector)

    def _create_queues(self) -> CallQueues:
        return CallQueues(threading.main_thread)  # the same for all threads

    def _run(self, steps: Steps[T]) -> T:
        return run_steps(steps, self._pool.send, time.sleep)
