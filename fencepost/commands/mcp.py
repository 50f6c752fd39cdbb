"""`fencepost mcp`."""

import os
import shlex
import sys
from argparse import Namespace
from pathlib import Path

from fencepost.cli.parser import Commands, add_command
from fencepost.cli.remote import find_config
from fencepost.cli.shell import DEFAULT_CONFIG
from fencepost.commands import parser
from fencepost.errors import Exit, InputError
lazy from fencepost.mcp import server


def register(commands: Commands) -> None:
    description = (
        "Serve MCP tools to AI agents on standard input and output. Read-only by default. Requires the `mcp` extra."
    )
    mcp = add_command(commands, "mcp", description)
    mcp.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help=f"client configuration ({DEFAULT_CONFIG})",
    )
    mcp.add_argument(
        "--allow-changes", action="store_true", help="also offer trigger, cancel, resolve, disable and freeze"
    )
    mcp.add_argument(
        "--recovery",
        type=Path,
        metavar="FILE",
        help="recovery.toml; with --allow-changes, lets the agent relay a person's attestation",
    )
    mcp.set_defaults(main=serve_mcp)


def serve_mcp(arguments: Namespace) -> Exit:
    """Serve MCP on the standard streams; raise InputError for conflicting options or a missing MCP library."""
    if arguments.recovery is not None and not arguments.allow_changes:
        raise InputError("--recovery requires --allow-changes, because an attestation is a change")
    try:
        run_server = server.run
    except ImportError as error:
        raise InputError(
            f"the MCP library is missing from {sys.prefix}; reinstall Fencepost with its `mcp` extra, using the tool that"
            " installed it. In a checkout: `uv tool install --force '.[mcp]'`, `pipx install --force '.[mcp]'` or"
            f" `{shlex.quote(sys.executable)} -m pip install '.[mcp]'`"
        ) from error
    run_server(parser(), find_config(arguments, os.environ), arguments.recovery, allow_changes=arguments.allow_changes)
    return Exit.DONE
