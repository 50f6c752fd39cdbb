"""The audit log's old and new values, by reader."""

import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.tables.slices import complete
from fencepost.runner.management.api.access.event_routes import list_events
from tests.support.live_management import NAME, TICK, change, live_cluster
from tests.support.management import INSPECTOR, OPERATOR, RECOVERY, VIEWER

HOOK = {"namespace": "demo", "name": "hook", "url": "https://a.example/hunter2", "sign_with": ["one"]}
NEW_DEFAULT = 'params.region: {"type":"string","default":"eu"} -> {"type":"string","default":"us"}'


async def applied(*bodies):
    owner, _, _ = live_cluster()
    for n, body in enumerate(bodies):
        reply = await change(owner, "/v1/apply", body, n)
        assert reply.status == 200, reply.body
    return owner.db


async def edited(old, new, **options):
    base = NAME | {"every_s": 60} if {"call", "webhook"} & old.keys() else TICK
    return await applied(*({"schedules": [base | each], "endpoints": [HOOK]} for each in (old, new)), **options)


def shown(db, principal=OPERATOR):
    (event,) = complete(db, list_events(db, principal, None, None, 1)).rows
    return [*map(str, event.fact.changes or ())]


def command(*argv, **more):
    return {"command": {"argv": ["sync", *argv], **more}}


def call(**args):
    return {"call": {"task": "charge", "args": args}}


def default(region):
    return {"params": {"region": {"default": region}}}


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({}, {"every_s": None, "cron": "0 3 * * *"}, ['cron: unset -> "0 3 * * *"', 'every: "1m" -> unset']),
        ({}, {"jitter_ms": 500, "retry": {"attempts": 3}}, ['jitter: "0s" -> "500ms"', "retry.attempts: 1 -> 3"]),
        ({}, {"end": "2027-01-01T00:00:00Z"}, ['end: unset -> "2027-01-01T00:00:00Z"']),
        (command(), command("-u", "ann", "9:30"), ['command.argv: ["sync"] -> ["sync","-u","ann","9:30"]']),
        (command("eu"), command("us"), ['command.argv: ["sync","eu"] -> ["sync","us"]']),
        (command(), command(env={"A": {"secret": "api"}}), ['command.env.A: unset -> {"secret":"api"}']),
        (call(timeout_ms=1), call(timeout_ms=True), ["call.args.timeout_ms: 1 -> true"]),
        (call(order=0), call(), ["call.args.order: 0 -> unset"]),
        (call(n=1) | default("eu"), call(n=1) | default("us"), [NEW_DEFAULT]),
        (call(n=1) | default("eu"), call(n=True) | default("us"), ["call.args.n: 1 -> true", NEW_DEFAULT]),
    ],
)
async def test_an_edit_is_spelled_as_in_a_file(old, new, expected):
    assert shown(await edited(old, new)) == expected


@pytest.mark.parametrize(
    ("old", "new", "key"),
    [
        (command(env={"A": "hunter2"}), command(env={"A": {"secret": "api"}}), "command.env.A"),
        (command("--password", "hunter2"), command(), "command.argv"),
        (command("-u", "admin:hunter2"), command(), "command.argv"),
        (command(), command("-fsSuadmin:hunter2"), "command.argv"),
        (command(), command("--proxy-user=me@example.org:hunter2"), "command.argv"),
        (command(), command('curl --user "admin:hunter2" db'), "command.argv"),
        (command(), command("-U", "admin%hunter2"), "command.argv"),
        (command("-u", "a" + "-" * 90 + ":x", "- " * 99), command("-u", "a" + "-" * 90 + ":hunter2"), "command.argv"),
        (command("-phunter2"), command(), "command.argv"),
        (command(), command("postgres://me:hunter2@db"), "command.argv"),
        (call(), call(api_key="hunter2"), "call.args.api_key"),
        ({"webhook": {"endpoint": "hook"}}, {"webhook": {"endpoint": "hook", "body": '"hunter2"'}}, "webhook.body"),
    ],
)
async def test_a_possible_secret_is_never_stored(old, new, key):
    db = await edited(old, new)
    assert shown(db) == [f"{key} changed"]
    assert "hunter2" not in str(db.execute("SELECT * FROM events").fetchall())


async def test_a_login_that_version_5_stored_is_not_shown(monkeypatch):
    monkeypatch.setattr(Feature.HIDDEN_LOGINS, "since", 99)
    db = await edited(command(), command("-u", "admin:hunter2"))
    assert "hunter2" in str(db.execute("SELECT * FROM events").fetchall())
    assert shown(db) == ["command.argv changed"]


async def test_only_those_who_may_export_any_target_see_its_values():
    db = await edited(call(a=1, b=1), call(a=2, b=2) | {"every_s": 120})
    scoped = Principal("app", "operator", frozenset({"demo"}), targets=("task",))
    for reader in (VIEWER, INSPECTOR, RECOVERY, scoped):
        assert shown(db, reader) == ["call.args changed", 'every: "1m" -> "2m"']


async def test_a_calendars_dates_need_the_same_permission():
    schedules = {"schedules": [TICK | {"exclude": ["calendar:closed"]}]}
    db = await applied(*(schedules | {"calendars": [{"name": "closed", "dates": [f"2027-01-0{n}"]}]} for n in (1, 2)))
    assert shown(db) == ['calendar.closed: ["2027-01-01"] -> ["2027-01-02"]']
    assert shown(db, VIEWER) == ["calendar.closed changed"]


async def test_endpoints_pools_and_rules():
    moved = HOOK | {"url": "https://b.example/hunter2", "headers": {"x-key": "hunter2"}}
    assert shown(await applied({"endpoints": [HOOK]}, {"endpoints": [moved]})) == [
        "headers.x-key changed",
        'origin: "https://a.example" -> "https://b.example"',
        "url changed",
    ]
    assert shown(await applied({"pools": [{"name": "default", "limit": 3}]})) == ['limit of default: "unlimited" -> 3']
    rules = ({"endpoints": [HOOK], "notify": [NAME | {"on": [on], "endpoint": "hook"}]} for on in ("failed", "missed"))
    assert shown(await applied(*rules)) == ['on: ["failed"] -> ["missed"]']


async def test_a_large_edit_is_cut_where_it_differs():
    (line,) = shown(await edited(*(command("a " * 900 + word + " z" * 900) for word in ("before", "after"))))
    assert (" before z" in line, " after z" in line, len(line) < 520) == (True, True, True)
    assert shown(await edited(call(), call(**{f"a{n}": n for n in range(50)})))[20:] == ["… changed"]
