"""The second step: asks whether the work of finished runs was done, and resolves or reruns them as answered."""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from itertools import batched
from typing import Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cli.output import Bad, Part, ShellCommand, Verbatim, Warn
from fencepost.cli.recover import questions
from fencepost.cli.recover.dialog import EACH
from fencepost.cli.recover.group_pages import page_through
from fencepost.cli.recover.prompts import Answer, Subject
from fencepost.cli.recover.questions import Item
from fencepost.cli.recover.run_details import (
    describe_arguments,
    describe_cited_runs,
    describe_errors,
    describe_output,
    describe_run,
    quote,
    shorten,
)
from fencepost.cli.recover.run_groups import (
    count_runs,
    group_by_work,
    is_asked_singly,
    natural_key,
    spans_schedules,
    split_into_questions,
    work_of,
)
from fencepost.cli.recover.screens import Detail
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.undecided import Listed, cost_of, fetch_run, list_again, unfold
from fencepost.cli.recover.wording import (
    DONE_MEANS,
    ONCE_GUIDE,
    OVERRIDES,
    RESTORE_GUIDE,
    describe_answer,
    describe_bulk_undo,
    describe_undo,
)
from fencepost.cli.text import outstanding_text
from fencepost.client import api, review
from fencepost.client.chain_rules import (
    Awaited,
    doubted_dependants,
    find_awaited,
    find_twins,
    may_repeat_occurrence,
    needs_its_schedule,
)
from fencepost.client.formatting import plural
from fencepost.client.grouping import group_by
from fencepost.client.records import (
    describe_withdrawal,
    first_due,
    is_answered_by_holder,
    is_of_job,
    schedule_of,
    written_name,
)
from fencepost.errors import Failure, NoResponse
from fencepost.manual import cite
from fencepost.models.bulk import MAX_BATCH, RERUN_BATCH, RESOLVE_BATCH, ItemResult, RefusalForm, ResolveBatchBody
from fencepost.models.common import ActionForm, BulkAction
from fencepost.models.deliveries import REDELIVER, RedeliverBody
from fencepost.models.outstanding.decisions import DecisionForm, LikeJob
from fencepost.models.outstanding.outstanding_work import SCHEDULE_IS_DELETED
from fencepost.models.outstanding.resolutions import PARTLY_DONE, RESOLVABLE, RESOLVE, ResolveBody
from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.rerun.marks import OUTDATED, Mark
from fencepost.models.runs import RERUN, RerunBody, ShowForm
from fencepost.models.skip_reasons import describe_skip
from fencepost.models.wording import abbreviate
from fencepost.runner.ids import job_id, job_name
from fencepost.worker.protocol import PERMANENT

_TOO_LATE: Final = frozenset({OUTDATED, "resolved", "not_ended", "already_succeeded", "needs_attestation", "uncertain"})
"""The refusals of an answer that another change has overtaken."""


def ask_about_runs(session: Session, runs: Sequence[DecisionForm]) -> None:
    """Ask about runs that have just been listed."""
    is_fresh, list_cost = True, cost_of(runs)
    for of_work in group_by_work(runs):
        may_resolve = session.own.caller.role == "recovery" and of_work[0].state == "Quiesced"
        if not session.is_operator and not may_resolve:
            session.refer_to_operator()
            continue
        for group in page_through(session, split_into_questions(of_work)):
            topic = RunTopic(session, group, list_cost, is_fresh=is_fresh)
            numbers = range(1, count_runs(group) + 1)
            for asked in batched(numbers, 1 if is_asked_singly(group, of_work) else len(numbers), strict=True):
                questions.ask(session, topic, asked)
            is_fresh = False  # the person took time to answer


class _Work(NamedTuple):
    """A run's details or, with `like`, those of another job that has the same verdict and evidence."""

    details: ShowForm
    like: LikeJob | None = None

    @property
    def run(self) -> ShowForm:
        """The details under the run's own name and mark. Only `details` is kept, since a group may be huge."""
        run, like = self
        if like is None:
            return run
        due = run.scheduled_for and like.at
        return replace(run, run_id=like.run_id, schedule=job_name(like.job_id), scheduled_for=due, mark=like.mark)


class RunTopic:
    """The `Topic` of runs of one task or schedule that ended in the same way.

    Args:
        list_cost: `cost_of` the list that had these runs.
        is_fresh: the first question need not read them again.
    """

    headings: tuple[str, ...] = ("RUN", "WORK")

    def __init__(self, session: Session, items: Sequence[DecisionForm], list_cost: int, *, is_fresh: bool) -> None:
        self._session = session
        self._listed = sorted(unfold(items), key=lambda each: (natural_key(each.name), each.at))
        self._list_cost = list_cost
        self._is_fresh = is_fresh
        self._work = work_of(items)
        self._spans_schedules = spans_schedules(items)
        self._parameters = {each.key: describe_arguments(Listed(each)) for each in items if each.job_id is None}

    def _read(self, numbers: Sequence[int]) -> Iterator[tuple[int, _Work]]:
        """Yield those of the listed runs that retention has not deleted, as they are now. No other run ever joins them."""
        listed = [self._listed[number - 1] for number in numbers]
        current = None if self._is_fresh else list_again(self._session, listed, self._list_cost)
        self._is_fresh = False
        for number, old in zip(numbers, listed, strict=True):
            if (new := old if current is None else current.get(old.key)) and new.item.run:
                yield number, _Work(new.item.run, new.like)
            elif run := fetch_run(self._session, old.key):
                yield number, _Work(run)

    def fetch(self, numbers: Sequence[int]) -> list[Item[_Work]]:
        works: dict[int, _Work] = {}
        settled: list[ShowForm] = []
        for number, work in self._read(numbers):
            run = work.run
            is_resolved = run.resolution and not run.resolution.contradiction
            if is_resolved or run.state not in RESOLVABLE or is_answered_by_holder(run):
                settled.append(run)
            elif run.still_running:
                self._session.refer(
                    Bad(f"A worker lists run {run.run_id} of {written_name(run)} as still running."),
                    f"Answer once it has ended. See {cite('docs/incidents/attested-job-still-running.md')}.",
                )
            else:
                works[number] = _Work(replace(run, may_be_complete=UNSET)) if _is_disproved(run) else work
        for alike in group_by(settled, _describe_settled):
            self._session.dialog.show(f"{self._name(alike)}: {_describe_settled(alike[0])}")
        moved = [number for number, work in works.items() if self._has_left_group(number, work.details)]
        if len(moved) > questions.MAX_PREVIEWED:
            name = self._name([works.pop(number).details for number in moved])
            self._session.dialog.show(f"{name}: run again meanwhile, without success. The next call asks about them.")
        scheduled = {number: work.details for number, work in works.items() if not is_of_job(work.details)}
        twins, deleted = find_twins(list(scheduled.values()), self._parameters), self._find_deleted(scheduled)
        return [self._item(number, work, twins, deleted) for number, work in works.items()]

    def _find_deleted(self, runs: Mapping[int, ShowForm]) -> set[str]:
        """Return the deleted schedules of these runs. One whose run was listed with a command is not read."""
        names = set()
        for number, run in runs.items():
            advice = self._listed[number - 1].item.advice
            if needs_its_schedule(run) and not (advice and advice.action):
                names.add(schedule_of(run))
        replies = {name: self._session.try_read(api.schedules(schedule=name)) for name in names}
        return {name for name, each in replies.items() if isinstance(each, Failure) and each.code == "schedule_deleted"}

    def _has_left_group(self, number: int, run: ShowForm) -> bool:
        """A run that was launched again since it was listed may have failed in another way."""
        listed = self._listed[number - 1].item.run
        return listed is None or review.version_of(listed) != review.version_of(run)

    def _item(self, number: int, work: _Work, twins: Container[str], deleted: Container[str]) -> Item[_Work]:
        run = work.run
        in_group = len(self._listed) > 1
        awaited = self._find_awaited(run)
        cautions = [awaited.caution] if awaited else []
        if run.resolution:
            cautions.append(f"It was {run.resolution.summary}. Your answer replaces that resolution.")
        cautions += _list_cautions(run)
        cautions += describe_cited_runs(self._session, run.reasons or (), is_skipped=run.state == "Skipped")
        if run.definition_changed:
            name = f"{run.namespace}/NAME" if self._spans_schedules else schedule_of(run)  # one sentence for all
            cautions.append(f"The schedule has been edited since; `fencepost show {name}` prints it.")
        return Item(
            subject=Subject(number, written_name(run), run.run_id, run.scheduled_for, run.scheduled_for),
            work=work,
            version=(run.mark, run.state, review.version_of(run), run.resolution),
            verdict=run.assessment.describe(is_offered=run.idempotent is True),
            stands_alone=self._has_left_group(number, run),
            cautions=tuple(cautions),
            obstacle=(SCHEDULE_IS_DELETED,) if schedule_of(run) in deleted else tuple(_describe_override(run)),
            is_edited=bool(run.definition_changed) and not run.endpoint,
            is_partly_done=run.repeats == PARTLY_DONE,
            runs_alone=run.run_id in twins or _raised_permanent_error(run),
            awaits_run=awaited.run_id if awaited else None,
            doubted=tuple(doubted_dependants(run.reasons or ())),
            canceller=review.describe_canceller(run, in_group=in_group),
        )

    def _find_awaited(self, run: ShowForm) -> Awaited | None:
        schedules = []
        if may_repeat_occurrence(run):
            try:
                schedules = self._session.read(api.schedules(schedule=schedule_of(run)))
            except Failure as error:
                if error.code not in {"no_such_schedule", "schedule_deleted"}:
                    raise
        return find_awaited(run, next(iter(schedules), None))

    def _name(self, runs: Sequence[ShowForm]) -> str:
        if len(runs) == 1:
            return f"{written_name(runs[0])} (run {runs[0].run_id})"
        return f"{plural(len(runs), 'job' if is_of_job(runs[0]) else 'run')} of {self._work.name}"

    def cells(self, item: Item[_Work]) -> Sequence[str]:
        run = item.work.run
        label = job_id(run.schedule) if is_of_job(run) else f"due {first_due(run)}"
        period = f"for {run.period.label}" if run.period else ""
        texts = [
            run.schedule if self._spans_schedules else "",
            label,
            period,
            describe_arguments(self._listed[item.number - 1]),
        ]
        return run.run_id, Verbatim("  ".join(map(shorten, filter(None, texts))))

    def headline(self, items: Sequence[Item[_Work]]) -> Part:
        runs = [each.work.details for each in items]
        name = items[0].subject.schedule if len(runs) == 1 else self._name(runs)
        return Bad(f"{name} {' or '.join(dict.fromkeys(map(_describe_result, runs)))}.")

    def introduce(self, items: Sequence[Item[_Work]]) -> Iterator[Part | Detail]:
        runs, first = [each.work.details for each in items], items[0].work
        # Its own attempts are shown. An answer for a job that retention has just deleted is not used.
        if own := fetch_run(self._session, first.like.run_id) if first.like else first.details:
            yield from self._introduce_one(items[0], own) if len(runs) == 1 else self._introduce_group(items, own)
        is_permanent = all(map(_raised_permanent_error, runs))
        if is_permanent:
            yield "The task raised PermanentError, so it expects to fail again."
        elif runs[0].state == "Failed":
            yield "Fix the cause before you run the work again."
        elif runs[0].state == "Skipped" or runs[0].never_launched:
            yield DONE_MEANS
        if is_permanent and len(runs) > 1:
            yield f"Run these again one at a time, or with --permanent; see {OVERRIDES}. To preview that:"
            rerun = BulkAction(verb="rerun", filters=(*self._work.filters, "--permanent"))
            yield ShellCommand(f"  {rerun.preview_command}")
        elif items[0].runs_alone and len(runs) > 1:
            yield f'One answer cannot run these, so choose "{EACH}" to run any.'

    def _introduce_one(self, item: Item[_Work], run: ShowForm) -> Iterator[Part | Detail]:
        yield from filter(None, [describe_withdrawal(run)])
        yield from describe_run(self._session, run, describe_arguments(self._listed[item.number - 1]))
        errors = run.errors
        output = list(describe_errors(run, "this run"))
        if not (run.attempts and run.attempts[-1].tail):
            output += describe_output(self._session, run, "The end of the output of this run:")
        if len(errors) > 1:
            yield Detail(output)
            yield from ("Its attempts had these errors, oldest first:", *quote(errors))
        else:
            yield Detail(output, brief=list(quote(errors)) or output[-1:])

    def _introduce_group(self, items: Sequence[Item[_Work]], first: ShowForm) -> Iterator[Part | Detail]:
        runs, label = [each.work.details for each in items if not each.work.like], f"#{items[0].number}"
        if (schedules := len({run.schedule_id for run in runs})) > 1 and self._spans_schedules:
            yield f"They belong to {schedules} schedules. Your answer must hold for each of them."
        if not (errors := first.errors):
            yield from describe_output(self._session, first, f"The end of the output of {label}:")
            return
        works = (each.work for each in items)
        if any((like and like.has_other_errors) or run.errors != errors for run, like in works):
            yield f"Their errors differ only in what identifies each one. For {label}:"
        else:
            yield "All have this error:" if len(errors) == 1 else "The attempts of each had these errors, oldest first:"
        yield from quote(errors)
        # Two groups can have the same message, raised at different lines or with different causes.
        if any("\n" in each.tail for each in first.attempts):
            yield Detail(list(describe_errors(first, label)))
        if review.has_truncated_error(first):
            yield review.TRUNCATED

    def describe_partly(self, item: Item[_Work]) -> str:
        return (
            f"{self._name([item.work.run])} is partly done. A rerun would repeat the part that was done. Do the rest by"
            f" hand, and then record that with `{format_resolve(item.work.run.run_id)}`."
        )

    def pools_of(self, items: Sequence[Item[_Work]]) -> list[str]:
        return [each.work.details.pool for each in items]

    def describe_change(self, old: Item[_Work], new: Item[_Work]) -> str:
        if review.version_of(run := new.work.run) != review.version_of(old.work.details):
            return f"Run {run.run_id} was run again, and {_describe_result(run)}."
        if new.is_edited != old.is_edited:
            return "Its schedule was edited."
        return "The run, its schedule, a manual run or a dependant has changed; `fencepost events` shows how."

    def send(self, items: Sequence[Item[_Work]], answer: Answer) -> list[int]:
        runs = {run.run_id: run for run in (each.work.run for each in items)}
        results: list[ItemResult] = []
        progress = f"of {len(runs):,} answers sent"
        with self._session.changing(f"your answer for {self._name(list(runs.values()))}"):
            try:
                for result in self._session.report_progress(self._send_all(list(runs.values()), answer), progress):
                    results.append(result)
                    self._session.note_dependants(result.actions or ())
            finally:  # earlier batches are committed, whatever happened to this one
                self._record([runs[each.run_id] for each in results if each.run_id and not each.refusal], answer)
        for warning in dict.fromkeys(each.warning for each in results if each.warning):
            self._session.dialog.show(Warn(review.as_sentence(warning)))
        too_late = self._report_refusals(results)
        return [each.number for each in items if each.subject.key in too_late]

    def _send_all(self, runs: Sequence[ShowForm], answer: Answer) -> Iterator[ItemResult]:
        # A batch passes over resolved runs and known repeats, and does not redeliver.
        is_rerun = answer.outcome is None
        singles = {run.run_id for run in runs if run.resolution or (is_rerun and (run.endpoint or _was_cleared(run)))}
        yield from (self._send_one(run, answer) for run in runs if run.run_id in singles)
        runs = [run for run in runs if run.run_id not in singles]
        # Each run was found unchanged after all these marks were read, so the latest hides no change to any of them.
        mark = max((run.mark for run in runs if run.mark), key=Mark.parse, default=None)
        key = self._session.new_key()  # under one key, the rerun of a manual run does not outdate the others
        for batch in batched(runs, MAX_BATCH, strict=False):
            run_ids = [run.run_id for run in batch]
            if answer.outcome is None:
                call = RERUN_BATCH.call(review.rerun_body(run_ids, mark, current=answer.current))
            else:
                call = RESOLVE_BATCH.call(ResolveBatchBody(run_ids, answer.outcome))
            yield from self._session.client.change(call, key, answer.because).value.results

    def _send_one(self, run: ShowForm, answer: Answer) -> ItemResult:
        client, key, mark = self._session.client, self._session.new_key(), run.mark or None
        try:
            if answer.outcome is not None:
                call = RESOLVE.call(ResolveBody(run.run_id, answer.outcome))
                return ItemResult(run_id=run.run_id, actions=client.change(call, key, answer.because).value.actions)
            if not run.endpoint:
                overrides = _is_disproved(run) or _was_cleared(run)
                body = RerunBody(run.run_id, succeeded=overrides, current=answer.current, mark=mark)
                client.change(RERUN.call(body), key, answer.because)
                return ItemResult(run_id=run.run_id)
            left = client.change(REDELIVER.call(RedeliverBody(run.run_id, mark=mark)), key, answer.because).value.left
        except NoResponse:
            raise
        except Failure as error:
            return ItemResult(run_id=run.run_id, refusal=RefusalForm(error.code or "", error.summary))
        refusal = RefusalForm(left[0].why, f"it was not sent ({left[0].why})") if left else None
        return ItemResult(run_id=run.run_id, refusal=refusal)

    def _record(self, runs: Sequence[ShowForm], answer: Answer) -> None:
        if not runs:
            return
        session = self._session
        session.record(f"{describe_answer(answer)}: {self._name(runs)}.")
        if answer.outcome is None:
            session.has_queued_work = True
            session.queued_runs += [run.run_id for run in runs]
            session.rerun_failures |= {run.run_id: run for run in runs if run.state == "Failed"}
        elif len(runs) <= questions.MAX_PREVIEWED:
            session.dialog.show(*describe_undo(*(run.run_id for run in runs)))
        else:
            session.dialog.show(*describe_bulk_undo(*self._work.filters, "--state", runs[0].state))

    def _report_refusals(self, results: Iterable[ItemResult]) -> set[str]:
        """Return the IDs of the runs for which the answer came too late."""
        by_refusal: dict[RefusalForm, list[str]] = {}
        for each in results:
            if each.refusal and each.run_id:
                by_refusal.setdefault(each.refusal, []).append(each.run_id)
        too_late: set[str] = set()
        for refusal, run_ids in by_refusal.items():
            why = "another change came first" if refusal.code in _TOO_LATE else refusal.message.removesuffix(".")
            notice = Warn(f"Your answer was not used for {abbreviate(run_ids)}: {why}.")
            self._session.dialog.show(notice)
            if refusal.code in _TOO_LATE:
                too_late.update(run_ids)
            else:
                self._session.refer(notice, f"Start with `fencepost show {run_ids[0]}`, and see {OVERRIDES}.")
        return too_late


def _list_cautions(run: ShowForm) -> list[str]:
    if (work := run.outstanding) and review.is_blocked_by_period(run):  # its rows name the holder
        return [*work.assessment.rows, *filter(None, [f"{work.guidance} {work.next_step}".strip()])]
    return [*filter(None, [review.describe_period(run)]), *review.describe_evidence(run)]


def _is_disproved(run: ShowForm) -> bool:
    """Return whether only a resolution says that the work is complete, and its worker has reported that it is not."""
    if not run.resolution or run.resolution.contradiction not in {"failed", "not_started"}:
        return False
    return all(each.state == "Failed" or each.permit is None for each in run.attempts[:-1])


def _was_cleared(run: ShowForm) -> bool:
    """Return whether its rerun follows the answer that a dependant's manual run did none of the work."""
    return run.repeats == "dependant" and bool(doubted_dependants(run.reasons or ()))


def _describe_settled(run: ShowForm) -> str:
    if not run.resolution and is_answered_by_holder(run):
        return "another run or a resolution stands for it in that period, so no answer is needed."
    return f"already {run.resolution.summary}." if run.resolution else f"run again meanwhile, and now {run.state}."


def _describe_override(run: ShowForm) -> Iterator[Part]:
    if review.is_blocked_by_period(run):
        yield from _describe_hold(run)
    elif run.repeats == PARTLY_DONE:
        yield 'A rerun would repeat the part that was done. Do the rest by hand, and then answer "done".'
    # A dependant's manual run gets a question of its own.
    elif flag := review.needed_override(replace(run, repeats=UNSET) if run.repeats == "dependant" else run):
        guide = RESTORE_GUIDE if run.restored else OVERRIDES
        yield f"Running {written_name(run)} again needs an override; see {guide}. If its effects are missing:"
        rerun = ActionForm(verb="rerun", run_id=run.run_id, mark=run.mark or UNSET)
        yield ShellCommand(f"  {rerun.command} {flag}")


def _describe_hold(run: ShowForm) -> Iterator[Part]:
    yield f"It cannot be run from here, because `once` would skip it; see {ONCE_GUIDE}."
    if not run.outstanding:
        return
    yield from outstanding_text.arguments(run.outstanding)
    if command := run.outstanding.offered_command:  # the rerun of its holder
        yield ShellCommand(f"  {command}")


def _raised_permanent_error(run: ShowForm) -> bool:
    """Work that is not idempotent has the same reason after any error that does not ask for a retry."""
    failures = [each for each in run.attempts if each.reason == PERMANENT]
    return run.reason == PERMANENT and bool(failures) and not failures[-1].retry_excluded


def _describe_result(run: ShowForm) -> str:
    """Return a predicate that suits one run or several."""
    if run.never_launched:
        return "never launched, because the worker stopped first"
    if run.state == "Skipped":
        return f"did not start, because {describe_skip(run.reason)}"
    if run.state == "Failed":
        return _describe_failure(run)
    if run.state == "Cancelled" or review.find_cancellation(run):
        return "stopped after a cancellation"
    return "stopped without a result"


def _describe_failure(run: ShowForm) -> str:
    last = run.attempts[-1] if run.attempts else None
    if run.reason == "timeout":
        return "timed out"
    if last and last.http_status:
        return f"failed with HTTP status {last.http_status}"
    return f"failed with exit code {last.exit_code}" if last and last.exit_code else "failed"
