"""The work of a large apply is done in few statements, and its validation in slices. `make bench` measures the time."""

import pytest

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.deployment.review import SLICE
from fencepost.runner.workers.fleet import Fleet
from tests.support.occurrences import HOURLY, JOB, ScheduleDriver, at


class CountingConnection:
    """Counts the `execute` calls on a connection."""

    def __init__(self, db):
        self._db, self.calls = db, 0

    def execute(self, *arguments):
        self.calls += 1
        return self._db.execute(*arguments)

    def __getattr__(self, name):
        return getattr(self._db, name)


def count_statements(site):
    """Return a counter of the state machine's statements. Reads of the API bypass it."""
    counter, machine = CountingConnection(site.db), site.live.machine
    machine.clear_caches()
    apply, flush = machine.apply, machine.flush
    machine.apply, machine.flush = lambda _, command: apply(counter, command), lambda _: flush(counter)
    return counter


def hourly(count, argument):
    return [HOURLY | {"name": f"s{n}", "command": {"argv": [argument, str(n)]}} for n in range(count)]


async def test_schedules_are_read_and_written_in_batches():
    site = ScheduleDriver()
    await site.apply(*hourly(150, "old"))
    counter = count_statements(site)
    reply = await site.apply(*hourly(250, "new"))
    assert [each["outcome"] for each in reply["schedules"]] == ["changed"] * 150 + ["created"] * 100
    assert counter.calls < 25
    targets = {queries.target(site.db, row.digest).argv for row in queries.schedules(site.db)}
    assert targets == {("new", str(n)) for n in range(250)}
    assert site.db.execute("SELECT COUNT(*) FROM payloads").fetchone() == (250,)


async def test_swapped_targets_are_both_kept():
    site = ScheduleDriver()
    first, second = hourly(2, "job")
    await site.apply(first, second)
    await site.apply(first | {"command": second["command"]}, second | {"command": first["command"]})
    assert [
        queries.target(site.db, queries.schedule_named(site.db, "demo", f"s{n}").digest).argv[1] for n in (0, 1)
    ] == ["1", "0"]


async def test_past_times_are_checked_together():
    site = ScheduleDriver()
    counter = count_statements(site)
    await site.apply(JOB | {"at": [at(-n / 3_600) for n in reversed(range(1_000))]})
    assert counter.calls < 20


@pytest.mark.parametrize("is_pruned", [False, True])
async def test_the_earliest_repeated_time_is_reported(is_pruned):
    site = ScheduleDriver()
    window = {"catch_up": {"window_s": 86_400, "policy": "all"}, "retention_s": 3_600}
    await site.apply(JOB | window | {"at": [at(2), at(3)]})
    site.advance(2, 3, work=True)
    site.advance(6)
    if is_pruned:
        site.prune(6)
        assert not site.db.execute("SELECT 1 FROM runs WHERE occurrence = ?", (at(2),)).fetchall()
    copy = JOB | window | {"name": "copy"}
    reply = await site.post("apply", {"schedules": [copy | {"at": [at(1), at(2), at(3), at(4)]}]})
    assert (reply["code"], reply["scheduled_for"], reply["ran_as"]) == ("already_ran", at(2), "demo/tick")
    await site.apply(copy | {"at": [at(1), at(2.5), at(4)]})


async def test_validation_reads_in_slices_and_a_late_error_refuses_everything(monkeypatch):
    site, diagnosed = ScheduleDriver(), []
    read = site.owner.node.read

    async def count_per_read(query):
        diagnosed.append(0)
        return await read(query)

    monkeypatch.setattr(site.owner.node, "read", count_per_read)
    monkeypatch.setattr(Fleet, "diagnose", lambda *_, **__: diagnosed.append(diagnosed.pop() + 1))
    *valid, last = hourly(2 * SLICE + 1, "job")
    reply = await site.post("apply", {"schedules": [*valid, last | {"pool": "missing"}]})
    assert (max(diagnosed), sum(diagnosed)) == (SLICE, 2 * SLICE + 1)
    assert (reply["code"], list(queries.schedules(site.db))) == ("unknown_pool", [])
