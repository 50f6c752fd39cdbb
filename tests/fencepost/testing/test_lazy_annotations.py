"""An annotation whose lazy import fails is fatal. A name that exists only for type checkers is not."""

import sys
from datetime import date
from decimal import Decimal
from importlib import import_module

import pytest

import fencepost
from fencepost.client.application.arguments import to_call
from fencepost.main import main
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.errors import Unfit

APPLICATION = """
{future}
from dataclasses import dataclass
from typing import *
import fencepost, msgspec
lazy import ledger_lib.money
lazy from ledger_lib.money import Money
lazy from datetime import date

type Amount = Money
type Amounts[T] = dict[T, list["Money"]]
type Tree = list[Tree] | Money

@dataclass
class Line:
    price: Money

@dataclass
class Quoted(Line):
    count: "TypingOnly"

class Order(TypedDict):
    price: ReadOnly[NotRequired[Money]]

class Totals(TypedDict, extra_items="Money"): ...

class MoreTotals(Totals): ...

class Sale(msgspec.Struct):
    lines: list[Line]

class Pair(NamedTuple):
    price: Money

{definitions}

@fencepost.task("charge")
def charge[Bound: Money]({parameters}):
    return price
"""
FAULTS = {
    "absent": "import absent_dependency",
    "syntax": "def (",
    "name": "Money = undefined",
    "attribute": "import sys; sys.undefined",
    "other": "raise OSError('no settings')",
}


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Return a function that imports a task, beside a library whose module `money` has the given text."""
    library = tmp_path / "site-packages/ledger_lib"  # discovery would import a module of the application by itself
    library.mkdir(parents=True)
    monkeypatch.syspath_prepend(library.parent)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("fencepost.worker.task._tasks", {})

    def load(parameters, money=FAULTS["absent"], future="", definitions=""):
        (library / "__init__.py").touch()
        (library / "money.py").write_text(money)
        text = APPLICATION.format(parameters=parameters, future=future, definitions=definitions)
        (tmp_path / "charges.py").write_text(text)
        return import_module("charges").charge

    yield load
    for name in ("charges", "ledger_lib", "ledger_lib.money"):
        sys.modules.pop(name, None)


def assert_refused(charge, **others):
    with pytest.raises(Unfit, match="price of task charge cannot be imported"):
        signatures({"charge": charge})
    with pytest.raises(ImportError, match="price of task charge cannot be imported"):
        fencepost.call(charge, price=Decimal(10), **others)


@pytest.mark.parametrize("future", ["", "from __future__ import annotations"], ids=["deferred", "strings"])
@pytest.mark.parametrize(
    "annotation",
    [
        *("Money", "'Money'", "Money | None", "list['Money']", "Annotated[Money, 1]", "ledger_lib.money.Money"),
        *("Amount", "Amounts[str]", "Tree", "Line", "Quoted", "Order", "MoreTotals", "Sale", "Pair"),
        *("tuple[TypingOnly, Money]", "TypingOnly[Money]"),
    ],
)
def test_a_failed_import_is_found_anywhere_in_an_annotation(load, annotation, future):
    assert_refused(load(f"order: int, price: {annotation} = None", future=future), order=1)


@pytest.mark.parametrize("annotation", ["Money", "ledger_lib.money.Money"])
@pytest.mark.parametrize("fault", FAULTS)
def test_no_exception_of_an_import_makes_the_first_parameter_the_run(load, fault, annotation):
    assert_refused(load(f"price: {annotation}", FAULTS[fault]))


def test_a_name_that_its_module_lacks_is_a_failed_import(load):
    assert_refused(load("price: Money", money=""))


def test_the_bound_of_a_type_parameter_is_imported(load):
    assert_refused(load("price: list[Bound]"))


def test_the_fields_of_a_model_are_imported(load):
    model = "import pydantic\nclass Invoice(pydantic.BaseModel):\n    total: Money"
    assert_refused(load("price: Invoice", "Money = undefined", definitions=model))


def test_a_client_needs_only_the_types_that_decide_what_it_sends(load):
    assert fencepost.call(load("order: int, price: Money = None"), 1).args == {"order": 1}


def test_a_submission_by_name_does_not_guess_the_encoding(load):
    load("order: int, price: Money")
    with pytest.raises(ImportError, match="price of task charge"):
        to_call("charge", {"price": b"1"})


def test_validate_fails_as_for_an_eager_import(load, capsys):
    load("order: int, price: Money")
    assert main(["validate", "--tasks", "charges"]) == 2
    assert "price of task charge cannot be imported: ModuleNotFoundError" in capsys.readouterr().err


@pytest.mark.parametrize(
    "annotation",
    [
        "TypingOnly",
        "list[TypingOnly]",
        "'msgspec.TypingOnly'",
        "'int[str]'",
        "'a price'",
        "TypingOnly[Literal['Money']]",
    ],
)
def test_what_exists_only_for_type_checkers_is_plain_json(load, annotation):
    charge = load(f"order: int, price: {annotation}")
    assert fencepost.call(charge, 1, "10").args == {"order": 1, "price": "10"}
    assert signatures({"charge": charge})["charge"].convert_arguments({"order": 1, "price": "10"})["price"] == "10"


@pytest.mark.parametrize("future", ["", "from __future__ import annotations"], ids=["deferred", "strings"])
def test_lazy_imports_that_work_restore_the_types(load, future):
    charge = load(
        "price: Amounts[date], order: Order, word: Literal['Absent']", "from decimal import Decimal as Money", future
    )
    given = {"price": {"2026-12-01": ["10"]}, "order": {"price": "1"}, "word": "Absent"}
    expected = {"price": {date(2026, 12, 1): [Decimal(10)]}, "order": {"price": Decimal(1)}, "word": "Absent"}
    assert signatures({"charge": charge})["charge"].convert_arguments(given) == expected
