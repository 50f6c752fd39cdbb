"""An apply that leaves a copy of a schedule running, as a rename without pruning does. Launches are the oracle."""

import asyncio
from random import Random

import pytest

from fencepost.client import api
from fencepost.process.dev.schedule_follower import ScheduleFollower
from fencepost.runner.ids import uuid7
from fencepost.runner.management.deployment.checks import copies
from tests.support import incident
from tests.support.costs import counting
from tests.support.deployments import Site, advised_keys, hourly, toml_file
from tests.support.occurrences import at

SHOP = "--set shop"
PRUNE = f"{SHOP} --prune --yes"
FORCE = f"{SHOP} --force"
OTHER = "--set other"
"""Omitting a schedule of another set is no reason for a refusal."""
COPY = "demo/new: has the same work and times as demo/old"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def payment(name, **settings):
    return hourly(name, "pay", **{"idempotent": False} | settings)


def payments_at(site, hour):
    before = site.commands.count("pay")
    site.advance(hour, work=True)
    site.drain()
    return site.commands.count("pay") - before


@pytest.mark.parametrize("source", ["code", "file"])
@pytest.mark.parametrize(("old", "new"), [(False, False), (True, False), (False, True)])
def test_a_rename_within_a_set_is_refused_until_it_is_stated(site, source, old, new):
    site.deploy(**{source: [payment("old", idempotent=old)]}, options=SHOP)
    renamed = payment("new", idempotent=new)
    message = site.refused(SHOP, **{source: [renamed]})
    assert "to run both, declare both" in message
    assert payments_at(site, 1) == 1
    assert COPY not in site.deploy(**{source: [renamed | advised_keys(message)]}, options=f"{SHOP} --strict")
    assert (site.names(), payments_at(site, 2)) == ({"new"}, 1)


@pytest.mark.parametrize(("names", "option"), [(["old", "new"], ""), (["new"], "--force")])
def test_a_wanted_pair_runs_and_is_only_noted_afterwards(site, names, option):
    site.deploy(file=[payment("old")], options=OTHER)
    output = site.deploy(file=[*map(payment, names)], options=f"{SHOP} --strict {option}")
    assert (f"warnings: {COPY}" in output) == bool(option)
    site.deploy(file=[payment("old")], options=OTHER)
    for extra in ("", "--dry-run"):
        assert f"note: {COPY}" in site.deploy(file=[payment("new")], options=f"{SHOP} --strict {extra}")
    assert "note" not in site.deploy(file=[payment("old"), payment("new")], options=SHOP)
    assert payments_at(site, 1) == 2


@pytest.mark.parametrize(("first", "second"), [("", ""), (SHOP, ""), ("", SHOP), ("--set other", SHOP)])
def test_outside_one_set_a_copy_is_refused_too(site, first, second):
    site.deploy(file=[payment("old")], options=first)
    assert COPY in site.refused(second, file=[payment("new")])
    output = site.deploy(file=[payment("new")], options=f"{second} --strict --force")
    assert f"warnings: {COPY}" in output
    site.follow(output, "delete")
    assert payments_at(site, 1) == 1


def test_idempotent_work_gets_a_note(site):
    site.deploy(file=[hourly("old", "pay", idempotent=True)], options=OTHER)
    assert f"note: {COPY}" in site.deploy(file=[hourly("new", "pay", idempotent=True)], options=f"{SHOP} --strict")


def test_a_copy_of_work_that_declares_nothing_is_refused(site):
    site.deploy(file=[hourly("old", "pay")], options=SHOP)
    assert COPY in site.refused(SHOP, file=[hourly("new", "pay")])


@pytest.mark.parametrize(
    "settings",
    [
        {"every": "1h"},
        {"every": "2h", "origin": at(1)},
        {"at": [at(5), at(6)]},
        {"cron": "0\t9 */2 * *", "timezone": "Europe/Berlin"},
        {"max_runs": 2},
    ],
)
def test_a_paused_schedule_is_a_copy_with_any_trigger(site, settings):
    site.deploy(file=[payment("old", **settings)], options=SHOP)
    site.cli("disable demo/old")
    assert COPY in site.refused(f"{SHOP} --strict", file=[payment("new", **settings)])


@pytest.mark.parametrize("pause", ["", "--hold"])
def test_a_copy_of_a_paused_schedule_needs_force(site, pause):
    site.deploy(file=[payment("old")], options=SHOP)
    site.cli(f"disable demo/old {pause}")
    assert "both run once that is enabled again" in site.refused(SHOP, file=[payment("new")])
    assert f"warnings: {COPY}" in site.deploy(file=[payment("new")], options=FORCE)
    assert payments_at(site, 1) == 1


def test_a_copy_whose_pause_ends_by_itself_is_refused(site):
    site.deploy(file=[payment("old")], options=SHOP)
    site.cli(f"disable demo/old --until {at(5)}")
    assert COPY in site.refused(SHOP, file=[payment("new")])


def test_paused_copies_do_not_hide_one_that_runs(site):
    paused = [f"blue-{n}" for n in range(12)]
    site.deploy(file=[*map(payment, paused), payment("old")], options=SHOP)
    for name in paused:
        site.cli(f"disable demo/{name}")
    assert COPY in site.refused(SHOP, file=[payment("new")])


def test_a_dependant_is_paused_with_an_upstream_that_the_copy_does_not_share(site):
    site.deploy(file=[hourly("blue", "load"), payment("old", after="blue")], options=SHOP)
    site.cli("disable demo/blue")
    assert COPY in site.refused(SHOP, file=[payment("new", after="blue")])
    green = [hourly("green", "load"), payment("new", after="green")]
    assert "both run once that is enabled again" in site.refused(SHOP, file=green)
    assert f"warnings: {COPY}" in site.deploy(file=green, options=FORCE)
    assert payments_at(site, 1) == 1


@pytest.mark.parametrize("enabled", ["old", "blue"])
def test_enabling_one_of_two_copies_warns_while_the_other_is_enabled(site, enabled):
    site.deploy(file=[hourly("blue", "load", idempotent=True), payment("old", after="blue")], options=SHOP)
    site.cli(f"disable demo/{enabled}")
    site.deploy(file=[hourly("green", "load", idempotent=True), payment("new", after="green")], options=FORCE)
    output = site.cli(f"enable demo/{enabled}")
    assert "demo/old: does the same work at the same times as demo/new" in output
    assert "demo/blue: does" not in output, "that work is idempotent"
    site.follow(output, "disable")
    assert payments_at(site, 1) == 1
    site.cli(f"disable demo/{enabled}")
    assert "same work" not in site.cli(f"enable demo/{enabled}")


def test_a_search_that_stops_early_says_so(site, monkeypatch):
    monkeypatch.setattr(copies, "MAX_ROWS", 3)
    site.deploy(file=[payment(f"ended-{n}", end=at(1.5)) for n in range(3)] + [payment("old")], options=OTHER)
    site.advance(2, work=True)
    assert "warnings: demo/new: too many similar schedules" in site.deploy(file=[payment("new")], options=SHOP)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({}, {"cron": "5 * * * *", "idempotent": True}),
        ({}, {"command": {"argv": ["pay", "eu"]}}),
        ({}, {"shadow": True}),
        ({"shadow": True}, {}),
        ({"max_runs": 1}, {}),
        ({"end": at(1.5)}, {}),
        ({"end": at(5.5)}, {"start": at(5.5)}),
    ],
)
def test_work_that_differs_or_cannot_run_alongside_is_no_copy(site, old, new):
    site.deploy(file=[payment("old") | old], options=OTHER)
    site.advance(1, work=True)
    assert "demo/old" not in site.deploy(file=[payment("new") | new], options=f"{SHOP} --strict")


@pytest.mark.parametrize("times", [{"cron": "0 1 * * *"}, {"timezone": "Asia/Tokyo"}])
@pytest.mark.parametrize(("first", "second"), [(SHOP, FORCE), ("", "--force"), ("", SHOP)])
def test_a_payment_with_a_new_name_and_new_times_gets_a_warning(site, times, first, second):
    site.deploy(file=[payment("old")], options=first)
    output = site.deploy(file=[payment("new", **times)], options=f"{second} --strict")
    assert "warnings: demo/new: has the same work as demo/old" in output
    site.follow(output, "delete")
    assert payments_at(site, 1) == 1


@pytest.mark.parametrize("options", ["", SHOP])
def test_it_is_refused_if_the_old_name_is_a_paused_schedule_of_the_same_source(site, options):
    site.deploy(file=[payment("old", cron="0 1 * * *")], options=options)
    assert payments_at(site, 1) == 1
    site.cli("disable demo/old")
    renamed = payment("new", cron="0 2 * * *")
    message = site.refused(options, file=[renamed])
    assert "demo/new: has the same work as demo/old" in message
    assert "has the same work as demo/old" in site.deploy(
        file=[renamed], options=f"{options} --force --dry-run", status=10
    )
    site.deploy(file=[renamed | advised_keys(message)], options=options)
    site.cli("enable demo/new")
    assert (site.names(), payments_at(site, 2), payments_at(site, 26)) == ({"new"}, 0, 1)


def test_a_paused_schedule_of_another_source_with_other_times_gets_only_that_warning(site):
    site.deploy(file=[payment("old")], options=OTHER)
    site.cli("disable demo/old")
    output = site.deploy(file=[payment("new", cron="0 2 * * *")], options=SHOP)
    assert "warnings: demo/new: has the same work as demo/old" in output


@pytest.mark.parametrize(("settings", "option"), [({}, "--force"), ({"cron": "0 1 * * *"}, "")])
def test_a_dry_run_advises_the_rename_that_is_still_possible(site, settings, option):
    site.send(payment("old"), source="client")
    new = payment("new", **settings)
    output = site.deploy(file=[new], options=f"--dry-run {option}", status=10)
    assert "fencepost delete" not in output
    site.deploy(file=[new | advised_keys(output)], options="")
    assert (site.names(), payments_at(site, 1)) == ({"new"}, 1)


def tenant(name, **settings):
    return payment(name, command={"argv": ["pay", name]}, **settings)


@pytest.mark.parametrize("trigger", [{"cron": "0 3 * * *"}, {"after": "load"}])
@pytest.mark.parametrize(("choice", "repeats"), [("rename", 0), ("force, and repair", 0), ("force", 1)])
def test_a_new_name_argument_and_time_are_refused_if_they_repeat_the_day(site, trigger, choice, repeats):
    load = hourly("load", cron="0 3 * * *")
    site.deploy(file=[load, tenant("old", cron="0 1 * * *")], options=PRUNE)
    assert payments_at(site, 1) == 1
    new = tenant("new", **trigger)
    refusal = site.refused(PRUNE, file=[load, new])
    if choice == "rename" and "after" in trigger:
        assert "cannot wait" in site.refused(PRUNE, file=[load, new | advised_keys(refusal)])
        return
    if choice == "rename":
        site.deploy(file=[load, new | advised_keys(refusal)], options=PRUNE)
    else:
        output = site.deploy(file=[load, new], options=f"{PRUNE} --force")
    if choice == "force, and repair" and "after" in trigger:
        site.follow(output, "disable")
    elif choice == "force, and repair":
        site.deploy(file=[load, new | advised_keys(output)], options=PRUNE)
    assert payments_at(site, 3) == repeats
    site.cli("enable demo/new")
    assert payments_at(site, 27) == 1


@pytest.mark.parametrize(
    ("arrivals", "warns"),
    [
        ([tenant("new", cron="0 1 * * *")], False),
        ([tenant("new", cron="30 0 * * *")], False),
        ([hourly("refund", cron="0 3 * * *", idempotent=False)], False),
        ([tenant(f"new-{n}", cron="0 3 * * *") for n in range(2)], True),
        ([tenant(f"new-{n}", cron="0 3 * * *") for n in range(5)], False),
    ],
    ids=["same time", "next period", "other program", "two tenants", "many tenants"],
)
def test_other_replacements_are_accepted(site, arrivals, warns):
    site.deploy(file=[tenant("old", cron="0 1 * * *")], options=PRUNE)
    assert payments_at(site, 1) == 1
    assert ("demo/new-0: may repeat" in site.deploy(file=arrivals, options=f"{PRUNE} --strict")) == warns


@pytest.mark.parametrize(("old", "new", "status"), [(False, True, 1), (True, False, 1), (True, True, 0)])
def test_a_replacement_is_refused_if_either_schedule_is_not_idempotent(site, old, new, status):
    site.deploy(file=[tenant("old", cron="0 1 * * *", idempotent=old)], options=PRUNE)
    assert payments_at(site, 1) == 1
    site.deploy(file=[tenant("new", cron="0 3 * * *", idempotent=new)], options=PRUNE, status=status)
    assert site.names() == {"old" if status else "new"}


@pytest.mark.parametrize(
    ("old", "new", "status"),
    [
        ({"shell": "cd /srv && ./pay eu"}, {"shell": "cd /srv && ./pay us"}, 1),
        ({"shell": "cd /srv && ./pay eu"}, {"shell": "cd /srv && ./backup"}, 0),
        ({"argv": ["python3", "manage.py", "pay"]}, {"argv": ["python3", "manage.py", "pay", "--all"]}, 1),
        ({"argv": ["python3", "manage.py", "pay"]}, {"argv": ["python3", "manage.py", "report"]}, 0),
    ],
)
def test_a_shared_shell_or_interpreter_does_not_make_two_commands_one_task(site, old, new, status):
    site.deploy(file=[payment("old", cron="0 1 * * *", command=old)], options=PRUNE)
    site.advance(1, work=True)
    site.deploy(file=[payment("new", cron="0 3 * * *", command=new)], options=PRUNE, status=status)
    assert site.names() == {"old" if status else "new"}


def test_outside_a_set_a_target_with_several_times_is_noted_only_once(site):
    outputs = [str(site.send(payment(f"at-{n}", cron=f"0 {n} * * *"), source="client")) for n in (1, 2, 2, 3)]
    assert ["same work" in each for each in outputs] == [False, True, False, False]


def test_outside_a_set_other_parameters_are_other_work(site):
    for hour, region in enumerate(["eu", "us"]):
        regional = payment(region, cron=f"0 {hour} * * *", params={"region": {"default": region}})
        assert "same work" not in site.deploy(file=[regional], options=f"--set {region}")


def test_a_deleted_schedule_is_no_copy_until_it_returns(site):
    site.deploy(file=[payment("new")], options=SHOP)
    site.cli("delete demo/new")
    site.deploy(file=[payment("old")], options=f"{SHOP} --strict")
    assert COPY in site.refused(SHOP, file=[payment("new")])


@pytest.mark.parametrize(
    "upstream", [hourly("load"), hourly("import", "load"), hourly("import", "load-v2", renamed_from="load")]
)
def test_dependants_of_one_upstream_or_of_its_copy_are_copies(site, upstream):
    site.deploy(file=[hourly("load"), hourly("check", after="load"), payment("old", after="check")], options=SHOP)
    renamed = [upstream, hourly("verify", "check", after=upstream["name"]), payment("new", after="verify")]
    assert COPY in site.refused(SHOP, file=renamed)
    assert payments_at(site, 1) == 1


def test_many_copies_of_one_definition_do_not_hide_that_of_another(site):
    crowd = [hourly(f"a{n}", "mail", idempotent=False) for n in range(25)]
    site.deploy(file=[*crowd, payment("old")], options="")
    assert COPY in site.refused("", file=[hourly("b", "mail", idempotent=False), payment("new")])


@pytest.mark.parametrize("idempotent", [True, False])
@pytest.mark.parametrize("cron", ["0 * * * *", "{minute} {hour} * * *"])
def test_a_put_costs_no_more_when_more_schedules_share_its_target(site, idempotent, cron):
    def customer(n):
        return payment(f"c{n}", cron=cron.format(minute=n % 60, hour=n // 60), idempotent=idempotent)

    def steps_of_a_put(n):
        with counting(site.db) as cost:
            asyncio.run(site.apply(customer(n), force="true"))
        return cost.steps

    costs = []
    for count in (20, 200):
        asyncio.run(site.apply(*map(customer, range(count))))
        costs.append((steps_of_a_put(0), steps_of_a_put(count)))
    (existing, new), (existing_among_many, new_among_many) = costs
    assert existing_among_many < 1.2 * existing
    assert new_among_many < 1.2 * new


def test_dependants_of_different_work_are_no_copies(site):
    site.deploy(file=[hourly("eu"), payment("old", after="eu")], options=OTHER)
    assert "demo/old" not in site.deploy(file=[hourly("us"), payment("new", after="us")], options=f"{SHOP} --strict")


def test_other_refusals_and_an_inferred_rename_come_first(site):
    site.deploy(file=[payment("old")], options=SHOP)
    assert COPY not in site.refused(SHOP, file=[payment("new"), hourly("report", pool="missing")])
    assert COPY not in site.deploy(file=[payment("new")], options=f"{SHOP} --prune --yes")
    assert (site.names(), payments_at(site, 1)) == ({"new"}, 1)


def test_a_retry_under_the_same_key_still_warns(site):
    site.deploy(file=[payment("old")], options="")
    options = f"--force --key {uuid7(site.clock.wall_ms(), Random(1))}"
    for _ in range(2):
        assert f"warnings: {COPY}" in site.deploy(file=[payment("new")], options=options)


def test_dev_warns_of_a_copy_that_was_never_in_its_file(site, tmp_path):
    site.deploy(file=[payment("old")], options="")
    path, lines = tmp_path / "dev.toml", []
    path.write_text(toml_file([payment("new")]))
    client = incident.client(site.owner)
    ScheduleFollower(path, tmp_path / "names", client, lines.append, site.clock.wall_ms, is_dev=True).apply_if_changed()
    assert (COPY in "\n".join(lines), site.names()) == (True, {"old", "new"})


@pytest.mark.parametrize("version", [12, 13])
def test_a_schedule_that_up_pauses_after_its_removal_is_not_taken_for_a_forgotten_pause(site, tmp_path, version):
    site.live.version = version
    path, client = tmp_path / "up.toml", incident.client(site.owner)
    for names in (["kept", "removed"], ["kept"]):
        path.write_text(toml_file([hourly(name, cron="0 6 * * *") for name in names]))
        ScheduleFollower(path, tmp_path / "names", client, print, site.clock.wall_ms, is_dev=False).apply_if_changed()
    site.advance(6, 30, work=True)
    conditions = client.read(api.status()).value.conditions
    assert [(each.name, each.subject) for each in conditions if "pause" in each.name] == [
        ("paused_schedules", "removed")
    ]


@pytest.mark.parametrize(("idempotent", "options", "status"), [(False, "", 1), (False, "--force", 0), (True, "", 0)])
def test_a_paused_payment_does_not_resume_under_another_name_unasked(site, idempotent, options, status):
    site.deploy(file=[payment("old", idempotent=idempotent)], options="")
    site.cli("disable demo/old")
    swapped = [hourly("old", "report"), payment("new", idempotent=idempotent)]
    assert site.deploy(file=swapped, options=options, status=status).count("takes over the target") == 1
    assert payments_at(site, 1) == 1 - status
