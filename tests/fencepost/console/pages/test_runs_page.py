"""The Runs page: filters in the URL, pagination, and bulk actions that show their count first."""

import re
import sys
from html import unescape

import pytest

from fencepost.console.dialogs.outcome import Outcome, combine_outcomes, derive_key
from fencepost.console.filters import selection_filter
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.ids import uuid7_ms
from tests.support import incident
from tests.support.console import Console, console
from tests.support.management import KEY, NOW_MS, VIEWER, decoded

DONE, LATE, LOST = (
    Outcome("done", "Done."),
    Outcome("not_done", "Not done.", "The run has ended."),
    Outcome("unknown", "Outcome unknown."),
)


@pytest.fixture(scope="module")
def scenario() -> incident.IncidentDriver:
    return incident.build_incident()


def rows(text: str) -> list[str]:
    body = text.partition("<tbody>")[2].partition("</tbody>")[0]
    return [" ".join(re.sub(r"<[^>]+>", " ", row).split()) for row in body.split("</tr>")[:-1]]


async def test_the_newest_come_first_each_with_its_reason(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        found = rows(await site.get("runs"))
        assert found[0].startswith("03:12:35 Pending ops/rotate-keys")
        assert (
            "03:12:30 Skipped ops/ping 2 occurrences since 03:12 : the run of 03:11:30 had not finished overlap"
            in found
        )
        (failed,) = [row for row in found if "Failed" in row]
        assert failed.startswith("02:00 Failed billing/invoices 9 s worker2 exit 75, after 3 attempts")
        assert "gave up" in failed, "what the command said last"
        (same,) = [row for row in rows(await site.get("schedules/billing/invoices")) if "Failed" in row]
        assert "gave up" in same
        await site.sign_in(VIEWER)
        assert "gave up" not in await site.get("runs")


async def test_query_parameters_filter_runs(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        found = rows(await site.get("runs?schedule=ops/nightly-backup&state=&worker="))
        starts = [row.partition(" ops/nightly-backup")[0] for row in found]
        assert starts == ["02:30 Unknown", "Wed 16 Dec 02:30 Succeeded"]
        assert rows(await site.get("runs?state=Failed")) == [
            row for row in rows(await site.get("runs")) if "Failed" in row
        ]
        only = rows(await site.get("runs?since=2026-12-17T03:30&until=2026-12-17T03:35&in=Europe/Berlin"))
        assert [row.split()[0] for row in only if "ops/nightly-backup" in row] == ["02:30"]
        assert all(row.startswith("02:3") for row in only)


async def test_a_partial_name_matches_or_lists_candidates(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        whole = await site.get("runs?schedule=ops/nightly-backup")
        part = await site.get("runs?schedule=backup")
        assert rows(part) == rows(whole) != []
        assert 'value="ops/nightly-backup"' in part
        assert "act/cancel-all?schedule=ops%2Fnightly-backup" in part
        for page in ("runs", "changes"):
            several = await site.get(f"{page}?schedule=media")
            assert f'href="./{page}?schedule=media%2Fthumbnails">media/thumbnails</a>' in several
            assert "No schedule has “nix” in its name." in await site.get(f"{page}?schedule=nix")
        assert "Cancel all" not in await site.get("runs?schedule=media"), "nobody said yet of what"
        site.voters.unreachable.update({"node1", "node2"})
        assert "Unavailable." in await site.get("runs?schedule=other")


def test_a_time_is_read_in_the_zone_in_which_it_was_typed() -> None:
    asked = {"since": "2026-12-17T03:30", "in": "Europe/Berlin", "worker": " w1 ", "state": ""}
    assert selection_filter(asked) == {"since": "2026-12-17T02:30:00Z", "worker": "w1"}
    assert selection_filter({"since": "yesterday"}) == {"since": "yesterday"}, "the voters say what is wrong with it"


async def test_the_next_page_continues_where_the_previous_one_ended(
    scenario: incident.IncidentDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        whole = rows(await site.get("runs"))
        monkeypatch.setattr(sys.modules["fencepost.console.pages.runs"], "ROWS", "4")
        found, text = list[str](), await site.get("runs?state=")
        while older := re.search(r'href="\./(runs\?[^"]*before=[^"]*)"', text):
            found += rows(text)
            text = await site.get(older[1].replace("&amp;", "&"))
        assert found + rows(text) == whole


async def test_newer_runs_are_offered_without_shifting_the_list(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        text = await site.get("runs?top=2026-12-17T03:00:00Z")
        assert rows(text)[0].startswith("03:00")
        assert re.search(r'id="newer"><a href="[^"]+">4 newer</a>', text)


async def test_cancel_all_confirms_the_number_of_matching_runs(
    scenario: incident.IncidentDriver,
) -> None:
    voters = incident.voters(scenario.db)
    voters[0].owner.answer = OpResult("done", detail={"state": "Cancelled"})
    async with console(voters) as site:
        await site.sign_in()
        question = await site.get("act/cancel-all?schedule=media/transcode")
        assert "Cancel 2 matching runs?" in question
        fields = dict(re.findall(r'name="(\w+)" value="([^"]+)"', question))
        answer = await post_cancel_all(site, **fields, because="wrong rates")
        assert "Cancelled 2 of 2." in answer
        _key_reservation, *cancellations = voters[0].owner.ops
        asked = {op.run_id for op in cancellations}
        listed = decoded(await voters[0].ask("GET", "/v1/runs", schedule="media/transcode", state="Pending"))
        assert asked == {row["run_id"] for row in listed}
        keys = [op.operation.key for op in voters[0].owner.ops]
        await post_cancel_all(site, **fields, because="wrong rates")
        assert [op.operation.key for op in voters[0].owner.ops] == keys * 2, "a repeat requests the same changes"


async def test_rerun_all_covers_failed_runs_except_webhooks() -> None:
    driver = incident.build_incident()
    later = driver.run_occurrence(incident.LONG_NAME, "17T03:12:38", 1, succeeded=False, exit_code=1)
    driver.cancel(driver.runs["sent"])
    voters = incident.voters(driver.db)
    async with console(voters) as site:
        await site.sign_in()
        text = await site.get("runs?state=Failed")
        assert "act/rerun-all?state=Failed" in text
        assert "Rerun all …" not in await site.get("runs"), "only where all that are listed have ended"
        assert "No matching run can be rerun" in await site.get("act/rerun-all?state=Cancelled")
        question = await site.get("act/rerun-all?state=Failed")
        boxes = "".join(f"&{each}=true" for each in re.findall(r'name="(error_\w+)"', question))
        question = await site.get(f"act/rerun-all?state=Failed&has_chosen=true{boxes}")
        assert "Rerun 2 matching runs?" in question
        fields = dict(re.findall(r'name="(\w+)" value="([^"]+)"', question))
        await site.post("act/rerun-all", **fields, because="the bank is back", typed_count="2")
        _key_reservation, *reruns = voters[0].owner.ops
        assert {op.run_id for op in reruns} == {later, driver.runs["failed"]}


async def test_the_last_hour_is_one_click_away(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        text = await site.get("runs?schedule=ops/ping&until=2026-12-17T01:00")
        found = re.findall(r'href="\./(runs\?[^"]*since=[^"]*)">([^<]+)</a>', text)
        links = {words: where for where, words in found}
        assert list(links) == ["1 h", "6 h", "1 d", "3 d"]
        assert unescape(links["1 h"]) == "runs?schedule=ops%2Fping&since=2026-12-17T02%3A12%3A00Z"
        assert 'name="since" value="2026-12-17T02:12"' in await site.get(unescape(links["1 h"]))


async def test_bulk_actions_are_not_offered_without_matches_or_permission(scenario: incident.IncidentDriver) -> None:
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        question = await site.get("act/cancel-all?schedule=billing/invoices")
        assert "No matching work is scheduled, pending or active" in question
        assert "because" not in question
        await site.sign_in(VIEWER)
        assert "Cancel all" not in await site.get("runs")


def test_a_bulk_outcome_is_the_least_certain_of_its_parts() -> None:
    assert combine_outcomes([DONE, DONE]) == Outcome("done", "All 2 done.")
    assert combine_outcomes([DONE, LATE, LATE]) == Outcome("done", "1 of 3 done.", "2 not done: The run has ended.")
    assert combine_outcomes([LATE, LATE]) == Outcome("not_done", "None done.", "2 not done: The run has ended.")
    assert combine_outcomes([DONE, LOST, LATE]) == Outcome(
        "unknown", "1 of 3 unknown.", "1 done. 1 not done: The run has ended."
    )


def test_bulk_changes_get_distinct_keys_with_the_same_timestamp() -> None:
    keys = [derive_key(KEY, f"r{n}") for n in range(50)]
    assert len({*keys, KEY}) == 51
    assert {uuid7_ms(key) for key in keys} == {NOW_MS}


async def post_cancel_all(site: Console, **fields: str) -> str:
    headers = {"Sec-Fetch-Site": "same-origin"}
    async with site.http.post(f"{site.url}act/cancel-all", data=fields, headers=headers) as answer:
        return await answer.text()
