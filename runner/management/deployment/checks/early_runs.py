"""Finds the retimings that could repeat work which a wrong clock ran early.

A clock rewind guards only the span of those runs. New times can fall outside that span, but in the same period.
"""

from collections.abc import Iterator, Sequence

from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.deployment.checks.retiming import Retiming
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.schedule_spec import ScheduleSpec


def check_early_runs(context: Context, retiming: Retiming, payments: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    """`payments` are the dependants that are not idempotent."""
    spec, commit = retiming.spec, context.commit
    coming = [span for span in retiming.row.early_spans_ms if span[1] > commit.now_ms]
    if not coming or has_same_times(spec, retiming.row):
        return
    if spec.once:
        return  # an early run holds its period
    if is_not_idempotent(spec) or any(not each.once for each in payments):
        first_ms = min(first_ms for first_ms, _ in coming)
        last_ms = max(last_ms for _, last_ms in coming)
        facts = {"first": format_timestamp(first_ms), "last": format_timestamp(last_ms)}
        yield Finding(Code.RAN_EARLY, spec.qualified_name, facts)
