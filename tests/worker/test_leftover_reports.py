"""The worker's report that a task's function has finished, while its attempt waits for other work."""

from unittest.mock import Mock

from msgspec.structs import replace

from fencepost.worker.admission.reporter import Reporter
from fencepost.worker.ledger.row import LedgerRow, RowState
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol.leftover_work import LEFTOVER_WORK
from tests.support.commands import HostClock
from tests.support.fake_owner import claim

RUN = ("r1", 1)


def test_it_follows_the_acceptance_and_an_outcome_supersedes_it():
    binding = claim(RUN, incarnation="i", ledger="l").binding
    row = LedgerRow(
        binding=binding, reservation="x", reserved_ms=0, state=RowState.ACCEPTED, receipt=Receipt("process 1", 0)
    )
    ledger = Mock(subscribe=set, unanswered=tuple, row=lambda *_: row)
    reporter = Reporter(
        ledger, Mock(), Mock(), Mock(), Mock(), Mock(), backoff=Mock(), clock=HostClock(), timing=Mock()
    )

    def due():
        return [(each.execution_id, each.evidence) for each in reporter._collect_due_reports()[0]]

    reporter.report_leftovers(RUN, "the function returned")
    assert due() == []
    row = replace(row, accept_answered=True)
    assert due() == [(LEFTOVER_WORK, "the function returned")]
    row = replace(row, outcome=Outcome(succeeded=True, reason=None, exit_code=None, ended_ms=1))
    assert due() == []
