"""`fencepost join`: redeems an invitation of a worker, user or voter on this host."""

import secrets
import socket
import ssl
import time
from argparse import ArgumentTypeError, Namespace
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from fencepost.cli.arguments import name_argument
from fencepost.cli.parser import Commands, Parser, add_command
from fencepost.cli.secret_contents import build_client_secret, choose_consoles
from fencepost.cli.stdio import report_done, warn
from fencepost.client.blocking_http import FileSink
from fencepost.client.sync import RetryPolicy, http_client
from fencepost.commands.credentials import SecretLost, add_console_options, add_destination, print_secret, prints_secret
from fencepost.config.address import WILDCARDS, advertised_host_error
from fencepost.config.invitation import VOTER, Invitation
from fencepost.config.secret import ClientSecret, Secret, WorkerSecret, only_certificates
from fencepost.errors import Exit, Failure, InputError, Unauthenticated, Uncertain
from fencepost.models.access.credentials import JOIN_CLUSTER, JoinBody
from fencepost.models.access.voter_invitations import (
    DOWNLOAD_DISK_FILE,
    JOIN_VOTER,
    DiskFileBody,
    JoinVoterBody,
    VoterFiles,
)
from fencepost.models.calls import Change
from fencepost.runner.ids import uuid7
lazy from fencepost.cli.invitation_input import read_invitation
lazy from fencepost.config.client_file import ClientConfig
lazy from fencepost.config.packaged import start_command
lazy from fencepost.process.local_address import is_local
lazy from fencepost.process.voter.host_setup import HostSetup
lazy from fencepost.provisioning import join, remote_access
lazy from fencepost.provisioning.join_voter import VoterJoin
lazy from fencepost.provisioning.local_worker import worker_config
lazy from fencepost.tls.authority import CertificateError, new_key_and_csr
lazy from fencepost.tls.contexts import TlsContexts


def register(commands: Commands) -> None:
    command = add_command(
        commands, "join", "Redeem an invitation on this host. Reads the invitation from standard input."
    )
    add_destination(
        command,
        "directory to write; must be new, empty or from an earlier join",
        f"print a value for {WorkerSecret.VARIABLE} or {ClientSecret.VARIABLE}",
    )
    add_console_options(command, "default: the consoles of a cluster with remote access")
    add_host_options(command)
    command.set_defaults(main=join_cluster)


def add_host_options(command: Parser) -> None:
    """Add the options that `join` shares with `init`."""
    command.add_argument(
        "--listen",
        type=_listen_argument,
        metavar="ADDR",
        help=(
            "address that this host's voter binds, such as 0.0.0.0 behind NAT or :: for IPv6 (default: its advertised"
            " IP address, or 0.0.0.0 for a host name)"
        ),
    )
    command.add_argument(
        "--local-worker",
        dest="worker",
        type=name_argument,
        metavar="NAME",
        help="also set up a worker of the default pool beside this host's voter, in DIR-worker",
    )
    command.add_argument("--start", action="store_true", help="enable and start the Debian package's services")


def address_argument(text: str) -> str:
    """Return a host at which other hosts can reach a voter; otherwise raise a usage error."""
    if (error := advertised_host_error(text)) is not None:
        raise ArgumentTypeError(error)
    return text


def _listen_argument(text: str) -> str:
    return text if text in WILDCARDS else address_argument(text)


def join_cluster(arguments: Namespace) -> Exit:
    """Redeem an invitation from standard input, and write this host's configuration or print a secret."""
    is_printed = prints_secret(arguments)
    if is_printed and (arguments.listen or arguments.worker or arguments.start):
        raise InputError("--listen, --local-worker and --start set up this host, so they need DIR")
    if not is_printed and (arguments.url or arguments.ca):
        raise InputError(
            "--url and --ca need --print-secret or --secret-manifest; DIR keeps the addresses in its files"
        )
    invitation = read_invitation()
    randomness = secrets.SystemRandom()
    retry = RetryPolicy(mono_s=time.monotonic, sleep=time.sleep)

    def new_key() -> str:
        return uuid7(time.time_ns() // 1_000_000, randomness)

    if is_printed:
        return print_secret(_redeem_as_secret(arguments, invitation, retry, new_key), arguments.secret_manifest)
    if invitation.role == VOTER:
        outcome = _join_as_voter(arguments, invitation, InvitingVoter(invitation, arguments.worker, retry, new_key))
        return report_done(outcome, outcome)
    if arguments.listen or arguments.worker or (arguments.start and invitation.role != "worker"):
        raise InputError(
            f"--listen and --local-worker need a voter's invitation, and --start a voter's or worker's; this one is for the"
            f" {invitation.role} {invitation.name}"
        )
    host = HostSetup((), arguments.folder / "worker.toml", arguments.start)
    host.require_startable()
    outcome = redeem_invitation(arguments.folder, invitation, retry, new_key, secrets.token_hex)
    if arguments.start:
        outcome = f"joined as {invitation.name}; {host.start_or_hint()}"
    return report_done(outcome, outcome)


def _redeem_as_secret(
    arguments: Namespace, invitation: Invitation, retry: RetryPolicy, new_key: Callable[[], str]
) -> Secret:
    """Register a new token and return its secret. Everything is checked first, because the invitation works once."""
    name, is_worker = invitation.name, invitation.role == "worker"
    if invitation.role in {VOTER, "recovery"}:
        raise InputError(f"a {invitation.role} credential stays on a voter's host; use `fencepost join DIR` there")
    if invitation.revokes_older:
        raise Failure(
            f"{name} was rotated in the last 24 hours, and a third token would lock out all that still use the first."
            f" Deploy the second, or stop them; then run `fencepost credential revoke {name} --older` and rotate again"
        )
    if is_worker and (arguments.url or arguments.ca):
        raise InputError(f"--url and --ca are for a client; the invitation of the worker {name} has its addresses")
    urls, ca = choose_consoles(arguments, invitation.console_urls, invitation.console_ca or invitation.ca)
    if not is_worker and not urls:
        local = " ".join(f"--url {each}" for each in invitation.management_urls)
        raise InputError(f"a client secret needs --url for each console that serves the API, or on this host {local}")
    token, digest = join.new_token(secrets.token_hex)
    client_secret = None if is_worker else build_client_secret(name, urls, ca, token)
    try:
        certificate = _registrar(invitation, retry, new_key)(digest)
    except Uncertain as error:
        raise SecretLost(name, str(error)) from error
    if client_secret is not None:
        return client_secret
    return WorkerSecret(
        name=name,
        urls=tuple(invitation.admission_urls),
        ca=only_certificates(invitation.ca),
        token=token,
        certificate=certificate,
        cluster_id=invitation.cluster_id,
    )


def _join_as_voter(arguments: Namespace, invitation: Invitation, issuer: InvitingVoter) -> str:
    """Set up this host's voter and any worker, start them if asked to, and return the text to print."""
    if arguments.listen is None and invitation.host is not None and not is_local(invitation.host):
        raise Failure(
            f"{invitation.name} is to be reached at {invitation.host}, which is not an address of this host. Run"
            f" `fencepost voter invite {invitation.name} --host ADDR` with this host's address or, behind NAT, repeat"
            " the join with --listen 0.0.0.0"
        )
    voter = VoterJoin(arguments.folder, invitation, issuer, secrets.token_hex, arguments.listen, warn)
    host = HostSetup([voter.config], worker_config(arguments.folder) if arguments.worker else None, arguments.start)
    host.require_startable()
    if not voter.may_have_worker():
        host.require_no_worker("join")
    voter.run(lambda staged: host.create_worker(arguments.worker, staged))
    remote_access.follow_voter(voter.config, warn)
    if host.worker is not None and not host.worker.exists():
        raise Failure("this host has joined without a worker; omit --local-worker and use `fencepost worker add`")
    return f"joined as {invitation.name}; {host.start_or_hint()}"


@dataclass(frozen=True, slots=True)
class InvitingVoter:
    """Redeems a voter's invitation at its issuer, over TLS that trusts only the cluster's CA."""

    invitation: Invitation
    worker: str | None
    retry: RetryPolicy
    new_key: Callable[[], str]

    def redeem(self, seed: str) -> VoterFiles:
        return self._send(JOIN_VOTER.call(JoinVoterBody(seed, self.worker)))

    def download(self, seed: str, file: str, write: Callable[[Iterator[bytes]], None]) -> None:
        self._send(DOWNLOAD_DISK_FILE.call(DiskFileBody(seed, file)), lambda _, chunks: write(chunks))

    def _send[T](self, call: Change[T], sink: FileSink | None = None) -> T:
        invitation = self.invitation
        if invitation.ca is None or not all(url.startswith("https://") for url in invitation.admission_urls):
            raise InputError("a voter's invitation can only be redeemed over TLS; create a new one")
        config = ClientConfig(management_urls=tuple(invitation.admission_urls), token=invitation.secret.encode())
        advice = "only the voter that issued the invitation can redeem it; check that it runs and the port is open"
        client = http_client(
            config, self.retry, _trust(invitation.ca), sink, cluster_ca=True, unreachable_advice=advice
        )
        try:
            return client.change(call, self.new_key()).value
        except Unauthenticated as error:
            raise Failure(
                f"the invitation was replaced; use the latest, or run `fencepost voter invite {invitation.name}` again"
            ) from error
        except Uncertain as error:
            raise JoinUncertain(error.key, str(error)) from error


class JoinUncertain(Uncertain):
    """No voter confirmed whether the invitation was redeemed."""

    def retry_flags(self) -> str:
        return "the same invitation"


def _trust(ca: str) -> ssl.SSLContext:
    """Return a context that trusts only `ca`; raises InputError."""
    try:
        return TlsContexts(ca.encode()).client
    except CertificateError as error:
        raise InputError(f"the invitation cannot be used: {error}") from None


def _prepare_tls(ca: str) -> tuple[bytes, str, ssl.SSLContext]:
    """Return a new private key, its signing request and a context that trusts only `ca`; raises InputError."""
    key, request = new_key_and_csr()
    return key, request.decode("ascii"), _trust(ca)


def _registrar(invitation: Invitation, retry: RetryPolicy, new_key: Callable[[], str]) -> join.RegisterToken:
    """Return the function that redeems an invitation for a token; raises InputError."""
    config = ClientConfig(management_urls=tuple(invitation.admission_urls), token=invitation.secret.encode("ascii"))
    key, request, context = (b"", None, None) if invitation.ca is None else _prepare_tls(invitation.ca)
    if invitation.role != "worker":
        request = None  # the management API is on loopback
    client = http_client(config, retry, context, cluster_ca=True)

    def register(digest: str) -> str | None:
        """Register the token's digest and return any certificate with its key.

        Raises Failure if it is refused, and JoinUncertain if the outcome is unknown.
        """
        call = JOIN_CLUSTER.call(JoinBody(digest, socket.gethostname(), request))
        try:
            joined = client.change(call, new_key()).value
        except Unauthenticated as error:
            advice = f"create a new one with `fencepost credential rotate {invitation.name}`"
            raise Failure(f"the invitation was replaced or revoked; {advice}") from error
        except Uncertain as error:
            raise JoinUncertain(error.key, str(error)) from error
        if request is not None and not joined.certificate:
            raise Failure("the voter issued no certificate; check its [tls] settings")
        return joined.certificate + key.decode("ascii") if joined.certificate else None

    return register


def redeem_invitation(
    folder: Path,
    invitation: Invitation,
    retry: RetryPolicy,
    new_key: Callable[[], str],
    token_hex: Callable[[int], str],
) -> str:
    """Join the cluster, write this host's configuration to `folder` and return the next step to print."""
    file = join.join(folder, invitation, _registrar(invitation, retry, new_key), token_hex)
    if invitation.role == "worker":
        return f"joined as {invitation.name}; next: {start_command('worker', file)}"
    token = file.parent / "credentials" / f"{invitation.name}.token"
    return f"joined as {invitation.name}; next: fencepost status --config {file}; sign in to the console with the token in {token}"
