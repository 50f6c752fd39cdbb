"""Compares the present problems with one rule's open alerts.

An alert stands for the problems that its page announced, and for no others. A later problem gets an alert with another
key, because a pager ignores a trigger whose key is open.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from math import inf
from typing import Final

from msgspec.structs import replace

from fencepost.conditions import TYPES
from fencepost.conditions.definition import SOON_S
from fencepost.conditions.pages import console_path, page_names, page_text
from fencepost.models.conditions import ConditionKey
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember, AlertUpdate, ConditionChanged, Ending
from fencepost.runner.checkpoint.tables.alerts import LOG, OpenAlert
from fencepost.runner.owner.problems import Problem, late_problem_id

MAX_SEPARATE: Final = 5
"""The first subjects of a condition have an alert each, up to this many. More share the alert of `OTHERS`."""
MAX_LOGGED_SEPARATELY: Final = 1_000
OTHERS: Final = "*"
PAGE_EVERY_S: Final = 60.0
"""Per rule and condition."""
MAX_BACKOFF_S: Final = 900.0
"""The wait between pages about one problem that keeps growing doubles up to this."""
REMIND_AFTER_MS: Final = 86_400_000
RESEND_AFTER_MS: Final = 300_000
"""The same if the page may have been lost. A command, such as one that sends email, gets only one attempt."""
MEMBERS_PER_OP: Final = 200
_LEAST_FIXED_FIRST: Final[tuple[Ending, ...]] = ("superseded", "expired", "stopped", "paused", "removed", "resolved")

Change = list[ConditionChanged]
"""The operations of one change to an alert. An empty one only lets the caller pause."""


@dataclass(frozen=True, slots=True)
class Check:
    """What one check found.

    Attributes:
        endings: of the members that have ended.
        is_decided: returns whether the absence of a condition, by name, proves anything.
        seen_ms: cluster time.
        now_ms: this voter's clock, but no further ahead of cluster time than idleness explains.
        tracks_members: the cluster version stores them. Otherwise an alert stands for all that matches its key.
        tracks_names: the cluster version stores the names in each page.
    """

    problems: Mapping[str, Problem]
    endings: Mapping[AlertMember, Ending]
    is_decided: Callable[[str], bool]
    seen_ms: int
    now_ms: int
    watched_s: float
    is_clock_ok: bool
    tracks_members: bool
    tracks_names: bool
    console_url: str | None


@dataclass(slots=True)
class RuleAlerts:
    """Decides one check's changes for a rule, or for the log.

    Attributes:
        namespace: the one that the rule watches; None for all.
        paged_s: by condition, `watched_s` of the rule's last page. It is updated.
        suffix: follows the subject in the key of each new alert.
    """

    check: Check
    rule: str
    namespace: str | None
    alerts: Mapping[ConditionKey, OpenAlert]
    paged_s: dict[str, float]
    suffix: str
    _announced: dict[str, list[AlertMember]] = field(default_factory=dict)

    def changes(self) -> Iterator[Change]:
        """Yield new pages first, so that a limit on changes delays only the others."""
        matching = self._matching() if any(not each.members for each in self.alerts.values()) else {}
        members = {key: alert.members or self._members(matching.get(key, ())) for key, alert in self.alerts.items()}
        for member in (each for found in members.values() for each in found if each.ending is None):
            self._announced.setdefault(member.problem, []).append(member)
            yield []
        new: dict[str, dict[str, float]] = {}
        for name, problem in self.check.problems.items():
            if (wait_s := problem.wait_s.get(self.namespace, inf)) <= SOON_S and self._is_new(name, problem):
                new.setdefault(problem.key.name, {})[name] = wait_s
            yield []
        for condition, waits_s in new.items():
            yield from self._announce(condition, waits_s)
        for key, alert in self.alerts.items():
            if not alert.members:
                yield self._adopt(key, members[key])
            elif self.check.is_decided(key.name):
                yield from self._follow(key, alert)

    def _matching(self) -> dict[ConditionKey, list[str]]:
        """Return the problems that each key stood for in release 0.4."""
        found: dict[ConditionKey, list[str]] = {}
        for name, problem in self.check.problems.items():
            if not problem.is_over and self.namespace in {None, problem.key.namespace}:
                for key in {problem.key, self._group_key(problem.key.name)}:
                    found.setdefault(key, []).append(name)
        return found

    def _group_key(self, condition: str) -> ConditionKey:
        return ConditionKey(condition, self.namespace or "", OTHERS)

    def _is_new(self, name: str, problem: Problem) -> bool:
        """Return whether no open alert has announced the problem, or it has grown or begun again since."""
        if any(map(problem.continues, self._announced.get(late_problem_id(problem.conditions[0]), ()))):
            return False
        if not (earlier := self._announced.get(name)):
            return True
        seen_ms = max(each.seen_ms for each in earlier)
        has_grown = seen_ms < problem.began_ms <= self.check.seen_ms or problem.size > max(
            each.size for each in earlier
        )
        backoff_s = min(int(PAGE_EVERY_S) << len(earlier) - 1, MAX_BACKOFF_S)
        return has_grown and self.rule != LOG and self.check.now_ms - seen_ms >= backoff_s * 1000

    def _announce(self, condition: str, waits_s: Mapping[str, float]) -> Iterator[Change]:
        """Open alerts for the due problems of a condition, after waiting briefly for those that are nearly due."""
        by_key: dict[ConditionKey, list[str]] = {}
        for name in (name for name, wait_s in waits_s.items() if wait_s <= 0):
            by_key.setdefault(self.check.problems[name].key, []).append(name)
            yield []
        limit = MAX_LOGGED_SEPARATELY
        if self.rule != LOG:
            is_gathering = max(waits_s.values()) > 0 and min(waits_s.values()) > -PAGE_EVERY_S
            if is_gathering or self.check.watched_s < self.paged_s.get(condition, -inf) + PAGE_EVERY_S:
                return
            self.paged_s[condition] = self.check.watched_s
            is_first = all(key.name != condition for key in self.alerts)
            limit = MAX_SEPARATE if is_first or not self.check.tracks_members else 1
        if len(by_key) > limit:
            by_key = {self._group_key(condition): list(waits_s)}
        for key, names in by_key.items():
            subject = key.subject + self.suffix
            keys = (key._replace(subject=f"{subject}#{n}" if n > 1 else subject) for n in count(1))
            unused = next(each for each in keys if each not in self.alerts)
            members = []
            for name in names:
                members += self._members([name])
                yield []
            yield self._with_members(self._page(unused, names), members)

    def _adopt(self, key: ConditionKey, members: Sequence[AlertMember]) -> Change:
        """Follow an alert without stored members. A group is sent again, because its page may have omitted members."""
        if not members:
            return [self._op(key, is_over=True)] if self.check.is_decided(key.name) else []
        if not self.check.tracks_members:
            return []
        page = self._page(key, [each.problem for each in members], is_reminder=key.subject == OTHERS)
        return self._with_members(page, members)

    def _follow(self, key: ConditionKey, alert: OpenAlert) -> Iterator[Change]:
        """Record how an alert's members changed. Close the alert if none remains, or else send any reminder that is due."""
        is_old = self.rule != LOG and self.check.now_ms - alert.sent_ms >= REMIND_AFTER_MS
        is_resend_due = alert.may_be_lost and self.check.now_ms - alert.sent_ms >= RESEND_AFTER_MS
        is_resend_due |= alert.needs_resend
        changed, remaining, endings = list[AlertMember](), list[str](), Counter[Ending]()
        for before in alert.members:
            if (member := self._updated(before, is_due=is_old or is_resend_due)) != before:
                changed.append(member)
            if member.ending is None:
                remaining.append(member.problem)
            else:
                endings[member.ending] += 1
            yield []
        if not remaining:
            ending = next(each for each in _LEAST_FIXED_FIRST if each in endings)
            text = ", ".join(f"{number} {each}" for each, number in endings.items()) if len(endings) > 1 else ""
            yield [replace(self._op(key, is_over=True), text=text, update=AlertUpdate(ending=ending))]
        elif (is_old or is_resend_due) and any(not self._is_clearing(name) for name in remaining):
            yield self._with_members(self._page(key, remaining, is_reminder=True), changed)
        elif changed:
            yield self._with_members(self._op(key), changed)

    def _is_clearing(self, name: str) -> bool:
        problem = self.check.problems.get(name)
        return problem is not None and 0 < problem.absent_s < problem.clear_after_s

    def _updated(self, member: AlertMember, *, is_due: bool) -> AlertMember:
        """Return a member's current state. If its alert `is_due` to be sent again, a later page of it supersedes it."""
        if member.ending is not None:
            return member
        if member in self.check.endings:
            return replace(member, ending=self.check.endings[member])
        if is_due and any(each.seen_ms > member.seen_ms for each in self._announced[member.problem]):
            return replace(member, ending="superseded")
        problem = self.check.problems.get(member.problem)
        return replace(member, size=problem.size) if member.size and problem and problem.size < member.size else member

    def _members(self, names: Sequence[str]) -> list[AlertMember]:
        return [
            AlertMember(name, self.check.seen_ms, problem.size, finding.example or finding.run_id or "")
            for name in names
            for problem in (self.check.problems[name],)
            for finding in (problem.conditions[0].finding,)
        ]

    def _op(self, key: ConditionKey, *, is_over: bool = False) -> ConditionChanged:
        return ConditionChanged(self.rule, *key, is_over=is_over, is_immediate=not self.check.is_clock_ok)

    def _page(self, key: ConditionKey, names: Sequence[str], *, is_reminder: bool = False) -> ConditionChanged:
        problems, url = filter(None, map(self.check.problems.get, names)), self.check.console_url
        found = [each for problem in problems if not problem.is_over for each in problem.conditions]
        earlier = self.alerts[key].names if key in self.alerts else None
        named = page_names(found) or earlier or ""
        page = replace(
            self._op(key),
            severity=TYPES[key.name].severity,
            count=sum(each.finding.count for each in found) or len(names),
            text=page_text(key, found, is_reminder=is_reminder, names=named),
        )
        run_id = found[0].finding.run_id if found else None
        link = None if url is None else f"{url.rstrip('/')}/{console_path(found)}"
        update = AlertUpdate(is_reminder=is_reminder, run_id=run_id, link=link)
        if named and self.check.tracks_names:
            update = replace(update, names=named)
        return replace(page, update=update) if self.check.tracks_members else page

    def _with_members(self, op: ConditionChanged, members: Sequence[AlertMember]) -> Change:
        """Return `op` with the first members, and operations that only store the rest."""
        if not self.check.tracks_members or not members:
            return [op]
        first, *rest = (tuple(members[n : n + MEMBERS_PER_OP]) for n in range(0, len(members), MEMBERS_PER_OP))
        silent = self._op(ConditionKey(op.name, op.namespace, op.subject))
        return [
            replace(op, update=replace(op.update or AlertUpdate(), members=first)),
            *(replace(silent, update=AlertUpdate(each)) for each in rest),
        ]
