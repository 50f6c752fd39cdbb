"""examples/subscriptions charges once through faults, on three voters and PostgreSQL.

The fake provider's list of charges is the oracle. Each fault meets two customers: the odd one's charge has an
idempotency key, and the even one's has none.
"""

import asyncio
import shlex
import signal
import socket
import sqlite3
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from tempfile import mkdtemp

import pytest

import fencepost
from fencepost.cluster.snapshot import image
from tests.processes.frameworks.test_django import stop_database
from tests.processes.jobs.test_outbox_guide import copy_project
from tests.support.attestations import is_attested
from tests.support.billing import running_postgres
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, free_base_port, running_cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(1500)]

NAMESPACE = "subscriptions"
CRASHING_WEB = """
import os, signal, uvicorn
from subscriptions import outbox, web
outbox.submit = lambda *_: os.kill(os.getpid(), signal.SIGKILL)
uvicorn.run(web.app, port={port})
"""
REFUSE_COMMITS = """
create function refuse() returns trigger language plpgsql as 'begin raise exception ''refused''; end';
create constraint trigger refuse after insert on renewals initially deferred
for each row when (new.customer in {customers}) execute function refuse();
"""
INSERT_OLD_ROW = """
insert into subscriptions values ({customer}, 900, {has_keys});
insert into renewals (
    reference, customer, period, starts_on, cents, has_keys, due_at, is_enabled, state, version, job_number, queued_at
) values (
    'customer-{customer}/period-1', {customer}, 1, '2020-01-01', 900, {has_keys}, '2020-01-01', true, 'QUEUED', 1, 1,
    now() at time zone 'UTC' - interval '{age}'
);
"""
ATTESTATION = ("--attester", "test", "--statement", "stopped", "--evidence", "the test has reaped the process")


def has_keys(customer):
    return customer % 2 == 1


def job_id(customer):
    return f"customer-{customer}/period-1/job-1"


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Business:
    """The deployed example, with one web process for each kind of provider."""

    def __init__(self, cluster, database, client):
        from examples.subscriptions.fake_provider import FakeProvider  # noqa: PLC0415 - needs the host packages

        self.cluster, self.database, self.client = cluster, database, client
        self.project = copy_project(cluster.folder)
        self.base_port = free_base_port(3) + 1
        self.provider_port = self.base_port + 2
        self.fake = FakeProvider()
        self.may_reply = threading.Event()
        self.may_reply.set()
        self.fake.before_reply = lambda: asyncio.to_thread(self.may_reply.wait)

        app = cluster.folder / "app"
        self.cli("credential", "issue", "app", str(app), f"--namespaces={NAMESPACE}", "--targets=task")
        self.project.env |= {
            "FENCEPOST_CONFIG": str(app / "app.toml"),
            "DATABASE_URL": f"postgresql+asyncpg://postgres@/postgres?host={database.folder}",
            "PROVIDER_URL": f"http://127.0.0.1:{self.provider_port}",
        }
        self.project.run("python -m subscriptions.models")

    def cli(self, *words):
        done = self.cluster.cli(*words)
        assert done.returncode == 0, done.stdout + done.stderr

    @contextmanager
    def running_provider(self):
        import uvicorn  # noqa: PLC0415 - a host package

        server = uvicorn.Server(uvicorn.Config(self.fake.app, port=self.provider_port, log_config=None, ws="none"))
        thread = threading.Thread(target=server.run)
        thread.start()
        try:
            wait_for("the provider", lambda: server.started)
            yield
        finally:
            self.may_reply.set()
            server.should_exit = True
            thread.join()

    def start(self, name, command):
        self.cluster.processes[name] = self.project.start(command, self.cluster.log(name))

    def start_worker(self):
        self.start("worker", f"fencepost worker --config {self.cluster.dir}/worker.toml --tasks subscriptions.tasks")

    def stop_worker(self, stop):
        self.cluster.processes["worker"].send_signal(stop)
        self.cluster.processes.pop("worker").wait(HANG_S)

    def start_web(self, *, crashes=False):
        for keys in (False, True):
            port = self.base_port + keys
            crashing = f"python -c {shlex.quote(CRASHING_WEB.format(port=port))}"
            command = crashing if crashes else f"python -m uvicorn subscriptions.web:app --port {port}"
            self.start(f"web-{keys}", f"env PROVIDER_HAS_KEYS={str(keys).lower()} {command}")
        wait_for("the web processes", lambda: is_listening(self.base_port) and is_listening(self.base_port + 1))

    def request(self, method, customer, path, body=None):
        """Return the response's status, or None if there is no response."""
        import httpx  # noqa: PLC0415 - a host package

        url = f"http://127.0.0.1:{self.base_port + has_keys(customer)}/customers/{customer}/{path}"
        with suppress(httpx.TransportError):
            return httpx.request(method, url, json=body, timeout=HANG_S, trust_env=False).status_code
        return None

    def subscribe(self, customers, expected=201):
        for customer in customers:
            assert self.request("POST", customer, "subscription") == expected

    def enable(self, customer, *, is_enabled=True):
        return self.request("PATCH", customer, "renewals/1", {"is_enabled": is_enabled})

    def submit(self, customer, **options):
        task = "subscriptions.charge-with-key" if has_keys(customer) else "subscriptions.charge"
        args = {"reference": f"customer-{customer}/period-1", "job_number": 1}
        return self.client.submit(task, args=args, namespace=NAMESPACE, id=job_id(customer), **options)

    def insert_row(self, customer, age):
        self.database.query(INSERT_OLD_ROW.format(customer=customer, has_keys=has_keys(customer), age=age))

    def jobs(self, customers):
        wanted = set(map(job_id, customers))
        return [job for job in self.client.jobs(namespace=NAMESPACE) if job.id in wanted]

    def wait_for_jobs(self, description, customers, is_ready):
        wait_for(description, lambda: sum(map(bool, map(is_ready, self.jobs(customers)))) == len(customers), 3 * HANG_S)

    def charges(self):
        return Counter(each["customer"] for each in self.fake.charges)

    def count_stored_responses(self):
        """Each call adds one, because a backup is recorded."""
        with self.back_up().open("rb") as backup, closing(sqlite3.connect(":memory:")) as db:
            image.load(backup, db)
            return db.execute("SELECT count(*) FROM operations").fetchone()[0]

    def back_up(self):
        folder = Path(mkdtemp(dir=self.cluster.folder))
        self.cli("backup", "--into", str(folder))
        (backup,) = folder.iterdir()
        return backup

    def run_periodic_tasks(self):
        """Shorten the wait for their schedules."""
        for name in ("look-up", "sweep"):
            self.cluster.cli("trigger", f"{NAMESPACE}/{name}", "--wait")

    def attest(self):
        for row in self.cluster.json("unknown") or []:
            attempt = (row["run_id"], str(row["attempt"]), "--row-revision", str(row["row_revision"]))
            is_attested(self.cluster.cli("attest", *attempt, *ATTESTATION, config="recovery.toml"))

    def wait_until_paid(self, customers, *, attests=False):
        paid = f"select count(*) from renewals where period = 1 and state = 'PAID' and customer in {tuple(customers)}"

        def is_paid():
            self.cluster.assert_running("worker")
            if attests:
                self.attest()
            self.run_periodic_tasks()
            is_settled = all(job.state == "Succeeded" or job.resolution for job in self.jobs(customers))
            return is_settled and self.database.query(paid) == str(len(customers))

        wait_for(f"the payments of {customers}", is_paid, 4 * HANG_S)
        assert [self.charges()[customer] for customer in customers] == [1] * len(customers)

    def charge_without_reply(self, customers):
        self.may_reply.clear()
        self.subscribe(customers)
        wait_for("the charges", lambda: all(self.charges()[customer] for customer in customers))


@pytest.fixture
def business(tmp_path):
    made = Cluster(tmp_path, voters=3).set_timing(**STABLE_OWNER).set_timing("worker", drain_s=1)
    with ExitStack() as stack:
        database = stack.enter_context(running_postgres())
        cluster = stack.enter_context(running_cluster(tmp_path, workers=0, made=made))
        client = stack.enter_context(fencepost.Client.from_config(cluster.dir / "operator.toml"))
        yield Business(cluster, database, client)


def test_every_renewal_is_charged_once(business):
    paid_and_expired, resolved_and_expired = (1, 2), (3, 4)
    create_expiring_jobs(business, paid_and_expired, resolved_and_expired)
    crash_after_the_commit(business, (5, 6))
    roll_back(business, (7, 8))
    submit_waiting_jobs_again(business, (9, 10))

    business.start_worker()  # while the provider is down
    business.wait_for_jobs("a refused connection", (9, 10), lambda job: "RetryLater" in (job.error or ""))
    with business.running_provider():
        wait_for("the first charges", lambda: all(business.charges()[each] for each in paid_and_expired))
        business.project.run("fencepost apply --tasks subscriptions.tasks --prune --yes")
        business.wait_until_paid((5, 6, 9, 10))
        stop_the_cluster(business, (11, 12))
        stop_the_database(business, (13, 14))
        stop_the_worker(business, (15, 16), signal.SIGTERM)
        stop_the_worker(business, (17, 18), signal.SIGKILL)
        race_changes_with_charges(business, tuple(range(101, 121)))
        submit_expired_jobs_again(business, paid_and_expired, resolved_and_expired)
        restore(business, in_backup=(19, 20), lost=(21, 22))

    never_charged = {3, 4, 7, 8}
    assert business.charges() == Counter({*range(1, 23), *range(101, 121)} - never_charged)
    assert {each["cents"] for each in business.fake.charges} == {900}
    assert business.database.query("select count(*) from renewals where state in ('QUEUED', 'SENT')") == "0"


def create_expiring_jobs(business, paid, resolved):
    """The test submits these jobs itself, to shorten their retention."""
    for customer in paid:
        business.insert_row(customer, age="0 days")
        business.submit(customer, retention=1, retry={"attempts": 100})
    for customer in resolved:
        job = business.submit(customer, retention=1)
        job.cancel()
        business.client.resolve(job.status().run_id, "done", because="paid by hand")


def crash_after_the_commit(business, customers):
    business.start_web(crashes=True)
    business.subscribe(customers, expected=None)
    for keys in (False, True):
        assert business.cluster.processes.pop(f"web-{keys}").wait(HANG_S) == -signal.SIGKILL
    assert business.jobs(customers) == []
    business.start_web()


def roll_back(business, customers):
    business.database.query(REFUSE_COMMITS.format(customers=customers))
    business.subscribe(customers, expected=500)
    assert business.jobs(customers) == []


def submit_waiting_jobs_again(business, customers):
    before = business.count_stored_responses()
    business.subscribe(customers)
    stored = business.count_stored_responses()
    assert stored == before + 1 + len(customers)
    for customer in customers * 10:
        assert business.enable(customer) == 200  # which submits the job of a queued row
    assert business.count_stored_responses() == stored + 1
    assert "to the sweep" not in business.cluster.log("web-True").read_text()


def stop_the_cluster(business, customers):
    business.cluster.kill(*business.cluster.voters)
    business.subscribe(customers)
    business.cluster.start_voters()
    business.wait_until_paid(customers)


def stop_the_database(business, customers):
    business.charge_without_reply(customers)
    stop_database(business.database)
    business.may_reply.set()
    business.wait_for_jobs("a failure to record the charges", customers, lambda job: job.error)
    business.database.start()
    business.wait_until_paid(customers)


def stop_the_worker(business, customers, stop):
    business.charge_without_reply(customers)
    business.stop_worker(stop)
    business.may_reply.set()
    business.start_worker()
    business.wait_until_paid(customers, attests=stop == signal.SIGKILL)
    resolved = [job.id for job in business.jobs(customers) if job.resolution]
    assert resolved == [job_id(customer) for customer in customers if not has_keys(customer)]


def race_changes_with_charges(business, customers):
    def subscribe_and_toggle(customer):
        business.subscribe([customer])
        for is_enabled in (False, True) * 5:
            assert business.enable(customer, is_enabled=is_enabled) in (200, 409)

    with ThreadPoolExecutor(10) as pool:
        list(pool.map(subscribe_and_toggle, customers))
    business.wait_until_paid(customers)


def submit_expired_jobs_again(business, paid, resolved):
    wait_for("retention", lambda: not business.jobs(paid + resolved), 3 * HANG_S)
    for customer in paid:
        job = business.submit(customer)
        assert job.created
        assert job.wait(HANG_S).state == "Succeeded"
    for customer in resolved:
        business.insert_row(customer, age="8 days")  # as if no sweep had run since the resolution
    business.wait_for_jobs("the refusals", resolved, lambda job: job.outstanding)
    for job in business.jobs(resolved):
        business.client.resolve(job.run_id, "done", because="paid by hand")


def restore(business, in_backup, lost):
    cluster = business.cluster
    business.charge_without_reply(in_backup)
    backup = business.back_up()
    business.charge_without_reply(lost)
    cluster.kill("worker", *cluster.voters)
    business.may_reply.set()

    restored = cluster.call("restore", str(backup), str(cluster.dir), *ATTESTATION)
    assert restored.returncode == 0, restored.stderr
    cluster.start_voters()
    cluster.unfreeze()
    assert business.jobs(lost) == []
    business.start_worker()
    business.wait_until_paid(in_backup + lost, attests=True)
