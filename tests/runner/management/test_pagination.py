"""Pagination returns each row once and in order despite concurrent inserts, with bounded work for any tenant."""

from datetime import datetime
from typing import Any

import pytest

from fencepost.cli.output import parse_time
from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.tables.cursors import EventCursor, InvalidCursor, RunCursor
from fencepost.runner.ids import format_timestamp
from tests.support.history import read_history
from tests.support.inserted_rows import insert_attempt, insert_event, insert_run, insert_schedule, spec
from tests.support.management import NOW_MS, OPERATOR, TENANT, Voter, cluster, decoded, insert_row

DEMO, OTHER = spec(), spec("other", "tock")


def run_id(at_ms: int, tail: int = 0) -> str:
    """An id as the product makes them: 48 bits of the instant come first."""
    digits = f"{at_ms:012x}"
    return f"{digits[:8]}-{digits[8:]}-8000-8000-{tail:012x}"


def filled(voter: Voter, count: int = 12) -> None:
    """Runs of two namespaces, two of each instant, and a skipped range that ends at a run's instant."""
    for row in (DEMO, OTHER):
        insert_schedule(voter.db, row)
    for n in range(count):
        at_ms = NOW_MS + n * 1_000
        insert_run(voter.db, run_id(at_ms, 1), DEMO, at_ms, "Unknown" if n == 3 else "Succeeded")
        insert_run(voter.db, run_id(at_ms, 2), OTHER, at_ms)
        for row in (DEMO, OTHER):
            insert_event(voter.db, 2 * n + (row is OTHER) + 1, run_id(at_ms, 1 + (row is OTHER)), "materialise")
    for row, first_ms in ((DEMO, NOW_MS + 500), (OTHER, NOW_MS + 600), (DEMO, NOW_MS + 5_500)):
        insert_row(
            voter.db, "skips", schedule_id=row.schedule_id, first_ms=first_ms, last_ms=first_ms // 1_000 * 1_000 + 1_000,
            namespace=row.namespace, schedule=row.name, count=2, reason="overlap", revision=4,
            line_revision=4, line_ordinal=0,
        )  # fmt: skip


async def pages(
    voter: Voter, path: str, *, parameter: str = "before", principal: Principal = OPERATOR, **query: str
) -> list[list[Any]]:
    found = []
    reply = await voter.ask("GET", path, principal=principal, **query)
    while True:
        found.append(decoded(reply))
        mark = reply.headers.get("Fencepost-Next")
        if mark is None:
            return found
        reply = await voter.ask("GET", path, principal=principal, **query, **{parameter: mark})


@pytest.mark.parametrize("limit", [1, 2, 3, 7, 50])
@pytest.mark.parametrize("principal", [OPERATOR, TENANT])
async def test_pages_of_runs_put_together_are_the_whole_list(limit: int, principal: Principal) -> None:
    voter, _ = cluster()
    filled(voter)
    (whole,) = await pages(voter, "/v1/runs", principal=principal, limit="1000")
    assert len(whole) == (12 + 2 if principal is TENANT else 24 + 3)
    assert {row["namespace"] for row in whole} == ({"demo"} if principal is TENANT else {"demo", "other"})
    instants = [row.get("scheduled_until") or row["scheduled_for"] for row in whole]
    assert instants == sorted(instants, reverse=True)
    parts = await pages(voter, "/v1/runs", principal=principal, limit=str(limit))
    assert [row for part in parts for row in part] == whole
    assert all(len(part) == limit for part in parts[:-1])


@pytest.mark.parametrize("query", [{"state": "Unknown"}, {"state": "Skipped"}, {"schedule": "demo/tick"}])
async def test_pages_respect_filters(query: dict[str, str]) -> None:
    voter, _ = cluster()
    filled(voter)
    (whole,) = await pages(voter, "/v1/runs", limit="1000", **query)
    parts = await pages(voter, "/v1/runs", limit="1", **query)
    assert [row for part in parts for row in part] == whole
    (mine,) = await pages(voter, "/v1/runs", principal=TENANT, limit="1000", **query)
    assert mine == [row for row in whole if row["namespace"] == "demo"]


async def test_inserts_between_pages_do_not_shift_later_rows() -> None:
    voter, _ = cluster()
    filled(voter)
    reply = await voter.ask("GET", "/v1/runs", limit="4")
    (whole,) = await pages(voter, "/v1/runs", limit="1000")
    insert_run(voter.db, run_id(NOW_MS + 60_000), DEMO, NOW_MS + 60_000)
    after = await voter.ask("GET", "/v1/runs", limit="1000", before=reply.headers["Fencepost-Next"])
    assert decoded(reply) + decoded(after) == whole


async def test_events_continue_after_the_cursor_and_skip_rows_hidden_from_a_tenant(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("fencepost.runner.management.api.access.event_routes.SLICE_ROWS", 4)
    monkeypatch.setattr("fencepost.runner.management.api.full_pages.MAX_SEARCHES", 1)
    voter, _ = cluster()
    filled(voter)
    parts = await pages(voter, "/v1/events", limit="3")
    assert [row["revision"] for part in parts for row in part] == list(range(24, 0, -1))
    parts = await pages(voter, "/v1/events", principal=TENANT, limit="3")
    assert [row["revision"] for part in parts for row in part] == list(range(23, 0, -2))
    assert max(len(part) for part in parts) == 2, "no page looks at more than the bound"
    named = await pages(voter, "/v1/events", limit="1", run_id=run_id(NOW_MS, 1))
    assert [row["revision"] for part in named for row in part] == [1]


async def test_other_attempts_do_not_shorten_a_page_of_the_unknown_list() -> None:
    voter, _ = cluster()
    filled(voter)
    for n in range(12):
        for tail, worker, namespace in ((1, "w1", "demo"), (2, f"w{1 + n % 2}", "other")):
            insert_attempt(voter.db, run_id(NOW_MS + n * 1_000, tail), 1, "Unknown", worker=worker, namespace=namespace)
    listed = await pages(voter, "/v1/unknown", parameter="after", principal=TENANT, limit="4")
    assert [row["run_id"] for part in listed for row in part] == [run_id(NOW_MS + n * 1_000, 1) for n in range(12)]
    assert [len(part) for part in listed] == [4, 4, 4, 0]
    (first, *_) = await pages(voter, "/v1/unknown", parameter="after", limit="4", worker="w2", incarnation="a4")
    assert [row["run_id"] for row in first] == [run_id(NOW_MS + n * 1_000, 2) for n in (1, 3, 5, 7)], "straight to them"


@pytest.mark.parametrize("path", ["/v1/events", "/v1/runs"])
async def test_a_list_takes_as_many_statements_for_many_rows_as_for_few(path: str, monkeypatch) -> None:
    monkeypatch.setattr("fencepost.runner.management.api.full_pages.ROWS_PER_STEP", 1_000)

    async def statements(count: int) -> int:
        voter, _ = cluster()
        filled(voter, count)
        traced: list[str] = []
        voter.db.set_trace_callback(traced.append)
        await voter.ask("GET", path, principal=TENANT, limit="1000")
        voter.db.set_trace_callback(None)
        return len(traced)

    assert await statements(100) == await statements(5)


async def test_schedules_are_sorted_by_name_and_scoped_to_the_credential() -> None:
    voter, _ = cluster()
    for namespace in ("demo", "other"):
        for n in range(5):
            insert_schedule(voter.db, spec(namespace, f"s{n}"))
    parts = await pages(voter, "/v1/schedules", parameter="after", limit="3")
    names = [f"{row['namespace']}/{row['name']}" for part in parts for row in part]
    assert names == [f"{namespace}/s{n}" for namespace in ("demo", "other") for n in range(5)]
    parts = await pages(voter, "/v1/schedules", parameter="after", principal=TENANT, limit="2")
    assert [row["name"] for part in parts for row in part] == [f"s{n}" for n in range(5)]


async def test_runs_are_filtered_by_since_and_excluded_schedules() -> None:
    voter, _ = cluster()
    filled(voter)
    since = {"since": format_timestamp(NOW_MS + 6_000)}
    parts = await pages(voter, "/v1/runs", limit="3", **since)
    rows = [row for part in parts for row in part]
    assert [(row["schedule"], row["scheduled_for"]) for row in rows if row["run_id"]] == [
        (name, format_timestamp(NOW_MS + n * 1_000)) for n in range(11, 5, -1) for name in ("tock", "tick")
    ]
    assert [row["scheduled_until"] for row in rows if not row["run_id"]] == [format_timestamp(NOW_MS + 6_000)]
    parts = await pages(voter, "/v1/runs", limit="3", **{**since, "not": "other/tock"})
    assert {row["schedule"] for part in parts for row in part} == {"tick"}
    assert (await voter.ask("GET", "/v1/runs", **{"not": "other/nobody"})).status == 404


def test_a_tenants_list_needs_no_per_schedule_query_or_full_scan() -> None:
    voter, _ = cluster()
    filled(voter)
    statements: list[str] = []
    voter.db.set_trace_callback(statements.append)
    found = read_history(voter.db, limit=50, namespaces=["demo"])
    voter.db.set_trace_callback(None)
    assert len(found) == 14
    for statement in statements:
        plan = [row[3] for row in voter.db.execute(f"EXPLAIN QUERY PLAN {statement}")]
        assert any("_of_namespace" in step or "PRIMARY KEY (run_id=?)" in step for step in plan), plan
        assert not any(step.startswith(("SCAN", "USE TEMP")) and "VIRTUAL" not in step for step in plan), plan
    assert len(statements) == 12, "one for each state and for the ranges, and two to filter and load the page"


@pytest.mark.parametrize("mark", [RunCursor(-5, 0, "s1"), RunCursor(NOW_MS, 1, run_id(NOW_MS)), EventCursor(7, 3)])
def test_a_cursor_round_trips(mark: RunCursor | EventCursor) -> None:
    assert type(mark).parse(str(mark)) == mark


@pytest.mark.parametrize("text", ["", "1", "1.2.3", "1.0.", "x.0.s", "1.0.s'; --", "1.0.s\n", "9" * 30 + ".0.s"])
def test_an_invalid_cursor_is_rejected(text: str) -> None:
    with pytest.raises(InvalidCursor):
        RunCursor.parse(text)
    if text not in {"1", "1.2.3"}:
        with pytest.raises(InvalidCursor):
            EventCursor.parse(text)


def test_a_bare_revision_is_a_valid_event_cursor() -> None:
    assert EventCursor.parse("7") == EventCursor(7, 0)


@pytest.mark.parametrize("path", ["/v1/status", "/metrics", "/v1/notify"])
async def test_monitoring_endpoints_cost_the_same_for_any_number_of_schedules(path: str) -> None:
    async def steps(schedules: int) -> int:
        voter, _ = cluster()
        for n in range(schedules):
            insert_schedule(voter.db, spec("demo", f"s{n}"))
        counted = [0]

        def count() -> None:
            counted[0] += 1

        voter.db.set_progress_handler(count, 10)
        await voter.ask("GET", path, **({"schedules": "3"} if path == "/metrics" else {}))
        voter.db.set_progress_handler(None, 0)
        return counted[0]

    assert await steps(500) <= await steps(5) + 2


def at(row: dict[str, Any], end: str = "scheduled_for") -> datetime:
    return parse_time(row.get(end) or row["scheduled_for"])


async def test_runs_are_filtered_by_time_range() -> None:
    voter, _ = cluster()
    filled(voter)
    (whole,) = await pages(voter, "/v1/runs", limit="1000")
    first, last = (format_timestamp(NOW_MS + ms) for ms in (2_000, 5_700))
    (found,) = await pages(voter, "/v1/runs", limit="1000", since=first, until=last)
    assert found == [
        row for row in whole if at(row) <= parse_time(last) and at(row, "scheduled_until") >= parse_time(first)
    ]
    assert {row["state"] for row in found} == {"Succeeded", "Unknown", "Skipped"}, "a range that began in it is there"


async def test_runs_are_filtered_by_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fencepost.runner.management.api.runs.run_routes.MAX_ROWS", 5)
    voter, _ = cluster()
    filled(voter)
    for n, worker in ((1, "w1"), (2, "w2"), (7, "w1/2"), (9, "w1")):
        insert_attempt(voter.db, run_id(NOW_MS + n * 1_000, 1), 1, "Succeeded", worker=worker)
    parts = await pages(voter, "/v1/runs", worker="w1", limit="1")
    found = [row["scheduled_for"] for part in parts for row in part]
    assert found == [format_timestamp(NOW_MS + n * 1_000) for n in (9, 7, 1)]
    assert [] in parts, "a page says that it goes on, also if it found nothing"


SOME = {"billing/close": "troubled", "billing/old": "disabled", "billing/tax": "", "ops/close": ""}


def some_schedules(voter: Voter) -> None:
    for name, how in SOME.items():
        row = spec(*name.split("/"))
        insert_schedule(voter.db, row, enabled=how != "disabled")
        if how == "troubled":
            voter.db.execute("UPDATE schedules SET troubled_by = 'failed' WHERE schedule_id = ?", (row.schedule_id,))


@pytest.mark.parametrize(
    ("query", "found"),
    [
        ({}, [*SOME]),
        ({"match": "close"}, ["billing/close", "ops/close"]),
        ({"match": "g/c"}, ["billing/close"]),
        ({"match": "%"}, []),
        ({"only": "disabled"}, ["billing/old"]),
        ({"only": "troubled", "match": "billing/"}, ["billing/close"]),
        ({"schedule": "billing/tax"}, ["billing/tax"]),
    ],
)
async def test_schedules_are_filtered_by_name_fragment_and_status(query: dict[str, str], found: list[str]) -> None:
    voter, _ = cluster()
    some_schedules(voter)
    parts = await pages(voter, "/v1/schedules", parameter="after", limit="1", **query)
    assert [f"{row['namespace']}/{row['name']}" for part in parts for row in part] == found


async def test_schedules_are_counted_as_they_are_listed() -> None:
    voter, _ = cluster()
    some_schedules(voter)
    assert decoded(await voter.ask("GET", "/v1/schedules/count")) == {"schedules": 4, "disabled": 1, "troubled": 1}
    found = decoded(await voter.ask("GET", "/v1/schedules/count", match="ops"))
    assert found == {"schedules": 1, "disabled": 0, "troubled": 0}
    tenant = decoded(await voter.ask("GET", "/v1/schedules/count", principal=TENANT))
    assert tenant["schedules"] == 0, "what is of other namespaces is not counted"


async def test_a_schedule_lists_recent_outcomes_oldest_first() -> None:
    voter, _ = cluster()
    filled(voter, 6)
    for recent, states in (
        ("2", ["Skipped", "Skipped"]),
        ("5", ["Unknown", "Succeeded", "Succeeded", "Skipped", "Skipped"]),
    ):
        (row,) = decoded(await voter.ask("GET", "/v1/schedules", schedule="demo/tick", recent=recent))
        assert row["recent"] == states


async def test_events_filtered_by_schedule_list_its_definition_changes() -> None:
    voter, _ = cluster()
    insert_schedule(voter.db, DEMO)
    expected = {
        "apply": "demo/tick: cron, retry",
        "disable": "demo/tick",
        "enable": "demo/tick, catching up",
        "delete": "demo/tick2",
    }
    for revision, (op, why) in enumerate(expected.items(), 1):
        insert_event(voter.db, revision, None, op)
        voter.db.execute("UPDATE events SET why = ? WHERE revision = ?", (why, revision))
    insert_event(voter.db, 9, run_id(NOW_MS), "trigger")
    found = decoded(await voter.ask("GET", "/v1/events", schedule="demo/tick"))
    assert [row["why"] for row in found] == [*expected.values()][2::-1]


async def test_the_unknown_list_pages_through_a_worker_instance() -> None:
    voter, _ = cluster()
    filled(voter)
    ids = [run_id(NOW_MS + n * 1_000, 1) for n in range(3)]
    for each in ids:
        insert_attempt(voter.db, each, 1, "Unknown", worker="web/3")
    listed = await pages(voter, "/v1/unknown", parameter="after", limit="1")
    assert [row["run_id"] for part in listed for row in part] == ids
