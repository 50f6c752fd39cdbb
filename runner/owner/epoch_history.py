"""An owner's position in the cluster's history, and the workers that contradict it."""

from dataclasses import dataclass, field

from fencepost.runner.checkpoint.records import Head
from fencepost.runner.ids import fencing_token


@dataclass(frozen=True, slots=True)
class RollbackEvidence:
    """How a worker shows that history was lost.

    Attributes:
        kind: `token`, `epoch`, `claim` or `reported`.
        is_signed: it rests on a mark that a voter signed.
    """

    kind: str
    is_signed: bool = False


@dataclass(frozen=True, slots=True)
class RollbackReport:
    """Evidence that was compared with the tables of a confirmed owner, and the cluster time of that comparison."""

    evidence: RollbackEvidence
    detected_ms: int


@dataclass(slots=True, eq=False)
class EpochHistory:
    """What one epoch knows of the history.

    Attributes:
        inherited: the head just before the epoch began.
        token: a committed fencing token; the tables may have a higher one.
        reports: by worker, while its polls carry evidence. Such a worker gets only notifications.
        is_halted: the tables record a rollback in this generation.
    """

    inherited: Head
    epoch: int
    acquired_ms: int
    token: int = field(init=False)
    reports: dict[str, RollbackReport] = field(default_factory=dict)
    is_halted: bool = False

    def __post_init__(self) -> None:
        self.token = self.inherited_token

    @property
    def inherited_token(self) -> int:
        """The highest fencing token of earlier epochs."""
        return fencing_token(self.inherited.generation, self.inherited.token_counter)
