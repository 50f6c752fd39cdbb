"""A request that the console cannot use gets a 4xx or a refusal with the cause, and changes nothing."""

import pytest

from fencepost.console.dialogs.actions import ACTIONS
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.support.console import console
from tests.support.management import OPERATOR, TOKENS
from tests.support.required import schedule, site_with

FORM = {"Sec-Fetch-Site": "same-origin", "Content-Type": "application/x-www-form-urlencoded"}


@pytest.mark.parametrize(
    ("body", "headers", "status", "cause"),
    [
        (b"token=" + b"x" * (1 << 20), {}, 413, "larger than 1 MiB"),
        (b"token=\xff\xfe", {}, 400, "not UTF-8"),
        (b"token=x", {"Content-Type": "multipart/form-data"}, 400, "malformed"),
        (b"token=x", {"Content-Type": f"{FORM['Content-Type']}; charset=none"}, 400, "not UTF-8"),
        (b"back=+2AA-", {"Content-Type": f"{FORM['Content-Type']}; charset=utf-7"}, 400, "not UTF-8"),
    ],
    ids=["large", "bytes", "multipart", "charset", "surrogate"],
)
@pytest.mark.filterwarnings("ignore:Sending a large body")
async def test_an_unreadable_form(body, headers, status, cause):
    async with console() as site, site.http.post(site.url + "sign-in", data=body, headers=FORM | headers) as reply:
        assert (reply.status, cause in await reply.text()) == (status, True)


async def test_no_dialog_or_action_fails_without_its_fields():
    work = await site_with()
    async with console((work.voter, work.follower)) as site:
        await site.sign_in()
        for action in ACTIONS:
            async with site.http.get(f"{site.url}act/{action.name}") as reply:
                assert reply.status in {200, 400}, action.name
            reply = await site.post(f"act/{action.name}", because="test", key=site.site.keys.issue())
            assert reply.status in {200, 400}, action.name
        assert "lacks the field “run_id”" in await site.get("act/attest")


@pytest.mark.parametrize("reason", ["", " ", "\u3000"])
async def test_a_blank_reason_is_refused(reason):
    async with console() as site:
        await site.sign_in()
        fields = hidden_fields(await site.get("act/freeze"))
        assert "The reason is blank" in await (await site.post("act/freeze", **fields, because=reason)).text()
        assert "Done." in await (await site.post("act/freeze", **fields, because="incident")).text()


@pytest.mark.parametrize("field", ["key", "credential", "token", "invitation", "back", "run_id", "because"])
async def test_no_field_puts_a_control_character_into_a_header(field):
    work = await site_with()
    fields = {"run_id": work.fail(work.due(1)), "because": "test", "token": TOKENS[OPERATOR].decode()}
    async with console((work.voter, work.follower)) as site:
        await site.sign_in()
        for path in ("act/rerun", "review", "sign-in", "join", "zone"):
            reply = await site.post(path, **{**fields, "key": site.site.keys.issue(), field: "a\x00\r\nb"})
            assert reply.status < 500, path
            if field == "key" and path in {"act/rerun", "review"}:
                assert reply.status == 400
        sent = [text for each in site.voters.requests for text in (each.target, *each.headers.values())]
    assert all(text.isascii() and text.isprintable() for text in sent)


async def test_a_parameter_that_is_too_long_is_named():
    work = await site_with(schedule(params={"note": {"default": ""}}))
    async with console((work.voter, work.follower)) as site:
        await site.sign_in()
        fields = hidden_fields(await site.get("act/trigger?schedule=demo/payout")) | {"param.note": "x" * 5_000}
        assert "parameter &#39;note&#39;" in await (await site.post("act/trigger", **fields, because="test")).text()
    assert not work.run_ids()
