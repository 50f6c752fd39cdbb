"""Runs commands on a pseudo-terminal, and copies the commands on the screen into a real shell."""

import os
import re
import subprocess
import termios
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stdout, suppress
from unittest.mock import patch

from fencepost.cli import stdio
from fencepost.cli.shell import Shell
from fencepost.commands import parser
from tests.support.incident import client

_STYLE = re.compile(r"\x1b\[[\d;]*m")
_COMMAND = re.compile(r"`(fencepost [^`]*)`|(?:^ *|: )(fencepost (?:.*\\\n)*.*)", re.MULTILINE)
"""What a person selects: the text between backticks, or the rest of a line and its continuation lines."""


def on_terminal(columns, write):
    """Call `write` with a terminal of this width as standard output, and return the text on it."""
    ours, theirs = os.openpty()
    termios.tcsetwinsize(theirs, (50, columns))
    environ = {name: value for name, value in os.environ.items() if name not in {"COLUMNS", "LINES"}}
    stdin = os.dup(0)
    with ThreadPoolExecutor(1) as pool:
        received = pool.submit(_read_all, ours)
        with os.fdopen(theirs, "w") as terminal, redirect_stdout(terminal):
            os.dup2(theirs, 0)  # the width is that of the first standard stream that is a terminal
            try:
                with patch.dict(os.environ, environ | {"TERM": "xterm"}, clear=True):
                    write()
            finally:
                os.dup2(stdin, 0)
                os.close(stdin)
    return _STYLE.sub("", received.result().decode().replace("\r\n", "\n"))


def _read_all(descriptor):
    data = b""
    with suppress(OSError):  # the other end is closed
        while piece := os.read(descriptor, 4_096):
            data += piece
    os.close(descriptor)
    return data


def screen(voter, words, columns=80, principal=None):
    """Return what a command prints on a terminal, at the voter's time."""
    shell = Shell(
        connect=lambda: client(voter, principal),
        write=lambda text, _: stdio.write_stdout(text),
        write_error=stdio.write_stdout,
        warn=stdio.write_stdout,
        now_ms=lambda: voter.clock.now_ms,
        render=stdio.render_page,
        streams=True,
    )
    arguments = parser().parse_words(words)
    with patch.object(stdio, "time") as clock:
        clock.time_ns.return_value = voter.clock.now_ms * 1_000_000
        return on_terminal(columns, lambda: arguments.do(arguments, shell))


def pasted(text):
    """Return the arguments that a shell passes to `fencepost` for each command in a text."""
    copied = [inline or block for inline, block in _COMMAND.findall(text)]
    script = "\n".join([r"fencepost() { printf '%s\0' " + '"$@"; echo; }', *copied])
    done = subprocess.run(["/bin/sh", "-ec", script], capture_output=True, text=True, env={"PATH": ""}, check=False)
    assert (done.returncode, done.stderr) == (0, ""), text
    return [line.split("\0")[:-1] for line in done.stdout.splitlines()]
