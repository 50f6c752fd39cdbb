"""Checks the three occurrence rules against the launches that the worker saw.

1. An occurrence that provably never launched can be run later, once, with its original time and idempotency key.
2. An occurrence that may have run never runs again without an override, and is never reported as not run.
3. An edit changes only what was edited.

It also checks that a held schedule launches nothing, and loses no backfill by waiting.

The oracle imports nothing from the product and reads none of its tables. From the requests that were accepted it
derives two sets per schedule: occurrences that may launch (`allowed`) and those that must (`owed`).
"""

import copy
import hashlib
import math
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from tests.explore.simulate.operations.timetable import (
    SHIFT_S,
    TRIGGER_KEYS,
    Timetable,
    seconds,
    timestamp,
)

RETENTION_S = 30 * 86_400
HANDOFF_S = 2  # from the end of one run to the launch of the next
QUEUEING_S = 900  # the longest that short jobs wait for each other during catch-up
SHORT_JOB_S = 100
PERMIT_S = 1  # from a permit to its launch


@dataclass
class Launch:
    name: str
    occurrence: int
    scheduled_s: int
    run_id: str
    argv: tuple[str, ...]
    started_s: float
    backfilled: bool
    ended_s: float = math.inf
    outcome: str | None = None


@dataclass
class Intent:
    """What operators asked of a schedule. A restore rolls this back."""

    definition: dict
    schedule_id: str
    timetable: Timetable
    calendar_since_s: float
    enabled_since_s: float
    counted_since_s: float  # for max_runs
    provable_since_s: float
    disabled_s: float | None = None
    resumes_s: float = math.inf
    deleted_s: float | None = None
    held_s: float = math.inf

    @property
    def deleted(self):
        return self.deleted_s is not None


@dataclass
class History:
    """What happened under a schedule's name. No restore, deletion or pruning changes this."""

    launches: list[Launch] = field(default_factory=list)
    served: list[tuple[float, float, Timetable]] = field(default_factory=list)
    timetables: list[Timetable] = field(default_factory=list)
    allowed: set[int] = field(default_factory=set)
    paused_at_restore: set[int] = field(default_factory=set)  # a lost `enable --catch-up` may have run them
    shadowed: set[int] = field(default_factory=set)
    backfilled: set[int] = field(default_factory=set)
    awaited: list[Launch] = field(default_factory=list)  # upstream launches that it waited for when `after` changed
    redefined_s: float = 0  # until when an earlier `after` was responsible
    overrides: Counter[int] = field(default_factory=Counter)
    released_s: float = 0  # when its last hold ended
    owed: dict[int, str] = field(default_factory=dict)  # with the violation to report if it never launches

    def launches_of(self, occurrence):
        return [each for each in self.launches if each.occurrence == occurrence]


class Oracle:
    def __init__(self, now, report):
        self._now, self._report = now, report
        self.intents: dict[str, Intent] = {}
        self.histories: dict[str, History] = defaultdict(History)
        self.counts = Counter()
        self._cursor_s, self._restored_s = now(), 0
        self._blocked_until_s = 0  # after a restore, Unknown runs may block any schedule

    # ---- time

    def advance(self, *, down=False):
        """Account for the occurrences since the last call. Call it before every change."""
        now_s = self._now()
        for name, intent in self.intents.items():
            if intent.resumes_s <= now_s:
                intent.disabled_s, intent.enabled_since_s, intent.resumes_s = None, intent.resumes_s - 1, math.inf
                self._release(name)
            if intent.deleted or intent.disabled_s is not None:
                continue
            history, timetable = self.histories[name], intent.timetable
            after_s = max(self._cursor_s, intent.enabled_since_s)
            steady_s = max(intent.enabled_since_s, intent.calendar_since_s, after_s - timetable.early_s)
            if intent.definition.get("shadow"):
                history.shadowed |= timetable.certainly_in(steady_s, now_s) - history.allowed
                continue
            history.allowed |= timetable.possibly_in(after_s, now_s)
            history.served.append((after_s, now_s, timetable))
            if down:
                intent.enabled_since_s = now_s
                continue
            for each in timetable.certainly_in(steady_s, now_s):
                if not self._may_overlap(name, each - timetable.early_s, each) and self._has_runs_left(name, each):
                    history.owed.setdefault(each, "rule 3: a live occurrence did not launch")
        if down:
            for history in self.histories.values():
                self._forgive_expired(history)
        self._cursor_s = now_s

    def _may_overlap(self, name, from_s, to_s):
        """Return whether the overlap policy may skip an occurrence. A backfilled run is a reason only if it is lost."""
        return from_s <= self._blocked_until_s or any(
            each.started_s - HANDOFF_S <= to_s and from_s <= each.ended_s + HANDOFF_S
            for each in self.histories[name].launches
            if each.occurrence != to_s and (not each.backfilled or each.outcome == "lost")
        )

    def _has_runs_left(self, name, occurrence):
        limit, history = self.intents[name].definition.get("max_runs"), self.histories[name]
        counted = history.allowed | history.paused_at_restore
        return limit is None or sum(each - SHIFT_S <= occurrence for each in counted) <= limit

    def _forgive_expired(self, history):
        """Ordinary runs expire if they cannot start within their window. Backfilled runs do not."""
        history.owed = {each: why for each, why in history.owed.items() if each in history.backfilled}

    def _provable(self, name, after_s, until_s):
        """Return the occurrences of which the cluster must still know that they never launched."""
        intent, history = self.intents[name], self.histories[name]
        pruned_s = self._now() - intent.definition.get("retention_s", RETENTION_S)
        if "keep" in intent.definition:
            pruned_s = max([pruned_s, *history.allowed])
        after_s = max(after_s, pruned_s, self._restored_s, intent.provable_since_s)
        found = intent.timetable.certainly_in(after_s, until_s) - history.shadowed
        return found - {each.occurrence for each in history.launches}

    # ---- accepted requests

    def applied(self, name, definition, schedule_id):
        now_s, intent, history = self._now(), self.intents.get(name), self.histories[name]
        timetable = Timetable.of(definition, math.ceil(now_s))
        if intent is not None and intent.definition.get("after") not in {None, definition.get("after")}:
            stopped_s = intent.disabled_s or intent.deleted_s or now_s
            history.redefined_s = stopped_s
            upstream = self.histories[intent.definition["after"]].launches
            history.awaited += [each for each in upstream if each.outcome is None and each.scheduled_s <= stopped_s]
        if intent is None or intent.deleted:
            provable_s = now_s if history.timetables else 0
            intent = self.intents[name] = Intent(definition, schedule_id, timetable, now_s, now_s, now_s, provable_s)
        elif any(definition.get(key) != intent.definition.get(key) for key in TRIGGER_KEYS):
            intent.timetable, intent.calendar_since_s, intent.provable_since_s = timetable, now_s, now_s
        elif bool(definition.get("shadow")) != bool(intent.definition.get("shadow")):
            intent.calendar_since_s = intent.provable_since_s = now_s
        intent.definition = definition
        if intent.timetable is timetable:
            history.timetables.append(timetable)
            history.allowed |= {each for each in timetable.one_shots if each <= now_s}

    def deleted(self, name):
        self.intents[name].deleted_s = self.intents[name].deleted_s or self._now()
        self._release(name)

    def disabled(self, name, until_s, *, hold=False):
        intent = self.intents[name]
        intent.disabled_s, intent.resumes_s = intent.disabled_s or self._now(), until_s or math.inf
        if hold:
            self.counts["holds of a busy schedule"] += not self.is_idle(name)
            intent.held_s = min(intent.held_s, self._now())
            self._forgive_expired(self.histories[name])

    def _release(self, name):
        intent = self.intents[name]
        if intent.held_s < math.inf:
            intent.held_s, self.histories[name].released_s = math.inf, self._now()

    def enabled(self, name, *, catch_up):
        now_s, intent, history = self._now(), self.intents[name], self.histories[name]
        if intent.disabled_s is None:
            return
        missed_s, definition = max(intent.disabled_s, intent.calendar_since_s), intent.definition
        intent.disabled_s, intent.resumes_s, intent.enabled_since_s = None, math.inf, now_s
        self._release(name)
        if not catch_up or definition.get("shadow"):
            return
        policy, is_short = definition["catch_up"], int(definition["command"]["argv"][1]) <= SHORT_JOB_S
        missed = self._provable(name, max(missed_s, now_s - policy["window_s"] + QUEUEING_S), now_s)
        history.allowed |= intent.timetable.possibly_in(missed_s, now_s)
        if policy["policy"] == "all" and is_short and self.is_idle(name):
            for each in missed:
                if self._has_runs_left(name, each):
                    history.owed[each] = "rule 3: enable --catch-up dropped a missed occurrence"
                    self.counts["occurrences owed to catch-up"] += 1

    def backfilled(self, name, span_s, options, created, beyond_limit):
        """Record a backfill. The cluster said that it would create runs for `created`, and omit `beyond_limit`."""
        intent, history = self.intents[name], self.histories[name]
        provable = self._provable(name, span_s[0] - 1, span_s[1])
        if not options.get("include_skipped") or not self.is_idle(name):
            provable -= history.allowed  # these fell due, so they were skipped or are still queued
        for each in history.awaited if options.get("include_skipped") else ():
            is_requested = span_s[0] <= each.scheduled_s <= span_s[1]
            if is_requested and each.outcome == "succeeded" and not history.launches_of(each.occurrence):
                provable.add(each.occurrence)
                history.allowed.add(each.occurrence)
        created = {self._identify(name, at_s): at_s for at_s in created}
        may_have_counted = history.allowed | history.paused_at_restore | history.backfilled | created.keys()
        if len(may_have_counted) >= intent.definition.get("max_runs", math.inf) and not options.get("force"):
            provable -= {self._identify(name, at_s) for at_s in beyond_limit}
        for each in provable - created.keys():
            self._violation("rule 1: backfill left out an occurrence that never launched", name, each)
        for each, at_s in created.items():
            self.counts["skips backfilled" if each in history.allowed else "unplanned occurrences backfilled"] += 1
            history.owed[each] = "rule 1: a backfilled occurrence did not launch"
            if options.get("force"):
                history.overrides[each] += 1
            elif each not in history.allowed and self._served_otherwise(name, at_s):
                self._violation("rule 2: backfill repeats a period served by an earlier trigger", name, each)
        history.backfilled |= created.keys()
        history.allowed |= created.keys() & intent.timetable.possibly_in(span_s[0] - 1, span_s[1])

    def _served_otherwise(self, name, at_s):
        """Return whether another timetable was active at that time, and launched something near it."""
        history = self.histories[name]
        for after_s, until_s, timetable in history.served:
            if not after_s < at_s <= until_s or timetable.occurrence_at(at_s) is not None:
                continue
            near = timetable.possibly_in(at_s - 300, at_s + 300)
            return any(each.occurrence in near and not each.backfilled for each in history.launches)
        return False

    def reran(self, launch, *, force):
        history = self.histories[launch.name]
        if force or history.launches_of(launch.occurrence)[-1].outcome != "succeeded":
            history.overrides[launch.occurrence] += 1
        self._forgive_expired(history)

    def stopped_backfill(self, name, cancelled_s):
        """Record the runs that `cancel --backfilled` cancelled. No other run is excused."""
        history = self.histories[name]
        for occurrence in (self._identify(name, at_s) for at_s in cancelled_s):
            if occurrence not in history.backfilled and not history.launches_of(occurrence):
                self._violation("rule 3: stopping a backfill cancelled a live run", name, occurrence)
            self.counts["backfilled runs cancelled"] += 1
            history.owed.pop(occurrence, None)
            history.shadowed.add(occurrence)  # a person declined it

    def previewed(self, name, unknown_since_s, live_due_s):
        """Check the live runs that an attestation would let start. Under `skip`, none fell due behind the Unknown run."""
        if name not in self.intents or self.intents[name].definition.get("overlap") != "skip":
            return
        for at_s in live_due_s:
            if at_s > unknown_since_s:
                self._violation("rule 2: a live run queued behind an Unknown run", name, self._identify(name, at_s))

    def attested(self):
        """Every Unknown run was resolved."""
        self._blocked_until_s = min(self._blocked_until_s, self._now() + HANDOFF_S)
        for launch in self.launches():
            if launch.outcome == "lost":
                launch.ended_s = min(launch.ended_s, self._now())

    def snapshot(self):
        return copy.deepcopy(self.intents)

    def restored(self, snapshot):
        now_s, before, self.intents = self._now(), self.intents, copy.deepcopy(snapshot)
        self._restored_s, self._blocked_until_s = now_s, math.inf
        for name, intent in self.intents.items():
            self.histories[name].timetables.append(intent.timetable)
            if intent.disabled_s is not None:
                self.histories[name].paused_at_restore |= intent.timetable.possibly_in(intent.disabled_s, now_s)
            if intent != before.get(name):
                # The cluster cannot count runs made under changes that it lost, and may count some that were not made.
                self.histories[name].allowed |= intent.timetable.possibly_in(intent.calendar_since_s, now_s)
                intent.counted_since_s = now_s
        for history in self.histories.values():
            history.owed.clear()
        for launch in self.launches():
            launch.outcome = launch.outcome or "lost"

    # ---- observations

    def launched(self, name, scheduled_for, key, run_id, argv):
        self.advance()
        intent, history = self.intents[name], self.histories[name]
        at_s = seconds(scheduled_for)
        occurrence = self._identify(name, at_s)
        earlier, overrides = history.launches_of(occurrence), history.overrides[occurrence]
        launch = Launch(name, occurrence, at_s, run_id, tuple(argv), self._now(), occurrence in history.backfilled)
        history.launches.append(launch)
        history.owed.pop(occurrence, None)
        firsts = {each.occurrence: each for each in reversed(history.launches)}.values()  # reruns never count
        counted = [each for each in firsts if not each.backfilled and each.scheduled_s > intent.counted_since_s]
        broken = {
            "launched while held": self._now() > intent.held_s + PERMIT_S,
            "rule 2: launched again without an override": len(earlier) > overrides,
            "rule 1: launched although skipped on purpose": occurrence in history.shadowed and not overrides,
            "rule 3: launched although neither due nor requested": occurrence not in history.allowed,
            "rule 2: launched more than max_runs times": len(counted) > intent.definition.get("max_runs", math.inf),
            "rule 2: a renamed one-shot launched again": self._ran_under_another_name(launch),
            "rule 1: launched with the wrong idempotency key": (
                key != hashlib.sha256(f"{intent.schedule_id}{scheduled_for}".encode()).hexdigest()
            ),
        }
        for rule in filter(broken.get, broken):
            self._violation(rule, name, occurrence)
        launch.backfilled &= not earlier or earlier[-1].outcome == "succeeded"  # pair plans check a rerun's queueing
        return launch

    def _ran_under_another_name(self, launch):
        intent = self.intents[launch.name]
        retained = not {"keep", "retention_s"} & intent.definition.keys()
        is_late_one_shot = launch.occurrence in intent.timetable.one_shots and not launch.backfilled
        return (retained and is_late_one_shot) and any(
            (other.occurrence, other.argv) == (launch.occurrence, launch.argv)
            for other in self.launches()
            if other.name != launch.name and other.started_s < intent.calendar_since_s
        )

    def finished(self, launch, outcome):
        self.advance()
        launch.outcome = outcome
        if outcome == "lost":
            self._forgive_expired(self.histories[launch.name])
            return
        launch.ended_s = self._now()
        for name, intent in self.intents.items():
            if outcome == "succeeded" and intent.definition.get("after") == launch.name:
                history, occurrence = self.histories[name], launch.occurrence
                if occurrence <= history.redefined_s:
                    continue
                history.allowed.add(occurrence)
                floor_s = max(self._restored_s + 300, self._now() - RETENTION_S)
                is_expected = launch.backfilled or occurrence - 300 > intent.calendar_since_s
                if is_expected and occurrence > floor_s and not history.launches_of(occurrence) and self.is_idle(name):
                    history.owed[occurrence] = "rule 1: a dependent schedule did not follow"
                    self.counts["dependent runs owed"] += 1

    def explained(self, name, rows):
        """Check the answer of `why`."""
        for row in rows:
            occurrence = self._identify(name, seconds(row["at"]))
            denies = row.get("launch") == "never_launched" or "did not run" in row["says"]
            launches = self.histories[name].launches_of(occurrence)
            if row["what"] == "before_definition":  # a forgotten schedule may have had other tzdata
                launches = [each for each in launches if each.scheduled_s == seconds(row["at"])]
            if denies and launches:
                self._violation("rule 2: reported as not run although it launched", name, occurrence)

    def check_deleted_schedule(self, name, rows):
        """Its occurrences must predate the deletion. A later run has no target, so no launch would reveal it."""
        for at_s in (seconds(row["scheduled_for"]) for row in rows):
            if at_s > self.intents[name].deleted_s:
                self._violation("rule 3: a deleted schedule got an occurrence", name, at_s)

    def check_idle_schedules(self):
        """A schedule with no unfinished run must have launched everything it owes."""
        for name, history in self.histories.items():
            parent = self.intents[name].definition.get("after", name) if name in self.intents else name
            if self.is_idle(name) and self.is_idle(parent):
                for occurrence, rule in history.owed.items():
                    if not history.launches_of(occurrence):
                        self._violation(rule, name, occurrence)

    def is_idle(self, name):
        if name in self.intents and self.intents[name].held_s < math.inf:
            return False  # runs may be waiting
        history = self.histories[name]
        busy_until_s = max([history.released_s, *(each.ended_s for each in history.launches)]) + HANDOFF_S
        return max(busy_until_s, self._blocked_until_s) < self._now()

    def launches(self):
        return [each for history in self.histories.values() for each in history.launches]

    def _identify(self, name, at_s):
        planner = self.intents[name].definition.get("after", name)
        matches = (each.occurrence_at(at_s) for each in reversed(self.histories[planner].timetables))
        return next(filter(None, matches), at_s)

    def _violation(self, rule, name, occurrence):
        self._report(f"{rule}: {name} {timestamp(occurrence)}")
