"""Which first parameters receive the run, and `current_run`."""

import asyncio
from typing import Annotated, Any, Protocol

import pytest

import fencepost
from fencepost import Run
from fencepost.worker import run_parameter
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.errors import Unfit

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


@pytest.fixture(autouse=True)
def _warn_again():
    run_parameter._warn_once.cache_clear()


def define(parameters):
    """Register a task that records the value of its first parameter."""
    scope = {"Run": Run, "Any": Any, "Annotated": Annotated, "HasKey": HasKey, "Alias": Run, "seen": []}
    exec(ALIASES, scope)
    exec(f"def work({parameters}): seen.extend([*locals().values()][:1])", scope)
    return fencepost.task("work")(scope["work"]), scope["seen"]


@pytest.mark.parametrize(
    ("parameters", "expected", "warns"),
    [
        *((each, Run, False) for each in ("run", "_", "_run, /", "run=None", "run: Any", "run: 'Absent'")),
        *((f"job: {each}", Run, False) for each in ("Run", "'Alias'", "'absent.Run'", "Annotated[Run, 1]")),
        ("job: Run | None = None", Run, False),
        *((f"job: {each}", Run, False) for each in ("Job", "Maybe[Run]", "'OptionalJob'", "TypingOnly", "Job | KEEP")),
        ("since: Maybe[str] = None", None, False),
        ("since: Anything = None", None, False),
        *((each, Run, True) for each in ("job", "job: Any", "job: HasKey", "ctx=None", "run: int", "run=False")),
        ("everything=False", False, False),
        ("everything: bool = False", False, False),
        ("since: str | None = None", None, False),
        ("*, days=3", 3, False),
        ("since=None", None, True),
    ],
)
def test_the_first_parameter_receives_the_run_or_its_default(parameters, expected, warns, caplog):
    work, seen = define(parameters)
    assert fencepost.testing.Client().submit(fencepost.call(work), namespace="a", id="b").wait().state == "Succeeded"
    assert [Run if isinstance(each, Run) else each for each in seen] == [expected]
    assert len([each for each in caplog.messages if "fencepost.Run" in each]) == warns


def test_a_typed_first_parameter_is_an_argument():
    work, seen = define("order: int")
    fencepost.testing.Client().submit(fencepost.call(work, 42), namespace="a", id="b").wait()
    assert seen == [42]


def test_a_value_for_an_untyped_first_parameter_is_refused_with_the_fix():
    with pytest.raises(TypeError, match=r"order receives the fencepost\.Run; .* such as `order: int`"):
        fencepost.call(define("order")[0], 42)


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
