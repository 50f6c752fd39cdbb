"""`fencepost recover`. It has no `do` handler, so neither MCP nor a runner's standard input can run it."""

import os
import time
from argparse import Namespace
from pathlib import Path
from secrets import SystemRandom

from fencepost.cli.parser import Commands, add_command, text_argument
from fencepost.cli.shell import DEFAULT_CONFIG
from fencepost.cli.stdio import ask_line, fits_terminal, is_terminal, render_page, write_stdout
from fencepost.errors import Exit, InputError
from fencepost.runner.ids import uuid7
lazy from fencepost.cli.recover.accounts import open_accounts
lazy from fencepost.cli.recover.dialog import Dialog
lazy from fencepost.cli.recover.session import Scope, Session
lazy from fencepost.cli.recover.steps import recover


def register(commands: Commands) -> None:
    description = (
        "Answer questions to recover Unknown, failed and skipped work. Asks whether each job has stopped, whether its"
        " work was done, and what to do with skipped occurrences. Changes nothing without an answer, and needs a"
        " terminal. Exits with 1 if something still awaits a decision."
    )
    recover = add_command(commands, "recover", description)
    recover.set_defaults(main=_recover)
    description = "ask only about this namespace or schedule"
    recover.add_argument("scope", nargs="?", metavar="NS[/NAME]", type=text_argument, help=description)
    recover.add_argument("--namespace", metavar="NS", type=text_argument, help="ask only about this namespace")
    description = f"client configuration: operator.toml or recovery.toml ({DEFAULT_CONFIG})"
    recover.add_argument("--config", type=Path, metavar="FILE", help=description)
    description = "the recovery credential with which to attest (default: recovery.toml beside the configuration)"
    recover.add_argument("--recovery-config", type=Path, metavar="FILE", help=description)


def _recover(arguments: Namespace) -> Exit:
    if not is_terminal():
        raise InputError(
            "`fencepost recover` asks a person questions, so it needs a terminal (with ssh add -t, and with docker or"
            " kubectl exec add -it); in a script, use `fencepost unknown --json` and `fencepost attest`"
        )
    scope = Scope.parse(arguments.scope, arguments.namespace)
    dialog = Dialog(
        write=lambda page: write_stdout(render_page(page, local=False)),
        read_line=lambda prompt: ask_line(prompt.text),
        pause=time.sleep,
        fits=fits_terminal,
    )
    own, recovery = open_accounts(arguments, os.environ, dialog)
    return recover(Session(dialog, scope, own, recovery, lambda: uuid7(time.time_ns() // 1_000_000, SystemRandom())))
