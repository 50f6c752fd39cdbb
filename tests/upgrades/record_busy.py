"""Records a busy cluster that was killed, and one that was stopped under a hold. Part of `record.py`.

Each archive has the data folders, a backup from before the load, the definitions and tasks, the `effects` so far, and
`record.json`, which lists the acknowledged work and describes the work that declares neither `idempotent` nor `required`.
"""

import json
import sys
import tarfile
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import fencepost
from fencepost.runner.checkpoint.ops import VERSION
from tests.support.processes import ENVIRON, ROOT, Cluster, wait_for
from tests.upgrades import busy_cluster

MIN_UNAPPLIED = 10
TASKS = (
    busy_cluster.TASKS
    + """
@fencepost.task("plain.succeed")
def succeed(run):
    charge(run)

@fencepost.task("plain.fail")
def fail(run):
    charge(run)
    raise ConnectionError("the reply was lost")

@fencepost.task("plain.ask")
def ask(run):
    charge(run)
    raise fencepost.RetryLater(3_600)
"""
)
RETRY = {"attempts": 2, "backoff": "1h", "max": "1h"}
JOBS = {
    "Succeeded": {"task": "plain.succeed"},
    "Failed": {"task": "plain.fail"},
    "Retrying": {"task": "plain.fail", "retry": RETRY},
    "Asked": {"task": "plain.ask", "retry": RETRY},
    "Later": {"task": "plain.fail", "retry": RETRY, "delay": 3_600},
    "Unserved": {"task": "plain.absent"},
    "Idempotent": {"task": "plain.fail", "retry": RETRY, "idempotent": True},
    "Optional": {"task": "plain.fail", "required": False},
}
"""The arguments of each submission, by job ID."""
UNLAUNCHED_JOBS = ("Later", "Unserved")
SCHEDULE_RETRY = 'retry = {{ attempts = 2, backoff = "1h", max = "1h"{} }}'


def schedule(name, when, ending, more=""):
    script = f"echo $FENCEPOST_RUN_ID >> effects; {ending} # {name}"
    return f'[[schedule]]\nnamespace = "plain"\nname = "{name}"\n{when}\n{more}\ncommand.shell = "{script}"\n\n'


def definitions(due):
    """Return two files of schedules, by name. Those that are not manual are first due at `due`."""
    daily, instant = f'cron = "{due.minute} {due.hour} * * *"\ntimezone = "UTC"', f"{due:%Y-%m-%dT%H:%M:%SZ}"
    without_set = (
        schedule("daily-failed", daily, "exit 1"),
        schedule("daily-succeeded", daily, "exit 0"),
        schedule("daily-retrying", daily, "exit 1", SCHEDULE_RETRY.format("")),
        schedule("daily-optional", daily, "exit 1", "required = false"),
        schedule("daily-paused", daily, "exit 0"),
        schedule("dependant", 'after = "daily-failed"', "exit 0"),
        schedule("minutely-failed", 'cron = "* * * * *"\ntimezone = "UTC"', "exit 1"),
        schedule("at-failed", f'at = "{instant}"', "exit 1"),
        schedule("manual-failed", "manual = true", "exit 1"),
        schedule("manual-listed-exit", "manual = true", "exit 75", SCHEDULE_RETRY.format(", on_exit_codes = [75]")),
    )
    in_set = (
        schedule("set-failed", daily, "exit 1"),
        schedule("set-succeeded", daily, "exit 0"),
        schedule("set-retrying", daily, "exit 1", SCHEDULE_RETRY.format("")),
    )
    return {"without-set.toml": "".join(without_set), "in-set.toml": "".join(in_set)}


def leave_undeclared_work(cluster):
    """Leave successes, failures and waiting retries of jobs and schedules; return them as the release shows them."""
    due = (datetime.now(UTC) + timedelta(seconds=75)).replace(second=0, microsecond=0)
    for name, text in definitions(due).items():
        (cluster.folder / name).write_text(text)
    busy_cluster.run_cli(cluster, ROOT, "apply", "-f", "without-set.toml")
    busy_cluster.run_cli(cluster, ROOT, "apply", "-f", "in-set.toml", "--set", "shop", "--prune", "--yes")
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        client.pause("plain/daily-paused")
        client.put_schedule(
            "plain/put-failed", task="plain.fail", cron=f"{due.minute} {due.hour} * * *", timezone="UTC"
        )
        client.trigger("plain/manual-failed")
        client.trigger("plain/manual-listed-exit")
        jobs = {name: client.submit(namespace="plain", id=name, **options) for name, options in JOBS.items()}
        job_runs = {name: job.status().run_id for name, job in jobs.items()}
    names = [each["name"] for each in cluster.json("schedules")]

    def wait_for_result(run_id):
        def has_result():
            return {each["state"] for each in cluster.json("show", run_id)["attempts"]} & {"Succeeded", "Failed"}

        wait_for(f"a result of {run_id}", has_result)

    wait_for("the scheduled time", lambda: datetime.now(UTC) > due, 120)
    runs = {}
    for name in names:
        if name not in {"daily-paused", "dependant"}:
            runs[name] = cluster.runs("--schedule", f"plain/{name}")[0]["run_id"]
            wait_for_result(runs[name])
    for name in JOBS.keys() - set(UNLAUNCHED_JOBS):
        wait_for_result(job_runs[name])
    return {
        "due": due.isoformat(),
        "submissions": JOBS,
        "jobs": cluster.json("jobs"),
        "job_runs": {name: cluster.json("show", run_id) for name, run_id in job_runs.items() if run_id},
        "schedule_runs": {name: cluster.json("show", run_id) for name, run_id in runs.items()},
        "schedules": {name: cluster.json("show", f"plain/{name}") for name in names},
        "outstanding": cluster.json("runs", "--outstanding"),
    }


def record_busy_cluster(folder, program, archive_path, *, is_held):
    """Write the archive of a killed cluster, or of one that was held at the previous version and stopped cleanly."""
    cluster = Cluster(folder)
    cluster.program = [sys.executable, "-c", program]
    version = VERSION - 1 if is_held else VERSION
    hold = {"FENCEPOST_HOLD_CLUSTER_VERSION": str(version)} if is_held else {}
    with patch.dict(ENVIRON, hold), busy_cluster.running_build(cluster, ROOT, TASKS):
        wait_for("the cluster version", lambda: cluster.json("status")["cluster_version"] == version)
        undeclared = leave_undeclared_work(cluster)
        busy_cluster.run_cli(cluster, ROOT, "backup", "--into", "backups")
        assert cluster.json("status")["cluster_version"] == version
        acknowledged = busy_cluster.stop_under_load(cluster, ROOT, "terminate" if is_held else "kill")
    data = cluster.dir / "data"
    unapplied = {name: len(busy_cluster.unapplied_entries(data / name)) for name in cluster.voters}
    assert is_held or min(unapplied.values()) >= MIN_UNAPPLIED, f"record again; the kill left only {unapplied}"
    record = {
        "cluster_version": version,
        "stopped_at": datetime.now(UTC).isoformat(),
        "unapplied": unapplied,
        "acknowledged": acknowledged,
        "undeclared": undeclared,
    }
    (folder / "record.json").write_text(json.dumps(record, indent=1))
    with tarfile.open(archive_path, "w:xz") as archive:
        archive.add(data, "cluster/data")
        archive.add(*(folder / "backups").iterdir(), "cluster.backup")
        for name in ("record.json", "effects", "busy.py", "busy.toml", "without-set.toml", "in-set.toml"):
            archive.add(folder / name, name)
