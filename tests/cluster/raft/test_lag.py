"""A voter that cannot catch up is behind; one that merely trails is not."""

import pytest

from fencepost.cluster.raft.peers import Lag


@pytest.mark.parametrize(
    ("samples", "expected"),
    [
        ([(n * 100 - 5, n * 100) for n in range(1, 30)], "." * 29),
        ([(15, 630)] * 5 + [(630, 630)], "...BB."),
        ([(n, 1_000 + n) for n in range(12)], "." * 10 + "BB"),
        ([(15, 9_000), (9_000, 9_001)], "B."),
        ([(15, 630)] * 4 + [(630, 900), (900, 901)], "...BB."),
    ],
    ids=["trailing", "stuck", "slow", "far behind on connection", "catching up"],
)
def test_samples(samples, expected):
    lag, found = Lag(), ""
    for last_index, applied_index in samples:
        lag.sample(last_index, applied_index)
        found += "B" if lag.is_behind else "."
    assert found == expected
