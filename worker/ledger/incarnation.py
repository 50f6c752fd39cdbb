"""The identity of one worker process, from start to exit."""

from itertools import count

from fencepost.worker.ledger.lineage import Lineage, LineageRelation, compare_lineages
from fencepost.worker.ports import Randomness
from fencepost.worker.protocol import PollReply


class Incarnation:
    """A worker process's identity, message counter and latest known owner.

    Attributes:
        id: 32 random hex digits, new at each start.
        ledger: the ledger's ID.
        life: the ledger's start counter.
        worker: the worker's name.
        epoch: the owner epoch of the latest reply; initially 0.
        lineage: the cluster and highest generation stored in the ledger; sent with every message.
    """

    def __init__(self, *, worker: str, ledger: str, life: int, lineage: Lineage, randomness: Randomness) -> None:
        """Create an incarnation with a new random ID; `life` is the ledger's start counter."""
        self.id = random_id(randomness)
        self.worker = worker
        self.ledger = ledger
        self.life = life
        self.epoch = 0
        self.lineage = lineage
        self._numbers = count(1)

    def next_number(self) -> int:
        """Advance the message sequence number and return it, starting at 1.

        A poll takes its number together with its held list, and a permit request after its reservation is durable. A
        poll numbered after a permit request therefore lists that reservation.
        """
        return next(self._numbers)

    def classify_reply(self, reply: PollReply, highest_epoch: int) -> LineageRelation:
        """Compare a reply's cluster ID and restore generation with ours.

        An epoch below the ledger's `highest_epoch` also counts as EARLIER, unless its owner confirms a rollback.
        """
        relation = compare_lineages(self.lineage, lineage_of(reply))
        is_superseded = reply.epoch < highest_epoch and not reply.rollback
        return LineageRelation.EARLIER if relation is LineageRelation.SAME and is_superseded else relation

    def adopt_epoch_and_lineage(self, reply: PollReply) -> None:
        """Remember a reply's owner epoch, cluster ID and restore generation. The ledger must already have the latter two."""
        self.lineage, self.epoch = lineage_of(reply), reply.epoch


def lineage_of(reply: PollReply) -> Lineage:
    """Return the cluster ID and restore generation in a poll reply."""
    return Lineage(reply.cluster_id, reply.generation)


def random_id(randomness: Randomness) -> str:
    """Return 128 random bits as 32 hex digits."""
    return f"{randomness.getrandbits(128):032x}"
