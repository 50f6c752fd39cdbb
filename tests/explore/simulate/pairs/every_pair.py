"""Try every ordered pair of operator actions from every state. Prints each kind of violation once, and then exits with 1."""

import argparse
import multiprocessing
import sys
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from pathlib import Path
from random import Random

from tests.explore.simulate.pairs.actions import ACTIONS
from tests.explore.simulate.pairs.plans import INTERFACES, REPORT, REQUIRED, STATES, pair_plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.shrink import kind_of

REQUIRED_SHARE = 0.25
"""Of the states and first actions, this share has required work. Such a plan takes twice as long."""


@dataclass
class Result:
    """The counts of a search, and each failing plan with its description and violations."""

    counts: Counter = field(default_factory=Counter)
    failures: list = field(default_factory=list)

    def run(self, state, *names, interface, version=None, required=()):
        plan = pair_plan(state, *names, interface=interface, version=version, required=required)
        with logs_silenced():
            scenario = run_plan(plan)
        self.counts.update(plans=1, effects=scenario.oracle.counts["effects"])
        last = scenario.last_step
        if scenario.violations:
            taken = [each if isinstance(each, str) else ", ".join(each[: last and last.tried]) for each in names]
            description = f"{state}: {'; '.join(taken)} ({interface}{', required' * bool(required)})"
            self.failures.append((description, plan, scenario.violations))
        return last


def try_pairs(start, version=None, required_share=REQUIRED_SHARE):
    """From a state, take one action through each interface, and then each action as the second.

    A first action that changes nothing has no pairs, because each equals its second action alone. Second actions that
    change nothing share a plan with the next one. The interfaces alternate.
    """
    (state, first), result = start, Result()
    # Only required work has printed commands.
    is_required = first.endswith("as printed") or Random(f"{start}").random() < required_share
    run = partial(result.run, state, version=version, required=REQUIRED if is_required else ())
    alone = [run(first, interface=each) for each in INTERFACES]
    run(REPORT, first, interface=INTERFACES[len(state + first) % 2])
    result.counts["starts"] += 1
    if not any(each and each.has_changed for each in alone):
        return result
    for between in [()] + [(REPORT,)] * any(each and each.awaits_report for each in alone):
        seconds, random = tuple(ACTIONS), Random(f"{start} {between}")
        result.counts["pairs"] += len(seconds)
        while seconds:
            last = run(first, *between, seconds, interface=random.choice(INTERFACES))
            seconds = seconds[last.tried if last else 1 :]
    return result


def starts(part=0, parts=1):
    """Return a share of the states and first actions. Each share has a mix of both."""
    every = list(product(STATES, ACTIONS))
    Random(0).shuffle(every)
    return every[part::parts]


def _results(options):
    chosen = [each for each in starts(options.part, options.parts) if options.state in {None, each[0]}]
    search = partial(try_pairs, version=options.version, required_share=options.required)
    if options.jobs == 1:
        yield from map(search, chosen)
        return
    with multiprocessing.get_context("spawn").Pool(options.jobs, maxtasksperchild=20) as pool:
        yield from pool.imap(search, chosen)


def main(arguments=None):
    parser = argparse.ArgumentParser(prog="python -m tests.explore.simulate.pairs.every_pair", description=__doc__)
    parser.add_argument("part", nargs="?", type=int, default=0, help="which share of the pairs, from 0")
    parser.add_argument("parts", nargs="?", type=int, default=1, help="number of shares")
    parser.add_argument("--state", choices=STATES, help="only from this state")
    parser.add_argument("--version", type=int, help="cluster version (default: the latest)")
    parser.add_argument("--required", type=float, default=REQUIRED_SHARE, help="share of the starts with required work")
    parser.add_argument("--jobs", type=int, help="number of processes (default: one per core)")
    parser.add_argument("--save", type=Path, help="directory for failing plans")
    options = parser.parse_args(arguments)
    counts, kinds = Counter(), Counter()
    for result in _results(options):
        counts.update(result.counts, failures=len(result.failures))
        for description, plan, violations in result.failures:
            print(f"{description}: {violations[0][:600]}", flush=True)
            if not kinds[kind_of(violations[0])]:
                print(f"  plan: {plan.to_json()}")
            kinds[kind_of(violations[0])] += 1
            if options.save:
                options.save.mkdir(parents=True, exist_ok=True)
                path = options.save / f"every-pair-{options.part}-{kinds.total()}.json"
                path.write_text(plan.to_json() + "\n", encoding="utf-8")
    print(", ".join(f"{count:,} {what}" for what, count in counts.items()))
    return 1 if kinds else 0


if __name__ == "__main__":
    sys.exit(main())
