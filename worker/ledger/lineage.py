"""What a ledger records besides attempts: its lineage (cluster and restore generation), history and host. Pure."""

from dataclasses import dataclass
from enum import Enum

from fencepost.worker.engine.container import Container
from fencepost.worker.protocol import Binding
from fencepost.worker.protocol.history import HistoryMark, Witnessed, may_repeat_number


@dataclass(frozen=True, slots=True)
class Lineage:
    """A cluster and its restore generation.

    Attributes:
        cluster_id: the cluster that answered the ledger's first poll; initially "".
        generation: the highest generation seen; initially 0.
    """

    cluster_id: str = ""
    generation: int = 0


@dataclass(frozen=True, slots=True)
class Host:
    """Where an incarnation runs.

    Attributes:
        machine: a unique machine identity; None if there is no reliable one, as in a container.
        boot: the boot ID.
        cgroup: the incarnation's dedicated cgroup, if it has one.
        is_confined: its jobs cannot leave that cgroup.
        container: its PID namespace, if it runs in a container.
    """

    machine: str | None
    boot: str
    cgroup: str | None = None
    is_confined: bool = False
    container: Container | None = None

    def was_rebooted_since(self, earlier: "Host | None") -> bool:
        """Return whether this is the same machine after a reboot, which proves that earlier processes are gone."""
        return (
            earlier is not None
            and self.machine is not None
            and self.machine == earlier.machine
            and self.boot != earlier.boot
        )


class LineageRelation(Enum):
    """How an owner's lineage compares with the ledger's."""

    SAME = "same"
    LATER = "later"  # first contact, or a restore: unconsumed reservations are fenced
    EARLIER = "earlier"  # an undeclared restore or a superseded owner: ignored
    FOREIGN = "foreign"  # another cluster: always rejected


def compare_lineages(known: Lineage, received: Lineage) -> LineageRelation:
    """Classify `received` as another cluster, or as an earlier, the same or a later restore generation."""
    if known.cluster_id not in {"", received.cluster_id}:
        return LineageRelation.FOREIGN
    if received.generation < known.generation:
        return LineageRelation.EARLIER
    return LineageRelation.SAME if received == known else LineageRelation.LATER


def advance(seen: Witnessed, generation: int, *, epoch: int, token: int, mark: HistoryMark | None) -> Witnessed:
    """Return `seen` raised to a committed epoch, token and mark. Evidence of a rollback is never overwritten.

    A mark replaces only one that it covers. Marks of other generations are ignored.
    """
    if seen.proof is not None:
        return seen
    kept = seen.mark
    if mark is not None and mark.generation == generation:
        epoch, token = max(epoch, mark.epoch), max(token, mark.token)
        kept = mark if kept is None or (mark.epoch >= kept.epoch and mark.token >= kept.token) else kept
    return Witnessed(max(seen.epoch, epoch), max(seen.token, token), kept)


def mark_of_permit(seen: Witnessed, granted: HistoryMark | None) -> HistoryMark | None:
    """Return a permit's mark if it may replace the stored one, otherwise None.

    A permit request can reach a new owner before any poll. That owner has not yet seen the stored mark, which may be
    the only evidence of a rollback.
    """
    if seen.mark is None or granted is None:
        return granted
    is_same_owner = (granted.epoch, granted.acquired_ms) == (seen.mark.epoch, seen.mark.acquired_ms)
    return granted if is_same_owner else None


def contradicts(claimed: Binding, consumed: Binding, reply_epoch: int) -> bool:
    """Return whether an open claim proves that the cluster has lost a permit which this ledger consumed for that run.

    An attempt's binding never changes, and a later attempt exists only once the earlier ones are closed. A deposed
    owner can repeat a claim, or list one that a later epoch has closed; neither proves anything.
    """
    if not _is_same_numbering(claimed, consumed):
        return False
    if claimed.attempt == consumed.attempt:
        return claimed != consumed
    return claimed.attempt < consumed.attempt and consumed.epoch <= reply_epoch


def follows(claimed: Binding, consumed: Binding) -> bool:
    """Return whether a claim is for a later attempt of the same run, so that the cluster must know the consumed one."""
    return _is_same_numbering(claimed, consumed) and claimed.attempt > consumed.attempt


def _is_same_numbering(claimed: Binding, consumed: Binding) -> bool:
    """Return False if a restore or a forced backfill may have created the run again."""
    return claimed.generation == consumed.generation and not may_repeat_number(claimed.attempt)
