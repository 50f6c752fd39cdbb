"""Asks a person questions. An empty answer never changes anything."""

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import Final, Self

from fencepost.cli.output import Part, Verbatim, Warn
from fencepost.cli.recover.prompts import Kind, Prompt, Subject
from fencepost.cli.recover.screens import Screen, in_full, shortened
from fencepost.runner.management.api.plain_line import is_one_plain_line

LATER: Final = "later"
QUIT: Final = "quit"
RUN: Final = "run"
SOME: Final = "some"
EACH: Final = "each"
YES: Final = "yes"
NO: Final = "no"
INFO: Final = "info"
HELP: Final = "?"
_INFO_LINE: Final = f"  {INFO[0]}  {INFO}: show all details"
MAX_TEXT_CHARS: Final = 500
"""The limit of `because`, which is the lowest of any text in the audit log."""
_NOT_TEXT: Final = frozenset({"name", "text", "y", "yes", "n", "no", "d", "r"})
"""The placeholders of printed commands, and answers to another question."""
_RETRACTIONS: Final = frozenset({"cancel", "back", "abort", "stop", "undo", "exit"})
"""What a person types to take an answer back."""
_NUMBERS: Final = re.compile(r"([0-9]{1,6})(?:-([0-9]{1,6}))?")


class Quit(Exception):
    """The person wants no further questions."""


@dataclass(frozen=True, slots=True)
class Dialog:
    """A terminal. Every question may raise `Quit`.

    Attributes:
        read_line: prints a prompt's text, and returns a line that was typed after it; None at the end of the input.
        pause: waits for a number of seconds.
        fits: returns whether the terminal can show all of a page at once.
        subjects: of its prompts.
        explained: by key, the line of the menu that was printed last. It is repeated only on request.
    """

    write: Callable[[Sequence[Part]], None]
    read_line: Callable[[Prompt], str | None]
    pause: Callable[[float], None]
    fits: Callable[[Sequence[Part]], bool] = lambda _: True
    subjects: Sequence[Subject] = ()
    explained: dict[str, Part] = field(default_factory=dict)

    def about(self, subjects: Iterable[Subject]) -> Self:
        return replace(self, subjects=tuple(subjects))

    def show(self, *parts: Part) -> None:
        self.write(parts)

    def choose(
        self, kind: Kind, question: str, choices: Mapping[str, str], screen: Screen = (), reminder: Part | None = None
    ) -> str:
        """Return `LATER` or a key of `choices`, which maps words with distinct initials to their explanations.

        Args:
            screen: what is known. Its details are behind a key if the terminal has no room for them.
            reminder: names the work directly above the prompt, if the top of the screen scrolls away.
        """
        page, menu = in_full(screen), self._unexplained(_list_choices(choices))
        if not self.fits([*page, "", *menu, question]):
            page = shortened(screen, lambda parts: self.fits([*parts, "", *menu, _INFO_LINE, question]))
        while True:
            has_info = page != in_full(screen)
            parts = [*page, "", *menu, *[_INFO_LINE] * has_info]
            if reminder is not None and not self.fits([*parts, question]):
                parts += ["", reminder]
            self.show("", *parts)
            chosen = self._read_choice(kind, question, choices, has_info=has_info)
            if chosen != INFO:
                return chosen
            page = in_full(screen)

    def _unexplained(self, lines: Mapping[str, Part]) -> list[Part]:
        """Return the lines whose key is new, or meant something else at its last question."""
        new = {key: line for key, line in lines.items() if self.explained.get(key) != line}
        self.explained.update(new)
        return list(new.values())

    def _read_choice(self, kind: Kind, question: str, choices: Mapping[str, str], *, has_info: bool) -> str:
        words = [*choices, *[INFO] * has_info]
        initials = ",".join(word[0] for word in (*words, LATER, QUIT, HELP))
        while typed := self._ask(kind, f"{question} [{initials}] ", words).lower():
            # No other prefix counts: "no" must not be taken for "not needed".
            if chosen := next((word for word in words if typed in {word, word[0]}), None):
                return chosen
            self.show(*([] if typed == HELP else [Warn(f"Type one of {initials}.")]), *_list_choices(choices).values())
        return LATER

    def ask_text(self, kind: Kind, question: str) -> str | None:
        """Return a line for the audit log; None for later."""
        if hint := self._unexplained({"": "Whenever you are asked for text, an empty line discards your answer."}):
            self.show(*hint)
        while typed := self._ask(kind, f"{question} "):
            if typed.lower().rstrip(".!") in _RETRACTIONS:
                break
            if typed.lower() in _NOT_TEXT:
                self.show(Warn("This goes into the audit log, so use your own words. Enter leaves it for later."))
            elif len(typed) > MAX_TEXT_CHARS or not is_one_plain_line(typed):
                self.show(Warn(f"Type at most {MAX_TEXT_CHARS} characters, without tabs or arrow keys."))
            else:
                return typed
        return None

    def ask_confirmation(self, expected: str, purpose: str) -> str:
        """Ask once for `expected`, and return what was typed; empty for later."""
        return self._ask(Kind.CONFIRMATION, f"Type {expected} to {purpose}: ", [expected]).lower()

    def confirm(self, expected: str, purpose: str) -> bool:
        """Return whether the person typed `expected`. A typing error does not cost them their evidence."""
        while typed := self.ask_confirmation(expected, purpose):
            if typed == expected:
                return True
            if typed in {NO, NO[0], *_RETRACTIONS}:
                break
            self.show(Warn(f"That is not {expected}. Enter leaves it for later."))
        return False

    def pick(self) -> set[int]:
        """Return the numbers of some of the subjects; none for later."""
        numbers = {each.number for each in self.subjects}
        while typed := self._ask(Kind.NUMBERS, "Which ones? Give numbers from the # column, such as 1,3-5: "):
            if picked := _parse_numbers(typed, numbers):
                return picked
            self.show(Warn(f"The list has the numbers {format_numbers(numbers)}."))
        return set()

    def _ask(self, kind: Kind, text: str, choices: Sequence[str] = ()) -> str:
        """Return the answer; empty for later. A "q" at a request for evidence must not be recorded as evidence."""
        line = self.read_line(Prompt(kind, self.subjects, text, choices))
        typed = QUIT if line is None else line.strip()
        if typed.lower() in {QUIT, QUIT[0]}:
            raise Quit
        return "" if typed.lower() in {LATER, LATER[0]} else typed


def _list_choices(choices: Mapping[str, str]) -> dict[str, Part]:
    others = f"  {LATER[0]}  {LATER} (or press Enter)    {QUIT[0]}  {QUIT}    {HELP}  show this menu again"
    lines = {word[0]: f"  {word[0]}  {word}: {explanation}" for word, explanation in choices.items()}
    return {**lines, HELP: Verbatim(others)}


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
