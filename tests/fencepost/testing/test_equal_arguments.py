"""A task receives what was submitted, with the same values and the same set fields, or the submission is refused."""

import json
import random
from itertools import product
from typing import Annotated
from uuid import UUID, uuid4

import pydantic
import pytest

import fencepost
from tests.support.argument_samples import Application, describe

SUBMITTER = Application()
WORKERS = {"same": SUBMITTER, "other defaults": Application("USD", "US"), "no default": Application(...)}
LIMIT = 64 * 1024


def deploy(kind):
    received = []

    @fencepost.task("patch")
    def patch(rows: kind):
        received.append(rows)

    return received


def deliver(value, worker_type, imported_type=None, *, as_schedule=False):
    """Submit an argument, deploy the worker's version of the task, and return the arguments of its calls."""
    client = fencepost.testing.Client()
    if imported_type is not None:
        deploy(imported_type)
    if as_schedule:
        client.put_schedule("shop/patch", task="patch", args={"rows": value}, every=60, max_runs=1)
    else:
        client.submit("patch", namespace="shop", id="1", args={"rows": value}, delay=1)
    received = deploy(worker_type)
    client.advance(61)
    return received


def generate_cases(sizes, share, mark=()):
    """Yield a share of all combinations, each with a size and a seed of its own."""
    chance = random.Random(sizes.start)
    combinations = list(product(SUBMITTER.shapes, WORKERS, ["name", "import"], ["job", "schedule"]))
    for each in chance.sample(combinations, round(share * len(combinations))):
        yield pytest.param(*each, chance.choice(sizes), chance.randrange(10_000), marks=mark)


@pytest.mark.parametrize(
    ("shape", "worker", "by", "kind", "rows", "seed"),
    [
        *generate_cases(range(1, 13), 1 / 2),
        *generate_cases(range(200, 500), 1 / 24),
        *generate_cases(range(1_400), 1, pytest.mark.exhaustive),
    ],
)
def test_a_generated_argument_arrives_equal_unless_its_set_fields_exceed_the_limit(shape, worker, by, kind, rows, seed):
    value = SUBMITTER.argument(shape, rows, seed, nulls=kind == "job")
    own_type, worker_type = SUBMITTER.shapes[shape][0], WORKERS[worker].shapes[shape][0]
    size = len(pydantic.TypeAdapter(own_type).dump_json(value, exclude_unset=True, by_alias=True))
    try:
        received = deliver(value, worker_type, own_type if by == "import" else None, as_schedule=kind == "schedule")
    except fencepost.Refused:
        assert size > LIMIT - 100
    else:
        assert describe(received) == describe([value])


@pytest.mark.parametrize("as_schedule", [False, True])
def test_defaults_take_no_byte_of_the_limit(as_schedule):
    call = {"kind": "task", "task": "patch", "args": {"rows": {"id": 1, "name": ""}}, "timeout_ms": None}
    room = LIMIT - len(json.dumps(call, separators=(",", ":")))
    largest = SUBMITTER.patch(id=1, name="x" * room)
    assert describe(deliver(largest, SUBMITTER.patch, as_schedule=as_schedule)) == describe([largest])
    with pytest.raises(fencepost.Refused):
        deliver(SUBMITTER.patch(id=1, name="x" * (room + 1)), SUBMITTER.patch, as_schedule=as_schedule)


def test_defaults_that_are_longer_in_msgpack_than_in_json_still_fit():
    model = pydantic.create_model("Weights", weights=(list[float], [0.5] * 8_000))
    assert describe(deliver(model(), model)) == describe([model()])


def test_classes_with_the_same_fields_keep_their_own_defaults():
    value = (frozenset([SUBMITTER.patch(id=1)]), WORKERS["other defaults"].patch(id=2), {"id": 3})
    assert describe(deliver(value, tuple[frozenset[SUBMITTER.patch], SUBMITTER.patch, dict])) == describe([value])


@pytest.mark.parametrize(("worker", "calls"), [("other defaults", 1), ("no default", 0)])
def test_a_validator_that_reorders_models_never_mixes_up_their_set_fields(worker, calls):
    value = [SUBMITTER.patch(id=1, name="x"), SUBMITTER.patch(id=2, email=None)]
    reversing = Annotated[list[WORKERS[worker].patch], pydantic.AfterValidator(lambda rows: rows[::-1])]
    assert describe(deliver(value, reversing)) == describe([value[::-1]] * calls)


class Profile(pydantic.BaseModel, frozen=True):
    city: str | None = None
    token: UUID = pydantic.Field(default_factory=uuid4, alias="apiToken")


class User(pydantic.BaseModel):
    name: str = ""
    roles: list[str] = pydantic.Field(default_factory=lambda: ["guest"])
    home: Profile = pydantic.Field(default_factory=Profile)
    work: Profile = pydantic.Field(default_factory=lambda: Profile(city="Bonn"))


@pytest.mark.parametrize("is_imported", [False, True])
@pytest.mark.parametrize("as_schedule", [False, True])
def test_computed_defaults_arrive_unset_with_the_values_of_the_submitter(as_schedule, is_imported):
    kind = tuple[list[User], frozenset[Profile]]
    users = [User(name="x"), User(roles=["guest"], home=Profile(apiToken=UUID(int=1)))]
    value = (users, frozenset([Profile(), Profile(city="Ulm")]))
    received = deliver(value, kind, kind if is_imported else None, as_schedule=as_schedule)
    assert describe(received) == describe([value])


def test_computed_defaults_stay_unset_if_a_validator_changes_another_field():
    class Shouting(User):
        name: Annotated[str, pydantic.AfterValidator(str.upper)]

    sent = User(name="x")
    (received,) = deliver(sent, Shouting)
    assert (received.model_dump(exclude_unset=True), received.home) == ({"name": "X"}, sent.home)


def test_submissions_with_other_computed_values_are_not_the_same_job():
    client = fencepost.testing.Client()
    client.submit("patch", namespace="shop", id="1", args={"rows": Profile()})
    with pytest.raises(fencepost.Conflict):
        client.submit("patch", namespace="shop", id="1", args={"rows": Profile()})


def test_an_unset_field_does_not_arrive_as_an_extra_field_of_an_earlier_model():
    class Earlier(pydantic.BaseModel, extra="allow"):
        id: int

    (received,) = deliver(SUBMITTER.patch(id=1, name="x"), Earlier)
    assert received.model_dump(exclude_unset=True) == {"id": 1, "name": "x"}
