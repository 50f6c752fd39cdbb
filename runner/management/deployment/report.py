"""Turns the findings of an apply into its refusal, or into its operation, warnings and notes, by `findings.RULES`."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.apply.deployment.plan import POSSIBLE_DUPLICATE, strict_refusal
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Omitted, Review, Served, Withdrawal
from fencepost.runner.management.advice.stopped_work import MAX_NOTES
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, Level
from fencepost.runner.management.deployment.wording import describe
from fencepost.runner.management.forms.advice import Advice, Offer
from fencepost.runner.management.forms.deployment_text import explain_copies, explain_strict_refusal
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
        findings = self._with_cautions()
        cautions = [each.caution for each in findings if each.caution]
        is_strict = self.context.request.options.strict
        if is_strict and not all(each.rule.is_forcible for each in findings):
            # This lists the forcible ones too, or omitting `--strict` for another reason would accept them unseen.
            listed = {spec.qualified_name for spec in self.context.op.schedules if isinstance(spec.trigger, At)}
            # The advised `start` would drop a separate payment unseen.
            questions = [describe(each) for each in self.findings if each.code is Code.SURPLUS_OF_OTHER_WORK]
            advice = explain_strict_refusal(cautions, listed, self.context.commit.head.restored_ms, questions)
            return Refusal(strict_refusal(cautions), advice)
        if copies := [each.caution for each in findings if each.caution and each.rule.level is Level.REFUSAL]:
            detail = {"schedule": copies[0].schedule, "same_target_as": copies[0].other}
            result = OpResult("refused", POSSIBLE_DUPLICATE, detail=detail)
            return Refusal(result, explain_copies(copies), is_forcible=True)
        return Refusal(strict_refusal(cautions), is_forcible=True) if is_strict and cautions else None

    def operation(self) -> Apply:
        """Return the operation with the review for the state machine. It still lacks its caller and IDs."""
        recorded = tuple(each.recorded for each in self.findings if each.recorded)
        # It is sent also without findings, because another apply may outdate that.
        review = Review(self.revision, self.context.request.options.strict, recorded, tuple(self.served) or UNSET)
        review = replace(review, omitted=tuple(self.omitted) or UNSET, more_frequent=tuple(self.more_frequent) or UNSET)
        return replace(self.context.op, review=replace(review, withdrawals=tuple(self.withdrawals) or UNSET))

    def cautions(self, *, omit_recorded: bool = False) -> list[Caution]:
        """Return the cautions that hold now. The result of the commit says which of the recorded ones held then."""
        findings = self._with_cautions()
        if omit_recorded:
            findings = [each for each in findings if each.recorded is None]
        return [each.caution for each in findings if each.caution]

    def warnings(self, offer: Offer | None, restored_ms: int | None) -> list[str]:
        """Return the warnings that are no cautions. A dry run has no `offer`."""
        sentences = (describe(each, offer, restored_ms) for each in self._at_level(Level.WARNING))
        return list(dict.fromkeys(sentences))  # two slices may report the same calendar

    def notes(self, offer: Offer | None) -> list[str]:
        findings = self._current(self._at_level(Level.NOTE))
        notes = [describe(each, offer) for each in findings[:MAX_NOTES]]
        omitted = len(findings) - len(notes)
        return [*notes, f"further notes omitted: {omitted:,}"] if omitted else notes

    def _with_cautions(self) -> list[Finding]:
        """Return the cautions and forcible refusals that hold now, with the forcible ones last."""
        current = self._current(self._at_level(Level.CAUTION, Level.REFUSAL))
        return sorted(current, key=lambda each: each.rule.is_forcible)

    def _current(self, findings: Iterable[Finding]) -> list[Finding]:
        now_ms = self.context.commit.now_ms
        return [each for each in findings if each.recorded is None or each.recorded.holds_at(now_ms)]

    def _at_level(self, *levels: Level) -> list[Finding]:
        return [each for each in self.findings if self._level_of(each) in levels]

    def _level_of(self, finding: Finding) -> Level:
        is_forced = finding.rule.is_forcible and self.context.request.options.force
        return Level.WARNING if is_forced else finding.rule.level
