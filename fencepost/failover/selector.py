"""Decides which address gets a request, and when to stop waiting for it. No I/O.

Silence cannot tell a hung voter from a slow request. So after `QUIET_S` without a response, the caller probes every
address with the cheap question "who owns?", and abandons the request only on the evidence of those probes.

An abandoned request may still take effect. Whether it may be sent again is the caller's decision.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.failover.probe import OwnerView

QUIET_S: Final = 0.3
"""How long a request waits before the first probes."""
CHECK_INTERVAL_S: Final = 0.1
"""How often a driver consults the selector from then on."""
BYPASSED_S: Final = 0.4
"""How long an address may ignore a probe after the owner has answered one."""
UNREACHABLE_S: Final = 3.0
"""The same if only other voters answer. The silent address may then be a busy owner, which a resend would not help."""
PROBE_TIMEOUT_S: Final = 4.0
MIN_PROBE_INTERVAL_S: Final = 0.2
MAX_PROBE_INTERVAL_S: Final = 2.0
PROBE_BACKOFF: Final = 0.15
"""The interval is this share of the time spent probing, so that probes add little to a lasting overload."""
PROBES_OF_ONLY_ADDRESS: Final = 3
"""A single address may be a load balancer, which passes each probe to another voter."""
AVOID_S: Final = 30.0
"""How long an address that failed is tried after those that relay to the owner."""


class Abandoned(Exception):
    """A driver stopped waiting for a request, which may still take effect. The message gives the evidence."""


@dataclass(slots=True, eq=False)
class Probe:
    """One probe of one address. A probe that failed counts as still unanswered.

    Attributes:
        ended_s: when the answer arrived, or the driver cancelled the probe.
    """

    url: str
    sent_s: float
    ended_s: float = math.inf
    view: OwnerView | None = None


class VoterSelector:
    """The order of a caller's addresses, and the recent probes, which its concurrent requests share.

    All state is hints, updated by single assignments, so threads and forks share it without a lock.
    """

    def __init__(self, urls: Iterable[str], mono_s: Callable[[], float]) -> None:
        self.mono_s = mono_s
        self._avoid_until_s = dict.fromkeys(urls, -math.inf)
        self._owner_url: str | None = None
        self._replaced_s: dict[str, float] = {}
        self._probes: tuple[Probe, ...] = ()
        self._probing_since_s = -math.inf
        self._probed_s = -math.inf

    @property
    def urls(self) -> list[str]:
        """The addresses, in their given order."""
        return list(self._avoid_until_s)

    def set_urls(self, urls: Iterable[str]) -> None:
        """Replace the addresses, keeping what is known about those that remain."""
        self._avoid_until_s = {url: self._avoid_until_s.get(url, -math.inf) for url in urls}

    def candidates(self) -> Iterator[str]:
        """Yield each address once. Each is the likeliest way to the owner, given all that was recorded until then."""
        tried = set[str]()
        while untried := {url: until_s for url, until_s in self._avoid_until_s.items() if url not in tried}:
            url = min(untried, key=lambda each: (each != self._owner_url, untried[each]))
            tried.add(url)
            yield url

    def record_owner(self, url: str) -> None:
        """Try `url` first from now on."""
        self._owner_url = url

    def record_follower(self, url: str) -> None:
        """Move an address that works, but is not the owner's, behind the other working ones."""
        self._move_back(url, self.mono_s())

    def record_failure(self, url: str) -> None:
        """Move an address that did not lead to the owner behind all working ones, for `AVOID_S`."""
        self._move_back(url, self.mono_s() + AVOID_S)

    def record_replaced(self, url: str) -> None:
        """Record that the owner behind `url` has a successor, which is evidence against the requests sent until now."""
        self._replaced_s[url] = self.mono_s()
        self.record_failure(url)

    def _move_back(self, url: str, until_s: float) -> None:
        if url == self._owner_url:
            self._owner_url = None
        if url in self._avoid_until_s:
            self._avoid_until_s[url] = until_s

    def start_probes(self) -> list[Probe]:
        """Return the probes that a waiting request must send now; none if any request has just sent some."""
        now_s = self.mono_s()
        if now_s - self._probed_s > 2 * MAX_PROBE_INTERVAL_S:
            self._probing_since_s = now_s
        interval_s = max(MIN_PROBE_INTERVAL_S, PROBE_BACKOFF * (now_s - self._probing_since_s))
        if now_s - self._probed_s < min(interval_s, MAX_PROBE_INTERVAL_S):
            return []
        self._probed_s = now_s
        urls = self.urls
        if len(urls) == 1:
            urls *= PROBES_OF_ONLY_ADDRESS
        started = [Probe(url, now_s) for url in urls]
        recent = [probe for probe in self._probes if now_s - probe.sent_s < PROBE_TIMEOUT_S]
        self._probes = (*recent, *started)
        return started

    def record_answer(self, probe: Probe, view: OwnerView) -> None:
        """Record a voter's answer, and prefer its address if it is the newest owner."""
        probe.ended_s = self.mono_s()
        probe.view = view
        newest_term = max((term for _, term in _terms(self._probes)), default=None)
        if view.is_owner and view.term == newest_term:
            self.record_owner(probe.url)

    def record_cancelled(self, probe: Probe) -> None:
        """Record that the driver no longer listens for the answer, so that further silence proves nothing."""
        probe.ended_s = min(probe.ended_s, self.mono_s())

    def reason_to_abandon(self, url: str, sent_s: float) -> str | None:
        """Return the evidence against a request that has waited at `url` since `sent_s`; None to keep waiting."""
        probes = [probe for probe in self._probes if probe.sent_s >= sent_s]
        if sent_s <= self._replaced_s.get(url, -math.inf) or _has_owner_changed(url, probes):
            return "no response before the owner changed"
        if _is_ignoring_probes(url, probes, self.mono_s()):
            return "no response, while another voter responds"
        return None


def _terms(probes: Iterable[Probe]) -> Iterator[tuple[str, int]]:
    """Yield the address and term of each answer that names an owner."""
    for probe in probes:
        if probe.view is not None and probe.view.owner is not None:
            yield probe.url, probe.view.term


def _has_owner_changed(url: str, probes: Sequence[Probe]) -> bool:
    """Return whether `url` has named an outdated owner, or any address has named two in turn.

    A third voter that merely lags is no evidence about `url`.
    """
    terms = list(_terms(probes))
    newest = max((term for _, term in terms), default=0)
    outdated = {source for source, term in terms if term < newest}
    current = {source for source, term in terms if term == newest}
    return url in outdated or bool(outdated & current)


def _is_ignoring_probes(url: str, probes: Sequence[Probe], now_s: float) -> bool:
    """Return whether a probe of `url` stayed unanswered for too long after one that was sent no earlier was answered.

    Measuring from that answer discounts delays that all probes share, such as a caller that is short of CPU.
    """
    ignored = [probe for probe in probes if probe.url == url and probe.view is None]
    for answered in probes:
        if answered.view is None:
            continue
        due_s = answered.ended_s + (BYPASSED_S if answered.view.is_owner else UNREACHABLE_S)
        if now_s >= due_s and any(probe.sent_s <= answered.sent_s and probe.ended_s >= due_s for probe in ignored):
            return True
    return False
