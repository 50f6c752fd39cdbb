"""Repeated log lines are limited per key, in bounded memory."""

from fencepost.log import MAX_THROTTLED_KEYS, LogThrottle


def test_each_key_is_allowed_once_per_interval():
    throttle = LogThrottle(60)
    calls = [(0, "a"), (59, "a"), (59, "b"), (60, "a"), (60, "b")]
    assert [throttle.allows(*call) for call in calls] == [True, False, True, True, False]


def test_only_the_oldest_key_is_forgotten_at_the_limit():
    throttle = LogThrottle(60)
    assert all(throttle.allows(0, key) for key in range(MAX_THROTTLED_KEYS + 1))
    assert (throttle.allows(1, 1), throttle.allows(1, 0)) == (False, True)
