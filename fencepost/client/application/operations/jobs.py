"""Submits and lists one-off jobs."""

from __future__ import annotations  # `help` then shows the public names of types

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Final, Unpack

import msgspec

from fencepost.client import api
from fencepost.client.application.arguments import to_webhook_body, without_none
from fencepost.client.application.change_warnings import log_warnings
from fencepost.client.application.errors import Conflict, NotDone, OutcomeUnknown, Refused
from fencepost.client.application.operations.base import BaseOperations, Page, Pages, read_rows
from fencepost.client.application.options import Filters, JobOptions, WebhookOptions, filter_query
from fencepost.client.application.results import JobChange, JobStatus
from fencepost.client.application.retries import checked_key, new_key
from fencepost.client.application.submission_checks import run_submission_checks
from fencepost.client.application.submissions import (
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
from fencepost.client.messages import Steps
from fencepost.models.calls import Change
from fencepost.models.common import LOST_RESULT_CODES, JobStateName
from fencepost.models.jobs import (
    SUBMIT_JOB,
    SUBMIT_JOBS,
    JobBatchResult,
    JobChanged,
    JobName,
    JobOrder,
    describe_unsuccessful_duplicate,
)
from fencepost.worker.engine.python_tasks.encoding.values import equals_json

# ruff: noqa: A002 - `id` is a released parameter name

_CONFLICT: Final = (
    "job {name!r} exists and has a different task, arguments or timeout; it may be the same work, so compare it with"
    " `client.job(...).status()` before you submit anything again"
)
_KEY_REUSED: Final = (
    "this key was used for a different request, which may have submitted job {name!r} with other settings; check the"
    " job's effects before you submit it under a new key"
)


class JobOperations(BaseOperations):
    """The clients' methods for one-off jobs."""

    def submit(
        self,
        task: TaskCall | str,
        *,
        namespace: str,
        id: str,
        args: Mapping[str, object] | None = None,
        **options: Unpack[JobOptions],
    ) -> Steps[JobChange]:
        """Submit a one-off job that calls a task, now or later.

        Submitting an `id` again with equal arguments returns the existing job, and neither moves nor restarts it.

        Arguments are sent as JSON, and only the task's annotations restore other types, such as a `Decimal`.

        Args:
            task: `fencepost.call(function, ...)`, which type checkers verify, or the name of a task that you cannot import.
            id: your name for the job, unique in the namespace.
            args: the arguments of a task that is given by name. The worker converts plain JSON to the annotated types.
            delay: time until the job is due; alternatively `at`. By default it is due now.
            deadline: how long after its due time the job may first start. By default a late job still runs.
            run_timeout: how long each attempt may run.
            retry: the retry policy for confirmed failures, such as `{"attempts": 3}`. Its keys override the task's.
            retry_on: retry only after these exceptions.
            on_unknown: how long an Unknown job keeps its slot; by default the task's. It is not retried while Unknown.
            pool: the worker pool; by default the task's, or else `default`.
            group: the job's customer or other group. Groups take turns, and the pool's `per_group` limits each.
            retention: how long the finished job is kept and its `id` finds it; by default 7 days. After that, the `id` of
                a job that launched raises `Conflict` for 400 days, unless this is under 7 days or the job is idempotent.
            required: unless it succeeds, the job stays outstanding until it is resolved. It overrides the task's,
                and is true if neither sets it.
            required_within: a required job that is unfinished this long after its due time is late; by default 24 hours.
            idempotent: whether a repeat is harmless; by default as the task declares.
            key: to repeat a call that raised `OutcomeUnknown`, that error's `key`.

        Raises:
            Conflict: the `id` is in use with another task or other arguments, or its job was cancelled before it launched.
            TypeError: a value in `args` has no JSON form, or would not arrive equal. Nothing was submitted.
            ValueError: `idempotent` is True, but the task declares False.

        Example:
            job = client.submit(fencepost.call(charge, order=42), namespace="shop", id="customer-7/order-42", delay=60)
        """
        run_submission_checks()
        job = task_job(JobName(namespace, id), task, args, options)
        return self._accept_equal_job(self._submit(job.body, options.get("key")), job)

    def submit_many(
        self, jobs: Mapping[str, TaskCall | NewJob], *, namespace: str, **options: Unpack[JobOptions]
    ) -> Steps[dict[str, JobChange | Exception]]:
        """Submit many one-off jobs, 200 per request, and return their handles by ID.

        Each job is accepted or refused on its own, as by `submit`. The options apply to all. The call is not atomic,
        and the client's timeout applies to each request.

        Args:
            jobs: maps each job's ID to `fencepost.call(...)` or a `NewJob`.

        Raises:
            BatchError: some jobs were refused. The others were submitted.
            OutcomeUnknown: the call was interrupted. Repeat it with the error's `key`.

        Example:
            client.submit_many({f"customer-7/order-{n}": fencepost.call(charge, order=n) for n in orders}, namespace="shop")
        """
        earlier_key = options.get("key")
        key = new_key() if earlier_key is None else checked_key(earlier_key)
        prepared = []
        for job_id, job in checked_jobs(jobs):
            own = options.copy()
            if job.delay is not None or job.at is not None:
                own.update({"delay": job.delay, "at": job.at})
            if job.group is not None:
                own["group"] = job.group
            prepared.append(task_job(JobName(namespace, job_id), job.task, job.args, own))
        run_submission_checks()
        results: dict[str, JobChanged | Exception] = {}
        oversized = refuse_oversized(prepared)
        try:
            for batch in batches_of(job for job in prepared if job.name.id not in oversized):
                while undecided := [job for job in batch if job.name.id not in results]:
                    yield from self._submit_batch(undecided, key, results, is_new=earlier_key is None)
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
            job.name.id: self._accept_equal_job(outcome_of(result), job)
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

    def _accept_equal_job(self, submission: Steps[JobChanged], submitted: TaskJob) -> Steps[JobChanged]:
        """Submit a call, and return the existing job if it conflicts only in how equal values are written.

        The server compares JSON, in which it cannot tell the amount "1.10" from the version "1.10". Likewise, it takes a
        repeat for another request if a deployment has changed the task's defaults since the key's first use.
        """
        name, call = submitted.name, submitted.call
        try:
            return (yield from submission)
        except (Refused, OutcomeUnknown) as conflict:
            is_reused = conflict.code == "key_reused"
            if not (is_reused or (isinstance(conflict, Conflict) and conflict.code == "job_conflict")):
                raise
            # Voters advise another key, which would repeat the work if this is the same job.
            conflict.args = ((_KEY_REUSED if is_reused else _CONFLICT).format(name=f"{name.namespace}/{name.id}"),)
            try:
                job = (yield from self.retrier.read(api.job(namespace=name.namespace, id=name.id))).value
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
        found = {field: getattr(job, field) for field in ("namespace", "id", "state", "run_id", "at")}
        warning = describe_unsuccessful_duplicate(job.id, job.state)
        existing = JobChanged(**found, created=False, again=False, warnings=[warning] if warning else msgspec.UNSET)
        log_warnings(existing)
        return existing

    def submit_webhook(
        self,
        endpoint: str,
        *,
        namespace: str,
        id: str,
        body: object = "{}",
        method: str | None = None,
        **options: Unpack[WebhookOptions],
    ) -> Steps[JobChange]:
        """Submit a one-off job that delivers a webhook at least once.

        Args:
            endpoint: the name of an endpoint in the namespace.
            body: a `str` or UTF-8 `bytes` is sent verbatim, and any other value as JSON.
            deadline: how long after its due time the webhook is retried. The other options are those of `submit`.
        """
        run_submission_checks()
        webhook = without_none({"endpoint": endpoint, "body": to_webhook_body(body), "method": method})
        return self._submit(job_body(JobName(namespace, id), {"webhook": webhook}, options), options.get("key"))

    def _submit(self, body: bytes, key: str | None) -> Steps[JobChanged]:
        call = Change(SUBMIT_JOB.path, JobChanged, body=body)
        return self._change_checking_bytes(call, key)

    def jobs(
        self, *, state: JobStateName | None = None, order: JobOrder = "id", **options: Unpack[Filters]
    ) -> Pages[JobStatus]:
        """Iterate over one-off jobs, without their `call`. See `runs` for the filters.

        They are sorted by namespace and ID or, with `order="newest"`, with the latest due time first.
        """
        call = api.jobs(state=state).with_query(**filter_query(options))
        call = call.with_query(prefix=options.get("prefix") or None)

        def read_page(cursor: str | None) -> Page[JobStatus]:
            if options.get("outstanding") and cursor is None:
                yield from self._log_unfinished(api.unfinished(call, only_jobs=True))
            page = yield from read_rows(self.retrier, call.with_query(order=order, after=cursor))
            return page.value, page.next_page

        return read_page


def _set_fields(struct: msgspec.Struct) -> dict[str, object]:
    fields = msgspec.structs.asdict(struct).items()
    return {name: list(each) if isinstance(each, tuple) else each for name, each in fields if each is not msgspec.UNSET}
