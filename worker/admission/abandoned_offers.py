"""Settles the rows of offers that a crash or a fence abandoned, when the worker cannot know whether they have permits.

Such a row must not be reported like others: its attempt may not exist, or may be running on another worker.
Voters of every release answer the two requests that this takes.
"""

from collections.abc import Sequence
from typing import Final

from fencepost.worker.admission.client import Admission
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.row import ConfirmOffer, DiscardOffer, LedgerRow
from fencepost.worker.protocol import VERSION, Answer, FenceRequest, Fences, PermitRequest, Permits
from fencepost.worker.protocol.offers import SUPERSEDED

_NO_PERMIT: Final = frozenset({"fenced", "no_such_run", "worker_differs"})
"""The kinds and reasons of answers which prove that this worker has no permit for the attempt."""
_UNDECIDED: Final = frozenset({"rollback", "cannot_be_applied", SUPERSEDED})
"""The denials that the owner gives without looking at the attempt."""


async def settle_offers(
    rows: Sequence[LedgerRow], admission: Admission, incarnation: Incarnation
) -> list[ConfirmOffer | DiscardOffer | None]:
    """Return each row's ledger command, or None if the owner must be asked again. Raises RequestFailed."""
    lineage = (incarnation.lineage.cluster_id, incarnation.lineage.generation)
    fences = [FenceRequest(row.binding) for row in rows]
    answers = list(await admission.fences(Fences(VERSION, incarnation.next_number(), fences, *lineage)))
    # A fence does not reveal whose permit exists. A permit request does, and can no longer create one.
    permitted = [index for index, answer in enumerate(answers) if answer.kind == "permit_exists"]
    if permitted:
        requests = [PermitRequest(rows[index].binding, rows[index].reservation, offered=True) for index in permitted]
        holders = await admission.permits(Permits(VERSION, incarnation.next_number(), requests, *lineage))
        for index, answer in zip(permitted, holders, strict=True):
            answers[index] = answer
    return [_command_for(row, answer) for row, answer in zip(rows, answers, strict=True)]


def _command_for(row: LedgerRow, answer: Answer) -> ConfirmOffer | DiscardOffer | None:
    if answer.kind in _NO_PERMIT or answer.reason in _NO_PERMIT:
        return DiscardOffer(row.reservation)
    if answer.reason in _UNDECIDED:
        return None
    return ConfirmOffer(row.reservation)
