"""The verdict that a person reads before work is run again, and the evidence for it."""

from collections.abc import Mapping
from typing import Final

from msgspec import Struct

NEVER_LAUNCHED: Final = "never_launched"
MAY_HAVE_RUN: Final = "may_have_run"
SUCCEEDED: Final = "succeeded"

SENTENCES: Final[Mapping[str, str]] = {
    NEVER_LAUNCHED: "It never launched.",
    MAY_HAVE_RUN: "It may have run, wholly or in part, and a rerun starts from the top.",
    SUCCEEDED: "It succeeded, so a rerun would repeat it.",
}
SAFE_TO_REPEAT: Final = "It may have run, but a repeat is safe."

EVIDENCE: Final[Mapping[str, str]] = {
    "attempt_failed": "An attempt ran, and reported an ordinary failure.",
    "attempt": "An attempt ended in any other way, or is not confirmed as stopped.",
    "partly_done": "A person recorded that the run did part of its work.",
    "other_run": "Another run of the schedule may have had an effect, or is still to run.",
    "restored": "A restore from a backup may have lost a run or a resolution.",
    "unrecorded": "The records cannot rule out another run, as after old runs were deleted, or the schedule was removed or given new times.",
    "stands_in": "This is a manual run, and another run, such as a scheduled one, may be meant for the same work.",
    "period_held": "The schedule has `once`, and the work's period has, or may have, another run or a resolution.",
    "edited": "The schedule was edited: the work would run the new definition, or you must choose the old or the new.",
    "upstream_run": "The schedule that this one runs after is resolved as done, but its manual run has not succeeded.",
}
"""The code of each kind of evidence, with its row in the manual."""
_NOT_ABOUT_A_LAUNCH: Final = frozenset({"edited", "upstream_run"})
_LEFT_TO_CAUTION: Final = _NOT_ABOUT_A_LAUNCH | {"attempt_failed", "stands_in"}
_OTHER_RUNS: Final = frozenset({"other_run", "more_runs", "unlisted_runs"})
"""A voter of 0.12.0 sends all three."""


class ReasonForm(Struct, frozen=True, omit_defaults=True):
    """A row of evidence: its kind, and the facts that apply to it. Clients must tolerate unknown codes.

    Attributes:
        text: this piece of evidence in words, which may change; absent if it is no reason for a warning.
        run_id: the other run that may have done the work.
        kind: the kind of that run: `manual`, `scheduled`, or `overlapping` (for another time, but running meanwhile).
        state: the state of that run.
        is_resolved_done: a person resolved that run as done.
        has_other_params: that run's parameters are known to differ from this work's.
        at: when that run finished, or the time of the restore, backup, change of the schedule's times, or removal.
        attempt: the number of the work's latest attempt that ended as `code` says.
        count: how many attempts, or runs besides those listed, this row stands for.
        succeeded: how many of the runs in `count` succeeded or are resolved as done.
        keys: the settings of the schedule that were edited.
        dependants: NAMESPACE/NAME of the schedules that this row is about, if the work's success would start them.
        upstream: NAMESPACE/NAME of the upstream schedule that this row is about, if the suggested command runs it.
    """

    code: str
    text: str | None = None
    run_id: str | None = None
    kind: str | None = None
    state: str | None = None
    is_resolved_done: bool = False
    at: str | None = None
    attempt: int | None = None
    count: int | None = None
    succeeded: int | None = None
    keys: tuple[str, ...] = ()
    dependants: tuple[str, ...] = ()
    upstream: str | None = None
    has_other_params: bool = False

    @property
    def is_about_other_runs(self) -> bool:
        return self.code in _OTHER_RUNS

    @property
    def successes(self) -> int:
        """How many other runs it names or counts that succeeded or are resolved as done."""
        if self.succeeded is not None:
            return self.succeeded
        return int(self.state == "Succeeded" or self.is_resolved_done)

    @property
    def is_unfinished(self) -> bool:
        """Whether it names a run that may still do the work."""
        return self.run_id is not None and self.at is None

    def includes(self, other: ReasonForm) -> bool:
        """Return whether it states the same as another row, perhaps after the name of a schedule."""
        return self == other or bool(self.text and other.text and self.text.endswith(other.text))


class Assessment(Struct, frozen=True):
    """A verdict on some work, whichever run did it, with the evidence that calls for caution.

    The default is the verdict of doubt, so work that nobody has examined never looks unlaunched.
    """

    verdict: str = MAY_HAVE_RUN
    reasons: tuple[ReasonForm, ...] = ()

    def adding(self, *reasons: ReasonForm) -> Assessment:
        """Return it with more evidence. Successes and unfinished runs come first, because a page may omit the rest."""
        added = [each for each in reasons if not any(known.includes(each) for known in self.reasons)]
        ordered = sorted([*self.reasons, *added], key=lambda each: (not each.successes, not each.is_unfinished))
        is_doubted = self.verdict == NEVER_LAUNCHED and any(each.code not in _NOT_ABOUT_A_LAUNCH for each in added)
        return Assessment(MAY_HAVE_RUN if is_doubted else self.verdict, tuple(ordered))

    def covering(self, other: Assessment) -> Assessment:
        """Return it with the evidence of a wider search, whose doubt outweighs `NEVER_LAUNCHED`."""
        is_doubted = self.verdict == NEVER_LAUNCHED and other.verdict != NEVER_LAUNCHED
        return Assessment(MAY_HAVE_RUN if is_doubted else self.verdict, self.reasons).adding(*other.reasons)

    @property
    def may_have_run(self) -> bool:
        """The field of that name: the work was cut off, or another run may have done it or that of a dependant."""
        return any(each.code not in _LEFT_TO_CAUTION for each in self.reasons)

    @property
    def rows(self) -> list[str]:
        return [each.text for each in self.reasons if each.text]

    @property
    def caution(self) -> str | None:
        """The verdict and its rows as running text; None if the command is safe to paste."""
        return " ".join([self.describe(), *self.rows]) if self.rows else None

    def describe(self, *, is_offered: bool = False) -> str:
        """Return the verdict as a sentence.

        Args:
            is_offered: the work can be run without an override, which is safe unless a row says otherwise.
        """
        if is_offered and self.verdict == MAY_HAVE_RUN and not self.rows:
            return SAFE_TO_REPEAT
        return SENTENCES.get(self.verdict, SENTENCES[MAY_HAVE_RUN])
