"""Computes from the manual's rules which delayed occurrences launch. It imports no product code and reads no tables."""

from collections import Counter
from typing import NamedTuple

from tests.explore.simulate.delays.plans import PERIOD_MIN

WORK = "work"


class Launch(NamedTuple):
    name: str
    at: str
    started_s: float


def must_launch(shape, obstacles):
    total = sum(minutes for _, minutes in obstacles)
    if total < 60 or "catch_up" in shape or not shape["required"]:
        return total < 60
    if shape.get("idempotent"):
        return total < PERIOD_MIN
    counted = sum(minutes for kind, minutes in obstacles if kind not in {"full_pool", "full_worker"})
    return counted < 60 and total < min(PERIOD_MIN, shape.get("required_within_s", 86_400) // 60)


class Oracle:
    def __init__(self, now_s, report):
        self.counts, self._now_s, self._report = Counter(), now_s, report
        self._launches, self._is_running = [], False

    def launches(self):
        return self._launches

    def launched(self, name, at, _key, _run_id, _argv):
        if name == WORK:
            if self._is_running:
                self._report(f"{at} overlaps another run")
            self._is_running = True
        self._launches.append(Launch(name, at, self._now_s()))
        return self._launches[-1]

    def finished(self, launch, _outcome):
        self._is_running = self._is_running and launch.name != WORK

    def check_round(self, shape, obstacles, times, outstanding):
        """`times` are those of the delayed occurrence and of the next one."""
        is_launched = must_launch(shape, obstacles)
        self.counts["delayed launches" if is_launched else "missed occurrences"] += 1
        launches = Counter(each.at for each in self._launches if each.name == WORK)
        for at, expected in zip(times, (is_launched, True), strict=True):
            if launches[at] != expected:
                self._report(f"{at} launched {launches[at]} times under {shape} after {obstacles}")
            if (at in outstanding) != (shape["required"] and not expected):
                self._report(f"{at} is wrongly listed or not listed as outstanding")
