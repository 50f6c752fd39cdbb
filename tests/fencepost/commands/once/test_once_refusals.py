"""An apply refuses a shared `id` of `once`, and a calendar that is due twice in a period."""

import pytest
from msgspec.structs import replace

from fencepost.errors import InputError
from fencepost.models.once import Once
from fencepost.runner.calendar import Timing
from fencepost.runner.calendar.due_twice import STEP, find_due_twice
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import check_apply
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.schedule_spec import Every
from fencepost.schedules import validation
from fencepost.schedules.schedule_file import load_schedules
from tests.support.deployments import Site, advised_keys, hourly, toml_file


def payment(name="pay", per="day", once_id="payout", **settings):
    trigger = {} if settings.keys() & {"cron", "every", "at", "after"} else {"cron": "0 6 * * *"}
    return hourly(name, once={"id": once_id, "per": per}, **trigger, **settings)


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def validate(site, entries):
    """Return the error of `fencepost validate`, or an empty string."""
    path = site.folder / "checked.toml"
    path.write_text(toml_file(entries))
    try:
        validation.validate(load_schedules(path), site.clock.wall_ms())
    except InputError as error:
        return str(error)
    return ""


def test_a_copy_that_keeps_the_id_is_refused_wherever_it_is_declared(site):
    site.deploy(file=[payment("eu")])
    site.cli("disable demo/eu")
    for entries, options in [
        ([payment("eu"), payment("us")], "--prune --yes"),
        ([payment("us")], "--force"),
        ([payment("us", shadow=True)], "--prune --yes --set other"),
    ]:
        message = site.refused(file=entries, options=options)
        assert 'both have the `once` id "payout"' in message
        assert "--prune" in message
        assert advised_keys(message) == {"renamed_from": "eu"}


def test_an_inferred_rename_does_not_free_the_id_for_a_copy(site):
    site.deploy(file=[payment("eu")])
    renamed = payment("europe", command={"argv": ["eu"]})
    assert "once" in site.refused(file=[payment("us"), renamed])
    site.deploy(file=[renamed])
    assert site.names() == {"europe"}


@pytest.mark.parametrize(
    ("entries", "options"),
    [
        ([payment("new", renamed_from="eu")], ""),
        ([payment("new")], "--prune --yes"),
        ([payment("new"), payment("eu", once_id="other")], ""),
        ([payment("elsewhere/eu")], "--force"),
    ],
)
def test_an_id_can_pass_to_another_schedule(site, entries, options):
    site.deploy(file=[payment("eu")])
    site.deploy(file=entries, options=options)
    owners = [row for row in queries.schedules(site.db) if row.spec.once.id == "payout"]
    assert len(owners) == len({row.spec.namespace for row in owners})
    assert entries[0]["name"] in {row.spec.name for row in owners}


def test_the_state_machine_refuses_a_shared_id_that_no_review_saw(site):
    site.deploy(file=[payment("eu", once_id="other"), payment("us")])
    racing = replace(site.row("eu").spec, once=Once("payout", "day"))
    commit = Commit.read_only(site.db, queries.head(site.db).now_ms, 11)
    assert check_apply(commit, Apply(UNSENT, (), (racing,))).reason == "once_id_taken"


@pytest.mark.parametrize(
    "entry",
    [
        payment(cron="0 6,18 * * *"),
        payment(per="month", cron="0 6 * * 1"),
        payment(per="week", cron="0 6 1,28 * *"),
        payment(per="month", every="720h", origin="2026-01-15T06:00:00Z"),
        payment(per="month", at=["2026-03-01T06:00:00Z", "2026-03-31T06:00:00Z"]),
        payment(cron="30 2 * * *", timezone="Europe/Berlin", dst_fold="both"),
        payment(every="24h", origin="2026-01-01T22:30:00Z", timezone="Europe/Berlin"),
        payment(every="13h"),
    ],
)
def test_a_schedule_that_is_due_twice_in_a_period_is_refused(site, entry):
    assert "allows one run per" in site.refused(file=[entry])
    assert "allows one run per" in validate(site, [entry])
    assert ("set dst_fold" in validate(site, [entry])) == ("dst_fold" in entry)


@pytest.mark.parametrize(
    "entry",
    [
        payment(cron="30 2 * * *", timezone="Europe/Berlin"),
        payment(per="week", cron="0 6 * * 1,2", exclude=["tue"]),
        payment(per="month", cron="0 6 1,15 * *", end="2026-01-10T00:00:00Z"),
        payment(per="month", cron="0 0 1 * *", timezone="Pacific/Auckland"),
    ],
)
def test_one_run_in_each_period_is_accepted(site, entry):
    assert validate(site, [entry]) == ""
    site.deploy(file=[entry])


def test_a_dependant_is_judged_by_the_first_trigger_of_its_chain(site):
    chain = [hourly("check", after="extract"), payment(after="check")]
    assert "times from demo/extract" in site.refused(file=[hourly("extract"), *chain])
    assert "times from demo/extract" in validate(site, [hourly("extract"), *chain])
    site.deploy(file=[hourly("extract", cron="0 6,18 * * *", exclude=["mon-sun 12:00-24:00"]), *chain])
    for edited in [
        hourly("extract", cron="0 6,18 * * *"),
        hourly("load", renamed_from="extract"),
        hourly("check", cron="0 6,7 * * *"),
    ]:
        assert "schedule demo/pay: `once` allows" in site.refused(file=[edited], options="")


def test_validate_finds_a_shared_id(site):
    assert "same `once` id" in validate(site, [payment("eu"), payment("us")])


def test_a_long_search_yields_regularly():
    steps = sum(1 for _ in find_due_twice(Timing(Every(7 * 86_400 - 1), "UTC"), "week", 0))
    assert steps >= 6 * 52 // STEP
