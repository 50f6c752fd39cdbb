"""Occurrence counts by state and time bucket, for any number of occurrences."""

import asyncio

import pytest

from fencepost.runner.checkpoint.tables.runs import history, selection
from fencepost.runner.ids import format_timestamp
from tests.support import incident
from tests.support.costs import counting
from tests.support.job_history import MINUTE_MS, JobHistory
from tests.support.management import TENANT, decoded, insert_row
from tests.support.payouts import voters
from tests.support.required import schedule, site_with
from tests.support.step_meter import yielding_after_each_read

SCOPES = [{}, {"namespace": "demo"}, {"task": "payout"}, {"namespace": "demo", "task": "payout"}]


def set_limits(monkeypatch, **limits):
    for name in ("SUCCESS_LIMITS", "RUN_LIMITS", "SKIP_LIMITS"):
        monkeypatch.setattr(history, name, history.Limits(**limits))


async def last_minutes(owner, **query):
    query.setdefault("by_failure", "true")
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
async def test_jobs_count_once_with_their_retries(scope, monkeypatch):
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


def late_failures():
    """Return jobs that were due three hours ago, and the run IDs that belong in each of the last four minutes."""
    jobs = JobHistory()
    failed, retrying, recovered, unknown = (jobs.add("waiting", minutes_ago=180, idempotent=True) for _ in range(4))
    jobs.add("failed", minutes_ago=170)
    jobs.conclude(retrying, "failed", minutes_ago=3)
    succeeded, recent = jobs.add("succeeded", minutes_ago=3), jobs.add("waiting", minutes_ago=3)
    jobs.conclude(recovered, "lost", "succeeded", minutes_ago=3)  # it is attested a minute later
    jobs.conclude(failed, "failed", "failed", "failed", minutes_ago=1)
    jobs.conclude(retrying, "failed")
    jobs.conclude(recent, "failed")
    jobs.conclude(unknown, "unknown")
    return jobs, [[succeeded], [recovered], [failed], [retrying, recent, unknown, jobs.add("failed")]]


@pytest.mark.parametrize("scope", SCOPES)
async def test_an_old_job_counts_at_its_latest_failure(scope):
    spans = await last_minutes(late_failures()[0].voters()[0], **scope)
    assert [(each["states"], each["retried"]) for each in spans] == [
        ({"Succeeded": 1}, {}),
        ({"Succeeded": 1}, {"Succeeded": 1}),
        ({"Failed": 1}, {}),
        ({"Pending": 2, "Unknown": 1, "Failed": 1}, {"Pending": 2}),
    ]


def period_of(minutes_ago):
    start_ms = (incident.NOW_MS // MINUTE_MS - minutes_ago) * MINUTE_MS
    return {"since": format_timestamp(start_ms), "until": format_timestamp(start_ms + 59_999), "by_failure": "true"}


LISTS = [("/v1/runs", "before", {}), ("/v1/jobs", "after", {}), ("/v1/jobs", "after", {"order": "newest"})]


@pytest.mark.parametrize("max_sorted", [1, 100])
@pytest.mark.parametrize(("path", "cursor", "order"), LISTS)
async def test_the_list_of_a_period_has_each_run_that_it_counts_once(path, cursor, order, max_sorted, monkeypatch):
    monkeypatch.setattr(selection, "MAX_SORTED", max_sorted)
    jobs, expected = late_failures()
    owner = jobs.voters()[0]
    for scope in SCOPES:
        for minutes_ago, run_ids in enumerate(reversed(expected)):
            listed, position = [], {}
            while None not in position.values():
                reply = await owner.ask("GET", path, limit="2", **period_of(minutes_ago), **scope, **order, **position)
                listed += [row["run_id"] for row in decoded(reply)]
                position = {cursor: reply.headers.get("Fencepost-Next")}
            assert sorted(listed) == sorted(run_ids)


async def test_a_bulk_rerun_of_a_period_selects_the_old_job_that_failed_in_it():
    jobs, expected = late_failures()
    found = decoded(await jobs.voters()[0].ask("GET", "/v1/matches", action="rerun", **period_of(1)))
    assert [each["run"]["run_id"] for each in found["matches"]] == expected[2]


@pytest.mark.parametrize("path", ["/v1/runs", "/v1/jobs"])
async def test_the_list_of_a_period_does_not_read_the_runs_since_its_old_job_was_due(path):
    steps = []
    for between in (100, 1_000):
        jobs = JobHistory()
        old = jobs.add("waiting", minutes_ago=180)
        for outcome in ("succeeded", "failed"):
            jobs.add_many(outcome, between, minutes_ago=30)
        jobs.conclude(old, "failed")
        owner = jobs.voters()[0]
        with counting(jobs.db) as cost:
            assert [row["run_id"] for row in decoded(await owner.ask("GET", path, **period_of(0)))] == [old]
        steps.append(cost.steps)
    assert steps[1] < 1.1 * steps[0]


async def test_a_released_request_counts_by_due_time_and_caps_only_the_states_that_it_has(monkeypatch):
    set_limits(monkeypatch, per_query=1, total=1)
    spans = await last_minutes(late_failures()[0].voters()[0], by_failure="false")
    assert [each["states"] for each in spans] == [{"Succeeded": 1, "Pending": 1}, {}, {}, {"Failed": 1}]
    assert [each["capped"] for each in spans] == [["Pending", "Succeeded"], [], [], ["Failed"]]
    assert set(spans[0]) == {"at", "states", "capped"}


@pytest.mark.parametrize("scope", [*SCOPES, {"task": "pay"}, {"namespace": "ops"}])
async def test_the_periods_past_a_tasks_retention_are_marked(scope):
    jobs = JobHistory()
    jobs.add("succeeded", retention_s=120)
    marks = [each["may_be_pruned"] for each in await last_minutes(jobs.voters()[0], **scope)]
    assert marks == ([True, True, False, False] if scope in SCOPES else [False] * 4)


async def test_a_period_that_keep_has_partly_pruned_is_marked():
    site = await site_with(schedule(required=False, keep=1))
    for minute in (1, 2):
        site.succeed(site.due(minute))
    for marks in ([False, False], [True, False]):
        spans = await site.get("/v1/history", by_failure="true", span_s="60", limit="2")
        assert [each["may_be_pruned"] for each in spans] == marks
        site.prune()


async def count_steps(jobs, scope):
    """Return the buckets, SQLite's steps for the request, and the most of them in one turn of the event loop."""
    owner, longest = jobs.voters()[0], 0
    with counting(jobs.db) as cost, yielding_after_each_read(owner.management):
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
