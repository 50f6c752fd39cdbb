"""`fencepost clock accept` and `fencepost clock rewind`."""

from argparse import Namespace

from fencepost.cli.declared import add_mutation
from fencepost.cli.output import Good
from fencepost.cli.parser import Commands, add_command
from fencepost.cli.shell import Shell, add_change
from fencepost.errors import Exit, Failure
from fencepost.models.status.cluster import ACCEPT_CLOCK, REWIND_CLOCK, EmptyBody


def register(commands: Commands) -> None:
    clock = add_command(commands, "clock", "Resume scheduling after a clock step.")
    actions = clock.add_subparsers(dest="action", required=True, metavar="ACTION")
    description = (
        "Accept the voters' current time. Use when `status` reports `clock_stepped`. Check the clocks first: "
        "all work that is due by then starts."
    )
    add_mutation(actions, "accept", ACCEPT_CLOCK, description)
    description = (
        "Move cluster time back to the voters' clocks. Use when `status` reports `clock_behind` and the clocks are "
        "correct. Work that ran early stays on record and does not run again."
    )
    add_change(actions, "rewind", description, _rewind)


def _rewind(arguments: Namespace, shell: Shell) -> Exit:
    """Request steps until one finishes the rewind, and print that one."""
    call = REWIND_CLOCK.call(EmptyBody())
    step = shell.client.change(call, shell.key(arguments), arguments.because)
    while not step.value.finished:
        try:
            step = shell.client.change(call, shell.new_key(), arguments.because)
        except Failure as error:
            message = f"the rewind has begun but is unfinished; run it again. Its next step failed: {error}"
            raise Failure(message, code=error.code) from error
    runs = f"fencepost runs --until {step.value.before}"
    page = [Good("done"), f"cluster time is {step.value.now}", f"to list the runs from the wrong time: {runs}"]
    page += [f"note: {each}" for each in step.value.notes or ()]
    shell.write(shell.render(page, False), step.json)  # noqa: FBT003 -- signature of `Render`
    return Exit.DONE
