"""The code of docs/jobs/flask-and-fastapi.md on PostgreSQL: a row exists exactly if its job has succeeded."""

import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

import fencepost
from bench.peers.postgres import Postgres
from tests.processes.frameworks.test_django import project_environ, stop_database
from tests.support.processes import HANG_S, ROOT, STABLE_OWNER, Cluster

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(300)]

PAGE = (ROOT / "docs/jobs/flask-and-fastapi.md").read_text()
FILES = dict(re.findall(r"(?s)```python\n# (\S+)\n(.*?)```", PAGE))
SCHEMA = """
create table orders (id serial primary key, item text check (item <> 'sold-out'), customer_id int);
create table invoices (id serial primary key, order_id int references orders deferrable initially deferred, share text);
insert into orders select n, 'book' from generate_series(1000, 1099) n where n % 3 <> 0;
create function linger() returns trigger language plpgsql as 'begin perform pg_sleep(0.1); return new; end';
create trigger overlap before insert on invoices for each row execute function linger();
"""
"""Transactions overlap. Every third order is missing, which PostgreSQL notices only at its invoice's commit."""
SHOP = {
    "models": """
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

class Base(DeclarativeBase):
    id: Mapped[int] = mapped_column(primary_key=True)

class Order(Base):
    __tablename__ = "orders"
    item: Mapped[str]
    customer_id: Mapped[int | None]

class Invoice(Base):
    __tablename__ = "invoices"
    order_id: Mapped[int]
    share: Mapped[str]
""",
    "invoices": """
import decimal, gc, sys
from shop.models import Invoice, Order

decimal.getcontext().prec = 4
gc.disable()  # a collection would return leaked connections

def invoice_for(order_id):
    if "shop.database" in sys.modules and not sys.modules["shop.database"].db_session.get(Order, order_id):
        raise LookupError(order_id)  # leaves the scoped session in a transaction
    share = str(decimal.Decimal(2) / 3)
    decimal.getcontext().rounding = decimal.ROUND_DOWN
    return Invoice(order_id=order_id, share=share)
""",
    "database": """
import os
from sqlalchemy import create_engine
from sqlalchemy.orm import scoped_session, sessionmaker

db_session = scoped_session(sessionmaker(create_engine(os.environ["DATABASE_URL"], pool_timeout=5)))
""",
    "flask_app": """
import os
from flask import Flask
from flask_sqlalchemy import SQLAlchemy

db = SQLAlchemy()

def create_app():
    from flask_views import orders

    app = Flask(__name__)
    app.config["SQLALCHEMY_DATABASE_URI"] = os.environ["DATABASE_URL"]
    app.register_blueprint(orders)
    db.init_app(app)
    return app
""",
}
PUSHED = re.sub(r"(?s)@fencepost.around_task.*?app_context\(\)", "app.app_context().push()", FILES["flask_jobs.py"])
VARIANTS = {
    "pushed.py": PUSHED,
    "pushed_async.py": "import asyncio\n"
    + PUSHED.replace("def create", "async def create").replace(
        "db.session.commit()", "await asyncio.to_thread(db.session.commit)"
    ),
    "pushed_isolated.py": PUSHED.replace('"shop.invoice"', '"shop.invoice", isolation="process"'),
}
CHECKPOINT = """
import os, fencepost
from shop.flask_app import create_app, db
from shop.models import Invoice

app = create_app()
app.{context}().push()
CURSOR = db.session.get(Invoice, 1)

@app.teardown_appcontext
def record_teardown(error):
    with open("teardowns", "a") as file:
        print(type(error).__name__, file=file)

@fencepost.task("advance", isolation="process")
{kind} advance(fails: bool):
    CURSOR.share += "+"
    if fails:
        app.app_context().push()
        raise LookupError
    db.session.commit()
"""
EMBED = """
import signal, sys, threading, fencepost, {module}

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with fencepost.serving("worker.toml"):
    threading.Event().wait()
"""
REQUESTS = {
    "flask_jobs": "from flask_jobs import app\nbrowser = app.test_client()",
    "async_jobs": """
from fastapi import FastAPI
from fastapi.testclient import TestClient
from fastapi_views import orders

app = FastAPI()
app.include_router(orders)
browser = TestClient(app, raise_server_exceptions=False)
""",
}
PLACE_ORDERS = """
with browser:
    print(*(browser.post(f"/customers/7/orders?item={item}").status_code for item in ("book", "sold-out", "pen")))
"""


class Shop:
    def __init__(self, cluster, database, client):
        self.database, self.client, self.log = database, client, cluster.folder / "tasks.log"
        variables = {
            "DATABASE_URL": f"postgresql+psycopg://postgres@/postgres?host={database.folder}",
            "FENCEPOST_CONFIG": "operator.toml",
        }
        self.options = {"cwd": cluster.dir, "env": project_environ(cluster, database) | variables}

    @contextmanager
    def worker(self, module, *, is_embedded=False, prepare=""):
        self.database.query(f"truncate invoices; {prepare}")
        separate = ["-m", "fencepost", "worker", "--config", "worker.toml", "--tasks", module]
        argv = [sys.executable, *(["-c", EMBED.format(module=module)] if is_embedded else separate)]
        with self.log.open("w") as log, subprocess.Popen(argv, stdout=log, stderr=log, **self.options) as process:
            try:
                yield
            finally:
                process.terminate()

    def column(self, sql):
        return self.database.query(sql).split()


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("shop"), voters=3).set_timing(**STABLE_OWNER)
    (cluster.dir / "shop").mkdir()
    for name, text in (FILES | VARIANTS | {f"shop/{name}.py": text for name, text in SHOP.items()}).items():
        (cluster.dir / name).write_text(text)
    with TemporaryDirectory(dir="/tmp") as folder:  # must be reachable for the postgres user
        database = Postgres(Path(folder))
        try:
            cluster.start_voters()
            database.start()
            database.query(SCHEMA)
            with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
                yield Shop(cluster, database, client)
        finally:
            cluster.stop()
            stop_database(database)


@pytest.mark.parametrize(
    ("module", "count", "is_embedded"),
    [
        *((each, 100, False) for each in ("flask_jobs", "session_jobs", "scoped_jobs", "async_jobs", "pushed")),
        ("pushed_async", 30, False),
        ("pushed_isolated", 3, False),
        ("pushed", 30, True),
    ],
)
def test_rows_match_run_states_under_concurrent_commits_and_rollbacks(shop, module, count, is_embedded):
    orders = range(1000, 1000 + count)
    calls = {f"{module}-{is_embedded}-{each}": fencepost.NewJob("shop.invoice", {"order_id": each}) for each in orders}
    with shop.worker(module, is_embedded=is_embedded):
        states = [job.wait(HANG_S).state for job in shop.client.submit_many(calls, namespace="batch").values()]
        assert shop.column("select pid from pg_stat_activity where state like 'idle in transaction%'") == []
    assert states == ["Succeeded" if each % 3 else "Failed" for each in orders], shop.log.read_text()[-4000:]
    rows = shop.column("select order_id, share from invoices order by 1")
    assert rows == [f"{each}|0.6667" for each in orders if each % 3]
    assert "attempts share" not in shop.log.read_text()


@pytest.mark.parametrize(("context", "kind"), [("test_request_context", "def"), ("app_context", "async def")])
def test_an_isolated_task_saves_a_row_that_its_import_loaded(shop, context, kind):
    folder = shop.options["cwd"]
    (folder / f"{context}_jobs.py").write_text(CHECKPOINT.format(context=context, kind=kind))
    (folder / "teardowns").write_text("")
    with shop.worker(f"{context}_jobs", prepare="insert into invoices values (1, 1000, '')"):
        jobs = (
            shop.client.submit("advance", args={"fails": fails}, namespace="batch", id=f"{context}-{n}")
            for n, fails in enumerate([False, True, False])
        )
        states = [job.wait(HANG_S).state for job in jobs]
    assert states == ["Succeeded", "Failed", "Succeeded"], shop.log.read_text()[-4000:]
    assert shop.column("select share from invoices") == ["++"]
    assert (folder / "teardowns").read_text().split() == ["NoneType", "LookupError", "LookupError", "NoneType"]


@pytest.mark.parametrize("module", REQUESTS)
def test_only_a_committed_order_gets_a_job(shop, module):
    with shop.worker(module):
        argv = [sys.executable, "-c", REQUESTS[module] + PLACE_ORDERS]
        done = subprocess.run(argv, capture_output=True, text=True, timeout=HANG_S, check=False, **shop.options)
        assert done.stdout == "200 500 200\n", done.stderr
        orders = shop.column("select id from orders where id < 1000 order by 1")
        jobs = [shop.client.job(each.id, namespace="shop").wait(HANG_S) for each in shop.client.jobs(namespace="shop")]
    assert {each.id: each.state for each in jobs} == {f"customer-7/invoice-{each}": "Succeeded" for each in orders}
    assert shop.column("select order_id from invoices order by 1") == orders[-2:]


def test_the_unit_test_of_the_fastapi_application_passes_twice(shop):
    """asyncpg, unlike psycopg, fails if a connection is used on another event loop."""
    shop.database.query("truncate invoices")
    url = shop.options["env"]["DATABASE_URL"].replace("psycopg", "asyncpg")
    env = shop.options["env"] | {"DATABASE_URL": url, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    argv = [sys.executable, "-m", "pytest", "-q", "--keep-duplicates", "test_orders.py", "test_orders.py"]
    options = shop.options | {"env": env, "timeout": HANG_S}
    done = subprocess.run(argv, capture_output=True, text=True, check=False, **options)
    orders = shop.column("select order_id from invoices")
    shop.database.query("delete from orders where id in (select order_id from invoices); delete from invoices")
    assert "2 passed" in done.stdout, done.stdout + done.stderr
    assert len(orders) == 2
