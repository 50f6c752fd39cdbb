"""Keeps the worker and client secrets out of `os.environ` while jobs run, so that no job or subprocess inherits them.

Clients and isolated processes import this, so it uses only the standard library.
"""

import os
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

WORKER_VARIABLE: Final = "FENCEPOST_WORKER_SECRET"  # Configures `fencepost worker`, an embedded worker (`serving()`) and `manage.py fencepost_worker`. Printed by `fencepost join --print-secret`.
CLIENT_VARIABLE: Final = "FENCEPOST_CLIENT_SECRET"  # Configures the CLI, `Client.from_env()` and `manage.py fencepost_apply`. Printed by `fencepost credential issue --print-secret`.
CLIENT_FILE_VARIABLE: Final = "FENCEPOST_CLIENT_SECRET_FILE"  # A file with the client's secret.
_FILE_PREFIX: Final = "client-secret"


class WithheldSecrets:
    """The secrets that were taken from this process's environment. Several embedded workers can hold them at once.

    Attributes:
        variables: the withheld values, by name.
    """

    def __init__(self) -> None:
        self.variables: dict[str, str] = {}
        self._folders: list[Path] = []  # one for each holder
        self._file: _ClientSecretFile | None = None
        self._lock = threading.Lock()

    @property
    def client_file(self) -> str | None:
        """The path at which other processes can read a withheld client secret."""
        return None if self._file is None else self._file.path

    def withhold(self, folder: Path) -> None:
        """Take the secrets from the environment until `restore`. Raises OSError if the private `folder` is unwritable."""
        with self._lock:
            self._share_client_secret(folder)
            self._take_variables()
            self._folders.append(folder)

    def withhold_again(self) -> None:
        """While secrets are withheld, take any that the application has put back, as `load_dotenv` does."""
        if not (os.environ.get(WORKER_VARIABLE) or os.environ.get(CLIENT_VARIABLE)):
            return
        with self._lock:
            if self._folders:
                with suppress(OSError):  # only a subprocess that creates a client needs the file
                    self._share_client_secret(self._folders[0])
                self._take_variables()

    def restore(self, folder: Path) -> None:
        """Undo one call of `withhold`. The last one puts the secrets back, unless the application has set others."""
        with self._lock:
            self._folders.remove(folder)
            if self._folders:
                return
            for name, text in self.variables.items():
                os.environ.setdefault(name, text)
            self.variables = {}
            if self._file is not None:
                self._file.close()
                self._file = None

    def _take_variables(self) -> None:
        for variable in (WORKER_VARIABLE, CLIENT_VARIABLE):
            if text := os.environ.get(variable):
                self.variables[variable] = text
                os.environ.pop(variable, None)

    def _share_client_secret(self, folder: Path) -> None:
        text = os.environ.get(CLIENT_VARIABLE)
        if not text or text == self.variables.get(CLIENT_VARIABLE):
            return
        if self._file is None:
            self._file = _ClientSecretFile(folder, text)
        else:  # running subprocesses know its path
            self._file.write(text)


class _ClientSecretFile:
    """A private file, named in the environment, with which the subprocesses of tasks can create a client.

    Where they can open it through /proc, it is unlinked before it is written, so that not even SIGKILL leaves it behind.
    """

    def __init__(self, folder: Path, text: str) -> None:
        self._link = folder.absolute() / f"{_FILE_PREFIX}-{os.urandom(4).hex()}"
        self._descriptor = os.open(self._link, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        self._replaced_path = os.environ.get(CLIENT_FILE_VARIABLE)
        path_in_proc = _path_in_proc(self._descriptor)
        self.path = path_in_proc or str(self._link)
        try:
            if path_in_proc is not None:
                self._link.unlink()
            self.write(text)
        except OSError:
            self.close()
            raise
        os.environ[CLIENT_FILE_VARIABLE] = self.path

    def write(self, text: str) -> None:
        size = os.pwrite(self._descriptor, os.fsencode(text), 0)
        os.ftruncate(self._descriptor, size)

    def close(self) -> None:
        if self._replaced_path is None:
            os.environ.pop(CLIENT_FILE_VARIABLE, None)
        else:
            os.environ[CLIENT_FILE_VARIABLE] = self._replaced_path
        os.close(self._descriptor)
        with suppress(OSError):
            self._link.unlink()


def _path_in_proc(descriptor: int) -> str | None:
    """Return the path at which child processes can open a descriptor, or None if they cannot.

    The kernel hides the descriptors of a process that has changed its user, or has capabilities that they would lack.
    """
    try:
        process = Path("/proc/self").resolve(strict=True)
        owner = (process / "fd").stat().st_uid
    except OSError:
        return None
    return f"{process}/fd/{descriptor}" if owner == os.geteuid() else None


def delete_secret_files(folder: Path) -> None:
    """Delete the client secrets that exited processes left in a folder."""
    for path in folder.glob(f"{_FILE_PREFIX}*"):
        with suppress(OSError):
            path.unlink()


WITHHELD: Final = WithheldSecrets()
