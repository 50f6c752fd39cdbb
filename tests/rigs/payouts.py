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
from tests.rigs import night
from tests.rigs.management import Voter, bearers_with_workers
from tests.rigs.night import Night, ms

WORKERS = ("w1", "w2", "w3", "w4", "w5")
OFTEN = {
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


class Payouts(Night):
    """The `Night` checkpoint with different schedules."""

    def apply(self, *schedules: ScheduleSpec, **more: Any) -> Any:
        if self.ids and "ops/ping" in self.ids:  # replace the base class's schedules
            self.ids.clear()
            schedules, more = tuple(self._own()), {}
        return super().apply(*schedules, **more)

    def do(self, op: Any) -> Any:
        return None if isinstance(op, SetEnabled) and op.name == "reindex" else super().do(op)

    def _own(self) -> list[ScheduleSpec]:
        often = [self.named(name, Every(60 * minutes)) for name, minutes in OFTEN.items()]
        daily = {name: Cron(f"{at[6:8]} {int(at[3:5])} * * *") for name, (at, _) in DAILY.items()}
        later = {
            "ops/backup-verify": "30 3",
            "risk/sanctions-list": "45 3",
            "billing/invoice-mail": "0 4",
            "reports/daily-revenue": "0 4",
            "reports/vat-export": "0 2",
            "search/reindex": "15 2,8",
        }
        once = [self.named(name, Cron(f"{when} * * *"), retry=Retry(attempts=3)) for name, when in later.items()]
        return [*often, *(self.named(name, when) for name, when in daily.items()), *once]

    def ran_all(self, until: str, without: tuple[str, ...] = ()) -> None:
        """Run every occurrence due before `until` successfully, in order."""
        first, last = ms("16T15:00:00"), ms(until)
        due = [(at, name, 3) for name, minutes in OFTEN.items() for at in range(first, last, 60_000 * minutes)]
        due += [(ms(at), name, took_s) for name, (at, took_s) in DAILY.items() if ms(at) < last]
        for at, name, took_s in sorted(due):
            if name not in without and at > self.done.get(name, 0):
                self.end_until(at)
                run_id = self.plan(name, text(at))
                heappush(self.ends, (at + 1_000 * took_s, run_id, self.launch(run_id)))
                self.done[name] = at
        self.end_until(last)

    def end_until(self, last_ms: int) -> None:
        """Finish the runs that are due to complete by `last_ms`."""
        while self.ends and self.ends[0][0] <= last_ms:
            self.now_ms, run_id, n = heappop(self.ends)
            self.finish(run_id, n)

    done: dict[str, int]
    ends: list[tuple[int, str, int]]


def text(at_ms: int) -> str:
    return datetime.fromtimestamp(at_ms / 1_000, UTC).strftime("%dT%H:%M:%S")


def a_night(*, bad: bool) -> Payouts:
    """Return the checkpoint at 03:12:40. With `bad`, two runs need manual recovery."""
    told = Payouts()
    told.done, told.ends = {}, []
    told.ran_all("17T01:40:00")
    told.do(NoteBackup(told.operation(), "node2", 40))
    if bad:
        told.ran("payouts/settle-batch", "17T01:40:00", 7, succeeded=False, exit_code=1, tail="bank gateway: 503")
        told.done["payouts/settle-batch"] = ms("17T01:40:00")
        told.ran_all("17T02:00:00")
        export = told.plan("reports/vat-export", "17T02:00:00")
        for n in (1, 2, 3):
            told.launch(export, "w2/9be203")
            told.now_ms += 4_000
            told.finish(export, n, succeeded=False, exit_code=1, tail="sftp: connection refused")
            told.now_ms += 10_000
        told.ran_all("17T02:15:00")
        reindex = told.plan("search/reindex", "17T02:15:00")
        told.launch(reindex, "w4/77d0aa")
    told.ran_all("17T03:00:00")
    if bad:
        settle = told.plan("payouts/settle-batch", "17T03:00:00")
        told.launch(settle, "w3/51c0de")
        told.now_ms = ms("17T03:00:58")
        told.lose(settle, evidence="its last poll, 31 s ago, listed it as running")
        told.now_ms = ms("17T03:03:57")
        asked = Operation("jonas", "key-of-jonas", "d", "blocks the shop's search")
        told.do(CancelOp(operation=asked, run_id=reindex))
        told.lose(reindex, why="stop_deadline")
        told.plan("payouts/settle-batch", "17T03:10:00")
    told.ran_all("17T03:12:00", without=("payouts/settle-batch",) if bad else ())
    told.now_ms = night.NOW_MS
    told.send()
    return told


def voters(*, bad: bool, told: Payouts | None = None) -> tuple[Voter, Voter]:
    """Return the owner and a follower of a three-voter cluster for this scenario."""
    found = night.voters((told or a_night(bad=bad)).db)
    here = [name for name in WORKERS if not (bad and name == "w3")]
    for voter in found:
        voter.node.clocks = lambda: tuple(PeerClock(f"node{n}", night.NOW_MS, 0.0) for n in (1, 2, 3))  # type: ignore[method-assign]
        object.__setattr__(voter.management, "bearers", bearers_with_workers(*WORKERS))
        voter.owner.workers = lambda: [WorkerContact(name, "a4c1e7", 0.8, places=Places(8)) for name in here]
    return found
