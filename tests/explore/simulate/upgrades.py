"""Upgrades: a life of a voter may be one of the next version, until all are, and the cluster with them.

Both are this program under different numbers, and neither takes a command of a later version than its own.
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

PRESENT, NEXT = ops.VERSION, ops.VERSION + 1
UPGRADED: Final = 0.6
"""How often a voter that starts is one of the next version."""


class Releases:
    """Which version the voters run."""

    def __init__(self, seed: int, voters: Iterable[str]) -> None:
        """Begin with the present one."""
        self._random = Random(f"{seed} upgrades")
        self._running = dict.fromkeys(voters, PRESENT)

    def start(self, voter: str) -> int:
        """Return the version of a voter's next life. Once all have been upgraded, none can go back."""
        if set(self._running.values()) != {NEXT}:
            self._running[voter] = NEXT if self._random.random() < UPGRADED else PRESENT
        return self._running[voter]


class Program(Checkpoint):
    """The state machine under the number of a version."""

    def __init__(self, cluster_id: str, version: int) -> None:
        super().__init__(cluster_id)
        self.version = version

    def apply(self, db: sqlite3.Connection, command: bytes) -> CommandResult:
        """Apply a command; one of a later version stops this voter, as it does a real one."""
        if (said := ops._decoder.decode(command).version) > self.version:
            raise FailStop(f"a command has version {said}, and this voter runs {self.version}")
        return super().apply(db, as_present(command))


def as_present(command: bytes) -> bytes:
    """Return a command of the next version as the present program reads it."""
    said = ops._decoder.decode(command)
    return command if said.version <= PRESENT else ops.encode(replace(said, version=PRESENT))
