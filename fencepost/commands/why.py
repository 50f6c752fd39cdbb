"""`fencepost why`."""

import re
from argparse import Namespace
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import asdict

from fencepost.cli.arguments import query_time, schedule_name
from fencepost.cli.parser import Commands
from fencepost.cli.run_lookup import read_job
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.text import schedule_text
from fencepost.cli.text.job_text import job_outcome
from fencepost.client import api
from fencepost.errors import Exit, Failure, InputError
from fencepost.runner.calendar.timestamps import is_day
from fencepost.runner.ids import format_timestamp

_RUN_ID: Final = re.compile(r"[0-9A-Fa-f-]{8,36}")


def register(commands: Commands) -> None:
    description = "Explain why each occurrence did or did not run. Reports it as run, blocked, skipped, missed, disabled or pruned."
    why = add_read(commands, "why", description, _explain_outcomes)
    why.add_argument("schedule", metavar="NS/NAME", help="name of a schedule or one-off job")
    description = (
        "start of the range: a date, today or yesterday in the schedule's zone, a duration ago (18h),"
        " or a timestamp (UTC unless it has an offset)"
    )
    default = "default: the last 1,000 occurrences in the day before --to"
    why.add_argument("--from", dest="first", metavar="DURATION|ISO", help=f"{description}; {default}")
    why.add_argument("--to", dest="last", metavar="ISO", help="end of the range, inclusive (default: now)")


def _explain_outcomes(arguments: Namespace, shell: Shell) -> Exit:
    if _RUN_ID.fullmatch(arguments.schedule):
        raise InputError(f"why takes a schedule or job; for a run, use `fencepost show {arguments.schedule}`")
    now_ms = shell.now_ms()
    first = _parse_bound(arguments.first, now_ms, "--from")
    last = _parse_bound(arguments.last, now_ms, "--to") or format_timestamp(now_ms)
    try:
        call = api.why(**asdict(schedule_name(arguments.schedule)), first=first, last=last)
        result = shell.client.read(call)
    except (InputError, Failure) as error:
        if isinstance(error, InputError) or error.code == "no_such_schedule":
            with suppress(InputError, Failure, UnicodeEncodeError):
                return _explain_job(arguments, shell)
        raise
    return shell.show(arguments, result, partial(schedule_text.why, schedule=arguments.schedule))


def _parse_bound(text: str | None, now_ms: int, option: str) -> str | None:
    """Leave a day as it is, because the voters know its zone."""
    return text if text is not None and is_day(text) else query_time(text, now_ms, option)


def _explain_job(arguments: Namespace, shell: Shell) -> Exit:
    job = read_job(arguments.schedule, shell)
    run = None
    if (
        shell.streams and not arguments.json and job.value.run_id is not None
    ):  # a reply on stdin describes the last read
        with suppress(Failure):  # the job's own fields still explain its state
            run = shell.client.read(api.run(job.value.run_id)).value
    return shell.show(arguments, job, partial(job_outcome, run=run))
