"""Selects the attempts that one attestation for a host or an incarnation covers. The state machine checks them again."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.client.formatting import plural
from fencepost.client.grouping import group_by
from fencepost.conditions import health
from fencepost.models.common import MAX_ATTESTED, BulkAction
from fencepost.models.recovery.attestations import Attested, AttestedAttempt, AttestedBody, HostAttested
from fencepost.models.recovery.recovery_advice import PodCheck, RecoveryAdvice, advice_for, cause_check
from fencepost.models.rerun.marks import Mark
from fencepost.models.runs import AttemptInFull, UnknownForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.wording import abbreviate
from fencepost.worker.protocol.kinds import TARGET_KINDS
from fencepost.worker.protocol.worker_pod import WorkerPod

UNKNOWN_PAGE: Final = 200
"""A restore can leave thousands of attempts, and the owner does nothing else while it builds a page of them."""
_RUN_ELSEWHERE: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if row.runs_elsewhere)


@dataclass(frozen=True, slots=True)
class HostPreview:
    """The attempts that an attestation for a host would cover.

    Attributes:
        warnings: sentences on the attempts that it leaves out, and on signs that the host is up.
    """

    covered: Sequence[UnknownForm]
    warnings: Sequence[str]


def runs_elsewhere(row: UnknownForm) -> bool:
    """Return whether the attempt is a pod or a remote job, which does not stop with its worker's host."""
    return row.kind in _RUN_ELSEWHERE


def recovery_advice(row: UnknownForm) -> RecoveryAdvice:
    return advice_for(row.engine, is_restored=row.restored, in_pod=bool(row.worker_pod))


def pod_to_check(row: UnknownForm) -> WorkerPod | None:
    """Return the pod whose container's exit shows that the run has stopped. After a restore, no single pod does."""
    return None if row.restored else row.worker_pod or None


def group_by_pod_worker(rows: Iterable[UnknownForm]) -> list[list[UnknownForm]]:
    """Group the attempts that ran in pods by worker process. A pod's restarted container needs a check of its own."""
    return group_by(filter(pod_to_check, rows), lambda row: (row.worker, row.incarnation))


def is_proved_stopped(row: UnknownForm) -> bool:
    """Return whether the attempt's own ledger has reported a proof of its stop, and no restore hides a later attempt."""
    return not row.restored and has_proof_of_stop(row)


def has_proof_of_stop(attempt: UnknownForm | AttemptInFull) -> bool:
    return any(each.code == "quiet" and each.same_ledger is not False for each in attempt.reports)


def cause_checks(attempts: Iterable[UnknownForm | AttemptInFull]) -> list[PodCheck]:
    """Return how to find out what stopped the attempts that were proved stopped in a worker's pod, once per pod."""
    pods = dict.fromkeys(each.worker_pod for each in attempts if each.worker_pod and _was_found_stopped(each))
    return [check for pod in pods if (check := cause_check(pod))]


def _was_found_stopped(attempt: UnknownForm | AttemptInFull) -> bool:
    """Leave out work that its worker stopped at a timeout or shutdown, whose cause is known."""
    if attempt.reason in {"proved_quiet", "process_exited"}:  # the proof resolved it, and is not among its reports
        return True
    return has_proof_of_stop(attempt) and not any(each.reason == "interrupted" for each in attempt.reports)


def preview_host(host: str, rows: Iterable[UnknownForm], status: StatusForm | None) -> HostPreview:
    """Divide the host's attempts among `rows`. `status` has the owner's list of workers, if that is available."""
    workers = [each for each in status.workers or () if not health.is_out_of_contact(each, status)] if status else []
    in_contact = {(each.name, each.incarnation) for each in workers}
    covered, restored, alive = list[UnknownForm](), 0, 0
    for row in (each for each in rows if each.host == host):
        if row.restored:
            restored += 1
        elif (row.worker, row.incarnation) in in_contact and not runs_elsewhere(row):
            alive += 1
        else:
            covered.append(row)
    omitted = (
        (restored, "from before a restore, whose runs may have continued on any host"),
        (alive, "whose worker is still in contact"),
        (max(len(covered) - MAX_ATTESTED, 0), f"beyond the limit of {MAX_ATTESTED}; repeat for the rest"),
    )
    warnings = [f"Not covered: {plural(count, 'attempt')} {why}." for count, why in omitted if count]
    names = [each.name for each in workers if each.host == host]
    if names and covered and all(map(pod_to_check, covered)):
        pods = abbreviate(sorted({row.worker_pod.label for row in covered if row.worker_pod}))
        warnings.append(
            f"Node {host} is up. Before you attest, check that the worker's container has exited in {pods}."
        )
    elif names:
        warnings.append(
            f"A host named {host} is up: {', '.join(names)} {'is' if len(names) == 1 else 'are'} in contact from it."
            " Jobs can outlive a restarted worker, so first check there that none of these is still running."
        )
    return HostPreview(covered[:MAX_ATTESTED], warnings)


def attested_rows(rows: Iterable[UnknownForm]) -> tuple[AttestedBody, ...]:
    return tuple(AttestedBody(row.run_id, row.attempt, row.row_revision) for row in rows)


def format_row(row: AttestedBody) -> str:
    """Return `RUN:N:REVISION`."""
    return f"{row.run_id}:{row.attempt}:{row.row_revision}"


def bulk_rerun(attested: HostAttested) -> BulkAction:
    """Return the command that reruns an attestation's runs, and none of an earlier host with the same name."""
    filters = ("--host", attested.host, "--state", "Quiesced", "--ended-since", attested.at)
    caution = "this runs each of them again, including any whose work was done"
    return BulkAction(verb="rerun", filters=filters, caution=caution).offered(shared_mark(attested.attested))


def shared_mark(attempts: Iterable[Attested | AttestedAttempt]) -> Mark | None:
    """Return a mark for all the reruns of one response. They were offered in the same state, so the latest fits each."""
    return max((Mark.parse(each.action.mark) for each in attempts if each.action and each.action.mark), default=None)
