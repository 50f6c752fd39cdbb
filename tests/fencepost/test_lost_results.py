"""A retry whose stored result was pruned or lost in a restore has an unknown outcome in every interface."""

import asyncio

import pytest

import fencepost
from fencepost.main import main
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops import Acquire
from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations
from tests.support.console import console
from tests.support.live_management import NAME, TICK, change, key, live_cluster
from tests.support.management import decoded
from tests.support.scripted_voter import ScriptedVoter, responds_json, write_operator_config

STATUS = {"key_before_restore": 409, "key_too_old": 422}


def restore_from_now(owner, live):
    restore(owner.db, Restore(2, owner.clock.now_ms, "olga", "all voters are gone"))
    owner.machine.clear_caches()
    live.commit(Acquire("node1"))


def lose_results(code):
    """Return two voters with the schedule demo/tick, for which the test keys predate a restore or were pruned."""
    owner, follower, live = live_cluster()
    asyncio.run(change(owner, "/v1/apply", {"schedules": [TICK]}, 1))
    owner.clock.now_ms += 8 * 86_400_000
    if code == "key_too_old":
        live.commit(ForgetOperations(owner.clock.now_ms, 100))
    else:
        restore_from_now(owner, live)
    return owner, follower


@pytest.fixture(params=STATUS)
def code(request):
    return request.param


@pytest.fixture
def voters(code):
    return lose_results(code)


@pytest.fixture
def response(voters):
    """The server's response to a repeated trigger."""
    reply = asyncio.run(change(voters[0], "/v1/trigger", NAME, 2))
    return reply.status, decoded(reply)


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v1/trigger", NAME),
        # The current state refuses these before they reach the state machine.
        (
            "/v1/backfill",
            {"namespace": "demo", "name": "lost", "from": "2026-01-01T00:00:00Z", "to": "2026-01-01T00:01:00Z"},
        ),
        ("/v1/redeliver", {"endpoint": "demo/lost", "since": "2026-01-01T00:00:00Z"}),
    ],
)
async def test_api(code, voters, path, body):
    reply = await change(voters[1], path, body, 2)
    assert (reply.status, decoded(reply)["code"], decoded(reply)["certainty"]) == (STATUS[code], code, "unknown")


def test_result_in_the_backup_is_returned():
    owner, _ = lose_results("key_before_restore")
    assert decoded(asyncio.run(change(owner, "/v1/apply", {"schedules": [TICK]}, 1)))["again"]


def test_cli_exits_with_3_and_suggests_no_retry(response, tmp_path, capsys):
    with ScriptedVoter(responds_json(response[0], response[1])) as voter:
        config = write_operator_config(tmp_path, voter.url)
        assert main(["trigger", "demo/tick", "--key", key(2), "--config", config]) == 3
    errors = capsys.readouterr().err
    assert "may already have been made" in errors
    assert "repeat with" not in errors


def test_python_clients(code, response, tmp_path):
    async def trigger(config):
        async with fencepost.AsyncClient.from_config(config) as client:
            await client.trigger("demo/tick", key=key(2))

    with ScriptedVoter(responds_json(*response), responds_json(*response)) as voter:
        config = write_operator_config(tmp_path, voter.url)
        with fencepost.Client.from_config(config) as client, pytest.raises(fencepost.OutcomeUnknown) as blocking:
            client.trigger("demo/tick", key=key(2))
        with pytest.raises(fencepost.OutcomeUnknown) as asynchronous:
            asyncio.run(trigger(config))
    assert (blocking.value.code, asynchronous.value.code) == (code, code)


async def test_console_offers_no_retry(voters):
    async with console(voters) as site:
        await site.sign_in()
        page = await (await site.post("act/trigger", schedule="demo/tick", key=key(2))).text()
    assert "Outcome unknown." in page
    assert "a retry cannot tell" in page
    assert "Retry safely" not in page


async def test_cancelled_webhook_job_from_a_backup_is_shown_as_possibly_delivered(tmp_path, capsys):
    owner, follower, live = live_cluster()
    endpoint = {"namespace": "demo", "name": "crm", "url": "https://crm.example.org/", "sign_with": ["crm"]}
    assert (await change(owner, "/v1/apply", {"endpoints": [endpoint]}, 1)).status == 200
    job = {"namespace": "demo", "id": "42"}
    run_id = decoded(await change(owner, "/v1/jobs", job | {"webhook": {"endpoint": "crm"}}, 2))["run_id"]
    restore_from_now(owner, live)
    assert decoded(await change(owner, "/v1/jobs/cancel", job, 3))["maybe_delivered"]
    async with console((owner, follower)) as site:
        await site.sign_in()
        assert "It may have been delivered." in await site.get(f"runs/{run_id}")
    for command, reply, expected in (
        (["show", run_id], await owner.ask("GET", f"/v1/runs/{run_id}"), "may have been delivered"),
        (["job", "show", "demo/42"], await owner.ask("GET", "/v1/job", **job), "maybe_delivered"),
    ):
        with ScriptedVoter(responds_json(200, decoded(reply))) as voter:
            assert main([*command, "--config", write_operator_config(tmp_path, voter.url)]) == 0
        assert expected in capsys.readouterr().out
