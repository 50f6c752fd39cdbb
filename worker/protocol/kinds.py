"""The table of target kinds. Code that treats kinds differently reads a column here instead of naming them."""

from collections.abc import Mapping
from typing import Final, Literal, get_args

from msgspec import Struct

from fencepost.worker.protocol.targets import CommandTarget, Target, TaskTarget

Kind = Literal["command", "webhook", "task", "remote", "pod"]
"""A target's tag on the wire. Each kind has its own engine."""


class TargetKind(Struct, frozen=True):
    """The properties of one kind of target.

    Attributes:
        file_key: its key in a schedule file and in an apply request.
        capability: the `Run.needs` of its runs; `@` sets it apart from a task's name.
        is_delivery: it is sent at least once, ends with the worker process and is never Unknown.
        outlives_worker: the worker's next incarnation can reattach to it.
        runs_on_host: it cannot survive a reboot of the worker's host.
        runs_elsewhere: it continues when the worker's host is destroyed.
        by_default: a worker serves it without being configured to.
        open_files: the worker's file descriptors per attempt.
        processes: the least number of processes per attempt.
    """

    file_key: str
    capability: str | None = None
    is_delivery: bool = False
    has_exit_code: bool = False
    outlives_worker: bool = False
    runs_on_host: bool = False
    runs_elsewhere: bool = False
    by_default: bool = True
    open_files: int = 2  # a keeper connection, or a request's IPv4 and IPv6 sockets
    processes: int = 0


TARGET_KINDS: Final[Mapping[Kind, TargetKind]] = {
    "command": TargetKind("command", has_exit_code=True, outlives_worker=True, runs_on_host=True, processes=2),
    "webhook": TargetKind("webhook", is_delivery=True),
    "task": TargetKind("call", runs_on_host=True, open_files=0),
    "remote": TargetKind("remote", "@remote", outlives_worker=True, runs_elsewhere=True),
    "pod": TargetKind(
        "pod", "@pod", has_exit_code=True, outlives_worker=True, runs_elsewhere=True, by_default=False, open_files=1
    ),
}
DEFAULT_KINDS: Final = tuple(kind for kind, row in TARGET_KINDS.items() if row.by_default)
TARGET_KEYS: Final = tuple(row.file_key for row in TARGET_KINDS.values())
_BY_CAPABILITY: Final = {row.capability: kind for kind, row in TARGET_KINDS.items() if row.capability}
_BY_TYPE: Final[Mapping[type, Kind]] = {each: each.__struct_config__.tag for each in get_args(Target)}


def kind_of(target: Target) -> Kind:
    return _BY_TYPE[type(target)]


def endpoint_of(target: Target) -> str | None:
    """Return the name of the endpoint that a target uses, if its kind uses one."""
    return getattr(target, "endpoint", None)


def user_of(target: Target) -> str | None:
    """Return the user that a worker must allow to run a target, if any."""
    return target.user if isinstance(target, CommandTarget) else None


def required_capability(target: Target) -> str | None:
    """Return the `Run.needs` of a target's runs: a task's name, or its kind's capability."""
    return target.task if isinstance(target, TaskTarget) else TARGET_KINDS[kind_of(target)].capability


def kind_of_run(needs: str | None, endpoint: str | None) -> Kind:
    """Return the target kind of a run with these columns."""
    if endpoint is not None:
        return "webhook"
    return "command" if needs is None else _BY_CAPABILITY.get(needs, "task")
