"""Checks the calendar against the oracle: `python -m tests.explore.calendar.simulate SEEDS [FIRST]`.

Each seed deterministically selects one offset transition from 1990 to 2040 and a random time in the same zone.
To cover every transition, use as many seeds as the printed transition count.
"""

import random
import sys
import time
from datetime import datetime, timedelta

from fencepost.runner.calendar.zones import names, zone
from tests.explore.calendar.drawing import POLICIES, SINCE, UNTIL, disagreement, expression
from tests.explore.calendar.oracle import offset_transitions


def all_transitions() -> list[tuple[str, datetime]]:
    """Return (zone name, time) for every offset transition, in a fixed shuffled order."""
    found = [(name, at) for name in sorted(names()) for at in offset_transitions(zone(name), SINCE, UNTIL)]
    random.Random(0).shuffle(found)
    return found


def check_seed(seed: int, transition: tuple[str, datetime]) -> str | None:
    """Compare random expressions around a transition and a random time; return the first mismatch, or None."""
    rng = random.Random(f"explore/calendar/{seed}")
    name, changed = transition
    elsewhere = SINCE + timedelta(seconds=rng.randrange(int((UNTIL - SINCE).total_seconds())))
    for centre in (changed, elsewhere):
        for policy in (rng.choice(POLICIES), rng.choice(POLICIES)):
            mismatch = disagreement(expression(rng), zone(name), centre, policy, rng)
            if mismatch is not None:
                return mismatch
    return None


def main() -> int:
    seeds, first = int(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 0
    began, found = time.process_time(), all_transitions()
    print(f"{len(names())} zones, {len(found)} changes of a clock from {SINCE.year} to {UNTIL.year - 1}")
    failures = 0
    for seed in range(first, first + seeds):
        mismatch = check_seed(seed, found[seed % len(found)])
        if mismatch is not None:
            failures += 1
            print(f"seed {seed}: {mismatch}\n  replay: python -m tests.explore.calendar.simulate 1 {seed}")
    print(
        f"{seeds} seeds from {first}, 4 comparisons each, {failures} disagree; {time.process_time() - began:.0f} s of CPU"
    )
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
