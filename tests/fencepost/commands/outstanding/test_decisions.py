"""`fencepost decisions`."""

import asyncio

import pytest

from fencepost.runner.management.api.outstanding import decision_routes
from tests.support import incident
from tests.support.required import JOB, site_with
from tests.support.undecided import build_incident, submit


async def test_each_item_has_its_cause_and_commands():
    site, expected = await build_incident()
    out = (await site.cli("decisions")).out
    assert out.count(", due ") == len(expected)
    assert f"demo/mail, due {site.at(1)} to {site.at(3)}, 3 times: Skipped (not_succeeded). Its upstream is" in out
    assert f"fencepost backfill demo/mail --from {site.at(1)} --to {site.at(3)} --include-skipped --as-of" in out
    assert "A worker has contradicted its resolution." in (await site.cli("decisions --schedule demo/refund")).out
    assert (await site.cli("decisions --schedule demo/healed")).out == "No matching work awaits a decision."


async def test_an_error_cannot_control_the_terminal():
    site = await site_with()
    run_id = site.launch(await submit(site, "j"))
    site.report(run_id, succeeded=False, reason="raised", tail="\x1b[2Jdeclined", ended_ms=site.clock.now_ms)
    out = (await site.cli("decisions")).out
    assert "[2Jdeclined" in out
    assert "\x1b" not in out


@pytest.mark.parametrize("count", [0, 5])
async def test_streamed_output_has_every_item_and_a_terminal_counts_like_jobs(count, monkeypatch):
    monkeypatch.setattr(decision_routes, "MAX_JUDGED", 2)
    for name in ("JOBS_PER_STEP", "FOLDED_PER_STEP"):
        monkeypatch.setattr(decision_routes, name, 2)
    site = await site_with()
    for n in range(count):
        site.fail((await site.post("/v1/jobs", JOB | {"id": f"j{n}"}))["run_id"])

    async def streamed(*argv, **options):
        return await asyncio.to_thread(incident.cli_output, site.voter, list(argv), streams=True, **options)

    assert await streamed("decisions", "--json") == (await site.cli("decisions --json")).out
    assert await streamed("decisions") == (await site.cli("decisions")).out
    on_terminal = await streamed("decisions", width=120)
    assert (on_terminal.count("5 jobs of demo/pay"), "fencepost rerun" in on_terminal) == (bool(count), False)


async def test_a_terminal_shows_one_error_of_many_namespaces_once():
    site = await site_with()
    for n, error in enumerate(["OSError: refused"] * 3 + ["KeyError: iban"]):
        run_id = site.launch((await site.post("/v1/jobs", JOB | {"namespace": f"t{n}", "id": "j"}))["run_id"])
        site.report(run_id, succeeded=False, reason="raised", tail=error, ended_ms=site.clock.now_ms)
    text = await asyncio.to_thread(incident.cli_output, site.voter, ["decisions"], streams=True, width=120)
    assert [text.count(each) for each in ("OSError", "KeyError", "3 jobs of t", "t3/job:j")] == [1, 1, 1, 1]
