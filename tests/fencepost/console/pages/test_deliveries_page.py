"""The Deliveries page: endpoint health, undelivered webhooks and redelivery."""

import re
import sys
from datetime import UTC, datetime
from typing import Any

import pytest

from fencepost.console.panels.endpoint_rows import OFF, UNUSED, endpoint_rows, last_response
from fencepost.models.deliveries import DeliveryForm, EndpointForm
from fencepost.runner.checkpoint.ops.management_ops import Redeliver
from fencepost.runner.checkpoint.ops.schedule_ops import EnableEndpoint
from fencepost.runner.schedule_spec import Every, Retry
from tests.support import incident, payouts
from tests.support.console import console
from tests.support.management import VIEWER
from tests.support.responses import build
from tests.support.rows import endpoint as rigged_endpoint

REFUSED = {"succeeded": False, "reason": "http", "exit_code": None, "http_status": 503}


@pytest.fixture(scope="module")
def failed_deliveries() -> incident.IncidentDriver:
    """Return a bad night in which, besides, two of three deliveries to media/cdn failed for good."""
    scenario = incident.build_incident()
    scenario.apply(scenario.define_schedule("media/resize", Every(60), webhook="cdn", retry=Retry(attempts=1)))
    scenario.run_occurrence("media/resize", "17T03:14:00", 1, **REFUSED)
    scenario.run_occurrence("media/resize", "17T03:15:00", 1)
    scenario.runs["failed"] = scenario.run_occurrence("media/resize", "17T03:16:00", 1, **REFUSED)
    return scenario


def endpoint(name: str, state: str = "well", **more: Any) -> EndpointForm:
    about = {
        "failures": 0,
        "http_status": None,
        "under_way": 0,
        "waiting": 0,
        "next_try": None,
        "says": None,
        "used": True,
    }
    return build(
        EndpointForm,
        {"namespace": "media", "name": name, "url": "https://cdn.example", "state": state, **about, **more},
    )


def rows(text: str, part: str) -> list[str]:
    body = text.partition(f'id="{part}"')[2].partition("<tbody>")[2].partition("</tbody>")[0]
    return [" ".join(re.sub(r"<[^>]+>", " ", row).split()) for row in body.split("</tr>")[:-1]]


def test_failing_endpoints_are_listed_first() -> None:
    found = endpoint_rows(
        [
            endpoint("a"),
            endpoint("b", failures=1, http_status=503),
            endpoint("c", "off", says="it answered 410"),
            endpoint("d", "failing", says="5 tries in a row failed", next_try="2026-12-17T03:12:00Z"),
            endpoint("f", used=False),
            endpoint("e", url={"secret": "cdn-url"}, failures=2, next_try="2026-12-17T03:13:00Z"),
        ],
        datetime(2026, 12, 17, 3, 12, 40, tzinfo=UTC),
    )
    assert [(each.name, each.label, each.detail) for each in found] == [
        ("media/c", "Disabled", OFF.format("410 Gone for two runs")),
        ("media/d", "Failing", "5 tries in a row failed"),
        ("media/a", "Healthy", None),
        ("media/b", "Unsteady", "the last try failed with HTTP 503"),
        ("media/e", "Unsteady", "the last try failed without a response"),
        ("media/f", "Unused", UNUSED),
    ]
    assert found[-2].url == "secret cdn-url"
    assert [each.next_try for each in found] == [*[None] * 4, "2026-12-17T03:13:00Z", None], "others are due"


def test_a_deliverys_response_is_described() -> None:
    assert last_response(build(DeliveryForm, {"last_answer": "HTTP 503", "reason": None})) == "HTTP 503"
    assert (
        last_response(build(DeliveryForm, {"last_answer": None, "reason": "missed_window"}))
        == "its deadline had passed before it was sent"
    )
    assert last_response(build(DeliveryForm, {"last_answer": "no_answer", "reason": "x"})) == "no answer"
    assert last_response(build(DeliveryForm, {"last_answer": None, "reason": None})) == ""


async def test_the_page_lists_undelivered_webhooks_with_reasons(failed_deliveries: incident.IncidentDriver) -> None:
    async with console(incident.voters(failed_deliveries.db), now_ms=lambda: failed_deliveries.now_ms) as site:
        await site.sign_in()
        text = await site.get("deliveries")
        assert "The last try failed at 1 endpoint" in text
        cdn, pager = rows(text, "endpoints")
        assert cdn.startswith(
            "media/cdn https://ledger.example/… Unsteady the last try failed with HTTP 503. 1 waiting"
        )
        assert pager.startswith("ops/pager https://ledger.example/… Healthy 1 waiting")
        assert rows(text, "deliveries") == [
            "03:16 Failed media/resize to cdn: HTTP 503 Redeliver …",
            "03:14 Failed media/resize to cdn: HTTP 503 Redeliver …",
            "03:00 Pending media/thumbnails to cdn: HTTP 503. Its next try is due; expires Fri 18 Dec 03:00",
            "02:41:07 Pending ops/on-call to pager. Its next try is due; expires Fri 18 Dec 02:41:07",
        ]


async def test_a_delivery_that_is_not_retried_shows_why() -> None:
    scenario = incident.build_incident()
    scenario.db.execute("UPDATE endpoints SET off = 1 WHERE name = 'pager'")
    scenario.db.execute(
        "UPDATE endpoints SET rests_until_ms = ? WHERE name = 'cdn'", (scenario.now_ms + 2 * 86_400_000,)
    )
    async with console(incident.voters(scenario.db), now_ms=lambda: scenario.now_ms) as site:
        await site.sign_in()
        assert rows(await site.get("deliveries?state=Pending"), "deliveries") == [
            "03:00 Pending media/thumbnails to cdn: HTTP 503. No retry before its deadline; expires Fri 18 Dec 03:00",
            "02:41:07 Pending ops/on-call to pager. Its endpoint is disabled; expires Fri 18 Dec 02:41:07",
        ]


async def test_query_parameters_filter_deliveries(
    failed_deliveries: incident.IncidentDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with console(incident.voters(failed_deliveries.db), now_ms=lambda: failed_deliveries.now_ms) as site:
        await site.sign_in()
        assert rows(await site.get("deliveries?state=Succeeded"), "deliveries") == [
            "03:15 Succeeded media/resize to cdn"
        ]
        only = rows(await site.get("deliveries?endpoint=ops/pager"), "deliveries")
        assert [row.split()[0] for row in only] == ["02:41:07"]
        assert "No undelivered" not in await site.get("deliveries?endpoint=ops/nobody")
        monkeypatch.setattr(sys.modules["fencepost.console.pages.deliveries"], "ROWS", "1")
        found, text = list[str](), await site.get("deliveries?state=Failed")
        while older := re.search(r'href="\./(deliveries\?[^"]*before=[^"]*)"', text):
            found += rows(text, "deliveries")
            text = await site.get(older[1].replace("&amp;", "&"))
        assert [row.split()[0] for row in found] == ["03:16", "03:14"]


async def test_redeliver_all_confirms_the_number_of_failed_deliveries(
    failed_deliveries: incident.IncidentDriver,
) -> None:
    voters = incident.voters(failed_deliveries.db)
    async with console(voters, now_ms=lambda: failed_deliveries.now_ms) as site:
        await site.sign_in()
        question = await site.get("act/redeliver-all?endpoint=media/cdn")
        assert "Send 2 deliveries to media/cdn again?" in question
        fields = dict(re.findall(r'name="(endpoint|since|key)" value="([^"]+)"', question))
        assert fields["since"] == "2026-12-16T03:16:00Z"
        assert "Done." in await (await site.post("act/redeliver-all", **fields, because="the cdn was down")).text()
        (op,) = voters[0].owner.ops
        assert isinstance(op, Redeliver)
        assert failed_deliveries.runs["failed"] in op.run_ids
        assert len(op.run_ids) == 2
        later = await site.get("act/redeliver-all?endpoint=media/cdn&since=2026-12-17T03:16:00Z")
        assert "Send 1 delivery to media/cdn again?" in later
        nothing = await site.get("act/redeliver-all?endpoint=ops/pager")
        assert "No failed or missed deliveries to ops/pager" in nothing
        assert "because" not in nothing


async def test_a_disabled_endpoint_can_be_enabled(failed_deliveries: incident.IncidentDriver) -> None:
    voters = incident.voters(failed_deliveries.db)
    async with console(voters, now_ms=lambda: failed_deliveries.now_ms) as site:
        await site.sign_in()
        question = await site.get("act/endpoint-on?endpoint=media/cdn")
        (key,) = re.findall(r'name="key" value="([^"]+)"', question)
        await site.post("act/endpoint-on", key=key, endpoint="media/cdn", because="it is back")
        (op,) = voters[0].owner.ops
        assert isinstance(op, EnableEndpoint)
        assert (op.namespace, op.name) == ("media", "cdn")


async def test_the_redeliver_button_is_hidden_without_permission(failed_deliveries: incident.IncidentDriver) -> None:
    async with console(incident.voters(failed_deliveries.db)) as site:
        await site.sign_in(VIEWER)
        text = await site.get("deliveries")
        assert "media/resize" in text
        assert "Redeliver" not in text


async def test_an_unused_endpoint_is_not_shown_as_healthy() -> None:
    scenario = payouts.build_payouts(bad=False)
    scenario.apply(endpoints=(rigged_endpoint("pager", namespace="ops"),))
    async with console(payouts.voters(bad=False, driver=scenario)) as site:
        await site.sign_in()
        text = await site.get("deliveries")
        assert "No deliveries yet</h1>" in text
        assert "No deliveries yet.</p>" in text
        assert rows(text, "endpoints")[0].startswith("ops/pager https://ledger.example/… Unused")


async def test_without_endpoints_no_deliveries_are_listed() -> None:
    async with console(payouts.voters(bad=False)) as site:
        await site.sign_in()
        text = await site.get("deliveries")
        assert "No endpoints" in text
        assert "No undelivered" not in text
        assert "state=Failed" not in text


async def test_unavailable_deliveries_are_not_shown_as_empty(failed_deliveries: incident.IncidentDriver) -> None:
    async with console(incident.voters(failed_deliveries.db)) as site:
        await site.sign_in()
        site.voters.unreachable.update({"node1", "node2"})
        text = await site.get("deliveries")
        assert "Delivery status is unavailable" in text
        assert "No undelivered" not in text


async def test_a_response_without_a_body_is_listed() -> None:
    scenario = incident.build_incident()
    scenario.apply(scenario.define_schedule("media/resize", Every(60), webhook="cdn", retry=Retry(attempts=1)))
    run_id = scenario.run_occurrence("media/resize", "17T03:14:00", 1, exit_code=None, http_status=204)
    async with console(incident.voters(scenario.db)) as site:
        await site.sign_in()
        assert "Attempt 1, HTTP 204" in await site.get(f"runs/{run_id}")
