"""Compares state digests between voters to detect divergence.

The same log must produce the same digest. A difference means a faulty disk, memory or program, so any response from
that voter may be wrong. The majority never stops, because its state is the cluster's.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

from fencepost.cluster.errors import FailStop
from fencepost.cluster.storage.checkpoint_db import DIGESTS_KEPT, IndexedDigest

MAX_INDICES: Final = 4 * DIGESTS_KEPT  # the latest indices kept for comparison
CONTENTS_KEPT: Final = 2  # the latest table scans kept for comparison


class DigestComparison:
    """Holds each voter's recent state digests by log index, to detect that this voter, `name`, has diverged.

    Attributes:
        dispute: describes a difference that no majority has resolved yet.
    """

    def __init__(self, name: str, members: Iterable[str]) -> None:
        self._name, self._members = name, frozenset(members)
        self._digests: dict[int, dict[str, bytes]] = {}
        self.dispute: str | None = None

    def compare(self, voter: str, digests: Iterable[IndexedDigest], leader: str | None) -> None:
        """Record a voter's digests, possibly our own, and raise `FailStop` if this voter has diverged.

        Keeps only the latest `MAX_INDICES` indices, and updates `dispute`.
        """
        for index, digest in digests:
            self._digests.setdefault(index, {})[voter] = digest
        for index in sorted(self._digests)[:-MAX_INDICES]:
            del self._digests[index]
        self._check_divergence(leader)

    def drop_digests(self, voter: str) -> None:
        """Drop a voter's digests, because it may have rebuilt its state."""
        for digests in self._digests.values():
            digests.pop(voter, None)

    def _check_divergence(self, leader: str | None) -> None:
        """Raise `FailStop` if this voter has diverged; set `dispute` while a mismatch is undecided, else clear it."""
        self.dispute = None
        for index in sorted(self._digests):
            digests = self._digests[index]
            if len(set(digests.values())) < 2 or self._name not in digests:  # noqa: PLR2004 - a difference takes two
                continue
            others = _differing_voters(digests, self._name)
            if has_diverged(digests, self._name, voters=len(self._members), leader=leader):
                raise FailStop(
                    f"this voter has diverged: its state differs from that of {others} at entry {index};"
                    " move checkpoint.db away to rebuild it from a complete log, or replace this voter's disk"
                )
            if not _has_majority(digests, self._name, len(self._members)):
                self.dispute = (
                    f"the state of this voter differs from that of {others} at entry {index}; the digest of"
                    f" {', '.join(sorted(self._members - digests.keys())) or 'a leader'} will decide which is right"
                )


class ContentsComparison:
    """Compares digests of the voters' on-disk rows at recent comparison entries.

    This detects corruption after apply, which the running digest cannot. A difference stops no process. A majority of
    all voters determines the correct state; without one, an operator must.

    Attributes:
        dispute: describes a difference without a majority.
    """

    def __init__(self, name: str, members: Iterable[str]) -> None:
        self._name, self._members = name, frozenset(members)
        self._digests: dict[int, dict[str, bytes]] = {}
        self.dispute: str | None = None

    def own_digests(self) -> tuple[IndexedDigest, ...]:
        """Return this voter's digests, oldest first."""
        return tuple(
            (index, found[self._name]) for index, found in sorted(self._digests.items()) if self._name in found
        )

    def compare(self, voter: str, digests: Iterable[IndexedDigest]) -> str | None:
        """Record a voter's digests, possibly our own; return evidence that our tables are wrong, or None.

        Sets `dispute` while digests differ and none has a majority.
        """
        for index, digest in digests:
            self._digests.setdefault(index, {})[voter] = digest
        for index in sorted(self._digests)[:-CONTENTS_KEPT]:
            del self._digests[index]
        self.dispute = None
        for index, found in sorted(self._digests.items()):
            if self._name not in found or len(set(found.values())) == 1:
                continue
            most_common, count = Counter(found.values()).most_common(1)[0]
            if count <= len(self._members) // 2:
                self.dispute = (
                    f"the tables on this disk differ from those of {_differing_voters(found, self._name)} as of entry {index}, and"
                    " there is no majority for either; start the other voters, or replace the corrupt disk"
                )
            elif most_common != found[self._name]:
                return f"its rows at entry {index} differ from those of {_differing_voters(found, self._name)}"
        return None

    def drop_digests(self, voter: str) -> None:
        """Drop a voter's digests, because its tables may have been replaced."""
        for digests in self._digests.values():
            digests.pop(voter, None)


def has_diverged(digests: Mapping[str, bytes], name: str, *, voters: int, leader: str | None) -> bool:
    """Return whether a voter must stop because of the digests at one index.

    It must if a majority of all voters has another digest. If no majority is possible any more, whatever the missing
    voters send, it must if its digest differs from the leader's.
    """
    own_digest = digests.get(name)
    if own_digest is None:
        return False
    counts, majority = Counter(digests.values()), voters // 2 + 1
    most_common, count = counts.most_common(1)[0]
    if count >= majority:
        return most_common != own_digest
    undecided = count + voters - len(digests) >= majority
    return not undecided and leader is not None and digests.get(leader, own_digest) != own_digest


def _differing_voters(digests: Mapping[str, bytes], name: str) -> str:
    """Return the comma-separated voters whose digest differs from that of `name`."""
    return ", ".join(sorted(voter for voter, digest in digests.items() if digest != digests[name]))


def _has_majority(digests: Mapping[str, bytes], name: str, voters: int) -> bool:
    """Return whether a majority of all voters reported the same digest as voter `name`."""
    return Counter(digests.values())[digests[name]] >= voters // 2 + 1
