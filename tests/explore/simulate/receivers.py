"""The tenant's side of deliveries: it fails, hangs, loses answers and is away, and remembers all that ever came."""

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
"""Of every endpoint."""
FAILURE_STATUSES: Final = (500, 503, 410, None, None)
"""How a delivery is answered if not well; None: the answer is lost."""


@dataclass(frozen=True)
class Reception:
    """What becomes of one try.

    Attributes:
        lasts_s: until its answer, or until its worker gives up.
        arrives: the receiver gets the request.
        status: of the answer; None if none comes back whole.
    """

    lasts_s: float = 0.05
    arrives: bool = True
    status: int | None = 200


class Receivers:
    """Every endpoint of the simulated world.

    Attributes:
        healthy: faults are over: each request is received and answered with 200.
    """

    def __init__(self, world: "World") -> None:
        self._world = world
        self.healthy = False
        self.received: dict[str, list[promises.Delivery]] = defaultdict(list)

    def reception(self, claim: Claim) -> Reception:
        """Draw what becomes of a try; the same whatever else the plan holds."""
        random = Random(f"{self._world.plan.seed} receives {claim.scheduled_for} {claim.binding.attempt}")
        if self.healthy or random.random() >= self._world.plan.wild:
            return Reception(0.02 + 0.2 * random.random())
        lasts_s = random.choice((0.01, 0.2, TIMEOUT_MS / 1_000)) * (0.5 + random.random() / 2)
        return Reception(lasts_s, random.random() < 0.8, random.choice(FAILURE_STATUSES))

    def receive(self, claim: Claim) -> None:
        """A request has arrived."""
        assert isinstance(claim.target, WebhookTarget)
        self._world.note("received", run=(claim.binding.run_id, claim.binding.attempt))
        self.received[claim.binding.run_id].append(promises.Delivery(claim.idempotency_key, claim.target.body))

    def check(self) -> None:
        """Judge, once everything is at rest, what came of each occurrence."""
        checker = self._world.checker
        keys: dict[str, str] = {}
        for run_id, run in checker.rows.runs.items():
            if run["endpoint"] is None or run_id in checker.rows.forgotten or run["state"] == "Pending":
                continue  # what waits while all is at rest waits for room that work takes which nobody ends
            had_time = run["ended_ms"] is None or run["ended_ms"] < run["closes_ms"]
            received = self.received[run_id]
            if self._world.generations.has_restored:
                # The backup may hold another definition than the one that was sent before, never another key.
                received = [each._replace(body="") for each in received]
            judged = promises.Run(run["state"], bool(run["cancelled"]), run["reopened_after"], None, delivers=True)
            checker.report_all(run_id, promises.check_delivery(judged, received, had_time=had_time))
            for each in received:
                checker.expect(keys.setdefault(each.key, run_id) == run_id, f"{run_id} came under another run's key")
        self._check_notifications()

    def _check_notifications(self) -> None:
        """Judge whether whoever reads the notices was told of each run that nobody could tell the end of."""
        rows = self._world.checker.rows
        notes = [run for run_id, run in rows.runs.items() if self._is_notification(run_id)]
        if any(run["state"] == "Pending" or run["cancelled"] for run in notes):
            return  # not all that there is to tell has come, or somebody did not want it
        notices = [
            json.loads(received[0].body)
            for run_id, received in self.received.items()
            if received and self._is_notification(run_id)
        ]
        notified = {event.get("run_id") for notice in notices for event in notice["events"]}
        unnamed = sum(notice["count"] - len(notice["events"]) for notice in notices)
        self._world.checker.report_all("notices", promises.check_notifications(rows.lost, notified, unnamed=unnamed))

    def _is_notification(self, run_id: str) -> bool:
        run = self._world.checker.rows.runs.get(run_id)  # a restore may have forgotten it
        return run is not None and run["occurrence"].startswith("notice/")
