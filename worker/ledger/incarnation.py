"""The identity of one worker process, from start to exit: an *incarnation*.

The *owner* (the leading voter) assigns each attempt to one incarnation, and no other may launch it. The owner's *epoch*
rises with each takeover. A *lineage* is a cluster ID and a generation, which rises with each restore from a backup.

The *ledger* is the worker's durable record of attempts, and outlives an incarnation. The worker stores a *reservation*
there before it requests an attempt's one *permit* to launch.
"""

from itertools import count

from fencepost.worker.ledger.lineage import Lineage, LineageRelation, compare_lineages
from fencepost.worker.ports import Randomness
from fencepost.worker.protocol import PollReply


class Incarnation:
    """A worker process's identity, message counter and latest known owner.

    Attributes:
        id: 32 random hex digits, new at each start.
        ledger: the ledger's ID.
        start_count: the ledger's start counter.
        worker: the worker's name.
        epoch: the owner epoch of the latest reply; initially 0.
        lineage: the cluster and highest generation stored in the ledger; sent with every message.
    """

    def __init__(self, *, worker: str, ledger: str, start_count: int, lineage: Lineage, randomness: Randomness) -> None:
        # The ID is never reused. A restarted process with the same ID could use its predecessor's permits, and recovery
        # would mistake the predecessor's unfinished attempts for its own.
        self.id = random_id(randomness)
        self.worker = worker
        self.ledger = ledger
        self.start_count = start_count
        self.epoch = 0
        self.lineage = lineage
        self._numbers = count(1)

    def next_number(self) -> int:
        """Advance the message sequence number and return it, starting at 1.

        Messages can arrive out of order. A poll takes its number when it reads the ledger's rows, and a permit request
        after its reservation is durable. A poll numbered after a permit request therefore lists that reservation, and
        the owner does not mistake an older poll for a sign that the attempt has vanished.
        """
        return next(self._numbers)

    def classify_reply(self, reply: PollReply, highest_epoch: int) -> LineageRelation:
        """Compare the sender of a poll reply with what this worker has seen. The caller ignores an EARLIER reply.

        Args:
            highest_epoch: the highest epoch that the ledger has seen in its generation.
        """
        relation = compare_lineages(self.lineage, lineage_of(reply))
        if relation is not LineageRelation.SAME:
            return relation  # epochs are comparable only within one lineage
        # A lower epoch may come from a deposed owner, whose instructions are stale. The exception is an owner which
        # confirms that the voters were reverted to old data: the worker must learn of that, and stop launching.
        if reply.epoch < highest_epoch and not reply.rollback:
            return LineageRelation.EARLIER
        return LineageRelation.SAME

    def adopt_epoch_and_lineage(self, reply: PollReply) -> None:
        """Use a reply's epoch and lineage in later messages.

        The ledger must store the lineage first, which bars the reservations of earlier generations from launching.
        The poller passes only SAME and LATER replies, so the worker never follows another cluster or an old generation.
        """
        self.lineage = lineage_of(reply)
        self.epoch = reply.epoch


def lineage_of(reply: PollReply) -> Lineage:
    """Return the cluster ID and restore generation in a poll reply."""
    return Lineage(reply.cluster_id, reply.generation)


def random_id(randomness: Randomness) -> str:
    """Return 128 random bits as 32 hex digits, enough to be unique without coordination."""
    return f"{randomness.getrandbits(128):032x}"
