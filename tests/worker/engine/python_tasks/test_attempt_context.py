"""An attempt reads what imports left in context variables, and cannot change it for another attempt."""

import decimal
import os
import subprocess
import sys
import threading
from contextlib import nullcontext
from contextvars import Context, ContextVar
from dataclasses import make_dataclass
from datetime import UTC
from importlib import import_module
from uuid import UUID
from weakref import WeakValueDictionary

import pytest
import structlog

import fencepost
from fencepost.worker.engine.python_tasks.attempt_context import separate_context
from fencepost.worker.engine.python_tasks.shared_objects import _MANAGED_CLASSES, _OWN_VARIABLES
from fencepost.worker.task_registrations import log_once
from tests.support.django_state import PROBES, import_path
from tests.support.processes import ROOT
from tests.support.tasks import outcome_of, read_in_concurrent_attempts

Frozen = make_dataclass("Frozen", ["value"], frozen=True)


@pytest.fixture(autouse=True)
def forget_warnings(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    log_once.cache_clear()


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("runner", ["worker", "test client"])
async def test_each_attempt_has_a_copy_of_the_decimal_context(tmp_path, runner, is_async):
    quotients = []

    def divide(_):
        quotients.append(str(decimal.Decimal(2) / 3))
        decimal.getcontext().rounding = decimal.ROUND_DOWN

    async def divide_async(run):
        divide(run)

    task = fencepost.task("divide")(divide_async if is_async else divide)
    with decimal.localcontext(prec=4):
        for _ in range(2):
            if runner == "worker":
                await outcome_of(tmp_path, task)
            else:
                job = await fencepost.testing.AsyncClient().submit("divide", namespace="shop", id="1")
                await job.wait()
    assert quotients == ["0.6667", "0.6667"]


def warnings_after(prepare, caplog):
    """Return the warnings of two attempts that inherit only what `prepare` sets."""

    def attempt():
        with separate_context(None):
            pass

    context = Context()
    context.run(prepare)
    for _ in range(2):
        context.copy().run(attempt)
    return [each.getMessage() for each in caplog.records if each.name == "fencepost.tasks"]


@pytest.mark.parametrize("value", [["hunter2"], (1, {}), frozendict(a=[]), Frozen([]), threading.Event()])
def test_a_shared_mutable_object_is_named_once(caplog, value):
    (warning,) = warnings_after(lambda: ContextVar("cart").set(value), caplog)
    assert "'cart'" in warning
    assert "hunter2" not in warning


def test_the_warning_names_the_module_that_defines_the_variable(tmp_path, monkeypatch, caplog):
    (tmp_path / "tenant_scopes.py").write_text("import contextvars\nstate = contextvars.ContextVar('state')")
    (tmp_path / "tenant_app.py").write_text("from tenant_scopes import state\nstate.set({})")
    monkeypatch.syspath_prepend(tmp_path)
    (warning,) = warnings_after(lambda: import_module("tenant_app"), caplog)
    assert "the context variable 'state' of tenant_scopes;" in warning


DJANGO_TASK = """
import contextvars, copy, sys
import django
from django.conf import settings
from fencepost.worker.engine.python_tasks.attempt_context import separate_context

settings.configure(TASKS={"default": {"BACKEND": f"django.tasks.backends.{sys.argv[1]}"}})
django.setup()
from django import tasks

@tasks.task()
def mail(): ...

def attempt():
    with separate_context(None):
        mail.enqueue()

before = copy.deepcopy(vars(mail.get_backend()))
contextvars.copy_context().run(attempt)
print(vars(mail.get_backend()) != before)
"""


@pytest.mark.host
@pytest.mark.gate
@pytest.mark.parametrize(("backend", "changes"), [("immediate.ImmediateBackend", False), ("dummy.DummyBackend", True)])
def test_a_backend_of_django_tasks_is_reported_only_if_attempts_change_it(backend, changes):
    argv = [sys.executable, "-c", DJANGO_TASK, backend]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False, timeout=200)
    assert (done.stdout.strip(), "all attempts share" in done.stderr) == (str(changes), changes), done.stderr


DJANGO_CLEANUP_FAILS = """
import django, fencepost, fencepost.testing
from django import db
from django.conf import settings

settings.configure(INSTALLED_APPS=["fencepost.django"])
django.setup()
type(db.connections).close_all = lambda _: 1 / 0

@fencepost.task("plain")
def plain(): ...

@fencepost.task("awaited")
async def awaited(): ...

for name in ("plain", "awaited"):
    print(fencepost.testing.Client().submit(name, namespace="shop", id=name).wait().state)
"""


@pytest.mark.host
@pytest.mark.gate
def test_an_error_in_closing_djangos_connections_is_only_logged():
    argv = [sys.executable, "-c", DJANGO_CLEANUP_FAILS]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False, timeout=200)
    assert (done.stdout.split(), done.stderr.count("ZeroDivisionError")) == (["Succeeded"] * 2, 2), done.stderr


@pytest.mark.parametrize("is_pydantics", [True, False])
def test_the_cache_of_pydantics_generic_models_causes_no_warning(caplog, monkeypatch, is_pydantics):
    """pydantic 2.12 defines this variable, and 2.14 has a plain dictionary in its place."""
    variable = ContextVar("_GENERIC_TYPES_CACHE", default=None)
    if is_pydantics:
        monkeypatch.setattr("pydantic._internal._generics._GENERIC_TYPES_CACHE", variable)
    assert len(warnings_after(lambda: variable.set(WeakValueDictionary()), caplog)) == (0 if is_pydantics else 1)


@pytest.mark.parametrize("is_async", [False, True])
async def test_concurrent_attempts_have_their_own_storage_of_an_older_asgiref(tmp_path, is_async):
    """Before 3.9, a `Local` kept its attributes in a dictionary that it changed in place."""
    variable, imported = ContextVar("asgiref.local"), {"language": "de"}
    variable.set(imported)
    first, second = await read_in_concurrent_attempts(tmp_path, variable.get, is_async=is_async)
    first["language"] = "fr"
    assert second == imported == {"language": "de"}


def test_immutable_values_cause_no_warning(caplog):
    values = (None, "eu", 1.5, decimal.Decimal(1), UTC, UUID(int=1), Frozen(frozenset("a")), object())
    values += (frozendict(a=(1, 2)), sentinel("UNKNOWN"))
    assert warnings_after(lambda: ContextVar("region").set(values), caplog) == []


@pytest.mark.host
def test_the_libraries_of_the_manual_cause_no_warning(caplog):
    def prepare():
        import_module("flask").Flask("shop").app_context().push()
        import_module("sentry_sdk").set_tag("region", "eu")
        import_module("sentry_sdk").get_current_scope()
        import_module("opentelemetry.context").attach(import_module("opentelemetry.baggage").set_baggage("a", "b"))
        import_module("asgiref.local").Local().language = "de"
        structlog.contextvars.bind_contextvars(region="eu")
        decimal.getcontext()

    assert warnings_after(prepare, caplog) == []


def start_span():
    tracer = import_module("opentelemetry.sdk.trace").TracerProvider(shutdown_on_exit=False).get_tracer("shop")
    context = import_module("opentelemetry.trace").set_span_in_context(tracer.start_span("startup"))
    import_module("opentelemetry.context").attach(context)


SHARED = {
    "'cart' of an asgiref Local": lambda: setattr(import_module("asgiref.local").Local(), "cart", []),
    "'flask.request_ctx'": lambda: import_module("flask").Flask("shop").test_request_context().push(),
    "'structlog_cart'": lambda: structlog.contextvars.bind_contextvars(cart=[]),
    "Span in the OpenTelemetry context": start_span,
    "'own_decimal'": lambda: ContextVar("own_decimal").set(decimal.Context()),
    "'own_scope'": lambda: ContextVar("own_scope").set(import_module("sentry_sdk").Scope()),
}


@pytest.mark.host
@pytest.mark.parametrize("location", SHARED)
def test_no_library_is_exempt_as_a_whole(caplog, location):
    (warning,) = warnings_after(SHARED[location], caplog)
    assert location in warning


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("variable", _OWN_VARIABLES, ids=lambda each: each.name)
async def test_concurrent_attempts_do_not_share_the_workers_own_variables(tmp_path, monkeypatch, variable, is_async):
    found = []

    class ReadOnExit(nullcontext):
        def __exit__(self, *_):
            found.append(variable.get())

        async def __aexit__(self, *_):
            self.__exit__()

    monkeypatch.setattr("fencepost.worker.engine.python_tasks.tasks.registered_hooks", lambda: [ReadOnExit])
    await read_in_concurrent_attempts(tmp_path, lambda: None, is_async=is_async)
    first, second = found
    assert first is not second


@pytest.mark.host
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("getter", ["get_isolation_scope", "get_current_scope"])
async def test_concurrent_attempts_have_forks_of_the_sentry_scopes(tmp_path, getter, is_async):
    get_scope = getattr(import_module("sentry_sdk"), getter)
    get_scope().set_tag("region", "eu")
    scopes = await read_in_concurrent_attempts(tmp_path, get_scope, is_async=is_async)
    scopes[0].set_tag("region", "us")
    assert [each._tags["region"] for each in (*scopes, get_scope())] == ["us", "eu", "eu"]


@pytest.mark.host
@pytest.mark.parametrize("is_async", [False, True])
async def test_concurrent_attempts_have_their_own_opentelemetry_baggage(tmp_path, is_async):
    context, baggage = import_module("opentelemetry.context"), import_module("opentelemetry.baggage")

    def extend():
        context.attach(baggage.set_baggage("path", baggage.get_baggage("path") + "/task"))
        return baggage.get_baggage("path")

    context.attach(baggage.set_baggage("path", "import"))
    assert await read_in_concurrent_attempts(tmp_path, extend, is_async=is_async) == ["import/task"] * 2


def test_every_class_that_is_exempt_from_the_warning_has_a_probe():
    assert PROBES.keys() == _MANAGED_CLASSES


@pytest.mark.host
def test_concurrent_attempts_have_separate_objects_of_each_exempt_class(tmp_path):
    argv = [sys.executable, "-m", "tests.support.django_state", tmp_path]
    env = os.environ | {"PYTHONPATH": import_path()}
    done = subprocess.run(argv, cwd=ROOT, env=env, capture_output=True, text=True, check=False, timeout=200)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.host
@pytest.mark.parametrize("pushes_another", [False, True])
def test_each_attempt_has_a_flask_context_with_copies_of_plain_data(caplog, pushes_another):
    flask = import_module("flask")
    app, seen, torn_down = flask.Flask("shop"), [], []
    app.teardown_appcontext(lambda error: torn_down.append((flask.g.get("regions"), type(error))))

    @fencepost.task("work")
    def work():
        seen.append(repr(vars(flask.g)))
        flask.g.regions["eu"].append("fr")
        if pushes_another:
            app.app_context().push()
        raise LookupError

    with app.app_context():
        flask.g.regions, flask.g.connection = {"eu": ["de"]}, threading.Event()
        for job_id in "ab":
            fencepost.testing.Client().submit("work", namespace="shop", id=job_id).wait()
        assert seen == ["{'regions': {'eu': ['de']}}"] * 2
        assert torn_down.count(({"eu": ["de", "fr"]}, LookupError)) == 2
    assert caplog.text.count("do not inherit flask.g.connection") == 1
    assert "hook failed" not in caplog.text


@pytest.mark.host
@pytest.mark.parametrize(("held", "warnings"), [("nothing", 0), ("a discarded row", 0), ("a row", 1), ("a new row", 1)])
def test_objects_in_the_inherited_flask_session_cause_one_warning(caplog, held, warnings):
    app = import_module("flask").Flask("shop")
    app.config["SQLALCHEMY_DATABASE_URI"] = "sqlite://"
    db = import_module("flask_sqlalchemy").SQLAlchemy(app)

    class Cursor(db.Model):
        id = db.Column(db.Integer, primary_key=True)

    with app.app_context():
        db.create_all()
        row = Cursor()
        if held != "nothing":
            db.session.add(row)
        if held != "a new row":
            db.session.commit()
        if held == "a discarded row":
            del row
        for _ in range(2):
            with separate_context(None):
                assert list(db.session) == []
        db.session.remove()
        db.engine.dispose()
    assert caplog.text.count("db.session holds objects") == warnings
