"""Boots the disk of a Debian host in QEMU, for what namespaces lack: a kernel, a page cache and ext4 of its own.

The machine is emulated, so it needs no KVM. That is slow, so prepare the disk on a `debian_hosts.Host`. Its network
card is connected to nothing, and commands arrive on a serial port.
"""

import select
import shutil
import subprocess
from base64 import b64decode, b64encode
from pathlib import Path

from tests.support import debian_hosts

KERNEL = Path("/opt/vm-kernel")
BUSYBOX = Path("/opt/container-runtime/bin/busybox")
QEMU = "qemu-system-x86_64"
HANG_S = 1800
_ABSENT = [each for each in (QEMU, "mke2fs", str(BUSYBOX)) if not shutil.which(each)]
MISSING = debian_hosts.MISSING or ", ".join(_ABSENT) or ("" if KERNEL.exists() else str(KERNEL))
"""The unmet prerequisites for booting the machine, or an empty string."""

# Each request is a line with a script. Each reply is a line with its exit status, output and errors.
_AGENT = """
exec <> /dev/ttyS1 >&0
stty raw -echo 115200
echo ready
while read -r request; do
  bash -c "$(echo "$request" | base64 -d)" < /dev/null > /run/agent.out 2> /run/agent.err
  echo "$?,$(base64 -w 0 /run/agent.out),$(base64 -w 0 /run/agent.err)"
done
"""
# Without the default dependencies, the agent answers during a shutdown too. There is no udev to load the card's driver.
_AGENT_UNIT = """
[Unit]
DefaultDependencies=no
Before=sysinit.target

[Service]
Environment=HOME=/root
ExecStartPre=/root/busybox modprobe -a virtio_pci virtio_net
ExecStart=/bin/sh /root/agent

[Install]
WantedBy=sysinit.target
"""
_BUILD_DISK = """
mount -t overlay overlay -o "lowerdir=$BASE,upperdir=upper,workdir=work" root
version=$(basename "$KERNEL"/lib/modules/*)
mkdir -p "root/lib/modules/$version"
find "$KERNEL" '(' -name 'virtio*.ko' -o -name '*failover.ko' ')' -exec cp -t "root/lib/modules/$version" {} +
chroot root /root/busybox depmod "$version"
mke2fs -q -t ext4 -E lazy_itable_init=0 -d root disk.img 4G
"""
_HARDWARE = (
    *("-nodefaults", "-no-reboot", "-display", "none", "-accel", "tcg", "-m", "1G"),
    # The guest's clock counts instructions, so neither emulation nor other load trips its timeouts.
    *("-icount", "shift=0"),
    *("-drive", "file=disk.img,format=raw,if=none,id=disk", "-device", "nvme,drive=disk,serial=disk"),
    # Workers identify a machine by its cards' addresses, and prove no reboot without one.
    *("-device", "virtio-net-pci,romfile="),
    *("-chardev", "file,id=console,path=console.log,append=on", "-serial", "chardev:console", "-serial", "stdio"),
)
_KERNEL_OPTIONS = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet panic=-1 mitigations=off cryptomgr.notests"


def convert_host(host, folder):
    """Turn off a host whose services are stopped, and return a machine with its files. `folder` holds its disk."""
    host.put("agent", _AGENT.encode())
    host.put("agent.service", _AGENT_UNIT.encode())
    host.put("busybox", BUSYBOX.read_bytes())
    host.run("chmod +x busybox && systemctl enable /root/agent.service")
    host.run("systemctl mask ssh getty.target serial-getty@ timers.target e2scrub_reap ldconfig")  # for a shorter boot
    host.power_off()
    variables = [f"BASE={debian_hosts.base_image()}", f"KERNEL={KERNEL}"]
    subprocess.run(["env", *variables, "unshare", "--mount", "sh", "-ec", _BUILD_DISK], cwd=folder, check=True)
    return VirtualMachine(folder)


class VirtualMachine:
    """A machine with one CPU. Its folder has its disk, and its console's output in console.log."""

    def __init__(self, folder):
        self._folder = folder
        self._process = None

    def boot(self):
        """Turn the machine on, and wait until systemd has started its services."""
        (kernel,) = KERNEL.glob("boot/vmlinuz-*")
        qemu = [QEMU, *_HARDWARE, "-kernel", kernel, "-append", _KERNEL_OPTIONS]
        self._process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *qemu],  # a test's timeout skips its cleanup
            cwd=self._folder,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._read_line() == b"ready\n"
        self.run("until systemctl is-active multi-user.target; do sleep 1; done")

    def run(self, command):
        """Run a shell command as root, and assert that it succeeds."""
        self._send(command)
        status, *streams = self._read_line().split(b",")
        stdout, stderr = (b64decode(each).decode(errors="replace") for each in streams)
        assert int(status) == 0, f"vm# {command}\n{stdout}{stderr}"
        return subprocess.CompletedProcess(command, 0, stdout, stderr)

    def finish_shutdown(self, command):
        """Run a command that lets a shutdown proceed, and wait until the machine is off."""
        self._send(command)
        self._process.communicate(timeout=HANG_S)
        assert self._process.returncode == 0
        self._process = None

    def cut_power(self):
        """Kill the emulator, if it is running. The guest loses whatever it has not written to its disk."""
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            self._process = None

    def copy_out(self, directory, to):
        """Copy a directory of the stopped machine into `to`, as its next boot will find it."""
        copy = self._folder / "copy.img"
        subprocess.run(["cp", "--sparse=always", self._folder / "disk.img", copy], check=True)
        subprocess.run(["e2fsck", "-p", "-E", "journal_only", copy], check=True)
        subprocess.run(["debugfs", "-R", f"rdump {directory} .", copy], cwd=to, check=True)
        copy.unlink()

    def _send(self, command):
        self._process.stdin.write(b64encode(command.encode()) + b"\n")
        self._process.stdin.flush()

    def _read_line(self):
        is_readable, _, _ = select.select([self._process.stdout], [], [], HANG_S)
        line = self._process.stdout.readline() if is_readable else b""
        assert line, f"the machine has stopped or hangs; see {self._folder}/console.log"
        return line
