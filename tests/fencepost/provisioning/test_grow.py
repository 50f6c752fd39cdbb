"""`fencepost grow` turns one voter into three atomically, and repeating an interrupted run completes it."""

import errno
import re
import resource
import shutil
import signal
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing
from errno import EIO
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.cluster.snapshot.lone_voter import fully_applied_tables
from fencepost.cluster.storage.disk_identity import GROWN, FolderLock, check_identity, read_identity
from fencepost.config.files import load_node, load_worker
from fencepost.main import main
from fencepost.provisioning import grow
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from tests.support.inserted_rows import insert_schedule, spec
from tests.support.kill_points import kill_at_each_change
from tests.support.memory_disk import MEMORY_DISK
from tests.support.processes import ENVIRON, FENCEPOST, free_base_port

HOSTS = ["--host=node1=10.0.0.1", "--host=node2=10.0.0.2", "--host=node3=10.0.0.3"]
NAMES = {"node1", "node2", "node3"}


def lone(folder: Path, *words: str, base: int = 7100) -> Path:
    """Make a cluster of one that has a schedule on record."""
    assert main(["init", str(folder), "--voters=1", f"--base-port={base}", *words]) == 0
    data = folder / "data" / "node1"
    identity = read_identity(data)
    with closing(sqlite3.connect(fully_applied_tables(data, identity, Checkpoint(identity.cluster_id)).path)) as db:
        insert_schedule(db, spec("billing", "close"))
        db.commit()
    (data / "checkpoint.sums").unlink()  # so that what was written past the voter is believed
    return folder


def on_record(data: Path) -> list[str]:
    with closing(sqlite3.connect(data / "checkpoint.db")) as db:
        return [name for (name,) in db.execute("SELECT name FROM schedules")]


def may_start(folder: Path) -> dict[str, int]:
    """Return the voters that a runner would start from a folder, with the size of the cluster that each is in."""
    found = {}
    for path in folder.glob("node*.toml"):
        config = load_node(path)
        try:
            identity = read_identity(config.data_dir)
            names = config.voters.keys()
            check_identity(identity, config.data_dir, name=config.name, cluster_id=config.cluster_id, members=names)
        except Unfit:
            continue
        found[config.name] = len(identity.members)
    return found


def names_in(folder: Path) -> set[str]:
    """Return what a folder holds, without what a voter's start makes."""
    passing = ("-wal", "-shm", ".sums", "checkpoint.mark")
    return {str(path.relative_to(folder)) for path in folder.rglob("*") if not path.name.endswith(passing)}


def run_failing_grow(capsys: pytest.CaptureFixture[str], *words: str) -> tuple[int, str]:
    """Return the exit code of a `grow` that must not succeed, and its one line."""
    capsys.readouterr()
    code = main(["grow", *words])
    out, err = capsys.readouterr()
    assert (out, err.count("\n")) == ("", 1)
    return code, err


def refusal(config: Path) -> str:
    """Return the one line with which a voter does not start."""
    words = [*FENCEPOST, "runner", "--config", str(config)]
    done = subprocess.run(words, capture_output=True, text=True, env=ENVIRON, check=False)
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (1, "", 1), done.stderr
    return done.stderr


@pytest.mark.parametrize("hosts", [[], HOSTS], ids=["one machine", "three hosts"])
def test_grow_writes_the_same_files_as_init_for_three_voters(tmp_path: Path, hosts: list[str]) -> None:
    base = free_base_port(3)
    for each in ("grown", "made"):
        (tmp_path / each).mkdir()
    folder, made = lone(tmp_path / "grown" / "c", base=base), tmp_path / "made" / "c"
    tokens = {path.name: path.read_text() for path in (folder / "credentials").iterdir()}
    (folder / "data" / "worker1" / "ledger").write_text("as it was")
    assert main(["grow", str(folder), *hosts]) == 0
    assert main(["init", str(made), f"--base-port={base}", *hosts]) == 0
    of_itself = re.compile(r'cluster_id = ".*"')
    for path in made.glob("*.toml"):
        assert of_itself.sub("", (folder / path.name).read_text()) == of_itself.sub("", path.read_text())
    assert names_in(made / "credentials") == names_in(folder / "credentials")
    assert tokens == {name: (folder / "credentials" / name).read_text() for name in tokens}
    assert (folder / "data" / "worker1" / "ledger").read_text() == "as it was"
    assert may_start(folder) == dict.fromkeys(NAMES, 3)
    assert [on_record(folder / "data" / name) for name in sorted(NAMES)] == [["close"]] * 3
    load_worker(folder / "worker.toml")
    disks = [read_identity(folder / "data" / name) for name in sorted(NAMES)]
    assert all(disk.members == {each.name: each.disk_id for each in disks} for disk in disks)


def test_manual_configuration_edits_are_kept(tmp_path: Path) -> None:
    folder = lone(tmp_path / "c", base=free_base_port(3))
    node, worker = folder / "node1.toml", folder / "worker.toml"
    node.write_text(
        node.read_text().replace("[listen]", "[timing]  # a slow disk\npropose_s = 9.0\n\n[listen]\n# for the others")
        + '\n[[principal]]\nname = "anna"\nrole = "viewer"\nfile = "credentials/anna.token"\n'
    )
    (folder / "credentials" / "anna.token").write_text("a" * 64)
    (folder / "credentials" / "anna.token").chmod(0o600)
    worker.write_text(worker.read_text().replace("slots = 8", "slots = { command = 2, other = 3 }  # small host"))
    assert main(["grow", str(folder)]) == 0
    for name in NAMES:
        text, config = (folder / f"{name}.toml").read_text(), load_node(folder / f"{name}.toml")
        assert "[timing]  # a slow disk\npropose_s = 9.0\n\n[listen]\n# for the others\n" in text
        assert {principal.name for principal, _ in config.principals} == {"anna", "operator", "recovery", "worker1"}
    assert "slots = { command = 2, other = 3 }  # small host\n" in worker.read_text()
    assert len(load_worker(worker).admission_urls) == 3


def test_an_encrypted_network_needs_no_tls_and_probe_listeners_are_kept(tmp_path: Path) -> None:
    folder = lone(tmp_path / "c")
    node = folder / "node1.toml"
    text = node.read_text().replace("[listen]\n", '[listen]\nprobes = "0.0.0.0:7401"\n')
    node.write_text(f'insecure_network = "I have my own encryption"\n{text}')
    assert main(["grow", str(folder), *HOSTS]) == 0
    for rank in (1, 2, 3):
        config = load_node(folder / f"node{rank}.toml")
        assert config.voters == {f"node{each}": f"http://10.0.0.{each}:{7100 + each}" for each in (1, 2, 3)}
        assert {name: str(address) for name, address in config.listen.addresses.items()} == {
            "cluster": f"10.0.0.{rank}:{7100 + rank}",
            "admission": f"10.0.0.{rank}:{7200 + rank}",
            "management": f"127.0.0.1:{7300 + rank}",
            "probes": f"0.0.0.0:{7400 + rank}",
        }
    assert load_worker(folder / "worker.toml").admission_urls == config.admission_urls
    assert not (folder / "credentials" / "ca.key").exists()


@pytest.fixture
def memory() -> Iterator[Path]:
    """A folder on a fast disk, since everything is synced."""
    with TemporaryDirectory(dir=MEMORY_DISK) as name:
        yield Path(name)


def test_a_kill_at_any_step_is_repeatable_and_never_lets_old_and_new_both_run(memory: Path) -> None:
    (memory / "before").mkdir()
    lone(memory / "before" / "c")
    killed = kill_at_each_change(memory, "grow", "c", *HOSTS)
    assert len(killed) > 30
    decided = 0
    for each in killed:
        folder = each / "c"
        starts = may_start(folder)
        if 1 in starts.values():
            assert starts == {"node1": 1}
            assert not decided
            assert on_record(folder / "data" / "node1") == ["close"]
        else:
            decided += 1
        assert main(["grow", str(folder), *HOSTS]) == 0
        assert names_in(folder) == names_in(memory / "whole" / "c")
        assert may_start(folder) == dict.fromkeys(NAMES, 3)
        assert [on_record(folder / "data" / name) for name in sorted(NAMES)] == [["close"]] * 3
    assert 10 < decided < len(killed) - 10


@pytest.fixture
def small_files() -> Iterator[None]:
    """Let no file of this process, and of those that it starts, grow beyond what a configuration needs."""
    before, handler = resource.getrlimit(resource.RLIMIT_FSIZE), signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (64 << 10, before[1]))
    yield
    resource.setrlimit(resource.RLIMIT_FSIZE, before)
    signal.signal(signal.SIGXFSZ, handler)


def test_the_old_voter_still_starts_after_a_full_disk(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    folder = lone(tmp_path / "c", base=free_base_port(3))
    before = names_in(folder)
    request.getfixturevalue("small_files")
    done = subprocess.run([*FENCEPOST, "grow", str(folder)], capture_output=True, text=True, env=ENVIRON, check=False)
    assert (done.returncode, done.stderr.count("\n"), "space" in done.stderr) == (1, 1, True), done.stderr
    assert names_in(folder) == before
    assert may_start(folder) == {"node1": 1}


def test_a_failure_after_the_commit_point_advises_a_rerun(tmp_path, capsys, monkeypatch):
    folder = lone(tmp_path / "c", base=free_base_port(3))
    replace = Path.replace

    def replace_unless_worker_toml(source, target):
        if target == folder / "worker.toml":
            raise OSError(errno.EIO, "Input/output error")
        return replace(source, target)

    monkeypatch.setattr(Path, "replace", replace_unless_worker_toml)
    code, line = run_failing_grow(capsys, str(folder))
    assert (code, "repeat `fencepost grow` after fixing this" in line) == (1, True), line
    assert may_start(folder) != {"node1": 1}
    assert "rerun `fencepost grow` if it was interrupted" in refusal(folder / "node1.toml")
    monkeypatch.setattr(Path, "replace", replace)
    assert main(["grow", str(folder)]) == 0
    assert may_start(folder) == dict.fromkeys(NAMES, 3)


def test_each_refusal_is_one_line_and_changes_nothing(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    folder = lone(tmp_path / "c", base=free_base_port(3))
    assert main(["init", str(tmp_path / "three")]) == 0
    before = names_in(folder)
    assert "3 voters already" in run_failing_grow(capsys, str(tmp_path / "three"))[1]
    assert "no voter configuration" in run_failing_grow(capsys, str(tmp_path))[1]
    assert "not a file" in run_failing_grow(capsys, str(folder / "node1.toml"))[1]
    assert "name each of node1, node2, node3" in run_failing_grow(capsys, str(folder), HOSTS[0])[1]
    assert "name each of node1, node2, node3" in run_failing_grow(capsys, str(folder), *HOSTS, HOSTS[0])[1]
    lock = FolderLock.take(folder / "data" / "node1")
    assert "another process is using this directory; stop it first" in run_failing_grow(capsys, str(folder))[1]
    lock.release()
    for name in ("data/node2", "node3.toml", "credentials/ca.pem"):
        taken = folder / name
        if taken.suffix:
            taken.write_text("")
        else:
            (taken / "mine").mkdir(parents=True)
        code, line = run_failing_grow(capsys, str(folder), *HOSTS)
        assert (code, f"{taken}: already exists" in line) == (1, True), line
        taken.unlink() if taken.suffix else (taken / "mine").rmdir()
    assert names_in(folder) == before | {"data/node2"}
    node = folder / "node1.toml"
    node.write_text(node.read_text().replace("[admission]\nurls", "[a]\n").replace("[a]\n", "admission.urls"))
    text = (
        node.read_text().replace("admission.urls", "").replace("data_dir", 'admission.urls = ["http://a:1"]\ndata_dir')
    )
    node.write_text(re.sub(r"^ = \[.*\n", "", text, flags=re.MULTILINE))
    assert "write `urls = …` on a line of its own below [admission]" in run_failing_grow(capsys, str(folder))[1]
    assert may_start(folder) == {"node1": 1}


def test_the_old_voter_refuses_to_start_after_grow(tmp_path: Path) -> None:
    folder = lone(tmp_path / "c", base=free_base_port(3))
    before = (folder / "node1.toml").read_text()
    assert main(["grow", str(folder)]) == 0
    (folder / "old.toml").write_text(before.replace("data/node1", "data/node1.old-1"))
    assert "has grown into a cluster of three and cannot start again" in refusal(folder / "old.toml")


def test_a_rerun_ignores_folders_that_a_restore_moved_aside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = lone(tmp_path / "c", base=free_base_port(3))
    place = folder / "data" / "node1"
    shutil.copytree(place, tmp_path / "restored")
    with monkeypatch.context() as patch:
        patch.setattr(grow, "install", lambda *_: (_ for _ in ()).throw(OSError(EIO, "the disk failed")))
        assert main(["grow", str(folder)]) == 1
    assert (place / GROWN).exists()
    place.rename(place.with_name("node1.old-1"))
    (tmp_path / "restored").rename(place)
    with closing(sqlite3.connect(place / "checkpoint.db")) as db:
        db.execute("UPDATE schedules SET name = 'restored'")
        db.commit()
    assert main(["grow", str(folder)]) == 0
    assert [on_record(folder / "data" / name) for name in sorted(NAMES)] == [["restored"]] * 3
