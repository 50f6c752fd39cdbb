"""The code and commands of docs/jobs/transactional-outbox.md, with PostgreSQL, a voter and a Django worker."""

import os
import re
import shlex
import signal
import subprocess
import sys
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

import fencepost
from bench.peers.postgres import Postgres
from tests.processes.test_django import project, project_environ, stop_database
from tests.support.processes import HANG_S, ROOT, Cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(300)]

PAGE = (ROOT / "docs/jobs/transactional-outbox.md").read_text()
FILES = dict(re.findall(r"(?s)```\w+\n# (\S+)\n(.*?)```", PAGE))
SETTINGS = """
import os
SECRET_KEY = "test"
INSTALLED_APPS = ["shop", "fencepost.django"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres", "HOST": os.environ["DB"]}
}
"""
ORDER = "\nclass Order(models.Model):\n    customer_id = models.IntegerField(default=7)\n"
PAYMENTS = """
from pathlib import Path

def charge(order):
    with open("charges", "a") as log:  # does not deduplicate
        log.write(f"{order}\\n")
    if (gate := Path(f"gate-{order}")).exists() and gate.read_text() == "fail":
        raise TimeoutError("no response from the provider")
"""
REQUEST = """
import os, signal, django
django.setup()
from datetime import timedelta
from django.db import transaction
from shop import outbox
from shop.models import Charge
from shop.orders import place_order
NOW = timedelta(0)
def crash(*args, **kwargs):
    os.kill(os.getpid(), signal.SIGKILL)
"""
REQUEST_LIMIT_S = 20
"""A request that waited for the client's default timeout of 30 s would exceed this."""
LOCK_WAITS = "select count(*) from pg_stat_activity where wait_event_type = 'Lock'"
ORDER_IDS = count(1)


class Shop:
    """The documented project. Each request runs in its own process, so that it can crash."""

    def __init__(self, cluster, database):
        self.cluster, self.database = cluster, database
        self.client = fencepost.Client.from_config(cluster.dir / "operator.toml")

    def python(self, *args, timeout=HANG_S):
        env = project_environ(self.cluster, self.database)
        argv = [sys.executable, *args]
        return subprocess.run(
            argv, cwd=self.cluster.dir, env=env, capture_output=True, text=True, timeout=timeout, check=False
        )

    def request(self, code, exit_code=0):
        done = self.python("-c", REQUEST + code, timeout=REQUEST_LIMIT_S)
        assert done.returncode == exit_code, done.stderr
        return done.stdout.strip()

    def place_and_crash(self, *orders):
        """Commit orders that are due now, and die before the first submission."""
        places = "; ".join(f"place_order(NOW, id={order})" for order in orders)
        self.request(f"outbox.submit = crash\nwith transaction.atomic(): {places}", -signal.SIGKILL)

    def cancel(self, order):
        return {"True": True, "False": False}[self.request(f"print(outbox.cancel_charge({order}))")]

    def sweep(self):
        return self.client.wait(self.client.trigger("shop/sweep").run_id, HANG_S).state

    def job(self, order):
        return self.client.job(f"customer-7/order-{order}", namespace="shop")

    def row(self, order):
        return self.database.query(f"select state, submitted from shop_charge where order_id = {order}")

    def charges(self, order):
        return (self.cluster.dir / "charges").read_text().split().count(str(order))

    def outcome(self, order):
        """Wait for the order's job, and return its state, the row's state and the number of charges."""
        return self.job(order).wait(HANG_S).state, self.row(order).partition("|")[0], self.charges(order)

    def begin(self, sql):
        """Run SQL in a transaction that commits when the returned context exits."""
        stack = ExitStack()
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        session = stack.enter_context(subprocess.Popen(self.database.client_argv(), text=True, **pipes))
        stack.callback(session.communicate, "commit;\n")
        print(f"begin; {sql}; select 'ready';", file=session.stdin, flush=True)
        assert session.stdout.readline() == "ready\n"
        return stack


CHARGED_ONCE = ("Succeeded", "charged", 1)
NEVER_CHARGED = ("Succeeded", "cancelled", 0)


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with ExitStack() as stack:
        database = Postgres(Path(stack.enter_context(TemporaryDirectory(dir="/tmp"))))
        stack.callback(stop_database, database)
        database.start()
        cluster = Cluster(tmp_path_factory.mktemp("outbox"), voters=1)
        stack.callback(cluster.stop)
        cluster.start_voters()
        files = FILES | {"settings.py": SETTINGS, "shop/__init__.py": "", "shop/payments.py": PAYMENTS, "charges": ""}
        files["shop/models.py"] += ORDER
        files["schedules.toml"] = files["schedules.toml"].replace('"1m"', '"365d"')  # the tests trigger each sweep
        (cluster.dir / "shop").mkdir()
        for name, text in files.items():
            (cluster.dir / name).write_text(text)
        shop = Shop(cluster, database)
        stack.enter_context(shop.client)
        for program, *args in map(shlex.split, re.findall(r"(?m)^\$ (.*)", PAGE)):
            if program == "fencepost":
                done = shop.python("-m", "fencepost", *args, "--config", "operator.toml")
            else:
                done = shop.python("-m", "django", *args[1:])  # equivalent to manage.py
            assert done.returncode == 0, done.stderr
        stack.enter_context(project(cluster, database, "django", "fencepost_worker", "--config", "worker.toml"))
        yield shop


@pytest.fixture
def order():
    return next(ORDER_IDS)


def test_a_committed_order_is_charged_without_a_sweep_and_then_cannot_be_cancelled(shop, order):
    shop.request(f"place_order(NOW, id={order})")
    assert shop.outcome(order) == CHARGED_ONCE
    assert not shop.cancel(order)
    assert shop.row(order) == "charged|t"


def test_a_rollback_leaves_no_row_and_no_job(shop, order):
    shop.request(f"with transaction.atomic(): place_order(NOW, id={order}); transaction.set_rollback(True)")
    assert (shop.sweep(), shop.row(order)) == ("Succeeded", "")
    with pytest.raises(fencepost.NotFound):
        shop.job(order).status()


def test_a_sweep_recovers_from_a_crash_after_the_commit(shop, order):
    shop.place_and_crash(order)
    assert shop.row(order) == "waiting|f"
    assert shop.sweep() == "Succeeded"
    assert shop.outcome(order) == CHARGED_ONCE


def test_a_crash_before_marking_the_row_creates_no_second_job(shop, order):
    shop.request(f"django.db.models.QuerySet.update = crash; place_order(id={order})", -signal.SIGKILL)
    first = shop.job(order).status()
    assert (first.state, shop.row(order)) == ("Scheduled", "waiting|f")
    assert (shop.sweep(), shop.row(order)) == ("Succeeded", "waiting|t")
    jobs = shop.cluster.json("jobs", "--namespace", "shop", "--state", "Scheduled")
    assert [(job["id"], job["at"]) for job in jobs] == [(first.id, first.at)]
    assert shop.job(order).cancel().state == "Cancelled"


@pytest.mark.parametrize("outage", ["dead", "silent"])
def test_orders_are_placed_and_cancelled_during_an_outage(shop, order, outage):
    cancelled, voter = next(ORDER_IDS), shop.cluster.processes["node1"]
    voter.send_signal(signal.SIGKILL if outage == "dead" else signal.SIGSTOP)
    try:
        shop.request(f"place_order(NOW, id={order}); place_order(NOW, id={cancelled})")
        assert shop.row(order) == "waiting|f"
        assert shop.cancel(cancelled)
    finally:
        shop.cluster.kill("node1")
        shop.cluster.start_voters()
    assert shop.sweep() == "Succeeded"
    assert shop.outcome(order) == CHARGED_ONCE
    assert (shop.row(cancelled), shop.charges(cancelled)) == ("cancelled|f", 0)


def test_two_sweeps_at_once_charge_each_order_once(shop):
    orders = [next(ORDER_IDS) for _ in range(5)]
    shop.place_and_crash(*orders)
    with shop.begin("lock table shop_charge"):
        sweeps = [shop.client.trigger("shop/sweep", allow_overlap=True).run_id for _ in range(2)]
        wait_for("both sweeps to query the table", lambda: shop.database.query(LOCK_WAITS) == "2")
    assert [shop.client.wait(run, HANG_S).state for run in sweeps] == ["Succeeded"] * 2
    assert [shop.outcome(order) for order in orders] == [CHARGED_ONCE] * 5


def test_a_cancellation_that_overtakes_its_submission_holds(shop, order):
    cancel = f"transaction.on_commit(lambda: print(outbox.cancel_charge({order})))"
    assert shop.request(f"with transaction.atomic(): {cancel}; place_order(NOW, id={order})") == "True"
    assert shop.outcome(order) == NEVER_CHARGED
    assert shop.cancel(order)


def test_the_task_waits_for_an_uncommitted_cancellation(shop, order):
    shop.place_and_crash(order)
    with shop.begin(f"update shop_charge set state = 'cancelled' where order_id = {order}"):
        sweep = shop.client.trigger("shop/sweep").run_id
        wait_for("the sweep and the task to wait for the row", lambda: shop.database.query(LOCK_WAITS) == "2")
    assert shop.client.wait(sweep, HANG_S).state == "Succeeded"
    assert shop.outcome(order) == NEVER_CHARGED


def test_a_charge_with_an_unknown_result_is_too_late_to_cancel_and_is_not_repeated(shop, order):
    os.mkfifo(gate := shop.cluster.dir / f"gate-{order}")
    shop.request(f"place_order(NOW, id={order})")
    wait_for("the call to the provider", lambda: shop.charges(order))
    assert not shop.cancel(order)
    gate.write_text("fail")
    assert shop.outcome(order) == ("Failed", "started", 1)
    gate.unlink()
    shop.database.query(f"update shop_charge set state = 'waiting' where order_id = {order}")
    assert shop.cluster.cli("rerun", shop.job(order).status().run_id).returncode == 0
    assert shop.outcome(order) == ("Succeeded", "charged", 2)


def test_a_refused_row_fails_the_sweep_without_blocking_others(shop, order):
    later = next(ORDER_IDS)
    shop.client.submit(
        "billing.charge", namespace="shop", id=f"customer-7/order-{order}", args={"order": 0}, delay=3600
    ).cancel()
    shop.place_and_crash(order, later)
    assert shop.sweep() == "Failed"
    assert shop.outcome(later) == CHARGED_ONCE
    assert shop.cancel(order)


def test_a_restore_neither_loses_nor_repeats_a_charge(shop, tmp_path):
    cluster, (charged, lost) = shop.cluster, (next(ORDER_IDS), next(ORDER_IDS))
    assert cluster.cli("backup", "--into", str(tmp_path / "backups")).returncode == 0
    shop.request(f"place_order(NOW, id={charged}); place_order(id={lost})")
    assert (shop.outcome(charged), shop.row(lost)) == (CHARGED_ONCE, "waiting|t")
    cluster.kill("node1")
    (backup,) = (tmp_path / "backups").iterdir()
    attestation = ("--attester", "test", "--statement", "stopped", "--evidence", "killed")
    restored = cluster.call("restore", str(backup), str(cluster.dir), *attestation)
    assert restored.returncode == 0, restored.stderr
    cluster.start_voters()
    for order in (charged, lost):
        with pytest.raises(fencepost.NotFound):
            shop.job(order).status()
    shop.database.query(f"update shop_charge set due_at = now() where order_id = {lost}")
    assert shop.sweep() == "Succeeded"
    shop.request(f"outbox.submit(Charge.objects.get(pk={charged}))")  # a sweep that stalled after reading the row
    assert [shop.outcome(charged), shop.outcome(lost)] == [CHARGED_ONCE] * 2
