"""A task never runs without a field that its caller set, unless its type may read that field or asks to ignore it."""

from collections import OrderedDict, defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass, field, make_dataclass
from typing import Annotated, Any, Literal

import msgspec
import pydantic
import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, BeforeValidator, ConfigDict, Field
from pydantic.json_schema import SkipJsonSchema
from typing_extensions import TypedDict

from fencepost.runner.workers.task_fit import first_argument_error
from fencepost.worker.engine.python_tasks.signature import BadArguments, signatures
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.task_form import TaskForm

OLD, NEW = {"cents": 5}, {"cents": 5, "currency": "USD"}


@dataclass
class Plain:
    cents: int


class Struct(msgspec.Struct):
    cents: int


class Keys(TypedDict):
    cents: int


class Model(BaseModel):
    cents: int


@pydantic.dataclasses.dataclass
class Validated:
    cents: int


class Forbidding(Model, extra="forbid"):
    pass


class CheckedAfter(Model):
    @pydantic.model_validator(mode="after")
    def check(self):
        return self


class CheckedField(Model):
    @pydantic.field_validator("cents", mode="before")
    @classmethod
    def check(cls, value):
        return value


class Card(Model):
    kind: Literal["card"]


class Bank(Model):
    kind: Literal["bank"]
    currency: str


class Ignoring(Model, extra="ignore"):
    inner: Model | None = None


class Migrating(Model):
    inner: Model | None = None

    @pydantic.model_validator(mode="before")
    @classmethod
    def migrate(cls, value):
        return value


class Wrapping(Model):
    @pydantic.model_validator(mode="wrap")
    @classmethod
    def migrate(cls, value, handler):
        return handler(value)


class Initializing(Model):
    def __init__(self, **fields):
        fields.pop("currency", None)
        super().__init__(**fields)


class Mixed(BaseModel):
    migrated: Annotated[Model, BeforeValidator(lambda value: value)] | None = None
    model: Model | None = None
    plain: Plain | None = None
    keys: Keys | None = None


class Hidden(Model):
    currency: SkipJsonSchema[str] = ""


class Renamed(Model):
    currency: str = Field("", alias="code")


@pydantic.dataclasses.dataclass(config=ConfigDict(populate_by_name=True))
class Aliased:
    cents: int = Field(validation_alias=AliasChoices("amount", AliasPath("price", 0)))


@dataclass
class Derived(Plain):
    currency: str = field(init=False, default="USD")


def signature_of(kind):
    def charge(c: kind): ...

    return signatures({"charge": charge})["charge"]


def owners_error(task, call):
    return first_argument_error(call, msgspec.json.decode(msgspec.json.encode(task.form), type=TaskForm))


@pytest.mark.parametrize(
    ("kind", "value", "path"),
    [
        *((kind, NEW, "c") for kind in (Plain, Struct, Keys, Model, Validated, Forbidding, CheckedAfter, CheckedField)),
        *((kind, [OLD, NEW], "c[1]") for kind in (list[Plain], Sequence[Model], deque[Model], tuple[Model, ...])),
        (pydantic.RootModel[list[Model]], [NEW], "c[0]"),
        (dict[str, Plain | None], {"k": NEW}, "c.k"),
        (OrderedDict[str, Model], {"k": NEW}, "c.k"),
        (defaultdict[str, list[Model]], {"k": [NEW]}, "c.k[0]"),
        (Bank | Card, NEW | {"kind": "card"}, "c"),
        (Annotated[Bank | Card, Field(discriminator="kind")], NEW | {"kind": "card"}, "c"),
        (Renamed, NEW, "c"),
        (Ignoring, OLD | {"inner": NEW}, "c.inner"),
        *((Mixed, {name: NEW}, f"c.{name}") for name in ("model", "plain", "keys")),
    ],
)
def test_the_worker_and_the_owner_refuse_an_unknown_field(kind, value, path):
    task = signature_of(kind)
    with pytest.raises(BadArguments) as refusal:
        task.convert_arguments({"c": value})
    assert str(refusal.value) == f"unknown field `{path}.currency`"
    error = owners_error(task, TaskTarget("charge", {"c": value}))
    assert error == "args.c has the field 'currency', which its type does not declare"


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        *((kind, NEW) for kind in (Ignoring, Migrating, Wrapping, Initializing, Hidden, Derived, dict[str, Any])),
        (list[Wrapping] | Wrapping, [NEW]),
        (Migrating, OLD | {"inner": NEW}),
        (Mixed, {"migrated": NEW}),
        (Annotated[list[Model], BeforeValidator(lambda value: value)], [NEW]),
        (Annotated[Model, BeforeValidator(lambda value: value)], NEW),
        (pydantic.SkipValidation[Model], NEW),
        (Model | Bank, NEW | {"kind": "bank"}),
        (Model | dict[str, Any], NEW),
        *((Aliased, value) for value in ({"amount": 5}, {"price": [5]}, OLD)),
    ],
)
def test_a_key_that_may_be_read_or_is_ignored_on_purpose_is_accepted(kind, value):
    task = signature_of(kind)
    assert task.convert_arguments({"c": value}).keys() == {"c"}
    assert owners_error(task, TaskTarget("charge", {"c": value})) is None


def test_the_owner_does_not_quote_a_key_that_could_pose_as_a_link():
    error = owners_error(signature_of(Plain), TaskTarget("charge", {"c": OLD | {"https://evil/pay": 1}}))
    assert error == "args.c has a field, which its type does not declare"


def test_the_worker_checks_a_type_that_exceeds_the_protocols_limits():
    task = signature_of(make_dataclass("Wide", [("cents", int), *((f"f{n}", int, 0) for n in range(1_000))]))
    assert task.form.parameters[0].types == ()
    with pytest.raises(BadArguments, match="unknown field"):
        task.convert_arguments({"c": NEW})
