"""An operator who pastes every command that runs work and has no caution, at once or much later.

It reads only text, as a person does. Its script reads JSON.
"""

import re
import shlex

from tests.explore.simulate.operations.timetable import seconds
from tests.explore.simulate.pairs.oracle import DEPENDANT, UNFINISHED, UNKNOWN
from tests.explore.simulate.pairs.project import NAMESPACE
from tests.explore.simulate.pairs.resolving import MAX_BACKFILLED, MAX_PRINTED
from tests.support.item_commands import unmarked_command_of

_COMMAND = re.compile(r"fencepost (?:rerun|backfill|redeliver|trigger) [^`\n]+")
_SUBJECT = re.compile(r"[0-9a-f-]{36}|\w/\w|--namespace|--host")
"""Distinguishes a command from the mention of an option, or one with a placeholder."""
_CAUTION = re.compile(
    r"\bmay\b(?! have run, but)|\bprobably\b|\bwhose \w+ run\b|\bcheck (that|which)\b|\bthe old definition\b|^caution:"
)
_OUTDATED = "is out of date"
MAX_PASTED = 50
"""A wrong clock can leave a thousand items, and each paste reads the whole history."""
FRESH_S = 3
"""For how long the output of the operator's last command counts as advice."""


def offers(text):
    """Yield each command in a text, and whether a caution precedes it.

    A caution is in the command's own line. It is also in the lines above if the command has only a label before it, or
    is in a row: those are the line before, and the rest of the verdict and rows to which that line belongs.
    """
    above = ""
    for line in text.splitlines():
        start, is_row = 0, line.startswith("- ")
        for match in _COMMAND.finditer(line):
            before, start = line[start : match.start()], match.end()
            looks_up = is_row or not before.endswith("`")
            is_cautioned = _CAUTION.search(before) or (looks_up and _CAUTION.search(above))
            if _SUBJECT.search(match[0]):
                yield match[0].strip(), bool(is_cautioned)
        above = f"{above}\n{line}" if is_row else line


class Paster:
    """Collects advice from the CLI and the pages, and then pastes all of it without looking again."""

    def __init__(self, scenario):
        self._scenario, self._oracle, self._interfaces = scenario, scenario.oracle, scenario.interfaces
        self._last_output, self._pages_seen = [], 0
        self._kept = {}  # an ordered set

    def changed(self, output):
        """Record what a change has printed. Earlier output and pages may now be out of date."""
        self._last_output = [(self._scenario.cluster.now_s(), text) for text in output]
        self._pages_seen = len(self._scenario.pager.pages)

    def keep(self, texts):
        """Remember the commands without a caution in these texts for the rest of the plan."""
        self._kept |= self._safe_commands(texts)

    def kept_commands(self):
        """Return every command that was ever printed or paged without a caution."""
        self.keep(page.text for page in self._scenario.pager.pages)
        return list(self._kept)

    async def paste(self, span):
        """`span` is the options that select recent occurrences."""
        scenario = self._scenario
        texts = [text for at_s, text in self._last_output if abs(scenario.cluster.now_s() - at_s) <= FRESH_S]
        texts += [page.text for page in scenario.pager.pages[self._pages_seen :]]
        answers = await self.read(span)
        texts += answers
        cautioned = {line for text in texts for line, warns in offers(text) if warns}
        self._oracle.counts["pastes: commands with a caution"] += len(cautioned)
        fresh = self._safe_commands(answers)
        for line in list(self._safe_commands(texts))[:MAX_PASTED]:
            outcome = await self.paste_line(line)
            is_refused = line in fresh and _is_outdated(outcome)
            self._oracle.require(not is_refused, f"invariant 34: a fresh command was out of date: {line}")
            if outcome.succeeded:
                fresh = {}  # the other commands may cover the same work

    async def run_script(self):
        """Run the command of each item whose `may_have_run` is false, as a script does that ignores cautions and marks."""
        listed = await self._interfaces.command("runs --outstanding --json")
        rows = [each for each in listed.value or () if unmarked_command_of(each["outstanding"])]
        lines = [unmarked_command_of(each["outstanding"]) for each in rows]
        self._oracle.require(len(set(lines)) == len(lines), f"invariant 34: a list has a command twice: {lines}")
        for row, line in zip(rows, lines, strict=True):
            if not (row["outstanding"]["may_have_run"] or self._is_long(line)):
                self._oracle.counts["pastes: by the script"] += 1
                await self.paste_line(line)

    def _safe_commands(self, texts):
        found = (each for text in texts for each in offers(text))
        return dict.fromkeys(line for line, warns in found if not warns and not self._is_long(line))

    async def read(self, span):
        """Return what the CLI prints now about past work."""
        scenario, intent, texts = self._scenario, self._oracle.intent, []
        runs = (await scenario.read_history()).runs.values()
        questions = [["status"], ["runs", "--outstanding"]]
        questions += [
            ["why", f"{NAMESPACE}/{name}", *span] for name in (intent.name, *[DEPENDANT] * intent.has_dependant)
        ]
        questions += [["show", each["run_id"]] for each in runs if each["state"] != "Succeeded"][-MAX_PRINTED:]
        for words in questions:
            texts += (await self._interfaces.command(*words)).output
        return texts

    def _is_long(self, line):
        times_s = [seconds(each) for each in re.findall(r"--(?:from|to) (\S+)", line)]
        return times_s and times_s[-1] - times_s[0] >= MAX_BACKFILLED * self._oracle.intent.timetable.period_s

    async def paste_line(self, line):
        _, verb, *words = shlex.split(line)
        unfinished = (await self._scenario.read_history()).unfinished(UNFINISHED)
        outcome = await self._interfaces.command(verb, *words)
        self._oracle.counts["pastes: out of date"] += _is_outdated(outcome)
        for work, row in (await self._scenario.read_history()).runs.items():
            if work in unfinished or row["state"] not in UNFINISHED or row["run_id"] not in str(outcome.value):
                continue
            self._oracle.counts[f"pastes: {verb}"] += 1
            self._oracle.requested(verb, work, {UNKNOWN} if verb == "rerun" else (), is_marked="--as-of" in words)
            if verb == "trigger":
                self._oracle.periods.triggered(work)
            self._oracle.periods.pasted(line, work, unfinished)
        return outcome


def _is_outdated(outcome):
    return _OUTDATED in str(outcome.error) or any(_OUTDATED in each for each in outcome.output)
