"""`pytest --sample-for=SECONDS`: runs the tests that the release changed, and then others until the time is up.

The other tests are shuffled by `--sample-seed`, so each commit gets another sample. Those that miss the time are
skipped rather than deselected, so that the journal counts them.
"""

import hashlib
import time
from collections.abc import Callable

import pytest

from tests.release.changes import functions_changed_since_release

NOT_SAMPLED = "not in the sample"


def pytest_addoption(parser):
    parser.addoption("--sample-for", type=float, metavar="SECONDS", help="start no unchanged test after this time")
    parser.addoption("--sample-seed", default="", help="decides which unchanged tests come first")


def pytest_configure(config):
    config.addinivalue_line(
        "markers", "always_sampled(flag): whether every sample has this test; by default, if the release changed it"
    )
    if (budget_s := config.getoption("sample_for")) is not None:
        config.pluginmanager.register(Sampler(budget_s, config.getoption("sample_seed"), time.monotonic))


def is_always_sampled(item) -> bool:
    if marker := item.get_closest_marker("always_sampled"):
        return marker.args[0]
    return item.originalname in functions_changed_since_release(item.path)


class Sampler:
    def __init__(self, budget_s: float, seed: str, now_s: Callable[[], float]):
        self._budget_s = budget_s
        self._seed = seed
        self._now_s = now_s
        self._deadline_s = None

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        items.sort(key=self._position)
        self._deadline_s = self._now_s() + self._budget_s

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item):
        if self._now_s() >= self._deadline_s and not is_always_sampled(item):
            pytest.skip(NOT_SAMPLED)

    def _position(self, item):
        """Shuffle files and parameters. A file's tests stay together, because they share its fixtures."""
        file, line, _ = item.location
        return not is_always_sampled(item), self._rank(file), line, self._rank(item.nodeid)

    def _rank(self, name: str) -> bytes:
        return hashlib.sha256(f"{self._seed} {name}".encode()).digest()
