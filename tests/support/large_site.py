"""A site with thousands of monthly required schedules, one for each customer.

The real state machine creates the first customer of each kind. The others are copies of its rows, which costs a
twentieth as much. Only the first has the routine audit events of its run.
"""

from contextlib import contextmanager
from typing import NamedTuple

from fencepost.runner import ids
from fencepost.runner.checkpoint.tables import queries, schema
from fencepost.worker.protocol.frozen_target import digest_of
from tests.support.management import CLUSTER
from tests.support.required import DAY_MS, Site, schedule

DUE_MINUTE = 31 * 24 * 60
"""The first of February. The site's clock shows the third."""
KINDS = {
    "healthy": "its run succeeded, and its earlier history was pruned",
    "paused": "it has been paused for a month, without an end",
    "failed": "its run failed, and is outstanding",
    "missed": "its occurrence was skipped, and is outstanding",
    "late": "its run has been Pending for two days",
    "unplanned": "its occurrence has no run yet, as during a freeze",
    "dependant": "it runs after the `late` schedule of the same number",
}
_MONTHLY = {"cron": "0 0 1 * *", "catch_up": {"window": "20d"}}
_FIRST = "-000000"
_REVISIONS_PER_CUSTOMER = 50
_FIRST_REVISION = 10_000_000
"""It leaves room for the audit events of the copies, which are dated before those of the first customer."""


class _Customer(NamedTuple):
    """The values in which the rows of two customers differ."""

    suffix: str
    schedule_id: str
    run_id: str
    digest: str


def name_of(kind, n=0):
    return f"{kind}-{n:06}"


def run_of(site, kind, n=0):
    """Return the ID of a customer's run."""
    return _run_id(site, site.row(name_of(kind, n)).schedule_id)


async def large_site(**counts):
    """Return a site with this many schedules of each of `KINDS`, all in the namespace `demo`."""
    site = Site()
    site.db.execute("UPDATE head SET revision = ?", (_FIRST_REVISION,))
    site.voter.machine.clear_caches()
    kinds = sorted((kind for kind, count in counts.items() if count), key=list(KINDS).index)
    await _create_first_customers(site, kinds)
    originals = {table: _read_table(site.db, table) for table in schema.TABLES if table != "operations"}
    site.db.execute("CREATE TEMP TABLE customers (n, suffix, schedule_id, run_id, digest)")
    site.db.execute("BEGIN")
    for kind in kinds:
        _copy_customer(site, kind, counts[kind], originals)
    site.db.execute(
        "INSERT OR REPLACE INTO tallies SELECT state, COUNT(*) FROM runs WHERE state != 'Skipped' GROUP BY state"
    )
    site.db.execute("COMMIT")
    site.db.execute("DROP TABLE customers")
    site.voter.machine.clear_caches()
    return site


@contextmanager
def undoing_changes(site):
    """Restore the tables and the clock afterwards, so that tests can share a site."""
    now_ms = site.clock.now_ms
    site.db.execute("SAVEPOINT before_test")
    try:
        yield
    finally:
        site.db.execute("ROLLBACK TO before_test")
        site.db.execute("RELEASE before_test")
        site.voter.machine.clear_caches()
        site.clock.now_ms = now_ms


async def _create_first_customers(site, kinds):
    for kind in kinds:
        when = {"after": name_of("late")} if kind == "dependant" else _MONTHLY
        await site.apply(schedule(name_of(kind), idempotent=False, **when))
    if "paused" in kinds:
        await site.named("/v1/disable", name_of("paused"))
    site.clock.now_ms = site.at_ms(DUE_MINUTE)
    if "healthy" in kinds:
        site.succeed(site.due(DUE_MINUTE, name_of("healthy")))
        site.db.execute("UPDATE schedules SET pruned_before_ms = created_ms WHERE name = ?", (name_of("healthy"),))
        site.voter.machine.clear_caches()
    if "failed" in kinds:
        site.fail(site.due(DUE_MINUTE, name_of("failed")))
    if "missed" in kinds:
        site.skip(DUE_MINUTE, DUE_MINUTE, name=name_of("missed"))
    if "late" in kinds:
        site.due(DUE_MINUTE, name_of("late"))
    site.clock.now_ms += 2 * DAY_MS


def _run_id(site, schedule_id):
    return ids.run_id(CLUSTER, schedule_id, site.at(DUE_MINUTE), site.at_ms(DUE_MINUTE))


def _copy_customer(site, kind, count, originals):
    db, row = site.db, site.row(name_of(kind))
    first = _Customer(_FIRST, row.schedule_id, _run_id(site, row.schedule_id), row.digest)
    (target,) = db.execute("SELECT target FROM payloads WHERE digest = ?", (row.digest,)).fetchone()
    db.execute("DELETE FROM customers")
    for n in range(1, count):
        suffix, schedule_id = f"-{n:06}", f"{row.schedule_id[:-8]}{n:08x}"
        digest = digest_of(target.replace(_FIRST.encode(), suffix.encode()))
        customer = _Customer(suffix, schedule_id, _run_id(site, schedule_id), digest)
        db.execute("INSERT INTO customers VALUES (?, ?, ?, ?, ?)", (n, *customer))
    for table, rows in originals.items():
        for each in rows:
            if _belongs_to(each, first, name_of(kind)):
                copies = ", ".join(_copied(table, column, value, first) for column, value in each.items())
                db.execute(f"INSERT INTO {table} SELECT {copies} FROM customers", each)
    assert queries.schedule_named(db, "demo", name_of(kind, count - 1)) is not None


def _read_table(db, table):
    cursor = db.execute(f"SELECT * FROM {table}")
    columns = [each[0] for each in cursor.description]
    return [dict(zip(columns, row, strict=True)) for row in cursor]


def _belongs_to(row, first, name):
    if "spec" in row:  # a dependant's mentions its upstream
        return row["name"] == name
    return any(mark in str(row) for mark in (name, first.schedule_id, first.run_id))


def _copied(table, column, value, first):
    """Return SQL for a column of a copy."""
    if (table, column) in {("events", "revision"), ("skips", "line_revision")}:
        return f":{column} - n * {_REVISIONS_PER_CUSTOMER}"
    sql = f":{column}"
    if not isinstance(value, str | bytes):
        return sql
    text = value.decode() if isinstance(value, bytes) else value
    for field, own in first._asdict().items():
        if own in text:
            sql = f"REPLACE({sql}, '{own}', {field})"
    return f"CAST({sql} AS BLOB)" if isinstance(value, bytes) else sql
