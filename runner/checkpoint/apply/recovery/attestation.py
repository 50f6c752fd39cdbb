"""Attestations: recovery staff state that one attempt, or those of a lost incarnation or host, have stopped.

A restricted attester vouches only for some namespaces. The attempts of other namespaces neither block that attestation nor
appear in its result, and it retires no incarnation, because they may share the worker.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from msgspec import UNSET, to_builtins
from msgspec.structs import replace

from fencepost.models.common import MAX_ATTESTED
from fencepost.runner.checkpoint.apply.rerun.recheck import objection_to_rerun, objection_to_retry, withdraw_if_refused
from fencepost.runner.checkpoint.apply.rerun.reopen import check_rerun
from fencepost.runner.checkpoint.apply.runs.overlap import queued_behind
from fencepost.runner.checkpoint.apply.runs.write_run import (
    history_of,
    run_with_history,
    with_effective_setting,
    write_transition,
)
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import AttestHostOp, AttestIncarnationOp, AttestOp, Rerun
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states import attempt as attempt_states
from fencepost.runner.checkpoint.states import attempt_commands as commands
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt_commands import Denied
from fencepost.runner.checkpoint.states.attempt_guards import permit_expiry_ms
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.states.evidence import ALIVE, GONE, attestation_fact, liveness_detail
from fencepost.runner.checkpoint.tables.recovery import attestable
from fencepost.runner.checkpoint.tables.recovery.pool_queue import pools_held_up_by
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import format_timestamp
from fencepost.worker.protocol.kinds import TARGET_KINDS

MAX_ATTESTATION_CHARS: Final = 4096

_GroupOp = AttestIncarnationOp | AttestHostOp
_Op = AttestOp | _GroupOp


def attest(commit: Commit, op: AttestOp) -> OpResult:
    """Mark one attempt Quiesced on an attestation that it has stopped, update its run and audit it; or refuse.

    The worker's other attempts and permits are unaffected.
    """
    found = run_with_history(commit, op.run_id)
    attempt = None if found is None else find_attempt(found[1].attempts, op.attempt)
    if found is None or attempt is None:
        return OpResult("refused", "no_such_run" if found is None else "no_such_attempt")
    if _is_too_long(op):
        return OpResult("refused", "attestation_too_long")
    run, history = found
    queued = _queued_behind(commit, [run]) | _freed_pools(commit, [attempt])
    settled = _quiesce(commit, run, history, op, op.row_revision, attempt)
    if isinstance(settled, Denied):
        detail: dict[str, object] = {"state": attempt.state.value, "row_revision": attempt.revision}
        if settled.reason is commands.Reason.STILL_ALIVE:
            detail |= liveness_detail(commit.version, op.sign_of_life, [attempt])
        if settled.reason is commands.Reason.PERMIT_UNUSED:
            detail["after"] = format_timestamp(permit_expiry_ms(attempt))
        return OpResult("refused", settled.reason.value, detail=detail)
    detail = {"run_id": op.run_id, "attempt": op.attempt, "state": "Quiesced", **queued}
    detail |= _rerun_refusal(commit, op, op.run_id, settled)
    return OpResult("done", detail={**detail, "run_state": settled.value, **_skipped_while_open(commit, [run])})


def attest_incarnation(commit: Commit, op: AttestIncarnationOp) -> OpResult:
    """Attest all unconfirmed attempts of a lost incarnation atomically, and retire the incarnation.

    The request must list exactly the attestable rows at their current revisions, so that it covers only reviewed data.
    Refused with `still_open` while the incarnation may still report an attempt.
    """
    refusal = _check_request(op) or _incarnation_refusal(commit, op)
    if refusal is not None:
        return refusal
    detail = _quiesce_listed(commit, op)
    _retire_incarnations(commit, op, [(op.worker, op.incarnation)])
    return OpResult("done", detail={"worker": op.worker, "incarnation": op.incarnation, **detail})


def attest_host(commit: Commit, op: AttestHostOp) -> OpResult:
    """Attest the listed attempts of a lost host atomically, and retire their incarnations on it.

    The result counts the host's remaining attempts, which may be from another machine of the same name.
    """
    if (refusal := _check_request(op)) is not None:
        return refusal
    attempts = list(filter(attempt_states.is_attestable, _listed_attempts(commit, op)))
    if (refusal := _host_refusal(commit, op, attempts)) is not None:
        return refusal
    detail = _quiesce_listed(commit, op)
    incarnations = _retire_incarnations(commit, op, attestable.incarnations_on_host(attempts))
    retired = [{"worker": worker, "incarnation": incarnation} for worker, incarnation in incarnations]
    remaining = attestable.count_on_host(commit.tables, op.host, _namespaces(op))
    return OpResult(
        "done",
        detail={
            "host": op.host,
            **detail,
            "retired": retired,
            "remaining": remaining,
            "at": format_timestamp(commit.now_ms),
        },
    )


def is_retried_once_attested(commit: Commit, run: Run) -> bool:
    """Return whether attesting a run's Unknown attempt would be followed by a retry, as it is for idempotent work."""
    if not run.idempotent or run.state is not RunState.UNKNOWN:
        return False
    history = history_of(run, commit.cache.attempts(run.run_id), commit.version)
    run, history = with_effective_setting(run, history, commit.cache.schedule_of(run).spec)
    attested = replace(history.attempts[-1], state=AttemptState.QUIESCED, reported_status=GONE)
    after, status = run_states.step(history, run_states.Settle(attested), now_ms=commit.now_ms)
    if status is None or status.state is not RunState.PENDING:
        return False
    return objection_to_retry(after) is None and objection_to_rerun(run, after, history.attempts) is None


def _namespaces(op: _GroupOp) -> attestable.Namespaces:
    return None if op.namespaces is UNSET else op.namespaces


def _listed_attempts(commit: Commit, op: _GroupOp) -> Iterator[Attempt]:
    """Yield those of an attestation's attempts that exist in the attester's namespaces."""
    for row in op.attempts:
        run = commit.cache.run(row.run_id)
        if run is None or (op.namespaces is not UNSET and run.namespace not in op.namespaces):
            continue
        if attempt := find_attempt(commit.cache.attempts(row.run_id), row.attempt):
            yield attempt


def _quiesce_listed(commit: Commit, op: _GroupOp) -> dict[str, object]:
    """Quiesce the checked attempts of an attestation; return the fields of the result."""
    attested, runs = [], []
    queued = _queued_behind(commit, filter(None, (commit.cache.run(row.run_id) for row in op.attempts)))
    queued |= _freed_pools(commit, _listed_attempts(commit, op))
    for row in op.attempts:
        found = run_with_history(commit, row.run_id)
        assert found is not None, "it was listed a moment ago"
        run, history = found
        attempt = find_attempt(history.attempts, row.attempt)
        assert attempt is not None, "it was listed a moment ago"
        # The revision was checked above; attesting an earlier attempt of the same run may have changed it.
        settled = _quiesce(commit, run, history, op, attempt.revision, attempt)
        assert isinstance(settled, RunState), settled
        runs.append(run)
        fields = {"run_id": row.run_id, "attempt": row.attempt, "state": "Quiesced", "run_state": settled.value}
        attested.append(fields | _rerun_refusal(commit, op, row.run_id, settled))
    return {"attested": attested, **queued, **_skipped_while_open(commit, runs)}


def _rerun_refusal(commit: Commit, op: _Op, run_id: str, state: RunState) -> dict[str, str]:
    """Return the reply's `rerun_refusal` field for a run that has just been attested."""
    if state is not RunState.QUIESCED or not commit.has(Feature.UNCERTAIN_HOLDERS):
        return {}
    refusal = check_rerun(commit, Rerun(op.operation, run_id, succeeded=False, despite=None))
    return {} if refusal is None or refusal.reason is None else {"rerun_refusal": refusal.reason}


def _queued_behind(commit: Commit, runs: Iterable[Run]) -> dict[str, object]:
    """Return the reply's `queued` field: per schedule, the Pending runs that these hold up. Call it before attesting."""
    if not commit.has(Feature.UNCERTAIN_HOLDERS):
        return {}
    finishing = (run for run in runs if not is_retried_once_attested(commit, run))  # a retry keeps the overlap slot
    by_schedule = {each.schedule: each for run in finishing if (each := queued_behind(commit, run))}
    return {"queued": [to_builtins(by_schedule[name]) for name in sorted(by_schedule)]} if by_schedule else {}


def _freed_pools(commit: Commit, attempts: Iterable[Attempt]) -> dict[str, object]:
    """Return the reply's `freed_pools` field. Call it before attesting."""
    if not commit.has(Feature.UNCERTAIN_HOLDERS):
        return {}
    names = pools_held_up_by(commit.tables, attempts, commit.cache.pool)
    return {"freed_pools": names} if names else {}


def _skipped_while_open(commit: Commit, runs: Sequence[Run]) -> dict[str, object]:
    """Return the reply's `skipped` field: per schedule, the occurrences skipped while these runs were open.

    The result is empty if none were skipped, and under cluster version 1.
    """
    if not commit.has(Feature.ATTESTATION_LISTS_SKIPS):
        return {}
    oldest = {run.schedule_id: run for run in sorted(runs, key=lambda run: run.run_id, reverse=True)}
    skipped = []
    for run in sorted(oldest.values(), key=lambda run: (run.namespace, run.schedule)):
        first_ms, last_ms, count = coverage.skipped_since(commit.tables, commit.head, run, _open_since_ms(commit, run))
        if count:
            span = {"from": format_timestamp(first_ms), "to": format_timestamp(last_ms), "count": count}
            skipped.append({"schedule": f"{run.namespace}/{run.schedule}", **span})
    return {"skipped": skipped} if skipped else {}


def _open_since_ms(commit: Commit, run: Run) -> int:
    """Return when a run was created or, if it was rerun, claimed again. Skips in between were not its doing."""
    if run.reopened_after and commit.has(Feature.UNCERTAIN_HOLDERS):
        since_rerun = (each for each in commit.cache.attempts(run.run_id) if each.n > run.reopened_after)
        return min((each.claimed_ms for each in since_rerun), default=run.created_ms)
    return run.created_ms


def _check_request(op: _GroupOp) -> OpResult | None:
    """Return the refusal of a malformed attestation, else None."""
    if _is_too_long(op):
        return OpResult("refused", "attestation_too_long")
    if not all(text.strip() for text in (op.attester, op.statement, op.evidence)):
        return OpResult("refused", commands.Reason.INCOMPLETE.value)
    return OpResult("refused", "too_many_attempts") if len(op.attempts) > MAX_ATTESTED else None


def _incarnation_refusal(commit: Commit, op: AttestIncarnationOp) -> OpResult | None:
    """Return the refusal of an attestation that is stale, premature or contradicted; None if it is valid."""
    local = commit.has(Feature.LOCAL_INCARNATIONS)
    if local and (refusal := _check_none_runs_elsewhere(commit, op)):
        return refusal
    if refusal := _check_none_in_flight(commit, op, [(op.worker, op.incarnation)], local=local):
        return refusal
    attempts = attestable.of_incarnation(
        commit.tables, op.worker, op.incarnation, MAX_ATTESTED + 1, local=local, namespaces=_namespaces(op)
    )
    if not op.incarnation or not attempts:
        return OpResult("refused", "nothing_to_attest")
    return _check_rows_match(op, attempts) or _check_have_stopped(commit, op, attempts)


def _host_refusal(commit: Commit, op: AttestHostOp, attempts: Sequence[Attempt]) -> OpResult | None:
    """Like `_incarnation_refusal`, given those of the listed attempts that are attestable."""
    if not op.attempts:
        return OpResult("refused", "nothing_to_attest")
    for each in attempts:
        if each.host != op.host:
            return OpResult("refused", "other_host", detail={"run_id": each.run_id})
        if each.generation < commit.head.generation:  # a later attempt, on any host, may be missing from the backup
            return OpResult("refused", "before_restore", detail={"run_id": each.run_id})
    if op.contact is not None:
        return OpResult("refused", "in_contact", detail={"heard": op.contact})
    return (
        _check_rows_match(op, attempts)
        or _check_none_in_flight(commit, op, attestable.incarnations_on_host(attempts), local=True)
        or _check_have_stopped(commit, op, attempts)
    )


def _check_none_runs_elsewhere(commit: Commit, op: AttestIncarnationOp) -> OpResult | None:
    """Return a refusal if a listed attempt is a pod or a remote job, which does not stop with its worker."""
    for attempt in _listed_attempts(commit, op):
        if TARGET_KINDS[attempt.kind].runs_elsewhere:
            return OpResult("refused", "runs_elsewhere", detail={"run_id": attempt.run_id})
    return None


def _check_none_in_flight(
    commit: Commit, op: _GroupOp, incarnations: Sequence[tuple[str, str]], *, local: bool
) -> OpResult | None:
    """Return a refusal while one of the incarnations may still report an attempt, else None."""
    in_flight = sum(
        attestable.count_in_flight(commit.tables, *each, local=local, namespaces=_namespaces(op))
        for each in incarnations
    )
    return OpResult("refused", "still_open", detail={"open": in_flight}) if in_flight else None


def _check_rows_match(op: _GroupOp, actual: Sequence[Attempt]) -> OpResult | None:
    """Return a refusal if the attempts or their revisions differ from those listed; otherwise None."""
    listed = {(row.run_id, row.attempt): row.row_revision for row in op.attempts}
    if len(listed) != len(op.attempts) or listed.keys() != {(each.run_id, each.n) for each in actual}:
        return OpResult("refused", "list_changed", detail={"attempts": _row_revisions(actual[:MAX_ATTESTED])})
    changed = [each for each in actual if listed[each.run_id, each.n] != each.revision]
    if changed:
        return OpResult("refused", commands.Reason.ROW_CHANGED.value, detail={"attempts": _row_revisions(changed)})
    return None


def _check_have_stopped(commit: Commit, op: _GroupOp, attempts: Sequence[Attempt]) -> OpResult | None:
    """Return a refusal while a stalled worker could use a permit, or for a sign of life that is not overridden."""
    until_ms = max(map(permit_expiry_ms, attempts))
    if commit.now_ms <= until_ms:
        return OpResult("refused", commands.Reason.PERMIT_UNUSED.value, detail={"after": format_timestamp(until_ms)})
    alive = [each for each in attempts if each.reported_status == ALIVE]
    if op.despite is not None or (not alive and op.sign_of_life is None):
        return None
    detail = liveness_detail(commit.version, op.sign_of_life, alive, of_incarnation=True)
    return OpResult("refused", commands.Reason.STILL_ALIVE.value, detail=detail)


def _quiesce(
    commit: Commit, run: Run, history: run_states.RunHistory, op: _Op, row_revision: int, attempt: Attempt
) -> RunState | Denied:
    """Store and audit one attempt as Quiesced, update its run and return the run's state; or return the denial."""
    owner_evidence = op.sign_of_life if isinstance(op, AttestOp) else None
    command = commands.Attest(op.attester, op.statement, op.evidence, row_revision, op.despite, owner_evidence)
    attested, decision = attempt_states.step(
        attempt, command, commands.Facts(version=commit.version), now_ms=commit.now_ms
    )
    if isinstance(decision, Denied):
        return decision
    assert attested is not None
    run, history = with_effective_setting(run, history, commit.cache.schedule_of(run).spec)
    after, status = run_states.step(history, run_states.Settle(attested), now_ms=commit.now_ms)
    assert status is not None, "a run follows its attempts"
    covers_incarnation = isinstance(op, AttestIncarnationOp) and op.namespaces is UNSET
    fact = attestation_fact(command, attempt.incarnation if covers_incarnation else None)
    if isinstance(op, AttestHostOp):
        fact = replace(fact, host=op.host)
    write_transition(commit, run, history, after, Cause(op.operation.principal, "attest", fact=fact))
    if status.state is not RunState.PENDING:
        return status.state
    withdraw_if_refused(commit, run.run_id, history.attempts)  # a lost attempt may have reported success
    stored = commit.cache.run(run.run_id)
    assert stored is not None, "it was written a moment ago"
    return stored.state


def _is_too_long(op: _Op) -> bool:
    """Return whether attester, statement and evidence together exceed MAX_ATTESTATION_CHARS."""
    return len(op.attester) + len(op.statement) + len(op.evidence) > MAX_ATTESTATION_CHARS


def _row_revisions(attempts: Sequence[Attempt]) -> list[dict[str, object]]:
    """Return the run ID, number and row revision of each attempt, for a refusal's detail."""
    return [{"run_id": each.run_id, "attempt": each.n, "row_revision": each.revision} for each in attempts]


def _retire_incarnations(
    commit: Commit, op: _GroupOp, incarnations: Sequence[tuple[str, str]]
) -> Sequence[tuple[str, str]]:
    """Retire the incarnations, unless the attester is restricted; return those that were retired."""
    if op.namespaces is not UNSET:
        return ()
    for worker, incarnation in incarnations:
        _retire_incarnation(commit, worker, incarnation)
    return incarnations


def _retire_incarnation(commit: Commit, worker: str, incarnation: str) -> None:
    """Record the incarnation as retired, which denies it further claims. An empty incarnation is ignored."""
    if not incarnation:
        return  # a placeholder created by a restore has no claim
    row = (worker, incarnation, commit.now_ms, commit.revision)
    commit.db.execute("INSERT OR IGNORE INTO retired (worker, incarnation, at_ms, revision) VALUES (?, ?, ?, ?)", row)
    commit.mark_changed(f"incarnation:{worker}/{incarnation}")


CHANGES: Final[Handlers] = {AttestOp: attest, AttestIncarnationOp: attest_incarnation, AttestHostOp: attest_host}
