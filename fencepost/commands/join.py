"""`fencepost join`: redeems an invitation and registers this host's token."""

import secrets
import socket
import ssl
import sys
import time
from argparse import Namespace
from collections.abc import Callable
from dataclasses import replace
from getpass import getpass
from pathlib import Path
from typing import Final

from fencepost.cli.parser import Commands, add_command
from fencepost.cli.stdio import is_terminal, report_done
from fencepost.client.sync import RetryPolicy, http_client
from fencepost.config.client_file import ClientConfig
from fencepost.config.invitation import MAX_CHARS, Invitation
from fencepost.errors import Exit, Failure, InputError, Unauthenticated, Uncertain
from fencepost.models.credentials import JOIN_CLUSTER, JoinBody
from fencepost.provisioning import join
from fencepost.runner.ids import uuid7

TRIES: Final = 3


def register(commands: Commands) -> None:
    command = add_command(
        commands, "join", "Redeem an invitation on this host. Reads the invitation from standard input."
    )
    command.add_argument(
        "folder", metavar="DIR", type=Path, help="directory to write; must be new, empty or from an earlier join"
    )
    command.set_defaults(main=join_cluster)


def join_cluster(arguments: Namespace) -> Exit:
    """Redeem an invitation from standard input, write this host's configuration and print the next step."""
    if is_terminal():
        text = getpass("invitation (input is hidden): ")
    else:
        text = "" if sys.stdin is None else sys.stdin.read(MAX_CHARS)
    randomness = secrets.SystemRandom()
    retry = RetryPolicy(mono_s=time.monotonic, sleep=time.sleep)
    next_step = redeem_invitation(
        arguments.folder,
        Invitation.decode(text),
        retry,
        lambda: uuid7(time.time_ns() // 1_000_000, randomness),
        secrets.token_hex,
    )
    return report_done(next_step, next_step)


class JoinUncertain(Uncertain):
    """No voter confirmed whether the token was registered."""

    def retry_flags(self) -> str:
        return "the same invitation"


def _prepare_tls(ca: str) -> tuple[bytes, str, ssl.SSLContext]:
    """Return a new private key, its signing request and a context that trusts only `ca`; raises InputError."""
    from fencepost.tls.authority import CertificateError, new_key_and_csr
    from fencepost.tls.contexts import TlsContexts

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
