"""The warnings of the CLI and the Python clients after a pause or deletion."""

from collections.abc import Iterator

from fencepost.client.formatting import plural
from fencepost.models.definitions import PrunedSchedule
from fencepost.models.schedules import ScheduleDeleted, ScheduleSwitched


def describe_unfinished_runs(name: str, result: ScheduleSwitched | ScheduleDeleted | PrunedSchedule) -> Iterator[str]:
    """Yield warnings about the runs that a pause or deletion does not stop, with the commands that do."""
    cancel, pending = f"fencepost cancel --schedule {name}", result.pending_runs or 0
    pause = result if isinstance(result, ScheduleSwitched) else None
    held = not isinstance(result, ScheduleDeleted) and result.held is True
    if pending and held:
        yield f"{plural(pending, 'run is', 'runs are')} suspended; to cancel: {cancel} --pending"
    elif pending:
        yield f"{plural(pending, 'run')} can still start; to cancel: {cancel} --pending"
    if started := result.open_runs - pending:
        yield f"{plural(started, 'run')} may still be running; to stop all unfinished runs: {cancel}"
    if pause is not None and result.open_runs and not held:
        until = f" --until {pause.until}" if pause.until else ""
        yield f"to suspend queued runs and retries until the pause ends: fencepost disable {name} --hold{until}"
