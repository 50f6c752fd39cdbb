"""Output and prompts on the standard streams."""

import errno
import io
import os
import shutil
import sys
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import TextIO
lazy import msvcrt
lazy import termios

lazy from rich.console import Console

from fencepost.cli.output import Page, plain
from fencepost.client.formatting import printable
from fencepost.errors import Exit, OutputError
lazy from fencepost.cli.terminal import Terminal, count_rows


def render_page(page: Page, local: bool) -> str:  # noqa: FBT001 -- as `Draw` says
    """Return a page as text, styled if standard output is a terminal. `local` selects local time over UTC."""
    if sys.stdout is None or not sys.stdout.isatty():
        return plain(page, local)
    return Terminal(Console(), datetime.fromtimestamp(time.time_ns() / 1e9, UTC), local).render(page)


def fits_terminal(page: Page) -> bool:
    """Return whether the terminal can show all of a page at once."""
    columns, rows = shutil.get_terminal_size()
    return count_rows(render_page(page, local=False), columns) <= rows


def is_terminal() -> bool:
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout))


def ask_yes_no(question: str) -> bool:
    """Print the question and read a line from standard input; return True only for "y" or "yes", in any case."""
    write_stdout(question)
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


def ask_line(prompt: str) -> str | None:
    """Return a line that was typed at the terminal after the prompt appeared; None at the end of the input."""
    try:
        _discard_typed_input()
        sys.stdout.write(prompt)
        sys.stdout.flush()
        line = sys.stdin.buffer.readline()
    except OSError:  # the terminal has hung up
        return None
    if not line.endswith(b"\n"):  # Ctrl-D, which does not confirm a partial line
        write_stdout("")
        return None
    return line.decode(sys.stdin.encoding, errors="replace")


def _discard_typed_input() -> None:
    """Keep a repeated key, or the rest of a paste, from answering a question that nobody has read."""
    if sys.platform == "win32":
        while msvcrt.kbhit():
            msvcrt.getwch()
    else:
        try:
            termios.tcdrain(sys.stdout)  # a slow terminal may not have shown the question yet
            termios.tcflush(sys.stdin, termios.TCIFLUSH)
        except termios.error as error:
            raise OSError(*error.args) from error


def write_stdout(text: str) -> None:
    """Print on standard output; raises OutputError."""
    write_line(text, sys.stdout)


def use_utf8_stdout() -> None:
    """Make standard output UTF-8 in any locale, as a TOML file must be."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")


def write_line(text: str, stream: TextIO | None) -> None:
    """Print and flush a line; on failure, redirect the stream to /dev/null and raise OutputError."""
    if stream is None:  # closed before startup
        raise OutputError(OSError(errno.EBADF, os.strerror(errno.EBADF)))
    try:
        stream.write(text + "\n")
        stream.flush()
    except OSError as error:
        _discard_output(stream)
        raise OutputError(error) from error


def warn(line: str) -> None:
    """Print a one-line diagnostic on standard error with the program's name, replacing control characters."""
    write_stderr(f"fencepost: {printable(line)}")


def write_stderr(line: str) -> None:
    """Print a line on standard error; if that fails, silently redirect the stream to /dev/null."""
    with suppress(OSError):
        try:
            if sys.stderr is not None:
                sys.stderr.write(line + "\n")
        except OSError:
            _discard_output(sys.stderr)


def _discard_output(stream: TextIO | None) -> None:
    """Redirect a broken stream to /dev/null, so that the interpreter's final flush does not fail again."""
    if stream is not None:
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def report_done(text: str, fallback: str) -> Exit:
    """Print the result of a completed change. If that fails, warn with `fallback` and still succeed."""
    try:
        write_stdout(text)
    except OutputError as error:
        warn(f"{fallback}; {error}")
    return Exit.DONE
