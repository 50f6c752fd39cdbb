"""An apply that replaces a schedule, edits its target and keeps its past `at`. Times are hours."""

import asyncio

import pytest

from tests.support import required
from tests.support.deployments import Site, advised_keys, hourly
from tests.support.management import decoded
from tests.support.occurrences import at

STRICT = "--prune --yes --strict"
OLD = hourly("tick", "pay", at=at(1))
NEW = hourly("bonus", at=at(1), command={"argv": ["pay"], "timeout": "5m"})
REPEAT = f"runs {at(1)} at once, but demo/tick, which this apply removes, may already have done that work"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def pay_once(site, old=OLD):
    site.deploy(file=[old])
    site.advance(1, 1.25, work=True)


def commands_run(site):
    site.advance(1.75, work=True)
    return site.commands


@pytest.mark.parametrize("old", [OLD, hourly("tick", "pay")], ids=["at", "cron"])
def test_strict_refuses_a_past_time_that_the_pruned_schedule_ran(site, old):
    pay_once(site, old)
    assert REPEAT in site.refused(STRICT, file=[NEW])
    assert commands_run(site) == ["pay"]


def test_the_advised_rename_passes_and_repeats_nothing(site):
    pay_once(site)
    site.deploy(file=[NEW | advised_keys(site.refused(STRICT, file=[NEW]))], options=STRICT)
    assert (site.names(), commands_run(site)) == ({"bonus"}, ["pay"])


def test_the_repeat_runs_only_with_force(site):
    pay_once(site)
    assert REPEAT in site.refused(file=[NEW])
    site.deploy(file=[NEW], options=f"{STRICT} --force")
    assert commands_run(site) == ["pay", "pay"]


@pytest.mark.parametrize(
    "entries",
    [[NEW | {"command": {"argv": ["pay", "other"]}}], [NEW | {"at": at(1.1)}], [OLD, NEW]],
    ids=["other arguments", "another time", "nothing pruned"],
)
def test_strict_runs_other_work_at_a_past_time(site, entries):
    pay_once(site)
    site.deploy(file=entries, options=STRICT)
    assert commands_run(site) == ["pay", "pay"]


def test_a_run_that_never_launched_counts_only_once_it_is_resolved_as_done(site):
    site.deploy(file=[OLD])
    site.advance(1, 1.25)
    (run,) = decoded(asyncio.run(site.owner.ask("GET", "/v1/runs")))
    site.cli(f"cancel {run['run_id']}")
    site.deploy(file=[NEW], options=f"{STRICT} --dry-run", status=10)
    site.cli(f"resolve {run['run_id']} --done --because paid")
    assert REPEAT in site.refused(STRICT, file=[NEW])


def test_a_run_that_retention_has_deleted_counts(site):
    pay_once(site, OLD | {"retention": "10m"})
    site.prune(1.5)
    assert site.db.execute("SELECT * FROM runs").fetchall() == []
    assert REPEAT in site.refused(STRICT, file=[NEW])


def test_a_time_that_is_due_but_has_not_run_yet_is_refused_too(site):
    site.deploy(file=[OLD])
    site.advance(1)
    site.refused(STRICT, file=[NEW | {"command": {"argv": ["pay"], "cwd": "/srv"}}])
    assert commands_run(site) == ["pay"]


def test_a_move_to_another_namespace_is_not_advised_to_rename(site):
    pay_once(site)
    message = site.refused(f"{STRICT} --namespace demo", file=[NEW | {"namespace": "shop"}])
    assert f"{REPEAT}; remove the past times" in message


def test_an_identical_target_keeps_its_own_refusal(site):
    pay_once(site, hourly("tick", "pay"))
    same = [hourly("bonus", "pay", at=at(1))]
    assert site.refused(STRICT, file=same) == site.refused(file=same)


@pytest.mark.parametrize(
    ("kind", "target", "same", "other"),
    [
        ("command", {"argv": ["pay"]}, {"env": {"LOG": "debug"}}, {"argv": ["refund"]}),
        ("call", {"task": "pay", "args": {"order": 1}}, {"timeout_ms": 5_000}, {"args": {"order": 2}}),
        ("remote", {"endpoint": "bank"}, {"timeout_ms": 5_000}, {"body": "[]"}),
        ("pod", {"image": "shop:1", "args": ["pay"]}, {"image": "shop:2"}, {"args": ["refund"]}),
    ],
)
async def test_work_is_compared_by_what_it_runs(kind, target, same, other):
    site = required.Site()
    once = {"namespace": "demo", "name": "payout", "at": site.at(1)}
    shop = {"source": "file", "set": "shop"}
    await site.send("/v1/apply", {"schedules": [once | {kind: target}], "endpoints": [required.BANK]}, **shop)
    site.succeed(site.due(1))
    for edit, expected in ((same, ["repeated_time"]), (other, [])):
        body = {"schedules": [once | {"name": "bonus", kind: target | edit}]}
        preview = decoded(await site.send("/v1/apply", body, **shop, prune="true", dry_run="true"))
        assert [each["kind"] for each in preview.get("cautions", ())] == expected
