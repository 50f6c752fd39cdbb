"""Keeps attempts from sharing the state that imports left in context variables.

An attempt runs in a copy of its worker's context, so it can read values that were set at import. That copy is shallow.

Libraries are found in `sys.modules`, never imported. A module lacks its attributes while another task is importing it.
"""

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import copy_context
from typing import Any

from fencepost.worker.engine.python_tasks import django_caches, flask_context
from fencepost.worker.engine.python_tasks.shared_objects import ASGIREF_LOCAL, warn_about_shared_objects
from fencepost.worker.engine.python_tasks.task_log import IN_TASK_PROCESS, logging_cleanup_errors
from fencepost.worker.task import Run

# ruff: noqa: ANN401 - these libraries are optional, so their types cannot be named


def separate_context(run: Run) -> AbstractContextManager[object]:
    """As the outermost hook, replace the inherited state of decimal, Django, Flask and Sentry, and warn of any other."""
    if IN_TASK_PROCESS.is_set():  # the import ran for this attempt alone, and its objects may belong to its context
        return flask_context.keep_app_context()
    inherited = copy_context()
    _copy_decimal_context()
    _copy_asgiref_locals()
    caches = _find("django.core.cache", "caches")
    has_caches = _is_django_configured() and caches is not None
    with ExitStack() as stack:
        if _is_django_configured():
            _drop_database_connections()
        if has_caches:
            stack.enter_context(_only_cleanup(run, django_caches.separate_clients(caches)))
        if fork_scopes := _find("sentry_sdk", "isolation_scope"):
            stack.enter_context(_only_cleanup(run, fork_scopes()))
        if app_context := flask_context.replace_app_context():
            stack.enter_context(app_context)  # its teardown functions may commit
        warn_about_shared_objects(inherited)
        if has_caches:  # after the warning, which would take these caches for inherited objects
            stack.enter_context(_only_cleanup(run, django_caches.reuse_redis_pools(caches)))
        return stack.pop_all()


@contextmanager
def _only_cleanup(run: Run, manager: AbstractContextManager[object]) -> Iterator[None]:
    """Use a manager whose exit holds none of the task's work, so that an error there does not interrupt the attempt."""
    manager.__enter__()
    try:
        yield
    finally:
        with logging_cleanup_errors(run):
            manager.__exit__(None, None, None)


def _find(module: str, name: str) -> Any:
    return getattr(sys.modules.get(module), name, None)


def _copy_decimal_context() -> None:
    if set_context := _find("decimal", "setcontext"):
        set_context(sys.modules["decimal"].getcontext().copy())


def _copy_asgiref_locals() -> None:
    """Copy the storage of each `Local`, such as Django's active language. Before 3.9, asgiref changes it in place."""
    for variable, storage in copy_context().items():
        if variable.name == ASGIREF_LOCAL and type(storage) is dict:
            variable.set(storage.copy())


def _is_django_configured() -> bool:
    settings = _find("django.conf", "settings")
    return settings is not None and bool(settings.configured)


def _drop_database_connections() -> None:
    """Make Django create new connections on an event loop. Elsewhere they belong to a thread, and are not inherited."""
    connections = _find("django.db", "connections")
    if connections is None:
        return
    if _find("asyncio", "_get_running_loop")() is not None:
        for each in connections.all(initialized_only=True):
            if not each.in_atomic_block:  # under `fencepost.testing`, a task must see the test's transaction
                del connections[each.alias]
