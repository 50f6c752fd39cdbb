"""Every view of a dependent schedule names the schedule that it waits for."""

from typing import Any

import pytest

from fencepost.cli.output import plain
from fencepost.cli.text import schedule_text
from fencepost.client.results import decode
from fencepost.models.schedules import ScheduleForm
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp, ReportOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, Prune
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import Missed
from fencepost.worker.protocol import Finish
from tests.support.history import read_history
from tests.support.live_management import NAME, LiveOwner, change, claim_and_admit, live_cluster
from tests.support.management import NOW_MS, Voter, decoded

HOUR_MS = 3_600_000
COMMAND = {"command": {"argv": ["true"]}}
LOAD = {"namespace": "demo", "name": "tick", "cron": "0 * * * *", **COMMAND}
REPORT = {"namespace": "demo", "name": "report", "after": "tick", **COMMAND}
MAIL = {"namespace": "demo", "name": "mail", "after": "report", **COMMAND}


async def started(*schedules: dict[str, Any]) -> tuple[Voter, LiveOwner]:
    owner, _, live = live_cluster()
    reply = await change(owner, "/v1/apply", {"schedules": schedules or (MAIL, REPORT, LOAD)}, 1)
    assert reply.status == 200, reply.body
    return owner, live


def plan(owner: Voter, live: LiveOwner, hour: int, *missed: Missed) -> None:
    """Let an hour after the new year fall due, unless it is missed."""
    owner.clock.now_ms = at_ms = NOW_MS + hour * HOUR_MS
    row = queries.schedule_named(owner.db, "demo", "tick")
    assert row is not None
    due = () if missed else (at_ms,)
    op = Materialise(row.schedule_id, row.definition_revision, row.watermark_ms, at_ms, missed, due)
    assert live.commit(op).kind == "done"


def newest(owner: Voter, name: str) -> str:
    row = queries.schedule_named(owner.db, "demo", name)
    assert row is not None
    (run,) = read_history(owner.db, schedule_id=row.schedule_id, limit=1)
    assert run is not None
    return run.run_id  # type: ignore[union-attr]  # it is no range


def end(live: LiveOwner, run_id: str, *, succeeded: bool) -> None:
    code = 0 if succeeded else 1
    of = {"run_id": run_id, "attempt": 1, "incarnation": "a4", "ledger": "l1", "reason": None if succeeded else "exit"}
    report = Finish(**of, succeeded=succeeded, exit_code=code, ended_ms=NOW_MS)
    assert live.commit(ReportOp("w1", report)).kind == "recorded"


async def why(voter: Voter, name: str, first: str, last: str) -> list[tuple[str, str]]:
    span = {"from": f"2026-01-01T{first}:00Z", "to": f"2026-01-01T{last}:00Z"}
    reply = await voter.ask("GET", "/v1/why", **(NAME | {"name": name}), **span)
    assert reply.status == 200, reply.body
    return [(row["what"], row["says"]) for row in decoded(reply)]


async def test_each_occurrence_reports_what_it_waits_for_or_why_it_was_skipped() -> None:
    owner, live = await started()
    plan(owner, live, 1)
    claim_and_admit(owner, live, one := newest(owner, "tick"))
    for name in ("report", "mail"):
        ((what, says),) = await why(owner, name, "01:00", "01:00")
        assert (what, says) == (
            "waits",
            f"waits for demo/tick: its run is still running; see `fencepost show {one}`",
        )
    live.commit(LoseOp(one, 1, "worker_out_of_contact"))
    ((what, says),) = await why(owner, "report", "01:00", "01:00")
    assert says == "waits for demo/tick: its run may still be running; run `fencepost recover`"
    end(live, one, succeeded=True)
    assert [what for what, _ in await why(owner, "report", "01:00", "01:00")] == ["Pending"]
    ((what, says),) = await why(owner, "mail", "01:00", "01:00")
    assert says.startswith("waits for demo/report: its run is waiting to start")

    plan(owner, live, 2)
    claim_and_admit(owner, live, two := newest(owner, "tick"))
    end(live, two, succeeded=False)
    plan(owner, live, 3, Missed(NOW_MS + 3 * HOUR_MS, NOW_MS + 3 * HOUR_MS, 1, "missed_window"))
    failed = f"it runs after demo/tick, and that run failed; see `fencepost show {two}`"
    at = "2026-01-01T03:00:00Z"
    two_oclock, three, (what, says) = await why(owner, "report", "02:00", "04:00")
    assert two_oclock == ("not_succeeded", failed)
    missed = f"demo/tick did not run; `fencepost why demo/tick --from {at} --to {at}` says why"
    assert three == (
        "missed_window",
        f"{missed}; `fencepost backfill demo/tick --from {at} --to {at} --include-skipped --as-of g1r2` would run it",
    )
    assert (what, says.endswith("once demo/tick has succeeded")) == ("planned", True)
    ((what, _), *_) = await why(owner, "mail", "02:00", "02:00")
    assert what == "not_succeeded"


async def test_no_backfill_is_suggested_for_occurrences_before_an_upstream_rename() -> None:
    owner, live = await started()
    plan(owner, live, 1)
    claim_and_admit(owner, live, one := newest(owner, "tick"))
    renamed = [LOAD | {"name": "load", "command": {"argv": ["load"]}}, REPORT | {"after": "load"}]
    assert (await change(owner, "/v1/apply", {"schedules": renamed}, 2)).status == 200
    ((_, says),) = await why(owner, "report", "01:00", "01:00")
    assert says.endswith("it can be backfilled once that run has succeeded")
    end(live, one, succeeded=True)
    (redefined,) = await why(owner, "report", "01:00", "01:00")
    at = "2026-01-01T01:00:00Z"
    again = f"`fencepost backfill demo/report --from {at} --to {at} --include-skipped --as-of g1r6` would run it"
    caution = f"it may have run, wholly or in part, and a rerun starts from the top. The schedule's times changed, as recorded at {at}"
    assert redefined == (
        "redefined",
        f"it waited for run {one} of demo/tick when the schedule was edited; {caution}; {again}",
    )
    ((what, says),) = await why(owner, "report", "00:00", "00:00")
    assert (what, "backfill" in says) == ("before_definition", False)


async def test_why_dates_the_return_of_a_dependant_that_was_deleted_when_its_upstream_succeeded():
    owner, live = await started(LOAD, REPORT)
    live.old_rules = 6  # later versions record a skip
    plan(owner, live, 1)
    claim_and_admit(owner, live, one := newest(owner, "tick"))
    assert (await change(owner, "/v1/delete", NAME | {"name": "report"}, 2)).status == 200
    end(live, one, succeeded=True)
    owner.clock.now_ms += 60_000
    assert (await change(owner, "/v1/apply", {"schedules": [REPORT]}, 3)).status == 200
    ((_, says),) = await why(owner, "report", "01:00", "01:00")
    assert says.startswith("it was last enabled, revived or set to follow demo/tick at 2026-01-01T01:01:00Z; ")


async def test_why_still_works_after_the_upstream_schedule_is_pruned() -> None:
    owner, live = await started(LOAD, REPORT)
    plan(owner, live, 1)
    claim_and_admit(owner, live, one := newest(owner, "tick"))
    end(live, one, succeeded=False)
    row = queries.schedule_named(owner.db, "demo", "tick")
    assert row is not None
    for n, name in enumerate(("report", "tick"), 2):
        assert (await change(owner, "/v1/delete", NAME | {"name": name}, n)).status == 200
    owner.clock.now_ms += 800 * 24 * HOUR_MS
    for _ in range(2):
        live.commit(Prune(row.schedule_id, owner.clock.now_ms, 100))
    assert queries.schedule_named(owner.db, "demo", "tick") is None
    ((what, says),) = await why(owner, "report", "00:00", "02:00")
    assert (what, says.startswith("it runs after another schedule")) == ("not_succeeded", True)


async def test_listing_dependants_costs_no_extra_statements() -> None:
    plain = [LOAD | {"name": f"s{n:02}"} for n in range(16)]
    chain = [plain[0], *({**REPORT, "name": f"s{n:02}", "after": f"s{n - 1:02}"} for n in range(1, 16))]
    counts = []
    for schedules in (plain, chain):
        owner, _ = await started(*schedules)
        ran = list[str]()
        owner.db.set_trace_callback(ran.append)
        assert len(decoded(await owner.ask("GET", "/v1/schedules"))) == 16
        owner.db.set_trace_callback(None)
        counts.append(len(ran))
    assert counts[0] == counts[1] > 0


async def test_next_lists_waiting_occurrences_then_upstream_ones() -> None:
    owner, live = await started()
    plan(owner, live, 1)
    claim_and_admit(owner, live, one := newest(owner, "tick"))
    waits, comes = decoded(await owner.ask("GET", "/v1/next", **(NAME | {"name": "report"}), n="2"))
    assert (waits["at"], waits["skipped"]) == ("2026-01-01T01:00:00Z", None)
    assert waits["because"].startswith("waits for demo/tick: its run is still running")
    assert (comes["at"], comes["skipped"]) == ("2026-01-01T02:00:00Z", None)
    assert comes["because"] == "once demo/tick has succeeded"
    live.commit(LoseOp(one, 1, "worker_out_of_contact"))
    waits, comes = decoded(await owner.ask("GET", "/v1/next", **(NAME | {"name": "mail"}), n="2"))
    assert (waits["skipped"], comes["skipped"]) == ("blocked", "blocked")
    assert comes["because"].startswith(
        "it runs after demo/tick: blocked by a run that may still be running; run `fencepost recover`"
    )


async def test_a_blocked_upstream_blocks_its_dependants() -> None:
    owner, _ = await started()
    await change(owner, "/v1/disable", NAME, 2)
    rows = decoded(await owner.ask("GET", "/v1/schedules"))
    listed = {row["name"]: row for row in rows}
    says = "it runs after demo/tick: disabled; resume it with `fencepost enable demo/tick`"
    assert (listed["mail"]["after"], listed["mail"]["blocked"]["says"]) == ("report", says)
    text = plain(schedule_text.schedules(decode(rows, list[ScheduleForm])))
    assert f"demo/mail: {says}" in text
    assert "demo/mail    after report" in text


async def test_the_list_shows_a_dependants_next_occurrence() -> None:
    owner, _ = await started()
    rows = decoded(await owner.ask("GET", "/v1/schedules"))
    assert {row["name"]: row["next"]["at"] for row in rows} == dict.fromkeys(
        ("mail", "report", "tick"), "2026-01-01T01:00:00Z"
    )


async def test_a_dependant_is_shown_as_it_was_written() -> None:
    owner, _ = await started()
    (body,) = decoded(await owner.ask("GET", "/v1/schedules/demo/report"))["schedules"]
    assert (body["after"], "cron" in body) == ("tick", False)
    again = decoded(await change(owner, "/v1/apply", {"schedules": [body]}, 2))
    assert again["schedules"][0]["outcome"] == "unchanged"


@pytest.mark.parametrize("dry_run", [True, False])
async def test_an_invalid_dependency_is_rejected_with_a_message(dry_run: bool) -> None:
    owner, _ = await started()
    asked = {"dry_run": "true"} if dry_run else {}
    for n, (schedule, words) in enumerate(
        [
            (REPORT | {"after": "nobody"}, "names a schedule that does not exist"),
            ({**LOAD, "cron": None, "after": "mail"}, "form a cycle"),
            (
                REPORT | {"exclude": ["sun"]},
                "exclude: requires a time-based trigger, but this schedule runs after 'tick'",
            ),
        ],
        2,
    ):
        reply = await change(owner, "/v1/apply", {"schedules": [schedule]}, n, **asked)
        assert (reply.status, words in decoded(reply)["detail"]) == (422, True), reply.body


async def test_a_rejected_delete_names_the_dependants() -> None:
    owner, _ = await started()
    refused = await change(owner, "/v1/delete", NAME, 2)
    assert (refused.status, "schedule demo/report" in decoded(refused)["detail"]) == (409, True)


@pytest.mark.parametrize("after", ["tick", "load"])
async def test_leaving_shadow_mode_during_an_upstream_rename_skips_the_waiting_occurrence(after):
    owner, live = await started(LOAD, REPORT | {"shadow": True})
    plan(owner, live, 1)
    claim_and_admit(owner, live, one := newest(owner, "tick"))
    renamed = LOAD | {"name": "load", "renamed_from": "tick"}
    both = {"schedules": [renamed, REPORT | {"after": after}]}
    assert (await change(owner, "/v1/apply", both, 4)).status == 200
    end(live, one, succeeded=True)
    assert [what for what, _ in await why(owner, "report", "01:00", "01:00")] == ["shadow"]
