"""Imports the task modules of a project's apps."""

import asyncio
import inspect
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib import import_module

from django.apps import AppConfig, apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.utils.module_loading import autodiscover_modules

from fencepost.worker.deferred_imports import load_lazy_imports
from fencepost.worker.task import registered


def task_module_names() -> Sequence[str]:
    """Return `FENCEPOST_TASK_MODULES`, by default `tasks`; raise ImproperlyConfigured if it is invalid."""
    modules = getattr(settings, "FENCEPOST_TASK_MODULES", ["tasks"])
    if not isinstance(modules, list | tuple) or not all(isinstance(each, str) for each in modules):
        raise ImproperlyConfigured('FENCEPOST_TASK_MODULES must be a list of module names, such as ["tasks"]')
    return modules


def import_task_modules(*, is_embedded: bool) -> None:
    """Import the URLconf and then every app's task modules.

    Django's system checks load a project in this order, and its circular imports may resolve in no other.

    Args:
        is_embedded: the process is the application's, so its start must not depend on the URLconf.
    """
    with _outside_event_loop():
        if apps.ready or _is_in_last_ready():
            _import_after_apps(is_embedded=is_embedded)
        else:
            _import_while_apps_load()
        load_lazy_imports()  # here, because these modules too may query the database


def _import_after_apps(*, is_embedded: bool) -> None:
    try:
        _import_urlconf()
    except Exception as error:
        if not is_embedded:
            raise
        from fencepost.log import get_logger  # noqa: PLC0415 - web processes do not load structlog

        why = f"{type(error).__name__} while importing ROOT_URLCONF; only the apps' task modules are searched"
        get_logger("fencepost.django").warning("urlconf_not_imported", why=why, fix="run `manage.py check`")
    autodiscover_modules(*task_module_names())


def _is_in_last_ready() -> bool:
    """Return whether the caller is the last `AppConfig.ready`, so that no other app can still add routes."""
    if not apps.models_ready:
        return False
    *_, last = (each for each in apps.get_app_configs() if type(each).ready is not AppConfig.ready)
    frames = (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))
    return any(each.f_code.co_name == "ready" and each.f_locals.get("self") is last for each in frames)


def _import_while_apps_load() -> None:
    """Import the task modules without the URLconf, which would miss the routes of the apps that are not ready.

    If they cannot do without it, the admin collects its models first.
    """
    try:
        autodiscover_modules(*task_module_names())
        if registered():
            return
    except ImportError, AttributeError:  # how a circular import fails; any other cause is raised again below
        pass
    if apps.is_installed("django.contrib.admin"):
        from django.contrib.admin import apps as admin  # noqa: PLC0415 - only if it is installed

        if isinstance(apps.get_app_config("admin"), admin.AdminConfig):
            import_module("django.contrib.admin").autodiscover()
    _import_urlconf()
    autodiscover_modules(*task_module_names())


def _import_urlconf() -> None:
    if isinstance(urlconf := getattr(settings, "ROOT_URLCONF", None), str):
        import_module(urlconf)


@contextmanager
def _outside_event_loop() -> Iterator[None]:
    """Run the block as if this thread had no running loop, under which Django refuses queries.

    Another thread would deadlock on the modules that this one is importing, and could not install signal handlers.
    """
    loop = asyncio._get_running_loop()  # noqa: SLF001 - exported by asyncio, despite its name
    if loop is None:
        yield
        return
    asyncio._set_running_loop(None)  # noqa: SLF001 - the same
    try:
        yield
    finally:
        try:
            connections.close_all()  # no later code on the loop can use or close them
        finally:
            asyncio._set_running_loop(loop)  # noqa: SLF001 - the same
