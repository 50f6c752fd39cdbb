"""Makes Python on Linux resemble macOS or Windows, by hiding what those lack. It cannot imitate different behaviour.

With this folder on `PYTHONPATH`, every Python process loads this file; `IMITATED_SYSTEM` names the system.
"""

import ctypes
import errno
import importlib
import os
import platform
import resource
import selectors
import socket
import ssl
import sys
import sysconfig
from fnmatch import fnmatch
from types import SimpleNamespace

LINUX_NAMES = {
    "os": "fdatasync pidfd_* P_PIDFD waitid pipe2 memfd_create eventfd* posix_fa* POSIX_FADV_* sched_[gs]et* [gs]etres?id"
    " *xattr O_PATH O_TMPFILE O_DIRECT O_NOATIME splice copy_file_range getrandom unshare setns",
    "signal": "SIGRTM* SIGPWR sigtimedwait sigwaitinfo pidfd_send_signal",
    "time": "CLOCK_BOOTTIME CLOCK_TAI pthread_getcpuclockid",
    "socket": "SO_PEERCRED SO_PASSCRED SCM_CREDENTIALS TCP_USER_TIMEOUT TCP_KEEPIDLE TCP_CORK TCP_QUICKACK SOCK_CLOEXEC"
    " SOCK_NONBLOCK SOCK_SEQPACKET MSG_NOSIGNAL AF_NETLINK",
    "select": "epoll EPOLL*",
    "fcntl": "F_OFD_* F_?ETPIPE_SZ",
    "resource": "prlimit",
}
UNIX_NAMES = {
    "os": "fork* register_at_fork get*uid get*gid set*uid set*gid *chown fchmod killpg getpg* setsid ?statvfs statvfs sysconf"
    " pread pwrite uname wait3 wait4 WNOHANG O_NONBLOCK O_DIRECTORY O_CLOEXEC O_NOFOLLOW posix_spawn* mkfifo",
    "signal": "SIGHUP SIGKILL SIGUSR? SIGCHLD SIGPIPE SIGALRM SIGSTOP SIGCONT SIGQUIT SIGWINCH pthread_* alarm ?etitimer",
    "time": "clock_get* CLOCK_* tzset",
    "socket": "AF_UNIX MSG_DONTWAIT",
    "select": "poll PIPE_BUF",
}
UNIX_MODULES = ("fcntl", "pwd", "grp", "resource", "termios", "tty", "pty", "syslog")
LINUX_FUNCTIONS = ("prctl", "syscall", "memfd_create", "timer_create")
OPEN_MAX = 10_240


def hide_names(patterns_by_module):
    for module, patterns in patterns_by_module.items():
        names = vars(importlib.import_module(module))
        for name in [each for each in names if any(fnmatch(each, pattern) for pattern in patterns.split())]:
            del names[name]


def refuse_linux_path(path):
    if isinstance(path, str | bytes | os.PathLike) and os.fsdecode(path).split("/")[:2] in (["", "proc"], ["", "sys"]):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def without_linux_paths(function):
    def call(path, *args, **kwargs):
        refuse_linux_path(path)
        return function(path, *args, **kwargs)

    return call


def audit(event, args):
    if event in {"open", "os.listdir", "os.scandir"}:
        refuse_linux_path(args[0])
    elif event == "ctypes.dlsym" and args[1] in LINUX_FUNCTIONS:
        raise AttributeError(f"symbol not found: {args[1]}")
    elif event in {"socket.bind", "socket.connect", "socket.sendto"} and args[1][:1] in ("\0", b"\0"):
        raise FileNotFoundError(errno.ENOENT, "there are no abstract sockets")
    elif event == "resource.setrlimit" and args[0] == resource.RLIMIT_NOFILE and args[1][0] > OPEN_MAX:
        raise ValueError("current limit exceeds maximum limit")


def imitate_open_file_limits():
    """Report a soft limit of 256 and no hard limit."""
    get_limit, set_limit = resource.getrlimit, resource.setrlimit
    hard = get_limit(resource.RLIMIT_NOFILE)[1]
    resource.getrlimit = lambda kind: (
        (256, resource.RLIM_INFINITY) if kind == resource.RLIMIT_NOFILE else get_limit(kind)
    )
    resource.setrlimit = lambda kind, limits: set_limit(kind, (limits[0], hard))


def socket_pair(family=socket.AF_UNIX, *args, create=socket.socketpair):
    """Keep working once `AF_UNIX` is hidden, as it does on Windows."""
    return create(family, *args)


def imitate(system):
    selectors.DefaultSelector, socket.socketpair = selectors.SelectSelector, socket_pair
    hide_names(LINUX_NAMES)
    os.process_cpu_count = os.cpu_count  # as `os` defines it where `sched_getaffinity` is missing
    sysconfig.get_config_vars()
    for name in ("asyncio", "multiprocessing.pool", "tempfile", "uuid", "getpass", "zoneinfo", "urllib.request"):
        importlib.import_module(name)  # the standard library would look for the other system's own modules
    sys.modules["asyncio"].new_event_loop().close()  # the first loop chooses the system's kind
    os.stat, os.lstat, os.readlink = map(without_linux_paths, (os.stat, os.lstat, os.readlink))
    access = os.access
    os.access = lambda path, *args, **kwargs: not str(path).startswith("/proc") and access(path, *args, **kwargs)
    imitate_open_file_limits()
    sys.addaudithook(audit)
    sys.platform, platform.system = {"Darwin": "darwin", "Windows": "win32"}[system], lambda: system
    if system == "Windows":
        hide_names(UNIX_NAMES)
        sys.modules.update(dict.fromkeys(UNIX_MODULES))
        sys.modules["msvcrt"] = SimpleNamespace()
        ctypes.CDLL, ssl.enum_certificates = None, lambda _: []


imitate(os.environ["IMITATED_SYSTEM"])
