"""The frozen wording of cluster version 1, which stored sentences where later versions store codes and fields.

Voters hash this text, so changing one character stops a voter during a rolling upgrade or a log replay. Never edit it.
Current wording is in `runner/notification_text.py` and `runner/management/forms/fact_text.py`.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from fencepost.runner.checkpoint.ops.results import News
from fencepost.runner.ids import instant_text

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
_ABOUT: Final = {"endpoint_off": "endpoint", "no_worker": "pool", "voter_away": "voter"}

_encoder = msgspec.json.Encoder(order="deterministic")


def notification_body(style: str, rule: str, news: Sequence[News], count: int) -> str:
    """Return the JSON body of a webhook notification."""
    if style == "events":
        events = [_news_event(each) for each in news]
        return _encoder.encode({"notice": rule, "count": count, "events": events}).decode()
    lines = [_news_text(each) for each in news]
    if count > len(news):
        lines.append(f"… and {count - len(news)} more: `fencepost runs` lists them.")
    return _encoder.encode({"text": "\n".join(lines)}).decode()


def notification_env(news: Sequence[News], count: int) -> dict[str, str]:
    """Return the environment variables of a command notification."""
    lines = [_news_text(each) for each in news]
    parts = [
        f"{line}\n\n{each.output.strip()}" if each.output else line for line, each in zip(lines, news, strict=True)
    ]
    more = [f"… and {count - len(news)} more."] if count > len(news) else []
    subject = lines[0].split(". ")[0].rstrip(".") + (f", and {count - 1} more" if count > 1 else "")
    fields = {"FENCEPOST_SUBJECT": subject, "FENCEPOST_NOTICE": "\n\n".join([*parts, *more])}
    return {name: "".join(each for each in text if each >= " " or each in "\n\t") for name, text in fields.items()}


def _news_text(news: News) -> str:
    planned = "" if news.planned_ms is None else instant_text(news.planned_ms)
    more = "" if news.until_ms is None else f" to {instant_text(news.until_ms)}, {news.count} times"
    words = _TEXTS.get(f"{news.kind}, {'over' if news.is_over else news.reason}", _TEXTS[news.kind])
    return words.format(name=news.subject, why=_news_cause(news), planned=planned, more=more, run_id=news.run_id)


def _news_cause(news: News) -> str:
    if news.reason == "timeout":
        return " (timeout)"
    statuses = [
        *([f"exit code {news.exit_code}"] if news.exit_code is not None else []),
        *([f"HTTP status {news.http_status}"] if news.http_status is not None else []),
    ]
    words = statuses or ([news.reason.replace("_", " ")] if news.reason else [])
    return f" ({', '.join(words)})" if words else ""


def _news_event(news: News) -> dict[str, object]:
    about = _ABOUT.get(news.kind, "schedule")
    fields: dict[str, object] = {
        "type": _TYPES[news.kind],
        "at": instant_text(news.at_ms),
        "namespace": news.namespace or None,
        about: news.of,
        "run_id": news.run_id,
        "scheduled_for": None if news.planned_ms is None else instant_text(news.planned_ms),
        "scheduled_until": None if news.until_ms is None else instant_text(news.until_ms),
        "count": None if news.count == 1 else news.count,
        "reason": news.reason,
        "exit_code": news.exit_code,
        "http_status": news.http_status,
        "is_over": news.is_over or None,
        "text": _news_text(news),
    }
    return {key: value for key, value in fields.items() if value is not None}
