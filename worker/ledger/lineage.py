"""The identities that a ledger records: its lineage (cluster and restore generation) and its host."""

from dataclasses import dataclass
from enum import Enum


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
    """

    machine: str | None
    boot: str
    cgroup: str | None = None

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
