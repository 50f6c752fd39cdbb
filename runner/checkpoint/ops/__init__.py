"""The operations of a command, and their bytes in the log (docs/design/architecture.md, Ownership).

A command is one compare-and-set on epoch and revision. Its operations are applied in order, and each succeeds or is
refused on its own. They carry all inputs, because apply has no clock or randomness. Times are Unix milliseconds.
"""

from typing import Final

import msgspec
from msgspec import Struct

from fencepost.cluster.errors import FailStop
from fencepost.runner.checkpoint.ops.attempt_ops import (
    AdmitOp,
    ClaimOp,
    CloseOp,
    FenceOp,
    LoseOp,
    ReportOp,
    ResumeOp,
)
from fencepost.runner.checkpoint.ops.credential_ops import (
    AddCredential,
    CredentialChange,
    JoinCredential,
    RevokeCredential,
    RotateCredential,
)
from fencepost.runner.checkpoint.ops.job_ops import JobChange, PruneJobs, StartJobs
from fencepost.runner.checkpoint.ops.management_ops import (
    REFUSED,
    AcceptClock,
    AttestedRow,
    AttestIncarnationOp,
    AttestOp,
    CancelOp,
    ForgetOperations,
    Line,
    ManagementChange,
    MissedInstants,
    Note,
    NoteBackup,
    Operation,
    Redeliver,
    Rerun,
    SetDrained,
    SetFrozen,
)
from fencepost.runner.checkpoint.ops.schedule_ops import (
    Apply,
    Backfill,
    ClusterTrouble,
    Delete,
    DeleteEndpoint,
    EnableEndpoint,
    EndPause,
    Materialise,
    Overdue,
    PinZone,
    Prune,
    ScheduleChange,
    SetEnabled,
    SkipSlice,
    Trigger,
    Unplanned,
)

__all__ = [
    "REFUSED",
    "VERSION",
    "AcceptClock",
    "Acquire",
    "AddCredential",
    "AdmitOp",
    "Apply",
    "AttestIncarnationOp",
    "AttestOp",
    "AttestedRow",
    "Backfill",
    "CancelOp",
    "Change",
    "ClaimOp",
    "CloseOp",
    "ClusterTrouble",
    "Command",
    "Delete",
    "DeleteEndpoint",
    "EnableEndpoint",
    "EndPause",
    "FenceOp",
    "ForgetOperations",
    "JoinCredential",
    "Line",
    "LoseOp",
    "Materialise",
    "MissedInstants",
    "Note",
    "NoteBackup",
    "Op",
    "Operation",
    "Overdue",
    "PinZone",
    "Prune",
    "Redeliver",
    "ReportOp",
    "Rerun",
    "ResumeOp",
    "RevokeCredential",
    "RotateCredential",
    "SetDrained",
    "SetEnabled",
    "SetFrozen",
    "SkipSlice",
    "Trigger",
    "Unplanned",
    "decode",
    "encode",
]

VERSION: Final = 2
"""The highest cluster version that this release can apply."""


class Acquire(Struct, frozen=True, tag="acquire"):
    """Take ownership: epoch + 1. Guarded by the command's expected revision."""

    owner: str


Change = ScheduleChange | ManagementChange | CredentialChange | JobChange
"""The operations that a caller requests under an idempotency key."""
Op = (
    Change
    | Acquire
    | Materialise
    | Prune
    | StartJobs
    | PruneJobs
    | Overdue
    | EndPause
    | PinZone
    | ClusterTrouble
    | ClaimOp
    | AdmitOp
    | FenceOp
    | ReportOp
    | LoseOp
    | ResumeOp
    | CloseOp
    | ForgetOperations
    | Note
)


class Command(Struct, frozen=True):
    """One compare-and-set on the checkpoint.

    Attributes:
        version: the cluster version when it was proposed, which permanently fixes how it is applied.
        expect_epoch: the epoch under which the proposer owns (for Acquire: the one it read).
        expect_revision: the revision it read.
        now_ms: the owner's trusted time; apply keeps it monotonic.
        actor: name of the voter that proposes.
    """

    version: int
    expect_epoch: int
    expect_revision: int
    now_ms: int
    actor: str
    ops: tuple[Op, ...]


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Command)


def encode(command: Command) -> bytes:
    return _encoder.encode(command)


def decode(raw: bytes) -> Command:
    """Decode a committed log entry.

    Raises:
        FailStop: the command needs a newer release; applying only part of it would make voters diverge.
    """
    try:
        command = _decoder.decode(raw)
    except msgspec.MsgspecError as fault:
        raise FailStop(f"this release cannot read a committed command: {fault}") from fault
    if command.version > VERSION:
        raise FailStop(
            f"a committed command has version {command.version}, but this release supports only {VERSION}: upgrade it"
        )
    return command
