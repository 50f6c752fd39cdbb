"""The cluster configuration: the disk assigned to each voter, initially and by later replacements.

Voter names never change; their disks do, one at a time. A configuration entry takes effect when appended, committed or
not (Raft, section 6), and from then on the old disk is ignored. The new disk counts only once it has applied that entry
itself (`cluster/membership/voting_rights.py`).

Assignments are stored in checkpoint.db, so snapshots include them. An original disk is stored only once an entry
mentions it, which keeps the rows identical on all voters.
"""

import sqlite3
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from fencepost.cluster.entry import INITIAL_INDEX, Change
from fencepost.cluster.ports import Identity

SCHEMA: Final = """
CREATE TABLE cluster_disk (
  name TEXT NOT NULL, disk_id TEXT NOT NULL, since INTEGER NOT NULL, PRIMARY KEY (name, disk_id)) WITHOUT ROWID
"""


class VoterDisk(NamedTuple):
    """A voter's disk and the index of the entry that assigned it (`INITIAL_INDEX` for an original disk)."""

    since: int
    disk_id: str


@dataclass(frozen=True, slots=True)
class Configuration:
    """Every disk that the voters ever had.

    Attributes:
        disks: of each voter, oldest first; the last one is current, the others are retired for ever.
    """

    disks: Mapping[str, tuple[VoterDisk, ...]] = frozendict()

    def disk(self, name: str) -> VoterDisk | None:
        """Return a voter's current disk; None if it is unknown here."""
        return self.disks.get(name, (None,))[-1]

    def is_retired(self, name: str, disk_id: str) -> bool:
        """Whether a disk of this voter was replaced."""
        return any(disk.disk_id == disk_id for disk in self.disks.get(name, ())[:-1])

    def disk_ids(self) -> dict[str, str]:
        """Return the identity of each voter's current disk, as far as known."""
        return {name: disks[-1].disk_id for name, disks in self.disks.items()}

    def with_change(self, index: int, change: Change) -> Configuration:
        """Return a copy with the change's disk assigned at `index`, adding any unknown disks in `change.before`."""
        before = self.with_disks((name, VoterDisk(INITIAL_INDEX, disk_id)) for name, disk_id in change.before.items())
        return before.with_disks([(change.name, VoterDisk(index, change.disk_id))], overwrite=True)

    def with_disks(self, assignments: Iterable[tuple[str, VoterDisk]], *, overwrite: bool = False) -> Configuration:
        """Return a copy with disks added. A known disk keeps its assignment index unless `overwrite` is set."""
        disks = dict(self.disks)
        for name, disk in assignments:
            known = disks.get(name, ())
            if overwrite:
                known = tuple(each for each in known if each.disk_id != disk.disk_id)
            if all(each.disk_id != disk.disk_id for each in known):
                disks[name] = tuple(sorted((*known, disk)))
        return Configuration(frozendict(disks))


def genesis_configuration(identity: Identity) -> Configuration:
    """Return the original disk assignments; empty on a replacement disk, which does not know them."""
    genesis = identity.members.items() if identity.is_original_disk else ()
    return Configuration().with_disks((name, VoterDisk(INITIAL_INDEX, disk_id)) for name, disk_id in genesis)


def read_configuration(db: sqlite3.Connection, identity: Identity) -> Configuration:
    """Return each voter's disks: the original ones in `identity`, updated by the stored replacements."""
    rows = db.execute("SELECT name, disk_id, since FROM cluster_disk ORDER BY since, name")
    return genesis_configuration(identity).with_disks(
        ((name, VoterDisk(since, disk_id)) for name, disk_id, since in rows), overwrite=True
    )


def store_change(db: sqlite3.Connection, index: int, change: Change) -> None:
    """Store the disk replacement of log entry `index`, and the disks before it, in the caller's transaction."""
    before = [(name, disk_id, INITIAL_INDEX) for name, disk_id in sorted(change.before.items())]
    db.executemany("INSERT OR IGNORE INTO cluster_disk VALUES (?, ?, ?)", before)
    db.execute("INSERT OR REPLACE INTO cluster_disk VALUES (?, ?, ?)", (change.name, change.disk_id, index))
