"""In a rolling deployment, a job goes to the version of its task that takes all nested fields."""

import asyncio
from dataclasses import dataclass, field
from typing import Literal

import msgspec
import pydantic
import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.schedule_spec import At
from fencepost.runner.workers.assignment import can_run
from fencepost.runner.workers.task_versions import TaskVersions
from fencepost.runner.workers.worker_groups import ConnectedWorkers
from fencepost.worker.engine.python_tasks import signature
from fencepost.worker.engine.python_tasks.signature import BadArguments, signatures
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.argument_fit import fit_arguments
from fencepost.worker.protocol.frozen_target import target_bytes
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.rows import contact, spec
from tests.support.runner import FakeWorker, operation, running, tick, voter


@dataclass
class Old:
    cents: int


@dataclass
class New:
    cents: int
    currency: str


@dataclass
class Optional:
    cents: int
    currency: str = "EUR"
    parts: "list[Optional]" = field(default_factory=list)


class OldModel(pydantic.BaseModel):
    cents: int


class NewModel(OldModel):
    currency: str


class OpenModel(OldModel, extra="allow"):
    pass


class OldLenient(OldModel, extra="ignore"):
    pass


class NewLenient(NewModel, extra="ignore"):
    pass


class Aliased(pydantic.BaseModel):
    cents: int = pydantic.Field(validation_alias=pydantic.AliasChoices("cents", "amount"))


class Card(OldModel):
    kind: Literal["card"]


class Bank(NewModel):
    kind: Literal["bank"]


OLD, NEW = {"cents": 5}, {"cents": 5, "currency": "USD"}


def form(kind):
    """Return the task's form as the owner decodes it."""

    def charge(run, c: kind): ...

    return msgspec.json.decode(msgspec.json.encode(signatures({"charge": charge})["charge"].form), type=TaskForm)


def chosen(value, workers, *, excluded=(), awaits_workers=False):
    run = Claimable("r", "demo", "default", 1, "charge", target_bytes(TaskTarget("charge", {"c": value})))
    run = TaskVersions(workers, lambda name, _: name in excluded, awaits_workers=awaits_workers).with_preference(run)
    return "".join(each.worker for each in workers if can_run(each, run) and each.worker not in excluded)


def workers_of(a, b, **more):
    return [contact("a", tasks={"charge": form(a)}), contact("b", tasks={"charge": form(b)}, **more)]


def test_a_worker_that_connects_after_the_groups_were_listed_is_considered():
    old, new = workers_of(OldModel, NewModel)
    workers = ConnectedWorkers(lambda: (old, new), distinct=(old,))
    assert chosen(NEW, workers, awaits_workers=True) == "b"


@pytest.mark.parametrize(
    ("a", "b", "value", "expected"),
    [
        (Old, New, OLD, "a"),
        (Old, New, NEW, "b"),
        (Old, Optional, OLD, "ab"),
        (Old, Optional, NEW, "b"),
        (OldModel, NewModel, OLD, "a"),
        (OldModel, NewModel, NEW, "b"),
        (OldModel, NewModel, NEW | {"cents": "5"}, "b"),
        (list[int], list[str], [1], "a"),
        (list[int], list[str], ["1"], "b"),
        (dict[str, list[Old | None]], dict[str, list[New | None]], {"k": [None, NEW]}, "b"),
        (tuple[int, Old], tuple[int, New], [1, NEW], "b"),
        (Old, New, NEW | {"note": ""}, ""),
        (OldLenient, NewLenient, NEW | {"note": ""}, "b"),
        (OldLenient, NewLenient, OLD | {"note": ""}, "a"),
        (Old, New, {"cents": "five"}, "ab"),
    ],
)
def test_the_version_that_loses_least_is_chosen(a, b, value, expected):
    assert chosen(value, workers_of(a, b)) == expected


@pytest.mark.parametrize(("old", "expected"), [(Old, ""), (OldModel, ""), (OldLenient, "a")])
def test_without_a_worker_that_has_a_field_a_job_waits_unless_the_model_ignores_it(old, expected):
    assert chosen(NEW, workers_of(old, New), excluded={"b"}) == expected
    assert chosen(NEW, workers_of(old, New, leaves=True)) == expected
    assert chosen(NEW, workers_of(old, New, pools=frozenset({"other"}))) == expected


def test_a_new_owner_drops_no_field_before_it_has_met_the_workers():
    only_old = workers_of(OldLenient, OldLenient)
    assert chosen(NEW, only_old, awaits_workers=True) == ""
    assert chosen(OLD, only_old, awaits_workers=True) == chosen(NEW, only_old) == "ab"


@pytest.mark.parametrize(("described", "expected"), [(Old, "b"), (New, "a")])
def test_an_earlier_releases_worker_ranks_between_an_exact_and_a_lossy_version(described, expected):
    undescribed = TaskForm("charge", (replace(form(New).parameters[0], types=()),))
    assert chosen(NEW, [workers_of(described, Old)[0], contact("b", tasks={"charge": undescribed})]) == expected


@pytest.mark.parametrize(
    ("kind", "value", "paths"),
    [
        (Optional, OLD | {"parts": [OLD, OLD | {"fee": 1}]}, ("c.parts[1].fee",)),
        (OldModel, NEW, ("c.currency",)),
        (OpenModel, NEW, ()),
        (Aliased, {"amount": 5}, ()),
        (Card | Bank, NEW | {"kind": "card"}, ("c.currency",)),
        (Card | Bank, NEW | {"kind": "bank"}, ()),
        (dict[str, int], OLD, ()),
    ],
)
def test_dropped_fields_are_named(kind, value, paths):
    assert fit_arguments({"c": value}, form(kind)).dropped_paths == paths


def test_types_that_would_overfill_a_poll_are_only_used_by_the_worker(monkeypatch, caplog):
    def charge(run, c: Old): ...

    monkeypatch.setattr(signature, "MAX_NESTED_BYTES", 10)
    task = signatures({"charge": charge})["charge"]
    assert task.form.parameters[0].types == ()
    with pytest.raises(BadArguments, match=r"unknown field `c\.currency`"):
        task.convert_arguments({"c": NEW})
    assert "too large to advertise" in caplog.text


@pytest.mark.parametrize(("old", "new"), [(Old, New), (OldLenient, NewLenient)])
def test_jobs_and_schedules_wait_for_a_busy_worker_of_their_version(old, new):
    seen = {"old": [], "new": []}

    async def work(name, worker):
        while True:
            for claim in (await worker.poll(2.0)).claims:
                assert (await worker.permit(claim)).kind == "granted"
                seen[name].append((claim.schedule.partition(":")[0], claim.target.args["c"]))
                await asyncio.sleep(0.3)
                await worker.report(worker.finish(claim, succeeded=True))

    async def scenario():
        one = voter()
        async with running(one):
            workers = {
                name: FakeWorker(one, name, f"i-{name}", f"l-{name}", slots=slots, tasks=[form(kind)])
                for name, slots, kind in (("old", 8, old), ("new", 1, new))
            }
            for each in workers.values():
                await each.poll()
            tasks = [asyncio.create_task(work(*each)) for each in workers.items()]
            await one.apply(tick(every_s=10, target=TaskTarget("charge", {"c": NEW})))
            for n, value in enumerate([NEW, OLD] * 10):
                job = spec(f"job:{n}", At((0,)), target=TaskTarget("charge", {"c": value}), deadline_s=86_400)
                assert (await one.runner.submit(SubmitJob(operation(f"j{n}"), job, 0, bounded=False))).kind == "done"
            done, _ = await asyncio.wait(tasks, timeout=30)
            for task in tasks:
                task.cancel()
            assert not done

    simulate(scenario)
    assert seen["old"] == [("job", OLD)] * 10
    assert seen["new"].count(("job", NEW)) == 10
    assert ("tick", NEW) in seen["new"]
