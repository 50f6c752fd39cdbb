"""`fencepost decisions`."""

from tests.support.required import site_with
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
