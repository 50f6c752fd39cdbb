"""Write a release's fixtures. `freeze.py` runs this inside an export of the release's source tree."""

import asyncio
import itertools
import json
import shutil
import subprocess
import sys
import tarfile
import tempfile
import uuid
from collections import defaultdict
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import patch
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest

import fencepost
from fencepost.main import main
from fencepost.worker.ledger.row import Reserve
from fencepost.worker.protocol import PollReply
from fencepost.worker.protocol.frozen_target import target_bytes, target_digest
from tests.support.ledger import open_ledger
from tests.support.pods import PodNamespace
from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.side_effects import WAIT_FOR_RELEASE, release_jobs
from tests.upgrades.formats import describe_formats
from tests.upgrades.log_recorder import LogRecorder
from tests.upgrades.messages import sent, with_workers
from tests.upgrades.record_busy import record_busy_cluster
from tests.upgrades.record_replacement import record_replacement
from tests.upgrades.replay import replay, save_logs

SUITES = (
    "tests/runner/checkpoint",
    "tests/runner/admission",
    "--ignore=tests/runner/checkpoint/deployment/test_bounded_apply.py",
)
MODULE_FOLDERS = (
    "runner/management",
    "runner/owner",
    "runner/planning/shift",
    "fencepost/commands",
    "fencepost/testing",
)
MODULES = """
    accepted_clock adoption advice_on_differences after_incidents apply_advice apply_copies apply_limits
    apply_outcomes apply_ownership apply_past_times apply_renames apply_retiming attempt_hosts backfilling
    cancellation chain_cautions condition_monitor decisions dependants dependent_work distant_jobs draining
    early_runs exclusion_edits failed_starts failure_groups forced_backfills found_jobs held_back_dependants
    holiday_edits idempotent interval_origin job_routes joining lasting_failures late_alerts
    late_dependants local_times loop lost_work manual_run_periods marks missed_payments moved_and_retimed
    moved_edits moved_history named_periods never_applied occurrence_rules once_advice once_edits once_payments
    once_planning once_refusals once_skips once_trigger ordinary_edits outstanding_alerts pages params queue_alerts
    queued_reruns rechecked_reruns recovering_schedules repaired_rules replaced_dependants required_default
    required_gaps rerun_after_false resolved_alerts resolving restored restoring retimed_advice retimed_chains
    retimed_dates retimed_payments retry_now retrying returning_workers rewind runs_behind_reruns safe_advice
    settled_repeats shifted_reports stopped_work stored_refusals stored_results stranded stranded_reruns
    target_scope task_versions timed_pause used_ids value_changes
"""
"""Further test modules whose logs are recorded, wherever they are in `MODULE_FOLDERS`."""
MAX_LOG_BYTES = 60_000
MAX_LOG_ROWS = 1_000
MAX_LOGS_PER_TEST = 12
MAX_TEST_S = 1.0
ON_A_FIXED_HOST = """
from fencepost.worker.engine.linux import host, own_pod

host.machine = lambda: "fixture"
own_pod.find_own_pod = lambda _: own_pod.WorkerPod("apps", "shop-1", "uid-1", "worker")
import fencepost.__main__
"""
"""Starts the release as if in a pod, and without writing this machine's ID and MAC addresses to the ledger."""

TASKS = """
import os, time, fencepost

@fencepost.task("shop.charge")
def charge(run, order: int):
    return f"charged {order}"

@fencepost.task("shop.render", isolation="process")
def render(run):
    open("rendering", "w").close()
    while not os.path.exists("let_go"):
        time.sleep(0.1)
    open("rendered", "w").close()
    return "rendered"

@fencepost.task("shop.poll")
def poll(run):
    while not run.cancelled:
        time.sleep(0.1)

@fencepost.task("shop.decline")
def decline(run):
    raise fencepost.PermanentError("card declined")

@fencepost.task("shop.refund", retry_on=(ConnectionError,))
def refund():
    raise KeyError("account")

@fencepost.task("shop.wait")
def wait():
    raise fencepost.RetryLater(86_400)

@fencepost.task("shop.pay", idempotent=False)
def pay(is_busy: bool):
    raise fencepost.RetryLater(3_600) if is_busy else ConnectionError("the reply was lost")

@fencepost.task("shop.sync", idempotent=True)
def sync():
    raise ConnectionError("the catalog is down")
"""
OFFERED_RUN_ID = "01900000-0000-7000-8000-00000000000f"
KEPT = {"namespace": "demo", "retention": timedelta(days=3650)}

SCRIPTS = {
    "succeeds": "echo done",
    "fails": "echo disk full >&2; exit 3",
    "loses-its-keeper": "sleep 1; kill -KILL $PPID",
    "outlives-its-worker": f"echo started; {WAIT_FOR_RELEASE}; exit 7",
    "leaves-a-process": "sleep 600 &",
    "pending": "true",
}
DEFINITIONS = """
[[notify]]
namespace = "demo"
name = "mail"
on = ["failed"]
command = { argv = ["true"] }

[[notify]]
namespace = "*"
name = "pager"
run_in = "demo"
on = ["condition"]
command = { argv = ["true"] }

[[endpoint]]
namespace = "demo"
name = "shop"
url = { secret = "address" }
sign_with = []

[[schedule]]
namespace = "demo"
name = "hook"
cron = "0 0 29 2 *"
retention = "3650d"
webhook = { endpoint = "shop" }

[[schedule]]
namespace = "demo"
name = "export"
manual = true
retention = "3650d"
params.customer = { type = "integer" }
params.format = { choices = ["csv", "json"], default = "csv" }
command.shell = 'echo "$PARAM_CUSTOMER as $PARAM_FORMAT"; exit 4'

[[schedule]]
namespace = "demo"
name = "paused"
every = "1h"
command.argv = ["true"]

[[schedule]]
namespace = "demo"
name = "pod"
manual = true
retention = "3650d"
pod = { image = "registry.example.org/report:4", command = ["report"], resources.limits.memory = "1Gi" }

[[schedule]]
namespace = "demo"
name = "running-pod"
manual = true
retention = "3650d"
pod = { image = "debian:13", command = ["sleep", "600"] }

[[schedule]]
namespace = "demo"
name = "held"
manual = true
retention = "3650d"
command.argv = ["true"]
""" + "".join(
    f"""
[[schedule]]
namespace = "demo"
name = "{name}"
cron = "0 0 29 2 *"
retention = "3650d"
command.argv = ["sh", "-c", "{script}"]
"""
    for name, script in SCRIPTS.items()
)


DEPLOYED = """
[[schedule]]
namespace = "demo"
every = "3650d"
command.argv = ["echo", "deployed"]
"""
CORRECTED = """
[[schedule]]
namespace = "demo"
name = "corrected"
cron = "0 0 29 2 *"
retention = "3650d"
command.shell = "{script}"
"""
REQUIRED = """
[[schedule]]
namespace = "demo"
name = "payout"
cron = "0 0 29 2 *"
required = true
retention = "3650d"
command.argv = ["false"]
"""
NOT_IDEMPOTENT = """
[[schedule]]
namespace = "demo"
name = "transfer"
manual = true
idempotent = false
required = true
required_within = "30d"
retention = "3650d"
retry = { attempts = 3, backoff = "1h", max = "1h", on_exit_codes = [75] }
command.shell = '[ "$FENCEPOST_ATTEMPT" != 1 ] || exit 75'
"""
MARKED = """
[[schedule]]
namespace = "demo"
name = "{name}"
manual = true
retention = "3650d"
command.shell = "echo {name} >> marked; exit 1"
"""
LOCAL = """
[[schedule]]
namespace = "demo"
name = "local"
cron = "30 0 29 2 *"
timezone = "{zone}"
retention = "3650d"
command.shell = 'echo "$FENCEPOST_SCHEDULED_FOR_LOCAL"; exit 1'
"""
RETIMED = """
[[schedule]]
namespace = "demo"
name = "retimed"
cron = "{at.minute} {at.hour} * * *"
timezone = "{at.tzinfo}"
idempotent = false
retention = "3650d"
command.shell = "echo paid >> retimed"
"""
WITH_ORIGIN = """
[[schedule]]
namespace = "demo"
name = "payroll"
every = "2w"
origin = "2037-01-09T09:00"
timezone = "Europe/London"
required = true
retention = "3650d"
command.shell = "echo payroll"
"""
ONCE = """
[[schedule]]
namespace = "demo"
name = "{name}"
cron = "{at.minute} {at.hour} * * *"
timezone = "{at.tzinfo}"
once = {{ id = "{name}", per = "day" }}
idempotent = false
retention = "3650d"
command.shell = "echo {name} >> once"
"""
SHIFTED = """
[[calendar]]
name = "{name}"
dates = ["{holiday}", "2040-01-01"]

[[schedule]]
namespace = "demo"
name = "{name}"
cron = "{at.minute} {at.hour} {holiday.day} {holiday.month} *"
timezone = "{at.tzinfo}"
exclude = ["calendar:{name}"]
shift = {{ to = "previous" }}
idempotent = false
retention = "3650d"
command.shell = 'echo "{name} $FENCEPOST_SCHEDULED_FOR_LOCAL $FENCEPOST_SHIFTED_TO" >> shifted'
"""
OWNED = """
[[schedule]]
namespace = "demo"
name = "{name}"
cron = "{at.minute} {at.hour} * * *"
timezone = "{at.tzinfo}"
retention = "3650d"
command.shell = "echo {name} >> owned"
"""
DEPENDANT = """
[[schedule]]
namespace = "demo"
name = "after-postponed"
after = "postponed"
retention = "3650d"
command.shell = "echo dependant >> owned"
"""
LEAP_DAY = ("--from", "2024-02-29T00:00:00Z", "--to", "2024-02-29T00:00:00Z")


class Patch(pydantic.BaseModel):
    id: int
    name: str | None = None
    email: str | None = None
    plan: str = "free"


class Note(pydantic.BaseModel):
    text: str
    id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)
    author: str = "nobody"


def find_modules():
    for name in MODULES.split():
        paths = [str(path) for folder in MODULE_FOLDERS for path in Path("tests", folder).rglob(f"test_{name}.py")]
        assert paths, f"this release has no test_{name}.py"
        yield from paths


class ShortCases:
    """A pytest plugin that deselects the slowest tests, and the cases of each other one beyond the logs that it keeps."""

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        durations = (line.rpartition(" ") for line in Path("tests/durations.txt").read_text().splitlines()[1:])
        slow = {name for name, _, seconds in durations if float(seconds) > MAX_TEST_S}
        counts = defaultdict(itertools.count)

        def is_short(function):
            return function not in slow and next(counts[function]) < MAX_LOGS_PER_TEST

        items[:] = [
            item for item in items if item.path.stem == "test_stories" or is_short(item.nodeid.partition("[")[0])
        ]


def record_logs():
    recorder = LogRecorder()
    recorder.record_scenarios()
    assert pytest.main(["-q", "--timeout=0", *SUITES, *find_modules()], plugins=[recorder, ShortCases()]) == 0
    logs, seen = {}, set()
    for test, recorded in recorder.logs.items():
        for n, log in enumerate(recorded if test.startswith("test_stories") else recorded[:MAX_LOGS_PER_TEST]):
            steps = b"".join(step for _, step in log.steps)
            if steps not in seen and len(steps) <= MAX_LOG_BYTES:
                seen.add(steps)
                replayed = replay(log)
                if sum(map(len, replayed.rows.values())) <= MAX_LOG_ROWS:
                    logs[f"{test}[{n}]"] = replayed
    return logs


def record_targets():
    (reply,) = (message for message in with_workers() if isinstance(message, PollReply))
    return {target_digest(claim.target): target_bytes(claim.target).decode() for claim in reply.claims}


def trigger(cluster, name, state, *options):
    assert cluster.cli("trigger", f"demo/{name}", *options).returncode == 0
    run_id = cluster.runs("--schedule", f"demo/{name}")[0]["run_id"]
    wait_for(f"{name} to be {state}", lambda: cluster.json("show", run_id)["state"] == state)
    return run_id


def wait_for_launch(cluster, run_id):
    wait_for("the launch", lambda: "Accepted" in [each["state"] for each in cluster.json("show", run_id)["attempts"]])


def submit_jobs(cluster, out):
    """Submit jobs with a scoped credential, and save its token. One isolated task is left running."""
    scope = ["--namespaces", "demo", "--targets", "task:shop.*", "--rate-limit", "50"]
    url = f"http://127.0.0.1:{cluster.base + 201}"
    done = cluster.cli("credential", "issue", "app", str(cluster.folder / "app"), *scope, "--url", url)
    assert done.returncode == 0, done.stderr
    shutil.copyfile(cluster.folder / "app" / "credentials" / "app.token", out / "app.token")
    with fencepost.Client.from_config(cluster.folder / "app" / "app.toml") as client:
        charged = client.submit("shop.charge", id="Charged", args={"order": 1}, **KEPT)
        assert charged.wait(60).state == "Succeeded"
        for name in ("Scheduled", "Cancelled"):
            job = client.submit("shop.charge", id=name, args={"order": 2}, delay=timedelta(days=3650), **KEPT)
        job.cancel()
        # No worker has this task yet, so a later release delivers its arguments.
        update = fencepost.NewJob("shop.patch", {"rows": [Patch(id=1, name="x"), Patch(id=2, email=None)]})
        client.submit_many({"Partial": update}, **KEPT)
        client.submit("shop.note", id="Computed", args={"note": Note(text="x"), "data": b"\xffhi"}, **KEPT)
        postponed = client.submit("shop.charge", id="Postponed", args={"order": 3}, delay=60, **KEPT)
        postponed.reschedule(delay=timedelta(days=3650))
        assert client.submit("shop.poll", id="Interrupted", run_timeout=1, **KEPT).wait(60).state == "Quiesced"
        assert client.submit("shop.decline", id="Permanent", retry={"attempts": 3}, **KEPT).wait(60).state == "Failed"
        retry = {"attempts": 3, "jitter": "1s"}
        assert client.submit("shop.refund", id="Excluded", retry=retry, **KEPT).wait(60).state == "Failed"
        waiting = client.submit("shop.wait", id="Waiting", retry=retry, **KEPT).status().run_id
        wait_for("the retry", lambda: [each.state for each in client.get_run(waiting).attempts][:1] == ["Failed"])
        wait_for_launch(cluster, client.submit("shop.render", id="Isolated", **KEPT).status().run_id)
    wait_for("the isolated task", (cluster.folder / "rendering").exists)


def deploy_and_rename(cluster):
    """Leave a paused schedule of a set that has a former name."""
    path = cluster.folder / "deployed.toml"
    apply = ("apply", "-f", str(path), "--set", "shop", "--prune", "--yes")
    path.write_text(f'{DEPLOYED}name = "first-name"')
    assert cluster.cli(*apply).returncode == 0
    assert cluster.cli("disable", "demo/first-name").returncode == 0
    path.write_text(f'{DEPLOYED}name = "renamed"\nrenamed_from = ["first-name"]')
    assert cluster.cli(*apply).returncode == 0


def queue_corrected_rerun(cluster):
    """Rerun a failed run with its schedule's corrected command. The worker is drained, so the rerun waits."""
    (run,) = cluster.runs("--schedule", "demo/corrected")
    cluster.apply(CORRECTED.format(script="echo corrected"))
    done = cluster.cli("rerun", run["run_id"], "--current")
    assert done.returncode == 0, done.stderr
    return run["run_id"]


def leave_required_work(cluster):
    """Leave an outstanding run and job, a resolved run and job, and a resolved occurrence without a run."""
    cluster.apply(REQUIRED)
    resolved = trigger(cluster, "payout", "Failed")
    outstanding = trigger(cluster, "payout", "Failed")
    assert resolved != outstanding
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        declined = fencepost.NewJob("shop.decline")
        jobs = client.submit_many({"Withdrawn": declined, "Outstanding": declined}, required=True, **KEPT)
        assert {job.wait(60).state for job in jobs.values()} == {"Failed"}
        client.resolve(jobs["Withdrawn"].status().run_id, "not_needed", because="order withdrawn")
        client.resolve(resolved, "done", because="paid by hand")
    done = cluster.cli("resolve", "demo/payout", *LEAP_DAY, "--done", "--because", "paid by the old system")
    assert done.returncode == 0, done.stderr
    return {
        "outstanding": cluster.json("runs", "--outstanding"),
        "payouts": cluster.runs("--schedule", "demo/payout"),
        "resolved": [cluster.json("show", run_id) for run_id in (resolved, jobs["Withdrawn"].status().run_id)],
    }


def leave_declared_work(cluster):
    """Leave work under `idempotent = false`: a run and a job that retry within two hours, and a job that must not."""
    cluster.apply(NOT_IDEMPOTENT)
    options = {"idempotent": False, "retry": {"attempts": 3}, **KEPT}
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        runs = {"listed_exit": client.trigger("demo/transfer").run_id}
        for name, is_busy in (("asked", True), ("lost_reply", False)):
            runs[name] = client.submit("shop.pay", id=name, args={"is_busy": is_busy}, **options).status().run_id

        def has_failed(run_id):
            return any(attempt.state == "Failed" for attempt in client.get_run(run_id).attempts)

        wait_for("the first attempts", lambda: all(map(has_failed, runs.values())))
    return {name: cluster.json("show", run_id) for name, run_id in runs.items()}


def leave_marks(cluster):
    """Return the arguments of two marked reruns: one that is still valid, and one that was already used."""
    reruns = {}
    for name in ("unused-mark", "used-mark"):
        cluster.apply(MARKED.format(name=name))
        run_id = trigger(cluster, name, "Failed")
        reruns[name] = ["rerun", run_id, "--as-of", cluster.json("show", run_id)["mark"]]
    done = cluster.cli(*reruns["used-mark"])
    assert done.returncode == 0, done.stderr
    wait_for("the rerun", lambda: cluster.json("show", run_id)["state"] == "Failed")
    return reruns


def leave_retrying_job(cluster):
    """Leave a job that waits a day for its retry after an error; return what `status` reports of such work."""
    retry = {"attempts": 3, "backoff": "1d", "max": "1d"}
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        client.submit("shop.sync", id="Retrying", idempotent=True, retry=retry, **KEPT)
    wait_for("the error", lambda: "shop.sync" in str(cluster.json("status").get("retrying")))
    return cluster.json("status")["retrying"]


def leave_local_time(cluster):
    """Leave a failed run that has a local time, of a schedule that has since moved to another zone; return the run."""
    cluster.apply(LOCAL.format(zone="Europe/Berlin"))
    done = cluster.cli("backfill", "demo/local", "--from", "2024-02-28T00:00:00Z", "--to", "2024-03-01T00:00:00Z")
    assert done.returncode == 0, done.stderr
    (run,) = wait_for("the backfill", lambda: cluster.runs("--schedule", "demo/local", "--state", "Failed"))
    cluster.apply(LOCAL.format(zone="Asia/Tokyo"))
    return cluster.json("show", run["run_id"])


def zone_at_noon():
    """Return a zone in which the next few hours are on today's date."""
    return ZoneInfo(f"Etc/GMT{datetime.now(UTC).hour - 12:+}")


def leave_held_periods(cluster):
    """Pay two days that are due in 90 minutes by hand, and force a second run of one. Return the runs."""
    at = datetime.now(zone_at_noon()) + timedelta(minutes=90)
    path = cluster.folder / "once.toml"
    path.write_text(ONCE.format(name="paid-early", at=at) + ONCE.format(name="forced", at=at))
    done = cluster.cli("apply", "-f", str(path))
    assert done.returncode == 0, done.stderr
    runs = {name: trigger(cluster, name, "Succeeded") for name in ("paid-early", "forced")}
    runs["second"] = trigger(cluster, "forced", "Succeeded", "--force", "--because", "the first run was a test")
    assert runs["second"] != runs["forced"]
    return {name: cluster.json("show", run_id) for name, run_id in runs.items()}


def leave_shifted_paydays(cluster):
    """Move two of tomorrow's paydays to today: one is paid now, and one is due in 90 minutes. Return their times."""
    now = datetime.now(zone_at_noon())
    times = {"paid-payday": now + timedelta(seconds=70), "coming-payday": now + timedelta(minutes=90)}
    holiday = now.date() + timedelta(days=1)
    path = cluster.folder / "shifted.toml"
    path.write_text("".join(SHIFTED.format(name=name, at=at, holiday=holiday) for name, at in times.items()))
    done = cluster.cli("apply", "-f", str(path))
    assert done.returncode == 0, done.stderr
    wait_for("the payday", (cluster.folder / "shifted").exists, 120)
    (run,) = cluster.runs("--schedule", "demo/paid-payday", "--state", "Succeeded")
    (coming,) = cluster.json("next", "demo/coming-payday", "-n", "1")
    return {"paid": cluster.json("show", run["run_id"]), "coming": coming}


def leave_served_period(cluster):
    """Pay today, and then move the payment 90 minutes later. A later release must skip that time."""
    first = datetime.now(zone_at_noon()) + timedelta(seconds=65)
    path = cluster.folder / "retimed.toml"

    def apply(at):
        path.write_text(RETIMED.format(at=at))
        assert cluster.cli("apply", "-f", str(path)).returncode == 0

    apply(first)
    wait_for("the payment", lambda: cluster.runs("--schedule", "demo/retimed", "--state", "Succeeded"), 120)
    apply(first + timedelta(minutes=90))


def leave_named_periods(cluster):
    """Pay one day that is due in 90 minutes by its name, and record another as paid. Return the day and the run."""
    at = datetime.now(zone_at_noon()) + timedelta(minutes=90)
    day = at.date().isoformat()
    apply_file(cluster, "named.toml", ONCE.format(name="named", at=at) + ONCE.format(name="recorded", at=at))
    run_id = trigger(cluster, "named", "Succeeded", "--period", day)
    done = cluster.cli("resolve", "demo/recorded", "--period", day, "--done", "--because", "paid by cheque")
    assert done.returncode == 0, done.stderr
    return {"day": day, "run": cluster.json("show", run_id)}


def leave_omitted_day(cluster):
    """Leave out an occurrence that is due in 90 minutes, of a chain that a file owns. Return its time and the file."""
    at = (datetime.now(zone_at_noon()) + timedelta(minutes=90)).replace(second=0, microsecond=0)
    upstream = OWNED.format(name="postponed", at=at)
    apply_file(cluster, "owned.toml", upstream + DEPENDANT)
    upstream += f'start = "{(at + timedelta(hours=12)).isoformat()}"\n'
    apply_file(cluster, "owned.toml", upstream + DEPENDANT)
    return {"at": at.isoformat(), "upstream": upstream, "dependant": DEPENDANT}


def leave_paused_payday(cluster):
    """Pause a schedule whose payday of tomorrow has moved to today, in 90 minutes."""
    at = datetime.now(zone_at_noon()) + timedelta(minutes=90)
    definition = SHIFTED.format(name="paused-payday", at=at, holiday=at.date() + timedelta(days=1))
    apply_file(cluster, "paused.toml", definition)
    assert cluster.cli("disable", "demo/paused-payday").returncode == 0


def leave_partly_done_run(cluster):
    """Leave a run that was interrupted because of its background process, and is recorded as partly done."""
    run_id = trigger(cluster, "leaves-a-process", "Quiesced")
    with (
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
        patch("fencepost.client.application.operations.runs.check_resolution"),  # only `recover` offers this answer
    ):
        client.resolve(run_id, "partly", because="half of the files were uploaded")
    return cluster.json("show", run_id)


def apply_file(cluster, name, text):
    (cluster.folder / name).write_text(text)
    done = cluster.call("apply", "-f", name)
    assert done.returncode == 0, done.stdout + done.stderr


def store_refusal(cluster):
    """Return the arguments of a request for an unknown schedule, whose refusal is stored under its key."""
    words = ["backfill", "demo/absent", *LEAP_DAY, "--key", fencepost.new_key()]
    assert cluster.cli(*words).returncode == 1
    return words


def reserve_offer(data_dir, launched_run_id):
    """Add the row of an unused offer to a stopped worker's ledger. A real one lasts only milliseconds."""
    with closing(open_ledger(data_dir, worker="worker1")) as ledger:
        binding = msgspec.structs.replace(ledger.row(launched_run_id, 1).binding, run_id=OFFERED_RUN_ID)
        asyncio.run(ledger.step(OFFERED_RUN_ID, 1, Reserve(binding, "offer", offered=True)))
        assert ledger.row(OFFERED_RUN_ID, 1).offered


def print_secrets(cluster):
    """Return a client's and a worker's secret, which deployments keep in their environment."""
    scope = ["--namespaces", "demo", "--targets", "task", "--url", f"http://127.0.0.1:{cluster.base + 201}"]
    client = cluster.cli("credential", "issue", "shop-app", *scope, "--print-secret")
    assert client.returncode == 0, client.stderr
    invitation = cluster.cli("worker", "add", "shop", "--namespaces", "demo").stdout
    worker = subprocess.check_output([*cluster.program, "join", "--print-secret"], input=invitation, text=True)
    return {"client": client.stdout.strip(), "worker": worker.strip()}


def leave_work(cluster, out):
    """Leave the work that needs a running worker, and save what the release showed of it."""
    write_json(out / "secrets.json", print_secrets(cluster))
    write_json(out / "required.json", leave_required_work(cluster))
    write_json(out / "refusal.json", store_refusal(cluster))
    write_json(out / "declared.json", leave_declared_work(cluster))
    write_json(out / "marks.json", leave_marks(cluster))
    write_json(out / "retrying.json", leave_retrying_job(cluster))
    write_json(out / "local-time.json", leave_local_time(cluster))
    cluster.apply(WITH_ORIGIN)
    write_json(out / "once.json", leave_held_periods(cluster))
    write_json(out / "named.json", leave_named_periods(cluster))
    write_json(out / "omitted.json", leave_omitted_day(cluster))
    write_json(out / "partly.json", leave_partly_done_run(cluster))
    leave_paused_payday(cluster)
    write_json(out / "shifted.json", leave_shifted_paydays(cluster))
    leave_served_period(cluster)


def record_cluster(folder, out):
    """Save the data folders and a backup of three voters, and of a worker that was killed while its jobs and a pod ran."""
    cluster = Cluster(folder)
    cluster.program = [sys.executable, "-c", ON_A_FIXED_HOST]
    (folder / "shop.py").write_text(TASKS)
    kube = PodNamespace(folder)
    config = cluster.dir / "worker.toml"
    config.write_text(f'host_id = "web-1"\n{config.read_text()}{kube.worker_table()}')
    with kube.kubelet, running_cluster(folder, workers=0, made=cluster):
        cluster.start("worker", options=["--tasks", "shop"])
        cluster.apply(DEFINITIONS)
        assert cluster.cli("disable", "demo/paused", "--until", "3650d").returncode == 0
        submit_jobs(cluster, out)
        deploy_and_rename(cluster)
        cluster.apply(CORRECTED.format(script="exit 5"))
        trigger(cluster, "corrected", "Failed")
        assert cluster.cli("credential", "add", "support", "--role", "inspector").returncode == 0
        leave_work(cluster, out)
        runs = [
            trigger(cluster, "succeeds", "Succeeded"),
            trigger(cluster, "fails", "Failed"),
            trigger(cluster, "export", "Failed", "--param", "customer=42"),
            trigger(cluster, "loses-its-keeper", "Unknown"),
            trigger(cluster, "outlives-its-worker", "Active"),
            trigger(cluster, "running-pod", "Active"),
        ]
        for run_id in runs[-2:]:
            wait_for_launch(cluster, run_id)
        wait_for("the pod's container", lambda: kube.kubelet.starts)
        assert cluster.cli("drain", "worker1").returncode == 0
        runs += [trigger(cluster, name, "Pending") for name in ("pending", "hook", "pod", "held")]
        runs.append(queue_corrected_rerun(cluster))
        assert cluster.cli("disable", "demo/held", "--hold").returncode == 0
        write_json(out / "runs.json", [cluster.json("show", run_id) for run_id in runs])
        write_json(out / "listings.json", {name: cluster.json(name) for name in ("jobs", "schedules", "credentials")})
        write_json(out / "decisions.json", cluster.json("decisions"))
        write_json(out / "outstanding.json", cluster.json("runs", "--outstanding"))
        assert cluster.cli("backup", "--into", str(folder / "backups")).returncode == 0
        cluster.kill("worker")
    release_jobs(folder)
    data = cluster.dir / "data"

    def has_record(exit_code):
        files = [path for path in (data / "worker1").rglob("*") if path.is_file()]
        return sum(b'"exit_code": %d' % exit_code in path.read_bytes() for path in files)

    wait_for("the keepers' records", lambda: has_record(7) and (folder / "rendered").exists() and has_record(0))
    reserve_offer(data / "worker1", launched_run_id=runs[0])
    shutil.copyfile(*(folder / "backups").iterdir(), out / "cluster.backup")
    with tarfile.open(out / "folders.tar.xz", "w:xz") as archive:
        for name in (*cluster.voters, "worker1"):
            archive.add(data / name, name)
    record_compact_ledger(data / "worker1", out)


def record_remote_access(folder, out):
    """Save the files that `init --remote-access` gives the first host."""
    hosts = [f"--host=node{n}=127.0.0.{n}" for n in (1, 2, 3)]
    assert main(["init", str(folder / "host"), *hosts, "--remote-access"]) == 0
    shutil.rmtree(folder / "host" / "data")
    with tarfile.open(out / "remote-access.tar.xz", "w:xz") as archive:
        archive.add(folder / "host", "host")


def record_compact_ledger(data_dir, out):
    """Save a worker's ledger with its settled rows compacted, and those rows."""
    with closing(open_ledger(data_dir, worker="worker1")) as ledger:
        assert asyncio.run(ledger.retention.compact_oldest(keep=0, limit=100)) > 0
        rows = ledger.retention.compact_rows(after=None, limit=100)
    write_json(out / "compact-rows.json", [(row.binding.run_id, row.binding.attempt, row.token) for row in rows])
    with tarfile.open(out / "compact-ledger.tar.xz", "w:xz") as archive:
        archive.add(data_dir, "worker1")


def write_json(path, value):
    path.write_text(json.dumps(msgspec.to_builtins(value), indent=1) + "\n")


def record(out):
    write_json(out / "formats.json", describe_formats())
    write_json(out / "messages.json", sent())
    write_json(out / "targets.json", record_targets())
    with tempfile.TemporaryDirectory() as folder:
        record_cluster(Path(folder), out)
    with tempfile.TemporaryDirectory() as folder:
        write_json(out / "replacement.json", record_replacement(Path(folder)))
    with tempfile.TemporaryDirectory() as folder:
        record_remote_access(Path(folder), out)
    for name in ("killed", "held"):
        with tempfile.TemporaryDirectory() as folder:
            record_busy_cluster(Path(folder), ON_A_FIXED_HOST, out / f"{name}.tar.xz", is_held=name == "held")
    save_logs(out, record_logs())
    modules = [module for name, module in sys.modules.items() if name.startswith("fencepost.")]
    foreign = [each for each in modules if not Path(each.__file__).resolve().is_relative_to(Path.cwd())]
    assert not foreign, f"these modules are not the release's: {foreign}"


if __name__ == "__main__":
    record(Path(sys.argv[1]))
