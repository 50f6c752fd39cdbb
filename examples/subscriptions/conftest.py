"""The application under FastAPI's test client, with an in-memory cluster, a SQLite file and the fake provider."""

from datetime import timedelta
from functools import partial

import httpx
import pytest
from fastapi.testclient import TestClient
from sqlalchemy.ext.asyncio import create_async_engine

import fencepost
from fake_provider import FakeProvider
from subscriptions import models, provider, tasks, web


class Shop:
    def __init__(self, http, fake):
        self.http = http
        self.fake = fake
        self.client = web.app.state.client

    def call(self, function, *args, **kwargs):
        """Await a function on the application's event loop, which the engine's connections belong to."""
        return self.http.portal.call(partial(function, *args, **kwargs))

    def advance(self, duration=0):
        self.call(self.client.advance, duration)

    def run(self, task):
        """Run a periodic task once, with the jobs that it submits, and return the status of its own job."""
        job = self.call(self.client.submit, fencepost.call(task), namespace="tests", id=fencepost.new_key())
        self.advance()
        return self.call(job.status)

    def subscribe(self, customer=1):
        assert self.http.post(f"/customers/{customer}/subscription").status_code == 201

    def change(self, period=1, **fields):
        return self.http.patch(f"/customers/1/renewals/{period}", json=fields).status_code

    def state(self, customer=1, period=1):
        return self.http.get(f"/customers/{customer}/renewals/{period}").json().get("state")

    def job(self, customer=1):
        """Return the status of the first job of a customer's first period."""
        return self.call(self.client.job(f"customer-{customer}/period-1/job-1", namespace=tasks.NAMESPACE).status)

    def charged(self):
        return [each["reference"] for each in self.fake.charges if each["status"] == "succeeded"]

    def lose_jobs(self):
        """Act as a restore of the cluster from a backup that has no jobs."""
        self.client = fencepost.testing.AsyncClient(now=self.client.now + timedelta(seconds=1))
        web.app.state.client = self.client


@pytest.fixture(params=[True, False], ids=["keys", "no-keys"])
def has_keys(request):
    return request.param


@pytest.fixture
def shop(has_keys, tmp_path, monkeypatch):
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/test.sqlite3")
    monkeypatch.setattr(models, "engine", engine)
    models.Session.configure(bind=engine)

    fake = FakeProvider()
    transport = httpx.ASGITransport(fake.app)
    monkeypatch.setattr(provider, "connect", partial(httpx.AsyncClient, transport=transport, base_url="http://fake"))
    monkeypatch.setattr(provider, "HAS_KEYS", has_keys)

    monkeypatch.setattr(fencepost, "AsyncClient", fencepost.testing.AsyncClient)
    monkeypatch.setattr(models, "now", lambda: web.app.state.client.now)
    with TestClient(web.app, raise_server_exceptions=False) as http:
        http.portal.call(models.create_tables)
        yield Shop(http, fake)
