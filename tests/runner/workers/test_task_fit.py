from typing import Any

import pytest

from fencepost.runner.workers.task_fit import diagnose_task_call, first_argument_error
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.rows import contact

CLOSE = TaskForm(
    "close", (Parameter("month", ("string",)), Parameter("kind", ("string",), ("full", "quick"), required=False))
)


@pytest.mark.parametrize(
    ("args", "words"),
    [
        ({"month": "last"}, None),
        ({"month": "last", "kind": "quick"}, None),
        ({}, "args.month is missing"),
        ({"month": 3}, "args.month: expected string, got integer"),
        ({"month": True}, "got boolean"),
        ({"month": ["a"]}, "got array"),
        ({"month": "last", "kind": "slow"}, "args.kind: must be one of full, quick"),
        ({"month": "last", "mnth": 1}, "no parameter 'mnth'; it takes month, kind"),
    ],
)
def test_arguments_are_checked_against_the_workers_task_signature(args: dict[str, Any], words: str | None) -> None:
    found = first_argument_error(TaskTarget("close", args), CLOSE)
    assert found is None if words is None else words in str(found)


def test_a_task_does_not_wait_if_any_worker_accepts_it() -> None:
    """A rolling deploy: the old program lacks the parameter, or the whole task."""
    old, new = contact("web/old", tasks={"close": TaskForm("close")}), contact("web/new", tasks={"close": CLOSE})
    call = TaskTarget("close", {"month": "last"})
    both = diagnose_task_call(call, [old, new])
    assert both is not None
    assert (both.refused, both.waits) == (False, False)
    assert "1 of the 2 workers" in both.message
    assert diagnose_task_call(call, [contact("plain"), new]) is None
    alone = diagnose_task_call(call, [old])
    assert alone is not None
    assert (alone.refused, alone.waits) == (True, True)
    drained = diagnose_task_call(call, [old, new], {"web"})
    assert drained is not None
    assert (drained.refused, drained.waits) == (False, True)
    assert drained.message == "task close: all eligible workers are drained: web/new"
    nobody = diagnose_task_call(call, [contact("plain")])
    assert nobody is not None
    assert (nobody.refused, nobody.waits) == (False, True)
