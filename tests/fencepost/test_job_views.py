"""One-off jobs in the CLI and the console."""

import json
from unittest.mock import Mock

import pytest

from fencepost.cli.run_lookup import read_job_by_printed_name
from fencepost.console.pages.now import ROWS
from fencepost.errors import Forbidden, InputError, NoResponse
from tests.support import incident
from tests.support.console import console
from tests.support.jobs import submit
from tests.support.management import VIEWER
from tests.support.shop import Shop


def test_cli_finds_jobs_by_the_callers_id():
    driver = incident.build_incident()
    run_id = submit(driver, "Order/42 b", namespace="ops").detail["run_id"]
    submit(driver, "later", 1_000, namespace="ops")
    owner, _ = incident.voters(driver.db)
    _, row = incident.cli_output(owner, ["jobs", "--state", "scheduled"]).splitlines()
    assert row.split()[1:] == ["Scheduled", "charge", "-", "ops/later", "-"]
    assert f"fencepost show {run_id}" in incident.cli_output(owner, ["job", "show", "ops/Order/42 b"])
    fields = dict(
        line.split(maxsplit=1) for line in incident.cli_output(owner, ["job", "show", "ops/later"]).splitlines()
    )
    assert (fields["task"], json.loads(fields["args"])) == ("charge", {"order": 42, "currency": "EUR"})
    assert "call" not in fields


def test_show_of_a_jobs_run_has_its_task_and_the_arguments_that_the_caller_may_read(monkeypatch):
    driver = incident.build_incident()
    run_id = submit(driver, "Order/42 b", namespace="ops").detail["run_id"]
    owner, _ = incident.voters(driver.db)
    for name in (run_id, "ops/Order/42 b"):
        fields = dict(line.split(maxsplit=1) for line in incident.cli_output(owner, ["show", name]).splitlines()[:3])
        assert (fields["task"], json.loads(fields["arguments"])) == ("charge", {"order": 42, "currency": "EUR"})
    monkeypatch.setattr(incident, "OPERATOR", VIEWER)
    for_viewer = incident.cli_output(owner, ["show", run_id])
    assert "charge" in for_viewer
    assert "EUR" not in for_viewer


def test_why_of_a_job_shows_its_state():
    driver = incident.build_incident()
    for job_id in ("Order/42 b", "later"):
        submit(driver, job_id, namespace="ops")
    owner, _ = incident.voters(driver.db)
    for name, job in (
        ("ops/later", "ops/later"),
        ("ops/Order/42 b",) * 2,
        ("ops/job:Order%2F42%20b", "ops/Order/42 b"),
    ):
        assert incident.cli_output(owner, ["why", name]).startswith(f"Job {job} of task charge")
        assert incident.cli_output(owner, ["why", name, "--json"]) == incident.cli_output(
            owner, ["job", "show", job, "--json"]
        )
    assert "`fencepost schedules` lists them" in incident.cli_output(owner, ["why", "ops/neither"])
    for name in ("ops/Neither", "ops/\udcff", "ops"):
        with pytest.raises(InputError, match="invalid schedule name"):
            incident.cli_output(owner, ["why", name])


async def test_jobs_do_not_displace_schedules_in_the_console():
    driver = incident.build_incident()
    for n in range(ROWS):
        run_id = submit(driver, str(n), namespace="ops").detail["run_id"]
        driver.launch(run_id)
        driver.finish(run_id)
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        successes = (await site.get()).partition("infrequent schedules only")[2].partition("</section>")[0]
        assert "schedules/" in successes
        assert "job:" not in successes + await site.get("schedules")
        run_page = await site.get(f"runs/{run_id}")
        assert "ops/job:" in run_page
        assert "schedules/ops/job:" not in run_page


def test_run_commands_accept_the_case_sensitive_name_of_a_job():
    driver = incident.build_incident()
    upper, lower = (submit(driver, each, namespace="ops").detail["run_id"] for each in ("A/1", "a/1"))
    owner, _ = incident.voters(driver.db)
    assert upper in incident.cli_output(owner, ["show", "ops/job:A%2F1"])
    assert lower in incident.cli_output(owner, ["show", "ops/job:a/1"])
    assert upper in incident.cli_output(owner, ["runs", "--schedule", "ops/job:A/1", "--json"])
    assert "has not started" in incident.cli_output(owner, ["logs", "ops/job:A%2F1"])


@pytest.mark.parametrize("table", ["runs", "unknown"])
def test_tables_print_slashes_in_a_name_that_commands_accept(table):
    driver = incident.build_incident()
    run_id = submit(driver, "c7/pay %2F", namespace="ops").detail["run_id"]
    driver.restore()
    owner, _ = incident.voters(driver.db)
    name = "ops/job:c7/pay%20%252F"
    assert name in incident.cli_output(owner, [table]).split()
    for command in (["show"], ["why"], ["runs", "--schedule"]):
        assert run_id in incident.cli_output(owner, [*command, name])


@pytest.mark.parametrize("name", ["shop/job:c7/pay%20%252F", "shop/job:c7%2Fpay%20%252F"])
def test_job_show_accepts_the_name_that_tables_print(name):
    shop = Shop()
    shop.submit("shop/c7/pay %2F", delay_ms=60_000)
    before = shop.cli("job show 'shop/c7/pay %2F'")
    assert shop.cli(f"job show {name}") == before


@pytest.mark.parametrize("command", ["job cancel shop/job:42", "job reschedule shop/job:42 --at 2035-01-01T00:00Z"])
def test_a_change_to_a_missing_job_leaves_the_job_without_the_prefix_alone(command):
    shop = Shop()
    shop.submit("shop/42", delay_ms=60_000)
    before = shop.cli("job show shop/42 --json")
    assert "no such job" in shop.cli(command)
    assert shop.cli("job show shop/42 --json") == before


def test_job_commands_prefer_an_id_that_begins_with_the_prefix():
    shop = Shop()
    for name in ("shop/42", "shop/job:42"):
        shop.submit(name, delay_ms=60_000)
    for name in ("shop/job:42", "shop/job:job:42"):
        assert json.loads(shop.cli(f"job show {name} --json"))["id"] == "job:42"
    shop.cli("job cancel shop/job:42")
    assert (shop.ids("Cancelled"), shop.ids("Scheduled")) == (["job:42"], ["42"])


@pytest.mark.parametrize("name", ["shop/job:43", "shop/job:", "shop/job:%FF%00"])
def test_job_show_reports_an_unknown_name_as_it_was_typed(name):
    assert f"no job {name!r}" in Shop().cli(f"job show {name}")


@pytest.mark.parametrize("error", [Forbidden("the role may not read jobs"), NoResponse("no voter responded")])
def test_a_job_is_not_guessed_if_its_literal_id_cannot_be_looked_up(error):
    shell = Mock()
    shell.client.read.side_effect = [error, Mock()]
    with pytest.raises(type(error)):
        read_job_by_printed_name("shop/job:42", shell)


def test_unknown_names_the_task_of_a_job_in_its_last_column():
    driver = incident.build_incident()
    run_id = submit(driver, "7f3a", namespace="ops").detail["run_id"]
    driver.launch(run_id)
    driver.lose(run_id)
    owner, _ = incident.voters(driver.db)
    headings, *rows = incident.cli_output(owner, ["unknown"]).splitlines()
    row = next(each for each in rows if each.startswith("ops/job:7f3a"))
    assert row[headings.index("WHY") :].startswith("task charge: ")
    listed = json.loads(incident.cli_output(owner, ["unknown", "--json"]))
    assert {each["run_id"]: each["task"] for each in listed if "task" in each} == {run_id: "charge"}
