"""Replay a seed or a saved plan and print its transcript. Set PYTHONHASHSEED=0 for an exact replay."""

import argparse
import sys
from pathlib import Path

from tests.explore.simulate.plan import Plan
from tests.explore.simulate.quiet import quiet
from tests.explore.simulate.scenario import DRAW, run_plan
from tests.explore.simulate.shrink import kind_of, shrink


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.explore.simulate.replay", description=__doc__)
    parser.add_argument("plan", help="a seed, or a JSON file")
    parser.add_argument("shrink", nargs="?", choices=["shrink"], help="minimize a failing plan and print it last")
    parser.add_argument("--kind", choices=DRAW, default="faults", help="the kind of plan to draw from a seed")
    options = parser.parse_args()
    quiet()
    if options.plan.isdigit():
        plan = DRAW[options.kind](int(options.plan))
    else:
        plan = Plan.from_json(Path(options.plan).read_text(encoding="utf-8"))
    result = run_plan(plan)
    if options.shrink and result.violations:
        plan = shrink(plan, kind_of(result.violations[0]))
        result = run_plan(plan)
    print(*(f"plan {number:3} {action}" for number, action in enumerate(plan.actions)), sep="\n")
    print(*result.transcript, sep="\n")
    print(*(f"violation: {violation}" for violation in result.violations), sep="\n")
    if options.shrink:
        print(plan.to_json())
    return 1 if result.violations else 0


if __name__ == "__main__":
    sys.exit(main())
