"""What `apply` refuses or warns about when it cannot tell which schedule is meant. Each test follows the printed advice."""

from dataclasses import replace

import pytest

from fencepost.cluster.ports import PeerStatus
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from fencepost.runner.schedule_spec import ScheduleSpec
from tests.support.deployments import Site, advised_keys, hourly
from tests.support.management import TENANT
from tests.support.occurrences import at
from tests.support.version_gate import HELD, pretend_new

SHOP = "--set shop --prune --yes"
STRICT = f"{SHOP} --strict"
KEEP = hourly("keep", cron="0 0 1 6 *")
BACKUP_DB = hourly("backup-db", "dump", renamed_from="backup")


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def run_hour(site, hour):
    """Return the programs that run at this hour."""
    site.commands.clear()
    site.advance(hour, work=True)
    return sorted(site.commands)


def task(name, **call):
    return {"namespace": "demo", "name": name, "cron": "0 * * * *", "call": {"task": "shop.pay", **call}}


@pytest.mark.parametrize("reading", ["rollback", "other work"])
def test_a_former_name_with_another_target_is_refused(site, reading):
    reused = hourly("backup", "tar")
    site.send(hourly("backup", "dump"), source="file")
    site.send(BACKUP_DB, source="file")
    refusal = site.refused(file=[reused], options="")
    if reading == "rollback":
        site.deploy(file=[reused | advised_keys(refusal)], options="")
        assert run_hour(site, 1) == ["tar"]
    else:
        assert "once together with the definition of demo/backup-db" in refusal
        site.deploy(file=[reused, BACKUP_DB], options="")
        for definition in (BACKUP_DB, reused):
            assert "schedules" in site.send(definition, source="file")
        assert run_hour(site, 1) == ["dump", "tar"]


def test_an_inferred_rename_is_undone_only_by_an_apply_that_prunes(site):
    acme = hourly("acme", "bill")
    site.deploy(file=[acme])
    schedule_id = site.row("acme").schedule_id
    site.deploy(file=[hourly("globex", "bill")])
    site.refused(file=[acme], options="")
    site.deploy(file=[acme])
    assert (site.names(), site.row("acme").schedule_id) == ({"acme"}, schedule_id)


def test_a_rename_from_before_the_upgrade_is_explicit_once_it_is_stated_again(site):
    site.live.old_rules = 5
    for definition in (hourly("backup", "dump"), BACKUP_DB):
        site.send(definition, source="file")
    site.live.old_rules = None
    site.refused(file=[hourly("backup", "dump")], options="")
    for definition in (BACKUP_DB, hourly("backup", "dump")):
        site.send(definition, source="file")
    assert site.names() == {"backup"}


@pytest.mark.parametrize(("keeps_count", "expected"), [(True, []), (False, ["ours"])])
def test_other_work_does_not_inherit_the_count_of_another_sets_pruned_schedule(site, keeps_count, expected):
    theirs, ours = (hourly("migrate", program, max_runs=1) for program in ("theirs", "ours"))
    site.deploy(file=[theirs], options="--set other")
    run_hour(site, 1)
    site.deploy(file=[], options="--set other --prune --yes --namespace demo")
    refusal = site.refused(file=[ours], options=SHOP)
    if keeps_count:
        site.deploy(file=[theirs], options=SHOP)
    else:
        site.follow(refusal, "delete")
    site.deploy(file=[ours], options=SHOP)
    assert run_hour(site, 2) == expected


@pytest.mark.parametrize("query", [{"source": "client"}, {}])
def test_a_client_is_warned_when_it_overwrites_a_sets_target(site, query):
    site.deploy(file=[hourly("cleanup")], options=SHOP)
    assert "apply set shop again" in site.send(hourly("cleanup", "other"), **query)["warnings"][-1]
    site.deploy(file=[hourly("cleanup")], options=STRICT)
    assert run_hour(site, 1) == ["cleanup"]


@pytest.mark.parametrize(("pause", "state"), [("", "is disabled;"), ("--hold", "is disabled and suspended")])
def test_an_inferred_rename_names_the_pause_that_it_carries_over(site, pause, state):
    globex = hourly("globex", "bill")
    site.deploy(file=[hourly("acme", "bill")])
    site.cli(f"disable demo/acme {pause}")
    warning = site.deploy(file=[globex])
    assert state in warning
    assert run_hour(site, 1) == []
    site.follow(warning, "delete")
    site.deploy(file=[globex])
    assert run_hour(site, 2) == ["bill"]


@pytest.mark.parametrize(("is_rename", "expected"), [(True, []), (False, ["migrate"])])
def test_an_inferred_rename_that_would_never_run_is_refused(site, is_rename, expected):
    second = hourly("migrate-42", "migrate", max_runs=1)
    site.deploy(file=[hourly("migrate-41", "migrate", max_runs=1)])
    run_hour(site, 1)
    refusal = site.refused(file=[second])
    assert "would never run" in refusal
    if is_rename:
        second |= advised_keys(refusal)
    else:
        site.follow(refusal, "delete")
    site.deploy(file=[second])
    assert (site.names(), run_hour(site, 2)) == ({"migrate-42"}, expected)


@pytest.mark.parametrize("ending", [{"at": at(1)}, {"end": at(1)}])
def test_a_schedule_whose_times_have_passed_is_not_renamed_by_inference(site, ending):
    site.deploy(file=[hourly("old", "pay", **ending)])
    run_hour(site, 1)
    new = hourly("new", "pay", **ending)
    site.deploy(file=[new | advised_keys(site.refused(file=[new]))])
    assert (site.names(), run_hour(site, 1.5)) == ({"new"}, [])


@pytest.mark.parametrize("program", ["pay", "pay-v2"])
@pytest.mark.parametrize("is_rename", [True, False])
def test_strict_refuses_to_replace_a_partly_used_schedule_until_the_intent_is_stated(site, program, is_rename):
    new = hourly("new", program, max_runs=2)
    site.deploy(file=[hourly("old", "pay", max_runs=2)], options=STRICT)
    run_hour(site, 1)
    refusal = site.refused(file=[KEEP, new], options=STRICT)
    if is_rename:
        new |= advised_keys(refusal)
    else:
        site.follow(refusal, "delete")
    assert "warnings" not in site.deploy(file=[KEEP, new], options=STRICT)
    site.advance(2, 3, 4, work=True)
    assert site.launched["new"] == ([2] if is_rename else [2, 3])


@pytest.mark.parametrize(
    "after",
    [[hourly("new", "pay-v2"), hourly("other")], [hourly("old", "other"), hourly("other", "pay", idempotent=True)]],
    ids=["renamed and edited", "names swapped"],
)
def test_paused_work_that_may_run_under_another_name_gives_a_warning(site, after):
    site.deploy(file=[hourly("old", "pay"), hourly("other")])
    site.cli("disable demo/old")
    site.follow(site.deploy(file=after), "disable")
    assert set(run_hour(site, 1)) <= {"other"}


@pytest.mark.parametrize("name", ["other", "new"])
def test_a_paused_target_moves_to_another_schedule_by_a_rename_of_its_own(site, name):
    site.deploy(file=[hourly("old", "pay"), hourly("other")])
    site.cli("disable demo/old")
    moved = hourly(name, "pay")
    wanted = [moved] if name == "other" else [moved, hourly("old", "other")]
    refusal = site.refused(file=wanted)
    if name == "other":
        site.follow(refusal, "delete")
    site.deploy(file=[moved | advised_keys(refusal)])
    site.deploy(file=wanted)
    assert "pay" not in run_hour(site, 1)


def test_a_paused_schedule_moves_to_another_namespace_once_it_is_deleted(site):
    site.deploy(file=[hourly("pay")], options=SHOP)
    site.cli("disable demo/pay")
    refusal = site.refused(file=[hourly("billing/pay")], options=f"{SHOP} --namespace demo")
    assert "renamed_from" not in refusal
    site.follow(refusal, "delete")
    site.deploy(file=[hourly("billing/pay")], options=f"{STRICT} --namespace demo")
    assert (site.names(), run_hour(site, 1)) == ({"billing/pay"}, ["pay"])


def test_a_copy_that_is_deployed_with_its_own_credential_gives_no_warning(site):
    options = {"source": "code", "set": "shop", "prune": "true", "strict": "true"}
    site.send(hourly("production/pay"), **options)
    assert "warnings" not in site.send(hourly("pay"), **options, principal=TENANT)
    assert "warnings" not in site.send(hourly("production/pay", "pay-v2"), **options)
    assert run_hour(site, 1) == ["pay", "pay-v2"]


def test_renaming_a_schedule_that_was_taken_over_and_retimed_gives_a_warning(site):
    site.deploy(code=[hourly("old", "pay")], options=SHOP)
    site.send(hourly("old", "pay", cron="30 * * * *"), source="file", set="shop")
    site.follow(site.deploy(code=[hourly("new", "pay")], options=SHOP), "delete")
    assert run_hour(site, 1) == ["pay"]


@pytest.mark.parametrize("choice", ["rename", "delete", "keep"])
def test_a_new_schedule_for_the_task_of_one_without_a_source_is_refused(site, choice):
    new = task("daily-payout", timeout="5m", args={"limit": 5})
    site.send(task("payout"), hourly("dunning"))
    refusal = site.refused(file=[new], options=SHOP)
    if choice == "rename":
        new |= advised_keys(refusal)
    else:
        site.follow(refusal, "show" if choice == "keep" else "delete")
    site.deploy(file=[new], options=SHOP)
    kept = {"payout"} if choice == "keep" else set()
    assert site.names() == {"daily-payout", "dunning", *kept}
    site.deploy(file=[KEEP], options=SHOP)
    site.deploy(file=[KEEP])
    assert site.names() == {"keep", "dunning", *kept}


def test_a_refusal_by_a_hold_does_not_advise_omitting_strict(site, monkeypatch):
    pretend_new(monkeypatch, (ScheduleSpec, "idempotent"))
    site.live.version = HELD
    node = site.live.voter.node
    holder = PeerStatus("node1", True, 40, "d" * 32, "voter", version=HELD + 1, held_version=HELD)
    status = replace(node.status(), voters=(holder,))
    node.status = lambda: status
    refusal = site.refused(file=[task("payout") | {"idempotent": False}], options=STRICT)
    assert "To unpin the version" in refusal
    assert "--strict" not in refusal


def test_routine_deployments_pass_strict_and_warn_only_of_a_missed_occurrence(site):
    first, edited = hourly("pay"), hourly("pay", "pay-v2")
    renamed = hourly("payout", "pay-v3", renamed_from="pay")
    releases = [[first], [first], [edited, hourly("a")], [renamed, hourly("b")], [edited, hourly("a")], [renamed]]
    for hour, release in enumerate(releases, 1):
        warnings = [line for line in site.deploy(file=release, options=STRICT).splitlines() if "warnings" in line]
        if hour == 5:  # the rollback revives `a`
            assert "demo/a: it missed the occurrence of 2026-01-01T04:00:00Z while it was pruned" in warnings.pop()
        assert warnings == []
        assert len(run_hour(site, hour)) == len(release)


def test_strict_sees_a_pause_that_commits_after_the_request_was_checked(site, monkeypatch):
    site.deploy(file=[hourly("old")], options=STRICT)
    submit = site.live.submit

    def pause_first(op):
        site.live.commit(SetEnabled(Operation("olga", site.key(), ""), "demo", "old", enabled=False))
        return submit(op)

    monkeypatch.setattr(site.live, "submit", pause_first)
    assert "is disabled" in site.deploy(file=[hourly("new")], options=STRICT, status=1)
    assert site.names() == {"old"}


def test_the_retry_of_an_apply_repeats_its_warning(site):
    site.deploy(file=[hourly("old", "pay")])
    options = f"--prune --yes --key {site.key()}"
    for _ in range(2):
        assert site.deploy(file=[hourly("new", "pay")], options=options).count("taken for a rename") == 1
