"""Apply each mutant to a copy of the checkout and report which check kills it. Exits 1 unless all are killed."""

import argparse
import os
import re
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

from tests.explore.mutants.checkout import Checkout, temporary_checkout
from tests.explore.mutants.faults import Fault, misfits, mutated, read_faults

PYTEST = (
    *("pytest", "-qx", "-m", "", "--assert=plain", "--tb=native", "--timeout-method=signal"),
    *("-p", "pytest_asyncio.plugin", "-p", "pytest_timeout", "-p", "no:cacheprovider"),
)
FAILED_TEST = r"^(?:FAILED|ERROR) ([\w/.]+(?:::\w+)+(?:\[[\w.-]+\])?)"
STALE_EDIT = (
    r"(?:NameError|ImportError|ModuleNotFoundError|AttributeError(?!\W+NoneType)"
    r"|TypeError(?!.*of type .NoneType)(?=.*argument))[:(].*"
)
"""The errors of a mutant that uses a name or signature which has since changed. They show nothing about its guard."""
SEEDS = 2_000
SIMULATOR_CPU_S = os.environ.get("LONGEST_S", "300")


@dataclass(frozen=True)
class Check:
    """A Python module with its arguments. It kills a mutant by exiting 1 with output that matches `finding`."""

    name: str
    command: tuple[str, ...]
    finding: str


@dataclass(frozen=True)
class Verdict:
    killed: bool
    detail: str


def checks(package: str, fault: Fault) -> Iterator[Check]:
    """Yield the checks designated for a mutant, cheapest first."""
    if fault.test is not None:
        yield Check("test", (*PYTEST, f"tests/{fault.test}"), FAILED_TEST)
    if fault.walk is not None:
        yield Check("search", ("tests.explore.search", fault.walk, "--first", "--jobs=1"), r"^  (\S.*)")
    if package == "product" and fault.left is None:
        known = () if fault.seed is None else (str(fault.seed),)
        command = ("tests.explore.mutants.hunt", fault.plans, str(SEEDS), SIMULATOR_CPU_S, *known)
        yield Check("simulator", command, r"^(seed .*)")


def run_mutant(package: str, fault: Fault, checkout: Checkout, *, every_check: bool = False) -> Verdict:
    """Run a mutant's first check, or all of them. Every check that runs must kill it."""
    if outdated := misfits(fault):
        return Verdict(False, f"OUT OF DATE: {outdated[0]}")
    selected = list(checks(package, fault))[: None if every_check else 1]
    if not selected:
        return Verdict(False, "NO CHECK: give it a `test`")
    verdicts = [_run_check(check, fault, checkout) for check in selected]
    return Verdict(all(each.killed for each in verdicts), "; ".join(each.detail for each in verdicts))


def _run_check(check: Check, fault: Fault, checkout: Checkout) -> Verdict:
    """Run a check against the mutated copy. A failing test kills the mutant only if it passes without it."""
    with mutated(fault, checkout.home):
        exit_code, output = checkout.run(check.command)
    if exit_code == 0:
        return Verdict(False, f"SURVIVED the {check.name}")
    tracebacks = output.rsplit("short test summary info", 1)[0]  # pytest's summary cuts their messages short
    if stale := re.search(STALE_EDIT, tracebacks):
        return Verdict(False, f"OUT OF DATE: {stale[0][:200]}")
    finding = re.search(check.finding, output, re.MULTILINE)
    if exit_code != 1 or finding is None:
        return Verdict(False, f"BROKEN {check.name}: {output[-300:]}")
    if check.name == "test" and (failure := checkout.unmutated_failure((*PYTEST, finding[1]))) is not None:
        return Verdict(False, f"BROKEN test: {finding[1]} also fails without the mutant:\n{failure[-2000:]}")
    return Verdict(True, f"{check.name}: {finding[1][:200]}")


def _matches(word: str, fault: Fault) -> bool:
    """Return whether `word` is what a mutant breaks, the number of its hazard, or part of its name."""
    if word.isdigit():
        return fault.breaks == f"hazard {int(word)}"
    return word == fault.breaks or word in fault.name


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.explore.mutants.run", description=__doc__)
    parser.add_argument("package", choices=("cluster", "product"))
    parser.add_argument("words", nargs="*", help="select mutants by name, by hazard number, or as in 'invariant 8'")
    parser.add_argument("--every-check", action="store_true", help="also require the search and the simulator to kill")
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    options = parser.parse_intermixed_args()
    faults = [f for f in read_faults(options.package) if any(_matches(word, f) for word in options.words or [""])]
    if not faults:
        parser.error("no mutant matches")
    killed = 0
    per_thread = threading.local()

    def run(fault: Fault) -> Verdict:
        if not hasattr(per_thread, "checkout"):
            per_thread.checkout = checkouts.enter_context(temporary_checkout())
        return run_mutant(options.package, fault, per_thread.checkout, every_check=options.every_check)

    with ExitStack() as checkouts, ThreadPoolExecutor(options.jobs) as pool:
        for fault, verdict in zip(faults, pool.map(run, faults), strict=True):
            killed += verdict.killed
            print(f"{fault.breaks:<12} {fault.name:<60} {verdict.detail}", flush=True)
    print(f"{killed} of {len(faults)} mutants killed")
    return 0 if killed == len(faults) else 1


if __name__ == "__main__":
    sys.exit(main())
