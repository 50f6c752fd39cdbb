"""`fencepost show`."""

from argparse import Namespace
from contextlib import suppress
from functools import partial

from fencepost.cli import run_text
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.stdio import use_utf8_stdout
from fencepost.client import api
from fencepost.client.results import UnexpectedResponse
from fencepost.errors import Exit, Failure, Forbidden
from fencepost.runner.ids import NAME
from fencepost.schedules.file_text import file_text


def register(commands: Commands) -> None:
    description = (
        "Show a run, or the definition of a schedule or endpoint. Definitions are printed in the format that "
        "`apply` reads."
    )
    show = add_read(commands, "show", description, _show)
    show.add_argument(
        "run",
        metavar="RUN|NS/NAME",
        type=text_argument,
        help="run ID or its last 8 digits, or a schedule or endpoint name",
    )


def _show(arguments: Namespace, shell: Shell) -> Exit:
    """Print a run's details, or the definition if the argument is NS/NAME."""
    namespace, _, name = arguments.run.partition("/")
    if NAME.fullmatch(namespace) and NAME.fullmatch(name):
        return _show_definition(arguments, shell)
    result = shell.client.read(api.run(arguments.run))
    return shell.show(arguments, result, partial(run_text.run, recovery_config=shell.recovery_config()))


def _show_definition(arguments: Namespace, shell: Shell) -> Exit:
    """Print a definition as TOML and its latest run on stderr, or only the definition with --json."""
    try:
        result = shell.client.read(api.definition(arguments.run))
    except Forbidden as error:
        hint = "`fencepost schedules`, `next`, `why` and `runs` show a schedule without its target"
        raise Failure(f"{error}; {hint}") from error
    use_utf8_stdout()
    try:  # decode strictly: a file that dropped unknown keys would reset them when applied
        shell.show(arguments, result, lambda _: file_text(result.json))
    except TypeError as error:
        raise UnexpectedResponse(error) from error
    if not arguments.json:
        with suppress(Failure):  # it has no runs, or it is an endpoint
            latest = shell.client.read(api.run(arguments.run)).value
            shell.warn(f"latest run: {latest.state}; see `fencepost show {latest.run_id}`")
    return Exit.DONE
