"""A site that counts payments by the local dates that the jobs receive."""

import json
import re
from datetime import datetime, timedelta

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner.local_times import find_offset_s
from tests.support.deployments import Site
from tests.support.occurrences import hour_of


class Bank(Site):
    """Times are UTC, in 2026."""

    def __init__(self, folder):
        super().__init__(folder)
        self.dates = []

    def start(self):
        attempt = super().start()
        if attempt is not None:
            run = queries.run(self.db, attempt[0])
            at_s = (run.scheduled_for_ms or run.triggered_ms) // 1000 + find_offset_s(self.db, self.live.machine, run)
            self.dates.append(f"{datetime.fromisoformat('1970-01-01') + timedelta(seconds=at_s):%m-%d}")
        return attempt

    def run_until(self, time):
        """Run each occurrence at its time, and return the local dates of all payments so far."""
        until = hour_of(f"2026-{time}Z")
        while (due := self._next_hour()) <= until:
            self.advance(due, work=True)
        self.advance(until, work=True)
        return sorted(self.dates)

    def _next_hour(self):
        return hour_of(json.loads(self.cli("next demo/tick -n 1 --json"))[0]["at"])

    def offers(self):
        """Return the commands that `runs --outstanding` offers, in backticks."""
        return " ".join(f"`{each['action']['command']}`" for each in self.outstanding() if "action" in each)

    def outstanding(self):
        return [row["outstanding"] for row in json.loads(self.cli("runs --outstanding --json"))]

    def paste(self, text):
        """Run every backfill, rerun and trigger that a text prints."""
        for command in re.findall(r"`fencepost ((?:backfill|rerun|trigger) [^`]+)`", text):
            self.cli(command)
            self.drain()
