"""Asks a person questions. An empty answer never changes anything."""

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from fencepost.cli.output import Part, Warn
from fencepost.runner.management.api.plain_line import is_one_plain_line

LATER: Final = "later"
QUIT: Final = "quit"
SOME: Final = "some"
MAX_TEXT_CHARS: Final = 500
"""The limit of `because`, which is the lowest of any text in the audit log."""
_NOT_TEXT: Final = frozenset({"name", "text", "y", "yes", "n", "no", "d", "r"})
"""The placeholders of printed commands, and answers to another question."""
_NUMBERS: Final = re.compile(r"([0-9]{1,6})(?:-([0-9]{1,6}))?")


class Quit(Exception):
    """The person wants no further questions."""


@dataclass(frozen=True, slots=True)
class Dialog:
    """A terminal. Every question may raise `Quit`.

    Attributes:
        read_line: prints a prompt, and returns a line that was typed after it; None at the end of the input.
        pause: waits for a number of seconds.
    """

    write: Callable[[Sequence[Part]], None]
    read_line: Callable[[str], str | None]
    pause: Callable[[float], None]

    def show(self, *parts: Part) -> None:
        self.write(parts)

    def choose(self, question: str, choices: Mapping[str, str], subject: Part | None = None) -> str:
        """Return `LATER` or a key of `choices`, which maps words with distinct initials to their explanations.

        Args:
            subject: printed directly above the prompt, because the top of a long question scrolls away.
        """
        offered = {**choices, LATER: "change nothing now (or press Enter)", QUIT: "go to the summary"}
        self.show("", *(f"  {word[0]}  {word}: {explanation}" for word, explanation in offered.items()))
        if subject is not None:
            self.show("", subject)
        initials = ",".join(word[0] for word in offered)
        while typed := self._ask(f"{question} [{initials}] ").lower():
            # No other prefix counts: "no" must not be taken for "not needed".
            if chosen := next((word for word in choices if typed in {word, word[0]}), None):
                return chosen
            self.show(Warn(f"Type one of the letters {initials}."))
        return LATER

    def ask_text(self, prompt: str) -> str | None:
        """Return a line for the audit log; None for later."""
        self.show("At the next question, an empty line discards your answer.")
        while typed := self._ask(f"{prompt} "):
            if typed.lower() in _NOT_TEXT:
                self.show(Warn("This goes into the audit log, so use your own words. Enter leaves it for later."))
            elif len(typed) > MAX_TEXT_CHARS or not is_one_plain_line(typed):
                self.show(Warn(f"Type at most {MAX_TEXT_CHARS} characters, without tabs or arrow keys."))
            else:
                return typed
        return None

    def confirm(self, expected: str, purpose: str) -> bool:
        """Return whether the person typed `expected`."""
        while typed := self._ask(f"Type {expected} to {purpose}: ").lower():
            if typed == expected:
                return True
            if typed in {"n", "no"}:
                break
            self.show(Warn(f"That is not {expected}. Enter leaves it for later."))
        return False

    def pick(self, numbers: Collection[int]) -> set[int]:
        """Return some of the numbers of a list; none for later."""
        while typed := self._ask("Which ones? Give numbers from the # column, such as 1,3-5: "):
            if picked := _parse_numbers(typed, numbers):
                return picked
            self.show(Warn(f"The list has the numbers {format_numbers(numbers)}."))
        return set()

    def _ask(self, prompt: str) -> str:
        """Return the answer; empty for later. A "q" at a request for evidence must not be recorded as evidence."""
        line = self.read_line(prompt)
        typed = QUIT if line is None else line.strip()
        if typed.lower() in {QUIT, QUIT[0]}:
            raise Quit
        return "" if typed.lower() in {LATER, LATER[0]} else typed


def _parse_numbers(text: str, numbers: Collection[int]) -> set[int] | None:
    """Read numbers and ranges; None unless each of them, and both ends of each range, is among `numbers`."""
    picked: set[int] = set()
    for word in text.replace(",", " ").split():
        if (match := _NUMBERS.fullmatch(word)) is None:
            return None
        first, last = int(match[1]), int(match[2] or match[1])
        if first > last or first not in numbers or last not in numbers:
            return None
        picked.update(each for each in numbers if first <= each <= last)
    return picked


def format_numbers(numbers: Iterable[int]) -> str:
    """Return the form that `Dialog.pick` reads, such as `1, 3-5`."""
    ranges = []
    for _, consecutive in groupby(enumerate(sorted(numbers)), key=lambda pair: pair[1] - pair[0]):
        first, *rest = (number for _, number in consecutive)
        ranges.append(f"{first}-{rest[-1]}" if rest else str(first))
    return ", ".join(ranges)
