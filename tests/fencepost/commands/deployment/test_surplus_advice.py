"""What a person is shown about a daily payment that was made at 06:00, and that release 0.12.0 then moved to 07:00."""

import asyncio
import json

import pytest

from tests.support.console import console
from tests.support.deployments import Site, hourly
from tests.support.occurrences import hour_of
from tests.support.recovering import UNNEEDED, Person


def moved_payment(tmp_path, **settings):
    """The edit also changes the work, so that the skip is outstanding."""
    site = Site(tmp_path)
    keys, receipt = {"idempotent": False, "required": False} | settings, hourly("receipt", after="tick", required=False)
    site.send(hourly("tick", "pay-6", cron="0 6 * * *", **keys), receipt)
    site.advance(6, work=True)
    site.move_as_0_12(hourly("tick", "pay-7", cron="0 7 * * *", **keys), receipt)
    return site


@pytest.mark.parametrize("settings", [{}, {"max_runs": 2}])
def test_the_list_of_schedules_has_the_time_that_runs_next(tmp_path, settings):
    site = moved_payment(tmp_path, **settings)
    listed = {row["name"]: [6, hour_of(row["next"]["at"])] for row in json.loads(site.cli("schedules --json"))}
    site.advance(7, 31, work=True)
    assert listed == site.launched


def test_the_skip_gets_the_general_caution_and_no_command_that_runs_it(tmp_path):
    site = moved_payment(tmp_path)
    site.advance(7)
    (row,) = json.loads(site.cli("runs --outstanding --json"))
    item = row["outstanding"]
    assert (item["verdict"], item["may_have_run"], "action" in item) == ("may_have_run", True, False)


def test_the_console_does_not_call_it_required(tmp_path):
    site = moved_payment(tmp_path)
    site.advance(7)

    async def overview():
        async with console((site.owner, site.follower)) as browser:
            await browser.sign_in()
            return await browser.get()

    text = asyncio.run(overview())
    assert "1 run is outstanding" in text
    assert "Required work" not in text


def test_recover_does_not_offer_the_extra_run(tmp_path):
    site = moved_payment(tmp_path)
    site.advance(7)
    ((_, choices),) = Person(site.owner, *UNNEEDED).asked()
    assert "run" not in choices
    assert json.loads(site.cli("runs --outstanding --json")) == []


def test_the_change_of_times_is_evidence_for_the_whole_chain(tmp_path):
    site = moved_payment(tmp_path)
    site.advance(7)
    (row,) = json.loads(site.cli("runs --outstanding --json"))
    retimings = [each for each in row["outstanding"]["reasons"] if each["code"] == "unrecorded" and "at" in each]
    assert ["demo/receipt" in each.get("dependants", ()) for each in retimings] == [False, True]
