"""The workers that held an attempt before it was adopted. One that was only partitioned may still report its result."""

from typing import Final

import msgspec
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_commands import Adopt

MAX_FORMER_HOLDERS: Final = 32

Holder = tuple[str, str]
"""A worker's name and ledger ID."""


class _AdoptedFrom(msgspec.Struct, frozen=True):
    """The JSON in `Attempt.adopted_from`.

    Attributes:
        worker: the worker of the claim, from which `tables.events` derives its audit event; likewise `incarnation`.
        holders: the last `MAX_FORMER_HOLDERS` holders before the current one, oldest first.
    """

    worker: str
    incarnation: str
    holders: tuple[Holder, ...] = ()


_decoder: Final = msgspec.json.Decoder(_AdoptedFrom)


def former_holders(attempt: Attempt) -> tuple[Holder, ...]:
    """Return an attempt's earlier holders, oldest first."""
    return () if attempt.adopted_from is None else _decoder.decode(attempt.adopted_from).holders


def former_workers(attempt: Attempt) -> list[str]:
    """Return the names of an attempt's earlier holders, without that of its current one."""
    return [worker for worker, _ in former_holders(attempt) if worker != attempt.worker]


def may_be_stopped_by_another(attempt: Attempt, version: int) -> bool:
    """Return whether a holder that has not received the cancellation may mistake its effect for a failure.

    That includes the current holder, which may have taken the attempt back from the one that stopped the work.
    """
    is_shared = attempt.state is AttemptState.CANCELLING and attempt.adopted_from is not None
    return is_shared and Feature.ADOPTED_CANCELLATIONS.is_in(version)


def with_adopter(attempt: Attempt, adopt: Adopt) -> Attempt:
    """Return the attempt with its new holder, and with the adopter's execution ID if none was recorded."""
    stored = attempt.adopted_from
    before = _AdoptedFrom(attempt.worker, attempt.incarnation) if stored is None else _decoder.decode(stored)
    holders = (*before.holders, (attempt.worker, attempt.ledger))
    former = [each for each in holders if each != (adopt.worker, adopt.ledger)][-MAX_FORMER_HOLDERS:]
    if attempt.execution_id is None and adopt.execution_id is not None:
        attempt = replace(attempt, execution_id=adopt.execution_id, started_ms=attempt.admitted_ms)
    return replace(
        attempt,
        worker=adopt.worker,
        incarnation=adopt.incarnation,
        ledger=adopt.ledger,
        handed_over_by=None,
        adopted_from=msgspec.json.encode(replace(before, holders=tuple(former))).decode(),
    )
