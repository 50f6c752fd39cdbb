"""Finds one-off jobs by what a user types, and formats them for pages."""

import asyncio
import json
from collections.abc import Sequence
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.client.records import describe_cancellation
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.panels.run_rows import NO_RETRY
from fencepost.models.jobs import JobForm
from fencepost.models.runs import RunFields, UnknownForm
from fencepost.runner.ids import is_job, job_id
from fencepost.worker.protocol import PERMANENT

_NOTES: Final = {
    "Skipped": "missed its deadline",
    "Cancelling": "its stop is not confirmed",
    "Unknown": "may still be running, and is not retried",
    "Quiesced": "stopped; it may or may not have finished its work",
}


def split_job_name(full_name: str) -> dict[str, str] | None:
    """Return the `namespace` and `id` in `NAMESPACE/job:ENCODED_ID`; None for the name of a schedule."""
    namespace, _, name = full_name.partition("/")
    return {"namespace": namespace, "id": job_id(name)} if is_job(name) else None


def work_name(run: RunFields | UnknownForm) -> str:
    """Return NAMESPACE/NAME of a run's schedule, or NAMESPACE/ID of its job as it was submitted."""
    return f"{run.namespace}/{job_id(run.schedule) if is_job(run.schedule) else run.schedule}"


def job_url(namespace: str, id: str) -> str:  # noqa: A002 -- the API's field name
    """Return the relative URL of a job's page. The ID is in the query, because proxies normalize paths."""
    return f"jobs/show?{urlencode({'namespace': namespace, 'id': id})}"


def job_arguments(job: JobForm) -> str | None:
    """Return a task's arguments as indented JSON; None for a webhook, or if the user may not read them."""
    return None if job.call is None else json.dumps(job.call.args, ensure_ascii=False, indent=2)


def job_result(job: JobForm) -> str | None:
    """Return a stored return value as indented JSON, or why it was not stored; None if the job shows no result."""
    if not job.result:
        return None
    if job.result.problem is not None:
        return f"Not stored: {job.result.detail or job.result.problem}"
    return json.dumps(job.result.value, ensure_ascii=False, indent=2)


def job_note(job: JobForm) -> str:
    """Explain a job's state in a phrase; empty if the state says everything."""
    if job.state == "Cancelled":
        note = describe_cancellation(started=job.started, reported_result=job.reported_result)
    elif job.state == "Quiesced" and job.resolution:
        note = "stopped"
    elif job.reason == PERMANENT:
        note = NO_RETRY
    else:
        note = _NOTES.get(job.state) or (job.reason or "").replace("_", " ")
    return "; ".join(filter(None, [note, "may have been delivered" if job.maybe_delivered else ""]))


def search_terms(text: str) -> list[tuple[str | None, str]]:
    """Return each namespace and ID prefix that `text` can mean. An ID may itself contain a slash or `job:`."""
    namespace, slash, rest = text.partition("/")
    terms: list[tuple[str | None, str]] = [(None, text)]
    if is_job(text):
        terms.append((None, job_id(text)))
    if slash and namespace:
        terms += [(namespace, prefix) for prefix in ([rest, job_id(rest)] if is_job(rest) else [rest])]
    return terms


async def search_jobs(ctx: PageContext, text: str, limit: int) -> Sequence[JobForm]:
    """Fetch up to `limit` jobs whose ID starts with `text`, exact matches first; none for an empty text."""
    terms = search_terms(text) if text else []
    calls = (api.jobs(namespace=namespace, prefix=prefix or None, limit=limit) for namespace, prefix in terms)
    pages = await asyncio.gather(*(ctx.search(call, "after", fresh_s=SLOW_REFRESH_S) for call in calls))
    found = {(job.namespace, job.id): job for page in pages for job in page.rows}
    return sorted(found.values(), key=lambda job: all(job.id != prefix for _, prefix in terms))[:limit]
