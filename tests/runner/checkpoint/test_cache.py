"""What a checkpoint keeps in memory makes no difference to anybody but the clock."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from fencepost.cluster.storage.sqlite import open_reader, open_writer
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.tables import cache
from tests.explore.simulate.twins import difference
from tests.rigs.checkpoint import CLUSTER, Book, owned_book, spec
from tests.rigs.stories import STORIES, told


def commands_of(path: Path, monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """Return the commands that a golden story gives."""
    commands: list[bytes] = []
    apply = Checkpoint.apply

    def noted(machine: Checkpoint, db: sqlite3.Connection, command: bytes) -> object:
        commands.append(command)
        return apply(machine, db, command)

    with monkeypatch.context() as patch:
        patch.setattr(Checkpoint, "apply", noted)
        told(path.read_text())
    assert len(commands) > 2
    return commands


@pytest.mark.parametrize("path", STORIES, ids=lambda path: path.stem)
@pytest.mark.slow
def test_a_story_goes_alike_however_memory_is_treated(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert difference(CLUSTER, commands_of(path, monkeypatch)) is None


def test_memory_is_bounded_and_a_bound_makes_no_difference(monkeypatch: pytest.MonkeyPatch) -> None:
    stories = [commands_of(path, monkeypatch) for path in STORIES[-3:]]
    monkeypatch.setattr(cache, "MAX_CACHED", 2)
    assert [difference(CLUSTER, each) for each in stories] == [None] * 3
    book = owned_book(*(spec(f"s{n}", schedule_id=f"id{n}") for n in range(9)))
    book.now_ms = 1_000
    for n in range(9):
        book.materialise(1_000, name=f"s{n}")
        known = book.machine._cache
        assert known is not None
        assert known._cached.size <= 2


def test_nobody_is_told_of_a_claim_that_may_still_be_taken_back(tmp_path: Path) -> None:
    path = tmp_path / "checkpoint.db"
    with closing(open_writer(path, "NORMAL", create=True)) as db, closing(open_reader(path)) as reader:
        book = Book(db=db)
        book.acquire()
        book.apply(spec(overlap="allow"))
        first, second = book.a_run(1_000), book.a_run(2_000)
        book.machine.committed()

        def told() -> list[str]:
            by_worker = book.machine.open_attempts(reader)
            return [run_id for of_worker in by_worker.values() for run_id, _ in of_worker]

        assert told() == []
        db.execute("BEGIN")
        book.claim(first)
        assert told() == []
        db.execute("COMMIT")
        book.machine.committed()
        assert told() == [first]
        db.execute("BEGIN")
        book.claim(second)
        db.execute("SAVEPOINT trial")
        book.cancel(first)
        db.execute("ROLLBACK TO trial")
        book.machine.clear_caches()
        assert told() == [first], "the claim before it stays, and is not committed yet"
        db.execute("COMMIT")
        book.machine.committed()
        assert told() == [first, second]
