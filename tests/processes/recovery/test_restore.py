"""Follow docs/incidents/disaster-recovery.md after losing all voters under load: workers continue, and nothing runs twice."""

import re
import shlex
import shutil
from collections import Counter
from pathlib import Path

import pytest

from tests.support.processes import ROOT, Cluster, fresh_key, running_cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, WAIT_FOR_RELEASE, command_schedule, launches, release_jobs

pytestmark = [pytest.mark.processes, pytest.mark.host]

PAGE = (ROOT / "docs" / "incidents" / "disaster-recovery.md").read_text()
SCHEDULES = "".join(
    (
        *(command_schedule(f"tick{n}", f"cd {{folder}} && {RECORD_LAUNCH}") for n in range(4)),
        command_schedule("long", f"cd {{folder}} && {RECORD_LAUNCH}; {WAIT_FOR_RELEASE}", every="1h"),
        command_schedule("asked", f"cd {{folder}} && {RECORD_LAUNCH}", every="1h"),
    )
)
NAMES = (*(f"tick{n}" for n in range(4)), "long", "asked")


def lines_of(heading: str) -> list[str]:
    """Return the commands of a part of the page."""
    part = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return [line.removeprefix("$ ") for line in part.splitlines() if line.startswith("$ ")]


def follow(cluster: Cluster, line: str, backup: Path) -> str:
    """Do what a line of the page says, for a cluster whose voters all run here; return what it prints."""
    if line.startswith(("systemctl stop ", "BACKUP=")):
        return ""  # they are dead, and there is one backup
    match shlex.split(line):
        case ["systemctl", "enable", "--now", _]:
            cluster.start_voters()
            return ""
        case ["fencepost", *words]:
            here = {"$BACKUP": str(backup), "/etc/fencepost": str(cluster.dir)}
            done = cluster.call(*(here.get(word, word) for word in words))
            assert done.returncode == 0, done.stderr
            return done.stdout
    raise AssertionError(f"the page says something that this test does not know: {line}")


def attest_in_bulk(cluster: Cluster) -> bool:
    """Run the page's attestation with the token of its preview; return False if it says to repeat it."""
    line = lines_of("Attest the restored runs")[-1]
    words = shlex.split(line.replace("/etc/fencepost", str(cluster.dir)))[1:]
    done = cluster.call(*words)
    if token := re.search(r"add --as-of (\S+)", done.stderr):
        done = cluster.call(*words, "--as-of", token[1])
    assert done.returncode == 0 or re.search("not attested|out of date", done.stderr), done.stderr
    return done.returncode == 0 and cluster.json("unknown") == []


def launched(folder: Path) -> Counter[tuple[str, str]]:
    """Return how often each instant of each schedule was launched, by what the commands left."""
    found: Counter[tuple[str, str]] = Counter()
    for name in NAMES:
        for (instant, _, _), count in launches(folder, name).items():
            found[name, instant] += count
    return found


def triggered(cluster: Cluster, name: str) -> str:
    done = cluster.cli("trigger", f"test/{name}")
    assert done.returncode == 0, done.stderr
    (run_id,) = re.findall(r"run_id: (\S+)", done.stdout)
    return str(run_id)


@pytest.mark.gate
def test_workers_continue_after_a_restore_and_nothing_is_launched_twice(tmp_path: Path) -> None:
    with running_cluster(tmp_path, workers=2) as cluster:
        cluster.apply(SCHEDULES.replace("{folder}", str(tmp_path)))
        long = triggered(cluster, "long")
        wait_for("work on both workers", lambda: launches(tmp_path, "long") and len(launched(tmp_path)) > 8)
        taken = cluster.cli("backup", "--into", str(tmp_path / "backups"))
        assert taken.returncode == 0, taken.stderr
        (backup,) = (tmp_path / "backups").iterdir()
        at_backup = sum(launched(tmp_path).values())
        wait_for("work that the backup does not know", lambda: sum(launched(tmp_path).values()) > at_backup + 8)
        key = fresh_key()
        assert cluster.cli("trigger", "test/asked", "--key", key).returncode == 0
        wait_for("what somebody asked for", lambda: launches(tmp_path, "asked"))

        workers = {name: process.pid for name, process in cluster.processes.items() if name not in cluster.voters}
        cluster.kill(*cluster.voters)
        for name in cluster.voters:
            cluster.log(name).unlink()
        shutil.rmtree(cluster.dir / "data" / "node2")
        at_loss = launched(tmp_path)
        for line in lines_of("Restore on one host"):
            follow(cluster, line, backup)
        cluster.wait_for_owner()
        for line in lines_of("Apply the current definitions and unfreeze"):
            follow(cluster, line, backup)

        again = cluster.cli("trigger", "test/asked", "--key", key)
        assert (again.returncode, "predates a restore" in again.stderr) == (3, True), again.stderr
        wait_for("work of the new generation", lambda: len(launched(tmp_path)) > len(at_loss) + 8)
        assert {name: process.pid for name, process in cluster.processes.items() if name in workers} == workers
        for line in lines_of("After the restore"):
            follow(cluster, line, backup)
        shown = cluster.json("show", long)
        assert (shown["state"], shown["reason"]) == ("Unknown", "restored")
        assert cluster.json("status")["generation"] == 2
        assert not attest_in_bulk(cluster), "the long job is still running"
        release_jobs(tmp_path)
        wait_for("the attestations", lambda: attest_in_bulk(cluster), within_s=150)  # a permit lasts 60 s
        twice = {which: count for which, count in launched(tmp_path).items() if count > 1}
        assert not twice
        restored = [row for row in cluster.runs("--state", "Skipped") if row["reason"] == "restored"]
        assert restored, "what the backup does not know is on record as skipped"


@pytest.mark.gate
def test_the_documented_restore_recovers_a_cluster_without_its_config_files(tmp_path: Path) -> None:
    with running_cluster(tmp_path, voters=1, workers=0) as cluster:
        cluster.apply(command_schedule("kept", "true", every="1h"))
        assert cluster.cli("backup", "--into", str(tmp_path / "backups")).returncode == 0
        (backup,) = (tmp_path / "backups").iterdir()
        verified = cluster.cli("backup", "verify", str(backup))
        (cluster_id,) = re.findall(r"Cluster ([0-9a-f-]{36})", verified.stdout)
        cluster.kill("node1")
        cluster.log("node1").unlink()
        shutil.rmtree(cluster.dir)
        (line,) = lines_of("Recreate lost configuration")
        words = line.replace("/etc/fencepost", str(cluster.dir)).replace("$CLUSTER_ID", cluster_id).split()
        assert cluster.call(*words[1:], "--base-port", str(cluster.base)).returncode == 0
        refused = cluster.call(
            "restore", str(backup), str(cluster.dir), *["--attester", "R", "--statement", "s", "--evidence", "e"]
        )
        assert "--generation 2" in refused.stderr
        for line in lines_of("Restore on one host"):
            follow(cluster, line.replace("fencepost restore", "fencepost restore --generation 2"), backup)
        cluster.wait_for_owner()
        assert [row["name"] for row in cluster.json("schedules")] == ["kept"]
