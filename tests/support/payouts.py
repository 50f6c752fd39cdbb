"""A payments scenario for screenshots and browser tests: hundreds of runs, healthy or in an incident at 03:12:40."""

from datetime import UTC, datetime
from heapq import heappop, heappush
from typing import Any

from fencepost.cluster.ports import PeerClock
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, NoteBackup, Operation
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from fencepost.runner.schedule_spec import Cron, Every, Retry, ScheduleSpec
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol.slots import Places
from tests.support import incident
from tests.support.incident import IncidentDriver, ms
from tests.support.management import Voter, bearers_with_workers

WORKERS = ("w1", "w2", "w3", "w4", "w5")
INTERVAL_MINUTES = {
    "ops/heartbeat": 10,
    "payouts/fx-rates": 10,
    "payouts/settle-batch": 10,
    "search/refresh": 30,
    "reports/live-margins": 60,
}
DAILY = {
    "risk/limits": ("17T00:30:00", 125),
    "ops/backup-offsite": ("17T01:00:00", 2_891),
    "billing/ledger-close": ("17T02:00:00", 662),
}


class PayoutsDriver(IncidentDriver):
    """The `IncidentDriver` checkpoint with different schedules."""

    def apply(self, *schedules: ScheduleSpec, **more: Any) -> Any:
        """Apply schedules, substituting this scenario's for those of the base class's constructor."""
        if self.ids and "ops/ping" in self.ids:  # replace the base class's schedules
            self.ids.clear()
            schedules, more = tuple(self._define_schedules()), {}
        return super().apply(*schedules, **more)

    def do(self, op: Any) -> Any:
        """Apply an operation, ignoring any that enables or disables `reindex`, as the base class's constructor does."""
        return None if isinstance(op, SetEnabled) and op.name == "reindex" else super().do(op)

    def _define_schedules(self) -> list[ScheduleSpec]:
        often = [self.define_schedule(name, Every(60 * minutes)) for name, minutes in INTERVAL_MINUTES.items()]
        daily = {name: Cron(f"{at[6:8]} {int(at[3:5])} * * *") for name, (at, _) in DAILY.items()}
        later = {
            "ops/backup-verify": "30 3",
            "risk/sanctions-list": "45 3",
            "billing/invoice-mail": "0 4",
            "reports/daily-revenue": "0 4",
            "reports/vat-export": "0 2",
            "search/reindex": "15 2,8",
        }
        once = [
            self.define_schedule(name, Cron(f"{when} * * *"), retry=Retry(attempts=3)) for name, when in later.items()
        ]
        return [*often, *(self.define_schedule(name, when) for name, when in daily.items()), *once]

    def run_until(self, until: str, without: tuple[str, ...] = ()) -> None:
        """Run every occurrence due before `until` successfully, in order."""
        first, last = ms("16T15:00:00"), ms(until)
        due = [
            (at, name, 3) for name, minutes in INTERVAL_MINUTES.items() for at in range(first, last, 60_000 * minutes)
        ]
        due += [(ms(at), name, duration_s) for name, (at, duration_s) in DAILY.items() if ms(at) < last]
        for at, name, duration_s in sorted(due):
            if name not in without and at > self.last_run_ms.get(name, 0):
                self.finish_until(at)
                run_id = self.plan(name, day_and_time(at))
                heappush(self.pending_finishes, (at + 1_000 * duration_s, run_id, self.launch(run_id)))
                self.last_run_ms[name] = at
        self.finish_until(last)

    def finish_until(self, last_ms: int) -> None:
        """Finish the runs that are due to complete by `last_ms`."""
        while self.pending_finishes and self.pending_finishes[0][0] <= last_ms:
            self.now_ms, run_id, n = heappop(self.pending_finishes)
            self.finish(run_id, n)

    last_run_ms: dict[str, int]
    pending_finishes: list[tuple[int, str, int]]


def day_and_time(at_ms: int) -> str:
    """Format a time as `17T02:30:00`; the inverse of `ms`."""
    return datetime.fromtimestamp(at_ms / 1_000, UTC).strftime("%dT%H:%M:%S")


def build_payouts(*, bad: bool) -> PayoutsDriver:
    """Return the checkpoint at 03:12:40. With `bad`, two runs need manual recovery."""
    driver = PayoutsDriver()
    driver.last_run_ms, driver.pending_finishes = {}, []
    driver.run_until("17T01:40:00")
    driver.do(NoteBackup(driver.operation(), "node2", 40))
    if bad:
        driver.run_occurrence(
            "payouts/settle-batch", "17T01:40:00", 7, succeeded=False, exit_code=1, tail="bank gateway: 503"
        )
        driver.last_run_ms["payouts/settle-batch"] = ms("17T01:40:00")
        driver.run_until("17T02:00:00")
        export = driver.plan("reports/vat-export", "17T02:00:00")
        for n in (1, 2, 3):
            driver.launch(export, "w2/9be203")
            driver.now_ms += 4_000
            driver.finish(export, n, succeeded=False, exit_code=1, tail="sftp: connection refused")
            driver.now_ms += 10_000
        driver.run_until("17T02:15:00")
        reindex = driver.plan("search/reindex", "17T02:15:00")
        driver.launch(reindex, "w4/77d0aa")
    driver.run_until("17T03:00:00")
    if bad:
        settle = driver.plan("payouts/settle-batch", "17T03:00:00")
        driver.launch(settle, "w3/51c0de")
        driver.now_ms = ms("17T03:00:58")
        driver.lose(settle, evidence="its last poll, 31 s ago, listed it as running")
        driver.now_ms = ms("17T03:03:57")
        asked = Operation("jonas", "key-of-jonas", "d", "blocks the shop's search")
        driver.do(CancelOp(operation=asked, run_id=reindex))
        driver.lose(reindex, why="stop_deadline")
        driver.plan("payouts/settle-batch", "17T03:10:00")
    driver.run_until("17T03:12:00", without=("payouts/settle-batch",) if bad else ())
    driver.now_ms = incident.NOW_MS
    driver.send()
    return driver


def voters(*, bad: bool, driver: PayoutsDriver | None = None) -> tuple[Voter, Voter]:
    """Return the owner and a follower of a three-voter cluster for this scenario."""
    found = incident.voters((driver or build_payouts(bad=bad)).db)
    connected = [name for name in WORKERS if not (bad and name == "w3")]
    for voter in found:
        voter.node.clocks = lambda: tuple(PeerClock(f"node{n}", incident.NOW_MS, 0.0) for n in (1, 2, 3))
        object.__setattr__(voter.management, "bearers", bearers_with_workers(*WORKERS))
        voter.owner.workers = lambda: [WorkerContact(name, "a4c1e7", 0.8, slot_limits=Places(8)) for name in connected]
    return found
