"""Checks rules 1 to 3 of pair plans against the effects of the work. It imports no product code.

A *work* is a one-off job, an occurrence or a manual run. Its name survives a rename of its schedule.
"""

from collections import Counter
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from tests.explore.simulate.bank.accounts import Bank
from tests.explore.simulate.pairs.timetable import Timetable

# What the cluster knows about a launch. Each but FAILED is also the override that allows repeating it.
FAILED = "a reported failure"
UNKNOWN = "an unknown result"
SUCCEEDED = "a reported success"
ALIVE = "a live job"
RESTORED = "a restored result"

SCHEDULE, DEPENDANT = "payout", "receipt"
PREDECESSOR = f"{DEPENDANT}-cron"
"""Does the dependant's work on a calendar of its own, until the dependant replaces it."""
CHECK = "check"
"""Runs between the schedule and its dependant, once it is added."""
WEBHOOK_SCHEDULE, WEBHOOK_JOB = "sync", "job:refund"
TASK = "async"
"""The only task that workers have."""
UNFINISHED = ("Scheduled", "Pending", "Active", "Cancelling", "Unknown")
UNCERTAIN = ("Unknown", "Cancelling")
MAX_BACKOFF_S = 600


def work_of(row):
    """Return the work of a run or job as the API lists it. A renamed schedule's name starts with the original."""
    if "id" in row:
        return f"job:{row['id']}"
    name = row["schedule"]
    return name if name.startswith("job:") else f"{name.partition('-')[0]} {row['scheduled_for'] or row['run_id']}"


@dataclass(eq=False)
class Launch:
    """An `Execution`, and what the cluster has been told about it.

    Attributes:
        is_listed: a poll of its worker, which is still connected, has shown it to the current owner.
        holds_slot: no attestation or restore has let the schedule's next run start beside it.
        is_lost: a restore left the cluster without a run for it.
        is_requested: a command asked for it.
        is_forced: that command had an override, such as `--force`.
        is_awaited: the dependant was enabled when its result arrived, and no restore has cast doubt on its time.
        is_left_out: likewise, but the dependant was paused.
        waived: the overrides under which it has been repeated.
        payment: the bank's record of it.
    """

    execution: object
    worker: str
    version: int
    due_s: float
    reported: str = UNKNOWN
    is_listed: bool = False
    holds_slot: bool = True
    is_lost: bool = False
    is_requested: bool = False
    is_forced: bool = False
    is_awaited: bool = False
    is_left_out: bool = False
    waived: set = field(default_factory=set)
    payment: object = None

    @property
    def work(self):
        return self.execution.token

    @property
    def known(self):
        return ALIVE if self.is_listed and self.execution.end is None else self.reported


def _is_idempotent_retry(launch, last, known):
    """Return whether `true` retries the last launch, by what the cluster knew of it at the permit.

    A success that followed a stop request may only mean that the task gave up.
    """
    is_interrupted = known.get(last) == SUCCEEDED and last.execution.saw_stop
    return launch.execution.declared is True and (known.get(last) == UNKNOWN or is_interrupted)


class Call(NamedTuple):
    """A schedule's task, and the argument that each edit changes."""

    task: str
    version: int


FIRST_CALL = Call(TASK, 1)


@dataclass(frozen=True)
class Intent:
    """What operators have asked for. A restore returns it to that of the backup.

    Attributes:
        name: the schedule's current or last name.
        names: all that it has had.
        listed_s: the times that `next` listed when the timetable last changed. The timetable follows the last of them.
        pause: None, "paused" or "held".
        kept: the other schedules and notification rules.
        cancelled: works that must not launch.
        planned: the works that existed when the schedule was last paused or removed.
        pruned_s: since when it has been pruned; None if it is not, or a restore or clock change followed.
        drained: the runs that the worker had when it was drained; None unless it is.
        required: the schedules that are. New jobs and webhooks follow the first schedule.
        idempotent: the schedule's current setting.
    """

    name: str = SCHEDULE
    names: frozenset = frozenset({SCHEDULE})
    is_defined: bool = False
    is_made_at_run_time: bool = False
    has_dependant: bool = False
    is_dependant_paused: bool = False
    has_predecessor: bool = False
    has_check: bool = False
    pruned_s: float | None = None
    call: Call = FIRST_CALL
    timetable: Timetable = field(default_factory=Timetable)
    listed_s: tuple = ()
    pause: str | None = None
    kept: frozenset = frozenset()
    cancelled: frozenset = frozenset()
    planned: frozenset = frozenset()
    is_frozen: bool = False
    drained: frozenset | None = None
    required: tuple = ()
    has_required_webhook: bool = False
    idempotent: bool | None = None

    @property
    def follows(self):
        """Whether the dependant is deployed and enabled."""
        return self.has_dependant and not self.is_dependant_paused

    def due_s(self, period):
        listed = (each for each in self.listed_s if self.timetable.period_of(each) == period)
        return next(listed, self.timetable.due_s(period))

    def due_between(self, after_s, until_s):
        """Return the times of the occurrences in (after_s, until_s]."""
        listed = [each for each in self.listed_s if after_s < each <= until_s]
        return listed + self.timetable.between(max([after_s, *self.listed_s]), until_s)

    def until_next_s(self, now_s):
        listed = (each - now_s for each in self.listed_s if each >= now_s)
        return next(listed, self.timetable.until_next_s(now_s))

    @property
    def calendar(self):
        """The settings that decide which occurrences are due and required."""
        times = self.timetable, self.listed_s
        return self.is_defined, bool(self.pause), times, self.follows, self.required, self.has_required_webhook


class Oracle:
    """Compares launches, and listings of the API, with what commands reported.

    Attributes:
        owed: by work, the successful command that promised to launch it.
        due_s: by job, the monotonic time before which it must not start.
        attempts: how many launches the retry policy allows.
        has_had_doubt: a run may have been Unknown or Cancelling.
        was_warned_of_redefinition: a deployment has warned that it skips a waiting occurrence.
        resolved: the `ResolvedWork`. It, `required` (the `RequiredWork`) and `periods` are informed of commands.
    """

    def __init__(self, clock, report):
        self._clock, self._report = clock, report
        self.counts, self.intent, self.attempts = Counter(), Intent(), 1
        self.owed, self.due_s, self.holds = {}, {}, {}
        self._launches, self._overrides, self._tries, self._slots = [], {}, Counter(), set()
        self._known_at_permit, self._repeats = {}, []
        self._restored_s, self._clock_jumps = 0, 0
        self._rerun_together = set()
        self._rerun_as_idempotent = set()
        self._withdrawable, self._has_declared_true = set(), False
        self._promised_versions = {}
        self.has_had_doubt = self.was_warned_of_redefinition = False
        self._settings = set()  # each `idempotent` that the schedule has had
        self._predecessor_until_s = 0
        self.resolved = self.required = self.periods = None
        self.bank = Bank(report, self.counts)

    def launches(self):
        return self._launches

    def require(self, condition, violation):
        if not condition:
            self._report(violation)

    def ask(self, **changes):
        if self.intent.has_predecessor:
            self._predecessor_until_s = max(self._predecessor_until_s, self._clock.wall_ms() / 1000)
        before, self.intent = self.intent, replace(self.intent, **changes)
        if "idempotent" in changes:
            self._settings.add(self.intent.idempotent)
        self._has_declared_true |= self.intent.idempotent is True
        if self.intent.idempotent is False:
            for work in self._rerun_as_idempotent | self._withdrawable:
                self.owed.pop(work, None)
        self.required.asked(before, self.intent)

    # Messages from workers, as they reach the owner.

    def listed(self, run_id, attempt):
        for launch in self._launches_of(run_id, attempt):
            launch.is_listed = True
            if launch.execution.end is None:
                self.holds.pop(run_id, None)
                self._excuse_rerun(launch)

    def reported(self, run_id, attempt, result):
        """Record a report. `result` is "succeeded" or "failed" if the work gave one."""
        self.holds.pop(run_id, None)
        for launch in self._launches_of(run_id, attempt):
            if launch.reported == UNKNOWN:
                is_followed = (
                    self.intent.has_dependant and not self.intent.has_check and launch.due_s > self._restored_s
                )
                launch.is_awaited = is_followed and not self.intent.is_dependant_paused
                launch.is_left_out = is_followed and self.intent.is_dependant_paused
            if result == "succeeded" or (result == "failed" and launch.reported != RESTORED):
                launch.reported = SUCCEEDED if result == "succeeded" else FAILED
                self._excuse_rerun(launch)

    def _excuse_rerun(self, launch):
        """Do not insist on a queued rerun that new evidence would have refused."""
        if launch.known not in {FAILED, *self._overrides.get(launch.work, ())}:
            self.owed.pop(launch.work, None)

    def contact_lost(self, worker=None):
        """Forget the polls of one worker, or of all."""
        self.has_had_doubt |= worker is not None
        for launch in self._launches:
            launch.is_listed = launch.is_listed and worker not in {None, launch.worker}

    def permit_requested(self, run_id):
        self._known_at_permit[run_id] = {launch: launch.known for launch in self._launches}

    def _launches_of(self, run_id, attempt):
        return [each for each in self._launches if (each.execution.run_id, each.execution.attempt) == (run_id, attempt)]

    # Commands that succeeded.

    def requested(self, command, work, overrides=(), *, is_marked=False):
        """Record a command that promises one more launch."""
        self.resolved.requested(command, work, overrides)
        self.required.requested(command, work)
        self.periods.requested(work)
        if work == WEBHOOK_JOB or work.startswith(WEBHOOK_SCHEDULE):
            return  # rules 1 to 3 are about work that is launched at most once
        self.bank.requested(work)
        self.owed[work], self._overrides[work] = command, set(overrides)
        self._rerun_as_idempotent.discard(work)
        if command == "rerun --restored" and work.startswith(SCHEDULE):
            self._rerun_as_idempotent.add(work)
        # A later `false` withdraws a bulk or marked rerun of a run that counted as idempotent.
        self._withdrawable.discard(work)
        is_advised = command == "rerun --namespace" or (command == "rerun" and is_marked)
        may_be_idempotent = self._has_declared_true and self.intent.idempotent is not False
        if is_advised and may_be_idempotent and work.startswith(SCHEDULE):
            self._withdrawable.add(work)
        self.ask(cancelled=self.intent.cancelled - {work})
        self._rerun_together.discard(work)
        self._promised_versions.pop(work, None)

    def requested_together(self, works):
        """Record that one command reran these works, so that the schedule's occurrences must launch oldest first."""
        self._rerun_together = {each for each in works if each.startswith(SCHEDULE) and each.endswith("Z")}

    def requested_current(self, work):
        """Record that a rerun promised the schedule's present call."""
        if work.startswith(SCHEDULE) and self.intent.call.task == TASK:
            self._promised_versions[work] = self.intent.call.version

    def waive_pruned_successes(self, work):
        """Record a forced backfill. It may repeat a success that was pruned, but none that is reported without a run."""
        for launch in self._launches:
            if launch.work == work and not launch.is_lost:
                launch.waived.add(SUCCEEDED)

    def cancelled(self, works):
        self.has_had_doubt |= bool(works)
        self.resolved.cancelled(works)
        self.required.cancelled(works)
        self.ask(cancelled=self.intent.cancelled | set(works))
        for execution in (each.execution for each in self._launches if each.work in works):
            execution.cancelled_s = min(execution.cancelled_s, self._clock.wall_ms() / 1000)
        for work in works:
            self.owed.pop(work, None)
            self._overrides.pop(work, None)

    def attested(self, run_id):
        self.holds.pop(run_id, None)
        for launch in self._launches:
            if launch.execution.run_id == run_id:
                launch.holds_slot = False
                self.bank.attested(launch.work)

    def clock_jumped(self):
        """Jobs may now be due, and the catch-up window of other work may have closed."""
        self._clock_jumps += 1
        self.due_s.clear()
        self.ask(pruned_s=None)
        self.owed = {work: command for work, command in self.owed.items() if work.startswith("job:")}

    def snapshot(self, rows):
        unfinished = {work_of(each) for each in rows if each["state"] in UNFINISHED}
        reported = {each: each.reported for each in self._launches}
        return self.intent, dict(self.due_s), self._clock_jumps, reported, unfinished

    def restored(self, snapshot):
        """Forget what the backup lacks. Work that a wrong clock started early leaves no trace in it at all."""
        self.ask()
        self.intent, due_s, clock_jumps, reported, unfinished = snapshot
        if clock_jumps != self._clock_jumps:
            due_s = {}  # these times are on the monotonic clock, which did not jump with the cluster's
        self.ask(pruned_s=None)
        self.has_had_doubt = True
        self.due_s, self.owed, self.holds, self._overrides, self._slots = dict(due_s), {}, {}, {}, set()
        now_s = self._clock.wall_ms() / 1000
        self._restored_s = max(self._restored_s, now_s)
        kept = [each for each in self._launches if each in reported or each.due_s <= now_s]
        for work in {each.work for each in self._launches if each not in kept}:
            self.bank.requested(work)  # the restore's assumption about the clock is violated
            self.required.forget_launches(work)
        self._launches = kept
        for launch in self._launches:
            launch.reported = reported.get(launch, UNKNOWN)
            launch.is_awaited = launch.is_left_out = False
            launch.holds_slot &= launch.work in unfinished
            launch.is_lost |= launch not in reported and launch.work not in unfinished
            if launch.reported != SUCCEEDED:
                launch.reported = RESTORED

    # Checks.

    def launched(self, launch):
        work, run_id = launch.work, launch.execution.run_id
        overrides = self._overrides.pop(work, None)
        self._check_repeat(launch, overrides, self._known_at_permit[run_id])
        launch.is_requested = overrides is not None
        launch.is_forced = RESTORED in (overrides or ())
        self._check_restraints(launch)
        self._check_promises(launch)
        self.owed.pop(work, None)
        self._launches.append(launch)
        is_forbidden = work.startswith(SCHEDULE) and self.intent.idempotent is False
        if launch.is_requested and work in self._rerun_as_idempotent:
            self.require(not is_forbidden, f"rule 1: rerun --restored launched work under false: {work}")
        launch.payment = self.bank.submitted(work, False if is_forbidden else launch.execution.declared)
        self.bank.started(launch.payment)

    def may_be_under_false(self, launch):
        """Return whether a launch was not idempotent, or its schedule has been so since."""
        if self.forbids_repeat(launch.execution.declared):
            return True
        return self.has_forbidden_repeats and not launch.work.startswith("job:")

    def forbids_repeat(self, idempotent):
        return idempotent is False or idempotent is None

    @property
    def has_forbidden_repeats(self):
        return any(map(self.forbids_repeat, self._settings))

    def paid(self, execution):
        for launch in self._launches:
            if launch.execution is execution:
                self.bank.take(launch.payment)

    def ended(self, execution):
        for launch in self._launches:
            if launch.execution is execution:
                self.bank.stopped(launch.payment, execution.end, was_asked=execution.saw_stop)

    def _check_repeat(self, launch, overrides, known):
        """Rule 1. A launch without cause is a violation once it and an earlier one have both had their effect."""
        earlier = [each for each in self._launches if each.work == launch.work]
        self._tries[launch.work] = 1 if overrides is not None else self._tries[launch.work] + 1
        if earlier and overrides is None and _is_idempotent_retry(launch, earlier[-1], known):
            earlier[-1].waived.add(known[earlier[-1]])
            is_retry = True
        else:
            is_retry = earlier and known.get(earlier[-1]) == FAILED
        is_retry = is_retry and self._tries[launch.work] <= self.attempts
        for each in earlier:
            what = known.get(each, ALIVE)
            if overrides is None and not is_retry:
                self._repeats.append((each, launch, f"rule 1: nobody asked to repeat {what}"))
            elif what != FAILED and what not in each.waived | (overrides or set()):
                self._repeats.append((each, launch, f"rule 1: repeated {what} without its override"))
            else:
                each.waived.add(what)
                self.counts[f"repeats of {what}"] += 1

    def _check_promises(self, launch):
        work = launch.work
        if work in self._rerun_together and launch.is_requested:
            oldest = min(self._rerun_together & {work, *self.owed})
            self.require(work == oldest, f"rule 3: a rerun overtook an older one: {work}, before {oldest}")
        version = self._promised_versions.pop(work, launch.version)
        self.require(launch.version == version, f"rule 3: `rerun --current` ran another definition: {work}")
        may_be_predecessor = self.intent.has_predecessor or launch.due_s <= self._predecessor_until_s
        if work.startswith(DEPENDANT) and not may_be_predecessor:
            upstream = [each.execution for each in self._launches if each.work == work.replace(DEPENDANT, SCHEDULE)]
            has_succeeded = any(each.completed and each.end != "failed" for each in upstream)
            was_done = "done" in self.resolved.past_outcomes(work.replace(DEPENDANT, SCHEDULE))
            tries = [each for each in (launch, *self._launches) if each.work == work]  # a retry inherits its request
            has_succeeded |= was_done and any(each.is_requested for each in tries)
            # After a stop request, only the operator can say whether a task that returned has done its work.
            has_returned = any(each.end == "returned" for each in upstream)
            has_succeeded |= has_returned and any(each.is_forced for each in tries)
            self.require(has_succeeded, f"rule 2: the dependant of failed or unfinished work ran: {work}")

    def _check_restraints(self, launch):
        intent, work, run_id = self.intent, launch.work, launch.execution.run_id
        self.require(not intent.is_frozen, f"rule 3: launched during a freeze: {work}")
        self.require(work not in intent.cancelled, f"rule 3: launched after a successful cancel: {work}")
        is_drained = intent.drained is not None and launch.worker == "w1" and run_id not in intent.drained
        self.require(not is_drained, f"rule 3: launched on a drained worker: {work}")
        is_early = self._clock.mono_s() < self.due_s.get(work, 0) - 1
        self.require(not is_early, f"rule 3: launched before its due time: {work}")
        if work.startswith(DEPENDANT) and not self._predecessor_until_s:  # whose Unknown runs hold only itself
            self.require(not self._held(DEPENDANT), f"rule 2: launched despite an Unknown hold: {work}")
        if not work.startswith(SCHEDULE):
            return
        # Only a hold stops the retries of a run that a command asked for.
        is_requested = any(each.is_requested for each in (launch, *self._launches) if each.execution.run_id == run_id)
        is_new = not is_requested and work not in intent.planned
        self.require(not (intent.pause == "held" or (intent.pause and is_new)), f"rule 2: a pause was lost: {work}")
        self.require(intent.is_defined or not is_new, f"rule 3: a removed schedule ran: {work}")
        self.require(not self._held(), f"rule 2: launched despite an Unknown hold: {work}, held by {self._held()}")
        running = [each.work for each in self._launches if each.holds_slot and each.execution.end is None]
        beside = [each for each in running if each.startswith(SCHEDULE)]
        self.require(not beside, f"rule 2: launched despite the overlap policy: {work}, beside {beside}")

    def inspect(self, listing):
        """Check a `Listing` that was taken between two commands."""
        intent = self.intent
        self.require(
            intent.kept <= listing.names, f"rule 2: removed without being asked: {sorted(intent.kept - listing.names)}"
        )
        names = {each for each in listing.names if each.startswith(SCHEDULE)}
        wanted = {intent.name} if intent.is_defined else set()
        self.require(names == wanted, f"rule 3: the schedules are {sorted(names)}, not {sorted(wanted)}")
        self.require(
            (DEPENDANT in listing.names) == intent.has_dependant, "rule 3: the dependant is not as it was deployed"
        )
        for name in names & wanted:
            schedule = listing.schedules[name]
            pause = "held" if schedule.get("held") else None if schedule["enabled"] else "paused"
            self.require(pause == intent.pause, f"rule 2: a pause was changed: {name} is {pause}, not {intent.pause}")
        self._check_holds(listing)

    def _check_holds(self, listing):
        uncertain = {each["run_id"]: work_of(each) for each in listing.runs if each["state"] in UNCERTAIN}
        for run_id in self.holds.keys() - uncertain.keys():
            self._report(f"rule 2: an Unknown hold ended without a report or attestation: {self.holds[run_id]}")
        holders = {each["run_id"] for each in listing.holders}
        for run_id in (self._slots & uncertain.keys()) - holders:
            self._report(f"rule 3: an unconfirmed run lost its slot: {uncertain[run_id]}")
        self.holds, self._slots = uncertain, holders & uncertain.keys()
        for run in listing.holders:
            is_stranded = run["state"] == "Pending" and run["not_before_s"] > listing.now_s + MAX_BACKOFF_S
            self.require(not is_stranded, f"rule 3: a run holds its slot until a rewound time: {work_of(run)}")

    def expects_occurrences(self):
        return self.intent.is_defined and self.intent.call.task == TASK and not (self.intent.pause or self._held())

    def expects_dependant(self):
        return self.intent.follows and not (self._held(DEPENDANT) or self._held(CHECK))

    def _held(self, name=SCHEDULE):
        return [each for each in self.holds.values() if each.startswith(name)]

    def has_run(self, name, since_s):
        """Return whether a schedule has launched an occurrence that fell due since then, as currently defined."""
        return any(
            each.work.startswith(name)
            and each.due_s >= since_s
            and each.due_s <= self._clock.wall_ms() / 1000
            and (name == DEPENDANT or each.version == self.intent.call.version)
            for each in self._launches
        )

    def check_effects(self):
        self.counts["effects"] = sum(each.execution.completed for each in self._launches)
        for earlier, later, violation in self._repeats:
            self.require(not (earlier.execution.completed and later.execution.completed), f"{violation}: {later.work}")
        for work, command in self.owed.items():
            self._report(f"rule 3: `{command}` succeeded, but the work never launched: {work}")
