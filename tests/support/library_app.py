"""Tasks that use common libraries, which start threads and asyncio tasks of their own. Tests copy it to `jobs.py`.

Each task creates its clients, so that those start inside the attempt, and never closes them. It returns the number of
threads that it has left running. `STAND_IN` is an HTTP server's host and port, and `REDIS` a URL.
"""

import asyncio
import os
import threading

import django
import httpx
import redis.asyncio
import requests
import sentry_sdk
from django.conf import settings
from django.db import connection, models
from opentelemetry.instrumentation.asyncio import AsyncioInstrumentor
from opentelemetry.instrumentation.threading import ThreadingInstrumentor
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import ConsoleMetricExporter, PeriodicExportingMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
from sentry_sdk.integrations.asyncio import AsyncioIntegration

import fencepost

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()
ThreadingInstrumentor().instrument()
AsyncioInstrumentor().instrument()
URL = f"http://{os.environ['STAND_IN']}/"
clients = []


class Order(models.Model):
    class Meta:
        app_label = "shop"

    def __str__(self):
        return f"order {self.pk}"


with connection.cursor() as cursor:
    cursor.execute("CREATE TABLE IF NOT EXISTS shop_order (id INTEGER PRIMARY KEY)")


def report(*integrations):
    dsn = f"http://key@{os.environ['STAND_IN']}/1"
    sentry_sdk.init(dsn, http_proxy="", integrations=integrations, auto_enabling_integrations=False)
    sentry_sdk.capture_message("paid")
    tracing = TracerProvider()
    tracing.add_span_processor(BatchSpanProcessor(ConsoleSpanExporter()))
    tracing.get_tracer(__name__).start_span("pay").end()
    clients.extend([tracing, MeterProvider([PeriodicExportingMetricReader(ConsoleMetricExporter())])])


@fencepost.task("plain")
@fencepost.task("plain-isolated", isolation="process")
def plain():
    before = set(threading.enumerate())
    report()
    Order.objects.create()
    session, http, cache = requests.Session(), httpx.Client(trust_env=False), redis.from_url(os.environ["REDIS"])
    session.trust_env = False
    session.get(URL, timeout=60).raise_for_status()
    http.get(URL, timeout=60).raise_for_status()
    cache.incr("orders")
    subscriber = cache.pubsub()
    subscriber.subscribe(prices=print)
    clients.extend([session, http, subscriber.run_in_thread(1, daemon=True)])
    return len(set(threading.enumerate()) - before)


@fencepost.task("async")
@fencepost.task("async-isolated", isolation="process")
async def asynchronous():
    before = set(threading.enumerate())
    report(AsyncioIntegration())
    http, cache = httpx.AsyncClient(trust_env=False), redis.asyncio.from_url(os.environ["REDIS"])
    response, *_ = await asyncio.gather(http.get(URL, timeout=60), cache.incr("orders"), Order.objects.acreate())
    response.raise_for_status()
    clients.extend([http, cache])
    return len(set(threading.enumerate()) - before)
