"""Notes on cron expressions that run more or less often than they appear to, judged by the coming year."""

from collections.abc import Generator, Iterator, Sequence
from itertools import chain, pairwise
from typing import Final, NamedTuple

from fencepost.runner.calendar import Timing
from fencepost.runner.calendar.cron.expression import matches_either_day_field, parse, split_fields
from fencepost.runner.calendar.cron.months import Month, selected_months
from fencepost.runner.management.definitions.notes.coming_year import MONTHS, local_date, split_triggers
from fencepost.runner.management.definitions.notes.month_days import describe_lost_runs
from fencepost.runner.schedule_spec import Cron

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


def find_mistakes(timing: Timing, from_ms: int) -> Generator[None, object, list[str]]:
    """Return the notes on each cron expression of a schedule, yielding between short steps."""
    notes: list[str] = []
    for cron in (each.trigger.expression for each in split_triggers(timing) if isinstance(each.trigger, Cron)):
        yield
        months = selected_months(cron, local_date(from_ms, timing), MONTHS)
        problems = [*_describe_either_day(cron), *_describe_frequency_mistakes(cron, months)]
        problems += describe_lost_runs(cron, timing, from_ms)
        notes += [f"cron {cron!r} {problem}" for problem in problems]
    return notes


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
