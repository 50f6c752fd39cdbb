"""Looks up a work in the API's lists of runs, skips and outstanding work. It imports no product code."""

from tests.explore.simulate.operations.timetable import seconds
from tests.explore.simulate.pairs.oracle import work_of


def occurrence_of(work):
    """Return a work's schedule and time. A job or a manual run has no time."""
    name, _, at = work.partition(" ")
    return name, seconds(at) if at.endswith("Z") else None


def span_s(row):
    return seconds(row["scheduled_for"]), seconds(row.get("scheduled_until") or row["scheduled_for"])


class History:
    """The records of every namespace that has work.

    Args:
        rows: runs and skip ranges.
        jobs: those without a run are kept.

    Attributes:
        outstanding: the answer to `GET /v1/runs?outstanding=true`.
        runs: by work.
    """

    def __init__(self, rows, jobs, outstanding, *, is_clock_wrong):
        self.outstanding, self.is_clock_wrong = outstanding, is_clock_wrong
        self.runs = {work_of(each): each for each in rows if each["run_id"]}
        self.skips = [each for each in rows if not each["run_id"]]
        self._jobs = {work_of(each): each for each in jobs if not each["run_id"]}
        self._spans = [(occurrence_of(work_of(each))[0], *span_s(each), each) for each in self.skips]
        self._listed = {(each["run_id"], work_of(each)) for each in outstanding}

    def row_of(self, work):
        """Return a work's run, job or skip range, or None."""
        if row := self.runs.get(work) or self._jobs.get(work):
            return row
        name, at_s = occurrence_of(work)
        spans = self._spans if at_s else ()
        return next((row for each, first_s, last_s, row in spans if each == name and first_s <= at_s <= last_s), None)

    def is_outstanding(self, work):
        row = self.row_of(work)
        return row is not None and (row["run_id"], work_of(row)) in self._listed

    def unfinished(self, states):
        return {work for work, row in self.runs.items() if row["state"] in states}
