"""The `fencepost` entry point: dispatches a command line and maps errors to messages and exit codes."""

import io
import os
import sys
from collections.abc import Mapping, Sequence

from fencepost.cli.parser import Help
from fencepost.cli.stdio import warn, write_stderr, write_stdout
from fencepost.cluster.errors import Unfit
from fencepost.commands import parse_command_line
from fencepost.errors import Exit, Failure, InputError, OutputError, Uncertain
lazy from fencepost.cli.platforms import require_platform
lazy from fencepost.cli.remote import run_api_command, tune_for_long_lists

INTERRUPTED = 130  # the shell's convention for SIGINT


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code, printing expected errors on standard error.

    Also makes standard output escape characters that it cannot encode.
    """
    if argv is None:
        _turn_off_global_lazy_imports()
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # a terminal without UTF-8 is no reason to fail
    try:
        return _dispatch(sys.argv[1:] if argv is None else argv, os.environ, owns_process=argv is None)
    except InputError as error:
        for line in error.lines:
            warn(line)
        return Exit.USAGE
    except (Failure, Unfit) as error:
        return _fail(str(error), Exit.REFUSED)
    except Uncertain as error:
        warn(str(error))
        write_stderr(f"outcome unknown; {error.advice()}")
        return Exit.UNKNOWN
    except OutputError as error:  # only reads get here; a committed change still exits with 0
        return Exit.REFUSED if error.is_broken_pipe else _fail(str(error), Exit.REFUSED)
    except KeyboardInterrupt:
        return _fail("interrupted", INTERRUPTED)


def _turn_off_global_lazy_imports() -> None:
    """Make only marked imports lazy, also in child processes. A server that imports late could mix two releases."""
    sys.set_lazy_imports("normal")
    os.environ.pop("PYTHON_LAZY_IMPORTS", None)


def _dispatch(words: Sequence[str], environ: Mapping[str, str], *, owns_process: bool) -> int:
    """Parse the command line, run the command or print its help, and return the exit code.

    With `owns_process`, an API command also sets the garbage collection threshold and thread switch interval.
    """
    try:
        arguments = parse_command_line(words)
    except Help as help_text:
        write_stdout(str(help_text))
        return Exit.DONE
    require_platform(arguments)
    if "do" not in arguments:
        exit_code: int = arguments.main(arguments)
        return exit_code
    if owns_process:
        tune_for_long_lists()
    return run_api_command(arguments, environ)


def _fail(line: str, code: int) -> int:
    warn(line)
    return code
