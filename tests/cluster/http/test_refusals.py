"""Memory and log volume stay bounded under unauthenticated requests, and their count stays correct."""

from fencepost.cluster.http.refusals import (
    MAX_AUTHENTICATED,
    MAX_KINDS_PER_CALLER,
    MAX_UNAUTHENTICATED,
    OTHERS,
    Refusal,
    RefusalCounter,
)


def test_the_most_frequent_refusals_are_listed_and_all_are_counted() -> None:
    refusals = RefusalCounter()
    for n in range(10_000):
        refusals.note(Refusal(None, f"10.0.{n % 2_000 // 250}.{n % 250}", "management"))
        refusals.note(Refusal("tina", "127.0.0.1", "POST /v1/freeze"))
    assert max(map(len, refusals._by_caller.values())) <= MAX_KINDS_PER_CALLER + 1
    reported = refusals.take()
    assert len(reported) <= MAX_UNAUTHENTICATED + 2
    assert (Refusal("tina", "127.0.0.1", "POST /v1/freeze"), 10_000) in reported
    assert sum(count for _, count in reported) == 20_000
    assert sum(count for refusal, count in reported if refusal == OTHERS) > 0
    assert refusals.take() == []


def test_a_flood_of_refusals_does_not_hide_another_credentials_refusal() -> None:
    refusals = RefusalCounter()
    for n in range(1_000):
        for _ in range(3):
            refusals.note(Refusal(None, f"10.0.{n // 250}.{n % 250}", "management"))
            refusals.note(Refusal("mallory", f"10.1.{n // 250}.{n % 250}", "GET /v1/credentials"))
    one = Refusal("tina", "127.0.0.1", "POST /v1/freeze")
    refusals.note(one)
    reported = refusals.take()
    assert (one, 1) in reported[:2]
    assert len(reported) <= MAX_AUTHENTICATED + MAX_UNAUTHENTICATED + 1
    assert sum(count for _, count in reported) == 6_001


def test_repeats_of_one_refusal_are_summed() -> None:
    refusals = RefusalCounter()
    one = Refusal("tina", "127.0.0.1", "POST /v1/freeze")
    refusals.note(one)
    refusals.note(one, 2)
    assert refusals.take() == [(one, 3)]
