"""`fencepost schedules`, `enable`, `disable` and `delete`."""

from argparse import Namespace
from collections.abc import Iterator
from contextlib import suppress

from fencepost.cli.declared import Option, add_mutation
from fencepost.cli.parser import Commands
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.text import schedule_text
from fencepost.client import api
from fencepost.client.unfinished_runs import describe_unfinished_runs
from fencepost.errors import Exit, Failure
from fencepost.models.schedules import (
    DELETE_SCHEDULE,
    DISABLE_SCHEDULE,
    ENABLE_SCHEDULE,
    ScheduleDeleted,
    ScheduleSwitched,
)


def register(commands: Commands) -> None:
    add_read(commands, "schedules", "List schedules with their next run, last result and health.", _list_schedules)
    catch_up = Option("--catch-up", "catch_up", "switch", "also run the missed times that its catch_up setting allows")
    add_mutation(commands, "enable", ENABLE_SCHEDULE, "Resume a paused schedule.", catch_up)
    description = "resume after a duration such as 2h, or at an ISO 8601 time (default: UTC); skips missed times"
    until = Option("--until", "until", "future_time", description, "TIME")
    hold = Option(
        "--hold", "hold", "switch", "also suspend queued runs, retries and backfills until the schedule is enabled"
    )
    description = (
        "Pause a schedule. Running jobs continue, and without --hold its other unfinished runs can still start."
    )
    add_mutation(commands, "disable", DISABLE_SCHEDULE, description, until, hold, warnings=_unfinished_runs)
    description = "Delete a schedule. Unfinished runs continue. Applying the same name restores the schedule."
    add_mutation(commands, "delete", DELETE_SCHEDULE, description, warnings=_surviving_work)


def _unfinished_runs(arguments: Namespace, result: ScheduleSwitched, _: Shell) -> Iterator[str]:
    return describe_unfinished_runs(arguments.schedule, result)


def _surviving_work(arguments: Namespace, result: ScheduleDeleted, shell: Shell) -> Iterator[str]:
    """Yield warnings about the unfinished runs and the outstanding work of a deleted schedule."""
    name = arguments.schedule
    yield from describe_unfinished_runs(name, result)
    # The deletion is done, whatever happens to this read.
    with suppress(Failure, KeyboardInterrupt):
        if shell.client.read_to_limit(api.runs(schedule=name, outstanding=True, limit=1), "before").value:
            yield (
                "its outstanding work remains, and cannot run now; to run that work, apply the schedule again, in place"
                " of any that has replaced it; otherwise resolve it;"
                f" to list it: fencepost runs --outstanding --schedule {name}"
            )


def _list_schedules(arguments: Namespace, shell: Shell) -> Exit:
    code = shell.show_all(arguments, api.schedules(), schedule_text.schedules)
    shell.warn_if_clock_halted(arguments)
    return code
