"""The contract between a worker and what runs the work; `tests/worker/engine/test_contract.py` asks it of every engine."""

from dataclasses import dataclass
from typing import Final, Protocol

from msgspec import Struct
from msgspec.structs import replace

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import Claim, RemoteTarget, StreamName
from fencepost.worker.protocol.slots import Kind, KindName

OUTLIVES_WORKER: Final = frozenset[Kind]({"command", "remote"})
"""Work of these kinds goes on without the process that submitted it, and its engine can be asked on by the next one."""
ENDS_WITH_WORKER: Final = frozenset[Kind]({"webhook"})
"""Of work of these kinds nothing is left once the process that submitted it has ended."""
LIVES_ON_HOST: Final = frozenset[Kind]({"command", "task"})
"""Work of these kinds runs on the worker's own host: once that was started again, nothing of it is alive."""


def kept_of(claim: Claim) -> Claim | None:
    """Return what a later life needs of a claim to ask a remote engine on; None for work on this host."""
    target = claim.target
    return replace(claim, target=replace(target, body="")) if isinstance(target, RemoteTarget) else None


class Refused(Exception):
    """The engine did not start the work, for certain; the text says why, for a person."""

    def __init__(self, why: str = "", *, retry_after_ms: int | None = None) -> None:
        super().__init__(why)
        self.retry_after_ms = retry_after_ms


class NotNow(Refused):
    """It could not be started now, for no fault of the work: the host has nothing left for it, or it came too late."""


class SubmissionUnknown(Exception):
    """The engine may or may not have started the work, or cannot observe what it started."""


class OutcomeUnknown(Exception):
    """The end of accepted work cannot be proved: something of it is or may be alive; the text names what is seen.

    The proof may still come (`Engine.ended_since`).

    Attributes:
        alive: something of it is alive for certain.
    """

    def __init__(self, what: str, *, alive: bool = False) -> None:
        super().__init__(what)
        self.alive = alive


@dataclass(frozen=True, slots=True)
class Trace:
    """What the ledger knows of work that an earlier life of the worker submitted, or may have submitted.

    Attributes:
        execution_id: the engine's name for it, None if its receipt was never kept.
        kind: of its target, which tells its engine.
        claim: of a remote job, as `kept_of` returns it.
        consumed_ms: when its launch permission was used up, UTC.
    """

    run_id: str
    attempt: int
    execution_id: str | None
    kind: KindName = "command"
    claim: Claim | None = None
    consumed_ms: int | None = None


class Work(Protocol):
    """Work that an engine accepted, from here to its end."""

    @property
    def receipt(self) -> Receipt | None:
        """What to keep durably before the work is observed; None while nobody can say whether it has begun."""
        ...

    def stop(self) -> None:
        """Ask that the work be stopped; `observe` returns when it is. Idempotent, never blocks."""
        ...

    async def observe(self) -> Outcome | Receipt:
        """Wait until nothing of the work is alive, and return how it ended. Called once.

        Where `receipt` was None it returns one as soon as the engine says that it has the work. To be kept durably, too;
        then it is called once more.

        Blocks: as long as the work lives and nothing ends it. Cancelling it leaves the work running.

        Raises:
            OutcomeUnknown: what was to be ended could not be, or is out of sight. An outcome is a proof; this is none.
        """
        ...

    def release(self) -> None:
        """Let go of what the engine keeps of the work: what `observe` told is on disk. Never blocks."""
        ...


class Proof(Struct, frozen=True):
    """What is known of work that an earlier life left.

    Attributes:
        words: the same for people.
        alive: some of it is alive.
        quiet: nothing of it is alive, nor can begin: for certain.
    """

    words: str
    alive: bool
    quiet: bool = False


class Engine(Protocol):
    """Runs one kind of work."""

    async def submit(self, capability: LaunchCapability, claim: Claim) -> Work:
        """Spend the capability and start the work of a claim, or have it start when it is observed.

        The capability is spent before anything else is done, and nothing begins later than its `void_from_s`.

        Raises:
            Refused: nothing was started.
            SubmissionUnknown: something may have been started.
            CapabilityMisuse: the capability does not cover this attempt, or no more; nothing was started.
        """
        ...

    def reattach(self, trace: Trace) -> Work | None:
        """Take up the observation of an earlier life's work; None if this engine knows nothing of it, or cannot address it.

        Never blocks, changes nothing, starts nothing: work that turns out not to be there ends as `OutcomeUnknown`.
        Called once per attempt and life, before any `submit`, for each whose launch permission was consumed and whose end
        the ledger does not hold. Of a remote job also later: to have it stopped after its engine had fallen silent.
        """
        ...

    def ended_since(self, trace: Trace) -> Outcome | None:
        """Return how work ended of which `observe` had raised `OutcomeUnknown`, once that is proved after all."""
        ...

    def prove(self, trace: Trace) -> Proof:
        """Return what is proved about work of an earlier life. Changes nothing."""
        ...


class HostEngine(Engine, Protocol):
    """Runs every kind of work of one worker, and answers for the host that it works on."""

    def has_room(self) -> bool:
        """Return whether the host has what more work needs. What runs goes on without."""
        ...

    def read_output(
        self, run_id: str, attempt: int, stream: StreamName, offset: int, most: int, *, back: bool = False
    ) -> tuple[int, bytes]:
        """Return what an attempt wrote from an offset on, at most so much, and where that really begins.

        Nothing, at the same offset, if there is no more (yet). It begins further on, if what lies between was not kept.

        Args:
            back: what it wrote up to the offset instead, or up to its end if that comes before.
        """
        ...

    def forget(self, run_id: str, attempt: int) -> None:
        """Delete what is kept of an attempt for people to read: its run is forgotten. Idempotent."""
        ...

    def is_empty(self, cgroup: str) -> bool:
        """Return whether the kernel says that nothing is alive in a cgroup that an earlier life had to itself."""
        ...
