"""Registers the connection hook and discovers tasks when Django starts."""

import sys

import django
from django.apps import AppConfig
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import autodiscover_modules

from fencepost.django.connections import TaskConnections
from fencepost.startup_signal import remember_sigterm
from fencepost.worker.task import around_task, process_setup

if sys.argv[1:2] == ["fencepost_worker"]:  # loading the project's models and running its checks can take seconds
    remember_sigterm()


class FencepostConfig(AppConfig):
    """The Fencepost app. It has no models and starts no worker by itself."""

    name = "fencepost.django"
    label = "fencepost"

    def ready(self) -> None:
        """Register Django's process setup and database connection hook, then import every app's task modules.

        `FENCEPOST_TASK_MODULES` names them, by default `tasks`; an invalid value raises ImproperlyConfigured.
        """
        modules = getattr(settings, "FENCEPOST_TASK_MODULES", ["tasks"])
        if not isinstance(modules, list | tuple) or not all(isinstance(each, str) for each in modules):
            raise ImproperlyConfigured('FENCEPOST_TASK_MODULES must be a list of module names, such as ["tasks"]')
        process_setup(django.setup)
        around_task(TaskConnections)  # before discovery, so that it also wraps the project's own hooks
        autodiscover_modules(*modules)
