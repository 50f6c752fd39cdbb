"""A change of limits hides neither a copy nor a rename. Where the job is a command, its launches are the oracle."""

import asyncio

import pytest

from fencepost.runner.checkpoint.apply.deployment import pruning
from tests.support.deployments import Site, advised_keys, hourly

SHOP = "--set shop"
PRUNE = "--prune --yes"
COPY = "demo/new: has the same work and times as demo/old"
RENAME = "demo/new: taken for a rename of demo/old"
MEMORY = {"command": {"argv": ["pay"], "memory_mib": 512}}


def pod_spec(**resources):
    return {"containers": [{"name": "job", "image": "pay", **resources}]}


_RESOURCES = {"resources": {"limits": {"memory": "1Gi"}}}
LIMITS = [
    ("command", {"argv": ["pay"]}, {"timeout": "5m"}),
    ("command", {"argv": ["pay"]}, {"memory_mib": 512}),
    ("command", {"argv": ["pay"]}, {"nofile": 512}),
    ("command", {"argv": ["pay"]}, {"cpu": "1m"}),
    ("call", {"task": "pay", "args": {"to": "Zoë", "cents": 1.5}}, {"timeout": "5m"}),
    ("call", {"task": "pay"}, {"retry_on": ["OSError"]}),
    ("remote", {"endpoint": "bank"}, {"timeout": "5m"}),
    ("pod", {"image": "pay"}, {"timeout": "5m"}),
    ("pod", {"image": "pay"}, _RESOURCES),
    ("pod", {"spec": pod_spec()}, {"spec": pod_spec(**_RESOURCES)}),
]


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def payment(name, **settings):
    return hourly(name, "pay", **{"idempotent": False, "cron": "0 1 * * *"} | settings)


def payments_until(site, *hours):
    site.advance(*hours, work=True)
    return site.commands.count("pay")


@pytest.mark.parametrize(("key", "target", "limit"), LIMITS, ids=[f"{key}-{min(limit)}" for key, _, limit in LIMITS])
def test_each_limit_of_each_kind_of_target_is_ignored(site, key, target, limit):
    def definition(name, fields, **settings):
        keys = {each: value for each, value in payment(name, **settings).items() if each != "command"}
        return keys | {key: fields}

    endpoint = {"namespace": "demo", "name": "bank", "url": "https://bank.test/", "sign_with": []}
    asyncio.run(site.post("apply", {"endpoints": [endpoint]}))
    site.deploy(file=[definition("old", target)], options=SHOP)
    renamed = definition("new", target | limit)
    assert COPY in site.refused(SHOP, file=[renamed])
    assert RENAME in site.refused(f"{SHOP} {PRUNE} --strict", file=[renamed])
    site.cli("disable demo/old")
    retimed = definition("new", target | limit, cron="0 3 * * *")
    assert "demo/new has the target of demo/old" in site.refused(f"{SHOP} {PRUNE}", file=[retimed])


@pytest.mark.parametrize("options", [SHOP, "--strict"])
def test_the_advice_for_a_copy_pays_once(site, options):
    site.deploy(file=[payment("old")], options=options)
    message = site.refused(options, file=[payment("new", **MEMORY)])
    site.deploy(file=[payment("new", **MEMORY, **advised_keys(message))], options=options)
    assert payments_until(site, 1, 25) == 2


@pytest.mark.parametrize("options", [f"{SHOP} {PRUNE}", PRUNE])
def test_a_later_time_does_not_pay_the_day_again(site, options):
    site.deploy(file=[payment("old")], options=options)
    assert payments_until(site, 1) == 1
    retimed = [payment("new", cron="0 3 * * *", **MEMORY)]
    printed = site.deploy(file=retimed, options=f"{options} --strict")
    assert "so that no period gains a run" in printed
    assert "other arguments" not in printed
    assert payments_until(site, 3, 27) == 2


def test_an_inferred_rename_keeps_the_pause(site):
    site.deploy(file=[payment("old")])
    site.cli("disable demo/old")
    assert RENAME in site.deploy(file=[payment("new", **MEMORY)])
    assert payments_until(site, 1) == 0


def test_schedules_that_differ_only_in_limits_are_still_renamed_together(site):
    site.deploy(file=[payment("a"), payment("b", **MEMORY)])
    ids = [site.row(name).schedule_id for name in "ab"]
    site.deploy(file=[payment("c"), payment("d", **MEMORY)])
    assert [site.row(name).schedule_id for name in "cd"] == ids


@pytest.mark.parametrize(("equal", "is_renamed"), [(1, True), (2, False)])
def test_a_large_apply_renames_only_what_a_small_one_would(site, monkeypatch, equal, is_renamed):
    monkeypatch.setattr(pruning, "MAX_ROWS", 4)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 2)
    old = [payment("a"), payment("z")][-equal:]
    site.deploy(file=[*old, *(hourly(name) for name in "bcdef")])
    assert ("taken for a rename" in site.deploy(file=[payment("new", **MEMORY)])) == is_renamed


def test_a_pruning_apply_does_not_copy_another_set(site):
    site.deploy(file=[payment("old")], options="--set other")
    assert "demo/new would run beside demo/old" in site.refused(f"{SHOP} {PRUNE}", file=[payment("new", **MEMORY)])


def test_a_move_to_another_namespace_is_found_without_a_set(site):
    site.deploy(file=[payment("pay")], options="")
    assert "--namespace demo" in site.refused("", file=[payment("other/pay", **MEMORY)])


@pytest.mark.parametrize("setting", [{"env": {"REGION": "us"}}, {"cwd": "/srv/us"}])
def test_a_setting_is_other_work(site, setting):
    site.deploy(file=[payment("old")], options="--set other")
    site.deploy(file=[payment("new", command={"argv": ["pay"], **setting})], options=f"{SHOP} --strict")
    assert payments_until(site, 1) == 2
