"""Attestations: recovery staff state that one attempt, or all attempts of a lost incarnation, have stopped."""

from collections.abc import Sequence
from typing import Final

from fencepost.models.common import MAX_ATTESTED
from fencepost.runner.checkpoint.apply.write_run import run_with_history, write_transition
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import AttestIncarnationOp, AttestOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, Run, RunState
from fencepost.runner.checkpoint.states import attempt as attempt_states
from fencepost.runner.checkpoint.states import attempt_commands as commands
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt_commands import Denied
from fencepost.runner.checkpoint.states.attempt_guards import permit_expiry_ms
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.states.evidence import ALIVE, attestation_fact, liveness_detail
from fencepost.runner.checkpoint.tables import attestable, coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import format_timestamp

MAX_ATTESTATION_CHARS: Final = 4096

_Op = AttestOp | AttestIncarnationOp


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
    settled = _quiesce(commit, run, history, op, op.row_revision, attempt)
    if isinstance(settled, Denied):
        detail: dict[str, object] = {"state": attempt.state.value, "row_revision": attempt.revision}
        if settled.reason is commands.Reason.STILL_ALIVE:
            detail |= liveness_detail(commit.version, op.heard, [attempt])
        if settled.reason is commands.Reason.PERMIT_UNUSED:
            detail["after"] = format_timestamp(permit_expiry_ms(attempt))
        return OpResult("refused", settled.reason.value, detail=detail)
    detail = {"run_id": op.run_id, "attempt": op.attempt, "state": "Quiesced"}
    return OpResult("done", detail={**detail, "run_state": settled.value, **_skipped_while_open(commit, [run])})


def attest_incarnation(commit: Commit, op: AttestIncarnationOp) -> OpResult:
    """Attest all unconfirmed attempts of a lost incarnation atomically, and retire the incarnation.

    The request must list exactly the attestable rows at their current revisions, so that it covers only reviewed data.
    Refused with `still_open` while the incarnation may still report an attempt.
    """
    refusal = _incarnation_refusal(commit, op)
    if refusal is not None:
        return refusal
    attested, runs = [], []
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
        attested.append({"run_id": row.run_id, "attempt": row.attempt, "state": "Quiesced", "run_state": settled.value})
    _retire_incarnation(commit, op.worker, op.incarnation)
    detail = {"worker": op.worker, "incarnation": op.incarnation, "attested": attested}
    return OpResult("done", detail={**detail, **_skipped_while_open(commit, runs)})


def _skipped_while_open(commit: Commit, runs: Sequence[Run]) -> dict[str, object]:
    """Return the reply's `skipped` field: per schedule, the occurrences skipped while these runs were open.

    The result is empty if none were skipped, and under cluster version 1.
    """
    if not commit.has(Feature.ATTESTATION_LISTS_SKIPS):
        return {}
    oldest = {run.schedule_id: run for run in sorted(runs, key=lambda run: run.run_id, reverse=True)}
    skipped = []
    for run in sorted(oldest.values(), key=lambda run: (run.namespace, run.schedule)):
        first_ms, last_ms, count = coverage.skipped_since(commit.tables, commit.head, run)
        if count:
            span = {"from": format_timestamp(first_ms), "to": format_timestamp(last_ms), "count": count}
            skipped.append({"schedule": f"{run.namespace}/{run.schedule}", **span})
    return {"skipped": skipped} if skipped else {}


def _incarnation_refusal(commit: Commit, op: AttestIncarnationOp) -> OpResult | None:
    """Return the refusal of an attestation that is malformed, stale, premature or contradicted; None if it is valid."""
    if _is_too_long(op):
        return OpResult("refused", "attestation_too_long")
    if not all(text.strip() for text in (op.attester, op.statement, op.evidence)):
        return OpResult("refused", commands.Reason.INCOMPLETE.value)
    if len(op.attempts) > MAX_ATTESTED:
        return OpResult("refused", "too_many_attempts")
    in_flight = attestable.count_in_flight(commit.tables, op.worker, op.incarnation)
    return (
        OpResult("refused", "still_open", detail={"open": in_flight})
        if in_flight
        else _check_rows_match(commit, op) or _check_permits_expired(commit, op) or _check_not_alive(commit, op)
    )


def _check_rows_match(commit: Commit, op: AttestIncarnationOp) -> OpResult | None:
    """Return a refusal if there are no attestable rows or they differ from those listed; otherwise None."""
    actual = attestable.of_incarnation(commit.tables, op.worker, op.incarnation, MAX_ATTESTED + 1)
    if not op.incarnation or not actual:
        return OpResult("refused", "nothing_to_attest")
    listed = {(row.run_id, row.attempt): row.row_revision for row in op.attempts}
    if len(listed) != len(op.attempts) or listed.keys() != {(each.run_id, each.n) for each in actual}:
        return OpResult("refused", "list_changed", detail={"attempts": _row_revisions(actual[:MAX_ATTESTED])})
    changed = [each for each in actual if listed[each.run_id, each.n] != each.revision]
    if changed:
        return OpResult("refused", commands.Reason.ROW_CHANGED.value, detail={"attempts": _row_revisions(changed)})
    return None


def _check_permits_expired(commit: Commit, op: AttestIncarnationOp) -> OpResult | None:
    """Return a refusal while a stalled worker could still use one of the permits, else None."""
    rows = attestable.of_incarnation(commit.tables, op.worker, op.incarnation, MAX_ATTESTED)
    until_ms = max(map(permit_expiry_ms, rows))
    if commit.now_ms > until_ms:
        return None
    return OpResult("refused", commands.Reason.PERMIT_UNUSED.value, detail={"after": format_timestamp(until_ms)})


def _check_not_alive(commit: Commit, op: AttestIncarnationOp) -> OpResult | None:
    """Return a refusal if a job or its worker was last seen alive and the attester gave no override, else None."""
    if op.despite is not None:
        return None
    rows = attestable.of_incarnation(commit.tables, op.worker, op.incarnation, MAX_ATTESTED)
    alive = [each for each in rows if each.last_word == ALIVE]
    if not alive and op.heard is None:
        return None
    detail = liveness_detail(commit.version, op.heard, alive, of_incarnation=True)
    return OpResult("refused", commands.Reason.STILL_ALIVE.value, detail=detail)


def _quiesce(
    commit: Commit, run: Run, history: run_states.RunHistory, op: _Op, row_revision: int, attempt: Attempt
) -> RunState | Denied:
    """Store and audit one attempt as Quiesced, update its run and return the run's state; or return the denial."""
    owner_evidence = op.heard if isinstance(op, AttestOp) else None
    command = commands.Attest(op.attester, op.statement, op.evidence, row_revision, op.despite, owner_evidence)
    attested, decision = attempt_states.step(
        attempt, command, commands.Facts(version=commit.version), now_ms=commit.now_ms
    )
    if isinstance(decision, Denied):
        return decision
    assert attested is not None
    after, status = run_states.step(history, run_states.Settle(attested), now_ms=commit.now_ms)
    assert status is not None, "a run follows its attempts"
    fact = attestation_fact(command, None if isinstance(op, AttestOp) else op.incarnation)
    write_transition(commit, run, history, after, Cause(op.operation.principal, "attest", fact=fact))
    return status.state


def _is_too_long(op: _Op) -> bool:
    """Return whether attester, statement and evidence together exceed MAX_ATTESTATION_CHARS."""
    return len(op.attester) + len(op.statement) + len(op.evidence) > MAX_ATTESTATION_CHARS


def _row_revisions(attempts: Sequence[Attempt]) -> list[dict[str, object]]:
    """Return the run ID, number and row revision of each attempt, for a refusal's detail."""
    return [{"run_id": each.run_id, "attempt": each.n, "row_revision": each.revision} for each in attempts]


def _retire_incarnation(commit: Commit, worker: str, incarnation: str) -> None:
    """Record the incarnation as retired, which denies it further claims. An empty incarnation is ignored."""
    if not incarnation:
        return  # a placeholder created by a restore has no claim
    row = (worker, incarnation, commit.now_ms, commit.revision)
    commit.db.execute("INSERT OR IGNORE INTO retired (worker, incarnation, at_ms, revision) VALUES (?, ?, ?, ?)", row)
    commit.mark_changed(f"incarnation:{worker}/{incarnation}")


CHANGES: Final[Handlers] = {AttestOp: attest, AttestIncarnationOp: attest_incarnation}
