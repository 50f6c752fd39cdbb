"""The tutorials and Python examples of the previous release keep their effects and exit codes.

Only what a page leaves to its reader is added here.
"""

import base64
import json
import re
import shutil
import signal
import sqlite3
from compression import zstd
from contextlib import closing
from datetime import UTC, datetime

import pytest

from tests.support.processes import HANG_S, ROOT, Cluster, free_base_port, wait_for
from tests.support.receiver import write_secret
from tests.support.releases import COMMITS, PREVIOUS, export_source
from tests.upgrades.shipped import BUILDS, Shipped, Terminal, build_named, pages_with_examples, write

pytestmark = [pytest.mark.host, pytest.mark.processes]

EFFECT = """
def effect(text):
    with open("effects", "a") as file:
        print(text, file=file)
"""
MANAGE = """
import os, sys
from django.core.management import execute_from_command_line

os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
execute_from_command_line(sys.argv)
"""
SETTINGS = """
SECRET_KEY = "test"
TIME_ZONE = "UTC"
INSTALLED_APPS = ["django.contrib.sessions", "shop"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
"""


@pytest.fixture(params=BUILDS)
def build(request):
    return build_named(request.param)


@pytest.fixture
def cluster(tmp_path, build):
    """A running voter. Its directory is the reader's: it has `worker.toml`, and the operator's `app.toml`."""
    cluster = Cluster(tmp_path, voters=1, init_with=build)
    shutil.copy(cluster.dir / "operator.toml", cluster.dir / "app.toml")
    config = cluster.dir / "worker.toml"
    config.write_text(f'networks = ["127.0.0.0/8"]\n{config.read_text()}')
    try:
        cluster.start("node1", program=build)
        cluster.wait_for_owner()
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def terminal(cluster, build):
    return Terminal(cluster.dir, build, FENCEPOST_CONFIG=str(cluster.dir / "operator.toml"))


@pytest.fixture
def with_secrets(cluster, terminal):
    """Set the variables that the pages assume, in place of configuration files."""
    invitation = terminal.run("fencepost worker add shop")
    terminal.env["FENCEPOST_WORKER_SECRET"] = terminal.run("fencepost join --print-secret", stdin=invitation).strip()
    scope = f"--namespaces shop,billing,reports --targets task --url http://127.0.0.1:{cluster.base + 201}"
    issue = f"fencepost credential issue shop-app {scope} --print-secret"
    terminal.env["FENCEPOST_CLIENT_SECRET"] = terminal.run(issue).strip()
    terminal.env["FENCEPOST_DATA_DIR"] = str(terminal.folder / "ledger")
    del terminal.env["FENCEPOST_CONFIG"]


def effects(terminal, name="effects"):
    path = terminal.folder / name
    return path.read_text().splitlines() if path.exists() else []


def run_job(terminal, task, **options):
    """Submit a job and return its final state."""
    submit = f"fencepost.Client.from_config('app.toml').submit({task!r}, namespace='shop', id={task!r}, **{options!r})"
    return terminal.run(f'python -c "import fencepost; print({submit}.wait(60).state)"').strip()


def job_id_in(example):
    """Return the ID of the job that an example submits."""
    return re.search(r'\bid="(.*?)"', example)[1]


def sql(terminal, statement):
    with closing(sqlite3.connect(terminal.folder / "db")) as db, db:
        return db.execute(statement).fetchall()


@pytest.mark.gate
def test_every_guide_with_a_python_example_is_run_here():
    tests = "".join(path.read_text() for path in (ROOT / "tests/upgrades").glob("test_shipped_*.py"))
    named = set(re.findall(r'Shipped\("(.*?)"\)', tests))
    guides = pages_with_examples("python", "README.md", "docs/start", "docs/jobs", "docs/operate")
    assert set() < guides <= named


def test_the_readme(tmp_path, build):
    Shipped("README.md").write_files(tmp_path)
    terminal = Terminal(tmp_path, build, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    assert "1 passed" in terminal.run("pytest -W error")
    assert "billing/payout" in terminal.run("fencepost validate --tasks jobs")


def test_the_quickstart(tmp_path, build):
    page, terminal = Shipped("docs/start/quickstart.md"), Terminal(tmp_path, build)
    page.write_files(tmp_path)
    start, trigger, runs, logs, *others = page.commands
    with terminal.background(start, until="demo/hello created") as output:
        assert re.search(r"(?m)^hello at 20\d\d-", terminal.run(trigger))
        assert "Succeeded" in terminal.run(runs)
        terminal.run(logs)
        assert len([terminal.run(line) for line in others]) == 3
        schedules = tmp_path / "schedules.toml"
        schedules.write_text(schedules.read_text().replace('every = "15s"', 'cron = "* * * * *"'))
        wait_for("the reload", lambda: "demo/hello changed" in output.read_text())
        (schedule,) = json.loads(terminal.run("fencepost show demo/hello --json"))["schedules"]
        assert schedule["cron"] == "* * * * *"


def test_the_python_tutorial(tmp_path, build):
    page, terminal = Shipped("docs/start/python.md"), Terminal(tmp_path, build, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    page.write_files(tmp_path)
    start, trigger, order, show = page.commands
    with terminal.background(start, until="shop/report created") as output:
        terminal.run(trigger)
        assert [terminal.run(order) for _ in range(2)] == ["Succeeded\n"] * 2
        attempts = json.loads(terminal.run(f"{show} --json"))["attempts"]
        assert [attempt["state"] for attempt in attempts] == ["Failed", "Succeeded"]
    assert "sales of the last 7 days" in output.read_text()
    assert output.read_text().count("charged order 42") == 1
    assert "2 passed" in terminal.run("pytest -W error")


def test_business_days(tmp_path, build):
    Shipped("docs/jobs/business-days.md").write_files(tmp_path)
    assert "1 passed" in Terminal(tmp_path, build, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").run("pytest -W error")


FAILS = """
import fencepost

@fencepost.task("billing.charge")
def charge(order: int):
    raise ConnectionError

client = fencepost.testing.Client()
"""


def test_that_a_failure_pages(tmp_path, build):
    (example,) = Shipped("docs/jobs/test-an-application.md").python
    write(tmp_path / "pages.py", f"{FAILS}{example}print(len(client.webhooks))")
    assert Terminal(tmp_path, build).run("python pages.py") == "1\n"


@pytest.mark.timeout(600)
def test_the_transactional_outbox(tmp_path, build):
    """The guide links to a project that has its own tests."""
    assert "examples/subscriptions" in Shipped("docs/jobs/transactional-outbox.md").text
    export_source(f"{COMMITS[PREVIOUS]}:examples/subscriptions", tmp_path / "project")
    terminal = Terminal(tmp_path / "project", build, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    del terminal.env["SSL_CERT_FILE"]  # httpx rejects the empty file that the other tests use
    printed = terminal.run("pytest -q -W error", timeout_s=5 * HANG_S)
    assert re.search(r"\b[1-9]\d* passed in ", printed)


def test_the_shop(terminal):
    write(terminal.folder / "shop.py", Shipped("examples/shop.py").text)
    with terminal.background("python shop.py work worker.toml"):
        assert terminal.run("python shop.py order app.toml 41") == "Order-41: Scheduled\n"
        assert terminal.run("python shop.py cancel app.toml 41") == "Order-41: Cancelled\n"
        for options in ("--delay 0.1 --wait", ""):
            assert terminal.run(f"python shop.py order app.toml 42 {options}") == "Order-42: Succeeded\n"
        terminal.run("python shop.py cancel app.toml 42", exit_code=1)
    assert [line.split()[:2] for line in effects(terminal, "charges.log")] == [["order", "42"]]


BILLING = f"""
import fencepost
{EFFECT}
@fencepost.task("billing.report")
def report():
    effect("report")

@fencepost.task("billing.charge")
def charge(run, order: int):
    effect(f"charge {{order}}")
    if run.attempt == 1:
        raise ConnectionError

fencepost.schedule("billing/yearly", fencepost.call(report), every="365d")
"""


@pytest.mark.usefixtures("with_secrets")
def test_scheduling_from_python(cluster, terminal):
    page = Shipped("docs/jobs/schedule-from-python.md")
    fails = 'client.submit("billing.charge", namespace="shop", id="Order-1", args={"order": 1}).wait(60)\n'
    waits = "print([client.job(each.id, namespace='shop').wait(60).state for each in failed])\n"
    submit, postpone, decide, manage = page.python
    program = ("import fencepost\nfrom datetime import timedelta\n", submit, fails, postpone, waits, decide, manage)
    write(terminal.folder / "program.py", "".join(program))
    retired = 'import fencepost\nfencepost.schedule("billing/retired", "billing.retired", every="30d")'
    write(terminal.folder / "billing.py", retired)
    validate, preview, deploy = page.commands
    terminal.run(deploy)
    (terminal.folder / "billing.py").write_text(BILLING)
    with terminal.background("fencepost worker --config worker.toml --tasks billing", stop=signal.SIGTERM):
        # The bulk rerun leaves the charge, which declares nothing and may have had an effect.
        rerun, decision, triggered = terminal.run("python program.py").splitlines()
        assert (rerun, "Order-1" in decision, triggered) == ("['Failed']", True, "Succeeded")
        terminal.run(validate)
        assert "billing/retired" in terminal.run(preview, exit_code=10)
        terminal.run(deploy)
    assert effects(terminal)[:2] == ["charge 1", "report"]
    assert cluster.json("job", "show", f"shop/{job_id_in(submit)}")["state"] == "Scheduled"
    assert {(each["namespace"], each["name"], each["enabled"]) for each in cluster.json("schedules")} == {
        ("billing", "yearly", True),
        ("reports", "daily", False),
    }


BANK = """
class Busy(Exception): pass

requests = []

def pay(order):
    requests.append(order)
    if requests.count(order) == 1:
        raise Busy if order == 1 else ConnectionError

def refund(order, idempotency_key):
    pay(idempotency_key)
"""
PAY_AND_REFUND = """
client = fencepost.testing.Client()
for order, task in enumerate((payout, payout, refund), 1):
    bank.requests.clear()
    done = client.submit(fencepost.call(task, order=order), namespace="shop", id=str(order)).wait()
    print(done.state, len(bank.requests))
"""


def test_retries_of_declared_work(tmp_path, build):
    """The bank is busy for the first payout. Its first reply to the second, and to the refund, is lost."""
    Shipped("docs/jobs/retries-and-timeouts.md").write_files(tmp_path)
    write(tmp_path / "shop" / "bank.py", BANK)
    write(tmp_path / "payments.py", PAY_AND_REFUND)
    outcomes = Terminal(tmp_path, build).run("python payments.py").splitlines()
    assert outcomes == ["Succeeded 2", "Failed 1", "Succeeded 2"]


INVOICES = f"""
{EFFECT}
unsent_invoices = lambda: ["A-1", "A-2"]
mark_sent = lambda invoice: effect("marked " + invoice)
send = lambda invoice: effect("sent " + invoice)
"""
OBSERVED = f"""
import fencepost
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor
{EFFECT}
trace.set_tracer_provider(provider := TracerProvider())
exporter = ConsoleSpanExporter(out=open("spans", "a"), formatter=lambda span: span.name + "\\n")
provider.add_span_processor(SimpleSpanProcessor(exporter))

@fencepost.task("shop.ping")
def ping():
    effect(sentry_sdk.get_isolation_scope()._tags["task"])
"""


@pytest.mark.parametrize(
    ("server", "exit_code"),
    [("uvicorn with_fastapi:app --port 0", -signal.SIGTERM), ("gunicorn --bind 127.0.0.1:0 wsgi:app", 0)],
    ids=["uvicorn", "gunicorn"],
)
@pytest.mark.usefixtures("with_secrets")
def test_an_embedded_worker(terminal, server, exit_code):
    Shipped("docs/jobs/production.md").write_files(terminal.folder)
    write(terminal.folder / "shop" / "invoices.py", INVOICES)
    hooks = [each for each in Shipped("docs/reference/python-tasks.md").python if "around_task" in each]
    (terminal.folder / ".fencepost").symlink_to(".")
    write(terminal.folder / "jobs.py", "".join((OBSERVED, *hooks)))
    write(terminal.folder / "wsgi.py", "import jobs\ndef app(environ, start_response): pass\n")
    terminal.env |= {"SENTRY_DSN": "", "HOME": str(terminal.folder)}
    with terminal.background(server, stop=signal.SIGTERM, exit_code=exit_code):
        assert run_job(terminal, "shop.ping") == "Succeeded"
    assert effects(terminal) == effects(terminal, "spans") == ["shop.ping"]


def test_going_to_production(cluster, terminal):
    page = Shipped("docs/jobs/production.md")
    page.write_files(terminal.folder)
    write(terminal.folder / "shop" / "invoices.py", INVOICES)
    jobs = terminal.folder / "jobs.py"
    # Under `once`, a trigger needs an occurrence today, and takes its place. This one is not due during the test.
    at_noon = f"Etc/GMT{datetime.now(UTC).hour - 12:+}"
    jobs.write_text(jobs.read_text().replace('"0 6 * * *"', f'"0 18 * * *", timezone="{at_noon}"'))
    add_and_join, issue, worker, _, deploy, _, *checks = page.commands[:9]
    add, join = add_and_join.split(" | ")
    issue = f"{issue.partition(' --url')[0]} --url http://127.0.0.1:{cluster.base + 201}"
    terminal.env |= {
        "FENCEPOST_WORKER_SECRET": terminal.run(join, stdin=terminal.run(add)).strip(),
        "FENCEPOST_CLIENT_SECRET": terminal.run(issue).strip(),
        "FENCEPOST_DATA_DIR": str(terminal.folder / "ledger"),
    }
    del terminal.env["FENCEPOST_CONFIG"]
    with terminal.background(worker, stop=signal.SIGTERM):
        for line in (deploy, *checks):
            terminal.run(line)
    assert effects(terminal) == ["marked A-1", "sent A-1", "marked A-2", "sent A-2"]


URGENT = """
client = fencepost.testing.Client()

@fencepost.task("shop.send-mail")
def send_mail(user: int):
    print("mail to", user)

{submit}
print(client.job("{job_id}", namespace="shop-urgent").wait().state)
"""


def test_an_urgent_job(tmp_path, build):
    submit = Shipped("docs/jobs/limit-concurrency.md").python[-1]
    write(tmp_path / "urgent.py", "import fencepost\n" + URGENT.format(submit=submit, job_id=job_id_in(submit)))
    assert Terminal(tmp_path, build).run("python urgent.py") == "mail to 7\nSucceeded\n"


ENQUEUE = """
import django

django.setup()

from functools import partial

import fencepost
from django.db import transaction
from shop.jobs import enqueue, get_client
from shop.tasks import send_receipt

with transaction.atomic():
    transaction.on_commit(partial(enqueue, fencepost.call(send_receipt, 1)))
    transaction.set_rollback(True)
with transaction.atomic():
    for _ in range(2):
        transaction.on_commit(partial(enqueue, fencepost.call(send_receipt, 2), id="receipt-2"))
print(get_client().job("receipt-2", namespace="shop").wait(60).state)
"""


@pytest.mark.usefixtures("with_secrets")
def test_the_replacement_for_delay(cluster, terminal):
    Shipped("docs/jobs/one-server.md").write_files(terminal.folder)
    write(terminal.folder / "shop" / "__init__.py", "")
    write(terminal.folder / "shop" / "mail.py", f"{EFFECT}\nmail_receipt = effect\n")
    write(terminal.folder / "settings.py", f"{SETTINGS}INSTALLED_APPS.append('fencepost.django')\n")
    write(terminal.folder / "manage.py", MANAGE)
    write(terminal.folder / "view.py", ENQUEUE)
    terminal.env["DJANGO_SETTINGS_MODULE"] = "settings"
    with terminal.background("python manage.py fencepost_worker --hand-over", stop=signal.SIGTERM):
        assert terminal.run("python view.py") == "Succeeded\n"
    assert effects(terminal) == ["2"]
    assert [job["id"] for job in cluster.json("jobs")] == ["receipt-2"]


SYNC = f"""
import fencepost
{EFFECT}
@fencepost.task("shop.sync")
def sync(document: int):
    effect(document)
"""
REQUEST_SYNCS = """
import fencepost, syncing

with fencepost.Client.from_config("app.toml") as client:
    for document in (1, 1, 1, 1, 2):
        syncing.request_sync(client, document)
"""


def test_one_running_job_per_key(cluster, terminal):
    write(terminal.folder / "syncing.py", SYNC + Shipped("docs/jobs/limit-concurrency.md").python[0])
    write(terminal.folder / "request_syncs.py", REQUEST_SYNCS)
    terminal.run("python request_syncs.py")
    with terminal.background("fencepost worker --config worker.toml --tasks syncing", stop=signal.SIGTERM):
        wait_for("the runs", lambda: {run["state"] for run in cluster.runs()} == {"Succeeded", "Skipped"})
    assert sorted(effects(terminal)) == ["1", "1", "2"]


STATUS_SHOP = {
    "jobs.py": "import fencepost\nget_client = lambda: fencepost.Client.from_config('app.toml')\n",
    "files.py": "def import_file(path):\n    open(path).close()\n",
    "database.py": """
import sqlite3
from contextlib import closing
from datetime import UTC, datetime

def execute(statement, values=()):
    with closing(sqlite3.connect("db", timeout=60)) as db, db:
        return db.execute(statement, values).fetchall()
""",
}


def test_rows_that_follow_their_jobs(terminal):
    Shipped("docs/jobs/job-status.md").write_files(terminal.folder)
    for name, text in STATUS_SHOP.items():
        write(terminal.folder / "shop" / name, text)
    sql(terminal, "CREATE TABLE imports (job_id, state DEFAULT 'in_progress', stopped_by)")
    sql(terminal, "INSERT INTO imports (job_id) VALUES ('shop.import'), ('never-submitted')")
    worker = "fencepost worker --config worker.toml --tasks shop.reconcile --tasks shop.imports"
    with terminal.background(worker, stop=signal.SIGTERM):
        assert run_job(terminal, "shop.import", args={"paths": ["absent"]}) == "Failed"
        assert run_job(terminal, "shop.reconcile") == "Succeeded"
    assert sql(terminal, "SELECT state FROM imports ORDER BY rowid") == [("stopped",), ("unknown",)]


FLASK_SHOP = {
    "flask_app.py": """
import os, flask, flask_sqlalchemy

db = flask_sqlalchemy.SQLAlchemy()

def create_app():
    app = flask.Flask(__name__)
    app.config["SQLALCHEMY_DATABASE_URI"] = os.environ["DATABASE_URL"]
    db.init_app(app)
    return app
""",
    "database.py": """
import os
from sqlalchemy import create_engine, orm

db_session = orm.scoped_session(orm.sessionmaker(create_engine(os.environ["DATABASE_URL"])))
""",
    "models.py": """
from shop.flask_app import db

class Order(db.Model):
    __tablename__ = "orders"
    id = db.Column(db.Integer, primary_key=True)
    customer_id = db.Column(db.Integer)
    item = db.Column(db.Text)

class Invoice(db.Model):
    order_id = db.Column(db.Integer, primary_key=True)
""",
    "invoices.py": "from shop.models import Invoice\ninvoice_for = lambda order_id: Invoice(order_id=order_id)\n",
}
PLACE_ORDER = """
import sys
from flask_views import orders
from shop.flask_app import create_app

app = create_app()
app.register_blueprint(orders)
print(app.test_client().post(f"{sys.argv[1]}?item=tea").json["order"])
"""


@pytest.mark.usefixtures("with_secrets")
def test_flask_and_sqlalchemy(cluster, terminal):
    """Runs the synchronous examples, on SQLite."""
    Shipped("docs/jobs/flask-and-fastapi.md").write_files(terminal.folder)
    for name, text in FLASK_SHOP.items():
        write(terminal.folder / "shop" / name, text)
    write(terminal.folder / "place_order.py", PLACE_ORDER)
    terminal.env["DATABASE_URL"] = f"sqlite:///{terminal.folder / 'db'}"
    sql(terminal, "CREATE TABLE orders (id INTEGER PRIMARY KEY, customer_id, item)")
    sql(terminal, "CREATE TABLE invoice (order_id)")
    for module in ("flask_jobs", "session_jobs", "scoped_jobs"):
        with terminal.background(f"fencepost worker --tasks {module}", stop=signal.SIGTERM):
            terminal.run("python place_order.py /customers/7/orders")
            wait_for("the job", lambda: {job["state"] for job in cluster.json("jobs")} == {"Succeeded"})
    assert sql(terminal, "SELECT order_id FROM invoice") == [(1,), (2,), (3,)]


def write_django_project(folder):
    write(folder / "manage.py", MANAGE)
    write(folder / "settings.py", SETTINGS)
    write(folder / "shop" / "__init__.py", "")
    Shipped("docs/jobs/django.md").write_files(folder)


@pytest.mark.usefixtures("with_secrets")
def test_django(terminal):
    write_django_project(terminal.folder)
    page = Shipped("docs/jobs/django.md")
    deploy, validate, worker = (f"python {line}" for line in sorted(re.findall(r"`(manage\.py .*?)`", page.text)))
    for line in ("python manage.py migrate", validate, deploy):
        terminal.run(line)
    sql(terminal, "INSERT INTO django_session VALUES ('expired', '', '2020-01-01'), ('valid', '', '2999-01-01')")
    with terminal.background(worker, stop=signal.SIGTERM):
        terminal.run(page.commands[-1])
    assert sql(terminal, "SELECT session_key FROM django_session") == [("valid",)]


CELERY = """
from celery import Celery

app = Celery(broker="filesystem://")
app.conf.broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "queue"}
"""


@pytest.mark.usefixtures("with_secrets")
def test_celery(cluster, terminal):
    page = Shipped("docs/jobs/celery.md")
    page.write_files(terminal.folder)
    write(terminal.folder / "shop" / "celery.py", CELERY)
    write(terminal.folder / "shop" / "tasks.py", "from shop.celery import app\n@app.task\ndef expire_carts(days): pass")
    (terminal.folder / "queue").mkdir()
    worker, deploy = page.commands
    with terminal.background(worker, stop=signal.SIGTERM):
        terminal.run(deploy)
        terminal.run("fencepost trigger shop/expire-carts --wait --overlap allow")
    succeeded = {run["run_id"] for run in cluster.runs("--state", "Succeeded")}
    messages = [json.loads(path.read_text()) for path in (terminal.folder / "queue").iterdir()]
    assert sorted(each["headers"]["id"] for each in messages) == sorted(succeeded)
    assert {(each["headers"]["task"], each["headers"]["kwargsrepr"]) for each in messages} == {
        ("shop.tasks.expire_carts", "{'days': 30}")
    }


SECRET = "whsec_" + base64.b64encode(bytes(range(32))).decode()
RECEIVER = """
import sqlite3, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response(receive(self.rfile.read(int(self.headers["Content-Length"])), self.headers, db))
        self.end_headers()

SECRETS, db = [sys.argv[2]], sqlite3.connect("db")
server = HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
print("listening")
server.serve_forever()
"""
CALLS_A_SERVICE = """
[[endpoint]]
namespace = "demo"
name = "service"
url = "http://127.0.0.1:{port}/jobs"
{settings}

[[schedule]]
namespace = "demo"
name = "call"
manual = true
{kind} = {{ endpoint = "service" }}
"""


def test_a_webhook_receiver(cluster, terminal, build):
    page, port = Shipped("docs/jobs/receive-webhooks.md"), free_base_port(1) + 1
    write(terminal.folder / "receiver.py", page.python[0] + RECEIVER)
    for statement in (re.search("CREATE TABLE .*", page.text)[0], "CREATE TABLE booking (n)"):
        sql(terminal, statement)
    write_secret(cluster.dir, "key", SECRET)
    cluster.apply(CALLS_A_SERVICE.format(port=port, settings='sign_with = ["key"]', kind="webhook"))
    cluster.start("worker", program=build)
    server = f"python receiver.py {port} {SECRET}"
    with terminal.background(server, until="listening", stop=signal.SIGTERM, exit_code=-signal.SIGTERM):
        terminal.run("fencepost trigger demo/call --wait")
        terminal.run(f"fencepost redeliver {cluster.runs()[0]['run_id']} --delivered")
        wait_for("the repeat", lambda: [each["state"] for each in cluster.runs()[0]["attempts"]] == ["Succeeded"] * 2)
    assert sql(terminal, "SELECT n FROM booking") == [(1,)]


def test_the_remote_engine(cluster, terminal, build):
    port = free_base_port(1) + 1
    write(terminal.folder / "remote_engine.py", Shipped("examples/remote_engine.py").text)
    write_secret(cluster.dir, "engine", "Bearer token")
    settings = 'sign_with = []\nheaders.Authorization = { secret = "engine" }'
    cluster.apply(CALLS_A_SERVICE.format(port=port, settings=settings, kind="remote"))
    cluster.start("worker", program=build)
    terminal.env |= {"ENGINE_TOKEN": "token", "DATABASE": "db", "PORT": str(port)}
    with terminal.background("python remote_engine.py", until="Running on"):
        terminal.run("fencepost trigger demo/call --wait")
    assert sql(terminal, "SELECT state FROM job") == [("succeeded",)]


def test_reading_a_backup_without_fencepost(cluster, terminal):
    write(terminal.folder / "read.py", Shipped("docs/operate/backup.md").python[0])
    cluster.apply('[[schedule]]\nnamespace = "ops"\nname = "nightly"\nmanual = true\ncommand.argv = ["true"]')
    terminal.run("fencepost backup --into backups")
    (backup,) = (terminal.folder / "backups").iterdir()
    if cluster.json("status")["cluster_version"] >= 13:
        backup.write_bytes(zstd.decompress(backup.read_bytes()))  # the changelog's upgrade step
    assert "nightly" in terminal.run(f"python read.py {backup}")
