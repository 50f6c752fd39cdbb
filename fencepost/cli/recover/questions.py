"""The loop that asks what to do with a list of runs or of skipped occurrences: for all, for some, or for each."""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from fencepost.cli.output import Part, Table, Warn
from fencepost.cli.recover import started_dependants
from fencepost.cli.recover.dialog import EACH, LATER, NO, RUN, SOME, YES, Dialog, format_numbers
from fencepost.cli.recover.prompts import Answer, Kind, Subject
from fencepost.cli.recover.queued_work import await_trial, describe_trial, is_unfinished, warn_of_missing_workers
from fencepost.cli.recover.screens import Detail
from fencepost.cli.recover.session import Session
from fencepost.client.review import RUN_MEANS, STILL_WANTED, as_sentence
from fencepost.errors import Failure, NoResponse
from fencepost.models.outstanding.resolutions import (
    DONE,
    NOT_NEEDED,
    PARTLY,
    RESOLVE,
    Outcome,
    ResolveBody,
    outcome_text,
)
from fencepost.models.runs import ShowForm

MAX_PREVIEWED: Final = 10
"""A longer list is printed in full only when the person chooses from it, or answers for all of it."""
WAIT: Final = "wait"
UNNEEDED: Final = "unneeded"
"""Not "not needed": an "n" for "no, it was not done" would then drop the work."""
_CHECK_EACH: Final = (
    f'Fencepost cannot see the effects, so check every row. If they differ, choose "{SOME}" or "{EACH}".'
)
_OUTCOMES: Final[Mapping[str, Outcome]] = {DONE: DONE, UNNEEDED: NOT_NEEDED}
_DEFINITIONS: Final = {
    "original": "what the run was created with",
    "current": "what the schedule has now, which may be a repair or may be other work",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Item[T]:
    """A row of a question, as it was read.

    Attributes:
        version: changes whenever an earlier answer must not be used.
        count: of the occurrences that it stands for.
        verdict: as a sentence.
        cautions: its evidence, and whatever else is shown before any answer.
        obstacle: why no answer can run it, and the next command.
        awaits_run: an unfinished run that may do the same work, or start it. No answer can run it meanwhile.
        doubted: the dependants that its success starts, although another run may have done their work.
        canceller: the sentence on who cancelled it and why, if anyone did.
        is_edited: it can run under either of two definitions.
        is_partly_done: a person has reported that, so only an override runs it.
        stands_alone: it gets a question of its own.
        runs_alone: an answer for a group cannot run it.
    """

    subject: Subject
    work: T
    version: Hashable
    verdict: str
    count: int = 1
    cautions: Sequence[str] = ()
    obstacle: Sequence[Part] = ()
    awaits_run: str | None = None
    doubted: Sequence[str] = ()
    canceller: str | None = None
    is_edited: bool = False
    is_partly_done: bool = False
    stands_alone: bool = False
    runs_alone: bool = False

    @property
    def number(self) -> int:
        """It stays the same while others are answered, because the person may have noted it."""
        return self.subject.number

    @property
    def all_cautions(self) -> list[str]:
        return list(dict.fromkeys(filter(None, (self.canceller, *self.cautions))))


class Topic[T](Protocol):
    """A numbered list of similar work."""

    headings: tuple[str, ...]

    def fetch(self, numbers: Sequence[int]) -> list[Item[T]]:
        """Read those that still need an answer, and report what became of the others."""

    def cells(self, item: Item[T]) -> Sequence[str]:
        """Return its row under the `headings`."""

    def headline(self, items: Sequence[Item[T]]) -> Part:
        """Return a sentence that names the work and what became of it."""

    def introduce(self, items: Sequence[Item[T]]) -> Iterator[Part | Detail]:
        """Yield what precedes the list, or replaces a list of one."""

    def describe_partly(self, item: Item[T]) -> str:
        """Return the name of work that is partly done, and how to finish it."""

    def pools_of(self, items: Sequence[Item[T]]) -> list[str]:
        """Return the pools in which these would run."""

    def describe_change(self, old: Item[T], new: Item[T]) -> str:
        """Return a sentence on why their versions differ."""

    def send(self, items: Sequence[Item[T]], answer: Answer) -> list[int]:
        """Act on an answer, and return the numbers for which it came too late."""


def ask[T](session: Session, topic: Topic[T], numbers: Sequence[int]) -> None:
    """Ask until each of these is answered, left for later or settled by someone else."""
    trial_ids: Sequence[str] = ()
    while numbers:
        trial = await_trial(session, trial_ids)  # first, because its result can change the advice for the others
        items = [each for each in topic.fetch(numbers) if each.subject.key not in session.partly_done]
        if not items:
            return
        alike = [each for each in items if _choices_key(each) == _choices_key(items[0])]
        others = [each.number for each in items if _choices_key(each) != _choices_key(items[0])]
        queued_before = len(session.queued_runs)
        numbers = sorted([*_ask_once(session, topic, alike, trial), *others])
        if queued := session.queued_runs[queued_before:]:
            trial_ids = queued if len(queued) <= MAX_PREVIEWED else ()


def _choices_key[T](item: Item[T]) -> Hashable:
    if item.stands_alone:
        return item.number
    is_blocked = bool(item.obstacle), bool(item.awaits_run)
    return item.verdict, is_blocked, item.canceller, item.is_edited, item.runs_alone


def _ask_once[T](session: Session, topic: Topic[T], items: Sequence[Item[T]], trial: Sequence[ShowForm]) -> list[int]:
    """Return the numbers about which to ask again. `trial` has the runs that the person queued before the rest."""
    dialog, numbers = session.dialog.about(each.subject for each in items), [each.number for each in items]
    choice = _choose(session, dialog, topic, items, trial)
    if choice == RUN:
        doubts = [(each.subject, name) for each in items for name in each.doubted]
        choice = started_dependants.ask(session, doubts, is_group=len(items) > 1)
    if choice == started_dependants.ASK_AGAIN:
        return numbers
    if choice == WAIT:
        await_trial(session, sorted({each.awaits_run for each in items if each.awaits_run})[:MAX_PREVIEWED])
        return numbers
    if choice == EACH:
        for number in numbers:
            ask(session, topic, [number])
        return []
    if choice != LATER and len(items) > MAX_PREVIEWED:
        dialog.show(*_list(topic, items, len(items)))
    if choice == SOME and (picked := dialog.pick()):
        ask(session, topic, sorted(picked))
        return [each for each in numbers if each not in picked]
    if choice not in {LATER, SOME}:
        return _answer(session, dialog, topic, items, choice)
    return _leave_for_later(session, topic, items)


def _answer[T](session: Session, dialog: Dialog, topic: Topic[T], items: Sequence[Item[T]], choice: str) -> list[int]:
    """Complete, confirm and send an answer. Return the numbers about which to ask again."""
    if choice == PARTLY:
        advice = topic.describe_partly(items[0])
        session.partly_done[items[0].subject.key] = advice
        if run_id := items[0].subject.run_id:
            _record_partly(session, dialog, items[0].subject.schedule, run_id)
        dialog.show(f"Nothing was run. {advice}")
        return []
    answer = _complete_answer(dialog, choice, items)
    if answer is None or (confirmation := _confirm(dialog, items, answer)) == LATER:
        return _leave_for_later(session, topic, items)
    if confirmation == YES:
        return _send_if_unchanged(session, topic, items, answer)
    dialog.show(Warn("That was not the confirmation, so nothing was run."))
    return [each.number for each in items]


def _record_partly(session: Session, dialog: Dialog, name: str, run_id: str) -> None:
    """Store the answer in the cluster, so that the next call and the console show it."""
    if (because := dialog.ask_text(Kind.REASON, "Which part was done?")) is None:
        dialog.show(Warn("Your answer was not recorded, so the next call will not know of it."))
        return
    try:
        with session.changing(f"your answer for run {run_id}"):
            session.client.change(RESOLVE.call(ResolveBody(run_id, PARTLY)), session.new_key(), because)
            session.record(f"Recorded as partly done: {name} (run {run_id}).")
    except NoResponse:
        raise
    except Failure as refusal:
        dialog.show(Warn(f"Your answer was not recorded, so tell your colleagues. {as_sentence(refusal.summary)}"))


def _leave_for_later[T](session: Session, topic: Topic[T], items: Sequence[Item[T]]) -> list[int]:
    session.dialog.show("Left for later.")
    if not session.is_operator:
        session.refer_to_operator()
    if items[0].is_partly_done:
        session.partly_done[items[0].subject.key] = topic.describe_partly(items[0])
    elif items[0].obstacle:  # the cautions do not name the work
        session.refer(topic.headline(items[:1]), items[0].verdict, *items[0].all_cautions, *items[0].obstacle)
    return []


def _choose[T](
    session: Session, dialog: Dialog, topic: Topic[T], items: Sequence[Item[T]], trial: Sequence[ShowForm]
) -> str:
    """Show the work, and return the answer to the first question."""
    headline, choices = topic.headline(items), _choices(session, items)
    screen = [session.take_heading(), headline, *topic.introduce(items)]
    screen += [*_list(topic, items, MAX_PREVIEWED), *_describe_obstacles(items), *describe_trial(session, trial)]
    if RUN in choices:
        screen += warn_of_missing_workers(session, topic.pools_of(items))
    if len(items) > 1 and items[0].all_cautions:
        screen.append(_CHECK_EACH)
    if not session.is_operator:
        screen.append("If it was not done, leave it for later: only an operator can run it again.")
    if items[0].awaits_run:
        choices[WAIT] = "wait for the unfinished run, and ask again"
    elif is_unfinished(trial):
        choices[WAIT] = "wait longer for the work that you have just queued"
    question = "Was it done?" if len(items) == 1 else f"Were these {_count(items)} done?"
    return dialog.choose(Kind.DONE, question, choices, screen, headline)


def _count[T](items: Sequence[Item[T]]) -> int:
    return sum(each.count for each in items)


def _list[T](topic: Topic[T], items: Sequence[Item[T]], limit: int) -> Iterator[Part]:
    """Yield the first rows, and then the verdict and cautions of all rows, so that no list pushes them off the screen."""
    if len(items) > 1:
        yield from ("", Table(("#", *topic.headings), [(each.number, *topic.cells(each)) for each in items[:limit]]))
    if len(items) > limit:
        yield f"and {len(items) - limit} more, which are listed before you confirm."
    numbers_by_caution: dict[str, list[int]] = {}
    for item in items:
        for caution in item.all_cautions:
            numbers_by_caution.setdefault(caution, []).append(item.number)
    yield items[0].verdict if len(items) == 1 else f"For each: {items[0].verdict}"
    for caution, numbers in numbers_by_caution.items():
        which = "" if len(numbers) == len(items) else f"#{format_numbers(numbers)}: "
        yield Warn(f"- {which}{caution}")


def _describe_obstacles[T](items: Sequence[Item[T]]) -> Iterator[Part]:
    first = items[0]
    yield from first.obstacle
    if any(each.obstacle != first.obstacle for each in items):
        yield f'That is for #{first.number}. Choose "{EACH}" to see the others.'


def _choices[T](session: Session, items: Sequence[Item[T]]) -> dict[str, str]:
    first, is_group = items[0], len(items) > 1
    choices = {DONE: "all of it was done; record that, and run nothing"}
    is_runnable = not first.obstacle and not first.awaits_run and not (first.runs_alone and is_group)
    if session.is_operator and is_runnable:
        choices[RUN] = f"{RUN_MEANS}; run it from the top, for its original time"
    if not is_group:
        choices[PARTLY] = "some of it was done; run nothing, and show how to finish it"
    choices[UNNEEDED] = "it is not needed; record that, and run nothing"
    if is_group:
        choices |= {SOME: "answer for only some of them, such as one to try first", EACH: "see them one at a time"}
    return choices


def _complete_answer[T](dialog: Dialog, choice: str, items: Sequence[Item[T]]) -> Answer | None:
    """Ask whether cancelled work is wanted, for the definition, and for the reason; None for later."""
    if choice == RUN and (canceller := items[0].canceller):
        wanted = {YES: "run it despite the cancellation", NO: "record it as not needed, and run nothing"}
        reply = dialog.choose(Kind.STILL_WANTED, STILL_WANTED, wanted, [Warn(canceller)])
        if reply == LATER:
            return None
        choice = RUN if reply == YES else UNNEEDED
    definition = None
    if choice == RUN and items[0].is_edited:
        definition = dialog.choose(Kind.DEFINITION, "Which definition is right for this work?", _DEFINITIONS)
        if definition == LATER:
            return None
    prompts = {
        DONE: "How do you know that it was done?",
        RUN: "How do you know that it is safe to run?",
        UNNEEDED: "Why is it not needed?",
    }
    if (because := dialog.ask_text(Kind.REASON, prompts[choice])) is None:
        return None
    return Answer(_OUTCOMES.get(choice), because, current=definition == "current")


def _confirm[T](dialog: Dialog, items: Sequence[Item[T]], answer: Answer) -> str:
    """Return `YES`, `LATER`, or `NO` to go back to the question."""
    count = _count(items)
    if answer.outcome is not None:  # it can be undone
        purpose = f"record all of them as {outcome_text(answer.outcome)}"
        return YES if count == 1 or dialog.confirm(str(count), purpose) else LATER
    if count > 1:
        expected, purpose = str(count), "run all of them"
    elif items[0].all_cautions:
        expected, purpose = RUN, f"start {items[0].subject.schedule}"
    else:
        return YES
    if typed := dialog.ask_confirmation(expected, f"{purpose}, or anything else to go back"):
        return YES if typed == expected else NO
    return LATER


def _send_if_unchanged[T](session: Session, topic: Topic[T], shown: Sequence[Item[T]], answer: Answer) -> list[int]:
    """A resolution has no mark, and a mark does not cover every caution, so compare the work itself first."""
    before = {each.number: each for each in shown}
    current = topic.fetch(list(before))
    changes = [line for each in current for line in _describe_changes(topic, before[each.number], each)]
    if len(current) == len(shown) and not changes:
        return topic.send(shown, answer)
    notice = Warn("Your answer was not used, because the work changed while you were answering.")
    session.dialog.show(*dict.fromkeys(changes), notice)
    return [each.number for each in current]


def _describe_changes[T](topic: Topic[T], old: Item[T], new: Item[T]) -> Iterator[str]:
    if new.version != old.version:
        yield topic.describe_change(old, new)
    known = {old.verdict, *old.all_cautions}
    yield from (f"New: {each}" for each in (new.verdict, *new.all_cautions) if each not in known)
