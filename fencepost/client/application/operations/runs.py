"""Lists runs and pending decisions, and reads, cancels, reruns and resolves single runs."""

from __future__ import annotations  # `help` then shows the public names of types

from typing import Unpack

from fencepost.client import api
from fencepost.client.application.arguments import Duration, check_resolution, checked_run_id, to_whole_units
from fencepost.client.application.operations.base import BaseOperations, Page, Pages, read_rows
from fencepost.client.application.options import Filters, filter_query
from fencepost.client.application.results import PendingDecision, ResolveResult, RunChange, RunStatus, RunSummary
from fencepost.client.messages import Steps
from fencepost.models.outstanding.resolutions import RESOLVE, Decision, ResolveBody
from fencepost.models.runs import CANCEL_RUN, RERUN, CancelBody, RangeForm, RerunBody, RunForm


class RunOperations(BaseOperations):
    """The clients' methods for runs."""

    def cancel(self, run_id: str, *, key: str | None = None) -> Steps[RunChange]:
        """Cancel a run. A launched one is Cancelling until its worker reports, and may still succeed."""
        return self.retrier.change(CANCEL_RUN.call(CancelBody(checked_run_id(run_id))), key)

    def rerun(
        self,
        run_id: str,
        *,
        succeeded: bool = False,
        force: bool = False,
        current: bool = False,
        run_timeout: Duration | None = None,
        key: str | None = None,
    ) -> Steps[RunChange]:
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
        timeout_ms = to_whole_units("run_timeout", run_timeout, per_second=1_000)
        body = RerunBody(
            checked_run_id(run_id), succeeded=succeeded, force=force, current=current, timeout_ms=timeout_ms
        )
        return self.retrier.change(RERUN.call(body), key)

    def resolve(self, run_id: str, outcome: Decision, *, because: str, key: str | None = None) -> Steps[ResolveResult]:
        """Record that a run which ended without success was done, or is not needed. This launches nothing.

        Args:
            run_id: for a one-off job, `job.status().run_id`.
            outcome: `done`, `not_needed`, or `undo` to remove a resolution. After `done`, `rerun` needs `succeeded=True`.
            because: the reason, on one line. It is recorded with the credential's name and the time.

        Raises:
            Conflict: the run is unfinished, Unknown or Succeeded.
        """
        check_resolution(outcome, because)
        return self.retrier.change(
            RESOLVE.call(ResolveBody(checked_run_id(run_id), outcome)).with_query(because=because), key
        )

    def get_run(self, run_id: str) -> Steps[RunStatus]:
        """Fetch a run with its attempts and audit events, or raise `NotFound`."""
        return (yield from self.retrier.read(api.run(checked_run_id(run_id)))).value

    def wait(self, run_id: str, timeout: Duration | None = None) -> Steps[RunStatus]:
        """Wait until a run finishes, successfully or not.

        It returns as soon as the result is committed, and continues through outages and while the run is Cancelling.
        Cancelled or interrupted (Quiesced) work may have been done, so check the result's `started` and
        `reported_result` before you resubmit it.

        Raises:
            WaitTimeout: `timeout` has passed. The run continues.
            OutcomeUnknown: the run is Unknown (code `run_unknown`), or was pruned or lost in a restore (status 404). It
                may have taken effect and may still be running.
            asyncio.CancelledError: a task called `wait`, and was then cancelled, timed out or shut down. A task that
                has already noticed the request to stop can still call `wait` while it cleans up.
        """
        return self.poll(api.run(checked_run_id(run_id)), f"run {run_id}", timeout)

    def runs(
        self, schedule: str | None = None, *, state: str | None = None, **options: Unpack[Filters]
    ) -> Pages[RunSummary]:
        """Iterate over the runs that match every filter, newest first, fetching pages on demand.

        Skipped occurrences that have no run are listed only with `outstanding=True`, after the runs. Consecutive ones
        then share an item, which has an empty `run_id`, and their times and count in its field `outstanding`.

        Args:
            since: the earliest due time to include, and `until` the latest.
            task: a task's name, or `endpoint:NAME` for webhooks.
            prefix: the start of a one-off job's ID.
            host: where the latest attempt ran.
            ended_since: the earliest time at which the work finished.
            outstanding: only required work that has neither succeeded nor been resolved, oldest first.
        """
        call = api.runs(schedule=schedule, state=state).with_query(**filter_query(options))
        call = call.with_query(prefix=options.get("prefix") or None)
        ranges: list[RangeForm] = []

        def read_page(cursor: str | None) -> Page[RunSummary]:
            if options.get("outstanding") and cursor is None:
                yield from self._log_unfinished(api.unfinished(call))
            page = yield from read_rows(self.retrier, call.with_query(before=cursor))
            runs = [row for row in page.value if isinstance(row, RunForm)]
            if options.get("outstanding"):
                ranges.extend(row for row in page.value if isinstance(row, RangeForm))
            if page.next_page is None:  # last, so that a loop which needs each `run_id` still handles every run
                runs += map(_as_summary, ranges)
            return runs, page.next_page

        return read_page

    def decisions(self, schedule: str | None = None, *, namespace: str | None = None) -> Pages[PendingDecision]:
        """Iterate over all work that awaits a person's decision, as `fencepost recover` and the console list it.

        An item is a run, which `rerun` or `resolve` settles, or a range of skipped occurrences, which has no `run_id`
        and needs `backfill` or `resolve_range`. Before you run it, check its `advice` for a risk of repeating work.
        """
        call = api.decisions(namespace=namespace, schedule=schedule)

        def read_page(cursor: str | None) -> Page[PendingDecision]:
            page = yield from read_rows(self.retrier, call.with_query(after=cursor))
            return page.value, page.next_page

        return read_page


def _as_summary(skips: RangeForm) -> RunSummary:
    """Give a range every field of a run, so that a program which reads only runs can count and report it."""
    shared = {name: getattr(skips, name) for name in RunForm.__struct_fields__ if name in RangeForm.__struct_fields__}
    shared["run_id"] = ""
    return RunForm(**shared, idempotency_key="", caught_up=None, late_s=None, beside=False, pool="", endpoint=None)
