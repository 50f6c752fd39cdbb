"""Renders notifications. The owner does this when it proposes a claim, so voters need not agree on the wording."""

import hashlib
import re
from typing import Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.conditions.titles import title_of
from fencepost.models.wording import ISOLATE, NOT_RETRIED
from fencepost.runner.checkpoint.ops.attempt_ops import RenderedNotification
from fencepost.runner.checkpoint.ops.results import ConditionDetail, NotificationEvent
from fencepost.runner.checkpoint.tables.alerts.event_queue import SUBJECT_TYPES, Entry, count_events
from fencepost.runner.checkpoint.tables.alerts.notifications import Draft
from fencepost.runner.ids import format_timestamp, is_job
from fencepost.runner.schedule_spec import CONDITION, STRANDED
from fencepost.worker.protocol.worker_pod import WorkerPod

TYPES: Final[dict[str, str]] = {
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
"""The public `type` of each kind of event (contracts/openapi/scheduler.yaml)."""
_ALL_TYPES: Final = TYPES | {
    "endpoint_failing": "endpoint.failing",
    "endpoint_recovered": "endpoint.recovered",
    STRANDED: "work.stranded",
    CONDITION: "condition",
}
_TEXTS: Final = {
    "failed": ("{name} failed{cause}: run scheduled for {at}", "See `fencepost show {run_id}`."),
    "failed:interrupted": (
        "{name} was interrupted and may not have finished: run scheduled for {at}",
        "It will not be retried automatically. See `fencepost show {run_id}`.",
    ),
    "recovered": ("{name} recovered: the run scheduled for {at} succeeded", ""),
    "recovered:confirmed": ("{name} recovered: the run scheduled for {at} is confirmed as cancelled or skipped", ""),
    "recovered:resolved": ("{name} recovered: the work scheduled for {at} was resolved by a person", ""),
    "succeeded": ("{name} succeeded: run scheduled for {at}", ""),
    "unknown": (
        "{name} has an unknown outcome{cause}{where}: run scheduled for {at}",
        "It will not be retried automatically. See `fencepost show {run_id}` for evidence and next steps.",
    ),
    "missed": ("{name} missed {runs}: the catch-up policy did not allow a late start", "See `fencepost why {name}`."),
    "missed:job": ("{name} missed its deadline: it was due at {at}", "See `fencepost show {run_id}`."),
    "missed:frozen": ("{name} missed {runs}: the cluster was frozen", ""),
    "overdue": ("{name} is overdue: no run has succeeded since {at}", "See `fencepost runs --schedule {name}`."),
    "endpoint_off": (
        "Endpoint {name} was disabled because it no longer exists at its URL",
        "Run `fencepost endpoint enable {name}` to resume deliveries.",
    ),
    "endpoint_failing": ("Deliveries to endpoint {name} keep failing{cause}", "See `fencepost show {run_id}`."),
    "endpoint_recovered": ("Endpoint {name} accepted a delivery or was re-enabled", ""),
    "no_worker": (
        "Pool {name} has pending runs but has had no available worker for 5 minutes",
        "Check `fencepost status` and the worker logs, then start a worker for this pool or `fencepost undrain` one.",
    ),
    "no_worker:over": ("Pool {name} recovered: it has a worker or no pending runs", ""),
    "stranded": (
        "Work in namespace {namespace} has been unable to start for 5 minutes: {obstacle}",
        "Schedules, jobs and runs affected: {count}. `fencepost status` has an example and the fix.",
    ),
    "stranded:over": ("Work in namespace {namespace} recovered, or was removed, from this problem: {obstacle}", ""),
    "voter_away": (
        "Voter {name} has been unreachable for 5 minutes",
        "Scheduling stops if the cluster loses its majority. See `fencepost status`.",
    ),
    "voter_away:over": ("Voter {name} is reachable again", ""),
    "test": ("Test notification from {name}", "No action is needed."),
}
"""Headline and advice, by kind or by `kind:variant`."""
_WILL_RETRY: Final = (
    "It is idempotent, and is retried once its stop is proved or attested. "
    "See `fencepost show {run_id}` for evidence and next steps."
)
_OBSTACLES: Final = {
    "pool": "no available worker serves pool {}",
    "kind": "no worker runs {} targets",
    "task": "no worker is able to run the task {}",
    "arguments": "no worker accepts the arguments of task {}",
    "user": "no worker allows the user {}",
    "version": "the workers are too old for a field of {} targets",
    "drained": "all workers that can run {} are drained",
    "not_started": "attempts to run {} keep failing before the work begins",
}
"""By `StrandedCause`."""
_ENDINGS: Final = {
    "resolved": "Resolved: {}.",
    "paused": "Paused: {}. The work was paused, and is not known to be fixed.",
    "removed": "Removed: {}. The work or this subscription was removed, which does not show that it is fixed.",
    "expired": "Expired: {}. It is no longer reported, although not every job has succeeded.",
    "stopped": "Stopped: {}. The work no longer runs, but its result is unknown.",
    "superseded": "Superseded: {}. A later alert covers it.",
}
"""By `Ending`."""
_PAUSE_CONTINUES: Final = (
    "Cleared: {}. The pause has an end now, or stops no required work, but the schedule is still paused."
)
_CONSOLE_PAGES: Final = {
    **dict.fromkeys(("missed", "overdue"), "schedules/{}"),
    **dict.fromkeys(("endpoint_off", "endpoint_failing", "endpoint_recovered"), "deliveries"),
    **dict.fromkeys(("no_worker", "voter_away"), "cluster"),
}
"""By the kind of an event without a run. The others link to the front page."""
_NO_MENTIONS: Final = str.maketrans({"<": "(", ">": ")", "@": "@\N{ZERO WIDTH SPACE}"})
_NAME_CHARS: Final = 600
"""A job's percent-encoded ID can be four times as long. This keeps a headline within PagerDuty's 1,024 characters, one
event within a Discord message, and a whole notification within Slack's 40,000 characters."""
_PAGERDUTY_SUMMARY_CHARS: Final = 1_024
_PAGERDUTY_KEY_CHARS: Final = 255
_MAX_CHARS: Final = {"discord": 2_000, "teams": 11_000}
"""Of text. With the markup of its card, a Teams message stays below 28 KB even in UTF-16."""
_CARD_SCHEMA: Final = "http://adaptivecards.io/schemas/adaptive-card.json"
_encoder = msgspec.json.Encoder(order="deterministic")


def render(draft: Draft, console_url: str | None = None) -> RenderedNotification:
    """Return the request body or, for a command, the environment variables that carry a notification."""
    entries = draft.entries
    if console_url is not None:
        entries = [replace(each, event=_with_link(each.event, console_url)) for each in entries]
    draft = replace(draft, entries=entries)
    while len(draft.entries) > 1 and not _fits(draft):
        draft = replace(draft, entries=draft.entries[:-1])
    listed = len(draft.entries) if draft.is_queued else UNSET
    if draft.is_webhook:
        return RenderedNotification(draft.count, body=_encoder.encode(_webhook_body(draft)).decode(), listed=listed)
    return RenderedNotification(draft.count, env=_command_env(draft), listed=listed)


def _fits(draft: Draft) -> bool:
    """Return whether the rule's service accepts all these entries in one message."""
    if draft.cluster_id is not None:
        return len(draft.entries) == 1
    max_chars = _MAX_CHARS.get(draft.trigger.service or "")
    return max_chars is None or len("\n".join(_event_lines(draft))) <= max_chars


def _entry_text(entry: Entry) -> str:
    """Return an event's text, preceded by the count of any that were folded into it."""
    text = event_text(
        entry.event,
        entry.exception,
        will_retry=entry.will_retry,
        may_be_done=entry.may_be_done,
        note=_exhaustion_note(entry),
    )
    return _repeats_prefix(entry) + text


def _exhaustion_note(entry: Entry) -> str:
    """Name the run, because a condition's page can cover several."""
    if not entry.is_exhausted:
        return ""
    note = f"Run {entry.event.run_id} ran out of attempts."
    return f"{note} {ISOLATE}" if entry.needs_isolation else note


def _repeats_prefix(entry: Entry) -> str:
    if not entry.repeats:
        return ""
    of_task = "" if entry.task is None else f" for jobs of {entry.task}"
    return f"{entry.repeats + 1:,} times{of_task}, most recently: "


def event_text(
    event: NotificationEvent,
    exception: str | None = None,
    *,
    will_retry: bool = False,
    may_be_done: bool = False,
    note: str = "",
) -> str:
    """Return an event's headline, followed by any advice."""
    headline, advice = _headline_and_advice(event, exception)
    if will_retry:
        advice = _WILL_RETRY.format(run_id=event.run_id)
    if may_be_done:
        advice = f"{NOT_RETRIED} {advice}"
    # Retries can reorder chat messages, and a late "Resolved" must not pass for the present state.
    as_of = f"As of {format_timestamp(event.at_ms // 1000 * 1000)}." if event.kind == CONDITION else ""
    return " ".join(filter(None, (f"{headline}.", advice, note, as_of, event.detail.link if event.detail else None)))


def _with_link(event: NotificationEvent, console_url: str) -> NotificationEvent:
    """Add the console page of an event. A condition's was chosen when its alert opened."""
    if event.kind == CONDITION:
        return event
    path = f"runs/{event.run_id}" if event.run_id else _CONSOLE_PAGES.get(event.kind, "").format(event.subject)
    detail = event.detail or ConditionDetail("", "")
    return replace(event, detail=replace(detail, link=f"{console_url.rstrip('/')}/{path}"))


def _webhook_body(draft: Draft) -> dict[str, object]:
    """Build the notification's JSON body in the rule's format: PagerDuty, Discord, Teams, events or text."""
    if draft.cluster_id is not None:
        return _pagerduty_body(draft.entries[0], draft.cluster_id)
    if draft.trigger.service == "discord":
        return _discord_body(draft)
    if draft.trigger.service == "teams":
        return _teams_body(draft)
    if draft.trigger.body == "events":
        return {"notice": draft.rule, "count": _count_covered(draft), "events": list(map(_event_json, draft.entries))}
    return {"text": "\n".join(_event_lines(draft))}


def _event_lines(draft: Draft) -> list[str]:
    """Return one line per event of a notification, and a note on any events that were left out."""
    return [*map(_entry_text, draft.entries), *_overflow_lines(draft)]


def _shortened(name: str, max_chars: int) -> str:
    """Return a name that fits unchanged. Otherwise end it with a hash of the whole, after a `#` that no name contains."""
    if len(name) <= max_chars:
        return name
    suffix = f"#{hashlib.sha256(name.encode()).hexdigest()[:32]}"
    return name[: max_chars - len(suffix)] + suffix


def _discord_body(draft: Draft) -> dict[str, object]:
    """Return a Discord message with mentions disabled."""
    return {"content": "\n".join(_event_lines(draft)), "allowed_mentions": {"parse": []}}


def _teams_body(draft: Draft) -> dict[str, object]:
    """Return an Adaptive Card. Unlike a TextBlock, a TextRun is not parsed as Markdown.

    A Workflows webhook may reject an attachment that omits `contentUrl`, although it must be null.
    """
    lines = _event_lines(draft)
    blocks = [{"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": line}]} for line in lines]
    card = {"$schema": _CARD_SCHEMA, "type": "AdaptiveCard", "version": "1.2", "body": blocks}
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": None, "content": card}
    return {"type": "message", "attachments": [attachment]}


def _pagerduty_body(entry: Entry, cluster_id: str) -> dict[str, object]:
    """Return an Events API v2 event that triggers an alert or, on recovery, resolves it. It lacks the routing key."""
    event = entry.event
    key = _shortened(f"fencepost/{cluster_id}/{entry.topic}", _PAGERDUTY_KEY_CHARS)
    if _ending(event) == "resolved" or event.kind in {"recovered", "endpoint_recovered"}:
        return {"event_action": "resolve", "dedup_key": key}
    payload = {
        "summary": (_repeats_prefix(entry) + _headline(entry))[:_PAGERDUTY_SUMMARY_CHARS],
        "source": _shortened(event.subject, _PAGERDUTY_KEY_CHARS),
        "severity": _severity(event),
        "timestamp": format_timestamp(event.at_ms),
        "class": _ALL_TYPES[event.kind],
        "custom_details": _event_json(entry),
    }
    links = {"links": [{"href": event.detail.link, "text": "Console"}]} if event.detail and event.detail.link else {}
    return {"event_action": "resolve" if event.is_over else "trigger", "dedup_key": key, "payload": payload, **links}


def _severity(event: NotificationEvent) -> str:
    if event.kind == CONDITION and event.detail:
        return event.detail.severity or "info"
    return "info" if event.kind == "test" else "error"


def _ending(event: NotificationEvent) -> str | None:
    """Return how a lasting problem ended, or None if this event does not end one."""
    return ((event.detail and event.detail.ending) or "resolved") if event.is_over else None


def _urgency(entry: Entry) -> tuple[int, int]:
    """Rank an event by its severity, and then by how much work it affects. Good news comes last."""
    event = entry.event
    if event.is_over or event.kind in {"succeeded", "recovered", "endpoint_recovered"}:
        return 0, 0
    return {"critical": 4, "error": 3, "warning": 2}.get(_severity(event), 1), event.count


def _command_env(draft: Draft) -> dict[str, str]:
    """Return FENCEPOST_SUBJECT (most urgent headline) and FENCEPOST_NOTICE (events with job output) for a command rule.

    Control characters below the space are removed, except newline and tab.
    """
    parts = [f"{_entry_text(each)}\n\n{each.event.output.strip()}".rstrip() for each in draft.entries]
    others = _count_covered(draft) - 1
    subject = _headline(max(draft.entries, key=_urgency)) + (f", and {others} more" if others else "")
    # The subject (the most severe event) and the text, which only notification commands receive.
    env = {"FENCEPOST_SUBJECT": subject, "FENCEPOST_NOTICE": "\n\n".join([*parts, *_overflow_lines(draft)])}
    return {name: "".join(char for char in text if char >= " " or char in "\n\t") for name, text in env.items()}


def _overflow_lines(draft: Draft) -> list[str]:
    """Return a line that counts the unlisted events, if there are any."""
    unlisted = draft.count - count_events(draft.entries)
    if not unlisted:
        return []
    if draft.is_queued:
        return [f"… {unlisted:,} more will follow."]
    return [f"… and {unlisted} more: `fencepost runs` lists them."]


def _count_covered(draft: Draft) -> int:
    """Count the events that this notification stands for, and that no later one will."""
    return count_events(draft.entries) if draft.is_queued else draft.count


def _headline(entry: Entry) -> str:
    return _headline_and_advice(entry.event, entry.exception)[0]


def _headline_and_advice(event: NotificationEvent, exception: str | None) -> tuple[str, str]:
    """Fill in the headline and advice templates for an event's kind and reason. The advice may be empty."""
    if event.kind == CONDITION:
        return _condition_text(event)
    at = "" if event.planned_ms is None else format_timestamp(event.planned_ms)
    runs = (
        f"its run at {at}"
        if event.until_ms is None
        else f"{event.count} runs from {at} to {format_timestamp(event.until_ms)}"
    )
    is_missed_job = event.kind == "missed" and is_job(event.of)
    variant = "over" if event.is_over else "job" if is_missed_job else event.reason
    headline, advice = _TEXTS.get(f"{event.kind}:{variant}", _TEXTS[event.kind])
    name = _shortened(event.subject, _NAME_CHARS)
    fields = {"name": name, "cause": _cause_suffix(event, exception), "at": at, "runs": runs, "run_id": event.run_id}
    fields["where"] = _location_suffix(event)
    if event.kind == STRANDED:
        cause, _, subject = event.of.partition("/")
        obstacle = _OBSTACLES.get(cause, "{}").format(subject)
        fields |= {"namespace": event.namespace, "count": str(event.count), "obstacle": obstacle}
    return headline.format_map(fields), advice.format_map(fields)


def _condition_text(event: NotificationEvent) -> tuple[str, str]:
    """Return a condition's first sentence and the rest, on one line. Names from workers cannot mention anyone."""
    if event.detail is None or event.is_over:
        name, _, subject = event.of.partition("/")
        paged_names = event.detail.names if event.detail else None
        about = paged_names or "/".join(filter(None, (event.namespace, subject)))
        what = title_of(name) + (f" ({_shortened(about, _NAME_CHARS)})" if about else "")
        counts = f" Of its subjects: {event.detail.text}." if event.detail and event.detail.text else ""
        ending = _ending(event) or "resolved"
        template = _PAUSE_CONTINUES if (name, ending) == ("pause_overdue", "paused") else _ENDINGS[ending]
        text = template.format(what) + counts
    else:
        text = f"{event.detail.severity.capitalize()}: {event.detail.text}"
    text = text.replace("://", ":\N{ZERO WIDTH SPACE}//")  # a worker chooses the name of its host
    headline, _, advice = " ".join(text.split()).translate(_NO_MENTIONS).partition(". ")
    return headline.removesuffix("."), advice


def _location_suffix(event: NotificationEvent) -> str:
    """Name the pod and host of an Unknown run. They are formatted as code, so that chat services do not link them."""
    pod = event.detail.worker_pod if event.detail else None
    in_pod = f" in pod `{WorkerPod.decode(pod).label}`" if pod else ""
    on_host = f" on host `{event.host}`" if event.host else ""
    return in_pod + on_host


def _cause_suffix(event: NotificationEvent, exception: str | None) -> str:
    """Return a parenthesized suffix with the exception, exit code, HTTP status or sanitized reason, or an empty string."""
    if event.reason != "timeout":  # after a timeout, the exit code only reflects the kill signal
        if exception is not None:
            return f" (raised {exception})"
        if event.exit_code is not None:
            return f" (exit code {event.exit_code})"
        if event.http_status is not None:
            return f" (HTTP status {event.http_status})"
    # A worker supplies the reason, so it must not be able to carry a mention, a link or a mail header.
    return f" ({re.sub('[^A-Za-z0-9]', ' ', event.reason)})" if event.reason else ""


def _event_json(entry: Entry) -> dict[str, object]:
    """Return an event's JSON object, without fields that do not apply."""
    event = entry.event
    subject_type = SUBJECT_TYPES.get(event.kind, "schedule")
    fields: dict[str, object] = {
        "type": _ALL_TYPES[event.kind],
        "at": format_timestamp(event.at_ms),
        "namespace": event.namespace or None,
        subject_type: event.of,
        "run_id": event.run_id,
        "scheduled_for": None if event.planned_ms is None else format_timestamp(event.planned_ms),
        "scheduled_until": None if event.until_ms is None else format_timestamp(event.until_ms),
        "count": None if event.count <= 1 else event.count,
        "host": event.host,
        "reason": event.reason,
        "exit_code": event.exit_code,
        "http_status": event.http_status,
        "severity": (event.detail and event.detail.severity) or None,
        "ending": event.detail and event.detail.ending,
        "url": event.detail and event.detail.link,
        "is_over": event.is_over or None,
        "repeats": entry.repeats or None,
        "text": _entry_text(entry),
    }
    return {key: value for key, value in fields.items() if value is not None}
