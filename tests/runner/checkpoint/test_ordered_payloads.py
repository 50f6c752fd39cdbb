"""The rows that keep the order of a schedule's arguments are verified, and are deleted with their target."""

from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import TaskTarget
from tests.support.checkpoint import owned_checkpoint, spec

UNSORTED = TaskTarget("export", {"row": {"to": 1, "from": 2}})


def test_an_edit_leaves_no_row_of_the_former_target():
    driver = owned_checkpoint(spec(target=UNSORTED))
    driver.apply(spec(target=TaskTarget("other")))
    assert driver.db.execute("SELECT COUNT(*) FROM payloads").fetchone() == (1,)


def test_a_corrupt_ordered_target_is_not_returned():
    driver = owned_checkpoint(spec(target=UNSORTED))
    row = queries.schedule_named(driver.db, *spec().full_name)
    assert list(queries.verified_target(driver.db, row.schedule_id, row.digest).args["row"]) == ["to", "from"]
    driver.execute_sql("UPDATE payloads SET target = CAST(replace(target, '1', '7') AS BLOB) WHERE digest LIKE '%/%'")
    assert queries.verified_target(driver.db, row.schedule_id, row.digest) is None
