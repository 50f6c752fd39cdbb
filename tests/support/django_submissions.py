"""A Django project and its tests, in one module, which `tests/processes/frameworks/test_django_transactions.py` runs."""

import asyncio
import linecache
import logging
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from logging.handlers import BufferingHandler
from unittest.mock import patch

import django
from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.db import transaction
from django.dispatch import Signal
from django.http import HttpResponse
from django.test import TestCase, TransactionTestCase
from django.test.runner import DiscoverRunner
from django.urls import path

import fencepost

DATABASE = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:", "ATOMIC_REQUESTS": True}
JOB = {"task": "invoice", "namespace": "shop", "id": "a"}


@fencepost.task("invoice")
def invoice():
    pass


@fencepost.task("fan-out")
@transaction.atomic
def fan_out():
    fencepost.Client.from_env().submit(**JOB)  # site: task


def careless_view(request):
    request.META["jobs"].submit(**JOB)  # site: view
    return HttpResponse()


def careful_view(request):
    transaction.on_commit(partial(request.META["jobs"].submit, **JOB))
    return HttpResponse()


urlpatterns = [path("careless", careless_view), path("careful", careful_view)]


class Submissions:
    databases = "__all__"

    def setUp(self):
        self.jobs = self.enterContext(fencepost.testing.Client())
        self.log = BufferingHandler(capacity=100)
        self.log.addFilter(lambda record: not record.msg.startswith("a job submitted"))  # the voter has no worker
        logging.getLogger("fencepost.client").handlers = [self.log]

    def warned_sites(self, pattern=r"^(.*):(\d+) submits work inside"):
        """Return the comment on the line that each warning names."""
        places = [place for each in self.log.buffer for place in re.finditer(pattern, each.getMessage())]
        assert len(places) == len(self.log.buffer)
        return [linecache.getline(place[1], int(place[2])).split("# site: ")[-1].strip() for place in places]

    def assert_submitted_quietly(self):
        assert self.jobs.job("a", namespace="shop").wait().state == "Succeeded"
        assert self.warned_sites() == []


class InTestTransaction(Submissions, TestCase):
    def test_the_transaction_of_the_test_does_not_count(self):
        self.jobs.submit(**JOB)
        self.assert_submitted_quietly()

    def test_each_call_site_warns_once(self):
        endpoint = {"namespace": "shop", "name": "crm", "url": "https://crm.example", "sign_with": []}
        self.jobs.apply({"endpoints": [endpoint]})
        self.jobs.put_schedule("shop/sync", task="invoice", manual=True, overlap="queue_all")
        for _ in range(2):
            with transaction.atomic():
                self.jobs.submit(**JOB)  # site: first
                self.jobs.submit(**JOB)  # site: second
                self.jobs.submit_many({"b": fencepost.call(invoice)}, namespace="shop")  # site: many
                self.jobs.submit_webhook("crm", namespace="shop", id="c")  # site: webhook
                self.jobs.trigger("shop/sync")  # site: trigger
                self.jobs.job("a", namespace="shop").status()
        assert self.warned_sites() == ["first", "second", "many", "webhook", "trigger"]

    def test_each_caller_of_a_shared_helper_is_named_once(self):
        def delay(**_):
            self.jobs.submit(**JOB)  # site: helper

        saved = Signal()
        saved.connect(delay)
        for _ in range(2):
            with transaction.atomic():
                delay()  # site: direct
                saved.send(None)  # site: signal
        assert self.warned_sites() == ["helper", "helper"]
        assert self.warned_sites(r"called from ([^;]*):(\d+)") == ["direct", "signal"]

    def test_the_warnings_are_bounded(self):
        with patch.multiple("fencepost.django.transactions", MAX_WARNINGS=1, _warned_paths=set()), transaction.atomic():
            self.jobs.submit(**JOB)  # site: last
            self.jobs.submit(**JOB)
        assert self.warned_sites() == ["last"]
        assert self.log.buffer[0].getMessage().endswith("further callers are not reported")

    def test_atomic_requests(self):
        self.client.get("/careless", jobs=self.jobs)
        self.client.get("/careless", jobs=self.jobs)
        assert self.warned_sites() == ["view"]

    def test_a_transaction_of_a_task(self):
        assert self.jobs.submit("fan-out", namespace="shop", id="all").wait().state == "Succeeded"
        assert self.warned_sites() == ["task"]

    def test_captured_callbacks(self):
        with self.captureOnCommitCallbacks(execute=True):
            self.client.get("/careful", jobs=self.jobs)
        with transaction.atomic(), self.captureOnCommitCallbacks(execute=True):
            self.client.get("/careful", jobs=self.jobs)
        self.assert_submitted_quietly()

    def test_capturing_hides_no_direct_submission(self):
        with self.captureOnCommitCallbacks(execute=True), transaction.atomic():
            self.jobs.submit(**JOB)  # site: direct
        assert self.warned_sites() == ["direct"]

    async def test_a_blocking_view_that_calls_the_event_loop_of_its_server(self):
        @transaction.atomic
        def view():
            async_to_sync(jobs.submit)(**JOB)  # site: bridge

        async with fencepost.testing.AsyncClient() as jobs:
            await jobs.submit(**JOB)
            await sync_to_async(view)()
        assert self.warned_sites() == ["bridge"]


class WithRealCommits(Submissions, TransactionTestCase):
    def test_the_job_is_still_submitted_and_survives_a_rollback(self):
        with transaction.atomic(using="ledger"):
            job = self.jobs.submit(**JOB)  # site: ledger
            transaction.set_rollback(True, using="ledger")
        assert job.wait().state == "Succeeded"
        assert self.warned_sites() == ["ledger"]
        assert "database 'ledger'" in self.log.buffer[0].getMessage()

    def test_a_callback_that_runs_before_the_second_database_commits(self):
        self.client.get("/careful", jobs=self.jobs)
        self.assert_submitted_quietly()

    def test_the_transaction_of_another_thread_does_not_count(self):
        with transaction.atomic(), ThreadPoolExecutor() as other:
            other.submit(self.jobs.submit, **JOB).result()
        self.assert_submitted_quietly()

    def test_the_real_clients(self):
        async def submit():
            async with fencepost.AsyncClient.from_env() as jobs:
                await jobs.submit(**JOB)  # site: async_to_sync

        async def submit_many():
            async with fencepost.AsyncClient.from_env() as jobs:
                await jobs.submit_many({"b": fencepost.call(invoice)}, namespace="shop")  # site: asyncio.run

        with transaction.atomic(using="ledger"), transaction.atomic():
            transaction.on_commit(async_to_sync(submit))
        assert self.warned_sites() == []
        with transaction.atomic(), fencepost.Client.from_env() as jobs:
            jobs.submit(**JOB)  # site: blocking
            async_to_sync(submit)()
            asyncio.run(submit_many())
        assert self.warned_sites() == ["blocking", "async_to_sync", "asyncio.run"]


if __name__ == "__main__":
    databases = {"default": {**DATABASE}, "ledger": {**DATABASE}}
    settings.configure(INSTALLED_APPS=["fencepost.django"], DATABASES=databases, ROOT_URLCONF=__name__)
    django.setup()
    sys.exit(DiscoverRunner().run_tests([__name__]))
