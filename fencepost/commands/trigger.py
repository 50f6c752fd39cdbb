"""`fencepost trigger`."""

from argparse import Namespace
from contextlib import suppress

from fencepost.cli.arguments import schedule_name
from fencepost.cli.declared import add_subject
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.shell import Shell, add_change
from fencepost.client import api
from fencepost.commands.logs import WAIT_HELP, follow_run, sleep_for_wait
from fencepost.config.nearest import quoted
from fencepost.errors import Exit, Failure, InputError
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
    description = "under `once`, do the work of this period, such as 2027-05; the job receives its scheduled time"
    trigger.add_argument("--period", type=text_argument, help=description)
    description = "run although `once` refuses it, even if its period HAS ALREADY RUN; requires --because"
    trigger.add_argument("--force", action="store_true", help=description)
    trigger.add_argument("--wait", action="store_true", help=WAIT_HELP)


def _trigger(arguments: Namespace, shell: Shell) -> Exit:
    name = schedule_name(arguments.schedule)
    if arguments.force and arguments.because in {None, "TEXT"}:  # the printed command ends in that placeholder
        raise InputError("--force needs a reason of your own, such as --because 'the first run was a test'")
    params = _parse_params(arguments.param or [])
    body = ManualBody(name.namespace, name.name, arguments.overlap, params, arguments.force, arguments.period)
    sleep = sleep_for_wait(arguments, shell)
    code, result = shell.submit(arguments, TRIGGER_SCHEDULE.call(body), to_stderr=arguments.wait)
    if code is not Exit.DONE:
        return code
    if sleep is not None:
        return follow_run(result.value.run_id, shell, sleep)
    if (triggered := result.value_or_none) is not None and triggered.state == "Pending":
        _warn_if_no_worker(triggered.run_id, shell)
    return code


def _warn_if_no_worker(run_id: str, shell: Shell) -> None:
    """Print why no worker can start a run, if that is so. The trigger is done, so nothing here may fail the command."""
    with suppress(Failure, KeyboardInterrupt):
        run = shell.client.read(api.run(run_id)).value
        # The code `no_worker` is not enough: every run has it in the moment before a healthy worker claims it.
        if run.waiting is not None and run.waiting.stranded:
            shell.warn(f"the run waits for {run.waits_for}")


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
