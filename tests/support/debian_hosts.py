"""Debian hosts on one machine, each running systemd in its own namespaces and cgroup over a shared base image."""

import os
import secrets
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final
from zlib import crc32

from tests.support.cgroups import CAN_CREATE_CGROUPS, MOUNTS
from tests.support.processes import wait_for
from tests.support.production import commands

ROOT: Final = Path(__file__).parents[2]
PACKAGES: Final = (
    "systemd-sysv,libpam-systemd,dbus,python3,ca-certificates,adduser,libstdc++6,iproute2,openssh-server,sudo"
)
"""Debian's Python runs the tests' own scripts, and the package of 0.12.0."""
PYTHON_PREFIX: Final = "/opt/python3.15"
_INSTALL_PYTHON, _TRUST_SYSTEM_CAS = commands("start/install.md", "Install Python 3.15 for an application")[:2]
BASE: Final = ROOT / "build" / f"debian-{crc32((PACKAGES + _INSTALL_PYTHON + _TRUST_SYSTEM_CAS).encode()):08x}"
"""Minimal Debian with ssh, sudo, the package's dependencies and the install guide's Python: the hosts are offline."""
_TOOLS: Final = ("mmdebstrap", "micromamba", "dpkg-buildpackage", "dh", "lintian", "ip", "ssh-keygen")
_SHUTDOWN_S: Final = 240
_OVERLAY_PROBE: Final = "cd $0 && mkdir a b c d && mount -t overlay overlay -o lowerdir=a,upperdir=b,workdir=c d"


def _missing_prerequisites() -> str:
    """Describe the first unmet prerequisite for booting hosts, or return an empty string."""
    if not CAN_CREATE_CGROUPS:
        return "root and a cgroup tree (version 2) that it may write"
    if lacks := [each for each in _TOOLS if not shutil.which(each)]:
        return ", ".join(lacks)
    with TemporaryDirectory() as folder:
        spaces = ["unshare", "--mount", "--pid", "--uts", "--ipc", "--net", "--fork"]
        mounted = subprocess.run([*spaces, "sh", "-c", _OVERLAY_PROBE, folder], capture_output=True, check=False)
    return "" if mounted.returncode == 0 else "the right to mount an overlay in namespaces of its own"


MISSING: Final = _missing_prerequisites()
"""The unmet prerequisites for booting these hosts, or an empty string."""

_BOOT: Final = """
set -e
echo 0 > "$CGROUP/cgroup.procs"
mount -t overlay overlay -o "lowerdir=$BASE,upperdir=$FOLDER/upper,workdir=$FOLDER/work" "$FOLDER/root"
cd "$FOLDER/root"
mount -t proc proc proc
mount -t sysfs sysfs sys -o ro
mount -t tmpfs tmpfs dev -o mode=755
for each in null zero full random urandom tty; do touch dev/$each; mount --bind /dev/$each dev/$each; done
mkdir dev/pts dev/old
mount -t devpts devpts dev/pts -o newinstance,ptmxmode=666
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
mount -t tmpfs tmpfs run -o mode=755
echo "$NAME" > etc/hostname
cat proc/sys/kernel/random/uuid > dev/boot_id
mount --bind dev/boot_id proc/sys/kernel/random/boot_id
mount -t cgroup2 cgroup2 sys/fs/cgroup
pivot_root . dev/old
umount -l /dev/old
mount --make-rshared /  # as on a real host; systemd passes credentials to services by mount propagation
exec env -i container=test PATH=/usr/sbin:/usr/bin /sbin/init
"""


def base_image() -> Path:
    """Return the base image, which is built once and cached until `make clean`."""
    if not BASE.exists():
        draft = BASE.with_name(f"{BASE.name}-{secrets.token_hex(4)}")
        draft.mkdir(parents=True)
        argv = ["mmdebstrap", "--variant=apt", f"--include={PACKAGES}", "bookworm", str(draft)]
        subprocess.run(argv, check=True, capture_output=True, text=True)
        into_draft = f"--always-copy --relocate-prefix {PYTHON_PREFIX} --prefix {draft}"
        subprocess.run(_INSTALL_PYTHON.replace("--prefix ", into_draft).split(), check=True, capture_output=True)
        subprocess.run(["chroot", draft, "sh", "-c", _TRUST_SYSTEM_CAS], check=True)
        key = draft / "root/.ssh/id_ed25519"
        key.parent.mkdir(mode=0o700, exist_ok=True)
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        shutil.copy(f"{key}.pub", key.parent / "authorized_keys")
        host_key = (draft / "etc/ssh/ssh_host_ed25519_key.pub").read_text()
        (key.parent / "known_hosts").write_text(f"* {host_key}")
        draft.rename(BASE)
    return BASE


class Host:
    """A Debian host, whose disk is kept across boots."""

    def __init__(self, name: str, folder: Path, cgroup: Path, network: str | None) -> None:
        self.name, self._folder, self._cgroup, self._network = name, folder, cgroup, network
        self._process: subprocess.Popen[bytes] | None = None
        self._init = 0

    def boot(self) -> None:
        """Start the host with a new boot ID, cutting its power first if it is running, and wait until it is up."""
        self.power_off()
        self._cgroup.mkdir()
        spaces = ["--mount", "--pid", "--uts", "--ipc", "--fork", "--kill-child"]
        enter = ["unshare", "--net"] if self._network is None else ["nsenter", f"--net={self._network}", "unshare"]
        names = {"BASE": base_image(), "FOLDER": self._folder, "CGROUP": self._cgroup, "NAME": self.name}
        with (self._folder / "boot.log").open("ab") as log:
            self._process = process = subprocess.Popen(
                [*enter, *spaces, "sh", "-c", _BOOT],
                env={**os.environ, **{name: str(value) for name, value in names.items()}},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self._init = wait_for(f"systemd of {self.name}", lambda: _systemd_pid(process))
        is_up = {"running", "degraded"}
        wait_for(f"{self.name} to be up", lambda: self.stdout_of("systemctl is-system-running") in is_up)

    def power_off(self) -> None:
        """Kill the host's processes, if any, and wait until they are gone."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        wait_for(f"the end of {self.name}", lambda: _try_remove_cgroup(self._cgroup))

    @contextmanager
    def rebooting(self) -> Iterator[None]:
        """Run `systemctl reboot`, then the block; wait for the shutdown to finish, and boot again.

        The kernel confines a reboot to the caller's PID namespace, whose first process it kills.
        """
        self.run("systemctl reboot", check=False)  # the shutdown may kill the command
        try:
            yield
            self._process.wait(_SHUTDOWN_S)
        finally:
            self.boot()  # later tests may share the host

    def reboot(self) -> None:
        """Run `systemctl reboot`, and wait until the host is up again."""
        with self.rebooting():
            pass

    def run(self, command: str, *, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a shell command as root; with `check`, assert that it succeeds."""
        enter = ["nsenter", f"--target={self._init}", "--mount", "--uts", "--ipc", "--net", "--pid"]
        environ = ["env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "USER=root"]
        argv = [*enter, *environ, "bash", "-c", f"cd; {command}"]
        done = subprocess.run(argv, capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
        assert done.returncode == 0 or not check, f"{self.name}# {command}\n{done.stdout}{done.stderr}"
        return done

    def cut_power(self) -> None:
        """Kill every process on the host, keeping its disk."""
        os.kill(self._init, signal.SIGKILL)

    def put(self, name: str, content: bytes) -> None:
        """Write a file into root's home."""
        Path(f"/proc/{self._init}/root/root", name).write_bytes(content)

    def stdout_of(self, command: str) -> str:
        """Run a shell command and return its stripped standard output."""
        return self.run(command, check=False).stdout.strip()


@contextmanager
def running_host(folder: Path, name: str, network: str | None = None) -> Iterator[Host]:
    """Boot a host, and kill all its processes on exit.

    Args:
        folder: the host's disk, preserved across boots.
        network: file of its network namespace; None for one with loopback alone.
    """
    for each in ("upper", "work", "root"):
        (folder / each).mkdir(parents=True, exist_ok=True)
    cgroup = Path(MOUNTS[0], f"fencepost-{name}-{secrets.token_hex(4)}")
    host = Host(name, folder, cgroup, network)
    try:
        host.boot()
        yield host
    finally:
        host.power_off()


def _systemd_pid(process: subprocess.Popen[bytes]) -> int | None:
    """Return the PID of the process's systemd child, or None if it has yet to start. Fail if the process exited."""
    assert process.poll() is None, "it did not boot; see boot.log"
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    return next((int(pid) for pid in children if Path(f"/proc/{pid}/comm").read_text().strip() == "systemd"), None)


def _try_remove_cgroup(cgroup: Path) -> bool:
    """Try once to remove a cgroup tree; return whether it is gone."""
    for directory in sorted((each for each in cgroup.rglob("*") if each.is_dir()), reverse=True):
        with suppress(OSError):  # processes may still be exiting
            directory.rmdir()
    with suppress(OSError):
        cgroup.rmdir()
    return not cgroup.exists()
