"""Audit events that belong to no run expire, except those that later decisions read."""

from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations
from tests.support.checkpoint import owned_checkpoint, spec

DAY_MS = 86_400_000
EXPIRING = [("notice", "ops/on-call"), ("apply", "changed"), ("backup", None), ("revoke", "joined")]
KEPT = [("delete", "deleted"), ("freeze", "frozen"), ("restore", None), ("revoke", "revoked"), ("backup", None)]


def test_old_events_are_pruned_oldest_first():
    driver = owned_checkpoint(spec())
    db = driver.db
    db.execute("DELETE FROM events")
    rows = [(-100 + n, n, None, *each) for n, each in enumerate([*EXPIRING, *KEPT, ("materialise", "Skipped")])]
    rows += [(-2, 20, "run", "cancel", None), (-1, 2 * DAY_MS, None, "apply", "created")]
    db.executemany(
        "INSERT INTO events (revision, ordinal, actor, at_ms, run_id, op, to_state) VALUES (?, 0, '', ?, ?, ?, ?)", rows
    )
    driver.now_ms = 401 * DAY_MS
    driver.do(ForgetOperations(driver.now_ms, 100))

    def stored():
        return db.execute("SELECT revision, at_ms, run_id, op, to_state FROM events ORDER BY revision").fetchall()

    assert stored() == rows, "a prune without `events` deletes no event"
    assert driver.do(ForgetOperations(driver.now_ms, 3, events=True)).detail == {"forgotten": 3}
    assert stored() == rows[3:]
    driver.do(ForgetOperations(driver.now_ms, 100, events=True))
    assert stored() == rows[len(EXPIRING) :]
