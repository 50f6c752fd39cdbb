"""`fencepost voter`: invite a voter's host, list those invitations, and prepare and admit a replacement disk."""

import hashlib
import secrets
import time
from argparse import Namespace
from pathlib import Path
from urllib.parse import urlsplit

from fencepost.cli.arguments import name_argument
from fencepost.cli.declared import Option, add_mutation
from fencepost.cli.output import Page, Table, Warn
from fencepost.cli.parser import Commands, add_command, between
from fencepost.cli.secret_contents import require_room_for_ca
from fencepost.cli.shell import Shell, add_change, add_read
from fencepost.cli.stdio import report_done, warn
from fencepost.client import api
from fencepost.commands.credentials import invitation_secret, print_invitation
from fencepost.commands.join import address_argument
from fencepost.config.invitation import VOTER, Invitation
from fencepost.config.secret import only_certificates
from fencepost.errors import Exit
from fencepost.models.access.voter_invitations import (
    INVITE_VOTER,
    LIST_VOTER_INVITATIONS,
    InviteVoterBody,
    VoterInvitationsForm,
)
from fencepost.models.status.cluster import REPLACE_VOTER
from fencepost.runner.checkpoint.states.attempt_numbers import MAX_GENERATION
lazy from fencepost.config.files import load_node
lazy from fencepost.doctor.collect import Clocks, peer_generation
lazy from fencepost.process.voter.host_setup import HostSetup
lazy from fencepost.provisioning import prepare, remote_access


def register(commands: Commands) -> None:
    voter = add_command(commands, "voter", "Set up a voter's host, or replace its lost disk.")
    actions = voter.add_subparsers(dest="action", required=True, metavar="ACTION")
    description = (
        "Invite a host to be a voter: a further one of a new or restored cluster, or the replacement of a lost one. "
        "Run this on a running voter's host, and redeem the invitation with `fencepost join`."
    )
    invite = add_change(actions, "invite", description, invite_voter)
    invite.add_argument("voter", metavar="NAME", type=name_argument, help="voter name")
    description = "IP address or host name at which the new host is reached (default: the voter's current one)"
    invite.add_argument("--host", metavar="ADDR", type=address_argument, help=description)
    description = "List the invitations for voters' hosts, from every reachable voter. Never prints their secrets."
    add_read(actions, "invitations", description, _list_invitations, may_be_stale=False)
    command = add_command(
        actions, "prepare", "Create an empty data directory for the voter. Run this on the voter's host."
    )
    command.add_argument("--config", type=Path, required=True, metavar="FILE", help="voter configuration (nodeN.toml)")
    restored = "cluster generation, which each restore increments (default: as reported by another voter, or 1)"
    command.add_argument("--generation", type=between(1, MAX_GENERATION), metavar="N", help=restored)
    command.set_defaults(main=prepare_voter)
    disk = Option("--disk", "disk_id", "text", "disk ID printed by `voter prepare` (default: the connected disk)", "ID")
    add_mutation(actions, "replace", REPLACE_VOTER, "Accept a voter's new disk. Its old disk can never rejoin.", disk)
    description = "Serve the console and the applications' API on this voter's host, like `init --remote-access`."
    remote = add_command(actions, "enable-remote-access", description)
    remote.add_argument("--config", type=Path, required=True, metavar="FILE", help="voter configuration (nodeN.toml)")
    remote.add_argument("--start", action="store_true", help="restart the Debian package's voter and console")
    remote.set_defaults(main=enable_remote_access)


def enable_remote_access(arguments: Namespace) -> Exit:
    host = HostSetup([arguments.config], None, arguments.start)
    host.require_startable()
    remote_access.enable(arguments.config)
    done = f"enabled remote access in {arguments.config}"
    step = host.start_or_hint() if arguments.start else "next: restart this voter, and start or restart its console"
    others = "once `fencepost status` shows every voter connected, repeat this on any other voter's host"
    return report_done(f"{done}; {step}\n{others}", done)


def invite_voter(arguments: Namespace, shell: Shell) -> Exit:
    key, secret = invitation_secret(arguments, shell)
    require_room_for_ca(shell.client.read(api.status()).value.ca)
    body = InviteVoterBody(arguments.voter, hashlib.sha256(secret.encode()).hexdigest(), arguments.host)
    result = shell.client.change(INVITE_VOTER.call(body), key, arguments.because)
    invited = result.value
    invitation = Invitation(
        name=invited.voter,
        role=VOTER,
        secret=secret,
        admission_urls=[invited.admission_url],
        ca=only_certificates(invited.ca),
        cluster_id=invited.cluster_id,
        host=urlsplit(invited.url).hostname,
    )
    disk = "a new disk, which replaces the old one permanently" if invited.replaces else "its first disk"
    shell.warn(
        f"pass the line below to `fencepost join DIR` on the host of {invited.url}, which becomes {invited.voter} with"
        f" {disk}; it works once, until {invited.until}"
    )
    return print_invitation(shell, invitation, key, result.json)


def _list_invitations(arguments: Namespace, shell: Shell) -> Exit:
    return shell.show(arguments, shell.client.read(LIST_VOTER_INVITATIONS), _invitations_table)


def _invitations_table(listed: VoterInvitationsForm) -> Page:
    rows = [
        (
            each.voter,
            each.issuer,
            each.by,
            each.host,
            each.redeemed_from,
            f"closed: {each.closed_because}" if each.state == "closed" else f"{each.state}; closes at {each.until}",
        )
        for each in listed.invitations
    ]
    table = Table(("VOTER", "ISSUED ON", "BY", "HOST", "REDEEMED FROM", "STATE"), rows, empty="No voter invitations.")
    missing = f"Invitations issued on {', '.join(listed.unanswered)} are not listed: no response."
    return [table, Warn(missing)] if listed.unanswered else [table]


def prepare_voter(arguments: Namespace) -> Exit:
    """Create a voter's replacement data directory, by default with its peers' generation; print the next steps."""
    config = load_node(arguments.config)
    clocks = Clocks(lambda: time.time_ns() / 1e9, time.perf_counter)
    generation = arguments.generation or peer_generation(config, clocks)
    disk_id = prepare.prepare(config, secrets.token_hex, generation or 1)
    if generation is None:
        warn(prepare.UNKNOWN_GENERATION_WARNING)
    return report_done(
        prepare.next_steps(config, arguments.config, disk_id), f"prepared {config.data_dir}: disk {disk_id}"
    )
