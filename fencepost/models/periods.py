"""The periods of `once`, as responses describe them."""

import re
from datetime import date
from typing import Final, Literal, TypeAlias

from msgspec import UNSET, Struct, UnsetType

from fencepost.models.once import Per

PeriodState: TypeAlias = Literal["done", "outstanding", "open", "held", "possibly_held"]

_WEEK_OF: Final = "the week of "
_PERIOD: Final = re.compile(
    r"(?P<year>(?:19[7-9]|2\d\d)\d)(?:-Q(?P<quarter>[1-4])|-(?P<month>\d\d)(?:-(?P<day>\d\d))?)?"
)


def period_label(per: Per, first: date) -> str:
    """Name the period that begins on a date, as in `2026-01-05`, `2026-01` or `2026-Q1`."""
    labels = {
        "day": first.isoformat(),
        "week": _WEEK_OF + first.isoformat(),
        "month": f"{first.year}-{first.month:02}",
        "quarter": f"{first.year}-Q{(first.month + 2) // 3}",
        "year": str(first.year),
    }
    return labels[per]


def period_argument(per: Per, first: date) -> str:
    """Name a period in one word, for `--period`. A week is named by its Monday."""
    return period_label(per, first).removeprefix(_WEEK_OF)


def parse_period(per: Per, text: str) -> date | None:
    """Return the first date of the period that `period_label` or `period_argument` names so; None for other text."""
    match = _PERIOD.fullmatch(text.removeprefix(_WEEK_OF) if per == "week" else text)
    if match is None:
        return None
    month = int(match["quarter"]) * 3 - 2 if match["quarter"] else int(match["month"] or 1)
    try:
        first = date(int(match["year"]), month, int(match["day"] or 1))
    except ValueError:
        return None
    if per == "week" and first.weekday() != 0:
        return None
    return first if period_argument(per, first) == match[0] else None


class PeriodForm(Struct, frozen=True, kw_only=True):
    """A period of a schedule's `once`.

    Attributes:
        id: the `id` in the schedule's `once`, which allows one run for each period.
        first: its first local date, as YYYY-MM-DD.
        last: its last local date.
    """

    id: str
    per: Per
    first: str
    last: str

    @property
    def label(self) -> str:
        return period_label(self.per, date.fromisoformat(self.first))

    @property
    def argument(self) -> str:
        """The label as one word, for `--period`."""
        return period_argument(self.per, date.fromisoformat(self.first))

    @property
    def full_label(self) -> str:
        """The label, followed by the declaration."""
        return f"{self.label} ({self.id}, once per {self.per})"


class RunPeriodForm(PeriodForm, frozen=True, kw_only=True):
    """The period of a run.

    Attributes:
        verdict: present if `once` skipped this run. It is `settled` if a matching run has done the period's work,
            `waiting` while that run is unfinished, `covered` if that run needs a decision in this one's place, and
            otherwise `outstanding`.
        held_by: the other run on which `verdict` rests, if any. It may have been pruned.
        summary: only in `ShowForm`: what has taken the period, and what that means for this run.
        is_blocked: only in `ShowForm`: present if `once` would not let this run launch, so a rerun would be skipped.
    """

    verdict: Literal["settled", "waiting", "covered", "outstanding"] | UnsetType = UNSET
    held_by: str | UnsetType = UNSET
    summary: str | UnsetType = UNSET
    is_blocked: bool | UnsetType = UNSET

    @property
    def needs_nobody(self) -> bool:
        """Whether its run is a skip for which another run answers."""
        return self.verdict in {"settled", "waiting", "covered"}


class RecentPeriodForm(PeriodForm, frozen=True, kw_only=True):
    """What became of one of a schedule's periods.

    Attributes:
        state: `outstanding` if the period's work needs a decision. Otherwise `done` if it succeeded or is resolved as
            done, and `open` if no run has taken the period or that run is unfinished. It is `held` if that run ended in
            another way or ran other work, and `possibly_held` if it may have run without a record.
        run_id: the period's run that is outstanding, has taken it or waits to launch; else null. It may have been pruned.
        can_trigger: present if the period is still free, and `POST /v1/trigger` accepts it as `period`.
        is_resolved: present if a person has resolved the whole period.
        run_state: present if it is `open` and has a run: the state of that run.
        is_not_needed: present if it is `held` because a person has resolved it, or its run, as not needed.
    """

    state: PeriodState
    run_id: str | None
    can_trigger: bool | UnsetType = UNSET
    is_resolved: bool | UnsetType = UNSET
    run_state: str | UnsetType = UNSET
    is_not_needed: bool | UnsetType = UNSET
