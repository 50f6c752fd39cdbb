"""Which commands run on which operating system. Those that only call the API run everywhere."""

import platform
from argparse import Namespace
from typing import Final

from fencepost.dev_link import link_to_dev
from fencepost.errors import Failure

_SERVERS: Final = frozenset({"up", "runner", "worker", "worker allow-users", "console"})
_NEED_UNIX: Final = _SERVERS | {
    *("dev", "doctor", "import", "top"),
    *("init", "join", "grow", "migrate", "restore", "voter prepare"),
    *("backup", "backup verify"),
}


def require_platform(arguments: Namespace) -> None:
    """Raise Failure if the parsed command cannot run on this system."""
    command = " ".join(filter(None, (arguments.command, getattr(arguments, "action", None))))
    system, is_part_of_dev = platform.system(), command in _SERVERS and link_to_dev() is not None
    if system == "Windows" and command in _NEED_UNIX:
        raise Failure(f"`fencepost {command}` does not run on Windows; run it in WSL or on a Linux host")
    if system != "Linux" and command in _SERVERS and not is_part_of_dev:
        raise Failure(f"`fencepost {command}` requires Linux; on {system}, use `fencepost dev` for development")
