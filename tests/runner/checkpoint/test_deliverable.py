"""Which deliveries a look finds: of the pools and namespaces that somebody serves, and all of them in the end."""

import pytest

from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.tables import deliverable as looks
from fencepost.runner.checkpoint.tables.claimable import ServedScopes
from fencepost.runner.schedule_spec import PoolSpec
from tests.rigs.checkpoint import Book, delivering, hook
from tests.rigs.rows import endpoint

POOLS = ("a", "b", "c")
ROOM = dict.fromkeys(POOLS, 100)


def waiting() -> Book:
    """Return a book with one delivery of each of two namespaces in each of three pools."""
    book = Book()
    book.acquire()
    namespaces = ("x", "y")
    schedules = [
        hook(f"{pool}{namespace}", schedule_id=f"{pool}{namespace}", pool=pool, namespace=namespace)
        for pool in POOLS
        for namespace in namespaces
    ]
    ends = tuple(endpoint(namespace=namespace) for namespace in namespaces)
    assert book.apply(*schedules, pools=tuple(PoolSpec(name, 9) for name in POOLS), endpoints=ends).kind == "done"
    for one in schedules:
        assert book.do(Trigger(book.operation(), one.namespace, one.name)).kind == "done"
    return book


def seen(book: Book, served: ServedScopes) -> list[str]:
    found, after = looks.find_deliverable(book.db, served, book.now_ms, None, ROOM)
    while after is not None:
        more, after = looks.find_deliverable(book.db, served, book.now_ms, after, ROOM)
        found += more
    return [one.pool + one.namespace for one in found]


@pytest.mark.parametrize("most", [1, 200])
def test_what_somebody_serves_is_found_however_little_one_look_sees(most: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(looks, "MAX_ENDPOINTS", most)
    book = waiting()
    assert seen(book, dict.fromkeys(POOLS)) == ["ax", "ay", "bx", "by", "cx", "cy"]
    assert seen(book, {"a": None, "c": frozenset({"y"})}) == ["ax", "ay", "cy"]
    assert seen(book, {"b": frozenset({"x"})}) == ["bx"]
    assert seen(book, {}) == []


def test_where_nothing_waits_a_look_is_one_statement() -> None:
    book = waiting()
    book.edit("UPDATE runs SET state = 'Succeeded'")
    ran: list[str] = []
    book.db.set_trace_callback(ran.append)
    assert looks.find_deliverable(book.db, dict.fromkeys(POOLS), book.now_ms, None, ROOM) == ([], None)
    assert len(ran) == 1


def test_a_look_costs_the_same_however_much_waits() -> None:
    def steps(waiting: int) -> int:
        book, counted = delivering(), [0]
        book.now_ms = waiting * 1_000
        book.materialise(*range(1_000, book.now_ms + 1, 1_000))

        def count() -> None:
            counted[0] += 1

        book.db.set_progress_handler(count, 10)
        found, _ = looks.find_deliverable(book.db, {"default": None}, book.now_ms, None, {"default": 2})
        book.db.set_progress_handler(None, 0)
        assert len(found) == 1
        return counted[0]

    assert steps(500) <= steps(5) + 2
