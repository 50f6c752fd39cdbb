"""Real voters and a worker continue from the data folders, ledger, keeper records and backup of each release."""

import json
import shutil
from datetime import datetime, timedelta
from functools import partial

import pytest

from fencepost import Client, Refused
from fencepost.config.secret import ClientSecret, WorkerSecret
from fencepost.runner.checkpoint.ops import VERSION
from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.releases import CLUSTER_VERSIONS, fixtures_of
from tests.support.shifted_clock import shift_clock
from tests.upgrades.saved_folders import adopt_cluster_id, continued, unpack

pytestmark = pytest.mark.processes

RUN_FIELDS = ("run_id", "schedule", "state", "reason")
JOB_FIELDS = ("state", "reason", "run_id", "at", "submitted_at", "ended_at")
ATTEMPT_FIELDS = ("state", "reason", "worker", "incarnation", "exit_code", "tail", "started_at", "ended_at")


def saved_json(release, name):
    return json.loads((fixtures_of(release) / f"{name}.json").read_text())


def saved_cluster(folder, release, monkeypatch):
    """Return a stopped cluster with the release's data folders, and its runs as the release showed them."""
    cluster = Cluster(folder).set_timing(sweep_s=3_600)  # retention would prune the saved runs
    shutil.rmtree(cluster.dir / "data")
    unpack(release, "folders.tar.xz", cluster.dir / "data")
    adopt_cluster_id(cluster)
    runs = saved_json(release, "runs")
    saved_at = max(datetime.fromisoformat(run["created_at"]) for run in runs)
    shift_clock(cluster, monkeypatch, saved_at + timedelta(hours=2))
    return cluster, {run["schedule"]: run for run in runs}


def summary(run):
    return [run[name] for name in RUN_FIELDS], [[each[name] for name in ATTEMPT_FIELDS] for each in run["attempts"]]


def wait_for_upgrade(cluster):
    cluster.wait_for_owner()
    wait_for("the cluster version to rise", lambda: cluster.json("status")["cluster_version"] == VERSION)


def assert_history_kept_and_work_resumes(cluster, saved):
    for name in ("succeeds", "fails"):
        assert summary(cluster.json("show", saved[name]["run_id"])) == summary(saved[name])
    assert {run["run_id"] for run in saved.values()} <= {run["run_id"] for run in cluster.runs()}
    assert cluster.json("show", saved["loses-its-keeper"]["run_id"])["state"] == "Unknown"
    assert cluster.cli("undrain", "worker1").returncode == 0
    done = cluster.cli("trigger", "demo/succeeds", "--wait", "--overlap", "allow")
    assert done.returncode == 0, done.stderr


def assert_keepers_result_arrives(cluster, saved):
    run_id = saved["outlives-its-worker"]["run_id"]
    wait_for("the result in the keeper's record", lambda: cluster.json("show", run_id)["state"] == "Failed")
    (attempt,) = cluster.json("show", run_id)["attempts"]
    assert (attempt["exit_code"], attempt["tail"].strip()) == (7, "started")


def assert_still_frozen(cluster):
    assert cluster.json("status")["frozen"]["by"] == "operator"
    assert "frozen" in cluster.cli("trigger", "demo/succeeds", "--overlap", "allow").stderr


def assert_listed_as_before(cluster, release, listing, key, name, fields):
    listed = saved_json(release, "listings")
    then, now = (next(row for row in rows if row[key] == name) for rows in (listed[listing], cluster.json(listing)))
    fields = fields or then
    assert {field: now[field] for field in fields} == {field: then[field] for field in fields}


PATCH_TASK = """
import json, pathlib, uuid, fencepost, pydantic

class Patch(pydantic.BaseModel):
    id: int
    name: str | None = None
    email: str | None = None
    plan: str = "changed since the submission"

@fencepost.task("shop.patch")
def patch(rows: list[Patch]):
    received = [[row.model_dump(exclude_unset=True), row.plan] for row in rows]
    pathlib.Path("patched.json").write_text(json.dumps(received))

class Note(pydantic.BaseModel):
    text: str
    id: uuid.UUID = uuid.UUID(int=0)
    author: str = "changed since the submission"

@fencepost.task("shop.note")
def note(note: Note, data: bytes):
    received = [note.model_dump(exclude_unset=True), note.id.version, note.author, data.hex()]
    pathlib.Path("noted.json").write_text(json.dumps(received))

@fencepost.task("shop.pay", idempotent=False)
def pay(run, is_busy: bool):
    with open("payments", "a") as file:
        print(run.job_id, file=file)
"""


def assert_partial_update_delivered(cluster):
    """Run the job that no worker of the release could, with its unset fields and its submitter's defaults."""
    (cluster.folder / "shop.py").write_text(PATCH_TASK)
    cluster.kill("worker")
    cluster.start("worker", options=["--tasks", "shop"])
    wait_for("the job", lambda: cluster.json("job", "show", "demo/Partial")["state"] == "Succeeded")
    received = json.loads((cluster.folder / "patched.json").read_text())
    assert received == [[{"id": 1, "name": "x"}, "free"], [{"id": 2, "email": None}, "free"]]


def assert_computed_default_delivered(cluster):
    """Check the job with a computed default and bytes, which the worker of `assert_partial_update_delivered` runs."""
    wait_for("the job", lambda: cluster.json("job", "show", "demo/Computed")["state"] == "Succeeded")
    assert json.loads((cluster.folder / "noted.json").read_text()) == [{"text": "x"}, 4, "nobody", "ff6869"]


def assert_corrected_rerun_runs(cluster, run_id):
    """The rerun was queued with its schedule's corrected command, and never expires."""
    wait_for("the rerun", lambda: cluster.json("show", run_id)["state"] == "Succeeded")
    assert [each["exit_code"] for each in cluster.json("show", run_id)["attempts"]] == [5, 0]


def assert_requested_retries_run(cluster, release):
    """Work that was `false` all along gets the retry that it asked for. The job that lost its reply gets none."""
    run_ids = {name: run["run_id"] for name, run in declared_runs(release).items()}

    def attempts(name):
        return [each["state"] for each in cluster.json("show", run_ids[name])["attempts"]]

    wait_for("the retries", lambda: attempts("asked") == attempts("listed_exit") == ["Failed", "Succeeded"])
    assert attempts("lost_reply") == ["Failed"]
    assert (cluster.folder / "payments").read_text() == "asked\n"


def marked_reruns(release):
    return saved_json(release, "marks")


def assert_outdated(cluster, rerun):
    done = cluster.cli(*rerun)
    assert (done.returncode, "out of date" in done.stderr) == (1, True), done.stderr


def assert_version_9_features_kept(cluster, release):
    """A rerun that was printed before the upgrade works once, and a job that awaits its retry is still reported."""
    reruns = marked_reruns(release)
    assert_outdated(cluster, reruns["used-mark"])
    done = cluster.cli(*reruns["unused-mark"])
    assert done.returncode == 0, done.stderr
    wait_for("the rerun", lambda: cluster.runs("--schedule", "demo/unused-mark")[0]["state"] == "Failed")
    assert_outdated(cluster, reruns["unused-mark"])
    assert (cluster.folder / "marked").read_text() == "unused-mark\n"

    saved = saved_json(release, "retrying")
    (then,) = (each for each in saved if each["task"] == "shop.sync")
    (now,) = (each for each in cluster.json("status")["retrying"] if each["task"] == "shop.sync")
    assert now.items() >= then.items()


def assert_periods_still_held(cluster, release):
    """The release paid today by hand, so another trigger is refused."""
    runs = saved_json(release, "once")
    for name in ("paid-early", "forced"):
        refused = cluster.cli("trigger", f"demo/{name}")
        assert (refused.returncode, runs[name]["run_id"] in refused.stderr) == (1, True), refused.stderr


def assert_replaced_occurrences_skipped(cluster):
    for name in ("paid-early", "forced"):
        (skip,) = cluster.runs("--schedule", f"demo/{name}", "--state", "Skipped")
        assert skip["reason"] == "period_held"
    assert not (cluster.folder / "once").exists()


def assert_only_the_coming_payday_paid(cluster, release):
    """The release moved two of tomorrow's paydays to today, and paid the first."""
    saved = saved_json(release, "shifted")
    assert summary(cluster.json("show", saved["paid"]["run_id"])) == summary(saved["paid"])
    cluster.runs("--schedule", "demo/coming-payday", "--state", "Succeeded")
    name, *times = (cluster.folder / "shifted").read_text().split()
    expected = [datetime.fromisoformat(saved["coming"][field]) for field in ("at", "shifted_to")]
    assert (name, [datetime.fromisoformat(each) for each in times]) == ("coming-payday", expected)


def assert_version_12_features_kept(cluster, release):
    """Check the work that awaits a decision, the periods that were paid by name, and what a file owns."""
    then = {each["run_id"] for each in saved_json(release, "outstanding") if each["state"] != "Pending"}
    assert set() < then <= {each["run_id"] for each in cluster.json("runs", "--outstanding")}
    partly = saved_json(release, "partly")
    assert summary(cluster.json("show", partly["run_id"])) == summary(partly)
    (decision,) = cluster.json("decisions", "--schedule", "demo/leaves-a-process")
    assert "partly_done" in json.dumps(decision["advice"])

    named = saved_json(release, "named")
    for name, evidence in (("named", named["run"]["run_id"]), ("recorded", named["day"])):
        refused = cluster.cli("trigger", f"demo/{name}", "--period", named["day"])
        assert (refused.returncode, evidence in refused.stderr) == (1, True), refused.stderr

    path = cluster.folder / "owned.toml"
    path.write_text(saved_json(release, "omitted")["upstream"])
    refused = cluster.cli("apply", "-f", str(path))
    assert (refused.returncode, "demo/after-postponed" in refused.stderr) == (1, True), refused.stderr


def assert_omitted_day_outstanding(cluster, release):
    """The release postponed a chain past a time that has now come."""
    (skip,) = cluster.runs("--schedule", "demo/postponed", "--outstanding")
    at = datetime.fromisoformat(saved_json(release, "omitted")["at"])
    assert (skip["reason"], datetime.fromisoformat(skip["scheduled_for"])) == ("period_omitted", at)
    assert len(cluster.runs("--schedule", "demo/after-postponed", "--outstanding")) == 1
    assert not (cluster.folder / "owned").exists()


def assert_paused_payday_not_lost(cluster):
    """The release paused it before its shifted time, which has now passed. Its scheduled time is tomorrow."""
    assert cluster.cli("enable", "demo/paused-payday").returncode == 0
    assert [each["reason"] for each in cluster.runs("--schedule", "demo/paused-payday")] == ["partly_paused"]


def assert_version_10_features_kept(cluster, release):
    """Check an origin, a success with killed processes, and the local times from before an edit of the time zone."""
    assert cluster.json("next", "demo/payroll")[0]["at"] == "2037-01-09T09:00:00Z"
    if CLUSTER_VERSIONS[release] < 12:  # later workers report such a command as interrupted
        (killed,) = saved_json(release, "killed-processes")
        assert cluster.json("show", killed["run_id"])["state"] == "Succeeded"

    run_id = saved_json(release, "local-time")["run_id"]
    assert cluster.cli("rerun", run_id, "--force", "--despite-evidence", "the only worker is new").returncode == 0
    wait_for("the rerun", lambda: [each["exit_code"] for each in cluster.json("show", run_id)["attempts"]] == [1, 1])
    assert cluster.json("show", run_id)["attempts"][-1]["tail"].strip() == "2024-02-29T00:30:00+01:00"


def assert_served_period_not_paid_again(cluster):
    """The release paid today, and then moved the payment to a time that has now come."""
    (skip,) = wait_for("the skip", lambda: cluster.runs("--schedule", "demo/retimed", "--state", "Skipped"))
    assert skip["reason"] == "earlier_definition"
    assert not (cluster.folder / "retimed").exists()
    span = ("--from", skip["scheduled_for"], "--to", skip["scheduled_until"])
    assert cluster.cli("resolve", "demo/retimed", *span, "--not-needed", "--because", "paid earlier").returncode == 0


def declared_runs(release):
    return saved_json(release, "declared")


def assert_version_8_features_kept(cluster, release):
    """Check a schedule's declarations, and that a bulk rerun passes over the job that may have paid."""
    (transfer,) = cluster.json("show", "demo/transfer")["schedules"]
    assert (transfer["idempotent"], transfer["required_within_s"]) == (False, 30 * 86_400)
    done = cluster.cli("rerun", "--namespace", "demo", "--task", "shop.pay", "--force")
    assert "--may-have-run" in done.stdout + done.stderr
    lost_reply = declared_runs(release)["lost_reply"]
    assert summary(cluster.json("show", lost_reply["run_id"])) == summary(lost_reply)


def assert_version_7_features_kept(cluster, release, saved):
    """Check the worker's pod, outstanding and resolved work, and the stored refusal."""
    (attempt,) = cluster.json("show", saved["loses-its-keeper"]["run_id"])["attempts"]
    assert attempt["worker_pod"] == {"namespace": "apps", "name": "shop-1", "uid": "uid-1", "container": "worker"}

    required = saved_json(release, "required")
    outstanding = [run["run_id"] for run in required["outstanding"] if run["schedule"] != "corrected"]  # it was rerun
    is_exact = CLUSTER_VERSIONS[release] < 12  # from then on, the other failures are required by default

    def still_outstanding():
        return [
            run["run_id"] for run in cluster.json("runs", "--outstanding") if is_exact or run["run_id"] in outstanding
        ]

    assert still_outstanding() == outstanding != []
    for run in required["resolved"]:
        assert cluster.json("show", run["run_id"])["resolution"] == run["resolution"]
    listed = [(run["run_id"], run.get("resolution")) for run in cluster.runs("--schedule", "demo/payout")]
    assert listed == [(run["run_id"], run.get("resolution")) for run in required["payouts"]]
    for run_id in outstanding:
        assert cluster.cli("resolve", run_id, "--not-needed", "--because", "withdrawn").returncode == 0
    assert still_outstanding() == []

    cluster.apply('[[schedule]]\nnamespace = "demo"\nname = "absent"\ncron = "0 0 29 2 *"\ncommand.argv = ["true"]')
    repeated = cluster.cli(*saved_json(release, "refusal"))
    assert (repeated.returncode, "no such schedule" in repeated.stderr) == (1, True), repeated.stderr


def assert_version_5_features_kept(cluster, release):
    """Check the inspector and the printed secrets, and roll back the rename of a paused schedule."""
    assert_listed_as_before(cluster, release, "credentials", "name", "support", ("role",))
    secrets = saved_json(release, "secrets")
    assert WorkerSecret.decode(secrets["worker"], "the fixture").cluster_id == cluster.json("status")["cluster_id"]
    token = ClientSecret.decode(secrets["client"], "the fixture").token
    with Client([f"http://127.0.0.1:{cluster.base + 200 + n}" for n in (1, 2, 3)], token) as client:
        assert client.job("Charged", namespace="demo").status().state == "Succeeded"

    path = cluster.folder / "deployed.toml"
    definition = 'namespace = "demo"\nname = "first-name"\nevery = "3650d"\ncommand.argv = ["echo", "deployed"]'
    path.write_text(f"[[schedule]]\n{definition}")
    done = cluster.cli("apply", "-f", str(path), "--set", "shop", "--prune", "--yes")
    assert done.returncode == 0, done.stderr
    enabled = {each["name"]: each["enabled"] for each in cluster.json("schedules")}
    assert enabled["first-name"] is False
    assert "renamed" not in enabled


def assert_version_4_features_kept(cluster, release, saved):
    """Check the attempts' host, the job that `retry_on` excluded, and the rule for conditions."""
    assert [each["host"] for each in cluster.json("show", saved["loses-its-keeper"]["run_id"])["attempts"]] == ["web-1"]
    assert_listed_as_before(cluster, release, "jobs", "id", "Excluded", JOB_FIELDS)
    assert cluster.json("show", "demo/pager")["notify"][0]["on"] == ["condition"]


def assert_version_3_features_kept(cluster, release, saved):
    """Check postponed, interrupted and permanently failed jobs, the hold, and the pod that was running."""
    for job_id in ("Postponed", "Interrupted", "Permanent"):
        assert_listed_as_before(cluster, release, "jobs", "id", job_id, JOB_FIELDS)
    assert_listed_as_before(cluster, release, "schedules", "name", "held", ("enabled", "held"))
    assert not any(each["worker"] for each in cluster.json("show", saved["held"]["run_id"])["attempts"])

    pod = saved["running-pod"]  # the worker has no access to Kubernetes now, so it cannot learn the result
    wait_for("the pod's run to be Unknown", lambda: cluster.json("show", pod["run_id"])["state"] == "Unknown")
    (attempt,) = cluster.json("show", pod["run_id"])["attempts"]
    assert attempt["execution_id"] == pod["attempts"][0]["execution_id"]


def assert_version_2_features_kept(cluster, release, saved):
    """Check jobs, parameters, pods, the timed pause and the scoped credential."""
    assert_same = partial(assert_listed_as_before, cluster, release)
    for job_id in ("Charged", "Scheduled", "Cancelled"):
        assert_same("jobs", "id", job_id, None)
    assert_same("schedules", "name", "paused", ("enabled", "disabled_until"))
    assert_same("schedules", "name", "export", ("manual", "params"))
    assert_same("credentials", "name", "app", ("namespaces", "targets", "rate_limit"))
    assert cluster.json("show", "demo/pod")["schedules"][0]["pod"]["image"] == "registry.example.org/report:4"

    export = saved["export"]["run_id"]
    # After a restore, the owner would first wait `contact_s` for any worker that still runs it.
    assert cluster.cli("rerun", export, "--force", "--despite-evidence", "the only worker is new").returncode == 0
    wait_for("the rerun", lambda: [each["exit_code"] for each in cluster.json("show", export)["attempts"]] == [4, 4])
    assert cluster.json("show", export)["attempts"][-1]["tail"].strip() == "42 as csv"

    urls = [f"http://127.0.0.1:{cluster.base + 200 + n}" for n in (1, 2, 3)]
    with Client(urls, (fixtures_of(release) / "app.token").read_text()) as client:
        assert not client.submit("shop.charge", namespace="demo", id="Charged", args={"order": 1}).created
        assert client.job("Scheduled", namespace="demo").cancel().state == "Cancelled"
        with pytest.raises(Refused) as refused:
            client.submit("other.task", namespace="demo", id="Other")
        assert refused.value.status == 403


@pytest.mark.parametrize("release", CLUSTER_VERSIONS)
def test_a_cluster_continues_from_the_data_folders(tmp_path, monkeypatch, release):
    cluster, saved = saved_cluster(tmp_path, release, monkeypatch)
    with running_cluster(tmp_path, made=cluster):
        wait_for_upgrade(cluster)
        assert_history_kept_and_work_resumes(cluster, saved)
        assert_keepers_result_arrives(cluster, saved)
        if CLUSTER_VERSIONS[release] >= 12:  # first, because the other checks settle outstanding work
            assert_version_12_features_kept(cluster, release)
            assert_omitted_day_outstanding(cluster, release)
        if CLUSTER_VERSIONS[release] >= 2:
            assert_version_2_features_kept(cluster, release, saved)
            pod = saved["pod"]  # it was Pending, and its catch-up window closed an hour after the freeze
            wait_for("its expiry", lambda: cluster.json("show", pod["run_id"])["reason"] == "missed_window")
            isolated = cluster.json("job", "show", "demo/Isolated")["run_id"]
            wait_for("the isolated task's result", lambda: cluster.json("show", isolated)["state"] == "Succeeded")
            (attempt,) = cluster.json("show", isolated)["attempts"]
            assert attempt["evidence"].endswith("returned 'rendered'")
        if CLUSTER_VERSIONS[release] >= 3:
            assert_version_3_features_kept(cluster, release, saved)
        if CLUSTER_VERSIONS[release] >= 4:
            assert_version_4_features_kept(cluster, release, saved)
        if CLUSTER_VERSIONS[release] >= 5:
            assert_version_5_features_kept(cluster, release)
            if CLUSTER_VERSIONS[release] >= 6:
                assert_corrected_rerun_runs(cluster, saved["corrected"]["run_id"])
            assert_partial_update_delivered(cluster)
        if CLUSTER_VERSIONS[release] >= 6:
            assert_computed_default_delivered(cluster)
        if CLUSTER_VERSIONS[release] >= 10:  # first, because the skip is outstanding
            assert_served_period_not_paid_again(cluster)
            assert_version_10_features_kept(cluster, release)
        if CLUSTER_VERSIONS[release] >= 7:
            assert_version_7_features_kept(cluster, release, saved)
        if CLUSTER_VERSIONS[release] >= 8:
            assert_requested_retries_run(cluster, release)
            assert_version_8_features_kept(cluster, release)
        if CLUSTER_VERSIONS[release] >= 9:
            assert_version_9_features_kept(cluster, release)
        if CLUSTER_VERSIONS[release] >= 11:
            assert_periods_still_held(cluster, release)
            assert_replaced_occurrences_skipped(cluster)
            assert_only_the_coming_payday_paid(cluster, release)
        if CLUSTER_VERSIONS[release] >= 12:
            assert_paused_payday_not_lost(cluster)


@pytest.mark.parametrize("release", CLUSTER_VERSIONS)
def test_two_voters_continue_without_the_third(tmp_path, monkeypatch, release):
    cluster, saved = saved_cluster(tmp_path, release, monkeypatch)
    with continued(cluster, is_one_missing=True):
        assert_history_kept_and_work_resumes(cluster, saved)
        assert_keepers_result_arrives(cluster, saved)


@pytest.mark.parametrize("release", CLUSTER_VERSIONS)
def test_a_cluster_is_restored_from_the_backup(tmp_path, monkeypatch, release):
    cluster, saved = saved_cluster(tmp_path, release, monkeypatch)
    attestation = ["--attester", "operator", "--statement", "All old voters are stopped", "--evidence", "never started"]
    done = cluster.cli("restore", str(fixtures_of(release) / "cluster.backup"), str(cluster.dir), *attestation)
    assert done.returncode == 0, done.stderr
    with running_cluster(tmp_path, made=cluster):
        wait_for_upgrade(cluster)
        assert_still_frozen(cluster)
        cluster.unfreeze()
        assert_history_kept_and_work_resumes(cluster, saved)
        assert cluster.json("status")["generation"] == 2
        pending = cluster.json("show", saved["pending"]["run_id"])
        assert (pending["state"], pending["reason"]) == ("Unknown", "restored")
        if CLUSTER_VERSIONS[release] >= 12:
            assert_version_12_features_kept(cluster, release)
        if CLUSTER_VERSIONS[release] >= 2:
            assert_version_2_features_kept(cluster, release, saved)
        if CLUSTER_VERSIONS[release] >= 3:
            assert_version_3_features_kept(cluster, release, saved)
        if CLUSTER_VERSIONS[release] >= 4:
            assert_version_4_features_kept(cluster, release, saved)
        if CLUSTER_VERSIONS[release] >= 5:
            assert_version_5_features_kept(cluster, release)
        if CLUSTER_VERSIONS[release] >= 7:
            assert_version_7_features_kept(cluster, release, saved)
        if CLUSTER_VERSIONS[release] >= 8:
            assert_version_8_features_kept(cluster, release)
        if CLUSTER_VERSIONS[release] >= 9:  # the rerun may have been used after the backup
            assert_outdated(cluster, [*marked_reruns(release)["unused-mark"], "--force"])
        if CLUSTER_VERSIONS[release] >= 10:
            assert_version_10_features_kept(cluster, release)
        if CLUSTER_VERSIONS[release] >= 11:
            assert_periods_still_held(cluster, release)
