"""The third step: asks about skipped occurrences that have no run, and resolves or backfills them as answered."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from typing import Final, NamedTuple

from msgspec import UNSET

from fencepost.cli.output import Bad, Part, ShellCommand, Warn, parse_time
from fencepost.cli.recover import questions
from fencepost.cli.recover.prompts import Answer, Subject
from fencepost.cli.recover.questions import Item
from fencepost.cli.recover.run_details import describe_cited_runs
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.undecided import list_unconfirmed
from fencepost.cli.recover.wording import (
    DONE_MEANS,
    OVERRIDES,
    RESTORE_GUIDE,
    describe_answer,
    describe_undo,
)
from fencepost.cli.text import outstanding_text
from fencepost.client import api
from fencepost.client.chain_rules import doubted_dependants
from fencepost.client.formatting import plural
from fencepost.client.grouping import group_by
from fencepost.client.records import schedule_of
from fencepost.client.review import as_sentence, describe_awaited
from fencepost.errors import Failure, NoResponse
from fencepost.models.common import ActionForm
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.outstanding.outstanding_work import OutstandingForm
from fencepost.models.outstanding.resolutions import DONE, RESOLVE_RANGE, Outcome, ResolveRangeBody
from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.rerun.marks import OUTDATED
from fencepost.models.rerun.verdicts import MAY_HAVE_RUN, Assessment
from fencepost.models.runs import RangeForm
from fencepost.models.schedules import (
    BACKFILL_SCHEDULE,
    MAY_HAVE_RUN_REASONS,
    NOT_SUCCEEDED,
    REPEATS_MANUAL_RUN,
    BackfillBody,
    BackfillForm,
)
from fencepost.models.skip_reasons import describe_skip

MAX_LISTED: Final = 500
"""How many occurrences of one range can be run at a time. A schedule's queue holds twice as many."""


class Span(NamedTuple):
    """One occurrence of a skipped range, or several consecutive ones."""

    skip: RangeForm
    first: str
    last: str
    size: int = 1
    mark: str | None = None

    @property
    def times(self) -> str:
        return self.first if self.size == 1 else f"{self.first} to {self.last}"

    @property
    def label(self) -> str:
        return f"{plural(self.size, 'scheduled run')} of {schedule_of(self.skip)}, due {self.times}"

    @property
    def selector(self) -> str:
        """The arguments of a command that select it."""
        return f"{schedule_of(self.skip)} --from {self.first} --to {self.last}"

    def backfill(self) -> BackfillBody:
        name = self.skip.namespace, self.skip.schedule
        return BackfillBody(*name, first=self.first, last=self.last, include_skipped=True, mark=self.mark)

    def resolution(self, outcome: Outcome, *, unless_resolved: bool = False) -> ResolveRangeBody:
        name = self.skip.namespace, self.skip.schedule
        return ResolveRangeBody(
            *name, first=self.first, last=self.last, outcome=outcome, unless_resolved=unless_resolved
        )

    def forced_backfill(self) -> ActionForm:
        return ActionForm(
            verb="backfill",
            schedule=schedule_of(self.skip),
            first=self.first,
            last=self.last,
            include_skipped=True,
            force=True,
            mark=self.mark or UNSET,
        )

    def is_within(self, first: str, last: str) -> bool:
        return parse_time(first) <= parse_time(self.first) and parse_time(self.last) <= parse_time(last)


def ask_about_skips(session: Session, items: Sequence[DecisionForm]) -> None:
    """Ask about each schedule's ranges. Those behind a run that may still be running wait for the first step."""
    if not items:
        return
    if not session.is_operator:
        session.refer_to_operator()
        return
    blocking = {row.run_id for row in list_unconfirmed(session) if not row.released}
    for group in group_by(items, lambda each: each.group):
        ready = (each.skip for each in group if each.skip and each.skip.blocked_by not in blocking)
        spans = [span for each in ready for span in _divide(session, each)]
        upstream = next(iter(group[0].upstreams), "its upstream")
        questions.ask(session, SkipTopic(session, spans, upstream), range(1, len(spans) + 1))


def _divide(session: Session, skip: RangeForm) -> list[Span]:
    """Return a span for each occurrence whose time a backfill confirms, and one for any others."""
    head, rest = Span(skip, skip.scheduled_for, skip.scheduled_until, skip.count), []
    whole = [head]
    if skip.resolution:
        return whole
    try:
        if skip.count > MAX_LISTED:
            before = (parse_time(head.first) - timedelta(milliseconds=1)).isoformat()
            call = api.next_occurrences(
                namespace=skip.namespace, name=skip.schedule, after=before, count=MAX_LISTED + 1
            )
            times = [each.at for each in session.read(call)]
            if len(times) <= MAX_LISTED or parse_time(times[-1]) > parse_time(head.last):
                return whole
            rest = [Span(skip, times[-1], head.last, skip.count - MAX_LISTED)]
            head = Span(skip, head.first, times[-2], MAX_LISTED)
        preview = session.read(api.preview_backfill(head.backfill()))
    except NoResponse:
        raise
    except Failure:  # the question shows the refusal
        return whole
    repeats = (each.scheduled_for for each in preview.left if each.why == REPEATS_MANUAL_RUN)
    times = sorted([*preview.creates, *repeats], key=parse_time)
    return [*(Span(skip, at, at) for at in times), *rest] if len(times) == head.size else whole


def _lacks_upstream(preview: BackfillForm) -> bool:
    return {each.why for each in preview.left} == {NOT_SUCCEEDED}


def _describe_verdict(skip: RangeForm, doubt: Assessment) -> str:
    """Nothing started for a time that the overlap policy skipped, so name the only way in which its work can be done."""
    is_only_doubt = {(each.kind, each.dependants) for each in doubt.reasons} == {("overlapping", ())}
    if skip.reason == "overlap" and doubt.verdict == MAY_HAVE_RUN and is_only_doubt:
        return "It was not started, but its work may have run, wholly or in part, within another run."
    return doubt.describe()


class SkipTopic:
    """The `Topic` of a schedule's occurrences that were skipped for the same reason."""

    headings: tuple[str, ...] = ("DUE",)

    def __init__(self, session: Session, spans: Sequence[Span], upstream: str) -> None:
        self._session = session
        self._upstream = upstream
        self._spans = dict(enumerate(spans, 1))

    def _stretches(self, numbers: Iterable[int]) -> Iterator[tuple[Span, list[int]]]:
        """Join neighbors within one range. A request for a wider span would also cover work that is not listed."""
        stretches: list[list[int]] = []
        for number in numbers:
            span = self._spans[number]
            follows = bool(stretches) and stretches[-1][-1] == number - 1
            if follows and span.size == 1 and span.skip is self._spans[number - 1].skip:
                stretches[-1].append(number)
            else:
                stretches.append([number])
        for stretch in stretches:
            spans = [self._spans[number] for number in stretch]
            yield spans[0]._replace(last=spans[-1].last, size=sum(each.size for each in spans)), stretch

    def fetch(self, numbers: Sequence[int]) -> list[Item[Span]]:
        undecided = [each for span, stretch in self._stretches(numbers) for each in self._undecided(span, stretch)]
        return [item for span, stretch in self._stretches(undecided) for item in self._items(span, stretch)]

    def _undecided(self, span: Span, numbers: Sequence[int]) -> list[int]:
        """Return those that have no run, and no resolution other than the listed one, which a worker has contradicted."""
        preview = self._session.try_read(api.preview_resolution(span.resolution(DONE)))
        if isinstance(preview, Failure):
            self._session.refer(f"{span.label}, cannot be decided now: {preview}")
            return []
        contradicted = span.skip.resolution.outcome if span.skip.resolution else None
        parts = [each for each in preview.changed if each.replaces in {None, contradicted}]
        found = [n for n in numbers if any(self._spans[n].is_within(each.first, each.last) for each in parts)]
        for settled, _ in self._stretches(each for each in numbers if each not in found):
            self._session.dialog.show(f"Someone has run or resolved work among {settled.label}.")
        return found

    def _items(self, span: Span, numbers: Sequence[int]) -> Iterator[Item[Span]]:
        preview, obstacle = self._preview(span)
        cautions = [describe_awaited(preview.awaits_run)] if preview.awaits_run else []
        cautions += map(as_sentence, preview.other_warnings)
        if span.skip.resolution:
            cautions.append(f"It was {span.skip.resolution.summary}. Your answer replaces that resolution.")
        doubt = preview.assessment
        listed = self._fetch_outstanding(span) if obstacle and not _lacks_upstream(preview) else []
        if not preview.verdict and (known := listed[0] if listed else span.skip.outstanding):
            doubt = known.assessment  # a backfill that runs nothing has no verdict
        for each in listed:
            doubt = doubt.covering(each.assessment)
            cautions += filter(None, [f"{each.guidance} {each.next_step}".strip()])
            obstacle = [*obstacle, *outstanding_text.arguments(each)]
        cautions = [*doubt.rows, *describe_cited_runs(self._session, doubt.reasons, is_skipped=True), *cautions]
        if 0 < len(preview.creates) < span.size:
            cautions.append(f"Only {len(preview.creates)} of the {span.size} can be run: {', '.join(preview.creates)}.")
        for number in numbers:
            own = self._spans[number]._replace(mark=preview.mark or None)
            yield Item(
                subject=Subject(number, schedule_of(span.skip), None, own.first, own.last),
                work=own,
                version=own.mark,
                verdict=_describe_verdict(span.skip, doubt),
                count=own.size,
                cautions=cautions,
                obstacle=obstacle,
                awaits_run=preview.awaits_run or None,
                doubted=doubted_dependants(doubt.reasons),
            )

    def _fetch_outstanding(self, span: Span) -> list[OutstandingForm]:
        call = api.runs(schedule=schedule_of(span.skip), since=span.first, until=span.last, outstanding=True)
        rows = self._session.client.read_history(call)
        return [row.outstanding for row in rows if row.run_id is None and row.outstanding]

    def _preview(self, span: Span) -> tuple[BackfillForm, Sequence[Part]]:
        """Return what a backfill would do, and what keeps it from running anything."""
        cannot_run = f"{span.label}, cannot be run from here."
        if span.skip.resolution:  # only a reported success contradicts the resolution of a skip
            return BackfillForm(creates=[], left=[]), [cannot_run]
        preview = self._session.try_read(api.preview_backfill(span.backfill()))
        if isinstance(preview, Failure):
            paragraph = [f"{cannot_run} {as_sentence(preview.summary)}"]
            if span.first != span.skip.scheduled_for and span.size > MAX_LISTED:
                paragraph = [f"{cannot_run} Once the earlier ones are settled, the next call offers {MAX_LISTED} more."]
            return BackfillForm(creates=[], left=[]), paragraph
        return preview, () if preview.creates else self._describe_obstacle(span, preview, cannot_run)

    def _describe_obstacle(self, span: Span, preview: BackfillForm, cannot_run: str) -> Sequence[Part]:
        """Return why a backfill would run nothing."""
        if _lacks_upstream(preview):
            return [f"It can run only once {self._upstream} has succeeded for that time, or is recorded as done."]
        reasons = {each.why for each in preview.left}
        if REPEATS_MANUAL_RUN in reasons:
            if doubted_dependants(preview.reasons or ()):
                return ()  # the answer "run" asks about them, and resolving them lets it run
            return [f"{cannot_run} A manual run has done or is doing that work; see {OVERRIDES}."]
        if reasons.isdisjoint(MAY_HAVE_RUN_REASONS):
            return f"{cannot_run} For the reason:", ShellCommand(f"  fencepost why {span.selector}")
        guide = RESTORE_GUIDE if "restored" in reasons else OVERRIDES
        forced = span._replace(mark=preview.mark or None).forced_backfill()
        check = f"It may already have run; see {guide}. If its effects are missing"
        if reasons == {"earlier_definition"}:  # a search for this occurrence's own time or key would find nothing
            check = f"Its work may have run at another time; see {guide}. If its period needs one more run"
        return f"{cannot_run} {check}, preview the override:", ShellCommand(f"  {forced.command} --dry-run")

    def cells(self, item: Item[Span]) -> Sequence[str]:
        return [item.work.times if item.count == 1 else f"{item.work.times} ({item.count} runs)"]

    def headline(self, items: Sequence[Item[Span]]) -> Part:
        skip, count = items[0].work.skip, sum(each.count for each in items)
        return Bad(f"{schedule_of(skip)} skipped {plural(count, 'run')}, because {describe_skip(skip.reason)}.")

    def introduce(self, items: Sequence[Item[Span]]) -> Iterator[Part]:
        if len(items) == 1:
            yield f"  due {items[0].work.times}"
        if not items[0].obstacle:
            yield DONE_MEANS

    def describe_partly(self, item: Item[Span]) -> str:
        return (
            f"{item.work.label}, is partly done. Running it would repeat that part. Do the rest by hand, and then"
            f" record that with `{format_resolve(item.work.selector)}`."
        )

    def pools_of(self, items: Sequence[Item[Span]]) -> list[str]:
        schedules = self._session.try_read(api.schedules(schedule=schedule_of(items[0].work.skip)))
        # It may just have been deleted, which the answer will show.
        return [] if isinstance(schedules, Failure) else [each.pool for each in schedules]

    def describe_change(self, old: Item[Span], new: Item[Span]) -> str:
        if new.obstacle and not old.obstacle:
            return "The work can no longer be run."
        return "The skipped runs, their schedule, a manual run or a dependant changed; `fencepost events` shows how."

    def send(self, items: Sequence[Item[Span]], answer: Answer) -> list[int]:
        marks = {each.number: each.work.mark for each in items}
        too_late: list[int] = []
        for span, numbers in self._stretches(marks):
            try:
                with self._session.changing(f"your answer for {span.label}"):
                    self._send_span(span._replace(mark=marks[numbers[0]]), answer)
            except NoResponse:
                raise
            except Failure as refusal:
                notice = Warn(f"Your answer was not used for {span.label}. {as_sentence(refusal.summary)}")
                self._session.dialog.show(notice)
                if refusal.code == OUTDATED:
                    too_late += numbers
                else:
                    self._session.refer(notice)
        return too_late

    def _send_span(self, span: Span, answer: Answer) -> None:
        session = self._session
        if answer.outcome is None:
            call = BACKFILL_SCHEDULE.call(span.backfill())
            backfilled = session.client.change(call, session.new_key(), answer.because).value
            count, warnings = len(backfilled.runs), backfilled.warnings
            session.has_queued_work |= count > 0
            session.queued_runs += backfilled.runs
        else:
            resolve = RESOLVE_RANGE.call(span.resolution(answer.outcome, unless_resolved=not span.skip.resolution))
            resolved = session.client.change(resolve, session.new_key(), answer.because).value
            count, warnings = sum(each.count for each in resolved.changed), []
            session.note_dependants(resolved.actions)
        if count:
            work = span.label if count == span.size else f"{count} of the {span.label}"
            session.record(f"{describe_answer(answer)}: {work}.")
        if answer.outcome is not None and count == span.size:  # otherwise it would undo a colleague's answer too
            session.dialog.show(*describe_undo(span.selector))
        if count < span.size:
            unused = f"Your answer was not used for {span.size - count} of the {span.label}."
            session.dialog.show(
                Warn(unused), f"`fencepost runs --schedule {schedule_of(span.skip)}` shows what is recorded."
            )
        for warning in warnings or ():
            session.dialog.show(Warn(as_sentence(warning)))
