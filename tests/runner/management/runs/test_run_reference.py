"""A run by the last digits of its id, or as the latest of its schedule."""

import pytest

from fencepost.runner.management.api.runs import run_reference
from tests.support.inserted_rows import insert_run, insert_schedule, spec
from tests.support.management import NOW_MS, OPERATOR, TENANT, Voter, cluster, decoded

ENDED = "01a281d5-c440-8111-92d6-d7e144518eb0"
OPEN = "01a281d6-c440-8111-92d6-00004451ffff"
TWIN = "01a281ff-0000-8111-92d6-ffff44518eb0"  # ends as ENDED does


async def asked(voter: Voter, named: str, status: int = 200, **of: object) -> str:
    reply = await voter.ask("GET", f"/v1/runs/{named.replace('/', '%2F')}", principal=of.get("principal", OPERATOR))
    assert reply.status == status, reply.body
    return str(decoded(reply)["run_id" if status == 200 else "detail"])


@pytest.fixture
def owner() -> Voter:
    owner, _ = cluster()
    for row in (spec(), spec("ops", "backup"), spec("ops", "idle")):
        insert_schedule(owner.db, row)
    insert_run(owner.db, ENDED, spec(), NOW_MS)
    insert_run(owner.db, OPEN, spec(), NOW_MS + 1, "Active")
    return owner


@pytest.mark.parametrize("at_once", [1, 2, 5_000])
async def test_a_short_id_resolves_regardless_of_run_count(
    owner: Voter, monkeypatch: pytest.MonkeyPatch, at_once: int
) -> None:
    monkeypatch.setattr(run_reference, "BATCH_SIZE", at_once)
    for n in range(5):
        insert_run(owner.db, f"01a281d4-0000-8000-8000-00000000000{n}", spec(), NOW_MS - 1 - n)
    for named in (ENDED, "44518eb0", "44518EB0", "d7e144518eb0", "92d6-d7e144518eb0"):
        assert await asked(owner, named) == ENDED
    assert await asked(owner, "4451ffff") == OPEN
    for unknown in ("44518eb1", "4518eb0", "demo", "44518eb0%"):
        assert "There is no run" in await asked(owner, unknown, 404)


async def test_an_ambiguous_short_id_lists_all_matches(owner: Voter) -> None:
    insert_run(owner.db, TWIN, spec("ops", "backup"), NOW_MS + 2, "Failed")
    message = await asked(owner, "44518eb0", 409)
    assert message == (
        f"2 runs end in 44518eb0: {ENDED} (demo/tick, 2026-01-01T00:00:00Z, Succeeded);"
        f" {TWIN} (ops/backup, 2026-01-01T00:00:00.002000Z, Failed). Give more digits."
    )
    assert await asked(owner, "ffff44518eb0") == TWIN
    assert await asked(owner, "44518eb0", principal=TENANT) == ENDED, "runs of others are not there for a tenant"
    assert "There is no run" in await asked(owner, "ffff44518eb0", 404, principal=TENANT)


async def test_a_schedule_name_resolves_to_its_latest_run(owner: Voter) -> None:
    insert_run(owner.db, "01a281ff-0000-8111-92d6-00000000000a", spec(), NOW_MS + 3, "Skipped")
    assert await asked(owner, "demo/tick") == OPEN, "what was skipped did not run"
    assert "No run of ops/idle is retained" in await asked(owner, "ops/idle", 404)
    assert "There is no schedule" in await asked(owner, "ops/nothing", 404)
    assert "There is no schedule" in await asked(owner, "ops/idle", 404, principal=TENANT)
