import asyncio

import pytest

from fencepost.models.wording import failure_line
from fencepost.worker.engine.python_tasks.short_traceback import short_traceback

LIBRARY = """
def query(depth):
    if depth:
        return (query_again if depth % 2 else query)(depth - 1)
    try:
        raise ConnectionRefusedError("port 5432")
    except OSError as error:
        raise RuntimeError("no such column: total\\n[SQL: " + "x, " * 500 + "]\\n(Background: see the manual)") from error

def query_again(depth):
    return query(depth)
"""


def module(name, file, source, **names):
    namespace = {"__name__": name, **names}
    exec(compile(source, file, "exec"), namespace)
    return namespace


def stored(function, package=""):
    with pytest.raises(Exception) as caught:  # noqa: PT011 - each test raises its own
        function()
    return short_traceback(caught.value, caught.value.__traceback__.tb_next, package, 1024), caught.value


@pytest.mark.parametrize("folder", ["/srv/app", "/opt/venv/lib/python3.11/site-packages"])
def test_a_deep_library_failure_keeps_the_applications_frames_and_the_exception(folder):
    orm = module("orm", "/opt/venv/lib/python3.11/site-packages/orm.py", LIBRARY)
    source = "def payout():\n    load()\ndef load():\n    query(60)\n"
    text, _ = stored(module("shop.tasks", f"{folder}/shop/tasks.py", source, query=orm["query"])["payout"], "shop")
    assert len(text.encode()) <= 1024
    assert text.splitlines()[1:3] == [
        f'  File "{folder}/shop/tasks.py", line 2, in payout',
        f'  File "{folder}/shop/tasks.py", line 4, in load',
    ]
    assert 'orm.py", line 8, in query' in text
    assert text.endswith("[caused by ConnectionRefusedError: port 5432]")
    assert failure_line(text) == "RuntimeError: no such column: total"


def test_a_group_stands_for_its_first_exception():
    async def charge():
        raise ValueError("declined\nby the bank")

    async def charge_all():
        async with asyncio.TaskGroup() as group:
            for _ in range(3):
                group.create_task(charge())

    text, _ = stored(lambda: asyncio.run(charge_all()))
    assert "in charge\n" in text
    assert text.endswith("[and 2 more in its group]")
    assert failure_line(text) == "ValueError: declined"


def test_the_summary_of_other_output_is_its_last_line():
    assert failure_line("copying\nrsync: connection refused\n\n") == "rsync: connection refused"
