"""Which first parameters receive the run, and `current_run`."""

import asyncio
import re
from typing import Annotated, Any, Protocol

import pytest

import fencepost
from fencepost import Run
from fencepost.models.definitions import ApplyBody, ScheduleBody
from fencepost.process.code_checks import call_warnings
from fencepost.runner.workers.task_fit import first_argument_error
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.errors import Unfit
from fencepost.worker.protocol import TaskTarget

ALIASES = """
KEEP = sentinel("KEEP")
type Job = Run
type Maybe[T] = T | None
type OptionalJob = Maybe[Annotated[Job, 1]]
type TypingOnly = absent.Run | None
type Anything = Any
"""


class HasKey(Protocol):
    idempotency_key: str


def define(parameters):
    """Register a task that records the value of its first parameter."""
    scope = {"Run": Run, "Any": Any, "Annotated": Annotated, "HasKey": HasKey, "Alias": Run, "seen": []}
    exec(ALIASES, scope)
    exec(f"def work({parameters}): seen.extend([*locals().values()][:1])", scope)
    return fencepost.task("work")(scope["work"]), scope["seen"]


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        *((each, Run) for each in ("run", "_", "_run, /", "run=None", "job: Run | None = None")),
        *((f"job: {each}", Run) for each in ("Run", "'Alias'", "'absent.Run'", "Annotated[Run, 1]")),
        *((f"job: {each}", Run) for each in ("Job", "Maybe[Run]", "'OptionalJob'", "TypingOnly", "Job | KEEP")),
        *((f"since: {each} = None", None) for each in ("Maybe[str]", "Anything", "str | None")),
        ("context: dict | None = None", None),
        ("everything=False", False),
        ("*, days=3", 3),
        ("since=None", None),
    ],
)
def test_the_first_parameter_receives_the_run_or_its_default(parameters, expected, caplog):
    work, seen = define(parameters)
    assert fencepost.testing.Client().submit(fencepost.call(work), namespace="a", id="b").wait().state == "Succeeded"
    assert [Run if isinstance(each, Run) else each for each in seen] == [expected]
    assert not caplog.messages


@pytest.mark.parametrize("parameters", ["order: int", "order", "order, amount=None", "run: int", "ctx=None"])
def test_any_other_first_parameter_is_an_argument(parameters):
    work, seen = define(parameters)
    fencepost.testing.Client().submit(fencepost.call(work, 42), namespace="a", id="b").wait()
    assert seen == [42]


@pytest.mark.parametrize(
    "first", ["job", "job: Any", "job: HasKey", "ctx=None", "r: HasKey = None", "run: Any = None", "run: int = 1"]
)
def test_stored_work_that_expects_the_run_waits_until_the_parameter_is_annotated(first):
    client, name = fencepost.testing.Client(), re.match(r"\w+", first)[0]
    job = client.submit("work", args={"amount": 42}, namespace="a", id="b")
    client.put_schedule("a/daily", task="work", every="1h")
    work, seen = define(f"{first}, amount=None")
    client.advance("1h")
    runs = list(client.runs(namespace="a"))
    assert (seen, job.status().state, {each.state for each in runs}) == ([], "Pending", {"Pending"})

    fix = f"`{name}: fencepost.Run`"
    form = signatures({"work": work})["work"].form
    assert fix in first_argument_error(TaskTarget("work"), form)
    (warning,) = call_warnings(
        ApplyBody(schedules=[ScheduleBody(namespace="a", name="daily", every_s=60, call=TaskTarget("work"))])
    )
    assert fix in warning
    with pytest.raises(TypeError, match=fix):
        fencepost.call(work, amount=42)

    _, seen = define(f"{name}: Run, amount=None")
    client.advance(60)
    assert [type(each) for each in seen] == [Run, Run]


def test_a_positional_only_parameter_is_refused_with_the_annotation():
    with pytest.raises(Unfit, match=r"`job: fencepost\.Run`"):
        signatures({"work": define("job, /")[0]})


@pytest.mark.parametrize(
    "parameters", ["order: int, run: Run", "*, run: Run | None = None", "order: int, job: OptionalJob"]
)
def test_a_run_that_is_not_first_is_refused(parameters):
    with pytest.raises(Unfit, match=r"make it the first parameter, or call fencepost\.current_run"):
        signatures({"work": define(parameters)[0]})


def test_current_run_is_that_of_the_calling_task():
    seen = []

    @fencepost.task("blocking")
    def blocking():
        seen.append(fencepost.current_run().job_id)

    @fencepost.task("awaited")
    async def awaited():
        seen.append((await asyncio.to_thread(fencepost.current_run)).job_id)

    client = fencepost.testing.Client()
    for name in ("blocking", "awaited"):
        client.submit(name, namespace="a", id=name).wait()
    assert seen == ["blocking", "awaited"]
    with pytest.raises(RuntimeError, match="outside a task"):
        blocking()
