"""No iteration of the owner's event loop does work that grows with the number of schedules, runs or problems.

Every route and periodic check is called on a large, unhealthy site. Add a new route's requests to `support/route_requests.py`.
"""

import asyncio
from unittest.mock import patch

import pytest

from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.checkpoint.apply.deployment.pruning import DELETIONS_PER_STEP
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import check_apply
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp
from fencepost.runner.checkpoint.ops.management_ops import Operation, RewindClock
from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Origin, Overdue, Pruning
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import event_queue
from fencepost.runner.checkpoint.tables.alerts.notifications import batch_of
from fencepost.runner.checkpoint.tables.slices import INDEX_SLICE_ROWS
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.outstanding.stopped_work import MAX_EXAMINED, notes_on, notes_on_removal
from fencepost.runner.management.api.alerts import condition_monitor
from fencepost.runner.management.api.routes import management_routes
from fencepost.runner.management.api.status.probes import scan_overview
from fencepost.runner.notification_text import render
from fencepost.runner.owner.health_watch import HealthWatch
from fencepost.runner.owner.notification_drafts import read_drafts
from fencepost.runner.owner.stranded import SLICE_ROWS, Survey
from fencepost.runner.owner.turn_view import MAX_CLOSING
from tests.support.failing_work import find_failures
from tests.support.large_site import large_site, name_of, run_of, undoing_changes
from tests.support.management import OPERATOR, RECOVERY, decoded
from tests.support.required import DAY_MS, schedule
from tests.support.route_requests import add_other_work, contract_routes, prepared, requests
from tests.support.step_meter import MAX_CALENDAR_SEARCHES, MAX_SQL_STEPS, metering

CUSTOMERS = {"healthy": 1_000, "paused": 2_000, "failed": 4_000, "missed": 500, "late": 4_000}
CUSTOMERS["dependant"] = CUSTOMERS["late"]
PRUNING_STEPS = 700_000
"""A step of a large pruning compares a few thousand schedules, which the larger site confirms. It is announced."""


@pytest.fixture(scope="module", params=[1, pytest.param(7, marks=pytest.mark.exhaustive)], ids="{}x".format)
def shared_site(request):
    async def build():
        site = await large_site(**{kind: count * request.param for kind, count in CUSTOMERS.items()})
        await add_other_work(site)
        return site

    return asyncio.run(build())


@pytest.fixture
def site(shared_site):
    with undoing_changes(shared_site):
        yield shared_site


@pytest.mark.parametrize(("method", "path"), contract_routes())
async def test_no_route_exceeds_the_budget_of_a_step(site, method, path):
    for call in requests(site)[method, path]:
        async with prepared(site, method, path, call) as send:
            with metering(site) as meter:
                await send()
        meter.assert_within_budget(f"{method} {path} {call.query}", call.max_sql_steps)


def test_every_route_and_no_other_is_enumerated(site):
    served = {(each.method, each.path) for each in management_routes(site.voter.management)}
    assert set(requests(site)) == set(contract_routes()) == served == set(MANAGEMENT)


def count_customers(site, kind):
    return site.db.execute("SELECT COUNT(*) FROM schedules WHERE name GLOB ?", (f"{kind}-*",)).fetchone()[0]


def edit_customers(site, kind, assignments):
    site.db.execute(f"UPDATE schedules SET {assignments} WHERE namespace = 'demo' AND name GLOB '{kind}-*'")
    site.voter.machine.clear_caches()


async def test_a_step_of_a_large_pruning_costs_no_more_in_a_larger_set(site):
    scope = Pruning({"file": ("demo",)}, any_source=False, rules="all", limit=None)
    op = Apply(Operation("olga", "k", "d"), (), (), origin=Origin("file", "shop"), pruning=scope)
    steps = []
    for kind in ("paused", "healthy"):
        edit_customers(site, kind, "source = 'file', set_name = 'shop'")
        with metering(site) as meter:
            plan = check_apply(Commit.read_only(site.db, site.clock.now_ms, VERSION), op)
        assert len(plan.deployment.first_step) == DELETIONS_PER_STEP
        steps.append(meter.total.sql_steps)
    assert steps[1] < steps[0] + CUSTOMERS["healthy"]
    query = {"source": "file", "set": "shop", "prune": "true", "namespaces": "demo", "dry_run": "true"}
    preview = await site.post("/v1/apply", {}, **query)
    assert preview["deletes"] == [
        f"demo/{name_of(kind, n)}" for kind in ("healthy", "paused") for n in range(count_customers(site, kind))
    ]


PRUNING = {"source": "file", "set": "shop", "prune": "true", "namespaces": "demo"}


@pytest.mark.parametrize(
    ("kinds", "assignments", "created"),
    [
        pytest.param(("late", "dependant"), "source = 'file', set_name = 'shop'", (), id="chains"),
        pytest.param(("failed", "late", "dependant"), "source = 'file', set_name = 'shop'", ("new",), id="replaced"),
        pytest.param(("failed", "late"), "source = NULL", ("new",), id="without a source"),
        pytest.param(("failed", "late"), "source = 'client', former_names = 'old-' || name", ("new",), id="renamed"),
    ],
)
async def test_a_step_of_a_pruning_apply_reads_a_bounded_number_of_schedules(site, kinds, assignments, created):
    for kind in kinds:
        edit_customers(site, kind, assignments)
    with metering(site) as meter:
        preview = await site.post("/v1/apply", {"schedules": list(map(schedule, created))}, dry_run="true", **PRUNING)
    is_pruned = "shop" in assignments
    meter.assert_within_budget(max_sql_steps=PRUNING_STEPS if is_pruned else MAX_SQL_STEPS)
    assert len(preview.get("deletes", ())) == is_pruned * sum(count_customers(site, kind) for kind in kinds)
    assert preview["creates"] == [f"demo/{name}" for name in created]


async def test_a_new_dependant_passes_over_renamed_schedules_and_those_with_its_target(site):
    edit_customers(site, "failed", f"former_names = 'old-' || name, digest = '{site.row(name_of('failed')).digest}'")
    dependant = schedule("copy", after=name_of("late"), command={"argv": [name_of("failed")]})
    with metering(site) as meter:
        await site.apply(dependant)
    meter.assert_within_budget(max_sql_steps=15_000)
    assert site.row("copy").predecessor_until_ms == site.clock.now_ms


async def test_the_note_on_a_large_stop_reads_only_some_of_its_schedules(site):
    with metering(site) as meter:
        (note,) = notes_on_removal(site.db, [("demo", name_of("late", n)) for n in range(CUSTOMERS["late"])], 0)
    meter.assert_within_budget(max_sql_steps=MAX_EXAMINED * 150)
    assert note.startswith(
        "this stops more than 500 schedules; further occurrences of any required ones, such as demo/"
    )


async def test_the_notes_on_a_rewind_stay_within_the_budget(site):
    op = RewindClock(Operation("olga", "k", "d"))
    site.db.execute("UPDATE head SET now_ms = now_ms - ?", (10 * DAY_MS,))
    with metering(site) as meter:
        notes = await site.voter.management.reader(OPERATOR).scan(notes_on(op, {"finished": True}))
    meter.assert_within_budget()
    assert [each.split()[2] for each in notes[:100]] == [f"demo/missed-{n:06}" for n in range(100)]
    assert notes[100].startswith("the same applies to")


async def test_the_search_for_schedules_to_rewind_stays_within_the_budget(site):
    site.db.execute("UPDATE head SET now_ms = now_ms + ?", (10 * DAY_MS,))  # no schedule is ahead
    site.voter.machine.clear_caches()
    with metering(site) as meter:
        await site.send("/v1/clock/rewind", {})
    # The state machine's own search is one step.
    marker = "pruned_before_ms, 0)) > "
    searches = [
        steps for each in meter.steps for sql, steps in each.statements.items() if marker in sql and "INDEXED" in sql
    ]
    assert len(searches) >= sum(CUSTOMERS.values()) // INDEX_SLICE_ROWS
    assert max(searches) < MAX_SQL_STEPS


async def test_the_summaries_of_a_restore_stay_within_the_budget(monkeypatch):
    site = await large_site(late=1_100)
    site.db.execute("UPDATE pools SET capacity = 1000")
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.voter.machine.clear_caches()
    with metering(site) as meter:
        status = await site.voter.management.reader(OPERATOR).scan(scan_overview(site.voter.management, OPERATOR))
        details = decoded(await site.voter.ask("GET", "/v1/restored", principal=RECOVERY))
    meter.assert_within_budget()
    (host,) = status.unresolved_hosts
    assert status.unresolved == details["summary"]["unattested"] == 1_100
    assert (host.attempts, len(host.work) + host.more_work) == (1_100, 1_100)
    assert [(each.name, each.unresolved) for each in status.blocked_pools] == [("default", 1_100)]
    assert [each.name for each in status.unknown_required] == [name_of("late", n) for n in range(100)]
    assert "unknown_required" in status.truncated

    monitor = condition_monitor.ConditionMonitor(site.voter.management, site.live.epoch)
    monkeypatch.setattr(condition_monitor, "TRACKING_S", 0.0)
    with patch.object(HealthWatch, "observe", return_value=()) as observe, metering(site) as meter:
        await monitor.check()
    meter.assert_within_budget()
    _, listed, others, *_ = observe.call_args.args
    paged = [
        each.finding.subject for each in (*listed, *others) if each.name == "unresolved" and each.finding.namespace
    ]
    assert sorted(paged) == [name_of("late", n) for n in range(1_100)]


async def test_the_checks_of_conditions_stay_within_the_budget(site, monkeypatch):
    monkeypatch.setattr(condition_monitor, "TRACKING_S", 0.0)  # each check reads one round
    monitor = condition_monitor.ConditionMonitor(site.voter.management, site.live.epoch)
    logged = "SELECT DISTINCT substr(of, 1, instr(of, '/') - 1) FROM troubles"
    expected = {("outstanding",), ("late",), ("pause_overdue",)}
    with metering(site) as meter:
        for _ in range(40):
            await monitor.check()
            if expected <= set(site.db.execute(logged)):
                break
    meter.assert_within_budget(max_sql_steps=80_000)  # a slice of late schedules that each have a dependant
    assert expected <= set(site.db.execute(logged))


async def test_failures_soon_after_a_large_apply_stay_within_the_budget(site):
    site.db.execute("UPDATE events SET at_ms = ? WHERE op = 'apply'", (site.clock.now_ms,))
    site.fail(run_of(site, "late", 2))
    with metering(site) as meter:
        found = find_failures(site.db, site.clock.now_ms)
    meter.assert_within_budget(max_sql_steps=10_000)
    assert found.rows_read > 0


async def queue_an_event_for_each_failure(site):
    """Return the ID of the Pending notification of a rule that has yet to report any of the failed schedules."""
    rule = {"namespace": "demo", "name": "mail", "on": ["failed", "overdue"], "command": {"argv": ["mail"]}}
    await site.post("/v1/apply", {"notify": [rule]})
    site.fail(run_of(site, "late", 2))
    rule_id = site.row("mail").schedule_id
    for n in range(count_customers(site, "failed")):
        event = NotificationEvent("failed", "demo", name_of("failed", n), site.clock.now_ms, run_of(site, "failed"))
        event_queue.add(site.db, rule_id, event_queue.Entry(event), folds=True)
    return batch_of(site.db, rule_id).run_id


async def test_rendering_a_notification_reads_only_the_events_that_it_lists(site):
    run_id = await queue_an_event_for_each_failure(site)
    with metering(site) as meter:
        rendered = render(read_drafts(site.db, [run_id])[run_id], None)
    meter.assert_within_budget(max_sql_steps=10_000)
    assert rendered.listed == event_queue.MAX_LISTED
    with metering(site) as meter:
        claim = site.live.commit(ClaimOp(run_id, 1, "w1", "a", "l1", ("default",), notification=rendered))
    assert claim.kind == "claimed"
    # The next notification adds up the waiting events from an index, which takes 6 ms for 100,000.
    meter.assert_within_budget(max_sql_steps=10_000 + 6 * count_customers(site, "failed"))


async def test_discarding_a_long_queue_of_events_stays_within_the_budget(site):
    await site.post("/v1/cancel", {"run_id": await queue_an_event_for_each_failure(site)})
    run_id = site.launch(run_of(site, "late", 3))
    with metering(site) as meter:
        site.finish(run_id, succeeded=False)
    meter.assert_within_budget(max_sql_steps=30_000)
    assert event_queue.count_waiting(site.db, site.row("mail").schedule_id) == 1


async def test_missed_expectations_are_recorded_in_batches(site):
    await queue_an_event_for_each_failure(site)
    expecting = "spec = CAST(json_set(CAST(spec AS TEXT), '$.expect_s', 86400) AS BLOB), well_ms = 1, overdue_ms = 2"
    edit_customers(site, "late", expecting)
    with metering(site) as meter:
        overdue = queries.overdue_schedule_ids(site.db, site.clock.now_ms, MAX_CLOSING)
        assert {site.live.commit(Overdue(each)).kind for each in overdue} == {"done"}
    meter.assert_within_budget(max_sql_steps=MAX_CLOSING * 1_000)
    assert len(overdue) == MAX_CLOSING < count_customers(site, "late")


async def test_the_atomic_rewrites_take_few_steps_for_each_schedule(site):
    """These two grow with the site, so the owner announces them (`owner/long_work.py`)."""
    edit_customers(site, "failed", "troubled_by = 'failed'")
    rule = {"namespace": "demo", "name": "mail", "on": ["failed"], "command": {"argv": ["mail"]}}
    with metering(site) as meter:
        await site.post("/v1/apply", {"notify": [rule]})
    meter.assert_within_budget(max_sql_steps=MAX_SQL_STEPS + 200 * count_customers(site, "failed"))
    with metering(site) as meter:
        result = site.live.commit(RewindClock(Operation("olga", site.key(), "d"), to_ms=site.clock.now_ms - 1_000))
    assert result.detail["finished"]
    meter.assert_within_budget(max_sql_steps=150 * count_customers(site, "*"))


async def test_the_survey_of_waiting_work_stays_within_the_budget(site):
    survey = Survey({})
    with metering(site) as meter:
        while survey.position is not None:
            survey.advance(site.db, site.live.fleet(), site.clock.now_ms)
            await asyncio.sleep(0)
    meter.assert_within_budget(max_sql_steps=SLICE_ROWS * 150)
    assert survey.slices > 2 * CUSTOMERS["late"] // SLICE_ROWS, "it reads each late schedule and its run"


async def test_adding_once_to_many_schedules_costs_little_more_than_another_edit(site):
    """An apply is one command, so its work grows with its schedules. `once` must not multiply that work."""

    async def largest_step(changes):
        monthly = {"cron": "0 0 1 * *", "catch_up": {"window": "20d"}, "idempotent": False}
        definitions = [schedule(name_of("healthy", n), **monthly, **changes(n)) for n in range(200)]
        with metering(site) as meter:
            await site.apply(*definitions)
        assert max(step.calendar_searches for step in meter.steps) <= MAX_CALENDAR_SEARCHES
        return max(step.sql_steps for step in meter.steps)

    site.db.execute("UPDATE schedules SET pruned_before_ms = NULL")  # pruned history adds a record of its own
    site.voter.machine.clear_caches()
    with undoing_changes(site):
        ordinary = await largest_step(lambda _: {"retention": "900d"})
    adopting = await largest_step(lambda n: {"once": {"id": f"customer-{n}", "per": "month"}})
    assert site.db.execute("SELECT role, COUNT(*) FROM period_records GROUP BY role").fetchall() == [("launched", 200)]
    assert adopting <= 1.5 * ordinary


async def test_a_long_freeze_stays_within_the_budget():
    site = await large_site(healthy=1_200, unplanned=150)
    await site.post("/v1/freeze", {})
    site.clock.now_ms += 2 * DAY_MS
    with metering(site) as meter:
        status = decoded(await site.voter.ask("GET", "/v1/status"))
    meter.assert_within_budget()
    assert [each["name"] for each in status["late"]] == [f"unplanned-{n:06}" for n in range(100)]
