"""A worker is reported as failing if a schedule keeps failing on it, while it succeeds on another worker.

The search reads a bounded number of rows in each call. Much other work therefore delays its result, but must not
change it.
"""

from itertools import count

import pytest

from fencepost.runner.checkpoint.tables.status import failing_workers
from tests.support.checkpoint import owned_checkpoint
from tests.support.failing_work import find_failures
from tests.support.inserted_rows import insert_attempt, insert_run, spec
from tests.support.management import NOW_MS

NOISE = {
    "failures of another schedule": [(spec("shop", "noisy"), "good", "Failed")] * 520,
    "successes of another schedule": [(spec("shop", "noisy"), "good", "Succeeded")] * 1_010,
    "failures in many namespaces": [(spec(f"n{n}"), "good", "Failed") for n in range(40)] * 3,
}


@pytest.mark.parametrize("noise", NOISE)
def test_other_work_does_not_hide_a_failing_worker_or_its_recovery(monkeypatch, noise):
    monkeypatch.setattr(failing_workers, "_OLDER_SLICES", 1)
    monkeypatch.setattr(failing_workers, "_MAX_VERDICT_ROWS", 200)
    db, times_ms, payout, found = owned_checkpoint().db, count(NOW_MS), spec("shop", "payout"), None

    def record(results):
        for (schedule, worker, state), at_ms in zip(results, times_ms, strict=False):
            insert_run(db, f"r{at_ms}", schedule, at_ms, state)
            insert_attempt(db, f"r{at_ms}", 1, state, worker=worker, namespace=schedule.namespace, ended_ms=at_ms)
        db.execute("UPDATE runs SET ended_ms = created_ms")

    def complete_results():
        nonlocal found
        for _ in range(8):
            if (found := find_failures(db, NOW_MS + 10_000, found)).is_complete:
                yield tuple(each[:4] for each in found.workers)

    # The payout fails three times on the worker "broken", in the middle of the other work.
    record([*NOISE[noise], *[(payout, "broken", "Failed"), (payout, "good", "Succeeded")] * 3, *NOISE[noise]])
    assert set(complete_results()) == {(("broken", "shop", "payout", 3),)}
    # One success there ends the report.
    record([(payout, "broken", "Succeeded")])
    assert list(complete_results())[-1] == ()
