"""The workers that held an attempt before another adopted it.

An attempt's holder is the worker, with its ledger (its durable record of attempts), that follows the work and reports
on it. Pods and remote jobs outlive a lost worker, so another can adopt them. The adopter gets no permit, and so cannot
launch them again.

Adoption does not assume that the earlier holder is dead. One that was only partitioned still follows the same work, so
it is remembered, and its result is accepted too.
"""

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
        worker: the worker of the claim, from which `tables.access.events` derives its audit event; likewise `incarnation`.
        holders: the last `MAX_FORMER_HOLDERS` holders before the current one, oldest first.
    """

    worker: str
    incarnation: str
    holders: tuple[Holder, ...] = ()


_decoder: Final = msgspec.json.Decoder(_AdoptedFrom)


def former_holders(attempt: Attempt) -> tuple[Holder, ...]:
    """Return an attempt's earlier holders, oldest first."""
    if attempt.adopted_from is None:
        return ()
    return _decoder.decode(attempt.adopted_from).holders


def former_workers(attempt: Attempt) -> list[str]:
    """Return the names of the other workers that held an attempt. The current one may have, with an earlier ledger.

    Callers use them to choose whose polls and reports to consider. A result must also match `former_holders`, because a
    name does not show which ledger observed the work.
    """
    return [worker for worker, _ledger in former_holders(attempt) if worker != attempt.worker]


def may_be_stopped_by_another(attempt: Attempt, version: int) -> bool:
    """Return whether a reported failure may really be the effect of a cancellation.

    Only the holder at the time receives the stop request. Any other sees the work die, and reports a failure. That
    includes the current holder, which may have taken the attempt back from the one that stopped the work.

    True makes the attempt Cancelled instead of Failed. Neither is retried, because the run is already cancelled.
    """
    if attempt.state is not AttemptState.CANCELLING:
        return False
    was_adopted = attempt.adopted_from is not None
    return was_adopted and Feature.ADOPTED_CANCELLATIONS.is_in(version)


def with_adopter(attempt: Attempt, adopt: Adopt) -> Attempt:
    """Return the attempt with its new holder. Its permit, and any recorded execution ID, stay as they are.

    The guards have checked that this is an unfinished pod or remote job with a permit, and that its row is unchanged
    since the owner judged it an orphan. `apply.runs.admission` denies every later permit request for an adopted attempt.
    """
    if attempt.execution_id is None and adopt.execution_id is not None:
        # The adopter found work whose launch was never reported. The permit's time stands in for the unknown start.
        attempt = replace(attempt, execution_id=adopt.execution_id, started_ms=attempt.admitted_ms)
    return replace(
        attempt,
        worker=adopt.worker,
        incarnation=adopt.incarnation,
        ledger=adopt.ledger,
        handed_over_by=None,  # the attempt no longer waits for a restarting worker
        adopted_from=_encode_former_holders(attempt, adopt),
    )


def _encode_former_holders(attempt: Attempt, adopt: Adopt) -> str:
    """Return the value of `adopted_from` once the attempt's current holder has become a former one."""
    if attempt.adopted_from is None:
        record = _AdoptedFrom(attempt.worker, attempt.incarnation)
    else:
        record = _decoder.decode(attempt.adopted_from)
    holders = list(record.holders)
    holders.append((attempt.worker, attempt.ledger))
    # A worker that takes an attempt back is no longer a former holder.
    holders = [holder for holder in holders if holder != (adopt.worker, adopt.ledger)]
    # The row's size is bounded. A forgotten holder's reports and polls no longer count, but the current holder's do.
    newest = tuple(holders[-MAX_FORMER_HOLDERS:])
    return msgspec.json.encode(replace(record, holders=newest)).decode()
