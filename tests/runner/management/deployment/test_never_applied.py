"""A schedule that workers declare and nobody applies is reported. Ordinary deployments page nobody."""

import asyncio

import msgspec
from msgspec import UNSET

from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete
from fencepost.worker.protocol.declarations import Declarations
from tests.runner.management.alerts.test_condition_monitor import fail_over, scenario
from tests.support.monitored import alerts, names, serve, status
from tests.support.runner import FakeWorker, operation, tick

YEAR_S = 365 * 86_400


def declare(worker, *schedules):
    declared = Declarations.within_limits(schedules, ["jobs", "billing.tasks"])
    worker.message = lambda wait_s=0.0: msgspec.structs.replace(FakeWorker.message(worker, wait_s), declared=declared)


def messages(one):
    return [f"{each.cause} {each.next_step}" for each in status(one).conditions if each.name == "never_applied"]


@scenario
async def test_it_is_listed_at_once_and_pages_once_a_deployment_would_have_finished(one, worker):
    await one.apply(tick("applied", YEAR_S))
    declare(worker, "demo/applied", "demo/digest")
    assert await serve(worker, 3_000) == []
    assert messages(one) == [
        (
            "Declared in the workers' code, but never applied, so not running: demo/digest."
            " Add `fencepost apply --tasks jobs --tasks billing.tasks` to the deployment, and run it."
        )
    ]
    assert alerts(await serve(worker, 700)) == [("trigger", "demo/never_applied")]

    one = await fail_over(one)
    await asyncio.sleep(10)  # the new owner has met no worker yet, which proves nothing
    worker.voter = one
    assert await serve(worker, 400) == []

    await one.apply(tick("digest", YEAR_S), key="k2")
    assert alerts(await serve(worker, 90)) == [("resolve", "demo/never_applied")]


@scenario
async def test_code_from_before_a_rename_or_a_deletion_is_not_reported(one, worker):
    await one.apply(tick("old", YEAR_S), tick("gone", YEAR_S))
    await one.runner.submit(Apply(operation("k2"), (), (tick("new", YEAR_S),), renamed_from={"demo/new": ("old",)}))
    assert (await one.runner.submit(Delete(operation("d"), "demo", "gone"))).kind == "done"
    declare(worker, "demo/old", "demo/gone", "demo/control")
    await serve(worker, 5)
    assert [each.names for each in status(one).unapplied] == [["control"]]


@scenario
async def test_nothing_is_reported_until_a_credential_has_no_worker_with_the_old_code(one, old):
    new = FakeWorker(one, "w1/b", ledger="l3")
    declare(new, "demo/digest")
    await old.poll()
    assert await serve(new, 5) == []
    assert messages(one) == []

    await serve(new, 120)
    assert len(messages(one)) == 1


@scenario
async def test_later_polls_need_not_repeat_the_declarations(one, worker):
    declare(worker, "demo/digest")
    await worker.poll()
    del worker.message
    assert worker.message().declared is UNSET
    await worker.poll()
    assert names(one) == ["never_applied"]

    await FakeWorker(one, incarnation="i2", life=2).poll()  # a restart, with code that declares nothing
    assert names(one) == []


@scenario
async def test_a_worker_reports_only_its_own_namespaces(one, worker):
    worker.namespaces = frozenset({"demo"})
    declare(worker, "demo/digest", "payroll/run")
    await worker.poll()
    assert [each.namespace for each in status(one).unapplied] == ["demo"]


@scenario
async def test_invalid_names_neither_stop_the_worker_nor_reach_a_page(one, worker):
    declare(worker, "demo/<!channel>", "demo/" + "x" * 500, "demo/\udc80", *(f"demo/t{n}" for n in range(2_000)))
    declared = worker.message().declared
    assert msgspec.json.decode(msgspec.json.encode(declared), type=Declarations) == declared
    await worker.poll()
    (message,) = messages(one)
    assert "demo/??channel?, demo/t0" in message


@scenario
async def test_declarations_beyond_the_limit_are_reported_as_unchecked(one, worker):
    for count, is_reported in ((1_000, False), (1_001, True)):
        declare(worker, *(f"demo/t{n}" for n in range(count)))
        await worker.poll()
        assert ("more_problems" in {each.name for each in status(one).conditions}) is is_reported
