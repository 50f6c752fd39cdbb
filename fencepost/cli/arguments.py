"""Parses the names and times that commands take as arguments."""

import shlex
from argparse import ArgumentTypeError
from typing import Final

from fencepost.cli.parser import Parser
from fencepost.config.nearest import quoted
from fencepost.config.toml_file import NAME_FORM
from fencepost.errors import InputError
from fencepost.models.common import ScheduleName
from fencepost.models.jobs import JobName
from fencepost.models.rerun.marks import is_mark
from fencepost.runner.calendar.timestamps import RELATIVE_EXAMPLES, parse_date, parse_relative_ms, parse_utc_ms
from fencepost.runner.ids import NAME, SCHEDULE_PREFIX, format_timestamp, is_job, job_id, job_ids_meant_by, job_name


def name_argument(text: str) -> str:
    if NAME.fullmatch(text) is None:
        raise ArgumentTypeError(f"{quoted(text)} is not a name: {NAME_FORM}")
    return text


def schedule_name(text: str, kind: str = "schedule") -> ScheduleName:
    """Parse `NAMESPACE/NAME`; raises an InputError that calls the object a `kind`."""
    namespace, _, name = text.partition("/")
    if kind == "schedule" and NAME.fullmatch(namespace) and is_job(name):
        raise InputError(not_a_schedule_message(JobName(namespace, job_id(name))))
    name = name.removeprefix(SCHEDULE_PREFIX)
    if NAME.fullmatch(namespace) is None or NAME.fullmatch(name) is None:
        raise InputError(f"invalid {kind} name {quoted(text)}: expected NAMESPACE/NAME, each {NAME_FORM}")
    return ScheduleName(namespace, name)


def not_a_schedule_message(job: JobName) -> str:
    """Return the error for a job's name in place of a schedule's, with the command that explains its state."""
    name = f"{job.namespace}/{job.id}"
    return f"{quoted(name)} is a one-off job, not a schedule; see `fencepost job show {shlex.quote(name)}`"


def time_argument(text: str, option: str) -> str:
    """Convert an option's ISO 8601 value to an API timestamp; raises InputError."""
    return format_timestamp(parse_time_ms(text, option))


def bound_argument(text: str, option: str) -> str:
    """Like `time_argument`, for `--from` and `--to`. A date stays one, because the voters know its zone."""
    day = parse_date(text)
    return time_argument(text, option) if day is None else day.isoformat()


def full_name(text: str, kind: str = "schedule") -> str:
    """Return `text` if it is a valid `NAMESPACE/NAME`; raises InputError otherwise."""
    schedule_name(text, kind)
    return text


def parse_job_name(text: str) -> JobName:
    """Split `NAMESPACE/ID` at its first slash; raises InputError."""
    namespace, _, job_id = text.partition("/")
    if NAME.fullmatch(namespace) is None or not job_id:
        raise InputError(f"invalid job {quoted(text)}: expected NAMESPACE/ID, such as shop/Order-42")
    return JobName(namespace, job_id)


def schedule_or_job_name(text: str) -> str:
    """Return a name for a query parameter: a valid schedule name as it is, and any other as a job's stored name.

    Raises InputError if it is neither.
    """
    namespace, _, name = text.partition("/")
    if NAME.fullmatch(namespace) and name and not NAME.fullmatch(name.removeprefix(SCHEDULE_PREFIX)):
        return f"{namespace}/{job_name(job_ids_meant_by(name)[0])}"
    return full_name(text)


def add_time_range(command: Parser, subject: str = "", *, required: bool = True) -> None:
    """Add the options `--from` and `--to`, an inclusive range stored as `first` and `last`."""
    for name, description in (("from", "first"), ("to", "last")):
        text = (
            f"{description} scheduled date or time{subject}, inclusive: 2026-12-01 in the schedule's zone,"
            " or 2026-12-01T06:00Z (UTC unless it has an offset)"
        )
        command.add_argument(f"--{name}", dest=description, required=required, metavar="ISO", help=text)


def parse_time_ms(text: str, option: str) -> int:
    """Parse an ISO 8601 time, UTC by default, to milliseconds since the epoch.

    Raises:
        InputError: the text is invalid, or outside the years 1970 to 9995.
    """
    at_ms = parse_utc_ms(text)
    if at_ms is None:
        date = "a date such as 2026-03-29, or " if option in {"--from", "--to"} else ""
        raise InputError(f"{option} {quoted(text)} is not a valid timestamp; write {date}2026-03-29T01:00:00Z")
    return at_ms


def query_time_ms(text: str, now_ms: int, option: str) -> int:
    """Parse a query's ISO 8601 or relative time to Unix milliseconds; raises InputError.

    For --since, --ended-since and --from, a bare duration means that long ago. Changes use `parse_time_ms` instead, so that a
    retry repeats the same request.
    """
    at_ms = parse_relative_ms(text, now_ms, implies_ago=option in {"--since", "--ended-since", "--from"})
    try:
        return parse_time_ms(text, option) if at_ms is None else at_ms
    except InputError as error:
        raise InputError(f"{error}, {RELATIVE_EXAMPLES}") from error


def query_time(text: str | None, now_ms: int, option: str) -> str | None:
    """Resolve an absolute or relative time option to an API timestamp; raises InputError."""
    return None if text is None else format_timestamp(query_time_ms(text, now_ms, option))


MARK_HELP: Final = "do nothing if the work has changed since Fencepost printed the command with this mark"


def mark_argument(text: str | None) -> str | None:
    """Return the value of `--as-of`, if it was given. Raises InputError unless it is a mark."""
    if text is not None and not is_mark(text):
        raise InputError(f"--as-of is {text!r}; copy the whole mark, such as g1r482, from the printed command")
    return text
