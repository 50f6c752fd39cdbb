"""The changes that a user can make. Each has a confirmation dialog, a request body and a result message."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

from msgspec import UNSET, UnsetType

from fencepost.client import api, review
from fencepost.client.formatting import plural
from fencepost.client.records import describe_cancel_reply, may_be_complete
from fencepost.console.chains import Fetch, check_backfill, check_rerun, recheck_rerun
from fencepost.console.context import PageContext
from fencepost.console.dialogs import attestation, backfilling, bulk_preview, manual_run, pausing, resolving
from fencepost.console.dialogs.bulk import dependants_data, run_timeout_ms
from fencepost.console.dialogs.cautions import cited_parameters, load_second_run
from fencepost.console.filters import since_presets
from fencepost.models.bulk import BulkAction
from fencepost.models.calls import Mutation
from fencepost.models.common import ScheduleName
from fencepost.models.deliveries import ENABLE_ENDPOINT, REDELIVER, RedeliverBody, Redelivered
from fencepost.models.jobs import CANCEL_JOB, JobChanged, JobName
from fencepost.models.outstanding.resolutions import RESOLVE, RESOLVE_PERIOD, RESOLVE_RANGE
from fencepost.models.recovery.attestations import ATTEST, ATTEST_HOST
from fencepost.models.runs import CANCEL_RUN, RERUN, RETRY_NOW, CancelBody, RerunBody, RetryNowBody, RunMoved, ShowForm
from fencepost.models.schedules import (
    BACKFILL_SCHEDULE,
    DISABLE_SCHEDULE,
    ENABLE_SCHEDULE,
    REPEATS_MANUAL_RUN,
    TRIGGER_SCHEDULE,
    BackfillBody,
    Backfilled,
    BackfillForm,
    DisableBody,
    EnableBody,
    ManualBody,
    ScheduleSwitched,
    Triggered,
)
from fencepost.models.status.cluster import (
    ACCEPT_CLOCK,
    DRAIN,
    FREEZE,
    UNDRAIN,
    UNFREEZE,
    Drained,
    EmptyBody,
    Frozen,
    WorkerBody,
)

Form: TypeAlias = Mapping[str, str]
DialogData: TypeAlias = Mapping[str, object]

MAX_BULK: Final = 400
"""Schedules per bulk action; a credential's rate limit allows a burst of 500."""
_NO_OTHER_RUNS: Final[DialogData] = {"parameters": (), "awaited": None, "doubted": ()}


@dataclass(frozen=True)
class Action[B, T]:
    """A change offered at `act/NAME`, confirmed in the template `actions/NAME.html`.

    Attributes:
        body: builds the request from the submitted form.
        load: fetches the dialog's data.
        describe: explains a successful response.
        not_run: explains why a committed change launched nothing; returns "" if it did.
        awaits_stop: whether a committed change has only asked running work to stop.
        bulk_field: a form field of comma-separated values, each of which becomes a separate change.
        other_role: the role whose token the dialog asks for, if the user's own may not make the change.
        recheck: explains why a submitted form must not be sent; returns None if it may be.
    """

    name: str
    mutation: Mutation[B, T]
    body: Callable[[Form], B]
    load: Callable[[PageContext], Awaitable[DialogData]] | None = None
    describe: Callable[[T], str] = lambda _: ""
    not_run: Callable[[T], str] = lambda _: ""
    awaits_stop: Callable[[T], bool] = lambda _: False
    bulk_field: str | None = None
    other_role: str | None = None
    recheck: Callable[[Form, Fetch], Awaitable[str | None]] | None = None


@dataclass(frozen=True)
class SelectionAction:
    """A change to every run or job that matches a page's filter."""

    name: str
    verb: BulkAction

    async def load(self, ctx: PageContext) -> DialogData:
        return await bulk_preview.load_dialog(self.verb, ctx)


AnyAction: TypeAlias = Action[Any, Any] | SelectionAction


# ---- dialog data


async def _load_run(ctx: PageContext) -> DialogData:
    """Return dialog data with the run that `run_id` names, read through the cache; `run` is None if unavailable."""
    return _run_data((await ctx.read(api.run(ctx.params["run_id"]))).value)


def _run_data(run: ShowForm | None) -> DialogData:
    dependants = () if run is None else run.dependants or ()
    return {"run": run, "may_be_complete": run is not None and may_be_complete(run), **dependants_data(dependants)}


async def _load_repeat(ctx: PageContext) -> DialogData:
    """Return the data of a rerun's or redelivery's dialog. Without the run, it has no caution or mark, and offers nothing."""
    fetched = await ctx.fetch(api.run(ctx.params["run_id"]))
    if (run := fetched.value) is None:
        return {**_run_data(None), **_NO_OTHER_RUNS, "count": 0, "error": fetched.error}
    if ctx.param("upstream") and run.state == "Quiesced" and not run.resolution:
        error = "it stopped without a result, so first answer whether its work was done."
        return {**_run_data(run), **_NO_OTHER_RUNS, "count": 0, "error": error, "canceller": None, "errors": ()}
    return {
        **_run_data(run),
        "fields": _with_mark(ctx.params, run.mark),
        "error": None,
        "canceller": review.describe_canceller(run),
        "errors": run.errors,
        **await _load_other_runs(ctx, run),
    }


async def _load_resolution(ctx: PageContext) -> DialogData:
    """Return the data of the dialog that resolves a run. Another run may be the reason to answer "done"."""
    run = (await ctx.fetch(api.run(ctx.params["run_id"]))).value
    return {**_NO_OTHER_RUNS, "run": run, "parameters": await cited_parameters((run and run.reasons) or (), ctx.fetch)}


async def _load_other_runs(ctx: PageContext, work: ShowForm | BackfillForm) -> DialogData:
    """Return the values of `other_runs.html`. While the same work is unfinished, the dialog offers nothing."""
    chain = await (check_rerun(work, ctx.fetch) if isinstance(work, ShowForm) else check_backfill(work, ctx.fetch))
    data = {
        "parameters": await cited_parameters(work.reasons or (), ctx.fetch),
        "awaited": chain.awaited_id,
        "doubted": chain.doubted,
    }
    return data if chain.obstacle is None else {**data, "count": 0, "error": chain.obstacle}


def _with_mark(fields: Form, mark: str | UnsetType) -> Form:
    """Add the mark of what a dialog shows. That of the button which opened it wins, because it may be older."""
    return {"mark": mark, **fields} if mark else fields


async def _load_schedules(ctx: PageContext) -> DialogData:
    """Fetch the bulk dialog's matching schedules: disabled ones if `only` is "disabled", else enabled ones."""
    match, only = ctx.param("match"), ctx.param("only")
    fetched = await ctx.fetch(api.schedules(match=match, limit=MAX_BULK + 1).with_query(only=only))
    rows = [row for row in fetched.rows if row.enabled is (only != "disabled")]
    names = [f"{row.namespace}/{row.name}" for row in rows]
    return {
        **_bulk_dialog_data("schedule", names, more=fetched.next_page is not None, error=fetched.error),
        "match": match,
        "shown_pauses": ",".join(map(pausing.pause_mark, rows[:MAX_BULK])),
    }


def _bulk_dialog_data(field: str, values: Sequence[str], *, more: bool, error: str | None = None) -> DialogData:
    """Return a bulk action's dialog data, with the first `MAX_BULK` values joined in one form field."""
    batch = values[:MAX_BULK]
    return {
        "fields": {field: ",".join(batch)},
        "count": len(batch),
        "more": more or len(values) > MAX_BULK,
        "error": error,
    }


async def _load_backfill(ctx: PageContext) -> DialogData:
    """Fetch the backfill dialog's preview, unless the range is missing or the cluster is frozen."""
    if ctx.param("edit") or not (ctx.param("from") and ctx.param("to")):
        return {"needs_range": True}
    if (since := await ctx.frozen_since()) is not None:
        error = f"the cluster is frozen since {since}"
        return {"needs_range": False, "preview": None, "count": 0, "error": error, **_NO_OTHER_RUNS}
    form = await backfilling.with_scheduled_range(ctx.params, ctx.fetch)
    preview = await ctx.fetch(api.preview_backfill(backfilling.request_body(form)))
    count = len(preview.value.creates) if preview.value else 0
    fields = _with_mark(form, preview.value.mark if preview.value else UNSET)
    data = {"needs_range": False, "fields": fields, "preview": preview.value, "count": count, "error": preview.error}
    return {**data, **(await _load_other_runs(ctx, preview.value) if preview.value else _NO_OTHER_RUNS)}


async def _load_redelivery(ctx: PageContext) -> DialogData:
    """Fetch the redelivery dialog's preview, by default for the last 24 hours."""
    presets = since_presets(ctx.now)
    fields = {"endpoint": ctx.params["endpoint"], "since": ctx.param("since") or presets[24]}
    preview = await ctx.fetch(api.preview_redelivery(_redeliver_all_body(fields)))
    count, more_from = (preview.value.count, preview.value.more_from) if preview.value else (0, None)
    return {"fields": fields, "presets": presets, "count": count, "more_from": more_from, "error": preview.error}


async def _load_enable(ctx: PageContext) -> DialogData:
    found = await ctx.fetch(api.schedules(schedule=ctx.params["schedule"]))
    row = next(iter(found.rows), None)
    return {**await load_second_run(ctx, row), "shown_pauses": pausing.pause_mark(row) if row else ""}


async def _load_freeze(ctx: PageContext) -> DialogData:
    """Count the Active and Cancelling runs for the freeze dialog."""
    status = (await ctx.read(api.status())).value
    return {"running": status and sum(status.runs.get(state, 0) for state in ("Active", "Cancelling"))}


async def _load_unfreeze(ctx: PageContext) -> DialogData:
    """Fetch the unfreeze dialog's data: up to 50 overdue schedules, those that would start, and the Pending count."""
    upcoming = api.upcoming(until=f"{ctx.now:%Y-%m-%dT%H:%M:%SZ}", limit=50)
    status, due = await asyncio.gather(ctx.fetch(api.status()), ctx.fetch(upcoming))
    waiting = status.value and status.value.runs.get("Pending", 0)
    return {"due": due, "starts": [row for row in due.rows if row.starts], "waiting": waiting}


# ---- request bodies; a time without an offset is in the zone that the field `in` names


def _split_name(full_name: str) -> tuple[str, str]:
    """Split `NAMESPACE/NAME` at the first slash, without validation."""
    namespace, _, name = full_name.partition("/")
    return namespace, name


def _enable_body(form: Form) -> EnableBody:
    """Build the request to resume the form's schedule, without catch-up."""
    return EnableBody(*_split_name(form["schedule"]))


def _disable_body(form: Form) -> DisableBody:
    return DisableBody(*_split_name(form["schedule"]), pausing.end_of(form), hold=form.get("hold") == "true")


def _job_name(form: Form) -> JobName:
    return JobName(form["namespace"], form["id"])


def _cancel_body(form: Form) -> CancelBody:
    """Build the request to cancel the run in the form's `run_id`."""
    return CancelBody(form["run_id"])


def _rerun_body(form: Form) -> RerunBody:
    """Build a rerun request from the form's `run_id`, `succeeded`, `force`, `current`, `run_timeout` and `mark`."""
    succeeded, force = form.get("succeeded") == "true", form.get("force") == "true"
    current = form.get("current") == "true"
    return RerunBody(
        form["run_id"],
        succeeded=succeeded,
        force=force,
        current=current,
        timeout_ms=run_timeout_ms(form),
        mark=form.get("mark"),
    )


def _redeliver_all_body(form: Form) -> RedeliverBody:
    """Build a redelivery request from the form's `endpoint` and `since`."""
    return RedeliverBody(endpoint=form["endpoint"], since=form["since"])


# ---- result messages


def _describe_cancel(result: RunMoved | JobChanged) -> str:
    has_run = result.state == "Cancelled" and result.run_id
    return describe_cancel_reply(result.state) + (" Its page shows whether it had started." if has_run else "")


def _describe_warnings(result: RunMoved | Backfilled | ScheduleSwitched) -> str:
    return " ".join(f"Warning: {each}." for each in result.warnings or ())


def _describe_backfill(result: Backfilled) -> str:
    queued = f"{plural(len(result.runs), 'run is', 'runs are')} queued, oldest first."
    if count := sum(each.why == REPEATS_MANUAL_RUN for each in result.left):
        queued += f" {plural(count, 'occurrence is', 'occurrences are')} left out, so that no manual run is repeated."
    return f"{queued} {_describe_warnings(result)}".rstrip()


def _describe_empty_backfill(result: Backfilled) -> str:
    if result.runs:
        return ""
    return f"No run was created: no occurrence in this period is left to run. {_describe_warnings(result)}".rstrip()


def _is_cancelling(result: RunMoved | JobChanged) -> bool:
    return result.state == "Cancelling"


def _describe_redelivery(result: Redelivered) -> str:
    """Return the numbers of queued and omitted deliveries as text, asking for a repeat if more remain."""
    omitted = f" Omitted: {len(result.left)}." if result.left else ""
    return f"Queued for redelivery: {len(result.runs)}.{omitted}{' Repeat for the rest.' if result.more_from else ''}"


def _describe_disable(result: ScheduleSwitched) -> str:
    return f"{_describe_notes(result)} {_describe_paused_runs(result)}".strip()


def _describe_notes(result: ScheduleSwitched) -> str:
    return " ".join(f"Note: {each}." for each in result.notes or ())


def _describe_paused_runs(result: ScheduleSwitched) -> str:
    """Return how many runs the pause suspends or lets start, or an empty string if there are none."""
    if result.held:
        return f"{plural(result.pending_runs or 0, 'run is', 'runs are')} suspended until the schedule is enabled."
    if not result.open_runs:
        return ""
    runs = plural(result.open_runs, "unfinished run")
    return (
        f"{runs} can still start or continue. To suspend queued runs and retries, use Suspend on the schedule’s page."
    )


def _describe_enable(result: ScheduleSwitched) -> str:
    return f"{_describe_warnings(result)} {_describe_left_out(result)}".strip()


def _describe_left_out(result: ScheduleSwitched) -> str:
    if not result.skipped:
        return ""
    return f"The pause left out {plural(result.skipped.count, 'occurrence')}, which only a backfill runs."


def _describe_drain(result: Drained) -> str:
    """Return a sentence that gives only the worker's number of unfinished attempts."""
    return f"The worker has {plural(result.open_attempts, 'unfinished attempt')}."


def _describe_freeze(result: Frozen) -> str:
    """Return a sentence on the effect of a freeze or unfreeze, or that the cluster was already in that state."""
    if result.unchanged:
        return "The cluster was already frozen." if result.frozen else "The cluster was not frozen."
    return "No new runs start until the cluster is unfrozen." if result.frozen else "Due runs start now."


RERUN_RUN: Final = Action(
    "rerun", RERUN, _rerun_body, _load_repeat, _describe_warnings, other_role="operator", recheck=recheck_rerun
)
RESOLVE_RUN: Final = Action("resolve", RESOLVE, resolving.run_body, _load_resolution, resolving.describe_run)
ACTIONS: Final[Sequence[AnyAction]] = (
    Action("cancel", CANCEL_RUN, _cancel_body, _load_run, _describe_cancel, awaits_stop=_is_cancelling),
    SelectionAction("cancel-all", "cancel"),
    Action("cancel-job", CANCEL_JOB, _job_name, None, _describe_cancel, awaits_stop=_is_cancelling),
    Action(
        "attest",
        ATTEST,
        attestation.attempt_body,
        attestation.load_attempt,
        attestation.describe_attempt,
        other_role="recovery",
    ),
    Action(
        "attest-host",
        ATTEST_HOST,
        attestation.host_body,
        attestation.load_host,
        attestation.describe_host,
        other_role="recovery",
    ),
    RERUN_RUN,
    SelectionAction("rerun-all", "rerun"),
    Action("retry-now", RETRY_NOW, lambda form: RetryNowBody(form["run_id"]), _load_run, _describe_warnings),
    SelectionAction("retry-now-all", "retry_now"),
    RESOLVE_RUN,
    SelectionAction("resolve-all", "resolve"),
    Action("resolve-period", RESOLVE_PERIOD, resolving.period_body, describe=resolving.describe_period),
    Action(
        "resolve-range",
        RESOLVE_RANGE,
        resolving.range_body,
        resolving.load_range,
        resolving.describe_range,
        not_run=resolving.describe_empty_range,
    ),
    Action(
        "redeliver",
        REDELIVER,
        lambda form: RedeliverBody(form["run_id"], mark=form.get("mark")),
        _load_repeat,
        recheck=recheck_rerun,
    ),
    Action("redeliver-all", REDELIVER, _redeliver_all_body, _load_redelivery, _describe_redelivery),
    Action[ManualBody, Triggered](
        "trigger",
        TRIGGER_SCHEDULE,
        manual_run.request_body,
        manual_run.load_dialog,
        describe=manual_run.describe_result,
        recheck=manual_run.recheck_period,
        not_run=lambda run: "Skipped, because an earlier run has not finished." if run.state == "Skipped" else "",
    ),
    Action[BackfillBody, Backfilled](
        "backfill",
        BACKFILL_SCHEDULE,
        backfilling.request_body,
        _load_backfill,
        describe=_describe_backfill,
        not_run=_describe_empty_backfill,
    ),
    Action("disable", DISABLE_SCHEDULE, _disable_body, describe=_describe_disable, recheck=pausing.recheck_disable),
    Action("hold", DISABLE_SCHEDULE, _disable_body, describe=_describe_disable, recheck=pausing.recheck_hold),
    Action(
        "disable-all",
        DISABLE_SCHEDULE,
        _disable_body,
        _load_schedules,
        _describe_notes,
        bulk_field="schedule",
        recheck=pausing.recheck_disable,
    ),
    Action("enable", ENABLE_SCHEDULE, _enable_body, _load_enable, _describe_enable, recheck=pausing.recheck_enable),
    Action(
        "enable-all",
        ENABLE_SCHEDULE,
        _enable_body,
        _load_schedules,
        _describe_warnings,
        bulk_field="schedule",
        recheck=pausing.recheck_enable,
    ),
    Action("endpoint-on", ENABLE_ENDPOINT, lambda form: ScheduleName(*_split_name(form["endpoint"]))),
    Action("drain", DRAIN, lambda form: WorkerBody(form["worker"]), describe=_describe_drain),
    Action("undrain", UNDRAIN, lambda form: WorkerBody(form["worker"])),
    Action("accept-clock", ACCEPT_CLOCK, lambda _: EmptyBody()),
    Action("freeze", FREEZE, lambda _: EmptyBody(), _load_freeze, _describe_freeze),
    Action("unfreeze", UNFREEZE, lambda _: EmptyBody(), _load_unfreeze, _describe_freeze),
)
