"""One rule finishes idempotent tasks and commands whose main process has exited."""

import pytest

from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Accept, CannotTell
from tests.support.idempotent import started


async def running(idempotent, kind, **settings):
    site = await started(idempotent, kind, **settings)
    site.report_on(1, Accept, execution_id="e1", started_ms=site.clock.now_ms)
    return site


async def test_a_command_is_retried_without_an_event():
    site = await running(True, "command")
    site.exits()
    assert (site.states, site.events) == (("Pending", "Quiesced"), [])


@pytest.mark.parametrize("kind", ["command", "task"])
@pytest.mark.parametrize("was_lost", [False, True])
async def test_cancel_previous_continues_and_retries_nothing(kind, was_lost):
    site = await running(True, kind, overlap="cancel_previous", required=False)
    if was_lost:
        site.lose()
    site.due(4)
    assert site.states == ("Cancelling", "Cancelling")
    site.events.clear()
    assert site.exits().kind == "recorded"
    assert site.exits().again
    assert (site.states, site.events) == (("Quiesced", "Quiesced"), [])
    assert not site.attempts[0].unresolved

    site.run_id = queries.schedule_named(site.db, "demo", "payout").slot_run_id
    site.start()
    assert site.states == ("Active", "Admitted")


@pytest.mark.parametrize("state", ["Unknown", "Cancelling"])
@pytest.mark.parametrize(
    ("idempotent", "kind", "on_unknown", "report"),
    [
        (None, "command", "prove", {}),
        (False, "command", "prove", {}),
        (True, "command", "hold", {}),
        (True, "command", "release", {}),
        (True, "remote", "prove", {}),
        (True, "command", "prove", {"ledger": "other"}),
        (True, "command", "prove", {"alive": True}),
    ],
)
async def test_other_work_and_other_reports_finish_nothing(idempotent, kind, on_unknown, report, state):
    site = await running(idempotent, kind, on_unknown=on_unknown)
    if state == "Cancelling":
        await site.post("/v1/cancel", {"run_id": site.run_id})
    site.lose()
    site.report_on(1, CannotTell, process_exited=True, **report)
    assert site.states == (state, state)
