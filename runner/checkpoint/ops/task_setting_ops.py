"""The operation that keeps what workers report of their tasks for later owners (`workers.reported_settings`)."""

from msgspec import Struct


class TaskSetting(Struct, frozen=True, array_like=True, cache_hash=True):
    """A setting that a task declares, as some worker has reported it.

    Attributes:
        pools: those of the worker, sorted; None for all. For the setting `pool`, the one that the task declares.
        namespaces: those of the worker, sorted; None for all.
    """

    setting: str
    task: str
    pools: tuple[str, ...] | None
    namespaces: tuple[str, ...] | None


class StoreTaskSettings(Struct, frozen=True, tag="store_task_settings"):
    """Store the settings that are new, and delete those that have lapsed."""

    added: tuple[TaskSetting, ...]
    removed: tuple[TaskSetting, ...]
