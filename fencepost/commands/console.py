"""`fencepost console`."""

from argparse import Namespace
from pathlib import Path

from fencepost.cli.parser import Commands, add_command
lazy from fencepost.config.console_file import load_console
lazy from fencepost.console import server
lazy from fencepost.process import import_without
lazy from fencepost.process.system import raise_gc_threshold


def register(commands: Commands) -> None:
    description = "Serve the web console. Users sign in with their own credentials."
    console = add_command(commands, "console", description)
    console.add_argument(
        "--config", type=Path, required=True, metavar="FILE", help="console configuration (console.toml)"
    )
    console.set_defaults(main=_serve)


def _serve(arguments: Namespace) -> int:
    import_without("structlog", "rich")  # for coloured output
    raise_gc_threshold()  # before the other imports, whose objects each collection would scan
    config = load_console(arguments.config)
    return server.run(config)
