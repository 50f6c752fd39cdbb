"""Problems age by elapsed time, and no step of a comparison grows with their number."""

import gc
from collections import defaultdict

import pytest

from fencepost.conditions import TYPES
from fencepost.conditions.definition import Condition, Finding, LateSpan
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember
from fencepost.runner.checkpoint.tables.alerts.open_alerts import OpenAlert, OpenAlerts
from fencepost.runner.owner.health_watch import HealthWatch
from fencepost.runner.owner.problems import CLEAR_AFTER_S, advance
from fencepost.runner.owner.rule_alerts import PageDraft
from tests.support.costs import on_each_call
from tests.support.responses import build

MAX_CALLS_PER_STEP = 150


def condition(name, n=0, **fields):
    finding = Finding("Failed: {}.", f"s{n}", "demo", label=f"demo/s{n}", schedule_id=f"id{n}", **fields)
    return Condition(TYPES[name], finding)


def after_checks(*checks):
    """Return the problem after checks that each have a time since the previous one, and whether they found it."""
    problems = {}
    for elapsed_s, is_present in checks:
        list(advance(problems, [condition("late")] if is_present else [], elapsed_s, None))
    return problems["late/id0"]


def test_a_slow_check_counts_the_time_that_it_took():
    assert after_checks((10, True), (10, True)).wait_s[None] == 20
    assert after_checks((10, True), (35, True)).wait_s[None] == -5


def test_the_time_before_a_problem_was_found_does_not_count():
    assert after_checks((400, True)).wait_s[None] == 30
    assert after_checks((10, True), (10, False), (400, True)).wait_s[None] == 20


def test_one_check_does_not_end_a_problem_however_long_ago_the_last_was():
    assert not after_checks((10, True), (400, False)).is_over
    assert after_checks((10, True), (400, False), (50, False)).is_over


def test_checks_that_are_far_apart_do_not_make_a_problem_look_as_if_it_flapped():
    assert after_checks((10, True), (400, True), (400, True)).clear_after_s == CLEAR_AFTER_S


def most_calls_in_a_step(steps):
    """Take all steps. Return their results, and the most calls of functions and generators that one made."""
    results, calls = [], [0]

    def count():
        calls[-1] += 1

    with on_each_call(count):
        for each in steps:
            results.append(each)
            calls.append(0)
    return results, max(calls)


@pytest.mark.parametrize("customers", [300, pytest.param(10_000, marks=pytest.mark.exhaustive)])
def test_no_step_of_a_comparison_grows_with_the_number_of_problems(customers):
    """Each customer's payment was paged as late, and is now outstanding because a load of one task failed."""
    status = build(StatusForm, {"cluster_version": VERSION, "clock": "ok", "now": "1970-01-03T00:00:00Z"})
    load = ("unhealthy_schedules", "demo", "load")
    loads = [
        Condition(
            TYPES["failing"], Finding("Failed.", "load", "demo", load[0], schedule_id=f"load{n}", names=f"demo/load{n}")
        )
        for n in range(customers)
    ]
    payments = [
        condition("outstanding", n, explained_by=(load,), upstream=f"load{n}", was_late=LateSpan(0, 9), since_ms=0)
        for n in range(customers)
    ]
    members = [AlertMember(f"late/id{n}", 5, 5, "") for n in range(customers)]
    alerts = {"paged": {ConditionKey("late", "", "*"): OpenAlert(0, members)}}
    recorded = OpenAlerts((), alerts, {"paged": None, "new": None}, (), ())
    watch = HealthWatch()
    for _ in range(5):
        list(watch.observe(status, [], loads + payments, 10))

    _, observing = most_calls_in_a_step(watch.observe(status, [], loads + payments, 10))
    absent, ending = most_calls_in_a_step(watch.absent_members(recorded))
    changes, comparing = most_calls_in_a_step(watch.changes(status, recorded, {}))

    assert max(observing, ending, comparing) <= MAX_CALLS_PER_STEP + customers // 40  # an operation holds 200 members
    assert not any(absent)
    pages = defaultdict(list)
    for page in (op.finish() for change in changes for op in change if isinstance(op, PageDraft)):
        pages[page.rule_id].append((page.name, page.count, page.update.is_reminder))
    assert pages["new"] == [("outstanding", customers, False)]
    assert pages["paged"] == [("late", customers, True)]
    assert not any(gc.is_tracked(each) for each in (payments[0], payments[0].finding, after_checks((10, True))))
