"""Notes on settings for retries, catch-up and `shift`."""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import UNSET

from fencepost.manual import cite
from fencepost.runner.schedule_spec import At, Manual, ScheduleSpec
from fencepost.worker.protocol import TaskTarget

_KILLED_EXIT_CODES: Final = (137, 143)
"""What a shell or container exits with after SIGKILL and SIGTERM. Listed, they count as a request for a retry."""


def describe_undeclared(specs: Sequence[ScheduleSpec]) -> Iterator[str]:
    """Yield one note that names all schedules which may be repeated, and do not declare whether that is harmless."""
    if names := [spec.qualified_name for spec in specs if _should_declare(spec)]:
        yield (
            f"idempotent is not declared by the schedule{'s' if names[1:] else ''} {', '.join(names)}; a retry or rerun"
            " may repeat an effect, so set it to false, or to true if a repeat is harmless"
            f" (see {cite('docs/jobs/retries-and-timeouts.md')})"
        )


def _should_declare(spec: ScheduleSpec) -> bool:
    if spec.is_rule or spec.is_delivery or spec.idempotent is not UNSET:
        return False
    has_retry_on = isinstance(spec.target, TaskTarget) and spec.target.retry_on is not UNSET
    return spec.retry.attempts != 1 or spec.required is True or has_retry_on


def describe_killed_exit_codes(spec: ScheduleSpec) -> Iterator[str]:
    codes = [str(each) for each in _KILLED_EXIT_CODES if each in (spec.retry.on_exit_codes or ())]
    if codes and spec.idempotent is False:
        yield (
            f"it is not idempotent, but is retried after exit code {' or '.join(codes)}; a killed shell or pod"
            " exits with that, possibly after an effect, so list only a code that the job itself chooses, such as 75"
        )


def describe_partial_catch_up(spec: ScheduleSpec) -> Iterator[str]:
    if spec.is_rule or spec.catch_up.policy != "all" or spec.overlap == "queue_all":
        return
    runs_once = isinstance(spec.trigger, At) and len(spec.trigger.instants_ms) == 1
    if not (runs_once or isinstance(spec.trigger, Manual)):
        yield (
            'catch-up policy "all" covers an outage of the voters, but while only workers are down, the overlap policy'
            ' can drop occurrences; set overlap = "queue_all" to keep them'
        )


def describe_shift_without_exclusions(spec: ScheduleSpec) -> Iterator[str]:
    if spec.shift and not spec.exclude:
        yield 'it has shift but no exclude, so every day is a business day; for weekends, set exclude = ["sat,sun"]'
