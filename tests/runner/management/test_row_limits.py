"""An answer that reaches a row limit is right, or states that there is more."""

from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from fencepost.cli.output import plain
from fencepost.cli.text import status_text
from fencepost.console.panels.run_chart import count_outcomes
from fencepost.models.runs import SpanForm
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.checkpoint.tables.runs import history
from fencepost.runner.ids import run_id
from fencepost.runner.management.api.runs import run_routes
from fencepost.runner.management.api.status import run_totals
from fencepost.runner.management.forms import occurrence_lists
from fencepost.runner.schedule_spec import Cron, Every
from tests.support.inserted_rows import insert_event, insert_run, insert_schedule, spec
from tests.support.management import CLUSTER, NOW_MS, TENANT, cluster, decoded


def in_minutes(minutes):
    return f"{datetime.fromtimestamp(NOW_MS / 1_000, UTC) + timedelta(minutes=minutes):%Y-%m-%dT%H:%M:%SZ}"


async def next_rows(trigger, after_minutes):
    voter, _ = cluster()
    insert_schedule(voter.db, spec(trigger=trigger, max_runs=50_000))
    return decoded(await voter.ask("GET", "/v1/next", namespace="demo", name="tick", after=in_minutes(after_minutes)))


@pytest.mark.parametrize("trigger", [Every(60), Cron("* * * * *")])
async def test_next_stops_at_a_large_max_runs(trigger):
    assert [each["at"] for each in await next_rows(trigger, 49_998)] == [in_minutes(49_999), in_minutes(50_000)]
    assert await next_rows(trigger, 10**8) == []


async def test_next_states_when_it_is_too_far_ahead_to_count(monkeypatch):
    monkeypatch.setattr(occurrence_lists, "MAX_COUNTED", 5)
    assert "only if `max_runs` is not reached" in (await next_rows(Cron("* * * * *"), 60_000))[0]["because"]


async def test_capped_counts_are_shown_as_lower_bounds(monkeypatch):
    monkeypatch.setattr(run_totals, "MAX_COUNTED", 2)
    monkeypatch.setattr(history, "RUN_LIMITS", history.Limits(per_query=2, total=2, per_bucket=0))
    voter, _ = cluster()
    for n, state in enumerate(["Failed"] * 3 + ["Succeeded"]):
        insert_run(voter.db, run_id(CLUSTER, "s", str(n), NOW_MS), spec(min(TENANT.namespaces)), NOW_MS + n, state)
    status = msgspec.convert(decoded(await voter.ask("GET", "/v1/status", principal=TENANT)), StatusForm)
    assert "Recorded runs: at least 2 Failed, 1 Succeeded." in plain(status_text.status(status))
    spans = msgspec.convert(decoded(await voter.ask("GET", "/v1/history", until=in_minutes(1))), list[SpanForm])
    assert [str(each) for each in count_outcomes(spans)] == ["1 succeeded", "at least 2 failed"]


@pytest.mark.parametrize("events", [2, 3])
async def test_a_run_states_that_it_has_older_events(monkeypatch, events):
    monkeypatch.setattr(run_routes, "MAX_ROWS", 2)
    voter, _ = cluster()
    insert_schedule(voter.db, spec())
    insert_run(voter.db, "r1", spec(), NOW_MS)
    for revision in range(events):
        insert_event(voter.db, revision, "r1", "materialise")
    run = decoded(await voter.ask("GET", "/v1/runs/r1"))
    assert (len(run["events"]), run.get("has_older_events", False)) == (2, events > 2)
