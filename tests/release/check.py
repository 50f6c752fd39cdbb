"""`make release-check`: runs the gate and every repeatable part on one commit.

Each part keeps a journal in build/release-check/HASH, named after the commit's files (`inputs.py`). Repeating the command
on the same files resumes the part and retries what did not pass. The parts share no file there, so they can run on
separate machines, whose folders are then copied together.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from tests.release.inputs import hash_inputs
from tests.release.journal import Entry, left_out_reason, read_journal

ROOT = Path(__file__).parents[2]
GATE = "gate"
OPTIONAL_MARKERS = ("real_node", "vm")


@dataclass(frozen=True)
class Part:
    """The stored result of a part. `exit_code` is None until it has run to its end.

    `commit` is the one on which it last ran, and `elapsed_s` is the wall time of all its runs.
    """

    name: str
    commit: str | None
    exit_code: int | None
    entries: dict[str, Entry]
    elapsed_s: float = 0.0

    def tests(self, outcome):
        return {test: entry.reason for test, entry in self.entries.items() if entry.outcome == outcome}


def load_part(results, name):
    status = results / f"{name}.status"
    if not status.exists():
        return Part(name, None, None, {})
    return Part(name, entries=read_journal(results / f"{name}.jsonl"), **json.loads(status.read_text()))


def run_part(results, name, commit, command, *, without=""):
    """Run a part, unless the folder `results` shows that it has passed."""
    earlier = load_part(results, name)
    if earlier.exit_code == 0 and not earlier.tests("skipped"):
        return
    results.mkdir(parents=True, exist_ok=True)
    started_s = time.monotonic()

    def store(exit_code):
        elapsed_s = earlier.elapsed_s + time.monotonic() - started_s
        draft = results / f"{name}.draft"
        draft.write_text(json.dumps({"commit": commit, "exit_code": exit_code, "elapsed_s": elapsed_s}))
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

    A skipped test fails the check, unless it has a marker in `without`.
    """
    lines = [f"commit {commit}"]
    left_out_reasons = set(map(left_out_reason, without.split(",")))
    left_out = []
    problems = []
    for part in parts:
        lines.append(describe_totals(part, commit))
        problems += [f"{part.name}: {each}" for each in find_failures(part, left_out_reasons)]
        passed_modules = {test.partition("::")[0] for test in part.tests("passed")}
        for test, reason in part.tests("skipped").items():
            if test in passed_modules:  # it was skipped whole, and has since run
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
    earlier = f", kept from commit {part.commit}" if part.commit not in {None, commit} else ""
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
        parser.error(f"results are recorded for committed files, so commit or remove these changes first:\n{changes}")
    commit = git("rev-parse", "--short=8", "HEAD")
    results = ROOT / "build" / "release-check" / hash_inputs(ROOT)

    try:
        for name in names if options.only is None else options.only:
            command = [".ci/run"] if name == GATE else ["make", f"extended-{name}"]
            run_part(results, name, commit, command, without=options.without)
            print(f"\n{describe_totals(load_part(results, name), commit)}", flush=True)
    except KeyboardInterrupt:
        print("Interrupted. Repeat the command to resume.")
    lines, has_passed = summarize([load_part(results, name) for name in names], commit, options.without)
    print(*lines, sep="\n")
    if options.only:  # a job that runs some parts answers for those alone
        _, has_passed = summarize([load_part(results, name) for name in options.only], commit, options.without)
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
