"""Detects corrupt tables at run time, and keeps a voter with such tables from leading.

Periodically, the leader appends a comparison entry, and each voter hashes all rows as of that entry in a thread. A
majority of all voters determines the correct state.

A voter *in doubt* still replicates and votes, because its log is sound, but does not lead or campaign until it has
installed a snapshot. The doubt is stored in raft.db and survives restarts. A single voter continues, because there is
no other voter to take over or supply a snapshot.
"""

import sqlite3
from collections.abc import Iterable
from concurrent.futures import Executor, Future
from typing import Final

import structlog

from fencepost.cluster.entry import INITIAL_INDEX
from fencepost.cluster.errors import RESTORE
from fencepost.cluster.messages import Digests
from fencepost.cluster.ports import Clock, Identity
from fencepost.cluster.raft.proposals import Proposals
from fencepost.cluster.raft.state_digests import ContentsComparison, DigestComparison
from fencepost.cluster.storage import wal
from fencepost.cluster.storage.checkpoint_db import CheckpointStore, IndexedDigest
from fencepost.cluster.storage.disk_space import DiskSpace
from fencepost.cluster.storage.raft_db import LogStore

COMPARE_EVERY_S: Final = 1800.0
COMPARE_SOON_S: Final = 10.0  # after a voter connects, since it may have been corrupted while down
SLICE_EVERY_S: Final = 0.1
SMALL_WAL_BYTES: Final = 8 << 20  # the disk reserve covers this much
MAX_WAL_BYTES: Final = 256 << 20
"""A scan is aborted at this WAL size. It pins the WAL, and with it the log entries in memory."""

_AWAITING_SNAPSHOT: Final = "this voter cannot be the owner until it has received a snapshot from the leader"
_DISCARDED: Final = "its outdated tables were deleted to make room for a snapshot"
_RESTORE_NEEDED: Final = f"no other voter has a copy: check the disk, and {RESTORE}"

_log = structlog.get_logger("cluster.trust")


def _reason_to_abort(wal_bytes: int, disk_space: DiskSpace) -> str | None:
    """Return why a table scan must abort (the WAL it pins is over the limit or too big for the free space), or None."""
    if wal_bytes > MAX_WAL_BYTES:
        return f"over {MAX_WAL_BYTES >> 20} MiB were written during the scan; retain fewer runs to shorten it"
    if wal_bytes > SMALL_WAL_BYTES and not disk_space.has_space_for(
        2 * wal_bytes
    ):  # copying the WAL needs its size again
        return "too little free disk space for the writes made during the scan"
    return None


class IntegrityMonitor:
    """Detects corrupt or diverged tables by hashing them periodically and comparing digests with the other voters.

    Attributes:
        comparison: compares the voters' running digests.
    """

    def __init__(
        self, identity: Identity, log: LogStore, checkpoint: CheckpointStore, clock: Clock, executor: Executor
    ) -> None:
        """Clear the stored corruption flag if the tables are new or unverified; set it if they are a placeholder."""
        self._name, self._alone = identity.name, len(identity.members) == 1
        self._log, self._checkpoint, self._now_s, self._executor = log, checkpoint, clock.mono_s, executor
        self.comparison = DigestComparison(identity.name, identity.members)
        self._contents = ContentsComparison(identity.name, identity.members)
        self._slice: Future[IndexedDigest | None] | None = None
        self._slice_due_s = self._compared_s = clock.mono_s()
        self._compare_due_s = clock.mono_s() + COMPARE_SOON_S
        was_discarded = checkpoint.is_placeholder and log.corruption == _DISCARDED
        if not was_discarded and (checkpoint.applied_index == INITIAL_INDEX or checkpoint.is_unverified):
            log.set_corruption(None)
        if checkpoint.is_placeholder:
            self.mark_corrupt("detected at startup")

    # ---- doubt

    def mark_corrupt(self, why: str) -> None:
        """Unless already marked, log an error, record `why` in raft.db and drop this voter's running digests."""
        if not self.is_corrupt:
            _log.error("checkpoint.db is corrupt", why=why)
            self._log.set_corruption(why)
            self.comparison.drop_digests(self._name)

    def mark_discarded(self) -> None:
        """Record in raft.db that the tables are about to be deleted, which has the consequences of corruption."""
        self._log.set_corruption(self._log.corruption or _DISCARDED)
        self.comparison.drop_digests(self._name)

    def on_snapshot_installed(self) -> None:
        """Clear the corruption flag and drop this voter's digests, which describe the replaced tables."""
        self._log.set_corruption(None)
        self.comparison.drop_digests(self._name)  # its digests describe the replaced state
        self._contents.drop_digests(self._name)

    @property
    def is_corrupt(self) -> bool:
        """Whether there is evidence that the tables are corrupt."""
        return self._log.corruption is not None

    @property
    def must_not_lead(self) -> bool:
        """Whether this voter's tables are corrupt and the cluster has other voters that could lead."""
        return self.is_corrupt and not self._alone

    def wants_snapshot(self, index: int) -> bool:
        """Whether a snapshot at `index` is ahead of the tables or, if they are corrupt, not before the log's start."""
        return index >= self._log.first_index if self.is_corrupt else index > self._checkpoint.applied_index

    @property
    def dispute(self) -> str | None:
        """Describe any difference between voters that no majority resolves."""
        return self.comparison.dispute or self._contents.dispute

    @property
    def problem(self) -> str | None:
        """The corruption or divergence message for operators, or None."""
        if self._log.corruption is None:
            return self.dispute
        if self._log.corruption == _DISCARDED:
            return f"{_DISCARDED}; {_AWAITING_SNAPSHOT}"
        return f"checkpoint.db is corrupt: {self._log.corruption}; " + (
            _RESTORE_NEEDED if self._alone else _AWAITING_SNAPSHOT
        )

    # ---- comparing with the other voters

    def digests(self) -> Digests:
        """Return the running and full-table digests to send to peers; none while the tables are corrupt."""
        return Digests() if self.is_corrupt else Digests(self._checkpoint.digests(), self._contents.own_digests())

    def compare(self, voter: str, digests: Digests, leader: str | None) -> None:
        """Compare a voter's digests; raise `FailStop` if we diverged, or mark our tables corrupt if outvoted."""
        self.comparison.compare(voter, digests.digests, leader)
        self._compare_contents(voter, digests.contents)

    def on_peer_connected(self, voter: str) -> None:
        """Drop a reconnected voter's old digests and schedule an early comparison."""
        self.comparison.drop_digests(voter)
        self._contents.drop_digests(voter)
        soon_s = max(self._now_s(), self._compared_s + COMPARE_EVERY_S / 10) + COMPARE_SOON_S
        self._compare_due_s = min(self._compare_due_s, soon_s)

    def propose_comparison(self, proposals: Proposals) -> None:
        """If a comparison is due and there are other voters, propose its entry and schedule the next one."""
        if self._now_s() >= self._compare_due_s and not self._alone:
            self._reschedule_comparison()
            proposals.enqueue_comparison()

    def _reschedule_comparison(self) -> None:
        """Record now as the time of the last comparison, and schedule the next in COMPARE_EVERY_S."""
        self._compared_s = self._now_s()
        self._compare_due_s = self._compared_s + COMPARE_EVERY_S

    def advance_scan(self, disk_space: DiskSpace) -> None:
        """Collect or start one slice of the background hash of all tables; this may mark them corrupt.

        A finished scan's digest is compared with the peers'. A read error, or a WAL too large for its limit or for the
        free disk space, aborts the scan and is logged.
        """
        scan = self._checkpoint.scan
        if self._slice is not None and self._slice.done():
            done, self._slice = self._slice, None
            try:
                digest = done.result()
            except sqlite3.OperationalError as error:
                _log.warning("table comparison failed", error=str(error))
                self._checkpoint.stop_scan()
            except sqlite3.Error as error:
                self.mark_corrupt(f"it cannot be read ({error})")
                self._checkpoint.stop_scan()
            else:
                if digest is not None:
                    if scan is not None and scan.index == digest[0]:
                        self._checkpoint.stop_scan()
                    self._reschedule_comparison()
                    self._compare_contents(self._name, [digest])
        elif self._slice is None and scan is not None and self._now_s() >= self._slice_due_s:
            if (why := _reason_to_abort(wal.size(self._checkpoint.path), disk_space)) is not None:
                _log.warning("table comparison aborted", why=why, index=scan.index)
                self._checkpoint.stop_scan()
                return
            self._slice_due_s = self._now_s() + SLICE_EVERY_S
            self._slice = self._executor.submit(scan.hash_next_slice)

    def _compare_contents(self, voter: str, contents: Iterable[IndexedDigest]) -> None:
        """Record a voter's table digests and mark our tables corrupt if a majority differs, unless already marked."""
        if not self.is_corrupt and (why := self._contents.compare(voter, contents)) is not None:
            self.mark_corrupt(why)
