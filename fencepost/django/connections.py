"""Releases a task's database connections and cache clients when it finishes.

`worker/engine/python_tasks/attempt_context.py` has already dropped those that it inherited, with or without this app.
"""

import asyncio
from contextlib import AbstractAsyncContextManager, suppress

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django import db
from django.core.cache import caches

from fencepost.worker.engine.python_tasks.task_log import logging_cleanup_errors
from fencepost.worker.task import Run


class TaskConnections:
    """An `around_task` hook that closes Django's database connections and cache clients after each task.

    Django's connections belong to a thread, and a task's thread is never reused. So they are closed, or returned to
    the pool, regardless of `CONN_MAX_AGE`. That commits nothing, so its errors are only logged.
    """

    def __init__(self, run: Run) -> None:
        """Prepare, without entering it, the context that gives an async task its ORM thread."""
        self._run = run
        self._orm_thread: AbstractAsyncContextManager[object] = ThreadSensitiveContext()
        self._is_inline = False

    def __enter__(self) -> None:
        """Close this thread's broken or expired database connections."""
        # `fencepost.testing` calls a task in the test's thread, where closing would abort the test's transaction.
        self._is_inline = any(each.in_atomic_block for each in db.connections.all(initialized_only=True))
        if not self._is_inline:
            db.close_old_connections()  # an isolated process may have connected while it imported the project

    def __exit__(self, *_: object) -> None:
        """Close the task's database connections and cache clients."""
        self._close()

    async def __aenter__(self) -> None:
        """Give the task its own thread for synchronous ORM calls."""
        # Like an ASGI request. Otherwise all tasks would queue for one thread and share its connection.
        await self._orm_thread.__aenter__()

    async def __aexit__(self, *_: object) -> None:
        """Close the task's database connections and cache clients, even if cancelled, and release its ORM thread."""
        with logging_cleanup_errors(self._run), suppress(asyncio.CancelledError):  # the task itself has finished
            await self._close_from_loop()

    async def _close_from_loop(self) -> None:
        closing = asyncio.create_task(sync_to_async(self._close)())  # noqa: TID251 - awaited below
        try:
            await asyncio.shield(closing)
        except asyncio.CancelledError:  # a timeout at this moment must not leak the connection
            await closing
        finally:
            await self._orm_thread.__aexit__(None, None, None)
        for each in db.connections.all(initialized_only=True):
            if each.connection is not None and not each.in_atomic_block:  # DJANGO_ALLOW_ASYNC_UNSAFE let it connect
                each.close()

    def _close(self) -> None:
        if not self._is_inline:
            with logging_cleanup_errors(self._run):
                db.connections.close_all()
        with logging_cleanup_errors(self._run):
            caches.close_all()
