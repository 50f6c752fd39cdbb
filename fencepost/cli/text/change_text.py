"""Output for changes and their dry runs."""

from collections.abc import Iterator, Sequence
from typing import Final, TypeGuard

from msgspec import Struct, structs

from fencepost.cli.output import Bad, ByDestination, Good, LabeledCommand, Page, Part
from fencepost.cli.text.resolution_text import format_resolved
from fencepost.client.formatting import cell, plural
from fencepost.client.lost_hosts import bulk_rerun, shared_mark
from fencepost.client.queued_runs import name_runs
from fencepost.client.records import describe_cancel_reply
from fencepost.client.rerun_dependants import describe_starts
from fencepost.client.results import Result
from fencepost.models.common import ActionForm, Decided
from fencepost.models.definitions import AppliedSchedule, PreviewForm, PrunedSchedule
from fencepost.models.deliveries import NotSent, RedeliveryForm
from fencepost.models.jobs import JobChanged
from fencepost.models.once import PERIOD_HELD, PERIOD_POSSIBLY_HELD, UPSTREAM_SETTLED
from fencepost.models.outstanding.resolutions import PARTLY_DONE, RESOLVED_REASONS, RangeResolved, Resolved
from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.recovery.attestations import (
    Attested,
    AttestedAttempt,
    HostAttested,
    IncarnationAttested,
    RetiredIncarnation,
    SkippedMeanwhile,
)
from fencepost.models.runs import RunMoved
from fencepost.models.schedules import (
    MAX_RUNS,
    MAY_HAVE_RUN_REASONS,
    REPEATS_MANUAL_RUN,
    REPLAYABLE,
    Backfilled,
    BackfillForm,
    LeftForm,
    ScheduleSwitched,
    Triggered,
    UnresolvedForm,
)
from fencepost.models.skip_reasons import SKIP_REASONS

NO_OCCURRENCES: Final = "no occurrences in this range"
_OMITTED: Final = {
    "has_run": "already has a run",
    "pruned": "its history was pruned, and it may have run",
    "earlier_definition": "an earlier definition covered this period, and it may have run",
    "restored": "it was due before a restore, and may have run",
    "unknown_times": "a wrong clock skipped this period, and the times that were due in it are unknown",
    "period_held": "another run or a resolution holds its period",
    "period_possibly_held": "its period may have had a run",
    "has_succeeded": "a worker reported that its work succeeded",
    "still_alive": "a worker is still running it",
    REPEATS_MANUAL_RUN: "a manual run has done or is doing its work, or that of a dependant",
    MAX_RUNS: "beyond the schedule's max_runs",
    PARTLY_DONE: "reported as partly done",
    "resolved_done": "resolved as done",
    "resolved_not_needed": "resolved as not needed",
}
_UNLISTED: Final = (
    "action",
    "again",
    "before_creation",
    "cautions",
    "created",
    "definition_notes",
    "dependants",
    "freed_pools",
    "may_have_run",
    "needs_single_rerun",
    "rerun_refusal",
    "queued",
)
_REFUSED_RERUNS: Final = {
    "may_have_run": "may have run after the backup from which the cluster was restored",
    "has_succeeded": "reported success, so it may have run",
    "still_alive": "may have run, and was last seen running",
}
_MAX_FOLLOW_UPS: Final = 20
_NOT_CANCELLED: Final = frozenset({"Cancelling", "Succeeded", "Failed", "Quiesced"})
"""The states other than Cancelled that a cancellation returns. A rerun or a rescheduling returns none of them."""
_LABELS: Final = {
    "replaces": "replaces the occurrence due",
    "resolved": "passed over, because resolved",
    "left": "omitted",
    "notes": "note",
}
"""Text labels for response fields whose JSON names are unclear."""
_LIMITS_OF_ATTESTATION: Final = (
    "An attestation neither cancels a permit nor undoes an effect, and it does not say whether the work was done."
    " Only you vouch that work outside Fencepost has stopped."
)


def format_outcome(result: Result[Struct]) -> Page:
    """Format a committed change: a status line, then `field: value` lines, including fields from newer servers.

    An attestation or backfill also gets hints on how to run the skipped occurrences.
    """
    value = result.value_or_none
    return format_resolved(value) if isinstance(value, Resolved | RangeResolved) else _format_fields(result)


def _format_fields(result: Result[Struct]) -> Page:
    value = result.value_or_none
    status: str = Good("done")
    if is_skipped(value):
        status = "recorded, not launched"
    elif isinstance(value, Backfilled) and not value.runs:
        status = Bad("no run was created")
    if isinstance(value, Decided) and value.again:
        status = f"{status} (earlier request with this key)"
    lines: list[Part] = [status, *_field_lines(result)]
    if isinstance(value, Attested | IncarnationAttested | HostAttested):
        return [ByDestination(terminal=list(describe_attestation(value)), pipe=lines), *_attestation_hints(value)]
    if isinstance(value, Triggered) and value.queued_behind:
        withdraw = f"fencepost cancel {value.run_id} --pending"
        label = "queued: it starts after the schedule's earlier runs have finished; to cancel it"
        lines.append(LabeledCommand(label, withdraw))
    if isinstance(value, Backfilled):
        lines += _backfill_hints(value.left)
    lines += _dependant_hints(value)
    if isinstance(value, RunMoved | JobChanged) and value.state in _NOT_CANCELLED:
        lines.append(describe_cancel_reply(value.state))
    return lines


def _attestation_hints(value: Attested | IncarnationAttested | HostAttested) -> Iterator[str]:
    """Yield the work that an attestation lets start, and the commands that follow it."""
    for skipped in value.skipped or ():
        yield from _offer("to run them", skipped.backfill(include_skipped=True))
    for queue in value.queued or ():
        yield f"{plural(queue.count, 'queued run')} of {cell(queue.schedule)} can now start:"
        yield from name_runs(queue)
    for pool in value.freed_pools or ():
        yield f"Pending runs of the full pool {cell(pool)} may now start; see `fencepost runs`"
    yield from _follow_up_commands(value)


def _offer(purpose: str, action: ActionForm) -> list[str]:
    """Return the line with a command, after that of its caution."""
    caution = [] if action.caution is None else [Bad(f"caution: {cell(action.caution)}")]
    return [*caution, LabeledCommand(purpose, action.command)]


def _dependant_hints(value: Struct | None) -> list[str]:
    """Return the backfill of what a dependant's pause left out, or the dependants that a rerun starts."""
    if isinstance(value, ScheduleSwitched) and value.skipped:
        return _offer("to run them", value.skipped.backfill(include_skipped=False))
    return describe_starts(value.dependants or ()) if isinstance(value, RunMoved) else []


def _follow_up_commands(value: Attested | IncarnationAttested | HostAttested) -> Iterator[str]:
    """Yield the commands that close each attested run, whichever way its work turns out."""
    attempts: Sequence[Attested | AttestedAttempt] = [value] if isinstance(value, Attested) else value.attested
    for each in attempts:
        if each.run_state == "Pending":
            yield f"run {cell(each.run_id)} is idempotent, and will be retried"
    stopped = list({each.run_id: each for each in attempts if each.run_state == "Quiesced"}.values())
    if not stopped:
        return
    yield "next: find out whether each run's work was done; a rerun needs an operator credential"
    if len(stopped) <= _MAX_FOLLOW_UPS:
        for each in stopped:
            yield LabeledCommand("if it was", format_resolve(each.run_id))
            yield from _offer_rerun("if it was not", each)
    else:
        yield from _summarize_follow_ups(stopped)
    # A bulk rerun would refuse or pass over the others, so each of them has its own line above.
    is_plain = [not (each.rerun_refusal or each.needs_single_rerun) for each in stopped]
    if isinstance(value, HostAttested) and len(stopped) > 1 and all(is_plain):
        yield from _offer("to rerun all that you have not resolved", bulk_rerun(value))


def _summarize_follow_ups(stopped: Sequence[Attested | AttestedAttempt]) -> Iterator[str]:
    """Yield the commands with a placeholder, and then those of the runs that need advice of their own."""
    yield LabeledCommand("if it was", format_resolve("RUN"))
    singles = [each for each in stopped if each.rerun_refusal or each.needs_single_rerun or _has_other_run(each)]
    if len(singles) < len(stopped):
        rerun = ActionForm(verb="rerun", run_id="RUN").offered(shared_mark(stopped))
        yield LabeledCommand("if it was not", rerun.command)
    for each in singles:
        yield from _offer_rerun("no plain rerun" if each.rerun_refusal else "if it was not", each)


def _has_other_run(attested: Attested | AttestedAttempt) -> bool:
    reasons = attested.action.reasons if attested.action else ()
    return any(each.is_about_other_runs for each in reasons)


def _offer_rerun(purpose: str, attested: Attested | AttestedAttempt) -> list[str]:
    if attested.rerun_refusal:
        return [f"{purpose}: {_describe_refused_rerun(attested.run_id, attested.rerun_refusal)}"]
    return _offer(purpose, attested.action or ActionForm(verb="rerun", run_id=attested.run_id))


def _describe_refused_rerun(run_id: str, code: str) -> str:
    """Say why no rerun is offered. The override is left to the manual, because it can repeat the work."""
    why = _REFUSED_RERUNS.get(code)
    if why is None:
        return f"run {cell(run_id)} may have run, and cannot be rerun ({cell(code)})"
    return f"run {cell(run_id)} {why}; check its effects, then see `fencepost docs jobs/run-work-again#overrides`"


def _field_lines(result: Result[Struct]) -> Iterator[Part]:
    """Yield a `name: value` line for each response field or list item, except null and `_UNLISTED` fields."""
    decoded = structs.asdict(value) if (value := result.value_or_none) else {}
    for name, raw in result.json.items() if isinstance(result.json, dict) else ():
        field = decoded.get(name, raw)
        if isinstance(value, Triggered) and name == "state" and field == "Pending":
            yield ByDestination(pipe=[f"{name}: {field}"])  # every run that is not skipped begins in that state
        elif name not in _UNLISTED and field is not None:
            label = _LABELS.get(name, name)
            yield from (f"{label}: {_describe_item(item)}" for item in (field if isinstance(field, list) else [field]))


def _describe_item(item: object) -> str:
    match item:
        case AppliedSchedule():
            text = item.describe()
        case PrunedSchedule():
            text = f"{item.namespace}/{item.name}"
        case LeftForm():
            text = f"{item.scheduled_for} ({_OMITTED.get(item.why, item.why)})"
        case SkippedMeanwhile():
            text = f"{plural(item.count, 'occurrence')} of {item.schedule} from {item.first} to {item.last}"
        case UnresolvedForm():
            text = f"{plural(item.count, 'occurrence')} between {item.first} and {item.last} ({item.why}); original times unknown"
        case AttestedAttempt():
            text = f"attempt {item.attempt} of run {item.run_id} is {item.state}, the run {item.run_state}"
        case RetiredIncarnation():
            text = f"incarnation {cell(item.incarnation)} of worker {cell(item.worker)}"
        case NotSent():
            text = f"{item.run_id or item.schedule_id} ({item.why}{f', {item.state}' if item.state else ''})"
        case _:
            text = cell(item)
    return text


def is_skipped(value: object) -> TypeGuard[Triggered]:
    return isinstance(value, Triggered) and value.state == "Skipped"


def skip_reason(run: Triggered) -> str:
    reason = cell(run.reason or None)
    hint = f"; see `fencepost show {run.blocked_by}` for the blocking run" if run.blocked_by else ""
    why = f"{reason}: {SKIP_REASONS[reason]}" if reason in SKIP_REASONS else reason
    return f"run {run.run_id} was recorded as Skipped ({why}){hint}"


def apply_preview(preview: PreviewForm) -> list[Part]:
    lines: list[Part] = [f"would rename {old} to {new}" for new, old in (preview.renames or {}).items()]
    lines += [
        f"would {verb} {name}" + (f": {', '.join(keys)}" if (keys := preview.differences.get(name)) else "")
        for verb, names in (("create", preview.creates), ("change", preview.changes), ("revive", preview.revives))
        for name in names
        if preview.differences.get(name) != ["name"]
    ]
    for kind, names, new in (
        ("pool", preview.pools, preview.new_pools),
        ("endpoint", preview.endpoints, preview.new_endpoints),
    ):
        lines += [f"would {'create' if name in new else 'change'} {kind} {name}" for name in names]
    lines += [f"unchanged {name}" for name in preview.unchanged]
    lines += [*map(Bad, preview.warnings), *(Bad(f"would delete {name}") for name in preview.deletes or ())]
    return [*lines, *(f"note: {each}" for each in preview.notes or ())]


def backfill_preview(preview: BackfillForm) -> Page:
    lines = [
        *(f"would create {at}" for at in preview.creates),
        *(f"would omit {_describe_item(item)}" for item in (*preview.left, *(preview.unresolved or ()))),
        *(Bad(f"warning: {warning}") for warning in preview.warnings or ()),
        *_backfill_hints(preview.left),
    ]
    return lines if preview.creates else [Bad("no run would be created"), *(lines or [NO_OCCURRENCES])]


def _backfill_hints(omitted: Sequence[LeftForm]) -> Iterator[str]:
    """Yield hints that count the omitted occurrences of each kind, and say what would run them."""
    for reasons, hint in (
        ((*REPLAYABLE, UPSTREAM_SETTLED), "skipped; add --include-skipped to run"),
        (RESOLVED_REASONS, "resolved; if that was a mistake, use `fencepost resolve --undo` before you run"),
        ((REPEATS_MANUAL_RUN, PARTLY_DONE), "would repeat work; resolve what is done, or add --succeeded to run"),
        ((MAX_RUNS,), "beyond max_runs; raise that limit, or add --force to run"),
        ((PERIOD_HELD,), "in a held period; check the holder's effects before you name one alone with --force to run"),
        (
            (*MAY_HAVE_RUN_REASONS, PERIOD_POSSIBLY_HELD),
            "may already have run; check the job's effects before you add --force to run",
        ),
    ):
        if count := sum(item.why in reasons for item in omitted):
            yield f"{plural(count, 'occurrence')} {hint} {'it' if count == 1 else 'them'}"
    # The rest of a stopped backfill is among these, although it never launched.
    if count := sum(item.why == "has_run" for item in omitted):
        yield (
            f"{plural(count, 'occurrence has', 'occurrences have')} a run, which may have failed or been cancelled;"
            " see `fencepost why`, and use `fencepost rerun` for work that is missing"
        )


def redelivery_preview(preview: RedeliveryForm) -> Page:
    missed = sum(each.count for each in preview.missed)
    lines = [f"would send {preview.count}: {len(preview.runs)} finished, {missed} missed"]
    if preview.resolved:
        lines.append(f"would pass over {preview.resolved}: resolved")
    if preview.more_from:
        resume = f"--after {preview.cursor}" if preview.cursor else f"--since {preview.more_from}"
        lines.append(f"request limit reached; send these, then repeat with {resume}")
    return lines + [
        f"would omit {row.count} from {row.scheduled_for} to {row.scheduled_until}: the schedule has changed since"
        for row in preview.unclear
    ]


def describe_attestation(value: Attested | IncarnationAttested | HostAttested) -> Iterator[Part]:
    """Yield what was recorded, what that does not mean, and what was skipped meanwhile."""
    attempts: Sequence[Attested | AttestedAttempt] = [value] if isinstance(value, Attested) else value.attested
    subject = "An earlier request with this key recorded" if value.again else "Recorded"
    yield Good(f"{subject} that {plural(len(attempts), 'attempt has', 'attempts have')} stopped.")
    for each in attempts:
        yield f"Run {each.run_id} is {each.run_state}, after attempt {each.attempt}."
    for retired in value.retired if isinstance(value, HostAttested) else ():
        yield f"The lost process of worker {retired.worker} can start no more work."
    yield _LIMITS_OF_ATTESTATION
    for skipped in value.skipped or ():
        count = plural(skipped.count, "occurrence")
        yield f"Meanwhile, {skipped.schedule} skipped {count}, from {skipped.first} to {skipped.last}."
    if value.skipped or any(each.run_state == "Quiesced" for each in attempts):
        yield from ("", "`fencepost recover` takes you through the remaining steps. Or use these commands:")
