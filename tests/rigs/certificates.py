"""Authorities and what they certify, as of this machine's clock: OpenSSL judges by no other."""

import ssl
import time
from datetime import timedelta

from fencepost.tls.authority import LIFETIME, Authority, Role, new_request
from fencepost.tls.contexts import Contexts

YEAR_MS = 365 * 86_400_000


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class House:
    """A cluster's authority."""

    def __init__(self) -> None:
        self.ca, self.key = Authority.create("a-cluster", now_ms=now_ms())

    def certified(self, name: str, role: Role = "voter", *, later_ms: int = 0, life: timedelta = LIFETIME) -> bytes:
        """Return a certificate with its key that was issued now, or so much later."""
        key, request = new_request()
        made = Authority(self.ca, self.key).issue(
            request, name=name, role=role, hosts=["127.0.0.1"], now_ms=now_ms() + later_ms, life=life
        )
        return made + key

    def contexts(self, name: str, role: Role = "voter", *, by: "House | None" = None, later_ms: int = 0) -> Contexts:
        """Return what a host of this house speaks TLS with, its certificate perhaps by another house."""
        made = Contexts(self.ca)
        made.present((by or self).certified(name, role, later_ms=later_ms), b"")
        return made


def shake_hands(caller: ssl.SSLContext, listener: ssl.SSLContext, meant: str) -> None:
    """Carry both ends to the end of their handshake; raises what either finds wrong."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        caller.wrap_bio(down, up, server_hostname=meant),
        listener.wrap_bio(up, down, server_side=True),
    ]
    for _ in range(4):
        for end in ends:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
    assert all(end.getpeercert() for end in ends)
