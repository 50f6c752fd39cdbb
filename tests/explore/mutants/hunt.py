"""Search simulator seeds for a violation: `python -m tests.explore.mutants.hunt KIND SEEDS CPU_SECONDS [FIRST_SEED]`."""

import sys
import time

from tests.explore.simulate.quiet import quiet
from tests.explore.simulate.scenario import DRAW, run_plan


def main(kind: str, seeds: int, seconds: float, known: list[int]) -> int:
    """Print the first violation and return 1; return 0 when the seeds or the time run out."""
    quiet()
    began = time.process_time()
    for seed in (*known, *range(seeds)):
        if violations := run_plan(DRAW[kind](seed)).violations:
            print(f"seed {seed}: {violations[0]}")
            return 1
        if time.process_time() - began > seconds:
            break
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], int(sys.argv[2]), float(sys.argv[3]), [int(word) for word in sys.argv[4:]]))
