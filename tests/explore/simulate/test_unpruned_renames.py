"""The operator renames a payment without pruning, and the bank counts the payments."""

from dataclasses import replace

import pytest

from fencepost.runner.management.deployment.checks import copies, omissions
from tests.explore.simulate.pairs.plans import INTERFACES, pair_plan
from tests.explore.simulate.plan import Action
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


def rename(state="scheduled", **settings):
    plan = pair_plan(state, "rename without pruning", Action(0, "wait", (130,)), **settings)
    with logs_silenced():
        return run_plan(replace(plan, bank=True))


@pytest.mark.parametrize("interface", INTERFACES)
@pytest.mark.parametrize(
    ("state", "set_name", "idempotent"),
    [
        ("scheduled", "payments", False),
        ("running, with a dependant", None, False),
        ("running and paused", "payments", False),
        ("succeeded", None, None),
    ],
)
def test_the_printed_advice_renames_it_and_nothing_is_paid_twice(interface, state, set_name, idempotent):
    result = rename(state, interface=interface, set_name=set_name, idempotent=idempotent)
    assert not result.violations, "\n".join(result.transcript)
    assert "renamed from shop/payout" in "\n".join(result.transcript)


@pytest.mark.parametrize("checks_omissions", [True, False])
def test_a_new_timeout_does_not_hide_the_copy(checks_omissions, monkeypatch):
    if not checks_omissions:  # that check refuses the apply even if it finds no copy
        monkeypatch.setattr(omissions, "_is_running", lambda *_: False)
    result = rename(set_name="payments", idempotent=False, edits_limits=True)
    assert not result.violations, "\n".join(result.transcript)
    assert "renamed from shop/payout" in "\n".join(result.transcript)


def test_the_bank_detects_a_copy_that_the_apply_overlooks(monkeypatch):
    monkeypatch.setattr(copies._CopyFinder, "find", lambda *_: ())
    monkeypatch.setattr(omissions, "_is_running", lambda *_: False)
    result = rename(set_name="payments", idempotent=False)
    assert any(each.startswith("invariant 32") for each in result.violations), result.violations
