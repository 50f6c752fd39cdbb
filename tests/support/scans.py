"""Scans for ready runs and deliveries on behalf of a worker that tests describe with a few arguments."""

from dataclasses import dataclass

from fencepost.runner.checkpoint.tables.runs.claimable import Demand, Scan, ScanCursor, find_claimable
from fencepost.runner.checkpoint.tables.runs.set_aside import Obstacle, SetAside
from fencepost.runner.checkpoint.tables.webhooks.deliverable import find_deliverable


@dataclass
class OneWorker:
    slots: int = 1_000
    capabilities: tuple = ("",)
    accepts: object = None

    def supports(self, needs):
        return needs in self.capabilities

    def admit(self, run, _ready_ms, _causes):
        is_accepted = self.supports(run.needs or "") and (self.accepts is None or self.accepts(run))
        return run if is_accepted else Obstacle()

    def audience(self, _causes):
        return self.capabilities

    def unused_by(self, _runs):
        return None


def _until_complete(db, now_ms, set_aside, find):
    """Scan again while the scan gives up, as the owner's next turns would."""
    set_aside = set_aside or SetAside()
    while True:
        set_aside.refresh(db, now_ms)
        result = find(Scan(db, now_ms, set_aside))
        if not set_aside.is_behind:
            return result


def ready_runs(db, served, now_ms, cursor=None, *, set_aside=None, **worker):
    """Return the claimable runs and the next cursor."""
    takers = OneWorker(**worker)
    demand = Demand(served, takers.capabilities, lambda *_: takers)
    return _until_complete(db, now_ms, set_aside, lambda scan: find_claimable(scan, demand, cursor or ScanCursor()))


def ready_deliveries(db, served, now_ms, cursor, free_slots, *, set_aside=None):
    """Return the claimable deliveries and the next cursor."""
    demand = Demand(served, ("",), lambda *_: OneWorker())
    return _until_complete(db, now_ms, set_aside, lambda scan: find_deliverable(scan, demand, cursor, free_slots))
