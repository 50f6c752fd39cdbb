"""Moves a lost worker's pod or remote job to another worker. The attempt keeps its permit, and gets no other."""

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.runs.write_run import put_attempt, run_with_history
from fencepost.runner.checkpoint.ops.attempt_ops import AdoptOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.states import attempt as attempt_states
from fencepost.runner.checkpoint.states.attempt_commands import Adopt, Denied, Facts
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit


def adopt(commit: Commit, op: AdoptOp) -> OpResult:
    """Make a worker the holder of an unfinished attempt and audit it, or deny it. The run's state is unaffected."""
    found = run_with_history(commit, op.run_id)
    before = None if found is None else find_attempt(found[1].attempts, op.attempt)
    if before is None:
        return OpResult("no_such_run")
    command = Adopt(op.worker, op.incarnation, op.ledger, op.row_revision, op.execution_id)
    facts = Facts(generation=commit.head.generation, retired=commit.cache.is_retired(op.worker, op.incarnation))
    attempt, decision = attempt_states.step(before, command, facts, now_ms=commit.now_ms)
    if isinstance(decision, Denied):
        return OpResult("denied", decision.reason.value, detail={"state": before.state.value})
    assert attempt is not None, "an adoption makes no attempt disappear"
    fact = Fact("adopted", name=before.worker, worker=op.worker, incarnation=op.incarnation)
    cause = Cause(op.worker, "adopt", fact=fact)
    if not put_attempt(commit, before, attempt, cause):
        state = attempt.state.value
        commit.audit(cause, run_id=op.run_id, attempt=op.attempt, from_state=state, to_state=state)
    return OpResult("recorded")
