"""Groups unconfirmed attempts so that one check covers each group, and builds the requests that attest one."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from fencepost.client.lost_hosts import attested_rows, format_row, is_proved_stopped, pod_to_check, runs_elsewhere
from fencepost.client.stop_checks import kind_of_check
from fencepost.conditions import health
from fencepost.models.calls import Change
from fencepost.models.common import MAX_ATTESTED, Decided
from fencepost.models.recovery.attestations import (
    ATTEST,
    ATTEST_HOST,
    ATTEST_INCARNATION,
    AttestBody,
    AttestHostBody,
    AttestIncarnationBody,
)
from fencepost.models.runs import UnknownForm
from fencepost.models.status.cluster import StatusForm


class Situation(NamedTuple):
    """What the attempts of a group have in common.

    Attributes:
        place: identifies the host or node, the worker process, or a remote job's schedule.
        kind: see `kind_of_check`.
        is_in_contact: the worker process that started them still polls.
        was_examined: a worker has looked for their outcome, so a restart would add nothing.
    """

    place: tuple[str | None, ...]
    kind: str
    never_launched: bool
    is_proved: bool
    is_in_contact: bool
    was_examined: bool


class Testimony(NamedTuple):
    """The texts of an attestation, in the order of its request."""

    attester: str
    statement: str
    evidence: str


class Attestation(NamedTuple):
    """A request, the attempts that it covers, and the arguments of `fencepost attest` that select them."""

    call: Change[Decided]
    rows: Sequence[UnknownForm]
    selector: Sequence[str]


def group_attempts(rows: Iterable[UnknownForm], status: StatusForm) -> dict[Situation, list[UnknownForm]]:
    polling = (each for each in status.workers or () if not health.is_out_of_contact(each, status))
    in_contact = {(each.name, each.incarnation) for each in polling}
    groups: dict[Situation, list[UnknownForm]] = {}
    for row in rows:
        situation = Situation(
            place=_place_of(row),
            kind=kind_of_check(row),
            never_launched=bool(row.never_launched),
            is_proved=is_proved_stopped(row),
            is_in_contact=_process_of(row) in in_contact,
            was_examined=any(each.reason == "cannot_tell" for each in row.reports),
        )
        groups.setdefault(situation, []).append(row)
    return groups


def _place_of(row: UnknownForm) -> tuple[str | None, ...]:
    if runs_elsewhere(row) and row.host is None:
        return row.namespace, row.schedule
    # A worker's pod usually dies on a healthy node, where other workers may only be cut off.
    if row.host is None or pod_to_check(row):
        return _process_of(row)
    return (row.host,)


def _process_of(row: UnknownForm) -> tuple[str | None, str | None]:
    return row.worker, row.incarnation


def is_whole(situation: Situation, rows: Sequence[UnknownForm], listed: Iterable[UnknownForm]) -> bool:
    """Return whether the rows are all that their lost worker processes ran. One request for them retires those."""
    if situation.is_in_contact or runs_elsewhere(rows[0]) or not 1 < len(rows) <= MAX_ATTESTED:
        return False
    processes = set(map(_process_of, rows))
    theirs = [each for each in listed if _process_of(each) in processes and not runs_elsewhere(each)]
    return len(theirs) == len(rows)


def attest_together(rows: Sequence[UnknownForm], testimony: Testimony) -> Attestation:
    first, attempts = rows[0], attested_rows(rows)
    options = [word for each in attempts for word in ("--row", format_row(each))]
    if first.host is not None and not pod_to_check(first):
        of_host = ATTEST_HOST.call(AttestHostBody(first.host, *testimony, attempts))
        return Attestation(of_host, rows, ["--host", first.host, *options])
    worker, incarnation = first.worker or "", first.incarnation or ""
    of_process = ATTEST_INCARNATION.call(AttestIncarnationBody(worker, incarnation, *testimony, attempts))
    return Attestation(of_process, rows, ["--worker", worker, "--incarnation", incarnation, *options])


def attest_alone(row: UnknownForm, testimony: Testimony) -> Attestation:
    call = ATTEST.call(AttestBody(row.run_id, row.attempt, *testimony, row.row_revision))
    return Attestation(call, [row], [row.run_id, str(row.attempt), "--row-revision", str(row.row_revision)])
