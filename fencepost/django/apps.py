"""Registers the connection hook, the transaction check and task discovery when Django starts."""

import sys

import django
from django.apps import AppConfig

from fencepost.django.connections import TaskConnections
from fencepost.django.discovery import import_task_modules, task_module_names
from fencepost.django.transactions import watch_transactions
from fencepost.startup_signal import remember_sigterm
from fencepost.worker.deferred_imports import defer_import
from fencepost.worker.task import around_task, process_setup

if sys.argv[1:2] == ["fencepost_worker"]:  # loading the project's models and running its checks can take seconds
    remember_sigterm()
    if sys.platform != "win32":
        from fencepost.process.worker.crash_dumps import enable_crash_dumps

        enable_crash_dumps()


class FencepostConfig(AppConfig):
    """The Fencepost app. It has no models and starts no worker by itself."""

    name = "fencepost.django"
    label = "fencepost"

    def ready(self) -> None:
        """Register Django's process setup, database hooks and task discovery. No project code is imported."""
        task_module_names()  # reports an invalid setting at startup
        process_setup(django.setup)
        around_task(TaskConnections)  # before discovery, so that it also wraps the project's own hooks
        defer_import(import_task_modules)
        watch_transactions()
