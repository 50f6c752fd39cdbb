"""Whoever asked is told of what happens to schedules: in the commit that makes it true, once, and in few notices."""

import json

import pytest
from msgspec import UNSET

from fencepost.cluster.http.auth import Principal
from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, CloseOp, LoseOp, RenderedNotification
from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import ClusterTrouble, Delete, Overdue, Prune, SetEnabled, Trigger
from fencepost.runner.checkpoint.ops.versions import downgrade
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.notifications import drafts
from fencepost.runner.management.api.resources import webhooks
from fencepost.runner.owner.notification_claims import with_notifications
from fencepost.runner.owner.proposer import BatchItem
from fencepost.runner.owner.retention import scan_expired
from fencepost.worker.protocol import CommandTarget, Finish
from tests.rigs import rows
from tests.rigs.checkpoint import HOUR_MS, Book, delivering, spec
from tests.rigs.management import TENANT

RULE_ID = "0190a0a0-0000-7000-8000-0000000000cc"


def told(*kinds: schedule_spec.EventType, **changes: object) -> Book:
    """Return a book with one command's schedule and a rule."""
    return delivering(spec(), rows.rule("on-call", *kinds, **changes))


def notices(book: Book) -> list[Run]:
    """Return the notices of the rule, oldest first."""
    found = queries.runs(book.db, schedule_id=RULE_ID, state=None, limit=100)
    return [run for run in reversed(found) if isinstance(run, Run)]


def sent(book: Book, run: Run) -> dict[str, object]:
    """Have a notice claimed and taken by its endpoint; return what it said."""
    book.now_ms = max(book.now_ms, book.run(run.run_id).not_before_ms)
    assert book.claim(run.run_id).kind == "claimed"
    assert book.admit(run.run_id, reservation=run.run_id).kind == "granted"
    book.report(Finish, run.run_id, succeeded=True, reason=None, exit_code=None, http_status=200, ended_ms=book.now_ms)
    target = queries.target(book.db, book.run(run.run_id).digest)
    said = json.loads(target.body)  # type: ignore[union-attr]  # a rule's target is a webhook
    assert isinstance(said, dict)
    return said


def ended(book: Book, due_ms: int, *, succeeded: bool) -> str:
    run_id = book.admitted(due_ms)
    book.finish(run_id, succeeded=succeeded)
    return run_id


def test_a_failure_is_told_once_until_it_is_well_again() -> None:
    book = told()
    first = ended(book, 1_000, succeeded=False)
    (notice,) = notices(book)
    assert sent(book, notice) == {
        "text": f"demo/tick failed (exit code 1): run scheduled for 1970-01-01T00:00:01Z. See `fencepost show {first}`."
    }
    ended(book, 60_000, succeeded=False)
    ended(book, 120_000, succeeded=False)
    assert len(notices(book)) == 1, "it fails on: nobody is told again"
    ended(book, 180_000, succeeded=True)
    ended(book, 240_000, succeeded=True)
    _, recovered = notices(book)
    assert sent(book, recovered) == {
        "text": "demo/tick recovered: the run scheduled for 1970-01-01T00:03:00Z succeeded."
    }
    ended(book, 300_000, succeeded=False)
    assert len(notices(book)) == 3


def test_a_timeout_is_told_as_that_and_not_as_the_signal_that_ended_it() -> None:
    book = told()
    book.finish(book.admitted(1_000), succeeded=False, reason="timeout", exit_code=-9)
    (notice,) = notices(book)
    assert str(sent(book, notice)["text"]).startswith("demo/tick failed (timeout): run scheduled for ")


def test_what_nobody_can_tell_names_the_command_that_helps() -> None:
    book = told()
    run_id = book.admitted(1_000)
    book.lose(run_id)
    (notice,) = notices(book)
    text = str(sent(book, notice)["text"])
    assert "demo/tick has an unknown outcome (worker out of contact)" in text
    assert f"fencepost show {run_id}" in text


def test_missed_instants_are_told_with_their_number() -> None:
    book = told()
    book.now_ms = 10 * HOUR_MS
    book.materialise(missed=(schedule_spec.Missed(1_000, 5_000, 5, "missed_window"),))
    (notice,) = notices(book)
    assert "missed 5 runs from 1970-01-01T00:00:01Z to 1970-01-01T00:00:05Z" in str(sent(book, notice)["text"])


def set_frozen(book: Book, at_ms: int, *, frozen: bool) -> None:
    book.now_ms = at_ms
    assert book.do(SetFrozen(book.operation(), frozen)).kind == "done"


@pytest.mark.parametrize(
    ("first_ms", "last_ms", "why"),
    [
        (1_000, 19_000, "the catch-up policy did not allow a late start. See `fencepost why demo/tick`"),
        (20_000, 20_000, "the cluster was frozen"),
        (10_000, 50_000, "the cluster was frozen"),
        (40_000, 50_000, "the cluster was frozen"),
        (41_000, 50_000, "the catch-up policy did not allow a late start. See `fencepost why demo/tick`"),
    ],
)
def test_what_fell_into_a_freeze_is_told_as_that(first_ms: int, last_ms: int, why: str) -> None:
    book = told("missed")
    set_frozen(book, 20_000, frozen=True)
    set_frozen(book, 40_000, frozen=False)
    book.now_ms = 60_000
    count = 1 if first_ms == last_ms else 2
    book.materialise(missed=(schedule_spec.Missed(first_ms, last_ms, count, "missed_window"),))
    (notice,) = notices(book)
    assert str(sent(book, notice)["text"]).endswith(f": {why}.")


def test_a_run_whose_time_ends_in_a_freeze_is_told_as_that() -> None:
    book = told("missed", body="events")
    run_id = book.a_run(1_000)
    set_frozen(book, 2_000, frozen=True)
    book.now_ms = book.run(run_id).closes_ms
    assert book.do(CloseOp(run_id)).kind == "done"
    set_frozen(book, book.now_ms + 1, frozen=False)
    (notice,) = notices(book)
    (event,) = sent(book, notice)["events"]  # type: ignore[misc]  # a list
    assert event["reason"] == "frozen"
    assert event["text"] == "demo/tick missed its run at 1970-01-01T00:00:01Z: the cluster was frozen."


def test_what_happens_while_a_notice_waits_is_in_it_and_what_comes_after_waits_for_the_next_one() -> None:
    book = told("succeeded", body="events")
    for n in range(1, 31):
        ended(book, n * 10, succeeded=True)
    (first,) = notices(book)
    said = sent(book, first)
    assert said["notice"] == "demo/on-call"
    assert said["count"] == 30
    events = said["events"]
    assert isinstance(events, list)
    assert len(events) == 20
    assert events[0]["type"] == "schedule.run.succeeded"
    frozen = book.run(first.run_id).digest
    ended(book, 400, succeeded=True)
    _, second = notices(book)
    assert book.run(first.run_id).digest == frozen, "its body never changes once it was claimed"
    assert second.not_before_ms >= 30_000, "a rule tells at most twice a minute after a calm"
    assert queries.run(book.db, first.run_id) != queries.run(book.db, second.run_id)


def test_a_rule_hears_only_what_it_asked_for() -> None:
    book = told("failed", schedules="backup-*")
    ended(book, 1_000, succeeded=False)
    assert notices(book) == []
    other = rows.rule("others", "failed", namespace="elsewhere", schedule_id="0190a0a0-0000-7000-8000-0000000000dd")
    book.apply(other, endpoints=(rows.endpoint(namespace="elsewhere"),))
    ended(book, 60_000, succeeded=False)
    assert queries.runs(book.db, schedule_id=other.schedule_id, state=None, limit=9) == []


def test_a_rule_that_comes_later_hears_of_what_fails_already() -> None:
    book = delivering(spec())
    ended(book, 1_000, succeeded=False)
    book.apply(rows.rule())
    ended(book, 60_000, succeeded=False)
    assert len(notices(book)) == 1


def test_a_notice_that_nobody_took_makes_no_notice_and_stands_on_its_rule() -> None:
    book = told()
    ended(book, 1_000, succeeded=False)
    (notice,) = notices(book)
    book.now_ms = notice.closes_ms + 1
    assert book.do(CloseOp(notice.run_id)).detail["state"] == "Skipped"
    assert len(notices(book)) == 1
    rule = queries.schedule_named(book.db, "demo", "on-call")
    assert rule is not None
    assert rule.troubled_by == "missed"
    ended(book, book.now_ms + 1, succeeded=True)
    assert len(notices(book)) == 2, "what is new gathers in a notice that can still go out"


def test_status_names_a_rule_as_soon_as_one_of_its_notices_did_not_arrive() -> None:
    book = told()
    ended(book, 1_000, succeeded=False)
    (notice,) = notices(book)
    assert webhooks.undelivered_notifications(book.db, TENANT) == []
    book.claim(notice.run_id)
    book.admit(notice.run_id, reservation=notice.run_id)
    book.report(Finish, notice.run_id, succeeded=False, reason="no_answer", exit_code=None, ended_ms=book.now_ms)
    assert webhooks.undelivered_notifications(book.db, TENANT) == [
        "demo/on-call: 1 notification undelivered; see `fencepost deliveries`"
    ]
    elsewhere = Principal("theo", "operator", namespaces=frozenset({"other"}))
    assert webhooks.undelivered_notifications(book.db, elsewhere) == []


def test_notices_go_out_while_the_cluster_is_frozen() -> None:
    book = told()
    run_id = book.admitted(1_000)
    book.do(SetFrozen(book.operation(), frozen=True))
    book.finish(run_id, succeeded=False)
    (notice,) = notices(book)
    assert "failed" in str(sent(book, notice)["text"])


def test_a_trigger_sends_a_test() -> None:
    book = told()
    made = book.do(Trigger(book.operation(), "demo", "on-call"))
    (notice,) = notices(book)
    assert made.detail["run_id"] == notice.run_id
    assert sent(book, notice) == {"text": "Test notification from demo/on-call. No action is needed."}


def test_a_test_and_real_news_never_share_a_notice() -> None:
    book = told()
    ended(book, 1_000, succeeded=False)
    for _ in range(2):
        book.do(Trigger(book.operation(), "demo", "on-call"))
    ended(book, 2_000, succeeded=True)
    said = [str(sent(book, notice)["text"]) for notice in notices(book)]
    assert len(said) == 3
    assert "failed" in said[0]
    assert "recovered" in said[0]
    assert said[1:] == ["Test notification from demo/on-call. No action is needed."] * 2


def test_a_disabled_rule_is_silent() -> None:
    book = told()
    book.do(SetEnabled(book.operation(), "demo", "on-call", enabled=False))
    ended(book, 1_000, succeeded=False)
    assert notices(book) == []


@pytest.mark.parametrize("status", [410])
def test_an_endpoint_that_is_switched_off_is_told_elsewhere(status: int) -> None:
    gone = rows.endpoint(name="gone")
    hooked = rows.webhook("hooked", to="gone", schedule_id="0190a0a0-0000-7000-8000-0000000000ee")
    book = delivering(rows.rule())
    book.apply(hooked, endpoints=(gone,))
    book.now_ms = 5_000
    runs = book.materialise(1_000, 2_000, name="hooked").detail["runs"]
    for run_id in runs:
        assert book.claim(run_id).kind == "claimed"
        book.admit(run_id, reservation=run_id)
        book.report(
            Finish, run_id, succeeded=False, reason="http", exit_code=None, http_status=status, ended_ms=book.now_ms
        )
    (notice,) = notices(book)
    assert "Endpoint demo/gone was disabled after two 410" in str(sent(book, notice)["text"])


def test_a_success_that_stays_away_is_told_once_and_counts_from_the_last_one() -> None:
    book = delivering(spec(expect_s=3_600), rows.rule("on-call", "overdue", "recovered"))
    schedule_id = spec().schedule_id
    ended(book, 1_000, succeeded=True)
    book.now_ms = 1_000 + HOUR_MS - 1
    assert book.do(Overdue(schedule_id)).reason == "not_yet"
    assert queries.overdue_schedule_ids(book.db, book.now_ms, 9) == []
    book.now_ms += 1
    assert queries.overdue_schedule_ids(book.db, book.now_ms, 9) == [schedule_id]
    assert book.do(Overdue(schedule_id)).kind == "done"
    assert book.do(Overdue(schedule_id)).reason == "not_yet", "once"
    (notice,) = notices(book)
    assert "overdue: no run has succeeded since 1970-01-01T00:00:01Z" in str(sent(book, notice)["text"])
    ended(book, book.now_ms + 1, succeeded=True)
    assert len(notices(book)) == 2, "and then it is well again"
    assert queries.overdue_schedule_ids(book.db, book.now_ms + HOUR_MS, 9) == [schedule_id]


def test_nothing_is_expected_of_a_disabled_schedule() -> None:
    book = delivering(spec(expect_s=3_600))
    book.do(SetEnabled(book.operation(), "demo", "tick", enabled=False))
    assert queries.overdue_schedule_ids(book.db, 100 * HOUR_MS, 9) == []
    book.now_ms = 50 * HOUR_MS
    book.do(SetEnabled(book.operation(), "demo", "tick", enabled=True))
    assert queries.overdue_schedule_ids(book.db, 51 * HOUR_MS - 1, 9) == []
    assert queries.overdue_schedule_ids(book.db, 51 * HOUR_MS, 9) == [spec().schedule_id]


def test_a_trouble_of_the_cluster_is_told_once_and_so_is_its_end() -> None:
    book = delivering(spec(), rows.rule("on-call", "no_worker"))
    gone = ClusterTrouble("no_worker", "reports", is_over=False)
    book.do(gone)
    assert book.do(gone).detail == {"unchanged": True}, "whoever owns next sees that it was told"
    (notice,) = notices(book)
    assert str(sent(book, notice)["text"]).startswith("Pool reports has pending runs")
    book.do(ClusterTrouble("voter_away", "node3", is_over=False))
    assert len(notices(book)) == 1, "it asked for one kind"
    book.now_ms += 1
    book.do(ClusterTrouble("no_worker", "reports", is_over=True))
    _, over = notices(book)
    assert "recovered: it has a worker" in str(sent(book, over)["text"])


def test_a_command_is_told_in_its_environment_with_the_end_of_the_output() -> None:
    mail = CommandTarget(argv=("sh", "-c", "mail"), env={"TO": "ops"})
    book = told(target=mail, on_unknown="release")
    run_id = book.admitted(1_000)
    book.finish(run_id, succeeded=False, tail="disk full\0\n")
    (notice,) = notices(book)
    book.do(SetFrozen(book.operation(), frozen=True))
    assert book.claim(notice.run_id).kind == "claimed"
    target = queries.target(book.db, book.run(notice.run_id).digest)
    assert isinstance(target, CommandTarget)
    assert target.argv == mail.argv
    assert target.env == {
        "TO": "ops",
        "FENCEPOST_SUBJECT": "demo/tick failed (exit code 1): run scheduled for 1970-01-01T00:00:01Z",
        "FENCEPOST_NOTICE": "demo/tick failed (exit code 1): run scheduled for 1970-01-01T00:00:01Z."
        f" See `fencepost show {run_id}`.\n\ndisk full",
    }


def test_what_a_deleted_rule_has_gathered_still_goes_out() -> None:
    book = told()
    ended(book, 1_000, succeeded=False)
    book.do(Delete(book.operation(), "demo", "on-call"))
    (notice,) = notices(book)
    assert "failed" in str(sent(book, notice)["text"])


def test_the_state_machine_stores_the_text_that_the_owner_rendered() -> None:
    book = told()
    ended(book, 1_000, succeeded=False)
    (notice,) = notices(book)
    for missing_or_stale in (UNSET, RenderedNotification(2, "{}")):
        assert book.claim(notice.run_id, notification=missing_or_stale).reason == "stale_plan"
    assert book.claim(notice.run_id, notification=RenderedNotification(1, '"any wording"')).kind == "claimed"
    assert queries.target(book.db, book.run(notice.run_id).digest).body == '"any wording"'


def test_an_event_in_the_same_command_neither_blocks_the_claim_nor_is_lost() -> None:
    book = told()
    ended(book, 1_000, succeeded=False)
    (notice,) = notices(book)
    lose = LoseOp(book.admitted(2_000), 1, "not_held")
    claim = ClaimOp(notice.run_id, 1, "w1", "a", "w1-disk", ("default",))
    slots = with_notifications([BatchItem(lose), BatchItem(claim)], drafts(book.db, [notice.run_id, lose.run_id]))
    assert [each.kind for each in book.send(*(slot.op for slot in slots)).results] == ["claimed", "recorded"]
    assert lose.run_id in sent(book, notices(book)[1])["text"]
    assert downgrade(slots[0].op, 1) == claim


@pytest.mark.parametrize(("version", "pruned"), [(1, 0), (2, 1)])
def test_finished_notifications_expire_from_cluster_version_2(monkeypatch, version, pruned):
    monkeypatch.setattr(ops, "VERSION", version)
    book = told("failed", "recovered")
    ended(book, 1_000, succeeded=False)
    sent(book, notices(book)[0])
    ended(book, 2_000, succeeded=True)
    first, waiting = notices(book)
    book.now_ms = first.ended_ms + 30 * 24 * HOUR_MS - 1
    assert book.do(Prune(RULE_ID, book.now_ms, 100)).detail["runs"] == 0
    book.now_ms += HOUR_MS
    assert scan_expired(book.db, "", book.now_ms, book.now_ms, version).found.count(RULE_ID) == pruned
    assert book.do(Prune(RULE_ID, book.now_ms, 100)).detail["runs"] == pruned
    assert notices(book) == [first, waiting][pruned:]
