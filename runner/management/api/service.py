"""Dispatches management requests to the owner, with stale local reads as the fallback.

Other voters relay a request once, with the caller's bearer token. The outcome of a change is never guessed.
"""

import asyncio
import sqlite3
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus
from typing import Final
from urllib.parse import urlencode

from msgspec import UNSET, structs

from fencepost.cluster.api.relay import Relay, RelayRequest, ReplyLost, Unreachable
from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.load_limits import LoopBudget, RateLimiter
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.ports import Clock, Randomness
from fencepost.log import get_logger
from fencepost.models.jobs import SUBMIT_JOB, SUBMIT_JOBS
from fencepost.models.queries import ApplyQuery
from fencepost.models.status.consoles import ConsoleForm
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import uuid7
from fencepost.runner.job_quotas import JobQuotas
from fencepost.runner.management.advice.outstanding.stopped_work import NOTED_OPS, notes_on
from fencepost.runner.management.advice.result_advice import ADVISERS
from fencepost.runner.management.api.access.permissions import LOCAL
from fencepost.runner.management.api.bulk.batch_budget import BatchBudget
from fencepost.runner.management.api.deployment.namespace_locks import NamespaceLocks
from fencepost.runner.management.api.deployment.partial_apply import reject_partial_apply
from fencepost.runner.management.api.deployment.refusal_reports import RefusalReports
from fencepost.runner.management.api.held_reads import hold
from fencepost.runner.management.api.idempotency_key import (
    is_future_key,
    operation_of,
    reject_future_key,
    reject_lost_key,
)
from fencepost.runner.management.api.jobs.distant_jobs import distance_problem
from fencepost.runner.management.api.jobs.found_jobs import find_job
from fencepost.runner.management.api.outstanding.late_in_freeze import FreezeDeadlines
from fencepost.runner.management.api.parameters import decode_query, resolve_relative_times
from fencepost.runner.management.api.ports import JoinConfig, Member, Owner
from fencepost.runner.management.api.reader import Reader
from fencepost.runner.management.api.replies import (
    RELAYED,
    STALE,
    not_applied,
    outcome_unknown,
    require_tables,
    result_reply,
    unavailable,
)
from fencepost.runner.management.api.request_kinds import (
    Change,
    DeferredChange,
    OwnerRequest,
    ParsedRequest,
    Read,
    ReadContext,
)
from fencepost.runner.management.api.router import Endpoint
from fencepost.runner.management.api.status.failing_work import FailureCache
from fencepost.runner.management.api.stored_refusals import store_refusal
from fencepost.runner.management.api.stored_results import (
    DEPENDS_ON_CALLER,
    KEY_REUSED,
    may_replace_not_found,
    needs_access_check,
    scope_refusal,
)
from fencepost.runner.management.api.version_hold import naming_hold
from fencepost.runner.management.forms.explain import FIRST_ELECTION
from fencepost.runner.owner.moved_edits import with_removals
from fencepost.runner.owner.successor import has_disk_space
from fencepost.runner.ports import CheckpointCache
from fencepost.runner.workers.fleet import Fleet

BARRIER_TIMEOUT_S: Final = 3.0
UNAVAILABLE: Final = 503
LARGE_BODY_BYTES: Final = 4_096
CHANGE_BURST: Final = 500
CHANGES_PER_S: Final = 20.0
"""Default sustained rate limit per credential, after its burst."""
SUBMISSION_BURST: Final = 10_000
SUBMISSIONS_PER_S: Final = 2_000.0
"""The separate default for submitted jobs: about what a cluster can store. Quotas bound their storage."""
LOW_DISK_CHANGES_PER_S: Final = 0.1
"""The rate for namespace-scoped credentials while disks are nearly full; a few MiB per day."""

_log = get_logger("runner.management")


@dataclass(frozen=True, slots=True, kw_only=True)
class Management:
    """The handlers of the management listener, and of requests that other voters relay.

    Attributes:
        name: this voter's name.
        memory: of the node's state machine.
        timing: the effective timeouts in seconds, for `status`.
        bearers: the accepted bearer tokens.
        join_config: the configuration for joining hosts.
        changes: the rate limiter for changes.
        submissions: the one for jobs of credentials that have no limit of their own.
        read_budget: shares read time fairly between credentials.
        certificates: returns each certificate's expiry time, by holder.
        ca: the trusted CA certificates in PEM; None without TLS.
    """

    name: str
    node: Member
    memory: CheckpointCache
    owner: Owner
    relay: Relay
    clock: Clock
    randomness: Randomness
    timing: Mapping[str, float]
    bearers: Authenticator
    join_config: JoinConfig
    changes: RateLimiter = field(default_factory=partial(RateLimiter, CHANGE_BURST))
    submissions: RateLimiter = field(default_factory=partial(RateLimiter, SUBMISSION_BURST))
    read_budget: LoopBudget = field(default_factory=LoopBudget)
    certificates: Callable[[], Mapping[str, int]] = dict
    ca: str | None = None
    in_kubernetes: bool = False
    consoles: Callable[[], list[ConsoleForm]] = list
    log_url: str | None = None
    console_url: str | None = None
    job_quotas: JobQuotas = field(default_factory=JobQuotas)
    failures: FailureCache = field(default_factory=FailureCache)
    freeze_deadlines: FreezeDeadlines = field(default_factory=FreezeDeadlines)
    batch_budget: BatchBudget = field(default_factory=BatchBudget)
    namespace_locks: NamespaceLocks = field(default_factory=NamespaceLocks)
    refusal_reports: RefusalReports = field(default_factory=RefusalReports)
    dropped_log_lines: Callable[[], int] = int

    async def answer(self, endpoint: Endpoint, request: Request) -> Reply:
        """Handle a management request as the owner, or relay it. A read falls back to this voter's stale tables.

        Blocks: for a read at most `BARRIER_TIMEOUT_S` and its `wait_s`, or the relay's limit; for a change until its
            outcome is known or lost.
        Idempotent: a change is, by its key.

        Raises:
            Problem: refused, not done, or of unknown outcome; it says which.
        """
        parsed = await self._parse(endpoint, request)
        if isinstance(parsed, Read):
            return await self._read(parsed, request)
        if self.owner.is_owner:
            return await self._answer_as_owner(endpoint, parsed, request)
        if not isinstance(parsed, OwnerRequest) or parsed.is_change:
            operation_of(request)  # reject an invalid key before relaying
        return await self._relay(request)

    async def answer_relayed(self, endpoint: Endpoint, request: Request) -> Reply:
        """Handle a relayed request, only as the owner.

        Raises:
            Problem: as `answer`; 503 `not_done` if this voter does not own (any more).
        """
        parsed = await self._parse(endpoint, request)
        if not self.owner.is_owner:
            raise unavailable(f"{self.name} does not own the checkpoint")
        if not isinstance(parsed, Read):
            return await self._answer_as_owner(endpoint, parsed, request)
        reply = await self._read_as_owner(parsed, request)
        if reply is None:
            raise unavailable(f"{self.name} could not confirm that it still leads")
        return reply

    async def _parse(self, endpoint: Endpoint, request: Request) -> ParsedRequest:
        """Parse a request. Large bodies take turns, because many can arrive in one iteration of the event loop."""
        parse = partial(endpoint.parse, resolve_relative_times(request, endpoint.query, self.clock.wall_ms()))
        return (
            parse()
            if len(request.body) < LARGE_BODY_BYTES
            else await self.reader(request.principal).run_budgeted(parse)
        )

    async def _read(self, parsed: Read, request: Request) -> Reply:
        """Answer as the owner or through it; if neither works, from this voter's own checkpoint, marked as stale."""
        principal = request.principal
        owner = self.owner.owner()
        reply = await self._read_at_owner(parsed, request)
        if reply is None and self.owner.owner() != owner:
            reply = await self._read_at_owner(parsed, replace(request, wait_s=0.0))  # it may have been held already
        if reply is not None:
            return reply
        status = self.node.status()
        require_tables(status)
        applied_index = status.applied_index
        try:
            return await self.reader(principal).reply(parsed, stale_index=applied_index)
        except Problem as problem:
            problem.headers = {**problem.headers, STALE: str(applied_index)}
            raise

    async def _read_at_owner(self, parsed: Read, request: Request) -> Reply | None:
        if self.owner.is_owner:
            return await self._read_as_owner(parsed, request)
        reply = await self.read_through_owner(request)
        return None if reply is None else _marked_relayed(reply)

    async def _read_as_owner(self, parsed: Read, request: Request) -> Reply | None:
        """Answer linearizably; None if this voter cannot confirm that it still leads.

        A held read needs no second confirmation: every later committed state was also current during the request.
        """
        reader = self.reader(request.principal)
        until_s = self.clock.mono_s() + request.wait_s if request.wait_s else None
        if not await self.confirm_leadership():
            return None
        if until_s is not None:
            await hold(reader, parsed.awaited_rows, until_s - self.clock.mono_s())
        with naming_hold(self):  # a dry run is refused as its change would be
            return await reader.reply(parsed)

    async def confirm_leadership(self) -> bool:
        """Confirm leadership within `BARRIER_TIMEOUT_S`. On success the tables contain every committed change."""
        try:
            async with asyncio.timeout(BARRIER_TIMEOUT_S):
                await self.node.read_barrier()
        except NotApplied, OutcomeUnknown, TimeoutError:
            return False
        return True

    async def read_through_owner(self, request: Request) -> Reply | None:
        """Relay a read to the owner; return None if it should be served locally or the owner is unavailable."""
        owner = self._other_owner()
        if owner is None or _is_local(request):
            return None
        try:
            reply = await self.relay.relay(owner, _relay_request(request))
        except Unreachable, ReplyLost:
            return None
        return None if reply.status == UNAVAILABLE else reply

    def reader(self, principal: Principal) -> Reader:
        """Return a reader that charges its work to this principal."""
        return Reader(ReadContext(self.node, self.clock, self.owner), self.read_budget, principal.account, self.log_url)

    async def scan[T](self, principal: Principal, search: Sliced[T]) -> T:
        return await self.reader(principal).scan(search)

    async def _resolve_deferred(self, parsed: DeferredChange, operation: Operation, principal: Principal) -> Change:
        """Compute a deferred change from the current state.

        A retry skips the computation and gets its stored result.
        """

        def query(db: sqlite3.Connection, context: ReadContext) -> Change | Sliced[Change]:
            """Prepare the change, or only a placeholder if its idempotency key already has a stored result."""
            stored = queries.stored_result(db, operation.key)
            return parsed.query(db, context) if stored is None else parsed.retry(db, context, stored[1])

        return await self.reader(principal).evaluate(query)

    async def _answer_as_owner(
        self, endpoint: Endpoint, parsed: Change | DeferredChange | OwnerRequest, request: Request
    ) -> Reply:
        """Submit a change or run an owner-only request on this voter, and return the reply.

        Any change first has its idempotency key validated and, except for jobs, is charged to the caller's rate limit.
        """
        with naming_hold(self):
            if not isinstance(parsed, OwnerRequest):
                operation = await self._check_key_and_rate(request)
                if not (isinstance(parsed, DeferredChange) and parsed.locked_namespaces):
                    return await self._submit_change(endpoint, parsed, operation, request)
                read_footprint = partial(self.reader(request.principal).read, parsed.footprint)
                async with self.namespace_locks.hold(parsed.locked_namespaces, read_footprint):
                    return await self._submit_change(endpoint, parsed, operation, request)
            if parsed.is_change:
                await self._check_key_and_rate(request)
            answer = await parsed.answer(self)
            return await self.reader(request.principal).reply(answer) if isinstance(answer, Read) else answer

    async def _check_key_and_rate(self, request: Request) -> Operation:
        """Validate a change's Idempotency-Key, charge the rate limit and return its `Operation`; raise 400 or 429."""
        operation = operation_of(request)
        if is_future_key(operation, self.clock.wall_ms()):
            await self.node.read(partial(reject_future_key, operation=operation))
        if request.path not in {SUBMIT_JOB.path, SUBMIT_JOBS.path}:  # a job is charged unless a read finds it
            self.enforce_rate_limit(request.principal)
        return operation

    async def _submit_change(
        self, endpoint: Endpoint, parsed: Change | DeferredChange, operation: Operation, request: Request
    ) -> Reply:
        """Submit a change and return its result, or raise a `Problem` that says whether it may have taken effect.

        A refusal that the endpoint's `known_refusal` predicts is returned without a log entry.
        """
        model = endpoint.responses[0]  # any other is that of a dry run
        built = await self._build_or_refuse(endpoint, parsed, operation, request)
        if isinstance(built, OpResult):
            return result_reply(built, model)
        change, op = built
        if (known_refusal := endpoint.known_refusal) is not None and await self.confirm_leadership():
            refused = await self.node.read(lambda db: known_refusal(db, op))
            if refused is not None:
                return result_reply(refused, model)
        join_fields = change.join_fields(self.join_config)
        context = {"principal": request.principal.name, "path": request.path, "key": operation.key}
        try:
            result = await self._find_or_submit(op, request.principal)
        except NotApplied as error:
            _log.info("change not done", **context, why=error.why.value)
            raise not_applied(error) from error
        except OutcomeUnknown as error:
            _log.warning("change outcome unknown", **context)
            raise outcome_unknown("Leadership was lost while the change was pending") from error
        if needs_access_check(request.principal, result):
            result = await self._check_access(endpoint, parsed, op, request) or result
        is_accepted_job = type(op) is SubmitJob and result.kind == "done"
        if not is_accepted_job:  # those come by the thousand, and each is in the audit log
            _log.info("change decided", **context, kind=result.kind, reason=result.reason, again=result.again)
        if result.kind == "refused" and (review := change.review_refusal) is not None:
            result = await self.node.read(lambda db: review(db, result, self.owner.fleet()))
        if result.kind == "refused" and isinstance(op, Apply) and decode_query(request, ApplyQuery).prune:
            await self.node.read(partial(reject_partial_apply, key=operation.key, refusal=result))
        return result_reply(
            result, model, await self._response_fields(change, op, result, request.principal) | dict(join_fields)
        )

    async def _check_access(
        self, endpoint: Endpoint, parsed: Change | DeferredChange, retry: Op, request: Request
    ) -> OpResult | None:
        """Give a retry the access checks of a first request: raise its 403 or 404, or return its refusal, if any."""
        if isinstance(retry, DEPENDS_ON_CALLER):
            return KEY_REUSED
        unused = structs.replace(operation_of(request), key=self.new_id())
        try:
            _, op = await self._build_op(endpoint, parsed, unused, request)
        except Problem as problem:
            if problem.status in {HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND}:
                raise
            op = retry  # the first try may be the very reason why nothing is left to do
        version = self.node.cluster_version
        return await self.node.read(lambda db: scope_refusal(Commit.read_only(db, 0, version), request.principal, op))

    async def _response_fields(
        self, change: Change, op: Op, result: OpResult, principal: Principal
    ) -> dict[str, object]:
        """Return the fields that a response adds to a committed result, none of which is stored."""
        fields = {**change.extra_fields, **change.result_fields(result.detail)}
        if change.warnings is not None and (warnings := change.warnings(result.detail, self.owner.fleet())):
            fields["warnings"] = warnings
        if result.kind == "done" and (advise := change.advise or ADVISERS.get(type(op))) is not None:
            version = self.node.cluster_version
            fields |= await self.node.read(
                lambda db: advise(Commit.read_only(db, 0, version), {**result.detail, **fields})
            )
        if result.kind == "done" and isinstance(op, NOTED_OPS):
            notes = await self.scan(principal, notes_on(op, result.detail))
            fields |= {"notes": notes} if notes else {}
        return fields

    async def _build_or_refuse(
        self, endpoint: Endpoint, parsed: Change | DeferredChange, operation: Operation, request: Request
    ) -> tuple[Change, Op] | OpResult:
        """Return a change and its operation, or the refusal that is now stored under its key; raise any other error."""
        with suppress(Problem):
            return await self._build_op(endpoint, parsed, operation, request)
        # This voter may be stale, so confirm leadership and check again.
        if not await self.confirm_leadership():
            raise unavailable(f"{self.name} could not confirm that it still leads")
        # The current state says nothing about an earlier try whose result is lost.
        await self.node.read(partial(reject_lost_key, operation=operation))
        try:
            return await self._build_op(endpoint, parsed, operation, request)
        except Problem as problem:
            stored = await store_refusal(self, operation, problem)
            if stored is None or not may_replace_not_found(request.principal, stored):
                raise
            return stored

    async def _find_or_submit(self, op: Op, principal: Principal) -> OpResult:
        """Return an operation's result. A job is submitted, and charged to the rate limit, unless a read finds it."""
        if type(op) is SubmitJob:
            if (found := await find_job(self, principal, op)) is not None:
                return found
            self.enforce_rate_limit(principal, jobs=1)
        return await self._submit_in_steps(op)

    async def _submit_in_steps(self, op: Op) -> OpResult:
        """Submit an operation until it is decided. The result of a large apply covers what its earlier steps pruned."""
        pruned: list[object] = []
        step = op
        try:
            while (result := await self.owner.submit(step)).kind == "partial":
                pruned += result.detail["deleted"]
                step = with_removals(op, result.detail.get("to_replan", {}))
        except NotApplied as error:
            if pruned:
                raise outcome_unknown(f"{len(pruned)} definitions are pruned, but the apply is unfinished") from error
            raise
        if not pruned:
            return result
        deleted = {"deleted": [*pruned, *result.detail.get("deleted", ())]}
        more = deleted if result.kind == "done" else {"already_pruned": len(pruned)}
        return structs.replace(result, detail=result.detail | more)

    def enforce_rate_limit(self, principal: Principal, *, jobs: int = 0) -> int:
        """Charge submitted jobs, or else one change, to a credential; return how many it allows, or raise a 429.

        While disks are nearly full, namespace-scoped credentials are limited to `LOW_DISK_CHANGES_PER_S`. Standard
        input is exempt.
        """
        if principal is LOCAL:
            return max(jobs, 1)
        is_disk_low = principal.namespaces is not None and not has_disk_space(self.node.status())
        if jobs and principal.rate_limit is None and not is_disk_low:
            return self.submissions.take(principal.account, SUBMISSIONS_PER_S, self.clock.mono_s(), jobs)
        per_s = LOW_DISK_CHANGES_PER_S if is_disk_low else principal.rate_limit or CHANGES_PER_S
        return self.changes.take(principal.account, per_s, self.clock.mono_s(), max(jobs, 1))

    async def _build_op(
        self, endpoint: Endpoint, parsed: Change | DeferredChange, operation: Operation, request: Request
    ) -> tuple[Change, Op]:
        """Build a change's operation and check the endpoint's precondition.

        Raises:
            Problem: it is invalid according to this voter's state.
        """
        if isinstance(parsed, DeferredChange):
            change = await self._resolve_deferred(parsed, operation, request.principal)
            op = await self.reader(request.principal).run_budgeted(partial(change.build, operation, self.new_id))
        else:
            change, op = parsed, parsed.build(operation, self.new_id)
        if type(op) is SubmitJob:
            op = self.with_cluster_settings(op, self.owner.fleet())
        if (too_far := distance_problem(op, self.clock.wall_ms())) is not None and not await self._finds_job(op):
            raise too_far
        if (precondition := endpoint.precondition) is not None:
            await self.node.read(lambda db: precondition(db, self, request.principal, op))
        return change, op

    async def _finds_job(self, op: Op) -> bool:
        if type(op) is not SubmitJob:
            return False
        return await self.node.read(lambda db: job_rows.by_name(db, op.spec.namespace, op.spec.name) is not None)

    def with_cluster_settings(self, op: SubmitJob, fleet: Fleet) -> SubmitJob:
        """Return a submission with its task's pool, its task's or the default `required`, and its namespace's quota."""
        spec = op.spec
        if spec.required is UNSET and fleet.requires(spec):
            spec = structs.replace(spec, required=True)
        elif spec.required is UNSET:
            spec = structs.replace(spec, required_by_default=True)
        if not Feature.EXCUSED_POSTPONEMENTS.is_in(self.node.cluster_version):
            spec = structs.replace(spec, retry=structs.replace(spec.retry, postpones=UNSET))
        op = structs.replace(op, spec=fleet.in_task_pool(spec))
        return structs.replace(op, quota=self.job_quotas.of(op.spec.namespace)) if op.bounded else op

    def new_id(self) -> str:
        return uuid7(self.clock.wall_ms(), self.randomness)

    async def _relay(self, request: Request) -> Reply:
        """Relay a request to the owner, once, and mark the response so that clients can look for the owner.

        Raises a 503 if no owner is reachable, the caller has no token, or the reply is lost (outcome unknown).
        """
        owner = self._other_owner()
        if owner is None:
            problem = self.node.status().trouble
            why = f"{self.name} is not ready: {problem}" if problem else f"try again in a moment ({FIRST_ELECTION})"
            raise unavailable(f"No voter owns the checkpoint now; {why}")
        if _is_local(request):
            raise unavailable(
                f"{owner} owns the checkpoint, and {self.name} forwards only requests with a credential; "
                f"repeat it with --config FILE, or on the standard input of {owner}"
            )
        try:
            reply = await self.relay.relay(owner, _relay_request(request))
        except Unreachable as error:
            raise unavailable(f"The owner {owner} cannot be reached from {self.name}; try another voter") from error
        except ReplyLost as error:
            raise outcome_unknown(f"The response of the owner {owner} was lost") from error
        return _marked_relayed(reply)

    def _other_owner(self) -> str | None:
        """Return the owner's name, or None if it is this voter or unknown."""
        owner = self.owner.owner()
        return None if owner == self.name else owner


def _marked_relayed(reply: Reply) -> Reply:
    return replace(reply, headers={**reply.headers, RELAYED: "true"})


def _is_local(request: Request) -> bool:
    """Return whether the caller has no bearer token, so that its request cannot be relayed."""
    return "authorization" not in request.headers


def _relay_request(request: Request) -> RelayRequest:
    """Wrap a request for the relay, with its token, key and body unchanged."""
    path = request.target.partition("?")[0]  # undecoded, because `%2F` would split a segment
    query = urlencode(request.query)
    return RelayRequest(
        method=request.method,
        path=path + (f"?{query}" if query else ""),
        caller=request.headers.get("authorization", "").encode("utf-8", "surrogateescape"),
        body=request.body,
        idempotency_key=request.headers.get("idempotency-key"),
        content_type=request.content_type or "application/json",
        wait_s=request.wait_s,
    )
