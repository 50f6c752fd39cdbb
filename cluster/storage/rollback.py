"""A raft.db that has gone back: what its voter may still rely on, and when it regains its voting rights. Pure decisions.

The high-water mark tells how far raft.db had come. A raft.db that holds less has lost transactions that it had synced: the
disk lied about its cache, an operator put an older copy back, or the WAL was cut or has rotted. Its voter may have
acknowledged entries and given votes that it no longer knows.

- *Votes.* The voter takes the mark's term, and counts as having voted for itself in it. So it never votes twice in a term,
  and follows no leader of an earlier one.
- *Entries.* The voter has no voting rights until a leader L of a term T, not before the mark's, has matched its log up to
  an index m. The entry at m must be of T, m must be at or behind L's commit index, and (T, m) must be at or past the mark.
  Then the voter holds every entry that was committed with its help. Entries committed before T stand in L's log before the
  first entry of T: no voter without voting rights elected a leader, so every leader holds what is committed (Raft, 5.4.3).
  Entries that L committed with this voter's help, L had counted before it sent this batch, since a leader counts nothing
  over a new link that was acknowledged over an older one (`cluster/raft/progress.py`).

The mark's index alone would not do, since the mark may have missed the last entries, though never a term or a vote. The
entry at the mark's index need not be *committed* either: if this voter led, no other voter may hold its last entries, and an
idle cluster would never commit that far.
"""

from dataclasses import dataclass
from typing import NamedTuple


class Floor(NamedTuple):
    """How far raft.db had come before it went back; ordered as Raft orders the ends of logs.

    Attributes:
        term: the term then; the lost entries are of this term or earlier ones.
        last_index: the last index then, as far as the mark knows.
    """

    term: int
    last_index: int


@dataclass(frozen=True, slots=True)
class Mark:
    """The state of raft.db when the mark was written.

    Attributes:
        syncs: how many transactions had changed log, term or vote.
        term: the current term.
        last_index: index of the last entry.
        floor: of an earlier loss that no leader has made good yet, or None.
    """

    syncs: int
    term: int
    last_index: int
    floor: Floor | None = None


@dataclass(frozen=True, slots=True)
class StartState:
    """What a voter starts from.

    Attributes:
        term: the current term.
        voted_for: the voter that has its vote in that term, or None.
        floor: the voter has no voting rights before a leader has brought it past this, or None.
    """

    term: int
    voted_for: str | None
    floor: Floor | None


def went_back(mark: Mark, syncs: int) -> bool:
    """Whether a raft.db of so many transactions lacks some that the mark has counted."""
    return syncs < mark.syncs


def state_at_start(mark: Mark, *, syncs: int, term: int, voted_for: str | None, name: str) -> StartState:
    """Return what a voter starts from.

    Args:
        mark: the newest one.
        syncs: the transactions of raft.db.
        term: the term in raft.db.
        voted_for: the vote in raft.db.
        name: this voter; if its vote may be lost, it counts as having voted for itself.
    """
    if not went_back(mark, syncs):
        return StartState(term, voted_for, mark.floor)
    lost = Floor(mark.term, mark.last_index)
    floor = lost if mark.floor is None else max(lost, mark.floor)
    if mark.term > term:
        return StartState(mark.term, name, floor)
    return StartState(term, voted_for or name, floor)


def made_good(floor: Floor, *, leader_term: int, matched: int, matched_term: int, committed: int) -> bool:
    """Whether a leader has brought this voter past the floor.

    Args:
        floor: of the loss.
        leader_term: the current term, which is not before the floor's.
        matched: the log equals the leader's up to this index.
        matched_term: term of the entry there.
        committed: the leader's commit index, as sent over the current link.
    """
    return matched_term == leader_term and matched >= committed and (matched_term, matched) >= floor


def trouble(floor: Floor, *, alone: bool) -> str:
    """Return why such a voter is not ready, in words for a person; `alone` = there is no other voter."""
    way = (
        "there is no other voter to give it that again, so it decides nothing any more; take a backup of what it still has,"
        " and restore it (docs/how-to/disaster-recovery.md)"
        if alone
        else "this voter follows, and has no voting rights until a leader has given it all of that again; if no leader"
        " comes though all other voters run, replace this voter's disk"
    )
    return (
        f"raft.db went back to an earlier state: it had come to entry {floor.last_index} in term {floor.term}, and lacks some"
        f" of what it acknowledged; {way}"
    )
