"""Describes a detected rollback, and the workers that report one."""

from collections.abc import Mapping
from typing import Final

from fencepost.models.cluster import RollbackForm
from fencepost.runner.checkpoint.apply.freeze import Rollback
from fencepost.runner.ids import format_timestamp
from fencepost.runner.owner.epoch_history import RollbackReport
from fencepost.worker.protocol.history import ROLLBACK_RECOVERY

_EVIDENCE: Final = {
    "token": "has seen a fencing token that the voters have lost",
    "epoch": "has seen an owner that the voters have no record of",
    "claim": "was assigned a run although the voters have lost its earlier launch of it",
    "reported": "has a record of an earlier rollback in this generation",
}


def rollback_form(rollback: Rollback) -> RollbackForm:
    """Describe the rollback that has halted the cluster."""
    message = (
        f"The voters' data was rolled back: worker {rollback.worker} {_EVIDENCE[rollback.evidence]}. No work starts,"
        f" because it may already have run. To recover, {ROLLBACK_RECOVERY}."
    )
    return RollbackForm(rollback.worker, rollback.evidence, format_timestamp(rollback.detected_ms), message)


def report_forms(reports: Mapping[str, RollbackReport]) -> list[RollbackForm]:
    """Describe the workers that are stopped by their own evidence, in order of name."""
    return [
        RollbackForm(
            worker,
            report.evidence.kind,
            format_timestamp(report.detected_ms),
            f"Worker {worker} gets no work, because it {_EVIDENCE[report.evidence.kind]}. Other workers continue, and may"
            f" repeat work. If a voter was reverted, {ROLLBACK_RECOVERY}. If not, give the worker an empty data directory.",
        )
        for worker, report in sorted(reports.items())
    ]
