"""The rules of `once`: which run may take a period, and what a skipped run needs. See `apply/once/DESIGN.md`."""

import hashlib
from collections.abc import Sequence
from datetime import date
from functools import lru_cache
from typing import Final, Literal, NamedTuple

from msgspec import Struct, json
from msgspec.structs import replace

from fencepost.models.once import Once, Per
from fencepost.runner.checkpoint.ops.schedule_ops import NamedOccurrence
from fencepost.runner.checkpoint.records import Attempt, Run, RunState, Schedule
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.local_dates import Dates, local_date, period_dates
from fencepost.runner.schedule_spec import WorkResult
from fencepost.runner.target_fields import work_of
from fencepost.worker.protocol import Target

MAX_CHECKS: Final = 8
"""How many values of `id` one run is checked under. The oldest are dropped."""

Role = Literal["launched", "decided", "possible", "skipped"]
"""What a record means for its period.

launched: its run has had a permit, and holds the period for good.
decided: a person cancelled or resolved the scheduled occurrence, or resolved the named period, which holds the period.
possible: an occurrence may have run in lost or pruned history, or under another scheduler.
skipped: its run never launched, and holds nothing. The record finds the run when a holder changes.
"""
Result = WorkResult
Force = Literal["possible", "holder"]
"""What a person overrode: only a possible hold, or any holder."""
Verdict = Literal["settled", "waiting", "covered", "outstanding"]
"""What a skipped run needs: nothing, its holder's result, nothing beyond its outstanding holder, or a person."""

_PERIOD_RESOLUTION: Final = "~period/"
VERDICTS: Final[dict[Result, Verdict]] = {
    "succeeded": "settled",
    "resolved_done": "settled",
    "unfinished": "waiting",
    "outstanding": "covered",
}
"""The verdict that a matching holder gives, in order of precedence."""


class Stamp(Struct, frozen=True, omit_defaults=True):
    """What a run stores about its period, as JSON in `Run.once`.

    Attributes:
        day: its local date.
        checks: each `once` that its schedule has had since the run was created, oldest first. See `with_check`.
        created_under: None if its schedule gained `once` after the run's creation or its time. It then matches no other run.
        is_guess: the stored UTC offsets do not decide `day`. The run's first claim will.
        role: that of its records; None if it has none. An ordinary permit leaves this to the run's next change, so ask
            `has_had_permit`.
        is_second: it is skipped, and its calendar has another occurrence in the period. It then matches no other run.
        is_stand_in: an earlier calendar left its time behind. See `apply.once.second_occurrences`.
        is_uncounted: it was skipped for its period, and does not count toward `max_runs` yet.
        verdict: set while it is skipped for its period, or is settled.
        held_by: the run that the verdict rests on. None if the period is free, or is held without a run.
        is_final: a success has settled it, which no later change of the holder takes back.
        is_not_needed: it is settled only because its period is resolved as not needed.
        replaces_ms: see `Trigger`. The run's permit copies it to its records.
        named_ms: for a manual run of a named period, the scheduled time that its job receives.
        named_moved_ms: the time to which `shift` moved that occurrence when the run was triggered, if that differs.
    """

    day: date
    checks: tuple[Once, ...]
    created_under: Once | None = None
    is_guess: bool = False
    force: Force | None = None
    role: Role | None = None
    is_second: bool = False
    is_stand_in: bool = False
    is_uncounted: bool = False
    verdict: Verdict | None = None
    held_by: str | None = None
    is_final: bool = False
    is_not_needed: bool = False
    replaces_ms: int | None = None
    named_ms: int | None = None
    named_moved_ms: int | None = None

    @property
    def once(self) -> Once:
        """The latest `once` that applies to the run."""
        return self.checks[-1]

    @property
    def period(self) -> Dates:
        return period_dates(self.once.per, self.day)


class Replaced(Struct, frozen=True):
    """A period whose occurrence a manual run had replaced when `once` was changed or removed.

    That occurrence is still checked under the former `once`, wherever in the period an edit moves it.
    """

    once: Once
    day: date

    @property
    def period(self) -> Dates:
        return period_dates(self.once.per, self.day)


class History(Struct, frozen=True, omit_defaults=True):
    """What a schedule stores about its edits of `once`, as JSON in `Schedule.once_history`.

    Attributes:
        since_ms: when `once` was last added, changed or removed.
        replaced: the latest such period.
        earlier: the others that are not over. A person can pay both the current period and the next.
    """

    since_ms: int
    replaced: Replaced | None = None
    earlier: tuple[Replaced, ...] = ()


class PeriodRecord(Struct, frozen=True, gc=False):
    """A row of `period_records`. It outlives its run and its schedule.

    Attributes:
        first_day: with `last_day`, in ISO format. A run that holds has its local date, so that any `per` finds it. A
            skipped run has its whole period, and a skip range or lost history has the dates of its two ends.
        ref: `ref_of` its run, or else a key that begins with `~`.
        at_ms: when its run was due or triggered. With `until_ms`, the ends of a range.
        is_scheduled: it is neither of a manual run nor the resolution of a named period.
        work: from `work_key`; None matches nothing.
        is_forced: a person forced its run.
        replaces_ms: the time of the occurrence that its manual run replaces, if that had no record yet.
        check_ms: when to check that this occurrence has its skip; None once it has. See `apply.once.unplanned`.
    """

    namespace: str
    once_id: str
    last_day: str
    ref: str
    first_day: str
    role: Role
    result: Result
    schedule_id: str
    at_ms: int
    until_ms: int
    is_scheduled: bool
    work: str | None
    is_forced: bool = False
    replaces_ms: int | None = None
    check_ms: int | None = None

    @property
    def run_id(self) -> str | None:
        """Its run, which may have been pruned."""
        return None if self.ref.startswith("~") else self.ref.partition("/")[0]

    @property
    def is_holder(self) -> bool:
        """Whether it is known to hold its period."""
        return self.role in {"launched", "decided"}

    @property
    def is_period_resolution(self) -> bool:
        """Whether it is the resolution of a named period, which has no run."""
        return self.ref.startswith(_PERIOD_RESOLUTION)

    def resolves(self, dates: Dates) -> bool:
        """Return whether it is the resolution of a named period, and has one of these dates."""
        return self.is_period_resolution and dates.includes(date.fromisoformat(self.last_day))

    def matches(self, work: str | None) -> bool:
        return work is not None and self.work == work


class Judgement(NamedTuple):
    """The verdict on a skip, and the holder that it rests on, if one is known."""

    verdict: Verdict
    holder: PeriodRecord | None

    @property
    def success(self) -> PeriodRecord | None:
        """The matching holder, if it has succeeded. Unlike a resolution, that cannot be undone."""
        has_succeeded = self.verdict == "settled" and self.holder is not None and self.holder.result == "succeeded"
        return self.holder if has_succeeded else None

    @property
    def resolution(self) -> PeriodRecord | None:
        """The resolution of the named period, if that settles the skip."""
        is_resolved = self.verdict == "settled" and self.holder is not None and self.holder.is_period_resolution
        return self.holder if is_resolved else None


class Holding(NamedTuple):
    """The records of one period."""

    records: Sequence[PeriodRecord]

    @property
    def holders(self) -> list[PeriodRecord]:
        """The known holders: those that launched come first, and the earliest of them leads."""
        found = (record for record in self.records if record.is_holder)
        return sorted(found, key=lambda each: (each.role != "launched", each.is_forced, each.at_ms, each.ref))

    @property
    def state(self) -> Literal["held", "possibly_held", "free"]:
        if any(record.is_holder for record in self.records):
            return "held"
        return "possibly_held" if any(record.role == "possible" for record in self.records) else "free"

    def without(self, run: Run) -> Holding:
        return Holding([record for record in self.records if record.ref != ref_of(run)])

    def blocks(self, force: Force | None = None) -> bool:
        """Return whether a run that has never had a permit must not get one."""
        if force == "holder":
            return False
        if force == "possible":
            return self.state == "held"
        return self.state != "free"

    def judge(self, work: str | None) -> Judgement:
        """Return what a skip with this `work_key` needs. Only a matching holder spares a person the decision."""
        holders = self.holders
        for result, verdict in VERDICTS.items():
            for holder in holders:
                if holder.result == result and holder.matches(work):
                    return Judgement(verdict, holder)
        return Judgement("outstanding", next(iter(holders), None))

    def judge_skip(self, work: str | None, per: Per, day: date) -> Judgement:
        """Like `judge`. A person who resolves a period decides about all of its work, so that needs no match.

        It must be the same period, because one resolved day says nothing about a month.
        """
        judgement = self.judge(work)
        if judgement.success is not None:
            return judgement
        found = (
            each for each in self.records if each.ref == resolution_ref(per) and each.resolves(period_dates(per, day))
        )
        resolution = next(found, None)
        if resolution is None or (judgement.verdict == "settled" and resolution.result != "resolved_done"):
            return judgement
        return Judgement("settled", resolution)


_encoder: Final = json.Encoder(order="sorted")  # the bytes must not depend on the order of the class's fields
decode_stamp: Final = lru_cache(maxsize=4_096)(json.Decoder(Stamp).decode)  # each step of a run reads it
_decode_history: Final = lru_cache(maxsize=256)(json.Decoder(History).decode)


def ref_of(run: Run) -> str:
    """Return the key of a run's records. Its ID is not enough, because a backfill can give that to another run."""
    return f"{run.run_id}/{run.created_revision or 0}"


def resolution_ref(per: Per) -> str:
    """Return the `ref` of the resolution of a named period."""
    return _PERIOD_RESOLUTION + per


def stamp_of(run: Run) -> Stamp | None:
    """Return a run's stamp; None if `once` has never applied to it."""
    return None if run.once is None else decode_stamp(run.once)


def history_of(schedule: Schedule) -> History | None:
    """Return a schedule's history; None if it has never had `once`."""
    return None if schedule.once_history is None else _decode_history(schedule.once_history)


def replaced_periods(schedule: Schedule) -> tuple[Replaced, ...]:
    """Return the periods that a former `once` still guards, latest first."""
    history = history_of(schedule)
    return () if history is None or history.replaced is None else (history.replaced, *history.earlier)


def named_ms(run: Run) -> int | None:
    """Return the scheduled time that a manual run of a named period receives; None for any other run."""
    stamp = stamp_of(run)
    return None if stamp is None else stamp.named_ms


def received_times_ms(run: Run) -> tuple[int, int]:
    """Return the scheduled time and the shifted time that a run's job receives. They are equal unless `shift` applies."""
    if run.scheduled_for_ms is not None:
        return run.scheduled_for_ms, run.moved_ms or run.scheduled_for_ms
    if (stamp := stamp_of(run)) is not None and stamp.named_ms is not None:
        return stamp.named_ms, stamp.named_moved_ms or stamp.named_ms
    assert run.triggered_ms is not None, f"run {run.run_id} is neither planned nor triggered"
    return run.triggered_ms, run.triggered_ms


def encode(value: Stamp | History) -> str:
    return _encoder.encode(value).decode()


def with_stamp(run: Run, stamp: Stamp) -> Run:
    return replace(run, once=encode(stamp))


def with_force(run: Run, force: Force) -> Run:
    """Return a run that a person has forced, for the caller to store. A run without `once` is returned as it is."""
    stamp = stamp_of(run)
    return run if stamp is None else with_stamp(run, replace(stamp, force=force))


def with_replaced_time(run: Run, at_ms: int) -> Run:
    """Return a manual run that replaces an unrecorded occurrence. A run without `once` is returned as it is."""
    stamp = stamp_of(run)
    return run if stamp is None else with_stamp(run, replace(stamp, replaces_ms=at_ms))


def with_named_time(run: Run, once: Once, named: NamedOccurrence) -> Run:
    """Return a new manual run with the time of a named period's occurrence. No later edit can change its local date."""
    day = local_date(named.at_ms, named.utc_offset_s)
    stamp = Stamp(day, (once,), created_under=once, named_ms=named.at_ms, named_moved_ms=named.moved_ms or None)
    return with_stamp(replace(run, utc_offset_s=named.utc_offset_s), stamp)


def with_check(stamp: Stamp, once: Once) -> Stamp:
    """Add a schedule's current `once`. Former values of `id` stay, or an edit would let two waiting runs launch.

    So does the `per` that the run was created under, or a shorter one would hide the run that has done its work.
    """
    if stamp.once == once:
        return stamp
    others = [each for each in stamp.checks if each.id != once.id or each == stamp.created_under != once]
    return replace(stamp, checks=(*others, once)[-MAX_CHECKS:])


def work_key(once: Once, day: date, target: Target) -> str:
    """Return a value that is equal for runs that *match*: they have the same `once`, period, work and parameters.

    A run's target includes its parameters. The period counts, because an edit of `per` can put two days into one month.
    """
    prefix = f"{once.id} {once.per} {period_dates(once.per, day).first} "
    return hashlib.sha256(prefix.encode() + work_of(target)).hexdigest()[:32]


def has_had_permit(stamp: Stamp, attempts: Sequence[Attempt]) -> bool:
    """Return whether a run has had a permit, or may have had one that a restore lost."""
    if stamp.role == "launched":
        return True  # the attempt may be gone: a run keeps only some of those that did not start
    return any(attempt.token is not None or was_launched(attempt) for attempt in attempts)


def role_of(run: Run, stamp: Stamp, attempts: Sequence[Attempt]) -> Role | None:
    """Return what a run means for its period; None if nothing."""
    if has_had_permit(stamp, attempts):
        return "launched"
    is_cancelled_by_person = run.cancelled and not run.superseded
    if run.scheduled_for_ms is not None and (is_cancelled_by_person or run.resolution is not None):
        return "decided"
    return "skipped" if run.state is RunState.SKIPPED else None


def result_of(run: Run) -> Result:
    if run.state is RunState.SUCCEEDED:
        return "succeeded"
    if is_done(run):
        return "resolved_done"
    if run.ended_ms is None:
        return "unfinished"
    return "outstanding" if is_outstanding(run) else "closed"
