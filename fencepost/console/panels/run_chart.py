"""The stacked chart of runs, on the overview and on each task's page."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final, Literal, NamedTuple
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.conditions.definition import Condition
from fencepost.console.account import Fetched
from fencepost.console.context import PageContext
from fencepost.console.times import parse_time
from fencepost.models.outstanding.resolutions import RESOLVABLE
from fencepost.models.runs import SpanForm
from fencepost.runner.ids import format_timestamp

HEIGHT: Final = 96
"""Of the scale, in pixels. The style sheet has the same value."""
MIN_HEIGHT: Final = 5
"""Keeps one failure visible among thousands of successes."""
HOUR_S: Final = 3_600
MAX_LIVE_RUNS: Final = 10_000
"""With fewer retained runs, the chart is counted again after each change, so that it agrees with the rows beside it."""


class Range(NamedTuple):
    """A period that the reader can choose. Longer ones cost the voters more, and are refreshed less often."""

    label: str
    bars: int
    bar_s: int
    tick_s: int
    refresh_s: float


RANGES: Final = {
    "1h": Range("1 hour", bars=60, bar_s=60, tick_s=600, refresh_s=10),
    "12h": Range("12 hours", bars=48, bar_s=900, tick_s=2 * HOUR_S, refresh_s=30),
    "24h": Range("24 hours", bars=48, bar_s=1_800, tick_s=4 * HOUR_S, refresh_s=30),
}
DEFAULT_RANGE: Final = "12h"
"""Without a problem, the chart shows a night or a working day."""


class Outcome(NamedTuple):
    """A figure of the chart: one `share` of the runs in `states`. `kind` is its pattern."""

    label: str
    kind: str
    states: tuple[str, ...]
    share: Literal["retried", "resolved", "other"] = "other"


OUTCOMES: Final = (
    Outcome("succeeded", "succeeded", ("Succeeded",)),
    Outcome("waiting or running", "pending", ("Pending", "Active")),
    Outcome("skipped", "skipped", ("Skipped",)),
    Outcome("cancelled", "skipped", ("Cancelled",)),
    Outcome("resolved", "resolved", RESOLVABLE, "resolved"),
    Outcome("succeeded on retry", "recovered", ("Succeeded",), "retried"),
    Outcome("being retried", "retried", ("Pending", "Active"), "retried"),
    Outcome("cancelling", "unknown", ("Cancelling",)),
    Outcome("interrupted", "unknown", ("Quiesced",)),
    Outcome("Unknown", "unknown", ("Unknown",)),
    Outcome("failed", "failed", ("Failed",)),
)
"""From the bottom of a bar to its top. Each run counts once."""


@dataclass(frozen=True, slots=True)
class Figure:
    """The number of runs with one outcome."""

    outcome: Outcome
    runs: int
    is_capped: bool

    def __str__(self) -> str:
        return f"{'at least ' * self.is_capped}{self.runs:,} {self.outcome.label}"


class Segment(NamedTuple):
    """A rectangle of a bar, in pixels from the top of the scale."""

    kind: str
    y: int
    height: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Bar:
    """One period. Without figures it has no records: nothing was due, or retention has deleted the runs."""

    start: str
    end: str
    url: str
    figures: list[Figure]
    segments: list[Segment]
    failed: int
    is_capped: bool
    may_be_pruned: bool
    has_tick: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Chart:
    """The data of `run_chart.html`. `scale` is the count at full height."""

    fetched: Fetched[list[SpanForm]]
    range: Range
    range_urls: Mapping[Range, str]
    bars: list[Bar]
    scale: int
    totals: list[Figure]
    is_live: bool


def problem_times(conditions: Sequence[Condition]) -> list[str]:
    """Return when these problems last happened, and when their failures began, as far as that is known."""
    times = [each.finding.at for each in conditions]
    # An Unknown run "began" when it was claimed, but the chart dates it by its loss.
    times += [each.finding.began for each in conditions if each.type.is_failed_work]
    return [each for each in times if each]


def shortest_range(times: Sequence[str], now: datetime) -> Range:
    """Return the shortest range that contains these times, or else the longest."""
    if not times:
        return RANGES[DEFAULT_RANGE]
    oldest_s, now_s = min(map(parse_time, times)).timestamp(), now.timestamp()
    for each in RANGES.values():
        first_bar_s = (now_s // each.bar_s - each.bars + 1) * each.bar_s
        if first_bar_s <= oldest_s:
            break
    return each


async def load_chart(
    ctx: PageContext, times: Sequence[str], namespace: str | None = None, task: str | None = None
) -> Chart:
    """Fetch and lay out the chart of all runs, or of one task's jobs.

    Args:
        times: those of the current problems. They select the range, unless the URL does.
    """
    chosen = RANGES.get(ctx.params.get("range", "")) or shortest_range(times, ctx.now)
    # The query stays the same for an hour, so that the cache still has its response during an outage.
    until = f"{ctx.now:%Y-%m-%dT%H}:59:59Z"
    limit = chosen.bars + HOUR_S // chosen.bar_s
    call = api.history(until=until, span_s=chosen.bar_s, limit=limit, namespace=namespace, task=task)
    status = (await ctx.read(api.status())).value
    revision = status.revision if status and sum(status.runs.values()) < MAX_LIVE_RUNS else None
    fetched = await ctx.read(call.with_query(by_failure=True), fresh_s=chosen.refresh_s, version=revision)
    # A response says nothing about the periods that began after it.
    begun = [span for span in fetched.rows if _unix_ms(parse_time(span.at)) <= (fetched.at_ms or 0)]
    spans = begun[-chosen.bars :]
    scale = round_scale(max((sum(span.states.values()) for span in spans), default=0))
    scope = {"namespace": namespace, "task": task}
    list_query = {**scope, "range": task and ctx.param("range"), "by_failure": "true"}
    return Chart(
        fetched=fetched,
        range=chosen,
        range_urls={each: _url("jobs" if task else "", {**scope, "range": name}) for name, each in RANGES.items()},
        bars=[_build_bar(span, chosen, scale, "jobs" if task else "runs", list_query) for span in spans],
        scale=scale,
        totals=list(count_outcomes(spans)),
        is_live=revision is not None,
    )


def count_outcomes(spans: Sequence[SpanForm]) -> Iterator[Figure]:
    """Total the spans by outcome, omitting zeros."""
    runs, retried, resolved, capped = Counter[str](), Counter[str](), Counter[str](), set[str]()
    for span in spans:
        runs.update(span.states)
        retried.update(span.retried or {})
        resolved.update(span.resolved or {})
        capped.update(span.capped)
    shares = {"retried": retried, "resolved": resolved, "other": runs - retried - resolved}
    for outcome in OUTCOMES:
        counts = shares[outcome.share]
        if total := sum(counts[state] for state in outcome.states):
            lacks_runs = not capped.isdisjoint(outcome.states)
            lacks_retries = outcome.share == "retried" and "retried" in capped
            yield Figure(outcome, total, is_capped=lacks_runs or lacks_retries)


def round_scale(highest: int) -> int:
    """Return a round number that is at least `highest`, and whose half is whole."""
    magnitude: int = 10 ** (len(str(highest)) - 1)
    candidates = (tenths * magnitude // 10 for tenths in (10, 12, 16, 20, 30, 40, 50, 60, 80, 100))
    return next(each for each in candidates if each >= highest and each % 2 == 0)


def stack_segments(figures: Sequence[Figure], scale: int) -> Iterator[Segment]:
    """Stack the figures from the baseline. The tallest gives up the pixels that the smallest need to be visible."""
    runs = Counter[str]()
    for figure in figures:
        runs[figure.outcome.kind] += figure.runs
    heights = {kind: max(MIN_HEIGHT, round(HEIGHT * count / scale)) for kind, count in runs.items()}
    excess = sum(heights.values()) - round(HEIGHT * runs.total() / scale)
    for tallest, _ in runs.most_common(1):
        heights[tallest] = max(MIN_HEIGHT, heights[tallest] - excess)
    y = HEIGHT
    for kind, height in heights.items():
        y -= height
        yield Segment(kind, y, height)


def _build_bar(span: SpanForm, chosen: Range, scale: int, path: str, query: Mapping[str, str | None]) -> Bar:
    start_ms = _unix_ms(parse_time(span.at))
    end_ms = start_ms + chosen.bar_s * 1_000
    figures = list(count_outcomes([span]))
    url = _url(path, {**query, "since": span.at, "until": format_timestamp(end_ms - 1)})  # `until` is inclusive
    return Bar(
        start=span.at,
        end=format_timestamp(end_ms),
        url=f"{url}#list" if path == "jobs" else url,  # a task's list is below its chart
        figures=figures,
        segments=list(stack_segments(figures, scale)),
        failed=sum(each.runs for each in figures if each.outcome.kind == "failed"),
        is_capped=bool(span.capped),
        may_be_pruned=span.may_be_pruned is True,
        has_tick=start_ms % (chosen.tick_s * 1_000) == 0,
    )


def _unix_ms(at: datetime) -> int:
    return round(at.timestamp() * 1_000)


def _url(path: str, query: Mapping[str, str | None]) -> str:
    return f"{path}?{urlencode({name: value for name, value in query.items() if value})}"
