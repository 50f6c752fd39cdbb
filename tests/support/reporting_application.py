"""Runs failing tasks under a hook from docs/reference/python-tasks.md, with the real SDK and an in-memory transport.

Usage: python -m tests.support.reporting_application Sentry|OpenTelemetry FOLDER
"""

import asyncio
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import sentry_sdk
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from sentry_sdk.transport import Transport

from fencepost.worker.engine.base import Refused
from tests.support.tasks import outcome_of

PAGE = Path(__file__).parents[2] / "docs/reference/python-tasks.md"


def run_example(library):
    code = PAGE.read_text().partition(f"### {library}\n")[2].partition("```python\n")[2].partition("```")[0]
    exec(code, {"__name__": "example"})


def declines(_run):
    sentry_sdk.set_user({"id": "first"})
    raise ValueError("declined")


async def hangs(_run):
    await asyncio.Event().wait()


async def run_tasks(folder):
    await outcome_of(folder, declines, schedule="job:1")
    await outcome_of(folder, hangs, schedule="job:2", timeout_ms=50)
    await outcome_of(folder, lambda _: None, schedule="job:3")
    with suppress(Refused):
        await outcome_of(folder, declines, schedule="job:4", unknown=1)
    await outcome_of(folder, lambda _: None)


def check_sentry(folder):
    events = []

    class InMemory(Transport):
        def capture_envelope(self, envelope):
            events.extend(filter(None, [envelope.get_event()]))

    sentry_sdk.init = partial(sentry_sdk.init, "http://key@127.0.0.1/1", transport=InMemory)
    run_example("Sentry")
    asyncio.run(run_tasks(folder))
    found = [(each["extra"]["fencepost_job_id"], each["exception"]["values"][-1]["type"]) for each in events]
    assert found == [("1", "ValueError"), ("2", "CancelledError"), ("4", "BadArguments")], found
    assert [each.get("user") for each in events] == [{"id": "first"}, None, None]
    assert [each["tags"]["job"] for each in events[:2]] == ["1", "2"]


def check_opentelemetry(folder):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    run_example("OpenTelemetry")
    asyncio.run(run_tasks(folder))
    found = [
        (
            each.name,
            each.attributes["job.id"],
            each.status.is_ok,
            [one.attributes["exception.type"] for one in each.events],
        )
        for each in exporter.get_finished_spans()
    ]
    assert found == [
        ("work", "1", False, ["ValueError"]),
        ("work", "2", False, ["asyncio.exceptions.CancelledError"]),
        ("work", "3", True, []),
        ("work", "", True, []),
    ], found


if __name__ == "__main__":
    {"Sentry": check_sentry, "OpenTelemetry": check_opentelemetry}[sys.argv[1]](Path(sys.argv[2]))
