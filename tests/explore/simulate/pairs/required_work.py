"""Checks invariant 29 in pair plans. It imports no product code.

Each due occurrence of required work has succeeded, was closed by a person or a deliberate exclusion, is unfinished
within its time limit, or has paged. So has a pause without an end that has stopped required work for a day.
Conversely, nothing is outstanding that succeeded, was resolved, was excused or predates
the setting. Work that is neither certainly due nor certainly exempt may be either, but stays outstanding once it is.
"""

import copy
from dataclasses import dataclass, field

from tests import promises
from tests.explore.simulate.operations.timetable import timestamp
from tests.explore.simulate.pairs.history import occurrence_of
from tests.explore.simulate.pairs.oracle import (
    CHECK,
    DEPENDANT,
    SCHEDULE,
    SUCCEEDED,
    UNFINISHED,
    WEBHOOK_SCHEDULE,
    work_of,
)
from tests.explore.simulate.pairs.pager import subject_of
from tests.explore.simulate.pairs.timetable import DAY_S, Timetable
from tests.support.item_commands import unmarked_command_of

RACE_S = 0.2
"""An occurrence this close to a change may fall on either side of it."""
PLANNING_S = 2
"""How long after its time an occurrence must be on record."""
_STOPPED_OTHERWISE = ("Failed", "Quiesced")
_AWAITS_RESULT = frozenset(UNFINISHED) - {"Scheduled"}
PAUSE = "the pause"


def _dependant_of(work):
    return work.replace(SCHEDULE, DEPENDANT)


def _has_succeeded(row):
    """Return whether a run's latest result is a success. A rerun of it may have begun between two inspections."""
    if row["state"] not in {"Pending", "Active"}:
        return row["state"] == "Succeeded"
    results = [each["state"] for each in row["attempts"] if each["ended_at"] and each["state"] != "NotLaunched"]
    return results[-1:] == ["Succeeded"]


def _is_being_run_again(work, history):
    """Return whether outstanding work, or the upstream work that it waits for, has an unfinished rerun."""
    rows = [history.row_of(work)]
    if work.startswith(DEPENDANT) and rows[0]["reason"] == "not_succeeded":
        rows += [history.row_of(work.replace(DEPENDANT, name)) for name in (SCHEDULE, CHECK)]
    return any(each is not None and each["state"] in {"Pending", "Active"} for each in rows)


def stopped_by(intent):
    """Return the required schedules that a pause or removal of the first schedule stops."""
    names = {intent.name} if SCHEDULE in intent.required else set()
    return names | {DEPENDANT} if DEPENDANT in intent.required and intent.follows else names


@dataclass
class Accounts:
    """What the cluster must know about each work. A restore returns it to that of the backup.

    Attributes:
        counted_s: the true time up to which occurrences have been counted.
        due: must be accounted for.
        exempt: must not be outstanding, by the reason.
        paused: fell due during the current pause, under the current timetable.
        cancelled: a person cancelled them, and they have not launched since.
        outstanding: by work, the monotonic time before which it was not.
        wrong_since_s: the true time at which a wrong clock was trusted; None once it is rewound.
        is_calendar_unclear: a definition changed under that clock, so its true occurrences are not defined.
        unfinished: by work, the true time since which it has been seen unfinished, without anybody asking for it again.
        repeated: somebody asked for them again, so they may be queued behind each other.
        stopped_since_s: the true time since which a pause has stopped required work.
    """

    counted_s: float
    due: set = field(default_factory=set)
    exempt: dict = field(default_factory=dict)
    paused: set = field(default_factory=set)
    cancelled: set = field(default_factory=set)
    succeeded: set = field(default_factory=set)
    outstanding: dict = field(default_factory=dict)
    wrong_since_s: float | None = None
    is_calendar_unclear: bool = False
    unfinished: dict = field(default_factory=dict)
    repeated: set = field(default_factory=set)
    stopped_since_s: float | None = None


class RequiredWork:
    """Computes the due occurrences from what operators asked for, and compares them with a `History` and the pages.

    Args:
        true_s: returns the time, whatever the voter's clock shows.

    Attributes:
        within_s: the time limit of all required work.
    """

    def __init__(self, oracle, resolved, true_s, mono_s):
        self._oracle, self._resolved, self._true_s, self._mono_s = oracle, resolved, true_s, mono_s
        self._accounts = Accounts(true_s())
        self._executions, self._inspected_s = {}, 0
        self.within_s = DAY_S
        self._ever_required = set()  # schedules and jobs
        self._rewound = set()  # outstanding works that the next inspection may find taken back

    # Occurrences.

    def _count(self, intent):
        """Count the occurrences up to now, all of which fell due under this intent."""
        accounts, until_s = self._accounts, self._true_s() - RACE_S
        after_s, accounts.counted_s = accounts.counted_s, max(accounts.counted_s, until_s)
        if accounts.is_calendar_unclear:
            return
        for at_s in Timetable().between(after_s, until_s) if intent.has_required_webhook else ():
            accounts.due.add(f"{WEBHOOK_SCHEDULE} {timestamp(at_s)}")
        for at_s in intent.due_between(after_s, until_s) if intent.is_defined else ():
            work = f"{SCHEDULE} {timestamp(at_s)}"
            if not intent.pause:
                self._fell_due(work, intent)
            elif work not in intent.planned and accounts.wrong_since_s is None:
                accounts.paused.add(work)
                accounts.exempt |= dict.fromkeys((work, _dependant_of(work)), "fell due during a pause")

    def _fell_due(self, work, intent):
        if SCHEDULE in intent.required:
            self._accounts.due.add(work)
        if DEPENDANT in intent.required and intent.follows:
            self._accounts.due.add(_dependant_of(work))

    def asked(self, before, after):
        """Record a change of the operators' intent."""
        if before.calendar == after.calendar:
            return
        self._count(before)
        self._ever_required |= {*after.required, *[WEBHOOK_SCHEDULE] * after.has_required_webhook}
        accounts = self._accounts
        accounts.counted_s = self._true_s() + RACE_S
        is_stopped = bool(after.is_defined and after.pause and stopped_by(after))
        accounts.stopped_since_s = (accounts.stopped_since_s or self._true_s()) if is_stopped else None
        accounts.is_calendar_unclear |= accounts.wrong_since_s is not None
        if (before.timetable, before.is_defined) != (after.timetable, after.is_defined):
            accounts.paused.clear()
        if before.timetable != after.timetable and accounts.wrong_since_s is not None:
            accounts.due = {self._at_new_time(each, after.timetable) for each in accounts.due}
        # These changes stop, or cease to require, whatever has no outcome yet.
        released = set(before.required) - set(after.required)
        released |= {DEPENDANT} if before.follows and not after.follows else set()
        accounts.due = {each for each in accounts.due if occurrence_of(each)[0] not in released}

    def _at_new_time(self, work, timetable):
        """After a rewind, the times that were applied under the wrong clock are those of the periods that it missed."""
        name, at_s = occurrence_of(work)
        if name not in {SCHEDULE, DEPENDANT} or at_s is None or at_s <= self._accounts.wrong_since_s:
            return work
        return f"{name} {timestamp(timetable.due_s(timetable.period_of(at_s)))}"

    def resumed(self, *, catches_up):
        accounts = self._accounts
        if catches_up:
            accounts.exempt = {work: why for work, why in accounts.exempt.items() if "pause" not in why}
            for work in accounts.paused:
                self._fell_due(work, self._oracle.intent)
        accounts.paused.clear()

    # Commands that succeeded, and launches.

    def requested(self, command, work):
        accounts = self._accounts
        for each in (work, _dependant_of(work)):
            accounts.exempt.pop(each, None)
            accounts.unfinished.pop(each, None)
            if not command.startswith(("submit", "trigger")):
                accounts.repeated.add(each)
        required = self._oracle.intent.required
        if command.startswith("submit") and SCHEDULE in required:
            self._ever_required.add(work)
            accounts.due.add(work)
        elif occurrence_of(work)[0] in required and work not in self._executions:
            accounts.due.add(work)

    def cancelled(self, works):
        self._accounts.cancelled |= set(works)

    def launched(self, work, execution):
        self._executions.setdefault(work, []).append(execution)
        self._accounts.cancelled.discard(work)
        for each in self._accounts.repeated - {work}:
            self._accounts.unfinished.pop(each, None)  # its queue may have moved
        self._accounts.exempt.pop(work, None)

    # Clocks and restores.

    def clock_went_wrong(self):
        self._count(self._oracle.intent)
        if self._accounts.wrong_since_s is None:
            self._accounts.wrong_since_s = self._true_s()

    def rewound(self):
        """Let the rewind take back what only the wrong time made outstanding. Launched work keeps its outcome."""
        self._count(self._oracle.intent)
        accounts = self._accounts
        for work in accounts.outstanding.keys() - self._executions.keys():
            at_s = occurrence_of(work)[1]
            if at_s is None or at_s > (accounts.wrong_since_s or self._true_s()):
                self._rewound.add(work)
        accounts.wrong_since_s, accounts.is_calendar_unclear = None, False
        accounts.unfinished.clear()
        accounts.stopped_since_s = accounts.stopped_since_s and self._true_s()

    def forget_launches(self, work):
        """Forget work that ran early after a backup, which was restored while the work's time was still to come."""
        self._executions.pop(work, None)

    def snapshot(self):
        self._count(self._oracle.intent)
        return copy.deepcopy(self._accounts)

    def restored(self, snapshot, *, is_clock_wrong):
        """Return to a backup. The occurrences since then are due again, and nothing shows that they were exempt."""
        self._accounts = accounts = copy.deepcopy(snapshot)
        exempt = dict(accounts.exempt)
        self._count(self._oracle.intent)
        accounts.exempt, self._inspected_s = exempt, 0
        if is_clock_wrong:
            self.clock_went_wrong()

    # Checks.

    def inspect(self, history):
        """Check a `History` that was read between two commands."""
        self._count(self._oracle.intent)
        accounts = self._accounts
        listed = {work_of(row) for row in history.outstanding}
        tracked = {*accounts.due, *accounts.exempt, *accounts.outstanding, *accounts.unfinished}
        for work in sorted({*tracked, *listed, *history.runs}):
            row = history.row_of(work)
            self._note_success(work, row)
            self._note_waiting(work, row, history)
            if history.is_outstanding(work):
                self._check_outstanding(work, row)
            elif work in self._rewound:
                accounts.outstanding.pop(work, None)
            elif work in accounts.outstanding:
                self._check_cleared(work, row)
            else:
                self._note_exemption(work, row, history)
        for row in history.outstanding:
            self._check_printed_commands(row)
        self._inspected_s, self._rewound = self._mono_s(), set()

    def _note_waiting(self, work, row, history):
        """Time due work that has no result. A repeat that waits for another run has not had its turn."""
        accounts = self._accounts
        is_waiting = self._awaits_upstream(work, row, history) or (row and row["state"] in _AWAITS_RESULT)
        is_queued = work in accounts.repeated and not (row and row["state"] == "Active")
        if work in accounts.due and is_waiting and not is_queued and not history.is_outstanding(work):
            accounts.unfinished.setdefault(work, self._true_s())
        else:
            accounts.unfinished.pop(work, None)

    def _note_success(self, work, row):
        """Accept a recorded success, or a reported one whose run is pruned, if the work really took effect."""
        executions = self._executions.get(work, ())
        if row is not None and row["run_id"]:
            is_recorded = _has_succeeded(row)
        else:
            is_recorded = any(each.work == work and each.reported == SUCCEEDED for each in self._oracle.launches())
            is_recorded |= any(each.body is not None and each.end == "returned" for each in executions)
        if is_recorded and any(each.completed for each in executions):
            self._accounts.succeeded.add(work)

    def _note_exemption(self, work, row, history):
        """Record that finished work is not outstanding, and so cannot become so unless somebody runs it again."""
        if row is None or not row["run_id"] or row["state"] in UNFINISHED or history.is_clock_wrong:
            return
        if work not in self._accounts.due and work not in self._resolved:
            self._accounts.exempt.setdefault(work, "ended before it was required")

    def _check_outstanding(self, work, row):
        accounts, executions = self._accounts, self._executions.get(work, ())
        is_new = work not in accounts.outstanding
        is_cancelled = is_new and work in accounts.cancelled and row["state"] == "Cancelled"
        reasons = {
            "succeeded": row["state"] == "Succeeded",
            "was resolved": work in self._resolved,
            "was cancelled by a person": is_cancelled
            and len(executions) <= 1
            and not self._resolved.past_outcomes(work),
            accounts.exempt.get(work): work in accounts.exempt,
            "was never required": not {work, occurrence_of(work)[0]} & self._ever_required,
        }
        for reason in filter(reasons.get, reasons):
            self._oracle.require(False, f"invariant 29: outstanding although it {reason}: {work}")
        accounts.outstanding.setdefault(work, self._inspected_s)
        self._oracle.counts["outstanding occurrences"] += is_new
        # A task that raises has reported its failure, whatever it did before.
        has_effect = any(each.completed and each.end != "failed" for each in executions)
        is_flagged = row["outstanding"]["may_have_run"] or row["state"] in UNFINISHED
        is_failure = row["state"] == "Failed" and executions and executions[-1].end == "failed"
        is_rewound = accounts.wrong_since_s is not None
        violation = f"invariant 29: outstanding work took effect, and does not say that it may have run: {work}"
        self._oracle.require(is_flagged or is_failure or is_rewound or not has_effect, violation)

    def _check_cleared(self, work, row):
        """Only its own success or a resolution clears outstanding work."""
        accounts = self._accounts
        is_done = work in accounts.succeeded and (row is None or _has_succeeded(row))
        self._oracle.require(is_done or work in self._resolved, f"invariant 29: no longer outstanding: {work}")
        del accounts.outstanding[work]
        if not is_done:
            accounts.due.add(work)  # for when the resolution is undone

    def _check_printed_commands(self, row):
        for command in (unmarked_command_of(row["outstanding"]), row["outstanding"]["resolve_command"]):
            words = (command or "").split()
            overrides = {"--force", "--succeeded", "--delivered", "--despite-alive"}.intersection(words)
            self._oracle.require(not overrides, f"invariant 29: a printed command has an override: {' '.join(words)}")

    def check_due(self, history):
        """Account for every due occurrence. Call it when planning is neither frozen nor waiting for the clock."""
        self.inspect(history)
        for work in sorted(self._accounts.due):
            at_s = occurrence_of(work)[1]
            if at_s is None or at_s < self._true_s() - PLANNING_S:
                self._oracle.counts["due occurrences of required work"] += 1
                for violation in promises.check_required_work(work, self._status_of(work, history)):
                    self._oracle.require(False, violation)

    def _status_of(self, work, history):
        accounts, row = self._accounts, history.row_of(work)
        state = row and row["state"]
        is_cancelled = work in accounts.cancelled and state not in _STOPPED_OTHERWISE
        return promises.Occurrence(
            has_succeeded=work in accounts.succeeded,
            is_unfinished=state in UNFINISHED or self._awaits_upstream(work, row, history),
            is_closed=work in self._resolved or is_cancelled,
            is_outstanding=history.is_outstanding(work),
        )

    def _awaits_upstream(self, work, row, history):
        if row is not None or not work.startswith(DEPENDANT):
            return False
        upstreams = (history.row_of(work.replace(DEPENDANT, name)) for name in (SCHEDULE, CHECK))
        return any(each is not None and each["state"] in UNFINISHED for each in upstreams)

    def unpaged(self, history, pager):
        """Return what no open alert has paged for: outstanding works, unfinished ones past their limit, and `PAUSE`."""
        accounts, now_s = self._accounts, self._true_s()
        found = []
        for work, since_s in accounts.unfinished.items():
            if now_s > since_s + self.within_s:
                self._oracle.counts["late occurrences"] += 1
                found += [] if pager.covers_late(work, history.row_of(work)) else [work]
        if accounts.stopped_since_s is not None and now_s > accounts.stopped_since_s + DAY_S:
            found += [] if pager.covers_pause() else [PAUSE]
        for work, since_s in self._accounts.outstanding.items():
            row = history.row_of(work)
            if not _is_being_run_again(work, history) and not pager.covers(row, since_s):
                found.append(work)
        return sorted(found)

    def check_unknown(self, history, conditions):
        """Require a critical condition that a rule of its namespace would get, for each due work that is Unknown."""
        for work in sorted(self._accounts.due & history.unfinished({"Unknown"})):
            namespace, subject = history.runs[work]["namespace"], subject_of(work, history.runs[work])
            is_reported = any(
                (each["severity"], each["namespace"]) == ("critical", namespace) and each["subject"].startswith(subject)
                for each in conditions
                if each["subject"]
            )
            self._oracle.require(is_reported, f"invariant 29: Unknown work does not page its namespace: {work}")

    def check_stop_is_named(self, intent, notes):
        """Require a pause or removal of the schedule to name the required work that it has stopped."""
        for name in sorted(stopped_by(intent)) if intent.is_defined else ():
            is_named = any(f"/{name}" in each for each in notes)
            self._oracle.require(is_named, f"invariant 29: required work was stopped without a note: {name}")
