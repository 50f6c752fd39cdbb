"""Rolling upgrades: a restarting voter may move up one version, or back, until every voter is upgraded.

Every voter runs this code, limited to its version's commands. From the previous version the upgrade changes real behavior; from the
latest version it goes to a successor that differs only in its number.
"""

import sqlite3
from collections.abc import Iterable
from random import Random
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.errors import FailStop
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.ops.results import CommandResult

CURRENT_VERSION = ops.VERSION
UPGRADED: Final = 0.6
"""The probability that a starting voter runs the next version."""


class Releases:
    """Tracks the version that each voter runs."""

    def __init__(self, seed: int, voters: Iterable[str], version: int | None) -> None:
        self._old = version or CURRENT_VERSION
        self._random = Random(f"{seed} upgrades")
        self._running = dict.fromkeys(voters, self._old)

    def start(self, voter: str) -> int:
        """Draw and record a starting voter's version. Once all have been upgraded, none can go back."""
        if set(self._running.values()) != {self._old + 1}:
            self._running[voter] = self._old + (self._random.random() < UPGRADED)
        return self._running[voter]


class VersionedCheckpoint(Checkpoint):
    """The current state machine, posing as the given version."""

    def __init__(self, cluster_id: str, version: int) -> None:
        super().__init__(cluster_id)
        self.version = version

    def apply(self, db: sqlite3.Connection, command: bytes) -> CommandResult:
        """Apply a command; one of a later version stops this voter, as it does a real one."""
        if (version := ops._decoder.decode(command).version) > self.version:
            raise FailStop(f"a command has version {version}, and this voter runs {self.version}")
        return super().apply(db, as_current_version(command))


def as_current_version(command: bytes) -> bytes:
    """Lower an encoded command's version to the current one if it is higher."""
    decoded = ops._decoder.decode(command)
    return command if decoded.version <= CURRENT_VERSION else ops.encode(replace(decoded, version=CURRENT_VERSION))
