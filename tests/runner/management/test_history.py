"""Occurrence counts by state and time bucket, for any number of occurrences."""

import asyncio

import pytest

from fencepost.runner.checkpoint.tables import history
from fencepost.runner.ids import format_timestamp
from tests.support import incident
from tests.support.costs import counting
from tests.support.job_history import MINUTE_MS, JobHistory
from tests.support.management import TENANT, decoded, insert_row
from tests.support.payouts import voters

SCOPES = [{}, {"namespace": "demo"}, {"task": "payout"}, {"namespace": "demo", "task": "payout"}]


def set_limits(monkeypatch, **limits):
    for name in ("SUCCESS_LIMITS", "RUN_LIMITS", "SKIP_LIMITS"):
        monkeypatch.setattr(history, name, history.Limits(**limits))


async def last_minutes(owner, **query):
    until = format_timestamp(incident.NOW_MS)
    return decoded(await owner.ask("GET", "/v1/history", until=until, span_s="60", limit="4", **query))


def insert_skips(db, first_ms, last_ms, count, reason="overlap"):
    names = {"schedule_id": "s", "namespace": "demo", "schedule": "s", "reason": reason}
    revisions = {"revision": 1, "line_revision": 1, "line_ordinal": 0}
    insert_row(db, "skips", **names, **revisions, first_ms=first_ms, last_ms=last_ms, count=count)


async def asked(**more: object) -> list[dict[str, int]]:
    owner, _ = voters(bad=True)
    rows = decoded(await owner.ask("GET", "/v1/history", until="2026-12-17T03:59:00Z", limit="78", **more))
    assert (rows[0]["at"], rows[-1]["at"]) == ("2026-12-16T15:00:00Z", "2026-12-17T03:50:00Z")
    return [row["states"] for row in rows]


async def test_each_span_counts_its_occurrences_by_outcome() -> None:
    spans = await asked()
    assert spans[0] == {"Succeeded": 5}, "what is due every 10, 30 and 60 minutes"
    assert spans[1] == {"Succeeded": 3}
    assert spans[-12] == {"Succeeded": 6, "Failed": 1}, "02:00"
    assert spans[-5] == {"Succeeded": 2, "Skipped": 1}, "03:10"
    assert spans[-4:] == [{}] * 4


async def test_counts_are_the_same_when_runs_are_read_in_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    whole = await asked()
    set_limits(monkeypatch, per_query=7, total=1_000)
    assert await asked() == whole


async def test_a_scoped_credential_sees_only_its_namespaces() -> None:
    assert not any(await asked(principal=TENANT))


async def test_many_recent_skips_do_not_hide_earlier_ones(monkeypatch):
    set_limits(monkeypatch, per_query=3, total=3)
    jobs = JobHistory()
    for ago_ms in (3 * MINUTE_MS, 3, 2, 1):
        insert_skips(jobs.db, incident.NOW_MS - ago_ms, incident.NOW_MS - ago_ms, 1)
    spans = await last_minutes(jobs.voters()[0])
    assert [each["states"] for each in spans] == [{"Skipped": 1}, {}, {}, {"Skipped": 3}]
    assert spans[0]["capped"] == ["Skipped"]


async def test_a_long_skip_range_is_counted_in_full_and_a_deliberate_one_not_at_all():
    jobs = JobHistory()
    insert_skips(jobs.db, incident.NOW_MS - 999_000, incident.NOW_MS, 1_000)
    insert_skips(jobs.db, incident.NOW_MS, incident.NOW_MS, 1, "excluded")
    assert [each["states"]["Skipped"] for each in await last_minutes(jobs.voters()[0])] == [60, 60, 60, 41]


@pytest.mark.parametrize("scope", SCOPES)
async def test_jobs_count_once_at_their_due_time_with_their_retries(scope, monkeypatch):
    set_limits(monkeypatch, per_query=2, total=100)  # pages end among jobs that finished in the same millisecond
    jobs = JobHistory()
    jobs.add("failed", minutes_ago=9)
    jobs.add("succeeded", 5, minutes_ago=3)
    jobs.add("recovered", minutes_ago=3)
    jobs.add("failed", 3, minutes_ago=2)
    jobs.add("retrying", 5)
    jobs.add("waiting", 2)
    jobs.add("unknown")
    assert [
        (each["states"], each["retried"], each["capped"]) for each in await last_minutes(jobs.voters()[0], **scope)
    ] == [
        ({"Succeeded": 6}, {"Succeeded": 1}, []),
        ({"Failed": 3}, {}, []),
        ({}, {}, []),
        ({"Pending": 7, "Unknown": 1}, {"Pending": 5}, []),
    ]


@pytest.mark.parametrize("scope", SCOPES)
async def test_a_postponed_job_counts_at_its_new_time(scope):
    jobs = JobHistory()
    jobs.add_postponed(from_minutes_ago=3, to_minutes_ago=1)
    assert [each["states"] for each in await last_minutes(jobs.voters()[0], **scope)] == [{}, {}, {"Pending": 1}, {}]


@pytest.mark.parametrize(
    "query",
    [
        {"task": "mail"},
        {"namespace": "demo"},
        {"principal": TENANT},
        {"principal": TENANT, "namespace": "ops"},
        {"principal": TENANT, "task": "payout"},
    ],
)
async def test_other_tasks_and_namespaces_are_not_counted(query):
    jobs = JobHistory("ops")
    jobs.add_postponed(from_minutes_ago=3, to_minutes_ago=1)
    jobs.add("retrying")
    assert not any(each["states"] or each["retried"] for each in await last_minutes(jobs.voters()[0], **query))


async def count_steps(jobs, scope):
    """Return the buckets, SQLite's steps for the request, and the most of them in one turn of the event loop."""
    owner, longest = jobs.voters()[0], 0
    with counting(jobs.db) as cost:
        request = asyncio.ensure_future(last_minutes(owner, **scope))
        while not request.done():
            before = cost.steps
            await asyncio.sleep(0)
            longest = max(longest, cost.steps - before)
    return request.result(), cost.steps, longest


@pytest.mark.parametrize("scope", SCOPES)
async def test_older_runs_cost_nothing(scope):
    steps = []
    for older in (1, 1_000):
        jobs = JobHistory()
        for outcome in ("succeeded", "failed"):
            jobs.add_many(outcome, older, minutes_ago=30)
        jobs.add_many("succeeded", 100)
        steps.append((await count_steps(jobs, scope))[1])
    assert steps[1] < 1.1 * steps[0]


@pytest.mark.parametrize("scope", SCOPES)
@pytest.mark.parametrize(("outcome", "state"), [("succeeded", "Succeeded"), ("retrying", "Pending")])
async def test_work_per_request_and_per_turn_is_bounded_and_still_finds_one_failure(scope, outcome, state, monkeypatch):
    set_limits(monkeypatch, per_query=10, total=200, per_bucket=5)
    steps = []
    for count in (300, 3_000):
        jobs = JobHistory()
        jobs.add("failed", minutes_ago=1)
        jobs.add_many(outcome, count, minutes_ago=1)
        spans, total, longest = await count_steps(jobs, scope)
        assert spans[2]["states"]["Failed"] == 1
        assert set(spans[2]["capped"]) - {"retried"} == {state}
        assert longest < total / 8
        steps.append(total)
    assert steps[1] < 1.1 * steps[0]
