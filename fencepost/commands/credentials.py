"""`fencepost credentials` and `fencepost credential`: list, add, issue, rotate and revoke credentials."""

import hashlib
import secrets
import socket
from argparse import ArgumentTypeError, Namespace
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from fencepost.cli import secret_manifest
from fencepost.cli.arguments import name_argument
from fencepost.cli.output import Bad, Page, Table
from fencepost.cli.parser import Commands, Parser, add_command, text_argument
from fencepost.cli.secret_contents import (
    build_client_secret,
    choose_consoles,
    default_console_urls,
    require_room_for_ca,
)
from fencepost.cli.shell import Shell, add_change, add_read
from fencepost.cli.stdio import warn, write_stdout
from fencepost.client import api
from fencepost.client.formatting import format_worker_scope, plural
from fencepost.client.sync import http_client
from fencepost.conditions.health import is_out_of_contact
from fencepost.config.address import BadAddress, is_loopback, parse_base_url
from fencepost.config.client_file import ClientConfig
from fencepost.config.invitation import MAX_CHARS, Invitation
from fencepost.config.nearest import quoted
from fencepost.config.secret import ClientSecret, Secret, only_certificates
from fencepost.errors import Exit, Failure, InputError, OutputError, Uncertain
from fencepost.models.access.credentials import (
    ADD_CREDENTIAL,
    JOIN_CLUSTER,
    REVOKE_CREDENTIAL,
    ROTATE_CREDENTIAL,
    AddCredentialBody,
    CredentialForm,
    Invited,
    JoinBody,
    RevokeCredentialBody,
    RotateCredentialBody,
)
from fencepost.models.access.scope import MAX_RATE_LIMIT, pattern_error
from fencepost.models.access.voter_invitations import LIST_VOTER_INVITATIONS
from fencepost.models.calls import Change
from fencepost.models.wording import abbreviate
from fencepost.provisioning import join
from fencepost.provisioning.atomic_files import require_unused_path
from fencepost.runner.authorization import BROWSER_ROLES

USER_ROLES: Final = ("operator", "recovery", "inspector", "viewer")
"""Roles that `credential add` grants; workers use `worker add`."""
_NO_ROTATION_NEEDED: Final = "Replacing a lost instance needs no new token"


def register(commands: Commands) -> None:
    add_read(
        commands,
        "credentials",
        "List credentials with their roles, pools and creators. Never prints tokens.",
        _list_credentials,
        may_be_stale=False,
    )
    credential = add_command(commands, "credential", "Add, rotate or revoke credentials cluster-wide.")
    actions = credential.add_subparsers(dest="action", required=True, metavar="ACTION")
    description = "Invite a person or program. Redeem the invitation in the console, or with `fencepost join`."
    new = add_change(actions, "add", description, add_credential)
    new.add_argument("name", metavar="NAME", type=text_argument, help="credential name")
    new.add_argument(
        "--role",
        required=True,
        choices=USER_ROLES,
        help="role to grant; an inspector is a viewer that may read job output",
    )
    new.add_argument(
        "--namespaces",
        metavar="NS,...",
        type=names_argument,
        help="restrict access to these namespaces (default: all)",
    )
    _add_limits(new, require_targets=False)
    app = add_change(actions, "issue", "Create a token for an application or CI, as a secret or an app.toml.", issue)
    app.add_argument("name", metavar="NAME", type=name_argument, help="credential name")
    app.add_argument(
        "--namespaces", metavar="NS,...", type=names_argument, required=True, help="namespaces that it may access"
    )
    _add_limits(app, require_targets=True)
    add_issue_arguments(app)
    description = "Print an invitation for a new token. The old token stays valid for 24 hours after it is redeemed."
    add_change(actions, "rotate", description, _rotate).add_argument(
        "name", metavar="NAME", type=text_argument, help="credential name"
    )
    revoke = add_change(actions, "revoke", "Revoke a credential immediately on all voters.", _revoke)
    revoke.add_argument("name", metavar="NAME", type=text_argument, help="credential name")
    revoke.add_argument("--older", action="store_true", help="revoke only the token from before the last rotation")
    revoke.add_argument(
        "--yes",
        action="store_true",
        help="skip confirmation, even if the worker has unfinished attempts or instances that may use the older token",
    )


def _add_limits(parser: Parser, *, require_targets: bool) -> None:
    parser.add_argument(
        "--targets",
        metavar="TARGET,...",
        type=_targets_argument,
        required=require_targets,
        help="targets that it may schedule: kinds such as task, task:NAME, webhook:ENDPOINT (names may end in *), or all",
    )
    parser.add_argument(
        "--rate-limit",
        metavar="N",
        type=_rate_limit_argument,
        help="changes per second, including jobs (default: 20, and 2,000 jobs)",
    )


def _targets_argument(text: str) -> list[str] | None:
    """Split and validate comma-separated target patterns; return None for "all"."""
    patterns = None if text == "all" else text.split(",")
    if error := pattern_error(patterns or ()):
        raise ArgumentTypeError(error)
    return patterns


def _rate_limit_argument(text: str) -> int:
    if not (text.isdecimal() and 1 <= int(text) <= MAX_RATE_LIMIT):
        raise ArgumentTypeError(f"{quoted(text)} is not an integer from 1 to {MAX_RATE_LIMIT}")
    return int(text)


def names_argument(text: str) -> list[str]:
    return [name_argument(each) for each in text.split(",")]


def _list_credentials(arguments: Namespace, shell: Shell) -> Exit:
    """Print the credentials, and warn of each voter's invitation that can still be exchanged for the file-based ones."""
    shell.show(arguments, shell.client.read(api.credentials()), _credentials_table)
    with suppress(Failure):
        for each in shell.read(LIST_VOTER_INVITATIONS).invitations:
            if each.state != "closed":
                shell.warn(f"{each.by} has invited a host to be {each.voter}; see `fencepost voter invitations`")
    return Exit.DONE


def add_credential(arguments: Namespace, shell: Shell) -> Exit:
    """Register a new credential with the cluster and print its invitation."""

    def build_request(digest: str) -> Change[Invited]:
        """Build, without sending, the request that adds the credential; `digest` hashes the invitation's secret."""
        pools = arguments.pools if arguments.role == "worker" else None
        return ADD_CREDENTIAL.call(
            AddCredentialBody(
                arguments.name,
                arguments.role,
                digest,
                arguments.namespaces,
                pools,
                arguments.targets,
                arguments.rate_limit,
            )
        )

    return _invite(arguments, shell, build_request)


def _rotate(arguments: Namespace, shell: Shell) -> Exit:
    if sharing := _describe_instances(arguments.name, shell):
        shell.warn(f"{sharing}; each needs the new token within 24 hours of the join. {_NO_ROTATION_NEEDED}")
    return _invite(
        arguments,
        shell,
        lambda digest: ROTATE_CREDENTIAL.call(RotateCredentialBody(arguments.name, digest)),
        revokes_older=_has_older_token(arguments.name, shell),
    )


def _has_older_token(name: str, shell: Shell) -> bool:
    with suppress(Failure):
        return any(each.name == name and each.older_until for each in shell.client.read(api.credentials()).value)
    return False


def invitation_secret(arguments: Namespace, shell: Shell) -> tuple[str, str]:
    """Return an idempotency key and a secret derived from it and the caller's token, so that a retry has the same."""
    if shell.client.derive_secret is None:
        raise InputError("an invitation is a secret, and this output may be logged: run the command in a shell")
    key = shell.key(arguments)
    return key, shell.client.derive_secret(f"invitation {key}")


def _invite(
    arguments: Namespace, shell: Shell, build_request: Callable[[str], Change[Invited]], *, revokes_older: bool = False
) -> Exit:
    """Send the request built from a secret's digest, and print the invitation."""
    client = shell.client
    key, secret = invitation_secret(arguments, shell)
    status = shell.client.read(api.status()).value
    require_room_for_ca(status.ca)
    result = client.change(build_request(hashlib.sha256(secret.encode()).hexdigest()), key, arguments.because)
    invited = result.value
    console_urls = [] if invited.role in {"worker", "recovery"} else default_console_urls(status)
    invitation = Invitation(
        name=arguments.name,
        role=invited.role,
        secret=secret,
        admission_urls=invited.admission_urls,
        management_urls=[] if invited.role == "worker" else list(client.voters),
        pools=invited.pools,
        ca=only_certificates(invited.ca),
        cluster_id=status.cluster_id if invited.role == "worker" else None,
        revokes_older=revokes_older,
        console_urls=console_urls,
        console_ca=status.ca if console_urls and invited.ca is None else None,
    )
    if invited.role == "worker":
        shell.warn(_describe_worker_scope(invited))
    host = "the new host" if invited.role == "worker" else "a voter's host"
    other = "" if invited.role == "recovery" else ", or with `fencepost join --print-secret`"
    other += ", or paste it into the console's sign-in page" if invited.role in BROWSER_ROLES else ""
    shell.warn(
        f"redeem the invitation with `fencepost join DIR` on {host}{other}; it works once, until {invited.until}"
    )
    return print_invitation(shell, invitation, key, result.json)


def _describe_worker_scope(invited: Invited) -> str:
    scope = f"{invited.credential} serves {format_worker_scope(invited.namespaces, invited.pools)}"
    if invited.namespaces is not None:
        return scope
    return f"{scope}, so it also runs the jobs of any staging copy; add an application's worker with --namespaces"


def print_invitation(shell: Shell, invitation: Invitation, key: str, response: object) -> Exit:
    """Print only the invitation on standard output, or how to print it again if that fails."""
    if len(invitation.encode()) > MAX_CHARS:  # an earlier release's status has no CA to check beforehand
        fix = "keep only the cluster's own CA in each voter's ca.pem, restart them"
        shell.warn(f"done, but the invitation is too long to be redeemed; {fix}, and repeat with --key {key}")
        return Exit.REFUSED
    try:
        shell.write(invitation.encode(), response)
    except (OutputError, KeyboardInterrupt) as error:
        shell.warn(f"done, but the invitation is lost; repeat with --key {key}: {str(error) or 'interrupted'}")
        return Exit.REFUSED
    return Exit.DONE


def _revoke(arguments: Namespace, shell: Shell) -> Exit:
    """Revoke a credential, or only its previous token, then offer to revoke the credentials that it invited."""
    if not arguments.yes:
        (_confirm_if_shared if arguments.older else _confirm_if_busy)(arguments.name, shell)
    code, result = shell.submit(
        arguments, REVOKE_CREDENTIAL.call(RevokeCredentialBody(arguments.name, arguments.older))
    )
    revoked = result.value_or_none
    for name in (revoked and revoked.let_in) or ():
        warning = f"{name} was invited by {arguments.name} and remains valid"
        if arguments.yes or shell.confirm is None or not shell.confirm(f"{warning}. Revoke it too? [y/N]"):
            shell.warn(f"{warning}; revoke it with `fencepost credential revoke {name}`")
        else:
            code = _revoke(Namespace(**{**vars(arguments), "name": name, "key": None}), shell)
    return code


def _describe_instances(name: str, shell: Shell) -> str | None:
    """Describe the worker instances in contact that share a credential; None if there are none, or it is not known."""
    with suppress(Failure):
        status = shell.client.full_status().value
        instances = (each for each in status.workers or () if each.name.startswith(f"{name}/"))
        if hosts := [each.host or "an unnamed host" for each in instances if not is_out_of_contact(each, status)]:
            return f"{plural(len(hosts), 'worker instance uses', 'worker instances use')} {name}, on {abbreviate(sorted(set(hosts)))}"
    return None


def _confirm_if_shared(name: str, shell: Shell) -> None:
    """Ask before revoking a token that other hosts may have as their only one; raise Failure if declined.

    Without a terminal it only warns, because a script that revokes a leaked token must not stop.
    """
    if (sharing := _describe_instances(name, shell)) is None:
        return
    warning = f"{sharing}; any that lacks the new token is locked out, and its running jobs become Unknown"
    if shell.confirm is None:
        shell.warn(warning)
    elif not shell.confirm(f"{warning}. {_NO_ROTATION_NEEDED}.\nRevoke the older token now? [y/N]"):
        raise Failure("nothing was changed")


def _confirm_if_busy(name: str, shell: Shell) -> None:
    """Ask before revoking a worker with unfinished attempts.

    Raises Failure if declined, InputError without a terminal.
    """
    count = next((each.open_attempts for each in shell.client.read(api.credentials()).value if each.name == name), None)
    if not count:
        return
    warning = f"{name} has {plural(count, 'unfinished attempt')}: its jobs keep running but cannot report results"
    if shell.confirm is None:
        raise InputError(f"{warning}; run `fencepost drain {name}` first, or add --yes")
    question = "They become Unknown and need attestation; `fencepost drain` avoids that. Revoke it now? [y/N]"
    if not shell.confirm(f"{warning}.\n{question}"):
        raise Failure("nothing was changed")


def _credentials_table(credentials: Sequence[CredentialForm]) -> Page:
    contested = [
        Bad(f"A second host presented the invitation of {each.name}. Verify that the first one was yours.")
        for each in credentials
        if each.invitation == "contested"
    ]
    rows = [
        (
            each.name,
            each.role,
            _format_scope(each),
            each.added,
            each.by or "config file",
            each.joined,
            _expiry_note(each),
        )
        for each in credentials
    ]
    return [
        *contested,
        Table(("NAME", "ROLE", "SCOPE", "ADDED", "BY", "TOKEN SINCE", "NOTE"), rows, droppable=("BY", "ADDED")),
    ]


def _format_scope(credential: CredentialForm) -> str:
    """Format a credential's pools, namespaces and targets ("all" if unrestricted), and any rate limit."""
    namespaces = (f"{name}/*" for name in credential.namespaces or ())
    scope = " ".join([*(credential.pools or ()), *namespaces, *(credential.targets or ())]) or "all"
    return scope if credential.rate_limit is None else f"{scope} ({credential.rate_limit}/s)"


def _expiry_note(credential: CredentialForm) -> str | None:
    """Describe an open or expired invitation, or how long the previous token stays valid; otherwise None."""
    if credential.invitation == "open":
        return f"may join until {credential.invited_until}"
    if credential.invitation == "ended" and credential.joined is None:
        return "invitation expired"
    return credential.older_until and f"previous token valid until {credential.older_until}"


def add_issue_arguments(parser: Parser) -> None:
    """Add the arguments that determine where the credential goes and how it reaches the cluster."""
    add_destination(parser, "new directory for app.toml and the token", f"print a value for {ClientSecret.VARIABLE}")
    add_console_options(parser, "default: the consoles of a cluster with remote access, or else the local voters")


def add_destination(parser: Parser, folder_help: str, secret_help: str) -> None:
    """Add DIR and its alternatives, which print the secret. Check them with `prints_secret`."""
    # With nargs="?", argparse would reject a DIR that follows an option and another positional argument.
    parser.add_argument("folder", metavar="DIR", type=Path, help=folder_help).required = False
    parser.add_argument("--print-secret", action="store_true", help=f"instead of writing DIR, {secret_help}")
    parser.add_argument(
        "--secret-manifest",
        metavar="SECRET",
        type=secret_manifest.name_argument,
        help="instead of writing DIR, print that value as a Kubernetes Secret with this name, for `kubectl apply -f -`",
    )


def prints_secret(arguments: Namespace) -> bool:
    """Return whether the secret is to be printed; raise InputError unless exactly one of that and DIR was asked for."""
    is_printed = arguments.print_secret or arguments.secret_manifest is not None
    if is_printed == (arguments.folder is not None):
        raise InputError("give either DIR, to write the credential to files, or --print-secret or --secret-manifest")
    return arguments.folder is None


def add_console_options(parser: Parser, url_note: str) -> None:
    parser.add_argument(
        "--url",
        action="append",
        type=_secure_url,
        help=f"HTTPS address of a console with api = true; repeat for failover ({url_note})",
    )
    parser.add_argument(
        "--ca",
        metavar="FILE",
        type=Path,
        help="the consoles' CA certificate (default: the cluster's for its own consoles, or else the system's)",
    )


def issue(arguments: Namespace, shell: Shell) -> Exit:
    """Add an operator credential, and redeem its invitation into a new directory or a printed secret.

    An interrupted command that writes a directory resumes when it is repeated with the same idempotency key.
    """
    client = shell.client
    if client.derive_secret is None:
        raise InputError("this command writes a token to a directory or prints it: run it in a shell")
    is_printed = prints_secret(arguments)
    if not is_printed:
        require_unused_path(arguments.folder.resolve(), "credential issue")
    status = client.read(api.status()).value
    console_urls, ca = choose_consoles(arguments, default_console_urls(status), status.ca)
    key = shell.key(arguments)
    secret = client.derive_secret(f"invitation {key}")
    body = AddCredentialBody(
        arguments.name,
        "operator",
        hashlib.sha256(secret.encode()).hexdigest(),
        arguments.namespaces,
        targets=arguments.targets,
        rate_limit=arguments.rate_limit,
    )
    invited = http_client(ClientConfig(management_urls=tuple(client.voters), token=secret.encode()), client.retry)

    def register(digest: str) -> None:
        """Add the credential and activate its token. This runs only once any files are safely on disk.

        Raises Uncertain if the credential was added but its activation is unconfirmed.
        """
        client.change(ADD_CREDENTIAL.call(body), key, arguments.because)
        try:
            invited.change(JOIN_CLUSTER.call(JoinBody(digest, socket.gethostname())), shell.new_key())
        except (Failure, Uncertain) as error:
            reason = f"{arguments.name} was added, but its token may not be active: {error}"
            raise (SecretLost(arguments.name, reason) if is_printed else Uncertain(key, reason)) from error

    urls = console_urls or list(client.voters)
    if is_printed:
        token, digest = join.new_token(secrets.token_hex)
        client_secret = build_client_secret(arguments.name, urls, ca, token)
        register(digest)
        return print_secret(client_secret, arguments.secret_manifest)
    invitation = Invitation(
        name=arguments.name, role=join.APP, secret=secret, admission_urls=[], management_urls=urls, ca=ca
    )
    config = join.join(arguments.folder, invitation, register, secrets.token_hex)
    shell.write(
        f"Issued {arguments.name}. Its configuration is {config}; keep the directory secret.",
        {"credential": arguments.name, "config": str(config)},
    )
    return Exit.DONE


class SecretLost(Uncertain):
    """A token that existed only in memory may have been activated, so repeating the command cannot recover it."""

    def __init__(self, name: str, reason: str) -> None:
        super().__init__("", reason)
        self._name = name

    def advice(self) -> str:
        return _advice_for_lost_secret(self._name)


def _advice_for_lost_secret(name: str) -> str:
    return f"get another secret with `fencepost credential rotate {name} | fencepost join --print-secret`"


def print_secret(secret: Secret, manifest_name: str | None) -> Exit:
    """Print only the secret or its manifest on standard output, or how to get another if that fails."""
    if manifest_name is None:
        text = secret.encode()
        advice = f"store the secret of {secret.name} as {secret.VARIABLE}"
    else:
        text = secret_manifest.format_manifest(manifest_name, secret)
        advice = f'set {secret.VARIABLE} from the key "{secret_manifest.KEY}" of the Secret {manifest_name}'
    try:
        write_stdout(text)
    except (OutputError, KeyboardInterrupt) as error:
        warn(f"done, but the secret is lost ({str(error) or 'interrupted'}); {_advice_for_lost_secret(secret.name)}")
        return Exit.REFUSED
    warn(f"{advice}; it connects to {', '.join(secret.urls)}")
    return Exit.DONE


def _secure_url(text: str) -> str:
    """Parse a base URL argument, rejecting plain HTTP to another host."""
    try:
        url = parse_base_url(text)
    except BadAddress as error:
        raise ArgumentTypeError(str(error)) from None
    host = urlsplit(url).hostname or ""
    if url.startswith("http://") and not is_loopback(host):
        raise ArgumentTypeError(f"{url} would send the token unencrypted; use https://")
    return url
