"""Checks that results and rows depend neither on the short path nor on when a checkpoint caches, flushes or rolls back."""

import sqlite3
from collections.abc import Sequence
from contextlib import ExitStack, closing
from random import Random
from typing import Final

from msgspec.structs import astuple

from fencepost.runner.checkpoint.apply.machine import TABLES, Checkpoint

FULLY_COMPARED_COMMANDS: Final = 50
"""After this many commands, rows are compared ever less often, which keeps the cost linear."""

Rows = list[list[tuple[object, ...]]]


class Twin:
    """A checkpoint that keeps its cache and flushes after each command, as an owner does."""

    use_short_path = True

    def __init__(self, cluster_id: str, tables: bytes | None = None) -> None:
        self.machine = Checkpoint(cluster_id, use_short_path=self.use_short_path)
        self.db = sqlite3.connect(":memory:", isolation_level=None)
        if tables is None:
            self.machine.create(self.db)
        else:
            self.db.deserialize(tables)

    def close(self) -> None:
        self.db.close()

    def apply(self, command: bytes) -> object:
        result = self.machine.apply(self.db, command)
        self.commit()
        return result

    def commit(self) -> None:
        self.machine.flush(self.db)
        self.machine.committed()

    def rows(self) -> Rows:
        """Return the rows of each table, followed by the cached open attempts."""
        cached = [each for of_worker in self.machine.open_attempts(self.db).values() for each in of_worker.values()]
        tables = [self.db.execute(f"SELECT * FROM {table}").fetchall() for table in TABLES]
        return [*tables, sorted(map(astuple, cached))]


class Uncached(Twin):
    """The reference: a checkpoint that uses only the general handlers, and clears its cache before each command."""

    use_short_path = False

    def apply(self, command: bytes) -> object:
        self.machine.clear_caches()
        return super().apply(command)


class Lazy(Twin):
    """A checkpoint that flushes only when read, as a follower does."""

    def apply(self, command: bytes) -> object:
        return self.machine.apply(self.db, command)

    def rows(self) -> Rows:
        self.commit()
        return super().rows()


class RollingBack(Twin):
    """A checkpoint that sometimes rolls back trial commands or switches to a copy of its database."""

    def __init__(self, cluster_id: str, tables: bytes | None, commands: Sequence[bytes], random: Random) -> None:
        super().__init__(cluster_id, tables)
        self._commands, self._random, self._next = commands, random, 0

    def apply(self, command: bytes) -> object:
        self._next += 1
        if self._random.random() < 0.2:
            self._apply_and_roll_back(self._commands[self._next - 1 : self._next + self._random.randrange(3)])
        if self._random.random() < 0.1:
            copy = sqlite3.connect(":memory:", isolation_level=None)
            self.db.backup(copy)
            self.db.close()
            self.db = copy
            self.machine.clear_caches()
        return super().apply(command)

    def _apply_and_roll_back(self, commands: Sequence[bytes]) -> None:
        """Apply commands with random flushes, then roll back and clear the cache."""
        self.db.execute("BEGIN")
        for each in commands:
            self.machine.apply(self.db, each)
            if self._random.random() < 0.5:
                self.machine.flush(self.db)
        self.db.execute("ROLLBACK")
        self.machine.clear_caches()


def find_divergence(
    cluster_id: str, commands: Sequence[bytes], seed: int = 0, tables: bytes | None = None
) -> str | None:
    """Apply commands to a twin of each kind; return where their results or rows are first seen to differ, or None.

    Args:
        tables: a database that they begin with; None for a new one.
    """
    random, start = Random(seed), (cluster_id, tables)
    kinds = (Uncached(*start), Twin(*start), RollingBack(*start, commands, random), Lazy(*start))
    with ExitStack() as stack:
        reference, *others = (stack.enter_context(closing(twin)) for twin in kinds)
        for n, command in enumerate(commands, 1):
            result, results = reference.apply(command), [twin.apply(command) for twin in others]
            last = n == len(commands)
            rows = reference.rows() if last or random.random() < FULLY_COMPARED_COMMANDS / n else None
            for twin, answer in zip(others, results, strict=True):
                compares_rows = rows is not None and (last or not isinstance(twin, Lazy) or random.random() < 0.2)
                if answer != result or (compares_rows and twin.rows() != rows):
                    return f"command {n} is not applied alike by a {type(twin).__name__} voter: {command!r}"
    return None
