"""Applies claims, permits and fences through the attempt state machine."""

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply import notification_runs
from fencepost.runner.checkpoint.apply.overlap import concurrency_limit
from fencepost.runner.checkpoint.apply.recheck import withdraw_if_refused
from fencepost.runner.checkpoint.apply.write_run import history_of, put_attempt, run_with_history, write_transition
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, FenceOp
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, Endpoint, Head, Run
from fencepost.runner.checkpoint.states import attempt as attempt_states
from fencepost.runner.checkpoint.states import attempt_commands as commands
from fencepost.runner.checkpoint.states import endpoint as endpoint_states
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt_commands import Denied, Granted, Moved, PermitExists
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt, next_attempt_number
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.ids import fencing_token
from fencepost.worker.protocol import Binding, TaskTarget
from fencepost.worker.protocol.frozen_target import target_digest
from fencepost.worker.protocol.unset_fields import for_older_release

NO_SUCH_RUN = "no_such_run"
AWAITS_REPORT = "awaits_report"


def binding_of(head: Head, run: Run, attempt: Attempt) -> Binding:
    """Return the identity that a permit is bound to: the cluster, run, attempt, worker, ledger and target digest.

    Owner and epoch are those at the time of the claim, even after a failover.
    """
    return Binding(
        cluster_id=head.cluster_id,
        generation=attempt.generation,
        namespace=run.namespace,
        schedule_id=run.schedule_id,
        occurrence=run.occurrence,
        run_id=run.run_id,
        attempt=attempt.n,
        owner=attempt.owner,
        epoch=attempt.epoch,
        worker=attempt.worker,
        incarnation=attempt.incarnation,
        ledger=attempt.ledger,
        digest=attempt.digest,
        authority=attempt.authority,
    )


def claim(commit: Commit, op: ClaimOp) -> OpResult:
    """Bind a Pending run's next attempt to an incarnation, or deny it; take the overlap slot and audit the claim.

    A notification's first claim fixes its text. Claiming a probe of a failing endpoint delays the next probe.
    """
    found = run_with_history(commit, op.run_id)
    if found is None:
        return OpResult("denied", NO_SUCH_RUN)
    run, history = found
    endpoint = None if run.endpoint is None else commit.cache.endpoint(run.namespace, run.endpoint)
    if endpoint is None and run.is_delivery:
        return OpResult("denied", "no_such_endpoint")
    assert commit.head.owner is not None, "the machine applies nothing before an Acquire"
    notification = notification_runs.target_for_claim(commit, run, op)
    if isinstance(notification, OpResult):
        return notification
    command = commands.Claim(
        run_id=op.run_id,
        n=op.attempt,
        worker=op.worker,
        incarnation=op.incarnation,
        ledger=op.ledger,
        owner=commit.head.owner,
        epoch=commit.head.epoch,
        generation=commit.head.generation,
        pool=run.pool,
        digest=_digest_for(commit, run, op) if notification is None else target_digest(notification),
        authorities=frozenset(op.authorities),
        namespace=run.namespace,
        namespaces=_optional_set(op.namespaces),
        timeout_ms=None if endpoint is None else endpoint.spec.timeout_ms,
        kind=run.kind,
        exempt=_is_exempt(commit, run),
        host=op.host or None,
    )
    existing = find_attempt(history.attempts, op.attempt)
    facts = _claim_facts(commit, run, history, op, endpoint)
    claimed, decision = attempt_states.step(existing, command, facts, now_ms=commit.now_ms)
    if not isinstance(decision, Moved):
        return _denied_result(decision)
    assert claimed is not None
    if existing is not None:
        return OpResult("claimed", again=True)
    after, status = run_states.step(history, run_states.Start(claimed), now_ms=commit.now_ms)
    assert status is not None, "a Pending run can start"
    if not run.holds_slot and not run.concurrent:
        commit.set_slot_holder(run.schedule_id, run.run_id)
        run = replace(run, holds_slot=True)
    if notification is not None:
        run = notification_runs.finalize_target(commit, run, notification, op)
    if endpoint is not None:
        commit.cache.put_endpoint(endpoint_states.after_claim(endpoint, commit.now_ms))
        run = replace(run, not_before_ms=min(run.not_before_ms, commit.now_ms))
    fact = None if commit.has(Feature.STORED_FACTS) else Fact("claimed", worker=op.worker, incarnation=op.incarnation)
    write_transition(commit, run, history, after, Cause(commit.voter, "claim", fact=fact))
    return OpResult("claimed")


def _digest_for(commit: Commit, run: Run, op: ClaimOp) -> str:
    """Return the digest of the target that the claim's worker will get."""
    stored = queries.verified_target(commit.tables, run.digest) if op.without_unset or run.timeout_ms else None
    if stored is None:
        return run.digest
    target = run.with_timeout(stored)
    return target_digest(for_older_release(target) if op.without_unset and isinstance(target, TaskTarget) else target)


def admit(commit: Commit, op: AdmitOp) -> OpResult:
    """Grant the one permit of an attempt, or deny it with a reason; a repeated reservation gets the same permit again.

    A new permit takes the next fencing token and is audited. A rerun gets none while the polls contradict it.
    """
    admitted = decide_permit(commit, op)
    if isinstance(admitted, OpResult):
        return admitted
    if op.earlier is not UNSET and (denial := _recheck_rerun(commit, op)) is not None:
        return denial
    claimed = find_attempt(commit.cache.attempts(admitted.run_id), admitted.n)
    commit.head = replace(commit.head, token_counter=commit.head.token_counter + 1)
    fact = None if commit.has(Feature.STORED_FACTS) else Fact("permitted", token=admitted.token)  # see `SELECT_EVENTS`
    put_attempt(commit, claimed, admitted, Cause(op.worker, "admit", fact=fact))  # the run stays Active
    return OpResult("granted", token=admitted.token)


def _recheck_rerun(commit: Commit, op: AdmitOp) -> OpResult | None:
    """Deny a permit until an earlier attempt is reported, or withdraw the rerun if that is running without an override."""
    if op.earlier == "unreported":
        return OpResult("denied", AWAITS_REPORT)  # its worker fences the attempt, and the run is claimed again
    run_id = op.binding.run_id
    withdraw_if_refused(commit, run_id, commit.cache.attempts(run_id), is_listed=True)
    decided = decide_permit(commit, op)
    return decided if isinstance(decided, OpResult) else None


def decide_permit(commit: Commit, op: AdmitOp) -> Attempt | OpResult:
    """Return the attempt with the next fencing token, or the result of a denied or repeated request. Writes nothing."""
    run = commit.cache.run(op.binding.run_id)
    attempt = None if run is None else find_attempt(commit.cache.attempts(run.run_id), op.binding.attempt)
    if run is None or attempt is None:
        return OpResult("denied", NO_SUCH_RUN)
    if op.worker != attempt.worker or attempt.adopted_from is not None:
        # After an adoption, `worker_differs` would tell the first worker that the cluster has lost its permit.
        reason = commands.Reason.WORKER_DIFFERS if attempt.adopted_from is None else commands.Reason.ALREADY_PERMITTED
        return OpResult("denied", reason.value)
    if _missed_deadline(commit, run):
        return OpResult("denied", commands.Reason.WINDOW_PASSED.value)
    command = commands.Admit(
        requested=op.binding,
        stored=binding_of(commit.head, run, attempt),
        reservation=op.reservation,
        token=fencing_token(commit.head.generation, commit.head.token_counter + 1),
        pools=_optional_set(op.pools),
        namespaces=_optional_set(op.namespaces),
    )
    retired = commit.cache.is_retired(attempt.worker, attempt.incarnation)
    frozen = commit.head.frozen and not run.is_notification
    facts = commands.Facts(
        run_state=run.state,
        due_ms=run.not_before_ms,
        retired=retired,
        frozen=frozen,
        schedule_held=_is_held(commit, run),
    )
    admitted, decision = attempt_states.step(attempt, command, facts, now_ms=commit.now_ms)
    if not isinstance(decision, Granted):
        return _denied_result(decision)
    if decision.again:
        return OpResult("granted", token=decision.token, again=True)
    assert admitted is not None
    return admitted


def _missed_deadline(commit: Commit, run: Run) -> bool:
    """Return whether a claimed run is too late to start. A freeze or an outage can outlast its start deadline.

    Its worker then fences the attempt, which expires the run.
    """
    feature = Feature.DEADLINE_AT_PERMIT if run.is_job and not run.is_delivery else Feature.EVERY_DEADLINE_AT_PERMIT
    if commit.now_ms < run.start_deadline_ms or not commit.has(feature):
        return False
    return run_states.expiry_ms(history_of(run, commit.cache.attempts(run.run_id), commit.version)) is not None


def fence(commit: Commit, op: FenceOp) -> OpResult:
    """Permanently rule out a permit for an attempt, or report that it already has one.

    Fencing is audited and updates the run, which normally becomes Pending again.
    """
    found = run_with_history(commit, op.run_id)
    attempt = None if found is None else find_attempt(found[1].attempts, op.attempt)
    if found is None or attempt is None:
        return OpResult("no_such_run")
    run, history = found
    command = commands.Fence(why=op.why, worker=op.worker)
    fenced, decision = attempt_states.step(attempt, command, commands.NO_FACTS, now_ms=commit.now_ms)
    if isinstance(decision, PermitExists):
        return OpResult("permit_exists", detail={"state": decision.state.value})
    if isinstance(decision, Denied):
        return _denied_result(decision)
    assert fenced is not None
    if fenced == attempt:
        return OpResult("fenced", again=True)
    after, _ = run_states.step(history, run_states.Settle(fenced), now_ms=commit.now_ms)
    write_transition(commit, run, history, after, Cause(op.worker or commit.voter, "fence", op.why))
    return OpResult("fenced")


def _claim_facts(
    commit: Commit, run: Run, history: run_states.RunHistory, op: ClaimOp, endpoint: Endpoint | None
) -> commands.Facts:
    """Collect the state that decides a claim: the run, its slot, pool capacity, due time, endpoint and freeze."""
    return commands.Facts(
        run_state=run.state,
        next_n=next_attempt_number(commit.head, run, history.attempts),
        attempt_open=any(attempt_states.holds_capacity(attempt) for attempt in history.attempts),
        slot_free_or_own=run.concurrent or _may_take_slot(commit, run),
        capacity_free=_is_exempt(commit, run) or commit.has_free_slot(run.pool),
        due_ms=_due_ms(run, history, endpoint),
        endpoint=None if endpoint is None else endpoint_states.denial_reason(endpoint, commit.now_ms),
        expires_ms=run_states.expiry_ms(history),
        retired=commit.cache.is_retired(op.worker, op.incarnation),
        frozen=commit.head.frozen and not run.is_notification,
        schedule_held=_is_held(commit, run),
    )


def _is_exempt(commit: Commit, run: Run) -> bool:
    """Return whether a run neither waits for a slot of its pool nor takes one."""
    return run.is_notification and commit.has(Feature.EXEMPT_NOTIFICATIONS)


def _is_held(commit: Commit, run: Run) -> bool:
    return commit.cache.schedule_of(run).is_held


def _due_ms(run: Run, history: run_states.RunHistory, endpoint: Endpoint | None) -> int:
    """Return the run's `not_before_ms`, or 0 for a webhook retry whose endpoint recovered since its last attempt."""
    if endpoint is None:
        return run.not_before_ms
    return endpoint_states.due_ms(run, endpoint, was_tried=bool(history.attempts))


def _may_take_slot(commit: Commit, run: Run) -> bool:
    """Return whether the overlap slot is free or held by this run, and the concurrency limit allows a start."""
    schedule = commit.cache.schedule_of(run)
    has_slot = schedule.slot_run_id in {None, run.run_id}
    return has_slot and commit.cache.queue_counts(run.schedule_id).concurrent < concurrency_limit(schedule.spec)


def _optional_set(names: tuple[str, ...] | None) -> frozenset[str] | None:
    """Return the names as a set, preserving None (unrestricted)."""
    return None if names is None else frozenset(names)


def _denied_result(decision: commands.Decision) -> OpResult:
    """Convert a Denied decision to an op result with its reason and any state."""
    assert isinstance(decision, Denied), decision
    state = {} if decision.state is None else {"state": decision.state.value}
    return OpResult("denied", decision.reason.value, detail=state)
