"""The first page names the group that an unconfirmed run blocks."""

import pytest

from fencepost.models.definitions import PerGroupBody, PoolBody
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.management.definitions.pool import pool_spec
from fencepost.worker.protocol import CannotTell
from tests.support import incident
from tests.support.checkpoint import owned_checkpoint
from tests.support.console import console
from tests.support.jobs import submit
from tests.upgrades.scenario_steps import launch


@pytest.mark.parametrize(("on_unknown", "limit"), [("hold", 1), ("release", 1), ("hold", 2)])
async def test_the_card_of_an_unknown_run_names_its_group_if_that_is_full(on_unknown, limit):
    driver = owned_checkpoint()
    driver.do(Apply(driver.operation(), (pool_spec(PoolBody("default", per_group=PerGroupBody(limit=limit))),), ()))
    run_id = submit(driver, group="<org-7>", on_unknown=on_unknown).detail["run_id"]
    launch(driver, run_id)
    driver.report(CannotTell, run_id, evidence="no row")
    async with console(incident.voters(driver.db)) as site:
        blocks = (await (await site.sign_in()).text()).partition("<dt>Blocks</dt>")[2].partition("</dd>")[0]
    assert ("default" in blocks, "&lt;org-7&gt;" in blocks) == (True, limit == 1)
