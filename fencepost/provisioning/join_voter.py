"""`fencepost join` for a voter: writes its configuration, credentials and data directory on its host.

A random seed identifies the host, so that only it can repeat an interrupted join. The configuration has another name
until the seed is deleted. A disk that may have voted can therefore never be created a second time.
"""

import hashlib
import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from fencepost.cluster.errors import Unfit
from fencepost.cluster.storage.disk_identity import FolderLock, create_disk, replacement_identity
from fencepost.config.files import load_node
from fencepost.config.invitation import Invitation
from fencepost.config.packaged import start_command
from fencepost.config.toml_file import TomlFile
from fencepost.config.values import resolve_path
from fencepost.errors import Failure, InputError
from fencepost.fsync import sync_folder
from fencepost.models.access.voter_invitations import SEED_PATTERN, VoterFiles
from fencepost.provisioning import local_worker
from fencepost.provisioning.atomic_files import replace_file
from fencepost.provisioning.data_dirs import install, is_vacant, move_aside, require_replaceable
from fencepost.provisioning.mounts import LOST_AND_FOUND, has_only_blank_disks, is_anchored
from fencepost.provisioning.requirements import require_sqlite
from fencepost.provisioning.voter_config import is_inside, voter_text, with_listen_host

SEED_FILE: Final = "joining.seed"
SEED_BYTES: Final = 32
RECEIPT_FILE: Final = "joined"
"""In the data directory: the digest of the invitation that created it."""
_IGNORED: Final = frozenset({LOST_AND_FOUND, f".{SEED_FILE}.new"})


class Issuer(Protocol):
    """The inviting voter. Both methods raise Failure if it refuses, and Uncertain if its response is lost."""

    def redeem(self, seed: str) -> VoterFiles: ...

    def download(self, seed: str, file: str, write: Callable[[Iterator[bytes]], None]) -> None: ...


@dataclass(frozen=True, slots=True)
class VoterJoin:
    """Redeems a voter's invitation into a folder that is missing, empty, or already has this voter's configuration.

    In the last case, its settings are kept and its data directory is moved aside.

    Attributes:
        token_hex: like `secrets.token_hex`.
        listen: the address to bind instead of the default for the advertised one.
        report: prints a note for the operator.
    """

    folder: Path
    invitation: Invitation
    issuer: Issuer
    token_hex: Callable[[int], str]
    listen: str | None = None
    report: Callable[[str], None] = lambda _: None

    @property
    def config(self) -> Path:
        return self.folder / f"{self.invitation.name}.toml"

    @property
    def _staged(self) -> Path:
        """The new configuration, written once all other files are complete."""
        return self.config.with_suffix(".toml.joining")

    @property
    def _previous(self) -> Path:
        """The configuration that the host had before."""
        return self.config.with_suffix(".toml.previous")

    @property
    def _receipt(self) -> str:
        return hashlib.sha256(self.invitation.secret.encode()).hexdigest() + "\n"

    def may_have_worker(self) -> bool:
        """Return whether an earlier try may have created the host's worker."""
        if self._staged.exists():
            return (_data_dir(self._read_own(self._staged)) / local_worker.FILE_NAME).exists()
        return self._is_from_this_invitation(self.config)

    def _is_from_this_invitation(self, config: Path) -> bool:
        if not config.exists():
            return False
        with suppress(OSError):
            return (_data_dir(self._read_own(config)) / RECEIPT_FILE).read_bytes() == self._receipt.encode()
        return False

    def run(self, before_finish: Callable[[Path], None] = lambda _: None) -> None:
        """Complete the join, from wherever an earlier try stopped. `before_finish` gets the staged configuration.

        Raises:
            Failure, InputError, Uncertain, Unfit: the join is incomplete and can be repeated.
        """
        require_sqlite()
        try:
            if self._staged.exists() and not (self.folder / SEED_FILE).exists():
                self._finish()
            if not self._is_from_this_invitation(self.config):
                if not self._is_from_this_invitation(self._staged):
                    self._fetch()
                before_finish(self._staged)
                self._finish()
            self._previous.unlink(missing_ok=True)
        except OSError as error:
            where = error.filename or self.folder
            raise Failure(f"{where}: {error.strerror}; fix that and repeat the join") from error

    def _finish(self) -> None:
        (self.folder / SEED_FILE).unlink(missing_ok=True)
        sync_folder(self.folder)
        self._staged.rename(self.config)
        sync_folder(self.folder)

    def _fetch(self) -> None:
        """Redeem the invitation, set aside what the host had, and write all files."""
        with ExitStack() as locks:
            old_data = _data_dir(self._read_own(self.config)) if self.config.exists() else None
            if old_data is not None:
                require_replaceable(old_data)
                with suppress(Unfit):  # missing credentials are about to be replaced
                    load_node(self.config)
            if old_data is not None and old_data.is_dir():
                locks.callback(FolderLock.take(old_data).release)
            seed, files = self._redeem()
            if not all(map(is_inside, [*files.files, *files.disk_files])):
                raise Failure("the voter sent a file that belongs outside the directory; nothing was written")
            self._staged.unlink(missing_ok=True)
            if old_data is not None:
                self._move_aside(old_data)
                self.config.rename(self._previous)
                sync_folder(self.folder)
        text = self._config_text(files)
        for name, content in files.files.items():
            path, is_toml = self.folder / name, name.endswith(".toml")
            if not (is_toml and path.exists()):  # a client file keeps its edits
                _make_folders(path.parent)
                replace_file(path, content, 0o644 if is_toml else 0o600)
        self._create_data_dir(TomlFile.parse(self.config, text), files, seed)
        replace_file(self._staged, text, 0o644)

    def _move_aside(self, data_dir: Path) -> None:
        if not is_vacant(data_dir):
            self.report(f"moved the old data directory to {move_aside(data_dir)}; never start it again")

    def _redeem(self) -> tuple[str, VoterFiles]:
        """Store a seed unless an earlier try did, and redeem the invitation with it."""
        path = self.folder / SEED_FILE
        is_new = not path.exists()
        if is_new:
            _make_folders(self.folder)
            entries = (each for each in self.folder.iterdir() if each.name not in _IGNORED)
            if not self.config.exists() and not all(map(has_only_blank_disks, entries)):
                raise Failure(f"{self.folder}: is not empty and has no {self.config.name}; join overwrites nothing")
            replace_file(path, self.token_hex(SEED_BYTES) + "\n", 0o600)
        seed = path.read_text("ascii", "replace").strip()
        if re.fullmatch(SEED_PATTERN, seed) is None:
            raise Failure(f"{path}: is damaged; empty {self.folder} and join with a new invitation")
        try:
            return seed, self.issuer.redeem(seed)
        except (Failure, InputError) as error:
            if is_new:  # an earlier try may have reserved the disk under its seed
                path.unlink()
            if isinstance(error, Failure) and error.code == "first_disk_given" and self.config.exists():
                start = start_command("runner", self.config)
                raise Failure(f"{error}. If this host has joined before, only start its voter: {start}") from error
            raise

    def _read_own(self, path: Path) -> TomlFile:
        """Read a configuration that the host already has; raise Failure unless it is this voter's."""
        file = TomlFile.read(path)
        is_own = (file.table.get("name"), file.table.get("cluster_id")) == (
            self.invitation.name,
            self.invitation.cluster_id,
        )
        if not is_own:
            raise Failure(f"{path}: belongs to another cluster or voter; empty the directory, or join into another one")
        return file

    def _config_text(self, files: VoterFiles) -> str:
        text = files.config
        if self._previous.exists():
            received = TomlFile.parse(self.config, text).table
            voters, urls = received["voters"], received["admission"]["urls"]
            text = voter_text(self._read_own(self._previous), self.invitation.name, voters, urls)
        return text if self.listen is None else with_listen_host(TomlFile.parse(self.config, text), self.listen)

    def _create_data_dir(self, config: TomlFile, files: VoterFiles, seed: str) -> None:
        """Download the first disk or create a replacement, in place of any that an interrupted try left unstarted."""
        data_dir, table = _data_dir(config), config.table
        if not self._previous.exists() and not is_inside(table["data_dir"]):
            raise Failure(
                f"data_dir in {self.config.name} on the inviting host must be relative; correct it and repeat"
            )
        if is_anchored(data_dir):
            self._move_aside(data_dir)
            draft = data_dir / ".joining"
            self._write_disk(draft, config, files, seed)
            install(draft, data_dir, "join")
        else:
            self._write_disk(data_dir, config, files, seed)
        replace_file(data_dir / RECEIPT_FILE, self._receipt, 0o600)

    def _write_disk(self, data_dir: Path, config: TomlFile, files: VoterFiles, seed: str) -> None:
        table = config.table
        shutil.rmtree(data_dir, ignore_errors=True)
        _make_folders(data_dir)
        if files.disk_id is not None:
            identity = replacement_identity(
                cluster_id=table["cluster_id"],
                name=table["name"],
                disk_id=files.disk_id,
                members=table["voters"].keys(),
                generation=files.generation,
            )
            create_disk(data_dir, identity)
        for name in files.disk_files:
            with os.fdopen(os.open(data_dir / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
                self.issuer.download(seed, name, partial(_overwrite, file))
                file.flush()
                os.fsync(file.fileno())


def _overwrite(file: BinaryIO, chunks: Iterator[bytes]) -> None:
    """Write a download from the start, because an interrupted one is sent again."""
    file.seek(0)
    file.truncate()
    file.writelines(chunks)


def _data_dir(config: TomlFile) -> Path:
    text = config.table.get("data_dir")
    return resolve_path(config, ("data_dir",), text if isinstance(text, str) else "")


def _make_folders(folder: Path) -> None:
    """Durably create a private folder and any missing parents."""
    if not folder.is_dir():
        _make_folders(folder.parent)
        folder.mkdir(mode=0o700)
        sync_folder(folder.parent)
