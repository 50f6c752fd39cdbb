"""Imports the task modules of a project's apps."""

from collections.abc import Sequence
from importlib import import_module

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import autodiscover_modules


def task_module_names() -> Sequence[str]:
    """Return `FENCEPOST_TASK_MODULES`, by default `tasks`; raise ImproperlyConfigured if it is invalid."""
    modules = getattr(settings, "FENCEPOST_TASK_MODULES", ["tasks"])
    if not isinstance(modules, list | tuple) or not all(isinstance(each, str) for each in modules):
        raise ImproperlyConfigured('FENCEPOST_TASK_MODULES must be a list of module names, such as ["tasks"]')
    return modules


def import_task_modules() -> None:
    """Import the URLconf and then every app's task modules.

    Django's system checks load a project in this order, and its circular imports may resolve in no other.
    """
    if isinstance(urlconf := getattr(settings, "ROOT_URLCONF", None), str):
        import_module(urlconf)
    autodiscover_modules(*task_module_names())
