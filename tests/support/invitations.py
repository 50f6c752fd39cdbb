"""An inviting voter with real files and route handlers, a scripted Raft status and no network."""

import asyncio
import hashlib
import secrets
from dataclasses import replace

import msgspec

from fencepost.client.messages import Response
from fencepost.cluster.http.auth import Authenticator
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem, unauthorized
from fencepost.cluster.ports import PeerStatus, Status
from fencepost.cluster.storage.disk_identity import read_identity
from fencepost.config.files import load_node
from fencepost.config.invitation import VOTER, Invitation
from fencepost.config.layout import Layout
from fencepost.errors import Failure, Uncertain
from fencepost.models.access.voter_invitations import (
    DOWNLOAD_DISK_FILE,
    INVITE_VOTER,
    JOIN_VOTER,
    LIST_VOTER_INVITATIONS,
    DiskFileBody,
    InviteVoterBody,
    JoinVoterBody,
)
from fencepost.process.voter.voter_invitations import VoterInvitations
from fencepost.provisioning import init
from fencepost.provisioning.join_voter import VoterJoin
from tests.support.configuration import CLUSTER
from tests.support.processes import fresh_key

NOW_MS = 1_800_000_000_000
HOSTS = {f"node{i}": f"10.0.0.{i}" for i in (1, 2, 3)}


class Inviter:
    """node1 of a new cluster. It is also its own clock and Raft node. `sent` lists its changes for the owner."""

    def __init__(self, folder, **layout):
        usual = {"voters": 3, "workers": 1, "base_port": 7100, "hosts": HOSTS, "tls_from_ms": NOW_MS}
        init.create(folder, Layout(cluster_id=CLUSTER, **usual | layout), secrets.token_hex)
        self.folder, self.now_ms, self.sent, self.worker = folder, NOW_MS, [], None
        self.identity = read_identity(folder / "data" / "node1")
        self.raft, self.peers = {"term": 0, "leader": None}, {}
        self.audited, self.address, self.others = [], "10.0.0.7", {}
        self.restart()

    def restart(self):
        self.config = load_node(self.folder / "node1.toml")
        self.bearers = Authenticator(self.config.principals)
        self.operator = (self.folder / "credentials" / "operator.token").read_text().strip()
        self.service = VoterInvitations(
            config_file=self.folder / "node1.toml",
            config=lambda: self.config,
            node=self,
            bearers=self.bearers,
            send=self._send,
            audit=self._audit,
            fetch=self._fetch,
            clock=self,
        )

    def elect(self, **raft):
        """Make node2 the leader; node3 stays disconnected."""
        self.raft = {"term": 1, "leader": "node2"} | raft
        self.connect("node2")

    def connect(self, name, disk_id=None, suffrage="voter"):
        self.peers[name] = {"disk_id": disk_id or self.identity.members[name], "suffrage": suffrage}

    def wall_ms(self):
        return self.now_ms

    def status(self):
        voters = [PeerStatus(name, name in self.peers, 1, **self.peers.get(name, {})) for name in self.identity.members]
        indexes = {"commit_index": 1, "applied_index": 1, "last_index": 1}
        return Status(name="node1", role="follower", digest="", voters=tuple(voters), **indexes, **self.raft)

    async def _send(self, token, change):
        self.sent.append((token.decode(), change.path, msgspec.json.decode(change.body)))
        return Response(200, {}, b"{}")

    async def _audit(self, note):
        self.audited += [(each.actor, each.what, each.fields.voter, each.fields.address) for each in note.lines]
        return True

    async def _fetch(self, voter, path):
        if voter not in self.others:
            return None
        (route,) = self.others[voter].service.cluster_routes()
        assert route.path == path
        return (await route.handler(None)).body

    def listed(self):
        return msgspec.json.decode(self.request(self.operator, LIST_VOTER_INVITATIONS).body)

    def watch(self):
        asyncio.run(self.service.advance())

    def request(self, token, call):
        """Return a route's reply; raise the error that the client would."""
        routes = {each.path: each for each in (*self.service.management_routes(), *self.service.admission_routes())}
        headers = {"authorization": f"Bearer {token}", "idempotency-key": fresh_key()}
        try:
            if (principal := self.bearers.authenticate([headers["authorization"].encode()])) is None:
                raise unauthorized()
            request = Request(
                "POST", call.path, {}, {}, headers, call.body, "application/json", principal, address=self.address
            )
            return asyncio.run(routes[call.path].handler(request))
        except Problem as problem:
            text = f"{problem.status}: {problem.detail}"
            raise Uncertain("", text) if problem.certainty == "unknown" else Failure(text, code=problem.code) from None

    def invite(self, voter, host=None, *, token=None, secret=None):
        secret = secret or secrets.token_hex(32)
        body = InviteVoterBody(voter, hashlib.sha256(secret.encode()).hexdigest(), host)
        self.request(token or self.operator, INVITE_VOTER.call(body))
        return Invitation(name=voter, role=VOTER, secret=secret, admission_urls=[], cluster_id=CLUSTER)

    def join(self, folder, invitation, *, worker=None, **options):
        """Join a host and return its configuration."""
        join = VoterJoin(folder, invitation, Connection(self, invitation, worker), secrets.token_hex, **options)
        join.run()
        return load_node(join.config)

    def remove_operator(self):
        kept = tuple(each for each in self.config.principals if each[0].role != "operator")
        self.config = replace(self.config, principals=kept)


class Connection:
    """What a joining host sees of the inviter."""

    def __init__(self, inviter, invitation, worker=None):
        self.inviter, self.secret, self.worker = inviter, invitation.secret, worker

    def redeem(self, seed):
        reply = self.inviter.request(self.secret, JOIN_VOTER.call(JoinVoterBody(seed, self.worker)))
        return msgspec.json.decode(reply.body, type=JOIN_VOTER.model)

    def download(self, seed, file, write):
        with self.inviter.request(self.secret, DOWNLOAD_DISK_FILE.call(DiskFileBody(seed, file))).file as content:
            write(iter([b"the start of a response that was cut off"]))
            write(iter([content.read()]))
