"""The certificate that one process shows, renewed long before it ends and without a restart."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from fencepost.log import get_logger
from fencepost.tls.authority import BACKDATED, Certificate, Unusable, certificates_in, new_request
from fencepost.tls.contexts import Contexts

LOOK_S: Final = 10.0
"""How often it is looked whether a renewal is due: a clock that was wrong at the start may be set right at any time."""
APART_S: Final = 3_600.0
"""How long one is kept that is not valid yet by this host's clock: the next one would be no better."""
OLD: Final = 3
"""A certificate is renewed once one part in so many of its life has passed."""

_log = get_logger("fencepost.tls")


class NotIssued(Exception):
    """Nobody issued a certificate; the text says why."""


def is_due(certificate: Certificate, now_ms: int) -> bool:
    """Return whether a certificate should be renewed: it grows old, or this host's clock was ahead when it was issued."""
    issued_ms = certificate.begins_ms + int(BACKDATED.total_seconds() * 1_000)
    return not certificate.begins_ms <= now_ms < issued_ms + (certificate.ends_ms - issued_ms) // OLD


class Renewal:
    """Has the contexts of a process show a valid certificate."""

    def __init__(
        self,
        contexts: Contexts,
        issue: Callable[[bytes], Awaitable[bytes]],
        *,
        now_ms: Callable[[], int],
        keep: Callable[[bytes], None] = lambda _: None,
    ) -> None:
        """Wire it; nothing is shown before `show` or `renew`.

        Args:
            contexts: show what it gets.
            issue: returns a certificate for a request, or raises NotIssued.
            now_ms: this host's wall clock, milliseconds since the epoch.
            keep: gets each new certificate with its key, for the next start.
        """
        self._contexts, self._issue, self._now_ms, self._keep = contexts, issue, now_ms, keep
        self._shown: Certificate | None = None
        self._why = ""

    @property
    def shown(self) -> Certificate | None:
        """The certificate that new connections show."""
        return self._shown

    def show(self, certificate: bytes, key: bytes) -> None:
        """Show a certificate from now on.

        Raises:
            Unusable: the two cannot be used together; what was shown stays.
        """
        found = certificates_in(certificate)[0]
        self._contexts.present(certificate, key)
        self._shown = found

    async def renew(self) -> None:
        """Show a new certificate with a new key.

        Raises:
            NotIssued: nobody issued one; what was shown stays.
            Unusable: what was issued cannot be used; the same.
        """
        key, request = new_request()
        certificate = await self._issue(request)
        self.show(certificate, key)
        self._keep(certificate + key)

    async def run(self) -> NoReturn:
        """Renew whenever it is due, until cancelled; a failure is logged once until its reason changes."""
        while True:
            is_apart = False
            if self._is_due():
                try:
                    await self.renew()
                except (NotIssued, Unusable) as fault:
                    self._complain(str(fault))
                else:
                    is_apart = self._is_due()
                    self._tell_renewed(is_apart=is_apart)
            await asyncio.sleep(APART_S if is_apart else LOOK_S)

    def _is_due(self) -> bool:
        return self._shown is None or is_due(self._shown, self._now_ms())

    def _tell_renewed(self, *, is_apart: bool) -> None:
        self._why = ""
        if is_apart:
            todo = "compare `date` on this host and on a voter's"
            _log.warning("certificate renewed, by a clock that is a day off this one", todo=todo, **_told(self._shown))
        else:
            _log.info("certificate renewed", **_told(self._shown))

    def _complain(self, why: str) -> None:
        if why != self._why:
            self._why = why
            has_ended = self._shown is not None and self._shown.ends_ms < self._now_ms()
            todo = (
                {"todo": "it has ended: set the clock right, or see docs/how-to/tls.md for a new one"}
                if has_ended
                else {}
            )
            _log.warning("certificate not renewed", why=why, **_told(self._shown), **todo)


def _told(certificate: Certificate | None) -> dict[str, str]:
    return {} if certificate is None else {"name": certificate.name, "ends": certificate.ends}
