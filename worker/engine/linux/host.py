"""Inspects processes through /proc and signals them safely despite PID reuse."""

import errno
import os
import signal
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from fencepost import linux

Key = tuple[int, int]
"""A PID and its start time in clock ticks since boot, which together are unique within a boot."""

IS_LINUX: Final[bool] = sys.platform == "linux"
"""Other systems lack /proc, so scans find nothing there, and workers run only work that needs no process supervision."""
_PROC: Final = Path("/proc")
_DEAD: Final = frozenset("ZXx")
_EXHAUSTED: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM})
_STOPPED: Final = "T"
_TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")
_MAX_LISTED: Final = 20
_HOST_NAMESPACE: Final = "pid:[4026531836]"  # the kernel's fixed ID for the host's namespace
_PF_EXITING: Final = 0x4
_MULTIPROCESSING_HELPERS: Final = (
    b"from multiprocessing.resource_tracker import main",
    b"from multiprocessing.forkserver import main",
    b"import sys; from multiprocessing.forkserver import main",
)


@dataclass(frozen=True, slots=True)
class Process:
    """A snapshot of one process.

    Attributes:
        parent: the parent's PID.
        group: the process group ID.
        started_ticks: the start time in clock ticks since boot.
        state: the state letter from proc(5).
        alive: False for a zombie.
    """

    pid: int
    parent: int
    group: int
    session: int
    started_ticks: int
    state: str
    alive: bool

    @property
    def key(self) -> Key:
        """The PID and start time, which identify the process even if its PID is reused."""
        return self.pid, self.started_ticks


def boot_id() -> str:
    """Return the kernel's random boot ID, which changes at every reboot; "unknown" outside Linux."""
    return (_PROC / "sys/kernel/random/boot_id").read_text().strip() if IS_LINUX else "unknown"


def is_in_host_pid_namespace() -> bool:
    """Return False in a container, and in a sandbox that does not identify its namespace."""
    try:
        return os.readlink("/proc/self/ns/pid") == _HOST_NAMESPACE  # noqa: PTH115 - the link target is not a path
    except OSError:
        return not IS_LINUX


def pid_namespace() -> str:
    """Name the namespace of the PIDs that this process sees; "" if /proc shows another, or shifts start times.

    Within a boot, the kernel reuses a name only after every process of its earlier namespace has exited.
    """
    offsets = _PROC / "self/timens_offsets"
    try:
        is_shifted = offsets.exists() and any(digit in "123456789" for digit in offsets.read_text())
        is_own = (_PROC / "self").readlink().name == str(os.getpid())
        return str((_PROC / "self/ns/pid").stat().st_ino) if is_own and not is_shifted else ""
    except OSError:
        return ""


def machine() -> str | None:
    """Return this machine's identity: its machine ID and hardware network addresses.

    Return None if either is missing, or in a container, which could look identical on another machine.
    """
    try:
        if not is_in_host_pid_namespace():
            return None
        interfaces = sorted(card for card in Path("/sys/class/net").iterdir() if (card / "device").exists())
        addresses = [(card / "address").read_text().strip() for card in interfaces]
        name = Path("/etc/machine-id").read_text().strip()
    except OSError:
        return None
    return " ".join((name, *addresses)) if name and addresses else None


def read_process(pid: int) -> Process | None:
    """Return a snapshot of a process, or None if it does not exist or cannot be read."""
    try:
        return _read_stat(pid)
    except OSError:
        return None


def _read_stat(pid: int) -> Process:
    """Read /proc/PID/stat. Raises OSError.

    The command name may contain any character, so fields are counted from the last parenthesis.
    """
    text = (_PROC / str(pid) / "stat").read_bytes()
    fields = text[text.rindex(b")") + 2 :].split()
    state = fields[0].decode()
    return Process(
        pid=pid,
        parent=int(fields[1]),
        group=int(fields[2]),
        session=int(fields[3]),
        started_ticks=int(fields[19]),
        state=state,
        alive=state not in _DEAD or int(fields[17]) > 1,  # a zombie leader may have living threads
    )


def key_of(pid: int) -> Key:
    """Return the PID and start time of an existing process, which may be a zombie. Raises OSError."""
    return pid, int((_PROC / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()[19])


def is_alive(key: Key) -> bool:
    """Return whether the process with this PID and start time is running."""
    current = read_process(key[0])
    return current is not None and current.alive and current.key == key


def is_exhausted(fault: OSError) -> bool:
    """Return whether an error means that this process is out of descriptors or memory, so that a retry may succeed."""
    return fault.errno in _EXHAUSTED


def has_exited(key: Key) -> bool:
    """Return whether a process is known to be gone. Unlike `not is_alive`, a lack of resources is no evidence."""
    try:
        current = _read_stat(key[0])
    except OSError as fault:
        return not is_exhausted(fault)
    return not current.alive or current.key != key


def is_exit_confirmed(key: Key, namespace: str) -> bool:
    """Return whether a process of this boot, which was identified in that `pid_namespace`, has definitely exited.

    Unlike `has_exited`, it also holds for another user's process, which /proc may hide.
    """
    if not namespace or namespace != pid_namespace():
        return False
    current = read_process(key[0])
    if current is not None:
        return current.key != key or not current.alive
    try:
        os.kill(key[0], 0)  # sends nothing
    except OSError as fault:
        return fault.errno == errno.ESRCH
    return False


def now_ticks() -> int:
    """Return the clock ticks since boot, for comparison with process start times."""
    return int(time.clock_gettime(time.CLOCK_BOOTTIME) * _TICKS_PER_S)


def descendants(root: Key) -> list[Process]:
    """Return a process's running descendants; [] if it is gone or its PID was reused.

    A scan may miss one that is forked or orphaned meanwhile, and finds none while this process is out of descriptors.
    """
    try:
        table = _process_table()
    except OSError:
        return []
    found = table.get(root[0])
    return _descendants_in(table, root[0]) if found is not None and found.key == root else []


def children(parent: int) -> list[Process]:
    """Return a process's children, including zombies; [] if the scan fails."""
    try:
        return [each for each in _process_table().values() if each.parent == parent]
    except OSError:
        return []


def unrelated_processes(since_ticks: int) -> list[Process]:
    """Return the running processes started since then, except this one, its ancestors and its descendants.

    Raises:
        OSError: the scan is incomplete.
    """
    table, pid = _process_table(), os.getpid()
    related = {each.pid for each in _descendants_in(table, pid)}
    while pid in table and pid not in related:
        related.add(pid)
        pid = table[pid].parent
    return [
        each for each in table.values() if each.alive and each.started_ticks >= since_ticks and each.pid not in related
    ]


def find_by_environment(run_id: str, attempt: int) -> list[Process]:
    """Return the running processes whose initial environment has this run ID and attempt number; [] on failure."""
    try:
        running = [each for each in _process_table().values() if each.alive]
        return [each for each in running if _has_attempt_variables(each.pid, run_id, attempt)]
    except OSError:
        return []


def find_related(run_id: str, attempt: int, *, keeper: Key | None, leader: Key | None) -> list[Process]:
    """Return the running processes that may belong to an attempt, by PID. Use as evidence only, not to signal them.

    They are the keeper's descendants, and processes with the attempt's environment, session or group. The kernel does
    not reuse a PID while a session or group has that ID, so if the leader's PID belongs to another process, both are
    gone. If the PID is unused, an unrelated session may have taken the ID in the meantime.

    Raises:
        OSError: the scan is incomplete, so it is no evidence.
    """
    table = _process_table()
    if leader is not None and leader[0] in table and table[leader[0]].key != leader:
        leader = None
    keeper_exists = keeper is not None and keeper[0] in table and table[keeper[0]].key == keeper
    found = {
        each.pid: each for each in (_descendants_in(table, keeper[0]) if keeper_exists and keeper is not None else ())
    }
    for each in table.values():
        linked = leader is not None and leader[0] in {each.session, each.group} and each.started_ticks >= leader[1]
        if each.alive and (linked or _has_attempt_variables(each.pid, run_id, attempt)):
            found[each.pid] = each
    return [found[pid] for pid in sorted(found)]


def format_pids(found: Sequence[Process | int]) -> str:
    """Format PIDs as a comma-separated list, truncated if long."""
    more = f" and {len(found) - _MAX_LISTED} more" if len(found) > _MAX_LISTED else ""
    return ", ".join(str(each if isinstance(each, int) else each.pid) for each in found[:_MAX_LISTED]) + more


def pipe_holders(inodes: Iterable[int]) -> list[int]:
    """Return the PIDs of other processes, visible to this user, that have one of these pipes open."""
    wanted = {f"pipe:[{inode}]" for inode in inodes}
    try:
        return [pid for pid in _pids() if pid != os.getpid() and not wanted.isdisjoint(_open_files(pid))]
    except OSError:
        return []


def has_pidfd() -> bool:
    """Return whether processes can be signalled by descriptor: not before Linux 5.3, nor in some sandboxes."""
    try:
        _send_by_pidfd(key_of(os.getpid()), 0)
    except OSError:
        return False
    return True


def send_signal(target: Key, signum: int) -> bool:
    """Signal exactly this process; nothing happens if it has exited, even if its PID was reused.

    Without pidfds this falls back to kill(2) directly after checking the start time. That can hit another process
    only if the PID is reused between those two system calls.

    Returns:
        False if this process is out of descriptors or memory: try again.
    """
    try:
        try:
            _send_by_pidfd(target, signum)
        except OSError as fault:
            if fault.errno in _EXHAUSTED:
                raise
            if key_of(target[0]) == target:
                os.kill(target[0], signum)
    except OSError as fault:
        return fault.errno not in _EXHAUSTED  # otherwise it has exited, or is not ours to signal
    return True


def _send_by_pidfd(target: Key, signum: int) -> None:
    """Signal the process through a pidfd, unless its PID has been reused."""
    handle = linux.pidfd_open(target[0])
    try:
        if key_of(target[0]) == target:  # read after opening: if it matches, the descriptor is that process's
            linux.pidfd_send_signal(handle, signum)
    finally:
        os.close(handle)


def kill_with_group(target: Key) -> None:
    """SIGKILL a process together with its process group, so that a concurrent fork cannot escape.

    The group is signalled only while the process is confirmed stopped, which guarantees that the group ID is not
    reused.
    """
    send_signal(target, signal.SIGSTOP)
    current = read_process(target[0])
    if current is not None and current.key == target and current.state == _STOPPED and current.group != os.getpgrp():
        with suppress(OSError):  # not permitted; the process itself is tried below
            os.killpg(current.group, signal.SIGKILL)
    send_signal(target, signal.SIGKILL)


def _descendants_in(table: Mapping[int, Process], root: int) -> list[Process]:
    """Return the live descendants of `root`, ordered by PID."""
    children = defaultdict[int, list[Process]](list)
    for each in table.values():
        children[each.parent].append(each)
    found: dict[int, Process] = {}
    stack = [root]
    while stack:
        for each in children[stack.pop()]:
            if each.pid not in found:
                found[each.pid] = each
                stack.append(each.pid)
    return [found[pid] for pid in sorted(found) if found[pid].alive]


def _pids() -> list[int]:
    """Return all PIDs in /proc. Raises OSError."""
    return [int(name) for name in os.listdir(_PROC) if name.isdigit()]  # noqa: PTH208 - hot path


def _process_table() -> dict[int, Process]:
    """Return all readable processes by PID, including zombies, which still link to their descendants.

    Raises OSError if /proc cannot be listed, or this process is out of descriptors or memory.
    """
    table = {}
    for pid in _pids():
        try:
            table[pid] = _read_stat(pid)
        except OSError as fault:
            if is_exhausted(fault):
                raise
    return table


def initial_environment(pid: int) -> list[bytes]:
    """Return the `NAME=value` entries that a process was started with; none if it is gone or another user's.

    Raises OSError if this process is out of descriptors or memory.
    """
    try:
        return (_PROC / str(pid) / "environ").read_bytes().split(b"\0")
    except OSError as fault:
        if is_exhausted(fault):
            raise
        return []


def exits_by_itself(pid: int) -> bool:
    """Return whether a process is exiting, or is a helper that `multiprocessing` keeps until its program has exited.

    The children of that module's fork server have its command line, so the caller must tell them apart by their parent.
    """
    try:
        arguments = (_PROC / str(pid) / "cmdline").read_bytes().split(b"\0")  # empty once it is exiting
        flags = int((_PROC / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()[6])
    except OSError as fault:
        return fault.errno in {errno.ENOENT, errno.ESRCH}
    return bool(flags & _PF_EXITING) or any(each.startswith(_MULTIPROCESSING_HELPERS) for each in arguments)


def _has_attempt_variables(pid: int, run_id: str, attempt: int) -> bool:
    """Return whether the process started with this FENCEPOST_RUN_ID and FENCEPOST_ATTEMPT."""
    variables = initial_environment(pid)
    return f"FENCEPOST_RUN_ID={run_id}".encode() in variables and f"FENCEPOST_ATTEMPT={attempt}".encode() in variables


def _open_files(pid: int) -> set[str]:
    """Return the link targets of a process's file descriptors, skipping unreadable ones."""
    found = set[str]()
    folder = f"/proc/{pid}/fd"
    try:
        names = os.listdir(folder)  # noqa: PTH208 - hot path
    except OSError:
        return found
    for name in names:
        try:
            found.add(os.readlink(f"{folder}/{name}"))  # noqa: PTH115 - hot path
        except OSError:
            continue
    return found
