"""What a ledger records besides attempts: its cluster, the history that it has seen, and its host. Pure.

A declared restore from a backup starts a new *generation*. Voters that are reverted to old data without one (a
*rollback*) cannot notice it, and would run finished work again. Workers detect it, because two numbers only rise within
a generation: the *epoch*, with each new owner (leading voter), and the fencing *token*, with each permit to launch. A
*mark* is an owner's signed statement of both. Every poll presents the stored mark, for the owner to check.

A *claim* assigns an attempt to a worker, and its *binding* holds the values that identify that assignment. A worker
that finds a rollback launches no job until a restore, so these checks must never accuse a healthy cluster.

The *ledger* is the worker's durable record of attempts. It records a permit as *consumed* just before the launch.
"""

from dataclasses import dataclass
from enum import Enum

from fencepost.worker.engine.linux.container import Container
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
    """Where an incarnation (one lifetime of a worker process) runs. Field names are part of the stored format.

    Attributes:
        machine: the machine ID and hardware network addresses, so that a copied disk alone does not match. None if
            there is no reliable identity, as in a container.
        boot: the kernel's boot ID. Outside Linux it is a constant, so no reboot is detected.
        cgroup: the incarnation's dedicated cgroup, if it has one.
        is_confined: its jobs cannot leave that cgroup.
        container: its PID namespace, if it runs in a container.
    """

    machine: str | None
    boot: str
    cgroup: str | None = None
    is_confined: bool = False
    container: Container | None = None

    def was_rebooted_since(self, earlier: Host | None) -> bool:
        """Return whether this is the same machine after a reboot, which proves that earlier processes are gone."""
        if earlier is None or self.machine is None:
            return False
        # A new boot ID alone proves nothing. The disk may have been copied or moved from a machine that still runs.
        if self.machine != earlier.machine:
            return False
        # A clone with the same identity would pass. The failure model assumes that none runs beside the original.
        return self.boot != earlier.boot


class LineageRelation(Enum):
    """How an owner's lineage compares with the ledger's."""

    SAME = "same"
    LATER = "later"  # first contact, or a restore: unconsumed reservations are fenced
    EARLIER = "earlier"  # an undeclared restore or a superseded owner: ignored
    FOREIGN = "foreign"  # another cluster: always rejected


def compare_lineages(known: Lineage, received: Lineage) -> LineageRelation:
    """Classify `received` as another cluster, or as an earlier, the same or a later restore generation."""
    # A new ledger joins the first cluster that answers. After that, its rows mean nothing to any other.
    has_cluster = known.cluster_id != ""
    if has_cluster and received.cluster_id != known.cluster_id:
        return LineageRelation.FOREIGN
    # Voters that a restore has replaced may still be running. Their work could repeat that of the restored cluster.
    if received.generation < known.generation:
        return LineageRelation.EARLIER
    if received == known:
        return LineageRelation.SAME
    return LineageRelation.LATER


def advance(seen: Witnessed, generation: int, *, epoch: int, token: int, mark: HistoryMark | None) -> Witnessed:
    """Return `seen` raised to a committed epoch, token and mark. Nothing falls, because replies can arrive late."""
    if seen.proof is not None:
        # A rollback was found. The cluster's new history must not overwrite the evidence of the one that it lost.
        return seen
    highest_epoch = max(seen.epoch, epoch)
    highest_token = max(seen.token, token)
    if mark is None or mark.generation != generation:  # positions are comparable only within a generation
        return Witnessed(epoch=highest_epoch, token=highest_token, mark=seen.mark)

    # If the stored mark is ahead in either number, it shows history that the new mark does not, so it stays.
    covers_stored_mark = seen.mark is None or (mark.epoch >= seen.mark.epoch and mark.token >= seen.mark.token)
    return Witnessed(
        epoch=max(highest_epoch, mark.epoch),
        token=max(highest_token, mark.token),
        mark=mark if covers_stored_mark else seen.mark,
    )


def mark_of_permit(seen: Witnessed, granted: HistoryMark | None) -> HistoryMark | None:
    """Return a permit's mark if it may replace the stored one, otherwise None.

    A permit request can reach a new owner before any poll. That owner has not yet seen the stored mark, which may be
    the only evidence of a rollback.
    """
    if seen.mark is None or granted is None:
        return granted
    # After a rollback, two owners can have the same epoch. The time at which each took over tells them apart.
    is_same_owner = granted.epoch == seen.mark.epoch and granted.acquired_ms == seen.mark.acquired_ms
    return granted if is_same_owner else None


def contradicts(claimed: Binding, consumed: Binding, reply_epoch: int) -> bool:
    """Return whether a claim proves that the cluster has lost a permit which this ledger consumed for the same run.

    The caller passes only rows that hold a consumed permit's token. That excludes adopted rows, whose binding differs
    from the original claim's even in a healthy cluster.

    Args:
        reply_epoch: the epoch of the owner that sent the claim.
    """
    if not _is_same_numbering(claimed, consumed):
        return False
    if claimed.attempt == consumed.attempt:
        # A claim can be delivered twice, but its binding never changes. Another one means that the first was lost.
        return claimed != consumed
    if claimed.attempt > consumed.attempt:
        return False  # this may be an ordinary retry
    # The consumed attempt was created only after the claimed one had finished. An owner that was deposed before then
    # may not know that. Any other owner does, unless it has lost history. Its reply cannot merely be late: the worker
    # handles one poll at a time, and discards the reply to an interrupted one (`admission/poller.py`).
    return consumed.epoch <= reply_epoch


def follows(claimed: Binding, consumed: Binding) -> bool:
    """Return whether a claim is for a later attempt of the same run.

    An intact cluster then still knows the consumed attempt's permit, so the caller can test for a rollback by asking.
    """
    return _is_same_numbering(claimed, consumed) and claimed.attempt > consumed.attempt


def _is_same_numbering(claimed: Binding, consumed: Binding) -> bool:
    """Return whether the attempt numbers of two bindings of one run are comparable.

    They are not if a restore or a forced backfill may have created the run again. A healthy cluster does that.
    """
    return claimed.generation == consumed.generation and not may_repeat_number(claimed.attempt)
