"""Summarizes the audit log, one line per request."""

from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from fencepost.client.formatting import plural
from fencepost.client.grouping import group_by
from fencepost.client.records import value_changes
from fencepost.console.panels.jobs import split_job_name
from fencepost.models.facts import Fact, ValueChange
from fencepost.models.outstanding.resolutions import UNDO
from fencepost.models.runs import EventForm

_VERBS: Final = frozendict(
    {
        "accept_clock": "accepted the clocks",
        "acquire": "took over",
        "add": "invited",
        "apply": "applied",
        "attest": "attested",
        "backfill": "backfilled",
        "cancel": "cancelled",
        "cancel_job": "cancelled",
        "delete": "deleted",
        "disable": "disabled",
        "drain": "drained",
        "enable": "enabled",
        "freeze": "froze the cluster",
        "join": "joined",
        "redeliver": "redelivered",
        "replace": "changed the pools of",
        "replace_voter": "replaced",
        "rerun": "reran",
        "reschedule_job": "postponed",
        "restore": "restored",
        "partly_done": "reported as partly done",
        "retry_now": "ended the wait of",
        "revoke": "revoked",
        "rotate": "rotated",
        "trigger": "triggered",
        "undrain": "undrained",
        "unfreeze": "unfroze the cluster",
    }
)
_JOB_OPERATIONS: Final = frozenset({"cancel_job", "reschedule_job"})
_RUN_OPERATIONS: Final = frozenset(
    {"attest", "backfill", "cancel", "partly_done", "redeliver", "rerun", "resolve", "retry_now", "trigger"}
)


@dataclass(frozen=True, slots=True)
class Change:
    """One request, which may have produced several events.

    Attributes:
        what: the verb's object, such as a name or `3 schedules`; may be empty.
        names: the affected objects, if there are several.
        because: the user's stated reason.
        by_voter: it is a takeover, not a user's request.
        is_refused: the request changed nothing, but is recorded because it may be an abuse.
        values: the old and new values of each edited object; its name is empty if it is the only one.
    """

    revision: int
    at: str
    who: str
    verb: str
    what: str
    names: Sequence[str]
    run_id: str | None
    because: str | None
    by_voter: bool
    is_refused: bool
    values: Sequence[tuple[str, Sequence[ValueChange]]]


def group_changes(rows: Iterable[EventForm]) -> list[Change]:
    """Return one display row per series of consecutive audit events with the same revision, actor and operation."""
    groups = groupby(rows, key=lambda row: (row.revision, actor_name(row), row.op))
    return [_summarize_change(part) for _, group in groups for part in group_by(group, _row_key)]


def _row_key(event: EventForm) -> Hashable:
    """Separate the refusals and resolutions that one row cannot describe. Concurrent requests can share a revision."""
    if _is_refused(event):
        return id(event)
    if event.op != "resolve" or event.fact is None:
        return None
    is_range = bool(event.fact.name)
    return id(event) if is_range else event.fact.reason


def actor_name(event: EventForm) -> str:
    """Return the credential's name, preceded by the attester's for an attestation."""
    return f"{event.fact.attester} ({event.actor})" if event.fact and event.fact.attester else event.actor


def _summarize_change(group: Sequence[EventForm]) -> Change:
    """Summarize a group of related audit events as one row."""
    first, count = group[0], len(group)
    op, is_about_runs = first.op, first.op in _RUN_OPERATIONS
    named = (_work_of(row) if is_about_runs else _object_of(row) for row in reversed(group))
    names = tuple(dict.fromkeys(filter(None, named))) if count > 1 else ()
    what = (_work_of(first) or "a run") if is_about_runs else (_object_of(first) or "")
    if op == "acquire":
        what = f"from {first.from_state}" if first.from_state and first.from_state != first.to_state else ""
    elif op in _JOB_OPERATIONS and count > 1:
        what = plural(count, "job")
    elif is_about_runs and len(names) == 1:
        what, names = f"{count} runs of {names[0]}", ()
    elif count > 1:
        what = _count_applied(group) if op == "apply" else f"{count} {'runs' if is_about_runs else 'objects'}"
    verb = _verb_of(first)
    if op == "resolve" and first.fact:
        verb, what = _describe_resolution(first.fact, what)
    reasons = (row.evidence for row in reversed(group) if count == 1 or _object_kind(row) != "pools")
    return Change(
        revision=first.revision,
        at=first.at,
        who=actor_name(first),
        verb=verb,
        what=what,
        names=names,
        run_id=first.run_id if is_about_runs and count == 1 else None,
        because="; ".join(dict.fromkeys(filter(None, reasons))) or None,
        by_voter=op == "acquire",
        is_refused=_is_refused(first),
        values=[
            ((row.why or "") if count > 1 else "", value_changes(row)) for row in reversed(group) if value_changes(row)
        ],
    )


def _is_refused(event: EventForm) -> bool:
    return event.op == "join" and event.to_state == "contested"


def _verb_of(event: EventForm) -> str:
    if _is_refused(event):
        return "was refused for reusing the invitation of"
    if event.fact and event.fact.code == "clock_rewound":
        return "rewound the clock"
    return _VERBS.get(event.op, event.op.replace("_", " "))


def _work_of(event: EventForm) -> str | None:
    """Return the schedule that an event of a run concerns, or its job with the ID as it was submitted."""
    if event.period:
        return f"{event.schedule} for {event.period}"
    return _with_job_id(event.schedule) if event.schedule else None


def _object_of(event: EventForm) -> str | None:
    """Return the name of what an event changed, if that is not a run."""
    if event.op in _JOB_OPERATIONS and event.fact:
        return _with_job_id(f"{event.fact.namespace}/{event.fact.name}")
    return event.why


def _with_job_id(name: str) -> str:
    job = split_job_name(name)
    return f"{job['namespace']}/job:{job['id']}" if job else name


def _describe_resolution(fact: Fact, runs: str) -> tuple[str, str]:
    """Return the verb and object for a resolution of `runs` or, if the fact names a schedule, of its range."""
    what = f"{plural(fact.count or 1, 'occurrence')} of {fact.namespace}/{fact.name}" if fact.name else runs
    if fact.period:
        what = f"{fact.period} of {fact.namespace}/{fact.name}"
    if fact.reason == UNDO:
        return "removed the resolution of", what
    return "resolved", f"{what} as {(fact.reason or '').replace('_', ' ')}"


def _count_applied(group: Sequence[EventForm]) -> str:
    """Summarize an apply: `9 schedules, 1 endpoint and pools`."""
    counts = Counter(map(_object_kind, group))
    parts = [plural(counts[kind], kind) for kind in ("schedule", "endpoint", "definition") if counts[kind]]
    *first, last = [*parts, "pools"] if counts["pools"] else parts
    return f"{', '.join(first)} and {last}" if first else last


def _object_kind(event: EventForm) -> str:
    """Return the kind of object that an apply changed; "definition" if the server is too old to say."""
    return event.fact.code if event.fact and event.fact.code in {"schedule", "endpoint", "pools"} else "definition"
