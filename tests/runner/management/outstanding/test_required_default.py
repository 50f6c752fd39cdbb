"""Which work is required by default, and how that follows edits and the upgrade, through the management API."""

import pytest
from msgspec import convert

from fencepost.models.definitions import ScheduleBody
from fencepost.runner.checkpoint.tables.dependants.required_chains import stopped_work
from fencepost.runner.checkpoint.tables.slices import batches
from fencepost.runner.management.api.outstanding.late_search import MAX_OLD_RUNS
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.definitions.required import is_required_by_default
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.management.deployment import review
from fencepost.worker.protocol import CannotTell
from tests.support.required import BANK, DAY_MS, Site, attest, site_with

DAILY = {"cron": "0 6 * * *"}
HOURLY = {"cron": "0 * * * *"}
JOB = {"namespace": "demo", "id": "j", "call": {"task": "pay"}, "retention_s": 3_600}


def plain(name="payout", **settings):
    return {"namespace": "demo", "name": name, "command": {"argv": [name]}, **settings}


def older_site(monkeypatch):
    """Return a site that stores no default, as before cluster version 12, until the patches are undone."""
    monkeypatch.setattr(review, "with_required_defaults", lambda _db, op, _plan: op)
    monkeypatch.setattr(Management, "with_cluster_settings", lambda _, op, _fleet: op)
    return Site()


async def required_names(site):
    return sorted(row["name"] for row in await site.get("/v1/schedules") if row.get("required_by_default"))


def outcomes(result):
    return [each["outcome"] for each in result["schedules"]]


def either(*expressions):
    return {"triggers": [{"cron": each} for each in expressions]}


@pytest.mark.parametrize(
    ("trigger", "expected"),
    [
        (DAILY, True),
        ({"cron": "@monthly"}, True),
        ({"cron": "30 0 6 * * 1-5"}, True),
        ({"cron": "30 1 * * *", "timezone": "Europe/London", "dst_fold": "both"}, True),
        ({"every_s": 86_400, "timezone": "Europe/London"}, True),
        ({"manual": True}, True),
        ({"at": ["2030-01-01T06:00:00Z", "2030-01-01T07:00:00Z"]}, True),
        (either("0 6 * * 1-5", "0 9 * * 0,6"), True),
        (either("0 6 1 * *", "0 6 * * 1"), True),
        (either("0 6 1 1 *", "0 9 1 2 *"), True),
        ({"triggers": [DAILY, {"at": "2030-01-01T07:00:00Z"}]}, True),
        (HOURLY, False),
        ({"cron": "0 6,18 1 1 *"}, False),
        ({"cron": "0,30 0 6 * * *"}, False),
        ({"every_s": 86_399}, False),
        (either("0 6 1 * *", "0 9 * * 1"), False),
        (either("0 * * * 1", "0 9 * * 2"), False),
        ({"triggers": [DAILY, {"every_s": 86_400}]}, False),
        ({"after": "elsewhere"}, None),
    ],
    ids=str,
)
def test_the_form_of_the_trigger_decides(trigger, expected):
    spec = spec_of(convert(plain(**trigger), ScheduleBody), Calendars(), "")
    assert is_required_by_default(spec, {}.get) is expected


async def test_dependants_follow_the_calendar_of_their_chain_and_not_its_declaration():
    site = await site_with(
        plain("load", **DAILY, required=False),
        plain("check", after="load", required=False),
        plain("tick", **HOURLY, required=True),
        plain("tock", after="tick"),
    )
    await site.apply(plain(after="check"))
    assert await required_names(site) == ["payout"]


async def test_a_new_frequency_changes_the_default_of_dependants_that_the_apply_omits():
    site = await site_with(plain("load", **DAILY), plain("check", after="load"), plain(after="check"))
    assert await required_names(site) == ["check", "load", "payout"]
    hourly = {"schedules": [plain("load", **HOURLY)]}
    preview = await site.post("/v1/apply", hourly, dry_run="true", force="true")
    note = (await site.post("/v1/apply", hourly, force="true"))["definition_notes"][-1]
    assert "too frequent to be required by default" in note
    assert note.endswith(": demo/check, demo/load, demo/payout")
    assert note in preview["definition_notes"]
    assert await required_names(site) == []
    await site.apply(plain("fetch", **DAILY, renamed_from="load"))
    assert await required_names(site) == ["check", "fetch", "payout"]
    await site.post("/v1/apply", {"schedules": [plain("tick", **HOURLY), plain("check", after="tick")]}, force="true")
    assert await required_names(site) == ["fetch"]


@pytest.mark.parametrize("declared", [{}, {"required": False}, {"required": True}], ids=str)
async def test_an_exported_definition_applies_back_unchanged(declared):
    site = await site_with(plain(**DAILY, **declared))
    (exported,) = (await site.get("/v1/schedules/demo/payout"))["schedules"]
    assert exported.get("required") == declared.get("required")
    assert outcomes(await site.apply(exported)) == ["unchanged"]
    assert site.row().spec.is_required is declared.get("required", True)


async def test_show_prints_the_default_beside_the_definition():
    site = await site_with(plain(**DAILY), plain("tick", **HOURLY), plain("sweep", **DAILY, required=False))
    payout, tick, sweep = [await site.cli(f"show demo/{name}") for name in ("payout", "tick", "sweep")]
    lines = [[line for line in each.out.splitlines() if "required" in line] for each in (payout, tick, sweep)]
    assert lines == [["# required: yes, by default"], ["# required: no, by default"], ["required = false"]]


async def test_the_first_apply_after_the_upgrade_changes_only_the_future(monkeypatch):
    site = older_site(monkeypatch)
    schedules = plain(every_s=86_400, origin=site.at(1)), plain("receipt", after="payout")
    await site.apply(*schedules)
    site.fail(site.due(1))
    monkeypatch.undo()
    assert await required_names(site) == []
    runs_before = site.run_ids()
    result = await site.post("/v1/apply", {"schedules": schedules}, strict="true")
    assert (outcomes(result), result.get("warnings")) == (["unchanged", "unchanged"], None)
    assert result["definition_notes"][-1].startswith("this makes work required by default")
    assert result["definition_notes"][-1].endswith(": demo/payout, demo/receipt")
    assert "required by default" not in str(await site.apply(*schedules))
    assert (await site.items(), site.run_ids()) == ([], runs_before)
    site.fail(site.due(1_441))
    assert sorted(await site.summary()) == [("payout", 1_441, 1, "exit"), ("receipt", 1_441, 1, "not_succeeded")]


async def test_a_newer_dependant_follows_an_upstream_that_has_no_stored_default(monkeypatch):
    site = older_site(monkeypatch)
    await site.apply(plain("load", **DAILY))
    monkeypatch.undo()
    await site.apply(plain(after="load"))
    assert await required_names(site) == ["payout"]
    await site.post("/v1/apply", {"schedules": [plain("load", **HOURLY)]}, force="true")
    assert await required_names(site) == []


async def test_a_job_from_before_the_upgrade_finds_itself_without_a_warning(monkeypatch):
    site = older_site(monkeypatch)
    first = await site.post("/v1/jobs", JOB)
    monkeypatch.undo()
    assert await site.post("/v1/jobs", JOB) == first | {"created": False}


async def test_a_declared_repeat_of_a_job_that_is_required_by_default_gets_no_warning():
    site = Site()
    first = await site.post("/v1/jobs", JOB)
    assert await site.post("/v1/jobs", JOB | {"required": True}) == first | {"created": False}


async def test_a_limit_declares_work_as_required():
    site = await site_with(plain(**HOURLY, required_within_s=60))
    assert site.row().spec.required is True
    assert (await site.send("/v1/jobs", JOB | {"required": False, "required_within_s": 60})).status == 422


async def test_the_jobs_of_a_batch_have_the_default():
    site = Site()
    await site.post("/v1/jobs/batch", {"jobs": [JOB, JOB | {"id": "k", "required": False}]})
    assert {each["id"]: each.get("required_by_default") for each in await site.get("/v1/jobs")} == {
        "j": True,
        "k": None,
    }


async def test_a_failed_job_outlives_its_retention_unless_it_opts_out():
    site = Site()
    for job in (JOB, JOB | {"id": "k", "required": False}):
        site.fail((await site.post("/v1/jobs", job))["run_id"])
    site.prune(30 * DAY_MS)
    assert [each["id"] for each in await site.get("/v1/jobs")] == ["j"]
    assert [each["job_id"] for each in await site.items()] == ["j"]


async def test_the_next_success_does_not_hide_a_month_that_an_outage_lost():
    month = 30 * 1_440
    site = Site()
    await site.apply(plain(every_s=month * 60, origin=site.at(1)))
    site.skip(1, 1)
    site.succeed(site.due(1 + month))
    assert await site.summary() == [("payout", 1, 1, "missed_window")]


@pytest.mark.parametrize("declared", [{}, {"required": True}, {"required": False}])
async def test_a_move_to_a_time_that_has_passed_leaves_nothing_outstanding(declared):
    site = await site_with(plain(cron="59 23 * * *", **declared))
    site.succeed(site.due((DAY_MS - site.at_ms(0) % DAY_MS) // 60_000 - 1))
    site.clock.now_ms += DAY_MS // 2
    await site.apply(plain(cron="0 6 * * *", **declared))
    assert await site.items() == []


async def test_a_day_that_a_freeze_skipped_is_outstanding():
    site = Site()
    await site.apply(plain(every_s=86_400, origin=site.at(1)))
    site.skip(1, 1, "frozen")
    assert await site.summary() == [("payout", 1, 1, "frozen")]


@pytest.mark.parametrize(("declared", "status"), [({}, 409), ({"required": True}, 409), ({"required": False}, 200)])
async def test_a_new_upstream_during_a_freeze_is_refused_for_required_work(declared, status):
    site = await site_with(plain("load", **DAILY), plain("fetch", **DAILY), plain(after="load", **declared))
    await site.post("/v1/freeze", {})
    site.clock.now_ms += DAY_MS
    assert (await site.send("/v1/apply", {"schedules": [plain(after="fetch", **declared)]})).status == status


async def pause_conditions(site, days):
    site.clock.now_ms += round(days * DAY_MS)
    return [each["name"] for each in (await site.get("/v1/status"))["conditions"] if "pause" in each["name"]]


@pytest.mark.parametrize(
    ("schedules", "days", "condition"),
    [
        ([plain(**DAILY)], 2, "pause_overdue"),
        ([plain("load", **DAILY), plain(after="load")], 2, "pause_overdue"),
        ([plain(**DAILY, required=False), plain("receipt", after="payout")], 2, "pause_overdue"),
        ([plain(cron="0 6 15 * *")], 13, "paused_schedules"),
        ([plain(cron="0 6 15 * *")], 15, "pause_overdue"),
        ([plain(**DAILY, required=False)], 2, "paused_schedules"),
        ([plain(**HOURLY)], 2, "paused_schedules"),
        ([plain(cron=None, manual=True)], 2, "paused_schedules"),
    ],
)
async def test_a_long_pause_is_overdue_once_it_has_passed_over_required_work(schedules, days, condition):
    site = await site_with(*schedules)
    await site.named("/v1/disable")
    assert await pause_conditions(site, 0.9) == []
    assert await pause_conditions(site, days - 0.9) == [condition]


async def test_a_pause_from_before_the_upgrade_is_only_listed():
    site = await site_with(plain(**DAILY))
    site.live.version = 12
    await site.named("/v1/disable")
    site.live.version = 13
    await site.named("/v1/disable", hold=True)
    assert await pause_conditions(site, 2) == ["paused_schedules"]


async def test_the_day_counts_from_the_disable_that_removed_the_end():
    site = await site_with(plain(**DAILY))
    await site.named("/v1/disable", until=site.at(100_000))
    assert await pause_conditions(site, 3) == []
    await site.named("/v1/disable")
    assert [await pause_conditions(site, days) for days in (0.5, 1)] == [["paused_schedules"], ["pause_overdue"]]


@pytest.mark.parametrize("verb", ["disable", "delete"])
async def test_a_stop_names_the_work_that_is_required_by_default(verb):
    site = await site_with(plain(**DAILY), plain("tick", **HOURLY), plain("sweep", **DAILY, required=False))
    notes = [(await site.named(f"/v1/{verb}", name)).get("notes") for name in ("payout", "tick", "sweep")]
    assert notes == [
        ["this stops required work, whose further occurrences will not be outstanding: demo/payout"],
        None,
        None,
    ]


async def test_a_restore_lists_the_paused_work_that_is_required_by_default():
    site = await site_with(plain(**DAILY), plain("tick", **HOURLY))
    for name in ("payout", "tick"):
        await site.named("/v1/disable", name)
    assert list(stopped_work(site.db).values()) == [["demo/payout"]]


@pytest.mark.parametrize(("declared", "is_noted"), [({}, True), ({"required": False}, False)], ids=str)
async def test_an_excluded_date_of_weekly_work_is_noted(declared, is_noted):
    result = await Site().apply(plain(cron="0 6 * * fri", exclude=["2026-12-25"], **declared))
    assert ("it has no run on 2026-12-25" in str(result)) is is_noted


async def late_names(site, after_ms):
    site.clock.now_ms += after_ms
    return sorted(each["name"] for each in (await site.get("/v1/status"))["late"])


async def site_with_waiting_work():
    site = Site()
    await site.apply(plain(every_s=86_400, origin=site.at(1)), plain("receipt", after="payout"))
    site.due(1)
    await site.post("/v1/jobs", JOB)
    await site.post("/v1/jobs", JOB | {"id": "k", "call": {"task": "mail"}, "required": False})
    return site


async def test_work_that_is_required_by_default_is_late_after_a_day():
    site = await site_with_waiting_work()
    assert site.db.execute("SELECT * FROM job_deadlines").fetchall() == []
    assert await late_names(site, DAY_MS - 1_000) == []
    assert await late_names(site, 2_000) == ["pay", "payout", "receipt"]


async def submit_optional_backlog(site, task):
    jobs = [JOB | {"id": f"a{n}", "call": {"task": task}, "required": False} for n in range(MAX_OLD_RUNS)]
    for batch in batches(jobs, 200):
        await site.post("/v1/jobs/batch", {"jobs": batch})


async def test_the_backlog_of_another_task_does_not_hide_a_late_job():
    site = Site()
    await submit_optional_backlog(site, "mail")
    site.clock.now_ms += 1_000
    await site.post("/v1/jobs", JOB)
    assert await late_names(site, DAY_MS + 1_000) == ["pay"]


async def test_newer_jobs_of_its_task_do_not_hide_a_late_job():
    site = Site()
    await site.post("/v1/jobs", JOB)
    site.clock.now_ms += 1_000
    await submit_optional_backlog(site, "pay")
    assert await late_names(site, DAY_MS + 1_000) == ["pay"]


async def test_frozen_work_gets_a_new_day_after_the_freeze():
    site = await site_with_waiting_work()
    await site.post("/v1/freeze", {})
    assert await late_names(site, 3 * DAY_MS) == []
    await site.post("/v1/unfreeze", {})
    assert await late_names(site, DAY_MS - 1_000) == []
    assert await late_names(site, 2_000) == ["pay", "payout", "receipt"]


async def test_held_work_gets_a_new_day_after_the_hold():
    site = await site_with_waiting_work()
    await site.named("/v1/disable", hold=True)
    assert await late_names(site, 3 * DAY_MS) == ["pay"]
    await site.named("/v1/enable")
    assert await late_names(site, DAY_MS - 1_000) == ["pay"]
    assert await late_names(site, 2_000) == ["pay", "payout", "receipt"]


async def test_a_webhook_is_late_only_if_it_is_declared_as_required():
    endpoints = [BANK | {"name": name} for name in ("a", "b", "c")]
    site = Site()
    daily = {"every_s": 86_400, "origin": site.at(1), "deadline_s": 7 * 86_400}
    await site.apply(
        {"namespace": "demo", "name": "payout", "webhook": {"endpoint": "a"}, **daily}, endpoints=endpoints
    )
    site.due(1)
    await site.post("/v1/jobs", {"namespace": "demo", "id": "b", "webhook": {"endpoint": "b"}})
    await site.post("/v1/jobs", {"namespace": "demo", "id": "c", "webhook": {"endpoint": "c"}, "required": True})
    assert await late_names(site, 2 * DAY_MS) == ["endpoint:c"]


async def test_a_notification_rule_is_never_required():
    site = Site()
    await site.apply(notify=[{"namespace": "demo", "name": "mail", "on": ["failed"], "command": {"argv": ["mail"]}}])
    assert not site.row("mail").spec.is_required


async def test_the_documented_command_closes_all_failures_of_a_queue():
    site = Site()
    for n in range(8):
        site.fail((await site.post("/v1/jobs", JOB | {"id": f"j{n}"}))["run_id"])
    cut_off = site.launch((await site.post("/v1/jobs", JOB))["run_id"])
    site.report(cut_off, CannotTell)
    attest(site, cut_off)
    site.fail((await site.post("/v1/jobs", JOB | {"id": "other", "call": {"task": "mail"}}))["run_id"])
    assert {each["state"] for each in await site.items()} == {"Failed", "Quiesced"}
    states = "--state Failed --state Quiesced --state Cancelled --state Skipped"
    work = "--namespace demo --task pay --one-off --outstanding"
    printed = await site.cli(f"resolve {work} {states} --not-needed --because stale")
    assert (printed.code, "filters select only runs" in printed.err) == (0, False)
    assert [each["job_id"] for each in await site.items()] == ["other"]
