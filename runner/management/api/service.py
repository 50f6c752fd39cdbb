"""One voter's management: the owner answers reads if it can be reached, and the outcome of a change is never guessed.

A voter that does not own relays a request once, with the caller's own bearer. It never relays a relayed request.
"""

import asyncio
import sqlite3
from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Final, TypeVar
from urllib.parse import urlencode

import structlog

from fencepost.cluster.api.relay import RelayRequest, ReplyLost, Unreachable
from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Bearers, Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.load_limits import LoopBudget, RateLimiter
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.ports import Clock, Randomness
from fencepost.models.cluster import Healthy, NotReady, Ready, StatusForm
from fencepost.runner.checkpoint.apply.credentials import refused_to_join
from fencepost.runner.checkpoint.ops import (
    AddCredential,
    AttestOp,
    CancelOp,
    JoinCredential,
    Op,
    Operation,
    Redeliver,
    Rerun,
    SetDrained,
)
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import uuid7
from fencepost.runner.management.api import reads
from fencepost.runner.management.api.endpoints import Endpoint
from fencepost.runner.management.api.idempotency_key import demand_near, is_ahead, operation_of
from fencepost.runner.management.api.known_worker import demand_worker
from fencepost.runner.management.api.metrics import (
    CONTENT_TYPE,
    MOST_SCHEDULES,
    SCHEDULES,
    certificate_series,
    exposition,
    schedule_series,
)
from fencepost.runner.management.api.parameters import known, number
from fencepost.runner.management.api.permissions import LOCAL
from fencepost.runner.management.api.ports import Member, Owner, Relay, Terms
from fencepost.runner.management.api.replace_voter import replaced
from fencepost.runner.management.api.replies import (
    DISKS_LOW,
    STALE,
    answered,
    decided,
    demand_tables,
    not_applied,
    unavailable,
    uncertain,
)
from fencepost.runner.management.api.request_kinds import (
    Change,
    DeferredChange,
    Page,
    Read,
    ReadCredentials,
    ReadOutput,
    ReadUpcoming,
    ReadWorkers,
    Replacement,
    Steps,
)
from fencepost.runner.management.api.run_output import output
from fencepost.runner.management.api.status import ahead_s, status_form, workers_form
from fencepost.runner.management.forms.credentials import credential_forms
from fencepost.runner.management.forms.explain import FIRST_ELECTION
from fencepost.runner.owner.successor import has_disk_space
from fencepost.runner.owner.trusted_time import ClockState
from fencepost.runner.ports import Memory

BARRIER_S: Final = 3.0
UNAVAILABLE: Final = 503
CHANGES_AT_ONCE: Final = 500
CHANGES_PER_S: Final = 10.0
"""Of each credential, once it has asked for as many as it may at once: enough for people and for their programs."""
SCARCE_CHANGES_PER_S: Final = 0.1
"""The same of a credential for some namespaces while the disks are nearly full: what space is left is for changes that make
some, and a day of these takes a few MiB of it."""
DAY_MS: Final = 86_400_000

T = TypeVar("T")
_log = structlog.get_logger("runner.management")


@dataclass(frozen=True, slots=True, kw_only=True)
class Management:
    """The handlers of the management listener, and of what other voters relay.

    Attributes:
        name: this voter's name.
        memory: of the node's state machine.
        timing: every length of time in force, seconds, for `status`.
        bearers: whom the listeners let in.
        terms: what hosts that join are told.
        changes: what each credential may ask of this voter, if it owns.
        turns: in which each credential's reads are worked out here.
        certificates: tells when each certificate ends that this voter lives on, by its holder, milliseconds since the epoch.
    """

    name: str
    node: Member
    memory: Memory
    owner: Owner
    relay: Relay
    clock: Clock
    randomness: Randomness
    timing: Mapping[str, float]
    bearers: Bearers
    terms: Terms
    changes: RateLimiter = field(default_factory=partial(RateLimiter, CHANGES_AT_ONCE))
    turns: LoopBudget = field(default_factory=LoopBudget)
    certificates: Callable[[], Mapping[str, int]] = dict

    async def answer(self, endpoint: Endpoint, request: Request) -> Reply:
        """Answer a caller of this voter's own listener.

        Blocks: for a read at most `BARRIER_S` or the relay's limit; for a change until its outcome is known or lost.
        Idempotent: a change is, by its key.

        Raises:
            Problem: refused, not done, or of unknown outcome; it says which.
        """
        parsed = endpoint.parse(request)
        if isinstance(parsed, Read):
            return await self._read(parsed, request)
        if self.owner.drives:
            return await self._decided(parsed, request)
        if not isinstance(parsed, ReadOutput | ReadWorkers | ReadUpcoming | ReadCredentials):
            operation_of(request)  # what no owner would take for a key is refused here
        return await self._relay(request)

    async def answer_relayed(self, endpoint: Endpoint, request: Request) -> Reply:
        """Answer what another voter relayed: as the owner, or not at all.

        Raises:
            Problem: as `answer`; 503 `not_done` if this voter does not own (any more).
        """
        parsed = endpoint.parse(request)
        if not self.owner.drives:
            raise unavailable(f"{self.name} does not own the checkpoint")
        if not isinstance(parsed, Read):
            return await self._decided(parsed, request)
        reply = await self._read_as_owner(parsed, request.principal)
        if reply is None:
            raise unavailable(f"{self.name} could not confirm that it still leads")
        return reply

    async def status(self, request: Request) -> Reply:
        """Answer with this voter's own view, owner or not."""
        if request.query:
            raise Problem(400, "Bad Request", "status takes no query parameters.", "not_done")
        return answered(await self._for(request.principal).read(self._status_form(request)))

    async def metrics(self, request: Request) -> Reply:
        """Answer with the numbers of `status`, and how schedules fare, in the format of Prometheus."""
        known(request, {"schedules"})
        most = number(request, "schedules", SCHEDULES, least=0, most=MOST_SCHEDULES)
        status = self._status_form(request)
        tables = self._for(request.principal)
        form, drained = await tables.read(lambda db: (status(db), queries.drained(db)))
        wall_ms, employed = self.clock.wall_ms(), self.bearers.names("worker")
        told = exposition(form, drained, employed, wall_ms) + certificate_series(self.certificates())
        told += await schedule_series(tables, self.memory.run_counts(), request.principal, most, wall_ms)
        return Reply(body=told, content_type=CONTENT_TYPE)

    def _status_form(self, request: Request) -> Callable[[sqlite3.Connection], StatusForm]:
        now_ms = self.clock.wall_ms()
        of = partial(
            status_form,
            status=self.node.status(),
            owner=self.owner,
            timing=self.timing,
            certificates={name: (ends_ms - now_ms) // DAY_MS for name, ends_ms in self.certificates().items()},
            principal=request.principal,
            employed=self.bearers.names("worker"),
        )
        # A request may have waited for its turn: clocks are compared only then.
        return lambda db: of(db, ahead=ahead_s(self.node.clocks(), self.clock.wall_ms(), self.clock.mono_s()))

    async def healthz(self, _: Request) -> Reply:
        """Answer that this process serves."""
        return answered(Healthy(healthy=True))

    async def readyz(self, _: Request) -> Reply:
        """Answer whether this voter sees a leader and can do its part: 200, else 503 and why not.

        An owner that does not believe the clocks cannot: nothing new runs until they agree or are accepted. None can while
        the disks of most voters are nearly full.
        """
        status = self.node.status()
        why = status.trouble or (None if status.leader is not None else "this voter knows of no leader")
        if why is None and self.owner.drives and self.owner.clock_state() == ClockState.STEPPED.value:
            why = "clock_stepped: the clocks jumped, and nothing is planned; set them right, or if they are right run fencepost clock accept"
        if why is None and not has_disk_space(status):
            why = f"disks_low: {DISKS_LOW}"
        if why is None:
            assert status.leader is not None
            return answered(Ready(ready=True, leader=status.leader))
        return Reply(UNAVAILABLE, answered(NotReady(ready=False, leader=status.leader, why=why)).body)

    async def _read(self, parsed: Read, request: Request) -> Reply:
        """Answer as the owner or through it; if neither works, from this voter's own checkpoint, marked as stale."""
        principal = request.principal
        reply = await (
            self._read_as_owner(parsed, principal) if self.owner.drives else self._read_through_owner(request)
        )
        if reply is not None:
            return reply
        status = self.node.status()
        demand_tables(status)
        applied_index = status.applied_index
        try:
            return await self._whole(parsed, principal, stale_index=applied_index)
        except Problem as problem:
            problem.headers = {**problem.headers, STALE: str(applied_index)}
            raise

    async def _read_as_owner(self, parsed: Read, principal: Principal) -> Reply | None:
        """Answer linearizably; None if this voter cannot confirm that it still leads."""
        return await self._whole(parsed, principal) if await self._still_leads() else None

    async def _still_leads(self) -> bool:
        """Return whether this voter can confirm that within `BARRIER_S`; its tables hold all that was committed then."""
        try:
            async with asyncio.timeout(BARRIER_S):
                await self.node.barrier()
        except (NotApplied, OutcomeUnknown, TimeoutError):
            return False
        return True

    async def _read_through_owner(self, request: Request) -> Reply | None:
        owner = self._other_owner()
        if owner is None or _is_local(request):
            return None
        try:
            reply = await self.relay.relay(owner, _relayed(request))
        except (Unreachable, ReplyLost):
            return None
        return None if reply.status == UNAVAILABLE else reply

    async def _whole(self, parsed: Read, principal: Principal, stale_index: int | None = None) -> Reply:
        """Return the answer to a read, once all its steps and rows are worked out."""
        form = await self._worked_out(parsed, principal)
        if not isinstance(form, Page):
            return answered(form, stale_index=stale_index)
        left, rows, tables = iter(form.rows), list[object](), self._for(principal)
        while piece := await tables.work(lambda: list(islice(left, form.at_once))):
            rows += piece
            await asyncio.sleep(0)
        return answered(rows, stale_index=stale_index, next_page=form.next)

    async def _worked_out(self, found: object, principal: Principal) -> object:
        """Return what a query, and the steps and queries that follow from it, come to; all else runs between steps."""
        tables = self._for(principal)
        while isinstance(found, Read | Generator):
            if isinstance(found, Read):
                found = await tables.read(self._query(found))
                continue
            come_to = await tables.work(partial(_stepped, found))
            if come_to is None:
                await asyncio.sleep(0)
            else:
                (found,) = come_to
        return found

    def _for(self, principal: Principal) -> "_InTurn":
        return _InTurn(self.node, self.turns, principal.account, self.clock.mono_s)

    def _query(self, read: Read) -> Callable[[sqlite3.Connection], object]:
        query = partial(read.query, now_ms=self.clock.wall_ms()) if read.of_clock else read.query

        def of_calls(db: sqlite3.Connection) -> object:
            return query(db, calls=partial(self.owner.call_trouble, drained=queries.drained(db)))

        return of_calls if read.of_calls else query

    async def _deferred(self, parsed: DeferredChange, operation: Operation, principal: Principal) -> Change:
        """Return the change that the checkpoint as it stands makes of a request.

        A key whose result is on record is answered with that, whatever has become of the rest since.
        """

        def query(db: sqlite3.Connection) -> object:
            kept = queries.kept_operation(db, operation.key)
            return parsed.query(db) if kept is None else parsed.again

        change = await self._worked_out(Read(query), principal)
        assert isinstance(change, Change), "what the owner works out is a change"
        return change

    async def _decided(
        self,
        parsed: Change | DeferredChange | Replacement | ReadOutput | ReadWorkers | ReadUpcoming | ReadCredentials,
        request: Request,
    ) -> Reply:
        """Answer what the owner alone can."""
        if isinstance(parsed, ReadCredentials):
            return answered(await self.node.read(partial(credential_forms, own=self.bearers.own)))
        if isinstance(parsed, ReadWorkers):
            employed = self.bearers.names("worker")
            of = partial(workers_form, owner=self.owner, principal=request.principal, employed=employed)
            return answered(await self.node.read(of))
        if isinstance(parsed, ReadUpcoming):
            soonest = self.owner.upcoming(parsed.until_ms, parsed.limit)
            now_ms = self.clock.wall_ms()
            query = partial(reads.upcoming, principal=request.principal, schedule_ids=soonest, now_ms=now_ms)
            return await self._whole(Read(query, of_calls=True), request.principal)
        if isinstance(parsed, ReadOutput):
            return await output(self.node, self.owner, parsed, request.principal)
        return await self._change(parsed, request)

    async def _change(self, parsed: Change | DeferredChange | Replacement, request: Request) -> Reply:
        """Submit the op here; its result, or how certain it is that there is none."""
        operation = operation_of(request)
        if is_ahead(operation, self.clock.wall_ms()):
            await self.node.read(partial(demand_near, operation=operation))
        self._demand_pace(request.principal)
        if isinstance(parsed, Replacement):
            return await replaced(self.node, self.owner, parsed, request.principal.name)
        try:
            change, op = await self._built(parsed, operation, request)
        except Problem:  # what a voter that is behind does not know proves nothing
            if not await self._still_leads():
                raise unavailable(f"{self.name} could not confirm that it still leads") from None
            change, op = await self._built(parsed, operation, request)
        foregone = await self._foregone(op)
        if foregone is not None:
            return decided(foregone)
        told = self.terms.of(change, op)
        said = _log.bind(principal=request.principal.name, path=request.path, key=operation.key)
        try:
            result = await self.owner.submit(op)
        except NotApplied as fault:
            said.info("change not done", why=fault.why.value)
            raise not_applied(fault) from fault
        except OutcomeUnknown as fault:
            said.warning("change of unknown outcome")
            raise uncertain("Leadership ended while the change was pending") from fault
        said.info("change decided", kind=result.kind, reason=result.reason, again=result.again)
        return decided(result, {**change.says, **change.explain(result.detail), **told})

    async def _foregone(self, op: Op) -> OpResult | None:
        """Return what a host is refused that cannot join, if it is on record why: repeated, that would fill the disks."""

        def query(db: sqlite3.Connection) -> OpResult | None:
            assert isinstance(op, JoinCredential)
            is_kept = queries.kept_operation(db, op.operation.key) is not None
            return None if is_kept else refused_to_join(db, op, queries.head(db).now_ms)

        return await self.node.read(query) if isinstance(op, JoinCredential) and await self._still_leads() else None

    def _demand_pace(self, principal: Principal) -> None:
        """Raise a Problem if a credential asks for changes faster than one may; this process's standard input may as it likes."""
        if principal is not LOCAL:
            is_scarce = principal.namespaces is not None and not has_disk_space(self.node.status())
            per_s = SCARCE_CHANGES_PER_S if is_scarce else CHANGES_PER_S
            self.changes.take(principal.account, per_s, self.clock.mono_s())

    async def _built(
        self, parsed: Change | DeferredChange, operation: Operation, request: Request
    ) -> tuple[Change, Op]:
        """Return a change and its operation.

        Raises:
            Problem: it is refused by what this voter knows.
        """
        change = parsed
        if isinstance(change, DeferredChange):
            change = await self._deferred(change, operation, request.principal)
        op = change.build(operation, lambda: uuid7(self.clock.wall_ms(), self.randomness))
        await self._demand_run(op, request)
        if isinstance(op, SetDrained):
            polling = (each.name for each in self.owner.workers())
            await self.node.read(
                partial(demand_worker, op=op, known=frozenset((*self.bearers.names("worker"), *polling)))
            )
        if isinstance(op, AddCredential):
            self._demand_free(op.name)
        return change, op

    async def _relay(self, request: Request) -> Reply:
        """Relay a request to the owner, once, and return the owner's answer."""
        owner = self._other_owner()
        if owner is None:
            trouble = self.node.status().trouble
            why = f"{self.name} is not ready: {trouble}" if trouble else f"try again in a moment ({FIRST_ELECTION})"
            raise unavailable(f"No voter owns the checkpoint now; {why}")
        if _is_local(request):
            raise unavailable(
                f"{owner} owns the checkpoint, and {self.name} passes on only what carries a credential of its own; "
                f"say it again with --config FILE, or on the standard input of {owner}"
            )
        try:
            return await self.relay.relay(owner, _relayed(request))
        except Unreachable as fault:
            raise unavailable(f"The owner {owner} cannot be reached from {self.name}; try another voter") from fault
        except ReplyLost as fault:
            raise uncertain(f"The answer of the owner {owner} was lost") from fault

    async def _demand_run(self, op: Op, request: Request) -> None:
        """Refuse a run outside the principal's namespaces, in the words for a run that does not exist.

        A change of a run that is forgotten by now gets the answer that its key stands for.
        """

        def demand(db: sqlite3.Connection, run_id: str, key: str) -> None:
            if queries.run(db, run_id) is not None or queries.kept_operation(db, key) is None:
                reads.visible_run(db, request.principal, run_id)

        if request.principal.namespaces is not None and isinstance(op, CancelOp | AttestOp | Rerun | Redeliver):
            for run_id in op.run_ids if isinstance(op, Redeliver) else (op.run_id,):
                await self.node.read(partial(demand, run_id=run_id, key=op.operation.key))

    def _demand_free(self, name: str) -> None:
        """Refuse the name of a voter, or one that stands in the files: the trail would not tell who did something."""
        taken = {who.name for who in self.bearers.own} | {voter.name for voter in self.node.status().voters}
        if name in taken:
            detail = f"{name!r} is the name of a voter, or of a credential in the voters' files; take another one."
            raise Problem(409, "Conflict", detail, "not_done")

    def _other_owner(self) -> str | None:
        owner = self.owner.owner()
        return None if owner == self.name else owner


@dataclass(frozen=True, slots=True)
class _InTurn:
    """Reads, and works on what was read, for one credential, which takes turns with everything else."""

    node: Member
    turns: LoopBudget
    account: str
    mono_s: Callable[[], float]

    async def read(self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Run a query as the node does. All who waited for the tables go on at once: who has no turn then waits anew."""

        def asked(db: sqlite3.Connection) -> tuple[T] | None:
            if not self.turns.has_one(self.account):
                return None
            with self.turns.taken(self.account, self.mono_s):
                return (query(db),)

        while (found := await self.node.read(asked)) is None:
            await self.turns.wait(self.account)
        return found[0]

    async def work(self, piece: Callable[[], T]) -> T:
        """Do a piece of work once there is a turn for it."""
        await self.turns.wait(self.account)
        with self.turns.taken(self.account, self.mono_s):
            return piece()


def _stepped(steps: Steps[object]) -> tuple[object] | None:
    """Take a step; return what all of them come to, or None before the last one."""
    try:
        next(steps)
    except StopIteration as end:
        return (end.value,)
    return None


def _is_local(request: Request) -> bool:
    """Return whether the caller has no bearer: another voter judges every caller anew, and would refuse it."""
    return "authorization" not in request.headers


def _relayed(request: Request) -> RelayRequest:
    """Return a request as it goes to the owner: the caller's bearer, key and body as they came."""
    path = request.target.partition("?")[0]  # as it was sent: once decoded, a `%2F` would part a segment in two
    query = urlencode(request.query)
    return RelayRequest(
        method=request.method,
        path=path + (f"?{query}" if query else ""),
        caller=request.headers.get("authorization", "").encode("utf-8", "surrogateescape"),
        body=request.body,
        idempotency_key=request.headers.get("idempotency-key"),
        content_type=request.content_type or "application/json",
    )
