"""Reads an invitation from a pipe, a file or a terminal, however its lines are wrapped."""

import sys
import termios
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO

from fencepost.cli.stdio import write_stderr
from fencepost.config.invitation import MAX_CHARS, IncompleteInvitation, Invitation
from fencepost.errors import InputError
from fencepost.text import NotText, decode_text


def read_invitation() -> Invitation:
    """Read an invitation from standard input, prompting for it at a terminal. Raises InputError."""
    if sys.stdin is None:
        return Invitation.decode("")
    try:
        if not sys.stdin.isatty():
            return Invitation.decode(decode_text(sys.stdin.buffer.read(MAX_CHARS)))
        with _hidden_input(sys.stdin.fileno()):
            write_stderr("Paste the invitation (input is hidden):")
            return _read_pasted_lines(sys.stdin.buffer)
    except (OSError, termios.error) as error:
        raise InputError(f"cannot read the invitation from standard input: {error.args[-1]}") from error
    except NotText as error:
        raise InputError(f"the invitation on standard input: {error}") from error


def _read_pasted_lines(terminal: BinaryIO) -> Invitation:
    """Read lines until they form an invitation; an empty line or Ctrl-D ends the input."""
    text = ""
    while len(text) < MAX_CHARS and (line := decode_text(terminal.readline(MAX_CHARS))).strip():
        is_first, text = not text, text + line
        with suppress(IncompleteInvitation):
            return Invitation.decode(text)
        if is_first:
            write_stderr("Waiting for the rest of the invitation; press Enter if there is none.")
    if not text:
        raise InputError("no invitation was entered")
    return Invitation.decode(text)


@contextmanager
def _hidden_input(descriptor: int) -> Iterator[None]:
    """Turn off the terminal's echo, and afterwards discard unread input, which would otherwise reach the shell.

    `getpass` discards it after each line, and so loses the rest of a wrapped invitation.
    """
    before, hidden = termios.tcgetattr(descriptor), termios.tcgetattr(descriptor)
    hidden[3] &= ~termios.ECHO
    termios.tcsetattr(descriptor, termios.TCSANOW, hidden)
    try:
        yield
    finally:
        termios.tcsetattr(descriptor, termios.TCSAFLUSH, before)
