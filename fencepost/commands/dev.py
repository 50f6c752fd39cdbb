"""`fencepost dev` and `fencepost up`."""

from argparse import Namespace
from pathlib import Path

from fencepost.cli.parser import Commands, add_command, add_tasks_option
from fencepost.cli.stdio import write_stdout
from fencepost.errors import InputError
lazy from fencepost.process.dev import log_relay, one_machine


def register(commands: Commands) -> None:
    reloads = "Reloads the file when it changes and keeps its state across restarts."
    for name, description in (
        ("dev", "Run a schedule file on this machine and print each result. With --tasks, reloads edited code."),
        ("up", "Run a schedule file on this machine as a service. Like `dev`, without live output or code reloading."),
    ):
        command = add_command(commands, name, f"{description} {reloads}")
        command.add_argument(
            "file",
            metavar="FILE",
            type=Path,
            nargs="?",
            help="schedule file (TOML); optional with --tasks, whose fencepost.schedule declarations are applied too",
        )
        command.add_argument(
            "--data",
            metavar="DIR",
            type=Path,
            help="data directory (default: .fencepost next to FILE, or here without one)",
        )
        add_tasks_option(command)
        command.set_defaults(main=_serve)


def _serve(arguments: Namespace) -> int:
    if arguments.file is None and not arguments.tasks:
        raise InputError(f"a schedule file or --tasks MODULE is required (see `fencepost {arguments.command} --help`)")
    if arguments.command == "dev":
        return one_machine.run(arguments.file, arguments.data, write_stdout, live=True, modules=arguments.tasks)
    with log_relay.queued_stdout() as write:
        return one_machine.run(arguments.file, arguments.data, write, live=False, modules=arguments.tasks)
