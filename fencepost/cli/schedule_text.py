"""What schedules are and plan, for people."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, Final

from fencepost.cli.change_text import backfill_hints, named, outcome
from fencepost.cli.output import Bad, Page, Part, RelativeTime, Table, cell, state
from fencepost.runner.calendar.duration import format_duration
from fencepost.runner.management.forms.blocked import WAITING

Row = Mapping[str, Any]

NOTHING_PLANNED: Final = "nothing is planned in that time"


def schedules(rows: Sequence[Row]) -> Page:
    """Return schedules: what they plan, how the last run of each ended, and what is wrong with some of them."""
    listed = [
        (
            *(f"{row['namespace']}/{row['name']}", _trigger(row), row["timezone"], row["pool"], row["enabled"]),
            row["next"] and RelativeTime(row["next"]["at"]),
            *((None, None) if row["last"] is None else (state(row["last"]["state"]), RelativeTime(row["last"]["at"]))),
            _wrong(row),
        )
        for row in rows
    ]
    headings = ("SCHEDULE", "TRIGGER", "TIMEZONE", "POOL", "ENABLED", "NEXT", "LAST", "WHEN", "WRONG")
    table = Table(headings, listed, spare=("POOL", "ENABLED", "TIMEZONE"), empty="No schedule is there.")
    blocked = [(f"{row['namespace']}/{row['name']}", row["blocked"]) for row in rows if row["blocked"]]
    frozen = [Bad(f"Nothing runs: {what['says']}") for _, what in blocked if what["why"] == "frozen"]
    told = [Bad(f"{name}: {what['says']}") for name, what in blocked if what["why"] in _STUCK]
    paused = [
        cell(f"{row['namespace']}/{row['name']}: disabled until {row['disabled_until']}")
        for row in rows
        if row.get("disabled_until")
    ]
    return [table, *([""] if told or frozen or paused else []), *frozen[:1], *told, *paused]


_STUCK: Final = {"blocked": "blocked", "no_task": "no task"}
_TROUBLES: Final = {"failed": "fails", "unknown": "unknown end", "missed": "missed instants", "overdue": "overdue"}


def _wrong(row: Row) -> str | None:
    """Return what is wrong with a schedule, and since when it is not well."""
    why = row["blocked"] and row["blocked"]["why"]
    if why in {"disabled", "shadow"}:
        return str(why)
    if row["troubled_by"] is None:
        return Bad(_STUCK[why]) if why in _STUCK else None
    since = f"last success {row['last_success']}" if row["last_success"] else "no success on record"
    what = _STUCK[why] if why in _STUCK else _TROUBLES.get(row["troubled_by"], row["troubled_by"])
    return Bad(f"{what}; {since}")


def endpoints(rows: Sequence[Row]) -> Page:
    """Return endpoints, and what is wrong with some of them."""
    listed = [
        (
            *(f"{row['namespace']}/{row['name']}", (Bad if row["says"] else str)(row["state"])),
            *(
                f"{row['under_way']} of {row['places']}",
                row["waiting"],
                row["next_try"] and RelativeTime(row["next_try"]),
            ),
            f"secret {row['url']['secret']}" if isinstance(row["url"], dict) else row["url"],
        )
        for row in rows
    ]
    headings = ("ENDPOINT", "STATE", "UNDER WAY", "WAITING", "NEXT TRY", "URL")
    return [Table(headings, listed, empty="No endpoint is there."), *_troubles(rows)]


def rules(rows: Sequence[Row]) -> Page:
    """Return rules of notices, and what could not be told."""
    listed = [
        (
            *(f"{row['namespace']}/{row['name']}", row["schedules"], row["endpoint"] or row["program"]),
            *(row["enabled"], row["waiting"], ", ".join(row["on"])),
        )
        for row in rows
    ]
    headings = ("RULE", "SCHEDULES", "TELLS", "ENABLED", "WAITING", "ON")
    return [Table(headings, listed, empty="Nobody asked to be told: no rule is there."), *_troubles(rows)]


def _troubles(rows: Sequence[Row]) -> list[Part]:
    told: list[Part] = [Bad(f"{row['namespace']}/{row['name']}: {row['says']}") for row in rows if row["says"]]
    return ["", *told] if told else []


def deliveries(rows: Sequence[Row]) -> Page:
    """Return deliveries and missed ranges."""
    listed = [
        (
            *(f"{row['namespace']}/{row['schedule']}", row["scheduled_for"], row["endpoint"], state(row["state"])),
            *(row["tries"], row["next_try"] and RelativeTime(row["next_try"]), row["run_id"]),
            "; ".join(_answered(row)),
        )
        for row in rows
    ]
    headings = ("SCHEDULE", "PLANNED FOR", "ENDPOINT", "STATE", "TRIES", "NEXT TRY", "RUN", "LAST ANSWER")
    return [Table(headings, listed, spare=("ENDPOINT",), empty="Everything has arrived.")]


def _answered(row: Row) -> Iterator[str]:
    if said := row["last_answer"] or row["reason"]:
        yield str(said)
    if row["count"] > 1:
        yield f"{row['count']} instants"


def redelivery(answer: Row) -> Page:
    """Return what a redelivery would send."""
    missed = sum(each["count"] for each in answer["missed"])
    lines = [f"would send {answer['count']}: {len(answer['runs'])} that have ended, {missed} that were missed"]
    if answer["more_from"]:
        lines.append(
            f"there are more than one request takes; send these, then repeat with --since {answer['more_from']}"
        )
    lines += [
        f"would leave {row['count']} from {row['scheduled_for']} to {row['scheduled_until']}: its schedule was changed since"
        for row in answer["unclear"]
    ]
    return lines


def planned(rows: Sequence[Row]) -> Page:
    """Return what `next` found, explained or not; local there is what the schedule's own time zone says."""
    if not rows or "because" not in rows[0]:
        listed = [(row["at"], row["local"], row["rule"]) for row in rows]
        return [Table(("AT", "LOCAL", "RULE"), listed, empty="Nothing is planned.")]
    starts = any("starts" in row for row in rows)
    return [
        Table(
            ("AT", "LOCAL", "RUNS", *(["STARTS"] if starts else []), "RULE", "BECAUSE"),
            [
                (
                    *(row["at"], row["local"], "waits" if row["skipped"] in WAITING else row["skipped"] is None),
                    *([row.get("starts")] if starts else []),
                    *(row["rule"], row["because"]),
                )
                for row in rows
            ],
        )
    ]


def why(rows: Sequence[Row]) -> Page:
    """Return what became of each planned instant; neighbours of which the same is said share a line."""
    alike = [list(same) for _, same in groupby(rows, key=lambda row: (row["what"], row["says"]))]
    listed = [
        (same[0]["at"], same[-1]["at"] if len(same) > 1 else None, len(same), same[0]["what"], same[0]["says"])
        for same in alike
    ]
    return [Table(("AT", "UNTIL", "TIMES", "WHAT", "WHY"), listed, empty=NOTHING_PLANNED)]


def preview(answer: Row) -> list[Part]:
    """Return what an apply would do."""
    differ = answer.get("differences", {})
    lines: list[Part] = [
        f"would {verb} {cell(name)}" + (f": {cell(', '.join(differ[name]))}" if differ.get(name) else "")
        for verb, key in (("create", "creates"), ("change", "changes"), ("revive", "revives"))
        for name in (answer.get(key, ()) if key == "revives" else answer[key])
    ]
    fresh = answer.get("new_pools", ())
    lines += [f"would {'create' if name in fresh else 'change'} pool {cell(name)}" for name in answer["pools"]]
    fresh = answer.get("new_endpoints", ())
    lines += [
        f"would {'create' if name in fresh else 'change'} endpoint {cell(name)}" for name in answer.get("endpoints", ())
    ]
    lines += [f"unchanged {cell(name)}" for name in answer["unchanged"]]
    return [*lines, *(Bad(cell(each)) for each in answer.get("warnings", ()))]


def backfill(answer: Row) -> Page:
    """Return what a backfill would do."""
    if "creates" not in answer:
        return outcome(answer)
    lines: list[Part] = [f"would create {cell(at)}" for at in answer["creates"]]
    lines += [f"would leave {named(each)}" for each in answer["left"]]
    lines += [f"would leave {named(each)}" for each in answer.get("unresolved", ())]
    lines += [*(Bad(f"warning: {cell(each)}") for each in answer.get("warnings", ())), *backfill_hints(answer)]
    return lines if answer["creates"] else [Bad("no run would be created"), *(lines or [NOTHING_PLANNED])]


def _trigger(row: Row) -> str:
    if row.get("triggers"):
        return ", or ".join(_trigger(each) for each in row["triggers"])
    if row.get("after"):
        return f"after {row['after']}"
    if row.get("every_s") is not None:
        return f"every {format_duration(row['every_s'] * 1_000)}"
    at = row.get("at")
    if isinstance(at, list):
        return f"at {at[0]} and {len(at) - 1} more"
    return str(row.get("cron") or f"at {at}")
