"""Drives a schedule with `once` through the state machine, and records the local dates that its launches pay."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from random import Random
from zoneinfo import ZoneInfo

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.once import Once
from fencepost.models.params import Param
from fencepost.runner.calendar.zone_cutover import first_offsets
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve, ResolveRange
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Prune, Trigger
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import uuid7
from fencepost.runner.schedule_spec import Cron, Missed
from fencepost.worker.protocol import Acceptance
from tests.support import rows
from tests.support.checkpoint import HOUR_MS, spec
from tests.support.short_path import ComparingDriver

DAILY, MONTHLY = Once("payout", "day"), Once("payout", "month")
DAY_MS = 24 * HOUR_MS
JANUARY_MS = int(datetime(2026, 1, 1, tzinfo=UTC).timestamp()) * 1_000


def at(day, hour=0):
    """Return a UTC time, counting days from 1 January 2026."""
    return JANUARY_MS + (day - 1) * DAY_MS + round(hour * HOUR_MS)


@dataclass
class Payout(ComparingDriver):
    """One schedule, whose every command takes both the short and the general path.

    Attributes:
        paid: the local day of the month of each granted permit.
    """

    name: str = "tick"
    settings: dict = field(default_factory=dict)
    paid: list = field(default_factory=list)

    @classmethod
    def declared(cls, **settings):
        payout = cls(now_ms=at(1))
        payout.acquire()
        payout.edit(
            **{"once": DAILY, "hour": 6, "params": {"dry_run": Param(default=False, type="boolean")}, **settings}
        )
        return payout

    @property
    def row(self):
        return queries.schedule_named(self.db, "demo", self.name)

    def edit(self, *others, hour=None, renamed_from=(), **changes):
        """Apply the definition with these changes, after which it keeps them."""
        self.name = changes.pop("name", self.name)
        self.settings |= changes if hour is None else {"trigger": Cron(f"0 {hour} * * *"), **changes}
        definition = spec(self.name, **self.settings)
        zone = definition.timezone
        op = Apply(
            self.operation(),
            (),
            (definition, *others),
            (rows.endpoint(),),
            renamed_from={definition.qualified_name: renamed_from} if renamed_from else UNSET,
            zone_offsets=UNSET if zone == "UTC" else {zone: first_offsets(zone, self.now_ms)},
        )
        result = self.do(op)
        assert result.kind == "done", result

    def record_at(self, at_ms, name=None):
        return queries.run_or_skip_at(
            self.db, queries.schedule_named(self.db, "demo", name or self.name).schedule_id, at_ms
        )

    def due(self, day, hour=6):
        """Plan an occurrence. Return its run's ID, or None if it has no run."""
        self.now_ms = at(day, hour)
        assert self.materialise(self.now_ms, name=self.name).kind == "done"
        return getattr(self.record_at(self.now_ms), "run_id", None)

    def miss(self, first_day, last_day=None, hour=6, reason="missed_window"):
        last_day = last_day or first_day
        self.now_ms = at(last_day, hour + 1.5)
        missed = Missed(at(first_day, hour), at(last_day, hour), last_day - first_day + 1, reason)
        assert self.materialise(name=self.name, missed=(missed,)).kind == "done"

    def trigger(self, day, hour, **params):
        self.now_ms = at(day, hour)
        operation = self.operation(uuid7(self.now_ms, Random(self.keys)))
        return self.do(Trigger(operation, "demo", self.name, concurrent=True, params=params or UNSET)).detail["run_id"]

    def start(self, run_id, zone=None):
        """Claim a run and request its permit, unless it is skipped already. Return whether it may launch."""
        run = self.run(run_id)
        if run.state.value == "Skipped":
            return False
        zone = ZoneInfo(zone or self.row.spec.timezone)
        local = datetime.fromtimestamp((run.scheduled_for_ms or run.created_ms) / 1_000, zone)
        n = max(run.reopened_after, len(self.states(run_id)) - 1) + 1
        offset_s = UNSET if run.is_delivery else int(local.utcoffset().total_seconds())
        assert self.claim(run_id, n, utc_offset_s=offset_s).kind == "claimed"
        is_granted = self.admit(run_id, n).kind == "granted"
        self.paid += [local.day] if is_granted else []
        return is_granted

    def end(self, run_id, *, succeeded=True):
        n = queries.attempts(self.db, run_id)[-1].n
        self.finish(run_id, n, succeeded=succeeded, accepted=Acceptance("process 7", self.now_ms))

    def pay(self, run_id, *, succeeded=True):
        if self.start(run_id):
            self.end(run_id, succeeded=succeeded)
        return run_id

    def rerun(self, run_id):
        assert self.do(Rerun(self.operation(), run_id, succeeded=True)).kind == "done"
        return run_id

    def backfill(self, at_ms, **options):
        op = Backfill(self.operation(), "demo", self.name, self.row.definition_revision, (at_ms,), **options)
        return self.do(op).detail["runs"]

    def resolve(self, run_id, outcome):
        assert self.do(Resolve(self.operation(), run_id, outcome)).kind == "done"

    def resolve_range(self, first_ms, last_ms, outcome, **fields):
        op = ResolveRange(self.operation(), "demo", self.name, outcome, first_ms, last_ms, self.row.definition_revision)
        assert self.do(replace(op, **fields)).detail["changed"]

    def prune(self, day, hour=0):
        self.now_ms = at(day, hour)
        return self.do(Prune(self.row.schedule_id, self.now_ms, 1_000)).detail["runs"]

    def verdict(self, run_id):
        """Return the verdict on a skipped run, and check that its mark agrees."""
        run = self.run(run_id)
        verdict = stamp_of(run).verdict
        assert (run.state.value, is_outstanding(run)) == ("Skipped", verdict == "outstanding")
        return verdict

    def count_outstanding(self):
        return self.db.execute("SELECT IFNULL(SUM(count), 0) FROM outstanding").fetchone()[0]
