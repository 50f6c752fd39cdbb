"""Defines, pauses, triggers, backfills and lists schedules."""

from __future__ import annotations  # `help` then shows the public names of types

from collections.abc import Mapping
from contextlib import suppress
from datetime import date, datetime
from typing import Unpack

import msgspec

from fencepost.client import api
from fencepost.client.application.arguments import (
    Duration,
    RetryOn,
    check_resolution,
    split_name,
    to_call,
    to_retry_on,
    to_time_range,
    to_timestamp,
    to_whole_units,
    with_durations,
    without_none,
)
from fencepost.client.application.change_warnings import log_notes, log_unfinished_runs
from fencepost.client.application.operations.base import BaseOperations, Page, Pages, read_rows
from fencepost.client.application.results import (
    ApplyResult,
    BackfillResult,
    DeleteResult,
    PauseResult,
    ResolvePeriodResult,
    ResolveRangeResult,
    ScheduleStatus,
    TriggerResult,
)
from fencepost.client.application.schedule_options import PutScheduleOptions
from fencepost.client.application.submission_checks import run_submission_checks
from fencepost.client.application.task_call import TaskCall
from fencepost.client.application.task_notes import task_notes
from fencepost.client.messages import Steps
from fencepost.models.calls import Change
from fencepost.models.common import ScheduleName
from fencepost.models.definitions import Applied
from fencepost.models.outstanding.resolutions import (
    RESOLVE_PERIOD,
    RESOLVE_RANGE,
    Decision,
    ResolvePeriodBody,
    ResolveRangeBody,
)
from fencepost.models.schedules import (
    BACKFILL_SCHEDULE,
    DELETE_SCHEDULE,
    DISABLE_SCHEDULE,
    ENABLE_SCHEDULE,
    TRIGGER_SCHEDULE,
    BackfillBody,
    DisableBody,
    EnableBody,
    ManualBody,
)
from fencepost.worker.engine.python_tasks.encoding.values import to_json
from fencepost.worker.task_policy import with_task_defaults


class ScheduleOperations(BaseOperations):
    """The clients' methods for schedules."""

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
        immediately: bool = False,
        key: str | None = None,
        **settings: Unpack[PutScheduleOptions],
    ) -> Steps[ApplyResult]:
        """Create the schedule `NAMESPACE/NAME`, or replace its whole definition.

        Args:
            task: `fencepost.call(...)`, or a task's name with `args`. Use a name if the schedule's `params` supply an
                argument. `run_timeout` and `retry_on` are as in `submit`.
            force: accept an edit that would repeat or lose work. See `apply`, also for `immediately`.
            settings: other keys of a schedule file, such as `timezone`, `jitter="5m"` or `webhook={"endpoint": "crm"}`.
                The server validates them.

        Example:
            client.put_schedule("shop/report", task=fencepost.call(report), cron="0 6 * * *", timezone="Europe/Berlin")
        """
        if task is None and (args is not None or run_timeout is not None):
            raise TypeError(f"{'run_timeout' if args is None else 'args'} requires task")
        if task is None and retry_on is not None:
            raise TypeError("retry_on requires task")
        namespace, name = split_name(schedule)
        timeout = without_none({"timeout_ms": to_whole_units("run_timeout", run_timeout, per_second=1_000)})
        call = None if task is None else to_call(task, args) | timeout | to_retry_on(retry_on)
        every_s = to_whole_units("every", every)
        fields = without_none({"namespace": namespace, "name": name, "cron": cron, "every_s": every_s, "call": call})
        if repeated := fields.keys() & settings.keys():
            raise TypeError(f"{min(repeated)} is already set by another argument; remove it")
        definitions = {"schedules": [fields | without_none(settings)]}
        return self.apply(definitions, force=force, immediately=immediately, key=key)

    def apply(
        self,
        definitions: Mapping[str, object],
        *,
        force: bool = False,
        immediately: bool = False,
        key: str | None = None,
    ) -> Steps[ApplyResult]:
        """Create or update a dictionary of `schedules`, `endpoints`, `notify`, `pools` and `calendars` atomically.

        Args:
            force: apply although it would repeat work that is not idempotent, or lose required work without a record.
                Otherwise that raises `Refused`, whose message has the fix.
            immediately: change a schedule's times at once, even if a day or other period then gains or loses a run.
        """
        if isinstance(schedules := definitions.get("schedules"), list | tuple):
            definitions = {**definitions, "schedules": [with_task_defaults(each) for each in schedules]}
        converted = with_durations(definitions)
        call = api.apply(msgspec.Raw(to_json(converted)), force=force).with_query(immediately=immediately)
        return self.with_task_notes(call, self._change_checking_bytes(call.with_query(source="client"), key))

    @staticmethod
    def with_task_notes(call: Change[Applied], steps: Steps[Applied]) -> Steps[Applied]:
        """Run the steps of an apply, and then log the notes that need this process's tasks."""
        applied = yield from steps
        with suppress(msgspec.ValidationError):  # a later release's voters may accept other forms
            log_notes(task_notes(call.body))
        return applied

    def pause(
        self, schedule: str, *, until: datetime | None = None, hold: bool = False, key: str | None = None
    ) -> Steps[PauseResult]:
        """Disable a schedule, indefinitely or until a given time. Its unfinished runs can start unless `hold` is set."""
        body = DisableBody(*split_name(schedule), until=to_timestamp("until", until), hold=hold)
        paused = yield from self.retrier.change(DISABLE_SCHEDULE.call(body), key)
        log_unfinished_runs(schedule, paused)
        return paused

    def resume(self, schedule: str, *, catch_up: bool = False, key: str | None = None) -> Steps[PauseResult]:
        """Enable a schedule. With `catch_up`, its catch-up policy applies to the occurrences missed while paused."""
        return self.retrier.change(ENABLE_SCHEDULE.call(EnableBody(*split_name(schedule), catch_up=catch_up)), key)

    def delete(self, schedule: str, *, key: str | None = None) -> Steps[DeleteResult]:
        """Delete a schedule. Unfinished runs continue."""
        deleted = yield from self.retrier.change(DELETE_SCHEDULE.call(ScheduleName(*split_name(schedule))), key)
        log_unfinished_runs(schedule, deleted)
        return deleted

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
    ) -> Steps[TriggerResult]:
        """Run a schedule now. The result's state is Skipped if the schedule's overlap policy prevents the run.

        The result has `queued_behind` if the run waits for an earlier one, as it does during a backfill or rerun.

        Args:
            period: if the schedule has `once`, the period whose work the run does, such as `"2027-05"`. Its job
                receives the scheduled time of that period's occurrence.
            force: run although the schedule's `once` refuses it, even if its period has already run.
            because: the reason, for the audit log. `force` requires it.
        """
        run_submission_checks()
        if force and not because:
            raise ValueError("force needs a reason for the audit log, such as because='the first run was a test'")
        values = dict(sorted((params or {}).items()))
        body = ManualBody(*split_name(schedule), "allow" if allow_overlap else None, values, force, period)
        return self.retrier.change(TRIGGER_SCHEDULE.call(body).with_query(because=because), key)

    def backfill(
        self,
        schedule: str,
        *,
        since: datetime | date,
        until: datetime | date,
        include_skipped: bool = False,
        force: bool = False,
        succeeded: bool = False,
        key: str | None = None,
    ) -> Steps[BackfillResult]:
        """Run a schedule's past occurrences that never launched, with their scheduled times and idempotency keys.

        Those that it does not run are in the result's `left`, each with the reason.

        Args:
            since: the first scheduled time to include, and `until` the last. A date is a whole day in the schedule's zone.
            include_skipped: also run occurrences that were skipped, except by `exclude` or while `shadow` was set.
            force: also run occurrences that may already have run, because their records were pruned or lost in a
                restore, or an earlier definition covered them. It also runs those beyond `max_runs`.
            succeeded: like `force`, and even if a manual run did their work, or a restore lost their success.
        """
        run_submission_checks()
        first, last = to_time_range(since, until)
        body = BackfillBody(
            *split_name(schedule),
            first=first,
            last=last,
            include_skipped=include_skipped,
            force=force,
            succeeded=succeeded,
        )
        return self.retrier.change(BACKFILL_SCHEDULE.call(body), key)

    def resolve_period(
        self, schedule: str, outcome: Decision, *, period: str, because: str, key: str | None = None
    ) -> Steps[ResolvePeriodResult]:
        """Resolve a whole period of a schedule's `once`, such as one that was paid by other means.

        This closes the period's outstanding work, and its coming occurrence is skipped.

        Args:
            schedule: `NAMESPACE/NAME`.
            period: such as `"2027-05"`. It can be any period up to the next one that has an occurrence.

        Raises:
            Refused: a run of the period is unfinished, the period is out of range, or its work was done and `outcome`
                is `not_needed`.
        """
        check_resolution(outcome, because)
        body = ResolvePeriodBody(*split_name(schedule), period, outcome)
        return self.retrier.change(RESOLVE_PERIOD.call(body).with_query(because=because), key)

    def resolve_range(
        self,
        schedule: str,
        outcome: Decision,
        *,
        since: datetime | date,
        until: datetime | date,
        because: str,
        key: str | None = None,
    ) -> Steps[ResolveRangeResult]:
        """Resolve a schedule's past occurrences that have no run, such as skipped ones.

        Args:
            schedule: `NAMESPACE/NAME`.
            since: with `until`, bounds the scheduled time, as in `backfill`. Runs in the range are in the result's `left`.

        Raises:
            Refused: the range ends in the future, or an occurrence in it has yet to be planned.
        """
        check_resolution(outcome, because)
        first, last = to_time_range(since, until)
        body = ResolveRangeBody(*split_name(schedule), first=first, last=last, outcome=outcome)
        return self.retrier.change(RESOLVE_RANGE.call(body).with_query(because=because), key)

    def schedules(self, *, namespace: str | None = None) -> Pages[ScheduleStatus]:
        """Iterate over schedules by namespace and name, fetching pages on demand."""
        match = None if namespace is None else f"{namespace}/"

        def read_page(cursor: str | None) -> Page[ScheduleStatus]:
            page = yield from read_rows(self.retrier, api.schedules(match=match, after=cursor))
            return [row for row in page.value if namespace in {None, row.namespace}], page.next_page

        return read_page
