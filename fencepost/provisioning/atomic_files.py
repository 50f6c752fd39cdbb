"""Atomic, durable creation of files and folders.

A folder is built under a temporary name, synced and renamed. Renaming onto a non-empty folder fails, so even concurrent
commands overwrite nothing. A killed process leaves at most a hidden `.NAME.COMMAND-…` folder, which is safe to delete.

No rename can replace a folder that is or contains a separate disk. It is filled with copies instead, the configuration
last. A killed process can leave part of them, which must be deleted before the command is repeated.
"""

import errno
import glob
import os
import secrets
import shutil
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from fencepost.errors import Failure
from fencepost.fsync import sync_file, sync_folder
from fencepost.provisioning.mounts import give_to_owner, has_only_blank_disks

_IN_USE: Final = frozenset({errno.EEXIST, errno.ENOTEMPTY, errno.ENOTDIR})


def create_folder(
    folder: Path, command: str, populate: Callable[[Path], None], token_hex: Callable[[int], str]
) -> None:
    """Create a folder atomically; it must be missing or empty.

    Args:
        command: the calling command, for the temporary name and for errors.
        populate: populates the temporary folder and syncs what it writes.
        token_hex: like `secrets.token_hex`.

    Raises:
        Failure: the path is in use or unwritable; nothing was changed.
    """
    target = Path(os.path.realpath(folder))
    require_unused_path(target, command)
    has_disks = has_only_blank_disks(target)
    draft = (target if has_disks else target.parent) / f".{target.name}.{command}-{token_hex(4)}"
    try:
        draft.mkdir(mode=0o777 if command == "init" else 0o700)
        populate(draft)
        if has_disks:
            _copy_into_place(draft, target)
        else:
            rename_into_place(draft, target, command)
    except OSError as error:
        raise Failure(f"{target}: cannot be created: {error.strerror}") from error
    finally:
        shutil.rmtree(draft, ignore_errors=True)  # gone by now if it was renamed


def write_new(path: Path, text: str, mode: int) -> None:
    """Create and fsync a file that must not exist yet. Its permissions are never wider than `mode`."""
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())


def replace_file(path: Path, text: str, mode: int) -> None:
    """Replace a file atomically, even while another process does. Raises OSError.

    The folder's owner owns the new file, because root may be writing it for a service user.
    """
    prefix = f".{path.name}.new"
    while not _write_and_rename(path.with_name(f"{prefix}-{secrets.token_hex(4)}"), path, text, mode):
        pass
    with suppress(OSError):  # a killed process may have left a copy of a secret
        for leftover in path.parent.glob(f"{glob.escape(prefix)}-*"):
            leftover.unlink(missing_ok=True)
    sync_folder(path.parent)


def _write_and_rename(temporary: Path, path: Path, text: str, mode: int) -> bool:
    """Return False if a concurrent `replace_file` deleted the temporary file as a leftover."""
    owner = path.parent.stat()
    try:
        write_new(temporary, text, mode)
        with suppress(FileNotFoundError):
            if os.geteuid() == 0:  # the voter's unit forbids the system call altogether
                os.chown(temporary, owner.st_uid, owner.st_gid)
            temporary.replace(path)
            return True
        return False
    finally:
        temporary.unlink(missing_ok=True)  # gone by now if it was renamed


def require_unused_path(target: Path, command: str) -> None:
    """Raise Failure unless the path is missing, has only blank disks, or is an empty folder other than the current one."""
    try:
        if has_only_blank_disks(target):
            return
        if target.exists() and (not target.is_dir() or any(target.iterdir())):
            raise _exists_error(target, command)
        if target.exists() and target.samefile(Path.cwd()):
            raise Failure(
                f"{target}: this is the current folder, which {command} would replace; run it from another one"
            )
    except OSError as error:
        raise Failure(f"{target}: cannot be accessed: {error.strerror}") from error


def rename_into_place(draft: Path, target: Path, command: str) -> None:
    """Durably move a finished folder to its final path. Raises Failure if that is in use or unwritable."""
    try:
        if has_only_blank_disks(target):
            _copy_into_place(draft, target)
        else:
            draft.rename(target)
    except OSError as error:
        if error.errno in _IN_USE:
            raise _exists_error(target, command) from error
        raise Failure(f"{target}: cannot be created: {error.strerror}") from error
    try:
        sync_folder(target.parent)
    except OSError as error:
        raise Failure(f"{target}: created, but it may not survive a power failure: {error.strerror}") from error


def _copy_into_place(draft: Path, target: Path) -> None:
    """Durably copy a draft's contents into a folder, and delete the draft. On an OSError, it removes the copies."""
    with ExitStack() as undo:
        # Nothing starts without its configuration, so that comes last.
        for source in sorted(draft.rglob("*"), key=lambda each: (each.suffix == ".toml", each)):
            copy = target / source.relative_to(draft)
            mode = source.stat().st_mode & 0o777
            if source.is_file():
                copy.touch(mode, exist_ok=False)  # of two concurrent commands, one fails here
                undo.callback(copy.unlink)
                give_to_owner(copy, copy.parent)
                shutil.copyfile(source, copy)
                sync_file(copy)
            elif copy.is_dir():
                with suppress(PermissionError):  # a volume may belong to root, and be writable for a group
                    copy.chmod(mode)
            else:
                copy.mkdir(mode)
                undo.callback(copy.rmdir)
                give_to_owner(copy, copy.parent)
            sync_folder(copy.parent)
        undo.pop_all()
    shutil.rmtree(draft)


def _exists_error(target: Path, command: str) -> Failure:
    """Return, without raising it, the error that `target` is in use and `command` will not overwrite it."""
    return Failure(f"{target}: already exists and is not an empty folder; {command} overwrites nothing")
