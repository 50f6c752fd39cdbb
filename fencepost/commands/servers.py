"""Commands that run until they are stopped."""

import platform
import shlex
import sys
from argparse import Namespace
from collections.abc import Mapping
from functools import partial

from fencepost.cli.remote import find_config
from fencepost.cli.stdio import write_stdout
from fencepost.config.console_file import load_console
from fencepost.config.files import load_node, load_worker
from fencepost.errors import Exit, Failure, InputError


def serve(arguments: Namespace) -> int:
    """Run a runner, worker, console or single-host cluster until it is stopped.

    Server modules are imported only after the configuration has loaded, so that errors in it are reported quickly.
    """
    if platform.system() != "Linux":
        raise Failure(f"`fencepost {arguments.command}` requires Linux; this system is {platform.system()}")
    match arguments.command:
        case "runner":
            node = load_node(arguments.config)
            from fencepost.process import runner_process  # noqa: PLC0415

            return runner_process.run(node, partial(load_node, arguments.config))
        case "worker":
            if arguments.config is None:
                raise InputError(
                    "`fencepost worker` needs --config FILE; to invite a new worker, use `fencepost worker add`"
                )
            worker = load_worker(arguments.config)
            from fencepost.process import worker_process  # noqa: PLC0415

            return worker_process.run(
                worker, modules=arguments.tasks, hands_over=arguments.hand_over, own_cgroup=arguments.own_cgroup
            )
        case "console":
            console = load_console(arguments.config)
            from fencepost.console import server  # noqa: PLC0415 - keeps other commands fast

            return server.run(console)
        case command:
            from fencepost.process import one_machine  # noqa: PLC0415

            return one_machine.run(
                arguments.file, arguments.data, write_stdout, live=command == "dev", modules=arguments.tasks
            )


def serve_mcp(arguments: Namespace, environ: Mapping[str, str]) -> Exit:
    """Serve MCP on the standard streams; raise InputError for conflicting options or a missing MCP library."""
    if arguments.recovery is not None and not arguments.allow_changes:
        raise InputError("--recovery requires --allow-changes, because an attestation is a change")
    try:
        from fencepost.mcp import server  # noqa: PLC0415 - the library may be missing
    except ImportError as error:
        raise InputError(
            f"the MCP library is missing from {sys.prefix}; reinstall Fencepost with its `mcp` extra, using the tool that"
            " installed it. In a checkout: `uv tool install --force '.[mcp]'`, `pipx install --force '.[mcp]'` or"
            f" `{shlex.quote(sys.executable)} -m pip install '.[mcp]'`"
        ) from error
    server.run(find_config(arguments, environ), arguments.recovery, allow_changes=arguments.allow_changes)
    return Exit.DONE
