"""A script that runs the commands of outstanding work repeats nothing, and never chooses between two definitions."""

import json
import re

import pytest

from fencepost.errors import Exit
from fencepost.main import main
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access.events import RETENTION_MS
from fencepost.runner.management.advice.rerun.edit_history import MAX_EDITS
from tests.support.item_commands import command_of
from tests.support.required import schedule, site_with
from tests.support.scripted_voter import ScriptedVoter, responds_json, write_operator_config

RECEIPT = schedule("receipt", after="payout")
RERUN = r"`(fencepost rerun [^`]+)`"


def paying(batch, name="payout", command=None, **settings):
    return schedule(name, command={"argv": [name, batch], **(command or {})}, **settings)


async def run_script(site):
    """Do as a script does that ignores cautions. Return the work that ran."""
    rows = json.loads((await site.cli("runs --outstanding --json")).out)
    done = []
    for item in (row["outstanding"] for row in rows):
        if command_of(item) and not item["may_have_run"]:
            assert (await site.cli(command_of(item))).code is Exit.DONE
            done += site.work()
    return done


def target_of(site, run_id):
    run = queries.run(site.db, run_id)
    return queries.verified_target(site.db, run.schedule_id, run.digest)


@pytest.mark.parametrize("is_required", [False, True])
async def test_a_dependant_does_not_rerun_an_upstream_that_was_cut_off(is_required):
    site = await site_with(schedule(required=is_required), RECEIPT)
    site.report(site.launch(site.due(1)), succeeded=False, reason="timeout", ended_ms=site.clock.now_ms)
    assert any(command_of(each) for each in await site.items())
    assert await run_script(site) == []


@pytest.mark.parametrize("is_missed", [False, True])
async def test_an_upstream_does_not_start_a_dependant_whose_work_may_be_done(is_missed):
    site = await site_with(schedule(), RECEIPT)
    site.skip(1, 1) if is_missed else site.fail(site.due(1))
    site.succeed((await site.named("/v1/trigger", "receipt"))["run_id"])
    assert await run_script(site) == []


@pytest.mark.parametrize("is_required", [False, True])
@pytest.mark.parametrize("is_missed", [False, True])
async def test_one_item_of_a_list_has_the_command_of_a_chain(is_missed, is_required):
    others = (RECEIPT, schedule("ledger", after="payout"), schedule("mail", after="receipt"))
    site = await site_with(schedule(required=is_required), *others)
    site.skip(1, 1) if is_missed else site.fail(site.due(1))
    (carrier,) = (each for each in await site.items() if "action" in each)
    assert (carrier["schedule"] == "payout") is is_required
    for options in ("--limit 1", "--limit 2", "--schedule demo/mail", "--not demo/payout --limit 1"):
        items, cursor = [], [""]
        while cursor:
            printed = await site.cli(f"runs --outstanding --json {options} {cursor[0]}")
            items += [row["outstanding"] for row in json.loads(printed.out)]
            cursor = re.findall(r"--before \S+", printed.err)
        assert [command_of(each) for each in items if command_of(each)] == [command_of(carrier)], options
    assert sorted(await run_script(site)) == [("ledger", 1), ("mail", 1), ("payout", 1), ("receipt", 1)]


@pytest.mark.parametrize("is_required", [False, True])
@pytest.mark.parametrize("batch", ["batch-1", "batch-2"])
async def test_after_an_edit_of_the_work_a_person_chooses_the_definition(batch, is_required):
    site = await site_with(paying("batch-1", required=is_required), RECEIPT)
    run_id = site.fail(site.due(1))
    await site.apply(paying("batch-2", command={"env": {"IBAN": "x"}, "timeout_ms": 5_000}, required=is_required))
    assert await run_script(site) == []
    items = await site.items()
    assert not any("action" in each for each in items)
    new, old = re.findall(RERUN, items[0]["note"])
    texts = [(await site.cli(line)).out for line in ("runs --outstanding", f"show {run_id}")[: 1 + is_required]]
    for text in texts:
        assert re.search(r"edited since \(command.argv, command.env\)|First check every reason", text)
        assert set(re.findall(RERUN, text)) == {new, old}
    assert (await site.cli(old if batch == "batch-1" else new)).code is Exit.DONE
    assert (site.work(), target_of(site, run_id).argv) == ([("payout", 1), ("receipt", 1)], ("payout", batch))


async def test_current_is_not_offered_if_it_would_be_refused():
    site = await site_with()
    site.fail(site.due(1))
    await site.apply({key: value for key, value in schedule().items() if key != "command"} | {"call": {"task": "pay"}})
    (item,) = await site.items()
    assert (command_of(item), item["reasons"][-1]["keys"]) == (None, ["command", "call"])
    (command,) = re.findall(RERUN, item["note"])
    assert (await site.cli(command)).code is Exit.DONE


@pytest.mark.parametrize("is_missed", [False, True])
async def test_after_an_edit_of_limits_the_script_runs_the_work_with_them(is_missed):
    site = await site_with(paying("batch-1"))
    site.skip(1, 1) if is_missed else site.fail(site.due(1))
    await site.apply(paying("batch-1", command={"timeout_ms": 5_000, "memory_mib": 64}, retry={"attempts": 2}))
    assert "edited" not in ((await site.items())[0]["action"]["caution"] or "")
    assert await run_script(site) == [("payout", 1)]
    assert target_of(site, *site.run_ids()).timeout_ms == 5_000


@pytest.mark.parametrize("is_renamed", [False, True])
async def test_a_backfill_has_a_caution_only_for_times_before_an_edit(is_renamed):
    site = await site_with(paying("batch-1"))
    site.skip(1, 1)
    await site.apply(paying("batch-2"))
    site.succeed(site.due(2))
    site.skip(3, 3)
    if is_renamed:
        await site.apply(paying("batch-2") | {"name": "wages", "renamed_from": "payout"})
    before, after = await site.items()
    assert [(each["code"], each["keys"]) for each in before["action"]["reasons"]] == [("edited", ["command.argv"])]
    assert (before["verdict"], bool(before["action"]["caution"])) == ("never_launched", True)
    assert (before["may_have_run"], after["action"]["caution"]) == (False, None)
    assert "edited since (command.argv)" in (await site.cli(f"{command_of(before)} --dry-run")).out


@pytest.mark.parametrize("hidden_by", ["other edits", "a deletion", "age"])
async def test_a_backfill_has_a_caution_if_the_audit_log_may_lack_an_edit(hidden_by):
    site = await site_with(paying("batch-1"))
    site.skip(1, 1)
    if hidden_by == "other edits":
        for n in range(MAX_EDITS):
            await site.apply(paying("batch-1", command={"timeout_ms": 1_000 + n}))
    elif hidden_by == "a deletion":
        await site.named("/v1/delete")
    else:
        site.clock.now_ms += RETENTION_MS + 1
    await site.apply(paying("batch-1" if hidden_by == "age" else "batch-2"))
    assert "may have been edited since" in (await site.items())[0]["action"]["caution"]


async def test_the_command_of_an_upstream_has_a_caution_after_an_edit_of_its_dependant():
    site = await site_with(schedule("load"), paying("batch-1", after="load", required=False))
    site.skip(1, 1, name="load")
    await site.apply(paying("batch-2", after="load", required=False))
    (item,) = await site.items()
    (edit,) = item["action"]["reasons"]
    assert (edit["dependants"], edit["keys"], edit["text"] in item["action"]["caution"]) == (
        ["demo/payout"],
        ["command.argv"],
        True,
    )


@pytest.mark.parametrize("count", [0, 2])
def test_a_pipe_gets_the_number_of_unfinished_runs_unless_it_is_zero(count, tmp_path, capfd):
    unfinished = responds_json(200, {"count": count, "unknown": 0, "is_capped": False})
    with ScriptedVoter(unfinished, responds_json(200, [])) as voter:
        assert main(["runs", "--outstanding", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert capfd.readouterr().err == ("fencepost: 2 other required runs are unfinished\n" if count else "")
