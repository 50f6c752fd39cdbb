"""Asks whether the work of stopped runs was done, and resolves or reruns each as answered.

An answer applies only to the run as the person saw it. So a form that is sent twice, from an old tab or by two people,
never reruns work that has had another attempt since, and never replaces a resolution.
"""

import asyncio
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from hashlib import sha256
from typing import Any, Final

from fencepost.client import api, review
from fencepost.client.grouping import group_by
from fencepost.client.records import is_of_job, schedule_of
from fencepost.client.review import RUN_MEANS, version_of
from fencepost.console.access.sign_in import UNRECOGNIZED
from fencepost.console.account import Account
from fencepost.console.chains import ChainCheck, Fetch, check_rerun
from fencepost.console.dialogs import resolving
from fencepost.console.dialogs.actions import RERUN_RUN, Action
from fencepost.console.dialogs.cautions import cited_parameters
from fencepost.console.dialogs.form_keys import FormKey
from fencepost.console.dialogs.outcome import CONCURRENCY, Outcome, not_sent, perform
from fencepost.console.panels.jobs import split_job_name, work_name
from fencepost.errors import Unauthenticated
from fencepost.models.bulk import RERUN_BATCH, RESOLVE_BATCH, BatchResult, RerunBatchBody, ResolveBatchBody
from fencepost.models.jobs import JobForm
from fencepost.models.outstanding.resolutions import DONE, NOT_NEEDED, PARTLY, RESOLVE, ResolveBody
from fencepost.models.runs import ShowForm
from fencepost.models.uuid7 import derive_key

MAX_QUESTIONS: Final = 50
NOT_DONE: Final = "not_done"
NOT_KNOWN: Final = "not_known"
ANSWERS: Final = {
    DONE: "Done",
    PARTLY: "Partly done",
    NOT_DONE: f"{RUN_MEANS.capitalize()}: rerun it",
    NOT_NEEDED: "Not needed",
    NOT_KNOWN: "Not known",
}
NEEDS_CONFIRMATION: Final = (
    "This rerun has a caution. Tick its confirmation and submit again, or choose another answer."
)
NEEDS_DEPENDANT: Final = (
    "Its success starts {name}, which another run may have done. Resolve that work first, or tick that none of it was"
    " done, and submit again."
)
NEEDS_OPERATOR: Final = "A rerun needs an operator credential. Enter one below, and submit again."
_DONE_TITLES: Final = {
    DONE: "Resolved as done.",
    PARTLY: "Recorded as partly done.",
    NOT_DONE: "Queued for rerun.",
    NOT_NEEDED: "Resolved as not needed.",
}
_REFUSED_TITLES: Final = {PARTLY: "Not recorded.", NOT_DONE: "Not rerun."}
_FINISH_BY_HAND: Final = "Do the rest by hand, and then answer “Done” here."


@dataclass(frozen=True, slots=True)
class Question:
    """One run of the form.

    Attributes:
        seen: the `version_of` the run when the question was asked.
        run: None if it could not be read.
        answer: a key of `ANSWERS`, or "" while there is none.
        outcome: of sending the answer; None if it was not sent, because it changes nothing.
        is_settled: the answer took effect or the run has moved on, so the question is not asked again.
        job: None for a schedule's run, or if it could not be read.
        sent_mark: the mark in the submitted form, if any.
        sent_confirmation: the `confirmation` in the submitted form, if the person ticked it.
        parameters: sentences on the parameters of the runs that its cautions cite.
        chain: what other runs mean for its rerun.
        failure: the owner's key of the runs that stopped in the same way; empty if it is not known.
    """

    run_id: str
    seen: str
    run: ShowForm | None
    answer: str = ""
    outcome: Outcome | None = None
    is_settled: bool = False
    job: JobForm | None = None
    sent_mark: str | None = None
    sent_confirmation: str | None = None
    parameters: Sequence[str] = ()
    chain: ChainCheck = field(default_factory=ChainCheck)
    failure: str = ""

    @property
    def position(self) -> str:
        """Sorts the questions of one failure together, by name."""
        return f"{self.failure} {work_name(self.run) if self.run else ''} {self.run_id}"

    @property
    def group(self) -> str:
        """What it shares with the runs that may be the same work, or start it. A chain stays within its namespace."""
        if self.run is None:
            return ""
        return self.run.schedule_id if is_of_job(self.run) else self.run.namespace

    @property
    def mark(self) -> str | None:
        """The mark of the run as this question shows it."""
        return self.sent_mark if self.run is None else self.run.mark or None

    @property
    def call(self) -> str:
        """The job's task, with its arguments if the user may read them; empty for other work."""
        return review.describe_call(self.job)

    @property
    def canceller(self) -> str | None:
        return None if self.run is None else review.describe_canceller(self.run)

    @property
    def errors(self) -> list[str]:
        return [] if self.run is None else list(self.run.errors)

    @property
    def cautions(self) -> list[str]:
        """Sentences that a person must read before any answer."""
        if self.run is None:
            return []
        cautions = review.describe_evidence(self.run)
        if self.run.definition_changed:
            cautions.append("A rerun keeps its earlier definition; to use the current one, open the run.")
        return cautions

    @property
    def confirmation(self) -> str | None:
        """The value of the checkbox that a rerun needs, if any. A tick is not kept once the cautions have changed."""
        if not (self.canceller or self.cautions):
            return None
        return sha256(json.dumps([self.canceller, self.cautions]).encode()).hexdigest()[:16]

    @property
    def obstacle(self) -> str | None:
        """Why no answer can rerun it."""
        if self.run is None:
            return None
        if self.chain.obstacle:
            return self.chain.obstacle
        if self.run.still_running:
            return "A worker lists it as still running. Answer once it has ended."
        if review.is_blocked_by_period(self.run):
            return review.describe_period(self.run) or "Another run holds its period."
        if self.run.endpoint or review.needed_override(self.run):  # only the run's own page asks for an override
            return "To repeat it, open the run."
        return None


async def with_details(question: Question, fetch: Fetch) -> Question:
    """Add the job and what concerns other runs to an open question. IDs alone do not show which effects to check."""
    if question.run is None or question.is_settled:
        return question
    name = split_job_name(schedule_of(question.run))
    job = None if name is None else (await fetch(api.job(**name))).value
    parameters = await cited_parameters(question.run.reasons or (), fetch)
    return replace(question, job=job, parameters=parameters, chain=await check_rerun(question.run, fetch))


def is_open(run: ShowForm) -> bool:
    """Return whether a run has stopped without a result, and nobody has resolved it."""
    return run.state == "Quiesced" and not run.resolution


def _batch_of_one(form: Mapping[str, str]) -> RerunBatchBody:
    return review.rerun_body([form["run_id"]], form["mark"])


def _resolution_of_one(form: Mapping[str, str]) -> ResolveBatchBody:
    return ResolveBatchBody([form["run_id"]], resolving.decision(form))


def _describe_dependants(batch: BatchResult) -> str:
    return resolving.describe_dependants(resolving.dependants_of(batch))


def _describe_refusal(batch: BatchResult) -> str:
    return "".join(f"Refused: {each.refusal.message}." for each in batch.results if each.refusal)


def _describe_warning(batch: BatchResult) -> str:
    return "".join(f"Warning: {each.warning}." for each in batch.results if each.warning)


_MARKED_RERUN: Final = Action(
    "rerun", RERUN_BATCH, _batch_of_one, describe=_describe_warning, not_run=_describe_refusal
)
"""The reruns of a form are one bulk action. As single ones, that of a manual run would outdate the others."""
_FIRST_RESOLUTION: Final = Action(
    "resolve", RESOLVE_BATCH, _resolution_of_one, describe=_describe_dependants, not_run=_describe_refusal
)
"""Unlike a single resolution, a batch keeps one that a colleague made after the run was read."""
_REPORT_PARTLY: Final = Action(
    "resolve", RESOLVE, lambda form: ResolveBody(form["run_id"], PARTLY), describe=lambda _: _FINISH_BY_HAND
)
_ACTIONS: Final[Mapping[str, Action[Any, Any]]] = {PARTLY: _REPORT_PARTLY, NOT_DONE: RERUN_RUN}


@dataclass(frozen=True, slots=True)
class Submission:
    """A submitted form, with an answer for each run.

    Attributes:
        form: `because`, `seen.RUN`, `group.RUN`, `failure.RUN`, `mark.RUN`, `answer.RUN`, `confirm.RUN` and
            `starts.RUN.DEPENDANT`.
        account: the user's own, which reads and resolves.
        operator: the account that reruns; None if the user has none.
    """

    form: Mapping[str, str]
    key: FormKey
    account: Account
    operator: Account | None

    async def send(self) -> Sequence[Question]:
        """Act on every answer. Raises `Unauthenticated` only for the user's own credential."""
        run_ids = [name.removeprefix("seen.") for name in self.form if name.startswith("seen.")][:MAX_QUESTIONS]
        semaphore = asyncio.Semaphore(CONCURRENCY)

        async def send_limited(run_id: str) -> Question:
            async with semaphore:
                question = replace(
                    await self._send_answer(run_id),
                    failure=self.form.get(f"failure.{run_id}", ""),
                    sent_mark=self.form.get(f"mark.{run_id}"),
                    sent_confirmation=self.form.get(f"confirm.{run_id}"),
                )
                return await with_details(question, self.account.fetch)

        async def send_in_turn(alike: Sequence[str]) -> list[Question]:
            return [await send_limited(each) for each in alike]

        # Reruns go first, because the resolution of a manual run would outdate their marks.
        reruns = [each for each in run_ids if self.form.get(f"answer.{each}") == NOT_DONE]
        # Two runs of a chain may be the same work. The second must be read after the first is queued, to see that.
        groups = group_by(reruns, lambda each: self.form.get(f"group.{each}"))
        questions = [each for sent in await asyncio.gather(*map(send_in_turn, groups)) for each in sent]
        questions += await asyncio.gather(*(send_limited(each) for each in run_ids if each not in reruns))
        return sorted(questions, key=lambda question: run_ids.index(question.run_id))

    async def _send_answer(self, run_id: str) -> Question:
        seen, answer = self.form[f"seen.{run_id}"], self.form.get(f"answer.{run_id}", "")
        fetched = await self.account.fetch(api.run(run_id))
        run = fetched.value
        if run is not None and not (is_open(run) and version_of(run) == seen):
            return Question(run_id, seen, run, answer, _moved_on(run), is_settled=True)
        if answer not in _DONE_TITLES:
            return Question(run_id, seen, run, answer if answer in ANSWERS else "")
        key = FormKey(derive_key(self.key.text, f"{run_id}/{answer}"), self.key.sent_before)
        if run is None or fetched.stale:
            outcome = not_sent(key, fetched.error or "No owner is reachable.")
        elif answer == NOT_DONE and (objection := await self._object_to_rerun(run)):
            outcome = not_sent(key, objection)
        else:
            outcome = await self._act(run_id, answer, key)
        if outcome.kind == "not_done":  # "Not done." would read as the answer of that name
            outcome = replace(outcome, title=_REFUSED_TITLES.get(answer, "Not resolved."))
        if outcome.kind == "done":
            outcome = replace(outcome, title=_DONE_TITLES[answer])
        if outcome.kind == "done" and answer == PARTLY:  # it stays open, with a new caution and mark
            return Question(run_id, seen, (await self.account.fetch(api.run(run_id))).value, "", outcome)
        return Question(run_id, seen, run, answer, outcome, is_settled=outcome.kind == "done")

    async def _object_to_rerun(self, run: ShowForm) -> str | None:
        question = Question(run.run_id, version_of(run), run, chain=await check_rerun(run, self.account.fetch))
        if question.obstacle:
            return question.obstacle
        for each in question.chain.doubted:
            if f"starts.{run.run_id}.{each.schedule}" not in self.form:
                return NEEDS_DEPENDANT.format(name=each.schedule)
        if question.confirmation and f"confirm.{run.run_id}" not in self.form:
            return NEEDS_CONFIRMATION
        return None

    async def _act(self, run_id: str, answer: str, key: FormKey) -> Outcome:
        """Send the answer for one run, without any override."""
        action = _ACTIONS.get(answer, _FIRST_RESOLUTION)
        account = self.operator if answer == NOT_DONE else self.account
        if account is None:
            return not_sent(key, NEEDS_OPERATOR)
        fields = {"run_id": run_id, "outcome": answer, "because": self.form.get("because", "")}
        if answer == NOT_DONE and (mark := self.form.get(f"mark.{run_id}")):
            action, key = _MARKED_RERUN, self.key
            fields["mark"] = mark
        try:
            return await perform(action, fields, key, account)
        except Unauthenticated:
            if account is self.account:
                raise
            return not_sent(key, UNRECOGNIZED)


def _moved_on(run: ShowForm) -> Outcome:
    """Report what became of a run since the question was asked, perhaps through an earlier copy of the same form."""
    if resolution := run.resolution:
        title = f"Already resolved as {resolution.outcome.replace('_', ' ')}, by {resolution.by}."
    elif is_open(run):
        return Outcome(
            "not_done", "It ran again, and stopped without a result.", "Reload this page to answer for that."
        )
    else:
        title = f"It has changed since you were asked, and is now {run.state}."
    return Outcome("done", title, "Nothing more was sent.")
