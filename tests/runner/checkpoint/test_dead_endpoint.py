"""One dead endpoint delays nobody: it rests while every try fails, and what waits is due once it is back."""

from fencepost.runner.checkpoint.ops.schedule_ops import EnableEndpoint
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.deliverable import find_deliverable
from tests.rigs.checkpoint import Book, delivering, hook, rendered_events
from tests.rigs.rows import endpoint
from tests.runner.checkpoint.test_delivering import answered, due, row, sent, tried

MINUTE_MS = 60_000


def failing(runs: int = 8, status: int = 503) -> tuple[Book, list[str]]:
    """Return a book whose endpoint has just failed five tries in a row, each of another run."""
    book = delivering()
    made = due(book, *(n * 1_000 for n in range(1, runs + 1)))
    for run_id in made[:5]:
        sent(book, run_id)
    for n, run_id in enumerate(made[:5], 1):
        assert row(book).rests_until_ms is None, n
        answered(book, run_id, status)
    return book, made


def test_one_that_does_not_answer_leaves_room_for_the_others() -> None:
    book = delivering()
    runs = due(book, *(n * 1_000 for n in range(1, 20)))

    def next_of(free: int) -> list[str]:
        return [
            one.run_id for one in find_deliverable(book.db, {"default": None}, book.now_ms, None, {"default": free})[0]
        ]

    assert next_of(8) == runs[:4]
    for run_id in runs[:4]:
        sent(book, run_id)
    assert next_of(4) == [], "what is left is for others"
    assert next_of(6) == [runs[4]]


def test_after_five_failures_in_a_row_of_several_runs_one_run_a_minute_probes() -> None:
    book, runs = failing()
    assert book.claimable() == []
    assert book.claim(runs[5]).reason == "endpoint_rests"
    book.now_ms += MINUTE_MS
    (probe,) = book.claimable()
    assert probe == runs[5], "its last try is oldest: it never had one"
    sent(book, probe)
    assert (book.claimable(), book.claim(runs[6]).reason) == ([], "endpoint_rests")
    answered(book, probe, 500)
    book.now_ms += MINUTE_MS
    assert book.claimable() == [runs[6]]


def test_the_one_whose_last_try_is_oldest_probes() -> None:
    book, runs = failing(5)
    order = []
    for _ in range(10):
        book.now_ms += MINUTE_MS
        (probe,) = book.claimable()
        order.append(runs.index(probe))
        tries = len(queries.attempts(book.db, probe))
        sent(book, probe, tries + 1)
        answered(book, probe, 500, tries + 1)
    assert order == [0, 1, 2, 3, 4] * 2


def test_the_first_2xx_makes_all_that_wait_due_once() -> None:
    book, runs = failing()
    for run_id in runs[:5]:
        assert book.run(run_id).not_before_ms > book.now_ms
    book.now_ms += MINUTE_MS
    (probe,) = book.claimable()
    sent(book, probe)
    book.edit(f"UPDATE runs SET not_before_ms = {book.now_ms + 999_000} WHERE state = 'Pending'")
    answered(book, probe, 200)
    assert (row(book).failures, row(book).rests_until_ms) == (0, None)
    waiting = sorted(set(runs[:5]))
    assert book.claimable() == waiting
    sent(book, waiting[0], 2)
    assert book.run(waiting[0]).not_before_ms <= book.now_ms, "its permit and its worker go by that"
    answered(book, waiting[0], 500, 2)
    assert book.claimable() == waiting[1:], "once: from now on its own pauses count"


def test_one_run_alone_never_makes_its_endpoint_rest() -> None:
    book = delivering()
    (run_id,) = due(book, 1_000)
    for n in range(1, 10):
        tried(book, run_id, 500, n)
    assert (row(book).failures, row(book).rests_until_ms) == (9, None)
    (other,) = due(book, book.now_ms + 1_000)
    tried(book, other, 200)
    assert row(book).failures == 0


def test_others_are_not_delayed() -> None:
    book, _ = failing()
    book.apply(hook("other", to="spare"), endpoints=(endpoint("spare"),))
    schedule = queries.schedule_named(book.db, "demo", "other")
    assert schedule is not None
    at_ms = book.now_ms = book.now_ms + 1_000
    (healthy,) = book.materialise(at_ms, name="other").detail["runs"]
    assert book.claimable() == [healthy]


def test_410_of_two_runs_in_a_row_switches_it_off_until_somebody_enables_it() -> None:
    book = delivering()
    first, second, third = due(book, 1_000, 2_000, 3_000)
    tried(book, first, 410)
    tried(book, first, 410, 2)
    assert not row(book).off, "one run alone does not"
    tried(book, second, 500)
    tried(book, first, 410, 3)
    assert not row(book).off, "not in a row"
    tried(book, second, 410, 2)
    assert row(book).off
    book.now_ms += 10 * MINUTE_MS
    assert (book.claimable(), book.claim(third).reason) == ([], "endpoint_off")
    enabled = book.do(EnableEndpoint(book.operation(), "demo", "ledger"))
    assert enabled.detail == {"endpoint": "demo/ledger", "was_off": True}
    assert book.claimable() == sorted([first, second, third])
    assert book.do(EnableEndpoint(book.operation(), "demo", "absent")).reason == "no_such_endpoint"


def test_the_trail_says_when_an_endpoint_fails_and_is_back() -> None:
    book, _ = failing()
    book.now_ms += MINUTE_MS
    (probe,) = book.claimable()
    sent(book, probe)
    answered(book, probe, 200)
    lines = [each for each in rendered_events(book.db, run_id=None, limit=100) if each.op == "endpoint"]
    assert [(each.why, each.from_state, each.to_state) for each in lines] == [
        ("demo/ledger", "failing", "well"),
        ("demo/ledger", "well", "failing"),
    ]
