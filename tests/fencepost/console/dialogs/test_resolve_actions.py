"""Resolving one run, a selection and a schedule's range, and where resolutions are shown."""

import re

from fencepost.runner.checkpoint.states.resolution import resolution_of
from fencepost.runner.checkpoint.tables import queries
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields, serve, shop  # noqa: F401 - a fixture
from tests.support.console import console
from tests.support.management import OPERATOR, RECOVERY, TOKENS, VIEWER
from tests.support.occurrences import HOURLY, ScheduleDriver, at

# ruff: noqa: F811 - the fixture is imported


def outcome(shop, run_id):
    found = resolution_of(queries.run(shop.owner.db, run_id))
    return found and found.outcome


async def act(site, name, query, **fields):
    """Open a dialog and submit it, with every further batch. Return the dialog and the last outcome."""
    text = dialog = await site.get(f"act/{name}?{query}")
    while text is dialog or "data-step" in text:
        text = await (await site.post(f"act/{name}", **hidden_fields(text) | {"because": "ticket <7>"} | fields)).text()
    return dialog, text


async def test_a_resolution_is_shown_everywhere_and_can_be_corrected_and_removed(shop):
    run_id = shop.failed[0]
    shop.owner.clock.now_ms += 60_000
    async with serve(shop) as site:
        await site.sign_in()
        dialog, text = await act(site, "resolve", f"run_id={run_id}")
        assert (" checked" in dialog, "undo" in dialog, "Not done." in text) == (False, False, True)
        await act(site, "resolve", f"run_id={run_id}", outcome="done")
        for path in (f"runs/{run_id}", "runs", "jobs", "jobs/show?namespace=shop&id=0"):
            assert "Resolved as done</b> by olga" in await site.get(path), path
        assert re.search("by olga .*“ticket &lt;7&gt;”", await site.get(f"runs/{run_id}"))
        assert "resolved shop/job:0 as done" in await site.get("changes")
        assert "is resolved as done. I have checked" in await site.get(f"act/rerun?run_id={run_id}")
        for decision, expected in (("not_needed", "not_needed"), ("undo", None)):
            dialog, _ = await act(site, "resolve", f"run_id={run_id}", outcome=decision)
            assert ("Correct the resolution" in dialog, outcome(shop, run_id)) == (True, expected)
        assert "removed the resolution of shop/job:0" in await site.get("changes")
    assert queries.run(shop.owner.db, run_id).state.value == "Failed"


async def test_a_selection_is_previewed_and_keeps_an_earlier_resolution(shop):
    query = "state=Failed&namespace=shop&task=charge"
    async with serve(shop) as site:
        await site.sign_in()
        assert "act/resolve-all?" in await site.get(f"runs?{query}")
        await act(site, "resolve", f"run_id={shop.failed[0]}", outcome="done")
        errors = re.findall(r'name="(error_\w+)"', await site.get(f"act/resolve-all?{query}"))
        query += "".join(f"&{name}=true" for name in ("has_chosen", *errors))
        assert "Not done." in (await act(site, "resolve-all", query))[1], "the outcome has no default"
        dialog, text = await act(site, "resolve-all", query, outcome="not_needed")
    assert ("Resolve 5 matching runs?" in dialog, "shop/declined" in dialog) == (True, True)
    assert "Resolved 5 of 5." in text
    assert [outcome(shop, each) for each in (*shop.failed, *shop.others)] == ["done", *["not_needed"] * 4, None, None]


async def test_recovery_staff_cannot_resolve_a_failure_and_rerun_it_with_an_operator_credential(shop):
    run_id = shop.failed[0]
    async with serve(shop) as site:
        await site.sign_in(VIEWER)
        assert "act/re" not in await site.get(f"runs/{run_id}")
        await site.sign_in(RECOVERY)
        text = await site.get(f"runs/{run_id}")
        assert ("act/resolve" in text, "act/rerun" in text) == (False, True)
        dialog, text = await act(site, "rerun", f"run_id={run_id}", credential=TOKENS[OPERATOR].decode())
    assert ("Operator credential" in dialog, "Done." in text) == (True, True)
    assert queries.run(shop.owner.db, run_id).state.value == "Pending"


async def test_a_range_is_previewed_resolved_and_restored():
    driver = ScheduleDriver()
    await driver.apply(HOURLY)
    driver.block(3)
    query = f"schedule=demo/tick&from={at(1)}&to={at(3)}"
    async with console((driver.owner, driver.follower)) as site:
        await site.sign_in()
        assert "Preview" in await site.get(f"act/resolve-range?{query}"), "it first asks for the outcome"
        dialog, text = await act(site, "resolve-range", f"{query}&outcome=done")
        assert ("Resolve 2 occurrences of demo/tick as done?" in dialog, "has a run" in dialog) == (True, True)
        assert "2 occurrences are updated. 1 other is unchanged." in text
        assert "Resolved as done" in await site.get("schedules/demo/tick")
        await act(site, "resolve-range", f"{query}&outcome=undo")
        assert "Resolved as done" not in await site.get("schedules/demo/tick")
