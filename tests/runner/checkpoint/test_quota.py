"""What a namespace may hold: a tenant's own credential cannot fill the disks, and whatever makes room is always taken."""

from typing import Any

import pytest

from fencepost.runner.checkpoint.apply import quota
from fencepost.runner.checkpoint.apply.limits import MAX_WINDOW_S
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.forms.refusal_text import with_text_fields
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol import CommandTarget
from tests.rigs import rows
from tests.rigs.checkpoint import Book, spec
from tests.rigs.retention import DAY_MS, START_MS, pruned, ran, retained

LONG = CommandTarget(argv=("x" * 52_429,))
"""A twentieth of a MiB."""


@pytest.fixture
def book() -> Book:
    made = Book()
    made.acquire()
    return made


def named(name: str, **changes: Any) -> ScheduleSpec:
    return spec(name, schedule_id=f"id-{name}", **changes)


def store(book: Book, *schedules: ScheduleSpec, bounded: bool = True, **more: Any) -> OpResult:
    return book.do(Apply(book.operation(), (), schedules, bounded=bounded, **more))


def delete(book: Book, name: str) -> OpResult:
    return book.do(Delete(book.operation(), "demo", name))


def held(book: Book) -> tuple[int, int]:
    """Count anew what the checkpoint keeps count of, and compare."""
    counted = (
        "SELECT SUM(living), SUM(size) FROM (SELECT deleted_ms IS NULL AS living, LENGTH(spec) AS size FROM schedules"
        " WHERE namespace = 'demo' UNION ALL SELECT 1, LENGTH(spec) FROM endpoints WHERE namespace = 'demo')"
    )
    living, size = book.db.execute(counted).fetchone()
    assert queries.quota_usage(book.db, "demo") == (living or 0, size or 0)
    return living or 0, size or 0


def test_a_namespace_takes_no_more_definitions_than_its_limit(book: Book, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "MAX_DEFINITIONS", 3)
    assert store(book, named("a"), endpoints=(rows.endpoint(),)).kind == "done"
    refused = store(book, named("b"), named("c"))
    assert (refused.kind, refused.reason, refused.changed) == ("refused", "namespace_full", ())
    assert refused.detail == {"quota": {"namespace": "demo", "unit": "definitions", "used": 2, "limit": 3, "added": 2}}
    assert store(book, named("b")).kind == "done"
    assert store(book, named("b", target=LONG)).kind == "done", "an edit adds none"
    assert store(book, named("other", namespace="other")).kind == "done", "each namespace has its own"
    assert store(book, named("c")).reason == "namespace_full"
    assert delete(book, "a").kind == "done"
    assert store(book, named("c")).kind == "done"
    assert store(book, named("a")).reason == "namespace_full", "to bring one back adds one"
    assert held(book)[0] == 3


def test_a_namespace_takes_no_more_bytes_than_its_limit(book: Book, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "MAX_DEFINITION_BYTES", 1 << 20)
    assert store(book, *(named(f"s{n}", target=LONG) for n in range(15))).kind == "done"
    refused = store(book, *(named(f"t{n}", target=LONG) for n in range(5)))
    assert (refused.kind, refused.reason) == ("refused", "namespace_full")
    assert with_text_fields(refused.detail)["holds"] == "the definitions of demo take 0.8 of 1 MiB, and this adds 0.3"
    monkeypatch.setattr(quota, "MAX_DEFINITION_BYTES", 1_000)
    for n in range(14):
        assert store(book, named(f"s{n}")).kind == "done", "less is always taken, however much there is"
    before = held(book)[1]
    assert delete(book, "s14").kind == "done"
    assert held(book)[1] < before - 52_000


def test_whoever_runs_the_cluster_is_not_bounded(book: Book, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "MAX_DEFINITIONS", 0)
    assert store(book, named("a")).reason == "namespace_full"
    assert store(book, named("a"), bounded=False).kind == "done"


def test_a_deleted_schedule_is_forgotten_once_nothing_could_name_its_instants_again() -> None:
    book = retained()
    run_id = ran(book, START_MS + 1_000)
    delete(book, "tick")
    kept_ms = MAX_WINDOW_S * 1_000
    book.now_ms += kept_ms
    assert pruned(book).detail["runs"] == 1, run_id
    assert queries.schedule_named(book.db, "demo", "tick") is not None
    book.now_ms += 1
    pruned(book)
    assert queries.schedule_named(book.db, "demo", "tick") is None
    assert held(book) == (0, 0)
    assert book.apply(spec()).detail["schedules"][0]["outcome"] == "created"


@pytest.mark.parametrize("left", ["an open run", "a living schedule"])
def test_what_somebody_may_ask_for_keeps_its_schedule(left: str) -> None:
    book = retained()
    if left == "an open run":
        book.lose(book.admitted(START_MS + 1_000))
        delete(book, "tick")
    book.now_ms += 3_650 * DAY_MS
    pruned(book)
    assert queries.schedule_named(book.db, "demo", "tick") is not None
