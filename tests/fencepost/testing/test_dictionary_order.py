"""A task receives dictionaries in the order in which they were given, and that order identifies nothing."""

import dataclasses
import uuid

import msgspec
import pydantic
import pytest

import fencepost
from fencepost.testing import Client

GIVEN = {"to": [{"z": 1, "a": 2}], "from": {"y": 3, "b": 4}}
SORTED = {"from": {"b": 4, "y": 3}, "to": [{"a": 2, "z": 1}]}
REVERSED = {"to": [{"a": 2, "z": 1}], "from": {"y": 3, "b": 4}}


@dataclasses.dataclass
class Record:
    row: dict


class Struct(msgspec.Struct):
    row: dict
    tags: set[str]


class Model(pydantic.BaseModel):
    row: dict
    note: str | None = None


class WithDefault(pydantic.BaseModel):
    row: dict = GIVEN
    id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)


@pytest.fixture
def client():
    with Client() as client:
        yield client


@pytest.fixture
def received():
    """Register the task `export`, and return the `repr` of each row that it receives, which shows the order."""
    rows = []

    @fencepost.task("export")
    def export(row: dict, label: str = ""):
        assert label in {"", "x", "y"}
        rows.append(repr(row))

    return rows


def put(client, name, row, **settings):
    return client.put_schedule(f"shop/{name}", task="export", args={"row": row}, **(settings or {"manual": True}))


@pytest.mark.parametrize(
    "value",
    [GIVEN, {100: "a", 2: "b", 10: "c"}, Record(GIVEN), Struct(GIVEN, {"b", "a"}), Model(row=GIVEN), WithDefault()],
    ids=lambda value: type(value).__name__,
)
def test_jobs_and_schedules_keep_the_order_at_every_depth(client, value):
    seen = []

    def keep(argument):
        seen.append(repr(getattr(argument, "row", argument)))

    keep.__annotations__ = {"argument": dict[int, str] if type(value) is dict and 2 in value else type(value)}
    call = fencepost.call(fencepost.task("keep")(keep), value)
    client.submit(call, namespace="shop", id="one")
    client.submit_many({"many": call}, namespace="shop")
    client.put_schedule("shop/hourly", task=call, every="1h")
    client.advance("1h")
    assert seen == [repr(getattr(value, "row", value))] * 3


def test_another_order_finds_the_job_which_keeps_its_own(client, received):
    jobs = [client.submit("export", args={"row": row}, namespace="shop", id="x") for row in (SORTED, GIVEN)]
    client.submit("export", args={"row": GIVEN}, namespace="shop", id="y")
    client.advance()
    assert [job.created for job in jobs] == [True, False]
    assert sorted(received) == [repr(SORTED), repr(GIVEN)]


def test_an_apply_stores_a_change_of_only_the_order(client, received):
    rows = [SORTED, GIVEN, GIVEN, REVERSED, SORTED]
    outcomes = []
    for row in rows:
        outcomes.append(put(client, "a", row).schedules[0].outcome)
        client.trigger("shop/a")
        client.advance()
    assert outcomes == ["created", "changed", "unchanged", "changed", "changed"]
    assert received == list(map(repr, rows))


def test_schedules_with_one_digest_each_keep_their_order(client, received):
    rows = {"a": GIVEN, "b": SORTED, "c": REVERSED}
    for minute, (name, row) in enumerate(rows.items(), 1):
        put(client, name, row, every=f"{minute + 10}m", idempotent=True)
    client.advance("13m")
    assert received == list(map(repr, rows.values()))


@pytest.mark.usefixtures("received")
def test_another_order_is_the_same_work(client):
    put(client, "a", GIVEN, cron="0 6 * * *")
    with pytest.raises(fencepost.Refused) as refusal:
        put(client, "b", REVERSED, cron="0 6 * * *")
    assert refusal.value.code == "possible_duplicate"


def test_a_schedule_file_keeps_the_order_beside_a_trigger_parameter(client, received, tmp_path):
    (tmp_path / "s.toml").write_text("""
        [[schedule]]
        namespace = "shop"
        name = "a"
        manual = true
        params.label = { default = "x" }
        call.task = "export"
        call.args.row = { to = [{ z = 1, a = 2 }], from = { y = 3, b = 4 } }
    """)
    client.load_schedules(tmp_path / "s.toml")
    for params in ({}, {"label": "y"}):
        client.trigger("shop/a", params=params)
        client.advance()
    assert received == [repr(GIVEN)] * 2
