"""Only a worker that keeps being redirected to the same owner counts as unable to reach it."""

import pytest

from fencepost.runner.workers.redirects import Redirects


@pytest.mark.parametrize(
    ("polls", "now_s", "expected"),
    [
        pytest.param([("node3", 0), ("node3", 5)], 10, ["w1"], id="keeps polling"),
        pytest.param([("node3", 0), ("node3", 0.2)], 5, [], id="followed the redirect"),
        pytest.param([("node3", 0), ("node3", 5)], 21, [], id="stopped"),
        pytest.param([("node3", 0), ("node3", 60)], 60, [], id="restarted later"),
        pytest.param([("node2", 0), ("node3", 5)], 5, [], id="another owner"),
        pytest.param([("node3", 0), (None, 4), ("node3", 5)], 5, [], id="an election in between"),
    ],
)
def test_persistent_redirects(polls, now_s, expected):
    redirects = Redirects()
    for owner, mono_s in polls:
        redirects.record("w1", owner, mono_s)
    assert redirects.persistent("node3", now_s) == expected
