"""Measures how long each problem has lasted, across one owner's checks, and which are due for a page."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Final

from msgspec import Struct, field

from fencepost.conditions.definition import Condition
from fencepost.models.status.conditions import ConditionKey
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember

CHECK_EVERY_S: Final = 10.0
"""Checks can be further apart. A change is then taken to have happened this long before the check that finds it."""
CLEAR_AFTER_S: Final = 60.0
"""A problem is over only after this long, so that one that comes and goes stays one alert."""
REQUIRED_WORK: Final = frozenset({"outstanding", "late"})
"""The conditions for which no warning stands in."""
FLAPPING_S: Final = 900.0
"""A schedule that fails again within this time must stay healthy twice as long as it did, before it is over."""

_Present = Mapping[tuple[str, str, str], Condition]
"""The conditions of a check, by key."""
_Replacing = dict[tuple[str, ...], Condition]
"""One condition of required work that waits for a schedule, by the key and then the `names` of that one's warning."""


class Problem(Struct, gc=False):
    """What a person must learn of once: a condition or, where schedules share its key, one schedule.

    Attributes:
        conditions: as last seen.
        counted_s: how long it has called for a page of its own, by a rule's namespace, or None for all.
        wait_s: by the same key, the time left until that page; absent while it calls for none.
        calm_s: since it last called for a page; None if it never did.
        counting: the keys of `wait_s` at the previous check.
    """

    conditions: tuple[Condition, ...]
    counted_s: dict[str | None, float] = field(default_factory=dict)
    wait_s: dict[str | None, float] = field(default_factory=dict)
    age_s: float = 0.0
    absent_s: float = 0.0
    calm_s: float | None = None
    clear_after_s: float = CLEAR_AFTER_S
    counting: tuple[str | None, ...] = ()

    @property
    def key(self) -> ConditionKey:
        return self.conditions[0].key

    @property
    def is_over(self) -> bool:
        return self.absent_s >= self.clear_after_s

    @property
    def is_clearing(self) -> bool:
        return 0 < self.absent_s < self.clear_after_s

    @property
    def size(self) -> int:
        return sum(each.finding.size for each in self.conditions)

    @property
    def pages_daily(self) -> bool:
        return self.conditions[0].finding.pages_daily

    @property
    def pages_once(self) -> bool:
        return self.conditions[0].finding.pages_once

    @property
    def began_ms(self) -> int:
        began = self.conditions[0].finding.began
        return 0 if began is None else parse_ms(began)

    def continues(self, member: AlertMember) -> bool:
        """Return whether this is outstanding work that the page of a `late` alert covered, and so the same incident."""
        first = self.conditions[0]
        if (span := first.finding.was_late) is None or self.is_over:
            return False
        # Cluster time stands still while nothing happens. The size is the time at which the page's last work became late.
        was_paged = span.from_ms <= max(member.seen_ms, member.size) and member.seen_ms <= span.until_ms
        return member.problem == late_problem_id(first) and was_paged

    def grow_older(self, elapsed_s: float, *, is_present: bool) -> bool:
        """Begin a check; return whether the problem is still worth remembering."""
        self.counting = tuple(self.wait_s)
        self.wait_s.clear()
        self.age_s, self.counted_s = (0.0, {}) if self.is_over else (self.age_s + elapsed_s, self.counted_s)
        if self.calm_s is not None:
            self.calm_s = self.calm_s + elapsed_s if self.calm_s else CHECK_EVERY_S
        if is_present:
            self.absent_s = 0.0
        else:  # one check that misses it must not end it, however long ago the previous one was
            self.absent_s = self.absent_s + elapsed_s if self.absent_s else CHECK_EVERY_S
        return not self.is_over or (self.calm_s is not None and self.calm_s <= FLAPPING_S)

    def record_sighting(self, causes: Sequence[Sequence[Condition]], elapsed_s: float, head_start_s: float) -> None:
        """Add `elapsed_s` to the problem's duration, for each scope of rules that is not paged about its `causes`.

        Args:
            head_start_s: its duration if this is the first check that counts.
        """
        first = self.conditions[0]
        if first.finding.may_heal:
            return
        if first.finding.schedule_id is not None and self.calm_s is not None and self.calm_s <= FLAPPING_S:
            self.clear_after_s = max(self.clear_after_s, 2 * self.calm_s)
        self.calm_s = 0.0
        for scope in (None, first.finding.namespace):
            if not all(any(scope in {None, cause.finding.namespace} for cause in each) for each in causes):
                if scope in self.counted_s:
                    self.counted_s[scope] += elapsed_s if scope in self.counting else CHECK_EVERY_S
                else:
                    self.counted_s[scope] = head_start_s
                # A cause that this rule does not get still sets the delay, or a restart would page it.
                delay_s = max(each.type.notify_after_s or 0.0 for each in (first, *causes[0]))
                self.wait_s[scope] = delay_s - self.counted_s[scope]


def advance(
    problems: dict[str, Problem], conditions: Iterable[Condition], elapsed_s: float, now_ms: int | None
) -> Iterator[None]:
    """Update `problems`, by `problem_id`, with a check that came `elapsed_s` after the previous one.

    Every schedule can fail at once, so it yields after each step, where the caller may pause.

    Args:
        conditions: their causes are chosen here, among all of them.
        now_ms: None while the clocks are in doubt.
    """
    present, seen = dict[tuple[str, str, str], Condition](), dict[str, tuple[Condition, ...]]()
    for each in conditions:
        present[each.plain_key] = each
        if each.notify_after_s is not None:
            name = problem_id(each)
            seen[name] = (*seen.get(name, ()), each)
        yield
    for name in list(problems):
        if not problems[name].grow_older(elapsed_s, is_present=name in seen):
            del problems[name]
        yield
    replacing: _Replacing = {}
    yield from _find_replacing(present, replacing)
    for name in list(seen):
        found = seen.pop(name)  # freeing them all at the end would be one long step
        head_start_s = 0.0
        if (problem := problems.get(name)) is None:
            problem = problems[name] = Problem(found)
            head_start_s = _head_start_s(found[0], now_ms)
        problem.conditions = found
        if found[0].problem in REQUIRED_WORK:
            causes = [_critical_causes(each, present) for each in found]
        else:
            causes = [
                [*_notified_causes(each, problem.age_s, present, problems), *_replacements(each, replacing)]
                for each in found
            ]
        problem.record_sighting(causes, elapsed_s, head_start_s)
        yield


def _find_replacing(present: _Present, replacing: _Replacing) -> Iterator[None]:
    for each in present.values():
        if each.problem in REQUIRED_WORK and not each.finding.may_heal:
            for warning in filter(_is_warning, _causes(each, present)):
                replacing[(*warning.plain_key, f"{each.finding.namespace}/{each.finding.upstream}")] = each
        yield


def _head_start_s(condition: Condition, now_ms: int | None) -> float:
    """Return how long ago the first check could have found a problem, if the checkpoint shows when it began.

    Without this, owners that each last less than its delay would never page for it.
    """
    if condition.finding.since_ms is None or now_ms is None:
        return 0.0
    return max(0.0, (now_ms - condition.finding.since_ms) / 1000 - CHECK_EVERY_S)


def paging_facts(condition: Condition) -> tuple[object, ...]:
    """Return what decides whether a condition pages. The rest of its finding only words the page."""
    finding = condition.finding
    identity = (condition.plain_key, condition.names, finding.schedule_id, finding.part)
    causes = (tuple(finding.explained_by), finding.upstream, finding.was_late)
    return *identity, *causes, finding.may_heal, finding.pages_daily, finding.pages_once, finding.size, finding.began


def parse_ms(timestamp: str) -> int:
    return round(datetime.fromisoformat(timestamp).timestamp() * 1000)


def problem_id(condition: Condition) -> str:
    """Return `PROBLEM/SCHEDULE_ID`, which survives a rename or an edit, or else the condition's key; then any `#PART`."""
    schedule_id, part = condition.finding.schedule_id, condition.finding.part
    name = str(condition.key) if schedule_id is None else f"{condition.problem}/{schedule_id}"
    return f"{name}#{part}" if part else name


def kind_of(problem: str) -> str:
    """Return the `Condition.problem` in a `problem_id`."""
    return problem.partition("/")[0]


def schedule_id_of(problem: str) -> str:
    """Return the schedule's ID in a `problem_id`. For any other problem, the result is the ID of no schedule."""
    return problem.partition("/")[2].partition("#")[0]


def key_of_task(problem: str) -> ConditionKey | None:
    """Return the `Condition.key` in a `problem_id`; None for a schedule's problem."""
    kind, _, rest = problem.partition("#")[0].partition("/")
    namespace, is_task, task = rest.partition("/")
    return ConditionKey(kind, namespace, task) if is_task else None


def late_problem_id(outstanding: Condition) -> str:
    """Return the `problem_id` that the same schedule or task has when it is late."""
    return f"late/{outstanding.finding.schedule_id or f'{outstanding.finding.namespace}/{outstanding.finding.subject}'}"


def _notified_causes(
    symptom: Condition, age_s: float, present: _Present, problems: Mapping[str, Problem]
) -> Iterator[Condition]:
    """Yield the causes that page in place of a symptom.

    A warning that was due before a critical symptom began does not stand for it: a worker that was lost last week must
    not hide that its pool has now stopped.
    """
    for cause in _causes(symptom, present):
        is_worse = symptom.severity == "critical" and _is_warning(cause)
        known = problems.get(problem_id(cause))
        if is_worse and known is not None and known.age_s - age_s > (cause.type.notify_after_s or 0):
            return
        yield cause


def _causes(symptom: Condition, present: _Present) -> Iterator[Condition]:
    """Yield a symptom's cause, that one's cause and so on, except those that are never notified."""
    cause, visited = symptom, {symptom.plain_key}
    while (key := cause.best_cause(present)) is not None and key not in visited:
        visited.add(key)
        cause = present[key]
        if cause.notify_after_s is not None:
            yield cause


def _is_warning(condition: Condition) -> bool:
    return condition.severity == "warning"


def _critical_causes(required: Condition, present: _Present) -> list[Condition]:
    """Return the causes that may page in place of required work. One that a warning explains may get no page itself."""
    causes: list[Condition] = []
    for cause in _causes(required, present):
        causes = [] if _is_warning(cause) else [*causes, cause]
    return causes


def _replacements(warning: Condition, replacing: _Replacing) -> list[Condition]:
    """Return required work that waits for this warning's schedule. Other schedules may share the warning's key."""
    required = replacing.get((*warning.plain_key, warning.names))
    return [] if required is None else [required]
