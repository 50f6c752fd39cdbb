"""The settings and change history on a schedule's page."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec import UNSET

from fencepost.cli.text.schedule_text import describe_cutover
from fencepost.client.records import describe_idempotent, value_changes
from fencepost.console.panels.changes import group_changes
from fencepost.console.times import duration, parse_time
from fencepost.models.definitions import ScheduleBody
from fencepost.models.facts import ValueChange
from fencepost.models.runs import EventForm
from fencepost.models.schedules import ScheduleForm

_OVERLAP: Final = frozendict(
    {
        "skip": "skip the new run",
        "queue_one": "queue only the newest run",
        "queue_all": "queue every run",
        "cancel_previous": "cancel the previous run",
        "allow": "run concurrently",
    }
)
_LATE: Final = frozendict({"latest": "latest only", "all": "all missed runs", "none": "none"})


@dataclass(frozen=True, slots=True)
class Edit:
    """A change to a schedule or one of its runs; `because` is the user's stated reason."""

    at: str
    who: str
    what: str
    because: str | None
    values: Sequence[ValueChange] = ()
    run_id: str | None = None


def edits(events: Sequence[EventForm]) -> list[Edit]:
    """Return a schedule's history rows, newest first, from the audit events of its definition and of its work."""
    found = [
        Edit(each.at, each.actor, _describe_edit(each), each.evidence, value_changes(each))
        for each in events
        if not _is_of_work(each)
    ]
    found += [
        Edit(each.at, each.who, f"{each.verb} {each.what}", each.because, run_id=each.run_id)
        for each in group_changes(filter(_is_of_work, events))
    ]
    return sorted(found, key=lambda edit: parse_time(edit.at), reverse=True)


def _is_of_work(event: EventForm) -> bool:
    return event.run_id is not None or event.op == "resolve"


def settings(schedule: ScheduleForm, definition: ScheduleBody | None) -> Iterator[tuple[str, str, bool]]:
    """Yield (label, value, show as code) for each of a schedule's settings.

    `definition` is None if the user may not read it, which omits the command, image and timeout.
    """
    if schedule.cutover:
        yield "Cutover", describe_cutover(schedule.cutover), False
    if definition and definition.command:
        yield "Command", shlex.join(definition.command.argv), True
    if definition and definition.pod and definition.pod.image:
        yield "Image", definition.pod.image, True
    if schedule.endpoint:
        yield "Endpoint", f"{schedule.namespace}/{schedule.endpoint}", False
    if schedule.task:
        yield "Task", schedule.task, True
    if schedule.params:
        yield "Parameters", ", ".join(schedule.params), True
    if timeout := timeout_s(definition):
        yield "Timeout", duration(timeout), False
    yield from _policies(schedule)


def _policies(schedule: ScheduleForm) -> Iterator[tuple[str, str, bool]]:
    """Yield the settings that do not describe the target."""
    if schedule.required:
        yield "Required", "yes: every occurrence must succeed or be resolved", False
    if schedule.required_by_default:
        yield "Required", "yes, by default: every occurrence must succeed or be resolved", False
    if schedule.required_within_s:
        yield "Late after", duration(schedule.required_within_s), False
    if schedule.idempotent is not UNSET:
        yield "Idempotent", describe_idempotent(idempotent=schedule.idempotent), False
    if schedule.once:
        yield "Once", f"per {schedule.once.per}, as {schedule.once.id}", False
    if schedule.overlap:
        yield "On overlap", _OVERLAP.get(schedule.overlap, schedule.overlap), False
    if late := schedule.catch_up:
        latest_start = schedule.latest_start or f"up to {duration(late.window_s or 0)} late"
        window = "" if late.policy == "none" else f", {latest_start}"
        yield "Catch-up", _LATE.get(late.policy, late.policy) + window, False
    yield "Attempts", str(schedule.attempts or "until the deadline"), False
    if schedule.exclude:
        yield "Excluded", ", ".join(schedule.exclude), False
    if shift := schedule.shift:
        further = f", and then {shift.days} more" if shift.days else ""
        yield "Shift", f"to the {shift.to} business day{further}", False
    yield "Pool", f"{schedule.pool}, in group {schedule.group}" if schedule.group else schedule.pool, False
    yield "Retention", duration(schedule.retention_s), False


def timeout_s(definition: ScheduleBody | None) -> float | None:
    """Return the target's timeout; None if it has none or the definition is unavailable."""
    timeout_ms = definition and getattr(definition.targets[0], "timeout_ms", None)
    return timeout_ms / 1_000 if timeout_ms else None


def _describe_edit(event: EventForm) -> str:
    """Return "changed KEYS", or the action (such as "restored it") if the event lists no keys."""
    if event.fact and event.fact.keys:
        return f"changed {', '.join(event.fact.keys)}"
    return "restored it" if event.to_state == "revived" else f"{event.to_state} it"
