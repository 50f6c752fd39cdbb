"""`fencepost next`: the next occurrences of a stored schedule, or offline of a cron expression or interval."""

from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import Final, get_args

from msgspec.structs import asdict

from fencepost.cli.arguments import query_time, query_time_ms, schedule_name
from fencepost.cli.parser import Commands, between, text_argument
from fencepost.cli.shell import PAGE, Shell, add_read
from fencepost.cli.text import schedule_text
from fencepost.client import api
from fencepost.config.nearest import quoted
from fencepost.duration import BadDuration, parse_duration_ms
from fencepost.errors import Exit, InputError
from fencepost.models.common import Fold, Gap
from fencepost.models.schedules import PlannedForm
from fencepost.runner.calendar import BadExpression, Timing, check_timing, check_trigger, parse_timestamp_ms
from fencepost.runner.calendar.dst import parse_dst_policy
from fencepost.runner.calendar.exclusions import parse_exclusions
from fencepost.runner.calendar.zones import canonical_name
from fencepost.runner.management.forms import occurrence_lists
from fencepost.runner.schedule_spec import Cron, Every

MAX_OCCURRENCES: Final = 10_000
_CRON_OPTIONS: Final = ("tz", "dst_gap", "dst_fold", "exclude", "origin")


def register(commands: Commands) -> None:
    description = "List the next occurrences of a schedule. Works offline for a cron expression or an interval."
    upcoming = add_read(commands, "next", description, _list_next_occurrences)
    upcoming.add_argument(
        "schedule",
        metavar="NS/NAME|CRON",
        help="schedule name, cron expression, or with --origin an interval such as 2w",
    )
    upcoming.add_argument(
        "-n", type=between(1, MAX_OCCURRENCES), default=5, metavar="N", help="number of occurrences (default: 5)"
    )
    upcoming.add_argument(
        "--after", metavar="ISO", help="start strictly after this time (UTC unless it has an offset; default: now)"
    )
    upcoming.add_argument(
        "--explain", action="store_true", help="show the rule behind each occurrence, including skipped ones"
    )
    cron = upcoming.add_argument_group("cron expression and interval options")
    cron.add_argument("--origin", metavar="ISO", help="first time of the interval (in --tz unless it has an offset)")
    cron.add_argument("--tz", metavar="ZONE", help="IANA time zone of the cron expression or origin (default: UTC)")
    cron.add_argument(
        "--dst-gap", choices=get_args(Gap), help="policy for local times that a DST change skips (default: next)"
    )
    cron.add_argument(
        "--dst-fold", choices=get_args(Fold), help="policy for local times that a DST change repeats (default: first)"
    )
    cron.add_argument(
        "--exclude",
        action="append",
        type=text_argument,
        metavar="WHEN",
        help="exclude a date, a range (2026-12-24..2027-01-01) or a weekly window (mon-fri 22:00-06:00); repeatable",
    )


def _list_next_occurrences(arguments: Namespace, shell: Shell) -> Exit:
    return (_next_of_schedule if is_schedule(arguments.schedule) else _next_of_cron)(arguments, shell)


def _next_of_cron(arguments: Namespace, shell: Shell) -> Exit:
    timing = parse_timing(
        arguments.schedule,
        arguments.tz or "UTC",
        dst_gap=arguments.dst_gap or "next",
        dst_fold=arguments.dst_fold or "first",
        exclude=arguments.exclude or (),
        origin=arguments.origin,
    )
    after_ms = shell.now_ms() if arguments.after is None else query_time_ms(arguments.after, shell.now_ms(), "--after")
    rows = (explain_occurrences if arguments.explain else next_occurrences)(timing, after_ms, arguments.n)
    return shell.show_local(arguments, rows, schedule_text.planned(rows))


def _next_of_schedule(arguments: Namespace, shell: Shell) -> Exit:
    """Print a stored schedule's next occurrences, with a warning if there are fewer than requested."""
    given = [f"--{key.replace('_', '-')}" for key in _CRON_OPTIONS if getattr(arguments, key) is not None]
    if given:
        subject = "an interval" if given[0] == "--origin" else "a cron expression"
        raise InputError(f"{given[0]} applies only to {subject}; schedule {quoted(arguments.schedule)} has its own")
    if arguments.n > PAGE:
        raise InputError(f"-n {arguments.n} is too large for a schedule; expected 1 to {PAGE}")
    after = query_time(arguments.after, shell.now_ms(), "--after")
    call = api.next_occurrences(
        **asdict(schedule_name(arguments.schedule)), count=arguments.n, after=after, explain=arguments.explain
    )
    result = shell.client.read(call)
    shell.show(arguments, result, schedule_text.planned)
    shell.warn_if_clock_halted(arguments)
    if (rows := result.value_or_none) is not None and len(rows) < arguments.n:
        shell.warn(f"no more occurrences; see the trigger, end and max_runs in `fencepost show {arguments.schedule}`")
    return Exit.DONE


def is_schedule(argument: str) -> bool:
    """Return whether the argument is `NS/NAME` rather than a cron expression."""
    return "/" in argument and not argument.startswith("@") and len(argument.split()) == 1


def parse_timing(
    expression: str,
    timezone: str,
    *,
    dst_gap: str = "next",
    dst_fold: str = "first",
    exclude: Sequence[str] = (),
    origin: str | None = None,
) -> Timing:
    """Return the `Timing` of a cron expression or interval and its options; raises InputError if any is invalid."""
    timezone = canonical_name(timezone)
    with _as_input_error():
        timing = Timing(
            _parse_trigger(expression, origin, timezone),
            timezone,
            policy=parse_dst_policy(dst_gap, dst_fold),
            exclusions=parse_exclusions(tuple(exclude)),
        )
        check_trigger(timing.trigger, timezone)
    return timing


def _parse_trigger(expression: str, origin: str | None, timezone: str) -> Cron | Every:
    try:
        interval_ms = parse_duration_ms(expression)
    except BadDuration as error:
        if origin is None:
            return Cron(expression)
        raise InputError(f"--origin needs an interval such as 2w, not {quoted(expression)}") from error
    if origin is None:
        raise InputError(
            f"the interval {quoted(expression)} needs its first time; add --origin, such as 2027-01-08T09:00"
        )
    if interval_ms % 1000:
        raise InputError(f"the interval {quoted(expression)} is not a whole number of seconds; round it")
    return Every(interval_ms // 1000, parse_timestamp_ms(origin, timezone, "origin"))


def next_occurrences(timing: Timing, after_ms: int, count: int) -> list[PlannedForm]:
    """Return up to `count` occurrences that run strictly after `after_ms`; raises InputError if none ever does."""
    rows = list(islice(occurrence_lists.planned_forms(timing, after_ms), count))
    if not rows:
        with _as_input_error():
            check_timing(timing, after_ms)
    return rows


def explain_occurrences(timing: Timing, after_ms: int, count: int) -> list[PlannedForm]:
    """Return the occurrences strictly after `after_ms`, including skipped ones, each with its reason."""
    return list(islice(occurrence_lists.explained_forms(timing, after_ms), count))


@contextmanager
def _as_input_error() -> Iterator[None]:
    """Re-raise BadExpression as InputError."""
    try:
        yield
    except BadExpression as error:
        raise InputError(str(error)) from error
