from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied
from fencepost.runner.checkpoint.records import AttemptState
from fencepost.runner.settings import Timing
from fencepost.runner.workers import liveness
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.registry import (
    MAX_HELD,
    MAX_INSTANCES,
    IncarnationRefused,
    PermitRequestSeen,
    ServedTime,
    WorkerRegistry,
)
from fencepost.worker.protocol import MAX_ITEMS, Held, Poll
from fencepost.worker.protocol.targets import supported_extensions
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.pairs import in_state


def poll(number: int = 1, incarnation: str = "i1", **changes: Any) -> Poll:
    values: dict[str, Any] = {"version": 1, "ledger": "l1", "life": 1, "epoch": 3, "slots": 2, "held": []}
    return Poll(
        **(
            values
            | {"incarnation": incarnation, "number": number, "extensions": sorted(supported_extensions())}
            | changes
        )
    )


def hear(contacts: WorkerRegistry, message: Poll, worker: str = "w1", served_s: float = 1.0) -> Contact:
    recorded = contacts.record_poll(worker, None, None, message, served_s=served_s, mono_s=served_s, contact_s=30.0)
    assert recorded is not None
    return recorded


def is_old(contacts: WorkerRegistry, message: Poll) -> bool:
    return contacts.record_poll("w1", None, None, message, served_s=1.0, mono_s=1.0, contact_s=30.0) is None


def test_an_older_or_repeated_poll_changes_nothing() -> None:
    contacts = WorkerRegistry()
    hear(contacts, poll(5, slots=3))
    assert is_old(contacts, poll(4, slots=9))
    assert is_old(contacts, poll(5, slots=9))
    assert [one.slots for one in contacts] == [3]
    assert hear(contacts, poll(6, slots=9)).slots == 9


def test_a_later_incarnation_takes_the_name_and_keeps_it_while_polling() -> None:
    contacts = WorkerRegistry()
    hear(contacts, poll(50, "i1", life=1))
    assert hear(contacts, poll(1, "i2", life=2)).incarnation == "i2"
    with pytest.raises(IncarnationRefused, match="i1 of w1"):
        hear(contacts, poll(51, "i1", life=1), served_s=30.9)
    assert [one.incarnation for one in contacts] == ["i2"]
    assert hear(contacts, poll(52, "i1", life=1), served_s=31.0).incarnation == "i1"
    assert hear(contacts, poll(2, "i2", life=2), served_s=31.1).incarnation == "i2"
    assert hear(contacts, poll(1, "i1"), worker="w2").incarnation == "i1"


def test_a_late_poll_of_a_dead_incarnation_does_not_lock_out_the_live_one() -> None:
    """At a takeover nothing is known: whichever poll comes first, the present life gets its name."""
    contacts = WorkerRegistry()
    hear(contacts, poll(50, "i1", life=1))
    hear(contacts, poll(1, "i2", life=2))
    with pytest.raises(IncarnationRefused):
        hear(contacts, poll(51, "i1", life=1))
    assert hear(contacts, poll(2, "i2", life=2)).incarnation == "i2"


def test_the_connected_ledger_keeps_a_shared_name_until_it_goes_silent() -> None:
    contacts = WorkerRegistry()
    hear(contacts, poll(1, "i1", ledger="l1"))
    with pytest.raises(IncarnationRefused, match="incarnation i1, with a different ledger"):
        hear(contacts, poll(1, "i2", ledger="l2", life=9), served_s=30.0)
    hear(contacts, poll(2, "i1", ledger="l1"), served_s=25.0)
    with pytest.raises(IncarnationRefused):
        hear(contacts, poll(2, "i2", ledger="l2", life=9), served_s=54.0)
    assert hear(contacts, poll(3, "i2", ledger="l2", life=9), served_s=55.0).ledger == "l2"
    with pytest.raises(IncarnationRefused):
        hear(contacts, poll(3, "i1", ledger="l1"), served_s=56.0)


def test_a_copied_ledger_is_rejected_as_a_second_host() -> None:
    contacts = WorkerRegistry()
    hear(contacts, poll(1, "i1", life=4))
    with pytest.raises(IncarnationRefused):
        hear(contacts, poll(1, "i2", life=4))


def test_a_new_incarnation_does_not_inherit_the_last_answer() -> None:
    contacts = WorkerRegistry()
    old = hear(contacts, poll(1, "i1"))
    contacts.record_answer(old, [("r1", 1)])
    assert contacts.last_answer("w1") == {("r1", 1)}
    hear(contacts, poll(1, "i2", life=2))
    contacts.record_answer(old, [("r2", 1)])
    assert contacts.last_answer("w1") == frozenset()


def test_the_answer_to_a_superseded_poll_is_not_recorded() -> None:
    contacts = WorkerRegistry()
    given_up = hear(contacts, poll(1, "i1"))
    hear(contacts, poll(2, "i1"))
    contacts.record_answer(given_up, [("claim", "r1", 1)])
    assert contacts.last_answer("w1") == frozenset()


def test_a_full_list_of_held_rows_is_not_taken_as_complete() -> None:
    rows = [Held(f"r{n}", 1, "accepted", observable=True) for n in range(MAX_ITEMS)]
    contacts = WorkerRegistry()
    assert not hear(contacts, poll(1, held=rows)).complete
    assert hear(contacts, poll(2, held=rows[:-1])).complete


async def test_a_newer_poll_releases_the_held_one() -> None:
    contacts = WorkerRegistry()
    first = contacts.polls.hold("w1")
    second = contacts.polls.hold("w1")
    assert (first.due, second.due) == (True, False)
    contacts.polls.release("w1", first)
    contacts.polls.wake("w1", answer=True)
    assert (first.due, second.due) == (True, True)
    contacts.polls.release("w1", second)
    contacts.polls.wake("w1")


async def test_wake_all_wakes_every_poll_without_ending_it() -> None:
    contacts = WorkerRegistry()
    bells = [contacts.polls.hold(name) for name in ("w1", "w2")]
    contacts.polls.wake_all()
    assert [(bell.changed.is_set(), bell.due) for bell in bells] == [(True, False)] * 2


@pytest.mark.parametrize(
    ("state", "last_poll", "is_kept"),
    [
        (AttemptState.CLAIMED, poll(6), True),
        (AttemptState.ADMITTED, poll(4), True),
        (AttemptState.ADMITTED, poll(6, "i2"), True),
        (AttemptState.ADMITTED, poll(6), False),
    ],
)
def test_a_permit_request_is_kept_until_it_is_granted_and_its_sender_has_polled(state, last_poll, is_kept) -> None:
    contacts, attempt = WorkerRegistry(), in_state(state)
    hear(contacts, last_poll, attempt.worker)
    for key in (("finished", 1), (attempt.run_id, attempt.n)):
        contacts.record_permit_request(key, PermitRequestSeen("i1", 5, 0.0))
    contacts.prune_permit_requests([attempt])
    assert list(contacts.permit_requests) == [(attempt.run_id, attempt.n)] * is_kept


def test_served_time_excludes_stalls_and_turns_that_could_not_commit() -> None:
    served = ServedTime(max_gap_s=2.0)
    for mono_s, could_commit in ((100.0, True), (101.0, True), (102.5, False), (103.0, True), (163.0, True)):
        served.record_turn(mono_s, could_commit=could_commit)
    assert served.served_s == pytest.approx(1.0 + 0.5 + 2.0)


@pytest.mark.parametrize(
    ("credential", "says", "serves"),
    [
        (None, None, None),
        (None, ["gpu"], {"gpu"}),
        ({"default", "gpu"}, None, {"default", "gpu"}),
        ({"default", "gpu"}, ["gpu", "tape"], {"gpu"}),
        ({"default"}, ["gpu"], set()),
    ],
)
def test_a_process_may_narrow_the_pools_of_its_credential_and_never_adds_one(
    credential: set[str] | None, says: list[str] | None, serves: set[str] | None
) -> None:
    pools = None if credential is None else frozenset(credential)
    recorded = WorkerRegistry().record_poll(
        "w1", pools, None, poll(pools=says), served_s=1.0, mono_s=1.0, contact_s=30.0
    )
    assert recorded is not None
    assert recorded.pools == serves


def test_a_worker_that_sees_or_has_yet_to_report_the_job_blocks_attestation() -> None:
    seen, unseen = (replace(in_state(AttemptState.UNKNOWN), run_id=run_id, worker="w1") for run_id in ("r1", "r2"))
    reported_gone = replace(unseen, reported_status="gone")
    known = WorkerRegistry()
    assert "w1 has not polled" in (liveness.why_any_may_be_running(known, [seen], 2.0, Timing()) or "")
    assert liveness.why_any_may_be_running(known, [seen], 30.0, Timing()) is None, "whoever lives would have been heard"
    hear(known, poll(held=[Held("r1", 1, "accepted", observable=True), Held("r2", 1, "accepted", observable=False)]))
    assert "lists attempt 1 as accepted" in (
        liveness.why_any_may_be_running(known, [reported_gone, seen], 2.0, Timing()) or ""
    )
    assert "has not yet reported" in (liveness.why_any_may_be_running(known, [unseen], 2.0, Timing()) or "")
    assert liveness.why_any_may_be_running(known, [reported_gone], 2.0, Timing()) is None, (
        "its process was started again, and has said what it sees"
    )
    assert liveness.why_any_may_be_running(known, [seen, unseen], 1_000.0, Timing()) is None, "that word is too old"


def test_only_long_gone_instances_are_evicted() -> None:
    contacts = WorkerRegistry()
    for worker in ("w1", "web/00000001", "web/00000002", "web/00000003"):
        hear(contacts, poll(), worker=worker, served_s=1.0)
    hear(contacts, poll(2), worker="web/00000003", served_s=500.0)
    contacts.evict_gone({"web/00000002"}, 700.0, 30.0)
    assert [one.worker for one in contacts] == ["w1", "web/00000002", "web/00000003"]


def test_a_leaving_worker_is_evicted_once_it_has_no_attempts() -> None:
    contacts = WorkerRegistry()
    hear(contacts, poll(slots=0, leaves=True, held=[Held("r1", 1, "accepted", observable=True)]), "runs")
    hear(contacts, poll(slots=0, leaves=True, held=[Held("r2", 1, "ended", observable=True)]), "reports")
    hear(contacts, poll(slots=0), "full")
    hear(contacts, poll(slots=0, leaves=True), "left")
    contacts.evict_gone({"reports"}, 1.0, 30.0)
    assert [one.worker for one in contacts] == ["full", "reports", "runs"]


def test_a_leaving_worker_whose_last_list_is_outdated_is_evicted_instead_of_going_out_of_contact() -> None:
    contacts = WorkerRegistry()
    for worker in ("finished", "handed-over"):
        hear(contacts, poll(leaves=True, held=[Held("r1", 1, "accepted", observable=True)]), worker, served_s=1.0)
    contacts.evict_gone({"handed-over"}, 30.9, 30.0)
    assert len(list(contacts)) == 2, "until then its list shows that an Unknown run is alive"
    contacts.evict_gone({"handed-over"}, 31.0, 30.0)
    assert [one.worker for one in contacts] == ["handed-over"]


def test_an_idle_instance_that_vanished_is_evicted_after_a_minute_if_another_has_replaced_it() -> None:
    contacts = WorkerRegistry()
    for worker in ("web/old", "web", "alone/old"):
        hear(contacts, poll(), worker, served_s=1.0)
    hear(contacts, poll(held=[Held("r1", 1, "accepted", observable=True)]), "web/lost", served_s=1.0)
    hear(contacts, poll(), "web/new", served_s=55.0)
    contacts.evict_gone((), 60.0, 30.0)
    assert contacts.get("web/old") is not None
    contacts.evict_gone((), 61.0, 30.0)
    assert [one.worker for one in contacts] == ["alone/old", "web", "web/lost", "web/new"]


def test_a_poll_that_follows_the_eviction_of_a_leaving_worker_does_not_keep_it() -> None:
    """Otherwise the instances that a rollout has replaced count as silent, and can cause a leadership transfer."""
    contacts = WorkerRegistry()
    for number in (1, 2):
        for worker in ("left", "busy"):
            hear(contacts, poll(number, slots=0, leaves=True, since=number - 1), worker)
        contacts.evict_gone({"busy"}, 1.0, 30.0)
        assert [one.worker for one in contacts] == ["busy"]


def task(name: str, size: int = 10) -> TaskForm:
    return TaskForm(name, (Parameter("x", choices=("y" * 1_000,) * (size // 1_000)),))


def test_instances_per_credential_are_bounded_and_silent_ones_are_evicted() -> None:
    contacts = WorkerRegistry()
    for n in range(MAX_INSTANCES):
        hear(contacts, poll(), f"web/{n:08x}", served_s=n / 100)
    with pytest.raises(NotApplied, match="300 workers share the credential web"):
        hear(contacts, poll(), "web/ffffffff", served_s=29.9)
    hear(contacts, poll(), "db1", served_s=29.9)
    hear(contacts, poll(2), "web/00000000", served_s=29.9)
    hear(contacts, poll(), "web/ffffffff", served_s=30.1)
    assert contacts.get("web/00000001") is None
    assert len(list(contacts)) == MAX_INSTANCES + 1


def test_task_lists_are_shared_by_instances_and_bounded_per_credential() -> None:
    contacts = WorkerRegistry()
    first = hear(contacts, poll(tasks=[task("a", 90_000)]), "web/00000000")
    for n in range(1, 100):
        assert hear(contacts, poll(tasks=[task("a", 90_000)]), f"web/{n:08x}").tasks is first.tasks
    for n in range(100, 110):  # as many versions of it
        hear(contacts, poll(tasks=[task(f"a{n}", 90_000)]), f"web/{n:08x}")
    with pytest.raises(NotApplied, match="exceed 1048576 bytes"):
        hear(contacts, poll(tasks=[task("b", 90_000)]), "web/ffffffff")
    assert contacts.get("web/ffffffff") is None
    assert hear(contacts, poll(2, tasks=[task("a", 90_000)]), "web/00000000").tasks is first.tasks
    assert not hear(contacts, poll(3), "web/00000000").tasks
    assert hear(contacts, poll(tasks=[task("b", 90_000)]), "db1").tasks


def test_distinct_task_signatures_can_fill_exactly_one_mebibyte() -> None:
    def tasks(letter, size):
        overhead = len(msgspec.json.encode([TaskForm(letter, (Parameter("x", choices=("",)),))]))
        return [TaskForm(letter, (Parameter("x", choices=("y" * (size - overhead),)),))]

    contacts = WorkerRegistry()
    hear(contacts, poll(tasks=tasks("a", 524_288)), "web/1")
    with pytest.raises(NotApplied):
        hear(contacts, poll(tasks=tasks("b", 524_289)), "web/2")
    assert hear(contacts, poll(tasks=tasks("b", 524_288)), "web/2").tasks


def test_held_rows_are_bounded_per_credential() -> None:
    contacts = WorkerRegistry()
    rows = [Held(f"r{n}", 1, "accepted", observable=True) for n in range(MAX_ITEMS)]
    for n in range(MAX_HELD // MAX_ITEMS):
        hear(contacts, poll(held=rows), f"web/{n:08x}")
    with pytest.raises(NotApplied, match="hold more than 20000 attempts"):
        hear(contacts, poll(held=rows), "web/ffffffff")
    assert len(hear(contacts, poll(2, held=rows), "web/00000000").held) == MAX_ITEMS
    assert len(hear(contacts, poll(held=rows), "db1").held) == MAX_ITEMS
