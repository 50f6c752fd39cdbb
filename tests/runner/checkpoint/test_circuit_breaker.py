"""A failing endpoint's circuit breaker opens without delaying other endpoints, and its deliveries resume on recovery."""

from fencepost.runner.checkpoint.ops.schedule_ops import EnableEndpoint
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.deliverable import find_deliverable
from tests.runner.checkpoint.test_delivering import answered, due, row, sent, tried
from tests.support.checkpoint import CheckpointDriver, rendered_events, webhook_checkpoint, webhook_spec
from tests.support.rows import endpoint

MINUTE_MS = 60_000


def failing(runs: int = 8, status: int = 503) -> tuple[CheckpointDriver, list[str]]:
    """Return a book whose endpoint has just failed five tries in a row, each of another run."""
    driver = webhook_checkpoint()
    made = due(driver, *(n * 1_000 for n in range(1, runs + 1)))
    for run_id in made[:5]:
        sent(driver, run_id)
    for n, run_id in enumerate(made[:5], 1):
        assert row(driver).rests_until_ms is None, n
        answered(driver, run_id, status)
    return driver, made


def test_an_unresponsive_endpoint_leaves_slots_for_others() -> None:
    driver = webhook_checkpoint()
    runs = due(driver, *(n * 1_000 for n in range(1, 20)))

    def next_of(free: int) -> list[str]:
        return [
            one.run_id
            for one in find_deliverable(driver.db, {"default": None}, driver.now_ms, None, {"default": free})[0]
        ]

    assert next_of(8) == runs[:4]
    for run_id in runs[:4]:
        sent(driver, run_id)
    assert next_of(4) == [], "what is left is for others"
    assert next_of(6) == [runs[4]]


def test_five_failures_across_runs_open_the_breaker_to_one_probe_a_minute() -> None:
    driver, runs = failing()
    assert driver.claimable() == []
    assert driver.claim(runs[5]).reason == "endpoint_rests"
    driver.now_ms += MINUTE_MS
    (probe,) = driver.claimable()
    assert probe == runs[5], "its last try is oldest: it never had one"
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
    assert (row(driver).failures, row(driver).rests_until_ms) == (0, None)
    waiting = sorted(set(runs[:5]))
    assert driver.claimable() == waiting
    sent(driver, waiting[0], 2)
    assert driver.run(waiting[0]).not_before_ms <= driver.now_ms, "its permit and its worker go by that"
    answered(driver, waiting[0], 500, 2)
    assert driver.claimable() == waiting[1:], "once: from now on its own pauses count"


def test_a_single_run_never_opens_the_circuit_breaker() -> None:
    driver = webhook_checkpoint()
    (run_id,) = due(driver, 1_000)
    for n in range(1, 10):
        tried(driver, run_id, 500, n)
    assert (row(driver).failures, row(driver).rests_until_ms) == (9, None)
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
    assert not row(driver).off, "one run alone does not"
    tried(driver, second, 500)
    tried(driver, first, 410, 3)
    assert not row(driver).off, "not in a row"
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
