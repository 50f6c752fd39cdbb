"""Explains script failures that the kernel and the shell report misleadingly, as "not found" or by a bare number.

Runs in the keeper, after a command has failed. Hints never quote a file: the keeper may read more than the command can.
"""

import os
import re
import shutil
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from signal import SIGPIPE
from typing import Final

from fencepost.worker.engine.commands.record import Job

_SHELLS: Final = frozenset({"ash", "bash", "dash", "ksh", "sh", "zsh"})
_HEAD_BYTES: Final = 256  # as much of a #! line as the kernel reads
_MAX_SCRIPTS: Final = 8


def script_hint(job: Job) -> str:
    """Read a job's scripts and return advice on CRLF line endings or a missing interpreter; "" if neither applies."""
    for path, is_executed in islice(_find_scripts(job, job.argv), _MAX_SCRIPTS):
        line = _first_line(path)
        has_shebang = line.startswith(b"#!")
        if line.endswith(b"\r\n") and (has_shebang or not is_executed):
            return f"{path} has Windows (CRLF) line endings; convert it with dos2unix"
        interpreter = re.match(rb"#![ \t]*(/[^\s\0]+)\s", line)
        if is_executed and interpreter and not os.access(interpreter[1], os.F_OK):
            return f"the interpreter in the #! line of {path} does not exist; install it or correct the line"
    return ""


def broken_pipe_hint(job: Job, exit_code: int | None) -> str:
    """Explain the exit code of a pipeline in which SIGPIPE killed a command; "" for any other failure."""
    if exit_code != 128 + SIGPIPE or "pipefail" not in job.argv:
        return ""
    return (
        f"exit code {exit_code}: a command of the pipeline was killed because the next one stopped reading, as `| head`"
        " and `| grep -q` do; if that is intended, write `{ COMMAND || true; } | head`, or set command.pipefail = false"
    )


def _find_scripts(job: Job, argv: list[str]) -> Iterator[tuple[Path, bool]]:
    """Yield the files that a command line runs, and whether each is executed directly rather than read by a shell."""
    if not argv:
        return
    program, *arguments = argv
    cwd = Path(job.cwd or "")
    found = program if "/" in program else shutil.which(program, path=job.env.get("PATH", os.defpath))
    if found is not None:
        yield cwd / found, True
    operand = next((each for each in arguments if not each.startswith(("-", "+")) and each != "pipefail"), None)
    if Path(program).name not in _SHELLS or operand is None:
        return
    if any(re.fullmatch(r"-[a-z]*c", each) for each in arguments):
        for command in re.split(r"[;&|\n]+", operand)[:_MAX_SCRIPTS]:
            yield from _find_scripts(job, command.split())
    else:
        yield cwd / operand, False


def _first_line(path: Path) -> bytes:
    """Read up to `_HEAD_BYTES` of a regular file's first line; return no bytes on any error."""
    try:
        if not path.is_file() or path.stat().st_size == 0:  # reading a pipe, a device or a /proc file can block
            return b""
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            return file.readline(_HEAD_BYTES)
    except OSError, ValueError:
        return b""
