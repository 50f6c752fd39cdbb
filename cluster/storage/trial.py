"""Applies a leader's commands speculatively, so that one that fails never reaches a log."""

import sqlite3
from collections import deque
from typing import Final, NamedTuple

import msgspec

from fencepost.cluster.entry import REGULAR
from fencepost.cluster.errors import FailStop
from fencepost.cluster.ports import StateMachine

_encoder: Final = msgspec.msgpack.Encoder(order="deterministic")


class PackedResult(NamedTuple):
    """A command's result, and its msgpack encoding for the digest."""

    result: object
    packed: msgspec.Raw


def packed_result(result: object) -> PackedResult:
    """Pair a command's result with its msgpack encoding for the state digest; raise `TypeError` if it has none."""
    return PackedResult(result, msgspec.Raw(_encoder.encode(result)))


class Trial:
    """A batch applied speculatively behind a savepoint. Its length counts the commands not yet committed."""

    def __init__(self, db: sqlite3.Connection, machine: StateMachine) -> None:
        self._db, self._machine = db, machine
        self._passed: deque[tuple[bytes, PackedResult | None]] = deque()

    def __len__(self) -> int:
        """Return the number of tried commands that have not been taken yet."""
        return len(self._passed)

    def try_apply(self, command: bytes) -> str | None:
        """Apply a command speculatively and keep its result for `pop_result`; on failure, undo it and return the error.

        No-op, version and configuration entries always pass, because they are applied only after commit.

        Args:
            command: as stored in the log, including the type byte.

        Raises:
            sqlite3.Error: the database itself failed and aborted the transaction.
        """
        result = None
        if command[:1] == REGULAR:
            self._db.execute("SAVEPOINT command")
            try:
                result = packed_result(self._machine.apply(self._db, command[len(REGULAR) :]))
                self._machine.flush(self._db)
            except (FailStop, Exception) as error:  # noqa: BLE001 - any error would stop every voter
                self._db.execute("ROLLBACK TO command")
                self._db.execute("RELEASE command")
                self._machine.clear_caches()
                return f"{type(error).__name__}: {error}"
            self._db.execute("RELEASE command")
        self._passed.append((command, result))
        return None

    def pop_result(self, command: bytes) -> PackedResult | None:
        """Pop the trial result of a newly committed command; None if it still has to be applied.

        Raises:
            FailStop: a different command was committed at this position.
        """
        passed, result = self._passed.popleft()
        if passed != command:
            raise FailStop("the committed command differs from the one applied in the trial")
        return result
