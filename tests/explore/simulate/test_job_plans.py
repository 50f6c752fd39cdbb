"""Fixed seeds of job plans, which also kill the mutants of the at-most-once rules for jobs."""

from collections import Counter

import pytest

from tests.explore.simulate.jobs.scenario import draw_jobs
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


@pytest.mark.slow
def test_fixed_seeds():
    counts = Counter()
    for seed in range(12):
        with logs_silenced():
            result = run_plan(draw_jobs(seed))
        assert not result.violations, result.plan.to_json()
        counts += result.oracle.counts
    reached = {"duplicate", "job_conflict", "job_outcome_unknown", "cancelled", "pruned"}
    assert counts.keys() >= {*reached, "unfinished and due at a restore"}
