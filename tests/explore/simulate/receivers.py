"""Simulated webhook endpoints that fail, hang and lose responses, and record every request."""

import json
from collections import defaultdict
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING, Final

from fencepost.worker.protocol import Claim, WebhookTarget
from tests import promises

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

TIMEOUT_MS: Final = 1_000
"""The timeout of every endpoint."""
FAILURE_STATUSES: Final = (500, 503, 410, None, None)
"""None stands for a lost response."""


@dataclass(frozen=True)
class Reception:
    """The fate of one delivery attempt.

    Attributes:
        lasts_s: time until the response or the worker's timeout.
        arrives: the receiver gets the request.
        status: the HTTP status, or None if no complete response arrives.
    """

    lasts_s: float = 0.05
    arrives: bool = True
    status: int | None = 200


class Receivers:
    """Every endpoint of the simulated world.

    Attributes:
        healthy: faults are over: each request is received and answered with 200.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self.healthy = False
        self.received: dict[str, list[promises.Delivery]] = defaultdict(list)

    def reception(self, claim: Claim) -> Reception:
        """Draw a delivery attempt's fate, independently of the plan's actions."""
        random = Random(f"{self._world.plan.seed} receives {claim.scheduled_for} {claim.binding.attempt}")
        if self.healthy or random.random() >= self._world.plan.wild:
            return Reception(0.02 + 0.2 * random.random())
        lasts_s = random.choice((0.01, 0.2, TIMEOUT_MS / 1_000)) * (0.5 + random.random() / 2)
        return Reception(lasts_s, random.random() < 0.8, random.choice(FAILURE_STATUSES))

    def receive(self, claim: Claim) -> None:
        """Record the arrival of a delivery's request."""
        assert isinstance(claim.target, WebhookTarget)
        self._world.note("received", run=(claim.binding.run_id, claim.binding.attempt))
        self.received[claim.binding.run_id].append(promises.Delivery(claim.idempotency_key, claim.target.body))

    def check(self) -> None:
        """Once settled, check at-least-once delivery, idempotency keys and notifications."""
        checker = self._world.checker
        keys: dict[str, str] = {}
        for run_id, run in checker.rows.runs.items():
            if run["endpoint"] is None or run_id in checker.rows.forgotten or run["state"] == "Pending":
                continue  # a run that is still Pending waits for a slot held by a job that never exits
            had_time = run["ended_ms"] is None or run["ended_ms"] < run["closes_ms"]
            received = self.received[run_id]
            if self._world.generations.has_restored:
                # A restore may change the body, but never the key.
                received = [each._replace(body="") for each in received]
            judged = promises.Run(run["state"], bool(run["cancelled"]), run["reopened_after"], None, delivers=True)
            checker.report_all(run_id, promises.check_delivery(judged, received, had_time=had_time))
            for each in received:
                checker.expect(keys.setdefault(each.key, run_id) == run_id, f"{run_id} came under another run's key")
        self._check_notifications()

    def _check_notifications(self) -> None:
        """Check that notifications covered every run that became Unknown, unless some are pending or cancelled."""
        rows = self._world.checker.rows
        notes = [run for run_id, run in rows.runs.items() if self._is_notification(run_id)]
        if any(run["state"] == "Pending" or run["cancelled"] for run in notes):
            return  # the received notifications are incomplete
        notices = [
            json.loads(received[0].body)
            for run_id, received in self.received.items()
            if received and self._is_notification(run_id)
        ]
        notified = {event.get("run_id") for notice in notices for event in notice["events"]}
        unnamed = sum(notice["count"] - len(notice["events"]) for notice in notices)
        self._world.checker.report_all("notices", promises.check_notifications(rows.lost, notified, unnamed=unnamed))

    def _is_notification(self, run_id: str) -> bool:
        run = self._world.checker.rows.runs.get(run_id)  # may have been lost in a restore
        return run is not None and run["occurrence"].startswith("notice/")
