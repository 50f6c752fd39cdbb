"""Parameters and manual-only schedules, from the API to the stored payload."""

import hashlib
import json
import tomllib

import jsonschema
import pytest

from fencepost.cli import output
from fencepost.cli.text import run_details_text
from fencepost.client.results import decode
from fencepost.models.params import Param
from fencepost.models.runs import ShowForm
from fencepost.runner.checkpoint.tables import queries
from fencepost.schedules.file_text import file_text
from fencepost.schedules.json_schema import schedule_file_schema
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.console import console
from tests.support.live_management import NAME, change, key, live_cluster
from tests.support.management import VIEWER, decoded

PARAMS = {
    "path": {"description": "<b>where</b>"},
    "days": {"default": 7},
    "dry": {"default": False},
    "zone": {"choices": ["eu", "us"], "default": "eu"},
}
COMMAND = {"command": {"argv": ["true"]}}
ENDPOINT = {"namespace": "demo", "name": "crm", "url": "http://127.0.0.1:1", "sign_with": []}
TEXT = '$(id) "é'
ENV = {"PARAM_PATH": TEXT, "PARAM_DAYS": "-3", "PARAM_DRY": "false", "PARAM_ZONE": "eu"}
VALUES = {"days": -3, "dry": False, "path": TEXT, "zone": "eu"}
FIELDS = r'"days":-3,"dry":false,"path":"$(id) \"é","zone":"eu"}'


async def define(voter, settings=COMMAND, n=1):
    schedule = {**NAME, "manual": True, "params": PARAMS, **settings}
    return await change(voter, "/v1/apply", {"schedules": [schedule], "endpoints": [ENDPOINT]}, n)


async def trigger(voter, n=2, **params):
    return decoded(await change(voter, "/v1/trigger", {**NAME, "params": params}, n))


def payload(db, run_id):
    """Return the target that a worker would receive, after checking it against the run's digest."""
    digest = queries.run(db, run_id).digest
    (stored,) = db.execute("SELECT target FROM payloads WHERE digest = ?", (digest,)).fetchone()
    assert hashlib.sha256(stored).hexdigest() == digest
    return json.loads(stored)


@pytest.mark.parametrize(
    ("target", "field", "expected"),
    [
        ({"command": {"argv": ["true"], "env": {"PATH": "/bin"}}}, "env", {**ENV, "PATH": "/bin"}),
        ({"pod": {"image": "debian"}}, "env", ENV),
        ({"call": {"task": "export", "args": {"to": "s3"}}}, "args", {**VALUES, "to": "s3"}),
        ({"webhook": {"endpoint": "crm", "body": '{"a": {"n": 1.10}}\n'}}, "body", '{"a": {"n": 1.10},' + FIELDS),
        ({"remote": {"endpoint": "crm", "body": "{ }"}}, "body", "{ " + FIELDS),
    ],
)
async def test_each_target_kind_receives_the_values_in_an_existing_field(target, field, expected):
    owner, follower, _ = live_cluster()
    assert (await define(follower, target)).headers["Fencepost-Relayed"] == "true"
    assert payload(owner.db, (await trigger(owner, path=TEXT, days="-3"))["run_id"])[field] == expected


def test_scheduled_runs_receive_the_defaults():
    driver = owned_checkpoint(spec(params={"days": Param("integer", 7)}))
    assert payload(driver.db, driver.create_run())["env"] == {"PARAM_DAYS": "7"}


async def test_a_skipped_run_is_audited_and_rerun_with_its_values_after_an_edit():
    owner, _, _ = live_cluster()
    await define(owner)
    await trigger(owner, path="first")
    run_id = (await trigger(owner, 3, path=TEXT, days=-3))["run_id"]
    (event,) = decoded(await owner.ask("GET", f"/v1/runs/{run_id}"))["events"]
    assert (event["to"], event["fact"]["params"]) == ("Skipped", VALUES)
    assert event["evidence"].endswith(r'parameters: days=-3, dry=false, path="$(id) \"é", zone="eu"')
    (redacted,) = decoded(await owner.ask("GET", "/v1/events", run_id=run_id, principal=VIEWER))
    assert "$(id)" not in str(redacted)
    assert (await define(owner, {**COMMAND, "params": {}}, 4)).status == 200
    assert decoded(await change(owner, "/v1/rerun", {"run_id": run_id}, 5))["state"] == "Pending"
    assert payload(owner.db, run_id)["env"] == ENV


async def test_an_invalid_value_creates_and_cancels_nothing():
    owner, _, _ = live_cluster()
    await define(owner, {**COMMAND, "overlap": "cancel_previous"})
    await trigger(owner, path="first")
    cases = [
        ({}, "'path' is required"),
        ({"LD_PRELOAD": "x"}, "parameters are: days, dry, path, zone"),
        ({"days": "1.5"}, "must be an integer"),
        ({"days": "9" * 16}, "must be an integer"),
        ({"days": True}, "must be an integer"),
        ({"dry": 1}, "true or false"),
        ({"path": "a\0"}, "control character"),
        ({"path": "é" * 3_000}, "4096 bytes"),
        ({"path": "", "zone": "EU"}, "one of: eu, us"),
        ({"path": {"secret": "db"}}, "got `object`"),
    ]
    for n, (params, message) in enumerate(cases, 3):
        assert message in (await trigger(owner, n, **params))["detail"]
    assert [run["state"] for run in decoded(await owner.ask("GET", "/v1/runs"))] == ["Pending"]


async def test_invalid_declarations_are_rejected():
    owner, _, _ = live_cluster()
    container = {"name": "a", "image": "debian", "env": [{"name": "PARAM_DRY", "value": "x"}]}
    for settings, message in [
        ({"command": {"argv": ["true"], "env": {"PARAM_PATH": {"secret": "db"}}}}, "already sets PARAM_PATH"),
        ({"pod": {"spec": {"containers": [container]}}}, "already sets PARAM_DRY"),
        ({"call": {"task": "export", "args": {"days": 1}}}, "already sets days"),
        ({"webhook": {"endpoint": "crm", "secret_fields": {"zone": {"secret": "db"}}}}, "already sets zone"),
        ({"webhook": {"endpoint": "crm", "method": "GET"}}, "JSON object"),
        ({"remote": {"endpoint": "crm", "body": "[]"}}, "JSON object"),
        ({**COMMAND, "params": {"a": "eu"}}, "such as { default"),
        ({**COMMAND, "params": {"a": {"type": "int"}}}, '"integer" or'),
        ({**COMMAND, "params": {"a": {"default": 1.5}}}, "in quotes"),
        ({**COMMAND, "params": {"a=b": {}}}, "invalid name"),
        ({**COMMAND, "params": {"a": {"default": 1, "choices": [True]}}}, "type integer"),
        ({**COMMAND, "params": {"a": {"default": 1, "choices": [2]}}}, "one of: 2"),
        ({**COMMAND, "manual": False, "every_s": 60}, "need a default"),
        ({**COMMAND, "every_s": 60}, "exactly one"),
        ({**COMMAND, "jitter_ms": 1}, "runs only manually"),
        ({**COMMAND, "timezone": "Nowhere"}, "runs only manually"),
    ]:
        assert message in decoded(await define(owner, settings))["detail"]


async def test_a_manual_schedule_has_no_occurrences_and_exports_as_a_valid_file():
    owner, _, _ = live_cluster()
    await define(owner)
    (row,) = decoded(await owner.ask("GET", "/v1/schedules"))
    assert (row["manual"], row["next"], row["params"]["days"]) == (True, None, {"type": "integer", "default": 7})
    span = {"from": "2025-01-01T00:00:00Z", "to": "2025-01-02T00:00:00Z"}
    assert decoded(await change(owner, "/v1/backfill", NAME | span, 2))["code"] == "manual_only"
    dependant = {**COMMAND, "name": "next", "manual": False, "params": {}, "after": "tick"}
    assert "only manually" in decoded(await define(owner, dependant, 3))["detail"]
    exported = tomllib.loads(file_text(decoded(await owner.ask("GET", "/v1/schedules/demo/tick"))))
    jsonschema.Draft7Validator(schedule_file_schema()).validate(exported)
    assert decoded(await define(owner, exported["schedule"][0], 4))["schedules"][0]["outcome"] == "unchanged"


async def test_the_console_form_triggers_with_parameters():
    owner, follower, _ = live_cluster()
    await define(owner)
    async with console((owner, follower)) as site:
        await site.sign_in()
        assert "Manual only" in await site.get("schedules")
        form = await site.get("act/trigger?schedule=demo/tick&param.days=999999999")
        for part in (
            'name="param.path" value="" required',
            'value="7" type="number"',
            'value="false" selected',
            "&lt;b&gt;",
        ):
            assert part in form
        assert "999999999" not in form
        for n, days, outcome in ((2, "x", "must be an integer"), (3, "-3", "Done.")):
            fields = {"schedule": "demo/tick", "key": key(n), "because": "test", "param.path": TEXT, "param.days": days}
            assert outcome in await (await site.post("act/trigger", **fields)).text()
        assert "days=-3" in await site.get("changes")
    (run,) = decoded(await owner.ask("GET", "/v1/runs"))
    assert payload(owner.db, run["run_id"])["env"] == ENV


async def test_show_prints_the_values_except_to_viewers():
    owner, _, _ = live_cluster()
    await define(owner)
    path = f"/v1/runs/{(await trigger(owner, path='a b'))['run_id']}"

    async def shown(**caller):
        page = run_details_text.run(decode(decoded(await owner.ask("GET", path, **caller)), ShowForm))
        return [line.split(maxsplit=1)[1] for line in output.plain(page).splitlines() if line.startswith("parameter")]

    assert await shown() == ["days=7", "dry=false", 'path="a b"', 'zone="eu"']
    assert await shown(principal=VIEWER) == []
