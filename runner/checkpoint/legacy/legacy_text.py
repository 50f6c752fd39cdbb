"""The frozen wording of cluster version 1, which stored sentences where later versions store codes and fields.

Voters hash this text, so changing one character stops a voter during a rolling upgrade or a log replay. Never edit it.
Current wording is in `runner/notification_text.py` and `runner/management/forms/fact_text.py`.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.text_template import fill, parse
from fencepost.runner.ids import format_timestamp

EVENT_WHY: Final = {
    "acquired": "epoch {epoch}",
    "after": "run {run_id} succeeded",
    "attested": "attested by {attester}[, with all of incarnation {incarnation}]",
    "backup": "{voter}'s tables up to entry {index}",
    "claimed": "{worker}/{incarnation}",
    "clock_accepted": "the clocks as they stand are meant",
    "credential": "credential {name} ({role}[, pools {pools: }][, namespaces {namespaces: }])",
    "endpoint": "endpoint {namespace}/{name}",
    "endpoint_state": "{namespace}/{name}",
    "failed": "[{reason}]",
    "lost": "{reason}",
    "notification": "{reason} [{namespace}/]{name}",
    "permitted": "token {token}",
    "pools": "pools",
    "redelivered": "until {until}",
    "rerun": "[despite what was heard: {despite}]",
    "restored": "generation {generation}",
    "resumed": "watched by {worker}/{incarnation}",
    "schedule": "{namespace}/{name}[: {keys:, }][, until {until}]",
    "schedule:catch_up": "{namespace}/{name}, catching up",
    "skipped": "{reason} {namespace}/{name} {scheduled_for}[ to {until}][, {count} in all]",
    "superseded": "cancel_previous: [triggered with key {key}][run {run_id} succeeded][{scheduled_for} fell due]",
    "worker": "{worker}",
}
"""Templates for an event's `why`, by `code:reason` or by code."""
EVENT_EVIDENCE: Final = {
    "attested": "{statement} ({evidence})[; despite what was heard: {despite}]",
    "blocked": "run {run_id} is open",
    "credential:invitation": "only the invitation that {invited_by} made",
    "credential:invitation_used": "refused: host {host} came with an invitation that another one had used",
    "credential:joined": "host {host}",
    "credential:older_token": "only its older value",
    "endpoint_state:delivered": "it took a delivery, the last one of {run_id}",
    "endpoint_state:failed": "{count} tries in a row failed, the last one of {run_id}",
    "failed": "exit code {exit_code}, ended {ended_at}[; {message}]",
    "http_failed": "HTTP {http_status}, ended {ended_at}[; {message}]",
    "lost": "[{message}]",
    "pools": "{limits:, }",
    "stopped": "exit code {exit_code}, ended {ended_at}[; {message}]",
    "stopped:not_consumed": "never consumed[; {message}]",
}
_CANDIDATES: Final = {
    "accept_clock": ("clock_accepted",),
    "acquire": ("acquired",),
    "admit": ("permitted",),
    "after": ("after",),
    "attest": ("attested",),
    "backup": ("backup",),
    "endpoint": ("endpoint_state",),
    "finish": ("failed",),
    "lose": ("lost",),
    "materialise": ("skipped",),
    "notice": ("notification",),
    "redeliver": ("redelivered", "skipped"),
    "rerun": ("rerun",),
    "restore": ("restored",),
    **dict.fromkeys(("add", "rotate", "revoke", "join"), ("credential",)),
    **dict.fromkeys(("apply", "delete", "disable", "enable"), ("pools", "endpoint", "schedule:catch_up", "schedule")),
    **dict.fromkeys(("cancel", "displace"), ("superseded",)),
    **dict.fromkeys(("drain", "undrain"), ("worker",)),
}
"""The templates that each operation's `why` may match, most specific first."""
_REPORTS: Final = {
    "accepted": "accept execution_id={execution_id}",
    "attested": "attested by {attester}: " + EVENT_EVIDENCE["attested"],
    "failed": "finish Failed[ exit_code={exit_code}][ http_status={http_status}]",
    "forfeited": "forfeit",
    "handed_over": "hand_over",
    "lost": "lose {reason}",
    "quiet": "quiet",
    "stopped": "confirm_stopped consumed={consumed} exit_code={exit_code}",
    "succeeded": "finish Succeeded[ exit_code={exit_code}][ http_status={http_status}]",
}
_REPORT: Final = re.compile(r"(.*?)(?: by (\S+)/(\S+) from (its|another) ledger)?(?:: (.*))?")
_MIB: Final = 1 << 20
UNKNOWN_PREFIX: Final = "outcome_unknown: "
"""Workers put this before their explanation of an unknown outcome."""
REVOKED_WORKER: Final = "credential {} (worker"
"""How the `why` of a worker credential's event begins."""

_TYPES: Final[dict[str, str]] = {
    "failed": "schedule.run.failed",
    "recovered": "schedule.run.recovered",
    "unknown": "schedule.run.unknown",
    "missed": "schedule.run.missed",
    "succeeded": "schedule.run.succeeded",
    "overdue": "schedule.overdue",
    "no_worker": "pool.no_worker",
    "voter_away": "voter.away",
    "endpoint_off": "endpoint.off",
    "test": "notice.test",
}

_TEXTS: Final[dict[str, str]] = {
    "failed": "{name} failed{why}: its run of {planned}. See `fencepost show {run_id}`.",
    "recovered": "{name} is well again: its run of {planned} succeeded.",
    "succeeded": "{name} succeeded: its run of {planned}.",
    "unknown": (
        "{name}: nobody can tell how its run of {planned} ended{why}. It is not repeated by itself."
        " `fencepost show {run_id}` says what is known, and what to do."
    ),
    "missed": (
        "{name} did not run, planned for {planned}{more}: it could not start in time, and was not caught up."
        " See `fencepost why {name}`."
    ),
    "missed, frozen": "{name} did not run, planned for {planned}{more}: the cluster was frozen.",
    "overdue": "{name} is overdue: no run has succeeded since {planned}. See `fencepost runs --schedule {name}`.",
    "endpoint_off": (
        "Endpoint {name} said twice that it is gone (410), so nothing is sent to it any more."
        " `fencepost endpoint enable {name}` goes on."
    ),
    "no_worker": (
        "Runs wait in pool {name}, and for 5 minutes there was no worker to take them. `fencepost status` lists the"
        " workers; start one that serves this pool, `fencepost undrain` one, or read the log of one that takes nothing."
    ),
    "no_worker, over": "Pool {name} has a worker again, or nothing waits in it any more.",
    "voter_away": "Voter {name} has been away for 5 minutes. If one more goes, nothing is started any more.",
    "voter_away, over": "Voter {name} is back.",
    "test": "This is a test of {name}. Nothing has happened.",
}
_SUBJECT_TYPES: Final = {"endpoint_off": "endpoint", "no_worker": "pool", "voter_away": "voter"}

_encoder = msgspec.json.Encoder(order="deterministic")


def event_text(templates: Mapping[str, str], fact: Fact) -> str | None:
    """Fill the template for the fact's `CODE:REASON`, else its `CODE`; None if there is none or the text is empty."""
    return fill(templates.get(f"{fact.code}:{fact.reason}") or templates.get(fact.code, ""), fact) or None


def parse_event(op: str, why: str | None, evidence: str | None) -> Fact | None:
    """Recover the fields of a version 1 event, or return None if its text matches no template."""
    for key in _CANDIDATES.get(op, ()) if why else ():
        if (fields := parse(EVENT_WHY[key], why or "")) is not None:
            code, _, reason = key.partition(":")
            if evidence and code in {"attested", "lost"}:
                fields |= parse(EVENT_EVIDENCE[code], evidence) or {}
            return _to_fact({"code": code, "reason": reason or None, **fields})
    return None


def report_line(report: Fact, *, is_delivery: bool) -> str:
    """Return a report as a line of `Attempt.evidence`, without the timestamp."""
    template = _REPORTS[report.code]
    if report.code in {"succeeded", "failed"}:
        status = "[ http_status={http_status}]" if is_delivery else " exit_code={exit_code}"
        template = f"finish {report.code.capitalize()}{status}"
    if report.same_ledger is not None:
        template += f" by {{worker}}/{{incarnation}} from {'its' if report.same_ledger else 'another'} ledger"
    return " ".join(fill(template + "[: {message}]", report).split())


def parse_report(line: str) -> Fact:
    """Recover the fields of a line of `Attempt.evidence`. An unrecognized line has the code `text`."""
    at, _, text = line.partition(" ")
    if (attested := parse(_REPORTS["attested"], text)) is not None:
        fields = {"code": "attested", **attested}
    else:
        fields = _report_fields(text)
    return _to_fact({"at": at, **fields}) or Fact("text", at=at, message=text)


def _report_fields(text: str) -> dict[str, object]:
    """Parse a legacy report line into `Fact` fields; return an empty dict if no template matches."""
    match = _REPORT.fullmatch(text)
    assert match is not None, "every single line matches"
    head, worker, incarnation, ledger, message = match.groups()
    for code, template in _REPORTS.items():
        if (fields := parse(template, head)) is not None:
            source = {"worker": worker, "incarnation": incarnation, "same_ledger": ledger and ledger == "its"}
            return {"code": code, "message": message, **source, **{k: v for k, v in fields.items() if v != "None"}}
    return {}


def _to_fact(fields: Mapping[str, object]) -> Fact | None:
    """Convert parsed fields to a `Fact`, or return None if they are invalid."""
    try:
        return msgspec.convert(fields, Fact, strict=False)
    except msgspec.ValidationError:
        return None


def still_alive_text(owner_evidence: str | None, alive: Sequence[Attempt], *, of_incarnation: bool) -> str:
    """Return the `heard` field of a `still_alive` refusal: the evidence that a job may be running.

    For one attempt, that is `owner_evidence` or else its last sign of life. For an incarnation, all of these are joined.
    """

    def last_line(attempt: Attempt) -> str:
        """Return the attempt's newest `cannot_tell` evidence line, or an empty string."""
        return next((line for line in reversed(attempt.evidence.split("\n")) if " lose cannot_tell" in line), "")

    if not of_incarnation:
        return owner_evidence or last_line(alive[-1])
    lines = [f"{each.run_id} {each.n}: {last_line(each)}" for each in alive]
    return "; ".join(lines if owner_evidence is None else [owner_evidence, *lines])


def quota_usage(namespace: str, unit: str, used: int, limit: int, added: int) -> str:
    """Return the version 1 sentence on quota usage, for the `holds` field of a `namespace_full` refusal."""
    if unit == "definitions":
        return f"{namespace} has {used} of {limit} definitions, and this adds {added}"
    return f"the definitions of {namespace} take {used / _MIB:.1f} of {limit // _MIB} MiB, and this adds {added / _MIB:.1f}"


def notification_body(style: str, rule: str, news: Sequence[NotificationEvent], count: int) -> str:
    """Return a webhook notification's version 1 JSON body: event objects for style `events`, else sentences as `text`.

    `count` is the total number of events, of which `news` may list only some.
    """
    if style == "events":
        events = [_notification_json(each) for each in news]
        return _encoder.encode({"notice": rule, "count": count, "events": events}).decode()
    lines = [_notification_sentence(each) for each in news]
    if count > len(news):
        lines.append(f"… and {count - len(news)} more: `fencepost runs` lists them.")
    return _encoder.encode({"text": "\n".join(lines)}).decode()


def notification_env(news: Sequence[NotificationEvent], count: int) -> dict[str, str]:
    """Return `FENCEPOST_SUBJECT` and `FENCEPOST_NOTICE` (the events with job output) in the version 1 wording.

    `count` includes events that `news` omits. Control characters other than newline and tab are removed.
    """
    lines = [_notification_sentence(each) for each in news]
    parts = [
        f"{line}\n\n{each.output.strip()}" if each.output else line for line, each in zip(lines, news, strict=True)
    ]
    more = [f"… and {count - len(news)} more."] if count > len(news) else []
    subject = lines[0].split(". ")[0].rstrip(".") + (f", and {count - 1} more" if count > 1 else "")
    fields = {"FENCEPOST_SUBJECT": subject, "FENCEPOST_NOTICE": "\n\n".join([*parts, *more])}
    return {name: "".join(each for each in text if each >= " " or each in "\n\t") for name, text in fields.items()}


def _notification_sentence(event: NotificationEvent) -> str:
    """Return the version 1 sentence for a notification event."""
    planned = "" if event.planned_ms is None else format_timestamp(event.planned_ms)
    more = "" if event.until_ms is None else f" to {format_timestamp(event.until_ms)}, {event.count} times"
    template = _TEXTS.get(f"{event.kind}, {'over' if event.is_over else event.reason}", _TEXTS[event.kind])
    return template.format(
        name=event.subject, why=_notification_cause(event), planned=planned, more=more, run_id=event.run_id
    )


def _notification_cause(event: NotificationEvent) -> str:
    """Return a suffix such as ` (exit code 1)`, or an empty string if the event has no cause."""
    if event.reason == "timeout":
        return " (timeout)"
    statuses = [
        *([f"exit code {event.exit_code}"] if event.exit_code is not None else []),
        *([f"HTTP status {event.http_status}"] if event.http_status is not None else []),
    ]
    causes = statuses or ([event.reason.replace("_", " ")] if event.reason else [])
    return f" ({', '.join(causes)})" if causes else ""


def _notification_json(event: NotificationEvent) -> dict[str, object]:
    """Return an event as a version 1 JSON object, without its unset fields."""
    subject_type = _SUBJECT_TYPES.get(event.kind, "schedule")
    fields: dict[str, object] = {
        "type": _TYPES[event.kind],
        "at": format_timestamp(event.at_ms),
        "namespace": event.namespace or None,
        subject_type: event.of,
        "run_id": event.run_id,
        "scheduled_for": None if event.planned_ms is None else format_timestamp(event.planned_ms),
        "scheduled_until": None if event.until_ms is None else format_timestamp(event.until_ms),
        "count": None if event.count == 1 else event.count,
        "reason": event.reason,
        "exit_code": event.exit_code,
        "http_status": event.http_status,
        "is_over": event.is_over or None,
        "text": _notification_sentence(event),
    }
    return {key: value for key, value in fields.items() if value is not None}
