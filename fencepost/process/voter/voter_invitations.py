"""Issues, lists and redeems invitations for voters' hosts, and has the leader accept an invited replacement disk."""

import asyncio
import hashlib
import shutil
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NoReturn, Protocol

import msgspec
import structlog
from msgspec.structs import replace

from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.auth import INVITED, Authenticator, Principal, bearer_token_digest
from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.ports import Clock, Identity, PeerStatus, Status
from fencepost.config.address import advertised_host_error
from fencepost.config.files import NodeConfig, load_node
from fencepost.config.toml_file import TomlFile
from fencepost.errors import InputError
from fencepost.manual import cite
from fencepost.models.access.voter_invitations import (
    DOWNLOAD_DISK_FILE,
    INVITE_VOTER,
    JOIN_VOTER,
    LIST_VOTER_INVITATIONS,
    DiskFileBody,
    InviteVoterBody,
    JoinVoterBody,
    VoterFiles,
    VoterInvitationForm,
    VoterInvitationsForm,
    VoterInvited,
)
from fencepost.models.queries import NoQuery
from fencepost.models.status.cluster import REPLACE_VOTER, ReplaceBody
from fencepost.process.voter.local_worker import SendChange, register_local_worker
from fencepost.provisioning import voter_config
from fencepost.provisioning import voter_invitations as rules
from fencepost.provisioning.local_worker import read_pending
from fencepost.provisioning.voter_invitations import FirstDisks, Issued
from fencepost.runner.authorization import ROLES
from fencepost.runner.checkpoint.ops.management_ops import Line, LineFields, Note
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.idempotency_key import operation_of
from fencepost.runner.management.api.parameters import bad_request, body_without_query, decode_query
from fencepost.runner.management.api.replies import json_reply

WATCH_EVERY_S: Final = 0.1
RETRY_S: Final = 1.0
OWN_INVITATIONS_PATH: Final = "/cluster/invitations"
MAX_UNAUDITED: Final = 100
"""Events kept per invited voter while there is no owner. The voter's log has the rest."""

_log = structlog.get_logger("fencepost.runner")


class Voter(Protocol):
    """The inviting voter, such as `fencepost.cluster.node.Node`."""

    @property
    def identity(self) -> Identity: ...

    def status(self) -> Status: ...


class VoterInvitations:
    """The routes for inviting and joining a voter's host. `run` completes or closes each invitation."""

    def __init__(
        self,
        *,
        config_file: Path,
        config: Callable[[], NodeConfig],
        node: Voter,
        bearers: Authenticator,
        send: SendChange,
        audit: Callable[[Note], Awaitable[bool]],
        fetch: Callable[[str, str], Awaitable[bytes | None]],
        clock: Clock,
    ) -> None:
        """Load the stored invitations.

        Args:
            config: returns the current credentials and the voters' current addresses.
            audit: writes to the audit log through the owner, and returns whether that was confirmed.
            fetch: returns the body of a path on the named voter's cluster listener, or None.
        """
        self._audit, self._fetch = audit, fetch
        self._config_file, self._config, self._node = config_file, config, node
        self._bearers, self._send, self._clock = bearers, send, clock
        self._data_dir = config().data_dir
        self._first_disks = FirstDisks(self._data_dir.parent, node.identity)
        self._changed = asyncio.Event()
        try:
            self._publish(rules.load_invitations(self._data_dir))
        except Unfit as error:
            _log.warning("voter invitations discarded", why=str(error))
            self._publish({})

    def management_routes(self) -> list[Route]:
        return [Route("POST", INVITE_VOTER.path, self._invite), Route("GET", LIST_VOTER_INVITATIONS.path, self._list)]

    def cluster_routes(self) -> list[Route]:
        return [Route("GET", OWN_INVITATIONS_PATH, self._list_own)]

    def admission_routes(self) -> list[Route]:
        return [
            Route("POST", JOIN_VOTER.path, self._join),
            Route("POST", DOWNLOAD_DISK_FILE.path, self._send_disk_file),
        ]

    async def _invite(self, request: Request) -> Reply:
        """Store an invitation in place of any earlier one for that voter. Repeating the request changes nothing."""
        body, config = body_without_query(request, InviteVoterBody), self._config()
        operation_of(request)
        if body.host is not None and advertised_host_error(body.host):
            raise bad_request("host must be the IP address or host name at which the other voters reach the new host.")
        if request.principal not in self._bearers.local_principals:
            detail = (
                "An invited voter receives the CA key and the recovery token, so only a credential in the voter's own"
                " files may invite one; use operator.toml from the voter's directory."
            )
            raise Problem(403, "Forbidden", detail, "not_done")
        if config.tls is None or not config.tls.admission:
            raise _refused(
                "a voter's credentials are sent only over the cluster's own TLS, which this admission listener does not"
                f" use; see {cite('docs/operate/tls.md')}, or copy the files manually (see {cite('docs/operate/hosts.md')})"
            )
        issued = self._issued.get(body.voter)
        if issued is None or issued.digest != body.invitation:
            self._require_token_in_files(request)
            issued = self._issue(body, request.principal.name)
        url = self._placed(issued).voters[issued.voter]
        until, ca = format_timestamp(issued.until_ms), config.tls.ca.decode("ascii")
        own_url = voter_config.admission_url(config)
        return json_reply(VoterInvited(body.voter, url, issued.replaces, until, own_url, ca, config.cluster_id))

    def _require_token_in_files(self, request: Request) -> None:
        """Refuse a token that is accepted only until the next reload. It would be exchanged for its successor."""
        with _reading_files():
            in_files = {hashlib.sha256(token).digest() for _, token in load_node(self._config_file).principals}
        if _token_digest(request) not in in_files:
            raise _refused("this token has been removed from the voter's files; reload the voter and use the new one")

    def _issue(self, body: InviteVoterBody, principal: str) -> Issued:
        status = self._node.status()
        issued = Issued(
            voter=body.voter,
            digest=body.invitation,
            principal=principal,
            host=body.host,
            replaces=status.term > 0,
            until_ms=self._clock.wall_ms() + rules.LIFETIME_MS,
        )
        has_first_disk = not issued.replaces and self._first_disks.has(body.voter)
        if why := rules.invitation_refusal(status, body.voter, has_first_disk=has_first_disk):
            raise _refused(why)
        self._render(issued)  # fail here rather than on the new host
        with _reading_files():
            issued = replace(issued, credentials=self._credentials_digest(issued))
        if (earlier := self._issued.get(issued.voter)) is not None:
            issued = replace(issued, unaudited=earlier.unaudited)
        with _storing():
            self._store(_with_event(issued, principal, "invite_voter", issued.host))
        _log.info("voter invited", voter=issued.voter, principal=principal, host=issued.host, replaces=issued.replaces)
        return issued

    async def _join(self, request: Request) -> Reply:
        """Bind the invitation and any first disk to the host, durably, and then return its files."""
        body = body_without_query(request, JoinVoterBody)
        claimant = rules.claimant_of(body.seed)
        issued = self._redeemable(request, claimant)
        if body.worker in self._taken_names(issued.voter):
            raise _refused(
                f"the name {body.worker} is taken; choose another for --local-worker, or omit it and move that worker here"
                f" with `fencepost credential rotate {body.worker}`"
            )
        text, files = self._render(issued)
        self._redeemable(request, claimant)  # the files may have changed before they were read
        disk_files = []
        with _storing():
            until_ms = issued.until_ms if issued.claimant else self._clock.wall_ms() + rules.LIFETIME_MS
            if issued.claimant is None or issued.redeemed_from != request.address:
                issued = _with_event(issued, issued.voter, "join_voter", request.address)
            issued = replace(issued, claimant=claimant, redeemed_from=request.address)
            self._store(replace(issued, worker=body.worker, until_ms=until_ms))
            if not issued.replaces:
                disk_files = _file_names(self._first_disks.give(issued.voter, claimant))
        _log.info("voter invitation redeemed", voter=issued.voter, principal=issued.principal, address=request.address)
        disk_id = claimant if issued.replaces else None
        return json_reply(VoterFiles(text, files, self._node.identity.generation, disk_id, disk_files))

    def _taken_names(self, voter: str) -> set[str]:
        """Return the names of all voters and credentials, and of workers that other voters have yet to register."""
        names = {*self._node.identity.members}.union(*map(self._bearers.names_with_role, ROLES))
        if self._node.status().term == 0:
            names |= {each.worker for each in self._issued.values() if each.worker and each.voter != voter}
        with suppress(Unfit):
            if (own := read_pending(self._data_dir)) is not None:
                names.add(own.name)
        return names

    async def _send_disk_file(self, request: Request) -> Reply:
        """Stream one file of a first disk to the host that it was given to."""
        body = body_without_query(request, DiskFileBody)
        claimant = rules.claimant_of(body.seed)
        folder = self._first_disks.given(self._redeemable(request, claimant).voter, claimant)
        with suppress(OSError):
            if body.file in _file_names(folder):
                return Reply(file=(folder / body.file).open("rb"), content_type="application/octet-stream")
        raise Problem(404, "Not Found", "No disk with this file was given to this host.", "not_done")

    def _redeemable(self, request: Request, claimant: str) -> Issued:
        """Return the invitation that a request presents; raise a `Problem` unless this host may redeem it."""
        issued = self._issued.get(request.principal.name)
        if issued is None or issued.digest != _token_digest(request).hex():
            raise Problem(403, "Forbidden", "This is not the invitation of a voter.", "not_done")
        with _reading_files():
            issued = self._close_if_credentials_changed(issued)
        why = rules.redemption_refusal(issued, claimant, self._node.status(), self._clock.wall_ms())
        if why is None and self._token_of(issued.principal) is None:
            why = f"{issued.principal}, who issued this invitation, is no longer an operator; create another one"
        code = None
        if why is None and not issued.replaces:
            why, code = self._first_disks.refusal(issued.voter, claimant), "first_disk_given"
        if why is not None:
            _log.warning("voter invitation refused", voter=issued.voter, why=why, address=request.address)
            if not issued.was_refused:
                refused = replace(issued, was_refused=True)
                self._store_or_log(_with_event(refused, issued.voter, "refuse_voter_join", request.address))
            raise _refused(why, code)
        return issued

    def _close_if_credentials_changed(self, issued: Issued) -> Issued:
        """Close an invitation that has ended or whose files have changed, and return its new state.

        Every use of an invitation calls this, because the files can change without a reload.

        Raises:
            InputError, Unfit: the files are unusable.
        """
        reason = rules.closing_reason(issued, self._node.status(), self._clock.wall_ms())
        if reason is None and issued.credentials != self._credentials_digest(issued):
            reason = rules.CREDENTIALS_CHANGED
        return self._close(issued, reason)

    def _close(self, issued: Issued, reason: str | None) -> Issued:
        """Store the reason for closing an invitation, if it is new, and return the invitation."""
        if reason != issued.closed:
            _log.info("voter invitation closed", voter=issued.voter, why=reason)
            self._store_or_log(replace(issued, closed=reason))
        return self._issued[issued.voter]

    def _credentials_digest(self, issued: Issued) -> str:
        return rules.credentials_digest(map(load_node, dict.fromkeys((self._config_file, self._template(issued)))))

    def _template(self, issued: Issued) -> Path:
        """Return the configuration from which the invited voter's is made."""
        prepared = self._config_file.with_name(f"{issued.voter}.toml")
        return prepared if not issued.replaces and prepared.exists() else self._config_file

    async def _list(self, request: Request) -> Reply:
        """Respond with the invitations of this voter and of those connected to it. This needs no quorum."""
        decode_query(request, NoQuery)
        status = self._node.status()
        peers = [each for each in status.voters if each.name != status.name]
        answers = await asyncio.gather(*map(self._forms_of, peers))
        forms = [*self._own_forms(), *(form for answer in answers for form in answer or ())]
        unanswered = [peer.name for peer, answer in zip(peers, answers, strict=True) if answer is None]
        return json_reply(VoterInvitationsForm(sorted(forms, key=lambda each: (each.voter, each.issuer)), unanswered))

    async def _forms_of(self, peer: PeerStatus) -> list[VoterInvitationForm] | None:
        raw = await self._fetch(peer.name, OWN_INVITATIONS_PATH) if peer.connected else None
        try:
            return msgspec.json.decode(raw or b"", type=list[VoterInvitationForm])
        except msgspec.MsgspecError:
            return None

    async def _list_own(self, _: Request) -> Reply:
        return json_reply(self._own_forms())

    def _own_forms(self) -> list[VoterInvitationForm]:
        for issued in tuple(self._issued.values()):
            with suppress(InputError, Unfit):  # it cannot be redeemed until the files are fixed
                self._close_if_credentials_changed(issued)
        return [rules.invitation_form(each, self._node.identity.name) for each in self._issued.values()]

    def _render(self, issued: Issued) -> tuple[str, dict[str, str]]:
        """Return the invited voter's configuration and the other files of its directory."""
        path = self._template(issued)
        with _reading_files():
            if load_node(path).tls is None:  # it may have been edited since this voter started
                raise _refused(f"{path}: [tls] is missing; add it as in the other voters' files")
            template, placed = TomlFile.read(path), self._placed(issued)
            text = voter_config.voter_text(template, issued.voter, placed.voters, placed.admission_urls)
            return text, voter_config.shared_files(template)

    def _placed(self, issued: Issued) -> NodeConfig:
        return voter_config.with_hosts(self._config(), {} if issued.host is None else {issued.voter: issued.host})

    def _token_of(self, name: str) -> bytes | None:
        operators = ((each, token) for each, token in self._config().principals if each.role == "operator")
        return next((token for each, token in operators if each.name == name), None)

    def _store(self, issued: Issued) -> None:
        """Store an invitation durably before it takes effect. Raises OSError."""
        updated = self._issued | {issued.voter: issued}
        rules.save_invitations(self._data_dir, updated)
        self._publish(updated)

    def _store_or_log(self, issued: Issued) -> None:
        """Store a change that takes effect even if the disk fails."""
        try:
            self._store(issued)
        except OSError as error:
            _log.error("voter invitation not stored", voter=issued.voter, why=error.strerror)
            self._publish(self._issued | {issued.voter: issued})

    def _publish(self, issued: dict[str, Issued]) -> None:
        self._issued = issued
        self._bearers.set_invitations(
            {bytes.fromhex(each.digest): Principal(each.voter, INVITED) for each in issued.values()}
        )
        self._changed.set()

    async def run(self) -> NoReturn:
        """Until cancelled, register this host's pending worker and watch the invitations."""
        async with asyncio.TaskGroup() as group:
            group.create_task(register_local_worker(self._config(), self._send))
            await self._watch()
        raise AssertionError("the watch never returns")

    async def _watch(self) -> NoReturn:
        while True:
            self._changed.clear()
            if await self.advance():
                await asyncio.sleep(WATCH_EVERY_S)
            else:
                await self._changed.wait()

    async def advance(self) -> bool:
        """Close and audit invitations, accept invited disks and delete given ones; return whether any work remains."""
        for voter in tuple(self._issued):
            await self._write_audit_events(voter)
            await self._close_or_accept(self._issued[voter])
        return await self._delete_obsolete_disks() or any(
            each.closed is None or each.unaudited for each in self._issued.values()
        )

    async def _write_audit_events(self, voter: str) -> None:
        """Send a voter's waiting events to the owner, if there may be one. A lost reply repeats them."""
        events = self._issued[voter].unaudited
        if not events or self._node.status().leader is None:
            return
        if await self._audit(Note(events)):
            issued = self._issued[voter]  # it may have gained events meanwhile
            self._store_or_log(replace(issued, unaudited=issued.unaudited[len(events) :]))
        else:
            await asyncio.sleep(RETRY_S)

    async def _close_or_accept(self, issued: Issued) -> None:
        status = self._node.status()
        issued = self._close(issued, rules.closing_reason(issued, status, self._clock.wall_ms()))
        if rules.is_awaiting_acceptance(issued, status):
            with suppress(InputError, Unfit):  # as after a failed reload, the loaded credentials still hold
                issued = self._close_if_credentials_changed(issued)
        if rules.is_awaiting_acceptance(issued, status) and (token := self._token_of(issued.principal)):
            change = REPLACE_VOTER.call(ReplaceBody(issued.voter, issued.claimant))
            if why := (await self._send(token, change)).problem.detail:
                _log.warning("invited disk not accepted yet", voter=issued.voter, disk=issued.claimant, why=why)
            await asyncio.sleep(RETRY_S)

    async def _delete_obsolete_disks(self) -> bool:
        """Delete each given disk whose voter has started, with that voter's file; return whether others remain."""
        remain = False
        for voter, folder in self._first_disks.all_given():
            if not rules.is_given_disk_obsolete(voter, self._node.status()):
                remain = True
                continue
            prepared = self._config_file.with_name(f"{voter}.toml")
            with suppress(OSError):
                if prepared != self._config_file and not (folder.parent / voter).exists():
                    prepared.unlink(missing_ok=True)
            await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)
        return remain


def _with_event(issued: Issued, actor: str, what: str, address: str | None) -> Issued:
    """Return the invitation with an event for the audit log."""
    why = issued.voter if address is None else f"{issued.voter}, {address}"
    event = Line(actor, what, why, LineFields(issued.voter, address=address))
    return replace(issued, unaudited=(*issued.unaudited, event)[:MAX_UNAUDITED])


def _token_digest(request: Request) -> bytes:
    return bearer_token_digest(request.headers["authorization"].encode("utf-8", "surrogateescape"))


def _file_names(folder: Path) -> list[str]:
    return sorted(each.name for each in folder.iterdir() if each.is_file())


def _refused(why: str, code: str | None = None) -> Problem:
    return Problem(409, "Conflict", f"Refused: {why}.", "not_done", code=code)


@contextmanager
def _reading_files() -> Iterator[None]:
    """Report an unusable configuration or credential file as a refusal."""
    try:
        yield
    except (InputError, Unfit) as error:
        raise _refused(str(error)) from error


@contextmanager
def _storing() -> Iterator[None]:
    """Report a failed write as an unknown outcome, because a rename may have taken place."""
    try:
        yield
    except Unfit as error:
        raise Problem(503, "Outcome Unknown", f"{error}, then repeat the request.", "unknown") from error
    except OSError as error:
        detail = f"The voter cannot write to its disk ({error.strerror}); fix that and repeat the request."
        raise Problem(503, "Outcome Unknown", detail, "unknown") from error
