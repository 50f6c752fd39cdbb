"""Run many seeds. Prints and saves the plan of each violation, then prints coverage. Exits 1 on any violation."""

import argparse
import gc
import multiprocessing
import sys
import time
import traceback
from collections import Counter, defaultdict
from functools import partial
from pathlib import Path

from tests.explore.simulate import coverage, crash_rows
from tests.explore.simulate.plan import Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import DRAW, run_plan

PROGRESS_S = 20.0
REGRESSIONS = Path(__file__).parent / "regressions"


def saved_plan(name):
    return Plan.from_json((REGRESSIONS / f"{name}.json").read_text(encoding="utf-8"))


def run_one(kind, seed):
    """Return a seed's plan, its violations and its coverage counters."""
    plan = DRAW[kind](seed)
    try:
        with logs_silenced():
            result = run_plan(plan)
    except Exception:  # noqa: BLE001 - a crash is a finding, and its plan must be saved
        return plan, [f"crashed: {traceback.format_exc(limit=-3)}"], {}
    if kind == "overload":
        counters = {"totals": {"launches": len(result.launched_ms)}}
    elif plan.kind != "faults":
        counters = {"totals": result.oracle.counts + Counter(launches=len(result.oracle.launches()))}
    else:
        checker, seen = result.world.checker, result.world.coverage
        totals = {
            "submissions": len(checker.submissions),
            **checker.offers.counts,
            **result.world.bank.counts,
            "adopted attempts": sum(bool(row["adopted_from"]) for row in checker.rows.attempts.values()),
            "operations checked for linearizability": checker.linear.count(),
            "virtual seconds": round(result.world.loop.now_s - 1000),
            **{f"launches concurrent with live work of {what}": n for what, n in checker.beside.items()},
        }
        counters = {"totals": totals, "crashes": checker.crashes.hits, "attempts": seen.attempts, "runs": seen.runs}
    return result.plan, result.violations, counters


def _freeze_imports():
    """Keep the imported modules out of the garbage collection that precedes each plan."""
    gc.freeze()


def _results(kind, options):
    """Run the requested seeds, in a process pool unless `--jobs` is 1, and yield their results in order."""
    run, seeds = partial(run_one, kind), range(options.first, options.first + options.seeds)
    if options.jobs == 1:
        _freeze_imports()
        yield from map(run, seeds)
        return
    # ProcessPoolExecutor hangs when it recycles its processes (python/cpython#115634).
    with multiprocessing.get_context("spawn").Pool(options.jobs, _freeze_imports, maxtasksperchild=200) as pool:
        yield from pool.imap(run, seeds)


def _run_kind(kind, options):
    """Run one kind of plan, saving failures and printing coverage; return how many seeds had violations."""
    started_s = reported_s = time.monotonic()
    counters, done, failed = defaultdict(Counter), 0, 0
    for done, (plan, violations, counted) in enumerate(_results(kind, options), start=1):
        for name, counter in counted.items():
            counters[name].update(counter)
        if violations:
            failed += 1
            _save(plan, violations, options.save)
            if options.stop:
                break
        if time.monotonic() - reported_s > PROGRESS_S:
            reported_s = time.monotonic()
            print(f"  {done} of {options.seeds} seeds, {failed} with violations", flush=True)
    if kind == "faults":
        print(*_fault_coverage(counters), sep="\n")
    print(*(f"  {count:6}  {what}" for what, count in sorted(counters["totals"].items())), sep="\n")
    rate = done * 60 / (time.monotonic() - started_s)
    print(f"{kind}: {done} seeds from {options.first}, {failed} with violations, {rate:.0f} seeds per minute")
    return failed


def _save(plan, violations, directory):
    """Print a failing plan, its first violations and a replay command, and write the plan to `directory`."""
    path = directory / f"{plan.kind}-{plan.seed}.json"
    print(*(f"seed {plan.seed}: {violation[:600]}" for violation in violations[:3]), sep="\n")
    print(f"  plan: {plan.to_json()}")
    print(f"  replay: PYTHONHASHSEED=0 .venv/bin/python -m tests.explore.simulate.replay {path}", flush=True)
    directory.mkdir(parents=True, exist_ok=True)
    path.write_text(plan.to_json() + "\n", encoding="utf-8")


def _fault_coverage(counters):
    """Yield report lines on crash table and transition coverage."""
    attempts, runs = coverage.tables()
    yield "crash table rows:"
    yield from (f"  {counters['crashes'][row]:6}  {row}" for row in crash_rows.ROWS)
    for what, seen, pairs in (
        ("attempt transitions", counters["attempts"], attempts),
        ("attempt transitions, including refused ones", counters["attempts"], coverage.every_pair_of_attempts()),
        ("run transitions", counters["runs"], runs),
    ):
        missing = ", ".join("/".join(pair) for pair in sorted(pairs - seen.keys()))
        yield f"{what}: {len(pairs & seen.keys())} of {len(pairs)}; missing: {missing or 'none'}"


def main(arguments=None):
    parser = argparse.ArgumentParser(prog="python -m tests.explore.simulate.simulate", description=__doc__)
    parser.add_argument("seeds", nargs="?", type=int, default=1000, help="number of seeds of each kind")
    parser.add_argument("first", nargs="?", type=int, default=0, help="first seed")
    parser.add_argument("stop", nargs="?", choices=["stop"], help="stop each kind at its first violation")
    parser.add_argument("--kind", choices=DRAW, help="the kind of plan (default: all but overload, which is slow)")
    parser.add_argument("--jobs", type=int, help="number of processes (default: one per core)")
    parser.add_argument("--save", type=Path, default=REGRESSIONS, help="directory for failing plans")
    options = parser.parse_args(arguments)
    kinds = [options.kind] if options.kind else [kind for kind in DRAW if kind != "overload"]
    return 1 if sum(_run_kind(kind, options) for kind in kinds) else 0


if __name__ == "__main__":
    sys.exit(main())
