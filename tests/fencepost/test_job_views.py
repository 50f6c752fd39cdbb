"""One-off jobs in the CLI and the console."""

import json
import shlex
import subprocess
from pathlib import Path

import pytest

from fencepost.console.pages.now import ROWS
from fencepost.errors import InputError
from tests.support import incident
from tests.support.console import console
from tests.support.jobs import submit
from tests.support.management import VIEWER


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
        assert incident.cli_output(owner, ["why", name]) == incident.cli_output(owner, ["job", "show", job])
    assert "`fencepost schedules` lists them" in incident.cli_output(owner, ["why", "ops/neither"])
    for name in ("ops/Neither", "ops/\udcff", "ops"):
        with pytest.raises(InputError, match="invalid schedule name"):
            incident.cli_output(owner, ["why", name])


@pytest.mark.slow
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


def test_documented_bulk_attestation_includes_restored_jobs():
    driver = incident.build_incident()
    run_id = submit(driver, namespace="ops").detail["run_id"]
    driver.restore()
    page = (Path(__file__).parents[2] / "docs/incidents/disaster-recovery.md").read_text()
    awk = shlex.split(page.partition("$ fencepost unknown | ")[2].partition(" > waiting")[0])
    listing = incident.cli_output(incident.voters(driver.db)[0], ["unknown"])
    selected = subprocess.check_output(awk, input=listing, text=True).splitlines()
    (arguments,) = (line for line in selected if line.startswith(run_id))
    assert f"fencepost attest {arguments} --config" in listing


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
