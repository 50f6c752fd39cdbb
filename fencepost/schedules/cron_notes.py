"""The note of `validate` on a cron expression that restricts both day fields.

Celery and systemd require both to match, so an expression that was copied from them runs far too often.
"""

from collections.abc import Iterator

from fencepost.models.definitions import ApplyBody
from fencepost.runner.calendar.expression import matches_either_day_field


def day_field_notes(body: ApplyBody) -> Iterator[str]:
    for schedule in body.schedules:
        expressions = [schedule.cron, *(each.cron for each in schedule.triggers or ())]
        for cron in expressions:
            if cron is not None and matches_either_day_field(cron):
                yield (
                    f"{schedule.namespace}/{schedule.name}: cron {cron!r} runs when either the day of month or the day of"
                    " week matches; for a day such as the first Tuesday, write * and tue#1 in those fields, or use two"
                    " triggers if you mean either"
                )
