"""A printed rerun, redelivery or backfill runs only while the facts behind it hold."""

import re

import pytest

from fencepost.errors import Exit, InputError
from fencepost.models.rerun.marks import Mark
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.apply.rerun.reopen import check_rerun
from fencepost.runner.checkpoint.ops import Acquire, Command, encode
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.management_ops import Operation, Rerun, RewindClock
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.outstanding.outstanding_items import describe_if_outstanding
from tests.support.costs import counting
from tests.support.management import decoded
from tests.support.required import BANK, DAY_MS, JOB, Site, schedule, site_with

COMMAND = r"fencepost (?:rerun|backfill|redeliver) [^`\n]+"
PAYOUT = schedule(idempotent=False)
REPORT = schedule("report", after="payout", required=False)
ARCHIVE = schedule("archive", after="report", required=False)
both_verbs = pytest.mark.parametrize("verb", ["rerun", "backfill"])


async def printed(site, line="runs --outstanding"):
    result = await site.cli(line)
    return re.findall(COMMAND, f"{result.out}\n{result.err}")


async def offered(verb, *schedules):
    """Return a site whose payout of minute 1 is outstanding, and the command that it prints."""
    site = await site_with(*(schedules or (PAYOUT, REPORT, ARCHIVE)))
    if verb == "rerun":
        site.fail(site.due(1))
    else:
        site.skip(1, 1)
    (command,) = await printed(site)
    assert command.split()[1] == verb
    return site, command


def pending(site):
    return [each for (each,) in site.db.execute("SELECT run_id FROM runs WHERE state = 'Pending' ORDER BY run_id")]


async def do(site, line):
    result = await site.cli(line)
    assert result.code is Exit.DONE, result
    return result


async def assert_refused(site, command, change):
    before = pending(site)
    result = await site.cli(command)
    assert (result.code, pending(site)) == (Exit.REFUSED, before), result
    assert re.search(f"out of date: .*{change}", result.err), result.err
    return result


async def trigger(site, name="payout"):
    site.clock.now_ms += 1
    return (await site.named("/v1/trigger", name))["run_id"]


# ---- what outdates a mark


async def queued(site, command):
    await do(site, command)


async def failed_again(site, command):
    await do(site, command)
    site.fail(*pending(site))


async def succeeded(site, command):
    await do(site, command)
    site.work()


async def resolved(site, _):
    await do(site, (await site.items())[0]["resolve_command"].replace("TEXT", "checked"))


async def resolved_and_undone(site, _):
    line = (await site.items())[0]["resolve_command"].replace("TEXT", "checked")
    await do(site, line)
    await do(site, line.replace("--done", "--undo"))


async def edited_and_rolled_back(site, _):
    await site.apply(PAYOUT | {"command": {"argv": ["other"]}})
    await site.apply(PAYOUT)


async def revived(site, _):
    for name in ("archive", "report", "payout"):
        await site.named("/v1/delete", name)
    await site.apply(PAYOUT)


async def triggered(site, _):
    await trigger(site)


async def triggered_and_pruned(site, _):
    run_id = site.succeed(await trigger(site))
    site.prune(40 * DAY_MS)
    assert run_id not in site.run_ids()


async def triggered_downstream(site, _):
    site.succeed(await trigger(site, "archive"))


async def edited_downstream(site, _):
    await site.apply(REPORT | {"command": {"argv": ["other"]}})


async def restored(site, _):
    restore(site.db, Restore(2, site.clock.now_ms, "Rita", "all gone"))
    site.live.machine.clear_caches()
    site.clock.now_ms += 3_600_000


CHANGES = {
    queued: "another attempt",
    failed_again: "another attempt",
    succeeded: "another attempt",
    resolved: "has been resolved",
    resolved_and_undone: "its resolution changed",
    edited_and_rolled_back: "demo/payout has been created, edited",
    revived: "or revived",
    triggered: "a manual run of demo/payout",
    triggered_and_pruned: "history of demo/payout",
    triggered_downstream: "a manual run of demo/archive",
    edited_downstream: "demo/report has been created, edited",
    restored: "restored from a backup",
}


@both_verbs
@pytest.mark.parametrize("change", CHANGES)
async def test_a_command_does_nothing_after_its_facts_change(verb, change):
    site, command = await offered(verb)
    await change(site, command)
    refusal = await assert_refused(site, command, CHANGES[change])
    await do(site, re.search("for the current advice, see `(.*)`", refusal.err)[1])
    for fresh in await printed(site):
        await do(site, fresh)


@both_verbs
async def test_a_command_from_friday_works_on_monday(verb):
    payout = PAYOUT | {"keep": 1, "retention_s": 3_600}
    site, command = await offered(verb, payout, REPORT, schedule("other"))
    site.skip(2, 3)  # this extends the skipped range
    for minute in (4, 5, 6):
        site.due(minute)
        site.work()
    await do(site, f"resolve demo/payout --from {site.at(3)} --to {site.at(3)} --done --because checked")
    await site.apply(payout, REPORT)
    await site.named("/v1/disable")
    await site.named("/v1/enable")
    site.succeed(await trigger(site, "other"))
    site.live.commit(Acquire("node1"))
    site.prune(3 * DAY_MS)
    await do(site, command)
    assert [each for each in site.work() if each[0] == "payout"] == [("payout", 1)]


@pytest.mark.parametrize("how", ["next occurrence", "earlier occurrence", "resolution"])
async def test_the_rerun_of_a_manual_run_is_outdated_when_an_occurrence_pays(how):
    site = await site_with(PAYOUT)
    earlier = site.fail(site.due(1))
    manual = site.fail(await trigger(site))
    (command,) = [each for each in await printed(site) if manual in each]
    if how == "next occurrence":
        site.succeed(site.due(2))
    elif how == "earlier occurrence":
        await do(site, f"rerun {earlier}")
        site.work()
    else:
        await do(site, f"resolve {earlier} --done --because checked")
    await assert_refused(site, command, "a scheduled run of demo/payout has succeeded")
    fresh = [each for each in await printed(site) if manual in each]
    if how == "earlier occurrence":  # it has the manual run's period
        assert fresh == []
        fresh = [f"rerun {manual} --succeeded"]
    await do(site, *fresh)
    assert pending(site) == [manual]


@pytest.mark.parametrize("keep", [1, 100])
async def test_a_frequent_schedule_does_not_keep_outdating_the_rerun_of_a_manual_run(keep):
    site = await site_with(PAYOUT | {"keep": keep})
    manual = site.fail(await trigger(site))
    for minute in (1, 2, 3):
        site.succeed(site.due(minute))
    site.prune(0)
    (command,) = await printed(site)
    for minute in (4, 5):
        site.succeed(site.due(minute))
    site.prune(0)
    await do(site, command)
    assert pending(site) == [manual]


@both_verbs
async def test_a_clock_rewind_neither_outdates_a_mark_nor_makes_it_valid_again(verb):
    site, command = await offered(verb, PAYOUT)

    def rewind():
        site.clock.now_ms += DAY_MS
        assert site.live.commit(RewindClock(Operation("op", site.key(), "d"), site.at_ms(1) + 1)).detail["finished"]
        site.clock.now_ms = site.at_ms(1) + 1

    rewind()
    await failed_again(site, command)
    rewind()
    await assert_refused(site, command, "another attempt")


async def test_a_rerun_is_outdated_by_a_rename_or_removal():
    site, command = await offered("rerun", PAYOUT)
    await site.apply(PAYOUT | {"name": "pay", "renamed_from": "payout"})
    await assert_refused(site, command, "demo/pay has been created, edited")
    (command,) = await printed(site)
    await site.named("/v1/delete", "pay")
    await assert_refused(site, command, "demo/pay has been removed")


@pytest.mark.parametrize("line", ["rerun {}", "resolve {} --done --because checked"])
async def test_a_change_of_an_earlier_manual_run_outdates_a_command(line):
    site = await site_with(PAYOUT)
    manual = site.fail(await trigger(site))
    (command,) = await printed(site, f"show {site.fail(site.due(1))}")
    await do(site, line.format(manual))
    await assert_refused(site, command, "a manual run of demo/payout")


async def test_a_dependants_rerun_is_outdated_by_new_times_upstream():
    site = await site_with(PAYOUT, REPORT | {"required": True})
    site.succeed(site.due(1))
    site.fail(*pending(site))
    (command,) = await printed(site)
    await site.apply(PAYOUT | {"cron": "*/2 * * * *"})
    await assert_refused(site, command, "demo/payout has been created, edited")


@pytest.mark.parametrize("is_undone", [False, True])
async def test_a_resolved_dependant_counts_only_once_the_command_would_start_it(is_undone):
    site, first = await offered("rerun")
    resolve = f"resolve demo/report --from {site.at(1)} --to {site.at(1)} --because checked"
    site.succeed(await trigger(site, "report"))
    await do(site, f"{resolve} --done")
    if is_undone:
        (command,) = await printed(site)
        await do(site, f"{resolve} --undo")
        await assert_refused(site, command, "demo/report has been resolved")
    else:
        await do(site, first)
        assert site.work() == [("payout", 1)]


async def test_a_dependant_whose_run_was_skipped_counts_for_the_caution_as_for_the_mark():
    site = await site_with(schedule(), REPORT)
    payout = site.succeed(site.due(1))
    (report,) = pending(site)
    site.clock.now_ms = queries.run(site.db, report).start_deadline_ms + 1
    site.live.commit(CloseOp(report))
    mark = (await site.get(f"/v1/runs/{payout}"))["mark"]
    site.succeed(await trigger(site, "report"))

    await assert_refused(site, f"rerun {payout} --succeeded --as-of {mark}", "a manual run of demo/report")
    result = await do(site, f"rerun {payout} --succeeded")
    assert site.work() == [("payout", 1), ("report", 1)]
    assert "starts demo/report: Manual run" in result.out + result.err


async def test_a_run_that_is_resolved_while_its_list_is_rendered_gets_no_command():
    site = await site_with(PAYOUT)
    listed = queries.run(site.db, site.fail(site.due(1)))
    await do(site, f"resolve {listed.run_id} --not-needed --because refunded")
    item = describe_if_outstanding(site.db, listed, lambda *_: False, site.live.version)
    assert item.offered_command is None
    assert "It changed" in item.note


async def test_a_backfill_whose_run_was_pruned_is_refused_even_with_an_override():
    site, command = await offered("backfill", PAYOUT)
    await succeeded(site, command)
    site.prune(40 * DAY_MS)
    assert not site.run_ids()
    await assert_refused(site, f"{command} --force", "history of demo/payout")


async def test_the_backfill_of_a_pause_is_outdated_by_a_resolution_that_left_no_record():
    site = await site_with(schedule(required=False))
    await site.named("/v1/disable")
    site.clock.now_ms = site.at_ms(2)
    await site.named("/v1/enable")
    span = f"demo/payout --from {site.at(1)} --to {site.at(1)}"
    (command,) = await printed(site, f"why {span}")
    await do(site, f"resolve {span} --done --because checked")
    await assert_refused(site, command, "has been resolved")
    await do(site, f"resolve {span} --undo --because checked")
    await assert_refused(site, command, "history of demo/payout")


async def test_each_command_of_a_list_runs_once_in_any_order():
    hook = schedule("hook", webhook={"endpoint": "bank"}, retry={"attempts": 1})
    site = await site_with(PAYOUT, hook, endpoints=[BANK])
    await site.post("/v1/jobs", JOB | {"retry": {"attempts": 1}})
    site.fail(*pending(site))
    site.fail(site.due(1))
    site.skip(2, 3)
    site.fail(site.due(4))
    site.report(
        site.launch(site.due(4, "hook")), succeeded=False, reason="http", http_status=400, ended_ms=site.clock.now_ms
    )
    commands = await printed(site)
    assert sorted(each.split()[1] for each in commands) == ["backfill", "redeliver", "rerun", "rerun", "rerun"]
    for command in reversed(commands):
        await do(site, command)
    assert len(pending(site)) == 6
    for command in commands:
        await assert_refused(site, command, "another attempt")


async def test_the_backfill_that_an_apply_prints_is_not_outdated_by_that_apply():
    early = schedule(cron="0 6 * * *")
    site = Site()

    async def deploy(definition, **query):
        return await site.post(
            "/v1/apply", {"schedules": [definition]}, prune="true", source="file", set="shop", **query
        )

    await deploy(early)
    site.succeed(site.due(60 * 6))
    await deploy(schedule("other"))
    site.clock.now_ms = site.at_ms(36 * 60)
    preview = " ".join((await deploy(early, dry_run="true"))["warnings"])
    assert re.findall(COMMAND, preview) == []
    assert "run the backfill that the apply prints" in preview
    (command,) = re.findall(COMMAND, " ".join((await deploy(early))["warnings"]))
    await failed_again(site, command)
    await assert_refused(site, command, "another attempt")


# ---- one commit


async def test_the_state_machine_sees_a_change_that_is_earlier_in_the_same_command():
    site = await site_with(PAYOUT)
    run_ids = [site.fail(await trigger(site)), site.fail(site.due(1))]
    head = queries.head(site.db)
    mark = Mark(head.generation, head.revision)
    ops = tuple(Rerun(Operation("op", site.key(), "d"), each, mark=mark) for each in (run_ids[0], *run_ids))
    command = Command(site.live.version, head.epoch, head.revision, site.clock.now_ms, "node1", ops)
    results = site.live.machine.apply(site.db, encode(command)).results
    assert [each.detail.get("change", each.kind) for each in results] == ["done", "attempt", "manual_run"]


@both_verbs
async def test_a_retry_under_the_same_key_gets_its_first_result(verb):
    site, command = await offered(verb)
    line = f"{command} --key {site.key()}"
    await failed_again(site, line)
    await do(site, line)
    assert not pending(site)


# ---- bulk


async def bulk_command(site):
    mark = (await site.get("/v1/matches", action="rerun"))["mark"]
    return f"rerun --schedule demo/payout --may-have-run --as-of {mark}"


async def test_a_bulk_rerun_passes_over_changed_runs_and_counts_them():
    site = await site_with()
    untouched, *changed = (site.fail(site.due(minute)) for minute in (1, 2, 3))
    command = await bulk_command(site)
    for run_id in changed:
        await failed_again(site, f"rerun {run_id}")
    preview, result = await site.cli(f"{command} --dry-run"), await site.cli(command)
    assert (result.code, pending(site)) == (Exit.REFUSED, [untouched])
    for each in (preview, result):
        assert f"left 2 runs, such as {changed[0]}: the advice is out of date" in each.err


async def test_a_bulk_rerun_of_manual_runs_does_not_outdate_itself_but_does_outdate_a_second_paste():
    site = await site_with()
    run_ids = []
    for _ in range(3):  # each in a period of its own
        site.clock.now_ms += DAY_MS
        run_ids.append(site.fail(await trigger(site)))
    first, *rest = run_ids
    command, key = await bulk_command(site), site.key()
    batch = {"run_ids": [first], "mark": command.split()[-1], "may_have_run": True}
    await site.voter.ask("POST", "/v1/rerun/batch", batch, key=key)  # the command is interrupted here
    site.fail(first)
    await assert_refused(site, command, "a manual run")
    await do(site, f"{command} --key {key}")
    assert pending(site) == rest


async def test_the_cost_of_a_marked_rerun_does_not_grow_with_the_earlier_ones_of_its_bulk_command():
    site = await site_with()
    run_ids = [site.fail(await trigger(site)) for _ in range(200)]
    head, steps = queries.head(site.db), []
    for run_id in run_ids:
        op = Rerun(Operation("op", site.key(), "d"), run_id, mark=Mark(head.generation, head.revision), bulk_key="b")
        with counting(site.db) as cost:
            assert check_rerun(Commit.read_only(site.db, 0, site.live.version), op) is None
        steps.append(cost.steps)
        site.live.commit(op)
    assert sum(steps[-50:]) < 1.5 * sum(steps[:50])


# ---- interfaces and versions


@both_verbs
async def test_every_interface_prints_the_same_command_with_a_mark(verb):
    site = Site()
    await site.apply(PAYOUT)
    run_id = site.fail(site.due(1)) if verb == "rerun" else site.skip(1, 1)
    (item,) = await site.items()
    command = item["action"]["command"]
    assert re.fullmatch(rf"fencepost {verb} .* --as-of g1r\d+", command)
    for line in ("runs --outstanding", f"show {run_id}" if run_id else "why demo/payout"):
        assert await printed(site, line) == [command], line
    await do(site, command)


@pytest.mark.parametrize("line", ["rerun {run}", "rerun --schedule demo/payout", "backfill {span} --include-skipped"])
@pytest.mark.parametrize("mark", ["g1r{}0", "g2r{}"])
async def test_a_mark_that_cannot_be_checked_is_never_ignored(line, mark):
    site = Site()
    await site.apply(schedule())
    line = line.format(run=site.fail(site.due(1)), span=f"demo/payout --from {site.at(2)} --to {site.at(2)}")
    site.skip(2, 2)
    result = await site.cli(f"{line} --as-of {mark.format(queries.head(site.db).revision)}")
    assert (result.code, pending(site), "not from this cluster" in result.err) == (Exit.REFUSED, [], True), result


async def test_requests_that_cannot_check_a_mark_reject_it():
    site = await site_with()
    for line in ("cancel --namespace demo", "rerun r --state Pending", "redeliver --endpoint a/b --since 2026-01-01"):
        with pytest.raises(InputError, match=r"^--as-of"):
            await site.cli(f"{line} --as-of g1r1")
    for line in ("rerun r --as-of g1r", f"backfill a/b --from {site.at(0)} --to {site.at(0)} --as-of ''"):
        with pytest.raises(InputError, match="copy the whole mark"):
            await site.cli(line)
    assert (await site.voter.ask("GET", "/v1/matches", action="rerun", mark="g1r")).status == 400
    mark_as_moment = await site.voter.ask("GET", "/v1/matches", action="rerun", as_of="g1r1")
    assert "as_of is 'g1r1'" in decoded(mark_as_moment)["detail"]
    assert (await site.voter.ask("GET", "/v1/matches", action="cancel", mark="g1r1")).status == 400
    assert (await site.send("/v1/redeliver", {"endpoint": "a/b", "since": site.at(0), "mark": "g1r1"})).status == 400


@pytest.mark.parametrize("settings", [{}, {"idempotent": False}])
async def test_a_rerun_without_a_mark_still_runs_and_under_false_warns_of_its_own_attempts(settings):
    site, command = await offered("rerun", schedule(**settings))
    await failed_again(site, command)
    line = f"{command.partition(' --as-of')[0]} --key {site.key()}"
    result = await do(site, line)
    assert "may have run, wholly or in part" in result.out + result.err
    assert site.work() == [("payout", 1)]
    assert "succeeded" not in str(await do(site, line)), "a retry does not warn of the attempt that it started"


@both_verbs
async def test_a_marked_command_does_not_repeat_the_caution_that_it_was_printed_with(verb):
    site, _ = await offered(verb)
    site.clock.now_ms += 2 * 86_400_000  # a manual run of the same period would need an override
    site.succeed(await trigger(site))
    assert "Manual run" in (await site.items())[0]["action"]["caution"]
    assert " may " not in str(await do(site, *await printed(site)))
