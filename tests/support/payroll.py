"""Drives a payroll with `shift` through the management API, the planner and the state machine.

Times are UTC in 2026, written `MM-DD` or `MM-DD HH:MM`. 25 January is a Sunday, and 25 February a Wednesday.
"""

from datetime import UTC, datetime

from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.management_ops import Operation, RewindClock
from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.ids import MAX_TIMESTAMP_MS, format_timestamp
from fencepost.runner.owner.moved_edits import end_of_pause
from fencepost.runner.planning.due_schedules import next_fire_time_of, plan_catch_up, restore_cutoffs
from tests.support.in_memory import InMemory
from tests.support.live_management import NAME
from tests.support.occurrences import JOB, ScheduleDriver

WEEKEND = ["sat,sun"]
PAYROLL = JOB | {"cron": "0 9 25 * *", "exclude": WEEKEND, "required": True, "idempotent": False}
PAYSLIPS = NAME | {"name": "payslips", "after": "tick", "command": {"argv": ["print"]}, "required": True}
NEXT, PREVIOUS = {"to": "next"}, {"to": "previous"}


def ms(text):
    """Parse a time. A date alone is 09:00, and a leading `+` means 2027."""
    date, _, time = text.removeprefix("+").partition(" ")
    year = 2027 if text.startswith("+") else 2026
    return int(datetime.fromisoformat(f"{year}-{date}T{time or '09:00'}+00:00").timestamp()) * 1_000


def text_of(at_ms):
    moment = datetime.fromtimestamp(at_ms // 1_000, UTC)
    return ("+" if moment.year == 2027 else "") + moment.strftime("%m-%d %H:%M").removesuffix(" 09:00")


def closed(*dates):
    """Return the setting that excludes weekends and these dates."""
    return {"exclude": [*WEEKEND, *(f"2026-{each}" for each in dates)]}


class Payroll(ScheduleDriver):
    """One schedule, `tick`, with any dependants.

    Attributes:
        paid: by schedule, the nominal time of each launch and the time at which it launched.
    """

    def __init__(self):
        super().__init__()
        self.settings, self.others, self.paid = dict(PAYROLL), (), {}
        self.live.contacts = ()  # no worker lists a lost run as running

    @classmethod
    async def declared(cls, shift, *others, since="01-01 00:00", **settings):
        payroll = cls()
        payroll.clock.now_ms, payroll.others = ms(since), others
        await payroll.edit(shift=shift, **settings)
        return payroll

    @classmethod
    async def declared_webhook(cls, shift, **settings):
        payroll = cls()
        hook = NAME | {"cron": "0 9 25 * *", "exclude": WEEKEND, "shift": shift, "webhook": {"endpoint": "bank"}}
        endpoint = {"namespace": "demo", "name": "bank", "url": "https://bank.example/pay", "sign_with": ["bank"]}
        reply = await payroll.post("apply", {"schedules": [hook | settings], "endpoints": [endpoint]})
        assert "schedules" in reply, reply
        return payroll

    @property
    def payments(self):
        return self.paid.get("tick", [])

    def row(self, name="tick"):
        return queries.schedule_named(self.db, "demo", name)

    async def edit(self, *, force=False, immediately=False, **changes):
        """Apply the definition with these changes, after which it keeps them. None removes a key."""
        self.settings = {key: value for key, value in (self.settings | changes).items() if value is not None}
        return await self.apply(
            self.settings, *self.others, force=str(force).lower(), immediately=str(immediately).lower()
        )

    async def change(self, path, **fields):
        reply = await self.post(path, NAME | fields)
        assert "status" not in reply, reply
        return reply

    async def in_range(self, path, first, last=None, **fields):
        """Backfill or resolve the nominal times from `first` to `last`, and return the response or problem."""
        span = {"from": format_timestamp(ms(first)), "to": format_timestamp(ms(last or first))}
        reply = await self.post(path, NAME | span | fields, because="payday")
        self.work()
        return reply

    def live_until(self, text, *, work=True):
        """Wake at each fire time up to a time, as the owner does."""
        while (wake_ms := self._next_wake_ms()) <= ms(text):
            self._turn(max(wake_ms, self.clock.now_ms), work=work)
        self._turn(ms(text), work=work)

    def jump_to(self, text, *, work=True):
        """Come back from an outage."""
        self.clock.now_ms = ms(text)
        self.live_until(text, work=work)

    def _next_wake_ms(self):
        rows = list(queries.schedules(self.db))
        times_ms = [next_fire_time_of(row).next_ms if row.enabled else row.resume_ms for row in rows]
        return min((each for each in times_ms if each is not None), default=MAX_TIMESTAMP_MS)

    def _turn(self, now_ms, *, work):
        self.clock.now_ms = now_ms
        for run_id in queries.expired_pending_run_ids(self.db, now_ms, 100):
            self.live.commit(CloseOp(run_id))
        for schedule_id in coverage.expired_pauses(self.db, now_ms, 100):
            ending = end_of_pause(queries.schedule(self.db, schedule_id), queries.head(self.db))
            assert self.live.commit(ending).kind == "done"
        for row in list(queries.schedules(self.db)):
            next_ms = next_fire_time_of(row).next_ms if row.enabled else None
            if next_ms is not None and next_ms <= now_ms:
                plans, _ = plan_catch_up(row, now_ms, restore_cutoffs(queries.head(self.db)))
                assert plans, "a schedule that is due without a plan would keep the owner busy"
                assert [self.live.commit(op).kind for op in plans] == ["done"] * len(plans)
        if work:
            self.work()

    def work(self):
        while attempt := self.start():
            self.finish(attempt)

    def start(self):
        attempt = super().start()
        if attempt is not None:
            run = queries.run(self.db, attempt[0])
            nominal = "manual" if run.scheduled_for_ms is None else text_of(run.scheduled_for_ms)
            self.paid.setdefault(run.schedule, []).append((nominal, text_of(self.clock.now_ms)))
        return attempt

    def record(self, nominal, name="tick"):
        return queries.run_or_skip_at(self.db, self.row(name).schedule_id, ms(nominal))

    def outstanding(self, name="tick"):
        """Return the reason of each outstanding occurrence, by its nominal time."""
        schedule_id = self.row(name).schedule_id
        times_ms = coverage.recorded_times(self.db, schedule_id, (0, MAX_TIMESTAMP_MS), 1_000, newest=False)
        records = {at_ms: queries.run_or_skip_at(self.db, schedule_id, at_ms) for at_ms in sorted(times_ms)}
        return {text_of(at_ms): each.reason for at_ms, each in records.items() if is_outstanding(each)}

    def moved(self, nominal, name="tick"):
        run = self.record(nominal, name)
        assert isinstance(run, Run), run
        return text_of(run.moved_ms)

    def back_up(self):
        copy = InMemory()
        self.db.backup(copy)
        return copy, dict(self.settings)

    def restore_at(self, backup, text):
        """Lose everything since a backup, except the payments. Nothing is planned yet."""
        copy, self.settings = backup
        copy.backup(self.db)
        self.clock.now_ms = ms(text)
        restore(self.db, Restore(queries.head(self.db).generation + 1, ms(text), "olga", "the voters are gone"))
        self.live.machine.clear_caches()
        self.clock.now_ms += 1_000

    def rewind_to(self, text):
        self.clock.now_ms = ms(text)
        while True:
            result = self.live.commit(RewindClock(Operation("olga", self.key(), "rewind"), to_ms=ms(text)))
            if result.detail["finished"]:
                return

    def prune_history(self):
        for row in list(queries.schedules(self.db)):
            self.live.commit(Prune(row.schedule_id, self.clock.now_ms, 1_000))
