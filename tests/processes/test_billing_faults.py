"""examples/billing pays once and in order through faults, on real voters and PostgreSQL.

The provider's statement is the oracle. The only human steps are commands from examples/billing/README.md.
"""

import json
import math
import re
import shlex
import signal
import socket
import subprocess
import threading
from collections import Counter, defaultdict
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from itertools import cycle

import pytest

from examples.billing.mock_provider import Fault, MockProvider
from tests.support.attestations import is_attested
from tests.support.billing import Project, guide_command, running_postgres
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, free_base_port, running_cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(1500)]

FAULTS = [
    [Fault.LOST_REPLY, Fault.BUSY],
    [Fault.BUSY, Fault.BUSY, None, Fault.LOST_REPLY],
    [Fault.LOST_REQUEST, Fault.BUSY, None, Fault.LOST_REQUEST],
]
"""For the customers who get a refund, in turn. The faults after `None` meet the refund."""
STORED_ERRORS = [
    [Fault.ERROR_AFTER_PAYING],  # so that the refund must look up the charge's ID
    [Fault.ERROR, Fault.CONFLICT],
    [Fault.INVALID, Fault.UNAUTHORIZED],
]
"""They take their turns after FAULTS. Each needs a person, even with a key."""
CRASHING_WEB = """
import os, signal
from django.core.management import call_command
from billing import tasks
tasks.{function} = lambda *_, **__: os.kill(os.getpid(), signal.SIGKILL)
call_command("runserver", "--noreload", "{port}")
"""
DROP_CONNECTIONS = """
select pg_terminate_backend(pid) from pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid()
"""
SLOTS = 4


class StallingProvider(MockProvider):
    """Withholds the replies to payments beyond a limit, so that a kill always meets money that has moved."""

    def __init__(self, statement):
        super().__init__(statement)
        self.changed = threading.Condition()
        self.limit = math.inf
        self.accepted = 0
        self.in_progress = []
        self.overlaps = []
        self.declines_refund = set()

    def pay(self, payment, key):
        with self.changed:
            others = [each for each in self.in_progress if each != payment]
            self.overlaps += [each for each in others if each["customer"] == payment["customer"]]
            if payment["kind"] == "refund" and payment["customer"] in self.declines_refund:
                self.declines_refund.remove(payment["customer"])
                self.faults[payment["customer"]].insert(0, Fault.DECLINED)
            reply = super().pay(payment, key)
            if reply and reply.status == 200:
                self.accepted += 1
                position = self.accepted
                self.in_progress.append(payment)
                self.changed.wait_for(lambda: position <= self.limit)
                self.in_progress.remove(payment)
            return reply

    def stall_after(self, count):
        """Send the withheld replies, and this many more."""
        with self.changed:
            self.limit = self.accepted + count
            self.changed.notify_all()

    def wait_for_stall(self):
        wait_for("a payment without its reply", lambda: self.accepted > self.limit, 5 * HANG_S)


class Business:
    """The deployed project. The cluster stops its worker and its web process."""

    def __init__(self, cluster, database, provider):
        self.cluster, self.database, self.provider = cluster, database, provider
        self.project = Project(cluster.folder, database)
        self.port = free_base_port(1) + 1
        self.steps = Counter()
        self.settled = []
        self.day = None

    def deploy(self, method, customers):
        app = self.cluster.folder / "app"
        issued = self.cluster.cli("credential", "issue", "app", str(app), "--namespaces=billing", "--targets=task")
        assert issued.returncode == 0, issued.stderr
        self.project.move_nightly_run()
        self.project.env |= {
            "FENCEPOST_CONFIG": str(app / "app.toml"),
            "FENCEPOST_SLOTS": str(SLOTS),
            "BILLING_PROVIDER_URL": self.provider.url,
            "BILLING_API_TOKEN": "test",
        }
        self.project.run("python manage.py migrate && python manage.py fencepost_apply")
        self.database.query(
            "insert into billing_customer (method, daily_cents, subscribed_on) "
            f"select '{method}', 100 + n, '2020-01-01' from generate_series(1, {customers}) n"
        )
        self.start_worker()

    def start(self, name, command):
        self.cluster.processes[name] = self.project.start(f"python manage.py {command}", self.cluster.log(name))

    def start_worker(self):
        self.start("worker", f"fencepost_worker --config {self.cluster.dir / 'worker.toml'}")

    def start_web(self, crash_in=None):
        crashing = shlex.quote(CRASHING_WEB.format(function=crash_in, port=self.port))
        self.start("web", f"shell -c {crashing}" if crash_in else f"runserver --noreload {self.port}")

        def is_listening():
            self.cluster.assert_running("web")
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        wait_for("the web process", is_listening)

    def start_night(self):
        done = self.cluster.cli("trigger", "billing/nightly")
        assert done.returncode == 0, done.stderr
        self.day = wait_for("a charge", lambda: self.database.query("select min(day) from billing_payment"))

    def request(self, method, path):
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=HANG_S)) as connection:
            connection.request(method, path, headers={"Authorization": "Bearer test"})
            with connection.getresponse() as response:
                assert response.status in (200, 202)
                return json.load(response)

    def refund(self, customer):
        charge = f"select 1 from billing_payment where customer_id = {customer}"
        wait_for("the customer's charge", lambda: self.database.query(charge), 3 * HANG_S)
        self.request("POST", f"/customers/{customer}/refunds/{self.day}")

    def refund_and_crash(self, customer, function):
        self.start_web(crash_in=function)
        with pytest.raises(ConnectionError):
            self.refund(customer)
        assert self.cluster.processes.pop("web").wait(HANG_S) == -signal.SIGKILL

    def guide_list(self, words):
        return self.cluster.json(*shlex.split(guide_command(words))[1:]) or []

    def attest_unknown_payments(self):
        """The test has reaped every lost worker."""
        command = guide_command("fencepost attest").replace("--config .fencepost/recovery.toml", "")
        for row in self.guide_list("fencepost unknown"):
            if row["schedule"].startswith("job:customer-"):
                attempt = f"{row['run_id']} {row['attempt']} --row-revision {row['row_revision']}"
                line = command.replace("$RUN 1 --row-revision 24", attempt)
                self.steps["attest"] += is_attested(self.cluster.cli(*shlex.split(line)[1:], config="recovery.toml"))

    def restore(self, folder):
        """Restore the only backup in a folder, start the stopped voters and unfreeze."""
        (backup,) = folder.iterdir()
        attestation = ("--attester", "test", "--statement", "stopped", "--evidence", "killed")
        restored = self.cluster.call("restore", str(backup), str(self.cluster.dir), *attestation)
        assert restored.returncode == 0, restored.stderr
        self.cluster.start_voters()
        self.cluster.unfreeze()

    def settle_doubtful_payments(self):
        jobs = [job for job in self.guide_list("--outstanding") if job["state"] in ("Failed", "Quiesced")]
        paid = {each["reference"] for each in self.provider.payments()}
        for job in jobs:
            if job["id"] in paid:
                self.settle(job, "resolve")
            elif confirm := re.search(
                r"(python \S+ confirm_unpaid [^`']+)", self.cluster.cli("show", job["run_id"]).stdout
            ):
                self.project.run(confirm[1])
                self.steps["confirm_unpaid"] += 1
            else:
                self.settle(job, "rerun")
            self.settled.append(job["id"])

    def settle(self, job, verb):
        line = re.sub(r"customer-\S+", job["id"], guide_command(f"fencepost {verb} billing/"))
        line = line.replace("$MARK", self.cluster.json("show", job["run_id"])["mark"])
        done = self.cluster.cli(*shlex.split(line)[1:])
        assert done.returncode == 0, done.stderr
        self.steps[verb] += 1

    def finish(self, *, with_person, attests=False):
        """Wait until no row is open, and no payment's job is unfinished or outstanding."""

        def is_finished():
            self.cluster.assert_running("worker")
            if attests:
                self.attest_unknown_payments()
            if with_person:
                self.settle_doubtful_payments()
            if self.database.query("select 1 from billing_payment where state in ('waiting', 'sent', 'rejected')"):
                return False
            jobs = self.cluster.json("jobs")
            return jobs and all(job["state"] == "Succeeded" or "resolution" in job for job in jobs)

        wait_for("every payment", is_finished, 8 * HANG_S)

    def assert_paid(self, customers, refunded):
        statement = defaultdict(list)
        for each in self.provider.payments():
            statement[each["customer"]].append((each["kind"], each["cents"]))
        expected = {customer: [("charge", 100 + customer)] for customer in customers}
        for customer in refunded:
            expected[customer].append(("refund", 100 + customer))
        assert statement == expected
        assert self.provider.overlaps == []


@contextmanager
def running_business(folder, voters, method, customers):
    made = Cluster(folder, voters).set_timing(**STABLE_OWNER).set_timing("worker", drain_s=1)
    with ExitStack() as stack:
        database = stack.enter_context(running_postgres())
        provider = stack.enter_context(StallingProvider(folder / "statement").running())
        cluster = stack.enter_context(running_cluster(folder, workers=0, made=made))
        stack.callback(provider.stall_after, math.inf)
        business = Business(cluster, database, provider)
        business.deploy(method, customers)
        yield business


@pytest.mark.parametrize("method", ["card", "bank"])
@pytest.mark.parametrize(
    ("charges", "refunds"),
    [pytest.param(30, 6, marks=pytest.mark.gate), pytest.param(500, 50, marks=pytest.mark.exhaustive)],
)
def test_every_payment_is_made_once_and_in_order(tmp_path, method, charges, refunds):
    customers = range(1, charges + 1)
    refunded = customers[:: charges // refunds]
    with running_business(tmp_path, 3, method, charges) as business:
        cluster, provider = business.cluster, business.provider
        provider.faults = {customer: [Fault.BUSY] for customer in customers[::4]}
        planned = dict(zip(refunded, cycle(FAULTS + STORED_ERRORS)))
        provider.faults |= {customer: list(faults) for customer, faults in planned.items()}
        with_stored_error = [customer for customer, faults in planned.items() if faults in STORED_ERRORS]
        with_declined_refund = with_stored_error[1::3]
        provider.declines_refund = set(with_declined_refund)
        provider.stall_after(charges // 10)
        business.start_night()

        business.refund_and_crash(customers[1], "submit_on_commit")  # before the commit, so it is never paid
        business.refund_and_crash(refunded[0], "submit")  # after the commit
        business.start_web()
        for customer in refunded[1:-1]:
            business.refund(customer)

        for stop in (signal.SIGTERM, signal.SIGKILL):  # a deployment, and a crash
            provider.wait_for_stall()
            cluster.processes["worker"].send_signal(stop)
            cluster.processes.pop("worker").wait(HANG_S)
            provider.stall_after(charges // 10)
            business.start_worker()

        provider.wait_for_stall()
        owner = cluster.wait_for_owner()
        cluster.kill(owner)
        business.database.query(DROP_CONNECTIONS)  # of tasks that are about to record a payment
        provider.stall_after(math.inf)
        business.refund(refunded[-1])
        wait_for("another owner", lambda: cluster.owner() not in (None, owner))
        cluster.start(owner)

        business.finish(with_person=True, attests=method == "bank")
        business.assert_paid(customers, refunded)
        if method == "card":  # no other fault needs a person
            expected = [f"customer-{customer}/charge-{business.day}" for customer in with_stored_error]
            expected += [f"customer-{customer}/refund-{business.day}" for customer in with_declined_refund]
            assert sorted(business.settled) == sorted(expected)
        else:
            assert set(+business.steps) == {"attest", "resolve", "rerun", "confirm_unpaid"}
        assert not any(provider.faults.values())
        assert business.project.run(f"DAY={business.day}; {guide_command('not_charged')}") == ""
        poll = business.request("POST", f"/days/{business.day}/reports")["poll"]
        report = wait_for("the report", lambda: business.request("GET", poll)["result"])
        assert sum(report["cents"].values()) == sum(each["cents"] for each in provider.payments())


def test_an_outage_and_a_restore_neither_lose_nor_repeat_a_payment(tmp_path):
    with running_business(tmp_path, 1, "bank", 3) as business:
        cluster = business.cluster
        assert cluster.cli("backup", "--into", str(tmp_path / "backups")).returncode == 0
        business.provider.faults = {2: [Fault.LOST_REPLY], 3: [Fault.LOST_REQUEST]}
        business.start_night()
        business.start_web()
        wait_for("two doubts", lambda: len(business.guide_list("--outstanding")) == 2)
        wait_for("one success", lambda: cluster.json("jobs", "--state=Succeeded"))
        cluster.kill("node1")
        business.refund(2)

        business.restore(tmp_path / "backups")
        wait_for("the new jobs to refuse", lambda: len(business.guide_list("--outstanding")) == 2, 3 * HANG_S)
        business.assert_paid([1, 2], refunded=[])
        business.project.run(f"python manage.py confirm_unpaid customer-3/charge-{business.day}")
        business.finish(with_person=True, attests=True)
        business.assert_paid([1, 2, 3], refunded=[2])


def test_confirm_unpaid_pays_a_job_that_had_failed_in_the_backup(tmp_path):
    with running_business(tmp_path, 1, "bank", 1) as business:
        business.provider.faults = {1: [Fault.LOST_REQUEST]}
        business.start_night()
        wait_for("a doubt", lambda: business.guide_list("--outstanding"))
        assert business.cluster.cli("backup", "--into", str(tmp_path / "backups")).returncode == 0
        business.cluster.kill("node1")
        business.restore(tmp_path / "backups")

        # A new owner refuses reruns of restored work until the workers have had time to report.
        reference = f"customer-1/charge-{business.day}"
        printed = business.project.run(f"python manage.py confirm_unpaid {reference} 2>&1 || true")
        if "will be sent" not in printed:
            assert "rerun the job with --force" in printed
            rerun = ("rerun", f"billing/{reference}", "--force")
            wait_for("the rerun", lambda: business.cluster.cli(*rerun).returncode == 0, 2 * HANG_S)
        business.finish(with_person=False)
        business.assert_paid([1], refunded=[])


def test_the_task_waits_for_an_uncommitted_cancellation(tmp_path):
    script = (
        "from datetime import date; from django.db import transaction; from billing import payments\n"
        "charge = payments.add_charge(1, date(2020, 1, 1))\n"
        "with transaction.atomic(): print(payments.cancel(charge.reference), flush=True); input()"
    )
    with running_business(tmp_path, 1, "bank", 1) as business:
        assert business.cluster.cli("disable", "billing/nightly").returncode == 0
        business.cluster.kill("worker")  # so that no sweep precedes the cancellation
        argv = ["python", "manage.py", "shell", "-v0", "-c", script]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(argv, cwd=business.project.folder, env=business.project.env, **pipes) as request:
            assert request.stdout.readline() == b"True\n"
            business.start_worker()
            waits = "select 1 from pg_stat_activity where wait_event_type = 'Lock'"
            wait_for("the task to wait for the lock", lambda: business.database.query(waits), 2 * HANG_S)
            request.communicate(b"\n")
        business.finish(with_person=False)
        assert business.provider.payments() == []
