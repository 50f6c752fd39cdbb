"""The operations of a command, and their bytes in the log (runner/DESIGN.md, Ownership).

A command is one compare-and-set on epoch and revision. Its operations are applied in order, and each succeeds or is
refused on its own. They carry all inputs, because apply has no clock or randomness. Times are Unix milliseconds.
"""

from typing import Final

import msgspec
from msgspec import Struct

from fencepost.cluster.errors import FailStop
from fencepost.models.min_version import LOWEST_RUNNING_VERSION as LOWEST_RUNNING_VERSION
from fencepost.runner.checkpoint.ops import (
    attempt_ops,
    credential_ops,
    job_ops,
    management_ops,
    resolution_ops,
    schedule_ops,
    task_setting_ops,
)

VERSION: Final = 13
"""The highest cluster version that this release can apply."""
RELEASED_VERSION: Final = 12
"""The highest cluster version of any release. Its behavior is fixed: a new `Feature` needs a higher version."""


class Acquire(Struct, frozen=True, tag="acquire"):
    """Take ownership: epoch + 1. Guarded by the command's expected revision."""

    owner: str


Change = (
    schedule_ops.ScheduleChange
    | management_ops.ManagementChange
    | credential_ops.CredentialChange
    | job_ops.JobChange
    | resolution_ops.ResolutionChange
)
"""The operations that a caller requests under an idempotency key."""
Op = (
    Change
    | Acquire
    | schedule_ops.Materialise
    | schedule_ops.Prune
    | job_ops.StartJobs
    | job_ops.PruneJobs
    | job_ops.TrackJobs
    | schedule_ops.Overdue
    | schedule_ops.EndPause
    | schedule_ops.SkipReplaced
    | schedule_ops.PinZone
    | schedule_ops.RequireByTask
    | schedule_ops.ClusterTrouble
    | schedule_ops.WorkStranded
    | schedule_ops.ConditionChanged
    | attempt_ops.ClaimOp
    | attempt_ops.AdmitOp
    | attempt_ops.FenceOp
    | attempt_ops.ReportOp
    | attempt_ops.LoseOp
    | attempt_ops.ResumeOp
    | attempt_ops.AdoptOp
    | attempt_ops.CloseOp
    | attempt_ops.SetDeadlines
    | attempt_ops.FollowEdit
    | attempt_ops.RouteRun
    | attempt_ops.ForgetPermits
    | attempt_ops.RecordRollback
    | task_setting_ops.StoreTaskSettings
    | management_ops.ForgetOperations
    | management_ops.Note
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
    """Serialize a command for the Raft log."""
    return _encoder.encode(command)


def decode(raw: bytes) -> Command:
    """Decode a committed log entry.

    Raises:
        FailStop: the command needs a newer release; applying only part of it would make voters diverge.
    """
    try:
        command = _decoder.decode(raw)
    except msgspec.MsgspecError as error:
        raise FailStop(f"this release cannot read a committed command: {error}") from error
    if command.version > VERSION:
        raise FailStop(
            f"a committed command has version {command.version}, but this release supports only {VERSION}: upgrade it"
        )
    return command
