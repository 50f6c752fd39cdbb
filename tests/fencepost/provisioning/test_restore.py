"""`fencepost restore` creates every voter's data directory in a new generation, or changes nothing."""

import errno
import re
import shutil
import socket
import sqlite3
import time
from collections.abc import Iterator
from compression import zstd
from contextlib import closing
from pathlib import Path

import pytest

from fencepost.cluster.membership.addresses import Addresses
from fencepost.cluster.snapshot import image
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.disk_identity import FolderLock, read_identity
from fencepost.cluster.storage.disk_space import LOW_BYTES
from fencepost.config.files import load_node
from fencepost.config.voter_addresses import open_address_book
from fencepost.errors import Failure
from fencepost.main import main
from fencepost.provisioning import data_dirs
from fencepost.provisioning import restore as restoring
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.apply.recovery.freeze import current_freeze
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from fencepost.runner.checkpoint.tables import queries
from tests.support.checkpoint import CheckpointDriver, owned_checkpoint, spec
from tests.support.jobs import submit
from tests.support.monitored import PAGER, rule
from tests.support.processes import free_base_port
from tests.support.releases import release_build, run_python

NAMES = ("node1", "node2", "node3")
STATED = ["--attester", "Rita Meyer", "--statement", "No old voter runs", "--evidence", "their disks are here"]


@pytest.fixture
def cluster(tmp_path: Path) -> Path:
    folder = tmp_path / "cluster"
    assert main(["init", str(folder), "--base-port", str(free_base_port(3))]) == 0
    for name in NAMES:
        started(folder, name)
        worked(folder, name, by="Rita Meyer")
    return folder


def started(folder: Path, name: str) -> None:
    home = folder / "data" / name
    identity = read_identity(home)
    CheckpointStore(home / "checkpoint.db", identity, Checkpoint(identity.cluster_id)).close()


def worked(folder: Path, name: str, *, by: str) -> None:
    with closing(sqlite3.connect(folder / "data" / name / "checkpoint.db")) as db, db:
        db.execute("UPDATE head SET revision = 1, now_ms = 1000")
        db.execute("INSERT INTO events (revision, ordinal, at_ms, actor, op) VALUES (1, 0, 1000, ?, 'apply')", (by,))


@pytest.fixture
def backup(cluster: Path, tmp_path: Path) -> Path:
    path = tmp_path / "night.backup"
    with path.open("wb") as file, closing(sqlite3.connect(cluster / "data/node1/checkpoint.db")) as db:
        image.write(db, file, voter="node1", taken_ms=time.time_ns() // 1_000_000)
    return path


def restore(backup: Path, cluster: Path, *more: str) -> int:
    return main(["restore", str(backup), str(cluster), *STATED, *more])


def generations(cluster: Path) -> dict[str, int]:
    return {path.name: read_identity(path).generation for path in sorted((cluster / "data").glob("node*"))}


def contents(cluster: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in cluster.rglob("*") if path.is_file() and path.name != "lock"}


@pytest.fixture
def unchanged(cluster: Path) -> Iterator[None]:
    """Nothing in the cluster's folder changes meanwhile, and nothing is left beside it."""
    before = contents(cluster)
    yield
    assert contents(cluster) == before


def test_all_voters_get_the_same_tables_of_the_next_generation(
    cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert restore(backup, cluster) == 0
    assert generations(cluster) == dict.fromkeys(NAMES, 2) | {f"{name}.old-1": 1 for name in NAMES}
    members = [read_identity(cluster / "data" / name).members for name in NAMES]
    assert members == [members[0]] * 3
    assert len(set(members[0].values())) == 3
    for name in NAMES:
        with closing(sqlite3.connect(cluster / "data" / name / "checkpoint.db")) as db:
            assert queries.head(db).generation == 2
            _freeze, line, _ = queries.events(db, run_id=None, limit=5)
            output = "No old voter runs (their disks are here)"
            assert (line.actor, line.op, line.evidence) == ("Rita Meyer", "restore", output)
    output = capsys.readouterr().out
    assert "as generation 2" in output
    assert "schedules: 0; newest change: 1970-01-01T00:00:01Z" in output


def back_up_schedule(driver: CheckpointDriver, cluster: Path, backup: Path) -> None:
    """Write a backup of the cluster that also has the driver's only schedule."""
    with backup.open("wb") as file, closing(sqlite3.connect(cluster / "data/node1/checkpoint.db")) as db:
        (row,) = driver.db.execute("SELECT * FROM schedules")
        db.execute(f"INSERT INTO schedules VALUES ({', '.join('?' * len(row))})", row)
        db.commit()
        image.write(db, file, voter="node1", taken_ms=time.time_ns() // 1_000_000)


def test_scheduled_jobs_are_reported_and_a_freeze_holds_them(
    cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    now_ms = time.time_ns() // 1_000_000
    driver = CheckpointDriver(now_ms=now_ms)
    driver.acquire()
    submit(driver, delay_ms=86_400_000)
    back_up_schedule(driver, cluster, backup)
    assert restore(backup, cluster) == 0
    output = capsys.readouterr().out
    assert "scheduled one-off jobs: 1; they run even if they were cancelled or postponed after the backup" in output
    assert "the cluster is frozen" in output
    assert output.splitlines()[-1].startswith("  fencepost unfreeze")
    for name in NAMES:
        with closing(sqlite3.connect(cluster / "data" / name / "checkpoint.db")) as db:
            frozen = current_freeze(db)
        assert (frozen and frozen.by) == "Rita Meyer"


def test_lost_edits_of_schedules_are_pointed_out_before_the_voters_start(
    cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    back_up_schedule(owned_checkpoint(), cluster, backup)
    assert restore(backup, cluster) == 0
    before_start, after_start = capsys.readouterr().out.split("start all voters")
    assert "schedules run as the backup defines them, even if they were edited" in before_start
    assert "runs again at its old time, unless you apply its current definition first" in before_start
    assert f"export FENCEPOST_CONFIG={cluster}/operator.toml" in before_start
    assert "apply your schedule files again" in after_start.partition("fencepost unfreeze")[0]
    assert "look for work that was done early" in after_start.partition("fencepost unfreeze")[0]


def test_required_work_that_stays_paused_is_named(
    cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    driver = owned_checkpoint(spec(required=True))
    driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=False))
    back_up_schedule(driver, cluster, backup)
    assert restore(backup, cluster) == 0
    assert "required work that stays paused: demo/tick;" in capsys.readouterr().out


@pytest.mark.parametrize("service", ["pagerduty", "teams", None])
def test_open_alerts_are_resolved_before_the_voters_start_if_a_rule_uses_pagerduty(
    cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str], service: str | None
) -> None:
    driver = CheckpointDriver()
    driver.acquire()
    assert driver.apply(rule(service=service), endpoints=(PAGER,)).kind == "done"
    back_up_schedule(driver, cluster, backup)
    assert restore(backup, cluster) == 0
    before_start, _ = capsys.readouterr().out.split("start all voters")
    assert ("resolve this cluster's open alerts in PagerDuty" in before_start) == (service == "pagerduty")


def test_the_next_steps_list_outstanding_work_as_well_as_unknown_runs(
    cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert restore(backup, cluster) == 0
    commands = re.findall(r"^  fencepost (.*?) +#", capsys.readouterr().out, re.MULTILINE)
    assert commands == ["unknown", "runs --outstanding", "unfreeze"]


def test_restoring_the_same_backup_again_increments_the_generation(cluster: Path, backup: Path) -> None:
    assert restore(backup, cluster) == 0
    assert restore(backup, cluster) == 0
    assert generations(cluster)["node1"] == 3
    shutil.rmtree(cluster / "data" / "node1")
    assert restore(backup, cluster) == 0
    assert generations(cluster)["node1"] == 4, "what was moved aside tells it too"


@pytest.mark.parametrize("lost", ["removed", "spoilt"])
def test_moved_aside_folders_alone_do_not_determine_the_generation(
    cluster: Path, backup: Path, lost: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert restore(backup, cluster) == 0
    for name in NAMES:
        if lost == "removed":
            shutil.rmtree(cluster / "data" / name)
        else:
            (cluster / "data" / name / "raft.db").write_bytes(bytes(8192))
    assert restore(backup, cluster) == 1, "the second generation has given out numbers, and nobody can read it"
    assert "higher than each generation since" in capsys.readouterr().err
    assert restore(backup, cluster, "--generation", "3") == 0
    assert read_identity(cluster / "data" / "node1").generation == 3


@pytest.mark.parametrize("begun", ["init", "init, and work", "voter prepare"])
def test_a_newly_created_voter_does_not_determine_the_generation(
    cluster: Path, backup: Path, tmp_path: Path, begun: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert restore(backup, cluster) == 0
    fresh, cluster_id = tmp_path / "fresh", load_node(cluster / "node1.toml").cluster_id
    assert main(["init", str(fresh), "--voters", "1", "--cluster-id", cluster_id]) == 0
    if begun == "voter prepare":
        shutil.rmtree(fresh / "data" / "node1")
        assert main(["voter", "prepare", "--config", str(fresh / "node1.toml"), "--generation", "2"]) == 0
    started(fresh, "node1")
    if begun == "init, and work":
        worked(fresh, "node1", by="Olga")
    assert restore(backup, fresh) == 1, (
        "the second generation has given out numbers, and this voter knows nothing of it"
    )
    assert "higher than each generation since" in capsys.readouterr().err


def test_a_backup_from_an_older_version_is_migrated_to_the_current_schema(cluster: Path, backup: Path) -> None:
    with closing(sqlite3.connect(cluster / "data/node1/checkpoint.db")) as db:
        db.execute("ALTER TABLE head DROP COLUMN restored_ms")
        with backup.open("wb") as file:
            image.write(db, file, voter="node1", taken_ms=time.time_ns() // 1_000_000)
    assert restore(backup, cluster) == 0
    with closing(sqlite3.connect(cluster / "data/node1/checkpoint.db")) as db:
        assert queries.head(db).restored_ms is not None


def test_generation_is_required_when_no_old_voter_data_remains(
    cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    shutil.rmtree(cluster / "data")
    assert restore(backup, cluster) == 1
    assert "--generation 2 if this backup was never restored before" in capsys.readouterr().err
    assert not list((cluster / "data").glob("*"))
    assert restore(backup, cluster, "--generation", "5") == 0
    assert generations(cluster) == dict.fromkeys(NAMES, 5)
    assert restore(backup, cluster, "--generation", "5") == 1
    assert "generation 5 is already used" in capsys.readouterr().err


@pytest.mark.usefixtures("unchanged")
@pytest.mark.parametrize("damage", ["a byte", "its end", "another file"])
@pytest.mark.parametrize("encode", [bytes, zstd.compress], ids=["plain", "compressed"])
def test_an_incomplete_backup_changes_nothing(cluster, backup, damage, encode, capsys):
    content = bytearray(encode(backup.read_bytes()))
    if damage == "a byte":
        content[len(content) // 2] ^= 1
    backup.write_bytes(b"noise" if damage == "another file" else content[:-10] if damage == "its end" else content)
    assert restore(backup, cluster) == 1
    assert "nothing was restored" in capsys.readouterr().err


@pytest.mark.usefixtures("unchanged")
def test_a_running_voter_is_reported(cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str]) -> None:
    lock = FolderLock.take(cluster / "data" / "node2")
    assert restore(backup, cluster) == 1
    lock.release()
    assert "node2: another process is using this directory" in capsys.readouterr().err


@pytest.mark.usefixtures("unchanged")
def test_a_full_disk_is_reported_before_anything_is_written(
    cluster: Path, backup: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(restoring, "free_space_probe", lambda _: lambda: 256 << 10)
    assert restore(backup, cluster) == 1
    stderr = capsys.readouterr().err
    assert f"{cluster / 'data'}: 0 MiB are free, and restoring takes 48" in stderr
    assert "Nothing was changed" in stderr


def test_a_compressed_backup_needs_space_for_its_uncompressed_size(cluster, backup, monkeypatch):
    plain = backup.read_bytes()
    backup.write_bytes(zstd.compress(plain))
    needed = LOW_BYTES + 2 * len(plain) * (len(NAMES) + 1)
    monkeypatch.setattr(restoring, "free_space_probe", lambda _: lambda: needed - 1)
    assert restore(backup, cluster) == 1
    monkeypatch.setattr(restoring, "free_space_probe", lambda _: lambda: needed)
    assert restore(backup, cluster) == 0


@pytest.mark.host
@pytest.mark.parametrize(("version", "exit_code"), [(12, 0), (13, 1)])
def test_release_0_12_restores_a_backup_unless_the_cluster_version_has_risen(cluster, tmp_path, version, exit_code):
    data_dir, into = cluster / "data/node1", tmp_path / "backups"
    with closing(sqlite3.connect(data_dir / "checkpoint.db")) as db, db:
        db.execute("UPDATE cluster_applied SET cluster_version = ?", (version,))
    assert main(["backup", "--from", str(data_dir), "--into", str(into), "--config", f"{cluster}/operator.toml"]) == 0
    (file,) = into.iterdir()
    done = run_python(release_build("0.12.0"), "-m", "fencepost", "restore", file, cluster, *STATED)
    assert (done.returncode, generations(cluster)["node1"]) == (exit_code, 2 - exit_code), done.stderr
    assert restore(file, cluster) == 0


def test_restore_is_refused_while_a_remote_voter_responds(
    cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    own, before = cluster / "node1.toml", load_node(cluster / "node1.toml").voters["node2"]
    with socket.create_server(("127.0.0.1", 0)) as node2:
        url = f"http://127.0.0.1:{node2.getsockname()[1]}"
        for name in NAMES:
            file = cluster / f"{name}.toml"
            file.write_text(file.read_text().replace(f'"{before}"', f'"{url}"'))
        assert load_node(own).voters["node2"] == url
        held = contents(cluster)
        assert restore(backup, cluster) == 1
        assert contents(cluster) == held
    stderr = capsys.readouterr().err
    assert f"voters still reachable: node2 ({url})" in stderr
    assert "nothing is lost: start them" in stderr
    assert restore(backup, cluster) == 0, "hosts that are off are what it is for"


@pytest.mark.usefixtures("unchanged")
def test_a_clock_behind_the_backup_is_reported(cluster: Path, backup: Path) -> None:
    wish = restoring.RestoreRequest(backup, cluster, "Rita", "gone")
    with pytest.raises(Failure, match="set the clock first"):
        restoring.restore_backup(wish, 1_000, lambda count: "a" * 2 * count, lambda _: False)


def test_a_cluster_without_configuration_files_is_recreated_with_its_id(
    cluster: Path, backup: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster_id = load_node(cluster / "node1.toml").cluster_id
    assert main(["init", str(tmp_path / "other")]) == 0
    assert f"`fencepost runner --config {tmp_path / 'other' / 'node1.toml'}`" in capsys.readouterr().out
    assert restore(backup, tmp_path / "other") == 1
    assert f"`fencepost init --cluster-id {cluster_id}`" in capsys.readouterr().err
    assert main(["init", str(tmp_path / "new"), "--voters", "1", "--cluster-id", cluster_id]) == 0
    assert f"next: fencepost restore BACKUP {tmp_path / 'new'}" in capsys.readouterr().out
    assert restore(backup, tmp_path / "new") == 1, "what `init` made tells no generation"
    assert restore(backup, tmp_path / "new", "--generation", "2") == 0
    assert generations(tmp_path / "new") == {"node1": 2, "node1.old-1": 1}


def test_a_remote_voter_gets_its_folder_on_this_host(
    cluster: Path, backup: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (cluster / "node3.toml").unlink()
    shutil.rmtree(cluster / "data" / "node3")
    assert restore(backup, cluster) == 0
    assert generations(cluster)["node3"] == 2
    assert f"move {cluster / 'data' / 'node3'} to the host of node3" in capsys.readouterr().out


def test_an_interrupted_restore_can_be_repeated(cluster: Path, backup: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    put, done = restoring.install, []

    def cut_off(draft: Path, place: Path, command: str) -> None:
        if done:
            raise KeyboardInterrupt
        put(draft, place, command)
        done.append(place)

    with monkeypatch.context() as patched:
        patched.setattr(restoring, "install", cut_off)
        assert restore(backup, cluster) == 130
    assert [name for name in NAMES if (cluster / "data" / name).exists()] == ["node1"], "so nobody is elected"
    assert restore(backup, cluster) == 0
    assert [generations(cluster)[name] for name in NAMES] == [3, 3, 3]
    assert not list((cluster / "data").glob(".*"))


@pytest.mark.parametrize(
    ("failing", "old_names"),
    [
        ("node2", ["node1.old-1", "node2", "node3"]),
        ("sync", ["node1.old-1", "node2", "node3"]),
        (".node2.restore", ["node1.old-1", "node2.old-1", "node3.old-1"]),
    ],
)
def test_a_failed_move_reports_where_the_old_folders_are(cluster, backup, capsys, failing, old_names):
    rename, data = Path.rename, cluster / "data"

    def failing_rename(source, target):
        if source.name.startswith(failing):
            raise OSError(errno.EIO, "Input/output error", str(source))
        return rename(source, target)

    def failing_sync(_):
        if failing == "sync" and not (data / "node1").exists():
            raise OSError(errno.EIO, "Input/output error")

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(restoring, "_require_voters_unreachable", lambda *_: None)
        with pytest.MonkeyPatch.context() as faults:
            faults.setattr(Path, "rename", failing_rename)
            faults.setattr(data_dirs, "sync_folder", failing_sync)
            assert restore(backup, cluster) == 1
        locations = ", ".join(str(data / name) for name in old_names)
        assert f"Input/output error. The old data folders are at {locations}." in capsys.readouterr().err
        assert [generations(cluster)[name] for name in old_names] == [1, 1, 1]
        assert restore(backup, cluster) == 0


class TestNewAddresses:
    """The old voters were at 127.0.0.1 to 127.0.0.3, and only node1's configuration was saved."""

    NEW = ("--host", "node1=127.0.0.4", "--host", "node2=127.0.0.5", "--host", "node3=127.0.0.6")

    @pytest.fixture
    def base(self):
        return free_base_port(3)

    @pytest.fixture
    def cluster(self, tmp_path, base):
        folder = tmp_path / "cluster"
        hosts = [f"--host=node{n}=127.0.0.{n}" for n in (1, 2, 3)]
        assert main(["init", str(folder), "--base-port", str(base), *hosts]) == 0
        started(folder, "node1")
        worked(folder, "node1", by="Rita Meyer")
        for name in NAMES[1:]:
            (folder / f"{name}.toml").unlink()
            shutil.rmtree(folder / "data" / name)
        return folder

    def test_the_configuration_gets_the_new_addresses(self, cluster, backup, base, capsys):
        assert restore(backup, cluster, *self.NEW) == 0
        node = load_node(cluster / "node1.toml")
        assert node.voters == {f"node{n}": f"https://127.0.0.{n + 3}:{base + n}" for n in (1, 2, 3)}
        assert node.admission_urls == tuple(f"https://127.0.0.{n + 3}:{base + 100 + n}" for n in (1, 2, 3))
        assert [each.host for each in node.listen.addresses.values()] == ["127.0.0.4", "127.0.0.4", "127.0.0.1"]
        assert "fencepost credential rotate WORKER" in capsys.readouterr().out

    def test_an_address_learned_from_a_replacement_outlives_the_old_data_directory(self, cluster, backup, base):
        moved = f"https://127.0.0.9:{base + 3}", f"https://127.0.0.9:{base + 103}"
        open_address_book(load_node(cluster / "node1.toml")).record("node3", "a" * 32, Addresses(*moved))
        assert restore(backup, cluster) == 0
        node = load_node(cluster / "node1.toml")
        assert (node.voters["node3"], node.admission_urls[2]) == moved

    @pytest.mark.parametrize("host", ["127.0.0.2", "127.0.0.5"])
    @pytest.mark.usefixtures("unchanged")
    def test_a_voter_at_its_old_or_new_address_prevents_the_restore(self, backup, cluster, base, host, capsys):
        with socket.create_server((host, base + 2)):
            assert restore(backup, cluster, *self.NEW) == 1
        assert f"voters still reachable: node2 (https://{host}:{base + 2})" in capsys.readouterr().err

    @pytest.mark.parametrize(
        ("options", "error"),
        [
            (["--host", "node9=127.0.0.4"], "unknown voter; expected one of node1, node2, node3"),
            (["--host", "node1=127.0.0.4", "--host", "node1=127.0.0.5"], "a voter is repeated"),
            ([*NEW, "--start"], "--start needs systemd and the Debian package"),
        ],
    )
    @pytest.mark.usefixtures("unchanged")
    def test_bad_options_change_nothing(self, backup, cluster, options, error, capsys):
        assert restore(backup, cluster, *options) == 2
        assert error in capsys.readouterr().err


@pytest.mark.usefixtures("unchanged")
def test_a_cluster_without_tls_cannot_move(backup, cluster, capsys):
    assert restore(backup, cluster, "--host", "node1=127.0.0.4") == 2
    assert "--host needs a cluster with TLS" in capsys.readouterr().err
