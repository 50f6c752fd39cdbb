"""The retry guide's batch of payments pays nobody twice when a deployment stops it halfway."""

import runpy
import sys
from types import SimpleNamespace

import pytest

import fencepost
from tests.support.examples import write_python_examples
from tests.support.unattended import RETRY_PAGE

RESUMING_EDITS = {
    "for payee in payees:": "for payee in payees[len(bank.paid):]:",
    "run.raise_if_cancelled()": "if run.cancelled: raise fencepost.RetryLater(after=0)",
}
"""What the guide advises for a task that records its progress."""


class StoppingBank:
    """Requests a stop during the second payment."""

    def __init__(self):
        self.paid = []

    def pay(self, payee):
        self.paid.append(payee)
        if len(self.paid) == 2:
            fencepost.current_run().cancel()


@pytest.mark.parametrize(
    ("edits", "state", "paid"),
    [({}, "Quiesced", [1, 2]), (RESUMING_EDITS, "Succeeded", [1, 2, 3])],
    ids=["as printed", "resuming"],
)
def test_a_stopped_payroll_continues_only_if_it_asks(tmp_path, monkeypatch, edits, state, paid):
    bank = StoppingBank()
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(bank=bank))
    write_python_examples(RETRY_PAGE, tmp_path)
    module = tmp_path / "payments.py"
    for old, new in edits.items():
        module.write_text(module.read_text().replace(old, new))
    payroll = runpy.run_path(str(module))["payroll"]

    job = fencepost.testing.Client().submit(fencepost.call(payroll, [1, 2, 3]), namespace="billing", id="march")

    assert (job.wait().state, bank.paid) == (state, paid)
