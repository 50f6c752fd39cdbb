"""The loop that asks what to do with a list of runs or of skipped occurrences: for all, for some, or for each."""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Generic, NamedTuple, Protocol, TypeVar

from fencepost.cli.output import Part, Table, Warn
from fencepost.cli.recover.dialog import LATER, SOME, format_numbers
from fencepost.cli.recover.queued_work import await_trial, describe_trial, is_unfinished, warn_of_missing_workers
from fencepost.cli.recover.session import Session
from fencepost.models.resolutions import DONE, NOT_NEEDED, Outcome, outcome_text
from fencepost.models.runs import ShowForm

T = TypeVar("T")

MAX_PREVIEWED: Final = 10
"""A longer list is printed in full only when the person chooses from it, or answers for all of it."""
RUN: Final = "run"
EACH: Final = "each"
WAIT: Final = "wait"
UNNEEDED: Final = "unneeded"
"""Not "not needed": an "n" for "no, it was not done" would then drop the work."""
_OUTCOMES: Final[Mapping[str, Outcome]] = {DONE: DONE, UNNEEDED: NOT_NEEDED}
_DEFINITIONS: Final = {
    "original": "what the run was created with",
    "current": "what the schedule has now, which may be a repair or may be other work",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Item(Generic[T]):
    """A row of a question, as it was read.

    Attributes:
        number: stays the same while others are answered, because the person may have noted it.
        version: changes whenever an earlier answer must not be used.
        count: of the occurrences that it stands for.
        cautions: sentences that are shown before any answer.
        obstacle: why no answer can run it, and the next command.
        is_edited: it can run under either of two definitions.
        runs_alone: an answer for a group cannot run it.
        is_surplus: it would have been an extra run in its period, after a change of the schedule's times.
    """

    number: int
    work: T
    cells: Sequence[str]
    version: Hashable
    count: int = 1
    cautions: Sequence[str] = ()
    obstacle: Sequence[Part] = ()
    is_edited: bool = False
    runs_alone: bool = False
    is_surplus: bool = False


class Answer(NamedTuple):
    """A confirmed answer.

    Attributes:
        outcome: None to run the work.
        current: run it under its schedule's current definition.
    """

    outcome: Outcome | None
    because: str
    current: bool = False


class Topic(Protocol[T]):
    """A numbered list of similar work."""

    headings: tuple[str, ...]
    run_help: str

    def fetch(self, numbers: Sequence[int]) -> list[Item[T]]:
        """Read those that still need an answer, and report what became of the others."""

    def introduce(self, items: Sequence[Item[T]]) -> Iterator[Part]:
        """Yield a headline, and then what precedes the list, or replaces a list of one."""

    def pools_of(self, items: Sequence[Item[T]]) -> list[str]:
        """Return the pools in which these would run."""

    def describe_change(self, old: Item[T], new: Item[T]) -> str:
        """Return a sentence on why their versions differ."""

    def send(self, items: Sequence[Item[T]], answer: Answer) -> list[int]:
        """Act on an answer, and return the numbers for which it came too late."""


def ask(session: Session, topic: Topic[T], numbers: Sequence[int]) -> None:
    """Ask until each of these is answered, left for later or settled by someone else."""
    trial_ids: Sequence[str] = ()
    while numbers:
        trial = await_trial(session, trial_ids)  # first, because its result can change the advice for the others
        if not (items := topic.fetch(numbers)):
            return
        alike = [each for each in items if _choices_key(each) == _choices_key(items[0])]
        others = [each.number for each in items if _choices_key(each) != _choices_key(items[0])]
        queued_before = len(session.queued_runs)
        numbers = sorted([*_ask_once(session, topic, alike, trial), *others])
        if queued := session.queued_runs[queued_before:]:
            trial_ids = queued if len(queued) <= MAX_PREVIEWED else ()


def _choices_key(item: Item[T]) -> Hashable:
    return bool(item.obstacle), item.is_edited, item.runs_alone, item.is_surplus


def _ask_once(session: Session, topic: Topic[T], items: Sequence[Item[T]], trial: Sequence[ShowForm]) -> list[int]:
    """Return the numbers about which to ask again. `trial` has the runs that the person queued before the rest."""
    dialog, numbers = session.dialog, [each.number for each in items]
    choice = _choose(session, topic, items, trial)
    if choice == WAIT:
        return numbers
    if choice == EACH:
        for number in numbers:
            ask(session, topic, [number])
        return []
    if choice != LATER and len(items) > MAX_PREVIEWED:
        dialog.show(*_list(topic, items, len(items)))
    if choice == SOME and (picked := dialog.pick(numbers)):
        ask(session, topic, sorted(picked))
        return [each for each in numbers if each not in picked]
    if choice not in {LATER, SOME} and (answer := _complete_answer(session, choice, items)):
        return _send_if_unchanged(session, topic, items, answer)
    dialog.show("Left for later.")
    if not session.is_operator:
        session.refer_to_operator()
    if items[0].obstacle:
        headline = next(iter(topic.introduce(items[:1])))  # the cautions do not name the work
        session.refer(headline, *items[0].cautions, *items[0].obstacle)
    return []


def _choose(session: Session, topic: Topic[T], items: Sequence[Item[T]], trial: Sequence[ShowForm]) -> str:
    """Show the work, and return the answer to the first question."""
    headline, *details = topic.introduce(items)
    session.present(headline, *details, *_list(topic, items, MAX_PREVIEWED), *_describe_obstacles(items))
    choices = _choices(session, topic, items)
    notices = list(describe_trial(session, trial))
    if RUN in choices:
        notices += warn_of_missing_workers(session, topic.pools_of(items))
    if notices:
        session.dialog.show("", *notices)
    if is_unfinished(trial):
        choices[WAIT] = "wait longer for the work that you have just queued"
    return session.dialog.choose(_question(items), choices, headline)


def _question(items: Sequence[Item[T]]) -> str:
    if items[0].is_surplus:  # "Was it done?" would be answered for the run at the old time
        return "Was this extra run needed?" if len(items) == 1 else f"Were these {_count(items)} extra runs needed?"
    return "Was it done?" if len(items) == 1 else f"Were these {_count(items)} done?"


def _count(items: Sequence[Item[T]]) -> int:
    return sum(each.count for each in items)


def _list(topic: Topic[T], items: Sequence[Item[T]], limit: int) -> Iterator[Part]:
    """Yield the first rows, and then the cautions of all rows, so that no list pushes them off the screen."""
    if len(items) > 1:
        yield from ("", Table(("#", *topic.headings), [(each.number, *each.cells) for each in items[:limit]]))
    if len(items) > limit:
        yield f"and {len(items) - limit} more, which are listed before you confirm."
    numbers_by_caution: dict[str, list[int]] = {}
    for item in items:
        for caution in dict.fromkeys(item.cautions):
            numbers_by_caution.setdefault(caution, []).append(item.number)
    if numbers_by_caution:
        yield from ("", "Fencepost cannot see the effects, so check before you answer:")
    for caution, numbers in numbers_by_caution.items():
        which = "" if len(numbers) == len(items) else f"#{format_numbers(numbers)}: "
        yield Warn(f"- {which}{caution}")


def _describe_obstacles(items: Sequence[Item[T]]) -> Iterator[Part]:
    first = items[0]
    if first.obstacle:
        yield from ("", *first.obstacle)
    if any(each.obstacle != first.obstacle for each in items):
        yield f'That is for #{first.number}. Choose "{EACH}" to see the others.'


def _choices(session: Session, topic: Topic[T], items: Sequence[Item[T]]) -> dict[str, str]:
    first, is_group = items[0], len(items) > 1
    choices = {DONE: "yes; record that, and run nothing"}
    if not session.is_operator:
        session.dialog.show("", "If it was not done, leave it for later: only an operator can run it again.")
    elif not first.obstacle and not (first.runs_alone and is_group):
        choices[RUN] = topic.run_help
    choices[UNNEEDED] = "it is not needed; record that, and run nothing"
    if first.is_surplus:
        choices[DONE] = "yes, and it was done by other means; record that, and run nothing"
        choices[UNNEEDED] = "no, the run at the old time is enough; record that, and run nothing"
    if is_group:
        choices |= {SOME: "answer for only some of them", EACH: "see them one at a time"}
    if RUN in choices and len(items) > MAX_PREVIEWED:
        choices[SOME] += ", such as one to try before you run all"
    return choices


def _complete_answer(session: Session, choice: str, items: Sequence[Item[T]]) -> Answer | None:
    """Ask for the definition, the reason and a group's count; None for later."""
    dialog, outcome, definition = session.dialog, _OUTCOMES.get(choice), None
    if choice == RUN and items[0].is_edited:
        definition = dialog.choose("Which definition is right for this work?", _DEFINITIONS)
        if definition == LATER:
            return None
    prompts = {
        DONE: "How do you know that it was done?",
        RUN: "How do you know that it is safe to run?",
        UNNEEDED: "Why is it not needed?",
    }
    if (because := dialog.ask_text(prompts[choice])) is None:
        return None
    purpose = "run all of them" if outcome is None else f"record all of them as {outcome_text(outcome)}"
    if _count(items) > 1 and not dialog.confirm(str(_count(items)), purpose):
        return None
    return Answer(outcome, because, current=definition == "current")


def _send_if_unchanged(session: Session, topic: Topic[T], shown: Sequence[Item[T]], answer: Answer) -> list[int]:
    """A resolution has no mark, and a mark does not cover every caution, so compare the work itself first."""
    before = {each.number: each for each in shown}
    current = topic.fetch(list(before))
    changes = [line for each in current for line in _describe_changes(topic, before[each.number], each)]
    if len(current) == len(shown) and not changes:
        return topic.send(shown, answer)
    notice = Warn("Your answer was not used, because the work changed while you were answering.")
    session.dialog.show(*dict.fromkeys(changes), notice)
    return [each.number for each in current]


def _describe_changes(topic: Topic[T], old: Item[T], new: Item[T]) -> Iterator[str]:
    if new.version != old.version:
        yield topic.describe_change(old, new)
    yield from (f"New: {caution}" for caution in new.cautions if caution not in old.cautions)
