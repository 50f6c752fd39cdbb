"""The record of what one launch really did."""

import math
from dataclasses import dataclass

RETRY_LATER_S = 25
"""Longer than any backoff of a plan."""
STOP_WAIT_S = 12
"""How long a worker that shuts down waits for the work that it has asked to stop."""


def stores_result(token):
    """Return whether a job asks for its task's result, which is its token and the attempt's number."""
    return isinstance(token, int) and token % 3 != 0  # other plans name their work


@dataclass(eq=False)
class Execution:
    """One call of a task, or one request as its receiver saw it.

    Attributes:
        token: identifies the job.
        body: of a request; None for a task.
        completed: the work took full effect.
        saw_stop: the task noticed a stop request.
        raised_unlisted: it then raised an exception that `retry_on` does not list.
        end: "returned" (for a request, a 2xx response), "failed" (its own error), "stopped" (CancelledError),
            "abandoned" (CancelledError, but a job that it had handed off completed), "unanswered", "killed" or
            "ended by its worker"; None while it runs.
        cancelled_s: when the first cancellation after its start was accepted.
        shutdown_s: when its worker's drain period ends.
        worker_died_s: when its worker's process exited or was killed.
        declared: for a task that moves money, the `idempotent` of its job or definition.
            Its `behaviour` is a `Charge`, and `completed` means that it has paid.
    """

    token: int | None
    run_id: str
    attempt: int
    key: str
    behaviour: str
    started_s: float
    body: dict | None = None
    completed: bool = False
    saw_stop: bool = False
    raised_unlisted: bool = False
    end: str | None = None
    ended_s: float = math.inf
    cancelled_s: float = math.inf
    shutdown_s: float = math.inf
    worker_died_s: float = math.inf
    declared: bool | None = None

    @property
    def failed_permanently(self):
        return self.end == "failed" and self.behaviour in {"fails permanently", "fails unlisted"}

    def raised_unlisted_after(self, timeout_s, margin_s):
        """Whether it raised an unlisted exception, and its timeout preceded any other stop request by `margin_s`."""
        if not self.raised_unlisted or timeout_s is None:
            return False
        expired_s = self.started_s + timeout_s
        is_first = expired_s + margin_s <= min(self.shutdown_s, self.cancelled_s)
        return is_first and expired_s + min(margin_s, 0) <= self.ended_s
