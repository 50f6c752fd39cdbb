"""How a condition is defined, and what its detector returns."""

from collections.abc import Callable, Container, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec import Struct

from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionForm, ConditionKey, Severity

LASTING_S: Final = 300.0
"""Longer than a restart or a deployment."""
SOON_S: Final = 30.0
"""Long enough for a burst to be counted together."""
RUN_RECOVER: Final = "Run `fencepost recover` to decide on this work."
_CONDITION_OF_PROBLEM: Final = {
    "pool_blocked": "unresolved",
    "jobs_interrupted": "outstanding",
    "resolution_contradicted": "outstanding",
    "unhealthy_schedules": "failing",
    "task_failing": "failing",
    "retries_failing": "failing",
}
"""Each of these pages and ends by its own rule. Open alerts store its name, so that never changes."""


def condition_of(problem: str) -> str:
    """Return the name of the condition that reports a `Finding.problem`."""
    return _CONDITION_OF_PROBLEM.get(problem, problem)


def public_key(key: ConditionKey) -> ConditionKey:
    return key._replace(name=condition_of(key.name))


class LateSpan(NamedTuple):
    """The times between which an occurrence was late."""

    from_ms: int
    until_ms: int


class Finding(Struct, frozen=True, gc=False):
    """One occurrence of a condition.

    The owner can keep several for each schedule. The garbage collector must not visit them, because it stops the loop.

    Attributes:
        cause: full sentences, with commands in backticks.
        subject: identifies it within its type and namespace, and stays the same while it lasts; "" for the cluster.
        problem: the kind of problem, if its condition reports several; see `condition_of`.
        severity: replaces the type's.
        next_step: replaces the type's; "" if `cause` already includes one.
        label: fills `{}` in `cause`, which must then be constant. Findings that differ only in it share a line.
        names: the work, hosts or workers that its page names, unless that is the subject. The ending repeats them.
        count: the runs, jobs or schedules that it stands for.
        explained_by: the `Condition.key` of those that would explain it, best first. Only those that are present count.
        waiting: the work that cannot start. Beneath its cause, which has the reason and the fix, only this is shown.
        detail: further sentences for its page.
        error: the error of `run_id`, if the reader may see it. No page has it.
        run_id: the run to look at first.
        exception: the class that this run raised.
        example: NAMESPACE/NAME of one schedule or job that it affects, whose fate shows how it ended.
        schedule_id: the one schedule that it concerns, which is announced even if another has the same subject.
        part: tells apart findings with the same subject or schedule that are announced independently.
        may_heal: it is listed, but calls for no page yet.
        began: when its latest part began. If that is after its page, or `size` has grown, it is announced again.
        upstream: the schedule in its namespace that this required work waits for.
        was_late: if this outstanding work was late before it ended.
        since_ms: when it began, if the checkpoint shows that. Its page then does not wait for a new owner to time it.
        at: when it last happened; None for a lasting state.
        since: when it first happened, if the status shows that. Pages do not depend on it.
        awaits_decision: `fencepost recover` asks about it, which is then its next step.
        pages_daily: it pages at most once in 24 hours, also if it ends and returns.
        pages_once: its open alert gets no reminder.
    """

    cause: str
    subject: str = ""
    namespace: str = ""
    problem: str = ""
    severity: Severity | None = None
    next_step: str | None = None
    label: str = ""
    count: int = 1
    explained_by: Sequence[tuple[str, str, str]] = ()
    waiting: str = ""
    detail: str = ""
    run_id: str | None = None
    example: str = ""
    schedule_id: str | None = None
    may_heal: bool = False
    began: str | None = None
    size: int = 0
    names: str = ""
    exception: str | None = None
    part: str = ""
    upstream: str | None = None
    was_late: LateSpan | None = None
    since_ms: int | None = None
    at: str | None = None
    since: str | None = None
    awaits_decision: bool = False
    error: str | None = None
    pages_daily: bool = False
    pages_once: bool = False


Detector = Callable[[StatusForm], Iterable[Finding]]


@dataclass(frozen=True, slots=True)
class ConditionType:
    """A kind of condition. Its name is part of metrics and alert keys.

    Attributes:
        subject: what a finding's subject names.
        cause: for the reference.
        notify_after_s: how long it must last before rules are notified; None if the owner never sees it, or it calls
            for no page.
        is_failed_work: it reports an application's work, and the cluster itself may be healthy.
    """

    name: str
    severity: Severity
    subject: str
    cause: str
    next_step: str
    notify_after_s: float | None
    detect: Detector
    is_failed_work: bool = False


class Condition(Struct, frozen=True, gc=False):
    """A condition that is present now, and the key of a present one that explains it, if any."""

    type: ConditionType
    finding: Finding
    caused_by: ConditionKey | None = None

    @property
    def problem(self) -> str:
        return self.finding.problem or self.type.name

    @property
    def severity(self) -> Severity:
        return self.finding.severity or self.type.severity

    @property
    def notify_after_s(self) -> float | None:
        return None if self.severity == "info" else self.type.notify_after_s

    @property
    def key(self) -> ConditionKey:
        """Identifies the problem. Users see it with the name of the condition; see `public_key`."""
        return ConditionKey(self.problem, self.finding.namespace, self.finding.subject)

    @property
    def plain_key(self) -> tuple[str, str, str]:
        """Equal to `key`. The garbage collector stops tracking a plain tuple, so this suits large collections."""
        return self.problem, self.finding.namespace, self.finding.subject

    def best_cause(self, present: Container[object]) -> tuple[str, str, str] | None:
        """Return the first of the `present` keys that would explain it."""
        return next(filter(present.__contains__, self.finding.explained_by), None)

    @property
    def is_symptom(self) -> bool:
        return self.caused_by is not None

    @property
    def name(self) -> str:
        return self.type.name

    @property
    def names(self) -> str:
        return self.finding.names or "/".join(filter(None, (self.finding.namespace, self.finding.subject)))

    @property
    def cause(self) -> str:
        return self.finding.cause.replace("{}", self.finding.label) if self.finding.label else self.finding.cause

    @property
    def next_step(self) -> str:
        if self.finding.awaits_decision:
            return RUN_RECOVER
        return self.type.next_step if self.finding.next_step is None else self.finding.next_step

    @property
    def message(self) -> str:
        return f"{self.cause} {self.next_step}".rstrip()

    def form(self) -> ConditionForm:
        return ConditionForm(
            name=self.name,
            severity=self.severity,
            namespace=self.finding.namespace or None,
            subject=self.finding.subject or None,
            count=self.finding.count,
            cause=self.cause,
            next_step=self.next_step or self.type.next_step,
            is_symptom=self.is_symptom,
            key=str(self.key._replace(name=self.name)),
            caused_by=None if self.caused_by is None else str(public_key(self.caused_by)),
            is_pending=self.finding.may_heal,
        )


@dataclass(frozen=True, slots=True)
class Catalog:
    """The conditions that one module defines."""

    types: list[ConditionType] = field(default_factory=list)

    def define(
        self,
        name: str,
        severity: Severity,
        *,
        subject: str,
        cause: str,
        next_step: str,
        notify_after_s: float | None = LASTING_S,
        is_failed_work: bool = False,
    ) -> Callable[[Detector], Detector]:
        """Return a decorator that registers a function as the detector of a new `ConditionType`."""

        def register(detect: Detector) -> Detector:
            kind = ConditionType(name, severity, subject, cause, next_step, notify_after_s, detect, is_failed_work)
            self.types.append(kind)
            return detect

        return register
