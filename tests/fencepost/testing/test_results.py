"""`Job.result` in the test clients, which run the real owner, state machine and encoding."""

import logging
import pickle
import runpy
import sys
import threading
from dataclasses import dataclass, replace
from datetime import date
from decimal import Decimal
from enum import StrEnum
from typing import Annotated, Any, Literal

import msgspec
import pydantic
import pytest

import fencepost
from fencepost import call
from fencepost.testing import AsyncClient, Client
from fencepost.worker.engine.python_tasks.encoding import return_values
from tests.support.processes import ROOT

LIMIT = 65_536
JOB = {"namespace": "shop", "id": "a"}


@dataclass
class Cart:
    event: int


@dataclass
class SoldOut:
    event: int


class Other:
    @dataclass
    class Cart:
        event: int


class Invoice(pydantic.BaseModel):
    total: Decimal
    currency: str = "EUR"


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Size(StrEnum):
    LARGE = "large"


@dataclass
class Exits:
    def __post_init__(self):
        if fencepost.worker.task.CURRENT_RUN.get() is not None:
            sys.exit(3)


type Answer = Cart | SoldOut


def returning(annotation, value, **settings):
    """Register the task `give`, and return it with the list of its attempts."""
    attempts = []

    def give(run):
        attempts.append(run.attempt)
        return value

    give.__annotations__ = {} if annotation is ... else {"return": annotation}
    return fencepost.task("give", **{"store_result": True, **settings})(give), attempts


@pytest.fixture
def client():
    return Client()


@pytest.mark.parametrize(
    ("annotation", "value", "name"),
    [
        (Cart | SoldOut, Cart(7), "Cart"),
        (Answer | None, SoldOut(7), "SoldOut"),
        (Cart | None, None, "None"),
        (Cart | Other.Cart, Other.Cart(7), f"{__name__}.Other.Cart"),
        (list[Cart] | list[SoldOut], [SoldOut(7)], "list[SoldOut]"),
        (str | date, date(2030, 1, 2), "date"),
        (date | str, "2030-01-02", "str"),
        (str | Size, Size.LARGE, "Size"),
        (float | int, 1, "int"),
        (threading.Thread | Literal["full"], "full", "Literal"),
        (dict[int, Decimal], {9: Decimal("1.50"), 2: Decimal(3)}, "dict"),
        (Annotated[bytes, msgspec.Meta(max_length=2)] | Cart, b"\xff\0", "bytes"),
        (Annotated[Invoice | Cart, "a note"], Invoice(total=Decimal("9.90")), "Invoice"),
        ("OnlyForTypeCheckers", [1], None),
        (..., {"b": [1.5, None], "a": "é"}, None),
    ],
    ids=str,
)
def test_a_result_arrives_as_the_task_returned_it(client, annotation, value, name):
    give, _ = returning(annotation, value)
    job = client.submit(call(give), **JOB)
    result = job.result()
    assert (result, repr(result), job.status().result.type) == (value, repr(value), name)


async def test_an_async_task_answers_the_asyncio_client():
    @fencepost.task("add", store_result=True)
    async def add(event: int) -> Cart | SoldOut:
        return SoldOut(event)

    jobs = await AsyncClient().submit_many({"a": call(add, 1), "b": call(add, 2)}, namespace="shop")
    assert [await each.result() for each in jobs.values()] == [SoldOut(1), SoldOut(2)]


def cycle():
    value = []
    value.append(value)
    return value


@pytest.mark.parametrize(
    ("annotation", "value", "code"),
    [
        (str, "x" * (LIMIT - 1), "too_large"),
        (str, "é" * (LIMIT // 2), "too_large"),
        (list, cycle(), "too_large"),
        (dict, {"total": Decimal(1)}, "not_encodable"),
        (Cart, SoldOut(7), "not_encodable"),
        (int, "seven", "not_encodable"),
        (Login, Login(password="s3cret"), "not_encodable"),
        (Any, threading.Lock(), "not_encodable"),
        (float, float("nan"), "not_encodable"),
        (int, 1 << 64, "not_encodable"),
        (str, "\udc80", "not_encodable"),
        (Exits, Exits(), "not_encodable"),
    ],
    ids=range(12),
)
def test_a_value_that_cannot_be_stored_leaves_the_job_succeeded(client, annotation, value, code):
    give, attempts = returning(annotation, value, retry={"attempts": 3}, idempotent=True)
    with pytest.raises(fencepost.ResultUnavailable) as raised:
        client.submit(call(give), **JOB).result()
    client.advance("1h")
    assert (raised.value.code, raised.value.job.state, attempts) == (code, "Succeeded", [1])
    assert not isinstance(raised.value, fencepost.NotDone | fencepost.JobUnsuccessful)


def test_the_error_for_a_value_of_another_type_names_the_annotation(client):
    give, _ = returning(Cart | SoldOut, None)
    with pytest.raises(fencepost.ResultUnavailable, match=r"None .* Cart \| SoldOut"):
        client.submit(call(give), **JOB).result()


def test_without_an_annotation_a_tuple_arrives_as_a_list(client):
    give, _ = returning(..., (1, 2))
    assert client.submit(call(give), **JOB).result() == [1, 2]


def test_a_value_of_exactly_the_limit_is_stored(client):
    give, _ = returning(str, "x" * (LIMIT - len('""')))
    assert len(client.submit(call(give), **JOB).result()) == LIMIT - 2


def test_a_huge_value_is_not_encoded(monkeypatch):
    monkeypatch.delattr(return_values, "encode_as")
    assert return_values.encode_result("give", {"rows": [Cart([[0] * 300] * 300)]}).problem == "too_large"


def test_the_same_id_gives_the_same_result_until_retention_removes_it(client):
    give, attempts = returning(Cart, Cart(7))
    first = client.submit(call(give), **JOB, retention="1h")
    handles = (first, client.submit("give", **JOB), client.job("a", namespace="shop"))
    assert [each.result() for each in handles] == [Cart(7)] * 3
    assert attempts == [1]
    client.advance("2h")
    with pytest.raises(fencepost.OutcomeUnknown):
        first.result()


@pytest.mark.parametrize("first", [False, True])
def test_a_change_of_the_setting_is_no_conflict_and_either_side_can_ask(client, first):
    give, _ = returning(Cart, Cart(7), store_result=first)
    client.submit(call(give), **JOB)
    give, _ = returning(Cart, Cart(7), store_result=not first)
    again = client.submit(call(give), **JOB)
    assert (again.created, again.result()) == (False, Cart(7))


def test_a_caller_without_the_task_gets_plain_json(client, monkeypatch):
    give, _ = returning(Cart, Cart(7))
    job = client.submit(call(give), **JOB)
    job.wait()
    monkeypatch.setattr(return_values, "registered", dict)
    assert job.result() == {"event": 7}


def test_a_changed_annotation_finds_the_member_by_name_or_refuses(client):
    give, _ = returning(SoldOut, SoldOut(7))
    job = client.submit(call(give), **JOB)
    job.wait()
    returning(Cart | SoldOut, None)
    assert job.result() == SoldOut(7)
    returning(Cart, None)
    with pytest.raises(fencepost.ResultUnavailable) as raised:
        job.result()
    assert (raised.value.code, raised.value.job.result.value) == ("not_decodable", {"event": 7})


def test_a_task_without_the_setting_has_only_its_preview(client):
    give, _ = returning(Cart, Cart(7), store_result=False)
    with pytest.raises(fencepost.ResultUnavailable) as raised:
        client.submit(call(give), **JOB).result()
    assert raised.value.code == "not_stored"
    assert "Cart(event=7)" in repr(client.get_run(raised.value.job.run_id))


def test_only_a_confirmed_success_has_a_result_and_a_rerun_replaces_it(client):
    @fencepost.task("count", store_result=True, retry={"attempts": 2})
    def count(run: fencepost.Run) -> int:
        if run.attempt == 1:
            raise ConnectionError
        if run.attempt == 3:
            raise fencepost.PermanentError("declined")
        return run.attempt

    job = client.submit(call(count), **JOB)
    assert job.result() == 2
    run_id = job.status().run_id
    client.rerun(run_id, succeeded=True)
    with pytest.raises(fencepost.JobUnsuccessful, match="declined") as raised:
        job.result()
    copied = pickle.loads(pickle.dumps(raised.value))
    assert (copied.job.state, copied.job.result, str(copied)) == ("Failed", msgspec.UNSET, str(raised.value))
    client.resolve(run_id, "done", because="paid by hand")
    with pytest.raises(fencepost.JobUnsuccessful) as raised:
        job.result()
    assert raised.value.job.resolution.outcome == "done"
    client.rerun(run_id, succeeded=True)
    assert job.result() == 4


def test_a_value_is_dropped_if_a_hook_then_fails(client):
    class Commit:
        def __enter__(self):
            pass

        def __exit__(self, *_):
            raise ConnectionError

    fencepost.around_task(lambda _: Commit())
    give, _ = returning(Cart, Cart(7))
    with pytest.raises(fencepost.JobUnsuccessful) as raised:
        client.submit(call(give), **JOB).result()
    assert (raised.value.job.state, raised.value.job.result) == ("Quiesced", msgspec.UNSET)


def test_a_timeout_cancels_nothing(client):
    give, _ = returning(Cart, Cart(7))
    job = client.submit(call(give), **JOB, delay="1m")
    with pytest.raises(fencepost.WaitTimeout, match="may still run"):
        job.result(timeout="5s")
    assert job.result() == Cart(7)


def test_an_unknown_job_keeps_the_caller_waiting(client, monkeypatch):
    give, _ = returning(Cart, Cart(7))
    job, send = client.submit(call(give), **JOB, delay="1m"), client._send

    def as_unknown(request):
        response = send(request)
        return replace(response, body=response.body.replace(b'"Scheduled"', b'"Unknown"'))

    monkeypatch.setattr(client, "_send", as_unknown)
    with pytest.raises(fencepost.OutcomeUnknown):
        job.wait()
    assert job.result() == Cart(7)


@pytest.mark.parametrize("annotation", [Literal["s3cret"], Literal["other"]])
def test_a_value_reaches_no_log_run_or_list(client, caplog, annotation):
    caplog.set_level(logging.DEBUG)
    give, attempts = returning(annotation, "s3cret")
    client.put_schedule("shop/tick", task=call(give), every="1m")
    client.submit(call(give), **JOB)
    client.advance("1m")
    runs = [client.get_run(each.run_id) for each in client.runs()]
    assert [each.state for each in runs] == ["Succeeded"] * len(attempts) == ["Succeeded"] * 2
    assert "s3cret" not in f"{runs} {list(client.jobs())} {caplog.text}"
    assert "s3cret" in repr(client.job("a", namespace="shop").status().result)


def test_the_setting_must_be_a_boolean():
    with pytest.raises(TypeError, match="store_result"):
        fencepost.task("give", store_result="yes")


def test_the_example_of_the_manual(client, tmp_path):
    example = (ROOT / "docs/jobs/results.md").read_text().split("```")[1].removeprefix("python")
    (tmp_path / "cart.py").write_text(example)
    add_to_cart = runpy.run_path(str(tmp_path / "cart.py"))["add_to_cart"]
    assert [add_to_cart(client, event, f"r{event}") for event in (7, 8)] == ["total: 23.00", "sold out"]
