"""What keeps a schedule from running, each in one line that ends in the command that resolves it."""

from types import MappingProxyType
from typing import Final

from fencepost.models.schedules import BlockedForm
from fencepost.runner.checkpoint.apply.freeze import Freeze
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.run import UNRESOLVED
from fencepost.runner.ids import instant_text
from fencepost.runner.schedule_spec import LATENESS_MS, Every, ScheduleSpec, window_ms
from fencepost.runner.workers.task_fit import CallTrouble
from fencepost.worker.protocol import WebhookTarget

WAITING: Final = frozenset({"frozen", "no_task"})
"""What keeps a schedule's instants waiting: they are not skipped, and may run once it is over."""
_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))
_RESOLVE: Final = "`fencepost show {run}` says how to resolve it"
_DEPLOY: Final = "`fencepost status` lists the workers"
_STANDS: Final = MappingProxyType(
    {
        RunState.PENDING: "waits to be launched; `fencepost show {run}` says for what",
        RunState.ACTIVE: "still runs; `fencepost cancel {run}` would stop it",
        RunState.CANCELLING: "is being stopped; `fencepost show {run}` says since when",
        RunState.UNKNOWN: f"is Unknown; {_RESOLVE}",
        RunState.SUCCEEDED: "succeeded; `fencepost show {run}` says when",
        RunState.FAILED: "failed; `fencepost show {run}` says how",
        RunState.CANCELLED: "was cancelled; `fencepost show {run}` says by whom",
        RunState.QUIESCED: "is over, and how it ended is not known; `fencepost show {run}` says who attested that",
        RunState.SKIPPED: "was put on record and never launched; `fencepost show {run}` says why",
    }
)


def blocked_form(
    row: Schedule, freeze: Freeze | None, uncertain: Run | None, call: CallTrouble | None
) -> BlockedForm | None:
    """Return what keeps a schedule from running, the first thing to resolve first; None if nothing does.

    Args:
        uncertain: the run in the way whose end nobody can confirm.
        call: what workers say against its call.
    """
    name = name_of(row)
    if row.deleted_ms is not None:
        at = instant_text(row.deleted_ms)
        return BlockedForm("deleted", None, f"deleted at {at}; `fencepost apply` of its file brings {name} back")
    if not row.enabled:
        until = "" if row.resume_ms is None else f" until {instant_text(row.resume_ms)}"
        return BlockedForm("disabled", None, f"disabled{until}; `fencepost enable {name}` plans it again")
    if row.spec.shadow:
        says = "in shadow: its instants are put on record and never run; apply it without `shadow` to run them from then on"
        return BlockedForm("shadow", None, says)
    if freeze is not None:
        since = f"the cluster is frozen since {instant_text(freeze.since_ms)} by {freeze.by}"
        return BlockedForm("frozen", None, f"{since}; `fencepost unfreeze` ends that")
    if uncertain is not None:
        return BlockedForm("blocked", uncertain.run_id, in_the_way(uncertain))
    return None if call is None or not call.waits else BlockedForm("no_task", None, f"{uncalled(call)}; {_DEPLOY}")


def after_freeze(spec: ScheduleSpec) -> str:
    """Return what becomes of the instants of a schedule that fall due while the cluster is frozen."""
    late_s = window_ms(spec) // 1_000
    late = next(f"up to {late_s // size_s} {unit} late" for size_s, unit in _UNITS if late_s % size_s == 0)
    is_dense = isinstance(spec.trigger, Every) and spec.trigger.interval_s * 1_000 < LATENESS_MS
    if isinstance(spec.target, WebhookTarget):
        then = f"all are sent, {late}"
    elif spec.catch_up.policy == "all":
        then = f"the latest {spec.catch_up.limit} run, {late}"
    elif spec.catch_up.policy == "none" or is_dense:
        then = f"only those of the last {LATENESS_MS // 1_000} s run"
    else:
        then = f"the latest one runs, {late}"
    return f"waits for the unfreeze; then {then}; `fencepost unfreeze` ends the freeze"


def uncalled(call: CallTrouble) -> str:
    """Return why nobody makes a schedule's call, and what becomes of its runs."""
    return f"{call.words}; its runs wait for a worker that can be called"


def name_of(row: Schedule) -> str:
    """Return a schedule as people name it."""
    return f"{row.spec.namespace}/{row.spec.name}"


def in_the_way(run: Run) -> str:
    """Return how an open run stands that others of its schedule meet, and what to do about it."""
    return f"a run is in the way: it {stands(run)}"


def stands(run: Run) -> str:
    """Return how a run stands, as a part of a sentence that names it in the next command."""
    is_unresolved = run.state is RunState.CANCELLING and run.reason == UNRESOLVED
    words = f"was cancelled, and its stop is not confirmed; {_RESOLVE}" if is_unresolved else _STANDS[run.state]
    return words.format(run=run.run_id)
