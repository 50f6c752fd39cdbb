"""`fencepost console`."""

from argparse import Namespace
from pathlib import Path

from fencepost.cli.parser import Commands, add_command


def register(commands: Commands) -> None:
    description = "Serve the web console. Users sign in with their own credentials."
    console = add_command(commands, "console", description)
    console.add_argument(
        "--config", type=Path, required=True, metavar="FILE", help="console configuration (console.toml)"
    )
    console.set_defaults(main=_serve)


def _serve(arguments: Namespace) -> int:
    from fencepost.process.system import raise_gc_threshold  # first, because its package loads structlog without `rich`

    # isort: split
    from fencepost.config.console_file import load_console

    config = load_console(arguments.config)
    raise_gc_threshold()  # before the imports, whose objects each collection would scan
    from fencepost.console import server

    return server.run(config)
