"""`make release-check`: runs the gate and every extended part on one commit, with every mutant.

Each part keeps a journal in build/release-check, so repeating the command resumes it and retries what did not pass.
"""

import argparse
import json
import os
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from tests.release.journal import read_outcomes

ROOT = Path(__file__).parents[2]
GATE = "gate"


@dataclass(frozen=True)
class Part:
    """The stored result of a part. `exit_code` is None until it has run to its end."""

    name: str
    commit: str | None
    exit_code: int | None
    outcomes: dict[str, tuple[str, str]]

    def tests(self, outcome):
        return {test: reason for test, (each, reason) in self.outcomes.items() if each == outcome}


def load_part(folder, name):
    status = folder / f"{name}.json"
    commit, exit_code = json.loads(status.read_text()) if status.exists() else (None, None)
    return Part(name, commit, exit_code, read_outcomes(folder / f"{name}.jsonl"))


def run_part(folder, name, commit, command):
    """Run a part, unless it has passed on this commit. Results from another commit are discarded."""
    earlier, journal = load_part(folder, name), folder / f"{name}.jsonl"
    if earlier.commit != commit:
        journal.unlink(missing_ok=True)
    elif earlier.exit_code == 0 and not earlier.tests("skipped"):
        return
    status, draft = folder / f"{name}.json", folder / "draft"

    def store(exit_code):
        draft.write_text(json.dumps([commit, exit_code]))
        draft.replace(status)

    store(None)
    env = {**os.environ, "TEST_JOURNAL": str(journal), "MUTANT_SLICE": "all", "MAKEFLAGS": ""}
    store(subprocess.run(command, cwd=ROOT, env=env, check=False).returncode)


def summarize(parts, commit):
    """Return the report's lines, and whether every part has passed.

    A skipped test counts only if another part passed it, as the newest Python does for its own features.
    """
    passed = {test for part in parts for test in part.tests("passed")}
    passed |= {test.partition("::")[0] for test in passed}  # a module that was skipped whole, and has since run
    lines, problems = [f"commit {commit}"], []
    for part in parts:
        counts = Counter(outcome for outcome, _ in part.outcomes.values())
        found = [f"FAILED {test}" for test in part.tests("failed")]
        found += [f"SKIPPED {test}: {why}" for test, why in part.tests("skipped").items() if test not in passed]
        if part.exit_code is None:
            found.append("not finished" if part.commit else "not run")
        elif part.exit_code != 0 or not counts["passed"]:
            found.append(f"exit code {part.exit_code}" if part.exit_code else "no test passed")
        earlier = f", at the earlier commit {part.commit}" if part.commit not in {None, commit} else ""
        totals = ", ".join(f"{counts[outcome]:,} {outcome}" for outcome in ("passed", "failed", "skipped"))
        lines.append(f"{part.name:<8} {totals}{earlier}")
        problems += [f"{part.name}: {each}" for each in found]
    return [*lines, *problems, f"The release check {'did not pass' if problems else 'passed'}."], not problems


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("extended", nargs="+", help="every part of `make test-extended`")
    parser.add_argument("--only", nargs="*", help="run only these parts, and report the stored results of the others")
    options = parser.parse_args()
    names = [GATE, *options.extended]
    if unknown := set(options.only or ()) - set(names):
        parser.error(f"no part is called {min(unknown)}; choose from: {' '.join(names)}")

    def git(*words):
        return subprocess.check_output(["git", *words], cwd=ROOT, text=True).strip()

    if changes := git("status", "--porcelain"):
        parser.error(f"results are recorded by commit, so commit or remove these changes first:\n{changes}")
    commit, folder = git("rev-parse", "--short=8", "HEAD"), ROOT / "build" / "release-check"
    folder.mkdir(parents=True, exist_ok=True)
    try:
        for name in options.only or names:
            run_part(folder, name, commit, [".ci/run"] if name == GATE else ["make", f"extended-{name}"])
    except KeyboardInterrupt:
        print("Interrupted. Repeat the command to resume.")
    lines, has_passed = summarize([load_part(folder, name) for name in names], commit)
    print(*lines, sep="\n")
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
