"""Gives an attempt a Flask application context, if it inherits one, and tears that context down afterwards."""

import inspect
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any

from fencepost.worker.engine.python_tasks.integrations import optional
from fencepost.worker.engine.python_tasks.shared_objects import MAX_DEPTH, is_immutable
from fencepost.worker.task_registrations import log_once

# ruff: noqa: ANN401 - Flask is optional, so its types cannot be named


def replace_app_context() -> AbstractContextManager[None] | None:
    """Push a new context of any inherited application. Its teardown closes the attempt's database session."""
    flask = _flask_with_context()
    return None if flask is None else _new_context(flask)


def keep_app_context() -> AbstractContextManager[None]:
    """Use the inherited context, which no other attempt has, and call its teardown functions afterwards."""
    flask = _flask_with_context()
    return nullcontext() if flask is None else _inherited_context(flask)


def _flask_with_context() -> Any:
    flask: Any = sys.modules.get("flask")
    # A module lacks its functions while another task is still importing it.
    return flask if hasattr(flask, "has_app_context") and flask.has_app_context() else None


@contextmanager
def _new_context(flask: Any) -> Iterator[None]:
    """Only plain data is taken from the inherited `g`, which is also where applications cache a connection."""
    with optional("warn about objects in the inherited db.session", "Flask-SQLAlchemy"):
        _warn_about_loaded_objects(flask.current_app)
    inherited_g = _unwrap(flask.g)
    context = flask.current_app.app_context()
    for name, value in vars(inherited_g).copy().items():
        try:
            setattr(context.g, name, _copy_plain_data(value))
        except TypeError:
            log_once(
                f"tasks do not inherit flask.g.{name}, because attempts would share that {type(value).__name__};"
                " if they need it, set it in an `around_task` hook"
            )
    with context:
        try:
            yield
        finally:
            _pop_contexts_above(flask, context.g, inherited_g)


@contextmanager
def _inherited_context(flask: Any) -> Iterator[None]:
    """The context is not popped: an `async def` runs in a copy of the `contextvars` context that pushed it."""
    app, inherited_g = _unwrap(flask.current_app), _unwrap(flask.g)
    error: BaseException | None = None
    try:
        yield
    except BaseException as raised:
        error = raised
        raise
    finally:
        _pop_contexts_above(flask, inherited_g)
        if flask.has_app_context():  # otherwise the task has popped it, which tore it down
            _tear_down(flask, app, error)


def _tear_down(flask: Any, app: Any, error: BaseException | None) -> None:
    """Call the teardown functions, which commit unless they receive the error.

    Like Flask, pass it by position where that is known: a subclass may have given the parameter another name.
    """
    match list(inspect.signature(flask.Flask.do_teardown_appcontext).parameters):
        case [_, "exc"]:
            app.do_teardown_appcontext(error)
        case [_, _, "exc"]:  # from Flask 3.2
            app.do_teardown_appcontext(_unwrap(flask.globals.app_ctx), error)
        case _:
            app.do_teardown_appcontext(exc=error)


def _pop_contexts_above(flask: Any, *known_g: object) -> None:
    """Many tasks push a context and never pop it, and Flask pops contexts only in order."""
    while flask.has_app_context() and flask.g not in known_g:
        flask.globals.app_ctx.pop()


def _unwrap(proxy: Any) -> Any:
    return proxy._get_current_object()  # noqa: SLF001 - the documented way to unwrap a proxy


def _warn_about_loaded_objects(app: Any) -> None:
    """Warn if the inherited context's session has objects: the attempt's own session would not save their changes."""
    if not isinstance(app.extensions.get("sqlalchemy"), getattr(sys.modules.get("flask_sqlalchemy"), "SQLAlchemy", ())):
        return
    sessions = app.extensions["sqlalchemy"].session
    if not sessions.registry.has():  # asking for the session would create it
        return
    session = sessions()
    if session.identity_map or session.new:
        log_once(
            "db.session holds objects that were loaded outside a task, such as at import; each attempt has its own"
            " session, so a task's changes to them are not saved; load them in the task"
        )


def _copy_plain_data(value: Any, depth: int = 0) -> object:
    """Copy built-in containers of immutable values. Raises TypeError for any other mutable object."""
    if is_immutable(value):
        return value
    if depth == MAX_DEPTH or type(value) not in {dict, list, set, tuple}:
        raise TypeError(type(value).__name__)
    members = value.items() if isinstance(value, dict) else value
    return type(value)(_copy_plain_data(each, depth + 1) for each in members)
