"""Backups of a running cluster: with the schedule in docs/operate/backup.md, and from a voter without a quorum."""

import re
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.support.processes import ENVIRON, ROOT, Cluster, never_due, running_cluster, wait_for

pytestmark = pytest.mark.processes

PAGE = (ROOT / "docs" / "operate" / "backup.md").read_text()


def block(kind: str) -> str:
    """Return the one block of a language that the page has."""
    (found,) = re.findall(rf"^```{kind}\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
    return str(found)


def here(cluster: Cluster, schedule: str) -> str:
    """Return the page's schedule as it is where voter and worker are one user, and for this cluster's files."""
    words = [sys.executable, "-m", "fencepost", "backup", "--config", str(cluster.dir / "operator.toml")]
    argv = '"sudo", "-u", "fencepost", "/usr/bin/fencepost", "backup"'
    assert argv in schedule
    schedule = schedule.replace('pool = "backup"\n', "")  # the only worker is on the voter's host
    text = never_due(schedule).replace(argv, ", ".join(f'"{word}"' for word in words))
    return text.replace("/var/backups/fencepost", str(cluster.folder / "backups")) + (
        f'env.PYTHONPATH = "{ROOT}"\nenv.NOTE = "s3cret"\n'
    )


def is_alone(status: dict[str, Any]) -> bool:
    """Whether a voter neither leads nor knows of anybody who does."""
    return status["owner"] is None and status["role"] != "leader"


def has_schedule(data_dir: Path) -> bool:
    """Whether a voter has saved a schedule in its tables, and not only in its log."""
    with closing(sqlite3.connect(data_dir / "checkpoint.db")) as db:
        return bool(db.execute("SELECT count(*) FROM schedules").fetchone()[0])


def test_the_documented_schedule_rotates_backups_and_an_isolated_voter_gives_one(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster:
        folder = tmp_path / "backups"
        folder.mkdir()
        cluster_id = cluster.json("status")["cluster_id"]
        older = [folder / f"fencepost-{cluster_id[:8]}-202501{day:02}T000000.000Z.backup" for day in range(1, 21)]
        for each in older:
            each.touch()
        cluster.apply(here(cluster, block("toml")))
        done = cluster.cli("trigger", "ops/backup", "--wait")
        assert done.returncode == 0, done.stdout + done.stderr
        (made,) = set(folder.iterdir()) - set(older)
        assert sorted(folder.iterdir()) == [*older[-13:], made]
        assert cluster.json("status")["backup"] is not None
        (line,) = [each for each in cluster.json("events") if each["op"] == "backup"]
        assert re.fullmatch(r"from node\d, up to log entry \d+", line["why"])

        wait_for("what a follower applies later", lambda: has_schedule(cluster.dir / "data" / "node2"))
        cluster.kill(*cluster.voters[1:])
        wait_for("the last voter to know", lambda: is_alone(cluster.json("status")))
        refused = cluster.cli("backup", "--into", str(tmp_path / "alone"), retry_for_s=0)
        assert (refused.returncode, list((tmp_path / "alone").iterdir())) == (1, [])
        alone = cluster.cli("backup", "--into", str(tmp_path / "alone"), "--allow-stale")
        assert (alone.returncode, "may lack recent changes" in alone.stderr) == (0, True)
        before = {each.name: each.read_bytes() for each in (cluster.dir / "data" / "node2").iterdir()}
        for name, code, why in (("node1", 1, "another process is using this directory"), ("node2", 0, "")):
            data_dir = cluster.dir / "data" / name
            dead = cluster.cli("backup", "--from", str(data_dir), "--into", str(tmp_path / "alone"))
            assert (dead.returncode, why in dead.stderr) == (code, True), dead.stderr
        assert {each.name: each.read_bytes() for each in (cluster.dir / "data" / "node2").iterdir()} == before
        listed = cluster.cli("backup", "verify", str(made), *map(str, (tmp_path / "alone").iterdir()))
        assert listed.returncode == 0, listed.stderr
        assert listed.stdout.count("is intact.") == len([made, alone, dead])
        assert "s3cret" not in listed.stdout + alone.stdout + done.stdout + "".join(
            cluster.log(name).read_text() for name in cluster.voters
        )
        script = tmp_path / "schedules.py"
        script.write_text(block("python"))
        read = subprocess.run([sys.executable, script, made], capture_output=True, text=True, env=ENVIRON, check=False)
        assert (read.returncode, read.stdout) == (0, "ops backup\n"), read.stderr


def test_an_unaccepted_disk_serves_neither_an_empty_backup_nor_an_empty_list(tmp_path: Path) -> None:
    """The voter beside it still has everything, and is asked next."""
    with running_cluster(tmp_path, workers=0) as cluster:
        cluster.apply(never_due(block("toml")))
        for name in ("node1", "node2"):
            wait_for("what a follower applies later", lambda name=name: has_schedule(cluster.dir / "data" / name))
        cluster.kill("node1", "node3")
        shutil.rmtree(cluster.dir / "data" / "node1")
        prepared = cluster.cli("voter", "prepare", "--config", str(cluster.dir / "node1.toml"))
        assert prepared.returncode == 0, prepared.stderr
        cluster.start("node1")
        wait_for("the new disk to be asked first", lambda: (cluster.json("status") or {}).get("node") == "node1")
        listed = cluster.cli("schedules", "--allow-stale")
        assert (listed.returncode, "ops/backup" in listed.stdout) == (0, True), listed.stdout + listed.stderr
        taken = cluster.cli("backup", "--into", str(tmp_path / "backups"), "--allow-stale")
        assert (taken.returncode, "backup of node2" in taken.stdout) == (0, True), taken.stdout + taken.stderr
        cluster.kill("node2")
        for words in (["schedules"], ["runs"], ["unknown"], ["backup", "--into", str(tmp_path / "backups")]):
            done = cluster.cli(*words)
            assert (done.returncode, "not accepted as node1" in done.stderr) == (1, True), done.stdout + done.stderr
        assert len(list((tmp_path / "backups").iterdir())) == 1


def only(cluster, voter):
    """Write a client configuration that reaches only this voter, as on its own host, and return its name."""
    url = f"http://127.0.0.1:{cluster.base + 200 + int(voter.removeprefix('node'))}"
    text = re.sub(r"management_urls = .*", f'management_urls = ["{url}"]', (cluster.dir / "operator.toml").read_text())
    (cluster.dir / f"only-{voter}.toml").write_text(text)
    return f"only-{voter}.toml"


def test_a_follower_backs_up_every_acknowledged_change_until_it_is_retired(tmp_path):
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path, workers=0, tls=True)) as cluster:
        owner = cluster.wait_for_owner()
        follower = next(name for name in cluster.voters if name != owner)
        config, into = only(cluster, follower), str(tmp_path / "backups")
        for n in range(5):
            cluster.apply(
                f'[[schedule]]\nnamespace = "a"\nname = "s{n}"\nevery = "365d"\ncommand.argv = ["true", "{n}"]\n'
            )
            taken = cluster.json("backup", "--into", into, config=config)
            (summary,) = cluster.json("backup", "verify", taken["file"])
            assert (summary["voter"], summary["schedules"]) == (follower, [f"a/s{i}" for i in range(n + 1)])

        data_dir = cluster.dir / "data" / follower
        cluster.kill(follower)
        data_dir.rename(tmp_path / "old")
        assert cluster.cli("voter", "prepare", "--config", str(cluster.dir / f"{follower}.toml")).returncode == 0
        cluster.start(follower)
        wait_for("the replacement", lambda: cluster.cli("voter", "replace", follower).returncode == 0)
        cluster.kill(follower)
        shutil.rmtree(data_dir)
        (tmp_path / "old").rename(data_dir)
        cluster.start(follower)
        wait_for("its rejection", lambda: "was replaced" in cluster.cli("status", config=config).stdout)
        for words in (["schedules"], ["backup", "--into", into]):
            done = cluster.cli(*words, "--allow-stale", config=config)
            assert (done.returncode, done.stdout, "serves only status" in done.stderr) == (1, "", True)
        assert len(cluster.json("schedules")) == 5
