"""In-memory fakes for the management API: a checkpoint of inserted rows, a scripted owner and a one-hop relay."""

import asyncio
import hashlib
import sqlite3
from base64 import b64encode
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from io import BytesIO
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import unquote

import msgspec

from fencepost.cluster.api.relay import RelayRequest
from fencepost.cluster.errors import Applied, NotApplied
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.http.routing import RouteTable
from fencepost.cluster.ports import Leadership, LongWork, PeerClock, PeerStatus, Status
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.checkpoint.apply.idempotency import STORED_PROBLEM
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.ops import VERSION, Op
from fencepost.runner.checkpoint.ops.management_ops import Refuse
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.ports import JoinConfig
from fencepost.runner.management.api.routes import management_routes, relay_handler
from fencepost.runner.management.api.service import Management
from fencepost.runner.owner.stranded import StrandedWatch, Survey
from fencepost.runner.workers.fleet import Fleet
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol import OutputPiece
from fencepost.worker.protocol.slots import Places, Taken
from tests.support.in_memory import InMemory, copy_schema

CHUNK_BYTES = 2_000
"""Size of the output chunks that the fake owner returns."""
NOW_MS = 1_767_225_600_000  # 2026-01-01T00:00:00Z
KEY = "019b76da-a800-7000-8000-000000000001"  # minted at NOW_MS
CLUSTER = "0198c0de-0000-7000-8000-000000000000"
OPERATOR = Principal("olga", "operator")
TENANT = Principal("tina", "operator", namespaces=frozenset({"demo"}))
RECOVERY = Principal("rita", "recovery")
VIEWER = Principal("vera", "viewer")
INSPECTOR = Principal("ines", "inspector")
TOKENS = {
    OPERATOR: b"operator-token-0001",
    TENANT: b"tenant-token-000002",
    RECOVERY: b"recovery-token-0003",
    INSPECTOR: b"inspector-token-007",
    VIEWER: b"viewer-token-000005",
    Principal("wanda", "worker"): b"worker-token-000004",
    Principal("w1", "worker"): b"worker-token-000006",
}
BEARERS = Authenticator(TOKENS.items())


def bearers_with_workers(*workers: str) -> Authenticator:
    """Return the standard credentials, with the worker credentials replaced by those of `workers`."""
    others = [(who, token) for who, token in TOKENS.items() if who.role != "worker"]
    return Authenticator(
        [*others, *((Principal(name, "worker"), f"worker-token-of-{name}".encode()) for name in workers)]
    )


def write_configurations(folder: Path) -> None:
    """Write a client configuration for each principal, plus one with an invalid token."""
    tokens = {principal.name: token for principal, token in TOKENS.items()} | {"old": b"old-token-of-olga"}
    for name, token in tokens.items():
        (folder / f"{name}.token").write_bytes(token)
        (folder / f"{name}.token").chmod(0o600)
        urls = 'management_urls = ["http://127.0.0.1:1"]'
        (folder / f"{name}.toml").write_text(f'{urls}\ncredential = "{name}.token"\n')


class FakeClock:
    def __init__(self, now_ms: int = NOW_MS) -> None:
        self.now_ms = now_ms

    def mono_s(self) -> float:
        return 0.0

    def wall_ms(self) -> int:
        return self.now_ms


class FakeNode:
    """A voter whose checkpoint tables the test fills directly."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.leader: str | None = "node1"
        self.trouble: str | None = None
        self.no_tables: str | None = None
        self.is_retired = False
        self.announced: list[LongWork] = []
        self.busy_until_mono_s = float("-inf")
        self.applied_index = 40
        self.disks_low = False
        self.cluster_version = VERSION
        self.barrier_raises: BaseException | None = None
        self.barrier_hangs = False
        self.barriers = 0
        self.copy_raises: NotApplied | None = None
        self.replaced: list[tuple[str, str]] = []
        self.replace_result: int | BaseException = 17
        self.linked_disk = "e" * 32  # of node2
        self.db = InMemory()
        copy_schema(self.db)
        insert_row(
            self.db,
            "head",
            id=1,
            cluster_id=CLUSTER,
            generation=1,
            epoch=3,
            owner="node1",
            revision=17,
            now_ms=NOW_MS,
            token_counter=5,
            frozen=0,
            forgotten_ms=0,
        )
        insert_row(self.db, "pools", name="default", capacity=64, revision=1)

    async def propose(self, command: bytes, within_s: float, version: int) -> Applied:  # noqa: ARG002 - named as the port names them
        raise AssertionError("management proposes nothing by itself")

    def long_work(self) -> AbstractAsyncContextManager[LongWork]:
        self.announced.append(LongWork())
        return nullcontext(self.announced[-1])

    async def read_barrier(self) -> int:
        """Count the call, then hang or raise if scripted to, or return a fixed index."""
        self.barriers += 1
        if self.barrier_hangs:
            await asyncio.Event().wait()
        if self.barrier_raises is not None:
            raise self.barrier_raises
        return self.applied_index

    async def replace(self, name: str, disk_id: str, within_s: float) -> int:
        """Record a voter replacement, and return or raise `replace_result`."""
        assert within_s < 10
        self.replaced.append((name, disk_id))
        if isinstance(self.replace_result, BaseException):
            raise self.replace_result
        return self.replace_result

    async def read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        return query(self.db)

    async def copy(self) -> OpenCopy:
        """Return the serialized database with its checksum, or raise `copy_raises`."""
        if self.copy_raises is not None:
            raise self.copy_raises
        content = self.db.serialize()
        return OpenCopy(BytesIO(content), hashlib.sha256(content).digest())

    async def leadership(self) -> AsyncIterator[Leadership]:
        yield Leadership(4, "leader")

    def status(self) -> Status:
        role = "leader" if self.leader == self.name else "follower"
        disk = self.linked_disk
        voters = (
            PeerStatus("node1", True, 40, "d" * 32, "voter", low=self.disks_low),
            PeerStatus("node2", disk != "", 38, disk, "not_accepted" if disk else ""),
        )
        return Status(
            self.name,
            role,
            4,
            self.leader,
            41,
            self.applied_index,
            42,
            "d1",
            voters,
            self.trouble,
            no_tables=self.no_tables,
            is_retired=self.is_retired,
            cluster_version=self.cluster_version,
        )

    def clocks(self) -> tuple[PeerClock, ...]:
        return ()

    def resign(self, why: str) -> None:
        raise AssertionError(f"management resigned: {why}")

    def mark_corrupt(self, why: str) -> None:
        raise AssertionError(f"management distrusts: {why}")

    async def transfer(self, within_s: float) -> str | None:
        raise AssertionError(f"management hands over within {within_s} s")


@dataclass
class FakeOwner:
    """An owner loop that records each operation and returns or raises `answer`. It stores and records no `Refuse`.

    Attributes:
        written: job output by (run, stream).
        writing: runs whose latest attempt may produce more output.
        contacts: the connected workers; None while they are unknown.
    """

    name: str
    owned_by: str | None
    answer: OpResult | BaseException = field(default_factory=lambda: OpResult("done"))
    ops: list[Op] = field(default_factory=list)
    epoch: int | None = 3
    clock: str = "ok"
    overloaded_since_ms: dict[str, int] = field(default_factory=dict)
    soonest: list[tuple[int, str]] = field(default_factory=list)
    written: dict[tuple[str, str], bytes] = field(default_factory=dict)
    writing: set[str] = field(default_factory=set)
    contacts: tuple | None = None

    @property
    def is_owner(self) -> bool:
        return self.owned_by == self.name

    def owner(self) -> str | None:
        return self.owned_by

    async def submit_all(self, batch):
        return tuple([await self.submit(op) for op in batch])

    async def submit(self, op: Op) -> OpResult:
        if isinstance(op, Refuse):
            return OpResult("refused", op.code, detail={STORED_PROBLEM: op.problem})
        self.ops.append(op)
        if isinstance(self.answer, BaseException):
            raise self.answer
        return self.answer

    def workers(self) -> list[WorkerContact]:
        """Return one fixed worker with some slots in use."""
        places = Places(8, {"remote": 2_000}, {"gpu": 1})
        taken = [Taken("command", "gpu", 1), Taken("webhook", "default", 2), Taken("remote", "default", 7)]
        return [WorkerContact("w1", "a4", 1.23456, slot_limits=places, taken=taken)]

    async def read_output(
        self, _worker: str, of: tuple[str, int], stream: str, offset: int, *, back: bool = False
    ) -> OutputPiece:
        """Return a chunk of `written` that starts at `offset`, or with `back` ends there."""
        text = self.written.get((of[0], stream), b"")
        begins = max(0, min(offset, len(text)) - CHUNK_BYTES) if back else offset
        piece = text[begins : offset if back else begins + CHUNK_BYTES]
        return OutputPiece("q", begins, b64encode(piece).decode(), of[0] in self.writing, is_known=True)

    def redirected_workers(self) -> list[str]:
        return []

    def refused_workers(self) -> dict[str, str]:
        return {}

    def untracked_pods(self):
        return ()

    def rollback_reports(self):
        return {}

    def is_still_running(self, *_):
        return False

    def fleet(self, drained=()) -> Fleet:
        return Fleet(self.contacts or (), drained, complete=self.contacts is not None)

    def stranded(self, db):
        return StrandedWatch().groups(db, self.fleet(queries.drained_workers(db)), queries.head(db).now_ms)

    def last_survey(self):
        return Survey({})

    def upcoming(self, until_ms: int, most: int, _namespaces) -> list[str]:
        """Return the IDs of the first schedules in `soonest` that are due by `until_ms`."""
        return [schedule_id for at_ms, schedule_id in self.soonest if at_ms <= until_ms][:most]

    def overloaded(self) -> dict[str, int]:
        return self.overloaded_since_ms

    def clock_state(self) -> str:
        return self.clock


class FakeRelay:
    """Relays to another fake voter. `error_before` is raised before delivery and `error_after` after it."""

    def __init__(self) -> None:
        self.voters: dict[str, Voter] = {}
        self.error_before: BaseException | None = None
        self.error_after: BaseException | None = None
        self.sent: list[RelayRequest] = []

    async def relay(self, voter: str, request: RelayRequest) -> Reply:
        self.sent.append(request)
        if self.error_before is not None:
            raise self.error_before
        try:
            reply = await relay_handler(self.voters[voter].management, BEARERS)(request)
        except Problem as problem:
            reply = Reply(problem.status, problem.body(), "application/problem+json", problem.headers)
        if self.error_after is not None:
            raise self.error_after
        return reply

    async def fetch(self, voter, path):
        assert path == "/cluster/status"
        return msgspec.json.encode(self.voters[voter].node.status())


class Voter:
    """One voter's management API and its fake dependencies."""

    def __init__(self, owner: FakeOwner, relay: FakeRelay) -> None:
        name = owner.name
        self.node, self.owner, self.relay = FakeNode(name), owner, relay
        self.clock, self.machine = FakeClock(), Checkpoint(CLUSTER)
        self.management = Management(
            name=name,
            node=self.node,
            memory=self.machine,
            owner=self.owner,
            relay=relay,
            clock=self.clock,
            randomness=Random(7),
            timing={"raft_min_s": 0.3},
            bearers=BEARERS,
            join_config=JoinConfig(["http://10.0.0.1:7201"]),
        )
        self.table = RouteTable((route.method, route.path, route) for route in management_routes(self.management))
        relay.voters[name] = self

    @property
    def db(self) -> sqlite3.Connection:
        return self.node.db

    async def ask(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        principal: Principal = OPERATOR,
        key: str | None = KEY,
        raw: bytes | None = None,
        **query: str,
    ) -> Reply:
        """Route, authorize and handle a request as the listener would, converting a Problem to a response."""
        route, params = self.table.find(method, path)
        headers = {"authorization": f"Bearer {TOKENS[principal].decode()}"}
        if key is not None:
            headers["idempotency-key"] = key
        raw = (b"" if body is None else msgspec.json.encode(body)) if raw is None else raw
        request = Request(method, unquote(path), params, query, headers, raw, "application/json", principal, path)
        try:
            MANAGEMENT[route.method, route.path].authorize(principal)
            return await route.handler(request)
        except Problem as problem:
            return Reply(problem.status, problem.body(), "application/problem+json", problem.headers)


def cluster(owner: str | None = "node1", first: FakeOwner | None = None) -> tuple[Voter, Voter]:
    """Return two voters that agree on the owner; `first` overrides node1's owner loop."""
    relay = FakeRelay()
    return Voter(first or FakeOwner("node1", owner), relay), Voter(FakeOwner("node2", owner), relay)


def decoded(reply: Reply) -> Any:
    """Return a reply's parsed JSON body."""
    return msgspec.json.decode(reply.body)


def insert_row(db: sqlite3.Connection, table: str, **columns: object) -> None:
    names = ", ".join(columns)
    db.execute(f"INSERT INTO {table} ({names}) VALUES ({', '.join('?' * len(columns))})", tuple(columns.values()))
