"""Compares the pages that a pager got with the work that a worker did (invariant 25). It imports no product code.

Like PagerDuty, the pager wakes nobody for a trigger whose key is already open.
"""

import re
from collections import Counter
from dataclasses import dataclass, field, replace
from math import inf

PAGE_WITHIN_S = 240
CANNOT_START_S = 300
"""More for work that no worker can run, which may be a deployment in progress."""
REVIEW_S = 900
"""More for an attested run, while the attester finds out whether its work was done."""
RETRIED_S = 300
"""For this long, jobs that are being retried are no problem."""
CLOSE_WITHIN_S = 900
FREQUENT_S = 900
HOST = "rack7"


@dataclass(eq=False)
class Problem:
    """Work that should have succeeded. A page must come after `began_s`, and by `due_s` unless it ends first.

    Attributes:
        names: any of these words names it.
        group: a word of the pages that may count it without naming it.
    """

    work: str
    names: set[str]
    group: str
    began_s: float
    due_s: float
    ended_s: float = inf
    ending: str | None = None


@dataclass
class Schedule:
    every_s: int
    expect_s: int
    names: set[str]
    succeeded_s: float
    failures: int = 0
    failed_runs: set[str] = field(default_factory=set)


@dataclass
class Alert:
    text: str
    opened_s: float
    closed_s: float = inf
    ending: str | None = None
    problems: list[Problem] = field(default_factory=list)

    def names(self, problem):
        return not problem.names.isdisjoint(re.findall(r"\w+", self.text))


class Oracle:
    """Collects problems and pages while a plan runs, and compares them in `check`."""

    def __init__(self, now_s, report):
        self._now_s, self._report, self.counts = now_s, report, Counter()
        self.problems, self.schedules, self.alerts, self._open = [], {}, {}, {}
        self._failed_jobs, self._streaks, self._delays, self._launches = {}, {}, [], []
        self.first_failures = {}
        self._rejected_jobs = {}

    def defined(self, work, every_s, expect_s, *, can_start):
        self.schedules[work] = Schedule(every_s, expect_s, {work.partition("/")[2]}, self._now_s())
        if not can_start:
            self._begin(work, "cannot start", CANNOT_START_S)

    def delayed(self, by_s):
        """A failover or an outage of the receiver postpones the pages that are under way."""
        self._delays.append((self._now_s(), by_s))

    def launches(self):
        return self._launches

    def launched(self, work, behaviour, late_s):
        self._launches.append(behaviour)
        schedule = self.schedules.get(work)
        if schedule and schedule.every_s <= FREQUENT_S and not self._lasting(work):
            if behaviour == "hangs":
                self._begin(work, "Failing work", 3 * schedule.every_s)
            elif behaviour == "is slow" and late_s > schedule.every_s:
                self._begin(work, "Failing work", 180)

    def finished(self, work, run_id, outcome, late_s, *, is_live=True):
        if outcome == "fails":
            self.first_failures.setdefault(work, self._now_s())
        if outcome == "is rejected":
            self._job_rejected(work, run_id)
        elif (schedule := self.schedules.get(work)) is None:
            self._job_finished(work, run_id, outcome)
        elif outcome == "succeeds" and not is_live:
            self.settled(work, run_id)
        elif outcome == "succeeds":
            schedule.failed_runs.clear()
            schedule.failures, schedule.succeeded_s = 0, self._now_s()
            if late_s <= 2 * schedule.every_s:
                self.ended(work, "Resolved")
        elif outcome == "is lost":
            self._begin(work, "Failing work").names = {HOST, *schedule.names}
        elif outcome != "cancelled":
            schedule.failures += 1
            schedule.failed_runs.add(run_id)
            is_tolerated = schedule.failures == 1 or self._now_s() < schedule.succeeded_s + schedule.expect_s
            if not (schedule.every_s <= FREQUENT_S and is_tolerated) and not self._lasting(work):
                self._begin(work, "Failing work")

    def settled(self, work, run_id):
        """A rerun, backfill or resolution ends a schedule's problem only if no other run has failed."""
        failed_runs = self.schedules[work].failed_runs
        if failed_runs == {run_id}:
            self.ended(work, "Resolved")
        failed_runs.discard(run_id)

    def _job_rejected(self, work, run_id):
        """The job will be retried. A page is false before ten have been failing for `RETRIED_S`."""
        rejected = self._rejected_jobs.setdefault(work, set())
        rejected.add(run_id)
        if len(rejected) >= 10 and not self._lasting(work):
            self._begin(work, "Failing work", RETRIED_S).began_s += RETRIED_S

    def _job_finished(self, work, run_id, outcome):
        failed = self._failed_jobs.setdefault(work, set())
        (failed.discard if outcome == "succeeds" else failed.add)(run_id)
        self._streaks[work] = 0 if outcome == "succeeds" else self._streaks.get(work, 0) + 1
        if outcome in {"interrupted", "proved"}:
            self._begin(work, "needs a decision")
        elif self._streaks[work] == 10:
            self._begin(work, "Failing work")
        elif not failed:
            self.ended(work, "Resolved")

    def attested(self, work):
        if self._lasting(work):
            self.ended(work, "Stopped")
            self._begin(work, "Failing work", REVIEW_S)

    def ended(self, work, ending):
        for each in self._lasting(work):
            each.ended_s, each.ending = self._now_s(), ending

    def _lasting(self, work):
        return [each for each in self.problems if each.work == work and each.ending is None]

    def _begin(self, work, group, extra_s=0):
        names = self.schedules[work].names if work in self.schedules else {work.partition("/")[2]}
        self.problems.append(Problem(work, names, group, self._now_s(), self._now_s() + extra_s + PAGE_WITHIN_S))
        return self.problems[-1]

    def received(self, namespace, body, sent_s):
        """Record an event of the rule for a namespace, or for `*`."""
        key, payload = (namespace, body["dedup_key"]), body.get("payload")
        if body["event_action"] == "trigger" and key not in self._open:
            self._open[key] = Alert(payload["custom_details"]["text"], sent_s)
            self.alerts.setdefault(namespace, []).append(self._open[key])
        elif body["event_action"] == "resolve" and key in self._open:
            alert = self._open.pop(key)
            alert.closed_s, alert.ending = sent_s, payload["summary"].partition(":")[0] if payload else "Resolved"

    def check(self, namespace):
        problems = self._problems_in(namespace)
        alerts = self.alerts.get(namespace, [])
        self.counts.update(pages=len(alerts), problems=len(problems))
        for alert in alerts:
            self._match(alert, problems, alerts)
            self._check_alert(alert, problems)
        self._check_paged(problems, alerts, namespace)

    def check_pages(self, namespace, alerts, rule, since_s=0):
        """Check pages that have no key, and so cannot be paired with their endings. None is due before `since_s`."""
        problems = [
            replace(each, due_s=max(each.due_s, since_s + PAGE_WITHIN_S)) for each in self._problems_in(namespace)
        ]
        for alert in alerts:
            self._match(alert, problems, alerts)
        self._check_paged(problems, alerts, rule)

    def _problems_in(self, namespace):
        return [each for each in self.problems if namespace in {"*", each.work.partition("/")[0]}]

    def deadline_s(self, problem):
        due_s = problem.due_s
        for at_s, by_s in self._delays:
            due_s += by_s(problem) * (problem.began_s - by_s(problem) <= at_s <= due_s)
        return due_s

    def _check_paged(self, problems, alerts, rule):
        for each in problems:
            due_s = self.deadline_s(each)
            is_paged = any(each in alert.problems and alert.opened_s <= due_s for alert in alerts)
            if min(each.ended_s, self._now_s()) > due_s and not is_paged and not self._continues(each, alerts):
                self._report(f"invariant 25: no page for a lasting problem: {each.work}, rule {rule}")

    def _match(self, alert, problems, alerts):
        """Find the problems that a page names, and as many unannounced ones as it counts."""
        more = re.search(r"and (\d+) more", alert.text)
        present = [each for each in problems if each.began_s <= alert.opened_s <= each.ended_s + 100]
        alert.problems = [each for each in present if alert.names(each)]
        paged = {each for one in alerts for each in one.problems}
        others = [each for each in present if each.group in alert.text and each not in paged]
        others.sort(key=lambda each: (self._is_named_in_time(each, alerts), each.due_s))
        alert.problems += others[: int(more[1]) if more else 0]

    def _is_named_in_time(self, problem, alerts):
        return any(problem.began_s <= each.opened_s <= problem.due_s and each.names(problem) for each in alerts)

    def _continues(self, problem, alerts):
        """Return whether the page for a schedule's Unknown run also stands for that run once it is attested."""
        return any(
            (each.work, each.ending) == (problem.work, "Stopped")
            and HOST not in alert.text
            and alert.closed_s >= problem.ended_s
            for alert in alerts
            for each in alert.problems
        )

    def _check_alert(self, alert, problems):
        if not alert.problems:
            self._report(f"invariant 25: a page without a problem: {alert.text}")
            return
        endings = {each.ending if each.ended_s <= alert.closed_s else None for each in alert.problems}
        if alert.ending is None:
            works = {each.work for each in alert.problems}
            if all(each.ended_s + CLOSE_WITHIN_S < self._now_s() for each in problems if each.work in works):
                self._report(f"invariant 25: an alert outlasts its problems: {alert.text}")
        elif None in endings or alert.ending not in endings or (alert.ending == "Resolved" and len(endings) > 1):
            self._report(f"invariant 25: a false ending: {alert.ending} of {alert.text}")
