"""The commands for credentials that the voters share, and what they show."""

import hashlib
from argparse import ArgumentTypeError, Namespace
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from fencepost.cli.output import Bad, Page, Table, cell
from fencepost.cli.parser import Commands, Parser, add_command, text_argument
from fencepost.cli.shell import Shell, add_change, add_read, worded
from fencepost.config.invitation import Invitation
from fencepost.config.nearest import quoted
from fencepost.config.toml_file import NAME_FORM
from fencepost.errors import Exit, Failure, Mistake, Unwritten
from fencepost.models.requests import AddCredentialBody, RevokeCredentialBody, RotateCredentialBody
from fencepost.runner.ids import NAME

PEOPLE: Final = ("operator", "recovery", "viewer")
"""Roles of people and of their programs; workers have a command of their own."""


def add_credentials(commands: Commands) -> None:
    """Add `credentials` and `credential`."""
    add_read(
        commands, "credentials", "List credentials with their roles, pools and creators. Never prints tokens.", _list
    )
    credential = add_command(commands, "credential", "Add, rotate or revoke credentials cluster-wide.")
    actions = credential.add_subparsers(dest="action", required=True, metavar="ACTION")
    what = "Invite a person or program. Redeem the invitation with `fencepost join` on a voter's host."
    new = add_change(actions, "add", what, _add)
    new.add_argument("name", metavar="NAME", type=text_argument, help="credential name")
    new.add_argument("--role", required=True, choices=PEOPLE, help="role to grant")
    new.add_argument(
        "--namespaces", metavar="NS,...", type=_names, help="restrict access to these namespaces (default: all)"
    )
    what = "Print an invitation for a new token. The old token stays valid for 24 hours after it is redeemed."
    add_change(actions, "rotate", what, _rotate).add_argument(
        "name", metavar="NAME", type=text_argument, help="credential name"
    )
    revoke = add_change(actions, "revoke", "Revoke a credential immediately on all voters.", _revoke)
    revoke.add_argument("name", metavar="NAME", type=text_argument, help="credential name")
    revoke.add_argument("--older", action="store_true", help="revoke only the token from before the last rotation")
    revoke.add_argument(
        "--yes", action="store_true", help="skip confirmation, even if the worker has unfinished attempts"
    )


def add_worker_actions(worker: Parser) -> None:
    """Add `worker add`."""
    actions = worker.add_subparsers(dest="action", metavar="ACTION")
    what = "Invite a worker host. Redeem the invitation there with `fencepost join`."
    new = add_change(actions, "add", what, _add)
    new.add_argument("name", metavar="NAME", type=text_argument, help="worker name")
    new.add_argument(
        "--pools",
        metavar="POOL,...",
        type=_names,
        default=["default"],
        help="pools that the worker serves (default: default)",
    )
    new.add_argument(
        "--namespaces", metavar="NS,...", type=_names, help="restrict the worker to these namespaces (default: all)"
    )
    new.set_defaults(role="worker")


def _names(text: str) -> list[str]:
    names = text.split(",")
    if wrong := next((each for each in names if NAME.fullmatch(each) is None), None):
        raise ArgumentTypeError(f"{quoted(wrong)} is not a name: {NAME_FORM}")
    return names


def _list(arguments: Namespace, shell: Shell) -> Exit:
    return shell.show(arguments, shell.client.read("/v1/credentials"), listed)


def _add(arguments: Namespace, shell: Shell) -> Exit:
    pools = arguments.pools if arguments.role == "worker" else None
    return _invite(
        arguments,
        shell,
        "/v1/credentials/add",
        lambda digest: AddCredentialBody(arguments.name, arguments.role, digest, arguments.namespaces, pools),
    )


def _rotate(arguments: Namespace, shell: Shell) -> Exit:
    return _invite(
        arguments, shell, "/v1/credentials/rotate", lambda digest: RotateCredentialBody(arguments.name, digest)
    )


def _invite(arguments: Namespace, shell: Shell, path: str, body_with: Any) -> Exit:  # noqa: ANN401 -- the body of any of these requests
    """Ask for an invitation, and print it alone on standard output, so that a pipe can take it to the new host.

    Its secret comes from the caller's own credential and the operation key: a repeat with the same key prints it again.
    """
    client = shell.client
    if client.secret_of is None:
        raise Mistake("an invitation is a secret, and standard output may end up in a log: say this in a shell")
    key = shell.key(arguments)
    secret = client.secret_of(f"invitation {key}")
    body = body_with(hashlib.sha256(secret.encode()).hexdigest())
    done = client.change(worded(arguments, path), msgspec.json.encode(body), key).content
    invitation = Invitation(
        name=arguments.name,
        role=done["role"],
        secret=secret,
        admission_urls=done["admission_urls"],
        management_urls=[] if done["role"] == "worker" else list(client.voters),
        pools=done["pools"],
        ca=done["ca"],
    )
    where = "the new host" if done["role"] == "worker" else "the host of a voter"
    shell.warn(f"on {where}, `fencepost join DIR` asks for the line below; it works once, until {done['until']}")
    try:
        shell.write(invitation.line(), done)
    except (Unwritten, KeyboardInterrupt) as fault:
        shell.warn(f"done, but the invitation is lost; repeat with --key {key}: {str(fault) or 'interrupted'}")
        return Exit.REFUSED
    return Exit.DONE


def _revoke(arguments: Namespace, shell: Shell) -> Exit:
    if not arguments.older and not arguments.yes:
        _confirm(arguments.name, shell)
    body = RevokeCredentialBody(arguments.name, arguments.older)
    outcome, done = shell.changed(arguments, "/v1/credentials/revoke", msgspec.json.encode(body))
    for name in done.get("let_in", ()):
        what = f"{name} came in through {arguments.name}, and goes on"
        if arguments.yes or shell.confirm is None or not shell.confirm(f"{what}. Revoke it, too? [y/N]"):
            shell.warn(f"{what}; `fencepost credential revoke {name}` ends it")
        else:
            outcome = _revoke(Namespace(**{**vars(arguments), "name": name, "key": None}), shell)
    return outcome


def _confirm(name: str, shell: Shell) -> None:
    """Say what becomes of what a worker has open, and let a person decide.

    Raises:
        Mistake: nobody can be asked.
        Failure: the answer is no.
    """
    rows = shell.client.read("/v1/credentials").content
    count = next((each["open_attempts"] for each in rows if each["name"] == name), None)
    if not count:
        return
    what = f"{name} has {count} open attempt{'s' if count > 1 else ''}: what runs goes on there, and nobody hears how it ends"
    if shell.confirm is None:
        raise Mistake(f"{what}; `fencepost drain {name}` empties it first, --yes revokes it all the same")
    then = "It will be Unknown, and wait for a human. `fencepost drain` empties a worker first. Revoke it now? [y/N]"
    if not shell.confirm(f"{what}.\n{then}"):
        raise Failure("nothing was changed")


def listed(rows: list[Mapping[str, Any]]) -> Page:
    """Return who may get in, for people."""
    contested = [
        Bad(f"A second host came with the invitation of {cell(each['name'])}: was the first one yours?")
        for each in rows
        if each["invitation"] == "contested"
    ]
    headings = ("NAME", "ROLE", "FOR", "ADDED", "BY", "VALUE SINCE", "NOTE")
    return [*contested, Table(headings, list(map(_row, rows)), spare=("BY", "ADDED"))]


def _row(each: Mapping[str, Any]) -> tuple[object, ...]:
    bounds = [*(each["pools"] or ()), *(f"{name}/*" for name in each["namespaces"] or ())]
    return (
        *(each["name"], each["role"], " ".join(bounds) or "all"),
        *(each["added"], each["by"] or "the voters' files", each["joined"], _note(each)),
    )


def _note(each: Mapping[str, Any]) -> str | None:
    if each["invitation"] == "open":
        return f"may join until {each['invited_until']}"
    if each["invitation"] == "ended" and each["joined"] is None:
        return "nobody joined in time"
    return None if each["older_until"] is None else f"the value before goes on until {each['older_until']}"
