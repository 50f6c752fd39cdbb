"""Deployment pipelines, operators' scripts and unit tests written from the previous release's manual keep working.

`test_shipped_examples.py` has the tutorials and the guides' Python examples.
"""

import json
import re
import signal
import tomllib

import pytest

import fencepost
from tests.support.processes import ROOT, Cluster, wait_for
from tests.support.releases import CLUSTER_VERSIONS, PREVIOUS
from tests.upgrades.shipped import BUILDS, Shipped, Terminal, build_named, pages_with_examples, write

pytestmark = [pytest.mark.host, pytest.mark.processes]

STRICT = "--set shop --prune --strict --yes"
FILE_SETS = 4


@pytest.fixture(params=BUILDS)
def build(request):
    return build_named(request.param)


@pytest.fixture
def cluster(tmp_path, build):
    """A voter without a worker, so that no example runs its command or contacts its endpoint."""
    cluster = Cluster(tmp_path, voters=1, init_with=build)
    try:
        cluster.start("node1", program=build)
        cluster.wait_for_owner()
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def terminal(cluster, build):
    return Terminal(cluster.dir, build, FENCEPOST_CONFIG=str(cluster.dir / "operator.toml"))


def defined_names(text, kinds=("schedule", "endpoint", "notify", "pool")):
    tables = tomllib.loads(text)
    return {(each.get("namespace"), each["name"]) for kind in kinds for each in tables.get(kind, ())}


def schedule_file_sets():
    """Divide all of the manual's schedule files into sets in which no name occurs twice."""
    pages = sorted(pages_with_examples("toml", "README.md", "docs"))
    files = [text for page in pages for text in Shipped(page).toml if defined_names(text)]
    sets = [[] for _ in range(FILE_SETS)]
    for text in files:
        if "renamed_from" not in text:  # it has its own test
            free = [each for each in sets if not defined_names("".join(each)) & defined_names(text)]
            free[0].append(text)
    return sets


def write_schedule_files(folder, texts):
    """Return the options that name the files."""
    for number, text in enumerate(texts):
        write(folder / f"{number}.toml", text)
    return " ".join(f"-f {number}.toml" for number in range(len(texts)))


@pytest.mark.parametrize("index", range(FILE_SETS))
def test_every_schedule_file_passes_a_strict_pipeline(cluster, terminal, index):
    texts = schedule_file_sets()[index]
    files = write_schedule_files(terminal.folder, texts)
    terminal.run(f"fencepost validate {files}")
    terminal.run(f"fencepost apply {files} {STRICT} --dry-run", exit_code=10)
    terminal.run(f"fencepost apply {files} {STRICT}")
    terminal.run(f"fencepost apply {files} {STRICT} --dry-run")
    stored = {(each["namespace"], each["name"]) for each in cluster.json("schedules")}
    assert stored >= defined_names("".join(texts), ["schedule"])


@pytest.mark.gate
@pytest.mark.parametrize("build", ["released"], indirect=True)
def test_a_strict_pipeline_changes_only_the_default_window_after_the_upgrade(cluster, terminal):
    Shipped("docs/start/python.md").write_files(terminal.folder)
    files = write_schedule_files(terminal.folder, schedule_file_sets()[0])
    deploy = f"fencepost apply --tasks jobs {files} {STRICT}"
    terminal.run(deploy)
    cluster.stop()
    cluster.start("node1")
    cluster.wait_for_owner()
    wait_for("the new version", lambda: cluster.json("status")["cluster_version"] > CLUSTER_VERSIONS[PREVIOUS])
    upgraded = Terminal(cluster.dir, ROOT, FENCEPOST_CONFIG=terminal.env["FENCEPOST_CONFIG"])
    changes = re.findall(r"would change \S+: (.*)", terminal.run(f"{deploy} --dry-run", exit_code=10))
    assert set(changes) == {"catch_up"}
    terminal.run(deploy)
    for each in (terminal, upgraded):
        each.run(f"{deploy} --dry-run")  # exits with 10 if anything differs
        each.run(deploy)


def test_a_strict_pipeline_renames_and_prunes_required_work(cluster, terminal):
    (payout,) = Shipped("docs/reference/required-work.md").toml
    (other,) = Shipped("docs/reference/schedule-file.md").toml
    renamed, _ = Shipped("docs/reference/pruning-and-renaming.md").toml
    # The two pages use different hours. Between them, --strict refuses to drop that day's payout.
    payout = payout.replace("0 12 * * *", "0 6 * * *")
    for text in (other + payout, other, other + payout, other + renamed):
        terminal.run(f"fencepost apply -f - {STRICT}", stdin=text)
        assert {("billing", each["name"]) for each in cluster.json("schedules")} == defined_names(text)


SHOP = """
import os
import fencepost

@fencepost.task("charge")
def charge():
    if not os.path.exists("bank"):
        raise ConnectionError
    with open("bank", "a") as bank:
        bank.write("charged")

@fencepost.task("mail")
def mail():
    raise ConnectionError
"""


def test_bulk_reruns_and_resolutions(cluster, terminal):
    commands = Shipped("docs/jobs/run-work-again.md").commands
    (resolve, preview_backfill, backfill), (preview, rerun, cancel) = commands[3:6], commands[8:11]
    write(terminal.folder / "shop.py", SHOP)
    with (
        terminal.background("fencepost worker --config worker.toml --tasks shop", stop=signal.SIGTERM),
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        charge, mail = (client.submit(task, namespace="shop", id=task) for task in ("charge", "mail"))
        assert (charge.wait(60).state, mail.wait(60).state) == ("Failed", "Failed")
        write(terminal.folder / "bank", "")
        for line in (preview, rerun, resolve.replace("accb96c4", mail.status().run_id)):
            terminal.run(line)
        assert charge.status().state == "Failed"  # it declares nothing, and may have had an effect
        terminal.run(f"{rerun} --may-have-run")
        assert charge.wait(60).state == "Succeeded"
        assert mail.status().resolution.outcome == "done"
    assert (terminal.folder / "bank").read_text() == "charged"

    (payout,) = Shipped("docs/reference/required-work.md").toml
    terminal.run("fencepost apply -f -", stdin=payout)
    for line in (preview_backfill, backfill, cancel):
        terminal.run(line)
    cancelled = json.loads(terminal.run("fencepost runs --state Cancelled --json"))
    assert sorted(run["scheduled_for"] for run in cancelled) == ["2026-12-02T12:00:00Z", "2026-12-03T12:00:00Z"]


def test_the_calendar_examples_print_what_the_manual_shows(tmp_path, build):
    page = Shipped("docs/reference/cron-and-time-zones.md")
    assert len(page.commands) == 5
    for line in page.commands:
        shown = page.text.partition(f"$ {line}\n")[2].partition("```")[0].partition("$ ")[0]
        assert Terminal(tmp_path, build).run(line).split() == shown.split()


UNIT_TESTS = """
from functools import partial

import fencepost
import pytest

{lifespan}
{alias}

@fencepost.task("charge", required=True, retry=dict(attempts=2), retry_on=(ConnectionError,))
def charge(run, order: int):
    print(order, end=" ")
    if order < 0 or run.attempt == 1:
        raise ConnectionError

@fencepost.task("follow-up")
def follow_up():
    fencepost.Client.from_env().submit(fencepost.call(payout, "eu"), namespace="shop", id="next")

@pytest.fixture
def client(monkeypatch):
    transport = httpx.MockTransport(lambda request: httpx.Response(200))
    monkeypatch.setattr(httpx, "AsyncClient", partial(httpx.AsyncClient, transport=transport))
    with fencepost.testing.Client() as client:
        yield client

def test_many_jobs_that_retry_without_declaring_idempotent(client, capsys):
    orders = [1, 2]
    {submit_many}
    client.advance(3600)
    assert sorted(capsys.readouterr().out.split()) == ["1", "1", "2", "2"]

def test_an_alias(client):
    assert client.submit("payout", args=dict(region="eu"), namespace="shop", id="a").wait().state == "Succeeded"

def test_a_lifespan(client):
    assert client.submit(fencepost.call(check, "http://a.test"), namespace="shop", id="a").wait().state == "Succeeded"

def test_a_task_that_submits(client):
    client.submit("follow-up", namespace="shop", id="a").wait()
    assert client.job("next", namespace="shop").wait().state == "Succeeded"

def test_submitting_a_failed_job_again(client):
    for _ in range(2):
        assert client.submit(fencepost.call(charge, order=-1), namespace="shop", id="a").wait().state == "Failed"

def test_triggering_listing_and_rerunning_beside_outstanding_work(client):
    client.put_schedule("shop/charge", task=fencepost.call(charge, order=-1), manual=True)
    first = client.wait(client.trigger("shop/charge").run_id)
    second = client.trigger("shop/charge")
    assert [each.run_id for each in client.runs(outstanding=True)] == [first.run_id]
    client.wait(second.run_id)
    client.rerun(first.run_id)
    assert len(client.wait(first.run_id).attempts) > len(first.attempts)
"""


def test_unit_tests_pass_with_warnings_as_errors(tmp_path, build):
    alias, *others = Shipped("docs/reference/python-tasks.md").python
    (lifespan,) = (each for each in others if "import httpx" in each)
    (submit_many,) = Shipped("docs/reference/jobs.md").python
    write(tmp_path / "test_jobs.py", UNIT_TESTS.format(alias=alias, lifespan=lifespan, submit_many=submit_many))
    assert "6 passed" in Terminal(tmp_path, build, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").run("pytest -W error")
