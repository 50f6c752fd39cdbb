"""Turns a worker's requests into operations, and their results into its answers. Pure."""

from collections.abc import Iterable
from typing import Final, Literal, get_args

from msgspec import UNSET, MsgspecError, json
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, FenceOp, ReportOp
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.states.attempt_commands import EXIT
from fencepost.runner.checkpoint.states.stop_result import result_from_evidence
from fencepost.worker.protocol import (
    AFTER_STOP,
    CUT_OFF,
    KILL,
    KILLED_EXIT_CODES,
    Answer,
    Answers,
    AnyReport,
    ConfirmStopped,
    FenceRequest,
    Finish,
    PermitRequest,
)
from fencepost.worker.protocol.history import HistoryMark
from fencepost.worker.protocol.returned import MAX_RESULT_BYTES, NOT_ENCODABLE, TOO_LARGE, Returned

AnswerKind = Literal["granted", "denied", "permit_exists", "fenced", "recorded", "evidence", "no_such_run"]

_ANSWER_KINDS: Final[dict[str, AnswerKind]] = {kind: kind for kind in get_args(AnswerKind)}


def permit_op(principal: Principal, request: PermitRequest) -> AdmitOp:
    """Build a permit operation. The worker is the authenticated principal, not the one in the binding.

    The operation carries the credential's pool and namespace restrictions.
    """
    return AdmitOp(
        worker=principal.name,
        binding=request.binding,
        reservation=request.reservation,
        pools=_sorted_names(principal.pools),
        namespaces=_sorted_names(principal.namespaces),
        idempotent=request.idempotent,
    )


def _sorted_names(names: frozenset[str] | None) -> tuple[str, ...] | None:
    """Return the names as a sorted tuple, preserving None (unrestricted)."""
    return None if names is None else tuple(sorted(names))


def fence_op(worker: str, request: FenceRequest) -> FenceOp:
    """Build the op that fences an attempt at its worker's request."""
    return FenceOp(request.binding.run_id, request.binding.attempt, "worker_asked", worker=worker)


def report_op(worker: str, report: AnyReport, version: int = VERSION) -> ReportOp:
    """Build the op that records a report. A stop from a worker or ledger before 0.3 has its result only in its text."""
    if isinstance(report, ConfirmStopped) and report.result is UNSET:
        report = replace(report, result=result_from_evidence(report.evidence, report.exit_code))
    if isinstance(report, Finish):
        report = _with_cut_off(report)
        if report.returned is not UNSET:
            # The cluster must record the outcome even if its version cannot store the value.
            is_kept = Feature.STORED_RESULTS.is_in(version)
            report = replace(report, returned=_storable(report.returned) if is_kept else UNSET)
    return ReportOp(worker, report)


def _storable(returned: Returned) -> Returned:
    """Replace a value that is too large or unreadable with its problem. Denying the report would lose the success."""
    if returned.problem is not None:
        return replace(returned, value="")
    if len(returned.value.encode()) > MAX_RESULT_BYTES:
        return Returned(problem=TOO_LARGE)
    try:
        json.decode(returned.value)
    except MsgspecError, RecursionError:
        return Returned(problem=NOT_ENCODABLE, detail="the worker reported invalid JSON")
    return returned


def _with_cut_off(finish: Finish) -> Finish:
    """Mark the cut-offs that workers do not report as such. `on_exit_codes` can still make an exit a request."""
    if finish.reason == EXIT and finish.exit_code in KILLED_EXIT_CODES and finish.failure_kind is UNSET:
        return replace(finish, failure_kind=CUT_OFF, stop_cause=KILL)
    if finish.retry_request == AFTER_STOP and finish.retry_after_ms is None:
        # A worker or ledger before 0.12 has `raise_if_cancelled` as a request. Only `RetryLater` comes with a delay.
        return replace(finish, failure_kind=CUT_OFF, retry_request=UNSET)
    return finish


def to_answers(results: Iterable[OpResult], *, refused: AnswerKind, mark: HistoryMark | None = None) -> Answers:
    """Convert results to protocol answers. Result kinds that the protocol lacks become `refused`; permits get `mark`."""
    return Answers(
        [
            Answer(
                _ANSWER_KINDS.get(result.kind, refused),
                result.reason,
                result.token,
                mark if mark and result.token else UNSET,
            )
            for result in results
        ]
    )
