"""What a worker has witnessed of the cluster's history, which exposes voters whose data was rolled back."""

from typing import Annotated, Final

from msgspec import Meta, Struct

from fencepost.manual import cite
from fencepost.worker.protocol.targets import LARGEST

ATTEMPTS_PER_GENERATION: Final = 1_000_000
"""Attempt numbers reserved per restore generation; more than any run can use."""
ATTEMPTS_PER_FORCED_BACKFILL: Final = 1_000
"""Attempt numbers reserved for each forced backfill of pruned history. The first such block is for the original run."""

ROLLBACK_RECOVERY: Final = (
    "stop all voters, then run `fencepost backup --from` on the newest data directory and `fencepost restore`"
    f" (see {cite('docs/incidents/data-rolled-back.md')})"
)

_Number = Annotated[int, Meta(ge=0, le=LARGEST)]
_Text = Annotated[str, Meta(max_length=64)]


class HistoryMark(Struct, frozen=True, gc=False):
    """An owner's signed statement that the fencing token had reached `token` during its epoch.

    Attributes:
        acquired_ms: when the epoch began. After a rollback, two owners can have the same epoch number.
        signature: only voters can verify it.
    """

    generation: _Number
    epoch: _Number
    acquired_ms: _Number
    token: _Number
    signature: _Text


class RollbackProof(Struct, frozen=True):
    """Why a worker is certain that the cluster has lost history.

    Attributes:
        kind: `claim` (a claim for a run whose consumed permit is lost), `token` (a new permit with a token that was
            already used) or `reported` (an owner confirmed it).
        run_id: of the claim or permit.
    """

    kind: _Text
    run_id: _Text = ""
    attempt: _Number = 0


class Witnessed(Struct, frozen=True, gc=False, omit_defaults=True):
    """The committed history that a ledger has seen in its current generation.

    Attributes:
        epoch: the highest owner epoch.
        token: the highest fencing token.
        mark: the latest signed position; None if only voters before 0.4 have answered.
        proof: once set, the worker launches only notifications, and nothing here changes until the next generation.
    """

    epoch: _Number = 0
    token: _Number = 0
    mark: HistoryMark | None = None
    proof: RollbackProof | None = None


def may_repeat_number(attempt: int) -> bool:
    """Return whether a healthy cluster may claim this attempt number again, by a forced backfill of a pruned run."""
    return attempt % ATTEMPTS_PER_GENERATION > ATTEMPTS_PER_FORCED_BACKFILL
