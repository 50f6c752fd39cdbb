"""An acceptance that comes with its end leaves the rows and the evidence that two reports leave; its trail is a line shorter."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.worker.protocol import Accept, Acceptance, ConfirmStopped, Finish
from tests.rigs.checkpoint import Book, owned_book

OF = {"incarnation": "a", "ledger": "w1-disk", "attempt": 1}
FINISHED = Finish(run_id="", **OF, succeeded=True, reason=None, exit_code=0, ended_ms=1_900)
FAILED = Finish(run_id="", **OF, succeeded=False, reason="exit", exit_code=3, ended_ms=1_900, tail="no")
STOPPED = ConfirmStopped(run_id="", **OF, consumed=True, exit_code=-15, ended_ms=1_900, evidence="it obeyed")


def accept(run_id: str, execution_id: str = "pid7") -> ReportOp:
    return ReportOp("w1", Accept(run_id=run_id, **OF, execution_id=execution_id, started_ms=1_100))


def restored(book: Book, _: str) -> None:
    book.restore()


BEFORE: dict[str, Callable[[Book, str], object]] = {
    "admitted": lambda *_: None,
    "accepted": lambda book, run_id: book.do(accept(run_id)),
    "accepted as another execution": lambda book, run_id: book.do(accept(run_id, "pid8")),
    "cancelling": lambda book, run_id: book.cancel(run_id),
    "unknown": lambda book, run_id: book.lose(run_id),
    "cancelled while unknown": lambda book, run_id: (book.lose(run_id), book.cancel(run_id)),
    "succeeded": lambda book, run_id: book.finish(run_id, ended_ms=1_900),
    "failed": lambda book, run_id: book.finish(run_id, succeeded=False, ended_ms=1_800),
    "quiesced": lambda book, run_id: (book.lose(run_id), book.attest(run_id)),
    "restored": restored,
}


@pytest.mark.parametrize("end", [FINISHED, FAILED, STOPPED], ids=["succeeded", "failed", "stopped"])
@pytest.mark.parametrize("before", BEFORE)
def test_it_counts_as_said_first(before: str, end: Finish | ConfirmStopped) -> None:
    def told(*, together: bool) -> list[str]:
        book = owned_book()
        run_id = book.admitted()
        BEFORE[before](book, run_id)
        this = replace(end, run_id=run_id)
        if together:
            book.send(ReportOp("w1", replace(this, accepted=Acceptance("pid7", 1_100))))
        else:
            book.send(accept(run_id), ReportOp("w1", this))
        return [
            row
            for row in book.db.iterdump()
            if not row.startswith(('INSERT INTO "events"', 'INSERT INTO "routine_events"'))
        ]

    assert told(together=True) == told(together=False)
