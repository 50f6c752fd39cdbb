"""Turns the findings of an apply into its refusal, or into its operation, warnings and notes, by `findings.RULES`."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec import UNSET, to_builtins
from msgspec.structs import replace

from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.apply.deployment.plan import POSSIBLE_DUPLICATE, STRICT
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Omitted, Review, Served, Withdrawal
from fencepost.runner.management.advice.outstanding.stopped_work import MAX_NOTES
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, Level
from fencepost.runner.management.deployment.required_defaults import describe_new_defaults
from fencepost.runner.management.deployment.wording import describe
from fencepost.runner.management.forms.advice import Advice, Offer
from fencepost.runner.management.forms.deployment_text import describe_refused, explain_refused_findings
from fencepost.runner.schedule_spec import At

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
    """

    context: Context
    revision: int
    findings: list[Finding] = field(default_factory=list)
    served: list[Served] = field(default_factory=list)
    omitted: list[Omitted] = field(default_factory=list)
    more_frequent: list[str] = field(default_factory=list)
    withdrawals: list[Withdrawal] = field(default_factory=list)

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
        if warned:  # the advised `start` would drop a separate payment unseen
            texts += [describe(each) for each in self.findings if each.code is Code.SURPLUS_OF_OTHER_WORK]
        # `force` leaves a caution of a recorded finding, which `strict` refuses too.
        is_strict = self.context.request.options.strict and bool(warned or any(each.recorded for each in refused))
        advice = explain_refused_findings(texts, is_strict=is_strict, needs_force=bool(refused))
        reason = STRICT if is_strict else refused[0].rule.error_code
        detail = {"cautions": to_builtins([each.caution for each in findings if each.caution])}
        if reason == POSSIBLE_DUPLICATE and (copy := refused[0].caution):
            detail |= {"schedule": copy.schedule, "same_target_as": copy.other}
        return Refusal(OpResult("refused", reason, detail=detail), advice, is_forcible=not warned)

    def _describe_refused(self, finding: Finding) -> str:
        if finding.caution is None:
            return describe(finding)
        namespace, _, name = finding.schedule.partition("/")
        spec = self.context.declared.get((namespace, name))
        is_listed = spec is not None and isinstance(spec.trigger, At)
        return describe_refused(finding.caution, self.context.commit.head.restored_ms, is_listed=is_listed)

    def operation(self) -> Apply:
        """Return the operation with the review for the state machine. It still lacks its caller and IDs."""
        recorded = tuple(each.recorded for each in self.findings if each.recorded)
        # It is sent also without findings, because another apply may outdate that.
        review = Review(self.revision, self.context.request.options.strict, recorded, tuple(self.served) or UNSET)
        review = replace(review, omitted=tuple(self.omitted) or UNSET, more_frequent=tuple(self.more_frequent) or UNSET)
        review = replace(review, withdrawals=tuple(self.withdrawals) or UNSET)
        review = replace(review, until_ms=self._refused_from_ms() or UNSET)
        return replace(self.context.op, review=review)

    def _refused_from_ms(self) -> int | None:
        """Return the time from which the apply would be refused, because an occurrence has fallen due by then."""
        starts_ms = (each.recorded.from_ms for each in self._at_level(Level.REFUSAL) if each.recorded)
        return min((at_ms for at_ms in starts_ms if at_ms > self.context.commit.now_ms), default=None)

    def cautions(self, *, omit_recorded: bool = False) -> list[Caution]:
        """Return the cautions that hold now. The result of the commit says which of the recorded ones held then."""
        findings = self._current(self._at_level(Level.CAUTION, Level.REFUSAL))  # a retry is not refused
        if omit_recorded:
            findings = [each for each in findings if each.recorded is None]
        return [each.caution for each in findings if each.caution]

    def warnings(self, offer: Offer | None, restored_ms: int | None) -> list[str]:
        """Return the warnings that are no cautions. A dry run has no `offer`."""
        sentences = (describe(each, offer, restored_ms) for each in self._at_level(Level.WARNING))
        return list(dict.fromkeys(sentences))  # two slices may report the same calendar

    def notes(self, offer: Offer | None) -> list[str]:
        findings = self._current(self._at_level(Level.NOTE))
        notes = [describe(each, offer, self.context.commit.head.restored_ms) for each in findings[:MAX_NOTES]]
        omitted = len(findings) - len(notes)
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
