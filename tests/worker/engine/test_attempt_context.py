"""An attempt reads what imports left in context variables, and cannot change it for another attempt."""

import decimal
import threading
from contextvars import Context, ContextVar
from dataclasses import make_dataclass
from datetime import UTC
from importlib import import_module
from uuid import UUID

import pytest
import structlog

import fencepost
from fencepost.worker.engine.attempt_context import separate_context
from fencepost.worker.task_registrations import log_once
from tests.support.tasks import outcome_of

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


@pytest.mark.parametrize("value", [["hunter2"], (1, {}), Frozen([]), threading.Event()])
def test_a_shared_mutable_object_is_named_once(caplog, value):
    (warning,) = warnings_after(lambda: ContextVar("cart").set(value), caplog)
    assert "'cart'" in warning
    assert "hunter2" not in warning


def test_immutable_values_cause_no_warning(caplog):
    values = (None, "eu", 1.5, decimal.Decimal(1), UTC, UUID(int=1), Frozen(frozenset("a")), object())
    assert warnings_after(lambda: ContextVar("region").set(values), caplog) == []


@pytest.mark.host
def test_the_libraries_of_the_manual_cause_no_warning(caplog):
    def prepare():
        import_module("flask").Flask("shop").test_request_context().push()
        import_module("sentry_sdk").set_tag("region", "eu")
        import_module("sentry_sdk").get_current_scope()
        import_module("opentelemetry.context").attach(import_module("opentelemetry.baggage").set_baggage("a", "b"))
        import_module("asgiref.local").Local().languages = ["de"]
        structlog.contextvars.bind_contextvars(regions=["eu"])
        decimal.getcontext()

    assert warnings_after(prepare, caplog) == []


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
