"""A fixed sample of arguments between this release and the two before it: each arrives equal, waits or is refused."""

import json
import shutil
from contextlib import contextmanager

import pytest

import fencepost
from tests.support import argument_samples
from tests.support.argument_samples import Application, describe
from tests.support.processes import ROOT, STABLE_OWNER, Cluster, wait_for
from tests.support.releases import release_build, run_python

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

TASKS = """
import json, pathlib
import fencepost
from argument_samples import Application, describe

def register(shape, kind):
    @fencepost.task(shape)
    def record(run: fencepost.Run, rows: kind):
        pathlib.Path(f"{run.job_id}.tmp").write_text(json.dumps(describe(rows)))
        pathlib.Path(f"{run.job_id}.tmp").rename(f"{run.job_id}.received")

def register_all(application):
    for shape, (kind, _) in application.shapes.items():
        register(shape, kind)
"""
SUBMIT = """
import sys

application, refusals = Application(), {}
client = fencepost.Client.from_config(sys.argv[1])
for by in ("name", "import"):
    if by == "import":
        register_all(application)
    for job_id in (each for each in sys.argv[2:] if each.endswith(by)):
        shape, rows, _ = job_id.split("-")
        try:
            client.submit(shape, namespace="shop", id=job_id, args={"rows": application.argument(shape, int(rows))})
        except fencepost.Refused as error:
            refusals[job_id] = str(error)
print(json.dumps(refusals))
"""


def jobs(*samples):
    """Return the IDs of samples, `SHAPE-ROWS`, as submitted by name and with the task imported."""
    return {f"{each}-{by}" for each in samples for by in ("name", "import")}


PLAIN = jobs("list-0")
SMALL = jobs("list-1", "dict-12", "model-5", "dataclass-5", "root-5")
LARGE = jobs("list-400")
SETS = jobs("set-5", "nested-5")
ALL = PLAIN | SMALL | LARGE | SETS


def build(release):
    return ROOT if release == "current" else release_build(release)


@contextmanager
def shop(folder, voter, worker, defaults=("USD", "US")):
    shutil.copy(argument_samples.__file__, folder)
    (folder / "shop.py").write_text(f"{TASKS}\nregister_all(Application(*{defaults}))")
    cluster = Cluster(folder, voters=1, init_with=build("0.4.0"))
    try:
        cluster.set_timing(poll_s=0.5, **STABLE_OWNER).start("node1", program=build(voter))
        cluster.start("worker", program=build(worker), options=["--tasks", "shop"])
        wait_for("the worker", lambda: (cluster.json("status") or {}).get("workers"))
        yield cluster
    finally:
        cluster.stop()


def submit(cluster, release, job_ids):
    """Return the refusals by job."""
    program = f"import sys; sys.path.append({str(cluster.folder)!r})\n{TASKS}{SUBMIT}"
    done = run_python(build(release), "-c", program, cluster.dir / "operator.toml", *sorted(job_ids))
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def assert_exactly_these_arrive_equal(cluster, job_ids):
    def received():
        return {each.stem for each in cluster.folder.glob("*.received")}

    wait_for("the calls", lambda: received() >= job_ids)
    assert received() == job_ids
    application = Application()
    for job_id in job_ids:
        shape, rows, _ = job_id.split("-")
        arrived = json.loads((cluster.folder / f"{job_id}.received").read_text())
        assert arrived == describe(application.argument(shape, int(rows))), job_id


@pytest.mark.exhaustive
@pytest.mark.parametrize(("worker", "delivered"), [("0.4.0", PLAIN), ("0.5.0", PLAIN | SMALL)])
def test_a_job_waits_for_a_worker_that_can_deliver_it(tmp_path, worker, delivered):
    with shop(tmp_path, "current", worker) as cluster:
        assert submit(cluster, "current", ALL) == {}
        assert_exactly_these_arrive_equal(cluster, delivered)
        with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
            for job_id in ALL - delivered:
                job = client.job(job_id, namespace="shop")
                assert "upgrade Fencepost on worker" in wait_for("the cause", lambda job=job: job.status().cannot_start)
        cluster.kill("worker")
        cluster.start("worker", program=ROOT, options=["--tasks", "shop"])
        assert_exactly_these_arrive_equal(cluster, ALL)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("voter", "stored"), [("0.4.0", PLAIN), ("0.5.0", PLAIN | SMALL)])
def test_an_older_voter_refuses_what_it_cannot_store(tmp_path, voter, stored):
    with shop(tmp_path, voter, "current") as cluster:
        refusals = submit(cluster, "current", ALL)
        assert refusals.keys() == ALL - stored
        assert all("upgrade the voters" in each for each in refusals.values()), refusals
        assert_exactly_these_arrive_equal(cluster, stored)
        client = fencepost.Client.from_config(cluster.dir / "operator.toml")
        with client, pytest.raises(fencepost.Refused, match="upgrade the voters, or import the task"):
            client.submit("upload", args={"content": b"hi"}, namespace="shop", id="bytes")


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("client", "sent"),
    # A 0.5.0 client drops the marks of the others before it sends them, so no later release can restore them.
    [("0.4.0", ALL), ("0.5.0", PLAIN | SMALL | {"list-400-import"})],
)
def test_the_arguments_of_an_older_client_arrive_equal_and_are_the_same_jobs(tmp_path, client, sent):
    with shop(tmp_path, "current", "current", defaults=()) as cluster:  # 0.4.0 sends no defaults
        assert submit(cluster, client, sent) == {}
        assert_exactly_these_arrive_equal(cluster, sent)
        assert submit(cluster, client, ALL - sent) == {}
        assert submit(cluster, "current", ALL) == {}


@pytest.mark.exhaustive
def test_a_0_5_owner_gives_a_0_4_worker_no_unset_field_of_a_job(tmp_path):
    with shop(tmp_path, "0.5.0", "0.4.0", defaults=()) as cluster:
        assert submit(cluster, "current", SMALL) == {}
        assert_exactly_these_arrive_equal(cluster, SMALL)
