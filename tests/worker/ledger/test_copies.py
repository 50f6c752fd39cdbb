from pathlib import Path
from random import Random

import pytest
from structlog.testing import capture_logs

from fencepost.worker.errors import Unfit
from fencepost.worker.ledger.copies import open_instance
from fencepost.worker.ledger.ledger import Ledger
from tests.rigs.ledger import FrozenClock

RANDOM = Random(7)


def opened(folder: Path) -> tuple[Ledger, Path]:
    return open_instance(folder, credential="web", clock=FrozenClock(), randomness=RANDOM)


def test_each_copy_has_a_name_and_a_ledger_of_its_own(tmp_path: Path) -> None:
    (one, at), (other, beside) = opened(tmp_path / "web"), opened(tmp_path / "web")
    assert one.worker == f"web/{at.name}"
    assert other.worker == f"web/{beside.name}"
    assert one.worker != other.worker
    assert one.id != other.id
    one.close()
    other.close()


def test_the_ledger_of_a_process_that_has_ended_is_taken_up_again(tmp_path: Path) -> None:
    (one, _), (other, _) = opened(tmp_path), opened(tmp_path)
    one.close()
    next_life, _ = opened(tmp_path)
    assert (next_life.worker, next_life.id, next_life.life) == (one.worker, one.id, 2)
    next_life.close()
    other.close()


def test_while_a_function_still_runs_nobody_takes_its_ledger(tmp_path: Path) -> None:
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


def test_what_else_lies_in_the_folder_is_left_alone(tmp_path: Path) -> None:
    for name in ("output", "keepers", "0123456"):
        (tmp_path / name).mkdir()
    one, _ = opened(tmp_path)
    one.close()
    assert not any((tmp_path / name / "ledger.db").exists() for name in ("output", "keepers", "0123456"))


def test_a_folder_that_cannot_be_used_is_said(tmp_path: Path) -> None:
    with pytest.raises(Unfit, match="cannot be used"):
        opened(tmp_path / "absent" / "web")
