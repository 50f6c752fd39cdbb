"""The default values of pydantic models: what a task receives, and which submissions are the same job."""

import threading
from datetime import UTC, datetime
from typing import Annotated, Literal

import pydantic
import pytest

import fencepost
from fencepost.client import api
from fencepost.schedules.file_text import file_text
from fencepost.worker import task as registry

JOB = {"namespace": "shop", "id": "a"}


class Pay(pydantic.BaseModel):
    amount: int
    currency: str = "EUR"
    note: str | None = None
    tags: list[str] = pydantic.Field(default_factory=list)


class PayInDollars(Pay):
    currency: str = "USD"


class Address(pydantic.BaseModel):
    street: str | None = None
    country: str = pydantic.Field("DE", alias="countryCode")


class Account(pydantic.BaseModel, frozen=True):
    id: int
    currency: str = "EUR"
    note: str | None = None


class Order(pydantic.BaseModel):
    lines: dict[int, list[Pay]]
    address: Address = Address()


@pytest.fixture
def client():
    return fencepost.testing.Client(now=datetime(2026, 1, 1, tzinfo=UTC))


def deploy(kind):
    """Register the task with this parameter type, as a reload would; return the list of what it receives."""
    received = []

    @fencepost.task("pay")
    def pay(_run: fencepost.Run, p: kind):
        received.append(p)

    return received


def test_after_a_rollback_only_a_field_that_was_set_keeps_the_task_from_running(client):
    deploy(Pay)
    client.submit("pay", namespace="shop", id="unset", args={"p": Pay(amount=1)}, delay=1)
    client.submit("pay", namespace="shop", id="set", args={"p": Pay(amount=2, currency="USD")}, delay=1)
    received = deploy(pydantic.create_model("Pay", amount=int))
    client.advance(60)
    assert [each.amount for each in received] == [1]
    received = deploy(Pay)
    client.advance(60)
    assert received == [Pay(amount=2, currency="USD")]


def submit(client, p, **options):
    return client.submit("pay", args={"p": p}, **{**JOB, **options})


def as_job(client, p):
    submit(client, p, delay=60)


def as_schedule(client, p):
    client.put_schedule("shop/pay", task="pay", args={"p": p}, every=60)


def as_declaration(client, p):
    fencepost.schedule("shop/pay", "pay", args={"p": p}, every=60)
    client.load_schedules()


@pytest.mark.parametrize("send", [as_job, as_schedule, as_declaration])
@pytest.mark.parametrize("is_imported", [True, False])
def test_a_call_outlives_a_changed_default(client, send, is_imported):
    if is_imported:
        deploy(Pay)
    send(client, Pay(amount=5))
    received = deploy(PayInDollars)
    client.advance(60)
    assert [dict(each) for each in received] == [{"amount": 5, "currency": "EUR", "note": None, "tags": []}]
    assert received[0].model_fields_set == {"amount"}


@pytest.mark.parametrize("send", [as_job, as_schedule])
def test_an_untyped_parameter_gets_every_field(client, send):
    send(client, Order(lines={}))
    received = deploy(dict)
    client.advance(60)
    assert received == [{"lines": {}, "address": {"street": None, "countryCode": "DE"}}]


@pytest.mark.parametrize("send", [as_job, as_schedule])
def test_nested_and_aliased_fields_stay_unset(client, send):
    received, order = deploy(Order), Order(lines={7: [Pay(amount=1), Pay(amount=2, currency="EUR")]})
    send(client, order)
    client.advance(60)
    assert received == [order]
    assert received[0].model_dump(exclude_unset=True) == {
        "lines": {7: [{"amount": 1}, {"amount": 2, "currency": "EUR"}]}
    }


def test_a_default_that_cannot_be_sent_does_not_keep_the_others_out(client):
    class Login(Pay):
        password: pydantic.SecretStr = pydantic.SecretStr("hunter2")
        retries: int = None
        cents: Annotated[int, pydantic.AfterValidator(lambda n: 100 * n)] = 3
        _lock: object = pydantic.PrivateAttr(default_factory=threading.Lock)

    received = deploy(Login)
    submit(client, Login(amount=5)).wait()
    assert client.job("a", namespace="shop").status().call.args == {
        "p": {"amount": 5, "currency": "EUR", "note": None, "tags": []}
    }
    assert dict(received[0]) == dict(Login(amount=5))


@pytest.mark.parametrize(("currency", "state"), [(str, "Succeeded"), (Literal["USD"], "Failed")])
def test_a_strict_model_ignores_an_unset_field_that_it_lacks_but_never_replaces_one(client, currency, state):
    job = submit(client, Pay(amount=5))
    config = pydantic.ConfigDict(extra="forbid")
    deploy(pydantic.create_model("Earlier", __config__=config, amount=(int, ...), currency=(currency, "USD")))
    assert job.wait().state == state


FULL = {"amount": 5, "currency": "EUR", "note": None, "tags": []}
SAME = {"0.3": FULL, "0.4": {"amount": 5}, "current": Pay(amount=5)}


@pytest.mark.parametrize("first", SAME)
@pytest.mark.parametrize("second", SAME)
def test_submissions_that_differ_in_omitted_defaults_are_one_job(client, first, second):
    received = deploy(Pay)
    jobs = [submit(client, SAME[each]) for each in (first, second)]
    client.advance(1)
    assert ([each.created for each in jobs], received) == ([True, False], [Pay(amount=5)])


@pytest.mark.parametrize("again", [FULL, {"amount": 5}, PayInDollars(amount=5)])
def test_a_job_with_marked_defaults_is_recognized_without_a_worker(client, again):
    submit(client, Pay(amount=5))
    assert not registry.registered().get("pay")
    assert not submit(client, again).created


@pytest.mark.parametrize("same", SAME.values())
@pytest.mark.parametrize("other", [{**FULL, "currency": "GBP"}, Pay(amount=5, currency="GBP"), Pay(amount=6)])
@pytest.mark.parametrize("order", [1, -1])
def test_a_different_explicit_value_conflicts(client, same, other, order):
    deploy(Pay)
    first, second = (same, other)[::order]
    submit(client, first)
    with pytest.raises(fencepost.Conflict, match="may be the same work") as raised:
        submit(client, second)
    assert "another id" not in str(raised.value)


def test_the_defaults_of_one_member_of_a_union_do_not_stand_for_another(client):
    cat, bird = pydantic.create_model("Cat", lives=(int, 9)), pydantic.create_model("Bird", wings=(int, 2))
    deploy(cat | bird)
    submit(client, {})
    with pytest.raises(fencepost.Conflict):
        submit(client, {"wings": 2})


@pytest.mark.parametrize("unset", [{"p": {"a": True}}, {"p": {"a": "keep"}}, {"p": ["a"]}])
def test_malformed_marks_are_refused(client, unset):
    call = {"task": "pay", "args": {"p": {}}, "unset": unset}
    with pytest.raises(fencepost.Refused, match=r"call\.unset"):
        client.apply({"schedules": [{"namespace": "shop", "name": "pay", "every": "1h", "call": call}]})


@pytest.mark.parametrize("earlier", [{"amount": 5}, {"amount": 5, "currency": "EUR"}])
def test_a_one_shot_of_an_earlier_release_does_not_run_again_under_a_new_name(client, earlier):
    model = pydantic.create_model("Pay", amount=(int, ...), currency=(str, "EUR"))
    received, once = deploy(model), {"task": "pay", "at": "2026-01-01T00:01:00Z"}
    client.put_schedule("shop/old", args={"p": earlier}, **once)
    client.advance(120)
    with pytest.raises(fencepost.Conflict) as raised:
        client.put_schedule("shop/new", args={"p": model(amount=5)}, **once)
    assert (raised.value.code, len(received)) == ("already_ran", 1)


def test_a_batch_recognizes_an_earlier_submission(client):
    received = deploy(Pay)
    submit(client, {"amount": 5})
    client.submit_many({each: fencepost.NewJob("pay", args={"p": Pay(amount=5)}) for each in "ab"}, namespace="shop")
    client.advance(1)
    assert [each.model_fields_set for each in received] == [{"amount"}] * 2


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"defaults": {"q": {"classes": [{}], "objects": [0]}}}, "do not match the objects"),
        ({"args": {"p": [{}, {}]}}, "do not match the objects"),
        ({"defaults": {"p": {"classes": [{}], "objects": [1]}}}, "a class is missing"),
        ({"defaults": {"p": {"classes": [{"a": "omit"}], "objects": [0]}}}, "not JSON"),
        ({"defaults": {"p": {"classes": [{"a": "[" * 600 + "]" * 600}], "objects": [0]}}}, "nested deeper"),
        ({"defaults": {"p": {"classes": [{"a" * 70_000: "1"}], "objects": [0]}}}, "longer than 65536"),
        (
            {"args": {"p": [{}] * 999}, "defaults": {"p": {"classes": [{"a" * 50_000: "1"}], "objects": [0] * 999}}},
            "fewer",
        ),
        ({"unset": {}}, "cannot be combined"),
    ],
)
def test_malformed_or_excessive_shared_defaults_are_refused(client, change, message):
    call = {"task": "pay", "args": {"p": {}}, "defaults": {"p": {"classes": [{"a": "1"}], "objects": [0]}}} | change
    with pytest.raises(fencepost.Refused, match=rf"call\.defaults.*{message}"):
        client.apply({"schedules": [{"namespace": "shop", "name": "pay", "every": "1h", "call": call}]})


@pytest.mark.parametrize(
    "earlier",
    [
        {"args": {"p": [{"id": 5}]}},
        {"args": {"p": [{"id": 5, "currency": "EUR"}]}},
        {"args": {"p": [{"id": 5, "currency": "EUR"}]}, "unset": {"p": {"0": {"currency": "send", "note": "null"}}}},
    ],
)
def test_a_one_shot_does_not_run_again_once_its_defaults_are_shared(client, earlier):
    once = {"at": "2026-01-01T00:01:00Z"}
    received = deploy(frozenset[Account])
    client.put_schedule("shop/old", call={"task": "pay", **earlier}, **once)
    client.advance(120)
    with pytest.raises(fencepost.Conflict) as raised:
        client.put_schedule("shop/new", task="pay", args={"p": {Account(id=5)}}, **once)
    assert (raised.value.code, len(received)) == ("already_ran", 1)


@pytest.mark.parametrize("argument", [Order(lines={7: [Pay(amount=1)]}), {"accounts": {Account(id=1)}}])
def test_a_schedule_with_unset_fields_is_exported_as_it_was_applied(client, tmp_path, argument):
    as_schedule(client, argument)
    stored = client._run(client._operations.retrier.read(api.definition("shop/pay"))).json
    (tmp_path / "pay.toml").write_text(file_text(stored))
    assert client.load_schedules(tmp_path / "pay.toml").schedules[0].outcome == "unchanged"
