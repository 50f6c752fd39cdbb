"""Conditions of voters whose data was rolled back."""

from collections.abc import Iterator
from typing import Final

from fencepost.conditions.definition import Catalog, Finding
from fencepost.manual import cite
from fencepost.models.status.cluster import RollbackForm, StatusForm

_RECOVERY: Final = (
    "all voters, then run `fencepost backup --from` on the newest data directory and `fencepost restore`"
    f" (see {cite('docs/incidents/data-rolled-back.md')})."
)
_EVIDENCE: Final = {
    "token": "has seen a fencing token that the voters have lost",
    "epoch": "has seen an owner that the voters have no record of",
    "claim": "has launched an attempt that the voters have no record of",
}

catalog: Final = Catalog()


@catalog.define(
    "rollback",
    "critical",
    subject="cluster",
    cause="A worker proved that the voters have lost records of work that ran, as when a voter's VM is reverted to a"
    " snapshot. No work starts until a restore, because it could run twice.",
    next_step=f"Stop {_RECOVERY}",
    notify_after_s=0.0,
)
def _rollback(status: StatusForm) -> Iterator[Finding]:
    if (rollback := status.rollback) is not None:
        yield Finding(
            f"The voters' data was rolled back: {rollback.worker} {_describe(rollback)}."
            " No work starts, because it may already have run."
        )


@catalog.define(
    "rollback_reported",
    "critical",
    subject="worker",
    cause="A worker reports that the voters have lost records, as when a VM is reverted. The report cannot be verified,"
    " and the worker's credential is limited to some pools or namespaces, so only that worker gets no work.",
    next_step=f"If no voter was reverted, give the worker an empty data directory. Otherwise stop {_RECOVERY}",
    notify_after_s=0.0,
)
def _rollback_reported(status: StatusForm) -> Iterator[Finding]:
    for report in status.rollback_reports or () if status.rollback is None else ():
        cause = f"Possible rollback: {{}} {_describe(report)}, and gets no work. Other workers may repeat work."
        yield Finding(cause, report.worker, label=report.worker)


def _describe(rollback: RollbackForm) -> str:
    return _EVIDENCE.get(rollback.evidence, "has a record of an earlier rollback in this generation")
