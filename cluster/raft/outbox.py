"""Holds outgoing messages until the state that they report is durable."""

from collections.abc import Mapping
from typing import Final

from fencepost.cluster.messages import Append, Frame, Full, Message, VoterStatus, encode_frame
from fencepost.cluster.ports import Clock, Link


class Outbox:
    """One tick's messages in order, each bound to the link that was current when it was queued."""

    def __init__(self, links: Mapping[str, Link], clock: Clock) -> None:
        """`links` is a live view of each peer's current link."""
        self._links: Final = links
        self._clock: Final = clock
        self._waiting: list[tuple[Link, int, Message]] = []
        self._reported_index = 0  # the applied index at the last `send_all`

    def post(self, peer: str, term: int, message: Message) -> None:
        """Queue a message, or drop it if the peer is disconnected."""
        link = self._links.get(peer)
        if link is not None:
            self._waiting.append((link, term, message))

    def send_appends_early(self, applied_index: int) -> None:
        """Send appends before the local sync, unless an older message to the same peer is waiting.

        This is safe because the leader counts itself only after its own sync. The term and vote must already be
        durable.
        """
        held: list[tuple[Link, int, Message]] = []
        blocked: set[str] = set()
        for link, term, message in self._waiting:
            if isinstance(message, Append) and link.peer not in blocked:
                self._send(link, term, message, applied_index)
            else:
                blocked.add(link.peer)
                held.append((link, term, message))
        self._waiting = held

    def send_all(self, applied_index: int) -> None:
        """Empty the queue once the tick is committed, sending each message whose link is still current."""
        waiting, self._waiting = self._waiting, []
        for link, term, message in waiting:
            self._send(link, term, message, applied_index)
        self._reported_index = applied_index

    def send_status_only(self, synced_term: int) -> None:
        """Empty the queue of a voter that has no space to save its new term, and send only what promises nothing.

        Peers must still learn that its disk is full. They get the term and the applied index that they last saw.
        """
        waiting, self._waiting = self._waiting, []
        for link, _, message in waiting:
            if isinstance(message, Full | VoterStatus):
                self._send(link, synced_term, message, self._reported_index)

    def _send(self, link: Link, term: int, message: Message, applied_index: int) -> None:
        """Send a message in a frame with the term, wall clock and applied index; drop it if `link` is not current."""
        if self._links.get(link.peer) is link:
            link.send(encode_frame(Frame(link.session, term, self._clock.wall_ms(), applied_index, message)))
