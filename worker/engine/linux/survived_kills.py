"""The file in which a worker notes the out-of-memory kills that it survived. A later kill was probably its own."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from fencepost.worker.engine.linux import host
from fencepost.worker.engine.linux.oom_kills import count_kills

_FILE: Final = "oom-kills.json"


class _Reading(msgspec.Struct, frozen=True):
    """A cgroup's counter as a worker saw it. `boot` and `inode` tell that cgroup from a new one with the same name."""

    pid: int
    boot: str
    inode: int
    kills: int


class SurvivedKills:
    """Keeps the file in a ledger's folder. Errors are ignored, and only leave a crash unexplained.

    Attributes:
        killed_pid: the ledger's previous worker, if the counter has risen since it last ran.
    """

    def __init__(self, folder: Path, counter: Path | None) -> None:
        self._file = folder.absolute() / _FILE
        self._counter = counter
        self._written: _Reading | None = None
        self.killed_pid = self._find_killed_pid()

    def update(self) -> None:
        """Note that this process has survived every kill so far."""
        reading = self._read_counter()
        if reading is not None and reading != self._written:
            with suppress(OSError):
                self._file.touch(0o600)
                self._file.write_bytes(msgspec.json.encode(reading))
                self._written = reading

    def clear(self) -> None:
        """Note that this process is exiting by itself."""
        with suppress(OSError):
            self._file.unlink()

    def _find_killed_pid(self) -> int | None:
        try:
            earlier = msgspec.json.decode(self._file.read_bytes(), type=_Reading)
        except OSError, msgspec.MsgspecError, UnicodeDecodeError:
            return None
        current = self._read_counter()
        if current is None or (current.boot, current.inode) != (earlier.boot, earlier.inode):
            return None
        return earlier.pid if current.kills > earlier.kills else None

    def _read_counter(self) -> _Reading | None:
        with suppress(OSError):
            if self._counter is not None and (kills := count_kills(self._counter)) is not None:
                return _Reading(os.getpid(), host.boot_id(), self._counter.stat().st_ino, kills)
        return None
