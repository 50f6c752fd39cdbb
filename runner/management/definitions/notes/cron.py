"""Notes on cron expressions that run more or less often than they appear to, judged by the coming year."""

from collections.abc import Collection, Iterator, Sequence
from datetime import date, datetime, time
from itertools import chain, pairwise
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.runner.calendar import Timing, next_run
from fencepost.runner.calendar.dates import month_kind_index
from fencepost.runner.calendar.exclusions import NO_EXCLUSIONS
from fencepost.runner.calendar.expression import matches_either_day_field, parse, split_fields
from fencepost.runner.calendar.fire_times import LAST_S
from fencepost.runner.calendar.months import Month, selected_months
from fencepost.runner.schedule_spec import AnyOf, Cron

_MONTHS: Final = 13
"""The rest of the current month, and a whole year."""
_MAX_MONTHLY_DATES: Final = 2
"""A schedule counts as monthly if it has at most this many dates in a month."""
_UNEVEN_RATIO: Final = 3
"""A step is very uneven if it is this many times its shortest gap. So `*/45` minutes is, and `*/7` is not."""
_MAX_HARMLESS_STEP: Final = 3
"""Steps such as `*/2` and `*/3` days are common, and nearly all their gaps are as written."""


class _Field(NamedTuple):
    """A field as written, and the units of time that it matches, numbered so that adjacent ones differ by 1.

    Attributes:
        size: how many of its units make up one of the next field; None for days, which are numbered through the year.
    """

    unit: str
    text: str
    values: Sequence[int]
    size: int | None


def describe_mistakes(timing: Timing, now_ms: int) -> Iterator[str]:
    """Yield the notes on each cron expression of a schedule."""
    from_ms = min(max(now_ms, timing.start_ms or 0), LAST_S * 1000)
    parts = timing.trigger.triggers if isinstance(timing.trigger, AnyOf) else (timing.trigger,)
    for cron in dict.fromkeys(part.expression for part in parts if isinstance(part, Cron)):
        months = selected_months(cron, datetime.fromtimestamp(from_ms // 1000, timing.zone).date(), _MONTHS)
        problems = (
            *_describe_either_day(cron),
            *_describe_frequency_mistakes(cron, months),
            *_describe_omitted_months(cron, months, timing, from_ms),
        )
        yield from (f"cron {cron!r} {problem}" for problem in problems)


def _describe_frequency_mistakes(cron: str, months: Sequence[Month]) -> Iterator[str]:
    second, minute, *_ = split_fields(cron)
    if "*" in {second, minute} or "/" in cron:  # most expressions have neither, and need no closer look
        fields = _fields_of(cron, months)
        yield from _describe_burst(fields)
        yield from _describe_uneven_steps(fields)


def _fields_of(cron: str, months: Sequence[Month]) -> list[_Field]:
    """Return the second, minute, hour and day."""
    expression = parse(cron)
    second, minute, hour, day, *_ = split_fields(cron)
    if matches_either_day_field(cron):
        day = ""  # its step does not decide the gaps
    return [
        _Field("second", second, expression.seconds, 60),
        _Field("minute", minute, sorted({each % 60 for each in expression.minutes_of_day}), 60),
        _Field("hour", hour, sorted({each // 60 for each in expression.minutes_of_day}), 24),
        _Field("day", day, list(chain.from_iterable(month.ordinals for month in months)), None),
    ]


def _gaps(field: _Field, *, wraps: bool) -> list[int]:
    """Return the distances between a field's values and, if it `wraps`, from its last value to its first."""
    values = list(field.values)
    if wraps and field.size is not None:
        values.append(values[0] + field.size)
    return [later - earlier for earlier, later in pairwise(values)]


def _has_adjacent_values(field: _Field) -> bool:
    return 1 in _gaps(field, wraps=True)


def _describe_either_day(cron: str) -> Iterator[str]:
    """Celery and systemd require both day fields to match, so an expression from them runs far too often."""
    if matches_either_day_field(cron):
        yield (
            "runs when either the day of month or the day of week matches; for a day such as the first Tuesday, write *"
            " and tue#1 in those fields, or use two triggers if you mean either"
        )


def _describe_burst(fields: Sequence[_Field]) -> Iterator[str]:
    """Find a `*` that was meant as "any". Before a range, as in `* 9-17 * * *`, it is usually meant as "every"."""
    second, *others = fields
    finest, *coarser = fields if len(second.values) > 1 else others
    if finest.text not in {"*", "*/1"}:
        return
    limiting = next(field for field in coarser if len(field.values) != field.size)
    is_stepped = "/" in limiting.text and max(_gaps(limiting, wraps=False), default=1) > 1
    if is_stepped or not _has_adjacent_values(limiting):
        starred = [finest, *coarser[: coarser.index(limiting)]]
        units = " and ".join(field.unit for field in starred)
        yield (
            f"runs every {finest.unit} of each matching {limiting.unit}; to run once, write 0 as the {units},"
            f" or write 0-59 if you mean every {finest.unit}"
        )


def _describe_uneven_steps(fields: Sequence[_Field]) -> Iterator[str]:
    for field, parent in zip(fields, (*fields[1:], None), strict=True):
        _, _, step_text = field.text.partition("/")
        if "," in field.text or not step_text.isdigit():
            continue
        step = int(step_text)
        # `*/45 3 * * *` has no run at 04:00, and therefore no short gap.
        wraps = parent is not None and _has_adjacent_values(parent)
        shortest = min(_gaps(field, wraps=wraps), default=step)
        if step > _MAX_HARMLESS_STEP and shortest * _UNEVEN_RATIO <= step:
            yield (
                f"does not run every {step} {field.unit}s: the step restarts each {parent.unit if parent else 'month'},"
                f" so some runs are {shortest} {field.unit}{'' if shortest == 1 else 's'} apart;"
                f' use every = "{step}{field.unit[0]}", or list the values if you mean them'
            )


def _describe_omitted_months(cron: str, months: Sequence[Month], timing: Timing, from_ms: int) -> Iterator[str]:
    """Name the months in which a monthly schedule has no run, from this trigger or any other."""
    expression = parse(cron)
    if max(map(len, expression.days)) > _MAX_MONTHLY_DATES:
        return
    # Whoever asks for a fifth Friday, or for 29 February alone, expects it to be rare.
    fits_long_months = all(expression.days[month_kind_index(31, weekday)] for weekday in range(7))
    if fits_long_months and len(expression.months) > 1:
        short = [month for month in months if not month.ordinals and _is_wholly_omitted(month, timing)]
        if short:
            yield f"has no run in {_format_months(short)}, for lack of that day; for a month's last day, write L"
    if timing.exclusions != NO_EXCLUSIONS:
        excluded = [month for month in months if month.ordinals and _is_excluded(month, timing, from_ms)]
        # Exclusions that remove most months select the others, as for Friday the 13th.
        if 0 < len(excluded) <= _MONTHS // 2:
            yield (
                f"has no run in {_format_months(excluded)}, because an excluded occurrence is skipped and not moved;"
                " for the nearest weekday, write a day such as 1W or LW, or add a trigger with `at` for those months"
            )


def _is_wholly_omitted(month: Month, timing: Timing) -> bool:
    is_within_bounds = timing.is_within_end(_midnight_ms(month.following, timing) - 1_000)
    return is_within_bounds and not _has_run(month, timing)


def _is_excluded(month: Month, timing: Timing, from_ms: int) -> bool:
    without_exclusions = replace(timing, exclusions=NO_EXCLUSIONS, start_ms=from_ms)
    return _has_run(month, without_exclusions) and not _has_run(month, timing)


def _has_run(month: Month, timing: Timing) -> bool:
    last_ms = _midnight_ms(month.following, timing) - 1
    bounded = replace(timing, end_ms=last_ms) if timing.is_within_end(last_ms) else timing
    return next_run(bounded, _midnight_ms(month.first, timing) - 1) is not None


def _midnight_ms(day: date, timing: Timing) -> int:
    return int(datetime.combine(day, time(), timing.zone).timestamp()) * 1000


def _format_months(months: Collection[Month]) -> str:
    return ", ".join(f"{month.first:%Y-%m}" for month in months)
