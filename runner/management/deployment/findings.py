"""What a check can find, and the table that decides how much each finding weighs."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date
from enum import Enum, StrEnum, auto
from typing import Final, NamedTuple, Self

from fencepost.models.common import ActionForm
from fencepost.models.definitions import Caution
from fencepost.models.jobs import BASE64_NOT_DECODED
from fencepost.runner.checkpoint.apply.deployment.plan import POSSIBLE_DUPLICATE
from fencepost.runner.checkpoint.ops import schedule_ops

UNSAFE_EDIT: Final = "unsafe_edit"
_MAX_REPEATED: Final = 5
"""More schedules with the same problem share one finding."""


class Level(Enum):
    """The outcomes of a finding."""

    NOTE = auto()
    """The edit is harmless, or Fencepost prevents its harm and nobody need act."""
    WARNING = auto()
    """It leaves something outstanding, or its harm is only suspected."""
    CAUTION = auto()
    """A warning that `strict` refuses."""
    REFUSAL = auto()
    """It is invalid, would repeat work that is not idempotent, or would lose required work without a record."""


class Code(StrEnum):
    """The codes of the first group are the kinds of `Caution`, which responses contain. The others are internal."""

    FROZEN_UPSTREAM = auto()
    INFERRED_RENAME = auto()
    LOST_RESTRAINT = auto()
    MORE_RUNS = auto()
    MOVED_WORK = auto()
    OMITTED_COPY = auto()
    OMITTED_PERIOD = auto()
    OTHER_NAMESPACE = auto()
    OVERWRITTEN = auto()
    POSSIBLE_COPY = auto()
    REDEFINED = auto()
    REPEATED_PERIOD = auto()
    REPEATED_TIME = auto()

    # Repeats and gaps, weighed by their work
    HARMLESS_GAP = auto()
    HARMLESS_REPEAT = auto()
    UNSKIPPED_REPEAT = auto()

    # Copies and replacements
    ENABLED_COPY = auto()
    EXISTING_COPY = auto()
    HARMLESS_COPY = auto()
    MOVED_INTO_HELD_PERIOD = auto()
    MOVED_PAYMENT = auto()
    POSSIBLE_REPLACEMENT = auto()
    REPEATING_REPLACEMENT = auto()
    RETIMED_COPY = auto()
    REUSED_NAME = auto()
    TWIN_IN_OTHER_NAMESPACE = auto()
    UNCHECKED_COPIES = auto()

    # Sources and pruning
    LEFT_BY_PRUNING = auto()
    LEFT_RUNNING = auto()
    OMITTED = auto()
    OMITTED_AND_IDLE = auto()
    OUTSTANDING_DELETED = auto()
    REPLACES_OTHER_SOURCE = auto()
    RETURNS_PAUSED = auto()
    TAKEN_OVER = auto()
    UNADOPTED = auto()

    # Revivals
    MAY_HAVE_MISSED = auto()
    MISSED_WHILE_PRUNED = auto()
    MISSED_WHILE_REPLACED = auto()
    RETURNS_BESIDE_REPLACEMENT = auto()

    # Dependants
    FROZEN_REQUIRED_WORK = auto()
    HELD_BACK = auto()
    UNRECORDED_REQUIRED_WORK = auto()
    UNRECORDED_SKIPS = auto()

    # Changes of times
    CUTOVER_NEEDS_UPGRADE = auto()
    DATES_OUT_OF_ORDER = auto()
    DROPPED_RUN = auto()
    DROPPED_UNLESS_LOST = auto()
    IDLE_PERIOD = auto()
    IMMEDIATE_GAP = auto()
    IMMEDIATE_REPEAT = auto()
    IMMEDIATE_UNDER_ONCE = auto()
    LOST_TO_RESTORE = auto()
    MERGE_MUST_WAIT = auto()
    REPEATED_BACKFILL = auto()
    UPSTREAM_MUST_WAIT = auto()

    # Times
    UNRECORDED_PERIODS = auto()
    ENDED = auto()
    ENDING_CALENDAR = auto()
    NEWLY_EXCLUDED = auto()
    NO_FUTURE_RUN = auto()
    NO_LONGER_EXCLUDED = auto()
    PAST_TIME = auto()
    PAST_TIME_WHILE_PAUSED = auto()

    # `shift`
    SHIFTED_AND_MISSED = auto()
    SHIFTED_AND_SKIPPED = auto()
    SHIFTED_DURING_PAUSE = auto()
    SHIFTED_INTO_LOST_HISTORY = auto()
    SHIFTED_TOO_FAR = auto()
    SHIFTED_TO_CATCH_UP = auto()
    SHIFT_STRANDED = auto()
    UNSHIFTED = auto()
    UNSHIFTED_AND_EXCLUDED = auto()
    UNSHIFTED_PAST = auto()

    # `once`
    DUE_TWICE = auto()
    OMITTED_BY_REVIVAL = auto()
    PERIOD_DONE = auto()
    PERIOD_INHERITED = auto()

    # `pipefail`
    PIPEFAIL_ADDED = auto()
    PIPEFAIL_DEFERRED = auto()
    PIPEFAIL_REMOVED = auto()
    PIPEFAIL_RETRIES = auto()

    # Definitions and workers
    DEFINITION_NOTE = auto()
    MISREAD_BASE64 = auto()
    REJECTED_ARGUMENTS = auto()
    TARGET_MISTAKE = auto()
    WORKER_MISMATCH = auto()


class Rule(NamedTuple):
    """What follows from a finding.

    Attributes:
        is_forcible: `force` makes it a warning. It is reported after any other reason to refuse the apply, so that
            nobody is advised to force one that would still be refused.
        status: the HTTP status of a refusal.
        error_code: the `code` of a refusal.
    """

    level: Level
    is_forcible: bool = False
    status: int = 409
    error_code: str | None = None


_NOTE: Final = Rule(Level.NOTE)
_WARNING: Final = Rule(Level.WARNING)
_CAUTION: Final = Rule(Level.CAUTION)
_REFUSAL: Final = Rule(Level.REFUSAL, is_forcible=True, error_code=UNSAFE_EDIT)
_DUPLICATE: Final = Rule(Level.REFUSAL, is_forcible=True, error_code=POSSIBLE_DUPLICATE)
_MUST_WAIT: Final = Rule(Level.REFUSAL, error_code=UNSAFE_EDIT)
_INVALID: Final = Rule(Level.REFUSAL, status=422)

RULES: Final[Mapping[Code, Rule]] = {
    Code.FROZEN_UPSTREAM: _CAUTION,
    Code.INFERRED_RENAME: _CAUTION,
    Code.LOST_RESTRAINT: _CAUTION,
    Code.MORE_RUNS: _REFUSAL,
    Code.MOVED_WORK: _CAUTION,
    Code.OMITTED_COPY: _DUPLICATE,
    Code.OMITTED_PERIOD: _CAUTION,
    Code.OTHER_NAMESPACE: _CAUTION,
    Code.OVERWRITTEN: _CAUTION,
    Code.POSSIBLE_COPY: _CAUTION,
    Code.REDEFINED: _CAUTION,
    Code.REPEATED_PERIOD: _CAUTION,
    Code.REPEATED_TIME: _CAUTION,
    # `checks/stakes.py` gives these to the repeats and gaps above, unless they remain cautions.
    Code.HARMLESS_GAP: _NOTE,
    Code.HARMLESS_REPEAT: _NOTE,
    Code.UNSKIPPED_REPEAT: _REFUSAL,
    # Copies and replacements
    Code.ENABLED_COPY: _WARNING,
    Code.EXISTING_COPY: _NOTE,
    Code.HARMLESS_COPY: _NOTE,
    Code.MOVED_INTO_HELD_PERIOD: _REFUSAL,
    Code.MOVED_PAYMENT: _REFUSAL,
    Code.POSSIBLE_REPLACEMENT: _WARNING,
    Code.REPEATING_REPLACEMENT: _REFUSAL,
    Code.RETIMED_COPY: _WARNING,
    Code.REUSED_NAME: _WARNING,
    Code.TWIN_IN_OTHER_NAMESPACE: _DUPLICATE,
    Code.UNCHECKED_COPIES: _WARNING,
    # Sources and pruning
    Code.LEFT_BY_PRUNING: _REFUSAL,
    Code.LEFT_RUNNING: _WARNING,
    Code.OMITTED: _REFUSAL,
    Code.OMITTED_AND_IDLE: _NOTE,
    Code.OUTSTANDING_DELETED: _WARNING,
    Code.REPLACES_OTHER_SOURCE: _REFUSAL,
    Code.RETURNS_PAUSED: _WARNING,
    Code.TAKEN_OVER: _WARNING,
    Code.UNADOPTED: _REFUSAL,
    # Revivals. `strict` must not stand in the way of a rollback.
    Code.MAY_HAVE_MISSED: _WARNING,
    Code.MISSED_WHILE_PRUNED: _WARNING,
    Code.MISSED_WHILE_REPLACED: _WARNING,
    Code.RETURNS_BESIDE_REPLACEMENT: _DUPLICATE,
    # Dependants
    Code.FROZEN_REQUIRED_WORK: _REFUSAL,
    Code.HELD_BACK: _WARNING,  # that safeguard repeats nothing
    Code.UNRECORDED_REQUIRED_WORK: _REFUSAL,
    Code.UNRECORDED_SKIPS: _WARNING,
    # Changes of times. Only `immediately` lifts these refusals.
    Code.CUTOVER_NEEDS_UPGRADE: _MUST_WAIT,
    Code.DATES_OUT_OF_ORDER: _MUST_WAIT,
    Code.DROPPED_RUN: _MUST_WAIT,
    Code.DROPPED_UNLESS_LOST: _MUST_WAIT,
    Code.IDLE_PERIOD: _WARNING,
    Code.IMMEDIATE_GAP: _WARNING,
    Code.IMMEDIATE_REPEAT: _WARNING,
    Code.IMMEDIATE_UNDER_ONCE: _WARNING,
    Code.LOST_TO_RESTORE: _WARNING,
    Code.MERGE_MUST_WAIT: _REFUSAL,
    Code.REPEATED_BACKFILL: _MUST_WAIT,
    Code.UPSTREAM_MUST_WAIT: _MUST_WAIT,
    # Times
    Code.UNRECORDED_PERIODS: _REFUSAL,
    Code.ENDED: _WARNING,
    Code.ENDING_CALENDAR: _WARNING,
    Code.NEWLY_EXCLUDED: _NOTE,
    Code.NO_FUTURE_RUN: _INVALID,
    Code.NO_LONGER_EXCLUDED: _NOTE,
    Code.PAST_TIME: _WARNING,
    Code.PAST_TIME_WHILE_PAUSED: _WARNING,
    # `shift`. Only the clock decides these, so `strict` must not refuse a file for them.
    Code.SHIFTED_AND_MISSED: _WARNING,
    Code.SHIFTED_AND_SKIPPED: _WARNING,
    Code.SHIFTED_DURING_PAUSE: _WARNING,
    Code.SHIFTED_INTO_LOST_HISTORY: _WARNING,
    Code.SHIFTED_TOO_FAR: _WARNING,
    Code.SHIFTED_TO_CATCH_UP: _WARNING,
    Code.SHIFT_STRANDED: _WARNING,
    Code.UNSHIFTED: _WARNING,
    Code.UNSHIFTED_AND_EXCLUDED: _WARNING,
    Code.UNSHIFTED_PAST: _WARNING,
    # `once`
    Code.DUE_TWICE: _INVALID,
    Code.OMITTED_BY_REVIVAL: _WARNING,
    Code.PERIOD_DONE: _NOTE,
    Code.PERIOD_INHERITED: _WARNING,
    # `pipefail`
    Code.PIPEFAIL_ADDED: _NOTE,
    Code.PIPEFAIL_DEFERRED: _NOTE,
    Code.PIPEFAIL_REMOVED: _NOTE,
    Code.PIPEFAIL_RETRIES: _REFUSAL,
    # Definitions and workers
    Code.DEFINITION_NOTE: _NOTE,
    Code.MISREAD_BASE64: Rule(Level.REFUSAL, status=422, error_code=BASE64_NOT_DECODED),
    Code.REJECTED_ARGUMENTS: _INVALID,
    Code.TARGET_MISTAKE: _WARNING,
    Code.WORKER_MISMATCH: _WARNING,
}


@dataclass(frozen=True, slots=True)
class Finding:
    """One result of a check.

    Attributes:
        schedule: the NAMESPACE/NAME that it concerns, or a label for several.
        facts: the values that its wording needs.
        action: the command that makes up for it. It is worded last, because the apply outdates any earlier mark.
        caution: its form in the `cautions` of a response, which a finding of that level must have.
        recorded: its form in the operation, if the state machine is to store it with the result.
        repeated_day: the local date of the occurrence that repeats a period.
    """

    code: Code
    schedule: str = ""
    facts: Mapping[str, str | int] = field(default_factory=dict)
    action: ActionForm | None = None
    caution: Caution | None = None
    recorded: schedule_ops.Finding | None = None
    repeated_day: date | None = None

    @classmethod
    def of_caution(cls, caution: Caution, code: Code | None = None) -> Self:
        """Return the finding for a caution. By default, its code is the caution's kind."""
        return cls(code or Code(caution.kind), caution.schedule, caution=caution)

    @classmethod
    def to_record(cls, recorded: schedule_ops.Finding) -> Self:
        """Return the finding for a caution that the state machine stores, if it still holds at the commit."""
        return replace(cls.of_caution(recorded.caution), recorded=recorded)

    @property
    def rule(self) -> Rule:
        return RULES[self.code]


def _label_if_many(names: Sequence[str]) -> Sequence[str]:
    return names if len(names) <= _MAX_REPEATED else [f"{names[0]} and {len(names) - 1} more"]


def group_findings(
    findings: Iterable[Finding], label: Callable[[Sequence[str]], Sequence[str]] = _label_if_many
) -> Iterator[Finding]:
    """Gather the findings that differ only in their schedule, and yield one for each `label` of those schedules."""
    groups = defaultdict[object, list[Finding]](list)
    for each in findings:
        groups[each.code, *each.facts.items()].append(each)
    for group in groups.values():
        for name in label([each.schedule for each in group]):
            yield replace(group[0], schedule=name)
