"""The parts of a poll and its reply by which a worker takes over a lost worker's pods and remote jobs.

The owner offers an `Orphan`. A worker that finds its work sends a `Sighting`, and the owner records the adoption.
"""

from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.worker.protocol.claims import Binding, Claim, Id
from fencepost.worker.protocol.slots import KindName
from fencepost.worker.protocol.targets import Ordinal

MAX_ADOPTIONS: Final = 200
"""The limit on each list of orphans or sightings."""
MAX_SCHEDULE_CHARS: Final = 640
"""Fits every job ID in ASCII. A longer name is cut, so that a full list of sightings fits in a poll."""
CLUSTER_ANNOTATION: Final = "fencepost/cluster-id"
STOPPED_STATES: Final = frozenset({"exited", "stopped", "not_started"})
"""The values of `PodSummary.state` in which a deleted pod runs nothing, and never will."""

_KubernetesName = Annotated[str, Meta(max_length=253, pattern=r"^[a-z0-9][a-z0-9.-]*$(?!\n)")]
"""Needs no quoting in the commands that are printed with it."""
_StoredName = Annotated[str, Meta(max_length=MAX_SCHEDULE_CHARS, pattern=r"^[A-Za-z0-9_.~:%-]+$(?!\n)")]


class Orphan(Struct, frozen=True):
    """A permitted attempt whose worker is lost. It gives no right to launch.

    Attributes:
        binding: names the recipient's worker, incarnation and ledger.
        started_ms: the time from which its timeout counts.
        execution_id: as recorded; None if its worker never reported one.
        claim: for a remote job, its claim without the body.
        stop_requested: it is being cancelled.
    """

    binding: Binding
    kind: KindName
    started_ms: int
    execution_id: str | None = None
    claim: Claim | None = None
    stop_requested: bool = False


class PodSummary(Struct, frozen=True):
    """What operators are shown of a pod if the cluster has no record of its attempt.

    Attributes:
        namespace: that of its schedule.
        state: `exited`, `stopped` (without an exit code), `not_started`, `unfinished` or `unconfirmed`.
        is_marked: it has this cluster's ID. Otherwise it has none, like every pod of a release before 0.8.
    """

    kubernetes_namespace: _KubernetesName
    name: _KubernetesName
    namespace: _StoredName
    schedule: _StoredName
    state: Annotated[str, Meta(max_length=64)]
    exit_code: Annotated[int, Meta(ge=-(1 << 31), lt=1 << 32)] | None
    is_marked: bool
    is_deleted: bool

    @property
    def awaits_release(self) -> bool:
        """Whether it is this cluster's, someone has deleted it, and it has stopped."""
        return self.is_marked and self.is_deleted and self.state in STOPPED_STATES


class Sighting(Struct, frozen=True):
    """The work of another ledger's attempt, which this worker can see.

    Attributes:
        adopts: the worker asks to adopt it. Otherwise it only asks whether the pod may be deleted.
        pod: absent for an adoption, for another cluster's pod, and before release 0.8.
    """

    run_id: Id
    attempt: Ordinal
    execution_id: Annotated[str, Meta(max_length=256)]
    adopts: bool = False
    pod: PodSummary | UnsetType = UNSET
