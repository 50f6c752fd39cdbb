"""A combined accept and finish report stores the same rows and evidence as two reports, with one audit event fewer."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.worker.protocol import Accept, Acceptance, ConfirmStopped, Finish
from tests.support.checkpoint import CheckpointDriver, owned_checkpoint

OF = {"incarnation": "a", "ledger": "w1-disk", "attempt": 1}
FINISHED = Finish(run_id="", **OF, succeeded=True, reason=None, exit_code=0, ended_ms=1_900)
FAILED = Finish(run_id="", **OF, succeeded=False, reason="exit", exit_code=3, ended_ms=1_900, tail="no")
STOPPED = ConfirmStopped(run_id="", **OF, consumed=True, exit_code=-15, ended_ms=1_900, evidence="it obeyed")


def accept(run_id: str, execution_id: str = "pid7") -> ReportOp:
    return ReportOp("w1", Accept(run_id=run_id, **OF, execution_id=execution_id, started_ms=1_100))


def restored(driver: CheckpointDriver, _: str) -> None:
    driver.restore()


BEFORE: dict[str, Callable[[CheckpointDriver, str], object]] = {
    "admitted": lambda *_: None,
    "accepted": lambda driver, run_id: driver.do(accept(run_id)),
    "accepted as another execution": lambda driver, run_id: driver.do(accept(run_id, "pid8")),
    "cancelling": lambda driver, run_id: driver.cancel(run_id),
    "unknown": lambda driver, run_id: driver.lose(run_id),
    "cancelled while unknown": lambda driver, run_id: (driver.lose(run_id), driver.cancel(run_id)),
    "succeeded": lambda driver, run_id: driver.finish(run_id, ended_ms=1_900),
    "failed": lambda driver, run_id: driver.finish(run_id, succeeded=False, ended_ms=1_800),
    "quiesced": lambda driver, run_id: (driver.lose(run_id), driver.attest(run_id)),
    "restored": restored,
}


@pytest.mark.parametrize("end", [FINISHED, FAILED, STOPPED], ids=["succeeded", "failed", "stopped"])
@pytest.mark.parametrize("before", BEFORE)
def test_a_finish_with_an_acceptance_equals_two_separate_reports(before: str, end: Finish | ConfirmStopped) -> None:
    def dump_after_reports(*, together: bool) -> list[str]:
        driver = owned_checkpoint()
        run_id = driver.admitted()
        BEFORE[before](driver, run_id)
        this = replace(end, run_id=run_id)
        if together:
            driver.send(ReportOp("w1", replace(this, accepted=Acceptance("pid7", 1_100))))
        else:
            driver.send(accept(run_id), ReportOp("w1", this))
        return [
            row
            for row in driver.db.iterdump()
            if not row.startswith(('INSERT INTO "events"', 'INSERT INTO "routine_events"'))
        ]

    assert dump_after_reports(together=True) == dump_after_reports(together=False)
