"""The manual's recovery commands on real processes repeat no work, judged by the files that the jobs write."""

import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import fencepost
from tests.support.attestations import is_attested
from tests.support.processes import FENCEPOST, Cluster, running_cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, WAIT_FOR_RELEASE, command_schedule, launches, release_jobs

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(300)]

FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
STATEMENT = ("--attester", "Rita", "--statement", "It has stopped", "--evidence", "OPS-7")
TASKS = """
import asyncio, pathlib, time
import fencepost

def record(name):
    with open("paid", "a") as paid:
        paid.write(name + "\\n")

@fencepost.task("pay")
def pay(name: str):
    record(name)

@fencepost.task("payout", idempotent=False, required=True, retry={"attempts": 1})
def payout(name: str):
    if not pathlib.Path("fixed").exists():
        raise fencepost.RetryLater(after=0)
    record(name)
    raise ConnectionError("the reply was lost")

@fencepost.task("slow")
async def slow(name: str):
    await asyncio.to_thread(lambda: (time.sleep(3), record(name)))

@fencepost.task("patient")
async def patient(name: str):
    await asyncio.sleep(3)
    record(name)

@fencepost.task("charge", retry={"attempts": 3}, retry_on=(ConnectionError,))
def charge(name: str):
    if name == "closed":
        record(name)
        raise fencepost.PermanentError("account closed")
    if not pathlib.Path("fixed").exists():
        raise KeyError("bug")
    record(name)
"""


class Shop(Cluster):
    def __init__(self, folder):
        super().__init__(folder, voters=1)
        (folder / "shop_tasks.py").write_text(TASKS)
        self.set_timing(contact_s=8, poll_s=1)
        self.start_voters()

    def start_worker(self):
        self.start("worker", options=("--tasks", "shop_tasks"))

    def submit(self, task, name, **options):
        with fencepost.Client.from_config(self.dir / "operator.toml") as client:
            client.submit(task, args={"name": name}, namespace="shop", id=name, **options)

    def states(self):
        return {job["id"]: job["state"] for job in self.json("jobs") or ()}

    def wait_until(self, **states):
        wait_for(f"{states}", lambda: states.items() <= self.states().items())

    def wait_for_run(self, run_id, state):
        wait_for(state, lambda: (self.json("show", run_id) or {}).get("state") == state)

    def do(self, line, config="operator.toml"):
        done = self.cli(*shlex.split(line.removeprefix("fencepost ")), config=config)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def paid(self):
        path = self.folder / "paid"
        return sorted(path.read_text().split()) if path.exists() else []

    def trigger(self, name):
        return re.search(r"run_id: (\S+)", self.do(f"trigger test/{name}"))[1]

    def attest(self, run_id, *more):
        revision = str(self.json("show", run_id)["attempts"][0]["row_revision"])
        return self.cli("attest", run_id, "1", "--row-revision", revision, *STATEMENT, *more, config="recovery.toml")


@pytest.fixture
def shop(tmp_path):
    cluster = Shop(tmp_path)
    yield cluster
    release_jobs(tmp_path)
    cluster.stop()


def long_command(folder):
    return command_schedule("long", f"cd {folder} && {RECORD_LAUNCH}; {WAIT_FOR_RELEASE}; touch done", every="1000h")


def test_a_bulk_rerun_leaves_a_payment_that_completed_after_its_timeout(shop):
    shop.start_worker()
    shop.submit("slow", "late", run_timeout=1)
    shop.submit("patient", "cut", run_timeout=1, idempotent=True, retry={"attempts": 1})
    shop.wait_until(late="Quiesced", cut="Failed")
    assert "Quiesced work may be complete" in shop.do("rerun --namespace shop --ended-since 24h --run-timeout 1m")
    refused = shop.cli("rerun", "--namespace", "shop", "--state", "Quiesced")
    assert (refused.returncode, "--succeeded" in refused.stderr) == (1, True)
    shop.wait_until(late="Quiesced", cut="Succeeded")
    assert shop.paid() == ["cut", "late"]


def test_a_command_that_three_people_paste_pays_once(shop):
    shop.start_worker()
    shop.submit("payout", "rent", idempotent=False, required=True, retry={"attempts": 1})
    shop.wait_until(rent="Failed")
    advice = shop.do("runs --outstanding")
    (item,) = shop.json("runs", "--outstanding")
    assert not item["outstanding"]["action"].get("caution")
    words = shlex.split(re.search(r"fencepost (rerun .*)", advice)[1])
    (shop.folder / "fixed").touch()
    with ThreadPoolExecutor() as people:
        assert sorted(people.map(lambda _: shop.cli(*words).returncode, range(2))) == [0, 1]
    shop.wait_until(rent="Failed")
    late = shop.cli(*words)
    assert (late.returncode, "out of date" in late.stderr, shop.paid()) == (1, True, ["rent"])


def test_a_bulk_rerun_repeats_what_retry_on_excluded(shop):
    shop.start_worker()
    names = [f"order{n:02}" for n in range(12)]
    for name in (*names, "closed"):
        shop.submit("charge", name, idempotent=True, required=False)  # other jobs are advised one at a time
    shop.wait_until(**dict.fromkeys((*names, "closed"), "Failed"))
    (shop.folder / "fixed").touch()
    assert "queued 12 reruns" in shop.do("fencepost rerun --namespace shop --task charge --state Failed")
    shop.wait_until(**dict.fromkeys(names, "Succeeded"))
    assert shop.paid() == ["closed", *names]


@pytest.mark.parametrize("has_finished", [True, False])
def test_a_queued_rerun_is_withdrawn_when_its_host_returns(shop, has_finished):
    shop.start_worker()
    shop.apply(long_command(shop.folder))
    run_id = shop.trigger("long")
    wait_for("its acceptance", lambda: any(each["execution_id"] for each in shop.json("show", run_id)["attempts"]))
    shop.kill("worker")
    if has_finished:
        release_jobs(shop.folder)
        wait_for("its end", (shop.folder / "done").exists)
    shop.wait_for_run(run_id, "Unknown")
    (row,) = shop.json("unknown")
    attestation = ("--host", row["host"], "--row", f"{run_id}:1:{row['row_revision']}", *STATEMENT)
    printed = shop.do(shlex.join(("attest", *attestation)), "recovery.toml")
    assert "state: Pending" in shop.do(re.search(r"fencepost rerun .*", printed)[0])
    shop.start_worker()
    shop.wait_for_run(run_id, "Quiesced")
    assert "Its rerun was withdrawn" in shop.do(f"show {run_id}")
    assert launches(shop.folder, "long").total() == 1


def test_a_restored_run_that_a_worker_still_runs_needs_overrides(shop):
    shop.apply(long_command(shop.folder))
    run_id = shop.trigger("long")
    shop.do(f"backup --into {shop.folder / 'backups'}")
    shop.start_worker()
    wait_for("its launch", lambda: launches(shop.folder, "long"))
    shop.kill("node1")
    (backup,) = (shop.folder / "backups").iterdir()
    assert shop.call("restore", str(backup), str(shop.dir), *STATEMENT).returncode == 0
    shop.start_voters()
    shop.unfreeze()

    def names_the_worker():
        refused = shop.attest(run_id)
        assert not is_attested(refused)
        return re.search(r"worker \S+ polled .* lists attempt 1", " ".join(refused.stderr.split()))

    wait_for("the worker's poll", names_the_worker)
    assert is_attested(shop.attest(run_id, "--despite-evidence", "a mistake"))
    assert shop.cli("rerun", run_id).returncode == 1
    release_jobs(shop.folder)
    wait_for("its report", lambda: shop.json("show", run_id).get("may_be_complete"))
    assert "--succeeded" in shop.cli("rerun", run_id).stderr
    assert launches(shop.folder, "long").total() == 1


@pytest.mark.skipif(FAKETIME is None, reason="apt-get install libfaketime")
def test_reruns_and_cancellations_work_after_a_rewind(shop):
    def restart_voter(*prefix):
        shop.kill("node1")
        shop.program = [*prefix, *FENCEPOST]
        shop.start_voters()
        shop.program = FENCEPOST

    fails_once = f"cd {shop.folder} && {RECORD_LAUNCH}; test -e fixed"
    shop.apply(command_schedule("flaky", fails_once, every="2s"))
    shop.start_worker()
    restart_voter("env", f"LD_PRELOAD={FAKETIME}", "FAKETIME=+2d", "FAKETIME_DONT_FAKE_MONOTONIC=0")
    for name in "abc":
        shop.submit("pay", name, delay=90)
    wait_for(
        "an early failure",
        lambda: shop.json("runs", "--state", "Failed", "--since", shop.json("jobs")[0]["submitted_at"]),
    )
    restart_voter()
    wait_for("the rewind", lambda: shop.cli("clock", "rewind").returncode == 0)
    assert "cancelled 3 runs" in shop.do("cancel --namespace shop")
    (shop.folder / "fixed").touch()
    for each in shop.json("rerun", "--schedule", "test/flaky", "--ended-since", "1h", "--may-have-run"):
        shop.wait_for_run(each["run_id"], "Succeeded")
    count = launches(shop.folder, "flaky").total()
    wait_for("later occurrences", lambda: launches(shop.folder, "flaky").total() > count + 1)
    assert (shop.states(), shop.paid()) == (dict.fromkeys("abc", "Cancelled"), [])


def test_a_corrected_command_runs_for_each_failed_occurrence_in_order_with_its_dependant(tmp_path):
    def schedules(script):
        report = command_schedule("report", "sleep 1; echo $FENCEPOST_SCHEDULED_FOR >> reported")
        load = command_schedule("load", script, more='max_runs = 4\noverlap = "queue_all"')
        return load + report.replace('every = "1s"', 'after = "load"')

    def lines(name):
        return (tmp_path / name).read_text().splitlines() if (tmp_path / name).exists() else []

    record = "echo $FENCEPOST_SCHEDULED_FOR $FENCEPOST_IDEMPOTENCY_KEY >>"
    with running_cluster(tmp_path, voters=3) as cluster:
        cluster.apply(schedules(f"{record} failed; exit 1"))
        wait_for("four failures", lambda: sum(run["state"] == "Failed" for run in cluster.runs()) == 4)
        cluster.apply(schedules(f"{record} loaded"))
        assert (
            "4 reruns would keep"
            in cluster.call("rerun", "--schedule", "test/load", "--may-have-run", "--dry-run").stderr
        )
        assert cluster.call("rerun", "--schedule", "test/load", "--may-have-run", "--current").returncode == 0
        wait_for("four reports", lambda: len(lines("reported")) == 4)
    assert lines("loaded") == sorted(lines("failed"))
    assert lines("reported") == [time for time, _key in map(str.split, lines("loaded"))]
