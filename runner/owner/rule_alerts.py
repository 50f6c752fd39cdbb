"""Compares the present problems with one rule's open alerts.

An alert stands for the problems that its page announced, and for no others. A later problem gets an alert with another
key, because a pager ignores a trigger whose key is open.
"""

import dataclasses
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import batched, count, islice
from math import inf
from typing import Final, TypeVar, get_args

from msgspec.structs import replace

from fencepost.conditions import TYPES
from fencepost.conditions.definition import SOON_S, condition_of, public_key
from fencepost.conditions.pages import PageContents, unlisted_text
from fencepost.models.outstanding.outstanding_work import Stage
from fencepost.models.status.conditions import ConditionKey
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember, AlertUpdate, ConditionChanged, Ending
from fencepost.runner.checkpoint.tables.alerts.open_alerts import LOG, OpenAlert
from fencepost.runner.ids import format_timestamp
from fencepost.runner.owner.problems import (
    REQUIRED_WORK,
    Problem,
    key_of_task,
    kind_of,
    late_problem_id,
    schedule_id_of,
)

T = TypeVar("T")
MAX_SEPARATE: Final = 5
"""The first subjects of a condition have an alert each, up to this many. More share the alert of `OTHERS`."""
MAX_LOGGED_SEPARATELY: Final = 1_000
OTHERS: Final = "*"
PAGE_EVERY_S: Final = 60.0
"""Per rule and kind of problem."""
MAX_BACKOFF_S: Final = 900.0
"""The wait between pages about one problem that keeps growing doubles up to this."""
REMIND_AFTER_MS: Final = 86_400_000
RESEND_AFTER_MS: Final = 300_000
"""The same if the page may have been lost. A command, such as one that sends email, gets only one attempt."""
MEMBERS_PER_OP: Final = 200
CONDITION_KEYS_VERSION: Final = 13
"""Until this cluster version, an alert's key names its kind of problem, because an owner that may return expects that."""
_LEAST_FIXED_FIRST: Final[tuple[Ending, ...]] = ("superseded", "expired", "stopped", "paused", "removed", "resolved")


@dataclass(frozen=True, slots=True)
class Check:
    """What one check found.

    Attributes:
        endings: of the members that have ended.
        is_decided: returns whether the absence of a kind of problem proves anything.
        seen_ms: cluster time.
        now_ms: this voter's clock, but no further ahead of cluster time than idleness explains.
    """

    problems: Mapping[str, Problem]
    endings: Mapping[AlertMember, Ending]
    is_decided: Callable[[str], bool]
    seen_ms: int
    now_ms: int
    watched_s: float
    is_clock_ok: bool
    console_url: str | None
    cluster_version: int


@dataclass(frozen=True, slots=True)
class PageDraft:
    """A page without its words, so that the caller can add the advice for the one condition that it describes.

    Attributes:
        contents: None if none of its problems is listed any more.
        number: of its problems.
        earlier_names: those of the alert's last page.
        members: those that this operation stores.
    """

    check: Check
    op: ConditionChanged
    contents: PageContents | None
    number: int
    is_reminder: bool
    earlier_names: str
    members: tuple[AlertMember, ...] = ()

    def finish(self) -> ConditionChanged:
        """Return the operation that sends the page."""
        key, contents = ConditionKey(self.op.name, self.op.namespace, self.op.subject), self.contents
        if contents is None:
            names, number, run_id, path = self.earlier_names, self.number, None, ""
            text, severity = unlisted_text(key, names), TYPES[condition_of(key.name)].severity
        else:
            names, number = contents.names or self.earlier_names, contents.count or self.number
            run_id, path = contents.first.finding.run_id, contents.console_path
            text, severity = contents.text(is_reminder=self.is_reminder), contents.first.severity
        page = replace(self.op, severity=severity, count=number, text=text)
        link = None if (url := self.check.console_url) is None else f"{url.rstrip('/')}/{path}"
        update = AlertUpdate(self.members, is_reminder=self.is_reminder, run_id=run_id, link=link)
        if names:
            update = replace(update, names=names)
        return replace(page, update=update)


Change = list[ConditionChanged | PageDraft]
"""The operations of one change to an alert. An empty one only lets the caller pause."""
_Steps = Generator[Change, None, T]
"""Returns a value after any number of pauses."""


@dataclass(slots=True)
class RuleAlerts:
    """Decides one check's changes for a rule, or for the log.

    Attributes:
        namespace: the one that the rule watches; None for all.
        paged_s: by kind of problem, `watched_s` of the rule's last page. It is updated.
        suffix: follows the subject in the key of each new alert.
        daily_pages_ms: the time of the last page about each condition that pages daily, even if its alert has ended
            since. The pages of open alerts are added.
        next_page_s: set by `changes` to the time until the next problem needs a page, if nothing changes.
    """

    check: Check
    rule: str
    namespace: str | None
    alerts: Mapping[ConditionKey, OpenAlert]
    paged_s: dict[str, float]
    suffix: str
    daily_pages_ms: dict[ConditionKey, int]
    next_page_s: float = inf
    _announced: dict[str, tuple[AlertMember, ...]] = field(default_factory=dict)
    _opened: set[ConditionKey] = field(default_factory=set)
    _work_without_reminders: set[str] = field(default_factory=set)

    def changes(self) -> Iterator[Change]:
        """Yield new pages first, so that a limit on changes delays only the others."""
        adopted = yield from self._matching()
        for key, alert in self.alerts.items():
            for member in alert.members or adopted[key]:
                if member.ending is None:
                    self._announced[member.problem] = (*self._announced.get(member.problem, ()), member)
                    self._note_daily_page(member, alert)
                yield []
        yield from self._forget_old_pages()
        new = yield from self._nearly_due()
        for condition, waits_s in new.items():
            yield from self._announce(condition, waits_s)
        for key, alert in self.alerts.items():
            if not alert.members:
                yield from self._adopt(key, adopted[key])
            elif self.check.is_decided(_kind_of_alert(key, alert)):
                yield from self._follow(key, alert)

    def _note_daily_page(self, member: AlertMember, alert: OpenAlert) -> None:
        problem = self.check.problems.get(member.problem)
        if problem is not None and problem.pages_daily:
            self.daily_pages_ms[problem.key] = max(alert.sent_ms, self.daily_pages_ms.get(problem.key, 0))

    def _forget_old_pages(self) -> Iterator[Change]:
        for key, sent_ms in list(self.daily_pages_ms.items()):
            if abs(self.check.now_ms - sent_ms) >= REMIND_AFTER_MS:  # a clock rewind can leave it in the future
                del self.daily_pages_ms[key]
            yield []

    def _nearly_due(self) -> _Steps[dict[str, dict[str, float]]]:
        """Return the time until the page of each problem that needs one now or soon, by kind and then by problem."""
        new: dict[str, dict[str, float]] = {}
        for name, problem in self.check.problems.items():
            if problem.pages_once and problem.key.name in REQUIRED_WORK:
                self._work_without_reminders.add(schedule_id_of(name))
            wait_s = problem.wait_s.get(self.namespace)
            if wait_s is not None and (backoff_s := self._backoff_s(name, problem)) is not None:
                self.next_page_s = min(self.next_page_s, max(wait_s, backoff_s))
                if wait_s <= SOON_S and backoff_s <= 0:
                    new.setdefault(problem.conditions[0].problem, {})[name] = wait_s
            yield []
        return new

    def _matching(self) -> _Steps[dict[ConditionKey, list[AlertMember]]]:
        """Return the problems that the key of each alert without stored members stood for in release 0.4."""
        found = {key: list[AlertMember]() for key, alert in self.alerts.items() if not alert.members}
        for name, problem in self.check.problems.items() if found else ():
            if not problem.is_over and self.namespace in {None, problem.key.namespace}:
                for key in {problem.key, self._group_key(problem.key.name)}:
                    if key in found:
                        found[key].append(self._member(name))
            yield []
        return found

    def _group_key(self, condition: str) -> ConditionKey:
        return ConditionKey(condition, self.namespace or "", OTHERS)

    def _backoff_s(self, name: str, problem: Problem) -> float | None:
        """Return the time until a problem may be announced; None if an open alert has, and it has not grown since."""
        first = problem.conditions[0]
        if first.finding.was_late and any(map(problem.continues, self._announced.get(late_problem_id(first), ()))):
            return None
        if not (earlier := self._announced.get(name)):
            return self._daily_backoff_s(problem)
        if self.rule == LOG:
            return None
        seen_ms = max(each.seen_ms for each in earlier)
        has_begun_again = seen_ms < problem.began_ms <= self.check.seen_ms
        if not has_begun_again and problem.size <= max(each.size for each in earlier):
            return None
        backoff_s = min(int(PAGE_EVERY_S) << len(earlier) - 1, MAX_BACKOFF_S)
        return max(backoff_s - (self.check.now_ms - seen_ms) / 1000, self._daily_backoff_s(problem))

    def _daily_backoff_s(self, problem: Problem) -> float:
        """Return the time until 24 hours after the last page about a problem that pages daily; otherwise 0."""
        if not problem.pages_daily or self.rule == LOG or problem.key not in self.daily_pages_ms:
            return 0.0
        return (self.daily_pages_ms[problem.key] + REMIND_AFTER_MS - self.check.now_ms) / 1000

    def _announce(self, condition: str, waits_s: Mapping[str, float]) -> Iterator[Change]:
        """Open alerts for the due problems of a condition, after waiting briefly for those that are nearly due."""
        by_key: dict[ConditionKey, list[str]] = {}
        for name, wait_s in waits_s.items():
            if wait_s <= 0:
                by_key.setdefault(self.check.problems[name].key, []).append(name)
            if len(by_key) > MAX_LOGGED_SEPARATELY:
                break  # they share an alert, whatever the rest are
            yield []
        limit = MAX_LOGGED_SEPARATELY
        if self.rule != LOG:
            # An outage that keeps failing payments always has more that are nearly due, and they will share an alert.
            is_outage = condition in REQUIRED_WORK and bool(by_key) and self._have_many_keys(waits_s)
            is_gathering = not is_outage and max(waits_s.values()) > 0 and min(waits_s.values()) > -PAGE_EVERY_S
            if is_gathering or self.check.watched_s < self.paged_s.get(condition, -inf) + PAGE_EVERY_S:
                return
            self.paged_s[condition] = self.check.watched_s
            is_first = all(_kind_of_alert(key, alert) != condition for key, alert in self.alerts.items())
            limit = MAX_SEPARATE if is_first else 1
            limit = 0 if is_outage else limit
        if len(by_key) > limit:
            by_key = {self._group_key(condition): list(waits_s)}
        for key, names in by_key.items():
            members, daily_keys = [], []
            for name in names:
                members.append(self._member(name))
                if (problem := self.check.problems[name]).pages_daily:
                    daily_keys.append(str(problem.key))
                yield []
            page = yield from self._page(self._take_key(key), names)
            yield [*self._with_members(page, members), *self._recording_daily_pages(page.op, daily_keys)]

    def _recording_daily_pages(self, page: ConditionChanged, keys: Sequence[str]) -> Change:
        """Return the operations that store a page's time, because its alert may end long before the day does."""
        if self.rule == LOG or self.check.cluster_version < Feature.DAILY_PAGES.since:
            return []
        batches = batched(keys, MEMBERS_PER_OP, strict=False)
        return [replace(page, update=AlertUpdate(), paged_daily=batch) for batch in batches]

    def _take_key(self, key: ConditionKey) -> ConditionKey:
        """Return the key for a new alert, which no open one has."""
        if self.check.cluster_version >= CONDITION_KEYS_VERSION:
            key = public_key(key)
        subject = key.subject + self.suffix
        keys = (key._replace(subject=f"{subject}#{n}" if n > 1 else subject) for n in count(1))
        unused = next(each for each in keys if each not in self.alerts and each not in self._opened)
        self._opened.add(unused)
        return unused

    def _have_many_keys(self, names: Iterable[str]) -> bool:
        """Return whether problems of required work have more than `MAX_SEPARATE` keys. A key has one for each stage."""
        first = islice(names, (MAX_SEPARATE + 1) * len(get_args(Stage)))
        return len({self.check.problems[name].key for name in first}) > MAX_SEPARATE

    def _adopt(self, key: ConditionKey, members: Sequence[AlertMember]) -> Iterator[Change]:
        """Follow an alert without stored members. A group is sent again, because its page may have omitted members."""
        if not members:
            yield [self._op(key, is_over=True)] if self.check.is_decided(key.name) else []
        else:
            page = yield from self._page(key, [each.problem for each in members], is_reminder=key.subject == OTHERS)
            yield self._with_members(page, members)

    def _follow(self, key: ConditionKey, alert: OpenAlert) -> Iterator[Change]:
        """Record how an alert's members changed. Close the alert if none remains, or else send any reminder that is due."""
        is_old = self.rule != LOG and self.check.now_ms - alert.sent_ms >= REMIND_AFTER_MS
        is_resend_due = alert.may_be_lost and self.check.now_ms - alert.sent_ms >= RESEND_AFTER_MS
        is_resend_due |= alert.needs_resend
        changed, remaining, endings = list[AlertMember](), list[str](), Counter[Ending]()
        is_lasting, daily_page_ms = False, 0
        for before in alert.members:
            if (member := self._updated(before, is_due=is_old or is_resend_due)) != before:
                changed.append(member)
            if member.ending is None:
                remaining.append(member.problem)
                is_lasting = is_lasting or self._needs_another_page(member.problem, is_resend=is_resend_due)
            else:
                endings[member.ending] += 1
                if self.rule != LOG and (task := key_of_task(member.problem)):
                    daily_page_ms = max(daily_page_ms, self.daily_pages_ms.get(task, 0))
            yield []
        if not remaining:
            yield [self._closing(key, endings, daily_page_ms)]
        elif (is_old or is_resend_due) and is_lasting:
            page = yield from self._page(key, remaining, is_reminder=True)
            yield self._with_members(page, changed)
        elif changed:
            yield self._storing(self._op(key), changed)

    def _closing(self, key: ConditionKey, endings: Mapping[Ending, int], daily_page_ms: int) -> ConditionChanged:
        """End an alert. If its task pages daily, its reader must not take the following silence for health."""
        text = ", ".join(f"{number} {each}" for each, number in endings.items())
        if daily_page_ms:
            text += (
                ". Another page like this about the same task's one-off jobs waits until"
                f" {format_timestamp(daily_page_ms + REMIND_AFTER_MS)}, unless they are declared required."
                " No other page is delayed"
            )
        elif len(endings) == 1:
            text = ""
        ending = next(each for each in _LEAST_FIXED_FIRST if each in endings)
        return replace(self._op(key, is_over=True), text=text, update=AlertUpdate(ending=ending))

    def _needs_another_page(self, name: str, *, is_resend: bool) -> bool:
        """Return whether a problem calls for its alert's reminder, or for the resending of a page that may be lost."""
        if (problem := self.check.problems.get(name)) is None:  # its work may be in a rerun, or no longer only late
            return is_resend or schedule_id_of(name) not in self._work_without_reminders
        return not problem.is_clearing and (is_resend or not problem.pages_once)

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

    def _member(self, name: str) -> AlertMember:
        problem = self.check.problems[name]
        finding = problem.conditions[0].finding
        return AlertMember(name, self.check.seen_ms, problem.size, finding.example or finding.run_id or "")

    def _op(self, key: ConditionKey, *, is_over: bool = False) -> ConditionChanged:
        return ConditionChanged(self.rule, *key, is_over=is_over, is_immediate=not self.check.is_clock_ok)

    def _page(self, key: ConditionKey, names: Sequence[str], *, is_reminder: bool = False) -> _Steps[PageDraft]:
        contents = None
        for problem in map(self.check.problems.get, names):
            for condition in () if problem is None or problem.is_over else problem.conditions:
                if contents is None:
                    contents = PageContents(condition)
                else:
                    contents.add(condition)
            yield []
        earlier_names = self.alerts[key].names if key in self.alerts else None
        return PageDraft(self.check, self._op(key), contents, len(names), is_reminder, earlier_names or "")

    def _with_members(self, page: PageDraft, members: Sequence[AlertMember]) -> Change:
        """Return a page with the first members, and the operations that store the rest."""
        first, rest = members[:MEMBERS_PER_OP], members[MEMBERS_PER_OP:]
        return [dataclasses.replace(page, members=tuple(first)), *self._storing(page.op, rest)]

    def _storing(self, op: ConditionChanged, members: Sequence[AlertMember]) -> Change:
        """Return operations that store members of an alert, and notify nobody."""
        batches = batched(members, MEMBERS_PER_OP, strict=False)
        return [replace(op, update=AlertUpdate(batch)) for batch in batches]


def _kind_of_alert(key: ConditionKey, alert: OpenAlert) -> str:
    """An alert's members are all of one kind."""
    return kind_of(alert.members[0].problem) if alert.members else key.name
