"""Time to compute the next occurrence of typical, rare and worst-case schedules."""

import time
from collections.abc import Iterator
from statistics import median
from typing import Final

from bench.support.figures import MS
from bench.support.table import table
from fencepost.runner.calendar import Timing, next_run
from fencepost.runner.calendar.cron.dates import matching_days
from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.calendar.dst import DstPolicy
from fencepost.runner.calendar.exclusions import parse_exclusions
from fencepost.runner.schedule_spec import AnyOf, Cron, Every

START_MS: Final = 1_767_225_600_000
STEP_MS: Final = 37 * 3_600_000
ZONE: Final = "Europe/Berlin"


def schedules() -> Iterator[tuple[str, Timing]]:
    """Yield a label and `Timing` for each benchmark case, from typical triggers to ones that rarely or never fire."""
    for text in (
        "* * * * *",
        "0 3 * * *",
        "*/20 * * * * *",
        "0 12 LW * *",
        "0 9 * * 1#2",
        "0 0 29 2 *",
        "0 0 29 2 */7",
    ):
        yield f"`{text}`", Timing(Cron(text), ZONE)
    yield "`30 2 * * *`, skip, last", Timing(Cron("30 2 * * *"), ZONE, policy=DstPolicy("skip", "last"))
    yield "every 30 s", Timing(Every(30), ZONE)
    for text, excluded in (
        ("* * * * * *", "mon-fri 22:00-06:00"),
        ("* * * * * *", "2026-01-01..2040-12-31"),
        ("*/10 * * * * *", "mon-sun 00:00-23:59"),
        ("0 0 29 2 *", "2026-01-01..2100-12-31"),
    ):
        yield f"`{text}` without `{excluded}`", Timing(Cron(text), ZONE, exclusions=parse_exclusions((excluded,)))
    yield "`* 2 25-31 3 */7`: never", Timing(Cron("* 2 25-31 3 */7"), ZONE)
    typical = tuple(Cron(f"{minute} 3 * * *") for minute in range(16))
    yield "16 typical triggers", Timing(AnyOf(typical), ZONE)
    rare = tuple(Cron(f"{minute} 0 29 2 */7") for minute in range(16))
    yield "16 rare triggers", Timing(AnyOf(rare), ZONE)
    never = tuple(Cron(f"{minute}-59 2 25-31 3 */7") for minute in range(16))
    yield "16 triggers, none of which ever fires", Timing(AnyOf(never), ZONE)
    yield (
        "`0 0 29 2 *`, all excluded: refused",
        Timing(Cron("0 0 29 2 *"), ZONE, exclusions=parse_exclusions(("mon-sun 00:00-23:59",))),
    )


def run(count: int) -> None:
    """Print lookup times for `count` start times 37 hours apart, and the uncached parse time."""
    rows = []
    for label, timing in schedules():
        times_ms = [_lookup_ms(timing, START_MS + STEP_MS * i) for i in range(count)]
        rows.append((label, f"{median(times_ms):.3f}", f"{max(times_ms):.3f}", _parse_ms(timing)))
    table(("schedule", "next run: median ms", "worst ms", "first parse ms"), rows)


def _lookup_ms(timing: Timing, after_ms: int) -> float:
    """Time one `next_run` call."""
    start_s = time.perf_counter()
    next_run(timing, after_ms)
    return (time.perf_counter() - start_s) * MS


def _parse_ms(timing: Timing) -> str:
    """Clear the parser's caches and time one parse of the cron expression; return `-` for other triggers."""
    if not isinstance(timing.trigger, Cron):
        return "-"
    parse.cache_clear()
    matching_days.cache_clear()
    start_s = time.perf_counter()
    parse(timing.trigger.expression)
    return f"{(time.perf_counter() - start_s) * MS:.3f}"
