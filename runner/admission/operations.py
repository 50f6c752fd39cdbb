"""Turns a worker's requests into operations, and their results into its answers. Pure."""

from collections.abc import Iterable
from typing import Final, Literal, get_args

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, FenceOp, ReportOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.states.stop_result import result_from_evidence
from fencepost.worker.protocol import Answer, Answers, AnyReport, ConfirmStopped, FenceRequest, PermitRequest
from fencepost.worker.protocol.history import HistoryMark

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


def report_op(worker: str, report: AnyReport) -> ReportOp:
    """Build the op that records a report. A stop from a worker or ledger before 0.3 has its result only in its text."""
    if isinstance(report, ConfirmStopped) and report.result is UNSET:
        report = replace(report, result=result_from_evidence(report.evidence, report.exit_code))
    return ReportOp(worker, report)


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
