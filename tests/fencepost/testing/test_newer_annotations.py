"""Sentinels, `type` aliases and the newer forms of `TypedDict`, from `call` to the task."""

import sys
from decimal import Decimal
from importlib import import_module
from typing import TypedDict

import pytest

import fencepost
from fencepost.client.application.arguments import to_call
from fencepost.worker.engine.python_tasks.encoding.values import to_json
from fencepost.worker.engine.python_tasks.signature import BadArguments, signatures
from fencepost.worker.errors import Unfit
from fencepost.worker.protocol.argument_fit import fit_arguments

APP = "tests.support.annotated_app"


@pytest.fixture
def app(shop):
    del shop  # it empties the registry
    yield import_module(APP)
    del sys.modules[APP]


def signature_of(annotation):
    def work(value: annotation): ...

    return signatures({"work": work})["work"]


def received(annotation, value):
    found = []

    @fencepost.task("work")
    def work(value: annotation):
        found.append(value)

    fencepost.testing.Client().submit(fencepost.call(work, value), namespace="a", id="b").wait()
    return found


def test_each_task_receives_what_was_passed(app, caplog):
    client = fencepost.testing.Client()
    for name, (_, value) in app.CASES.items():
        job = client.submit(fencepost.call(app.TASKS[name], value), namespace="a", id=name)
        assert job.wait().state == "Succeeded", name
    assert [each.getMessage() for each in caplog.records if each.levelname == "WARNING"] == []


def test_a_sentinel_is_left_out_where_it_is_the_default(app):
    assert fencepost.call(app.TASKS["sentinel"], app.KEEP).args == {}


def test_any_other_sentinel_is_refused(app):
    other = sentinel("OTHER")
    for value in (other, [app.KEEP], app.Patch(other), app.Refund(other), app.Pair(app.KEEP)):
        with pytest.raises(TypeError, match="sentinel"):
            to_json(to_call("work", {"value": value}))


def test_the_owner_and_the_worker_refuse_invalid_values(app):
    day = "2026-12-01"
    invalid = [
        (app.Patch, {"price": []}),
        (app.Order, {}),
        (app.Pair, ["1", "a", "b"]),
        (app.Totals[int], {"day": day, "eu": "x"}),
        (app.Nested[int], [1, [["x"]]]),
        (app.Refund | app.Sale, {"type": "Other"}),
    ]
    unknown = [
        (app.Closed, {"price": "1", "eu": 1}),
        (app.AlsoClosed, {"price": "1", "eu": 1}),
        (app.Nested[app.Patch], [[{"prize": "1"}]]),
        (app.Totals[app.Patch], {"day": day, "eu": {"prize": "1"}}),
    ]
    for annotation, value in invalid + unknown:
        signature = signature_of(annotation)
        fit = fit_arguments({"value": value}, signature.form)
        assert fit.invalid if (annotation, value) in invalid else fit.unknown_paths, annotation
        with pytest.raises(BadArguments):
            signature.convert_arguments({"value": value})


def test_constraints_beside_a_sentinel_hold_and_the_error_names_the_field(app):
    with pytest.raises(BadArguments, match=r"length <= 3.*\.note.*\[0\]"):
        signature_of(list[app.Patch]).convert_arguments({"value": [{"note": "long"}]})


def test_types_that_json_cannot_supply_still_stop_the_worker(app):
    type Itself = int | Itself
    type TypingOnly = list[Absent]  # noqa: F821
    for annotation in (app.KEEP, app.Patch | app.Node, app.Change[Exception], Itself, TypingOnly):
        with pytest.raises(Unfit):
            signature_of(annotation)


def test_a_model_may_be_in_a_union_with_a_sentinel(app):
    class Invoice(import_module("pydantic").BaseModel):
        total: Decimal

    value = [Invoice(total=app.PRICE)]
    assert received(app.Change[Invoice] | list[app.Change[Invoice]], value) == [value]


def test_pydantic_keeps_extra_items(app):
    class Invoice(import_module("pydantic").BaseModel):
        total: Decimal

    class Invoices(TypedDict, extra_items=Invoice):
        count: int

    value = {"count": 1, "eu": Invoice(total=app.PRICE)}
    assert received(Invoices, value) == [value]
