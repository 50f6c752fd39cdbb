"""Turns the findings of an apply into its refusal, or into its operation, warnings and notes, by `findings.RULES`."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec import UNSET, to_builtins
from msgspec.structs import replace

from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import Caution
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.deployment.plan import POSSIBLE_DUPLICATE, STRICT
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Omitted, Review
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.legacy.surplus import periods_to_skip
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.outstanding.stopped_work import MAX_NOTES
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, Level
from fencepost.runner.management.deployment.required_defaults import describe_new_defaults
from fencepost.runner.management.deployment.wording import describe
from fencepost.runner.management.forms.advice import Advice, Offer
from fencepost.runner.management.forms.cutovers import describe_next_runs
from fencepost.runner.management.forms.deployment_text import describe_refused, explain_refused_findings
from fencepost.runner.management.forms.due_times import past_until_ms
from fencepost.runner.management.forms.periods import held_ahead
from fencepost.runner.schedule_spec import ScheduleSpec

_TITLES: Final = {409: "Conflict", 422: "Unprocessable Content"}


class Refusal(NamedTuple):
    """Why an apply is not proposed, in the form that the state machine would give it."""

    result: OpResult
    advice: Advice | None = None
    is_forcible: bool = False


@dataclass(slots=True)
class Report:
    """The findings of an apply, in the order of its checks.

    Attributes:
        context: that of the latest step.
        revision: of the state that the apply was matched with.
        retimed: the definitions whose next runs the response names.
        until_ms: the review expires then, because a change of times that cannot wait may no longer fit.
    """

    context: Context
    revision: int
    findings: list[Finding] = field(default_factory=list)
    omitted: list[Omitted] = field(default_factory=list)
    more_frequent: list[str] = field(default_factory=list)
    retimed: list[ScheduleSpec] = field(default_factory=list)
    until_ms: int | None = None

    def add(self, findings: Iterable[Finding]) -> None:
        """Collect findings; raise a `Problem` for a refusal that nothing can lift."""
        for finding in findings:
            rule = finding.rule
            if rule.level is Level.REFUSAL and not rule.is_forcible:
                raise Problem(rule.status, _TITLES[rule.status], describe(finding), "not_done", code=rule.error_code)
            self.findings.append(finding)

    def find_refusal(self) -> Refusal | None:
        """Return why the complete findings refuse the apply, if they do."""
        if self.context.request.is_retry:
            return None
        refused = self._current(self._at_level(Level.REFUSAL))
        warned = self._current(self._at_level(Level.CAUTION)) if self.context.request.options.strict else []
        if not (refused or warned):
            return None
        # One message has both, or lifting one refusal would only reveal the other.
        findings = [*warned, *refused]
        texts = list(map(self._describe_refused, findings))
        # `force` leaves a caution of a recorded finding, which `strict` refuses too.
        is_strict = self.context.request.options.strict and bool(warned or any(each.recorded for each in refused))
        # Forcing an omission leaves the schedule running, and the next apply is refused again.
        needs_force = any(each.code not in {Code.OMITTED, Code.UNADOPTED} for each in refused)
        advice = explain_refused_findings(texts, is_strict=is_strict, needs_force=needs_force)
        reason = STRICT if is_strict else refused[0].rule.error_code
        detail = {"cautions": to_builtins([each.caution for each in findings if each.caution])}
        if reason == POSSIBLE_DUPLICATE and (copy := refused[0].caution):
            detail |= {"schedule": copy.schedule, "same_target_as": copy.other}
        return Refusal(OpResult("refused", reason, detail=detail), advice, is_forcible=not warned)

    def _describe_refused(self, finding: Finding) -> str:
        return describe(finding) if finding.caution is None else describe_refused(finding.caution)

    def operation(self) -> Apply:
        """Return the operation with the review for the state machine. It still lacks its caller and IDs."""
        recorded = tuple(each.recorded for each in self.findings if each.recorded)
        # It is sent also without findings, because another apply may outdate that.
        review = Review(
            self.revision,
            self.context.request.options.strict,
            recorded,
            omitted=tuple(self.omitted) or UNSET,
            more_frequent=tuple(self.more_frequent) or UNSET,
            until_ms=self.until_ms or UNSET,
            cutovers={"/".join(name): each.cutover for name, each in self.context.decisions.items()} or UNSET,
        )
        return replace(self.context.op, review=review)

    def cautions(self, *, omit_recorded: bool = False) -> list[Caution]:
        """Return the cautions that hold now. The result of the commit says which of the recorded ones held then."""
        findings = self._current(self._at_level(Level.CAUTION, Level.REFUSAL))  # a retry is not refused
        if omit_recorded:
            findings = [each for each in findings if each.recorded is None]
        return [each.caution for each in findings if each.caution]

    def warnings(self, offer: Offer | None) -> list[str]:
        """Return the warnings that are no cautions. A dry run has no `offer`."""
        sentences = (describe(each, offer) for each in self._at_level(Level.WARNING))
        return list(dict.fromkeys(sentences))  # two slices may report the same calendar

    def notes(
        self, offer: Offer | None, row_of: Callable[[ScheduleSpec], Schedule | None], commit: Commit
    ) -> list[str]:
        """Return the notes. `row_of` gives a definition's row after the apply, as predicted or as stored."""
        findings = self._current(self._at_level(Level.NOTE))
        notes = [describe(each, offer) for each in findings[:MAX_NOTES]]
        for spec in self.retimed[: MAX_NOTES - len(notes)]:
            with suppress(BadExpression):  # this voter lacks the zone of its former times
                if (row := row_of(spec)) is not None:
                    served = periods_to_skip(commit.tables, commit.head, [row])
                    held = held_ahead(commit, row, row, past_until_ms(row, commit.now_ms))
                    notes.append(describe_next_runs(row, commit.now_ms, served, held))
        omitted = max(len(findings) + len(self.retimed) - MAX_NOTES, 0)
        if omitted:
            notes.append(f"further notes omitted: {omitted:,}")
        return notes + describe_new_defaults(self.context.commit.tables, self.context.op, self.context.plan)

    def _current(self, findings: Iterable[Finding]) -> list[Finding]:
        now_ms = self.context.commit.now_ms
        return [each for each in findings if each.recorded is None or each.recorded.holds_at(now_ms)]

    def _at_level(self, *levels: Level) -> list[Finding]:
        return [each for each in self.findings if self._level_of(each) in levels]

    def _level_of(self, finding: Finding) -> Level:
        if not (finding.rule.is_forcible and self.context.request.options.force):
            return finding.rule.level
        # The state machine reports a recorded finding among its cautions.
        return Level.CAUTION if finding.recorded else Level.WARNING
