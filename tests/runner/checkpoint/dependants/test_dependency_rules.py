"""An apply or a deletion never leaves a dependency that is missing, circular or over a limit."""

import pytest

from fencepost.runner.checkpoint.apply.dependants.dependencies import MAX_DEPENDANTS
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.ops.schedule_ops import Delete
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, Manual, ScheduleSpec
from tests.support import rows
from tests.support.checkpoint import (
    CheckpointDriver,
    owned_checkpoint,
    spec,
    webhook_checkpoint,
)
from tests.support.dependants import after, record, succeed


def test_a_schedule_with_dependants_cannot_be_deleted() -> None:
    driver = owned_checkpoint(spec(), after("b"))
    refused = driver.do(Delete(driver.operation(), "demo", "tick"))
    assert (refused.reason, refused.detail) == ("has_dependants", {"schedule": "demo/b"})
    for name in ("b", "tick"):
        assert driver.do(Delete(driver.operation(), "demo", name)).kind == "done"
    assert driver.apply(after("b")).reason == "no_predecessor", "a deleted schedule cannot be an upstream"
    assert driver.apply(after("b"), spec()).kind == "done"


def test_definition_order_does_not_matter() -> None:
    links = [spec(), after("b"), after("c", "b")]
    for order in ((0, 1, 2), (2, 1, 0), (1, 2, 0)):
        driver = CheckpointDriver()
        driver.acquire()
        assert driver.apply(*(links[n] for n in order)).kind == "done"
        succeed(driver, driver.create_run(1_000))
        assert record(driver) == [(1_000, "Pending", None)]


def line(count: int) -> list[ScheduleSpec]:
    return [spec(), *(after(f"s{n}", f"s{n - 1}" if n else "tick") for n in range(count))]


@pytest.mark.parametrize(
    ("specs", "reason"),
    [
        ([after("b", "b")], "runs_after_itself"),
        ([after("b", "c"), after("c", "d"), after("d", "b")], "runs_after_itself"),
        ([after("tick", "b"), after("b")], "runs_after_itself"),
        (line(MAX_CHAIN + 1), "runs_after_itself"),
        ([after("b", "nobody")], "no_predecessor"),
        ([after("b", namespace="other")], "no_predecessor"),
        ([after("b", "on-call")], "no_predecessor"),
        ([after(f"s{n}") for n in range(MAX_DEPENDANTS + 1)], "too_many_dependants"),
    ],
)
def test_an_invalid_dependency_rejects_the_whole_apply(specs: list[ScheduleSpec], reason: str) -> None:
    driver = webhook_checkpoint(spec(), rows.rule("on-call", "failed"))
    refused = driver.apply(*specs)
    assert (refused.reason, refused.changed) == (reason, ())
    assert len(queries.schedules(driver.db)) == 1


def test_a_cycle_is_detected_whichever_link_closes_it() -> None:
    driver = owned_checkpoint(*line(MAX_CHAIN))
    for last in (0, 1, MAX_CHAIN - 1):
        assert driver.apply(spec(trigger=After(f"s{last}"))).reason == "runs_after_itself"
    assert driver.apply(*line(MAX_CHAIN)).kind == "done", "the existing chain can be applied again"


def test_the_chain_limit_applies_whichever_link_joins_the_parts() -> None:
    def part(name: str, count: int, first: ScheduleSpec) -> list[ScheduleSpec]:
        return [first, *(after(f"{name}{n}", f"{name}{n - 1}") for n in range(1, count))]

    upper = part("b", MAX_CHAIN - 8, spec("b0", schedule_id="id of b0"))
    for lower, reason in ((9, None), (10, "runs_after_itself")):
        driver = owned_checkpoint(*upper, *part("a", lower, spec("a0", schedule_id="id of a0")))
        assert driver.apply(after("a0", f"b{MAX_CHAIN - 9}")).reason == reason


def test_a_no_op_apply_reads_no_extra_rows_for_dependants() -> None:
    counts = []
    for specs in ([spec(f"s{n}", schedule_id=f"id of s{n}") for n in range(MAX_CHAIN + 1)], line(MAX_CHAIN)):
        driver, ran = owned_checkpoint(*specs), list[str]()
        driver.db.set_trace_callback(ran.append)
        assert driver.apply(*specs).kind == "done"
        counts.append(len(ran))
    assert counts[0] == counts[1]


def test_existing_and_new_dependants_count_toward_the_limit() -> None:
    driver = owned_checkpoint(spec(), *(after(f"s{n}") for n in range(MAX_DEPENDANTS)))
    assert driver.apply(after("one-more")).reason == "too_many_dependants"
    assert driver.apply(after("s0", "s1"), after("one-more")).kind == "done"
    result = succeed(driver, driver.create_run(1_000))
    assert sum(key.startswith("run:") for key in result.changed) == 1 + MAX_DEPENDANTS


def test_an_upstream_schedule_cannot_become_manual_while_it_has_dependants() -> None:
    driver = owned_checkpoint(spec(), after("b"), spec("other", schedule_id="id of other"))
    manual = spec(trigger=Manual())
    for specs in ([manual], [manual, after("b")]):
        refused = driver.apply(*specs)
        assert (refused.reason, refused.detail) == ("no_predecessor", {"schedule": "demo/b"})
    assert driver.apply(manual, after("b", "other")).kind == "done"
