"""Output for schedules, occurrences, endpoints, deliveries and notification rules."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from fencepost.cli.output import Bad, Page, Part, RelativeTime, Table, state
from fencepost.cli.text.change_text import NO_OCCURRENCES
from fencepost.client.records import printed_name
from fencepost.duration import format_duration
from fencepost.models.definitions import TriggerBody
from fencepost.models.deliveries import EndpointForm, NotifyForm
from fencepost.models.queries import DeliveryOrRange
from fencepost.models.schedules import (
    WAITING,
    CutoverForm,
    ExplainedForm,
    PlannedForm,
    RunEndForm,
    ScheduleForm,
    WhyForm,
)

_BLOCKED: Final = {"blocked": "blocked", "no_task": "no worker"}
_PROBLEMS: Final = {"failed": "failing", "unknown": "unknown outcome", "missed": "missed occurrences"}


def schedules(rows: Sequence[ScheduleForm]) -> Page:
    """Format a table of schedules, followed by the reasons why any is blocked."""
    cells = [
        (
            *(
                _full_name(row),
                _describe_trigger(row),
                row.timezone,
                row.pool,
                row.enabled,
                row.next and RelativeTime(row.next.shifted_to or row.next.at),
            ),
            *(row.last and _last_result(row.last), row.last and RelativeTime(row.last.at), _problem(row)),
        )
        for row in rows
    ]
    headings = ("SCHEDULE", "TRIGGER", "TIMEZONE", "POOL", "ENABLED", "NEXT", "LAST", "WHEN", "PROBLEM")
    table = Table(headings, cells, droppable=("POOL", "ENABLED", "TIMEZONE"), empty="No schedules.")
    blocked = {_full_name(row): row.blocked for row in rows if row.blocked}
    frozen = [Bad(f"No new runs start: {block.says}") for block in blocked.values() if block.why == "frozen"]
    notes = [
        *frozen[:1],
        *(Bad(f"{name}: {block.says}") for name, block in blocked.items() if block.why in _BLOCKED),
        *(
            f"{_full_name(row)}: {row.blocked.summary}"
            for row in rows
            if row.blocked and (row.disabled_until or row.held)
        ),
        *(f"{_full_name(row)}: {describe_cutover(row.cutover)}" for row in rows if row.cutover),
    ]
    return [table, "", *notes] if notes else [table]


def describe_cutover(cutover: CutoverForm) -> str:
    former = ", or ".join(map(_describe_trigger, cutover.former))
    return f"its former times ({former}, in {cutover.timezone}) stay in force until {cutover.at}"


def _last_result(last: RunEndForm) -> str:
    return f"{last.state}, resolved" if last.resolved else state(last.state)


def _full_name(row: ScheduleForm | EndpointForm | NotifyForm) -> str:
    return f"{row.namespace}/{row.name}"


def _describe_trigger(row: ScheduleForm | TriggerBody) -> str:
    """Return the cron expression, or a phrase such as `every 5m` or `manual`; join several with "or"."""
    if isinstance(row, ScheduleForm) and row.triggers:
        return ", or ".join(map(_describe_trigger, row.triggers))
    if isinstance(row, ScheduleForm) and row.manual:
        return "manual"
    if isinstance(row, ScheduleForm) and row.after:
        return f"after {row.after}"
    if row.every_s is not None:
        return f"every {format_duration(row.every_s * 1_000)}"
    if isinstance(row.at, tuple):
        return f"at {row.at[0]} and {len(row.at) - 1} more"
    return row.cron or f"at {row.at}"


def _problem(row: ScheduleForm) -> str | None:
    """Return why a schedule is inactive, blocked or unhealthy, or None."""
    block = row.blocked.why if row.blocked else ""
    if block in {"disabled", "shadow"}:
        return block
    problem: str | None = "recovering" if row.recovering else row.stalled or row.troubled_by
    if problem is None:
        return Bad(_BLOCKED[block]) if block in _BLOCKED else None
    if problem == "unknown" and row.last and row.last.state == "Quiesced":  # it has been attested
        problem = "stopped without a result"
    since = f"last success {row.last_success}" if row.last_success else "no success recorded"
    return Bad(f"{_BLOCKED.get(block) or _PROBLEMS.get(problem, problem)}; {since}")


def endpoints(rows: Sequence[EndpointForm]) -> Page:
    """Format a table of endpoints, followed by their problems."""
    cells = [
        (
            *(_full_name(row), (Bad if row.says else str)("healthy" if row.state == "well" else row.state)),
            *(f"{row.under_way} of {row.places}", row.waiting, row.next_try and RelativeTime(row.next_try)),
            row.url if isinstance(row.url, str) else f"secret {row.url.secret}",
        )
        for row in rows
    ]
    headings = ("ENDPOINT", "STATE", "IN FLIGHT", "WAITING", "NEXT TRY", "URL")
    return [Table(headings, cells, empty="No endpoints."), *_problem_lines(rows)]


def rules(rows: Sequence[NotifyForm]) -> Page:
    """Format a table of notification rules, followed by their delivery problems."""
    cells = [
        (
            _full_name(row),
            f"*/{row.schedules}" if row.all_namespaces else row.schedules,
            row.endpoint or row.program,
            row.enabled,
            row.waiting,
            ", ".join(row.on),
        )
        for row in rows
    ]
    headings = ("RULE", "SCHEDULES", "TARGET", "ENABLED", "WAITING", "ON")
    return [Table(headings, cells, empty="No notification rules."), *_problem_lines(rows)]


def _problem_lines(rows: Sequence[EndpointForm | NotifyForm]) -> list[Part]:
    """Return a blank line and one line per row that reports a problem; nothing if none does."""
    lines = [Bad(f"{_full_name(row)}: {row.says}") for row in rows if row.says]
    return ["", *lines] if lines else []


def deliveries(rows: Sequence[DeliveryOrRange]) -> Page:
    cells = [
        (
            *(printed_name(row), row.scheduled_for, row.endpoint, state(row.state), row.tries),
            *(row.next_try and RelativeTime(row.next_try), row.run_id, "; ".join(_delivery_notes(row))),
        )
        for row in rows
    ]
    headings = ("SCHEDULE", "PLANNED FOR", "ENDPOINT", "STATE", "TRIES", "NEXT TRY", "RUN", "LAST RESPONSE")
    return [Table(headings, cells, droppable=("ENDPOINT",), empty="No matching deliveries.")]


def _delivery_notes(row: DeliveryOrRange) -> Iterator[str]:
    if response := row.last_answer or row.reason:
        yield response
    if row.count > 1:
        yield f"{row.count} occurrences"
    if row.resolution:
        yield row.resolution.summary


def planned(rows: Sequence[PlannedForm]) -> Page:
    """Format upcoming occurrences, with their explanations if present. LOCAL is in the schedule's time zone."""
    columns: dict[str, list[object]] = {"AT": [row.at for row in rows], "LOCAL": [row.local for row in rows]}
    has_shift = any(row.shifted_local for row in rows)
    if has_shift:
        columns["SHIFTED TO"] = [row.shifted_local or None for row in rows]
    explained = [row for row in rows if isinstance(row, ExplainedForm)]
    if explained:
        columns["RUNS"] = ["waits" if row.skipped in WAITING else row.skipped is None for row in explained]
    if any(row.starts for row in explained):
        columns["STARTS"] = [row.starts or None for row in explained]
    columns["RULE"] = [row.rule for row in rows]
    if explained:
        columns["BECAUSE"] = [row.because for row in explained]
    cells = list(zip(*columns.values(), strict=True))
    appended = ("SHIFTED TO",) if has_shift else ()
    return [Table(tuple(columns), cells, empty="No upcoming occurrences.", appended=appended)]


def why(rows: Sequence[WhyForm], schedule: str = "NS/NAME") -> Page:
    """Format the outcomes of occurrences, merging consecutive identical ones. Without any, point to `runs`."""
    groups = [list(group) for _, group in groupby(rows, key=lambda row: (row.what, _explanation(row)))]
    cells = [
        (first.at, rest[-1].at if rest else None, 1 + len(rest), first.what, _explanation(first))
        for first, *rest in groups
    ]
    empty = f"{NO_OCCURRENCES}; for manual triggers, see `fencepost runs --schedule {schedule}`"
    return [Table(("AT", "UNTIL", "TIMES", "OUTCOME", "WHY"), cells, empty=empty)]


def _explanation(row: WhyForm) -> str:
    text = f"shifted to {row.shifted_to}; {row.says}" if row.shifted_to else row.says
    return f"{text}; reason given: {row.resolution.because}" if row.resolution and row.resolution.because else text
