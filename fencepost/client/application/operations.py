"""The client's operations, written once for the blocking and the asyncio client."""

import logging
import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from http import HTTPStatus
from typing import Final, Literal, TypeVar

import msgspec
from msgspec.structs import replace

from fencepost.client import api
from fencepost.client.application.arguments import (
    Duration,
    RetryOn,
    check_resolution,
    split_name,
    to_call,
    to_retry_on,
    to_seconds,
    to_timestamp,
    to_webhook_body,
    to_whole_units,
    with_durations,
    without_none,
)
from fencepost.client.application.bulk import BulkOptions, Filters, bulk_steps
from fencepost.client.application.change_warnings import log_notes, log_unfinished_runs, log_warnings
from fencepost.client.application.errors import (
    Conflict,
    NotDone,
    NotFound,
    OutcomeUnknown,
    Refused,
    Unavailable,
    WaitTimeout,
)
from fencepost.client.application.retries import Retrier, checked_key, new_key
from fencepost.client.application.submission_checks import run_submission_checks
from fencepost.client.application.submissions import (
    CallOptions,
    JobOptions,
    NewJob,
    TaskJob,
    batch_body,
    batches_of,
    checked_jobs,
    job_body,
    outcome_of,
    refuse_oversized,
    task_job,
)
from fencepost.client.application.task_call import TaskCall
from fencepost.client.application.task_notes import task_notes
from fencepost.client.application.values import equals_json, to_json
from fencepost.client.bulk import BulkResult
from fencepost.client.messages import Steps
from fencepost.models.calls import Change, Read
from fencepost.models.common import LOST_RESULT_CODES, JobStateName, ScheduleName
from fencepost.models.definitions import Applied
from fencepost.models.jobs import (
    BASE64_NOT_DECODED,
    CANCEL_JOB,
    RESCHEDULE_JOB,
    SUBMIT_JOB,
    SUBMIT_JOBS,
    JobBatchResult,
    JobChanged,
    JobForm,
    JobName,
    JobOrder,
    RescheduleBody,
    describe_unsuccessful_duplicate,
)
from fencepost.models.outstanding import UnfinishedForm
from fencepost.models.resolutions import (
    RESOLVE,
    RESOLVE_PERIOD,
    RESOLVE_RANGE,
    UNDO,
    Decision,
    PeriodResolved,
    RangeResolved,
    ResolveBody,
    Resolved,
    ResolvePeriodBody,
    ResolveRangeBody,
)
from fencepost.models.runs import CANCEL_RUN, RERUN, CancelBody, RerunBody, RunForm, RunMoved, ShowForm
from fencepost.models.schedules import (
    DELETE_SCHEDULE,
    DISABLE_SCHEDULE,
    ENABLE_SCHEDULE,
    TRIGGER_SCHEDULE,
    DisableBody,
    EnableBody,
    ManualBody,
    ScheduleDeleted,
    ScheduleForm,
    ScheduleSwitched,
    Triggered,
)
from fencepost.worker.task import interruptible_run
from fencepost.worker.task_policy import with_task_defaults

T = TypeVar("T")
Status = TypeVar("Status", JobForm, ShowForm)

FINISHED: Final = frozenset({"Succeeded", "Failed", "Cancelled", "Quiesced", "Skipped"})
FIRST_POLL_S: Final = 0.05
MAX_POLL_S: Final = 2.0
PAGE_ROWS: Final = 200
_CONFLICT: Final = (
    "job {name!r} exists and has a different task, arguments or timeout; it may be the same work, so compare it with"
    " `client.job(...).status()` before you submit anything again"
)
_KEY_REUSED: Final = (
    "this key was used for a different request, which may have submitted job {name!r} with other settings; check the"
    " job's effects before you submit it under a new key"
)


@dataclass(frozen=True, slots=True)
class Operations:
    """Each method yields the requests and delays of the client method with the same name."""

    retrier: Retrier

    def submit(
        self,
        task: TaskCall | str,
        options: JobOptions,
        *,
        args: Mapping[str, object] | None = None,
        run_timeout: Duration | None = None,
        retry_on: RetryOn | None = None,
        on_unknown: Literal["hold", "prove", "release"] | None = None,
    ) -> Steps[JobChanged]:
        run_submission_checks()
        job = task_job(task, options, CallOptions(run_timeout, retry_on, on_unknown), args)
        return self._accept_equal_job(self._submit(job.body, job.options.key), job.call, job.options)

    def submit_many(
        self, jobs: Mapping[str, TaskCall | NewJob], shared: JobOptions, call_options: CallOptions
    ) -> Steps[dict[str, JobChanged | Exception]]:
        """Return each job's result or final error. Raises `NotDone` only if no job was submitted."""
        key = new_key() if shared.key is None else checked_key(shared.key)
        prepared = []
        for job_id, job in checked_jobs(jobs):
            options = replace(shared, id=job_id)
            if job.delay is not None or job.at is not None:
                options = replace(options, delay=job.delay, at=job.at)
            prepared.append(task_job(job.task, options, call_options, job.args))
        run_submission_checks()
        results: dict[str, JobChanged | Exception] = {}
        oversized = refuse_oversized(prepared)
        try:
            for batch in batches_of(job for job in prepared if job.options.id not in oversized):
                while undecided := [job for job in batch if job.options.id not in results]:
                    yield from self._submit_batch(undecided, key, results, is_new=shared.key is None)
        except (NotDone, OutcomeUnknown) as error:
            if isinstance(error, NotDone) and not results:
                raise
            message = f"only {len(results)} of {len(prepared)} jobs have a result; repeat the call with key={key!r}"
            cause = error.__cause__ or error  # without the advice to repeat one request under its own key
            raise OutcomeUnknown(
                f"{message}. Last error: {cause}", key=key, code=error.code, status=error.status
            ) from error
        results.update(oversized)
        return {job_id: results[job_id] for job_id in jobs}

    def _submit_batch(
        self, batch: Sequence[TaskJob], key: str, results: dict[str, JobChanged | Exception], *, is_new: bool
    ) -> Steps[None]:
        """Add to `results` those of the jobs that the rate limit allows, which is at least one."""
        body = batch_body(batch)
        call = Change(SUBMIT_JOBS.path, JobBatchResult, body=body)
        decided = (yield from self.retrier.change(call, key, is_new=is_new)).results
        results.update((each.job.id, each.job) for each in decided if each.job)  # before a further request can fail
        submissions = {
            job.options.id: self._accept_equal_job(outcome_of(result), job.call, job.options)
            for job, result in zip(batch, decided, strict=True)
            if result.error is None or result.error.status != HTTPStatus.TOO_MANY_REQUESTS
        }
        for job_id, submission in submissions.items():
            try:
                results[job_id] = yield from submission
            except (Refused, TypeError) as error:
                results[job_id] = error
            except OutcomeUnknown as error:
                if error.code not in {*LOST_RESULT_CODES, "key_reused"}:
                    raise
                results[job_id] = error

    def _accept_equal_job(
        self, submission: Steps[JobChanged], call: Mapping[str, object], options: JobOptions
    ) -> Steps[JobChanged]:
        """Submit a call, and return the existing job if it conflicts only in how equal values are written.

        The server compares JSON, in which it cannot tell the amount "1.10" from the version "1.10". Likewise, it takes a
        repeat for another request if a deployment has changed the task's defaults since the key's first use.
        """
        try:
            return (yield from submission)
        except (Refused, OutcomeUnknown) as conflict:
            is_reused = conflict.code == "key_reused"
            if not (is_reused or (isinstance(conflict, Conflict) and conflict.code == "job_conflict")):
                raise
            # Voters advise another key, which would repeat the work if this is the same job.
            conflict.args = (
                (_KEY_REUSED if is_reused else _CONFLICT).format(name=f"{options.namespace}/{options.id}"),
            )
            try:
                job = yield from self.job_status(options.namespace, options.id)
            except NotDone as error:
                if isinstance(error, Refused) or isinstance(conflict, OutcomeUnknown):
                    raise conflict from None
                raise
            if job.call is not None and call["timeout_ms"] is None:
                # A deployment may have added, changed or removed the task's own timeout since.
                call = {**call, "timeout_ms": job.call.timeout_ms}
            without_marks = dict.fromkeys(("unset", "defaults", "base64_args"), msgspec.UNSET)
            if job.call is None or not equals_json(
                call, _set_fields(msgspec.structs.replace(job.call, **without_marks))
            ):
                raise
        found = {name: getattr(job, name) for name in ("namespace", "id", "state", "run_id", "at")}
        warning = describe_unsuccessful_duplicate(job.id, job.state)
        existing = JobChanged(**found, created=False, again=False, warnings=[warning] if warning else msgspec.UNSET)
        log_warnings(existing)
        return existing

    def submit_webhook(
        self, endpoint: str, options: JobOptions, *, body: object = "{}", method: str | None = None
    ) -> Steps[JobChanged]:
        run_submission_checks()
        webhook = {"endpoint": endpoint, "body": to_webhook_body(body), "method": method}
        return self._submit(job_body({"webhook": without_none(webhook)}, options), options.key)

    def _submit(self, body: bytes, key: str | None) -> Steps[JobChanged]:
        call = Change(SUBMIT_JOB.path, JobChanged, body=body)
        return self._change_checking_bytes(call, key)

    def _change_checking_bytes(self, call: Change[T], key: str | None) -> Steps[T]:
        """Send a change. Raises TypeError if a connected worker would not decode the bytes in its arguments."""
        try:
            return (yield from self.retrier.change(call, key))
        except Refused as fault:
            if fault.code == BASE64_NOT_DECODED:
                raise TypeError(str(fault)) from None
            raise

    def job_status(self, namespace: str, job_id: str) -> Steps[JobForm]:
        return (yield from self.retrier.read(api.job(namespace=namespace, id=job_id))).value

    def cancel_job(self, namespace: str, job_id: str, *, key: str | None = None) -> Steps[JobChanged]:
        return self.retrier.change(CANCEL_JOB.call(JobName(namespace, job_id)), key)

    def reschedule_job(
        self, namespace: str, job_id: str, at: datetime | None, delay: Duration | None, key: str | None
    ) -> Steps[JobChanged]:
        """Postpone a job; raise TypeError unless exactly one of `at` and `delay` is given."""
        if (at is None) == (delay is None):
            raise TypeError("pass exactly one of at and delay")
        delay_ms = to_whole_units("delay", delay, per_second=1_000)
        body = RescheduleBody(namespace, job_id, at=to_timestamp("at", at), delay_ms=delay_ms)
        return self.retrier.change(RESCHEDULE_JOB.call(body), key)

    def wait_for_job(
        self, namespace: str, job_id: str, timeout: Duration | None = None, *, existed: bool = False
    ) -> Steps[JobForm]:
        """Poll a job until it finishes; see `Client.wait`. `existed` means that its submission was acknowledged."""
        return self._poll(api.job(namespace=namespace, id=job_id), f"job {job_id!r}", timeout, existed=existed)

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
        **settings: object,
    ) -> Steps[Applied]:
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
        return self.apply({"schedules": [fields | without_none(settings)]}, force=force, key=key)

    def apply(
        self, definitions: Mapping[str, object], *, force: bool = False, key: str | None = None
    ) -> Steps[Applied]:
        if isinstance(schedules := definitions.get("schedules"), list | tuple):
            definitions = {**definitions, "schedules": [with_task_defaults(each) for each in schedules]}
        converted = with_durations(definitions)
        call = api.apply(msgspec.Raw(to_json(converted)), force=force)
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
    ) -> Steps[ScheduleSwitched]:
        body = DisableBody(*split_name(schedule), until=to_timestamp("until", until), hold=hold)
        paused = yield from self.retrier.change(DISABLE_SCHEDULE.call(body), key)
        log_unfinished_runs(schedule, paused)
        return paused

    def resume(self, schedule: str, *, catch_up: bool = False, key: str | None = None) -> Steps[ScheduleSwitched]:
        return self.retrier.change(ENABLE_SCHEDULE.call(EnableBody(*split_name(schedule), catch_up=catch_up)), key)

    def delete(self, schedule: str, *, key: str | None = None) -> Steps[ScheduleDeleted]:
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
    ) -> Steps[Triggered]:
        run_submission_checks()
        if force and not because:
            raise ValueError("force needs a reason for the audit log, such as because='the first run was a test'")
        values = dict(sorted((params or {}).items()))
        body = ManualBody(*split_name(schedule), "allow" if allow_overlap else None, values, force, period)
        return self.retrier.change(TRIGGER_SCHEDULE.call(body).with_query(because=because), key)

    def cancel(self, run_id: str, *, key: str | None = None) -> Steps[RunMoved]:
        return self.retrier.change(CANCEL_RUN.call(CancelBody(run_id)), key)

    def rerun(
        self,
        run_id: str,
        *,
        succeeded: bool = False,
        force: bool = False,
        current: bool = False,
        run_timeout: Duration | None = None,
        key: str | None = None,
    ) -> Steps[RunMoved]:
        timeout_ms = to_whole_units("run_timeout", run_timeout, per_second=1_000)
        body = RerunBody(run_id, succeeded=succeeded, force=force, current=current, timeout_ms=timeout_ms)
        return self.retrier.change(RERUN.call(body), key)

    def rerun_many(
        self,
        options: BulkOptions,
        *,
        succeeded: bool,
        force: bool,
        permanent: bool,
        may_have_run: bool,
        current: bool,
        run_timeout: Duration | None,
    ) -> Steps[BulkResult]:
        timeout_ms = to_whole_units("run_timeout", run_timeout, per_second=1_000)
        if options.state == "Pending" or set(options.state or ()) == {"Pending"}:
            if any((succeeded, force, permanent, may_have_run, current, timeout_ms)):
                raise TypeError('state="Pending" only ends the wait of retries, and takes no option of a rerun')
            return bulk_steps(self.retrier, "retry_now", options)
        return bulk_steps(
            self.retrier,
            "rerun",
            options,
            timeout_ms,
            succeeded=succeeded,
            force=force,
            permanent=permanent,
            may_have_run=may_have_run,
            current=current,
        )

    def cancel_many(self, options: BulkOptions, *, backfilled: bool) -> Steps[BulkResult]:
        return bulk_steps(self.retrier, "cancel", options, backfilled=backfilled)

    def resolve(self, run_id: str, outcome: Decision, because: str, key: str | None) -> Steps[Resolved]:
        check_resolution(outcome, because)
        return self.retrier.change(RESOLVE.call(ResolveBody(run_id, outcome)).with_query(because=because), key)

    def resolve_many(self, options: BulkOptions, outcome: Decision, because: str) -> Steps[BulkResult]:
        check_resolution(outcome, because)
        return bulk_steps(self.retrier, "resolve", options, resolution=(outcome, because), undo=outcome == UNDO)

    def resolve_period(
        self, schedule: str, outcome: Decision, period: str, because: str, key: str | None
    ) -> Steps[PeriodResolved]:
        check_resolution(outcome, because)
        body = ResolvePeriodBody(*split_name(schedule), period, outcome)
        return self.retrier.change(RESOLVE_PERIOD.call(body).with_query(because=because), key)

    def resolve_range(
        self, schedule: str, outcome: Decision, since: datetime, until: datetime, because: str, key: str | None
    ) -> Steps[RangeResolved]:
        check_resolution(outcome, because)
        namespace, name = split_name(schedule)
        first, last = to_timestamp("since", since), to_timestamp("until", until)
        if first is None or last is None:
            raise TypeError("since and until must be datetimes, not None")
        body = ResolveRangeBody(namespace=namespace, name=name, first=first, last=last, outcome=outcome)
        return self.retrier.change(RESOLVE_RANGE.call(body).with_query(because=because), key)

    def get_run(self, run_id: str) -> Steps[ShowForm]:
        return (yield from self.retrier.read(api.run(run_id))).value

    def wait(self, run_id: str, timeout: Duration | None = None) -> Steps[ShowForm]:
        return self._poll(api.run(run_id), f"run {run_id}", timeout)

    def _poll(
        self, call: Read[Status], subject: str, timeout: Duration | None, *, existed: bool = False
    ) -> Steps[Status]:
        """Repeat a read with backoff until its state is final. Raises like `Client.wait`, naming `subject`."""
        mono_s, delay_s = self.retrier.mono_s, FIRST_POLL_S
        deadline_s = math.inf if timeout is None else mono_s() + to_seconds("timeout", timeout)
        run = interruptible_run()
        while True:
            if run is not None:
                run.raise_if_cancelled()
            try:
                status = (yield from self.retrier.read(call, deadline_s - mono_s())).value
            except Unavailable as error:
                last_seen, delay_s = str(error), MAX_POLL_S
            except NotFound as error:
                if not existed:
                    raise
                message = f"{subject} was pruned or lost in a restore, and may have run; check its effects"
                raise OutcomeUnknown(message, code=error.code, status=error.status) from error
            else:
                existed = True
                if status.state in FINISHED:
                    return status
                if status.state == "Unknown":
                    raise _unknown_run_error(subject, status)
                last_seen = f"it is {status.state}"
            if (left_s := deadline_s - mono_s()) <= 0:
                raise WaitTimeout(f"timed out waiting for {subject}: {last_seen}")
            yield min(delay_s, left_s)
            delay_s = min(1.5 * delay_s, MAX_POLL_S)

    def page_of_runs(
        self, schedule: str | None, state: str | None, filters: Filters, cursor: str
    ) -> Steps[tuple[list[RunForm], str | None]]:
        """Fetch the runs after `cursor` (empty at first) and the next cursor (None at the end), omitting skipped ranges."""
        call = api.runs(schedule=schedule, state=state, before=cursor or None, limit=PAGE_ROWS)
        call = call.with_query(**filters.query())
        if filters.outstanding and not cursor:
            yield from self._log_unfinished(api.unfinished(call))
        page = yield from self.retrier.read(call)
        return [row for row in page.value if isinstance(row, RunForm)], page.next_page

    def page_of_schedules(self, namespace: str | None, cursor: str) -> Steps[tuple[list[ScheduleForm], str | None]]:
        """Fetch the schedules after `cursor` (empty at first) and the next cursor (None at the end)."""
        match = None if namespace is None else f"{namespace}/"
        page = yield from self.retrier.read(api.schedules(match=match, after=cursor or None, limit=PAGE_ROWS))
        return [row for row in page.value if namespace in {None, row.namespace}], page.next_page

    def page_of_jobs(
        self, state: JobStateName | None, filters: Filters, order: JobOrder, cursor: str
    ) -> Steps[tuple[list[JobForm], str | None]]:
        """Fetch the jobs after `cursor` (empty at first) and the next cursor (None at the end)."""
        call = api.jobs(state=state, after=cursor or None, limit=PAGE_ROWS).with_query(**filters.query())
        if filters.outstanding and not cursor:
            yield from self._log_unfinished(api.unfinished(call, only_jobs=True))
        page = yield from self.retrier.read(call.with_query(order=order))
        return list(page.value), page.next_page

    def _log_unfinished(self, call: Read[UnfinishedForm]) -> Steps[None]:
        """Log the number of required runs that a list of outstanding work leaves out, if there are any."""
        found = (yield from self.retrier.read(call)).value
        if found.count or found.is_capped:
            logging.getLogger("fencepost.client").warning("besides the outstanding work, %s", found.summary)


def _set_fields(struct: msgspec.Struct) -> dict[str, object]:
    fields = msgspec.structs.asdict(struct).items()
    return {name: list(each) if isinstance(each, tuple) else each for name, each in fields if each is not msgspec.UNSET}


def _unknown_run_error(subject: str, status: JobForm | ShowForm) -> OutcomeUnknown:
    message = f"{subject} may have run or may still be running"
    if status.idempotent is True:
        message += "; it is idempotent, so a retry may follow once its stop is confirmed, and you can wait again"
    return OutcomeUnknown(f"{message}; see `fencepost show {status.run_id}`", code="run_unknown")
