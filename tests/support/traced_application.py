"""An application with tasks and a real tracing library, which patches the standard library for good.

Usage: python -m tests.support.traced_application sentry|opentelemetry before|after FOLDER

The library is initialised before or after the worker's first task. A failed check exits with a traceback.
"""

import asyncio
import gzip
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import sentry_sdk
from opentelemetry import trace
from opentelemetry.instrumentation.asyncio import AsyncioInstrumentor
from opentelemetry.instrumentation.threading import ThreadingInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from sentry_sdk.integrations.asyncio import AsyncioIntegration

from tests.support.handoffs import HANDOFFS, SLOW_HANDOFFS, Job, cancel_during
from tests.support.tasks import outcome_of


class Sentry:
    """Sends events to a server in this process, through the SDK's own transport and sender thread."""

    def __init__(self):
        self.received = received = []

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                received.append(gzip.decompress(self.rfile.read(int(self.headers["Content-Length"]))).decode())
                self.send_response(200)
                self.end_headers()

        server = HTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        sentry_sdk.init(
            f"http://key@127.0.0.1:{server.server_port}/1",
            http_proxy="",
            integrations=[AsyncioIntegration()],
            auto_enabling_integrations=False,
            traces_sample_rate=1.0,
        )

    def span(self):
        return sentry_sdk.start_span(name="request")

    def current_span(self):
        """Return the trace ID, because the asyncio integration gives each asyncio task its own span."""
        return sentry_sdk.get_current_span().trace_id

    def report(self, text):
        """Start the sender thread, which never exits."""
        sentry_sdk.capture_exception(ValueError(text))

    def has_exported(self, text):
        sentry_sdk.flush(30)
        return any(f'"value":"{text}"' in each for each in self.received)


class OpenTelemetry:
    def __init__(self):
        self.provider, self.exporter = TracerProvider(), InMemorySpanExporter()
        ThreadingInstrumentor().instrument()
        AsyncioInstrumentor().instrument(tracer_provider=self.provider)

    def span(self, name="request"):
        return self.provider.get_tracer(__name__).start_as_current_span(name)

    def current_span(self):
        return trace.get_current_span().name

    def report(self, text):
        """Start the export thread, which never exits."""
        self.provider.add_span_processor(BatchSpanProcessor(self.exporter))
        with self.span(text):
            pass

    def has_exported(self, text):
        self.provider.force_flush()
        return text in [each.name for each in self.exporter.get_finished_spans()]


async def check_propagation(library):
    """Threads, executor jobs and asyncio tasks must run, in their creator's trace."""
    seen = []

    def record():
        seen.append(library.current_span())

    async def record_async():
        record()

    class Subclass(threading.Thread):
        def run(self):
            seen.append(expected)  # OpenTelemetry does not propagate to a subclass's `run`

    with library.span(), ThreadPoolExecutor(1) as pool:
        expected = library.current_span()
        for thread in (threading.Thread(target=record), threading.Timer(0, record), Subclass()):
            thread.start()
            thread.join()
        pool.submit(record).result()
        await asyncio.to_thread(record)
        await asyncio.create_task(record_async())
    assert seen == [expected] * 6, seen


async def main(library_class, order, folder):
    async def idle(_):
        pass

    async def report_and_fail(_):
        library.report("declined")
        raise ValueError

    async def propagate(_):
        await check_propagation(library)

    if order == "after":
        await outcome_of(folder, idle)
    library = library_class()
    threads = threading.active_count()
    assert (await outcome_of(folder, report_and_fail)).reason == "raised"
    assert threading.active_count() > threads, "the library started no thread in the task"
    assert library.has_exported("declined")
    outcome = await outcome_of(folder, propagate)
    assert outcome.succeeded, outcome.tail
    await check_propagation(library)
    for name in HANDOFFS.keys() - SLOW_HANDOFFS:
        (folder / name).mkdir()
        job = Job(folder / name)
        try:
            await cancel_during(folder, job, HANDOFFS[name])
        finally:
            for cleanup in job.cleanups:
                cleanup()


if __name__ == "__main__":
    asyncio.run(main({"sentry": Sentry, "opentelemetry": OpenTelemetry}[sys.argv[1]], sys.argv[2], Path(sys.argv[3])))
