"""Renews a process's certificate well before expiry, without a restart."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from fencepost.log import get_logger
from fencepost.manual import cite
from fencepost.tls.authority import (
    BACKDATE_BY,
    Certificate,
    CertificateError,
    new_key_and_csr,
    parse_certificates,
    prove_holder,
)
from fencepost.tls.contexts import TlsContexts

CHECK_INTERVAL_S: Final = 10.0
"""Renewal check interval. It is short because a wrong clock may be corrected at any time."""
SKEW_RETRY_S: Final = 3_600.0
"""Retry delay if a new certificate is already due by this host's clock, since the next would be no better."""
ENDING_MS: Final = 90 * 86_400_000
"""A worker that starts with less time left renews at once: the CA's expiry cut it short, and there may be a new CA."""
RENEWAL_DIVISOR: Final = 3
"""A certificate is renewed after its lifetime divided by this."""

_log = get_logger("fencepost.tls")


class NotIssued(Exception):
    """No certificate could be obtained."""


def is_due(certificate: Certificate, now_ms: int) -> bool:
    """Whether a certificate needs renewal: a third of its lifetime has passed, or it is not valid yet."""
    issued_ms = certificate.begins_ms + int(BACKDATE_BY.total_seconds() * 1_000)
    return not certificate.begins_ms <= now_ms < issued_ms + (certificate.ends_ms - issued_ms) // RENEWAL_DIVISOR


class Renewal:
    """Keeps a valid certificate in a process's TLS contexts."""

    def __init__(
        self,
        contexts: TlsContexts,
        issue: Callable[[bytes], Awaitable[bytes]],
        *,
        now_ms: Callable[[], int],
        save: Callable[[bytes], bool] | None = None,
        issue_by_proof: Callable[[bytes], Awaitable[bytes]] | None = None,
    ) -> None:
        """Start without a certificate; call `install` or `renew` to install one.

        Args:
            issue: signs a request, or raises `NotIssued`.
            now_ms: this host's wall clock.
            save: saves each new certificate and key for the next start, and returns whether it could; None if
                every start has the same certificate.
            issue_by_proof: like `issue`, for a result of `prove_holder`, on a connection without a certificate.
        """
        self._contexts, self._issue, self._now_ms, self._save = contexts, issue, now_ms, save
        self._certificate: Certificate | None = None
        self._last_failure = ""
        self._at_restart: Certificate | None = None
        self._is_file_kept, self._is_ending_at_start = True, False
        self._issue_by_proof, self._pem = issue_by_proof, b""

    @property
    def certificate(self) -> Certificate | None:
        """The certificate used for new connections."""
        return self._certificate

    @property
    def restart_ends_ms(self) -> int | None:
        """When the certificate that the next start will use expires, unless that start can replace an expired one.

        A process that starts with a certificate that missed two renewals probably gets it from an image every time.
        """
        return None if self._at_restart is None else self._at_restart.ends_ms

    def install(self, certificate: bytes, key: bytes) -> None:
        """Install a certificate and key. On `CertificateError`, the previous ones remain."""
        parsed = parse_certificates(certificate)[0]
        self._contexts.load_certificate(certificate, key)
        if self._certificate is None:
            left_ms = parsed.ends_ms - self._now_ms()
            self._at_restart = parsed
            is_recent = left_ms > (parsed.ends_ms - parsed.begins_ms) // RENEWAL_DIVISOR
            self._is_file_kept = is_recent and self._save is not None
            self._is_ending_at_start = self._issue_by_proof is not None and left_ms < ENDING_MS
        else:
            self._is_ending_at_start = False
        self._certificate, self._pem = parsed, certificate + key

    async def renew(self) -> None:
        """Obtain, install and save a certificate for a new key. On `NotIssued` or `CertificateError`, the old one remains."""
        key, request = new_key_and_csr()
        certificate, is_by_proof = await self._obtain(request)
        self.install(certificate, key)
        self._is_file_kept &= self._save is not None and self._save(certificate + key)
        if self._is_file_kept or is_by_proof:
            self._at_restart = self._certificate

    async def _obtain(self, request: bytes) -> tuple[bytes, bool]:
        """Return a certificate, and whether it was issued by proof.

        That is tried when the certificate is invalid, and when the next start may have an expired one. A proxy that
        requires a certificate refuses it.
        """
        if self._issue_by_proof is not None and (self.is_invalid or not self._is_file_kept):
            try:
                return await self._issue_by_proof(prove_holder(request, self._pem)), True
            except NotIssued, CertificateError:
                if self.is_invalid:
                    raise
        return await self._issue(request), False

    @property
    def is_invalid(self) -> bool:
        """Whether the certificate has expired or is not valid yet, by this host's clock."""
        current = self._certificate
        return current is not None and not current.begins_ms <= self._now_ms() < current.ends_ms

    async def run(self) -> NoReturn:
        """Renew whenever it is due, until cancelled."""
        while True:
            delay_s = await self.renew_if_due()
            await asyncio.sleep(delay_s)

    async def renew_if_due(self) -> float:
        """Renew if it is due, and return the seconds until the next check. A failure is logged once per reason."""
        if not self._is_due() and not self._is_ending_at_start:
            return CHECK_INTERVAL_S
        try:
            await self.renew()
        except (NotIssued, CertificateError) as error:
            self._log_failure_once(str(error))
            return CHECK_INTERVAL_S
        is_skewed = self._is_due()
        self._log_renewed(is_skewed=is_skewed)
        return SKEW_RETRY_S if is_skewed else CHECK_INTERVAL_S

    def _is_due(self) -> bool:
        """Return whether the certificate is missing or due for renewal."""
        return self._certificate is None or is_due(self._certificate, self._now_ms())

    def _log_renewed(self, *, is_skewed: bool) -> None:
        """Clear the last failure and log the renewal, as a clock skew warning if `is_skewed`."""
        self._last_failure = ""
        if is_skewed:
            todo = "compare `date` on this host and on a voter's"
            _log.warning(
                "certificate renewed, but the issuer's clock is at least a day off",
                todo=todo,
                **_log_fields(self._certificate),
            )
        else:
            _log.info("certificate renewed", **_log_fields(self._certificate))

    def _log_failure_once(self, reason: str) -> None:
        """Log a failed renewal unless the reason is unchanged, with advice if the certificate has expired."""
        if reason != self._last_failure:
            self._last_failure = reason
            has_expired = self._certificate is not None and self._certificate.ends_ms < self._now_ms()
            todo = (
                {
                    "todo": f"the certificate has expired: correct the clock, or see {cite('docs/operate/tls.md')} for a new one"
                }
                if has_expired
                else {}
            )
            _log.warning("certificate not renewed", why=reason, **_log_fields(self._certificate), **todo)


def _log_fields(certificate: Certificate | None) -> dict[str, str]:
    """Return the certificate's `name` and its expiry date as `ends`; empty for None."""
    return {} if certificate is None else {"name": certificate.name, "ends": certificate.expiry_date}
