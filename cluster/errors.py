"""The three outcomes of a proposal (see docs/reference/run-states.md), and fatal errors.

A write either succeeds or terminates the process (`fail_stop_on_error`), so a voter never continues with memory ahead of its
disk and never retries a failed fsync.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from typing import Final

from fencepost.manual.kubernetes import restore_guide

REPLACE_DISK: Final = "replace this voter's disk"
RESTORE: Final = f"restore a backup (see {restore_guide()})"
"""The fix when disk replacement is impossible, since only other voters can accept a new disk."""


@dataclass(frozen=True, slots=True)
class Applied:
    """The command is committed on a majority and applied here.

    Attributes:
        index: position in the log, from 2 on (1 is the library's initial entry).
        term: Raft term of the entry.
        result: what `StateMachine.apply` returned for it.
    """

    index: int
    term: int
    result: object


class NotAppliedReason(Enum):
    """Why a proposal was definitely not applied: it was never appended to any log."""

    NOT_LEADER = "not_leader"
    QUEUE_FULL = "queue_full"
    TOO_LARGE = "too_large"
    STORE_FULL = "store_full"
    STORE_LOW = "store_low"  # the voters' disks are nearly full, and the command would add to them
    FAILED_TRIAL = "failed_trial"  # applying it would have stopped every voter; repeating it does not help
    NO_COPY = "no_copy"  # the tables cannot be copied at present
    NO_REPLACEMENT = "no_replacement"  # the requested disk replacement is not possible at present
    NOT_YET = "not_yet"  # the command needs a higher cluster version
    EXPIRED = "expired"  # its deadline passed while it waited to be appended
    CLOCK_SETTLING = "clock_settling"  # the command depends on the time, which will be trusted again by itself
    CLOCK_STEPPED = "clock_stepped"  # the same, but an operator must first accept or correct the clocks
    CLOSED = "closed"


class NotApplied(Exception):
    """The command is in no log, and this call will never append it. Retrying is safe.

    `why` is the reason code; the message is its value, followed by any `detail`.
    """

    def __init__(self, why: NotAppliedReason, detail: str = "") -> None:
        super().__init__(f"{why.value}: {detail}" if detail else why.value)
        self.why, self.detail = why, detail


class OutcomeUnknown(Exception):
    """Leadership was lost or the voter stopped with the command pending. It may or may not be applied."""


class FailStop(BaseException):
    """An invariant is broken or storage failed. The process must exit without sending further responses.

    This is a BaseException so that no `except Exception`, here or in PySyncObj, can swallow it.
    """


class Unfit(Exception):
    """The data directory or configuration is unusable. Nothing on disk was changed.

    The message is one line with the location, problem and fix.
    """


@contextmanager
def advising_restore(*, alone: bool) -> Iterator[None]:
    """For a single voter, make `Unfit` errors advise a restore instead of a disk replacement."""
    try:
        yield
    except Unfit as error:
        if not alone:
            raise
        raise Unfit(str(error).replace(REPLACE_DISK, RESTORE)) from error


@contextmanager
def fail_stop_on_error(action: str) -> Iterator[None]:
    """Convert any exception in the block to `FailStop`, keeping the cause."""
    try:
        yield
    except Exception as error:
        raise FailStop(f"{action}: {type(error).__name__}: {error}") from error
