"""`make release-check`: runs the gate and every extended part on one commit. The largest parts are sampled.

Each part keeps a journal in build/release-check, so repeating the command resumes it, retries what did not pass, and
extends each sample.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tests.release.journal import left_out_reason, read_outcomes
from tests.release.sampling import NOT_SAMPLED

ROOT = Path(__file__).parents[2]
GATE = "gate"
PAIRS = "pairs"
ALL = "all"
SAMPLE_MINUTES = {
    "seeds": 4,
    "pairs": 8,
    "mutants": 5,
    "model": 2,
    "host": 15,
    "exclusive": 1,
    "python": 1,
    "lowest": 1,
}
"""How long each pytest session of a part starts unchanged tests. `python` has three sessions."""
WAITING = ("vm", "host")
"""The parts that leave a core idle for much of their time, while they wait for machines and clusters."""
COMPUTING = ("mutants", "seeds", "pairs", "model")
"""The parts that use that idle time. Their priority is lower, because the waiting parts have deadlines."""
BACKGROUND = (*COMPUTING, "long")
"""`long` has deadlines too, so it keeps its priority and comes last, when few host tests are left."""
OPTIONAL_MARKERS = ("real_node", "vm")


@dataclass(frozen=True)
class Part:
    """The stored result of a part. `exit_code` is None until it has run to its end."""

    name: str
    commit: str | None
    exit_code: int | None
    outcomes: dict[str, tuple[str, str]]
    pair_slice: str = ALL

    def tests(self, outcome):
        return {test: reason for test, (each, reason) in self.outcomes.items() if each == outcome}


def load_part(folder, name):
    status = folder / f"{name}.status"
    stored = json.loads(status.read_text()) if status.exists() else {"commit": None, "exit_code": None}
    return Part(name, outcomes=read_outcomes(folder / f"{name}.jsonl"), **stored)


def run_part(folder, name, commit, command, *, without="", pair_slice=ALL, sample_s=None):
    """Run a part, unless it has passed. Results from another commit or another slice of the pairs are discarded."""
    if name != PAIRS:
        pair_slice = ALL
    earlier = load_part(folder, name)
    journal = folder / f"{name}.jsonl"
    if earlier.commit != commit or earlier.pair_slice != pair_slice:
        journal.unlink(missing_ok=True)
    elif earlier.exit_code == 0 and not earlier.tests("skipped") and not earlier.tests(NOT_SAMPLED):
        return

    def store(exit_code):
        draft = folder / f"{name}.draft"
        draft.write_text(json.dumps({"commit": commit, "exit_code": exit_code, "pair_slice": pair_slice}))
        draft.replace(folder / f"{name}.status")

    store(None)
    env = {
        **os.environ,
        "TEST_JOURNAL": str(journal),
        "TEST_WITHOUT": without,
        "TEST_SAMPLE": "" if sample_s is None else f"--sample-for={sample_s} --sample-seed={commit}",
        "MUTANT_SLICE": ALL,
        "PAIR_SLICE": pair_slice,
        "MAKEFLAGS": "",
    }
    store(subprocess.run(command, cwd=ROOT, env=env, check=False).returncode)


def command_of(name):
    if name == GATE:
        return [".ci/run"]
    if name in COMPUTING:
        return ["nice", "-n", "5", "make", f"extended-{name}", "JOBS=2"]
    return ["make", f"extended-{name}"]


def run_in_order(names, run):
    """Call `run` for each part: the gate, then the background parts beside the waiting ones, then the others alone."""
    if GATE in names:
        run(GATE)
    background = ThreadPoolExecutor(max_workers=1)
    try:
        started = [background.submit(run, name) for name in BACKGROUND if name in names]
        for name in WAITING:
            if name in names:
                run(name)
        for each in started:
            each.result()
    finally:
        background.shutdown(cancel_futures=True)  # after Ctrl-C, no further part starts
    for name in names:
        if name not in {GATE, *WAITING, *BACKGROUND}:
            run(name)


def summarize(parts, commit, without=""):
    """Return the report's lines, and whether every part has passed.

    A skipped test fails the check, unless it was not sampled, has a marker in `without`, or another part passed it, as
    the newest Python does for its own features.
    """
    passed = {test for part in parts for test in part.tests("passed")}
    passed |= {test.partition("::")[0] for test in passed}  # a module that was skipped whole, and has since run
    lines = [f"commit {commit}"]
    left_out_reasons = set(map(left_out_reason, without.split(",")))
    left_out = []
    problems = []
    for part in parts:
        lines.append(describe_totals(part, commit))
        problems += [f"{part.name}: {each}" for each in find_failures(part, left_out_reasons)]
        if part.pair_slice != ALL:
            left_out.append(f"{part.name}: LEFT OUT two thirds of the pairs (PAIR_SLICE={part.pair_slice})")
        for test, reason in part.tests("skipped").items():
            if test in passed:
                continue
            if reason in left_out_reasons:
                left_out.append(f"{part.name}: LEFT OUT {test}")
            else:
                problems.append(f"{part.name}: SKIPPED {test}: {reason}")
    if problems:
        verdict = "The release check did not pass."
    elif left_out:
        verdict = "A partial check passed. It does not cover the tests marked LEFT OUT."
    elif any(part.tests(NOT_SAMPLED) for part in parts):
        verdict = "The release check passed, on the samples above. Repeat it to extend them, or add FULL=1."
    else:
        verdict = "The release check passed."
    return [*lines, *left_out, *problems, verdict], not problems


def describe_totals(part, commit):
    totals = ", ".join(f"{len(part.tests(outcome)):,} {outcome}" for outcome in ("passed", "failed", "skipped"))
    if omitted := len(part.tests(NOT_SAMPLED)):
        total = len(part.outcomes)
        totals += f"; sampled {total - omitted:,} of {total:,} ({100 * (total - omitted) // total}%)"
    earlier = f", at the earlier commit {part.commit}" if part.commit not in {None, commit} else ""
    return f"{part.name:<8} {totals}{earlier}"


def find_failures(part, left_out_reasons):
    failures = [f"FAILED {test}" for test in part.tests("failed")]
    if part.exit_code is None:
        failures.append("not finished" if part.commit else "not run")
    elif part.exit_code != 0:
        failures.append(f"exit code {part.exit_code}")
    elif not part.tests("passed") and left_out_reasons.isdisjoint(part.tests("skipped").values()):
        failures.append("no test passed")
    return failures


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("extended", nargs="+", help="every part of `make test-extended`")
    parser.add_argument("--only", nargs="*", help="run only these parts, and report the stored results of the others")
    parser.add_argument("--without", default="", help="leave out the tests with these markers, separated by commas")
    parser.add_argument("--pair-slice", default=ALL, choices=[ALL, "0", "1", "2"], help="run this third of the pairs")
    parser.add_argument("--full", type=int, choices=[0, 1], default=0, help="1 runs every test instead of samples")
    options = parser.parse_args()
    names = [GATE, *options.extended]
    if unknown := set(options.only or ()) - set(names):
        parser.error(f"no part is called {min(unknown)}; choose from: {' '.join(names)}")
    if unknown := set(options.without.split(",")) - {"", *OPTIONAL_MARKERS}:
        parser.error(f"{min(unknown)} cannot be left out; choose from: {','.join(OPTIONAL_MARKERS)}")

    def git(*words):
        return subprocess.check_output(["git", *words], cwd=ROOT, text=True).strip()

    if changes := git("status", "--porcelain"):
        parser.error(f"results are recorded by commit, so commit or remove these changes first:\n{changes}")
    commit, folder = git("rev-parse", "--short=8", "HEAD"), ROOT / "build" / "release-check"
    folder.mkdir(parents=True, exist_ok=True)

    def run(name):
        is_sampled = name in SAMPLE_MINUTES and not options.full
        sample_s = 60 * SAMPLE_MINUTES[name] if is_sampled else None
        limits = {"without": options.without, "pair_slice": options.pair_slice, "sample_s": sample_s}
        run_part(folder, name, commit, command_of(name), **limits)
        print(f"\n{name} ended after {(time.monotonic() - started_s) / 60:.1f} minutes of the check", flush=True)

    started_s = time.monotonic()
    try:
        run_in_order(options.only or names, run)
    except KeyboardInterrupt:
        print("Interrupted. Repeat the command to resume.")
    lines, has_passed = summarize([load_part(folder, name) for name in names], commit, options.without)
    print(*lines, sep="\n")
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
