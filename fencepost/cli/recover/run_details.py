"""Reads and formats what a person needs to find a run's effects: its arguments, its key and the end of its output."""

import json
import shlex
from base64 import b64decode
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from fencepost.cli.output import Part, Verbatim
from fencepost.cli.recover.screens import Detail
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.undecided import Listed, fetch_run
from fencepost.client import api
from fencepost.client.formatting import printable
from fencepost.client.records import first_due, is_manual, is_of_job, parameter_assignments, schedule_of
from fencepost.client.review import cited_run_ids, describe_parameters
from fencepost.conditions import health
from fencepost.errors import Failure
from fencepost.models.rerun.verdicts import ReasonForm
from fencepost.models.runs import AttemptInFull, ShowForm

OUTPUT_LINES: Final = 8
MAX_LINE_CHARS: Final = 300
_PAST_THE_END: Final = 10**15 - 1


def describe_arguments(listed: Listed) -> str:
    """Return a job's call or a manual run's parameters; empty if there are none that this credential may read."""
    item, like = listed
    if item.call is not None:
        return f"{item.call.task} {like.arguments if like else json.dumps(item.call.args, ensure_ascii=False)}"
    if item.job_id is not None or item.run is None:
        return item.task or ""
    return " ".join(parameter_assignments(item.run))


def describe_run(session: Session, run: ShowForm, arguments: str) -> Iterator[Part | Detail]:
    last = run.attempts[-1] if run.attempts else None
    started = f", started {last.started_at} on {last.host or last.worker}" if last and last.started_at else ""
    yield f"  run {run.run_id}, {'triggered' if is_manual(run) else 'due'} {first_due(run)}{started}"
    if run.shifted_to:
        yield f"  shifted to {run.shifted_to}"
    if run.period:
        yield f"  period: {run.period.full_label}"
    if arguments:
        yield Verbatim(f"  {'call' if is_of_job(run) else 'parameters'}: {shorten(arguments)}")
    # With its label, the key would not fit in 80 columns.
    yield Detail(["  idempotency key:", Verbatim(f"    {printable(run.idempotency_key)}")])
    if target := _fetch_target(session, run):
        yield Detail([Verbatim(f"  executes: {shorten(target)}")])


def describe_cited_runs(session: Session, reasons: Sequence[ReasonForm], *, is_skipped: bool) -> Iterator[str]:
    """Yield what tells the work of the other runs in a caution from this work."""
    overlapping = {each.run_id for each in reasons if each.kind == "overlapping"}
    for run_id in cited_run_ids(reasons):
        if run_id not in session.cited:
            session.cited[run_id] = fetch_run(session, run_id)
        if (run := session.cited[run_id]) is None:
            continue
        if parameters := describe_parameters(run):
            yield shorten(parameters)
        if is_skipped and run_id in overlapping and not is_manual(run):  # a manual run may be meant for this very work
            yield (
                f"Run {run_id} was for another time, {first_due(run)}. It did this work only if the job processes"
                " everything that is waiting, and this work was waiting when it ran."
            )


def describe_errors(run: ShowForm, label: str) -> Iterator[Part]:
    """Yield all that is stored of each distinct error, oldest first."""
    numbers = {each.tail: each.n for each in run.attempts if each.tail}
    for tail, number in numbers.items():
        yield f"The end of the output of {label if len(run.attempts) == 1 else f'attempt {number} of {label}'}:"
        yield from quote(tail.rstrip().splitlines())


def describe_output(session: Session, run: ShowForm, title: str) -> Iterator[Part]:
    launched = [each for each in run.attempts if each.permit is not None]
    if not launched or run.never_launched:
        return
    text = launched[-1].tail or _fetch_output(session, run.run_id, launched[-1])
    if not text.strip():
        yield "No output is available here, which does not mean that it did nothing."
        return
    yield title
    yield from quote(_last_lines(text, OUTPUT_LINES))


def quote(lines: Iterable[str]) -> Iterator[Part]:
    """The bar keeps a job's text from passing for one of these questions."""
    return (Verbatim(f"  | {printable(line.expandtabs())}") for line in lines)


def shorten(text: str) -> str:
    """Return untrusted text as one line of bounded length."""
    return printable(text if len(text) <= MAX_LINE_CHARS else f"{text[:MAX_LINE_CHARS]}...")


def _last_lines(text: str, count: int) -> list[str]:
    return text.rstrip().splitlines()[-count:]


def _fetch_target(session: Session, run: ShowForm) -> str:
    """Return a scheduled run's command or call, unless the schedule now has another."""
    if is_of_job(run) or run.definition_changed or not session.is_operator:
        return ""
    with suppress(Failure):  # the schedule may be deleted, or outside the credential's targets
        for schedule in session.read(api.definition(schedule_of(run))).schedules:
            if schedule.call:
                return f"{schedule.call.task} {json.dumps(schedule.call.args, ensure_ascii=False)}"
            if schedule.command:
                return shlex.join(schedule.command.argv)
    return ""


def _fetch_output(session: Session, run_id: str, attempt: AttemptInFull) -> str:
    """Ask the worker, because a lost attempt has reported no output. Do not wait for a worker that is gone."""
    status = session.read_workers()
    credentials = (each.name for each in status.workers or () if not health.is_out_of_contact(each, status))
    if attempt.worker.partition("/")[0] not in {name.partition("/")[0] for name in credentials}:
        return ""
    client = replace(session.client, retry=replace(session.client.retry, total_s=0.0))
    lines: list[str] = []
    with suppress(Failure):
        for stream in ("out", "err"):
            chunk = client.read(api.output(run_id, attempt=attempt.n, stream=stream, before=_PAST_THE_END)).value
            lines += map(shorten, _last_lines(b64decode(chunk.data).decode(errors="replace"), OUTPUT_LINES // 2))
    return "\n".join(lines)
