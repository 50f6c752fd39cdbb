"""Logs the warnings and notes in the result of a change, because most programs discard that result.

They are never Python warnings: under `-W error`, a change that was made would raise.
"""

import logging
from collections import Counter
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from fencepost.client import rerun_dependants
from fencepost.client.bulk import NO_RUN, BulkResult, describe_doubt
from fencepost.client.formatting import plural
from fencepost.client.unfinished_runs import describe_unfinished_runs
from fencepost.models.jobs import JobBatchResult, JobChanged
from fencepost.models.runs import DEFINITION_CHANGED, RunMoved
from fencepost.models.schedules import Backfilled, ScheduleDeleted, ScheduleSwitched, Triggered

MAX_REMEMBERED: Final = 1_024
"""Bounds the memory of the texts that are logged once. A text that was forgotten is logged again."""

_logger: Final = logging.getLogger("fencepost.client")


def log_warnings(result: object) -> None:
    """Log the warnings of any change's result. The batches of a bulk action are logged together, as its `BulkResult`."""
    if isinstance(result, JobBatchResult):
        for submission in result.results:
            log_warnings(submission.job)
    elif isinstance(result, BulkResult):
        _log_bulk_warnings(result)
    elif isinstance(result, Backfilled) and result.left:
        first = result.left[0]
        count = plural(len(result.left), "occurrence")
        _logger.warning("the backfill left out %s; the first, %s: %s", count, first.scheduled_for, first.why)
    for warning in getattr(result, "warnings", None) or ():
        if isinstance(result, JobChanged):
            _log_once("a job submitted to namespace %s: %s", result.namespace, warning)
        elif isinstance(result, Triggered):
            _log_once("%s", warning)
        elif isinstance(result, RunMoved):
            _logger.warning("the rerun of %s: %s", result.run_id, warning)
        else:
            _logger.warning("%s", warning)
    for note in getattr(result, "notes", None) or ():  # every time: each of these changes stops required work again
        _logger.warning("note: %s", note)
    log_notes(getattr(result, "definition_notes", None) or ())


def log_notes(notes: Iterable[str]) -> None:
    """Log new notes on definitions as warnings, because Python's default configuration shows nothing below that level."""
    for note in notes:
        _log_once("note: %s", note)


def log_unfinished_runs(schedule: str, result: ScheduleSwitched | ScheduleDeleted) -> None:
    for line in describe_unfinished_runs(schedule, result):
        _logger.warning("%s: %s", schedule, line)


@lru_cache(maxsize=MAX_REMEMBERED)
def _log_once(template: str, *values: str) -> None:
    """An application may submit, trigger or apply on every request, with the same warning each time."""
    _logger.warning(template, *values)


def _log_bulk_warnings(result: BulkResult) -> None:
    obstacles = Counter(each.warning for each in result.changed if each.warning)
    for obstacle, count in obstacles.items():
        _logger.warning("%s cannot start: %s", plural(count, "run"), obstacle)
    if skipped := [refusal for refusal, _ in result.refusals() if refusal.code == NO_RUN]:
        _logger.warning(
            "left out %s; the first: %s", plural(len(skipped), "range of skips", "ranges of skips"), skipped[0].message
        )
    if result.outdated:
        _logger.warning("%d of the reruns: %s", len(result.outdated), DEFINITION_CHANGED)
    if result.in_doubt:
        _logger.warning("%s", describe_doubt(len(result.in_doubt)))
    for warning in rerun_dependants.describe_warnings(result.dependants):
        _logger.warning("%s", warning)
