"""`fencepost join`: redeems an invitation and registers this host's token."""

import socket
import ssl
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

from fencepost.client.sync import RetryPolicy, http_client
from fencepost.config.client_file import ClientConfig
from fencepost.config.invitation import Invitation
from fencepost.errors import Failure, InputError, Unauthenticated, Uncertain
from fencepost.models.credentials import JOIN_CLUSTER, JoinBody
from fencepost.provisioning import join

TRIES: Final = 3


class JoinUncertain(Uncertain):
    """No voter confirmed whether the token was registered."""

    def retry_flags(self) -> str:
        """Return the phrase "the same invitation", for the advice on how to retry."""
        return "the same invitation"


def _prepare_tls(ca: str) -> tuple[bytes, str, ssl.SSLContext]:
    """Return a new private key, its signing request and a context that trusts only `ca`; raises InputError."""
    from fencepost.tls.authority import CertificateError, new_key_and_csr  # noqa: PLC0415 - slow import, needed only with TLS
    from fencepost.tls.contexts import TlsContexts  # noqa: PLC0415 - the same

    try:
        context = TlsContexts(ca.encode()).client
    except CertificateError as error:
        raise InputError(f"the invitation cannot be used: {error}") from None
    key, request = new_key_and_csr()
    return key, request.decode("ascii"), context


def redeem_invitation(
    folder: Path,
    invitation: Invitation,
    retry: RetryPolicy,
    new_key: Callable[[], str],
    token_hex: Callable[[int], str],
) -> str:
    """Join the cluster, write this host's configuration to `folder` and return the next step to print."""
    config = ClientConfig(management_urls=tuple(invitation.admission_urls), token=invitation.secret.encode("ascii"))
    key, request, context = (b"", None, None) if invitation.ca is None else _prepare_tls(invitation.ca)
    if invitation.role != "worker":
        request = None  # the management API is on loopback
    client = http_client(config, retry, context, cluster_ca=True)

    def register(digest: str) -> str | None:
        """Register the token's digest and return any certificate with its key. Idempotent, so it retries.

        Raises Failure if it is refused, and JoinUncertain if the outcome is still unknown after `TRIES` tries.
        """
        call = JOIN_CLUSTER.call(JoinBody(digest, socket.gethostname(), request))
        for tries_left in reversed(range(TRIES)):
            try:
                sender = replace(client, is_retry=tries_left < TRIES - 1)
                joined = sender.change(call, new_key()).value
            except Unauthenticated as error:
                message = f"the invitation was replaced or revoked; create a new one with `fencepost credential rotate {invitation.name}`"
                raise Failure(message) from error
            except Uncertain as error:
                if not tries_left:
                    raise JoinUncertain(error.key, str(error)) from error
            else:
                if request is not None and not joined.certificate:
                    raise Failure("the voter issued no certificate; check its [tls] settings")
                return joined.certificate + key.decode("ascii") if joined.certificate else None
        raise AssertionError("the last try returns or raises")

    file = join.join(folder, invitation, register, token_hex)
    if invitation.role == "worker":
        return f"joined as {invitation.name}; next: fencepost worker --config {file}"
    token = file.parent / "credentials" / f"{invitation.name}.token"
    return f"joined as {invitation.name}; next: fencepost status --config {file}; sign in to the console with the token in {token}"
