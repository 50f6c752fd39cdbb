"""The advice about a day that has two occurrences, because release 0.12.0 moved its payment from 06:00 to 09:00."""

import json
import re

import pytest

from tests.support.deployments import Site, hourly
from tests.support.occurrences import FIXED, at
from tests.support.recovering import Person

NINE = f"--from {at(9)} --to {at(9)}"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def payment(hour):
    return hourly("tick", "pay", cron=f"0 {hour} * * *", idempotent=False, required=True)


def chain(hour):
    load = hourly("load", cron=f"0 {hour} * * *", idempotent=True, required=False, retry={"attempts": 1})
    return [load, hourly("tick", "pay", after="load", idempotent=False, required=True)]


def run_next(site, *, succeeded=True):
    attempt = site.start()
    site.finish(attempt, succeeded=succeeded)
    return attempt[0]


def named_successes(site):
    (row,) = (each for each in json.loads(site.cli("runs --outstanding --json")) if each["schedule"] != "mail")
    return [each["run_id"] for each in row["outstanding"]["reasons"] if each.get("state") == "Succeeded"]


def offered_command(site):
    (command,) = re.findall(r"fencepost (.* --as-of \w+)", site.cli("runs --outstanding"))
    return command


def test_the_skip_names_only_the_run_that_paid_its_day(site):
    site.deploy(file=[payment(6)])
    site.advance(6, work=True)
    site.advance(30)
    paid = run_next(site)
    site.move_as_0_12(payment(9), hourly("mail", after="tick"))  # its new dependant makes the skip outstanding
    site.advance(33, 57, work=True)
    assert named_successes(site) == [paid]
    assert paid in site.cli(f"backfill demo/tick --from {at(33)} --to {at(33)} --force --dry-run")


def test_a_failed_payment_that_was_forced_at_the_new_time(site):
    site.deploy(file=[payment(6)])
    site.advance(6)
    run_next(site, succeeded=False)
    site.move_as_0_12(payment(9))
    site.advance(9)
    kept = offered_command(site)
    site.cli(f"backfill demo/tick {NINE} --force")
    paid = run_next(site)
    assert "out of date" in site.cli(kept, status=1)
    assert (site.drain(), named_successes(site)) == ([6, 9], [paid])


def test_a_missed_payment_that_was_made_at_the_new_time(site):
    site.deploy(file=[payment(6)])
    site.advance(8)
    site.move_as_0_12(payment(9))
    kept = offered_command(site)
    site.advance(9)
    paid = run_next(site)
    assert "out of date" in site.cli(kept, status=1)
    assert (site.drain(), named_successes(site)) == ([9], [paid])

    fresh = offered_command(site)
    site.advance(33, work=True)
    site.cli(fresh)
    assert site.drain() == [9, 33, 6]


def test_a_failed_load_whose_payout_was_made_at_the_new_time(site):
    site.deploy(file=chain(6))
    site.advance(6)
    run_next(site, succeeded=False)
    site.move_as_0_12(*chain(9))
    kept = offered_command(site)
    site.advance(9)
    loaded = run_next(site)
    paid = run_next(site)
    assert "out of date" in site.cli(kept, status=1)
    assert (site.drain(), named_successes(site)) == ([9], [loaded, paid])


@pytest.mark.parametrize("is_idempotent", [True, False])
def test_resolving_the_skip_offers_only_a_backfill_that_runs(site, is_idempotent):
    mail = hourly("mail", after="tick", idempotent=is_idempotent)
    site.deploy(file=[payment(6), mail])
    site.advance(6, work=True)
    site.move_as_0_12(payment(9), mail)
    site.advance(9)
    offered = re.findall(r"fencepost (backfill .*)", site.cli(f"resolve demo/tick {NINE} --done --because paid"))
    for command in offered:
        site.cli(command)
    site.drain()
    assert (len(offered), site.launched["mail"]) == ((1, [6, 9]) if is_idempotent else (0, [6]))


def test_recover_asks_about_the_period_of_a_skipped_dependant(site):
    mail = hourly("mail", after="tick", idempotent=False, required=True)
    site.deploy(file=[payment(6), mail])
    site.advance(6, work=True)
    site.move_as_0_12(payment(9) | FIXED, mail)
    site.advance(9)
    site.cli(f"resolve demo/tick {NINE} --not-needed --because paid")
    (row,) = json.loads(site.cli("runs --outstanding --json"))
    assert (row["outstanding"]["may_have_run"], "action" in row["outstanding"]) == (True, False)
    summary = " ".join(Person(site.owner, "").summary.split())
    assert "If its period needs one more run" in summary
    assert summary.index("demo/mail skipped 1 run") < summary.index("times changed")


@pytest.mark.parametrize("has_load", [False, True])
def test_a_command_stays_outdated_once_the_run_that_paid_is_pruned(site, has_load):
    def entries(hour):
        return [each | {"retention": "1m"} for each in (chain(hour) if has_load else [payment(hour)])]

    site.send(*entries(6))
    if has_load:
        site.advance(6)
        run_next(site, succeeded=False)
    site.advance(8)
    site.move_as_0_12(*entries(9))
    kept = offered_command(site)
    site.advance(9, work=True)
    site.prune(10)
    assert "out of date" in site.cli(kept, status=1)
    assert site.drain() == [9]


@pytest.fixture
def restored(site):
    """A backup that pays at 09:00, restored at 07:00 on the second day. The lost cluster may have paid at 06:00."""
    site.deploy(file=[payment(9)])
    site.advance(9, work=True)
    site.restore(31)
    site.cli("freeze --because restored")
    return site


def test_a_former_time_whose_work_may_have_run_before_a_restore(restored):
    restored.deploy(file=[payment(6)])
    restored.cli("unfreeze --because checked")
    restored.advance(33, 34, work=True)
    span = f"demo/tick --from {at(33)} --to {at(33)}"
    for command in ("runs --outstanding", f"why {span}", f"backfill {span}", f"backfill {span} --include-skipped"):
        assert re.search("may have run.*restore|restore.*may have run", restored.cli(command)), command
    restored.advance(54, work=True)
    assert restored.drain() == [9, 54]
