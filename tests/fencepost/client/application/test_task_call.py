"""`fencepost.call` at run time and under real type checkers."""

import json
import os
import re
import subprocess
import sys
from functools import wraps

import pytest

import fencepost
from fencepost.client.application.operations import Operations
from fencepost.client.application.retries import Retrier
from fencepost.client.application.schedule_options import PutScheduleOptions
from fencepost.models.definitions import ScheduleBody
from fencepost.models.file_keys import FILE_KEYS
from tests.support.processes import ENVIRON, ROOT

OPERATIONS = Operations(Retrier("a", 30.0, lambda: 0.0, max))
PROGRAM = """
from decimal import Decimal
from typing import Any, assert_type

import fencepost


@fencepost.task("charge")
def charge(run: fencepost.Run, order: int, *, amount: Decimal = Decimal(1)) -> None: ...


@fencepost.task("mail")
async def mail(run: fencepost.Run, to: str) -> None: ...


@fencepost.task("payout")
def payout(region: str = "eu") -> None: ...


@fencepost.task("refund")
async def refund(order: int) -> None:
    fencepost.current_run().raise_if_cancelled()


@fencepost.task("add", store_result=True)
def add(event: int) -> Decimal | str:
    return str(event)


@fencepost.task("count", store_result=True)
async def count(run: fencepost.Run) -> int:
    return run.attempt


def helper(order: int) -> None: ...


async def main(client: fencepost.Client, other: fencepost.AsyncClient) -> list[object]:
    job = client.submit(fencepost.call(charge, 42, amount=Decimal(2)), namespace="shop", id="a")
    client.submit("charge", args={"order": 42}, namespace="shop", id="a")
    client.put_schedule("shop/mail", task=fencepost.call(mail, to="x"), every=60)
    await other.submit(fencepost.call(mail, "x"), namespace="shop", id="a")
    assert_type(client.submit(fencepost.call(add, 7), namespace="shop", id="a").result(timeout="5s"), Decimal | str)
    assert_type(await (await other.submit(fencepost.call(count), namespace="shop", id="a")).result(), int)
    assert_type(client.submit_many({"a": fencepost.call(count)}, namespace="shop")["a"].result(), int)
    assert_type(client.submit("add", namespace="shop", id="a").result(), Any)
    client.submit_many({"a": fencepost.call(count), "b": fencepost.NewJob(fencepost.call(add, 7))}, namespace="shop")
    client.submit(fencepost.call(count), namespace="shop", id="a").result().upper()  # wrong
    fencepost.testing.Client().advance(60)
    await main(fencepost.testing.Client(), fencepost.testing.AsyncClient())
    fencepost.call(charge, oder=42)  # wrong
    fencepost.call(charge, order="42")  # wrong
    fencepost.call(charge)  # wrong
    fencepost.call(mail, "x", "y")  # wrong
    fencepost.call(helper)  # wrong
    fencepost.call(payout)
    fencepost.call(payout, "us")
    fencepost.call(refund, order=1)
    fencepost.call(payout, region=1)  # wrong
    fencepost.call(payout, regoin="us")  # wrong
    fencepost.call(refund)  # wrong
    payout(1)  # wrong
    shared: fencepost.ScheduleOptions = {"timezone": "UTC", "retry": {"attempts": 3}}
    fencepost.schedule("shop/a", "payout", every=60, **shared)
    fencepost.schedule("shop/a", "payout", every=60, overlap="skip", jitter="5m")
    client.put_schedule("shop/a", task="payout", every=60, **shared)
    client.put_schedule("shop/a", webhook={"endpoint": "crm"}, every_s=60)
    fencepost.schedule("shop/a", "payout", every=60, timzone="UTC")  # wrong
    fencepost.schedule("shop/a", "payout", every=60, overlap=3)  # wrong
    client.put_schedule("shop/a", task="payout", every=60, timzone="UTC")  # wrong
    await other.put_schedule("shop/a", task="payout", every=60, overlap="queue")  # wrong
    client.submit(charge, namespace="shop", id="a")  # wrong
    client.submit("charge", namespace="shop", id="a", delay=60, on_unknown="hold").wait(timeout=1).state.upper()
    client.submit("charge", namespace="shop", id="a", dealy=60)  # wrong
    client.submit("charge", namespace="shop", id="a", required="yes")  # wrong
    client.submit("charge", namespace="shop")  # wrong
    client.submit_webhook("crm", namespace="shop", id="a", idempotent=True)  # wrong
    client.submit_many({}, namespace="shop")["a"].cancel(kye="k")  # wrong
    (await (await other.submit("charge", namespace="shop", id="a")).status()).state.upper()
    (await other.submit_many({}, namespace="shop"))["a"].status().state  # wrong
    [run.run_id.upper() for run in client.runs("shop/a", outstanding=True)]
    [run.run_id.upper() async for run in other.runs(namespace="shop")]
    [run.runid for run in client.runs()]  # wrong
    await other.rerun_many(namespace="shop", dryrun=True)  # wrong
    return [
        job.status().state == "Scheduled",
        client.wait("r1").state == "Cancelled",
        job.status().state == "Canceled",  # wrong
        job.cancel().state == "cancelled",  # wrong
        client.wait("r1").state == "Scheduled",  # wrong
        fencepost.Clinet,  # wrong
    ]
"""


@pytest.fixture(autouse=True)
def charge(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    return fencepost.task("charge")(lambda _run, order, *, card="visa": (order, card))


def test_a_call_sends_the_same_request_as_a_name_and_omits_defaults(charge):
    call, named = fencepost.call(charge, 42), {"task": "charge", "args": {"order": 42}}
    job, schedule = {"namespace": "shop", "id": "a"}, {"schedule": "shop/fee", "every": 60}
    assert next(OPERATIONS.submit(call, **job)).body == next(OPERATIONS.submit(**named, **job)).body
    body = next(OPERATIONS.put_schedule(task=call, **schedule)).body
    assert json.loads(body)["schedules"][0]["call"] == named
    assert "42" not in repr(call)


def test_a_decorator_above_the_task_is_looked_through(charge):
    @wraps(charge)
    def traced(*args, **kwargs):
        return charge(*args, **kwargs)

    assert fencepost.call(traced, order=1, card="amex") == fencepost.call(charge, 1, card="amex")


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (fencepost.call, "task charge: missing a required argument: 'order'"),
        (lambda charge: fencepost.call(charge, 1, cart=2), "task charge: .* keyword argument 'cart'"),
        (lambda _: fencepost.call(print), "print is not a task; decorate it"),
        (lambda _: fencepost.call("charge"), "not str; pass a name to submit"),
        (lambda _: fencepost.call(fencepost.task("all")(lambda _run, *orders: orders)), "use named parameters"),
        (lambda charge: OPERATIONS.submit(charge, namespace="a", id="b"), r"fencepost\.call\("),
        (
            lambda charge: OPERATIONS.submit(fencepost.call(charge, 1), namespace="a", id="b", args={}),
            "remove args",
        ),
    ],
)
def test_a_wrong_call_raises_before_anything_is_sent(charge, mistake, message):
    with pytest.raises(TypeError, match=message):
        mistake(charge)


def test_every_schedule_key_has_a_typed_option():
    fields = {*ScheduleBody.__struct_fields__}
    file_keys = {FILE_KEYS.get(each, each) for each in fields}
    parameters = {"namespace", "name", "cron", "every"}
    assert fencepost.ScheduleOptions.__optional_keys__ == file_keys - parameters
    assert PutScheduleOptions.__optional_keys__ == (file_keys | fields) - parameters


@pytest.mark.host
@pytest.mark.parametrize("checker", ["mypy", "pyright"])
def test_type_checkers_reject_exactly_the_wrong_lines(tmp_path, checker):
    (tmp_path / "shop.py").write_text(PROGRAM)
    settings = {"extraPaths": [str(ROOT)], "reportUnnecessaryComparison": "error"}
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(settings))
    options = {
        "mypy": ["--strict", "--config-file=", "--follow-imports=silent"],
        "pyright": ["--pythonpath", sys.executable],
    }
    packages = os.pathsep.join(map(os.path.abspath, os.environ.get("PYTHONPATH", "").split(os.pathsep)))
    env = {**ENVIRON, "MYPYPATH": str(ROOT), "PYTHONPATH": packages, "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}
    argv = [sys.executable, "-m", checker, *options[checker], "shop.py"]
    done = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    reported = {int(each) for each in re.findall(r"shop\.py:(\d+):.* error:", done.stdout)}
    wrong = {number for number, line in enumerate(PROGRAM.splitlines(), 1) if line.endswith("# wrong")}
    assert reported == wrong, done.stdout + done.stderr
