"""A dependant loses no day silently: the commands that `enable`, `rerun` and `apply` print. Times are hours."""

import pytest

from fencepost.errors import Exit
from tests.support.deployments import Site, hourly
from tests.support.occurrences import at

LOAD = hourly("tick")
PAYOUT = hourly("payout", after="tick")
CHECK = hourly("check", after="tick")
LATER = hourly("later", cron="30 * * * *")
STRICT = "--prune --yes --strict"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def paid(site):
    site.drain()
    return site.launched.get("payout", [])


def follow_enable(site):
    """Enable the dependant, and run the backfill that this prints."""
    (command,) = [line for line in site.cli("enable demo/payout").splitlines() if line.startswith("to run them")]
    site.cli(command.removeprefix("to run them: fencepost "))
    return command


@pytest.mark.parametrize("overlap", ["skip", "cancel_previous", "queue_one", "allow"])
@pytest.mark.parametrize("step_s", [3_600, 10], ids=["late", "within the last minute"])
def test_every_caught_up_run_is_followed_through_a_chain(site, overlap, step_s):
    load = hourly("tick", every=f"{step_s}s", catch_up={"policy": "all", "window": "1d"})
    limit = {"max_concurrent": 1} if overlap == "allow" else {}
    site.deploy(file=[load, CHECK, PAYOUT | {"after": "check", "overlap": overlap} | limit])
    site.cli("disable demo/tick")
    site.advance(3.5 * step_s / 3_600)
    site.cli("enable demo/tick --catch-up")
    site.advance(3.5 * step_s / 3_600)
    slow = []
    while attempt := site.start():  # the first payout outlasts all other runs
        if site.commands[-1] == "payout":
            slow.append(attempt)
        else:
            site.finish(attempt)
    (first,) = slow
    site.finish(first)
    assert paid(site) == site.launched["tick"] == pytest.approx([n * step_s / 3_600 for n in (1, 2, 3)])


def test_enable_prints_the_backfill_of_this_pause_only(site):
    site.deploy(file=[LOAD, PAYOUT])
    for hours in ((1,), (2, 3)):
        site.advance(hours[0] - 0.5)
        site.cli("enable demo/payout")
        site.cli("disable demo/payout --hold")
        site.advance(*hours, work=True)
    assert (
        follow_enable(site) == f"to run them: fencepost backfill demo/payout --from {at(2)} --to {at(3)} --as-of g1r2"
    )
    assert paid(site) == [2, 3]
    assert f"`fencepost backfill demo/payout --from {at(1)} --to {at(1)} --as-of g1r2`" in site.cli(
        f"why demo/payout --from {at(1)} --to {at(1)}"
    )


@pytest.mark.parametrize("changed", [PAYOUT | {"after": "later"}, hourly("payout", cron="30 * * * *")])
@pytest.mark.parametrize(("stop", "version"), [("disable", None), ("disable", 6), ("delete", None)])
def test_a_backfill_runs_each_left_out_hour_once_after_the_trigger_changed(site, stop, version, changed):
    site.live.old_rules = version
    site.deploy(file=[LOAD, LATER, PAYOUT])
    site.cli(f"{stop} demo/payout")
    site.advance(0.5, 1, 1.5, 2, 2.5, 2.75, work=True)
    site.live.old_rules = None
    site.deploy(file=[LOAD, LATER, changed])
    site.cli("enable demo/payout")
    site.cli(f"backfill demo/payout --from {at(0)} --to {at(2.75)}")
    assert paid(site) == [1, 2]


def test_a_pause_does_not_excuse_an_occurrence_that_was_already_missing(site):
    site.deploy(file=[LOAD, PAYOUT])
    site.finish(site.block(1), succeeded=False)
    site.advance(1.5)
    site.cli("disable demo/payout")
    site.cli("rerun --schedule demo/tick --may-have-run")
    assert paid(site) == []
    assert "not_succeeded" in site.cli("runs --schedule demo/payout")
    follow_enable(site)
    assert paid(site) == [1]


def test_enable_does_not_offer_resolved_occurrences(site):
    site.deploy(file=[LOAD, PAYOUT])
    site.cli("disable demo/payout")
    site.advance(1, 2, work=True)
    site.cli(f"resolve demo/payout --from {at(1)} --to {at(1)} --done --because 'paid by hand'")
    assert follow_enable(site).endswith(f"--from {at(2)} --to {at(2)} --as-of g1r2")
    assert paid(site) == [2]


def test_a_rerun_neither_names_nor_starts_a_resolved_occurrence(site):
    site.deploy(file=[LOAD, PAYOUT])
    site.finish(site.block(1), succeeded=False)
    site.cli(f"resolve demo/payout --from {at(1)} --to {at(1)} --done --because 'paid by hand'")
    assert "dependant" not in site.cli("rerun --schedule demo/tick --may-have-run")
    assert paid(site) == []


def test_a_pause_does_not_let_a_plain_backfill_repeat_what_a_restore_may_have_lost(site):
    site.deploy(file=[LOAD, PAYOUT])
    site.cli("disable demo/payout")
    site.advance(1, work=True)
    site.restore(1.5)
    assert "may have run" in site.cli(f"backfill demo/payout --from {at(1)} --to {at(1)}")
    assert paid(site) == []


def test_a_plain_backfill_leaves_what_the_overlap_policy_skipped(site):
    site.deploy(file=[LOAD, PAYOUT])
    site.finish(site.block(1))
    slow = site.start()
    site.advance(2, work=True)
    site.finish(slow)
    assert "add --include-skipped" in site.cli(f"backfill demo/payout --from {at(1)} --to {at(2)}")
    assert paid(site) == [1]


@pytest.mark.parametrize(
    "options", ["--schedule demo/tick --may-have-run --dry-run", "--schedule demo/tick --may-have-run", "{run_id}"]
)
def test_rerun_names_its_dependants_and_warns_of_a_newer_one(site, options):
    site.deploy(file=[LOAD, CHECK])
    attempt = site.block(1)
    site.finish(attempt, succeeded=False)
    site.advance(1.5)
    site.deploy(file=[LOAD, CHECK, PAYOUT])
    assert "A successful rerun also starts demo/check, demo/payout." in site.cli(f"show {attempt[0]}")
    output = site.cli(f"rerun {options.format(run_id=attempt[0])}")
    assert "the dependant demo/check starts too (1 occurrence)" in output
    assert "demo/payout was created after the occurrence, and will run for it" in output
    assert "demo/check was created" not in output


def test_the_advice_about_a_newer_dependant_does_not_repeat_its_work(site):
    site.deploy(file=[LOAD])
    attempt = site.block(1)
    site.finish(attempt, succeeded=False)
    site.advance(1.5)
    site.deploy(file=[LOAD, PAYOUT])
    assert "resolve what it skipped as done before you enable it" in site.cli(f"rerun {attempt[0]}")
    site.cli("disable demo/payout")
    site.drain()
    site.cli(f"resolve demo/payout --from {at(1)} --to {at(1)} --done --because paid")
    assert "to run them" not in site.cli("enable demo/payout")
    site.advance(2, work=True)
    assert paid(site) == [2]


def test_repeating_a_stopped_backfill_points_to_its_cancelled_runs(site):
    site.deploy(file=[hourly("payout")])
    site.cli("disable demo/payout")
    site.advance(2.5)
    site.cli("enable demo/payout")
    backfill = f"backfill demo/payout --from {at(1)} --to {at(2)}"
    site.cli(backfill)
    site.cli("cancel --schedule demo/payout --backfilled --pending")
    assert "2 occurrences have a run, which may have failed or been cancelled" in site.cli(backfill)
    assert paid(site) == []


def test_a_replacement_with_another_timeout_does_not_pay_again(site):
    site.deploy(file=[LOAD, hourly("old", "payout", cron="0 * * * *")])
    site.advance(1)
    while attempt := site.start():
        site.finish(attempt, succeeded=site.commands[-1] == "payout")
    site.advance(1.5)
    site.deploy(file=[LOAD, PAYOUT | {"command": {"argv": ["payout"], "timeout": "1h"}}], options=STRICT)
    assert "was created or revived after the occurrence, and will not run" in site.cli(
        "rerun --schedule demo/tick --may-have-run"
    )
    assert paid(site) == []


def test_a_change_of_after_warns_before_it_skips_a_waiting_occurrence(site):
    site.deploy(file=[LOAD, PAYOUT])
    attempt = site.block(1)
    release = [LOAD, CHECK, PAYOUT | {"after": "check"}]
    problem = f"demo/payout: it no longer waits for demo/tick, which is unfinished, and skips {at(1)} (redefined)"
    assert problem in site.refused(file=release, options=STRICT)
    assert problem in site.deploy(file=release, options="--dry-run", status=Exit.CHANGES)
    output = site.deploy(file=release)
    assert output.count(problem) == 1
    site.finish(attempt)
    assert paid(site) == []
    site.follow(output, "backfill")
    assert paid(site) == [1]


def test_a_strict_apply_allows_a_renamed_upstream_and_a_change_between_runs(site):
    site.deploy(file=[LOAD, PAYOUT])
    attempt = site.block(1)
    load = hourly("load", "tick", renamed_from="tick")
    site.deploy(file=[load, PAYOUT | {"after": "load"}], options=STRICT)
    site.finish(attempt)
    site.deploy(file=[load, CHECK | {"after": "load"}, PAYOUT | {"after": "check"}], options=STRICT)
    site.advance(2, work=True)
    assert paid(site) == [1, 2]


@pytest.mark.parametrize("payout", [PAYOUT, hourly("payout")], ids=["after", "cron"])
def test_a_rollback_names_what_the_pruned_schedule_missed(site, payout):
    site.deploy(file=[LOAD, payout])
    site.advance(1, 1.5, work=True)
    site.deploy(file=[LOAD])
    site.advance(2, 3, 3.5, work=True)
    warning = f"demo/payout: it missed the occurrences from {at(2)} to {at(3)} while it was pruned"
    assert warning in site.deploy(file=[LOAD, payout], options=f"{STRICT} --dry-run", status=Exit.CHANGES)
    options = f"{STRICT} --key {site.key()}"
    output = site.deploy(file=[LOAD, payout], options=options)
    assert warning in output
    retried = site.deploy(file=[LOAD, payout], options=options)
    assert f"backfill demo/payout --from {at(2)} --to {at(3)}" in site.follow(retried, "why")
    site.follow(output, "backfill")
    assert paid(site) == [1, 2, 3]


@pytest.mark.parametrize("in_one_apply", [True, False])
def test_rolling_back_a_replacement_repeats_none_of_its_work(site, in_one_apply):
    site.deploy(file=[LOAD, PAYOUT])
    site.advance(1, 1.75, work=True)
    site.deploy(file=[LOAD, hourly("stand-in", "payout", cron="30 * * * *")])
    site.advance(2, 2.5, 2.75, work=True)
    if not in_one_apply:
        site.deploy(file=[LOAD])
    output = site.deploy(file=[LOAD, PAYOUT])
    assert "another schedule had its target meanwhile" in output
    assert "fencepost backfill" not in output
    site.cli(f"backfill demo/payout --from {at(2)} --to {at(2)} --include-skipped")
    site.cli(f"rerun --schedule demo/tick --may-have-run --state Succeeded --succeeded --since {at(2)}")
    site.advance(3, work=True)
    assert paid(site) == [1, 3]


def test_a_revived_interval_has_no_times_to_backfill(site):
    payout = hourly("payout", every="1h")
    site.deploy(file=[LOAD, payout])
    site.deploy(file=[LOAD])
    site.advance(1.5)
    output = site.deploy(file=[LOAD, payout], options=STRICT)
    assert f"missed the occurrence of {at(1)}" in output
    assert "`fencepost trigger demo/payout`" in output


@pytest.mark.parametrize("reason", ["paused", "nothing was due"])
@pytest.mark.parametrize("payout", [PAYOUT, hourly("payout")], ids=["after", "cron"])
def test_a_rollback_that_missed_nothing_is_quiet(site, payout, reason):
    site.deploy(file=[LOAD, payout])
    if reason == "paused":
        site.cli("disable demo/payout")
    site.deploy(file=[LOAD])
    site.advance(1.5 if reason == "paused" else 0.5, work=True)
    assert "missed" not in site.deploy(file=[LOAD, payout])
