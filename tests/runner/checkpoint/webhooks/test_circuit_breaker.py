"""A failing endpoint's circuit breaker opens without delaying other endpoints, and its deliveries resume on recovery."""

import pytest

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.schedule_ops import EnableEndpoint
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.webhooks import deliverable
from fencepost.runner.management.forms.webhooks.endpoints import describe_endpoint_problem
from tests.runner.checkpoint.webhooks.test_delivering import answered, due, row, sent, tried
from tests.support.checkpoint import CheckpointDriver, rendered_events, webhook_checkpoint, webhook_spec
from tests.support.rows import endpoint
from tests.support.scans import ready_deliveries

MINUTE_MS = 60_000


def failing(runs: int = 8, status: int = 503) -> tuple[CheckpointDriver, list[str]]:
    """Return a book whose endpoint has just failed five tries in a row, each of another run."""
    driver = webhook_checkpoint()
    made = due(driver, *(n * 1_000 for n in range(1, runs + 1)))
    for run_id in made[:5]:
        sent(driver, run_id)
    for n, run_id in enumerate(made[:5], 1):
        assert row(driver).next_probe_ms is None, n
        answered(driver, run_id, status)
    return driver, made


def test_an_unresponsive_endpoint_leaves_slots_for_others() -> None:
    driver = webhook_checkpoint()
    runs = due(driver, *(n * 1_000 for n in range(1, 20)))

    def next_of(free: int) -> list[str]:
        return [
            one.run_id
            for one in ready_deliveries(driver.db, {"default": None}, driver.now_ms, None, {"default": free})[0]
        ]

    assert next_of(8) == runs[:4]
    for run_id in runs[:4]:
        sent(driver, run_id)
    assert next_of(4) == [], "the remaining slots are kept for other endpoints"
    assert next_of(6) == [runs[4]]


def test_five_failures_across_runs_open_the_breaker_to_one_probe_a_minute() -> None:
    driver, runs = failing()
    assert driver.claimable() == []
    assert driver.claim(runs[5]).reason == "endpoint_rests"
    driver.now_ms += MINUTE_MS
    (probe,) = driver.claimable()
    assert probe == runs[5], "a delivery without any attempt is the first probe"
    sent(driver, probe)
    assert (driver.claimable(), driver.claim(runs[6]).reason) == ([], "endpoint_rests")
    answered(driver, probe, 500)
    driver.now_ms += MINUTE_MS
    assert driver.claimable() == [runs[6]]


def test_the_run_with_the_oldest_attempt_is_the_probe() -> None:
    driver, runs = failing(5)
    order = []
    for _ in range(10):
        driver.now_ms += MINUTE_MS
        (probe,) = driver.claimable()
        order.append(runs.index(probe))
        tries = len(queries.attempts(driver.db, probe))
        sent(driver, probe, tries + 1)
        answered(driver, probe, 500, tries + 1)
    assert order == [0, 1, 2, 3, 4] * 2


def test_the_first_2xx_makes_all_waiting_deliveries_due_once() -> None:
    driver, runs = failing()
    for run_id in runs[:5]:
        assert driver.run(run_id).not_before_ms > driver.now_ms
    driver.now_ms += MINUTE_MS
    (probe,) = driver.claimable()
    sent(driver, probe)
    driver.execute_sql(f"UPDATE runs SET not_before_ms = {driver.now_ms + 999_000} WHERE state = 'Pending'")
    answered(driver, probe, 200)
    assert (row(driver).failures, row(driver).next_probe_ms) == (0, None)
    waiting = sorted(set(runs[:5]))
    assert driver.claimable() == waiting
    sent(driver, waiting[0], 2)
    assert driver.run(waiting[0]).not_before_ms <= driver.now_ms, "an early claim makes the run due"
    answered(driver, waiting[0], 500, 2)
    assert driver.claimable() == waiting[1:], "a new failure waits for its backoff again"


def test_a_single_run_never_opens_the_circuit_breaker() -> None:
    driver = webhook_checkpoint()
    (run_id,) = due(driver, 1_000)
    for n in range(1, 10):
        tried(driver, run_id, 500, n)
    assert (row(driver).failures, row(driver).next_probe_ms) == (9, None)
    (other,) = due(driver, driver.now_ms + 1_000)
    tried(driver, other, 200)
    assert row(driver).failures == 0


def test_other_endpoints_are_not_delayed() -> None:
    driver, _ = failing()
    driver.apply(webhook_spec("other", to="spare"), endpoints=(endpoint("spare"),))
    schedule = queries.schedule_named(driver.db, "demo", "other")
    assert schedule is not None
    at_ms = driver.now_ms = driver.now_ms + 1_000
    (healthy,) = driver.materialise(at_ms, name="other").detail["runs"]
    assert driver.claimable() == [healthy]


def test_consecutive_410s_from_two_runs_disable_the_endpoint() -> None:
    driver = webhook_checkpoint()
    first, second, third = due(driver, 1_000, 2_000, 3_000)
    tried(driver, first, 410)
    tried(driver, first, 410, 2)
    assert not row(driver).off, "410s from a single run do not disable the endpoint"
    tried(driver, second, 500)
    tried(driver, first, 410, 3)
    assert not row(driver).off, "only consecutive 410s disable the endpoint"
    tried(driver, second, 410, 2)
    assert row(driver).off
    driver.now_ms += 10 * MINUTE_MS
    assert (driver.claimable(), driver.claim(third).reason) == ([], "endpoint_off")
    enabled = driver.do(EnableEndpoint(driver.operation(), "demo", "ledger"))
    assert enabled.detail == {"endpoint": "demo/ledger", "was_off": True}
    assert driver.claimable() == sorted([first, second, third])
    assert driver.do(EnableEndpoint(driver.operation(), "demo", "absent")).reason == "no_such_endpoint"


def test_endpoint_failure_and_recovery_are_audited() -> None:
    driver, _ = failing()
    driver.now_ms += MINUTE_MS
    (probe,) = driver.claimable()
    sent(driver, probe)
    answered(driver, probe, 200)
    lines = [each for each in rendered_events(driver.db, run_id=None, limit=100) if each.op == "endpoint"]
    assert [(each.why, each.from_state, each.to_state) for each in lines] == [
        ("demo/ledger", "failing", "well"),
        ("demo/ledger", "well", "failing"),
    ]


UNSENT = {"reason": "refused", "http_status": None}
DELIVERY_FAULTS = [
    UNSENT,
    {"reason": "not_started", "http_status": None},
    *({"http_status": status} for status in (400, 405, 407, 409, 413, 422)),
]
RECEIVER_FAILURES = [
    *({"reason": reason, "http_status": None} for reason in ("no_connection", "no_answer", "timeout")),
    *({"http_status": status} for status in (301, 401, 403, 404, 408, 429, 500, 503)),
]


def fail(driver, run_id, result):
    n = len(queries.attempts(driver.db, run_id)) + 1
    sent(driver, run_id, n)
    answered(driver, run_id, 500, n, **result)


def after_failures(*results):
    """Fail one new run with each result; return the driver and a further run that is untried."""
    driver = webhook_checkpoint()
    *runs, untried = due(driver, *(n * 1_000 for n in range(1, len(results) + 2)))
    for run_id, result in zip(runs, results, strict=True):
        fail(driver, run_id, result)
    return driver, untried


@pytest.mark.parametrize("result", DELIVERY_FAULTS, ids=str)
def test_unsent_and_rejected_deliveries_delay_no_other(result):
    driver, untried = after_failures(*[result] * 20)
    assert driver.claimable() == [untried]


@pytest.mark.parametrize("result", RECEIVER_FAILURES, ids=str)
def test_only_the_receivers_failures_count_toward_the_breaker(result):
    driver, untried = after_failures(*[UNSENT, result] * 4, UNSENT)
    assert driver.claimable() == [untried]
    fail(driver, untried, result)
    assert row(driver).next_probe_ms == driver.now_ms + MINUTE_MS


def test_a_delivery_fault_is_not_a_second_run_that_the_receiver_failed():
    driver, run_id = after_failures(UNSENT)
    for n in range(1, 10):
        tried(driver, run_id, 500, n)
    assert row(driver).next_probe_ms is None


def test_cluster_version_2_counts_unsent_deliveries(monkeypatch):
    monkeypatch.setattr(ops, "VERSION", 2)
    driver, untried = after_failures(*[UNSENT] * 5)
    assert (driver.claim(untried).reason, row(driver).delivery_faults) == ("endpoint_rests", None)


def test_unsent_deliveries_are_reported_without_blaming_the_receiver():
    driver, untried = after_failures(*[UNSENT] * 5)
    assert describe_endpoint_problem(driver.db, row(driver)).startswith(
        "5 consecutive attempts failed (last: not sent)"
    )
    tried(driver, untried, 200)
    assert (describe_endpoint_problem(driver.db, row(driver)), row(driver).delivery_faults) == (None, None)


def health_changes(driver):
    return [each.to_state for each in rendered_events(driver.db, run_id=None, limit=1_000) if each.op == "endpoint"]


@pytest.mark.parametrize("result", [UNSENT, {"http_status": 400}], ids=str)
def test_bad_deliveries_among_valid_ones_do_not_make_the_endpoint_flap(result):
    driver = webhook_checkpoint()
    runs = due(driver, *(n * 1_000 for n in range(1, 22)))
    for first in range(0, len(runs), 7):
        tried(driver, runs[first], 200)
        for run_id in runs[first + 1 : first + 7]:
            fail(driver, run_id, result)
    assert health_changes(driver) == []


def test_rejections_are_reported_once_nothing_was_accepted_for_15_minutes():
    driver = webhook_checkpoint()
    accepted, *runs = due(driver, *(n * 1_000 for n in range(1, 12)))
    tried(driver, accepted, 200)
    for wait_minutes, rejected, expected in ((14, runs[:5], []), (1, runs[5:], ["failing"])):
        driver.now_ms += wait_minutes * MINUTE_MS
        for run_id in rejected:
            fail(driver, run_id, {"http_status": 400})
        assert health_changes(driver) == expected


@pytest.mark.parametrize("window", [2, 1_000])
def test_a_new_delivery_probes_before_a_backlog_of_failed_ones(window, monkeypatch):
    monkeypatch.setattr(deliverable, "MAX_PASSED_OVER", window)
    driver, _ = failing(5)
    (new,) = due(driver, driver.now_ms + MINUTE_MS)
    assert driver.claimable() == [new]


@pytest.mark.parametrize("result", [UNSENT, {"http_status": 400}], ids=str)
def test_a_probe_that_proves_nothing_is_replaced_at_once(result):
    driver, runs = failing(7)
    driver.now_ms += MINUTE_MS
    for broken in runs[5:]:
        assert driver.claimable() == [broken]
        fail(driver, broken, result)
    probes = []
    for _ in range(10):
        probes += driver.claimable()
        fail(driver, probes[-1], {})
        driver.now_ms += MINUTE_MS
    assert probes == runs[:5] * 2


def test_unsendable_probes_do_not_spin():
    driver, runs = failing(5)
    driver.now_ms += MINUTE_MS
    for run_id in runs:
        assert driver.claimable() == [run_id]
        fail(driver, run_id, UNSENT)
    assert driver.claimable() == []


def test_a_delivery_that_must_wait_does_not_hold_up_the_probe():
    driver = webhook_checkpoint()
    runs = due(driver, *range(1_000, 6_000, 1_000))
    for run_id in runs:
        fail(driver, run_id, {"retry_after_ms": 60 * MINUTE_MS if run_id == runs[0] else 0})
    driver.now_ms += MINUTE_MS
    assert driver.claimable() == [runs[1]]


@pytest.mark.parametrize(("reason", "is_unsent"), [("no_connection", True), ("no_answer", False)])
def test_a_failed_connection_is_not_called_a_missing_response(reason: str, is_unsent: bool) -> None:
    driver = webhook_checkpoint()
    for run_id in due(driver, *(n * 1_000 for n in range(1, 6))):
        sent(driver, run_id)
        answered(driver, run_id, 0, reason=reason, http_status=None)
    problem = describe_endpoint_problem(driver.db, row(driver))
    assert ("certificate" in problem, "no response" in problem) == (is_unsent, not is_unsent)
