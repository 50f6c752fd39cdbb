"""Pure rules for a rolled-back raft.db: the state to start from, and when voting rights return.

A raft.db that is behind its high-water mark has lost synced transactions, through a dishonest write cache, a restored
old copy or a damaged WAL. Its voter may have lost acknowledged entries and votes.

- *Votes.* The voter adopts the mark's term and counts as having voted for itself. It therefore never votes twice in a
  term or follows a leader of an earlier one.
- *Entries.* The voter has no voting rights until a leader L of a term T, at least the mark's, has matched its log up to
  an index m. The entry at m must have term T, m must be at least L's commit index, and (T, m) must be at least the
  mark. The voter then has every entry that it helped commit. Entries committed before T precede the first entry of T in
  L's log: voters without voting rights elect no leader, so every leader has all committed entries (Raft, 5.4.3).
  Entries that L committed with this voter's help were counted before L sent this batch, because a leader discards
  acknowledgements from older links (`cluster/raft/progress.py`).

The mark's index alone is not enough, because the mark can miss the last entries (though never a term or vote). Nor can
the entry at that index be required to *commit*: if this voter was the leader, no other voter may have its last entries,
and an idle cluster would never commit that far.
"""

from dataclasses import dataclass
from typing import NamedTuple

from fencepost.manual.kubernetes import restore_guide


class Floor(NamedTuple):
    """The position of raft.db before a rollback, ordered like Raft log positions.

    Attributes:
        term: the current term at that time; no lost entry has a later one.
        last_index: the last index recorded in the mark.
    """

    term: int
    last_index: int


@dataclass(frozen=True, slots=True)
class Mark:
    """The state of raft.db when the high-water mark was written.

    Attributes:
        syncs: the number of transactions that changed the log, term or vote.
        floor: set while an earlier rollback is unrepaired.
    """

    syncs: int
    term: int
    last_index: int
    floor: Floor | None = None


@dataclass(frozen=True, slots=True)
class StartState:
    """A voter's term, vote and rollback floor at startup."""

    term: int
    voted_for: str | None
    floor: Floor | None


def was_rolled_back(mark: Mark, syncs: int) -> bool:
    """Whether raft.db has fewer transactions (`syncs`) than the mark recorded."""
    return syncs < mark.syncs


def state_at_start(mark: Mark, *, syncs: int, term: int, voted_for: str | None, name: str) -> StartState:
    """Return the term and vote to start with and, if `mark` shows lost writes, the log position to regain.

    If the vote may have been lost, the voter `name` counts as having voted for itself.
    """
    if not was_rolled_back(mark, syncs):
        return StartState(term, voted_for, mark.floor)
    lost = Floor(mark.term, mark.last_index)
    floor = lost if mark.floor is None else max(lost, mark.floor)
    if mark.term > term:
        return StartState(mark.term, name, floor)
    return StartState(term, voted_for or name, floor)


def has_recovered(floor: Floor, *, leader_term: int, matched: int, matched_term: int, committed: int) -> bool:
    """Whether a voter that lost log entries now matches the leader past its old log end, `floor`.

    Args:
        leader_term: the current term, at least the floor's.
        matched: the log equals the leader's up to this index.
        matched_term: the term of that entry.
        committed: the leader's commit index, as sent over the current link.
    """
    return matched_term == leader_term and matched >= committed and (matched_term, matched) >= floor


def describe_rollback(floor: Floor, *, alone: bool) -> str:
    """Describe a rollback and its fix for operators. `alone` means a single-voter cluster."""
    advice = (
        "no other voter has a copy, so scheduling has stopped; take a backup of the remaining data"
        f" and restore it (see {restore_guide()})"
        if alone
        else "this voter has no voting rights until a leader has resent them; if no leader"
        " is elected although all other voters are running, replace this voter's disk"
    )
    return (
        f"raft.db was rolled back: it had reached entry {floor.last_index} in term {floor.term}, and has lost"
        f" acknowledged writes; {advice}"
    )
