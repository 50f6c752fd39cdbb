"""Cancelled and interrupted runs in the API, the Python client's models, the CLI and the console."""

import msgspec
import pytest

from fencepost.main import main
from fencepost.models.jobs import JobForm
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, CloseOp, ReportOp
from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.notification_text import event_text
from fencepost.worker.protocol import Accept, ConfirmStopped, Interruption, Quiet
from tests.fencepost.test_lost_results import restore_from_now
from tests.support.console import console
from tests.support.live_management import change, live_cluster
from tests.support.management import decoded
from tests.support.scripted_voter import ScriptedVoter, responds_json, write_operator_config

JOB = {"namespace": "demo", "id": "42"}
IN_FLIGHT = {"result": "succeeded", "in_flight": True, "evidence": "gave up"}
RELEASED_SUCCESS = "finished after the stop request; its own result was success. returned 'charged'"


async def launch_job(*, accepted=True):
    """Return two voters, the run ID of a permitted job, and a function that reports on its attempt."""
    owner, follower, live = live_cluster()
    run_id = decoded(await change(owner, "/v1/jobs", JOB | {"call": {"task": "charge"}}, 1))["run_id"]
    live.commit(ClaimOp(run_id, 1, "w1", "a", "disk", ("default",)))
    (attempt,) = queries.attempts(owner.db, run_id)
    live.commit(AdmitOp("w1", binding_of(queries.head(owner.db), queries.run(owner.db, run_id), attempt), "x"))

    def report(kind, **fields):
        live.commit(ReportOp("w1", kind(run_id=run_id, attempt=1, incarnation="a", ledger="disk", **fields)))

    if accepted:
        report(Accept, execution_id="process 7", started_ms=owner.clock.now_ms)
    return (owner, follower), run_id, report


def printed(command, reply, folder, capsys):
    with ScriptedVoter(responds_json(200, decoded(reply))) as voter:
        assert main([*command, "--config", write_operator_config(folder, voter.url)]) == 0
    return capsys.readouterr().out


@pytest.mark.parametrize(
    ("stop", "started", "result", "in_cli", "in_console"),
    [
        ({"result": "succeeded"}, True, "succeeded", "rerun --succeeded", "may be complete"),
        ({"evidence": RELEASED_SUCCESS}, True, "succeeded", "rerun --succeeded", "may be complete"),
        (IN_FLIGHT, True, None, "rerun --succeeded", "work was in flight"),
        ({"result": "failed"}, True, "failed", "started and reported a failure", "It reported a failure"),
        ({"result": "unknown"}, True, None, "started; result unknown", "Its result is unknown"),
        ({"result": "not_started"}, False, None, "never started", "before its work started"),
        ({"consumed": False}, False, None, "never started", "before its work started"),
        (None, None, None, "may have started", "may have started"),
    ],
)
async def test_every_interface_shows_how_far_cancelled_work_got(
    tmp_path, capsys, stop, started, result, in_cli, in_console
):
    (owner, follower), run_id, report = await launch_job(accepted=stop is not None and "consumed" not in stop)
    await change(owner, "/v1/jobs/cancel", JOB, 2)
    if stop is None:
        report(Quiet)
    else:
        report(ConfirmStopped, **{"consumed": True, "ended_ms": owner.clock.now_ms, **stop})
    job, run = await owner.ask("GET", "/v1/job", **JOB), await owner.ask("GET", f"/v1/runs/{run_id}")
    listed = [decoded(await owner.ask("GET", path))[0] for path in ("/v1/runs", "/v1/jobs")]
    for form in (decoded(job), decoded(run), *listed):
        assert (form["state"], form["started"], form["reported_result"]) == ("Cancelled", started, result)
    assert msgspec.convert(decoded(job), JobForm).started is started
    shown = printed(["show", run_id], run, tmp_path, capsys)
    assert in_cli in shown
    may_be_complete = "may be complete" in shown or "may have run, wholly or in part" in shown
    assert may_be_complete is (started is not False), "a failure at a stop request may follow the effect too"
    assert ("started" in printed(["job", "show", "demo/42"], job, tmp_path, capsys)) is (started is not None)
    table = printed(["jobs"], await owner.ask("GET", "/v1/jobs"), tmp_path, capsys)
    needs_override = "--succeeded" in in_cli
    assert ("possibly_complete" in table) is needs_override
    assert ("reported success" in shown) is (result == "succeeded")
    async with console((owner, follower)) as site:
        await site.sign_in()
        assert in_console in await site.get(f"runs/{run_id}")
        assert ('name="succeeded"' in await site.get(f"act/rerun?run_id={run_id}")) is needs_override
        assert ("Rerun 1 matching" in await site.get("act/rerun-all?state=Cancelled")) is (started is False)


async def test_a_job_cancelled_before_it_is_due_never_started():
    owner, _, _ = live_cluster()
    await change(owner, "/v1/jobs", JOB | {"call": {"task": "charge"}, "delay_ms": 60_000}, 1)
    assert decoded(await owner.ask("GET", "/v1/job", **JOB))["started"] is None
    await change(owner, "/v1/jobs/cancel", JOB, 2)
    assert decoded(await owner.ask("GET", "/v1/job", **JOB))["started"] is False


async def test_the_name_of_a_job_finds_its_skipped_run():
    owner, _, live = live_cluster()
    run_id = decoded(await change(owner, "/v1/jobs", JOB | {"call": {"task": "charge"}, "deadline_s": 5}, 1))["run_id"]
    owner.clock.now_ms += 6_000
    live.commit(CloseOp(run_id))
    run = decoded(await owner.ask("GET", "/v1/runs/demo%2Fjob:42"))
    assert (run["run_id"], run["state"]) == (run_id, "Skipped")


async def test_after_a_restore_a_cancelled_run_may_have_started():
    owner, _, live = live_cluster()
    await change(owner, "/v1/jobs", JOB | {"call": {"task": "charge"}}, 1)
    await change(owner, "/v1/jobs/cancel", JOB, 2)
    assert decoded(await owner.ask("GET", "/v1/job", **JOB))["started"] is False
    restore_from_now(owner, live)  # it may have been rerun after the backup
    assert decoded(await owner.ask("GET", "/v1/job", **JOB))["started"] is None


async def test_every_interface_explains_an_interruption(tmp_path, capsys):
    (owner, follower), run_id, report = await launch_job()
    report(Quiet, interrupted=Interruption("succeeded", owner.clock.now_ms), evidence="returned 10")
    run = await owner.ask("GET", f"/v1/runs/{run_id}")
    assert "may or may not have finished" in printed(["show", run_id], run, tmp_path, capsys)
    async with console((owner, follower)) as site:
        await site.sign_in()
        assert "It may have run, wholly or in part" in await site.get()
        for page in ("runs", f"runs/{run_id}"):
            assert "may or may not have finished" in await site.get(page)
    for name in ("job:42", "nightly"):
        event = NotificationEvent("failed", "demo", name, 0, run_id, 0, reason="interrupted")
        assert "was interrupted and may not have finished" in event_text(event)
