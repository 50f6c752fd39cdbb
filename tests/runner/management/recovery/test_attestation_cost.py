"""An attestation costs the same, however many other attempts await one."""

from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.tables import queries
from tests.support.large_site import large_site, run_of
from tests.support.management import RECOVERY, decoded
from tests.support.route_requests import STATEMENT
from tests.support.step_meter import metering

BATCH = 50


async def steps_of_one_batch(restored):
    site = await large_site(late=restored)
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.voter.machine.clear_caches()
    attempts = [queries.attempts(site.db, run_of(site, "late", n))[-1] for n in range(BATCH)]
    rows = [{"run_id": each.run_id, "attempt": each.n, "row_revision": each.revision} for each in attempts]
    body = STATEMENT | {"generation": 2, "attempts": rows}
    with metering(site) as meter:
        reply = await site.voter.ask("POST", "/v1/attest/restored/batch", body, principal=RECOVERY, key=site.key())
    assert [each["state"] for each in decoded(reply)["results"]] == ["Quiesced"] * BATCH
    return meter.total.sql_steps


async def test_a_batch_counts_the_slots_of_its_pool_once():
    few, many = await steps_of_one_batch(100), await steps_of_one_batch(600)
    assert (many - few) / 500 < 20
