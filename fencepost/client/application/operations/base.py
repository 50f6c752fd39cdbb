"""The steps that several kinds of operation share."""

import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final, TypeAlias, TypeVar

from fencepost.client.application.arguments import Duration, to_seconds
from fencepost.client.application.errors import NotFound, OutcomeUnknown, Refused, Unavailable, WaitTimeout
from fencepost.client.application.retries import Retrier
from fencepost.client.messages import Steps
from fencepost.client.results import Result
from fencepost.models.calls import Change, Read
from fencepost.models.jobs import BASE64_NOT_DECODED, JobForm
from fencepost.models.outstanding.outstanding_work import UnfinishedForm
from fencepost.models.runs import ShowForm
from fencepost.worker.task import interruptible_run

T = TypeVar("T")
Page: TypeAlias = Steps[tuple[Sequence[T], str | None]]
"""Returns some rows of a list, and the cursor of the next page or None."""
Pages: TypeAlias = Callable[[str | None], Page[T]]
"""Reads the page at a cursor, or the first page for None."""

FINISHED: Final = frozenset({"Succeeded", "Failed", "Cancelled", "Quiesced", "Skipped"})
FIRST_POLL_S: Final = 0.05
MAX_POLL_S: Final = 2.0
HOLD_S: Final = 2.0
"""How long the owner holds each read. A hung voter is noticed only after that."""
HOLD_IN_TASK_S: Final = 0.5
"""Shorter, because a task notices a stop request only between reads."""
PAGE_ROWS: Final = 200


@dataclass(frozen=True)
class BaseOperations:
    """The operations that send their requests through one `Retrier`."""

    retrier: Retrier

    def _change_checking_bytes[T](self, call: Change[T], key: str | None) -> Steps[T]:
        """Send a change. Raises TypeError if a connected worker would not decode the bytes in its arguments."""
        try:
            return (yield from self.retrier.change(call, key))
        except Refused as fault:
            if fault.code == BASE64_NOT_DECODED:
                raise TypeError(str(fault)) from None
            raise

    def poll[Status: (JobForm, ShowForm)](
        self,
        call: Read[Status],
        subject: str,
        timeout: Duration | None,
        *,
        existed: bool = False,
        through_unknown: bool = False,
    ) -> Steps[Status]:
        """Repeat a held read until its state is final. Raises like `Client.wait`, naming `subject`.

        Reads that return early are repeated with backoff. A voter holds none beyond its quota or before release 0.13.0.
        """
        mono_s, delay_s = self.retrier.mono_s, FIRST_POLL_S
        deadline_s = math.inf if timeout is None else mono_s() + to_seconds("timeout", timeout)
        run = interruptible_run()
        call = replace(call, wait_s=HOLD_S if run is None else HOLD_IN_TASK_S)
        while True:
            if run is not None:
                run.raise_if_cancelled()
            sent_s = mono_s()
            try:
                status = (yield from self.retrier.read(call, deadline_s - sent_s)).value
            except Unavailable as error:
                last_seen = str(error)
            except NotFound as error:
                if not existed:
                    raise
                message = f"{subject} was pruned or lost in a restore, and may have run; check its effects"
                raise OutcomeUnknown(message, code=error.code, status=error.status) from error
            else:
                existed = True
                keeps_waiting = through_unknown and status.state == "Unknown"
                if not keeps_waiting and _has_finished(subject, status):
                    return status
                last_seen = f"it is {status.state}"
            if (left_s := deadline_s - mono_s()) <= 0:
                raise WaitTimeout(f"timed out waiting for {subject}: {last_seen}")
            if mono_s() - sent_s < call.wait_s / 2:
                yield min(delay_s, left_s)
                delay_s = min(1.5 * delay_s, MAX_POLL_S)

    def _log_unfinished(self, call: Read[UnfinishedForm]) -> Steps[None]:
        """Log the number of required runs that a list of outstanding work leaves out, if there are any."""
        found = (yield from self.retrier.read(call)).value
        if found.count or found.is_capped:
            logging.getLogger("fencepost.client").warning("besides the outstanding work, %s", found.summary)


def read_rows[T](retrier: Retrier, call: Read[T]) -> Steps[Result[T]]:
    """Read one page of a list."""
    return retrier.read(call.with_query(limit=PAGE_ROWS))


def _has_finished(subject: str, status: JobForm | ShowForm) -> bool:
    """Return whether the work has finished; raise `OutcomeUnknown` if it is Unknown."""
    if status.state != "Unknown":
        return status.state in FINISHED
    message = f"{subject} may have run or may still be running"
    if status.idempotent is True:
        message += "; it is idempotent, so a retry may follow once its stop is confirmed, and you can wait again"
    raise OutcomeUnknown(f"{message}; see `fencepost show {status.run_id}`", code="run_unknown")
