"""What this host lets a runner or a worker have: open files and processes, looked at before anything starts."""

import os
import pwd
import resource
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS
from fencepost.worker.protocol.slots import Kind, Places

_OWN_FILES: Final = 100  # ledger, links to the voters, log, and what the interpreter opens for a moment
# The way to the keeper of a command, or a request's connections by both families of addresses; a task opens its own.
_FILES: Final[dict[Kind, int]] = {"command": 2, "webhook": 2, "task": 0, "remote": 2}
_PROCESSES: Final[dict[Kind, int]] = {"command": 2}  # a keeper, and a command that starts no other
_CGROUPS: Final = Path("/sys/fs/cgroup")
_LISTENERS: Final = 3
_RUNNERS_OWN_FILES: Final = 256  # stores, links, what is relayed, and connections just accepted or dropped
_FEWEST_CONNECTIONS: Final = 16


def listener_connections() -> int:
    """Return how many connections each listener of a runner may have, after asking for as many files as it can use."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    granted = wanted = _LISTENERS * DEFAULT_LIMITS.connections + _RUNNERS_OWN_FILES
    if soft != resource.RLIM_INFINITY and soft < wanted:
        granted = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
        resource.setrlimit(resource.RLIMIT_NOFILE, (granted, hard))
    return max((granted - _RUNNERS_OWN_FILES) // _LISTENERS, _FEWEST_CONNECTIONS)


def make_room(places: Places, serves: Collection[Kind]) -> None:
    """Raise this process's soft limit of open files as far as so many attempts at once of these kinds need it.

    Raises:
        Unfit: a hard limit cannot bear them.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    files = _OWN_FILES + _needed(places, serves, _FILES)
    _must_bear(places, files, hard, "open files", "LimitNOFILE=, ulimit -Hn")
    if soft != resource.RLIM_INFINITY and soft < files:
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard))
    processes = _needed(places, serves, _PROCESSES)
    if processes == 0:
        return
    if os.geteuid() != 0:  # root may have as many as the host and its group of processes bear
        _, most = resource.getrlimit(resource.RLIMIT_NPROC)
        _must_bear(places, processes, most, "processes", "LimitNPROC=, ulimit -Hu")
    _must_bear(places, processes, _most_tasks(), "processes", "TasksMax=, --pids-limit")


def may_run_as(users: Collection[str]) -> None:
    """Return if this process can start commands as each of these users.

    Raises:
        Unfit: there is no such user, or this process is not root's.
    """
    for user in users:
        try:
            pwd.getpwnam(user)
        except KeyError:
            raise Unfit(f"users names {user}, and this host knows no such user: take it out, or make it") from None
    if users and os.geteuid() != 0:
        raise Unfit(
            f"users names {', '.join(sorted(users))}, and only a worker that runs as root can start commands so"
        )


def _needed(places: Places, serves: Collection[Kind], each: Mapping[Kind, int]) -> int:
    """Return how much is needed at most: places that kinds share may all go to the one that needs most."""
    own = sum(places.kinds[kind] * each.get(kind, 0) for kind in serves if kind in places.kinds)
    return own + places.other * max((each.get(kind, 0) for kind in serves if kind not in places.kinds), default=0)


def _must_bear(places: Places, needed: int, limit: int, what: str, where: str) -> None:
    if limit != resource.RLIM_INFINITY and limit < needed:
        raise Unfit(
            f"slots has {places.in_all} places, which need {needed} {what}, and this process may have {limit}:"
            f" give it fewer, or raise {where}"
        )


def _most_tasks() -> int:
    """Return how many tasks the control group of this process may have, as far as it says so."""
    with suppress(OSError, ValueError):
        for line in Path("/proc/self/cgroup").read_text(encoding="utf-8").splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers in {"", "pids"}:
                limit = _CGROUPS / controllers / path.lstrip("/") / "pids.max"
                if limit.exists():
                    return int(limit.read_text(encoding="ascii"))
    return resource.RLIM_INFINITY
