"""The parts of a poll and its reply by which a worker takes over a lost worker's pods and remote jobs.

The owner offers an `Orphan`. A worker that finds its work sends a `Sighting`, and the owner records the adoption.
"""

from typing import Annotated, Final

from msgspec import Meta, Struct

from fencepost.worker.protocol.claims import Binding, Claim, Id
from fencepost.worker.protocol.slots import KindName
from fencepost.worker.protocol.targets import Ordinal

MAX_ADOPTIONS: Final = 200
"""The limit on each list of orphans or sightings."""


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


class Sighting(Struct, frozen=True):
    """The work of another ledger's attempt, which this worker can see.

    Attributes:
        adopts: the worker asks to adopt it. Otherwise it only asks whether the pod may be deleted.
    """

    run_id: Id
    attempt: Ordinal
    execution_id: Annotated[str, Meta(max_length=256)]
    adopts: bool = False
