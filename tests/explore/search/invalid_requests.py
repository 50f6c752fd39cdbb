"""Invalid requests that the checkpoint must reject in every state."""

from collections.abc import Iterator

from msgspec.structs import replace

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ReportOp
from fencepost.runner.checkpoint.ops.management_ops import AttestOp
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.worker.protocol import Binding, CannotTell
from tests.explore.search.checkpoint import RECOVERY, MemoizedCheckpoint

ASKABLE = (AttemptState.CLAIMED, AttemptState.ADMITTED)
WATCHED = (AttemptState.ADMITTED, AttemptState.ACCEPTED, AttemptState.CANCELLING)
ATTESTABLE = (AttemptState.UNKNOWN, AttemptState.CANCELLING)


def check_rejections(checkpoint: MemoizedCheckpoint, number: int) -> Iterator[str]:
    """Yield a violation for each invalid request that a state accepts."""
    view = checkpoint.view(number)
    for run_id, attempts in view.attempts.items():
        for attempt in attempts:
            if attempt.state in ASKABLE:
                binding = binding_of(view.head, view.runs[run_id], attempt)
                for why, op in _invalid_permit_requests(attempt, binding):
                    if _answer(checkpoint, number, op) == "granted":
                        yield f"invariant 1: a permit of {attempt.state.value} is granted {why}"
            if attempt.state in WATCHED and _answer(checkpoint, number, _cannot_tell(attempt)) == "recorded":
                yield f"rule: {attempt.state.value} becomes Unknown on another ledger's report"
            if (
                attempt.state in ATTESTABLE
                and _answer(checkpoint, number, _attest(attempt, attempt.revision + 1)) == "done"
            ):
                yield "rule: attested at another revision than the row's"
            stopping = attempt.state is AttemptState.CANCELLING and not attempt.unresolved
            if stopping and _answer(checkpoint, number, _attest(attempt, attempt.revision)) == "done":
                yield "rule: attested while its stop may still be confirmed"


def _invalid_permit_requests(attempt: Attempt, binding: Binding) -> Iterator[tuple[str, AdmitOp]]:
    """Yield permit requests that each have one wrong field, with a description."""
    mine = attempt.reservation or "x"
    yield "to another incarnation", AdmitOp(attempt.worker, replace(binding, incarnation="other"), mine)
    yield "to another worker", AdmitOp("other", binding, mine)
    yield "for another generation", AdmitOp(attempt.worker, replace(binding, generation=0), mine)
    yield "for other work", AdmitOp(attempt.worker, replace(binding, digest="other"), mine)
    if attempt.token is not None:
        yield "to another reservation", AdmitOp(attempt.worker, binding, "other")


def _attest(attempt: Attempt, row_revision: int) -> AttestOp:
    return AttestOp(RECOVERY, attempt.run_id, attempt.n, "Rita", "gone", "ticket 7", row_revision)


def _cannot_tell(attempt: Attempt) -> ReportOp:
    """Build an unknown-outcome report from a ledger that does not hold the attempt."""
    of = {"run_id": attempt.run_id, "attempt": attempt.n, "incarnation": attempt.incarnation}
    return ReportOp(attempt.worker, CannotTell(**of, ledger="other"))


def _answer(checkpoint: MemoizedCheckpoint, number: int, op: ops.Op) -> str:
    """Return the kind of result that an operation has on the interned checkpoint `number`."""
    return checkpoint.apply(number, checkpoint.numbered.number(op)).result.kind
