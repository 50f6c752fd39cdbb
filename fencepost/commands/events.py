"""`fencepost events`."""

from argparse import Namespace

from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.run_lookup import RUN_HELP, resolve_run_id
from fencepost.cli.shell import Shell, add_paging_options, add_read
from fencepost.cli.text import run_text
from fencepost.client import api
from fencepost.errors import Exit


def register(commands: Commands) -> None:
    events = add_read(commands, "events", "Show the audit log, newest first.", _list_events)
    events.add_argument("--run", metavar="RUN", type=text_argument, help=f"show only this run: {RUN_HELP}")
    add_paging_options(events)


def _list_events(arguments: Namespace, shell: Shell) -> Exit:
    run_id = None if arguments.run is None else resolve_run_id(arguments.run, shell)
    return shell.show_page(arguments, api.events(run_id=run_id), run_text.events)
