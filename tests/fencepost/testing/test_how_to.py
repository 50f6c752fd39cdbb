"""The documented tests pass as printed, and a Django `TestCase` keeps its transaction."""

import os
import subprocess
import sys

import pytest

from tests.support.examples import write_python_examples
from tests.support.processes import ENVIRON, ROOT

DJANGO = """
import django
from django.conf import settings

settings.configure(
    INSTALLED_APPS=["fencepost.django"], DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
)
django.setup()

from django.db import connection
from django.test import TestCase

import fencepost

@fencepost.task("double")
def double(run):
    connection.cursor().execute("INSERT INTO orders SELECT 2 * n FROM orders")

class Orders(TestCase):
    def test_a_task_shares_the_transaction(self):
        connection.cursor().execute("CREATE TABLE orders AS SELECT 21 AS n")
        fencepost.testing.Client().submit(fencepost.call(double), namespace="shop", id="a").wait()
        assert connection.cursor().execute("SELECT n FROM orders").fetchall() == [(21,), (42,)]
"""
FROZEN_TASKS = """
import datetime as dt
from dataclasses import dataclass
from datetime import date, datetime
from typing import Annotated

import pydantic

import fencepost

received = []

class Settings(pydantic.BaseModel):  # loads all of pydantic, which breaks if freezegun triggers that
    pass

@dataclass
class Period:
    start: datetime

@fencepost.task("remind")
def remind(run, at: datetime, day: date | None, period: Period, seen: dict[dt.datetime, int],
           aware: Annotated[datetime, pydantic.Field(description="read by pydantic")]):
    received.append((run.instant, at, day, period.start, *seen, aware))
"""
FROZEN = """
import asyncio
import datetime as dt
from contextlib import nullcontext

import freezegun
import pytest
import time_machine

import fencepost
import tasks

NOON, HOUR = dt.datetime(2020, 2, 29, 12, tzinfo=dt.UTC), dt.timedelta(hours=1)

def remind():
    now = dt.datetime.now(dt.UTC)
    return fencepost.call(tasks.remind, now, dt.date.today(), tasks.Period(now), {now: 1}, now)

# The first case imports the clients while time is frozen, and the last checks that no fake remains.
@pytest.mark.parametrize("freeze", [freezegun.freeze_time, time_machine.travel, freezegun.freeze_time, None])
def test_jobs_and_schedules(freeze):
    tasks.received.clear()
    with freeze(NOON, tick=False) if freeze else nullcontext():
        client, call = fencepost.testing.Client(), remind()
        start, at, day = client.now, call.args["at"], call.args["day"]
        assert start == NOON or not freeze
        for _ in range(2):
            job = client.submit(call, namespace="shop", id="a", at=start + HOUR)
        assert job.wait().state == "Succeeded"
        assert tasks.received == [(start + HOUR, at, day, at, at, at)]
        client.put_schedule("shop/often", task=call, every=600)
        client.put_schedule("shop/hourly", task=call, cron="0 * * * *", timezone="Europe/Berlin")
        client.advance(HOUR)
        assert len(tasks.received) == 1 + 6 + 1

@pytest.mark.parametrize("freeze", [freezegun.freeze_time, time_machine.travel])
def test_asyncio(freeze):
    async def scenario():
        job = await fencepost.testing.AsyncClient().submit(remind(), namespace="shop", id="a", delay=HOUR)
        return (await job.wait()).state

    with freeze(NOON, tick=False):
        assert asyncio.run(scenario()) == "Succeeded"
"""


def run_pytest(folder):
    packages = [str(ROOT), *map(os.path.abspath, os.environ.get("PYTHONPATH", "").split(os.pathsep))]
    env = {**ENVIRON, "PYTHONPATH": os.pathsep.join(packages), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    argv = [sys.executable, "-m", "pytest", "-q", "-W", "error"]
    done = subprocess.run(argv, cwd=folder, env=env, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, ""), done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize(("page", "tests"), [("README.md", 1), ("docs/start/python.md", 2)])
def test_the_documented_tests_pass_as_printed(tmp_path, page, tests):
    write_python_examples(page, tmp_path)
    assert f"{tests} passed" in run_pytest(tmp_path)


@pytest.mark.host
def test_a_task_runs_inside_the_transaction_of_a_django_test(tmp_path):
    (tmp_path / "test_orders.py").write_text(DJANGO)
    assert "1 passed" in run_pytest(tmp_path)


@pytest.mark.host
@pytest.mark.gate
@pytest.mark.parametrize("header", ["from __future__ import annotations", ""], ids=["lazy", "eager"])
def test_freezegun_and_time_machine(tmp_path, header):
    (tmp_path / "tasks.py").write_text(header + FROZEN_TASKS)
    (tmp_path / "test_frozen.py").write_text(FROZEN)
    assert "6 passed" in run_pytest(tmp_path)
