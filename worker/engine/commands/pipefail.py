"""Runs a shell line with `pipefail`, also on a host whose `sh` lacks that option, as Debian 12's dash does."""

import shutil
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from fencepost.worker.engine.base import Refused
from fencepost.worker.protocol.pipelines import PLAIN_SHELLS

_OPTION: Final = ("-o", "pipefail")
_PROBE_TIMEOUT_S: Final = 30


@dataclass(frozen=True, slots=True)
class PipefailShell:
    """A replacement for `sh` that has `pipefail`.

    Attributes:
        prelude: runs before the line.
    """

    program: str
    options: tuple[str, ...] = ()
    prelude: str = ""


_CANDIDATES: Final = (
    PipefailShell("sh"),
    # The line was written for dash, which expands no braces, and whose `echo` interprets `\n`.
    PipefailShell("bash", ("--posix", "+B"), 'echo() { command echo -e "$@"; }; '),
)


def find_pipefail_shell(search_path: str | None) -> PipefailShell | None:
    """Return the first of `sh` and `bash` that accepts the option, or None. It starts each to find out."""
    for each in _CANDIDATES:
        if (program := shutil.which(each.program, path=search_path)) is None:
            continue
        with suppress(OSError, subprocess.SubprocessError):
            probe = [program, *each.options, *_OPTION, "-c", ":"]
            subprocess.run(probe, env={}, input=b"", capture_output=True, check=True, timeout=_PROBE_TIMEOUT_S)  # noqa: S603 - constant arguments
            return PipefailShell(program, each.options, each.prelude)
    return None


def with_pipefail(argv: Sequence[str], shell: PipefailShell | None) -> list[str]:
    """Return the arguments that run `SHELL -c LINE` with `pipefail`. Raises Refused if that needs a missing `shell`."""
    program, option, line, *arguments = argv
    if program.rpartition("/")[2] not in PLAIN_SHELLS:
        return [program, *_OPTION, option, line, *arguments]
    if shell is None:
        raise Refused("the pipeline needs pipefail, which this worker's sh lacks; install bash and restart the worker")
    return [shell.program, *shell.options, *_OPTION, option, shell.prelude + line, *(arguments or [program])]
