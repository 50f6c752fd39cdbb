"""Notes on settings for retries, catch-up and `shift`."""

from collections.abc import Iterator

from fencepost.runner.calendar.exclusions import WeeklyWindow, parse_exclusion
from fencepost.runner.schedule_spec import At, Manual, ScheduleSpec
from fencepost.worker.protocol import KILLED_EXIT_CODES


def describe_killed_exit_codes(spec: ScheduleSpec) -> Iterator[str]:
    codes = [str(each) for each in KILLED_EXIT_CODES if each in (spec.retry.on_exit_codes or ())]
    if codes and (spec.idempotent is False or spec.is_undeclared):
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


def describe_shift_without_weekend(spec: ScheduleSpec) -> Iterator[str]:
    if spec.shift and not any(isinstance(parse_exclusion(text), WeeklyWindow) for text in spec.exclude):
        yield 'it has shift but excludes no day of the week, so it can run on a weekend; add "sat,sun" to exclude'
