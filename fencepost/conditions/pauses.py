"""Conditions of schedules that have been paused for long."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from fencepost.conditions.definition import SOON_S, Catalog, Finding
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import PausedForm
from fencepost.models.wording import abbreviate

catalog: Final = Catalog()


@catalog.define(
    "pause_overdue",
    "warning",
    subject="schedule",
    cause="A schedule has been paused for over a day, without an end time. The pause stops required work, or the schedule"
    " sets `expect` to require regular successes. Work that is required only by default pages once, after a missed time.",
    next_step="Resume with `fencepost enable NS/NAME`, or set an end with `fencepost disable NS/NAME --until TIME`.",
    notify_after_s=SOON_S,
)
def _pause_overdue(status: StatusForm) -> Iterator[Finding]:
    for each in status.paused:
        if each.stops:
            finding = _paused_finding("Paused for over a day, which stops required work: {}.", each)
            finding = replace(finding, pages_once=each.is_required_by_default)
            dependants = [name for name in each.stops if name != each.name]
            yield replace(finding, label=f"{finding.label} and {abbreviate(dependants)}") if dependants else finding
        elif each.has_expect:
            yield _paused_finding("Paused for over a day, although a success is expected: {}.", each)


@catalog.define(
    "paused_schedules",
    "info",
    subject="schedule",
    cause="A schedule has been paused for over a day, without an end time, and `pause_overdue` does not apply to it.",
    next_step="Resume with `fencepost enable NS/NAME`.",
    notify_after_s=None,
)
def _paused_schedules(status: StatusForm) -> Iterator[Finding]:
    others = (each for each in status.paused if not each.has_expect and not each.stops)
    yield from (_paused_finding("Paused for over a day: {}.", each) for each in others)
    if "paused" in status.truncated:
        yield Finding(f"More than these {len(status.paused)} are paused.", "*", next_step="See `fencepost schedules`.")


def _paused_finding(cause: str, paused: PausedForm) -> Finding:
    namespace, _, name = paused.name.partition("/")
    label = f"{paused.name} (since {paused.since})" if paused.since else paused.name
    return Finding(cause, name, namespace, label=label, schedule_id=paused.schedule_id)
