"""Try this release under a hold on the cluster version, and return to the real build of the previous one."""

import json
import re
import sqlite3
from contextlib import closing
from unittest.mock import patch

import pytest

from fencepost.conditions import TYPES, failing
from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION, VERSION
from tests.processes.access.test_voter_invitations import join, new_host  # noqa: F401 - a fixture
from tests.processes.test_upgrade import ATTESTATION, MANUAL, PAGE, under_load, use_existing_features
from tests.support.processes import ENVIRON, HANG_S, ROOT, Cluster, free_base_port, fresh_key, wait_for
from tests.support.releases import CLUSTER_VERSIONS, PREVIOUS, release_build, run_python
from tests.upgrades.replay import rows_of

pytestmark = [pytest.mark.host, pytest.mark.gate, pytest.mark.processes, pytest.mark.timeout(900)]

HELD = CLUSTER_VERSIONS[PREVIOUS]
VARIABLE = "FENCEPOST_HOLD_CLUSTER_VERSION"
HELLO = MANUAL.format(name="hello", target='command.argv = ["true"]')
REQUIRED = (
    MANUAL.format(name="owed", target='required = true\ncommand.argv = ["false"]').replace("2096", "2024")
    + MANUAL.format(name="lost", target='required = true\ncommand.argv = ["sh", "-c", "sleep 1; kill -KILL $PPID"]')
    + """
[[notify]]
namespace = "test"
name = "pages"
on = ["condition"]
command.argv = ["sh", "-c", "echo $FENCEPOST_NOTICE >> pages.log"]
"""
)


def holding(version=HELD):
    """Give the variable to the processes that start in this block."""
    return patch.dict(ENVIRON, {VARIABLE: str(version)})


def run(cluster, *words, **options):
    done = cluster.cli(*words, retry_for_s=HANG_S, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def settled_status(cluster):
    """Return the status once all voters vote, and the leader has had its chance to raise the version."""

    def all_vote():
        status = cluster.json("status")
        return status and status["owner"] and all(each["suffrage"] == "voter" for each in status["voters"])

    wait_for("all voters", all_vote)
    for _ in range(3):  # under a hold, a read commits a barrier, which carries a due increase
        run(cluster, "schedules")
    return json.loads(run(cluster, "status", "--json"))


def history(cluster):
    """Return what the previous release's CLI lists of the work that the trial left behind."""
    found = []
    for name in ("owed", "lost"):
        done = cluster.call("runs", "--schedule", f"test/{name}", "--json", program=cluster.old)
        found += [(each["run_id"], each["state"], len(each["attempts"])) for each in json.loads(done.stdout)]
    return found


def filled_columns(path):
    with closing(sqlite3.connect(path)) as db:
        return {(table, column) for table, rows in rows_of(db).items() for row in rows for column in row}


def test_three_voters_return_to_the_previous_release_after_work_under_a_hold(tmp_path):
    assert f"echo {VARIABLE}={HELD} >> /etc/default/fencepost" in PAGE
    with under_load(tmp_path) as cluster:
        with closing(cluster.database("node1")) as db:
            query = "SELECT each.name, info.name FROM sqlite_schema AS each, pragma_table_info(each.name) AS info"
            old_columns = set(db.execute(query))
        with holding():
            for name in (*cluster.voters, "worker"):
                cluster.restart(name, ROOT)
        assert cluster.versions() == (HELD, [VERSION] * 3)

        # Leave an open alert, outstanding work, an Unknown run and a stored refusal to the previous release.
        cluster.apply(REQUIRED)
        cluster.run("backfill", "test/owed", "--from", "2024-02-01T00:00:00Z", "--to", "2024-03-01T00:00:00Z")
        cluster.run("trigger", "test/lost")
        use_existing_features(cluster, "held")
        refused = ("trigger", "test/hello", "--key", fresh_key())
        assert cluster.cli(*refused).returncode == 1
        wait_for("an Unknown attempt", lambda: cluster.json("unknown"))
        wait_for("the page", lambda: "test/owed" in " ".join(cluster.lines("pages")), 3 * HANG_S)
        before = history(cluster)
        assert [state for _, state, _ in before] == ["Failed", "Unknown"]
        assert cluster.call("status", program=cluster.old).returncode == 0
        cluster.run("backup", "--into", str(tmp_path / "backups"))
        assert filled_columns(cluster.dir / "data" / "node1" / "checkpoint.db") <= old_columns

        with holding():
            cluster.restart("worker", cluster.old)
            cluster.restart("node3", cluster.old, from_snapshot=True)  # sent by a holding leader
            cluster.restart("node2", cluster.old)
            cluster.restart("node1", cluster.old)
        cluster.wait_for_versions(upgraded=0)
        assert history(cluster) == before
        cluster.apply(HELLO)
        assert cluster.cli(*refused).returncode == 1
        (unknown,) = cluster.json("unknown")
        attempt = (unknown["run_id"], "1", "--row-revision", str(unknown["row_revision"]))
        run(cluster, "attest", *attempt, *ATTESTATION, config="recovery.toml")
        assert "test/owed" in run(cluster, "runs", "--outstanding")
        use_existing_features(cluster, "rolled-back")
        cluster.run("backup", "--into", str(tmp_path / "later-backups"))

    for folder in ("backups", "later-backups"):
        (backup,) = (tmp_path / folder).iterdir()
        restored = cluster.call("restore", str(backup), str(cluster.dir), *ATTESTATION, program=cluster.old)
        assert restored.returncode == 0, restored.stderr


@pytest.fixture
def cluster(tmp_path, request):
    made = Cluster(tmp_path, voters=getattr(request, "param", 3))
    yield made
    made.stop()


def hand_over_until(cluster, is_wanted):
    """Restart the owner, with a hold only for node1, until a wanted voter takes over."""

    def has_wanted_owner():
        if is_wanted(owner := settled_status(cluster)["owner"]):
            return True
        cluster.kill(owner)
        cluster.wait_for_owner()
        with holding(HELD if owner == "node1" else ""):
            cluster.start(owner)
        wait_for("its return", lambda: cluster.is_ready(owner))
        return False

    wait_for("the wanted owner", has_wanted_owner, 5 * HANG_S)


def test_one_voter_holds_a_new_cluster_until_it_is_released(cluster):
    with holding():
        cluster.start("node1")
    cluster.start("node2", "node3", "worker")
    for is_wanted in ("node1".__eq__, "node1".__ne__):
        hand_over_until(cluster, is_wanted)
        assert settled_status(cluster)["cluster_version"] == HELD

    def conditions():
        return [(each["name"], each["severity"]) for each in settled_status(cluster)["conditions"]]

    wait_for("the hold to be the only condition", lambda: conditions() == [("version_held", "info")])
    run(cluster, "doctor", "--config", str(cluster.dir / "operator.toml"), "--strict")

    cluster.kill("node1")
    assert f"pinned at {HELD} by {VARIABLE}={HELD} on node1" in " ".join(cluster.cli("status").stdout.split())
    with holding(""):
        cluster.start("node1")
    wait_for("the new version", lambda: settled_status(cluster)["cluster_version"] == VERSION)
    assert VARIABLE not in run(cluster, "status")

    cluster.kill("node1")
    with holding():
        cluster.start("node1")
    wait_for("the late hold", lambda: "cannot lower it" in " ".join(cluster.cli("status").stdout.split()))
    assert settled_status(cluster)["cluster_version"] == VERSION


def test_a_hold_outlasts_init_grow_restore_and_join_from_a_shell_without_it(new_host, tmp_path):  # noqa: F811
    first = new_host("node1")

    def start_with_one_holder(*others):
        with holding():
            first.boot()
        hosts = [new_host(name) for name in others]
        for host in hosts:
            join(host, first)
        assert settled_status(first)["cluster_version"] == HELD
        return [first, *hosts]

    first.run("init", first.dir, "--voters", 1, "--base-port", free_base_port(3))
    start_with_one_holder()
    first.apply(HELLO)
    first.run("trigger", "test/hello")
    first.stop()
    first.run("grow", first.dir, *(f"--host=node{n}=127.0.0.{n}" for n in (1, 2, 3)))
    hosts = start_with_one_holder("node2", "node3")

    first.run("backup", "--into", tmp_path / "backups")
    for host in hosts:
        host.stop()
    (backup,) = (tmp_path / "backups").iterdir()
    first.run("restore", backup, first.dir, *ATTESTATION)
    hosts = start_with_one_holder("node2", "node3")

    runs = [(each["run_id"], each["state"]) for each in first.runs()]
    for host in hosts:
        host.stop()
    for host in hosts:
        host.start(*host.voters, program=release_build())
    assert [each["version"] for each in settled_status(first)["voters"]] == [HELD] * 3
    assert [(each["run_id"], each["state"]) for each in first.runs()] == runs


def test_the_previous_release_knows_every_alert_that_a_held_cluster_can_store():
    """Its owner looks up the name of each open alert."""
    known = run_python(release_build(), "-c", "from fencepost.conditions import TYPES; print(*TYPES)").stdout.split()
    paged = {name for name, each in TYPES.items() if each.notify_after_s is not None}
    paged = (paged - {failing.NAME}) | {failing.SCHEDULE, failing.JOBS, failing.RETRIES}  # its keys while it is held
    assert paged - set(known) == set(), "gate a new page on the cluster version, and list it here"


@pytest.mark.parametrize("cluster", [1], indirect=True)
def test_a_voter_does_not_start_with_a_mistyped_hold(cluster, tmp_path):
    (tmp_path / "schedules.toml").write_text(HELLO)
    for code, *command in ((2, "runner", "--config", str(cluster.dir / "node1.toml")), (1, "up", "schedules.toml")):
        with holding(PREVIOUS):
            done = cluster.call(*command)
        assert done.returncode == code, done.stderr
        assert re.search(f"{VARIABLE}=.{PREVIOUS}. is not a cluster version", done.stderr)
        assert "Traceback" not in done.stderr


@pytest.mark.parametrize("cluster", [1], indirect=True)
def test_up_starts_no_process_under_a_hold_below_the_lowest_version(cluster, tmp_path):
    (tmp_path / "schedules.toml").write_text(HELLO)
    before = sorted(cluster.dir.rglob("*"))
    with holding(LOWEST_RUNNING_VERSION - 1):
        done = cluster.call("up", "schedules.toml", "--data", str(cluster.dir))
    assert (done.returncode, "stop every process" in " ".join(done.stderr.split())) == (2, True), done.stderr
    assert sorted(cluster.dir.rglob("*")) == before
