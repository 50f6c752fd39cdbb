"""The search for failing workers reaches every namespace, although it examines only a few at a time."""

from itertools import count

from fencepost.runner.checkpoint.tables.failures import find_failures
from tests.support.checkpoint import owned_checkpoint
from tests.support.inserted_rows import insert_attempt, insert_run, insert_schedule, spec
from tests.support.management import NOW_MS


def test_later_failures_in_other_namespaces_do_not_hide_a_failing_worker():
    db, times_ms = owned_checkpoint().db, count(NOW_MS)
    results = {"shop": [("broken", "Failed"), ("good", "Succeeded")]} | {f"n{n}": [("w", "Failed")] for n in range(11)}
    for namespace, outcomes in results.items():
        insert_schedule(db, schedule := spec(namespace))
        for (worker, state), at_ms in zip(outcomes * 3, times_ms, strict=False):
            insert_run(db, f"r{at_ms}", schedule, at_ms, state)
            insert_attempt(db, f"r{at_ms}", 1, state, worker=worker, namespace=namespace, ended_ms=at_ms)
    found, seen = None, []
    for _ in range(5):
        found = find_failures(db, NOW_MS + 1_000, found)
        seen.append((found.is_complete, [each.worker for each in found.workers]))
    assert seen == [(False, [])] * 2 + [(True, ["broken"])] * 3
