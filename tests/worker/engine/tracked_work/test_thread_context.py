"""Threads that inherit their context. `tests/processes/frameworks/test_lazy_imports.py` has the real workers."""

import pytest

from tests.support.lazy_app import SHARED_THREADS, run_python, write_files

SCRIPT = """
import contextvars, jobs, fencepost.testing

fencepost.testing.prepared_call._HELPER_AFTER_S = 0
with fencepost.testing.Client() as client:
    for job in "ab":
        print(client.submit({task!r}, namespace="shop", id=job, retry={{"attempts": 1}}).wait().state)
(variable := contextvars.ContextVar("request", default="lost")).set("inherited")
print(jobs.in_own_thread(variable.get))
"""


@pytest.mark.parametrize("task", ["blocking", "async"])
def test_only_the_threads_that_a_task_starts_inherit_nothing(tmp_path, task):
    write_files(tmp_path, {"jobs.py": SHARED_THREADS})
    printed = run_python(tmp_path, "-c", SCRIPT.format(task=task), PYTHON_THREAD_INHERIT_CONTEXT="1")
    assert printed.split() == ["Succeeded", "Succeeded", "inherited"]
