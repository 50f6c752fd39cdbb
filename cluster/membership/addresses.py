"""Where each voter is reached: at its configured addresses, or at those that it has announced in a handshake.

Only a voter itself changes its addresses, so no quorum is needed and nothing is replicated. Addresses have no effect
on voting rights. See Addresses in cluster/DESIGN.md.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final
from urllib.parse import urlsplit

from msgspec import Struct

MAX_HINTS: Final = 6  # keeps a hello within its size limit

_BASE_URL: Final = re.compile(r"https?://(?:[A-Za-z0-9.-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::[0-9]{1,5})?")


class Addresses(Struct, frozen=True):
    """The base URLs of a voter's listeners. `admission` is empty if no admission URL is its own, as behind a proxy."""

    cluster: str
    admission: str = ""


class Announcement(Struct, frozen=True):
    """The addresses that a peer's disk announced.

    Attributes:
        configured: what the local configuration had for the peer then. A difference shows a later edit, which wins.
    """

    disk_id: str
    announced: Addresses
    configured: Addresses


class AddressBook:
    """One voter's view of all voters' addresses.

    Attributes:
        own: the addresses that this voter announces, if any.
        cluster_urls: each voter's current cluster URL. Updated in place.
        admission_urls: the current admission URLs. Updated in place.
    """

    def __init__(
        self,
        voters: Mapping[str, str],
        admission_urls: Sequence[str] = (),
        *,
        announce_as: str | None = None,
        stored: Mapping[str, Announcement] | None = None,
        store: Callable[[Mapping[str, Announcement]], None] = lambda _: None,
    ) -> None:
        """Start from the configured URLs and the `stored` announcements.

        Args:
            announce_as: this voter's name, if it announces its addresses.
            store: saves all announcements after each change.
        """
        self._configured = _addresses_by_voter(voters, admission_urls)
        self._configured_admission_urls = tuple(admission_urls)
        self._announcements = {name: each for name, each in (stored or {}).items() if name in voters}
        self._hints: dict[str, str] = {}
        self._store = store
        self.own = None if announce_as is None else self._configured[announce_as]
        self.cluster_urls: Final[dict[str, str]] = {}
        self.admission_urls: Final[list[str]] = []
        self._update_urls()

    def record(self, peer: str, disk_id: str, announced: Addresses | None) -> None:
        """Record an accepted handshake of `peer`. One without an announcement restores the configured addresses."""
        known = self._announcements.get(peer)
        is_known = announced is None if known is None else (known.disk_id, known.announced) == (disk_id, announced)
        if is_known or peer not in self._configured:
            return
        if announced is None:
            del self._announcements[peer]
        else:
            self._announcements[peer] = Announcement(disk_id, announced, self._configured[peer])
        self._hints.pop(peer, None)
        self._update_urls()
        self._store(self._announcements)

    def hints(self) -> dict[str, str]:
        """Return the cluster URLs that peers have announced, so that two voters that both moved find each other."""
        return {name: each.announced.cluster for name, each in sorted(self._announcements.items())[:MAX_HINTS]}

    def record_hints(self, hints: Mapping[str, str]) -> None:
        """Keep another voter's `hints` as further URLs to dial. They are neither stored nor used for anything else."""
        for name, url in hints.items():
            if name in self._configured and _may_replace(self._configured[name].cluster, url):
                self._hints[name] = url

    def urls_to_dial(self, peer: str) -> list[str]:
        """Return the cluster URLs at which to look for a peer: the current one, a hint and the configured one."""
        current, known = self.cluster_urls[peer], self._announcements.get(peer)
        hint = self._hints.get(peer, current)
        if known is not None and hint == known.announced.cluster:
            hint = current  # an edit may have overridden it
        return list(dict.fromkeys([current, hint, self._configured[peer].cluster]))

    def _update_urls(self) -> None:
        moved: dict[str, str] = {}
        for name, configured in self._configured.items():
            known = self._announcements.get(name, Announcement("", configured, configured))
            self.cluster_urls[name] = _current_url(
                configured.cluster, known.configured.cluster, known.announced.cluster
            )
            moved[configured.admission] = _current_url(
                configured.admission, known.configured.admission, known.announced.admission
            )
        self.admission_urls[:] = dict.fromkeys(moved.get(url, url) for url in self._configured_admission_urls)


def _current_url(configured: str, configured_before: str, announced: str) -> str:
    """Return the announced URL, unless it is unusable or the configuration was edited after the announcement."""
    return announced if configured == configured_before and _may_replace(configured, announced) else configured


def _may_replace(configured: str, url: str) -> bool:
    """Whether `url` is a valid base URL with the configured scheme, so that TLS is never dropped."""
    try:
        is_valid = _BASE_URL.fullmatch(url) is not None and urlsplit(url).port != 0
    except ValueError:
        return False
    return is_valid and urlsplit(url).scheme == urlsplit(configured).scheme


def _addresses_by_voter(voters: Mapping[str, str], admission_urls: Sequence[str]) -> dict[str, Addresses]:
    """Assign each voter the only admission URL on its host, or else the one at its position if there is one per voter."""
    found = {}
    for position, (name, url) in enumerate(voters.items()):
        on_host = [each for each in admission_urls if urlsplit(each).hostname == urlsplit(url).hostname]
        by_position = admission_urls[position] if len(admission_urls) == len(voters) else ""
        found[name] = Addresses(url, on_host[0] if len(on_host) == 1 else by_position)
    return found
