"""`make release-check`: runs the gate and every repeatable part on one commit.

Each part keeps a journal in build/release-check/COMMIT, so repeating the command resumes it and retries what did not
pass. The parts share no file there, so they can run on separate machines, whose folders are then copied together.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from tests.release.journal import Entry, left_out_reason, read_journal

ROOT = Path(__file__).parents[2]
GATE = "gate"
OPTIONAL_MARKERS = ("real_node", "vm")


@dataclass(frozen=True)
class Part:
    """The stored result of a part. `exit_code` is None until it has run to its end.

    `elapsed_s` is the wall time of all its runs on that commit.
    """

    name: str
    commit: str | None
    exit_code: int | None
    entries: dict[str, Entry]
    elapsed_s: float = 0.0

    def tests(self, outcome):
        return {test: entry.reason for test, entry in self.entries.items() if entry.outcome == outcome}


def load_part(folder, name, commits):
    """Return a part's result on the first of these commits on which it has started."""
    for commit in commits:
        status = folder / commit / f"{name}.status"
        if status.exists():
            stored = json.loads(status.read_text())
            entries = read_journal(status.with_name(f"{name}.jsonl"))
            return Part(name, commit, stored["exit_code"], entries, stored["elapsed_s"])
    return Part(name, None, None, {})


def run_part(folder, name, commit, command, *, without=""):
    """Run a part, unless it has passed on this commit."""
    earlier = load_part(folder, name, [commit])
    if earlier.exit_code == 0 and not earlier.tests("skipped"):
        return
    results = folder / commit
    results.mkdir(parents=True, exist_ok=True)
    started_s = time.monotonic()

    def store(exit_code):
        elapsed_s = earlier.elapsed_s + time.monotonic() - started_s
        draft = results / f"{name}.draft"
        draft.write_text(json.dumps({"exit_code": exit_code, "elapsed_s": elapsed_s}))
        draft.replace(results / f"{name}.status")

    exit_code = None
    store(exit_code)
    env = {**os.environ, "TEST_JOURNAL": str(results / f"{name}.jsonl"), "TEST_WITHOUT": without, "MAKEFLAGS": ""}
    try:
        exit_code = subprocess.run(command, cwd=ROOT, env=env, check=False).returncode
    finally:
        store(exit_code)


def summarize(parts, commit, without=""):
    """Return the report's lines, and whether every part has passed.

    A skipped test fails the check, unless it has a marker in `without`, or another part passed it, as the newest
    Python does for its own features.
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
    else:
        verdict = "The release check passed."
    return [*lines, *left_out, *problems, verdict], not problems


def describe_totals(part, commit):
    totals = ", ".join(f"{len(part.tests(outcome)):,} {outcome}" for outcome in ("passed", "failed", "skipped"))
    earlier = f", at the earlier commit {part.commit}" if part.commit not in {None, commit} else ""
    return f"{part.name:<12} {totals} in {part.elapsed_s / 60:.0f} min{earlier}"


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
    parser.add_argument("extended", nargs="+", help="the repeatable parts of `make test-extended`")
    parser.add_argument("--only", nargs="*", help="run only these parts, and report the stored results of the others")
    parser.add_argument("--without", default="", help="leave out the tests with these markers, separated by commas")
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
    # Only an ancestor's result can stand in for a part that a fix did not reach.
    history = [each[:8] for each in git("rev-list", "HEAD").split()]
    commit, folder = history[0], ROOT / "build" / "release-check"

    try:
        for name in names if options.only is None else options.only:
            command = [".ci/run"] if name == GATE else ["make", f"extended-{name}"]
            run_part(folder, name, commit, command, without=options.without)
            print(f"\n{describe_totals(load_part(folder, name, [commit]), commit)}", flush=True)
    except KeyboardInterrupt:
        print("Interrupted. Repeat the command to resume.")
    lines, has_passed = summarize([load_part(folder, name, history) for name in names], commit, options.without)
    print(*lines, sep="\n")
    if options.only:  # a job that runs some parts answers for those alone
        has_passed = all(load_part(folder, name, [commit]).exit_code == 0 for name in options.only)
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
