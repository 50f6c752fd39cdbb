"""The peers of a voter: their links, and what their newest frames said.

A frame may be well formed and still impossible (`implausible`): it ends its link and changes nothing else.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final

from fencepost.cluster.entry import INITIAL_INDEX, TABLES_INDEX
from fencepost.cluster.messages import Conflict, Frame, Full, Matched, VoterStatus
from fencepost.cluster.ports import Link, PeerClock, PeerStatus

_ALONE: Final = 1 << 32  # more than any version: a lone voter has no peer to wait for

MAX_LEAP: Final = 1 << 32  # of terms: more than a century of elections, one every second


@dataclass(slots=True)
class _PeerState:
    """What the newest frames of one peer said, over this link or an earlier one."""

    clock: PeerClock | None = None
    applied_index: int = INITIAL_INDEX
    genesis: int = 0  # over the current link: the only entry of its log, if that holds no history
    version: int = 0  # over the current link: the highest cluster version that it can apply
    full: bool = False  # over the current link: its last answer was `Full`
    low: bool = False  # over the current link: its disk is nearly full
    doubts: bool = False  # over the current link: it does not believe its own tables
    tzdata: str = ""  # over the current link: the version of its time zone data


class Peers:
    """The fixed peers of one voter.

    Attributes:
        links: the current link of each linked peer.
        own_tzdata: the time zone data version that this voter announces.
    """

    def __init__(self, peers: Collection[str], own_tzdata: str = "") -> None:
        self.own_tzdata = own_tzdata
        self._states = {peer: _PeerState() for peer in sorted(peers)}
        self.links: dict[str, Link] = {}

    def knows(self, link: Link) -> bool:
        """Whether the other end is a member."""
        return link.peer in self._states

    def current(self, link: Link) -> bool:
        """Whether this is the peer's newest link; what comes over any other is dropped."""
        return self.links.get(link.peer) is link

    def link_up(self, link: Link) -> None:
        """Note a peer's new link; the caller has taken an older one down."""
        self.links[link.peer] = link

    def link_down(self, link: Link) -> None:
        """Forget a peer's link, and what was said over it alone."""
        del self.links[link.peer]
        state = self._states[link.peer]
        state.genesis, state.version, state.full, state.low, state.doubts = 0, 0, False, False, False
        state.tzdata = ""

    def note_frame(self, peer: str, frame: Frame, seen_mono_s: float) -> None:
        """Note what a peer's frame says of the peer itself."""
        state = self._states[peer]
        state.clock = PeerClock(peer, frame.wall_ms, seen_mono_s)
        state.applied_index = frame.applied_index
        match frame.message:
            case VoterStatus(last_index=last_index, version=version, low=low, doubts=doubts, tzdata=tzdata):
                state.version, state.low, state.doubts, state.tzdata = version, low, doubts, tzdata
                state.genesis = last_index if frame.term == 0 and last_index <= TABLES_INDEX else 0
            case Full():
                state.full = True
            case Matched() | Conflict():
                state.full = False
            case _:
                pass

    def may_stand(self, term: int, last_index: int, named: Callable[[str], bool]) -> bool:
        """Whether a voter with such a log may become a candidate.

        A voter without history may only if every peer is linked from its disk of the genesis (`named`) and has no history
        either: empty disks must never outvote a cluster that has one, nor one whose genesis had tables.
        """
        return (
            term > 0
            or last_index > TABLES_INDEX
            or all(
                peer in self.links and state.genesis == last_index and named(peer)
                for peer, state in self._states.items()
            )
        )

    def able(self) -> tuple[str, ...]:
        """Return the linked peers that can vote and follow: all but those whose disk is full."""
        return tuple(peer for peer, state in self._states.items() if peer in self.links and not state.full)

    def doubting(self) -> frozenset[str]:
        """Return the linked peers that do not believe their own tables: they never lead, and need a copy of the leader's."""
        return frozenset(peer for peer, state in self._states.items() if state.doubts)

    def heirs(self) -> tuple[str, ...]:
        """Return the linked peers that can take leadership over."""
        return tuple(peer for peer in self.able() if not self._states[peer].doubts)

    def common_version(self, counting: Collection[str]) -> int:
        """Return the highest cluster version that every peer can apply; 0 if any peer is not connected, or does not count yet."""
        announced = (state.version if peer in counting else 0 for peer, state in self._states.items())
        return min(announced, default=_ALONE)

    def clocks(self) -> tuple[PeerClock, ...]:
        """Return each peer's wall clock, as its newest frame told it."""
        return tuple(state.clock for state in self._states.values() if state.clock is not None)

    def statuses(self, suffrage: Callable[[str, str], str]) -> tuple[PeerStatus, ...]:
        """Return the status of each peer; `suffrage` tells the voting rights of a linked one's disk."""
        disks = {peer: self.links[peer].disk_id if peer in self.links else "" for peer in self._states}
        return tuple(
            PeerStatus(
                peer,
                connected=disk != "",
                applied_index=self._states[peer].applied_index,
                disk_id=disk,
                suffrage=suffrage(peer, disk) if disk else "",
                full=self._states[peer].full,
                low=self._states[peer].low or self._states[peer].full,
                version=self._states[peer].version,
                tzdata=self._states[peer].tzdata,
            )
            for peer, disk in disks.items()
        )


def implausible(frame: Frame, term: int, role: str, last_index: int) -> str | None:
    """Return why a peer's frame is impossible, in words that follow the peer's name; None if it is valid.

    A voter would store a term that is far ahead, and later elections would run out of numbers. An entry beyond the end of
    the leader's log was never sent, so no follower can acknowledge it.

    Args:
        frame: of a peer's current link.
        term: of this voter.
        role: of this voter, as `Voter.role`.
        last_index: end of this voter's log.
    """
    if frame.term - term > MAX_LEAP:
        return f"speaks of term {frame.term}, this voter is in {term}"
    match frame.message:
        case Matched(index=index) if role == "leader" and frame.term == term and index > last_index:
            return f"acknowledges {index}, the log ends at {last_index}"
        case _:
            return None
