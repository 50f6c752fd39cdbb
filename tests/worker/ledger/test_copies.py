import errno
import fcntl
import itertools
import shutil
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from fencepost.worker.errors import Unfit
from fencepost.worker.ledger import copies, loans
from fencepost.worker.ledger.copies import open_instance
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.row import Acknowledge, MarkLost, Reserve
from tests.support.ledger import BINDING, FrozenClock, WouldWait, flock_without_waiting

RANDOM = Random(7)


def opened(folder: Path) -> tuple[Ledger, Path]:
    return open_instance(folder, credential="web", clock=FrozenClock(), randomness=RANDOM)


def test_each_instance_has_its_own_name_and_ledger(tmp_path: Path) -> None:
    (one, at), (other, beside) = opened(tmp_path / "web"), opened(tmp_path / "web")
    assert one.worker == f"web/{at.name}"
    assert other.worker == f"web/{beside.name}"
    assert one.worker != other.worker
    assert one.id != other.id
    one.close()
    other.close()


def test_the_ledger_of_an_exited_process_is_reused(tmp_path: Path) -> None:
    (one, _), (other, _) = opened(tmp_path), opened(tmp_path)
    one.close()
    next_life, _ = opened(tmp_path)
    assert (next_life.worker, next_life.id, next_life.start_count) == (one.worker, one.id, 2)
    next_life.close()
    other.close()


@pytest.mark.parametrize("busy", range(3))
@pytest.mark.parametrize("data_dir", ["closed", "crashed"])
async def test_a_ledger_with_an_unreported_attempt_is_reused_before_idle_ones(tmp_path, busy, data_dir):
    ledgers = sorted((opened(tmp_path / "closed")[0] for _ in range(3)), key=lambda each: each.worker)
    await ledgers[busy].step("r1", 1, Reserve(BINDING, "x1"))
    shutil.copytree(tmp_path / "closed", tmp_path / "crashed")  # the attempt is only in the WAL
    for each in ledgers:
        each.close()
    restarted = [opened(tmp_path / data_dir)[0] for _ in ledgers]
    for each in restarted:
        each.close()
    assert (restarted[0].id, restarted[0].unanswered_count) == (ledgers[busy].id, 1)
    assert {(each.id, each.start_count) for each in restarted} == {(each.id, 2) for each in ledgers}


@pytest.mark.parametrize("order", list(itertools.permutations(range(3))))
async def test_a_ledger_with_an_unresolved_attempt_is_reused_after_unreported_and_before_settled_ones(tmp_path, order):
    ledgers = sorted((opened(tmp_path)[0] for _ in order), key=lambda each: each.worker)
    unreported, unresolved, settled = (ledgers[index] for index in order)
    for each in ledgers:
        await each.step("r1", 1, Reserve(BINDING, "x1"))
        await each.step("r1", 1, MarkLost("its worker exited", quiet=each is settled))
        if each is not unreported:
            await each.step("r1", 1, Acknowledge("recorded"))
        each.close()
    restarted = [opened(tmp_path)[0] for _ in ledgers]
    for each in restarted:
        each.close()
    assert [each.id for each in restarted] == [unreported.id, unresolved.id, settled.id]


def test_a_start_waits_for_a_ledger_that_another_one_is_inspecting(tmp_path, monkeypatch):
    """It would otherwise take the briefly locked ledger for one in use, and choose a less urgent one."""
    opened(tmp_path)[0].close()
    read_backlog, inspected = copies.read_backlog, []

    def start_another_and_inspect(folder):
        monkeypatch.setattr(copies, "read_backlog", read_backlog)
        with pytest.raises(WouldWait):
            opened(tmp_path)
        inspected.append(folder)
        return read_backlog(folder)

    monkeypatch.setattr(fcntl, "flock", flock_without_waiting)
    monkeypatch.setattr(copies, "read_backlog", start_another_and_inspect)
    ledger, folder = opened(tmp_path)
    ledger.close()
    assert inspected == [folder]


def test_a_ledger_is_not_reused_while_a_task_still_runs(tmp_path: Path) -> None:
    one, _ = opened(tmp_path)
    one.close(keep_lock=True)
    other, _ = opened(tmp_path)
    assert other.worker != one.worker
    other.close()
    one.close()


def test_a_corrupt_ledger_is_logged_and_a_locked_one_is_not(tmp_path):
    (running, _), (exited, folder) = opened(tmp_path), opened(tmp_path)
    exited.close()
    (folder / "ledger.db").write_bytes(b"corrupt" * 1000)
    with capture_logs() as lines:
        opened(tmp_path)[0].close()
    running.close()
    (line,) = lines
    assert str(folder / "ledger.db") in line["why"]


def test_other_files_in_the_folder_are_left_alone(tmp_path: Path) -> None:
    for name in ("output", "keepers", "0123456"):
        (tmp_path / name).mkdir()
    one, _ = opened(tmp_path)
    one.close()
    assert not any((tmp_path / name / "ledger.db").exists() for name in ("output", "keepers", "0123456"))


@pytest.mark.parametrize("names", [{"export.csv"}, {"export.csv", "copy.lock", "lock"}])
def test_a_directory_that_is_only_named_like_an_instance_is_left_alone(tmp_path, names):
    folder = tmp_path / "20250101"
    folder.mkdir()
    for name in names:
        (folder / name).touch()
    ledger, _ = opened(tmp_path)
    ledger.close()
    assert {each.name for each in folder.iterdir()} == names


def test_an_instance_whose_ledger_was_removed_keeps_its_name(tmp_path):
    first, folder = opened(tmp_path)
    loans.record_use(folder, 1_000)
    first.close()
    (folder / "ledger.db").unlink()
    second, _ = opened(tmp_path)
    second.close()
    assert second.worker == first.worker


def test_an_unusable_folder_is_reported(tmp_path: Path) -> None:
    with pytest.raises(Unfit, match="cannot be used"):
        opened(tmp_path / "absent" / "web")


def test_a_start_survives_another_one_taking_its_new_directory(tmp_path, monkeypatch):
    mkdir, rivals = Path.mkdir, []

    def mkdir_then_start_a_rival(folder, *args, **options):
        mkdir(folder, *args, **options)
        if folder.parent == tmp_path:
            monkeypatch.undo()
            rivals.append((folder, *opened(tmp_path)))

    monkeypatch.setattr(Path, "mkdir", mkdir_then_start_a_rival)
    ledger, folder = opened(tmp_path)
    ((contested, rival, rival_folder),) = rivals
    ledger.close()
    rival.close()
    assert rival_folder == contested
    assert sorted(tmp_path.iterdir()) == sorted([folder, contested])


def test_a_file_system_without_locks_is_not_reported_as_another_process(tmp_path, monkeypatch):
    monkeypatch.setattr(fcntl, "flock", Mock(side_effect=OSError(errno.ENOLCK, "No locks available")))
    with pytest.raises(Unfit, match=r"cannot be locked: No locks available; use a local file system"):
        opened(tmp_path)
