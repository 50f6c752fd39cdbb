"""The second step: asks whether the work of finished runs was done, and resolves or reruns them as answered."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec import UNSET

from fencepost.cli import outstanding_text
from fencepost.cli.output import Bad, Part, ShellCommand, Verbatim, Warn
from fencepost.cli.recover import questions
from fencepost.cli.recover.backlog import ListedRun
from fencepost.cli.recover.chains import fetch_schedule
from fencepost.cli.recover.dialog import EACH
from fencepost.cli.recover.prompts import Answer, Subject
from fencepost.cli.recover.questions import Item
from fencepost.cli.recover.run_details import describe_cited_runs, describe_output, describe_run, quote, shorten
from fencepost.cli.recover.run_groups import group_by_work, spans_schedules, split_group, work_of
from fencepost.cli.recover.run_reader import RunReader
from fencepost.cli.recover.screens import Detail
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.wording import (
    ONCE_GUIDE,
    OVERRIDES,
    RESTORE_GUIDE,
    describe_answer,
    describe_bulk_undo,
    describe_skip,
    describe_undo,
)
from fencepost.client import review
from fencepost.client.chain_rules import Awaited, doubted_dependants, find_awaited, find_twins, may_repeat_occurrence
from fencepost.client.formatting import plural
from fencepost.client.grouping import group_by
from fencepost.client.records import (
    describe_withdrawal,
    first_due,
    is_answered_by_holder,
    is_of_job,
    printed_name,
    schedule_of,
)
from fencepost.client.review import errors_of
from fencepost.errors import Failure, NoResponse
from fencepost.manual import cite
from fencepost.models.bulk import MAX_BATCH, RERUN_BATCH, RESOLVE_BATCH, ItemResult, RefusalForm, ResolveBatchBody
from fencepost.models.common import ActionForm, BulkAction
from fencepost.models.deliveries import REDELIVER, RedeliverBody
from fencepost.models.marks import OUTDATED, Mark
from fencepost.models.resolutions import RESOLVABLE
from fencepost.models.runs import ShowForm
from fencepost.models.wording import abbreviate
from fencepost.runner.ids import job_id
from fencepost.worker.protocol import INTERRUPTED, PERMANENT

_TOO_LATE: Final = frozenset({OUTDATED, "resolved", "not_ended", "already_succeeded", "needs_attestation", "uncertain"})
"""The refusals of an answer that another change has overtaken."""


def ask_about_runs(session: Session, runs: Iterable[ListedRun]) -> None:
    for group in group_by_work(runs):
        may_resolve = session.own.caller.role == "recovery" and group[0].state == "Quiesced"
        if session.is_operator or may_resolve:
            _ask_about_group(session, group)
        else:
            session.refer_to_operator()


def _ask_about_group(session: Session, group: Sequence[ListedRun]) -> None:
    reader = RunReader(session, group)
    details = reader.read(group)
    for listed in split_group(group, details):
        questions.ask(session, RunTopic(session, listed, reader, details), range(1, len(listed) + 1))
        details = {}  # the person took time to answer, so the next question reads its runs again


class RunTopic:
    """The `Topic` of runs of one task or schedule that ended in the same way.

    Args:
        just_read: the details with which to ask the first question; empty to read them then.
    """

    headings: tuple[str, ...] = ("RUN", "WORK")

    def __init__(
        self, session: Session, listed: Sequence[ListedRun], reader: RunReader, just_read: Mapping[str, ShowForm]
    ) -> None:
        self.run_help = "run it now" if listed[0].state == "Skipped" else "run it again, from the start"
        self._session = session
        self._listed = listed
        self._work = work_of(listed)
        self._spans_schedules = spans_schedules(listed)
        self._reader = reader
        self._just_read = just_read

    def fetch(self, numbers: Sequence[int]) -> list[Item[ShowForm]]:
        details = self._just_read or self._reader.read([self._listed[number - 1] for number in numbers])
        self._just_read = {}
        runs: dict[int, ShowForm] = {}
        settled: list[ShowForm] = []
        for number in numbers:
            if (run := details.get(self._listed[number - 1].run_id)) is None:
                continue
            if run.resolution or run.state not in RESOLVABLE or is_answered_by_holder(run):
                settled.append(run)
            elif run.still_running:
                self._session.refer(
                    Bad(f"A worker lists run {run.run_id} of {printed_name(run)} as still running."),
                    f"Answer once it has ended. See {cite('docs/incidents/attested-job-still-running.md')}.",
                )
            else:
                runs[number] = run
        for alike in group_by(settled, _describe_settled):
            self._session.dialog.show(f"{self._name(alike)}: {_describe_settled(alike[0])}")
        results = {(_describe_result(run), *errors_of(run)) for run in runs.values()}
        twins = find_twins(list(runs.values()), self._reader.arguments)
        return [
            self._item(number, run, with_result=len(results) > 1, has_twin=run.run_id in twins)
            for number, run in runs.items()
        ]

    def _item(self, number: int, run: ShowForm, *, with_result: bool, has_twin: bool) -> Item[ShowForm]:
        label = job_id(run.schedule) if is_of_job(run) else f"due {first_due(run)}"
        period = f"for {run.period.label}" if run.period else ""
        texts = [run.schedule if self._spans_schedules else "", label, period, self._reader.arguments[run.run_id]]
        if with_result:
            first, *later = errors_of(run) or [_describe_result(run)]
            texts += [first, *(f"then: {each}" for each in later)]
        in_group = len(self._listed) > 1
        awaited = self._find_awaited(run)
        cautions = [awaited.caution] if awaited else []
        cautions += _list_cautions(run, in_group=in_group)
        cautions += describe_cited_runs(self._session, run.reasons or (), is_skipped=run.state == "Skipped")
        if run.definition_changed:
            name = f"{run.namespace}/NAME" if self._spans_schedules else schedule_of(run)  # one sentence for all
            cautions.append(f"The schedule has been edited since; `fencepost show {name}` prints it.")
        return Item(
            subject=Subject(number, printed_name(run), run.run_id, run.scheduled_for, run.scheduled_for),
            work=run,
            cells=(run.run_id, Verbatim("  ".join(map(shorten, filter(None, texts))))),
            version=(run.mark, run.state, review.version_of(run)),
            cautions=cautions,
            obstacle=tuple(_describe_override(run)),
            is_edited=bool(run.definition_changed) and not run.endpoint,
            runs_alone=has_twin or _raised_permanent_error(run),
            awaits_run=awaited.run_id if awaited else None,
            doubted=doubted_dependants(run.reasons or ()),
            canceller=review.describe_canceller(run, in_group=in_group),
        )

    def _find_awaited(self, run: ShowForm) -> Awaited | None:
        schedule = fetch_schedule(self._session, schedule_of(run)) if may_repeat_occurrence(run) else None
        return find_awaited(run, schedule)

    def _name(self, runs: Sequence[ShowForm]) -> str:
        if len(runs) == 1:
            return f"{printed_name(runs[0])} (run {runs[0].run_id})"
        return f"{plural(len(runs), 'job' if is_of_job(runs[0]) else 'run')} of {self._work.name}"

    def headline(self, items: Sequence[Item[ShowForm]]) -> Part:
        runs = [each.work for each in items]
        name = printed_name(runs[0]) if len(runs) == 1 else self._name(runs)
        return Bad(f"{name} {' or '.join(dict.fromkeys(map(_describe_result, runs)))}.")

    def introduce(self, items: Sequence[Item[ShowForm]]) -> Iterator[Part | Detail]:
        runs = [each.work for each in items]
        yield from self._introduce_one(runs[0]) if len(runs) == 1 else self._introduce_group(items)
        if all(run.idempotent is True for run in runs):
            yield "The work is declared idempotent."
        is_permanent = all(map(_raised_permanent_error, runs))
        if is_permanent:
            yield "The task raised PermanentError, so it expects to fail again."
        elif runs[0].state == "Failed":
            yield "Fix the cause before you run the work again."
        if is_permanent and len(runs) > 1:
            yield f"Run these again one at a time, or with --permanent; see {OVERRIDES}. To preview that:"
            rerun = BulkAction(verb="rerun", filters=(*self._work.filters, "--permanent"))
            yield ShellCommand(f"  {rerun.preview_command}")
        elif items[0].runs_alone and len(runs) > 1:
            yield f'One answer cannot run these, so choose "{EACH}" to run any.'

    def _introduce_one(self, run: ShowForm) -> Iterator[Part | Detail]:
        yield from (f"It {last.interruption}." for last in run.attempts[-1:] if last.reason == INTERRUPTED)
        yield from filter(None, [describe_withdrawal(run)])
        yield from describe_run(self._session, run, self._reader.arguments[run.run_id])
        output, errors = list(describe_output(self._session, run, "The end of its output:")), errors_of(run)
        if len(errors) > 1:
            yield Detail(output)
            yield from ("Its attempts had these errors, oldest first:", *quote(errors))
        else:
            yield Detail(output, brief=list(quote(errors)) or output[-1:])

    def _introduce_group(self, items: Sequence[Item[ShowForm]]) -> Iterator[Part]:
        runs = [each.work for each in items]
        if (schedules := len({run.schedule_id for run in runs})) > 1 and self._spans_schedules:
            yield f"They belong to {schedules} schedules. Your answer must hold for each of them."
        errors = errors_of(runs[0])
        if errors and all(errors_of(run) == errors for run in runs):
            yield "All have this error:" if len(errors) == 1 else "The attempts of each had these errors, oldest first:"
            yield from quote(errors)
        else:
            yield from describe_output(self._session, runs[0], f"The end of the output of #{items[0].number}:")

    def describe_partly(self, item: Item[ShowForm]) -> str:
        return f"{self._name([item.work])} is partly done. {review.describe_partly(item.work)}"

    def pools_of(self, items: Sequence[Item[ShowForm]]) -> list[str]:
        return [each.work.pool for each in items]

    def describe_change(self, old: Item[ShowForm], new: Item[ShowForm]) -> str:
        if review.version_of(new.work) != review.version_of(old.work):
            return f"Run {new.work.run_id} was run again, and {_describe_result(new.work)}."
        if new.is_edited != old.is_edited:
            return "Its schedule was edited."
        return "The run, its schedule, a manual run or a dependant has changed; `fencepost events` shows how."

    def send(self, items: Sequence[Item[ShowForm]], answer: Answer) -> list[int]:
        runs = {each.work.run_id: each.work for each in items}
        results: list[ItemResult] = []
        progress = f"of {len(runs):,} answers sent"
        with self._session.changing(f"your answer for {self._name(list(runs.values()))}"):
            try:
                for result in self._session.report_progress(self._send_all(list(runs.values()), answer), progress):
                    results.append(result)
                    self._session.offered += result.actions or ()
            finally:  # earlier batches are committed, whatever happened to this one
                self._record([runs[each.run_id] for each in results if each.run_id and not each.refusal], answer)
        for warning in dict.fromkeys(each.warning for each in results if each.warning):
            self._session.dialog.show(Warn(review.as_sentence(warning)))
        too_late = self._report_refusals(results)
        return [each.number for each in items if each.work.run_id in too_late]

    def _send_all(self, runs: Sequence[ShowForm], answer: Answer) -> Iterator[ItemResult]:
        if answer.outcome is None:
            yield from (self._redeliver(run, answer) for run in runs if run.endpoint)
            runs = [run for run in runs if not run.endpoint]
        # Each run was found unchanged after all these marks were read, so the latest hides no change to any of them.
        mark = max((run.mark for run in runs if run.mark), key=Mark.parse, default=None)
        key = self._session.new_key()  # under one key, the rerun of a manual run does not outdate the others
        for start in range(0, len(runs), MAX_BATCH):
            run_ids = [run.run_id for run in runs[start : start + MAX_BATCH]]
            if answer.outcome is None:
                call = RERUN_BATCH.call(review.rerun_body(run_ids, mark, current=answer.current))
            else:
                call = RESOLVE_BATCH.call(ResolveBatchBody(run_ids, answer.outcome))
            yield from self._session.client.change(call, key, answer.because).value.results

    def _redeliver(self, run: ShowForm, answer: Answer) -> ItemResult:
        call = REDELIVER.call(RedeliverBody(run.run_id, mark=run.mark or None))
        try:
            left = self._session.client.change(call, self._session.new_key(), answer.because).value.left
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


def _list_cautions(run: ShowForm, *, in_group: bool) -> list[str]:
    if run.outstanding and review.is_blocked_by_period(run):
        return [run.outstanding.full_note]  # it names the holder, and has the other reasons
    period = review.describe_period(run)
    return [*filter(None, [period]), *review.describe_doubts(run), *review.describe_rerun(run, in_group=in_group)]


def _describe_settled(run: ShowForm) -> str:
    if not run.resolution and is_answered_by_holder(run):
        return "another run or a resolution stands for it in that period, so no answer is needed."
    return f"already {run.resolution.summary}." if run.resolution else f"run again meanwhile, and now {run.state}."


def _describe_override(run: ShowForm) -> Iterator[Part]:
    if review.is_blocked_by_period(run):
        yield from _describe_hold(run)
    elif (flag := review.needed_override(run)) is not None:
        guide = RESTORE_GUIDE if run.restored else OVERRIDES
        yield f"Running {printed_name(run)} again needs an override; see {guide}. If its effects are missing:"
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
