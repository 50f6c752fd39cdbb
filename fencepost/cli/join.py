"""`fencepost join`: shows an invitation to a voter, and has the value that the host drew put on record."""

import socket
import ssl
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec

from fencepost.admin import join
from fencepost.client.sync import RetryPolicy, http_client
from fencepost.config.files import ClientConfig
from fencepost.config.invitation import Invitation
from fencepost.errors import Failure, Mistake, Uncertain, Unrecognised
from fencepost.models.requests import JoinBody

TRIES: Final = 3


class JoinUncertain(Uncertain):
    """No voter said whether the credential was taken up."""

    def repeat_with(self) -> str:
        """Return what makes the same command the same change."""
        return "the same invitation"


def _prepare_tls(ca: str) -> tuple[bytes, str, ssl.SSLContext]:
    """Return a fresh key, the request for its certificate, and a context that trusts the cluster's hosts alone.

    Raises:
        Mistake: the invitation holds no certificate.
    """
    from fencepost.tls.authority import Unusable, new_request  # noqa: PLC0415 - a cluster on one machine needs none
    from fencepost.tls.contexts import Contexts  # noqa: PLC0415 - the same

    try:
        trusting = Contexts(ca.encode()).calling
    except Unusable as fault:
        raise Mistake(f"the invitation cannot be used: {fault}") from None
    key, request = new_request()
    return key, request.decode("ascii"), trusting


def redeem_invitation(
    folder: Path,
    invitation: Invitation,
    patience: RetryPolicy,
    fresh_key: Callable[[], str],
    token_hex: Callable[[int], str],
) -> str:
    """Join, and return what to do next, for a person; raises as `fencepost.admin.join.join`."""
    config = ClientConfig(management_urls=tuple(invitation.admission_urls), token=invitation.secret.encode("ascii"))
    key, request, trusting = (b"", None, None) if invitation.ca is None else _prepare_tls(invitation.ca)
    if invitation.role != "worker":
        request = None  # people call their own host alone
    client = http_client(config, patience, trusting)

    def take_up(digest: str) -> str | None:
        """Say it again while the answer is lost: the same value is taken up once."""
        body = msgspec.json.encode(JoinBody(digest, socket.gethostname(), request))
        for left in reversed(range(TRIES)):
            try:
                asked = replace(client, repeats=left < TRIES - 1)
                answer = asked.change("/v1/join", body, fresh_key()).content
            except Unrecognised as fault:
                words = f"no voter knows this invitation: it was renewed or revoked; `fencepost credential rotate {invitation.name}` makes another one"
                raise Failure(words) from fault
            except Uncertain as fault:
                if not left:
                    raise JoinUncertain(fault.key, str(fault)) from fault
            else:
                return None if request is None else answer["certificate"] + key.decode("ascii")
        raise AssertionError("the last try returns or raises")

    file = join.join(folder, invitation, take_up, token_hex)
    if invitation.role == "worker":
        return f"joined as {invitation.name}; next: fencepost worker --config {file}"
    token = file.parent / "credentials" / f"{invitation.name}.token"
    return f"joined as {invitation.name}; next: fencepost status --config {file}; the line in {token} signs you in to the console"
