"""Reads and formats what a person needs to find a run's effects: its arguments, its key and the end of its output."""

import json
import shlex
from base64 import b64decode
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Final

from fencepost.cli.output import Part, Table, Verbatim
from fencepost.cli.recover.backlog import fetch_run
from fencepost.cli.recover.session import Session
from fencepost.client import api
from fencepost.client.formatting import printable
from fencepost.client.records import first_due, is_manual, is_of_job, parameter_assignments, schedule_of
from fencepost.client.review import describe_call
from fencepost.conditions import health
from fencepost.errors import Failure, NoResponse
from fencepost.models.runs import AttemptInFull, ShowForm
from fencepost.runner.ids import job_id

OUTPUT_LINES: Final = 8
MAX_LINE_CHARS: Final = 300
_PAST_THE_END: Final = 10**15 - 1


def fetch_arguments(session: Session, run: ShowForm) -> str:
    """Return a job's call or a manual run's parameters; empty if there are none that this credential may read."""
    if not is_of_job(run):
        return " ".join(parameter_assignments(run))
    try:
        job = session.read(api.job(namespace=run.namespace, id=job_id(run.schedule)))
    except NoResponse:
        raise
    except Failure:
        return ""
    return describe_call(job) if job.run_id == run.run_id else ""  # the ID of an expired job may have been used again


def describe_run(session: Session, run: ShowForm, arguments: str) -> Iterator[Part]:
    last = run.attempts[-1] if run.attempts else None
    properties = {
        "run": run.run_id,
        "triggered" if is_manual(run) else "due": first_due(run),
        "period": run.period and run.period.full_label,
        "started": last and last.started_at and f"{last.started_at} on {last.host or last.worker}",
        "executes": Verbatim(shorten(_fetch_target(session, run))),
        "call" if is_of_job(run) else "parameters": Verbatim(shorten(arguments)),
    }
    yield Table((), [(f"  {name}", value) for name, value in properties.items() if value])
    yield "  idempotency key"
    yield Verbatim(f"    {printable(run.idempotency_key)}")  # with its label, it would not fit in 80 columns
    yield from describe_output(session, run, "The end of its output:")


def explain_overlap(session: Session, run_id: str) -> Iterator[str]:
    """Yield when an overlapping run covers skipped work. A manual run may have been meant for that very work."""
    run = fetch_run(session, run_id)
    if run is not None and not is_manual(run):
        yield (
            f"Run {run_id} was for another time, {first_due(run)}. It covers the skipped work only if the job"
            " processes everything that is waiting, and this work was waiting when it ran. If each run handles only"
            " its own time, that run did not do this work."
        )


def describe_output(session: Session, run: ShowForm, title: str) -> Iterator[Part]:
    launched = [each for each in run.attempts if each.permit is not None]
    if not launched or run.never_launched:
        return
    text = launched[-1].tail or _fetch_output(session, run.run_id, launched[-1])
    if not text.strip():
        yield ""
        yield "No output is available here, which does not mean that it did nothing. Its worker's log may have some."
        return
    yield from ("", title)
    # The bar keeps a job's text from passing for one of these questions.
    yield from (Verbatim(f"  | {shorten(line.expandtabs())}") for line in _last_lines(text, OUTPUT_LINES))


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
    status = session.client.full_status().value
    credentials = (each.name for each in status.workers or () if not health.is_out_of_contact(each, status))
    if attempt.worker.partition("/")[0] not in {name.partition("/")[0] for name in credentials}:
        return ""
    client = replace(session.client, retry=replace(session.client.retry, total_s=0.0))
    lines: list[str] = []
    with suppress(Failure):
        for stream in ("out", "err"):
            chunk = client.read(api.output(run_id, attempt=attempt.n, stream=stream, before=_PAST_THE_END)).value
            lines += _last_lines(b64decode(chunk.data).decode(errors="replace"), OUTPUT_LINES // 2)
    return "\n".join(lines)
