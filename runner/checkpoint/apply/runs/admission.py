"""Applies claims, permits and fences: the cluster's half of the guarantee that an attempt launches at most once.

- A *claim* creates a run's next attempt and assigns it to one *incarnation*, a single lifetime of a worker process.
  It allows no launch.
- The worker stores a *reservation* in its ledger and requests the attempt's *permit*, which allows one launch.
- A *fence* records that the attempt has no permit and never will, so that the run can safely be claimed again.

A permit and a fence both require the state Claimed. Every voter applies commands one at a time and in the same order,
so only the first of the two succeeds. The *owner*, the leading voter, proposes them as *ops*, many to a command.
An earlier op may have changed the rows that the owner read, so every condition on them is checked again here. A
worker's name, and the pools and namespaces that its credential allows, are trusted as the op gives them.

Claimed proves that no permit exists, provided that voters are never reverted to old data without a restore. A restore
leaves no attempt Claimed, because its permit may have been granted after the backup.

`states.attempt` makes the decisions; this module gathers their inputs and stores their results. `commit.has(feature)`
keeps an old command on the rules of its cluster version, because replaying it must write the same rows.

A *target* is the work to launch, and a *delivery* is a run that sends a webhook. A worker's *ledger* is its durable
record of attempts. To *attest* is to state, as an operator, that work has stopped. A permit's *fencing token* is a
number that grows with each permit.
"""

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.alerts import notification_runs
from fencepost.runner.checkpoint.apply.once import permit as period_permit
from fencepost.runner.checkpoint.apply.once.holders import is_under_once
from fencepost.runner.checkpoint.apply.rerun.recheck import withdraw_if_not_idempotent, withdraw_if_refused
from fencepost.runner.checkpoint.apply.retries.retry_lists import judge_retry_list
from fencepost.runner.checkpoint.apply.runs.overlap import concurrency_limit
from fencepost.runner.checkpoint.apply.runs.rates import count_permit
from fencepost.runner.checkpoint.apply.runs.write_run import (
    effective_idempotent,
    history_of,
    put_attempt,
    run_with_history,
    write_transition,
)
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
    """Return the values that a permit request must match, so that a permit covers no other worker, attempt or target.

    The owner and epoch are those of the claim, not the current ones, so a claim stays valid after a failover.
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
    """Assign a Pending run's next attempt to an incarnation. A denied or repeated claim writes nothing."""
    found = run_with_history(commit, op.run_id)
    if found is None:
        return OpResult("denied", NO_SUCH_RUN)
    run, history = found

    endpoint = None
    if run.endpoint is not None:
        endpoint = commit.cache.endpoint(run.namespace, run.endpoint)
        if endpoint is None:
            return OpResult("denied", "no_such_endpoint")

    # A notification collects events until its first claim, which fixes its text. That claim is denied if an event
    # arrived after the owner rendered the text, because the event would go unreported. Any other claim gets None.
    notification = notification_runs.target_for_claim(commit, run, op)
    if isinstance(notification, OpResult):
        return notification

    digest = _digest_for(commit, run, op) if notification is None else target_digest(notification)
    command = _claim_command(commit, run, op, endpoint, digest)
    facts = _claim_facts(commit, run, history, op, endpoint)
    existing = find_attempt(history.attempts, op.attempt)
    claimed, decision = attempt_states.step(existing, command, facts, now_ms=commit.now_ms)
    if not isinstance(decision, Moved):
        return _denied_result(decision)
    assert claimed is not None
    if existing is not None:
        # An existing attempt accepts only a repetition of its own claim, whose effects are already stored.
        return OpResult("claimed", again=True)

    after, status = run_states.step(history, run_states.Start(claimed), now_ms=commit.now_ms)
    assert status is not None, "a Pending run can start"
    run = with_utc_offset(run, op)
    if not run.holds_slot and not run.concurrent:
        # The overlap slot is free, or the claim would have been denied. Taking it makes the next run wait.
        commit.set_slot_holder(run.schedule_id, run.run_id)
        run = replace(run, holds_slot=True)
    if notification is not None:
        run = notification_runs.finalize_target(commit, run, notification, op)
    if endpoint is not None:
        # If the circuit breaker is open, this claim is its probe, and the other deliveries must wait for the next one.
        commit.cache.put_endpoint(endpoint_states.after_claim(endpoint, commit.now_ms))
        # A retry may be claimed early (`_due_ms`). With its old due time, its permit would be denied as not due.
        run = replace(run, not_before_ms=min(run.not_before_ms, commit.now_ms))

    # With `STORED_FACTS`, the audit log reads these details from the attempt's row (`tables.access.events`).
    fact = None if commit.has(Feature.STORED_FACTS) else Fact("claimed", worker=op.worker, incarnation=op.incarnation)
    write_transition(commit, run, history, after, Cause(commit.voter, "claim", fact=fact))
    return OpResult("claimed")


def with_utc_offset(run: Run, op: ClaimOp) -> Run:
    """Fix a run's local time at its first claim, so that no retry or rerun works for another date."""
    if run.utc_offset_s is not None or op.utc_offset_s is UNSET:
        return run
    return replace(run, utc_offset_s=op.utc_offset_s)


def _digest_for(commit: Commit, run: Run, op: ClaimOp) -> str:
    """Return the digest of the target that the claim's worker will get, so that the permit covers exactly that work.

    That is the run's stored target, unless a rerun replaced its timeout or the claim asks for an older call format.
    The worker hashes the target that it receives, and does not launch it if the digests differ.
    """
    if not op.without_unset and not run.timeout_ms:
        return run.digest
    stored = queries.verified_target(commit.tables, run.schedule_id, run.digest)
    if stored is None:
        # The stored target is corrupt. A digest computed from it would make it pass as genuine.
        # Under the original digest, the owner detects the corruption and does not send the claim to the worker.
        return run.digest
    target = run.with_timeout(stored)
    if op.without_unset and isinstance(target, TaskTarget):
        target = for_older_release(target)
    return target_digest(target)


def _claim_command(commit: Commit, run: Run, op: ClaimOp, endpoint: Endpoint | None, digest: str) -> commands.Claim:
    """Return the values of the new attempt, with the pools and namespaces that its worker's credential allows.

    It checks nothing: `states.attempt` denies the claim if they do not cover the run.
    """
    assert commit.head.owner is not None, "the machine applies nothing before an Acquire"
    return commands.Claim(
        run_id=op.run_id,
        n=op.attempt,
        worker=op.worker,
        incarnation=op.incarnation,
        ledger=op.ledger,
        owner=commit.head.owner,
        epoch=commit.head.epoch,
        generation=commit.head.generation,
        pool=run.pool,
        digest=digest,
        authorities=frozenset(op.authorities),
        namespace=run.namespace,
        namespaces=_optional_set(op.namespaces),
        # Copied, so that editing the endpoint cannot shorten the time for which this request counts as in flight.
        timeout_ms=None if endpoint is None else endpoint.spec.timeout_ms,
        kind=run.kind,
        exempt=_is_exempt(commit, run),
        host=op.host or None,  # UNSET unless the work runs on the worker's host
        worker_pod=op.worker_pod or None,
    )


def _claim_facts(
    commit: Commit, run: Run, history: run_states.RunHistory, op: ClaimOp, endpoint: Endpoint | None
) -> commands.Facts:
    """Collect the current state that can deny a claim."""
    return commands.Facts(
        run_state=run.state,
        # Only this number can be claimed, so a stale claim cannot reuse one that had a permit.
        next_n=next_attempt_number(commit.head, run, history.attempts),
        # An unfinished attempt may be running, and another would repeat its work. A released one is not counted, but
        # its run is not Pending, which also denies the claim.
        attempt_open=any(attempt_states.holds_capacity(attempt) for attempt in history.attempts),
        slot_free_or_own=run.concurrent or _may_take_slot(commit, run),
        capacity_free=_is_exempt(commit, run) or commit.has_free_slot(run.pool),
        due_ms=_due_ms(run, history, endpoint),
        endpoint=None if endpoint is None else endpoint_states.denial_reason(endpoint, commit.now_ms),
        expires_ms=run_states.expiry_ms(history),
        # An incarnation that was attested as stopped gets no more work, even if it returns.
        retired=commit.cache.is_retired(op.worker, op.incarnation),
        # Operators must still be alerted during a freeze.
        frozen=commit.head.frozen and not run.is_notification,
        schedule_held=_is_held(commit, run),
    )


def _may_take_slot(commit: Commit, run: Run) -> bool:
    """Return whether a run may start under its schedule's overlap slot, which admits one run at a time.

    The holder keeps the slot while it is Cancelling or Unknown, unless it is released (`write_run`). Except under
    `overlap = "allow"`, the concurrency limit is 1, so a single concurrent run makes this one wait.
    """
    schedule = commit.cache.schedule_of(run)
    if schedule.slot_run_id not in {None, run.run_id}:
        return False
    # Runs that were created under `overlap = "allow"` hold no slot, and continue after that policy is edited.
    # The slot alone would let this run overlap them, or exceed `max_concurrent`.
    concurrent_runs = commit.cache.queue_counts(run.schedule_id).concurrent
    return concurrent_runs < concurrency_limit(schedule.spec)


def _is_exempt(commit: Commit, run: Run) -> bool:
    """Return whether a run bypasses its pool's limit. A pool full of Unknown runs must not block the alert about them."""
    return run.is_notification and commit.has(Feature.EXEMPT_NOTIFICATIONS)


def _due_ms(run: Run, history: run_states.RunHistory, endpoint: Endpoint | None) -> int:
    """Return the earliest time of a claim. A webhook retry skips the rest of its backoff once its endpoint recovers."""
    if endpoint is None:
        return run.not_before_ms
    return endpoint_states.due_ms(run, endpoint, was_tried=bool(history.attempts))


def admit(commit: Commit, op: AdmitOp) -> OpResult:
    """Grant the one permit of an attempt, or deny it with a reason.

    The owner answers only after the command has committed, so no failover can forget a permit that a worker has.
    """
    admitted = decide_permit(commit, op)
    if isinstance(admitted, OpResult):
        return admitted
    # Only a new permit is rechecked: one that was already granted cannot be taken back.
    # The owner leaves `earlier` unset unless a poll lists an earlier attempt whose stop is unconfirmed.
    if op.earlier is not UNSET:
        denial = _recheck_rerun(commit, op)
        if denial is not None:
            return denial
    if admitted.idempotent is False and (denial := _enforce_not_idempotent(commit, op)) is not None:
        return denial

    if (denial := _enforce_once(commit, op)) is not None:
        return denial

    # The counter advances in the command that stores the permit, so no two permits share a fencing token.
    commit.head = replace(commit.head, token_counter=commit.head.token_counter + 1)
    if op.counted:
        count_permit(commit, admitted.run_id, op.counted)
    claimed = find_attempt(commit.cache.attempts(admitted.run_id), admitted.n)
    # With `STORED_FACTS`, the audit log reads the token from the attempt's row (`tables.access.events`).
    fact = None if commit.has(Feature.STORED_FACTS) else Fact("permitted", token=admitted.token)
    # The run has been Active since the claim, so only the attempt changes.
    put_attempt(commit, claimed, admitted, Cause(op.worker, "admit", fact=fact))
    return OpResult("granted", token=admitted.token)


def decide_permit(commit: Commit, op: AdmitOp) -> Attempt | OpResult:  # noqa: PLR0911 - one return per check
    """Decide a permit request without writing anything, so that `admit` and `short_path` can share one rule.

    Returns:
        For a new permit, the Admitted attempt; the caller must store it and advance the token counter.
        For a denied or repeated request, its final result.
    """
    run = commit.cache.run(op.binding.run_id)
    if run is None:
        return OpResult("denied", NO_SUCH_RUN)
    attempt = find_attempt(commit.cache.attempts(run.run_id), op.binding.attempt)
    if attempt is None:
        return OpResult("denied", NO_SUCH_RUN)
    if attempt.adopted_from is not None:
        # Another worker has taken over work that already has its permit. This check comes first, because the original
        # worker could take `worker_differs` as evidence that the cluster has lost its permit in a rollback.
        return OpResult("denied", commands.Reason.ALREADY_PERMITTED.value)
    if op.worker != attempt.worker:
        # `op.worker` is authenticated, whereas the binding is only what the worker sent.
        return OpResult("denied", commands.Reason.WORKER_DIFFERS.value)
    if _missed_deadline(commit, run):
        # The worker then fences the attempt, which expires the run.
        return OpResult("denied", commands.Reason.WINDOW_PASSED.value)

    command = commands.Admit(
        requested=op.binding,
        stored=binding_of(commit.head, run, attempt),
        reservation=op.reservation,
        token=fencing_token(commit.head.generation, commit.head.token_counter + 1),
        pools=_optional_set(op.pools),
        namespaces=_optional_set(op.namespaces),
        idempotent=effective_idempotent(run, commit.cache.schedule_of(run).spec, declared=_declared_by(op)),
    )
    # Any of these may have changed since the claim, and the permit is the cluster's last chance to prevent the launch.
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
        # The first reply may have been lost. Repeating it is safe: the request names the same reservation, and the
        # worker's ledger lets a reservation launch only once.
        return OpResult("granted", token=decision.token, again=True)
    assert admitted is not None
    if admitted.idempotent is False and commit.has(Feature.DECLARED_RETRIES):
        return replace(admitted, retry_list=judge_retry_list(commit, run, declared=_declared_by(op)))
    return admitted


def _missed_deadline(commit: Commit, run: Run) -> bool:
    """Return whether a run that was claimed in time is now too late to start, as after a freeze or an outage."""
    if commit.now_ms < run.start_deadline_ms:
        return False
    # One-off tasks got this check one cluster version before all other runs.
    is_one_off_task = run.is_job and not run.is_delivery
    feature = Feature.DEADLINE_AT_PERMIT if is_one_off_task else Feature.EVERY_DEADLINE_AT_PERMIT
    if not commit.has(feature):
        return False
    # Except for webhooks, the deadline limits only the first launch. `expiry_ms` is None once the work may have
    # started, so neither its retry nor a repeated request for its permit is denied. A webhook's repeated request can
    # be, and its worker then returns the unused permit.
    history = history_of(run, commit.cache.attempts(run.run_id), commit.version)
    return run_states.expiry_ms(history) is not None


def _recheck_rerun(commit: Commit, op: AdmitOp) -> OpResult | None:
    """Return a denial if a rerun could repeat the work of an earlier attempt; None if it may have its permit.

    That attempt's worker may have reconnected since the rerun was accepted. Polls are not replicated, so the owner
    passes what they show in `op.earlier`.
    A worker that is still out of contact shows nothing, so the rerun then rests on the operator's decision.
    """
    if op.earlier == "unreported":
        # The outstanding report may be a success. The rerun is only delayed: its worker fences the denied attempt,
        # and the run is claimed again.
        return OpResult("denied", AWAITS_REPORT)

    # A poll lists the earlier attempt as running. Unless the operator overrode that, this withdraws the rerun and
    # fences its attempt, so the permit must be decided again.
    run_id = op.binding.run_id
    withdraw_if_refused(commit, run_id, commit.cache.attempts(run_id), is_listed=True)
    decided = decide_permit(commit, op)
    return decided if isinstance(decided, OpResult) else None


def _enforce_once(commit: Commit, op: AdmitOp) -> OpResult | None:
    """Return a denial if the run was skipped for its period; otherwise make it a holder. No check may follow this one."""
    run = commit.cache.run(op.binding.run_id)
    assert run is not None, "its permit was decided a moment ago"
    if not is_under_once(commit, run):
        return None
    if not period_permit.skip_if_blocked(commit, run):
        period_permit.take_period(commit, run)
        return None
    denial = decide_permit(commit, op)
    assert isinstance(denial, OpResult), "its attempt is fenced"
    return denial


def _declared_by(op: AdmitOp) -> bool | None:
    return None if op.idempotent is UNSET else op.idempotent


def _enforce_not_idempotent(commit: Commit, op: AdmitOp) -> OpResult | None:
    """Return a denial if a permit under `false` could repeat an effect; otherwise store that setting on the run.

    The run may have been retried under another setting. The deployment that declares `false` cuts off the old worker's
    attempt, for example, and the cluster learns of the declaration only from this request.
    """
    run_id = op.binding.run_id
    withdraw_if_not_idempotent(commit, run_id, declared=_declared_by(op))
    decided = decide_permit(commit, op)
    if isinstance(decided, OpResult):
        return decided
    run = commit.cache.run(run_id)
    assert run is not None, "its permit was decided a moment ago"
    if run.idempotent is not False:
        # A worker that dies cannot report its declaration.
        commit.cache.put_run(replace(run, idempotent=False, revision=commit.revision))
        commit.mark_changed(f"run:{run_id}")
    return None


def fence(commit: Commit, op: FenceOp) -> OpResult:
    """Permanently rule out a permit for an attempt, at the request of its worker or after the owner's deadline.

    The worker need not be stopped or reachable: it cannot launch without a permit, and a later request is denied.
    """
    found = run_with_history(commit, op.run_id)
    if found is None:
        return OpResult("no_such_run")
    run, history = found
    attempt = find_attempt(history.attempts, op.attempt)
    if attempt is None:
        return OpResult("no_such_run")

    command = commands.Fence(why=op.why, worker=op.worker)
    fenced, decision = attempt_states.step(attempt, command, commands.NO_FACTS, now_ms=commit.now_ms)
    if isinstance(decision, PermitExists):
        # The permit came first, so the work may have launched. Only its worker can prove that it did not.
        return OpResult("permit_exists", detail={"state": decision.state.value})
    if isinstance(decision, Denied):
        return _denied_result(decision)
    assert fenced is not None
    if fenced == attempt:
        return OpResult("fenced", again=True)

    # Nothing launched, so this uses no retry. The run normally becomes Pending again.
    # The step cannot be refused: the attempt was Claimed, so its run is Active.
    after, _ = run_states.step(history, run_states.Settle(fenced), now_ms=commit.now_ms)
    cause = Cause(actor=op.worker or commit.voter, op="fence", why=op.why)
    write_transition(commit, run, history, after, cause)
    return OpResult("fenced")


def _is_held(commit: Commit, run: Run) -> bool:
    """Return whether `disable --hold` denies claims and new permits to the runs of this run's schedule.

    Claims and permits both check it, because the hold may begin between the two. A permit that was already granted
    ignores the hold, even if it is requested again: its work may have launched, so stopping it takes a cancellation.

    Every run has a schedule row. A one-off job is stored as a schedule, and a deleted schedule's row outlives its runs.
    """
    return commit.cache.schedule_of(run).is_held


def _optional_set(names: tuple[str, ...] | None) -> frozenset[str] | None:
    """Return a credential's pools or namespaces as a set. None allows all, whereas an empty set would allow none."""
    return None if names is None else frozenset(names)


def _denied_result(decision: commands.Decision) -> OpResult:
    """Return a denial with its reason, and the attempt's state if the attempt exists. Workers get only the reason.

    Callers have handled every other decision that their command can get.
    """
    assert isinstance(decision, Denied), decision
    state = {} if decision.state is None else {"state": decision.state.value}
    return OpResult("denied", decision.reason.value, detail=state)
