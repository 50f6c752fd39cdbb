"""Why an occurrence was skipped, in the words of every interface."""

from typing import Final

SKIP_REASONS: Final = frozendict(
    {
        "dst_gap": "it fell into a daylight saving gap",
        "earlier_definition": "an earlier definition covered that period",
        "excluded": "the schedule excluded it at the time",
        "frozen": "the schedule was edited while the cluster was frozen",
        "missed_window": "it could not start in time, and was not caught up",
        "no_business_day": "there was no business day within 31 days",
        "not_succeeded": "the schedule before it had not succeeded",
        "overlap": "an earlier run had not finished",
        "partly_paused": "the pause did not cover both its scheduled and its shifted time",
        "period_held": "its period was held, or possibly held",
        "period_omitted": "an edit left its period without a run",
        "pruned": "the record of that period was pruned",
        "queue_full": "too many runs were already waiting",
        "redefined": "the schedule was edited",
        "restored": "it may have run before the cluster was restored",
        "retimed": "the schedule's times changed",
        "shadow": "the schedule was in shadow mode",
        "shift_removed": "its shift or its schedule was removed while it waited",
        "superseded": "a later run replaced it",
        "unknown_times": "a wrong clock passed over that period",
        "unrecorded": "it has no run on record",
        "upstream_settled": "its upstream's work was done by another run or resolved as done",
    }
)
"""By reason code, a clause that can follow "because"."""


def describe_skip(reason: str | None) -> str:
    """Return a reason's clause. A later release may add reasons."""
    return SKIP_REASONS.get(reason or "", f'its reason was "{reason}"')
