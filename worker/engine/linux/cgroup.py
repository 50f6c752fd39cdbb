"""A dedicated cgroup for each worker incarnation and its descendants.

An empty cgroup proves that all of them have exited, even those that changed session, environment or parent, but only
if none could leave it. `su` and `sudo -i` do, because `pam_systemd` moves them into a login session.
"""

import os
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from fencepost.worker.engine.linux.oom_kills import OWN_CGROUP_PREFIX

_HOST_NAMESPACE: Final = "cgroup:[4026531835]"  # the kernel's fixed ID for the host's namespace


class CgroupsUnsupported(OSError):
    """Cgroups cannot serve as proof on this host, however the service is configured."""


def enter_new_cgroup() -> str:
    """Remove earlier workers' empty cgroups, move this process into a new child cgroup and return its path.

    Raises:
        OSError: the current cgroup is not delegated, or contains other processes.
    """
    unit = _current_cgroup()
    for stale in unit.glob(f"{OWN_CGROUP_PREFIX}*"):
        with suppress(OSError):  # it still has processes
            stale.rmdir()
    own = tempfile.mkdtemp(prefix=OWN_CGROUP_PREFIX, dir=unit)
    Path(own, "cgroup.procs").write_text("0")
    others = Path(unit, "cgroup.procs").read_text().split()
    if others:
        raise OSError(f"cgroup {unit} contains other processes: {', '.join(others)}")
    return own


def is_confined() -> bool:
    """Return whether descendants of this process lack the ordinary means of leaving the service's cgroup.

    Those are root, capabilities, setuid programs, and the user's own systemd, which moves processes on request.
    """
    try:
        lines = Path("/proc/self/status").read_text(errors="replace").splitlines()
    except OSError:
        return False
    status = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
    is_unprivileged = 0 not in os.getresuid() and not status.get("CapPrm", "?").strip("0")
    return is_unprivileged and status.get("NoNewPrivs") == "1" and not _has_user_manager()


def _has_user_manager() -> bool:
    return os.access(f"/run/user/{os.geteuid()}", os.F_OK)


def is_empty(earlier: str) -> bool:
    """Return whether an earlier incarnation's cgroup is provably empty.

    It must be a sibling of this process's cgroup. A missing cgroup was empty, because the kernel removes no others. Any
    process in the parent or in an unrelated sibling may have escaped from it, and voids the proof. So does a user manager,
    which may have started after that incarnation.
    """
    cgroup = Path(earlier)
    try:
        unit = _current_cgroup().parent
        if cgroup.parent != unit or Path(unit, "cgroup.procs").read_text() or (os.geteuid() and _has_user_manager()):
            return False
        unrelated = [each for each in unit.iterdir() if each.is_dir() and not each.name.startswith(OWN_CGROUP_PREFIX)]
        return not any(map(_is_populated, (cgroup, *unrelated)))
    except OSError:
        return False


def _is_populated(cgroup: Path) -> bool:
    """Return whether the cgroup or a descendant has a process; False if it no longer exists."""
    try:
        return "populated 0" not in Path(cgroup, "cgroup.events").read_text()
    except FileNotFoundError:
        return False


def _current_cgroup() -> Path:
    """Return the directory of this process's cgroup v2; raise OSError without one, at the root or in a container."""
    if os.readlink("/proc/self/ns/cgroup") != _HOST_NAMESPACE:  # noqa: PTH115 - the link target is not a path
        raise CgroupsUnsupported("cgroups cannot be identified reliably inside a container")
    mounts = [line.split() for line in Path("/proc/self/mountinfo").read_text().splitlines() if " - cgroup2 " in line]
    roots = [fields[4] for fields in mounts if fields[3] == "/"]
    paths = [line[3:] for line in Path("/proc/self/cgroup").read_text().splitlines() if line.startswith("0::")]
    if not roots or not paths:
        raise CgroupsUnsupported("cgroup v2 is not mounted")
    if paths == ["/"]:
        raise OSError("this process is not in a dedicated cgroup v2")
    return Path(roots[0] + paths[0])
