"""Describes a change of times that is waiting for its cutover."""

from collections.abc import Collection, Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from fencepost.models.schedules import ExplainedForm, PlannedForm, WhyForm
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.due_times import without_skips
from fencepost.runner.planning.shift.moves import Placed, upcoming
from fencepost.runner.schedule_spec import ServedPeriod, at_times


def is_former_time(row: Schedule, at_ms: int) -> bool:
    """Return whether only a schedule's former times give it an occurrence."""
    splice = row.splice
    return splice is not None and splice.since_ms < at_ms <= splice.until_ms and at_ms not in at_times(row.spec.trigger)


def with_cutover(
    forms: Iterator[tuple[int, PlannedForm]], row: Schedule, after_ms: int, planned_ms: int
) -> Iterator[tuple[int, PlannedForm]]:
    """Mark the coming former times among the occurrences after `after_ms`, and the first new time."""
    splice = row.splice
    if splice is None or splice.cutover_ms <= planned_ms:
        yield from forms
        return
    cutover = format_timestamp(splice.cutover_ms)
    for at_ms, form in forms:
        if at_ms > planned_ms and is_former_time(row, at_ms):
            yield at_ms, _marked(form, "former_time", f"a former time, in force until {cutover}")
        elif after_ms <= splice.after_ms < at_ms:
            yield at_ms, _marked(form, "cutover", f"the first of its new times, which begin after {cutover}")
        else:
            yield at_ms, form
        after_ms = at_ms


def _marked(form: PlannedForm, rule: str, because: str) -> PlannedForm:
    if isinstance(form, ExplainedForm):
        form = replace(form, because="; ".join(filter(None, (form.because, because))))
    return replace(form, rule=rule)


def explain_cutover(root: Schedule, span_ms: tuple[int, int], now_ms: int, *, is_recent: bool) -> list[WhyForm]:
    """Return the entry of `why` for a cutover that leaves out a new time in a span.

    Args:
        is_recent: the span is the default one, which also shows any cutover that is still to come.
    """
    splice = root.splice
    if splice is None:
        return []
    is_left_out = max(splice.until_ms, splice.edited_ms) < splice.cutover_ms
    if not (
        (is_left_out and span_ms[0] <= splice.cutover_ms <= span_ms[1]) or (is_recent and now_ms < splice.cutover_ms)
    ):
        return []
    says = f"the times that were applied at {format_timestamp(splice.edited_ms)} take effect only after this"
    says += "" if is_left_out else " last former time"
    return [
        WhyForm(format_timestamp(splice.cutover_ms), "cutover", None, f"{says}, so that no period gains or loses a run")
    ]


def describe_next_runs(row: Schedule, now_ms: int, served: Sequence[ServedPeriod], held: Collection[int]) -> str:
    """Return the note of an apply that has changed a schedule's times.

    Args:
        served: the periods whose former times will be skipped, as an earlier release has decided.
        held: the coming times that `once` will skip.

    Raises:
        BadExpression: see `occurrences`.
    """
    name = row.spec.qualified_name
    coming = without_skips(upcoming(row, max(now_ms, (row.resume_ms or 0) - 1)))
    runs = list(islice((each for each in coming if not _is_done(row, each.at_ms, served)), 2))
    if not runs or row.reached_max_runs:
        return f"{name}: it has no further run"
    note = f"{name}: {'next' if row.enabled or row.resume_ms else 'once it is enabled, it next'} runs at "
    note += " and at ".join(_describe_run(row, each, held) for each in runs)
    if is_former_time(row, runs[0].at_ms) and runs[0].at_ms > now_ms:
        return f"{note}; to prevent a run at a former time, which its period then loses, apply again with --immediately"
    if row.splice is not None and row.splice.cutover_ms > now_ms:
        return f"{note}; its new times begin after {format_timestamp(row.splice.cutover_ms)}, so that no period gains a run"
    return note


def _is_done(row: Schedule, at_ms: int, served: Sequence[ServedPeriod]) -> bool:
    """Return whether a coming occurrence was run by a wrong clock, or is one too many in a served period."""
    is_surplus = is_former_time(row, at_ms) and any(each.covers(at_ms) for each in served)
    return is_surplus or row.early_until_ms(at_ms) is not None


def _describe_run(row: Schedule, run: Placed, held: Collection[int]) -> str:
    remarks = ["former time"] if is_former_time(row, run.at_ms) else []
    remarks += [f"shifted from {format_timestamp(run.at_ms)}"] if run.due_ms != run.at_ms else []
    remarks += ["but `once` skips it"] if run.at_ms in held else []
    return format_timestamp(run.due_ms) + (f" ({', '.join(remarks)})" if remarks else "")
