"""Marks a resolution that a worker's later report contradicts. That changes no state, and raises a condition."""

import re
from typing import Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner import ids
from fencepost.runner.checkpoint.apply.outstanding.resolve import store_resolution
from fencepost.runner.checkpoint.records import Attempt, Resolution, Run, SkipRange
from fencepost.runner.checkpoint.states import resolution as resolutions
from fencepost.runner.checkpoint.states.attempt_commands import Command, Facts
from fencepost.runner.checkpoint.states.evidence import SUCCEEDED
from fencepost.runner.checkpoint.tables.outstanding import resolved
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit

CONTRADICT: Final = "contradict"
_RUN_ID: Final = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-.*")
"""A run's ID begins with its time, but a worker can send any text."""


def note_report(commit: Commit, run: Run, change: tuple[Attempt, Attempt], report: Command, facts: Facts) -> None:
    """Compare a report with its run's resolution, if it has one. `change` is the attempt before and after the report."""
    if run.resolution is not None:
        _note_finding(commit, run.run_id, resolutions.new_finding(*change, report, facts))


def _note_finding(commit: Commit, run_id: str, finding: str | None) -> None:
    """Record a worker's new finding about a run, if it contradicts the run's resolution.

    That includes a resolution which a queued rerun suspends, because the same report may withdraw the rerun.
    """
    run = commit.cache.run(run_id)
    contradicted = None if run is None else _contradicted(run, finding)
    if run is not None and contradicted is not None:
        store_resolution(commit, run, contradicted)
        commit.audit(Cause(commit.voter, CONTRADICT, fact=Fact("contradicted", finding)), run_id=run_id)


def note_lost_success(commit: Commit, run_id: str) -> None:
    """Record the success of an attempt that a restore lost. Its occurrence may have been resolved without a run."""
    if commit.cache.run(run_id) is not None:
        _note_finding(commit, run_id, SUCCEEDED)
        return
    if _RUN_ID.fullmatch(run_id) is None:
        return
    at_ms = int(run_id[:8] + run_id[9:13], 16)
    for skip in resolved.skips_spanning(commit.tables, at_ms):
        # The ID shows only the time. Its schedule is the one from which the same ID derives.
        is_its_own = ids.run_id(commit.head.cluster_id, skip.schedule_id, ids.format_timestamp(at_ms), at_ms) == run_id
        if is_its_own and (contradicted := _contradicted(skip, SUCCEEDED)) is not None:
            commit.cache.drop_skip(skip, with_event=False)
            commit.cache.insert_skip(replace(skip, resolution=resolutions.encode(contradicted)))
            commit.mark_changed(f"skip:{skip.schedule_id}.{skip.first_ms}")
            at = ids.format_timestamp(at_ms)
            fact = Fact("contradicted", SUCCEEDED, skip.namespace, skip.schedule, scheduled_for=at)
            commit.audit(Cause(commit.voter, CONTRADICT, fact=fact))


def _contradicted(record: Run | SkipRange, finding: str | None) -> Resolution | None:
    """Return a record's resolution with a finding that contradicts it; None if there is nothing new to store."""
    resolution = resolutions.stored_resolution(record)
    if resolution is None or resolution.contradiction == finding or not resolutions.contradicts(resolution, finding):
        return None
    return replace(resolution, contradiction=finding)
