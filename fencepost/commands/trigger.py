"""`fencepost trigger`."""

from argparse import Namespace

from fencepost.cli.arguments import schedule_name
from fencepost.cli.declared import add_subject
from fencepost.cli.parser import Commands
from fencepost.cli.shell import Shell, add_change
from fencepost.commands.logs import WAIT_HELP, follow_run, sleep_for_wait
from fencepost.config.nearest import quoted
from fencepost.errors import Exit, InputError
from fencepost.models.calls import Subject
from fencepost.models.params import ParamValue
from fencepost.models.schedules import TRIGGER_SCHEDULE, ManualBody


def register(commands: Commands) -> None:
    trigger = add_change(commands, "trigger", "Run a schedule once, now.", _trigger)
    add_subject(trigger, Subject.SCHEDULE)
    trigger.add_argument(
        "--overlap",
        choices=["allow"],
        help="run concurrently with the schedule's unfinished runs, without blocking any",
    )
    trigger.add_argument(
        "--param", action="append", metavar="NAME=VALUE", help="set a declared parameter, as NAME=VALUE; repeatable"
    )
    trigger.add_argument("--wait", action="store_true", help=WAIT_HELP)


def _trigger(arguments: Namespace, shell: Shell) -> Exit:
    name = schedule_name(arguments.schedule)
    body = ManualBody(name.namespace, name.name, arguments.overlap, _parse_params(arguments.param or []))
    sleep = sleep_for_wait(arguments, shell)
    code, result = shell.submit(arguments, TRIGGER_SCHEDULE.call(body), to_stderr=arguments.wait)
    return code if sleep is None or code is not Exit.DONE else follow_run(result.value.run_id, shell, sleep)


def _parse_params(assignments: list[str]) -> dict[str, ParamValue]:
    """Split `--param` values at the first `=` and sort them.

    Raises InputError if one is malformed or repeats a name.
    """
    values: dict[str, ParamValue] = {}
    for name, equals, value in sorted(each.partition("=") for each in assignments):
        if not (name and equals):
            raise InputError("invalid --param: expected NAME=VALUE, such as --param region=eu")
        if any("\ud800" <= char <= "\udfff" for char in name + value):
            raise InputError("invalid --param: it contains bytes that are not UTF-8; encode the value as UTF-8")
        if name in values:
            raise InputError(f"--param {quoted(name)} is given twice; remove one")
        values[name] = value
    return values
