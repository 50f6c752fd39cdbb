"""A command on a real pseudo-terminal, with a person who reads it and types."""

import os
import re
import select
import subprocess
import termios
from contextlib import suppress

from tests.support.processes import ENVIRON, FENCEPOST, HANG_S


class Terminal:
    """Runs `fencepost` with this as its controlling terminal, so that Ctrl-C is a signal."""

    def __init__(self, *words, config):
        self._fd, slave = os.openpty()
        termios.tcsetwinsize(slave, (40, 80))
        env = {**ENVIRON, "FENCEPOST_CONFIG": str(config), "NO_COLOR": "1", "TERM": "xterm", "COLUMNS": "80"}
        command = ["setsid", "--ctty", "env", "--default-signal=INT", *FENCEPOST, *words]
        self._process = subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave, env=env)
        os.close(slave)
        self._output, self._seen = b"", 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        print(self.screen)  # noqa: T201 - pytest shows it if the test fails
        self._process.kill()
        self._process.wait()
        os.close(self._fd)

    @property
    def screen(self):
        return re.sub(r"\x1b\[[0-9;]*m|\r", "", self._output.decode(errors="replace"))

    def type(self, text):
        os.write(self._fd, text.encode())

    def expect(self, *texts):
        """Wait until one of the texts is printed after the previous match, and return it."""
        pattern = re.compile("|".join(map(re.escape, texts)).encode())
        while (match := pattern.search(self._output, self._seen)) is None:
            assert self._read(), f"the command exited before it printed one of {texts}"
        self._seen = match.end()
        return match[0].decode()

    def answer(self, question, text):
        self.expect(question)
        self.type(f"{text}\n")

    def finish(self):
        """Read the remaining output, and return the exit code."""
        while self._read():
            pass
        return self._process.wait(HANG_S)

    def _read(self):
        assert select.select([self._fd], [], [], HANG_S)[0], "the command waits for an answer, or hangs"
        chunk = b""
        with suppress(OSError):  # Linux reports the other side's close as an error
            chunk = os.read(self._fd, 65_536)
        self._output += chunk
        return chunk
