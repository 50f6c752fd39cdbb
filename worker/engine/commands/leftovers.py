"""Decides which of the processes that outlive a command may hold its work, and names them. The keeper imports this."""

import re
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

from fencepost.worker.engine.commands.record import HELPERS, Record
from fencepost.worker.engine.linux import host

_AGENTS: Final = frozenset({"gpg-agent", "dirmngr", "keyboxd", "scdaemon", "ssh-agent"})
"""Programs that other programs start on demand, and that only answer requests."""
_SSH_MASTER: Final = re.compile(rb"ssh: .* \[mux\]")
"""The title of the process that `ControlPersist` leaves. Each session that uses it has a process of its own."""
_MAX_NAMED: Final = 3


def find_helpers(alive: Sequence[host.Process], keeper_pid: int, output: str) -> set[host.Key]:
    """Return the processes that hold no work of the command, so that killing them loses nothing.

    Args:
        output: the attempt's output directory.
    """
    listed = _read_listed(output)
    helpers = set()
    for each in alive:
        is_orphan = each.parent == keeper_pid
        if _is_agent(each.pid) or (is_orphan and host.exits_by_itself(each.pid)):
            helpers.add(each.key)
        elif each.pid in listed:
            helpers.update(member.key for member in (each, *host.descendants(each.key)))
    return helpers


def name_processes(processes: Collection[host.Process]) -> dict[host.Key, str]:
    """Return each one's program and PID. Its arguments are left out, because they may hold secrets."""
    return {each.key: f"{_printable(_read(each.pid, 'comm'))} (pid {each.pid})".lstrip() for each in processes}


def list_names(names: Mapping[host.Key, str]) -> str:
    """Return `Record.leftovers` for a result of `name_processes`."""
    listed = ", ".join(names[key] for key in sorted(names)[:_MAX_NAMED])
    return listed if len(names) <= _MAX_NAMED else f"{listed} and others"


def leftover_warning(record: Record) -> str:
    """Return the message for a command that exited before its background processes did; empty if it did not."""
    if not record.ended:
        return ""
    names = f": {record.leftovers}" if record.leftovers else ""
    return (
        f"killed {record.ended} background process(es) still running when the job exited{names};"
        " make it wait for them (in a shell script, with `wait`), or stop those that it no longer needs"
    )


def _read_listed(output: str) -> set[int]:
    try:
        return set(map(int, Path(output, HELPERS).read_bytes().split()))
    except OSError, ValueError:
        return set()


def _is_agent(pid: int) -> bool:
    program = _printable(_read(pid, "comm"))
    return program in _AGENTS or (program == "ssh" and _SSH_MASTER.match(_read(pid, "cmdline")) is not None)


def _read(pid: int, name: str) -> bytes:
    try:
        return Path(f"/proc/{pid}/{name}").read_bytes()
    except OSError:
        return b""


def _printable(program: bytes) -> str:
    """A process can give itself any name of up to 15 bytes."""
    return re.sub(rb"[^ -~]", b"?", program.removesuffix(b"\n")).decode()
